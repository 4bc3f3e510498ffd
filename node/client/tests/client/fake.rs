//! The fake node of these tests: it logs each call, and returns the errors that a test has set.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use kv_api::report;
use kv_api::watch::{Change, FeedChange, FeedPage, WatchRequest};
use kv_api::{
    KvError, Limits,
    admin::*,
    feeds::{AdvanceReply, FeedState, ListedFeed},
    kv::*,
    members::{BootstrapId, MembersChange},
    once::{OnceReply, OnceRequest, SessionGrant},
    ranges::{KeySpan, MapReply},
    stats::Stats,
    transport::Welcome,
};
use kv_client::{Builder, Client};
use kv_fake::{FakeKeys, FakeServer, FakeService, FakeSessions};
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::{Notify, Semaphore},
};

/// ID of the cluster to which fakes belong by default.
pub const CLUSTER_ID: [u8; 16] = [1; 16];

/// State that a test reads and sets. Restarts of a node share it.
#[derive(Clone)]
pub struct Fake(pub Arc<Shared>);

pub struct Shared {
    keys: Mutex<FakeKeys>,
    /// Errors for the next calls, in order. Further calls succeed.
    pub errors: Mutex<VecDeque<KvError>>,
    /// Name and key of each call that has arrived.
    pub log: Mutex<Vec<String>>,
    /// Calls on the key `wait` block until they get a permit.
    pub gate: Semaphore,
    /// Notified when a call on the key `wait` has arrived.
    pub arrived: Notify,
    pub limits: Limits,
    /// Identity of the cluster, which new connections are told.
    pub cluster: Mutex<BootstrapId>,
    /// Addresses that the fake returns as those of the cluster's nodes.
    pub nodes: Mutex<Vec<String>>,
    /// Session ids for new connections; `None`: each one gets others.
    pub grant: Mutex<Option<SessionGrant>>,
    /// Answers to the next calls of `write_once` and `find_write`, in order. Further writes change the keys.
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
            keys: Mutex::new(FakeKeys { page_items_max: Some(3), ..FakeKeys::default() }),
            nodes: Mutex::default(),
            grant: Mutex::default(),
            once_replies: Mutex::default(),
            once_requests: Mutex::default(),
            store_map: Mutex::default(),
            errors: Mutex::default(),
            log: Mutex::default(),
            gate: Semaphore::new(0),
            arrived: Notify::new(),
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

    pub fn keys(&self) -> MutexGuard<'_, FakeKeys> {
        self.0.keys.lock().unwrap()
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

    /// Logs a call, and answers it with `reply`.
    async fn constant<T>(&self, name: &str, reply: T) -> Result<T, KvError> {
        self.begin(name, b"").await.map(|()| reply)
    }

    async fn write_once(&self, request: &OnceRequest) -> Result<OnceReply, KvError> {
        self.begin("write", request.write.changes.first().unwrap().key()).await?;
        self.0.once_requests.lock().unwrap().push(request.clone());
        if let Some(reply) = self.next_once_reply()? {
            return Ok(reply);
        }
        match self.keys().answer(KvRequest::WriteOnce { request: request.clone() }) {
            Some(KvResponse::WriteOnce(reply)) => reply,
            _ => panic!("the fake does not know {request:?}"),
        }
    }

    fn next_once_reply(&self) -> Result<Option<OnceReply>, KvError> {
        self.0.once_replies.lock().unwrap().pop_front().unwrap_or(Ok(None))
    }

    /// Returns a change without a value for each newer key. Never waits.
    async fn watch(&self, request: &WatchRequest) -> Result<FeedPage, KvError> {
        let span = KeySpan { from: request.from.clone(), to: request.to.clone() };
        self.begin("watch", span.to_string().as_bytes()).await?;
        let keys = self.keys();
        let changes =
            keys.map.iter().map(|(key, &(_, revision))| Change { key: key.clone(), revision, put: None });
        let mut changes: Vec<_> = changes.collect();
        changes.sort_by_key(|change| change.revision);
        let newest = changes.last().map(|last| last.revision).max(request.after).unwrap_or(0);
        changes
            .retain(|change| span.contains(&change.key) && change.revision > request.after.unwrap_or(newest));
        Ok(FeedPage {
            changes: changes.into_iter().map(FeedChange::from).collect(),
            through: newest,
            newest,
            ..FeedPage::default()
        })
    }
}

impl FakeService for Fake {
    fn welcome(&self) -> Welcome {
        let BootstrapId { cluster_id, number } = *self.0.cluster.lock().unwrap();
        let sessions = self.0.grant.lock().unwrap().unwrap_or_else(FakeSessions::grant);
        Welcome {
            cluster_id,
            node_id: 1,
            limits: self.0.limits.clone(),
            founding_number: number,
            sessions,
            ..Welcome::default()
        }
    }

    async fn kv(self, call: KvRequest) -> Option<KvResponse> {
        use {KvRequest as Request, KvResponse as Response};
        let first_key = |request: &MultiGetRequest| request.gets.first().unwrap().key.clone();
        let start =
            |scan: &ScanRequest| scan.cursor.as_ref().map_or(&scan.from, |cursor| &cursor.from).clone();
        let (name, key, failed): (_, _, fn(_) -> _) = match &call {
            Request::Get { request } => ("get", request.key.clone(), |error| Response::Get(Err(error))),
            Request::Read { request } => ("get", request.get.key.clone(), |error| Response::Read(Err(error))),
            Request::MultiGet { request } => {
                ("multi_get", first_key(request), |error| Response::MultiGet(Err(error)))
            }
            Request::GetMany { request } => {
                ("multi_get", first_key(request), |error| Response::GetMany(Err(error)))
            }
            Request::Scan { request } => ("scan", start(request), |error| Response::Scan(Err(error))),
            Request::Release { snapshot } => {
                ("release", snapshot.to_string().into(), |error| Response::Release(Err(error)))
            }
            Request::Write { request } => {
                let key = request.ops.first().map(|op| op.key().clone()).unwrap_or_default();
                ("plain", key, |error| Response::Write(Err(error)))
            }
            Request::WriteOnce { request } => {
                if request.is_independent {
                    self.0.log.lock().unwrap().push("each".into());
                }
                return Some(Response::WriteOnce(self.write_once(request).await));
            }
            Request::FindWrite { .. } => {
                return Some(Response::FindWrite(
                    self.begin("find", b"").await.map(|()| self.next_once_reply().transpose()),
                ));
            }
            Request::Verify { .. } => {
                return Some(Response::Verify(
                    self.constant("verify", WriteReply::Done { revision: 100 }).await,
                ));
            }
            Request::Watch { request } => return Some(Response::Watch(self.watch(request).await)),
            Request::Feeds { .. } => return Some(Response::Feeds(Ok(vec![listed_feed()]))),
            // Another consumer has always written first.
            Request::AdvanceFeed { revision, .. } => {
                return Some(Response::AdvanceFeed(
                    self.constant("advance", AdvanceReply::Refused(Some(revision + 1))).await,
                ));
            }
            Request::Map { .. } => {
                self.0.log.lock().unwrap().push("map".into());
                return Some(Response::Map(Ok(self.0.store_map.lock().unwrap().clone())));
            }
            Request::Nodes {} => return Some(Response::Nodes(Ok(self.0.nodes.lock().unwrap().clone()))),
            _ => return self.keys().answer(call),
        };
        match self.begin(name, &key).await {
            Ok(()) => self.keys().answer(call),
            Err(error) => Some(failed(error)),
        }
    }

    async fn admin(self, request: AdminRequest) -> Option<AdminResponse> {
        use {AdminRequest as Request, AdminResponse as Response};
        let checkpoint = async |dir: String| {
            self.begin("checkpoint", dir.as_bytes()).await.map(|()| report!(CheckpointReport { dir }))
        };
        Some(match request {
            Request::ClusterStatus {} => {
                let status =
                    report!(ClusterStatus { cluster_id: "01".into(), leader_id: Some(1), nodes: vec![] });
                Response::ClusterStatus(self.constant("status", status).await)
            }
            Request::Segments {} => Response::Segments(self.constant("segments", vec![]).await),
            Request::Verify { .. } => {
                Response::Verify(self.constant("verify", report!(VerifyReport { records: 5 })).await)
            }
            Request::VerifyTables {} => {
                let report = report!(TablesReport { tables: 7 });
                Response::VerifyTables(self.constant("verify_tables", report).await)
            }
            Request::Flush {} => Response::Flush(self.constant("flush", ()).await),
            Request::GcStatus { any_garbage } => {
                let status = report!(GcStatus { emergency: any_garbage });
                Response::GcStatus(self.constant("gc_status", status).await)
            }
            Request::GcRun {} => Response::GcRun(self.constant("gc_run", vec![]).await),
            Request::GcPause { .. } => Response::GcPause(self.constant("gc_pause", ()).await),
            Request::Stats {} => Response::Stats(self.constant("stats", report!(Stats { node_id: 3 })).await),
            Request::Compact { from, .. } => {
                let report = report!(CompactReport { node_id: 3 });
                Response::Compact(self.begin("compact", &from).await.map(|()| report))
            }
            Request::Checkpoint { dir, copy: false } => Response::Checkpoint(checkpoint(dir).await),
            Request::Checkpoint { dir, copy: true } => {
                Response::Checkpoint(checkpoint(format!("{dir} by copy")).await)
            }
            Request::Members {} => Response::Members(self.constant("members", vec![]).await),
            Request::ChangeMembers { .. } => {
                Response::ChangeMembers(self.constant("change_members", MembersChange::default()).await)
            }
            _ => return None,
        })
    }
}

/// Returns the only feed of each fake.
pub fn listed_feed() -> ListedFeed {
    ListedFeed {
        name: "a".into(),
        prefix: "".into(),
        user: None,
        position: "1".into(),
        revision: 1,
        behind: Duration::ZERO,
        state: FeedState::Running,
        rules: None,
    }
}

/// A running fake.
pub struct Node {
    pub address: String,
    pub fake: Fake,
    pub server: FakeServer,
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
        Self { address, server: FakeServer::start(fake.clone(), listener), fake }
    }

    /// Breaks all connections. Returns what a restart needs.
    pub async fn kill(self) -> (Fake, String) {
        self.server.kill().await;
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
