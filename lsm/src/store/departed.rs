//! Keys that another group owns. Nobody can read their past revisions here, so merges need not keep them.
//!
//! This follows the ownership of the last flush, and covers only versions up to that flush. So a crash cannot bring back a
//! state that still reads them, and keys that return have a past from then on.

use std::sync::Arc;

use super::ownership::Ownership;
use crate::range::ScanRange;

/// Returns the keys whose past no read needs under an ownership, in ascending order.
pub(super) type FindDeparted = fn(Arc<Ownership>) -> Vec<ScanRange>;

/// Keys without past revisions, as of the last flush.
#[derive(Debug, Default)]
pub(crate) struct DepartedKeys {
    find: Option<FindDeparted>,
    ownership: Option<Arc<Ownership>>,
    /// Last entry of the flush.
    index: u64,
    ranges: Arc<[ScanRange]>,
}

impl DepartedKeys {
    /// Notes that all entries up to `index` are in tables, and have left this ownership.
    pub(super) fn flushed(&mut self, ownership: Option<Arc<Ownership>>, index: u64) {
        let seq = |ownership: &Option<Arc<Ownership>>| ownership.as_deref().map(Ownership::seq);
        self.index = index;
        if seq(&ownership) != seq(&self.ownership) {
            self.ownership = ownership;
            self.find_again();
        }
    }

    /// Returns the keys, and the entry before which none of their states is read; `None` if there are none.
    pub(super) fn ranges(&self) -> Option<(Arc<[ScanRange]>, u64)> {
        (!self.ranges.is_empty()).then(|| (self.ranges.clone(), self.index))
    }

    /// Sets the function that names the keys.
    pub(super) fn find_with(&mut self, find: FindDeparted) {
        self.find = Some(find);
        self.find_again();
    }

    fn find_again(&mut self) {
        self.ranges =
            self.find.zip(self.ownership.clone()).map(|(find, it)| find(it)).unwrap_or_default().into();
    }
}
