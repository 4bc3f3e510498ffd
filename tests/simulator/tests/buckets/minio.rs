//! The extensions that MinIO's clients send. Each is done, or refused with what to use instead.

use std::time::Duration;

use kv_api::buckets::BucketChange;
use kv_simulator::simulate;
use kv_tests::http::HttpAnswer;

use super::{change, tagging, writer};
use crate::s3::node_with_bucket;

const MADMIN: (&str, &str) = ("user-agent", "MinIO (linux; amd64) madmin-go/3.0.70 mc/1");
const FORCE: (&str, &str) = ("x-minio-force-delete", "true");
const WITH_TAGS: (&str, &str) = ("x-amz-tagging-directive", "ACCESS");
const LIST: &str = "GET /shop?list-type=2&metadata=true";

#[track_caller]
fn assert_refused(answer: &HttpAnswer, advice: &str) {
    assert!(
        answer.status == 501 && answer.text().contains(advice),
        "{advice}: {} {}",
        answer.status,
        answer.text()
    );
}

/// Catches: `mc admin user disable`, which succeeds by storing an object; a bucket `minio` that loses its folder `admin/`.
#[test]
fn administration_is_refused_and_the_bucket_minio_works() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let http = node.http(1);
        let missing = s3.ask("GET /minio/admin/v3/info").await.fails(404, "NoSuchBucket");
        assert!(missing.text().contains("kvadmin"), "{}", missing.text());
        s3.ask("PUT /minio").await.ok();
        let no_region = ("authorization", "AWS4-HMAC-SHA256 Credential=app/20270105//s3/aws4_request");
        for (answer, advice) in [
            (
                s3.ask("PUT /minio/admin/v3/set-user-status?accessKey=bob&status=disabled").await,
                "kvadmin user",
            ),
            (s3.ask("PUT /minio/admin/v4/set-bucket-quota?bucket=shop").await, "--quota"),
            (s3.send("GET /minio/admin/v3/info", &[MADMIN], "").await, "kvadmin top"),
            (s3.send("POST /minio/kms/v1/key/create", &[MADMIN], "").await, "encrypt the disks"),
            (http.send("PUT /minio/admin/v3/set-config-kv", &[MADMIN], "x").await, "docs/config.md"),
            (http.send("PUT /minio/admin/v3/add-service-account", &[no_region], "x").await, "kvadmin user"),
            (
                http.send("GET /minio/v2/metrics/node", &[("authorization", "Bearer a.b.c")], "").await,
                "/metrics",
            ),
            (http.send("GET /minio/metrics/v3", &[("user-agent", "Prometheus/3.1")], "").await, "/metrics"),
        ] {
            assert_refused(&answer, advice);
            assert_eq!(answer.json()["Code"], "NotImplemented");
        }
        let form = ("content-type", "application/x-www-form-urlencoded");
        for request in ["POST /", "POST /?Action=AssumeRoleWithCertificate"] {
            http.send(request, &[form], "Action=AssumeRoleWithLDAPIdentity")
                .await
                .fails(501, "NotImplemented");
        }
        assert!(s3.ask("GET /minio").await.ok().fields("Key").is_empty());
        for path in ["/minio/admin/v3/info", "/minio/kms/v1/status", "/minio/v2/metrics/node"] {
            s3.send(&format!("PUT {path}?x-id=PutObject"), &[], "mine").await.ok();
            s3.send(&format!("PUT {path}?tagging"), &[], tagging("a", "b")).await.ok();
            assert_eq!(s3.ask(&format!("GET {path}?v=2")).await.ok().text(), "mine");
            http.send(&format!("PUT {path}?ttl=1h"), &[], "native").await.ok();
            assert_eq!(http.ask(&format!("GET {path}")).await.ok().text(), "native");
            s3.ask(&format!("DELETE {path}?versionId=null")).await.ok();
        }
    });
}

/// Catches: a tar file that is stored in place of its files; a list or an object as the answer to another question.
#[test]
fn extension_that_would_be_ignored_is_refused() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let extract = ("x-minio-extract", "true");
        let snowball = ("x-amz-meta-snowball-auto-extract", "true");
        s3.send("PUT /shop", &[("x-minio-force-create", "true")], "").await.ok();
        s3.send("PUT /shop/a.zip", &[("x-amz-storage-class", "REDUCED_REDUNDANCY")], "zip").await.ok();
        s3.send("GET /shop/a.zip", &[extract, ("x-minio-source-proxy-request", "false")], "").await.ok();
        s3.send(
            "PUT /shop/a.zip",
            &[("x-amz-copy-source", "shop/a.zip"), ("x-amz-metadata-directive", "REPLACE"), snowball],
            "",
        )
        .await
        .ok();
        for (request, header, advice) in [
            ("PUT /shop/b.tar", snowball, "kvadmin import"),
            ("PUT /shop/b", ("x-minio-source-mtime", "2020-01-01T00:00:00Z"), "its own time"),
            ("PUT /shop/b", ("x-amz-replication-status", "REPLICA"), "second-site"),
            ("PUT /shop/b", ("x-minio-meta-name", "1"), "x-amz-meta-"),
            ("PUT /shop/b", ("x-minio-of-tomorrow", "1"), "docs/s3.md"),
            ("DELETE /shop/a.zip", ("x-minio-source-deletemarker", "true"), "second-site"),
            ("GET /shop/a.zip/file", extract, "unpack"),
            ("GET /shop?list-type=2&prefix=a.zip%2F", extract, "unpack"),
        ] {
            assert_refused(&s3.send(request, &[header], "").await, advice);
        }
        for target in [
            "?replication-check",
            "?replication-metrics=2",
            "?qos",
            "?minio-inventory",
            "/a.zip?annotation",
            "/a.zip?lambdaArn=x",
        ] {
            s3.ask(&format!("GET /shop{target}")).await.fails(501, "NotImplemented");
        }
        let head = s3.send("HEAD /shop/a.zip/file", &[extract], "").await;
        assert!(head.header("x-minio-error-desc").unwrap().contains("unpack"));
        let fan_out =
            s3.form(r#"{"key": "b"}"#, &[("key", "b"), ("x-minio-fanout-list", r#"{"key": "c"}"#)], b"1");
        let form = ("content-type", "multipart/form-data; boundary=BOUNDARY");
        assert_refused(&node.http(1).send("POST /shop", &[form], fan_out).await, "copy it");
        assert_eq!(s3.ask("GET /shop").await.ok().fields("Key"), ["a.zip"]);
    });
}

/// Catches: `mc rm --purge`, which prints "Removed", and keeps a folder or all versions; its refusal for a plain object.
#[test]
fn forced_delete_succeeds_only_if_nothing_remains() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        for name in ["a", "a-b", "empty/", "full", "full/file"] {
            s3.ask(&format!("PUT /shop/{name}")).await.ok();
        }
        for name in ["a", "empty/", "missing"] {
            s3.send(&format!("DELETE /shop/{name}"), &[FORCE], "").await.ok();
        }
        for name in ["full", "full/"] {
            assert_refused(&s3.send(&format!("DELETE /shop/{name}"), &[FORCE], "").await, "--recursive");
        }
        s3.send("DELETE /shop", &[FORCE], "").await.fails(409, "BucketNotEmpty");
        change(&node.client(), BucketChange::Versioning(true)).await;
        assert_refused(&s3.send("DELETE /shop/a-b", &[FORCE], "").await, "--versions");
        assert_eq!(s3.ask("GET /shop").await.ok().fields("Key"), ["a-b", "full", "full/file"]);
        s3.ask("PUT /empty").await.ok();
        s3.send("DELETE /empty", &[FORCE], "").await.ok();
    });
}

/// Catches: `mc find --tags`, which finds nothing; `mc mirror --preserve`, which drops tags; one name that breaks a whole page.
#[test]
fn lists_have_the_metadata_and_tags_of_each_version() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let headers = [
            ("x-amz-meta-first-name", "<ann>"),
            ("x-amz-meta-a!b", "1"),
            ("x-amz-tagging", "a=b%20c&keep=yes"),
        ];
        s3.send("PUT /shop/a.png", &headers, "1").await.ok();
        let details = "<UserMetadata><content-type>image/png</content-type>\
            <X-Amz-Meta-First-Name>&lt;ann&gt;</X-Amz-Meta-First-Name></UserMetadata><UserTags>a=b%20c&amp;keep=yes</UserTags>";
        let versions = "GET /shop?versions&metadata=true";
        for request in [LIST, versions] {
            let list = s3.ask(request).await.ok();
            assert!(list.text().contains(details), "{}", list.text());
        }
        assert!(!s3.ask("GET /shop?list-type=2").await.ok().text().contains("<User"));
        assert_eq!(
            s3.send("GET /shop/a.png", &[WITH_TAGS], "").await.header("x-amz-tagging"),
            Some("a=b%20c&keep=yes")
        );
        assert_eq!(s3.ask("GET /shop/a.png").await.header("x-amz-tagging"), None);

        change(&node.client(), BucketChange::Versioning(true)).await;
        let moment = s3.ask(LIST).await.fields("LastModified")[0][..19].replace(':', "");
        // A past moment includes all of its second.
        tokio::time::sleep(Duration::from_secs(2)).await;
        s3.send("PUT /shop/a.png", &[("x-amz-meta-first-name", "bob"), ("x-amz-tagging", "new=1")], "2")
            .await
            .ok();
        s3.ask("DELETE /shop/a.png").await.ok();
        let list = s3.ask(versions).await.ok();
        assert_eq!(list.fields("UserTags"), ["new=1", "a=b%20c&amp;keep=yes"]);
        assert_eq!(list.fields("UserMetadata").len(), 2);
        for form in ["list-type=2", "versions"] {
            let past = s3.ask(&format!("GET /shop--at-{moment}Z?{form}&metadata=true")).await.ok();
            assert!(past.text().contains(details) && !past.text().contains("bob"), "{}", past.text());
        }
    });
}

/// Catches: a public list that shows tags, or the metadata of an object that the public may not read.
#[test]
fn list_shows_no_details_that_its_sender_could_not_read() {
    simulate(async |world| {
        let (mut node, s3) = node_with_bucket(world.nodes(1)).await;
        for name in ["open", "own", "secret"] {
            s3.send(&format!("PUT /shop/{name}/a"), &[("x-amz-meta-of", name), ("x-amz-tagging", name)], "1")
                .await
                .ok();
        }
        let policy = r#"{"Statement": [
            {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::shop/open/*"},
            {"Effect": "Allow", "Principal": "*", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::shop"}]}"#;
        s3.send("PUT /shop?policy", &[], policy).await.ok();
        let tenant = writer(&node, 1, "tenant", "shop/own/").await;
        node.terminate(1).await;
        node.set(&[1], "require_tokens", true);
        node.launch(1).await;
        for list in [node.http(1).ask(LIST).await.ok(), tenant.ask(LIST).await.ok()] {
            assert_eq!(list.fields("Key").len(), 3);
            assert_eq!(list.fields("X-Amz-Meta-Of"), ["open"]);
            assert!(list.fields("UserTags").is_empty());
        }
        let get = "GET /shop/open/a";
        for object in
            [node.http(1).send(get, &[WITH_TAGS], "").await, tenant.send(get, &[WITH_TAGS], "").await]
        {
            assert_eq!(object.ok().header("x-amz-tagging"), None);
        }
        assert_eq!(tenant.ask(&format!("{LIST}&prefix=own%2F")).await.ok().fields("UserTags"), ["own="]);
    });
}

/// Catches: a page of a thousand entries with the longest headers, which takes 40 MB.
#[test]
fn page_with_long_details_ends_early() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
        let long = "&".repeat(7_000);
        for number in 0..70 {
            s3.send(&format!("PUT /shop/{number}"), &[("cache-control", &long)], "").await.ok();
        }
        let first = s3.ask(LIST).await.ok();
        assert!(first.body.len() < (2 << 20) + (64 << 10));
        let rest = s3
            .ask(&format!("{LIST}&continuation-token={}", first.fields("NextContinuationToken")[0]))
            .await
            .ok();
        assert_eq!(first.fields("cache-control").len() + rest.fields("cache-control").len(), 70);
    });
}
