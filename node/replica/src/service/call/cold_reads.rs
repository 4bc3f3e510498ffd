//! Threads for reads that wait for object storage or a value disk, so that no other read waits behind them.
//!
//! A read first runs like any other. If it needs the object storage, it fails at once, and runs again here. A value on a
//! value disk needs that only if the page cache lacks it.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::erased::spawn;
use kv_lsm::cold::DiskSet;
use kv_lsm::{Store, StoreError, cold};
use kv_vfs::Patience;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::service::errors::read_result;
use crate::tasks::OwnThread;

const LOG: &str = "kvnode::service::call::cold_reads";

/// Maximum number of reads that wait for an answer of the object storage. Each has a thread, and at most one reply.
const THREADS_MAX: usize = 64;
/// Further threads of a node with several value disks: as many as the queue and the threads of one slow disk can take.
const SLOW_DISK_THREADS: usize = 256 + 8;
/// Maximum number of reads that have a thread or wait for one.
const WAITING_MAX: usize = 1_024;
/// Maximum duration of a read for a client. With its default deadline of 10 s, the client still learns the reason.
const CLIENT_WAIT_MAX: Duration = Duration::from_secs(8);
/// Minimum time between two lines in the log about failed reads.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Reads that wait for object storage. Clones share the limits.
#[derive(Clone, Debug)]
pub(crate) struct ColdReads {
    waiting: Arc<Semaphore>,
    slots: Arc<Semaphore>,
    /// Threads are started when they are first needed.
    idle: Arc<Mutex<Vec<OwnThread>>>,
    /// Time of the last line in the log.
    logged: Arc<Mutex<Option<Instant>>>,
    disks: Option<Arc<DiskSet>>,
}

impl Default for ColdReads {
    fn default() -> Self {
        let (waiting, slots) = (Semaphore::new(WAITING_MAX).into(), Semaphore::new(THREADS_MAX).into());
        Self { waiting, slots, idle: Arc::default(), logged: Arc::default(), disks: None }
    }
}

/// Returns `None` in place of the error of a read that needs the object storage.
pub(crate) fn unless_cold<T>(read: Result<T, StoreError>) -> Result<Option<T>, StoreError> {
    match read {
        Err(error) if error.needs_object_store() => Ok(None),
        read => read.map(Some),
    }
}

impl ColdReads {
    pub(crate) fn of(store: &Store) -> Self {
        let reads = Self { disks: store.options().cold.disks.clone(), ..Self::default() };
        if reads.disks.as_ref().is_some_and(|disks| disks.disks().len() > 1) {
            reads.slots.add_permits(SLOW_DISK_THREADS);
        }
        reads
    }

    /// Returns the number of reads that have a thread or wait for one.
    pub(crate) fn waiting(&self) -> u64 {
        (WAITING_MAX - self.waiting.available_permits()) as u64
    }

    /// Runs a read for a client. The caller frees the slot. Until then, the number of slots limits the memory of results.
    pub(super) async fn run_in_slot<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<(T, OwnedSemaphorePermit), KvError> {
        let unavailable = |why: &dyn Display| self.unavailable(why);
        let Ok(_waiting) = self.waiting.try_acquire() else {
            return Err(unavailable(&format_args!("{WAITING_MAX} other reads already wait for it")));
        };
        let reading = async {
            let slot = self.slots.clone().acquire_owned().await.map_err(|error| unavailable(&error))?;
            let thread = self.idle.lock().pop();
            let thread = thread
                .map_or_else(|| OwnThread::start("cold-reads"), Ok)
                .map_err(|error| unavailable(&error))?;
            let idle = self.idle.clone();
            // In a task: the slot stays in use until the thread is free, also if the caller stops waiting.
            let running = spawn(async move {
                let ended = thread.run(move || cold::waiting(Patience::Client, read)).await;
                idle.lock().push(thread);
                (ended, slot)
            });
            match running.await.map_err(|error| unavailable(&error))? {
                (Ok(Err(error)), _) if error.object_error().is_some() => {
                    self.log_failure(&error);
                    let why = if self.disks.is_some() {
                        "the disk gives no answer".into()
                    } else {
                        error.public_text()
                    };
                    Err(unavailable(&why))
                }
                (ended, slot) => Ok((read_result(ended)?, slot)),
            }
        };
        let late = |_| {
            unavailable(&format_args!("it has not sent the value within {} s", CLIENT_WAIT_MAX.as_secs()))
        };
        timeout(CLIENT_WAIT_MAX, reading).await.map_err(late)?
    }

    fn unavailable(&self, why: &dyn Display) -> KvError {
        KvError::unavailable(match self.disks {
            Some(_) => {
                format!("the value is on a value disk: {why}; it is safe to retry, see `kvadmin disk list`")
            }
            None => format!(
                "the value is in object storage: {why}; it is safe to retry, see `kvadmin cold status`"
            ),
        })
    }

    /// Logs the address and the answer of the object storage, which the client does not get.
    fn log_failure(&self, error: &StoreError) {
        let mut logged = self.logged.lock();
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::warn!(target: LOG, %error, "cannot read a cold value for a client");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::RwLock;
    use tokio::task::JoinSet;

    use super::*;

    /// Catches: reads without a limit; a slot that counts as free while its thread still waits.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn threads_and_waiting_reads_are_limited() {
        static STORE: RwLock<u8> = RwLock::const_new(0);
        let (hanging, reads, mut calls) = (STORE.write().await, ColdReads::default(), JoinSet::new());
        for _ in 0..WAITING_MAX {
            let reads = reads.clone();
            calls.spawn(async move {
                reads.run_in_slot(|| Ok(*STORE.blocking_read())).await.map(|(found, _slot)| found)
            });
        }
        let look = async || (reads.waiting(), reads.slots.available_permits());
        kv_testkit::wait()
            .until(look, |(waiting, free_slots)| *waiting >= WAITING_MAX as u64 && *free_slots == 0)
            .await;
        let refused = reads.run_in_slot(|| Ok(())).await.map(|(found, _slot)| found).unwrap_err();
        assert!(
            matches!(&refused, KvError::Unavailable(why) if why.contains("1024 other reads")),
            "{refused}"
        );
        calls.shutdown().await;
        assert_eq!((reads.waiting(), reads.slots.available_permits()), (0, 0));
        drop(hanging);
        drop(reads.slots.acquire_many(THREADS_MAX as u32).await.unwrap());
        assert_eq!(reads.run_in_slot(|| Ok(7)).await.map(|(found, _slot)| found), Ok(7));
        assert_eq!(reads.idle.lock().len(), THREADS_MAX);
    }

    /// Catches: a read that waits for a thread until the client has given up without a reason.
    #[tokio::test(start_paused = true)]
    async fn the_time_in_the_queue_counts() {
        let (reads, began) = (ColdReads::default(), tokio::time::Instant::now());
        let _taken = reads.slots.acquire_many(THREADS_MAX as u32).await.unwrap();
        let late = reads.run_in_slot(|| Ok(())).await.map(|(found, _slot)| found).unwrap_err();
        assert!(
            late.to_string().contains("within 8 s") && began.elapsed() < Duration::from_secs(10),
            "{late}"
        );
    }
}
