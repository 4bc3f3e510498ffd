//! Keeps the age of an object when it moves. Each group has a log time of its own, and lifecycle rules go by it.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_api::attributes::Attributes;
use kv_api::buckets::{BucketSettings, ObjectLabels, split_key};
use kv_lsm::ScanItem;
use kv_lsm::keeping::{VersionStamp, object_of};

use super::buckets::StoredBuckets;
use super::record::Reception;

/// Translates the log times of writes for the target of one move.
pub(super) struct MovedAges {
    reception: Reception,
    buckets_with_rules: BTreeSet<String>,
}

impl MovedAges {
    pub(super) fn new(reception: Reception, buckets: &StoredBuckets) -> Self {
        let has_rules =
            |record: &Bytes| BucketSettings::decode(record).is_ok_and(|it| !it.lifecycle.is_empty());
        let with_rules = buckets.settings().filter(|(_, record)| has_rules(record));
        Self { reception, buckets_with_rules: with_rules.map(|(name, _)| name.clone()).collect() }
    }

    /// Returns the stamp that a version has in the target.
    pub(super) fn translated(&self, stamp: VersionStamp) -> VersionStamp {
        VersionStamp { replaced_at: stamp.replaced_at.map(|time| self.reception.translate(time)), ..stamp }
    }

    /// Returns the attributes that a version has in the target.
    pub(super) fn attributes_of(&self, item: &ScanItem) -> Bytes {
        let encoded = item.attributes();
        let Some(written_at) = item.written_at() else { return encoded };
        let noted = ObjectLabels::of(&Attributes::decode(&encoded).unwrap_or_default()).log_time;
        let object = object_of(&item.key).unwrap_or_else(|| item.key.clone());
        let has_rules =
            split_key(&object).is_some_and(|(bucket, _)| self.buckets_with_rules.contains(bucket));
        let log_time = noted.or(has_rules.then_some(written_at)).map(|time| self.reception.translate(time));
        log_time.and_then(|time| ObjectLabels::with_log_time(&encoded, written_at, time)).unwrap_or(encoded)
    }
}
