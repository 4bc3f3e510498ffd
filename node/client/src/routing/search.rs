//! Takes one call from group to group, until one serves it.

use std::{
    ops::Range,
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::{BoxFuture, Either, select};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::{KeyRouter, PlacedRange, Sought};
use crate::{Error, group::retry::time_for_attempt};

/// Limit of the first pause. It doubles with each further one.
const PAUSE_BASE: Duration = Duration::from_millis(4);
/// Maximum pause after a refusal. A hand-over takes a few commits.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// Number of pauses after which a hand-over probably waits for a group that is down. Maps are then requested less often.
const EAGER_PAUSES: u32 = 16;
/// Time without an answer from a group after which the others are asked for their maps, again and again.
const PATIENCE: Duration = Duration::from_millis(500);

/// Refusals that one call has got from groups that lack its keys.
#[derive(Clone, Copy)]
pub(crate) struct GroupSearch {
    until: Instant,
    pauses: u32,
}

impl GroupSearch {
    pub(crate) fn new(until: Instant) -> Self {
        Self { until, pauses: 0 }
    }

    /// Waits until another attempt may succeed, after `refuser` has refused one. Fails at the deadline.
    #[inline(never)]
    pub(crate) fn pause<'a>(
        &'a mut self,
        router: &'a Arc<KeyRouter>,
        refuser: &'a Arc<PlacedRange>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let mut changed = pin!(router.changed.notified());
            if router.generation.load(Ordering::Acquire) == refuser.generation() {
                router.ask(refuser);
                if self.pauses > 0 {
                    router.ask_in_turn(if self.pauses < EAGER_PAUSES { PAUSE_MAX } else { PATIENCE });
                }
                let half = PAUSE_BASE.saturating_mul(1 << self.pauses.min(8)).min(PAUSE_MAX) / 2;
                let pause = half + Duration::from_micros(refuser.random() % half.as_micros() as u64);
                self.pauses = self.pauses.saturating_add(1);
                // On a slow link, a long value would be sent again before the first map has arrived.
                let end = self.until.min(Instant::now() + PATIENCE);
                while timeout(pause, changed.as_mut()).await.is_err()
                    && self.pauses == 1
                    && Instant::now() < end
                    && router.fetches.lock().is_running(refuser.id())
                {}
            }
            // An attempt in the last moment would get no answer, and leave the outcome of a write unknown.
            let margin = if self.pauses > 2 { PAUSE_MAX } else { Duration::ZERO };
            if Instant::now() + margin < self.until {
                return Ok(());
            }
            let last = format!(
                "the group at {} does not serve these keys, and no other group is known to have taken them over: see \
                 `kvadmin range list` and `kvadmin cluster health`",
                refuser.endpoint_addresses().join(", ")
            );
            Err(Error::Deadline { may_have_happened: false, last: last.into() })
        })
    }
}

impl KeyRouter {
    /// Makes a read at the group that serves it.
    pub(crate) fn follow<T, F: Future<Output = Result<T, Error>> + Send>(
        self: &Arc<Self>,
        sought: Sought<'_>,
        until: Instant,
        call: impl Fn(Arc<PlacedRange>) -> F,
    ) -> impl Future<Output = Result<T, Error>> {
        self.follow_write(sought, until, &|| true, call)
    }

    /// [`follow`](Self::follow) for a call that may be dropped only while `may_leave` returns true.
    pub(crate) async fn follow_write<T, F: Future<Output = Result<T, Error>> + Send>(
        self: &Arc<Self>,
        sought: Sought<'_>,
        until: Instant,
        may_leave: &(dyn Fn() -> bool + Sync),
        call: impl Fn(Arc<PlacedRange>) -> F,
    ) -> Result<T, Error> {
        let mut search = GroupSearch::new(until);
        loop {
            let placed = self.has_map().then(|| self.owner(sought));
            let owner = placed.as_ref().unwrap_or(&self.home);
            {
                let calling = pin!(call(Arc::clone(owner)));
                let answer = match placed {
                    None => calling.await,
                    Some(_) => self.attend(owner, sought, Instant::now()..until, may_leave, calling).await,
                };
                if !answer.as_ref().is_err_and(Error::is_moved) {
                    return answer;
                }
            }
            search.pause(self, owner).await?;
        }
    }

    /// Waits for a call to one group. If that does not answer, and the others know a new owner, the result is a refusal:
    /// a group that was removed or restored cannot send one. An answer is due from the start of `time`.
    pub(crate) async fn attend<T>(
        self: &Arc<Self>,
        owner: &PlacedRange,
        sought: Sought<'_>,
        time: Range<Instant>,
        may_leave: &(dyn Fn() -> bool + Sync),
        call: Pin<&mut (dyn Future<Output = Result<T, Error>> + Send)>,
    ) -> Result<T, Error> {
        if !self.has_map() {
            return call.await;
        }
        // `select` polls in a fixed order, so a simulation is reproducible.
        let error = match select(call, self.wait_to_leave(owner, sought, time.clone(), may_leave)).await {
            Either::Left((Err(error), _)) if error.is_unreachable() => error,
            Either::Left((answer, _)) => return answer,
            Either::Right(_) => return Err(Error::moved()),
        };
        Err(self.explain_unreachable(owner, sought, time.end, error).await)
    }

    /// Waits until the answer of `owner` is overdue, and the call can go to another group.
    #[inline(never)]
    fn wait_to_leave<'a>(
        self: &'a Arc<Self>,
        owner: &'a PlacedRange,
        sought: Sought<'a>,
        time: Range<Instant>,
        may_leave: &'a (dyn Fn() -> bool + Sync),
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            sleep_until(time.start + time_for_attempt(time.end, PATIENCE)).await;
            self.wait_for_other(owner, sought, may_leave).await;
        })
    }

    /// Returns the error of a call that has not reached `owner`: a refusal, if a new owner becomes known in time.
    #[inline(never)]
    fn explain_unreachable<'a>(
        self: &'a Arc<Self>,
        owner: &'a PlacedRange,
        sought: Sought<'a>,
        until: Instant,
        error: Error,
    ) -> BoxFuture<'a, Error> {
        Box::pin(async move {
            // Another cluster may answer at the addresses. The call had no effect.
            let end = until.min(Instant::now() + 2 * PATIENCE);
            let found = timeout_at(end, self.wait_for_other(owner, sought, &|| true)).await;
            let error = if owner.has_group_of(&self.home) { error } else { error.in_group(owner.id()) };
            if found.is_ok() && Instant::now() < until { Error::moved() } else { error }
        })
    }

    #[inline(never)]
    fn wait_for_other<'a>(
        self: &'a Arc<Self>,
        owner: &'a PlacedRange,
        sought: Sought<'a>,
        may_leave: &'a (dyn Fn() -> bool + Sync),
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            loop {
                let changed = self.changed.notified();
                if !self.is_at(sought, owner) && may_leave() {
                    return;
                }
                self.ask_in_turn(PATIENCE);
                // Without a new map, `may_leave` can change, too.
                let _ = timeout(PATIENCE / 2, changed).await;
            }
        })
    }
}
