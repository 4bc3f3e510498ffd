//! Copies of the users. They change in the first group, and each group checks tokens by itself.

use kv_api::KvError;
use kv_api::system_keys::{RecordKind, USER_PREFIX};
use kv_vlog::Op;

use super::group::{OwnGroup, put};
use super::wire::{SharedUsers, hash_of};
use crate::catalog::Catalog;

impl SharedUsers {
    /// Reads the users of this group.
    pub(super) async fn of(group: &OwnGroup) -> Result<Self, KvError> {
        let reading = group.read(|store| {
            let catalog = Catalog::of(store);
            let records = catalog.records(&RecordKind::USERS)?.into_iter();
            let records = records.map(|(name, record)| (RecordKind::USERS.key(&name), record.value));
            Ok((catalog.snapshot().seq(), records.collect()))
        });
        let (seq, records) = reading.await?;
        Ok(Self { revision: group.state().map_or(seq, |state| state.revision_of(seq)), records })
    }

    pub(super) fn hash(&self) -> u64 {
        self.records.iter().fold(0, |hash, (key, value)| hash ^ hash_of(key, value))
    }

    /// Returns the operations that replace the users `before` by these.
    pub(super) fn replacing(self, before: &Self) -> Vec<Op> {
        let gone = before.records.iter().filter(|record| !self.records.contains(record));
        let mut ops: Vec<Op> = gone.map(|(key, _)| Op::Delete { key: key.clone() }).collect();
        let new = self
            .records
            .into_iter()
            .filter(|record| record.0.starts_with(USER_PREFIX) && !before.records.contains(record));
        ops.extend(new.map(|(key, value)| put(key, value)));
        ops
    }
}
