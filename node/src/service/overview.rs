//! Makes the [`Overview`] of this node from figures in memory.
//!
//! Those of the disk are renewed in the background, and only when somebody asks. A viewer waits for them briefly, so a
//! disk that hangs does not block it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::overview::{DiskOverview, JobOverview, Overview, PartBytes, SegmentOverview};
use kv_lsm::{FileParts, StoreError};
use kv_vfs::Clock;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::figures::{DiskFigures, LastCensus};
use super::load::STEP;
use super::shared::Shared;
use crate::raft::features::{Figures, LoadCounts};

/// Time for which viewers of the page get the same document.
const DOCUMENT_AGE_MAX: Duration = Duration::from_secs(2);
/// Number of times that a node renews its own figures between two samples.
const FIGURES_PER_STEP: u32 = 5;

impl Shared {
    /// Samples the load of this node, tells it to the other members, and keeps the sum of all. Runs until aborted. `page`:
    /// URL of the status page.
    pub async fn sample_load(self: Arc<Self>, clock: Arc<dyn Clock>, page: Option<String>) {
        let (started, started_ms, mut steps) =
            (Instant::now(), clock.unix_ms(), interval(STEP / FIGURES_PER_STEP));
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for round in 0u64.. {
            steps.tick().await;
            self.raft.set_figures(Figures {
                started_ms,
                disk_bytes: self.cached_stats.lock().as_ref().map(|stats| stats.disk.bytes),
                free_bytes: Some(self.disk.bytes().0).filter(|free| *free != u64::MAX),
                page: page.clone(),
                load: LoadCounts { ms: started.elapsed().as_millis() as u64, ..self.requests.load_counts() },
            });
            if round > 0 && round.is_multiple_of(FIGURES_PER_STEP.into()) {
                self.overviews.samples.lock().add(self.raft.leader(), self.raft.figures());
            }
        }
    }

    /// Returns the overview as JSON, at most 2 s old.
    pub async fn status_json(self: Arc<Self>) -> Bytes {
        let mut document = self.overviews.document.lock().await;
        if let Some((_, json)) = document.as_ref().filter(|(made, _)| made.elapsed() < DOCUMENT_AGE_MAX) {
            return json.clone();
        }
        let recount = false;
        let json = Bytes::from(self.overview_json(recount).await);
        document.insert((Instant::now(), json)).1.clone()
    }

    pub(super) async fn overview_json(self: &Arc<Self>, recount: bool) -> String {
        self.renew_disk_figures(recount).await;
        // Texts and finite numbers can always be encoded.
        serde_json::to_string(&self.overview()).unwrap_or_default()
    }

    async fn renew_disk_figures(self: &Arc<Self>, recount: bool) {
        if self.overviews.census.lock().as_ref().is_none_or(|last| last.is_outdated(recount)) {
            let shared = self.clone();
            self.overviews.counting.run(move || shared.take_census()).await;
        }
        let shared = self.clone();
        let map_disk = move || match shared.disk_figures() {
            Ok(figures) => *shared.overviews.disk.lock() = Some(Arc::new(figures)),
            Err(error) => tracing::debug!(%error, "the overview keeps its last figures of the disk"),
        };
        self.overviews.mapping.run(map_disk).await;
    }

    fn overview(&self) -> Overview {
        let figures = self.overviews.disk.lock().clone();
        let (health, mut members) = self.raft.last_health();
        if let Some((own, figures)) =
            members.iter_mut().find(|own| own.id == health.node_id).zip(figures.as_ref())
        {
            own.disk_bytes = Some(figures.disk.bytes);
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
            load: self.overviews.samples.lock().history(),
            disk: figures.as_ref().map(|figures| figures.disk.clone()),
            levels: figures.as_ref().map(|figures| figures.levels.clone()).unwrap_or_default(),
            segments: figures.as_ref().map(|figures| figures.segments.clone()).unwrap_or_default(),
            jobs: self.store.running_work().into_iter().map(job).collect(),
        }
    }

    fn take_census(&self) {
        let began = Instant::now();
        let counted =
            self.store.census().inspect_err(|error| tracing::debug!(%error, "cannot count live data"));
        *self.overviews.census.lock() = Some(LastCensus {
            ended_ms: counted.is_ok().then(|| self.store.unix_ms()),
            census: Arc::new(counted.unwrap_or_default()),
            took: began.elapsed(),
            ended: Instant::now(),
        });
    }

    fn disk_figures(&self) -> Result<DiskFigures, StoreError> {
        let last = self.overviews.census.lock().clone();
        let counted_ms = last.as_ref().and_then(|last| last.ended_ms);
        let map = self.store.disk_map(&last.map(|last| last.census).unwrap_or_default())?;
        let (vfs, dir) = self.store.data_dir();
        let space = vfs.space(dir)?;
        let disk = DiskOverview::new(map.parts.by_name(), Some((space.available, space.total)));
        let segment = |FileParts { segment, file, parts, state }| SegmentOverview {
            segment,
            file,
            parts: parts.by_name(),
            state: state.map(str::to_owned),
            files: None,
        };
        Ok(DiskFigures {
            disk: DiskOverview { keep: self.keep_settings(), counted_ms, ..disk },
            levels: (0..).zip(&self.store.levels()).map(super::reports::level).collect(),
            segments: SegmentOverview::merged(&map.files.into_iter().map(segment).collect::<Vec<_>>()),
        })
    }

    /// Returns the settings that keep past revisions.
    pub(super) fn keep_settings(&self) -> Option<String> {
        let kv_lsm::Options { keep_versions, keep_age, .. } = self.store.options();
        let versions = (*keep_versions > 0).then(|| format!("engine.keep_versions = {keep_versions}"));
        let age = keep_age.map(|age| format!("engine.keep_age_ms = \"{}\"", humantime::format_duration(age)));
        versions.into_iter().chain(age).reduce(|versions, age| format!("{versions} and {age}"))
    }

    /// Returns the last known bytes of each part of the disk, and renews them for the next call.
    #[must_use]
    pub fn disk_parts(self: &Arc<Self>) -> PartBytes {
        let (shared, recount) = (self.clone(), false);
        tokio::spawn(async move { shared.renew_disk_figures(recount).await });
        self.overviews.disk.lock().as_ref().map(|figures| figures.disk.parts.clone()).unwrap_or_default()
    }
}
