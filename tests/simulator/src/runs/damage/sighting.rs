//! The contents of one node at one revision, and their comparison with the model and with the other nodes.
//!
//! A sighting takes no simulated time, so no repair, snapshot or write can hide a difference meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_lsm::key::RESERVED_PREFIX;
use kv_lsm::{Expiry, LogTime, ScanRange, Snapshot, Store, StoreError, cold};
use kv_vfs::{Patience, is_bad_sector};
use parking_lot::Mutex;

use super::model::{KeyModel, KeyName, KeyVersions};
use crate::machine;

/// Seconds by which log time may round a time to live up.
const ROUNDING_S: u64 = 3;

/// Version of a key, as a node stores it.
struct SeenVersion {
    revision: u64,
    /// `None`: damaged.
    value: Option<Bytes>,
    attributes: Bytes,
    times: VersionTimes,
}

/// Times that the leader has given to a version. The model knows them only roughly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct VersionTimes {
    expires: Expiry,
    written_at: Option<u32>,
}

/// Times of each version, by revision, as the first node has shown them. Clones share them.
#[derive(Clone, Default)]
pub struct AgreedTimes(Arc<Mutex<BTreeMap<u64, VersionTimes>>>);

/// Contents of a node.
pub struct Sighting {
    /// The node and the occasion, for messages.
    what: String,
    revision: u64,
    log_time: LogTime,
    taken_at: Duration,
    /// Leaves out the keys that are damaged. `None`: the key does not exist.
    keys: Vec<(KeyName, Option<SeenVersion>)>,
}

impl Sighting {
    /// Reads all keys of a snapshot. Panics if one is damaged, unless `may_be_damaged`.
    pub fn take(what: String, store: &Store, snapshot: &Snapshot, may_be_damaged: bool) -> Self {
        let tolerate = |error: StoreError| {
            let is_lost = error.is_damage() || matches!(&error, StoreError::Io(why) if is_bad_sector(why));
            if !(may_be_damaged && is_lost) {
                panic!("{what}: a read has failed: {error}");
            }
        };
        let read = |name: KeyName| {
            let item = snapshot.find(&name.key()).map_err(tolerate).ok()?;
            let version = item.map(|item| SeenVersion {
                revision: item.revision,
                value: store.read_scanned(&item, None).map_err(tolerate).ok().map(|found| found.value),
                attributes: item.attributes(),
                times: VersionTimes { expires: item.slot.expires(), written_at: item.written_at() },
            });
            Some((name, version))
        };
        let keys: Vec<_> = cold::waiting(Patience::Client, || KeyName::all().filter_map(read).collect());
        let scanned = snapshot.scan(ScanRange::prefix("folder")).and_then(|scan| {
            let items = scan.map(|item| item.map(|item| (item.key, item.revision)));
            items.collect::<Result<BTreeSet<_>, _>>()
        });
        if let Ok(scanned) = scanned.map_err(tolerate) {
            for (name, version) in &keys {
                let listed =
                    scanned.iter().find(|(key, _)| *key == name.key()).map(|(_, revision)| *revision);
                let found = version.as_ref().map(|version| version.revision);
                assert_eq!(listed, found, "{what}: a scan and a lookup of {name:?} differ");
            }
        }
        Self { what, revision: snapshot.seq(), log_time: snapshot.time(), taken_at: machine::now(), keys }
    }

    /// Compares the keys with the model. Waits for the calls in progress, whose writes the node may have had already.
    pub async fn compare(self, model: KeyModel, agreed: AgreedTimes) {
        for (name, seen) in &self.keys {
            let mut folder = model.lock(*name).await;
            self.compare_key(*name, seen.as_ref(), folder.key(name.kind), &agreed);
        }
    }

    fn compare_key(
        &self,
        name: KeyName,
        seen: Option<&SeenVersion>,
        versions: &KeyVersions,
        agreed: &AgreedTimes,
    ) {
        let what = format!("{}, at {:?} and revision {}: {name:?}", self.what, self.taken_at, self.revision);
        let expected = versions.at(self.revision);
        if let (None, Some((revision, value))) = (seen, expected) {
            let may_have_expired =
                value.lifetime.is_some_and(|lifetime| lifetime.may_be_over_at(self.taken_at));
            let known = agreed.0.lock().get(&revision).copied();
            let has_expired = known.is_none_or(|times| times.expires.stored() <= self.log_time);
            assert!(may_have_expired && has_expired, "{what} has lost revision {revision}");
            return;
        }
        let revision = seen.map(|seen| seen.revision);
        assert_eq!(
            revision,
            expected.map(|(revision, _)| revision),
            "{what} has another revision than the model"
        );
        let Some((seen, (_, value))) = seen.zip(expected) else { return };
        if let Some(bytes) = &seen.value {
            let start = |bytes: &Bytes| bytes.slice(..bytes.len().min(20));
            assert!(*bytes == value.bytes, "{what} is {:?}, not {:?}", start(bytes), start(&value.bytes));
        }
        assert_eq!(seen.attributes, value.attributes.encode(), "{what} has other attributes than the model");
        let seconds_left = (seen.times.expires != Expiry::NEVER)
            .then(|| u64::from(seen.times.expires.stored().saturating_sub(self.log_time)));
        let seconds_max = value.lifetime.map(|lifetime| lifetime.ttl.as_secs() + ROUNDING_S);
        assert!(
            seconds_left.is_some() == seconds_max.is_some() && seconds_left <= seconds_max,
            "{what} expires in {seconds_left:?} s, but was written with {:?}",
            value.lifetime
        );
        let first = *agreed.0.lock().entry(seen.revision).or_insert(seen.times);
        assert_eq!(seen.times, first, "{what} has other times than in an earlier sighting");
    }
}

/// Returns the hidden keys of a store with their revisions: parts and records of unfinished uploads.
pub fn hidden_keys(store: &Store) -> Result<Vec<(Bytes, u64)>, StoreError> {
    let items = store.scan(ScanRange::prefix(RESERVED_PREFIX))?;
    items.map(|item| item.map(|item| (item.key, item.revision))).collect()
}
