//! The process: its exit codes, its end by signals, its limit of open files, and its use of the machine.

use std::process::ExitCode;
use std::{fmt, io};

use kv_api::erased::spawn;
use kv_api::transport::ConnectionLimits;
use kv_replica::fatal::is_reporting_damage;
#[doc(inline)]
pub use kv_replica::metrics::process::{Usage, usage};
use kv_vfs::write_last_message;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::config::{ConfigError, Settings};
use crate::datadir::DataDirError;
use crate::log;

/// Exit codes of `kvnode`; scripts rely on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Code {
    /// Success: the node was stopped by a signal, or the configuration was checked or printed.
    Stopped = 0,
    /// The node cannot start, or cannot continue. An operator can remove the cause: a limit, a lock, a port
    /// in use, a disk error, a data directory that is foreign or of a newer version. Also the code if a second
    /// signal ends the process during its shutdown.
    Refused = 1,
    /// A flag or the configuration is wrong.
    Config = 2,
    /// Data on disk is damaged. `kvadmin` uses the same code for this.
    Damaged = 6,
}

impl From<Code> for ExitCode {
    fn from(code: Code) -> Self {
        ExitCode::from(code as u8)
    }
}

/// Ends the process and prints the reason `why`. The exit code is 6 within a call of `on_fatal` for damage that cannot
/// be healed, and otherwise 1. May be called from any thread.
///
/// It would be unsafe to continue: after a failed write or sync, the content of the disk is unknown; after a
/// panic, the state in memory may be wrong. The next start reads what the disk really contains.
pub fn exit_on_fatal_error(why: &str) {
    log::flush();
    if is_reporting_damage() {
        write_last_message(&format!("kvnode: {why}.\n"));
        std::process::exit(i32::from(Code::Damaged as u8));
    }
    write_last_message(&format!("kvnode: {why}. Fix the cause, then start the node again.\n"));
    std::process::exit(i32::from(Code::Refused as u8));
}

/// Reason why the program ends early: an exit code for scripts, and a message that says what happened and
/// what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ExitError {
    /// Exit code of the process.
    pub code: Code,
    /// Message without the program's name in front and without a final full stop.
    pub message: String,
}

impl ExitError {
    /// Returns a failure with exit code 1: see [`Code::Refused`].
    pub fn refused(message: impl fmt::Display) -> Self {
        Self { code: Code::Refused, message: message.to_string() }
    }

    /// Returns a failure with exit code 2: a flag or the configuration is wrong.
    pub fn config(message: impl fmt::Display) -> Self {
        Self { code: Code::Config, message: message.to_string() }
    }

    /// Returns a failure with exit code 6: data on disk is damaged.
    pub fn damaged(message: impl fmt::Display) -> Self {
        Self { code: Code::Damaged, message: message.to_string() }
    }
}

impl From<ConfigError> for ExitError {
    fn from(e: ConfigError) -> Self {
        Self::config(e)
    }
}

impl From<DataDirError> for ExitError {
    fn from(e: DataDirError) -> Self {
        match e {
            DataDirError::Damaged { .. } => Self::damaged(e),
            _ => Self::refused(e),
        }
    }
}

/// SIGXFSZ on Linux: a write would exceed the file size that `ulimit -f` allows.
const FILE_SIZE_SIGNAL: i32 = 25;

/// Request to stop the node. Any part of the node can make the request or wait for it. It cannot be
/// withdrawn. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    token: CancellationToken,
}

impl Shutdown {
    /// Returns a shutdown that is not requested yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Requests the shutdown. Further calls do nothing.
    pub fn trigger(&self) {
        self.token.cancel();
    }

    /// Returns true if a shutdown was requested.
    #[must_use]
    pub fn is_triggered(&self) -> bool {
        self.token.is_cancelled()
    }

    /// Returns once the shutdown is requested. The future may be dropped at any time.
    pub async fn wait(&self) {
        self.token.cancelled().await;
    }

    /// Installs handlers for SIGTERM, SIGINT and SIGHUP (the terminal was closed). The first signal requests
    /// the shutdown. A further SIGTERM or SIGINT ends the process at once, with exit code 1. Needs a tokio
    /// runtime.
    ///
    /// # Errors
    /// A handler cannot be installed.
    pub fn on_signals(&self) -> io::Result<()> {
        let mut signals = Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            // Under `nohup`, the node must continue when its terminal is closed.
            hangup: if ignores_hangup() { None } else { Some(signal(SignalKind::hangup())?) },
        };
        // With a handler for this signal, a write beyond the maximum file size returns an error, instead of
        // ending the process without a message. tokio keeps the handler after the drop.
        drop(signal(SignalKind::from_raw(FILE_SIZE_SIGNAL))?);
        let shutdown = self.clone();
        spawn(async move {
            let name = signals.next().await;
            tracing::info!("{name}: stopping; a second signal ends the process at once");
            shutdown.trigger();
            // A further SIGHUP does not count: shell and kernel may both report that the terminal was closed.
            let name = loop {
                match signals.next().await {
                    "SIGHUP" => {}
                    name => break name,
                }
            };
            tracing::warn!("second signal ({name}): ending at once");
            crate::log::flush();
            std::process::exit(i32::from(Code::Refused as u8));
        });
        Ok(())
    }
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Option<Signal>,
}

impl Signals {
    async fn next(&mut self) -> &'static str {
        let hung_up = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
            _ = hung_up => "SIGHUP",
        }
    }
}

/// Number of open files besides incoming connections, tables and segments: files being written, listeners,
/// and connections that this node opens to other nodes.
const OTHER_FILES: u64 = 32;

/// Minimum limit of open files. With a lower limit, a node could not write the entries that it has accepted.
pub const OPEN_FILES_MIN: u64 = 64;

/// Raises the soft limit of open files to the hard limit, because segments, tables and connections each need
/// a file. Returns the limit in force; `None`: unlimited. If the limit cannot be raised, only logs a warning.
pub fn raise_open_files() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current == maximum {
        return current;
    }
    match setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        Ok(()) => maximum,
        Err(e) => {
            tracing::warn!("cannot raise the limit of open files from {current:?} to {maximum:?}: {e}");
            current
        }
    }
}

/// Number of further open files with object storage: connections, and files of the cache.
const COLD_FILES: u64 = 224;
/// Number of objects that stay open on all value disks together.
const OPEN_OBJECTS: u64 = 256;
/// Number of further open files for each value disk: one for each of its 8 threads, its lock, and the files of a move.
const FILES_PER_VALUE_DISK: u64 = 12;

/// Lowers the settings so that all open files fit into `limit`. Returns true if this lowers the number of
/// client connections. Fewer open tables and segments need no warning: a read opens a closed one again.
pub fn fit_open_files(settings: &mut Settings, limit: u64) -> bool {
    let (engine, limits) = (&mut settings.engine, &mut settings.limits);
    // Tables and segments get 1/32 of the files each; connections get the rest.
    let share = (limit / 32).max(1);
    engine.open_tables_max = engine.open_tables_max.min(share);
    engine.open_segments_max = engine.open_segments_max.min(share);
    let engine_files = engine.open_tables_max + engine.open_segments_max + OTHER_FILES;
    let cold_files = match settings.value_dirs.len() as u64 {
        0 if settings.cold.url.is_some() => COLD_FILES,
        0 => 0,
        disks => OPEN_OBJECTS + disks * FILES_PER_VALUE_DISK,
    };
    let webhook_files = (settings.s3.webhooks.0.len() * kv_gateway::WEBHOOK_REQUESTS_MAX) as u64;
    let free = limit.saturating_sub(engine_files + cold_files + webhook_files);
    let files_for = |clients: u32| {
        ConnectionLimits::of(clients as usize).sum() as u64 + u64::from(http_connections_max(clients))
    };
    // Binary search for the highest number of clients that fits. `files_for` includes the connections of
    // operators, other nodes and HTTP, whose limits depend on the number of clients.
    let (mut fits, mut beyond) = (1, limits.connections_max.saturating_add(1));
    while beyond - fits > 1 {
        let middle = fits + (beyond - fits) / 2;
        if files_for(middle) <= free { fits = middle } else { beyond = middle }
    }
    let is_lower = fits < limits.connections_max;
    limits.connections_max = fits;
    is_lower
}

/// Returns the maximum number of HTTP connections for this maximum of client connections. Each connection needs a
/// file descriptor, and a low maximum of clients means that there are few.
#[must_use]
pub fn http_connections_max(of_clients: u32) -> u32 {
    if of_clients < 256 { 4 } else { 64 }
}

/// Returns true if the parent process made this one ignore SIGHUP.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "no file of a data directory")]
pub fn ignores_hangup() -> bool {
    // Without /proc, assumes false: few processes ignore SIGHUP.
    std::fs::read_to_string("/proc/self/status").is_ok_and(|status| is_first_signal_ignored(&status))
}

fn is_first_signal_ignored(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_request_reaches_every_clone_for_good() {
        let shutdown = Shutdown::new();
        let clone = shutdown.clone();
        assert!(!clone.is_triggered());
        let waiting = tokio::spawn(async move { clone.wait().await });
        shutdown.trigger();
        shutdown.trigger();
        waiting.await.unwrap();
        shutdown.wait().await;
        assert!(shutdown.is_triggered());
    }

    #[test]
    fn all_files_fit_the_limit() {
        let fitted = |limit| {
            let mut settings = Settings::default();
            let is_lower = fit_open_files(&mut settings, limit);
            let Settings { engine, limits, .. } = settings;
            (is_lower, engine.open_tables_max, engine.open_segments_max, limits.connections_max)
        };
        // (connections were lowered, open tables, open segments, client connections)
        // Tables, segments and `OTHER_FILES` leave 208 of 256 files for connections: 146 for clients, and the
        // others for operators, other nodes and HTTP.
        assert_eq!(fitted(256), (true, 8, 8, 146));
        assert_eq!(fitted(1024), (true, 32, 32, 615));
        assert_eq!(fitted(1 << 14), (false, 512, 512, 1024));
        assert_eq!(fitted(3), (true, 1, 1, 1));
    }

    #[test]
    fn first_bit_of_the_mask_is_sighup() {
        assert!(is_first_signal_ignored("Name:\tx\nSigIgn:\t0000000000001001\n"));
        assert!(!is_first_signal_ignored("SigIgn:\t0000000000001000\nSigCgt:\t0000000000000001\n"));
        assert!(!is_first_signal_ignored(""));
    }

    #[test]
    fn soft_limit_becomes_the_hard_limit() {
        let limit = raise_open_files();
        assert_eq!(limit, getrlimit(Resource::Nofile).maximum);
    }
}
