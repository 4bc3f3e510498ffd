//! A disk flips bits in the files of one node. Clients notice nothing, and a scrub repairs the files.
//!
//! `KV_FLIPPED_FILES` sets in how many files a bit is flipped.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_client::{CasOutcome, Client, Expect, Scan};
use kv_tests::{
    Cluster, IDS, Launch, Node, ProcessResult, Signal, files, kvadmin, next_node, noise, number_from_env,
    programs, seed, wait,
};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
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
    let found = client.stale().get(&key).await.map_err(|error| format!("{key}: {error}")).unwrap();
    let found = found.map(|found| found.bytes.to_vec());
    assert!(found.as_ref() == expected.get(&key).and_then(Option::as_ref), "{key}: another value");
}

/// Returns once all running nodes have applied all acknowledged writes.
async fn wait_applied(cluster: &Cluster) {
    let own_status = async |node: &Node| {
        let all = node.client().admin().on(&node.listen).cluster_status().await.unwrap().nodes;
        all.into_iter().find(|status| status.addr == node.listen).unwrap()
    };
    let statuses = async || join_all(cluster.nodes.values().map(own_status)).await;
    let committed = statuses().await.iter().map(|status| status.committed).max().unwrap();
    wait().until(statuses, |all| all.iter().all(|status| status.applied >= committed)).await;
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
#[ignore = "a stress test: `.ci/long` runs it"]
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
    let ill = rng.random_range(IDS);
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
    let scanned: Vec<_> = client.stale().scan(Scan::prefix("3")).try_collect().await.unwrap();
    let scanned = scanned.iter().map(|item| (&*item.key, item.value.as_deref()));
    let existing = expected.iter().filter(|(key, value)| key.starts_with('3') && value.is_some());
    assert!(scanned.eq(existing.map(|(key, value)| (key.as_bytes(), value.as_deref()))), "another scan");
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
    let client = cluster.client().with_deadline(Duration::from_secs(60));
    let keys: Vec<String> = (0..KEYS).map(|number| format!("{number:05}")).collect();
    let revisions = join_all(keys.iter().map(async |key| client.put(key, "first").await.unwrap())).await;
    let ill = next_node(cluster.leader().await);
    wait_applied(&cluster).await;
    block_in_place(|| cluster.nodes[&ill].kvadmin(["flush"])).expect_code(0);
    let data_dir = cluster.data_dir(ill);
    for name in files::names(&data_dir).iter().filter(|name| name.ends_with(".sst")) {
        let table = data_dir.join(name);
        // The data blocks come first. The very first has the reserved keys, whose readers would have the table repaired too soon.
        let data_bytes = files::read(&table).len() as u64 / 2;
        (data_bytes / 4..data_bytes).step_by(1_000).for_each(|offset| files::flip_bit(&table, offset));
    }
    let change = async |number: usize| {
        let wrong = client.compare_and_set(&keys[number], Expect::Absent, "wrong").await.unwrap();
        assert!(matches!(wrong, CasOutcome::Conflict { .. }), "{wrong:?}");
        let right = Expect::Revision(revisions[number]);
        let changed = client.compare_and_set(&keys[number], right, "second").await.unwrap();
        assert!(matches!(changed, CasOutcome::Done { .. }), "{changed:?}");
    };
    // Thousands of calls at once would outlast their deadline on a busy machine.
    let change_all = |numbers| stream::iter(numbers).for_each_concurrent(128, &change);
    change_all(0..keys.len() / 2).await;
    let has_asked =
        |cluster: &Cluster| cluster.nodes[&ill].process.stderr().contains("another node must say");
    let asked_before_restart = has_asked(&cluster);
    // After its restart, the node reads the same conditions from its log, unless it has repaired the table by then.
    block_in_place(|| {
        cluster.kill(ill);
        cluster.launch(ill);
    });
    change_all(keys.len() / 2..keys.len()).await;
    assert!(asked_before_restart || has_asked(&cluster), "the node could read all keys");
    block_in_place(|| cluster.nodes[&ill].kvadmin(["--timeout", "5m", "scrub", "run"])).expect_code(0);
    cluster.terminate_as_equals().await;
}

/// Returns a value that does not compress.
/// Flips a bit of this value in the segments of a data directory.
pub(crate) fn damage_value(dir: &Path, value: &[u8]) {
    let part = &value[500..532];
    let find = |segment: PathBuf| {
        let offset = files::read(&segment).windows(part.len()).position(|bytes| bytes == part)?;
        Some((segment, offset as u64))
    };
    let (segment, offset) = files::segments(dir).into_iter().find_map(find).unwrap();
    files::flip_bit(&segment, offset);
}

/// Flips a bit in the first block of each table of a data directory.
fn damage_tables(dir: &Path) {
    let tables = files::names(dir).into_iter().filter(|name| name.ends_with(".sst"));
    tables.for_each(|name| files::flip_bit(&dir.join(name), 5));
}

fn repairs(node: &Node, of: &str) -> u64 {
    let (page, name) = (node.http_get("/metrics").1, format!("kvnode_repairs_total{{of=\"{of}\"}} "));
    page.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
}

/// Returns a cluster whose nodes read everything from their disks, and have small files.
fn without_caches(dir: &Path) -> Cluster {
    Cluster::new(dir, &programs().kvnode)
        .setting("engine.segment_bytes_min", "256KiB")
        .setting("engine.segment_bytes_max", "256KiB")
        .setting("engine.tail_cache_bytes", "64KiB")
        .setting("engine.block_cache_bytes", 0)
        .setting("engine.value_cache_bytes", 0)
}

/// Catches: a follower that cannot catch up because the leader's log is damaged; a snapshot that fails for ever on a
/// damaged value or table of the leader.
#[tokio::test(flavor = "multi_thread")]
async fn leader_with_damage_sends_entries_and_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = without_caches(dir.path()).start();
    let client = cluster.client();
    client.put("first", "value").await.unwrap();
    wait_applied(&cluster).await;
    let leader = cluster.leader().await;
    let away = next_node(leader);
    block_in_place(|| cluster.kill(away));
    for number in 0..40 {
        client.put(number.to_string(), noise(number, 20_000)).await.unwrap();
    }
    // A node that leads may have read the entries already, and wait for a connection to send them.
    cluster.make_leader(next_node(away)).await;
    [3, 4, 20].iter().for_each(|number| damage_value(&cluster.data_dir(leader), &noise(*number, 20_000)));
    cluster.make_leader(leader).await;
    block_in_place(|| cluster.launch(away));
    wait_applied(&cluster).await;
    // A damaged group may have further entries, such as that of the cluster version.
    assert!(repairs(&cluster.nodes[&leader], "entry") >= 3);

    block_in_place(|| cluster.nodes[&leader].kvadmin(["flush"])).expect_code(0);
    damage_value(&cluster.data_dir(leader), &noise(33, 20_000));
    damage_tables(&cluster.data_dir(leader));
    let rebuild = ["--timeout", "60", "cluster", "rebuild-node", &away.to_string()];
    block_in_place(|| cluster.nodes[&leader].kvadmin(rebuild)).expect_code(0);
    assert!(repairs(&cluster.nodes[&leader], "table") > 0 && repairs(&cluster.nodes[&leader], "value") > 0);
    block_in_place(|| cluster.nodes[&leader].kvadmin(["scrub", "run"])).expect_code(0);
    cluster.terminate_as_equals().await;
}

/// Catches: a follower that stops at a touch, because the pointers of the parts are in a damaged block. Also a node that
/// cannot heal, and exits as if its disk had failed, without the command that helps.
#[tokio::test(flavor = "multi_thread")]
async fn follower_applies_a_touch_despite_damage_or_says_how_to_replace_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = without_caches(dir.path()).setting("engine.compression", false).start();
    let client = cluster.client();
    let value = noise(1, 5 << 20);
    let file = dir.path().join("value");
    files::write(&file, &value);
    let leader = cluster.leader().await;
    let ill = next_node(leader);
    block_in_place(|| {
        cluster.nodes[&leader].kvadmin(["put", "long value", "--file", file.to_str().unwrap()])
    })
    .expect_code(0);
    client.put("counter", "1000").await.unwrap();
    wait_applied(&cluster).await;
    block_in_place(|| cluster.nodes[&ill].kvadmin(["compact"])).expect_code(0);
    let data_dir = cluster.data_dir(ill);
    let damage_key = |key: &[u8]| {
        let flip = |name: String| {
            let table = data_dir.join(name);
            let offset = files::read(&table).windows(key.len()).position(|bytes| bytes == key)?;
            files::flip_bit(&table, offset as u64);
            Some(())
        };
        let tables = files::names(&data_dir).into_iter().filter(|name| name.ends_with(".sst"));
        assert!(tables.filter_map(flip).count() > 0);
    };
    damage_key(b"long value");
    client.touch("long value", Duration::from_secs(3_600)).await.unwrap().unwrap();
    let copy = dir.path().join("copy");
    wait_applied(&cluster).await;
    block_in_place(|| cluster.nodes[&ill].kvadmin(["--timeout", "60", "scrub", "run"])).expect_code(0);
    assert!(repairs(&cluster.nodes[&ill], "table") > 0);
    let get = ["get", "long value", "--out", copy.to_str().unwrap()];
    block_in_place(|| cluster.nodes[&ill].kvadmin(get)).expect_code(0);
    assert!(files::read(&copy) == value);

    // After their restart, the others do not remember the result of this addition.
    block_in_place(|| cluster.terminate_one(ill));
    client.add("counter", 1).await.unwrap();
    // A node that applied it only after its restart would remember it.
    wait_applied(&cluster).await;
    damage_key(b"counter");
    block_in_place(|| {
        cluster.terminate();
        cluster.launch_all(IDS.filter(|id| *id != ill));
        let ended = cluster.spawn(ill).wait();
        let says_why =
            ended.stderr.contains("no node remembers") && ended.stderr.contains("cluster replace-node");
        assert!(ended.code == Some(6) && says_why, "{:?}: {}", ended.code, ended.stderr);
    });
}

/// Catches: reads that wait for a frozen member, although another one has the value; a comparison that is
/// repeated for ever, because its error comes late.
#[tokio::test(flavor = "multi_thread")]
async fn frozen_member_does_not_delay_copies() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = without_caches(dir.path()).start();
    let client = cluster.client();
    for number in 0..20 {
        client.put(number.to_string(), noise(number, 20_000)).await.unwrap();
    }
    // Otherwise, the frozen member may have the only intact copies.
    wait_applied(&cluster).await;
    let leader = cluster.leader().await;
    (0..3).for_each(|number| damage_value(&cluster.data_dir(leader), &noise(number, 20_000)));
    // The member that is asked first.
    let frozen = IDS.into_iter().find(|id| *id != leader).unwrap();
    cluster.nodes[&frozen].process.signal(Signal::STOP);
    let client = cluster.nodes[&leader].client().with_deadline(Duration::from_secs(4));
    for number in 0..3 {
        assert!(client.get(number.to_string()).await.unwrap().unwrap().bytes == noise(number, 20_000));
    }
    assert_eq!(repairs(&cluster.nodes[&leader], "value"), 3);
    let others = IDS.filter(|id| *id != frozen).map(|id| cluster.addresses[&id].clone());
    let compare = ["--timeout", "40", "cluster", "compare"];
    let compared = block_in_place(|| kvadmin(&others.collect::<Vec<_>>().join(","), compare));
    compared.fails_with_code(1, &[&format!("not compared: node {frozen}")]);
}

/// Catches: a single node that waits for copies which cannot come; damage that is still reported after the key was
/// written again; a start that fails with another code than that for damage.
#[test]
fn single_node_reports_lost_keys_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let (data, file) = (dir.path().join("data"), dir.path().join("value"));
    let launch = || {
        let launch = Launch::new(&data).setting("engine.value_cache_bytes", 0);
        launch.setting("engine.segment_bytes_min", "256KiB").setting("engine.block_cache_bytes", 0)
    };
    let node = launch().start();
    for (number, key) in (0..).zip(["lost", "intact"]) {
        files::write(&file, &noise(number, 20_000));
        node.kvadmin(["put", key, "--file", file.to_str().unwrap()]).expect_code(0);
    }
    damage_value(&data, &noise(0, 20_000));
    node.kvadmin(["--timeout", "3", "get", "lost"])
        .fails_with_code(6, &["no other node has sent a copy", ".seg"]);
    assert!(node.kvadmin(["get", "intact"]).stdout == noise(1, 20_000));
    assert!(node.kvadmin(["--timeout", "9", "scrub", "run"]).expect_code(6).contains("damaged: "));
    node.kvadmin(["put", "lost", "again"]).expect_code(0);
    node.kvadmin(["scrub", "run"]).expect_code(0);
    node.kvadmin(["verify"]).expect_code(0);

    // No other node can say whether this condition held.
    node.kvadmin(["put", "--if-absent", "lost", "other"]).expect_code(1);
    node.kvadmin(["put", "last", "value"]).expect_code(0);
    node.kill();
    damage_tables(&data);
    launch().run().fails_with_code(6, &["is damaged", "docs/losses.md"]);
}

/// Catches: a difference that stays unnoticed; a wrong node that is named; a rebuild that copies from the node that
/// differs, or that stops writes.
#[tokio::test(flavor = "multi_thread")]
async fn node_that_differs_is_named_and_rebuilt_in_place() {
    // Only builds with debug assertions have planted bugs.
    if !cfg!(debug_assertions) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), &programs().kvnode);
    let mut cluster = cluster.env(2, "KV_PLANTED_BUG", "node 2 stores deletes instead of puts").start();
    let endpoints = cluster.addresses.values().cloned().collect::<Vec<_>>().join(",");
    let run = |line: &str| block_in_place(|| kvadmin(&endpoints, line.split(' ')));
    run("delete key").expect_code(0);
    cluster.make_leader(1).await;
    assert!(run("cluster compare").expect_code(0).contains(": equal"));
    run("put key value").expect_code(0);
    cluster.make_leader(2).await;
    let compared = run("-o json cluster compare").json_with_code(3);
    assert_eq!(compared["differing"], serde_json::json!([2]), "{compared}");
    assert!(run("cluster health").expect_code(3).contains("run: kvadmin cluster rebuild-node 2"));
    run("cluster rebuild-node 3").fails_with_code(1, &["differs from other nodes itself"]);
    run("cluster rebuild-node 7").fails_with_code(1, &["there is no node 7"]);
    run("cluster rebuild-node 2").expect_code(0);
    run("cluster compare").expect_code(0);
    wait().until(async || run("cluster health"), ProcessResult::is_success).await;

    let leader = cluster.leader().await;
    block_in_place(|| cluster.kill(next_node(leader)));
    let third = next_node(next_node(leader));
    run(&format!("cluster rebuild-node {third}")).fails_with_code(1, &["no majority"]);
    run("cluster compare").fails_with_code(1, &[&format!("node {}", next_node(leader))]);
    cluster.terminate_as_equals().await;
}

/// Catches: a scrub that takes a deleted file for intact; a file that stays damaged because it ends early; damage that
/// stays in the log of an idle node, which then does not start.
#[tokio::test(flavor = "multi_thread")]
async fn truncated_and_deleted_files_of_an_idle_node_are_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = without_caches(dir.path()).start();
    let client = cluster.client();
    for number in 0..50 {
        client.put(number.to_string(), noise(number, 20_000)).await.unwrap();
    }
    wait_applied(&cluster).await;
    let ill = next_node(cluster.leader().await);
    let data_dir = cluster.data_dir(ill);
    block_in_place(|| cluster.nodes[&ill].kvadmin(["flush"])).expect_code(0);
    let segments = files::segments(&data_dir);
    files::truncate(&segments[1], 50_000);
    files::remove(&segments[2]);
    damage_value(&data_dir, &noise(49, 20_000));
    let tables = files::names(&data_dir).into_iter().filter(|name| name.ends_with(".sst"));
    tables.for_each(|name| files::remove(&data_dir.join(name)));
    let scrubbed =
        block_in_place(|| cluster.nodes[&ill].kvadmin(["-o", "json", "scrub", "run"])).json_with_code(0);
    assert_eq!(scrubbed["damaged"], 4, "{scrubbed}");
    block_in_place(|| {
        cluster.kill(ill);
        cluster.launch(ill);
    });
    cluster.terminate_as_equals().await;
}

/// Catches: a rebuild that cannot succeed and waits in silence; a second one that stops all writes.
#[tokio::test(flavor = "multi_thread")]
async fn rebuild_that_fails_says_why_and_leaves_a_majority() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = without_caches(dir.path()).start();
    let client = cluster.client();
    for number in 0..20 {
        client.put(number.to_string(), noise(number, 20_000)).await.unwrap();
    }
    wait_applied(&cluster).await;
    for id in IDS {
        block_in_place(|| cluster.nodes[&id].kvadmin(["flush"])).expect_code(0);
    }
    IDS.for_each(|id| damage_value(&cluster.data_dir(id), &noise(3, 20_000)));
    let leader = cluster.leader().await;
    let rebuild = |id: u64| {
        let args = ["--timeout", "60", "cluster", "rebuild-node", &id.to_string()];
        block_in_place(|| cluster.nodes[&leader].kvadmin(args))
    };
    let (first, second) = (next_node(leader), next_node(next_node(leader)));
    rebuild(first).fails_with_code(1, &["no snapshot was installed", "keeps trying"]);
    rebuild(second).fails_with_code(1, &["no majority"]);
    rebuild(first).fails_with_code(1, &["has lost a value", "nothing was changed"]);
    client.put("3", "new").await.unwrap();
    wait_applied(&cluster).await;
    block_in_place(|| drop(cluster));
}
