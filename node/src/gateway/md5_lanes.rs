//! Computes the MD5 of the bodies that are ready at the same time on one thread, in the lanes of its vector registers.
//!
//! No body waits for company: a thread starts with the first one, and takes further ones into its free lanes after each
//! slice. Another thread starts only if all lanes are taken.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use kv_md5::{Md5Stream, lanes, update_together};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::tasks::run_blocking;

/// Bytes of each body that a thread hashes before it looks for further ones. That takes about 0.1 ms.
const SLICE_BYTES: usize = 32 << 10;

/// The threads for MD5, and the bodies that wait for a lane.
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
}

struct Md5Job {
    stream: Md5Stream,
    rest: Bytes,
    _reservation: Arc<dyn Send + Sync>,
    done: oneshot::Sender<Md5Stream>,
}

impl Md5Lanes {
    pub(super) fn new(threads_max: usize) -> Arc<Self> {
        Arc::new(Self { threads_max, queue: Mutex::default() })
    }

    /// Returns the stream after this content, and keeps `reservation` until then. `None`: the thread has panicked.
    pub(super) async fn hash(
        self: &Arc<Self>,
        stream: Md5Stream,
        content: Bytes,
        reservation: Arc<dyn Send + Sync>,
    ) -> Option<Md5Stream> {
        let (done, hashed) = oneshot::channel();
        if self.add(Md5Job { stream, rest: content, _reservation: reservation, done }) {
            let own = self.clone();
            // In a task of its own, because the thread goes on for other bodies.
            tokio::spawn(run_blocking(move || own.work()));
        }
        hashed.await.ok()
    }

    /// Returns true if the caller must start a thread.
    fn add(&self, job: Md5Job) -> bool {
        let mut queue = self.queue.lock();
        queue.waiting.push_back(job);
        queue.jobs += 1;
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
}
