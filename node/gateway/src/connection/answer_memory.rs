//! Memory for answers that grow with the number of keys or parts. Handlers have no other way to the shared budget.
//!
//! | the answer | shared memory |
//! |---|---|
//! | has up to [`OWN_BYTES`] so far | none. So a request for a group that is down holds none |
//! | grows beyond that | is reserved. If none is free, the handler ends, and runs again once it is reserved |
//! | gets none within [`WAIT_MAX`] | status 503 |
//! | has some, does not grow for [`SLOW_AFTER`], and others wait | is released; status 503 |

use std::time::Duration;

use bytes::Bytes;
use kv_api::transport::Permit;
use kv_api::transport::budget::{Account, SLOW_AFTER};
use kv_client::Error;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::pacing::holding;

/// Length of a list from which on further keys are left for the next page.
pub(crate) const LIST_BYTES: usize = 2 << 20;
/// Length up to which an answer counts as memory of its connection, like a piece of a download.
const OWN_BYTES: usize = 256 << 10;
/// Unit in which a growing answer reserves memory. One suffices for a list, and for the page from which it is made.
const STEP_BYTES: usize = 4 << 20;
/// Maximum time for which a request waits for memory.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// Time between two checks whether an answer has stalled.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Memory for the answer to one request.
pub(crate) struct AnswerMemory {
    account: Account,
    state: Mutex<AnswerState>,
}

#[derive(Default)]
struct AnswerState {
    permit: Permit,
    /// Bytes that were asked for. The permit has fewer if a share of the budget is smaller.
    reserved_bytes: usize,
    /// Bytes that the last attempt needed, and did not get.
    lacking_bytes: Option<usize>,
    /// Time of the last progress; `None` without a permit.
    last_step: Option<Instant>,
}

/// Returns the error of a request that gave up a wait, and has no effect.
pub(crate) fn gave_up(why: &str) -> Error {
    Error::Deadline { may_have_happened: false, last: why.into() }
}

fn no_memory() -> Error {
    gave_up("no memory for the answer: try again, or raise `limits.in_flight_bytes_max`")
}

fn to_u32(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

impl AnswerMemory {
    pub(crate) fn new(account: Account) -> Self {
        Self { account, state: Mutex::default() }
    }

    /// Runs a handler that only reads, and that reports the size of its answer with [`cover`](Self::cover).
    pub(crate) async fn build<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        handler: impl Fn() -> F,
    ) -> Result<T, E> {
        let mut until = None;
        loop {
            let built = tokio::select! {
                biased;
                built = handler() => built,
                () = self.stalled() => {
                    return Err(gave_up("a group does not answer, and others wait for the memory of this request").into());
                }
            };
            let Some(bytes) = self.state.lock().lacking_bytes.take() else { return built };
            self.wait_for(bytes, *until.get_or_insert_with(|| Instant::now() + WAIT_MAX)).await?;
        }
    }

    /// Lets the answer have so many bytes. Never waits: return the error to [`build`](Self::build), which does.
    pub(crate) fn cover(&self, bytes: usize) -> Result<(), Error> {
        let mut state = self.state.lock();
        if bytes > OWN_BYTES.max(state.reserved_bytes) {
            let wanted = bytes.next_multiple_of(STEP_BYTES);
            *state = AnswerState::default();
            let Some(permit) = self.account.try_take(to_u32(wanted)) else {
                state.lacking_bytes = Some(wanted);
                return Err(no_memory());
            };
            state.permit = permit;
            state.reserved_bytes = wanted;
        }
        if state.reserved_bytes > 0 {
            state.last_step = Some(Instant::now());
        }
        Ok(())
    }

    /// Waits for the memory of an answer that needs no further call of a node.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<(), Error> {
        if bytes <= OWN_BYTES { Ok(()) } else { self.wait_for(bytes, Instant::now() + WAIT_MAX).await }
    }

    /// Returns the bytes of the whole answer, which keep their memory until they are sent.
    pub(crate) fn finish(&self, mut text: String) -> Result<Bytes, Error> {
        self.cover(text.len())?;
        text.shrink_to_fit();
        Ok(holding(text, std::mem::take(&mut *self.state.lock()).permit))
    }

    async fn wait_for(&self, bytes: usize, until: Instant) -> Result<(), Error> {
        let permit = timeout_at(until, self.account.take(to_u32(bytes))).await.map_err(|_| no_memory())?;
        *self.state.lock() = AnswerState {
            permit,
            reserved_bytes: bytes,
            lacking_bytes: None,
            last_step: Some(Instant::now()),
        };
        Ok(())
    }

    /// Returns when the answer keeps memory from others without any progress.
    async fn stalled(&self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let is_still = self.state.lock().last_step.is_some_and(|at| at.elapsed() >= SLOW_AFTER);
            if is_still && self.account.is_contended() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use kv_api::transport::ByteBudget;
    use tokio::time::timeout;

    use super::*;

    /// Each of its two larger shares has space for one long answer.
    const BUDGET_BYTES: u32 = 8 << 20;

    async fn answer(budget: &ByteBudget, bytes: usize) -> Result<Bytes, Error> {
        let memory = AnswerMemory::new(budget.account());
        memory.build(|| async { memory.finish("x".repeat(bytes)) }).await
    }

    /// Catches: a wait for memory without a deadline; a short answer that waits; an answer beyond its permit.
    #[tokio::test(start_paused = true)]
    async fn only_long_answers_wait_for_memory_and_at_most_ten_seconds() {
        let budget = ByteBudget::new(BUDGET_BYTES);
        let unsent = answer(&budget, STEP_BYTES + 1).await.unwrap();
        assert_eq!(budget.free_bytes(), u64::from(BUDGET_BYTES) - unsent.len() as u64);
        let _other_share = answer(&budget, 2 << 20).await.unwrap();
        let began = Instant::now();
        assert!(answer(&budget, OWN_BYTES).await.is_ok());
        assert_eq!(answer(&budget, OWN_BYTES + 1).await, Err(no_memory()));
        assert_eq!(began.elapsed().as_secs(), WAIT_MAX.as_secs());
    }

    /// Catches: a list that keeps its memory from others while its next group is down.
    #[tokio::test(start_paused = true)]
    async fn stalled_answer_gives_way_only_to_waiting_ones() {
        let budget = ByteBudget::new(BUDGET_BYTES);
        let _bulk_share = budget.take(BUDGET_BYTES).await;
        let stalling = async {
            let memory = AnswerMemory::new(budget.account());
            let handler = || async {
                memory.cover(OWN_BYTES + 1)?;
                pending::<Result<(), Error>>().await
            };
            memory.build(handler).await
        };
        let mut stalling = Box::pin(stalling);
        assert!(timeout(4 * SLOW_AFTER, &mut stalling).await.is_err());
        let (stalled, other) = tokio::join!(timeout(WAIT_MAX, stalling), answer(&budget, OWN_BYTES + 1));
        assert!(matches!(stalled, Ok(Err(_))) && other.is_ok());
    }
}
