//! The state that results from the change-sets, its indexes, and the reasons for which a change-set is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use crate::cold::ColdCatalog;
use crate::edit::{
    ColdObjectState, Identity, LogChecksum, LogPosition, SealedInfo, SegmentRef, TableMeta, TimeStep,
    TransferMark,
};
use crate::key_spaces::KeySpaces;

/// Purpose of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SegmentKind {
    /// Part of the log. Recovery may have to read it.
    #[default]
    Log,
    /// Contains only values, which are found only by pointers in tables. Invariant: sealed, and without log
    /// entries.
    Values,
}

/// One logical segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentMeta {
    /// Number of the logical segment, as in pointers.
    pub segment: u64,
    /// Purpose of the segment.
    pub kind: SegmentKind,
    /// Number of the file that contains the segment's values. A remap changes it.
    pub file: u64,
    /// Number of times that the segment's original file had been recycled.
    pub generation: u32,
    /// Epoch in which the segment was created. Invariant: at most [`ManifestState::epoch`].
    pub epoch: u64,
    /// Summary of the contents; `None` while the segment is not sealed. It always describes the original
    /// file, even after a remap.
    pub sealed: Option<SealedInfo>,
    /// True if value GC moved the live values to the file of a value segment. That value segment owns the
    /// file, and cannot be dropped while this segment uses it.
    pub remapped: bool,
}

/// Result of all change-sets: the tables, the segments, and positions in the log.
///
/// Only [`ManifestState::apply`] may change it, because `apply` also updates the internal indexes.
///
/// Invariants (`apply` refuses change-sets that would break them):
/// 1. No two tables of one level overlap, except at level 0 and among the staged ones.
/// 2. Every table points to known segments only. So a segment is not dropped while a table points to it.
/// 3. Every file number in use is below `next_file`. It belongs to one table, or to one segment, the owner of
///    the file. Only the file of a value segment may also contain other segments: those that were remapped to
///    it.
/// 4. `replay_from` is a known segment of the log that was not remapped. `purge_floor` is not above
///    `flushed`.
/// 5. `replay_from`, `purge_floor`, `flushed`, `next_file` and `epoch` never decrease.
/// 6. Each object that is in use belongs to the file of a sealed segment, and each file has at most one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ManifestState {
    /// Identity of the directory.
    pub identity: Identity,
    /// Tables by id.
    pub tables: BTreeMap<u64, TableMeta>,
    /// Segments by logical id.
    pub segments: BTreeMap<u64, SegmentMeta>,
    /// Last log entry that is in tables.
    pub flushed: Option<LogPosition>,
    /// Cluster membership as of `flushed`. The manifest does not interpret it.
    pub membership: Vec<u8>,
    /// Segment from which recovery reads the log.
    pub replay_from: Option<u64>,
    /// Last purged entry of the Raft log.
    pub purge_floor: Option<LogPosition>,
    /// The next new file number. All file numbers in use are lower.
    pub next_file: u64,
    /// Number of times that this directory was opened for writing.
    pub epoch: u64,
    /// Steps of the log time, ascending by entry and time. Invariant: of the steps at or before the oldest
    /// readable state, only the last one is kept.
    pub times: Arc<Vec<TimeStep>>,
    /// Oldest log entry whose state can still be read; `None` if only the newest state can be read. It never
    /// decreases, but can be reset to `None`.
    pub history_floor: Option<u64>,
    /// Running checksum of the log up to `flushed`; `None`: unknown.
    pub log_checksum: Option<LogChecksum>,
    /// Client sessions as of `flushed`; empty if there never was one. The manifest does not interpret them.
    pub sessions: Arc<Vec<u8>>,
    /// Key spaces of an embedded database.
    pub key_spaces: Arc<KeySpaces>,
    /// Objects of cold files.
    pub cold: ColdCatalog,
    /// The unfinished transfer from another node, if there is one.
    pub transfer: Option<TransferMark>,
    /// Number of the last change-set; 0 before the first one.
    pub number: u64,
    pub(crate) index: StateIndex,
}

impl ManifestState {
    /// Returns the number of tables that point to the segment.
    #[must_use]
    pub fn tables_pointing_to(&self, segment: u64) -> u64 {
        self.index.tables_pointing_to(segment)
    }

    /// Returns the sum of the references from all tables to the segment. Takes the same time however many
    /// tables there are.
    #[must_use]
    pub fn references_to(&self, segment: u64) -> SegmentRef {
        self.index.references_to(segment)
    }

    /// Returns the bytes of all values that tables point to. Takes the same time however many tables there
    /// are.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.index.live_bytes()
    }

    /// Returns the segments to which no table points, ascending by id. Takes no time for the others.
    #[doc(hidden)]
    pub fn unreferenced_segments(&self) -> impl Iterator<Item = &SegmentMeta> {
        self.index.unreferenced.iter().filter_map(|segment| self.segments.get(segment))
    }

    /// Returns the owners of the files that are not cold, ascending by file. Takes no time for the cold ones.
    #[doc(hidden)]
    pub fn local_owners(&self) -> impl Iterator<Item = &SegmentMeta> {
        self.index.local_files.iter().filter_map(|file| self.owner_of(*file))
    }

    /// Returns the number of segment files that are not cold.
    #[doc(hidden)]
    #[must_use]
    pub fn local_file_count(&self) -> usize {
        self.index.local_files.len()
    }

    /// Returns the segments whose values are in this file, including its owner, ascending by id.
    pub fn segments_in(&self, file: u64) -> impl Iterator<Item = &SegmentMeta> {
        self.index.segments_in_file(file).filter_map(|segment| self.segments.get(&segment))
    }

    /// Returns the segment that owns the file: the one that the file's header names.
    #[must_use]
    pub fn owner_of(&self, file: u64) -> Option<&SegmentMeta> {
        self.segments_in(file).find(|segment| !segment.remapped)
    }

    /// Adds or replaces the table, or removes it if `table` is `None`. Returns the previous one.
    pub(crate) fn set_table(&mut self, id: u64, table: Option<TableMeta>) -> Option<TableMeta> {
        if let Some(table) = &table {
            self.index.add_table(table);
        }
        let before = match table {
            Some(table) => self.tables.insert(id, table),
            None => self.tables.remove(&id),
        };
        if let Some(before) = &before {
            self.index.remove_table(before, self.tables.get(&id), &self.segments);
        }
        before
    }

    /// Adds or replaces the segment, or removes it if `segment` is `None`. Returns the previous one.
    pub(crate) fn set_segment(&mut self, id: u64, segment: Option<SegmentMeta>) -> Option<SegmentMeta> {
        if let Some(segment) = &segment {
            self.index.add_segment(segment.file, id);
        }
        if segment.is_some() && self.tables_pointing_to(id) == 0 {
            self.index.unreferenced.insert(id);
        } else {
            self.index.unreferenced.remove(&id);
        }
        let file = segment.as_ref().map(|segment| segment.file);
        let before = match segment {
            Some(segment) => self.segments.insert(id, segment),
            None => self.segments.remove(&id),
        };
        if let Some(before) = &before {
            let is_still_in_file = self.segments.get(&id).is_some_and(|now| now.file == before.file);
            self.index.remove_segment(before.file, id, is_still_in_file);
            self.update_local_file(before.file);
        }
        if let Some(file) = file {
            self.update_local_file(file);
        }
        before
    }

    /// Sets the state of an object, and returns the previous one.
    pub(crate) fn set_object(&mut self, object: u128, to: ColdObjectState) -> ColdObjectState {
        let before = self.cold.set(object, to);
        for state in [before, to] {
            if let ColdObjectState::InUse { file } = state {
                self.update_local_file(file);
            }
        }
        before
    }

    fn update_local_file(&mut self, file: u64) {
        if self.index.segments_in_file.contains_key(&file) && self.cold.object_of(file).is_none() {
            self.index.local_files.insert(file);
        } else {
            self.index.local_files.remove(&file);
        }
    }
}

/// Indexes derived from [`ManifestState`]; equal states have equal indexes. With them, the time to check a
/// change-set depends on its length, and not on the size of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StateIndex {
    /// `(level, smallest key, id)` of all tables at level 1 and deeper.
    order: BTreeSet<(u8, Vec<u8>, u64)>,
    /// Number of tables and segments that use each file number.
    files: BTreeMap<u64, u64>,
    /// Segments whose values are in each file.
    segments_in_file: BTreeMap<u64, BTreeSet<u64>>,
    /// Files that have segments, and no object.
    local_files: BTreeSet<u64>,
    /// References from tables to each segment; no entry if there are none.
    references: BTreeMap<u64, References>,
    /// Segments of the state that have no entry in `references`.
    unreferenced: BTreeSet<u64>,
    /// Sum of all [`References::bytes`].
    live_bytes: u64,
}

/// References from all tables to one segment.
///
/// Sums wrap around: the numbers of a damaged manifest may be too large, and removing a table must still undo
/// what adding it did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct References {
    tables: u64,
    values: u64,
    bytes: u64,
}

impl StateIndex {
    pub(crate) fn add_table(&mut self, table: &TableMeta) {
        if table.is_in_sorted_level() {
            self.order.insert((table.level, table.smallest.clone(), table.id));
        }
        self.add_file(table.id);
        for SegmentRef { segment, count, bytes } in &table.refs {
            let all = self.references.entry(*segment).or_default();
            if all.tables == 0 {
                self.unreferenced.remove(segment);
            }
            all.tables += 1;
            all.values = all.values.wrapping_add(*count);
            all.bytes = all.bytes.wrapping_add(*bytes);
            self.live_bytes = self.live_bytes.wrapping_add(*bytes);
        }
    }

    /// Removes the entries that `add_table(old)` added. `replaced_by` is the table that has the id of `old`
    /// after the change, if there is one. It was added before this call. `segments`: those of the state.
    pub(crate) fn remove_table(
        &mut self,
        old: &TableMeta,
        replaced_by: Option<&TableMeta>,
        segments: &BTreeMap<u64, SegmentMeta>,
    ) {
        // `order` is a set, not a count. If both tables have the same entry, it now belongs to the new one.
        let is_shared = replaced_by.is_some_and(|new| new.level == old.level && new.smallest == old.smallest);
        if old.is_in_sorted_level() && !is_shared {
            self.order.remove(&(old.level, old.smallest.clone(), old.id));
        }
        self.remove_file(old.id);
        for SegmentRef { segment, count, bytes } in &old.refs {
            let Some(all) = self.references.get_mut(segment) else { continue };
            all.tables -= 1;
            all.values = all.values.wrapping_sub(*count);
            all.bytes = all.bytes.wrapping_sub(*bytes);
            self.live_bytes = self.live_bytes.wrapping_sub(*bytes);
            if all.tables == 0 {
                self.references.remove(segment);
                if segments.contains_key(segment) {
                    self.unreferenced.insert(*segment);
                }
            }
        }
    }

    pub(crate) fn add_file(&mut self, file: u64) {
        *self.files.entry(file).or_default() += 1;
    }

    pub(crate) fn remove_file(&mut self, file: u64) {
        decrement(&mut self.files, file);
    }

    pub(crate) fn add_segment(&mut self, file: u64, segment: u64) {
        self.add_file(file);
        self.segments_in_file.entry(file).or_default().insert(segment);
    }

    /// Removes the entries that `add_segment` added. `is_still_in_file` is true if the segment was replaced by
    /// one in the same file, which was added before this call.
    pub(crate) fn remove_segment(&mut self, file: u64, segment: u64, is_still_in_file: bool) {
        self.remove_file(file);
        // `segments_in_file` has sets, not counts: the entry now belongs to the new version of the segment.
        if is_still_in_file {
            return;
        }
        if let Some(segments) = self.segments_in_file.get_mut(&file) {
            segments.remove(&segment);
            if segments.is_empty() {
                self.segments_in_file.remove(&file);
            }
        }
    }

    /// Returns the segments whose values are in the file, ascending.
    pub(crate) fn segments_in_file(&self, file: u64) -> impl Iterator<Item = u64> + '_ {
        self.segments_in_file.get(&file).into_iter().flatten().copied()
    }

    /// Returns the number of tables and segments that use the file number.
    pub(crate) fn users(&self, file: u64) -> u64 {
        self.files.get(&file).copied().unwrap_or(0)
    }

    /// Returns the number of tables that point to the segment.
    pub(crate) fn tables_pointing_to(&self, segment: u64) -> u64 {
        self.references.get(&segment).map_or(0, |all| all.tables)
    }

    /// Returns the sum of the references from all tables to the segment.
    pub(crate) fn references_to(&self, segment: u64) -> SegmentRef {
        let References { values, bytes, .. } = self.references.get(&segment).copied().unwrap_or_default();
        SegmentRef { segment, count: values, bytes }
    }

    /// Returns the bytes of the values that tables point to.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// Returns the ids of the previous and the next table of the same level, ordered by smallest key. At
    /// level 0 both are `None`.
    pub(crate) fn neighbours(&self, table: &TableMeta) -> (Option<u64>, Option<u64>) {
        if !table.is_in_sorted_level() {
            return (None, None);
        }
        let own_entry = (table.level, table.smallest.clone(), table.id);
        let previous = self.order.range(..&own_entry).next_back();
        let next = self.order.range((Excluded(&own_entry), Unbounded)).next();
        let id_in_same_level = |entry: Option<&(u8, Vec<u8>, u64)>| {
            entry.filter(|(level, ..)| *level == table.level).map(|(.., id)| *id)
        };
        (id_in_same_level(previous), id_in_same_level(next))
    }
}

fn decrement(counts: &mut BTreeMap<u64, u64>, key: u64) {
    if let Some(count) = counts.get_mut(&key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(&key);
        }
    }
}

/// Rule that a change-set breaks. No part of such a change-set is applied or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say what the variants and their fields mean")]
pub enum InvalidEdit {
    #[error("the change-set has number {got}, but {expected} is next")]
    Number { expected: u64, got: u64 },
    #[error("the first change-set does not begin with an identity")]
    NoIdentity,
    #[error("the identity is given a second time")]
    SecondIdentity,
    #[error("table {id} is added, but known already")]
    KnownTable { id: u64 },
    #[error("table {id} is removed or moved, but unknown")]
    UnknownTable { id: u64 },
    #[error("table {id} is invalid: {why}")]
    Table { id: u64, why: &'static str },
    #[error("tables {left} and {right} of level {level} overlap")]
    Overlap { level: u8, left: u64, right: u64 },
    #[error("table {table} points to segment {segment}, which is unknown")]
    PointsNowhere { table: u64, segment: u64 },
    #[error("segment {segment} is opened, but known already")]
    KnownSegment { segment: u64 },
    #[error("segment {segment} is sealed, remapped, dropped or replayed from, but unknown")]
    UnknownSegment { segment: u64 },
    #[error("segment {segment} is replayed from, but holds no log")]
    ReplayOfValues { segment: u64 },
    #[error("segment {segment} is replayed from, but its values were moved to file {file}")]
    ReplayOfRemapped { segment: u64, file: u64 },
    #[error("the values of segment {segment} are in file {file}, which belongs to no segment of values")]
    NoOwner { segment: u64, file: u64 },
    #[error("segment {segment} is sealed a second time")]
    SealedSegment { segment: u64 },
    #[error("segment {segment} is remapped or dropped, but not sealed")]
    OpenSegment { segment: u64 },
    #[error("segment {segment} is invalid: {why}")]
    Segment { segment: u64, why: &'static str },
    #[error("segment {segment} was opened in epoch {epoch}, but the last one recorded is {last}")]
    EpochAhead { segment: u64, epoch: u64, last: u64 },
    #[error("segment {segment} is dropped while {tables} tables point to it")]
    PointedTo { segment: u64, tables: u64 },
    #[error("file number {file} is used, but not below the next free one, {next_file}")]
    FileNotTaken { file: u64, next_file: u64 },
    #[error("file number {file} is used a second time")]
    FileInUse { file: u64 },
    #[error("{what} goes back from {from} to {to}")]
    Backwards { what: &'static str, from: u64, to: u64 },
    #[error("the log is purged up to entry {floor}, but only entries up to {flushed} are in tables")]
    PurgeAboveFlushed { floor: u64, flushed: u64 },
    #[error("key space {number} is invalid: {why}")]
    KeySpace { number: u32, why: &'static str },
    #[error("object {object:032x} is invalid: {why}")]
    ColdObject { object: u128, why: &'static str },
    #[error("the change-set takes {bytes} bytes, more than {limit}")]
    TooLarge { bytes: usize, limit: usize },
}
