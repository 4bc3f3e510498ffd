//! The member to which a leader sends a transfer, and the limits of the sending.

use std::sync::Arc;
use std::time::Duration;

use kv_lsm::transfer::RoundLimits;
use kv_lsm::{Store, StoreError};
use tokio::time::{Instant, sleep_until};

use crate::disk::{DiskGuard, Keeps};
use crate::healing::losses::with_advice;
use crate::healing::requests::Healer;
use crate::raft::peer::{CallError, Contact, PeerConnection};

/// Time that a transfer waits for an unreachable follower, or for object storage, before it is cancelled.
pub(crate) const RESUME_MAX: Duration = Duration::from_secs(300);

/// Connection and limits of a transfer.
#[derive(Clone)]
pub(crate) struct TransferTarget {
    /// Number of the receiving member.
    pub member: u64,
    pub connection: PeerConnection,
    pub contact: Contact,
    /// Maximum rate in bytes per second; 0: unlimited.
    pub bytes_per_second_max: u64,
    /// Disk of this node. If it runs low, the transfer ends, because it keeps what is overwritten meanwhile.
    pub disk: DiskGuard,
    pub store: Arc<Store>,
    pub healer: Healer,
    pub round_limits: RoundLimits,
}

impl TransferTarget {
    /// Reads from a state, with repairs of its damage. A failure counts as `Declined`, so that `cluster health` shows it.
    pub(super) async fn read<E: Send + Sync + 'static, T: Send + 'static>(
        &self,
        export: &Arc<E>,
        read: impl Fn(&E) -> Result<T, StoreError> + Clone + Send + 'static,
    ) -> Result<T, CallError> {
        let why = match self.healer.read_export(export, RESUME_MAX, read).await {
            Ok(found) => return Ok(found),
            Err(why) => why,
        };
        Err(CallError::Declined(with_advice(&self.store, why).await))
    }
}

/// Keeps the pages of a round within the limits of their target.
pub(super) struct SendingPace<'a> {
    target: &'a TransferTarget,
    /// Time at which the last page could begin.
    last_page_at: Instant,
    /// Bytes that clients had written at the start.
    written_before: u64,
}

impl<'a> SendingPace<'a> {
    pub(super) fn new(target: &'a TransferTarget) -> Self {
        Self { target, last_page_at: Instant::now(), written_before: target.store.write_stats().user_bytes }
    }

    /// Waits after a page of this length until the next one may begin. Fails if the disk of this node runs low.
    pub(super) async fn after(&mut self, bytes: u64) -> Result<(), CallError> {
        let TransferTarget { bytes_per_second_max, disk, store, .. } = self.target;
        // Time that was lost earlier is not made up for, because that would exceed the rate.
        self.last_page_at = Instant::now().max(self.last_page_at + page_time(bytes, *bytes_per_second_max));
        if self.last_page_at > Instant::now() {
            sleep_until(self.last_page_at).await;
        }
        if disk.ends(Keeps::SentSnapshots, store.write_stats().user_bytes - self.written_before) {
            let why =
                "the disk of the leader runs low, so it releases the state that it sends, and tries again";
            return Err(CallError::Declined(why.into()));
        }
        Ok(())
    }
}

/// Returns the time that a page takes at this rate; 0: unlimited.
fn page_time(bytes: u64, bytes_per_second_max: u64) -> Duration {
    Duration::from_micros((bytes * 1_000_000).checked_div(bytes_per_second_max).unwrap_or(0))
}
