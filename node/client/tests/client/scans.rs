//! Scans over several pages.

use futures::{StreamExt, TryStreamExt};
use kv_api::KvError;
use kv_client::{Client, Error, Scan};
use kv_testkit::wait;

use crate::fake::*;

/// Returns a node with the keys `k00` to `k13` and `other`. Its pages have at most three keys.
async fn filled() -> (Node, Client) {
    let node = Node::start(Fake::default()).await;
    let client = node.client();
    for i in 0..14 {
        client.put(format!("k{i:02}"), i.to_string()).await.unwrap();
    }
    client.put("other", "x").await.unwrap();
    (node, client)
}

async fn keys(client: &Client, scan: Scan) -> Vec<String> {
    let items: Vec<_> = client.scan(scan).try_collect().await.unwrap();
    items.iter().map(|item| item.key.escape_ascii().to_string()).collect()
}

#[tokio::test]
async fn all_pages_come_in_order() {
    let (node, client) = filled().await;
    let expected: Vec<_> = (0..14).map(|i| format!("k{i:02}")).collect();
    assert_eq!(keys(&client, Scan::prefix("k")).await, expected);
    assert_eq!(node.fake.count("scan"), 5, "14 keys, three in each page");
    assert_eq!(keys(&client, Scan::all()).await.len(), 15);
    assert_eq!(keys(&client, Scan::range("k03".."k05")).await, ["k03", "k04"]);
    assert_eq!(keys(&client, Scan::range("k03"..="k05")).await.len(), 3);
    assert_eq!(keys(&client, Scan::prefix("none")).await.len(), 0);
}

#[tokio::test]
async fn keys_come_in_descending_order() {
    let (_node, client) = filled().await;
    let mut expected: Vec<_> = (0..14).rev().map(|i| format!("k{i:02}")).collect();
    assert_eq!(keys(&client, Scan::prefix("k").reverse()).await, expected);
    assert_eq!(keys(&client, Scan::range("k03".."k06").reverse()).await, ["k05", "k04", "k03"]);
    expected.truncate(5);
    assert_eq!(keys(&client, Scan::prefix("k").reverse().limit(5)).await, expected);
}

/// Catches: a walk that continues at the wrong end of its range after its snapshot has expired.
#[tokio::test]
async fn a_descending_walk_continues_after_its_last_key() {
    let (node, client) = filled().await;
    let mut walk = std::pin::pin!(client.walk(Scan::prefix("k").reverse().keys_only()));
    let mut found = Vec::new();
    while let Some(item) = walk.try_next().await.unwrap() {
        found.push(item.key);
        if found.len() == 3 {
            node.fake.fail_next([KvError::SnapshotExpired]);
        }
    }
    let expected: Vec<_> = (0..14).rev().map(|i| format!("k{i:02}")).collect();
    assert_eq!(found, expected);
}

#[tokio::test]
async fn a_limit_applies_to_all_pages_together_and_no_further_page_is_requested() {
    let (node, client) = filled().await;
    assert_eq!(keys(&client, Scan::prefix("k").limit(7)).await.len(), 7);
    assert_eq!(node.fake.count("scan"), 3, "three pages");
    assert_eq!(keys(&client, Scan::prefix("k").limit(3)).await.len(), 3);
    assert_eq!(node.fake.count("scan"), 4, "one more page");
    assert_eq!(keys(&client, Scan::prefix("k").limit(4).page_items(2)).await.len(), 4);
    assert_eq!(node.fake.count("scan"), 6, "two more pages");
    assert_eq!(keys(&client, Scan::prefix("k").limit(0)).await.len(), 0);
    assert_eq!(node.fake.count("scan"), 6, "no further page");
}

/// Waits until clients have released this number of snapshots.
async fn wait_for_releases(node: &Node, count: usize) {
    wait().until(async || node.fake.count("release"), |releases| *releases >= count).await;
    assert_eq!(node.fake.count("release"), count);
}

/// Catches: a scan that ends early and does not release its snapshot, which then keeps garbage for a
/// minute.
#[tokio::test]
async fn a_scan_that_ends_early_releases_its_snapshot() {
    let (node, client) = filled().await;
    assert_eq!(keys(&client, Scan::prefix("k").limit(7)).await.len(), 7);
    assert_eq!(node.fake.count("release"), 1, "when the scan has ended");
    assert_eq!(keys(&client, Scan::prefix("k")).await.len(), 14);
    assert_eq!(node.fake.count("release"), 1, "the node knows that there are no more pages");

    let mut dropped = client.scan(Scan::all());
    assert!(dropped.next().await.unwrap().is_ok());
    drop(dropped);
    wait_for_releases(&node, 2).await;

    // The program takes all items, but does not ask for the end of the stream.
    let all_items: Vec<_> = client.scan(Scan::all().limit(2)).take(2).collect().await;
    assert_eq!(all_items.len(), 2);
    wait_for_releases(&node, 3).await;

    // The first page arrives after the stream was dropped.
    node.fake.keys().map.insert("wait".into(), ("first page".into(), 1));
    node.fake.keys().map.extend(["x1", "x2", "x3"].map(|key| (key.into(), ("x".into(), 1))));
    let mut dropped = client.scan(Scan::range("wait"..));
    assert!(futures::poll!(dropped.next()).is_pending());
    node.fake.0.arrived.notified().await;
    drop(dropped);
    node.fake.0.gate.add_permits(1);
    wait_for_releases(&node, 4).await;
}

/// Catches: a failed scan whose snapshot stays open; a stream that needs the runtime when it is dropped, as with
/// the blocking client.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_released_after_an_error_and_from_any_thread() {
    let (node, client) = filled().await;
    let mut failed = client.scan(Scan::all());
    assert!(failed.next().await.unwrap().is_ok());
    node.fake.fail_next([KvError::Corrupt("a value".into())]);
    let rest: Vec<_> = failed.collect().await;
    assert!(matches!(rest.last().unwrap(), Err(Error::Corrupt(_))), "{rest:?}");
    wait_for_releases(&node, 1).await;

    let mut dropped = client.scan(Scan::all());
    assert!(dropped.next().await.unwrap().is_ok());
    std::thread::spawn(move || drop(dropped)).join().unwrap();
    wait_for_releases(&node, 2).await;
}

#[tokio::test]
async fn a_scan_returns_whole_values_their_first_bytes_or_none() {
    let (_node, client) = filled().await;
    let with: Vec<_> = client.scan(Scan::prefix("k")).try_collect().await.unwrap();
    assert_eq!(with[3].value.as_deref(), Some(&b"3"[..]));
    let without: Vec<_> = client.scan(Scan::prefix("k").keys_only()).try_collect().await.unwrap();
    assert!(without.iter().all(|item| item.value.is_none() && item.value_bytes > 0));
    // The values are `10` to `13`, so each of them begins with `1`.
    let previews: Vec<_> = client.scan(Scan::prefix("k1").value_bytes_max(1)).try_collect().await.unwrap();
    assert!(previews.len() == 4 && previews.iter().all(|item| item.value.as_deref() == Some(b"1")));
}

#[tokio::test]
async fn one_page_is_fetched_ahead_and_no_more() {
    let (node, client) = filled().await;
    node.fake.keys().map.insert("wait".into(), ("second page".into(), 1));
    // The first page has the keys `k12`, `k13` and `other`.
    let mut scan = client.scan(Scan::range("k12".."z"));
    assert_eq!(scan.next().await.unwrap().unwrap().key, "k12");
    // The second page begins with the key `wait`, where the fake node blocks until its `gate` has a permit.
    // The client requests this page early: only one item was read so far.
    node.fake.0.arrived.notified().await;
    assert_eq!(scan.next().await.unwrap().unwrap().key, "k13");
    assert_eq!(scan.next().await.unwrap().unwrap().key, "other");
    node.fake.0.gate.add_permits(1);
    assert_eq!(scan.next().await.unwrap().unwrap().key, "wait");
    assert!(scan.next().await.is_none());
}

#[tokio::test]
async fn an_expired_snapshot_ends_the_scan() {
    let (node, client) = filled().await;
    let mut scan = client.scan(Scan::prefix("k").page_items(1));
    assert!(scan.next().await.unwrap().is_ok());
    node.fake.fail_next([KvError::SnapshotExpired]);
    let rest: Vec<_> = scan.collect().await;
    assert_eq!(rest.last().unwrap(), &Err(Error::SnapshotExpired));
    assert!(rest.len() <= 3, "only pages that were fetched ahead come before the error");
}
