//! Lifecycle rules for old versions and delete markers.

use std::time::Duration;

use kv_api::buckets::LifecycleRule;
use kv_client::Batch;
use kv_simulator::{SlowPool, simulate};
use kv_tests::wait;
use kvnode::WorkStage;
use tokio::time::sleep;

use super::*;

const DAY: Duration = Duration::from_secs(24);

fn keeping(prefix: &str, noncurrent_versions: Option<u32>) -> LifecycleRule {
    let mut rule = LifecycleRule { noncurrent_versions, ..LifecycleRule::keeping_versions(2) };
    rule.filter.prefix = prefix.into();
    rule
}

/// Catches: a lifecycle that removes nothing, or too much: by the age of the write, or the marker that hides a locked version.
#[test]
fn versions_expire_by_the_time_since_they_were_replaced() {
    simulate(async |world| {
        let (node, s3) = locked_shop(world.nodes(1).setting("s3.lifecycle_day_ms", DAY.as_millis())).await;
        let client = node.client();
        let keys = ["shop/all/held", "shop/all/z", "shop/few", "shop/other", "shop/tmp"];
        s3.send("PUT /shop/all/held", &[("x-amz-object-lock-legal-hold", "ON")], "held").await.ok();
        for key in keys {
            client.put(key, "old").await.unwrap();
        }
        sleep(4 * DAY).await;
        // More than a page.
        let many = (0..1_100).fold(Batch::new(), |batch, number| batch.put("shop/few", number.to_string()));
        client.commit(many.delete(keys[0]).delete(keys[1]).delete(keys[3])).await.unwrap();
        let rules = vec![keeping("all/", None), keeping("few", Some(2)), LifecycleRule::expiring("tmp", 1)];
        change(&client, BucketChange::Lifecycle(rules)).await;
        sleep(2 * DAY - DAY / 8).await;
        assert_eq!(node.metric(1, "kvnode_lifecycle_versions_total"), 0.0);
        sleep(2 * DAY).await;
        let expected: [&[&str]; 5] =
            [&["-", "held"], &[], &["1099", "1098", "1097"], &["-", "old"], &["-", "old"]];
        for (key, values) in keys.into_iter().zip(expected) {
            assert_eq!(history(&client, key).await, values, "{key}");
        }
        assert_eq!(node.metric(1, "kvnode_lifecycle_versions_total"), 1_100.0);
        assert_eq!(node.metric(1, "kvnode_lifecycle_markers_total"), 1.0);
    });
}

#[test]
fn decided_removal_yields_to_an_undelete_and_to_a_change_of_the_rules() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1).setting("s3.lifecycle_day_ms", DAY.as_millis())).await;
        let client = node.client();
        put(&s3, "a", "1").await;
        for is_withdrawn in [false, true] {
            let marker = id_in(s3.ask("DELETE /shop/a").await);
            sleep(4 * DAY).await;
            let held = SlowPool::hold("read_versions_ahead", WorkStage::Finished);
            change(&client, BucketChange::Lifecycle(vec![keeping("", None)])).await;
            held.reached().await;
            let passes = node.metric(1, "kvnode_lifecycle_passes_total");
            let undelete = format!("DELETE /shop/a?versionId={marker}");
            s3.ask(if is_withdrawn { "DELETE /shop?lifecycle" } else { &undelete }).await.ok();
            drop(held);
            wait().until(async || node.metric(1, "kvnode_lifecycle_passes_total"), |now| *now > passes).await;
            assert_eq!(history(&client, "shop/a").await.last().unwrap(), "1");
            assert_eq!(node.metric(1, "kvnode_lifecycle_versions_total"), 0.0);
            s3.ask("DELETE /shop?lifecycle").await.ok();
        }
    });
}
