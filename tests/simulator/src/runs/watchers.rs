//! Watchers, mirrors and holders of a lock under random faults.
//!
//! | `seed % 4` | changes in memory | changes on disk |
//! |---|---|---|
//! | 0, 1 | many, few | no fault loses them, and all nodes crash once. A watcher that begins after the faults must get all |
//! | 2 | many | some are lost with their disks |
//! | 3 | few | none |

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use kv_client::recipes::Lock;
use kv_client::{Batch, Bytes, Client, Error, Expect, Mirrored, Revision, Scan};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::faults::Fault;
use crate::rng::Rng;
use crate::runs::once::start;
use crate::{check, faults, operator, settings};

const ROUNDS: u64 = 4;
const WRITERS: usize = 4;
const WATCHERS: usize = 6;
const PREFIX: &str = "watched/";
/// The last change. It tells watchers and mirrors that they have seen all.
const LAST: &str = "watched/last";
const VALUE_BYTES_MAX: u64 = 100_000;
const TTL: Duration = Duration::from_secs(2);
const SHORT_LIST: (&str, &str) = ("KVNODE_ENGINE_CHANGE_LIST_BYTES", "2KiB");
/// With this setting, a watcher meets a gap where the list in memory ends.
pub const NO_FILES_OF_CHANGES: (&str, &str) = ("KVNODE_ENGINE_CHANGE_LOG_BYTES", "0");

/// Key and length of the value of each change.
pub type Changes = BTreeMap<Revision, (Bytes, Option<u64>)>;

#[derive(Default)]
struct Told {
    changes: Changes,
    /// Number of changes with an unknown outcome.
    unknown: usize,
    /// Token of each write under the lock.
    tokens: BTreeMap<Revision, Revision>,
    holder: Weak<Lock>,
}

pub async fn follow(seed: u64) {
    settings::OF_SCENARIO.get_or_init(|| match seed % 4 {
        1 => &[SHORT_LIST],
        3 => &[SHORT_LIST, NO_FILES_OF_CHANGES],
        _ => &[],
    });
    let keeps_changes = seed % 4 < 2;
    let (mut cluster, clients, checking) = start(seed).await;
    let client = clients.first().expect("a client");
    let end = CancellationToken::new();
    let mut watched = WatchedKeys::begin(seed, &clients, "", VALUE_BYTES_MAX, 0..WATCHERS, &end).await;
    let (rng, is_alone) = (Rng::new(seed, "faults"), false);
    let plan = faults::plan(&rng, ROUNDS + 2, is_alone);
    let mut rounds = Vec::from_iter(plan.into_iter().skip(rng.range(0..3) as usize).take(ROUNDS as usize));
    if keeps_changes {
        rounds.iter_mut().for_each(|round| round.retain(|fault| !fault.loses_changes()));
        rounds.push(vec![Fault::Blackout]);
    }
    for round in &rounds {
        faults::strike(&mut cluster, &rng, round).await;
        operator::bring_back_nodes(&mut cluster, &rng).await;
    }
    end.cancel();
    watched.join_writers().await;
    // Until all keys with a time to live have expired.
    sleep(TTL * 3).await;
    let first = watched.first;
    let WatchedChanges { changes, gaps, locked_writes } = watched.check(client).await;
    if keeps_changes {
        let is_slow = false;
        let (seen, missed) = watch_all(client.clone(), "", first, rng, is_slow).await;
        assert_eq!(missed, [], "a late watcher meets gaps");
        for (revision, change) in &changes {
            assert_eq!(seen.get(revision), Some(change), "a late watcher lacks revision {revision}");
        }
    }
    check::converge(cluster.running()).await;
    checking.abort();
    check::assert_same_contents(cluster.stop().await);
    println!("changes={} gaps={gaps} locked_writes={locked_writes}", changes.len());
}

/// Keys with their writers, watchers and mirrors.
pub struct WatchedKeys {
    /// Prefix of all keys.
    unit: &'static str,
    /// Revision after which the changes begin.
    first: Revision,
    told: Arc<Mutex<Told>>,
    writers: JoinSet<()>,
    watchers: JoinSet<(Changes, Vec<RangeInclusive<Revision>>)>,
    mirrors: JoinSet<BTreeMap<Bytes, Revision>>,
    last_revision: watch::Sender<Revision>,
}

/// Result of [`WatchedKeys::check`].
pub struct WatchedChanges {
    /// Acknowledged changes.
    pub changes: Changes,
    /// Number of gaps that the watchers were told of.
    pub gaps: usize,
    pub locked_writes: usize,
}

impl WatchedKeys {
    /// Starts a watcher and a mirror for each number: stale if it is odd, and slow from 3 on. Each number below
    /// [`WRITERS`] also has a writer, and each other one a holder of the lock.
    pub async fn begin(
        seed: u64,
        clients: &[Client],
        unit: &'static str,
        value_bytes_max: u64,
        numbers: impl IntoIterator<Item = usize>,
        end: &CancellationToken,
    ) -> Self {
        let first = clients.first().expect("a client").put(format!("{unit}begin"), "").await.expect("a put");
        let told = Arc::new(Mutex::new(Told::default()));
        let (mut writers, mut watchers, mut mirrors) = (JoinSet::new(), JoinSet::new(), JoinSet::new());
        let (last_revision, last) = watch::channel(Revision::MAX);
        for (number, client) in numbers.into_iter().zip(clients.iter().cycle()) {
            let rng = |name| Rng::new(seed, &format!("{unit}{name}{number}"));
            let reader = if number % 2 == 0 { client.clone() } else { client.stale() };
            watchers.spawn(watch_all(reader.clone(), unit, first, rng("watcher"), number >= 3));
            mirrors.spawn(mirror(reader, unit, rng("mirror"), last.clone()));
            if number < WRITERS {
                writers.spawn(write(
                    client.clone(),
                    unit,
                    value_bytes_max,
                    rng("writer"),
                    told.clone(),
                    end.clone(),
                ));
            } else {
                writers.spawn(hold_lock(client.clone(), unit, rng("holder"), told.clone(), end.clone()));
            }
        }
        Self { unit, first, told, writers, watchers, mirrors, last_revision }
    }

    /// Waits until the writers have noticed the end.
    pub async fn join_writers(&mut self) {
        std::mem::take(&mut self.writers).join_all().await;
    }

    /// Checks what the watchers and mirrors have seen. All keys with a time to live must have expired.
    pub async fn check(self, client: &Client) -> WatchedChanges {
        let Self { unit, told, watchers, mirrors, last_revision, .. } = self;
        let last = format!("{unit}{LAST}");
        let revision = client.put(&last, "").await.expect("a put");
        last_revision.send_replace(revision);
        let mut told = std::mem::take(&mut *told.lock());
        told.changes.insert(revision, (last.into(), Some(0)));
        let mut gaps = 0;
        for (seen, missed) in watchers.join_all().await {
            let is_missed = |revision| missed.iter().any(|gap| gap.contains(revision));
            for (revision, change) in told.changes.iter().filter(|(revision, _)| !is_missed(revision)) {
                assert_eq!(seen.get(revision), Some(change), "a watcher lacks revision {revision}");
            }
            let others = seen.keys().filter(|revision| !told.changes.contains_key(revision)).count();
            assert!(others <= told.unknown, "a watcher has {others} changes that nobody made");
            gaps += missed.len();
        }
        let keys = client
            .scan(Scan::prefix(format!("{unit}{PREFIX}")).keys_only())
            .map_ok(|item| (item.key, item.revision));
        let keys: BTreeMap<_, _> = keys.try_collect().await.expect("a scan");
        mirrors.join_all().await.iter().for_each(|mirrored| assert_eq!(*mirrored, keys, "a mirror differs"));
        assert!(told.tokens.values().is_sorted(), "a write with an old token: {:?}", told.tokens);
        WatchedChanges { changes: told.changes, gaps, locked_writes: told.tokens.len() }
    }
}

async fn write(
    client: Client,
    unit: &str,
    value_bytes_max: u64,
    rng: Rng,
    told: Arc<Mutex<Told>>,
    end: CancellationToken,
) {
    while !end.is_cancelled() {
        let (mut batch, mut changes) = (Batch::new(), Vec::new());
        for _ in 0..rng.range(1..4) {
            let key = Bytes::from(format!("{unit}{PREFIX}{}", rng.range(0..20)));
            let length = if rng.one_in(20) { rng.range(0..value_bytes_max) } else { rng.range(0..2_000) };
            let value: Vec<u8> =
                (0..length).map(|at| if at < 6_000 { rng.range(0..256) as u8 } else { 0 }).collect();
            let kind = rng.range(0..5);
            batch = match kind {
                0 => batch.delete(&key),
                1 => batch.put_with_ttl(&key, value, TTL),
                _ => batch.put(&key, value),
            };
            changes.push((key, (kind > 0).then_some(length)));
        }
        if rng.one_in(5) {
            batch = batch.check(format!("{unit}begin"), Expect::Absent);
        }
        match client.commit(batch).await {
            Ok(revision) => {
                told.lock().changes.extend((revision..).zip(changes));
                let position = client.reading_nearby().watch(Scan::prefix(unit), None).position().await;
                assert!(
                    position.as_ref().is_ok_and(|at| at.revision >= revision),
                    "a watch begins before a write: {position:?}"
                );
            }
            Err(error) if error.may_have_happened() => told.lock().unknown += changes.len(),
            Err(_) => {}
        }
        sleep(rng.millis(0..200)).await;
    }
}

/// Returns the changes, and the gaps.
async fn watch_all(
    client: Client,
    unit: &str,
    mut after: Revision,
    rng: Rng,
    is_slow: bool,
) -> (Changes, Vec<RangeInclusive<Revision>>) {
    let range = Scan::prefix(format!("{unit}{PREFIX}")).value_bytes_max(VALUE_BYTES_MAX);
    let (mut seen, mut gaps, mut changes) =
        (Changes::new(), Vec::new(), client.watch(range.clone(), Some(after)));
    loop {
        match changes.next().await {
            Some(Ok(change)) => {
                assert!(change.revision > after, "revision {} follows {after}", change.revision);
                after = change.revision;
                seen.insert(after, (change.key.clone(), change.put.map(|put| put.value_bytes)));
                if change.key.ends_with(LAST.as_bytes()) {
                    return (seen, gaps);
                }
            }
            Some(Err(Error::Compacted { oldest })) => {
                gaps.push(after + 1..=oldest);
                after = oldest;
                changes = client.watch(range.clone(), Some(after));
            }
            other => unreachable!("a watch has ended: {other:?}"),
        }
        if is_slow && rng.one_in(40) {
            sleep(rng.millis(0..5_000)).await;
        }
    }
}

/// Returns the revision of each key, as of the revision `last`.
async fn mirror(
    client: Client,
    unit: &str,
    rng: Rng,
    last: watch::Receiver<Revision>,
) -> BTreeMap<Bytes, Revision> {
    let (mut events, mut keys) =
        (client.mirror(Scan::prefix(format!("{unit}{PREFIX}")).value_bytes_max(1_000)), BTreeMap::new());
    loop {
        match events.next().await.expect("no end").expect("no error") {
            Mirrored::Put(change) => {
                assert!(change.put.is_some_and(|put| put.value.is_some() == (put.value_bytes <= 1_000)));
                assert!(
                    keys.insert(change.key, change.revision) < Some(change.revision),
                    "a mirror goes back"
                );
            }
            Mirrored::Gone(key) => drop(keys.remove(&key)),
            Mirrored::Current(position)
                if keys.contains_key(format!("{unit}{LAST}").as_bytes())
                    || position.revision >= *last.borrow() =>
            {
                return keys;
            }
            Mirrored::Current(_) if rng.one_in(50) => sleep(rng.millis(0..5_000)).await,
            Mirrored::Current(_) => {}
        }
    }
}

async fn hold_lock(client: Client, unit: &str, rng: Rng, told: Arc<Mutex<Told>>, end: CancellationToken) {
    while let Some(acquired) =
        end.run_until_cancelled(Lock::acquire(&client, format!("{unit}lock"), TTL)).await
    {
        // A full disk refuses the lock.
        let Ok(lock) = acquired.map(Arc::new) else {
            sleep(TTL).await;
            continue;
        };
        if lock.lost().now_or_never().is_none() {
            let before = std::mem::replace(&mut told.lock().holder, Arc::downgrade(&lock)).upgrade();
            assert!(
                before.is_none_or(|before| before.lost().now_or_never().is_some()),
                "two programs hold the lock"
            );
        }
        for _ in 0..rng.range(1..6) {
            sleep(rng.millis(0..1_500)).await;
            if let Ok(revision) = lock.commit(Batch::new().put(format!("{unit}guarded"), "")).await {
                told.lock().tokens.insert(revision, lock.token());
            }
        }
        if let Some(lock) = Arc::into_inner(lock).filter(|_| rng.one_in(2)) {
            drop(lock.release().await);
        }
        sleep(rng.millis(0..500)).await;
    }
}
