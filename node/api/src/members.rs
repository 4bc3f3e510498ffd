//! Members of a cluster: the changes that an operator can make, and the membership that log entries and the manifest
//! store.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use crate::encoding::{PostcardReadError, PostcardWriteError};

/// Role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MemberRole {
    /// Votes, and counts for the majority that a write needs.
    Voter,
    /// Holds a copy of the data without a vote.
    Learner,
    /// Has no vote yet. Becomes a voter automatically when it has received the log.
    Joining,
}

/// Member of a cluster, as recorded in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Number of the member.
    pub id: u64,
    /// `host:port` at which other nodes reach the member.
    pub addr: String,
    /// Role of the member.
    pub role: MemberRole,
}

/// Change of the members of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Adds a node with an empty data directory.
    Add {
        /// Number of the new node. No member may have it.
        id: u64,
        /// `host:port` at which other nodes reach the new node.
        addr: String,
        /// True if the node stays without a vote.
        learner: bool,
    },
    /// Makes a learner a voter, as soon as it has received the log.
    Promote {
        /// Number of the learner.
        id: u64,
    },
    /// Makes a voter a learner.
    Demote {
        /// Number of the voter.
        id: u64,
    },
    /// Removes a member. Its process exits.
    Remove {
        /// Number of the member.
        id: u64,
    },
    /// Replaces a stopped member with a node that has an empty data directory.
    Replace {
        /// Number of the replaced member.
        old: u64,
        /// Number of the new node; may equal `old`.
        new: u64,
        /// `host:port` at which other nodes reach the new node.
        addr: String,
    },
    /// Makes another member the leader.
    TransferLeader {
        /// Number of the new leader.
        id: u64,
    },
}

/// Members of a cluster before and after a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MembersChange {
    /// Members before the change.
    pub before: Vec<Member>,
    /// Members after the change, as soon as joining nodes have received the log.
    pub after: Vec<Member>,
}

/// Identity of a cluster. Its bootstrap, the log entry before the first client write, records it.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BootstrapId {
    /// Cluster id that nodes send to clients.
    pub cluster_id: [u8; 16],
    /// Random number that distinguishes two clusters with the same list of members. 0: unknown, or the
    /// cluster has none, because the oldest supported version created it, or because it has always had a
    /// single node.
    pub number: u64,
}

impl BootstrapId {
    /// Returns true if both may be the same cluster: the ids are equal, and the numbers are equal, or one of
    /// them is 0.
    #[must_use]
    pub fn may_be(self, other: Self) -> bool {
        self.cluster_id == other.cluster_id
            && (self.number == other.number || self.number == 0 || other.number == 0)
    }
}

/// Writes the cluster id, and the number if there is one: `ID` or `ID-NUMBER`, both hexadecimal.
impl fmt::Display for BootstrapId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.cluster_id))?;
        if self.number == 0 { Ok(()) } else { write!(f, "-{:016x}", self.number) }
    }
}

/// Data directory of a member, as a membership records it.
///
/// This is also a stored form: its variants and their order are fixed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Directory {
    /// Not recorded, because the oldest supported version wrote the membership. Every directory that contains
    /// a write is accepted.
    #[default]
    Unrecorded,
    /// Not known yet. The next new directory of a node with the number of this member is accepted.
    Awaited,
    /// Directory with this directory number.
    Is(u64),
}

/// Phase of the bootstrap of a cluster. Client writes wait until it is [`Open`](BootstrapPhase::Open).
///
/// This is also a stored form: its variants and their order are fixed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum BootstrapPhase {
    /// Some recorded directories may not have stored the bootstrap yet.
    #[default]
    Begun,
    /// All recorded directories have stored the bootstrap. Some may not have stored this fact yet.
    Held,
    /// All recorded directories have stored the bootstrap, and also the fact that all others have stored it.
    Open,
}

/// Membership of a cluster, in the form in which log entries and the manifest store it. During a change it has two
/// sets of voters, and a decision needs a majority of each.
///
/// ```text
/// postcard: voters, addresses | founding, progress, directories | learners
/// ```
/// The oldest supported version writes only the first part. The other parts are left out if they contain
/// nothing, so that nodes of both versions store the same bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Numbers of the members with a vote: one set, or two during a change.
    pub voters: Vec<BTreeSet<u64>>,
    /// All members, with the `host:port` at which other nodes reach them.
    pub addresses: BTreeMap<u64, String>,
    /// Identity of the cluster, from its bootstrap; `None` before the first write.
    pub founding: Option<BootstrapId>,
    /// Phase of the bootstrap.
    pub progress: BootstrapPhase,
    /// Data directories of the members.
    pub directories: BTreeMap<u64, Directory>,
    /// Members that stay without a vote.
    pub learners: BTreeSet<u64>,
}

/// First part of the encoding.
#[derive(Serialize, Deserialize)]
struct Listed {
    voters: Vec<BTreeSet<u64>>,
    addresses: BTreeMap<u64, String>,
}

/// Second part of the encoding.
#[derive(Default, Serialize, Deserialize)]
struct Recorded {
    founding: Option<BootstrapId>,
    progress: BootstrapPhase,
    directories: BTreeMap<u64, Directory>,
}

impl Membership {
    /// Encodes the membership for a log entry.
    ///
    /// # Errors
    /// None in practice: every membership can be encoded.
    pub fn encode(self) -> Result<Vec<u8>, PostcardWriteError> {
        let Self { voters, addresses, founding, progress, directories, learners } = self;
        let mut bytes = postcard::to_vec(&Listed { voters, addresses })?;
        let is_recorded = directories.values().any(|known| *known != Directory::Unrecorded);
        if founding.is_some() || is_recorded || !learners.is_empty() {
            postcard::to_extend(&Recorded { founding, progress, directories }, &mut bytes)?;
            if !learners.is_empty() {
                postcard::to_extend(&learners, &mut bytes)?;
            }
        }
        Ok(bytes)
    }

    /// Decodes the bytes of [`encode`](Self::encode).
    ///
    /// # Errors
    /// The bytes are not those of a membership.
    pub fn decode(bytes: &[u8]) -> Result<Self, PostcardReadError> {
        let (Listed { voters, addresses }, rest) = postcard::take_from_bytes(bytes)?;
        let (recorded, rest): (Recorded, &[u8]) =
            if rest.is_empty() { Default::default() } else { postcard::take_from_bytes(rest)? };
        let learners = if rest.is_empty() { BTreeSet::new() } else { postcard::from_bytes(rest)? };
        let Recorded { founding, progress, directories } = recorded;
        Ok(Self { voters, addresses, founding, progress, directories, learners })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: learners that are only written together with recorded directories. A demoted voter then has
    /// its vote again.
    #[test]
    fn learners_of_a_cluster_without_recorded_directories_are_kept() {
        let mut members = Membership {
            voters: vec![BTreeSet::from([1, 2])],
            addresses: [1, 2, 3].map(|id| (id, format!("n{id}:7400"))).into(),
            ..Membership::default()
        };
        let without = members.clone().encode().unwrap();
        assert_eq!(Membership::decode(&without).unwrap(), members);
        members.learners.insert(3);
        let with = members.clone().encode().unwrap();
        assert!(with.starts_with(&without), "the first part is the format of the oldest supported version");
        assert_eq!(Membership::decode(&with).unwrap(), members);
    }
}
