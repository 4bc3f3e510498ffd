//! Calls between groups. Leaders answer them, and each can be repeated.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::kv::Revision;
use kv_api::ranges::{GroupId, GroupStatus, KeySpan, MapStamp, MappedGroup, PlannedMove, SpanSet, StoreMap};
use kv_api::transport::{ClusterSecret, Service};
use kv_api::users::TokenHash;
use kv_api::{KvError, Limits};
use kv_lsm::LogTime;
use serde::{Deserialize, Serialize};

use super::record::{MoveTicket, RangeRelease, Reception};
use crate::users::Provision;

mod hot;

/// Service for the nodes of other groups.
pub(crate) const GROUPS: Service = Service(Service::PEER_FIRST.0 + 6);
/// Maximum number of versions in a page. Each becomes up to four operations.
pub(super) const PAGE_VERSIONS_MAX: usize = 4096;

/// Calls to another group.
#[tarpc::service]
pub(crate) trait GroupPeer {
    /// Describes a cluster, which need not be a group.
    async fn describe() -> Result<ClusterDescription, KvError>;
    /// Makes an empty cluster a group of this store. Returns its place.
    async fn enroll(group: GroupId, map: StoreMap) -> Result<MappedGroup, KvError>;
    /// Tells the map.
    async fn share(map: StoreMap) -> Result<(), KvError>;
    /// Gives the group its claim in this map, and marks the keys `lost`. Fails if the group has changed its part in moves since
    /// it has reported `before`.
    async fn reset(
        map: StoreMap,
        before: GroupStatus,
        revision_floor: Revision,
        lost: SpanSet,
    ) -> Result<(), KvError>;
    /// Makes the source start a move.
    async fn start(planned: PlannedMove, map: StoreMap) -> Result<(), KvError>;
    /// Makes the source abort this move, if it still can.
    async fn abort(planned: PlannedMove) -> Result<(), KvError>;
    /// Makes the target take part in a move. Returns its map, too.
    async fn begin(
        ticket: MoveTicket,
        map: StoreMap,
        time: LogTime,
    ) -> Result<(Reception, StoreMap), KvError>;
    /// Stores versions. Returns the log time of the target; `None`: send them again, with the next number.
    async fn page(
        ticket: MoveTicket,
        number: u64,
        versions: Vec<MovedVersion>,
    ) -> Result<Option<LogTime>, KvError>;
    /// Makes the target the owner.
    async fn accept(ticket: MoveTicket, release: RangeRelease, map: StoreMap) -> Result<(), KvError>;
    /// Makes the target delete its copy.
    async fn cancel(ticket: MoveTicket) -> Result<(), KvError>;
    /// Returns the map if its settings are newer than this version. Any node answers.
    async fn newer_map(version: u64) -> Result<Option<StoreMap>, KvError>;
    /// Tells system records of the first group, also to a group that is not attached yet.
    async fn share_records(store: u64, copy: RecordCopy) -> Result<(), KvError>;
    /// Returns these records as the first group has last told them.
    async fn records(set: RecordSet) -> Result<RecordCopy, KvError>;
    /// Tells how many bytes the other groups have in the buckets with a quota. Returns those of this group.
    async fn exchange_bucket_bytes(others: BucketBytes) -> Result<BucketBytes, KvError>;
    /// Returns the state of the group.
    async fn survey(known: MapStamp, detail: ReportDetail) -> Result<GroupReport, KvError>;
    /// Returns a lower bound for the bytes that the group has in this interval, cold ones included.
    async fn weigh(span: KeySpan) -> Result<u64, KvError>;
    /// Removes the mark from those of these keys that are lost.
    async fn restored(keys: SpanSet) -> Result<(), KvError>;
    /// Tells a cluster without ranges that it runs at the addresses of this group. It then serves no keys.
    async fn recall(group: GroupId, map: StoreMap) -> Result<(), KvError>;
    /// Returns what the status pages of other groups show of this one.
    async fn directory_entry() -> Result<DirectoryEntry, KvError>;
    /// Returns the parts of an interval that the group serves. Fails if they have a value, a version or a delete marker.
    async fn empty_parts(span: KeySpan) -> Result<SpanSet, KvError>;
    /// Makes the first group, or a cluster without ranges, apply the settings of a node. Returns why its key is left out.
    async fn provision(group: GroupId, node: u64, provision: Provision) -> Result<Option<String>, KvError>;
    /// Creates a bucket whose marker this group serves.
    async fn create_bucket(name: String) -> Result<(), KvError>;
    /// Returns the cluster secret, unless its token has this hash, or it must not travel on this connection.
    async fn cluster_secret(known: TokenHash) -> Result<Option<ClusterSecret>, KvError>;
}

/// Facts about a group for people.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DirectoryEntry {
    /// Number of its keys; `None` until they are counted after a move.
    pub keys: Option<u64>,
    /// URL of the status page of its leader.
    pub page: Option<String>,
}

/// Settings of a node that must suit those of the other groups.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct GroupTerms {
    pub limits: Limits,
    pub cold_url: Option<String>,
}

/// A cluster that may become a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ClusterDescription {
    pub place: MappedGroup,
    pub terms: GroupTerms,
    /// Its store, and its number there.
    pub member_of: Option<(u64, GroupId)>,
    /// True if it has keys, or owns a range.
    pub has_keys: bool,
    /// True if it refuses some request of callers without a token.
    pub is_closed: bool,
    /// Number of its members with a vote.
    pub voters: u64,
}

/// Parts of a [`GroupReport`] that the caller needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReportDetail {
    /// All but the slices, which are most of its bytes.
    Totals,
    /// All, for a plan. The group then counts its keys sooner.
    Slices,
}

/// State of a group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct GroupReport {
    pub status: GroupStatus,
    pub place: MappedGroup,
    /// Settings of its leader.
    pub terms: GroupTerms,
    pub claim_number: u64,
    pub stamp: MapStamp,
    /// Its map, if that has anything new for the caller.
    pub map: Option<StoreMap>,
    /// Hash of its copy of each set.
    pub record_hashes: Vec<(RecordSet, u64)>,
    /// True if live bytes and slices are too old for a move.
    pub has_old_count: bool,
    /// The keys that can move, in ascending order.
    pub slices: Vec<KeySlice>,
    /// Lowest rate of changes per second during the last minutes; 0 soon after a move.
    pub lasting_writes: u64,
    /// Cluster version that the data of the group needs.
    pub cluster_version: u32,
    /// Live bytes with which it would refuse puts; `None` until they are measured.
    pub usable_bytes: Option<u64>,
    /// A whole range without keys that the group wants to give to a neighbour.
    pub empty_range: Option<KeySpan>,
    /// Keys that wait for their restore.
    pub lost: SpanSet,
}

impl GroupReport {
    /// Returns true for a cluster that has started without the data of its group.
    pub(super) fn is_emptied(&self) -> bool {
        self.claim_number == 0 && !self.lost.is_empty()
    }
}

/// An interval that can move by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeySlice {
    pub span: KeySpan,
    pub bytes: u64,
    /// Those of its bytes that are in object storage.
    pub cold_bytes: u64,
    /// Its share of the changes of the group, in millionths.
    pub write_share: u64,
}

/// System records that all groups have, and that are copied together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RecordSet {
    /// The users, and all other kinds but the next one. A newer copy replaces them.
    Plain,
    /// The settings of buckets. They have a version of their own, and commit together with the keep rules of the engine.
    Buckets,
}

/// Contents of a [`RecordSet`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum RecordCopy {
    Plain(PlainRecords),
    Buckets(SharedBuckets),
}

/// Keys and values of [`RecordSet::Plain`], as of a revision of the first group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PlainRecords {
    pub revision: Revision,
    pub records: BTreeMap<Bytes, Bytes>,
}

/// Values of the keys with bucket settings.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SharedBuckets {
    /// Empty if there is none.
    pub head: Bytes,
    pub records: BTreeMap<String, Bytes>,
}

/// Bytes that count for a quota, by the name of the bucket.
pub(crate) type BucketBytes = BTreeMap<String, u64>;

/// Newest version of a key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MovedVersion {
    pub key: Bytes,
    pub content: MovedContent,
    pub revision: Revision,
    pub written_at: Option<u32>,
    pub attributes: Bytes,
    /// In the log time of the source.
    pub expires: Option<LogTime>,
}

/// Value of a [`MovedVersion`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) enum MovedContent {
    #[default]
    Deleted,
    /// The value, and the hash of key and value.
    Whole(#[serde(with = "kv_api::encoding")] Bytes, u64),
    /// An upload, and the numbers of its parts, which earlier pages have brought.
    Joined([u8; 24], Vec<u32>),
    /// No version, but the encoded [`KeepOrder::Restore`](kv_lsm::keeping::KeepOrder) for the one before it in the page.
    Stamp(Bytes),
    /// The parts of this upload, which an earlier page has given to a version of the same object. That has this id in its hidden
    /// key, or is the current value.
    PartsOf([u8; 24], Option<u64>),
}

/// Returns the hash with which a value travels.
pub(super) fn hash_of(key: &[u8], value: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(value, xxhash_rust::xxh3::xxh3_64(key))
}
