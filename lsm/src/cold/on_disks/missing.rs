//! Cold files whose objects no disk has: follows the changes of the set, and sums these files up.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_disks::{DiskSet, Presence};
use kv_manifest::names;
use kv_manifest::object_names::object_name;

use super::state::MissingFiles;
use crate::cold::backoff::pause_for;
use crate::store::{Store, StoreInner};

/// Time between two passes over all files, for each file.
const PAUSE_PER_FILE: Duration = Duration::from_micros(20);
/// Time from a pass to its repetition. A read that has failed just before a disk returned has ended by then.
const REPEAT_AFTER: Duration = Duration::from_secs(1);
/// Up to so many missing files are summed up for each call.
const SUMMED_FILES_MAX: usize = 1_000;
/// Time for which the sum of more files is used, for each of them.
const SUM_AGE_PER_FILE: Duration = Duration::from_micros(100);

/// Returns the cold files whose objects are missing. Uses no disk. A sum of over 1,000 files may be some seconds old.
#[must_use]
pub fn missing(store: &Store) -> MissingFiles {
    let StoreInner { cold, manifest, clock, .. } = &*store.shared;
    let count = cold.files.index.lock().lost().len();
    if count == 0 {
        return MissingFiles::default();
    }
    let now = clock.monotonic();
    let (last, outdated_at) = *cold.on_disks.missing.0.lock();
    if count > SUMMED_FILES_MAX && now < outdated_at {
        return last;
    }
    let lost: Vec<u64> = cold.files.index.lock().lost().collect();
    let parts = manifest.parts.last();
    let mut sum = MissingFiles::default();
    manifest.with_state(|state| {
        // An obsolete file keeps its stub until its last reader has ended.
        for file in lost.into_iter().filter(|file| state.cold.object_of(*file).is_some()) {
            sum.files += 1;
            sum.live_bytes += parts.live_bytes_in(state, file);
        }
    });
    let age_max = if count > SUMMED_FILES_MAX { pause_for(count, SUM_AGE_PER_FILE) } else { Duration::ZERO };
    *cold.on_disks.missing.0.lock() = (sum, now + age_max);
    sum
}

/// Keeps `ColdFile::is_lost` current. All its times are monotonic ones.
#[derive(Debug, Default)]
pub(super) struct LossWatch {
    /// [`DiskSet::changes`] before the last pass.
    changes: Option<u64>,
    /// Earliest time of the next pass.
    next_at: Duration,
    /// Time at which the last pass is repeated.
    repeat_at: Option<Duration>,
}

impl LossWatch {
    /// Compares all files with the set if that has changed.
    pub(super) fn update(&mut self, store: &StoreInner, disks: &DiskSet, now: Duration) {
        let changes = Some(disks.changes());
        let has_changed = changes != self.changes;
        if now < self.next_at || !has_changed && self.repeat_at.is_none_or(|at| now < at) {
            return;
        }
        self.changes = changes;
        self.next_at = now + pause_for(Self::compare(store, disks), PAUSE_PER_FILE);
        self.repeat_at = has_changed.then_some(now + REPEAT_AFTER);
    }

    /// Does one pass, and returns the number of files.
    fn compare(store: &StoreInner, disks: &DiskSet) -> usize {
        let cold = &store.cold;
        let damaged_copies = disks.take_damaged_copies();
        let files = cold.files.all();
        let mut lost = 0;
        let mut found = 0;
        for file in &files {
            let is_lost = match disks.presence(&object_name(cold.home, file.object)) {
                Presence::Readable { bytes } => file.stub.is_ok() && bytes != file.bytes,
                Presence::Missing => true,
                Presence::Unknown => file.is_lost.load(Ordering::Relaxed),
            };
            if is_lost != file.is_lost.load(Ordering::Relaxed) {
                cold.files.index.lock().set_lost(file, is_lost);
                if is_lost {
                    lost += 1;
                } else {
                    found += 1;
                }
            }
            if damaged_copies.contains(&file.object) {
                let name = names::segment_name(file.number);
                store
                    .gc_state
                    .note_damage(&name, &format!("{name}: its retiring disk had unreadable sectors"));
            }
            if let (Err(why), false) = (&file.stub, is_lost) {
                store.gc_state.note_damage(&names::segment_name(file.number), why);
            }
        }
        if lost > 0 {
            tracing::warn!("{lost} files are on no value disk that is there: see `kvadmin disk list`");
        }
        if found > 0 {
            tracing::info!("{found} missing files are on a value disk again");
        }
        files.len()
    }
}
