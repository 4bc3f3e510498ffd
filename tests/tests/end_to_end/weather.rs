//! One of three machines is ill, and the cluster goes on: every call succeeds within seconds. Only writes that were on
//! their way to the ill machine may have an unknown outcome.
//!
//! The test makes the leader ill, because that is the worst case. `KV_WEATHER_S` sets for how many seconds, and
//! `KV_WEATHER` selects an illness by its name. The test needs root, because the data directory of the ill node is a file
//! system of its own; else it is skipped.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use kv_client::{Client, Error};
use kv_tests::{
    Cluster, Disk, IDS, Limit, Node, ProcessResult, Signal, files, next_node, number_from_env, programs, wait,
};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::{JoinSet, block_in_place};
use tokio_util::sync::CancellationToken;

use crate::membership::{joining, wait_for_voters};

/// Maximum time of a call.
const CALL_TIME_MAX: Duration = Duration::from_secs(5);
/// Number of the node that gets ill.
const ILL: u64 = 1;
const TASKS: u64 = 6;
const VALUE_BYTES: usize = 50_000;
/// Time after which no call uses the ill node any more.
const NOTICED_AFTER: Duration = Duration::from_secs(8);
/// Maximum time until a node has caught up.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// Clients that make calls until they are stopped.
struct Load {
    stop: CancellationToken,
    working: JoinSet<()>,
    /// Time at which the node got ill.
    ill_since: Arc<OnceLock<Instant>>,
}

impl Load {
    fn start(cluster: &Cluster) -> Self {
        let (stop, mut working, ill_since) = (CancellationToken::new(), JoinSet::new(), Arc::default());
        for task in 0..TASKS {
            let (endpoints, stop) = (cluster.addresses.clone(), stop.clone());
            let ill_since: Arc<OnceLock<Instant>> = Arc::clone(&ill_since);
            working.spawn(async move {
                let connect = || Client::builder().endpoints(endpoints.values()).build().unwrap();
                let mut client = connect();
                for round in 0u64.. {
                    if stop.is_cancelled() {
                        return;
                    }
                    // Some programs connect anew for each call, and may ask the ill node first.
                    if task % 2 == 0 {
                        client = connect();
                    }
                    let key = format!("task{task}/{}", round % 50);
                    make(&ill_since, client.put(&key, vec![round as u8; VALUE_BYTES])).await;
                    make(&ill_since, client.get(&key)).await;
                }
            });
        }
        Self { stop, working, ill_since }
    }

    /// Stops the clients. Panics if a call has failed.
    async fn end(self) {
        self.stop.cancel();
        self.working.join_all().await;
    }
}

/// Makes a call. It may fail only if it was on its way to the ill node.
async fn make<T>(ill_since: &OnceLock<Instant>, call: impl Future<Output = Result<T, Error>>) {
    let began = Instant::now();
    let result = call.await;
    let time = began.elapsed();
    assert!(time <= CALL_TIME_MAX, "a call took {time:?}");
    if let Err(error) = result {
        let since = ill_since.get().map(|ill_since| began.saturating_duration_since(*ill_since));
        let was_on_its_way = error.may_have_happened() && since.is_some_and(|since| since < NOTICED_AFTER);
        assert!(was_on_its_way, "{since:?} after the node got ill: {error}");
    }
}

/// Number of values that fill the disks by 70 %.
const LONG_VALUES: u64 = 295;
const LONG_VALUE_BYTES: usize = 2 << 20;
/// Maximum rate at which a new member receives its data. All of it takes half a minute.
const SNAPSHOT_BYTES_PER_SECOND: u64 = 20 << 20;

/// Overwrites random values. Panics if a put fails.
async fn overwrite(client: Client, seed: u64, stop: CancellationToken) -> u64 {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut value = vec![0; LONG_VALUE_BYTES];
    for puts in 0.. {
        if stop.is_cancelled() {
            return puts;
        }
        rng.fill(&mut value[..]);
        let key = rng.random_range(0..LONG_VALUES);
        client.put(key.to_string(), value.clone()).await.unwrap();
    }
    0
}

/// Catches: a member that is away, or that receives a snapshot, and for which the others keep so much that puts are
/// refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn puts_go_on_while_one_member_is_away_and_another_joins() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), &programs().kvnode)
        .setting("raft.snapshot_bytes_per_second_max", SNAPSHOT_BYTES_PER_SECOND);
    let disks: Vec<_> = IDS.map_while(|id| Disk::mount(&cluster.data_dir(id))).collect();
    if disks.len() < IDS.count() {
        return;
    }
    let mut cluster = cluster.start();
    let client = cluster.client();
    let mut value = vec![0; LONG_VALUE_BYTES];
    for key in 0..LONG_VALUES {
        StdRng::seed_from_u64(key).fill(&mut value[..]);
        client.put(key.to_string(), value.clone()).await.unwrap();
    }
    let (away, stop) = (next_node(cluster.leader().await), CancellationToken::new());
    block_in_place(|| cluster.kill(away));
    let overwriting: Vec<_> =
        (0..2).map(|seed| tokio::spawn(overwrite(client.clone(), seed, stop.clone()))).collect();
    let new = 4;
    let through = &cluster.nodes[&next_node(away)];
    let joined = block_in_place(|| joining(dir.path(), new, through).start());
    tokio::time::sleep(Duration::from_secs(number_from_env("KV_WEATHER_S", 10))).await;
    stop.cancel();
    let mut puts = 0;
    for task in overwriting {
        puts += task.await.unwrap();
    }
    eprintln!("{puts} puts of {LONG_VALUE_BYTES} bytes");
    block_in_place(|| cluster.launch(away));
    wait_for_voters(&client, &[1, 2, 3, new]).await;
    cluster.nodes.insert(new, joined);
    block_in_place(|| drop(cluster));
}

/// Catches: a value that one disk has lost, and that is an error for clients although two nodes have it; a damaged file
/// that stays damaged.
#[tokio::test(flavor = "multi_thread")]
async fn damaged_value_is_fetched_from_another_node() {
    let dir = tempfile::tempdir().unwrap();
    // A short log, so that value GC may soon write the damaged file anew.
    let cluster = Cluster::new(dir.path(), &programs().kvnode).setting("raft.retained_log_bytes", "64KiB");
    // Otherwise a download of the new value would not read the file.
    let mut cluster = cluster.setting("engine.tail_cache_bytes", "0").start();
    let client = cluster.client();
    // It does not compress, and is too long for the cache of values.
    let mut value = vec![0; LONG_VALUE_BYTES];
    StdRng::seed_from_u64(1).fill(&mut value[..]);
    client.put("damaged", value.clone()).await.unwrap();
    let ill = next_node(cluster.leader().await);
    // The put needs only the other follower. A node answers this read after it has applied the put.
    cluster.nodes[&ill].client().get("any").await.unwrap();
    block_in_place(|| cluster.nodes[&ill].kvadmin(["flush"])).expect_code(0);
    let part = &value[1 << 20..][..64];
    let place = |segment: PathBuf| {
        let offset = files::read(&segment).windows(part.len()).position(|bytes| bytes == part)?;
        Some((segment, offset as u64))
    };
    let (segment, offset) = files::segments(&cluster.data_dir(ill))
        .into_iter()
        .find_map(place)
        .expect("the value is on the disk");
    files::flip_bit(&segment, offset);
    // Stale reads go to each node in turn.
    let read_and_look = async || {
        let found = client.stale().get("damaged").await.unwrap();
        assert!(found.is_some_and(|found| found.bytes == value), "another value");
        cluster.nodes[&ill].process.stderr()
    };
    wait()
        .within(RECOVERY_MAX)
        .until(read_and_look, |log| log.contains("a damaged value is replaced by a copy"))
        .await;
    // The next segments, after which the log no longer needs this one.
    for key in 0..40 {
        client.put(key.to_string(), value.clone()).await.unwrap();
    }
    block_in_place(|| cluster.nodes[&ill].kvadmin(["flush"])).expect_code(0);
    wait()
        .within(RECOVERY_MAX)
        .until(async || block_in_place(|| cluster.nodes[&ill].kvadmin(["verify"])), ProcessResult::is_success)
        .await;
    cluster.terminate_as_equals().await;
}

/// Fault of a machine, and its repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Illness {
    DiskHangs,
    DiskFull,
    NoInodes,
    DiskSlow,
    ReadOnly,
    Paused,
    ClockJumps,
    NoThreads,
    NoMemory,
}

impl Illness {
    const ALL: [Self; 9] = [
        Self::DiskHangs,
        Self::DiskFull,
        Self::NoInodes,
        Self::DiskSlow,
        Self::ReadOnly,
        Self::Paused,
        Self::ClockJumps,
        Self::NoThreads,
        Self::NoMemory,
    ];

    /// Duration in seconds.
    const fn seconds(self) -> u64 {
        match self {
            // Longer than a call may take: otherwise a client could wait until the end.
            Self::Paused => CALL_TIME_MAX.as_secs() + 2,
            _ => 4,
        }
    }

    /// Makes the machine of this node ill. Returns a limit on its resources, if that is the illness.
    fn begin(self, node: &mut Node, disk: &Disk) -> Option<Limit> {
        let process = node.process.id();
        match self {
            Self::DiskHangs => disk.freeze(),
            Self::DiskFull => disk.fill(),
            Self::NoInodes => disk.take_inodes(),
            Self::DiskSlow => drop(node.process.ask("slow 100 .")),
            Self::ReadOnly => disk.break_metadata(),
            Self::Paused => node.process.signal(Signal::STOP),
            Self::ClockJumps => drop(node.process.ask("clock 86400")),
            Self::NoThreads => return Limit::threads(process),
            Self::NoMemory => return Limit::memory(process),
        }
        None
    }

    fn end(self, node: &mut Node, disk: &Disk) {
        match self {
            Self::DiskHangs => assert!(disk.thaw()),
            Self::DiskFull | Self::NoInodes => disk.clear(),
            Self::DiskSlow => drop(node.process.ask("slow 0 .")),
            Self::Paused => node.process.signal(Signal::CONT),
            Self::ClockJumps => drop(node.process.ask("clock 0")),
            Self::ReadOnly | Self::NoThreads | Self::NoMemory => {}
        }
    }
}

/// Catches: an ill machine that stops the cluster: a leader that keeps its role although it cannot write; a
/// client that waits for a node that does not answer.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn one_ill_machine_does_not_disturb_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), Path::new(env!("CARGO_BIN_EXE_faulty_node")));
    let Some(disk) = Disk::mount(&cluster.data_dir(ILL)) else { return };
    let mut cluster = cluster.start();
    let client = cluster.client();
    client.put("first", "").await.unwrap();
    let chosen = std::env::var("KV_WEATHER").unwrap_or_default();
    for illness in Illness::ALL.into_iter().filter(|illness| format!("{illness:?}").contains(&chosen)) {
        cluster.make_leader(ILL).await;
        let load = Load::start(&cluster);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let began = Instant::now();
        load.ill_since.set(began).unwrap();
        let limit = block_in_place(|| illness.begin(cluster.nodes.get_mut(&ILL).unwrap(), &disk));
        tokio::time::sleep(Duration::from_secs(number_from_env("KV_WEATHER_S", illness.seconds()))).await;
        drop(limit);
        if illness == Illness::ReadOnly {
            // A machine with such a disk is started again.
            block_in_place(|| cluster.kill(ILL));
            disk.mount_again();
        } else {
            block_in_place(|| illness.end(cluster.nodes.get_mut(&ILL).unwrap(), &disk));
        }
        load.end().await;
        let has_ended = cluster.nodes.get_mut(&ILL).is_none_or(|node| !node.process.is_running());
        if has_ended {
            block_in_place(|| {
                cluster.nodes.remove(&ILL);
                cluster.launch(ILL);
            });
        }
        wait()
            .within(RECOVERY_MAX)
            .until(
                async || block_in_place(|| cluster.nodes[&ILL].kvadmin(["cluster", "health"])),
                ProcessResult::is_success,
            )
            .await;
        eprintln!("{illness:?}: {:?}, the process has ended: {has_ended}", began.elapsed());
    }
    // This also ends the nodes before their disk.
    cluster.terminate_as_equals().await;
}
