//! Makes objects ordinary values.

use std::sync::OnceLock;

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::kv::{Expect, Item};

use super::{HEADER_BYTES, Object, ObjectKey, REPLACED, is_like_header, object_of_part, upload_of_part};
use crate::{Client, Error, PutOptions, Scan, client::NEWEST};

/// Result of [`Client::convert_objects`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Conversion {
    /// Number of objects that are ordinary values now.
    pub converted: u64,
    /// Number of parts that belong to no object: those of interrupted or running writes, and of replaced objects.
    pub unused_parts: u64,
    /// Length of these parts in bytes.
    pub unused_bytes: u64,
    /// Reason why the cluster cannot join parts yet, so that objects stay as they are.
    pub waits_for: Option<String>,
    /// Keys of objects that cannot be read, each with the reason.
    pub damaged: Vec<(Bytes, String)>,
}

impl Client {
    /// Writes each object in a range of keys again, as one version of its key, and deletes its parts. The keys get new
    /// revisions. An object that is replaced meanwhile keeps its new value. After an interruption, call this again.
    ///
    /// `delete_unused`: also deletes parts that belong to no object. A running write of an older client then fails.
    ///
    /// # Errors
    /// See [`Client::put_stream`].
    pub async fn convert_objects(&self, range: Scan, delete_unused: bool) -> Result<Conversion, Error> {
        let (client, mut done) = (self.linearizable(), Conversion::default());
        let mut rest = Scan::all().keys_only();
        (rest.from, rest.to) = (range.from, range.to);
        let converting = async {
            // A new scan for each object: an open one would keep all converted parts on the disk.
            while let Some(part) = client.first_part(rest.clone()).await? {
                let key = part.key.slice_ref(object_of_part(&part.key).unwrap_or_default());
                client.convert(&key, delete_unused, &mut done).await?;
                let Some(end) = crate::prefix_end(&super::part_prefix(&key)) else { break };
                rest.from = end.max(part.key);
            }
            Ok::<_, Error>(())
        };
        match converting.await {
            Err(error) if done.converted > 0 || delete_unused && done.unused_parts > 0 => {
                Err(error.after_effect("a part of the range is converted"))
            }
            ended => ended.map(|()| done),
        }
    }

    async fn first_part(&self, range: Scan) -> Result<Option<Item>, Error> {
        let is_part = |item: &Item| object_of_part(&item.key).is_some_and(|key| !key.is_empty());
        Box::pin(self.walk(range).try_filter(|item| std::future::ready(is_part(item)))).try_next().await
    }

    async fn convert(&self, key: &Bytes, delete_unused: bool, done: &mut Conversion) -> Result<(), Error> {
        let (offset, length) = (0, HEADER_BYTES as u64);
        let found = self.raw().get_range(key.clone(), offset, length).await?;
        let version = found.as_ref().map_or(Expect::Absent, |found| Expect::Revision(found.revision));
        let object = match &found {
            Some(found) => Object::behind(self, key, NEWEST, found).await?,
            None => None,
        };
        let limits = self.limits().await?;
        let mut unused = ObjectKey { client: self, limits: &limits, key }.parts(|_| true).await?;
        if let Some(object) = object {
            if self.rewrite(key, version, &object, done).await? {
                return Ok(());
            }
            unused.retain(|part| upload_of_part(&part.key) != Some(object.upload()));
        }
        let (parts, bytes) = (unused.len() as u64, unused.iter().map(|part| part.value_bytes).sum::<u64>());
        if delete_unused {
            self.delete_listed_parts(key, version, unused, &limits).await?;
        }
        done.unused_parts += parts;
        done.unused_bytes += bytes;
        Ok(())
    }

    /// Returns false if the key still has the object.
    async fn rewrite(
        &self,
        key: &Bytes,
        version: Expect,
        object: &Object,
        done: &mut Conversion,
    ) -> Result<bool, Error> {
        done.waits_for = self.why_no_joins(key).await?;
        if done.waits_for.is_some() {
            return Ok(false);
        }
        let content = || object.read(0..object.bytes());
        // Readers would take such content for a header.
        let has_length_of_header = object.bytes() == HEADER_BYTES as u64;
        if has_length_of_header && is_like_header(&content().try_collect::<Vec<_>>().await?.concat()) {
            return Ok(false);
        }
        let mut options = PutOptions::new().expect(version).length(object.bytes());
        options.is_last_try = true;
        let read_error = OnceLock::new();
        let content = content().inspect_err(|error| drop(read_error.set(error.clone())));
        let Err(error) = self.put_stream_with(key.clone(), content, options).await else {
            done.converted += 1;
            return Ok(true);
        };
        match read_error.into_inner().unwrap_or(error) {
            Error::Refused { .. } => Ok(true),
            Error::Failed(why) if why == REPLACED => Ok(true),
            Error::Corrupt(why) => {
                done.damaged.push((key.clone(), why));
                Ok(false)
            }
            error => Err(error),
        }
    }
}
