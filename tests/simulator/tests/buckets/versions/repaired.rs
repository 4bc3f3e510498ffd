//! Nodes on directories from which a repair has lost keys.

use std::time::Duration;

use kv_api::buckets::{BucketSettings, DefaultRetention, LifecycleRule, RetentionPeriod};
use kv_api::ranges::{GroupId, RangeCommand};
use kv_api::versions::LockMode;
use kv_client::BucketCalls;
use kv_lsm::keeping::KeepRules;
use kv_simulator::simulate;
use kv_tests::wait;

use super::*;
use crate::buckets::groups::divided_shop;
use crate::edited_directory::{deletes, restart_after};
use crate::ranges::Groups;

const HEAD: &str = "\0kv/bucket/";
const RECORD: &str = "\0kv/bucket/shop";
const IN_USE: &str = "\0kv/feature/buckets";
const HOLD: [(&str, &str); 1] = [("x-amz-object-lock-legal-hold", "ON")];

async fn attach(store: &Groups, group: GroupId) {
    let addresses =
        (group > 1).then(|| (group, store.group(group).addresses().remove(0))).into_iter().collect();
    let command = RangeCommand::Attach { addresses, lost: Default::default(), accepts_loss: false };
    store.client().admin().change_ranges(command).await.unwrap();
}

async fn settings(client: &Client) -> BucketSettings {
    BucketCalls::new(client).list(Some("shop")).await.unwrap().remove(0).settings
}

async fn names_lost_settings(client: &Client) -> bool {
    client.admin().notices().await.unwrap().iter().any(|notice| notice.kind == "settings-lost")
}

/// Catches: a change of any bucket, or of this one, that ends the rule or the default retention; a health that hides the loss.
#[test]
fn keep_rule_outlasts_the_settings_of_its_bucket() {
    simulate(async |world| {
        let (mut node, s3) = versioned_shop(world.nodes(1)).await;
        let retention =
            Some(DefaultRetention { mode: LockMode::Compliance, period: RetentionPeriod::Days(9) });
        change(&node.client(), BucketChange::ObjectLock(retention)).await;
        let id = put(&s3, "a", "locked").await;
        let mut values = vec!["locked"];
        for lost in [&[RECORD][..], &[HEAD, RECORD, IN_USE]] {
            restart_after(&mut node, deletes(lost)).await;
            let client = node.client();
            let s3 = node.s3(node.ids()[0]);
            let quota = || BucketChange::Quota(Some(1 << 30));
            BucketCalls::new(&client).change("other", &quota().into()).await.unwrap();
            client.put("shop/a", "2").await.unwrap();
            assert!(names_lost_settings(&client).await);
            change(&client, quota()).await;
            assert!(!names_lost_settings(&client).await);
            client.put("shop/a", "3").await.unwrap();
            values.splice(..0, ["3", "2"]);
            assert_eq!(history(&client, "shop/a").await, values);
            assert_eq!(settings(&client).await.versioning.unwrap().default_retention, retention);
            s3.ask(&format!("DELETE /shop/a?versionId={id}")).await.fails(403, "AccessDenied");
        }
    });
}

/// Catches: settings that have no effect until the next change, because their head or their rule is lost.
#[test]
fn settings_get_their_head_and_their_rule_back() {
    simulate(async |world| {
        let (mut node, _) = versioned_shop(world.nodes(1)).await;
        let mut ops = deletes(&[HEAD]);
        ops.push(KeepRules::put(&[].into()));
        restart_after(&mut node, ops).await;
        let client = node.client();
        let overwrite = async || {
            client.put("shop/a", "1").await.unwrap();
            history(&client, "shop/a").await.len()
        };
        wait().until(overwrite, |versions| *versions > 1).await;
    });
}

/// Catches: a group that takes the loss of a record in another one for a deletion; a record that stays lost beside its copy.
#[test]
fn repaired_group_gets_lost_settings_from_the_others() {
    simulate(async |world| {
        let mut store = divided_shop(&world, 1, "86400000").await;
        set_versioning(&store.s3(1), "Enabled").await.ok();
        change(&store.client(), BucketChange::ObjectLock(None)).await;
        store.s3(2).send("PUT /shop/far/a", &HOLD, "held").await.ok();
        let before = settings(&store.client()).await;
        for group in [1, 2] {
            restart_after(store.cluster(group), deletes(&[RECORD])).await;
            attach(&store, group).await;
            assert_eq!(settings(&store.client()).await, before);
            assert!(!names_lost_settings(&store.group(group).client()).await);
        }
        store.client().put("shop/far/a", "new").await.unwrap();
        assert_eq!(history(&store.client(), "shop/far/a").await, ["new", "held"]);
    });
}

/// Catches: locked versions of a restored group that lose their rule, because the bucket was deleted since the backup.
#[test]
fn restored_group_keeps_the_rule_of_a_deleted_bucket_while_it_has_versions() {
    simulate(async |world| {
        for has_version in [true, false] {
            let mut store = divided_shop(&world, 1, "86400000").await;
            let s3 = store.s3(1);
            set_versioning(&s3, "Enabled").await.ok();
            let id = if has_version { put(&s3, "far/a", "1").await } else { "null".into() };
            let node = store.group(2).ids()[0];
            store.cluster(2).terminate(node).await;
            let copy = store.cluster(2).disk(node).backup();
            store.cluster(2).launch(node).await;
            s3.ask(&format!("DELETE /shop/far/a?versionId={id}")).await.ok();
            s3.ask("DELETE /shop").await.ok();
            store.cluster(2).restore_as_new(&copy).await;
            attach(&store, 2).await;
            assert_eq!(names_lost_settings(&store.group(2).client()).await, has_version);
            let client = store.client();
            for value in ["2", "3"] {
                client.put("shop/far/a", value).await.unwrap();
            }
            assert_eq!(history(&client, "shop/far/a").await.len(), if has_version { 3 } else { 1 });
        }
    });
}

/// Catches: S3 that serves an old version as the current one, in a directory to which the repair has added no marker; a
/// lifecycle that never removes this version.
#[test]
fn key_whose_newest_version_is_lost_is_absent_for_all_calls() {
    simulate(async |world| {
        let day = Duration::from_secs(24);
        let (mut node, s3) =
            versioned_shop(world.nodes(1).setting("s3.lifecycle_day_ms", day.as_millis())).await;
        let old = put(&s3, "a", "old").await;
        let then = moment_of(&s3, "a").await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        put(&s3, "a", "lost").await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        put(&s3, "b", "later").await;
        let now = moment_of(&s3, "b").await;
        restart_after(&mut node, deletes(&["shop/a"])).await;
        let client = node.client();
        let s3 = node.s3(node.ids()[0]);
        for request in ["GET /shop/a", "HEAD /shop/a", "GET /shop/a?tagging", &format!("GET /{now}/a")] {
            assert_eq!(s3.ask(request).await.status, 404, "{request}");
        }
        s3.send("PUT /shop/copy", &[("x-amz-copy-source", "shop/a")], "").await.fails(404, "NoSuchKey");
        assert_eq!(s3.ask(&format!("GET /{now}")).await.ok().fields("Key"), ["b"]);
        for request in [format!("GET /{then}/a"), format!("GET /shop/a?versionId={old}")] {
            assert_eq!(s3.ask(&request).await.ok().text(), "old");
        }
        let versions = listed(&client, BrowseVersions::key("shop/a").page_entries(1)).await;
        let kinds = Vec::from_iter(versions.iter().map(|it| (it.facts.is_marker, it.is_latest)));
        assert_eq!(kinds, [(true, true), (false, false)]);
        change(&client, BucketChange::Lifecycle(vec![LifecycleRule::keeping_versions(1)])).await;
        tokio::time::sleep(3 * day).await;
        assert_eq!(listed(&client, BrowseVersions::key("shop/a")).await, []);
    });
}

/// Catches: an old value that becomes current when another old version is removed, in a directory to which the repair has
/// added no marker.
#[test]
fn only_the_removal_of_the_stand_in_marker_uncovers_an_old_value() {
    simulate(async |world| {
        let (mut node, s3) = versioned_shop(world.nodes(1)).await;
        let oldest = put(&s3, "a", "oldest").await;
        put(&s3, "a", "old").await;
        put(&s3, "a", "lost").await;
        restart_after(&mut node, deletes(&["shop/a"])).await;
        let client = node.client();
        let s3 = node.s3(node.ids()[0]);
        s3.ask(&format!("DELETE /shop/a?versionId={oldest}")).await.ok();
        assert_eq!(client.get("shop/a").await, Ok(None));
        let marker = listed(&client, BrowseVersions::key("shop/a")).await[0].facts.shown_id();
        s3.ask(&format!("DELETE /shop/a?versionId={marker}")).await.ok();
        assert_eq!(history(&client, "shop/a").await, ["old"]);
    });
}
