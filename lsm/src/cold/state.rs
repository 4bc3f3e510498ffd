//! State of cold files that the store shares with their workers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kv_manifest::{ColdObjectState, Edit, ManifestState};
use kv_vfs::Latch;
use parking_lot::{Mutex, MutexGuard};
use xxhash_rust::xxh3::xxh3_128;

use super::access::FailureSlot;
use super::files::ColdFiles;
use super::on_disks::state::DiskObjects;
use super::options::{ColdOptions, TierProfile};
use super::workers::state::ColdWorkers;

/// State of cold files.
#[derive(Debug)]
pub(crate) struct ColdState {
    pub files: Arc<ColdFiles>,
    pub(super) home: u64,
    pub profile: TierProfile,
    /// Held while a file becomes cold or local, by a checkpoint, and while a backup lists its files. Taken before
    /// `file_set_lock`. A thread that holds it never waits for a worker.
    pub(super) switch: Mutex<()>,
    /// Held by a recall, and by a manual round of deletions. Taken first.
    pub(super) manual: Mutex<()>,
    /// `Some` while the workers must rest. The planner opens the latch when they have dropped their jobs.
    pub(super) pause: Mutex<Option<Arc<Latch>>>,
    /// True after all files were recalled: nothing moves any more.
    pub(super) is_off: AtomicBool,
    /// True if moves are about to free disk space.
    pub can_free_space: AtomicBool,
    pub workers: ColdWorkers,
    /// Unused without value disks.
    pub(super) on_disks: DiskObjects,
    pub(super) move_failure: FailureSlot,
    pub(super) tidy_failure: FailureSlot,
    pub(super) notes: Mutex<ColdNotes>,
    /// Objects that this process has reserved, each with true until its move ends. Taken after the lock of the manifest.
    uploading: Arc<Mutex<BTreeMap<u128, bool>>>,
    /// Monotonic time of the start.
    pub(super) started: Duration,
    /// Numbers that distinguish this process from all others, and the count of random numbers so far.
    seeds: [u64; 3],
    drawn: AtomicU64,
}

/// State that a restart forgets.
#[derive(Debug, Default)]
pub(super) struct ColdNotes {
    /// Local files that are complete, by number.
    pub local: BTreeMap<u64, FileHistory>,
    /// Files that were recalled. They stay local.
    pub recalled: BTreeSet<u64>,
    /// True once this process has a claim of its own.
    pub has_claim: bool,
    /// Claims of clones in the last listing.
    pub foreign_claims: Vec<u64>,
    pub last_error: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct FileHistory {
    /// Time of the last write, or at which the file was first seen complete, in ms since 1970.
    pub written_ms: u64,
    /// Number of reads, halved every day.
    pub reads: u64,
    /// Bytes of the short values in the file, live or not; `None` until they are measured.
    pub short_bytes: Option<u64>,
}

/// A new object, until the manifest has it in use or its move is given up.
#[derive(Debug)]
pub(crate) struct ObjectReservation {
    pub object: u128,
    /// True if the move has failed, and so has the deletion of what it has left.
    pub(super) needs_deletion: bool,
    uploading: Arc<Mutex<BTreeMap<u128, bool>>>,
}

impl Drop for ObjectReservation {
    fn drop(&mut self) {
        let mut uploading = self.uploading.lock();
        // An object that is not listed here is released like that of an earlier process.
        _ = if self.needs_deletion {
            uploading.remove(&self.object)
        } else {
            uploading.insert(self.object, false)
        };
    }
}

impl ColdState {
    /// `epoch` differs between two starts on one directory.
    pub(crate) fn new(files: Arc<ColdFiles>, options: &ColdOptions, epoch: u64) -> Self {
        Self {
            home: options.home,
            profile: options.profile(),
            switch: Mutex::default(),
            manual: Mutex::default(),
            pause: Mutex::default(),
            is_off: AtomicBool::new(false),
            can_free_space: AtomicBool::new(false),
            workers: ColdWorkers::default(),
            on_disks: DiskObjects::default(),
            move_failure: FailureSlot::default(),
            tidy_failure: FailureSlot::default(),
            notes: Mutex::default(),
            uploading: Arc::default(),
            started: files.clock.monotonic(),
            seeds: [options.seed, options.home, epoch],
            drawn: AtomicU64::new(0),
            files,
        }
    }

    /// Returns true if files may move.
    pub(crate) fn is_on(&self) -> bool {
        self.files.is_enabled() && !self.is_off.load(Ordering::Acquire)
    }

    /// Keeps files from becoming cold or local until the result is dropped.
    pub(crate) fn keep_files_in_place(&self) -> Option<MutexGuard<'_, ()>> {
        self.files.is_enabled().then(|| self.switch.lock())
    }

    /// Returns a number that was never returned before, here or elsewhere. The time counts, too, because a clone of a
    /// running machine has the same seed.
    pub(super) fn random(&self) -> u128 {
        let own =
            [self.drawn.fetch_add(1, Ordering::Relaxed), self.files.clock.monotonic().as_nanos() as u64];
        xxh3_128(&self.seeds.iter().chain(&own).flat_map(|number| number.to_le_bytes()).collect::<Vec<_>>())
    }

    /// Chooses a new object. The caller records it as reserved.
    pub(super) fn new_object(&self) -> ObjectReservation {
        let object = self.random();
        self.uploading.lock().insert(object, true);
        ObjectReservation { object, needs_deletion: false, uploading: self.uploading.clone() }
    }

    /// Returns the edits for the objects of moves that have failed. No file has ever used them.
    ///
    /// Those of this process are forgotten: if an upload has created one, a listing finds it as an unknown object. Those
    /// of earlier processes, and those whose deletion has failed, are released: no listing shows what an unfinished upload
    /// has left in a directory. On value disks all are released, because unknown objects stay there for long.
    pub(super) fn edits_for_abandoned(&self, state: &ManifestState) -> Vec<Edit> {
        let mut uploading = self.uploading.lock();
        uploading.retain(|object, is_running| {
            *is_running || state.cold.state_of(*object) == ColdObjectState::Reserved
        });
        let edit = |object| match uploading.get(&object) {
            Some(true) => None,
            Some(false) if !self.profile.fails_in_parts => {
                Some(Edit::ColdObject { object, state: ColdObjectState::Gone })
            }
            _ => Some(self.release(object)),
        };
        state.cold.reserved().filter_map(edit).collect()
    }

    /// Returns the edit that releases an object now.
    pub(super) fn release(&self, object: u128) -> Edit {
        Edit::ColdObject {
            object,
            state: ColdObjectState::Released { unix_s: self.files.clock.unix_ms() / 1000 },
        }
    }
}

/// Returns the edits that make the manifest forget those of these objects that are still released.
pub(super) fn edits_for_deleted(state: &ManifestState, objects: impl Iterator<Item = u128>) -> Vec<Edit> {
    let is_released =
        |object: &u128| matches!(state.cold.state_of(*object), ColdObjectState::Released { .. });
    objects
        .filter(is_released)
        .map(|object| Edit::ColdObject { object, state: ColdObjectState::Gone })
        .collect()
}
