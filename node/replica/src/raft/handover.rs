//! Hand-over of leadership. The leader hands over by itself when its disk is full or hangs. It is asked to by an operator,
//! and before it stops, loses its vote, or is rebuilt.
//!
//! A leader does not need its own disk to commit entries, because the other members can be a majority. But it cannot
//! flush its memtables, so after some time all writes would wait. So it hands over to a member that stores entries.
//! openraft then waits for the disk to store the vote for the new leader. Meanwhile, this node refuses calls, and clients
//! use the other nodes: see [`Watchdog`](super::health).

use std::cmp::Reverse;
use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::erased::join_all;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::core::Core;
use crate::members::MemberPoll;
use crate::members::state::says_behind;

const LOG: &str = "kvnode::raft::handover";

/// Maximum number of entries that the next leader may lack. It receives so few entries within moments.
const LACKS_MAX: u64 = 1_000;
/// Maximum time from the request for a transfer until the other member leads.
const TRANSFER_DEADLINE: Duration = Duration::from_secs(2);
/// Maximum time for which a transfer of leadership waits until the writes in progress are committed.
const WRITES_END_MAX: Duration = Duration::from_secs(1);
/// Time between two looks at the end of the durable log.
const DISK_INTERVAL: Duration = Duration::from_millis(500);
/// Time without a durable entry, although some wait, after which the disk counts as hanging.
const DISK_HANGS_AFTER: Duration = Duration::from_secs(2);
/// Time between two attempts to hand over because the disk is full.
const FULL_DISK_INTERVAL: Duration = Duration::from_secs(3);
/// Time between two attempts to hand over because the disk hangs.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(5);

/// Progress of the durable log.
struct DurableLog {
    /// Index after the last durable entry.
    next: u64,
    /// Time since which entries wait, and none has become durable.
    since: Instant,
}

impl DurableLog {
    /// Records the end of the durable log, `next`, and the index after the last entry, `end`. Returns true if the disk
    /// hangs.
    fn hangs(&mut self, next: u64, end: u64) -> bool {
        if next != self.next || next >= end {
            *self = Self { next, since: Instant::now() };
        }
        self.since.elapsed() >= DISK_HANGS_AFTER
    }
}

/// Watches the disk of this leader, chooses and checks its successor, and hands over.
pub(crate) struct Handover {
    core: Arc<Core>,
    poll: Arc<MemberPoll>,
    /// Time of the last attempt to hand over because the disk was full. Locked during an attempt.
    last_attempt: Mutex<Option<Instant>>,
}

impl Handover {
    pub(super) fn new(core: Arc<Core>, poll: Arc<MemberPoll>) -> Self {
        Self { core, poll, last_attempt: Mutex::default() }
    }

    /// Hands over leadership when the disk of this node hangs while that of another member works. Runs until aborted.
    pub(super) async fn run(self: Arc<Self>) {
        let mut durable = DurableLog { next: 0, since: Instant::now() };
        loop {
            sleep(DISK_INTERVAL).await;
            let log = self.core.store().log();
            let end = log.state().last.map_or(0, |last| last.index + 1);
            if durable.hangs(log.durable_next(), end) && self.core.is_leader() {
                self.hand_over_from_hanging_disk().await;
                sleep(ATTEMPT_INTERVAL).await;
            }
        }
    }

    async fn hand_over_from_hanging_disk(&self) {
        let own_end = self.core.store().log().durable_next();
        for (successor, durable_next) in self.other_voters().await {
            // If the disks of all members are slow, a new leader would be no better.
            if durable_next <= own_end || self.check_successor(successor).await.is_err() {
                continue;
            }
            tracing::warn!(target: LOG, "the disk of this leader stores nothing: node {successor} takes over");
            if let Err(error) = self.transfer_leader(successor).await {
                // Expected if Raft waits for the disk already, to store the vote for the successor.
                tracing::debug!(target: LOG, %error, "the successor is not known to lead");
            }
            return;
        }
        tracing::warn!(
            target: LOG,
            "the disk of this leader stores nothing, and no other node can take over: check the disks"
        );
    }

    /// Hands over to a member with free disk space, because the disk of this leader has none for a write.
    pub(super) async fn leave_to_another_leader(&self, refused: KvError) -> KvError {
        let has_space = |id| self.poll.members().check_space(once(id)).is_ok();
        let others = self.poll.members().others(self.core.id());
        if !others.iter().any(|member| member.is_reachable && has_space(member.id)) {
            return refused;
        }
        // Calls at the same time wait for one attempt.
        let mut last_attempt = self.last_attempt.lock().await;
        if !self.core.is_leader() {
            return self.core.not_leading();
        }
        // Otherwise, members whose disks are about equally full would hand over in turn.
        if last_attempt.is_some_and(|at| at.elapsed() < FULL_DISK_INTERVAL) {
            return refused;
        }
        *last_attempt = Some(Instant::now());
        for (successor, _) in self.other_voters().await {
            if self.transfer_leader(successor).await.is_ok() {
                tracing::warn!(target: LOG, "the disk of this node is full, so node {successor} leads now");
                return self.core.not_leading();
            }
        }
        refused
    }

    /// Makes another member the leader; returns when it leads.
    pub(crate) async fn transfer_leader(&self, to: u64) -> Result<(), KvError> {
        if self.core.elected() == Some(to) {
            return Ok(());
        }
        self.check_successor(to).await?;
        let failed = |why: &dyn std::fmt::Display| KvError::failed(format!("node {to} does not lead: {why}"));
        // Commit the writes in progress first, and let new ones wait for the next leader. If the transfer fails, a
        // node may be elected that lacks the last entries, and the outcome of these writes would be unknown.
        let _no_writes = timeout(WRITES_END_MAX, self.core.pause_writes()).await;
        self.core.raft().trigger().transfer_leader(to).await.map_err(|error| failed(&error))?;
        let wait = self.core.raft().wait(Some(TRANSFER_DEADLINE));
        let changed = wait.current_leader(to, "leadership was transferred").await;
        let late = format!(
            "it has not taken over within {} s; see `kvadmin cluster health`",
            TRANSFER_DEADLINE.as_secs()
        );
        changed.map(drop).map_err(|_| failed(&late))
    }

    /// Returns an error if member `id` could not take over at once: the cluster would have no leader in the
    /// meantime.
    pub(super) async fn check_successor(&self, id: u64) -> Result<(), KvError> {
        let metrics = self.core.metrics();
        let members = metrics.membership_config.membership();
        let invalid = |why: String| Err(KvError::invalid(why));
        let Some(member) = members.get_node(&id) else {
            return invalid(format!("there is no node {id} in this cluster"));
        };
        if metrics.current_leader != Some(self.core.id()) {
            // Only the leader can hand over leadership.
            let address = |id| Some((id, members.get_node(&id)?.addr.clone()));
            return Err(KvError::NotLeader { leader: metrics.current_leader.and_then(address) });
        }
        if !members.voter_ids().any(|voter| voter == id) {
            return invalid(format!("node {id} has no vote, and so cannot lead"));
        }
        self.poll.members().check_space(once(id))?;
        let report = match self.poll.ask(id, member.addr.clone()).await.report {
            Ok(report) => report,
            Err(why) => return invalid(format!("node {id} does not answer, and so cannot lead: {why}")),
        };
        let lacks = self.core.store().log().durable_next().saturating_sub(report.durable_next);
        if report.receives_snapshot {
            return invalid(format!("node {id} is receiving a transfer: wait until it has the data"));
        }
        if lacks > LACKS_MAX {
            return invalid(format!(
                "node {id} lacks the last {lacks} entries of the log: wait until it has them"
            ));
        }
        // A few entries may have many bytes.
        if says_behind(&report) && self.poll.stays_behind(id, member.addr.clone()).await {
            return invalid(format!("node {id} is behind: wait until it has caught up"));
        }
        Ok(())
    }

    /// If this node leads, hands leadership to one of the voters that answer.
    pub(super) async fn resign_leadership(&self) {
        if !self.core.is_leader() {
            return;
        }
        for (successor, _) in self.other_voters().await {
            match self.transfer_leader(successor).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::warn!(target: LOG, %error, "cannot transfer leadership to node {successor} before shutdown");
                }
            }
        }
    }

    /// Returns the other voters that answer, each with the index after its last durable entry. The one with the longest
    /// log comes first.
    async fn other_voters(&self) -> Vec<(u64, u64)> {
        let metrics = self.core.metrics();
        let members = metrics.membership_config.membership();
        let others = members.voter_ids().filter(|id| *id != self.core.id());
        let others = others.filter_map(|id| Some((id, members.get_node(&id)?.addr.clone())));
        let answers = join_all(others.map(|(id, addr)| self.poll.ask(id, addr))).await;
        let ends =
            answers.into_iter().filter_map(|answer| Some((answer.id, answer.report.ok()?.durable_next)));
        let mut ends: Vec<_> = ends.collect();
        ends.sort_by_key(|(_, durable_next)| Reverse(*durable_next));
        ends
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a hand-over from a disk that is only slow, or has nothing to store.
    #[tokio::test(start_paused = true)]
    async fn disk_hangs_if_entries_wait_and_none_gets_durable() {
        let mut durable = DurableLog { next: 0, since: Instant::now() };
        let after = async |time, next, end, durable: &mut DurableLog| {
            tokio::time::advance(time).await;
            durable.hangs(next, end)
        };
        assert!(!after(Duration::from_secs(9), 5, 9, &mut durable).await, "it has stored 5 entries");
        assert!(!after(DISK_HANGS_AFTER / 2, 5, 9, &mut durable).await);
        assert!(after(DISK_HANGS_AFTER / 2, 5, 20, &mut durable).await);
        assert!(!after(Duration::from_secs(9), 20, 20, &mut durable).await, "no entry waits");
        assert!(!after(DISK_HANGS_AFTER / 2, 20, 21, &mut durable).await);
    }
}
