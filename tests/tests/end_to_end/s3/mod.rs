//! The S3 API: beside the other clients, on several nodes, and with the rights of users.

mod multipart;
mod upload_faults;
mod webhooks;

use kv_client::{Batch, Ttl};
use kv_tests::{Launch, NO_NODE, Node, Process, kvadmin_command};

use crate::cold;
use kv_tests::noise;
use kv_tests::s3::S3Client;

async fn node_with_bucket(launch: Launch) -> (Node, S3Client) {
    let node = launch.start();
    let s3 = S3Client::new(&node.listen);
    s3.ask("PUT /shop").await.ok();
    (node, s3)
}

/// Catches: an ETag that outlives its content; headers that a touch or a restart loses; a native value that S3 cannot read.
#[tokio::test(flavor = "multi_thread")]
async fn objects_are_the_keys_of_all_other_clients() {
    let dir = tempfile::tempdir().unwrap();
    let (node, s3) = node_with_bucket(Launch::new(dir.path()).setting("s3.domains", "s3.test")).await;
    let headers = [("content-type", "text/html"), ("cache-control", "max-age=5"), ("x-amz-meta-by", "Zoë")];
    let (client, long) = (node.client(), noise(1, 9 << 20));
    assert_eq!(
        s3.send("PUT /shop/a%20b", &headers, "hello").await.ok().etag(),
        "\"5d41402abc4b2a76b9719d911017c592\""
    );
    let long_etag = s3.send("PUT /shop/long", &headers, long.clone()).await.ok().etag();
    s3.send("PUT /shpo/a", &[], "lost").await.fails(404, "NoSuchBucket");
    assert_eq!(client.get("shop/a b").await.unwrap().unwrap().bytes, "hello");
    let info = client.info("shop/a b").await.unwrap().unwrap();
    assert_eq!(
        (info.attributes.content_type(), info.attributes.metadata("by")),
        (Some("text/html"), Some("Zoë"))
    );

    for key in ["shop/a b", "shop/long"] {
        client.touch(key, Ttl::After(std::time::Duration::from_secs(9_999))).await.unwrap().unwrap();
    }
    client.commit(Batch::new().put("shop/native", "other").attributes(&info.attributes)).await.unwrap();
    node.kill();
    let node = Launch::new(dir.path()).setting("s3.domains", "s3.test").start();
    let s3 = S3Client::new(&node.listen);
    for (path, content, etag) in [
        ("a%20b", &b"hello"[..], "\"5d41402abc4b2a76b9719d911017c592\""),
        ("long", &long, &long_etag),
        ("native", b"other", "-1\""),
    ] {
        let found = s3.send(&format!("GET /{path}"), &[("host", "shop.s3.test")], "").await.ok();
        assert!(found.body == content && found.etag().ends_with(etag), "{path}: {:?}", found.headers);
        assert_eq!(headers.map(|(name, _)| (name, found.header(name).unwrap())), headers);
        // A stored page must not run with the rights of the node's origin.
        assert!(found.header("content-security-policy").unwrap().starts_with("sandbox"));
    }
    node.client().put("shop/a b", "plain").await.unwrap();
    let found = s3.ask("HEAD /shop/a%20b").await.ok();
    assert!(found.etag().ends_with("-1\"") && found.header("x-amz-meta-by").is_none());
    s3.ask("DELETE /shop").await.fails(409, "BucketNotEmpty");
    let metrics = node.http_get("/metrics").1;
    assert!(
        metrics.contains(
            r#"kvnode_s3_request_seconds_count{operation="DeleteBucket",outcome="BucketNotEmpty"} 1"#
        )
    );
    assert!(node.terminate().stderr.contains("S3.DeleteBucket"), "the audit log");
}

/// The crate `object_store` is the client here. Catches also: a list or a `HEAD` that reads a value.
#[tokio::test(flavor = "multi_thread")]
async fn one_node_keeps_the_cold_values_and_the_backups_of_another() {
    let dir = tempfile::tempdir().unwrap();
    let (server, _) = node_with_bucket(Launch::new(&dir.path().join("server"))).await;
    let endpoint = format!("http://{}", server.listen);
    let variables = [
        ("AWS_ENDPOINT", &*endpoint),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_REGION", "us-east-1"),
        ("AWS_ACCESS_KEY_ID", "anonymous"),
        ("AWS_SECRET_ACCESS_KEY", "anonymous"),
    ];
    let launch = |data: &str| {
        let launch = Launch::new(&dir.path().join(data)).setting("cold.url", "s3://shop/cold");
        let launch =
            cold::SETTINGS.into_iter().fold(launch, |launch, (key, value)| launch.setting(key, value));
        variables.into_iter().fold(launch, |launch, (name, value)| launch.env(name, value))
    };
    let run = |node: &str, args: &[&str]| {
        Process::spawn(kvadmin_command(node).envs(variables).args(args)).wait().expect_code(0)
    };
    let (node, s3) = node_with_bucket(launch("data")).await;
    let mut etags = Vec::new();
    for number in 0..20 {
        etags.push(
            s3.send(&format!("PUT /shop/{number:02}"), &[], noise(number, 200 << 10)).await.ok().etag(),
        );
    }
    cold::wait_until_cold(&node, 2 << 20);
    run(&node.listen, &["backup", "create", "s3://shop/backups"]);
    node.terminate().expect_code(0);
    run(
        NO_NODE,
        &["restore", "s3://shop/backups", "--data-dir", dir.path().join("restored").to_str().unwrap()],
    );
    let node = launch("restored").start();
    let s3 = S3Client::new(&node.listen);
    assert!(s3.ask("GET /shop/00").await.ok().body == noise(0, 200 << 10));
    server.kill();
    assert_eq!(s3.ask("GET /shop").await.ok().fields("ETag"), etags);
    assert_eq!(s3.ask("HEAD /shop/07").await.ok().etag(), etags[7]);
}

/// Catches: a header `Date` from another clock than the one that checks signatures, or one that never goes back.
#[tokio::test(flavor = "multi_thread")]
async fn date_follows_the_clock_of_the_node_in_both_directions() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = Launch::program(env!("CARGO_BIN_EXE_faulty_node").as_ref(), dir.path()).start();
    let s3 = S3Client::new(&node.listen);
    let mut hours = Vec::new();
    for ahead in [0, 6 * 3_600, 0] {
        assert_eq!(node.process.ask(&format!("clock {ahead}")), "set");
        let answer = s3.ask("GET /").await;
        // Such as `Sun, 06 Nov 1994 08:49:37 GMT`.
        hours.push(answer.header("date").unwrap()[17..19].parse::<u32>().unwrap());
    }
    let since_first = |hour: u32| (hour + 24 - hours[0]) % 24;
    assert!(matches!((since_first(hours[1]), since_first(hours[2])), (6 | 7, 0 | 1)), "{hours:?}");
}
