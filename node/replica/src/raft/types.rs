//! Type parameters of openraft, and conversions between its types and those of the log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;

use bytes::Bytes;
use kv_api::members::{Member, MemberRole};
use kv_lsm::EntryEffect;
use kv_vlog::{Entry, LogTime, Op, Payload, Position};
use openraft::alias::{CommittedLeaderIdOf, EntryOf, LogIdOf, StoredMembershipOf, VoteOf};
use openraft::{ChangeMembers, EntryPayload, LogId, Membership, StoredMembership};

use super::joint::JointChange;
use super::runtime::VitalRuntime;
use crate::identity::{BootstrapPhase, Directory, RaftMember, new_bootstrap};

openraft::declare_raft_types!(
    /// Type parameters of openraft: node numbers are `u64`, one leader per term.
    pub TypeConfig:
        D = Command,
        R = EntryEffect,
        NodeId = u64,
        Node = RaftMember,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
        MembershipEdit = JointChange,
        AsyncRuntime = VitalRuntime,
);

pub(crate) type RaftLogId = LogIdOf<TypeConfig>;
pub(crate) type RaftEntry = EntryOf<TypeConfig>;
pub(crate) type RaftVote = VoteOf<TypeConfig>;
pub(crate) type StoredRaftMembership = StoredMembershipOf<TypeConfig>;

/// Content of a log entry: first the checks of a write, then its changes, then its session. An entry without
/// operations only advances log time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Log time of the entry.
    pub time: LogTime,
    /// At most 65,535 operations.
    pub ops: Vec<Op>,
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} operations", self.ops.len())
    }
}

pub(crate) fn log_id(at: Position) -> RaftLogId {
    LogId::new(CommittedLeaderIdOf::<TypeConfig>::new(at.term), at.index)
}

pub(crate) fn position(id: &RaftLogId) -> Position {
    Position { term: id.committed_leader_id().term, index: id.index() }
}

pub(crate) fn to_vlog_vote(vote: &RaftVote) -> kv_vlog::Vote {
    kv_vlog::Vote {
        term: vote.leader_id.term,
        node: Some(vote.leader_id.voted_for),
        committed: vote.committed,
    }
}

pub(crate) fn from_vlog_vote(vote: kv_vlog::Vote) -> io::Result<RaftVote> {
    let node = vote.node.ok_or_else(|| io::Error::other("the vote in the log names no node"))?;
    Ok(if vote.committed { RaftVote::new_committed(vote.term, node) } else { RaftVote::new(vote.term, node) })
}

pub(crate) fn to_vlog_entry(entry: RaftEntry) -> io::Result<Entry> {
    // Only client writes and timestamp entries have a timestamp. 0 does not change log time.
    let (time, payload) = match entry.payload {
        EntryPayload::Blank => (0, Payload::Blank),
        EntryPayload::Normal(Command { time, ops }) => (time, Payload::Ops(ops)),
        EntryPayload::Membership(membership) => (0, Payload::Membership(encode_membership(&membership)?)),
    };
    Ok(Entry { at: position(&entry.log_id), time, payload })
}

pub(crate) fn from_vlog_entry(entry: Entry) -> io::Result<RaftEntry> {
    let payload = match entry.payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Ops(ops) => EntryPayload::Normal(Command { time: entry.time, ops }),
        Payload::Membership(blob) => EntryPayload::Membership(decode_membership(&blob)?),
    };
    Ok(RaftEntry { log_id: log_id(entry.at), payload })
}

pub(crate) type RaftMembership = Membership<u64, RaftMember>;

/// Step of a membership change, in the form that openraft accepts.
pub(super) type Step = ChangeMembers<u64, RaftMember>;

/// Converts the members for clients.
pub(super) fn client_view(members: &RaftMembership) -> Vec<Member> {
    let voters: BTreeSet<u64> = members.voter_ids().collect();
    let role = |id: &u64, member: &RaftMember| match member.learner {
        true => MemberRole::Learner,
        false if voters.contains(id) => MemberRole::Voter,
        false => MemberRole::Joining,
    };
    let seen = |(id, member): (&u64, &RaftMember)| Member {
        id: *id,
        addr: member.addr.clone(),
        role: role(id, member),
    };
    members.nodes().map(seen).collect()
}

/// Returns the members for clients. A member whose vote is not committed yet is still joining: until then, a
/// write may need a majority without it.
pub(super) fn committed_view(members: &RaftMembership, committed: &RaftMembership) -> Vec<Member> {
    let mut view = client_view(members);
    for member in &mut view {
        // During a change of the voters, the first list is the old one: only joining members are missing there.
        let has_vote = committed.get_joint_config().first().is_none_or(|voters| voters.contains(&member.id));
        if member.role == MemberRole::Voter && !has_vote {
            member.role = MemberRole::Joining;
        }
    }
    view
}

pub(super) fn encode_membership(membership: &RaftMembership) -> io::Result<Bytes> {
    // openraft stores only members. So each member repeats the bootstrap of the cluster, and the phase of
    // this bootstrap.
    let nodes = || membership.nodes();
    let stored = kv_api::members::Membership {
        voters: membership.get_joint_config().clone(),
        addresses: nodes().map(|(id, node)| (*id, node.addr.clone())).collect(),
        founding: nodes().find_map(|(_, node)| node.bootstrap),
        progress: nodes().map(|(_, node)| node.phase).max().unwrap_or_default(),
        directories: nodes().map(|(id, node)| (*id, node.directory)).collect(),
        learners: nodes().filter(|(_, node)| node.learner).map(|(id, _)| *id).collect(),
    };
    Ok(stored.encode().map_err(io::Error::other)?.into())
}

/// Encodes a membership for the engine. Also returns the position of the log entry that set it.
pub(crate) fn encode_stored_membership(
    stored: &StoredRaftMembership,
) -> io::Result<(Option<Position>, Bytes)> {
    Ok((stored.log_id().as_ref().map(position), encode_membership(stored.membership())?))
}

/// Decodes a membership from the engine. `membership_at` is the position of the log entry that set it.
pub(crate) fn decode_stored_membership(
    membership_at: Option<Position>,
    blob: &[u8],
) -> io::Result<StoredRaftMembership> {
    Ok(StoredMembership::new(membership_at.map(log_id), decode_membership(blob)?))
}

/// Returns the encoded membership of a single node that begins a new cluster with existing data. The cluster
/// gets its own id: the files of a restored backup still contain the id of the cluster that wrote them.
pub(crate) fn sole_voter(node_id: u64, address: &str, directory: u64) -> io::Result<Bytes> {
    let member = RaftMember {
        addr: address.to_owned(),
        directory: Directory::Is(directory),
        bootstrap: Some(new_bootstrap(rand::random())),
        phase: BootstrapPhase::Open,
        learner: false,
    };
    let members = BTreeMap::from([(node_id, member)]);
    encode_membership(&Membership::new(vec![[node_id].into()], members).map_err(io::Error::other)?)
}

/// Returns the first membership of a cluster: all members are voters, and no data directory is recorded.
pub(crate) fn first_membership(members: &BTreeMap<u64, String>) -> io::Result<RaftMembership> {
    let member = |addr: &String| RaftMember {
        addr: addr.clone(),
        directory: Directory::Awaited,
        ..RaftMember::default()
    };
    let nodes: BTreeMap<u64, RaftMember> = members.iter().map(|(id, addr)| (*id, member(addr))).collect();
    Membership::new(vec![members.keys().copied().collect()], nodes).map_err(io::Error::other)
}

pub(super) fn decode_membership(blob: &[u8]) -> io::Result<RaftMembership> {
    let stored = kv_api::members::Membership::decode(blob).map_err(|e| {
        io::Error::new(io::ErrorKind::InvalidData, format!("the membership in the log is damaged: {e}"))
    })?;
    let member = |(id, addr)| {
        let directory = stored.directories.get(&id).copied().unwrap_or_default();
        let learner = stored.learners.contains(&id);
        (id, RaftMember { addr, directory, bootstrap: stored.founding, phase: stored.progress, learner })
    };
    let nodes: BTreeMap<u64, RaftMember> = stored.addresses.into_iter().map(member).collect();
    let senseless = |why: &dyn fmt::Display| {
        io::Error::new(io::ErrorKind::InvalidData, format!("the membership in the log makes no sense: {why}"))
    };
    if stored.voters.iter().any(BTreeSet::is_empty) {
        return Err(senseless(&"a set of voters is empty"));
    }
    Membership::new(stored.voters, nodes).map_err(|error| senseless(&error))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::identity::BootstrapId;

    /// The bytes are a membership of the oldest supported version.
    /// Catches: a cluster that does not open after an upgrade.
    #[test]
    fn a_membership_without_directories_is_read_and_written_as_it_was() {
        // One set of two voters, 1 and 2. Then two addresses, each with node number, length and text.
        let blob = [&[1, 2, 1, 2, 2, 1, 3][..], b"a:1", &[2, 3], b"b:2"].concat();
        let membership = decode_membership(&blob).unwrap();
        assert!(membership.nodes().all(|(_, node)| node.directory == Directory::Unrecorded));
        assert_eq!(membership.get_node(&2).unwrap().addr, "b:2");
        assert_eq!(encode_membership(&membership).unwrap(), blob);
    }

    /// Catches: a membership in which no node can ever lead. openraft does not check what it is given.
    #[test]
    fn a_membership_with_an_empty_set_of_voters_is_refused() {
        // One set without voters, and one address.
        let blob = [&[1, 0, 1, 1, 3][..], b"a:1"].concat();
        let error = decode_membership(&blob).unwrap_err();
        assert!(error.to_string().contains("a set of voters is empty"), "{error}");
    }

    #[test]
    fn stored_entries_and_votes_come_back_unchanged() {
        let bootstrap = Some(BootstrapId { cluster_id: [7; 16], number: 9 });
        let member = |addr: &str, directory| RaftMember {
            addr: addr.into(),
            directory,
            bootstrap,
            phase: BootstrapPhase::Open,
            learner: addr == "b:2",
        };
        let recorded = [member("a:1", Directory::Is(5)), member("b:2", Directory::Awaited)];
        let unrecorded = [RaftMember { addr: "a:1".into(), ..RaftMember::default() }];
        for nodes in [recorded.to_vec(), unrecorded.to_vec()] {
            let membership =
                Membership::new(vec![BTreeSet::from([1])], (1..).zip(nodes).collect::<BTreeMap<_, _>>());
            let entry = RaftEntry {
                log_id: log_id(Position { term: 3, index: 9 }),
                payload: EntryPayload::Membership(membership.unwrap()),
            };
            let stored = to_vlog_entry(entry.clone()).unwrap();
            assert_eq!(stored.at, Position { term: 3, index: 9 });
            assert_eq!(from_vlog_entry(stored).unwrap(), entry);
        }

        for vote in [RaftVote::new(4, 2), RaftVote::new_committed(5, 1)] {
            assert_eq!(from_vlog_vote(to_vlog_vote(&vote)).unwrap(), vote);
        }
    }
}
