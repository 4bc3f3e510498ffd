//! Decides how much log to keep for followers: what the slowest one needs, up to a limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv_lsm::Store;
use kv_vlog::{OnFatal, Position};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::{Raft, ServerState};

use super::peer::snapshot::{SnapshotReceiver, SnapshotTransfers};
use super::storage::{PendingPurge, StateMachine};
use super::types::TypeConfig;
use crate::disk::{DiskGuard, Keeps};

/// Time between two checks. Entries that are written in between can make the log longer than its limit.
const INTERVAL: Duration = Duration::from_millis(250);

/// Size of the log that is kept although all followers have it. If 1/20 of the live values on the disk is more,
/// that much is kept. So a follower that is slightly behind when the leader changes needs no snapshot.
const SPARE_BYTES_MIN: u64 = 32 << 20;
/// Divisor of the live values: see [`SPARE_BYTES_MIN`].
const SPARE_DIVISOR: u64 = 20;

/// First log entry that the leader keeps; each of its requests names it. A follower keeps the same entries,
/// because it may become leader. 0 (keep everything) until the first request.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderFirstEntry(Arc<AtomicU64>);

impl LeaderFirstEntry {
    /// Stores the value from a request of the leader. The value may decrease: a new leader may hold more log.
    pub(super) fn set(&self, first: u64) {
        self.0.store(first, Ordering::Release);
    }
}

/// First entry kept after the next purge. openraft delays a purge while a stream reads entries that the purge
/// would remove. Therefore a stream ends if its next entry is below this floor.
#[derive(Clone, Debug)]
pub(crate) struct PurgeFloor(Arc<AtomicU64>);

impl PurgeFloor {
    /// Returns the current floor of the store's log.
    pub(super) fn of(store: &Store) -> Self {
        Self(Arc::new(store.log().state().purged.map_or(0, |at| at.index + 1).into()))
    }

    /// Returns the index of the first entry that is kept.
    pub(crate) fn next_kept(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    /// Returns the last entry below the floor, if the log still has it. openraft refuses a purge while there is
    /// no snapshot of these entries. The purge must then be repeated, even if followers need the entries
    /// meanwhile: streams no longer send them, and openraft sends a snapshot only after the purge.
    fn outstanding_purge(&self, purged: Option<Position>) -> Option<u64> {
        let last = self.next_kept().checked_sub(1)?;
        purged.is_none_or(|at| at.index < last).then_some(last)
    }

    pub(super) fn raise(&self, next_kept: u64) {
        self.0.fetch_max(next_kept, Ordering::AcqRel);
    }
}

/// Purges log entries that no follower needs, until Raft stops.
pub(super) struct Retention {
    pub raft: Raft<TypeConfig, StateMachine>,
    pub store: Arc<Store>,
    pub floor: PurgeFloor,
    pub leader_first_entry: LeaderFirstEntry,
    pub receiving: SnapshotReceiver,
    pub transfers: SnapshotTransfers,
    pub disk: DiskGuard,
    /// Purge that openraft has requested, and the store has still to do.
    pub pending_purge: PendingPurge,
    pub on_fatal: OnFatal,
    /// Maximum size of the log kept for followers that lag behind, in bytes.
    pub keep_bytes_max: u64,
}

impl Retention {
    pub(super) async fn run(self) {
        let mut interval = tokio::time::interval(INTERVAL);
        loop {
            interval.tick().await;
            self.receiving.cancel_if_idle().await;
            if let Err(error) = self.pending_purge.run(&self.store).await {
                return (self.on_fatal)(&format!("the log was not purged: {error}"));
            }
            let keep_bytes_max = match self.disk.gives_up(Keeps::LogForMembers) {
                true => self.keep_bytes_max.min(SPARE_BYTES_MIN),
                false => self.keep_bytes_max,
            };
            let purgeable = last_purgeable(&self.store, self.first_needed(), keep_bytes_max);
            // While a snapshot is being sent, keep the entries that it does not include, however long that
            // takes: the follower needs them next. On a disk that runs low, purge them nevertheless.
            let first_after_snapshots =
                self.transfers.first_needed().filter(|_| !self.disk.gives_up(Keeps::SentSnapshots));
            let purge_max = first_after_snapshots.map_or(u64::MAX, |first| first.saturating_sub(1));
            if let Some(at) = purgeable {
                self.floor.raise(at.index.min(purge_max) + 1);
            }
            let Some(upto) = self.floor.outstanding_purge(self.store.log().state().purged) else { continue };
            if let Err(error) = self.purge(upto).await {
                tracing::debug!(%error, "Raft has stopped: the log is no longer purged");
                return;
            }
        }
    }

    /// Returns the first entry that followers may need; `None`: there are no other members. The leader has the
    /// positions of its followers. A follower keeps what the leader keeps.
    fn first_needed(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.membership_config.membership().nodes().count() == 1 {
            return None;
        }
        match (&metrics.replication, metrics.state) {
            (Some(replication), ServerState::Leader) => {
                let first_lacking =
                    replication.values().map(|has| has.as_ref().map_or(0, |id| id.index() + 1));
                Some(first_lacking.min().unwrap_or_default())
            }
            _ => Some(self.leader_first_entry.0.load(Ordering::Acquire)),
        }
    }

    /// Purges the log up to this entry. openraft purges only entries that a snapshot includes, so request a
    /// snapshot first. It only pins the state; nothing is written. If the snapshot is not ready in time,
    /// openraft refuses the purge, and the next round repeats it.
    async fn purge(&self, upto: u64) -> Result<(), Fatal<TypeConfig>> {
        self.raft.trigger().snapshot().await?;
        self.raft.trigger().purge_log(upto).await
    }
}

/// Returns the last entry that may be purged, if any. `first_needed`: see [`Retention::first_needed`].
fn last_purgeable(store: &Store, first_needed: Option<u64>, keep_bytes_max: u64) -> Option<Position> {
    let Some(from) = first_needed else {
        let keep_bytes = 0;
        return store.purge_candidate(keep_bytes);
    };
    // Followers have the entries before `from`. Keep some of them nevertheless.
    let local_bytes = store.live_bytes().saturating_sub(store.cold_status().bytes);
    let spare_bytes = SPARE_BYTES_MIN.max(local_bytes / SPARE_DIVISOR).min(keep_bytes_max);
    let not_needed = store.purge_candidate_below(from, spare_bytes);
    let beyond_limit = store.purge_candidate(keep_bytes_max);
    not_needed.max(beyond_limit)
}

#[cfg(test)]
mod tests {
    use kv_vlog::Op;

    use crate::raft::RaftNode;
    use crate::raft::storage_tests::{new_store, single_node};

    use super::*;

    /// Catches: forgetting a purge that openraft has refused. A node that joins then waits for ever: it gets
    /// neither the entries nor a snapshot.
    #[test]
    fn refused_purge_stays_outstanding() {
        let floor = PurgeFloor(Arc::default());
        assert_eq!(floor.outstanding_purge(None), None);
        floor.raise(37);
        let purged = |index| Some(Position { term: 1, index });
        assert_eq!(floor.outstanding_purge(None), Some(36));
        assert_eq!(floor.outstanding_purge(purged(35)), Some(36));
        assert_eq!(floor.outstanding_purge(purged(36)), None);
    }

    /// Catches: openraft's own policy. After a snapshot, it purges all but the last 1,000 entries, even if
    /// they are in no table yet.
    #[tokio::test(flavor = "multi_thread")]
    async fn snapshot_alone_purges_nothing() {
        let store = new_store();
        let config = single_node(Arc::new(kv_vfs::SystemClock::default()));
        let node = RaftNode::start(&config, store.clone()).await.unwrap();
        node.raft().wait(None).current_leader(1, "it is alone").await.unwrap();
        let write = async |number: u32| {
            let key = bytes::Bytes::copy_from_slice(&number.to_be_bytes());
            node.write(vec![Op::Delete { key }]).await
        };
        let written = futures::future::join_all((0..2_000).map(write)).await;
        assert!(written.iter().all(Result::is_ok));
        node.raft().trigger().snapshot().await.unwrap();
        node.raft().wait(None).metrics(|now| now.snapshot.is_some(), "a snapshot").await.unwrap();
        // If openraft purged the log after the snapshot, it would do so before this write.
        write(2_000).await.unwrap();
        assert_eq!(store.log().state().purged, None);
        node.shutdown().await;
        store.close().unwrap();
    }
}
