//! Arguments of `kvadmin bucket`.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use kv_api::buckets::{CorsRule, DefaultRetention, RetentionLimit};
use kv_client::manage::{KeepVersions, WantedSettings, parse_name_prefix, stored_prefix};

use super::keys::large_size;
use super::versions::{age, default_retention, keep_versions, retention_limit};

/// S3 buckets and their settings.
#[derive(Debug, Subcommand)]
pub enum Bucket {
    /// Create a bucket. An existing one keeps its objects and settings, and is no error.
    ///
    /// It writes the empty key BUCKET/. Exit 2 for a new name that S3 does not allow, and 5 if the user may not read
    /// the whole bucket. In JSON, created is false if the bucket existed.
    Create(NamedBucket),
    /// List the buckets that have settings, and what is public in each.
    ///
    /// The column SIZE includes old versions. A bucket without a quota is counted when its size is first asked for, and
    /// followed until a week after the last request. In JSON, size is null during a count, and in the output of
    /// commands that change a bucket.
    List,
    /// Show all settings of a bucket.
    Show(NamedBucket),
    /// Keep versions, make a prefix public, allow a web site, expire a prefix, or set a quota. Other settings stay as they are.
    ///
    /// A prefix lies within the bucket: logs/, not shop/logs/. A time of more than a day is rounded up to whole days. A
    /// quota without a unit is in bytes. The rule of --allow-origin allows all methods and headers. --public and
    /// --allow-acls are refused if the block of public access would defeat them.
    ///
    /// The command makes all its changes or none, and fails if someone else has changed the bucket meanwhile. For ACLs,
    /// the block of public access and --retention-max, the later change wins instead.
    ///
    /// In a sharded store, a change needs group 1. If another group does not answer, the outcome is unknown, and that
    /// group gets the change when it returns.
    Set(SetBucket),
    /// Remove old versions now and permanently. Current values and locked versions stay. Shows how much, and asks.
    ///
    /// Without --older-than, it removes all old versions that have no lock, and then the delete markers that hide
    /// nothing. It works while the disk or the quota refuses puts, and while clients write. It goes on past a key that
    /// fails, and then exits with an error.
    ///
    /// An age counts from the write, delete or restore that has replaced the version, or from the restore that has
    /// inserted it. Time by which log time has fallen behind the clock does not count.
    Prune(PruneBucket),
    /// Stop the lifecycle of a bucket, so that nothing expires. Its rules stay.
    Pause(NamedBucket),
    /// Continue the lifecycle of a bucket.
    Resume {
        #[command(flatten)]
        bucket: NamedBucket,
        /// Do not ask if objects are due.
        #[arg(long)]
        yes: bool,
    },
}

/// One bucket.
#[derive(Debug, Args)]
pub struct NamedBucket {
    /// Name of the bucket.
    #[arg(value_name = "BUCKET", value_parser = bucket_name)]
    pub name: String,
}

/// Options of `bucket prune`.
#[derive(Debug, Args)]
pub struct PruneBucket {
    /// The bucket.
    #[command(flatten)]
    pub bucket: NamedBucket,
    /// Only versions of the objects with this prefix in the bucket, such as img/ or 'img*'.
    #[arg(long, value_parser = parse_name_prefix)]
    pub prefix: Option<String>,
    /// Only versions that were replaced or deleted at least so long ago, such as 12h.
    #[arg(long, value_name = "TIME", value_parser = age)]
    pub older_than: Option<Duration>,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
}

/// Changes of the settings of a bucket. Each prefix is one within the bucket: `img/` is a folder, `img*` all that begins with
/// `img`, and `*` everything.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)))]
#[command(override_usage = "kvadmin bucket set <BUCKET> <OPTIONS>")]
pub struct SetBucket {
    /// The bucket.
    #[command(flatten)]
    pub bucket: NamedBucket,
    /// Keep overwritten and deleted objects for this time, such as 30d, or `forever`. First shows how much is due now. `off`
    /// keeps no further ones.
    #[arg(long, value_name = "TIME", value_parser = keep_versions, group = "change")]
    pub keep_versions: Option<KeepVersions>,
    /// Let S3 clients lock versions. Afterwards, neither this nor versioning can be turned off.
    #[arg(long, group = "change")]
    pub object_lock: bool,
    /// Let only administrators lock a version for longer than this time, such as 90d. [default: 366d for compliance]
    #[arg(long, value_name = "TIME", value_parser = retention_limit, group = "change")]
    pub retention_max: Option<RetentionLimit>,
    /// Return to that default.
    #[arg(long, group = "change", conflicts_with = "retention_max")]
    pub no_retention_max: bool,
    /// Lock each new version that has no retention of its own, such as governance:30d or compliance:1y. Needs object lock.
    #[arg(long, value_name = "MODE:TIME", value_parser = default_retention, group = "change")]
    pub default_retention: Option<DefaultRetention>,
    /// Give new versions no retention. Existing ones keep theirs.
    #[arg(long, group = "change", conflicts_with = "default_retention")]
    pub no_default_retention: bool,
    /// Let everyone read the objects with this prefix in the bucket, without a key: img/, 'img*', or '*' for all.
    #[arg(long, value_name = "PREFIX", value_parser = parse_name_prefix, group = "change")]
    pub public: Vec<String>,
    /// Also let everyone list these objects.
    #[arg(long, requires = "public")]
    pub listable: bool,
    /// Remove this prefix from the policy. '*' also ends all ACLs; another prefix asks if the bucket allows ACLs.
    #[arg(long, value_name = "PREFIX", group = "change")]
    pub private: Vec<String>,
    /// Let each writer publish single objects with the ACL public-read of S3. Asks if earlier ACLs would return.
    #[arg(long, group = "change")]
    pub allow_acls: bool,
    /// Refuse that ACL, and ignore the stored ones until --allow-acls. Also ends that of the bucket itself.
    #[arg(long, group = "change", conflicts_with = "allow_acls")]
    pub no_acls: bool,
    /// Block all public access, by policy and by ACL. Both stay stored.
    #[arg(long, group = "change", conflicts_with_all = ["public", "allow_acls"])]
    pub block_public: bool,
    /// Remove the block of public access.
    #[arg(long, group = "change", conflicts_with = "block_public")]
    pub no_block_public: bool,
    /// Let the pages of a web site, such as `https://app.example`, use presigned URLs and read public objects (CORS).
    #[arg(long, value_name = "ORIGIN", value_parser = origin, group = "change")]
    pub allow_origin: Vec<String>,
    /// Remove a web site from the CORS rules.
    #[arg(long, value_name = "ORIGIN", group = "change")]
    pub remove_origin: Vec<String>,
    /// Delete the objects with this prefix --days after their last write. First shows how much is due now.
    #[arg(long, value_name = "PREFIX", value_parser = parse_name_prefix, group = "change", requires = "days")]
    pub expire: Vec<String>,
    /// Number of days for --expire.
    #[arg(long, requires = "expire")]
    pub days: Option<u32>,
    /// End the expiry of all objects with this prefix.
    #[arg(long, value_name = "PREFIX", group = "change")]
    pub keep: Vec<String>,
    /// Refuse puts once the objects, old versions and unfinished uploads have this size, such as 100GiB.
    #[arg(long, value_name = "SIZE", value_parser = large_size, group = "change")]
    pub quota: Option<u64>,
    /// Remove the quota.
    #[arg(long, group = "change", conflicts_with = "quota")]
    pub no_quota: bool,
    /// Let writers remove versions, change versioning and the block of public access, and delete the bucket. An
    /// administrator's next --keep-versions or --block-public pins that setting again.
    #[arg(long, group = "change")]
    pub unpin: bool,
    /// Do not ask if a rule deletes objects or old versions now, if versioning ends or begins beside times to live, or about
    /// a prefix or ACLs.
    #[arg(long)]
    pub yes: bool,
}

impl SetBucket {
    /// Returns the wanted changes.
    pub fn options(self) -> WantedSettings {
        WantedSettings {
            keep_versions: self.keep_versions,
            object_lock: self.object_lock,
            retention_max: self.retention_max,
            no_retention_max: self.no_retention_max,
            default_retention: self.default_retention,
            no_default_retention: self.no_default_retention,
            public: self.public,
            listable: self.listable,
            private: self.private.iter().map(|typed| stored_prefix(typed)).collect(),
            allow_acls: self.allow_acls,
            no_acls: self.no_acls,
            block_public: self.block_public,
            no_block_public: self.no_block_public,
            allow_origin: self.allow_origin,
            remove_origin: self.remove_origin,
            expire: self.expire,
            days: self.days,
            keep: self.keep.iter().map(|typed| stored_prefix(typed)).collect(),
            quota: self.quota,
            no_quota: self.no_quota,
            unpin: self.unpin,
        }
    }
}

fn bucket_name(text: &str) -> Result<String, String> {
    let name = text.strip_suffix('/').unwrap_or(text);
    kv_api::buckets::check_name(name).map(|()| name.into()).map_err(|error| error.to_string())
}

fn origin(text: &str) -> Result<String, String> {
    let origin = CorsRule::plain_origin(text);
    let has_only_host =
        origin.split_once("://").is_some_and(|(_, host)| !host.is_empty() && !host.contains('/'));
    if origin == "*" || has_only_host {
        return Ok(origin.into());
    }
    Err("expected a scheme and a host, such as https://app.example, or * for all web sites".into())
}
