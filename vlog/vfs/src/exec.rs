//! Clocks, background execution, and last messages of a process.
//!
//! All background work is done by [`Worker`]s, in small steps. In production, [`ThreadExecutor`] runs each worker on a
//! thread of its own, which sleeps until the worker is woken. In simulations, [`SteppedExecutor`](crate::SteppedExecutor)
//! runs all workers on the caller's thread, in a fixed order.
//!
//! A worker rarely blocks inside `step` until another worker is done. Normally `step` returns, and the other
//! worker wakes this one.

use std::fmt::Debug;
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, mpsc};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::{Condvar, Mutex};
use rustix::time::{ClockId, clock_gettime};

/// A source of time: wall time for timestamps, monotonic time for intervals, boot time for intervals in which
/// the machine may be suspended, or the process may restart.
pub trait Clock: Send + Sync + Debug + 'static {
    /// Returns milliseconds since 1970 by the wall clock, which may jump.
    fn unix_ms(&self) -> u64;

    /// Returns the time since an arbitrary start, which never goes back. It may stand still while the machine is
    /// suspended.
    fn monotonic(&self) -> Duration;

    /// Returns the time since the machine was booted, which never goes back, and includes the time in which the
    /// machine was suspended. Default: [`Clock::monotonic`].
    fn since_boot(&self) -> Duration {
        self.monotonic()
    }

    /// Returns the number of the current boot. While it is the same, [`Clock::since_boot`] continues in the next
    /// process. Default: `None`, unknown.
    fn boot_id(&self) -> Option<u128> {
        None
    }
}

/// The operating system's clocks.
#[derive(Debug)]
pub struct SystemClock {
    start: Instant,
}

impl Default for SystemClock {
    fn default() -> Self {
        Self { start: Instant::now() }
    }
}

impl Clock for SystemClock {
    fn unix_ms(&self) -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as u64)
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }

    fn since_boot(&self) -> Duration {
        Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
    }

    fn boot_id(&self) -> Option<u128> {
        *BOOT_ID
    }
}

/// Random number that Linux chooses at each boot.
static BOOT_ID: LazyLock<Option<u128>> = LazyLock::new(|| {
    #[expect(clippy::disallowed_methods, reason = "this file is in no data directory")]
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    u128::from_str_radix(&text.trim().replace('-', ""), 16).ok()
});

/// A clock for simulations, which moves only by [`ManualClock::advance`]. All times begin at 0 and move
/// together. The simulated machine is never booted again.
#[derive(Debug, Default)]
pub struct ManualClock {
    ms: AtomicU64,
}

impl ManualClock {
    /// Moves both times forward, by whole milliseconds: the rest of `by` is ignored.
    pub fn advance(&self, by: Duration) {
        self.ms.fetch_add(by.as_millis() as u64, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn unix_ms(&self) -> u64 {
        self.ms.load(Ordering::SeqCst)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.ms.load(Ordering::SeqCst))
    }

    fn boot_id(&self) -> Option<u128> {
        Some(0)
    }
}

/// Result of a step: when the worker needs its next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// More work is left: step again soon.
    More,
    /// Nothing to do until woken.
    Idle,
    /// Nothing to do until woken, or until this much time has passed.
    After(Duration),
    /// The worker is done, and is dropped.
    Done,
}

/// A piece of background work, advanced in small steps.
pub trait Worker: Send {
    /// Does one bounded piece of work. To end a worker, its owner sets a flag that `step` checks, and wakes
    /// the worker. The worker must then finish, and return [`Step::Done`].
    fn step(&mut self) -> Step;
}

/// Yields the processor to short calls during long work. The kernel would let them wait for some milliseconds.
#[derive(Debug, Default)]
pub struct Yielder {
    bytes: usize,
    /// Time that other threads took at the last yield.
    waited: Duration,
}

impl Yielder {
    /// Minimum bytes of work between two yields.
    pub const BYTES: usize = 64 << 10;

    /// Returns the bytes of work until the next yield. On a busy machine each yield costs a time slice, so there are fewer.
    fn due_bytes(waited: Duration) -> usize {
        Self::BYTES * (waited.as_micros() / 250).clamp(1, 4) as usize
    }

    /// Counts work on so many bytes, and yields if that is due.
    pub fn count(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes >= Self::due_bytes(self.waited) {
            let began = Instant::now();
            std::thread::yield_now();
            (self.bytes, self.waited) = (0, began.elapsed());
        }
    }

    /// Returns `bytes` in pieces, and yields between them.
    pub fn pieces(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
        let mut yielder = Self::default();
        bytes.chunks(Self::BYTES).inspect(move |piece| yielder.count(piece.len()))
    }
}

/// Handle of a worker, to wake it and to wait for its end. A wake is cheap, and allowed from any thread, any
/// number of times.
pub trait WorkerHandle: Send + Sync + Debug {
    /// Makes the worker run at least one more step.
    fn wake(&self);
    /// Blocks until the worker is done and dropped, for a shutdown. The worker itself must not call this.
    fn join(&self);
}

/// Runs workers.
pub trait Executor: Send + Sync + Debug + 'static {
    /// Starts a worker. Its first step runs without a wake.
    fn spawn(&self, name: &str, worker: Box<dyn Worker>) -> Arc<dyn WorkerHandle>;

    /// Blocks the caller until the gate is open. Workers run meanwhile.
    fn wait(&self, gate: &Latch);
}

/// A gate that opens once and stays open. Callers wait at it until a worker opens it.
#[derive(Debug, Default)]
pub struct Latch {
    open: Mutex<bool>,
    opened: Condvar,
}

impl Latch {
    /// Opens the gate and lets all waiting callers through.
    pub fn open(&self) {
        *self.open.lock() = true;
        self.opened.notify_all();
    }

    /// Returns true if the gate is open.
    pub fn is_open(&self) -> bool {
        *self.open.lock()
    }

    /// Blocks the thread until the gate is open. Only for executors. Other callers use [`Executor::wait`]: in
    /// a simulation, `block` would never return, because no worker would run.
    pub(crate) fn block(&self) {
        let mut open = self.open.lock();
        while !*open {
            self.opened.wait(&mut open);
        }
    }
}

/// Runs each worker on a thread of its own.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThreadExecutor;

#[derive(Debug, Default)]
struct ThreadHandle {
    state: Mutex<ThreadState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct ThreadState {
    /// True if the worker was woken since its last step began.
    woken: bool,
    done: bool,
}

impl WorkerHandle for ThreadHandle {
    fn wake(&self) {
        self.state.lock().woken = true;
        self.changed.notify_all();
    }

    fn join(&self) {
        let mut state = self.state.lock();
        while !state.done {
            self.changed.wait(&mut state);
        }
    }
}

impl ThreadHandle {
    fn run(&self, mut worker: Box<dyn Worker>) {
        loop {
            let step = worker.step();
            let mut state = self.state.lock();
            match step {
                Step::More => {}
                Step::Idle => {
                    while !state.woken {
                        self.changed.wait(&mut state);
                    }
                }
                Step::After(time) => {
                    if !state.woken {
                        self.changed.wait_for(&mut state, time);
                    }
                }
                Step::Done => break,
            }
            state.woken = false;
        }
        drop(worker);
        self.state.lock().done = true;
        self.changed.notify_all();
    }
}

impl Executor for ThreadExecutor {
    fn spawn(&self, name: &str, worker: Box<dyn Worker>) -> Arc<dyn WorkerHandle> {
        let handle = Arc::new(ThreadHandle::default());
        let in_thread = handle.clone();
        let worker_name = name.to_string();
        let spawned = std::thread::Builder::new()
            .name(name.to_string())
            .spawn(move || abort_on_panic(&worker_name, || in_thread.run(worker)));
        if let Err(error) = spawned {
            // Without this worker, the engine would wait for ever.
            write_last_message(&format!("could not start the thread {name}: {error}\n"));
            std::process::abort();
        }
        handle
    }

    fn wait(&self, gate: &Latch) {
        gate.block();
    }
}

/// Runs `work` of a worker, and ends the process if it panics. Otherwise callers would wait for the dead
/// worker for ever.
///
/// [`ThreadExecutor`] does this for its workers. Other threads that do the work of a worker call it
/// themselves.
pub fn abort_on_panic<T>(worker: &str, work: impl FnOnce() -> T) -> T {
    let guard = AbortOnPanic(worker);
    let result = work();
    // `work` did not panic, so the guard must not end the process.
    std::mem::forget(guard);
    result
}

/// Ends the process when it is dropped. Has the name of the worker, for the message.
struct AbortOnPanic<'a>(&'a str);

impl Drop for AbortOnPanic<'_> {
    fn drop(&mut self) {
        write_last_message(&format!("the background worker {} panicked; ending the process\n", self.0));
        std::process::abort();
    }
}

/// Maximum time that the process waits until the reader has taken the text.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Writes text to standard error, for messages at the end of a process. If nothing reads the text, returns
/// after a second.
pub fn write_last_message(text: &str) {
    // A failure cannot be reported anywhere.
    let _ = write_or_give_up(io::stderr(), text);
}

/// Writes the whole text to `to`, and waits for a second at most.
///
/// # Errors
/// Those of `to`. `TimedOut` after a second: the text may still be written later.
pub fn write_or_give_up(mut to: impl Write + Send + 'static, text: &str) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    let text = text.to_owned();
    let write = move || {
        // Fails if the caller has timed out, which is no error here.
        let _ = sender.send(to.write_all(text.as_bytes()).and_then(|()| to.flush()));
    };
    std::thread::Builder::new().name("words".into()).spawn(write)?;
    receiver.recv_timeout(WAIT_MAX).unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut)))
}

#[cfg(test)]
#[path = "exec_tests.rs"]
mod tests;
