//! Decides whether this group serves a request of a client.
//!
//! ```text
//! admit     before the request: waits while its keys are frozen, and sends the client on if they are elsewhere
//! confirm   after a read has taken its position: the keys were served at this position
//! ```
//! Only `confirm` proves anything. For a write, the engine does this when it applies the entry.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::cause::{Cause, texts};
use kv_api::kv::Revision;
use kv_api::once::{AtomicWrite, Condition, KeyChange};
use kv_api::ranges::{KeySpan, MapReply, MapStamp, UnitRules, quoted};
use kv_api::watch::{FeedChange, FeedPage, WatchRequest};
use kv_lsm::StoreError;
use tokio::time::{Instant, sleep};

use super::group::{OwnGroup, again};
use super::record::MoveStep;
use super::state::GroupState;
use super::status::problem;

/// Time for which a request waits for a frozen range, and between two looks at it.
const FROZEN_WAIT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_millis(5));
/// Pause of a client whose write is refused, so that a move can catch up, in milliseconds.
const SLOWED_MS: u32 = 20;

/// Keys that a write may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteScope {
    Unit,
    /// Any keys of the group: the changes are independent.
    Group,
}

/// Admission of requests, and their counts.
pub(crate) struct RangeGate {
    group: Arc<OwnGroup>,
    /// Only one of 2 to this power writes to the moving range passes.
    slowdown: AtomicU32,
    slowed_writes: AtomicU64,
    changes: AtomicU64,
    spanning_requests: AtomicU64,
    spanning_batches: AtomicU64,
}

impl RangeGate {
    pub(super) fn new(group: Arc<OwnGroup>) -> Self {
        let (slowdown, slowed_writes, changes, spanning_requests, spanning_batches) = Default::default();
        Self { group, slowdown, slowed_writes, changes, spanning_requests, spanning_batches }
    }

    /// Returns the state of the group; `None`: the store has no ranges.
    #[inline]
    pub(crate) fn state(&self) -> Option<Arc<GroupState>> {
        self.group.state()
    }

    /// Returns false for a restored or replaced group, which serves no keys.
    pub(crate) fn is_attached(&self) -> bool {
        self.group.state().is_none_or(|state| self.group.check_attached(&state).is_ok())
    }

    /// Returns the reason why the group serves no keys.
    pub(super) fn problem(&self) -> Option<Problem> {
        let state = self.state()?;
        let kind = if self.group.is_replaced(&state) { "group-replaced" } else { "group-detached" };
        self.group.check_attached(&state).err().map(|why| problem(kind, why.to_string(), None).vouched())
    }

    /// Returns the revision for clients of a position in the log.
    pub(crate) fn revision_of(&self, seq: u64) -> Revision {
        self.state().map_or(seq, |state| state.revision_of(seq))
    }

    /// Returns true while the group receives a range.
    pub(crate) fn is_receiving(&self) -> bool {
        self.state().is_some_and(|state| matches!(state.record().moving, Some((_, MoveStep::Incoming(_)))))
    }

    /// Returns true if the store has further groups.
    pub(crate) fn has_other_groups(&self) -> bool {
        self.state()
            .is_some_and(|state| state.record().map.settings.groups.keys().ne([&state.record().group]))
    }

    /// Returns an error if some of these keys wait for their restore. A detached group refuses all keys anyway.
    pub(crate) fn check_not_lost(&self, span: &KeySpan) -> Result<(), KvError> {
        let is_lost = self.state().is_some_and(|state| state.lost().within(span).next().is_some());
        if is_lost && self.is_attached() { Err(texts::keys_lost()) } else { Ok(()) }
    }

    /// Adds the command with which a full group gets more space, unless the planner can move all its keys already.
    pub(crate) fn with_advice_to_grow(&self, error: KvError) -> KvError {
        let advice = match self.state().filter(|_| self.has_other_groups()) {
            None => "to add machines, run `kvadmin group add 2 HOST:PORT --spread`",
            Some(state) if state.enforced().0.is_empty() => {
                "to use the other groups, run `kvadmin range allow --all`"
            }
            Some(_) => "`kvadmin range plan` shows whether keys move to other groups",
        };
        match error {
            KvError::Failed(why) if why.cause() == Some(Cause::DiskFull) => {
                KvError::Failed(why.and(format_args!("; {advice}")))
            }
            other => other,
        }
    }

    /// Answers a client that asks for the map. A restored copy must not lead it to the groups of the original.
    pub(crate) fn map(&self, known: &MapStamp) -> Result<Option<MapReply>, KvError> {
        let Some(state) = self.state() else { return Ok(None) };
        self.group.check_attached(&state)?;
        let map = state.record().map.is_newer_than(known).then(|| self.group.map(&state));
        Ok(Some(MapReply { group: state.record().group, map }))
    }

    /// Returns once the group serves these keys. `has_map`: the client can follow them to another group.
    pub(crate) async fn admit(&self, has_map: bool, spans: &[KeySpan]) -> Result<(), KvError> {
        let is_ready = |state: &GroupState| match spans.iter().all(|span| state.served().covers(span)) {
            false if !spans.iter().all(|span| state.owned().covers(span)) => Err(texts::moved()),
            is_served => Ok(is_served.then_some(())),
        };
        self.wait_for(has_map, spans, is_ready).await.map(drop)
    }

    /// Waits for a state for which `ready` returns something. Returns `None` if the store has no ranges.
    async fn wait_for<T>(
        &self,
        has_map: bool,
        spans: &[KeySpan],
        ready: impl Fn(&GroupState) -> Result<Option<T>, KvError>,
    ) -> Result<Option<T>, KvError> {
        let mut since = None;
        while let Some(state) = self.state() {
            // Read first: the node wakes after it has learnt of a replacement.
            let is_awake = self.group.is_awake();
            if has_map && self.group.is_replaced(&state) {
                return Err(texts::moved());
            }
            self.group.check_attached(&state)?;
            if !has_map && spans.iter().any(|span| state.enforced().touched_by(span).is_some()) {
                return Err(texts::moved());
            }
            let is_visible = state.ownership().seq() <= self.group.store().newest_revision();
            if let Some(found) = ready(&state)?.filter(|_| is_visible && is_awake) {
                return Ok(Some(found));
            }
            if since.get_or_insert_with(Instant::now).elapsed() >= FROZEN_WAIT.0 {
                return Err(again());
            }
            sleep(FROZEN_WAIT.1).await;
        }
        Ok(None)
    }

    /// Returns the state of the group at the sequence number `position`, if it has served these keys from then until now.
    pub(crate) fn confirm(
        &self,
        position: u64,
        span: &KeySpan,
    ) -> Result<Option<Arc<GroupState>>, StoreError> {
        match self.state() {
            Some(state) if state.ownership().seq() > position || !state.served().covers(span) => {
                Err(StoreError::Cancelled("the ranges of this group have changed during the read".into()))
            }
            state => Ok(state),
        }
    }

    /// Admits a write, or the check of its conditions. Returns the number of the last change of the owned keys.
    pub(crate) async fn admit_write(
        &self,
        has_map: bool,
        write: &AtomicWrite,
        scope: WriteScope,
    ) -> Result<u64, KvError> {
        let of_condition = |condition: &Condition| match condition {
            Condition::Range { from, to, .. } => KeySpan { from: from.clone(), to: to.clone() },
            other => KeySpan::of_key(other.key()),
        };
        let changed = write.changes.iter().map(|change| KeySpan::of_key(change.key()));
        let spans: Vec<KeySpan> = write.conditions.iter().map(of_condition).chain(changed).collect();
        let Some(state) = self.state() else { return Ok(0) };
        if scope == WriteScope::Unit && spanned(&state.record().map.settings.rules, &spans).is_some() {
            match spanned(state.enforced(), &spans) {
                Some(keys) if has_map => return Err(KvError::Invalid(texts::spans_units(keys))),
                Some(_) => return Err(texts::moved()),
                None if deletes_empty_bucket(write) => 0,
                None if !has_map && write.conditions.is_empty() => {
                    self.spanning_batches.fetch_add(1, Relaxed)
                }
                None => self.spanning_requests.fetch_add(1, Relaxed),
            };
        }
        self.admit(has_map, &spans).await?;
        // A restore would revive a deleted key, and skip a counter that has begun at zero.
        let needs_old_key =
            |change: &&KeyChange| matches!(change, KeyChange::Delete { .. } | KeyChange::Add { .. });
        let lost = self.state().filter(|now| !now.lost().is_empty());
        if lost.is_some_and(|now| {
            write.changes.iter().filter(needs_old_key).any(|change| now.lost().contains(change.key()))
        }) {
            return Err(texts::keys_lost());
        }
        if let Some((ticket, MoveStep::Sending)) = &state.record().moving
            && write.changes.iter().any(|change| ticket.planned.span.contains(change.key()))
            && self.slowed_writes.fetch_add(1, Relaxed).trailing_zeros() < self.slowdown.load(Relaxed)
        {
            return Err(KvError::Busy { retry_after_ms: SLOWED_MS });
        }
        self.changes.fetch_add(write.changes.len() as u64, Relaxed);
        Ok(state.claim_number())
    }

    /// Returns an error if the owned keys have changed since a request was admitted. Its keys may have been away while the
    /// node read them.
    pub(crate) fn check_unmoved(&self, admitted: u64) -> Result<(), KvError> {
        if self.state().is_none_or(|state| state.claim_number() == admitted) { Ok(()) } else { Err(again()) }
    }

    /// Answers a watcher. `changes` does so with sequence numbers for revisions, and as if no range moved.
    pub(crate) async fn watch<F: Future<Output = Result<FeedPage, KvError>>>(
        &self,
        has_map: bool,
        mut request: WatchRequest,
        changes: impl FnOnce(WatchRequest) -> F,
    ) -> Result<FeedPage, KvError> {
        let (span, mut after) =
            (KeySpan { from: request.from.clone(), to: request.to.clone() }, request.after);
        let newest = || self.group.store().newest_revision();
        let ready = |state: &GroupState| {
            if after.is_none() && !state.owned().covers(&span) {
                return Err(texts::moved());
            }
            let position = newest();
            let is_current = after.is_some() || self.confirm(position, &span).is_ok();
            let after = after.unwrap_or(self.revision_of(position));
            let (seq, until) = state.feed(&span, after)?;
            Ok((is_current && until.is_none_or(|until| after < until)).then_some((after, seq, until)))
        };
        if let Some((revision, seq, until)) =
            self.wait_for(has_map, std::slice::from_ref(&span), ready).await?
        {
            (after, request.after) = (Some(revision), Some(seq));
            request.wait_ms = if until.is_some() { 0 } else { request.wait_ms };
        }
        // Without ranges, sequence numbers are revisions.
        let (after, asked) = (after.unwrap_or_else(newest), request.after);
        let page = changes(request).await;
        let Some(state) = self.state() else { return page };
        let mut page = page.map_err(|error| match error {
            KvError::Compacted { oldest } => KvError::Compacted { oldest: state.revision_of(oldest) },
            other => other,
        })?;
        let (seq, until) = state.feed(&span, after)?;
        page.has_handover = until.is_some();
        // A node that was behind the watcher has missed a shift of the revisions. Its page begins too late, so it is dropped.
        let until = if Some(seq) < asked { after } else { until.unwrap_or(Revision::MAX) };
        page.newest = state.revision_of(page.newest);
        page.through = state.revision_of(page.through).min(until).max(after);
        // Another group may have the next changes.
        page.through_time = page.through_time.filter(|_| page.through < until);
        page.changes.retain_mut(|FeedChange { change, .. }| {
            change.revision = state.revision_of(change.revision);
            after < change.revision && change.revision <= until
        });
        Ok(page)
    }

    pub(super) fn set_slowdown(&self, slowdown: u32) {
        self.slowdown.store(slowdown, Relaxed);
    }

    pub(super) fn is_slowing(&self) -> bool {
        self.slowdown.load(Relaxed) > 0
    }

    /// Returns the number of admitted changes of keys.
    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Relaxed)
    }

    /// Returns the numbers of requests, and of batches without conditions, that a rule would have refused.
    pub(super) fn spanning(&self) -> (u64, u64) {
        (self.spanning_requests.load(Relaxed), self.spanning_batches.load(Relaxed))
    }
}

/// Returns true for the write of `DeleteBucket`. If a rule refuses it, the gateway sends one without the range.
fn deletes_empty_bucket(write: &AtomicWrite) -> bool {
    matches!(
        (&*write.conditions, &*write.changes),
        ([Condition::Range { from, keys: 1, .. }], [KeyChange::Delete { key }]) if from == key && key.ends_with(b"/")
    )
}

/// Names keys that are in different units; `None` if all are in one.
fn spanned(rules: &UnitRules, spans: &[KeySpan]) -> Option<String> {
    let first = &spans.first()?.from;
    let unit = rules.unit_of(first);
    spans.iter().find_map(|span| match rules.is_one_unit(span) {
        true => (rules.unit_of(&span.from) != unit)
            .then(|| format!("{} and {}", quoted(first), quoted(&span.from))),
        false => Some(span.to_string()),
    })
}

#[cfg(test)]
#[path = "gate_tests.rs"]
mod tests;
