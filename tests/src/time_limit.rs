//! A deadline for each test that starts programs. It ends the waits that have none of their own, such as a blocked read.

use std::cell::OnceCell;
use std::io::Write as _;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::{files, number_from_env};

const VARIABLE: &str = "KV_TEST_LIMIT_S";
const DEFAULT_SECONDS: u64 = 1_200;
/// Exit code of a test program with a failed test.
const FAILED: i32 = 101;

thread_local! {
    /// Each test has a thread of its own, so this is dropped at the end of the test.
    static RUNNING: OnceCell<Sender<()>> = const { OnceCell::new() };
}

/// Starts the time of the calling test, unless it runs already. Does nothing in other threads.
pub(crate) fn start() {
    let current = thread::current();
    // The thread of a test has its path as the name.
    if let Some(test) = current.name().filter(|name| name.contains("::")) {
        RUNNING.with(|running| _ = running.get_or_init(|| watch(test.to_owned())));
    }
}

/// Ends the whole test program at the limit, because a blocked thread cannot be made to fail.
fn watch(test: String) -> Sender<()> {
    let limit = Duration::from_secs(number_from_env(VARIABLE, DEFAULT_SECONDS));
    let (running, ended) = channel();
    thread::spawn(move || {
        if ended.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
            // The kills let tests end. Without standard output, the harness can neither report that nor exit first.
            let _reports = std::io::stdout().lock();
            // The output of `eprintln` is captured, and would be lost.
            let _ = writeln!(
                std::io::stderr(),
                "\n{test} has not ended within {limit:?}; {VARIABLE} sets this limit"
            );
            for child in children() {
                let _ = kill_process(child, Signal::KILL);
            }
            std::process::exit(FAILED);
        }
    });
    running
}

/// Returns the processes that this one has started.
fn children() -> impl Iterator<Item = Pid> {
    let ids = files::names(Path::new("/proc")).into_iter().filter_map(|name| name.parse().ok());
    ids.filter(|id| files::parent_process(*id) == Some(std::process::id()))
        .filter_map(|id| Pid::from_raw(id.try_into().ok()?))
}
