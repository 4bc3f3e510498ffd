//! Reads system records.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::kv::Revision;
use kv_api::system_keys::RecordKind;
use kv_lsm::{Fork, ScanItem, ScanRange, Seq, Snapshot, Store, StoreError};

/// A record as the store has it. Its value may have an unknown format: the oldest version let clients write any key.
#[derive(Debug)]
pub(crate) struct StoredRecord {
    pub value: Bytes,
    /// Revision for a condition on the record.
    pub revision: Revision,
    /// Place of its write in the log of this group.
    pub seq: Seq,
    /// True if the record is from before the last [`Fork`], and its kind does not survive that.
    pub is_inherited: bool,
}

#[cfg(test)]
impl StoredRecord {
    pub(crate) fn at(revision: Revision, value: Bytes) -> Self {
        Self { value, revision, seq: revision, is_inherited: false }
    }
}

/// Records of one kind, by name.
pub(crate) type StoredRecords = BTreeMap<String, StoredRecord>;

/// The system records as of one time. All reads may wait for the disk.
pub(crate) struct Catalog<'a> {
    store: &'a Store,
    snapshot: Snapshot,
}

impl<'a> Catalog<'a> {
    pub(crate) fn of(store: &'a Arc<Store>) -> Self {
        Self { store, snapshot: store.snapshot() }
    }

    /// Returns the state that is read.
    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Returns all records of a kind.
    pub(crate) fn records(&self, kind: &RecordKind) -> Result<StoredRecords, StoreError> {
        let own_from = self.first_own_seq(kind)?;
        let mut records = StoredRecords::new();
        for item in self.snapshot.scan(ScanRange::prefix(kind.prefix()))? {
            let item = item?;
            if let Some(name) = kind.name_in(&item.key) {
                records.insert(name.into(), self.read(&item, own_from)?);
            }
        }
        Ok(records)
    }

    /// Returns the records of a kind that describe this store, and whose format `decode` knows.
    pub(crate) fn decoded<R>(
        &self,
        kind: &RecordKind,
        decode: fn(&[u8]) -> Option<R>,
    ) -> Result<BTreeMap<String, R>, StoreError> {
        let own = self.records(kind)?.into_iter().filter(|(_, record)| !record.is_inherited);
        Ok(own.filter_map(|(name, record)| Some((name, decode(&record.value)?))).collect())
    }

    /// Returns the names of the records that describe the store from before a restore or a repair.
    pub(crate) fn inherited(&self, kind: &RecordKind) -> Result<Vec<String>, StoreError> {
        Ok(self
            .records(kind)?
            .into_iter()
            .filter(|(_, record)| record.is_inherited)
            .map(|(name, _)| name)
            .collect())
    }

    /// Returns one record.
    pub(crate) fn record(&self, kind: &RecordKind, name: &str) -> Result<Option<StoredRecord>, StoreError> {
        let Some(item) = self.snapshot.find(&kind.key(name))? else { return Ok(None) };
        self.read(&item, self.first_own_seq(kind)?).map(Some)
    }

    /// Returns true if there is any record of a kind. Reads no value.
    pub(crate) fn has_records(&self, kind: &RecordKind) -> Result<bool, StoreError> {
        Ok(self.snapshot.scan(ScanRange::prefix(kind.prefix()))?.next().transpose()?.is_some())
    }

    /// Returns the sequence number below which a record of this kind is inherited.
    fn first_own_seq(&self, kind: &RecordKind) -> Result<Seq, StoreError> {
        if kind.survives_restore() {
            return Ok(0);
        }
        let mut forks = self.snapshot.scan(ScanRange::prefix(Fork::KEY_PREFIX))?;
        forks.try_fold(0, |last, fork| Ok(fork?.revision.max(last)))
    }

    fn read(&self, item: &ScanItem, own_from: Seq) -> Result<StoredRecord, StoreError> {
        Ok(StoredRecord {
            value: self.store.read(item, None)?.value,
            revision: item.client_revision(),
            seq: item.revision,
            is_inherited: item.revision < own_from,
        })
    }
}
