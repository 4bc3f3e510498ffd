//! Round trips of a linearizable read on a follower.

use std::time::Duration;

use kv_client::MemberChange;
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::next_node;
use tokio::time::Instant;

/// Time from one machine to another.
const DELAY: Duration = Duration::from_millis(20);

/// Returns the round trips of the fastest of some reads, without that of the client.
async fn round_trips(world: &World, cluster: &SimulatedCluster) -> u32 {
    cluster.client().put("key", "value").await.unwrap();
    let follower = next_node(cluster.leader().await);
    let reader = cluster.client_of(follower).reading_nearby();
    world.net().set_latency(Duration::from_micros(100));
    world.net().set_delay(DELAY);
    let mut fastest = Duration::MAX;
    for _ in 0..10 {
        let began = Instant::now();
        assert_eq!(reader.get("key").await.unwrap().unwrap().bytes, "value");
        fastest = fastest.min(began.elapsed());
    }
    fastest.div_duration_f64(2 * DELAY) as u32 - 1
}

/// Catches: a round of heartbeats for each read.
#[test]
fn follower_and_leader_confirm_a_read_among_three_voters() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        cluster.client().put("first", "write").await.unwrap();
        assert_eq!(round_trips(&world, &cluster).await, 1);
    });
}

/// Catches: a leader that takes itself and a learner for a majority.
#[test]
fn leader_asks_the_voters_for_the_read_of_a_learner() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        let client = cluster.client();
        client.put("first", "write").await.unwrap();
        let id = next_node(cluster.leader().await);
        client.admin().change_members(&MemberChange::Demote { id }, false).await.unwrap();
        assert_eq!(round_trips(&world, &cluster).await, 2);
    });
}
