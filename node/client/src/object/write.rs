//! Replaces and deletes objects: first the header, and then the parts.

use bytes::Bytes;
use futures::{TryStreamExt as _, future::BoxFuture};
use kv_api::kv::{Expect, Item, Revision, WriteReply};

use super::parts::{PART_KEY_EXTRA_BYTES, part_prefix, upload_of_part};
use crate::{
    Batch, Client, Error, Scan,
    client::NEWEST,
    write::deletes::{DELETES_MAX, has_room},
};

/// Advice for parts that remain without a header.
const REMEDY: &str = "`kvadmin compact --unfinished-uploads` deletes them";

/// Writes of keys whose values may be objects.
#[derive(Clone, Copy)]
pub(crate) struct ObjectWriter<'a> {
    client: &'a Client,
}

impl<'a> ObjectWriter<'a> {
    pub(crate) fn new(client: &'a Client) -> Self {
        Self { client }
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
        let mut parts = match client.object_writer().parts_at(key).await {
            Err(error) if error.may_concern_one_call() => Vec::new(),
            parts => parts?,
        };
        if !parts.is_empty() {
            let object = client.object_reader().object_at(key, NEWEST).await?;
            parts.retain(|part| object.as_ref().is_some_and(|object| object.has_part(&part.key)));
        }
        Ok(parts)
    }

    /// Returns the parts of all uploads of a key, without their content.
    pub(super) async fn parts_at(self, key: &Bytes) -> Result<Vec<Item>, Error> {
        // The keys of the parts would be too long, so there are none.
        if key.len() + PART_KEY_EXTRA_BYTES > self.client.limits_for(key).await?.key_bytes_max as usize {
            return Ok(Vec::new());
        }
        let listed = self.client.walk(Scan::prefix(part_prefix(key)).keys_only());
        listed.try_filter(|item| std::future::ready(upload_of_part(&item.key).is_some())).try_collect().await
    }

    /// Deletes parts while their key has this version. Without this condition, an object that a restore has just brought
    /// back could lose its parts.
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
