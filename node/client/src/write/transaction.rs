//! Transactions: reads become conditions of one write. If it is refused, the transaction runs again.

use std::{collections::BTreeMap, ops::Bound, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::{
    kv::{Item, Revision, WriteReply},
    limits::RANGE_KEYS_MAX,
    once::{AtomicWrite, Condition, KeyChange},
};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{
    Client, Error, IntoBytes, Scan, Ttl, Value,
    client::{NEWEST, NO_BYTES},
    object::{Header, object_of_part},
    write::{cannot_add, put},
};

/// Number of refusals after which a transaction asks for its turn.
const REFUSALS_BEFORE_TURN: u32 = 2;
/// Limit of the pause after the first refusal. It doubles with each further one.
const PAUSE_BASE: Duration = Duration::from_millis(1);
/// Number of times that the limit doubles.
const DOUBLINGS_MAX: u32 = 6;
/// Start of the keys of the system, which conditions on ranges do not count.
const RESERVED_PREFIX: &[u8] = b"\0kv/";
/// Length from which a node takes no value for a counter.
const COUNTER_BYTES_END: usize = 32;

/// Refusals of a call that reads, and then writes on condition of what it has read.
pub(crate) struct Conflicts<'a> {
    client: &'a Client,
    refusals: u32,
    turn: Option<u64>,
    /// Time after which a refusal ends the call; `None`: never.
    until: Option<Instant>,
}

impl<'a> Conflicts<'a> {
    /// Refusals end the call only if the program has set a deadline.
    pub(crate) fn new(client: &'a Client) -> Self {
        Self { client, refusals: 0, turn: None, until: client.deadline.map(|_| client.until()) }
    }

    /// Makes a write. If it is refused, returns `None` when it is time to read again.
    pub(crate) async fn submit(&mut self, write: &AtomicWrite) -> Result<Option<Revision>, Error> {
        let answered = self.client.writer().submit(write, self.turn).await?;
        if let WriteReply::Done { revision } = answered.reply {
            return Ok(Some(revision));
        }
        let jitter = &self.client.inner.jitter;
        // With a turn, the leader does the waiting.
        if self.turn.is_none() || !answered.had_session {
            let micros_max = (PAUSE_BASE.as_micros() as u64) << self.refusals.min(DOUBLINGS_MAX);
            sleep(Duration::from_micros(jitter.next() % micros_max)).await;
        }
        self.refusals = self.refusals.saturating_add(1);
        if self.refusals == REFUSALS_BEFORE_TURN {
            self.turn = Some(jitter.next());
        }
        // A slow call gets its turn even after the deadline.
        if self.until.is_some_and(|until| Instant::now() >= until) && self.refusals > REFUSALS_BEFORE_TURN + 1
        {
            let last = format!("other writes have changed what was read, {} times", self.refusals);
            return Err(Error::Deadline { may_have_happened: false, last: last.into() });
        }
        Ok(None)
    }

    /// Refusals end a transaction after the deadline of the client.
    pub(crate) fn of_transaction(client: &'a Client) -> Self {
        Self { until: Some(client.until()), ..Self::new(client) }
    }

    /// Begins a run of a transaction.
    pub(crate) fn begin(&self) -> Transaction {
        Transaction { client: self.client.linearizable(), log: Arc::default() }
    }

    /// Ends a run whose body has returned `error`, or none. Returns false if the body must run again.
    pub(crate) async fn end(&mut self, run: &Transaction, error: Option<&Error>) -> Result<bool, Error> {
        match error {
            // A verification would only wait as long again.
            Some(error) if error.is_unreachable() || matches!(error, Error::Deadline { .. }) => {
                return Ok(true);
            }
            Some(_) => run.discard(),
            None => {}
        }
        let write = run.finish().await?;
        // One read cannot contradict itself.
        let needs_nothing = write.changes.is_empty() && write.conditions.len() <= 1;
        Ok(needs_nothing || self.submit(&write).await?.is_some())
    }
}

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
    reads: BTreeMap<Bytes, Option<Value>>,
    ranges: Vec<Condition>,
    /// New value and time to live of each key; `None`: deleted.
    writes: BTreeMap<Bytes, Option<(Bytes, Ttl)>>,
}

impl Transaction {
    /// Reads a value. A second read of the key returns the same.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Value>, Error> {
        let key = Bytes::copy_from_slice(key.as_ref());
        let written = self.log.lock().writes.get(&key).cloned();
        let Some(written) = written else { return self.read(key).await };
        Ok(written.map(|(bytes, _)| Value {
            value_bytes: bytes.len() as u64,
            bytes,
            revision: 0,
            expires_at: None,
        }))
    }

    async fn read(&self, key: Bytes) -> Result<Option<Value>, Error> {
        if let Some(known) = self.log.lock().reads.get(&key) {
            return Ok(known.clone());
        }
        let found = self.client.get(key.clone()).await?;
        Ok(self.log.lock().reads.entry(key).or_insert(found).clone())
    }

    /// Reads up to 1,000 keys in order. The transaction runs again if a key in the part that was read is added, changed
    /// or deleted.
    ///
    /// Keys that the transaction has deleted count towards the 1,000, and the bounds may have 64 KiB together. Each node scans
    /// the part again before it applies the write.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there are more keys and the scan has no lower [limit](Scan::limit), if it is of a past
    /// revision or of several [units](crate#ranges), or if it meets an [object](crate#objects). Otherwise see [`Client::scan`].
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
                Some((value, _)) => items.insert(key.clone(), written_item(key, value, &scan)),
                None => items.remove(key),
            };
        }
        let mut items: Vec<Item> = items.into_values().collect();
        if scan.is_reverse {
            items.reverse();
        }
        items.truncate(usize::try_from(limit).unwrap_or(usize::MAX));
        items.iter().try_for_each(|item| scan.check_value(item))?;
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

    /// Sets a key with a time to live: a [`Duration`], or [`Ttl::Keep`].
    pub fn put_with_ttl<V>(&self, key: impl AsRef<[u8]>, value: impl IntoBytes<V>, ttl: impl Into<Ttl>) {
        let (key, writes) = (Bytes::copy_from_slice(key.as_ref()), &mut self.log.lock().writes);
        let ttl = match (ttl.into(), writes.get(&key)) {
            (Ttl::Keep, Some(earlier)) => earlier.as_ref().map_or(Ttl::Never, |(_, ttl)| *ttl),
            (ttl, _) => ttl,
        };
        writes.insert(key, Some((value.into_bytes(), ttl)));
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
        let writes = &mut self.log.lock().writes;
        let (value, ttl) = match writes.get(&key).cloned() {
            Some(Some((value, ttl))) => (Some(value), ttl),
            Some(None) => (None, Ttl::Never),
            None => (read, Ttl::Keep),
        };
        let sum =
            value.map_or(Some(0), |value| counter(&value)).and_then(|number| number.checked_add(summand));
        let sum = sum.ok_or_else(|| cannot_add(&key, summand))?;
        writes.insert(key, Some((sum.to_string().into(), ttl)));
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
    async fn finish(&self) -> Result<AtomicWrite, Error> {
        let writes = std::mem::take(&mut self.log.lock().writes);
        let mut changes = Vec::with_capacity(writes.len());
        for (key, written) in writes {
            // The leader takes the time to live from the revision in the condition.
            if matches!(written, Some((_, Ttl::Keep))) && !self.log.lock().reads.contains_key(&key) {
                let found = self.client.reader().get_stored(key.clone(), NO_BYTES, NEWEST).await?;
                self.log.lock().reads.entry(key.clone()).or_insert(found);
            }
            changes.push(match written {
                Some((value, ttl)) => put(key, value, ttl),
                None => KeyChange::Delete { key },
            });
        }
        let Accesses { reads, ranges, .. } = std::mem::take(&mut *self.log.lock());
        let unchanged = |(key, found): (Bytes, Option<Value>)| {
            Condition::unchanged(key, found.map(|found| found.revision))
        };
        Ok(AtomicWrite {
            conditions: ranges.into_iter().chain(reads.into_iter().map(unchanged)).collect(),
            changes,
        })
    }
}

impl Accesses {
    fn writes_in<'a>(
        &'a self,
        scan: &'a Scan,
    ) -> impl Iterator<Item = (&'a Bytes, &'a Option<(Bytes, Ttl)>)> {
        let from_start = self.writes.range::<Bytes, _>((Bound::Included(&scan.from), Bound::Unbounded));
        from_start.take_while(|(key, _)| scan.to.as_ref().is_none_or(|to| *key < to))
    }
}

/// Returns the number in a value, by the rule that nodes have for [`Client::add`].
fn counter(value: &[u8]) -> Option<i64> {
    str::from_utf8(value.trim_ascii()).ok()?.parse().ok().filter(|_| value.len() < COUNTER_BYTES_END)
}

/// Returns a key that the transaction has written, as the scan would return it.
fn written_item(key: &Bytes, value: &Bytes, scan: &Scan) -> Item {
    let value_bytes = value.len() as u64;
    let shown = value.slice(..scan.value_bytes_max.map_or(value_bytes, |max| max.min(value_bytes)) as usize);
    Item {
        key: key.clone(),
        revision: 0,
        value_bytes,
        value: (!scan.keys_only).then_some(shown),
        expires_at: None,
    }
}

impl std::fmt::Debug for Transaction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transaction").finish_non_exhaustive()
    }
}
