//! Stages of a healing, with the same calls of the engine as `node/replica/src/healing` makes.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use kv_fixture::heal::heal_damaged;
use kv_lsm::cold::waiting;
use kv_lsm::{DamagedValue, ExportRecord, Store, StoreError, TableDamage, VerifiableFile};
use kv_vfs::Patience;

/// Work that other threads of a node do between two stages.
type Meanwhile<'a> = &'a dyn Fn() -> Result<(), StoreError>;

/// Damaged store, and an intact replica.
pub struct StoreHealer<'a> {
    pub store: &'a Arc<Store>,
    pub replica: &'a Store,
}

impl StoreHealer<'_> {
    /// Verifies all tables and segments, so that the store lists their damage.
    pub fn scrub(&self) -> Result<(), StoreError> {
        for file in self.store.files().into_iter().filter(|file| *file != VerifiableFile::Manifest) {
            if let Err(error) = self.store.verify_file(file)
                && !error.is_damage()
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Gives the store copies of the values that it has listed as lost.
    pub fn fetch_values(&self) -> Result<(), StoreError> {
        for lost in self.store.lost_values() {
            if let Some(copy) = self.fetch(&lost.owner, lost.revision)? {
                self.store.add_copy(&lost, copy)?;
            }
        }
        Ok(())
    }

    /// Writes the damaged files of values anew, as far as GC can take them.
    pub fn heal_files(&self) -> Result<(), StoreError> {
        heal_damaged(self.store, &|value| self.fetch(&value.owner, value.revision)).map(drop)
    }

    /// Heals the damaged files, and returns true if the replica has dropped one of their values, because it is overwritten.
    pub fn lacks_lost_value(&self) -> bool {
        let lacks_value = Cell::new(false);
        let source = |value: &DamagedValue| {
            let record = self.fetch(&value.owner, value.revision)?;
            lacks_value.update(|lacks| lacks || record.is_none());
            Ok(record)
        };
        heal_damaged(self.store, &source).is_ok() && lacks_value.get()
    }

    fn fetch(&self, key: &Bytes, revision: u64) -> Result<Option<ExportRecord>, StoreError> {
        waiting(Patience::Background, || self.replica.export().version(key, revision))
    }

    /// Writes the damaged tables anew, except those whose repair is delayed.
    pub fn repair_tables(&self, meanwhile: Meanwhile<'_>) -> Result<(), StoreError> {
        for damage in self.store.lost_versions()? {
            match self.repair_table(damage, meanwhile) {
                Err(StoreError::Cancelled(_)) => {}
                repaired => repaired?,
            }
        }
        Ok(())
    }

    fn repair_table(&self, damage: TableDamage, meanwhile: Meanwhile<'_>) -> Result<(), StoreError> {
        let mut lists = Vec::new();
        for range in damage.key_ranges() {
            lists.push(self.replica.list_versions(&range, usize::MAX)?);
            meanwhile()?;
        }
        let mut repair = self.store.plan_repair(damage, &lists)?;
        meanwhile()?;
        for (key, revision) in repair.without_value() {
            let copy = self.fetch(&key, revision)?;
            repair.add_value(
                copy.ok_or_else(|| StoreError::Cancelled("the replica has dropped a value".into()))?,
            )?;
        }
        self.store.repair_table(repair)
    }
}
