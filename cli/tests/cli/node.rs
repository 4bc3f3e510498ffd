//! The fake node of these tests, with the faults that they can set.

mod admin;
mod kv;

use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use kv_api::Limits;
use kv_api::admin::{AdminRequest, AdminResponse};
use kv_api::buckets::BucketSettings;
use kv_api::kv::{KvRequest, KvResponse};
use kv_api::members::MemberChange;
use kv_api::ranges::{RangeCommand, StoreStatus};
use kv_api::transport::Welcome;
use kv_api::users::ListedUser;
use kv_client::object::{Header, Plan, part_key};
use kv_fake::{FakeKeys, FakeServer, FakeService, FakeSessions};
use kv_lsm::FilesExport;
use tokio::runtime::Runtime;

/// Small limits, so that small files are stored in parts.
pub fn small_limits() -> Limits {
    let mut limits = Limits { key_bytes_max: 1000, value_bytes_max: 1000, ..Limits::default() };
    (limits.batch_bytes_max, limits.page_bytes_max) = (20_000, 500);
    limits
}

/// Contents and faults of the node.
#[derive(Default)]
pub struct State {
    /// Address at which the node listens.
    pub address: String,
    pub keys: FakeKeys,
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
    pub users: Vec<ListedUser>,
    pub buckets: BTreeMap<String, BucketSettings>,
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
    /// If true, the session of a write has expired when the write is repeated.
    pub expires_sessions: bool,
    /// Number of pages, first pages excepted, that are answered with "expired".
    pub expired_pages: u32,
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
    /// Key and value that another client writes directly before the next write.
    pub racing_put: Option<(Bytes, Bytes)>,
    /// Number of writes so far.
    pub writes: u64,
    /// If true, the statistics contain the written bytes: twice as many on disk as from users.
    pub counts_written: bool,
}

/// Binds the address. After a restart, an outgoing connection of another test may have the port for a moment.
async fn bind(address: &str) -> tokio::net::TcpListener {
    let bound = kv_testkit::wait().until(
        async || tokio::net::TcpListener::bind(address).await,
        |bound| !matches!(bound, Err(error) if error.kind() == ErrorKind::AddrInUse),
    );
    bound.await.unwrap()
}

/// Starts to serve the state. Returns the address with the actual port.
fn start_serving(address: &str, state: &Arc<Mutex<State>>) -> (Runtime, String) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let listener = runtime.block_on(bind(address));
    let address = listener.local_addr().unwrap().to_string();
    state.lock().unwrap().address.clone_from(&address);
    runtime.block_on(async { FakeServer::start(Services(Arc::clone(state)), listener) });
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

impl FakeService for Services {
    fn welcome(&self) -> Welcome {
        let limits = self.0.lock().unwrap().limits.clone();
        let sessions = FakeSessions::grant();
        Welcome { cluster_id: [7; 16], node_id: 1, limits, sessions, ..Welcome::default() }
    }

    async fn kv(self, request: KvRequest) -> Option<KvResponse> {
        if self.0.lock().unwrap().withholds_answer(&request) {
            std::future::pending::<()>().await;
        }
        self.0.lock().unwrap().answer_kv(request)
    }

    async fn admin(self, request: AdminRequest) -> Option<AdminResponse> {
        self.0.lock().unwrap().answer_admin(request)
    }
}

impl Node {
    pub fn start(limits: Limits) -> Self {
        limits.validate().unwrap();
        let keys = FakeKeys { page_bytes_max: Some(limits.page_bytes_max.into()), ..FakeKeys::default() };
        let state = Arc::new(Mutex::new(State { keys, limits, ..State::default() }));
        let (runtime, address) = start_serving("127.0.0.1:0", &state);
        Self { address, state, runtime: Some(runtime) }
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
        self.state().keys.put(key.into(), value.into());
    }

    /// Stores a content in the form of earlier versions: a header, and parts of 1,000 bytes. Returns the revision.
    pub fn put_object(&self, key: &str, content: &[u8]) -> u64 {
        let mut plan = Plan { total_bytes: content.len() as u64, part_bytes: 1000, parts: 0 };
        for part in content.chunks(1000) {
            self.put(part_key(key.as_bytes(), 7, plan.parts), part.to_vec());
            plan.parts += 1;
        }
        self.put(key.to_owned(), Header { upload: 7, plan, content_crc: crc32fast::hash(content) }.encode());
        self.state().keys.revision
    }

    pub fn keys(&self) -> Vec<Bytes> {
        self.state().keys.map.keys().cloned().collect()
    }

    pub fn value(&self, key: &'static str) -> Option<Bytes> {
        self.state().keys.map.get(key.as_bytes()).map(|(value, _)| value.clone())
    }
}
