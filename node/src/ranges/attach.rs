//! Makes restored groups serve again. They are behind: keys may have left them, or come to them, since their backup.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kv_api::KvError;
use kv_api::ranges::{FIRST_GROUP, GroupClaim, GroupId, MappedGroup, MovePhase, SpanSet, StoreMap};

use super::commands::{group_in, require};
use super::group::OwnGroup;
use super::links::{CALL_TIME, GroupLinks, group_call};
use super::state::GroupState;
use super::status::{REPORT_TIME, StoreReports};
use super::wire::GroupReport;

/// Distance by which numbers of moves and versions of settings leap, beyond any that the restore has lost.
const NUMBER_LEAP: u64 = 1 << 20;
/// The same for revisions: 2^30 log entries.
const REVISION_LEAP: u64 = 1 << 46;

/// Attaches the first group if it needs that, and the groups at these addresses. Returns the new map.
pub(super) async fn attach(
    group: &OwnGroup,
    links: &GroupLinks,
    state: &GroupState,
    addresses: &BTreeMap<GroupId, String>,
    accepts_loss: bool,
) -> Result<StoreMap, KvError> {
    let mut places = BTreeMap::new();
    for (id, address) in addresses {
        let any = MappedGroup { addresses: vec![address.clone()], ..MappedGroup::default() };
        let found = links.call(&any, REPORT_TIME, group_call!(describe())).await;
        let found = found.map_err(|error| KvError::Failed(format!("cannot reach group {id}: {error}")))?;
        require!(
            found.member_of == Some((state.record().map.store, *id)),
            "{address} does not have the data of group {id} of this store"
        );
        places.insert(*id, found.place);
    }
    places.insert(FIRST_GROUP, group.place());
    let placed = |map: &StoreMap| {
        let mut map = map.clone();
        for (id, place) in &places {
            let known = map.settings.groups.entry(*id).or_default();
            *known = MappedGroup { is_draining: known.is_draining, ..place.clone() };
        }
        map
    };
    let mut store = StoreReports::collect(links, placed(&state.record().map)).await;
    let mut recorded = state.record().map.clone();
    if recorded.merge(store.map()) {
        // The others may know more groups, or newer addresses.
        store = StoreReports::collect(links, placed(&recorded)).await;
    }
    recorded.settings.groups.retain(|id, former| {
        places.get(id).is_some_and(|place| {
            !place.cluster.may_be(former.cluster)
                || !place.addresses.iter().any(|own| former.addresses.contains(own))
        }) && store.of(*id).is_ok_and(|report| is_behind(store.map(), *id, report))
    });
    for (id, report) in StoreReports::collect(links, recorded).await.answers() {
        let addresses = report.place.addresses.join(", ");
        require!(
            !report.status.is_attached,
            "the original of group {id} still runs at {addresses}: stop it for good first"
        );
    }

    let mut map = placed(store.map());
    map.settings.version += NUMBER_LEAP;
    let claims = reconcile(&store, accepts_loss)?;
    let known = store.answers().map(|(_, report)| report.status.last_move);
    let number = known.chain(map.claims.values().map(|claim| claim.number)).max().unwrap_or(0) + NUMBER_LEAP;
    let floor = store.answers().map(|(_, report)| report.status.revision).max().unwrap_or(0) + REVISION_LEAP;
    // The first group is the last: until then, it refuses other commands. After a failure, the command can be repeated.
    let mut order = Vec::from_iter(claims);
    order.sort_by_key(|(id, _)| {
        (store.of(*id).is_ok_and(|report| is_behind(store.map(), *id, report)), Reverse(*id))
    });
    for (id, keys) in order {
        map.claims.insert(id, GroupClaim { number, keys });
        let before = &store.of(id)?.status;
        let reset = links.call(group_in(&map, id)?, CALL_TIME, group_call!(reset(map, before, floor))).await;
        reset.map_err(|error| KvError::Unknown(format!("group {id} may not be attached yet: {error}")))?;
    }
    Ok(map)
}

/// Returns true for a restored group, and for one that has forgotten a move.
fn is_behind(map: &StoreMap, id: GroupId, report: &GroupReport) -> bool {
    !report.status.is_attached
        || map.claims.get(&id).is_some_and(|claim| claim.number > report.status.last_move)
}

/// Returns the keys of each group that is behind, or in a move with such a group.
fn reconcile(store: &StoreReports, accepts_loss: bool) -> Result<BTreeMap<GroupId, SpanSet>, KvError> {
    let ids = store.map().settings.groups.keys();
    let mut reports = ids.map(|id| Ok((*id, store.of(*id)?))).collect::<Result<Vec<_>, KvError>>()?;
    let behind: BTreeSet<GroupId> = reports
        .iter()
        .filter(|(id, report)| is_behind(store.map(), *id, report))
        .map(|(id, _)| *id)
        .collect();
    reports.sort_by_key(|(id, report)| (behind.contains(id), Reverse(report.claim_number)));
    // Whole copies of ranges: whether the group is behind, the age of the copy, the group, and the keys.
    let (mut copies, mut claims) = (Vec::new(), BTreeMap::<GroupId, SpanSet>::new());
    for (id, GroupReport { status, claim_number, .. }) in &reports {
        let moving = status.moving.as_ref().filter(|moving| moving.phase != MovePhase::Cleaning);
        let is_concerned = behind.contains(id)
            || moving.is_some_and(|moving| {
                behind.contains(&moving.planned.source) || behind.contains(&moving.planned.target)
            });
        require!(
            is_concerned || moving.is_none() || behind.is_empty(),
            "group {id} takes part in a move: pause the planner, and try again when the move has ended"
        );
        claims.extend(is_concerned.then(|| (*id, SpanSet::default())));
        copies.push((behind.contains(id), Reverse((*claim_number, true)), *id, status.owned.clone()));
        // A source keeps its copy until the target has confirmed that it owns the range.
        if let Some(moving) = moving.filter(|moving| moving.phase == MovePhase::Released) {
            copies.push((true, Reverse((*claim_number, false)), *id, moving.planned.span.clone().into()));
        }
    }
    copies.sort_by_key(|(is_behind, age, ..)| (*is_behind, *age));
    let mut taken = SpanSet::default();
    for (_, _, id, keys) in copies {
        claims.entry(id).and_modify(|own| *own = own.with(&keys.without(&taken)));
        taken = taken.with(&keys);
    }
    let missing = taken.complement();
    if let (Some(first), Some(heir)) = (missing.spans().first(), behind.first()) {
        require!(
            accepts_loss,
            "no group has the keys of {} ranges, the first of which is {first}: they have moved since the backup. Restore \
             all groups from one backup, or give these keys up with --accept-loss",
            missing.spans().len()
        );
        claims.entry(*heir).and_modify(|own| *own = own.with(&missing));
    }
    Ok(claims)
}

#[cfg(test)]
mod tests {
    use kv_api::ranges::{GroupStatus, KeySpan, MoveStatus, PlannedMove};

    use super::*;

    /// Returns the groups that get a range, if the first one runs, and the second is restored.
    fn heirs(
        owns: [bool; 2],
        phase_of_first: Option<MovePhase>,
        accepts_loss: bool,
    ) -> Result<Vec<GroupId>, KvError> {
        let span = KeySpan::prefix(b"k");
        let (keys, planned) = (SpanSet::from(span.clone()), PlannedMove { span, source: 1, target: 2 });
        let moving =
            phase_of_first.map(|phase| MoveStatus { planned, phase, sent_bytes: 0, idle_seconds: 0 });
        let [first, second] = owns.map(|owns| if owns { keys.clone() } else { SpanSet::default() });
        let first = GroupStatus {
            is_attached: true,
            owned: first.with(&keys.complement()),
            moving,
            ..GroupStatus::default()
        };
        let report =
            |status, claim_number| Ok(GroupReport { status, claim_number, ..GroupReport::default() });
        let reports =
            [(1, report(first, 5)), (2, report(GroupStatus { owned: second, ..GroupStatus::default() }, 3))];
        let mut map = StoreMap::default();
        map.settings.groups = [1, 2].map(|id| (id, MappedGroup::default())).into();
        let claims = reconcile(&StoreReports::new(map, reports.into()), accepts_loss)?;
        Ok(claims.into_iter().filter(|(_, keys)| keys.contains(b"k")).map(|(id, _)| id).collect())
    }

    /// Catches: a second owner, a silent loss, or the deletion of the only copy of a released range.
    #[test]
    fn newest_whole_copy_wins() {
        assert_eq!(heirs([false, true], None, false), Ok(vec![2]));
        assert_eq!(heirs([true, true], None, false), Ok(vec![]));
        assert_eq!(heirs([false, true], Some(MovePhase::Released), false), Ok(vec![1]));
        assert!(heirs([false, false], Some(MovePhase::Cleaning), false).is_err());
        assert_eq!(heirs([false, false], None, true), Ok(vec![2]));
    }
}
