//! Records directories with S3 objects and with several groups. `record.sh` runs this file as it runs
//! [`super::record`], but only with commit 7dcde7b8 or a later one.
//!
//! Beside the data, each archive has `secret`, the secret key of the user `ann`, and `answers`: see [`answers`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use kv_lsm::ClockOffsets;
use kv_tests::{Launch, Node, files};
use kv_vfs::RealVfs;

use super::record::{FORTY_YEARS, pack, text};
use super::s3_client::S3Client;
use super::s3_facts::facts_of;
use super::stores::{ADDRESSES, read_node, with_small_files};

/// Folders of the bucket `shop` that have objects. In `objects`, the first one is in a table, and the second one only in
/// the log. In `groups`, the second one has moved to group 2.
pub const FOLDERS: [&str; 2] = ["first", "second"];

/// Returns part 1 of each multipart upload. It has the least length that is allowed.
pub fn first_part() -> Vec<u8> {
    text("part", 5 << 20)
}

/// Runs kvadmin, which must succeed.
#[track_caller]
pub fn run(node: &Node, line: &str) -> String {
    node.kvadmin(line.split(' ')).expect_code(0)
}

/// Returns the text of a file beside the data.
pub fn text_of(dir: &Path, name: &str) -> String {
    String::from_utf8(files::read(&dir.join(name))).unwrap()
}

/// Returns a client that signs with the key of `ann`.
pub fn as_ann(node: &Node, dir: &Path) -> S3Client {
    S3Client::new(&node.listen).as_user("ann", text_of(dir, "secret").trim())
}

/// Prepares a node whose writes stay in the log until it is told to flush.
pub fn launch(data: &Path) -> Launch {
    with_small_files(Launch::new(data))
        .setting("engine.memtable_flush_bytes", "64MiB")
        .setting("engine.separate_values_from_bytes", "256")
}

/// Prepares the only node of group 1 or 2, at the address that the recorded map has.
pub fn launch_group(dir: &Path, group: usize) -> Launch {
    launch(&dir.join(format!("group{group}"))).listen(ADDRESSES[group - 1])
}

/// Returns what S3 says about the recorded objects, with their ETags, revisions and write times: one fact in each line.
pub async fn answers(s3: &S3Client) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for folder in FOLDERS {
        let reads = ["short", "separate", "native", "joined", "joined?partNumber=2", "joined?attributes"];
        for read in reads {
            let request = format!("GET /shop/{folder}/{read}");
            let header = if read.ends_with("attributes") {
                ("x-amz-object-attributes", "ETag,Checksum,ObjectParts,ObjectSize")
            } else {
                ("x-amz-checksum-mode", "ENABLED")
            };
            let facts = facts_of(&s3.send(&request, &[header], "").await.ok());
            let facts = facts.iter().filter(|(name, _)| name != "x-amz-request-id");
            found.extend(facts.map(|(name, value)| format!("{request} -> {name} = {value}")));
        }
    }
    found
}

/// Begins a multipart upload, and stores its first part. Returns the path with the id of the upload.
pub async fn begin(s3: &S3Client, path: &str) -> String {
    let headers = [("content-type", "application/x-video"), ("x-amz-meta-by", "ann")];
    let begun = s3.send(&format!("POST {path}?uploads"), &headers, "").await.ok();
    let upload = format!("{path}?uploadId={}", begun.fields("UploadId")[0]);
    for attempt in [b"replaced".to_vec(), first_part()] {
        s3.send(&format!("PUT {upload}&partNumber=1"), &[], attempt).await.ok();
    }
    upload
}

/// Adds the part `end` to an upload of [`begin`], and completes it.
pub async fn complete(s3: &S3Client, upload: &str) {
    s3.send(&format!("PUT {upload}&partNumber=7"), &[], "end").await.ok();
    let listed = s3.ask(&format!("GET {upload}")).await.ok();
    assert_eq!(listed.fields("Size"), [first_part().len().to_string(), "3".into()]);
    let parts = listed.fields("PartNumber").into_iter().zip(listed.fields("ETag"));
    let parts: String = parts
        .map(|(number, etag)| format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"))
        .collect();
    let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    s3.send(&format!("POST {upload}"), &[], body).await.ok();
}

/// Creates the bucket and its user. Returns the user's client.
async fn open_shop(node: &Node, dir: &Path) -> S3Client {
    let secret = run(node, "user add ann --s3 --role write --prefix shop/");
    files::write(&dir.join("secret"), secret.as_bytes());
    S3Client::new(&node.listen).ask("PUT /shop").await.ok();
    as_ann(node, dir)
}

/// Writes the objects of a folder: values in a table and in a segment, one of a native client, and a multipart object.
async fn fill(node: &Node, s3: &S3Client, folder: &str) {
    let headers = [
        ("cache-control", "max-age=5"),
        ("content-disposition", "attachment"),
        ("content-encoding", "br"),
        ("content-language", "de"),
        ("content-type", "text/plain"),
        ("expires", "Thu, 01 Jan 2015 00:00:00 GMT"),
        ("x-amz-meta-by", "Zoë"),
        ("x-amz-checksum-crc32", "y/Q5Jg=="),
    ];
    s3.send(&format!("PUT /shop/{folder}/short"), &headers, "123456789").await.ok();
    let without_checksum = &headers[..headers.len() - 1];
    s3.send(&format!("PUT /shop/{folder}/separate"), without_checksum, text(folder, 3_000)).await.ok();
    run(node, &format!("put shop/{folder}/native value --content-type image/png"));
    complete(s3, &begin(s3, &format!("/shop/{folder}/joined")).await).await;
}

async fn write_answers(s3: &S3Client, dir: &Path) {
    let lines: String = answers(s3).await.iter().flat_map(|line| [line, "\n"]).collect();
    files::write(&dir.join("answers"), lines.as_bytes());
}

/// Records a killed node with objects, and with an unfinished multipart upload in each folder. The file `uploads` has
/// their paths and ids.
async fn objects(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let node = launch(&data).start();
    let s3 = open_shop(&node, dir.path()).await;
    let mut uploads = Vec::new();
    for folder in FOLDERS {
        run(&node, "flush");
        fill(&node, &s3, folder).await;
        uploads.push(begin(&s3, &format!("/shop/{folder}/unfinished")).await);
    }
    files::write(&dir.path().join("uploads"), uploads.join("\n").as_bytes());
    write_answers(&s3, dir.path()).await;
    let list = read_node(&node.client()).await;
    node.kill();
    // An upload expires within 30 days. With this offset, log time continues at the last entry, whatever the date is.
    let wall_offset_ms = 2 * FORTY_YEARS.as_millis() as i64;
    ClockOffsets { wall_offset_ms, ..ClockOffsets::default() }.write(&RealVfs, &data).unwrap();
    pack(out, "objects", dir.path(), &list);
}

/// Records the killed nodes of two groups after a move, and a backup of both in the folder `backups`.
async fn groups(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let [first, second] = [1, 2].map(|group| launch_group(dir.path(), group).start());
    let s3 = open_shop(&first, dir.path()).await;
    for folder in FOLDERS {
        fill(&first, &s3, folder).await;
    }
    run(&first, "put shop/second/deleted value");
    run(&first, &format!("group add 2 {}", second.listen));
    run(&first, "range pause");
    run(&first, "range allow shop/ --depth 1 --enforce");
    run(&first, "range move --prefix shop/second/ --to 2");
    run(&first, "delete shop/second/deleted");
    run(&first, "put shop/second/late value");
    let mut list = read_node(&first.client()).await;
    list.delete(b"shop/second/deleted");
    write_answers(&s3, dir.path()).await;
    run(&first, &format!("backup create --init {}", dir.path().join("backups").display()));
    first.kill();
    second.kill();
    pack(out, "groups", dir.path(), &list);
}

/// Not a test: writes the directories anew.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "records the directories: see record.sh"]
async fn record() {
    let out =
        PathBuf::from(std::env::var_os("KV_RECORD").expect("KV_RECORD names the directory to write into"));
    files::make_dir(&out, 0o700);
    objects(&out).await;
    groups(&out).await;
}
