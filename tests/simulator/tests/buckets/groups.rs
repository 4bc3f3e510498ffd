//! Settings in a store of several groups.

use std::time::Duration;

use kv_api::buckets::{BucketChange, LifecycleRule};
use kv_api::ranges::{KeySpan, RangeCommand};
use kv_simulator::{World, simulate};
use kv_tests::{noise, wait};
use tokio::time::sleep;

use super::{change, read_policy, tagging};
use crate::ranges::Groups;

const OTHER_SITE: [(&str, &str); 1] = [("origin", "https://app.example")];

/// Returns two groups, the second of which has `shop/far/`.
pub(super) async fn divided_shop(world: &World, nodes: usize, day: &str) -> Groups {
    let store =
        Groups::start([nodes, nodes].map(|nodes| world.nodes(nodes).setting("s3.lifecycle_day_ms", day)))
            .await;
    store.client().put("shop/", "").await.unwrap();
    store.allow("shop/", 1).await;
    store.move_to(KeySpan::prefix(b"shop/far/"), 2).await;
    store
}

/// Catches: a group that misses a change while it is down; success although a group still serves a withdrawn policy.
#[test]
fn each_group_gets_each_change() {
    simulate(async |world| {
        let mut store = divided_shop(&world, 1, "86400000").await;
        store.s3(2).send("PUT /shop/far/a", &[("x-amz-tagging", "k=v")], "far").await.ok();
        store.s3(1).send("PUT /shop/far/a?tagging", &[], tagging("k", "w")).await.ok();
        store.s3(2).send("PUT /shop/near", &[], "near").await.ok();
        store.s3(2).send("PUT /shop?policy", &[], read_policy("")).await.ok();
        for (group, name, value) in [(1, "far/a", "far"), (2, "far/a", "far"), (2, "near", "near")] {
            assert_eq!(
                store.http(group).send(&format!("GET /shop/{name}"), &OTHER_SITE, "").await.ok().text(),
                value
            );
        }
        store.cluster(2).kill_all();
        let unsure = store.s3(1).ask("DELETE /shop?policy").await.fails(500, "InternalError");
        assert!(unsure.text().contains("no answer from group 2"), "{}", unsure.text());
        store.cluster(2).launch_all().await;
        let read = async || store.http(2).send("GET /shop/far/a", &OTHER_SITE, "").await.status;
        wait().until(read, |status| *status == 403).await;
    });
}

/// Catches: a restored first group that makes a bucket public again in all groups.
#[test]
fn restored_first_group_takes_the_newer_settings() {
    simulate(async |world| {
        let mut store = divided_shop(&world, 1, "86400000").await;
        store.s3(1).send("PUT /shop?policy", &[], read_policy("")).await.ok();
        let first = store.group(1).ids()[0];
        store.cluster(1).terminate(first).await;
        let copy = store.cluster(1).disk(first).backup();
        store.cluster(1).launch(first).await;
        change(&store.client(), BucketChange::Policy(None)).await;
        store.cluster(1).restore(&[copy]).await;
        let addresses = Default::default();
        store.change(RangeCommand::Attach { addresses, lost: Default::default(), accepts_loss: false }).await;
        for group in [1, 2] {
            store.s3(group).ask("GET /shop?policy").await.fails(404, "NoSuchBucketPolicy");
        }
    });
}

/// Catches: a restored group that deletes by a withdrawn rule, or serves by a withdrawn policy.
#[test]
fn restored_group_has_the_newest_settings_when_it_is_attached() {
    simulate(async |world| {
        let mut store = divided_shop(&world, 1, "24000").await;
        store.client().put("shop/far/a", "far").await.unwrap();
        change(&store.client(), BucketChange::Policy(Some(read_policy("")))).await;
        change(&store.client(), BucketChange::Lifecycle(vec![LifecycleRule::expiring("", 1)])).await;
        let node = store.group(2).ids()[0];
        store.cluster(2).terminate(node).await;
        let copy = store.cluster(2).disk(node).backup();
        store.cluster(2).launch(node).await;
        change(&store.client(), BucketChange::Reset).await;
        store.cluster(2).restore_as_new(&copy).await;
        sleep(Duration::from_secs(3 * 24)).await;
        let addresses = [(2, store.group(2).address(node))].into();
        let attach = RangeCommand::Attach { addresses, lost: Default::default(), accepts_loss: false };
        let read_until_refused = async {
            let status = async || store.http(2).send("GET /shop/far/a", &OTHER_SITE, "").await.status;
            assert_eq!(wait().until(status, |status| *status < 500).await, 403);
        };
        tokio::join!(read_until_refused, store.change(attach));
        sleep(Duration::from_secs(24)).await;
        store.s3(1).ask("GET /shop/far/a").await.ok();
    });
}

/// Catches: a quota that counts moved bytes in both groups.
#[test]
fn move_does_not_change_the_use_of_a_quota() {
    simulate(async |world| {
        let store = divided_shop(&world, 1, "86400000").await;
        change(&store.client(), BucketChange::Quota(Some(10_000))).await;
        store.client().put("shop/moved/a", noise(1, 6_000)).await.unwrap();
        store.move_to(KeySpan::prefix(b"shop/moved/"), 2).await;
        store.client().put("shop/far/a", "1").await.unwrap();
        for cluster in [1, 2].map(|group| store.group(group)) {
            let used = async || cluster.metric(cluster.ids()[0], "kvnode_bucket_used_bytes{bucket=\"shop\"}");
            wait().until(used, |bytes| *bytes == 6_001.0).await;
        }
    });
}

/// Catches: a quota that holds for each group alone, also only after a start.
#[test]
fn quota_counts_the_bytes_of_all_groups() {
    simulate(async |world| {
        let mut store = divided_shop(&world, 1, "86400000").await;
        change(&store.client(), BucketChange::Quota(Some(10_000))).await;
        for key in ["shop/near", "shop/far/a"] {
            store.client().put(key, noise(1, 5_000)).await.unwrap();
        }
        for (group, key) in [(1, "shop/more"), (2, "shop/far/more")] {
            let cluster = store.group(group);
            let used = async || cluster.metric(cluster.ids()[0], "kvnode_bucket_used_bytes{bucket=\"shop\"}");
            wait().until(used, |bytes| *bytes == 10_000.0).await;
            store.s3(1).send(&format!("PUT /{key}"), &[], "1").await.fails(507, "InsufficientStorage");
            store.cluster(group).kill_all();
            store.cluster(group).launch_all().await;
            store.s3(1).send(&format!("PUT /{key}"), &[], "1").await.fails(507, "InsufficientStorage");
        }
    });
}
