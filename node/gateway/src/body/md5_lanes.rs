//! Computes the MD5 of the bodies that are ready at the same time on one thread, in the lanes of its vector registers.
//!
//! A thread takes further bodies into its free lanes after each slice. Another thread starts only if all lanes are taken.
//! Behind a busy disk, many uploads become ready one by one, and each would be hashed alone. So only then the first thread
//! waits for company. If none comes, the other uploads are slow, and the next bodies do not wait.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use kv_api::blocking::run_blocking;
use kv_api::erased::spawn;
use kv_md5::{Md5Stream, lanes, update_together};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::timeout;

/// Bytes of each body that a thread hashes before it looks for further ones. That takes about 0.1 ms.
const SLICE_BYTES: usize = 32 << 10;
/// Number of uploads from which the first thread waits for company.
const BUSY_UPLOADS: usize = 8;
/// Number of jobs that end this wait.
const COMPANY_JOBS: usize = 4;
/// Maximum time of this wait for each MiB of the first job. A disk that writes 250 MB/s lets three others pass in 13 ms.
const WAIT_PER_MIB: Duration = Duration::from_millis(15);
/// Number of waits that are skipped after one in which no body has come.
const SKIPPED_WAITS: usize = 15;

/// The threads for MD5, and the bodies that wait for a lane.
pub(super) struct Md5Lanes {
    threads_max: usize,
    queue: Mutex<LaneQueue>,
    uploads: AtomicUsize,
    has_company: Notify,
}

/// Counts a request with long content until it is answered.
pub(super) struct CountedUpload(Arc<Md5Lanes>);

impl Drop for CountedUpload {
    fn drop(&mut self) {
        self.0.uploads.fetch_sub(1, Relaxed);
    }
}

#[derive(Default)]
struct LaneQueue {
    waiting: VecDeque<Md5Job>,
    /// Number of jobs, whether they wait or have a lane.
    jobs: usize,
    threads: usize,
    /// Number of waits for company that are still to be skipped.
    skipped_waits: usize,
}

impl LaneQueue {
    fn begins_wait(&mut self) -> bool {
        let is_skipped = self.skipped_waits > 0;
        self.skipped_waits = self.skipped_waits.saturating_sub(1);
        !is_skipped && self.jobs < COMPANY_JOBS.min(lanes())
    }
}

struct Md5Job {
    stream: Md5Stream,
    rest: Bytes,
    _reservation: Arc<dyn Send + Sync>,
    done: oneshot::Sender<Md5Stream>,
}

impl Md5Lanes {
    pub(super) fn new(threads_max: usize) -> Arc<Self> {
        Arc::new(Self {
            threads_max,
            queue: Mutex::default(),
            uploads: AtomicUsize::new(0),
            has_company: Notify::new(),
        })
    }

    pub(super) fn count_upload(self: &Arc<Self>) -> CountedUpload {
        self.uploads.fetch_add(1, Relaxed);
        CountedUpload(self.clone())
    }

    /// Returns the stream after this content, and keeps `reservation` until then. `None`: the thread has panicked.
    pub(super) async fn hash(
        self: &Arc<Self>,
        stream: Md5Stream,
        content: Bytes,
        reservation: Arc<dyn Send + Sync>,
    ) -> Option<Md5Stream> {
        let (done, hashed) = oneshot::channel();
        let patience = WAIT_PER_MIB.mul_f64(content.len() as f64 / f64::from(1 << 20));
        if self.add(Md5Job { stream, rest: content, _reservation: reservation, done }) {
            let own = self.clone();
            // In a task of its own, because the thread goes on for other bodies.
            spawn(async move {
                own.wait_for_company(patience).await;
                run_blocking(move || own.work()).await
            });
        }
        hashed.await.ok()
    }

    async fn wait_for_company(&self, patience: Duration) {
        let has_company = self.has_company.notified();
        if self.uploads.load(Relaxed) >= BUSY_UPLOADS && self.queue.lock().begins_wait() {
            _ = timeout(patience, has_company).await;
            let mut queue = self.queue.lock();
            if queue.jobs == 1 {
                queue.skipped_waits = SKIPPED_WAITS;
            }
        }
    }

    /// Returns true if the caller must start a thread.
    fn add(&self, job: Md5Job) -> bool {
        let mut queue = self.queue.lock();
        queue.waiting.push_back(job);
        queue.jobs += 1;
        if queue.jobs == COMPANY_JOBS {
            self.has_company.notify_waiters();
        }
        let needs_thread = queue.jobs > queue.threads * lanes() && queue.threads < self.threads_max;
        queue.threads += usize::from(needs_thread);
        needs_thread
    }

    fn work(&self) {
        let mut running = Vec::<Md5Job>::new();
        loop {
            let ended: Vec<_> = running.extract_if(.., |job| job.rest.is_empty()).collect();
            let has_work = self.refill(&mut running, ended.len());
            for job in ended {
                // The request may have ended.
                _ = job.done.send(job.stream);
            }
            if !has_work {
                return;
            }
            let bytes = running.iter().map(|job| job.rest.len()).fold(SLICE_BYTES, usize::min);
            update_together(running.iter_mut().map(|job| (&mut job.stream, job.rest.split_at(bytes).0)));
            running.iter_mut().for_each(|job| job.rest.advance(bytes));
        }
    }

    /// Fills the free lanes of a thread. Returns false if it must end.
    fn refill(&self, running: &mut Vec<Md5Job>, ended_jobs: usize) -> bool {
        let mut queue = self.queue.lock();
        queue.jobs -= ended_jobs;
        let taken = queue.waiting.len().min(lanes() - running.len());
        running.extend(queue.waiting.drain(..taken));
        queue.threads -= usize::from(running.is_empty());
        !running.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    /// Catches: a body that gets the digest of another, or waits for a thread that has just ended.
    #[tokio::test]
    async fn each_of_many_bodies_gets_its_own_digest() {
        let shared = Md5Lanes::new(2);
        let body = async |number: usize| {
            let content = Bytes::from(vec![number as u8; number * 9_001]);
            let mut alone = Md5Stream::default();
            let mut in_lanes = Md5Stream::default();
            for _ in 0..5 {
                alone.update(&content);
                in_lanes = shared.hash(in_lanes, content.clone(), Arc::new(())).await.unwrap();
            }
            assert_eq!(in_lanes.finish(), alone.finish());
        };
        join_all((0..40).map(body)).await;
        assert_eq!(shared.queue.lock().jobs, 0);
    }

    /// Catches: a wait on a quiet node, or although there is company; a fast upload that waits each time for slow ones.
    #[tokio::test(start_paused = true)]
    async fn only_a_lone_body_among_many_uploads_waits() {
        let shared = Md5Lanes::new(1);
        let time_of = async |bodies| {
            let begun = tokio::time::Instant::now();
            join_all(
                (0..bodies).map(|_| shared.hash(Md5Stream::default(), vec![0; 1 << 20].into(), Arc::new(()))),
            )
            .await;
            begun.elapsed()
        };
        assert_eq!(time_of(1).await, Duration::ZERO);
        let _uploads = Vec::from_iter((0..BUSY_UPLOADS).map(|_| shared.count_upload()));
        assert_eq!(time_of(COMPANY_JOBS).await, Duration::ZERO);
        for number in 0..=SKIPPED_WAITS + 1 {
            assert_eq!(time_of(1).await >= WAIT_PER_MIB, lanes() > 1 && number % (SKIPPED_WAITS + 1) == 0);
        }
    }
}
