//! Sums of old versions. They read only hidden keys, so a prefix without versions costs one seek.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::listing::ListRequest;
use kv_api::ranges::KeySpan;
use kv_api::versions::{KeptUsage, KeptUsagePage};
use kv_lsm::keeping::{VersionStamp, kept_range, object_of};
use kv_lsm::{ScanRange, ScanStep, StoreError};

use crate::service::call::{ClientCall, Threads};
use crate::service::listing::{PageSpace, admit, own_start};
use crate::service::reading::PAGE_VERSIONS_MAX;
use crate::service::shared::Shared;

/// Upper bound for the size of a row without its name.
const ROW_BYTES: u64 = 40;

/// Returns a page. The caller has passed the barrier. `cursor`: the first hidden key, which can only narrow the range.
pub(in crate::service) async fn usage_page(
    call: &ClientCall,
    request: ListRequest,
    cursor: Bytes,
) -> Result<KeptUsagePage, KvError> {
    let Some(span) = admit(call, &request, None).await? else { return Ok(KeptUsagePage::default()) };
    call.read(Threads::Page, move |shared, _| fill(shared, &request, &span, &cursor)).await
}

fn fill(
    shared: &Shared,
    request: &ListRequest,
    span: &KeySpan,
    cursor: &Bytes,
) -> Result<KeptUsagePage, StoreError> {
    let snapshot = shared.store.snapshot();
    let own = own_start(shared, &snapshot, span)?;
    let hidden = kept_range(&ScanRange { from: own.from.clone(), to: own.to.clone() });
    let mut scan = snapshot.scan(ScanRange { from: hidden.from.max(cursor.clone()), ..hidden })?;
    let mut space = PageSpace::new(shared, request);
    let mut rows = Vec::<KeptUsage>::new();
    let mut versions_left = PAGE_VERSIONS_MAX;
    let position_of = |hidden: Bytes| (object_of(&hidden).unwrap_or_else(|| own.from.clone()), hidden);
    let next = loop {
        let item = match scan.next_within(&mut versions_left)? {
            ScanStep::Item(item) if space.is_used_up() => break Some(position_of(item.key.clone())),
            ScanStep::Item(item) => item,
            ScanStep::Paused(hidden) => break Some(position_of(hidden)),
            ScanStep::End => {
                break own.to.filter(|next| span.contains(next)).map(|next| (next, Bytes::new()));
            }
        };
        let Some(key) = object_of(&item.key) else { continue };
        let markers = u64::from(VersionStamp::of(&item).is_marker);
        let name = key.slice_ref(request.folder_of(&key).unwrap_or(&key));
        let row = KeptUsage { name, versions: 1 - markers, bytes: item.slot.value_bytes(), markers };
        match rows.last_mut() {
            Some(last) if last.name == row.name => last.add(&row),
            _ => {
                space.take(key.len() as u64 + ROW_BYTES);
                rows.push(row);
            }
        }
    };
    Ok(KeptUsagePage { rows, next })
}
