//! Adds up the sizes of a prefix whose keys are in several groups.

use std::{cmp::Reverse, collections::BTreeMap};

use kv_api::overview::{KeyGroup, PrefixUsage, ROWS_MAX};

/// Number of the largest keys in the answer of a node.
const LARGEST_KEYS: usize = 3;

/// Returns the sum, with at most `limit` rows. The total is exact. A row lacks the share of a group that has not listed it.
pub(crate) fn sum_of(shares: Vec<PrefixUsage>, limit: u32) -> PrefixUsage {
    let (mut sum, mut rows) = (PrefixUsage::default(), BTreeMap::<_, KeyGroup>::new());
    for share in shares {
        sum.total.add(&share.total);
        sum.total.prefix = share.total.prefix;
        sum.other_groups += share.other_groups;
        sum.largest.extend(share.largest);
        for row in share.groups {
            rows.entry(row.prefix.clone()).and_modify(|known| known.add(&row)).or_insert(row);
        }
    }
    let limit = limit.min(ROWS_MAX) as usize;
    sum.other_groups += rows.len().saturating_sub(limit) as u64;
    sum.groups = rows.into_values().collect();
    sum.groups.sort_by_key(|row| Reverse(row.live_bytes + row.past_bytes));
    sum.groups.truncate(limit);
    sum.largest.sort_by_key(|(key, bytes)| (Reverse(*bytes), key.clone()));
    sum.largest.truncate(LARGEST_KEYS);
    sum
}
