//! Decides whether `import` may leave a key as it is, if that has the bytes of its file.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::buckets::{BucketSettings, DAY_SECONDS, ObjectLabels, first_expiry, split_key};
use kv_api::listing::ListedKey;
use kv_client::{Attributes, BucketCalls, Client};
use tokio::sync::OnceCell;

/// Compares all properties of a key, except its bytes, with those that a write would give it.
pub struct PropertyCheck {
    client: Client,
    prefix: Bytes,
    /// Settings by the names of their buckets; `None` if the user cannot read them, so that any key may expire.
    buckets: OnceCell<Option<BTreeMap<String, BucketSettings>>>,
}

impl PropertyCheck {
    /// Creates the check for keys with this prefix. Makes no call.
    pub fn new(client: Client, prefix: Bytes) -> Self {
        Self { client, prefix, buckets: OnceCell::new() }
    }

    /// Returns true if a write with these attributes would change only the revision, the write time and the ETag.
    pub async fn holds(&self, stored: &ListedKey, attributes: &Attributes) -> bool {
        if !has_only(stored, attributes) {
            return false;
        }
        let Some((bucket, _)) = split_key(&stored.key) else { return true };
        let buckets = self.buckets.get_or_init(|| self.read_buckets()).await.as_ref();
        buckets.is_some_and(|buckets| buckets.get(bucket).is_none_or(|it| !counts_from_write(it, stored)))
    }

    async fn read_buckets(&self) -> Option<BTreeMap<String, BucketSettings>> {
        let buckets =
            BucketCalls::new(&self.client).list(split_key(&self.prefix).map(|(name, _)| name)).await;
        Some(buckets.ok()?.into_iter().map(|bucket| (bucket.name, bucket.settings)).collect())
    }
}

/// Returns true if a key has these attributes, and no time to live, tags or ACL.
fn has_only(stored: &ListedKey, attributes: &Attributes) -> bool {
    let Ok(present) = Attributes::decode(&stored.attributes) else { return false };
    let ObjectLabels { tags, acl, .. } = ObjectLabels::of(&present);
    stored.expires_at.is_none()
        && tags.is_empty()
        && acl.is_none()
        && present.with_digests(Bytes::new()) == *attributes
}

/// Returns true if a write would let the key live longer, or lock it for longer. Otherwise a lifecycle rule could delete a file
/// directly after its import.
fn counts_from_write(settings: &BucketSettings, stored: &ListedKey) -> bool {
    first_expiry(settings.active_rules(), stored, DAY_SECONDS).is_some()
        || settings.versioning.is_some_and(|versioning| versioning.default_retention.is_some())
}
