//! Values of any length, with real nodes.
//!
//! `KV_LONG_MB` sets the length of the long value. From 4,000 MB on, most of its bytes are zeros.

use std::path::Path;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_api::admin::NodeStatus;
use kv_client::{Batch, Bytes, Client, Error, Expect, PutOptions, Scan, Ttl};
use kv_tests::{
    Cluster, Launch, LongValue, NO_NODE, Node, files, kvadmin, next_node, number_from_env, programs, wait,
};
use tokio::sync::oneshot;
use tokio::task::block_in_place;

const MIB: u64 = 1 << 20;
const PART_BYTES: u64 = PutOptions::PART_BYTES;

fn long(seed: u64) -> LongValue {
    LongValue { seed, bytes: number_from_env("KV_LONG_MB", 70) * 1_000_000 }
}

async fn listed(client: &Client) -> Vec<(Bytes, u64)> {
    client
        .scan(Scan::all().omit_long_values())
        .map_ok(|item| (item.key, item.value_bytes))
        .try_collect()
        .await
        .unwrap()
}

/// Takes a long value through all that can happen to a key. `disturb` is called in the middle of two uploads.
async fn use_long_value(client: &Client, mut disturb: impl AsyncFnMut()) {
    let (first, second) = (long(1), long(2));
    let error = client.put_stream("long", first.broken(first.bytes / 2)).await.unwrap_err();
    assert_eq!(error, Error::Content("interrupted".into()));
    assert_eq!(listed(client).await, []);
    disturb().await;
    // This call waits for a new leader. The put would search the upload for only 3 s, and then begin another one.
    let [interrupted] = &client.uploads(Scan::all()).await.unwrap()[..] else { unreachable!("one upload") };
    let revision = client.put_stream("long", first.stream()).await.unwrap();
    // Each part is one log entry, and the lower 16 bits of a revision count within an entry.
    let (entries, parts) = ((revision - interrupted.revision) >> 16, first.bytes.div_ceil(PART_BYTES));
    assert!(
        interrupted.parts > 0 && entries < parts + 7 - u64::from(interrupted.parts),
        "{entries}, {interrupted:?}"
    );
    first.assert_is(client, "long").await;
    assert_eq!(listed(client).await, [("long".into(), first.bytes)]);
    assert_eq!((client.count(Scan::all()).await, client.uploads(Scan::all()).await), (Ok(1), Ok(vec![])));

    assert_eq!(
        client.put_stream_with("long", second.stream(), PutOptions::new().expect(Expect::Absent)).await,
        Err(Error::Refused { key: "long".into(), current: Some(revision) })
    );
    // The content ends only after the disturbance. A listing waits behind the parts, so it could miss the whole upload.
    let (hold, released) = oneshot::channel::<()>();
    let content = second.stream().chain(stream::once(released).flat_map(|_| stream::empty()));
    let replacing =
        client.put_stream_with("long", content, PutOptions::new().expect(Expect::Revision(revision)));
    let disturbing = async {
        wait()
            .until(
                async || client.uploads(Scan::all()).await.unwrap(),
                |uploads| uploads.iter().any(|upload| upload.parts > 0),
            )
            .await;
        disturb().await;
        drop(hold);
        Ok(())
    };
    tokio::try_join!(replacing, disturbing).unwrap();
    second.assert_is(client, "long").await;

    client.touch("long", Duration::from_secs(1)).await.unwrap().unwrap();
    wait().until(async || client.exists("long").await.unwrap(), |exists| !exists).await;
    let batch = Batch::new().put_upload(client.upload("long", first.stream()).await.unwrap(), Ttl::Never);
    assert_eq!(listed(client).await, []);
    client.commit(batch.put("title", "first")).await.unwrap();
    assert_eq!(listed(client).await, [("long".into(), first.bytes), ("title".into(), 5)]);
}

/// Settings with which a node frees its disk soon.
const SMALL_LOG: [(&str, &str); 3] = [
    ("raft.retained_log_bytes", "1MiB"),
    ("engine.segment_bytes_max", "16MiB"),
    ("engine.segment_bytes_min", "1MiB"),
];

/// Waits until a node has freed its segments, except for the newest and some recycled ones. Returns its disk usage.
fn wait_for_space(node: &Node, empty_bytes: u64) -> u64 {
    let collect_and_measure = || {
        node.kvadmin(["compact"]).expect_code(0);
        // May be refused while the node collects on its own.
        drop(node.kvadmin(["vlog", "gc", "run"]));
        files::disk_bytes(&node.dir)
    };
    wait().block_until(collect_and_measure, |bytes| *bytes < empty_bytes + 64 * MIB)
}

/// Catches: parts that are visible, or stay on the disk; a continued upload that sends all parts again; a node that holds a
/// whole value in memory.
#[tokio::test(flavor = "multi_thread")]
async fn long_value_is_one_version_of_one_key() {
    let dir = tempfile::tempdir().unwrap();
    let node = SMALL_LOG
        .iter()
        .fold(Launch::new(dir.path()), |launch, (key, value)| launch.setting(key, value))
        .start();
    let client =
        Client::builder().endpoints([&node.listen]).deadline(Duration::from_secs(60)).build().unwrap();
    client.delete("first write").await.unwrap();
    let processes = [node.process.id(), std::process::id()];
    let (idle, empty) = (processes.map(files::peak_memory), files::disk_bytes(dir.path()));
    use_long_value(&client, async || {}).await;
    let [node_mib, client_mib] = [0, 1].map(|at| (files::peak_memory(processes[at]) - idle[at]) / MIB);
    let before = files::disk_bytes(dir.path());
    client.delete("long").await.unwrap();
    let after = block_in_place(|| wait_for_space(&node, empty));
    eprintln!(
        "MiB above idle: node {node_mib}, tests {client_mib}; disk {empty} bytes, then {before}, then {after}"
    );
    assert!(node_mib < 64, "{node_mib} MiB");
    node.terminate().expect_code(0);
}

/// Catches: an upload that fails, or is joined twice, when its leader dies; a snapshot, a backup or a repair without the
/// parts.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a stress test: `.ci/long` runs it"]
async fn long_value_survives_kills_snapshots_backups_and_repairs() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(dir.path(), &programs().kvnode);
    let mut cluster =
        SMALL_LOG.iter().fold(cluster, |cluster, (key, value)| cluster.setting(key, value)).start();
    let client = Client::builder().endpoints(cluster.addresses.values()).deadline(Duration::from_secs(120));
    let (client, mut killed) = (client.build().unwrap(), None);
    use_long_value(&client, async || {
        let leader = cluster.leader().await;
        if let Some(killed) = killed.replace(leader) {
            block_in_place(|| cluster.launch(killed));
        }
        cluster.kill(leader);
    })
    .await;
    // The others purge their logs, so the node that is down needs a snapshot.
    let (behind, content) = (killed.unwrap(), long(1));
    let other = cluster.addresses[&next_node(behind)].clone();
    let joined = client.get("title").await.unwrap().unwrap().revision >> 16;
    for Node { listen, .. } in cluster.nodes.values() {
        let admin = client.admin().on(listen);
        let has_purged = |node: &NodeStatus| node.addr == *listen && node.first_log > joined;
        let write_and_look = async || {
            client.put_stream("filler", LongValue { seed: 3, bytes: 4 * MIB }.stream()).await.unwrap();
            admin.flush().await.unwrap();
            admin.cluster_status().await.unwrap().nodes
        };
        wait().until(write_and_look, |nodes| nodes.iter().any(has_purged)).await;
    }
    block_in_place(|| cluster.launch(behind));
    let of_behind =
        Client::builder().endpoints([&cluster.addresses[&behind]]).deadline(Duration::from_secs(600));
    let of_behind = of_behind.build().unwrap();
    wait().until(async || of_behind.stale().exists("title").await.unwrap(), |exists| *exists).await;
    content.assert_is(&of_behind.stale(), "long").await;

    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    files::make_dir(Path::new(&path("backups")), 0o755);
    kvadmin(&other, ["backup", "create", &path("backups")]).expect_code(0);
    client.delete("long").await.unwrap();
    kvadmin(&other, ["restore", &path("backups"), "--prefix", "long"]).expect_code(0);
    content.assert_is(&client, "long").await;
    assert!(
        kvadmin(&other, ["restore", &path("backups"), "--prefix", "long"])
            .expect_code(0)
            .contains("1 had this")
    );
    cluster.terminate_as_equals().await;

    let data = cluster.data_dir(behind).to_str().unwrap().to_owned();
    assert!(
        kvadmin(NO_NODE, ["manifest", "history", "--data-dir", &data]).expect_code(0).contains("install")
    );
    let found = kvadmin(NO_NODE, ["-o", "json", "find", "long", "--data-dir", &data]).json_with_code(0);
    assert_eq!([&found["value_bytes"], &found["parts"]], [content.bytes, content.bytes.div_ceil(PART_BYTES)]);
    kvadmin(NO_NODE, ["restore", &path("backups"), "--data-dir", &path("restored"), "--node-id=1"])
        .expect_code(0);
    kvadmin(NO_NODE, ["repair", &data, "--into", &path("repaired"), "--node-id=1"]).expect_code(0);
    for copy in ["restored", "repaired"] {
        let node = Node::start(Path::new(&path(copy)));
        content.assert_is(&node.client(), "long").await;
        node.terminate().expect_code(0);
    }
}

fn start_with_short_parts(dir: &Path) -> Launch {
    Launch::new(dir).setting("limits.value_bytes_max", "4KiB")
}

/// Catches: an upload that two writers mix; one that stays after an abort, a refusal, or a shorter content.
#[tokio::test(flavor = "multi_thread")]
async fn upload_has_one_writer_and_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_with_short_parts(dir.path()).start();
    let (client, content) = (node.client(), LongValue { seed: 1, bytes: 50_000 });
    let join = |upload| client.commit(Batch::new().put_upload(upload, Ttl::Never));
    let is_gone = |result: Result<u64, Error>| matches!(result, Err(Error::Failed(why)) if why.contains("no longer there"));

    let aborted = client.upload("aborted", content.stream()).await.unwrap();
    let shown = node.kvadmin(["-o", "json", "uploads"]).json_with_code(0);
    assert_eq!([&shown[0]["parts"], &shown[0]["bytes"]], [13, 50_000]);
    assert_eq!(
        node.kvadmin(["-o", "json", "uploads", "--abort", "--idle", "1h"]).expect_code(0).trim(),
        "[]"
    );
    node.kvadmin(["uploads", "--abort", "--yes"]).expect_code(0);
    assert!(is_gone(join(aborted).await));

    let shorter = LongValue { seed: 1, bytes: 10_000 };
    let taking_over = stream::once(async {
        client.put_stream("continued", shorter.stream()).await.map(|_| Bytes::new()).map_err(|_| "put")
    });
    assert!(is_gone(client.put_stream("continued", content.stream().chain(taking_over)).await));
    shorter.assert_is(&client, "continued").await;

    let changing =
        stream::once(async { client.put("refused", "first").await.map(|_| Bytes::new()).map_err(|_| "put") });
    let options = PutOptions::new().expect(Expect::Absent);
    let refused = client.put_stream_with("refused", content.stream().chain(changing), options).await;
    assert!(matches!(refused, Err(Error::Refused { .. })), "{refused:?}");

    node.kvadmin(["compact"]).expect_code(0);
    node.terminate().expect_code(0);
    let state = kv_manifest::dump_manifest(&kv_vfs::RealVfs, dir.path()).unwrap().state;
    let live_values: u64 = kv_lsm::gc::file_usage(&state).iter().map(|file| file.live_values).sum();
    assert_eq!(live_values, 4, "a list with three parts");
}

/// Catches: blocking calls that cut a value, or return its end after an error.
#[test]
fn blocking_client_writes_and_reads_with_readers() {
    use std::io::Read as _;
    let dir = tempfile::tempdir().unwrap();
    // Only for its address, which stays free during a restart.
    let cluster = Cluster::new(dir.path(), &programs().kvnode);
    let start = || Launch::new(&dir.path().join("data")).listen(&cluster.addresses[&1]).start();
    let node = start();
    let client = kv_client::blocking::Client::connect([&node.listen]).unwrap();
    let value = long(1).pieces(0..30 * MIB).collect::<Vec<_>>().concat();
    client.put_reader("key", &value[..], PutOptions::new().ttl(Duration::from_secs(600))).unwrap();
    let (mut reader, mut read) = (client.get_reader("key", 7..).unwrap().unwrap(), Vec::new());
    reader.read_to_end(&mut read).unwrap();
    assert!(read == value[7..] && reader.value.expires_at.is_some());
    let mut reader = client.get_reader("key", ..).unwrap().unwrap();
    client.put("key", "replaced").unwrap();
    node.kill();
    let node = start();
    for _ in 0..2 {
        assert!(reader.read_to_end(&mut read).unwrap_err().to_string().contains("replaced"));
    }
    node.terminate().expect_code(0);
}

/// Catches: a panic when the content of a blocking put comes from a blocking reader; parts that stay because a program has ended
/// right after it dropped its writer.
#[test]
fn blocking_client_copies_stages_and_seeks() {
    use std::io::{Seek as _, SeekFrom, Write as _};
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(&dir.path().join("data"));
    let connect = || kv_client::blocking::Client::connect([&node.listen]).unwrap();
    let client = connect();
    let value = long(1).pieces(0..13 * MIB).collect::<Vec<_>>().concat();
    let mut writer = client.begin_upload("staged", None);
    writer.write_all(&value).unwrap();
    client.commit(Batch::new().put_upload(writer.finish().unwrap(), Ttl::Never)).unwrap();
    let mut reader = client.get_reader("staged", 5..).unwrap().unwrap();
    assert_eq!(reader.seek(SeekFrom::Start(2)).unwrap(), 2);
    client.put_reader("copy", reader, PutOptions::new()).unwrap();
    assert!(client.get("copy").unwrap().unwrap().bytes == value[7..]);

    let mut dropped = connect().begin_upload("dropped", None);
    dropped.write_all(&value.repeat(3)).unwrap();
    drop(dropped);
    assert_eq!(client.wait(client.inner().uploads(Scan::all())), Ok(vec![]));
    node.terminate().expect_code(0);
}
