//! The leader's part in moves: starts and runs those of which its group is the source, and cleans up after all.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use kv_api::KvError;
use kv_api::ranges::{FIRST_GROUP, KeySpan, OBJECT_PART_INFIX, PlannedMove, StoreMap, quoted};
use kv_lsm::keeping::KeepRules;
use kv_lsm::{LogTime, ScanRange, Store, StoreError};
use kv_vfs::planted_bug;
use tokio::time::{Instant, sleep, timeout};

use super::ages::MovedAges;
use super::buckets::StoredBuckets;
use super::cleaner::clean;
use super::commands::{check_move, group_in};
use super::copier::{PAGE_BYTES, RangeCopier};
use super::gate::RangeGate;
use super::group::OwnGroup;
use super::links::{CALL_TIME, GroupLinks, group_call};
use super::record::{GroupRecord, MoveStep, MoveTicket, RangeRelease, in_another_move};
use super::state::GroupState;
use super::status::report_of;
use super::survey::Surveyor;
use super::wire::{RecordCopy, ReportDetail};

const LOG: &str = "kvnode::ranges::mover";

/// Time after which a frozen range is served again.
const FROZEN_MAX: Duration = Duration::from_secs(5);
/// Number of rounds that do not shrink after which a move is aborted.
const STALLED_ROUNDS_MAX: u32 = 10;
/// Time for all rounds: at least this time, and this multiple of the time of the first pass. Rounds that shrink by a quarter each need
/// three times as long as that pass.
const ROUNDS_TIME: (Duration, u32) = (Duration::from_secs(30), 4);
/// Maximum time in seconds for which a target may have to wait until expired keys have expired there, too.
const EXPIRY_WAIT_MAX: LogTime = 3;
/// Time between two checks whether a running copy is still wanted.
const WATCH_INTERVAL: Duration = Duration::from_millis(50);
/// Pause between two attempts to tell a target of an abort.
const CANCEL_PAUSE: Duration = Duration::from_secs(1);
const NEW_LEADER: &str = "the source has got a new leader";

/// Job that takes the own group through the steps of its move.
pub(super) struct RangeMover {
    group: Arc<OwnGroup>,
    links: Arc<GroupLinks>,
    gate: Arc<RangeGate>,
    surveyor: Arc<Surveyor>,
    /// Nonce of the move that this node has started, until its copy begins. No copy runs twice.
    started: AtomicU64,
    /// Cluster version of the target of that move.
    target_version: AtomicU32,
}

impl RangeMover {
    pub(super) fn new(
        group: Arc<OwnGroup>,
        links: Arc<GroupLinks>,
        gate: Arc<RangeGate>,
        surveyor: Arc<Surveyor>,
    ) -> Self {
        Self { group, links, gate, surveyor, started: AtomicU64::new(0), target_version: AtomicU32::new(0) }
    }

    /// Starts a move, unless it runs already.
    pub(super) async fn start(&self, planned: PlannedMove, mut map: StoreMap) -> Result<(), KvError> {
        let state = self.group.leading().await?;
        match &state.record().moving {
            Some((own, step)) if own.planned == planned && *step != MoveStep::Aborted => return Ok(()),
            Some(_) => return Err(in_another_move(planned.source)),
            None => map.merge(&state.record().map),
        };
        if let Some(earlier) =
            state.record().uncancelled.iter().find(|earlier| earlier.planned.target == planned.target)
        {
            self.cancel_again(earlier, &map).await?;
        }
        let report =
            report_of(&self.links, group_in(&map, planned.target)?, &map.stamp(), ReportDetail::Totals)
                .await?;
        let target = &report.status;
        if target.moving.is_some() {
            return Err(in_another_move(planned.target));
        }
        self.group.check_target_version(planned.target, report.cluster_version).await?;
        self.check_keys(&state, &planned, report.space_for_next_move()).await?;
        let start = |record: &mut GroupRecord, _: &GroupState| {
            record.map.merge(&map);
            check_move(&record.map, &planned.span, planned.target)?;
            let number = record.last_move.max(target.last_move).saturating_add(1);
            let ticket = MoveTicket { number, planned, nonce: rand::random::<u64>() | 1 };
            record.start(&ticket)?;
            self.target_version.store(report.cluster_version, Relaxed);
            self.started.store(ticket.nonce, Relaxed);
            Ok(())
        };
        self.group.update(start).await.map(drop)
    }

    /// Refuses a range that does not fit into the target, or that this node cannot send.
    async fn check_keys(&self, state: &GroupState, planned: &PlannedMove, space: u64) -> Result<(), KvError> {
        let PlannedMove { span, source, target } = planned.clone();
        let bytes = self.surveyor.weigh(state, span.clone()).await?;
        let object = self.group.read(move |store| cut_object(store, &span)).await?;
        Err(KvError::invalid(if bytes > space {
            format!(
                "group {target} has space for {} MiB, and {} needs {} MiB or more: move fewer keys, or choose another group",
                space >> 20,
                planned.span,
                bytes.div_ceil(1 << 20)
            )
        } else if let Some(key) = object {
            format!(
                "an earlier version has stored {key} in parts, which this move would separate: run `kvadmin compact`"
            )
        } else if self.group.store().options().change_list_bytes == 0 {
            format!("a move needs the list of changes, but engine.change_list_bytes is 0 in group {source}")
        } else {
            return Ok(());
        }))
    }

    /// Aborts the move of which this group is the source, if it is wanted, and not decided yet.
    pub(super) async fn abort(
        &self,
        is_wanted: impl Fn(&MoveTicket) -> bool,
        why: &str,
    ) -> Result<(), KvError> {
        let abort = |record: &mut GroupRecord, state: &GroupState| {
            if let Some((ticket, _)) = state.record().moving.as_ref().filter(|(ticket, _)| is_wanted(ticket))
            {
                record.abort(ticket, why);
            }
            Ok(())
        };
        self.group.update(abort).await.map(drop)
    }

    /// Runs until aborted.
    pub(super) async fn run(&self) {
        futures::join!(self.take_steps(), self.repeat_cancels());
    }

    /// Tells targets of aborts that they have missed, because they were down.
    async fn repeat_cancels(&self) {
        loop {
            let state = self.group.next_turn().await;
            for ticket in &state.record().uncancelled {
                // The next turn repeats what fails.
                let _ = self.cancel_again(ticket, &state.record().map).await;
            }
            sleep(CANCEL_PAUSE).await;
        }
    }

    async fn cancel_again(&self, ticket: &MoveTicket, map: &StoreMap) -> Result<(), KvError> {
        self.cancel(ticket, map).await?;
        let forget = |record: &mut GroupRecord, _: &GroupState| {
            record.uncancelled.retain(|other| other != ticket);
            Ok(())
        };
        self.group.update(forget).await.map(drop)
    }

    async fn cancel(&self, ticket: &MoveTicket, map: &StoreMap) -> Result<(), KvError> {
        let Ok(target) = group_in(map, ticket.planned.target) else { return Ok(()) };
        self.links.call(target, CALL_TIME, group_call!(cancel(ticket))).await
    }

    async fn take_steps(&self) {
        loop {
            let state = self.group.next_turn().await;
            let mut has_work = state.record().moving.is_some();
            while has_work {
                has_work = self.step().await.unwrap_or_else(|error| {
                    tracing::debug!(target: LOG, %error, "a step of a move is repeated");
                    false
                });
            }
        }
    }

    /// Takes the next step. Returns false if there is none.
    async fn step(&self) -> Result<bool, KvError> {
        let state = self.group.leading().await?;
        let GroupRecord { moving: Some((ticket, step)), map, last_abort, .. } = state.record() else {
            return Ok(false);
        };
        let PlannedMove { span, target, .. } = &ticket.planned;
        let mut uncancelled = None;
        let next = match *step {
            // A target never ends a move by itself: the source may have released the range.
            MoveStep::Incoming(_) => return Ok(false),
            MoveStep::Sending | MoveStep::Frozen => {
                if let Err(why) = self.send_if_started(ticket, map).await {
                    self.abort(|own| own == ticket, &why).await?;
                }
                return Ok(true);
            }
            MoveStep::Released(release) => {
                self.links
                    .call(group_in(map, *target)?, CALL_TIME, group_call!(accept(ticket, release, map)))
                    .await?;
                tracing::info!(target: LOG, "{span} has moved to group {target}");
                Some(MoveStep::Cleaning)
            }
            MoveStep::Aborted => {
                // A target that is down must not keep this group from moves with others.
                uncancelled = self.cancel(ticket, map).await.err().map(|_| ticket.clone());
                tracing::warn!(
                    target: LOG,
                    why = last_abort.as_deref(),
                    "the move of {span} to group {target} is aborted"
                );
                None
            }
            MoveStep::Cleaning => clean(&self.group, ticket).await.map(|()| None)?,
        };
        let advance = |record: &mut GroupRecord, _: &GroupState| {
            record.uncancelled.extend(uncancelled);
            record.advance(ticket, *step, next)
        };
        self.group.update(advance).await.map(|_| true)
    }

    /// Returns the reason for an abort, unless the range is released.
    async fn send_if_started(&self, ticket: &MoveTicket, map: &StoreMap) -> Result<(), String> {
        if self.started.swap(0, Relaxed) != ticket.nonce {
            return Err(NEW_LEADER.into());
        }
        let core = self.group.raft().core();
        let term = core.leading_term();
        let is_wanted = || {
            let step = self.group.state().and_then(|state| state.record().step_in(ticket));
            core.leading_term() == term && matches!(step, Some(MoveStep::Sending | MoveStep::Frozen))
        };
        let unwanted = async {
            while is_wanted() {
                sleep(WATCH_INTERVAL).await;
            }
        };
        let sent = tokio::select! {
            biased;
            () = unwanted => Err(NEW_LEADER.into()),
            sent = Box::pin(self.send(ticket, map)) => sent.map_err(|error| match error {
                KvError::Failed(why) | KvError::Invalid(why) => why.into(),
                other => other.to_string(),
            }),
        };
        self.gate.set_slowdown(0);
        sent
    }

    /// Copies, freezes and releases a range.
    async fn send(&self, ticket: &MoveTicket, map: &StoreMap) -> Result<(), KvError> {
        let (group, target) = (&*self.group, group_in(map, ticket.planned.target)?);
        let time = group.raft().log_time().await?;
        let (reception, target_map) =
            self.links.call(target, CALL_TIME, group_call!(begin(ticket, map, time))).await?;
        let ages = MovedAges::new(reception, &group.read(StoredBuckets::read).await?);
        let mut copier =
            RangeCopier::new(group, &self.links, target, ticket, ages, self.target_version.load(Relaxed));
        self.catch_up(&mut copier).await?;
        check_expiry_wait(&mut copier, reception.translate(group.raft().log_time().await?)).await?;
        group.update(|record, _| record.advance(ticket, MoveStep::Sending, Some(MoveStep::Frozen))).await?;
        let late = |_| {
            KvError::failed(format!("the last changes have not reached the target within {FROZEN_MAX:?}"))
        };
        let completing = async {
            copier.last_round().await?;
            self.share_keep_rules(ticket, map).await?;
            if !copier.has_expiring_keys() {
                return Ok(None);
            }
            // Log time may have leapt since the first check. Later leaps do not matter: a frozen range answers no reads.
            let time = group.store().log_time();
            check_expiry_wait(&mut copier, reception.translate(time)).await.map(|()| Some(time))
        };
        let time = timeout(FROZEN_MAX, completing).await.map_err(late)??;
        let release_of = |state: &GroupState| RangeRelease { revision: state.revision(), time };
        if planted_bug::is("accept before the release") {
            let release = release_of(&*group.leading().await?);
            self.links.call(target, CALL_TIME, group_call!(accept(ticket, release, map))).await?;
        }
        let release = |record: &mut GroupRecord, state: &GroupState| {
            record.map.merge(&target_map);
            record.release(ticket, release_of(state))
        };
        group.update(release).await.map(drop)
    }

    /// Gives the target bucket settings that are at least as new as those of the last write here. Without its keep rule, a
    /// write there would replace a locked version.
    async fn share_keep_rules(&self, ticket: &MoveTicket, map: &StoreMap) -> Result<(), KvError> {
        // The first group has the newest settings.
        if ticket.planned.target == FIRST_GROUP || KeepRules::of(self.group.store()).by_prefix().is_empty() {
            return Ok(());
        }
        let store = map.store;
        let copy = &RecordCopy::Buckets(self.group.read(StoredBuckets::read).await?.shared());
        self.links
            .call(group_in(map, ticket.planned.target)?, CALL_TIME, group_call!(share_records(store, copy)))
            .await
    }

    /// Sends all keys, then rounds until one is short. Slows the writers down while the rounds do not shrink.
    async fn catch_up(&self, copier: &mut RangeCopier<'_>) -> Result<(), KvError> {
        let begun = Instant::now();
        let (mut before, mut stalled) = (copier.scan().await?, 0);
        let rounds = async {
            while stalled < STALLED_ROUNDS_MAX {
                let bytes = copier.round().await?;
                if bytes < PAGE_BYTES {
                    return Ok(true);
                }
                stalled += u32::from(bytes > std::mem::replace(&mut before, bytes) / 4 * 3);
                self.gate.set_slowdown(stalled);
            }
            Ok::<_, KvError>(false)
        };
        if timeout(ROUNDS_TIME.0.max(begun.elapsed() * ROUNDS_TIME.1), rounds).await.unwrap_or(Ok(false))? {
            return Ok(());
        }
        Err(KvError::failed(format!(
            "clients write to the range faster than it moves, at {} KiB/s at most: raise `kvadmin range limit`",
            copier.rate() >> 10
        )))
    }
}

/// Fails if the log time of the target is far behind `time`. After a release, no group would serve the range until then.
async fn check_expiry_wait(copier: &mut RangeCopier<'_>, time: LogTime) -> Result<(), KvError> {
    if time.saturating_sub(copier.target_time().await?) > EXPIRY_WAIT_MAX {
        return Err(KvError::Failed("the log time of the target has fallen behind during the move".into()));
    }
    Ok(())
}

/// Names an object of an earlier version whose key and parts may be on both sides of a bound of the interval.
fn cut_object(store: &Store, span: &KeySpan) -> Result<Option<String>, StoreError> {
    for cut in [&span.from].into_iter().chain(&span.to) {
        for key in (0..cut.len()).filter(|at| cut.get(*at) == Some(&0)).map(|at| cut.slice(..at)) {
            if store
                .scan(ScanRange::prefix([&key, OBJECT_PART_INFIX].concat()))?
                .next()
                .transpose()?
                .is_some()
            {
                return Ok(Some(quoted(&key)));
            }
        }
    }
    Ok(None)
}
