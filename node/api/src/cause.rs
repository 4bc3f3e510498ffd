//! Causes of errors that programs tell apart, and the errors that have one.
//!
//! A cause travels as its number. Never change or reuse a number. A program decodes an unknown number as no cause, so a new
//! kind of error is a new cause, never a new variant of [`KvError`](crate::KvError).

/// Cause of an error, where its variant alone does not tell what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Cause {
    /// The node requires a token, and the client has none.
    NoToken = 0,
    /// No user has the token of the client.
    UnknownToken = 1,
    /// The value was replaced or deleted while it was read. Read it again from its start.
    Replaced = 2,
    /// The disk of the leader, or the disks of a majority, have too little space. Writes resume when there is enough.
    DiskFull = 3,
    /// The user has the maximum number of unfinished uploads.
    TooManyUploads = 4,
    /// The unfinished uploads of the user have reached `limits.upload_bytes_max`.
    TooManyUploadBytes = 5,
    /// The upload has expired, or another writer has continued or ended it.
    UploadEnded = 6,
    /// The server at an address answers in HTTP, as the monitoring port of a node does.
    HttpServer = 7,
    /// One node refuses another, because that is no member of the cluster. Clients get the problem `stranger` instead.
    NotAMember = 8,
    /// The request needs a higher cluster version. It works once all nodes are upgraded.
    FeatureOff = 9,
    /// The request is for another group of the store, or needs the map of ranges. The client follows by itself.
    #[doc(hidden)]
    Moved = 10,
    /// A batch, a transaction or a revision is used with keys of several units. `kvadmin range list` shows the rules.
    SpansUnits = 11,
    /// The group that has the keys cannot be reached. It is not the one of the given endpoints.
    GroupDown = 12,
    /// The bucket of the key has reached its quota. `kvadmin bucket show` has the figures.
    QuotaReached = 13,
    /// The cluster serves no keys, because it is a restored, emptied or replaced group. `kvadmin cluster health` has advice.
    GroupDetached = 14,
    /// The keys were lost with a group, and are not restored yet. They may have existed.
    KeysLost = 15,
    /// A retention or a legal hold protects the version.
    #[doc(hidden)]
    VersionLocked = 16,
    /// The key has no version with this id.
    #[doc(hidden)]
    NoSuchVersion = 17,
    /// The version is a delete marker, which has no lock and no tags.
    #[doc(hidden)]
    DeleteMarker = 18,
    /// The versioning or the object lock of the bucket does not allow the request.
    #[doc(hidden)]
    BucketState = 19,
    /// The bucket refuses writes, because it is being deleted.
    #[doc(hidden)]
    BucketClosed = 20,
    /// The bucket cannot be deleted, because it has versions or delete markers.
    #[doc(hidden)]
    BucketNotEmpty = 21,
    /// Only a member that does not answer may still have the next changes of a watch.
    #[doc(hidden)]
    MemberNeeded = 22,
    /// A feed cannot begin, because a group with some of its keys does not answer.
    #[doc(hidden)]
    GroupNeeded = 23,
    /// The group has no map of ranges.
    #[doc(hidden)]
    NoRanges = 24,
}

impl Cause {
    /// All causes. A cause that is missing here decodes as none.
    const ALL: &[Self] = &[
        Self::NoToken,
        Self::UnknownToken,
        Self::Replaced,
        Self::DiskFull,
        Self::TooManyUploads,
        Self::TooManyUploadBytes,
        Self::UploadEnded,
        Self::HttpServer,
        Self::NotAMember,
        Self::FeatureOff,
        Self::Moved,
        Self::SpansUnits,
        Self::GroupDown,
        Self::QuotaReached,
        Self::GroupDetached,
        Self::KeysLost,
        Self::VersionLocked,
        Self::NoSuchVersion,
        Self::DeleteMarker,
        Self::BucketState,
        Self::BucketClosed,
        Self::BucketNotEmpty,
        Self::MemberNeeded,
        Self::GroupNeeded,
        Self::NoRanges,
    ];
}

/// Encoding of an optional cause as its number, for `#[serde(with)]`.
pub(crate) mod as_number {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::Cause;

    #[expect(clippy::ref_option, clippy::trivially_copy_pass_by_ref, reason = "serde sets the signature")]
    pub(crate) fn serialize<S: Serializer>(cause: &Option<Cause>, serializer: S) -> Result<S::Ok, S::Error> {
        cause.map(|cause| cause as u32).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Cause>, D::Error> {
        let number = Option::<u32>::deserialize(deserializer)?;
        Ok(Cause::ALL.iter().copied().find(|cause| Some(*cause as u32) == number))
    }
}

/// Errors and texts that have a cause.
#[doc(hidden)]
pub mod texts {
    use super::Cause;
    use crate::uploads::UPLOADS_MAX;
    use crate::users::UserRole;
    use crate::{KvError, Reason};

    const UPLOADS_ADVICE: &str = "`kvadmin uploads` lists and ends them";

    /// Returns the error for a client without a token.
    #[must_use]
    pub fn no_token() -> KvError {
        KvError::Denied(Reason::new(
            Cause::NoToken,
            "this node requires a token; an administrator creates one with `kvadmin user add`; give it to `kvadmin \
             --token-file`, or to your client as its `token`, or in `KVCLIENT_TOKEN_FILE`",
        ))
    }

    /// Advice for an operator who has no token.
    pub const WAY_IN: &str =
        "the file node-admin.token in the data directory of each node has an administrator's token";

    /// State of a store after a repair that may have lost rights, and the way out.
    pub const ON_HOLD: &str = "the store is on hold, because its repair may have brought back old users or settings of \
        buckets: run `kvadmin --token-file DATA_DIR/node-admin.token access confirm`";

    /// Returns the error for each caller of a store that is on hold.
    #[must_use]
    pub fn on_hold() -> KvError {
        KvError::denied(ON_HOLD)
    }

    /// Returns the error for a client without a token that may do less than it has asked for.
    #[must_use]
    pub fn beyond_anonymous_role(role: UserRole, needed: UserRole) -> KvError {
        KvError::Denied(Reason::new(
            Cause::NoToken,
            format!(
                "callers without a token have the role {role}, so this request requires a token with the role {needed}"
            ),
        ))
    }

    /// Returns the error for a token of no user.
    #[must_use]
    pub fn unknown_token() -> KvError {
        KvError::Denied(Reason::new(
            Cause::UnknownToken,
            "no user has this token: the user was removed, or belongs to another cluster; an administrator creates \
             a new token with `kvadmin user add`",
        ))
    }

    /// Returns the error for the token of a user that has expired.
    #[must_use]
    pub fn expired_user(name: &str) -> KvError {
        KvError::Denied(Reason::new(
            Cause::UnknownToken,
            format!(
                "the user {name} has expired: an administrator renews it with `kvadmin user set {name} --expires TIME`"
            ),
        ))
    }

    /// Returns the error for a put that lacks disk space. `why_not_cold`: reason why no file moves to object storage.
    #[must_use]
    pub fn disk_nearly_full(free_bytes: u64, needed_bytes: u64, why_not_cold: Option<&str>) -> KvError {
        let cold = why_not_cold.map(|why| format!("{why}; or ")).unwrap_or_default();
        KvError::Failed(Reason::new(
            Cause::DiskFull,
            format!(
                "the disk is nearly full: {} MiB free, puts need {} MiB; {cold}free disk space or delete keys, and \
             puts resume automatically",
                free_bytes >> 20,
                needed_bytes >> 20
            ),
        ))
    }

    /// Returns the error for a put that lacks space on the value disks. `unusable`: number of those that are absent or have
    /// failed.
    #[must_use]
    pub fn value_disks_nearly_full(unusable: usize) -> KvError {
        let unusable =
            if unusable > 0 { format!(", and {unusable} of them cannot be used") } else { String::new() };
        KvError::Failed(Reason::new(
            Cause::DiskFull,
            format!(
                "the disk is nearly full: the value disks have no space left{unusable}, and the rest of the data directory is kept \
             for GC; see `kvadmin disk list`; add a disk or delete keys, and puts resume automatically"
            ),
        ))
    }

    /// Returns the error for a disk that has no space for any write.
    #[must_use]
    pub fn disk_full() -> KvError {
        KvError::Failed(Reason::new(
            Cause::DiskFull,
            "the disk is full, and there is no space even for deletes: remove or move other files, and writes \
             resume automatically",
        ))
    }

    /// Returns the error for a disk with too few free inodes.
    #[must_use]
    pub fn few_inodes(free: u64) -> KvError {
        KvError::Failed(Reason::new(
            Cause::DiskFull,
            format!(
                "the disk has only {free} free inodes, so it can hold hardly any more files: delete files of other \
             programs, and writes resume automatically"
            ),
        ))
    }

    /// Returns the error for a long value that exceeds its share of the free disk space.
    #[must_use]
    pub fn no_space_for_long_value(free_bytes: u64) -> KvError {
        KvError::Failed(Reason::new(
            Cause::DiskFull,
            format!(
                "the disk has only {} MiB free for puts, and a long value may take half of that; free disk space or delete keys",
                free_bytes >> 20
            ),
        ))
    }

    /// Returns the error for a put for which these voters lack disk space.
    #[must_use]
    pub fn disks_nearly_full(nodes: &[u64]) -> KvError {
        let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
        KvError::Failed(Reason::new(
            Cause::DiskFull,
            format!(
                "the disks of nodes {} are nearly full, and puts need a majority with free space; free disk space \
             there, and puts resume automatically; `kvadmin cluster health` has the details",
                nodes.join(" and ")
            ),
        ))
    }

    /// Returns the reason of a read whose value is no longer there.
    #[must_use]
    pub fn replaced() -> Reason {
        Reason::new(Cause::Replaced, REPLACED)
    }

    /// Text of a failure with [`Cause::Replaced`].
    pub const REPLACED: &str = "the value was replaced while it was read; read it again";

    /// Returns the reason of a write whose upload is no longer there.
    #[must_use]
    pub fn upload_ended(upload: impl std::fmt::Display) -> Reason {
        let text = format!(
            "{upload} is no longer there: it was written or discarded, has expired, or another writer has continued it"
        );
        Reason::new(Cause::UploadEnded, text)
    }

    /// Returns the reason why a group refuses a request for keys that it does not serve.
    #[must_use]
    pub fn needs_map() -> Reason {
        Reason::new(Cause::Moved, "this request needs the map of ranges, which has changed")
    }

    /// Returns the error for a request that this group does not serve.
    #[must_use]
    pub fn moved() -> KvError {
        KvError::Failed(needs_map())
    }

    /// Returns the reason why a watch waits for a member.
    #[must_use]
    pub fn member_needed() -> Reason {
        let text = "no other node has the next changes; start this one, or remove it from the cluster";
        Reason::new(Cause::MemberNeeded, text)
    }

    /// Returns the reason why a feed waits for a group.
    #[must_use]
    pub fn group_needed() -> Reason {
        let text = "a group with some of its keys does not answer: see `kvadmin cluster health`";
        Reason::new(Cause::GroupNeeded, text)
    }

    /// Returns the error of a cluster that `group attach` has replaced, or given up.
    #[must_use]
    pub fn replaced_group() -> KvError {
        KvError::Failed(Reason::new(Cause::GroupDetached, GROUP_REPLACED))
    }

    /// Text of the failure of a cluster that `group attach` has replaced, or given up.
    pub const GROUP_REPLACED: &str = "`kvadmin group attach` has replaced this cluster, so it serves no keys: stop it, and use another group's address";

    /// Returns the error of a restored group.
    #[must_use]
    pub fn restored_group(group: u8) -> KvError {
        KvError::Failed(Reason::new(
            Cause::GroupDetached,
            format!(
                "this is a restored copy of group {group}, whose keys may have moved since: it serves none until \
             `kvadmin group attach`"
            ),
        ))
    }

    /// Returns the error of a new cluster at the addresses of a group.
    #[must_use]
    pub fn emptied_group(group: u8) -> KvError {
        KvError::Failed(Reason::new(
            Cause::GroupDetached,
            format!(
                "this cluster has started without the data of group {group}, at its addresses, so it serves no keys: mount \
             the right disks, or restore the group from a backup, and run `kvadmin group attach`"
            ),
        ))
    }

    /// Returns the error for a request whose answer depends on lost keys.
    #[must_use]
    pub fn keys_lost() -> KvError {
        KvError::Failed(Reason::new(
            Cause::KeysLost,
            "these keys were lost with a group, and are not restored yet: `kvadmin group attach` prints the command",
        ))
    }

    /// Returns the reason of an invalid request with [`SpansUnits`](Cause::SpansUnits). `keys` names them.
    #[must_use]
    pub fn spans_units(keys: impl std::fmt::Display) -> Reason {
        let text = format!(
            "the request spans several units ({keys}), which can be in different groups; batches, transactions and \
             revisions work within one unit: see `kvadmin range list`"
        );
        Reason::new(Cause::SpansUnits, text)
    }

    /// Returns the error for one upload too many.
    #[must_use]
    pub fn too_many_uploads() -> KvError {
        KvError::Failed(Reason::new(
            Cause::TooManyUploads,
            format!("a user may have {UPLOADS_MAX} unfinished uploads; {UPLOADS_ADVICE}"),
        ))
    }

    /// Returns the error for one upload too many, of a kind that `limits.multipart_uploads_max` limits.
    #[must_use]
    pub fn too_many_of_setting(max: u32, uploads: &str) -> KvError {
        KvError::Failed(Reason::new(
            Cause::TooManyUploads,
            format!("a user may have {max} {uploads} (`limits.multipart_uploads_max`); {UPLOADS_ADVICE}"),
        ))
    }

    /// Returns the error for a part that exceeds the quota of its user.
    #[must_use]
    pub fn too_many_upload_bytes(bytes: u64, bytes_max: u64) -> KvError {
        KvError::Failed(Reason::new(
            Cause::TooManyUploadBytes,
            format!(
                "the unfinished uploads of this user have {bytes} bytes, and `limits.upload_bytes_max` allows \
             {bytes_max}; {UPLOADS_ADVICE}"
            ),
        ))
    }

    /// Returns the error for a part of a user whose uploads have their share of the free disk space.
    #[must_use]
    pub fn uploads_fill_disk(bytes: u64) -> KvError {
        KvError::Failed(Reason::new(
            Cause::TooManyUploadBytes,
            format!(
                "the unfinished uploads of this user have {bytes} bytes, and may take only half of the disk space that is free for puts \
             (`limits.upload_bytes_max`); {UPLOADS_ADVICE}"
            ),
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
        KvError::Failed(Reason::new(
            Cause::QuotaReached,
            format!(
                "the quota of the bucket {bucket} has no space for this write: {why}; delete objects (with versions: `kvadmin bucket \
             prune {word}`), end unfinished uploads (`kvadmin uploads`), or raise it with `kvadmin bucket set {word} \
             --quota SIZE`",
                word = crate::names::shell_word(bucket)
            ),
        ))
    }

    /// Returns the error for the removal of a protected version, or for a weaker retention.
    #[must_use]
    pub fn version_locked() -> KvError {
        KvError::Denied(Reason::new(
            Cause::VersionLocked,
            "the version is locked by a retention or a legal hold, which `kvadmin history KEY` shows",
        ))
    }

    /// Returns [`version_locked`] for a user who has asked to bypass governance, and lacks that right.
    #[must_use]
    pub fn bypass_refused(user: &str) -> KvError {
        KvError::Denied(Reason::new(
            Cause::VersionLocked,
            format!(
                "the version is locked by a retention or a legal hold, which `kvadmin history KEY` shows, and user {user} lacks \
             the right to bypass governance: see `kvadmin user set {user} --bypass-governance`"
            ),
        ))
    }

    /// Returns the error for an action that an objects-only user may not take.
    #[must_use]
    pub fn objects_only(user: &str, action: &str) -> KvError {
        KvError::denied(format!(
            "user {user} is objects-only, and may not {action}: ask an administrator, or use another user"
        ))
    }

    /// Returns the refusal for a writer who would weaken a pinned setting.
    #[must_use]
    pub fn pinned(user: &str, bucket: &str, action: &str) -> KvError {
        KvError::denied(format!(
            "user {user} may not {action}, because the protection of the bucket {bucket} is pinned: ask an administrator, who \
             can also hand it to writers with `kvadmin bucket set {} --unpin`",
            crate::names::shell_word(bucket)
        ))
    }

    /// Returns the error for the change of a missing version.
    #[must_use]
    pub fn no_such_version() -> KvError {
        KvError::Invalid(Reason::new(
            Cause::NoSuchVersion,
            "the key has no such version: `kvadmin history KEY` lists them",
        ))
    }

    /// Returns the error for a lock or tags on a delete marker.
    #[must_use]
    pub fn delete_marker() -> KvError {
        KvError::Invalid(Reason::new(
            Cause::DeleteMarker,
            "the version is a delete marker, which can only be removed",
        ))
    }

    /// Returns the error for a request that does not suit the versioning of its bucket.
    #[must_use]
    pub fn bucket_state(why: &str) -> KvError {
        KvError::Invalid(Reason::new(
            Cause::BucketState,
            format!("the settings of the bucket do not allow this: {why}"),
        ))
    }

    /// Returns the error for a write during the deletion of its bucket.
    #[must_use]
    pub fn bucket_closed() -> KvError {
        KvError::Failed(Reason::new(
            Cause::BucketClosed,
            "the bucket is being deleted, so nothing was written: try again in a few seconds",
        ))
    }

    /// Returns the error for the deletion of a bucket with versions.
    #[must_use]
    pub fn bucket_not_empty() -> KvError {
        KvError::Failed(Reason::new(
            Cause::BucketNotEmpty,
            "the bucket still has versions or delete markers: remove each by its id first",
        ))
    }

    /// Returns the reason why a server that has sent these bytes is no kvnode.
    #[must_use]
    pub fn strange_greeting(printable: &str) -> Reason {
        let cause = printable.starts_with("HTTP/").then_some(Cause::HttpServer);
        Reason::quoting(cause, format!("its first bytes are {printable:?}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Reason;

    /// Catches: a cause whose number has changed, or that does not decode. Programs of other versions would mistake it.
    #[test]
    fn numbers_of_causes_are_frozen() {
        let names = "NoToken UnknownToken Replaced DiskFull TooManyUploads TooManyUploadBytes UploadEnded HttpServer \
            NotAMember FeatureOff Moved SpansUnits GroupDown QuotaReached GroupDetached KeysLost VersionLocked NoSuchVersion \
            DeleteMarker BucketState BucketClosed BucketNotEmpty MemberNeeded GroupNeeded NoRanges";
        assert_eq!(names.split(' ').count(), Cause::ALL.len());
        for (number, name) in (0..).zip(names.split(' ')) {
            let bytes = [1, number, 1, b'x'];
            let reason: Reason = postcard::from_bytes(&bytes).unwrap();
            assert_eq!(format!("{:?}", reason.cause().unwrap()), name);
            assert_eq!(postcard::to_vec(&reason).unwrap(), bytes);
            assert_eq!(serde_json::to_value(&reason).unwrap(), json!({ "cause": number, "text": "x" }));
        }
    }

    /// Catches: a cause of a later node that makes its error undecodable, or passes for another cause.
    #[test]
    fn unknown_cause_is_none_and_keeps_its_text() {
        for number in [200, 256 + 3, u32::MAX] {
            let bytes = postcard::to_vec(&(Some(number), "why")).unwrap();
            let positional: Reason = postcard::from_bytes(&bytes).unwrap();
            let named: Reason = serde_json::from_value(json!({ "cause": number, "text": "why" })).unwrap();
            assert_eq!([positional, named], [Reason::from("why"), Reason::from("why")]);
        }
    }
}
