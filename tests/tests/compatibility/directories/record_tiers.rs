//! Records directories with value disks and with encrypted cold files. `record.sh` runs this file as it runs
//! [`super::record`], but only with commit 77e30fb1 or a later one.
//!
//! `disks` is a killed node with the value disks `d1` and `d2`, and with an encrypted backup in `backups`:
//!
//! | bucket | has |
//! |---|---|
//! | `shop` | versions that share their parts, ACLs, a webhook, and a lifecycle rule with its spelling |
//! | `suspended` | a policy, and the block of public access |
//! | `vault` | object lock, and a limit for retentions |
//!
//! Each folder of `shop` has a feed of its name. All about `first` is in a table, and all about `second` only in the log.
//! The user `ann` is objects-only. `encrypted` is a stopped node with cold files in `objects`. Both have their key in `key`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use kv_tests::{Launch, NO_NODE, Node, files, kvadmin, noise, wait};
use serde_json::Value;

use super::bucket_settings::{POLICY, VERSIONING_ENABLED};
use super::list::List;
use super::record::{pack, text};
use super::record_buckets::{
    answers_to, as_app, launch_with_key, put, run_as_admin, version_requests, write_answers,
};
use super::record_features::cold_files;
use super::record_objects::{FOLDERS, begin, complete, launch};
use super::s3_client::S3Client;
use super::stores::read_node;

/// The node must store that the prefix stands in an `And`.
const LIFECYCLE: &str = "<LifecycleConfiguration><Rule><ID>spelt</ID><Status>Enabled</Status>\
    <Filter><And><Prefix>logs/</Prefix></And></Filter><Expiration><Days>30</Days></Expiration></Rule>\
    </LifecycleConfiguration>";

/// Selects no object of the tests, so the webhook is never called.
const NOTIFICATION: &str = "<NotificationConfiguration><QueueConfiguration><Id>new</Id>\
    <Queue>arn:minio:sqs::thumbs:webhook</Queue><Event>s3:ObjectCreated:*</Event><Filter><S3Key>\
    <FilterRule><Name>suffix</Name><Value>.jpg</Value></FilterRule></S3Key></Filter></QueueConfiguration>\
    </NotificationConfiguration>";

/// Adds the settings with which each complete file moves at once.
fn moving_files(launch: Launch) -> Launch {
    launch.setting("cold.disk_percent", 0).setting("cold.age_ms", 0).setting("cold.value_bytes_min", "1KiB")
}

/// Prepares a node with the recorded access key and webhook.
pub fn launch_with_webhook(data: &Path) -> Launch {
    launch_with_key(data).setting("s3.webhooks", format!("thumbs=http://{NO_NODE}/"))
}

/// Prepares the node of `disks`.
pub fn launch_with_disks(dir: &Path) -> Launch {
    let disks = ["d1", "d2"].map(|disk| dir.join(disk).display().to_string());
    launch_with_webhook(&dir.join("data")).setting("value_dirs", disks.join(","))
}

/// Prepares the node of `encrypted`.
pub fn launch_encrypted(dir: &Path) -> Launch {
    launch(&dir.join("data"))
        .setting("cold.url", dir.join("objects").display())
        .setting("cold.key_file", dir.join("key").display())
}

/// Returns what S3 says about the settings, ACLs and versions of `disks`: one fact in each line.
pub async fn answers(s3: &S3Client) -> BTreeSet<String> {
    let mut requests = version_requests(s3, "shop").await;
    requests
        .extend(["ownershipControls", "lifecycle", "notification"].map(|name| format!("GET /shop?{name}")));
    requests.extend(["publicAccessBlock", "policy"].map(|name| format!("GET /suspended?{name}")));
    for folder in FOLDERS {
        requests.extend(["public", "private"].map(|name| format!("GET /shop/{folder}/{name}?acl")));
    }
    answers_to(s3, requests).await
}

fn new_key(dir: &Path) {
    kvadmin(NO_NODE, ["key", "new", dir.join("key").to_str().unwrap()]).expect_code(0);
}

/// Writes an object with each ACL, and two versions of a long value that share their parts.
async fn fill(s3: &S3Client, folder: &str) {
    for name in ["public", "private"] {
        s3.send(&format!("PUT /shop/{folder}/{name}"), &[("x-amz-acl", "public-read")], text(name, 3_000))
            .await
            .ok();
    }
    s3.send(&format!("PUT /shop/{folder}/private?acl"), &[("x-amz-acl", "private")], "").await.ok();
    let video = format!("/shop/{folder}/video");
    complete(s3, &begin(s3, &video).await).await;
    let headers = [
        ("x-amz-copy-source", &video[..]),
        ("x-amz-metadata-directive", "REPLACE"),
        ("x-amz-meta-by", "bob"),
    ];
    s3.send(&format!("PUT {video}"), &headers, "").await.ok();
}

async fn set_up_buckets(node: &Node, s3: &S3Client) {
    put(s3, "/shop?versioning", VERSIONING_ENABLED).await;
    run_as_admin(node, "bucket set shop --allow-acls");
    put(s3, "/shop?lifecycle", LIFECYCLE).await;
    put(s3, "/shop?notification", NOTIFICATION).await;
    put(s3, "/suspended/img/cat", "blocked").await;
    put(s3, "/suspended?policy", &POLICY.replace("shop", "suspended")).await;
    run_as_admin(node, "bucket set suspended --block-public");
    s3.send("PUT /vault", &[("x-amz-bucket-object-lock-enabled", "true")], "").await.ok();
    run_as_admin(node, "bucket set vault --retention-max 30d");
}

async fn disks(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    new_key(dir.path());
    for disk in ["d1", "d2"] {
        files::make_dir(&path(disk), 0o700);
    }
    let node = moving_files(launch_with_disks(dir.path())).start();
    let s3 = as_app(&node);
    set_up_buckets(&node, &s3).await;
    let secret = run_as_admin(&node, "user add ann --s3 --role write --prefix shop/ --objects-only");
    files::write(&path("secret"), secret.as_bytes());

    run_as_admin(&node, "feed add first --prefix shop/first/ --user ann");
    fill(&s3, "first").await;
    for number in 0..5 {
        s3.send(&format!("PUT /shop/first/photo{number:02}"), &[], noise(number, 40_000)).await.ok();
    }
    run_as_admin(&node, "flush");
    let list = || serde_json::from_str::<Value>(&run_as_admin(&node, "-o json disk list")).unwrap();
    let used =
        |list: &Value| [1, 2].map(|disk| list["nodes"][0]["disks"][disk]["used_bytes"].as_u64().unwrap());
    wait().block_until(|| used(&list()), |used| !used.contains(&0));
    node.terminate().expect_code(0);

    let node = launch_with_disks(dir.path()).setting("cold.disk_percent", 100).start();
    let s3 = as_app(&node);
    run_as_admin(&node, "feed add second --prefix shop/second/ --user ann");
    fill(&s3, "second").await;
    write_answers(dir.path(), &answers(&s3).await);
    let [backups, key] = ["backups", "key"].map(|name| path(name).display().to_string());
    run_as_admin(&node, &format!("backup create --init {backups} --key-file {key} --every 1d"));
    node.kill();
    pack(out, "disks", dir.path(), &List::default());
}

async fn encrypted(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    new_key(dir.path());
    files::make_dir(&dir.path().join("objects"), 0o700);
    let node = moving_files(launch_encrypted(dir.path())).setting("engine.compression", false).start();
    let client = node.client();
    for number in 0..48 {
        let key = format!("photos/{number:02}");
        client.put(&key, text(&key, 3_000 + number)).await.unwrap();
    }
    client.admin().flush().await.unwrap();
    wait().block_until(|| cold_files(&node), |files| *files >= 2);
    let list = read_node(&client).await;
    node.terminate().expect_code(0);
    pack(out, "encrypted", dir.path(), &list);
}

/// Not a test: writes the directories anew.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "records the directories: see record.sh"]
async fn record() {
    let out =
        PathBuf::from(std::env::var_os("KV_RECORD").expect("KV_RECORD names the directory to write into"));
    files::make_dir(&out, 0o700);
    disks(&out).await;
    encrypted(&out).await;
}
