//! The decoded settings of all buckets.

use std::collections::BTreeMap;

use kv_api::buckets::{BucketExtras, BucketSettings, PublicGrant, PublicPolicy, split_key};
use kv_api::host::BucketLookup;
use kv_api::ranges::OBJECT_PART_INFIX;
use kv_api::users::{Token, TokenHash};

use crate::ranges::StoredBuckets;

const LOG: &str = "kvnode::service::buckets::table";

/// All settings as of one time.
#[derive(Debug, Default)]
pub(crate) struct BucketTable {
    stored: StoredBuckets,
    settings: BTreeMap<String, BucketSettings>,
    /// Hash of the token with which gateways read for the public; `None` if this node allows no public reads.
    public: Option<TokenHash>,
    /// True if `s3.public_buckets` is false on this node.
    forbids_public: bool,
}

/// Reason why a node with `s3.public_buckets = false` opens nothing.
pub(super) const PUBLIC_IS_OFF: &str = "public buckets are turned off: see the setting s3.public_buckets";

impl BucketTable {
    pub(super) fn new(stored: StoredBuckets, allows_public: bool) -> Self {
        let decode = |(name, record): (&String, &bytes::Bytes)| {
            let settings = BucketSettings::decode(record);
            let settings = settings.inspect_err(
                |error| tracing::warn!(target: LOG, bucket = name, %error, "settings were ignored"),
            );
            Some((name.clone(), settings.ok()?))
        };
        let mut settings: BTreeMap<String, BucketSettings> = stored.settings().filter_map(decode).collect();
        for (name, limit) in stored.retention_limits() {
            settings.entry(name.into()).or_default().retention_max = Some(limit);
        }
        for (name, record) in stored.extras() {
            settings.entry(name.into()).or_default().extras = BucketExtras::decode_or_block(record);
        }
        let public = stored.public_token().filter(|_| allows_public).map(|token| token.hash());
        Self { stored, settings, public, forbids_public: !allows_public }
    }

    pub(crate) fn stored(&self) -> &StoredBuckets {
        &self.stored
    }

    /// Returns the bucket of a key, if it has settings.
    pub(crate) fn of_key(&self, key: &[u8]) -> Option<(&str, &BucketSettings)> {
        if self.settings.is_empty() {
            return None;
        }
        self.settings.get_key_value(split_key(key)?.0).map(|(name, settings)| (&**name, settings))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &BucketSettings)> {
        self.settings.iter().map(|(name, settings)| (&**name, settings))
    }

    pub(in crate::service) fn is_public_token(&self, token: &TokenHash) -> bool {
        self.public.as_ref() == Some(token)
    }

    /// Returns true if a policy lets everyone read this key. The parts of an object of an earlier version go with their object.
    pub(in crate::service) fn is_readable(&self, key: &[u8]) -> bool {
        let Some((bucket, name)) = split_key(key) else { return false };
        let object = memchr::memmem::find(name, OBJECT_PART_INFIX).and_then(|end| name.get(..end));
        self.policy(bucket).is_some_and(|policy| policy.allows_read(object.unwrap_or(name)))
    }

    /// Returns true if everyone may read this key while its version has the ACL `public-read`.
    pub(in crate::service) fn may_be_readable(&self, key: &[u8]) -> bool {
        self.is_readable(key) || split_key(key).is_some_and(|(bucket, _)| self.honours_acls(bucket))
    }

    /// Returns true if a list that everyone may ask for shows all keys with this prefix.
    pub(in crate::service) fn is_listable(&self, prefix: &[u8]) -> bool {
        let Some((bucket, start)) = split_key(prefix) else { return false };
        let covers = |grant: &PublicGrant| matches!(grant, PublicGrant::List(it) if start.starts_with(it.text.as_bytes()));
        self.is_listable_by_acl(bucket)
            || self.policy(bucket).is_some_and(|policy| policy.grants().iter().any(covers))
    }
}

impl BucketLookup for BucketTable {
    fn is_prepared(&self) -> bool {
        self.stored.version() > 0
    }

    fn get(&self, bucket: &str) -> Option<&BucketSettings> {
        self.settings.get(bucket)
    }

    fn policy(&self, bucket: &str) -> Option<&PublicPolicy> {
        self.public.and(self.get(bucket)?.effective_policy())
    }

    fn honours_acls(&self, bucket: &str) -> bool {
        self.public.is_some() && self.get(bucket).is_some_and(BucketSettings::honours_acls)
    }

    fn is_listable_by_acl(&self, bucket: &str) -> bool {
        self.public.is_some() && self.get(bucket).is_some_and(BucketSettings::is_listable_by_acl)
    }

    fn seal_for_new_acl(&self, bucket: &str) -> Result<u64, String> {
        if self.forbids_public {
            return Err(PUBLIC_IS_OFF.into());
        }
        self.get(bucket)
            .map_or(&BucketExtras::default(), |settings| &settings.extras)
            .seal_for_new_acl(bucket)
    }

    fn names(&self) -> Vec<&str> {
        self.settings.keys().map(String::as_str).collect()
    }

    fn public_token(&self) -> Option<Token> {
        self.stored.public_token()
    }
}
