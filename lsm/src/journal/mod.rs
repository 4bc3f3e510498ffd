//! Journals of changed keys, from which a caller keeps sums or indexes of a prefix current.
//!
//! The applier only copies keys. The caller looks them up later, in the states before and after the changes. So a write
//! never waits for these lookups, and they cannot make an entry fail.
//!
//! Unlike the list of changes for watchers, a journal has each key that an entry writes: also in moves and uploads.

mod reader;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use kv_vlog::{Entry, LogTime};
use parking_lot::Mutex;

pub use self::reader::{ChangedKeys, KeyJournal, KeysState};
use crate::keeping::object_of;
use crate::keeping::plan::PlannedRows;
use crate::key::{ReadPoint, visible_after};
use crate::store::apply::join::joined_keys;
use crate::store::view::TreeView;

/// Memory of the keys in all journals, in bytes. Beyond it, the longest journal loses its keys.
const BYTES_MAX: usize = 32 << 20;
/// Memory of a key besides its bytes.
const KEY_BYTES: usize = 48;

/// The open journals of a tree. Lock order: before `read_points`. Views are dropped outside of the lock: that may delete files.
#[derive(Debug, Default)]
pub struct Journals(Mutex<AllJournals>);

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
