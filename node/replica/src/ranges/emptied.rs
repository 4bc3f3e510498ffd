//! Stops a group that has started again without its data. It would take itself for a new store, answer that all keys are
//! missing, and acknowledge writes that the store never sees.
//!
//! Only the other groups can tell it. It then becomes a detached copy in which all keys are lost, and `group attach` treats it
//! like any restored group.

use std::time::Duration;

use kv_api::KvError;
use kv_api::ranges::{GroupClaim, GroupId, KeySpan, MappedGroup, SpanSet, StoreMap};
use kv_vlog::{Op, RangeCheck};

use super::commands::{group_in, require};
use super::group::OwnGroup;
use super::links::{GroupLinks, group_call};
use super::record::GroupRecord;
use super::wire::ClusterDescription;

const LOG: &str = "kvnode::ranges::emptied";

/// Time for the call. The next failure repeats it.
const RECALL_TIME: Duration = Duration::from_secs(2);

/// Tells the cluster at the addresses of a group what it is, if a call has failed because it is another one.
pub(super) async fn recall(links: &GroupLinks, map: &StoreMap, id: GroupId) {
    let Some(group) = map.settings.groups.get(&id).filter(|group| links.has_met_stranger(group)) else {
        return;
    };
    let any = MappedGroup { addresses: group.addresses.clone(), ..MappedGroup::default() };
    if let Err(error) = links.call(&any, RECALL_TIME, group_call!(recall(id, map))).await {
        tracing::debug!(target: LOG, %error, "the cluster at the addresses of group {id} was not stopped");
    }
}

/// Detaches the own cluster, unless it has ranges. A restored copy is detached already.
pub(super) async fn detach(
    group: &OwnGroup,
    own: ClusterDescription,
    id: GroupId,
    map: StoreMap,
) -> Result<(), KvError> {
    if own.member_of.is_some() {
        return Ok(());
    }
    let former = group_in(&map, id)?.clone();
    require!(
        own.place.addresses.iter().any(|address| former.addresses.contains(address)),
        "this cluster has other addresses than group {id}"
    );
    let all = SpanSet::from(KeySpan::default());
    // Keys that clients have written meanwhile remain its own, so that a backup can save them.
    let keys = if own.has_keys { all.clone() } else { SpanSet::default() };
    let stays_empty = RangeCheck::new(b"", None, 0, 0).filter(|_| !own.has_keys);
    let conditions = Vec::from_iter(stays_empty.map(Op::CheckRange));
    let claim = GroupClaim { number: 0, keys };
    let record =
        GroupRecord { group: id, cluster: former.cluster, claim, map, lost: all, ..GroupRecord::default() };
    group.found(|_| record, conditions).await?;
    tracing::error!(target: LOG, "{}", kv_api::cause::texts::emptied_group(id));
    Ok(())
}
