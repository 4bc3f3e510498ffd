//! Joint consensus for each change of the voters: first an entry with the old and the new voters, then one with the new.
//!
//! openraft skips the first entry if all majorities of the two sets overlap, as when one of three voters leaves. That is
//! safe while each voter keeps its disk. The rules for emptied directories also need a majority of the old voters to store
//! the change: without that, the model checker `identity_model` of commit 459a84ba loses a write.

use std::fmt;

use openraft::errors::MembershipError;
use openraft::membership::{RaftMembership as _, RaftMembershipEdit};

use super::types::{RaftMembership, Step};

/// Change of the membership that stops at the joint entry, if it changes the voters.
#[derive(Debug)]
pub struct JointChange(Step);

impl JointChange {
    pub(super) fn new(steps: Vec<Step>) -> Self {
        Self(Step::Batch(steps))
    }

    /// Returns the step that leads from a joint entry to its new voters.
    pub(super) fn completion() -> Step {
        Step::AddVoterIds([].into())
    }
}

impl fmt::Display for JointChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl RaftMembershipEdit<RaftMembership> for JointChange {
    type Error = <Step as RaftMembershipEdit<RaftMembership>>::Error;

    fn apply(
        self,
        before: &RaftMembership,
        retain: bool,
    ) -> Result<RaftMembership, MembershipError<u64, Self::Error>> {
        let after = self.0.apply(before, retain)?;
        let keeps_voters = after.get_joint_config().last() == before.get_joint_config().last();
        Ok(if keeps_voters { after } else { before.joint_with(&after) })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Catches: a change of one voter that a majority of the old voters need not store.
    #[test]
    fn one_voter_joins_or_leaves_through_a_joint_entry() {
        let retain = false;
        let apply =
            |step, before: &RaftMembership| JointChange::new(vec![step]).apply(before, retain).unwrap();
        let (two, three) = (BTreeSet::from([1, 2]), BTreeSet::from([1, 2, 3]));

        let joint =
            apply(Step::AddVoterIds([3].into()), &RaftMembership::new_with_defaults(vec![two.clone()], [3]));
        assert_eq!(joint, RaftMembership::new_with_defaults(vec![two.clone(), three.clone()], []));
        let grown = apply(JointChange::completion(), &joint);
        assert_eq!(grown, RaftMembership::new_with_defaults(vec![three.clone()], []));

        let joint = apply(Step::RemoveVoters([3].into()), &grown);
        assert_eq!(joint, RaftMembership::new_with_defaults(vec![three, two.clone()], []));
        assert_eq!(
            apply(JointChange::completion(), &joint),
            RaftMembership::new_with_defaults(vec![two], [])
        );
    }
}
