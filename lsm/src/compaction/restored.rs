//! The versions that the repair of a table restores, and the origin of their values.
//!
//! A value that is still in a segment of this store gets its pointer back. Any other value comes from another replica: a short
//! one goes into the table, and a large one into a new segment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_manifest::Edit;
use kv_vlog::{Codec, Pointer, StoredValue, UploadId};
use parking_lot::Mutex;

use super::repair::ListedVersion;
use crate::cursor::Cursor;
use crate::error::StoreError;
use crate::extras::{StoredVersion, VersionExtras};
use crate::keeping::keys::RecordName;
use crate::key::{InternalValue, RESERVED_PREFIX, Seq, value_pointer};
use crate::memtable::Memtable;
use crate::parts::PartPointers;
use crate::store::import::values::ReceivedValues;
use crate::store::lost_records::{find_lost_records, records_of};
use crate::store::view::Table;
use crate::store::{ExportRecord, ExportValue, StoreInner};

/// Lost versions of one table.
#[derive(Debug)]
pub(super) struct RestoredVersions {
    /// Tombstones, and after [`RestoredVersions::complete`] all versions.
    memtable: Arc<Memtable>,
    /// Versions that are not in `memtable` yet, by key.
    listed: BTreeMap<Bytes, ListedVersion>,
    locations: BTreeMap<RecordName, Pointer>,
    /// Records that another replica must send, each with the key by which that replica finds it.
    missing: BTreeMap<RecordName, Bytes>,
    received: Mutex<ReceivedValues>,
    separate_bytes_min: u64,
}

impl RestoredVersions {
    /// Looks for the values of the `listed` versions among the references of their damaged table. The `deleted` keys get
    /// tombstones.
    pub(super) fn find(
        shared: &Arc<StoreInner>,
        table: &Table,
        listed: Vec<ListedVersion>,
        deleted: &[Bytes],
    ) -> Result<Self, StoreError> {
        let separate_bytes_min = shared.tree.options.separate_bytes_min;
        let mut wanted = BTreeSet::new();
        let mut missing = BTreeMap::new();
        for version in &listed {
            let own = version.record_name();
            if version.value.is_none() {
                let parts = version.parts.iter().flat_map(records_of);
                missing.extend(parts.chain([own]).map(|name| (name, version.key.clone())));
            } else if version.value_bytes >= separate_bytes_min {
                // The other replica has a higher threshold of separation.
                wanted.insert(own);
            }
        }
        wanted.extend(missing.keys().cloned());
        let mut locations = find_lost_records(shared, table, &wanted)?;
        let mut received = ReceivedValues::new(shared);
        // The system reads some of its keys from tables only, so these stay as the other replica has them.
        for version in listed.iter().filter(|version| !version.key.starts_with(RESERVED_PREFIX)) {
            let name = version.record_name();
            if let Some(value) = &version.value
                && wanted.contains(&name)
                && !locations.contains_key(&name)
            {
                let compression = &shared.tree.options.compression;
                let stored = StoredValue::expiring(&version.key, value.clone(), compression, version.expires);
                let at = received.add(&name.0, name.1, &stored)?;
                locations.insert(name, at);
            }
        }
        missing.retain(|name, _| !locations.contains_key(name));
        let memtable = Arc::new(Memtable::default());
        for key in deleted {
            memtable.insert(key, table.meta.seq_max, InternalValue::Tombstone);
        }
        Ok(Self {
            memtable,
            listed: listed.into_iter().map(|version| (version.key.clone(), version)).collect(),
            locations,
            missing,
            received: Mutex::new(received),
            separate_bytes_min,
        })
    }

    /// See [`TableRepair::without_value`](super::damage::TableRepair::without_value).
    pub(super) fn missing(&self) -> Vec<(Bytes, Seq)> {
        self.missing.iter().map(|((_, seq), owner)| (owner.clone(), *seq)).collect()
    }

    /// Adds a missing record.
    pub(super) fn add(&mut self, ExportRecord { key, seq, value }: ExportRecord) -> Result<(), StoreError> {
        let name = (key.clone(), seq);
        if !self.missing.contains_key(&name) {
            return Err(StoreError::Received("a value that was not lost".into()));
        }
        match value {
            ExportValue::Inline(value, _) | ExportValue::InlineWith(value, ..) => {
                self.set_inline(&name, value)?
            }
            ExportValue::Stored(stored)
            | ExportValue::StoredWith(stored, _)
            | ExportValue::Part(_, stored) => {
                stored.verify(&key).map_err(StoreError::Received)?;
                // A join needs its parts and their list in segments, however short they are.
                let is_joined = stored.codec == Codec::Parts || UploadId::of_key(&key).is_some();
                if is_joined || stored.value_bytes >= self.separate_bytes_min {
                    let at = self.received.get_mut().add(&key, seq, &stored)?;
                    self.locations.insert(name.clone(), at);
                } else {
                    self.set_inline(&name, stored.decode().map_err(StoreError::Received)?)?;
                }
            }
        }
        self.missing.remove(&name);
        Ok(())
    }

    fn set_inline(&mut self, name: &RecordName, value: Bytes) -> Result<(), StoreError> {
        let version = self.missing.get(name).and_then(|owner| self.listed.get_mut(owner));
        let version = version.filter(|version| version.parts.is_none());
        version.ok_or_else(|| StoreError::Received("a part comes as a short value".into()))?.value =
            Some(value);
        Ok(())
    }

    /// Makes the received values durable and readable, and the versions ready for [`RestoredVersions::cursor`].
    pub(super) fn complete(&mut self) -> Result<(), StoreError> {
        let incomplete = || StoreError::Invalid("values of lost versions are missing".into());
        for (key, version) in std::mem::take(&mut self.listed) {
            let name = version.record_name();
            let ListedVersion { seq, value_bytes, expires, value, parts, metadata, .. } = version;
            let value = match self.locations.get(&name) {
                Some(at) => InternalValue::Pointer(value_pointer(*at, value_bytes), expires),
                None => InternalValue::Inline(value.ok_or_else(incomplete)?, expires),
            };
            let locate = |list| {
                let pointers =
                    records_of(&list).filter_map(|name| self.locations.get(&name).copied()).collect();
                PartPointers::new(list, pointers).ok_or_else(incomplete)
            };
            let parts = parts.map(locate).transpose()?;
            self.memtable
                .insert_row(&key, StoredVersion { seq, value, extras: VersionExtras { parts, metadata } });
        }
        let received = self.received.get_mut();
        received.end_segment()?;
        received.publish()
    }

    pub(super) fn cursor(&self) -> impl Cursor + Send + use<> {
        self.memtable.cursor()
    }

    /// Returns the edits that add the new segments to the manifest. See [`ReceivedValues::keep`].
    pub(super) fn keep_segments(&self) -> Vec<Edit> {
        self.received.lock().keep()
    }
}
