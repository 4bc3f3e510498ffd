//! The right that each request needs. `docs/dev/format/wire.md` shows the same table.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::buckets::prefix_of;
use kv_api::feeds::FeedQuery;
use kv_api::kv::{GetRequest, KvRequest, KvResponse, WriteOp, WriteRequest};
use kv_api::once::{AtomicWrite, Condition, KeyChange};
use kv_api::users::{User, UserRole};
use kv_lsm::ScanRange;
use tarpc::RequestName;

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

    /// Returns true if a gateway may send the request for everyone. Watches, scans and all else never are.
    fn is_public(&self, _buckets: &BucketTable) -> bool {
        false
    }
}

impl Effect for KvRequest {
    fn only_reads(&self) -> bool {
        // `FindWrite` stands for a write that may have happened.
        !matches!(
            self,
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
                | Self::SetNotifications { .. }
        )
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
        Write { request } needs Write, Keys::Batch(request), "all keys of the batch, conditions included";
        Scan { request } needs Read, Keys::Range(remaining_range(request)), "the range";
        Release { } needs Read, Keys::None, "";
        Nodes { } needs Read, Keys::None, "";
        MultiGet { request } needs Read, Keys::Several(&request.gets), "all keys";
        WriteOnce { request } needs Write, Keys::Atomic(&request.write), "all keys and ranges of the write";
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
        AddUser { user } needs Admin, Keys::Prefixes(&user.prefixes), "the prefixes of the new user";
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
    }
}

fn bucket(name: &str) -> Keys<'static> {
    Keys::Range(ScanRange::prefix(&prefix_of(name)))
}

fn between(from: &Bytes, to: &Option<Bytes>) -> Keys<'static> {
    Keys::Range(ScanRange { from: from.clone(), to: to.clone() })
}

impl Keys<'_> {
    /// Returns the key that the audit log names if the request is refused. That is the first one outside of the prefixes,
    /// or else the first one whose versions it changes, or else its first one. A range is named by its start.
    pub(super) fn named(&self, prefixes: &[Bytes]) -> Option<Bytes> {
        fn foreign<'a>(prefixes: &[Bytes], mut keys: impl Iterator<Item = &'a Bytes>) -> Option<&'a Bytes> {
            keys.find(|key| !prefixes.is_empty() && !prefixes.iter().any(|prefix| key.starts_with(prefix)))
        }
        let key = match self {
            Keys::None | Keys::All => None,
            Keys::One(key) => Some(*key),
            Keys::Range(range) => Some(&range.from).filter(|from| !from.is_empty()),
            Keys::Several(gets) => {
                foreign(prefixes, gets.iter().map(|get| &get.key)).or(gets.first().map(|get| &get.key))
            }
            Keys::Prefixes(wanted) => foreign(prefixes, wanted.iter()).or(wanted.first()),
            Keys::Batch(WriteRequest { checks, ops }) => {
                let keys = ops.iter().map(WriteOp::key).chain(checks.iter().map(|check| &check.key));
                foreign(prefixes, keys).or(ops.first().map(WriteOp::key))
            }
            Keys::Atomic(AtomicWrite { conditions, changes }) => {
                let keys = changes.iter().map(KeyChange::key).chain(conditions.iter().map(Condition::key));
                let edit = changes.iter().find(|change| change.concerns_versions());
                foreign(prefixes, keys).or(edit.or(changes.first()).map(KeyChange::key))
            }
        };
        key.cloned()
    }

    /// Returns true if each of the keys begins with one of the prefixes.
    fn are_within(&self, prefixes: &[Bytes]) -> bool {
        let has_prefix = |key: &Bytes| prefixes.iter().any(|prefix| key.starts_with(prefix));
        match self {
            Keys::None => true,
            Keys::All => false,
            Keys::One(key) => has_prefix(key),
            Keys::Several(gets) => gets.iter().all(|get| has_prefix(&get.key)),
            Keys::Range(range) => prefixes.iter().any(|prefix| {
                let allowed = ScanRange::prefix(prefix);
                let ends_within = |end: &Bytes| range.to.as_ref().is_some_and(|to| to <= end);
                range.from >= allowed.from && allowed.to.as_ref().is_none_or(ends_within)
            }),
            Keys::Batch(request) => {
                let checked = request.checks.iter().map(|check| &check.key);
                checked.chain(request.ops.iter().map(WriteOp::key)).all(has_prefix)
            }
            Keys::Atomic(write) => {
                let is_within = |condition: &Condition| match condition {
                    Condition::Key(check) => has_prefix(&check.key),
                    Condition::Range { from, to, .. } => between(from, to).are_within(prefixes),
                    _ => false,
                };
                write.conditions.iter().all(is_within)
                    && write.changes.iter().map(KeyChange::key).all(has_prefix)
            }
            Keys::Prefixes(wanted) => !wanted.is_empty() && wanted.iter().all(has_prefix),
        }
    }
}

/// Checks that a user has the right that a request needs.
///
/// # Errors
/// [`KvError::denied`], which names the missing right.
pub(super) fn check(user: &User, needed: UserRole, keys: &Keys<'_>) -> Result<(), KvError> {
    let User { name, role, prefixes } = user;
    if *role < needed {
        return Err(KvError::denied(format!("user {name} has the role {role}, this request needs {needed}")));
    }
    if prefixes.is_empty() || keys.are_within(prefixes) {
        return Ok(());
    }
    let mut shown: Vec<_> =
        prefixes.iter().take(SHOWN_MAX).map(|prefix| prefix.escape_ascii().to_string()).collect();
    if prefixes.len() > SHOWN_MAX {
        shown.push("...".into());
    }
    let shown = shown.join(" or ");
    let remedy = match keys {
        Keys::Range(_) => "limit the request to such a prefix",
        Keys::All => "this request needs a user without prefixes",
        _ => "this request needs others",
    };
    let keys = match prefixes.iter().all(|prefix| prefix.ends_with(b"/")) {
        true => format!("keys below {shown}"),
        false => format!("keys that begin with {shown}"),
    };
    Err(KvError::denied(format!("user {name} may use only {keys}; {remedy}")))
}

#[cfg(test)]
#[path = "rights_tests.rs"]
mod tests;
