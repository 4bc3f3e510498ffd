//! Calls of concurrent clients of etcd.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use etcd_client::Client;
use hdrhistogram::Histogram;
use rand::seq::SliceRandom;
use rand::{Rng, RngExt};

use crate::load::{Kind, Load};

/// Number of clients that share a connection.
const CLIENTS_PER_CONNECTION: usize = 16;

/// Number of significant digits of the latencies.
const LATENCY_DIGITS: u8 = 3;

/// Results of all clients together.
pub struct Calls {
    pub seconds: f64,
    pub latencies_us: Histogram<u64>,
}

/// Keys of the calls, shared by all clients.
struct Keys {
    /// Number of the key of each call.
    order: Vec<usize>,
    /// Position of the next call in `order`.
    next: AtomicUsize,
}

impl Keys {
    fn of(load: Load) -> Self {
        let mut random = rand::rng();
        let order = match load.kind {
            Kind::Write => {
                let mut order: Vec<usize> = (0..load.ops).collect();
                order.shuffle(&mut random);
                order
            }
            Kind::Read => (0..load.ops).map(|_| random.random_range(0..load.keys())).collect(),
        };
        Self { order, next: AtomicUsize::new(0) }
    }

    fn next(&self) -> Option<usize> {
        self.order.get(self.next.fetch_add(1, Ordering::Relaxed)).copied()
    }
}

/// Executes a load on the node with this address.
///
/// # Errors
/// A call fails, or a value that was read is missing or has a wrong length.
pub async fn execute(address: &str, load: Load) -> anyhow::Result<Calls> {
    let mut connections = Vec::new();
    for _ in 0..load.clients.div_ceil(CLIENTS_PER_CONNECTION) {
        connections.push(Client::connect([address], None).await?);
    }
    let keys = Arc::new(Keys::of(load));
    let began = Instant::now();
    let tasks: Vec<_> = (0..load.clients)
        .map(|client| {
            let connection = connections[client / CLIENTS_PER_CONNECTION].clone();
            let keys = Arc::clone(&keys);
            match load.kind {
                Kind::Write => tokio::spawn(write(connection, load.value_bytes, keys)),
                Kind::Read => tokio::spawn(read(connection, load.value_bytes, keys)),
            }
        })
        .collect();
    let mut latencies_us = Histogram::<u64>::new(LATENCY_DIGITS)?;
    for task in tasks {
        latencies_us.add(task.await??)?;
    }
    Ok(Calls { seconds: began.elapsed().as_secs_f64(), latencies_us })
}

async fn write(
    mut connection: Client,
    value_bytes: usize,
    keys: Arc<Keys>,
) -> anyhow::Result<Histogram<u64>> {
    let mut latencies_us = Histogram::<u64>::new(LATENCY_DIGITS)?;
    // Twice as long as a value, so that each value can be a different part of these bytes.
    let mut bytes = vec![0; 2 * value_bytes];
    rand::rng().fill_bytes(&mut bytes);
    while let Some(key) = keys.next() {
        let from = rand::rng().random_range(0..=value_bytes);
        let value = bytes[from..from + value_bytes].to_vec();
        let began = Instant::now();
        connection.put(name(key), value, None).await?;
        latencies_us.record(began.elapsed().as_micros() as u64)?;
    }
    Ok(latencies_us)
}

/// Reads without options, which etcd answers with linearizable reads.
async fn read(mut connection: Client, value_bytes: usize, keys: Arc<Keys>) -> anyhow::Result<Histogram<u64>> {
    let mut latencies_us = Histogram::<u64>::new(LATENCY_DIGITS)?;
    while let Some(key) = keys.next() {
        let began = Instant::now();
        let answer = connection.get(name(key), None).await?;
        latencies_us.record(began.elapsed().as_micros() as u64)?;
        let length = answer.kvs().first().map(|item| item.value().len());
        anyhow::ensure!(
            length == Some(value_bytes),
            "key {key} has a value of {value_bytes} bytes, but etcd returned {length:?}"
        );
    }
    Ok(latencies_us)
}

fn name(key: usize) -> String {
    format!("bench/{key:010}")
}
