//! Journals of changed keys, from which a caller keeps sums or indexes of a prefix current.
//!
//! The applier only copies keys. The caller looks them up later, in the states before and after the changes. So a write
//! never waits for these lookups, and they cannot make an entry fail.
//!
//! Unlike the list of changes for watchers, a journal has each key that an entry writes: also in moves and uploads.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use kv_vlog::{Entry, LogTime};
use parking_lot::Mutex;

use crate::error::StoreError;
use crate::keeping::object_of;
use crate::keeping::plan::PlannedRows;
use crate::key::ReadPoint;
use crate::read::scan::{Scan, ScanOrder, scan};
use crate::read::values::{ScanItem, ScanRange};
use crate::store::Store;
use crate::store::join::joined_keys;
use crate::store::read_points::visible_after;
use crate::store::view::TreeView;
use crate::table::CacheUse;

/// Memory of the keys in all journals, in bytes. Beyond it, the longest journal loses its keys.
const BYTES_MAX: usize = 32 << 20;
/// Memory of a key besides its bytes.
const KEY_BYTES: usize = 48;

/// Journal of the keys with one prefix, and of their kept versions. No prefix of an open journal may begin with another one.
#[derive(Debug)]
pub struct KeyJournal {
    store: Arc<Store>,
    prefix: Bytes,
    /// Tells it from a later journal of the same prefix, which replaces it.
    number: u64,
}

/// Changes since the previous call of [`KeyJournal::take`].
#[derive(Debug)]
pub enum ChangedKeys {
    /// No key has changed.
    None,
    /// These keys may differ from the state before their changes. They are sorted, and each occurs once.
    Listed(Vec<Bytes>, KeysState),
    /// Any key may have changed: the journal is new, or was too long, or a transfer has replaced all keys.
    Unknown,
}

/// The keys of a journal at one time. Unlike a snapshot, it holds files, and no versions in compactions: drop it soon.
pub struct KeysState {
    view: Arc<TreeView>,
    read_point: ReadPoint,
    /// The last field: dropping the view may delete files, for which the directory must be locked.
    _store: Arc<Store>,
}

impl KeysState {
    /// Returns the log time. It never decreases from one state of a journal to the next.
    #[must_use]
    pub fn time(&self) -> LogTime {
        self.read_point.time
    }

    /// Returns the version of a key, unless it is deleted or has expired.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn find(&self, key: &Bytes) -> Result<Option<ScanItem>, StoreError> {
        let found = self.view.find(key, self.read_point.seq)?;
        let live = found.filter(|version| self.read_point.is_live(&version.value));
        Ok(live.map(|version| ScanItem::new(key.clone(), version, &self.view.pin)))
    }

    /// Returns the keys of a range. Adds nothing to the block cache.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn scan(&self, range: ScanRange) -> Result<Scan, StoreError> {
        scan(&self.view, range, ScanOrder::Ascending, self.read_point, CacheUse::Peek)
    }
}

impl std::fmt::Debug for KeysState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeysState").field("read_point", &self.read_point).finish_non_exhaustive()
    }
}

impl KeyJournal {
    /// Begins a journal. Until it is dropped, call [`take`](Self::take) regularly: noted changes keep obsolete files.
    #[must_use]
    pub fn open(store: &Arc<Store>, prefix: Bytes) -> Self {
        let mut all = store.shared.tree.journals.0.lock();
        all.opened += 1;
        let number = all.opened;
        let replaced = all.replace(&prefix, NotedKeys::Unknown);
        all.by_prefix.insert(prefix.clone(), (number, NotedKeys::Unknown));
        drop(all);
        drop(replaced);
        Self { store: store.clone(), prefix, number }
    }

    /// Returns true unless [`take`](Self::take) would return [`ChangedKeys::None`].
    #[must_use]
    pub fn has_changes(&self) -> bool {
        !matches!(self.noted(&self.store.shared.tree.journals.0.lock()), Some(NotedKeys::None))
    }

    /// Empties the journal. Also returns the state that has exactly the changes up to now.
    #[must_use]
    pub fn take(&self) -> (ChangedKeys, KeysState) {
        let tree = &self.store.shared.tree;
        let state = |view, read_point| KeysState { view, read_point, _store: self.store.clone() };
        let mut all = tree.journals.0.lock();
        let noted = self.noted(&all).is_some().then(|| all.replace(&self.prefix, NotedKeys::None)).flatten();
        let (view, visible) = tree.current_read();
        // An entry is noted before it becomes visible.
        let after = state(view, visible.max(all.last_entry));
        drop(all);
        let changed = match noted {
            Some(NotedKeys::None) => ChangedKeys::None,
            Some(NotedKeys::Listed { mut keys, view, before, .. }) => {
                keys.sort_unstable();
                keys.dedup();
                ChangedKeys::Listed(keys, state(view, before))
            }
            Some(NotedKeys::Unknown) | None => ChangedKeys::Unknown,
        };
        (changed, after)
    }

    fn noted<'a>(&self, all: &'a AllJournals) -> Option<&'a NotedKeys> {
        all.by_prefix.get(&self.prefix).filter(|(number, _)| *number == self.number).map(|(_, noted)| noted)
    }
}

impl Drop for KeyJournal {
    fn drop(&mut self) {
        let mut all = self.store.shared.tree.journals.0.lock();
        if self.noted(&all).is_some() {
            let noted = all.replace(&self.prefix, NotedKeys::None);
            all.by_prefix.remove(&self.prefix);
            drop(all);
            drop(noted);
        }
    }
}

/// The open journals of a tree. Lock order: before `read_points`. Views are dropped outside of the lock: that may delete files.
#[derive(Debug, Default)]
pub(crate) struct Journals(Mutex<AllJournals>);

#[derive(Debug, Default)]
struct AllJournals {
    by_prefix: BTreeMap<Bytes, (u64, NotedKeys)>,
    opened: u64,
    /// Memory of all noted keys.
    bytes: usize,
    /// State after the last entry that has changed a key, also while no journal is open.
    last_entry: ReadPoint,
}

#[derive(Debug)]
enum NotedKeys {
    None,
    /// `view` is that of the first change. It has all later versions of its memtable, too, but `before` hides them.
    Listed {
        keys: Vec<Bytes>,
        bytes: usize,
        view: Arc<TreeView>,
        before: ReadPoint,
    },
    Unknown,
}

impl NotedKeys {
    fn bytes(&self) -> usize {
        if let Self::Listed { bytes, .. } = self { *bytes } else { 0 }
    }
}

impl Journals {
    /// Notes the keys of an entry that has taken effect. Call it once `view` has its versions, and before they are visible.
    /// `rows`: those that a keep rule has planned.
    #[inline]
    pub(crate) fn note(
        &self,
        view: &Arc<TreeView>,
        entry: &Entry,
        time: LogTime,
        rows: Option<&PlannedRows>,
    ) {
        let mut all = self.0.lock();
        all.last_entry = ReadPoint { seq: visible_after(entry.at.index), time };
        if !all.by_prefix.is_empty() {
            let lost = all.note_entry(view, entry, time, rows);
            drop(all);
            drop(lost);
        }
    }

    /// Notes that a received state has replaced all keys.
    pub(crate) fn lose_all(&self) {
        let mut all = self.0.lock();
        (all.bytes, all.last_entry) = Default::default();
        let lose = |(_, noted): &mut (u64, NotedKeys)| std::mem::replace(noted, NotedKeys::Unknown);
        let lost: Vec<_> = all.by_prefix.values_mut().map(lose).collect();
        drop(all);
        drop(lost);
    }
}

impl AllJournals {
    /// Returns the contents of the journals that have become too long.
    #[inline(never)]
    fn note_entry(
        &mut self,
        view: &Arc<TreeView>,
        entry: &Entry,
        time: LogTime,
        rows: Option<&PlannedRows>,
    ) -> Vec<NotedKeys> {
        let before = ReadPoint { seq: visible_after(entry.at.index.saturating_sub(1)), time };
        let mut note = |key: &[u8]| self.note_key(key, view, before);
        match rows {
            Some(rows) => rows.iter().for_each(|(key, _)| note(key)),
            None => entry.payload.ops().iter().filter(|op| op.is_change()).for_each(|op| note(op.key())),
        }
        joined_keys(entry).for_each(|(key, _)| note(&key));
        let mut lost = Vec::new();
        while self.bytes > BYTES_MAX
            && let Some((prefix, _)) = self.by_prefix.iter().max_by_key(|(_, (_, noted))| noted.bytes())
        {
            lost.extend(self.replace(&prefix.clone(), NotedKeys::Unknown));
        }
        lost
    }

    fn note_key(&mut self, key: &[u8], view: &Arc<TreeView>, before: ReadPoint) {
        let object = object_of(key);
        let object = object.as_deref().unwrap_or(key);
        let nearest =
            self.by_prefix.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(object))).next_back();
        let Some((_, (_, noted))) = nearest.filter(|(prefix, _)| object.starts_with(prefix)) else { return };
        if let NotedKeys::None = noted {
            *noted = NotedKeys::Listed { keys: Vec::new(), bytes: 0, view: view.clone(), before };
        }
        if let NotedKeys::Listed { keys, bytes, .. } = noted {
            // A key of an entry may be a slice of a long message.
            keys.push(Bytes::copy_from_slice(key));
            *bytes += KEY_BYTES + key.len();
            self.bytes += KEY_BYTES + key.len();
        }
    }

    fn replace(&mut self, prefix: &[u8], new: NotedKeys) -> Option<NotedKeys> {
        let old = std::mem::replace(&mut self.by_prefix.get_mut(prefix)?.1, new);
        self.bytes -= old.bytes();
        Some(old)
    }
}
