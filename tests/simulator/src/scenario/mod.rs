//! Scenarios that are tests.

mod cluster;
mod world;

use std::any::type_name_of_val;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use kv_tests::number_from_env;
use tokio::time::timeout;

pub use self::cluster::SimulatedCluster;
pub use self::world::World;
use crate::simulation::{SUCCESS, Simulation, cargo};
use crate::trace;

/// Environment variable that is set in the process of a scenario.
const IS_OWN_PROCESS: &str = "KV_SIMULATED";
/// Environment variable with which every event is printed, and the log of the nodes.
const SHOW: &str = "KV_SHOW";
/// Simulated time after which a scenario counts as hung.
const TIME_MAX: Duration = Duration::from_secs(1_200);
/// Unoptimised futures need much of it.
const STACK_BYTES: usize = 64 << 20;

/// Runs a scenario with the seed `KV_SEED`, or 1. Call it once in a test, with a closure that is written in that test.
///
/// ```text
/// #[test]
/// fn write_outlasts_its_leader() {
///     simulate(async |world| {
///         let mut cluster = world.nodes(3).start().await;
///         cluster.client().put("key", "value").await.unwrap();
///         cluster.kill(cluster.leader().await);
///         assert!(cluster.client().exists("key").await.unwrap());
///     });
/// }
/// ```
///
/// A simulation replaces the clocks of its whole process, so the program starts itself again with only this test.
pub fn simulate(scenario: impl AsyncFnOnce(World) + Send + 'static) {
    let test = name_of_test(type_name_of_val(&scenario));
    let seed = number_from_env("KV_SEED", 1);
    // With `--package`, Cargo would build the dependencies again, with other features.
    let command = format!(
        "KV_SEED={seed} {SHOW}=1 {} --workspace --test simulated -- --include-ignored --exact {test}",
        cargo("test")
    );
    if std::env::var_os(IS_OWN_PROCESS).is_none() {
        return run_in_own_process(test, &command);
    }
    static HAS_RUN: AtomicBool = AtomicBool::new(false);
    assert!(!HAS_RUN.swap(true, Ordering::Relaxed), "a test can call `simulate` only once");
    if std::env::var_os(SHOW).is_some() {
        trace::show();
    }
    let simulation = Simulation { seed, log_filter: trace::ALL_MESSAGES, command };
    let bounded = async move || {
        timeout(TIME_MAX, Box::pin(scenario(World::new(seed)))).await.expect("the scenario hangs");
    };
    let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(move || simulation.run(bounded));
    thread.expect("a thread").join().expect("a panic ends the process");
}

/// Returns `module::test` for `crate::module::test::{{closure}}`.
fn name_of_test(closure: &str) -> &str {
    let path = closure.trim_end_matches("::{{closure}}");
    path.split_once("::").map_or(path, |(_, name)| name)
}

fn run_in_own_process(test: &str, command: &str) {
    let mut process = Command::new(std::env::current_exe().expect("the path of this program"));
    process.args(["--exact", test, "--include-ignored", "--nocapture", "--test-threads=1"]);
    // Backtraces are slow, and do not help if the cause is long before the panic.
    process.env(IS_OWN_PROCESS, "1").env("RUST_BACKTRACE", "0");
    if std::env::var_os(SHOW).is_some() {
        process.stderr(Stdio::inherit());
    }
    let output = process.output().expect("a process");
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        !printed.contains("running 0 tests"),
        "{test} is no test: write the closure of `simulate` in the test itself"
    );
    let has_succeeded = output.status.success() && printed.contains(SUCCESS);
    // After a signal, such as that of the time limit, the process has not printed the command.
    let advice = if errors.contains(command) { String::new() } else { format!("repeat the run: {command}") };
    assert!(has_succeeded, "the simulation has ended with {}:{printed}\n{errors}{advice}", output.status);
}
