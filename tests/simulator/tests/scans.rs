//! Scans in descending order, and scans that their clients leave.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::kv::{KvRequest, KvResponse, ScanRequest};
use kv_api::transport::Service;
use kv_client::{Client, Error, Scan};
use kv_simulator::{SimulatedCluster, World, simulate};
use kv_tests::calls::{ask, open};
use kv_tests::{LongValue, wait};
use tarpc::client::Channel;

async fn found(client: &Client, scan: Scan) -> Vec<(Bytes, Option<Bytes>)> {
    let items: Vec<_> = client.scan(scan).try_collect().await.unwrap();
    items.into_iter().map(|item| (item.key, item.value)).collect()
}

/// Catches: a long value that passes for an empty one; advice that does not help; a transaction that fails for a value which
/// it has deleted.
#[test]
fn long_value_ends_a_scan_that_has_not_asked_to_omit_it() {
    simulate(async |world| {
        let node = world.nodes(1).setting("limits.value_bytes_max", "4KiB").start().await;
        let (client, long) = (node.client(), LongValue { seed: 1, bytes: 4_097 });
        client.put_stream("a", LongValue { bytes: 4_096, ..long }.stream()).await.unwrap();
        client.put_stream("long", long.stream()).await.unwrap();
        client.put("z", "").await.unwrap();
        let names_key = |error: &Error| matches!(error, Error::Invalid(why) if why.contains("\"long\""));
        for scan in [Scan::all(), Scan::all().reverse().page_items(1), Scan::all().value_bytes_max(5_000)] {
            for items in [
                client.scan(scan.clone()),
                client.walk(scan.clone()).boxed(),
                client.list(scan.clone()).boxed(),
            ] {
                let items: Vec<_> = items.collect().await;
                assert!(matches!(&items[..], [Ok(_), Err(error)] if names_key(error)), "{items:?}");
            }
            assert!(names_key(&client.transaction(async |t| t.scan(scan.clone()).await).await.unwrap_err()));
            let omitted = found(&client, scan.omit_long_values()).await;
            assert_eq!(Vec::from_iter(omitted.iter().map(|(_, value)| value.is_some())), [true, false, true]);
        }
        long.assert_is(&client, "long").await;
        for scan in [Scan::all().keys_only(), Scan::all().value_bytes_max(10)] {
            assert_eq!(found(&client, scan).await.len(), 3);
        }
        let without_long = async |t: kv_client::Transaction| {
            t.delete("long");
            Ok(t.scan(Scan::all()).await?.len())
        };
        assert_eq!(client.transaction(without_long).await, Ok(2));
    });
}

/// Catches: a page that ends or begins at the wrong key, or that shows an older version of a key.
#[test]
fn descending_scan_is_the_reverse_of_an_ascending_one() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let client = node.client();
        // Each later round overwrites a part of the keys.
        for round in 0..3 {
            for number in (0..300).filter(|number| number % (round + 1) == 0) {
                client.put(format!("k{number}"), format!("{round} {number}")).await.unwrap();
            }
            // Some versions are in tables, and some in the memtable.
            if round < 2 {
                client.admin().flush().await.unwrap();
            }
        }
        client.delete_prefix("k7").await.unwrap();
        // Longer than a page.
        client.put("k5555", vec![7; 6 << 20]).await.unwrap();
        for range in [Scan::all(), Scan::prefix("k1"), Scan::range("k2"..="k29"), Scan::range("x"..)] {
            let mut expected = found(&client, range.clone()).await;
            expected.reverse();
            // 0: as many as fit into a page.
            for items in [0, 1, 7, 100] {
                let reverse = range.clone().reverse().page_items(items);
                assert!(found(&client, reverse).await == expected, "{items} items in a page of {range:?}");
            }
            let newest = found(&client, range.clone().reverse().limit(1)).await;
            assert!(newest[..] == expected[..expected.len().min(1)], "{range:?}");
        }
        node.stop().await;
    });
}

/// Begins so many scans of two keys on one connection. Each reads one key, so the node keeps a snapshot for its next page.
async fn begin_scans(world: &World, node: &SimulatedCluster, count: usize) -> Channel<KvRequest, KvResponse> {
    for key in ["a", "b"] {
        node.client().put(key, "value").await.unwrap();
    }
    let connection = open(&*world.dialer(), &node.address(1), Service::KV, None).await;
    for _ in 0..count {
        let request = ScanRequest { limit: 1, ..ScanRequest::default() };
        ask(&connection, KvRequest::Scan { request }).await;
    }
    connection
}

/// Catches: snapshots of abandoned scans that use up the limit of open scans, so that all other scans are
/// refused.
#[test]
fn abandoned_scans_do_not_block_others() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        // More than the limit of 1,024 open scans.
        let _connection = begin_scans(&world, &node, 1_100).await;
        assert_eq!(found(&node.client(), Scan::all().page_items(1)).await.len(), 2);
        node.stop().await;
    });
}

/// Catches: a snapshot that a killed client leaves open for a minute, and with it the values that are overwritten
/// meanwhile.
#[test]
fn the_snapshot_of_a_killed_client_is_released_soon() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let connection = begin_scans(&world, &node, 1).await;
        let snapshots = async || node.metric(1, "kvnode_snapshots");
        wait().until(snapshots, |count| *count == 1.0).await;
        drop(connection);
        // 10 s, and up to 5 s until the metrics are updated.
        wait().within(Duration::from_secs(16)).until(snapshots, |count| *count == 0.0).await;
        node.stop().await;
    });
}
