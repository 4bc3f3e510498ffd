//! Reads the records of feeds from the store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use kv_api::feeds::{FeedRecord, FeedState};
use kv_api::kv::Revision;
use kv_api::system_keys::FEED_PREFIX;
use kv_lsm::{Fork, ScanItem, ScanRange, Store, StoreError};

/// All feeds, by name.
pub(super) type FeedTable = BTreeMap<String, Arc<StoredFeed>>;

/// A record, and what the leader knows beyond it.
#[derive(Debug)]
pub(super) struct StoredFeed {
    pub record: FeedRecord,
    pub revision: Revision,
    /// Length of the stored record.
    pub bytes: usize,
    /// See [`WebhookFeed::edition`](kv_api::feeds::WebhookFeed::edition).
    pub edition: Revision,
    /// True if the record is from before the last [`Fork`]. Its consumer may have seen changes that this store lacks.
    pub is_inherited: bool,
    /// [`FeedRecord::complete_at`] by the last report, which may not be stored.
    complete_at: AtomicU64,
}

impl StoredFeed {
    /// Returns `None` for an unknown format: the oldest version let clients write any key.
    fn read(store: &Store, item: &ScanItem, forked_at: u64) -> Result<Option<Self>, StoreError> {
        let value = store.read(item, None)?.value;
        let revision = item.client_revision();
        Ok(FeedRecord::decode(&value).map(|record| Self {
            complete_at: record.complete_at.into(),
            record,
            revision,
            bytes: value.len(),
            edition: revision,
            is_inherited: item.revision < forked_at,
        }))
    }

    pub(super) fn has_gap(&self) -> bool {
        self.is_inherited || self.record.state == FeedState::Gap
    }

    pub(super) fn complete_at(&self) -> u64 {
        self.complete_at.load(Relaxed)
    }

    pub(super) fn note_complete_at(&self, time: u64) {
        self.complete_at.store(time, Relaxed);
    }

    pub(super) fn behind(&self, now: u64) -> Duration {
        Duration::from_secs(now.saturating_sub(self.complete_at()))
    }
}

pub(super) fn key_of(name: &str) -> Bytes {
    [FEED_PREFIX, name.as_bytes()].concat().into()
}

pub(super) fn has_records(store: &Arc<Store>) -> Result<bool, StoreError> {
    Ok(store.scan(ScanRange::prefix(FEED_PREFIX))?.next().transpose()?.is_some())
}

pub(super) fn read_all(store: &Arc<Store>) -> Result<FeedTable, StoreError> {
    let mut forked_at = 0;
    for fork in store.scan(ScanRange::prefix(Fork::KEY_PREFIX))? {
        forked_at = forked_at.max(fork?.revision);
    }
    let mut table = FeedTable::new();
    for item in store.scan(ScanRange::prefix(FEED_PREFIX))? {
        let item = item?;
        if let Some(Ok(name)) = item.key.strip_prefix(FEED_PREFIX).map(str::from_utf8)
            && let Some(feed) = StoredFeed::read(store, &item, forked_at)?
        {
            table.insert(name.into(), feed.into());
        }
    }
    Ok(table)
}

/// Reads records that this node has just written or deleted, so after each fork.
pub(super) fn read_written(
    store: &Store,
    names: &[String],
) -> Result<Vec<(String, Option<StoredFeed>)>, StoreError> {
    let read = |name: &String| {
        let forked_at = 0;
        let feed = store.find(&key_of(name))?.map(|item| StoredFeed::read(store, &item, forked_at));
        Ok((name.clone(), feed.transpose()?.flatten()))
    };
    names.iter().map(read).collect()
}
