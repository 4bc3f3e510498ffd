//! Copies that make an old version current again.

use bytes::Bytes;
use kv_api::buckets::ObjectLabels;

use crate::Attributes;

/// Returns the attributes for a copy of the version `id`. They identify its content: by the digests of S3, or by the
/// revision of its first write. Returns `None` if they cannot.
#[must_use]
pub fn attributes_of_copy(encoded: &[u8], id: u64) -> Option<Bytes> {
    let named = ObjectLabels::with_etag_revision(encoded, id);
    let attributes = Attributes::decode(named.as_deref().unwrap_or(encoded)).ok()?;
    let labels =
        ObjectLabels { log_time: None, restored_at: None, acl: None, ..ObjectLabels::of(&attributes) };
    (labels.etag_revision.is_some() || !labels.digests.is_empty())
        .then(|| labels.store_in(attributes).encode())
}
