//! Pages of lists with attributes and folders. They read memtables and tables only, and a folder costs one seek.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::{ExpirySums, LifecycleRule, check_rules_length};
use kv_api::limits::{FRAME_BYTES_EXTRA, KEY_BYTES_MAX};
use kv_api::listing::{ListRequest, ListedKey, ListedPage, PAGE_ENTRIES_MAX};
use kv_api::ranges::KeySpan;
use kv_lsm::{ScanItem, ScanRange, ScanStep, Snapshot, StoreError};

use super::call::{ClientCall, Threads};
use super::hidden_keys::hidden;
use super::reading::{page_versions, shown_attributes};
use super::shared::Shared;

/// Length of the entries after which a page ends.
const PAGE_BYTES: u64 = 512 << 10;

/// Space that a page has left.
pub(super) struct PageSpace {
    entries: u32,
    bytes: u64,
}

impl PageSpace {
    pub(super) fn new(shared: &Shared, request: &ListRequest) -> Self {
        let entries = if request.limit == 0 { PAGE_ENTRIES_MAX } else { request.limit.min(PAGE_ENTRIES_MAX) };
        Self { entries, bytes: PAGE_BYTES.min(shared.limits.page_bytes_max.into()) }
    }

    pub(super) fn is_used_up(&self) -> bool {
        self.entries == 0 || self.bytes == 0
    }

    /// Counts an entry of this size.
    pub(super) fn take(&mut self, bytes: u64) {
        self.entries = self.entries.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// Returns a page. The caller has passed the barrier.
pub(super) async fn page(call: &ClientCall, request: ListRequest) -> Result<ListedPage, KvError> {
    let Some(span) = admit(call, &request, None).await? else { return Ok(ListedPage::default()) };
    call.read(Threads::Page, move |shared, _| fill(shared, &request, &span)).await
}

/// Returns the effect of these rules on a page, and the start of the next one. The caller has passed the barrier.
pub(super) async fn expiry_sums(
    call: &ClientCall,
    request: ListRequest,
    rules: Vec<LifecycleRule>,
    now: u64,
) -> Result<(ExpirySums, Option<Bytes>), KvError> {
    check_rules_length(&rules)?;
    let Some(span) = admit(call, &request, None).await? else { return Ok(Default::default()) };
    let sums = call.read(Threads::Page, move |shared, _| {
        let page = fill(shared, &request, &span)?;
        Ok((ExpirySums::of(&rules, &page.entries, now), page.next))
    });
    sums.await
}

/// Returns the keys before `to` that are left of a list, once this group can send their first page; `None` without any.
pub(super) async fn admit(
    call: &ClientCall,
    request: &ListRequest,
    to: Option<Bytes>,
) -> Result<Option<KeySpan>, KvError> {
    let Some(span) = KeySpan::prefix(&request.prefix).overlap(&KeySpan { from: request.from.clone(), to })
    else {
        return Ok(None);
    };
    call.admit(|| vec![if call.has_map { KeySpan::of_key(&span.from) } else { span.clone() }]).await?;
    call.ranges.gate().check_not_lost(&span)?;
    // The last entry and the next position may each have a key of the maximum length.
    call.memory.reserve(PAGE_BYTES + 3 * u64::from(KEY_BYTES_MAX) + FRAME_BYTES_EXTRA).await;
    Ok(Some(span))
}

/// Returns the start of an interval, up to where the keys of another group begin.
pub(super) fn own_start(shared: &Shared, snapshot: &Snapshot, span: &KeySpan) -> Result<KeySpan, StoreError> {
    let group = shared.ranges.gate().confirm(snapshot.seq(), &KeySpan::of_key(&span.from))?;
    Ok(group.and_then(|group| group.served().within(span).next()).unwrap_or_else(|| span.clone()))
}

/// Returns the entry for a version of `key`, or for its folder.
pub(super) fn entry_of(shared: &Shared, key: &Bytes, folder: Option<&[u8]>, item: &ScanItem) -> ListedKey {
    ListedKey {
        key: folder.map_or_else(|| key.clone(), Bytes::copy_from_slice),
        is_folder: folder.is_some(),
        revision: item.client_revision(),
        value_bytes: item.slot.value_bytes(),
        expires_at: shared.raft.expires_at(item.slot.expires()),
        written_at: item.written_at().map(u64::from),
        attributes: if folder.is_some() { Bytes::new() } else { shown_attributes(item) },
    }
}

fn fill(shared: &Shared, request: &ListRequest, span: &KeySpan) -> Result<ListedPage, StoreError> {
    let mut page = ListedPage::default();
    let mut space = PageSpace::new(shared, request);
    let snapshot = shared.store.snapshot().without_uploads();
    let own = own_start(shared, &snapshot, span)?;
    let range = ScanRange { from: own.from.clone(), to: own.to.clone() };
    let end_at =
        |page, next: Option<Bytes>| ListedPage { next: next.filter(|next| span.contains(next)), ..page };
    let mut scan = snapshot.scan(range)?;
    let mut versions_left = page_versions(shared);
    loop {
        let item = match scan.next_within(&mut versions_left)? {
            ScanStep::Item(item) if hidden(&item.key).is_some() => continue,
            ScanStep::Item(item) => item,
            ScanStep::Paused(next) => {
                return Ok(ListedPage { next: Some(Bytes::copy_from_slice(&next)), ..page });
            }
            ScanStep::End => return Ok(end_at(page, own.to)),
        };
        if space.is_used_up() {
            return Ok(ListedPage { next: Some(item.key.clone()), ..page });
        }
        let folder = request.folder_of(&item.key);
        let entry = entry_of(shared, &item.key, folder, &item);
        space.take(entry.page_bytes());
        page.entries.push(entry);
        match folder.map(|folder| ScanRange::prefix(folder).to) {
            Some(Some(end)) if own.contains(&end) => scan.seek(&end)?,
            Some(end) => return Ok(end_at(page, end)),
            None => {}
        }
    }
}
