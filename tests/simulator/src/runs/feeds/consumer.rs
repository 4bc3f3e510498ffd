//! The consumer of a named feed.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt as _;
use kv_client::{Client, Error, FeedCalls, Scan};
use tokio::time::sleep;

use super::writes::{ArrivedChange, LAST};
use super::{FOLDERS, PREFIX};
use crate::rng::Rng;
use crate::trace::note;

/// A program that follows the bucket, and keeps no position of its own.
pub struct SimulatedConsumer {
    client: Client,
    name: &'static str,
}

impl SimulatedConsumer {
    /// Adds a feed, which begins now.
    pub async fn add(client: &Client, name: &'static str) -> Self {
        let position = client.watch(Scan::prefix(PREFIX), None).store_position().await.expect("a position");
        FeedCalls::new(client).add(name, PREFIX.as_bytes(), None, &position).await.expect("a new feed");
        Self { client: client.clone(), name }
    }

    /// Returns the changes up to the last one of each folder. The program often ends without a commit, and starts again.
    pub async fn consume(self, rng: Rng) -> Vec<ArrivedChange> {
        let mut arrivals = Vec::new();
        let mut finished = BTreeSet::new();
        // Last revision of each key, as of the last commit.
        let mut committed = BTreeMap::new();
        loop {
            note!("the consumer of {} starts", self.name);
            let mut feed = self.client.feed(self.name);
            let mut returned = committed.clone();
            loop {
                let next = match feed.try_next().await {
                    // The node that has answered lacks the changes, and the others are down.
                    Err(Error::Unreachable { .. } | Error::Deadline { .. }) => break,
                    next => next.expect("no gap").expect("no end"),
                };
                let key = next.change.key;
                let revision = next.change.revision;
                let last = returned.insert(key.clone(), revision);
                assert!(last < Some(revision), "{} returns {key:?} at {revision} after {last:?}", self.name);
                if key.ends_with(LAST.as_bytes()) {
                    finished.insert(key.clone());
                }
                arrivals.push(ArrivedChange { key, revision, kind: next.kind, origin: next.origin });
                let has_all = finished.len() == FOLDERS.len();
                if has_all || rng.one_in(12) {
                    feed.commit().await.expect("a commit waits through all faults");
                    committed.clone_from(&returned);
                }
                if has_all {
                    return arrivals;
                }
                if rng.one_in(50) {
                    break;
                }
            }
            drop(feed);
            sleep(rng.millis(0..1_000)).await;
        }
    }
}
