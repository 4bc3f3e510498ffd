//! Combines calls that are made at the same time, so that they share the cost of one.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, oneshot},
    task::yield_now,
    time::timeout,
};

/// Maximum time that a call waits for the end of an earlier one. So on a slow network, several calls run at
/// the same time.
const TURN_MAX: Duration = Duration::from_millis(1);

/// Combines calls. `I`: what a caller adds to a call. `R`: what the caller gets.
pub struct Combiner<I, R> {
    /// The call that was started last. Its task owns the callers, so that they learn if the task ends early.
    last: Mutex<Weak<Waiting<I, R>>>,
    start: Start,
}

/// Callers of a call; `None` once the call has begun.
type Waiting<I, R> = Mutex<Option<Callers<I, R>>>;

struct Callers<I, R> {
    items: Vec<I>,
    /// For each item, the channel for its result.
    results: Vec<oneshot::Sender<R>>,
}

/// Time at which a call begins.
#[derive(Clone)]
enum Start {
    /// When all tasks that were ready have run.
    AfterReadyTasks,
    /// When the previous call has ended, but at the latest after [`TURN_MAX`]. A call holds the permit.
    AfterPreviousCall(Arc<Semaphore>),
}

impl<I: Send + 'static, R: Send + 'static> Combiner<I, R> {
    /// Combines the calls of all tasks that are ready to run. A call waits for nothing else.
    #[must_use]
    pub fn of_ready_tasks() -> Self {
        Self { last: Mutex::default(), start: Start::AfterReadyTasks }
    }

    /// Makes one call at a time. Meanwhile, further callers wait for the next one, but not longer than a
    /// millisecond.
    #[must_use]
    pub fn one_at_a_time() -> Self {
        Self { last: Mutex::default(), start: Start::AfterPreviousCall(Arc::new(Semaphore::new(1))) }
    }

    /// Adds an item to a call that begins after this function was called. Returns the result for the item;
    /// `None` if the call panicked, or if its runtime was shut down. Once no caller waits any more, the call is
    /// dropped.
    ///
    /// `fits` decides whether the item can follow those of other callers. If not, or if there is no call to
    /// join, another one is started. `prepare` returns the function that makes it. That function gets the
    /// items of all callers that still wait, and returns a result for each of them.
    pub async fn join<C, F>(
        &self,
        item: I,
        fits: impl FnOnce(&[I], &I) -> bool,
        prepare: impl FnOnce() -> C,
    ) -> Option<R>
    where
        C: FnOnce(Vec<I>) -> F + Send + 'static,
        F: Future<Output = Vec<R>> + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        self.add(item, sender, fits, prepare);
        result.await.ok()
    }

    fn add<C, F>(
        &self,
        item: I,
        result: oneshot::Sender<R>,
        fits: impl FnOnce(&[I], &I) -> bool,
        prepare: impl FnOnce() -> C,
    ) where
        C: FnOnce(Vec<I>) -> F + Send + 'static,
        F: Future<Output = Vec<R>> + Send + 'static,
    {
        let mut last = self.last.lock();
        if let Some(waiting) = last.upgrade()
            && let Some(callers) = waiting.lock().as_mut()
            && fits(&callers.items, &item)
        {
            callers.items.push(item);
            callers.results.push(result);
            return;
        }
        let waiting = Arc::new(Mutex::new(Some(Callers { items: vec![item], results: vec![result] })));
        *last = Arc::downgrade(&waiting);
        tokio::spawn(run(waiting, self.start.clone(), prepare()).boxed());
    }
}

/// Makes a call, and sends the results to its callers.
async fn run<I, R, F: Future<Output = Vec<R>>>(
    waiting: Arc<Waiting<I, R>>,
    start: Start,
    call: impl FnOnce(Vec<I>) -> F,
) {
    let _turn = match &start {
        Start::AfterReadyTasks => {
            yield_now().await;
            None
        }
        Start::AfterPreviousCall(turns) => match turns.try_acquire() {
            Ok(turn) => Some(turn),
            Err(_) => timeout(TURN_MAX, turns.acquire()).await.ok().and_then(Result::ok),
        },
    };
    let Some(Callers { items, results }) = waiting.lock().take() else { return };
    let callers = items.into_iter().zip(results);
    let (items, mut senders): (Vec<_>, Vec<_>) = callers.filter(|(_, result)| !result.is_closed()).unzip();
    if items.is_empty() {
        return;
    }
    let all_gone = async {
        for sender in &mut senders {
            sender.closed().await;
        }
    };
    let results = tokio::select! {
        results = call(items) => results,
        () = all_gone => return,
    };
    for (sender, result) in senders.into_iter().zip(results) {
        // Fails if the caller has stopped waiting.
        let _ = sender.send(result);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    const CALL_TIME: Duration = Duration::from_millis(100);

    type Calls = Arc<Mutex<Vec<Vec<u32>>>>;

    /// Adds an item to a call with at most three items. It takes `CALL_TIME`, and returns the double of each
    /// item.
    async fn join(combiner: &Combiner<u32, u32>, calls: &Calls, item: u32) -> u32 {
        let fits = |others: &[u32], _: &u32| others.len() < 3;
        let prepare = || {
            let calls = Arc::clone(calls);
            move |items: Vec<u32>| async move {
                calls.lock().push(items.clone());
                sleep(CALL_TIME).await;
                items.into_iter().map(|item| item * 2).collect()
            }
        };
        combiner.join(item, fits, prepare).await.unwrap()
    }

    /// Catches: a caller that gets the result of another one, and a call with too many items.
    #[tokio::test(start_paused = true)]
    async fn callers_at_the_same_time_share_calls() {
        for combiner in [Combiner::of_ready_tasks(), Combiner::one_at_a_time()] {
            let calls = Calls::default();
            let results = join_all((0..7).map(|item| join(&combiner, &calls, item))).await;
            assert_eq!(results, [0, 2, 4, 6, 8, 10, 12]);
            // The order in which waiting calls begin is not defined.
            calls.lock().sort();
            assert_eq!(*calls.lock(), [vec![0, 1, 2], vec![3, 4, 5], vec![6]]);
        }
    }

    /// Catches: a caller that joins a call that has begun before. Such a read could miss a write.
    #[tokio::test(start_paused = true)]
    async fn caller_during_a_call_gets_the_next_one() {
        for combiner in [Combiner::of_ready_tasks(), Combiner::one_at_a_time()] {
            let (calls, began) = (Calls::default(), Instant::now());
            let later = async {
                sleep(CALL_TIME / 10).await;
                join(&combiner, &calls, 2).await
            };
            assert_eq!(tokio::join!(join(&combiner, &calls, 1), later), (2, 4));
            assert_eq!(*calls.lock(), [[1], [2]]);
            // The second caller does not wait for both calls, which would be slow on a network with long
            // round trips.
            assert!(began.elapsed() < CALL_TIME + CALL_TIME / 5, "{:?}", began.elapsed());
        }
    }

    /// Catches: a caller that is cancelled, and cancels the call of the others, too; a call for nobody.
    #[tokio::test(start_paused = true)]
    async fn cancelled_callers_leave_the_call_to_the_others() {
        let (combiner, calls) = (Combiner::of_ready_tasks(), Calls::default());
        let [mut first, mut second] = [1, 2].map(|item| Box::pin(join(&combiner, &calls, item)));
        assert!(futures::poll!(&mut first).is_pending() && futures::poll!(&mut second).is_pending());
        drop(first);
        assert_eq!(second.await, 4);
        let mut only = Box::pin(join(&combiner, &calls, 3));
        assert!(futures::poll!(&mut only).is_pending());
        drop(only);
        sleep(CALL_TIME).await;
        assert_eq!(join(&combiner, &calls, 4).await, 8);
        assert_eq!(*calls.lock(), [[2], [4]]);
        // Each call in progress holds a reference to `calls`.
        assert!(timeout(CALL_TIME / 2, join(&combiner, &calls, 5)).await.is_err());
        yield_now().await;
        assert_eq!((calls.lock().len(), Arc::strong_count(&calls)), (3, 1));
    }
}
