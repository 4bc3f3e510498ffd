//! Calls that read a key, and then write it.

use bytes::Bytes;
use futures::future::BoxFuture;
use kv_api::{
    kv::{Revision, WriteReply},
    once::{AtomicWrite, Condition, KeyChange},
};

use crate::{
    CasOutcome, Cause, Client, Error, IntoBytes, Ttl, Value, client::NEWEST, write::conflicts::Conflicts,
    write::put,
};

impl Client {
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
        KeyUpdate::new(self, key.into_bytes()).replace(ttl.into(), |found| change(found).into_bytes()).await
    }

    /// Gives a key a new time to live: a [`Duration`](std::time::Duration), or [`Ttl::Never`]. Returns the new revision;
    /// `None` if the key does not exist. The node writes the value again, because its record contains the expiry.
    /// The attributes and the ACL stay. The parts of a long value from [`put_stream`](Client::put_stream) are not read, and stay where they are.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the value is an [object](crate#objects). Otherwise see [`Client::compare_and_set`].
    pub async fn touch(&self, key: impl AsRef<[u8]>, ttl: impl Into<Ttl>) -> Result<Option<Revision>, Error> {
        KeyUpdate::new(self, Bytes::copy_from_slice(key.as_ref())).touch(ttl.into()).await
    }

    /// Touches a joined value, and optionally replaces its encoded attributes. Returns `None` if the value no longer has this
    /// revision, or is of another kind. Without attributes, the node also touches those.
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
        KeyUpdate::new(self, key.clone()).touch_parts(revision, ttl, attributes).await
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
        KeyUpdate::new(self, key.into_bytes()).set_if_equal(expected.as_ref(), value.into_bytes()).await
    }
}

/// A call that reads one key, and writes it on condition that it is unchanged. After a refusal, it reads again.
struct KeyUpdate<'a> {
    client: &'a Client,
    key: Bytes,
    conflicts: Conflicts,
}

impl<'a> KeyUpdate<'a> {
    fn new(client: &'a Client, key: Bytes) -> Self {
        Self { client, key, conflicts: Conflicts::new(client) }
    }

    async fn replace(
        mut self,
        ttl: Ttl,
        mut change: impl FnMut(Option<&Value>) -> Bytes,
    ) -> Result<Revision, Error> {
        loop {
            let found = self.client.get(self.key.clone()).await?;
            let write = replacement(&self.key, found.as_ref(), change(found.as_ref()), ttl);
            if let Some(revision) = self.conflicts.submit(&write).await? {
                return Ok(revision);
            }
        }
    }

    async fn set_if_equal(mut self, expected: &[u8], value: Bytes) -> Result<CasOutcome, Error> {
        loop {
            let Some(found) = self.client.get(self.key.clone()).await? else {
                return Ok(CasOutcome::Conflict { current: None });
            };
            if found.bytes != expected {
                return Ok(CasOutcome::Conflict { current: Some(found.revision) });
            }
            if let Some(revision) =
                self.conflicts.submit(&replacement(&self.key, Some(&found), value.clone(), Ttl::Keep)).await?
            {
                return Ok(CasOutcome::Done { revision });
            }
            // The key has changed, but perhaps to the same value: compare again.
        }
    }

    #[inline(never)]
    fn touch(mut self, ttl: Ttl) -> BoxFuture<'a, Result<Option<Revision>, Error>> {
        Box::pin(async move {
            let client = self.client.linearizable();
            let mut missed = None;
            while let Some((found, object)) = client.object_reader().look_up(&self.key, NEWEST).await? {
                if object.is_some() {
                    let why = "an earlier version has stored the value in parts: run `kvadmin compact` to give it a time to live";
                    return Err(Error::Invalid(why.into()));
                }
                match self.conflicts.submit(&touching(&self.key, found.revision, ttl)).await {
                    Ok(None) => {}
                    // A leader cannot copy a version that it has not applied. It has, once the log has refused the touch.
                    Err(error)
                        if error.cause() == Some(Cause::UploadEnded) && missed != Some(found.revision) =>
                    {
                        missed = Some(found.revision);
                    }
                    touched => return touched,
                }
            }
            Ok(None)
        })
    }

    #[inline(never)]
    fn touch_parts(
        &self,
        revision: Revision,
        ttl: Ttl,
        attributes: Option<Bytes>,
    ) -> BoxFuture<'_, Result<Option<Revision>, Error>> {
        Box::pin(async move {
            let mut write = touching(&self.key, revision, ttl);
            if let Some(attributes) = attributes {
                // Only a copy of an object onto itself replaces them.
                let (key, origin) = (self.key.clone(), kv_api::watch::PutOrigin::Copy);
                write.changes.push(KeyChange::Describe { key: key.clone(), attributes });
                write.changes.push(KeyChange::Origin { key, origin });
            }
            let written = self.client.router.write(&write, None, self.client.until()).await?;
            Ok(if let WriteReply::Done { revision } = written.reply { Some(revision) } else { None })
        })
    }
}

/// Returns the write that gives a key another time to live if it still has this revision.
fn touching(key: &Bytes, revision: Revision, ttl: Ttl) -> AtomicWrite {
    let unchanged = Condition::unchanged(key.clone(), Some(revision));
    AtomicWrite {
        conditions: vec![unchanged],
        changes: vec![KeyChange::Touch { key: key.clone(), ttl: ttl.into() }],
    }
}

/// Returns the write that sets a key if it is still as it was found.
fn replacement(key: &Bytes, found: Option<&Value>, value: Bytes, ttl: Ttl) -> AtomicWrite {
    let unchanged = Condition::unchanged(key.clone(), found.map(|found| found.revision));
    AtomicWrite { conditions: vec![unchanged], changes: vec![put(key.clone(), value, ttl)] }
}
