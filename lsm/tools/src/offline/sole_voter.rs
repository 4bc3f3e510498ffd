//! Decides whether the last entries of a log count, although no later write records them as committed.
//!
//! The only voter of a cluster commits each entry that it syncs, and no other leader can replace one. So after a crash, its
//! log ends with acknowledged writes.

use kv_vlog::{Entry, Payload};

/// Returns the only voter of an encoded membership; `None` if it has several, or is invalid. The engine does not know the encoding.
pub type SoleVoterOf = fn(&[u8]) -> Option<u64>;

/// The node of a data directory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogOwner {
    pub node_id: u64,
    pub sole_voter_of: SoleVoterOf,
}

impl LogOwner {
    /// Returns true if no other node votes in the last committed membership, or in that of a later entry.
    pub(crate) fn votes_alone(self, committed: Option<&[u8]>, later: &[&Entry]) -> bool {
        let mut later = later.iter().filter_map(|entry| match &entry.payload {
            Payload::Membership(members) => Some(&members[..]),
            _ => None,
        });
        let is_alone = |members: &[u8]| (self.sole_voter_of)(members) == Some(self.node_id);
        committed.is_none_or(is_alone) && later.all(is_alone)
    }
}
