//! Chooses the states of the history that a report shows. One pass counts the change-sets, and a second one takes the states.

use std::collections::BTreeMap;
use std::path::Path;

use kv_api::overview::{DiskOverview, SEGMENTS_MAX, SegmentOverview};
use kv_api::stats::Level;
use kv_lsm::{DiskMap, FileParts};
use kv_manifest::history::HistoryStart;
use kv_manifest::{Edit, TableMeta};
use serde::Serialize;

use crate::exit::Failure;
use crate::timeline::{Timeline, TimelineStep};

/// Maximum number of states in a report.
const STATES_MAX: u64 = 1_000;
/// Maximum number of entries for segments in all states. A large store gets fewer states, but at least 200.
const ENTRIES_MAX: u64 = 200 * SEGMENTS_MAX as u64;

/// The directory after a change-set.
#[derive(Serialize)]
pub struct ReportedState {
    at_ms: u64,
    number: u64,
    cause: String,
    /// True if states between the previous one and this one are unknown.
    follows_gap: bool,
    disk: DiskOverview,
    levels: Vec<Level>,
    /// Entries that differ from those of the previous state.
    segments: Vec<SegmentOverview>,
    /// Files whose entries the previous state had, and this one has not.
    gone: Vec<u64>,
}

/// Takes `places` of `count` items, evenly spaced, and none that comes after these.
#[derive(Clone, Copy, Default)]
struct EvenSample {
    count: u64,
    places: u64,
    seen: u64,
}

impl EvenSample {
    fn takes_next(&mut self) -> bool {
        let position = self.seen;
        self.seen += 1;
        position < self.count && position * self.places % self.count < self.places
    }
}

/// Returns true for the change-sets of flushes, compactions and GC. They get their states before all others.
fn is_main(step: &TimelineStep) -> bool {
    let is_main = |edit: &Edit| {
        matches!(edit, Edit::AddTable(_) | Edit::RemoveTable { .. } | Edit::RemapSegment { .. })
    };
    step.found.change_set.edits.iter().any(is_main)
}

/// Returns the samples of the main change-sets and of the others. They leave one place for the last state.
fn samples(path: &Path) -> Result<[EvenSample; 2], Failure> {
    let mut timeline = Timeline::open(path, HistoryStart::Oldest)?;
    let mut main = EvenSample::default();
    let mut others = EvenSample::default();
    let mut entries = 1;
    while let Some(step) = timeline.next() {
        let sample = if is_main(&step) { &mut main } else { &mut others };
        sample.count += u64::from(!step.is_repeat());
        entries = entries.max(timeline.state().map_or(0, |state| state.segments.len().min(SEGMENTS_MAX)));
    }
    let places = STATES_MAX.min(ENTRIES_MAX / entries as u64) - 1;
    main.places = main.count.min(places);
    others.places = others.count.min(places - main.places);
    Ok([main, others])
}

/// The states of a report, oldest first.
#[derive(Default)]
pub struct ReportedStates {
    states: Vec<ReportedState>,
    /// Entries of the last state, by file.
    entries: BTreeMap<u64, SegmentOverview>,
    follows_gap: bool,
    /// The last change-set that was read, and whether it gets a state. The state is known only at the next step.
    previous: Option<(TimelineStep, bool)>,
}

impl ReportedStates {
    /// Reads the history, and takes all states but the last one. Also returns the timeline at its end.
    ///
    /// # Errors
    /// The path has no manifest.
    pub fn read(path: &Path) -> Result<(Self, Timeline), Failure> {
        let [mut main, mut others] = samples(path)?;
        let mut timeline = Timeline::open(path, HistoryStart::Oldest)?;
        let mut this = Self::default();
        while let Some(step) = timeline.find(|step| !step.is_repeat()) {
            if let (Some((_, true)), Some(state)) = (&this.previous, timeline.state()) {
                this.push(DiskMap::of_manifest(state), levels(state.tables.values()));
            }
            this.follows_gap |= step.gap.is_some();
            let is_taken = if is_main(&step) { main.takes_next() } else { others.takes_next() };
            this.previous = Some((step, is_taken));
        }
        Ok((this, timeline))
    }

    /// Adds the state after the last change-set that was read.
    pub fn push(&mut self, map: DiskMap, levels: Vec<Level>) {
        let Some((step, _)) = self.previous.take() else { return };
        let segment = |FileParts { segment, file, parts, state }| SegmentOverview {
            segment,
            file,
            parts: parts.by_name(),
            state: state.map(str::to_owned),
            files: None,
        };
        let entries = SegmentOverview::merged(&map.files.into_iter().map(segment).collect::<Vec<_>>());
        let now = BTreeMap::from_iter(entries.into_iter().map(|entry| (entry.file, entry)));
        let before = std::mem::take(&mut self.entries);
        let set = step.found.change_set;
        self.states.push(ReportedState {
            at_ms: set.unix_ms,
            number: set.number,
            cause: set.cause,
            follows_gap: std::mem::take(&mut self.follows_gap),
            disk: DiskOverview::new(map.parts.by_name(), None),
            levels,
            segments: now.values().filter(|entry| before.get(&entry.file) != Some(*entry)).cloned().collect(),
            gone: before.keys().filter(|file| !now.contains_key(file)).copied().collect(),
        });
        self.entries = now;
    }

    /// Returns the states.
    pub fn all(&self) -> &[ReportedState] {
        &self.states
    }
}

/// Returns the sums of the tables by level.
pub fn levels<'a>(tables: impl Iterator<Item = &'a TableMeta>) -> Vec<Level> {
    let mut levels = BTreeMap::<u64, Level>::new();
    for table in tables.filter(|table| !table.is_staged()) {
        let level =
            levels.entry(table.level.into()).or_insert(kv_api::report!(Level { level: table.level.into() }));
        level.tables += 1;
        level.bytes += table.bytes;
        level.entries += table.entries;
        level.tombstones += table.tombstones;
        level.values += table.refs.iter().map(|refs| refs.count).sum::<u64>();
        level.value_bytes += table.refs.iter().map(|refs| refs.bytes).sum::<u64>();
    }
    levels.into_values().collect()
}
