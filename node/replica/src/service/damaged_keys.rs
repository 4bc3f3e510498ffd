//! Names the keys that the known damage of this node concerns.
//!
//! The list is made anew for each request, from the lost values of the store. So a key leaves it with its repair, its next
//! write or its delete. The cost does not depend on the size of the store.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_api::admin::{DamagedInterval, DamagedKeys, DamagedVersion};
use kv_lsm::heal::lists_all_lost_values;
use kv_lsm::keeping::{KeepRules, object_of};
use kv_lsm::{Store, damage_of_table};

use super::hidden_keys::hidden;
use crate::healing::losses::{kept_id, record_revisions, versions_of};

/// Maximum number of values and intervals in an answer.
const ENTRIES_MAX: usize = 1_000;
/// Length of the keys after which an answer gets no further entry, in bytes.
const KEY_BYTES_MAX: usize = 1 << 20;
/// Maximum number of versions that one request reads. Any number of them may share a damaged part.
const VERSIONS_MAX: usize = 1_000_000;
/// Maximum number of damaged tables that one request reads.
const TABLES_MAX: usize = 8;

/// Returns the damaged keys for a user with these prefixes; without any, all keys. Waits for the disk.
pub(super) fn list(store: &Store, prefixes: Vec<Bytes>) -> DamagedKeys {
    // Before the values are read: a search may end in between.
    let keys = DamagedKeys { is_complete: lists_all_lost_values(store), ..DamagedKeys::default() };
    let mut answer = BoundedKeys { prefixes, keys, key_bytes: 0 };
    answer.add_intervals(store);
    answer.add_values(store);
    answer.keys
}

/// An answer in the making.
struct BoundedKeys {
    prefixes: Vec<Bytes>,
    keys: DamagedKeys,
    key_bytes: usize,
}

impl BoundedKeys {
    fn add_values(&mut self, store: &Store) {
        let mut lost_by_object = BTreeMap::<Bytes, BTreeSet<u64>>::new();
        for lost in store.lost_values() {
            let object = object_of(&lost.owner).unwrap_or(lost.owner);
            lost_by_object.entry(object).or_default().insert(lost.revision);
        }
        let rules = KeepRules::of(store);
        let mut versions_left = VERSIONS_MAX;
        for (key, lost) in &lost_by_object {
            for version in versions_of(store, key) {
                let Some(version) = version.ok().filter(|_| versions_left > 0) else {
                    self.keys.is_complete = false;
                    break;
                };
                versions_left -= 1;
                if record_revisions(&version).any(|revision| lost.contains(&revision)) && self.admit(&[key]) {
                    self.keys.values.push(DamagedVersion {
                        key: key.clone(),
                        version: kept_id(&rules, &version),
                        is_current: version.key == *key,
                    });
                }
            }
        }
    }

    fn add_intervals(&mut self, store: &Store) {
        let tables = store.damaged_tables();
        self.keys.is_complete &= tables.len() <= TABLES_MAX;
        for (table, _) in tables.into_iter().take(TABLES_MAX) {
            let damage = damage_of_table(store, table);
            self.keys.is_complete &= damage.is_ok();
            for range in damage.into_iter().flatten().flat_map(|damage| damage.key_ranges()) {
                let [first, last] = [range.smallest, range.largest].map(Bytes::from);
                if self.admit(&[&first, &last]) {
                    self.keys.intervals.push(DamagedInterval { table, first, last });
                }
            }
        }
    }

    /// Returns true if the answer may get an entry with these stored keys. Otherwise notes why it lacks the entry.
    fn admit(&mut self, stored: &[&Bytes]) -> bool {
        if !stored.iter().all(|key| self.may_see(key)) {
            self.keys.withheld += 1;
            return false;
        }
        let entries = self.keys.values.len() + self.keys.intervals.len();
        let has_space = entries < ENTRIES_MAX && self.key_bytes < KEY_BYTES_MAX;
        self.keys.is_complete &= has_space;
        self.key_bytes += stored.iter().map(|key| key.len()).sum::<usize>();
        has_space
    }

    fn may_see(&self, stored: &Bytes) -> bool {
        let key = object_of(stored).unwrap_or_else(|| stored.clone());
        self.prefixes.is_empty()
            || hidden(&key).is_none() && self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }
}
