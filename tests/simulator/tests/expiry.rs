//! Keys that expire.

use std::time::{Duration, Instant};

use futures::TryStreamExt as _;
use kv_client::{CasOutcome, Client, Expect, Scan};
use kv_simulator::simulate;
use kv_tests::{IDS, next_node, wait};

/// Time to live of keys that expire during a test.
const SHORT: Duration = Duration::from_secs(2);

/// Time to live of keys that do not expire during a test.
const LONG: Duration = Duration::from_secs(3_600);

/// Reads a key until it has expired. Panics if this happens too early or never. `since` is the time just before its put.
async fn wait_until_expired(client: &Client, key: &'static str, since: Instant) {
    wait().until(async || client.exists(key).await.unwrap(), |exists| !exists).await;
    assert!(since.elapsed() >= SHORT, "{key} expired after {:?}", since.elapsed());
}

async fn keys(client: &Client) -> Vec<bytes::Bytes> {
    client.scan(Scan::all().keys_only()).map_ok(|item| item.key).try_collect().await.unwrap()
}

/// Catches: a follower that uses its own clock; a new leader whose log time is behind that of the previous
/// leader; a snapshot or a log that loses expiry times.
#[test]
fn three_nodes_agree_on_expired_keys_after_leader_changes() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let all = cluster.client();
        let put_short_lived = async |key, bytes| {
            let since = Instant::now();
            all.put_with_ttl(key, vec![2; bytes], SHORT).await.unwrap();
            since
        };
        all.put_with_ttl("long", vec![1; 5_000], LONG).await.unwrap();
        let long = all.get("long").await.unwrap().unwrap();

        // This read goes to a follower, which gets the log time from the leader.
        let first = cluster.leader().await;
        let since = put_short_lived("read on a follower", 1).await;
        wait_until_expired(&cluster.client_of(next_node(first)), "read on a follower", since).await;

        // The leader changes twice before the key expires: by a transfer, and by a kill.
        let since = put_short_lived("while leadership moves", 5_000).await;
        let second = next_node(first);
        all.admin().transfer_leader(second).await.unwrap();
        cluster.kill(second);
        wait_until_expired(&all, "while leadership moves", since).await;
        cluster.launch(second).await;

        let since = put_short_lived("while no node runs", 1).await;
        cluster.kill_all();
        cluster.launch_all().await;
        for id in IDS {
            let client = cluster.client_of(id);
            wait_until_expired(&client, "while no node runs", since).await;
            let found = client.get("long").await.unwrap().unwrap();
            // Each node shows the time of expiry by its own clock, and records its difference to log time in steps.
            let difference = found.expires_at.unwrap().abs_diff(long.expires_at.unwrap());
            assert!(difference <= 10, "{difference} s on node {id}");
            assert_eq!((found.revision, found.bytes), (long.revision, long.bytes.clone()), "on node {id}");
            assert_eq!(keys(&client).await, ["long"], "on node {id}");
        }
        let swapped = all.compare_and_set("while no node runs", Expect::Absent, "anew").await.unwrap();
        assert!(matches!(swapped, CasOutcome::Done { .. }), "{swapped:?}");
        for id in IDS {
            assert!(cluster.client_of(id).get("while no node runs").await.unwrap().is_some());
        }

        cluster.stop().await;
    });
}

/// Catches: a leader that updates the log time only for reads. Without reads, compaction would never see
/// that keys have expired.
#[test]
fn expired_values_become_garbage_without_reads() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        for number in 0..10 {
            let value = vec![number; 100_000];
            client.put_with_ttl(format!("{number}"), value, SHORT).await.unwrap();
        }
        client.put("stays", "v").await.unwrap();
        let admin = client.admin();
        admin.flush().await.unwrap();
        // Counts only values in segments. The short value of `stays` is in a table.
        let live = async || -> u64 {
            admin.segments().await.unwrap().iter().map(|segment| segment.live_bytes).sum()
        };
        // After a minute, the periodic timestamp entry would update the log time anyway.
        wait().within(Duration::from_secs(50)).until(live, |bytes| *bytes == 0).await;
        assert_eq!(keys(&client).await, ["stays"]);
        node.stop().await;
    });
}
