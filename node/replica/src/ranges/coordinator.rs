//! The leader of the first group: runs the operator's commands and the planner, and tells all groups the map.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::cause::texts;
use kv_api::erased::join_all;
use kv_api::ranges::{
    FIRST_GROUP, GroupId, KeySpan, MappedGroup, PlannedMove, RangeCommand, SpanSet, StoreMap, StoreStatus,
};
use kv_api::system_keys::RecordKind;
use parking_lot::Mutex;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep};

use super::attach::{GroupAttacher, unmark};
use super::commands::{
    change_settings, check_move, check_new_group, check_removal, first_record, group_in, require,
};
use super::departures::Departures;
use super::emptied::recall;
use super::fit::FitCheck;
use super::group::{OwnGroup, no_ranges};
use super::links::{CALL_TIME, GroupLinks, group_call, tell_each};
use super::record::GroupRecord;
use super::records::RecordSharing;
use super::state::GroupState;
use super::status::{REPORT_TIME, StoreReports, problem};
use super::watch::StoreWatch;
use super::wire::{GroupTerms, ReportDetail};
use crate::users::{StoredUsers, TokenRule};

const LOG: &str = "kvnode::ranges::coordinator";

/// Pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_millis(750);
/// Maximum time for which a backup stops the planner at once, in seconds.
const HOLD_SECONDS_MAX: u32 = 60;
/// Time until the planner uses a source again whose move has not succeeded: the first time, and at most.
const RETRY_TIMES: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(300));

/// Converts the error of a call to a new group, so that the client does not repeat its request.
fn unreachable(error: KvError) -> KvError {
    match error {
        KvError::Unavailable(why) => {
            KvError::failed(format!("the new group must run, and have a leader: {why}"))
        }
        other => other,
    }
}

/// Decides for the whole store.
pub(crate) struct Coordinator {
    group: Arc<OwnGroup>,
    links: Arc<GroupLinks>,
    records: Arc<RecordSharing>,
    terms: GroupTerms,
    tokens: TokenRule,
    watch: Arc<StoreWatch>,
    /// Held by a command, and while the planner starts a move. It has the time until which the planner starts none.
    turn: tokio::sync::Mutex<Instant>,
    /// Last planned move of each source.
    attempts: Mutex<BTreeMap<GroupId, MoveAttempt>>,
    departures: Mutex<Departures>,
    started: Instant,
}

struct MoveAttempt {
    /// Number of the source's claim, and version of the settings. A success changes the first.
    basis: (u64, u64),
    at: Instant,
    wait: Duration,
}

impl Coordinator {
    pub(super) fn new(
        group: Arc<OwnGroup>,
        links: Arc<GroupLinks>,
        records: Arc<RecordSharing>,
        terms: GroupTerms,
        tokens: TokenRule,
        watch: Arc<StoreWatch>,
    ) -> Self {
        Self {
            group,
            links,
            records,
            terms,
            tokens,
            watch,
            turn: Instant::now().into(),
            attempts: Mutex::default(),
            departures: Mutex::default(),
            started: Instant::now(),
        }
    }

    /// Asks all groups for their state. Works on any node.
    pub(super) async fn status(&self) -> Option<StoreStatus> {
        let state = self.group.state()?;
        let mut store =
            StoreReports::collect(&self.links, self.group.map(&state), ReportDetail::Slices).await;
        if store.map().settings.groups.keys().ne(state.record().map.settings.groups.keys())
            && self.group.check_attached(&state).is_ok()
        {
            store = StoreReports::collect(&self.links, store.map().clone(), ReportDetail::Slices).await;
        }
        let mut status = store.into_status(state.record().group, &self.departures.lock());
        if self.group.is_replaced(&state) {
            status.problems = vec![problem("group-replaced", texts::GROUP_REPLACED.into(), None).vouched()];
        }
        Some(status)
    }

    /// Waits until no other command runs. Returns the time until which the planner is held, and the newest state.
    async fn take_turn(&self) -> Result<(MutexGuard<'_, Instant>, Option<Arc<GroupState>>), KvError> {
        let check_first = |state: Option<Arc<GroupState>>| match state {
            Some(state) if state.record().group != FIRST_GROUP => Err(texts::moved()),
            state => Ok(state),
        };
        check_first(self.group.state())?;
        let held_until = self.turn.lock().await;
        Ok((held_until, check_first(self.group.newest().await?)?))
    }

    /// Runs a command of the operator, and returns the keys that an `Attach` has found lost.
    pub(crate) async fn command(&self, command: RangeCommand) -> Result<SpanSet, KvError> {
        let RangeCommand::Attach { addresses, lost, accepts_loss } = command else {
            return Box::pin(self.rearrange(command)).await.map(|()| SpanSet::default());
        };
        let _turn = self.take_turn().await?;
        let attacher = GroupAttacher::new(&self.group, &self.links, &self.records, &lost, accepts_loss);
        let (map, lost_keys) = attacher.attach(&addresses).await?;
        self.learn(&StoreReports::new(map, BTreeMap::new())).await?;
        // Later rounds tell the groups that do not answer now.
        let _ = self.share(|_| true).await;
        // Only now does the first group have a revision above that of each copy.
        let _ = self.records.share(&RecordKind::USERS).await;
        Ok(lost_keys)
    }

    /// Runs any command but `Attach`.
    async fn rearrange(&self, command: RangeCommand) -> Result<(), KvError> {
        let (mut held_until, state) = self.take_turn().await?;
        match (&command, &state) {
            (RangeCommand::AddGroup(id, address), _) => self.add_group(*id, address).await?,
            (RangeCommand::Allow(_) | RangeCommand::AllowAll, None) => {
                change_settings(&mut first_record(0, self.group.place()), &command)?;
                self.found().await?;
                self.change(|record| change_settings(record, &command)).await?;
            }
            (_, None) => return Err(no_ranges()),
            (RangeCommand::RemoveGroup(id), _) => self.remove_group(*id).await?,
            (RangeCommand::Move(span, target), _) => return self.move_first_part(span, *target).await,
            (RangeCommand::Drain(_, true) | RangeCommand::Pin(_, Some(_)), Some(state)) => {
                change_settings(&mut state.record().clone(), &command)?;
                self.check_fit(&command).await?;
                self.change(|record| change_settings(record, &command)).await?;
            }
            (RangeCommand::Restored(keys), _) => {
                let store = self.collect(ReportDetail::Totals).await?;
                let owners = keys.spans().iter().flat_map(|span| store.map().shares_of(span).into_keys());
                owners.collect::<Vec<_>>().into_iter().try_for_each(|owner| store.of(owner).map(drop))?;
                return unmark(&self.links, &store, store.map(), keys).await;
            }
            (RangeCommand::Abort, _) => return self.abort_moves().await,
            (RangeCommand::Hold(seconds), _) => {
                let until = Instant::now() + Duration::from_secs(HOLD_SECONDS_MAX.min(*seconds).into());
                *held_until = until;
                return Ok(());
            }
            _ => self.change(|record| change_settings(record, &command)).await?,
        }
        // Later rounds tell the groups that do not answer now.
        let _ = self.share(|_| true).await;
        Ok(())
    }

    async fn check_fit(&self, command: &RangeCommand) -> Result<(), KvError> {
        let store = self.collect(ReportDetail::Totals).await?;
        let check = FitCheck::new(&self.links, &store);
        match command {
            RangeCommand::Drain(id, true) => check.drain(*id).await,
            RangeCommand::Pin(prefix, Some(id)) => check.pin(prefix, *id).await,
            _ => Ok(()),
        }
    }

    /// Tells the map to those of the other groups that need it.
    async fn share(&self, is_needed: impl Fn(GroupId) -> bool) -> Result<(), String> {
        let state = self.group.leading().await.map_err(|error| error.to_string())?;
        let map = &state.record().map;
        let mut groups = map.settings.groups.clone();
        groups.retain(|id, _| *id != FIRST_GROUP && is_needed(*id));
        tell_each(&groups, |group| self.links.call(group, REPORT_TIME, group_call!(share(map)))).await
    }

    async fn found(&self) -> Result<(), KvError> {
        self.group.found(|place| first_record(rand::random(), place), Vec::new()).await
    }

    /// Changes the record, and gives changed settings a new version.
    async fn change(
        &self,
        change: impl FnOnce(&mut GroupRecord) -> Result<(), KvError>,
    ) -> Result<(), KvError> {
        let change = |record: &mut GroupRecord, state: &GroupState| {
            // A store of one group needs no `attach` after a restore.
            (record.map, record.cluster) = (self.group.map(state), self.group.raft().cluster());
            change(record)?;
            record.map.settings.version += u64::from(record.map.settings != state.record().map.settings);
            Ok(())
        };
        self.group.update(change).await.map(drop)
    }

    /// Records the claims and addresses in these reports.
    async fn learn(&self, store: &StoreReports) -> Result<(), KvError> {
        let learn = |record: &mut GroupRecord| {
            record.map.merge(store.map());
            if !group_in(&record.map, FIRST_GROUP)?.cluster.may_be(record.cluster) {
                return Err(texts::replaced_group());
            }
            for (id, report) in store.answers().filter(|(_, report)| report.status.is_attached) {
                if let Some(known) = record
                    .map
                    .settings
                    .groups
                    .get_mut(&id)
                    .filter(|known| known.cluster.may_be(report.place.cluster))
                {
                    *known = MappedGroup { is_draining: known.is_draining, ..report.place.clone() };
                }
            }
            Ok(())
        };
        self.change(learn).await
    }

    async fn collect(&self, detail: ReportDetail) -> Result<StoreReports, KvError> {
        let state = self.group.leading().await?;
        Ok(StoreReports::collect(&self.links, self.group.map(&state), detail).await)
    }

    /// Returns the number of voters of a cluster that may become a group.
    pub(crate) async fn voters_at(&self, address: String) -> Result<u64, KvError> {
        let any = MappedGroup { addresses: vec![address], ..MappedGroup::default() };
        Ok(self.links.call(&any, CALL_TIME, group_call!(describe())).await.map_err(unreachable)?.voters)
    }

    async fn add_group(&self, id: GroupId, address: &str) -> Result<(), KvError> {
        let any = MappedGroup { addresses: vec![address.into()], ..MappedGroup::default() };
        let new = self.links.call(&any, CALL_TIME, group_call!(describe())).await.map_err(unreachable)?;
        let is_founded = self.group.state().is_some();
        let store = match is_founded {
            true => self.collect(ReportDetail::Totals).await?,
            false => StoreReports::new(first_record(0, self.group.place()).map, BTreeMap::new()),
        };
        let known = group_in(store.map(), id).ok().filter(|known| known.cluster.may_be(new.place.cluster));
        if let Some(known) = known.filter(|_| id != FIRST_GROUP) {
            // If it does not answer at its old addresses, all of them may have changed.
            let place = MappedGroup { is_draining: known.is_draining, ..new.place };
            return if store.of(id).is_ok() { Ok(()) } else { self.record_group(id, place).await };
        }
        check_new_group(&store, &self.terms, id, &new)?;
        let users = self.group.read(StoredUsers::read).await?;
        require!(
            !new.is_closed || users.has_access_record() || users.access(self.tokens).anonymous.is_none(),
            "the new group is closed, and would become as open as this store: close this store first, with `kvadmin \
             access set --anonymous none`. To keep it open, run that command with `admin`"
        );
        if !is_founded {
            self.found().await?;
        }
        // The group first: it must refuse keys before a client can find it. If the rest fails, the command can be repeated.
        let mut map = self.group.map(&*self.group.leading().await?);
        map.merge(store.map());
        let store_id = map.store;
        let place =
            self.links.call(&any, CALL_TIME, group_call!(enroll(id, map))).await.map_err(unreachable)?;
        // No key may reach the group before the access record.
        self.records.share_before_attach(store_id, &place).await.map_err(unreachable)?;
        self.record_group(id, place).await
    }

    async fn record_group(&self, id: GroupId, place: MappedGroup) -> Result<(), KvError> {
        let add = |record: &mut GroupRecord| {
            record.map.settings.groups.insert(id, place);
            Ok(())
        };
        self.change(add).await
    }

    async fn remove_group(&self, id: GroupId) -> Result<(), KvError> {
        let store = self.collect(ReportDetail::Totals).await?;
        let Ok(group) = group_in(store.map(), id) else { return Ok(()) };
        check_removal(&store, id)?;
        // Once all others know that it is draining, none starts a move to it.
        self.change(|record| change_settings(record, &RangeCommand::Drain(id, true))).await?;
        self.share(|other| other != id).await.map_err(KvError::unknown)?;
        let store = self.collect(ReportDetail::Totals).await?;
        check_removal(&store, id)?;
        let remove = |record: &mut GroupRecord| {
            record.map.merge(store.map());
            record.map.settings.groups.remove(&id);
            Ok(())
        };
        self.change(remove).await?;
        // While it runs, it sends its clients on.
        let map = self.group.map(&*self.group.leading().await?);
        if store.of(id).is_ok() {
            let _ = self.links.call(group, REPORT_TIME, group_call!(share(map))).await;
        }
        Ok(())
    }

    async fn move_first_part(&self, span: &KeySpan, target: GroupId) -> Result<(), KvError> {
        let store = self.collect(ReportDetail::Totals).await?;
        check_move(store.map(), span, target)?;
        let mut others = store.map().placement().into_iter().filter(|(_, owner)| *owner != target);
        let Some((span, source)) = others.find_map(|(own, owner)| Some((own.overlap(span)?, owner))) else {
            return Ok(());
        };
        store.of(source).and(store.of(target))?;
        self.start(store.map(), &PlannedMove { span, source, target }).await
    }

    async fn start(&self, map: &StoreMap, planned: &PlannedMove) -> Result<(), KvError> {
        let started = self
            .links
            .call(group_in(map, planned.source)?, 2 * CALL_TIME, group_call!(start(planned, map)))
            .await;
        started.map_err(
            |error| if let KvError::Unavailable(why) = error { KvError::Unknown(why) } else { error },
        )
    }

    async fn abort_moves(&self) -> Result<(), KvError> {
        let store = self.collect(ReportDetail::Totals).await?;
        let mut moves: Vec<PlannedMove> =
            store.answers().filter_map(|(_, report)| Some(report.status.moving.clone()?.planned)).collect();
        moves.sort_by_key(|planned| store.of(planned.source).is_err());
        for planned in moves {
            store.of(planned.source)?;
            self.links
                .call(group_in(store.map(), planned.source)?, CALL_TIME, group_call!(abort(planned)))
                .await?;
        }
        Ok(())
    }

    /// Runs until aborted.
    pub(super) async fn run(&self) {
        loop {
            if self.group.next_turn().await.record().group == FIRST_GROUP
                && let Err(error) = self.round().await
            {
                tracing::debug!(target: LOG, %error, "a round of the planner has failed");
            }
            sleep(ROUND_PAUSE).await;
        }
    }

    async fn round(&self) -> Result<(), KvError> {
        let store = self.collect(ReportDetail::Totals).await?;
        let needs_plan = !store.map().settings.is_paused && !store.is_settled();
        if !needs_plan {
            self.watch.note(&store, Vec::new());
        }
        let shared = self.records.share_missed(&store).await;
        self.learn(&store).await?;
        join_all(Vec::from_iter(store.failures().map(|id| recall(&self.links, store.map(), id)))).await;
        let state = self.group.leading().await?;
        let is_behind = |id| store.of(id).is_ok_and(|report| state.record().map.is_newer_than(&report.stamp));
        if state.record().map.settings.groups.keys().copied().any(is_behind) {
            let _ = self.share(is_behind).await;
        }
        if !needs_plan || shared.is_err() {
            return shared;
        }
        let mut store = self.collect(ReportDetail::Slices).await?;
        let reports = Vec::from_iter(store.answers().map(|(_, report)| report));
        self.departures.lock().forget_if_changed(&reports, self.started.elapsed());
        self.watch.note(&store, store.plan(&self.departures.lock()).obstacles);
        let held_until = self.turn.lock().await;
        let settings = &store.map().settings;
        let is_current =
            self.group.state().is_some_and(|now| now.record().map.settings.version == settings.version);
        if !is_current || settings.is_paused || Instant::now() < *held_until {
            return Ok(());
        }
        match self.next_move(&mut store) {
            Some(planned) => self.start(store.map(), &planned).await,
            None => Ok(()),
        }
    }

    /// Returns the next move. Skips groups with an old count, and sources whose last move has failed lately.
    fn next_move(&self, store: &mut StoreReports) -> Option<PlannedMove> {
        let mut attempts = self.attempts.lock();
        let mut departures = self.departures.lock();
        loop {
            let plan = store.plan(&departures);
            let PlannedMove { span, source, target } = plan.next.as_ref()?;
            if let Some(old) = [*source, *target]
                .into_iter()
                .find(|id| store.of(*id).is_ok_and(|report| report.has_old_count))
            {
                // It counts now, because it was asked for slices.
                store.leave_out(old);
                continue;
            }
            let basis = (store.of(*source).ok()?.claim_number, store.map().settings.version);
            let failed = attempts.get(source).filter(|last| last.basis == basis);
            if failed.is_some_and(|last| last.at.elapsed() < last.wait) {
                store.leave_out(*source);
                continue;
            }
            let wait = failed.map_or(RETRY_TIMES.0, |last| RETRY_TIMES.1.min(2 * last.wait));
            attempts.insert(*source, MoveAttempt { basis, at: Instant::now(), wait });
            tracing::info!(
                target: LOG,
                why = plan.reasons.first(),
                "the planner moves {span} from group {source} to group {target}"
            );
            return plan.next.inspect(|planned| departures.note(planned));
        }
    }
}
