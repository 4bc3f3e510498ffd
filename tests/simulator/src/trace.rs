//! Trace of all events: always a hash, on request also the text.

use std::fmt::Arguments;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use xxhash_rust::xxh3::Xxh3Default;

use crate::machine;

/// Filter of the log that a node has by default.
pub const ALL_MESSAGES: &str = "kvnode=info";
/// Filter with only warnings, errors and the ends of transfers.
pub const FEW_MESSAGES: &str = "kvnode=warn,kvnode::raft::peer::network=info";

static SHOWN: AtomicBool = AtomicBool::new(false);
static TRACE: Mutex<Option<Trace>> = Mutex::new(None);
/// All that the nodes have logged.
static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

#[derive(Default)]
struct Trace {
    hash: Xxh3Default,
    events: u64,
}

/// Prints every event from now on, and what the nodes log: `RUST_LOG` sets how much.
pub fn show() {
    SHOWN.store(true, Ordering::Relaxed);
}

/// Collects what the nodes log, also if nothing is shown: without it, the requests of tarpc have other lengths.
pub fn start_log(level: &str) {
    let level = if SHOWN.load(Ordering::Relaxed) { ALL_MESSAGES } else { level };
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(level));
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| LogWriter);
    log.with_timer(SimulatedTime).with_ansi(false).init();
}

/// Returns all that the nodes have logged.
pub fn log() -> String {
    String::from_utf8_lossy(&LOG.lock()).into_owned()
}

/// Returns how often the nodes have logged this text. Only [`FEW_MESSAGES`] count in each run.
pub fn count_in_log(text: &str) -> u64 {
    log().matches(text).count() as u64
}

/// Keeps the log of the nodes, and shows it on request.
struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.lock().extend_from_slice(bytes);
        if SHOWN.load(Ordering::Relaxed) || std::env::var_os(EnvFilter::DEFAULT_ENV).is_some() {
            io::stderr().write_all(bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Time of a line in the log of a node.
struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        write!(writer, "{:>12.6}", machine::now().as_secs_f64())
    }
}

/// Records an event with its time.
pub fn event(what: Arguments<'_>) {
    let line = format!("{:>12.6} {what}\n", machine::now().as_secs_f64());
    if SHOWN.load(Ordering::Relaxed) {
        eprint!("{line}");
    }
    let mut trace = TRACE.lock();
    let trace = trace.get_or_insert_default();
    trace.hash.update(line.as_bytes());
    trace.events += 1;
}

/// Returns the number of events so far, and their hash.
pub fn digest() -> (u64, u64) {
    TRACE.lock().as_ref().map_or((0, 0), |trace| (trace.events, trace.hash.digest()))
}

/// [`event`] with a format string.
macro_rules! note {
    ($($what:tt)*) => { $crate::trace::event(format_args!($($what)*)) };
}
pub(crate) use note;
