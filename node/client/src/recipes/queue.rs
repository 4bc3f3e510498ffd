//! A work queue. Below its prefix, `next` counts the jobs, `job/NUMBER` is a job, and `taken/NUMBER` the lock of its worker.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures::TryStreamExt as _;
use tokio::time::timeout;

use super::Lock;
use crate::{Batch, Client, Error, Expect, IntoBytes, Item, Scan};

/// Number of free jobs that a worker tries to take before it looks again.
const TRIED_MAX: u64 = 16;
/// Time between two checks whether the lock of another worker has expired.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// Effect of a call that has taken a job, and cannot read it.
const LOCKED: &str = "the job is locked until its time to live ends";

/// Jobs that workers take, oldest first. The job of a worker that dies goes to another one.
#[derive(Clone, Debug)]
pub struct WorkQueue {
    client: Client,
    prefix: Bytes,
}

/// A job that this worker has taken. If it is dropped, another worker gets it when its lock has expired.
#[derive(Debug)]
pub struct TakenJob {
    /// What [`WorkQueue::push`] has got.
    pub content: Bytes,
    /// Lock of the job. [`Lock::release`] gives the job back.
    pub lock: Lock,
    key: Bytes,
}

impl WorkQueue {
    /// Returns the queue whose keys begin with `prefix`, such as `mails/`.
    pub fn new<F>(client: &Client, prefix: impl IntoBytes<F>) -> Self {
        Self { client: client.linearizable(), prefix: prefix.into_bytes() }
    }

    fn key(&self, kind: &str, number: &[u8]) -> Bytes {
        [&self.prefix, kind.as_bytes(), number].concat().into()
    }

    /// Adds a job.
    ///
    /// # Errors
    /// See [`Client::put`].
    pub async fn push<F>(&self, content: impl IntoBytes<F>) -> Result<(), Error> {
        let content = content.into_bytes();
        let number = self.client.add(self.key("next", b""), 1).await?;
        self.client.put(self.key("job/", format!("{number:019}").as_bytes()), content).await.map(drop)
    }

    /// Waits for a job, and takes it. `ttl` is the time for which the job waits if this worker dies.
    ///
    /// # Errors
    /// See [`Lock::acquire`].
    pub async fn take(&self, ttl: Duration) -> Result<TakenJob, Error> {
        loop {
            // Begins before the keys are read, so that it misses no later job.
            let mut changes = self.client.watch(Scan::prefix(&self.prefix), None);
            changes.position().await?;
            let taken: BTreeSet<_> =
                self.list("taken/", u64::MAX).await?.into_iter().map(|item| item.key).collect();
            for Item { key, revision, .. } in self.list("job/", taken.len() as u64 + TRIED_MAX).await? {
                let lock_key =
                    self.key("taken/", key.strip_prefix(&*self.key("job/", b"")).unwrap_or_default());
                let exists = Batch::new().check(&key, Expect::Revision(revision));
                if !taken.contains(&lock_key)
                    && let Some(lock) = Lock::take(&self.client, &lock_key, b"", ttl, exists).await?
                    && let Some(job) =
                        self.client.get(&key).await.map_err(|error| error.after_effect(LOCKED))?
                {
                    return Ok(TakenJob { content: job.bytes, lock, key });
                }
            }
            // An expiry is no change. After an error, the next round shows whether it lasts.
            drop(
                timeout(if taken.is_empty() { Duration::MAX } else { EXPIRY_INTERVAL }, changes.try_next())
                    .await,
            );
        }
    }

    async fn list(&self, kind: &str, limit: u64) -> Result<Vec<Item>, Error> {
        self.client.walk(Scan::prefix(self.key(kind, b"")).keys_only().limit(limit)).try_collect().await
    }
}

impl TakenJob {
    /// Removes the job, and writes its `results` in the same write. So they are written once, even if several workers have
    /// worked on the job.
    ///
    /// # Errors
    /// [`Error::Refused`] if this worker has lost the job. Otherwise see [`Client::commit`].
    pub async fn finish(self, results: Batch) -> Result<(), Error> {
        self.lock.release_with(results.delete(self.key)).await.map(drop)
    }
}
