//! Calls that combine several requests, such as calls on many keys or on ranges.

use std::pin::pin;

use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use kv_api::{
    Limits,
    kv::{Revision, WriteReply},
    once::{AtomicWrite, Condition, KeyChange},
};

use crate::{
    Batch, CasOutcome, Client, Error, IntoBytes, Scan, Ttl, Value,
    client::{NEWEST, NO_BYTES},
    object::Object,
    short_calls::SMALL_BYTES,
    transaction::Conflicts,
    writes::put,
};

/// Maximum number of keys that one batch deletes.
pub(crate) const DELETES_MAX: u64 = 1000;

impl Client {
    /// Returns true if the key exists. Reads no value.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn exists<F>(&self, key: impl IntoBytes<F>) -> Result<bool, Error> {
        Ok(self.revision_of(&key.into_bytes()).await?.is_some())
    }

    /// Returns the revision of a key; `None` if it does not exist.
    pub(crate) async fn revision_of(&self, key: &Bytes) -> Result<Option<Revision>, Error> {
        Ok(self.get_stored(key.clone(), NO_BYTES, NEWEST).await?.map(|found| found.revision))
    }

    /// Counts keys: `client.count(Scan::prefix("user/"))`. Reads no value.
    ///
    /// # Errors
    /// See [`Client::scan`].
    pub async fn count(&self, scan: Scan) -> Result<u64, Error> {
        self.walk(scan.keys_only()).try_fold(0, async |count, _| Ok(count + 1)).await
    }

    /// Deletes the keys that begin with `prefix`, and returns their number. The deletion is not atomic: keys
    /// that are written meanwhile may stay. After an error, some keys may be deleted if it
    /// [says so](Error::may_have_happened).
    ///
    /// # Errors
    /// [`Error::Invalid`] if the prefix is empty, for instance from a variable that is not set: every key
    /// begins with it. To delete all keys, use [`delete_range`](Client::delete_range). Otherwise see
    /// [`Client::delete`].
    pub async fn delete_prefix<F>(&self, prefix: impl IntoBytes<F>) -> Result<u64, Error> {
        let prefix = prefix.into_bytes();
        if prefix.is_empty() {
            let why = "the prefix is empty, so every key begins with it; to delete all keys, use \
                       `delete_range(Scan::all())`";
            return Err(Error::Invalid(why.into()));
        }
        self.delete_range(Scan::prefix(prefix)).await
    }

    /// Deletes the keys of a range, and returns their number. The deletion is not atomic: see
    /// [`delete_prefix`](Client::delete_prefix).
    ///
    /// # Errors
    /// [`Error::Invalid`] if the range is that of a past revision, because its keys may have newer values.
    /// Otherwise see [`Client::delete`].
    pub async fn delete_range(&self, range: Scan) -> Result<u64, Error> {
        if range.is_past() {
            return Err(Error::Invalid("keys of a past revision cannot be deleted".into()));
        }
        self.delete_keys(self.walk(range.keys_only()).map_ok(|item| item.key)).await
    }

    /// Deletes keys, many in each batch, and returns their number.
    ///
    /// # Errors
    /// The first error of `keys`; otherwise see [`Client::delete`]. After the first batch, each error becomes one for which
    /// [`may_have_happened`](Error::may_have_happened) is true.
    pub async fn delete_keys(&self, keys: impl Stream<Item = Result<Bytes, Error>>) -> Result<u64, Error> {
        let (mut keys, mut batch, mut deleted) = (pin!(keys), Batch::new(), 0);
        let mut key = keys.try_next().await?;
        let limits = match &key {
            Some(first) => self.limits_for(first).await?,
            None => self.limits().await?,
        };
        let deleting = async {
            loop {
                let count = batch.ops_count();
                if !key.as_ref().is_some_and(|key| count < DELETES_MAX && has_room(&batch, key, &limits)) {
                    self.commit_each(std::mem::take(&mut batch)).await?;
                    deleted += count;
                }
                let Some(next) = key else { return Ok::<_, Error>(()) };
                batch.push_delete(next);
                key = keys.try_next().await?;
            }
        };
        match deleting.await {
            Err(error) if deleted > 0 => {
                Err(error.after_effect(&format!("keys deleted before that: {deleted}")))
            }
            ended => ended.map(|()| deleted),
        }
    }

    /// Replaces a value by the result of `change`, which gets the current value, or `None` if the key does
    /// not exist. Calls `change` again if another client has written the key meanwhile. Keeps the time
    /// to live. Returns the new revision. For a counter, [`add`](Client::add) is much faster.
    ///
    /// ```no_run
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let one_more = |value: Option<&kv_client::Value>| {
    ///     let count = value.and_then(|value| std::str::from_utf8(&value.bytes).ok()?.parse::<u64>().ok());
    ///     (count.unwrap_or(0) + 1).to_string()
    /// };
    /// client.update("visits", one_more).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`Client::compare_and_set`].
    pub async fn update<K, V, N: IntoBytes<V>>(
        &self,
        key: impl IntoBytes<K>,
        change: impl FnMut(Option<&Value>) -> N,
    ) -> Result<Revision, Error> {
        self.update_with_ttl(key, Ttl::Keep, change).await
    }

    /// [`update`](Client::update) with another time to live: a [`Duration`](std::time::Duration), or [`Ttl::Never`].
    ///
    /// # Errors
    /// See [`Client::compare_and_set`].
    pub async fn update_with_ttl<K, V, N: IntoBytes<V>>(
        &self,
        key: impl IntoBytes<K>,
        ttl: impl Into<Ttl>,
        mut change: impl FnMut(Option<&Value>) -> N,
    ) -> Result<Revision, Error> {
        let (key, ttl, mut conflicts) = (key.into_bytes(), ttl.into(), Conflicts::new(self));
        loop {
            let found = self.get(key.clone()).await?;
            let write = replacement(&key, found.as_ref(), change(found.as_ref()).into_bytes(), ttl);
            if let Some(revision) = conflicts.submit(&write).await? {
                return Ok(revision);
            }
        }
    }

    /// Gives a key a new time to live: a [`Duration`](std::time::Duration), or [`Ttl::Never`]. Returns the new revision;
    /// `None` if the key does not exist. Reads the value and writes it again, because its record contains the expiry.
    /// The attributes stay. The parts of a long value from [`put_stream`](Client::put_stream) are not read, and stay where they are.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the value is an [object](crate#objects). Otherwise see [`Client::compare_and_set`].
    pub async fn touch(&self, key: impl AsRef<[u8]>, ttl: impl Into<Ttl>) -> Result<Option<Revision>, Error> {
        let (key, ttl, mut conflicts) =
            (Bytes::copy_from_slice(key.as_ref()), ttl.into(), Conflicts::new(self));
        let reader = self.linearizable().raw();
        let short_bytes = SMALL_BYTES.min(self.limits_for(&key).await?.value_bytes_max.into());
        // A joined value needs no byte, and its first part may be in object storage.
        while let Some(head) = reader.get_if_short(&key).await? {
            if head.value_bytes > short_bytes {
                match self.touch_parts(&key, head.revision, ttl, None).await? {
                    Some(revision) => return Ok(Some(revision)),
                    None if reader.revision_of(&key).await? != Some(head.revision) => continue,
                    None => {}
                }
            }
            let is_whole = head.bytes.len() as u64 == head.value_bytes;
            let Some(found) = (if is_whole { Some(head) } else { reader.get(key.clone()).await? }) else {
                break;
            };
            if Object::behind(&reader, &key, NEWEST, &found).await?.is_some() {
                let why = "an earlier version has stored the value in parts: run `kvadmin compact` to give it a time to live";
                return Err(Error::Invalid(why.into()));
            }
            // If these belong to a newer version, the write is refused.
            let attributes =
                reader.stored_info(key.clone()).await?.map(|info| info.attributes).unwrap_or_default();
            let Batch(write) =
                Batch(replacement(&key, Some(&found), found.bytes.clone(), ttl)).described(attributes);
            if let Some(revision) = conflicts.submit(&write).await? {
                return Ok(Some(revision));
            }
        }
        Ok(None)
    }

    /// Touches a joined value, and optionally replaces its encoded attributes. Returns `None` if the value is of another
    /// kind, or no longer has this revision.
    ///
    /// # Errors
    /// See [`Client::put`].
    #[doc(hidden)]
    pub async fn touch_parts(
        &self,
        key: &Bytes,
        revision: Revision,
        ttl: Ttl,
        attributes: Option<Bytes>,
    ) -> Result<Option<Revision>, Error> {
        if !self.can_join_parts(key.clone()).await? {
            return Ok(None);
        }
        let conditions = vec![Condition::unchanged(key.clone(), Some(revision))];
        let mut write =
            AtomicWrite { conditions, changes: vec![KeyChange::Touch { key: key.clone(), ttl: ttl.into() }] };
        write
            .changes
            .extend(attributes.map(|attributes| KeyChange::Describe { key: key.clone(), attributes }));
        let written = self.router.write(&write, None, self.until()).await?;
        Ok(if let WriteReply::Done { revision } = written.reply { Some(revision) } else { None })
    }

    /// Sets a key if its value is `expected`. The client reads the value, compares it, and writes only if the
    /// key has not changed since; [`compare_and_set`](Client::compare_and_set) with a revision needs no read.
    /// Keeps the time to live.
    ///
    /// # Errors
    /// See [`Client::compare_and_set`].
    pub async fn compare_value_and_set<K, V>(
        &self,
        key: impl IntoBytes<K>,
        expected: impl AsRef<[u8]>,
        value: impl IntoBytes<V>,
    ) -> Result<CasOutcome, Error> {
        let (key, value, mut conflicts) = (key.into_bytes(), value.into_bytes(), Conflicts::new(self));
        loop {
            let Some(found) = self.get(key.clone()).await? else {
                return Ok(CasOutcome::Conflict { current: None });
            };
            if found.bytes != expected.as_ref() {
                return Ok(CasOutcome::Conflict { current: Some(found.revision) });
            }
            if let Some(revision) =
                conflicts.submit(&replacement(&key, Some(&found), value.clone(), Ttl::Keep)).await?
            {
                return Ok(CasOutcome::Done { revision });
            }
            // The key has changed, but perhaps to the same value: compare again.
        }
    }
}

/// Returns the write that sets a key if it is still as it was found.
fn replacement(key: &Bytes, found: Option<&Value>, value: Bytes, ttl: Ttl) -> AtomicWrite {
    let unchanged = Condition::unchanged(key.clone(), found.map(|found| found.revision));
    AtomicWrite { conditions: vec![unchanged], changes: vec![put(key.clone(), value, ttl)] }
}

/// Returns true if the batch has space for a delete of this key.
pub(crate) fn has_room(batch: &Batch, key: &[u8], limits: &Limits) -> bool {
    batch.ops_count() < u64::from(limits.batch_ops_max)
        && batch.payload_bytes() + key.len() as u64 <= u64::from(limits.batch_bytes_max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_room_up_to_its_limits() {
        let limits = Limits { batch_ops_max: 2, batch_bytes_max: 10, ..Limits::default() };
        // One operation with 5 bytes.
        let batch = Batch::new().delete("12345");
        assert!(has_room(&batch, b"12345", &limits));
        assert!(!has_room(&batch, b"123456", &limits));
        assert!(!has_room(&batch.delete("1"), b"", &limits));
    }
}
