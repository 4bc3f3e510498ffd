//! The right that each request needs. `docs/dev/format/wire.md` shows the same table.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::buckets::prefix_of;
use kv_api::cause::texts;
use kv_api::feeds::FeedQuery;
use kv_api::kv::{GetRequest, KvRequest, KvResponse, WriteOp, WriteRequest};
use kv_api::once::{AtomicWrite, Condition, KeyChange};
use kv_api::users::{Grant, Principal, UserRole};
use kv_lsm::ScanRange;
use tarpc::RequestName;

use super::is_anonymous;
use super::stopping::Continues;
use crate::metrics::requests::Reply;
use crate::service::buckets::BucketTable;
use crate::service::scans::remaining_range;

/// Maximum number of prefixes in an error message.
const SHOWN_MAX: usize = 5;

/// Keys that a request reads or changes.
pub(crate) enum Keys<'a> {
    None,
    One(&'a Bytes),
    Several(&'a [GetRequest]),
    Range(ScanRange),
    /// Keys of all conditions and operations.
    Batch(&'a WriteRequest),
    /// Keys and ranges of all conditions and changes.
    Atomic(&'a AtomicWrite),
    /// The keys of all these grants.
    Grants(&'a [Grant]),
    /// All keys with one of these prefixes; without prefixes, all keys.
    Prefixes(&'a [Bytes]),
    /// All keys: only a user without prefixes may send the request.
    All,
}

/// A request of a service.
pub(crate) trait Method: RequestName + std::fmt::Debug + Sync + Continues + Effect {
    type Response: Reply;

    /// Method, role and keys, as the documentation shows them.
    #[cfg(test)]
    const TABLE: &'static [(&'static str, UserRole, &'static str)];

    /// Returns service and variant, such as `Kv.WriteOnce`. Unlike [`RequestName::name`], this outlives the request.
    fn method(&self) -> &'static str;

    fn role(&self) -> UserRole;

    fn keys(&self) -> Keys<'_>;

    /// Returns a function that wraps an error in a response to this request.
    fn refusal(&self) -> fn(KvError) -> Self::Response;

    /// Returns the error that the response contains, if any.
    fn error(response: &Self::Response) -> Option<&KvError>;
}

/// Effect of a request, which decides when its right is checked.
pub(crate) trait Effect {
    /// Returns true if the request changes nothing, so that a refusal may still replace its reply.
    fn only_reads(&self) -> bool;

    /// Returns true if the request changes data or rights, so that a revocation before it must count.
    fn needs_newest_rights(&self) -> bool {
        !self.only_reads()
    }

    /// Returns true if a gateway may send the request for everyone. Watches, scans and all else never are.
    fn is_public(&self, _buckets: &BucketTable) -> bool {
        false
    }
}

impl Effect for KvRequest {
    fn only_reads(&self) -> bool {
        match self {
            // `FindWrite` stands for a write that may have happened.
            Self::Write { .. }
            | Self::WriteOnce { .. }
            | Self::FindWrite { .. }
            | Self::EndUpload { .. }
            | Self::ChangeBucket { .. }
            | Self::PrepareBuckets { .. }
            | Self::Retag { .. }
            | Self::AddFeed { .. }
            | Self::RemoveFeed { .. }
            | Self::AdvanceFeed { .. }
            | Self::SetNotifications { .. } => false,
            Self::Get { .. }
            | Self::Scan { .. }
            | Self::Release { .. }
            | Self::Nodes { .. }
            | Self::MultiGet { .. }
            | Self::Verify { .. }
            | Self::GetMany { .. }
            | Self::Uploads { .. }
            | Self::Parts { .. }
            | Self::Watch { .. }
            | Self::WatchedKeys { .. }
            | Self::Piece { .. }
            | Self::Close { .. }
            | Self::List { .. }
            | Self::Receipts { .. }
            | Self::Multiparts { .. }
            | Self::Read { .. }
            | Self::Map { .. }
            | Self::Locate { .. }
            | Self::Buckets { .. }
            | Self::OwnUser { .. }
            | Self::Versions { .. }
            | Self::OpenVersion { .. }
            | Self::KeptUsage { .. }
            | Self::ExpirySums { .. }
            | Self::BucketSizes { .. }
            | Self::Feeds { .. } => true,
        }
    }

    fn is_public(&self, buckets: &BucketTable) -> bool {
        match self {
            Self::Map { .. } | Self::Nodes { .. } => true,
            Self::Get { request } => buckets.is_readable(&request.key),
            Self::MultiGet { request } => request.gets.iter().all(|get| buckets.is_readable(&get.key)),
            // The handler checks the ACL of the version that it finds. Pieces exist only of a download that has passed this check.
            Self::Read { request } => buckets.may_be_readable(&request.get.key),
            Self::Piece { key, .. } | Self::Close { key, .. } => buckets.may_be_readable(key),
            Self::List { request } => buckets.is_listable(&request.prefix),
            _ => false,
        }
    }
}

impl Effect for AdminRequest {
    fn only_reads(&self) -> bool {
        self.role() == UserRole::Read || matches!(self, Self::Users { .. } | Self::DamagedKeys { .. })
    }

    /// The other commands must also work on a leader whose log cannot be committed.
    fn needs_newest_rights(&self) -> bool {
        matches!(
            self,
            Self::AddUser { .. }
                | Self::ChangeUser { .. }
                | Self::RotateUser { .. }
                | Self::RemoveUser { .. }
                | Self::SetAnonymous { .. }
                | Self::ConfirmAccess { .. }
        )
    }
}

/// Implements `Method` for the requests of a service. Each row has the name of a method, the fields from
/// which its keys come, the role, the keys, and their description in the documentation.
macro_rules! methods {
    ($service:literal, $request:ident => $response:ident {
        $($method:ident { $($field:ident),* } needs $role:ident, $keys:expr, $shown:literal;)+
    }) => {
        impl Method for $request {
            type Response = $response;

            #[cfg(test)]
            const TABLE: &'static [(&'static str, UserRole, &'static str)] =
                &[$((stringify!($method), UserRole::$role, $shown)),+];

            fn method(&self) -> &'static str {
                match self {
                    $(Self::$method { .. } => concat!($service, ".", stringify!($method)),)+
                }
            }

            fn role(&self) -> UserRole {
                match self {
                    $(Self::$method { .. } => UserRole::$role,)+
                }
            }

            fn keys(&self) -> Keys<'_> {
                match self {
                    $(Self::$method { $($field,)* .. } => $keys,)+
                }
            }

            fn refusal(&self) -> fn(KvError) -> $response {
                match self {
                    $(Self::$method { .. } => |error| $response::$method(Err(error)),)+
                }
            }

            fn error(response: &$response) -> Option<&KvError> {
                match response {
                    $($response::$method(result) => result.as_ref().err(),)+
                }
            }
        }
    };
}

methods! {
    "Kv", KvRequest => KvResponse {
        Get { request } needs Read, Keys::One(&request.key), "the key";
        Write { request } needs Write, Keys::Batch(request), "all keys of the batch; its conditions need only read";
        Scan { request } needs Read, Keys::Range(remaining_range(request)), "the range";
        Release { } needs Read, Keys::None, "";
        Nodes { } needs Read, Keys::None, "";
        MultiGet { request } needs Read, Keys::Several(&request.gets), "all keys";
        WriteOnce { request } needs Write, Keys::Atomic(&request.write), "all keys of the write; its conditions need only read";
        FindWrite { } needs Write, Keys::None, "";
        Verify { write } needs Read, Keys::Atomic(write), "all keys and ranges of the conditions";
        GetMany { request } needs Read, Keys::Several(&request.gets), "all keys";
        Uploads { request } needs Write, between(&request.from, &request.to), "the range";
        Parts { name } needs Write, Keys::One(&name.key), "the key";
        EndUpload { name } needs Write, Keys::One(&name.key), "the key";
        Watch { request } needs Read, between(&request.from, &request.to), "the range";
        WatchedKeys { request } needs Read, between(&request.from, &request.to), "the range";
        Piece { key } needs Read, Keys::One(key), "the key";
        Close { key } needs Read, Keys::One(key), "the key";
        List { request } needs Read, Keys::Range(ScanRange::prefix(&request.prefix)), "the range";
        Receipts { name } needs Write, Keys::One(&name.key), "the key";
        Multiparts { request } needs Write, between(&request.from, &request.to), "the range";
        Read { request } needs Read, Keys::One(&request.get.key), "the key";
        Map { } needs Read, Keys::None, "";
        Locate { span } needs Read, between(&span.from, &span.to), "the range";
        Buckets { name } needs Read, name.as_deref().map_or(Keys::All, bucket), "the bucket, or all keys";
        ChangeBucket { name } needs Write, bucket(name), "the bucket";
        PrepareBuckets { } needs Write, Keys::None, "";
        Retag { key } needs Write, Keys::One(key), "the key";
        OwnUser { } needs Read, Keys::None, "";
        Versions { request } needs Read, Keys::Range(ScanRange::prefix(&request.list.prefix)), "the range";
        OpenVersion { request } needs Read, Keys::One(&request.get.key), "the key";
        KeptUsage { request } needs Read, Keys::Range(ScanRange::prefix(&request.prefix)), "the range";
        ExpirySums { request } needs Read, Keys::Range(ScanRange::prefix(&request.prefix)), "the range";
        BucketSizes { prefixes } needs Read, Keys::Prefixes(prefixes), "the buckets";
        Feeds { query } needs Read, if let FeedQuery::OfBucket(name) = query { bucket(name) } else { Keys::None }, "the bucket, if it names one";
        AddFeed { prefix } needs Admin, Keys::Range(ScanRange::prefix(prefix)), "the range";
        RemoveFeed { } needs Admin, Keys::None, "";
        AdvanceFeed { } needs Read, Keys::None, "";
        SetNotifications { bucket } needs Write, self::bucket(bucket), "the bucket";
    }
}

methods! {
    "Admin", AdminRequest => AdminResponse {
        ClusterStatus { } needs Read, Keys::None, "";
        Segments { } needs Read, Keys::None, "";
        Verify { } needs Admin, Keys::All, "all keys";
        TransferLeader { } needs Admin, Keys::All, "all keys";
        Flush { } needs Admin, Keys::All, "all keys";
        GcStatus { } needs Read, Keys::None, "";
        GcRun { } needs Admin, Keys::All, "all keys";
        GcPause { } needs Admin, Keys::All, "all keys";
        Stats { } needs Read, Keys::None, "";
        Compact { } needs Admin, Keys::All, "all keys";
        Checkpoint { } needs Admin, Keys::All, "all keys";
        VerifyTables { } needs Admin, Keys::All, "all keys";
        ClusterHealth { } needs Read, Keys::None, "";
        TrustClock { } needs Admin, Keys::All, "all keys";
        Members { } needs Read, Keys::None, "";
        ChangeMembers { } needs Admin, Keys::All, "all keys";
        AddUser { user } needs Admin, Keys::Grants(&user.grants), "the prefixes of the new user";
        Users { } needs Admin, Keys::None, "";
        RemoveUser { } needs Admin, Keys::All, "all keys";
        BeginBackup { } needs Admin, Keys::All, "all keys";
        BackupFiles { } needs Admin, Keys::All, "all keys";
        ReadBackup { } needs Admin, Keys::All, "all keys";
        EndBackup { } needs Admin, Keys::All, "all keys";
        Notices { } needs Read, Keys::None, "";
        KeptData { } needs Read, Keys::None, "";
        Scrub { run } needs Admin, if *run { Keys::All } else { Keys::None }, "all keys, to run it";
        CompareContents { } needs Admin, Keys::All, "all keys";
        RebuildNode { } needs Admin, Keys::All, "all keys";
        Overview { } needs Read, Keys::None, "";
        PrefixUsage { prefix } needs Read, Keys::Range(ScanRange::prefix(prefix)), "the range";
        KeyHistory { key } needs Read, Keys::One(key), "the key";
        ColdStatus { } needs Read, Keys::None, "";
        Recall { } needs Admin, Keys::All, "all keys";
        ChangeRanges { } needs Admin, Keys::All, "all keys";
        StoreStatus { } needs Read, Keys::None, "";
        ReleaseBackup { } needs Admin, Keys::All, "all keys";
        RotateUser { } needs Admin, Keys::All, "all keys";
        DamagedKeys { } needs Admin, Keys::None, "";
        CollectSegment { } needs Admin, Keys::All, "all keys";
        RecordBackup { } needs Admin, Keys::All, "all keys";
        ChangeUser { } needs Admin, Keys::All, "all keys";
        Disks { } needs Read, Keys::All, "all keys";
        ChangeDisks { } needs Admin, Keys::All, "all keys";
        DiskHolds { } needs Read, Keys::All, "all keys";
        Reclaim { } needs Admin, Keys::All, "all keys";
        VotersAt { } needs Admin, Keys::All, "all keys";
        Access { } needs Read, Keys::None, "";
        SetAnonymous { } needs Admin, Keys::All, "all keys";
        ConfirmAccess { } needs Admin, Keys::All, "all keys";
    }
}

fn bucket(name: &str) -> Keys<'static> {
    Keys::Range(ScanRange::prefix(&prefix_of(name)))
}

fn between(from: &Bytes, to: &Option<Bytes>) -> Keys<'static> {
    Keys::Range(ScanRange { from: from.clone(), to: to.clone() })
}

impl Keys<'_> {
    /// Returns the key that the audit log names if the request is refused. That is the first one for which `sender` lacks the
    /// role, or else the first one whose versions it changes, or else its first one. A range is named by its start.
    pub(super) fn named(&self, sender: Option<(&Principal, UserRole)>) -> Option<Bytes> {
        let is_foreign = |key: &&Bytes| sender.is_some_and(|(user, role)| !user.may(role, key));
        let is_unreadable = |key: &&Bytes| sender.is_some_and(|(user, _)| !user.covers(key));
        let key = match self {
            Keys::None | Keys::All => None,
            Keys::One(key) => Some(*key),
            Keys::Range(range) => Some(&range.from).filter(|from| !from.is_empty()),
            Keys::Several(gets) => {
                gets.iter().map(|get| &get.key).find(is_foreign).or(gets.first().map(|get| &get.key))
            }
            Keys::Grants(grants) => grants.iter().filter_map(|grant| grant.prefix.as_ref()).find(is_foreign),
            Keys::Prefixes(wanted) => wanted.iter().find(is_foreign).or(wanted.first()),
            Keys::Batch(WriteRequest { checks, ops }) => {
                let checked = || checks.iter().map(|check| &check.key).find(is_unreadable);
                ops.iter()
                    .map(WriteOp::key)
                    .find(is_foreign)
                    .or_else(checked)
                    .or(ops.first().map(WriteOp::key))
            }
            Keys::Atomic(AtomicWrite { conditions, changes }) => {
                let checked = || conditions.iter().map(Condition::key).find(is_unreadable);
                let edit = changes.iter().find(|change| change.concerns_versions());
                let foreign = changes.iter().map(KeyChange::key).find(is_foreign).or_else(checked);
                foreign.or(edit.or(changes.first()).map(KeyChange::key))
            }
        };
        key.cloned()
    }

    /// Returns true if the user has this role for each of the keys. A condition needs only the role read.
    fn are_granted(&self, user: &Principal, role: UserRole) -> bool {
        let may = |key: &Bytes| user.may(role, key);
        match self {
            Keys::None => true,
            Keys::All | Keys::Prefixes([]) => user.may(role, b""),
            Keys::One(key) => may(key),
            Keys::Several(gets) => gets.iter().all(|get| may(&get.key)),
            Keys::Range(range) => user.starts(role).any(|prefix| {
                let allowed = ScanRange::prefix(prefix);
                let ends_within = |end: &Bytes| range.to.as_ref().is_some_and(|to| to <= end);
                range.from >= allowed.from && allowed.to.as_ref().is_none_or(ends_within)
            }),
            Keys::Batch(request) => {
                request.checks.iter().all(|check| user.covers(&check.key))
                    && request.ops.iter().map(WriteOp::key).all(may)
            }
            Keys::Atomic(write) => {
                let is_readable = |condition: &Condition| match condition {
                    Condition::Key(check) => user.covers(&check.key),
                    Condition::Range { from, to, .. } => between(from, to).are_granted(user, UserRole::Read),
                    _ => user.covers(b""),
                };
                write.conditions.iter().all(is_readable) && write.changes.iter().map(KeyChange::key).all(may)
            }
            Keys::Grants(grants) => grants.iter().all(|grant| user.may(role, grant.start())),
            Keys::Prefixes(wanted) => wanted.iter().all(may),
        }
    }
}

/// Checks that a user has the right that a request needs.
///
/// # Errors
/// [`KvError::denied`], which names the missing right.
pub(super) fn check(user: &Principal, needed: UserRole, keys: &Keys<'_>) -> Result<(), KvError> {
    let name = &user.name;
    if !user.has_role(needed) {
        let role = user.grants.iter().map(|grant| grant.role).max();
        if let Some(role) = role.filter(|_| is_anonymous(user)) {
            return Err(texts::beyond_anonymous_role(role, needed));
        }
        let role = role.map_or("none".into(), |role| role.to_string());
        return Err(KvError::denied(format!("user {name} has the role {role}, this request needs {needed}")));
    }
    if user.may(needed, b"") || keys.are_granted(user, needed) {
        return Ok(());
    }
    let prefixes = user.starts(needed);
    let mut shown: Vec<_> =
        prefixes.clone().take(SHOWN_MAX).map(|prefix| prefix.escape_ascii().to_string()).collect();
    if prefixes.clone().count() > SHOWN_MAX {
        shown.push("...".into());
    }
    let shown = shown.join(" or ");
    let remedy = match keys {
        Keys::Range(_) => "limit the request to such a prefix",
        Keys::All => "this request needs a user without prefixes",
        _ => "this request needs others",
    };
    let verb = if user.grants.iter().all(|grant| grant.role >= needed) { "use" } else { "write" };
    let place =
        if prefixes.clone().all(|prefix| prefix.ends_with(b"/")) { "below" } else { "that begin with" };
    Err(KvError::denied(format!("user {name} may {verb} only keys {place} {shown}; {remedy}")))
}

#[cfg(test)]
#[path = "rights_tests.rs"]
mod tests;
