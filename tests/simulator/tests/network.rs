//! Networks with high latency, low bandwidth, resets and port mappings.

use std::cell::RefCell;
use std::time::Duration;

use kv_client::Client;
use kv_simulator::simulate;
use kv_tests::{IDS, next_node, noise};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const PATIENCE: Duration = Duration::from_secs(60);

/// Catches: heartbeats that must be answered before the next one is due, or votes that need a new
/// connection each.
#[test]
fn nodes_150_ms_apart_keep_their_leader_and_elect_another_one() {
    simulate(async |world| {
        // In each direction, so that a round trip takes 150 ms.
        world.net().set_delay(Duration::from_millis(75));
        let mut cluster = world.nodes(3).start().await;
        let all = cluster.client().with_deadline(PATIENCE);
        all.put("first", "value").await.unwrap();
        let leader = cluster.leader().await;
        let before = cluster.status_of(leader).term;
        for id in IDS {
            let near = cluster.client_of(id);
            for number in 0..10 {
                near.put(format!("{id} {number}"), "value").await.unwrap();
                assert!(near.get(format!("{id} {number}")).await.unwrap().is_some());
            }
        }
        assert_eq!(cluster.status_of(leader).term, before, "an election without need");
        cluster.kill(leader);
        all.put("second", "value").await.unwrap();
        assert!(all.get("1 9").await.unwrap().is_some());
        cluster.launch(leader).await;
        cluster.stop().await;
    });
}

/// Catches: a deadline for sending entries that does not depend on their length. A long entry would be sent
/// again and again, and no other write would succeed.
#[test]
fn long_value_passes_a_slow_link_while_reads_go_on() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        let all = cluster.client().with_deadline(PATIENCE);
        all.put("short", "value").await.unwrap();
        let leader = cluster.leader().await;
        let before = cluster.status_of(leader).term;
        // The link needs 12 seconds for the value.
        let long = noise(1, 6 << 20);
        for follower in IDS.filter(|id| *id != leader) {
            world.net().slow_down(leader, follower, 512 << 10);
        }
        let begun = Instant::now();
        let reading = async {
            loop {
                assert!(all.with_deadline(Duration::from_millis(500)).get("short").await.unwrap().is_some());
                sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            put = all.put("long", long.clone()) => assert!(put.is_ok(), "{put:?}"),
            never = reading => never,
        }
        assert!(begun.elapsed() > Duration::from_secs(10), "the link is not slow: {:?}", begun.elapsed());
        assert_eq!(cluster.status_of(leader).term, before, "an election without need");
        all.put("short", "again").await.unwrap();
        assert!(all.get("long").await.unwrap().is_some_and(|found| found.bytes == long));
        cluster.stop().await;
    });
}

/// Catches: a client that asks the same follower until its deadline, because it only tries the address that the
/// follower names for the leader.
#[test]
fn client_finds_the_leader_through_the_given_addresses() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        let leader = cluster.leader().await;
        let follower = next_node(leader);
        for is_refused in [true, false] {
            let builder = world.mapped_client(&[follower, next_node(follower), leader], is_refused);
            let client = builder.deadline(Duration::from_secs(8)).build().unwrap();
            client.put("key", "value").await.unwrap();
            assert_eq!(client.get("key").await.unwrap().unwrap().bytes, "value");
            assert!(client.stale().get("key").await.is_ok());
            // Calls that need the leader, also directly after a change.
            for next in [follower, leader] {
                client.admin().transfer_leader(next).await.unwrap();
                client.put("key", "newer").await.unwrap();
                client.admin().trust_clock().await.unwrap();
            }
        }
        cluster.stop().await;
    });
}

/// Catches: a client that does not repeat a call although repeating is safe or allowed; a node that takes a
/// broken connection for a dead peer; an entry that is lost or duplicated between two connections.
#[test]
fn clients_see_no_error_when_connections_are_reset() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        let stop = CancellationToken::new();
        let mut writers = JoinSet::new();
        for number in 0..8 {
            let builder = world.client().endpoints(cluster.addresses()).retry_unknown_writes(true);
            writers.spawn(write(builder.build().unwrap(), number, stop.clone()));
        }
        let rng = RefCell::new(StdRng::seed_from_u64(world.seed()));
        for _ in 0..100 {
            sleep(Duration::from_millis(50)).await;
            for id in IDS {
                world.net().reset(id, || rng.borrow_mut().random_ratio(1, 40));
            }
        }
        stop.cancel();
        let client = cluster.client();
        for (number, count) in writers.join_all().await {
            for round in 0..count {
                check(&client, number, round).await;
            }
        }
        let connections: u64 = IDS.map(|id| world.net().connections_to(id)).sum();
        assert!(connections > 100, "only {connections} connections were opened");
        cluster.stop().await;
    });
}

/// Writes new keys until `stop` is cancelled. Each key is written once, so a repeated write changes nothing.
/// Returns the number of the client and the number of its keys.
async fn write(client: Client, number: usize, stop: CancellationToken) -> (usize, usize) {
    let mut round = 0;
    while !stop.is_cancelled() {
        let done = client.put(key(number, round), value(number, round)).await;
        assert!(done.is_ok(), "{}: {done:?}", key(number, round));
        let older_round = round / 2;
        check(&client, number, older_round).await;
        round += 1;
        sleep(Duration::from_millis(50)).await;
    }
    (number, round)
}

async fn check(client: &Client, number: usize, round: usize) {
    let expected = value(number, round);
    let answer = client.get(key(number, round)).await;
    let is_expected =
        answer.as_ref().map(|found| found.as_ref().is_some_and(|found| found.bytes == expected));
    assert_eq!(is_expected, Ok(true), "{}", key(number, round));
}

fn key(number: usize, round: usize) -> String {
    format!("client{number}/{round}")
}

fn value(number: usize, round: usize) -> Vec<u8> {
    vec![(number + round) as u8; [20, 2_000, 20_000, 200_000][round % 4]]
}
