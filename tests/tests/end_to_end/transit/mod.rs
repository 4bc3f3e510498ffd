//! Many downloads and uploads at a time on three nodes, while their keys are overwritten and leaders are killed.
//!
//! | variable | meaning | default | full run |
//! |---|---|---:|---:|
//! | `KV_TRANSIT_S` | seconds of load | 6 | 600 |
//! | `KV_TRANSIT_DOWNLOADS` | downloads at a time | 12 | 200 |
//! | `KV_TRANSIT_UPLOADS` | uploads at a time | 6 | 50 |
//! | `KV_TRANSIT_MB` | length of the longest value | 12 | 200 |
//!
//! A run of a minute or more needs optimised programs (`KV_PROGRAMS`): it demands that short puts take less than 1 s.

mod content;
mod records;
mod ways;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kv_client::{Client, Scan};
use kv_tests::{Cluster, IDS, Node, files, number_from_env, programs, seed, wait};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use self::content::Content;
use self::records::{Errand, LeaderKill, Transit, TransitLog};
use self::ways::{Ending, Throttle, Way};

const MB: u64 = 1_000_000;
/// Maximum length of a value that moves at 10 KB/s.
const SLOW_BYTES_MAX: u64 = 5 * MB;
const PROBE: Content = Content { key: 1000, id: 0, bytes: 100_000 };
/// Maximum time between two kills of the leader.
const KILL_INTERVAL: Duration = Duration::from_secs(60);
/// Time limit of each wait for the cluster.
const PATIENCE: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Keys whose values have similar lengths. Few workers move long values, which limits the live and pinned bytes.
#[derive(Clone)]
struct SizeClass {
    keys: Range<u64>,
    bytes: Range<u64>,
    downloads: u64,
    uploads: u64,
}

impl SizeClass {
    fn all(downloads: u64, uploads: u64, bytes_max: u64) -> [Self; 3] {
        let class = |first: u64, keys_max: u64, bytes, downloads, uploads: u64| Self {
            keys: first..first + uploads.clamp(1, keys_max),
            bytes,
            downloads,
            uploads,
        };
        let middle_bytes = (20 * MB).min(bytes_max.midpoint(SLOW_BYTES_MAX));
        let long = class(0, 2, middle_bytes..bytes_max, (downloads / 4).min(3), (uploads / 4).min(2));
        let middle =
            class(100, 6, SLOW_BYTES_MAX..middle_bytes, (downloads / 4).min(16), (uploads / 4).min(6));
        let (downloads, uploads) =
            (downloads - long.downloads - middle.downloads, uploads - long.uploads - middle.uploads);
        [long, middle, class(200, 10, 100_000..SLOW_BYTES_MAX, downloads, uploads)]
    }

    /// Returns the maximum of the bytes that are live, pinned by a download, or part of a running upload.
    fn held_bytes_max(&self) -> u64 {
        (self.keys.end - self.keys.start + self.downloads + self.uploads) * self.bytes.end
    }
}

/// State that all workers share.
struct Traffic {
    /// Addresses of the nodes that take HTTP requests.
    running: Mutex<BTreeMap<u64, String>>,
    log: Mutex<TransitLog>,
    end: CancellationToken,
}

/// Makes one request after the other, over HTTP or with its own client.
struct Mover {
    traffic: Arc<Traffic>,
    client: Client,
    random: StdRng,
}

impl Mover {
    async fn run(mut self, errand: Errand, class: SizeClass) {
        while !self.traffic.end.is_cancelled() {
            let is_delete = errand == Errand::Upload && self.random.random_ratio(1, 10);
            self.request(if is_delete { Errand::Delete } else { errand }, &class).await;
        }
    }

    async fn request(&mut self, errand: Errand, class: &SizeClass) {
        // Before the choice of the node, so that the kill of this node lies within the time of the request.
        let began = Instant::now();
        let http = self.traffic.running.lock().clone().into_iter().choose(&mut self.random);
        let (node, way) = match http.filter(|_| self.random.random()) {
            Some((node, address)) => (Some(node), Way::Http(address)),
            None => (None, Way::Rust(self.client.clone())),
        };
        let key =
            if errand == Errand::Probe { PROBE.key } else { self.random.random_range(class.keys.clone()) };
        let throttle = self.throttle(node.is_some() && class.bytes.end <= SLOW_BYTES_MAX);
        let ending = match errand {
            Errand::Download => way.download(key, throttle).await,
            Errand::Upload => {
                let bytes = self.random.random_range(class.bytes.clone());
                let is_abandoned = self.random.random_ratio(1, 10);
                let sent_bytes = if is_abandoned { self.random.random_range(0..bytes) } else { bytes };
                way.upload(Content { key, id: self.random.random(), bytes }, sent_bytes, throttle).await
            }
            Errand::Delete => way.delete(key).await,
            Errand::Probe => way.upload(PROBE, PROBE.bytes, Throttle::none()).await,
        };
        let pauses = errand == Errand::Probe || !matches!(ending, Ending::Whole(_));
        {
            let mut log = self.traffic.log.lock();
            log.transits.push(Transit { errand, key, node, time: began..Instant::now(), ending });
        }
        if pauses {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns full speed, the lowest speed, or one of up to 100 times that.
    fn throttle(&mut self, may_crawl: bool) -> Throttle {
        let lowest = if may_crawl { 1e4 } else { 1e6 };
        let factor = match self.random.random_range(0..20) {
            0 => 1.0,
            1..=5 => f64::INFINITY,
            _ => 100_f64.powf(self.random.random()),
        };
        Throttle::new(lowest * factor, self.traffic.end.clone())
    }
}

/// Highest memory and disk usage of each node, in MiB.
#[derive(Default)]
struct Peaks(BTreeMap<u64, (u64, u64)>);

impl Peaks {
    fn measure(&mut self, cluster: &Cluster) {
        for (id, node) in &cluster.nodes {
            let (memory, disk) = self.0.entry(*id).or_default();
            *memory = (files::peak_memory(node.process.id()) >> 20).max(*memory);
            *disk = (gauge(node, "kvnode_disk_bytes").unwrap_or(0) >> 20).max(*disk);
        }
    }
}

fn gauge(node: &Node, name: &str) -> Option<u64> {
    let page = block_in_place(|| node.http_get("/metrics").1);
    page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

/// Kills the leader, and starts it again after the election.
async fn kill_leader(cluster: &mut Cluster, traffic: &Traffic, peaks: &mut Peaks) {
    let node = cluster.leader().await;
    peaks.measure(cluster);
    let began = Instant::now();
    let address = traffic.running.lock().remove(&node).unwrap();
    block_in_place(|| cluster.kill(node));
    let death = began..Instant::now();
    cluster.client().with_deadline(PATIENCE).put("elected", "").await.unwrap();
    traffic.log.lock().kills.push(LeaderKill { node, death, elected: Instant::now() });
    block_in_place(|| cluster.launch(node));
    // As a load balancer would, this sends no requests to a node that lags.
    let written = gauge(&cluster.nodes[&cluster.leader().await], "kvnode_raft_commit_index");
    wait()
        .until(
            async || gauge(&cluster.nodes[&node], "kvnode_raft_commit_index"),
            |committed| *committed >= written,
        )
        .await;
    traffic.running.lock().insert(node, address);
}

/// Waits until `find` returns no fault any more. Returns the faults that stay.
async fn lasting(find: impl AsyncFn() -> Vec<String>) -> Vec<String> {
    let began = Instant::now();
    loop {
        let faults = find().await;
        if faults.is_empty() || began.elapsed() > PATIENCE {
            return faults;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns a fault for each unfinished upload, and for each node that keeps a version for a download.
async fn remains(cluster: &Cluster, client: &Client) -> Vec<String> {
    let uploads = client.uploads(Scan::all()).await.unwrap();
    let mut faults: Vec<_> = uploads.iter().map(|upload| format!("an upload is left: {upload:?}")).collect();
    for (id, node) in &cluster.nodes {
        let open = gauge(node, "kvnode_downloads_open").filter(|open| *open > 0);
        faults.extend(open.map(|open| format!("node {id} has {open} open downloads")));
    }
    faults
}

/// Catches: a download that mixes versions, or that a write of its key cuts; slow transfers that delay short puts; parts
/// and pins that stay; memory that grows with the number of transfers.
#[tokio::test(flavor = "multi_thread")]
async fn transfers_stay_whole_and_fair_while_keys_change_and_leaders_die() {
    let length = Duration::from_secs(number_from_env("KV_TRANSIT_S", 6));
    let (downloads, uploads) =
        (number_from_env("KV_TRANSIT_DOWNLOADS", 12), number_from_env("KV_TRANSIT_UPLOADS", 6));
    let classes = SizeClass::all(downloads, uploads, number_from_env("KV_TRANSIT_MB", 12).max(6) * MB);
    let held_bytes: u64 = classes.iter().map(SizeClass::held_bytes_max).sum();
    assert!(held_bytes <= 3 << 30, "this load could keep {held_bytes} bytes live or pinned, more than 3 GiB");
    kvnode::process::raise_open_files();
    let (dir, mut random) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(seed()));
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let client = cluster.client().with_deadline(PATIENCE);
    for class in &classes {
        for key in class.keys.clone() {
            let content =
                Content { key, id: random.random(), bytes: random.random_range(class.bytes.clone()) };
            let ending = Way::Rust(client.clone()).upload(content, content.bytes, Throttle::none()).await;
            assert!(matches!(ending, Ending::Whole(_)), "{ending:?}");
        }
    }

    let running = Mutex::new(cluster.addresses.clone());
    let traffic = Arc::new(Traffic { running, log: Mutex::default(), end: CancellationToken::new() });
    let mut movers = JoinSet::new();
    let mut start = |errand, count, class: &SizeClass| {
        for _ in 0..count {
            let (client, random) = (cluster.client().with_deadline(PATIENCE), StdRng::from_rng(&mut random));
            movers.spawn(Mover { traffic: traffic.clone(), client, random }.run(errand, class.clone()));
        }
    };
    for class in &classes {
        start(Errand::Download, class.downloads, class);
        start(Errand::Upload, class.uploads, class);
    }
    start(Errand::Probe, 2, &classes[2]);
    let (began, mut peaks, interval) = (Instant::now(), Peaks::default(), KILL_INTERVAL.min(length / 2));
    let (mut next_kill, mut has_killed) = (interval, false);
    // On a busy machine, a short run continues until it has shown something.
    let has_shown = || {
        let log = traffic.log.lock();
        log.outlasted_writes() > 0 && !log.probe_times().is_empty()
    };
    while began.elapsed() < length || !has_killed || !has_shown() {
        assert!(
            began.elapsed() < length + PATIENCE,
            "no download has outlasted a write, or no probe has ended"
        );
        // A mover ends early only by a panic.
        movers.try_join_next().transpose().unwrap();
        if next_kill < length && began.elapsed() >= next_kill {
            timeout(2 * PATIENCE, kill_leader(&mut cluster, &traffic, &mut peaks)).await.unwrap();
            (next_kill, has_killed) = (next_kill + interval, true);
        }
        peaks.measure(&cluster);
        sleep(Duration::from_millis(500)).await;
    }
    traffic.end.cancel();
    assert!(timeout(2 * PATIENCE, movers.join_all()).await.is_ok(), "a request hangs");

    let log = std::mem::take(&mut *traffic.log.lock());
    let mut faults = lasting(async || remains(&cluster, &client).await).await;
    peaks.measure(&cluster);
    let probes = log.probe_times();
    let [p50, p99, longest] = [50, 99, 100].map(|percent| probes[(probes.len() * percent).div_ceil(100) - 1]);
    println!("{downloads} downloads and {uploads} uploads at a time for {:.0?}", began.elapsed());
    log.print();
    println!("whole downloads whose key was written meanwhile: {}", log.outlasted_writes());
    println!(
        "{} puts of 100 KB outside of elections: p50 {p50:.1?}, p99 {p99:.1?}, longest {longest:.1?}",
        probes.len()
    );
    println!("live or pinned: at most {} MiB", held_bytes >> 20);
    for id in IDS {
        let (memory, disk) = peaks.0[&id];
        let open = gauge(&cluster.nodes[&id], "kvnode_downloads_open");
        println!(
            "node {id}: at most {memory} MiB of memory and {disk} MiB on disk; open downloads: {open:?}"
        );
        faults.extend((memory >= 400).then(|| format!("node {id} has used {memory} MiB of memory")));
        faults.extend(open.is_none().then(|| format!("node {id} has no metric of open downloads")));
    }
    // A short run shares its machine with other tests.
    let p99_max = if length >= KILL_INTERVAL { Duration::from_secs(1) } else { Duration::from_secs(10) };
    faults.extend((p99 >= p99_max).then(|| format!("puts of 100 KB have a p99 of {p99:.1?}")));
    faults.extend(log.unexcused().map(|Transit { errand, key, node, time, ending }| {
        let (Ending::Cut(why) | Ending::Failed(why)) = ending else { unreachable!() };
        let time = time.start - began.min(time.start)..time.end - began.min(time.end);
        format!("{errand:?} of key {key} at {time:.1?} (HTTP node: {node:?}): {why}")
    }));
    cluster.assert_no_panic();
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults[..faults.len().min(40)].join("\n"));
}
