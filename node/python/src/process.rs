//! The runtime of this process, and what happens to it in a fork.
//!
//! A child has none of the runtime's threads, but shares its sockets with the parent. So it neither uses nor drops anything that it
//! has inherited, and builds a runtime of its own. It still needs the global locks of all libraries. So a fork waits until no thread
//! runs code of the client.

use std::cell::RefCell;
use std::num::NonZero;
use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use tokio::runtime::{Builder, Runtime};

/// Maximum number of threads that serve the connections. A machine often runs one process for each processor.
const THREADS_MAX: usize = 4;

/// Locked only with the GIL, so no other thread has it during a fork.
static CURRENT: Mutex<Option<&'static Process>> = Mutex::new(None);

thread_local! {
    /// Held by a thread of the runtime while it is awake.
    static AWAKE: RefCell<Option<RwLockReadGuard<'static, ()>>> = const { RefCell::new(None) };
    /// Held by the thread that forks.
    static FORKING: RefCell<Option<RwLockWriteGuard<'static, ()>>> = const { RefCell::new(None) };
}

/// The runtime of one process. It is never dropped.
pub struct Process {
    id: u32,
    runtime: Runtime,
    /// Shared by each thread that runs code of the client without the GIL.
    running: &'static RwLock<()>,
}

impl Process {
    /// Returns the runtime of this process, and starts it at the first call.
    pub fn current(py: Python<'_>) -> PyResult<&'static Self> {
        if let Some(process) = Self::started(py) {
            return Ok(process);
        }
        let running: &'static RwLock<()> = Box::leak(Box::default());
        let runtime = Builder::new_multi_thread()
            .worker_threads(std::thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX))
            .thread_name("kvnode")
            .on_thread_unpark(move || AWAKE.set(running.read().ok()))
            .on_thread_park(|| AWAKE.set(None))
            .enable_all()
            .build()?;
        let process = Box::leak(Box::new(Self { id: std::process::id(), runtime, running }));
        *CURRENT.lock().unwrap_or_else(PoisonError::into_inner) = Some(process);
        Ok(process)
    }

    fn started(_: Python<'_>) -> Option<&'static Self> {
        CURRENT.lock().unwrap_or_else(PoisonError::into_inner).filter(|process| process.is_this_one())
    }

    fn is_this_one(&self) -> bool {
        self.id == std::process::id()
    }

    /// Runs code of the client, which must not block. The caller has released the GIL, which a fork may be waiting for.
    pub fn run<T>(&self, code: impl FnOnce() -> T) -> T {
        let _running = self.running.read();
        let _entered = self.runtime.enter();
        code()
    }
}

/// Waits until no other thread runs code of the client, and keeps it so.
#[pyfunction]
pub fn before_fork(py: Python<'_>) {
    if let Some(process) = Process::started(py) {
        py.detach(|| FORKING.set(process.running.write().ok()));
    }
}

/// Lets the other threads continue.
#[pyfunction]
pub fn after_fork_in_parent() {
    FORKING.set(None);
}

/// A value that belongs to the runtime of one process. In a child, it cannot be used, and is leaked.
pub struct ProcessLocal<T> {
    process: &'static Process,
    /// `None` only while it is dropped.
    value: Option<T>,
}

impl<T> ProcessLocal<T> {
    pub fn new(py: Python<'_>, value: T) -> PyResult<Self> {
        Ok(Self { process: Process::current(py)?, value: Some(value) })
    }

    pub fn get(&self) -> PyResult<&T> {
        self.value.as_ref().filter(|_| self.process.is_this_one()).ok_or_else(inherited)
    }

    pub fn get_mut(&mut self) -> PyResult<(&'static Process, &mut T)> {
        let value = self.value.as_mut().filter(|_| self.process.is_this_one());
        Ok((self.process, value.ok_or_else(inherited)?))
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        if self.process.is_this_one() {
            // The drop of a stream or a writer may start a task.
            let _entered = self.process.runtime.enter();
            self.value = None;
        } else {
            std::mem::forget(self.value.take());
        }
    }
}

fn inherited() -> PyErr {
    PyRuntimeError::new_err(
        "this object belongs to the process from which this one was forked: open it again here",
    )
}
