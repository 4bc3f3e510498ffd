//! Records directories with the features that commit 9768bfed did not have. `record.sh` runs this file as it runs
//! [`super::record`], but only with commit 2bea7820 or a later one.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures::stream;
use kv_client::{Batch, Client, PutOptions, Ttl};
use kv_lsm::{ClockOffsets, Db, Options, ScanRange};
use kv_tests::{Launch, Node, files};
use kv_vfs::RealVfs;

use super::list::{Entry, List};
use super::record::{FORTY_YEARS, backup, pack, text};
use super::stores::{engine_options, read_db, with_small_files};

/// Length of the parts of the long values.
const PART_BYTES: usize = 4 << 10;
/// Number of parts that the unfinished upload has stored.
pub const UNFINISHED_PARTS: usize = 3;

/// Adds the setting with which short values are stored in parts.
pub fn with_short_parts(launch: Launch) -> Launch {
    with_small_files(launch).setting("limits.value_bytes_max", PART_BYTES)
}

/// Returns the content of which the unfinished upload has stored the start.
pub fn unfinished_content() -> Vec<u8> {
    text("unfinished", 5 * PART_BYTES + 7)
}

pub fn content(value: &[u8]) -> impl futures::Stream<Item = std::io::Result<kv_client::Bytes>> + use<> {
    stream::iter([Ok(value.to_vec().into())])
}

/// Adds a key to the list, with the revision and the expiry that the node reports.
async fn note(client: &Client, key: &str, value: &[u8], list: &mut List) {
    let found = client.get_stream(key).await.unwrap().unwrap();
    assert_eq!(found.value_bytes, value.len() as u64);
    list.put(key.as_bytes(), Entry::new(value, found.revision, found.expires_at));
}

/// Writes long values, replaces, touches and deletes some of them, and adds to counters. The keys end with `round`.
async fn write_long_values_and_counters(client: &Client, round: &str, ttl: Ttl, list: &mut List) {
    for name in ["whole", "replaced", "touched", "deleted"] {
        let key = format!("long/{name}/{round}");
        let mut value = text(&key, 4 * PART_BYTES);
        client.put_stream(&key, content(&value)).await.unwrap();
        match name {
            "replaced" => {
                value = text("second", 2 * PART_BYTES + 1);
                client.put_stream_with(&key, content(&value), PutOptions::new().ttl(ttl)).await.unwrap();
            }
            "touched" => _ = client.touch(&key, ttl).await.unwrap(),
            "deleted" => {
                client.delete(&key).await.unwrap();
                list.delete(key.as_bytes());
                continue;
            }
            _ => {}
        }
        note(client, &key, &value, list).await;
    }
    let counter = format!("counter/{round}");
    client.add(&counter, 50).await.unwrap();
    client.commit(Batch::new().add(&counter, -57)).await.unwrap();
    note(client, &counter, b"-7", list).await;
}

/// Records a killed node with long values and counters in a table and in the log, and with an unfinished upload.
async fn uploads(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let (data, mut list) = (dir.path().join("data"), List::default());
    let launch = with_short_parts(Launch::new(&data)).setting("engine.memtable_flush_bytes", "1MiB");
    let node = launch.start();
    let client = node.client();
    write_long_values_and_counters(&client, "table", Ttl::Never, &mut list).await;
    let start = content(&unfinished_content()[..UNFINISHED_PARTS * PART_BYTES]);
    let _never_joined = client.upload("unfinished", start).await.unwrap();
    client.admin().flush().await.unwrap();
    // After 10 s, another writer continues the upload without a wait.
    // `record.sh` builds this file in an old commit, which has no `wait`.
    let began = std::time::Instant::now();
    while client.uploads(kv_client::Scan::all()).await.unwrap()[0].idle_seconds < 12 {
        assert!(began.elapsed() < Duration::from_secs(120), "the upload does not become idle");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    write_long_values_and_counters(&client, "log", Ttl::Never, &mut list).await;
    node.kill();
    // An upload expires within 30 days. With this offset, log time continues at the last entry, whatever the date is.
    let wall_offset_ms = 2 * FORTY_YEARS.as_millis() as i64;
    ClockOffsets { wall_offset_ms, ..ClockOffsets::default() }.write(&RealVfs, &data).unwrap();
    pack(out, "uploads", dir.path(), &list);
}

/// Returns the number of cold files of a node.
pub fn cold_files(node: &Node) -> u64 {
    node.kvadmin(["-o", "json", "cold", "status"]).json_with_code(0)["files"].as_u64().unwrap()
}

/// Records a stopped node with cold files, its object storage, and a backup of it.
async fn cold(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let (objects, mut list) = (dir.path().join("objects"), List::default());
    files::make_dir(&objects, 0o700);
    let node = with_short_parts(Launch::new(&dir.path().join("data")))
        .setting("engine.compression", false)
        .setting("cold.url", objects.display())
        .setting("cold.disk_percent", 0)
        .setting("cold.age_ms", 0)
        .setting("cold.value_bytes_min", "1KiB")
        .start();
    let client = node.client();
    for round in ["first", "second"] {
        for number in 0..24 {
            let key = format!("photos/{round}/{number:02}");
            let value = text(&key, 3_000 + number);
            client.put(&key, value.clone()).await.unwrap();
            note(&client, &key, &value, &mut list).await;
        }
        write_long_values_and_counters(&client, round, FORTY_YEARS.into(), &mut list).await;
    }
    client.admin().flush().await.unwrap();
    let begun = Instant::now();
    while cold_files(&node) < 4 {
        assert!(begun.elapsed() < Duration::from_secs(60), "too few files have moved");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    backup(out, "cold_backup", &node, &List::default());
    node.terminate().expect_code(0);
    pack(out, "cold", dir.path(), &list);
}

/// Returns the keys of a database, and those of its key spaces as `NAME:KEY`.
pub fn read_key_spaces(db: &Db) -> List {
    let mut list = read_db(db);
    for name in db.keyspaces() {
        list.extend(&format!("{name}:"), read_db(&db.keyspace(&name).unwrap()));
    }
    list
}

/// Records a [`Db`] with key spaces that were filled, cleared and dropped: before a flush, and after it.
fn key_spaces(out: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { part_bytes: PART_BYTES as u64, memtable_bytes_max: 1 << 20, ..engine_options() };
    let db = Db::open(dir.path().join("data"), options).unwrap();
    for round in ["table", "log"] {
        let [kept, cleared, dropped] =
            ["kept", "cleared", "dropped"].map(|name| db.keyspace(format!("{name}-{round}")).unwrap());
        let fill = |space: &Db| {
            space.put(round, text(round, 2_000)).unwrap();
            space.put_from(format!("long/{round}"), &text(round, 3 * PART_BYTES + 1)[..]).unwrap();
            space.put_with_ttl(format!("session/{round}"), "ann", FORTY_YEARS).unwrap();
            space.add("counter", -7).unwrap();
        };
        fill(&cleared);
        fill(&dropped);
        cleared.clear().unwrap();
        assert!(db.drop_keyspace(dropped.name()).unwrap());
        cleared.put("after", "1").unwrap();
        fill(&kept);
        fill(&db);
        if round == "table" {
            db.compact_range(&ScanRange::default()).unwrap();
        }
    }
    let list = read_key_spaces(&db);
    // Dropped, not closed: the end of the log is in no table.
    drop(db);
    pack(out, "key_spaces", dir.path(), &list);
}

/// Not a test: writes the directories anew.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "records the directories: see record.sh"]
async fn record() {
    let out =
        PathBuf::from(std::env::var_os("KV_RECORD").expect("KV_RECORD names the directory to write into"));
    files::make_dir(&out, 0o700);
    key_spaces(&out);
    cold(&out).await;
    uploads(&out).await;
}
