//! Deletes many keys, in batches.

use crate::{Batch, Client, Error, IntoBytes, Scan};
use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use kv_api::Limits;
use std::pin::pin;

/// Maximum number of keys that one batch deletes.
pub(crate) const DELETES_MAX: u64 = 1000;

impl Client {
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
        delete_in_batches(self, keys).await
    }
}

async fn delete_in_batches(
    client: &Client,
    keys: impl Stream<Item = Result<Bytes, Error>>,
) -> Result<u64, Error> {
    let (mut keys, mut batch, mut deleted) = (pin!(keys), Batch::new(), 0);
    let mut key = keys.try_next().await?;
    let limits = match &key {
        Some(first) => client.limits_for(first).await?,
        None => client.limits().await?,
    };
    let deleting = async {
        loop {
            let count = batch.ops_count();
            if !key.as_ref().is_some_and(|key| count < DELETES_MAX && has_room(&batch, key, &limits)) {
                client.commit_each(std::mem::take(&mut batch)).await?;
                deleted += count;
            }
            let Some(next) = key else { return Ok::<_, Error>(()) };
            batch.push_delete(next);
            key = keys.try_next().await?;
        }
    };
    match deleting.await {
        Err(error) if deleted > 0 => Err(error.after_effect(&format!("keys deleted before that: {deleted}"))),
        ended => ended.map(|()| deleted),
    }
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
    fn a_batch_has_space_up_to_its_limits() {
        let limits = Limits { batch_ops_max: 2, batch_bytes_max: 10, ..Limits::default() };
        // One operation with 5 bytes.
        let batch = Batch::new().delete("12345");
        assert!(has_room(&batch, b"12345", &limits));
        assert!(!has_room(&batch, b"123456", &limits));
        assert!(!has_room(&batch.delete("1"), b"", &limits));
    }
}
