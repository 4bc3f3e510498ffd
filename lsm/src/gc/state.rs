//! State that GC shares with the store: files in use, their ages, statistics.
//!
//! A compaction may redirect a pointer to the file into which GC has moved the value. That file must not be
//! collected until the compaction is recorded: before that, GC finds the new pointer in no table. If a file
//! waits for GC, compactions that begin later redirect no pointers to it, so that it does not wait for ever.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use kv_manifest::ManifestState;
use kv_manifest::names::{self, FileName};
use kv_vlog::{Pointer, RemapCache, Vlog};
use parking_lot::Mutex;

use super::decide::IneligibleReason;
use super::disk_usage::DiskUsageTracker;
use super::references::ReferenceCache;
use super::usage::FileUsage;
use crate::error::StoreError;
use crate::heal::lost_values::LostValues;
use crate::key::{ValuePointer, pointer};
use crate::store::pins::ObsoleteFiles;

/// State that GC shares with the store.
#[derive(Debug, Default)]
pub(crate) struct GcState {
    pub(crate) reservations: Arc<FileReservations>,
    /// Files that could not be read, and why.
    pub(super) damaged: Mutex<BTreeMap<u64, String>>,
    pub(super) file_ages: Mutex<FileAges>,
    /// Lock order: after `StoreInner::file_set_lock`, before the manifest.
    pub(super) references: Arc<Mutex<ReferenceCache>>,
    pub(crate) usage_tracker: DiskUsageTracker,
    pub(crate) obsolete_files: ObsoleteFiles,
    /// Has one further reference for each [`crate::HeldValue`].
    pub(crate) held_values: Arc<()>,
    /// Damaged values, and copies of them.
    pub(crate) lost_values: Arc<LostValues>,
    /// True if automatic GC is paused.
    pub(super) paused: AtomicBool,
    /// Last error that has delayed automatic GC.
    pub(super) last_error: Mutex<Option<String>>,
    /// Sum of all GC jobs.
    pub(super) done: Mutex<GcStats>,
}

impl GcState {
    /// Notes that this segment file is damaged.
    pub(crate) fn note_damage(&self, name: &str, why: &str) {
        if let Some(FileName::Segment(file)) = names::parse(name) {
            self.damaged.lock().entry(file).or_insert_with(|| why.to_owned());
        }
    }

    /// Returns the numbers of the damaged segment files.
    pub(crate) fn damaged_files(&self) -> BTreeSet<u64> {
        self.damaged.lock().keys().copied().collect()
    }

    /// Returns the segments whose values are in a file with known damage.
    pub(crate) fn damaged_segments(&self, state: &ManifestState) -> BTreeSet<u64> {
        let mut files = self.damaged_files();
        files.extend(
            self.lost_values.segments().iter().filter_map(|segment| Some(state.segments.get(segment)?.file)),
        );
        files.into_iter().flat_map(|file| state.segments_in(file)).map(|segment| segment.segment).collect()
    }

    /// Returns a description of each damage in segments that was found and not repaired.
    pub(crate) fn damages(&self) -> Vec<String> {
        let mut damages = self.lost_values.errors();
        damages.extend(self.damaged.lock().values().cloned());
        damages
    }

    /// Forgets the damage of files that are deleted.
    pub(crate) fn forget_damage(&self, files: &BTreeSet<u64>) {
        self.damaged.lock().retain(|file, _| !files.contains(file));
    }

    /// Returns the reason why no GC job can take the file now; `None` if there is none.
    pub(super) fn ineligible_reason(&self, usage: &FileUsage, is_cold: bool) -> Option<IneligibleReason> {
        if self.reservations.is_reserved(usage.file) {
            return Some(IneligibleReason::Claimed);
        }
        if let Some(why) = self.damaged.lock().get(&usage.file).cloned() {
            return Some(IneligibleReason::Damaged(why));
        }
        if is_cold {
            return Some(IneligibleReason::Cold);
        }
        // Compactions redirect pointers only to files that hold values of several segments.
        let is_target = usage.segments.len() > 1;
        (is_target && self.reservations.awaits_compaction(usage.file))
            .then_some(IneligibleReason::AwaitsCompaction)
    }
}

/// Ages of complete files, since the collector first saw them. A restart resets all ages.
#[derive(Debug, Default)]
pub(super) struct FileAges {
    /// Time at which each file was first seen complete.
    since: BTreeMap<u64, Duration>,
    /// Time of the last update; `None` if no collector runs.
    now: Option<Duration>,
}

impl FileAges {
    /// Sets the files that are complete now.
    pub(super) fn update(&mut self, complete: impl Iterator<Item = u64>, now: Duration) {
        let before = std::mem::take(&mut self.since);
        self.since = complete.map(|file| (file, before.get(&file).copied().unwrap_or(now))).collect();
        self.now = Some(now);
    }

    pub(super) fn age(&self, file: u64) -> Option<Duration> {
        let now = self.now?;
        Some(now.saturating_sub(self.since.get(&file).copied().unwrap_or(now)))
    }
}

/// Statistics of one GC job, or of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GcStats {
    /// Number of jobs.
    pub runs: u64,
    /// Number of collected files.
    pub files: u64,
    /// Values that were copied.
    pub values: u64,
    /// Bytes read of the old files.
    pub read_bytes: u64,
    /// Length of the new files. GC writes no tables.
    pub written_bytes: u64,
    /// Length of the old files.
    pub freed_bytes: u64,
}

impl GcStats {
    /// Returns the disk space that is freed once no reader uses the old files, less that of the new files.
    #[must_use]
    pub fn reclaimed_bytes(&self) -> i64 {
        self.freed_bytes as i64 - self.written_bytes as i64
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.runs += other.runs;
        self.files += other.files;
        self.values += other.values;
        self.read_bytes += other.read_bytes;
        self.written_bytes += other.written_bytes;
        self.freed_bytes += other.freed_bytes;
    }
}

/// Remap pages that a [`PointerRewriter`] caches. Few are enough: a compaction reads keys in order, and the
/// values in a file are in about the same order.
const REWRITER_PAGES: usize = 128;

/// Reservations of the files of one store.
#[derive(Debug, Default)]
pub(crate) struct FileReservations(Mutex<ReservationState>);

#[derive(Debug, Default)]
struct ReservationState {
    /// Files that GC jobs are collecting.
    reserved: BTreeSet<u64>,
    /// Segment of each reserved file that is new. It is not dropped, although no table may point to it yet.
    new_segments: BTreeMap<u64, u64>,
    /// Files that GC will collect after the running compactions. Later compactions redirect no pointers to them.
    awaiting_compaction: BTreeSet<u64>,
    /// The same for healing.
    awaiting_healing: BTreeSet<u64>,
    /// For each [`PointerRewriter`], by its number: the files to which it redirects no pointers.
    rewriters: BTreeMap<u64, BTreeSet<u64>>,
    /// Number of the last [`PointerRewriter`].
    last: u64,
}

impl ReservationState {
    /// Returns true if a running compaction may redirect pointers to the file.
    fn awaits_compaction(&self, file: u64) -> bool {
        self.rewriters.values().any(|left_alone| !left_alone.contains(&file))
    }
}

/// Files that one GC job has reserved.
pub(crate) struct FileReservation {
    reservations: Arc<FileReservations>,
    files: BTreeSet<u64>,
}

impl FileReservations {
    /// Reserves the files for a GC job. `targets`: those to which compactions may redirect pointers.
    pub(crate) fn reserve(
        self: &Arc<Self>,
        files: BTreeSet<u64>,
        targets: &BTreeSet<u64>,
    ) -> Result<FileReservation, StoreError> {
        let mut state = self.0.lock();
        if let Some(file) = state.reserved.intersection(&files).next() {
            return Err(StoreError::Cancelled(format!("file {file} is being collected already")));
        }
        let awaiting = targets.iter().copied().find(|target| state.awaits_compaction(*target));
        if let Some(file) = awaiting {
            state.awaiting_compaction.extend(targets);
            return Err(StoreError::Cancelled(format!("a compaction may rewrite pointers into file {file}")));
        }
        state.awaiting_compaction.retain(|file| !files.contains(file));
        state.reserved.extend(&files);
        Ok(FileReservation { reservations: self.clone(), files })
    }

    /// Reserves a file that the manifest is about to get, and to which compactions will redirect pointers.
    pub(super) fn reserve_new(self: &Arc<Self>, file: u64, segment: u64) -> FileReservation {
        let mut state = self.0.lock();
        state.reserved.insert(file);
        state.new_segments.insert(file, segment);
        FileReservation { reservations: self.clone(), files: [file].into() }
    }

    /// Returns the segments of the files of [`Self::reserve_new`].
    pub(crate) fn new_segments(&self) -> Vec<u64> {
        self.0.lock().new_segments.values().copied().collect()
    }

    /// Creates a [`PointerRewriter`]. It redirects no pointers to files that are reserved, or wait for a compaction.
    pub(super) fn pointer_rewriter(self: &Arc<Self>, log: &Arc<Vlog>) -> PointerRewriter {
        let (number, left_alone) = {
            let mut state = self.0.lock();
            state.last += 1;
            let awaiting = state.awaiting_compaction.iter().chain(&state.awaiting_healing);
            let left_alone: BTreeSet<u64> = state.reserved.iter().chain(awaiting).copied().collect();
            let number = state.last;
            state.rewriters.insert(number, left_alone.clone());
            (number, left_alone)
        };
        let pages = RemapCache::of(REWRITER_PAGES);
        PointerRewriter { reservations: self.clone(), log: log.clone(), number, left_alone, pages }
    }

    /// Returns true if a running compaction may redirect pointers to the file.
    pub(super) fn awaits_compaction(&self, file: u64) -> bool {
        self.0.lock().awaits_compaction(file)
    }

    /// Replaces the set of files that GC will collect after the running compactions.
    pub(super) fn set_awaiting_compaction(&self, files: BTreeSet<u64>) {
        self.0.lock().awaiting_compaction = files;
    }

    /// Replaces the files that one healer will write anew next.
    pub(crate) fn replace_awaiting_healing(&self, old: &BTreeSet<u64>, new: &BTreeSet<u64>) {
        let awaiting = &mut self.0.lock().awaiting_healing;
        awaiting.retain(|file| !old.contains(file));
        awaiting.extend(new);
    }

    pub(super) fn reserved(&self) -> BTreeSet<u64> {
        self.0.lock().reserved.clone()
    }

    pub(super) fn is_reserved(&self, file: u64) -> bool {
        self.0.lock().reserved.contains(&file)
    }
}

impl Drop for FileReservation {
    fn drop(&mut self) {
        let mut state = self.reservations.0.lock();
        state.reserved.retain(|file| !self.files.contains(file));
        state.new_segments.retain(|file, _| !self.files.contains(file));
    }
}

/// Replaces pointers to values that GC has moved, in the tables that a compaction writes. The new pointers lead
/// directly to the current files, so reads need no remap. GC itself changes no pointers.
///
/// GC does not collect these files while this value exists. So keep it until the new tables are recorded.
pub struct PointerRewriter {
    reservations: Arc<FileReservations>,
    log: Arc<Vlog>,
    number: u64,
    /// Files to which it redirects no pointers.
    left_alone: BTreeSet<u64>,
    /// Own cache: pages that a compaction needs once must not evict pages that reads need again.
    pages: RemapCache,
}

impl PointerRewriter {
    /// Returns a direct pointer to the same value: it names the segment that owns the value's current file.
    /// Returns `from` itself if the value was not moved, or if that file is about to be collected.
    ///
    /// Also returns `from` if the new location cannot be read: `from` stays valid, and a read of the value
    /// reports the damage.
    #[must_use]
    pub fn rewrite(&self, from: &ValuePointer) -> ValuePointer {
        let to =
            self.log.rewrite_pointer(pointer(from), |file| !self.left_alone.contains(&file), &self.pages);
        let Pointer { segment, offset, length } = to.unwrap_or_else(|error| {
            tracing::warn!(%error, segment = from.segment, "cannot read the new location of a moved value");
            pointer(from)
        });
        ValuePointer { segment, offset, length, value_bytes: from.value_bytes }
    }
}

impl Drop for PointerRewriter {
    fn drop(&mut self) {
        self.reservations.0.lock().rewriters.remove(&self.number);
    }
}

impl std::fmt::Debug for PointerRewriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PointerRewriter").field("number", &self.number).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(files: &[u64]) -> BTreeSet<u64> {
        files.iter().copied().collect()
    }

    #[test]
    fn a_file_is_reserved_by_one_job_only() {
        let reservations = Arc::new(FileReservations::default());
        let first = reservations.reserve(set(&[1, 2]), &set(&[])).unwrap();
        assert!(reservations.reserve(set(&[2, 3]), &set(&[])).is_err());
        assert!(reservations.is_reserved(1) && !reservations.is_reserved(3));
        drop(first);
        assert!(reservations.reserve(set(&[2, 3]), &set(&[])).is_ok());
    }

    /// Registers a rewriter as [`FileReservations::pointer_rewriter`] does, but needs no log. Returns its number,
    /// and the files to which it redirects no pointers.
    fn begin_rewriter(reservations: &FileReservations) -> (u64, BTreeSet<u64>) {
        let mut state = reservations.0.lock();
        state.last += 1;
        let (number, left_alone) =
            (state.last, state.reserved.union(&state.awaiting_compaction).copied().collect());
        state.rewriters.insert(number, BTreeSet::clone(&left_alone));
        (number, left_alone)
    }

    #[test]
    fn a_file_waits_only_for_compactions_that_began_before_it_waited() {
        let reservations = Arc::new(FileReservations::default());
        let (first, left_alone) = begin_rewriter(&reservations);
        assert!(left_alone.is_empty());
        // Compactions redirect no pointers to file 1, so it does not wait.
        drop(reservations.reserve(set(&[1]), &set(&[])).unwrap());
        assert!(
            reservations.reserve(set(&[1, 2]), &set(&[2])).is_err(),
            "the first compaction may redirect pointers to file 2"
        );
        let (_second, left_alone) = begin_rewriter(&reservations);
        assert_eq!(left_alone, set(&[2]), "file 2 waits until it can be collected");
        assert!(reservations.reserve(set(&[1, 2]), &set(&[2])).is_err(), "the first compaction still runs");
        reservations.0.lock().rewriters.remove(&first);
        let reservation = reservations.reserve(set(&[1, 2]), &set(&[2])).unwrap();
        assert_eq!(begin_rewriter(&reservations).1, set(&[1, 2]), "a GC job has reserved these files");
        drop(reservation);
        assert_eq!(begin_rewriter(&reservations).1, set(&[]));
    }
}
