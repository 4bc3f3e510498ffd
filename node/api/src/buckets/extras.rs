//! The settings of a bucket that its first record has no field for, and what they mean for public access.
//!
//! They have a record of their own, because the stored form of the first one is fixed.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{AclMark, BucketSettings, PublicPolicy, Unpinned};
use crate::names::shell_word;

/// End of the name of the record. The name of a bucket has no slash.
const NAME_END: &str = "/extras";
/// First byte of the record. No other record of a bucket begins with it.
const FORMAT: u8 = 0x42;
/// First byte of a record that ends before [`BucketExtras::is_listable`].
const FIRST_FORMAT: u8 = 0x41;
/// Maximum length of [`BucketExtras::lifecycle_spelling`].
pub(super) const SPELLING_BYTES_MAX: usize = 16 << 10;

/// Further settings of a bucket.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketExtras {
    /// The ownership controls of S3. Without them, objects have no ACLs.
    pub ownership: Option<ObjectOwnership>,
    /// The block of public access.
    pub block: Option<PublicAccessBlock>,
    /// Random number that each [`AclMark`] of this bucket repeats. The leader draws it when the bucket first allows ACLs, and
    /// it ends with the bucket. So no mark from another bucket counts, and none that was stored before leaders checked them.
    pub seal: Option<u64>,
    /// Form in which the lifecycle rules were sent. Only the gateway reads it.
    pub lifecycle_spelling: Bytes,
    /// True if the bucket itself has the ACL `public-read`, which lets everyone list it.
    pub is_listable: bool,
    /// Protections that writers may weaken.
    pub unpinned: Unpinned,
}

/// Ownership controls of S3. All objects have one owner here, so they only decide whether objects have ACLs.
///
/// This is also a stored form: its variants and their order are fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectOwnership {
    /// ACLs are off.
    BucketOwnerEnforced,
    /// ACLs are on.
    BucketOwnerPreferred,
    /// ACLs are on.
    ObjectWriter,
}

/// The block of public access of S3.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicAccessBlock {
    /// Refuses requests with a public ACL. Stored ones keep their effect.
    pub block_public_acls: bool,
    /// Public ACLs have no effect, but may be set.
    pub ignore_public_acls: bool,
    /// Refuses a policy that opens more. The stored one keeps its effect.
    pub block_public_policy: bool,
    /// The policy has no effect, but may be set.
    pub restrict_public_buckets: bool,
}

impl BucketExtras {
    /// Returns the name of the record of a bucket.
    #[must_use]
    pub fn record_name(bucket: &str) -> String {
        [bucket, NAME_END].concat()
    }

    /// Returns the bucket if this is a result of [`BucketExtras::record_name`].
    #[must_use]
    pub fn bucket_of(record_name: &str) -> Option<&str> {
        record_name.strip_suffix(NAME_END)
    }

    /// Returns the bytes that nodes store; `None` for the default, which has no record.
    #[must_use]
    pub fn encode(&self) -> Option<Bytes> {
        (*self != Self::default()).then(|| super::encode(&(FORMAT, self)))
    }

    /// Decodes the result of [`BucketExtras::encode`]; `None` for another format.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [FORMAT, fields @ ..] => super::decode(fields).ok(),
            // The three later flags are false.
            [FIRST_FORMAT, fields @ ..] => super::decode(&[fields, &[0; 3]].concat()).ok(),
            _ => None,
        }
    }

    /// [`BucketExtras::decode`] by which a record of an unknown format blocks all public access.
    #[must_use]
    pub fn decode_or_block(bytes: &[u8]) -> Self {
        Self::decode(bytes).unwrap_or(Self { block: Some(PublicAccessBlock::ALL), ..Self::default() })
    }

    /// Returns true if the ownership controls let objects have ACLs.
    #[must_use]
    pub fn allows_acls(&self) -> bool {
        self.ownership.is_some_and(ObjectOwnership::allows_acls)
    }

    /// Returns the flags of the block; without one, all are false.
    #[must_use]
    pub fn blocked(&self) -> PublicAccessBlock {
        self.block.unwrap_or_default()
    }

    /// Returns the seal for the mark of an object that gets the ACL `public-read` now.
    ///
    /// # Errors
    /// The setting that forbids this, and the command that changes it.
    pub fn seal_for_new_acl(&self, bucket: &str) -> Result<u64, String> {
        if self.blocked().block_public_acls {
            return Err(PublicAccessBlock::refusal(bucket, "a public ACL"));
        }
        self.seal.filter(|_| self.allows_acls()).ok_or_else(|| {
            format!(
                "the bucket {bucket} does not allow ACLs: `kvadmin bucket set {word} --allow-acls` lets its writers \
                 publish single objects with public-read", word = shell_word(bucket))
        })
    }
}

impl ObjectOwnership {
    const ALL: [Self; 3] = [Self::BucketOwnerEnforced, Self::BucketOwnerPreferred, Self::ObjectWriter];

    /// Returns the name in S3.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::BucketOwnerEnforced => "BucketOwnerEnforced",
            Self::BucketOwnerPreferred => "BucketOwnerPreferred",
            Self::ObjectWriter => "ObjectWriter",
        }
    }

    /// Parses the result of [`ObjectOwnership::name`], in any case.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|ownership| ownership.name().eq_ignore_ascii_case(name))
    }

    /// Returns true if objects may have ACLs.
    #[must_use]
    pub fn allows_acls(self) -> bool {
        self != Self::BucketOwnerEnforced
    }
}

impl PublicAccessBlock {
    /// The block with all flags.
    pub const ALL: Self = Self {
        block_public_acls: true,
        ignore_public_acls: true,
        block_public_policy: true,
        restrict_public_buckets: true,
    };

    /// Returns each flag with its name in S3.
    pub fn flags(&mut self) -> [(&'static str, &mut bool); 4] {
        [
            ("BlockPublicAcls", &mut self.block_public_acls),
            ("IgnorePublicAcls", &mut self.ignore_public_acls),
            ("BlockPublicPolicy", &mut self.block_public_policy),
            ("RestrictPublicBuckets", &mut self.restrict_public_buckets),
        ]
    }

    /// Returns the text for something that the block of a bucket forbids.
    #[must_use]
    pub fn refusal(bucket: &str, what: &str) -> String {
        format!(
            "the block of public access of the bucket {bucket} forbids {what}: `kvadmin bucket set {word} \
             --no-block-public` removes the block",
            word = shell_word(bucket)
        )
    }
}

/// Names the flags that are set.
impl fmt::Display for PublicAccessBlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut block = *self;
        let names =
            Vec::from_iter(block.flags().into_iter().filter_map(|(name, is_set)| is_set.then_some(name)));
        if names.is_empty() { f.write_str("no flag") } else { f.write_str(&names.join(", ")) }
    }
}

/// Public access by these settings. A node with `s3.public_buckets = false` allows none.
impl BucketSettings {
    /// Returns the policy, unless the block of public access suspends it.
    #[must_use]
    pub fn effective_policy(&self) -> Option<&PublicPolicy> {
        let block = self.extras.blocked();
        let policy = self.policy.as_ref().filter(|_| !block.restrict_public_buckets)?;
        (!(block.ignore_public_acls && policy.is_acl())).then_some(policy)
    }

    /// Returns true if the ACL `public-read` of an object has an effect.
    #[must_use]
    pub fn honours_acls(&self) -> bool {
        self.extras.allows_acls() && !self.ignores_acls()
    }

    /// Returns true if the bucket has the ACL `public-read`, and that has an effect.
    #[must_use]
    pub fn is_listable_by_acl(&self) -> bool {
        self.extras.is_listable && !self.ignores_acls()
    }

    /// Returns true if everyone may read or list anything.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.effective_policy().is_some() || self.honours_acls() || self.is_listable_by_acl()
    }

    /// As with AWS, `RestrictPublicBuckets` closes all of a bucket that has a public policy.
    fn ignores_acls(&self) -> bool {
        let block = self.extras.blocked();
        block.ignore_public_acls || block.restrict_public_buckets && self.policy.is_some()
    }

    /// Describes all that everyone may do, such as `read img/*`; `None` if that is nothing.
    #[must_use]
    pub fn public_access(&self) -> Option<String> {
        let by_policy = self.effective_policy().map(ToString::to_string);
        let by_bucket = self.is_listable_by_acl().then(|| "list * by the ACL of the bucket".to_owned());
        let by_objects = self.honours_acls().then(|| "read objects with the ACL public-read".to_owned());
        [by_policy, by_bucket, by_objects].into_iter().flatten().reduce(|all, more| format!("{all}, {more}"))
    }

    /// Returns true if a version with these encoded attributes has the ACL `public-read`, and that has an effect.
    #[must_use]
    pub fn has_public_acl(&self, attributes: &[u8]) -> bool {
        self.honours_acls()
            && self.extras.seal.is_some_and(|seal| AclMark::of(attributes) == Some(AclMark::Granted(seal)))
    }

    /// Returns true if everyone may read an object. `attributes`: the encoded ones of its current version.
    #[must_use]
    pub fn is_public(&self, name: &[u8], attributes: &[u8]) -> bool {
        self.effective_policy().is_some_and(|policy| policy.allows_read(name))
            || self.has_public_acl(attributes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of `docs/dev/format/objects.md`. Catches: a record that is taken for the settings of a bucket.
    #[test]
    fn record_has_the_documented_bytes() {
        let extras = BucketExtras {
            ownership: Some(ObjectOwnership::ObjectWriter),
            block: Some(PublicAccessBlock { block_public_policy: true, ..PublicAccessBlock::default() }),
            seal: Some(7),
            unpinned: Unpinned { versioning: false, block: true },
            ..BucketExtras::default()
        };
        let record = extras.encode().unwrap();
        assert_eq!(*record, [0x42, 1, 2, 1, 0, 0, 1, 0, 1, 7, 0, 0, 0, 1]);
        assert_eq!(BucketExtras::decode(&record), Some(extras));
        assert!(BucketSettings::decode(&record).is_err());
        assert_eq!(BucketExtras::decode_or_block(&[0x43]).block, Some(PublicAccessBlock::ALL));
    }
}
