//! Write times, attributes and folders in the Rust client and over HTTP.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::{Stream, TryStreamExt as _, stream};
use kv_api::attributes::ATTRIBUTES_BYTES_MAX;
use kv_client::{
    Attributes, Batch, Browse, BrowseEntry, Bytes, Client, ContentHeader, Error, KeyInfo, PutOptions, Ttl,
};
use kv_simulator::{SimulatedCluster, World, simulate};
use serde_json::{Value, json};

/// Length of a part, so that short content is joined.
const PART_BYTES: usize = 64 << 10;
const JOINED_BYTES: usize = 2 * PART_BYTES + 1;

async fn start(world: &World) -> SimulatedCluster {
    world.nodes(1).setting("limits.value_bytes_max", PART_BYTES).start().await
}

fn typed(content_type: &str) -> Attributes {
    Attributes::new().with_header(ContentHeader::ContentType, content_type)
}

/// Returns encoded attributes as the S3 API stores them: with an ETag.
fn with_etag(content_type: &str) -> Bytes {
    typed(content_type).with_metadata("camera", "X100").with_digests("an ETag".into()).encode()
}

fn content(bytes: usize) -> impl Stream<Item = std::io::Result<Bytes>> {
    stream::iter([Ok(vec![7; bytes].into())])
}

async fn put(client: &Client, key: &'static str, bytes: usize, attributes: Bytes) {
    client.put_described(key.into(), content(bytes), PutOptions::new(), attributes).await.unwrap();
}

async fn info(client: &Client, key: &'static str) -> KeyInfo {
    client.info(key).await.unwrap().unwrap()
}

async fn stored(client: &Client, key: &'static str) -> Bytes {
    client.stored_info(key.into()).await.unwrap().unwrap().attributes
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Catches: attributes that an upload or a touch loses, or that outlive their value.
#[test]
fn attributes_belong_to_their_value() {
    simulate(async |world| {
        let node = start(&world).await;
        let client = node.client();
        let began = now();
        let photo = typed("image/png").with_metadata("Camera", "X100");
        let upload = client.upload("joined", content(JOINED_BYTES)).await.unwrap();
        let batch = Batch::new().put("short", "1").attributes(&photo).put("plain", "2");
        client.commit(batch.put_upload(upload, Ttl::Never).attributes(&photo)).await.unwrap();
        assert_eq!(info(&client, "plain").await.attributes, Attributes::new());
        assert_eq!(client.info("missing").await.unwrap(), None);

        for (key, bytes) in [("short", 1), ("joined", JOINED_BYTES)] {
            let found = info(&client, key).await;
            assert_eq!((&found.attributes, found.value_bytes), (&photo, bytes as u64), "{key}");
            assert!((began..=now()).contains(&found.written_at.unwrap()), "{found:?}");
            assert_eq!(client.get_stream(key).await.unwrap().unwrap().info(), found);

            put(&client, key, bytes, with_etag("image/png")).await;
            let revision = client.touch(key, Duration::from_secs(3600)).await.unwrap().unwrap();
            let touched = info(&client, key).await;
            assert_eq!((touched.revision, touched.expires_at.is_some()), (revision, true), "{key}");
            // Programs do not see the ETag, so they cannot give it to other content.
            assert_eq!(
                (&touched.attributes, stored(&client, key).await),
                (&photo, with_etag("image/png")),
                "{key}"
            );

            client.put_stream(key, content(bytes)).await.unwrap();
            assert_eq!(stored(&client, key).await, Bytes::new(), "{key}");
        }
    });
}

#[test]
fn attributes_have_a_limit() {
    simulate(async |world| {
        let node = start(&world).await;
        let client = node.client();
        let of_length = |bytes: usize| Attributes::new().with_metadata("a", "x".repeat(bytes - 8));
        let longest = of_length(ATTRIBUTES_BYTES_MAX);
        assert_eq!(longest.encode().len(), ATTRIBUTES_BYTES_MAX);
        client.commit(Batch::new().put("key", "1").attributes(&longest)).await.unwrap();
        let too_long = Batch::new().put("key", "2").attributes(&of_length(ATTRIBUTES_BYTES_MAX + 1));
        let error = client.commit(too_long).await.unwrap_err();
        assert!(matches!(&error, Error::Invalid(why) if why.contains("at most 8192")), "{error}");
        assert_eq!(info(&client, "key").await.attributes, longest);
    });
}

async fn fill_folders(client: &Client) {
    let keys = ["a", "b/", "b/1", "b/d/1", "b/d/2/3", "b/d0", "b/e/", "b/gone/1", "b/z", "c/1"];
    client.commit(keys.into_iter().fold(Batch::new(), |batch, key| batch.put(key, "v"))).await.unwrap();
    client.commit(Batch::new().delete("b/gone/1").put("b/1", "v").attributes(&typed("a/b"))).await.unwrap();
}

/// Catches: a folder that two pages both have, or that is listed after itself; a key that a page border skips.
#[test]
fn a_list_has_each_key_or_its_folder_once() {
    simulate(async |world| {
        let node = start(&world).await;
        let client = node.client();
        fill_folders(&client).await;
        let names = async |browse: Browse| {
            let names = client.browse(browse).map_ok(|entry| match entry {
                BrowseEntry::Key(info) => info.key.escape_ascii().to_string(),
                BrowseEntry::Folder(name) => format!("[{}]", name.escape_ascii()),
            });
            names.try_collect::<Vec<_>>().await.unwrap().join(" ")
        };
        for page_entries in [1, 2, 100] {
            let below = |prefix: &'static str| Browse::prefix(prefix).page_entries(page_entries);
            let folders = || below("b/").delimiter("/");
            for (browse, expected) in [
                (below("").delimiter("/"), "a [b/] [c/]"),
                (below("b/d"), "b/d/1 b/d/2/3 b/d0"),
                (folders(), "b/ b/1 [b/d/] b/d0 [b/e/] b/z"),
                (folders().limit(3), "b/ b/1 [b/d/]"),
                (folders().after("a").limit(1), "b/"),
                (folders().after("b/1").limit(2), "[b/d/] b/d0"),
                (folders().after("b/d/"), "b/d0 [b/e/] b/z"),
                (folders().after("b/d/1"), "b/d0 [b/e/] b/z"),
                (folders().after("c"), ""),
            ] {
                assert_eq!(names(browse.clone()).await, expected, "{browse:?}");
            }
        }
        let listed = client.browse(Browse::prefix("b/1")).try_next().await.unwrap();
        assert_eq!(listed, Some(BrowseEntry::Key(info(&client, "b/1").await)));
    });
}

#[test]
fn http_has_write_times_and_folders() {
    simulate(async |world| {
        let node = start(&world).await;
        let client = node.client();
        fill_folders(&client).await;
        let written_at = info(&client, "b/1").await.written_at.unwrap();
        let seconds = written_at % 86_400;
        let time = format!(" {:02}:{:02}:{:02} GMT", seconds / 3600, seconds / 60 % 60, seconds % 60);
        for request in ["GET /b/1", "HEAD /b/1"] {
            let answer = node.http(1).ask(request).await;
            assert!(answer.header("last-modified").unwrap().ends_with(&time), "{answer:?}");
            // A stored type could make a browser run the value as a page.
            assert_eq!(answer.header("content-type"), Some("application/octet-stream"));
        }

        let page = async |path: &str| node.http(1).ask(&format!("GET {path}")).await.json();
        let first = page("/b/?list&delimiter=/&limit=3").await;
        let item = &first["items"][1];
        assert_eq!((&item["key"], &item["content_type"]), (&json!("b/1"), &json!("a/b")));
        assert_eq!(
            (&item["written_at"], &first["folders"]),
            (&json!(written_at), &json!([{ "key": "b/d/" }]))
        );
        let second = page(first["next"].as_str().unwrap()).await;
        assert_eq!((&second["items"][0]["key"], &second["items"][1]["key"]), (&json!("b/d0"), &json!("b/z")));
        assert_eq!((&second["folders"], &second["next"]), (&json!([{ "key": "b/e/" }]), &Value::Null));
        assert_eq!(node.http(1).ask("GET /b/?list&delimiter=/&reverse").await.status, 400);
    });
}
