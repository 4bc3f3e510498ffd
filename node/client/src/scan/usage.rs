//! Adds up the sizes of a prefix whose keys are in several groups.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use futures::future::try_join_all;
use kv_api::{
    overview::{KeyGroup, PrefixUsage, ROWS_MAX},
    ranges::SpanSet,
};
use tokio::time::Instant;

use crate::{
    Error,
    routing::{KeyRouter, PlacedRange, Sought},
};

/// Number of the largest keys in the answer of a node.
const LARGEST_KEYS: usize = 3;

/// Asks the owners of these keys, until each key is in exactly one answer. `count` also returns the keys that it has covered.
pub(crate) async fn collect_shares<F: Future<Output = Result<(PrefixUsage, SpanSet), Error>> + Send>(
    router: &Arc<KeyRouter>,
    mut keys: SpanSet,
    until: Instant,
    count: impl Fn(Arc<PlacedRange>, SpanSet) -> F,
) -> Result<Vec<PrefixUsage>, Error> {
    let (mut shares, count) = (Vec::new(), &count);
    while !keys.is_empty() {
        let mut by_owner = BTreeMap::new();
        for (span, owner) in keys.spans().iter().flat_map(|span| router.divide(span)) {
            by_owner.entry(owner.id()).or_insert((span.from.clone(), Vec::new())).1.push(span);
        }
        let counting = by_owner.into_values().map(|(first, spans)| async move {
            router.follow(Sought::Key(&first), until, |owner| count(owner, spans.clone().into())).await
        });
        for (share, covered) in try_join_all(counting).await? {
            shares.push(share);
            keys = keys.without(&covered);
        }
    }
    Ok(shares)
}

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
