//! Writes lost cold files anew, with the values of other members.

use kv_api::refill::RefillStatus;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The refill of this node.
#[derive(Default)]
pub(crate) struct Refill {
    status: Mutex<RefillStatus>,
    requested: Notify,
}

impl Refill {
    /// Returns the progress. Does not wait.
    pub(crate) fn status(&self) -> RefillStatus {
        self.status.lock().clone()
    }

    /// Ends the wait for a missing disk, and tries the files again that have failed.
    pub(crate) fn begin_now(&self) {
        self.requested.notify_one();
    }
}
