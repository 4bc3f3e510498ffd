//! Checks the tests themselves: switches on each planted bug (`kv_vfs::planted_bug`) in a process of its own, and runs
//! the test that must find it.

mod table;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;

use kv_proof::share::for_each;
use kv_tests::{files, program, test_program, unit_tests};
use kv_vfs::planted_bug::VARIABLE;
use parking_lot::Mutex;

use self::table::BUGS;

/// Test that must fail with a bug.
#[derive(Debug)]
enum Finder {
    /// Number of a scenario in `tests/proof/tests/scenarios.rs`.
    Scenario(u32),
    /// Name of a test in `lsm/tests`.
    Lsm(&'static str),
    /// Name of a unit test in `node/replica/src`.
    Node(&'static str),
    /// Name of a test in `tests/proof/tests`.
    Proof(&'static str),
    /// Like `Proof`, but left out of an ordinary run.
    LongProof(&'static str),
    /// Name of a test in `tests/simulator/tests`.
    Simulated(&'static str),
    /// Seeds and flags of the simulation, and a part of the message with which one of these seeds must fail.
    Simulation(RangeInclusive<u64>, &'static [&'static str], &'static str),
}

/// Time limit of a test, because a bug can cause an endless loop. The simulation has a limit of its own.
const SECONDS_MAX: &str = "600";
/// Exit code of `timeout` at the limit. The bug then counts as missed.
const TIMED_OUT: i32 = 124;

static SCENARIOS: LazyLock<PathBuf> = LazyLock::new(|| test_program("scenarios"));
static LSM: LazyLock<PathBuf> = LazyLock::new(|| test_program("lsm"));
static NODE: LazyLock<PathBuf> = LazyLock::new(|| unit_tests("kv_replica"));
static SIMULATE: LazyLock<PathBuf> = LazyLock::new(|| program("simulate"));
static SIMULATED: LazyLock<PathBuf> = LazyLock::new(|| test_program("simulated"));
static PROOF: LazyLock<PathBuf> = LazyLock::new(|| test_program("proof"));

impl Finder {
    /// Runs the test with a bug. Returns its output as an error unless it finds the bug.
    fn find(&self, bug: &str) -> Result<(), String> {
        // Backtraces are slow.
        let run =
            |command: &mut Command| command.env(VARIABLE, bug).env("RUST_BACKTRACE", "0").output().unwrap();
        let (program, test) = match self {
            Self::Scenario(number) => (&SCENARIOS, format!("scenario_{number:02}")),
            Self::Lsm(test) => (&LSM, (*test).to_owned()),
            Self::Node(test) => (&NODE, (*test).to_owned()),
            Self::Simulated(test) => (&SIMULATED, (*test).to_owned()),
            Self::Proof(test) | Self::LongProof(test) => (&PROOF, (*test).to_owned()),
            Self::Simulation(seeds, flags, message) => {
                let mut outputs = String::new();
                for seed in seeds.clone() {
                    let output = run(Command::new(&*SIMULATE).arg(seed.to_string()).args(*flags));
                    if !output.status.success() && text(&output).contains(message) {
                        return Ok(());
                    }
                    outputs += &text(&output);
                }
                return Err(outputs);
            }
        };
        // A program that has no test of this name succeeds.
        let selection = ["--include-ignored", "--exact", &test];
        let output = run(Command::new("timeout").arg(SECONDS_MAX).arg(&**program).args(selection));
        let has_begun = text(&output).contains("running 1 test");
        if has_begun && !output.status.success() && output.status.code() != Some(TIMED_OUT) {
            Ok(())
        } else {
            Err(text(&output))
        }
    }
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Runs the wanted tests of the table, each with its bug.
fn assert_found(is_wanted: impl Fn(&Finder) -> bool) {
    let all = BUGS.iter().flat_map(|(bug, finders)| finders.iter().map(move |finder| (bug, finder)));
    let wanted: Vec<_> = all.filter(|(_, finder)| is_wanted(finder)).collect();
    let missed = Mutex::new(Vec::new());
    for_each(&wanted, |(bug, finder)| {
        if let Err(output) = finder.find(bug) {
            missed.lock().push(format!("{finder:?} does not find {VARIABLE}='{bug}':\n{output}"));
        }
    });
    let missed = missed.into_inner();
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

/// Catches: a test that no longer reaches the code of its bug, or no longer checks the result.
#[test]
#[ignore = "takes minutes, and needs debug assertions: `.ci/long` runs it"]
fn each_bug_is_found() {
    assert_found(|finder| !matches!(finder, Finder::LongProof(_)));
}

/// Catches: a general workload that has become too small to find a bug without the help of a scenario.
#[test]
#[ignore = "takes minutes, and needs debug assertions: `.ci/long` runs it"]
fn long_tests_find_their_bugs() {
    assert_found(|finder| matches!(finder, Finder::LongProof(_)));
}

/// Returns the names of the bugs that the sources plant.
fn planted_names() -> BTreeSet<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut names = BTreeSet::new();
    for path in files::sources(root).iter().filter(|path| !path.starts_with(root.join("tests/tests"))) {
        let source = String::from_utf8(files::read(path)).unwrap();
        let calls = ["planted_bug::is(", "planted_bug::unless("].map(|call| source.split(call).skip(1));
        for arguments in calls.into_iter().flatten() {
            let literal = arguments.trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"'));
            let Some((name, _)) = literal else {
                panic!("{}: write the name of a bug as a literal", path.display())
            };
            names.insert(name.to_owned());
        }
    }
    names
}

/// Catches: a bug that no test switches on; a row whose bug was deleted or renamed.
#[test]
fn the_table_has_the_bugs_of_the_sources() {
    let listed = BUGS.iter().filter(|(_, finders)| !finders.is_empty());
    let (listed, planted): (BTreeSet<_>, _) =
        (listed.map(|(bug, _)| (*bug).to_owned()).collect(), planted_names());
    let unlisted: Vec<_> = planted.difference(&listed).collect();
    assert!(
        unlisted.is_empty(),
        "add these bugs to `table.rs`, each with a test that finds it: {unlisted:?}"
    );
    let unplanted: Vec<_> = listed.difference(&planted).collect();
    assert!(unplanted.is_empty(), "no source plants these bugs of `table.rs`: {unplanted:?}");
}
