//! Disk space that GC can still free.

use super::{FileDecision, Plan, Priority};
use crate::error::StoreError;
use crate::store::Store;

/// Returns the bytes that urgent GC would free; 0 if it is off or paused. GC leaves garbage alone while the disk has space, so
/// on a well-filled disk this is most of the space that a transfer can use.
///
/// # Errors
/// The free disk space cannot be read.
pub fn freeable_bytes(store: &Store) -> Result<u64, StoreError> {
    let options = store.options();
    if !options.gc.automatic || store.gc_is_paused() {
        return Ok(0);
    }
    let report = store.gc_report(Priority::Emergency)?;
    let decided = report.candidates.iter().zip(&report.decision.verdicts);
    let collectable =
        decided.filter(|(_, (_, verdict))| matches!(verdict, FileDecision::Chosen | FileDecision::Waiting));
    let gains = collectable
        .map(|(file, _)| Plan::of([&file.usage], options.group_bytes_max.into()).reclaimed_bytes());
    Ok(gains.map(|bytes| u64::try_from(bytes).unwrap_or(0)).sum())
}
