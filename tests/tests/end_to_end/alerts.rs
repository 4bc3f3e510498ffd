//! Each alert of `deploy/prometheus/alerts.yaml` fires when its reason occurs on real nodes.
//!
//! Each test reads the metrics of healthy nodes, causes a fault, and reads the metrics again until they show
//! the fault. From these values, it makes series for `promtool test rules`: half an hour without the fault,
//! and then an hour with it. Without promtool, only the metrics are checked.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kv_client::{Bytes, Multipart};
use kv_tests::{
    Cluster, Distance, IDS, Launch, Node, PassedBytes, Process, ProcessResult, files, kvadmin,
    kvadmin_command, next_node, report_skipped, wait,
};

use crate::cold;
use crate::monitoring::{RULES, metrics};
use crate::tls::{Certificates, HOST, start_tls_node};

const RULES_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/prometheus/alerts.yaml");
/// Longer than any step takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);
/// Number of a node that runs alone.
const ALONE: u64 = 1;
/// Ends of the names of metrics that grow while a node works. The series continue their growth.
const GROWING: [&str; 5] = ["_total", "_bucket", "_sum", "_count", "_index"];

/// Alert, and the metrics with which it fires.
struct Case {
    alert: &'static str,
    /// Nodes for which the alert fires. Empty: it fires for the whole cluster.
    nodes: Vec<u64>,
    /// Minutes after the fault by which the alert fires.
    minutes: u32,
    /// Metrics of the healthy nodes, and then one or more with the fault.
    seen: Vec<Samples>,
}

/// Metrics of all nodes at one time, as far as the rules use them.
#[derive(Clone, Debug)]
struct Samples {
    /// Time in seconds since 1970.
    at: f64,
    /// Values by node and by name with labels. `up` is 1 if the node answers, else 0.
    values: BTreeMap<(u64, String), f64>,
}

impl Samples {
    /// Parses the metrics page of each node; `None`: the node does not answer.
    fn new(pages: impl IntoIterator<Item = (u64, Option<String>)>) -> Self {
        let (used, mut values) = (metrics(RULES), BTreeMap::new());
        for (node, page) in pages {
            values.insert((node, "up".to_owned()), f64::from(u8::from(page.is_some())));
            let page = page.unwrap_or_default();
            for line in page.lines().filter(|line| used.contains(line.split(['{', ' ']).next().unwrap())) {
                let (name, value) = line.rsplit_once(' ').unwrap();
                values.insert((node, name.to_owned()), value.parse().unwrap());
            }
        }
        Self { at: SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs_f64(), values }
    }

    /// Reads the metrics of a node that runs alone.
    fn of(node: &Node) -> Self {
        Self::new([(ALONE, Some(node.http_get("/metrics").1))])
    }

    fn of_cluster(cluster: &Cluster) -> Self {
        let page = |id: u64| cluster.nodes.get(&id).map(|node| node.http_get("/metrics").1);
        Self::new(IDS.map(|id| (id, page(id))))
    }

    /// Returns the samples without those of a node, as if it were no target any more.
    fn without(&self, node: u64) -> Self {
        let mut left = self.clone();
        left.values.retain(|(of, _), _| *of != node);
        left
    }

    /// Returns the sum of the samples of a node that begin with this text.
    fn sum(&self, node: u64, begin: &str) -> f64 {
        let found = self.values.iter().filter(|((of, name), _)| *of == node && name.starts_with(begin));
        found.map(|(_, value)| value).sum()
    }

    /// Returns by how much [`sum`](Self::sum) has grown.
    fn growth(&self, since: &Self, node: u64, begin: &str) -> f64 {
        self.sum(node, begin) - since.sum(node, begin)
    }

    /// Returns true if all nodes work, reach each other, and have applied the same entries.
    fn are_healthy(&self) -> bool {
        let applied = self.values.iter().filter(|((_, name), _)| name == "kvnode_applied_index");
        let applied: BTreeSet<_> = applied.map(|(_, index)| index.to_bits()).collect();
        let is_good = |((_, name), value): (&(u64, String), &f64)| match name.split('{').next().unwrap() {
            "up" | "kvnode_ready" | "kvnode_peer_reachable" => *value == 1.0,
            "kvnode_problem" | "kvnode_behind" | "kvnode_log_waiting_bytes" => *value == 0.0,
            _ => true,
        };
        applied.len() == 1 && self.values.iter().all(is_good)
    }
}

/// Reads metrics until they satisfy `holds`.
#[track_caller]
fn read_until(read: impl Fn() -> Samples, holds: impl Fn(&Samples) -> bool) -> Samples {
    wait().block_until(read, holds)
}

impl Case {
    /// Returns the test for promtool.
    fn to_yaml(&self) -> String {
        let Self { alert, nodes, minutes, seen } = self;
        let names: BTreeSet<_> = seen.iter().flat_map(|samples| samples.values.keys()).collect();
        let series: String = names.into_iter().map(|name| self.series(name)).collect();
        let firing = |alerts: &str| {
            format!(r#"'count by (alertname, instance) (ALERTS{{alertstate="firing",alertname{alerts}}})'"#)
        };
        // Before the fault, no alert may fire. Slow syncs are an exception, because the disk of this machine
        // may really be slow.
        let before_fault = firing(r#"!="KvnodeSyncsSlow""#);
        // With the fault, this alert must fire. The fault may cause others, too.
        let with_fault = firing(&format!(r#"="{alert}""#));
        let row = |instance: String| {
            format!("          - {{labels: '{{alertname=\"{alert}\"{instance}}}', value: 1}}\n")
        };
        let of_nodes = nodes.iter().map(|node| row(format!(",instance=\"{node}\"")));
        let expected = of_nodes.chain(nodes.is_empty().then(|| row(String::new())));
        format!(
            "  - name: {alert}\n    interval: 1m\n    input_series:\n{series}    promql_expr_test:\n      \
             - {{expr: {before_fault}, eval_time: 29m}}\n      - expr: {with_fault}\n        \
             eval_time: {}m\n        exp_samples:\n{}",
            30 + minutes,
            expected.collect::<String>()
        )
    }

    /// Returns the series of a sample: the first value for 30 minutes, then one value a minute, and then an
    /// hour that continues the last value.
    ///
    /// In the notation of promtool, `5x29` is the value 5 and 29 repetitions, `_x30` are 30 missing values,
    /// and `5+2x60` begins with 5 and then grows by 2 each minute, 60 times.
    fn series(&self, key: &(u64, String)) -> String {
        let (node, sample) = key;
        let (name, labels) = sample.split_once('{').unwrap_or((sample.as_str(), "}"));
        // The clock of promtool begins at 0, so the log time must begin there, too.
        let begin = if name == "kvnode_log_time_seconds" { self.seen[0].at } else { 0.0 };
        let value = |samples: &Samples| samples.values.get(key).map(|value| value - begin);
        let healthy = value(&self.seen[0]).map_or("_x30".to_owned(), |value| format!("{value}x29"));
        let faulty = self.seen[1..].iter().map(value);
        let faulty = faulty.map(|value| value.map_or("stale".to_owned(), |value| value.to_string()));
        let values = faulty.fold(healthy, |values, value| format!("{values} {value}"));
        let (before, last) = (&self.seen[self.seen.len() - 2], &self.seen[self.seen.len() - 1]);
        // A metric in `GROWING` continues to grow as between the last two values. Others keep the last value.
        let continued = value(last).map(|last_value| {
            let grows = GROWING.iter().any(|suffix| name.ends_with(suffix));
            let growth = if grows { (last_value - value(before).unwrap_or(0.0)).max(0.0) } else { 0.0 };
            format!("+{}x60", 60.0 * growth / (last.at - before.at))
        });
        let continued = continued.unwrap_or_default();
        let labels = format!("job=\"kvnode\",instance=\"{node}\",{labels}");
        format!("      - {{series: '{name}{{{labels}', values: '{values}{continued}'}}\n")
    }
}

/// Faults of the disk.
fn disk(dir: &Path) -> Vec<Case> {
    /// Fault that a command causes, and its alert.
    struct Fault {
        alert: &'static str,
        /// See [`Case::minutes`].
        minutes: u32,
        /// Command for `faulty_node` that causes the fault.
        cause: &'static str,
        /// Command for `faulty_node` that ends the fault.
        repair: &'static str,
        /// Timeout of the puts during the fault, in seconds.
        timeout: &'static str,
        /// Compares the metrics from before the fault with the current ones. Returns true if they show the
        /// fault.
        shows: fn(&Samples, &Samples) -> bool,
    }
    let faults = [
        Fault {
            alert: "KvnodeSyncsSlow",
            minutes: 11,
            cause: "slow 600 .seg",
            repair: "slow 0 .seg",
            timeout: "30",
            shows: |before, now| {
                let syncs = |most: &str| {
                    let bucket = format!("kvnode_log_sync_seconds_bucket{{le=\"{most}\"");
                    now.growth(before, ALONE, &bucket)
                };
                // More than 1 % of the syncs took longer than half a second.
                syncs("+Inf") - syncs("0.524288") > 0.01 * syncs("+Inf")
            },
        },
        Fault {
            alert: "KvnodeDiskFull",
            minutes: 1,
            cause: "space 0",
            repair: "space all",
            timeout: "5",
            shows: |_, now| now.sum(ALONE, "kvnode_problem{kind=\"disk-") == 1.0,
        },
        Fault {
            alert: "KvnodeErrors",
            minutes: 6,
            cause: "block .seg",
            repair: "release",
            timeout: "0.3",
            shows: |before, now| {
                let requests = "kvnode_request_seconds_count{service=\"kv\",";
                let late = format!("{requests}method=\"write\",outcome=\"deadline_exceeded\"");
                // More than 5 % of the requests exceeded their deadline.
                now.growth(before, ALONE, &late) > 0.05 * now.growth(before, ALONE, requests)
            },
        },
    ];
    let mut node = Launch::program(Path::new(env!("CARGO_BIN_EXE_faulty_node")), &dir.join("disk")).start();
    node.kvadmin(["put", "key", "value"]).expect_code(0);
    let mut cases = vec![low_disk(&mut node), paused_gc(&node)];
    for Fault { alert, minutes, cause, repair, timeout, shows } in faults {
        let before = read_until(|| Samples::of(&node), Samples::are_healthy);
        node.process.ask(cause);
        let put = || {
            // Some of the faults make the put fail.
            drop(node.kvadmin(["--timeout", timeout, "put", "key", "value"]));
            Samples::of(&node)
        };
        let now = read_until(put, |now| shows(&before, now));
        node.process.ask(repair);
        cases.push(Case { alert, nodes: vec![ALONE], minutes, seen: vec![before, now] });
    }

    // Some of the puts before have timed out, and may be applied late. This put is applied after them.
    node.kvadmin(["put", "key", "value"]).expect_code(0);
    // The disk does not complete a sync.
    let before = read_until(|| Samples::of(&node), Samples::are_healthy);
    node.process.ask("block .seg");
    let waiting = Process::spawn(kvadmin_command(&node.listen).args(["put", "key", "value"]));
    let now = read_until(
        || Samples::of(&node),
        |now| {
            let applied = now.growth(&before, ALONE, "kvnode_applied_index");
            now.sum(ALONE, "kvnode_log_waiting_bytes") > 0.0 && applied == 0.0
        },
    );
    node.process.ask("release");
    waiting.wait().expect_code(0);
    cases.push(Case {
        alert: "KvnodeWritesStalled",
        nodes: vec![ALONE],
        minutes: 10,
        seen: vec![before, now],
    });

    // A damaged value is read. It is too long for the memory of the log.
    let long: Vec<u8> = (0..2u32 << 20).flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
    files::write(&dir.join("long"), &long);
    node.kvadmin(["put", "long", "--file", dir.join("long").to_str().unwrap()]).expect_code(0);
    let before = read_until(|| Samples::of(&node), Samples::are_healthy);
    crate::bit_rot::damage_value(&node.dir, &long);
    node.kvadmin(["get", "long"]).expect_code(6);
    let now =
        read_until(|| Samples::of(&node), |now| now.sum(ALONE, "kvnode_problem{kind=\"damaged\"") == 1.0);
    cases.push(Case {
        alert: "KvnodeDamaged",
        nodes: vec![ALONE],
        minutes: 5,
        seen: vec![before.clone(), now],
    });
    node.kvadmin(["scrub", "run"]).expect_code(6);
    // Without the value, the file can be deleted or written anew.
    node.kvadmin(["delete", "long"]).expect_code(0);
    node.kvadmin(["scrub", "run"]).expect_code(0);
    let now =
        read_until(|| Samples::of(&node), |now| now.sum(ALONE, "kvnode_scrub_damaged_files_total") > 0.0);
    cases.push(Case { alert: "KvnodeRepaired", nodes: vec![ALONE], minutes: 1, seen: vec![before, now] });
    node.terminate().expect_code(0);
    cases
}

/// The disk has little more free space than puts need.
fn low_disk(node: &mut Node) -> Case {
    let needed = |now: &Samples| now.sum(ALONE, "kvnode_disk_needed_bytes");
    let before = read_until(|| Samples::of(node), |now| now.are_healthy() && needed(now) > 0.0);
    let free = (1.5 * needed(&before)) as u64;
    node.process.ask(&format!("space {free}"));
    let available = |now: &Samples| now.sum(ALONE, "kvnode_disk_available_bytes");
    let now = read_until(|| Samples::of(node), |now| available(now) < 2.0 * needed(now));
    node.kvadmin(["put", "key", "value"]).expect_code(0);
    node.process.ask("space all");
    read_until(|| Samples::of(node), |now| available(now) >= 2.0 * needed(now));
    Case { alert: "KvnodeDiskLow", nodes: vec![ALONE], minutes: 10, seen: vec![before, now] }
}

fn paused_gc(node: &Node) -> Case {
    let before = read_until(|| Samples::of(node), Samples::are_healthy);
    node.kvadmin(["vlog", "gc", "pause"]).expect_code(0);
    let now = read_until(|| Samples::of(node), |now| now.sum(ALONE, "kvnode_gc_paused") == 1.0);
    let health = node.kvadmin(["cluster", "health"]).expect_code(0);
    assert!(health.contains("value GC of node 1 is paused"), "{health}");
    node.kvadmin(["vlog", "gc", "resume"]).expect_code(0);
    Case { alert: "KvnodeGcPaused", nodes: vec![ALONE], minutes: 60, seen: vec![before, now] }
}

/// A user has four of five multipart uploads.
fn uploads(dir: &Path) -> Vec<Case> {
    let node = Launch::new(&dir.join("uploads")).setting("limits.multipart_uploads_max", 5).start();
    let before = read_until(|| Samples::of(&node), Samples::are_healthy);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = node.client();
        for _ in 0..4 {
            Multipart::begin(&client, "key".into(), Bytes::new()).await.unwrap();
        }
    });
    let now =
        read_until(|| Samples::of(&node), |now| now.sum(ALONE, "kvnode_problem{kind=\"uploads\"") == 1.0);
    let health = node.kvadmin(["cluster", "health"]);
    let text = String::from_utf8_lossy(&health.stdout);
    assert!(health.code != Some(0) && text.contains("4 of at most 5 open multipart uploads"), "{text}");
    node.kvadmin(["uploads", "--abort", "--yes"]).expect_code(0);
    read_until(|| Samples::of(&node), Samples::are_healthy);
    vec![Case { alert: "KvnodeUploads", nodes: vec![ALONE], minutes: 5, seen: vec![before, now] }]
}

/// A bucket has 9 of its 10 bytes.
fn quota(dir: &Path) -> Vec<Case> {
    let node = Node::start(&dir.join("quota"));
    node.kvadmin(["put", "shop/a", "123456789"]).expect_code(0);
    let before = read_until(|| Samples::of(&node), Samples::are_healthy);
    node.kvadmin(["bucket", "set", "shop", "--quota", "10"]).expect_code(0);
    let now = read_until(|| Samples::of(&node), |now| now.sum(ALONE, "kvnode_bucket_used_bytes") == 9.0);
    vec![Case { alert: "KvnodeQuota", nodes: vec![ALONE], minutes: 5, seen: vec![before, now] }]
}

/// The shipped job runs once, and then no more.
fn stopped_backups(dir: &Path) -> Vec<Case> {
    let node = Node::start(&dir.join("data"));
    let run_job = |every: &str| {
        let mut job = crate::backup_job::unit(&node, &dir.join("backups"));
        ProcessResult::from(job.env("KVADMIN_BACKUP_EVERY", every).output().unwrap()).expect_code(0);
    };
    run_job("1d");
    let before = read_until(|| Samples::of(&node), Samples::are_healthy);
    assert_eq!(before.sum(ALONE, "kvnode_backup_period_seconds"), 86_400.0);
    run_job("1s");
    let now = read_until(|| Samples::of(&node), |now| now.sum(ALONE, "kvnode_backup_age_seconds") >= 2.0);
    vec![Case { alert: "KvnodeBackupLate", nodes: vec![], minutes: 5, seen: vec![before, now] }]
}

/// The expiry of a user is moved from next month to tomorrow. The user itself never connects.
fn expiring_user(dir: &Path) -> Vec<Case> {
    let node = Node::start(&dir.join("data"));
    node.kvadmin(["user", "add", "train", "--read", "datasets/", "--expires", "30d"]).expect_code(0);
    let before = read_until(|| Samples::of(&node), Samples::are_healthy);
    node.kvadmin(["user", "set", "train", "--expires", "1d"]).expect_code(0);
    let now = read_until(|| Samples::of(&node), |now| now.sum(ALONE, "kvnode_users_expiring") == 1.0);
    vec![Case { alert: "KvnodeUserExpires", nodes: vec![], minutes: 16, seen: vec![before, now] }]
}

/// A node starts on the repair of a directory that has lost its users.
fn lost_users(dir: &Path) -> Vec<Case> {
    let node = Node::start(&dir.join("data"));
    node.kvadmin(["user", "add", "ann", "--role", "read"]).expect_code(0);
    let before = read_until(|| Samples::of(&node), Samples::are_healthy);
    node.terminate().expect_code(0);
    let (repaired, _) = crate::closed::repair_without_table(&dir.join("data"));
    let node = Node::start(&repaired);
    let now = read_until(|| Samples::of(&node), |now| now.sum(ALONE, "kvnode_on_hold") == 1.0);
    vec![Case { alert: "KvnodeOnHold", nodes: vec![], minutes: 2, seen: vec![before, now] }]
}

/// A feed has had no consumer for 16 minutes.
fn dead_consumer(dir: &Path) -> Vec<Case> {
    let launch = || Launch::program(Path::new(env!("CARGO_BIN_EXE_faulty_node")), &dir.join("feed"));
    let node = launch().start();
    node.kvadmin(["feed", "add", "search", "--prefix", "shop/"]).expect_code(0);
    let before = read_until(|| Samples::of(&node), Samples::are_healthy);
    node.terminate().expect_code(0);
    let node = launch().env("KV_TESTS_BOOT", "2").env("KV_TESTS_CLOCK", "960").start();
    let now = read_until(|| Samples::of(&node), |now| now.sum(ALONE, "kvnode_feed_lag_seconds") > 900.0);
    node.terminate().expect_code(0);
    vec![Case { alert: "KvnodeFeed", nodes: vec![], minutes: 1, seen: vec![before, now] }]
}

/// The machine of a node was off for 40 days, or its clock is wrong.
fn clock(dir: &Path) -> Vec<Case> {
    let launch = || Launch::program(Path::new(env!("CARGO_BIN_EXE_faulty_node")), &dir.join("clock"));
    let node = launch().start();
    node.kvadmin(["put", "key", "value", "--ttl", "1h"]).expect_code(0);
    let before = read_until(|| Samples::of(&node), Samples::are_healthy);
    node.terminate().expect_code(0);
    let node = launch().env("KV_TESTS_BOOT", "2").env("KV_TESTS_CLOCK", (40 * 86_400).to_string()).start();
    let shows = |now: &Samples| now.sum(ALONE, "kvnode_problem{kind=\"clock\"") == 1.0;
    let now = read_until(|| Samples::of(&node), shows);
    node.terminate().expect_code(0);
    vec![Case { alert: "KvnodeClockWrong", nodes: vec![ALONE], minutes: 5, seen: vec![before, now] }]
}

/// Faults in a cluster: of its network, of a node, and of its settings.
fn cluster(dir: &Path) -> Vec<Case> {
    let mut cluster = Cluster::linked(dir, Path::new(env!("CARGO_BIN_EXE_faulty_node"))).start();
    let healthy = |cluster: &Cluster| read_until(|| Samples::of_cluster(cluster), Samples::are_healthy);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let find_leader = |cluster: &Cluster| {
        runtime.block_on(async { tokio::time::timeout(PATIENCE, cluster.leader()).await.unwrap() })
    };
    let mut cases = Vec::new();

    // A follower cannot connect to the other one.
    let before = healthy(&cluster);
    let follower = next_node(find_leader(&cluster));
    cluster.link(follower, next_node(follower)).set_passing(PassedBytes::Nothing);
    let reached = |now: &Samples| now.sum(follower, "kvnode_peer_reachable");
    let now = read_until(|| Samples::of_cluster(&cluster), |now| reached(now) == 1.0);
    cluster.heal();
    cases.push(Case {
        alert: "KvnodeUnreachable",
        nodes: vec![follower],
        minutes: 5,
        seen: vec![before, now],
    });

    // A follower is cut off from both others.
    let before = healthy(&cluster);
    cluster.limit(follower, PassedBytes::Nothing, PassedBytes::Nothing);
    let now = read_until(|| Samples::of_cluster(&cluster), |now| now.sum(follower, "kvnode_ready") == 0.0);
    cluster.heal();
    cases.push(Case { alert: "KvnodeNoLeader", nodes: vec![follower], minutes: 1, seen: vec![before, now] });

    // The network of a follower is too slow for the writes.
    let before = healthy(&cluster);
    let leader = find_leader(&cluster);
    let slow = next_node(leader);
    let other = next_node(slow);
    let bytes_per_second = 1 << 20;
    cluster.link(leader, slow).set_distance(Distance { delay: Duration::ZERO, bytes_per_second });
    let bench = ["bench", "--value-size=256KiB", "--clients=8", "--seconds=6"];
    kvadmin(&cluster.addresses[&leader], bench).expect_code(0);
    let now = read_until(
        || Samples::of_cluster(&cluster),
        |now| {
            let reached: f64 = IDS.map(|id| now.sum(id, "kvnode_peer_reachable")).sum();
            // Each of the three nodes reaches both others.
            reached == 6.0 && [leader, slow, other].map(|id| now.sum(id, "kvnode_behind")) == [0.0, 1.0, 0.0]
        },
    );
    cluster.set_distance(Distance::default());
    cases.push(Case { alert: "KvnodeBehind", nodes: vec![slow], minutes: 15, seen: vec![before, now] });

    // A node ends.
    let before = healthy(&cluster);
    cluster.kill(slow);
    let seen = vec![before.clone(), Samples::of_cluster(&cluster)];
    // The same, but the node has also vanished from the list of targets, or all nodes have.
    let gone = seen[1].without(slow);
    let all_gone = IDS.fold(gone.clone(), |left, id| left.without(id));
    cases.push(Case { alert: "KvnodeDown", nodes: vec![slow], minutes: 2, seen });
    let cluster_case =
        |alert, left| Case { alert, nodes: vec![], minutes: 5, seen: vec![before.clone(), left] };
    cases.push(cluster_case("KvnodeMissing", gone));
    cases.push(cluster_case("KvnodeNoTargets", all_gone));
    cluster.terminate();
    cases
}

/// A node stores other entries than the leader has sent.
fn other_data(dir: &Path) -> Vec<Case> {
    let program = Path::new(env!("CARGO_BIN_EXE_faulty_node"));
    let differing = 2;
    let cluster = Cluster::new(&dir.join("differs"), program);
    let cluster = cluster.env(differing, "KV_PLANTED_BUG", "node 2 stores deletes instead of puts").start();
    let before = read_until(|| Samples::of_cluster(&cluster), Samples::are_healthy);
    // As leader, the node would send its entries to the others. Then all would have the same.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = cluster.client();
    runtime.block_on(async {
        client.put("key", "value").await.unwrap();
        if cluster.leader().await == differing {
            cluster.make_leader(1).await;
        }
    });
    // The logs are compared at every 1,024th entry.
    let put = || {
        runtime.block_on(async {
            for _ in 0..50 {
                client.put("key", "value").await.unwrap();
            }
        });
        Samples::of_cluster(&cluster)
    };
    let differs = format!("kvnode_problem{{kind=\"differs\",node=\"{differing}\"");
    let now = read_until(put, |now| IDS.map(|id| now.sum(id, &differs)).sum::<f64>() == 3.0);
    let health = kvadmin(&cluster.addresses[&1], ["cluster", "health"]).expect_code(3);
    for text in ["node 2 has other data than nodes 1 and 3", "cluster rebuild-node 2"] {
        assert!(health.contains(text), "{health}");
    }
    kvadmin(&cluster.addresses[&1], ["cluster", "rebuild-node", "2"]).expect_code(0);
    read_until(|| Samples::of_cluster(&cluster), Samples::are_healthy);
    vec![Case { alert: "KvnodeDiffers", nodes: IDS.collect(), minutes: 0, seen: vec![before, now] }]
}

/// A certificate is replaced by one that expires soon.
fn certificate(dir: &Path) -> Vec<Case> {
    let certificates = Certificates::create(dir.join("certificates"), &[format!("1={HOST}")]);
    let node = start_tls_node(&certificates, &dir.join("certificate"));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let read = || Samples::new([(ALONE, Some(runtime.block_on(certificates.http_get(&node, "/metrics"))))]);
    let before = read_until(read, Samples::are_healthy);
    certificates.issue("node1", Duration::from_secs(20 * 86_400));
    let now = read_until(read, |now| now.sum(ALONE, "kvnode_problem{kind=\"certificate-expires\"") == 1.0);
    node.terminate().expect_code(0);
    vec![Case { alert: "KvnodeCertificate", nodes: vec![ALONE], minutes: 5, seen: vec![before, now] }]
}

/// The disk with the object storage is not mounted. Later it is back, but empty.
fn object_storage(dir: &Path) -> Vec<Case> {
    let store = dir.join("object storage");
    files::make_dir(&store, 0o700);
    let launch = Launch::new(&dir.join("cold")).setting("cold.url", store.display());
    let node =
        cold::SETTINGS.into_iter().fold(launch, |launch, (key, value)| launch.setting(key, value)).start();
    node.kvadmin(["bench", "--ops=32", "--value-size=64KiB"]).expect_code(0);
    cold::wait_until_cold(&node, 1 << 20);
    let before = read_until(|| Samples::of(&node), Samples::are_healthy);
    let case = |alert, kind: &str| {
        let read = || {
            drop(node.kvadmin(["--timeout=0.2", "scan"]));
            Samples::of(&node)
        };
        let now = read_until(read, |now| now.sum(ALONE, &format!("kvnode_problem{{kind=\"{kind}\"")) == 1.0);
        Case { alert, nodes: vec![ALONE], minutes: 5, seen: vec![before.clone(), now] }
    };
    // In one step, because the node may still write there.
    cold::rename(&store, &dir.join("unmounted"));
    let fails = case("KvnodeColdStorageFails", "cold-denied");
    files::make_dir(&store, 0o700);
    vec![fails, case("KvnodeColdObjects", "cold-lost")]
}

/// The only value disk of a single node is unmounted.
fn value_disk(dir: &Path) -> Vec<Case> {
    let disk = dir.join("value disk");
    files::make_dir(&disk, 0o700);
    let launch = Launch::new(&dir.join("data")).setting("value_dirs", disk.display());
    let node =
        cold::SETTINGS.into_iter().fold(launch, |launch, (key, value)| launch.setting(key, value)).start();
    node.kvadmin(["bench", "--ops=32", "--value-size=64KiB"]).expect_code(0);
    cold::wait_until_cold(&node, 1 << 20);
    let before = read_until(|| Samples::of(&node), Samples::are_healthy);
    cold::rename(&disk, &dir.join("unmounted"));
    let case = |alert, kind: &str, minutes| {
        let is_reported = |now: &Samples| now.sum(ALONE, &format!("kvnode_problem{{kind=\"{kind}\"")) == 1.0;
        let now = read_until(|| Samples::of(&node), is_reported);
        Case { alert, nodes: vec![ALONE], minutes, seen: vec![before.clone(), now] }
    };
    vec![case("KvnodeValueDisk", "disk-absent", 2), case("KvnodeRefillStuck", "refill", 45)]
}

/// The first group fills up while no key may move. Then the second one starts with another limit, and later ends.
fn groups(dir: &Path) -> Vec<Case> {
    let mut first = Launch::program(Path::new(env!("CARGO_BIN_EXE_faulty_node")), &dir.join("first")).start();
    let address = crate::ranges::free_address();
    let launch_second = || Launch::new(&dir.join("second")).listen(&address);
    let second = launch_second().start();
    first.kvadmin(["bench", "--ops=64", "--value-size=256KiB"]).expect_code(0);
    first.kvadmin(["group", "add", "2", &address]).expect_code(0);
    let before = read_until(|| Samples::of(&first), Samples::are_healthy);
    let case = |node: &Node, alert, kind: &str| {
        let now = read_until(
            || Samples::of(node),
            |now| now.sum(ALONE, &format!("kvnode_problem{{kind=\"{kind}\"")) == 1.0,
        );
        Case { alert, nodes: vec![ALONE], minutes: 15, seen: vec![before.clone(), now] }
    };
    first.process.ask("space 1000000");
    let mut cases = vec![case(&first, "KvnodeJobStuck", "cannot-move")];
    first.process.ask("space all");
    second.terminate().expect_code(0);
    cases.push(case(&first, "KvnodeGroups", "group-down"));
    let _second = launch_second().setting("limits.batch_ops_max", 99).start();
    cases.push(case(&first, "KvnodeGroupsDiffer", "group-settings"));
    cases
}

/// A member has started with an empty directory.
fn emptied_member(dir: &Path) -> Vec<Case> {
    let mut cluster = Cluster::new(dir, &kv_tests::programs().kvnode).start();
    kvadmin(&cluster.addresses[&1], ["put", "key", "value"]).expect_code(0);
    let before = read_until(|| Samples::of_cluster(&cluster), Samples::are_healthy);
    let data = cluster.nodes[&3].dir.clone();
    cluster.kill(3);
    cold::rename(&data, &dir.join("unmounted"));
    // The node exits once it is refused, so its metrics cannot be read.
    let _emptied = cluster.spawn(3);
    let reports = |now: &Samples, id| {
        ["replaced", "joining"]
            .iter()
            .any(|kind| now.sum(id, &format!("kvnode_problem{{kind=\"{kind}\"")) > 0.0)
    };
    let mut now = read_until(|| Samples::of_cluster(&cluster), |now| reports(now, 1) || reports(now, 2));
    let node = if reports(&now, 1) { 1 } else { 2 };
    // Which of the others report it, too, depends on time.
    now.values.retain(|(id, name), _| *id == node || !name.starts_with("kvnode_problem"));
    vec![Case { alert: "KvnodeMembers", nodes: vec![node], minutes: 15, seen: vec![before, now] }]
}

/// A node is killed three times. Before each kill it writes much, so that its counters are lower afterwards.
fn restarts(dir: &Path) -> Vec<Case> {
    let written = |samples: &Samples| {
        let name = "kvnode_written_bytes_total{files=\"segments\"}";
        samples.values.get(&(ALONE, name.to_owned())).copied()
    };
    let (data, mut seen) = (dir.join("restarts"), Vec::new());
    let mut node = Node::start(&data);
    for _ in 0..3 {
        node.kvadmin(["bench", "--ops=300"]).expect_code(0);
        let before = read_until(|| Samples::of(&node), |now| now.are_healthy() && written(now) > Some(1e6));
        node.kill();
        node = Node::start(&data);
        let now = read_until(
            || Samples::of(&node),
            |now| written(now).is_some() && written(now) < written(&before),
        );
        seen.extend([before, now]);
    }
    node.terminate().expect_code(0);
    vec![Case { alert: "KvnodeRestarts", nodes: vec![ALONE], minutes: 4, seen }]
}

/// Catches: a new rule without a scenario.
#[test]
fn each_alert_has_a_scenario() {
    let alerts = RULES.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    let source = include_str!("alerts.rs");
    let untested: Vec<_> = alerts.filter(|alert| !source.contains(&format!("\"{alert}\""))).collect();
    assert!(untested.is_empty(), "{untested:?}");
}

#[test]
fn alerts_about_disks_fire() {
    assert_alerts_fire(disk);
}

#[test]
fn alerts_about_backups_fire() {
    assert_alerts_fire(stopped_backups);
}

#[test]
fn alerts_about_users_fire() {
    assert_alerts_fire(expiring_user);
    assert_alerts_fire(lost_users);
}

#[test]
fn alerts_about_feeds_fire() {
    assert_alerts_fire(dead_consumer);
}

#[test]
fn alerts_about_clocks_fire() {
    assert_alerts_fire(clock);
}

#[test]
fn alerts_about_clusters_fire() {
    assert_alerts_fire(cluster);
}

#[test]
fn alerts_about_differing_data_fire() {
    assert_alerts_fire(other_data);
}

#[test]
fn alerts_about_certificates_fire() {
    assert_alerts_fire(certificate);
}

#[test]
fn alerts_about_object_storage_fire() {
    assert_alerts_fire(object_storage);
}

#[test]
fn alerts_about_value_disks_fire() {
    assert_alerts_fire(value_disk);
}

#[test]
fn alerts_about_groups_fire() {
    assert_alerts_fire(groups);
}

#[test]
fn alerts_about_members_fire() {
    assert_alerts_fire(emptied_member);
}

#[test]
fn alerts_about_restarts_fire() {
    assert_alerts_fire(restarts);
}

#[test]
fn alerts_about_quotas_fire() {
    assert_alerts_fire(quota);
}

#[test]
fn alerts_about_uploads_fire() {
    assert_alerts_fire(uploads);
}

/// Catches: a rule that does not fire on the metrics of a node with this fault, or that fires on those of a
/// healthy node.
fn assert_alerts_fire(scenario: fn(&Path) -> Vec<Case>) {
    let dir = tempfile::tempdir().unwrap();
    let cases = scenario(dir.path());
    for Case { alert, .. } in &cases {
        assert!(RULES.contains(&format!("- alert: {alert}\n")), "there is no rule {alert}");
    }
    let tests: String = cases.iter().map(Case::to_yaml).collect();
    let tests = format!("rule_files: ['{RULES_FILE}']\nevaluation_interval: 1m\ntests:\n{tests}");
    let file = dir.path().join("alerts.test.yaml");
    files::write(&file, tests.as_bytes());
    let named = std::env::var_os("PROMTOOL");
    let promtool = named.as_deref().unwrap_or("promtool".as_ref());
    match Command::new(promtool).args(["test", "rules"]).arg(&file).output() {
        Err(error) if named.is_none() && error.kind() == ErrorKind::NotFound => {
            report_skipped("the rules were not evaluated, because there is no promtool");
        }
        ran => {
            ProcessResult::from(ran.unwrap()).expect_code(0);
        }
    }
}
