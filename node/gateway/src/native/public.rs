//! Marks the keys that everyone may read.

use std::sync::Arc;

use kv_api::buckets::split_key;
use kv_api::host::BucketLookup;
use kv_api::listing::ListedKey;
use serde_json::{Map, Value};

use crate::s3::S3Api;

/// The settings of buckets that this node has applied; none if it serves no public reads.
pub(super) struct PublicReads(Option<Arc<dyn BucketLookup>>);

impl PublicReads {
    pub(super) async fn read(s3: &S3Api) -> Self {
        let host = &s3.resources.host;
        Self(if s3.is_enabled() { host.current_buckets().await.ok() } else { None })
    }

    /// Returns the fields `public` and `acl` of a current value. It has an ACL only where that decides who may read it.
    pub(super) fn fields_of(&self, ListedKey { key, attributes, .. }: &ListedKey) -> Map<String, Value> {
        let mut fields = Map::new();
        let name = split_key(key).filter(|(_, object)| !object.is_empty() && str::from_utf8(object).is_ok());
        let Some(buckets) = &self.0 else { return fields };
        let Some((bucket, object)) = name else { return fields };
        let mut is_public = buckets.policy(bucket).is_some_and(|policy| policy.allows_read(object));
        if !is_public && buckets.honours_acls(bucket) {
            is_public = buckets.get(bucket).is_some_and(|settings| settings.has_public_acl(attributes));
            fields.insert("acl".into(), if is_public { "public-read" } else { "private" }.into());
        }
        if is_public {
            fields.insert("public".into(), true.into());
        }
        fields
    }
}
