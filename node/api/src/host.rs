//! The node as its gateway sees it. `kv-replica` implements these traits, and `kv-gateway` calls them.
//!
//! Only [`GatewayHost::enter`] leads to keys and values, and its calls pass the same check of rights as a connection.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tarpc::ServerError;
use tarpc::context::Context;
use tokio::sync::watch;

use crate::audit::AuditLog;
use crate::buckets::{BucketSettings, PublicPolicy, Versioning};
use crate::feeds::WebhookFeed;
use crate::kv::{KvRequest, KvResponse};
use crate::members::Member;
use crate::once::AtomicWrite;
use crate::ranges::{GroupId, KeySpan};
use crate::transport::Welcome;
use crate::users::{Principal, Token, UserRole};
use crate::{KvError, Limits};

/// Answers the requests of one user.
pub type KvHandler =
    Box<dyn Fn(Context, KvRequest) -> BoxFuture<'static, Result<KvResponse, ServerError>> + Send + Sync>;

/// The node in whose process a gateway runs.
pub trait GatewayHost: Send + Sync {
    /// Returns what replaces a connection to this node.
    fn enter(&self, token: Option<&Token>) -> (Welcome, KvHandler);

    /// Returns the number of this node.
    fn node_id(&self) -> u64;

    /// Returns the members of its group.
    fn members(&self) -> Vec<Member>;

    /// Returns the reason if this node is behind. Its users and settings may then be missing, or days old.
    fn behind(&self) -> Option<String>;

    /// Returns true if this node has applied all that its group had committed a moment ago.
    fn is_current(&self) -> bool;

    /// Returns the role of callers without a token, by all that this node has applied. `None`: they have none.
    fn anonymous_role(&self) -> BoxFuture<'_, Option<UserRole>>;

    /// Returns the time in seconds since 1970.
    fn unix_seconds(&self) -> u64;

    /// Returns the user with this access key.
    fn s3_user<'a>(&'a self, access_key: &'a str) -> BoxFuture<'a, Result<Option<Arc<S3User>>, KvError>>;

    /// Returns the user of a token, as far as this node knows. Only for the audit log.
    fn user_of<'a>(&'a self, token: &'a Token) -> BoxFuture<'a, Option<Arc<Principal>>>;

    /// Returns true if this node knows the user as objects-only. A node may lag, so this must decide no right.
    fn is_objects_only<'a>(&'a self, name: &'a str) -> BoxFuture<'a, bool>;

    /// Returns the audit log. The calls of [`GatewayHost::enter`] log no refusal and no edit of a version: the gateway does.
    fn audit_log(&self) -> Arc<AuditLog>;

    /// Returns settings that may be a second old. Never waits, so they must decide no right.
    fn recent_buckets(&self) -> Arc<dyn BucketLookup>;

    /// Returns the settings that this node has applied.
    fn current_buckets(&self) -> BoxFuture<'_, Result<Arc<dyn BucketLookup>, KvError>>;

    /// Returns the settings after each change that was acknowledged before this call.
    fn newest_buckets(&self, patience: Duration) -> BoxFuture<'_, Result<Arc<dyn BucketLookup>, KvError>>;

    /// Returns the versioning of a bucket, as far as this node has applied it.
    fn versioning<'a>(&'a self, bucket: &'a str) -> BoxFuture<'a, Option<Versioning>>;

    /// Returns the feeds whose events this node must send, now and after each change. There are none unless it leads the first
    /// group. Feeds with a gap are left out, and so are those whose user cannot read the bucket: the store reports both.
    fn webhook_feeds(&self) -> watch::Receiver<Vec<WebhookFeed>>;

    /// Returns the group of a key, as far as this node knows; `None`: the store has no ranges.
    fn group_of(&self, key: &[u8]) -> Option<GroupId>;

    /// Returns the keys with this prefix that each group has; nothing if the store has no ranges.
    fn shares_of(&self, prefix: &[u8]) -> Vec<Vec<KeySpan>>;

    /// Returns true if the store has more than one group.
    fn has_other_groups(&self) -> bool;

    /// Returns true while a rule for units only counts the requests that it would refuse.
    fn has_tried_rule(&self) -> bool;

    /// Returns the limits of uploads, and the free disk space.
    fn upload_space(&self) -> UploadSpace;

    /// Notes that a value was refused because the disk has only `free_bytes` free for puts.
    fn note_lack_of_space(&self, free_bytes: u64);

    /// Checks the keys and sizes of a write as a node with these limits does. Writes nothing.
    fn check_write(&self, limits: &Limits, write: &AtomicWrite) -> Result<(), KvError>;

    /// Records the start of an S3 request in the metrics.
    fn begin_s3_request(&self, operation: &str) -> RequestTimer;
}

/// Records the end of a request with its outcome. If it is dropped instead, the request counts as cancelled.
pub type RequestTimer = Box<dyn FnOnce(&'static str) + Send>;

/// The settings of all buckets as of one time.
pub trait BucketLookup: Send + Sync {
    /// Returns the settings of a bucket, if it has any.
    fn get(&self, bucket: &str) -> Option<&BucketSettings>;

    /// Returns the names of the buckets with settings.
    fn names(&self) -> Vec<&str>;

    /// Returns the policy of a bucket, if it has an effect on this node.
    fn policy(&self, bucket: &str) -> Option<&PublicPolicy>;

    /// Returns true if the ACL `public-read` of an object in this bucket has an effect on this node.
    fn honours_acls(&self, bucket: &str) -> bool;

    /// Returns true if the ACL `public-read` of this bucket lets everyone list it on this node.
    fn is_listable_by_acl(&self, bucket: &str) -> bool;

    /// Returns true if everyone may read or list anything in this bucket on this node.
    fn is_open(&self, bucket: &str) -> bool {
        self.policy(bucket).is_some() || self.honours_acls(bucket) || self.is_listable_by_acl(bucket)
    }

    /// Returns the seal for the mark of an object that gets the ACL `public-read` now.
    ///
    /// # Errors
    /// The setting of the bucket or of this node that forbids it.
    fn seal_for_new_acl(&self, bucket: &str) -> Result<u64, String>;

    /// Returns the token with which a gateway reads for the public.
    fn public_token(&self) -> Option<Token>;

    /// Returns true once all groups support settings of buckets.
    fn is_prepared(&self) -> bool;
}

/// A user who may sign S3 requests. `Debug` prints no secret.
pub struct S3User {
    /// Name and rights.
    pub user: Arc<Principal>,
    /// Secret key of the signatures: the password, or else the token.
    pub secret_key: String,
    /// Token with which a gateway makes the calls.
    pub token: String,
    /// True if the service refuses each change of a bucket's settings to this user.
    pub is_objects_only: bool,
}

impl std::fmt::Debug for S3User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.user.fmt(f)
    }
}

/// Space that the uploads of one user can have on this node.
#[derive(Clone, Copy, Debug)]
pub struct UploadSpace {
    /// The setting `limits.upload_bytes_max`.
    pub bytes_max: Option<u64>,
    /// The setting `limits.multipart_uploads_max`.
    pub multiparts_max: u32,
    /// Disk space that is free for puts, in bytes.
    pub free_bytes: u64,
}
