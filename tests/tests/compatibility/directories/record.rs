//! Records the data directories that the tests of [`super`] open. `record.sh` runs this file, with `list.rs` and
//! `stores.rs`, with the programs and the test harness of an earlier commit. So these files use only functions that
//! this harness has, too.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use kv_client::Client;
use kv_lsm::{Db, Durability, ScanRange, WriteBatch};
use kv_tests::{IDS, Launch, Node, files, programs};

use super::list::{Entry, List};
use super::stores::{cluster, engine_options, read_db, read_node, with_small_files};

const MINUTES: Duration = Duration::from_secs(600);
pub const FORTY_YEARS: Duration = Duration::from_secs(40 * 365 * 86_400);

/// A write, with key, value and time to live.
enum Step {
    Put(Vec<u8>, Vec<u8>),
    PutFor(Vec<u8>, Vec<u8>, Duration),
    Delete(Vec<u8>),
}

use Step::{Delete, Put, PutFor};

/// Text that compresses well.
pub fn text(key: &str, bytes: usize) -> Vec<u8> {
    key.bytes().chain(*b" ").cycle().take(bytes).collect()
}

/// Bytes that do not compress.
fn noise(mut state: u64, bytes: usize) -> Vec<u8> {
    let next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(bytes).collect()
}

fn put(key: String, bytes: usize) -> Step {
    let value = text(&key, bytes);
    Put(key.into(), value)
}

/// Returns writes of values that go to segments and to tables. Overwrites and deletes many of them. Some
/// values have a time to live, and some keys are below the prefix that was reserved later.
fn first_writes() -> Vec<Step> {
    // `add` makes the second value of a key differ from the first one.
    let photos = |add: usize| (0..24).map(move |n| put(format!("photos/{n:02}"), 3_000 + 400 * n + add));
    let mut steps: Vec<Step> = photos(0).collect();
    steps.extend((0..30).map(|n| put(format!("names/{n:02}"), 30 * n)));
    steps.extend(photos(1).enumerate().filter(|(n, _)| n % 3 != 0).map(|(_, step)| step));
    steps.extend((0..24).filter(|n| n % 5 == 4).map(|n| Delete(format!("photos/{n:02}").into())));
    steps.extend((0..30).filter(|n| n % 7 == 6).map(|n| Delete(format!("names/{n:02}").into())));
    steps.push(Put(b"\0kv/".into(), text("prefix", 20)));
    steps.push(Put(b"\0kv/short".into(), text("short", 20)));
    steps.push(Put(b"\0kv/long".into(), text("long", 5_000)));
    steps.push(Put(b"\0kv/deleted".into(), text("deleted", 20)));
    steps.push(Delete(b"\0kv/deleted".into()));
    for (name, time) in [("minutes", MINUTES), ("years", FORTY_YEARS)] {
        steps.push(PutFor(format!("sessions/short/{name}").into(), text(name, 20), time));
        steps.push(PutFor(format!("sessions/long/{name}").into(), text(name, 4_000), time));
    }
    steps
}

/// Returns writes that go to a second table.
fn second_writes() -> Vec<Step> {
    let notes = (0..8).map(|n| put(format!("notes/{n}"), 1_500 + 300 * n));
    notes.chain((0..6).map(|n| Put(format!("noise/{n}").into(), noise(n, 1_100 + 10 * n as usize)))).collect()
}

/// Returns writes that stay in the log, and are in no table.
fn last_writes() -> Vec<Step> {
    let mut steps = vec![put("photos/00".into(), 2_000)];
    steps.push(Delete(b"names/00".into()));
    steps.push(Delete(b"photos/01".into()));
    steps.push(Put(b"\0kv/last".into(), text("last", 2_000)));
    steps.push(PutFor(b"sessions/last/minutes".into(), text("last", 20), MINUTES));
    steps.push(PutFor(b"sessions/last/years".into(), text("last", 20), FORTY_YEARS));
    steps
}

/// Makes the writes through a node, and adds their results to `list`.
async fn write(client: &Client, steps: Vec<Step>, list: &mut List) {
    for step in steps {
        let (key, value, revision) = match step {
            // Only commit 2e300d3 accepts these keys.
            Put(key, value) if key.starts_with(b"\0kv/") => {
                let Ok(revision) = client.put(key.clone(), value.clone()).await else { continue };
                (key, value, revision)
            }
            Put(key, value) => {
                let revision = client.put(key.clone(), value.clone()).await.unwrap();
                (key, value, revision)
            }
            PutFor(key, value, time) => {
                let revision = client.put_with_ttl(key.clone(), value.clone(), time).await.unwrap();
                (key, value, revision)
            }
            Delete(key) => {
                client.delete(key.clone()).await.unwrap();
                list.delete(&key);
                continue;
            }
        };
        let expires_at = client.get(key.clone()).await.unwrap().unwrap().expires_at;
        list.put(&key, Entry::new(&value, revision, expires_at));
    }
}

/// Runs GC on a node until it has moved values.
async fn collect(client: &Client, node: &str) {
    let admin = client.admin().on(node);
    admin.flush().await.unwrap();
    let (first_key, end) = ("".into(), None);
    admin.compact(first_key, end).await.unwrap();
    let begun = Instant::now();
    // GC can move a value only after its log entry is purged, which takes a moment.
    while !moved(client, node).await {
        assert!(begun.elapsed() < Duration::from_secs(60), "{node} has moved no values");
        admin.gc_run().await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn moved(client: &Client, node: &str) -> bool {
    client.admin().on(node).segments().await.unwrap().iter().any(|segment| segment.moved)
}

async fn one_node(out: &Path, name: &str, clean: bool) {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let mut list = List::default();

    // Only this first run does not compress, so the directory has compressed and uncompressed values.
    let node = with_small_files(Launch::new(&data)).setting("engine.compression", false).start();
    write(&node.client(), first_writes(), &mut list).await;
    collect(&node.client(), &node.listen).await;
    let ended = node.terminate();
    assert_eq!(ended.code, Some(0), "{}", ended.stderr);

    let node = with_small_files(Launch::new(&data)).start();
    write(&node.client(), second_writes(), &mut list).await;
    node.client().admin().flush().await.unwrap();
    write(&node.client(), last_writes(), &mut list).await;
    // At time 0, no key has expired.
    read_node(&node.client()).await.assert_is(&list.at(0), "before the end");
    assert!(moved(&node.client(), &node.listen).await);
    if clean {
        backup(out, "backup", &node, &list);
    }
    let ended = if clean { node.terminate() } else { node.kill() };
    assert_eq!(ended.code, clean.then_some(0));
    pack(out, name, dir.path(), &list);
}

/// Records a backup of this node.
pub fn backup(out: &Path, name: &str, node: &Node, list: &List) {
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("backups");
    files::make_dir(&target, 0o700);
    // Commit 2e300d3 has no backups.
    if node.kvadmin(["backup", "create", target.to_str().unwrap()]).code == Some(0) {
        pack(out, name, dir.path(), list);
    }
}

/// Records a node with a user, and with a long value that is stored in parts.
fn users(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    files::write(&dir.path().join("long"), &text("long", 20_000));
    let launch = with_small_files(Launch::new(&dir.path().join("data")));
    let node = launch.setting("limits.value_bytes_max", "4KiB").start();
    let add = ["user", "add", "ann", "--role", "write", "--prefix", "files/", "--out", &path("token")];
    // Commit 2e300d3 has neither users nor values in parts.
    if node.kvadmin(add).code == Some(0) {
        assert_eq!(node.kvadmin(["put", "files/long", "--file", &path("long")]).code, Some(0));
        assert_eq!(node.terminate().code, Some(0));
        pack(out, "users", dir.path(), &List::default());
    }
}

async fn three_nodes(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let mut list = List::default();
    let mut nodes = cluster(dir.path()).setting("engine.compression", false).start();
    let client = nodes.client();
    write(&client, first_writes(), &mut list).await;
    for id in IDS {
        collect(&client, &nodes.addresses[&id]).await;
    }
    nodes.terminate();
    let mut nodes = cluster(dir.path()).start();
    write(&client, second_writes(), &mut list).await;
    for address in nodes.addresses.values() {
        client.admin().on(address).flush().await.unwrap();
    }
    // Begins another term, and leaves node 3 without the end of the log.
    client.admin().transfer_leader(if nodes.leader().await == 1 { 2 } else { 1 }).await.unwrap();
    nodes.kill(3);
    write(&client, last_writes(), &mut list).await;
    read_node(&client).await.assert_is(&list.at(0), "before the end");
    nodes.terminate();
    pack(out, "cluster", dir.path(), &list);
}

fn embedded(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let mut list = List::default();
    for (round, steps) in [first_writes(), second_writes(), last_writes()].into_iter().enumerate() {
        let mut options = engine_options();
        if round == 0 {
            options.compression.level = None;
        }
        let db = Db::open(&data, options).unwrap();
        for step in steps {
            let (key, value, revision) = match step {
                Put(key, value) if key.starts_with(b"\0kv/") => {
                    let Ok(revision) = db.put(&key, value.clone()) else { continue };
                    (key, value, revision)
                }
                Put(key, value) => {
                    let revision = db.put(&key, value.clone()).unwrap();
                    (key, value, revision)
                }
                PutFor(key, value, time) => {
                    let revision = db.put_with_ttl(&key, value.clone(), time).unwrap();
                    (key, value, revision)
                }
                Delete(key) => {
                    db.delete(&key).unwrap();
                    list.delete(&key);
                    continue;
                }
            };
            let expires_at = db.get(&key).unwrap().unwrap().expires.time().map(u64::from);
            list.put(&key, Entry::new(&value, revision, expires_at));
        }
        if round == 0 {
            db.compact_range(&ScanRange::default()).unwrap();
            let begun = Instant::now();
            while db.gc_run().unwrap().is_empty() {
                assert!(begun.elapsed() < Duration::from_secs(60), "nothing was collected");
            }
        } else if round == 1 {
            db.flush().unwrap();
        } else {
            let mut batch = WriteBatch::default();
            batch.put(b"batched", "1").delete(b"notes/0").durability(Durability::Batched);
            let kv_lsm::WriteOutcome::Done { revision } = db.write(batch).unwrap() else { panic!("refused") };
            db.sync().unwrap();
            list.put(b"batched", Entry::new(b"1", revision, None));
            list.delete(b"notes/0");
        }
        assert!(db.segments().unwrap().iter().any(|segment| segment.moved), "no values were moved");
        read_db(&db).assert_is(&list.at(0), "before the end");
        // Dropped, not closed: the end of the log is in no table.
    }
    pack(out, "embedded", dir.path(), &list);
}

/// Packs the contents of a directory, and writes the list beside the archive.
pub fn pack(out: &Path, name: &str, dir: &Path, list: &List) {
    let packed = out.join(format!("{name}.tar.gz"));
    // The file RESERVE is large and empty.
    let options = [
        "--sparse",
        "--sort=name",
        "--mtime=@0",
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        "-I",
        "gzip -9n",
    ];
    let status =
        Command::new("tar").args(options).arg("-C").arg(dir).arg("-cf").arg(&packed).arg(".").status();
    assert!(status.unwrap().success());
    if *list != List::default() {
        files::write(&out.join(format!("{name}.txt")), list.to_string().as_bytes());
    }
}

/// Not a test: writes the directories anew.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "records the directories: see record.sh"]
async fn record() {
    let out =
        PathBuf::from(std::env::var_os("KV_RECORD").expect("KV_RECORD names the directory to write into"));
    files::make_dir(&out, 0o700);
    let _ = programs();
    for (name, clean) in [("closed", true), ("killed", false)] {
        one_node(&out, name, clean).await;
    }
    three_nodes(&out).await;
    embedded(&out);
    users(&out);
}
