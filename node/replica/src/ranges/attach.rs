//! Makes restored groups serve again. They are behind: keys may have left them, or come to them, since their backup.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kv_api::KvError;
use kv_api::ranges::{FIRST_GROUP, GroupClaim, GroupId, KeySpan, MappedGroup, MovePhase, SpanSet, StoreMap};

use super::commands::{first_record, group_in, require};
use super::group::{OwnGroup, no_ranges};
use super::links::{CALL_TIME, GroupLinks, group_call};
use super::record::GroupRecord;
use super::records::RecordSharing;
use super::state::GroupState;
use super::status::{REPORT_TIME, StoreReports};
use super::wire::{GroupReport, ReportDetail};

/// Distance by which numbers of moves and versions of settings leap, beyond any that the restore has lost.
const NUMBER_LEAP: u64 = 1 << 20;
/// The same for revisions: 2^30 log entries.
const REVISION_LEAP: u64 = 1 << 46;
/// Number of lost ranges that a refusal names.
const NAMED_MAX: usize = 8;

/// One run of `group attach` at the leader of the first group.
pub(super) struct GroupAttacher<'a> {
    group: &'a OwnGroup,
    links: &'a GroupLinks,
    records: &'a RecordSharing,
    /// Groups that leave the store without handing over their keys.
    lost: &'a BTreeSet<GroupId>,
    accepts_loss: bool,
    /// The first group, and those that the operator has named.
    places: BTreeMap<GroupId, MappedGroup>,
}

impl<'a> GroupAttacher<'a> {
    pub(super) fn new(
        group: &'a OwnGroup,
        links: &'a GroupLinks,
        records: &'a RecordSharing,
        lost: &'a BTreeSet<GroupId>,
        accepts_loss: bool,
    ) -> Self {
        Self { group, links, records, lost, accepts_loss, places: BTreeMap::new() }
    }

    /// Attaches the first group if it needs that, and the groups at these addresses. Returns the new map, and the keys
    /// that no group had.
    pub(super) async fn attach(
        mut self,
        addresses: &BTreeMap<GroupId, String>,
    ) -> Result<(StoreMap, SpanSet), KvError> {
        for id in self.lost {
            require!(
                *id != FIRST_GROUP,
                "the first group cannot be given up: restore it, or start an empty cluster in its place"
            );
            require!(!addresses.contains_key(id), "group {id} cannot be both lost and attached");
        }
        self.find(addresses).await?;
        self.rejoin().await?;
        self.places.insert(FIRST_GROUP, self.group.place());
        let state = self.group.state().ok_or_else(no_ranges)?;
        let mut recorded = state.record().map.clone();
        let mut store = StoreReports::collect(self.links, self.placed(&recorded), ReportDetail::Totals).await;
        if recorded.merge(store.map()) {
            // The others may know more groups, or newer addresses.
            store = StoreReports::collect(self.links, self.placed(&recorded), ReportDetail::Totals).await;
        }
        self.check_members(&state, &recorded)?;
        // Copies of all groups are a store of their own, as in a drill.
        if store.answers().any(|(_, report)| report.status.is_attached) {
            let is_replaced = |id: GroupId, former: &MappedGroup| {
                self.places.get(&id).is_some_and(|place| {
                    !place.cluster.may_be(former.cluster)
                        || !place.addresses.iter().any(|own| former.addresses.contains(own))
                            && store.of(id).is_ok_and(|report| is_behind(store.map(), id, report))
                })
            };
            // The newer map may be that of a drill, which does not know the originals.
            if recorded.settings.groups != state.record().map.settings.groups {
                self.check_stopped(state.record().map.clone(), is_replaced).await?;
            }
            self.check_stopped(recorded, |id, former| self.lost.contains(&id) || is_replaced(id, former))
                .await?;
        }
        self.reset(&store).await
    }

    /// Refuses groups that have left the store, or were never in it. `newest`: the maps of all groups, merged.
    fn check_members(&self, state: &GroupState, newest: &StoreMap) -> Result<(), KvError> {
        require!(
            !self.group.is_original(state) || !state.record().is_replaced_in(newest),
            "these groups belong to a restored copy of this cluster, at {}: run the command there",
            group_in(newest, FIRST_GROUP)?.addresses.join(", ")
        );
        for id in self.places.keys() {
            require!(
                group_in(newest, *id).is_ok(),
                "group {id} was removed or given up. To get its keys back, run `kvadmin backup create URL --group {id}` at \
                 its address, and `kvadmin restore URL --prefix PREFIX` here"
            );
        }
        // A group that was given up keeps an empty claim, so the command can be repeated.
        self.lost
            .iter()
            .filter(|id| !newest.claims.contains_key(id))
            .try_for_each(|id| group_in(newest, *id).map(drop))
    }

    async fn find(&mut self, addresses: &BTreeMap<GroupId, String>) -> Result<(), KvError> {
        let mut store = self.group.state().map(|state| state.record().map.store);
        for (id, address) in addresses {
            let any = MappedGroup { addresses: vec![address.clone()], ..MappedGroup::default() };
            let found = self.links.call(&any, REPORT_TIME, group_call!(describe())).await;
            let found =
                found.map_err(|error| KvError::failed(format!("cannot reach group {id}: {error}")))?;
            require!(
                found
                    .member_of
                    .is_some_and(|(own, number)| own == *store.get_or_insert(own) && number == *id),
                "{address} does not have the data of group {id} of this store"
            );
            self.places.insert(*id, found.place);
        }
        Ok(())
    }

    /// Gives a first group from before the second one the map of a named group. It is then like any other restored copy.
    async fn rejoin(&self) -> Result<(), KvError> {
        let state = self.group.state();
        let is_alone = state.as_ref().is_none_or(|state| state.record().map.settings.groups.len() == 1);
        let Some(other) = self.places.values().next_back().filter(|_| is_alone) else { return Ok(()) };
        let version = 0u64;
        let map = self
            .links
            .call(other, REPORT_TIME, group_call!(newer_map(version)))
            .await?
            .ok_or_else(no_ranges)?;
        let cluster = group_in(&map, FIRST_GROUP)?.cluster;
        if cluster.may_be(self.group.raft().cluster()) {
            return Ok(());
        }
        self.check_stopped(map.clone(), |id, _| id == FIRST_GROUP).await?;
        require!(
            self.accepts_loss,
            "this cluster knows no other groups, so it has served all keys. As group {FIRST_GROUP}, it deletes those that \
             the others own, with all writes to them since its restore: to go on, add --accept-loss"
        );
        if state.is_none() {
            self.group.found(|place| first_record(map.store, place), Vec::new()).await?;
        }
        let detach = |record: &mut GroupRecord, _: &GroupState| {
            (record.cluster, record.map) = (cluster, map);
            Ok(())
        };
        self.group.update(detach).await.map(drop)
    }

    /// Returns a map with the new places, and without the lost groups.
    fn placed(&self, map: &StoreMap) -> StoreMap {
        let mut map = map.clone();
        for (id, place) in &self.places {
            let known = map.settings.groups.entry(*id).or_default();
            *known = MappedGroup { is_draining: known.is_draining, ..place.clone() };
        }
        map.settings.groups.retain(|id, _| !self.lost.contains(id));
        map.settings.pins.retain(|(_, id)| !self.lost.contains(id));
        map
    }

    /// Returns an error if one of the chosen groups of this map serves keys.
    async fn check_stopped(
        &self,
        mut map: StoreMap,
        is_chosen: impl Fn(GroupId, &MappedGroup) -> bool,
    ) -> Result<(), KvError> {
        map.settings.groups.retain(|id, former| is_chosen(*id, former));
        for (id, report) in StoreReports::collect(self.links, map, ReportDetail::Totals).await.answers() {
            let addresses = report.place.addresses.join(", ");
            require!(
                !report.status.is_attached,
                "the original of group {id} still runs at {addresses}: stop it for good first"
            );
        }
        Ok(())
    }

    /// Gives the groups their keys.
    async fn reset(&self, store: &StoreReports) -> Result<(StoreMap, SpanSet), KvError> {
        let mut map = self.placed(store.map());
        map.settings.version += NUMBER_LEAP;
        let Reconciliation { claims, lost } = reconcile(store, self.accepts_loss)?;
        let mut claims = Vec::from_iter(claims);
        let current = store.answers().filter(|(id, report)| !is_behind(store.map(), *id, report));
        let records_at = self.records.recover(&map, &Vec::from_iter(current.map(|(id, _)| id))).await?;
        for (id, _) in claims.iter().filter(|(id, _)| *id != FIRST_GROUP) {
            self.records.share_before_attach(map.store, group_in(&map, *id)?).await?;
        }
        let known = store.answers().map(|(_, report)| report.status.last_move);
        let number =
            known.chain(map.claims.values().map(|claim| claim.number)).max().unwrap_or(0) + NUMBER_LEAP;
        let newest = store.answers().map(|(_, report)| report.status.revision).fold(records_at, u64::max);
        // An earlier leap may be lost with its group. So the numbers of moves, which all groups know, leap as far.
        let floor = (newest + REVISION_LEAP).max(number / NUMBER_LEAP * REVISION_LEAP);
        let number = number.max(floor.div_ceil(REVISION_LEAP) * NUMBER_LEAP);
        map.claims.extend(self.lost.iter().map(|id| (*id, GroupClaim { number, keys: SpanSet::default() })));
        // The first group is the last: until then, it refuses other commands. After a failure, the command can be repeated.
        claims.sort_by_key(|(id, _)| {
            (store.of(*id).is_ok_and(|report| is_behind(store.map(), *id, report)), Reverse(*id))
        });
        for (id, keys) in claims {
            let marked =
                if self.accepts_loss { SpanSet::default() } else { lost.without(&keys.complement()) };
            map.claims.insert(id, GroupClaim { number, keys });
            let group = group_in(&map, id)?;
            let before = &store.of(id)?.status;
            self.links
                .call(group, CALL_TIME, group_call!(reset(map, before, floor, marked)))
                .await
                .map_err(|error| KvError::unknown(format!("group {id} may not be attached yet: {error}")))?;
        }
        if self.accepts_loss {
            unmark(self.links, store, &map, &lost).await?;
        }
        Ok((map, lost))
    }
}

/// Makes those of these keys readable that are marked as lost.
pub(super) async fn unmark(
    links: &GroupLinks,
    store: &StoreReports,
    map: &StoreMap,
    keys: &SpanSet,
) -> Result<(), KvError> {
    let ids = Vec::from_iter(store.answers().filter(|(_, report)| !report.lost.is_empty()).map(|(id, _)| id));
    for id in ids {
        links.call(group_in(map, id)?, CALL_TIME, group_call!(restored(keys))).await?;
    }
    Ok(())
}

/// Names the first of these intervals.
pub(super) fn named(keys: &SpanSet) -> String {
    let mut named = Vec::from_iter(keys.spans().iter().take(NAMED_MAX).map(KeySpan::to_string));
    let more = keys.spans().len() - named.len();
    named.extend((more > 0).then(|| format!("and {more} more ranges")));
    named.join(", ")
}

/// Result of [`reconcile`].
struct Reconciliation {
    /// Keys of each group that is behind, or in a move with such a group or a lost one.
    claims: BTreeMap<GroupId, SpanSet>,
    /// Keys that no group has, also those from an earlier command.
    lost: SpanSet,
}

/// Returns true for a restored group, and for one that has forgotten a move.
fn is_behind(map: &StoreMap, id: GroupId, report: &GroupReport) -> bool {
    !report.status.is_attached
        || map.claims.get(&id).is_some_and(|claim| claim.number > report.status.last_move)
}

/// Gives each key to the group with its newest whole copy.
fn reconcile(store: &StoreReports, accepts_loss: bool) -> Result<Reconciliation, KvError> {
    let ids = store.map().settings.groups.keys();
    let report = |id: &GroupId| {
        store.of(*id).map(|report| (*id, report)).map_err(|error| {
            let KvError::Failed(why) = error else { return error };
            KvError::Failed(why.and(format_args!(
                ". Start it, name its copy as {id}=HOST:PORT, or give it up with --lost {id}"
            )))
        })
    };
    let mut reports = ids.map(report).collect::<Result<Vec<_>, KvError>>()?;
    for (id, _) in reports.iter().filter(|(_, report)| report.is_emptied() && !report.status.owned.is_empty())
    {
        require!(
            accepts_loss,
            "group {id} has started without its ranges, and has keys. It would delete those that other groups own: save \
             them with `kvadmin backup create URL --group {id}` at its address, and add --accept-loss"
        );
    }
    let behind: BTreeSet<GroupId> = reports
        .iter()
        .filter(|(id, report)| is_behind(store.map(), *id, report))
        .map(|(id, _)| *id)
        .collect();
    reports
        .sort_by_key(|(id, report)| (behind.contains(id), Reverse(report.claim_number), report.is_emptied()));
    let is_out = |id: &GroupId| behind.contains(id) || group_in(store.map(), *id).is_err();
    // A group whose move goes on.
    let mut undisturbed = None;
    // Whole copies of ranges: whether the group is behind, the age of the copy, the group, and the keys.
    let (mut copies, mut claims) = (Vec::new(), BTreeMap::<GroupId, SpanSet>::new());
    for (id, GroupReport { status, claim_number, .. }) in &reports {
        let moving = status.moving.as_ref().filter(|moving| moving.phase != MovePhase::Cleaning);
        let is_concerned = behind.contains(id)
            || moving.is_some_and(|moving| [moving.planned.source, moving.planned.target].iter().any(is_out));
        if !is_concerned && moving.is_some() {
            undisturbed = Some(id);
        }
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
    // Reports from different moments of a move may show a range in neither group, or in both.
    if let Some(id) = undisturbed.filter(|_| !claims.is_empty() || !missing.is_empty()) {
        return Err(KvError::invalid(format!(
            "group {id} takes part in a move: pause the planner, and try again when the move has ended"
        )));
    }
    // A restored group may have older versions of the keys of a lost one.
    let of_lost =
        store.map().placement().into_iter().filter(|(_, owner)| group_in(store.map(), *owner).is_err());
    let given_up: SpanSet = of_lost.map(|(span, _)| span).collect();
    let heir = behind.first().copied().unwrap_or(FIRST_GROUP);
    // The removal of a group cannot be undone. Other missing keys are marked, and wait for their restore.
    require!(
        accepts_loss || given_up.is_empty(),
        "restore all groups from one backup, or use --accept-loss to give up these keys, or their last changes: {}",
        named(&missing.with(&given_up))
    );
    let mut lost = missing.with(&given_up);
    for (id, report) in &reports {
        lost = lost.with(&report.lost.without(&claims.get(id).unwrap_or(&report.status.owned).complement()));
    }
    if !missing.is_empty() {
        let own = claims.get(&heir).unwrap_or(&store.of(heir)?.status.owned);
        claims.insert(heir, own.with(&missing));
    }
    Ok(Reconciliation { claims, lost })
}

#[cfg(test)]
mod tests {
    use kv_api::ranges::{GroupStatus, MoveStatus, PlannedMove};

    use super::*;

    /// Returns the groups that get a range, and true if it is lost. The first group runs, and the second is restored.
    fn heirs(
        owns: [bool; 2],
        phase_of_first: Option<MovePhase>,
        accepts_loss: bool,
    ) -> Result<(Vec<GroupId>, bool), KvError> {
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
        let Reconciliation { claims, lost } =
            reconcile(&StoreReports::new(map, reports.into()), accepts_loss)?;
        let heirs = claims.into_iter().filter(|(_, keys)| keys.contains(b"k")).map(|(id, _)| id);
        Ok((heirs.collect(), lost.contains(b"k")))
    }

    /// Catches: a second owner, a silent loss, or the deletion of the only copy of a released range.
    #[test]
    fn newest_whole_copy_wins() {
        assert_eq!(heirs([false, true], None, false), Ok((vec![2], false)));
        assert_eq!(heirs([true, true], None, false), Ok((vec![], false)));
        assert_eq!(heirs([false, true], Some(MovePhase::Released), false), Ok((vec![1], false)));
        assert_eq!(heirs([false, false], Some(MovePhase::Cleaning), false), Ok((vec![2], true)));
        assert_eq!(heirs([false, false], None, true), Ok((vec![2], true)));
    }
}
