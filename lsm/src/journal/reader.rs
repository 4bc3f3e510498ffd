//! The reader of one journal, and the states of its keys.

use std::sync::Arc;

use bytes::Bytes;
use kv_vlog::LogTime;

use super::{AllJournals, NotedKeys};
use crate::error::StoreError;
use crate::key::ReadPoint;
use crate::range::ScanRange;
use crate::read::item::ScanItem;
use crate::read::scan::{Scan, ScanOrder, scan};
use crate::store::Store;
use crate::store::view::TreeView;
use crate::table::CacheUse;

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
