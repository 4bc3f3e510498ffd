//! Transactions: reads from a snapshot, then one batch with a condition for each key that was read.
//!
//! The log has only checks, puts and deletes, as for any batch. The conditions notice that a key was changed or
//! deleted. The writer notices a new key in a range that was read, before the batch is in the log.

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_vlog::Expect;

use super::batch::{Lifetime, WriteBatch};
use super::target::key_to_write;
use super::{Db, own_writes};
use crate::error::{StoreError, quoted};
use crate::input::{AsKey, IntoValue, KeyBounds};
use crate::key_space::KeyScope;
use crate::range::ScanRange;
use crate::read::item::Found;
use crate::read::snapshot::Snapshot;
use crate::store::WriteOutcome;

/// Maximum number of keys of one scan. Other writes wait while the commit reads them again.
const SCAN_KEYS_MAX: usize = 1000;

/// Maximum number of refused attempts whose body has written through the database.
const OWN_REFUSALS_MAX: u32 = 32;

/// Reads and writes of one attempt of [`Db::transaction`].
///
/// Reads see one state of the database, and the earlier writes of the transaction. These have the revision 0.
#[derive(Debug)]
pub struct DbTransaction<'a> {
    /// One part for each key space that was used. Never empty.
    parts: &'a mut Vec<TransactionPart>,
    /// Position of the part that this value addresses.
    current: usize,
}

/// Reads and writes in one key space.
#[derive(Debug)]
struct TransactionPart {
    key_space: Db,
    snapshot: Snapshot,
    /// State of each key that was read from the snapshot.
    reads: BTreeMap<Bytes, Expect>,
    /// Ranges of which all keys were read.
    ranges: Vec<ScanRange>,
    /// Last write of each key; `None`: deleted.
    writes: BTreeMap<Bytes, Option<(Bytes, Lifetime)>>,
}

impl TransactionPart {
    fn new(key_space: &Db, snapshot: Snapshot) -> Self {
        Self {
            key_space: key_space.clone(),
            snapshot,
            reads: BTreeMap::new(),
            ranges: Vec::new(),
            writes: BTreeMap::new(),
        }
    }
}

impl Db {
    /// Runs `body`, then writes all its changes together, provided that nothing that it has read has changed.
    /// Otherwise runs `body` again. The result is as if the transaction had run alone (serializable).
    ///
    /// `body` should be short, and have no effects besides those on the transaction. If it fails, nothing is written.
    /// Any `Ok` commits.
    ///
    /// After three refusals, a transaction gets a turn in which no other transaction commits. Writes outside of
    /// transactions never wait. While they keep changing a key that `body` reads, it runs again and again.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// db.put("account/ann", "100")?;
    /// let is_paid = db.transaction(|t| {
    ///     if t.add("account/ann", -30)? < 0 {
    ///         t.discard();
    ///         return Ok(false);
    ///     }
    ///     t.add("account/bob", 30)?;
    ///     Ok(true)
    /// })?;
    /// assert!(is_paid && db.get("account/bob")?.unwrap().value == "30");
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// That of `body`, or of the write. [`StoreError::Invalid`] if the keys that were read and those that were
    /// written are more than 65,535 together. Also after 32 refused attempts in which `body` wrote through a handle of
    /// this database: such a write to a key that `body` reads would refuse it for ever.
    pub fn transaction<T>(
        &self,
        body: impl FnMut(&mut DbTransaction<'_>) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.run_transaction(body).map(|(result, _)| result)
    }

    /// Returns the result of `body`, and the revision of the first change.
    pub(super) fn run_transaction<T>(
        &self,
        mut body: impl FnMut(&mut DbTransaction<'_>) -> Result<T, StoreError>,
    ) -> Result<(T, u64), StoreError> {
        let (mut refusals, mut own_refusals) = (0, 0);
        while own_refusals < OWN_REFUSALS_MAX {
            let run = || {
                let snapshot = self.snapshot();
                let (seen, mut parts) = (snapshot.seq(), vec![TransactionPart::new(self, snapshot)]);
                let transaction = &mut DbTransaction { parts: &mut parts, current: 0 };
                let (result, has_written) = own_writes::watch(&self.store, || body(transaction));
                own_refusals += u32::from(has_written);
                Ok((result?, parts, seen))
            };
            let commit = |ran: Result<_, StoreError>| -> Result<_, StoreError> {
                let (result, parts, seen) = ran?;
                Ok(self.commit_parts(parts, seen)?.map(|revision| (result, revision)))
            };
            if let Some(committed) = self.running.turns.attempt(refusals, run, commit)? {
                return Ok(committed);
            }
            refusals = refusals.saturating_add(1);
        }
        Err(StoreError::Invalid(format!(
            "a transaction or an update was refused {refusals} times, and its body writes through a handle of the \
             database; make these writes a part of the transaction, or make them after it"
        )))
    }

    /// Returns the revision of the first change; `None` if something that was read has changed.
    /// `seen` is the revision of the state that was read.
    fn commit_parts(&self, parts: Vec<TransactionPart>, seen: u64) -> Result<Option<u64>, StoreError> {
        if parts.iter().all(|part| part.writes.is_empty()) {
            // All reads are from one state, so there is nothing to compare.
            return Ok(Some(seen));
        }
        // If a key space was cleared meanwhile, conditions and ranges get its new number, and so notice that.
        let _key_spaces = self.running.key_spaces.read();
        let (mut batch, mut stored_ranges) = (WriteBatch::new(), Vec::new());
        for TransactionPart { key_space, reads, ranges, writes, .. } in parts {
            let scope = key_space.key_scope(&self.store.shared.tree.view());
            for (key, expect) in reads {
                // The log takes no condition on a key that cannot exist, and an absent one needs none.
                match expect {
                    Expect::Absent if !can_exist(scope, &key) => {}
                    Expect::Seq(_) if scope == KeyScope::MISSING => return Ok(None),
                    _ => {
                        batch.condition(Some(key_space.target.clone()), &key, expect);
                    }
                }
            }
            for (key, value) in writes {
                batch.change(Some(key_space.target.clone()), &key, value);
            }
            stored_ranges.extend(ranges.into_iter().flat_map(|range| scope.stored_ranges(range)));
        }
        let outcome = self.while_open(|| {
            let ops = self.prepare(batch)?;
            if stored_ranges.is_empty() {
                return self.writer.write(ops, self.durability).map(Some);
            }
            self.writer.write_unless_set(ops, self.durability, &stored_ranges, seen)
        })?;
        Ok(match outcome {
            Some(WriteOutcome::Done { revision }) => Some(revision),
            _ => None,
        })
    }
}

/// Returns false for an empty, too long or hidden key, and for all keys of a dropped key space.
fn can_exist(scope: KeyScope, key: &Bytes) -> bool {
    let is_put = false;
    scope != KeyScope::MISSING && key_to_write(scope, key.clone(), is_put).is_ok()
}

impl DbTransaction<'_> {
    /// Returns the same transaction for the keys of a [`KeySpace`](crate::KeySpace); with the [`Db`] itself, for those
    /// outside of key spaces.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if the key space belongs to another database.
    pub fn keyspace(&mut self, key_space: &Db) -> Result<DbTransaction<'_>, StoreError> {
        let is_same = |part: &TransactionPart| {
            Arc::ptr_eq(&part.key_space.store, &key_space.store)
                && part.key_space.target.name == key_space.target.name
        };
        let current = self.parts.iter().position(is_same).unwrap_or(self.parts.len());
        if current == self.parts.len() {
            let snapshot = self.part().snapshot.keyspace(key_space)?;
            self.parts.push(TransactionPart::new(key_space, snapshot));
        }
        Ok(DbTransaction { parts: self.parts, current })
    }

    /// Returns the value of a key.
    pub fn get<K>(&mut self, key: impl AsKey<K>) -> Result<Option<Found>, StoreError> {
        let key = Bytes::copy_from_slice(key.as_key());
        if let Some(written) = self.part().writes.get(&key) {
            return Ok(written.as_ref().map(|written| self.as_found(written)));
        }
        let found = self.part().snapshot.get(&key, None)?;
        self.note_read(key, found.as_ref().map(|found| found.revision));
        Ok(found)
    }

    /// Returns true if the key exists. Does not read its value.
    pub fn contains_key<K>(&mut self, key: impl AsKey<K>) -> Result<bool, StoreError> {
        Ok(self.lifetime(key.as_key())?.is_some())
    }

    /// Returns the first `limit` keys of a range and their values, in order. The transaction runs again if one of
    /// them changes, or if a new key would have been among them.
    ///
    /// ```
    /// use kv_lsm::ScanRange;
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// db.put("queue/1", "wash")?;
    /// let job = db.transaction(|t| {
    ///     let Some((key, job)) = t.scan(ScanRange::prefix("queue/"), 1)?.pop() else { return Ok(None) };
    ///     t.delete(key);
    ///     Ok(Some(job.value))
    /// })?;
    /// assert_eq!(job.unwrap(), "wash");
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if `limit` is above 1,000.
    pub fn scan<K: AsRef<[u8]>>(
        &mut self,
        range: impl KeyBounds<K>,
        limit: usize,
    ) -> Result<Vec<(Bytes, Found)>, StoreError> {
        if limit > SCAN_KEYS_MAX {
            return Err(StoreError::Invalid(format!(
                "a scan in a transaction has the limit {limit}; at most {SCAN_KEYS_MAX} keys are allowed"
            )));
        }
        let mut range = ScanRange::between(range);
        let TransactionPart { snapshot, writes, .. } = self.part();
        let is_written =
            |entry: &Result<(Bytes, Found), _>| matches!(entry, Ok((key, _)) if writes.contains_key(key));
        let stored = snapshot.range(range.clone()).filter(|entry| !is_written(entry)).take(limit);
        let mut entries = stored.collect::<Result<Vec<_>, StoreError>>()?;
        let written = writes.range(range.from.clone()..).take_while(|(key, _)| range.contains(*key));
        let put = written.filter_map(|(key, value)| Some((key.clone(), self.as_found(value.as_ref()?))));
        entries.extend(put.take(limit));
        entries.sort_by(|(a, _), (b, _)| a.cmp(b));
        entries.truncate(limit);
        if entries.len() == limit {
            // The result does not depend on later keys.
            let Some((last, _)) = entries.last() else { return Ok(entries) };
            range = ScanRange::through(&range.from, last);
        }
        for (key, found) in &entries {
            if !self.part().writes.contains_key(key) {
                self.note_read(key.clone(), Some(found.revision));
            }
        }
        self.part_mut().ranges.push(range);
        Ok(entries)
    }

    /// Sets a key, which then does not expire.
    pub fn put<K, V>(&mut self, key: impl AsKey<K>, value: impl IntoValue<V>) {
        self.change(key.as_key(), Some((value.into_value(), Lifetime::FOREVER)));
    }

    /// Sets a key that expires `time` after the commit: see [`WriteBatch::put_with_ttl`].
    pub fn put_with_ttl<K, V>(&mut self, key: impl AsKey<K>, value: impl IntoValue<V>, time: Duration) {
        self.change(key.as_key(), Some((value.into_value(), Lifetime::For(time))));
    }

    /// Sets a key, which keeps its time to live. This counts as a read of the key.
    pub fn put_keep_ttl<K, V>(
        &mut self,
        key: impl AsKey<K>,
        value: impl IntoValue<V>,
    ) -> Result<(), StoreError> {
        let lifetime = self.lifetime(key.as_key())?.unwrap_or(Lifetime::FOREVER);
        self.change(key.as_key(), Some((value.into_value(), lifetime)));
        Ok(())
    }

    /// Adds `summand` to a counter, and returns the sum: see [`Db::add`].
    pub fn add<K>(&mut self, key: impl AsKey<K>, summand: i64) -> Result<i64, StoreError> {
        let key = key.as_key();
        let invalid =
            |why| StoreError::Invalid(format!("cannot add {summand} to the key {}: {why}", quoted(key)));
        let number = match self.get(key)? {
            None => 0,
            Some(Found { value, .. }) => crate::store::parse_counter(&value)
                .ok_or_else(|| invalid("its value is no decimal number of 64 bits"))?,
        };
        let sum = number.checked_add(summand).ok_or_else(|| invalid("the sum does not fit into 64 bits"))?;
        self.put_keep_ttl(key, sum.to_string())?;
        Ok(sum)
    }

    /// Deletes a key.
    pub fn delete<K>(&mut self, key: impl AsKey<K>) {
        self.change(key.as_key(), None);
    }

    /// Forgets all writes so far, in all key spaces.
    pub fn discard(&mut self) {
        self.parts.iter_mut().for_each(|part| part.writes.clear());
    }

    #[expect(clippy::indexing_slicing, reason = "`current` is the position of a part, and none is removed")]
    fn part(&self) -> &TransactionPart {
        &self.parts[self.current]
    }

    #[expect(clippy::indexing_slicing, reason = "as in `part`")]
    fn part_mut(&mut self) -> &mut TransactionPart {
        &mut self.parts[self.current]
    }

    fn change(&mut self, key: &[u8], value: Option<(Bytes, Lifetime)>) {
        self.part_mut().writes.insert(Bytes::copy_from_slice(key), value);
    }

    /// Reads a key without its value. Returns `None` if it does not exist.
    fn lifetime(&mut self, key: &[u8]) -> Result<Option<Lifetime>, StoreError> {
        let key = Bytes::copy_from_slice(key);
        if let Some(written) = self.part().writes.get(&key) {
            return Ok(written.as_ref().map(|(_, lifetime)| *lifetime));
        }
        let item = self.part().snapshot.find(&key)?;
        self.note_read(key, item.as_ref().map(|item| item.revision));
        Ok(item.map(|item| Lifetime::Until(item.slot.expires())))
    }

    /// `revision` is `None` if the key does not exist.
    fn note_read(&mut self, key: Bytes, revision: Option<u64>) {
        self.part_mut().reads.insert(key, revision.map_or(Expect::Absent, Expect::Seq));
    }

    /// Returns a write of this transaction as the result of a read.
    fn as_found(&self, (value, lifetime): &(Bytes, Lifetime)) -> Found {
        let expires = lifetime.expiry(|| self.part().key_space.writer.log_time_now());
        Found { value: value.clone(), revision: 0, value_bytes: value.len() as u64, expires }
    }
}
