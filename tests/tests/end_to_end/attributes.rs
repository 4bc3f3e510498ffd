//! Write times, attributes and folders in the Rust client, over HTTP and in kvadmin.

use std::io::Write as _;
use std::net::TcpStream;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::{Stream, TryStreamExt as _, stream};
use kv_api::attributes::ATTRIBUTES_BYTES_MAX;
use kv_client::{
    Attributes, Batch, Browse, BrowseEntry, Bytes, Cause, Client, ContentHeader, Error, KeyInfo, Multipart,
    PartReader, PartWindow, PutOptions, Ttl, ValuePart,
};
use kv_tests::{Launch, Node, files, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Length of a part, so that short content is joined.
const PART_BYTES: usize = 64 << 10;
const JOINED_BYTES: usize = 2 * PART_BYTES + 1;

fn launch(dir: &Path) -> Launch {
    Launch::new(&dir.join("data")).setting("limits.value_bytes_max", PART_BYTES)
}

fn start() -> (TempDir, Node, Client) {
    let dir = tempfile::tempdir().unwrap();
    let node = launch(dir.path()).start();
    let client = node.client();
    (dir, node, client)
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

#[track_caller]
fn kvadmin(node: &Node, line: &str, code: i32) -> Value {
    node.kvadmin(line.split(' ').chain(["--json"])).json_with_code(code)
}

/// Returns head and body of the answer to a request such as `GET /a`.
fn http(node: &Node, request: &str) -> (String, String) {
    let mut socket = TcpStream::connect(&node.listen).unwrap();
    write!(socket, "{request} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n").unwrap();
    let answer = std::io::read_to_string(socket).unwrap();
    answer.split_once("\r\n\r\n").map(|(head, body)| (head.into(), body.into())).unwrap()
}

/// Catches: attributes that an upload or a touch loses, or that outlive their value.
#[tokio::test(flavor = "multi_thread")]
async fn attributes_belong_to_their_value() {
    let ((_dir, _node, client), began) = (start(), now());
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
}

#[tokio::test(flavor = "multi_thread")]
async fn attributes_have_a_limit() {
    let (_dir, _node, client) = start();
    let of_length = |bytes: usize| Attributes::new().with_metadata("a", "x".repeat(bytes - 8));
    let longest = of_length(ATTRIBUTES_BYTES_MAX);
    assert_eq!(longest.encode().len(), ATTRIBUTES_BYTES_MAX);
    client.commit(Batch::new().put("key", "1").attributes(&longest)).await.unwrap();
    let too_long = Batch::new().put("key", "2").attributes(&of_length(ATTRIBUTES_BYTES_MAX + 1));
    let error = client.commit(too_long).await.unwrap_err();
    assert!(matches!(&error, Error::Invalid(why) if why.contains("at most 8192")), "{error}");
    assert_eq!(info(&client, "key").await.attributes, longest);
}

async fn fill_folders(client: &Client) {
    let keys = ["a", "b/", "b/1", "b/d/1", "b/d/2/3", "b/d0", "b/e/", "b/gone/1", "b/z", "c/1"];
    client.commit(keys.into_iter().fold(Batch::new(), |batch, key| batch.put(key, "v"))).await.unwrap();
    client.commit(Batch::new().delete("b/gone/1").put("b/1", "v").attributes(&typed("a/b"))).await.unwrap();
}

/// Catches: a folder that two pages both have, or that is listed after itself; a key that a page border skips.
#[tokio::test(flavor = "multi_thread")]
async fn a_list_has_each_key_or_its_folder_once() {
    let (_dir, _node, client) = start();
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
}

#[tokio::test(flavor = "multi_thread")]
async fn http_has_write_times_and_folders() {
    let (_dir, node, client) = start();
    fill_folders(&client).await;
    let written_at = info(&client, "b/1").await.written_at.unwrap();
    let seconds = written_at % 86_400;
    let time = format!(" {:02}:{:02}:{:02} GMT", seconds / 3600, seconds / 60 % 60, seconds % 60);
    for request in ["GET /b/1", "HEAD /b/1"] {
        let (head, _) = http(&node, request);
        assert!(
            head.lines().any(|line| line.starts_with("last-modified: ") && line.ends_with(&time)),
            "{head}"
        );
        // A stored type could make a browser run the value as a page.
        assert!(head.contains("content-type: application/octet-stream"), "{head}");
    }

    let page = |path: &str| http(&node, &format!("GET {path}")).1.parse::<Value>().unwrap();
    let first = page("/b/?list&delimiter=/&limit=3");
    let item = &first["items"][1];
    assert_eq!((&item["key"], &item["content_type"]), (&json!("b/1"), &json!("a/b")));
    assert_eq!((&item["written_at"], &first["folders"]), (&json!(written_at), &json!([{ "key": "b/d/" }])));
    let second = page(first["next"].as_str().unwrap());
    assert_eq!((&second["items"][0]["key"], &second["items"][1]["key"]), (&json!("b/d0"), &json!("b/z")));
    assert_eq!((&second["folders"], &second["next"]), (&json!([{ "key": "b/e/" }]), &Value::Null));
    assert!(http(&node, "GET /b/?list&delimiter=/&reverse").0.starts_with("HTTP/1.1 400"));
}

/// Catches: the content type of another revision; a write time that the node forgets with the times of its log.
#[tokio::test(flavor = "multi_thread")]
async fn history_has_the_type_and_time_of_each_revision() {
    let dir = tempfile::tempdir().unwrap();
    let node = launch(dir.path()).setting("engine.keep_versions", 100).start();
    for line in ["put k 1 --content-type a/old", "delete k", "put k 2", "put k 3 --content-type a/new"] {
        kvadmin(&node, line, 0);
    }
    let history = kvadmin(&node, "history k --long", 0);
    let types: Value =
        history["revisions"].as_array().unwrap().iter().map(|row| row["content_type"].clone()).collect();
    assert_eq!(types, json!(["a/new", null, null, "a/old"]));
    let written_at = json!(info(&node.client(), "k").await.written_at.unwrap());
    let listed = kvadmin(&node, "ls k --long", 0);
    assert_eq!((&listed[0]["content_type"], &listed[0]["written_at"]), (&json!("a/new"), &written_at));

    node.terminate().expect_code(0);
    let node = launch(dir.path()).start();
    // A flush forgets the times of all log entries but those of the last second.
    wait().until(async || now(), |now| *now >= written_at.as_u64().unwrap() + 2).await;
    for line in ["put other 1", "flush"] {
        kvadmin(&node, line, 0);
    }
    assert_eq!(kvadmin(&node, "history k", 0)["revisions"][0]["written_at"], written_at);
}

/// Catches: a time that only short files keep.
#[tokio::test(flavor = "multi_thread")]
async fn a_file_in_parts_keeps_its_time() {
    let (dir, node, client) = start();
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    files::write(&from.join("long"), &[7; JOINED_BYTES]);
    assert_eq!(kvadmin(&node, &format!("import --times {}", from.display()), 0)["files_in_parts"], 1);
    assert!(info(&client, "long").await.attributes.metadata("mtime").is_some());
    kvadmin(&node, &format!("export --times {}", to.display()), 0);
    let modified = |root: &Path| root.join("long").metadata().unwrap().modified().unwrap();
    assert_eq!(modified(&to), modified(&from));
}

/// Catches: objects that come back without their type or ETag; changed attributes that count as restored.
#[tokio::test(flavor = "multi_thread")]
async fn restored_keys_have_their_attributes() {
    let (dir, node, client) = start();
    let keys = [("b/", 0), ("b/joined", JOINED_BYTES), ("b/retyped", 1), ("b/short", 1)];
    for (key, bytes) in keys {
        put(&client, key, bytes, with_etag("image/png")).await;
    }
    let backups = dir.path().join("backups");
    files::make_dir(&backups, 0o700);
    kvadmin(&node, &format!("backup create {}", backups.display()), 0);
    kvadmin(&node, "delete --prefix b/ --yes", 0);
    put(&client, "b/retyped", 1, with_etag("text/plain")).await;

    let restore = format!("restore {} --prefix b/ --temp-dir {}", backups.display(), dir.path().display());
    let first = kvadmin(&node, &restore, 1);
    assert_eq!((&first["written"], &first["different"]), (&json!(3), &json!(1)));
    let second = kvadmin(&node, &format!("{restore} --overwrite"), 0);
    assert_eq!((&second["unchanged"], &second["replaced"]), (&json!(3), &json!(1)));
    for (key, _) in keys {
        assert_eq!(stored(&client, key).await, with_etag("image/png"), "{key}");
    }
}

/// Content of three bytes.
struct OnePiece;

impl PartReader for OnePiece {
    async fn read_part(&mut self, _: RangeInclusive<usize>) -> Result<ValuePart, Error> {
        Ok(ValuePart { bytes: "abc".into(), is_last: true, reservation: Box::new(()) })
    }
}

/// Catches: a multipart upload that an operator cannot see or end, or that `put` promises to continue.
#[tokio::test(flavor = "multi_thread")]
async fn kvadmin_lists_and_ends_multipart_uploads() {
    let (dir, node, client) = start();
    let upload = Multipart::begin(&client, "b/video".into(), with_etag("video/mp4")).await.unwrap();
    let (attempt, _) = upload.claim(5).await.unwrap();
    attempt.store(OnePiece, 3, &PartWindow::new(1 << 20)).await.unwrap();
    attempt.complete(with_etag("part")).await.unwrap();

    let file = dir.path().join("video");
    files::write(&file, &vec![7; (1 << 20) + 1]);
    let put = node.kvadmin(["put", "b/video", "--file", file.to_str().unwrap()]);
    assert!(put.code == Some(0) && !put.stderr.contains("continued"), "{}", put.stderr);

    let listed = kvadmin(&node, "uploads --prefix b/", 0);
    assert_eq!((&listed[0]["multipart"], &listed[0]["bytes"]), (&json!(true), &json!(3)), "{listed}");
    assert_eq!(kvadmin(&node, "uploads --abort", 0)[0]["upload"], listed[0]["upload"]);
    assert_eq!(kvadmin(&node, "uploads", 0), json!([]));
    assert_eq!(upload.receipts(1..=5).await.unwrap_err().cause(), Some(Cause::UploadEnded));
}

/// Catches: `--s3` that adds an ordinary user; the token of an administrator in backups.
#[test]
fn an_s3_user_is_no_administrator() {
    let dir = tempfile::tempdir().unwrap();
    let node = launch(dir.path()).start();
    node.kvadmin("user add root --role admin --s3".split(' '))
        .fails_with_code(1, &["cannot have the role admin"]);
    assert_eq!(kvadmin(&node, "user add app --role write --s3", 0)["access_key"], "app");
}
