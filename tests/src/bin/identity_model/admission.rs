//! Decides which messages between nodes count. Models `MembershipView` of `node/replica/src/identity/mod.rs`.
//!
//! Each [`Rule`] can be disabled. Without [`Rule::Committed`], a node treats every bootstrap in its log as
//! committed, and also follows leaders without a bootstrap.
//!
//! The oldest supported version recorded neither directory numbers nor a bootstrap.

use crate::log::{BootstrapNumber, Member};
use crate::model::Rule;
use crate::state::State;

/// Number of the bootstrap of a cluster that the oldest supported version created.
pub const OLD_CLUSTER: BootstrapNumber = 0;

/// Cluster that a node belongs to, according to its own directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Cluster {
    /// The directory is new: it knows only the first member list (`--initial-cluster`).
    Listed,
    /// The log contains a bootstrap, but does not show that it is committed.
    Begun(BootstrapNumber),
    /// The log contains a committed bootstrap.
    Bootstrapped(BootstrapNumber),
    /// The oldest supported version created the directory, and no membership records directory numbers yet.
    /// `holds_writes` is true if an entry is committed.
    Unrecorded { holds_writes: bool },
}

impl Cluster {
    /// Returns true if the directory may contain writes of clients.
    pub fn holds_writes(self) -> bool {
        matches!(self, Self::Bootstrapped(_) | Self::Unrecorded { holds_writes: true })
    }
}

/// Identity of the sender, in each message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Credentials {
    pub node: u8,
    pub directory: u8,
    pub cluster: Cluster,
    /// Term and index of the sender's last membership.
    pub membership: Option<(u8, u8)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The receiver has recorded another directory for the sender, or requires one that holds writes.
    Replaced,
    /// The sender belongs to another bootstrap, or to none that is committed.
    OtherBootstrap,
}

/// Returns an error if a membership does not allow this directory for a member.
fn fits(member: Member, directory: u8, cluster: Cluster) -> Result<(), Refusal> {
    let fits = match member {
        // No number is recorded to compare with. Only writes distinguish the original directory from an
        // emptied one.
        Member::UNRECORDED => cluster.holds_writes(),
        member => member.directory().is_none_or(|recorded| recorded == directory),
    };
    if fits { Ok(()) } else { Err(Refusal::Replaced) }
}

impl<const N: usize> State<N> {
    pub fn cluster(&self, node: usize) -> Cluster {
        let disk = &self.disks[node];
        match disk.membership() {
            Some((_, entry)) if disk.is_bootstrapped() || !self.model.has(Rule::Committed) => {
                Cluster::Bootstrapped(entry.bootstrap())
            }
            Some((_, entry)) => Cluster::Begun(entry.bootstrap()),
            None if disk.is_old => Cluster::Unrecorded { holds_writes: disk.committed > 0 },
            None => Cluster::Listed,
        }
    }

    pub fn credentials(&self, node: usize) -> Credentials {
        let disk = &self.disks[node];
        let membership = disk.membership().map(|(index, entry)| (entry.term(), index as u8));
        Credentials { node: node as u8, directory: disk.number, cluster: self.cluster(node), membership }
    }

    /// Returns an error if `node` must ignore a message of this sender.
    pub fn admit(&self, node: usize, sender: &Credentials) -> Result<(), Refusal> {
        let own = &self.disks[node];
        let receiver = self.credentials(node);
        let is_same_bootstrap = match (receiver.cluster, sender.cluster) {
            (Cluster::Bootstrapped(ours) | Cluster::Begun(ours), Cluster::Bootstrapped(theirs)) => {
                ours == theirs
            }
            _ => false,
        };
        // If the sender has a later membership, that one may record a new directory that `node` does not know
        // yet.
        let is_behind = is_same_bootstrap && sender.membership > receiver.membership;
        let check_recorded = || match self.model.has(Rule::Recorded) && !is_behind {
            true => fits(own.members::<N>()[sender.node as usize], sender.directory, sender.cluster),
            false => Ok(()),
        };
        let check_bootstrap = |is_same| match is_same || !self.model.has(Rule::Bootstraps) {
            true => Ok(()),
            false => Err(Refusal::OtherBootstrap),
        };
        match (receiver.cluster, sender.cluster) {
            (Cluster::Bootstrapped(ours) | Cluster::Begun(ours), theirs) => {
                check_recorded()?;
                check_bootstrap(match theirs {
                    Cluster::Bootstrapped(theirs) => theirs == ours,
                    Cluster::Unrecorded { holds_writes: true } => ours == OLD_CLUSTER,
                    Cluster::Unrecorded { holds_writes: false } | Cluster::Begun(_) | Cluster::Listed => true,
                })
            }
            (Cluster::Unrecorded { holds_writes: true }, Cluster::Bootstrapped(theirs)) => {
                check_bootstrap(theirs == OLD_CLUSTER)
            }
            // A directory without writes may be an emptied one.
            (Cluster::Unrecorded { holds_writes: true }, theirs) if !theirs.holds_writes() => {
                match self.model.has(Rule::Recorded) {
                    true => Err(Refusal::Replaced),
                    false => Ok(()),
                }
            }
            // Without `Rule::Listed`, no directory counts before the bootstrap.
            (Cluster::Listed, _) if !self.model.has(Rule::Listed) => Err(Refusal::Replaced),
            _ => Ok(()),
        }
    }

    /// Returns an error if `to` refuses a request of `from`. Each of the two must accept the directory of the
    /// other.
    pub fn receive(&self, to: usize, from: usize) -> Result<(), Refusal> {
        self.admit(to, &self.credentials(from))?;
        self.sender_accepts(from, to)
    }

    /// Returns an error if the sender `from` has recorded another directory for the receiver `to`.
    fn sender_accepts(&self, from: usize, to: usize) -> Result<(), Refusal> {
        let receiver = self.credentials(to);
        match self.cluster(from).holds_writes() && self.model.has(Rule::Recorded) {
            true => fits(self.disks[from].members::<N>()[to], receiver.directory, receiver.cluster),
            false => Ok(()),
        }
    }

    /// Like [`State::receive`], for a request to vote or to store entries.
    pub fn receive_from_leader(&self, to: usize, from: usize) -> Result<(), Refusal> {
        match (self.cluster(to), self.cluster(from)) {
            // Another leader may overrule a bootstrap that is not committed.
            (Cluster::Begun(_), _) => self.sender_accepts(from, to),
            (Cluster::Bootstrapped(ours), Cluster::Begun(theirs)) if ours == theirs => self.receive(to, from),
            // A node that knows that its bootstrap is committed follows no leader without a committed
            // bootstrap.
            (Cluster::Bootstrapped(_), theirs)
                if self.model.has(Rule::Committed) && !theirs.holds_writes() =>
            {
                Err(Refusal::OtherBootstrap)
            }
            _ => self.receive(to, from),
        }
    }
}
