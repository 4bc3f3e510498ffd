//! Limit for the pages that the gateway's lists read at a time.

use std::sync::Arc;

use kv_api::KvError;
use kv_api::blocking::run_blocking_as;
use kv_lsm::StoreError;
use tokio::sync::Semaphore;

use crate::service::errors::read_result;

/// Maximum number of pages that are read at a time.
const PAGES_MAX: usize = 16;

/// Turns of the pages for which no connection has reserved memory. A turn covers only the local read, never a wait for
/// another node.
#[derive(Debug)]
pub(crate) struct PageTurns(Arc<Semaphore>);

impl Default for PageTurns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(PAGES_MAX)))
    }
}

impl PageTurns {
    /// Runs `read` in the pool for blocking work when a turn is free. `name`: see [`run_blocking_as`].
    pub(super) async fn run<T: Send + 'static>(
        &self,
        name: &'static str,
        read: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, KvError> {
        // This never fails, because the semaphore is never closed.
        let turn = self.0.clone().acquire_owned().await.ok();
        // The turn travels with the page, so it lasts until the caller has the page, or has given up.
        read_result(run_blocking_as(name, move || (read(), turn)).await.map(|(page, _turn)| page))
    }
}
