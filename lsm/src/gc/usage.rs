//! Contents and live bytes of each value file, and their check against a full scan of all tables.

use std::collections::BTreeMap;
use std::fmt;

use kv_manifest::{ManifestState, SegmentKind, SegmentMeta, SegmentRef};
use kv_vlog::format::{GROUP_HEADER_BYTES, RECORD_HEADER_BYTES, REMAP_PAGE_ENTRIES, round_up};

use super::parts::{CountedParts, Live};

/// Eligibility of a file for GC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eligibility {
    /// Eligible: the file is complete, and is needed only for its values, not as a log.
    Complete,
    /// The log writes into it.
    Active,
    /// The file has log entries that are not purged.
    AboveFloor {
        /// Index of the last entry in the file.
        last_index: u64,
    },
    /// Recovery reads the log in this file.
    Replayed,
}

/// Contents of a value file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileUsage {
    /// Number of the file.
    pub file: u64,
    /// Segment for which the file was created.
    pub owner: u64,
    /// Segments with values in the file, including the owner; ascending.
    pub segments: Vec<u64>,
    /// Length of the file without its footer; 0 while the log writes into it.
    pub bytes: u64,
    /// Bytes of all values in a value segment, whether live or not. `None` for a log segment.
    pub value_bytes: Option<u64>,
    /// Length of the file, with its footer; 0 while the log writes into it.
    pub file_bytes: u64,
    /// Bytes of the values that tables point to. Exact for eligible files, because values that are not in
    /// tables yet are only in other files.
    pub live_bytes: u64,
    /// Number of live values.
    pub live_values: u64,
    /// Eligibility.
    pub standing: Eligibility,
}

/// Returns the contents of all value files, in the order of their numbers. The manifest does not show whether several
/// versions point to one part of a long value, so the live bytes may be too high. A [`GcReport`](crate::GcReport) counts
/// each part once.
#[must_use]
pub fn file_usage(state: &ManifestState) -> Vec<FileUsage> {
    file_usage_with(state, &CountedParts::default())
}

/// Returns [`file_usage`], with each of these parts counted once.
pub fn file_usage_with(state: &ManifestState, parts: &CountedParts) -> Vec<FileUsage> {
    debug_assert_eq!(state.live_bytes(), recounted_live_bytes(state), "references were counted wrong");
    // The values of a remapped segment are in a file that another segment owns.
    let owners = state.segments.values().filter(|segment| !segment.remapped);
    let mut files: Vec<FileUsage> = owners.map(|owner| usage_of(state, parts, owner)).collect();
    files.sort_by_key(|usage| usage.file);
    files
}

/// Returns the contents of the file that this segment owns.
pub(super) fn usage_of(state: &ManifestState, parts: &CountedParts, owner: &SegmentMeta) -> FileUsage {
    let mut usage = FileUsage {
        file: owner.file,
        owner: owner.segment,
        segments: Vec::new(),
        bytes: owner.sealed.as_ref().map_or(0, |sealed| sealed.end),
        value_bytes: owner
            .sealed
            .as_ref()
            .filter(|_| owner.kind == SegmentKind::Values)
            .map(|sealed| sealed.value_bytes),
        file_bytes: 0,
        live_bytes: 0,
        live_values: 0,
        standing: eligibility(state, owner),
    };
    for segment in state.segments_in(owner.file) {
        let live = parts.live_in(state, segment.segment);
        usage.segments.push(segment.segment);
        usage.live_bytes = usage.live_bytes.saturating_add(live.bytes);
        usage.live_values = usage.live_values.saturating_add(live.values);
    }
    if owner.sealed.is_some() {
        usage.live_bytes = usage.live_bytes.min(usage.value_bytes.unwrap_or(usage.bytes));
    }
    usage.file_bytes = usage.bytes + footer_bytes(owner, usage.segments.len() as u64);
    usage
}

/// Computes the result of [`ManifestState::live_bytes`] from all references, to check the running sum.
fn recounted_live_bytes(state: &ManifestState) -> u64 {
    let references = state.tables.values().flat_map(|table| &table.refs);
    references.fold(0, |sum, refs| sum.wrapping_add(refs.bytes))
}

/// Returns the length of the footer of a file that holds values of this many segments, including its owner.
/// Accurate to one or two blocks.
fn footer_bytes(owner: &SegmentMeta, segments: u64) -> u64 {
    let Some(sealed) = &owner.sealed else { return 0 };
    match (owner.kind, sealed.first_index.zip(sealed.last_index)) {
        // A value segment needs a remap only if its file also has the values of other segments.
        (SegmentKind::Values, _) if segments > 1 => remap_bytes(sealed.values, segments),
        // A log segment that recovery has cut at a torn write has no footer.
        (SegmentKind::Log, indexes) if !sealed.cut => {
            let entries = indexes.map_or(0, |(first, last)| last - first + 1);
            // Fixed fields, 16 bytes for each term, 4 bytes for each entry, and a checksum for each page of
            // 1,024 entries.
            let head = u64::from(GROUP_HEADER_BYTES + RECORD_HEADER_BYTES) + 36;
            round_up(head + 16 * sealed.terms.len() as u64 + 4 * entries + 4 * (entries / 1024 + 1))
        }
        _ => 0,
    }
}

/// Returns the eligibility of the file that this segment owns.
///
/// All values of a complete file below the purge floor and the replay position are in tables. From then on,
/// pointers into the file can only disappear, so exactly the values that tables point to are live.
#[must_use]
pub fn eligibility(state: &ManifestState, owner: &SegmentMeta) -> Eligibility {
    let Some(sealed) = &owner.sealed else { return Eligibility::Active };
    let floor = state.purge_floor.map(|floor| floor.index);
    let is_replayed = state.replay_from.is_none_or(|from| owner.segment >= from);
    match sealed.last_index {
        Some(last_index) if floor.is_none_or(|floor| last_index > floor) => {
            Eligibility::AboveFloor { last_index }
        }
        // Recovery may need the votes and truncations of the file, even if it needs none of its entries.
        _ if owner.kind == SegmentKind::Log && is_replayed => Eligibility::Replayed,
        _ => Eligibility::Complete,
    }
}

/// Returns the length of a footer with the remap of this many values and segments.
pub(super) fn remap_bytes(values: u64, segments: u64) -> u64 {
    let pages = values / REMAP_PAGE_ENTRIES as u64 + segments;
    // Fixed fields, 12 bytes for each segment, 8 bytes for each value and for each page.
    round_up(
        u64::from(GROUP_HEADER_BYTES + RECORD_HEADER_BYTES) + 12 + segments * 12 + values * 8 + pages * 8,
    )
}

/// References to each segment, counted by a full scan of tables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScannedUsage {
    segments: BTreeMap<u64, Live>,
}

/// A value file for which value GC uses other numbers than the tables show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsageMismatch {
    /// Number of the file; 0 for references to a segment that does not exist.
    pub file: u64,
    /// References that value GC uses.
    pub said: Live,
    /// References by the versions in all tables.
    pub found: Live,
}

impl ScannedUsage {
    /// Adds the references of all versions in a table.
    pub fn add(&mut self, refs: impl IntoIterator<Item = SegmentRef>) {
        for SegmentRef { segment, count, bytes } in refs {
            let live = self.segments.entry(segment).or_default();
            live.values = live.values.saturating_add(count);
            live.bytes = live.bytes.saturating_add(bytes);
        }
    }
}

impl fmt::Display for Live {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of {} values", self.bytes, self.values)
    }
}

impl fmt::Display for UsageMismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { said, found, .. } = self;
        write!(f, "value GC counts {said} as live, but tables point to {found}")
    }
}

/// Returns the files for which the references in the manifest differ from `counted`, the references in all
/// tables.
#[must_use]
pub fn audit(state: &ManifestState, counted: &ScannedUsage) -> Vec<UsageMismatch> {
    let mut found_by_file: BTreeMap<u64, Live> = BTreeMap::new();
    for (segment, live) in &counted.segments {
        // If the segment does not exist, report file 0: no file has that number.
        let file = state.segments.get(segment).map_or(0, |segment| segment.file);
        let sum = found_by_file.entry(file).or_default();
        sum.values = sum.values.saturating_add(live.values);
        sum.bytes = sum.bytes.saturating_add(live.bytes);
    }
    let mut mismatches = Vec::new();
    for usage in file_usage(state) {
        let file = usage.file;
        let bytes = usage.segments.iter().map(|segment| state.references_to(*segment).bytes);
        let said = Live { values: usage.live_values, bytes: bytes.fold(0, u64::saturating_add) };
        let found = found_by_file.remove(&file).unwrap_or_default();
        if said != found {
            mismatches.push(UsageMismatch { file, said, found });
        }
    }
    // The rest: tables point to files that value GC does not know.
    for (file, found) in found_by_file {
        mismatches.push(UsageMismatch { file, said: Live::default(), found });
    }
    mismatches
}

#[cfg(test)]
mod tests {
    use kv_manifest::{ChangeSet, Edit, Identity, LogPosition, SealedInfo, TableMeta};

    use super::*;

    fn state() -> ManifestState {
        let mut state = ManifestState::default();
        state.purge_floor = Some(LogPosition { term: 1, index: 20 });
        state.replay_from = Some(5);
        state
    }

    fn log(segment: u64, last_index: Option<u64>) -> SegmentMeta {
        let sealed = Some(SealedInfo { first_index: last_index, last_index, ..SealedInfo::default() });
        SegmentMeta { segment, sealed, ..SegmentMeta::default() }
    }

    #[test]
    fn a_file_is_complete_below_the_floor_and_the_replay_position() {
        let mut state = state();
        assert_eq!(eligibility(&state, &log(4, Some(20))), Eligibility::Complete);
        assert_eq!(eligibility(&state, &log(4, None)), Eligibility::Complete);
        assert_eq!(eligibility(&state, &log(4, Some(21))), Eligibility::AboveFloor { last_index: 21 });
        assert_eq!(eligibility(&state, &log(5, Some(20))), Eligibility::Replayed);
        assert_eq!(eligibility(&state, &SegmentMeta { sealed: None, ..log(4, None) }), Eligibility::Active);
        let values = SegmentMeta { kind: SegmentKind::Values, ..log(9, None) };
        assert_eq!(eligibility(&state, &values), Eligibility::Complete);
        state.purge_floor = None;
        assert_eq!(eligibility(&state, &log(4, Some(0))), Eligibility::AboveFloor { last_index: 0 });
        assert_eq!(eligibility(&state, &log(4, None)), Eligibility::Complete);
        state.replay_from = None;
        assert_eq!(eligibility(&state, &log(4, None)), Eligibility::Replayed, "nothing was ever flushed");
    }

    fn refs(segment: u64, count: u64, bytes: u64) -> SegmentRef {
        SegmentRef { segment, count, bytes }
    }

    fn apply(state: &mut ManifestState, edits: Vec<Edit>) {
        let number = state.number + 1;
        state.apply(&ChangeSet { number, unix_ms: 0, cause: "test".into(), edits }).unwrap();
    }

    fn table(id: u64, key: &[u8], refs: Vec<SegmentRef>) -> Edit {
        let (smallest, largest) = (key.to_vec(), key.to_vec());
        Edit::AddTable(TableMeta { id, smallest, largest, entries: 5, refs, ..TableMeta::default() })
    }

    /// Segment 1 is in its own file. The values of segment 2 were moved into the file of segment 3.
    fn state_with_tables() -> ManifestState {
        let values = |segment, file| Edit::AddValueSegment {
            segment,
            file,
            generation: 0,
            epoch: 0,
            end: 4096,
            values: 9,
            value_bytes: 900,
        };
        let mut state = ManifestState::default();
        let begin =
            vec![Edit::Identity(Identity::default()), Edit::NextFile(20), values(1, 11), values(2, 12)];
        apply(&mut state, begin);
        let first = vec![refs(1, 2, 200), refs(2, 1, 50)];
        let second = vec![refs(2, 1, 60), refs(3, 4, 400)];
        let remap = Edit::RemapSegment { segment: 2, file: 13 };
        apply(&mut state, vec![values(3, 13), remap, table(14, b"a", first), table(15, b"b", second)]);
        state
    }

    fn counted(state: &ManifestState) -> ScannedUsage {
        let mut counted = ScannedUsage::default();
        state.tables.values().for_each(|table| counted.add(table.refs.clone()));
        counted
    }

    #[test]
    fn correct_accounting_gives_no_mismatch() {
        assert_eq!(audit(&state_with_tables(), &counted(&state_with_tables())), []);
        assert_eq!(audit(&ManifestState::default(), &ScannedUsage::default()), []);
    }

    #[test]
    fn a_wrong_reference_is_named_with_its_file() {
        let right = counted(&state_with_tables());
        let mut wrong = state_with_tables();
        let second = table(16, b"b", vec![refs(2, 1, 61), refs(3, 4, 400)]);
        apply(&mut wrong, vec![Edit::RemoveTable { id: 15 }, second]);
        let (said, found) = (Live { values: 6, bytes: 511 }, Live { values: 6, bytes: 510 });
        assert_eq!(audit(&wrong, &right), [UsageMismatch { file: 13, said, found }]);
        assert!(audit(&wrong, &right)[0].to_string().contains("511 bytes of 6 values"));
        // One reference too many, and one to a segment that does not exist.
        let mut more = right.clone();
        more.add([refs(1, 1, 100), refs(9, 1, 7)]);
        let named: Vec<_> =
            audit(&state_with_tables(), &more).into_iter().map(|m| (m.file, m.found.bytes)).collect();
        assert_eq!(named, [(11, 300), (0, 7)]);
        // A scan without any references: they are missing for both files.
        assert_eq!(audit(&state_with_tables(), &ScannedUsage::default()).len(), 2);
    }
}
