//! Marks the keys that everyone may read.

use std::sync::Arc;

use kv_api::buckets::split_key;
use kv_api::host::BucketLookup;
use serde_json::{Map, Value};

use crate::s3::S3Api;

/// The settings of buckets that this node has applied; none if it serves no public reads.
pub(super) struct PublicKeys(Option<Arc<dyn BucketLookup>>);

impl PublicKeys {
    pub(super) async fn read(s3: &S3Api) -> Self {
        let host = &s3.resources.host;
        Self(if s3.is_enabled() { host.current_buckets().await.ok() } else { None })
    }

    /// Adds the field `public` to the description of a key, if it is so.
    pub(super) fn mark(&self, key: &[u8], fields: &mut Map<String, Value>) {
        let (Some(buckets), Some((bucket, object))) = (&self.0, split_key(key)) else { return };
        let is_object = !object.is_empty() && str::from_utf8(object).is_ok();
        if is_object && buckets.policy(bucket).is_some_and(|policy| policy.allows_read(object)) {
            fields.insert("public".into(), true.into());
        }
    }
}
