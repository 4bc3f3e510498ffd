//! `kvadmin`, the command-line tool for operators of kvnode: reads, writes, measures and inspects a running
//! cluster, and reads data directories ([`offline`]).
//!
//! [`args`] defines the command line, [`commands`] has one file for each command, [`exit`] the exit codes,
//! [`backup`] the format of backups.
//! Results go to standard output ([`output`]), everything else to standard error ([`progress`]).

mod args;
mod backup;
mod bucket_text;
mod cold_source;
mod cold_storage;
mod commands;
mod context;
mod directory_access;
mod exit;
mod file_set;
mod groups;
mod interruption;
mod key_failures;
mod key_file;
mod keys;
mod local;
mod node_token;
mod offline;
mod output;
mod paged;
mod progress;
mod question;
mod stopped;
mod store_clock;
mod stored;
mod terminal;
mod timeline;
mod tree;
mod value_disks;
mod variables;
mod version_list;
mod versions;
mod views;
mod workload;

use std::ffi::OsString;
use std::process::ExitCode;

use exit::{Exit, Failure};
use futures::future::BoxFuture;
use output::{Format, Output};

/// Values of 64 KiB and more are allocated and freed for each call. The system's allocator returns such memory to the
/// system each time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // A wrong command line ends here, with exit code 2.
    let line: Vec<OsString> = std::env::args_os().collect();
    let cli = args::Cli::parse_strictly(line.clone()).unwrap_or_else(|error| {
        if error.use_stderr() && args::asks_for_json(&line) {
            let text = error.to_string();
            let what = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
            // The exit code tells the caller of the failure, even if standard output cannot be written.
            let _ = Output::new(Format::Json).failure(&Failure::new(Exit::Usage, what));
        }
        error.exit()
    });
    match run(cli) {
        Ok(exit) => interruption::signal().map_or(exit.into(), |signal| ExitCode::from(128 + signal)),
        Err(failure) => {
            progress::message(&failure.to_string());
            failure.exit.into()
        }
    }
}

/// Waits for a signal that ends the process. Deletes temporary files, and exits with 128 + the signal number,
/// the code that a shell reports for a killed process.
#[inline(never)]
fn end_on_signal() -> BoxFuture<'static, ()> {
    Box::pin(async move {
        use tokio::signal::unix::{SignalKind, signal};
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        // `nohup`, or a shell without job control, starts this process with some signals ignored. They stay
        // ignored.
        let kinds: Vec<_> =
            kinds.into_iter().filter(|kind| !local::is_ignored(kind.as_raw_value())).collect();
        if kinds.is_empty() {
            return;
        }
        let wait = |kind: SignalKind| async move {
            match signal(kind) {
                Ok(mut signal) => signal.recv().await,
                Err(_) => std::future::pending().await,
            };
            kind.as_raw_value()
        };
        let next = || futures::future::select_all(kinds.iter().map(|kind| Box::pin(wait(*kind))));
        let (mut number, ..) = next().await;
        if interruption::is_left_to_command(number) {
            number = next().await.0;
        }
        local::delete_unfinished();
        terminal::restore();
        std::process::exit(128 + number);
    })
}

fn run(cli: args::Cli) -> Result<Exit, Failure> {
    // `bench` and `import` often run on the machine of a node, which needs the other half of the processors.
    let threads = std::thread::available_parallelism().map_or(1, |processors| processors.get().div_ceil(2));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build()?;
    runtime.spawn(end_on_signal());
    let result = runtime.block_on(commands::run(cli));
    // After a failure, other threads may still write files.
    local::delete_unfinished();
    // Does not wait for threads that are blocked by a slow disk or by standard input.
    runtime.shutdown_background();
    result
}
