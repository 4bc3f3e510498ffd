//! Measures how long no write is acknowledged after a signal to the leader.

use std::sync::Arc;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use kv_client::Client;
use kv_tests::{Cluster, Signal, wait};
use tokio::task::{JoinHandle, block_in_place};

use crate::sibling;
use crate::summary::{Times, ms};

const ROUNDS: usize = 10;
const CLIENTS: usize = 4;
/// Deadline of a write. Short, so that a client tries often.
const DEADLINE: Duration = Duration::from_millis(100);
/// Time until a client tries again after a failed write. Needed because some writes fail at once.
const RETRY_DELAY: Duration = Duration::from_millis(2);
/// Time before each round, so that the restarted node catches up, and can vote. A node does not vote until
/// the leader leases from before its restart have expired.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// Defaults of the settings `raft.election_timeout_ms_*`.
const ELECTION_TIMEOUT_MS: std::ops::RangeInclusive<u64> = 500..=1_000;

/// Runs the measurement and prints the results.
pub async fn measure() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &sibling("kvnode")).start();
    let (least, most) = ELECTION_TIMEOUT_MS.into_inner();
    println!(
        "longest pause between two acknowledged writes around a signal to the leader, {ROUNDS} times each;"
    );
    println!("election timeout {least} to {most} ms");
    for (name, signal) in [("SIGKILL", Signal::KILL), ("SIGTERM", Signal::TERM)] {
        let mut pauses = Vec::new();
        for _ in 0..ROUNDS {
            pauses.push(pause_after(&mut cluster, signal).await);
        }
        let pauses = Times::new(pauses);
        let median = ms(pauses.percentile(50));
        println!("{name}: {pauses}");
        println!("{name}: {:.2} of the longest election timeout (median)", median / most as f64);
    }
}

async fn pause_after(cluster: &mut Cluster, signal: Signal) -> Duration {
    tokio::time::sleep(SETTLE_TIME).await;
    let leader = cluster.leader().await;
    let acknowledged = Acknowledged::default();
    let writers: Vec<_> = (0..CLIENTS).map(|number| acknowledged.writer(cluster.client(), number)).collect();
    // The clients must have begun to write before the signal.
    acknowledged.wait_for_one_after(Instant::now()).await;
    let signalled = Instant::now();
    let node = cluster.nodes.remove(&leader).unwrap();
    node.process.signal(signal);
    block_in_place(|| node.process.wait());
    let ended = Instant::now();
    acknowledged.wait_for_one_after(ended).await;
    writers.iter().for_each(JoinHandle::abort);
    block_in_place(|| cluster.launch(leader));
    acknowledged.longest_pause(signalled)
}

/// Times when writes were acknowledged.
#[derive(Clone, Default)]
struct Acknowledged(Arc<Mutex<Vec<Instant>>>);

impl Acknowledged {
    fn writer(&self, client: Client, number: usize) -> JoinHandle<()> {
        let (acknowledged, client) = (self.clone(), client.with_deadline(DEADLINE));
        tokio::spawn(async move {
            loop {
                match client.put(format!("client{number}"), "value").await {
                    Ok(_) => acknowledged.0.lock().unwrap().push(Instant::now()),
                    Err(_) => tokio::time::sleep(RETRY_DELAY).await,
                }
            }
        })
    }

    async fn wait_for_one_after(&self, time: Instant) {
        let newest = async || self.0.lock().unwrap().iter().max().copied();
        wait().until(newest, |newest| *newest > Some(time)).await;
    }

    /// Returns the longest time between two successive acknowledgements, of which the second came after
    /// `after`.
    fn longest_pause(&self, after: Instant) -> Duration {
        let mut times = self.0.lock().unwrap().clone();
        times.sort_unstable();
        let pairs = times.windows(2).filter_map(|pair| <&[Instant; 2]>::try_from(pair).ok());
        let later_pairs = pairs.filter(|[_, second]| *second > after);
        later_pairs.map(|[first, second]| *second - *first).max().unwrap_or_default()
    }
}
