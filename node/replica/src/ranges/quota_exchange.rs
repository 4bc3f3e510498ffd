//! Tells each group how many bytes the others have in the buckets with a quota. The first group collects and passes on these
//! sums each second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::buckets::prefix_of;
use kv_api::erased::join_all;
use kv_api::ranges::{FIRST_GROUP, GroupId, KeySpan};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::group::OwnGroup;
use super::links::GroupLinks;
use super::status::REPORT_TIME;
use super::wire::BucketBytes;

/// Pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// The bytes of all groups in the buckets with a quota.
pub(crate) struct QuotaExchange {
    group: Arc<OwnGroup>,
    links: Arc<GroupLinks>,
    own_bytes: Mutex<BucketBytes>,
    /// Sums of all other groups, as last known. Only a leader keeps them.
    other_bytes: Mutex<BucketBytes>,
}

impl QuotaExchange {
    pub(super) fn new(group: Arc<OwnGroup>, links: Arc<GroupLinks>) -> Self {
        Self { group, links, own_bytes: Mutex::default(), other_bytes: Mutex::default() }
    }

    /// Publishes the bytes of this group.
    pub(crate) fn publish_bytes(&self, own: BucketBytes) {
        self.other_bytes.lock().retain(|name, _| own.contains_key(name));
        *self.own_bytes.lock() = own;
    }

    /// Returns the bytes of all other groups in a bucket; `None` if they are not known yet.
    pub(crate) fn other_bytes(&self, bucket: &str) -> Option<u64> {
        self.other_bytes.lock().get(bucket).copied()
    }

    /// Answers the round of the first group.
    pub(super) async fn exchange(&self, others: BucketBytes) -> Result<BucketBytes, KvError> {
        self.group.leading().await?;
        self.other_bytes.lock().extend(others);
        Ok(self.own_bytes.lock().clone())
    }

    /// Runs until aborted.
    pub(super) async fn run(&self) {
        // A group that does not answer keeps its last sums.
        let mut reported = BTreeMap::new();
        loop {
            if self.group.next_turn().await.record().group == FIRST_GROUP {
                self.round(&mut reported).await;
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    async fn round(&self, reported: &mut BTreeMap<GroupId, BucketBytes>) {
        let own = self.own_bytes.lock().clone();
        if own.is_empty() {
            return reported.clear();
        }
        let groups = self.group.other_groups();
        reported.retain(|id, _| groups.contains_key(id));
        reported.insert(FIRST_GROUP, own);
        let mut owners = BTreeMap::<GroupId, Vec<KeySpan>>::new();
        for (range, id) in self.group.state().map(|state| state.record().map.placement()).unwrap_or_default()
        {
            owners.entry(id).or_default().push(range);
        }
        owners.retain(|id, _| groups.contains_key(id));
        let asking = groups.iter().map(|(id, group)| {
            let others = sum_without(reported, &owners, *id);
            self.links.call(group, REPORT_TIME, move |peer, context| {
                let others = others.clone();
                async move { peer.exchange_bucket_bytes(context, others).await }
            })
        });
        for (id, bytes) in groups.keys().zip(join_all(Vec::from_iter(asking)).await) {
            // A new leader reports nothing before its first count.
            reported.entry(*id).or_default().extend(bytes.unwrap_or_default());
        }
        let has_quota = self.own_bytes.lock().clone();
        reported.values_mut().for_each(|bytes| bytes.retain(|name, _| has_quota.contains_key(name)));
        self.other_bytes.lock().extend(sum_without(reported, &owners, FIRST_GROUP));
    }
}

/// Returns the sums of all groups but one, for the buckets that the first group has counted. Omits a bucket while one of the
/// other `owners` has a share of it, and has not reported it.
fn sum_without(
    reported: &BTreeMap<GroupId, BucketBytes>,
    owners: &BTreeMap<GroupId, Vec<KeySpan>>,
    left_out: GroupId,
) -> BucketBytes {
    let sum_of = |name: &String| {
        let figure = |id: &GroupId| reported.get(id)?.get(name).copied();
        // The figure of a bucket's keys has the slash in its name.
        let bucket = KeySpan::prefix(&prefix_of(name.trim_end_matches('/')));
        let mut silent = owners.iter().filter(|(id, _)| **id != left_out && figure(id).is_none());
        let is_known = silent.all(|(_, ranges)| ranges.iter().all(|range| range.overlap(&bucket).is_none()));
        let figures = reported.keys().filter(|id| **id != left_out).filter_map(figure);
        is_known.then(|| (name.clone(), figures.fold(0, u64::saturating_add)))
    };
    reported.get(&FIRST_GROUP).into_iter().flat_map(BucketBytes::keys).filter_map(sum_of).collect()
}
