//! The records of feeds, on the leader of the first group. `docs/feeds.md` describes feeds.
//!
//! ```text
//! table      reads the records from the store
//! calls      lists, adds, removes and advances feeds
//! webhooks   stores the rules of buckets, and tells the gateway which events it must send
//! reports    notes and metrics
//! ```
//! A write of a record is no system change, so it wakes no watcher. Instead, the leader reads all records once in its term,
//! and each record again after it has written it.

pub(super) mod calls;
mod reports;
mod table;
pub(super) mod webhooks;

use std::sync::Arc;

use kv_api::KvError;
use kv_api::feeds::{ALL_BYTES_MAX, FEEDS_MAX, FeedRecord, POSITION_BYTES_MAX, SHORT_POSITION_BYTES_MAX};
use kv_api::system_keys::RecordKind;
use parking_lot::Mutex;
use tokio::sync::{RwLock, RwLockWriteGuard};

pub(super) use self::reports::{metrics, notices};
use self::table::{FeedTable, StoredFeed};
use self::webhooks::ServedWebhooks;
use super::call::ClientCall;
use super::records::lead;
use crate::catalog::RecordChange;

/// The feeds as this node knows them while it leads.
#[derive(Debug, Default)]
pub(super) struct Feeds {
    /// The records, and the term for which they are current; `None`: they must be read again.
    known: Mutex<(FeedTable, Option<u64>)>,
    /// Reports of consumers share this lock. All other changes, and the read of all records, have it alone.
    write_lock: RwLock<()>,
    /// Time until which each new position of an idle consumer is written.
    renewal_end: Mutex<Option<tokio::time::Instant>>,
    pub(super) webhooks: ServedWebhooks,
}

/// Change of one record.
struct FeedWrite {
    name: String,
    before: Option<Arc<StoredFeed>>,
    after: Option<FeedRecord>,
}

impl FeedWrite {
    /// Such a write may exceed the limit of all records. Otherwise the rules of one tenant could stop the feeds of all.
    fn is_short_report(&self) -> bool {
        self.before.as_ref().zip(self.after.as_ref()).is_some_and(|(before, after)| {
            after.position.len() <= SHORT_POSITION_BYTES_MAX && after.rules == before.record.rules
        })
    }
}

impl Feeds {
    /// Returns once the records in memory have each acknowledged change. Fails unless this node leads the first group.
    async fn lead(&self, call: &ClientCall) -> Result<(), KvError> {
        lead(call, &RecordKind::FEEDS).await?;
        if self.is_current(call) {
            return Ok(());
        }
        let _alone = self.write_lock.write().await;
        if !self.is_current(call) {
            let term = call.raft.core().leading_term();
            // A write with an unknown outcome may still be in the log.
            call.raft.apply_log().await?;
            *self.known.lock() = (call.read_store(table::read_all).await?, term);
            self.webhooks.note_change();
        }
        Ok(())
    }

    /// [`Feeds::lead`] for a change of the set of feeds, or of their rules.
    async fn lead_alone(&self, call: &ClientCall) -> Result<RwLockWriteGuard<'_, ()>, KvError> {
        self.lead(call).await?;
        let alone = self.write_lock.write().await;
        if self.is_current(call) { Ok(alone) } else { Err(again()) }
    }

    fn is_current(&self, shared: &super::Shared) -> bool {
        let term = shared.raft.core().leading_term();
        term.is_some() && self.known.lock().1 == term
    }

    fn get(&self, name: &str) -> Option<Arc<StoredFeed>> {
        self.known.lock().0.get(name).cloned()
    }

    fn all(&self) -> FeedTable {
        self.known.lock().0.clone()
    }

    /// Writes one entry, on condition that its records are unchanged. `is_senders`: it is a report of this node's gateway.
    ///
    /// Requires `write_lock`. Not cancel-safe: dropping this future after the commit leaves the records in memory stale.
    async fn write(
        &self,
        call: &ClientCall,
        writes: Vec<FeedWrite>,
        is_senders: bool,
    ) -> Result<(), KvError> {
        let change = self.check(&writes)?;
        let names = Vec::from_iter(writes.into_iter().map(|write| write.name));
        let writing = async {
            change.commit(&call.raft).await?;
            let reading = call.read_store(move |store| table::read_written(store, &names));
            reading.await.map_err(|error| KvError::unknown(format!("cannot read the changed feed: {error}")))
        };
        let written = writing.await.inspect_err(|error| {
            // A full disk refuses the entry before it is in the log.
            if !matches!(error, KvError::Failed(_)) {
                self.known.lock().1 = None;
            }
        })?;
        let (table, _) = &mut *self.known.lock();
        for (name, mut feed) in written {
            let before = table.get(&name);
            if let (Some(before), Some(feed)) = (before, &mut feed) {
                // Two reports for one feed can end in any order.
                if feed.revision < before.revision {
                    continue;
                }
                if is_senders && (feed.record.state == before.record.state || !feed.has_gap()) {
                    feed.edition = before.edition;
                }
            }
            let edition = |feed: &StoredFeed| feed.record.rules.as_ref().map(|_| feed.edition);
            if before.and_then(|before| edition(before)) != feed.as_ref().and_then(edition) {
                self.webhooks.note_change();
            }
            match feed {
                Some(feed) => table.insert(name, feed.into()),
                None => table.remove(&name),
            };
        }
        Ok(())
    }

    /// Checks the limits, and returns the change of the records.
    fn check(&self, writes: &[FeedWrite]) -> Result<RecordChange, KvError> {
        let mut change = RecordChange::of(&RecordKind::FEEDS);
        let mut added = Vec::new();
        for FeedWrite { name, before, after } in writes {
            let value = after.as_ref().map(FeedRecord::encode);
            added.extend(value.as_ref().map(|value| value.len()));
            change.require(name, before.as_ref().map(|before| before.revision));
            change.set(name, value);
        }
        let removed = Vec::from_iter(writes.iter().filter_map(|write| Some(write.before.as_ref()?.bytes)));
        if !writes.iter().all(FeedWrite::is_short_report) {
            self.check_totals(&added, &removed)?;
        }
        Ok(change)
    }

    /// Checks a change that adds and removes records of these lengths. One that frees space always passes.
    fn check_totals(&self, added: &[usize], removed: &[usize]) -> Result<(), KvError> {
        let (table, _) = &*self.known.lock();
        let more_bytes = added.iter().sum::<usize>().saturating_sub(removed.iter().sum());
        let bytes = || table.values().map(|feed| feed.bytes).sum::<usize>() + more_bytes;
        if table.len() + added.len() > FEEDS_MAX + removed.len() || more_bytes > 0 && bytes() > ALL_BYTES_MAX
        {
            return Err(KvError::invalid(format!(
                "a store may have {FEEDS_MAX} feeds, with {ALL_BYTES_MAX} bytes in all: remove some; `kvadmin feed list` \
                 shows them"
            )));
        }
        Ok(())
    }
}

/// Returns the error for a request that has met another change, and had no effect.
fn again() -> KvError {
    KvError::Busy { retry_after_ms: 1 }
}

/// Returns the time in seconds since 1970. Not log time, which may stand still on an idle node.
fn now(shared: &super::Shared) -> u64 {
    shared.store.unix_ms() / 1000
}

/// Only clients interpret a position.
fn check_position(position: &str) -> Result<(), KvError> {
    if (1..=POSITION_BYTES_MAX).contains(&position.len()) && position.bytes().all(|it| it.is_ascii_graphic())
    {
        return Ok(());
    }
    Err(KvError::invalid(format!(
        "the position of a feed is that of a watch, with at most {POSITION_BYTES_MAX} bytes: use several feeds with \
         longer prefixes"
    )))
}
