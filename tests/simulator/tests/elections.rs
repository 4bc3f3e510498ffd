//! Elections after hand-overs, restarts and restores.

use std::time::Duration;

use kv_simulator::simulate;
use kv_tests::next_node;
use tokio::time::Instant;

/// Catches: voters that take the successor for an ordinary candidate, and refuse it until the lease of its leader ends.
#[test]
fn hand_over_waits_for_no_lease_although_a_voter_misses_it() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        cluster.client().put("key", "value").await.unwrap();
        let leader = cluster.leader().await;
        let (successor, term) = (next_node(leader), cluster.status_of(leader).term);
        world.net().cut(leader, next_node(successor));
        cluster.client_of(leader).admin().transfer_leader(successor).await.unwrap();
        assert_eq!(cluster.status_of(successor).term, term + 1, "the first election has failed");
        world.net().heal();
        cluster.stop().await;
    });
}

/// Catches: a follower that forgets in a restart which lease it has confirmed. The leader would still answer reads while
/// the next one accepts writes.
#[test]
fn restarted_follower_elects_no_leader_while_its_lease_lasts() {
    simulate(async |world| {
        let lease = Duration::from_secs(3);
        let nodes = world.nodes(3).setting("raft.election_timeout_ms_max", lease.as_millis());
        let mut cluster = nodes.start().await;
        cluster.client().put("key", "value").await.unwrap();
        // Until then, the candidate may lack entries of the start.
        tokio::time::sleep(3 * lease).await;
        let leader = cluster.leader().await;
        let restarted = next_node(leader);
        world.net().cut(leader, next_node(restarted));
        // From then on, the third node asks for votes.
        tokio::time::sleep(2 * lease).await;
        cluster.isolate(leader);
        let confirmed = Instant::now();
        cluster.kill(restarted);
        cluster.launch(restarted).await;
        cluster.leader_after(leader).await;
        assert!(confirmed.elapsed() >= lease, "a new leader after {:?}", confirmed.elapsed());
        world.net().heal();
        cluster.stop().await;
    });
}

/// Catches: a sole voter that elects itself before it has skipped terms, and a follower that cannot skip them because of
/// the lease of its last leader. New entries would get the terms of lost ones.
#[test]
fn restored_nodes_lead_in_no_term_that_the_original_may_have_used() {
    simulate(async |world| {
        for count in [1, 3] {
            let mut cluster = world.nodes(count).start().await;
            cluster.client().put("key", "value").await.unwrap();
            cluster.kill_all();
            let copies: Vec<_> = cluster.ids().into_iter().map(|id| cluster.disk(id).backup()).collect();
            cluster.restore(&copies).await;
            let status = cluster.status_of(cluster.leader().await);
            assert!(status.term > 1 << 20, "{count} nodes: {status:?}");
            cluster.stop().await;
        }
    });
}
