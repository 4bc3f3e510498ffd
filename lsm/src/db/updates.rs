//! Writes that depend on the current value of their key. Each is a transaction.

use std::time::Duration;

use super::Db;
use crate::error::StoreError;
use crate::input::{AsKey, IntoValue};
use crate::read::item::Found;

impl Db {
    /// Replaces a value by the result of `change`, which gets the current value, or `None` if the key does not
    /// exist. Calls `change` again if the key was written meanwhile. Returns the new revision.
    ///
    /// The key keeps its time to live. If it has expired, the new key never expires: see [`Db::update_with_ttl`].
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// db.put("name", "ann")?;
    /// db.update("name", |old| old.map_or(Vec::new(), |old| old.value.to_ascii_uppercase()))?;
    /// assert_eq!(db.get("name")?.unwrap().value, "ANN");
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn update<K, V, N: IntoValue<V>>(
        &self,
        key: impl AsKey<K>,
        mut change: impl FnMut(Option<&Found>) -> N,
    ) -> Result<u64, StoreError> {
        let key = key.as_key();
        let ((), revision) = self.run_transaction(|t| {
            let value = change(t.get(key)?.as_ref());
            t.put_keep_ttl(key, value)
        })?;
        Ok(revision)
    }

    /// Does the same as [`Db::update`], but the key expires after `time`.
    pub fn update_with_ttl<K, V, N: IntoValue<V>>(
        &self,
        key: impl AsKey<K>,
        time: Duration,
        mut change: impl FnMut(Option<&Found>) -> N,
    ) -> Result<u64, StoreError> {
        let key = key.as_key();
        let ((), revision) = self.run_transaction(|t| {
            let value = change(t.get(key)?.as_ref());
            t.put_with_ttl(key, value, time);
            Ok(())
        })?;
        Ok(revision)
    }

    /// Adds `summand` to a counter, and returns the sum. The value is a decimal number as text, such as `-12`; a key
    /// that does not exist counts as 0. The key keeps its time to live.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// assert_eq!([db.add("visits", 5)?, db.add("visits", -7)?], [5, -2]);
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if the value is no number, or if the sum does not fit into an `i64`.
    pub fn add<K>(&self, key: impl AsKey<K>, summand: i64) -> Result<i64, StoreError> {
        self.transaction(|t| t.add(key.as_key(), summand))
    }

    /// Makes a key expire after `time`, counted from now. Returns its new revision; `None` if it does not exist.
    ///
    /// Writes the value again, because the checksum of a value covers its expiry. The parts of a value from
    /// [`Db::put_from`] stay where they are.
    pub fn touch<K>(&self, key: impl AsKey<K>, time: Duration) -> Result<Option<u64>, StoreError> {
        let key = key.as_key();
        if let Some(revision) = self.touch_parts(key, time)? {
            return Ok(Some(revision));
        }
        let (exists, revision) = self.run_transaction(|t| {
            let Some(found) = t.get(key)? else { return Ok(false) };
            t.put_with_ttl(key, found.value, time);
            Ok(true)
        })?;
        Ok(exists.then_some(revision))
    }
}
