//! Clients that write and read a few keys, and record the answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kv_client::{CasOutcome, Client, Error, Expect};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use tokio::sync::watch;

use super::history::{Call, Outcome, Record, Seen};
use kv_tests::http::HttpFailure;

/// Number of keys. There are so few that the clients often use the same key at the same time.
pub const KEYS: usize = 5;

const WRITE_DEADLINE: Duration = Duration::from_secs(2);
/// Shorter than [`WRITE_DEADLINE`], because a read goes to a single node. A client should not spend most of
/// its time on a node that is down.
const READ_DEADLINE: Duration = Duration::from_millis(300);
const PATIENT_DEADLINE: Duration = Duration::from_secs(30);
/// Maximum pause between two calls of a client.
const THINK_MS_MAX: u64 = 20;
/// Lengths of values in bytes. Tables contain values below 1 KiB, segments the others. The client sends
/// values above 64 KiB on separate connections.
const VALUE_BYTES: [usize; 4] = [16, 200, 3_000, 70_000];

/// State that all clients share.
#[derive(Debug)]
pub struct Shared {
    began: Instant,
    /// Number of the next value.
    next_value: AtomicU64,
    /// Number of answered calls.
    answered: watch::Sender<u64>,
    /// Number of calls that failed and certainly had no effect.
    failed: AtomicU64,
    /// Last version of each key that any client has seen.
    seen: Mutex<[Option<Seen>; KEYS]>,
}

impl Shared {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            began: Instant::now(),
            next_value: AtomicU64::new(1),
            answered: watch::Sender::new(0),
            failed: AtomicU64::new(0),
            seen: Mutex::default(),
        })
    }

    /// Number of answered calls.
    pub fn answered(&self) -> u64 {
        *self.answered.borrow()
    }

    /// Number of calls that failed and certainly had no effect.
    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// Waits until this number of calls is answered.
    pub async fn wait_answered(&self, calls: u64) {
        let mut answered = self.answered.subscribe();
        answered.wait_for(|answered| *answered >= calls).await.unwrap();
    }

    /// Nanoseconds since the test began.
    pub fn now(&self) -> i64 {
        i64::try_from(self.began.elapsed().as_nanos()).unwrap()
    }
}

/// Failure of a call.
pub struct CallError {
    pub may_have_happened: bool,
    pub why: String,
}

impl From<HttpFailure> for CallError {
    fn from(failure: HttpFailure) -> Self {
        Self { may_have_happened: matches!(failure, HttpFailure::NoAnswer(_)), why: format!("{failure:?}") }
    }
}

impl From<Error> for CallError {
    fn from(error: Error) -> Self {
        Self { may_have_happened: error.may_have_happened(), why: error.to_string() }
    }
}

/// Way in which a client reaches the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Native,
    Http,
    S3,
}

/// One client. Its calls do not overlap.
pub struct Worker {
    number: u32,
    rng: StdRng,
    shared: Arc<Shared>,
    writer: Client,
    /// One client for each node, whose reads this node must answer itself. These clients never write: a write
    /// would show them the leader, and then they would read there.
    readers: Vec<Client>,
    protocol: Protocol,
    nodes: Vec<String>,
    history: Vec<Record>,
}

fn client<'a>(addresses: impl IntoIterator<Item = &'a String>, deadline: Duration) -> Client {
    let client = Client::builder().endpoints(addresses).deadline(deadline);
    client.retry_unknown_writes(false).build().unwrap()
}

impl Worker {
    pub fn new(number: u32, addresses: &BTreeMap<u64, String>, rng: StdRng, shared: Arc<Shared>) -> Self {
        let writer = client(addresses.values(), WRITE_DEADLINE);
        let readers = addresses.values().map(|address| client([address], READ_DEADLINE)).collect();
        let (protocol, nodes) = (Protocol::Native, addresses.values().cloned().collect());
        Self { number, rng, shared, writer, readers, protocol, nodes, history: Vec::new() }
    }

    /// Makes all calls with this protocol. Those over HTTP and S3 go to any node.
    pub fn over(self, protocol: Protocol) -> Self {
        Self { protocol, ..self }
    }

    /// Sets deadlines that are as long as those of an application.
    pub fn patient(mut self) -> Self {
        let patient = |client: &Client| client.with_deadline(PATIENT_DEADLINE);
        self.readers = self.readers.iter().map(patient).collect();
        Self { writer: patient(&self.writer), ..self }
    }

    /// Makes calls until `stop` is set. Returns the records.
    pub async fn run(mut self, stop: watch::Receiver<bool>) -> Vec<Record> {
        while !*stop.borrow() {
            let (key, call) = (self.rng.random_range(0..KEYS), self.choose());
            self.call(key, call).await;
            let think = self.rng.random_range(0..=THINK_MS_MAX);
            tokio::time::sleep(Duration::from_millis(think)).await;
        }
        self.history
    }

    /// Reads every key from every node, with a long deadline. If a write was lost, these reads show it.
    pub async fn read_all(mut self) -> Vec<Record> {
        for node in 0..self.readers.len() {
            self.readers[node] = self.readers[node].with_deadline(Duration::from_secs(60));
            for key in 0..KEYS {
                let called = self.shared.now();
                let found = self.get(node, key).await.unwrap();
                self.record(key, called, Call::Get, found);
            }
        }
        self.history
    }

    fn choose(&mut self) -> Call {
        match self.rng.random_range(0..100) {
            0..40 => Call::Get,
            40..65 => Call::Put { value: self.value() },
            65..73 => Call::Delete,
            // `call` sets the expected version, because it depends on the key.
            _ => Call::CompareAndSet { expect: None, value: self.value() },
        }
    }

    fn value(&self) -> u64 {
        self.shared.next_value.fetch_add(1, Ordering::Relaxed)
    }

    async fn call(&mut self, key: usize, call: Call) {
        let call = match call {
            Call::CompareAndSet { value, .. } => {
                // At least one call in five expects that the key is absent.
                let expect = self.shared.seen.lock()[key].filter(|_| self.rng.random_ratio(4, 5));
                Call::CompareAndSet { expect, value }
            }
            call => call,
        };
        let node = self.rng.random_range(0..self.readers.len());
        let called = self.shared.now();
        let deadline = if call == Call::Get { READ_DEADLINE } else { WRITE_DEADLINE };
        let outcome = match (self.protocol, call) {
            (Protocol::Http, _) => super::http::call(&self.nodes[node], &key_name(key), call, deadline).await,
            (Protocol::S3, _) => super::s3::call(&self.nodes[node], &key_name(key), call, deadline).await,
            (Protocol::Native, Call::Get) => self.get(node, key).await.map_err(CallError::from),
            (Protocol::Native, _) => self.write(key, call).await.map_err(CallError::from),
        };
        match outcome {
            // A delete that has written nothing must be a correct read of a missing key.
            Ok(outcome @ Outcome::Found(None)) => self.record(key, called, Call::Get, outcome),
            Ok(outcome) => self.record(key, called, call, outcome),
            Err(error) if call != Call::Get && error.may_have_happened => {
                self.record(key, called, call, Outcome::Unknown);
            }
            Err(error) => {
                eprintln!("{:.3} s: {call:?}: {}", self.shared.now() as f64 / 1e9, error.why);
                self.shared.failed.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    fn record(&mut self, key: usize, called: i64, call: Call, outcome: Outcome) {
        let (client, returned) = (self.number, self.shared.now());
        let record = Record { client, key, called, returned, call, outcome };
        if outcome != Outcome::Unknown {
            self.shared.answered.send_modify(|answered| *answered += 1);
        }
        match (call, outcome, record.shown()) {
            (Call::Delete, Outcome::Done(_), _) | (_, Outcome::Found(None), _) => {
                self.shared.seen.lock()[key] = None;
            }
            (_, _, Some(seen)) => self.shared.seen.lock()[key] = Some(seen),
            _ => {}
        }
        self.history.push(record);
    }

    async fn get(&self, node: usize, key: usize) -> Result<Outcome, Error> {
        let found = self.readers[node].get(key_name(key)).await?;
        Ok(Outcome::Found(found.map(|found| Seen { value: number(&found.bytes), revision: found.revision })))
    }

    async fn write(&self, key: usize, call: Call) -> Result<Outcome, Error> {
        let key = key_name(key);
        Ok(match call {
            Call::Put { value } => Outcome::Done(self.writer.put(key, bytes(value)).await?),
            Call::CompareAndSet { expect, value } => {
                let expect = expect.map_or(Expect::Absent, |seen| Expect::Revision(seen.revision));
                match self.writer.compare_and_set(key, expect, bytes(value)).await? {
                    CasOutcome::Done { revision } => Outcome::Done(revision),
                    CasOutcome::Conflict { current } => Outcome::Conflict(current),
                }
            }
            // The caller never passes a get.
            Call::Delete | Call::Get => Outcome::Done(self.writer.delete(key).await?),
        })
    }
}

fn key_name(key: usize) -> String {
    format!("keys/{key}")
}

/// Returns the value with this number: the number itself, followed by incompressible bytes that depend on it.
pub fn bytes(number: u64) -> Vec<u8> {
    let mut bytes = vec![0; VALUE_BYTES[number as usize % VALUE_BYTES.len()]];
    StdRng::seed_from_u64(number).fill_bytes(&mut bytes);
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    bytes
}

pub fn number(value: &[u8]) -> u64 {
    let number = u64::from_le_bytes(value[..8].try_into().unwrap());
    assert!(value == bytes(number), "the value with number {number} was changed");
    number
}
