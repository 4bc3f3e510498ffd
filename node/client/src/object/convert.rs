//! Makes objects ordinary values.

use std::sync::OnceLock;

use bytes::Bytes;
use futures::{TryStreamExt as _, future::BoxFuture};
use kv_api::kv::{Expect, Item};

use super::{Object, object_of_part};
use crate::{Cause, Client, Error, PutOptions, Scan, client::NEWEST};

/// Result of [`Client::convert_objects`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Conversion {
    /// Number of objects that are ordinary values now.
    pub converted: u64,
    /// Number of parts that belong to no object: those of interrupted writes, and of replaced objects.
    pub unused_parts: u64,
    /// Length of these parts in bytes.
    pub unused_bytes: u64,
    /// Keys of objects that cannot be read, each with the reason.
    pub damaged: Vec<(Bytes, String)>,
}

impl Client {
    /// Writes each object in a range of keys again, as one version of its key, and deletes its parts. The keys get new
    /// revisions. An object that is replaced meanwhile keeps its new value. After an interruption, call this again.
    ///
    /// `delete_unused`: also deletes parts that belong to no object.
    ///
    /// # Errors
    /// See [`Client::put_stream`].
    #[doc(hidden)]
    pub async fn convert_objects(&self, range: Scan, delete_unused: bool) -> Result<Conversion, Error> {
        ObjectConverter { client: self.linearizable(), delete_unused, done: Conversion::default() }
            .run(range)
            .await
    }
}

/// One run of [`Client::convert_objects`].
struct ObjectConverter {
    client: Client,
    delete_unused: bool,
    done: Conversion,
}

impl ObjectConverter {
    #[inline(never)]
    fn run(mut self, range: Scan) -> BoxFuture<'static, Result<Conversion, Error>> {
        Box::pin(async move {
            let mut rest = Scan::all().keys_only();
            (rest.from, rest.to) = (range.from, range.to);
            let converting = async {
                // A new scan for each object: an open one would keep all converted parts on the disk.
                while let Some(part) = self.first_part(rest.clone()).await? {
                    let key = part.key.slice_ref(object_of_part(&part.key).unwrap_or_default());
                    self.convert(&key).await?;
                    let Some(end) = crate::prefix_end(&super::part_prefix(&key)) else { break };
                    rest.from = end.max(part.key);
                }
                Ok::<_, Error>(())
            };
            match converting.await {
                Err(error) if self.done.converted > 0 || self.delete_unused && self.done.unused_parts > 0 => {
                    Err(error.after_effect("a part of the range is converted"))
                }
                ended => ended.map(|()| self.done),
            }
        })
    }

    async fn first_part(&self, range: Scan) -> Result<Option<Item>, Error> {
        let is_part = |item: &Item| object_of_part(&item.key).is_some_and(|key| !key.is_empty());
        Box::pin(self.client.walk(range).try_filter(|item| std::future::ready(is_part(item))))
            .try_next()
            .await
    }

    async fn convert(&mut self, key: &Bytes) -> Result<(), Error> {
        let found = self.client.object_reader().look_up(key, NEWEST).await?;
        let version = found.as_ref().map_or(Expect::Absent, |(found, _)| Expect::Revision(found.revision));
        let object = found.and_then(|(_, object)| object);
        let mut unused = self.client.object_writer().parts_at(key).await?;
        unused.retain(|part| !object.as_ref().is_some_and(|object| object.has_part(&part.key)));
        let (parts, bytes) = (unused.len() as u64, unused.iter().map(|part| part.value_bytes).sum::<u64>());
        if self.delete_unused {
            self.client.object_writer().delete_listed_parts(key, version, unused).await?;
        }
        self.done.unused_parts += parts;
        self.done.unused_bytes += bytes;
        match object {
            Some(object) => self.rewrite(key, version, &object).await,
            None => Ok(()),
        }
    }

    async fn rewrite(&mut self, key: &Bytes, version: Expect, object: &Object) -> Result<(), Error> {
        let mut options = PutOptions::new().expect(version).length(object.bytes());
        options.is_last_try = true;
        let read_error = OnceLock::new();
        let content = object.read(0..object.bytes()).inspect_err(|error| drop(read_error.set(error.clone())));
        let stored = self.client.put_stream_with(key.clone(), content, options).await;
        match stored.map_err(|error| read_error.into_inner().unwrap_or(error)) {
            Ok(_) => self.done.converted += 1,
            Err(Error::Refused { .. }) => {}
            Err(error) if error.cause() == Some(Cause::Replaced) => {}
            Err(Error::Corrupt(why)) => self.done.damaged.push((key.clone(), why.into())),
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
