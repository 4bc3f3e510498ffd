//! Values that tables point to, with each part of a long value counted once.

use std::collections::BTreeSet;
use std::sync::Arc;

use kv_lsm::TableError;
use kv_lsm::raw::read_references;
use kv_lsm::table::TableReader;
use kv_manifest::SegmentRef;

/// Parts that were counted. Needs about 30 bytes for each.
#[derive(Debug, Default)]
pub struct DistinctValues(BTreeSet<(u64, u32)>);

impl DistinctValues {
    /// Returns the references of a table, ascending by segment. Leaves out parts that this or an earlier call has counted.
    ///
    /// # Errors
    /// The table is damaged, or cannot be read.
    pub fn count(&mut self, table: &Arc<TableReader>) -> Result<Vec<SegmentRef>, TableError> {
        let all = table.refs()?.into_iter();
        let mut refs: Vec<_> =
            all.map(|to| SegmentRef { segment: to.segment, count: to.count, bytes: to.bytes }).collect();
        for ((segment, offset, length), references) in read_references(table)? {
            let repeated = references - u64::from(self.0.insert((segment, offset)));
            let position = refs.binary_search_by_key(&segment, |to| to.segment);
            if let Some(to) = position.ok().and_then(|position| refs.get_mut(position)) {
                to.count = to.count.saturating_sub(repeated);
                to.bytes = to.bytes.saturating_sub(repeated.saturating_mul(length.into()));
            }
        }
        Ok(refs)
    }
}
