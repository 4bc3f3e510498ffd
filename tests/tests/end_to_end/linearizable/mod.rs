//! Linearizability of a cluster of real processes under faults.

pub mod clients;
mod history;
mod http;
mod known;
pub mod model;
mod nemesis;
mod s3;

use std::path::{Path, PathBuf};

use kv_tests::{Cluster, IDS, Launch, files, kvadmin, number_from_env, seed};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::task::{JoinSet, block_in_place};

use clients::{Protocol, Shared, Worker};
use history::{Call, Outcome, Record};

use crate::membership::{joining, wait_for_voters};

const CLIENTS: u32 = 9;

const PROTOCOLS: [Protocol; 3] = [Protocol::Native, Protocol::Http, Protocol::S3];

fn protocol_of(client: u32) -> Protocol {
    PROTOCOLS[client as usize % PROTOCOLS.len()]
}

/// Catches: a follower or a deposed leader that answers reads from an old state; an acknowledged write that
/// a new leader does not have; a write that is applied twice; a refused write that takes effect; a killed
/// node that forgets its vote or its log.
///
/// `KV_LIN_OPS` sets the minimum number of answered calls. Every fault happens at least once. A third of the
/// clients use HTTP, and a third S3.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn every_answer_fits_one_order_of_all_calls() {
    let calls = number_from_env("KV_LIN_OPS", 2_000);
    let seed = seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start_cluster_with_short_log(dir.path());
    // Makes the bucket.
    let marker = kv_client::Batch::new()
        .put("keys/", "")
        .attributes(&kv_client::Attributes::new().with_metadata("a", "b"));
    cluster.client().commit(marker).await.unwrap();
    let shared = Shared::new();
    let (stop, stopped) = watch::channel(false);
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let rng = StdRng::from_rng(&mut rng);
        let worker = Worker::new(number, &cluster.addresses, rng, shared.clone());
        let worker = worker.over(protocol_of(number));
        clients.spawn(worker.run(stopped.clone()));
    }
    loop {
        nemesis::round(&mut cluster, &shared, &mut rng).await;
        if shared.answered() >= calls {
            break;
        }
    }
    stop.send_replace(true);
    let mut history = clients.join_all().await.concat();
    let reader = Worker::new(CLIENTS, &cluster.addresses, StdRng::from_rng(&mut rng), shared.clone());
    history.extend(reader.read_all().await);
    block_in_place(|| cluster.terminate());
    for protocol in PROTOCOLS {
        assert_has_each_kind_of_call(&Vec::from_iter(
            history.iter().copied().filter(|record| protocol_of(record.client) == protocol),
        ));
    }
    if let Err(why) = model::check(&history) {
        let saved = save(&history, seed);
        let data = dir.keep();
        panic!(
            "{why}\nhistory: {}, data: {}\n\
             repeat with: KV_SEED={seed} cargo test -p kv-tests --test end_to_end every_answer_fits -- --ignored",
            saved.display(),
            data.display()
        );
    }
    block_in_place(|| assert_equal_replicas(&cluster));
}

/// The cluster grows from one node to five and shrinks to three. Then each node is replaced by a new one. At
/// first, the clients know only the address of the first node.
///
/// Catches: a write that only removed nodes have; an answer of a removed node; a client that does not find
/// the later nodes, or that gets an error because the members change.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn every_answer_fits_one_order_while_nodes_come_and_go() {
    let calls = number_from_env("KV_LIN_OPS", 2_000);
    let seed = seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = vec![(1, Launch::new(&dir.path().join("1")).start())];
    let addresses = [(1, nodes[0].1.listen.clone())].into();
    let shared = Shared::new();
    let (stop, stopped) = watch::channel(false);
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let worker = Worker::new(number, &addresses, StdRng::from_rng(&mut rng), shared.clone());
        clients.spawn(worker.patient().run(stopped.clone()));
    }
    // `Some`: this node joins. `None`: the oldest node is removed.
    let steps = [Some(2), Some(3), Some(4), Some(5), None, None, Some(6), None, Some(7), None, Some(8), None];
    for joins in steps {
        shared.wait_answered(shared.answered() + calls / steps.len() as u64).await;
        let newest = &nodes.last().unwrap().1;
        if let Some(id) = joins {
            let node = block_in_place(|| joining(dir.path(), id, newest).start());
            nodes.push((id, node));
        } else {
            // Clients update their lists of nodes every few seconds. The first node must not leave before
            // that.
            let learned_ns = shared.now() + 6_000_000_000;
            while nodes[0].0 == 1 && shared.now() < learned_ns {
                shared.wait_answered(shared.answered() + 1).await;
            }
            let (old, old_node) = nodes.remove(0);
            let remove = ["cluster".to_owned(), "remove-node".to_owned(), old.to_string()];
            block_in_place(|| kvadmin(&nodes[0].1.listen, &remove).expect_code(0));
            let ended = block_in_place(|| old_node.process.wait());
            ended.fails_with_code(1, &["is not a member of the cluster"]);
        }
        let ids: Vec<u64> = nodes.iter().map(|(id, _)| *id).collect();
        wait_for_voters(&nodes[0].1.client(), &ids).await;
    }
    stop.send_replace(true);
    let history = clients.join_all().await.concat();
    assert_has_each_kind_of_call(&history);
    if let Err(why) = model::check(&history) {
        panic!("{why}\nhistory: {}, data: {}", save(&history, seed).display(), dir.keep().display());
    }
    assert_eq!(shared.failed(), 0, "calls failed although another node could have answered them");
}

/// Starts three nodes that flush, roll segments and purge the log all the time. So a node that was down for a
/// second or two receives a snapshot instead of the log.
fn start_cluster_with_short_log(dir: &Path) -> Cluster {
    Cluster::linked(dir, Path::new(env!("CARGO_BIN_EXE_faulty_node")))
        .setting("engine.memtable_flush_bytes", "64KiB")
        .setting("engine.log_flush_bytes", "1MiB")
        .setting("engine.segment_bytes_min", "1MiB")
        .setting("engine.segment_bytes_max", "1MiB")
        .setting("raft.retained_log_bytes", "1MiB")
        .start()
}

/// Checks that the history has calls of each kind. A history that has only failed calls would pass the other
/// checks.
fn assert_has_each_kind_of_call(history: &[Record]) {
    let count = |holds: &dyn Fn(&Record) -> bool| history.iter().filter(|record| holds(record)).count();
    let unknown = count(&|record| record.outcome == Outcome::Unknown);
    eprintln!("{} calls recorded, {unknown} of unknown outcome", history.len());
    let is_swap = |record: &Record| matches!(record.call, Call::CompareAndSet { .. });
    assert!(count(&|record| matches!(record.outcome, Outcome::Found(Some(_)))) > 0);
    assert!(count(&|record| matches!(record.outcome, Outcome::Found(None))) > 0);
    assert!(count(&|record| record.call == Call::Delete) > 0);
    assert!(count(&|record| is_swap(record) && record.written().is_some()) > 0);
    assert!(count(&|record| matches!(record.outcome, Outcome::Conflict(_))) > 0);
}

fn save(history: &[Record], seed: u64) -> PathBuf {
    let path = std::env::temp_dir().join(format!("kv-not-linearizable-{seed}.txt"));
    files::write(&path, history::to_text(history).as_bytes());
    path
}

/// Checks that all nodes have the same contents. This holds because each node has answered reads after the
/// last write, and so has applied all entries.
fn assert_equal_replicas(cluster: &Cluster) {
    let mut reports = IDS.map(|id| {
        let dir = cluster.data_dir(id);
        let report = kvadmin(
            &cluster.addresses[&id],
            ["check".as_ref(), "-o".as_ref(), "json".as_ref(), "--data-dir".as_ref(), dir.as_os_str()],
        );
        report.json_with_code(0)["content_hash"].to_string()
    });
    let first = reports.next().unwrap();
    assert!(reports.all(|other| other == first));
}
