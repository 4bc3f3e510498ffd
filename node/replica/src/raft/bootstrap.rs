//! The leader records the data directory of each member in the membership. The log entry with the first of
//! these records is the bootstrap of the cluster.
//!
//! ```text
//! all members answer, and none has data
//!     -> bootstrap_cluster(): records their directories
//!     -> open(), first call: waits until each of them has stored the bootstrap
//!     -> open(), second call: waits until each of them has stored that the bootstrap is committed
//!     -> client writes are accepted
//! afterwards: records further members that have caught up, gives them a vote, and records changed addresses
//! ```
//! The directory of a member is awaited until it is recorded.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::erased::{join_all, spawn};
use kv_vfs::planted_bug;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::admission::waits_for;
use super::cluster_version::ClusterVersion;
use super::core::Core;
use super::joint::JointChange;
use super::peer::{ReportedBy, peer_call};
use super::restored::DIFFERS;
use super::types::{RaftMembership, Step, StoredRaftMembership};
use crate::address::Address;
use crate::identity::{BootstrapPhase, Directory, RaftMember, Stage, new_bootstrap, unnumbered_bootstrap};

const LOG: &str = "kvnode::raft::bootstrap";

/// Time in which a member must answer a status request.
const ANSWER_DEADLINE: Duration = Duration::from_millis(500);
/// Maximum time in which a recorded member must store the bootstrap.
const OPENING_DEADLINE: Duration = Duration::from_secs(1);
/// Time that the first write waits for the bootstrap.
const FIRST_WRITE_DEADLINE: Duration = Duration::from_secs(8);
/// Time between two rounds of [`DirectoryRecorder::run`].
const INTERVAL: Duration = Duration::from_millis(250);
/// A member has caught up if its log reaches the position where the leader's log ended this many rounds ago.
const CAUGHT_UP_ROUNDS: usize = 8;
/// Number of rounds between two checks of all members for changed addresses.
const ADDRESS_ROUNDS: u32 = 8;

/// Answer of a member to a status request, as far as the bootstrap needs it.
#[derive(Clone, Debug)]
struct MemberStatus {
    /// Number of its data directory.
    directory: u64,
    /// True if the member knows that the bootstrap is committed, or holds writes from the oldest supported
    /// version, which had no bootstraps.
    holds_writes: bool,
    /// Index after its last durable log entry.
    durable_next: u64,
    /// Address in the member's own settings.
    address: String,
}

/// Gate in front of client writes, which opens when the cluster is bootstrapped.
pub(crate) struct Bootstrap {
    core: Arc<Core>,
    /// Held while the cluster is bootstrapped.
    lock: Mutex<()>,
}

impl Bootstrap {
    pub(super) fn new(core: Arc<Core>) -> Self {
        Self { core, lock: Mutex::default() }
    }

    /// Gate for [`Core::write`]. The first client write waits for the bootstrap.
    pub(crate) async fn gate(self: &Arc<Self>) -> Result<(), KvError> {
        self.core.admission().check_unclaimed().map_err(KvError::unavailable)?;
        self.open_for_writes().await
    }

    /// Returns the stage of the cluster with the membership in force.
    pub(crate) fn stage(&self) -> Stage {
        self.core.admission().stage(&self.core.admission().membership())
    }

    /// Returns once client writes may be replicated. Bootstraps the cluster if necessary. Returns at once if this
    /// node does not lead: then the write itself fails and names the leader.
    pub(super) async fn open_for_writes(self: &Arc<Self>) -> Result<(), KvError> {
        if self.is_open() {
            return Ok(());
        }
        // In a separate task: if the client cancels its request, the membership change must still be
        // completed.
        let bootstrap = self.clone();
        let opening = spawn(async move { bootstrap.bootstrap_and_open().await });
        opening.await.map_err(|error| KvError::unavailable(error.to_string()))?
    }

    /// Returns true if a write need not wait: the cluster accepts writes, or this node does not lead.
    fn is_open(&self) -> bool {
        matches!(self.stage(), Stage::Bootstrapped(BootstrapPhase::Open) | Stage::Unrecorded)
            || self.core.leading_term().is_none()
    }

    /// Calls [`Self::bootstrap_cluster`] and [`Self::open`] until client writes are accepted.
    async fn bootstrap_and_open(&self) -> Result<(), KvError> {
        let _guard = self.lock.lock().await;
        let until = Instant::now() + FIRST_WRITE_DEADLINE;
        loop {
            if self.is_open() {
                return Ok(());
            }
            let membership = self.core.admission().membership();
            let done = match self.core.admission().stage(&membership) {
                Stage::Bootstrapped(phase) => self.open(&membership, phase).await,
                _ => self.bootstrap_cluster(&membership).await,
            };
            match done {
                Ok(()) => {}
                Err(why) if Instant::now() >= until => return Err(KvError::unavailable(why)),
                // Try again: this node may just have become leader, or a member may just have started.
                Err(why) => {
                    tracing::debug!(target: LOG, why, "the cluster takes no writes yet");
                    sleep(INTERVAL).await;
                }
            }
        }
    }

    /// Bootstraps the cluster as soon as all members answer, or completes a bootstrap that has begun.
    async fn bootstrap_when_all_answer(self: &Arc<Self>, membership: &StoredRaftMembership, stage: Stage) {
        let members = membership.membership().nodes().count();
        if stage == Stage::Listed && self.answering().await.len() < members {
            return;
        }
        if let Err(why) = self.open_for_writes().await {
            tracing::debug!(target: LOG, %why, "the cluster is not bootstrapped yet");
        }
    }

    /// Bootstraps the cluster: records the directories of all members. A majority is not enough: its directories may
    /// have been emptied, while the member that does not answer still has the data.
    async fn bootstrap_cluster(&self, membership: &StoredRaftMembership) -> Result<(), String> {
        let mut first_members = BTreeMap::from([(self.core.id(), self.own_member_status().directory)]);
        let mut missing = Vec::new();
        for (id, answer) in self.member_statuses(ANSWER_DEADLINE).await {
            match answer {
                Ok(theirs) if theirs.holds_writes => {
                    return Err(format!("node {id} belongs to a cluster that holds data already"));
                }
                Ok(theirs) => {
                    first_members.insert(id, theirs.directory);
                }
                Err(why) => {
                    tracing::debug!(target: LOG, id, why, "not there for the bootstrap");
                    missing.push(id);
                }
            }
        }
        if let Some(why) = self.core.admission().reason_to_stop() {
            return Err(format!("another member holds data already and refuses this node: {why}"));
        }
        if !missing.is_empty() {
            return Err(waits_for(&missing));
        }
        let bootstrap = Some(new_bootstrap(self.core.cluster_id()));
        let record = |(id, member): (&u64, &RaftMember)| {
            let directory = first_members.get(id).map_or(Directory::Awaited, |number| Directory::Is(*number));
            (*id, RaftMember { directory, bootstrap, phase: BootstrapPhase::Begun, ..member.clone() })
        };
        let nodes = membership.membership().nodes().map(record).collect();
        let voters: BTreeSet<u64> = first_members.keys().copied().collect();
        tracing::info!(target: LOG, "bootstrapping the cluster with the directories of nodes {voters:?}");
        self.change(membership, vec![Step::SetNodes(nodes), Step::ReplaceAllVoters(voters)]).await
    }

    /// Makes the next step from the bootstrap to the first write. Before the first write, each recorded member
    /// must store the bootstrap, and also that the bootstrap is committed. Otherwise this member could follow a
    /// leader without the bootstrap. A member that does not confirm in time loses its vote until it has caught up.
    async fn open(&self, membership: &StoredRaftMembership, phase: BootstrapPhase) -> Result<(), String> {
        let membership_index = membership.log_id().as_ref().map(|at| at.index());
        let until = Instant::now() + OPENING_DEADLINE;
        let missing = loop {
            // A member confirms by its log: it has stored this membership, and knows that the bootstrap is
            // committed.
            let confirms = |theirs: &MemberStatus| {
                theirs.holds_writes && membership_index.is_none_or(|index| theirs.durable_next > index)
            };
            let answers = self.member_statuses(ANSWER_DEADLINE).await;
            let voters: BTreeSet<u64> = membership.membership().voter_ids().collect();
            let confirmed = answers.iter().filter(|(_, answer)| answer.as_ref().is_ok_and(confirms));
            let confirmed: BTreeSet<u64> = confirmed.map(|(id, _)| *id).chain([self.core.id()]).collect();
            let missing: BTreeSet<u64> = voters.difference(&confirmed).copied().collect();
            if planted_bug::is("bootstrap not confirmed before the first write") {
                break BTreeSet::new();
            }
            if missing.is_empty() || Instant::now() >= until {
                break missing;
            }
            sleep(INTERVAL / 10).await;
        };
        let members = membership.membership();
        if missing.is_empty() {
            let phase =
                if phase == BootstrapPhase::Begun { BootstrapPhase::Held } else { BootstrapPhase::Open };
            let advance = |(id, member): (&u64, &RaftMember)| (*id, RaftMember { phase, ..member.clone() });
            let nodes = members.nodes().map(advance).collect();
            return self.change(membership, vec![Step::SetNodes(nodes)]).await;
        }
        let remaining_voters = members.voter_ids().count() - missing.len();
        if 2 * remaining_voters <= members.nodes().count() {
            return Err(format!("nodes {missing:?} have not confirmed the bootstrap; start them"));
        }
        let await_again = |(id, member): (&u64, &RaftMember)| {
            (*id, RaftMember { directory: Directory::Awaited, ..member.clone() })
        };
        let awaited = members.nodes().filter(|(id, _)| missing.contains(*id)).map(await_again).collect();
        self.change(membership, vec![Step::SetNodes(awaited), Step::RemoveVoters(missing)]).await
    }

    /// Changes the membership, unless it has changed since `based_on`. Members that lose their vote stay as
    /// learners.
    async fn change(&self, based_on: &StoredRaftMembership, steps: Vec<Step>) -> Result<(), String> {
        let retain = true;
        self.core.change_membership(based_on, steps, retain).await
    }

    fn own_member_status(&self) -> MemberStatus {
        let own = self.core.admission().credentials();
        MemberStatus {
            directory: own.directory,
            holds_writes: own.cluster.holds_writes(),
            durable_next: self.core.store().log().durable_next(),
            address: self.core.address(),
        }
    }

    async fn member_status(&self, id: u64, deadline: Duration) -> Result<MemberStatus, String> {
        let connection = self.core.peers().control(id);
        let asked = connection.call(deadline, |peer, context, from| async move {
            let answer = peer.status(context, from).await?;
            // `call` returns the content of the answer without the credentials, so add them to the content.
            Ok(answer.map(|(credentials, report)| (credentials, (credentials, report))))
        });
        let (credentials, report) =
            timeout(deadline, asked).await.map_err(|_| "no answer in time")?.map_err(|e| e.to_string())?;
        // If the node holds other data than the cluster, its log must not count as caught up.
        let differs =
            report.problems.iter().any(|problem| problem.node == Some(id) && problem.kind == DIFFERS);
        Ok(MemberStatus {
            directory: credentials.directory,
            holds_writes: credentials.cluster.holds_writes(),
            durable_next: if differs { 0 } else { report.durable_next },
            address: report.address,
        })
    }

    /// Returns the members that answer and are accepted, this node included.
    pub(super) async fn answering(&self) -> BTreeSet<u64> {
        let answers = self.member_statuses(ANSWER_DEADLINE).await.into_iter();
        let others = answers.filter(|(_, answer)| answer.is_ok()).map(|(id, _)| id);
        others.chain([self.core.id()]).collect()
    }

    /// Asks all other members for their introduction. The result is an error for each member that does not
    /// answer, is refused, or refuses this node.
    async fn member_statuses(&self, deadline: Duration) -> Vec<(u64, Result<MemberStatus, String>)> {
        let membership = self.core.admission().membership();
        let others = membership.membership().nodes().filter(|(id, _)| **id != self.core.id());
        let asked = others.map(|(id, _)| async move { (*id, self.member_status(*id, deadline).await) });
        join_all(asked).await
    }
}

/// Job of the leader that records directories and addresses in the membership.
pub(crate) struct DirectoryRecorder {
    core: Arc<Core>,
    bootstrap: Arc<Bootstrap>,
    version: Arc<ClusterVersion>,
}

impl DirectoryRecorder {
    pub(super) fn new(core: Arc<Core>, bootstrap: Arc<Bootstrap>, version: Arc<ClusterVersion>) -> Self {
        Self { core, bootstrap, version }
    }

    /// While this node leads, records the directories of awaited members that have caught up, and changed
    /// addresses. Runs until aborted.
    pub(super) async fn run(self: Arc<Self>) {
        // Ends of this node's log in the last rounds, oldest first.
        let mut log_ends = VecDeque::<u64>::new();
        for round in 0..u32::MAX {
            sleep(INTERVAL).await;
            let membership = self.core.admission().membership();
            let stage = self.core.admission().stage(&membership);
            if round % ADDRESS_ROUNDS == 0 && self.core.leading_term().is_none() {
                self.tell_address(&membership).await;
            }
            if self.core.leading_term().is_none() {
                continue;
            }
            if !matches!(stage, Stage::Bootstrapped(BootstrapPhase::Open) | Stage::Unrecorded) {
                self.bootstrap.bootstrap_when_all_answer(&membership, stage).await;
                continue;
            }
            let members = || membership.membership().nodes();
            let is_changing = membership.membership().get_joint_config().len() > 1;
            if is_changing {
                // A previous leader has started a membership change, and openraft does not complete it.
                if let Err(why) = self.bootstrap.change(&membership, vec![JointChange::completion()]).await {
                    tracing::debug!(target: LOG, why, "a change of the membership was not completed");
                }
                continue;
            }
            let replaced = half_removed_members(membership.membership());
            if !replaced.is_empty() {
                tracing::info!(target: LOG, "nodes {replaced:?} were replaced, and are no longer members");
                if let Err(why) = self.bootstrap.change(&membership, vec![Step::RemoveNodes(replaced)]).await
                {
                    tracing::debug!(target: LOG, why, "a replaced member was not removed");
                }
                continue;
            }
            let members_with_copies = self.core.admission().members_with_copies();
            let is_complete = members_with_copies.is_empty()
                && members().all(|(_, member)| matches!(member.directory, Directory::Is(_)));
            // If all directories are recorded, or this node is alone, nothing is urgent. Then only every
            // `ADDRESS_ROUNDS`-th round looks for changed addresses.
            if (is_complete || members().count() == 1) && round % ADDRESS_ROUNDS != 0 {
                log_ends.clear();
                continue;
            }
            // Compare with the end of the log some rounds ago: under load, a follower never has the newest
            // entry. No member has caught up in the first round, because no log reaches `u64::MAX`.
            let earlier_end = log_ends.front().copied().unwrap_or(u64::MAX);
            log_ends.push_back(self.core.store().log().durable_next());
            if log_ends.len() > CAUGHT_UP_ROUNDS {
                log_ends.pop_front();
            }
            let answers = if members().count() == 1 {
                Vec::new()
            } else {
                self.bootstrap.member_statuses(ANSWER_DEADLINE).await
            };
            let steps_to_await_copy = members_with_copies
                .into_iter()
                .find_map(|id| self.steps_to_await_copy(id, &membership, &answers));
            let steps = steps_to_await_copy
                .or_else(|| self.next_automatic_change(&membership, stage, &answers, earlier_end));
            let Some(steps) = steps else { continue };
            if let Err(why) = self.bootstrap.change(&membership, steps).await {
                tracing::debug!(target: LOG, why, "the membership was not changed");
            }
        }
    }

    /// If the membership contains an old address of this node, sends the new one to the leader: the leader
    /// cannot reach this node to ask. If no leader is known, sends it to all members: one of them may lead or
    /// become a candidate.
    async fn tell_address(&self, membership: &StoredRaftMembership) {
        let own = self.core.address();
        let members = || membership.membership().nodes();
        let is_recorded = members().any(|(id, member)| *id == self.core.id() && member.addr == own);
        let recipients: BTreeSet<u64> = match self.core.quorum().ok() {
            Some(_) if is_recorded => return,
            Some(leader) => [leader].into(),
            None => members()
                .map(|(id, _)| *id)
                .chain(self.core.peers().addresses.reported().into_keys())
                .collect(),
        };
        join_all(recipients.into_iter().map(|id| self.send_address(id))).await;
    }

    /// Sends the address of this node to another member. Returns false if the member has not taken it.
    pub(crate) async fn send_address(&self, member: u64) -> bool {
        let own = self.core.address();
        if own.is_empty() || member == self.core.id() {
            return true;
        }
        let sent = self.core.peers().control(member).call(ANSWER_DEADLINE, peer_call!(moved(own))).await;
        if let Err(error) = &sent {
            tracing::debug!(target: LOG, %error, "node {member} has not taken the address of this node");
        }
        sent.is_ok()
    }

    /// Remembers the address that a member reports for itself. A leader also records it in the membership.
    pub(super) async fn record_address(&self, id: u64, address: String) -> Result<(), String> {
        address.parse::<Address>().map_err(|error| error.to_string())?;
        self.core.peers().addresses.add(id, address.clone(), ReportedBy::Itself);
        let membership = self.core.admission().membership();
        let members = membership.membership();
        let Some(member) = members.get_node(&id).filter(|member| member.addr != address) else {
            return Ok(());
        };
        if self.core.leading_term().is_none() {
            return Ok(());
        }
        if members.nodes().any(|(other, member)| *other != id && member.addr == address) {
            return Err(format!("{address} is the address of another member"));
        }
        tracing::info!(target: LOG, "node {id} has moved from {} to {address}", member.addr);
        let moved = RaftMember { addr: address, ..member.clone() };
        self.bootstrap.change(&membership, vec![Step::SetNodes([(id, moved)].into())]).await
    }

    /// Returns the steps that remove the recorded directory of member `id`, which runs with a copy of this
    /// directory. The copy can then be recorded when it has caught up. `None` if no majority of the other
    /// voters answers: only they know the entries that the copy lacks.
    fn steps_to_await_copy(
        &self,
        id: u64,
        membership: &StoredRaftMembership,
        answers: &[(u64, Result<MemberStatus, String>)],
    ) -> Option<Vec<Step>> {
        let members = membership.membership();
        let answered =
            |id: &u64| *id == self.core.id() || answers.iter().any(|(other, a)| other == id && a.is_ok());
        let others: Vec<u64> = members.voter_ids().filter(|voter| *voter != id).collect();
        // If node `id` itself has answered, its recorded directory is still in use, on another machine.
        if answered(&id) || 2 * others.iter().filter(|id| answered(id)).count() <= others.len() {
            return None;
        }
        tracing::info!(
            target: LOG,
            "node {id} runs with a copy of its data directory: it gets its vote back when it has \
             caught up"
        );
        let member = members.get_node(&id)?;
        let awaited = RaftMember { directory: Directory::Awaited, ..member.clone() };
        Some(vec![Step::SetNodes([(id, awaited)].into()), Step::RemoveVoters([id].into())])
    }

    /// Returns the steps of the next automatic membership change, if one is due. A member has caught up if
    /// its log reaches `earlier_end`.
    fn next_automatic_change(
        &self,
        membership: &StoredRaftMembership,
        stage: Stage,
        answers: &[(u64, Result<MemberStatus, String>)],
        earlier_end: u64,
    ) -> Option<Vec<Step>> {
        let members = membership.membership();
        let own = self.bootstrap.own_member_status();
        let admitted = answers.iter().filter_map(|(id, answer)| Some((*id, answer.as_ref().ok()?)));
        let known: BTreeMap<u64, &MemberStatus> = admitted.chain([(self.core.id(), &own)]).collect();
        if stage == Stage::Unrecorded {
            // Record all members that answer: they hold entries, otherwise they would have been refused. The
            // others stay unrecorded.
            let bootstrap = Some(unnumbered_bootstrap(self.core.cluster_id()));
            let record = |(id, member): (&u64, &RaftMember)| {
                let directory =
                    known.get(id).map_or(member.directory, |theirs| Directory::Is(theirs.directory));
                (*id, RaftMember { directory, bootstrap, phase: BootstrapPhase::Open, ..member.clone() })
            };
            return Some(vec![Step::SetNodes(members.nodes().map(record).collect())]);
        }
        let voters: BTreeSet<u64> = members.voter_ids().collect();
        let is_alone = members.nodes().count() == 1;
        for (id, theirs) in known {
            let member = members.get_node(&id)?;
            let set_node = |member: RaftMember| Step::SetNodes([(id, member)].into());
            let has_caught_up = theirs.holds_writes && theirs.durable_next >= earlier_end;
            let is_recorded = matches!(member.directory, Directory::Is(_));
            let directory = Directory::Is(theirs.directory);
            if !is_recorded && !is_alone && has_caught_up && self.version.may_vote(id) {
                tracing::info!(target: LOG, "node {id} has caught up: its data directory is recorded");
                let mut steps = vec![set_node(RaftMember { directory, ..member.clone() })];
                if !voters.contains(&id) && !member.learner {
                    steps.push(Step::AddVoterIds([id].into()));
                }
                return Some(steps);
            }
            if is_recorded && is_alone && member.directory != directory {
                // A single node that runs with a copy of its directory: no other node has newer data.
                return Some(vec![set_node(RaftMember { directory, ..member.clone() })]);
            }
            if !theirs.address.is_empty() && theirs.address != member.addr {
                tracing::info!(target: LOG, "node {id} has moved from {} to {}", member.addr, theirs.address);
                return Some(vec![set_node(RaftMember { addr: theirs.address.clone(), ..member.clone() })]);
            }
        }
        None
    }
}

/// Returns the members that have a recorded directory, but neither a vote nor the role of a learner. They remain
/// if a leader stops while it removes or replaces them.
fn half_removed_members(membership: &RaftMembership) -> BTreeSet<u64> {
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let should_vote = membership
        .nodes()
        .filter(|(_, member)| matches!(member.directory, Directory::Is(_)) && !member.learner);
    should_vote.map(|(id, _)| *id).filter(|id| !voters.contains(id)).collect()
}

#[cfg(test)]
mod tests {
    use openraft::Membership;

    use super::*;

    /// Catches: a replaced node that gets the log forever, because the leader died in the middle of
    /// replacing it.
    #[test]
    fn a_member_with_a_recorded_directory_but_no_vote_is_removed() {
        let directories = [Directory::Is(10), Directory::Is(20), Directory::Awaited];
        let member = |directory| RaftMember { directory, ..RaftMember::default() };
        let nodes: BTreeMap<u64, RaftMember> = (1..).zip(directories.map(member)).collect();
        // During a change of the voters, there are two sets of them: the old one and the new one.
        let removed = |voters: Vec<BTreeSet<u64>>| {
            half_removed_members(&Membership::new(voters, nodes.clone()).unwrap())
        };
        assert_eq!(removed(vec![[1].into()]), [2].into());
        assert_eq!(removed(vec![[1, 2].into(), [1].into()]), [].into(), "the change is under way");
    }
}
