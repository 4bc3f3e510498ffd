use std::sync::Arc;

use kv_api::KvError;
use kv_lsm::{Store, StoreError};

use super::call::{ClientCall, Threads};
use super::shared::Shared;

pub(super) async fn read_healing<T: Send + 'static>(
    shared: &Arc<Shared>,
    read: impl Fn(&Arc<Store>) -> Result<T, StoreError> + Send + Sync + 'static,
) -> Result<T, KvError> {
    ClientCall::from(shared.clone()).read(Threads::Blocking, move |shared, _| read(&shared.store)).await
}
