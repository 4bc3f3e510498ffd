//! Reads all keys of a store that may be damaged, and compares them with the model.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_lsm::cold::waiting;
use kv_lsm::{ScanRange, Snapshot, Store, StoreError};
use kv_vfs::Patience;
use kv_vlog::{LogTime, Op, Position};

use super::flip::is_lost;
use crate::coverage::Coverage;
use crate::node::model::Log;
use crate::node::{Contents, explain};

/// Returns the index after this position.
pub fn next_index(at: Option<Position>) -> u64 {
    at.map_or(0, |at| at.index + 1)
}

/// Reader of one state of a store.
pub struct KeyReader<'a> {
    pub store: &'a Store,
    pub snapshot: &'a Snapshot,
    /// True if a read may fail because of damage.
    pub may_fail: bool,
    pub coverage: &'a Coverage,
}

/// Result of a scan of all keys.
struct ScannedKeys {
    /// Sequence numbers by key.
    versions: BTreeMap<Bytes, u64>,
    /// Error that has ended the scan.
    error: Option<StoreError>,
}

impl KeyReader<'_> {
    /// Returns the keys that differ from the state after the entries below `next`, each with a description.
    pub fn differences(&self, log: &Log, next: u64) -> Vec<(Bytes, String)> {
        let expected = &log.replica(next).contents;
        let time = log.time(next);
        let scanned = self.scan(time);
        let ops = log.entries.iter().flat_map(|entry| entry.payload.ops());
        let keys: BTreeSet<&Bytes> = ops
            .filter(|op| op.is_change())
            .map(Op::key)
            .chain(scanned.versions.keys())
            .chain(expected.keys())
            .collect();
        let last_scanned = scanned.versions.keys().next_back();
        let mut differences = Vec::new();
        for key in keys {
            let expected: Contents =
                expected.get(key).map(|version| (key.clone(), version.clone())).into_iter().collect();
            let is_scanned = scanned.error.is_none() || Some(key) <= last_scanned;
            let in_scan = scanned.versions.get(key);
            let difference = match waiting(Patience::Client, || self.read(key, time)) {
                Ok(found) if found != expected => explain(&found, &expected).replace('\n', ""),
                Err(error) if !self.is_allowed(&error) => format!("{key:?} cannot be read: {error}"),
                _ if is_scanned && in_scan != expected.get(key).map(|(seq, ..)| seq) => {
                    format!("a scan has the version {in_scan:?} of {key:?}")
                }
                _ => continue,
            };
            differences.push((key.clone(), difference));
        }
        let failed_scan = scanned.error.filter(|error| !self.is_allowed(error));
        differences.extend(failed_scan.map(|error| (Bytes::new(), format!("a scan fails: {error}"))));
        differences
    }

    fn is_allowed(&self, error: &StoreError) -> bool {
        self.coverage.note("a failed read");
        self.may_fail && is_lost(error)
    }

    /// Returns contents with at most this key. The log time of a store that has lost its last entries is behind `time`.
    fn read(&self, key: &Bytes, time: LogTime) -> Result<Contents, StoreError> {
        let Some(item) = self.snapshot.find(key)?.filter(|item| !item.slot.expires().is_past(time)) else {
            return Ok(Contents::new());
        };
        let found = self.store.read(&item, None)?;
        Ok([(key.clone(), (found.revision, found.value, found.expires, item.metadata().clone()))].into())
    }

    fn scan(&self, time: LogTime) -> ScannedKeys {
        let mut versions = BTreeMap::new();
        let scanned = self.snapshot.scan(ScanRange::default()).and_then(|scan| {
            for item in scan {
                let item = item?;
                if !item.slot.expires().is_past(time) {
                    versions.insert(item.key, item.revision);
                }
            }
            Ok(())
        });
        ScannedKeys { versions, error: scanned.err() }
    }
}
