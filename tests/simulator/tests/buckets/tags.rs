//! Tags of objects.

use std::time::Duration;

use kv_simulator::simulate;
use kv_tests::noise;
use kv_tests::s3::{begin, complete};
use tokio::time::sleep;

use super::tagging;
use crate::s3::node_with_bucket;

/// Catches: tags that restart the lifecycle, remove a time to live, or make a sync tool copy the object again.
#[test]
fn new_tags_change_nothing_else() {
    simulate(async |world| {
        let (cluster, s3) = node_with_bucket(world.nodes(3).setting("limits.value_bytes_max", "32KiB")).await;
        let client = cluster.client();
        s3.send("PUT /shop/short", &[("x-amz-meta-a", "1")], noise(1, 2_000)).await.ok();
        s3.send("PUT /shop/joined", &[("content-type", "a/b")], noise(2, 90_000)).await.ok();
        client.put_with_ttl("shop/native", "value", Duration::from_secs(900)).await.unwrap();
        for key in ["shop/short", "shop/joined", "shop/native"] {
            let state = async || {
                let found = cluster.s3(2).ask(&format!("GET /{key}")).await.ok();
                let names = ["etag", "last-modified", "content-type", "x-amz-meta-a"];
                let expires_at = client.stored_info(key.into()).await.unwrap().unwrap().expires_at;
                (names.map(|name| found.header(name).map(str::to_owned)), expires_at, found.body)
            };
            let before = state().await;
            sleep(Duration::from_secs(2)).await;
            for value in ["first", "second"] {
                s3.send(&format!("PUT /{key}?tagging"), &[], tagging("k", value)).await.ok();
                assert_eq!(
                    cluster.s3(3).ask(&format!("GET /{key}?tagging")).await.ok().fields("Value"),
                    [value]
                );
                assert!(state().await == before, "{key}");
            }
            s3.ask(&format!("DELETE /{key}?tagging")).await.ok();
            assert!(s3.ask(&format!("GET /{key}?tagging")).await.ok().fields("Tag").is_empty());
            assert!(state().await == before, "{key}");
        }
        s3.send("PUT /shop/none?tagging", &[], tagging("k", "v")).await.fails(404, "NoSuchKey");
        s3.send("PUT /shop/short?tagging", &[], tagging(&"k".repeat(129), "v"))
            .await
            .fails(400, "InvalidTag");
        cluster.stop().await;
    });
}

/// Catches: a copy or a completion that drops the tags together with the digests.
#[test]
fn tags_follow_copies_and_multipart_uploads() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
        let values = async |name: &str| {
            s3.ask(&format!("GET /shop/{name}?tagging")).await.ok().fields("Value").join(",")
        };
        let headers = [("x-amz-tagging", "b=2&a=one+two"), ("x-amz-checksum-algorithm", "CRC32")];
        let created = s3.send("POST /shop/parts?uploads", &headers, "").await.ok();
        let upload = format!("/shop/parts?uploadId={}", created.fields("UploadId")[0]);
        let etag = s3.send(&format!("PUT {upload}&partNumber=1"), &[], "content").await.ok().etag();
        assert_eq!(complete(&s3, &upload, &[(1, &etag)]).await.ok().fields("ChecksumType"), ["COMPOSITE"]);
        assert_eq!(values("parts").await, "one two,2");
        let source = ("x-amz-copy-source", "shop/parts");
        for (header, expected) in [
            (("x-amz-tagging-directive", "COPY"), "one two,2"),
            (("x-amz-metadata-directive", "REPLACE"), "one two,2"),
            (("x-amz-tagging-directive", "REPLACE"), ""),
            (("x-amz-tagging", "c=3"), "3"),
        ] {
            s3.send("PUT /shop/copy", &[source, header], "").await.ok();
            assert_eq!(values("copy").await, expected, "{header:?}");
        }
        let plain = begin(&s3, "/shop/copy").await;
        let etag = s3.send(&format!("PUT {plain}&partNumber=1"), &[], "new").await.ok().etag();
        complete(&s3, &plain, &[(1, &etag)]).await.ok();
        assert_eq!(values("copy").await, "");
    });
}
