//! Frees all disk space that a store can give back, on request. The caller runs the steps, and waits between them:
//!
//! ```text
//! begin -> (apply the log) -> compact -> (purge the log) -> collect -> release_space -> obstacles
//! ```
//!
//! Each step covers only what exists at its start, so all of them end while clients write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_manifest::names::{self, FileName};
use parking_lot::Mutex;

use super::decide::{EMERGENCY_RATIO_MIN, FileDecision, IneligibleReason, Priority, garbage_ratio};
use super::usage::Eligibility;
use crate::cold::on_disks::collect_on_request;
use crate::error::StoreError;
use crate::key::Seq;
use crate::range::ScanRange;
use crate::store::{DiskMap, Store, StoreInner};

/// Share of garbage from which a file is expected to be collected. It is above the minimum of GC, which estimates its gain.
pub(crate) const EXPECTED_RATIO_MIN: f64 = 2.0 * EMERGENCY_RATIO_MIN;

/// Reason why disk space stays in use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReclaimObstacle {
    /// The log is not purged.
    Log,
    /// Snapshots from before the start see deleted or overwritten values.
    Snapshots,
    /// A backup or transfer holds the files.
    Held,
    /// Readers of these kinds use obsolete files.
    Readers(String),
    /// The files are damaged.
    Damage,
    /// The disk has no space for the copy of their live values.
    NoSpace,
    /// The files are on value disks, and cannot be read, copied or deleted now.
    ValueDisks,
    /// A checkpoint has hard links to files that the directory no longer has.
    Checkpoint,
    /// Other jobs were using the files.
    Busy,
}

/// One request to free disk space.
#[derive(Debug)]
pub struct SpaceReclaim {
    store: Arc<Store>,
    /// Last entry of the log at the start.
    last_entry: u64,
    /// Newest revision at the start.
    revision: Seq,
    /// Lengths of the segment files that had a second hard link at the start, by their numbers.
    linked: BTreeMap<u64, u64>,
    findings: Mutex<ReclaimFindings>,
}

#[derive(Debug, Default)]
struct ReclaimFindings {
    had_old_snapshot: bool,
    /// Garbage in each file that should be collected, in bytes. `None` before the first collection.
    expected: Option<BTreeMap<u64, u64>>,
    /// Files of other jobs that must end before the next collection.
    awaited: BTreeSet<u64>,
    /// Files that were obsolete after the last collection.
    obsolete: BTreeSet<u64>,
    /// Lengths of the files on value disks at the start, by their objects.
    objects: BTreeMap<u128, u64>,
}

impl SpaceReclaim {
    /// Ends the active segment, so that GC can take it.
    ///
    /// # Errors
    /// The log has failed, or the directory cannot be listed.
    pub fn begin(store: Arc<Store>) -> Result<Self, StoreError> {
        let StoreInner { tree, log, manifest, cold, .. } = &*store.shared;
        log.end_segment()?;
        log.wait_durable()?;
        let mut linked = BTreeMap::new();
        for entry in tree.vfs.list(&tree.dir)? {
            // GC may have deleted the file since the listing.
            if let Some(FileName::Segment(file)) = names::parse(&entry.name)
                && tree.vfs.link_count(&tree.dir.join(&entry.name)).is_ok_and(|links| links > 1)
            {
                linked.insert(file, entry.disk_bytes);
            }
        }
        let objects = manifest.with_state(|state| {
            let on_disks = state.cold.files().filter(|_| cold.files.disks.is_some());
            let length = |file| Some(state.owner_of(file)?.sealed.as_ref()?.end);
            on_disks.filter_map(|(file, object)| Some((object, length(file)?))).collect()
        });
        let findings = Mutex::new(ReclaimFindings { objects, ..ReclaimFindings::default() });
        let last_entry = log.state().last.map_or(0, |last| last.index);
        let revision = tree.newest_read_point().seq;
        Ok(Self { store, last_entry, revision, linked, findings })
    }

    /// Returns the entry that must be applied before [`Self::compact`], and purged before [`Self::collect`].
    #[must_use]
    pub fn last_entry(&self) -> u64 {
        self.last_entry
    }

    /// Returns true if a snapshot from before the start is open. A compaction keeps the values that it sees.
    #[must_use]
    pub fn has_old_snapshot(&self) -> bool {
        self.store.shared.tree.oldest_snapshot().is_some_and(|oldest| oldest.seq < self.revision)
    }

    /// Flushes and compacts all keys.
    ///
    /// # Errors
    /// Those of [`Store::compact_range`].
    pub fn compact(&self) -> Result<(), StoreError> {
        let had_old_snapshot = self.has_old_snapshot();
        self.store.compact_range(&ScanRange::default())?;
        self.store.advance_replay_position("reclaim")?;
        let mut findings = self.findings.lock();
        findings.had_old_snapshot = had_old_snapshot;
        // A job that began before the compaction copies values that are garbage now.
        findings.awaited = self.store.shared.gc_state.reservations.reserved();
        Ok(())
    }

    /// Returns true while other jobs have files that the next [`Self::collect`] should see.
    #[must_use]
    pub fn awaits_jobs(&self) -> bool {
        !self.findings.lock().awaited.is_disjoint(&self.store.shared.gc_state.reservations.reserved())
    }

    /// Collects the files in the data directory and on value disks. Returns false if other jobs had some of them.
    ///
    /// # Errors
    /// Those of [`Store::gc_run`].
    pub fn collect(&self) -> Result<bool, StoreError> {
        let shared = &self.store.shared;
        if self.findings.lock().expected.is_none() {
            let expected = self.files_with_garbage()?;
            self.findings.lock().expected = Some(expected);
        }
        self.store.gc_run()?;
        collect_on_request(&self.store)?;
        let mut awaited = shared.gc_state.reservations.reserved();
        let obsolete = self.obsolete_files().collect();
        let mut findings = self.findings.lock();
        awaited.retain(|file| findings.expected.as_ref().is_some_and(|files| files.contains_key(file)));
        (findings.awaited, findings.obsolete) = (awaited, obsolete);
        Ok(findings.awaited.is_empty())
    }

    fn files_with_garbage(&self) -> Result<BTreeMap<u64, u64>, StoreError> {
        let StoreInner { tree, manifest, cold, .. } = &*self.store.shared;
        let limits = tree.options.gc_limits(manifest.live_bytes(), tree.vfs.space(&tree.dir)?);
        let files = self.store.gc_report(Priority::Emergency)?.candidates.into_iter();
        let garbage = files.map(|file| file.usage).filter_map(|usage| {
            let is_covered = match usage.standing {
                Eligibility::Active => false,
                Eligibility::AboveFloor { last_index } => last_index <= self.last_entry,
                _ => cold.files.disks.is_some() || !cold.files.is_cold(usage.file),
            };
            let ratio = garbage_ratio(&usage, &limits);
            let bytes = (ratio * usage.file_bytes as f64) as u64;
            (is_covered && ratio >= EXPECTED_RATIO_MIN).then_some((usage.file, bytes))
        });
        Ok(garbage.collect())
    }

    fn obsolete_files(&self) -> impl Iterator<Item = u64> + use<> {
        let StoreInner { tree, gc_state, .. } = &*self.store.shared;
        let files = gc_state.obsolete_files.files(&tree.view().pin);
        files.into_iter().map(|file| file.file)
    }

    /// Returns true while readers use files that were obsolete after the last collection.
    #[must_use]
    pub fn awaits_readers(&self) -> bool {
        let still_read: BTreeSet<u64> = self.obsolete_files().collect();
        !self.findings.lock().obsolete.is_disjoint(&still_read)
    }

    /// Returns the bytes that were not freed, by their reason. `map` is that of a new census.
    ///
    /// # Errors
    /// The free disk space cannot be read.
    pub fn obstacles(&self, map: &DiskMap) -> Result<BTreeMap<ReclaimObstacle, u64>, StoreError> {
        let StoreInner { manifest, cold, gc_state, .. } = &*self.store.shared;
        let report = self.store.gc_report(Priority::Emergency)?;
        let findings = self.findings.lock();
        let mut obstacles = BTreeMap::new();
        let mut add = |obstacle, bytes: u64| *obstacles.entry(obstacle).or_default() += bytes;
        for (file, decision) in &report.decision.verdicts {
            let Some(bytes) = findings.expected.as_ref().and_then(|files| files.get(file)) else { continue };
            let obstacle = match decision {
                FileDecision::BelowRatio { .. } | FileDecision::NothingGained => continue,
                FileDecision::Needed(_) => ReclaimObstacle::Log,
                FileDecision::NoRoom { .. } => ReclaimObstacle::NoSpace,
                FileDecision::Obstacle(IneligibleReason::Damaged(_)) => ReclaimObstacle::Damage,
                FileDecision::Obstacle(IneligibleReason::Cold) if cold.files.disks.is_none() => continue,
                FileDecision::Obstacle(IneligibleReason::Cold) => ReclaimObstacle::ValueDisks,
                FileDecision::Obstacle(IneligibleReason::Claimed)
                    if !gc_state.reservations.is_reserved(*file) =>
                {
                    ReclaimObstacle::Held
                }
                _ => ReclaimObstacle::Busy,
            };
            add(obstacle, *bytes);
        }
        for file in report.held.iter().filter(|file| findings.obsolete.contains(&file.file)) {
            let kinds: Vec<&str> = file.by.iter().map(|(owner, _)| owner.name()).collect();
            let kinds = if kinds.is_empty() { "downloads".to_owned() } else { kinds.join(" and ") };
            add(ReclaimObstacle::Readers(kinds), file.bytes);
        }
        if findings.had_old_snapshot {
            add(ReclaimObstacle::Snapshots, map.reclaimable(cold.files.disks.is_some()).uncompacted_bytes);
        }
        manifest.with_state(|state| {
            let unlinked = self.linked.iter().filter(|(file, _)| state.owner_of(**file).is_none());
            add(ReclaimObstacle::Checkpoint, unlinked.map(|(_, bytes)| bytes).sum());
            let undeleted = state.cold.released().filter_map(|object| findings.objects.get(&object));
            add(ReclaimObstacle::ValueDisks, undeleted.sum());
        });
        Ok(obstacles)
    }
}

/// Deletes the recycled files. Returns true once the disk has the space of all obsolete files, except for those that scans,
/// backups or downloads keep. Does not wait.
///
/// # Errors
/// The free disk space cannot be read.
pub fn release_space(store: &Store) -> Result<bool, StoreError> {
    let StoreInner { tree, log, gc_state, deletion_pacer, .. } = &*store.shared;
    // In the order in which a file passes the states, so that none slips through between two checks.
    let downloaded = gc_state.obsolete_files.holders();
    let obsolete = gc_state.obsolete_files.files(&tree.view().pin);
    let has_short_read =
        obsolete.iter().any(|file| file.by.is_empty() && !downloaded.contains_key(&file.file));
    log.recycler().set_bytes_max(0);
    let disk_usage = None;
    store.shared.limit_recycled_files(disk_usage)?;
    Ok(!has_short_read && deletion_pacer.bytes() == 0)
}
