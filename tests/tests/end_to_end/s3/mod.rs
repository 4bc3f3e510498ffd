//! The S3 API: beside the other clients, on several nodes, and with the rights of users.

pub mod client;
mod multipart;
mod upload_faults;

use std::collections::BTreeSet;
use std::path::Path;

use futures::future::join_all;
use kv_client::{Attributes, Batch, ContentHeader, Ttl, User, UserRole};
use kv_tests::{
    Cluster, IDS, Launch, NO_NODE, Node, Process, kvadmin_command, next_node, programs, seed, wait,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};

use self::client::{S3Client, encoded};
use crate::bit_rot::noise;
use crate::cold;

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

/// Catches: a page that repeats or skips a name, above all after a folder; a marker of a bucket that is listed.
#[tokio::test(flavor = "multi_thread")]
async fn pages_of_a_list_have_each_name_once() {
    let dir = tempfile::tempdir().unwrap();
    let (node, s3) = node_with_bucket(Launch::new(dir.path())).await;
    let mut rng = StdRng::seed_from_u64(seed());
    let text = |rng: &mut StdRng, lengths| -> String {
        (0..rng.random_range::<usize, std::ops::Range<usize>>(lengths))
            .map(|_| *['a', 'b', '/', '0', 'é'].choose(rng).unwrap())
            .collect()
    };
    let names: BTreeSet<String> = (0..150).map(|_| text(&mut rng, 1..6)).collect();
    let batch = names.iter().fold(Batch::new(), |batch, name| batch.put(format!("shop/{name}"), ""));
    node.client()
        .commit(batch.put(b"shop/a\xff", "not UTF-8").put("shop0", "").put("shop./a", ""))
        .await
        .unwrap();
    for _ in 0..30 {
        let [prefix, delimiter, after] = [0..2, 0..3, 0..3].map(|lengths| text(&mut rng, lengths));
        let shown = |name: &String| match name.strip_prefix(&prefix)?.split_once(&delimiter) {
            Some((folder, _)) if !delimiter.is_empty() => Some(format!("{prefix}{folder}{delimiter}")),
            _ => Some(name.clone()),
        };
        let expected: BTreeSet<String> =
            names.iter().filter_map(shown).filter(|name| *name > after).collect();
        let [prefix, delimiter, after] = [&prefix, &delimiter, &after].map(|text| encoded(text));
        let limit = rng.random_range(3..40);
        let first = format!(
            "GET /shop?list-type=2&prefix={prefix}&delimiter={delimiter}&start-after={after}&max-keys={limit}"
        );
        let (mut listed, mut next) = (Vec::new(), Some(first.clone()));
        while let Some(request) = next {
            let page = s3.ask(&request).await.ok();
            let folders = page.fields("CommonPrefixes").into_iter().map(|text| &text[8..text.len() - 9]);
            let found: BTreeSet<_> = folders.chain(page.fields("Key")).map(str::to_owned).collect();
            next = page
                .fields("NextContinuationToken")
                .first()
                .map(|token| format!("{first}&continuation-token={token}"));
            assert_eq!(found.len(), limit.min(expected.len() - listed.len()), "{request}");
            listed.extend(found);
            assert_eq!(next.is_some(), listed.len() < expected.len(), "{request}");
        }
        assert_eq!(listed, Vec::from_iter(expected), "{first}");
    }
    assert_eq!(s3.ask("GET /").await.ok().fields("Name"), ["shop.", "shop"]);
}

/// Catches: a condition that is compared on one node, and not when the write is applied.
#[tokio::test(flavor = "multi_thread")]
async fn one_of_many_conditional_writers_wins() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let nodes: Vec<_> = IDS.map(|id| S3Client::new(&cluster.addresses[&id])).collect();
    nodes[0].ask("PUT /shop").await.ok();
    let mut condition = ("if-none-match", "*".to_owned());
    for (round, bytes) in [(0, 10), (1, 10), (2, 5 << 20)] {
        let header = [(condition.0, &*condition.1)];
        let writes = (0..9).map(|writer| {
            nodes[writer % 3].send("PUT /shop/lock", &header, noise(round * 9 + writer as u64, bytes))
        });
        let (won, lost): (Vec<_>, Vec<_>) =
            join_all(writes).await.into_iter().partition(|answer| answer.status == 200);
        assert_eq!(won.len(), 1, "{lost:?}");
        lost.into_iter().for_each(|answer| _ = answer.fails(412, "PreconditionFailed"));
        assert_eq!(nodes[1].ask("HEAD /shop/lock").await.etag(), won[0].etag());
        condition = ("if-match", won[0].etag());
    }
    assert_eq!(cluster.client().uploads(kv_client::Scan::all()).await, Ok(vec![]), "parts of refused writes");
}

/// Catches: a lookup of an access key that fails during an election, which all other steps of a request wait for.
#[tokio::test(flavor = "multi_thread")]
async fn unknown_access_key_waits_for_a_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let leader = cluster.leader().await;
    let s3 = S3Client::new(&cluster.addresses[&next_node(leader)]);
    s3.ask("PUT /shop").await.ok();
    cluster.kill(leader);
    s3.as_user("nobody", "secret").ask("GET /shop/a").await.fails(403, "InvalidAccessKeyId");
}

/// Catches: a call that bypasses the prefixes or the role of its user, such as the source of a copy.
#[tokio::test(flavor = "multi_thread")]
async fn access_keys_have_the_rights_of_their_users() {
    let dir = tempfile::tempdir().unwrap();
    let (node, anonymous) = node_with_bucket(Launch::new(dir.path())).await;
    let (client, user) = (node.client(), |name: &str, role, prefix: &'static str| User {
        name: name.into(),
        role,
        prefixes: vec![prefix.into()],
    });
    client
        .commit(Batch::new().put("shop/secret", "1").put("shop/img/a", "2").put("other/a", "3"))
        .await
        .unwrap();
    let admin = client.admin();
    let images = admin.add_s3_user(&user("images", UserRole::Write, "shop/img/")).await.unwrap().reveal();
    let reader = admin.add_s3_user(&user("reader", UserRole::Read, "shop/")).await.unwrap().reveal();
    let native = admin.add_user(&user("native", UserRole::Write, "shop/")).await.unwrap().reveal();
    for refused in [user("root", UserRole::Admin, "shop/"), user("anonymous", UserRole::Read, "shop/")] {
        assert!(matches!(admin.add_s3_user(&refused).await, Err(kv_client::Error::Invalid(_))));
    }
    anonymous
        .send("GET /shop/secret", &[("origin", "http://evil.example")], "")
        .await
        .fails(403, "AccessDenied");
    anonymous.send("GET /shop/secret", &[("host", "evil.example")], "").await.fails(403, "AccessDenied");
    let log = node.terminate().stderr;
    assert!(!log.contains(&images[7..]), "a secret key is in the log");

    let node = Launch::new(dir.path()).setting("require_tokens", true).start();
    let anonymous = S3Client::new(&node.listen);
    anonymous.ask("GET /shop/secret").await.fails(403, "AccessDenied");
    anonymous.as_user("native", &native).ask("GET /shop/secret").await.fails(403, "InvalidAccessKeyId");
    anonymous.as_user("images", &reader).ask("GET /shop/img/a").await.fails(403, "SignatureDoesNotMatch");
    let (images, reader) = (anonymous.as_user("images", &images), anonymous.as_user("reader", &reader));
    for request in
        ["PUT /shop", "HEAD /shop", "PUT /shop/img/b", "GET /shop?prefix=img%2F", "DELETE /shop/img/b"]
    {
        images.ask(request).await.ok();
    }
    for s3 in [&images, &reader] {
        assert_eq!(s3.ask("GET /").await.ok().fields("Name"), ["shop"]);
        for request in [
            "GET /other/a",
            "GET /other",
            "PUT /other",
            "PUT /shop/new",
            "DELETE /shop",
            "POST /shop/new?uploads",
        ] {
            s3.ask(request).await.fails(403, "AccessDenied");
        }
    }
    for request in ["GET /shop", "GET /shop/secret", "GET /shop?uploads", "GET /shop/secret?tagging"] {
        images.ask(request).await.fails(403, "AccessDenied");
    }
    images
        .send("PUT /shop/img/c", &[("x-amz-copy-source", "shop/secret")], "")
        .await
        .fails(403, "AccessDenied");
    let both = "<Delete><Object><Key>secret</Key></Object><Object><Key>img/a</Key></Object></Delete>";
    let deleted = images.send("POST /shop?delete", &[], both).await.ok();
    assert_eq!(
        (deleted.fields("Deleted"), deleted.fields("Code")),
        (vec!["<Key>img/a</Key>"], vec!["AccessDenied"])
    );
    assert_eq!(reader.ask("GET /shop").await.ok().fields("Key"), ["secret"]);
    let log = node.terminate().stderr;
    assert!(
        log.lines().any(|line| line.contains("access denied") && line.contains("S3.DeleteObjects")),
        "{log}"
    );
}

/// Catches: a success without the checksum or the condition that a header names; an object that boto3 cannot read.
#[tokio::test(flavor = "multi_thread")]
async fn headers_of_writes_are_honoured_or_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (_node, s3) = node_with_bucket(Launch::new(dir.path())).await;
    let put = s3.send("PUT /shop/a", &[("x-amz-checksum-algorithm", "CRC32")], "hello").await.ok();
    assert_eq!(put.header("x-amz-checksum-crc32"), Some("NhCmhg=="));
    for header in [("x-amz-checksum-algorithm", "NEW"), ("x-amz-checksum-type", "COMPOSITE")] {
        s3.send("PUT /shop/b", &[header], "").await.fails(501, "NotImplemented");
    }
    let unmodified = "x-amz-copy-source-if-unmodified-since";
    for (header, status, code) in [
        (("x-amz-checksum-crc32", "AAAAAA=="), 501, "NotImplemented"),
        (("x-amz-tagging-directive", "NEW"), 501, "NotImplemented"),
        ((unmodified, "Mon, 1 Jan 2001 00:00:00 +0000"), 412, "PreconditionFailed"),
        ((unmodified, "yesterday"), 400, "InvalidArgument"),
    ] {
        s3.send("PUT /shop/b", &[("x-amz-copy-source", "shop/a"), header], "").await.fails(status, code);
    }
    let names: Vec<_> = (0..76).map(|number| format!("x-amz-meta-{number}")).collect();
    let metadata: Vec<_> = names.iter().map(|name| (&**name, "x")).collect();
    s3.send("PUT /shop/b", &metadata, "").await.fails(400, "MetadataTooLarge");
    s3.ask("GET /shop/b").await.fails(404, "NoSuchKey");
    s3.send("PUT /shop/b", &metadata[1..], "").await.ok();
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_put_does_not_bring_back_its_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let (node, s3) = node_with_bucket(Launch::new(dir.path())).await;
    let link = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let slow = S3Client::new(&link.local_addr().unwrap().to_string());
    let deleting = async {
        let (mut near, mut far) =
            (link.accept().await.unwrap().0, TcpStream::connect(&node.listen).await.unwrap());
        tokio::io::copy(&mut (&mut near).take(9 << 20), &mut far).await.unwrap();
        let client = node.client();
        wait()
            .until(
                async || client.uploads(kv_client::Scan::all()).await.unwrap(),
                |uploads| !uploads.is_empty(),
            )
            .await;
        s3.ask("DELETE /shop").await.ok();
        _ = tokio::io::copy_bidirectional(&mut near, &mut far).await;
    };
    let (put, ()) = tokio::join!(slow.send("PUT /shop/a", &[], noise(1, 10 << 20)), deleting);
    put.fails(404, "NoSuchBucket");
    assert_eq!(node.client().uploads(kv_client::Scan::all()).await, Ok(vec![]));
}

/// Catches: attributes in a log that an older member cannot read; an object that is stored without them.
#[tokio::test(flavor = "multi_thread")]
async fn writes_wait_for_an_older_member() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), Path::new(env!("CARGO_BIN_EXE_faulty_node")));
    let cluster = cluster.env(3, "KV_TESTS_FEATURES", "none").start();
    let (client, s3) = (cluster.client(), S3Client::new(&cluster.addresses[&1]));
    client.put("shop/old", "1").await.unwrap();
    for request in ["PUT /shop/a", "POST /shop/a?uploads"] {
        assert!(s3.ask(request).await.fails(503, "ServiceUnavailable").text().contains("node 3"));
    }
    let typed = Batch::new()
        .put("a", "1")
        .attributes(&Attributes::new().with_header(ContentHeader::ContentType, "a/b"));
    assert_eq!(client.commit(typed).await.unwrap_err().cause(), Some(kv_client::Cause::FeatureOff));
    assert_eq!(
        s3.ask("GET /shop/old").await.ok().header("last-modified"),
        Some("Thu, 01 Jan 1970 00:00:00 GMT")
    );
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
