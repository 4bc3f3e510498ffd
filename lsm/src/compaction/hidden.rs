//! Makes garbage visible to value GC while clients write.
//!
//! GC frees a value only after a merge has dropped the pointer to it. Few writes can hide terabytes, and fill neither a
//! memtable nor a level. So two more rules start flushes and merges:
//! - The estimate of deleted and expired bytes exceeds `garbage_percent` of the data.
//! - A version has waited for the [`MergeDeadline`]. The estimate uses the mean size, and so misses the largest values.

use std::time::Duration;

use crate::store::StoreInner;
use crate::store::view::TreeView;

/// Shortest time after which a version is merged into the deepest level.
pub(crate) const MERGE_PERIOD_MIN: Duration = Duration::from_secs(60);
/// The period has one second for so many bytes of tables, because its merges may rewrite all tables.
const TABLE_BYTES_PER_SECOND: u64 = 1 << 20;

/// Decides which memtables and tables have waited long enough for their merge into the deepest level.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MergeDeadline {
    /// Monotonic time of the newest versions that are due; `None` in the first period of the clock.
    due_since: Option<Duration>,
    opened_at: Duration,
}

impl MergeDeadline {
    pub(crate) fn of(store: &StoreInner, view: &TreeView) -> Self {
        let table_bytes: u64 = view.tables.iter().map(|table| table.meta.bytes).sum();
        let period = MERGE_PERIOD_MIN.max(Duration::from_secs(table_bytes / TABLE_BYTES_PER_SECOND));
        Self { due_since: store.clock.monotonic().checked_sub(period), opened_at: store.opened_at }
    }

    /// Returns true if versions of this monotonic time are due. Those of an earlier process (`None`) count from the
    /// start of this one: otherwise each start would rewrite all tables.
    pub(crate) fn has_passed_for(&self, since: Option<Duration>) -> bool {
        self.due_since.is_some_and(|due| since.unwrap_or(self.opened_at) <= due)
    }
}

/// Returns true if the active memtable must be flushed, so that merges find garbage. It began at `since`.
pub(crate) fn memtable_hides_garbage(store: &StoreInner, since: Option<Duration>) -> bool {
    let (tree, view) = (&store.tree, store.tree.view());
    // Merges judge expiry by the log time of the last flush.
    let flushed = store.picker_input_at(&view, tree.durable_time());
    let current = store.picker_input_at(&view, tree.newest_read_point().time);
    let newly_expired = current.expired_bytes().saturating_sub(flushed.expired_bytes());
    if MergeDeadline::of(store, &view).has_passed_for(since) {
        return newly_expired > 0 || !view.active.is_empty();
    }
    let revealed =
        view.active.tombstones().saturating_mul(flushed.mean_entry()).saturating_add(newly_expired);
    let age = store.clock.monotonic().saturating_sub(since.unwrap_or(store.opened_at));
    revealed > 0
        && age >= tree.options.idle_after
        && revealed.saturating_add(flushed.deleted_bytes())
            > flushed.deleted_bytes_max(&tree.options.pick_options())
}
