//! Metrics of requests. They are recorded where a connection is served (`service::answer`), without a lock.
//! Memory is allocated only for the first request of each method and outcome.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use futures::FutureExt as _;
use kv_api::KvError;
use kv_api::admin::AdminResponse;
use kv_api::kv::{KvRequest, KvResponse};
use kv_api::transport::{BoxIo, RefusedRequests, Service};
use kv_vfs::Histogram;
use tarpc::context::Context;
use tarpc::{RequestName, ServerError};
use tokio::time::Instant;
use tokio_util::io::{InspectReader, InspectWriter};

use super::{MICROS, Metrics};
use crate::members::facts::LoadCounts;
use crate::raft::peer::wire::{Declined, PeerResponse};
use crate::ranges::GroupPeerResponse;

/// Maximum number of methods of a service. Further ones are not recorded.
const METHODS_MAX: usize = 64;
/// Maximum number of outcomes of a method. Further ones are not recorded.
const OUTCOMES_MAX: usize = 24;

/// Requests of all services.
#[derive(Debug)]
pub struct Requests {
    kv: Arc<ServiceRequests>,
    admin: Arc<ServiceRequests>,
    peer: Arc<ServiceRequests>,
    /// Requests of the S3 API. The calls that they make count in `kv`.
    s3: Arc<ServiceRequests>,
    /// Operations of clients. A request may have many.
    reads: AtomicU64,
    writes: AtomicU64,
}

/// Requests of one service. All its connections share this.
#[derive(Debug, Default)]
pub struct ServiceRequests {
    /// Value of the label `service`.
    name: &'static str,
    methods: List<Arc<Method>, METHODS_MAX>,
    in_progress: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    /// Requests that no handler got. The transport counts them.
    pub refused: Arc<RefusedRequests>,
}

/// Requests of one method.
#[derive(Debug)]
struct Method {
    /// Name as tarpc has it, such as `Kv.get`.
    name: String,
    /// Each outcome that has occurred, with the durations of its requests in microseconds.
    outcomes: List<(&'static str, Histogram), OUTCOMES_MAX>,
}

/// Request in progress. The request is recorded when this value is dropped: after its reply, or earlier if it
/// is cancelled.
#[derive(Debug)]
pub struct Call {
    service: Arc<ServiceRequests>,
    /// `None`: the list of methods is full.
    method: Option<Arc<Method>>,
    began: Instant,
    deadline: Option<std::time::Instant>,
    outcome: Option<&'static str>,
}

/// Reply of a service.
pub trait Reply {
    /// Returns the kind of error that the reply contains; `ok`: none.
    fn outcome(&self) -> &'static str;

    /// Describes a reply without an error, for the audit log.
    fn success(&self) -> &'static str {
        "done"
    }
}

/// Implements [`Reply`] for the replies of a service with these methods. One reply may follow that does not mean
/// "done".
macro_rules! replies {
    ($replies:ident, $error_kind:ident: $($method:ident)+ $(; $undone:pat => $text:literal)?) => {
        impl Reply for $replies {
            fn outcome(&self) -> &'static str {
                match self {
                    $(Self::$method(reply) => reply.as_ref().err().map_or("ok", $error_kind),)+
                }
            }

            $(fn success(&self) -> &'static str {
                if matches!(self, $undone) { $text } else { "done" }
            })?
        }
    };
}

replies!(KvResponse, kind_of_error: Get Write Scan Release Nodes MultiGet WriteOnce FindWrite Verify GetMany Uploads Parts
    EndUpload Watch WatchedKeys Piece Close List Receipts Multiparts Read Map Locate Buckets ChangeBucket PrepareBuckets
    Retag OwnUser Versions OpenVersion KeptUsage ExpirySums BucketSizes Feeds AddFeed RemoveFeed AdvanceFeed SetNotifications);
replies!(AdminResponse, kind_of_error:
    ClusterStatus Segments Verify TransferLeader Flush GcStatus GcRun GcPause Stats Compact Checkpoint
    VerifyTables ClusterHealth TrustClock Members ChangeMembers
    AddUser Users RemoveUser BeginBackup BackupFiles ReadBackup EndBackup Notices KeptData Scrub
    CompareContents RebuildNode Overview PrefixUsage KeyHistory ColdStatus Recall
    ChangeRanges StoreStatus ReleaseBackup
    RotateUser DamagedKeys CollectSegment RecordBackup ChangeUser
    Disks ChangeDisks DiskHolds Reclaim VotersAt Access SetAnonymous ConfirmAccess;
    Self::RemoveUser(Ok(false)) | Self::RotateUser(Ok(None)) | Self::ChangeUser(Ok(None)) => "no such user");
replies!(GroupPeerResponse, kind_of_error: Describe Enroll Survey Share Reset Start Abort Begin Page Accept Cancel
    NewerMap ShareRecords Records ExchangeBucketBytes Weigh Restored Recall DirectoryEntry EmptyParts Provision
    CreateBucket ClusterSecret);
replies!(PeerResponse, kind_of_refusal:
    Append Vote PreVote Transfer ReadIndex Status SpaceForSnapshot Moved Facts Versions Outcome Entry Compare
    RangeEnd BeginTransfer TransferStep EndTransfer Distrust CanRead Values);

fn kind_of_error(error: &KvError) -> &'static str {
    match error {
        KvError::NotLeader { .. } => "not_leader",
        KvError::TooLarge { .. } => "too_large",
        KvError::Denied(_) => "denied",
        KvError::Invalid(_) => "invalid",
        KvError::Busy { .. } => "busy",
        KvError::SnapshotExpired => "snapshot_expired",
        KvError::Unknown(_) => "unknown",
        KvError::Corrupt(_) => "corrupt",
        KvError::Unavailable(_) => "unavailable",
        KvError::Failed(_) if error.cause() == Some(kv_api::Cause::Moved) => "moved",
        KvError::Failed(_) => "failed",
        KvError::Compacted { .. } => "compacted",
    }
}

fn kind_of_refusal(declined: &Declined) -> &'static str {
    match declined {
        Declined::Refused(..) => "refused",
        Declined::Failed(_) => "failed",
    }
}

impl Default for Requests {
    fn default() -> Self {
        let service = |name| Arc::new(ServiceRequests { name, ..ServiceRequests::default() });
        let (reads, writes) = Default::default();
        Self {
            kv: service("kv"),
            admin: service("admin"),
            peer: service("peer"),
            s3: service("s3"),
            reads,
            writes,
        }
    }
}

impl Requests {
    /// Returns the requests of the service of a connection.
    #[must_use]
    pub fn of(&self, service: Service) -> &Arc<ServiceRequests> {
        match service {
            Service::KV => &self.kv,
            Service::ADMIN => &self.admin,
            _ => &self.peer,
        }
    }

    /// Records the start of a request of the S3 API.
    pub(crate) fn begin_s3(&self, operation: &str) -> Call {
        Call::of_method(&self.s3, operation, None)
    }

    /// Counts keys that were read, or pages of scans.
    pub(crate) fn count_reads(&self, reads: usize) {
        self.reads.fetch_add(reads as u64, Relaxed);
    }

    /// Counts changes of keys.
    pub(crate) fn count_writes(&self, writes: usize) {
        self.writes.fetch_add(writes as u64, Relaxed);
    }

    /// Returns the load of clients since the start of the node.
    pub(crate) fn load_counts(&self) -> LoadCounts {
        let micros = |names: &[&str]| {
            let methods = self.kv.methods.iter().filter(|method| names.contains(&&*method.name));
            let answered =
                methods.flat_map(|method| method.outcomes.iter()).filter(|(name, _)| *name == "ok");
            let mut sums = [0; 32];
            for (_, micros) in answered {
                sums.iter_mut().zip(micros.counts().buckets).for_each(|(sum, count)| *sum += count);
            }
            sums
        };
        LoadCounts {
            ms: 0,
            reads: self.reads.load(Relaxed),
            writes: self.writes.load(Relaxed),
            received_bytes: self.kv.received_bytes.load(Relaxed),
            sent_bytes: self.kv.sent_bytes.load(Relaxed),
            read_micros: micros(&["Kv.get", "Kv.multi_get", "Kv.get_many", "Kv.scan", "Kv.list"]),
            write_micros: micros(&["Kv.write"]),
        }
    }
}

impl ServiceRequests {
    /// Wraps the byte stream of a connection, so that its bytes are counted.
    pub fn count_bytes(self: &Arc<Self>, io: BoxIo) -> BoxIo {
        let (receiver, sender) = (self.clone(), self.clone());
        let io = InspectReader::new(io, move |bytes: &[u8]| {
            receiver.received_bytes.fetch_add(bytes.len() as u64, Relaxed);
        });
        Box::new(InspectWriter::new(io, move |bytes: &[u8]| {
            sender.sent_bytes.fetch_add(bytes.len() as u64, Relaxed);
        }))
    }

    /// Counts the keys and values of a write that has passed no connection.
    pub(crate) fn count_request(&self, request: &KvRequest) {
        let bytes = match request {
            KvRequest::WriteOnce { request } => request.write.payload_bytes(),
            KvRequest::Write { request } => request.payload_bytes(),
            _ => 0,
        };
        self.received_bytes.fetch_add(bytes, Relaxed);
    }

    /// Counts the value or the items of a reply that passes no connection.
    pub(crate) fn count_response(&self, response: &KvResponse) {
        use KvResponse::{Get, Piece, Read, Scan};
        let bytes = match response {
            Get(Ok(Some(found))) | Piece(Ok(Some(found))) => found.value.len() as u64,
            Read(Ok(Some(opened))) => opened.found.value.len() as u64,
            KvResponse::List(Ok(page)) => page.entries.iter().map(|entry| entry.page_bytes()).sum(),
            Scan(Ok(page)) => page.items.iter().map(|item| item.page_bytes()).sum(),
            _ => 0,
        };
        self.sent_bytes.fetch_add(bytes, Relaxed);
    }

    /// Returns the number of requests with this outcome.
    fn count(&self, outcome: &str) -> u64 {
        let outcomes = self.methods.iter().flat_map(|method| method.outcomes.iter());
        let durations = outcomes.filter(|(name, _)| *name == outcome).map(|(_, micros)| micros.counts());
        durations.map(|counts| counts.buckets.iter().sum::<u64>()).sum()
    }
}

impl Call {
    /// Records the start of a request.
    pub fn begin(service: &Arc<ServiceRequests>, context: &Context, request: &impl RequestName) -> Self {
        Self::of_method(service, request.name(), Some(context.deadline))
    }

    /// Records the start of a request about keys. All writes have one label, and so have all gets.
    pub fn begin_kv(service: &Arc<ServiceRequests>, context: &Context, request: &KvRequest) -> Self {
        let name = match request {
            KvRequest::WriteOnce { .. } => "Kv.write",
            KvRequest::Read { .. } => "Kv.get",
            // Feeds and notifications count apart from watchers.
            KvRequest::Watch { request } if request.has_old_versions => "Kv.changes",
            other => other.name(),
        };
        Self::of_method(service, name, Some(context.deadline))
    }

    fn of_method(service: &Arc<ServiceRequests>, name: &str, deadline: Option<std::time::Instant>) -> Self {
        let new = || Arc::new(Method { name: name.to_owned(), outcomes: List::default() });
        let method = service.methods.find_or_add(|method| method.name == name, new).cloned();
        service.in_progress.fetch_add(1, Relaxed);
        Self { service: service.clone(), method, began: Instant::now(), deadline, outcome: None }
    }

    /// Records the request with this outcome.
    pub(crate) fn end(mut self, outcome: &'static str) {
        self.outcome = Some(outcome);
    }

    /// Returns the reply of the handler, and records the request.
    ///
    /// # Errors
    /// Those of the handler.
    pub fn answer<R: Reply>(
        self,
        handler: impl Future<Output = Result<R, ServerError>>,
    ) -> impl Future<Output = Result<R, ServerError>> {
        // The future of an `async fn` would contain the handler twice, and each request copies it several times.
        AssertUnwindSafe(handler).catch_unwind().map(move |ended| {
            // The resumed panic drops `self`, which records it.
            let reply = ended.unwrap_or_else(|panic| resume_unwind(panic));
            self.end(reply.as_ref().map_or("failed", R::outcome));
            reply
        })
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let outcome = self.outcome.unwrap_or_else(|| {
            if std::thread::panicking() {
                "panicked"
            } else if self.deadline.is_some_and(|deadline| std::time::Instant::now() >= deadline) {
                "deadline_exceeded"
            } else {
                "cancelled"
            }
        });
        self.service.in_progress.fetch_sub(1, Relaxed);
        let Some(method) = &self.method else { return };
        let new = || (outcome, Histogram::default());
        if let Some((_, micros)) = method.outcomes.find_or_add(|(name, _)| *name == outcome, new) {
            micros.add_micros(self.began.elapsed());
        }
    }
}

/// List of at most `N` items, which threads search and extend without a lock.
#[derive(Debug)]
struct List<T, const N: usize>([OnceLock<T>; N]);

impl<T, const N: usize> Default for List<T, N> {
    fn default() -> Self {
        Self(std::array::from_fn(|_| OnceLock::new()))
    }
}

impl<T, const N: usize> List<T, N> {
    fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map_while(OnceLock::get)
    }

    /// Returns the item that `is_wanted` accepts. If there is none, adds `new`, unless the list is full.
    fn find_or_add(&self, is_wanted: impl Fn(&T) -> bool, new: impl Fn() -> T) -> Option<&T> {
        // Compares the items in order, and fills the first free place with `new`. If another thread fills it
        // first, the search continues after it.
        self.0.iter().map(|place| place.get_or_init(&new)).find(|&item| is_wanted(item))
    }
}

impl Metrics<'_> {
    /// Adds the metrics of requests.
    pub fn requests(&mut self, requests: &Requests) {
        let services = [&requests.kv, &requests.admin, &requests.peer];
        let name = "kvnode_request_seconds";
        self.head(name, "Time to answer a request, without the transfer, in seconds.", "histogram");
        for service in services {
            for method in service.methods.iter() {
                let method_name = method.name.split_once('.').map_or(&*method.name, |(_, name)| name);
                for (outcome, micros) in method.outcomes.iter() {
                    let service = service.name;
                    let labels =
                        format!("service=\"{service}\",method=\"{method_name}\",outcome=\"{outcome}\"");
                    // Buckets up to 2^7, 2^8, ... and 2^25 microseconds.
                    self.histogram(name, &labels, &micros.counts(), 7..26, MICROS);
                }
            }
        }
        let name = "kvnode_s3_request_seconds";
        self.head(
            name,
            "Time from the start of an S3 request to the start of its answer, in seconds.",
            "histogram",
        );
        for operation in requests.s3.methods.iter() {
            for (outcome, micros) in operation.outcomes.iter() {
                let labels = format!("operation=\"{}\",outcome=\"{outcome}\"", operation.name);
                self.histogram(name, &labels, &micros.counts(), 7..26, MICROS);
            }
        }
        let by_service =
            |value_of: fn(&ServiceRequests) -> u64| services.map(|service| (service.name, value_of(service)));
        let name = "kvnode_requests_in_progress";
        let values = by_service(|service| service.in_progress.load(Relaxed));
        self.by_label(name, "Requests in progress, by service.", "gauge", "service", &values);
        let name = "kvnode_received_bytes_total";
        let values = by_service(|service| service.received_bytes.load(Relaxed));
        self.by_label(name, "Bytes received since start, by service.", "counter", "service", &values);
        let name = "kvnode_sent_bytes_total";
        let values = by_service(|service| service.sent_bytes.load(Relaxed));
        self.by_label(name, "Bytes sent since start, by service.", "counter", "service", &values);

        let name = "kvnode_requests_refused_total";
        self.head(name, "Requests refused since start, by reason.", "counter");
        for service in services {
            let RefusedRequests { throttled, malformed } = &*service.refused;
            for (reason, count) in [
                ("busy", service.count("busy")),
                ("throttled", throttled.load(Relaxed)),
                ("malformed", malformed.load(Relaxed)),
            ] {
                let service = service.name;
                self.line(&format!("{name}{{service=\"{service}\",reason=\"{reason}\"}}"), count);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;
    use std::time::Duration;

    use kv_api::kv::KvRequest;
    use kv_api::transport::context;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn begin(requests: &Requests, deadline: Duration) -> Call {
        let request = KvRequest::Release { snapshot: 1 };
        Call::begin(requests.of(Service::KV), &context(deadline), &request)
    }

    fn text(requests: &Requests) -> String {
        let mut text = String::new();
        Metrics::new(&mut text).requests(requests);
        text
    }

    /// Catches: requests that are not counted because their handler was dropped before it answered.
    #[tokio::test]
    async fn each_request_is_counted_with_its_outcome() {
        let requests = Requests::default();
        let reply = |reply| async move { Ok(KvResponse::Release(reply)) };
        begin(&requests, MINUTE).answer(reply(Ok(()))).await.unwrap();
        begin(&requests, MINUTE).answer(reply(Ok(()))).await.unwrap();
        begin(&requests, MINUTE).answer(reply(Err(KvError::Invalid("key".into())))).await.unwrap();
        begin(&requests, MINUTE).answer(reply(Err(KvError::denied("no token")))).await.unwrap();
        begin(&requests, MINUTE).answer(reply(Err(KvError::Busy { retry_after_ms: 1 }))).await.unwrap();
        let late = begin(&requests, Duration::ZERO);
        let cancelled = begin(&requests, MINUTE);
        assert!(text(&requests).contains("kvnode_requests_in_progress{service=\"kv\"} 2\n"));
        drop((late, cancelled));
        let panics =
            std::future::poll_fn(|_| -> Poll<Result<KvResponse, ServerError>> { panic!("on purpose") });
        assert!(AssertUnwindSafe(begin(&requests, MINUTE).answer(panics)).catch_unwind().await.is_err());

        let text = text(&requests);
        for (outcome, count) in [
            ("ok", 2),
            ("invalid", 1),
            ("denied", 1),
            ("busy", 1),
            ("deadline_exceeded", 1),
            ("cancelled", 1),
            ("panicked", 1),
        ] {
            let labels = format!("service=\"kv\",method=\"release\",outcome=\"{outcome}\"");
            let lines = format!("kvnode_request_seconds_count{{{labels}}} {count}\n");
            assert!(text.contains(&lines), "{lines}{text}");
        }
        assert!(text.contains("kvnode_requests_in_progress{service=\"kv\"} 0\n"), "{text}");
        assert!(text.contains("kvnode_requests_refused_total{service=\"kv\",reason=\"busy\"} 1\n"), "{text}");
    }

    #[tokio::test]
    async fn bytes_are_counted_by_direction() {
        let requests = Requests::default();
        let (mut client, node) = tokio::io::duplex(100);
        let mut node = requests.of(Service::ADMIN).count_bytes(Box::new(node));
        client.write_all(b"12345").await.unwrap();
        node.read_exact(&mut [0; 5]).await.unwrap();
        node.write_all(b"123").await.unwrap();
        let text = text(&requests);
        assert!(text.contains("kvnode_received_bytes_total{service=\"admin\"} 5\n"), "{text}");
        assert!(text.contains("kvnode_sent_bytes_total{service=\"admin\"} 3\n"), "{text}");
    }

    /// Catches: two threads that both add the same item.
    #[test]
    fn a_list_has_each_item_once_and_at_most_its_capacity() {
        let list = List::<usize, 8>::default();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for number in (0..10).chain(0..10) {
                        let found = list.find_or_add(|item| *item == number, || number);
                        assert!(found.is_none_or(|found| *found == number));
                    }
                });
            }
        });
        let mut items: Vec<usize> = list.iter().copied().collect();
        items.sort_unstable();
        items.dedup();
        assert_eq!(items.len(), 8, "the list is full, and all its items are different");
    }
}
