//! Versions over S3.

use kv_simulator::simulate;
use kv_tests::s3::{begin, complete};
use kv_tests::{noise, wait};

use super::*;
use crate::buckets::tagging;

/// Catches: a deleted key or its folder that stays listed; a deleted bucket whose versions remain.
#[test]
fn marker_hides_an_object_until_it_is_removed() {
    simulate(async |world| {
        let (cluster, s3) = versioned_shop(world.nodes(3)).await;
        let ids = [put(&s3, "d/a", "1").await, put(&s3, "d/a", "2").await];
        let marker = id_in(s3.ask("DELETE /shop/d/a").await);
        let missing = cluster.s3(2).ask("GET /shop/d/a").await.fails(404, "NoSuchKey");
        assert_eq!(missing.header("x-amz-delete-marker"), Some("true"));
        assert_eq!(s3.ask("GET /shop?list-type=2&delimiter=%2F").await.fields("KeyCount"), ["0"]);
        assert_eq!(s3.ask("GET /shop?versions&delimiter=%2F").await.fields("Prefix"), ["d/", ""]);
        let ask = async |method: &str, id: &str| {
            cluster.s3(3).ask(&format!("{method} /shop/d/a?versionId={id}")).await
        };
        assert_eq!(ask("GET", &ids[0]).await.ok().text(), "1");
        ask("GET", &marker).await.fails(405, "MethodNotAllowed");
        ask("GET", "null").await.fails(404, "NoSuchVersion");
        ask("DELETE", "0000000000000000").await.fails(400, "InvalidArgument");
        s3.ask("DELETE /shop").await.fails(409, "BucketNotEmpty");
        assert_eq!(ask("DELETE", &marker).await.header("x-amz-delete-marker"), Some("true"));
        for id in ids.iter().rev() {
            assert_eq!(id_in(s3.ask("GET /shop/d/a").await), *id);
            ask("DELETE", id).await.ok();
        }
        s3.ask("DELETE /shop").await.ok();
        s3.ask("PUT /shop").await.ok();
        for value in ["3", "4"] {
            assert_eq!(s3.send("PUT /shop/d/a", &[], value).await.ok().header("x-amz-version-id"), None);
        }
        assert_eq!(history(&cluster.client(), "shop/d/a").await, ["4"]);
        cluster.stop().await;
    });
}

/// Catches: a page that skips or repeats versions around a null version, or after its last one was removed.
#[test]
fn pages_have_each_version_once() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1)).await;
        for (status, value) in [("Suspended", "0"), ("Enabled", "1"), ("Suspended", "2"), ("Enabled", "3")] {
            set_versioning(&s3, status).await.ok();
            for name in ["a", "ab"] {
                s3.send(&format!("PUT /shop/{name}"), &[], value).await.ok();
            }
        }
        assert_eq!(history(&node.client(), "shop/a").await, ["3", "2", "1"]);
        let all = s3.ask("GET /shop?versions").await.ok();
        let rest = s3.ask("GET /shop?versions&key-marker=a&version-id-marker=null").await;
        assert_eq!(rest.fields("VersionId"), all.fields("VersionId")[2..]);
        assert_eq!(rest.fields("IsLatest"), ["false", "true", "false", "false"]);
        let mut position = String::new();
        for (key, id) in all.fields("Key").into_iter().zip(all.fields("VersionId")) {
            let page = s3.ask(&format!("GET /shop?versions&max-keys=1{position}")).await.ok();
            assert_eq!([page.fields("Key"), page.fields("VersionId")], [[key], [id]]);
            position = format!(
                "&key-marker={key}&version-id-marker={}",
                page.fields("NextVersionIdMarker").concat()
            );
            s3.ask(&format!("DELETE /shop/{key}?versionId={id}")).await.ok();
        }
        s3.ask("DELETE /shop").await.ok();
    });
}

/// Catches: a finished upload that is missing; a repeated completion that makes a second version.
#[test]
fn uploads_copies_and_forms_name_their_versions() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1)).await;
        let first = put(&s3, "a", "1").await;
        let marker = id_in(s3.ask("DELETE /shop/a").await);
        let copy = async |target: &str, id: &str| {
            s3.send(&format!("PUT {target}"), &[("x-amz-copy-source", &format!("shop/a?versionId={id}"))], "")
                .await
        };
        copy("/shop/a", &marker).await.fails(400, "InvalidRequest");
        let upload = begin(&s3, "/shop/a").await;
        let part = copy(&format!("{upload}&partNumber=1"), &first).await.ok();
        assert_eq!(part.header("x-amz-copy-source-version-id"), Some(&*first));
        let parts = [(1, part.fields("ETag")[0])];
        let joined = id_in(complete(&s3, &upload, &parts).await);
        assert_eq!(id_in(complete(&s3, &upload, &parts).await), joined);
        assert_eq!(s3.ask("GET /shop").await.fields("Key"), ["a"]);
        let form = s3.form(r#"{"bucket": "shop"}, {"key": "a"}"#, &[("key", "a")], b"2");
        let headers = [("content-type", "multipart/form-data; boundary=BOUNDARY")];
        let posted = id_in(node.http(1).send("POST /shop", &headers, form).await);
        let copied = id_in(copy("/shop/a", &first).await);
        assert_eq!(
            s3.ask("GET /shop?versions").await.fields("VersionId"),
            [copied, posted, joined, marker, first]
        );
        assert_eq!(history(&node.client(), "shop/a").await, ["1", "2", "1", "-", "1"]);
    });
}

/// Catches: the id of another key's marker, after the deletes were combined into one write.
#[test]
fn delete_of_many_objects_names_each_marker() {
    simulate(async |world| {
        let (_node, s3) = versioned_shop(world.nodes(1)).await;
        let objects: String =
            (0..300).map(|number| format!("<Object><Key>{number:03}</Key></Object>")).collect();
        let deleted = s3.send("POST /shop?delete", &[], format!("<Delete>{objects}</Delete>")).await.ok();
        assert_eq!(deleted.fields("DeleteMarkerVersionId").len(), 300);
        assert_eq!(
            deleted.fields("DeleteMarkerVersionId"),
            s3.ask("GET /shop?versions").await.fields("VersionId")
        );
    });
}

/// Catches: an ETag from the revision, which changes when a version is hidden, gets tags, or returns; tags that make a version.
#[test]
fn native_value_keeps_its_etag() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1)).await;
        let client = node.client();
        let id = format!("{:016x}", client.put("shop/a", noise(1, 5_000)).await.unwrap());
        let etag = s3.ask("HEAD /shop/a").await.etag();
        let marker = id_in(s3.ask("DELETE /shop/a").await);
        assert_eq!(s3.ask("GET /shop?versions").await.fields("ETag"), [&etag]);
        s3.send(&format!("PUT /shop/a?tagging&versionId={id}"), &[], tagging("k", "old")).await.ok();
        s3.ask(&format!("DELETE /shop/a?versionId={marker}")).await.ok();
        assert_eq!(s3.ask("GET /shop/a?tagging").await.fields("Value"), ["old"]);
        assert!(kv_client::BucketCalls::new(&client).retag(&"shop/a".into(), &[].into()).await.unwrap());
        assert!(s3.ask("GET /shop/a?tagging").await.ok().fields("Value").is_empty());
        assert_eq!(s3.ask("GET /shop").await.fields("ETag"), [&etag]);
        assert_eq!(history(&client, "shop/a").await, [noise(1, 5_000)]);
        s3.send("PUT /shop/a", &[("if-match", &etag)], "").await.ok();
    });
}

#[test]
fn old_versions_count_for_the_quota() {
    simulate(async |world| {
        let (node, s3) = versioned_shop(world.nodes(1)).await;
        let id = put(&s3, "a", "123456").await;
        s3.ask("DELETE /shop/a").await.ok();
        change(&node.client(), BucketChange::Quota(Some(10))).await;
        s3.send("PUT /shop/b", &[], "123456").await.fails(507, "InsufficientStorage");
        s3.ask(&format!("DELETE /shop/a?versionId={id}")).await.ok();
        wait()
            .until(async || s3.send("PUT /shop/b", &[], "123456").await.status, |status| *status == 200)
            .await;
    });
}
