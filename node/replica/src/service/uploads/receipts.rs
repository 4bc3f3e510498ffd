//! Reads the parts of a multipart upload from the keys of its pieces and receipts: see [`kv_api::multipart`].

use std::ops::RangeInclusive;

use kv_api::KvError;
use kv_api::attributes::Attributes;
use kv_api::multipart::{
    PART_NUMBER_MAX, PartAttempts, PartReceipt, PiecePlace, PieceRun, RECEIPT, RECEIPT_LENGTH, ReceiptsPage,
};
use kv_api::ranges::KeySpan;
use kv_api::uploads::UploadName;
use kv_lsm::{ScanItem, ScanRange, StoreError};
use kv_vlog::UploadId;

use super::{part_key, record_key};
use crate::service::call::{Attempt, ClientCall, Threads};
use crate::service::hidden_keys::check_keys;
use crate::service::reading::PAGE_VERSIONS_MAX;
use crate::service::shared::Shared;

/// Length of the parts after which a page ends.
const PAGE_BYTES: usize = 256 << 10;
/// Upper bound for the length of a part in a page, without its attributes.
const PART_BYTES: usize = 40;
/// Length of the pieces after which a page ends, if they have to be read.
const READ_BYTES_MAX: u64 = 64 << 20;

/// Returns the record of an upload, and the first of these parts; `None` if there is no such upload.
pub(crate) async fn page(
    call: &ClientCall,
    name: UploadName,
    parts: RangeInclusive<u16>,
) -> Result<Option<ReceiptsPage>, KvError> {
    check_keys([&name.key])?;
    call.raft.read_barrier().await?;
    let span = KeySpan::of_key(&name.key);
    let read = move |shared: &Shared, _: &Attempt| fill(shared, &name, &parts);
    call.while_served(span, call.read(Threads::Blocking, read)).await
}

fn fill(
    shared: &Shared,
    name: &UploadName,
    parts: &RangeInclusive<u16>,
) -> Result<Option<ReceiptsPage>, StoreError> {
    let snapshot = shared.store.snapshot();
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
    let mut current = None::<PartKeys>;
    let mut bytes = 0;
    let mut read_bytes = 0;
    let scan = snapshot.scan(ScanRange { from: start_of(first), to: Some(start_of(last + 1)) })?;
    for (count, item) in (0..).zip(scan) {
        let item = item?;
        let Some(place) = UploadId::of_key(&item.key).and_then(|(_, number)| PiecePlace::of(number)) else {
            continue;
        };
        if let Some(ended) = current.take_if(|keys| keys.part != place.part) {
            let found = ended.into_attempts(shared, &mut read_bytes)?;
            bytes += PART_BYTES + found.receipt.as_ref().map_or(0, |receipt| receipt.attributes.len());
            page.parts.push(found);
            if bytes >= PAGE_BYTES || count >= PAGE_VERSIONS_MAX || read_bytes >= READ_BYTES_MAX {
                return Ok(Some(ReceiptsPage { next: Some(place.part), ..page }));
            }
        }
        current.get_or_insert_with(|| PartKeys::new(place.part)).add(place, item);
    }
    if let Some(last) = current {
        page.parts.push(last.into_attempts(shared, &mut read_bytes)?);
    }
    Ok(Some(page))
}

/// Takes the keys of one part in their order: of each attempt the pieces, and then the receipt.
struct PartKeys {
    part: u16,
    /// Number of the first attempt that is free.
    claimed: u8,
    /// Pieces of the last attempt.
    pieces: Vec<ScanItem>,
    /// The attempt that was completed last.
    completed: Option<CompletedAttempt>,
}

struct CompletedAttempt {
    /// Number of its first piece.
    first: u32,
    pieces: Vec<ScanItem>,
    receipt: ScanItem,
}

impl PartKeys {
    fn new(part: u16) -> Self {
        Self { part, claimed: 0, pieces: Vec::new(), completed: None }
    }

    fn add(&mut self, place: PiecePlace, item: ScanItem) {
        if place.attempt >= self.claimed {
            self.claimed = place.attempt + 1;
            self.pieces.clear();
        }
        let newest = self.completed.as_ref().map_or(0, |attempt| attempt.receipt.client_revision());
        if place.index != RECEIPT {
            self.pieces.push(item);
        } else if !item.attributes().is_empty() && item.client_revision() > newest {
            let first = PiecePlace { index: 0, ..place }.number();
            self.completed =
                Some(CompletedAttempt { first, pieces: std::mem::take(&mut self.pieces), receipt: item });
        }
    }

    fn into_attempts(self, shared: &Shared, read_bytes: &mut u64) -> Result<PartAttempts, StoreError> {
        let receipt = match self.completed {
            Some(attempt) if attempt.is_whole(shared, read_bytes)? => Some(attempt.into_receipt()),
            _ => None,
        };
        Ok(PartAttempts { part: self.part, claimed: self.claimed, receipt })
    }
}

impl CompletedAttempt {
    fn bytes(&self) -> u64 {
        self.pieces.iter().map(|piece| piece.slot.value_bytes()).sum()
    }

    /// Returns false if a piece is missing, as after a repair. A join of the others would make an object with a hole.
    fn is_whole(&self, shared: &Shared, read_bytes: &mut u64) -> Result<bool, StoreError> {
        // Even an empty part has a piece.
        let last = self.pieces.last().and_then(|piece| UploadId::of_key(&piece.key));
        if last.is_none_or(|(_, number)| number + 1 != self.first + self.pieces.len() as u32) {
            return Ok(false);
        }
        match Attributes::decode(&self.receipt.attributes()).unwrap_or_default().metadata(RECEIPT_LENGTH) {
            Some(length) => Ok(length.parse() == Ok(self.bytes())),
            None => shared.uploads.receipt_hashes().is_whole(
                &shared.store,
                &self.receipt,
                &self.pieces,
                read_bytes,
            ),
        }
    }

    fn into_receipt(self) -> PartReceipt {
        PartReceipt {
            pieces: PieceRun { first: self.first, count: self.pieces.len() as u16 },
            bytes: self.bytes(),
            written_at: self.receipt.written_at().unwrap_or_default().into(),
            attributes: self.receipt.attributes(),
        }
    }
}
