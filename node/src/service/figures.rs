//! Figures that a node keeps for its overview, and the times after which they are renewed.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_api::overview::{DiskOverview, SegmentOverview};
use kv_lsm::Census;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::load::Samples;

/// Time from the start of a job until viewers no longer wait for it.
const WAIT_MAX: Duration = Duration::from_millis(750);
/// Pause after a census, as a multiple of its duration: for viewers, and for a caller that asks for a new one.
const CENSUS_PAUSES: (u32, u32) = (1_000, 100);
/// A census that has taken less needs no pause if a caller asks for a new one.
const QUICK_CENSUS: Duration = Duration::from_millis(500);

/// Figures of the overview.
#[derive(Debug, Default)]
pub(super) struct Overviews {
    pub samples: Mutex<Samples>,
    pub census: Mutex<Option<LastCensus>>,
    pub counting: SingleJob,
    pub disk: Mutex<Option<Arc<DiskFigures>>>,
    pub mapping: SingleJob,
    /// The last JSON document, and its time. Locked while the next one is made.
    pub document: tokio::sync::Mutex<Option<(Instant, Bytes)>>,
}

#[derive(Clone, Debug)]
pub(super) struct LastCensus {
    /// Empty after a failed pass.
    pub census: Arc<Census>,
    pub took: Duration,
    pub ended: Instant,
    pub ended_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct DiskFigures {
    pub disk: DiskOverview,
    pub levels: Vec<kv_api::stats::Level>,
    pub segments: Vec<SegmentOverview>,
}

/// Blocking work of which one runs at a time.
#[derive(Debug, Default)]
pub(super) struct SingleJob {
    running: Arc<tokio::sync::Mutex<()>>,
    began: Mutex<Option<Instant>>,
}

impl SingleJob {
    /// Starts `work`, unless a job runs. Waits for the job until [`WAIT_MAX`] after its start.
    pub(super) async fn run(&self, work: impl FnOnce() + Send + 'static) {
        if let Ok(running) = self.running.clone().try_lock_owned() {
            *self.began.lock() = Some(Instant::now());
            tokio::spawn(crate::tasks::run_blocking(move || {
                work();
                drop(running);
            }));
        }
        let began = self.began.lock().unwrap_or_else(Instant::now);
        drop(timeout_at(began + WAIT_MAX, self.running.lock()).await);
    }
}

impl LastCensus {
    pub(super) fn is_outdated(&self, recount: bool) -> bool {
        let (for_viewers, on_request) = CENSUS_PAUSES;
        let pause = match recount {
            true if self.took < QUICK_CENSUS => Duration::ZERO,
            true => self.took * on_request,
            false => self.took * for_viewers,
        };
        self.ended.elapsed() >= pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
