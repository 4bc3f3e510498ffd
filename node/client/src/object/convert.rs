//! Makes objects ordinary values.

use std::sync::OnceLock;

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::kv::{Expect, Item};

use super::{Object, ObjectKey, object_of_part};
use crate::{Cause, Client, Error, PutOptions, Scan, client::NEWEST};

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
        let found = self.look_up(key, NEWEST).await?;
        let version = found.as_ref().map_or(Expect::Absent, |(found, _)| Expect::Revision(found.revision));
        let (object, limits) = (found.and_then(|(_, object)| object), self.limits_for(key).await?);
        let mut unused = ObjectKey { client: self, limits: &limits, key }.parts(|_| true).await?;
        unused.retain(|part| !object.as_ref().is_some_and(|object| object.has_part(&part.key)));
        let (parts, bytes) = (unused.len() as u64, unused.iter().map(|part| part.value_bytes).sum::<u64>());
        if delete_unused {
            self.delete_listed_parts(key, version, unused).await?;
        }
        done.unused_parts += parts;
        done.unused_bytes += bytes;
        match object {
            Some(object) => self.rewrite(key, version, &object, done).await,
            None => Ok(()),
        }
    }

    async fn rewrite(
        &self,
        key: &Bytes,
        version: Expect,
        object: &Object,
        done: &mut Conversion,
    ) -> Result<(), Error> {
        done.waits_for = self.why_no_joins(key).await?;
        if done.waits_for.is_some() {
            return Ok(());
        }
        let mut options = PutOptions::new().expect(version).length(object.bytes());
        options.is_last_try = true;
        let read_error = OnceLock::new();
        let content = object.read(0..object.bytes()).inspect_err(|error| drop(read_error.set(error.clone())));
        let stored = self.put_stream_with(key.clone(), content, options).await;
        match stored.map_err(|error| read_error.into_inner().unwrap_or(error)) {
            Ok(_) => done.converted += 1,
            Err(Error::Refused { .. }) => {}
            Err(error) if error.cause() == Some(Cause::Replaced) => {}
            Err(Error::Corrupt(why)) => done.damaged.push((key.clone(), why)),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
