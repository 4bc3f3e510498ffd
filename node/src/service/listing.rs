//! Pages of lists with attributes and folders. They read memtables and tables only, and a folder costs one seek.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::limits::{FRAME_BYTES_EXTRA, KEY_BYTES_MAX};
use kv_api::listing::{ListRequest, ListedKey, ListedPage, PAGE_ENTRIES_MAX};
use kv_api::ranges::KeySpan;
use kv_lsm::{ScanRange, ScanStep, StoreError};

use super::call::{ClientCall, Threads};
use super::hidden_keys::hidden;
use super::reading::PAGE_VERSIONS_MAX;
use super::shared::Shared;

/// Length of the entries after which a page ends.
const PAGE_BYTES: u64 = 512 << 10;

/// Returns a page. The caller has passed the barrier.
pub(super) async fn page(call: &ClientCall, request: ListRequest) -> Result<ListedPage, KvError> {
    let mut span = KeySpan::prefix(&request.prefix);
    span.from = span.from.max(request.from.clone());
    if span.is_empty() {
        return Ok(ListedPage::default());
    }
    call.admit(|| vec![if call.has_map { KeySpan::of_key(&span.from) } else { span.clone() }]).await?;
    call.ranges.gate().check_not_lost(&span)?;
    // The last entry and the next position may each have a key of the maximum length.
    call.memory.reserve(PAGE_BYTES + 3 * u64::from(KEY_BYTES_MAX) + FRAME_BYTES_EXTRA).await;
    call.read(Threads::Page, move |shared, _| fill(shared, &request, &span)).await
}

fn fill(shared: &Shared, request: &ListRequest, span: &KeySpan) -> Result<ListedPage, StoreError> {
    let mut page = ListedPage::default();
    let entries_max = if request.limit == 0 { PAGE_ENTRIES_MAX } else { request.limit.min(PAGE_ENTRIES_MAX) };
    let bytes_max = PAGE_BYTES.min(shared.limits.page_bytes_max.into());
    let snapshot = shared.store.snapshot().without_uploads();
    let group = shared.ranges.gate().confirm(snapshot.seq(), &KeySpan::of_key(&span.from))?;
    // The page ends where the keys of another group begin.
    let own = group.and_then(|group| group.served().within(span).next()).unwrap_or_else(|| span.clone());
    let range = ScanRange { from: own.from.clone(), to: own.to.clone() };
    let end_at =
        |page, next: Option<Bytes>| ListedPage { next: next.filter(|next| span.contains(next)), ..page };
    let (mut scan, mut bytes, mut versions_left) = (snapshot.scan(range)?, 0, PAGE_VERSIONS_MAX);
    loop {
        let item = match scan.next_within(&mut versions_left)? {
            ScanStep::Item(item) if hidden(&item.key).is_some() => continue,
            ScanStep::Item(item) => item,
            ScanStep::Paused(next) => {
                return Ok(ListedPage { next: Some(Bytes::copy_from_slice(&next)), ..page });
            }
            ScanStep::End => return Ok(end_at(page, own.to)),
        };
        if page.entries.len() >= entries_max as usize || bytes >= bytes_max {
            return Ok(ListedPage { next: Some(item.key.clone()), ..page });
        }
        let folder = request.folder_of(&item.key);
        let entry = ListedKey {
            key: folder.map_or_else(|| item.key.clone(), Bytes::copy_from_slice),
            is_folder: folder.is_some(),
            revision: item.client_revision(),
            value_bytes: item.slot.value_bytes(),
            expires_at: shared.raft.expires_at(item.slot.expires()),
            written_at: item.written_at().map(u64::from),
            attributes: if folder.is_some() { Bytes::new() } else { item.attributes() },
        };
        bytes += entry.page_bytes();
        page.entries.push(entry);
        match folder.map(|folder| ScanRange::prefix(folder).to) {
            Some(Some(end)) if own.contains(&end) => scan.seek(&end)?,
            Some(end) => return Ok(end_at(page, end)),
            None => {}
        }
    }
}
