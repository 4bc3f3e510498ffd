//! Tells the other parts whether this node is behind, as [`lag`](super::lag) defines it.

use std::time::Duration;

use kv_api::KvError;
use kv_vlog::Position;
use tokio::time::sleep;

use super::core::Core;
use super::lag::{CATCH_UP_PATIENCE, LagState};

/// Time between two checks whether a waiting request must be refused.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// View of the lag of this node.
#[derive(Clone, Copy)]
pub(crate) struct CatchUp<'a> {
    core: &'a Core,
}

impl<'a> CatchUp<'a> {
    pub(super) fn of(core: &'a Core) -> Self {
        Self { core }
    }

    /// Records the last committed entry that the leader of `term` has named in a request.
    pub(super) fn announce(self, term: u64, committed: Position) {
        let applied_next = self.applied_next();
        self.core.health().lag().announce(term, committed, applied_next);
    }

    /// Fails unless this node is known to have caught up. So it also fails until the first contact with a leader.
    pub(crate) fn check(self) -> Result<(), String> {
        match self.state() {
            LagState::Unknown if !self.core.health().receives_snapshot() => {
                Err(format!("node {} has not heard from a leader since its start", self.core.id()))
            }
            state => self.reason(state).map_or(Ok(()), Err),
        }
    }

    /// Returns the reason if this node is known to be behind.
    pub(crate) fn behind(self) -> Option<String> {
        self.reason(self.state())
    }

    /// Returns true if this node has applied all that was committed a moment ago.
    pub(crate) fn is_current(self) -> bool {
        self.behind().is_none() && self.core.health().lag().is_current()
    }

    /// Waits for `work`, which needs entries that this node may lack. Fails once the node is behind: it may be so for a day,
    /// and each request would wait for its deadline before the client asks another node.
    pub(crate) async fn unless_behind<T>(self, work: impl Future<Output = T>) -> Result<T, KvError> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            why = self.refusal() => Err(KvError::unavailable(format!("{why}: send the request to another node"))),
        }
    }

    async fn refusal(self) -> String {
        loop {
            let state = self.state();
            let is_new =
                matches!(state, LagState::Behind { since, .. } if since.elapsed() < CATCH_UP_PATIENCE);
            match self.reason(state) {
                Some(why) if !is_new || self.core.health().receives_snapshot() => return why,
                _ => sleep(CHECK_INTERVAL).await,
            }
        }
    }

    fn reason(self, state: LagState) -> Option<String> {
        let id = self.core.id();
        match state {
            _ if self.core.health().receives_snapshot() => {
                Some(format!("node {id} lacks data until its transfer has ended"))
            }
            LagState::Behind { entries, .. } => Some(format!("node {id} is behind by {entries} log entries")),
            LagState::Unknown | LagState::CaughtUp => None,
        }
    }

    fn state(self) -> LagState {
        let leads = self.core.is_leader() && self.core.quorum().is_ok();
        let applied_next = self.applied_next();
        self.core.health().lag().update(applied_next, leads)
    }

    fn applied_next(self) -> u64 {
        self.core.store().applied().map_or(0, |at| at.index + 1)
    }
}
