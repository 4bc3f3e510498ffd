//! Makes the [`Overview`] of this node from figures in memory.
//!
//! Those of the disk are renewed in the background, and only when somebody asks. A viewer waits for them briefly, so a
//! disk that hangs does not block it.

mod load;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use kv_api::blocking::run_blocking;
use kv_api::disks::NodeDisks;
use kv_api::erased::spawn;
use kv_api::overview::{DiskOverview, JobOverview, Overview, PartBytes, SegmentOverview};
use kv_lsm::{Census, FileParts, Store, StoreError};
use kv_vfs::Clock;
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};

use self::load::{STEP, Samples};
use super::backup_records::BackupRecords;
use super::disks;
use super::reports::{keep_settings, level};
use super::shared::Shared;
use crate::members::facts::{Figures, LoadCounts};
use crate::raft::RaftNode;
use crate::ranges::Ranges;
use crate::tenants::withhold_from_problems;
use crate::value_disks::{set_of, used_bytes};

const LOG: &str = "kvnode::service::overview";

/// Time for which viewers of the page get the same document.
const DOCUMENT_AGE_MAX: Duration = Duration::from_secs(2);
/// Number of times that a node renews its own figures between two samples.
const FIGURES_PER_STEP: u32 = 5;
/// Time from the start of a job until viewers no longer wait for it.
const WAIT_MAX: Duration = Duration::from_millis(750);
/// Pause after a census, as a multiple of its duration: for viewers, and for a caller that asks for a new one.
const CENSUS_PAUSES: (u32, u32) = (1_000, 100);
/// A census that has taken less needs no pause if a caller asks for a new one.
const QUICK_CENSUS: Duration = Duration::from_millis(500);
/// Longest duration that counts for the census of an empty store.
const EMPTY_CENSUS_MAX: Duration = Duration::from_millis(10);
/// A directory with at most so many segment files is mapped for each viewer.
const FEW_FILES: usize = 1_000;
/// Time between two maps of a larger directory, for each file. A map lists the directory.
const MAP_PAUSE_PER_FILE: Duration = Duration::from_millis(4);

/// Reader of an overview, which decides what it may name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OverviewViewer {
    /// A user without prefixes sees everything.
    Operator,
    /// The status page needs no token, so it names no key. It has the paths of the disks, as the metrics do.
    StatusPage,
    /// A user with prefixes sees neither keys nor disks.
    Tenant,
}

/// Figures of the overview.
#[derive(Debug)]
pub(super) struct Overviews {
    raft: RaftNode,
    store: Arc<Store>,
    ranges: Arc<Ranges>,
    backups: BackupRecords,
    has_browser: AtomicBool,
    samples: Mutex<Samples>,
    census: Mutex<Option<LastCensus>>,
    counting: SingleJob,
    /// Has only the disk, its levels and its segments.
    disk: Mutex<Overview>,
    mapping: SingleJob,
    /// Time before which a large directory is not mapped again.
    next_map: Mutex<Option<Instant>>,
    /// The last JSON document, and its time. Locked while the next one is made.
    document: tokio::sync::Mutex<Option<(Instant, Bytes)>>,
}

impl Overviews {
    pub(super) fn new(raft: RaftNode, store: Arc<Store>, ranges: Arc<Ranges>) -> Arc<Self> {
        let (samples, census, disk, document) = Default::default();
        let (counting, mapping, next_map) = Default::default();
        Arc::new(Self {
            backups: BackupRecords::new(store.clone()),
            raft,
            store,
            ranges,
            has_browser: AtomicBool::new(false),
            samples,
            census,
            counting,
            disk,
            mapping,
            next_map,
            document,
        })
    }

    pub(super) fn backups(&self) -> &BackupRecords {
        &self.backups
    }

    pub(super) async fn sample_load(
        &self,
        shared: &Shared,
        clock: Arc<dyn Clock>,
        page: Option<String>,
        has_browser: bool,
    ) {
        self.has_browser.store(has_browser, Relaxed);
        let (started, started_ms, mut steps) =
            (Instant::now(), clock.unix_ms(), interval(STEP / FIGURES_PER_STEP));
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for round in 0..u64::MAX {
            steps.tick().await;
            self.raft.facts().set_figures(Figures {
                started_ms,
                disk_bytes: shared.stats().map(|stats| stats.disk.bytes + used_bytes(&self.store)),
                free_bytes: Some(shared.disk.reported_free_bytes()).filter(|free| *free != u64::MAX),
                page: page.clone(),
                load: LoadCounts {
                    ms: started.elapsed().as_millis() as u64,
                    ..shared.requests.load_counts()
                },
            });
            if round > 0 && round.is_multiple_of(FIGURES_PER_STEP.into()) {
                self.samples.lock().add(self.raft.leader(), self.raft.facts().figures());
            }
        }
    }

    pub(super) async fn status_json(self: &Arc<Self>, shared: &Shared) -> Bytes {
        let mut document = self.document.lock().await;
        if let Some((_, json)) = document.as_ref().filter(|(made, _)| made.elapsed() < DOCUMENT_AGE_MAX) {
            return json.clone();
        }
        let recount = false;
        let json = Bytes::from(self.for_viewer(shared, recount, OverviewViewer::StatusPage).await.to_json());
        document.insert((Instant::now(), json)).1.clone()
    }

    pub(super) async fn for_viewer(
        self: &Arc<Self>,
        shared: &Shared,
        recount: bool,
        viewer: OverviewViewer,
    ) -> Overview {
        let ((), store) = futures::future::join(self.renew_disk_figures(recount), self.ranges.status()).await;
        let mut overview = self.overview();
        if let Some(store) = store {
            overview.add_store(&store);
            self.ranges.complete(&mut overview.groups).await;
        }
        if viewer != OverviewViewer::Operator {
            withhold_from_problems(&mut overview.problems);
        }
        let is_shown = |listed: &NodeDisks| listed.disks.len() > 1 || listed.refill_summary.is_some();
        let value_disks = (viewer != OverviewViewer::Tenant).then(|| disks::list(shared)).filter(is_shown);
        let separate_values_from_bytes = Some(self.store.options().separate_bytes_min);
        Overview { separate_values_from_bytes, backups: self.backups.ages(), value_disks, ..overview }
    }

    async fn renew_disk_figures(self: &Arc<Self>, recount: bool) {
        if self.census.lock().as_ref().is_none_or(|last| last.is_outdated(recount)) {
            let overviews = self.clone();
            self.counting.run(move || overviews.take_census()).await;
        }
        if !recount && self.next_map.lock().is_some_and(|next| Instant::now() < next) {
            return;
        }
        let overviews = self.clone();
        let map_disk = move || {
            let began = Instant::now();
            match overviews.disk_figures() {
                Ok(figures) => *overviews.disk.lock() = figures,
                Err(error) => {
                    tracing::debug!(target: LOG, %error, "the overview keeps its last figures of the disk")
                }
            }
            let files =
                overviews.disk.lock().segments.iter().map(|row| row.files.unwrap_or(1)).sum::<usize>();
            *overviews.next_map.lock() =
                (files > FEW_FILES).then(|| began + MAP_PAUSE_PER_FILE * files as u32);
        };
        self.mapping.run(map_disk).await;
    }

    fn overview(&self) -> Overview {
        let figures = self.disk.lock().clone();
        let (health, mut members) = self.raft.last_health();
        let own = members.iter_mut().find(|own| own.id == health.node_id);
        if let Some((own, disk)) = own.zip(figures.disk.as_ref()) {
            own.disk_bytes = Some(disk.bytes + used_bytes(&self.store));
        }
        let job = |work: Arc<kv_lsm::WorkProgress>| JobOverview {
            kind: work.kind.clone(),
            started_ms: work.started_ms,
            done_bytes: work.done_bytes(),
            total_bytes: work.total_bytes,
        };
        Overview {
            at_ms: self.store.unix_ms(),
            node_id: health.node_id,
            cluster_id: health.cluster_id,
            leader_id: health.leader_id,
            problems: health.problems,
            members,
            has_browser: self.has_browser.load(Relaxed),
            load: self.samples.lock().history(),
            jobs: self.store.running_work().into_iter().map(job).collect(),
            ..figures
        }
    }

    fn take_census(&self) {
        let tree_bytes = self.store.stats().map_or(u64::MAX, |stats| {
            stats.memtable_bytes + stats.levels.iter().map(|level| level.bytes).sum::<u64>()
        });
        let began = Instant::now();
        let counted = self
            .store
            .census()
            .inspect_err(|error| tracing::debug!(target: LOG, %error, "cannot count live data"));
        *self.census.lock() = Some(LastCensus {
            ended_ms: counted.is_ok().then(|| self.store.unix_ms()),
            census: Arc::new(counted.unwrap_or_default()),
            tree_bytes,
            took: began.elapsed(),
            ended: Instant::now(),
        });
    }

    fn disk_figures(&self) -> Result<Overview, StoreError> {
        let last = self.census.lock().clone();
        let counted_ms = last.as_ref().and_then(|last| last.ended_ms);
        let keys = last.as_ref().filter(|_| counted_ms.is_some()).map(|last| last.census.keys());
        let map = self.store.disk_map(&last.map(|last| last.census).unwrap_or_default())?;
        let (vfs, dir) = self.store.data_dir();
        let space = vfs.space(dir)?;
        let disk = DiskOverview::new(map.parts.by_name(), Some((space.available, space.total)));
        let reclaimable = map.reclaimable(set_of(&self.store).is_some());
        let segment = |FileParts { segment, file, parts, state }| SegmentOverview {
            segment,
            file,
            parts: parts.by_name(),
            state: state.map(str::to_owned),
            files: None,
        };
        Ok(Overview {
            disk: Some(DiskOverview {
                keep: keep_settings(&self.store),
                counted_ms,
                reclaimable_bytes: Some(reclaimable.bytes),
                uncompacted_bytes: Some(reclaimable.uncompacted_bytes),
                ..disk
            }),
            keys,
            levels: (0..).zip(&self.store.levels()).map(level).collect(),
            segments: SegmentOverview::merged(&map.files.into_iter().map(segment).collect::<Vec<_>>()),
            ..Overview::default()
        })
    }

    pub(super) fn disk_parts(self: &Arc<Self>) -> PartBytes {
        let (overviews, recount) = (self.clone(), false);
        spawn(async move { overviews.renew_disk_figures(recount).await });
        self.disk.lock().disk.as_ref().map(|disk| disk.parts.clone()).unwrap_or_default()
    }
}

#[derive(Clone, Debug)]
struct LastCensus {
    /// Empty after a failed pass.
    census: Arc<Census>,
    /// Size of the tables and memtables that it has read.
    tree_bytes: u64,
    took: Duration,
    ended: Instant,
    ended_ms: Option<u64>,
}

/// Blocking work of which one runs at a time.
#[derive(Debug, Default)]
struct SingleJob {
    running: Arc<tokio::sync::Mutex<()>>,
    began: Mutex<Option<Instant>>,
}

impl SingleJob {
    /// Starts `work`, unless a job runs. Waits for the job until [`WAIT_MAX`] after its start.
    async fn run(&self, work: impl FnOnce() + Send + 'static) {
        if let Ok(running) = self.running.clone().try_lock_owned() {
            *self.began.lock() = Some(Instant::now());
            spawn(run_blocking(move || {
                work();
                drop(running);
            }));
        }
        let began = self.began.lock().unwrap_or_else(Instant::now);
        drop(timeout_at(began + WAIT_MAX, self.running.lock()).await);
    }
}

impl LastCensus {
    fn is_outdated(&self, recount: bool) -> bool {
        let (for_viewers, on_request) = CENSUS_PAUSES;
        // A census that has read less than 1 MB/s was stalled. A stall of 1 s would otherwise freeze the figures for 17 minutes.
        let took = self.took.min(EMPTY_CENSUS_MAX + Duration::from_micros(self.tree_bytes));
        let pause = match recount {
            true if took < QUICK_CENSUS => Duration::ZERO,
            true => took * on_request,
            false => took * for_viewers,
        };
        self.ended.elapsed() >= pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: figures of a small store that stay old after one stall; a large store that is read all the time.
    #[tokio::test(start_paused = true)]
    async fn pause_after_a_census_depends_on_the_size_of_the_store() {
        let [small, large] = [5_000, 100 << 20].map(|tree_bytes| LastCensus {
            census: Arc::default(),
            tree_bytes,
            took: Duration::from_secs(1),
            ended: Instant::now(),
            ended_ms: None,
        });
        let outdated = |recount| [&small, &large].map(|last| last.is_outdated(recount));
        assert_eq!([outdated(true), outdated(false)], [[true, false], [false, false]]);
        tokio::time::advance(Duration::from_secs(15)).await;
        assert_eq!(outdated(false), [true, false]);
        tokio::time::advance(Duration::from_secs(985)).await;
        assert_eq!(outdated(false), [true, true]);
    }

    /// Catches: viewers that each wait for a disk that hangs, or start another job for it.
    #[tokio::test(flavor = "multi_thread")]
    async fn only_the_first_viewer_waits_for_a_job_that_hangs() {
        let (job, (end, ended)) = (SingleJob::default(), std::sync::mpsc::channel::<()>());
        job.run(move || assert!(ended.recv().is_err())).await;
        let first_began = *job.began.lock();
        assert!(first_began.unwrap().elapsed() >= WAIT_MAX);
        job.run(|| ()).await;
        assert_eq!(*job.began.lock(), first_began);
        drop(end);
        drop(job.running.lock().await);
        job.run(|| ()).await;
        assert!(*job.began.lock() > first_began);
    }
}
