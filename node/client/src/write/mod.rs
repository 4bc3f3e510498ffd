//! Calls that write keys.

mod batch;
pub(crate) mod conflicts;
pub(crate) mod deletes;
pub(crate) mod once;
pub(crate) mod sessions;
pub(crate) mod transaction;
mod update;
mod writer;

use std::time::Duration;

use bytes::Bytes;
use kv_api::kv::{Expect, Revision, WriteReply};

use crate::{CasOutcome, Client, Error, IntoBytes, Ttl, values::Shortened, write::once::Answered};

pub use batch::Batch;
pub(crate) use batch::{put, upload_is_gone};
pub(crate) use writer::BatchWriter;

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

    /// Deletes a key. Returns the revision of the deletion, also if the key did not exist.
    ///
    /// # Errors
    /// See [`Error`]; check [`may_have_happened`](Error::may_have_happened).
    pub async fn delete<F>(&self, key: impl IntoBytes<F>) -> Result<Revision, Error> {
        self.commit(Batch::new().delete(key)).await
    }

    /// Deletes a key, also if its value is an [object](crate::object) with parts under other keys. Returns the revision
    /// of the deletion. For all other values, [`delete`](Client::delete) does the same.
    ///
    /// # Errors
    /// See [`Client::delete`].
    #[doc(hidden)]
    pub async fn delete_object<F>(&self, key: impl IntoBytes<F>) -> Result<Revision, Error> {
        self.delete_value(key.into_bytes(), None).await
    }

    /// [`delete_object`](Client::delete_object) with a condition.
    ///
    /// # Errors
    /// See [`Client::commit`].
    #[doc(hidden)]
    pub async fn delete_value(&self, key: Bytes, expect: Option<Expect>) -> Result<Revision, Error> {
        let batch = expect.into_iter().fold(Batch::new(), |batch, expect| batch.check(key.clone(), expect));
        self.object_writer().commit_over_object(&key, batch.delete(key.clone()), |_| Expect::Absent).await
    }

    /// Adds to a counter, and returns its new value. The value of the key is a decimal number of 64 bits with a sign. A
    /// missing key counts as 0. The time to live of the key stays.
    ///
    /// The text of a counter has less than 32 bytes; white space around it is ignored.
    ///
    /// ```no_run
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let visits = client.add("visits", 1).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Invalid`] if the value is not an integer, or the sum overflows. Otherwise see [`Client::put`].
    pub async fn add(&self, key: impl AsRef<[u8]>, summand: i64) -> Result<i64, Error> {
        let (_, sums) = self.commit_with_sums(Batch::new().add(key, summand)).await?;
        sums.first().copied().ok_or_else(|| Error::Unknown("the answer to an addition has no sum".into()))
    }

    /// Writes a batch: all operations or none. Returns the revision of the first one. A batch of conditions alone writes
    /// nothing, and returns the revision of the state in which they hold. An empty batch returns 0.
    ///
    /// A batch of exactly 65,535 operations is not retried, and cannot add to a counter, check a scan or keep a time to live.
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
        let Answered { reply, sums, .. } = self.writer().submit(&batch.0, None).await?;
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
        Ok(self.writer().submit(&batch.0, None).await?.reply)
    }

    /// Writes independent changes, which may be in several units, with one batch for each group. A batch with conditions, or
    /// with 65,535 operations for one group, needs one unit, as for [`commit`](Client::commit).
    ///
    /// # Errors
    /// See [`Client::commit`]. If some groups have written their changes, the error [says so](Error::may_have_happened).
    #[doc(hidden)]
    pub async fn commit_each(&self, batch: Batch) -> Result<(), Error> {
        self.writer().commit_each(batch).await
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

/// Returns the error of an addition that is impossible.
pub(crate) fn cannot_add(key: &Bytes, summand: i64) -> Error {
    Error::invalid(format!(
        "cannot add {summand} to {:?}: its value is no whole number, or the sum needs more than 64 bits",
        Shortened(key)
    ))
}
