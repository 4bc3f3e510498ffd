//! Rules by which members recognise each other: by data directory, not only by node number.
//!
//! A node number does not show that a disk was replaced or emptied. So the membership records the directory
//! number of each member, and a message counts only if it comes from that directory. [`MembershipView::admit`]
//! makes this decision. `docs/dev/design.md` lists the rules, and the loss that each of them prevents.
//!
//! A cluster begins as a list of members. Before the first client write, a log entry records the directories
//! of all members. This entry is the bootstrap. A random number in it distinguishes two bootstraps
//! of the same list.
//!
//! ```text
//! listed --all members answer, and none has data--> bootstrapped, with their directories
//! bootstrapped --a further member has caught up--> its directory is recorded, too
//! ```
//! The oldest supported version recorded no directories, so the first leader after the upgrade records them.
//!
//! Values in a membership:
//! - [`Directory`] of a member. `Is`: only this directory counts. `Awaited`: the next new directory of the
//!   node counts. `Unrecorded`: each directory with writes of the oldest supported version counts.
//! - [`BootstrapPhase`]. `Begun`: recorded directories may lack it. `Held`: each of them has stored
//!   it. `Open`: each of them has stored that it is held, and client writes are accepted.
//!
//! Invariants
//! 1. No client write is acknowledged before the cluster is bootstrapped and each recorded directory has stored
//!    the bootstrap.
//! 2. A membership change that records a directory is committed only when a majority of the directories
//!    recorded before have stored it.
//! 3. Two bootstraps never exchange entries or votes.
//! 4. No second bootstrap begins while a member of the list has client writes.

use std::collections::BTreeMap;
use std::fmt;

pub use kv_api::members::{BootstrapId, BootstrapPhase, Directory};
use kv_vfs::planted_bug;
use kv_vlog::Position;
use serde::{Deserialize, Serialize};

/// Number of the only key range. Each message between nodes names it.
pub(crate) const RANGE_ID: u64 = 1;

/// Member in the membership of openraft.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftMember {
    /// Address at which other nodes reach the member.
    pub addr: String,
    /// Data directory of the member.
    pub directory: Directory,
    /// Bootstrap of the cluster, the same for all members. `None` until the cluster is bootstrapped.
    pub bootstrap: Option<BootstrapId>,
    /// Phase of the bootstrap, the same for all members.
    pub phase: BootstrapPhase,
    /// True if the member stays without a vote.
    pub learner: bool,
}

/// Second value of [`ClusterState::Unrecorded`]: the node may hold client writes.
pub(crate) const WITH_WRITES: bool = true;
/// Second value of [`ClusterState::Unrecorded`]: the node holds no client writes.
pub(crate) const WITHOUT_WRITES: bool = false;

/// Cluster that a node belongs to, as far as its own log and tables show. The 16 bytes are the cluster id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterState {
    /// Started with a list of members, and not bootstrapped yet. There is no client data.
    Listed([u8; 16]),
    /// Created by the oldest supported version, and no directory is recorded yet. `WITH_WRITES` if this node
    /// has applied an entry after entry 0, the list of members: it may be a client write. Else
    /// `WITHOUT_WRITES`.
    Unrecorded([u8; 16], bool),
    /// Bootstrapped.
    Bootstrapped(BootstrapId),
    /// The log contains a bootstrap that may not be committed. Another bootstrap can still replace it.
    BootstrapUncommitted(BootstrapId),
}

impl ClusterState {
    /// Returns the id of the cluster.
    pub(crate) fn cluster_id(self) -> [u8; 16] {
        match self {
            Self::Bootstrapped(bootstrap) | Self::BootstrapUncommitted(bootstrap) => bootstrap.cluster_id,
            Self::Listed(cluster_id) | Self::Unrecorded(cluster_id, _) => cluster_id,
        }
    }

    /// Returns the identity of the cluster. Its number is 0 if there is none yet, or if another bootstrap can still
    /// replace this one.
    pub(crate) fn identity(self) -> BootstrapId {
        match self {
            Self::Bootstrapped(bootstrap) => bootstrap,
            _ => unnumbered_bootstrap(self.cluster_id()),
        }
    }

    /// Returns true if the node may hold client writes, which would be lost if it followed another cluster.
    pub(crate) fn holds_writes(self) -> bool {
        matches!(self, Self::Bootstrapped(_) | Self::Unrecorded(_, WITH_WRITES))
    }
}

/// Returns the bootstrap of a cluster that had data before it was bootstrapped: a single node, or a cluster
/// of the oldest supported version.
pub(crate) const fn unnumbered_bootstrap(cluster_id: [u8; 16]) -> BootstrapId {
    BootstrapId { cluster_id, number: 0 }
}

/// Returns a new bootstrap. Its random number is not 0, the number of [`unnumbered_bootstrap`].
pub(crate) fn new_bootstrap(cluster_id: [u8; 16]) -> BootstrapId {
    BootstrapId { cluster_id, number: rand::random::<u64>().max(1) }
}

/// Identity of the sender, in each message between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credentials {
    /// Key range of the message: [`RANGE_ID`].
    pub range_id: u64,
    /// Number of the sender.
    pub node: u64,
    /// Number of the sender's data directory.
    pub directory: u64,
    /// Cluster of the sender, and what the sender knows about its bootstrap.
    pub cluster: ClusterState,
    /// Term and index of the membership that the sender uses.
    pub membership: Option<(u64, u64)>,
}

/// Part of each request between nodes, from which the receiver decides whether the request counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The sender.
    pub from: Credentials,
    /// Directory of the receiver in the sender's membership. `None`: the receiver is not a member there.
    pub recorded: Option<Directory>,
}

/// Reason why a node refuses the messages of another node. The other node receives the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageRefusal {
    /// The membership records another directory for this node number, or the directory is empty but should
    /// hold data.
    Replaced,
    /// Both nodes hold client writes, but from different bootstraps.
    OtherBootstrap,
    /// No member has this node number.
    NotAMember,
    /// Both nodes are new, and were started with different lists of members.
    OtherList,
    /// The message is about a range of keys that this node does not have.
    OtherRange,
    /// A candidate or leader does not hold the bootstrap of the cluster.
    NotBootstrapped,
    /// The node that refuses has committed entries from before the first client write, and the log of the
    /// cluster contradicts them.
    Contradicts,
}

impl fmt::Display for MessageRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Replaced => "its data directory is not the one that the cluster knows",
            Self::OtherBootstrap => {
                "it belongs to another cluster, or to another bootstrap of this one: check \
                 its address"
            }
            Self::NotAMember => "it is not a member of the cluster",
            Self::OtherList => {
                "it was started with another --initial-cluster: check its address and its list. A data \
                 directory keeps its first list; one that never held data can be emptied to use another"
            }
            Self::OtherRange => "it names a key range that does not exist here",
            Self::NotBootstrapped => "it does not know yet that the cluster has been bootstrapped",
            Self::Contradicts => "its log, from before the first write, contradicts the log of the cluster",
        })
    }
}

/// Credentials and recorded directories of a node, from which it decides which messages count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipView {
    /// Credentials of the node itself.
    pub credentials: Credentials,
    /// Directories in the membership in force, by node number.
    pub directories: BTreeMap<u64, Directory>,
}

impl MembershipView {
    /// Computes the view of a node from its membership, which is at `position` in the log.
    /// - `holds_entries`: the node has applied an entry after entry 0, the list of members.
    /// - `has_data`: its store has contained any version of a key.
    /// - `is_committed`: the node knows that its bootstrap, if any, is committed.
    pub(crate) fn new(
        (node, directory): (u64, u64),
        cluster_id: [u8; 16],
        (holds_entries, has_data): (bool, bool),
        is_committed: bool,
        position: Option<Position>,
        members: &BTreeMap<u64, RaftMember>,
    ) -> Self {
        let bootstrap = members.values().find_map(|member| member.bootstrap);
        let unrecorded = members.values().any(|member| member.directory == Directory::Unrecorded);
        // From `BootstrapPhase::Held` on, no other bootstrap can replace this one.
        let is_final = members.values().any(|member| member.phase > BootstrapPhase::Begun);
        let cluster = match bootstrap {
            Some(bootstrap) if is_committed || is_final => ClusterState::Bootstrapped(bootstrap),
            Some(bootstrap) => ClusterState::BootstrapUncommitted(bootstrap),
            // A single node has no bootstrap. If it has data, treat it as bootstrapped, so that no other cluster
            // can overwrite the data.
            None if !unrecorded && has_data && members.len() == 1 && members.contains_key(&node) => {
                ClusterState::Bootstrapped(unnumbered_bootstrap(cluster_id))
            }
            None if unrecorded => ClusterState::Unrecorded(cluster_id, holds_entries),
            None => ClusterState::Listed(cluster_id),
        };
        let membership = position.map(|at| (at.term, at.index));
        let credentials = Credentials { range_id: RANGE_ID, node, directory, cluster, membership };
        Self {
            credentials,
            directories: members.iter().map(|(id, member)| (*id, member.directory)).collect(),
        }
    }

    /// Checks whether messages of this sender count. The sender checks the answer by the same rules. So two nodes
    /// communicate only if each of them accepts the other.
    ///
    /// # Errors
    /// The reason why not.
    pub(crate) fn admit(&self, sender: &Credentials) -> Result<(), MessageRefusal> {
        if sender.range_id != RANGE_ID {
            return Err(MessageRefusal::OtherRange);
        }
        if planted_bug::is("any data directory counts") {
            return Ok(());
        }
        match (self.credentials.cluster, sender.cluster) {
            (ClusterState::Bootstrapped(ours) | ClusterState::BootstrapUncommitted(ours), theirs) => {
                if let ClusterState::Bootstrapped(theirs) = theirs
                    && theirs.cluster_id != ours.cluster_id
                {
                    return Err(MessageRefusal::OtherBootstrap);
                }
                // True if the sender knows this bootstrap, or may still learn it.
                let is_compatible = match theirs {
                    ClusterState::Bootstrapped(theirs) => theirs == ours,
                    ClusterState::Unrecorded(cluster_id, WITH_WRITES) => {
                        ours == unnumbered_bootstrap(cluster_id)
                    }
                    ClusterState::Unrecorded(_, WITHOUT_WRITES)
                    | ClusterState::Listed(_)
                    | ClusterState::BootstrapUncommitted(_) => true,
                };
                match self.check_directory(sender) {
                    Err(MessageRefusal::NotAMember) if !is_compatible => Err(MessageRefusal::OtherBootstrap),
                    // Return this reason even if the bootstraps differ, too: a replaced directory may hold
                    // writes of another bootstrap.
                    Err(why) => Err(why),
                    Ok(()) if is_compatible => Ok(()),
                    Ok(()) => Err(MessageRefusal::OtherBootstrap),
                }
            }
            (ClusterState::Unrecorded(cluster_id, WITH_WRITES), ClusterState::Bootstrapped(theirs)) => {
                // After an upgrade, the sender may already have the log entry that records the directories.
                let is_same_cluster = theirs == unnumbered_bootstrap(cluster_id);
                if is_same_cluster { Ok(()) } else { Err(MessageRefusal::OtherBootstrap) }
            }
            // The bootstrap of an upgraded cluster counts as committed from the start. So the sender belongs
            // to another cluster.
            (ClusterState::Unrecorded(_, WITH_WRITES), ClusterState::BootstrapUncommitted(_)) => {
                Err(MessageRefusal::OtherBootstrap)
            }
            // This node has no client writes, so it can join the cluster of the sender.
            (
                ClusterState::Listed(_) | ClusterState::Unrecorded(_, WITHOUT_WRITES),
                ClusterState::Bootstrapped(_) | ClusterState::BootstrapUncommitted(_),
            ) => Ok(()),
            // The sender has the same list of members, but no data: its directory was emptied.
            (
                ClusterState::Unrecorded(ours, WITH_WRITES),
                ClusterState::Unrecorded(theirs, WITHOUT_WRITES) | ClusterState::Listed(theirs),
            ) if ours == theirs => Err(MessageRefusal::Replaced),
            (
                ClusterState::Listed(ours) | ClusterState::Unrecorded(ours, _),
                ClusterState::Listed(theirs) | ClusterState::Unrecorded(theirs, _),
            ) => {
                if ours == theirs {
                    Ok(())
                } else {
                    Err(MessageRefusal::OtherList)
                }
            }
        }
    }

    /// Checks whether this node may vote for the sender, or accept its entries.
    ///
    /// # Errors
    /// The reason why not.
    pub(crate) fn follow(&self, sender: &Credentials) -> Result<(), MessageRefusal> {
        match (self.credentials.cluster, sender.cluster) {
            _ if planted_bug::is("leader without the bootstrap is followed") => self.admit(sender),
            // This node's bootstrap is not committed, so the sender's cluster may have replaced it by another
            // one.
            (ClusterState::BootstrapUncommitted(_), _) if sender.range_id == RANGE_ID => Ok(()),
            // The sender has restarted, and does not know yet that the bootstrap is committed.
            (ClusterState::Bootstrapped(ours), ClusterState::BootstrapUncommitted(theirs))
                if ours == theirs =>
            {
                self.admit(sender)
            }
            // The log of the sender lacks the committed bootstrap, and perhaps client writes after it.
            (ClusterState::Bootstrapped(_), theirs) if !theirs.holds_writes() => {
                self.admit(sender)?;
                Err(MessageRefusal::NotBootstrapped)
            }
            _ => self.admit(sender),
        }
    }

    /// Checks whether the sender of a request accepts the directory of this node.
    ///
    /// # Errors
    /// The reason why the sender refuses the directory.
    pub(crate) fn accepted_by(&self, envelope: &Envelope) -> Result<(), MessageRefusal> {
        // A sender without client writes refuses no directory: its membership may be outdated.
        if planted_bug::is("any data directory counts") || !envelope.from.cluster.holds_writes() {
            return Ok(());
        }
        check_recorded(envelope.recorded, &self.credentials)
    }

    /// Returns true if the sender has a later membership of the same bootstrap.
    fn is_behind(&self, sender: &Credentials) -> bool {
        let own = &self.credentials;
        match (own.cluster, sender.cluster) {
            (
                ClusterState::Bootstrapped(ours) | ClusterState::BootstrapUncommitted(ours),
                ClusterState::Bootstrapped(theirs),
            ) => ours == theirs && sender.membership > own.membership,
            _ => false,
        }
    }

    /// Checks whether the membership records, or awaits, the directory of this sender.
    fn check_directory(&self, sender: &Credentials) -> Result<(), MessageRefusal> {
        if self.is_behind(sender) {
            // The sender knows a later membership, in which its directory may be recorded. This node's log
            // ends before that change.
            return Ok(());
        }
        check_recorded(self.directories.get(&sender.node).copied(), sender)
    }
}

/// Checks whether the directory of a node counts for a membership that has this record of it.
fn check_recorded(recorded: Option<Directory>, node: &Credentials) -> Result<(), MessageRefusal> {
    match recorded {
        None => Err(MessageRefusal::NotAMember),
        Some(Directory::Awaited) => Ok(()),
        Some(Directory::Is(number)) if number == node.directory => Ok(()),
        Some(Directory::Unrecorded) if node.cluster.holds_writes() => Ok(()),
        Some(Directory::Is(_) | Directory::Unrecorded) => Err(MessageRefusal::Replaced),
    }
}

/// Stage in the life of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Not bootstrapped, and no client has written: all directories of the list count.
    Listed,
    /// Created by the oldest supported version, with writes.
    Unrecorded,
    /// Bootstrapped. Client writes are accepted from [`BootstrapPhase::Open`] on.
    Bootstrapped(BootstrapPhase),
}

#[cfg(test)]
mod tests;
