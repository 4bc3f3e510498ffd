//! Versions in several groups, and during the deletion of their bucket.

use kv_api::blocking::WorkStage;
use kv_api::ranges::RangeCommand;
use kv_api::versions::KeptUsage;
use kv_client::{BucketCalls, Cause};
use kv_simulator::{SlowPool, simulate};
use kv_tests::{PassedBytes, wait};

use super::*;
use crate::buckets::groups::divided_shop;
use crate::ranges::Groups;

#[test]
fn lists_and_sums_span_the_groups() {
    simulate(async |world| {
        let store = divided_shop(&world, 1, "86400000").await;
        let client = store.client();
        set_versioning(&store.s3(2), "Enabled").await.ok();
        let keys = ["shop/a", "shop/far/a", "shop/far/b", "shop/z"];
        for key in keys {
            client.put(key, "123").await.unwrap();
            client.delete(key).await.unwrap();
            client.put(key, "4").await.unwrap();
        }
        let objects = || BrowseVersions::prefix("shop/").after("shop/".into(), None);
        let all = listed(&client, objects()).await;
        assert_eq!(all.len(), 12);
        assert_eq!(listed(&client, objects().page_entries(1)).await, all);
        let latest = Vec::from_iter(all.into_iter().filter(|version| version.is_latest));
        assert_eq!(listed(&client, objects().at(u64::MAX).page_entries(1)).await, latest);
        assert_eq!(listed(&client, BrowseVersions::prefix("").delimiter("/")).await.len(), 1);
        let sums: Vec<_> = VersionCalls::new(&client).usage("".into()).try_collect().await.unwrap();
        assert_eq!(sums, [KeptUsage { name: "shop/".into(), versions: 4, bytes: 12, markers: 4 }]);
    });
}

/// Catches: a version without a rule, because it was written after the check that its bucket is empty.
#[test]
fn write_in_another_group_stops_the_deletion_of_its_bucket() {
    simulate(async |world| {
        let store = divided_shop(&world, 1, "86400000").await;
        let client = store.client();
        let s3 = store.s3(1);
        set_versioning(&s3, "Enabled").await.ok();
        let in_first = SlowPool::hold("empty_parts", WorkStage::Finished);
        let writing = async {
            in_first.reached().await;
            let in_second = SlowPool::hold("empty_parts", WorkStage::Finished);
            drop(in_first);
            in_second.reached().await;
            client.delete("shop/far/a").await.unwrap();
        };
        tokio::join!(s3.ask("DELETE /shop"), writing).0.fails(409, "BucketNotEmpty");
        put(&s3, "far/a", "1").await;
        assert_eq!(history(&client, "shop/far/a").await, ["1", "-"]);
    });
}

#[test]
fn bucket_opens_again_after_a_crash_during_its_deletion() {
    simulate(async |world| {
        let (mut node, _) = versioned_shop(world.nodes(1)).await;
        let client = node.client();
        let first_check = SlowPool::hold("empty_parts", WorkStage::Finished);
        let crashing = async {
            first_check.reached().await;
            let second_check = SlowPool::hold("empty_parts", WorkStage::Finished);
            drop(first_check);
            second_check.reached().await;
            assert_eq!(client.put("shop/a", "0").await.unwrap_err().cause(), Some(Cause::BucketClosed));
            node.kill(1);
        };
        let deletion = BucketChange::Delete.into();
        assert!(tokio::join!(BucketCalls::new(&client).change("shop", &deletion), crashing).0.is_err());
        node.launch(1).await;
        wait().until(async || client.put("shop/a", "1").await, Result::is_ok).await.unwrap();
        client.put("shop/a", "2").await.unwrap();
        assert_eq!(history(&client, "shop/a").await, ["2", "1"]);
    });
}

/// Catches: a new group that answers before it has the settings of the buckets.
#[test]
fn new_group_has_the_settings_when_it_is_added() {
    simulate(async |world| {
        let store = Groups::start([world.nodes(1)]).await;
        store.s3(1).ask("PUT /shop").await.ok();
        set_versioning(&store.s3(1), "Enabled").await.ok();
        let new = world.nodes(1).start().await;
        store.change(RangeCommand::AddGroup(2, new.addresses().remove(0))).await;
        assert_eq!(new.s3(new.ids()[0]).ask("GET /shop?versioning").await.ok().fields("Status"), ["Enabled"]);
    });
}

/// Catches: a gateway that takes the current value for the version `null`, because its own group knows no versioning.
#[test]
fn group_of_a_key_decides_whether_it_has_versions() {
    simulate(async |world| {
        let store = divided_shop(&world, 1, "86400000").await;
        let client = store.client();
        let [near, far] = [1, 2].map(|group| store.s3(group));
        for key in ["shop/a", "shop/b", "shop/plain"] {
            client.put(key, "before").await.unwrap();
        }
        far.ask("DELETE /shop/plain?versionId=null").await.ok();
        assert!(history(&client, "shop/plain").await.is_empty());

        // The first versioning of a store needs all groups.
        BucketCalls::new(&client).change("other", &BucketChange::Versioning(true).into()).await.unwrap();
        // The second group can ask the first one, but is told nothing.
        let [first, second] = [1, 2].map(|group| store.group(group).ids()[0]);
        world.net().limit(first, second, PassedBytes::Nothing);
        let locking = vec![BucketChange::Versioning(true), BucketChange::ObjectLock(None)].into();
        assert!(BucketCalls::new(&client).change("shop", &locking).await.unwrap_err().may_have_happened());
        assert!(far.ask("GET /shop?versioning").await.ok().fields("Status").is_empty());
        let id = put(&near, "a", "current").await;
        put(&near, "b", "current").await;

        assert_eq!(far.ask("GET /shop/a?versionId=null").await.ok().text(), "before");
        assert_eq!(far.ask("GET /shop?versions&prefix=a").await.ok().fields("VersionId"), [&*id, "null"]);
        far.send("PUT /shop/held", &[("x-amz-object-lock-legal-hold", "ON")], "").await.ok();
        assert_eq!(far.ask("GET /shop/held?legal-hold").await.ok().fields("Status"), ["ON"]);
        far.ask(&format!("HEAD /{}/a", moment_of(&near, "a").await)).await.ok();
        far.ask("DELETE /shop/a?versionId=null").await.ok();
        let null_of_b = "<Delete><Object><Key>b</Key><VersionId>null</VersionId></Object></Delete>";
        far.send("POST /shop?delete", &[], null_of_b).await.ok();
        for key in ["shop/a", "shop/b"] {
            assert_eq!(history(&client, key).await, ["current"], "{key}");
        }
    });
}
