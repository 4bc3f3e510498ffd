//! Settings of S3 buckets, and what they mean. `docs/dev/format/objects.md` describes their bytes.

mod acl_mark;
mod cors;
mod etag;
mod extras;
mod labels;
mod lifecycle;
mod old_versions;
mod pins;
mod policy;
mod retention_limit;
mod size;
mod versioning;

use std::fmt;
use std::net::Ipv4Addr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

pub use self::acl_mark::AclMark;
pub use self::cors::CorsRule;
pub use self::etag::{etag_of, etag_of_content, etag_of_native};
pub use self::extras::{BucketExtras, ObjectOwnership, PublicAccessBlock};
pub use self::labels::{LabelEdit, OBJECT_TAGS_MAX, ObjectLabels, Tags, check_tags};
pub use self::lifecycle::{
    DAY_SECONDS, Expiration, ExpirySums, LifecycleRule, LifecycleTime, ObjectFilter, due_rule, first_expiry,
    is_outside_of_xml,
};
pub use self::old_versions::{AgedVersion, VersionAges};
pub use self::pins::Unpinned;
pub use self::policy::{NamePattern, PolicyError, PublicGrant, PublicPolicy};
pub use self::retention_limit::RetentionLimit;
pub use self::size::{BucketSize, SIZES_MAX};
pub use self::versioning::{DefaultRetention, RetentionPeriod, Versioning};
use crate::KvError;

/// Maximum length of the encoded settings of one bucket.
pub const SETTINGS_BYTES_MAX: usize = 64 << 10;
/// Maximum length of the name of a bucket with settings.
const NAME_BYTES_MAX: usize = 255;
/// Maximum number of changes in one edit. Each costs a check of all settings of the bucket.
const CHANGES_MAX: usize = 16;
/// Maximum number of tags of a bucket.
pub const BUCKET_TAGS_MAX: usize = 50;

/// The rule of [`is_bucket_name`], for error messages.
#[doc(hidden)]
pub const BUCKET_NAME_RULE: &str = "the name of a bucket has 3 to 63 lower-case letters, digits, hyphens and dots, \
     with a letter or digit at each end and beside each dot, and is no IP address";

/// Returns true if AWS allows this name for a new bucket.
#[doc(hidden)]
#[must_use]
pub fn is_bucket_name(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    };
    (3..=63).contains(&name.len()) && name.split('.').all(is_label) && name.parse::<Ipv4Addr>().is_err()
}

/// All settings of a bucket. A bucket has the default ones until they are changed.
///
/// This is a stored form, and so is each type in it: their fields, variants and order are fixed. Clients decode it, too. So
/// a new setting needs a record of its own, and a field of [`ListedBucket`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketSettings {
    /// Rights of everyone.
    pub policy: Option<PublicPolicy>,
    /// Web sites whose pages may send requests. The first rule that matches counts.
    pub cors: Vec<CorsRule>,
    /// Rules by which objects and uploads expire.
    pub lifecycle: Vec<LifecycleRule>,
    /// True while these rules delete nothing.
    pub is_paused: bool,
    /// Tags of the bucket itself.
    pub tags: Tags,
    /// Limit for the lengths of all objects, old versions and unfinished uploads.
    pub quota_bytes: Option<u64>,
    /// `None` if the bucket has never kept versions. The record has it beside the other settings.
    #[serde(skip)]
    pub versioning: Option<Versioning>,
    /// Limit for the retentions of others than administrators. [`BucketSettings::encode`] leaves it out: it has its own record.
    #[serde(skip)]
    pub retention_max: Option<RetentionLimit>,
    /// Further settings. They have their own record, too.
    #[serde(skip)]
    pub extras: BucketExtras,
}

/// Each variant is a version of the format.
#[derive(Serialize, Deserialize)]
enum BucketRecord<S> {
    V1(S),
    V2(S, Versioning),
}

/// Replacement of one setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BucketChange {
    /// The JSON of [`BucketSettings::policy`].
    Policy(Option<String>),
    /// See [`BucketSettings::cors`].
    Cors(Vec<CorsRule>),
    /// See [`BucketSettings::lifecycle`].
    Lifecycle(Vec<LifecycleRule>),
    /// See [`BucketSettings::is_paused`].
    Pause(bool),
    /// See [`BucketSettings::tags`].
    Tags(Tags),
    /// See [`BucketSettings::quota_bytes`].
    Quota(Option<u64>),
    /// Removes all settings but [`BucketSettings::versioning`].
    Reset,
    /// Enables versioning; with false, suspends it.
    Versioning(bool),
    /// Enables object lock, and replaces the default retention.
    ObjectLock(Option<DefaultRetention>),
    /// Removes all settings, unless the bucket has versioning and is not empty. It must be the only change of its edit.
    Delete,
    /// See [`BucketSettings::retention_max`].
    RetentionMax(Option<RetentionLimit>),
    /// See [`BucketExtras::ownership`].
    Ownership(Option<ObjectOwnership>),
    /// See [`BucketExtras::block`].
    PublicBlock(Option<PublicAccessBlock>),
    /// See [`BucketExtras::lifecycle_spelling`]. Each [`BucketChange::Lifecycle`] clears it.
    LifecycleSpelling(Bytes),
    /// See [`BucketExtras::is_listable`].
    PublicAcl(bool),
    /// Lets writers weaken the versioning and the block of public access. It needs an administrator.
    Unpin,
}

/// Changes of one bucket, which all take effect, or none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketEdit {
    changes: Vec<BucketChange>,
    /// SHA-256 of the encoded settings from which the changes were derived.
    basis: Option<[u8; 32]>,
}

/// A bucket with settings, as a node lists it.
///
/// Its records keep their stored bytes: one reply has all buckets, and the names of the fields would multiply its length.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedBucket {
    /// Name of the bucket.
    pub name: String,
    /// Encoded [`BucketSettings`].
    pub settings: Bytes,
    /// See [`BucketSettings::retention_max`].
    pub retention_max: Option<RetentionLimit>,
    /// Encoded [`BucketExtras`]; `None`: the default.
    pub extras: Option<Bytes>,
    /// Bytes that count for its quota; `None` without one, and before the first count.
    pub used_bytes: Option<u64>,
}

/// Returns the bucket of a key, and the name of the object in it.
#[must_use]
pub fn split_key(key: &[u8]) -> Option<(&str, &[u8])> {
    let (bucket, rest) = key.split_at(memchr::memchr(b'/', key.get(..=NAME_BYTES_MAX).unwrap_or(key))?);
    Some((str::from_utf8(bucket).ok()?, rest.get(1..)?))
}

/// Returns the start of all keys of a bucket.
#[must_use]
pub fn prefix_of(bucket: &str) -> Bytes {
    [bucket, "/"].concat().into()
}

/// Checks that a bucket with this name can have settings.
///
/// # Errors
/// [`KvError::Invalid`], which names the rule.
pub fn check_name(bucket: &str) -> Result<(), KvError> {
    let is_refused = |letter: char| letter == '/' || letter.is_control();
    if !(1..=NAME_BYTES_MAX).contains(&bucket.len()) || bucket.contains(is_refused) {
        return Err(KvError::invalid(format!(
            "the name of a bucket has 1 to {NAME_BYTES_MAX} bytes, without / and control characters"
        )));
    }
    Ok(())
}

/// Checks that these rules are no longer than the settings of a bucket may be.
///
/// # Errors
/// [`KvError::Invalid`], which names the limit.
pub fn check_rules_length(rules: &[LifecycleRule]) -> Result<(), KvError> {
    check_length(&encode(&rules))
}

fn encode(value: &impl Serialize) -> Bytes {
    // Texts, numbers and lists can always be serialised.
    postcard::to_vec(value).unwrap_or_default().into()
}

/// Checks the length first, because the decoded form can be many times as long.
fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, KvError> {
    check_length(bytes)?;
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        _ => Err(KvError::Invalid("the settings have an unknown format: upgrade all programs".into())),
    }
}

fn check_length(encoded: &[u8]) -> Result<(), KvError> {
    if encoded.len() > SETTINGS_BYTES_MAX {
        return Err(KvError::invalid(format!(
            "the settings have {} bytes, and those of a bucket may have {SETTINGS_BYTES_MAX}: use fewer rules",
            encoded.len()
        )));
    }
    Ok(())
}

impl BucketSettings {
    /// Returns the bytes that nodes store.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(
            &self.versioning.map_or(BucketRecord::V1(self), |versioning| BucketRecord::V2(self, versioning)),
        )
    }

    /// Decodes the result of [`BucketSettings::encode`].
    ///
    /// # Errors
    /// The bytes are too long, or of another format.
    pub fn decode(bytes: &[u8]) -> Result<Self, KvError> {
        decode(bytes).map(|record| match record {
            BucketRecord::V1(settings) => settings,
            BucketRecord::V2(settings, versioning) => Self { versioning: Some(versioning), ..settings },
        })
    }

    /// Returns the settings of `bucket` after a change of an administrator; see also [`BucketSettings::edited_by_writer`].
    /// `now`: the time in seconds since 1970.
    ///
    /// # Errors
    /// [`KvError::Invalid`] if the change breaks a rule or a limit.
    pub fn changed(mut self, bucket: &str, change: BucketChange, now: u64) -> Result<Self, KvError> {
        match change {
            BucketChange::Policy(text) => {
                let policy = text.map(|text| PublicPolicy::parse(bucket, text)).transpose();
                self.policy = policy.map_err(|error| KvError::invalid(error.to_string()))?;
            }
            BucketChange::Cors(rules) => {
                cors::check_rules(&rules).map_err(KvError::invalid)?;
                self.cors = rules;
            }
            BucketChange::Lifecycle(rules) => {
                self.lifecycle = lifecycle::adopt(rules, &self.lifecycle, now).map_err(KvError::invalid)?;
                self.extras.lifecycle_spelling.clear();
            }
            BucketChange::Pause(is_paused) => self.is_paused = is_paused,
            BucketChange::Tags(tags) => {
                check_tags(&tags, BUCKET_TAGS_MAX).map_err(KvError::invalid)?;
                self.tags = tags;
            }
            BucketChange::Quota(bytes) => self.quota_bytes = bytes,
            BucketChange::Reset => self = Self { versioning: self.versioning, ..Self::default() },
            BucketChange::Versioning(is_enabled) => {
                self.versioning = Some(Versioning::switched(self.versioning, !is_enabled, now)?);
                self.extras.unpinned.versioning = false;
            }
            BucketChange::ObjectLock(retention) => {
                self.versioning = Some(Versioning::locked(self.versioning, retention)?);
                self.extras.unpinned.versioning = false;
            }
            BucketChange::Delete => self = Self::default(),
            BucketChange::RetentionMax(limit) => self.retention_max = limit,
            BucketChange::Ownership(ownership) => self.extras.ownership = ownership,
            BucketChange::PublicBlock(block) => {
                self.extras.block = block;
                self.extras.unpinned.block = false;
            }
            BucketChange::PublicAcl(is_listable) => self.extras.is_listable = is_listable,
            BucketChange::Unpin => self.unpin(true, true),
            BucketChange::LifecycleSpelling(spelling) if spelling.len() > extras::SPELLING_BYTES_MAX => {
                let max = extras::SPELLING_BYTES_MAX;
                return Err(KvError::invalid(format!(
                    "the spelling of lifecycle rules may have {max} bytes"
                )));
            }
            BucketChange::LifecycleSpelling(spelling) => self.extras.lifecycle_spelling = spelling,
        }
        check_length(&self.encode()).map(|()| self)
    }

    /// Returns the reason if the default retention exceeds the limit. Each put would then lock its version for too long.
    #[must_use]
    pub fn retention_conflict(&self) -> Option<String> {
        self.default_retention_above(self.retention_max?)
    }

    /// [`BucketSettings::retention_conflict`] for another limit.
    #[must_use]
    pub fn default_retention_above(&self, limit: RetentionLimit) -> Option<String> {
        let retention =
            self.versioning?.default_retention.filter(|it| it.period.seconds() > limit.seconds)?;
        Some(format!(
            "the default retention, {retention}, would exceed the limit of {limit}: choose a shorter one, or a higher limit \
             with `kvadmin bucket set BUCKET --default-retention MODE:TIME --retention-max TIME`"
        ))
    }

    /// Returns the rules that delete now.
    pub fn active_rules(&self) -> impl Iterator<Item = &LifecycleRule> + Clone {
        self.lifecycle.iter().filter(|rule| rule.is_enabled && !self.is_paused)
    }
}

impl BucketEdit {
    /// Returns changes that are refused unless the bucket still has the settings `basis`. Only the first record is compared,
    /// because each setting in the others is replaced as a whole.
    #[must_use]
    pub fn derived_from(basis: &BucketSettings, changes: Vec<BucketChange>) -> Self {
        Self { changes, basis: Some(Sha256::digest(basis.encode()).into()) }
    }

    /// Returns the settings of `bucket` after all changes. `now`: the time in seconds since 1970.
    ///
    /// # Errors
    /// [`KvError::Failed`] if the changes were derived from other settings. See also [`BucketSettings::changed`].
    pub fn apply(self, bucket: &str, before: &BucketSettings, now: u64) -> Result<BucketSettings, KvError> {
        if self.basis.is_some_and(|basis| Sha256::digest(before.encode())[..] != basis) {
            return Err(KvError::failed(format!(
                "nothing was changed, because someone else has just changed the bucket {bucket}: repeat the command"
            )));
        }
        // A later change could hide the deletion from the check for versions, and so turn object lock off.
        if self.changes.len() > 1 && self.changes.contains(&BucketChange::Delete) {
            return Err(KvError::Invalid("the deletion of a bucket cannot have further changes".into()));
        }
        self.changes
            .into_iter()
            .try_fold(before.clone(), |settings, change| settings.changed(bucket, change, now))
    }

    /// Returns true if the edit has [`BucketChange::Unpin`].
    #[must_use]
    pub fn unpins(&self) -> bool {
        self.changes.contains(&BucketChange::Unpin)
    }

    /// Checks the length and the number of the changes.
    ///
    /// # Errors
    /// [`KvError::Invalid`], which names the limit.
    pub fn check(&self) -> Result<(), KvError> {
        check_length(&encode(self))?;
        if self.changes.len() > CHANGES_MAX {
            return Err(KvError::invalid(format!("one call can make {CHANGES_MAX} changes of a bucket")));
        }
        Ok(())
    }
}

/// Makes the change, whatever the settings are.
impl From<BucketChange> for BucketEdit {
    fn from(change: BucketChange) -> Self {
        Self { changes: vec![change], basis: None }
    }
}

/// Makes the changes, whatever the settings are.
impl From<Vec<BucketChange>> for BucketEdit {
    fn from(changes: Vec<BucketChange>) -> Self {
        Self { changes, basis: None }
    }
}

impl fmt::Display for BucketEdit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.changes.iter().map(ToString::to_string)).join("; "))
    }
}

/// Describes the change for the audit log.
impl fmt::Display for BucketChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Policy(Some(text)) => write!(f, "set the policy {text}"),
            Self::Policy(None) => f.write_str("remove the policy"),
            Self::Cors(rules) => write!(f, "set the CORS rules {rules:?}"),
            Self::Lifecycle(rules) => {
                f.write_str("set the lifecycle rules:")?;
                rules.iter().try_for_each(|rule| write!(f, " [{rule}]"))
            }
            Self::Pause(true) => f.write_str("pause the lifecycle"),
            Self::Pause(false) => f.write_str("resume the lifecycle"),
            Self::Tags(tags) => write!(f, "set the tags {tags:?}"),
            Self::Quota(Some(bytes)) => write!(f, "set a quota of {bytes} bytes"),
            Self::Quota(None) => f.write_str("remove the quota"),
            Self::Reset => f.write_str("remove all settings"),
            Self::Versioning(true) => f.write_str("enable versioning"),
            Self::Versioning(false) => f.write_str("suspend versioning"),
            Self::ObjectLock(Some(retention)) => write!(f, "lock new versions: {retention}"),
            Self::ObjectLock(None) => f.write_str("enable object lock, without a default retention"),
            Self::Delete => f.write_str("delete the bucket"),
            Self::RetentionMax(Some(limit)) => write!(f, "limit retentions to {limit}"),
            Self::RetentionMax(None) => f.write_str("remove the limit of retentions"),
            Self::Ownership(Some(ownership)) => {
                let state = if ownership.allows_acls() { "on" } else { "off" };
                write!(f, "set the ownership {}: ACLs are {state}", ownership.name())
            }
            Self::Ownership(None) => f.write_str("remove the ownership controls: ACLs are off"),
            Self::PublicBlock(Some(block)) => write!(f, "set the block of public access: {block}"),
            Self::PublicBlock(None) => f.write_str("remove the block of public access"),
            Self::LifecycleSpelling(_) => f.write_str("keep the spelling of the lifecycle rules"),
            Self::PublicAcl(true) => f.write_str("set the ACL public-read"),
            Self::PublicAcl(false) => f.write_str("set the ACL private"),
            Self::Unpin => f.write_str("unpin versioning and the block of public access"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of `docs/dev/format/objects.md`.
    #[test]
    fn record_has_the_documented_bytes() {
        let rule = LifecycleRule { id: "r".into(), created_at: 9, ..LifecycleRule::expiring("p", 30) };
        let settings =
            BucketSettings { lifecycle: vec![rule], quota_bytes: Some(5), ..BucketSettings::default() };
        let rule = [1, b'r', 1, 1, b'p', 0, 0, 0, 1, 1, 0, 30, 0, 0, 0, 9];
        assert_eq!(settings.encode(), [&[0, 0, 0, 1][..], &rule, &[0, 0, 1, 5]].concat());
        assert_eq!(BucketSettings::decode(&settings.encode()), Ok(settings));
    }

    /// Catches: two commands at once, of which one undoes the other.
    #[test]
    fn edit_is_refused_after_another_change() {
        let basis = BucketSettings::default();
        let edit = || {
            BucketEdit::derived_from(&basis, vec![BucketChange::Pause(true), BucketChange::Quota(Some(1))])
        };
        let after = edit().apply("b", &basis, 0).unwrap();
        assert_eq!((after.is_paused, after.quota_bytes), (true, Some(1)));
        assert!(matches!(edit().apply("b", &after, 0), Err(KvError::Failed(_))));
        assert_eq!(BucketEdit::from(BucketChange::Reset).apply("b", &after, 0), Ok(basis));
    }

    /// Catches: one request that keeps the leader busy, or fills the audit log.
    #[test]
    fn edits_and_rules_of_a_request_are_limited() {
        let pauses = |count| BucketEdit::from(vec![BucketChange::Pause(true); count]).check();
        assert!(pauses(CHANGES_MAX).is_ok() && pauses(CHANGES_MAX + 1).is_err());
        for (count, fits) in [(60, true), (70, false)] {
            let rules = vec![LifecycleRule::expiring(&"p".repeat(1_000), 1); count];
            assert_eq!(check_rules_length(&rules).is_ok(), fits);
            assert_eq!(BucketEdit::from(BucketChange::Lifecycle(rules)).check().is_ok(), fits);
        }
    }

    /// Catches: settings that no node can read again.
    #[test]
    fn settings_that_are_too_long_together_are_refused() {
        let rules = |count| (0..count).map(|_| LifecycleRule::expiring(&"p".repeat(1_000), 1)).collect();
        let change = |count| BucketSettings::default().changed("b", BucketChange::Lifecycle(rules(count)), 0);
        assert!(change(60).is_ok_and(|settings| BucketSettings::decode(&settings.encode()).is_ok()));
        assert!(change(70).is_err());
    }
}
