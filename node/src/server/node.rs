//! A node from the recovery of its data to its stop, its environment, and the start of its engine.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use kv_api::blocking::run_blocking;
use kv_api::erased::spawn;
use kv_api::limits::REPLY_BYTES_MAX;
use kv_api::transport::{
    Acceptor, ClusterSecret, Connection, Dialer, ListenOptions, ListenerSlots, ProvingDialer, ServeOptions,
    Service, TcpDialer, listen_as,
};
use kv_gateway::{Gateway, WebhookSender, WebhookTransport};
use kv_lsm::cold::ColdOptions;
use kv_lsm::{Environment, Store, StoreError, StoreIdentity};
use kv_manifest::{ManifestError, names};
use kv_replica::disk::DiskGuard;
use kv_replica::raft::{Join, NodeConfig, RaftNode, peer};
use kv_replica::service::{self, Serving, Shared};
use kv_replica::{AccessRules, FixedLimits, fatal};
use kv_vfs::{Objects, Reserve, ReserveVfs, SystemClock, Vfs};
use kv_vlog::{OnFatal, VlogError};
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;

use super::first_start::FirstStart;
use super::options::{cold_options, engine_options, gateway_options, object_storage_options, token_rule};
use super::secret::OwnSecrets;
use super::value_disks::ConfiguredDisks;
use super::webhook_client::WebhookClient;
use crate::config::{Cluster, Settings};
use crate::datadir::{self, DataDir, DataDirError};
use crate::idle_threads::ThriftyExecutor;
use crate::process::{self, ExitError};

/// Environment of a node: files, time, threads and network. A simulation replaces it.
#[derive(Clone)]
pub struct NodeEnvironment {
    /// Files, time and background work of the engine.
    pub environment: Environment,
    /// Connections to the other nodes.
    pub dialer: Arc<dyn Dialer>,
    /// Requests to webhooks.
    pub webhooks: Arc<dyn WebhookTransport>,
    /// Called with the reason when the node cannot continue, such as a failed write or a panic in Raft. The
    /// node must not answer requests after that.
    pub on_fatal: OnFatal,
    /// Cluster version of this program. A test gives other ones to some nodes.
    pub cluster_version: u32,
    /// Limits that no setting changes.
    pub limits: FixedLimits,
    /// Object storage for cold files. If it is `None`, [`run_in`](super::run_in) opens that of `cold.url`.
    pub objects: Option<Arc<dyn Objects>>,
    /// Cluster secrets, the newest first. If it is `None`, [`run_in`](super::run_in) reads those of `secret_file`.
    pub secrets: Option<Vec<ClusterSecret>>,
}

impl NodeEnvironment {
    /// Returns the environment for production: `vfs`, the clock of the machine, threads and TCP. A failed
    /// write or a panic in a vital task ends the process.
    #[must_use]
    pub fn real(vfs: Arc<dyn Vfs>) -> Self {
        let clock = Arc::new(SystemClock::default());
        let executor = Arc::new(ThriftyExecutor);
        Self {
            environment: Environment { vfs, clock, executor },
            dialer: Arc::new(TcpDialer),
            webhooks: Arc::new(WebhookClient::default()),
            on_fatal: Arc::new(process::exit_on_fatal_error),
            cluster_version: kv_api::transport::CLUSTER_VERSION,
            limits: FixedLimits::default(),
            objects: None,
            secrets: None,
        }
    }
}

/// Time between two checks that the data directory still exists.
const DIRECTORY_INTERVAL: Duration = Duration::from_millis(250);

/// Maximum time that a stopping leader waits until another node leads. It then finishes requests in progress, which
/// takes at most 5.5 s. The whole stop must take less than 10 s, because many supervisors kill the process after that.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);

/// Node that has recovered its data and answers requests.
#[derive(Debug)]
pub struct RunningNode {
    pub(super) shared: Arc<Shared>,
    pub(super) connections: ListenerSlots,
    pub(super) first_start: FirstStart,
    pub(super) secrets: Arc<OwnSecrets>,
    pub(super) webhooks: Arc<WebhookSender>,
    stop: CancellationToken,
    serving: JoinHandle<()>,
    /// Housekeeping, the verification of files, and the jobs for watchers, uploads, ranges, webhooks and the first start.
    background: Vec<JoinHandle<()>>,
    /// File system whose writes use the reserve when the disk is full.
    files: Arc<dyn Vfs>,
    dir: Arc<DataDir>,
}

/// Stops the store after a failed start. Call it before the lock of the directory is released: another process may
/// use the directory then.
async fn stop_store(store: Arc<Store>) {
    drop(run_blocking(move || store.stop()).await);
}

/// Returns the number of the data directory, and true if it was moved.
async fn identify(vfs: &Arc<dyn Vfs>, dir: &DataDir) -> Result<(u64, bool), ExitError> {
    let (path, vfs) = (dir.path().to_path_buf(), vfs.clone());
    let identify = move || Ok((datadir::number(&*vfs, &path)?, datadir::is_moved(&*vfs, &path)?));
    let identified = run_blocking(identify).await.map_err(io::Error::other).flatten();
    identified.map_err(|error| ExitError::refused(DataDirError::from(error)))
}

impl RunningNode {
    /// Recovers the data in `dir`, and answers requests on the connections of `acceptor`. `address`: address
    /// at which others reach this node, unless the settings name one.
    ///
    /// # Errors
    /// Damaged data, a data directory of another node, or a failed write.
    pub async fn start(
        world: NodeEnvironment,
        dir: DataDir,
        settings: &Settings,
        address: &str,
        acceptor: impl Acceptor,
    ) -> Result<Self, ExitError> {
        rename_spare_files(&*world.environment.vfs, dir.path());
        let disks = ConfiguredDisks::new(&world.environment, dir.path(), settings);
        let (files, reserve_file) = with_reserve(&world.environment.vfs, dir.path(), settings);
        let environment = Environment { vfs: files.clone(), ..world.environment };
        let world = NodeEnvironment { environment, ..world };
        // The number of the directory is also its folder in object storage, which the store needs. Otherwise, open the
        // store first: a damaged directory must stay as it is.
        let has_home = world.objects.is_some() || !settings.value_dirs.is_empty();
        let early = if has_home { Some(identify(&files, &dir).await?) } else { None };
        let store = open_store(&world, &dir, settings, disks, early.map_or(0, |(number, _)| number)).await?;
        let preparing = async {
            let identified = if let Some(early) = early { early } else { identify(&files, &dir).await? };
            Ok((identified, OwnSecrets::open(files.clone(), settings, world.secrets.clone()).await?))
        };
        let ((directory_number, is_moved), secrets) = match preparing.await {
            Ok(prepared) => prepared,
            Err(error) => {
                stop_store(store).await;
                return Err(error);
            }
        };
        let first_start = FirstStart::new(settings);
        let rules = AccessRules {
            tokens: token_rule(settings),
            secrets: secrets.clone(),
            accepts_remote_peers: secrets.accepts_remote_peers(),
        };
        let dialer = match settings.tls.is_on() {
            true => world.dialer.clone(),
            false => Arc::new(ProvingDialer::new(world.dialer.clone(), secrets.clone())),
        };
        let disk = DiskGuard::new(reserve_file, &world.limits);
        disk.measure(&store);
        let address = settings.advertise.as_ref().map_or_else(|| address.to_owned(), ToString::to_string);
        let config = NodeConfig {
            node_id: settings.node_id,
            members: members(settings, &address),
            directory_number,
            is_moved,
            dialer,
            clock: world.environment.clock.clone(),
            heartbeat_ms: settings.raft.heartbeat_ms,
            election_timeout_ms: settings.raft.election_timeout_ms_min..settings.raft.election_timeout_ms_max,
            lease_reads: settings.raft.lease_reads,
            retained_log_bytes: settings.raft.retained_log_bytes,
            snapshot_bytes_per_second_max: settings.raft.snapshot_bytes_per_second_max,
            on_fatal: world.on_fatal.clone(),
            cluster_version: world.cluster_version,
            limits: world.limits.clone(),
            disk: disk.clone(),
            join: settings.join.as_ref().map(|join| Join {
                addresses: join.0.iter().map(ToString::to_string).collect(),
                learner: settings.learner,
            }),
            first_ops: rules.tokens.first_ops(),
        };
        let raft = match RaftNode::start(&config, store.clone()).await {
            Ok(raft) => raft,
            Err(error) => {
                stop_store(store).await;
                return Err(match error.downcast_ref::<StoreError>() {
                    Some(error) if error.is_damage() => to_failure(error),
                    _ => ExitError::refused(format!("cannot start Raft: {error}")),
                });
            }
        };
        let uploads = service::UploadLimits {
            ttl: std::time::Duration::from_millis(settings.limits.upload_ttl_ms),
            bytes_max: Some(settings.limits.upload_bytes_max).filter(|bytes| *bytes > 0),
            multiparts_max: settings.limits.multipart_uploads_max,
        };
        let buckets = service::BucketOptions {
            allows_public: settings.s3.public_buckets,
            day_seconds: settings.s3.lifecycle_day_ms / 1000,
        };
        let limits = settings.limits.wire();
        let shared = Shared::new(raft, store, limits, disk, rules.clone(), uploads, buckets);
        // A copy that listens on loopback has left its former peers.
        let peers = if settings.listen.is_loopback() {
            Vec::new()
        } else {
            shared.ranges.secret_source().peer_addresses()
        };
        if let Err(why) = peers.iter().try_for_each(|peer| rules.check_peer(peer)) {
            shared.raft.shutdown().await;
            stop_store(shared.store.clone()).await;
            return Err(ExitError::config(format!("secret_file: {why}")));
        }
        let stop = CancellationToken::new();
        let connections = ListenerSlots::new(settings.limits.connections_max as usize);
        let ended = CancellationToken::new();
        let host = service::gateway_host(shared.clone(), ended.clone());
        let options = gateway_options(settings);
        let is_ready = {
            let shared = shared.clone();
            let (first_start, secrets) = (first_start.clone(), secrets.clone());
            Box::new(move || super::check_ready(&shared.raft, &first_start, &secrets).is_ok())
        };
        let gateway = Gateway::new(&options, host, address, world.dialer, is_ready);
        let webhooks = WebhookSender::new(&gateway, &options.webhooks, &world.webhooks);
        let mut listening = ListenOptions::new(shared.welcome(), service::services());
        listening.services.extend(settings.web.enabled.then_some(Service::HTTP));
        listening.slots = Some(connections.clone());
        listening.secrets = Some(rules.secrets);
        let serving =
            spawn(serve(acceptor, settings, shared.clone(), listening, stop.clone(), gateway, ended));
        let days = u32::try_from(settings.engine.scrub_days).unwrap_or(u32::MAX);
        let mut background = service::spawn_jobs(&shared, world.environment.clock, days, &world.on_fatal);
        background.push(spawn(first_start.clone().run(shared.clone())));
        background.push(spawn(secrets.clone().follow(shared.clone())));
        background.push(spawn(stop.clone().run_until_cancelled_owned(webhooks.clone().run()).map(drop)));
        Ok(Self {
            shared,
            connections,
            first_start,
            secrets,
            webhooks,
            stop,
            serving,
            background,
            files,
            dir: Arc::new(dir),
        })
    }

    /// Returns the Raft member and its engine.
    #[must_use]
    pub fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Returns once the node must stop because the cluster refuses it or its data directory. The message says
    /// what to do.
    pub async fn dismissed(&self) -> ExitError {
        ExitError::refused(self.shared.raft.dismissed().await)
    }

    /// Returns an error message as soon as the data directory was removed or replaced. Meanwhile, also
    /// tries once to record that the cluster knows this data directory ([`datadir::confirm_number`]).
    pub async fn directory_lost(&self) -> String {
        let mut has_tried_to_confirm = false;
        loop {
            tokio::time::sleep(DIRECTORY_INTERVAL).await;
            let (files, dir) = (self.files.clone(), self.dir.clone());
            let confirm_now = !has_tried_to_confirm && self.shared.raft.is_settled();
            let confirm_and_check = move || {
                if confirm_now && let Err(error) = datadir::confirm_number(&*files, dir.path()) {
                    tracing::warn!(%error, "cannot store that the data directory is recorded");
                }
                dir.still_exists(&*files)
            };
            has_tried_to_confirm |= confirm_now;
            if let Ok(false) = run_blocking(confirm_and_check).await {
                let path = self.dir.path().display();
                return format!(
                    "data directory {path} was removed or replaced while the node ran; what was written in \
                     the last moments is lost on this node"
                );
            }
        }
    }

    /// Stops the node: hands over leadership, finishes requests in progress, stops Raft, flushes the store
    /// and seals the log.
    ///
    /// # Errors
    /// A write failed. Acknowledged data is safe nevertheless.
    pub async fn stop(self) -> Result<(), ExitError> {
        self.finish_requests().await.close().await
    }

    /// Hands over leadership and ends all connections. Each request gets an answer first: requests that arrive
    /// from now on are refused, and those in progress can still finish.
    pub(super) async fn finish_requests(mut self) -> Self {
        // If the hand-over takes longer or fails, the other nodes elect a leader.
        let _ = tokio::time::timeout(HAND_OVER_MAX, self.shared.raft.resign_leadership()).await;
        self.stop.cancel();
        warn_if_failed((&mut self.serving).await);
        self
    }

    /// Stops a node without connections.
    ///
    /// # Errors
    /// See [`Self::stop`].
    pub(super) async fn close(self) -> Result<(), ExitError> {
        self.background.iter().for_each(JoinHandle::abort);
        self.shared.raft.shutdown().await;
        let store = self.shared.store.clone();
        let closed = run_blocking(move || store.close()).await.map_err(|error| {
            ExitError::refused(format!(
                "cannot close the data directory cleanly: \
             {error}. Acknowledged data is safe; the next start replays the log"
            ))
        })?;
        closed.map_err(|error| to_failure(&error))
    }

    /// Stops all tasks without finishing requests or sealing the log: for a simulated crash.
    pub async fn abandon(self) {
        self.serving.abort();
        self.background.iter().for_each(JoinHandle::abort);
        self.shared.raft.shutdown().await;
        let store = self.shared.store.clone();
        let stopped = run_blocking(move || store.stop()).await;
        warn_if_failed(stopped);
    }
}

/// Logs a warning if a background task has failed.
pub(super) fn warn_if_failed(ended: Result<(), JoinError>) {
    if let Err(error) = ended {
        tracing::warn!(%error, "a background task failed during shutdown");
    }
}

/// Returns the members of a new cluster: those of `initial_cluster`, or only this node.
fn members(settings: &Settings, address: &str) -> BTreeMap<u64, String> {
    match &settings.initial_cluster {
        Some(cluster) => {
            cluster.members().iter().map(|member| (member.id, member.address.to_string())).collect()
        }
        None => BTreeMap::from([(settings.node_id, address.to_owned())]),
    }
}

/// Accepts connections and answers requests until `stop` is cancelled. Then finishes the requests in
/// progress. At its end, it cancels `ended`, and so the calls of the gateway.
fn serve<A: Acceptor>(
    acceptor: A,
    settings: &Settings,
    shared: Arc<Shared>,
    listening: ListenOptions,
    stop: CancellationToken,
    gateway: Arc<Gateway>,
    ended: CancellationToken,
) -> impl Future<Output = ()> + Send + use<A> {
    let budget = u32::try_from(settings.limits.in_flight_bytes_max).unwrap_or(u32::MAX);
    let mut clients = ServeOptions::new(settings.limits.request_bytes_max(), budget);
    clients.reply_bytes_max = REPLY_BYTES_MAX;
    let serving = Serving { clients, peers: peer::serve_options() };
    let node = shared.clone();
    let answer = move |connection: Connection| match connection.service {
        Service::HTTP => gateway.clone().answer(connection),
        _ => service::answer(connection, serving.clone(), shared.clone()),
    };
    async move {
        let _ends_calls_of_gateway = ended.drop_guard();
        listen_as(acceptor, listening, stop, move || node.welcome(), answer).await;
    }
}

/// Returns the former and the present path of each empty file that keeps an inode.
fn spare_paths(dir: &Path) -> impl Iterator<Item = (PathBuf, PathBuf)> {
    (0..names::SPARE_FILES)
        .map(|number| (dir.join(names::former_spare_name(number)), dir.join(names::spare_name(number))))
}

/// Gives the empty files of an earlier version their present names. The caller has locked the directory. Needs no sync:
/// the files work under both names.
fn rename_spare_files(vfs: &dyn Vfs, dir: &Path) {
    for (former, path) in spare_paths(dir).filter(|(former, _)| vfs.exists(former).unwrap_or(false)) {
        if let Err(error) = vfs.rename(&former, &path) {
            tracing::debug!(%error, "{} keeps its name until the next start", former.display());
        }
    }
}

/// Returns two things: a file system whose writes use the reserve file in `dir` when the disk is full; and
/// this reserve file.
pub(super) fn with_reserve(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    settings: &Settings,
) -> (Arc<dyn Vfs>, Arc<Reserve>) {
    // Without free inodes, the first start after an upgrade needs the files under their former names.
    let spare_files = spare_paths(dir)
        .map(|(former, path)| if vfs.exists(&former).unwrap_or(false) { former } else { path });
    let reserve_file = Reserve::open_with_files(
        vfs.clone(),
        dir.join(names::RESERVE),
        settings.engine.full_disk_reserve_bytes,
        spare_files.collect(),
    );
    // Tables can be written later, so they leave half of the reserve to the log, which cannot wait.
    let can_wait = |path: &Path| path.extension().is_some_and(|name| name == "sst");
    (Arc::new(ReserveVfs::new(vfs.clone(), reserve_file.clone(), can_wait)), reserve_file)
}

/// Opens the store of this node. Creates it in a new directory. `home`: its folder in object storage.
async fn open_store(
    world: &NodeEnvironment,
    dir: &DataDir,
    settings: &Settings,
    disks: ConfiguredDisks,
    home: u64,
) -> Result<Arc<Store>, ExitError> {
    let environment = world.environment.clone();
    let cluster_id = settings.initial_cluster.as_ref().map_or_else(rand::random, cluster_id);
    let identity_if_new =
        StoreIdentity { cluster_id, node_id: settings.node_id, incarnation: rand::random() };
    let on_fatal = world.on_fatal.clone();
    let cannot_write: OnFatal = Arc::new(move |why: &str| on_fatal(&fatal::cannot_write(why)));
    let path = dir.path().to_path_buf();
    let mut options = engine_options(settings, &world.limits, cannot_write);
    let object_storage =
        world.objects.clone().map(|objects| object_storage_options(&settings.cold, objects, home));
    let cold_settings = settings.cold.clone();
    // An addition reads its counter while its entry is applied, and only from a table.
    options.separate_bytes_min = options.separate_bytes_min.max(kv_lsm::COUNTER_BYTES_END);
    let open = move || {
        if let Some(defaults) = disks.open(home)?.map(ColdOptions::on_disks).or(object_storage) {
            options.cold = cold_options(&cold_settings, defaults);
        }
        let opened = Store::open(&environment, &path, options, Some(identity_if_new));
        opened.inspect(|store| disks.forget_if_unused(store)).map_err(|error| to_failure(&error))
    };
    let store = run_blocking(open).await.map_err(|error| {
        ExitError::refused(format!(
            "cannot recover the data directory: internal task failed: \
             {error}. Start the node again; if it fails again, run `kvadmin check --data-dir DIR`"
        ))
    })??;
    let node_id = store.state().identity.node_id;
    if node_id == 0 {
        return Err(ExitError::refused(format!(
            "data directory {} belongs to no node, but to an embedded store. If `kvadmin repair` has made it, \
             repair again with --node-id {}; else name another directory with --data-dir",
            dir.path().display(),
            settings.node_id
        )));
    }
    if node_id != settings.node_id {
        return Err(ExitError::refused(format!(
            "data directory {} belongs to node {node_id}, not to node {}: start it with --node-id {node_id}, \
             or name another directory with --data-dir",
            dir.path().display(),
            settings.node_id
        )));
    }
    Ok(store)
}

/// Returns the id of a new cluster: a hash of its member list. So all nodes with the same list have the same
/// id before they communicate.
fn cluster_id(cluster: &Cluster) -> [u8; 16] {
    let mut members: Vec<String> =
        cluster.members().iter().map(|member| format!("{}={}", member.id, member.address)).collect();
    members.sort();
    xxhash_rust::xxh3::xxh3_128(members.join(",").as_bytes()).to_le_bytes()
}

/// Converts an error of the store into the last message of the process, with its exit code.
pub(super) fn to_failure(error: &StoreError) -> ExitError {
    let is_from_newer_version = matches!(error, StoreError::Manifest(ManifestError::Newer { .. }))
        || matches!(error, StoreError::Vlog(VlogError::Unsupported { .. }));
    if error.is_damage() {
        ExitError::damaged(format!(
            "the data directory is damaged, nothing was changed: {error}; {}",
            fatal::AFTER_DAMAGE
        ))
    } else if is_from_newer_version {
        ExitError::refused(error)
    } else {
        let is_full = matches!(error, StoreError::Io(error) if kv_vfs::is_full(error));
        let hint =
            if is_full { "; nothing is lost: remove or move other files; a few MiB are enough" } else { "" };
        ExitError::refused(format!("cannot open the data directory: {error}{hint}"))
    }
}
