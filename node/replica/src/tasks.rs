//! Vital tasks, and threads for work that must not wait for the pool of [`kv_api::blocking`].
//!
//! A node cannot work without its vital tasks. A panic in one of them calls `NodeEnvironment::on_fatal`, which ends the
//! process. Otherwise the node would continue to run and report "ready", but do nothing. Tasks that serve one
//! connection or one request are not vital. A panic in a thread of the engine ends the process,
//! too (`kv_vfs::ThreadExecutor`).

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc;
use std::{io, thread};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kv_vlog::OnFatal;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Work for an [`OwnThread`].
type Work = Box<dyn FnOnce() + Send>;

/// Thread for work that must not wait for other work on the blocking pool, such as thousands of reads from a slow disk.
/// The thread ends when this is dropped. It is kept, because a process at its limit of threads cannot start another one.
#[derive(Debug)]
pub(crate) struct OwnThread {
    /// `None`: a single-threaded runtime runs the work in place, as [`kv_api::blocking`] does.
    queue: Option<mpsc::Sender<Work>>,
}

impl OwnThread {
    /// Starts the thread. Call this in a runtime, which the work can then use.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub(crate) fn start(name: &str) -> io::Result<Self> {
        let runtime = Handle::current();
        if matches!(runtime.runtime_flavor(), RuntimeFlavor::CurrentThread) {
            return Ok(Self { queue: None });
        }
        let (queue, waiting) = mpsc::channel::<Work>();
        thread::Builder::new().name(name.into()).spawn(move || {
            let _context = runtime.enter();
            for work in waiting {
                // A panic is reported by the panic hook, and the caller gets an error.
                let _ = catch_unwind(AssertUnwindSafe(work));
            }
        })?;
        Ok(Self { queue: Some(queue) })
    }

    /// Runs `work`, and waits for it.
    ///
    /// # Errors
    /// `work` panicked.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let Some(queue) = &self.queue else { return Ok(work()) };
        let (sender, result) = oneshot::channel();
        // The first error: the caller no longer waits. The second one: the thread has ended, and `sender` with it.
        let _ = queue.send(Box::new(move || drop(sender.send(work()))));
        result.await.map_err(io::Error::other)
    }
}

tokio::task_local! {
    /// Called if a task that was spawned by the current task with [`spawn_child`] panics.
    static ON_FATAL: OnFatal;
}

/// Spawns a vital task: a panic in it calls `on_fatal` with a message that begins with `name`.
pub(crate) fn spawn_vital<T: Send + 'static>(
    name: &'static str,
    on_fatal: &OnFatal,
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(guard(name, on_fatal.clone(), Box::pin(task)))
}

/// Runs `task` in place. The tasks that it spawns with [`spawn_child`] are vital.
pub(crate) async fn vital_parent<F: Future>(on_fatal: &OnFatal, task: F) -> F::Output {
    ON_FATAL.scope(on_fatal.clone(), task).await
}

/// Spawns a task, which is vital if the current task is vital or runs in [`vital_parent`].
pub(crate) fn spawn_child<T: Send + 'static>(
    name: &'static str,
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    let task: BoxFuture<'static, T> = Box::pin(task);
    match ON_FATAL.try_with(OnFatal::clone) {
        Ok(on_fatal) => tokio::spawn(guard(name, on_fatal, task)),
        Err(_) => tokio::spawn(task),
    }
}

/// Runs a vital task. If it panics, calls `on_fatal`, and continues the panic.
fn guard<T: 'static>(
    name: &'static str,
    on_fatal: OnFatal,
    task: BoxFuture<'static, T>,
) -> BoxFuture<'static, T> {
    Box::pin(async move {
        match AssertUnwindSafe(vital_parent(&on_fatal, task)).catch_unwind().await {
            Ok(output) => output,
            Err(panic) => {
                on_fatal(&format!("{name} panicked: {}", message(&*panic)));
                resume_unwind(panic)
            }
        }
    })
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("without a message")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use parking_lot::Mutex;
    use tokio::runtime::Builder;
    use tokio::time::timeout;

    use super::*;

    /// Catches: periodic work that waits behind reads from a slow disk, so that the node seems to hang and is
    /// restarted.
    #[test]
    fn work_on_its_own_thread_does_not_wait_for_the_pool() {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).max_blocking_threads(1).enable_time().build().unwrap();
        let (end, ended) = mpsc::channel::<()>();
        let busy = runtime.spawn_blocking(move || ended.recv());
        let done = runtime.block_on(async {
            let thread = OwnThread::start("own").unwrap();
            assert!(thread.run(|| panic!("on purpose")).await.is_err());
            timeout(Duration::from_secs(30), thread.run(|| 7)).await
        });
        // Ends `recv` in the pool with an error.
        drop(end);
        assert!(runtime.block_on(busy).unwrap().is_err(), "the pool was busy until now");
        assert_eq!(done.unwrap().unwrap(), 7);
    }

    #[tokio::test]
    async fn panic_in_a_child_task_is_reported_with_its_message() {
        let reports = Arc::new(Mutex::new(Vec::new()));
        let sink = reports.clone();
        let on_fatal: OnFatal = Arc::new(move |why: &str| sink.lock().push(why.to_owned()));
        let task = spawn_vital("the parent", &on_fatal, async {
            let child = spawn_child("the child", async { panic!("on purpose: {}", 1) });
            assert!(child.await.unwrap_err().is_panic());
        });
        task.await.unwrap();
        assert_eq!(*reports.lock(), ["the child panicked: on purpose: 1"]);
        assert!(spawn_child("an orphan", async { panic!("alone") }).await.unwrap_err().is_panic());
        assert_eq!(reports.lock().len(), 1, "a task without a vital parent is not vital");
    }
}
