//! Holds the features of the service together. Each keeps its state private, beside its logic.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv_api::Limits;
use kv_api::admin::ScrubReport;
use kv_api::members::BootstrapId;
use kv_api::overview::PartBytes;
use kv_api::stats::Stats;
use kv_api::transport::Welcome;
use kv_lsm::Store;
use kv_vfs::{Clock, planted_bug};

use super::access::Access;
use super::backups::OpenBackups;
use super::buckets::{BucketOptions, Buckets};
use super::call::{ColdReads, LongWork, PageTurns};
use super::cold::ColdMonitor;
use super::downloads::OpenDownloads;
use super::feeds::Feeds;
use super::housekeeping::Housekeeping;
use super::inventory::InventoryTurn;
use super::maintenance::MaintenanceSlots;
use super::overview::Overviews;
use super::scans::OpenScans;
use super::scrub::Scrubs;
use super::uploads::{UploadLimits, Uploads};
use super::watch::Watchers;
use super::writing::KeyReservations;
use crate::disk::DiskGuard;
use crate::metrics::Metrics;
use crate::metrics::requests::Requests;
use crate::raft::RaftNode;
use crate::ranges::Ranges;
use crate::users::AccessRules;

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
    /// Ranges, and their moves between groups.
    pub ranges: Arc<Ranges>,
    pub(super) buckets: Buckets,
    pub(super) feeds: Feeds,
    pub(super) access: Access,
    pub(super) scans: OpenScans,
    pub(super) downloads: OpenDownloads,
    pub(super) backups: OpenBackups,
    pub(super) scrubs: Scrubs,
    pub(super) cold: ColdMonitor,
    pub(super) long_reads: LongWork,
    pub(super) page_turns: PageTurns,
    pub(super) cold_reads: ColdReads,
    pub(super) part_compression: LongWork,
    pub(super) reservations: KeyReservations,
    pub(super) uploads: Uploads,
    pub(super) watchers: Watchers,
    pub(super) maintenance: MaintenanceSlots,
    pub(super) overviews: Arc<Overviews>,
    pub(super) inventory: InventoryTurn,
    pub(super) housekeeping: Housekeeping,
}

impl Shared {
    /// Returns the shared state for the handlers of this node.
    #[must_use]
    pub fn new(
        raft: RaftNode,
        store: Arc<Store>,
        limits: Limits,
        disk: DiskGuard,
        rules: AccessRules,
        uploads: UploadLimits,
        buckets: BucketOptions,
    ) -> Arc<Self> {
        let ranges = Ranges::new(raft.clone(), &limits, rules.clone());
        let cold_reads = ColdReads::of(&store);
        let overviews = Overviews::new(raft.clone(), store.clone(), ranges.clone());
        Arc::new(Self {
            raft,
            store,
            limits,
            disk,
            requests: Requests::default(),
            ranges,
            buckets: Buckets::new(buckets),
            feeds: Feeds::default(),
            access: Access::new(rules),
            scans: OpenScans::default(),
            downloads: OpenDownloads::default(),
            backups: OpenBackups::default(),
            scrubs: Scrubs::default(),
            cold: ColdMonitor::default(),
            long_reads: LongWork::default(),
            page_turns: PageTurns::default(),
            cold_reads,
            part_compression: LongWork::default(),
            reservations: KeyReservations::default(),
            uploads: Uploads::new(uploads),
            watchers: Watchers::default(),
            maintenance: MaintenanceSlots::default(),
            overviews,
            inventory: InventoryTurn::default(),
            housekeeping: Housekeeping::new(),
        })
    }

    /// Measures the free disk space at intervals, removes idle scans and backups, and updates the statistics.
    /// Runs until aborted.
    pub async fn housekeeping(self: Arc<Self>) {
        self.housekeeping.run(&self).await;
    }

    /// Returns the time since the last round of [`Shared::housekeeping`]. It is long if a disk or the async
    /// runtime hangs.
    #[must_use]
    pub fn silence(&self) -> Duration {
        self.housekeeping.silence()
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
    #[inline(never)]
    pub fn sample_load(
        self: Arc<Self>,
        clock: Arc<dyn Clock>,
        page: Option<String>,
        has_browser: bool,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.overviews.sample_load(&self, clock, page, has_browser).await;
        })
    }

    /// Returns the overview as JSON, at most 2 s old.
    #[inline(never)]
    pub fn status_json(self: Arc<Self>) -> BoxFuture<'static, Bytes> {
        Box::pin(async move { self.overviews.status_json(&self).await })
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

    /// Returns the first message of a new connection. A node learns the identity of its cluster while it runs.
    #[must_use]
    pub fn welcome(&self) -> Welcome {
        let BootstrapId { cluster_id, number } = self.raft.settled_cluster();
        let founding_number = if planted_bug::is("welcome without the bootstrap") { 0 } else { number };
        Welcome {
            cluster_id,
            node_id: self.raft.id(),
            limits: self.limits.clone(),
            founding_number,
            sessions: self.raft.offer_sessions(),
            cluster_version: self.raft.cluster_version().of_program(),
        }
    }

    /// Returns statistics that are at most some seconds old. Does not ask the store, so that no caller waits
    /// for a hanging disk.
    #[must_use]
    pub fn stats(&self) -> Option<Stats> {
        self.housekeeping.stats()
    }
}
