//! The program `kvnode`: runs a node, or checks or prints the configuration. The library does the work.

use std::backtrace::Backtrace;
use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::thread;

use kv_vfs::write_last_message;
use kvnode::allocator::{CountingAllocator, return_memory_sooner};
use kvnode::config::{self, Args, LogLevel, Settings, Task};
use kvnode::process::{self, Code, ExitError, Shutdown};
use kvnode::{log, runtime, server, tls};
use tracing_subscriber::EnvFilter;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn main() -> ExitCode {
    return_memory_sooner();
    let args = Args::parse(std::env::args_os()).unwrap_or_else(|e| e.exit());
    let ended = start(&args);
    log::flush();
    match ended {
        Ok(()) => Code::Stopped.into(),
        Err(failure) => {
            write_last_message(&format!("kvnode: {failure}\n"));
            failure.code.into()
        }
    }
}

fn start(args: &Args) -> Result<(), ExitError> {
    if args.task == Task::Manual {
        return write_stdout(&config::manual().map_err(ExitError::refused)?);
    }
    let loaded = config::load(args, std::env::vars_os())?;
    if args.task == Task::Print {
        // Print before the validation: the printed sources help to find an invalid value.
        write_stdout(&loaded.to_toml())?;
    }
    loaded.validate()?;
    match args.task {
        Task::Print | Task::Manual => Ok(()),
        Task::Check => {
            if let Some(warning) = &loaded.warning {
                write_last_message(&format!("kvnode: warning: {warning}\n"));
            }
            server::check_cold_keys(&loaded.settings)?;
            server::configured_secrets(&loaded.settings)?;
            let certificates = if tls::load(&loaded.settings)?.is_some() { ", certificates" } else { "" };
            let file = args.config.as_ref().map(|file| format!(", {}", file.display())).unwrap_or_default();
            let hint = if args.config.is_none() { "; no settings file was given (--config)" } else { "" };
            write_last_message(&format!("kvnode: checked flags, environment{file}{certificates}{hint}\n"));
            write_stdout("configuration is valid\n")
        }
        Task::Run => {
            // For cold files in a directory.
            kv_objects::keep_new_files_private();
            if args.moved {
                server::accept_move(&loaded.settings)?;
            }
            run(loaded.settings, loaded.warning)
        }
    }
}

fn run(mut settings: Settings, warning: Option<String>) -> Result<(), ExitError> {
    start_log(settings.log_level)?;
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }
    let limit = process::raise_open_files();
    if let Some(limit) = limit.filter(|limit| *limit < process::OPEN_FILES_MIN) {
        let least = process::OPEN_FILES_MIN;
        return Err(ExitError::refused(format!(
            "the limit of open files is {limit}, but the node needs at least {least}: raise it (LimitNOFILE= \
             of systemd, ulimit -n)"
        )));
    }
    if let Some(limit) = limit
        && process::fit_open_files(&mut settings, limit)
    {
        tracing::warn!(
            "the limit of open files is {limit}, so that only {} connections are accepted at a time: raise \
             it (LimitNOFILE= of systemd, ulimit -n)",
            settings.limits.connections_max
        );
    }
    let runtime = runtime::start().map_err(|e| ExitError::refused(format!("cannot start threads: {e}")))?;
    let ended = runtime.block_on(async {
        let shutdown = Shutdown::new();
        shutdown.on_signals().map_err(|e| ExitError::refused(format!("cannot handle signals: {e}")))?;
        server::run(settings, shutdown).await
    });
    // Do not wait for tasks that still run: `server::run` has finished all work that must not be lost.
    runtime.shutdown_background();
    ended
}

fn start_log(level: LogLevel) -> Result<(), ExitError> {
    let filter = match std::env::var("RUST_LOG") {
        Ok(directives) if !directives.is_empty() => EnvFilter::try_new(directives)
            .map_err(|e| ExitError::config(format!("environment RUST_LOG: {e}")))?,
        // openraft and tarpc would log each failed heartbeat. Instead, `members::state` logs one line when the
        // state of a member changes. The HTTP client would log the hosts of webhooks.
        _ => EnvFilter::new(format!("{},openraft=off,tarpc=off,hyper_util=off,reqwest=off", level.name())),
    };
    let log = log::start().map_err(|e| ExitError::refused(format!("cannot start threads: {e}")))?;
    let log_of_panics = log.clone();
    std::panic::set_hook(Box::new(move |panic| {
        let (thread, trace) = (thread::current(), Backtrace::capture());
        let name = thread.name().unwrap_or("without a name");
        log_of_panics.enqueue(format!("thread {name} {panic}\n{trace}\n").into_bytes());
    }));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        // Otherwise tracing-subscriber prints its own errors to standard error, and panics if that is closed.
        .log_internal_errors(false)
        .with_writer(log)
        .with_ansi(io::stderr().is_terminal())
        .init();
    Ok(())
}

fn write_stdout(text: &str) -> Result<(), ExitError> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())
        .and_then(|()| out.flush())
        .map_err(|e| ExitError::refused(format!("cannot write to standard output: {e}")))
}
