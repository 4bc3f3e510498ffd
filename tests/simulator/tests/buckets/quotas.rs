//! Quotas.

use kv_api::buckets::BucketChange;
use kv_client::Cause;
use kv_simulator::simulate;
use kv_tests::s3::begin;
use kv_tests::{next_node, noise};

use super::change;
use crate::s3::node_with_bucket;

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
