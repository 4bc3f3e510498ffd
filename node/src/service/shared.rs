//! State that all request handlers share: users, limits of parallel work, and its housekeeping.
//!
//! Each user is a key below [`USER_PREFIX`], so users are replicated like all data. `docs/format/objects.md`
//! describes the bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_api::Limits;
use kv_api::admin::{Problem, ScrubReport};
use kv_api::stats::Stats;
use kv_api::users::{SecretKey, TokenHash, User, UserRole};
use kv_lsm::cold::ColdStats;
use kv_lsm::{ScanRange, Store, StoreError};
use kv_vlog::USER_PREFIX;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::call::{ColdReads, LongWork};
use super::cold::problems::problems;
use super::figures::Overviews;
use super::kept::KeptForClients;
use super::reports;
use super::turns::KeyTurns;
use super::upload_limits::{UploadLimits, Uploads};
use super::watchers::Watchers;
use crate::disk::{DiskGuard, Keeps};
use crate::metrics::requests::Requests;
use crate::raft::RaftNode;
use crate::tasks::OwnThread;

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
    pub(super) kept: KeptForClients,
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
        let (maintenance, cached_stats) = (MaintenanceSlots::default(), Mutex::default());
        Arc::new(Self {
            raft,
            store,
            limits,
            disk,
            requests: Requests::default(),
            access: Access::new(require_tokens),
            kept: KeptForClients::default(),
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

    /// Ends what the node keeps for clients that do not return. If the disk runs low, also gives up what it keeps for
    /// others.
    fn release_disk_space(&self) {
        self.kept.prune(&self.store, &self.disk);
        self.store.keep_past_revisions(!self.disk.gives_up(Keeps::PastRevisions));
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
            Ok(stats) => *self.cached_stats.lock() = Some(reports::stats(self.raft.id(), &stats)),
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

/// User as the store contains it, without the name, which is in the key. Each variant is a version of the
/// format.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum UserRecord {
    V1 { token: TokenHash, role: UserRole, prefixes: Vec<Bytes> },
    V2 { secret: SecretKey, role: UserRole, prefixes: Vec<Bytes> },
}

/// All users as of one time.
#[derive(Debug)]
pub(super) struct Users {
    pub(super) users: Vec<(TokenHash, Arc<User>)>,
    /// Those of them who may sign S3 requests, by name.
    pub(super) with_secret: BTreeMap<String, (Arc<User>, SecretKey)>,
    /// [`RaftNode::system_changes`](crate::raft::RaftNode::system_changes) before the users were read.
    pub(super) changes: u64,
}

impl Users {
    pub(super) fn read(store: &Arc<Store>, changes: u64) -> Result<Self, StoreError> {
        let (mut users, mut with_secret) = (Vec::new(), BTreeMap::new());
        for item in store.snapshot().scan(ScanRange::prefix(USER_PREFIX))? {
            let item = item?;
            let value = store.read(&item, None)?.value;
            let name = item.key.strip_prefix(USER_PREFIX).unwrap_or_default();
            match (postcard::from_bytes::<UserRecord>(&value), std::str::from_utf8(name)) {
                (Ok(UserRecord::V1 { token, role, prefixes }), Ok(name)) => {
                    users.push((token, Arc::new(User { name: name.into(), role, prefixes })));
                }
                (Ok(UserRecord::V2 { secret, role, prefixes }), Ok(name)) => {
                    let user = Arc::new(User { name: name.into(), role, prefixes });
                    users.push((secret.token().hash(), user.clone()));
                    with_secret.insert(name.into(), (user, secret));
                }
                _ => tracing::warn!(
                    "a user was ignored, because a newer version of kvnode has written it: {}",
                    name.escape_ascii()
                ),
            }
        }
        Ok(Self { users, with_secret, changes })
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
