//! Kills a node under load again and again, and checks its data after each restart.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_client::Client;
use kv_manifest::{Edit, LoggedChangeSet};
use kv_tests::{Launch, Node, number_from_env, seed};
use kv_vfs::RealVfs;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::model::Model;

const WRITERS: u64 = 8;
const KEYS_PER_WRITER: usize = 25;

/// Sets limits that are so small that every round flushes, rolls segments and compacts.
pub fn with_small_limits(launch: Launch) -> Launch {
    launch
        .setting("engine.memtable_flush_bytes", "4KiB")
        .setting("engine.log_flush_bytes", "1MiB")
        .setting("engine.segment_bytes_min", "256KiB")
        .setting("engine.segment_bytes_max", "1MiB")
}

/// Catches: an acknowledgement before its sync; a flush that records more entries than its table contains;
/// a recovery that skips or cuts off acknowledged writes; a replay or a compaction that restores a deleted
/// key.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_kill_loses_an_acknowledged_write_or_brings_a_deleted_key_back() {
    let rounds = number_from_env("KV_CRASH_ROUNDS", 10);
    let mut rng = StdRng::seed_from_u64(seed());
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let mut models: Vec<_> = (0..WRITERS)
        .map(|n| Model::new(&format!("writer{n}/"), KEYS_PER_WRITER, StdRng::from_rng(&mut rng)))
        .collect();
    let mut work = Work::default();
    for round in 0..rounds {
        if rng.random_ratio(1, 3) {
            // Kills the node at a random time during its recovery.
            let recovering = with_small_limits(Launch::new(&data)).spawn();
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..60))).await;
            recovering.kill();
        }
        let node = with_small_limits(Launch::new(&data)).start();
        models = check(&node.client(), models).await;
        let acknowledged = rng.random_range(20..150);
        eprintln!("round {round}: killed after {acknowledged} writes");
        models = write_until_killed(node, models, acknowledged).await;
        work.note(&data);
    }
    let node = with_small_limits(Launch::new(&data)).start();
    models = check(&node.client(), models).await;
    node.kvadmin(["vlog", "verify"]).expect_code(0);
    node.terminate().expect_code(0);
    let node = with_small_limits(Launch::new(&data)).start();
    check(&node.client(), models).await;
    node.terminate().expect_code(0);
    work.assert_enough_for(rounds);
}

/// Checks the keys of all writers in parallel.
async fn check(client: &Client, models: Vec<Model>) -> Vec<Model> {
    let mut checks = JoinSet::new();
    for mut model in models {
        let client = client.clone();
        checks.spawn(async move {
            model.check(&client).await;
            model
        });
    }
    checks.join_all().await
}

/// Runs all writers, and kills the node after this number of acknowledged writes.
async fn write_until_killed(node: Node, models: Vec<Model>, acknowledged: usize) -> Vec<Model> {
    let killing = Arc::new(AtomicBool::new(false));
    let (dead, is_dead) = watch::channel(());
    let (ack, mut acks) = mpsc::unbounded_channel();
    let mut writers = JoinSet::new();
    for mut model in models {
        let (client, killing, ack, mut is_dead) =
            (node.client(), killing.clone(), ack.clone(), is_dead.clone());
        writers.spawn(async move {
            loop {
                // If the node is dead, this cancels the write. Its outcome is unknown then.
                let done = tokio::select! {
                    biased;
                    done = model.write(&client) => done,
                    _ = is_dead.changed() => return model,
                };
                match done {
                    Ok(()) => drop(ack.send(())),
                    Err(error) => {
                        assert!(killing.load(Ordering::SeqCst), "a write failed on a living node: {error}");
                        return model;
                    }
                }
            }
        });
    }
    drop(ack);
    for _ in 0..acknowledged {
        if acks.recv().await.is_none() {
            break; // All writers have failed. Joining them shows why.
        }
    }
    killing.store(true, Ordering::SeqCst);
    let ended = node.kill();
    assert_eq!(ended.code, None, "the node ended before it was killed: {}", ended.stderr);
    // Ends the writes that still wait for an answer.
    drop(dead);
    writers.join_all().await
}

/// Checks the test itself: it would prove little without flushes, sealed segments and compactions.
#[derive(Debug, Default)]
struct Work {
    newest_change_set: u64,
    flushes: u64,
    compactions: u64,
    sealed: u64,
}

impl Work {
    /// Counts the changes in the manifest since the last call.
    fn note(&mut self, data: &Path) {
        for LoggedChangeSet { change_set, .. } in
            kv_manifest::dump_manifest(&RealVfs, data).unwrap().change_sets
        {
            if change_set.number <= self.newest_change_set {
                continue;
            }
            self.newest_change_set = change_set.number;
            self.flushes += u64::from(change_set.cause.starts_with("flush"));
            self.compactions += u64::from(change_set.cause.starts_with("compact"));
            let seals = |edit: &&Edit| matches!(edit, Edit::SealSegment { .. });
            self.sealed += change_set.edits.iter().filter(seals).count() as u64;
        }
    }

    fn assert_enough_for(&self, rounds: u64) {
        eprintln!("{rounds} rounds: {self:?}");
        let enough = self.flushes >= rounds && self.compactions >= rounds / 2 && self.sealed >= 2 * rounds;
        assert!(enough, "too little happened");
    }
}
