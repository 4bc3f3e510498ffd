//! Repeats a read that cannot succeed at once: it needs object storage, or has met damage.

use std::sync::Arc;

use kv_api::KvError;
use kv_api::transport::ReplyMemory;
use kv_lsm::{Store, StoreError};

use super::cold::reads::unless_cold;
use super::shared::Shared;

impl Shared {
    /// Runs a read of values like [`Self::blocking`]. If it needs object storage, runs it again on a thread that may
    /// wait.
    async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl Fn(&Arc<Store>) -> Result<T, StoreError> + Clone + Send + 'static,
    ) -> Result<T, KvError> {
        let (again, store) = (read.clone(), self.store.clone());
        if let Some(found) = self.blocking(move |shared| unless_cold(read(&shared.store))).await? {
            return Ok(found);
        }
        // Local reads must not wait for the memory of this reply.
        let memory = ReplyMemory::current();
        let reserved = memory.release();
        let (found, _slot) = Box::pin(self.cold_reads.run_in_slot(move || again(&store))).await?;
        if reserved > 0 {
            memory.reserve(reserved).await;
        }
        Ok(found)
    }

    /// Like [`Self::read`], on a thread for long values.
    pub(super) async fn read_long<T: Send + 'static>(
        &self,
        read: impl Fn(&Arc<Store>) -> Result<T, StoreError> + Clone + Send + 'static,
    ) -> Result<T, KvError> {
        let (again, store, same_store) = (read.clone(), self.store.clone(), self.store.clone());
        match self.long_reads.run(move || unless_cold(read(&store))).await? {
            Some(found) => Ok(found),
            None => self.cold_reads.run(move || again(&same_store)).await,
        }
    }
}

/// Runs a read on a separate thread. After damage, runs it again with copies from other members.
pub(super) async fn read_healing<T: Send + 'static>(
    shared: &Arc<Shared>,
    read: impl Fn(&Arc<Store>) -> Result<T, StoreError> + Send + Sync + 'static,
) -> Result<T, KvError> {
    let read = Arc::new(read);
    let attempt = || {
        let read = read.clone();
        shared.read(move |store| read(store))
    };
    healing(shared, attempt).await
}

/// Makes an attempt to read. After damage, makes another one with copies from other members.
pub(super) async fn healing<T, F: Future<Output = Result<T, KvError>>>(
    shared: &Shared,
    attempt: impl Fn() -> F,
) -> Result<T, KvError> {
    match attempt().await {
        Err(KvError::Corrupt(_)) => {
            shared.raft.heal().await;
            attempt().await
        }
        other => other,
    }
}
