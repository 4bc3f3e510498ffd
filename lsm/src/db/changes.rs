//! Writes of an embedded database.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_vlog::{Expect, Expiry, Op};

use super::Db;
use super::batch::{BatchJoin, DbBatch, Durability, Lifetime, WriteBatch};
use super::target::{KeyTarget, foreign_handle};
use crate::error::StoreError;
use crate::input::{AsKey, IntoValue};
use crate::key::Seq;
use crate::key_space::KeyScope;
use crate::range::ScanRange;
use crate::read::item::Found;
use crate::read::iter::{Iter, IterOptions};
use crate::store::{WriteOutcome, visible_after};

/// Maximum number of keys that the deletion of a range deletes with one log entry.
const RANGE_KEYS_MAX: usize = 4096;
/// Total length of the deleted keys, in bytes, at which the deletion of a range begins a new log entry.
const RANGE_BYTES_MAX: usize = 1 << 20;

impl Db {
    /// Returns a handle whose writes have this durability, unless their batch names another one. The writes of a
    /// newly opened database have [`Durability::Sync`].
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// let fast = db.with_durability(kv_lsm::Durability::Written);
    /// fast.add("visits", 1)?; // survives a kill
    /// fast.sync()?; // now also a power loss
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn with_durability(&self, durability: Durability) -> Self {
        Self { durability, ..self.clone() }
    }

    /// Writes all changes of a [`Batch`](crate::Batch) or a [`WriteBatch`], or none. Returns the revision of the
    /// first change; later changes have higher ones. Without changes, returns the revision of the current state.
    ///
    /// ```
    /// use kv_lsm::{Batch, Expect, StoreError};
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// let batch = Batch::new().check("user/ann", Expect::Absent).put("user/ann", "1").put("mail/ann@a.org", "ann");
    /// db.commit(batch.clone())?;
    /// assert!(matches!(db.commit(batch), Err(StoreError::Refused { key, .. }) if key == "user/ann"));
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`StoreError::Refused`] if a condition does not hold.
    pub fn commit(&self, batch: impl Into<WriteBatch>) -> Result<u64, StoreError> {
        self.commit_batch(batch.into())
    }

    fn commit_batch(&self, batch: WriteBatch) -> Result<u64, StoreError> {
        let checked_keys = batch.checked_keys();
        match self.write(batch)? {
            WriteOutcome::Done { revision } => Ok(revision),
            WriteOutcome::Refused { check, current } => {
                let key = checked_keys.into_iter().nth(check as usize).unwrap_or_default();
                Err(StoreError::Refused { key, current })
            }
            WriteOutcome::Nothing => Ok(self.current_revision()),
        }
    }

    /// Writes a batch as [`Db::commit`] does, but a refusal is no error: examine the result if the batch has
    /// conditions.
    ///
    /// | batch | result |
    /// |---|---|
    /// | a condition does not hold | [`WriteOutcome::Refused`] |
    /// | only conditions, which hold | [`WriteOutcome::Nothing`] |
    /// | empty | [`WriteOutcome::Done`] with the revision of the current state |
    /// | any other | [`WriteOutcome::Done`] with the revision of the first change |
    pub fn write(&self, batch: WriteBatch) -> Result<WriteOutcome, StoreError> {
        self.while_open(|| {
            if batch.is_empty() {
                return Ok(WriteOutcome::Done { revision: self.current_revision() });
            }
            let durability = batch.requested_durability().unwrap_or(self.durability);
            let joins = batch.joins()?;
            let _key_spaces =
                (self.target.name.is_some() || batch.has_targets()).then(|| self.running.key_spaces.read());
            let ops = self.prepare(batch)?;
            if joins.is_empty() {
                self.writer.write(ops, durability)
            } else {
                self.write_joins(ops, &joins, durability)
            }
        })
    }

    /// Writes the operations of a batch that has uploads in parts.
    fn write_joins(
        &self,
        ops: Vec<Op>,
        joins: &[BatchJoin],
        durability: Durability,
    ) -> Result<WriteOutcome, StoreError> {
        // An entry that cannot be evaluated must not get into the log. Nor should one that is refused for its parts: a repair
        // that has lost a table takes such a join for done.
        for join in joins {
            if !self.store.has_parts(&join.key, join.parts.list())? {
                return Err(join.ended());
            }
        }
        let outcome = self.writer.write(ops, durability)?;
        if let WriteOutcome::Refused { check, .. } = outcome {
            let refusing = joins.iter().find(|join| join.number == check as usize);
            return refusing.map_or(Ok(outcome), |join| Err(join.ended()));
        }
        joins.iter().for_each(|join| join.parts.note_joined());
        Ok(outcome)
    }

    /// Returns the operations of a batch, when the log has space for them. If the batch has keys of a key space, the
    /// caller holds `Running::key_spaces` until they are applied.
    #[inline]
    pub(super) fn prepare(&self, batch: WriteBatch) -> Result<Vec<Op>, StoreError> {
        let scope_of = |target: Option<&KeyTarget>| self.scope_to_write(target.unwrap_or(&self.target));
        let ops = batch.into_ops(self.store.options(), || self.writer.log_time_now(), scope_of)?;
        // Fail before the append if the store is stopped, or if a condition cannot be evaluated. Otherwise the
        // next open would find the refused write in the log, and apply it.
        self.store.check()?;
        // The conditions come first.
        let is_check = |op: &&Op| matches!(op, Op::Check { .. });
        if ops.first().as_ref().is_some_and(is_check) {
            self.store.can_read(ops.iter().take_while(is_check).map(|op| &**op.key()))?;
        }
        self.store.log().wait_below_unsynced(self.store.options().waiting_bytes_max)?;
        Ok(ops)
    }

    #[inline(always)]
    pub(super) fn scope_to_write(&self, target: &KeyTarget) -> Result<KeyScope, StoreError> {
        if target.store.as_ptr() != Arc::as_ptr(&self.store) {
            return Err(foreign_handle());
        }
        let Some(name) = &target.name else { return Ok(self.unnamed_scope()) };
        let number = self.store.key_spaces().number_of(name);
        number.map(KeyScope::Named).ok_or_else(|| {
            StoreError::Invalid(format!(
                "the key space {name:?} was dropped; `Db::keyspace` creates it again"
            ))
        })
    }

    pub(super) fn current_revision(&self) -> u64 {
        self.store.applied().map_or(0, |at| visible_after(at.index))
    }

    /// Sets a key, and returns its revision.
    pub fn put<K, V>(&self, key: impl AsKey<K>, value: impl IntoValue<V>) -> Result<u64, StoreError> {
        let mut batch = WriteBatch::new();
        batch.put(key, value);
        self.commit_batch(batch)
    }

    /// Sets a key that expires, and returns its revision: see [`WriteBatch::put_with_ttl`].
    pub fn put_with_ttl<K, V>(
        &self,
        key: impl AsKey<K>,
        value: impl IntoValue<V>,
        time: Duration,
    ) -> Result<u64, StoreError> {
        let mut batch = WriteBatch::new();
        batch.put_with_ttl(key, value, time);
        self.commit_batch(batch)
    }

    /// Deletes a key, and returns the revision of the deletion.
    pub fn delete<K>(&self, key: impl AsKey<K>) -> Result<u64, StoreError> {
        let mut batch = WriteBatch::new();
        batch.delete(key);
        self.commit_batch(batch)
    }

    /// Sets a key if `expect` holds for it, and returns its new revision. The key keeps its time to live.
    ///
    /// ```
    /// use kv_lsm::{Expect, StoreError};
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// let revision = db.compare_and_set("lock", Expect::Absent, "me")?;
    /// let second = db.compare_and_set("lock", Expect::Absent, "you");
    /// assert!(matches!(second, Err(StoreError::Refused { current, .. }) if current == Some(revision)));
    /// db.compare_and_delete("lock", Expect::Revision(revision))?;
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`StoreError::Refused`] if `expect` does not hold.
    pub fn compare_and_set<K, V>(
        &self,
        key: impl AsKey<K>,
        expect: Expect,
        value: impl IntoValue<V>,
    ) -> Result<u64, StoreError> {
        self.commit_batch(self.batch_that_keeps_ttl(key.as_key(), expect, value.into_value())?)
    }

    /// Returns a batch that sets a key if `expect` holds, with the expiry of the expected revision.
    fn batch_that_keeps_ttl(
        &self,
        key: &[u8],
        expect: Expect,
        value: Bytes,
    ) -> Result<WriteBatch, StoreError> {
        // If the key has another revision than the expected one, the batch is refused, and its expiry has no effect.
        let current = if expect == Expect::Absent { None } else { self.find(key)? };
        let expires = current.map_or(Expiry::NEVER, |item| item.slot.expires());
        let mut batch = WriteBatch::new();
        batch.check(key, expect).change(None, key, Some((value, Lifetime::Until(expires))));
        Ok(batch)
    }

    /// Does the same as [`Db::compare_and_set`], but the key expires after `time`.
    pub fn compare_and_set_with_ttl<K, V>(
        &self,
        key: impl AsKey<K>,
        expect: Expect,
        value: impl IntoValue<V>,
        time: Duration,
    ) -> Result<u64, StoreError> {
        self.commit(DbBatch::new().check(key.as_key(), expect).put_with_ttl(key, value, time))
    }

    /// Deletes a key if `expect` holds for it, and returns the revision of the deletion.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if `expect` does not hold.
    pub fn compare_and_delete<K>(&self, key: impl AsKey<K>, expect: Expect) -> Result<u64, StoreError> {
        self.commit(DbBatch::new().check(key.as_key(), expect).delete(key))
    }

    /// Deletes a key, and returns its last value. If several callers do this at the same time, only one gets
    /// the value.
    pub fn get_and_delete<K>(&self, key: impl AsKey<K>) -> Result<Option<Found>, StoreError> {
        let key = key.as_key();
        loop {
            let Some(found) = self.get(key)? else { return Ok(None) };
            match self.compare_and_delete(key, Expect::Seq(found.revision)) {
                // Another caller has changed the key meanwhile: try again.
                Err(StoreError::Refused { .. }) => {}
                deleted => return deleted.map(|_| Some(found)),
            }
        }
    }

    /// Deletes the keys of a range that exist when the call begins, and returns their number. Durable on
    /// return.
    ///
    /// Not atomic: the keys are deleted in order, in atomic batches of up to 4,096 keys. A key that is
    /// written meanwhile may or may not exist afterwards. After an error or a crash, perhaps only the first keys
    /// of the range are deleted.
    pub fn delete_range(&self, range: ScanRange) -> Result<u64, StoreError> {
        // A key that is written during the call has a newer revision, and is skipped, unless a batch already
        // has it.
        let newest = self.store.applied().map(|at| visible_after(at.index));
        let (mut range, mut deleted) = (range, 0);
        loop {
            // A new iterator for each batch: an iterator keeps obsolete files from being deleted, and the
            // caller may delete keys because the disk is full.
            let mut keys =
                self.iter(IterOptions { range: range.clone(), fill_cache: false, ..IterOptions::default() });
            let Some((batch, count, last)) = next_deletes(&mut keys, newest)? else { break };
            drop(keys);
            self.commit_batch(batch)?;
            deleted += count;
            // Continue at the smallest key after `last`.
            range.from = [&last, &b"\0"[..]].concat().into();
        }
        self.sync()?;
        Ok(deleted)
    }

    /// Deletes all keys, and returns their number: see [`Db::delete_range`]. Key spaces keep theirs.
    pub fn clear(&self) -> Result<u64, StoreError> {
        self.delete_range(ScanRange::default())
    }
}

/// Returns a batch that deletes the next keys, as many as fit into one entry; their number; and the last of
/// them. Skips keys that are newer than `newest`. Returns `None` if there are no more keys.
fn next_deletes(
    keys: &mut Iter,
    newest: Option<Seq>,
) -> Result<Option<(WriteBatch, u64, Vec<u8>)>, StoreError> {
    let mut batch = WriteBatch::new();
    // The caller waits once, until all batches are durable.
    batch.durability(Durability::Batched);
    let (mut count, mut bytes, mut last) = (0, 0, Vec::new());
    while count < RANGE_KEYS_MAX && bytes < RANGE_BYTES_MAX && keys.next()? {
        if keys.revision() > newest {
            continue;
        }
        let key = keys.key().unwrap_or_default();
        (count, bytes) = (count + 1, bytes + key.len());
        batch.delete(key);
        last = key.to_vec();
    }
    Ok((count > 0).then_some((batch, count as u64, last)))
}
