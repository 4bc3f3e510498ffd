//! Fairness of transactions: one that is refused repeatedly gets a turn, in which no other one commits.
//!
//! Turns change the speed, not the result. So waits for `commits` have a time limit: the body of a transaction may
//! wait for another transaction, which would otherwise wait for it in return.

use std::time::Duration;

use parking_lot::{ReentrantMutex, ReentrantMutexGuard, RwLock};

/// Number of refusals after which a transaction gets turns.
const REFUSALS_BEFORE_TURN: u32 = 3;

/// Longest wait for the end of a turn, or for the commits that were running when a turn began.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// Order of the transactions of one database.
#[derive(Default)]
pub(super) struct TransactionTurns {
    /// Held by the transaction that has the turn. The others that need one wait here, in order.
    turn: ReentrantMutex<()>,
    /// Shared by the commits of transactions without a turn.
    commits: RwLock<()>,
}

impl TransactionTurns {
    /// Runs one attempt of a transaction that was refused `refusals` times: `body`, then `commit` with its result.
    pub(super) fn attempt<B, T>(
        &self,
        refusals: u32,
        body: impl FnOnce() -> B,
        commit: impl FnOnce(B) -> T,
    ) -> T {
        if refusals < REFUSALS_BEFORE_TURN {
            let prepared = body();
            let _shared = self.commits.try_read_for(WAIT_MAX);
            return commit(prepared);
        }
        let turn = self.turn.lock();
        let alone = self.commits.try_write_for(WAIT_MAX);
        let committed = commit(body());
        drop(alone);
        ReentrantMutexGuard::unlock_fair(turn);
        committed
    }
}
