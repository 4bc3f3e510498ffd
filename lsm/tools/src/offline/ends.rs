//! Finds the lost end of a manifest or a log. Each looks whole alone, but records how far the other one was durable.

use std::path::Path;

use kv_lsm::StoreError;
use kv_lsm::raw::{later_change_set, segment_input};
use kv_manifest::ManifestState;
use kv_manifest::names::{self, FileName};
use kv_vfs::Vfs;
use kv_vlog::{SalvageFile, SegmentDescriptor, SegmentInspector};

use super::replayed::is_loss;

/// Returns the newest change-set that a segment records as durable, if `state` ends before it. The manifest has then lost
/// its end, unless a running node has appended to it since it was read.
///
/// # Errors
/// A read has failed, but not because of damage.
#[doc(hidden)]
pub fn change_set_after(vfs: &dyn Vfs, dir: &Path, state: &ManifestState) -> Result<Option<u64>, StoreError> {
    let is_orphan = |name: &str| matches!(names::parse(name), Some(FileName::Segment(file)) if state.owner_of(file).is_none());
    let files = vfs.list(dir)?;
    let orphans = files.iter().filter(|file| !file.is_dir && is_orphan(&file.name));
    let in_orphans = orphans.map(|orphan| later_change_set(vfs, dir, state, &orphan.name));
    // All groups of a sealed segment are older than the change-set that has sealed it.
    let in_open = open_segment(dir, state).map(|segment| -> Result<_, StoreError> {
        let file = SalvageFile::open(vfs, &segment.path)?;
        Ok(file.header().is_ok_and(|header| header.identity == segment.identity).then(|| file.change_set()))
    });
    let mut newest = None;
    for found in in_orphans.chain(in_open).filter(|found| !found.as_ref().is_err_and(is_loss)) {
        newest = newest.max(found?);
    }
    Ok(newest.filter(|number| *number > state.number))
}

/// Returns a message if a log with this last entry ends before the tables do.
pub(super) fn missing_entries(state: &ManifestState, last_index: Option<u64>) -> Option<String> {
    let flushed = state.flushed.as_ref().map(|at| at.index).filter(|flushed| last_index < Some(*flushed))?;
    let end = last_index.map_or_else(|| "is empty".into(), |last| format!("ends at entry {last}"));
    Some(format!("the log {end}, but entries up to {flushed} are in tables: segments lost their end"))
}

/// Returns [`kv_vlog::Recovered::torn`] for a log that recovery refuses.
pub(super) fn torn_write(vfs: &dyn Vfs, dir: &Path, state: &ManifestState) -> Option<String> {
    let segment = open_segment(dir, state)?;
    let mut inspector = SegmentInspector::open(vfs, &segment.path, Some(&segment)).ok()?;
    while inspector.next_group().ok()?.is_some() {}
    let file = names::segment_name(segment.identity.file);
    inspector.torn().map(|why| format!("{file}, offset {}: {why}", inspector.end()))
}

/// Returns the newest segment of the log, unless it is sealed.
fn open_segment(dir: &Path, state: &ManifestState) -> Option<SegmentDescriptor> {
    let open = state.segments.values().rfind(|segment| segment.sealed.is_none())?;
    Some(segment_input(dir, state, open))
}
