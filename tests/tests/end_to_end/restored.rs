//! Clusters that lose all disks, and are restored from copies of their directories that were made at
//! different times.
//!
//! `KV_RESTORES=30` selects the number of restores, half of them with three nodes and half with five.
//! `KV_SEED` repeats a run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use kv_client::Client;
use kv_tests::{Cluster, ProcessResult, files, kvadmin, number_from_env, programs, seed, wait};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::identity::{client, copy, run_advised_command};

/// Time after which a restored cluster must be healthy, the commands of the operator included.
const RECOVERY: Duration = Duration::from_secs(120);
/// Length of a value that fills the log quickly, so that it is flushed and purged.
const LONG_BYTES: usize = 100_000;

/// Catches: a node with entries that the others never had, which counts as healthy; an acknowledged write of
/// the restored cluster that is lost because a node with a longer log leads; a node that stops without a way
/// out.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn restored_nodes_agree_or_say_that_they_differ() {
    let (restores, seed) = (number_from_env("KV_RESTORES", 2), seed());
    let mut stopped = 0;
    for number in 0..restores {
        let rng = StdRng::seed_from_u64(seed.wrapping_add(number));
        let size = if number.is_multiple_of(2) { 3 } else { 5 };
        let differed = Restore::new(size, rng).run().await;
        eprintln!("restore {number} of {size} nodes: {differed:?} held other data, and said so");
        stopped += differed.len();
    }
    println!("{restores} restores, {stopped} nodes held other data");
}

struct Restore {
    dir: tempfile::TempDir,
    cluster: Cluster,
    client: Client,
    rng: StdRng,
    /// Acknowledged writes of the restored cluster.
    written: BTreeMap<String, Vec<u8>>,
    /// Nodes that have stopped because they held other data than the cluster.
    differed: BTreeSet<u64>,
}

impl Restore {
    fn new(size: u64, rng: StdRng) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // Small files and a short log, so that a short run flushes, purges and sends snapshots.
        let mut cluster = Cluster::new(dir.path(), &programs().kvnode)
            .setting("engine.memtable_flush_bytes", "64KiB")
            .setting("engine.log_flush_bytes", "1MiB")
            .setting("engine.segment_bytes_min", "256KiB")
            .setting("engine.segment_bytes_max", "512KiB")
            .setting("raft.retained_log_bytes", "512KiB");
        let (host, port) = cluster.addresses[&1].rsplit_once(':').unwrap();
        let (host, first_port) = (host.to_owned(), port.parse::<u64>().unwrap());
        cluster.addresses = (1..=size).map(|id| (id, format!("{host}:{}", first_port + id - 1))).collect();
        let client = client(&cluster);
        Self { dir, cluster, client, rng, written: BTreeMap::new(), differed: BTreeSet::new() }
    }

    fn ids(&self) -> Vec<u64> {
        self.cluster.addresses.keys().copied().collect()
    }

    fn shuffled(&mut self) -> Vec<u64> {
        let mut ids = self.ids();
        ids.shuffle(&mut self.rng);
        ids
    }

    /// Makes the copies, restores them, and returns the nodes that held other data than the cluster.
    async fn run(mut self) -> BTreeSet<u64> {
        self.cluster.launch_all(self.ids());
        self.put("first", 3).await;
        for id in self.shuffled() {
            self.live().await;
            self.cluster.terminate_one(id);
            copy(&self.cluster.data_dir(id), &self.copy_of(id));
            self.cluster.launch(id);
        }
        self.live().await;
        self.cluster.terminate();
        for id in self.ids() {
            files::remove_dir(&self.cluster.data_dir(id));
            copy(&self.copy_of(id), &self.cluster.data_dir(id));
        }

        let majority = self.ids().len() / 2 + 1;
        let mut with_vote = BTreeSet::new();
        for id in self.shuffled() {
            let is_moved = self.rng.random_ratio(3, 4);
            self.start(id, is_moved);
            if is_moved {
                with_vote.insert(id);
            }
            if with_vote.len() >= majority && self.rng.random_ratio(1, 2) {
                let keys = self.rng.random_range(1..30);
                self.put("new", keys).await;
            }
        }
        // `cluster health` names the flag for nodes that run with a copy.
        let without_vote: Vec<u64> = self.ids().into_iter().filter(|id| !with_vote.contains(id)).collect();
        for id in without_vote.into_iter().take(majority.saturating_sub(with_vote.len())) {
            let health = kvadmin(&self.cluster.addresses[&id], ["cluster", "health"]);
            assert!(String::from_utf8_lossy(&health.stdout).contains("--moved"), "{health:?}");
            self.cluster.terminate_one(id);
            self.start(id, true);
        }
        self.put("new", 10).await;
        self.wait_until_healthy().await;
        for (key, value) in &self.written {
            let found = self.client.get(key.clone()).await.unwrap();
            assert!(found.is_some_and(|found| found.bytes == *value), "{key} was acknowledged, and is lost");
        }
        self.cluster.terminate_as_equals().await;
        self.differed
    }

    fn copy_of(&self, id: u64) -> std::path::PathBuf {
        self.dir.path().join(format!("copy{id}"))
    }

    fn start(&mut self, id: u64, is_moved: bool) {
        let launch = self.cluster.prepare(id);
        let launch = if is_moved { launch.arg("--moved") } else { launch };
        self.cluster.nodes.insert(id, launch.start());
    }

    /// Writes, flushes, and changes the leader, before the next copy is made.
    async fn live(&mut self) {
        for _ in 0..self.rng.random_range(0..4) {
            let keys = self.rng.random_range(1..20);
            match self.rng.random_range(0..4) {
                0 => {
                    let leader = self.cluster.leader().await;
                    self.cluster.kill(leader);
                    self.put("without", keys).await;
                    self.cluster.launch(leader);
                }
                1 => {
                    let id = *self.shuffled().first().unwrap();
                    drop(self.cluster.nodes[&id].kvadmin(["flush"]));
                }
                _ => self.put("old", keys).await,
            }
        }
    }

    /// Writes the keys `NAME0` to `NAMEn` with random values, and remembers them.
    async fn put(&mut self, name: &str, keys: usize) {
        for number in 0..keys {
            let length = if self.rng.random_ratio(1, 3) { LONG_BYTES } else { 10 };
            let (key, value) = (format!("{name}{number}"), vec![self.rng.random(); length]);
            self.client.put(key.clone(), value.clone()).await.unwrap();
            if name == "new" {
                self.written.insert(key, value);
            }
        }
    }

    /// Does what the messages of stopped nodes say, until `cluster health` reports no problem.
    async fn wait_until_healthy(&mut self) {
        let begun = Instant::now();
        loop {
            for id in self.ids() {
                if !self.cluster.nodes.get_mut(&id).unwrap().process.is_running() {
                    self.replace(id);
                }
            }
            let health = self.client.admin().cluster_health().await.unwrap();
            if health.problems.is_empty() && self.all_follow().await {
                return;
            }
            assert!(begun.elapsed() < RECOVERY, "the restored cluster does not become healthy: {health:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Returns true if all nodes apply new entries. A node that has just started takes a second to report a difference.
    async fn all_follow(&self) -> bool {
        let applied = async || {
            let status = self.client.admin().cluster_status().await.unwrap();
            Vec::from_iter(status.nodes.iter().map(|node| node.applied))
        };
        let before = applied().await;
        self.client.delete("no such key").await.unwrap();
        let has_advanced = async {
            wait().until(applied, |now| now.iter().zip(&before).all(|(now, before)| now > before)).await;
        };
        tokio::time::timeout(Duration::from_secs(2), has_advanced).await.is_ok()
    }

    /// Replaces a node that has stopped, as its message says. The others must report the same.
    fn replace(&mut self, id: u64) {
        let ended: ProcessResult = self.cluster.nodes.remove(&id).unwrap().process.wait();
        let message = ended.fails_with_code(1, &["holds other data than the cluster", "empty the directory"]);
        let endpoints: Vec<_> = self.cluster.nodes.values().map(|node| node.listen.clone()).collect();
        let health = kvadmin(&endpoints.join(","), ["cluster", "health"]);
        let reported = String::from_utf8_lossy(&health.stdout).into_owned();
        assert!(reported.contains(&format!("node {id} holds other data than the cluster")), "{reported}");
        files::remove_dir(&self.cluster.data_dir(id));
        run_advised_command(message.lines().last().unwrap()).expect_code(0);
        self.start(id, false);
        self.differed.insert(id);
    }
}
