//! One run of the command of `feed run`.

use std::io::{self, PipeWriter, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::args::RunFeed;
use crate::exit::Failure;

/// Time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(5);
const GRACE_STEP: Duration = Duration::from_millis(10);
/// Times between two looks at the unread input.
const READ_PAUSE_MIN: Duration = Duration::from_micros(200);
const READ_PAUSE_MAX: Duration = Duration::from_millis(100);

/// A command in its own process group. If it still runs when this is dropped, the whole group is ended.
struct RunningCommand(Child);

/// Runs the command with this input. The inner error says how it has failed; the outer one, that it cannot run.
pub(super) async fn run(args: &RunFeed, input: Vec<u8>) -> Result<Result<(), String>, Failure> {
    let mut words = args.command.iter();
    let program = words.next().cloned().unwrap_or_default();
    let mut command = Command::new(&program);
    command.args(words).process_group(0);
    let input_bytes = input.len() as u64;
    match timeout(args.time_limit, run_to_end(command, input)).await {
        // A command that reads nothing only wants to know that there are changes.
        Ok(Ok((status, unread))) if status.success() && [0, input_bytes].contains(&unread) => Ok(Ok(())),
        Ok(Ok((status, _))) => Ok(Err(match status.code() {
            Some(0) => "the command has read only a part of its input".into(),
            Some(code) => format!("the command has ended with exit code {code}"),
            None => format!("the command has ended with {status}"),
        })),
        Ok(Err(error)) => Err(Failure::error(format!("cannot run {}: {error}", program.display()))),
        Err(_) => Ok(Err(format!(
            "the command has not ended within {} (--time-limit)",
            humantime::format_duration(args.time_limit)
        ))),
    }
}

/// Returns the status, and the number of bytes that the command has not read.
async fn run_to_end(mut command: Command, input: Vec<u8>) -> io::Result<(ExitStatus, u64)> {
    let mut ended_children = signal(SignalKind::child())?;
    let (mut rest, pipe) = io::pipe()?;
    let mut running = RunningCommand(command.stdin(rest.try_clone()?).spawn()?);
    let (is_running, ended) = mpsc::channel();
    std::thread::Builder::new().spawn(move || write_input(pipe, &input, &ended))?;
    loop {
        if let Some(status) = running.0.try_wait()? {
            drop(is_running);
            return Ok((status, io::copy(&mut rest, &mut io::sink())?));
        }
        ended_children.recv().await;
    }
}

/// Writes the last line only after the command has read the others. Otherwise the buffer of a command that stops early
/// would take all lines at once, and hide that.
fn write_input(mut pipe: PipeWriter, input: &[u8], ended: &Receiver<()>) -> io::Result<()> {
    let last_line = input.split_inclusive(|byte| *byte == b'\n').next_back().unwrap_or_default();
    pipe.write_all(input.strip_suffix(last_line).unwrap_or_default())?;
    let mut pause = READ_PAUSE_MIN;
    while rustix::io::ioctl_fionread(&pipe)? > 0
        && ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
    {
        pause = READ_PAUSE_MAX.min(pause + pause / 4);
    }
    pipe.write_all(last_line)
}

impl Drop for RunningCommand {
    /// Blocks only the thread of the command line. The feed reports from another one.
    fn drop(&mut self) {
        if !matches!(self.0.try_wait(), Ok(None)) {
            return;
        }
        let group = Pid::from_child(&self.0);
        let until = Instant::now() + GRACE;
        // Signals fail if the group has ended meanwhile.
        let _ = kill_process_group(group, Signal::TERM);
        while matches!(self.0.try_wait(), Ok(None)) || test_kill_process_group(group).is_ok() {
            if Instant::now() >= until {
                let _ = kill_process_group(group, Signal::KILL);
                break;
            }
            std::thread::sleep(GRACE_STEP);
        }
        let _ = self.0.wait();
    }
}
