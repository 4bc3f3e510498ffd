//! The record that shows whether a store is *closed*, which means that a node of it has ever had an access key in its settings.
//!
//! kv-replica writes the record, and `docs/dev/format/objects.md` describes it. Nodes, repairs and `kvadmin` must judge it
//! alike, so the rule is here.

use kv_vlog::{Op, OpValue, Payload, USER_PREFIX};

use crate::error::StoreError;
use crate::store::Store;

/// The history of the settings that have created users and buckets.
#[derive(Debug)]
pub struct SettingsHistory;

impl SettingsHistory {
    /// Key of the record.
    pub const KEY: &'static [u8] = USER_PREFIX;
    /// Record that a repair writes in place of a lost one. It names an access key that no user can have.
    pub const STAND_IN: &'static [u8] = b"\x40\x01\0\0\0\0\0\0";
    /// Key that is written before the first record.
    pub const FEATURE_KEY: &'static [u8] = b"\0kv/feature/provisioning";
    /// Start of a record that has only buckets.
    const WITHOUT_KEY: &'static [u8] = b"\x40\0\0\0";

    /// Returns true if this record closes its store. So does one of an unknown format.
    #[must_use]
    pub fn closes(record: &[u8]) -> bool {
        !record.starts_with(Self::WITHOUT_KEY)
    }

    /// Returns true if the store is closed, also by an entry that recovery has not applied. The filters of the tables keep
    /// damage in other keys from failing this for an open store.
    ///
    /// # Errors
    /// The record cannot be read.
    pub fn is_closed(store: &Store) -> Result<bool, StoreError> {
        let closes = |op: &Op| match op {
            Op::Put { key, value: OpValue::Full(value) } if key == Self::KEY => {
                !value.decode().is_ok_and(|record| !Self::closes(&record))
            }
            _ => false,
        };
        let is_in_log = (store.uncommitted.lock().iter())
            .any(|entry| matches!(&entry.payload, Payload::Ops(ops) if ops.iter().any(closes)));
        Ok(is_in_log || store.get(Self::KEY, None)?.is_some_and(|found| Self::closes(&found.value)))
    }
}
