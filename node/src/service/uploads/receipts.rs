//! Reads the parts of a multipart upload from the keys of its pieces and receipts: see [`kv_api::multipart`].

use std::ops::RangeInclusive;
use std::sync::Arc;

use kv_api::KvError;
use kv_api::kv::Revision;
use kv_api::multipart::{
    PART_NUMBER_MAX, PartAttempts, PartReceipt, PiecePlace, PieceRun, RECEIPT, ReceiptsPage,
};
use kv_api::ranges::KeySpan;
use kv_api::uploads::UploadName;
use kv_lsm::{ScanItem, ScanRange, Store, StoreError};
use kv_vlog::UploadId;

use super::{part_key, record_key};
use crate::service::call::ClientCall;
use crate::service::hidden_keys::check_keys;
use crate::service::reading::PAGE_VERSIONS_MAX;

/// Length of the parts after which a page ends.
const PAGE_BYTES: usize = 256 << 10;
/// Upper bound for the length of a part in a page, without its attributes.
const PART_BYTES: usize = 40;

/// Returns the record of an upload, and the first of these parts; `None` if there is no such upload.
pub(crate) async fn page(
    call: &ClientCall,
    name: UploadName,
    parts: RangeInclusive<u16>,
) -> Result<Option<ReceiptsPage>, KvError> {
    check_keys([&name.key])?;
    call.raft.read_barrier().await?;
    call.while_served(KeySpan::of_key(&name.key), call.read_store(move |store| fill(store, &name, &parts)))
        .await
}

fn fill(
    store: &Arc<Store>,
    name: &UploadName,
    parts: &RangeInclusive<u16>,
) -> Result<Option<ReceiptsPage>, StoreError> {
    let snapshot = store.snapshot();
    let Some(record) = snapshot.find(&record_key(name))? else { return Ok(None) };
    let mut page = ReceiptsPage {
        token: record.client_revision(),
        attributes: record.attributes(),
        parts: Vec::new(),
        next: None,
    };
    let (first, last) = (*parts.start(), PART_NUMBER_MAX.min(*parts.end()));
    if first > last {
        return Ok(Some(page));
    }
    let start_of = |part| part_key(name, PiecePlace { part, attempt: 0, index: 0 }.number());
    let (mut current, mut bytes) = (None::<PartReader>, 0);
    let scan = snapshot.scan(ScanRange { from: start_of(first), to: Some(start_of(last + 1)) })?;
    for (count, item) in (0..).zip(scan) {
        let item = item?;
        let Some(place) = UploadId::of_key(&item.key).and_then(|(_, number)| PiecePlace::of(number)) else {
            continue;
        };
        if let Some(ended) = current.take_if(|reader| reader.found.part != place.part) {
            bytes += PART_BYTES + ended.found.receipt.as_ref().map_or(0, |receipt| receipt.attributes.len());
            page.parts.push(ended.found);
            if bytes >= PAGE_BYTES || count >= PAGE_VERSIONS_MAX {
                return Ok(Some(ReceiptsPage { next: Some(place.part), ..page }));
            }
        }
        current.get_or_insert_with(|| PartReader::new(place.part)).add(place, &item);
    }
    page.parts.extend(current.map(|reader| reader.found));
    Ok(Some(page))
}

/// Takes the keys of one part in their order: of each attempt the pieces, and then the receipt.
struct PartReader {
    found: PartAttempts,
    /// Revision of the receipt in `found`.
    revision: Revision,
    /// Number and length of the pieces of the last attempt.
    pieces: (u16, u64),
}

impl PartReader {
    fn new(part: u16) -> Self {
        Self { found: PartAttempts { part, claimed: 0, receipt: None }, revision: 0, pieces: (0, 0) }
    }

    fn add(&mut self, place: PiecePlace, item: &ScanItem) {
        if place.attempt >= self.found.claimed {
            (self.found.claimed, self.pieces) = (place.attempt + 1, (0, 0));
        }
        let ((count, bytes), attributes) = (self.pieces, item.attributes());
        if place.index != RECEIPT {
            self.pieces = (count + 1, bytes + item.slot.value_bytes());
        } else if !attributes.is_empty() && item.client_revision() > self.revision {
            let pieces = PieceRun { first: PiecePlace { index: 0, ..place }.number(), count };
            let written_at = item.written_at().unwrap_or_default().into();
            self.found.receipt = Some(PartReceipt { pieces, bytes, written_at, attributes });
            self.revision = item.client_revision();
        }
    }
}
