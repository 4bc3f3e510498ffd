//! A node that was down catches up: from the log of the others, or by a transfer.

use std::time::Duration;

use kv_replica::FixedLimits;
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::{IDS, next_node, noise, wait};

fn with_short_log(world: &World) -> SimulatedCluster {
    with_short_segments(world).setting("raft.retained_log_bytes", "2MiB")
}

fn with_short_segments(world: &World) -> SimulatedCluster {
    world
        .nodes(3)
        .setting("engine.log_flush_bytes", "1MiB")
        .setting("engine.segment_bytes_min", "1MiB")
        .setting("engine.segment_bytes_max", "1MiB")
}

/// Catches: a leader that purges entries which a follower lacks; a follower that keeps fewer entries than
/// its leader; a log that is not purged when all nodes have caught up.
#[test]
fn restarted_node_gets_entries_from_a_new_leader_before_they_are_purged() {
    simulate(async |world| {
        // The entries take 29 MiB. When all nodes are up to date, they keep only 8 MiB of the log.
        const WRITES: u64 = 400;
        let value = |number| noise(number, 75 << 10);
        let limits = FixedLimits { spare_log_bytes: 8 << 20, ..FixedLimits::default() };
        let mut cluster = with_short_segments(&world).limits(limits).start().await;
        let client = cluster.client();
        for number in 0..10 {
            client.put(number.to_string(), value(number)).await.unwrap();
        }
        let leader = cluster.leader().await;
        let outdated = next_node(leader);
        cluster.kill(outdated);
        for number in 10..WRITES {
            client.put((number % 50).to_string(), value(number)).await.unwrap();
        }
        // Only the third node still has the entries that the restarted one lacks.
        cluster.kill(leader);
        cluster.launch(outdated).await;
        client.put("last", value(WRITES)).await.unwrap();
        // After a snapshot, the log would begin behind nearly all of the writes.
        assert!(
            cluster.status_of(outdated).first_log < WRITES / 2,
            "the node received a snapshot, not the log"
        );

        cluster.launch(leader).await;
        for id in IDS {
            cluster.wait_for_purge(id, WRITES / 2).await;
        }
        cluster.stop().await;
    });
}

/// Catches: a snapshot that lacks a key or restores a deleted one; entries after the snapshot that do not
/// continue it; a purge that waits for the node that is down; an installation that is lost or incomplete
/// after a crash.
#[test]
fn restarted_node_receives_a_snapshot_during_writes() {
    simulate(async |world| {
        // Later numbers overwrite the values of earlier ones. Some values are in segments, and some in tables.
        let key = |number: usize| format!("key{:04}", number % 400);
        let value = |number: usize| noise(number as u64, [100, 2 << 10, 10 << 10, 75 << 10][number % 4]);
        let mut cluster = with_short_log(&world).start().await;
        let client = cluster.client();
        for number in 0..40 {
            client.put(key(number), value(number)).await.unwrap();
        }
        let follower = next_node(cluster.leader().await);
        cluster.kill(follower);
        for number in 40..600 {
            client.put(key(number), value(number)).await.unwrap();
        }
        // No later write has the same key.
        let deleted = 407;
        client.delete(key(deleted)).await.unwrap();
        // The purge does not wait for the node that is down, whose log ends after about 40 entries.
        let leader = cluster.leader().await;
        cluster.wait_for_purge(leader, 300).await;

        cluster.launch(follower).await;
        for number in 600..800 {
            client.put(key(number), value(number)).await.unwrap();
        }
        // The node answers from its own data, which it has received from the leader.
        let follower_client = cluster.client_of(follower);
        // The last 400 writes, which are the newest ones of all keys.
        for number in 400..800 {
            let found = follower_client.get(key(number)).await.unwrap().map(|found| found.bytes.to_vec());
            let expected = (number != deleted).then(|| value(number));
            assert!(found == expected, "{}", key(number));
        }
        // The installation is durable: a crash right after it loses nothing.
        cluster.kill(follower);
        cluster.launch(follower).await;
        assert!(follower_client.get(key(500)).await.unwrap().is_some_and(|found| found.bytes == value(500)));
        assert!(cluster.status_of(follower).first_log > 40, "the node received the log, not a snapshot");

        cluster.stop().await;
    });
}

/// Catches: a snapshot that is sent from the beginning after each lost connection; a log that is purged
/// while a snapshot is under way, so that the follower needs another snapshot each time.
#[test]
fn interrupted_snapshot_continues_where_it_stopped() {
    simulate(async |world| {
        let mut cluster = with_short_log(&world).start().await;
        let all = cluster.client();
        let value = |number| noise(number, 256 << 10);
        all.put("0", value(0)).await.unwrap();
        let leader = cluster.leader().await;
        let outdated = next_node(leader);
        cluster.kill(outdated);
        for number in 0..80 {
            all.put(number.to_string(), value(number)).await.unwrap();
        }
        all.admin().on(cluster.address(leader)).flush().await.unwrap();
        cluster.wait_for_purge(leader, 60).await;
        // At this bandwidth, the snapshot of 20 MiB takes some seconds.
        world.net().slow_down(leader, outdated, 4 << 20);
        let passed_before = world.net().bytes_to(outdated);
        let passed_mib = || (world.net().bytes_to(outdated) - passed_before) >> 20;
        cluster.launch(outdated).await;
        for part in 1..=4 {
            let write_and_look = async || {
                all.put("during", "short").await.unwrap();
                passed_mib()
            };
            wait().until(write_and_look, |mib| *mib >= 5 * part).await;
            world.net().reset(outdated, || true);
        }
        let only_outdated = cluster.client_of(outdated).with_deadline(Duration::from_secs(60));
        wait().until(async || cluster.status_of(outdated).applied, |applied| *applied > 80).await;
        for number in 0..80 {
            let found = only_outdated.get(number.to_string()).await.unwrap();
            assert!(found.is_some_and(|found| found.bytes == value(number)));
        }
        // If the snapshot started from the beginning after each reset, 40 MiB would pass. Each reset may repeat a page of 4 MiB.
        assert!((20..37).contains(&passed_mib()), "{} MiB for a snapshot of 20 MiB", passed_mib());
        cluster.stop().await;
    });
}

/// Catches: missed entries that arrive faster than GC frees, and take the space that it needs for its copies.
#[test]
fn missed_entries_wait_for_gc_on_a_low_disk() {
    simulate(async |world| {
        let mut limits = FixedLimits { spare_log_bytes: 1 << 20, ..FixedLimits::default() };
        limits.gc.reserve_bytes = 3 << 20;
        let cluster = with_short_segments(&world).setting("engine.full_disk_reserve_bytes", "1MiB");
        let mut cluster = cluster.limits(limits).start().await;
        let client = cluster.client();
        // Each file keeps some live values, so only GC can free it.
        let write = async |numbers: std::ops::Range<u64>| {
            for number in numbers {
                let key = if number % 8 == 0 { number } else { number % 8 };
                client.put(key.to_string(), noise(number, 64 << 10)).await.unwrap();
            }
        };
        write(0..64).await;
        let away = next_node(cluster.leader().await);
        cluster.kill(away);
        write(64..640).await;
        cluster.launch(away).await;
        // The node has missed 36 MiB.
        cluster.disk(away).fill(24 << 20);
        let mut free_bytes_min = u64::MAX;
        let look = async || {
            free_bytes_min = free_bytes_min.min(cluster.disk(away).free_bytes());
            cluster.status_of(away).applied
        };
        wait().until(look, |applied| *applied > 640).await;
        assert!(free_bytes_min > 3 << 20, "only {free_bytes_min} bytes were free");
        assert!(!world.log().contains("a transfer has ended"));
        cluster.stop().await;
    });
}

/// Catches: a rebuild that reports success, although its transfer has reused the values that it had to replace; a member
/// that trusts its values again after a restart.
#[test]
fn rebuild_sends_all_values_although_the_member_has_them() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let client = cluster.client().with_deadline(Duration::from_secs(600));
        for number in 0..32 {
            client.put(number.to_string(), noise(number, 256 << 10)).await.unwrap();
        }
        let leader = cluster.leader().await;
        let rebuilt = next_node(leader);
        let applied = cluster.status_of(leader).applied;
        wait().until(async || cluster.status_of(rebuilt).applied, |own| *own >= applied).await;
        world.net().slow_down(leader, rebuilt, 256 << 10);
        let passed_before = world.net().bytes_to(rebuilt);
        let passed_mib = || (world.net().bytes_to(rebuilt) - passed_before) >> 20;
        let rebuilding = tokio::spawn(async move { client.admin().rebuild_node(rebuilt).await });
        wait().until(async || passed_mib() >= 1 || rebuilding.is_finished(), |is_due| *is_due).await;
        assert!(!rebuilding.is_finished(), "the rebuild has ended after {} MiB", passed_mib());

        cluster.kill(rebuilt);
        cluster.launch(rebuilt).await;
        rebuilding.await.unwrap().unwrap();
        assert!(passed_mib() >= 8, "only {} MiB were sent", passed_mib());
        cluster.stop().await;
    });
}

/// Starts a cluster in which a follower is down, and lacks 20 MiB that take over a minute. Returns the leader and this follower.
async fn with_slow_transfer(world: &World) -> (SimulatedCluster, u64, u64) {
    let cluster = with_short_log(world).setting("raft.snapshot_bytes_per_second_max", "256KiB");
    let mut cluster = cluster.start().await;
    let client = cluster.client();
    client.put("first", "").await.unwrap();
    let leader = cluster.leader().await;
    let away = next_node(leader);
    cluster.kill(away);
    for number in 0..80 {
        client.put(number.to_string(), noise(number, 256 << 10)).await.unwrap();
    }
    cluster.wait_for_purge(leader, 40).await;
    (cluster, leader, away)
}

/// Waits until a node reports a problem with this text, and returns the kinds of all its problems.
async fn kinds_with(cluster: &SimulatedCluster, asked: u64, text: &str) -> Vec<String> {
    let admin = cluster.client().admin().on(cluster.address(asked));
    let problems = async || admin.cluster_health().await.unwrap().problems;
    let found =
        wait().until(problems, |found| found.iter().any(|problem| problem.message.contains(text))).await;
    found.into_iter().map(|problem| problem.kind).collect()
}

/// Catches: another problem of a receiver that hides the warning; writes that have stopped without a word in the health.
#[test]
fn health_says_what_a_transfer_means_for_writes() {
    simulate(async |world| {
        let (mut cluster, leader, away) = with_slow_transfer(&world).await;
        let passed_before = world.net().bytes_to(away);
        cluster.launch(away).await;
        wait().until(async || world.net().bytes_to(away) - passed_before, |bytes| *bytes > 1 << 20).await;
        assert_eq!(kinds_with(&cluster, leader, "stop no other node").await, ["behind"]);
        cluster.disk(away).fill(8 << 20);
        let kinds = kinds_with(&cluster, leader, "disk").await;
        assert!(kinds.iter().any(|kind| kind == "behind"), "{kinds:?}");
        cluster.kill(next_node(away));
        let kinds = kinds_with(&cluster, leader, "no majority of the voters confirms writes").await;
        assert!(kinds.iter().any(|kind| kind == "no-quorum"), "{kinds:?}");
    });
}

/// Catches: a node without data whose empty records count as those of the cluster.
#[test]
fn replaced_node_judges_only_itself_during_its_transfer() {
    simulate(async |world| {
        let (mut cluster, leader, away) = with_slow_transfer(&world).await;
        let admin = cluster.client().admin();
        admin.replace_node(away, away, &cluster.address(away)).await.unwrap();
        cluster.empty_disk(away);
        cluster.launch(away).await;
        assert_eq!(kinds_with(&cluster, leader, "it has received").await, ["joining"]);
    });
}
