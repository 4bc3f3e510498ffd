//! Free space of the data directory and its value disks together.
//!
//! ```text
//! free   = free(data directory) + sum over the disks in use of (free - 1 segment)
//! kept   = min(nearly full, max(data directory / 2, reserve for writes)) + 2 segments
//! margin = free - kept
//! ```
//!
//! When the disks are full, the kept space is in the data directory, where GC writes its output. A segment has the length
//! that it would have in an empty data directory, because older files may be so long. A disk on the file system of the data
//! directory adds nothing.

use std::sync::atomic::Ordering;

use kv_disks::{DiskSet, DiskState};
use kv_vfs::Space;

use crate::error::StoreError;
use crate::store::{Store, StoreInner};

/// One measurement of the space. Sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SetSpace {
    /// The data directory.
    pub data: Space,
    /// The margin, and the size of all disks.
    pub whole: Space,
    segment_bytes: u64,
}

impl SetSpace {
    /// Measures the data directory. Takes the space of the value disks from memory.
    pub(crate) fn of(store: &StoreInner, disks: &DiskSet) -> Result<Self, StoreError> {
        let options = &store.tree.options;
        let data = store.tree.vfs.space(&store.tree.dir)?;
        let live_bytes = store.manifest.live_bytes();
        let segment_bytes = options.segment_bytes_for(live_bytes, data.total);
        let nearly_full_bytes = options.nearly_full_bytes(live_bytes, data);
        // A small data directory is always nearly full. The value disks could never use the space that it lacks.
        let for_writes = options.gc_limits(live_bytes, data).write_reserve_bytes(&options.gc);
        let kept = nearly_full_bytes.min(for_writes.max(data.total / 2)).saturating_add(2 * segment_bytes);
        let added = disks.added_space(segment_bytes);
        let whole = Space {
            available: data.available.saturating_add(added.available).saturating_sub(kept),
            total: data.total.saturating_add(added.total),
        };
        Ok(Self { data, whole, segment_bytes })
    }

    /// Returns true if puts are refused, or will be within one segment.
    pub(crate) fn is_full(&self) -> bool {
        self.whole.available < self.segment_bytes
    }

    /// Returns true if a move is possible, and lets more puts in.
    pub(super) fn gains_by_moves(&self, disks: &DiskSet) -> bool {
        self.whole.available > 0 && disks.added_space(self.segment_bytes).available > 0
    }
}

/// Returns the bytes that puts may still use in the data directory and on the value disks together; `None` without value
/// disks. The data directory needs its own reserve, too: see [`Store::disk_space`]. Never waits for a value disk.
///
/// # Errors
/// The free space of the data directory cannot be read.
pub fn put_margin(store: &Store) -> Result<Option<u64>, StoreError> {
    let Some(disks) = &store.shared.cold.files.disks else { return Ok(None) };
    Ok(Some(SetSpace::of(&store.shared, disks)?.whole.available))
}

/// Returns true if any disk takes new objects.
pub(in crate::cold) fn takes_objects(disks: &DiskSet) -> bool {
    disks.disks().iter().any(|disk| disk.state == DiskState::InUse)
}

/// Returns the reason why moves make no space for puts, with the next step.
pub(super) fn why_disks_take_no_file(store: &StoreInner, disks: &DiskSet) -> Option<String> {
    let why = if !store.cold.is_on() {
        "no file moves to a value disk, because all were recalled: restart the node"
    } else if !takes_objects(disks) {
        "no value disk is in use: see `kvadmin disk list`"
    } else if !SetSpace::of(store, disks).ok()?.gains_by_moves(disks) {
        "the value disks that are in use are full: see `kvadmin disk list`, and add one"
    } else if store.cold.workers.has_move_failed() {
        "moves to the value disks fail: see `kvadmin disk list` and `kvadmin cold status`"
    } else if !store.cold.can_free_space.load(Ordering::Acquire) {
        "no further file can move to a value disk: see `kvadmin cold status --files`"
    } else {
        return None;
    };
    Some(why.into())
}
