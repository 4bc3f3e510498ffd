//! Runtime for the tasks of openraft: tokio, but a panic in any task ends the process. With plain tokio, a
//! panic would only close a channel of openraft. The node would then continue to run without its core, state
//! machine or replication.

use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};

use crate::tasks;

/// Runtime in which each task is vital: see the head of this module.
#[derive(Debug)]
pub struct VitalRuntime(TokioRuntime);

impl AsyncRuntime for VitalRuntime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        tasks::spawn_child("a task of Raft", future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use futures::FutureExt as _;
    use kv_vfs::SystemClock;
    use kv_vlog::OnFatal;

    use super::*;
    use crate::raft::storage_tests::{new_store, single_node};
    use crate::raft::{NodeConfig, RaftNode};

    /// Catches: a node whose state machine has panicked. Its core continues, so that the node seems to work, but
    /// answers no write.
    #[tokio::test(flavor = "multi_thread")]
    async fn panic_in_the_state_machine_ends_the_process() {
        let store = new_store();
        let (sender, reports) = mpsc::channel();
        let on_fatal: OnFatal = Arc::new(move |why: &str| drop(sender.send(why.to_owned())));
        let config = NodeConfig { on_fatal, ..single_node(Arc::new(SystemClock::default())) };
        let node = RaftNode::start(&config, store.clone()).await.unwrap();
        let request = node.raft().external_state_machine_request(|_| async { panic!("on purpose") }.boxed());
        request.await.unwrap();
        let why = reports.recv_timeout(Duration::from_secs(30)).unwrap();
        assert_eq!(why, "a task of Raft panicked: on purpose");
        node.shutdown().await;
        store.stop();
    }
}
