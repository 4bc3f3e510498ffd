//! Tests how the real kvnode handles failing calls of the C library, without our simulated file systems.
//!
//! The preloaded library libfiu makes calls of Rust's standard library fail: open, pread, pwrite, fdatasync,
//! fsync (of directories), ftruncate, rename, unlink. It does not reach the direct system calls of rustix:
//! preallocation, the directory lock and the query of free space. No acknowledgement depends on these three,
//! and tests with `FaultVfs` cover them.
//!
//! The tests are skipped with a message if `fiu-run` is missing (Debian: `fiu-utils`).

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kv_client::Client;
use kv_tests::{Launch, Node, programs, seed};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;

use crate::crash_loop::with_small_limits;
use crate::model::Model;

const EIO: u32 = 5;
const ENOSPC: u32 = 28;

/// Required reaction of the node to a failing call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reaction {
    /// The node exits.
    Exits,
    /// The node exits or continues, because not every call of this kind matters for acknowledged writes.
    MayExit,
}

/// Calls by their names in libfiu, the error that they return, and the required reaction.
const CALLS: [(&str, u32, Reaction); 10] = [
    ("posix/io/sync/fdatasync", EIO, Reaction::Exits),
    ("posix/io/sync/fdatasync", ENOSPC, Reaction::Exits),
    ("posix/io/sync/fsync", EIO, Reaction::Exits),
    ("posix/io/rw/pwrite", EIO, Reaction::Exits),
    ("posix/io/rw/pwrite", ENOSPC, Reaction::Exits),
    ("posix/io/rw/ftruncate", EIO, Reaction::Exits),
    ("posix/io/oc/open", ENOSPC, Reaction::Exits),
    ("posix/io/rw/pread", EIO, Reaction::MayExit),
    ("posix/io/dir/rename", EIO, Reaction::MayExit),
    ("posix/io/dir/unlink", EIO, Reaction::MayExit),
];

/// Fault that makes a write short. The node must then write the rest, so no data is lost.
const SHORT_WRITE: &str = "posix/io/rw/pwrite/reduce";

const WRITERS: u64 = 4;

/// Returns the path of `fiu-run`, if it is installed.
fn fiu_run() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|dir| dir.join("fiu-run")).find(|path| path.is_file());
    if found.is_none() {
        kv_tests::report_skipped("there is no fiu-run (Debian: fiu-utils)");
    }
    found
}

/// Prepares kvnode with libfiu. libfiu runs these commands at the start, and later those of `fiu-ctrl`.
fn launch(fiu_run: &Path, data: &Path, commands: &[String]) -> Launch {
    // `-x`: faults in functions of the C library. `-f`: path for `fiu-ctrl`.
    let mut launch = with_small_limits(Launch::program(fiu_run, data)).arg("-x").arg("-f").arg(control(data));
    for command in commands {
        launch = launch.arg("-c").arg(command);
    }
    launch.arg(&programs().kvnode)
}

/// Returns the path by which `fiu-ctrl` finds the libfiu of a node.
fn control(data: &Path) -> PathBuf {
    data.with_extension("fiu")
}

/// Sends a command to libfiu in a running node.
fn tell(node: &Node, command: &str) {
    let mut tool = Command::new("fiu-ctrl");
    tool.arg("-f").arg(control(&node.dir)).args(["-c", command]).arg(node.process.id().to_string());
    let output = tool.output().unwrap();
    assert!(output.status.success() && output.stdout.is_empty(), "{command}: {output:?}");
}

/// Returns a client for a node that may exit.
fn impatient_client(node: &Node) -> Client {
    node.client().with_deadline(Duration::from_secs(2))
}

/// Makes each writer write `times` times, or until a write fails. Returns the number of successful writes,
/// too.
async fn write(client: Client, models: Vec<Model>, times: usize) -> (Vec<Model>, usize) {
    let mut writers = JoinSet::new();
    for mut model in models {
        let client = client.clone();
        writers.spawn(async move {
            let mut written = 0;
            while written < times && model.write(&client).await.is_ok() {
                written += 1;
            }
            (model, written)
        });
    }
    let (models, written): (Vec<_>, Vec<_>) = writers.join_all().await.into_iter().unzip();
    (models, written.iter().sum())
}

async fn check(node: &Node, models: &mut [Model]) {
    for model in models {
        model.check(&node.client()).await;
    }
}

fn models(rng: &mut StdRng) -> Vec<Model> {
    (0..WRITERS).map(|n| Model::new(&format!("writer{n}/"), 10, StdRng::from_rng(rng))).collect()
}

/// Catches: a failed call that is ignored or retried; an acknowledgement after a failed call.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn a_node_whose_system_calls_fail_loses_nothing() {
    let Some(fiu_run) = fiu_run() else { return };
    let mut rng = StdRng::seed_from_u64(seed());
    for (call, errno, reaction) in CALLS {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let node = launch(&fiu_run, &data, &[]).start();
        let (models, written) = write(node.client(), models(&mut rng), 10).await;
        assert_eq!(written as u64, 10 * WRITERS, "{call}: a write failed before calls were made to fail");
        tell(&node, &format!("enable name={call},failinfo={errno}"));
        // So many writes that the node also flushes and begins segments, and makes each of these calls.
        let (mut models, written) = write(impatient_client(&node), models, 150).await;
        let ended = match reaction {
            Reaction::Exits => {
                let ended = node.process.wait();
                assert_eq!(ended.code, Some(1), "{call}, errno {errno}: {}", ended.stderr);
                assert!(ended.stderr.contains(&format!("(os error {errno})")), "{call}: {}", ended.stderr);
                ended
            }
            Reaction::MayExit => node.kill(),
        };
        eprintln!("{call}, errno {errno}: {written} writes succeeded, exit code {:?}", ended.code);
        assert!(!ended.stderr.contains("panicked"), "{call}: {}", ended.stderr);
        let node = with_small_limits(Launch::new(&data)).start();
        check(&node, &mut models).await;
        node.terminate().expect_code(0);
    }
}

/// Catches: a recovery that takes a failed call for an empty or missing file.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn node_with_random_system_call_failures_starts_or_refuses() {
    let Some(fiu_run) = fiu_run() else { return };
    let mut rng = StdRng::seed_from_u64(seed());
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let mut models = models(&mut rng);
    let (mut started, mut refused) = (0, 0);
    for round in 0..20 {
        let (call, errno, _) = CALLS[round % CALLS.len()];
        let probability = [0.02, 0.2][rng.random_range(0..2)];
        let faults = [
            format!("enable_random name={call},probability={probability},failinfo={errno}"),
            format!("enable_random name={SHORT_WRITE},probability=0.1"),
        ];
        let node = match launch(&fiu_run, &data, &faults).try_start() {
            Ok(node) => node,
            Err(ended) => {
                refused += 1;
                assert!(ended.code.is_some_and(|code| code != 0), "{call}: {ended:?}");
                assert!(!ended.stderr.contains("panicked"), "{call}: {}", ended.stderr);
                continue;
            }
        };
        started += 1;
        (models, _) = write(impatient_client(&node), models, 20).await;
        let ended = node.kill();
        assert!(!ended.stderr.contains("panicked"), "{call}: {}", ended.stderr);
        // Not in every round, because this check takes most of the time.
        if round % 5 == 4 {
            let node = with_small_limits(Launch::new(&data)).start();
            check(&node, &mut models).await;
            node.terminate().expect_code(0);
        }
    }
    eprintln!("{started} started, {refused} refused");
    assert!(started > 2 && refused > 0, "{started} started, {refused} refused");
    let node = with_small_limits(Launch::new(&data)).start();
    check(&node, &mut models).await;
    node.kvadmin(["vlog", "verify"]).expect_code(0);
    node.terminate().expect_code(0);
}
