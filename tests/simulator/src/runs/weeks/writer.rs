//! The client that writes all the time, and knows what each key must hold.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use kv_client::{Batch, Client, Scan, Ttl};
use tokio::sync::Mutex;
use tokio::time::interval;
use tokio_util::sync::CancellationToken;

use super::scale::{DAY, HOUR, OVERWRITES_PER_DAY, VALUE_BYTES, VALUES};
use crate::rng::Rng;

const PUTS_PER_BATCH: u64 = 5;
/// Number of keys whose values are joined from parts.
const JOINED_KEYS: u64 = 20;
const PARTS: u64 = 3;
/// Each value is a slice of this many random bytes.
const NOISE_BYTES: u64 = 1 << 20;
/// Prefixes of the keys: plain values, joined ones, and those that expire.
const PLAIN: u8 = b'p';
const JOINED: u8 = b'j';
const EXPIRING: u8 = b'x';

/// Clones share the model.
#[derive(Clone)]
pub struct SteadyWriter {
    client: Client,
    rng: Rng,
    noise: Bytes,
    model: Arc<Mutex<WrittenKeys>>,
    written_bytes: Arc<AtomicU64>,
}

#[derive(Default)]
struct WrittenKeys {
    /// Values of the keys that do not expire.
    values: BTreeMap<Bytes, Bytes>,
    /// Plain keys that exist.
    plain: Vec<u64>,
}

/// Neighbours in the log are far apart in the tables.
fn key(prefix: u8, number: u64) -> Bytes {
    let [high, low] = (number as u16).reverse_bits().to_be_bytes();
    vec![prefix, high, low].into()
}

impl SteadyWriter {
    /// Writes all keys once.
    pub async fn load(client: Client, rng: Rng) -> Self {
        let noise = (0..NOISE_BYTES / 8).flat_map(|_| rng.range(0..u64::MAX).to_le_bytes()).collect();
        let writer = Self { client, rng, noise, model: Arc::default(), written_bytes: Arc::default() };
        let mut model = writer.model.lock().await;
        model.plain = (0..VALUES).collect();
        for numbers in model.plain.clone().chunks(PUTS_PER_BATCH as usize) {
            writer.put(&mut model, numbers).await;
        }
        for number in 0..JOINED_KEYS {
            writer.join(&mut model, number).await;
        }
        drop(model);
        writer
    }

    /// Returns the bytes of all values that were written so far.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    /// Overwrites random keys at a fixed rate, and makes up for each delay.
    pub async fn work(self, end: CancellationToken) {
        let mut turns = interval(DAY / (OVERWRITES_PER_DAY / PUTS_PER_BATCH) as u32);
        while end.run_until_cancelled(turns.tick()).await.is_some() {
            let mut model = self.model.lock().await;
            let joined = self.rng.range(0..JOINED_KEYS);
            match self.rng.range(0..100) {
                0 => self.join(&mut model, joined).await,
                1 => {
                    let ttl = if self.rng.one_in(2) { Ttl::Never } else { Ttl::After(100 * DAY) };
                    self.client.touch(key(JOINED, joined), ttl).await.expect("a touch").expect("its key");
                }
                2 => {
                    let key = key(EXPIRING, self.rng.range(0..VALUES));
                    let batch = Batch::new().put_with_ttl(key, self.new_value(VALUE_BYTES), 12 * HOUR);
                    self.client.commit(batch).await.expect("a put that expires");
                }
                _ => {}
            }
            let numbers: Vec<u64> = (0..PUTS_PER_BATCH).filter_map(|_| self.rng.pick(&model.plain)).collect();
            self.put(&mut model, &numbers).await;
        }
    }

    /// Deletes a random half of the plain keys. Returns the share of the data that is left.
    pub async fn delete_half(&self) -> f64 {
        let mut model = self.model.lock().await;
        let before = model.bytes();
        let (deleted, kept): (Vec<u64>, Vec<u64>) = model.plain.iter().partition(|_| self.rng.one_in(2));
        model.plain = kept;
        for numbers in deleted.chunks(100) {
            let mut batch = Batch::new();
            for number in numbers {
                model.values.remove(&key(PLAIN, *number));
                batch = batch.delete(key(PLAIN, *number));
            }
            self.client.commit(batch).await.expect("deletes");
        }
        model.bytes() as f64 / before as f64
    }

    /// Checks that the cluster has exactly the keys and values of the model.
    pub async fn assert_contents(&self) {
        let mut expected = self.model.lock().await.values.clone();
        let mut items = self.client.scan(Scan::all().omit_long_values());
        while let Some(item) = items.try_next().await.expect("a scan") {
            let value = match item.value {
                Some(value) => value,
                None => self.download(&item.key).await,
            };
            assert!(expected.remove(&item.key) == Some(value), "{:?} has a wrong value", item.key);
        }
        assert_eq!(expected.keys().next(), None, "a key is missing");
    }

    async fn download(&self, key: &Bytes) -> Bytes {
        let download = self.client.get_stream(key.clone()).await.expect("a download").expect("its key");
        download.try_collect::<Vec<Bytes>>().await.expect("all parts").concat().into()
    }

    async fn put(&self, model: &mut WrittenKeys, numbers: &[u64]) {
        let mut batch = Batch::new();
        for number in numbers {
            let value = self.new_value(VALUE_BYTES);
            model.values.insert(key(PLAIN, *number), value.clone());
            batch = batch.put(key(PLAIN, *number), value);
        }
        self.client.commit(batch).await.expect("puts");
    }

    async fn join(&self, model: &mut WrittenKeys, number: u64) {
        let value = self.new_value(PARTS * VALUE_BYTES);
        model.values.insert(key(JOINED, number), value.clone());
        let content = stream::iter([Ok::<_, &str>(value)]);
        self.client.put_stream(key(JOINED, number), content).await.expect("a value in parts");
    }

    fn new_value(&self, bytes: u64) -> Bytes {
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        let start = self.rng.range(0..NOISE_BYTES - bytes);
        self.noise.slice(start as usize..(start + bytes) as usize)
    }
}

impl WrittenKeys {
    fn bytes(&self) -> usize {
        self.values.values().map(Bytes::len).sum()
    }
}
