//! Decides how much log to keep for followers: what the slowest one needs, up to a limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv_lsm::{LogGarbage, Store};
use kv_vfs::planted_bug;
use kv_vlog::{OnFatal, Position};
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::{Raft, ServerState};

use super::log_holds::LogHolds;
use super::storage::{PendingPurge, StateMachine};
use super::transfer::receiver::TransferReceiver;
use super::types::TypeConfig;
use crate::disk::{DiskGuard, Keeps};
use crate::fixed_limits::FixedLimits;

const LOG: &str = "kvnode::raft::retention";

/// Time between two checks. Entries that are written in between can make the log longer than its limit.
const INTERVAL: Duration = Duration::from_millis(250);

/// Divisor of the live values: see [`FixedLimits::spare_log_bytes`].
const SPARE_DIVISOR: u64 = 20;
/// Default of `raft.retained_log_bytes`.
pub const RETAINED_BYTES_DEFAULT: u64 = 1 << 30;

/// Limit of the log that is kept for followers that lag behind.
///
/// Live values in the log take no extra space. So with the default setting, only the garbage in it has a limit:
///
/// ```text
/// max(1 GiB, min(live bytes on the disk / 20, free bytes / 4))
/// ```
pub(super) struct LogLimit {
    retained_bytes: u64,
    /// True if the operator has chosen `retained_bytes`, which then limits the length.
    limits_length: bool,
    spare_bytes: u64,
    /// Garbage in the log, and the last flushed entry when it was counted.
    garbage: Option<(Option<Position>, LogGarbage)>,
}

impl LogLimit {
    pub(super) fn new(setting_bytes: u64, limits: &FixedLimits) -> Self {
        let limits_length = setting_bytes != RETAINED_BYTES_DEFAULT;
        let retained_bytes = if limits_length { setting_bytes } else { limits.log_garbage_bytes };
        Self { retained_bytes, limits_length, spare_bytes: limits.spare_log_bytes, garbage: None }
    }

    /// Returns the last entry that may be purged, if any. Followers need the entries from `first_needed` on.
    fn last_purgeable(&mut self, store: &Store, disk: &DiskGuard, first_needed: u64) -> Option<Position> {
        let is_disk_low = disk.gives_up(Keeps::LogForMembers);
        let bytes_max = self.retained_bytes.min(if is_disk_low { self.spare_bytes } else { u64::MAX });
        // Followers have the entries before `first_needed`. Keep some of them nevertheless, unless puts are about to be
        // refused: their files can neither move nor be collected.
        let local_share = store.local_live_bytes() / SPARE_DIVISOR;
        let is_disk_full = disk.gives_up(Keeps::PastRevisions);
        let spare_bytes = if is_disk_full { 0 } else { self.spare_bytes.max(local_share).min(bytes_max) };
        let not_needed = store.purge_candidate_below(first_needed, spare_bytes);
        let too_long = store.purge_candidate(bytes_max);
        if too_long <= not_needed || is_disk_low || self.limits_length {
            return not_needed.max(too_long);
        }
        let (free_bytes, _) = disk.bytes();
        let first_affordable =
            self.garbage(store).first_within(bytes_max.max(local_share.min(free_bytes / 4)));
        not_needed.max(store.purge_candidate_below(first_affordable, bytes_max))
    }

    fn garbage(&mut self, store: &Store) -> &LogGarbage {
        let flushed = store.flushed();
        self.garbage.take_if(|(counted_at, _)| *counted_at != flushed);
        &self.garbage.get_or_insert_with(|| (flushed, LogGarbage::of(store))).1
    }
}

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
    pub transfer: TransferReceiver,
    pub holds: LogHolds,
    pub disk: DiskGuard,
    /// Purge that openraft has requested, and the store has still to do.
    pub pending_purge: PendingPurge,
    pub on_fatal: OnFatal,
    pub limit: LogLimit,
}

impl Retention {
    pub(super) async fn run(mut self) {
        let mut interval = tokio::time::interval(INTERVAL);
        loop {
            interval.tick().await;
            self.transfer.end_if_idle().await;
            if let Err(error) = self.pending_purge.run(&self.store).await {
                return (self.on_fatal)(&format!("the log was not purged: {error}"));
            }
            if let Some(last) = self.last_purgeable() {
                self.floor.raise(last + 1);
            }
            let Some(upto) = self.floor.outstanding_purge(self.store.log().state().purged) else { continue };
            if let Err(error) = self.purge(upto).await {
                tracing::debug!(target: LOG, %error, "Raft has stopped: the log is no longer purged");
                return;
            }
        }
    }

    /// Returns the index of the last entry that may be purged, if any.
    fn last_purgeable(&mut self) -> Option<u64> {
        let (is_alone, first_lacking) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let followers = metrics.replication.iter().filter(|_| metrics.state == ServerState::Leader);
            // A follower of unknown position may need all entries.
            let first_lacking: BTreeMap<u64, u64> =
                followers.flatten().map(|(id, has)| (*id, has.map_or(0, |at| at.index() + 1))).collect();
            (metrics.membership_config.membership().nodes().count() == 1, first_lacking)
        };
        self.holds.advance(&first_lacking, self.store.flushed().map_or(0, |at| at.index));
        if is_alone {
            let keep_bytes = 0;
            return self.store.purge_candidate(keep_bytes).map(|at| at.index);
        }
        let first_needed = match first_lacking.is_empty() {
            true => self.leader_first_entry.0.load(Ordering::Acquire),
            false => first_needed(&first_lacking, self.floor.next_kept(), &self.holds),
        };
        let purgeable = self.limit.last_purgeable(&self.store, &self.disk, first_needed)?;
        // A hold has no limit but the disk: its member needs these entries next.
        let first_held = self.holds.first_needed().filter(|_| !self.disk.gives_up(Keeps::SentSnapshots));
        Some(purgeable.index.min(first_held.map_or(u64::MAX, |first| first.saturating_sub(1))))
    }

    /// Purges the log up to this entry. openraft purges only entries that a snapshot includes, so request a
    /// snapshot first. It only pins the state; nothing is written. If the snapshot is not ready in time,
    /// openraft refuses the purge, and the next round repeats it.
    async fn purge(&self, upto: u64) -> Result<(), Fatal<TypeConfig>> {
        self.raft.trigger().snapshot().await?;
        self.raft.trigger().purge_log(upto).await
    }
}

/// Returns the first entry that a leader keeps for its followers, besides holds. A follower whose next entry is below the
/// floor `next_kept` needs a snapshot, so no entry helps it. `first_lacking` is 0 for a follower of unknown position.
fn first_needed(first_lacking: &BTreeMap<u64, u64>, next_kept: u64, holds: &LogHolds) -> u64 {
    let needs_snapshot = |member: u64, lacking: u64| {
        let is_below_floor = lacking < next_kept && (lacking > 0 || holds.covers(member));
        is_below_floor && !planted_bug::is("member below the floor keeps the log")
    };
    let can_follow = first_lacking.iter().filter(|(member, lacking)| !needs_snapshot(**member, **lacking));
    can_follow.map(|(_, lacking)| *lacking).min().unwrap_or(u64::MAX)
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

    /// Catches: days of log that are kept for a member which needs a snapshot anyway.
    #[tokio::test]
    async fn member_below_the_floor_keeps_no_log() {
        let holds = LogHolds::default();
        let needed_with = |lacking| first_needed(&[(1, 900), (2, lacking)].into(), 500, &holds);
        assert_eq!([needed_with(500), needed_with(499), needed_with(0)], [500, 900, 0]);
        let _transfer = holds.begin(2, 800);
        assert_eq!(needed_with(0), 900);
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
