//! Clients that write, read, delete, compare-and-set and scan, and record the answers.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use futures::future::join_all;
use kv_client::{CasOutcome, Client, Error, Expect, Scan, Ttl};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::{MACHINES, NODES};
use crate::history::{Begun, History, LATE_MAX, Outcome};
use crate::machine;
use crate::net::{Host, MappedDialer, Net, mapped_address};
use crate::rng::Rng;
use crate::settings::addresses;
use crate::trace::note;

/// Answers to all clients. One history for all is possible because the clients share one clock.
pub type SharedHistory = Arc<Mutex<History>>;

/// Number of keys. All clients use the same keys.
const KEYS: u64 = 20;
/// Longest pause between two calls of a client.
const PAUSE_MS_MAX: u64 = 120;
/// Maximum time to live of a value, in ms.
const TTL_MS_MAX: u64 = 6_000;
/// Time after which each value with a time to live has expired.
pub const ALL_EXPIRED_AFTER: Duration = Duration::from_millis(TTL_MS_MAX).saturating_add(LATE_MAX);
/// Machines of clients.
pub const CLIENT_HOSTS: Range<Host> = 11..15;
/// Machine of a client that reaches the nodes only through port mappings.
pub const MAPPED_CLIENT: Host = 14;
/// Deadlines of the clients' calls, in ms. Clients with a short deadline find a new leader first. The outcome
/// of a write that exceeds its deadline is unknown.
const DEADLINES_MS: [u64; 4] = [500, 1_000, 2_000, 4_000];
/// Maximum time that the healed cluster may take to answer all final reads, or to accept a write.
const RECOVERY: Duration = Duration::from_secs(60);

fn deadline(host: Host) -> Duration {
    Duration::from_millis(DEADLINES_MS.into_iter().cycle().nth(host as usize).unwrap_or_default())
}

/// One client.
pub struct User {
    client: Client,
    history: SharedHistory,
    rng: Rng,
    host: Host,
    keys: Vec<String>,
    /// Keys whose values may get a time to live.
    expiring: Vec<String>,
}

impl User {
    /// A client on a machine of its own.
    pub fn new(seed: u64, net: &Net, host: Host, history: SharedHistory) -> Self {
        let (client, dialer) = (Client::builder().seed(seed ^ host), net.start_machine(host));
        let client = if host == MAPPED_CLIENT {
            let refuses = seed.is_multiple_of(2);
            client.endpoints(MACHINES.map(mapped_address)).dialer(MappedDialer::new(dialer, refuses))
        } else {
            client.endpoints(NODES.into_iter().flat_map(addresses)).dialer(dialer)
        };
        let keys: Vec<_> = (0..KEYS).map(|number| format!("key{number:02}")).collect();
        Self::with_keys(
            seed,
            &client.deadline(deadline(host)).build().expect("a client"),
            host,
            history,
            keys.clone(),
            keys,
        )
    }

    /// Returns a user of these keys, of which some may expire.
    pub fn with_keys(
        seed: u64,
        client: &Client,
        host: Host,
        history: SharedHistory,
        keys: Vec<String>,
        expiring: Vec<String>,
    ) -> Self {
        let client = client.with_deadline(deadline(host));
        Self { client, history, rng: Rng::new(seed, &format!("user{host}")), host, keys, expiring }
    }

    /// Makes one call after the other until `stop` is cancelled.
    pub async fn work(self: Arc<Self>, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let key = self.key();
            match self.rng.range(0..100) {
                0..30 => self.put(&key).await,
                30..36 => self.call_at_once().await,
                36..45 if self.expiring.contains(&key) => self.put_with_ttl(&key).await,
                36..45 => self.read_stale(&key).await,
                45..60 => self.compare_and_set(&key).await,
                60..67 => self.remove(&key).await,
                67..97 => drop(self.read(&key).await),
                _ => self.scan().await,
            }
            sleep(self.rng.millis(0..PAUSE_MS_MAX)).await;
        }
    }

    fn key(&self) -> String {
        self.keys.get(self.rng.range(0..self.keys.len() as u64) as usize).cloned().unwrap_or_default()
    }

    /// Makes several calls at the same time, so that the client combines them.
    async fn call_at_once(&self) {
        let calls = (0..self.rng.range(2..9)).map(|_| async {
            let key = self.key();
            match self.rng.range(0..5) {
                0..2 => self.put(&key).await,
                2 => self.remove(&key).await,
                _ => drop(self.read(&key).await),
            }
        });
        join_all(calls).await;
    }

    async fn put(&self, key: &str) {
        let (begun, value) = self.history.lock().begin_put(key);
        let put = self.client.put(key.to_owned(), value).await;
        self.end(&begun, put);
    }

    async fn put_with_ttl(&self, key: &str) {
        let time = self.rng.millis(1_000..TTL_MS_MAX);
        let (begun, value) = self.history.lock().begin_put_until(key, machine::now() + time);
        let put = self.client.put_with_ttl(key.to_owned(), value, time).await;
        self.end(&begun, put);
    }

    async fn remove(&self, key: &str) {
        let begun = self.history.lock().begin_remove(key);
        let removed = self.client.delete(key.to_owned()).await;
        self.end(&begun, removed);
    }

    async fn compare_and_set(&self, key: &str) {
        let guess = self.history.lock().guess(key);
        let expect = guess.map_or(Expect::Absent, Expect::Revision);
        let (begun, value) = self.history.lock().begin_put(key);
        match self.client.compare_and_set_with_ttl(key.to_owned(), expect, value, Ttl::Never).await {
            Ok(CasOutcome::Done { revision }) => {
                note!("user {} {begun:?} follows {guess:?}: {revision}", self.host);
                self.history.lock().end_swap(&begun, guess, revision, machine::now());
            }
            Ok(CasOutcome::Conflict { current }) => {
                note!("user {} {begun:?} refused: {current:?}", self.host);
                self.history.lock().end_refused(&begun, current, machine::now());
            }
            Err(error) => self.end(&begun, Err(error)),
        }
    }

    fn end(&self, begun: &Begun, ended: Result<u64, Error>) {
        note!("user {} {begun:?} ends: {ended:?}", self.host);
        let outcome = match ended {
            Ok(revision) => Outcome::Done(revision),
            Err(error) if error.may_have_happened() => Outcome::Unknown,
            Err(_) => Outcome::Nothing,
        };
        self.history.lock().end_write(begun, outcome);
    }

    async fn read(&self, key: &str) -> Result<(), Error> {
        let begun = self.history.lock().begin_read(key);
        self.read_with(&self.client, key, begun).await
    }

    async fn read_stale(&self, key: &str) {
        let begun = self.history.lock().begin_stale_read(key);
        drop(self.read_with(&self.client.stale(), key, begun).await);
    }

    async fn read_with(&self, client: &Client, key: &str, begun: Begun) -> Result<(), Error> {
        let read = client.get(key.to_owned()).await;
        let revision = read.as_ref().map(|found| found.as_ref().map(|found| found.revision));
        note!("user {} {begun:?} reads: {revision:?}", self.host);
        assert!(!matches!(read, Err(Error::Corrupt(_))), "a client has met damage: {revision:?}");
        let found = read?;
        let found = found.as_ref().map(|found| (found.revision, &*found.bytes));
        self.history.lock().end_read(&begun, found, machine::now());
        Ok(())
    }

    async fn scan(&self) {
        let begun: Vec<(String, Begun)> = {
            let mut history = self.history.lock();
            history.keys().into_iter().map(|key| (key.clone(), history.begin_read(&key))).collect()
        };
        // So few items that the scan needs several pages.
        let found: Result<Vec<_>, Error> = self.client.scan(Scan::all().page_items(7)).try_collect().await;
        note!("user {} scans: {:?}", self.host, found.as_ref().map(Vec::len));
        let Ok(found) = found else { return };
        assert!(found.is_sorted_by(|a, b| a.key < b.key), "the keys of a scan do not ascend");
        let mut history = self.history.lock();
        for (key, begun) in begun {
            let item = found.iter().find(|item| item.key == key.as_bytes());
            let item = item.map(|item| (item.revision, item.value.as_deref().unwrap_or_default()));
            history.end_read(&begun, item, machine::now());
        }
    }

    /// Reads all keys that were ever written. Panics if a read fails for too long: call this only when all
    /// nodes run.
    pub async fn read_all(&self) {
        let until = tokio::time::Instant::now() + RECOVERY;
        let keys = self.history.lock().keys();
        for key in keys {
            while let Err(error) = self.read(&key).await {
                if tokio::time::Instant::now() > until {
                    panic!("all nodes run and reach each other, but {key} cannot be read: {error}");
                }
            }
        }
        self.history.lock().check_swaps();
    }

    /// Writes until one write is acknowledged. Returns false if this takes too long.
    pub async fn write_until_acknowledged(&self) -> bool {
        let acknowledged = self.history.lock().acknowledged;
        let until = tokio::time::Instant::now() + RECOVERY;
        while self.history.lock().acknowledged == acknowledged {
            if tokio::time::Instant::now() >= until {
                return false;
            }
            self.put("last").await;
        }
        true
    }
}
