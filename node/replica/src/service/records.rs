//! System records for the handlers of requests: their changes, and records in memory.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::ranges::KeySpan;
use kv_api::system_keys::{RecordKind, RecordScope};
use kv_lsm::{Store, StoreError};
use parking_lot::Mutex;

use super::call::ClientCall;
use super::shared::Shared;
use crate::catalog::RecordChange;

const LOG: &str = "kvnode::service::records";

/// Time between two looks of [`RecordCache::keep_fresh`].
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Returns once this node has applied each acknowledged change of these records. Fails unless it leads the group in which
/// they change.
pub(super) async fn lead(call: &ClientCall, kind: &RecordKind) -> Result<(), KvError> {
    call.raft.log_time().await?;
    call.raft.read_barrier().await?;
    match kind.scope() {
        RecordScope::EachGroup => Ok(()),
        RecordScope::FirstGroup | RecordScope::AllGroups => {
            call.admit(|| vec![KeySpan::of_key(kind.prefix())]).await
        }
    }
}

/// Writes a change after [`lead`], and tells the other groups if they have these records. `done`: the change, for the error
/// that names the groups that have not confirmed it.
pub(super) async fn commit(call: &ClientCall, change: RecordChange, done: &str) -> Result<(), KvError> {
    let kind = change.kind();
    change.commit(&call.raft).await?;
    call.ranges.records().share(kind).await.map_err(|why| {
        KvError::unknown(format!(
            "{done}, but {why}: such a group keeps the former state until it answers again"
        ))
    })
}

/// Returns false for a count of system changes that was read during one. The store may then show newer records than any
/// that were read before.
pub(super) fn is_settled(changes: u64) -> bool {
    changes.is_multiple_of(2)
}

type ReadRecords<T> = Arc<dyn Fn(&Arc<Store>) -> Result<T, StoreError> + Send + Sync>;

/// Decoded records of a kind that [invalidates caches](RecordKind::invalidates_caches). They are read again after each change.
pub(super) struct RecordCache<T> {
    read: ReadRecords<T>,
    /// The last result, and [`RaftNode::system_changes`](crate::raft::RaftNode::system_changes) before its read.
    last: Mutex<Option<(Arc<T>, u64)>>,
    /// Held during a read, so that one request reads, and all others wait for it.
    reading: tokio::sync::Mutex<()>,
}

impl<T: Send + Sync + 'static> RecordCache<T> {
    pub(super) fn new(
        kind: &RecordKind,
        read: impl Fn(&Arc<Store>) -> Result<T, StoreError> + Send + Sync + 'static,
    ) -> Self {
        assert!(kind.invalidates_caches(), "no cache learns of the changes of such records");
        Self { read: Arc::new(read), last: Mutex::default(), reading: tokio::sync::Mutex::default() }
    }

    /// Returns the result of the last read; `None` before the first one. Never waits, so it must decide no right. Its
    /// owner runs [`Self::keep_fresh`] as a job, unless requests call [`Self::current`] often enough.
    pub(super) fn recent(&self) -> Option<Arc<T>> {
        self.last.lock().as_ref().map(|(records, _)| records.clone())
    }

    /// Returns the records that this node has applied.
    pub(super) async fn current(&self, shared: &Arc<Shared>) -> Result<Arc<T>, KvError> {
        let changes = shared.raft.system_changes();
        match self.read_after(changes) {
            Some(records) => Ok(records),
            // In a box, because it is rare, and each request would copy its state.
            None => Box::pin(self.read_again(shared, changes)).await,
        }
    }

    /// Keeps [`Self::recent`] at most a second old, while the disk answers. Runs until aborted.
    pub(super) async fn keep_fresh(&self, shared: &Arc<Shared>) {
        loop {
            if let Err(error) = self.current(shared).await {
                tracing::debug!(target: LOG, %error, "cannot read system records");
            }
            tokio::time::sleep(REFRESH_INTERVAL).await;
        }
    }

    fn read_after(&self, changes: u64) -> Option<Arc<T>> {
        let last = self.last.lock();
        let (records, read_after) = last.as_ref()?;
        (*read_after >= changes && is_settled(changes)).then(|| records.clone())
    }

    async fn read_again(&self, shared: &Arc<Shared>, changes: u64) -> Result<Arc<T>, KvError> {
        let _reading = self.reading.lock().await;
        if let Some(records) = self.read_after(changes) {
            return Ok(records);
        }
        let call = ClientCall::without_request(shared.clone());
        let read = self.read.clone();
        let records = Arc::new(call.read_store(move |store| read(store)).await?);
        *self.last.lock() = Some((records.clone(), changes));
        Ok(records)
    }
}

impl<T> fmt::Debug for RecordCache<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecordCache").finish_non_exhaustive()
    }
}
