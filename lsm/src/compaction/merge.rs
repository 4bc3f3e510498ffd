//! Merges tables. `horizon.rs` decides which versions remain.

use std::cmp::Reverse;
use std::path::Path;
use std::sync::Arc;

use kv_manifest::TableMeta;
use kv_vfs::Vfs;
use kv_vlog::UploadId;

use super::damage::TableRepair;
use super::horizon::{Horizon, VersionFilter};
use super::input::RangeSet;
use super::outputs::{Grandparent, Grandparents, NextTableIdentity, OutputTables, OutputWriter};
use crate::cursor::{Cursor, MergeCursor};
use crate::extras::VersionExtras;
use crate::gc::parts::CountedParts;
use crate::heal::relocated::RelocatedValues;
use crate::keeping::KeepRules;
use crate::key::{InternalValue, Seq, ValuePointer};
use crate::parts::pointers_of;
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
    relocated: Option<Arc<RelocatedValues>>,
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
            relocated: None,
            to,
            outputs,
        })
    }

    /// Tells the merge which keys keep versions, and which parts are shared. Otherwise it rewrites no pointer to a part.
    pub(crate) fn with_sharing(self, rules: Arc<KeepRules>, parts: Arc<CountedParts>) -> Self {
        Self { rules, parts, ..self }
    }

    /// Makes the merge redirect the pointers to these values, even to shared parts.
    pub(crate) fn with_relocated(self, relocated: Option<Arc<RelocatedValues>>) -> Self {
        Self { relocated, ..self }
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
                .relocated
                .as_ref()
                .and_then(|relocated| relocated.redirect(at))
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
