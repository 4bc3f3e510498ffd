//! Computes the MD5 of several bodies on one thread, in the lanes of its vector registers.
//!
//! Eight lanes take as long as one, so a *job* (a part of a body) waits for company until it is *due*. A thread runs while it
//! has enough jobs or a due one, and takes further jobs after each slice. Another thread starts only if all lanes are taken.
//!
//! A job is due at once, unless many uploads wait long for the log: then the wait costs them little.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use kv_api::blocking::run_blocking;
use kv_api::erased::spawn;
use kv_md5::{Md5Stream, lanes, update_together};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// Bytes of each body that a thread hashes before it looks for further ones. That takes about 0.1 ms.
const SLICE_BYTES: usize = 32 << 10;
/// Number of uploads from which a job may wait for company.
const BUSY_UPLOADS: usize = 4;
/// Number of jobs that is always enough company.
const COMPANY_MAX: usize = 8;
/// Approximate time in which a lane hashes a MiB.
const HASH_TIME_PER_MIB: Duration = Duration::from_millis(2);
/// Maximum wait for company, for each MiB of a job.
const WAIT_PER_MIB_MAX: Duration = Duration::from_millis(50);

/// The threads for MD5, and the jobs that wait for a lane.
pub(super) struct Md5Lanes {
    threads_max: usize,
    queue: Mutex<LaneQueue>,
}

#[derive(Default)]
struct LaneQueue {
    waiting: VecDeque<Md5Job>,
    /// Number of jobs, whether they wait or have a lane.
    jobs: usize,
    threads: usize,
    /// Number of requests with long content that are not answered yet.
    uploads: usize,
    /// Moving average of the time from the handover of a part until it is stored.
    store_time: Duration,
}

struct Md5Job {
    stream: Md5Stream,
    rest: Bytes,
    due: Instant,
    _reservation: Arc<dyn Send + Sync>,
    done: oneshot::Sender<Md5Stream>,
}

/// Counts a request with long content until it is answered.
pub(super) struct CountedUpload(Arc<Md5Lanes>);

impl CountedUpload {
    /// Call this when a part is passed on to be stored, and drop the result when it is stored.
    pub(super) fn time_store(&self) -> StoreTimer {
        StoreTimer { lanes: self.0.clone(), began: Instant::now() }
    }
}

impl Drop for CountedUpload {
    fn drop(&mut self) {
        self.0.queue.lock().uploads -= 1;
    }
}

/// See [`CountedUpload::time_store`].
pub(super) struct StoreTimer {
    lanes: Arc<Md5Lanes>,
    began: Instant,
}

impl Drop for StoreTimer {
    fn drop(&mut self) {
        let store_time = &mut self.lanes.queue.lock().store_time;
        *store_time = (*store_time * 3 + self.began.elapsed()) / 4;
    }
}

impl LaneQueue {
    /// Returns the time for which a job of this length may wait for company. It is hashed well before a write would end.
    fn patience(&self, bytes: usize) -> Duration {
        if self.uploads < BUSY_UPLOADS {
            return Duration::ZERO;
        }
        let mib = bytes as f64 / f64::from(1 << 20);
        (self.store_time / 2)
            .saturating_sub(HASH_TIME_PER_MIB.mul_f64(mib))
            .min(WAIT_PER_MIB_MAX.mul_f64(mib))
    }

    /// Returns true if these jobs are worth the time of a thread. Some uploads must remain to keep the disk busy.
    fn is_worthwhile<'a>(&self, mut jobs: impl ExactSizeIterator<Item = &'a Md5Job>) -> bool {
        let (company, now) =
            ((2 * self.uploads).div_ceil(3).clamp(1, COMPANY_MAX.min(lanes())), Instant::now());
        jobs.len() >= company || jobs.any(|job| job.due <= now)
    }
}

impl Md5Lanes {
    pub(super) fn new(threads_max: usize) -> Arc<Self> {
        Arc::new(Self { threads_max, queue: Mutex::default() })
    }

    pub(super) fn count_upload(self: &Arc<Self>) -> CountedUpload {
        self.queue.lock().uploads += 1;
        CountedUpload(self.clone())
    }

    /// Returns the stream after this content, and keeps `reservation` until then. `None`: the thread has panicked.
    /// Must not be cancelled, because it starts the thread when its job is due.
    pub(super) async fn hash(
        self: &Arc<Self>,
        stream: Md5Stream,
        content: Bytes,
        reservation: Arc<dyn Send + Sync>,
    ) -> Option<Md5Stream> {
        let (done, mut hashed) = oneshot::channel();
        let (patience, due) = {
            let mut queue = self.queue.lock();
            let patience = queue.patience(content.len());
            let due = Instant::now() + patience;
            queue.waiting.push_back(Md5Job { stream, rest: content, due, _reservation: reservation, done });
            queue.jobs += 1;
            (patience, due)
        };
        self.start_thread_if_needed();
        if !patience.is_zero() {
            match timeout_at(due, &mut hashed).await {
                Ok(stream) => return stream.ok(),
                Err(_) => self.start_thread_if_needed(),
            }
        }
        hashed.await.ok()
    }

    fn start_thread_if_needed(self: &Arc<Self>) {
        let mut queue = self.queue.lock();
        let lacks_lanes = queue.jobs > queue.threads * lanes() && queue.threads < self.threads_max;
        if lacks_lanes && queue.is_worthwhile(queue.waiting.iter()) {
            queue.threads += 1;
            let own = self.clone();
            // In a task of its own, because the thread goes on for other bodies.
            spawn(run_blocking(move || own.work()));
        }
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

    /// Fills the free lanes of a thread. Returns false if it must end; its jobs then wait again.
    fn refill(&self, running: &mut Vec<Md5Job>, ended_jobs: usize) -> bool {
        let mut queue = self.queue.lock();
        queue.jobs -= ended_jobs;
        let taken = queue.waiting.len().min(lanes() - running.len());
        running.extend(queue.waiting.drain(..taken));
        let has_work = queue.is_worthwhile(running.iter());
        if !has_work {
            queue.waiting.extend(running.drain(..));
            queue.threads -= 1;
        }
        has_work
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::advance;

    use super::*;

    /// Catches: a body that gets the digest of another, or waits for a thread that has just ended; a job that loses its
    /// progress when it waits again.
    #[tokio::test(flavor = "multi_thread")]
    async fn each_of_many_bodies_gets_its_own_digest() {
        let shared = Md5Lanes::new(2);
        shared.queue.lock().store_time = Duration::from_secs(1);
        let body = async |number: usize| {
            let _counted = shared.count_upload();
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

    /// Catches: a wait on a quiet node, behind a fast log, or although there is company; a wait without a limit.
    #[tokio::test(start_paused = true)]
    async fn body_waits_for_company_only_among_many_uploads_behind_a_slow_log() {
        let shared = Md5Lanes::new(1);
        let time_of = async |bodies| {
            let begun = Instant::now();
            let hash = |_| shared.hash(Md5Stream::default(), vec![0; 1 << 20].into(), Arc::new(()));
            join_all((0..bodies).map(hash)).await;
            begun.elapsed()
        };
        let mut uploads = Vec::from_iter((0..BUSY_UPLOADS).map(|_| shared.count_upload()));
        assert_eq!(time_of(1).await, Duration::ZERO);
        let timer = uploads[0].time_store();
        advance(Duration::from_secs(10)).await;
        drop(timer);
        assert_eq!([time_of(1).await, time_of(3).await], [WAIT_PER_MIB_MAX, Duration::ZERO]);
        uploads.pop();
        assert_eq!(time_of(1).await, Duration::ZERO);
    }
}
