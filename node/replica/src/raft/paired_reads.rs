//! Linearizable reads on a follower with one round trip instead of two.
//!
//! A read needs proof that no other leader was elected before it began. Usually the leader gets that from a round of
//! heartbeats. But among three voters, the asking follower and the leader are a majority already:
//!
//! ```text
//! the read begins -> the follower's log has vote V -> the leader's state has vote V -> its commit index is the read index
//! ```
//! Each election needs one of the two, and a vote is in the log before it is answered. So the proof needs no clock.

use std::collections::BTreeSet;

use openraft::ServerState;

use super::Core;
use super::peer::wire::{WireVote, from_wire_vote, to_wire_vote};
use super::types::from_vlog_vote;

/// Returns the vote that a follower sends for reads that began before this call; `None` if its log has none.
pub(super) fn own_vote(core: &Core) -> Option<WireVote> {
    // Not from the metrics, which may lag behind a vote that is already granted.
    from_vlog_vote(core.store().log().vote()?).ok().map(|vote| to_wire_vote(&vote))
}

/// Returns true if this node leads under the vote of `follower`, and the two are a majority.
pub(super) async fn is_confirmed_by(core: &Core, follower: u64, vote: WireVote) -> bool {
    let leader = core.id();
    let checking = core.raft().with_raft_state(move |state| {
        let voters = state.membership_state.effective().membership().get_joint_config();
        state.server_state == ServerState::Leader
            && *state.vote_ref() == from_wire_vote(vote)
            && are_majority([leader, follower].into(), voters)
    });
    matches!(core.health().watchdog().answer(checking).await, Ok(Ok(true)))
}

/// `voters` has two sets during a change of the members.
fn are_majority(nodes: BTreeSet<u64>, voters: &[BTreeSet<u64>]) -> bool {
    voters.iter().all(|set| 2 * set.intersection(&nodes).count() > set.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a stale read on a learner, or on one of five voters, that is cut off together with the old leader.
    #[test]
    fn two_nodes_are_a_majority_of_at_most_three_voters() {
        let cases: [(&[&[u64]], bool); 7] = [
            (&[&[1, 2]], true),
            (&[&[1, 2, 3]], true),
            (&[&[1, 3, 4]], false),
            (&[&[1, 2, 3, 4]], false),
            (&[&[1, 2, 3, 4, 5]], false),
            (&[&[1, 2, 3], &[1, 2, 4]], true),
            (&[&[1, 2, 3], &[1, 3, 4]], false),
        ];
        for (voters, expected) in cases {
            let sets: Vec<BTreeSet<u64>> = voters.iter().map(|set| set.iter().copied().collect()).collect();
            assert_eq!(are_majority([1, 2].into(), &sets), expected, "{voters:?}");
        }
    }
}
