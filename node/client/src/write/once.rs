//! Sends a write until it gets an answer. All attempts have the same session and number, so it takes effect once.
//!
//! | answer to an attempt | next step |
//! |---|---|
//! | done, refused | this is the result |
//! | none, or "outcome unknown" | repeat it. This attempt stays *open*: it may still take effect |
//! | the session is dead | without an open attempt, repeat it in a new session; else [`Error::Unknown`] |
//! | an error that ends the call | with an open attempt, ask for its answer first |
//! | the node says that the keys have moved | without an open attempt, make a new write in their group; else repeat it |
//! | the log has refused it, because the keys have moved | make a new write in their group: no attempt can take effect |
//!
//! Before an open attempt makes the result unknown, it gets [`SILENCE_MAX`] more for its answer, if one can still come.

use std::{pin::pin, sync::Arc};

use futures::future::BoxFuture;
use kv_api::{
    KvError, Limit,
    cause::texts,
    kv::{KvRequest, KvResponse, Revision, WriteReply, WriteRequest},
    limits::BATCH_OPS_MAX,
    once::{AtomicWrite, Condition, KeyChange, OnceReply, OnceRequest, WriteId},
    ranges::NOT_OWNED,
};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::{
    Error,
    error::{AttemptFailure, mismatch},
    group::ClientInner,
    group::connection::{KvRpc, NodeConnection},
    group::endpoints::{Endpoint, Route, Size},
    group::retry::{Repeat, SILENCE_MAX, time_for_attempt},
    routing::{KeyRouter, PlacedRange, Sought},
    write::sessions::SessionLease,
};

/// Result of a write.
#[derive(Clone, Debug)]
pub(crate) struct Answered {
    pub(crate) reply: WriteReply,
    /// New value of each addition, in order.
    pub(crate) sums: Vec<i64>,
    /// True if the write had a session. Only then can transactions take turns.
    pub(crate) had_session: bool,
}

impl Answered {
    pub(crate) fn done(revision: Revision) -> Self {
        Self::plain(WriteReply::Done { revision })
    }

    fn plain(reply: WriteReply) -> Self {
        Self { reply, sums: Vec::new(), had_session: false }
    }
}

/// End of the attempts with a session.
enum Ending {
    Answered(Answered),
    /// The session has expired beside an open attempt, or the batch has no space for one.
    NoSession,
    /// The group lacks the keys, and no attempt can take effect in it.
    Moved,
    /// A keep rule has refused an earlier attempt in the log. All other attempts have the same outcome.
    Forbidden(Error),
}

/// Answer that holds for all attempts of a write. The error is the refusal by a keep rule.
type Verdict = Result<OnceReply, Error>;

/// A write and its attempts in one group. Several may run at a time.
struct OnceCall<'a> {
    client: Arc<PlacedRange>,
    write: &'a AtomicWrite,
    turn: Option<u64>,
    /// True if the changes are independent, so that they may be in several units.
    is_each: bool,
    size: Size,
    until: Instant,
    state: &'a Mutex<Attempts>,
}

#[derive(Default)]
struct Attempts {
    /// Invariant: it does not change while an attempt is open.
    session: Option<SessionLease>,
    /// Number of attempts that were sent, and may take effect.
    open: u32,
    /// Number of open attempts whose answer can still come.
    awaited: u32,
    /// End of the wait for these answers, once the session is of no more use.
    awaited_until: Option<Instant>,
    /// True if the write goes to another group. An attempt that still waits for its connection must not be sent.
    has_left: bool,
}

impl Attempts {
    /// Returns true if the write has no session. Gives up one that may be dead, if it can: this node may have better ones.
    fn needs_session(&mut self) -> bool {
        let is_open = self.open > 0;
        self.session.take_if(|session| session.is_stale && !is_open);
        self.session.is_none()
    }
}

impl KeyRouter {
    /// Makes a write in the group of its keys. `turn`: see [`OnceRequest::turn`].
    #[inline(never)]
    pub(crate) fn write<'a>(
        self: &'a Arc<Self>,
        write: &'a AtomicWrite,
        turn: Option<u64>,
        until: Instant,
    ) -> BoxFuture<'a, Result<Answered, Error>> {
        Box::pin(async move {
            let (size, state) = (Size::of(write.payload_bytes()), &Mutex::<Attempts>::default());
            let call = |client| OnceCall { client, write, turn, is_each: false, size, until, state }.run();
            self.follow_write(first_key(write), until, &|| state.lock().open == 0, call).await
        })
    }

    /// Makes independent changes in one group, all or none. If it lacks a key, the caller must divide them anew.
    #[inline(never)]
    pub(crate) fn write_each<'a>(
        self: &'a Arc<Self>,
        owner: &'a Arc<PlacedRange>,
        write: &'a AtomicWrite,
        until: Instant,
    ) -> BoxFuture<'a, Result<Answered, Error>> {
        Box::pin(async move {
            let (size, state) = (Size::of(write.payload_bytes()), &Mutex::<Attempts>::default());
            let call =
                OnceCall { client: Arc::clone(owner), write, turn: None, is_each: true, size, until, state };
            let may_leave = || state.lock().open == 0;
            self.attend(owner, first_key(write), Instant::now()..until, &may_leave, pin!(call.run())).await
        })
    }

    /// Compares the conditions of a write without changes with the newest state.
    #[inline(never)]
    pub(crate) fn verify<'a>(
        self: &'a Arc<Self>,
        write: &'a AtomicWrite,
        until: Instant,
    ) -> BoxFuture<'a, Result<Answered, Error>> {
        Box::pin(async move {
            self.follow(first_key(write), until, |owner| async move { owner.verify(write, until).await })
                .await
        })
    }
}

fn first_key(write: &AtomicWrite) -> Sought<'_> {
    let key =
        write.changes.first().map(KeyChange::key).or_else(|| write.conditions.first().map(Condition::key));
    Sought::Key(key.map_or(&[], |key| key))
}

/// Makes the refusal of a log that lacks the keys an error.
fn if_owned(reply: WriteReply) -> Result<WriteReply, AttemptFailure> {
    if matches!(reply, WriteReply::Refused { check: NOT_OWNED, .. }) {
        Err(texts::moved().into())
    } else {
        Ok(reply)
    }
}

impl ClientInner {
    /// Makes a write without a session. `is_open`: an attempt with a session may have taken effect.
    async fn write_plain(
        &self,
        write: &AtomicWrite,
        is_open: bool,
        until: Instant,
    ) -> Result<WriteReply, Error> {
        let may_repeat = |request: &WriteRequest| self.retry_unknown_writes && !request.is_conditional();
        let Some(request) = write.to_plain().filter(|request| !is_open || may_repeat(request)) else {
            return Err(Error::Unknown("the write got no answer, and its session has expired".into()));
        };
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = self.connect(&endpoint, Size::of(request.payload_bytes()), until).await?;
            connection.limits.check_write(&request)?;
            match connection.call(KvRequest::Write { request: request.clone() }, until).await? {
                KvResponse::Write(reply) => if_owned(reply?),
                _ => Err(mismatch(&connection.endpoint)),
            }
        };
        let repeat = if may_repeat(&request) { Repeat::WriteAgain } else { Repeat::WriteOnce };
        let written = self.run(&Route::Leader, repeat, until, attempt).await;
        written.map_err(|error| if is_open { error.after_unknown() } else { error })
    }

    async fn verify(&self, write: &AtomicWrite, until: Instant) -> Result<Answered, Error> {
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = self.connect(&endpoint, Size::of(write.payload_bytes()), until).await?;
            connection.limits.check_atomic_write(write)?;
            match connection.call(KvRequest::Verify { write: write.clone() }, until).await? {
                KvResponse::Verify(reply) => if_owned(reply?),
                _ => Err(mismatch(&connection.endpoint)),
            }
        };
        self.run(&Route::Leader, Repeat::Read, until, attempt).await.map(Answered::plain)
    }
}

impl OnceCall<'_> {
    async fn run(self) -> Result<Answered, Error> {
        let (client, write, until) = (&self.client, self.write, self.until);
        // A session is valid only in its group.
        *self.state.lock() = Attempts::default();
        // The session is an operation of the log entry, too.
        let ending = if write.ops_count() < u64::from(BATCH_OPS_MAX) {
            client.run(&Route::Leader, Repeat::WriteAgain, until, |endpoint| self.attempt(endpoint)).await?
        } else if write.to_plain().is_none() {
            let (max, actual) = (u64::from(BATCH_OPS_MAX) - 1, write.ops_count());
            return Err(Error::TooLarge { limit: Limit::BatchOps, max, actual });
        } else {
            Ending::NoSession
        };
        let answered = match ending {
            Ending::Answered(answered) => answered,
            Ending::Forbidden(error) => return Err(error),
            Ending::Moved => {
                self.state.lock().session = None;
                return Err(Error::moved());
            }
            Ending::NoSession => {
                // Attempts without a session are not counted, so one counts as open all the time.
                let plain = Attempts { open: 1, ..Attempts::default() };
                let is_open = std::mem::replace(&mut *self.state.lock(), plain).open > 0;
                // In a box, because it is rare, and would double the size of this future.
                Answered::plain(Box::pin(client.write_plain(write, is_open, until)).await?)
            }
        };
        client.record_write();
        Ok(answered)
    }

    /// Handles a node that has refused one attempt without its log. That says nothing about other attempts.
    fn leave_unless_open(&self) -> Result<Ending, AttemptFailure> {
        let mut state = self.state.lock();
        if state.open == 0 {
            state.has_left = true;
            return Ok(Ending::Moved);
        }
        self.client.announce_ranges();
        Err(AttemptFailure::Again(
            "the keys have moved, and their former group has not answered an earlier attempt",
        ))
    }

    /// Ends the attempts with a session, unless the answer to another attempt may soon tell whether it took effect.
    fn give_up_session(&self, state: &mut Attempts) -> Result<Ending, AttemptFailure> {
        if state.awaited > 0 {
            let now = Instant::now();
            if now < *state.awaited_until.get_or_insert(now + time_for_attempt(self.until, SILENCE_MAX)) {
                return Err(AttemptFailure::Again("another node has not yet answered the same write"));
            }
        }
        Ok(Ending::NoSession)
    }

    async fn attempt(&self, endpoint: Arc<Endpoint>) -> Result<Ending, AttemptFailure> {
        let connection = self.client.connect(&endpoint, self.size, self.until).await?;
        connection.limits.check_atomic_write(self.write)?;
        let pool = &connection.sessions;
        if self.state.lock().needs_session() {
            let taken = timeout_at(self.until, pool.take(self.client.numbers_by_clock)).await;
            let lease = taken.ok().flatten().ok_or(AttemptFailure::Late { sent: false })?;
            self.state.lock().session.get_or_insert(lease);
        }
        let done = |reply, sums| Ok(Ending::Answered(Answered { reply, sums, had_session: true }));
        let id = self.id_if(|_, _| true);
        let reply = match self.ask(&endpoint, &connection).await {
            Err(failure) if failure.is_moved() => return self.leave_unless_open(),
            Err(failure) => return Err(failure),
            Ok(Err(refusal)) => return Ok(Ending::Forbidden(refusal)),
            Ok(Ok(reply)) => reply,
        };
        match reply {
            OnceReply::Refused { op: NOT_OWNED, .. } => Ok(Ending::Moved),
            OnceReply::Done { revision, sums } => done(WriteReply::Done { revision }, sums),
            OnceReply::Refused { op, current } => {
                done(WriteReply::Refused { check: op, current }, Vec::new())
            }
            OnceReply::Overtaken => {
                Err(AttemptFailure::Final(Error::Unknown("a copy of this client uses its session".into())))
            }
            OnceReply::Dead(grant) => {
                pool.renew(grant);
                let mut state = self.state.lock();
                // An attempt at another node has changed the session meanwhile.
                if state.session.as_ref().map(|session| session.id) != id {
                    return Err(expired());
                }
                if state.open > 0 {
                    return self.give_up_session(&mut state);
                }
                state.session.take().into_iter().for_each(SessionLease::discard);
                Err(expired())
            }
        }
    }

    /// Returns the answer to an earlier attempt, or makes another one.
    async fn ask(
        &self,
        endpoint: &Endpoint,
        connection: &NodeConnection<KvRpc>,
    ) -> Result<Verdict, AttemptFailure> {
        // A long value should not be sent in vain. A write whose answer is lost could not leave a dead session.
        let is_long = self.size == Size::Bulk;
        if let Some(id) = self.id_if(|open, session| if open > 0 { is_long } else { session.is_stale })
            && let Some(reply) = self.find(connection, id).await?
        {
            return Ok(reply);
        }
        let sent = self.send(endpoint, connection).await;
        if matches!(&sent, Err(failure) if failure.may_concern_one_call())
            && let Some(id) = self.id_if(|open, _| open > 0)
            && let Ok(Some(reply)) = self.find(connection, id).await
        {
            return Ok(reply);
        }
        sent.map(Ok)
    }

    /// Returns the id of the write if `holds` for the number of open attempts and the session.
    fn id_if(&self, holds: impl Fn(u32, &SessionLease) -> bool) -> Option<WriteId> {
        let state = self.state.lock();
        state.session.as_ref().filter(|session| holds(state.open, session)).map(|session| session.id)
    }

    async fn find(
        &self,
        connection: &NodeConnection<KvRpc>,
        id: WriteId,
    ) -> Result<Option<Verdict>, AttemptFailure> {
        match connection.call(KvRequest::FindWrite { id }, self.until).await? {
            KvResponse::FindWrite(found) => Ok(found?.map(|outcome| outcome.map_err(Error::recorded))),
            _ => Err(mismatch(&connection.endpoint)),
        }
    }

    async fn send(
        &self,
        endpoint: &Endpoint,
        connection: &NodeConnection<KvRpc>,
    ) -> Result<OnceReply, AttemptFailure> {
        let request = {
            let mut state = self.state.lock();
            let id = state.session.as_ref().filter(|_| !state.has_left).ok_or_else(expired)?.id;
            state.open += 1;
            state.awaited += 1;
            let is_independent = self.is_each && connection.knows_ranges();
            OnceRequest {
                id,
                is_repeated: state.open > 1,
                write: self.write.clone(),
                turn: self.turn,
                is_independent,
            }
        };
        let request = KvRequest::WriteOnce { request };
        let call = |until| connection.call(request, until);
        let answer = match self.write.changes[..] {
            // In a box, because each short write would copy its state.
            [KeyChange::PutPart { .. }] => Box::pin(endpoint.while_bytes_move(self.until, call)).await,
            _ => call(self.until).await,
        };
        let answer = match answer {
            Ok(KvResponse::WriteOnce(reply)) => reply.map_err(AttemptFailure::from),
            Ok(_) => Err(mismatch(&connection.endpoint)),
            Err(failure) => Err(failure),
        };
        let stays_open = matches!(
            answer,
            Err(AttemptFailure::Lost(_)
                | AttemptFailure::Late { sent: true }
                | AttemptFailure::Unreadable { .. }
                | AttemptFailure::Answered(KvError::Unknown(_)))
        );
        let mut state = self.state.lock();
        state.awaited -= 1;
        state.open -= u32::from(!stays_open);
        answer
    }
}

fn expired() -> AttemptFailure {
    AttemptFailure::Again("the session of the write has expired")
}
