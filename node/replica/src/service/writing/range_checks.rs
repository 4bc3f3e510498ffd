//! Limit for the work that the conditions on ranges of one write cause.
//!
//! Each member scans these ranges while it applies the entry, and again after a restart. All later writes wait meanwhile.
//! A range has few keys, but any number of deleted ones, and a write may name it 32,767 times.

use std::sync::Arc;

use kv_lsm::{ScanRange, ScanStep, Store, StoreError};
use kv_vlog::Op;

/// Maximum number of ranges whose cost is not measured.
const UNMEASURED_MAX: usize = 16;
/// Maximum number of versions in more ranges than that. It suffices for the most ranges with the most keys.
const VERSIONS_MAX: u64 = 1 << 25;

/// Returns an error if the ranges in these checks have too many versions.
pub(super) fn check_cost(store: &Arc<Store>, checks: &[Op]) -> Result<(), StoreError> {
    check_versions(store, checks, VERSIONS_MAX)
}

fn check_versions(store: &Arc<Store>, checks: &[Op], versions_max: u64) -> Result<(), StoreError> {
    let ranges =
        checks.iter().filter_map(|op| if let Op::CheckRange(range) = op { Some(range) } else { None });
    if ranges.clone().count() <= UNMEASURED_MAX {
        return Ok(());
    }
    let (snapshot, mut versions_left) = (store.snapshot(), versions_max + 1);
    for range in ranges {
        let (mut scan, mut found) = (snapshot.scan(ScanRange { from: range.start(), to: range.end() })?, 0);
        // One key too many ends the evaluation, too.
        while found <= range.keys
            && let ScanStep::Item(item) = scan.next_within(&mut versions_left)?
        {
            found += u32::from(!item.key.starts_with(kv_lsm::key::RESERVED_PREFIX));
        }
        if versions_left == 0 {
            return Err(StoreError::Invalid(format!(
                "the ranges of this transaction have more than {versions_max} versions of keys, deleted ones \
                 included: scan fewer ranges, or run `kvadmin compact`"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kv_vlog::{Entry, Payload, Position, RangeCheck};

    use super::*;
    use crate::raft::storage_tests::new_store;

    /// Catches: one write that keeps all members busy for hours, because it names the same deleted keys again and again.
    #[test]
    fn versions_in_many_ranges_are_limited() {
        let store = new_store();
        let deletes = (0..100u8).map(|key| Op::Delete { key: vec![b'k', key].into() }).collect();
        store
            .apply(&Entry { at: Position { term: 1, index: 1 }, time: 0, payload: Payload::Ops(deletes) })
            .unwrap();
        let checks = |count| vec![Op::CheckRange(RangeCheck::new(b"k", None, 0, 0).unwrap()); count];
        check_versions(&store, &checks(UNMEASURED_MAX), 1).unwrap();
        check_versions(&store, &checks(20), 2_000).unwrap();
        assert!(matches!(check_versions(&store, &checks(20), 1_999), Err(StoreError::Invalid(_))));
        store.stop();
    }

    /// Catches: a check that a counter exists, which takes longer with each addition.
    #[test]
    fn range_of_one_key_skips_its_older_versions() {
        let store = new_store();
        let additions = vec![Op::Add { key: "k".into(), summand: 1 }; 100];
        let payload = Payload::Ops(additions);
        store.apply(&Entry { at: Position { term: 1, index: 1 }, time: 0, payload }).unwrap();
        let checks = |end| vec![Op::CheckRange(RangeCheck::new(b"k", Some(end), u64::MAX, 1).unwrap()); 20];
        check_versions(&store, &checks(b"k\0"), 20).unwrap();
        check_versions(&store, &checks(b"k\x01"), 20).unwrap();
        store.stop();
    }
}
