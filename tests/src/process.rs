//! Running program. Its output is collected while it runs, and it never outlives the test.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, ChildStderr, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::process::{Pid, kill_process};

pub use rustix::process::Signal;

use crate::{ProcessResult, time_limit, wait};

/// Time without output after which a program counts as hung, and the test fails.
const PATIENCE: Duration = Duration::from_secs(120);

/// Running program. Dropping this kills it.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// Lines of standard output that the test has not read yet.
    lines: Receiver<Vec<u8>>,
    /// Standard error so far.
    errors: Arc<Mutex<Vec<u8>>>,
    /// Threads that read the program's output.
    readers: Vec<JoinHandle<()>>,
}

impl Process {
    /// Starts a program.
    #[must_use]
    pub fn spawn(command: &mut Command) -> Self {
        time_limit::start();
        let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = piped.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let (sender, lines) = channel();
        let errors = Arc::<Mutex<Vec<u8>>>::default();
        let (out, err) = (child.stdout.take().unwrap(), child.stderr.take().unwrap());
        let collected = errors.clone();
        let readers = vec![
            std::thread::spawn(move || send_lines(out, &sender)),
            std::thread::spawn(move || collect(err, &collected)),
        ];
        Self { child, lines, errors, readers }
    }

    /// Waits for the next line of standard output and returns it; `None` if the output has ended.
    pub fn line(&self) -> Option<String> {
        let line = self.next_line()?;
        Some(String::from_utf8_lossy(&line).trim_end().to_owned())
    }

    fn next_line(&self) -> Option<Vec<u8>> {
        match self.lines.recv_timeout(PATIENCE) {
            Ok(line) => Some(line),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => {
                panic!("no line on standard output for {PATIENCE:?}; standard error: {}", self.stderr())
            }
        }
    }

    /// Writes a line to the program's standard input, and returns the next line of its standard output.
    pub fn ask(&mut self, line: &str) -> String {
        let mut input = self.child.stdin.as_ref().unwrap();
        writeln!(input, "{line}").unwrap();
        self.line().unwrap_or_else(|| panic!("no answer to {line:?}; standard error: {}", self.stderr()))
    }

    /// Returns the standard error output so far.
    #[must_use]
    pub fn stderr(&self) -> String {
        String::from_utf8_lossy(&self.errors.lock().unwrap()).into_owned()
    }

    /// Waits until standard error contains this text.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str) {
        wait().block_until(|| self.stderr(), |log| log.contains(text));
    }

    /// Returns the process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns true if the process has not ended yet.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Sends SIGTERM and waits until the process has ended.
    #[must_use]
    pub fn terminate(self) -> ProcessResult {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub fn kill(mut self) -> ProcessResult {
        // The process may have ended already.
        let _ = self.child.kill();
        self.wait()
    }

    /// Waits until the process has ended.
    #[must_use]
    pub fn wait(mut self) -> ProcessResult {
        let mut stdout = Vec::new();
        while let Some(line) = self.next_line() {
            stdout.extend(line);
        }
        let status = self.child.wait().unwrap();
        for reader in self.readers.drain(..) {
            reader.join().unwrap();
        }
        ProcessResult { code: status.code(), stdout, stderr: self.stderr() }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("standard error of process {}: {}", self.id(), self.stderr());
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn send_lines(out: ChildStdout, lines: &Sender<Vec<u8>>) {
    let mut out = BufReader::new(out);
    loop {
        let mut line = Vec::new();
        match out.read_until(b'\n', &mut line) {
            Ok(1..) if lines.send(line).is_ok() => {}
            _ => return,
        }
    }
}

fn collect(mut err: ChildStderr, collected: &Mutex<Vec<u8>>) {
    let mut buffer = [0; 4096];
    while let Ok(got @ 1..) = err.read(&mut buffer) {
        collected.lock().unwrap().extend(buffer.iter().take(got));
    }
}
