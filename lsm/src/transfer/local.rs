//! Finds the values of another replica's versions in this store: in its tables, and in its staged runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::{is_bad_sector, planted_bug};
use kv_vlog::{PartList, PartName};

use super::own_parts::OwnParts;
use super::staging::RUN_CAUSE;
use crate::compaction::repair::ListedVersion;
use crate::cursor::{Cursor, MergeCursor};
use crate::error::{StoreError, TableError};
use crate::extras::StoredVersion;
use crate::keeping::plan::possible_keys;
use crate::key::{InternalValue, Seq, ValuePointer};
use crate::parts::PartPointers;
use crate::store::StoreInner;
use crate::store::view::{Table, TreeView};
use crate::table::GapCursor;

/// Number of staged values that the cursor passes one by one. For more, as after a deleted range, it seeks.
const STEPS_MAX: usize = 64;

/// A value that this store has.
#[derive(Clone, Debug)]
pub(super) struct LocalValue {
    /// Sequence number in its record.
    pub seq: Seq,
    pub value: InternalValue,
    /// Write time of its version; `None` for a part.
    pub written_at: Option<u32>,
    /// True if a staged run has it.
    pub is_staged: bool,
}

/// Search for the values of versions that come in key order. Reads no value, so it downloads no cold file.
pub(super) struct LocalValues {
    runs: Vec<Arc<Table>>,
    /// Cursor over all runs.
    cursor: MergeCursor,
    is_positioned: bool,
    /// Segments in files with known damage. Their values count as lacking.
    damaged: BTreeSet<u64>,
    own_parts: OwnParts,
}

impl LocalValues {
    pub(super) fn new(store: &StoreInner) -> Self {
        let mut runs = store.tree.view().tables.staged.clone();
        runs.retain(|table| table.reader.properties().cause == RUN_CAUSE);
        let cursors = runs.iter().map(|run| Box::new(GapCursor::new(run.reader.clone())) as _).collect();
        let lost_objects = store.cold.files.all().into_iter().filter(|file| !file.is_readable());
        let damaged = store.manifest.with_state(|state| {
            let in_objects = lost_objects.flat_map(|file| state.segments_in(file.number));
            in_objects.map(|segment| segment.segment).chain(store.gc_state.damaged_segments(state)).collect()
        });
        let cursor = MergeCursor::new(cursors);
        Self { runs, cursor, is_positioned: false, damaged, own_parts: OwnParts::default() }
    }

    pub(super) fn runs(&self) -> &[Arc<Table>] {
        &self.runs
    }

    /// Returns the value of a version, and then its parts in order; `None` for each that is lacking. `trusted` has the
    /// contents of this store, unless they may be wrong.
    pub(super) fn find(
        &mut self,
        trusted: Option<&TreeView>,
        version: &ListedVersion,
    ) -> Result<Vec<Option<LocalValue>>, StoreError> {
        let mut own = newest(trusted, &version.key)?;
        let mut staged = self.staged_under(&version.key)?;
        let (object, record_seq) = version.record_name();
        let is_same_value = |own: &StoredVersion| own.record_seq() == record_seq;
        for key in earlier_keys(&object, version) {
            if own.as_ref().is_some_and(is_same_value) {
                break;
            }
            own = newest(trusted, &key)?.filter(is_same_value).or(own);
            if !staged.contains_key(&record_seq) {
                staged.extend(self.find_staged(&key, record_seq, |_| true)?.map(|value| (record_seq, value)));
            }
        }
        let revision =
            version.metadata.revision().filter(|_| planted_bug::is("adoption by the client revision"));
        let has_same_parts = |own: &&StoredVersion| {
            own.extras.parts.as_ref().map(PartPointers::list) == version.parts.as_ref()
        };
        let own_value = own.as_ref().filter(has_same_parts).map(|own| {
            let is_same = revision == Some(own.client_revision());
            LocalValue { seq: if is_same { record_seq } else { own.record_seq() }, ..LocalValue::of(own) }
        });
        let candidates = [own_value, staged.remove(&record_seq)];
        let mut found = vec![candidates.into_iter().flatten().find(|value| self.is_value_of(version, value))];
        let Some(list) = &version.parts else { return Ok(found) };

        let own_parts = match own.and_then(|own| own.extras.parts).filter(|parts| parts.are_those_of(list)) {
            None => self.find_shared(trusted, &object, list)?,
            of_this_key => of_this_key,
        };
        let own_parts = own_parts.filter(|_| !planted_bug::is("parts sent again after a touch"));
        let mut own_parts = own_parts.iter().flat_map(PartPointers::iter);
        for part in &list.parts {
            let of_version = own_parts.next().map(|own| LocalValue::of_part(own.seq, own.pointer));
            found.push(match of_version.filter(|value| self.is_part(part, value)) {
                Some(value) => Some(value),
                None => self.find_under_own_key(trusted, list, part)?,
            });
        }
        Ok(found)
    }

    /// Finds the parts of a list in any version of the object. After a touch, a new list has the old parts.
    fn find_shared(
        &mut self,
        trusted: Option<&TreeView>,
        object: &Bytes,
        list: &PartList,
    ) -> Result<Option<PartPointers>, StoreError> {
        let Some(view) = trusted else { return Ok(None) };
        let current = newest(trusted, object)?.and_then(|current| current.extras.parts);
        match current.filter(|parts| parts.are_those_of(list)) {
            None => unless_lost(self.own_parts.in_history(view, object, list)),
            of_current => Ok(of_current),
        }
    }

    /// Finds a part under its own key, which it has until its join, and in staged runs.
    fn find_under_own_key(
        &self,
        trusted: Option<&TreeView>,
        list: &PartList,
        part: &PartName,
    ) -> Result<Option<LocalValue>, StoreError> {
        let key = list.upload.part_key(part.number);
        let own = newest(trusted, &key)?.map(|own| LocalValue::of(&own));
        if let Some(own) = own.filter(|own| self.is_part(part, own)) {
            return Ok(Some(own));
        }
        self.find_staged(&key, part.seq, |staged| self.is_part(part, staged))
    }

    /// Finds a staged value out of the order of the keys.
    fn find_staged(
        &self,
        key: &[u8],
        seq: Seq,
        is_usable: impl Fn(&LocalValue) -> bool,
    ) -> Result<Option<LocalValue>, StoreError> {
        let covers = |run: &&Arc<Table>| *run.meta.smallest <= key[..] && key[..] <= *run.meta.largest;
        for run in self.runs.iter().filter(covers) {
            let staged = unless_lost(run.reader.find_version(key, seq).map_err(StoreError::from))?;
            let staged = staged.map(|staged| LocalValue { is_staged: true, ..LocalValue::of(&staged) });
            if let Some(staged) = staged.filter(|staged| staged.seq == seq && is_usable(staged)) {
                return Ok(Some(staged));
            }
        }
        Ok(None)
    }

    /// Returns the staged values with this key, by sequence number. The key must follow that of the last call.
    fn staged_under(&mut self, key: &[u8]) -> Result<BTreeMap<Seq, LocalValue>, TableError> {
        let cursor = &mut self.cursor;
        let is_behind = |cursor: &MergeCursor| cursor.valid() && cursor.key() < key;
        for _ in 0..STEPS_MAX {
            if !is_behind(cursor) {
                break;
            }
            cursor.next()?;
        }
        if !std::mem::replace(&mut self.is_positioned, true) || is_behind(cursor) {
            cursor.seek(key, Seq::MAX)?;
        }
        let mut staged = BTreeMap::new();
        // After a seek into damage, the cursor is at a gap that begins before the key.
        while cursor.valid() && cursor.key() <= key {
            if cursor.gap().is_none() && cursor.key() == key {
                let (seq, written_at) = (cursor.seq(), cursor.extras().metadata.written_at());
                // A part may also be staged without a write time, for a joined value.
                if written_at.is_some() || !staged.contains_key(&seq) {
                    staged.insert(seq, LocalValue { seq, value: cursor.slot(), written_at, is_staged: true });
                }
            }
            cursor.next()?;
        }
        Ok(staged)
    }

    fn is_value_of(&self, version: &ListedVersion, local: &LocalValue) -> bool {
        // Directories that were restored from copies of different ages have given one sequence number to different writes.
        let has_same_time = local.written_at == version.metadata.written_at()
            || planted_bug::is("adoption ignores the write time");
        let is_usable = match &local.value {
            InternalValue::Pointer(at, _) => !self.damaged.contains(&at.segment),
            // This replica has a higher threshold of separation.
            InternalValue::Inline(..) => version.parts.is_none(),
            InternalValue::Tombstone => false,
        };
        is_usable
            && has_same_time
            && (local.seq, local.value.value_bytes(), local.value.expires())
                == (version.metadata.origin().unwrap_or(version.seq), version.value_bytes, version.expires)
    }

    fn is_part(&self, part: &PartName, local: &LocalValue) -> bool {
        let InternalValue::Pointer(at, _) = &local.value else { return false };
        (local.seq, at.value_bytes) == (part.seq, part.bytes.into()) && !self.damaged.contains(&at.segment)
    }
}

impl LocalValue {
    fn of(version: &StoredVersion) -> Self {
        let written_at = version.extras.metadata.written_at();
        Self { seq: version.seq, value: version.value.clone(), written_at, is_staged: false }
    }

    fn of_part(seq: Seq, at: ValuePointer) -> Self {
        Self {
            seq,
            value: InternalValue::Pointer(at, kv_vlog::Expiry::NEVER),
            written_at: None,
            is_staged: false,
        }
    }
}

/// Returns the other keys that a version may have had before its row took the value over.
fn earlier_keys(object: &Bytes, version: &ListedVersion) -> impl Iterator<Item = Bytes> {
    let stamp = version.metadata.stamp().filter(|stamp| stamp.origin.is_some());
    stamp.into_iter().flat_map(|stamp| possible_keys(object, stamp.id)).filter(|key| *key != version.key)
}

fn newest(view: Option<&TreeView>, key: &[u8]) -> Result<Option<StoredVersion>, StoreError> {
    view.map_or(Ok(None), |view| unless_lost(view.find(key, Seq::MAX)))
}

/// Takes a version that cannot be read for a lacking one.
fn unless_lost<T>(found: Result<Option<T>, StoreError>) -> Result<Option<T>, StoreError> {
    match found {
        Err(StoreError::Table(TableError::Io(error))) if is_bad_sector(&error) => Ok(None),
        Err(error) if error.is_lost() => Ok(None),
        found => found,
    }
}
