//! Reads the records of feeds from the store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use kv_api::feeds::{FeedRecord, FeedState};
use kv_api::kv::Revision;
use kv_api::system_keys::RecordKind;
use kv_lsm::{Store, StoreError};

use crate::catalog::{Catalog, StoredRecord};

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
    /// See [`StoredRecord::is_inherited`].
    pub is_inherited: bool,
    /// [`FeedRecord::complete_at`] by the last report, which may not be stored.
    complete_at: AtomicU64,
}

impl StoredFeed {
    /// Returns `None` for an unknown format.
    fn decode(StoredRecord { value, revision, is_inherited, .. }: StoredRecord) -> Option<Self> {
        FeedRecord::decode(&value).map(|record| Self {
            complete_at: record.complete_at.into(),
            record,
            revision,
            bytes: value.len(),
            edition: revision,
            is_inherited,
        })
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

pub(super) fn has_records(store: &Arc<Store>) -> Result<bool, StoreError> {
    Catalog::of(store).has_records(&RecordKind::FEEDS)
}

pub(super) fn read_all(store: &Arc<Store>) -> Result<FeedTable, StoreError> {
    let stored = Catalog::of(store).records(&RecordKind::FEEDS)?.into_iter();
    Ok(stored.filter_map(|(name, record)| Some((name, StoredFeed::decode(record)?.into()))).collect())
}

/// Reads records that this node has just written or deleted.
pub(super) fn read_written(
    store: &Arc<Store>,
    names: &[String],
) -> Result<Vec<(String, Option<StoredFeed>)>, StoreError> {
    let catalog = Catalog::of(store);
    let read = |name: &String| {
        Ok((name.clone(), catalog.record(&RecordKind::FEEDS, name)?.and_then(StoredFeed::decode)))
    };
    names.iter().map(read).collect()
}
