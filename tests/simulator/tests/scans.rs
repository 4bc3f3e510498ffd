//! Scans in descending order.

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_client::{Client, Scan};
use kv_simulator::simulate;

async fn found(client: &Client, scan: Scan) -> Vec<(Bytes, Option<Bytes>)> {
    let items: Vec<_> = client.scan(scan).try_collect().await.unwrap();
    items.into_iter().map(|item| (item.key, item.value)).collect()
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
