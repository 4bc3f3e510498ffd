//! Decides when a call whose conditions were refused reads again, and when it gives up.

use std::time::Duration;

use kv_api::{
    kv::{Revision, WriteReply},
    once::AtomicWrite,
};
use tokio::time::{Instant, sleep};

use crate::{Client, Error, Transaction};

/// Number of refusals after which a transaction asks for its turn.
const REFUSALS_BEFORE_TURN: u32 = 2;
/// Limit of the pause after the first refusal. It doubles with each further one.
const PAUSE_BASE: Duration = Duration::from_millis(1);
/// Number of times that the limit doubles.
const DOUBLINGS_MAX: u32 = 6;

/// Refusals of a call that reads, and then writes on condition of what it has read.
#[derive(Debug)]
pub struct Conflicts {
    client: Client,
    refusals: u32,
    turn: Option<u64>,
    /// Time after which a refusal ends the call; `None`: never.
    until: Option<Instant>,
}

impl Conflicts {
    /// Refusals end the call only if the program has set a deadline.
    pub(crate) fn new(client: &Client) -> Self {
        Self {
            client: client.clone(),
            refusals: 0,
            turn: None,
            until: client.deadline.map(|_| client.until()),
        }
    }

    /// Makes a write. If it is refused, returns `None` when it is time to read again.
    pub(crate) async fn submit(&mut self, write: &AtomicWrite) -> Result<Option<Revision>, Error> {
        let answered = self.client.writer().submit(write, self.turn).await?;
        if let WriteReply::Done { revision } = answered.reply {
            return Ok(Some(revision));
        }
        let jitter = &self.client.inner.jitter;
        // With a turn, the leader does the waiting.
        if self.turn.is_none() || !answered.had_session {
            let micros_max = (PAUSE_BASE.as_micros() as u64) << self.refusals.min(DOUBLINGS_MAX);
            sleep(Duration::from_micros(jitter.next() % micros_max)).await;
        }
        self.refusals = self.refusals.saturating_add(1);
        if self.refusals == REFUSALS_BEFORE_TURN {
            self.turn = Some(jitter.next());
        }
        // A slow call gets its turn even after the deadline.
        if self.until.is_some_and(|until| Instant::now() >= until) && self.refusals > REFUSALS_BEFORE_TURN + 1
        {
            let last = format!("other writes have changed what was read, {} times", self.refusals);
            return Err(Error::Deadline { may_have_happened: false, last: last.into() });
        }
        Ok(None)
    }

    /// Refusals end a transaction after the deadline of the client.
    #[must_use]
    pub fn of_transaction(client: &Client) -> Self {
        Self { until: Some(client.until()), ..Self::new(client) }
    }

    /// Begins a run of a transaction.
    #[must_use]
    pub fn begin(&self) -> Transaction {
        Transaction::new(self.client.linearizable())
    }

    /// Ends a run whose body has returned `error`, or none. Returns false if the body must run again.
    ///
    /// # Errors
    /// See [`Client::transaction`].
    pub async fn end(&mut self, run: &Transaction, error: Option<&Error>) -> Result<bool, Error> {
        match error {
            // A verification would only wait as long again.
            Some(error) if error.is_unreachable() || matches!(error, Error::Deadline { .. }) => {
                return Ok(true);
            }
            Some(_) => run.discard(),
            None => {}
        }
        let write = run.finish().await?;
        // One read cannot contradict itself.
        let needs_nothing = write.changes.is_empty() && write.conditions.len() <= 1;
        Ok(needs_nothing || self.submit(&write).await?.is_some())
    }
}
