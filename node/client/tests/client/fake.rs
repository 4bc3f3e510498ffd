//! A fake node: keeps keys and values in a map, and returns the errors that a test has set.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use kv_api::watch::{Change, KeysPage, WatchPage, WatchRequest};
use kv_api::{
    KvError, Limits,
    admin::*,
    downloads::{OpenReply, OpenRequest},
    kv::*,
    members::{BootstrapId, Member, MemberChange, MembersChange},
    once::{AtomicWrite, OnceReply, OnceRequest, SessionGrant, WriteId},
    ranges::{GroupId, KeySpan, MapReply, MapStamp, RangeCommand, StoreStatus},
    stats::Stats,
    transport::{Connection, ListenOptions, ServeOptions, Service, Welcome, listen_as, serve},
    uploads::{PartSummary, UploadName, UploadsReply, UploadsRequest},
    users::{TokenHash, User},
};
use kv_client::{Builder, Client};
use tarpc::{context::Context, server::Serve};
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::{Notify, Semaphore},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

/// ID of the cluster to which fakes belong by default.
pub const CLUSTER_ID: [u8; 16] = [1; 16];

/// State that a test reads and sets. Restarts of a node share it.
#[derive(Clone)]
pub struct Fake(pub Arc<Shared>);

pub struct Shared {
    pub map: Mutex<BTreeMap<Bytes, (Bytes, Revision)>>,
    /// Errors for the next calls, in order. Further calls succeed.
    pub errors: Mutex<VecDeque<KvError>>,
    /// Name and key of each call that has arrived.
    pub log: Mutex<Vec<String>>,
    /// Calls on the key `wait` block until they get a permit.
    pub gate: Semaphore,
    /// Notified when a call on the key `wait` has arrived.
    pub arrived: Notify,
    /// Maximum number of items in a page.
    pub page_items_max: usize,
    pub limits: Limits,
    /// Identity of the cluster, which new connections are told.
    pub cluster: Mutex<BootstrapId>,
    /// Addresses that the fake returns as those of the cluster's nodes.
    pub nodes: Mutex<Vec<String>>,
    /// Session ids for new connections; `None`: the fake acts like a node without sessions.
    pub grant: Mutex<Option<SessionGrant>>,
    /// Answers to the next calls of `write_once` and `find_write`, in order. Further writes are done.
    pub once_replies: Mutex<VecDeque<Result<Option<OnceReply>, KvError>>>,
    /// All requests of `write_once`.
    pub once_requests: Mutex<Vec<OnceRequest>>,
    /// Answer to `map`.
    pub store_map: Mutex<Option<MapReply>>,
}

impl Default for Fake {
    fn default() -> Self {
        Self::with(Limits::default(), CLUSTER_ID)
    }
}

impl Fake {
    pub fn with(limits: Limits, cluster_id: [u8; 16]) -> Self {
        Self(Arc::new(Shared {
            map: Mutex::default(),
            nodes: Mutex::default(),
            grant: Mutex::default(),
            once_replies: Mutex::default(),
            once_requests: Mutex::default(),
            store_map: Mutex::default(),
            errors: Mutex::default(),
            log: Mutex::default(),
            gate: Semaphore::new(0),
            arrived: Notify::new(),
            page_items_max: 3,
            limits,
            cluster: Mutex::new(BootstrapId { cluster_id, number: 1 }),
        }))
    }

    /// Makes the next calls fail, one with each of these errors.
    pub fn fail_next(&self, errors: impl IntoIterator<Item = KvError>) {
        self.0.errors.lock().unwrap().extend(errors);
    }

    /// Returns the number of logged calls that begin with this text: a name, or a name and the start of a key.
    pub fn count(&self, start: &str) -> usize {
        self.0.log.lock().unwrap().iter().filter(|call| call.starts_with(start)).count()
    }

    fn find(&self, request: &GetRequest) -> Option<GetReply> {
        let map = self.0.map.lock().unwrap();
        map.get(&request.key).map(|(value, revision)| {
            let part = request.range.map_or(0..value.len(), |range| {
                let from = usize::try_from(range.offset).unwrap().min(value.len());
                from..from.saturating_add(usize::try_from(range.length).unwrap()).min(value.len())
            });
            let value_bytes = value.len() as u64;
            GetReply { value: value.slice(part), revision: *revision, value_bytes, expires_at: None }
        })
    }

    /// Logs a call, and blocks it if its key is `wait`. Returns the error that the test has set for it.
    async fn begin(&self, name: &str, key: &[u8]) -> Result<(), KvError> {
        self.0.log.lock().unwrap().push(format!("{name} {}", key.escape_ascii()));
        if key == b"wait" {
            self.0.arrived.notify_one();
            let _ = self.0.gate.acquire().await;
        }
        self.0.errors.lock().unwrap().pop_front().map_or(Ok(()), Err)
    }
}

impl Kv for Fake {
    async fn get(self, _: Context, request: GetRequest) -> Result<Option<GetReply>, KvError> {
        self.begin("get", &request.key).await?;
        Ok(self.find(&request))
    }

    async fn write(self, _: Context, request: WriteRequest) -> Result<WriteReply, KvError> {
        self.begin("write", request.ops.first().map_or(b"", |op| op.key())).await?;
        let mut map = self.0.map.lock().unwrap();
        for (check, n) in request.checks.iter().zip(0..) {
            let current = map.get(&check.key).map(|(_, revision)| *revision);
            let expected = match check.expect {
                Expect::Absent => None,
                Expect::Revision(revision) => Some(revision),
            };
            if current != expected {
                return Ok(WriteReply::Refused { check: n, current });
            }
        }
        // Each write has 100 revisions of its own, one for each operation.
        let first = self.0.log.lock().unwrap().len() as u64 * 100;
        for (op, revision) in request.ops.into_iter().zip(first..) {
            match op {
                WriteOp::Put { key, value, .. } => map.insert(key, (value, revision)),
                WriteOp::Delete { key } => map.remove(&key),
            };
        }
        Ok(WriteReply::Done { revision: first })
    }

    async fn write_once(self, _: Context, request: OnceRequest) -> Result<OnceReply, KvError> {
        self.begin("once", request.write.changes.first().unwrap().key()).await?;
        self.0.once_requests.lock().unwrap().push(request);
        let reply = self.0.once_replies.lock().unwrap().pop_front().unwrap_or(Ok(None))?;
        Ok(reply.unwrap_or(OnceReply::Done { revision: 100, sums: vec![] }))
    }

    async fn write_each(self, context: Context, request: OnceRequest) -> Result<OnceReply, KvError> {
        self.0.log.lock().unwrap().push("each".into());
        self.write_once(context, request).await
    }

    async fn map(self, _: Context, _: MapStamp) -> Result<Option<MapReply>, KvError> {
        self.0.log.lock().unwrap().push("map".into());
        Ok(self.0.store_map.lock().unwrap().clone())
    }

    async fn locate(
        self,
        _: Context,
        span: KeySpan,
        _: Revision,
    ) -> Result<Vec<(KeySpan, GroupId)>, KvError> {
        Ok(vec![(span, 1)])
    }

    async fn find_write(self, _: Context, _: WriteId) -> Result<Option<OnceReply>, KvError> {
        self.begin("find", b"").await?;
        self.0.once_replies.lock().unwrap().pop_front().unwrap_or(Ok(None))
    }

    async fn verify(self, _: Context, _: AtomicWrite) -> Result<WriteReply, KvError> {
        self.begin("verify", b"").await.map(|()| WriteReply::Done { revision: 100 })
    }

    async fn uploads(self, _: Context, _: UploadsRequest) -> Result<UploadsReply, KvError> {
        Ok(UploadsReply::Off("a fake".into()))
    }

    async fn parts(self, _: Context, _: UploadName, _: u32) -> Result<Vec<PartSummary>, KvError> {
        Ok(vec![])
    }

    /// Returns a change without a value for each newer key. Never waits.
    async fn watch(self, _: Context, request: WatchRequest) -> Result<WatchPage, KvError> {
        let span = KeySpan { from: request.from, to: request.to };
        self.begin("watch", span.to_string().as_bytes()).await?;
        let map = self.0.map.lock().unwrap();
        let mut changes: Vec<_> = map
            .iter()
            .map(|(key, &(_, revision))| Change { key: key.clone(), revision, put: None })
            .collect();
        changes.sort_by_key(|change| change.revision);
        let newest = changes.last().map(|last| last.revision).max(request.after).unwrap_or(0);
        changes
            .retain(|change| span.contains(&change.key) && change.revision > request.after.unwrap_or(newest));
        Ok(WatchPage { changes, through: newest, newest, ..WatchPage::default() })
    }

    async fn watched_keys(self, _: Context, _: WatchRequest) -> Result<KeysPage, KvError> {
        Ok(KeysPage::default())
    }

    async fn open(self, context: Context, request: OpenRequest) -> Result<Option<GetReply>, KvError> {
        Ok(self.read(context, request).await?.map(|opened| opened.found))
    }

    async fn read(self, context: Context, request: OpenRequest) -> Result<Option<OpenReply>, KvError> {
        Ok(self.get(context, request.get).await?.map(OpenReply::from))
    }

    async fn list(
        self,
        _: Context,
        _: kv_api::listing::ListRequest,
    ) -> Result<kv_api::listing::ListedPage, KvError> {
        Err(KvError::Failed("this node has no lists".into()))
    }

    async fn receipts(
        self,
        _: Context,
        _: UploadName,
        _: u16,
        _: u16,
    ) -> Result<Option<kv_api::multipart::ReceiptsPage>, KvError> {
        Ok(None)
    }

    async fn multiparts(
        self,
        _: Context,
        _: UploadsRequest,
    ) -> Result<Vec<kv_api::multipart::OpenMultipart>, KvError> {
        Ok(Vec::new())
    }

    async fn piece(self, _: Context, _: Bytes, _: u64, _: ByteRange) -> Result<Option<GetReply>, KvError> {
        Ok(None)
    }

    async fn close(self, _: Context, _: Bytes, _: u64) -> Result<(), KvError> {
        Ok(())
    }

    async fn end_upload(self, _: Context, _: UploadName) -> Result<(), KvError> {
        Ok(())
    }

    async fn get_many(self, context: Context, request: MultiGetRequest) -> Result<Vec<ShortRead>, KvError> {
        self.multi_get(context, request).await
    }

    async fn scan(self, _: Context, request: ScanRequest) -> Result<ScanPage, KvError> {
        let from = request.cursor.map_or(request.from, |cursor| cursor.from);
        self.begin("scan", &from).await?;
        let map = self.0.map.lock().unwrap();
        let mut rest = map.range(from..).filter(|(key, _)| request.to.as_ref().is_none_or(|to| *key < to));
        let limit = if request.limit == 0 { usize::MAX } else { request.limit as usize };
        let items = (&mut rest).take(self.0.page_items_max.min(limit)).map(|(key, (value, revision))| Item {
            key: key.clone(),
            revision: *revision,
            value_bytes: value.len() as u64,
            value: (!request.keys_only).then(|| value.clone()),
            expires_at: None,
        });
        let items = items.collect();
        let next = rest.next().map(|(key, _)| Cursor { snapshot: 1, from: key.clone() });
        Ok(ScanPage { items, next })
    }

    async fn preview(self, context: Context, request: PreviewRequest) -> Result<ScanPage, KvError> {
        let mut page = self.scan(context, request.scan).await?;
        let values = page.items.iter_mut().filter_map(|item| item.value.as_mut());
        values.for_each(|value| value.truncate(request.value_bytes_max as usize));
        Ok(page)
    }

    /// Reads the values of up to 100 bytes.
    async fn multi_get(self, _: Context, request: MultiGetRequest) -> Result<Vec<ShortRead>, KvError> {
        self.begin("multi_get", &request.gets.first().unwrap().key).await?;
        let answer = |request: &GetRequest| match self.find(request) {
            Some(found) if found.value_bytes > 100 => ShortRead::NotRead,
            Some(found) => ShortRead::Found(found),
            None => ShortRead::Missing,
        };
        Ok(request.gets.iter().map(answer).collect())
    }

    async fn release(self, _: Context, snapshot: u64) -> Result<(), KvError> {
        self.begin("release", snapshot.to_string().as_bytes()).await
    }

    async fn nodes(self, _: Context) -> Result<Vec<String>, KvError> {
        Ok(self.0.nodes.lock().unwrap().clone())
    }

    /// Reads the whole range forwards, and returns its last two keys in descending order.
    async fn reverse(self, context: Context, request: PreviewRequest) -> Result<ScanPage, KvError> {
        let mut scan = request.scan;
        // In a descending scan, the cursor has the end of the range that is still to be read.
        let end = scan.cursor.take().map(|cursor| cursor.from);
        let (limit, page_items_max) = (scan.limit as usize, 2);
        scan.to = end.or(scan.to);
        scan.limit = 0;
        let mut all = Vec::new();
        loop {
            let found = self.clone().scan(context, scan.clone()).await?;
            all.extend(found.items);
            scan.cursor = found.next;
            if scan.cursor.is_none() {
                break;
            }
        }
        all.reverse();
        let count = if limit == 0 { page_items_max } else { page_items_max.min(limit) };
        let is_last = all.len() <= count;
        all.truncate(count);
        let next = all.last().filter(|_| !is_last).map(|last| Cursor { snapshot: 1, from: last.key.clone() });
        Ok(ScanPage { items: all, next })
    }
}

impl Admin for Fake {
    async fn cluster_status(self, _: Context) -> Result<ClusterStatus, KvError> {
        self.begin("status", b"").await?;
        Ok(ClusterStatus { cluster_id: "01".into(), leader_id: Some(1), nodes: vec![] })
    }

    async fn segments(self, _: Context) -> Result<Vec<SegmentStatus>, KvError> {
        self.begin("segments", b"").await?;
        Ok(vec![])
    }

    async fn verify(self, _: Context) -> Result<VerifyReport, KvError> {
        self.begin("verify", b"").await?;
        Ok(VerifyReport { records: 5, ..VerifyReport::default() })
    }

    async fn transfer_leader(self, _: Context, _to: u64) -> Result<(), KvError> {
        Ok(())
    }

    async fn flush(self, _: Context) -> Result<(), KvError> {
        self.begin("flush", b"").await
    }

    async fn gc_status(self, _: Context, any_garbage: bool) -> Result<GcStatus, KvError> {
        self.begin("gc_status", b"").await?;
        Ok(GcStatus { emergency: any_garbage, ..GcStatus::default() })
    }

    async fn gc_run(self, _: Context) -> Result<Vec<GcRun>, KvError> {
        self.begin("gc_run", b"").await?;
        Ok(vec![])
    }

    async fn gc_pause(self, _: Context, _paused: bool) -> Result<(), KvError> {
        self.begin("gc_pause", b"").await
    }

    async fn stats(self, _: Context) -> Result<Stats, KvError> {
        self.begin("stats", b"").await?;
        Ok(Stats { node_id: 3, ..Stats::default() })
    }

    async fn compact(self, _: Context, from: Bytes, _to: Option<Bytes>) -> Result<CompactReport, KvError> {
        self.begin("compact", &from).await?;
        Ok(CompactReport { node_id: 3, ..CompactReport::default() })
    }

    async fn copy_checkpoint(self, context: Context, dir: String) -> Result<CheckpointReport, KvError> {
        self.checkpoint(context, format!("{dir} by copy")).await
    }

    async fn checkpoint(self, _: Context, dir: String) -> Result<CheckpointReport, KvError> {
        self.begin("checkpoint", dir.as_bytes()).await?;
        Ok(CheckpointReport { dir, ..CheckpointReport::default() })
    }

    async fn verify_tables(self, _: Context) -> Result<TablesReport, KvError> {
        self.begin("verify_tables", b"").await?;
        Ok(TablesReport { tables: 7, ..TablesReport::default() })
    }

    async fn cluster_health(self, _: Context) -> Result<ClusterHealth, KvError> {
        self.begin("cluster_health", b"").await?;
        Ok(ClusterHealth { cluster_id: "01".into(), node_id: 1, leader_id: Some(1), problems: vec![] })
    }

    async fn replace_node(self, _: Context, _old: u64, _new: u64, address: String) -> Result<(), KvError> {
        self.begin("replace_node", address.as_bytes()).await
    }

    async fn trust_clock(self, _: Context) -> Result<(), KvError> {
        self.begin("trust_clock", b"").await
    }

    async fn members(self, _: Context) -> Result<Vec<Member>, KvError> {
        self.begin("members", b"").await?;
        Ok(vec![])
    }

    async fn change_members(self, _: Context, _: MemberChange, _: bool) -> Result<MembersChange, KvError> {
        self.begin("change_members", b"").await?;
        Ok(MembersChange::default())
    }

    async fn add_user(self, _: Context, user: User, _: TokenHash) -> Result<(), KvError> {
        self.begin("add_user", user.name.as_bytes()).await
    }

    async fn add_s3_user(
        self,
        context: Context,
        user: User,
        secret: kv_api::users::SecretKey,
    ) -> Result<(), KvError> {
        self.add_user(context, user, secret.token().hash()).await
    }

    async fn users(self, _: Context) -> Result<Vec<User>, KvError> {
        Ok(vec![])
    }

    async fn remove_user(self, _: Context, name: String) -> Result<bool, KvError> {
        self.begin("remove_user", name.as_bytes()).await?;
        Ok(false)
    }

    async fn begin_backup(self, _: Context) -> Result<PinnedBackup, KvError> {
        self.begin("begin_backup", b"").await?;
        Ok(PinnedBackup { backup: 7, ..PinnedBackup::default() })
    }

    async fn backup_files(self, _: Context, _: u64, after: String) -> Result<Vec<BackupFile>, KvError> {
        self.begin("backup_files", after.as_bytes()).await?;
        Ok(vec![])
    }

    async fn read_backup(
        self,
        _: Context,
        _: u64,
        file: String,
        _: u64,
        _: u32,
    ) -> Result<BackupPart, KvError> {
        self.begin("read_backup", file.as_bytes()).await?;
        Ok(BackupPart { bytes: Bytes::new(), checksum: 0 })
    }

    async fn release_backup(self, _: Context, _: u64, before: String) -> Result<(), KvError> {
        self.begin("release_backup", before.as_bytes()).await
    }

    async fn end_backup(self, _: Context, backup: u64) -> Result<(), KvError> {
        self.begin("end_backup", backup.to_string().as_bytes()).await
    }

    async fn notices(self, _: Context) -> Result<Vec<Problem>, KvError> {
        self.begin("notices", b"").await.map(|()| Vec::new())
    }

    async fn kept_data(self, _: Context) -> Result<Vec<KeptData>, KvError> {
        self.begin("kept_data", b"").await.map(|()| Vec::new())
    }

    async fn compare_contents(self, _: Context) -> Result<kv_api::admin::ContentsReport, KvError> {
        self.begin("compare_contents", b"").await.map(|()| Default::default())
    }

    async fn rebuild_node(self, _: Context, id: u64) -> Result<(), KvError> {
        self.begin("rebuild_node", id.to_string().as_bytes()).await
    }

    async fn overview(self, _: Context, _: bool) -> Result<String, KvError> {
        self.begin("overview", b"").await.map(|()| String::new())
    }

    async fn prefix_usage(
        self,
        _: Context,
        prefix: Bytes,
        _: u32,
    ) -> Result<kv_api::overview::PrefixUsage, KvError> {
        self.begin("prefix_usage", &prefix).await.map(|()| Default::default())
    }

    async fn key_history(
        self,
        _: Context,
        key: Bytes,
        _: u32,
    ) -> Result<kv_api::overview::KeyHistory, KvError> {
        self.begin("key_history", &key).await.map(|()| Default::default())
    }

    async fn cold_status(self, _: Context, _: bool) -> Result<String, KvError> {
        self.begin("cold_status", b"").await.map(|()| "{}".into())
    }

    async fn recall(self, _: Context, _: Option<Vec<u64>>) -> Result<kv_api::admin::RecallReport, KvError> {
        self.begin("recall", b"").await.map(|()| Default::default())
    }

    async fn verify_cold(self, _: Context) -> Result<VerifyReport, KvError> {
        self.begin("verify_cold", b"").await.map(|()| VerifyReport::default())
    }

    async fn change_ranges(self, _: Context, _: RangeCommand) -> Result<(), KvError> {
        self.begin("change_ranges", b"").await
    }

    async fn range_usage(
        self,
        context: Context,
        prefix: Bytes,
        keys: kv_api::ranges::SpanSet,
    ) -> Result<(kv_api::overview::PrefixUsage, kv_api::ranges::SpanSet), KvError> {
        Ok((self.prefix_usage(context, prefix, u32::MAX).await?, keys))
    }

    async fn begin_group_backup(self, context: Context) -> Result<PinnedBackup, KvError> {
        self.begin_backup(context).await
    }

    async fn store_status(self, _: Context) -> Result<Option<StoreStatus>, KvError> {
        self.begin("store_status", b"").await.map(|()| None)
    }

    async fn scrub(self, _: Context, run: bool) -> Result<ScrubReport, KvError> {
        self.begin("scrub", run.to_string().as_bytes()).await.map(|()| ScrubReport::default())
    }
}

/// A running fake.
pub struct Node {
    pub address: String,
    pub fake: Fake,
    pub stop: CancellationToken,
    /// Number of connections that clients have opened so far.
    pub connections: Arc<Mutex<usize>>,
    task: JoinHandle<()>,
}

impl Node {
    pub async fn start(fake: Fake) -> Self {
        Self::start_at(fake, "127.0.0.1:0").await
    }

    pub async fn start_at(fake: Fake, address: &str) -> Self {
        Self::start_on(fake, TcpListener::bind(address).await.unwrap())
    }

    pub fn start_on(fake: Fake, listener: TcpListener) -> Self {
        let address = listener.local_addr().unwrap().to_string();
        let told = fake.clone();
        let welcome = move || {
            let BootstrapId { cluster_id, number } = *told.0.cluster.lock().unwrap();
            Welcome {
                cluster_id,
                node_id: 1,
                limits: told.0.limits.clone(),
                founding_number: number,
                sessions: *told.0.grant.lock().unwrap(),
            }
        };
        let budget_bytes = 64 << 20;
        let options = ServeOptions::new(fake.0.limits.frame_bytes_max, budget_bytes);
        let connections = Arc::new(Mutex::new(0));
        let (service, counter) = (fake.clone(), Arc::clone(&connections));
        let handler = move |connection: Connection| {
            *counter.lock().unwrap() += 1;
            let (fake, options) = (service.clone(), options.clone());
            async move {
                if connection.service == Service::KV {
                    let handler =
                        move |context, request| Serve::serve(Kv::serve(fake.clone()), context, request);
                    serve(connection, options, handler).await;
                } else {
                    let handler =
                        move |context, request| Serve::serve(Admin::serve(fake.clone()), context, request);
                    serve(connection, options, handler).await;
                }
            }
        };
        let stop = CancellationToken::new();
        let options = ListenOptions::new(welcome(), [Service::KV, Service::ADMIN]);
        let task = tokio::spawn(listen_as(listener, options, stop.clone(), welcome, handler));
        Self { address, fake, stop, connections, task }
    }

    /// Breaks all connections, as `kill -9` would.
    pub async fn kill(self) -> (Fake, String) {
        self.task.abort();
        let _ = self.task.await;
        (self.fake, self.address)
    }

    pub fn client(&self) -> Client {
        builder([&self.address]).build().unwrap()
    }
}

/// Returns a builder with a long deadline. A test that reaches the deadline has failed.
pub fn builder<'a>(endpoints: impl IntoIterator<Item = &'a String>) -> Builder {
    Client::builder().endpoints(endpoints).deadline(Duration::from_secs(60)).seed(1)
}

/// Returns an address at which nothing listens, and the socket that reserves the address. The socket can
/// listen later.
pub fn nowhere() -> (String, TcpSocket) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    (socket.local_addr().unwrap().to_string(), socket)
}
