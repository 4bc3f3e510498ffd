//! Multipart uploads and copies.

use futures::future::join_all;
use kv_client::Scan;
use kv_tests::{Cluster, IDS, Launch, files, next_node, programs, wait};

use super::node_with_bucket;
use kv_tests::noise;
use kv_tests::s3::{S3Client, begin, complete};

const PART_BYTES: usize = 5 << 20;

/// Catches: an upload that only its first node knows; a repeated part that mixes with the earlier one; a failed part that
/// replaces a good one; parts that are copied when they are joined; pieces that stay.
#[tokio::test(flavor = "multi_thread")]
async fn parts_arrive_through_all_nodes_in_any_order_and_are_written_once() {
    // The kernel may count no bytes for the directory of temporary files.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut cluster = Cluster::new(dir.path(), &programs().kvnode).start();
    let node = |id: u64| S3Client::new(&cluster.addresses[&id]);
    let nodes: Vec<_> = IDS.map(node).collect();
    nodes[0].ask("PUT /shop").await.ok();
    let (upload, leader) = (begin(&nodes[0], "/shop/video").await, cluster.leader().await);
    let (watched, content) = (cluster.nodes[&next_node(leader)].process.id(), |seed: u16| {
        noise(seed.into(), PART_BYTES + usize::from(seed))
    });
    let before = files::bytes_written(watched);
    let send = async |s3: &S3Client, number: u16, seed| {
        s3.try_send(&format!("PUT {upload}&partNumber={number}"), &[], content(seed)).await
    };
    // Part 7 is sent three times at once, and part 9 is not used.
    let first = [(10_000, 1), (7, 2), (7, 3), (7, 4), (9, 5), (1, 6)];
    let sent =
        join_all(first.iter().zip(nodes.iter().cycle()).map(|((number, seed), s3)| send(s3, *number, *seed)))
            .await;
    let mut etags: Vec<String> = sent.into_iter().map(|answer| answer.unwrap().ok().etag()).collect();
    let wrong_md5 = [("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg==")];
    nodes[1].send(&format!("PUT {upload}&partNumber=1"), &wrong_md5, "other").await.fails(400, "BadDigest");

    cluster.kill(leader);
    let survivor = &nodes[next_node(leader) as usize - 1];
    let answer =
        wait().until(async || send(survivor, 8, 7).await.unwrap(), |answer| answer.status < 500).await;
    etags.push(answer.ok().etag());
    let listed = survivor.ask(&format!("GET {upload}")).await.ok();
    assert_eq!(listed.fields("PartNumber"), ["1", "7", "8", "9", "10000"]);
    let seventh = etags.iter().position(|etag| etag == listed.fields("ETag")[1]).unwrap();
    let parts = [(1, &*etags[5]), (7, &etags[seventh]), (8, &etags[6]), (10_000, &etags[0])];
    complete(survivor, &upload, &[parts[0], (7, &etags[0])]).await.fails(400, "InvalidPart");
    let completed = complete(survivor, &upload, &parts).await.ok();
    let times = (files::bytes_written(watched) - before) as f64 / (7 * PART_BYTES) as f64;
    assert!((1.0..1.05).contains(&times), "written {times:.3} times");
    assert_eq!(complete(survivor, &upload, &parts).await.ok().text(), completed.text());
    send(survivor, 2, 8).await.unwrap().fails(404, "NoSuchUpload");
    assert_eq!(cluster.client().uploads(Scan::all()).await, Ok(vec![]));

    cluster.launch(leader);
    cluster.wait_for_catch_up(leader).await;
    let expected = [6, seventh as u16 + 1, 7, 1].map(content);
    for s3 in &nodes {
        let found = s3.ask("GET /shop/video").await.ok();
        assert!(found.body == expected.concat() && found.etag().ends_with("-4\""));
        assert_eq!(found.header("x-amz-meta-by"), Some("test"));
    }
    assert!(nodes[2].ask("GET /shop/video?partNumber=3").await.ok().body == expected[2]);
    cluster.terminate_as_equals().await;
}

/// Catches: a native writer that takes an upload over; an empty or tiny object that cannot be joined, or that stops the node
/// when a client adds to it; new metadata for which a long object is written again.
#[tokio::test(flavor = "multi_thread")]
async fn uploads_and_copies_work_beside_native_calls() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let (node, s3) = node_with_bucket(Launch::new(dir.path())).await;
    let client = node.client();
    for (key, content) in [("empty", ""), ("count", "41")] {
        let upload = begin(&s3, &format!("/shop/{key}")).await;
        let etag = s3.send(&format!("PUT {upload}&partNumber=3"), &[], content).await.ok().etag();
        complete(&s3, &upload, &[(3, &etag)]).await.ok();
        assert_eq!(s3.ask(&format!("GET /shop/{key}")).await.ok().body, content);
    }
    assert_eq!(client.add("shop/count", 1).await, Ok(42));

    let (upload, long) = (begin(&s3, "/shop/long").await, noise(1, 2 * PART_BYTES));
    let first = s3.send(&format!("PUT {upload}&partNumber=1"), &[], "short").await.ok().etag();
    client.put_reader("shop/long", &long[..], kv_client::PutOptions::new()).await.unwrap();
    let range = format!("bytes=1-{PART_BYTES}");
    let source = [("x-amz-copy-source", "/shop/long"), ("x-amz-copy-source-range", &range)];
    let copied = s3.send(&format!("PUT {upload}&partNumber=2"), &source, "").await.ok();
    complete(&s3, &upload, &[(1, &first), (2, copied.fields("ETag")[0])]).await.fails(400, "EntityTooSmall");
    assert_eq!(s3.ask("GET /shop?uploads").await.ok().fields("Key"), ["long"]);
    assert_eq!(client.uploads(Scan::all()).await.unwrap().len(), 1);
    let etag =
        complete(&s3, &upload, &[(2, copied.fields("ETag")[0])]).await.ok().fields("ETag")[0].to_owned();

    let before = files::bytes_written(node.process.id());
    let replace = [source[0], ("x-amz-metadata-directive", "REPLACE"), ("x-amz-meta-mtime", "5")];
    assert_eq!(s3.send("PUT /shop/long", &replace, "").await.ok().fields("ETag"), [&etag]);
    assert!(files::bytes_written(node.process.id()) - before < PART_BYTES as u64 / 2);
    s3.send("PUT /shop/copy", &source[..1], "").await.ok();
    let copy = s3.ask("GET /shop/copy").await.ok();
    assert!(copy.body == long[1..=PART_BYTES]);
    assert_eq!(["x-amz-meta-mtime", "x-amz-meta-by"].map(|name| copy.header(name)), [Some("5"), None]);

    let aborted = begin(&s3, "/shop/aborted").await;
    s3.send(&format!("PUT {aborted}&partNumber=1"), &[], "x").await.ok();
    s3.ask(&format!("DELETE {aborted}")).await.ok();
    s3.ask(&format!("GET {aborted}")).await.fails(404, "NoSuchUpload");
    assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
}
