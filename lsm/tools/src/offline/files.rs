//! Checks the manifest, each table, and each segment with the pointers into it.
//!
//! The manifest is compared with the files beside it: it may belong to another directory, or have lost its
//! end.
//!
//! After GC, one file can contain the values of several segments. The *owner* of a file is the segment that
//! the file's header names. Pointers into a file are checked together, by owner.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use kv_lsm::gc::{ScannedUsage, audit};
use kv_lsm::raw::segment_input;
use kv_lsm::table::{SegmentOffsets, TableIdentity, TableReader};
use kv_lsm::{StoreError, TableError};
use kv_manifest::names::{self, FileName};
use kv_manifest::{Manifest, ManifestState, SegmentMeta, SegmentRef, TableMeta};
use kv_vfs::Vfs;
use kv_vlog::{Op, Record, RemapEntry, SalvageFile, ScannedGroup, read_moves, walk_segment};

use super::{DirectoryCheck, Problem, TORN_WRITE};

/// Data directory in which a file was created: its cluster and incarnation.
pub(crate) type Origin = ([u8; 16], u64);

/// Message for a manifest to which none of the files belongs.
pub(crate) const FOREIGN_MANIFEST: &str =
    "belongs to another data directory: no table or segment beside it has the same cluster and incarnation";

/// Returns the origin that counts for a directory with these files: that of the manifest if any file has the
/// same one, or if there are no files; else that of most files.
pub(crate) fn origin(state: &ManifestState, files: impl Iterator<Item = Origin>) -> Origin {
    let mut votes: BTreeMap<Origin, u64> = BTreeMap::new();
    files.for_each(|origin| *votes.entry(origin).or_default() += 1);
    let origin = origin_in_manifest(state);
    // Number 0: there is no manifest.
    if state.number > 0 && (votes.is_empty() || votes.contains_key(&origin)) {
        return origin;
    }
    votes.into_iter().max_by_key(|(_, count)| *count).map(|(origin, _)| origin).unwrap_or_default()
}

/// Returns the origin that the manifest names.
pub(crate) fn origin_in_manifest(state: &ManifestState) -> Origin {
    (state.identity.cluster_id, state.identity.incarnation)
}

/// Returns the origin of a table.
pub(crate) fn origin_of_table(table: &TableReader) -> Origin {
    (table.identity().cluster_id, table.identity().incarnation)
}

/// Returns the origin of a segment, if its header can be read.
pub(crate) fn origin_of_segment(file: &SalvageFile) -> Option<Origin> {
    file.header().ok().map(|header| (header.identity.cluster_id, header.identity.incarnation))
}

/// Returns the newest change-set that the segments with this origin record as durable. Each segment records one
/// in its header, and the newest segment of the log also in its groups. Segments without a readable header count, too.
pub(crate) fn newest_change_set<'a>(
    segments: impl Iterator<Item = &'a SalvageFile> + Clone,
    origin: Origin,
) -> u64 {
    let ours = || segments.clone().filter(|file| origin_of_segment(file).is_none_or(|found| found == origin));
    let headers = ours().filter_map(|file| file.header().ok()).map(|header| header.log_state.change_set);
    let mut by_age: Vec<_> = ours().collect();
    by_age.sort_by_key(|file| file.stamp().map(|written| (written.epoch, written.segment)));
    let newest = by_age.into_iter().rfind(|file| !file.is_value_segment());
    headers.chain(newest.map(SalvageFile::change_set)).max().unwrap_or_default()
}

impl DirectoryCheck<'_> {
    /// Compares the manifest with the files, in case the damage is in the manifest alone.
    pub(super) fn compare_manifest_with_files(&mut self, manifest: &Manifest) -> Result<(), StoreError> {
        let state = manifest.state();
        let (origins, segments) = origins(&self.vfs, &self.dir)?;
        let origin = origin(state, origins.into_iter());
        if origin != origin_in_manifest(state) {
            self.report_manifest_problem(manifest, FOREIGN_MANIFEST.into());
            return Ok(());
        }
        let newest = newest_change_set(segments.iter(), origin);
        let is_reported = self.report.problems.iter().any(|problem| problem.file == manifest.file_name());
        if newest > state.number && !is_reported {
            self.report_manifest_problem(manifest, missing_change_sets(state.number, newest));
        }
        Ok(())
    }

    pub(super) fn report_manifest_problem(&mut self, manifest: &Manifest, why: String) {
        self.report.add_problem(Problem::new(manifest.file_name(), None, why));
    }
}

/// Returns the message for a manifest that has lost its end.
#[doc(hidden)]
#[must_use]
pub fn missing_change_sets(last: u64, durable: u64) -> String {
    format!("change-sets are missing: {last} is the last one here, but {durable} was durable")
}

/// Returns the origins of all readable tables and segments, and the segments.
fn origins(vfs: &Arc<dyn Vfs>, dir: &Path) -> Result<(Vec<Origin>, Vec<SalvageFile>), StoreError> {
    let (mut origins, mut segments) = (Vec::new(), Vec::new());
    for entry in vfs.list(dir)?.into_iter().filter(|entry| !entry.is_dir) {
        let path = dir.join(&entry.name);
        match names::parse(&entry.name) {
            // Skip damaged files: they have been reported already.
            Some(FileName::Table(_)) => {
                origins.extend(
                    TableReader::open_without_manifest(vfs, &path).iter().map(|table| origin_of_table(table)),
                );
            }
            Some(FileName::Segment(_)) => segments.extend(SalvageFile::open(&**vfs, &path)),
            _ => {}
        }
    }
    origins.extend(segments.iter().filter_map(origin_of_segment));
    Ok((origins, segments))
}

/// Returns the identity that the footer of a table must contain. Public for tools.
#[must_use]
pub fn table_identity(state: &ManifestState, table_id: u64) -> TableIdentity {
    TableIdentity {
        cluster_id: state.identity.cluster_id,
        incarnation: state.identity.incarnation,
        group_id: state.identity.group_id,
        table_id,
    }
}

impl DirectoryCheck<'_> {
    /// Reads all tables. Returns those without problems.
    pub(super) fn check_tables(
        &mut self,
        state: &ManifestState,
    ) -> Result<Vec<Arc<TableReader>>, StoreError> {
        let mut intact = Vec::new();
        let mut counted = ScannedUsage::default();
        // False if a table could not be read. Its references are then missing in `counted`.
        let mut all_counted = true;
        for meta in state.tables.values() {
            let file = names::table_name(meta.id);
            if self.suspect.contains(&file) {
                // Already reported: the file is missing or has a wrong length.
                all_counted = false;
            } else {
                match self.check_table(state, meta, &mut counted) {
                    Ok((reader, None)) => intact.push(reader),
                    Ok((_, Some(why))) => self.report.add_problem(Problem::new(file, None, why)),
                    Err(error) => {
                        all_counted = false;
                        self.report_damage(&file, error)?;
                    }
                }
                self.report.tables += 1;
            }
            self.advance(meta.bytes);
        }
        if all_counted {
            self.compare_references(state, &counted);
        }
        Ok(intact)
    }

    /// Compares the references in the manifest, by which value GC decides, with those in all tables.
    fn compare_references(&mut self, state: &ManifestState, counted: &ScannedUsage) {
        for miscount in audit(state, counted) {
            let (file, why) = (names::segment_name(miscount.file), miscount.to_string());
            self.report.add_problem(Problem::new(file, None, why));
        }
    }

    /// Reads one table. Also returns how it differs from its record in the manifest, if it does.
    fn check_table(
        &self,
        state: &ManifestState,
        meta: &TableMeta,
        counted: &mut ScannedUsage,
    ) -> Result<(Arc<TableReader>, Option<String>), StoreError> {
        let identity = table_identity(state, meta.id);
        let reader = TableReader::open(&self.vfs, &self.dir, &identity, meta.bytes)?;
        counted.add(reader.verify_counting()?);
        let refs = reader.refs()?;
        let unknown = refs.iter().find(|refs| !state.segments.contains_key(&refs.segment));
        let why = match unknown {
            Some(refs) => Some(format!("points to segment {}, which is unknown", refs.segment)),
            None => difference(meta, &reader, &refs),
        };
        Ok((reader, why))
    }
}

fn difference(meta: &TableMeta, reader: &TableReader, refs: &[SegmentOffsets]) -> Option<String> {
    let properties = reader.properties();
    let refs: Vec<SegmentRef> = refs
        .iter()
        .map(|refs| SegmentRef { segment: refs.segment, count: refs.count, bytes: refs.bytes })
        .collect();
    let comparisons = [
        ("smallest key", properties.smallest == meta.smallest),
        ("largest key", properties.largest == meta.largest),
        ("lowest seq", properties.seq_min == meta.seq_min),
        ("highest seq", properties.seq_max == meta.seq_max),
        ("number of entries", properties.entries == meta.entries),
        ("number of tombstones", properties.tombstones == meta.tombstones),
        ("references per segment", refs == meta.refs),
    ];
    let (what, _) = comparisons.iter().find(|(_, is_equal)| !is_equal)?;
    Some(format!("its {what} is not what the manifest says"))
}

/// Maximum number of pointers in memory, 4 bytes each. Exceeded if one file has more.
const POINTERS_MAX: u64 = 4 << 20;

impl DirectoryCheck<'_> {
    /// Reads all segments.
    pub(super) fn check_segments(
        &mut self,
        state: &ManifestState,
        readers: Vec<Arc<TableReader>>,
    ) -> Result<(), StoreError> {
        for batch in batches(state) {
            let owners = batch.iter().filter_map(|id| state.segments.get(id));
            let segments = owners.flat_map(|owner| state.segments_in(owner.file));
            let mut offsets = match collect_pointers(&readers, segments.map(|segment| segment.segment)) {
                Ok(offsets) => offsets,
                Err(error) => {
                    self.report_damage("a table", error.into())?;
                    BTreeMap::new()
                }
            };
            for owner in batch.iter().filter_map(|id| state.segments.get(id)) {
                let pointers = self.pointers_into(state, owner, &mut offsets)?;
                self.check_segment(state, owner, pointers)?;
            }
        }
        Ok(())
    }

    /// Returns the offsets to which tables point in the file of `owner`. Includes the pointers to other
    /// segments whose values GC has moved to this file. `offsets` has the pointers by segment.
    fn pointers_into(
        &mut self,
        state: &ManifestState,
        owner: &SegmentMeta,
        offsets: &mut BTreeMap<u64, Vec<u32>>,
    ) -> Result<Pointers, StoreError> {
        let file = names::segment_name(owner.file);
        let mut all = offsets.remove(&owner.segment).unwrap_or_default();
        let moved: Vec<u64> =
            state.segments_in(owner.file).filter(|s| s.remapped).map(|s| s.segment).collect();
        if moved.is_empty() || self.suspect.contains(&file) {
            return Ok(Pointers::new(all));
        }
        let moves = match read_moves(&self.vfs, &segment_input(&self.dir, state, owner)) {
            Ok(moves) => moves,
            Err(error) => {
                self.report_damage(&file, error.into())?;
                return Ok(Pointers::new(all));
            }
        };
        for segment in moved {
            let old_offsets = offsets.remove(&segment).unwrap_or_default();
            let (found, missing) = translate(&moves, segment, &old_offsets);
            all.extend(found);
            for offset in missing {
                let why = format!(
                    "tables point to offset {offset} of segment {segment}, whose values were moved here, but the \
                     remap does not say where"
                );
                self.report.add_problem(Problem::new(&file, None, why));
            }
        }
        Ok(Pointers::new(all))
    }

    fn check_segment(
        &mut self,
        state: &ManifestState,
        segment: &SegmentMeta,
        mut pointers: Pointers,
    ) -> Result<(), StoreError> {
        let file = names::segment_name(segment.file);
        if self.suspect.contains(&file) {
            return Ok(());
        }
        let input = segment_input(&self.dir, state, segment);
        if self.skipped.contains(&segment.file) {
            let end = segment.sealed.as_ref().map_or(0, |info| info.end);
            if let Some(offset) =
                pointers.offsets.last().map(|offset| u64::from(*offset)).filter(|at| *at >= end)
            {
                let why = "tables point here, but the values end earlier";
                self.report.add_problem(Problem::new(file, Some(offset), why));
            }
            self.advance(end);
            return Ok(());
        }
        let vfs = self.vfs.clone();
        let walked = walk_segment(&*vfs, &input, &mut |found| {
            pointers.compare_group(found);
            let operations = |record: &Record| match record {
                Record::Entry(_, operations) => operations.len() as u64,
                Record::Values(values) => values.len() as u64,
                _ => 0,
            };
            let records = found.records.iter().map(|(_, _, record)| 1 + operations(record));
            self.report.records += records.sum::<u64>();
            self.advance(u64::from(found.header.length));
        });
        self.report.segments += 1;
        match walked {
            Ok(verified) => {
                pointers.end();
                if let Some(torn) = verified.torn {
                    let end = verified.end;
                    self.report.note(format!("{file}, offset {end}: {TORN_WRITE}: {torn}"));
                }
            }
            Err(error) => {
                self.report_damage(&file, error.into())?;
                let not_reached = pointers.not_reached();
                if not_reached > 0 {
                    let what = "values that tables point to stand at or behind the damage";
                    self.report.note(format!("{file}: {not_reached} {what}"));
                }
            }
        }
        for offset in pointers.dangling {
            let why = "tables point here, but no value record begins here";
            self.report.add_problem(Problem::new(&file, Some(offset.into()), why));
        }
        Ok(())
    }
}

/// Returns the owners of all files in order, divided into batches, so that the pointers into the files of one
/// batch fit into memory.
fn batches(state: &ManifestState) -> Vec<Vec<u64>> {
    let owner_of = |segment: &SegmentMeta| match segment.remapped {
        true => state.owner_of(segment.file).map_or(segment.segment, |owner| owner.segment),
        false => segment.segment,
    };
    let mut counts: BTreeMap<u64, u64> = state.segments.values().map(|s| (owner_of(s), 0)).collect();
    for refs in state.tables.values().flat_map(|table| &table.refs) {
        let owner = state.segments.get(&refs.segment).map_or(refs.segment, owner_of);
        let count = counts.entry(owner).or_default();
        *count = count.saturating_add(refs.count);
    }
    let (mut batches, mut pointers_left) = (Vec::<Vec<u64>>::new(), 0);
    for (segment, count) in counts {
        match batches.last_mut().filter(|_| count <= pointers_left) {
            Some(batch) => batch.push(segment),
            None => {
                batches.push(vec![segment]);
                pointers_left = POINTERS_MAX;
            }
        }
        pointers_left = pointers_left.saturating_sub(count);
    }
    batches
}

/// Offsets of values in the file of one segment, as the pointers in tables give them.
#[derive(Debug, Default)]
struct Pointers {
    /// Ascending, each once.
    offsets: Vec<u32>,
    /// Number of offsets that the scan has passed.
    passed: usize,
    /// Offsets at which no value record begins.
    pub dangling: Vec<u32>,
}

impl Pointers {
    fn new(mut offsets: Vec<u32>) -> Self {
        offsets.sort_unstable();
        offsets.dedup();
        Self { offsets, passed: 0, dangling: Vec::new() }
    }

    /// Compares the offsets with the value records of the next group.
    fn compare_group(&mut self, found: &ScannedGroup) {
        for (_, _, record) in &found.records {
            match record {
                Record::Entry(entry, offsets) => {
                    let ops = entry.payload.ops().iter().zip(offsets);
                    let puts = ops.filter(|(op, _)| matches!(op, Op::Put { .. }));
                    puts.for_each(|(_, offset)| self.pass_value(*offset));
                }
                Record::Values(values) => values.iter().for_each(|value| self.pass_value(value.offset)),
                Record::Vote(_) | Record::Truncate(_) | Record::Footer => {}
            }
        }
    }

    /// Moves the scan past a value record at this offset.
    fn pass_value(&mut self, offset: u32) {
        self.skip_to(offset);
        if self.next() == Some(offset) {
            self.passed += 1;
        }
    }

    /// Moves the scan to this offset. No value record begins at the offsets before it, so they are dangling.
    fn skip_to(&mut self, offset: u32) {
        while let Some(next) = self.next().filter(|next| *next < offset) {
            self.dangling.push(next);
            self.passed += 1;
        }
    }

    fn next(&self) -> Option<u32> {
        self.offsets.get(self.passed).copied()
    }

    /// Returns the number of offsets that the scan has not reached.
    fn not_reached(&self) -> usize {
        self.offsets.len().saturating_sub(self.passed)
    }

    /// Ends the scan: no value record begins at the remaining offsets.
    fn end(&mut self) {
        let rest = self.offsets.get(self.passed..).unwrap_or_default();
        self.dangling.extend_from_slice(rest);
        self.passed = self.offsets.len();
    }
}

/// Finds all pointers in these tables that lead to these segments. Returns their offsets by segment, unsorted.
///
/// # Errors
/// A table cannot be read any more.
fn collect_pointers(
    readers: &[Arc<TableReader>],
    segments: impl Iterator<Item = u64>,
) -> Result<BTreeMap<u64, Vec<u32>>, TableError> {
    let mut offsets: BTreeMap<u64, Vec<u32>> = segments.map(|id| (id, Vec::new())).collect();
    for reader in readers {
        for refs in reader.refs()? {
            if let Some(offsets) = offsets.get_mut(&refs.segment) {
                offsets.extend(refs.offsets());
            }
        }
    }
    Ok(offsets)
}

/// Translates offsets of a segment into offsets of the file to which GC has moved its values. `moves` is the remap
/// of that file. Also returns the offsets that the remap lacks.
fn translate(moves: &[RemapEntry], segment: u64, offsets: &[u32]) -> (Vec<u32>, Vec<u32>) {
    let (mut found, mut missing) = (Vec::with_capacity(offsets.len()), Vec::new());
    for offset in offsets {
        let moved = moves.binary_search_by(|moved| (moved.segment, moved.from).cmp(&(segment, *offset)));
        match moved.ok().and_then(|at| moves.get(at)) {
            Some(moved) => found.push(moved.to),
            None => missing.push(*offset),
        }
    }
    (found, missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_cluster(cluster: u8) -> Origin {
        ([cluster; 16], 1)
    }

    /// Returns the origin of a directory that has a file from each of these clusters.
    fn origin_with_files(state: &ManifestState, clusters: &[u8]) -> Origin {
        origin(state, clusters.iter().map(|cluster| in_cluster(*cluster)))
    }

    #[test]
    fn a_manifest_is_believed_unless_all_files_say_otherwise() {
        let mut state = ManifestState::default();
        assert_eq!(origin_with_files(&state, &[1, 2, 2]), in_cluster(2), "there is no manifest");
        state.number = 7;
        (state.identity.cluster_id, state.identity.incarnation) = in_cluster(1);
        assert_eq!(origin_with_files(&state, &[2, 2, 1]), in_cluster(1), "one file agrees");
        assert_eq!(origin_with_files(&state, &[]), in_cluster(1));
        assert_eq!(origin_with_files(&state, &[2, 3, 2]), in_cluster(2));
    }

    #[test]
    fn a_batch_has_as_many_files_as_fit_but_at_least_one() {
        let mut state = ManifestState::default();
        let counts = [1, POINTERS_MAX - 1, 1, 3 * POINTERS_MAX, 0, 5];
        let refs = (1u64..).zip(counts).map(|(segment, count)| SegmentRef { segment, count, bytes: 0 });
        state.tables.insert(1, TableMeta { refs: refs.collect(), ..TableMeta::default() });
        for segment in 1..=6 {
            state.segments.insert(segment, SegmentMeta { segment, ..SegmentMeta::default() });
        }
        assert_eq!(batches(&state), [vec![1, 2], vec![3], vec![4, 5], vec![6]]);
    }

    #[test]
    fn offsets_are_translated_and_missing_ones_are_returned() {
        let moved = |segment, from, to| RemapEntry { segment, from, to };
        let moves = [moved(1, 10, 500), moved(2, 10, 600), moved(2, 20, 400)];
        assert_eq!(translate(&moves, 2, &[20, 10, 15]), (vec![400, 600], vec![15]));
        assert_eq!(translate(&moves, 3, &[20]), (vec![], vec![20]));
    }

    #[test]
    fn an_offset_without_a_value_record_is_dangling() {
        let mut pointers = Pointers::new(vec![30, 10, 20, 10, 50, 60]);
        [10, 15, 20, 40].into_iter().for_each(|offset| pointers.pass_value(offset));
        assert_eq!((pointers.dangling.clone(), pointers.not_reached()), (vec![30], 2));
        pointers.end();
        assert_eq!((pointers.dangling, pointers.offsets.len()), (vec![30, 50, 60], 5));
    }
}
