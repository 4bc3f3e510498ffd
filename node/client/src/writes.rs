//! Batches, and calls that write keys.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use kv_api::{
    attributes::Attributes,
    cause::texts::UPLOAD_ENDED,
    kv::{Check, Expect, Revision, WriteReply},
    once::{AtomicWrite, Condition, KeyChange},
};

use crate::{
    CasOutcome, Client, Error, IntoBytes, Ttl,
    object::Header,
    once::Answered,
    routing::{GroupSearch, Sought},
    short_calls::SMALL_BYTES,
    values::Shortened,
};

/// Maximum number of conditions and operations that debug output shows.
const SHOWN_OPS: usize = 100;

/// An atomic write: if all checks hold, all operations take effect, in order; otherwise none.
///
/// ```
/// # use kv_client::Batch;
/// let pair = Batch::new().put("a", "1").put("b", "2");
/// // In a loop:
/// let mut many = Batch::new();
/// for number in 0..10 {
///     many.push_put(format!("key/{number}"), "value");
/// }
/// # assert_eq!((pair.ops_count(), many.ops_count()), (2, 10));
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Batch(pub(crate) AtomicWrite);

impl Batch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a batch from its message.
    #[doc(hidden)]
    pub fn from_write(write: AtomicWrite) -> Self {
        Self(write)
    }

    /// Adds a put.
    #[must_use]
    pub fn put<K, V>(mut self, key: impl IntoBytes<K>, value: impl IntoBytes<V>) -> Self {
        self.push_put(key, value);
        self
    }

    /// Adds a put of a key that expires; see [`Client::put_with_ttl`](crate::Client::put_with_ttl).
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use kv_client::{Batch, Expect};
    /// // A lock that expires if its holder dies. The client whose batch succeeds has the lock.
    /// let lock = Batch::new().check("lock", Expect::Absent).put_with_ttl("lock", "me", Duration::from_secs(30));
    /// # assert_eq!(lock.ops_count(), 2);
    /// ```
    #[must_use]
    pub fn put_with_ttl<K, V>(
        mut self,
        key: impl IntoBytes<K>,
        value: impl IntoBytes<V>,
        time: Duration,
    ) -> Self {
        self.push_put_with_ttl(key, value, time);
        self
    }

    /// Adds a delete.
    #[must_use]
    pub fn delete<F>(mut self, key: impl IntoBytes<F>) -> Self {
        self.push_delete(key);
        self
    }

    /// Adds a put that keeps the time to live of the key. The batch must have a [`check`](Self::check) of this key.
    #[must_use]
    pub fn put_keep_ttl<K, V>(self, key: impl IntoBytes<K>, value: impl IntoBytes<V>) -> Self {
        self.with(put(key, value, Ttl::Keep))
    }

    /// Adds to a counter: see [`Client::add`]. [`Client::commit_with_sums`] returns the new value.
    #[must_use]
    pub fn add(self, key: impl AsRef<[u8]>, summand: i64) -> Self {
        self.with(KeyChange::Add { key: Bytes::copy_from_slice(key.as_ref()), summand })
    }

    /// Adds the condition that the key does not exist, or that it has this revision.
    #[must_use]
    pub fn check<F>(mut self, key: impl IntoBytes<F>, expect: Expect) -> Self {
        self.0.conditions.push(Condition::Key(Check { key: key.into_bytes(), expect }));
        self
    }

    /// Gives attributes to the value of the put or upload that was added last. A put without them removes those of its key.
    /// They may have 8 KiB, and count as one operation. All nodes must run a version that knows them.
    ///
    /// ```
    /// # use kv_client::{Attributes, Batch, ContentHeader};
    /// let json = Attributes::new().with_header(ContentHeader::ContentType, "application/json");
    /// let batch = Batch::new().put("config", "{}").attributes(&json);
    /// # assert_eq!(batch.ops_count(), 2);
    /// ```
    #[must_use]
    pub fn attributes(self, attributes: &Attributes) -> Self {
        self.described(attributes.encode())
    }

    /// [`attributes`](Self::attributes) that are encoded.
    #[doc(hidden)]
    #[must_use]
    pub fn described(self, attributes: Bytes) -> Self {
        if attributes.is_empty() {
            return self;
        }
        let key = self.0.changes.last().map(|change| change.key().clone()).unwrap_or_default();
        self.with(KeyChange::Describe { key, attributes })
    }

    pub(crate) fn with(mut self, change: KeyChange) -> Self {
        self.0.changes.push(change);
        self
    }

    /// [`put`](Self::put) for loops.
    pub fn push_put<K, V>(&mut self, key: impl IntoBytes<K>, value: impl IntoBytes<V>) {
        self.0.changes.push(put(key, value, Ttl::Never));
    }

    /// [`put_with_ttl`](Self::put_with_ttl) for loops.
    pub fn push_put_with_ttl<K, V>(
        &mut self,
        key: impl IntoBytes<K>,
        value: impl IntoBytes<V>,
        time: Duration,
    ) {
        self.0.changes.push(put(key, value, time.into()));
    }

    /// [`delete`](Self::delete) for loops.
    pub fn push_delete<F>(&mut self, key: impl IntoBytes<F>) {
        self.0.changes.push(KeyChange::Delete { key: key.into_bytes() });
    }

    /// Returns the number of operations and conditions. [`Limits::batch_ops_max`](crate::Limits) limits it.
    pub fn ops_count(&self) -> u64 {
        self.0.ops_count()
    }

    /// Returns the number of bytes of keys and values. [`Limits::batch_bytes_max`](crate::Limits) limits it.
    pub fn payload_bytes(&self) -> u64 {
        self.0.payload_bytes()
    }

    /// Returns true if the batch is empty.
    pub fn is_empty(&self) -> bool {
        self.ops_count() == 0
    }
}

pub(crate) fn put<K, V>(key: impl IntoBytes<K>, value: impl IntoBytes<V>, ttl: Ttl) -> KeyChange {
    KeyChange::Put { key: key.into_bytes(), value: value.into_bytes(), ttl: ttl.into() }
}

pub(crate) fn upload_is_gone() -> Error {
    Error::Failed(UPLOAD_ENDED.into())
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let conditions = self.0.conditions.iter().map(|condition| match condition {
            Condition::Key(check) => format!("{:?}: {:?}", Shortened(&check.key), check.expect),
            other => format!("range from {:?}", Shortened(other.key())),
        });
        let changes = self.0.changes.iter().map(|change| match change {
            KeyChange::Put { key, value, .. } => format!("put {:?} {:?}", Shortened(key), Shortened(value)),
            KeyChange::Add { key, summand } => format!("add {:?} {summand}", Shortened(key)),
            KeyChange::Delete { key } => format!("delete {:?}", Shortened(key)),
            KeyChange::Describe { attributes, .. } => {
                format!("with {} bytes of attributes", attributes.len())
            }
            other => format!("put {:?} in parts", Shortened(other.key())),
        });
        f.debug_list().entries(conditions.chain(changes).take(SHOWN_OPS)).finish()
    }
}

impl Client {
    /// Sets a key. Returns its new revision.
    ///
    /// # Errors
    /// See [`Error`]; check [`may_have_happened`](Error::may_have_happened).
    pub async fn put<K, V>(
        &self,
        key: impl IntoBytes<K>,
        value: impl IntoBytes<V>,
    ) -> Result<Revision, Error> {
        self.commit(Batch::new().put(key, value)).await
    }

    /// Sets a key that expires after `time`, which is 1 second to 50 years. Linearizable reads may return the
    /// key for up to two seconds longer, [`stale`](Client::stale) reads for even longer. Returns the new
    /// revision.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// client.put_with_ttl("session/7", "ann", Duration::from_secs(3600)).await?;
    /// assert!(client.get("session/7").await?.unwrap().expires_at.is_some());
    /// # Ok(())
    /// # }
    /// ```
    /// Log time decides when a key has expired. It follows the clock of the leader, and never goes back.
    /// A later [`Client::put`] of the same key removes the time limit.
    ///
    /// # Errors
    /// See [`Error`]; check [`may_have_happened`](Error::may_have_happened).
    pub async fn put_with_ttl<K, V>(
        &self,
        key: impl IntoBytes<K>,
        value: impl IntoBytes<V>,
        time: Duration,
    ) -> Result<Revision, Error> {
        self.commit(Batch::new().put_with_ttl(key, value, time)).await
    }

    /// Deletes a key. Returns the revision of the deletion, also if the key did not exist. If an earlier
    /// version may have stored the value in parts, use [`delete_object`](Client::delete_object).
    ///
    /// # Errors
    /// See [`Error`]; check [`may_have_happened`](Error::may_have_happened).
    pub async fn delete<F>(&self, key: impl IntoBytes<F>) -> Result<Revision, Error> {
        self.commit(Batch::new().delete(key)).await
    }

    /// Adds to a counter, and returns its new value. The value of the key is a decimal number of 64 bits with a sign. A
    /// missing key counts as 0. The time to live of the key stays.
    ///
    /// ```no_run
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let visits = client.add("visits", 1).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] if the value is not an integer, or the sum overflows. [`Error::Failed`] while a node runs an older
    /// version. Otherwise see [`Client::put`].
    pub async fn add(&self, key: impl AsRef<[u8]>, summand: i64) -> Result<i64, Error> {
        let (_, sums) = self.commit_with_sums(Batch::new().add(key, summand)).await?;
        sums.first().copied().ok_or_else(|| Error::Unknown("the answer to an addition has no sum".into()))
    }

    /// Writes a batch: all operations or none. Returns the revision of the first one. A batch of conditions alone writes
    /// nothing, and returns the revision of the state in which they hold. An empty batch returns 0.
    ///
    /// # Errors
    /// [`Error::Refused`] if a condition does not hold. Otherwise see [`Client::put`] and [`Client::add`].
    pub async fn commit(&self, batch: Batch) -> Result<Revision, Error> {
        Ok(self.commit_with_sums(batch).await?.0)
    }

    /// [`commit`](Client::commit) that also returns the new value of each [`Batch::add`], in order.
    ///
    /// # Errors
    /// See [`Client::commit`].
    pub async fn commit_with_sums(&self, batch: Batch) -> Result<(Revision, Vec<i64>), Error> {
        let Answered { reply, sums, .. } = self.submit(&batch.0, None).await?;
        match reply {
            WriteReply::Done { revision } => Ok((revision, sums)),
            WriteReply::Refused { check, current } => {
                let key = batch.0.conditions.get(check as usize).map(|condition| condition.key().clone());
                Err(Error::Refused { key: key.unwrap_or_default(), current })
            }
        }
    }

    /// [`commit`](Client::commit) that returns a refusal as a result, not as an error.
    ///
    /// # Errors
    /// See [`Error`]; check [`may_have_happened`](Error::may_have_happened).
    pub async fn write(&self, batch: Batch) -> Result<WriteReply, Error> {
        Ok(self.submit(&batch.0, None).await?.reply)
    }

    /// Writes independent changes, which may be in several units, with one batch for each group. A batch with conditions, or
    /// with 65,535 operations for one group, needs one unit, as for [`commit`](Client::commit).
    ///
    /// # Errors
    /// See [`Client::commit`]. If some groups have written their changes, the error [says so](Error::may_have_happened).
    #[doc(hidden)]
    pub async fn commit_each(&self, batch: Batch) -> Result<(), Error> {
        if !batch.0.conditions.is_empty() || batch.0.changes.len() <= 1 {
            return self.commit(batch).await.map(drop);
        }
        let until = self.until_for(batch.payload_bytes());
        let (mut rest, mut search, mut has_effect) = (batch.0.changes, GroupSearch::new(until), false);
        loop {
            let mut shares = BTreeMap::new();
            // One map for all, so that the changes of a key stay together.
            let owner_of = self.router.owners();
            for change in rest.drain(..) {
                let owner = owner_of(change.key());
                shares.entry(owner.id()).or_insert((owner, AtomicWrite::default())).1.changes.push(change);
            }
            let writing = shares.into_values().map(|(owner, write)| async move {
                (self.router.write_each(&owner, &write, until).await, owner, write)
            });
            let (mut refuser, mut errors) = (None, Vec::new());
            for (answer, owner, write) in join_all(writing).await {
                match answer.and_then(|answered| check_changes(&write, answered)) {
                    Ok(_) => has_effect = true,
                    Err(error) if error.is_moved() => {
                        rest.extend(write.changes);
                        refuser = Some(owner);
                    }
                    Err(error) => errors.push(error),
                }
            }
            let round = match (errors.into_iter().max_by_key(Error::may_have_happened), refuser) {
                (Some(error), _) => Err(error),
                (None, Some(refuser)) => search.pause(&self.router, &refuser).await,
                (None, None) => return Ok(()),
            };
            let effect = "the keys of other groups were changed";
            round.map_err(|error| if has_effect { error.after_effect(effect) } else { error })?;
        }
    }

    /// Makes a write in the way that suits it. Only a condition can have refused it.
    pub(crate) async fn submit(&self, write: &AtomicWrite, turn: Option<u64>) -> Result<Answered, Error> {
        let until = self.until_for(write.payload_bytes());
        let placed;
        let _writing = match (&write.conditions[..], &write.changes[..]) {
            ([], []) => return Ok(Answered::done(0)),
            (_, []) => return Box::pin(self.router.verify(write, until)).await,
            // At some positions of a common batch, such content would count as the header of an object.
            ([], [KeyChange::Put { value, .. }]) if Header::of(value).is_some() => None,
            ([], [change]) if change.payload_bytes() <= SMALL_BYTES && !change.has_parts() => {
                placed = self.router.has_map().then(|| self.router.owner(Sought::Key(change.key())));
                let owner = placed.as_ref().unwrap_or(self.router.home());
                let prepare = || {
                    let (router, owner) = (Arc::clone(&self.router), Arc::clone(owner));
                    async move |common, until| {
                        router
                            .write_each(&owner, &common, until)
                            .await
                            .map(|written| (written.reply, written.sums))
                    }
                };
                let writing = owner.short_writes.enter();
                if let Some((revision, sum)) = writing.write(change, until, prepare).await? {
                    return Ok(Answered { sums: Vec::from_iter(sum), ..Answered::done(revision) });
                }
                Some(writing)
            }
            _ => None,
        };
        check_changes(write, Box::pin(self.router.write(write, turn, until)).await?)
    }

    /// Sets a key if `expect` holds for it. Keeps its time to live.
    ///
    /// # Errors
    /// See [`Error`]; check [`may_have_happened`](Error::may_have_happened).
    pub async fn compare_and_set<K, V>(
        &self,
        key: impl IntoBytes<K>,
        expect: Expect,
        value: impl IntoBytes<V>,
    ) -> Result<CasOutcome, Error> {
        self.compare_and_set_with_ttl(key, expect, value, Ttl::Keep).await
    }

    /// [`compare_and_set`](Client::compare_and_set) with another time to live: a [`Duration`], or [`Ttl::Never`].
    ///
    /// # Errors
    /// See [`Client::compare_and_set`].
    pub async fn compare_and_set_with_ttl<K, V>(
        &self,
        key: impl IntoBytes<K>,
        expect: Expect,
        value: impl IntoBytes<V>,
        ttl: impl Into<Ttl>,
    ) -> Result<CasOutcome, Error> {
        let key = key.into_bytes();
        Ok(self
            .write(Batch::new().check(key.clone(), expect).with(put(key, value, ttl.into())))
            .await?
            .into())
    }

    /// Deletes a key if `expect` holds for it.
    ///
    /// # Errors
    /// See [`Client::compare_and_set`].
    pub async fn compare_and_delete<F>(
        &self,
        key: impl IntoBytes<F>,
        expect: Expect,
    ) -> Result<CasOutcome, Error> {
        let key = key.into_bytes();
        Ok(self.write(Batch::new().check(key.clone(), expect).delete(key)).await?.into())
    }
}

/// Makes a refusal an error, unless a condition has caused it.
fn check_changes(write: &AtomicWrite, answered: Answered) -> Result<Answered, Error> {
    let WriteReply::Refused { check, .. } = answered.reply else { return Ok(answered) };
    let mut numbered = write.changes.iter().filter(|change| !matches!(change, KeyChange::Describe { .. }));
    match (check as usize).checked_sub(write.conditions.len()).map(|change| numbered.nth(change)) {
        None => Ok(answered),
        Some(Some(KeyChange::Add { key, summand })) => Err(cannot_add(key, *summand)),
        Some(_) if write.changes.iter().any(KeyChange::has_parts) => Err(upload_is_gone()),
        Some(_) => Err(Error::Unknown("a node refused a write for a condition that it does not have".into())),
    }
}

/// Returns the error of an addition that is impossible.
pub(crate) fn cannot_add(key: &Bytes, summand: i64) -> Error {
    Error::Invalid(format!(
        "cannot add {summand} to {:?}: its value is no whole number, or the sum needs more than 64 bits",
        Shortened(key)
    ))
}
