//! Versions that a restore inserts or mends, and those that are given up.

use std::time::Duration;

use kv_api::buckets::{DAY_SECONDS, DefaultRetention, LifecycleRule, RetentionPeriod};
use kv_api::members::MemberChange;
use kv_api::versions::{LockMode, VersionEdit, VersionTerms};
use kv_client::{Batch, Error, Expect, UserRole};
use kv_simulator::simulate;
use kv_tests::noise;
use tokio::time::sleep;

use super::*;
use crate::buckets::groups::divided_shop;
use crate::users::user;

/// Returns the versions of a key, and removes them.
async fn take_versions(client: &Client, key: &'static str) -> Vec<ObjectVersion> {
    let versions = listed(client, BrowseVersions::key(key)).await;
    let removal = VersionEdit::Remove { bypasses_governance: false };
    let remove =
        |batch: Batch, it: &ObjectVersion| batch.edit_version(key.into(), it.facts.id, removal.clone());
    client.commit(versions.iter().fold(Batch::new(), remove)).await.unwrap();
    versions
}

async fn restore(
    client: &Client,
    ObjectVersion { stored, facts, .. }: &ObjectVersion,
    value: &'static str,
) -> u64 {
    let terms =
        VersionTerms::Restored { facts: *facts, written_at: stored.written_at.map(|time| time as u32) };
    client.commit(Batch::new().put(stored.key.clone(), value).stamped(terms)).await.unwrap()
}

/// Catches: a deleted object that returns, because the lifecycle has removed its marker in the middle of a restore.
#[test]
fn old_version_revives_no_key() {
    simulate(async |world| {
        let (node, _) = versioned_shop(world.nodes(1)).await;
        let client = node.client();
        client.commit(Batch::new().put("shop/a", "1").put("shop/a", "2").delete("shop/a")).await.unwrap();
        let versions = take_versions(&client, "shop/a").await;
        restore(&client, &versions[1], "2").await;
        restore(&client, &versions[2], "1").await;
        assert_eq!(client.get("shop/a").await, Ok(None));
        assert_eq!(history(&client, "shop/a").await, ["-", "2", "1"]);
    });
}

/// Catches: a restored value with the revision of a replaced one, so that a stale conditional put overwrites it.
#[test]
fn restored_value_has_the_revision_of_its_write_in_each_group() {
    simulate(async |world| {
        let store = divided_shop(&world, 1, "86400000").await;
        let client = store.client();
        set_versioning(&store.s3(2), "Enabled").await.ok();
        for key in ["shop/a", "shop/far/a"] {
            client.put(key, "1").await.unwrap();
            let versions = take_versions(&client, key).await;
            let revision = restore(&client, &versions[0], "1").await;
            assert_eq!(client.info(key).await.unwrap().unwrap().revision, revision, "{key}");
            client.commit(Batch::new().check(key, Expect::Revision(revision)).put(key, "2")).await.unwrap();
        }
    });
}

/// Catches: a restored object that the next pass of the lifecycle deletes again.
#[test]
fn age_of_a_restored_value_begins_anew() {
    const DAY: Duration = Duration::from_secs(24);
    simulate(async |world| {
        let (node, _) = versioned_shop(world.nodes(1).setting("s3.lifecycle_day_ms", DAY.as_millis())).await;
        let client = node.client();
        change(&client, BucketChange::Lifecycle(vec![LifecycleRule::expiring("", 2)])).await;
        client.put("shop/a", "1").await.unwrap();
        let versions = take_versions(&client, "shop/a").await;
        sleep(2 * DAY + DAY / 4).await;
        restore(&client, &versions[0], "1").await;
        sleep(2 * DAY - DAY / 4).await;
        assert_eq!(history(&client, "shop/a").await, ["1"]);
        sleep(2 * DAY).await;
        assert_eq!(history(&client, "shop/a").await, ["-", "1"]);
    });
}

/// Catches: a retention that counts from a log time of two months ago, and so has ended when it begins.
#[test]
fn default_retention_counts_from_the_clock_while_log_time_lags() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1)).await;
        let client = node.client();
        let retention = DefaultRetention { mode: LockMode::Compliance, period: RetentionPeriod::Days(30) };
        change(&client, BucketChange::ObjectLock(Some(retention))).await;
        client.put("shop/earlier", "1").await.unwrap();
        s3.send("PUT /shop/held", &[("x-amz-object-lock-legal-hold", "ON")], "1").await.ok();
        let held = listed(&client, BrowseVersions::key("shop/held")).await[0].facts.lock;
        node.set_clock_ahead(1, 60 * DAY_SECONDS as i64);
        let hold = VersionTerms::Locked(kv_api::versions::ObjectLock { retention: None, ..held });
        let batch = Batch::new().put("shop/a", "1").add("shop/count", 1).put("shop/held", "2").stamped(hold);
        client.commit(batch).await.unwrap();
        assert!(
            node.status_of(1).log_time < held.retention.unwrap().until,
            "log time has followed the clock"
        );
        for key in ["shop/a", "shop/count", "shop/held"] {
            let ObjectVersion { stored, facts, .. } =
                listed(&client, BrowseVersions::key(key)).await.remove(0);
            let until = facts.lock.retention.map(|retention| retention.until);
            assert_eq!(until, stored.written_at.map(|time| time + 30 * DAY_SECONDS), "{key}");
            assert_eq!(facts.lock.has_legal_hold, key == "shop/held");
        }
    });
}

/// Catches: a way around compliance for a version that a node can read, or may have; a lock that ends with the damage.
#[test]
fn version_is_mended_or_discarded_only_if_no_member_can_read_it() {
    simulate(async |world| {
        let nodes =
            world.nodes(3).setting("engine.tail_cache_bytes", 0).setting("engine.value_cache_bytes", 0);
        let (mut cluster, s3) = locked_shop(nodes).await;
        let lock = [
            ("x-amz-object-lock-mode", "COMPLIANCE"),
            ("x-amz-object-lock-retain-until-date", "2200-01-01T00:00:00Z"),
        ];
        let values = [1, 2].map(|seed| Bytes::from(noise(seed, 3_000)));
        for value in &values {
            s3.send("PUT /shop/a", &lock, value.clone()).await.ok();
        }
        let client = cluster.client().with_deadline(Duration::from_secs(60));
        let [current, old] =
            <[_; 2]>::try_from(listed(&client, BrowseVersions::key("shop/a")).await).unwrap();
        let discard = async |client: &Client| {
            VersionCalls::new(client).edit("shop/a".into(), current.facts.id, VersionEdit::Discard).await
        };
        let mend = async |value: Bytes, like: &ObjectVersion| {
            let put = Batch::new().put("shop/a", value).described(like.stored.attributes.clone());
            client.commit(put.stamped(VersionTerms::Mended { id: old.facts.id })).await
        };
        let assert_refused = async |why: &str| {
            for refused in [discard(&client).await, mend(values[0].clone(), &old).await] {
                assert!(refused.as_ref().is_err_and(|error| error.to_string().contains(why)), "{refused:?}");
            }
        };
        assert_refused("can read it").await;

        for id in cluster.ids() {
            cluster.client_of(id).get("shop/a").await.unwrap();
            cluster.client().admin().on(cluster.address(id)).flush().await.unwrap();
        }
        let leader = cluster.leader().await;
        let last = leader % 3 + 1;
        for id in cluster.ids().into_iter().filter(|id| *id != last) {
            values.iter().for_each(|value| cluster.disk(id).damage_value(value));
        }
        cluster.terminate(last).await;
        assert_refused("may still have it").await;
        client.admin().change_members(&MemberChange::Remove { id: last }, false).await.unwrap();

        assert!(matches!(mend(values[0].slice(1..), &old).await, Err(Error::Invalid(_))));
        assert!(matches!(mend(values[1].clone(), &current).await, Err(Error::Invalid(_))));
        mend(values[0].clone(), &old).await.unwrap();
        let token = client.admin().add_user(&user("ann", UserRole::Write, "shop/")).await.unwrap().reveal();
        let ann = world.client().endpoints(cluster.addresses()).token(token).build().unwrap();
        assert!(matches!(discard(&ann).await, Err(Error::Denied(_))));
        discard(&client).await.unwrap();
        for id in cluster.ids().into_iter().filter(|id| *id != last) {
            assert!(history(&cluster.client_of(id), "shop/a").await == ["-".into(), values[0].clone()]);
        }
        assert_eq!(listed(&client, BrowseVersions::key("shop/a")).await[1].facts, old.facts);
        assert!(world.log().contains("no member can read"));
    });
}
