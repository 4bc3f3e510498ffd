//! The unfinished uploads by their keys. The store has them by a hash, so a bucket would have to read them all.
//!
//! A node reads all uploads when it first needs the index, and then only those that change or expire. An entry takes about
//! 200 bytes and the start of its key. The limits of the users bound their number.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kv_api::KvError;
use kv_api::ranges::{KeySpan, SpanSet};
use kv_api::uploads::UploadName;
use kv_lsm::journal::{ChangedKeys, KeyJournal, KeysState};
use kv_lsm::{ScanRange, Store, StoreError};
use kv_vlog::{LogTime, PART_PREFIX, UploadId};
use parking_lot::Mutex;

use super::number_of;
use crate::service::call::ClientCall;
use crate::upload_record::{RECORD, UploadRecord};

/// Length at which keys are cut. It is more than that of a bucket's name.
const KEY_BYTES_MAX: usize = 512;
/// Seconds after which a record is read again if it is damaged or in object storage.
const UNREAD_SECONDS: LogTime = 60;

#[derive(Debug, Default)]
pub(in crate::service) struct UploadIndex {
    journal: OnceLock<KeyJournal>,
    /// Lets callers wait for an update without a thread of their own.
    turn: tokio::sync::Mutex<()>,
    /// Held during an update. Has the uploads that a failed one has left; `None`: all.
    unread: Mutex<Option<BTreeSet<UploadId>>>,
    /// False while changes that were taken from the journal are not read.
    is_read: AtomicBool,
    known: Mutex<KnownUploads>,
}

#[derive(Debug, Default)]
struct KnownUploads {
    by_id: BTreeMap<UploadId, IndexedUpload>,
    /// Has the length of the parts.
    by_key: BTreeMap<(Bytes, UploadId), u64>,
    by_time: BTreeSet<(LogTime, UploadId)>,
}

#[derive(Debug)]
struct IndexedUpload {
    /// Empty while the record cannot be read.
    key: Bytes,
    bytes: u64,
    /// Log time at which it may change without a write.
    outdated_at: LogTime,
}

impl UploadIndex {
    /// Makes the index show all applied entries.
    pub(in crate::service) async fn refresh(&self, call: &ClientCall) -> Result<(), KvError> {
        let _turn = self.turn.lock().await;
        if self.is_current(&call.store) {
            return Ok(());
        }
        call.blocking(|shared| shared.uploads.index().update(&shared.store)).await
    }

    /// Returns true if it must be refreshed regularly, because its journal keeps obsolete files.
    pub(in crate::service) fn is_used(&self) -> bool {
        self.journal.get().is_some()
    }

    fn is_current(&self, store: &Store) -> bool {
        // In this order, because an update resets `is_read` before it empties the journal.
        self.journal.get().is_some_and(|journal| !journal.has_changes())
            && self.known.lock().by_time.first().is_none_or(|(time, _)| *time > store.log_time())
            && self.is_read.load(Ordering::SeqCst)
    }

    /// [`UploadIndex::refresh`] on a thread that may block.
    pub(in crate::service) fn update(&self, store: &Arc<Store>) -> Result<(), StoreError> {
        let unread = &mut *self.unread.lock();
        if self.is_current(store) {
            return Ok(());
        }
        self.is_read.store(false, Ordering::SeqCst);
        let journal = self.journal.get_or_init(|| KeyJournal::open(store, Bytes::from_static(PART_PREFIX)));
        // A read of the store might not see the last noted entry yet.
        let (changed, state) = journal.take();
        match (changed, &mut *unread) {
            (ChangedKeys::Listed(keys, _), Some(ids)) => {
                ids.extend(keys.iter().filter_map(|key| Some(UploadId::of_key(key)?.0)));
            }
            (ChangedKeys::Unknown, _) => *unread = None,
            _ => {}
        }
        if let Some(ids) = unread {
            let now = state.time();
            ids.extend(
                self.known.lock().by_time.iter().take_while(|(time, _)| *time <= now).map(|(_, id)| *id),
            );
            let mut outcome = Ok(());
            ids.retain(|id| match read_uploads(store, &state, ScanRange::of_upload(*id)) {
                Ok(mut found) => {
                    self.known.lock().replace(*id, found.pop().map(|(_, upload)| upload));
                    false
                }
                Err(error) => {
                    outcome = Err(error);
                    true
                }
            });
            outcome?;
        } else {
            let mut known = KnownUploads::default();
            for (id, upload) in read_uploads(store, &state, ScanRange::prefix(PART_PREFIX))? {
                known.replace(id, Some(upload));
            }
            *self.known.lock() = known;
            *unread = Some(BTreeSet::new());
        }
        self.is_read.store(true, Ordering::SeqCst);
        Ok(())
    }

    /// Returns the length of the parts that are uploaded for these keys.
    pub(in crate::service) fn bytes_in(&self, keys: &SpanSet) -> u64 {
        let known = self.known.lock();
        let of_span = |span: &KeySpan| -> u64 {
            known
                .starting_at(span.from.clone())
                .take_while(|(key, ..)| span.contains(key))
                .map(|(.., bytes)| bytes)
                .sum()
        };
        keys.spans().iter().map(of_span).sum()
    }

    /// Returns the uploads whose keys are not known.
    pub(super) fn unreadable(&self) -> Vec<UploadId> {
        let known = self.known.lock();
        known.starting_at(Bytes::new()).take_while(|(key, ..)| key.is_empty()).map(|(_, id, _)| id).collect()
    }

    /// Returns the next upload whose key may be before `end`.
    pub(super) fn next_after(&self, place: &IndexPlace, end: Option<&Bytes>) -> Option<IndexPlace> {
        let known = self.known.lock();
        let rest = known.by_key.range((Bound::Excluded((place.key.clone(), place.id)), Bound::Unbounded));
        let (key, id) = rest.map(|(place, _)| place).find(|(key, _)| !key.is_empty())?.clone();
        end.is_none_or(|end| key < end).then_some(IndexPlace { key, id })
    }
}

/// Position in the index. Its order is that of keys and numbers, except among keys that were cut to the same start.
pub(super) struct IndexPlace {
    key: Bytes,
    id: UploadId,
}

impl IndexPlace {
    /// Returns a position before all uploads that follow `after`, and whose keys are not before `from`.
    pub(super) fn start(from: &Bytes, after: Option<&UploadName>) -> Self {
        match after.filter(|last| last.key >= from) {
            Some(last) if last.key.len() < KEY_BYTES_MAX => {
                Self { key: last.key.clone(), id: UploadId(last.id()) }
            }
            // No key has a hash of zeros.
            last => Self { key: cut(last.map_or(from, |last| &last.key)), id: UploadId(Default::default()) },
        }
    }

    pub(super) fn id(&self) -> UploadId {
        self.id
    }

    /// Returns true if this upload, and all later ones in the index, follow the one with this name.
    pub(super) fn is_behind(&self, name: &UploadName) -> bool {
        let is_whole = self.key.len() < KEY_BYTES_MAX;
        self.key > name.key || is_whole && self.key == name.key && number_of(self.id) > name.number
    }
}

impl KnownUploads {
    fn starting_at(&self, first: Bytes) -> impl Iterator<Item = (&Bytes, UploadId, u64)> {
        self.by_key
            .range((first, UploadId(Default::default()))..)
            .map(|((key, id), bytes)| (key, *id, *bytes))
    }

    fn replace(&mut self, id: UploadId, new: Option<IndexedUpload>) {
        let old_key = self.by_id.remove(&id).map(|old| {
            self.by_key.remove(&(old.key.clone(), id));
            self.by_time.remove(&(old.outdated_at, id));
            old.key
        });
        let Some(mut new) = new else { return };
        // The key of an upload never changes.
        new.key = old_key.filter(|_| new.key.is_empty()).unwrap_or(new.key);
        self.by_key.insert((new.key.clone(), id), new.bytes);
        self.by_time.insert((new.outdated_at, id));
        self.by_id.insert(id, new);
    }
}

fn cut(key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(key.get(..KEY_BYTES_MAX).unwrap_or(key))
}

/// Returns the uploads in a range of hidden keys. Skips parts without a record.
fn read_uploads(
    store: &Store,
    state: &KeysState,
    range: ScanRange,
) -> Result<Vec<(UploadId, IndexedUpload)>, StoreError> {
    let mut found = Vec::new();
    let mut current = None;
    let mut bytes = 0;
    let mut outdated_at = LogTime::MAX;
    for item in state.scan(range)? {
        let item = item?;
        let Some((id, number)) = UploadId::of_key(&item.key) else { continue };
        if current.replace(id) != Some(id) {
            (bytes, outdated_at) = (0, LogTime::MAX);
        }
        outdated_at = outdated_at.min(item.slot.expires().time().unwrap_or(LogTime::MAX));
        if number != RECORD {
            bytes += item.slot.value_bytes();
            continue;
        }
        // One record must not stop the quotas of all buckets.
        let key = match store.read(&item, None).map(|record| postcard::from_bytes(&record.value)) {
            Ok(Ok(UploadRecord::V1 { key, .. })) => cut(&key),
            // A newer version has written it.
            Ok(Err(_)) => continue,
            Err(_) => {
                outdated_at = outdated_at.min(state.time().saturating_add(UNREAD_SECONDS));
                Bytes::new()
            }
        };
        found.push((id, IndexedUpload { key, bytes, outdated_at }));
    }
    Ok(found)
}
