//! Quotas.

use futures::future::join_all;
use kv_api::blocking::WorkStage;
use kv_api::buckets::BucketChange;
use kv_client::{Batch, BucketCalls, Cause, UserRole};
use kv_simulator::{SlowPool, simulate};
use kv_tests::s3::begin;
use kv_tests::{next_node, noise, wait};

use super::{change, read_policy};
use crate::s3::node_with_bucket;
use crate::users::user;

/// Catches: a way to write around the quota; a quota that counts overwrites, or blocks deletes; a new leader that forgets it.
#[test]
fn quota_counts_objects_and_uploads_of_each_api() {
    simulate(async |world| {
        let (mut cluster, _) = node_with_bucket(world.nodes(3)).await;
        let leader = cluster.leader().await;
        let s3 = cluster.s3(next_node(leader));
        let client = cluster.client();
        client.put("shop/old", noise(1, 4_000)).await.unwrap();
        let upload = begin(&s3, "/shop/film").await;
        s3.send(&format!("PUT {upload}&partNumber=1"), &[], noise(2, 3_000)).await.ok();
        change(&client, BucketChange::Quota(Some(10_000))).await;
        s3.send("PUT /shop/new", &[], noise(3, 3_000)).await.ok();
        for _ in 0..2 {
            let refused = client.put("shop/more", "1").await.unwrap_err();
            assert_eq!(refused.cause(), Some(Cause::QuotaReached), "{refused}");
            s3.send("PUT /shop/more", &[], "1").await.fails(507, "InsufficientStorage");
            s3.send(&format!("PUT {upload}&partNumber=2"), &[], "1").await.fails(507, "InsufficientStorage");
            s3.send("PUT /shop/more", &[("x-amz-copy-source", "shop/old")], "")
                .await
                .fails(507, "InsufficientStorage");
            assert_eq!(cluster.http(next_node(leader)).send("PUT /shop/more", &[], "1").await.status, 507);
            cluster.kill(leader);
            cluster.leader_after(leader).await;
        }
        client.put("shop2/free", noise(4, 20_000)).await.unwrap();
        s3.ask(&format!("DELETE {upload}")).await.ok();
        s3.ask("DELETE /shop/old").await.ok();
        for round in 0..6 {
            s3.send("PUT /shop/new", &[], noise(round, 3_000)).await.ok();
        }
    });
}

/// Catches: the first parts of a refused value, which keep others out.
#[test]
fn refused_value_leaves_its_space_to_the_next() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        change(&node.client(), BucketChange::Quota(Some(10 << 20))).await;
        s3.send("PUT /shop/long", &[], noise(1, 11 << 20)).await.fails(507, "InsufficientStorage");
        s3.send("PUT /shop/short", &[], noise(2, 3 << 20)).await.ok();
    });
}

/// Catches: a full bucket whose keys cannot get a longer life, or a shorter value; counters that no quota limits.
#[test]
fn full_bucket_takes_only_writes_that_add_nothing() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let client = node.client();
        client.put("shop/a", noise(1, 600)).await.unwrap();
        client.add("shop/sum", 1).await.unwrap();
        change(&client, BucketChange::Quota(Some(601))).await;
        node.http(1).send("PUT /shop/a?touch&ttl=1h", &[], "").await.ok();
        client.add("shop/sum", 1).await.unwrap();
        assert_eq!(client.add("shop/other", 1).await.unwrap_err().cause(), Some(Cause::QuotaReached));
        s3.send("PUT /shop/a", &[], noise(2, 601)).await.fails(507, "InsufficientStorage");
        s3.send("PUT /shop/a", &[], noise(2, 599)).await.ok();
        change(&client, BucketChange::Versioning(true)).await;
        s3.send("PUT /shop/a", &[], noise(3, 599)).await.fails(507, "InsufficientStorage");
    });
}

/// Catches: versions that fill a bucket beyond its quota, because they bring no bytes of their own.
#[test]
fn version_with_the_parts_of_another_needs_space() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1).setting("limits.value_bytes_max", "4KiB")).await;
        change(&node.client(), BucketChange::Versioning(true)).await;
        change(&node.client(), BucketChange::Quota(Some(15_000))).await;
        s3.send("PUT /shop/a", &[], noise(1, 6_000)).await.ok();
        let headers = [("x-amz-copy-source", "shop/a"), ("x-amz-metadata-directive", "REPLACE")];
        s3.send("PUT /shop/a", &headers, "").await.ok();
        s3.send("PUT /shop/a", &headers, "").await.fails(507, "InsufficientStorage");
    });
}

/// Catches: keys, attributes or delete markers that fill the disk beside a quota; an allowance that blocks the delete or the
/// overwrite of an object, or changes the figure of the values.
#[test]
fn keys_and_attributes_have_an_allowance_of_their_own() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let client = node.client();
        let key = |number: usize| format!("shop/{number:02}{}", "k".repeat(29_993));
        change(&client, BucketChange::Quota(Some(7_000))).await;
        for number in 0..35 {
            client.put(key(number), "").await.unwrap();
        }
        let refused = client.put(key(35), "").await.unwrap_err();
        assert_eq!(refused.cause(), Some(Cause::QuotaReached), "{refused}");
        assert!(refused.to_string().contains("keys and attributes have 1050005 of 1055576"), "{refused}");
        let described = format!("text/{}", "m".repeat(6_000));
        s3.send("PUT /shop/a", &[("content-type", &described)], "").await.fails(507, "InsufficientStorage");
        client.put(key(0), noise(1, 7_000)).await.unwrap();
        assert_eq!(BucketCalls::new(&client).list(Some("shop")).await.unwrap()[0].used_bytes, Some(7_000));

        change(&client, BucketChange::Versioning(true)).await;
        assert_eq!(client.delete(key(35)).await.unwrap_err().cause(), Some(Cause::QuotaReached));
        client.delete(key(1)).await.unwrap();
        assert_eq!(client.delete(key(1)).await.unwrap_err().cause(), Some(Cause::QuotaReached));
    });
}

/// Catches: puts that are admitted against the same figure; writes that all spend the space of the same replaced value.
#[test]
fn concurrent_writes_stay_within_the_quota() {
    simulate(async |world| {
        let (node, _) = node_with_bucket(world.nodes(3)).await;
        let clients = [(); 20].map(|()| node.client());
        change(&clients[0], BucketChange::Quota(Some(10_000))).await;
        clients[0].put("shop/old", noise(1, 5_000)).await.unwrap();
        let writes = clients.iter().enumerate().map(|(number, client)| {
            client.commit(Batch::new().put("shop/old", "").put(format!("shop/{number}"), noise(2, 2_500)))
        });
        let stored = join_all(writes).await.iter().filter(|result| result.is_ok()).count();
        assert!((2..=4).contains(&stored), "{stored}");
    });
}

/// Catches: a tenant who learns the names or the use of other buckets from notices, or from a refusal.
#[test]
fn tenant_sees_only_the_figures_and_notices_of_its_own_buckets() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        s3.send("PUT /shop?policy", &[], read_policy("img/")).await.ok();
        s3.send("PUT /shop/a", &[], noise(1, 4_321)).await.ok();
        change(&node.client(), BucketChange::Quota(Some(4_321))).await;
        for (name, prefix, sees) in [("owner", "shop/", true), ("part", "shop/img/", false)] {
            let token = node.client().admin().add_user(&user(name, UserRole::Write, prefix)).await.unwrap();
            let client = world.client().endpoints(node.addresses()).token(token.reveal()).build().unwrap();
            let refused = client.put("shop/img/b", "1").await.unwrap_err();
            assert_eq!(refused.cause(), Some(Cause::QuotaReached), "{refused}");
            assert_eq!(refused.to_string().contains("4321"), sees, "{refused}");
            let notices = format!("{:?}", client.admin().notices().await.unwrap());
            assert_eq!(notices.contains("shop"), sees, "{notices}");
        }
    });
}

/// Catches: a full bucket that takes puts after each start, until it is counted; a count that blocks what adds nothing.
#[test]
fn bucket_does_not_grow_while_it_is_counted() {
    simulate(async |world| {
        let (mut node, s3) = node_with_bucket(world.nodes(1)).await;
        change(&node.client(), BucketChange::Quota(Some(100))).await;
        node.client().put("shop/a", noise(1, 100)).await.unwrap();
        node.terminate(1).await;
        let held = SlowPool::hold("BucketUses::step", WorkStage::Queued);
        node.launch(1).await;
        held.reached().await;
        node.client().put("shop/b", "1").await.unwrap_err();
        node.client().put("shop/a", noise(2, 90)).await.unwrap();
        drop(held);
        s3.send("PUT /shop/c", &[], noise(3, 11)).await.fails(507, "InsufficientStorage");
        s3.send("PUT /shop/c", &[], noise(3, 10)).await.ok();
    });
}

/// Catches: a damaged table that opens a quota, or that no report connects with it.
#[test]
fn failed_count_is_reported_and_keeps_the_quota_closed() {
    simulate(async |world| {
        let (mut node, _) = node_with_bucket(world.nodes(1)).await;
        change(&node.client(), BucketChange::Quota(Some(50_000))).await;
        node.client().admin().flush().await.unwrap();
        // So many that a block in the middle has only keys of the bucket.
        let put = |batch: Batch, number| batch.put(format!("shop/a{number}"), noise(number, 100));
        node.client().commit((0..500).fold(Batch::new(), put)).await.unwrap();
        node.client().admin().flush().await.unwrap();
        node.terminate(1).await;
        node.disk(1).damage_newest_table_at(25_000);
        node.launch(1).await;
        let client = node.client();
        let refused = client.put("shop/b", "1").await.unwrap_err();
        assert!(refused.to_string().contains("cannot be counted"), "{refused}");
        let notices = async || format!("{:?}", client.admin().notices().await.unwrap());
        assert!(notices().await.contains("kvadmin bucket set shop --no-quota"));
        change(&client, BucketChange::Quota(None)).await;
        client.put("shop/b", "1").await.unwrap();
        wait().until(notices, |notices| !notices.contains("quota")).await;
    });
}
