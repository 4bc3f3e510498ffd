//! Records `buckets`: a killed node with a configured key, bucket settings, versions and locks, and its backup in the folder
//! `backups`. `record.sh` runs this file as it runs [`super::record`], but only with commit fe6043cd or a later one.
//!
//! | bucket | has |
//! |---|---|
//! | `shop` | a policy, CORS, a paused lifecycle, tags, a quota, and versions |
//! | `vault` | object lock with a default retention |
//! | `suspended` | suspended versioning |
//! | `deleted` | nothing: the settings of the node name it, but a client has deleted it |
//!
//! The objects of the folder `first` are in a table, and those of `second` only in the log. Beside the data, the archive has
//! `secret`, the secret key of `ann`, who may bypass governance, and `answers`: see [`answers`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use kv_tests::{Launch, Node, files};

use super::bucket_settings::{
    CORS, LEGAL_HOLD, LIFECYCLE, OBJECT_LOCK, POLICY, RETAINED_UNTIL, TAGS, VERSIONING_ENABLED,
    VERSIONING_SUSPENDED,
};
use super::list::List;
use super::record::{pack, text};
use super::record_objects::{FOLDERS, begin, complete, launch, run};
use super::s3_client::S3Client;
use super::s3_facts::facts_of;

const ACCESS_KEY: &str = "app";
const PASSWORD: &str = "test password";

/// Facts that differ between runs, or that are not promised: the texts of errors, and the revisions of old versions.
const LEFT_OUT: [&str; 4] = ["x-amz-request-id", "Error/RequestId", "Error/Message", "kvnode-revision"];

/// Prepares a node with the recorded key and buckets in its settings.
pub fn launch_with_key(data: &Path) -> Launch {
    launch(data)
        .setting("s3.access_key", ACCESS_KEY)
        .setting("s3.secret_key", PASSWORD)
        .setting("s3.buckets", "shop,suspended,deleted")
}

/// Returns a client that signs with the configured key.
pub fn as_app(node: &Node) -> S3Client {
    S3Client::new(&node.listen).as_user(ACCESS_KEY, PASSWORD)
}

/// Runs kvadmin with the token that the node has written. The command must succeed.
#[track_caller]
pub fn run_as_admin(node: &Node, line: &str) -> String {
    run(node, &format!("--token-file {} {line}", node.dir.join("node-admin.token").display()))
}

/// Returns what S3 says about the settings, and about each version with its content, tags and lock: one fact in each line.
pub async fn answers(s3: &S3Client) -> BTreeSet<String> {
    let mut requests = vec!["GET /vault?object-lock".to_owned(), "HEAD /deleted".to_owned()];
    requests.extend(["policy", "cors", "lifecycle", "tagging"].map(|setting| format!("GET /shop?{setting}")));
    for bucket in ["shop", "vault", "suspended"] {
        requests.extend(version_requests(s3, bucket).await);
    }
    answers_to(s3, requests).await
}

/// Returns the requests that list a bucket, and read each of its versions.
pub async fn version_requests(s3: &S3Client, bucket: &str) -> Vec<String> {
    let lists = ["versioning", "versions", "list-type=2"];
    let mut requests = Vec::from(lists.map(|query| format!("GET /{bucket}?{query}")));
    let listed = s3.ask(&format!("GET /{bucket}?versions")).await.ok();
    for (key, id) in listed.fields("Key").into_iter().zip(listed.fields("VersionId")) {
        requests.push(format!("GET /{bucket}/{key}?versionId={id}"));
        if key.ends_with("/notes") {
            requests.push(format!("GET /{bucket}/{key}?versionId={id}&tagging"));
        }
    }
    requests
}

/// Returns the facts of the answers to these requests, one in each line.
pub async fn answers_to(s3: &S3Client, requests: Vec<String>) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for request in requests {
        for (name, value) in facts_of(&s3.ask(&request).await) {
            if !LEFT_OUT.contains(&name.as_str()) {
                found.insert(format!("{request} -> {name} = {value}"));
            }
        }
    }
    found
}

/// Writes facts into the file `answers`.
pub fn write_answers(dir: &Path, facts: &BTreeSet<String>) {
    let lines: String = facts.iter().flat_map(|line| [line, "\n"]).collect();
    files::write(&dir.join("answers"), lines.as_bytes());
}

/// Puts an object or a setting, which must succeed.
pub async fn put(s3: &S3Client, path: &str, body: &str) {
    s3.send(&format!("PUT {path}"), &[], body.to_owned()).await.ok();
}

/// Writes versions in tables, in segments and in parts, and delete markers. Changes an old version, and removes one.
async fn write_versions(node: &Node, s3: &S3Client, folder: &str) {
    let notes = format!("/shop/{folder}/notes");
    let headers = [("content-type", "text/plain"), ("x-amz-meta-by", "ann"), ("x-amz-tagging", "kind=draft")];
    let mut ids = Vec::new();
    for bytes in [10, 20, 3_000] {
        let written = s3.send(&format!("PUT {notes}"), &headers, text(folder, bytes)).await.ok();
        ids.push(written.header("x-amz-version-id").unwrap().to_owned());
    }
    put(s3, &format!("{notes}?tagging&versionId={}", ids[0]), TAGS).await;
    s3.ask(&format!("DELETE {notes}?versionId={}", ids[1])).await.ok();
    s3.ask(&format!("DELETE {notes}")).await.ok();
    run_as_admin(node, &format!("put shop/{folder}/notes native"));

    let video = format!("/shop/{folder}/video");
    complete(s3, &begin(s3, &video).await).await;
    s3.ask(&format!("DELETE {video}")).await.ok();

    for (versioning, value) in [(VERSIONING_ENABLED, "with an id"), (VERSIONING_SUSPENDED, "null")] {
        put(s3, "/suspended?versioning", versioning).await;
        put(s3, &format!("/suspended/{folder}/key"), value).await;
    }
}

/// Writes a version under each kind of lock. A delete marker hides the one under compliance.
async fn write_locks(s3: &S3Client, folder: &str) {
    let headers =
        [("x-amz-object-lock-mode", "COMPLIANCE"), ("x-amz-object-lock-retain-until-date", RETAINED_UNTIL)];
    s3.send(&format!("PUT /vault/{folder}/compliance"), &headers, text(folder, 3_000)).await.ok();
    s3.ask(&format!("DELETE /vault/{folder}/compliance")).await.ok();
    put(s3, &format!("/vault/{folder}/governance"), "under the default retention").await;
    put(s3, &format!("/vault/{folder}/held"), "also under a legal hold").await;
    put(s3, &format!("/vault/{folder}/held?legal-hold"), LEGAL_HOLD).await;
}

async fn buckets(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let node = launch_with_key(&dir.path().join("data")).start();
    let s3 = as_app(&node);
    let secret = run_as_admin(&node, "user add ann --s3 --role write --prefix vault/ --bypass-governance");
    files::write(&dir.path().join("secret"), secret.as_bytes());
    s3.ask("DELETE /deleted").await.ok();
    s3.send("PUT /vault", &[("x-amz-bucket-object-lock-enabled", "true")], "").await.ok();
    put(&s3, "/vault?object-lock", OBJECT_LOCK).await;
    for key in ["img/cat", "first/notes", "second/notes"] {
        put(&s3, &format!("/shop/{key}"), "before versioning").await;
    }
    put(&s3, "/shop?versioning", VERSIONING_ENABLED).await;
    put(&s3, "/shop?policy", POLICY).await;
    put(&s3, "/shop?cors", CORS).await;
    put(&s3, "/shop?lifecycle", LIFECYCLE).await;
    put(&s3, "/shop?tagging", TAGS).await;
    run_as_admin(&node, "bucket set shop --quota 1GiB");
    run_as_admin(&node, "bucket pause shop");
    for folder in FOLDERS {
        run_as_admin(&node, "flush");
        write_versions(&node, &s3, folder).await;
        write_locks(&s3, folder).await;
    }
    write_answers(dir.path(), &answers(&s3).await);
    run_as_admin(&node, &format!("backup create --init {}", dir.path().join("backups").display()));
    node.kill();
    pack(out, "buckets", dir.path(), &List::default());
}

/// Records `inserted`: a killed node whose log has a removal of a version, and a restore that puts this version back.
async fn inserted(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let node = launch_with_key(&dir.path().join("data")).start();
    let s3 = as_app(&node);
    put(&s3, "/shop?versioning", VERSIONING_ENABLED).await;
    for bytes in [10, 3_000, 20] {
        s3.send("PUT /shop/first/notes", &[], text("notes", bytes)).await.ok();
    }
    let backups = tempfile::tempdir().unwrap();
    run_as_admin(&node, &format!("backup create --init {}", backups.path().display()));
    let listed = s3.ask("GET /shop?versions").await.ok();
    let ids = listed.fields("VersionId");
    s3.ask(&format!("DELETE /shop/first/notes?versionId={}", ids[1])).await.ok();
    run_as_admin(&node, &format!("restore {} --prefix shop/", backups.path().display()));
    assert_eq!(s3.ask("GET /shop?versions").await.ok().fields("VersionId"), ids);
    write_answers(dir.path(), &answers_to(&s3, version_requests(&s3, "shop").await).await);
    node.kill();
    pack(out, "inserted", dir.path(), &List::default());
}

/// Not a test: writes the directory anew.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "records the directories: see record.sh"]
async fn record() {
    let out =
        PathBuf::from(std::env::var_os("KV_RECORD").expect("KV_RECORD names the directory to write into"));
    files::make_dir(&out, 0o700);
    buckets(&out).await;
    inserted(&out).await;
}
