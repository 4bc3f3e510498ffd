//! Scenario: leaders stop cleanly under load, on a network with changing latency. Each call gets an answer, so none
//! has an unknown outcome. One of the clients is behind port mappings.

use std::time::Duration;

use kv_client::{Builder, CasOutcome, Client, Error, Expect};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, MACHINES, NODES};
use crate::net::{Host, MappedDialer, Net, mapped_address};
use crate::rng::Rng;
use crate::settings::address;
use crate::trace::note;
use crate::workload::{CLIENT_HOSTS, MAPPED_CLIENT};

const STOPS: u64 = 12;
/// Number of tasks that share a client, so that it combines their calls.
const TASKS: u64 = 4;
/// Bytes of a long value. With the lowest bandwidth, it takes 3 s.
const LONG_BYTES: usize = 300_000;
const BYTES_PER_SECOND_MIN: u64 = 100_000;
/// Maximum time of a stop.
const STOP_TIME_MAX: Duration = Duration::from_secs(6);

/// Stops one leader after the other, while clients make calls. Panics if a call fails.
pub async fn stop_leaders(seed: u64) {
    let net = Net::new(Rng::new(seed, "net"));
    let mut cluster = Cluster::new(seed, net.clone());
    cluster.start_all().await;
    let (rng, end, mut working) = (Rng::new(seed, "stops"), CancellationToken::new(), JoinSet::new());
    for host in CLIENT_HOSTS {
        let is_mapped = host == MAPPED_CLIENT;
        let client = client(seed, &net, host, is_mapped);
        for task in 0..TASKS {
            working.spawn(work(client.clone(), format!("client{host}/{task}"), end.clone()));
        }
    }
    for _ in 0..STOPS {
        net.set_latency(rng.millis(1..150));
        let leader = cluster.leader();
        if rng.one_in(2) {
            let slow_client = rng.range(CLIENT_HOSTS);
            net.slow_down(slow_client, leader, BYTES_PER_SECOND_MIN);
        }
        sleep(rng.millis(100..3_000)).await;
        let began = Instant::now();
        cluster.stop_one(leader).await;
        note!("node {leader} has stopped after {:?}", began.elapsed());
        assert!(began.elapsed() < STOP_TIME_MAX, "node {leader} stopped after {:?}", began.elapsed());
        sleep(rng.millis(0..3_000)).await;
        net.heal();
        cluster.start_again(leader).await;
    }
    end.cancel();
    working.join_all().await;
    crate::check::converge(cluster.running()).await;
    crate::check::assert_same_contents(cluster.stop().await);
}

fn client(seed: u64, net: &Net, host: Host, is_mapped: bool) -> Client {
    let builder = Client::builder().seed(seed ^ host).deadline(Duration::from_secs(60));
    let dialer = net.start_machine(host);
    let builder: Builder = if is_mapped {
        let refuses = seed.is_multiple_of(2);
        builder.endpoints(MACHINES.map(mapped_address)).dialer(MappedDialer::new(dialer, refuses))
    } else {
        builder.endpoints(NODES.map(address)).dialer(dialer)
    };
    builder.build().expect("a client")
}

/// Writes and reads a key that no other task writes.
async fn work(client: Client, key: String, end: CancellationToken) {
    for round in 0u64.. {
        if end.is_cancelled() {
            return;
        }
        let value = vec![round as u8; if round % 10 == 9 { LONG_BYTES } else { 100 }];
        if let Err(error) = call(&client, key.clone(), value).await {
            panic!("{key}, round {round}: {error}");
        }
    }
}

async fn call(client: &Client, key: String, value: Vec<u8>) -> Result<(), Error> {
    let revision = client.put(&key, &value).await?;
    let found = client.get(&key).await?;
    assert!(
        found.is_some_and(|found| found.revision == revision && found.bytes == value),
        "{key} is outdated"
    );
    let swapped = client.compare_and_set(&key, Expect::Revision(revision), "short").await?;
    assert!(matches!(swapped, CasOutcome::Done { .. }), "{key}: a write took effect twice: {swapped:?}");
    Ok(())
}
