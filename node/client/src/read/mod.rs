//! Calls that read keys.

mod reader;

use bytes::Bytes;
use kv_api::kv::{ByteRange, Revision, ShortRead};

use crate::{
    Client, Error, IntoBytes, Value,
    client::{NEWEST, WHOLE},
};

pub(crate) use reader::KeyReader;

impl Client {
    /// Reads a value. Returns `None` if the key does not exist.
    ///
    /// The whole value must fit into memory, and have at most 511 MiB; an [object](crate#objects) at most
    /// [`value_bytes_max`](crate::Limits). [`get_stream`](Client::get_stream) reads any value.
    ///
    /// # Errors
    /// See [`Error`]; reads are repeated until the deadline.
    pub async fn get<F>(&self, key: impl IntoBytes<F>) -> Result<Option<Value>, Error> {
        self.reader().read(key.into_bytes(), WHOLE, NEWEST).await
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
        self.reader().read(key.into_bytes(), WHOLE, Some(revision)).await
    }

    /// Reads several values. Returns them in the order of the keys. They do not belong to one snapshot.
    ///
    /// # Errors
    /// The first error of a read; see [`Client::get`].
    pub async fn multi_get<F, K: IntoBytes<F>>(
        &self,
        keys: impl IntoIterator<Item = K>,
    ) -> Result<Vec<Option<Value>>, Error> {
        self.reader().read_many(keys.into_iter().map(K::into_bytes).collect()).await
    }

    /// [`multi_get`](Client::multi_get) for only those values that nodes send together, so its memory is bounded. For an
    /// [object](crate::object), it returns the header.
    ///
    /// # Errors
    /// See [`Client::multi_get`].
    #[doc(hidden)]
    pub async fn get_short(&self, keys: &[Bytes]) -> Result<Vec<ShortRead>, Error> {
        self.reader().read_all_short(keys).await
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
        self.reader().read(key.into_bytes(), Some(ByteRange { offset, length }), NEWEST).await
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
        self.reader().read(key.into_bytes(), Some(ByteRange { offset, length }), Some(revision)).await
    }

    /// Returns true if the key exists. Reads no value.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn exists<F>(&self, key: impl IntoBytes<F>) -> Result<bool, Error> {
        Ok(self.reader().revision_of(&key.into_bytes()).await?.is_some())
    }
}
