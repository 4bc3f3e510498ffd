//! Ages of local files, and the counts of their reads. The files that are read least move first.

use std::collections::BTreeMap;
use std::time::Duration;

use super::options::DAY;
use super::state::FileHistory;
use crate::gc::{Eligibility, eligibility};
use crate::store::StoreInner;

/// Keeps the [`FileHistory`] of each local file current.
pub(super) struct FileHistories {
    /// Next monotonic time at which the counts of reads are halved.
    halve_at: Duration,
}

impl FileHistories {
    pub(super) fn new(now: Duration) -> Self {
        Self { halve_at: now + DAY }
    }

    /// Updates the ages and the counts of reads of the local files that are complete.
    pub(super) fn update(&mut self, store: &StoreInner, now: Duration) {
        let StoreInner { manifest, cold, log, clock, .. } = store;
        let halvings = u32::from(now >= self.halve_at);
        self.halve_at += halvings * DAY;
        let owners: Vec<(u64, u64)> = manifest.with_state(|state| {
            let complete =
                state.local_owners().filter(|owner| eligibility(state, owner) == Eligibility::Complete);
            complete.map(|owner| (owner.file, owner.segment)).collect()
        });
        let before = cold.notes.lock().local.clone();
        let history = |(file, segment): (u64, u64)| {
            let history = before.get(&file).copied().unwrap_or_else(|| {
                let modified = cold.files.vfs.modified_ms(&cold.files.segment_path(file)).ok().flatten();
                let written_ms = modified.unwrap_or(u64::MAX).min(clock.unix_ms());
                FileHistory { written_ms, reads: 0, short_bytes: None }
            });
            let new_reads = log.value_reader(segment).map_or(0, |reader| reader.take_reads());
            (file, FileHistory { reads: (history.reads >> halvings) + new_reads, ..history })
        };
        let local: BTreeMap<_, _> = owners.into_iter().map(history).collect();
        cold.notes.lock().local = local;
    }
}
