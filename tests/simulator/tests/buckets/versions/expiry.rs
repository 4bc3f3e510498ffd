//! Lifecycle rules for old versions and delete markers.

use std::time::Duration;

use kv_api::blocking::WorkStage;
use kv_api::buckets::LifecycleRule;
use kv_client::Batch;
use kv_simulator::{SlowPool, simulate};
use kv_tests::wait;
use tokio::time::sleep;

use super::*;
use crate::buckets::rule;

const DAY: Duration = Duration::from_secs(24);

fn keeping(prefix: &str, noncurrent_versions: Option<u32>) -> LifecycleRule {
    let mut rule = LifecycleRule { noncurrent_versions, ..LifecycleRule::keeping_versions(2) };
    rule.filter.prefix = prefix.into();
    rule
}

/// Returns the number of versions of `shop/a`. Unlike [`history`], it may run while versions are removed.
async fn count(client: &Client) -> usize {
    listed(client, BrowseVersions::key("shop/a")).await.len()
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

/// Catches: an age that begins again whenever the next newer version is replaced.
#[test]
fn old_version_of_a_busy_key_expires() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1).setting("s3.lifecycle_day_ms", DAY.as_millis())).await;
        let client = node.client();
        put(&s3, "a", "old").await;
        set_versioning(&s3, "Suspended").await.ok();
        change(&client, BucketChange::Lifecycle(vec![keeping("", None)])).await;
        sleep(4 * DAY).await;
        for half_days in 0..=7 {
            client.put("shop/a", "new").await.unwrap();
            let versions = count(&client).await;
            assert!(half_days > 3 || versions == 2, "removed after {half_days} half days");
            assert!(half_days < 7 || versions == 1);
            sleep(DAY / 2).await;
        }
    });
}

/// Catches: a version that looks older by the lag of log time: to a client, or to the lifecycle after `trust-clock`.
#[test]
fn lag_of_log_time_adds_nothing_to_an_age() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1).setting("s3.lifecycle_day_ms", DAY.as_millis())).await;
        let client = node.client();
        put(&s3, "a", "old").await;
        set_versioning(&s3, "Suspended").await.ok();
        change(&client, BucketChange::Lifecycle(vec![keeping("", None)])).await;
        node.set_clock_ahead(1, 100 * DAY.as_secs() as i64);
        sleep(DAY / 4).await;
        for value in ["successor", "new"] {
            client.put("shop/a", value).await.unwrap();
        }
        let versions = listed(&client, BrowseVersions::key("shop/a")).await;
        let replaced_at = u64::from(versions[1].facts.replaced_at.unwrap());
        assert!(replaced_at.abs_diff(versions[0].stored.written_at.unwrap()) <= 3, "{versions:?}");
        client.admin().trust_clock().await.unwrap();
        sleep(2 * DAY - DAY / 8).await;
        assert_eq!(history(&client, "shop/a").await, ["new", "old"]);
        wait().within(2 * DAY).until(async || count(&client).await, |left| *left == 1).await;
        assert_eq!(history(&client, "shop/a").await, ["new"]);
    });
}

/// Catches: a limit that is accepted, and never enforced; a stored rule that begins to delete at an upgrade.
#[test]
fn number_of_old_versions_is_limited_once_the_rule_is_put() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1).setting("s3.lifecycle_day_ms", DAY.as_millis())).await;
        let client = node.client();
        for value in ["1", "2", "3", "4", "5"] {
            put(&s3, "a", value).await;
        }
        let is_named =
            async || client.admin().notices().await.unwrap().iter().any(|it| it.kind == "lifecycle-idle");
        let of_older_node = LifecycleRule { noncurrent_days: None, ..keeping("", Some(2)) };
        change(&client, BucketChange::Lifecycle(vec![of_older_node])).await;
        sleep(2 * DAY).await;
        assert_eq!((count(&client).await, is_named().await), (5, true));

        let limit = |count: u32| {
            format!(
                "<NoncurrentVersionExpiration><NewerNoncurrentVersions>{count}</NewerNoncurrentVersions></NoncurrentVersionExpiration>"
            )
        };
        assert_eq!(s3.send("PUT /shop?lifecycle", &[], rule(&limit(0))).await.status, 400);
        let slip = rule(&format!("<Filter Prefix='logs/'/>{}", limit(2)));
        s3.send("PUT /shop?lifecycle", &[], slip).await.fails(400, "MalformedXML");
        s3.send("PUT /shop?lifecycle", &[], rule(&format!("<Filter xmlns='x'/>{}", limit(2)))).await.ok();
        assert!(s3.ask("GET /shop?lifecycle").await.ok().text().contains(&limit(2)));
        wait().within(DAY).until(async || count(&client).await, |left| *left == 3).await;
        assert_eq!(history(&client, "shop/a").await, ["5", "4", "3"]);
        assert!(!is_named().await);
    });
}
