//! Collects the file of one segment on request.

use super::decide::{FileDecision, IneligibleReason, Priority, decide_on_request};
use super::worker::GcRun;
use crate::error::StoreError;
use crate::store::{Store, StoreInner};

/// Collects the file that has the values of a segment, whatever its garbage and its age are. The inner error is the reason why
/// GC cannot take it now.
///
/// # Errors
/// [`StoreError::Invalid`] if there is no such segment; those of [`Store::collect`].
pub fn collect_segment(store: &Store, segment: u64) -> Result<Result<GcRun, FileDecision>, StoreError> {
    let StoreInner { tree, manifest, .. } = &*store.shared;
    let mut files = store.gc_report(Priority::Emergency)?.candidates.into_iter();
    let Some(mut file) = files.find(|file| file.usage.segments.contains(&segment)) else {
        return Err(StoreError::Invalid(format!("there is no segment {segment}: see `kvadmin vlog list`")));
    };
    // The report leaves this obstacle out for a file with little garbage.
    if !tree.view().pin.holds().owners_of(&file.usage.segments).is_empty() {
        file.obstacle.get_or_insert(IneligibleReason::Claimed);
    }
    let limits = tree.options.gc_limits(manifest.live_bytes(), tree.vfs.space(&tree.dir)?);
    match decide_on_request(&file, &tree.options.gc, &limits) {
        Ok(plan) => Ok(Ok(GcRun { done: store.collect(&plan.files)?, plan })),
        Err(reason) => Ok(Err(reason)),
    }
}
