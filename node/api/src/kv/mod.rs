//! The `Kv` service: reads and writes of keys, and their limits.

mod messages;

pub use messages::*;

use bytes::Bytes;

use crate::KvError;
use crate::buckets::{BucketEdit, ExpirySums, LifecycleRule, ListedBucket};
use crate::downloads::{OpenReply, OpenRequest};
use crate::feeds::{AdvanceReply, ConsumerId, FeedProgress, FeedQuery, ListedFeed, WebhookRules};
use crate::listing::{ListRequest, ListedPage};
use crate::multipart::{OpenMultipart, ReceiptsPage};
use crate::once::{AtomicWrite, OnceReply, OnceRequest, WriteId};
use crate::ranges::{GroupId, KeySpan, MapReply, MapStamp};
use crate::uploads::{PartSummary, UnfinishedUpload, UploadName, UploadsRequest};
use crate::versions::{KeptUsagePage, ObjectVersionsPage, OpenedVersion, VersionChoice, VersionsRequest};
use crate::watch::{FeedPage, KeysPage, WatchRequest};

/// Reads and writes of keys.
#[tarpc::service]
pub trait Kv {
    /// Reads one value; `None`: the key does not exist.
    async fn get(request: GetRequest) -> Result<Option<GetReply>, KvError>;
    /// Applies a write atomically. The call can be repeated safely only if each of its operations can.
    async fn write(request: WriteRequest) -> Result<WriteReply, KvError>;
    /// Reads a page of a range.
    async fn scan(request: ScanRequest) -> Result<ScanPage, KvError>;
    /// Releases the snapshot of a scan ([`Cursor::snapshot`]) that the client does not read to its last page.
    async fn release(snapshot: u64) -> Result<(), KvError>;
    /// Returns the addresses of all nodes of the cluster, the leader first. A client needs them when the
    /// nodes that it was configured with have been replaced.
    async fn nodes() -> Result<Vec<String>, KvError>;
    /// Reads short values that are in memory, and returns an answer to each request.
    async fn multi_get(request: MultiGetRequest) -> Result<Vec<ShortRead>, KvError>;
    /// Applies a write atomically, unless an earlier attempt of it has arrived.
    async fn write_once(request: OnceRequest) -> Result<OnceReply, KvError>;
    /// Returns the answer that another attempt of a write would get; `None` if no attempt is known. One may still arrive.
    /// The inner error is the outcome of the write; the outer one is a failure of the search.
    async fn find_write(id: WriteId) -> Result<Option<Result<OnceReply, KvError>>, KvError>;
    /// Compares the conditions of a write without changes with the newest state. If they hold, returns its revision.
    async fn verify(write: AtomicWrite) -> Result<WriteReply, KvError>;
    /// Reads short values, also from disk. Answers the first requests, at least one, until the reply is full.
    async fn get_many(request: MultiGetRequest) -> Result<Vec<ShortRead>, KvError>;
    /// Lists unfinished uploads.
    async fn uploads(request: UploadsRequest) -> Result<Vec<UnfinishedUpload>, KvError>;
    /// Lists the next parts of an upload, from the number `first` on; none at the end.
    async fn parts(name: UploadName, first: u32) -> Result<Vec<PartSummary>, KvError>;
    /// Deletes an unfinished upload with its parts.
    async fn end_upload(name: UploadName) -> Result<(), KvError>;
    /// Returns the next changes of a range, as soon as there is one. Fails with [`KvError::Compacted`] if the node no longer
    /// has them, or has never reached this revision.
    async fn watch(request: WatchRequest) -> Result<FeedPage, KvError>;
    /// Lists the first keys of a range, as of [`WatchRequest::after`] or later. Does not wait.
    async fn watched_keys(request: WatchRequest) -> Result<KeysPage, KvError>;
    /// Reads at most 1 MiB of the version of a download; `None`: the node does not keep it.
    async fn piece(key: Bytes, download: u64, range: ByteRange) -> Result<Option<GetReply>, KvError>;
    /// Ends a download, if the node still keeps its version.
    async fn close(key: Bytes, download: u64) -> Result<(), KvError>;
    /// Lists keys with their attributes, and folders. Reads no value.
    async fn list(request: ListRequest) -> Result<ListedPage, KvError>;
    /// Returns the record of a multipart upload, and its next parts from `first` to `last`; `None`: there is no such upload.
    async fn receipts(name: UploadName, first: u16, last: u16) -> Result<Option<ReceiptsPage>, KvError>;
    /// Lists the next multipart uploads; none at the end. [`Kv::uploads`] leaves them out, so that no writer takes one over.
    async fn multiparts(request: UploadsRequest) -> Result<Vec<OpenMultipart>, KvError>;
    /// Begins a download; `None`: the key does not exist.
    async fn read(request: OpenRequest) -> Result<Option<OpenReply>, KvError>;
    /// Returns the map of the store as this node has it; `None`: the store has no ranges. Only after this call, whatever its
    /// result, may the connection use keys within enforced rules.
    async fn map(known: MapStamp) -> Result<Option<MapReply>, KvError>;
    /// Divides an interval into parts, each with the group to ask for its next changes after this revision. Fails with
    /// [`KvError::Compacted`] if that is no longer known.
    async fn locate(span: KeySpan, after: Revision) -> Result<Vec<(KeySpan, GroupId)>, KvError>;
    /// Lists the buckets that have settings, or only the one with this name.
    async fn buckets(name: Option<String>) -> Result<Vec<ListedBucket>, KvError>;
    /// Applies an edit in the first group, and tells the others.
    async fn change_bucket(name: String, edit: BucketEdit) -> Result<(), KvError>;
    /// Gives all groups the head of the bucket settings. Only then may objects get tags.
    async fn prepare_buckets() -> Result<(), KvError>;
    /// Applies an encoded [`LabelEdit`](crate::buckets::LabelEdit) to a key, and keeps its value, write time and expiry.
    /// Returns false if it does not exist.
    async fn retag(key: Bytes, edit: Bytes) -> Result<bool, KvError>;
    /// Returns the user whose token the connection has; `None` without a token.
    async fn own_user() -> Result<Option<crate::users::OwnUser>, KvError>;
    /// Lists versions and delete markers.
    async fn versions(request: VersionsRequest) -> Result<ObjectVersionsPage, KvError>;
    /// [`Kv::read`] for one version or delete marker; `None`: there is none.
    async fn open_version(
        request: OpenRequest,
        choice: VersionChoice,
    ) -> Result<Option<OpenedVersion>, KvError>;
    /// Sums up old versions by key and folder. The cursor of the first page is empty.
    async fn kept_usage(request: ListRequest, cursor: Bytes) -> Result<KeptUsagePage, KvError>;
    /// Returns the effect that these rules would have on a page of [`Kv::list`] at the time `now`, and the start of the
    /// next page.
    async fn expiry_sums(
        request: ListRequest,
        rules: Vec<LifecycleRule>,
        now: u64,
    ) -> Result<(ExpirySums, Option<Bytes>), KvError>;
    /// Returns the share of this group in each of these buckets, which are named with their slash; `None` while the node
    /// counts one.
    async fn bucket_sizes(prefixes: Vec<Bytes>) -> Result<Vec<Option<crate::buckets::BucketSize>>, KvError>;
    /// Lists feeds.
    async fn feeds(query: FeedQuery) -> Result<Vec<ListedFeed>, KvError>;
    /// Adds a feed at the text of a position. `user` may advance it, beside administrators.
    async fn add_feed(
        name: String,
        prefix: Bytes,
        user: Option<String>,
        position: String,
    ) -> Result<(), KvError>;
    /// Removes a feed. Returns false if there is none with this name.
    async fn remove_feed(name: String) -> Result<bool, KvError>;
    /// Stores the progress of a consumer, if the record has this revision, or its last progress is of the same consumer.
    async fn advance_feed(
        name: String,
        revision: Revision,
        consumer: ConsumerId,
        progress: FeedProgress,
    ) -> Result<AdvanceReply, KvError>;
    /// Replaces the feeds of the webhooks of a bucket. New ones begin at the position.
    async fn set_notifications(
        bucket: String,
        webhooks: Vec<WebhookRules>,
        position: String,
    ) -> Result<(), KvError>;
}
