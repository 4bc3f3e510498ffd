//! Write times and attributes in kvadmin.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use futures::{Stream, stream};
use kv_client::{
    Attributes, Bytes, Cause, Client, ContentHeader, Error, KeyInfo, Multipart, PartReader, PartWindow,
    PutOptions, ValuePart,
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
    for line in ["uploads --abort", "uploads --abort --idle 0s", "compact --unfinished-uploads"] {
        node.kvadmin(line.split(' ')).fails_with_code(5, &["b/video", "add --yes to abort 1 upload"]);
    }
    assert_eq!(kvadmin(&node, "uploads --abort --yes", 0)[0]["upload"], listed[0]["upload"]);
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
