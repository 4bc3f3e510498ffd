//! Membership changes that an operator or a joining node requests.
//!
//! [`CurrentMembership::plan`] decides whether a change is allowed, and by which steps it is made.
//! [`bootstrap`](super::bootstrap) makes the automatic changes, such as giving a vote to a node that has caught up.
//!
//! `RaftMember` is a member as the log records it, `Member` is a member as clients see it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_api::KvError;
use kv_api::erased::join_all;
use kv_api::members::{Member, MemberChange, MemberRole, MembersChange};
use kv_vfs::planted_bug;

use super::bootstrap::Bootstrap;
use super::cluster_version::ClusterVersion;
use super::core::Core;
use super::handover::Handover;
use super::types::{RaftMembership, Step, client_view};
use crate::address::Address;
use crate::identity::{BootstrapPhase, Directory, RaftMember, Stage, new_bootstrap};
use crate::members::MemberPoll;

const LOG: &str = "kvnode::raft::membership";

/// Maximum length of the address of a member; a host name has at most 253 bytes. Each flush records all addresses, and
/// the store stops if they exceed the length of a change-set.
const ADDRESS_BYTES_MAX: usize = 300;

/// Input of the decision about a membership change.
struct CurrentMembership<'a> {
    members: &'a RaftMembership,
    /// Number of this node, which leads.
    own: u64,
    /// Number of the data directory of this node.
    own_directory: u64,
    cluster_id: [u8; 16],
    /// Members that answer, this one included.
    answering: BTreeSet<u64>,
    /// Voters that confirm no new entry for now, because they are behind or refuse entries.
    behind: BTreeSet<u64>,
}

/// Steps of a change. Without steps, nothing is left to do.
#[derive(Debug, Default)]
struct Plan {
    steps: Vec<Step>,
    /// True if members that lose their vote stay as learners; false if they are removed.
    retain: bool,
    /// Members after the change.
    after: Vec<Member>,
}

impl CurrentMembership<'_> {
    fn plan(&self, change: &MemberChange) -> Result<Plan, KvError> {
        match change {
            MemberChange::Add { id, addr, learner } => self.add(*id, addr, *learner),
            MemberChange::Promote { id } => self.promote(*id),
            MemberChange::Demote { id } => self.demote(*id),
            MemberChange::Remove { id } => self.remove(*id),
            MemberChange::Replace { old, new, addr } => self.replace(*old, *new, addr),
            // `change` transfers leadership without a plan.
            MemberChange::TransferLeader { .. } => {
                Ok(Plan { after: client_view(self.members), ..Plan::default() })
            }
        }
    }

    fn add(&self, id: u64, addr: &str, learner: bool) -> Result<Plan, KvError> {
        self.check_address(id, addr)?;
        let mut after = client_view(self.members);
        after.retain(|member| member.id != id);
        let role = if learner { MemberRole::Learner } else { MemberRole::Voter };
        after.push(Member { id, addr: addr.into(), role });
        after.sort_by_key(|member| member.id);
        match self.members.get_node(&id) {
            // The joining node or an operator has repeated the request. If the node runs with another
            // directory than the recorded one, the other nodes refuse it, and tell it the reason.
            Some(member) if member.addr == addr && member.learner == learner => {
                return Ok(Plan { after, ..Plan::default() });
            }
            Some(member) if id == self.own || member.directory != Directory::Awaited => {
                return invalid(format!(
                    "node {id} is a member already, at {}: choose a number that is not in use; if its disk \
                     was lost, run kvadmin cluster replace-node {id} {id} {addr}",
                    member.addr
                ));
            }
            // A new member, or one that has not joined yet and gets another address or role.
            _ => {}
        }
        Ok(Plan { steps: vec![self.await_node(id, addr, learner)], retain: true, after })
    }

    /// Returns the step that adds a member whose data directory is not recorded yet.
    fn await_node(&self, id: u64, addr: &str, learner: bool) -> Step {
        let nodes = || self.members.nodes().map(|(_, member)| member);
        let new = RaftMember {
            addr: addr.into(),
            directory: Directory::Awaited,
            bootstrap: nodes().find_map(|member| member.bootstrap),
            phase: nodes().map(|member| member.phase).max().unwrap_or_default(),
            learner,
        };
        let mut changed = BTreeMap::from([(id, new)]);
        let alone = self.members.get_node(&self.own).filter(|_| nodes().count() == 1);
        if let Some(own) = alone
            && !planted_bug::is("node that ran alone grows without a bootstrap")
        {
            // A single node may have no bootstrap: it had no other directory to distinguish from its own. So
            // the cluster is bootstrapped when the second node is added.
            let bootstrap = Some(own.bootstrap.unwrap_or_else(|| new_bootstrap(self.cluster_id)));
            // Record the current directory: it may be a new copy of the recorded one, and the second node
            // would refuse the copy.
            let directory = Directory::Is(self.own_directory);
            changed.insert(self.own, RaftMember { directory, learner: false, ..own.clone() });
            for member in changed.values_mut() {
                (member.bootstrap, member.phase) = (bootstrap, BootstrapPhase::Open);
            }
        }
        Step::SetNodes(changed)
    }

    fn promote(&self, id: u64) -> Result<Plan, KvError> {
        let member = self.member(id)?;
        let after = with_role(self.members, id, MemberRole::Voter);
        if !member.learner {
            return Ok(Plan { after, ..Plan::default() });
        }
        if !self.answering.contains(&id) {
            return invalid(format!("node {id} does not answer: start it first"));
        }
        // When the node has caught up, `bootstrap` records its directory again, and gives the node a vote.
        let promoted = RaftMember { directory: Directory::Awaited, learner: false, ..member.clone() };
        Ok(Plan { steps: vec![Step::SetNodes([(id, promoted)].into())], retain: true, after })
    }

    fn demote(&self, id: u64) -> Result<Plan, KvError> {
        let member = self.member(id)?;
        let after = with_role(self.members, id, MemberRole::Learner);
        if member.learner {
            return Ok(Plan { after, ..Plan::default() });
        }
        let mut steps = vec![Step::SetNodes([(id, RaftMember { learner: true, ..member.clone() })].into())];
        if self.has_vote(id) {
            self.check_majorities_without(id)?;
            steps.push(Step::RemoveVoters([id].into()));
        }
        Ok(Plan { steps, retain: true, after })
    }

    fn remove(&self, id: u64) -> Result<Plan, KvError> {
        self.member(id)?;
        let mut after = client_view(self.members);
        after.retain(|member| member.id != id);
        let step = if self.has_vote(id) {
            self.check_majorities_without(id)?;
            Step::RemoveVoters([id].into())
        } else {
            Step::RemoveNodes([id].into())
        };
        Ok(Plan { steps: vec![step], retain: false, after })
    }

    fn replace(&self, old: u64, new: u64, addr: &str) -> Result<Plan, KvError> {
        let member = self.member(old)?;
        if new != old && self.members.get_node(&new).is_some() {
            return invalid(format!("node {new} is a member already: choose a number that is not in use"));
        }
        // Check the address as one of the old node, because the new node may take it over. The check also
        // refuses node number 0, so pass on the new number if it is 0.
        let owner = if new == 0 { new } else { old };
        self.check_address(owner, addr)?;
        let is_running =
            old == self.own || self.answering.contains(&old) && member.directory != Directory::Awaited;
        if is_running {
            return invalid(format!(
                "node {old} runs with the directory that the cluster knows: stop it first; or start a new \
                 node with another number and --join, and remove node {old} afterwards"
            ));
        }
        self.check_majorities_without(old)?;
        let add_new = self.await_node(new, addr, member.learner);
        let steps = match self.has_vote(old) {
            true => vec![add_new, Step::RemoveVoters([old].into())],
            false if new == old => vec![add_new],
            false => vec![add_new, Step::RemoveNodes([old].into())],
        };
        let mut after = client_view(self.members);
        after.retain(|member| member.id != old);
        let role = if member.learner { MemberRole::Learner } else { MemberRole::Voter };
        after.push(Member { id: new, addr: addr.into(), role });
        after.sort_by_key(|member| member.id);
        // If the number stays the same, the member stays as a learner until it has caught up.
        Ok(Plan { steps, retain: new == old, after })
    }

    fn member(&self, id: u64) -> Result<&RaftMember, KvError> {
        let ids = || self.members.nodes().map(|(id, _)| id.to_string()).collect::<Vec<_>>().join(", ");
        let unknown =
            || KvError::invalid(format!("there is no node {id} in this cluster; its members are {}", ids()));
        self.members.get_node(&id).ok_or_else(unknown)
    }

    fn has_vote(&self, id: u64) -> bool {
        self.members.voter_ids().any(|voter| voter == id)
    }

    /// Returns an error if the members cannot reach node `id` at this address, or node `id` cannot reach
    /// them.
    fn check_address(&self, id: u64, addr: &str) -> Result<(), KvError> {
        if addr.len() > ADDRESS_BYTES_MAX {
            return invalid(format!(
                "the address of node {id} has more than {ADDRESS_BYTES_MAX} bytes: give HOST:PORT"
            ));
        }
        let address: Address = addr.parse().map_err(|error| KvError::invalid(format!("{error}")))?;
        if id == 0 {
            return invalid("node numbers start at 1".into());
        }
        if address.is_wildcard() || address.port() == 0 {
            return invalid(format!(
                "{addr} is not HOST:PORT: other nodes need an address at which they reach node {id}"
            ));
        }
        let others = || self.members.nodes().filter(|(other, _)| **other != id);
        if let Some((other, _)) = others().find(|(_, member)| member.addr == addr) {
            return invalid(format!("{addr} is the address of node {other}"));
        }
        for (other, member) in others() {
            let Ok(known) = member.addr.parse::<Address>() else { continue };
            if address.is_loopback() && !known.is_loopback() {
                return invalid(format!(
                    "{addr} can be reached from its own machine only, and node {other} is at {known}: start \
                     node {id} with a --listen or --advertise address that the other nodes can reach"
                ));
            }
            if known.is_wildcard() || known.is_loopback() && !address.is_loopback() {
                return invalid(format!(
                    "the cluster knows node {other} as {known}, by which other machines cannot reach it: \
                     start it with --advertise HOST:PORT first"
                ));
            }
        }
        Ok(())
    }

    /// Returns an error if voter `id` cannot be removed now. Both a majority of the current voters and a
    /// majority of the remaining ones must accept the change.
    fn check_majorities_without(&self, id: u64) -> Result<(), KvError> {
        let voters: Vec<u64> = self.members.voter_ids().collect();
        let remaining: Vec<u64> = voters.iter().copied().filter(|voter| *voter != id).collect();
        if remaining.is_empty() {
            return invalid(format!("node {id} is the only one with a vote: without it there is no cluster"));
        }
        for group in [&remaining, &voters] {
            let silent: Vec<u64> = group.iter().copied().filter(|id| !self.answering.contains(id)).collect();
            if 2 * silent.len() >= group.len() {
                return Err(KvError::failed(format!(
                    "the change needs a majority of nodes {group:?}, and {silent:?} do not answer: start \
                     them, or remove or replace them first. If a majority is lost for good, see `kvadmin recover`"
                )));
            }
            // The change would stay half done, and all writes would wait for these members.
            let behind: Vec<u64> =
                group.iter().copied().filter(|id| self.behind.contains(id) && !silent.contains(id)).collect();
            if 2 * (silent.len() + behind.len()) >= group.len() {
                return Err(KvError::failed(format!(
                    "the change needs a majority of nodes {group:?}, and {behind:?} confirm no writes yet: wait until \
                     they have caught up. `kvadmin cluster health` shows why"
                )));
            }
        }
        Ok(())
    }
}

/// Returns the voters that cannot take the next entries of this leader.
async fn voters_behind(core: &Core, poll: &MemberPoll) -> BTreeSet<u64> {
    let voters = core.voters();
    let others = core.addresses().into_iter().filter(|(id, _)| *id != core.id() && voters.contains(id));
    let judge = |(id, addr)| async move {
        let is_behind = !core.peers().contacts.of(id).confirms_writes() || poll.stays_behind(id, addr).await;
        is_behind.then_some(id)
    };
    join_all(others.map(judge)).await.into_iter().flatten().collect()
}

fn invalid<T>(why: String) -> Result<T, KvError> {
    Err(KvError::invalid(why))
}

/// Returns the members for clients, as they are after member `id` has got this role.
fn with_role(members: &RaftMembership, id: u64, role: MemberRole) -> Vec<Member> {
    let mut after = client_view(members);
    after.iter_mut().filter(|member| member.id == id).for_each(|member| member.role = role);
    after
}

/// Changes the members, or only returns what would change.
pub(super) async fn change(
    core: &Core,
    bootstrap: &Arc<Bootstrap>,
    version: &ClusterVersion,
    poll: &MemberPoll,
    handover: &Handover,
    change: MemberChange,
    dry_run: bool,
) -> Result<MembersChange, KvError> {
    if let MemberChange::TransferLeader { id } = change {
        match dry_run {
            true => handover.check_successor(id).await?,
            false => handover.transfer_leader(id).await?,
        }
        return Ok(kv_api::report!(MembersChange { before: core.members(), after: core.members() }));
    }
    core.leading_term().ok_or_else(|| core.not_leading())?;
    if !dry_run {
        // The cluster must be bootstrapped first: until then, its members refuse nodes that were started with
        // another list of members.
        bootstrap.open_for_writes().await?;
    }
    let membership = core.admission().membership();
    let members = membership.membership();
    let is_changing = members.get_joint_config().len() > 1;
    if core.admission().stage(&membership) == Stage::Unrecorded || is_changing {
        // After an upgrade from the oldest supported version, the leader first records all directories.
        // Until then, every directory with any log entries may vote. A new member could then vote
        // although it has only a part of the log.
        let why = "another change of the members is in progress; try again in a moment";
        return Err(KvError::Unavailable(why.into()));
    }
    let (answering, behind) = tokio::join!(bootstrap.answering(), voters_behind(core, poll));
    let current = CurrentMembership {
        members,
        own: core.id(),
        own_directory: core.admission().credentials().directory,
        cluster_id: core.cluster_id(),
        answering,
        behind,
    };
    let plan = current.plan(&change)?;
    version.check_new_member(&change).await?;
    let done = kv_api::report!(MembersChange { before: client_view(members), after: plan.after });
    if dry_run || plan.steps.is_empty() {
        return Ok(done);
    }
    let keeps_own_vote =
        done.after.iter().any(|member| member.id == core.id() && member.role == MemberRole::Voter);
    if !keeps_own_vote {
        // A leader without a vote could not complete the change. So hand over leadership, and let the
        // client repeat the request at the next leader.
        handover.resign_leadership().await;
        return Err(core.not_leading());
    }
    tracing::info!(target: LOG, "changing the members: {change:?}");
    core.change_membership(&membership, plan.steps, plan.retain).await.map_err(KvError::unavailable)?;
    Ok(done)
}

#[cfg(test)]
#[path = "membership_tests.rs"]
mod tests;
