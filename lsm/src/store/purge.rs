//! Purges the beginning of the log, drops segments that are no longer needed, and limits the recycled files.

use std::collections::BTreeSet;
use std::sync::Arc;

use kv_manifest::{CrossCheck, Edit, ManifestState, SegmentMeta, names};
use kv_vfs::planted_bug;
use kv_vlog::{FileRecycler, Position, RecyclableFile};

use super::manifest::{SharedManifest, to_manifest};
use super::pins::{ObsoleteFile, PendingDeletion};
use super::tree::LsmTree;
use super::{Store, StoreInner};
use crate::error::StoreError;
use crate::gc::{DiskUsage, Eligibility, Priority, eligibility, priority};

impl Store {
    /// Purges log entries up to and including `at`. Durable on return. Values that tables point to stay. Does
    /// nothing if these entries were purged before.
    ///
    /// # Errors
    /// [`StoreError::NotFlushed`] if an entry up to `at` is not in tables: only the log holds it.
    pub fn purge(&self, at: Position) -> Result<(), StoreError> {
        purge(&self.shared, at)
    }

    /// Returns the entry up to which the log can be purged, so that at least `keep_bytes` of it stay. The
    /// entry is flushed, and the last one of a complete segment. `None` if there is nothing to purge.
    #[must_use]
    pub fn purge_candidate(&self, keep_bytes: u64) -> Option<Position> {
        self.purge_candidate_below(u64::MAX, keep_bytes)
    }

    /// Does the same as [`Self::purge_candidate`], but also keeps all entries from `next` on.
    #[must_use]
    pub fn purge_candidate_below(&self, next: u64, keep_bytes: u64) -> Option<Position> {
        let last = next.checked_sub(1)?;
        self.log().purge_boundary(self.flushed()?.index.min(last), keep_bytes)
    }
}

/// Purges log entries up to and including `at`, which must be flushed. Does nothing if they were purged before.
fn purge(shared: &StoreInner, at: Position) -> Result<(), StoreError> {
    let _file_set = shared.file_set_lock.lock();
    shared.check()?;
    let StoreInner { tree, manifest, log, .. } = shared;
    if log.state().purged.is_some_and(|purged| purged.index >= at.index) {
        return Ok(());
    }
    let flushed = *tree.flushed.lock();
    if flushed.is_none_or(|flushed| flushed.index < at.index) {
        return Err(StoreError::NotFlushed { index: at.index, flushed: flushed.map(|at| at.index) });
    }
    // The term must match, too: otherwise `at` names an entry that this log does not have. `term_starts`
    // begins with the entry at its first argument.
    let held = log.term_starts(at.index, at.index);
    if held.first() != Some(&at) {
        return Err(StoreError::Invalid(format!(
            "the log holds {held:?} where it is to be purged up to {at:?}"
        )));
    }
    // Record the new purge floor before the log uses it. In the other order, recovery after a crash in
    // between would find purged entries again, and groups that rely on a floor that is not recorded.
    if planted_bug::is("purge not recorded") {
        log.purge(at);
        return Ok(());
    }
    let edits = vec![Edit::PurgeFloor(to_manifest(at))];
    manifest.commit("purge", edits).inspect_err(|error| shared.poison(error))?;
    log.purge(at);
    tree.keeper.forget_flushed_results(at.index, &tree.options);
    drop_segments_locked(shared)?;
    // GC can now collect the segments of purged entries.
    shared.wake_collector_if_urgent();
    shared.cold.workers.wake_planner();
    Ok(())
}

/// Purges the log so that at least `keep_bytes` of it stay.
pub(crate) fn purge_to_keep(shared: &StoreInner, keep_bytes: u64) -> Result<(), StoreError> {
    let Some(flushed) = *shared.tree.flushed.lock() else { return Ok(()) };
    match shared.log.purge_boundary(flushed.index, keep_bytes) {
        Some(at) => purge(shared, at),
        None => Ok(()),
    }
}

/// Drops the segments that are no longer needed.
pub(crate) fn drop_segments(shared: &StoreInner) -> Result<(), StoreError> {
    let _file_set = shared.file_set_lock.lock();
    drop_segments_locked(shared)
}

/// Drops the segments that are no longer needed: all their entries are purged, recovery does not read them,
/// and no table points to them. Memtables point into such segments only with [taken pointers](super::taken_pointers).
///
/// The caller holds `StoreInner::file_set_lock`.
pub(crate) fn drop_segments_locked(shared: &StoreInner) -> Result<(), StoreError> {
    let StoreInner { tree, manifest, .. } = shared;
    let mut kept = tree.taken_pointers.segments();
    kept.extend(shared.gc_state.reservations.new_segments());
    let dead = manifest.with_state(|state| dead_segments(state, &kept));
    if dead.is_empty() {
        return Ok(());
    }
    if planted_bug::is("segment files removed before the manifest drops them") {
        let owned = dead.iter().filter(|dead| dead.is_owner);
        let mut paths = owned.map(|dead| tree.dir.join(names::segment_name(dead.file)));
        paths.try_for_each(|path| tree.vfs.remove(&path))?;
    }
    // Record the drop before the files are deleted: a crash in between leaves orphans.
    let edits = dead.iter().map(|segment| Edit::DropSegment { segment: segment.segment }).collect();
    manifest.commit("drop", edits).inspect_err(|error| shared.poison(error))?;
    shared.gc_state.forget_damage(&dead.iter().filter(|dead| dead.is_owner).map(|dead| dead.file).collect());
    shared.gc_state.lost_values.forget(dead.iter().map(|dead| dead.segment));
    let deletions = dead.into_iter().map(|DeadSegment { segment, file, is_owner, bytes }| {
        let path = || tree.dir.join(names::segment_name(file));
        let bytes = if shared.cold.files.is_cold(file) { 0 } else { bytes };
        let obsolete = is_owner.then(|| ObsoleteFile { path: path(), number: file, bytes });
        PendingDeletion::new(&shared.log, &shared.gc_state.obsolete_files, vec![(segment, file)], obsolete)
    });
    let deletions = deletions.collect();
    tree.update_view(|view| view.pin = view.pin.attach_deletions(deletions));
    Ok(())
}

/// A segment that is no longer needed.
#[derive(Debug, PartialEq, Eq)]
struct DeadSegment {
    segment: u64,
    file: u64,
    /// True if the segment owns its file, which is then deleted, too.
    is_owner: bool,
    /// Bytes in use in the file; 0 if the segment does not own it.
    bytes: u64,
}

/// Returns the segments that the manifest shows to be no longer needed. Memtables point to those in `taken`.
fn dead_segments(state: &ManifestState, taken: &BTreeSet<u64>) -> Vec<DeadSegment> {
    let is_dead = |segment: &&SegmentMeta| is_dead(state, taken, segment);
    let describe = |segment: &SegmentMeta| DeadSegment {
        segment: segment.segment,
        file: segment.file,
        is_owner: !segment.remapped,
        bytes: segment.sealed.as_ref().filter(|_| !segment.remapped).map_or(0, |info| info.end),
    };
    state.unreferenced_segments().filter(is_dead).map(describe).collect()
}

fn is_dead(state: &ManifestState, taken: &BTreeSet<u64>, segment: &SegmentMeta) -> bool {
    let is_named = |segment: &SegmentMeta| {
        state.tables_pointing_to(segment.segment) > 0 || taken.contains(&segment.segment)
    };
    if segment.remapped {
        return !is_named(segment);
    }
    // GC may have moved values of other segments into the file that this segment owns.
    let is_referenced = is_named(segment) || state.segments_in(segment.file).any(is_named);
    // `Complete` also means that all entries are purged, and that recovery does not read the segment.
    eligibility(state, segment) == Eligibility::Complete && !is_referenced
}

/// Opens the pool of recycled files, with the files that an earlier process has left.
///
/// The files can be overwritten at once: a file gets its `.free` name only after the change-set that dropped
/// it is durable.
pub(crate) fn open_pool(
    tree: &LsmTree,
    manifest: &SharedManifest,
    found: &CrossCheck,
) -> Result<Arc<FileRecycler>, StoreError> {
    let pool = FileRecycler::new(tree.vfs.clone());
    pool.set_bytes_max(bytes_max(tree, manifest)?);
    let file = |&(number, bytes): &(u64, u64)| RecyclableFile {
        path: tree.dir.join(names::recycled_name(number)),
        bytes,
    };
    pool.adopt(found.recycled.iter().map(file));
    Ok(pool)
}

impl StoreInner {
    /// Updates the limit for recycled files. An idle store keeps only what fits into the disk space that its
    /// directory should use.
    pub(crate) fn limit_recycled_files(&self, usage: Option<&DiskUsage>) -> Result<(), StoreError> {
        let idle_usage = usage.filter(|_| self.is_idle());
        let headroom = idle_usage.map_or(u64::MAX, |usage| usage.idle_headroom_bytes(&self.tree.options.gc));
        self.log.recycler().set_bytes_max(bytes_max(&self.tree, &self.manifest)?.min(headroom));
        Ok(())
    }
}

/// Returns the bytes of recycled files to keep: none while GC is short of disk space, or while a server is
/// about to refuse writes.
fn bytes_max(tree: &LsmTree, manifest: &SharedManifest) -> Result<u64, StoreError> {
    let (options, live_bytes) = (&tree.options, manifest.live_bytes());
    let limits = options.gc_limits(live_bytes, tree.vfs.space(&tree.dir)?);
    let is_short = priority(&options.gc, &limits) == Priority::Emergency
        || limits.available_bytes / 2 < limits.write_reserve_bytes(&options.gc);
    Ok(if is_short {
        0
    } else {
        options.recycled_bytes_for(manifest.local_live_bytes(), tree.padding_bytes())
    })
}

#[cfg(test)]
mod tests {
    use kv_manifest::{SegmentRef, TableMeta};

    use super::*;

    #[test]
    fn a_segment_is_dead_when_no_table_points_into_its_file() {
        let clock = std::sync::Arc::new(kv_vfs::ManualClock::default());
        let identity = kv_manifest::Identity::default();
        let vfs = std::sync::Arc::new(kv_vfs::MemVfs::new());
        let mut manifest =
            kv_manifest::Manifest::create(vfs, clock, std::path::Path::new("/"), identity).unwrap();
        let values = |segment, file| Edit::AddValueSegment {
            segment,
            file,
            generation: 0,
            epoch: 0,
            end: 4096,
            values: 1,
            value_bytes: 50,
        };
        // Table 12 points to segment 1, and no table points to segment 2.
        let refs = vec![SegmentRef { segment: 1, count: 1, bytes: 50 }];
        let table = Edit::AddTable(TableMeta { id: 12, entries: 1, refs, ..TableMeta::default() });
        manifest.append("test", vec![Edit::NextFile(20), values(1, 10), values(2, 11), table]).unwrap();
        let owner = |segment, file| DeadSegment { segment, file, is_owner: true, bytes: 4096 };
        let moved = |segment, file| DeadSegment { segment, file, is_owner: false, bytes: 0 };
        assert_eq!(dead_segments(manifest.state(), &[].into()), [owner(2, 11)]);
        // Segments 1 and 2 are moved into the file of segment 3, which stays because a table points to
        // segment 1.
        let remap = |segment| Edit::RemapSegment { segment, file: 13 };
        manifest.append("test", vec![values(3, 13), remap(1), remap(2)]).unwrap();
        assert_eq!(dead_segments(manifest.state(), &[].into()), [moved(2, 13)]);
        manifest.append("test", vec![Edit::RemoveTable { id: 12 }]).unwrap();
        assert_eq!(dead_segments(manifest.state(), &[].into()), [moved(1, 13), moved(2, 13), owner(3, 13)]);
        // The manifest accepts that all three are dropped.
        let drops = [1, 2, 3].map(|segment| Edit::DropSegment { segment });
        manifest.append("test", drops.to_vec()).unwrap();
    }
}
