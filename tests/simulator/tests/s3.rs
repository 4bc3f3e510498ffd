//! The S3 API: lists, conditions, headers, and several nodes.

use std::collections::BTreeSet;

use futures::future::join_all;
use kv_client::{Batch, Scan};
use kv_simulator::{SimulatedCluster, simulate};
use kv_tests::s3::{S3Client, encoded};
use kv_tests::{IDS, next_node, noise, wait};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// Starts a single node, and creates the bucket `shop`.
pub async fn node_with_bucket(node: SimulatedCluster) -> (SimulatedCluster, S3Client) {
    let node = node.start().await;
    let s3 = node.s3(1);
    s3.ask("PUT /shop").await.ok();
    (node, s3)
}

/// Catches: a page that repeats or skips a name, above all after a folder; a marker of a bucket that is listed.
#[test]
fn pages_of_a_list_have_each_name_once() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let mut rng = StdRng::seed_from_u64(world.seed());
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
        assert_eq!(s3.ask("GET /").await.ok().fields("Name"), ["shop", "shop."]);
    });
}

/// Catches: a condition that is compared on one node, and not when the write is applied.
#[test]
fn one_of_many_conditional_writers_wins() {
    simulate(async |world| {
        let cluster = world.nodes(3).start().await;
        let nodes: Vec<_> = IDS.map(|id| cluster.s3(id)).collect();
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
        assert_eq!(cluster.client().uploads(Scan::all()).await, Ok(vec![]), "parts of refused writes");
    });
}

/// Catches: a lookup of an access key that fails during an election, which all other steps of a request wait for.
#[test]
fn unknown_access_key_waits_for_a_leader() {
    simulate(async |world| {
        let mut cluster = world.nodes(3).start().await;
        let leader = cluster.leader().await;
        let s3 = cluster.s3(next_node(leader));
        s3.ask("PUT /shop").await.ok();
        cluster.kill(leader);
        s3.as_user("nobody", "secret").ask("GET /shop/a").await.fails(403, "InvalidAccessKeyId");
    });
}

/// Catches: a success without the checksum or the condition that a header names; an object that boto3 cannot read.
#[test]
fn headers_of_writes_are_honoured_or_refused() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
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
    });
}

#[test]
fn slow_put_does_not_bring_back_its_bucket() {
    simulate(async |world| {
        let (node, s3) = node_with_bucket(world.nodes(1)).await;
        let client = node.client();
        let content = noise(1, 10 << 20);
        let mut put = s3.begin("PUT /shop/a", content.len()).await;
        put.send(&content[..9 << 20]).await;
        wait()
            .until(async || client.uploads(Scan::all()).await.unwrap(), |uploads| !uploads.is_empty())
            .await;
        s3.ask("DELETE /shop").await.ok();
        put.send(&content[9 << 20..]).await.answer().await.fails(404, "NoSuchBucket");
        assert_eq!(client.uploads(Scan::all()).await, Ok(vec![]));
    });
}

/// Catches: an answer that is many times as long as its request, and as the memory that is reserved for it.
#[test]
fn delete_with_too_long_an_answer_is_refused_before_it_begins() {
    simulate(async |world| {
        let node = world.nodes(1).start().await;
        let s3 = node.s3(1);
        s3.ask("PUT /shop").await.ok();
        s3.send("PUT /shop/k", &[], "v").await.ok();
        let document = |key_bytes| {
            let entry = format!("<Object><Key><![CDATA[{}]]></Key></Object>", "&".repeat(key_bytes));
            format!("<Delete><Object><Key>k</Key></Object>{}</Delete>", entry.repeat(999))
        };
        let refused = s3.send("POST /shop?delete", &[], document(3_000)).await;
        assert_eq!(refused.status, 400);
        refused.fails(400, "KeyTooLongError");
        s3.ask("HEAD /shop/k").await.ok();
        // The longest keys that S3 can create.
        assert_eq!(
            s3.send("POST /shop?delete", &[], document(1_024)).await.ok().fields("Deleted").len(),
            1_000
        );
        assert_eq!(s3.ask("HEAD /shop/k").await.status, 404);
    });
}

/// Catches: a name of a file outside of ASCII that is refused, or silently missing from the answer.
#[test]
fn headers_keep_text_outside_of_ascii() {
    simulate(async |world| {
        let (_node, s3) = node_with_bucket(world.nodes(1)).await;
        let disposition = "attachment; filename=\"résumé.pdf\"";
        s3.send("PUT /shop/k?x-amz-meta-by=Zo%C3%AB", &[("content-disposition", disposition)], "v")
            .await
            .ok();
        let stored = s3.ask("GET /shop/k").await.ok();
        assert_eq!(stored.header("content-disposition"), Some(disposition));
        assert!(stored.header("x-amz-meta-by").is_some());
        let replaced = s3.ask("GET /shop/k?response-content-disposition=%C3%BC").await.ok();
        assert_eq!(replaced.header("content-disposition"), Some("ü"));
    });
}
