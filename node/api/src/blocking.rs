//! Work of a node that waits for a disk or computes for long. It runs on other threads, so that it blocks no async task.

use std::any::type_name_of_val;
use std::cell::Cell;

use futures::future::BoxFuture;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinError;

use crate::erased::{AnyValue, TypedFuture};

/// Runs `work` on the blocking pool and waits for it.
///
/// On a single-threaded runtime, `work` runs in the current task. Simulations use such a runtime to get a
/// reproducible order of events. In production the runtime has several threads.
pub fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> TypedFuture<'static, T, JoinError> {
    run_blocking_as(type_name_of_val(&work), work)
}

/// [`run_blocking`] for work around a boxed closure. `name` is the type of that closure, by which a simulation finds it.
pub fn run_blocking_as<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> TypedFuture<'static, T, JoinError> {
    TypedFuture::new(run_erased(name, Box::new(move || Box::new(work()))))
}

/// Returns true if the runtime of the caller has a single thread, as in a simulation. No work may use another one then.
#[must_use]
pub fn is_single_threaded() -> bool {
    Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread
}

#[inline(never)]
fn run_erased(
    name: &'static str,
    work: Box<dyn FnOnce() -> AnyValue + Send>,
) -> BoxFuture<'static, Result<AnyValue, JoinError>> {
    Box::pin(async move {
        if !is_single_threaded() {
            return tokio::task::spawn_blocking(work).await;
        }
        if let Some(delay) = DELAY.get()(name, WorkStage::Queued) {
            delay.await;
        }
        let result = work();
        if let Some(delay) = DELAY.get()(name, WorkStage::Finished) {
            delay.await;
        }
        Ok(result)
    })
}

/// Point at which other tasks can overtake blocking work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkStage {
    /// It waits for a thread.
    Queued,
    /// It has run, and its caller has not got the result yet.
    Finished,
}

/// Returns what work waits for. The text is the type of the work, which names the function that has made it.
type WorkDelay = fn(&str, WorkStage) -> Option<BoxFuture<'static, ()>>;

thread_local! {
    static DELAY: Cell<WorkDelay> = const { Cell::new(|_, _| None) };
}

/// Lets a simulation delay the blocking work of the single-threaded runtime on this thread.
pub fn delay_blocking_work(delay: WorkDelay) {
    DELAY.set(delay);
}

#[cfg(test)]
mod tests {
    use std::thread::current;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn multi_threaded_runtime_uses_another_thread() {
        let doing = tokio::spawn(async { (current().id(), run_blocking(|| current().id()).await.unwrap()) });
        let (async_thread, blocking_thread) = doing.await.unwrap();
        assert_ne!(async_thread, blocking_thread);
    }

    #[tokio::test]
    async fn single_threaded_runtime_runs_work_in_place() {
        assert_eq!(run_blocking(|| current().id()).await.unwrap(), current().id());
    }
}
