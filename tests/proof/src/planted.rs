//! Runs the tests of this crate with intentional bugs. Each bug must make at least one test fail.
//!
//! The bugs are in the engine, where it calls [`kv_vfs::planted_bug`]. Each bug runs in its own process.

use std::io::{self, Write as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use kv_vfs::planted_bug::VARIABLE;

use crate::corruption;
use crate::crash::{Share, Subject, enumerate};
use crate::embedded::Embedded;
use crate::errors;
use crate::healing;
use crate::node::Node;
use crate::scenarios::{self, Scenario};

/// Names of the bugs that the tests in `PROOFS` must find.
pub const BUGS: &[&str] = &[
    "group not synced",
    "callbacks before the sync",
    "acknowledgement out of order",
    "vote acknowledged before it is durable",
    "failed write acknowledged",
    "log goes on after a failed flush",
    "segment header not synced",
    "name of a segment not synced",
    "name of the data directory not synced",
    "vote not carried into the next segment",
    "recovered end of the log not synced",
    "log cut at any bad checksum",
    "cut not recorded",
    "truncation not replayed",
    "truncation in a header not replayed",
    "purge not recorded",
    "replay skips entries that are in no table",
    "flush ahead of the log",
    "table not synced",
    "name of a flushed table not synced",
    "name of a compacted table not synced",
    "inputs of a compaction removed too early",
    "tombstones dropped by a flush",
    "change-set not synced",
    "manifest not synced before CURRENT names it",
    "name of a manifest not synced before CURRENT",
    "CURRENT renamed before its content is synced",
    "name of CURRENT not synced",
    "identity in a segment header not checked",
    "checksum of a value not verified",
    "failed sync retried",
    "floor of a snapshot not recorded",
    "membership of a snapshot not installed",
    "snapshot installed in two change-sets",
    "segment files removed before the manifest drops them",
    "position of a flush ahead of its table",
    "moved values not synced",
    "name of a file of moved values not synced",
    "collected files removed too early",
    "a moved value left out of the remap",
    "codec of a moved value lost",
    "lost deletes not repaired",
    "parts deleted by a refused join",
];

/// Name that selects no bug.
const NO_BUG: &str = "";

/// Maximum time of the tests with one bug. A run that takes longer counts as failed, so the bug counts as
/// found.
const LIMIT: Duration = Duration::from_secs(600);

/// Name of a test, and a function that returns true if the test succeeds.
type Proof = (&'static str, fn() -> bool);

/// Tests that run with each bug, fastest first.
const PROOFS: [Proof; 5] = [
    // Only a few damages, so that the test is quick.
    ("corruption sweep", || corruption::sweep(corruption::Share { every: 401 }).failures.is_empty()),
    ("crashes, repair of damage", || healing::crashes(1, 5) > 0),
    ("crashes, node", || survives_crashes(Node)),
    ("crashes, embedded", || survives_crashes(Embedded)),
    ("I/O errors", || {
        let per_site = 2;
        errors::sweep(per_site).failures.is_empty()
    }),
];

/// Runs crash tests. They panic if the data is wrong after a crash, so this never returns false.
fn survives_crashes<S: Subject>(subject: S) -> bool {
    let (seeds, coverage) = ([1, 2], Arc::default());
    enumerate(subject, &seeds, Share::QUICK, &coverage);
    true
}

/// Runs one test after the other until one fails, and prints the name of each before it starts. Returns true
/// if none failed.
#[must_use]
pub fn run_proofs() -> bool {
    PROOFS.iter().all(|(name, proof)| {
        println!("{name}");
        let _ = io::stdout().flush();
        catch_unwind(AssertUnwindSafe(proof)).unwrap_or(false)
    })
}

/// Runs the tests without a bug, and with each bug whose name contains `part`. Prints the results. Returns
/// true if the tests succeed without a bug and find all bugs.
///
/// # Errors
/// A process cannot be started.
pub fn hunt(part: &str) -> io::Result<bool> {
    let (mut found, mut hunted) = (0, 0);
    println!("| bug | found by | seconds |\n|---|---|---|");
    let false_alarm = run_against(NO_BUG)?;
    for bug in BUGS.iter().filter(|bug| bug.contains(part)) {
        hunted += 1;
        found += usize::from(run_against(bug)?);
    }
    println!("\n{found} of {hunted} planted bugs found");
    Ok(found == hunted && !false_alarm)
}

/// Runs each scenario without a bug, and with each bug that it must find. Prints the results. Returns true if
/// the scenarios succeed without a bug and find all their bugs.
///
/// # Errors
/// A process cannot be started.
pub fn hunt_scenarios() -> io::Result<bool> {
    println!("| scenario | bug | found |\n|---|---|---|");
    let mut good = true;
    for Scenario { number, name, bugs, .. } in scenarios::ALL {
        for bug in [NO_BUG].iter().chain(*bugs) {
            let mut child = this_program(bug)?.args(["scenario", name]).stdout(Stdio::null()).spawn()?;
            let is_found = !child.wait()?.success();
            let must_fail = !bug.is_empty();
            good &= is_found == must_fail;
            let bug = if bug.is_empty() { "(none)" } else { bug };
            let found = if is_found { "yes" } else { "no" };
            println!("| {number} {name} | {bug} | {found} |");
        }
    }
    Ok(good)
}

/// Runs the scenario with this name, and panics if it fails. Returns false if there is no such scenario.
#[must_use]
pub fn run_scenario(name: &str) -> bool {
    let found = scenarios::ALL.iter().find(|scenario| scenario.name == name);
    found.inspect(|scenario| (scenario.run)()).is_some()
}

/// Returns a command that runs this program with this bug.
fn this_program(bug: &str) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.env(VARIABLE, bug).stderr(Stdio::null());
    Ok(command)
}

/// Runs the tests in a process with this bug. Returns true if one failed.
fn run_against(bug: &str) -> io::Result<bool> {
    let start = Instant::now();
    let mut child = this_program(bug)?.arg("proofs").stdout(Stdio::piped()).spawn()?;
    let proofs = output_within(&mut child, LIMIT)?;
    let failed = !child.wait()?.success();
    let by = proofs.lines().last().filter(|_| failed).unwrap_or("none");
    let bug = if bug.is_empty() { "(none)" } else { bug };
    println!("| {bug} | {by} | {} |", start.elapsed().as_secs());
    Ok(failed)
}

/// Returns the output of a process. Kills the process when the time limit is reached.
fn output_within(child: &mut Child, limit: Duration) -> io::Result<String> {
    let (done, finished) = mpsc::channel();
    let stdout = child.stdout.take();
    thread::spawn(move || done.send(stdout.map(io::read_to_string)));
    match finished.recv_timeout(limit) {
        Ok(text) => text.unwrap_or_else(|| Ok(String::new())),
        Err(_) => {
            child.kill()?;
            Ok("the time limit".into())
        }
    }
}
