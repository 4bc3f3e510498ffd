//! The bytes that one write adds to one bucket.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::once::KeyChange;
use kv_api::versions::VersionEdit;
use kv_lsm::{Store, StoreError};

use super::usage::QuotaBytes;
use crate::healing::losses::objects_with_losses;
use crate::service::call::ClientCall;

/// The changes of one write in one bucket with a quota.
#[derive(Default)]
pub(super) struct BucketWrite {
    has_versions: bool,
    /// All that the write stores, except the values of `repeated`.
    stored: QuotaBytes,
    /// Keys that get a further version with their present value.
    repeated: Vec<Bytes>,
    /// The part of `stored` that adds less if its key exists: its last new value or, with versions, a delete marker.
    in_place: BTreeMap<Bytes, QuotaBytes>,
    /// `stored` by key.
    by_key: BTreeMap<Bytes, QuotaBytes>,
}

impl BucketWrite {
    pub(super) fn new(has_versions: bool) -> Self {
        Self { has_versions, ..Self::default() }
    }

    pub(super) fn add(&mut self, change: &KeyChange, attribute_bytes: usize) {
        let key = change.key();
        let version =
            |values: usize| QuotaBytes { values: values as u64, keys: (key.len() + attribute_bytes) as u64 };
        let replaces = !self.has_versions;
        let (bytes, is_in_place) = match change {
            KeyChange::Put { value, .. } => (version(value.len()), replaces),
            // The shortest counter.
            KeyChange::Add { .. } => (version(1), replaces),
            KeyChange::Touch { .. } => {
                self.repeated.extend(self.has_versions.then(|| key.clone()));
                (version(0), replaces)
            }
            // The parts have counted since their upload.
            KeyChange::Join { .. } | KeyChange::JoinPieces { .. } | KeyChange::PutPartsOf { .. } => {
                (version(0), replaces)
            }
            KeyChange::PutPart { value, .. } => (QuotaBytes { values: value.len() as u64, keys: 0 }, false),
            KeyChange::Delete { .. } if self.has_versions => (version(0), true),
            // The first two bytes are the kind of the edit and the number of tags, so a removal of all tags adds nothing.
            KeyChange::EditVersion { edit: VersionEdit::Retag(edit), .. } => {
                (QuotaBytes { values: 0, keys: edit.len().saturating_sub(2) as u64 }, false)
            }
            _ => return,
        };
        self.stored += bytes;
        *self.by_key.entry(key.clone()).or_default() += bytes;
        if is_in_place {
            self.in_place.insert(key.clone(), bytes);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stored == QuotaBytes::default()
    }

    /// Returns all that the write stores.
    pub(super) async fn bytes(&mut self, call: &ClientCall) -> Result<QuotaBytes, KvError> {
        let keys = std::mem::take(&mut self.repeated);
        if !keys.is_empty() {
            let length_in = |store: &Store, key: &Bytes| Ok::<_, StoreError>(present(store, key)?.values);
            let sum = call.read_store(move |store| keys.iter().map(|key| length_in(store, key)).sum());
            self.stored += QuotaBytes { values: sum.await?, keys: 0 };
        }
        Ok(self.stored)
    }

    /// Returns the part of [`BucketWrite::bytes`] that only takes the place of something. It costs a lookup for each key.
    ///
    /// No key makes space for another: concurrent writes could all spend the same space. The marker of an existing object is
    /// free, so that its delete always works. Other markers would let deletes fill the disk.
    ///
    /// A mend adds nothing, but its parts look like those of any upload. So the writes to an object with a lost value are free
    /// for an administrator, who could also raise the quota.
    pub(super) async fn replaced_bytes(self, call: &ClientCall) -> Result<QuotaBytes, KvError> {
        let Self { mut in_place, by_key, .. } = self;
        let mut mended = QuotaBytes::default();
        if call.is_admin() {
            let lost = call.read_store(|store| Ok(objects_with_losses(store))).await?;
            in_place.retain(|key, _| !lost.contains(key));
            mended = by_key.into_iter().filter(|(key, _)| lost.contains(key)).map(|(_, bytes)| bytes).sum();
        }
        if in_place.is_empty() {
            return Ok(mended);
        }
        let replaced_in = |store: &Store, key: &Bytes, new: QuotaBytes| {
            let growth = new - present(store, key)?;
            Ok::<_, StoreError>(new - growth)
        };
        let replaced = call
            .read_store(move |store| in_place.iter().map(|(key, new)| replaced_in(store, key, *new)).sum());
        mended += replaced.await?;
        Ok(mended)
    }
}

/// Returns the lengths of the present version of a key.
fn present(store: &Store, key: &Bytes) -> Result<QuotaBytes, StoreError> {
    Ok(store.find(key)?.map_or_else(QuotaBytes::default, |item| QuotaBytes {
        values: item.slot.value_bytes(),
        keys: (key.len() + item.attributes().len()) as u64,
    }))
}
