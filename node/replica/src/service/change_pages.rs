//! Reads one page of changes: from the list in memory, or else from one file of changes.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::limits::ITEM_BYTES;
use kv_api::watch::WatchRequest;
use kv_lsm::changes::{ChangeFacts, visit_logged, visit_recent};
use kv_lsm::key::Seq;
use kv_lsm::{LogTime, StoreError, StoredChange};
use kv_vfs::planted_bug;
use kv_vlog::index_of;

use super::call::{ClientCall, Threads};
use super::errors::to_wire;

/// Size of the changes in a page, with their values, after which no further write is added.
pub(super) const PAGE_BYTES: u64 = 256 << 10;
/// Maximum size of a page. The rest of a longer write follows in the next page.
const PAGE_BYTES_MAX: u64 = 4 << 20;
/// Number of changes after which a reader of the list lets writes continue.
pub(super) const EXAMINED_MAX: usize = 1024;

/// First changes of a range after a sequence number.
#[derive(Clone, Default)]
pub(super) struct FoundChanges {
    pub changes: Vec<StoredChange>,
    /// One for each change.
    pub facts: Vec<ChangeFacts>,
    /// The changes are complete up to this sequence number.
    pub through: Seq,
    /// No change after `through` is older; `None`: none was examined.
    pub through_time: Option<LogTime>,
    pub is_from_file: bool,
}

impl FoundChanges {
    /// Reads the first changes after `after`, and up to `newest` at most.
    pub(super) async fn read(
        call: &ClientCall,
        request: &WatchRequest,
        after: Seq,
        newest: Seq,
    ) -> Result<Self, KvError> {
        let mut found = Self { through: newest.max(after), ..Self::default() };
        let listed = visit_recent(&call.store, after, &mut found.collector(request, after, newest));
        if !matches!(listed, Err(StoreError::Compacted { .. })) {
            return listed.map(|()| found).map_err(|error| to_wire(&error));
        }
        let request = request.clone();
        let reading = call.read(Threads::Page, move |node, _| {
            let mut found = Self { is_from_file: true, ..found.clone() };
            let end = visit_logged(&node.store, after, &mut found.collector(&request, after, newest))?;
            found.through = found.through.min(end);
            Ok(found)
        });
        reading.await
    }

    /// Returns a visitor that adds the wanted changes until the page is full.
    fn collector(
        &mut self,
        request: &WatchRequest,
        after: Seq,
        newest: Seq,
    ) -> impl FnMut(&StoredChange, ChangeFacts) -> bool {
        let mut bytes = 0;
        let mut examined = 0;
        let mut previous = after;
        move |change, facts| {
            // The lower 16 bits of a revision count within a write.
            let begins_write =
                index_of(change.revision) != index_of(std::mem::replace(&mut previous, change.revision));
            let is_wanted = change.key >= request.from
                && request.to.as_ref().is_none_or(|to| change.key < to)
                && (request.has_old_versions || !facts.is_old_version);
            let delays_writes = !self.is_from_file && examined >= EXAMINED_MAX;
            let is_full = begins_write && (bytes >= PAGE_BYTES || delays_writes);
            bytes += if is_wanted { page_bytes(change, request.value_bytes_max) } else { 0 };
            self.through_time = Some(facts.time);
            let has_all = request.changes_max > 0 && self.changes.len() >= request.changes_max as usize;
            if change.revision > newest || is_full || has_all || bytes > PAGE_BYTES_MAX {
                if !planted_bug::is("page claims too much") {
                    self.through = self.through.min(change.revision - 1);
                }
                return false;
            }
            examined += 1;
            if is_wanted {
                // A page that waits for its consumer must not keep a whole file, or a block of the list, in memory.
                let is_copied = self.is_from_file || request.changes_max > 0;
                let key = if is_copied { Bytes::copy_from_slice(&change.key) } else { change.key.clone() };
                self.changes.push(StoredChange { key, ..*change });
                self.facts.push(facts);
            }
            true
        }
    }
}

/// Returns the size of a change in a page.
pub(super) fn page_bytes(change: &StoredChange, value_bytes_max: Option<u32>) -> u64 {
    change.key.len() as u64 + ITEM_BYTES + wanted_bytes(change, value_bytes_max).unwrap_or(0)
}

/// Returns the length of the value of a change, if the page contains this value.
pub(super) fn wanted_bytes(change: &StoredChange, value_bytes_max: Option<u32>) -> Option<u64> {
    let (value_bytes, _) = change.put?;
    (value_bytes <= value_bytes_max?.into()).then_some(value_bytes)
}
