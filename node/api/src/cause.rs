//! Causes of errors that programs tell apart.
//!
//! An older client cannot decode a new variant of [`KvError`], so a cause travels as the start of a text. Only this file
//! writes and recognises these texts. Programs of other versions rely on each start: never change or remove one.

use crate::KvError;
use crate::admin::Problem;
use crate::feeds::FeedState;

/// Cause of an error, where its variant alone does not tell what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Cause {
    /// The node requires a token, and the client has none.
    NoToken,
    /// No user has the token of the client.
    UnknownToken,
    /// The value was replaced or deleted while it was read. Read it again from its start.
    Replaced,
    /// The disk of the leader, or the disks of a majority, have too little space. Writes resume when there is enough.
    DiskFull,
    /// The user has the maximum number of unfinished uploads.
    TooManyUploads,
    /// The unfinished uploads of the user have reached `limits.upload_bytes_max`.
    TooManyUploadBytes,
    /// The upload has expired, or another writer has continued or ended it.
    UploadEnded,
    /// The server at an address answers in HTTP, as the monitoring port of a node does.
    HttpServer,
    /// One node refuses another, because that is no member of the cluster.
    NotAMember,
    /// The request needs a feature that the cluster has not switched on. The text names the nodes for which it waits.
    FeatureOff,
    /// The request is for another group of the store, or needs the map of ranges. The client follows by itself.
    #[doc(hidden)]
    Moved,
    /// A batch, a transaction or a revision is used with keys of several units. `kvadmin range list` shows the rules.
    SpansUnits,
    /// The group that has the keys cannot be reached. It is not the one of the given endpoints.
    GroupDown,
    /// The bucket of the key has reached its quota. `kvadmin bucket show` has the figures.
    QuotaReached,
    /// The cluster serves no keys, because it is a restored, emptied or replaced group. `kvadmin cluster health` has advice.
    GroupDetached,
    /// The keys were lost with a group, and are not restored yet. They may have existed.
    KeysLost,
    /// A retention or a legal hold protects the version.
    #[doc(hidden)]
    VersionLocked,
    /// The key has no version with this id.
    #[doc(hidden)]
    NoSuchVersion,
    /// The version is a delete marker, which has no lock and no tags.
    #[doc(hidden)]
    DeleteMarker,
    /// The versioning or the object lock of the bucket does not allow the request.
    #[doc(hidden)]
    BucketState,
    /// The bucket refuses writes, because it is being deleted.
    #[doc(hidden)]
    BucketClosed,
    /// The bucket cannot be deleted, because it has versions or delete markers.
    #[doc(hidden)]
    BucketNotEmpty,
    /// Only a member that does not answer may still have the next changes of a watch.
    #[doc(hidden)]
    MemberNeeded,
    /// A feed cannot begin, because a group with some of its keys does not answer.
    #[doc(hidden)]
    GroupNeeded,
}

/// Kind of error in which a text travels.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Carrier {
    /// [`KvError::denied`].
    Denial,
    /// [`KvError::Failed`].
    Failure,
    /// [`KvError::Invalid`].
    Invalid,
}

/// Defines a constant for each start, with which [`texts`] writes it, and the table by which [`Cause`] recognises it.
macro_rules! starts {
    ($($name:ident = ($carrier:ident, $cause:ident, $start:expr);)*) => {
        $(const $name: &str = $start;)*
        const STARTS: &[(Carrier, Cause, &str)] = &[$((Carrier::$carrier, Cause::$cause, $name)),*];
    };
}

starts! {
    NO_TOKEN = (Denial, NoToken, "this node requires a token");
    UNKNOWN_TOKEN = (Denial, UnknownToken, "no user has this token");
    VERSION_LOCKED = (Denial, VersionLocked, "the version is locked");
    VALUE_REPLACED = (Failure, Replaced, before(b';', texts::REPLACED));
    DISK_NEARLY_FULL = (Failure, DiskFull, "the disk is nearly full");
    DISK_FULL = (Failure, DiskFull, "the disk is full");
    DISK_HAS_ONLY = (Failure, DiskFull, "the disk has only ");
    DISKS_NEARLY_FULL = (Failure, DiskFull, "the disks of nodes ");
    TOO_MANY_UPLOADS = (Failure, TooManyUploads, "a user may have ");
    TOO_MANY_UPLOAD_BYTES = (Failure, TooManyUploadBytes, "the unfinished uploads of this user have ");
    ENDED_UPLOAD = (Failure, UploadEnded, before(b':', texts::UPLOAD_ENDED));
    FEATURE_OFF = (Failure, FeatureOff, "the cluster lacks a feature: ");
    QUOTA_REACHED = (Failure, QuotaReached, "the quota of the bucket ");
    MOVED = (Failure, Moved, texts::NEEDS_MAP);
    RESTORED_GROUP = (Failure, GroupDetached, "this is a restored copy of group ");
    EMPTIED_GROUP = (Failure, GroupDetached, "this cluster has started without the data of group ");
    REPLACED_GROUP = (Failure, GroupDetached, before(b',', texts::GROUP_REPLACED));
    KEYS_LOST = (Failure, KeysLost, "these keys were lost with a group");
    BUCKET_CLOSED = (Failure, BucketClosed, "the bucket is being deleted");
    BUCKET_NOT_EMPTY = (Failure, BucketNotEmpty, "the bucket still has versions");
    SPANS_UNITS = (Invalid, SpansUnits, "the request spans several units");
    NO_SUCH_VERSION = (Invalid, NoSuchVersion, "the key has no such version");
    DELETE_MARKER = (Invalid, DeleteMarker, "the version is a delete marker");
    BUCKET_STATE = (Invalid, BucketState, "the settings of the bucket do not allow this");
}

/// Start of the reason why a server is no kvnode. The bytes follow in quotes.
const FIRST_BYTES: &str = "its first bytes are ";

/// Returns the start of a constant text, up to the first such punctuation mark.
const fn before(mark: u8, text: &str) -> &str {
    let mut rest = text.as_bytes();
    while let [first, others @ ..] = rest
        && *first != mark
    {
        rest = others;
    }
    text.split_at(text.len() - rest.len()).0
}

impl Cause {
    /// Recognises the reason of a missing right.
    #[doc(hidden)]
    #[must_use]
    pub fn of_denial(why: &str) -> Option<Self> {
        Self::by_start(Carrier::Denial, why)
    }

    /// Recognises the text of a failure.
    #[doc(hidden)]
    #[must_use]
    pub fn of_failure(why: &str) -> Option<Self> {
        Self::by_start(Carrier::Failure, why)
    }

    /// Recognises the text of an invalid request.
    #[doc(hidden)]
    #[must_use]
    pub fn of_invalid(why: &str) -> Option<Self> {
        Self::by_start(Carrier::Invalid, why)
    }

    /// Recognises a text that quotes the last attempts of a call. The oldest nodes report a full disk as
    /// [`KvError::Unavailable`], so the client repeats the call until its deadline.
    #[doc(hidden)]
    #[must_use]
    pub fn of_attempts(text: &str) -> Option<Self> {
        let quoted = KvError::Unavailable(DISK_NEARLY_FULL.into()).to_string();
        text.contains(&quoted).then_some(Self::DiskFull)
    }

    /// Recognises the reason why no node was reached.
    #[doc(hidden)]
    #[must_use]
    pub fn of_unreachable(why: &str) -> Option<Self> {
        if why.ends_with(texts::MEMBER_NEEDED) {
            return Some(Self::MemberNeeded);
        }
        why.ends_with(texts::GROUP_DOWN).then_some(Self::GroupDown)
    }

    /// Recognises the stored state of a feed that waits for a node.
    #[doc(hidden)]
    #[must_use]
    pub fn of_feed(state: &FeedState) -> Option<Self> {
        match state {
            FeedState::Failing(why) if why == texts::GROUP_NEEDED => Some(Self::GroupNeeded),
            // The state quotes an error, to which an older consumer may have added its group.
            FeedState::Failing(why) if why.contains(texts::MEMBER_NEEDED) => Some(Self::MemberNeeded),
            _ => None,
        }
    }

    /// Recognises the reason why a server is no kvnode.
    #[doc(hidden)]
    #[must_use]
    pub fn of_greeting(why: &str) -> Option<Self> {
        why.strip_prefix(FIRST_BYTES)?.starts_with("\"HTTP/").then_some(Self::HttpServer)
    }

    /// Recognises a problem of the cluster.
    #[doc(hidden)]
    #[must_use]
    pub fn of_problem(problem: &Problem) -> Option<Self> {
        // Any subject may precede the verb.
        problem.message.contains(texts::NOT_A_MEMBER.trim_start_matches("it ")).then_some(Self::NotAMember)
    }

    fn by_start(carrier: Carrier, text: &str) -> Option<Self> {
        let row = STARTS.iter().find(|(of, _, start)| *of == carrier && text.starts_with(start));
        row.map(|(_, cause, _)| *cause)
    }
}

impl KvError {
    /// Returns the cause, if it is one that programs tell apart.
    #[must_use]
    pub fn cause(&self) -> Option<Cause> {
        match self {
            Self::Failed(why) => Cause::of_failure(why),
            Self::Unavailable(_) => Cause::of_attempts(&self.to_string()),
            Self::Invalid(why) if self.denied_reason().is_none() => Cause::of_invalid(why),
            _ => self.denied_reason().and_then(Cause::of_denial),
        }
    }
}

/// Errors and texts that have a cause.
#[doc(hidden)]
pub mod texts {
    use super::{
        BUCKET_CLOSED, BUCKET_NOT_EMPTY, BUCKET_STATE, DELETE_MARKER, DISK_FULL, DISK_HAS_ONLY,
        DISK_NEARLY_FULL, DISKS_NEARLY_FULL, EMPTIED_GROUP, FEATURE_OFF, FIRST_BYTES, KEYS_LOST,
        NO_SUCH_VERSION, NO_TOKEN, QUOTA_REACHED, RESTORED_GROUP, SPANS_UNITS, TOO_MANY_UPLOAD_BYTES,
        TOO_MANY_UPLOADS, UNKNOWN_TOKEN, VERSION_LOCKED,
    };
    use crate::KvError;
    use crate::uploads::UPLOADS_MAX;

    /// Text of a failure with [`Replaced`](super::Cause::Replaced). Older programs compare all of it.
    pub const REPLACED: &str = "the value was replaced while it was read; read it again";
    /// Text of a failure with [`UploadEnded`](super::Cause::UploadEnded).
    pub const UPLOAD_ENDED: &str =
        "the upload is no longer there: it has expired, or another writer has continued or ended it";
    /// End of a problem with [`NotAMember`](super::Cause::NotAMember).
    pub const NOT_A_MEMBER: &str = "it is not a member of the cluster";
    /// End of a reason with [`GroupDown`](super::Cause::GroupDown), after the name of the group.
    pub const GROUP_DOWN: &str = "is down, or has other addresses: see `kvadmin cluster health`";
    /// Reason with [`MemberNeeded`](super::Cause::MemberNeeded). The records of feeds store it.
    pub const MEMBER_NEEDED: &str =
        "no other node has the next changes; start this one, or remove it from the cluster";
    /// Reason with [`GroupNeeded`](super::Cause::GroupNeeded). The records of feeds store it.
    pub const GROUP_NEEDED: &str =
        "a group with some of its keys does not answer: see `kvadmin cluster health`";

    const UPLOADS_ADVICE: &str = "`kvadmin uploads` lists and ends them";

    /// Returns the error for a client without a token.
    #[must_use]
    pub fn no_token() -> KvError {
        KvError::denied(format!(
            "{NO_TOKEN}; an administrator creates one with `kvadmin user add`; give it to `kvadmin \
             --token-file`, or to `Builder::token` of the client; {WAY_IN}"
        ))
    }

    /// Advice for an operator who is locked out of a closed node.
    pub const WAY_IN: &str = "if you have no administrator's token, restart the node with s3.access_key and s3.secret_key \
        (the former ones, if it had any), and use node-admin.token in its data directory; only require_tokens = false \
        opens a closed store, to everyone";

    /// Returns the error for a client without a token, while no user exists who could create one.
    #[must_use]
    pub fn no_users(advice: &str) -> KvError {
        KvError::denied(format!("{NO_TOKEN}, but there are no users yet: {advice}"))
    }

    /// Returns the error for a token of no user. Older nodes compare all of its text.
    #[must_use]
    pub fn unknown_token() -> KvError {
        KvError::denied(format!(
            "{UNKNOWN_TOKEN}: the user was removed, or belongs to another cluster; an administrator creates \
             a new token with `kvadmin user add`"
        ))
    }

    /// Returns the error for a put that lacks disk space. `why_not_cold`: reason why no file moves to object storage.
    #[must_use]
    pub fn disk_nearly_full(free_bytes: u64, needed_bytes: u64, why_not_cold: Option<&str>) -> KvError {
        let cold = why_not_cold.map(|why| format!("{why}; or ")).unwrap_or_default();
        KvError::Failed(format!(
            "{DISK_NEARLY_FULL}: {} MiB free, puts need {} MiB; {cold}free disk space or delete keys, and \
             puts resume automatically",
            free_bytes >> 20,
            needed_bytes >> 20
        ))
    }

    /// Returns the error for a put that lacks space on the value disks. `unusable`: number of those that are absent or have
    /// failed.
    #[must_use]
    pub fn value_disks_nearly_full(unusable: usize) -> KvError {
        let unusable =
            if unusable > 0 { format!(", and {unusable} of them cannot be used") } else { String::new() };
        KvError::Failed(format!(
            "{DISK_NEARLY_FULL}: the value disks have no space left{unusable}, and the rest of the data directory is kept \
             for GC; see `kvadmin disk list`; add a disk or delete keys, and puts resume automatically"
        ))
    }

    /// Returns the error for a disk that has no space for any write.
    #[must_use]
    pub fn disk_full() -> KvError {
        KvError::Failed(format!(
            "{DISK_FULL}, and there is no space even for deletes: remove or move other files, and writes \
             resume automatically"
        ))
    }

    /// Returns the error for a disk with too few free inodes.
    #[must_use]
    pub fn few_inodes(free: u64) -> KvError {
        KvError::Failed(format!(
            "{DISK_HAS_ONLY}{free} free inodes, so it can hold hardly any more files: delete files of other \
             programs, and writes resume automatically"
        ))
    }

    /// Returns the error for a long value that exceeds its share of the free disk space.
    #[must_use]
    pub fn no_space_for_long_value(free_bytes: u64) -> KvError {
        KvError::Failed(format!(
            "{DISK_HAS_ONLY}{} MiB free for puts, and a long value may take half of that; free disk space or delete keys",
            free_bytes >> 20
        ))
    }

    /// Returns the error for a put for which these voters lack disk space.
    #[must_use]
    pub fn disks_nearly_full(nodes: &[u64]) -> KvError {
        let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
        KvError::Failed(format!(
            "{DISKS_NEARLY_FULL}{} are nearly full, and puts need a majority with free space; free disk space \
             there, and puts resume automatically; `kvadmin cluster health` has the details",
            nodes.join(" and ")
        ))
    }

    /// Returns the error for a request whose feature cannot be switched on for this reason.
    #[must_use]
    pub fn feature_off(why: String) -> KvError {
        match super::Cause::of_failure(&why) {
            // To switch a feature on is a write, which a full disk refuses.
            Some(_) => KvError::Failed(why),
            None => KvError::Failed(without_feature(&why)),
        }
    }

    /// Returns the text of a failure with [`FeatureOff`](super::Cause::FeatureOff).
    #[must_use]
    pub fn without_feature(why: &str) -> String {
        format!("{FEATURE_OFF}{why}")
    }

    /// Start of each text with [`Moved`](super::Cause::Moved). Clients of all versions recognise the cause by it.
    pub const NEEDS_MAP: &str = "this request needs the map of ranges";

    /// Returns the error for a request that this group does not serve. Only users of older clients see it.
    #[must_use]
    pub fn moved() -> KvError {
        KvError::Failed(format!(
            "{NEEDS_MAP}, because its keys can be in several groups of nodes: upgrade the client, or use HTTP"
        ))
    }

    /// Text of the failure of a cluster that `group attach` has replaced, or given up.
    pub const GROUP_REPLACED: &str = "`kvadmin group attach` has replaced this cluster, so it serves no keys: stop it, and use another group's address";

    /// Returns the error of a restored group.
    #[must_use]
    pub fn restored_group(group: u8) -> KvError {
        KvError::Failed(format!(
            "{RESTORED_GROUP}{group}, whose keys may have moved since: it serves none until \
             `kvadmin group attach`"
        ))
    }

    /// Returns the error of a new cluster at the addresses of a group.
    #[must_use]
    pub fn emptied_group(group: u8) -> KvError {
        KvError::Failed(format!(
            "{EMPTIED_GROUP}{group}, at its addresses, so it serves no keys: mount \
             the right disks, or restore the group from a backup, and run `kvadmin group attach`"
        ))
    }

    /// Returns the error for a request whose answer depends on lost keys.
    #[must_use]
    pub fn keys_lost() -> KvError {
        KvError::Failed(format!(
            "{KEYS_LOST}, and are not restored yet: `kvadmin group attach` prints the command"
        ))
    }

    /// Returns the text of an invalid request with [`SpansUnits`](super::Cause::SpansUnits). `keys` names them.
    #[must_use]
    pub fn spans_units(keys: impl std::fmt::Display) -> String {
        format!(
            "{SPANS_UNITS} ({keys}), which can be in different groups; batches, transactions and \
             revisions work within one unit: see `kvadmin range list`"
        )
    }

    /// Returns the error for one upload too many.
    #[must_use]
    pub fn too_many_uploads() -> KvError {
        KvError::Failed(format!("{TOO_MANY_UPLOADS}{UPLOADS_MAX} unfinished uploads; {UPLOADS_ADVICE}"))
    }

    /// Returns the error for one multipart upload too many.
    #[must_use]
    pub fn too_many_multiparts(max: u32) -> KvError {
        KvError::Failed(format!(
            "{TOO_MANY_UPLOADS}{max} unfinished uploads of S3 (`limits.multipart_uploads_max`); {UPLOADS_ADVICE}"
        ))
    }

    /// Returns the error for a part that exceeds the quota of its user.
    #[must_use]
    pub fn too_many_upload_bytes(bytes: u64, bytes_max: u64) -> KvError {
        KvError::Failed(format!(
            "{TOO_MANY_UPLOAD_BYTES}{bytes} bytes, and `limits.upload_bytes_max` allows \
             {bytes_max}; {UPLOADS_ADVICE}"
        ))
    }

    /// Returns the error for a part of a user whose uploads have their share of the free disk space.
    #[must_use]
    pub fn uploads_fill_disk(bytes: u64) -> KvError {
        KvError::Failed(format!(
            "{TOO_MANY_UPLOAD_BYTES}{bytes} bytes, and may take only half of the disk space that is free for puts \
             (`limits.upload_bytes_max`); {UPLOADS_ADVICE}"
        ))
    }

    /// Returns the error for a put that exceeds the quota of its bucket.
    #[must_use]
    pub fn quota_reached(bucket: &str, used_bytes: u64, quota_bytes: u64) -> KvError {
        lacks_quota(bucket, &format!("{used_bytes} of {quota_bytes} bytes are used"))
    }

    /// [`quota_reached`] with another reason.
    #[must_use]
    pub fn lacks_quota(bucket: &str, why: &str) -> KvError {
        KvError::Failed(format!(
            "{QUOTA_REACHED}{bucket} has no space for this write: {why}; delete objects (with versions: `kvadmin bucket \
             prune {bucket}`), end unfinished uploads (`kvadmin uploads`), or raise it with `kvadmin bucket set {bucket} \
             --quota SIZE`"
        ))
    }

    /// Returns the error for the removal of a protected version, or for a weaker retention.
    #[must_use]
    pub fn version_locked() -> KvError {
        KvError::denied(format!(
            "{VERSION_LOCKED} by a retention or a legal hold, which `kvadmin history KEY` shows"
        ))
    }

    /// Returns [`version_locked`] for a user who has asked to bypass governance, and lacks that right.
    #[must_use]
    pub fn bypass_refused(user: &str) -> KvError {
        KvError::denied(format!(
            "{VERSION_LOCKED} by a retention or a legal hold, which `kvadmin history KEY` shows, and user {user} lacks \
             the right to bypass governance: see `kvadmin user set {user} --bypass-governance`"
        ))
    }

    /// Returns the error for an action that an objects-only user may not take.
    #[must_use]
    pub fn objects_only(user: &str, action: &str) -> KvError {
        KvError::denied(format!(
            "user {user} is objects-only, and may not {action}: ask an administrator, or use another user"
        ))
    }

    /// Returns the error for the change of a missing version.
    #[must_use]
    pub fn no_such_version() -> KvError {
        KvError::Invalid(format!("{NO_SUCH_VERSION}: `kvadmin history KEY` lists them"))
    }

    /// Returns the error for a lock or tags on a delete marker.
    #[must_use]
    pub fn delete_marker() -> KvError {
        KvError::Invalid(format!("{DELETE_MARKER}, which can only be removed"))
    }

    /// Returns the error for a request that does not suit the versioning of its bucket.
    #[must_use]
    pub fn bucket_state(why: &str) -> KvError {
        KvError::Invalid(format!("{BUCKET_STATE}: {why}"))
    }

    /// Returns the error for a write during the deletion of its bucket.
    #[must_use]
    pub fn bucket_closed() -> KvError {
        KvError::Failed(format!("{BUCKET_CLOSED}, so nothing was written: try again in a few seconds"))
    }

    /// Returns the error for the deletion of a bucket with versions.
    #[must_use]
    pub fn bucket_not_empty() -> KvError {
        KvError::Failed(format!("{BUCKET_NOT_EMPTY} or delete markers: remove each by its id first"))
    }

    /// Returns the reason why a server that has sent these bytes is no kvnode.
    #[must_use]
    pub fn strange_greeting(printable: &str) -> String {
        format!("{FIRST_BYTES}{printable:?}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a changed text, by which a new consumer would hide why a feed waits.
    #[test]
    fn waiting_feeds_are_recognised_as_they_are_stored() {
        let member = "no other node has the next changes; start this one, or remove it from the cluster";
        let group = "a group with some of its keys does not answer: see `kvadmin cluster health`";
        let of = |why: &str| Cause::of_feed(&FeedState::Failing(why.into()));
        assert_eq!(Cause::of_unreachable(member), Some(Cause::MemberNeeded));
        assert_eq!(of(&format!("db2: {member}; group 2 is down")), Some(Cause::MemberNeeded));
        assert_eq!(of(group), Some(Cause::GroupNeeded));
        assert_eq!(of("status 500"), None);
    }

    /// Catches: a changed start, which programs of other versions would not recognise.
    #[test]
    fn starts_stay_as_other_versions_know_them() {
        let known = [
            "this node requires a token",
            "no user has this token",
            "the version is locked",
            "the value was replaced while it was read",
            "the disk is nearly full",
            "the disk is full",
            "the disk has only ",
            "the disks of nodes ",
            "a user may have ",
            "the unfinished uploads of this user have ",
            "the upload is no longer there",
            "the cluster lacks a feature: ",
            "the quota of the bucket ",
            "this request needs the map of ranges",
            "this is a restored copy of group ",
            "this cluster has started without the data of group ",
            "`kvadmin group attach` has replaced this cluster",
            "these keys were lost with a group",
            "the bucket is being deleted",
            "the bucket still has versions",
            "the request spans several units",
            "the key has no such version",
            "the version is a delete marker",
            "the settings of the bucket do not allow this",
        ];
        assert_eq!(STARTS.iter().map(|(.., start)| *start).collect::<Vec<_>>(), known);
    }
}
