//! Simulated operator, who does what the message of a stopped node says, and uses only documented commands.
//!
//! A node is dismissed if the cluster does not know its data directory. It then stops with a message. A voter
//! is recorded if the membership names its data directory.

use std::time::Duration;

use kv_api::members::MemberChange;
use tokio::time::{Instant, sleep, timeout};

use crate::check::LOOK_MS;
use crate::cluster::Cluster;
use crate::net::Host;
use crate::rng::Rng;
use crate::trace::note;

/// Maximum time until all nodes are recorded voters again.
const RECOVERY: Duration = Duration::from_secs(120);
/// Maximum time that a command may take.
const COMMAND_MAX: Duration = Duration::from_secs(10);
/// Time between two attempts of a command.
const PAUSE: Duration = Duration::from_millis(500);
/// The commands change the members, and do not only show what would change.
const DRY_RUN: bool = false;

/// Brings back every dismissed node, and removes the node that is to leave. Returns when all nodes are
/// recorded voters; while a node is absent, does not wait for that.
pub async fn bring_back_nodes(cluster: &mut Cluster, rng: &Rng) {
    let until = Instant::now() + RECOVERY;
    while !is_well(cluster) {
        assert!(
            Instant::now() < until,
            "all nodes run, but not all are recorded voters: {:?}, dismissed: {:?}",
            cluster.watch().views(),
            cluster.dismissed()
        );
        if let Some(id) = cluster.leaving {
            let leader = cluster.leading().and_then(|leader| cluster.running().lock().get(&leader).cloned());
            let is_member =
                leader.is_none_or(|leader| leader.raft.members().iter().any(|member| member.id == id));
            if is_member {
                remove(cluster, id).await;
                sleep(PAUSE).await;
            } else if !cluster.runs(id) {
                cluster.retire(id);
            }
        }
        let leaving = cluster.leaving;
        for (id, why) in cluster.dismissed().into_iter().filter(|(id, _)| leaving != Some(*id)) {
            if do_what_message_says(cluster, rng, id, &why).await {
                cluster.start_again(id).await;
            }
        }
        sleep(Duration::from_millis(LOOK_MS)).await;
    }
    note!("all nodes are recorded voters");
}

/// Empties all disks and starts the nodes again: the documented way out if a disk was lost while the cluster
/// was bootstrapped, and no write was acknowledged. Panics if the nodes accept no writes for another reason.
pub async fn begin_again(cluster: &mut Cluster, rng: &Rng) {
    if !cluster.watch().is_bootstrapped() && !cluster.dismissed().is_empty() {
        // The bootstrap only waits for these nodes.
        return bring_back_nodes(cluster, rng).await;
    }
    let views = cluster.watch().views();
    assert!(
        cluster.watch().disks_replaced() > 0 && cluster.watch().is_half_bootstrapped(),
        "all nodes run, but nothing can be written: {views:?}"
    );
    note!("a disk was lost while the cluster was bootstrapped: the operator empties all disks");
    for id in cluster.nodes() {
        cluster.empty_disk(id);
    }
    cluster.watch().begin_again();
    cluster.start_all().await;
    // Their messages were about the cluster that is gone.
    for id in cluster.dismissed().into_keys() {
        cluster.start_again(id).await;
    }
}

fn is_well(cluster: &Cluster) -> bool {
    cluster.leaving.is_none()
        && cluster.dismissed().is_empty()
        && (cluster.absent.is_some() || cluster.watch().is_whole(&cluster.nodes()))
}

/// Requests that the leader removes a node, if the node is to leave. Ignores the result, because the answer
/// may be lost although the node was removed.
pub async fn remove(cluster: &Cluster, id: Host) {
    let leader = cluster.leading().and_then(|leader| cluster.running().lock().get(&leader).cloned());
    if let Some(leader) = leader.filter(|_| cluster.leaving == Some(id)) {
        let removing = leader.raft.change_members(MemberChange::Remove { id }, DRY_RUN);
        let removed = timeout(COMMAND_MAX, removing).await;
        note!("the operator removes node {id}: {removed:?}");
    }
}

/// Does what the last message of a stopped node says. Returns true if the node can be started now.
pub async fn do_what_message_says(cluster: &mut Cluster, rng: &Rng, id: Host, why: &str) -> bool {
    if why.contains("kvadmin cluster replace-node") {
        let address = cluster.address(id);
        let leader = cluster.leading().and_then(|leader| cluster.running().lock().get(&leader).cloned());
        let Some(leader) = leader else {
            sleep(PAUSE).await;
            return false;
        };
        let replace = MemberChange::Replace { old: id, new: id, addr: address };
        let replaced = leader.raft.change_members(replace, DRY_RUN).await;
        note!("the operator replaces node {id}: {replaced:?}");
        if replaced.is_err() {
            sleep(PAUSE).await;
            return false;
        }
        // A directory with other data must be emptied. Else the documentation allows both: to keep the new
        // directory as it is, or to empty it.
        if why.contains("holds other data") || rng.one_in(2) {
            cluster.empty_disk(id);
        }
    } else if why.contains("is not a member") && !cluster.watch().is_recorded(id) {
        // The node was about to join, and asked a member that did not have the change of the membership yet.
        cluster.empty_disk(id);
    } else if why.contains("empty it to join the others") || why.contains("empty the data directory") {
        cluster.empty_disk(id);
    } else {
        panic!("node {id} does not say what to do: {why}");
    }
    true
}
