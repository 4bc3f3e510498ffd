//! Tests of the decisions about membership changes.

use openraft::Membership;

use super::*;
use crate::identity::BootstrapId;
use crate::raft::types::committed_view;

const BOOTSTRAP: BootstrapId = BootstrapId { cluster_id: [7; 16], number: 5 };

fn member(id: u64) -> RaftMember {
    RaftMember {
        addr: format!("10.0.0.{id}:7400"),
        directory: Directory::Is(10 * id),
        bootstrap: Some(BOOTSTRAP),
        phase: BootstrapPhase::Open,
        learner: false,
    }
}

/// Plans a change on node 1, the leader of a cluster with these voters. Only the nodes in `answering` answer.
/// Returns the members and their roles after the change.
fn plan(voters: &[u64], answering: &[u64], change: &MemberChange) -> Result<Vec<(u64, MemberRole)>, String> {
    let nodes: BTreeMap<u64, RaftMember> = voters.iter().map(|id| (*id, member(*id))).collect();
    let members = Membership::new(vec![voters.iter().copied().collect()], nodes).unwrap();
    let current = CurrentMembership {
        members: &members,
        own: 1,
        own_directory: 10,
        cluster_id: [7; 16],
        answering: answering.iter().copied().collect(),
        behind: BTreeSet::new(),
    };
    let plan = current.plan(change).map_err(|error| error.to_string())?;
    Ok(plan.after.into_iter().map(|member| (member.id, member.role)).collect())
}

fn add(id: u64, addr: &str) -> MemberChange {
    MemberChange::Add { id, addr: addr.into(), learner: false }
}

#[test]
fn mistakes_are_refused_with_the_reason() {
    let all = [1, 2, 3];
    let refused = |voters: &[u64], answering: &[u64], change, why: &str| {
        let error = plan(voters, answering, &change).unwrap_err();
        assert!(error.contains(why), "{error}");
    };
    refused(&all, &all, add(2, "10.0.0.9:7400"), "choose a number that is not in use");
    refused(&[1], &[1], add(1, "10.0.0.9:7400"), "choose a number that is not in use");
    refused(&all, &all, add(4, "10.0.0.2:7400"), "is the address of node 2");
    refused(&all, &all, add(4, "0.0.0.0:7400"), "is not HOST:PORT");
    let of_length = |bytes: usize| add(4, &format!("{}:7400", "h".repeat(bytes - 5)));
    assert!(plan(&all, &all, &of_length(ADDRESS_BYTES_MAX)).is_ok());
    refused(&all, &all, of_length(ADDRESS_BYTES_MAX + 1), "more than 300 bytes");
    refused(&all, &all, add(0, "10.0.0.9:7400"), "start at 1");
    refused(&all, &all, add(4, "10.0.0.9:0"), "is not HOST:PORT");
    refused(&all, &all, add(4, "127.0.0.1:7400"), "from its own machine only");
    refused(&all, &all, MemberChange::Remove { id: 9 }, "its members are 1, 2, 3");
    refused(&[1], &[1], MemberChange::Remove { id: 1 }, "the only one with a vote");
    refused(&[1], &[1], MemberChange::Demote { id: 1 }, "the only one with a vote");
    refused(&[1, 2], &[1], MemberChange::Remove { id: 2 }, "needs a majority of nodes [1, 2]");
    refused(&all, &[1, 3], MemberChange::Remove { id: 3 }, "needs a majority of nodes [1, 2]");
    let replace = MemberChange::Replace { old: 3, new: 4, addr: "10.0.0.4:7400".into() };
    refused(&all, &all, replace.clone(), "stop it first");
    assert_eq!(plan(&all, &[1, 2], &replace).unwrap().last(), Some(&(4, MemberRole::Voter)));
    assert_eq!(
        plan(&all, &[1, 2], &MemberChange::Remove { id: 3 }).unwrap().len(),
        2,
        "a member that is down can be removed"
    );
}

/// Catches: `kvadmin cluster add-node --wait` that ends while a write still needs the old majority. If the old
/// node is stopped then, the cluster accepts no write.
#[test]
fn member_whose_vote_is_not_committed_is_joining() {
    let membership = |voters: &[&[u64]]| -> RaftMembership {
        let voters = voters.iter().map(|list| list.iter().copied().collect()).collect();
        Membership::new(voters, (1..=2).map(|id| (id, member(id))).collect::<BTreeMap<_, _>>()).unwrap()
    };
    let role_of_2 = |committed| committed_view(&membership(&[&[1, 2]]), &committed)[1].role;
    assert_eq!(role_of_2(membership(&[&[1]])), MemberRole::Joining);
    assert_eq!(role_of_2(membership(&[&[1], &[1, 2]])), MemberRole::Joining);
    assert_eq!(role_of_2(membership(&[&[1, 2]])), MemberRole::Voter);
    assert_eq!(role_of_2(RaftMembership::default()), MemberRole::Voter, "nothing is committed yet");
}

/// Catches: a single node that adds a second one without recording its own directory, or at an address
/// that the second node cannot reach.
#[test]
fn adding_a_second_node_bootstraps_the_cluster() {
    fn current(members: &RaftMembership) -> CurrentMembership<'_> {
        let (own, own_directory, cluster_id) = (1, 10, [7; 16]);
        CurrentMembership {
            members,
            own,
            own_directory,
            cluster_id,
            answering: [1].into(),
            behind: [].into(),
        }
    }
    let alone = |addr: &str| crate::raft::types::first_membership(&[(1, addr.to_owned())].into()).unwrap();
    let members = alone("10.0.0.1:7400");
    let plan = current(&members).plan(&add(2, "10.0.0.2:7400")).unwrap();
    let [Step::SetNodes(nodes)] = &plan.steps[..] else { panic!("{plan:?}") };
    assert_eq!((nodes[&1].directory, nodes[&2].directory), (Directory::Is(10), Directory::Awaited));
    assert!(nodes[&1].bootstrap.is_some() && nodes[&1].bootstrap == nodes[&2].bootstrap);
    // Node 1 runs with a copy of its directory: the membership records directory 9, and the copy is 10.
    let restored = RaftMember { directory: Directory::Is(9), ..member(1) };
    let copied = Membership::new(vec![[1].into()], BTreeMap::from([(1, restored)])).unwrap();
    let plan = current(&copied).plan(&add(2, "10.0.0.2:7400")).unwrap();
    let [Step::SetNodes(nodes)] = &plan.steps[..] else { panic!("{plan:?}") };
    assert_eq!((nodes[&1].directory, nodes[&2].bootstrap), (Directory::Is(10), Some(BOOTSTRAP)));
    let error = current(&members).plan(&add(1, "10.0.0.2:7400")).unwrap_err();
    assert!(error.to_string().contains("is a member already"), "{error}");
    for unreachable in ["0.0.0.0:7400", "127.0.0.1:7400"] {
        let members = alone(unreachable);
        let error = current(&members).plan(&add(2, "10.0.0.2:7400")).unwrap_err();
        assert!(error.to_string().contains("--advertise"), "{error}");
    }
}
