//! Disk space of a group: how many live bytes it can have, and how many more a move may bring.
//!
//! Free space would mislead the planner: a move thins many files, and their space returns only later. The size of the disk would,
//! too: other files, the reserve and past revisions may fill most of it. So each group measures its *usable* bytes:
//!
//! `usable = free space + data directory - reserve - past revisions`
//!
//! With value disks, the free space is the margin of puts, and their files count like those of the data directory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use kv_api::KvError;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::group::OwnGroup;
use super::wire::GroupReport;
use crate::value_disks::used_bytes;

/// Share of the usable bytes that moves leave to the clients of their target.
const HEADROOM_SHARE: u64 = 10;
/// Time between two measurements, and the number of them of which the highest counts. Other members report late, so they seem to
/// have less space while GC frees some.
const MEASUREMENTS: (Duration, usize) = (Duration::from_secs(1), 5);

/// Measurements of the own group.
pub(super) struct GroupSpace {
    group: Arc<OwnGroup>,
    /// Times and usable bytes, the newest first.
    measured: Mutex<VecDeque<(Instant, u64)>>,
    cold_bytes: AtomicU64,
}

impl GroupSpace {
    pub(super) fn new(group: Arc<OwnGroup>) -> Self {
        Self { group, measured: Mutex::default(), cold_bytes: AtomicU64::new(0) }
    }

    /// Returns the bytes that the member with the least free space can take now.
    pub(super) fn free_bytes(&self) -> u64 {
        let (_, reserve) = self.group.disk().bytes();
        self.least_available(self.group.disk().reported_free_bytes()).saturating_sub(reserve)
    }

    fn least_available(&self, own: u64) -> u64 {
        let figures = self.group.raft().facts().figures().into_values();
        figures.filter_map(|figures| figures?.free_bytes).fold(own, u64::min)
    }

    pub(super) fn usable_bytes(&self) -> Option<u64> {
        self.measured.lock().iter().map(|(_, bytes)| *bytes).max()
    }

    /// Returns the live bytes in object storage, as last measured.
    pub(super) fn cold_bytes(&self) -> u64 {
        self.cold_bytes.load(Relaxed)
    }

    /// `past_bytes`: disk space of the past revisions of the owned keys.
    pub(super) async fn measure_if_due(&self, past_bytes: u64) -> Result<(), KvError> {
        if self.measured.lock().front().is_some_and(|(at, _)| at.elapsed() < MEASUREMENTS.0) {
            return Ok(());
        }
        let (space, stats) = self.group.read(|store| Ok((store.disk_space()?, store.stats()?))).await?;
        let margin = self.group.disk().margin();
        self.cold_bytes.store(if margin.is_some() { 0 } else { stats.cold_live_bytes }, Relaxed);
        let used = stats.disk_bytes + used_bytes(self.group.store());
        // The reserve file counts both as available and as a file.
        let kept = space.reserve_bytes + self.group.disk().reserve_file_bytes() + past_bytes;
        let usable = self
            .least_available(margin.unwrap_or(space.available_bytes))
            .saturating_add(used)
            .saturating_sub(kept);
        let mut measured = self.measured.lock();
        measured.retain(|(at, _)| at.elapsed() < 2 * MEASUREMENTS.0 * MEASUREMENTS.1 as u32);
        measured.push_front((Instant::now(), usable));
        measured.truncate(MEASUREMENTS.1);
        Ok(())
    }

    /// Ends a move to this group that has been larger than its count, or for whose space clients compete.
    pub(super) fn check_headroom(&self) -> Result<(), KvError> {
        let free = self.free_bytes();
        let least = self.usable_bytes().unwrap_or(0) / HEADROOM_SHARE / 2;
        if free >= least {
            return Ok(());
        }
        Err(KvError::failed(format!(
            "it keeps its last {} MiB for its clients: add a group, or free space",
            free >> 20
        )))
    }
}

impl GroupReport {
    /// Returns the live bytes with which the group would refuse puts.
    pub(super) fn usable_bytes(&self) -> u64 {
        self.usable_bytes
            .unwrap_or(self.status.live_bytes.unwrap_or(0).saturating_add(self.status.free_bytes))
    }

    /// Returns the bytes that moves may bring, once GC has freed all garbage.
    pub(super) fn space_for_moves(&self) -> u64 {
        let unused = self.status.live_bytes.map(|live| self.usable_bytes().saturating_sub(live));
        unused.unwrap_or(self.status.free_bytes).saturating_sub(self.usable_bytes() / HEADROOM_SHARE)
    }

    /// Returns the bytes that the next move may bring.
    pub(super) fn space_for_next_move(&self) -> u64 {
        self.space_for_moves()
            .min(self.status.free_bytes.saturating_sub(self.usable_bytes() / HEADROOM_SHARE))
    }
}
