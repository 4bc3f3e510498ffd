//! One operation, as a future that Python drives: by blocking, or from an event loop.

use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

use crate::errors::Failure;
use crate::process::ProcessLocal;
use crate::records::{Conversion, ToPython};

/// Time after which a waiting call lets Python handle its signals.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);

type Operation = ProcessLocal<BoxFuture<'static, Conversion>>;

/// An operation that runs only while it is waited for or polled. Dropping it ends it, but undoes no write.
#[pyclass(frozen, generic, module = "kvnode._native")]
pub struct Call(Mutex<Option<Operation>>);

impl Call {
    pub fn new<T: ToPython + Send + 'static, E: Into<Failure>>(
        py: Python<'_>,
        operation: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> PyResult<Self> {
        let operation = async move {
            let result = operation.await.map_err(Into::into);
            let outcome: Conversion =
                Box::new(move |py| result.map_err(|failure| failure.raised(py))?.to_python(py));
            outcome
        };
        Self::of_boxed(py, Box::pin(operation))
    }

    fn of_boxed(py: Python<'_>, operation: BoxFuture<'static, Conversion>) -> PyResult<Self> {
        Ok(Self(Mutex::new(Some(ProcessLocal::new(py, operation)?))))
    }

    fn replace(&self, operation: Option<Operation>) -> Option<Operation> {
        std::mem::replace(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), operation)
    }

    fn take(&self) -> PyResult<Operation> {
        self.replace(None).ok_or_else(|| PyRuntimeError::new_err("this call has already ended"))
    }
}

#[pymethods]
impl Call {
    /// Returns the result. Releases the GIL meanwhile. If the handler of a signal raises an exception, the operation ends.
    fn wait(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let mut operation = self.take()?;
        let waker = Waker::from(Arc::new(ThreadWaker(thread::current())));
        loop {
            let (process, future) = operation.get_mut()?;
            let until = Instant::now() + SIGNAL_INTERVAL;
            let outcome = py.detach(|| {
                loop {
                    if let Poll::Ready(outcome) =
                        process.run(|| future.as_mut().poll(&mut Context::from_waker(&waker)))
                    {
                        return Some(outcome);
                    }
                    thread::park_timeout(until.checked_duration_since(Instant::now())?);
                }
            });
            match outcome {
                Some(outcome) => return outcome(py),
                None => py.check_signals()?,
            }
        }
    }

    /// Advances the operation, and returns its result in a tuple. If there is none yet, `wakeups` will return `number` when it is
    /// time to poll again.
    fn poll(&self, py: Python<'_>, wakeups: &Wakeups, number: u64) -> PyResult<Option<(Py<PyAny>,)>> {
        let mut operation = self.take()?;
        let waker = Waker::from(Arc::new(LoopWaker { queue: wakeups.0.clone(), number }));
        let (process, future) = operation.get_mut()?;
        match py.detach(|| process.run(|| future.as_mut().poll(&mut Context::from_waker(&waker)))) {
            Poll::Ready(outcome) => Ok(Some((outcome(py)?,))),
            Poll::Pending => {
                self.replace(Some(operation));
                Ok(None)
            }
        }
    }

    /// Ends the operation.
    fn cancel(&self) {
        self.replace(None);
    }
}

struct ThreadWaker(Thread);

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// The calls of one event loop that can advance. Its file descriptor is readable while there are any.
#[pyclass(frozen, module = "kvnode._native")]
pub struct Wakeups(Arc<WakeupQueue>);

/// The pipe has one byte while there are numbers, so neither of its ends ever blocks.
struct WakeupQueue {
    numbers: Mutex<Vec<u64>>,
    reader: PipeReader,
    writer: PipeWriter,
}

#[pymethods]
impl Wakeups {
    #[new]
    fn new() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        Ok(Self(Arc::new(WakeupQueue { numbers: Mutex::default(), reader, writer })))
    }

    fn fileno(&self) -> RawFd {
        self.0.reader.as_raw_fd()
    }

    /// Returns the numbers of the calls, and forgets them.
    fn take(&self) -> io::Result<Vec<u64>> {
        let mut numbers = self.0.numbers.lock().unwrap_or_else(PoisonError::into_inner);
        if !numbers.is_empty() {
            (&self.0.reader).read_exact(&mut [0])?;
        }
        Ok(std::mem::take(&mut numbers))
    }
}

struct LoopWaker {
    queue: Arc<WakeupQueue>,
    number: u64,
}

impl Wake for LoopWaker {
    fn wake(self: Arc<Self>) {
        let mut numbers = self.queue.numbers.lock().unwrap_or_else(PoisonError::into_inner);
        // A write to an empty pipe whose reader is open fails only if a program has closed descriptors that are not its own.
        if !numbers.is_empty() || (&self.queue.writer).write_all(&[0]).is_ok() {
            numbers.push(self.number);
        }
    }
}
