//! Checks of this node against the data directories that the cluster has recorded, and the problems
//! reported to operators. They decide whether this node may be a candidate, and keep running.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv_api::admin::Problem;
use openraft::raft::VoteRequest;
use tokio::time::{Instant, sleep};

use super::admission::waits_for;
use super::cluster_version::ClusterVersion;
use super::core::Core;
use super::health::problem_of;
use super::restored::{DIFFERS, Difference};
use super::types::{RaftVote, log_id, position};
use crate::identity::{BootstrapPhase, ClusterState, Directory, MessageRefusal, Stage};
use crate::members::state::{Members, command};

const LOG: &str = "kvnode::raft::directories";

/// Time between two checks of the recorded directories.
const DIRECTORIES_INTERVAL: Duration = Duration::from_millis(200);
/// Number of times that a member must return to its previous address before this is reported. A member that
/// was moved and moved back returns once.
const RETURNS_MIN: u32 = 2;
/// Time after which a return to the previous address is forgotten.
const RETURN_AGE_MAX: Duration = Duration::from_secs(60);

/// Time for which a node must refuse a leader without a majority before it reports this. Normally, the next
/// election ends it.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// Minimum number of terms that a moved directory skips. No cluster elects so many leaders between the first
/// copy and its last entry, so the entries of the restored cluster have higher terms than all lost ones. A
/// random number is added, in case that the same copies are restored twice.
const TERMS_SKIPPED_MIN: u64 = 1 << 20;

/// Changes of the recorded addresses, by member.
///
/// Two machines with the same node number and the same directory number, such as a clone and its original,
/// report their addresses in turn. The leader records each of them.
#[derive(Default)]
struct AddressChanges(BTreeMap<u64, AddressChange>);

/// Last change of a member's address.
struct AddressChange {
    address: String,
    previous: String,
    /// Number of returns to the previous address.
    returns: u32,
    last_return: Instant,
}

impl AddressChanges {
    /// Compares the addresses with those of the last call. Returns the members whose address goes back and
    /// forth, each with its two addresses.
    fn update(&mut self, addresses: Vec<(u64, String)>) -> Vec<(u64, [String; 2])> {
        self.0.retain(|id, _| addresses.iter().any(|(member, _)| member == id));
        let mut alternating = Vec::new();
        for (id, address) in addresses {
            let change = self.0.entry(id).or_insert_with(|| AddressChange {
                address: address.clone(),
                previous: address.clone(),
                returns: 0,
                last_return: Instant::now(),
            });
            if change.last_return.elapsed() > RETURN_AGE_MAX {
                change.returns = 0;
            }
            if address != change.address {
                if address == change.previous {
                    change.returns += 1;
                    change.last_return = Instant::now();
                }
                change.previous = std::mem::replace(&mut change.address, address);
            }
            if change.returns >= RETURNS_MIN {
                let mut both = [change.address.clone(), change.previous.clone()];
                both.sort();
                alternating.push((id, both));
            }
        }
        alternating
    }
}

/// Checks of the data directory of this node against the records of the cluster.
pub(crate) struct Directories {
    core: Arc<Core>,
    members: Arc<Members>,
    version: Arc<ClusterVersion>,
    /// True until this node has skipped the terms that a moved directory must not use again.
    is_moved: AtomicBool,
}

impl Directories {
    pub(super) fn new(
        core: Arc<Core>,
        members: Arc<Members>,
        version: Arc<ClusterVersion>,
        is_moved: bool,
    ) -> Self {
        Self { core, members, version, is_moved: is_moved.into() }
    }

    /// Compares the members in the settings with those in the data directory. Returns an error if the node
    /// must not start with these settings.
    pub(super) fn check_settings(&self, given: &BTreeMap<u64, String>, joins: bool) -> Result<(), String> {
        let known: Vec<u64> = self.core.addresses().into_iter().map(|(id, _)| id).collect();
        let given: Vec<u64> = given.keys().copied().collect();
        if known == [self.core.id()] && given.len() > 1 {
            return Err(format!(
                "the data directory is that of a node that ran alone, and cannot become one of nodes \
                 {given:?}: start it without --initial-cluster, and the others with --join {}; or use an \
                 empty --data-dir",
                self.core.address()
            ));
        }
        let members = self.core.admission().membership();
        if joins
            && known == [self.core.id()]
            && members.membership().nodes().all(|(_, own)| own.bootstrap.is_none())
        {
            return Err("the data directory is that of a node that ran alone, and cannot join another \
                        cluster: start it without --join, or with an empty --data-dir"
                .into());
        }
        if given.len() > 1 && given != known {
            tracing::warn!(
                target: LOG,
                "--initial-cluster names nodes {given:?}, the cluster has {known:?}: on an existing \
                 directory only the addresses in it count; members change by kvadmin cluster add-node, \
                 remove-node and replace-node"
            );
        }
        Ok(())
    }

    /// Returns true if the cluster knows this data directory by its number, and the directory no longer counts as
    /// moved.
    pub(super) fn is_settled(&self) -> bool {
        !self.core.admission().runs_with_copy() && !self.is_moved.load(Ordering::Relaxed)
    }

    /// Waits until this node must stop because the cluster refuses it or its data directory.
    pub(super) async fn dismissed(&self, join_refused: impl Future<Output = String>) -> String {
        let (id, address) = (self.core.id(), self.core.address());
        let why = tokio::select! {
            why = self.core.admission().dismissed() => why,
            () = self.core.comparison().must_stop() => return self.difference_message(),
            why = join_refused => return why,
        };
        match why {
            MessageRefusal::NotAMember => format!(
                "node {id} is not a member of the cluster: it was removed or replaced, or never was one. To \
                 take it in again, start it with an empty --data-dir and --join HOST:PORT; if that was not \
                 meant, check --node-id and --initial-cluster"
            ),
            MessageRefusal::OtherBootstrap => format!(
                "the data directory belongs to another cluster, or another bootstrap of this one, than the \
                 others: start it alone elsewhere to read it, or empty it to join the others as node {id}"
            ),
            MessageRefusal::Contradicts => format!(
                "the log of node {id} is from before the first write to the cluster, which was bootstrapped \
                 without it; there is no data in it: empty the data directory, and start the node again, \
                 with --join HOST:PORT of another node if it was started alone"
            ),
            _ if let Some(by) = self.core.admission().refused_by_stranger() => {
                let known = self.core.addresses().into_iter().find(|(other, _)| *other == by);
                let at = known.map(|(_, address)| format!(" at {address}")).unwrap_or_default();
                format!(
                    "node {id} has another data directory than the cluster knows, says node {by}{at}. If \
                     that is the address of another cluster, correct it in the flags of this node. If the \
                     data directory of node {id} was emptied or another disk is mounted, mount the right \
                     one; or start the node again after: {}",
                    self.replace_command(id, &address)
                )
            }
            _ => format!(
                "node {id} has another data directory than the cluster knows: it was emptied, or another \
                 disk is mounted. Mount the right one; or start the node again after: {}",
                self.replace_command(id, &address)
            ),
        }
    }

    /// Lets the node become a candidate, except while it runs with a directory that is not recorded, or has yet to skip
    /// terms. Also reports problems with directories. `lease` is the duration of a leader's lease. Runs until aborted.
    pub(super) async fn run(self: Arc<Self>, lease: Duration) {
        let mut address_changes = AddressChanges::default();
        let began = Instant::now();
        let is_sole_voter = || self.core.voters() == [self.core.id()];
        // A joining node may be the sole voter of an old membership that it replays.
        let began_as_sole_voter = is_sole_voter();
        loop {
            let is_unrecorded = self.core.admission().runs_with_copy() || self.core.admission().is_awaited();
            let is_eligible = !is_unrecorded || began_as_sole_voter && is_sole_voter();
            // At the start, openraft renews the lease of the last leader, and would refuse to skip terms. In this time,
            // a leader that still runs makes itself known.
            if is_eligible && began.elapsed() > lease {
                self.skip_terms_if_moved().await;
            }
            let may_be_candidate = is_eligible && !self.is_moved.load(Ordering::Relaxed);
            let switches = self.core.raft().runtime_config();
            // Each call wakes the core.
            if switches.is_elect_enabled() != may_be_candidate {
                switches.elect(may_be_candidate);
            }
            self.core.health().set_problems("directories", self.problems());
            // Only the leader: another node may be replaying old changes from the log.
            let addresses = if self.core.is_leader() { self.core.addresses() } else { Vec::new() };
            let cloned = address_changes.update(addresses).into_iter().map(cloned_member);
            self.core.health().set_problems("addresses", cloned.collect());
            sleep(DIRECTORIES_INTERVAL).await;
        }
    }

    /// Returns the command that makes the others accept an empty directory for this member.
    fn replace_command(&self, id: u64, address: &str) -> String {
        let others = self.core.addresses().into_iter().filter(|(other, _)| *other != id);
        command(&format!("cluster replace-node {id} {id} {address}"), others.map(|(_, address)| address))
    }

    /// Returns the problems with data directories: refused nodes, a copy on this node, a change in progress,
    /// and members without a vote yet.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let mut problems = self.problems_by_own_records();
        if self.core.catch_up().behind().is_some() {
            // Until it has caught up, the records of this node are outdated or missing. So it judges only itself.
            let id = self.core.id();
            problems.retain(|problem| problem.node == Some(id));
            let stage = self.core.admission().stage(&self.core.admission().membership());
            if !matches!(stage, Stage::Bootstrapped(BootstrapPhase::Open) | Stage::Unrecorded) {
                let message = format!("node {id} has no vote yet: it is catching up");
                problems.push(problem_of(id, "joining", message).vouched());
            }
        }
        problems
    }

    /// Returns the problem of this node if the members refuse it, because it is none of them. It then stops soon.
    pub(crate) fn removal(&self) -> Option<Problem> {
        let id = self.core.id();
        (self.core.admission().reason_to_stop() == Some(MessageRefusal::NotAMember)).then(|| {
            problem_of(id, "stranger", format!("node {id} is no longer in the cluster: ask another node"))
                .vouched()
        })
    }

    fn problems_by_own_records(&self) -> Vec<Problem> {
        let addresses: BTreeMap<u64, String> = self.core.addresses().into_iter().collect();
        let refused = self.core.admission().refused().into_iter().map(|(id, why)| {
            let address = addresses.get(&id).map_or("HOST:PORT", String::as_str);
            let command = (why == MessageRefusal::Replaced).then(|| self.replace_command(id, address));
            let kind = if command.is_some() { "replaced" } else { "stranger" };
            problem_of(id, kind, format!("node {id} is refused: {why}")).with_command(command).vouched()
        });
        let own_copy = self.core.admission().runs_with_copy().then(|| {
            let id = self.core.id();
            let message = format!(
                "node {id} runs with a new directory or a copy, and has no vote until it has caught up; if you \
                 moved the directory after a clean stop, and the original has not run since, start once with --moved"
            );
            problem_of(id, "copy", message).vouched()
        });
        let membership = self.core.admission().membership();
        let change_in_progress = match self.core.admission().stage(&membership) {
            // During a change, each decision needs a majority of the old voters and a majority of the new
            // voters.
            Stage::Bootstrapped(BootstrapPhase::Open) | Stage::Unrecorded => {
                match membership.membership().get_joint_config().as_slice() {
                    [old, .., new] => Some(format!(
                        "a change of the members is in progress: it needs a majority of nodes {:?} and one \
                         of nodes {:?}",
                        Vec::from_iter(old),
                        Vec::from_iter(new)
                    )),
                    _ => None,
                }
            }
            // A replaced node has the same records as one of a new cluster, and only a leader tells them apart.
            Stage::Listed if self.core.catch_up().check().is_err() => Some(format!(
                "node {} has a new data directory, and waits for the other nodes",
                self.core.id()
            )),
            _ => Some(self.core.admission().check_founded().err().unwrap_or_else(|| waits_for(&[]))),
        };
        let of_cluster = |message| Problem::new(None, "joining", message).vouched();
        let view = self.core.admission().view();
        // In a single-node cluster, the directory of the only node may stay awaited. That is no problem.
        let is_bootstrapped =
            view.directories.len() > 1 && matches!(view.credentials.cluster, ClusterState::Bootstrapped(_));
        let awaited =
            view.directories.iter().filter(|(_, known)| is_bootstrapped && **known == Directory::Awaited);
        let without_vote = awaited.map(|(&id, _)| {
            problem_of(id, "joining", format!("node {id} has no vote yet: {}", self.joining_progress(id)))
                .vouched()
        });
        let own = self.difference_problem().into_iter().chain(own_copy);
        refused.chain(own).chain(change_in_progress.map(of_cluster)).chain(without_vote).collect()
    }

    /// Describes how far a member without a vote has caught up.
    fn joining_progress(&self, id: u64) -> String {
        if let Some(why) = self.version.why_no_vote(id) {
            return why;
        }
        if let Some(progress) = self.core.peers().contacts.of(id).transfer() {
            return progress.to_string();
        }
        match self.members.durable_next(id) {
            Some(their_end) => {
                let own_end = self.core.store().log().durable_next();
                format!("it has the log up to entry {their_end} of {own_end}")
            }
            None if id == self.core.id() => "it is catching up".into(),
            None => "it has not been started, or does not answer".into(),
        }
    }

    /// Returns the problem of a node that holds other data than the cluster, or than a leader without a
    /// majority.
    fn difference_problem(&self) -> Option<Problem> {
        let Difference { leader, since, confirmed, .. } = self.core.comparison().difference()?;
        let id = self.core.id();
        let (message, command) = match confirmed {
            Some(_) => (
                format!(
                    "node {id} holds other data than the cluster: keep a copy of its directory, empty it, \
                     and run replace-node"
                ),
                Some(self.replace_command(id, &self.core.address())),
            ),
            None if since.elapsed() < REPORT_AFTER => return None,
            None => (
                format!(
                    "nodes {id} and {leader} hold different data, and no majority agrees with one of them: \
                     start the other nodes; if they are lost, see `kvadmin recover`"
                ),
                None,
            ),
        };
        Some(problem_of(id, DIFFERS, message).with_command(command).vouched())
    }

    /// Returns the last message of a node that holds other data than the cluster.
    fn difference_message(&self) -> String {
        let id = self.core.id();
        format!(
            "node {id} holds other data than the cluster: its directory was restored from a copy, or it ran \
             without the others. Nothing was changed. Keep a copy of the data directory if you may need that \
             data, empty the directory, and start the node again after: {}",
            self.replace_command(id, &self.core.address())
        )
    }

    /// Skips many terms if the data directory was moved and no leader is known: see [`restored`](super::restored).
    async fn skip_terms_if_moved(&self) {
        if !self.is_moved.load(Ordering::Relaxed) {
            return;
        }
        let own_vote = self.core.metrics().vote;
        let term = own_vote.leader_id.term + TERMS_SKIPPED_MIN + u64::from(rand::random::<u32>());
        let log = self.core.store().log().state();
        // As if this node had been a candidate in that term. While a leader is known, openraft refuses the
        // vote, and the terms of that leader are new already.
        let last = log.last.max(log.purged).map(log_id);
        let request = VoteRequest::new(RaftVote::new(term, self.core.id()), last);
        match self.core.raft().vote(request).await {
            Ok(answer) => {
                tracing::debug!(target: LOG, term, answer.vote_granted, "the data directory was moved")
            }
            Err(error) => return tracing::debug!(target: LOG, %error, "stopped before terms were skipped"),
        }
        self.is_moved.store(false, Ordering::Relaxed);
    }

    /// Returns the membership in force on this node, and its data directory.
    pub(super) fn observed(&self) -> Observed {
        let stored = self.core.admission().membership();
        let members = stored.membership();
        let recorded = |directory| match directory {
            Directory::Is(number) => Some(number),
            Directory::Awaited | Directory::Unrecorded => None,
        };
        Observed {
            own: self.core.admission().credentials().directory,
            bootstrap: members
                .nodes()
                .find_map(|(_, member)| member.bootstrap)
                .map(|bootstrap| bootstrap.number),
            at: stored.log_id().as_ref().map(position).map(|at| (at.term, at.index)),
            voters: members.get_joint_config().clone(),
            directories: members.nodes().map(|(id, member)| (*id, recorded(member.directory))).collect(),
        }
    }
}

/// Returns the problem of a member that reports two addresses in turn.
fn cloned_member((id, [one, other]): (u64, [String; 2])) -> Problem {
    let message = format!(
        "node {id} runs on two machines, at {one} and {other}: one of them is a clone. Stop the clone at \
         once, because both could vote. To use it as a further node, empty its data directory, and start \
         it with a --node-id of its own and --join"
    );
    problem_of(id, "cloned", message).vouched()
}

/// Membership in force on a node, and the node's own data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// Number of this node's own directory.
    pub own: u64,
    /// Number of the cluster's bootstrap; `None` until the cluster is bootstrapped.
    pub bootstrap: Option<u64>,
    /// Term and index of the membership in force.
    pub at: Option<(u64, u64)>,
    /// Sets of voters. A decision needs a majority of each set; there are two during a change of the
    /// membership.
    pub voters: Vec<BTreeSet<u64>>,
    /// Directory that the membership records for each member; `None`: none yet.
    pub directories: BTreeMap<u64, Option<u64>>,
}

impl Observed {
    /// Returns true if the members that `is_included` selects are a majority of each set of voters.
    #[must_use]
    pub fn quorum(&self, is_included: impl Fn(u64) -> bool) -> bool {
        self.voters.iter().all(|set| 2 * set.iter().filter(|id| is_included(**id)).count() > set.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a cloned machine beside its original that no command reports. And a node that is reported
    /// because it was moved, and moved back.
    #[tokio::test(start_paused = true)]
    async fn member_with_alternating_addresses_is_reported() {
        let mut changes = AddressChanges::default();
        let mut reported = |address: &str| {
            let alternating = changes.update(vec![(1, "a:1".into()), (2, address.into())]);
            alternating.into_iter().map(|(id, both)| (id, both.join(" "))).collect::<Vec<_>>()
        };
        for address in ["b:1", "b:2", "b:2", "b:1", "b:3"] {
            assert_eq!(reported(address), [], "moved to {address}");
        }
        assert_eq!(reported("b:1"), [(2, "b:1 b:3".to_owned())]);
        assert_eq!(reported("b:1"), [(2, "b:1 b:3".to_owned())], "the clone may still run");
        tokio::time::advance(RETURN_AGE_MAX + Duration::from_secs(1)).await;
        assert_eq!(reported("b:1"), []);
    }
}
