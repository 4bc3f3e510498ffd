//! State that all request handlers share.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::Limits;
use kv_api::admin::{Problem, ScrubReport};
use kv_api::overview::PartBytes;
use kv_api::stats::Stats;
use kv_lsm::Store;
use kv_vfs::Clock;
use parking_lot::Mutex;

use super::access::Access;
use super::backups::OpenBackups;
use super::call::{ColdReads, LongWork};
use super::cold::ColdMonitor;
use super::downloads::OpenDownloads;
use super::inventory::InventoryTurn;
use super::maintenance::MaintenanceSlots;
use super::overview::Overviews;
use super::reports;
use super::scans::OpenScans;
use super::scrub::Scrubs;
use super::uploads::{UploadLimits, Uploads};
use super::watch::Watchers;
use super::writing::KeyReservations;
use crate::disk::{DiskGuard, Keeps};
use crate::metrics::Metrics;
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
    pub(super) scans: OpenScans,
    pub(super) downloads: OpenDownloads,
    pub(super) backups: OpenBackups,
    pub(super) scrubs: Scrubs,
    pub(super) cold: ColdMonitor,
    pub(super) long_reads: LongWork,
    pub(super) cold_reads: ColdReads,
    pub(super) part_compression: LongWork,
    pub(super) reservations: KeyReservations,
    pub(super) uploads: Uploads,
    pub(super) watchers: Watchers,
    pub(super) maintenance: MaintenanceSlots,
    pub(super) overviews: Arc<Overviews>,
    pub(super) inventory: InventoryTurn,
    /// Cached statistics of the store.
    pub(super) cached_stats: Mutex<Option<Stats>>,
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
        let overviews = Overviews::new(raft.clone(), store.clone());
        Arc::new(Self {
            raft,
            store,
            limits,
            disk,
            requests: Requests::default(),
            access: Access::new(require_tokens),
            scans: OpenScans::default(),
            downloads: OpenDownloads::default(),
            backups: OpenBackups::default(),
            scrubs: Scrubs::default(),
            cold: ColdMonitor::default(),
            long_reads: LongWork::default(),
            cold_reads: ColdReads::default(),
            part_compression: LongWork::default(),
            reservations: KeyReservations::default(),
            uploads: Uploads::new(uploads),
            watchers: Watchers::default(),
            maintenance,
            overviews,
            inventory: InventoryTurn::default(),
            cached_stats,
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
        let Self { store, disk, scans, downloads, backups, .. } = self;
        let (now, written) = (std::time::Instant::now(), store.write_stats().user_bytes);
        scans.expire(now);
        downloads.expire(now);
        backups.expire(now);
        if disk.gives_up(Keeps::Backups) {
            backups.give_way(store);
        }
        if disk.gives_up(Keeps::Scans) {
            scans.give_way(disk, written);
            downloads.give_way();
        }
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
        self.cold.update(&self.raft, &self.store);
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

    /// Wakes the watchers whose ranges change. Runs until aborted.
    pub async fn wake_watchers(self: Arc<Self>) {
        self.watchers.dispatch(&self.raft, &self.store).await;
    }

    /// Adds the metrics of watchers and of the list of changes.
    pub fn watch_metrics(&self, metrics: &mut Metrics<'_>) {
        self.watchers.metrics(&self.store, metrics);
    }

    /// Returns the numbers of files and bytes that scrubs have verified since the start of the node.
    #[must_use]
    pub fn scrub_counts(&self) -> ScrubReport {
        self.scrubs.counts()
    }

    /// Samples the load of this node, tells it to the other members, and keeps the sum of all. Runs until aborted. `page`:
    /// URL of the status page.
    pub async fn sample_load(self: Arc<Self>, clock: Arc<dyn Clock>, page: Option<String>) {
        self.overviews.sample_load(&self, clock, page).await;
    }

    /// Returns the overview as JSON, at most 2 s old.
    pub async fn status_json(self: Arc<Self>) -> Bytes {
        self.overviews.status_json().await
    }

    /// Returns the last known bytes of each part of the disk, and renews them for the next call.
    #[must_use]
    pub fn disk_parts(self: &Arc<Self>) -> PartBytes {
        self.overviews.disk_parts()
    }

    /// Adds the metrics of cold files. They are some seconds old, so that no caller waits for a hanging disk.
    pub fn cold_metrics(&self, metrics: &mut Metrics<'_>) {
        self.cold.metrics(self.cold_reads.waiting(), metrics);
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
