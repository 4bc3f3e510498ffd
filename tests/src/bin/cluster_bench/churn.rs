//! Overwrites and deletes of random keys at a fixed rate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use kv_client::Client;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::load::random_value;

const VALUE_BYTES: u64 = 64 << 10;
/// Number of keys. With the deletes, 2 GiB of them exist.
const KEYS: u32 = 36_400;
const BYTES_PER_SECOND: u64 = 10_000_000;
const PUTS_PER_DELETE: u32 = 9;
const CLIENTS: u32 = 8;
/// Number of concurrent deletes in `delete_half`, which must end before the backup does.
const DELETES_AT_ONCE: usize = 512;

/// Running clients, and the keys that they have written.
pub struct Churn {
    keys: ChurnedKeys,
    clients: JoinSet<()>,
    end: CancellationToken,
}

#[derive(Clone)]
struct ChurnedKeys {
    client: Client,
    value: Bytes,
    state: Arc<Mutex<ChurnState>>,
}

struct ChurnState {
    /// Keys below this number are written.
    end: u32,
    /// Time of the last put of each key that exists.
    written_at: BTreeMap<u32, Instant>,
    errors: Vec<String>,
}

impl Churn {
    /// Writes all keys, and starts the clients.
    pub async fn start(client: Client) -> Self {
        let state = ChurnState { end: KEYS, written_at: BTreeMap::new(), errors: Vec::new() };
        let value = random_value(VALUE_BYTES as usize).into();
        let keys = ChurnedKeys { client, value, state: Arc::new(Mutex::new(state)) };
        stream::iter(0..KEYS).for_each_concurrent(16, |number| keys.put(number)).await;
        let end = CancellationToken::new();
        let clients = (0..CLIENTS).map(|_| keys.clone().work(end.clone())).collect();
        Self { keys, clients, end }
    }

    /// Returns the bytes of the existing values that were written since this time.
    pub fn live_bytes_since(&self, time: Instant) -> u64 {
        VALUE_BYTES * self.keys.state.lock().written_at.values().filter(|at| **at >= time).count() as u64
    }

    pub fn live_bytes(&self) -> u64 {
        VALUE_BYTES * self.keys.state.lock().written_at.len() as u64
    }

    /// Deletes half of the keys, which are then no longer written.
    pub async fn delete_half(&self) {
        self.keys.state.lock().end = KEYS / 2;
        stream::iter(KEYS / 2..KEYS)
            .for_each_concurrent(DELETES_AT_ONCE, |number| self.keys.delete(number))
            .await;
    }

    /// Stops the clients, and returns the errors of all calls.
    pub async fn end(self) -> Vec<String> {
        self.end.cancel();
        self.clients.join_all().await;
        std::mem::take(&mut self.keys.state.lock().errors)
    }
}

impl ChurnedKeys {
    async fn work(self, end: CancellationToken) {
        let period = Duration::from_secs_f64(VALUE_BYTES as f64 / BYTES_PER_SECOND as f64) * CLIENTS;
        let mut turns = tokio::time::interval(period);
        let random_key = || rand::random_range(0..self.state.lock().end);
        while end.run_until_cancelled(turns.tick()).await.is_some() {
            self.put(random_key()).await;
            if rand::random_ratio(1, PUTS_PER_DELETE) {
                self.delete(random_key()).await;
            }
        }
    }

    async fn put(&self, number: u32) {
        match self.client.put(key(number), self.value.clone()).await {
            Ok(_) => _ = self.state.lock().written_at.insert(number, Instant::now()),
            Err(error) => self.state.lock().errors.push(error.to_string()),
        }
    }

    async fn delete(&self, number: u32) {
        match self.client.delete(key(number)).await {
            Ok(_) => _ = self.state.lock().written_at.remove(&number),
            Err(error) => self.state.lock().errors.push(error.to_string()),
        }
    }
}

/// Neighbours in the log are far apart in the tables.
fn key(number: u32) -> String {
    format!("{:08x}", number.reverse_bits())
}
