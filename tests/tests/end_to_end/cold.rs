//! Cold values, with a directory as the object storage. `tests/s3-cold.sh` uses an S3 server and a small disk.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _};
use kv_client::{Change, Client, Mirrored, Scan};
use kv_tests::{Cluster, Disk, IDS, Launch, NO_NODE, Node, files, kvadmin, next_node, programs, wait};
use serde_json::Value;

use crate::identity::{copy, run_advised_command};
use kv_tests::noise;

const KEYS: usize = 48;
/// Settings with which all complete files move at once.
pub(crate) const SETTINGS: [(&str, &str); 6] = [
    ("cold.disk_percent", "0"),
    ("cold.age_ms", "0"),
    ("engine.segment_bytes_min", "512KiB"),
    ("engine.segment_bytes_max", "512KiB"),
    ("engine.value_cache_bytes", "0"),
    ("raft.retained_log_bytes", "64KiB"),
];

/// Directory with the object storage `store`, and with data directories.
struct Place(tempfile::TempDir);

impl Place {
    fn new() -> Self {
        let place = Self(tempfile::tempdir().unwrap());
        files::make_dir(&place.path("store"), 0o700);
        place
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn text(&self, name: &str) -> String {
        self.path(name).to_str().unwrap().to_owned()
    }

    fn launch(&self, data: &str) -> Launch {
        let launch = Launch::new(&self.path(data)).setting("cold.url", self.text("store"));
        SETTINGS.into_iter().fold(launch, |launch, (key, value)| launch.setting(key, value))
    }

    /// Starts a node whose values are cold.
    async fn filled(&self) -> Node {
        let node = self.launch("data").start();
        fill(&node.client()).await;
        wait_until_cold(&node, 4 << 20);
        node
    }

    /// Returns the number of objects in a home, without holds and claims.
    fn objects(&self, home: &Value) -> usize {
        let home = self.path("store").join(home.as_str().unwrap());
        if home.exists() { files::names(&home).iter().filter(|name| name.len() == 32).count() } else { 0 }
    }
}

/// Returns a key and its value. Those of 8 KiB are read in common replies, the one of 2 MiB in pieces.
fn item(number: usize) -> (String, Vec<u8>) {
    let length = match number {
        5 => 2 << 20,
        _ if number.is_multiple_of(4) => 8 << 10,
        _ => 100 << 10,
    };
    (format!("key{number:02}"), noise(number as u64, length))
}

async fn fill(client: &Client) {
    for (key, value) in (0..KEYS).map(item) {
        client.put(key, value).await.unwrap();
    }
}

/// Reads all values at the same time.
async fn check(client: &Client) {
    let client = &client.with_deadline(Duration::from_secs(60));
    let read = async |(key, value): (String, Vec<u8>)| {
        assert!(client.get(&key).await.unwrap().unwrap().bytes == value, "{key}");
    };
    join_all((0..KEYS).map(item).map(read)).await;
}

fn status(node: &Node) -> Value {
    serde_json::from_slice(&node.kvadmin(["-o", "json", "cold", "status", "--files"]).stdout).unwrap()
}

#[track_caller]
fn wait_for(node: &Node, holds: impl Fn(&Value) -> bool) -> Value {
    wait().within(Duration::from_secs(60)).block_until(|| status(node), holds)
}

/// Waits until all files of a single node have moved, except for the open one.
#[track_caller]
pub(crate) fn wait_until_cold(node: &Node, bytes_min: u64) -> Value {
    wait_for_moves(node, bytes_min, 1)
}

#[track_caller]
fn wait_for_moves(node: &Node, bytes_min: u64, local_files_max: usize) -> Value {
    node.kvadmin(["flush"]).expect_code(0);
    wait_for(node, |now| {
        let files = now["segment_files"].as_array().unwrap();
        now["bytes"].as_u64() > Some(bytes_min)
            && files.iter().filter(|file| file["object"].is_null()).count() <= local_files_max
    })
}

fn offline(args: &[&str]) -> kv_tests::ProcessResult {
    kvadmin(NO_NODE, ["-o", "json"].iter().chain(args))
}

pub(crate) fn rename(from: &Path, to: &Path) {
    assert!(Command::new("mv").arg(from).arg(to).status().unwrap().success());
}

/// Catches: a path that reads values, but cannot wait for the object storage. Each start empties the cache.
#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_read_gets_cold_values() {
    let place = Place::new();
    let mut node = place.filled().await;
    for kind in ["get", "range", "scan", "watch", "http", "export"] {
        node.kill();
        node = place.launch("data").start();
        let client = node.client();
        match kind {
            "get" => check(&client).await,
            "range" => {
                let range = node.kvadmin(["get", "key05", "--offset=1500000", "--length=10"]);
                assert_eq!(range.stdout, item(5).1[1_500_000..1_500_010], "{}", range.stderr);
            }
            "scan" => {
                let values = client.scan(Scan::all()).map_ok(|item| item.value.unwrap().to_vec());
                let values: Vec<_> = values.try_collect().await.unwrap();
                assert!(values.into_iter().eq((0..KEYS).map(|number| item(number).1)));
            }
            "watch" => {
                let first = client.mirror(Scan::all().value_bytes_max(1 << 20)).next().await;
                let first = first.unwrap().unwrap();
                assert!(
                    matches!(first, Mirrored::Put(Change { put: Some(put), .. }) if put.value == Some(item(0).1.into()))
                );
            }
            "http" => {
                let url = format!("http://{}/key05", node.listen);
                let read = Command::new("curl").args(["-sSf", "--noproxy", "*", &url]).output().unwrap();
                assert!(read.stdout == item(5).1, "{}", String::from_utf8_lossy(&read.stderr));
            }
            _ => {
                node.kvadmin(["export", &place.text("export")]).expect_code(0);
                assert!(files::read(&place.path("export/key09")) == item(9).1);
            }
        }
        assert!(status(&node)["reads"].as_u64() > Some(0), "{kind} has read nothing cold");
    }
    // `top` does not wait long for the figures of the disk.
    let top = || node.kvadmin(["-o", "json", "top", "--once"]).json_with_code(0)["disk"]["parts"].take();
    let parts = std::iter::repeat_with(top).take(20).find(|parts| !parts.is_null()).unwrap();
    assert!(parts["cold"].is_u64() && parts["cold cache"].is_u64(), "{parts}");
    // The export has filled the cache, which must not hide the loss of the objects.
    files::remove_dir(&place.path("store").join(status(&node)["home"].as_str().unwrap()));
    let verified = node.kvadmin(["-o", "json", "verify", "--cold"]).json_with_code(6);
    assert_eq!(
        verified["segments"]["damages"].as_array().unwrap().len(),
        status(&node)["files"],
        "{verified}"
    );
}

/// Catches: an outage that counts as damage, stops a start or a write, or has no reason in the error of a client.
#[tokio::test(flavor = "multi_thread")]
async fn without_its_storage_a_node_serves_all_that_is_local() {
    let place = Place::new();
    place.filled().await.kill();
    rename(&place.path("store"), &place.path("unmounted"));
    for url in [place.text("store"), String::new()] {
        let node = place.launch("data").setting("cold.url", url).start();
        node.kvadmin(["put", "local", "value"]).expect_code(0);
        assert_eq!(node.kvadmin(["get", "local"]).expect_code(0), "value");
        node.kvadmin(["--timeout=4", "get", "key01"])
            .fails_with_code(7, &["unavailable", "object store", "denied"]);
        wait_for(&node, |now| now["problems"][0]["kind"] == "cold-denied");
        node.kvadmin(["verify"]).expect_code(0);
        node.kvadmin(["verify", "--cold"]).fails_with_code(1, &["object store"]);
        node.terminate().expect_code(0);
    }
    rename(&place.path("unmounted"), &place.path("store"));
    check(&place.launch("data").start().client()).await;
}

/// Catches: an outage that makes the node refuse all tokens, because a user with long prefixes is cold; or all uploads,
/// because an unfinished one is.
#[tokio::test(flavor = "multi_thread")]
async fn users_and_uploads_work_without_the_storage() {
    let place = Place::new();
    let node = place.launch("data").start();
    let prefix = "p".repeat(1023) + "/";
    let token = node.kvadmin(["user", "add", "app", "--role=write", "--prefix", &prefix]).expect_code(0);
    let content = || futures::stream::iter([Ok::<_, std::io::Error>(bytes::Bytes::from(item(1).1))]);
    let _unfinished = node.client().upload("unfinished", content()).await.unwrap();
    fill(&node.client()).await;
    wait_until_cold(&node, 4 << 20);
    node.kill();
    rename(&place.path("store"), &place.path("unmounted"));
    let node = place.launch("data").start();
    let client = Client::builder().endpoints([&node.listen]).token(token.trim_end()).build().unwrap();
    let _new = client.upload(prefix, content()).await.unwrap();
}

/// Catches: a recall that leaves objects, or a trace in the manifest; commands that take a
/// stub for damage, or do not notice a damaged object.
#[tokio::test(flavor = "multi_thread")]
async fn commands_know_cold_files_and_a_recall_brings_all_back() {
    let place = Place::new();
    let (node, data, store) = (place.filled().await, place.text("data"), place.text("store"));
    let before = status(&node);
    // If the node deletes a file meanwhile, the command asks to be run again.
    let find = || offline(&["find", "key05", "--data-dir", &data]);
    let found = wait().block_until(find, |ended| !ended.stderr.contains(" again")).json_with_code(0);
    let (object, segment) = (found["object"].as_str().unwrap(), found["segment"].to_string());
    assert_eq!(found["value_bytes"], 2 << 20);
    for at in [&[][..], &["--data-dir", &data]] {
        for command in [&["vlog", "list"][..], &["vlog", "gc", "explain", &segment]] {
            let shown = node.kvadmin([command, at].concat()).expect_code(0);
            assert!(shown.contains(object), "{command:?} {at:?}: {shown}");
        }
    }
    assert!(node.kvadmin(["verify"]).stderr.contains("skipped"));
    assert!(node.kvadmin(["scrub", "run"]).stderr.contains("`kvadmin verify --cold` reads them"));
    node.kvadmin(["verify", "--cold"]).expect_code(0);
    node.terminate().expect_code(0);
    for command in [&["check"][..], &["vlog", "verify"], &["manifest", "check"], &["recover", "collect"]] {
        offline(&[command, &["--data-dir", &data]].concat()).expect_code(0);
    }
    offline(&["report", "--data-dir", &data, "--out", &place.text("report.html")]).expect_code(0);
    let inspect = ["vlog", "inspect", &segment, "--data-dir", &data];
    offline(&inspect).fails_with_code(1, &["--cold URL"]);
    offline(&[&inspect[..], &["--cold", &store]].concat()).expect_code(0);
    let with_objects =
        |command: &[&str]| offline(&[command, &["--data-dir", &data, "--cold", &store]].concat());
    let hash = with_objects(&["check"]).json_with_code(0)["content_hash"].clone();
    let repaired =
        offline(&["repair", &data, "--into", &place.text("repaired"), "--cold", &store, "--whole-log"]);
    assert!(hash.is_string() && repaired.json_with_code(0)["content_hash"] == hash);
    let empty = tempfile::tempdir().unwrap();
    let elsewhere =
        ["repair", &data, "--into", &place.text("wrong"), "--cold", empty.path().to_str().unwrap()];
    let misled = offline(&elsewhere);
    assert!(misled.stderr.contains("compare --cold"), "{}", misled.stderr);
    files::flip_bit(&place.path("store").join(object), 100_000);
    with_objects(&["check"]).expect_code(6);
    with_objects(&["vlog", "verify"]).expect_code(6);
    files::flip_bit(&place.path("store").join(object), 100_000);

    let node = place.launch("data").start();
    let file =
        before["segment_files"].as_array().unwrap().iter().find(|file| file["object"] == object).unwrap();
    let stub = format!("{:08}.cold", file["file"].as_u64().unwrap());
    let recalled = node.kvadmin(["-o", "json", "cold", "recall", &stub]).json_with_code(0);
    assert_eq!(recalled["files"], 1);
    node.kvadmin(["cold", "recall", "--all"]).expect_code(0);
    assert!(files::names(&place.path("store")).is_empty());
    node.terminate().expect_code(0);
    offline(&["manifest", "rewrite", "--data-dir", &data]).expect_code(0);
    assert!(!offline(&["manifest", "history", "--data-dir", &data]).expect_code(0).contains("cold"));
    assert_eq!(offline(&["check", "--data-dir", &data]).json_with_code(0)["content_hash"], hash);
    check(&Node::start(&place.path("data")).client()).await;
}

/// Catches: a backup that has only stubs, or copies cold files again; a restore that needs a disk for all values.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_the_cold_values() {
    let place = Place::new();
    let (node, backups) = (place.filled().await, place.text("backups"));
    let create = |init: &[&str]| node.kvadmin([&["-o", "json", "backup", "create", &backups], init].concat());
    let (first, second) = (create(&["--init"]).json_with_code(0), create(&[]).json_with_code(0));
    assert!(
        first["copied_bytes"].as_u64() > Some(5 << 20) && second["copied_bytes"].as_u64() < Some(1 << 20)
    );
    offline(&["restore", &backups, "--data-dir", &place.text("restored")]).expect_code(0);
    check(&Node::start(&place.path("restored")).client()).await;
    for (wrong, why) in [(&backups, "place of the backups"), (&place.text("data"), "data directory")] {
        offline(&["restore", &backups, "--data-dir", &place.text("wrong"), "--cold", wrong])
            .fails_with_code(1, &[why]);
    }
    node.kill();
    let node = place.launch("data").start();
    files::remove_dir(&place.path("store").join(status(&node)["home"].as_str().unwrap()));
    node.kvadmin(["backup", "create", &place.text("incomplete"), "--init"])
        .fails_with_code(6, &["is missing"]);
    node.kill();

    let Some(disk) = Disk::mount(&place.path("small")) else { return };
    let restore = ["restore", &backups, "--data-dir", &place.text("small/data")];
    // Unlike `disk`, this file system has no reserve for root.
    let run =
        |command: &[&str]| Command::new(command[0]).args(&command[1..]).arg(place.path("small")).status();
    assert!(run(&["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs"]).unwrap().success());
    let too_small = offline(&[&restore[..], &["--cold", &place.text("store")]].concat());
    assert!(run(&["umount"]).unwrap().success());
    too_small.fails_with_code(1, &["use a larger disk"]);
    disk.fill_except(4 << 20);
    offline(&restore).fails_with_code(1, &["--cold URL"]);
    let restored = offline(&[&restore[..], &["--cold", &place.text("store")]].concat()).json_with_code(0);
    assert!(restored["cold_files"].as_u64() > Some(0), "{restored}");
    disk.clear();
    let homes = files::names(&place.path("store"));
    check(&place.launch("small/data").start().client()).await;
    assert_eq!(files::names(&place.path("store")), homes, "the first start has copied the objects");
}

/// Catches: a checkpoint or a copy that uses the objects of its original, and loses them when the original deletes them.
#[tokio::test(flavor = "multi_thread")]
async fn checkpoints_and_copies_get_objects_of_their_own() {
    let place = Place::new();
    let node = place.filled().await;
    let home = status(&node)["home"].clone();
    node.kvadmin(["checkpoint", &place.text("checkpoint")]).expect_code(0);
    node.terminate().expect_code(0);
    ["copy", "late"].into_iter().for_each(|name| copy(&place.path("data"), &place.path(name)));
    let (node, copied) = (place.launch("data").start(), place.launch("copy").start());
    let recall = || node.kvadmin(["-o", "json", "cold", "recall", "--all"]).json_with_code(0);
    assert!(recall()["kept_objects"].as_u64() > Some(0));
    let checkpoint = place.launch("checkpoint").start();
    let holds = node.kvadmin(["-o", "json", "cold", "holds"]).json_with_code(0);
    let hold = holds["holds"][0]["hold"].as_str().unwrap();
    node.kvadmin(["cold", "release", hold]).expect_code(0);
    node.kvadmin(["cold", "release", hold]).expect_code(4);
    assert_eq!((recall()["kept_objects"].as_u64(), place.objects(&home)), (Some(0), 0));
    for other in [copied, checkpoint] {
        assert_ne!(status(&other)["home"], home);
        check(&other.client()).await;
    }
    // This copy has not run before the deletion.
    place.launch("late").run().fails_with_code(6, &["missing"]);
}

/// Catches: a snapshot or a comparison that cannot read cold values; a prune that deletes objects of a member.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_replaced_and_its_home_is_pruned() {
    let place = Place::new();
    let cluster = Cluster::new(place.0.path(), &programs().kvnode).setting("cold.url", place.text("store"));
    let mut cluster =
        SETTINGS.into_iter().fold(cluster, |cluster, (key, value)| cluster.setting(key, value)).start();
    fill(&cluster.client()).await;
    // Members keep the end of their log for each other.
    let homes: Vec<_> =
        IDS.map(|id| wait_for_moves(&cluster.nodes[&id], 4 << 20, 2)["home"].clone()).collect();
    let leader = cluster.leader().await;
    let replaced = next_node(leader);
    cluster.kill(replaced);
    files::remove_dir(&cluster.data_dir(replaced));
    run_advised_command(&cluster.spawn(replaced).wait().stderr).expect_code(0);
    cluster.launch(replaced);
    // A linearizable read waits for the snapshot.
    check(&cluster.nodes[&replaced].client()).await;
    let node = &cluster.nodes[&leader];
    node.kvadmin(["cluster", "compare"]).expect_code(0);

    let old_home = &homes[replaced as usize - 1];
    assert!(node.kvadmin(["cold", "prune", "--yes"]).expect_code(0).contains("written recently"));
    node.kvadmin(["cold", "prune", "--unused-for=7", "--yes"]).expect_code(2);
    // The folder might as well be that of a stopped cluster.
    node.kvadmin(["cold", "prune", "--unused-for=1ms", "--yes"]).expect_code(5);
    let prune = |home: &Value, more: &[&str]| {
        node.kvadmin([&["cold", "prune", home.as_str().unwrap()], more].concat())
    };
    prune(old_home, &["--yes"]).fails_with_code(1, &["written recently"]);
    prune(old_home, &["--unused-for=1ms"]).expect_code(5);
    prune(&homes[leader as usize - 1], &["--unused-for=1ms", "--yes"]).expect_code(4);
    assert!(place.objects(old_home) > 0);
    prune(old_home, &["--unused-for=1ms", "--yes"]).expect_code(0);
    assert_eq!(place.objects(old_home), 0);
    cluster.terminate();
}

/// Catches: a page of a scan that needs a request for each value; a preview of no bytes that needs the object storage.
#[tokio::test(flavor = "multi_thread")]
async fn a_page_of_a_scan_downloads_its_values_together() {
    let place = Place::new();
    let node = place.filled().await;
    let scan = async |scan: Scan| {
        let before = status(&node)["reads"].as_u64().unwrap();
        let values = node.client().scan(scan).map_ok(|item| item.value.unwrap().to_vec());
        let values: Vec<_> = values.try_collect().await.unwrap();
        (values, status(&node)["reads"].as_u64().unwrap() - before)
    };
    assert_eq!(scan(Scan::all().value_bytes_max(0)).await, (vec![Vec::new(); KEYS], 0));
    let (starts, reads) = scan(Scan::prefix("key1").value_bytes_max(9_000)).await;
    assert!(
        starts.into_iter().eq((10..20).map(|number| item(number)
            .1
            .into_iter()
            .take(9_000)
            .collect::<Vec<_>>()))
    );
    assert!((1..=5).contains(&reads), "{reads} requests");
    let (values, reads) = scan(Scan::prefix("key2")).await;
    assert!(values.into_iter().eq((20..30).map(|number| item(number).1)));
    assert!((1..=5).contains(&reads), "{reads} requests");
}

/// Catches: a leader that lacks many keys, and makes the others hash them all in one call, which then takes too long; a
/// rebuild that cannot read cold values.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_lacks_the_cold_values_is_named_and_rebuilt() {
    // Only builds with debug assertions have planted bugs.
    if !cfg!(debug_assertions) {
        return;
    }
    let place = Place::new();
    let cluster = Cluster::new(place.0.path(), &programs().kvnode).setting("cold.url", place.text("store"));
    let cluster = cluster.env(2, "KV_PLANTED_BUG", "node 2 stores deletes instead of puts");
    let mut cluster =
        SETTINGS.into_iter().fold(cluster, |cluster, (key, value)| cluster.setting(key, value)).start();
    let (client, node) = (cluster.client(), &cluster.nodes[&1]);
    cluster.make_leader(1).await;
    // With these, the values need two ranges.
    for number in 0..6 {
        client.put(format!("first{number}"), vec![0; 1 << 20]).await.unwrap();
    }
    fill(&client).await;
    for id in [1, 3] {
        wait_for_moves(&cluster.nodes[&id], 4 << 20, 3);
    }
    cluster.make_leader(2).await;
    let compared = node.kvadmin(["-o", "json", "cluster", "compare"]).json_with_code(3);
    assert_eq!(compared["differing"], serde_json::json!([2]), "{compared}");
    assert_eq!(compared["differences"].as_array().unwrap().len(), 2, "{compared}");
    node.kvadmin(["cluster", "rebuild-node", "2"]).expect_code(0);
    check(&cluster.nodes[&2].client().stale()).await;
    node.kvadmin(["cluster", "compare"]).expect_code(0);
    cluster.terminate();
}

/// Catches: the address of the storage, or its answer, in any text that a user without the role admin gets; a log and a
/// status that hide them from administrators, too.
#[tokio::test(flavor = "multi_thread")]
async fn only_administrators_see_where_and_why_the_storage_fails() {
    let place = Place::new();
    let (node, store, token) = (place.filled().await, place.text("store"), place.text("token"));
    node.kvadmin(["user", "add", "app", "--role=write", "--out", &token]).expect_code(0);
    let home = place.path("store").join(status(&node)["home"].as_str().unwrap());
    let as_user = |args: &[&str]| {
        let result = node.kvadmin([&["--token-file", &token, "--timeout=2", "-o", "json"], args].concat());
        format!("{}{}", String::from_utf8_lossy(&result.stdout), result.stderr)
    };
    let check_texts = async |problem: &str, reason: &str| {
        let client = node.client().with_deadline(Duration::from_secs(2));
        let mut scan = client.scan(Scan::all());
        let (get, long, scan) = tokio::join!(client.get("key01"), client.get("key05"), scan.next());
        let errors = [get.err(), long.err(), scan.unwrap().err()];
        for text in errors.map(|error| error.unwrap().to_string()) {
            assert!(text.contains(reason) && !text.contains(&store), "{text}");
        }
        let mut health = std::iter::repeat_with(|| as_user(&["cluster", "health"])).take(600);
        let health = health.find(|text| text.contains(problem)).unwrap();
        // The field `url` is the setting, which all users may read.
        let cold = as_user(&["cold", "status", "--files"]).replacen(&store, "", 1);
        let page = node.http_get("/status.json").1;
        for text in [health, cold, page, as_user(&["vlog", "gc", "plan"]), as_user(&["scrub", "status"])] {
            assert!(!text.contains(&store), "{text}");
        }
    };
    rename(&place.path("store"), &place.path("unmounted"));
    check_texts("cold-denied", "denied").await;
    assert!(node.kvadmin(["cold", "status"]).expect_code(3).contains("is its disk mounted?"));
    assert!(node.process.stderr().lines().any(|line| line.contains("for a client") && line.contains(&store)));
    rename(&place.path("unmounted"), &place.path("store"));
    files::remove_dir(&home);
    node.kvadmin(["verify", "--cold"]).expect_code(6);
    check_texts("damaged", "is missing").await;
}

/// Catches: "free disk space" as the only advice, although a setting keeps all files on the disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_refused_put_tells_why_no_file_moves() {
    let place = Place::new();
    let Some(disk) = Disk::mount(&place.path("small")) else { return };
    let node = place.launch("small/data").setting("cold.value_bytes_min", "4MiB").start();
    fill(&node.client()).await;
    node.kvadmin(["flush"]).expect_code(0);
    wait_for(&node, |now| now["segment_files"].to_string().contains("4194304"));
    disk.fill_except(4 << 20);
    let client = node.client();
    let puts = futures::stream::iter(0..1000).then(|_| client.put("key", item(1).1));
    let refused = std::pin::pin!(puts.filter_map(async |put| put.err())).next().await.unwrap().to_string();
    assert!(refused.contains("values below cold.value_bytes_min"), "{refused}");
}
