//! A disk flips bits in the files of one node. Clients notice nothing, and a scrub repairs the files.
//!
//! `KV_FLIPPED_FILES` sets in how many files a bit is flipped.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::time::Instant;

use futures::future::join_all;
use kv_client::{CasOutcome, Client, Expect};
use kv_tests::{Cluster, files, next_node, number_from_env, programs, seed};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{Rng as _, SeedableRng as _};
use tokio::task::block_in_place;
use tokio_util::sync::CancellationToken;

const KEYS: u64 = 4_000;
const ROUNDS: u64 = 7;
/// Short values are in tables, the others in segments.
const LENGTHS: [usize; 4] = [20, 700, 3_000, 40_000];

/// Last value of each key that was written; `None`: deleted.
type Expected = BTreeMap<String, Option<Vec<u8>>>;

/// Reads a key from the next node. Panics if the answer is wrong.
async fn check_key(client: &Client, expected: &Expected, number: u64) {
    let key = number.to_string();
    let found = client.stale().get(&key).await.unwrap_or_else(|error| panic!("{key}: {error}"));
    let found = found.map(|found| found.bytes.to_vec());
    assert!(found.as_ref() == expected.get(&key).and_then(Option::as_ref), "{key}: another value");
}

/// Returns once all running nodes have applied all acknowledged writes.
async fn wait_applied(cluster: &Cluster) {
    for node in cluster.nodes.values() {
        let status = async || node.client().admin().on(&node.listen).cluster_status().await.unwrap().nodes;
        let committed = status().await.iter().map(|node| node.committed).max().unwrap();
        while status().await.iter().any(|other| other.addr == node.listen && other.applied < committed) {}
    }
}

/// Reads all keys again and again, from each node in turn. Returns the number of reads.
async fn read_all(client: Client, expected: Expected, stop: CancellationToken) -> u64 {
    let mut reads = 0;
    while !stop.is_cancelled() {
        check_key(&client, &expected, KEYS - 1 - reads % KEYS).await;
        reads += 1;
    }
    reads
}

/// Catches: damage that a client notices although two other nodes have the data; files that stay damaged.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn flipped_bits_are_repaired_before_clients_notice() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), &programs().kvnode)
        .setting("engine.segment_bytes_min", "256KiB")
        .setting("engine.segment_bytes_max", "256KiB")
        .setting("engine.memtable_flush_bytes", "256KiB")
        .setting("engine.block_cache_bytes", 0)
        .setting("engine.value_cache_bytes", 0);
    let mut cluster = cluster.start();
    let client = cluster.client();
    let mut rng = StdRng::seed_from_u64(seed());
    let mut expected = BTreeMap::new();
    // Each round overwrites or deletes some of the keys of earlier ones.
    for round in 0..ROUNDS {
        let mut changes = BTreeMap::new();
        for _ in 0..KEYS / 4 {
            let mut value = vec![0; *LENGTHS.choose(&mut rng).unwrap()];
            rng.fill(&mut value[..]);
            let deletes = round > 0 && rng.random_ratio(1, 5);
            changes.insert(rng.random_range(0..KEYS).to_string(), (!deletes).then_some(value));
        }
        let change = async |(key, value): (&String, &Option<Vec<u8>>)| match value {
            Some(value) => client.put(key, value.clone()).await.map(drop),
            None => client.delete(key).await.map(drop),
        };
        join_all(changes.iter().map(change)).await.into_iter().for_each(Result::unwrap);
        expected.extend(changes);
    }
    let ill = next_node(cluster.leader().await);
    wait_applied(&cluster).await;
    block_in_place(|| cluster.nodes[&ill].kvadmin(["flush"])).expect_code(0);

    let stop = CancellationToken::new();
    let reading = tokio::spawn(read_all(client.clone(), expected.clone(), stop.clone()));
    let data_dir = cluster.data_dir(ill);
    let is_damageable =
        |name: &String| name.ends_with(".seg") || name.ends_with(".sst") || name.starts_with("MANIFEST");
    let mut stored: Vec<PathBuf> =
        files::names(&data_dir).into_iter().filter(is_damageable).map(|name| data_dir.join(name)).collect();
    stored.shuffle(&mut rng);
    let mut flip = |path: &PathBuf| {
        let bytes = files::read(path);
        // The rest of a segment that is being written has zeroes.
        let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        used.choose(&mut rng).map(|offset| files::flip_bit(path, *offset as u64))
    };
    // Compactions and value GC may have deleted a file.
    let is_flipped =
        |path: &&PathBuf| catch_unwind(AssertUnwindSafe(|| flip(path))).is_ok_and(|done| done.is_some());
    let wanted = number_from_env("KV_FLIPPED_FILES", 40) as usize;
    let flipped = stored.iter().filter(is_flipped).take(wanted).count();
    assert_eq!(flipped, wanted, "there are {} files", stored.len());
    // Reads meet some of the damage before the scrub does.
    for number in 0..KEYS / 4 {
        check_key(&client, &expected, number).await;
    }
    let began = Instant::now();
    let scrubbed = block_in_place(|| cluster.nodes[&ill].kvadmin(["--timeout", "5m", "scrub", "run"]));
    eprintln!("{}", String::from_utf8_lossy(&scrubbed.stdout));
    scrubbed.expect_code(0);
    block_in_place(|| cluster.nodes[&ill].kvadmin(["verify"])).expect_code(0);
    eprintln!("repaired after {:?}", began.elapsed());
    stop.cancel();
    eprintln!("{} reads", reading.await.unwrap());
    cluster.terminate_as_equals().await;
}

/// Catches: a follower that stops for ever, because it cannot read the key of a condition; a follower that decides by
/// itself, and then differs.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn conditional_writes_go_on_while_a_follower_cannot_read_their_keys() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), &programs().kvnode).setting("engine.block_cache_bytes", 0);
    let mut cluster = cluster.start();
    let client = cluster.client();
    let keys: Vec<String> = (0..KEYS).map(|number| format!("{number:05}")).collect();
    let revisions = join_all(keys.iter().map(async |key| client.put(key, "first").await.unwrap())).await;
    let ill = next_node(cluster.leader().await);
    wait_applied(&cluster).await;
    block_in_place(|| cluster.nodes[&ill].kvadmin(["flush"])).expect_code(0);
    let data_dir = cluster.data_dir(ill);
    for name in files::names(&data_dir).iter().filter(|name| name.ends_with(".sst")) {
        let table = data_dir.join(name);
        // The data blocks come first.
        let data_bytes = files::read(&table).len() as u64 / 2;
        (0..data_bytes).step_by(1_000).for_each(|offset| files::flip_bit(&table, offset));
    }
    let change = async |number: usize| {
        let wrong = client.compare_and_set(&keys[number], Expect::Absent, "wrong").await.unwrap();
        assert!(matches!(wrong, CasOutcome::Conflict { .. }), "{wrong:?}");
        let right = Expect::Revision(revisions[number]);
        let changed = client.compare_and_set(&keys[number], right, "second").await.unwrap();
        assert!(matches!(changed, CasOutcome::Done { .. }), "{changed:?}");
    };
    join_all((0..keys.len() / 2).map(change)).await;
    // After its restart, the node reads the same conditions from its log.
    block_in_place(|| {
        cluster.kill(ill);
        cluster.launch(ill);
    });
    join_all((keys.len() / 2..keys.len()).map(change)).await;
    let asked = cluster.nodes[&ill].process.stderr().matches("another node must say").count();
    assert!(asked > 0, "the node could read all keys");
    block_in_place(|| cluster.nodes[&ill].kvadmin(["--timeout", "5m", "scrub", "run"])).expect_code(0);
    cluster.terminate_as_equals().await;
}
