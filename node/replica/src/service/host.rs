//! The view of this node that its gateway gets.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kv_api::audit::AuditLog;
use kv_api::buckets::Versioning;
use kv_api::feeds::WebhookFeed;
use kv_api::host::{BucketLookup, GatewayHost, KvHandler, RequestTimer, S3User, UploadSpace};
use kv_api::members::Member;
use kv_api::once::AtomicWrite;
use kv_api::ranges::{GroupId, KeySpan};
use kv_api::transport::{Service, Welcome};
use kv_api::users::{Principal, Token, UserRole};
use kv_api::{KvError, Limits};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::access::{self, Guard};
use super::shared::Shared;
use super::{answer_kv, uploads, writing};

// The gateway ends the parts of a value at the borders of the engine's chunks.
const _: () = assert!(kv_api::limits::VALUE_CHUNK_BYTES == kv_vlog::VALUE_CHUNK_BYTES);

/// Returns the node for its gateway. `stop` ends all calls that the gateway makes.
#[must_use]
pub fn gateway_host(shared: Arc<Shared>, stop: CancellationToken) -> Arc<dyn GatewayHost> {
    Arc::new(Host { shared, stop })
}

struct Host {
    shared: Arc<Shared>,
    stop: CancellationToken,
}

impl GatewayHost for Host {
    /// The calls reserve no memory here: the gateway limits its own.
    fn enter(&self, token: Option<&Token>) -> (Welcome, KvHandler) {
        let requests = self.shared.requests.of(Service::KV).clone();
        let guard = Arc::new(Guard::inside(self.shared.clone(), token, self.stop.clone()));
        let handler: KvHandler = Box::new(move |context, request| {
            let guard = guard.clone();
            let requests = requests.clone();
            Box::pin(async move {
                requests.count_request(&request);
                let answered = answer_kv(&guard, &requests, context, request).await;
                answered.inspect(|response| requests.count_response(response))
            })
        });
        (self.shared.welcome(), handler)
    }

    fn node_id(&self) -> u64 {
        self.shared.raft.id()
    }

    fn members(&self) -> Vec<Member> {
        self.shared.raft.members()
    }

    fn behind(&self) -> Option<String> {
        self.shared.raft.core().catch_up().behind()
    }

    fn is_current(&self) -> bool {
        self.shared.raft.core().catch_up().is_current()
    }

    fn anonymous_role(&self) -> BoxFuture<'_, Option<UserRole>> {
        Box::pin(access::anonymous_role(&self.shared))
    }

    fn unix_seconds(&self) -> u64 {
        self.shared.store.unix_ms() / 1000
    }

    fn s3_user<'a>(&'a self, access_key: &'a str) -> BoxFuture<'a, Result<Option<Arc<S3User>>, KvError>> {
        Box::pin(access::s3_user(&self.shared, access_key))
    }

    fn user_of<'a>(&'a self, token: &'a Token) -> BoxFuture<'a, Option<Arc<Principal>>> {
        Box::pin(access::known_user(&self.shared, token))
    }

    fn is_objects_only<'a>(&'a self, name: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(access::is_objects_only(&self.shared, name))
    }

    fn audit_log(&self) -> Arc<AuditLog> {
        self.shared.access.audit_log().clone()
    }

    fn recent_buckets(&self) -> Arc<dyn BucketLookup> {
        self.shared.buckets.recent()
    }

    fn current_buckets(&self) -> BoxFuture<'_, Result<Arc<dyn BucketLookup>, KvError>> {
        Box::pin(async move { Ok(self.shared.buckets.current(&self.shared).await? as _) })
    }

    fn newest_buckets(&self, patience: Duration) -> BoxFuture<'_, Result<Arc<dyn BucketLookup>, KvError>> {
        Box::pin(async move { Ok(self.shared.buckets.newest(&self.shared, patience).await? as _) })
    }

    fn versioning<'a>(&'a self, bucket: &'a str) -> BoxFuture<'a, Option<Versioning>> {
        Box::pin(self.shared.buckets.versioning(&self.shared, bucket))
    }

    fn webhook_feeds(&self) -> watch::Receiver<Vec<WebhookFeed>> {
        self.shared.feeds.webhooks.subscribe()
    }

    fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        self.shared.ranges.gate().state().map(|state| state.owner_of(key))
    }

    fn shares_of(&self, prefix: &[u8]) -> Vec<Vec<KeySpan>> {
        let shares = self.shared.ranges.gate().state().map(|state| state.shares_of(&KeySpan::prefix(prefix)));
        shares.unwrap_or_default().into_values().collect()
    }

    fn has_other_groups(&self) -> bool {
        self.shared.ranges.gate().has_other_groups()
    }

    fn has_tried_rule(&self) -> bool {
        self.shared.ranges.gate().state().is_some_and(|state| state.has_tried_rule())
    }

    fn upload_space(&self) -> UploadSpace {
        uploads::upload_space(&self.shared)
    }

    fn note_lack_of_space(&self, free_bytes: u64) {
        self.shared.disk.note_refused_value(free_bytes);
    }

    fn check_write(&self, limits: &Limits, write: &AtomicWrite) -> Result<(), KvError> {
        writing::check_write(limits, write)
    }

    fn begin_s3_request(&self, operation: &str) -> RequestTimer {
        let call = self.shared.requests.begin_s3(operation);
        Box::new(move |outcome| call.end(outcome))
    }
}
