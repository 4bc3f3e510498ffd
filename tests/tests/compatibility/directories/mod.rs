//! Tests that the current version can read, write, compact, collect and check data directories of earlier
//! versions:
//! - `closed`: a node that was stopped;
//! - `killed`: a node that was killed;
//! - `cluster`: three nodes, of which the third lacks the end of the log;
//! - `embedded`: a [`Db`].
//!
//! Each has several segments and tables, moved values, times to live, deleted keys, and values in tables and in
//! segments. `NAME.tar.gz` contains the files, and `NAME.txt` lists the keys ([`list`]). [`record`] wrote both with
//! the programs of an earlier commit:
//! - 2e300d3, the oldest version whose directories can be opened. These directories also have keys of users below
//!   the prefix `\x00kv/`, which was reserved later;
//! - 9768bfed, in the folder `of_9768bfed`. It also has a backup of `closed`, and `users`: a node with a user, and
//!   with a long value in parts;
//! - 2bea7820, in the folder `of_2bea7820`. Instead of `closed`, it has the directories of [`record_features`]:
//!   `uploads`, `key_spaces`, `cold` with its objects, and a backup of `cold`;
//! - 7dcde7b8, in the folder `of_7dcde7b8`. Instead of `closed`, it has the directories of [`record_objects`]: `objects`,
//!   and `groups` with their backup;
//! - fe6043cd, in the folder `of_fe6043cd`. Instead of `closed` and `killed`, it has `buckets` of [`record_buckets`], with
//!   its backup;
//! - 77e30fb1, in the folder `of_77e30fb1`. Instead of `closed`, it has `groups` with their backup, and the directories of
//!   [`record_buckets`], [`record_tiers`] and [`record_interrupted`]. The node of `inserted_without_mending` lacked that
//!   feature, so its log has the orders that fe6043cd writes.

mod buckets;
mod full_disk;
mod interrupted;
mod list;
mod objects;
mod record;
mod record_buckets;
mod record_features;
mod record_interrupted;
mod record_objects;
mod record_tiers;
mod stores;
mod tiers;

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use kv_api::transport::CLUSTER_VERSION;
use kv_client::{Client, Scan};
use kv_lsm::{Db, ScanRange};
use kv_tests::{Cluster, IDS, Launch, Node, files, kvadmin, wait};
use rustix::fs::{CWD, FlockOperation, Mode, OFlags, flock, openat};
use tempfile::TempDir;

use super::{bucket_settings, s3_client, s3_facts};
use list::{Entry, List};
use record_features::{
    UNFINISHED_PARTS, cold_files, content, read_key_spaces, unfinished_content, with_short_parts,
};
use stores::{cluster, engine_options, read_db, read_node, with_small_files};

/// Unpacks a recorded directory. Returns it, and the keys that it had when it was recorded.
fn unpack(name: &str, list: &str) -> (TempDir, List) {
    let dir = tempfile::tempdir().unwrap();
    let packed = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("{DIRECTORIES}/{name}.tar.gz"));
    let status = Command::new("tar").arg("-xzf").arg(packed).arg("-C").arg(dir.path()).status();
    assert!(status.unwrap().success());
    (dir, List::parse(list))
}

const DIRECTORIES: &str = "tests/compatibility/directories";

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

/// Panics if `kvadmin check` finds a problem.
fn check(data_dir: &Path) {
    let data_dir = data_dir.to_str().unwrap();
    let no_node = "127.0.0.1:1";
    let checked = kvadmin(no_node, ["check", "--data-dir", data_dir]);
    assert_eq!(checked.code, Some(0), "{}", checked.stderr);
}

/// Panics unless `found` has each fact of the recorded file `answers`.
#[track_caller]
fn assert_has_recorded_facts(found: &BTreeSet<String>, dir: &Path, when: &str) {
    let recorded = record_objects::text_of(dir, "answers");
    let missing: Vec<&str> = recorded.lines().filter(|line| !found.contains(*line)).collect();
    assert!(!recorded.is_empty() && missing.is_empty(), "{when}: {missing:#?} is not in {found:#?}");
}

/// Keys that the tests delete. The last two are below the reserved prefix; only commit 2e300d3 accepted them.
const DELETED: [&[u8]; 4] = [b"photos/03", b"names/02", b"\0kv/", b"\0kv/long"];

/// Overwrites, adds and deletes keys.
async fn write_node(client: &Client, list: &mut List) {
    for key in ["new", "photos/02", "names/01"] {
        for (key, bytes) in [(key.to_owned(), 100), (format!("{key}/long"), 3_000)] {
            let value = vec![b'n'; bytes];
            let revision = client.put(key.clone(), value.clone()).await.unwrap();
            list.put(key.as_bytes(), Entry::new(&value, revision, None));
        }
    }
    delete_keys(client, list).await;
}

async fn delete_keys(client: &Client, list: &mut List) {
    for key in list.existing(DELETED) {
        assert!(client.get(key).await.unwrap().is_some(), "{key:?}");
        client.delete(key).await.unwrap();
        list.delete(key);
    }
}

/// Waits until the group of this node has the cluster version of today's programs.
fn wait_for_cluster_version(node: &Node) {
    let sample = format!("\nkvnode_cluster_version {CLUSTER_VERSION}\n");
    wait().block_until(|| node.http_get("/metrics").1, |metrics| metrics.contains(&sample));
}

/// Makes the node at this address flush, compact and collect its data. Then checks that nothing is damaged.
async fn maintain_and_verify(client: &Client, address: &str) {
    let admin = client.admin().on(address);
    admin.flush().await.unwrap();
    let (first_key, end) = ("".into(), None);
    admin.compact(first_key, end).await.unwrap();
    admin.gc_run().await.unwrap();
    assert_eq!(admin.verify().await.unwrap().damages, [""; 0]);
    assert_eq!(admin.verify_tables().await.unwrap().damages, [""; 0]);
}

async fn one_node(name: &str, list: &str) {
    let (dir, list) = unpack(name, list);
    use_data(&dir.path().join("data"), list).await;
}

/// Starts a node on this directory, which has the keys of `list`. Reads, writes and maintains its data.
async fn use_data(data: &Path, mut list: List) {
    check(data);
    let node = with_small_files(Launch::new(data)).start();
    let client = node.client();
    trust_clock_after_long_pause(&client).await;
    read_node(&client).await.assert_is(&list.at(now()), "opened");
    write_node(&client, &mut list).await;
    wait_for_cluster_version(&node);
    maintain_and_verify(&client, &node.listen).await;
    read_node(&client).await.assert_is(&list.at(now()), "written and compacted");
    let ended = node.terminate();
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    check(data);
    let node = with_small_files(Launch::new(data)).start();
    read_node(&node.client()).await.assert_is(&list.at(now()), "restarted");
    let ended = node.terminate();
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);
}

/// Catches: a file format that the current version reads differently.
#[tokio::test(flavor = "multi_thread")]
async fn directory_of_a_stopped_node_still_works() {
    one_node("closed", include_str!("closed.txt")).await;
    one_node("of_9768bfed/closed", include_str!("of_9768bfed/closed.txt")).await;
}

/// Catches: a log format that recovery reads differently.
#[tokio::test(flavor = "multi_thread")]
async fn directory_of_a_killed_node_still_works() {
    one_node("killed", include_str!("killed.txt")).await;
    one_node("of_9768bfed/killed", include_str!("of_9768bfed/killed.txt")).await;
    one_node("of_2bea7820/killed", include_str!("of_2bea7820/killed.txt")).await;
    one_node("of_7dcde7b8/killed", include_str!("of_7dcde7b8/killed.txt")).await;
    one_node("of_77e30fb1/killed", include_str!("of_77e30fb1/killed.txt")).await;
}

/// Catches: empty files of the reserve that keep their former names, or that exist under both names.
#[test]
fn reserved_inodes_get_their_present_names() {
    let (dir, _) = unpack("of_2bea7820/killed", include_str!("of_2bea7820/killed.txt"));
    let data = dir.path().join("data");
    let count = |part: &str| files::names(&data).iter().filter(|name| name.contains(part)).count();
    assert_eq!((count(".gone.tmp"), count("RESERVE-INODE-")), (16, 0));
    // As after a return to the earlier version, which leaves files with unknown names alone.
    files::write(&data.join("RESERVE-INODE-03"), b"");
    Launch::new(&data).start().terminate().expect_code(0);
    assert_eq!((count(".gone.tmp"), count("RESERVE-INODE-")), (0, 16));
    check(&data);
}

/// Waits until no other test on this machine uses the recorded addresses. Dropping the result frees them.
fn lock_addresses() -> OwnedFd {
    let lock = std::env::temp_dir().join("kvnode-recorded-cluster.lock");
    let lock = openat(CWD, lock, OFlags::CREATE | OFlags::RDWR, Mode::RUSR | Mode::WUSR).unwrap();
    flock(&lock, FlockOperation::LockExclusive).unwrap();
    lock
}

/// Catches: a membership, a vote or an entry of the earlier version that nodes do not understand.
#[tokio::test(flavor = "multi_thread")]
async fn directories_of_a_cluster_still_work() {
    let _lock = lock_addresses();
    let (dir, list) = unpack("cluster", include_str!("cluster.txt"));
    three_nodes(cluster(dir.path()), list).await;
    let (dir, list) = unpack("of_9768bfed/cluster", include_str!("of_9768bfed/cluster.txt"));
    // The nodes recognise that their directories were copied.
    three_nodes(cluster(dir.path()).flag("--moved"), list).await;
    let (dir, list) = unpack("of_2bea7820/cluster", include_str!("of_2bea7820/cluster.txt"));
    three_nodes(cluster(dir.path()).flag("--moved"), list).await;
    let (dir, list) = unpack("of_7dcde7b8/cluster", include_str!("of_7dcde7b8/cluster.txt"));
    three_nodes(cluster(dir.path()).flag("--moved"), list).await;
    let (dir, list) = unpack("of_fe6043cd/cluster", include_str!("of_fe6043cd/cluster.txt"));
    three_nodes(cluster(dir.path()).flag("--moved"), list).await;
    let (dir, list) = unpack("of_77e30fb1/cluster", include_str!("of_77e30fb1/cluster.txt"));
    three_nodes(cluster(dir.path()).flag("--moved"), list).await;
}

/// Adds a log entry with the current log time. Until then, a node that has caught up with old entries shows expiries
/// too late by the age of these entries.
async fn send_log_time(client: &Client) {
    client.delete("no such key").await.unwrap();
}

/// A node that was off for more than 30 days counts this time only if the operator confirms its clock.
async fn trust_clock_after_long_pause(client: &Client) {
    let status = client.admin().cluster_status().await.unwrap();
    if status.nodes.iter().all(|node| node.log_time + 30 * 86_400 <= now()) {
        client.admin().trust_clock().await.unwrap();
    }
}

async fn three_nodes(mut nodes: Cluster, mut list: List) {
    // If the third node led just after it has caught up with the old entries, the pause would not count.
    nodes.launch_all([1, 2]);
    let client = nodes.client();
    trust_clock_after_long_pause(&client).await;
    send_log_time(&client).await;
    nodes.launch(3);
    send_log_time(&client).await;
    read_node(&client).await.assert_is(&list.at(now()), "opened");
    write_node(&client, &mut list).await;
    nodes.nodes.values().for_each(wait_for_cluster_version);
    for address in nodes.addresses.values() {
        // Each node returns all acknowledged writes, also the node that lacked the end of the log.
        let one = Client::builder().endpoints([address]).build().unwrap();
        read_node(&one).await.assert_is(&list.at(now()), address);
        maintain_and_verify(&client, address).await;
    }
    nodes.terminate();
    IDS.for_each(|id| check(&nodes.data_dir(id)));
    let mut nodes = nodes.start();
    send_log_time(&client).await;
    read_node(&client).await.assert_is(&list.at(now()), "restarted");
    nodes.terminate();
}

/// Catches: an embedded database that does not open the directory of the earlier version.
#[test]
fn directory_of_an_embedded_database_still_works() {
    embedded("embedded", include_str!("embedded.txt"));
    embedded("of_9768bfed/embedded", include_str!("of_9768bfed/embedded.txt"));
    embedded("of_2bea7820/embedded", include_str!("of_2bea7820/embedded.txt"));
    embedded("of_7dcde7b8/embedded", include_str!("of_7dcde7b8/embedded.txt"));
    embedded("of_fe6043cd/embedded", include_str!("of_fe6043cd/embedded.txt"));
    embedded("of_77e30fb1/embedded", include_str!("of_77e30fb1/embedded.txt"));
}

fn embedded(name: &str, list: &str) {
    let (dir, mut list) = unpack(name, list);
    let data = dir.path().join("data");
    check(&data);
    let db = Db::open(&data, engine_options()).unwrap();
    read_db(&db).assert_is(&list.at(now()), "opened");
    for (key, bytes) in [(&b"new"[..], 100), (b"new/long", 3_000), (b"photos/02", 3_000)] {
        let value = vec![b'n'; bytes];
        let revision = db.put(key, value.clone()).unwrap();
        list.put(key, Entry::new(&value, revision, None));
    }
    for key in list.existing(DELETED) {
        assert!(db.get_and_delete(key).unwrap().is_some(), "{key:?}");
        list.delete(key);
    }
    db.compact_range(&ScanRange::default()).unwrap();
    db.gc_run().unwrap();
    db.verify().unwrap();
    read_db(&db).assert_is(&list.at(now()), "written and compacted");
    db.close().unwrap();
    check(&data);
    let db = Db::open(&data, engine_options()).unwrap();
    read_db(&db).assert_is(&list.at(now()), "restarted");
    db.close().unwrap();
}

/// Catches: a format of backups that `restore` no longer reads.
#[tokio::test(flavor = "multi_thread")]
async fn backup_of_an_earlier_version_can_be_restored() {
    restore("of_9768bfed/backup", include_str!("of_9768bfed/closed.txt")).await;
    restore("of_2bea7820/cold_backup", include_str!("of_2bea7820/cold.txt")).await;
}

async fn restore(name: &str, list: &str) {
    let (dir, list) = unpack(name, list);
    let (backups, data) = (dir.path().join("backups"), dir.path().join("data"));
    let [backups, data_text] = [&backups, &data].map(|path| path.to_str().unwrap());
    let no_node = "127.0.0.1:1";
    kvadmin(no_node, ["backup", "verify", backups]).expect_code(0);
    kvadmin(no_node, ["restore", backups, "--data-dir", data_text]).expect_code(0);
    use_data(&data, list).await;
}

/// Catches: a stored user whose token is refused after an upgrade, or who has other rights; a long value whose
/// parts are no longer found.
#[test]
fn users_and_long_values_of_an_earlier_version_still_work() {
    let (dir, _) = unpack("of_9768bfed/users", "");
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let node = Launch::new(&dir.path().join("data")).start();
    let run = |args: &[&str]| node.kvadmin(["--token-file", &path("token")].iter().chain(args));
    run(&["get", "files/long", "--out", &path("copy")]).expect_code(0);
    assert!(files::read(&dir.path().join("copy")) == files::read(&dir.path().join("long")));
    run(&["put", "files/new", "1"]).expect_code(0);
    assert_eq!(run(&["put", "other", "1"]).code, Some(5));
    assert_eq!(node.kvadmin_without_token(["get", "files/new"]).code, Some(5));
    node.terminate().expect_code(0);
}

/// Catches: an object of an earlier version that `restore --prefix` or `export` takes for its header, or whose parts
/// become keys.
#[test]
fn object_of_an_earlier_version_is_exported_and_restored() {
    let (dir, _) = unpack("of_9768bfed/users", "");
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let node = Launch::new(&dir.path().join("data")).start();
    let export = |name: &str| {
        node.kvadmin(["export", &path(name), "--prefix", "files/"]).expect_code(0);
        assert!(files::read(&dir.path().join(name).join("long")) == files::read(&dir.path().join("long")));
    };
    export("before");
    node.kvadmin(["backup", "create", "--init", &path("backups")]).expect_code(0);
    node.kvadmin(["delete", "files/long"]).expect_code(0);
    let restored = node.kvadmin(["-o", "json", "restore", &path("backups"), "--prefix", "files/"]);
    assert_eq!(restored.json_with_code(0)["written"], 1);
    export("after");
}

/// Catches: an object of an earlier version that is listed with its parts, or whose parts stay after it is converted,
/// replaced or deleted.
#[test]
fn object_of_an_earlier_version_becomes_one_key() {
    for command in [&["compact"][..], &["put", "files/long", "--file", "long"], &["delete", "files/long"]] {
        let (dir, _) = unpack("of_9768bfed/users", "");
        let (long, data) = (dir.path().join("long"), dir.path().join("data"));
        let node = Launch::new(&data).setting("limits.value_bytes_max", "4KiB").start();
        let count = |args: &[&str]| node.kvadmin([&["scan", "--count"], args].concat()).expect_code(0);
        assert_eq!([count(&[]), count(&["--parts"])], ["1\n", "6\n"]);
        node.kvadmin(command.iter().map(|arg| if *arg == "long" { long.to_str().unwrap() } else { arg }))
            .expect_code(0);
        let is_deleted = command[0] == "delete";
        assert_eq!(count(&["--parts"]), if is_deleted { "0\n" } else { "1\n" }, "{command:?}");
        assert!(is_deleted || node.kvadmin(["get", "files/long"]).stdout == files::read(&long));
        node.terminate().expect_code(0);
        check(&data);
    }
}

/// Catches: a join or an add that recovery applies differently; an unfinished upload that is lost, or cannot be
/// continued.
#[tokio::test(flavor = "multi_thread")]
async fn long_values_counters_and_an_unfinished_upload_still_work() {
    let (dir, mut list) = unpack("of_2bea7820/uploads", include_str!("of_2bea7820/uploads.txt"));
    let data = dir.path().join("data");
    check(&data);
    let node = with_short_parts(Launch::new(&data)).start();
    let client = node.client();
    let uploads = client.uploads(Scan::all()).await.unwrap();
    let uploads: Vec<_> =
        uploads.iter().map(|upload| (&upload.name.key[..], upload.parts as usize)).collect();
    assert_eq!(uploads, [(&b"unfinished"[..], UNFINISHED_PARTS)]);
    let value = unfinished_content();
    let revision = client.put_stream("unfinished", content(&value)).await.unwrap();
    list.put(b"unfinished", Entry::new(&value, revision, None));
    assert_eq!(client.uploads(Scan::all()).await.unwrap(), [], "the put has begun another upload");
    for counter in ["counter/table", "counter/log"] {
        let (revision, sums) =
            client.commit_with_sums(kv_client::Batch::new().add(counter, 10)).await.unwrap();
        assert_eq!(sums, [3]);
        list.put(counter.as_bytes(), Entry::new(b"3", revision, None));
    }
    node.terminate().expect_code(0);
    use_data(&data, list).await;
}

/// Catches: keys that are found in another key space, or return after their key space was cleared or dropped.
#[test]
fn key_spaces_of_an_earlier_version_still_work() {
    let (dir, list) = unpack("of_2bea7820/key_spaces", include_str!("of_2bea7820/key_spaces.txt"));
    let data = dir.path().join("data");
    check(&data);
    for when in ["opened", "compacted and restarted"] {
        let db = Db::open(&data, engine_options()).unwrap();
        assert_eq!(db.keyspaces(), ["cleared-log", "cleared-table", "kept-log", "kept-table"]);
        read_key_spaces(&db).assert_is(&list.at(now()), when);
        for name in ["dropped-log", "dropped-table"] {
            assert_eq!(db.keyspace(name).unwrap().add("counter", 1).unwrap(), 1, "{when}: {name}");
            assert!(db.drop_keyspace(name).unwrap());
        }
        db.compact_range(&ScanRange::default()).unwrap();
        db.gc_run().unwrap();
        db.verify().unwrap();
        db.close().unwrap();
    }
    check(&data);
}

/// Catches: a stub, an object or a home that the current version reads differently.
#[tokio::test(flavor = "multi_thread")]
async fn cold_files_of_an_earlier_version_still_work() {
    // Without `--moved`, the directory counts as a copy, which gets objects of its own.
    for is_moved in [true, false] {
        let (dir, list) = unpack("of_2bea7820/cold", include_str!("of_2bea7820/cold.txt"));
        let (data, objects) = (dir.path().join("data"), dir.path().join("objects"));
        let [data_text, url] = [&data, &objects].map(|path| path.to_str().unwrap());
        kvadmin(kv_tests::NO_NODE, ["check", "--data-dir", data_text, "--cold", url]).expect_code(0);
        let launch = with_small_files(Launch::new(&data)).setting("cold.url", url);
        let node = if is_moved { launch.arg("--moved") } else { launch }.start();
        assert!(cold_files(&node) >= 4);
        trust_clock_after_long_pause(&node.client()).await;
        read_node(&node.client()).await.assert_is(&list.at(now()), "cold");
        node.kvadmin(["verify", "--cold"]).expect_code(0);
        node.kvadmin(["cold", "recall", "--all"]).expect_code(0);
        node.terminate().expect_code(0);
        if is_moved {
            use_data(&data, list).await;
        }
    }
}
