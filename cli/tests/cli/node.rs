//! A node in memory: the services of `kv-api` over TCP, on a map.

mod admin;
mod kv;
mod uploads;

use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_api::admin::{Admin, AdminRequest};
use kv_api::kv::{Check, Expect, Kv, KvRequest, Revision, WriteOp, WriteReply, WriteRequest};
use kv_api::members::MemberChange;
use kv_api::once::SessionGrant;
use kv_api::ranges::{RangeCommand, StoreStatus};
use kv_api::transport::{ListenOptions, ServeOptions, Service, Welcome, listen, serve};
use kv_api::users::User;
use kv_api::{KvError, Limits};
use kv_lsm::FilesExport;
use tarpc::ServerError;
use tarpc::server::Serve as _;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use self::uploads::Uploads;

/// Small limits, so that small files are stored in parts.
pub fn small_limits() -> Limits {
    let mut limits = Limits { key_bytes_max: 1000, value_bytes_max: 1000, ..Limits::default() };
    (limits.batch_bytes_max, limits.page_bytes_max) = (20_000, 500);
    limits
}

/// Write time of all values: 2023-11-14T22:13:20Z.
pub const WRITTEN_AT: u64 = 1_700_000_000;

/// Contents and faults of the node.
#[derive(Default)]
pub struct State {
    /// Address at which the node listens.
    pub address: String,
    pub map: BTreeMap<Bytes, (Revision, Bytes)>,
    /// Encoded attributes of the keys that have some.
    pub attributes: BTreeMap<Bytes, Bytes>,
    revision: Revision,
    /// If true, the node cannot decode requests for lists with attributes, for users of S3, and for ranges.
    pub is_old: bool,
    /// If true, the node refuses uploads, so clients store a long value as an object: in keys of its own.
    pub cannot_join: bool,
    pub uploads: Uploads,
    pub limits: Limits,
    pub leaderless: bool,
    /// Requested changes of the members, each with its `dry_run`.
    pub changes: Vec<(MemberChange, bool)>,
    /// Number of requests for the list of members.
    pub members_requests: usize,
    /// Next answers to `store_status`. The last one stays; without any, the store has no ranges.
    pub stores: VecDeque<StoreStatus>,
    /// Requested changes of ranges.
    pub range_commands: Vec<RangeCommand>,
    /// Numbers of backups that have begun, and that have ended.
    pub backups: (u32, u32),
    /// Users that were added.
    pub users: Vec<User>,
    /// Number of `trust-clock` requests.
    pub trusted: usize,
    /// True if garbage collection is paused.
    pub gc_paused: bool,
    /// Damage of segments that the node reports.
    pub damages: Vec<String>,
    /// Damage of tables that the node reports.
    pub table_damages: Vec<String>,
    /// Key ranges of the `compact` requests.
    pub compacted: Vec<(Bytes, Option<Bytes>)>,
    /// Number of writes that take effect and are answered with "unknown".
    pub unknown_writes: u32,
    /// Number of pages, first pages excepted, that are answered with "expired".
    pub expired_pages: u32,
    pub meddler: Option<Meddler>,
    /// Files of the backup in progress, which are those of a real store.
    pub backup: Option<Arc<FilesExport>>,
    /// Gets and writes so far.
    pub requests: u64,
    /// Number of writes after which the node does not answer writes.
    pub answered_writes_max: Option<u64>,
    /// Number of writes after which the user has no right to write.
    pub allowed_writes_max: Option<u64>,
    /// If true, the user loses the right to read together with the right to write.
    pub denies_reads: bool,
    /// Number of writes so far.
    writes: u64,
    /// If true, the statistics contain the written bytes: twice as many on disk as from users.
    pub counts_written: bool,
    /// Bytes of written keys and values.
    user_bytes: u64,
}

/// Another writer, which writes once.
pub struct Meddler {
    /// Writes directly after a key that contains these bytes is written.
    pub trigger: &'static [u8],
    pub key: Bytes,
    /// New value of `key`; `None`: deletes all keys that begin with `key`.
    pub value: Option<Bytes>,
}

/// Right that a call needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Right {
    Read,
    Write,
}

/// Binds the address. After a restart, an outgoing connection of another test may have the port for a moment.
async fn bind(address: &str) -> tokio::net::TcpListener {
    let until = Instant::now() + Duration::from_secs(10);
    loop {
        match tokio::net::TcpListener::bind(address).await {
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < until => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            bound => return bound.unwrap(),
        }
    }
}

/// Starts to serve the state. Returns the address with the actual port.
fn start_serving(address: &str, state: &Arc<Mutex<State>>) -> (Runtime, String) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let listener = runtime.block_on(bind(address));
    let address = listener.local_addr().unwrap().to_string();
    state.lock().unwrap().address.clone_from(&address);
    let limits = state.lock().unwrap().limits.clone();
    let welcome = Welcome {
        cluster_id: [7; 16],
        node_id: 1,
        limits: limits.clone(),
        sessions: Some(SessionGrant { issued: 1, random: [7; 8] }),
        ..Welcome::default()
    };
    let options = ListenOptions::new(welcome, [Service::KV, Service::ADMIN]);
    let services = Services(Arc::clone(state));
    runtime.spawn(listen(listener, options, CancellationToken::new(), move |connection| {
        let budget_bytes = 64 << 20;
        let options = ServeOptions::new(limits.frame_bytes_max, budget_bytes);
        let services = services.clone();
        async move {
            if connection.service == Service::ADMIN {
                serve(connection, options, move |context, request| {
                    let is_new = matches!(
                        request,
                        AdminRequest::AddS3User { .. }
                            | AdminRequest::ChangeRanges { .. }
                            | AdminRequest::StoreStatus { .. }
                    );
                    services.clone().if_known(is_new, Admin::serve(services.clone()).serve(context, request))
                })
                .await;
            } else {
                serve(connection, options, move |context, request| {
                    let is_new = matches!(request, KvRequest::List { .. } | KvRequest::Map { .. });
                    services.clone().if_known(is_new, Kv::serve(services.clone()).serve(context, request))
                })
                .await;
            }
        }
    }));
    (runtime, address)
}

/// A running node.
pub struct Node {
    pub address: String,
    state: Arc<Mutex<State>>,
    runtime: Option<Runtime>,
}

#[derive(Clone)]
struct Services(Arc<Mutex<State>>);

impl Services {
    /// Answers a request, unless it is too new for the node.
    async fn if_known<T>(
        self,
        is_new: bool,
        answer: impl Future<Output = Result<T, ServerError>>,
    ) -> Result<T, ServerError> {
        if is_new && self.0.lock().unwrap().is_old {
            return Err(ServerError::new(ErrorKind::InvalidData, "unknown request".into()));
        }
        answer.await
    }
}

impl Node {
    pub fn start(limits: Limits) -> Self {
        limits.validate().unwrap();
        let state = Arc::new(Mutex::new(State { limits, ..State::default() }));
        let (runtime, address) = start_serving("127.0.0.1:0", &state);
        Self { address, state, runtime: Some(runtime) }
    }

    /// Starts a node with [`small_limits`] that cannot join parts, as during an upgrade.
    pub fn with_objects() -> Self {
        let node = Self::start(small_limits());
        node.state().cannot_join = true;
        node
    }

    /// Breaks all connections, and starts again at the same address after `pause`.
    pub fn restart(&mut self, pause: Duration) {
        self.stop();
        std::thread::sleep(pause);
        self.start_again();
    }

    /// Breaks all connections, and accepts no new ones.
    pub fn stop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(Duration::from_secs(1));
        }
    }

    /// Starts at the same address after [`Node::stop`].
    pub fn start_again(&mut self) {
        let (runtime, _) = start_serving(&self.address, &self.state);
        self.runtime = Some(runtime);
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.state().put(key.into(), value.into());
    }

    pub fn keys(&self) -> Vec<Bytes> {
        self.state().map.keys().cloned().collect()
    }

    pub fn value(&self, key: &'static str) -> Option<Bytes> {
        self.state().map.get(key.as_bytes()).map(|(_, value)| value.clone())
    }
}

impl State {
    fn write(&mut self, request: &WriteRequest) -> Result<WriteReply, KvError> {
        for (number, Check { key, expect }) in (0..).zip(&request.checks) {
            let current = self.map.get(key).map(|(revision, _)| *revision);
            let holds = match expect {
                Expect::Absent => current.is_none(),
                Expect::Revision(revision) => current == Some(*revision),
            };
            if !holds {
                return Ok(WriteReply::Refused { check: number, current });
            }
        }
        let revision = self.revision + 1;
        for op in &request.ops {
            match op {
                WriteOp::Put { key, value, .. } => self.put(key.clone(), value.clone()),
                WriteOp::Delete { key } => {
                    self.revision += 1;
                    self.map.remove(key);
                }
            }
        }
        // If the test has set a `Meddler`, this other writer may write now.
        self.meddle(&request.ops);
        if self.unknown_writes > 0 {
            self.unknown_writes -= 1;
            return Err(KvError::Unknown("as the test wants".into()));
        }
        Ok(WriteReply::Done { revision })
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.revision += 1;
        self.user_bytes += (key.len() + value.len()) as u64;
        self.attributes.remove(&key);
        self.map.insert(key, (self.revision, value));
    }

    fn check_right(&self, right: Right) -> Result<(), KvError> {
        let is_denied = self.allowed_writes_max.is_some_and(|writes_max| self.writes >= writes_max)
            && (right == Right::Write || self.denies_reads);
        if is_denied { Err(KvError::denied("no right")) } else { Ok(()) }
    }

    /// Counts a write. Returns true if the node answers it.
    fn answers_write(&mut self) -> bool {
        self.writes += 1;
        self.answered_writes_max.is_none_or(|writes_max| self.writes <= writes_max)
    }

    /// Makes the write of the [`Meddler`] if these operations trigger it.
    fn meddle(&mut self, ops: &[WriteOp]) {
        let Some(Meddler { trigger, .. }) = self.meddler else { return };
        if ops.iter().any(|op| op.key().windows(trigger.len()).any(|part| part == trigger))
            && let Some(Meddler { key, value, .. }) = self.meddler.take()
        {
            match value {
                Some(value) => self.put(key, value),
                None => self.map.retain(|other, _| !other.starts_with(&key)),
            }
        }
    }
}
