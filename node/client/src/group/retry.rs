//! Retries: decides after a failed attempt whether, where and when to try again. Attempts at nodes that do not answer
//! continue meanwhile, because they may still succeed.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    future::poll_fn,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use futures::future::BoxFuture;
use kv_api::{Cause, KvError, Reason};
use tokio::time::{Instant, sleep};

use crate::{
    Error,
    error::{AttemptFailure, ConnectFailure},
    group::endpoints::{CLOSED_MAX, Endpoint, Endpoints, Route},
};

/// Time without any bytes from or to a node after which it counts as silent. A call that may be repeated then
/// also goes to another node.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(2);
/// Limit of the first pause. Each further pause has twice the limit of the one before it.
const BACKOFF_BASE: Duration = Duration::from_millis(10);
/// Maximum length of a pause.
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// Maximum number of consecutive leader hints that are followed without a pause.
const REDIRECTS_MAX: u32 = 2;

/// Rule for a call with an unknown outcome: the request was sent, but no answer came. If it is certain that
/// nothing happened, any call may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Repeat the call: it only reads, or may safely run twice. A final error does not mention the unknown
    /// outcome.
    Read,
    /// Repeat the call: it may safely run twice, or the user has allowed this. A final error says that the
    /// write may have happened.
    WriteAgain,
    /// Do not repeat the call. Its error says that the write may have happened.
    WriteOnce,
}

/// One attempt of a call. Its reply goes to a [`ReplySlot`](super::reply::ReplySlot).
pub(crate) type RunningAttempt<'a> = BoxFuture<'a, Result<(), AttemptFailure>>;

/// Returns random bytes that no other process gets. After a fork, the generator of a thread returns the same numbers in each child,
/// and their uploads of one key would take each other over.
pub(crate) fn unique_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    if rand::TryRng::try_fill_bytes(&mut rand::rngs::SysRng, &mut bytes).is_err() {
        rand::fill(&mut bytes);
    }
    bytes
}

/// Randomness for the back-off (splitmix64).
pub(crate) struct Jitter(AtomicU64);

impl Jitter {
    pub(crate) fn new(seed: Option<u64>) -> Self {
        Self(AtomicU64::new(seed.unwrap_or_else(|| u64::from_le_bytes(unique_bytes()))))
    }

    /// Returns a pause with full jitter: a random time between 0 and a limit that grows exponentially.
    fn backoff(&self, pauses: u32) -> Duration {
        // 16 doublings are far above `BACKOFF_MAX`. More than 31 would overflow the factor.
        let limit = BACKOFF_BASE.saturating_mul(1 << pauses.min(16)).min(BACKOFF_MAX);
        let micros = u64::try_from(limit.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.next() % micros.saturating_add(1))
    }

    pub(crate) fn next(&self) -> u64 {
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut z = self.0.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

/// Makes attempts until one succeeds, an error is final, or the deadline is reached. An attempt at a silent node
/// continues while the next ones run, and may still succeed.
///
/// A write that must not run twice stays at a silent node until another node leads. `replaced` waits for that, and
/// returns the reason for the error. A node is not silent before the start of `time`; its end is the deadline.
pub(crate) async fn run<'a>(
    endpoints: &Endpoints,
    jitter: &Jitter,
    route: &Route,
    repeat: Repeat,
    time: Range<Instant>,
    attempt: &(dyn Fn(Arc<Endpoint>) -> RunningAttempt<'a> + Sync),
    replaced: impl Fn(Arc<Endpoint>) -> BoxFuture<'a, String>,
) -> Result<(), Error> {
    let (mut history, until) = (RetryState::new(endpoints, route, repeat), time.end);
    let mut silent = SilentAttempts::default();
    let mut is_preferred_next = true;
    loop {
        // Only between two attempts: a running one could still take effect.
        while let Some((endpoint, refusal)) = silent.refused.pop() {
            if let Some(error) = history.on_late_refusal(&endpoint, refusal) {
                return Err(error);
            }
        }
        let preferred = match route {
            Route::Preferring(address) if is_preferred_next => Some(endpoints.named(address)),
            _ => None,
        };
        is_preferred_next = !is_preferred_next;
        let endpoint = preferred.filter(|preferred| !silent.has(preferred));
        let endpoint = endpoint.unwrap_or_else(|| silent.pick_another(endpoints, route));
        let mut trying = attempt(Arc::clone(&endpoint));
        let has_further_endpoint = silent.count() + 1 < endpoints.count();
        let may_ask_another = !matches!(route, Route::Only(_)) && has_further_endpoint;
        // `None`: the node is silent.
        let answering = async {
            if may_ask_another && repeat == Repeat::WriteOnce {
                tokio::select! {
                    answer = trying.as_mut() => Some(answer),
                    why = replaced(Arc::clone(&endpoint)) => Some(Err(AttemptFailure::Lost(why))),
                }
            } else if may_ask_another {
                let wait = time.start.saturating_duration_since(Instant::now());
                endpoint
                    .progress
                    .wait(wait + time_for_attempt(until - wait, SILENCE_MAX), trying.as_mut())
                    .await
            } else {
                Some(trying.as_mut().await)
            }
        };
        let answer = tokio::select! {
            answer = answering => answer,
            () = silent.success() => return Ok(()),
        };
        let failure = match answer {
            Some(Ok(())) => return Ok(()),
            Some(Err(failure)) => failure,
            None => {
                tracing::debug!(endpoint = endpoint.address, "silent node: another one is asked, too");
                history.last = format!("{}: no answer", endpoint.address).into();
                history.note_unknown();
                // The silent attempt may still wait for a connection. So it does not prove that there is a
                // node at this address: only an earlier answer does.
                history.reached |= endpoint.is_kvnode.load(Ordering::Relaxed);
                endpoints.avoid(&endpoint);
                silent.push(endpoint, trying);
                continue;
            }
        };
        tracing::debug!(endpoint = endpoint.address, ?failure, "an attempt failed");
        let pause = match history.on_failure(&endpoint, failure) {
            RetryAction::End(error) => return Err(error),
            RetryAction::AtOnce => Duration::ZERO,
            RetryAction::BackOff { at_least } => jitter.backoff(history.pauses).max(at_least),
        };
        tokio::select! {
            () = sleep(pause.min(until.saturating_duration_since(Instant::now()))) => {}
            () = silent.success() => return Ok(()),
        }
        if Instant::now() >= until {
            return Err(history.expired());
        }
        if !pause.is_zero() {
            history.pauses += 1;
        }
    }
}

/// Returns the time limit for one attempt: `max`, or a third of the time until `until` if that is shorter. So
/// there is time for attempts at two further nodes.
pub(crate) fn time_for_attempt(until: Instant, max: Duration) -> Duration {
    max.min(until.saturating_duration_since(Instant::now()) / 3)
}

/// Next step after a failed attempt.
enum RetryAction {
    /// The call fails.
    End(Error),
    /// Try again at once.
    AtOnce,
    /// Try again after a pause.
    BackOff { at_least: Duration },
}

impl RetryAction {
    const LATER: RetryAction = RetryAction::BackOff { at_least: Duration::ZERO };
}

/// State of all attempts of one call.
struct RetryState<'a> {
    endpoints: &'a Endpoints,
    route: &'a Route,
    repeat: Repeat,
    /// Number of pauses so far.
    pauses: u32,
    /// Number of consecutive attempts that did not reach a node.
    misses: usize,
    /// Number of consecutive leader hints that were followed.
    redirects: u32,
    /// Number of consecutive leader hints that could not be followed.
    unreachable_leaders: usize,
    /// True if any node was reached.
    reached: bool,
    /// Number of attempts of a write that were sent, and whose outcome is unknown.
    unknown_attempts: u32,
    /// Endpoints at which no further attempt can succeed, with the reason.
    hopeless: BTreeMap<String, Error>,
    /// Endpoints that could not be reached when they were last tried, with the reason. The final error names
    /// them all, because one of them may be the leader.
    failures: BTreeMap<String, String>,
    /// Result of the last attempt, for the final error.
    last: Cow<'static, str>,
    /// Last answer of a node that is unavailable. It may have the reason why later attempts get no answer in time.
    unavailable: Option<String>,
    /// Cause of the last error with which a node has answered.
    cause: Option<Cause>,
}

impl<'a> RetryState<'a> {
    fn new(endpoints: &'a Endpoints, route: &'a Route, repeat: Repeat) -> Self {
        Self {
            endpoints,
            route,
            repeat,
            pauses: 0,
            misses: 0,
            redirects: 0,
            unreachable_leaders: 0,
            reached: false,
            unknown_attempts: 0,
            hopeless: BTreeMap::new(),
            failures: BTreeMap::new(),
            last: "nothing was tried".into(),
            unavailable: None,
            cause: None,
        }
    }

    /// Records a failed attempt. Returns the next step.
    fn on_failure(&mut self, endpoint: &Arc<Endpoint>, failure: AttemptFailure) -> RetryAction {
        match failure {
            AttemptFailure::Connect(failure) => return self.not_connected(endpoint, failure),
            AttemptFailure::NotSent(why) => return self.go_on_elsewhere(endpoint, why),
            // All other failures need an open connection.
            _ => self.record_reached(endpoint),
        }
        match failure {
            AttemptFailure::Lost(why) => self.lost(endpoint, why.into()),
            AttemptFailure::Again(why) => self.later(why),
            AttemptFailure::Throttled => self.later("busy: too many requests on this connection"),
            _ if failure.is_moved() => self.end(Error::moved()),
            AttemptFailure::Answered(error) => self.on_error_answer(endpoint, error),
            AttemptFailure::Final(error) => self.end(error),
            AttemptFailure::Unreadable { endpoint, what } => {
                self.note_unknown();
                self.end(Error::Protocol { endpoint, what })
            }
            AttemptFailure::Late { sent } => {
                if sent {
                    self.note_unknown();
                    // The next call must not wait for the same node. A leader that hangs, or is cut off from
                    // the other nodes, keeps its connections open.
                    self.endpoints.avoid(endpoint);
                    self.last = format!("{}: no answer", endpoint.address).into();
                }
                RetryAction::End(self.expired())
            }
            // Handled above.
            AttemptFailure::Connect(_) | AttemptFailure::NotSent(_) => RetryAction::LATER,
        }
    }

    /// Handles an error with which the node has answered. Returns the next step.
    fn on_error_answer(&mut self, endpoint: &Arc<Endpoint>, error: KvError) -> RetryAction {
        self.cause = error.cause();
        match error {
            KvError::Unknown(why) => self.lost(endpoint, why),
            KvError::NotLeader { leader } => self.redirect(endpoint, leader),
            KvError::Busy { retry_after_ms } => {
                self.last = format!("{}: {error}", endpoint.address).into();
                RetryAction::BackOff { at_least: Duration::from_millis(u64::from(retry_after_ms)) }
            }
            KvError::Unavailable(_) => {
                self.endpoints.avoid(endpoint);
                let why = format!("{}: {error}", endpoint.address);
                self.unavailable = Some(why.clone());
                self.later(&why)
            }
            KvError::TooLarge { limit, max, actual } => self.end(Error::TooLarge { limit, max, actual }),
            KvError::Invalid(what) => self.end(Error::Invalid(what)),
            KvError::Denied(what) => self.end(Error::Denied(what)),
            KvError::Failed(what) => self.end(Error::Failed(what)),
            KvError::Corrupt(what) => self.end(Error::Corrupt(what)),
            KvError::Compacted { oldest } => self.end(Error::Compacted { oldest }),
            KvError::SnapshotExpired => self.end(Error::SnapshotExpired),
        }
    }

    fn note_unknown(&mut self) {
        self.unknown_attempts += u32::from(self.repeat != Repeat::Read);
    }

    /// Records that a silent attempt was refused in the end. Returns the error of a write that no other attempt can have made.
    fn on_late_refusal(&mut self, endpoint: &Arc<Endpoint>, refusal: AttemptFailure) -> Option<Error> {
        self.unknown_attempts = self.unknown_attempts.checked_sub(1)?;
        match self.on_failure(endpoint, refusal) {
            RetryAction::End(error) if self.unknown_attempts == 0 => Some(error),
            _ => None,
        }
    }

    fn record_reached(&mut self, endpoint: &Endpoint) {
        self.reached = true;
        self.failures.remove(&endpoint.address);
        endpoint.set_reached(true);
        self.misses = 0;
        endpoint.closed_connections.store(0, Ordering::Relaxed);
        endpoint.is_kvnode.store(true, Ordering::Relaxed);
    }

    fn not_connected(&mut self, endpoint: &Arc<Endpoint>, failure: ConnectFailure) -> RetryAction {
        let address = &endpoint.address;
        if !matches!(failure, ConnectFailure::Closed) {
            endpoint.closed_connections.store(0, Ordering::Relaxed);
        }
        let error = match failure {
            ConnectFailure::Transient(why) => return self.go_on_elsewhere(endpoint, why),
            ConnectFailure::Closed => {
                let reason = "closed the connection without an answer".to_owned();
                let closed = endpoint.closed_connections.fetch_add(1, Ordering::Relaxed) + 1;
                if closed < CLOSED_MAX || endpoint.is_kvnode.load(Ordering::Relaxed) {
                    return self.go_on_elsewhere(endpoint, format!("{address}: {reason}"));
                }
                Error::NotKvnode { endpoint: address.clone(), reason: reason.into() }
            }
            ConnectFailure::Permanent(error) => error,
        };
        self.hopeless.insert(address.clone(), error.clone());
        let all_hopeless = match self.route {
            Route::Only(_) => true,
            _ => {
                let configured = self.endpoints.configured_addresses();
                configured.iter().all(|address| self.hopeless.contains_key(address))
            }
        };
        if all_hopeless { self.end(error) } else { self.go_on_elsewhere(endpoint, error.to_string()) }
    }

    /// Switches to the next endpoint. Pauses only after one attempt at each endpoint.
    fn go_on_elsewhere(&mut self, endpoint: &Arc<Endpoint>, why: String) -> RetryAction {
        self.failures.insert(endpoint.address.clone(), why.clone());
        self.last = why.into();
        endpoint.set_reached(false);
        self.endpoints.avoid(endpoint);
        self.misses += 1;
        let round = if matches!(self.route, Route::Only(_)) { 1 } else { self.endpoints.count() };
        let is_round_complete = self.misses.is_multiple_of(round.max(1));
        if is_round_complete { RetryAction::LATER } else { RetryAction::AtOnce }
    }

    fn lost(&mut self, endpoint: &Arc<Endpoint>, why: Reason) -> RetryAction {
        self.endpoints.avoid(endpoint);
        self.note_unknown();
        if self.repeat == Repeat::WriteOnce {
            return RetryAction::End(Error::unknown(why));
        }
        self.later(&why)
    }

    fn redirect(&mut self, endpoint: &Arc<Endpoint>, leader: Option<(u64, String)>) -> RetryAction {
        self.last = format!("{}: {}", endpoint.address, KvError::NotLeader { leader: leader.clone() }).into();
        match leader {
            Some((id, address)) if address != endpoint.address => {
                if !self.endpoints.set_leader(endpoint, id, &address) {
                    return self.search_leader(endpoint, &address);
                }
                self.redirects += 1;
                if self.redirects <= REDIRECTS_MAX && *self.route == Route::Leader {
                    RetryAction::AtOnce
                } else {
                    // The named leader may just have failed, so pause before asking for it again.
                    self.redirects = 0;
                    RetryAction::LATER
                }
            }
            _ => {
                self.endpoints.avoid(endpoint);
                RetryAction::LATER
            }
        }
    }

    /// Looks for a leader that cannot be reached at the address that `endpoint` has named: first at each of the given
    /// endpoints, because the client may be behind port mappings, then at this address again.
    fn search_leader(&mut self, endpoint: &Arc<Endpoint>, address: &str) -> RetryAction {
        self.unreachable_leaders += 1;
        if *self.route == Route::Leader && self.unreachable_leaders < self.endpoints.configured_count() {
            self.endpoints.avoid(endpoint);
            return RetryAction::AtOnce;
        }
        self.unreachable_leaders = 0;
        self.endpoints.avoid(endpoint);
        self.endpoints.try_leader_again(address);
        RetryAction::LATER
    }

    /// Records why the attempt failed, and returns a pause as the next step.
    fn later(&mut self, why: &str) -> RetryAction {
        self.last = why.to_owned().into();
        self.redirects = 0;
        RetryAction::LATER
    }

    /// Ends the call with this error. If an earlier attempt may have taken effect, the error says so.
    fn end(&self, error: Error) -> RetryAction {
        RetryAction::End(if self.unknown_attempts > 0 { error.after_unknown() } else { error })
    }

    /// Returns the error of a call whose deadline has passed.
    fn expired(&self) -> Error {
        let other_failures = self.failures.values().chain(&self.unavailable).filter(|why| **why != self.last);
        let last = other_failures.fold(self.last.to_string(), |last, why| format!("{last}; {why}"));
        let last = Reason::quoting(self.cause, last);
        // After an unknown outcome the error must say so, even if no node can be reached any more.
        if self.reached || self.unknown_attempts > 0 {
            return Error::Deadline { may_have_happened: self.unknown_attempts > 0, last };
        }
        let endpoints = match self.route {
            Route::Only(address) => vec![address.clone()],
            _ => self.endpoints.configured_addresses(),
        };
        Error::Unreachable { endpoints, last }
    }
}

/// Attempts at nodes that do not answer.
#[derive(Default)]
struct SilentAttempts<'a> {
    running: Vec<(Arc<Endpoint>, RunningAttempt<'a>)>,
    /// Those that have ended with a final refusal, such as that of a leader which has waited for disk space.
    refused: Vec<(Arc<Endpoint>, AttemptFailure)>,
}

impl<'a> SilentAttempts<'a> {
    fn push(&mut self, endpoint: Arc<Endpoint>, attempt: RunningAttempt<'a>) {
        self.running.push((endpoint, attempt));
    }

    fn count(&self) -> usize {
        self.running.len()
    }

    fn has(&self, endpoint: &Arc<Endpoint>) -> bool {
        self.running.iter().any(|(silent, _)| Arc::ptr_eq(silent, endpoint))
    }

    /// Returns the endpoint for the next attempt: one without a silent attempt, if there is one. `endpoints`
    /// alone could return a silent leader again, because the other nodes name it until they elect a new one.
    fn pick_another(&self, endpoints: &Endpoints, route: &Route) -> Arc<Endpoint> {
        let mut picked = endpoints.pick(route);
        for _ in 0..endpoints.count() {
            if !self.has(&picked) {
                break;
            }
            endpoints.avoid(&picked);
            picked = endpoints.pick(route);
        }
        picked
    }

    /// Waits for the first success, forever if there is none. Keeps final refusals. After other failures, the attempts
    /// at other nodes decide the result.
    async fn success(&mut self) {
        poll_fn(|context| {
            let mut has_succeeded = false;
            self.running.retain_mut(|(endpoint, attempt)| match attempt.as_mut().poll(context) {
                Poll::Pending => true,
                Poll::Ready(Err(refusal @ AttemptFailure::Answered(KvError::Failed(_)))) => {
                    self.refused.push((Arc::clone(endpoint), refusal));
                    false
                }
                Poll::Ready(result) => {
                    has_succeeded |= result.is_ok();
                    false
                }
            });
            if has_succeeded { Poll::Ready(()) } else { Poll::Pending }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use kv_api::transport::TlsError;

    use super::*;

    const BULK_CONNECTIONS: usize = 1;

    /// Catches: a write that was sent to a node that no longer answers, but is reported as one that never
    /// happened.
    #[test]
    fn write_that_may_have_been_sent_never_ends_as_unreachable() {
        let (endpoints, route) = (Endpoints::new(vec!["a:1".into()], BULK_CONNECTIONS), Route::Leader);
        let mut history = RetryState::new(&endpoints, &route, Repeat::WriteAgain);
        assert!(!history.expired().may_have_happened());
        history.note_unknown();
        assert!(history.expired().may_have_happened());
    }

    /// Catches: an error that names the leader, but not the reason why the client cannot connect to it.
    #[test]
    fn final_error_says_why_the_leader_was_not_reached() {
        let endpoints = Endpoints::new(vec!["a:1".into(), "b:1".into()], BULK_CONNECTIONS);
        let route = Route::Leader;
        let mut history = RetryState::new(&endpoints, &route, Repeat::Read);
        let [leader, follower] = ["a:1", "b:1"].map(|address| endpoints.pick(&Route::Only(address.into())));
        let expired = Error::Tls { endpoint: "a:1".into(), reason: TlsError::Expired };
        history.on_failure(&leader, AttemptFailure::Connect(ConnectFailure::Permanent(expired.clone())));
        let redirect = KvError::NotLeader { leader: Some((1, "a:1".into())) };
        history.on_failure(&follower, AttemptFailure::Answered(redirect));
        let error = history.expired().to_string();
        assert!(error.contains("node 1 at a:1 is") && error.contains(&expired.to_string()), "{error}");
        // The leader answers now, so the old reason no longer applies.
        history.on_failure(&leader, AttemptFailure::Throttled);
        assert!(!history.expired().to_string().contains("expired"));
    }

    #[test]
    fn pauses_grow_to_a_maximum_and_depend_only_on_the_seed() {
        let (one, other) = (Jitter::new(Some(7)), Jitter::new(Some(7)));
        for pauses in [0, 1, 5, 20, u32::MAX] {
            let pause = one.backoff(pauses);
            // After 6 doublings, the limit is above `BACKOFF_MAX`.
            assert!(pause <= BACKOFF_MAX && pause <= BACKOFF_BASE * (1 << pauses.min(6)));
            assert_eq!(pause, other.backoff(pauses));
        }
    }
}
