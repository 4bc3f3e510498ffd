//! State that all request handlers share: users, open scans and backups, limits of parallel work, and its housekeeping.
//!
//! Each user is a key below [`USER_PREFIX`], so users are replicated like all data. `docs/format/objects.md`
//! describes the bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use kv_api::admin::{Problem, ScrubReport};
use kv_api::stats::Stats;
use kv_api::transport::{ConnectionWatch, ReplyMemory};
use kv_api::users::{TokenHash, User, UserRole};
use kv_api::{KvError, Limits};
use kv_lsm::cold::ColdStats;
use kv_lsm::{FilesExport, ScanRange, Snapshot, Store, StoreError};
use kv_vlog::USER_PREFIX;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::cold::problems::problems;
use super::cold::reads::ColdReads;
use super::convert;
use super::figures::Overviews;
use super::long_work::LongWork;
use super::turns::KeyTurns;
use super::upload_limits::{UploadLimits, Uploads};
use super::watchers::Watchers;
use crate::disk::{DiskGuard, Keeps};
use crate::metrics::requests::Requests;
use crate::raft::{RaftNode, features};
use crate::tasks::{self, OwnThread};

/// Interval of [`Shared::housekeeping`].
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_millis(250);

/// Time between two attempts to start the thread of [`Shared::housekeeping`].
const START_INTERVAL: Duration = Duration::from_secs(10);
/// Number of rounds of [`Shared::housekeeping`] between two updates of the statistics.
const STATS_ROUNDS: u64 = 20;

/// State that all request handlers share.
#[derive(Debug)]
pub struct Shared {
    /// Raft member of this node.
    pub raft: RaftNode,
    /// Storage engine.
    pub store: Arc<Store>,
    /// Limits for clients.
    pub limits: Limits,
    /// Admission of writes by free disk space.
    pub disk: DiskGuard,
    /// Metrics of the requests.
    pub requests: Requests,
    pub(super) access: Access,
    pub(super) scans: OpenScans,
    pub(super) backups: OpenBackups,
    pub(super) long_reads: LongWork,
    pub(super) cold_reads: ColdReads,
    pub(super) part_compression: LongWork,
    pub(super) turns: KeyTurns,
    pub(super) uploads: Uploads,
    pub(super) watchers: Watchers,
    pub(super) maintenance: MaintenanceSlots,
    pub(super) overviews: Overviews,
    /// Held during a pass over the keys of a prefix.
    pub(super) inventory_turn: tokio::sync::Mutex<()>,
    /// Results of the scrub since the start of the node. Its other fields are unused.
    pub(super) scrubbed: Mutex<ScrubReport>,
    /// Cached statistics of the store.
    pub(super) cached_stats: Mutex<Option<Stats>>,
    /// The same for its cold files.
    pub(super) cached_cold: Mutex<ColdStats>,
    /// End of the last round of [`Shared::housekeeping`].
    last_round: Mutex<tokio::time::Instant>,
}

impl Shared {
    /// Returns the shared state for the handlers of this node. `require_tokens`: refuse clients without a
    /// token.
    #[must_use]
    pub fn new(
        raft: RaftNode,
        store: Arc<Store>,
        limits: Limits,
        disk: DiskGuard,
        require_tokens: bool,
    ) -> Arc<Self> {
        Self::with_uploads(raft, store, limits, disk, require_tokens, UploadLimits::default())
    }

    /// [`Shared::new`] with other limits of uploads.
    #[must_use]
    pub fn with_uploads(
        raft: RaftNode,
        store: Arc<Store>,
        limits: Limits,
        disk: DiskGuard,
        require_tokens: bool,
        uploads: UploadLimits,
    ) -> Arc<Self> {
        let (scans, maintenance, cached_stats) =
            (OpenScans::default(), MaintenanceSlots::default(), Mutex::default());
        Arc::new(Self {
            raft,
            store,
            limits,
            disk,
            requests: Requests::default(),
            access: Access::new(require_tokens),
            scans,
            backups: OpenBackups::default(),
            long_reads: LongWork::default(),
            cold_reads: ColdReads::default(),
            part_compression: LongWork::default(),
            turns: KeyTurns::default(),
            uploads: Uploads { limits: uploads, ..Uploads::default() },
            watchers: Watchers::default(),
            maintenance,
            overviews: Overviews::default(),
            inventory_turn: tokio::sync::Mutex::default(),
            scrubbed: Mutex::default(),
            cached_stats,
            cached_cold: Mutex::default(),
            last_round: Mutex::new(tokio::time::Instant::now()),
        })
    }

    /// Measures the free disk space at intervals, removes idle scans and backups, and updates the statistics.
    /// Runs until aborted.
    pub async fn housekeeping(self: Arc<Self>) {
        let mut interval = tokio::time::interval(HOUSEKEEPING_INTERVAL);
        let thread = loop {
            match OwnThread::start("housekeeping") {
                Ok(thread) => break thread,
                Err(error) => tracing::warn!(%error, "housekeeping has not started; trying again"),
            }
            tokio::time::sleep(START_INTERVAL).await;
        };
        for round in 0u64.. {
            interval.tick().await;
            // On its own thread, because a disk that hangs must not block the async runtime. Not in the pool
            // for blocking work: reads from a slow disk can fill the pool. The round would then be late, as
            // if the disk hung.
            let shared = self.clone();
            let updated = thread.run(move || {
                shared.disk.measure(&shared.store);
                shared.raft.set_problems("disk", shared.disk.problems(shared.raft.id()));
                shared.release_disk_space();
                if round.is_multiple_of(STATS_ROUNDS) {
                    shared.check_store();
                }
            });
            match updated.await {
                Ok(()) => *self.last_round.lock() = tokio::time::Instant::now(),
                Err(error) => tracing::warn!(%error, "housekeeping failed; trying again"),
            }
        }
    }

    /// Opens a scan. Returns its number for the cursor.
    pub(super) fn open_scan(&self, snapshot: Arc<Snapshot>) -> u64 {
        self.scans.open(snapshot, self.store.write_stats().user_bytes)
    }

    /// Ends scans and backups of clients that do not return. If the disk runs low, also gives up what the node keeps
    /// for others.
    fn release_disk_space(&self) {
        let Self { scans, backups, store, disk, .. } = self;
        scans
            .prune(|written_before| disk.ends(Keeps::Scans, store.write_stats().user_bytes - written_before));
        backups.prune(store, disk.gives_up(Keeps::Backups));
        store.keep_past_revisions(!disk.gives_up(Keeps::PastRevisions));
    }

    /// Returns the time since the last round of [`Shared::housekeeping`]. It is long if a disk or the async
    /// runtime hangs.
    #[must_use]
    pub fn silence(&self) -> Duration {
        self.last_round.lock().elapsed()
    }

    /// Reports damage that the store has found, and updates the cached statistics.
    fn check_store(&self) {
        self.raft.set_problems("storage", self.damage());
        let cold = self.store.cold_status();
        self.raft.set_problems("cold", problems(self.raft.id(), &cold, self.store.unix_ms()));
        *self.cached_cold.lock() = cold;
        match self.store.stats() {
            Ok(stats) => *self.cached_stats.lock() = Some(convert::stats(self.raft.id(), &stats)),
            Err(error) => tracing::warn!(%error, "cannot collect storage statistics; /metrics keeps the \
                 previous values"),
        }
    }

    fn damage(&self) -> Vec<Problem> {
        let (tables, id) = (self.store.damaged_tables(), self.raft.id());
        let in_tables = tables.first().map(|(_, why)| format!("in {} of its tables: {why}", tables.len()));
        let in_values = self.store.damaged_values().map(|why| format!("in its segments: {why}"));
        let problem = |what: String| Problem {
            node: Some(id),
            kind: "damaged".into(),
            message: format!("node {id} serves all that it can read, but has damage {what}"),
            command: None,
        };
        in_tables.into_iter().chain(in_values).map(problem).collect()
    }

    /// Returns the number of client requests without a token since the start of the node.
    #[must_use]
    pub fn requests_without_token(&self) -> u64 {
        self.access.requests_without_token()
    }

    /// Returns true if this node refuses clients without a token.
    #[must_use]
    pub fn requires_tokens(&self) -> bool {
        self.access.requires_tokens()
    }

    /// Returns statistics that are at most some seconds old. Does not ask the store, so that no caller waits
    /// for a hanging disk.
    #[must_use]
    pub fn stats(&self) -> Option<Stats> {
        self.cached_stats.lock().clone()
    }

    /// Runs work that reads from disk on a separate thread, so that it does not block the async runtime.
    pub(super) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Shared) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, KvError> {
        let shared = self.clone();
        convert::read_result(tasks::run_blocking(move || work(&shared)).await)
    }
}

/// Maximum number of maintenance jobs at a time. Each one uses a thread, and reads or writes much data.
pub(super) const JOBS_MAX: usize = 4;

/// Slots for maintenance jobs.
#[derive(Debug)]
pub(super) struct MaintenanceSlots(pub(super) Arc<Semaphore>);

impl Default for MaintenanceSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(JOBS_MAX)))
    }
}

/// Last use by a client.
#[derive(Debug)]
pub(super) struct LastUse {
    pub(super) time: Instant,
    /// Connection of the last request.
    connection: ConnectionWatch,
    /// Time at which [`LastUse::is_over`] first saw that the connection had ended.
    lost: Option<Instant>,
}

/// Times after which a client does not return.
#[derive(Clone, Copy, Debug)]
pub(super) struct IdleLimits {
    /// Maximum time between two requests.
    pub(super) idle_max: Duration,
    /// Maximum time between the end of the connection and the next request. Shorter, because most of these
    /// clients have stopped, and do not reconnect.
    pub(super) lost_max: Duration,
}

impl LastUse {
    /// Returns a use by the request that this task serves.
    pub(super) fn now() -> Self {
        Self { time: Instant::now(), connection: ReplyMemory::current().connection(), lost: None }
    }

    /// Returns true if the client probably does not return. Call this at short intervals.
    pub(super) fn is_over(&mut self, now: Instant, limits: IdleLimits) -> bool {
        if self.connection.has_ended() {
            self.lost.get_or_insert(now);
        }
        let is_lost = self.lost.is_some_and(|lost| now.saturating_duration_since(lost) >= limits.lost_max);
        is_lost || now.saturating_duration_since(self.time) >= limits.idle_max
    }
}

/// Maximum number of open scans. A further one ends the scan that has been idle for longest.
const SCANS_MAX: usize = 1024;
/// A client reads the last page while it fetches the next one, and may take long for that.
const SCAN_IDLE_LIMITS: IdleLimits =
    IdleLimits { idle_max: Duration::from_secs(60), lost_max: Duration::from_secs(10) };

/// Snapshots of open scans.
#[derive(Debug)]
pub(super) struct OpenScans {
    inner: Mutex<ScansByNumber>,
}

#[derive(Debug)]
struct ScansByNumber {
    open: BTreeMap<u64, OpenScan>,
    /// Number of the next scan.
    next: u64,
}

#[derive(Debug)]
struct OpenScan {
    snapshot: Arc<Snapshot>,
    /// Last page.
    used: LastUse,
    /// Bytes that users had written when the scan began.
    written_before: u64,
}

impl Default for OpenScans {
    /// Numbers start at the current time, so that a cursor from before a restart matches no scan.
    fn default() -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { inner: Mutex::new(ScansByNumber { open: BTreeMap::new(), next: now.as_nanos() as u64 }) }
    }
}

impl OpenScans {
    /// Returns the snapshot of a scan, for its next page. The scan stays open, so that a page can be read
    /// again.
    pub(super) fn get(&self, number: u64) -> Result<Arc<Snapshot>, KvError> {
        let mut inner = self.inner.lock();
        let scan = inner.open.get_mut(&number).ok_or(KvError::SnapshotExpired)?;
        scan.used = LastUse::now();
        Ok(scan.snapshot.clone())
    }

    /// Closes a scan, if it is still open.
    pub(super) fn close(&self, number: u64) {
        self.inner.lock().open.remove(&number);
    }

    /// Removes the snapshots of clients that probably do not return, and those that keep too much disk space. This
    /// depends on the number of bytes that users had written when the scan began.
    pub(super) fn prune(&self, keeps_too_much: impl Fn(u64) -> bool) {
        let now = Instant::now();
        let is_over = |scan: &mut OpenScan| {
            scan.used.is_over(now, SCAN_IDLE_LIMITS) || keeps_too_much(scan.written_before)
        };
        self.inner.lock().open.retain(|_, scan| !is_over(scan));
    }

    /// Opens a scan. Returns its number for the cursor.
    pub(super) fn open(&self, snapshot: Arc<Snapshot>, written_before: u64) -> u64 {
        self.prune(|_| false);
        let mut inner = self.inner.lock();
        let longest_idle = inner.open.iter().map(|(number, scan)| (scan.used.time, *number)).min();
        if let Some((_, number)) = longest_idle.filter(|_| inner.open.len() >= SCANS_MAX) {
            inner.open.remove(&number);
        }
        let number = inner.next;
        inner.next += 1;
        inner.open.insert(number, OpenScan { snapshot, used: LastUse::now(), written_before });
        number
    }
}

/// Maximum number of backups at a time. A further one ends the backup that has been idle for longest. The
/// limit is high, so that this is an interrupted backup, and not a slow one that makes few calls.
const BACKUPS_MAX: usize = 16;
/// `kvadmin` makes a call at least every 30 s, and repeats a failed one for 60 s.
const BACKUP_IDLE_LIMITS: IdleLimits =
    IdleLimits { idle_max: Duration::from_secs(300), lost_max: Duration::from_secs(60) };
/// Maximum number of parallel reads, so that the disk has time for other requests.
const BACKUP_READS_MAX: usize = 2;

/// Backups in progress.
#[derive(Debug)]
pub(super) struct OpenBackups {
    /// Files and time of the last call, by the number of the backup.
    open: Mutex<BTreeMap<u64, (Arc<FilesExport>, LastUse)>>,
    /// Permits for parallel reads.
    pub(super) reads: Arc<Semaphore>,
}

impl Default for OpenBackups {
    fn default() -> Self {
        Self { open: Mutex::default(), reads: Semaphore::new(BACKUP_READS_MAX).into() }
    }
}

/// `begin`, `end` and `prune` may delete obsolete files, so they must run on a thread for blocking work. They
/// release the lock first, so that other calls do not wait for the deletion.
impl OpenBackups {
    /// Keeps the files of a new backup, whose client has made the call `used`. Returns its number.
    pub(super) fn begin(&self, files: Arc<FilesExport>, used: LastUse) -> u64 {
        let mut open = self.open.lock();
        let longest_idle = open.iter().map(|(number, (_, used))| (used.time, *number)).min();
        let replaced =
            longest_idle.filter(|_| open.len() >= BACKUPS_MAX).and_then(|(_, old)| open.remove(&old));
        let number = rand::random();
        open.insert(number, (files, used));
        drop(open);
        drop(replaced);
        number
    }

    /// Returns the files of a backup.
    pub(super) fn get(&self, number: u64) -> Result<Arc<FilesExport>, KvError> {
        let mut open = self.open.lock();
        let Some((files, used)) = open.get_mut(&number) else {
            return Err(KvError::Failed(
                "the node has released the files of this backup, after a restart or a long pause, because its \
                 disk is nearly full, or because many other backups began: run the command again, and it \
                 continues"
                    .into(),
            ));
        };
        *used = LastUse::now();
        Ok(files.clone())
    }

    /// Releases the files of a backup.
    pub(super) fn end(&self, number: u64) {
        let ended = self.open.lock().remove(&number);
        drop(ended);
    }

    /// Ends the backups of clients that probably do not return. On a nearly full disk, also ends those that keep files
    /// which the store no longer needs: otherwise not even deletes would free disk space.
    pub(super) fn prune(&self, store: &Store, disk_runs_low: bool) {
        let now = Instant::now();
        let over = self
            .open
            .lock()
            .extract_if(.., |_, (_, used)| used.is_over(now, BACKUP_IDLE_LIMITS))
            .collect::<Vec<_>>();
        drop(over);
        if !disk_runs_low {
            return;
        }
        let open =
            self.open.lock().iter().map(|(number, (files, _))| (*number, files.clone())).collect::<Vec<_>>();
        for (number, files) in open {
            let bytes = files.obsolete_bytes(store);
            if bytes > 0 {
                tracing::warn!("ended a backup that kept {} MiB on the nearly full disk", bytes >> 20);
                self.end(number);
            }
        }
    }
}

/// Returns what a key contains, if it belongs to the cluster itself. Clients cannot read or change such a key.
pub(super) fn hidden(key: &[u8]) -> Option<&'static str> {
    if key.starts_with(USER_PREFIX) {
        Some("a user of the cluster: see `kvadmin user`")
    } else if key.starts_with(features::PREFIX) {
        Some("a feature that the cluster has switched on, and cannot be read or changed")
    } else if key.starts_with(kv_vlog::PART_PREFIX) {
        Some("a part of an unfinished upload: see `kvadmin uploads`")
    } else if key.starts_with(kv_lsm::Fork::KEY_PREFIX) {
        Some("a record of the revisions that a restore has skipped, and cannot be read or changed")
    } else {
        None
    }
}

/// Refuses empty and hidden keys.
pub(super) fn check_keys<'a>(keys: impl IntoIterator<Item = &'a Bytes>) -> Result<(), KvError> {
    for key in keys {
        if key.is_empty() {
            return Err(KvError::Invalid("a key must not be empty".into()));
        }
        if let Some(what) = hidden(key) {
            let key = key.escape_ascii();
            return Err(KvError::Invalid(format!("{key} is {what}")));
        }
    }
    Ok(())
}

/// User as the store contains it, without the name, which is in the key. Each variant is a version of the
/// format.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum UserRecord {
    V1 { token: TokenHash, role: UserRole, prefixes: Vec<Bytes> },
}

/// All users as of one time.
#[derive(Debug)]
pub(super) struct Users {
    pub(super) users: Vec<(TokenHash, Arc<User>)>,
    /// [`RaftNode::system_changes`](crate::raft::RaftNode::system_changes) before the users were read.
    pub(super) changes: u64,
}

impl Users {
    pub(super) fn read(store: &Arc<Store>, changes: u64) -> Result<Self, StoreError> {
        let mut users = Vec::new();
        for item in store.snapshot().scan(ScanRange::prefix(USER_PREFIX))? {
            let item = item?;
            let value = store.read(&item, None)?.value;
            let name = item.key.strip_prefix(USER_PREFIX).unwrap_or_default();
            match (postcard::from_bytes::<UserRecord>(&value), std::str::from_utf8(name)) {
                (Ok(UserRecord::V1 { token, role, prefixes }), Ok(name)) => {
                    users.push((token, Arc::new(User { name: name.into(), role, prefixes })));
                }
                _ => tracing::warn!(
                    "a user was ignored, because a newer version of kvnode has written it: {}",
                    name.escape_ascii()
                ),
            }
        }
        Ok(Self { users, changes })
    }

    /// Returns the user with this token. Compares all tokens, so that the duration reveals nothing about
    /// them.
    pub(super) fn with_token(&self, wanted: &TokenHash) -> Option<Arc<User>> {
        self.users
            .iter()
            .fold(None, |found, (token, user)| if token == wanted { Some(user.clone()) } else { found })
    }
}

/// Users that this node has read most recently, and the setting `require_tokens`.
#[derive(Debug)]
pub(super) struct Access {
    /// True if requests without a token are refused.
    pub(super) require_tokens: bool,
    /// Number of requests without a token.
    pub(super) requests_without_token: AtomicU64,
    /// `None` before the first read.
    pub(super) users: Mutex<Option<Arc<Users>>>,
    /// Held while the users are read.
    pub(super) reading: tokio::sync::Mutex<()>,
}

impl Access {
    pub(super) fn new(require_tokens: bool) -> Self {
        Self {
            require_tokens,
            requests_without_token: AtomicU64::new(0),
            users: Mutex::default(),
            reading: tokio::sync::Mutex::default(),
        }
    }

    /// Returns true if requests without a token are refused.
    pub(super) fn requires_tokens(&self) -> bool {
        self.require_tokens
    }

    /// Returns the number of requests that came without a token.
    pub(super) fn requests_without_token(&self) -> u64 {
        self.requests_without_token.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
#[path = "shared_tests.rs"]
mod tests;
