//! Clean stops of nodes under load. Each call gets an answer, although the clients do not repeat writes with an
//! unknown outcome.
//!
//! `KV_STOPS` sets the number of stops.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _};
use kv_client::{CasOutcome, Client, Expect, Scan};
use kv_simulator::{SimulatedCluster, simulate};
use kv_tests::number_from_env;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const CLIENTS: u64 = 16;
/// Keys of each client.
const KEYS: u64 = 50;
/// Number of calls under load before each stop.
const CALLS_BEFORE_STOP: u64 = 200;
/// Maximum time of a stop: many supervisors kill a process after 10 s.
const STOP_TIME_MAX: Duration = Duration::from_secs(8);
/// Maximum time of a call while a leader stops.
const CALL_TIME_MAX: Duration = Duration::from_secs(1);

/// Calls of all clients.
#[derive(Default)]
struct Calls {
    count: watch::Sender<u64>,
    longest_us: AtomicU64,
}

impl Calls {
    /// Makes a call that must succeed.
    async fn make<T, E: std::fmt::Debug>(&self, name: &str, call: impl Future<Output = Result<T, E>>) -> T {
        let began = Instant::now();
        let result = call.await;
        let time = began.elapsed();
        self.count.send_modify(|count| *count += 1);
        self.longest_us.fetch_max(time.as_micros() as u64, Ordering::Relaxed);
        assert!(result.is_ok(), "{name} after {time:?}: {:?}", result.err());
        result.unwrap()
    }

    fn longest(&self) -> Duration {
        Duration::from_micros(self.longest_us.load(Ordering::Relaxed))
    }

    /// Waits until the clients have made this many further calls.
    async fn wait_for(&self, count: u64) {
        let until = *self.count.borrow() + count;
        self.count.subscribe().wait_for(|count| *count >= until).await.unwrap();
    }
}

/// Clients that make calls of all kinds until they are stopped.
struct Load {
    calls: Arc<Calls>,
    stop: CancellationToken,
    clients: JoinSet<()>,
}

impl Load {
    /// Starts clients that share one [`Client`], so that it combines their calls.
    fn start(client: &Client) -> Self {
        let (calls, stop, mut clients) =
            (Arc::new(Calls::default()), CancellationToken::new(), JoinSet::new());
        for number in 0..CLIENTS {
            let (client, calls, stop) = (client.clone(), calls.clone(), stop.clone());
            clients.spawn(async move {
                for round in 0.. {
                    if stop.is_cancelled() {
                        return;
                    }
                    call(&client, &calls, number, round).await;
                    // Without a pause, each simulated second would take many real ones.
                    sleep(Duration::from_millis(20)).await;
                }
            });
        }
        Self { calls, stop, clients }
    }

    /// Stops the clients. Panics if a call has failed.
    async fn end(self) -> Arc<Calls> {
        self.stop.cancel();
        self.clients.join_all().await;
        self.calls
    }
}

/// Makes the next call of a client: half of them write, and each 16th call has a long value.
async fn call(client: &Client, calls: &Calls, number: u64, round: u64) {
    let key = format!("client{number:02}/{:02}", round / 8 % KEYS);
    let value = vec![round as u8; if round.is_multiple_of(16) { 300_000 } else { 1_000 }];
    match round % 8 {
        0 | 2 | 4 => {
            calls.make("put", client.put(&key, value)).await;
        }
        1 | 3 => {
            let found = calls.make("get", client.get(&key)).await;
            assert!(found.is_some(), "{key} is lost");
        }
        5 => {
            calls.make("stale get", client.stale().get(&key)).await;
        }
        6 => {
            let found = calls.make("get", client.get(&key)).await.unwrap();
            let expect = Expect::Revision(found.revision);
            let outcome = calls.make("compare_and_set", client.compare_and_set(&key, expect, value)).await;
            let is_done = matches!(outcome, CasOutcome::Done { .. });
            assert!(is_done, "no other client writes {key}, so the call took effect twice: {outcome:?}");
        }
        _ => {
            let scan = Scan::prefix(format!("client{number:02}/")).page_items(10).keys_only();
            let keys: Vec<_> = calls.make("walk", client.walk(scan).boxed().try_collect()).await;
            assert!(!keys.is_empty());
        }
    }
}

async fn terminate_in_time(cluster: &mut SimulatedCluster, id: u64) {
    let began = Instant::now();
    cluster.terminate(id).await;
    assert!(began.elapsed() < STOP_TIME_MAX, "{:?}", began.elapsed());
}

/// Catches: a stop that drops requests which have arrived, or ends the connections of the other nodes while reads
/// wait for entries.
#[test]
fn each_call_gets_an_answer_while_leaders_stop() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let client = cluster.client();
        client.put("first", "").await.unwrap();
        let load = Load::start(&client);
        for _ in 0..number_from_env("KV_STOPS", 3) {
            load.calls.wait_for(CALLS_BEFORE_STOP).await;
            let leader = cluster.leader().await;
            terminate_in_time(&mut cluster, leader).await;
            load.calls.wait_for(CALLS_BEFORE_STOP).await;
            cluster.launch(leader).await;
        }
        let longest = load.end().await.longest();
        assert!(longest < CALL_TIME_MAX, "{longest:?}");
        cluster.stop().await;
    });
}

/// Catches: a single node that drops requests at its stop, although no other node can answer them. The clients
/// repeat them until the node runs again.
#[test]
fn calls_wait_for_the_restart_of_a_single_node() {
    simulate(async |world| {
        let mut node = world.nodes(1).start().await;
        let load = Load::start(&node.client());
        for _ in 0..number_from_env("KV_STOPS", 3) {
            load.calls.wait_for(CALLS_BEFORE_STOP).await;
            terminate_in_time(&mut node, 1).await;
            sleep(Duration::from_millis(100)).await;
            node.launch(1).await;
        }
        load.calls.wait_for(CALLS_BEFORE_STOP).await;
        load.end().await;
        node.stop().await;
    });
}
