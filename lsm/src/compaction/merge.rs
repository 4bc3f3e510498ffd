//! Merges tables, and drops the versions that no reader needs.

use std::cmp::Reverse;
use std::path::Path;
use std::sync::Arc;

use kv_manifest::{KeySpaces, TableMeta};
use kv_vfs::Vfs;
use kv_vlog::{LogTime, UploadId};

use super::damage::TableRepair;
use super::input::RangeSet;
use super::outputs::{Grandparent, Grandparents, NextTableIdentity, OutputTables, OutputWriter};
use crate::cursor::Cursor;
use crate::cursor::MergeCursor;
use crate::extras::VersionExtras;
use crate::gc::RescuedValues;
use crate::gc::parts::CountedParts;
use crate::keeping::KeepRules;
use crate::key::{InternalValue, ReadPoint, Seq, ValuePointer};
use crate::key_space;
use crate::parts::pointers_of;
use crate::read::values::ScanRange;
use crate::table::{GapCursor, LevelCursor, TableError, TableOptions, TableReader};

/// Returns true for a key if no older version of it exists outside the merged tables.
type Bottommost = Box<dyn Fn(&[u8]) -> bool + Send>;

type Source = Box<dyn Cursor + Send>;

/// Returns the current location of a value, which GC may have moved.
pub type RewritePointer = Box<dyn Fn(&ValuePointer) -> ValuePointer + Send>;

/// Tables to merge, and options of the merge.
#[derive(Clone, Debug)]
pub struct SubcompactionSpec {
    /// Tables to merge. Invariant: if another table has an older version of one of their keys, this key is in
    /// `older`.
    pub inputs: Vec<Arc<TableReader>>,
    /// First key of this part of the merge; `None`: from the start.
    pub from: Option<Vec<u8>>,
    /// First key of the next part; `None`: to the end. All versions of a key are in one part.
    pub to: Option<Vec<u8>>,
    /// Read points whose results must not change.
    pub horizon: Horizon,
    /// Keys of which older versions may exist outside the inputs. Their tombstones stay.
    pub older: RangeSet,
    /// Length in bytes at which an output table ends. It never ends between two versions of a key.
    pub table_bytes: u64,
    /// Tables of the level below the outputs, by key.
    pub grandparents: Vec<Grandparent>,
    /// Bytes of `grandparents` that one output may overlap.
    pub grandparent_bytes_max: u64,
    /// Cause of the compaction, which is stored in the properties of each output.
    pub cause: String,
}

/// A running merge. Its memory does not grow with the length of the inputs: inputs that do not overlap share
/// one cursor, which holds one block, and only one output is open at a time.
///
/// If it is dropped before [`Subcompaction::finish`], it removes the files that it has written.
pub struct Subcompaction {
    cursor: MergeCursor,
    filter: VersionFilter<Bottommost>,
    rewrite_pointer: RewritePointer,
    rules: Arc<KeepRules>,
    parts: Arc<CountedParts>,
    rescued: Option<Arc<RescuedValues>>,
    to: Option<Vec<u8>>,
    outputs: OutputWriter,
}

impl Subcompaction {
    /// Starts to merge the tables of `job` into new ones in `dir`. `next_identity` returns the identity of
    /// each output. `rewrite_pointer` updates the pointers to values.
    ///
    /// # Errors
    /// Damage in an input; a failed read.
    pub fn start(
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        job: SubcompactionSpec,
        options: &TableOptions,
        next_identity: NextTableIdentity,
        rewrite_pointer: RewritePointer,
    ) -> Result<Self, TableError> {
        let (sources, missing_refs) = (sources(&job.inputs), Vec::new());
        Self::from_sources(sources, missing_refs, (vfs, dir), job, options, next_identity, rewrite_pointer)
    }

    /// Starts a merge like [`Subcompaction::start`], but skips damage and records it as gaps in the outputs.
    /// The merge must not be divided into parts, because a gap can extend over several of them.
    ///
    /// # Errors
    /// A failed read.
    pub(crate) fn start_past_damage(
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        job: SubcompactionSpec,
        options: &TableOptions,
        next_identity: NextTableIdentity,
        rewrite_pointer: RewritePointer,
    ) -> Result<Self, TableError> {
        // Pointers of lost versions. The outputs record them, so that GC keeps the values. They are not
        // rewritten, because they may be those of shared parts.
        let mut missing_refs = Vec::new();
        for table in &job.inputs {
            missing_refs.extend(table.missing_refs()?);
        }
        // Several inputs may have the same ones. Without this step, each merge would multiply them.
        missing_refs.sort_unstable_by_key(|lost| (lost.segment, lost.offset, Reverse(lost.length)));
        missing_refs.dedup_by_key(|lost| (lost.segment, lost.offset));
        let sources = job.inputs.iter().map(|table| Box::new(GapCursor::new(table.clone())) as Source);
        Self::from_sources(
            sources.collect(),
            missing_refs,
            (vfs, dir),
            job,
            options,
            next_identity,
            rewrite_pointer,
        )
    }

    /// Starts a merge that repairs a damaged table.
    ///
    /// # Errors
    /// Damage that the repair does not know; a failed read.
    pub(crate) fn start_repair(
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        job: SubcompactionSpec,
        repair: &TableRepair,
        options: &TableOptions,
        next_identity: NextTableIdentity,
        rewrite_pointer: RewritePointer,
    ) -> Result<Self, TableError> {
        let missing_refs = Vec::new();
        Self::from_sources(
            repair.sources(),
            missing_refs,
            (vfs, dir),
            job,
            options,
            next_identity,
            rewrite_pointer,
        )
    }

    fn from_sources(
        sources: Vec<Source>,
        missing_refs: Vec<ValuePointer>,
        (vfs, dir): (&Arc<dyn Vfs>, &Path),
        job: SubcompactionSpec,
        options: &TableOptions,
        next_identity: NextTableIdentity,
        rewrite_pointer: RewritePointer,
    ) -> Result<Self, TableError> {
        let SubcompactionSpec { from, to, horizon, older, table_bytes, grandparents, cause, .. } = job;
        let mut cursor = MergeCursor::new(sources);
        match from {
            Some(from) => cursor.seek(&from, Seq::MAX)?,
            None => cursor.seek_first()?,
        }
        let bytes_max = job.grandparent_bytes_max;
        let outputs = OutputWriter {
            vfs: vfs.clone(),
            dir: dir.to_path_buf(),
            options: options.clone(),
            next_identity,
            cause,
            table_bytes,
            grandparents: Grandparents { tables: grandparents, bytes_max, next: 0, reached: 0 },
            last_key: Vec::new(),
            last_seq: 0,
            gaps: Vec::new(),
            missing_refs,
            has_missing_refs: false,
            open: None,
            outputs: OutputWriter::no_outputs(vfs, dir),
        };
        let bottommost: Bottommost = Box::new(move |key: &[u8]| !older.contains(key));
        let filter = VersionFilter::new(horizon, bottommost);
        Ok(Self {
            cursor,
            filter,
            rewrite_pointer,
            rules: Arc::default(),
            parts: Arc::default(),
            rescued: None,
            to,
            outputs,
        })
    }

    /// Tells the merge which keys keep versions, and which parts are shared. Otherwise it rewrites no pointer to a part.
    pub(crate) fn with_sharing(self, rules: Arc<KeepRules>, parts: Arc<CountedParts>) -> Self {
        Self { rules, parts, ..self }
    }

    /// Makes the merge redirect the pointers to these values, even to shared parts.
    pub(crate) fn with_rescued(self, rescued: Option<Arc<RescuedValues>>) -> Self {
        Self { rescued, ..self }
    }

    /// Merges the next `versions` versions. Returns false if the end is reached.
    ///
    /// # Errors
    /// Damage in an input; a failed read or write. The merge must then be dropped.
    pub fn advance(&mut self, versions: u64) -> Result<bool, TableError> {
        for _ in 0..versions {
            if !self.cursor.valid() || self.to.as_ref().is_some_and(|to| self.cursor.key() >= &**to) {
                return Ok(false);
            }
            let (key, seq, value) = (self.cursor.key(), self.cursor.seq(), self.cursor.slot());
            if let Some(gap) = self.cursor.gap() {
                self.outputs.add_gap(self.cursor.source_rank(), key, seq, gap)?;
                self.cursor.next()?;
                continue;
            }
            let older_may_be_in_gap = self.outputs.may_be_missing(key);
            let is_part = UploadId::of_key(key).is_some();
            let rewrite = |at: &ValuePointer, is_part: bool| match self
                .rescued
                .as_ref()
                .and_then(|rescued| rescued.redirect(at))
            {
                Some(redirected) => redirected,
                None if is_part && !self.parts.are_unshared_in(at.segment) => *at,
                None => (self.rewrite_pointer)(at),
            };
            let rewrite_part = |at: &ValuePointer| rewrite(at, true);
            match (self.filter.keep_beside_gap(key, seq, &value, older_may_be_in_gap), &value) {
                (Some(InternalValue::Pointer(at, expires)), _) => {
                    let at = rewrite(at, is_part);
                    let extras = self.cursor.extras();
                    let parts = extras.parts.as_ref().and_then(|parts| parts.rewritten(rewrite_part));
                    let rewritten = parts
                        .map(|parts| VersionExtras { parts: Some(parts), metadata: extras.metadata.clone() });
                    let (kept, extras) =
                        (InternalValue::Pointer(at, *expires), rewritten.as_ref().unwrap_or(extras));
                    self.outputs.add(self.cursor.source_rank(), key, seq, &kept, extras)?;
                }
                (Some(kept), _) => {
                    self.outputs.add(self.cursor.source_rank(), key, seq, kept, self.cursor.extras())?;
                }
                (None, InternalValue::Pointer(..)) if is_part || self.rules.rule_of(key).is_some() => {
                    let lengths = pointers_of(&value, self.cursor.extras().parts.as_ref())
                        .map(|at| u64::from(at.length));
                    self.outputs.outputs.taken_over_bytes += lengths.sum::<u64>();
                }
                (None, _) => {}
            }
            self.cursor.next()?;
        }
        Ok(true)
    }

    /// Completes the last output and returns all of them; none if no version has survived. The caller must
    /// sync the directory, and then record the outputs in the manifest.
    ///
    /// # Errors
    /// A failed write or sync. All outputs are then removed.
    pub fn finish(mut self) -> Result<OutputTables, TableError> {
        self.outputs.end()?;
        Ok(self.outputs.into_complete())
    }
}

impl std::fmt::Debug for Subcompaction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subcompaction")
            .field("cursor", &self.cursor)
            .field("to", &self.to)
            .finish_non_exhaustive()
    }
}

/// Returns cursors over all inputs. Tables that do not overlap share a cursor, so that there are few cursors.
fn sources(inputs: &[Arc<TableReader>]) -> Vec<Source> {
    let mut sorted = inputs.to_vec();
    sorted.sort_by(|a, b| a.properties().smallest.cmp(&b.properties().smallest));
    let mut chains: Vec<Vec<Arc<TableReader>>> = Vec::new();
    for table in sorted {
        let follows = |chain: &&mut Vec<Arc<TableReader>>| {
            chain.last().is_some_and(|last| last.properties().largest < table.properties().smallest)
        };
        match chains.iter_mut().find(follows) {
            Some(chain) => chain.push(table),
            None => chains.push(vec![table]),
        }
    }
    chains.into_iter().map(|chain| Box::new(LevelCursor::new(chain)) as Source).collect()
}

/// Divides a merge of these tables into at most `parts` parts of about the same size. Returns the keys at which
/// it is cut, ascending: a new part begins with each of them. All versions of a key are in one part.
///
/// The number of parts is limited so that their mean size is at least `part_bytes_min`.
#[must_use]
pub fn split(tables: &[&TableMeta], parts: usize, part_bytes_min: u64) -> Vec<Vec<u8>> {
    let total: u64 = tables.iter().map(|table| table.bytes).sum();
    let parts = (parts as u64).min(total / part_bytes_min.max(1)).max(1);
    let mut sorted = tables.to_vec();
    sorted.sort_by(|a, b| a.smallest.cmp(&b.smallest));
    let Some(first) = sorted.first().map(|table| table.smallest.clone()) else { return Vec::new() };
    let (mut cuts, mut bytes_before): (Vec<Vec<u8>>, u64) = (Vec::new(), 0);
    for table in sorted {
        let part_end = total / parts * (cuts.len() as u64 + 1);
        let last = cuts.last().unwrap_or(&first);
        if bytes_before >= part_end && (cuts.len() as u64) < parts - 1 && table.smallest > *last {
            cuts.push(table.smallest.clone());
        }
        bytes_before += table.bytes;
    }
    cuts
}

/// All read points that are in use, or may be used later. A merge must not change the result of any read at
/// them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Horizon {
    /// Open snapshots and the oldest readable past revision, in ascending order. None has a log time after
    /// `now`.
    read_points: Vec<ReadPoint>,
    /// Earliest log time that a future read of the newest state may have.
    now: LogTime,
    /// Sequence number of the oldest readable past revision. Each later one can be read, too. `Seq::MAX` if
    /// there is none.
    history: Seq,
    /// No read needs the keys of the key spaces that are dropped here.
    key_spaces: Option<Arc<KeySpaces>>,
    /// Keys with fewer past revisions, in ascending order, and their horizon.
    exception: Option<(Arc<[ScanRange]>, Arc<Self>)>,
}

impl Default for Horizon {
    fn default() -> Self {
        Self::new(Vec::new(), 0, None)
    }
}

impl Horizon {
    /// Creates a horizon.
    /// - `read_points`: the open snapshots, in any order.
    /// - `now`: the latest log time that is durable. Log time is at least `now` even after a crash, so no future
    ///   read of the newest state has an earlier time.
    /// - `history`: the oldest past revision that can be read, if any.
    #[must_use]
    pub fn new(mut read_points: Vec<ReadPoint>, now: LogTime, history: Option<ReadPoint>) -> Self {
        read_points.extend(history);
        // After a crash, log time may go back to `now`. So a later read of the newest state may have an earlier
        // time than a snapshot that is open now. With this limit, the first read point that sees a version has the
        // earliest time of all reads that see it: `earliest_read_time` relies on that.
        read_points.iter_mut().for_each(|read_point| read_point.time = read_point.time.min(now));
        read_points.sort_unstable();
        let history = history.map_or(Seq::MAX, |oldest| oldest.seq);
        Self { read_points, now, history, key_spaces: None, exception: None }
    }

    /// Returns a horizon at which the dropped key spaces of `key_spaces` are not read.
    pub(crate) fn without_dropped(self, key_spaces: Option<Arc<KeySpaces>>) -> Self {
        Self { key_spaces, ..self }
    }

    /// Returns a horizon in which the keys of these ascending ranges have another one.
    pub(crate) fn except_in(self, ranges: Arc<[ScanRange]>, other: Self) -> Self {
        Self { exception: Some((ranges, Arc::new(other))), ..self }
    }

    fn of_key(&self, key: &[u8]) -> &Self {
        match &self.exception {
            Some((ranges, other)) if ScanRange::with_key(ranges, key).is_some() => other,
            _ => self,
        }
    }

    fn is_dropped(&self, key: &[u8]) -> bool {
        self.key_spaces.as_ref().is_some_and(|spaces| key_space::is_dropped(spaces, key))
    }

    /// Returns true if all keys of the table belong to one dropped key space.
    pub(super) fn is_table_dropped(&self, table: &TableMeta) -> bool {
        self.is_dropped(&table.smallest)
            && key_space::number_in(&table.smallest) == key_space::number_in(&table.largest)
    }

    /// Returns the sequence number of the oldest read point; `None` if all reads use the newest state.
    #[must_use]
    pub fn oldest(&self) -> Option<Seq> {
        self.read_points.first().map(|read_point| read_point.seq)
    }

    /// Returns the log time of the oldest readable state.
    #[must_use]
    pub fn time(&self) -> LogTime {
        self.read_points.first().map_or(self.now, |read_point| read_point.time)
    }

    /// Returns the number of read points that are too old to see the version with this sequence number. All later
    /// read points can see it, unless a newer version of the key hides it.
    fn read_points_before(&self, seq: Seq) -> usize {
        self.read_points.partition_point(|read_point| read_point.seq < seq)
    }

    /// Returns true if the past revision directly before this version can be read. Then the next older version
    /// of the key is needed, even if no snapshot lies between the two versions.
    fn is_previous_revision_readable(&self, seq: Seq) -> bool {
        seq > self.history
    }

    /// Returns the earliest log time of the reads that can see the version. Returns `None` if the version is newer
    /// than the oldest readable past revision: then some of these reads are from before it expired.
    /// `points_before` is the result of [`Horizon::read_points_before`].
    fn earliest_read_time(&self, seq: Seq, points_before: usize) -> Option<LogTime> {
        if self.is_previous_revision_readable(seq) {
            return None;
        }
        Some(self.read_points.get(points_before).map_or(self.now, |read_point| read_point.time))
    }
}

/// Decision on one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionDecision {
    /// The version stays: a reader may see it, or it hides an older version.
    Keep,
    /// The version is dropped: all readers that could see it see a newer one.
    Shadowed,
    /// The version is dropped: it equals the previous one. After a replay of the log, a version may be
    /// flushed twice.
    Duplicate,
    /// The version is dropped: it is a tombstone or has expired, and hides no older version.
    Spent,
    /// The version is replaced by a tombstone: it has expired for all readers that see it, but may hide an
    /// older version.
    Expired,
}

/// Decides version by version which ones survive. Their order is the internal order: by key, and for each key
/// from the newest version to the oldest.
///
/// Invariant: the merge does not change the result of any read at a read point of the horizon, or at one that
/// is newer than all merged versions.
#[derive(Debug)]
pub struct VersionFilter<F> {
    horizon: Horizon,
    bottommost: F,
    /// Key of the previous version.
    key: Vec<u8>,
    /// Previous version: its sequence number, and the number of read points that are too old to see it.
    last: Option<(Seq, usize)>,
}

impl<F: Fn(&[u8]) -> bool> VersionFilter<F> {
    /// Creates a filter. `bottommost` returns true for a key if no older version of it exists outside the
    /// merged tables.
    #[must_use]
    pub fn new(horizon: Horizon, bottommost: F) -> Self {
        Self { horizon, bottommost, key: Vec::new(), last: None }
    }

    /// Returns the value to write: the version's own value, or a tombstone. Returns `None` if the version is
    /// dropped. See [`VersionFilter::decide`].
    pub fn keep<'a>(&mut self, key: &[u8], seq: Seq, value: &'a InternalValue) -> Option<&'a InternalValue> {
        let older_may_be_in_gap = false;
        self.keep_beside_gap(key, seq, value, older_may_be_in_gap)
    }

    /// Does the same as [`VersionFilter::keep`], but if older versions of the key may be in a gap, a tombstone
    /// stays.
    fn keep_beside_gap<'a>(
        &mut self,
        key: &[u8],
        seq: Seq,
        value: &'a InternalValue,
        older_may_be_in_gap: bool,
    ) -> Option<&'a InternalValue> {
        if self.horizon.is_dropped(key) {
            return None;
        }
        match self.decide(key, seq, value) {
            VersionDecision::Keep => Some(value),
            VersionDecision::Expired => Some(&InternalValue::Tombstone),
            VersionDecision::Spent if older_may_be_in_gap => Some(&InternalValue::Tombstone),
            VersionDecision::Shadowed | VersionDecision::Duplicate | VersionDecision::Spent => None,
        }
    }

    /// Decides on a version. Call this once for each version, in internal order.
    ///
    /// # Panics
    /// The versions are not in order: a bug of the caller.
    pub fn decide(&mut self, key: &[u8], seq: Seq, value: &InternalValue) -> VersionDecision {
        let horizon = self.horizon.of_key(key);
        // The first `points_before` read points are too old to see the version. The others see it, unless a newer
        // version of the key hides it.
        let points_before = horizon.read_points_before(seq);
        let newer_version = if self.key == key { self.last } else { None };
        assert!(newer_version.is_some() || self.last.is_none() || *self.key < *key, "keys out of order");
        if newer_version.is_none() {
            self.key.clear();
            self.key.extend_from_slice(key);
        }
        self.last = Some((seq, points_before));
        match newer_version {
            Some((newer, _)) if newer == seq => return VersionDecision::Duplicate,
            Some((newer, newer_points_before)) => {
                assert!(newer > seq, "versions of a key out of order");
                // A read point between the two versions sees this one.
                let seen_between = newer_points_before != points_before;
                if !seen_between && !horizon.is_previous_revision_readable(newer) {
                    return VersionDecision::Shadowed;
                }
            }
            None => {}
        }
        let has_expired =
            horizon.earliest_read_time(seq, points_before).is_some_and(|time| value.expires().is_past(time));
        // True if this version hides all older ones at every read point.
        let hides_all = points_before == 0 && !horizon.is_previous_revision_readable(seq);
        if (has_expired || *value == InternalValue::Tombstone) && hides_all && (self.bottommost)(key) {
            return VersionDecision::Spent;
        }
        if has_expired { VersionDecision::Expired } else { VersionDecision::Keep }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn table(smallest: u8, bytes: u64) -> TableMeta {
        TableMeta { smallest: vec![smallest], largest: vec![smallest], bytes, ..Default::default() }
    }

    fn cuts(tables: &[(u8, u64)], parts: usize, min: u64) -> Vec<u8> {
        let tables: Vec<_> = tables.iter().map(|(smallest, bytes)| table(*smallest, *bytes)).collect();
        split(&tables.iter().collect::<Vec<_>>(), parts, min).into_iter().map(|key| key[0]).collect()
    }

    #[test]
    fn parts_have_about_the_same_size() {
        let ten: Vec<_> = (1..=10).map(|n| (n, 100)).collect();
        assert_eq!(cuts(&ten, 1, 1), []);
        assert_eq!(cuts(&ten, 2, 1), [6]);
        assert_eq!(cuts(&ten, 4, 1), [4, 6, 9]);
        assert_eq!(cuts(&ten, 4, 400), [6], "parts are not smaller than the minimum");
        assert_eq!(cuts(&ten, 4, 501), []);
        assert_eq!(cuts(&[], 4, 1), []);
        assert_eq!(cuts(&[(1, 5), (1, 5), (1, 5)], 3, 1), [], "no cut before the first key");
    }

    proptest! {
        #[test]
        fn cuts_ascend_within_the_keys(tables in prop::collection::vec((any::<u8>(), 0u64..1000), 0..20), parts in 0usize..6, min in 0u64..500) {
            let found = cuts(&tables, parts, min);
            prop_assert!(found.len() < parts.max(1) && found.is_sorted_by(|a, b| a < b));
            let first = tables.iter().map(|(smallest, _)| *smallest).min();
            prop_assert!(found.iter().all(|cut| Some(*cut) > first && tables.iter().any(|(s, _)| s == cut)));
        }
    }
}
