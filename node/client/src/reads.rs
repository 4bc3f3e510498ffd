//! Calls that read keys.

use std::sync::Arc;

use bytes::Bytes;
use kv_api::kv::{ByteRange, GetReply, GetRequest, KvRequest, KvResponse, Revision};
use tokio::time::Instant;

use crate::{
    Client, Error, IntoBytes, Value,
    client::{NEWEST, WHOLE},
    endpoints::{Endpoint, Size},
    error::mismatch,
    retry::Repeat,
    short_calls::SMALL_BYTES,
};

impl Client {
    /// Reads a value. Returns `None` if the key does not exist.
    ///
    /// A value that [`put_stream`](Client::put_stream) or `kvadmin` has stored in parts is returned whole. If
    /// it is longer than the longest value that the node accepts in one request, read it with
    /// [`get_stream`](Client::get_stream).
    ///
    /// # Errors
    /// See [`Error`]; reads are repeated until the deadline.
    pub async fn get<F>(&self, key: impl IntoBytes<F>) -> Result<Option<Value>, Error> {
        self.read(key.into_bytes(), WHOLE, NEWEST).await
    }

    /// Reads a value as of a past revision: the state directly after the write with this revision, which may
    /// be a write of any key. Returns `None` if the key did not exist then. The settings
    /// `engine.keep_versions` and `engine.keep_age_ms` of the node determine which revisions it keeps.
    ///
    /// Writes of different keys that a program made at the same time can belong to one batch. The state then
    /// includes all of them.
    ///
    /// ```no_run
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let before = client.put("config", "old").await?;
    /// client.put("config", "new").await?;
    /// assert_eq!(client.get_at("config", before).await?.unwrap().bytes, "old");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Compacted`] if the node no longer keeps this revision, [`Error::Invalid`] if the revision
    /// does not exist yet. Otherwise see [`Client::get`].
    pub async fn get_at<F>(
        &self,
        key: impl IntoBytes<F>,
        revision: Revision,
    ) -> Result<Option<Value>, Error> {
        self.read(key.into_bytes(), WHOLE, Some(revision)).await
    }

    async fn read(
        &self,
        key: Bytes,
        part: Option<ByteRange>,
        at_revision: Option<Revision>,
    ) -> Result<Option<Value>, Error> {
        if self.is_raw {
            return self.get_stored(key, part, at_revision).await;
        }
        self.get_joined(key, part, at_revision).await
    }

    /// Reads what is stored at a key: for an object in parts, its header.
    pub(crate) async fn get_stored(
        &self,
        key: Bytes,
        part: Option<ByteRange>,
        at_revision: Option<Revision>,
    ) -> Result<Option<Value>, Error> {
        match part {
            None => self.get_whole(key, at_revision).await,
            Some(part) => self.get_part(key, part, at_revision).await,
        }
    }

    async fn get_whole(&self, key: Bytes, at_revision: Option<Revision>) -> Result<Option<Value>, Error> {
        // The length of this value is not known yet, so the deadline allows for the longest value
        // that was read so far.
        let mut until = self.until_for(self.inner.value_sizes.longest());
        let mut request = GetRequest { key, consistency: self.consistency, range: None, at_revision };
        if self.inner.value_sizes.is_next_small() {
            // Requests only the first 64 KiB. The answer also has the length of the whole value. A longer
            // value is requested again, on a bulk connection.
            request.range = Some(ByteRange { offset: 0, length: SMALL_BYTES });
            until = self.until();
            let value = self.fetch(&request, Size::Small, until).await?;
            let value_bytes = value.as_ref().map_or(0, |value| value.value_bytes);
            let is_whole = value.as_ref().is_none_or(|value| value.bytes.len() as u64 == value_bytes);
            if is_whole {
                return Ok(value);
            }
            until += self.extra_time_for(value_bytes);
            request.range = None;
        }
        self.fetch(&request, Size::Bulk, until).await
    }

    /// Reads a part of a value, cut at the end of the value. Returns `None` if the key does not exist.
    ///
    /// # Errors
    /// See [`Error`]; reads are repeated until the deadline.
    pub async fn get_range<F>(
        &self,
        key: impl IntoBytes<F>,
        offset: u64,
        length: u64,
    ) -> Result<Option<Value>, Error> {
        self.read(key.into_bytes(), Some(ByteRange { offset, length }), NEWEST).await
    }

    /// Reads a part of a value as of a past revision: see [`Client::get_range`] and [`Client::get_at`].
    ///
    /// # Errors
    /// See [`Client::get_at`].
    pub async fn get_range_at<F>(
        &self,
        key: impl IntoBytes<F>,
        revision: Revision,
        offset: u64,
        length: u64,
    ) -> Result<Option<Value>, Error> {
        self.read(key.into_bytes(), Some(ByteRange { offset, length }), Some(revision)).await
    }

    async fn get_part(
        &self,
        key: Bytes,
        part: ByteRange,
        at_revision: Option<Revision>,
    ) -> Result<Option<Value>, Error> {
        let size = Size::of(part.length);
        let request = GetRequest { key, consistency: self.consistency, range: Some(part), at_revision };
        self.fetch(&request, size, self.until_for(part.length)).await
    }

    async fn fetch(&self, request: &GetRequest, size: Size, until: Instant) -> Result<Option<Value>, Error> {
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = self.inner.connect(&endpoint, size, until).await?;
            connection.limits.check_stored_key(&request.key)?;
            if size == Size::Small
                && connection.is_shared()
                && let Some(found) = endpoint.short_reads.read(&connection.inner, request, until).await?
            {
                return Ok(found);
            }
            match connection.call(KvRequest::Get { request: request.clone() }, until).await? {
                KvResponse::Get(reply) => Ok(reply?),
                _ => Err(mismatch(&connection.endpoint)),
            }
        };
        let found: Option<GetReply> =
            self.inner.run(&self.read_route(), Repeat::Read, until, attempt).await?;
        Ok(found.map(|reply| {
            self.inner.value_sizes.learn(reply.value_bytes);
            Value {
                bytes: reply.value,
                revision: reply.revision,
                value_bytes: reply.value_bytes,
                expires_at: reply.expires_at,
            }
        }))
    }
}
