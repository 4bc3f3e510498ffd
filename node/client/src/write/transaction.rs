//! Transactions: reads become conditions of one write. If it is refused, the transaction runs again.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::{
    kv::{Item, Revision},
    limits::RANGE_KEYS_MAX,
    once::{AtomicWrite, Condition, KeyChange},
};
use parking_lot::Mutex;

use crate::{
    Attributes, Client, Conflicts, Error, IntoBytes, KeyInfo, Scan, Ttl, Upload, Value,
    client::{NEWEST, NO_BYTES},
    object::{Header, object_of_part},
    values::Shortened,
    write::{cannot_add, put},
};

/// Start of the keys of the system, which conditions on ranges do not count.
const RESERVED_PREFIX: &[u8] = b"\0kv/";
/// Length from which a node takes no value for a counter.
const COUNTER_BYTES_END: usize = 32;

impl Client {
    /// Runs `body`, and then makes its writes, all or none, if nothing that it has read has changed. Otherwise runs it
    /// again.
    ///
    /// After two conflicts, transactions take turns on the key, for up to 100 ms each. Plain writes and read-only transactions
    /// do not take turns, so frequent puts can starve a slow transaction. Unlike this call, [`update`](Client::update),
    /// [`touch`](Client::touch) and [`compare_value_and_set`](Client::compare_value_and_set) retry conflicts beyond the default
    /// deadline, unless you have set your own.
    ///
    /// ```no_run
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let is_booked = client
    ///     .transaction(async |t| {
    ///         if t.get("seats/7").await?.is_some() {
    ///             return Ok(false);
    ///         }
    ///         t.put("seats/7", "ann");
    ///         t.add("seats-sold", 1).await?;
    ///         Ok(true)
    ///     })
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    /// One run can see keys of different times. Its result or error is then discarded. So `body` must have no other
    /// effects, and must neither panic nor loop if values contradict each other.
    ///
    /// # Errors
    /// The error of `body`; nothing is written then. [`Error::Deadline`] if conflicts go on after the deadline of the
    /// client. Otherwise see [`Client::commit`].
    pub async fn transaction<T, F: Future<Output = Result<T, Error>>>(
        &self,
        mut body: impl FnMut(Transaction) -> F,
    ) -> Result<T, Error> {
        let mut conflicts = Conflicts::of_transaction(self);
        loop {
            let run = conflicts.begin();
            let result = body(run.clone()).await;
            let error = result.as_ref().err();
            if conflicts.end(&run, error).await? {
                return result;
            }
        }
    }
}

/// One run of a [`Client::transaction`]. Clones share it. Reads see its own writes, with the revision 0 and no expiry.
#[derive(Clone)]
pub struct Transaction {
    client: Client,
    log: Arc<Mutex<Accesses>>,
}

/// Reads and writes of a transaction.
#[derive(Default)]
struct Accesses {
    /// Each revision with which a key was read. If a key has two, the commit is refused.
    revisions: BTreeSet<(Bytes, Option<Revision>)>,
    values: BTreeMap<Bytes, Option<Value>>,
    infos: BTreeMap<Bytes, Option<KeyInfo>>,
    ranges: Vec<Condition>,
    /// `None`: deleted.
    writes: BTreeMap<Bytes, Option<Written>>,
}

/// New value of a key.
#[derive(Clone)]
struct Written {
    content: WrittenContent,
    ttl: Ttl,
    attributes: Attributes,
}

#[derive(Clone)]
enum WrittenContent {
    Bytes(Bytes),
    Staged(Upload),
}

impl Written {
    fn value_bytes(&self) -> u64 {
        match &self.content {
            WrittenContent::Bytes(bytes) => bytes.len() as u64,
            WrittenContent::Staged(upload) => upload.len(),
        }
    }

    fn bytes(&self) -> Result<Bytes, Error> {
        match &self.content {
            WrittenContent::Bytes(bytes) => Ok(bytes.clone()),
            WrittenContent::Staged(upload) => Err(Error::invalid(format!(
                "a transaction cannot read the upload that it has put to {:?}: `info` returns its length",
                Shortened(upload.key())
            ))),
        }
    }

    /// Returns the key as this scan would return it.
    fn to_item(&self, key: &Bytes, scan: &Scan) -> Item {
        let value_bytes = self.value_bytes();
        let shown_bytes = scan.value_bytes_max.map_or(value_bytes, |max| max.min(value_bytes)) as usize;
        let value = self.bytes().ok().filter(|_| !scan.keys_only).map(|value| value.slice(..shown_bytes));
        Item { key: key.clone(), revision: 0, value_bytes, value, expires_at: None }
    }
}

impl Transaction {
    pub(super) fn new(client: Client) -> Self {
        Self { client, log: Arc::default() }
    }

    /// Reads a value. A second read of the key returns the same.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the transaction has [put an upload](Self::put_upload) to the key. Otherwise see [`Client::get`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Value>, Error> {
        let key = Bytes::copy_from_slice(key.as_ref());
        let written = self.log.lock().writes.get(&key).cloned();
        let Some(written) = written else { return self.read(key).await };
        let Some(written) = written else { return Ok(None) };
        Ok(Some(Value {
            bytes: written.bytes()?,
            value_bytes: written.value_bytes(),
            revision: 0,
            expires_at: None,
        }))
    }

    async fn read(&self, key: Bytes) -> Result<Option<Value>, Error> {
        if let Some(known) = self.log.lock().values.get(&key) {
            return Ok(known.clone());
        }
        let found = self.client.get(key.clone()).await?;
        let mut log = self.log.lock();
        log.revisions.insert((key.clone(), found.as_ref().map(|found| found.revision)));
        Ok(log.values.entry(key).or_insert(found).clone())
    }

    /// Returns length and attributes of a value, without reading it: see [`Client::info`]. As with [`get`](Self::get), the
    /// transaction runs again if the key changes.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn info(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyInfo>, Error> {
        let key = Bytes::copy_from_slice(key.as_ref());
        if let Some(known) = self.log.lock().known_info(&key) {
            return Ok(known);
        }
        let found = self.client.info(key.clone()).await?;
        let mut log = self.log.lock();
        log.revisions.insert((key.clone(), found.as_ref().map(|found| found.revision)));
        Ok(log.infos.entry(key).or_insert(found).clone())
    }

    /// Returns true if the key exists: see [`info`](Self::info).
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn exists(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        Ok(self.info(key).await?.is_some())
    }

    /// Reads up to 1,000 keys in order. The transaction runs again if a key in the part that was read is added, changed
    /// or deleted.
    ///
    /// Keys that the transaction has deleted count towards the 1,000, and the bounds may have 64 KiB together. Each node scans
    /// the part again before it applies the write.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there are more keys and the scan has no lower [limit](Scan::limit), if it is of a past
    /// revision or of several [units](crate#ranges), or if it asks for the value of an [object](crate#objects) or of an
    /// own [upload](Self::put_upload). Otherwise see [`Client::scan`].
    pub async fn scan(&self, mut scan: Scan) -> Result<Vec<Item>, Error> {
        if scan.is_past() {
            return Err(Error::Invalid("a transaction cannot read a past revision".into()));
        }
        let limit = scan.limit.unwrap_or(u64::MAX);
        if limit == 0 {
            return Ok(Vec::new());
        }
        let deletes = self.log.lock().writes_in(&scan).filter(|(_, written)| written.is_none()).count();
        let wanted = limit.saturating_add(deletes as u64).min(u64::from(RANGE_KEYS_MAX) + 1);
        // A long value is no error if the transaction has replaced it, or if it lies beyond the limit.
        let mut stored: Vec<Item> =
            self.client.scan(scan.clone().limit(wanted).omit_long_values()).try_collect().await?;
        // After the scan, which fetches the map if it touches a rule. No node verifies a transaction with one read.
        self.client.router.update_rules(&scan.from, self.client.until()).await?;
        self.client.router.check_one_unit(&scan.span())?;
        if stored.len() as u64 > u64::from(RANGE_KEYS_MAX) {
            return Err(Error::invalid(format!(
                "a scan in a transaction may read at most {RANGE_KEYS_MAX} keys, including the {deletes} of its range \
                 that the transaction has deleted: give it a lower limit"
            )));
        }
        if let Some(key) = self.first_object(&stored).await? {
            return Err(Error::invalid(format!(
                "the value of \"{}\" is stored in parts by an earlier version, so a transaction cannot scan it: run `kvadmin compact`",
                key.escape_ascii()
            )));
        }
        // Keys beyond the limit do not matter.
        match stored.last().filter(|_| stored.len() as u64 == wanted) {
            Some(last) if scan.is_reverse => scan.from = last.key.clone(),
            Some(last) => scan.to = Some([&*last.key, b"\0"].concat().into()),
            None => {}
        }
        stored.retain(|item| !item.key.starts_with(RESERVED_PREFIX));
        let (newest, keys) =
            (stored.iter().map(|item| item.revision).max().unwrap_or(0), stored.len() as u32);
        let mut log = self.log.lock();
        log.ranges.push(Condition::Range { from: scan.from.clone(), to: scan.to.clone(), newest, keys });
        let mut items: BTreeMap<Bytes, Item> =
            stored.into_iter().map(|item| (item.key.clone(), item)).collect();
        for (key, written) in log.writes_in(&scan) {
            match written {
                Some(written) => items.insert(key.clone(), written.to_item(key, &scan)),
                None => items.remove(key),
            };
        }
        let mut items: Vec<Item> = items.into_values().collect();
        if scan.is_reverse {
            items.reverse();
        }
        items.truncate(usize::try_from(limit).unwrap_or(usize::MAX));
        for item in &items {
            scan.check_value(item).or_else(|too_long| match log.writes.get(&item.key) {
                Some(Some(staged)) => staged.bytes().map(drop),
                _ => Err(too_long),
            })?;
        }
        Ok(items)
    }

    /// Returns the key of the first object whose header or part is among the items.
    async fn first_object(&self, items: &[Item]) -> Result<Option<Bytes>, Error> {
        for item in items {
            let is_like_header = item.value.as_deref().and_then(Header::of).is_some();
            let Some(key) = object_of_part(&item.key).or(is_like_header.then_some(&item.key)) else {
                continue;
            };
            let key = item.key.slice_ref(key);
            let object = self.client.object_reader().object_at(&key, NEWEST).await?;
            if object.is_some_and(|object| key == item.key || object.has_part(&item.key)) {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    /// Sets a key, without a time to live.
    pub fn put<V>(&self, key: impl AsRef<[u8]>, value: impl IntoBytes<V>) {
        self.put_with_ttl(key, value, Ttl::Never);
    }

    /// Sets a key with a time to live: a [`Duration`](std::time::Duration), or [`Ttl::Keep`].
    pub fn put_with_ttl<V>(&self, key: impl AsRef<[u8]>, value: impl IntoBytes<V>, ttl: impl Into<Ttl>) {
        let content = WrittenContent::Bytes(value.into_bytes());
        self.log.lock().put(Bytes::copy_from_slice(key.as_ref()), content, ttl.into());
    }

    /// Sets a key to staged content: see [`Batch::put_upload`](crate::Batch::put_upload). Stage it before the transaction, which
    /// may run several times.
    pub fn put_upload(&self, upload: Upload, ttl: impl Into<Ttl>) {
        self.log.lock().put(upload.key().clone(), WrittenContent::Staged(upload), ttl.into());
    }

    /// Gives attributes to the value that this transaction has put. A later write of the key removes them.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the transaction has not put the key.
    pub fn set_attributes(&self, key: impl AsRef<[u8]>, attributes: &Attributes) -> Result<(), Error> {
        let mut log = self.log.lock();
        let Some(Some(written)) = log.writes.get_mut(key.as_ref()) else {
            let key = Shortened(key.as_ref());
            return Err(Error::invalid(format!(
                "attributes are written with their value: put {key:?} first"
            )));
        };
        written.attributes = attributes.clone();
        Ok(())
    }

    /// Adds to a counter, and returns the sum: see [`Client::add`]. This reads the key, so the transaction runs again if
    /// another write changes it.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the value is not an integer, or the sum overflows. Otherwise see [`Client::get`].
    pub async fn add(&self, key: impl AsRef<[u8]>, summand: i64) -> Result<i64, Error> {
        let key = Bytes::copy_from_slice(key.as_ref());
        let read = self.get(&key).await?.map(|found| found.bytes);
        // A clone may have written the key during the read.
        let mut log = self.log.lock();
        let value = match log.writes.get(&key) {
            Some(written) => written.as_ref().map(Written::bytes).transpose()?,
            None => read,
        };
        let sum =
            value.map_or(Some(0), |value| counter(&value)).and_then(|number| number.checked_add(summand));
        let sum = sum.ok_or_else(|| cannot_add(&key, summand))?;
        log.put(key, WrittenContent::Bytes(sum.to_string().into()), Ttl::Keep);
        Ok(sum)
    }

    /// Deletes a key.
    pub fn delete(&self, key: impl AsRef<[u8]>) {
        self.log.lock().writes.insert(Bytes::copy_from_slice(key.as_ref()), None);
    }

    /// Forgets the writes so far.
    pub fn discard(&self) {
        self.log.lock().writes.clear();
    }

    /// Returns the write of the transaction.
    pub(super) async fn finish(&self) -> Result<AtomicWrite, Error> {
        let writes = std::mem::take(&mut self.log.lock().writes);
        let mut changes = Vec::with_capacity(writes.len());
        for (key, written) in writes {
            let Some(Written { content, ttl, attributes }) = written else {
                changes.push(KeyChange::Delete { key });
                continue;
            };
            // The leader takes the time to live from the revision in the condition.
            if ttl == Ttl::Keep && !self.log.lock().has_read(&key) {
                let found = self.client.reader().get_stored(key.clone(), NO_BYTES, NEWEST).await?;
                self.log.lock().revisions.insert((key.clone(), found.map(|found| found.revision)));
            }
            changes.push(match content {
                WrittenContent::Bytes(value) => put(key.clone(), value, ttl),
                WrittenContent::Staged(upload) => upload.into_change(ttl),
            });
            let attributes = attributes.encode();
            changes.extend((!attributes.is_empty()).then_some(KeyChange::Describe { key, attributes }));
        }
        let Accesses { revisions, ranges, .. } = std::mem::take(&mut *self.log.lock());
        let unchanged = revisions.into_iter().map(|(key, revision)| Condition::unchanged(key, revision));
        Ok(AtomicWrite { conditions: ranges.into_iter().chain(unchanged).collect(), changes })
    }
}

impl Accesses {
    fn put(&mut self, key: Bytes, content: WrittenContent, ttl: Ttl) {
        let ttl = match (ttl, self.writes.get(&key)) {
            (Ttl::Keep, Some(earlier)) => earlier.as_ref().map_or(Ttl::Never, |earlier| earlier.ttl),
            (ttl, _) => ttl,
        };
        self.writes.insert(key, Some(Written { content, ttl, attributes: Attributes::new() }));
    }

    fn has_read(&self, key: &Bytes) -> bool {
        self.values.contains_key(key) || self.infos.contains_key(key)
    }

    /// Returns the description of a key that the transaction has written, or has asked for before.
    fn known_info(&self, key: &Bytes) -> Option<Option<KeyInfo>> {
        let Some(written) = self.writes.get(key) else { return self.infos.get(key).cloned() };
        Some(written.as_ref().map(|written| KeyInfo {
            key: key.clone(),
            revision: 0,
            value_bytes: written.value_bytes(),
            expires_at: None,
            written_at: None,
            attributes: written.attributes.clone(),
        }))
    }

    fn writes_in<'a>(&'a self, scan: &'a Scan) -> impl Iterator<Item = (&'a Bytes, &'a Option<Written>)> {
        let from_start = self.writes.range::<Bytes, _>((Bound::Included(&scan.from), Bound::Unbounded));
        from_start.take_while(|(key, _)| scan.to.as_ref().is_none_or(|to| *key < to))
    }
}

/// Returns the number in a value, by the rule that nodes have for [`Client::add`].
fn counter(value: &[u8]) -> Option<i64> {
    str::from_utf8(value.trim_ascii()).ok()?.parse().ok().filter(|_| value.len() < COUNTER_BYTES_END)
}

impl std::fmt::Debug for Transaction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transaction").finish_non_exhaustive()
    }
}
