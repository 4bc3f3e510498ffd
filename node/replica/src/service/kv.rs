//! The service `Kv`: reads, writes and scans.

use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::{BucketEdit, BucketSize, ExpirySums, LifecycleRule, ListedBucket};
use kv_api::downloads::{OpenReply, OpenRequest};
use kv_api::feeds::{AdvanceReply, ConsumerId, FeedProgress, FeedQuery, ListedFeed, WebhookRules};
use kv_api::kv::{
    ByteRange, Consistency, GetReply, GetRequest, Kv, MultiGetRequest, Revision, ScanPage, ScanRequest,
    ShortRead, WriteReply, WriteRequest,
};
use kv_api::limits::MULTI_GET_MAX;
use kv_api::listing::{ListRequest, ListedPage};
use kv_api::multipart::{OpenMultipart, ReceiptsPage};
use kv_api::once::{AtomicWrite, OnceReply, OnceRequest, WriteId};
use kv_api::ranges::{FIRST_GROUP, GroupId, KeySpan, MapReply, MapStamp};
use kv_api::uploads::{PartSummary, UnfinishedUpload, UploadName, UploadsRequest};
use kv_api::users::OwnUser;
use kv_api::versions::{KeptUsagePage, ObjectVersionsPage, OpenedVersion, VersionChoice, VersionsRequest};
use kv_api::watch::{FeedPage, KeysPage, WatchRequest};
use tarpc::context::Context;

use super::buckets::{changes, replacements};
use super::call::ClientCall;
use super::hidden_keys::check_keys;
use super::lost_keys;
use super::scans::scan;
use super::shared::Shared;
use super::uploads::{self, receipts};
use super::{downloads, feeds, listing, reading, versions, watch, writing};
use crate::ranges::WriteScope;

/// Implementation of [`Kv`] for one request, or for any number of requests without a user.
#[derive(Clone, Debug)]
pub struct KvService<C = Arc<Shared>>(pub C);

impl<C: Into<ClientCall>> Kv for KvService<C> {
    async fn get(self, _: Context, request: GetRequest) -> Result<Option<GetReply>, KvError> {
        let call = self.0.into();
        admit_get(&call, &request).await?;
        reading::get(&call, request).await.inspect(|_| call.requests.count_reads(1))
    }

    async fn write(self, _: Context, request: WriteRequest) -> Result<WriteReply, KvError> {
        let call = self.0.into();
        let write = request.into();
        writing::check_write(&call.limits, &write)?;
        writing::write(call, write).await
    }

    async fn write_once(self, _: Context, request: OnceRequest) -> Result<OnceReply, KvError> {
        if request.is_independent && !request.write.conditions.is_empty() {
            return Err(KvError::Invalid("independent changes cannot have conditions".into()));
        }
        let scope = if request.is_independent { WriteScope::Group } else { WriteScope::Unit };
        writing::write_once(self.0.into(), request, scope).await
    }

    async fn map(self, _: Context, known: MapStamp) -> Result<Option<MapReply>, KvError> {
        self.0.into().ranges.gate().map(&known)
    }

    async fn locate(
        self,
        _: Context,
        span: KeySpan,
        after: Revision,
    ) -> Result<Vec<(KeySpan, GroupId)>, KvError> {
        let call = self.0.into();
        call.limits.check_scan(&ScanRequest {
            from: span.from.clone(),
            to: span.to.clone(),
            ..ScanRequest::default()
        })?;
        match call.ranges.gate().state() {
            Some(state) => state.locate(&span, after),
            None => Ok(vec![(span, FIRST_GROUP)]),
        }
    }

    async fn find_write(
        self,
        _: Context,
        id: WriteId,
    ) -> Result<Option<Result<OnceReply, KvError>>, KvError> {
        writing::find_write(&self.0.into(), &id).await
    }

    async fn verify(self, _: Context, write: AtomicWrite) -> Result<WriteReply, KvError> {
        writing::verify(&self.0.into(), write).await
    }

    async fn scan(self, _: Context, request: ScanRequest) -> Result<ScanPage, KvError> {
        scan(&self.0.into(), request).await
    }

    async fn release(self, _: Context, snapshot: u64) -> Result<(), KvError> {
        // If the snapshot has already expired, there is nothing to release.
        self.0.into().scans.close(snapshot);
        Ok(())
    }

    async fn nodes(self, _: Context) -> Result<Vec<String>, KvError> {
        let call = self.0.into();
        let mut members = call.raft.members();
        // A joining node first receives past memberships. Clients would take them for the current one.
        if members.iter().all(|member| member.id != call.raft.id()) {
            return Err(KvError::Unavailable("this node has not joined the cluster yet".into()));
        }
        let first = call.raft.leader().unwrap_or(call.raft.id());
        // `false` sorts before `true`, so the member `first` comes first.
        members.sort_by_key(|member| member.id != first);
        Ok(members.into_iter().map(|member| member.addr).collect())
    }

    async fn multi_get(self, _: Context, request: MultiGetRequest) -> Result<Vec<ShortRead>, KvError> {
        let call = self.0.into();
        let gets = admit_gets(&call, request).await?;
        Ok(counted(&call, reading::read_short(&call, &gets)))
    }

    async fn get_many(self, _: Context, request: MultiGetRequest) -> Result<Vec<ShortRead>, KvError> {
        let call = self.0.into();
        let gets = admit_gets(&call, request).await?;
        reading::read_many(&call, gets).await.map(|reads| counted(&call, reads))
    }

    // These calls are rare. Their futures are in boxes, because the future of each call is as large as the largest one.
    async fn uploads(self, _: Context, request: UploadsRequest) -> Result<Vec<UnfinishedUpload>, KvError> {
        Box::pin(uploads::list(&self.0.into(), request)).await
    }

    async fn parts(self, _: Context, name: UploadName, first: u32) -> Result<Vec<PartSummary>, KvError> {
        Box::pin(uploads::parts(&self.0.into(), name, first)).await
    }

    async fn end_upload(self, _: Context, name: UploadName) -> Result<(), KvError> {
        Box::pin(uploads::end_named(&self.0.into(), name)).await
    }

    async fn watch(self, _: Context, request: WatchRequest) -> Result<FeedPage, KvError> {
        Box::pin(watch::answer(&self.0.into(), request)).await
    }

    async fn watched_keys(self, _: Context, request: WatchRequest) -> Result<KeysPage, KvError> {
        let call = self.0.into();
        watch::check(&call, &request)?;
        call.barrier(request.consistency).await?;
        Box::pin(watch::keys(&call, request)).await
    }

    async fn read(self, _: Context, request: OpenRequest) -> Result<Option<OpenReply>, KvError> {
        let call = self.0.into();
        admit_get(&call, &request.get).await?;
        downloads::open(&call, request).await.inspect(|_| call.requests.count_reads(1))
    }

    async fn piece(
        self,
        _: Context,
        key: Bytes,
        download: u64,
        range: ByteRange,
    ) -> Result<Option<GetReply>, KvError> {
        downloads::piece(&self.0.into(), (key, download), range).await
    }

    async fn close(self, _: Context, key: Bytes, download: u64) -> Result<(), KvError> {
        self.0.into().downloads.close(&(key, download));
        Ok(())
    }

    async fn list(self, _: Context, request: ListRequest) -> Result<ListedPage, KvError> {
        let call = self.0.into();
        call.limits.check_list(&request)?;
        call.barrier(request.consistency).await?;
        Box::pin(listing::page(&call, request)).await.inspect(|_| call.requests.count_reads(1))
    }

    async fn receipts(
        self,
        _: Context,
        name: UploadName,
        first: u16,
        last: u16,
    ) -> Result<Option<ReceiptsPage>, KvError> {
        Box::pin(receipts::page(&self.0.into(), name, first..=last)).await
    }

    async fn multiparts(self, _: Context, request: UploadsRequest) -> Result<Vec<OpenMultipart>, KvError> {
        Box::pin(uploads::list_multiparts(&self.0.into(), request)).await
    }

    async fn buckets(self, _: Context, name: Option<String>) -> Result<Vec<ListedBucket>, KvError> {
        Box::pin(changes::list(&self.0.into(), name)).await
    }

    async fn change_bucket(self, _: Context, name: String, edit: BucketEdit) -> Result<(), KvError> {
        Box::pin(changes::change(self.0.into(), name, edit)).await
    }

    async fn prepare_buckets(self, _: Context) -> Result<(), KvError> {
        Box::pin(changes::prepare(&self.0.into())).await
    }

    async fn retag(self, _: Context, key: Bytes, edit: Bytes) -> Result<bool, KvError> {
        Box::pin(writing::retag(self.0.into(), key, &edit)).await
    }

    async fn own_user(self, _: Context) -> Result<Option<OwnUser>, KvError> {
        Box::pin(super::access::own_user(&self.0.into())).await
    }

    async fn versions(self, _: Context, request: VersionsRequest) -> Result<ObjectVersionsPage, KvError> {
        let call = self.0.into();
        call.limits.check_list(&request.list)?;
        call.barrier(request.list.consistency).await?;
        Box::pin(replacements::page_by_wall_clock(&call, request))
            .await
            .inspect(|_| call.requests.count_reads(1))
    }

    async fn open_version(
        self,
        _: Context,
        request: OpenRequest,
        choice: VersionChoice,
    ) -> Result<Option<OpenedVersion>, KvError> {
        let call = self.0.into();
        Box::pin(versions::open(&call, request, choice)).await.inspect(|_| call.requests.count_reads(1))
    }

    async fn kept_usage(
        self,
        _: Context,
        request: ListRequest,
        cursor: Bytes,
    ) -> Result<KeptUsagePage, KvError> {
        let call = self.0.into();
        call.limits.check_list(&request)?;
        call.barrier(request.consistency).await?;
        Box::pin(versions::usage_page(&call, request, cursor)).await
    }

    async fn expiry_sums(
        self,
        _: Context,
        request: ListRequest,
        rules: Vec<LifecycleRule>,
        now: u64,
    ) -> Result<(ExpirySums, Option<Bytes>), KvError> {
        let call = self.0.into();
        call.limits.check_list(&request)?;
        call.barrier(request.consistency).await?;
        Box::pin(listing::expiry_sums(&call, request, rules, now)).await
    }

    async fn feeds(self, _: Context, query: FeedQuery) -> Result<Vec<ListedFeed>, KvError> {
        Box::pin(feeds::calls::list(&self.0.into(), query)).await
    }

    async fn add_feed(
        self,
        _: Context,
        name: String,
        prefix: Bytes,
        user: Option<String>,
        position: String,
    ) -> Result<(), KvError> {
        Box::pin(feeds::calls::add(self.0.into(), name, prefix, user, position)).await
    }

    async fn remove_feed(self, _: Context, name: String) -> Result<bool, KvError> {
        Box::pin(feeds::calls::remove(self.0.into(), name)).await
    }

    async fn advance_feed(
        self,
        _: Context,
        name: String,
        revision: Revision,
        consumer: ConsumerId,
        progress: FeedProgress,
    ) -> Result<AdvanceReply, KvError> {
        Box::pin(feeds::calls::advance(self.0.into(), name, revision, consumer, progress)).await
    }

    async fn set_notifications(
        self,
        _: Context,
        bucket: String,
        webhooks: Vec<WebhookRules>,
        position: String,
    ) -> Result<(), KvError> {
        Box::pin(feeds::webhooks::set(self.0.into(), bucket, webhooks, position)).await
    }

    async fn bucket_sizes(
        self,
        _: Context,
        prefixes: Vec<Bytes>,
    ) -> Result<Vec<Option<BucketSize>>, KvError> {
        let call: ClientCall = self.0.into();
        Box::pin(call.buckets.uses.sizes(&call, prefixes)).await
    }
}

/// Checks a get, and returns once this node can answer it.
async fn admit_get(call: &ClientCall, request: &GetRequest) -> Result<(), KvError> {
    check_keys([&request.key])?;
    call.limits.check_stored_key(&request.key)?;
    call.barrier(request.consistency).await?;
    call.admit(|| vec![KeySpan::of_key(&request.key)]).await?;
    lost_keys::check_key(call, &request.key).await
}

/// Counts the gets that are answered. The client repeats the others.
fn counted(call: &ClientCall, reads: Vec<ShortRead>) -> Vec<ShortRead> {
    call.requests.count_reads(reads.iter().filter(|read| !matches!(read, ShortRead::NotRead)).count());
    reads
}

/// Checks the gets of a request, and returns them once this node can answer them.
async fn admit_gets(call: &ClientCall, request: MultiGetRequest) -> Result<Vec<GetRequest>, KvError> {
    let mut gets = request.gets;
    gets.truncate(MULTI_GET_MAX);
    check_keys(gets.iter().map(|get| &get.key))?;
    gets.iter().try_for_each(|get| call.limits.check_stored_key(&get.key))?;
    for consistency in [Consistency::Linearizable, Consistency::Stale] {
        if gets.iter().any(|get| get.consistency == consistency) {
            call.barrier(consistency).await?;
        }
    }
    call.admit(|| gets.iter().map(|get| KeySpan::of_key(&get.key)).collect()).await?;
    for get in &gets {
        lost_keys::check_key(call, &get.key).await?;
    }
    Ok(gets)
}
