//! Writes, replaces and deletes objects. One batch writes the new header at the object's key, and deletes the old parts.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use kv_api::{
    Limits,
    kv::{Expect, Item, Revision, WriteReply},
};

use super::parts::{
    ContentCrc, HEADER_BYTES, Header, PART_KEY_EXTRA_BYTES, Plan, part_key, part_prefix, upload_of_part,
};
use crate::{
    Batch, Client, Error, Scan,
    client::NEWEST,
    upload::content::{IN_FLIGHT_MAX, ValuePart},
    write::deletes::{DELETES_MAX, has_room},
};

/// Pause after an unknown outcome.
const PAUSE: Duration = Duration::from_millis(200);

/// Advice for parts that remain without a header.
const REMEDY: &str = "`kvadmin compact --unfinished-uploads` deletes them";

/// Maximum number of repeats of a write with unknown outcome.
const REPEATS: u32 = 10;

/// Writes of keys whose values may be objects.
#[derive(Clone, Copy)]
pub(crate) struct ObjectWriter<'a> {
    client: &'a Client,
}

impl<'a> ObjectWriter<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Self { client }
    }

    /// Stores parts of this length as an object, for a cluster that cannot join them.
    pub(crate) async fn put_object(
        self,
        key: &Bytes,
        parts: impl Stream<Item = Result<ValuePart, Error>>,
        part_bytes: u32,
    ) -> Result<Revision, Error> {
        let limits = self.client.limits_for(key).await?;
        let upload = rand::random();
        let object = ObjectKey { client: self.client, limits: &limits, key };
        let stored = parts.enumerate().map(|(number, content)| object.store(upload, number, content));
        let stored: Vec<StoredPart> = match stored.buffered(IN_FLIGHT_MAX).try_collect().await {
            Ok(stored) => stored,
            Err(error) => {
                if error.is_unreachable() || object.delete_parts(|other| other == upload).await.is_err() {
                    tracing::warn!(%error, "parts of an unfinished value may remain: {REMEDY}");
                }
                return Err(error);
            }
        };
        let total_bytes = stored.iter().map(|part| part.bytes).sum();
        let plan = Plan { total_bytes, part_bytes, parts: stored.len() as u32 };
        let collision =
            || Error::Failed("another writer stores the same key at the same time; try again".into());
        object.commit(upload, plan, stored).await?.ok_or_else(collision)
    }

    /// Commits a batch that puts or deletes `key`. If its value was an object, then deletes the parts. `version` returns
    /// the version that the key has after a batch with this revision.
    #[inline(never)]
    pub(crate) fn commit_over_object(
        self,
        key: &'a Bytes,
        batch: Batch,
        version: fn(Revision) -> Expect,
    ) -> BoxFuture<'a, Result<Revision, Error>> {
        Box::pin(async move {
            let parts = self.own_parts(key).await?;
            let revision = self.client.commit(batch).await?;
            // The write has happened, so a failure is no error.
            if let Err(error) = self.delete_listed_parts(key, version(revision), parts).await {
                tracing::warn!(%error, "parts of an old value remain: {REMEDY}");
            }
            Ok(revision)
        })
    }

    /// Returns the parts of the object of a key; none for any other value. Call this before the write that replaces the
    /// value, because only the header tells its parts from other keys. Fails only if the cluster does not answer.
    async fn own_parts(self, key: &Bytes) -> Result<Vec<Item>, Error> {
        let client = &self.client.linearizable();
        let limits = &self.client.limits_for(key).await?;
        let mut parts = match (ObjectKey { client, limits, key }).parts(|_| true).await {
            Err(error) if error.may_concern_one_call() => Vec::new(),
            parts => parts?,
        };
        if !parts.is_empty() {
            let object = client.object_reader().object_at(key, NEWEST).await?;
            parts.retain(|part| object.as_ref().is_some_and(|object| object.has_part(&part.key)));
        }
        Ok(parts)
    }

    /// Deletes parts while their key has this version. Without this condition, an object that another writer has just
    /// completed could lose its parts.
    #[inline(never)]
    pub(super) fn delete_listed_parts(
        self,
        key: &'a Bytes,
        version: Expect,
        parts: Vec<Item>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if parts.is_empty() {
                return Ok(());
            }
            let limits = &self.client.limits_for(key).await?;
            let (mut parts, mut is_first) = (parts.into_iter().map(|part| part.key).peekable(), true);
            while let Some(first) = parts.next() {
                let mut batch = Batch::new().check(key.clone(), version).delete(first);
                while let Some(part) =
                    parts.next_if(|part| has_room(&batch, part, limits) && batch.ops_count() < DELETES_MAX)
                {
                    batch.push_delete(part);
                }
                match self.client.write(batch).await {
                    Ok(WriteReply::Done { .. }) => is_first = false,
                    Ok(WriteReply::Refused { .. }) => break,
                    Err(error) if is_first => return Err(error),
                    Err(error) => return Err(error.after_effect("some parts are deleted")),
                }
            }
            Ok(())
        })
    }
}

/// The key of an object, with the client and the limits for calls on it.
#[derive(Clone, Copy, Debug)]
pub struct ObjectKey<'a> {
    /// Client of the cluster.
    pub client: &'a Client,
    /// Limits of the cluster.
    pub limits: &'a Limits,
    /// The key.
    pub key: &'a Bytes,
}

/// A stored part, with the data that [`ObjectKey::commit`] needs.
#[derive(Clone, Debug)]
pub struct StoredPart {
    /// Key of the part.
    pub key: Bytes,
    /// Revision of its write.
    pub revision: Revision,
    /// CRC-32 of the content.
    pub crc: u32,
    /// Length of the content.
    pub bytes: u64,
}

impl ObjectKey<'_> {
    /// Returns the maximum number of parts: one batch must hold the header and a condition for each part.
    pub fn parts_max(&self) -> u32 {
        let Limits { batch_bytes_max, batch_ops_max, .. } = self.limits;
        let header_bytes = self.key.len() + HEADER_BYTES;
        let check_bytes = self.key.len() + PART_KEY_EXTRA_BYTES;
        let by_bytes = (*batch_bytes_max as usize).saturating_sub(header_bytes) / check_bytes;
        batch_ops_max.saturating_sub(1).min(u32::try_from(by_bytes).unwrap_or(u32::MAX))
    }

    async fn store(
        &self,
        upload: u64,
        number: usize,
        content: Result<ValuePart, Error>,
    ) -> Result<StoredPart, Error> {
        let (ValuePart { bytes: content, reservation: _reservation, .. }, parts_max) =
            (content?, self.parts_max());
        let Some(number) = u32::try_from(number).ok().filter(|number| *number < parts_max) else {
            return Err(Error::failed(format!(
                "the content has more than {parts_max} parts, the maximum for this key: use a shorter key"
            )));
        };
        let key = Bytes::from(part_key(self.key, upload, number));
        let (crc, bytes) = (crc32fast::hash(&content), content.len() as u64);
        // Nobody else writes this key, so the put can be repeated.
        match self.write(Batch::new().put(key.clone(), content)).await? {
            WriteReply::Done { revision } => Ok(StoredPart { key, revision, crc, bytes }),
            WriteReply::Refused { .. } => {
                Err(Error::Unknown("a node refused a write without conditions".into()))
            }
        }
    }

    /// Returns the stored parts of the uploads that `is_wanted` accepts, without their content.
    ///
    /// # Errors
    /// See [`Client::scan`].
    pub async fn parts(&self, is_wanted: impl Fn(u64) -> bool) -> Result<Vec<Item>, Error> {
        // The keys of the parts would be too long, so there are none.
        if self.key.len() + PART_KEY_EXTRA_BYTES > self.limits.key_bytes_max as usize {
            return Ok(Vec::new());
        }
        let parts = self.client.walk(Scan::prefix(part_prefix(self.key)).keys_only());
        let wanted = |item: &Item| std::future::ready(upload_of_part(&item.key).is_some_and(&is_wanted));
        parts.try_filter(wanted).try_collect().await
    }

    /// Makes these stored parts the value of the key, by writing their header. Returns the new revision of
    /// the key; `None` if a part was deleted or overwritten meanwhile.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn commit(
        &self,
        upload: u64,
        plan: Plan,
        stored: Vec<StoredPart>,
    ) -> Result<Option<Revision>, Error> {
        let kept: BTreeSet<Bytes> = stored.iter().map(|part| part.key.clone()).collect();
        let (mut crc, mut batch) = (ContentCrc::default(), Batch::new());
        for part in stored {
            crc.add(part.crc, part.bytes);
            batch = batch.check(part.key, Expect::Revision(part.revision));
        }
        batch.push_put(self.key.clone(), Header { upload, plan, content_crc: crc.finish() }.encode());
        // Parts of this upload can be old, too: before an interruption, it may have stored more parts than
        // the content has now.
        let all_uploads = |_| true;
        let mut old = self.parts(all_uploads).await?;
        old.retain(|part| !kept.contains(&part.key));
        self.replace(batch, old).await
    }

    /// Writes a batch, and deletes `old` parts: as many as possible in the same batch, the others after it.
    /// Returns the revision of the batch; `None` if a condition did not hold. If a later deletion fails, this
    /// still succeeds: old parts remain as ordinary keys, and the next write of an object deletes them.
    ///
    /// # Errors
    /// See [`Client::write`].
    pub async fn replace(&self, mut batch: Batch, old: Vec<Item>) -> Result<Option<Revision>, Error> {
        let mut old = old.into_iter().map(|part| part.key).peekable();
        while let Some(key) = old.next_if(|key| has_room(&batch, key, self.limits)) {
            batch.push_delete(key);
        }
        let WriteReply::Done { revision } = self.write(batch).await? else { return Ok(None) };
        if let Err(error) = self.client.delete_keys(stream::iter(old.map(Ok))).await {
            tracing::warn!(%error, "parts of an old value remain: {REMEDY}");
        }
        Ok(Some(revision))
    }

    /// Deletes the parts of the uploads for which `should_delete` returns true. It must return false for the
    /// upload that the header of the object names.
    ///
    /// # Errors
    /// See [`Client::delete`].
    pub async fn delete_parts(&self, should_delete: impl Fn(u64) -> bool) -> Result<(), Error> {
        let parts = self.parts(should_delete).await?;
        self.client.delete_keys(stream::iter(parts.into_iter().map(|part| Ok(part.key)))).await?;
        Ok(())
    }

    /// Writes a batch, and repeats it if the outcome is unknown. That is safe: the conditions are about new
    /// parts, which the batch does not change. So they also hold if the first attempt took effect.
    #[inline(never)]
    fn write(&self, batch: Batch) -> BoxFuture<'_, Result<WriteReply, Error>> {
        Box::pin(async move {
            let mut unknown = match self.client.write(batch.clone()).await {
                Err(unknown @ Error::Unknown(_)) => unknown,
                answer => return answer,
            };
            for _ in 0..REPEATS {
                tokio::time::sleep(PAUSE).await;
                match self.client.write(batch.clone()).await {
                    Ok(done @ WriteReply::Done { .. }) => return Ok(done),
                    // Another writer may have replaced the object that the first attempt has completed.
                    Ok(WriteReply::Refused { .. }) => break,
                    Err(error @ Error::Unknown(_)) => unknown = error,
                    Err(error) => return Err(error.after_effect("an earlier attempt may have gone through")),
                }
            }
            Err(unknown)
        })
    }
}
