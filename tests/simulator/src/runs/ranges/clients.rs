//! Clients of the units, and the checks of their answers.
//!
//! | unit | keys beside its registers and its constant |
//! |---|---|
//! | a | counters, accounts and a queue |
//! | b | a value that is joined from parts |
//! | c | as a and b |
//! | d | watched keys, some of which expire |
//! | e | as d, and a lock; the registers expire, too |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use kv_client::{Bytes, Client, Error, Item, Multipart, Revision, Scan};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::expiry::follow_expiries;
use super::{Flavour, RULE, UNITS};
use crate::net::Net;
use crate::rng::Rng;
use crate::runs::once::{self, Counters, number};
use crate::runs::uploads::Uploader;
use crate::runs::watchers::WatchedKeys;
use crate::workload::{ALL_EXPIRED_AFTER, CLIENT_HOSTS, SharedHistory, User};

/// Changes that one watch of all units has shown, by unit.
type Feed = BTreeMap<&'static str, BTreeMap<Revision, Bytes>>;

/// Running clients.
pub struct UnitClients {
    client: Client,
    flavour: Flavour,
    history: SharedHistory,
    users: Vec<Arc<User>>,
    counters: Vec<Counters>,
    uploaders: Vec<(&'static str, JoinHandle<i64>)>,
    watched: Vec<(&'static str, WatchedKeys)>,
    feeds: JoinHandle<Vec<Feed>>,
    working: JoinSet<()>,
}

impl UnitClients {
    /// Starts clients, which work until `end` is cancelled.
    pub async fn begin(seed: u64, net: &Net, flavour: Flavour, end: &CancellationToken) -> Self {
        let clients: Vec<_> = CLIENT_HOSTS.map(|host| once::client(seed, net, host)).collect();
        let mut in_turn = clients.iter().cycle().cloned();
        let mut next = || in_turn.next().expect("a client");
        let ([a, b, c, d, e], bytes_max) = (UNITS, flavour.value_bytes_max());
        let (keeps_time, mut working) = (flavour != Flavour::ExpiringSessions, JoinSet::new());

        let feeds = tokio::spawn(watch_all_units(next(), end.clone()));

        let history = SharedHistory::default();
        history.lock().value_bytes_max = Some(bytes_max);
        let registers = |unit| [0, 1].map(|number| format!("{unit}key{number}"));
        let keys: Vec<_> =
            UNITS.into_iter().flat_map(registers).chain(["before".into(), "z".into()]).collect();
        let expiring = if keeps_time { registers(e).into() } else { Vec::new() };
        let user =
            |host| User::with_keys(seed, &next(), host, history.clone(), keys.clone(), expiring.clone());
        let users: Vec<_> = CLIENT_HOSTS.take(2).map(user).map(Arc::new).collect();
        for user in &users {
            working.spawn(user.clone().work(end.clone()));
        }

        if keeps_time {
            working.spawn(follow_expiries(next(), e, end.clone()));
        }

        let counters = Vec::from([a, c].map(|unit| Counters::new(unit, bytes_max)));
        for (task, counters) in counters.iter().enumerate() {
            if !keeps_time {
                counters.allow_unknown();
            }
            working.spawn(counters.clone().work(next(), Rng::new(seed, &format!("task{task}")), end.clone()));
        }

        let upload = |(task, unit)| {
            (unit, tokio::spawn(Uploader::new(seed, next(), unit, task).tidy().work(end.clone())))
        };
        let uploaders = [b, c].into_iter().filter(|_| keeps_time).enumerate().map(upload).collect();

        let mut watched = Vec::new();
        for (unit, numbers) in [(d, vec![1]), (e, vec![0, 4])] {
            watched
                .push((unit, WatchedKeys::begin(seed, &[next(), next()], unit, 4_000, numbers, end).await));
        }
        Self { client: next(), flavour, history, users, counters, uploaders, watched, feeds, working }
    }

    /// Waits until all writers have noticed the end, and the short times to live have passed. Ends unfinished uploads.
    pub async fn join(&mut self) {
        std::mem::take(&mut self.working).join_all().await;
        for (_, watched) in &mut self.watched {
            watched.join_writers().await;
        }
        for (unit, uploader) in self.uploaders.drain(..) {
            let batches = uploader.await.expect("no panic");
            let counter = self.client.get(format!("{unit}batches")).await.expect("a counter");
            assert_eq!(number(counter.as_ref()), batches, "joins in {unit}");
        }
        end_uploads(&self.client).await.expect("the end of all uploads");
        let ([.., expiring, _], until) = (UNITS, Instant::now() + ALL_EXPIRED_AFTER);
        let expires = async |item: Item| item.expires_at.is_some();
        while self.client.scan(Scan::range(expiring..).keys_only()).try_any(expires).await.expect("a scan") {
            assert!(Instant::now() < until, "a key does not expire");
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Makes the final checks. Returns figures for the output.
    pub async fn check(self) -> String {
        let (client, feeds) = (&self.client, self.feeds.await.expect("no panic"));
        self.users.first().expect("a user").read_all().await;
        let (mut increments, mut changes, mut gaps) = (0, 0, feeds.len() - 1);
        for counters in &self.counters {
            increments += counters.check(client).await.0;
        }
        for (unit, watched) in self.watched {
            let told = watched.check(client).await;
            for seen in feeds.iter().filter_map(|feed| feed.get(unit)) {
                let (first, last) = seen.keys().next().zip(seen.keys().next_back()).expect("a change");
                for (revision, (key, _)) in told.changes.range(first..=last) {
                    assert_eq!(
                        seen.get(revision),
                        Some(key),
                        "the watcher of all units lacks revision {revision}"
                    );
                }
            }
            (changes, gaps) = (changes + told.changes.len(), gaps + told.gaps);
        }
        assert!(
            gaps == 0 || self.flavour != Flavour::HealthyNodes,
            "moves have caused {gaps} gaps in watches"
        );
        let acknowledged = self.history.lock().acknowledged;
        format!("acknowledged={acknowledged} increments={increments} changes={changes} gaps={gaps}")
    }
}

/// Watches all units, and begins again after each gap.
async fn watch_all_units(client: Client, end: CancellationToken) -> Vec<Feed> {
    let mut feeds = Vec::new();
    while !end.is_cancelled() {
        let (mut feed, mut changes) = (Feed::new(), client.watch(Scan::prefix(RULE).keys_only(), None));
        while let Some(next) = end.run_until_cancelled(changes.next()).await {
            let change = match next.expect("a watch has no end") {
                Err(Error::Compacted { .. }) => break,
                other => other.expect("a watch waits through all faults"),
            };
            let unit =
                UNITS.into_iter().find(|unit| change.key.starts_with(unit.as_bytes())).expect("a unit");
            let seen = feed.entry(unit).or_default();
            let last = seen.keys().next_back();
            assert!(last < Some(&change.revision), "a watcher gets {change:?} after revision {last:?}");
            seen.insert(change.revision, change.key);
        }
        feeds.push(feed);
    }
    feeds
}

async fn end_uploads(client: &Client) -> Result<(), Error> {
    let multiparts: Vec<_> =
        Multipart::list(client, Scan::all()).map_ok(|open| open.upload).try_collect().await?;
    for upload in client.uploads(Scan::all()).await?.into_iter().chain(multiparts) {
        client.end_upload(upload.name).await?;
    }
    Ok(())
}
