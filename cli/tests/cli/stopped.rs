//! `ls`, `get`, `du` and `export` on the directory of an embedded store, intact and damaged.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kv_lsm::{Db, Options};
use kv_testkit::damage::{flip, linked_copy, listing, truncate};
use serde_json::json;
use tempfile::TempDir;

use crate::run::{Run, finish, unused_address, without_node};

const SHORT_KEYS: usize = 600;
const LARGE_KEYS: usize = 40;

fn run(dir: &Path, line: &str) -> Run {
    without_node(line.split(' ').chain(["--data-dir", dir.to_str().unwrap()]))
}

fn open(dir: &Path) -> Db {
    let idle_after = Duration::from_secs(3600);
    Db::open(dir, Options { segment_bytes: 64 << 10..=64 << 10, idle_after, ..Options::default() }).unwrap()
}

/// Returns bytes that cannot be compressed.
fn noise(key: &str, length: usize) -> Vec<u8> {
    (0..length).map(|at| xxhash_rust::xxh3::xxh3_64_with_seed(key.as_bytes(), at as u64) as u8).collect()
}

fn value_of(key: &str) -> Vec<u8> {
    noise(key, if key.starts_with("large/") { 5_000 } else { 100 })
}

/// Returns a store with one table for `large/`, and a later one for `short/`.
fn filled() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let db = open(dir.path());
    for (prefix, count) in [("large", LARGE_KEYS), ("short", SHORT_KEYS)] {
        for key in (0..count).map(|number| format!("{prefix}/{number:03}")) {
            db.put(&key, value_of(&key)).unwrap();
        }
        db.store().flush().unwrap();
    }
    db.close().unwrap();
    dir
}

fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = listing(dir).into_iter().map(|(path, ..)| path);
    paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

fn lines(text: &str) -> BTreeSet<String> {
    text.lines().map(String::from).collect()
}

/// Exports a damaged store. Checks each file, and returns the keys and standard error.
fn export(dir: &Path) -> (BTreeSet<String>, String) {
    let target = tempfile::tempdir().unwrap();
    let before = listing(dir);
    let exported = run(dir, &format!("export {}", target.path().display()));
    assert_eq!(exported.code, 6, "{}", exported.stderr);
    assert_eq!(listing(dir), before);
    let folders = listing(target.path()).into_iter().flat_map(|(folder, ..)| listing(&folder));
    let verify = |(path, ..): (PathBuf, _, _)| {
        let key = path.strip_prefix(target.path()).unwrap().to_str().unwrap().to_owned();
        assert!(std::fs::read(&path).unwrap() == value_of(&key), "{key}");
        key
    };
    (folders.map(verify).collect(), exported.stderr)
}

/// Catches: a list that ends at a damaged value; a skipped key without a name; exit code 6 for the damage of other keys.
#[test]
fn lost_values_are_named_and_all_others_are_read() {
    let dir = filled();
    let segments = files(dir.path(), "seg");
    std::fs::remove_file(&segments[0]).unwrap();
    flip(&segments[1], 10_000);

    let (saved, errors) = export(dir.path());
    let all = lines(&run(dir.path(), "ls --plain").stdout(0));
    assert_eq!(all.len(), SHORT_KEYS + LARGE_KEYS);
    let lost = Vec::from_iter(all.difference(&saved));
    assert!((2..=LARGE_KEYS / 2).contains(&lost.len()), "{lost:?}");
    let listed = run(dir.path(), "ls");
    for key in &all {
        let named = [&errors, &listed.stderr].map(|text| text.contains(&format!("{key}: ")));
        assert_eq!(named, [lost.contains(&key); 2], "{key}");
    }
    assert_eq!(listed.stdout(6).lines().count(), all.len() + 1);
    let missing = segments[0].file_name().unwrap().to_str().unwrap();
    assert!(run(dir.path(), "get large/000").failure(6).contains(missing));
    assert_eq!(run(dir.path(), "get large/039").bytes(0), value_of("large/039"));
}

/// Catches: a `find` that reads only the list of the parts.
#[test]
fn find_verifies_each_part_of_a_long_value() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options { part_bytes: 64 << 10, ..Options::default() }).unwrap();
    db.put_from("long", &noise("long", 200_000)[..]).unwrap();
    db.close().unwrap();
    let found = run(dir.path(), "find long -o json").json(0);
    let part = &found["part_list"][1];
    flip(&dir.path().join(part["file"].as_str().unwrap()), part["offset"].as_u64().unwrap() + 1_000);
    let damaged = run(dir.path(), "find long -o json");
    assert!(damaged.stderr.contains(&format!("damaged: {}", part["file"].as_str().unwrap())), "{damaged:?}");
    assert_eq!(damaged.json(6), found);
}

/// Catches: a scan that ends at a damaged block, in either direction; an interval that lacks a lost key; a lost key that counts
/// as missing.
#[test]
fn scans_go_on_behind_a_lost_block_or_table() {
    let original = filled();
    let all = lines(&run(original.path(), "ls --plain").stdout(0));
    for (damage, lost_keys) in [("first", 1..100), ("flip", 1..100), ("cut", 200..450), ("remove", 600..601)]
    {
        let dir = linked_copy(original.path());
        let table = files(dir.path(), "sst").pop().unwrap();
        match damage {
            "first" => flip(&table, 100),
            "flip" => flip(&table, 30_000),
            "cut" => truncate(&table, 30_000),
            _ => std::fs::remove_file(&table).unwrap(),
        }
        let (saved, errors) = export(dir.path());
        let lost = Vec::from_iter(all.difference(&saved));
        assert!(lost_keys.contains(&lost.len()), "{damage}: {}", lost.len());
        let quoted = Vec::from_iter(errors.split('\''));
        assert!(lost.iter().all(|key| (quoted[1]..=quoted[3]).contains(&key.as_str())), "{damage}: {errors}");
        for line in ["ls --plain", "ls --plain --reverse"] {
            assert_eq!(lines(&run(dir.path(), line).stdout(6)), saved, "{damage}: {line}");
        }
        assert_eq!(run(dir.path(), "du -o json").json(6)["total"]["keys"], saved.len(), "{damage}");
        run(dir.path(), &format!("get {}", lost[0])).failure(6);
        assert_eq!(run(dir.path(), "ls large/ --count").stdout(0), "40\n", "{damage}");
    }
}

/// Catches: the last write of an embedded store that is left out; an earlier state that passes for the present one.
#[test]
fn unflushed_writes_are_read_up_to_a_lost_one() {
    let home = tempfile::tempdir().unwrap();
    let db = open(home.path());
    for key in (0..LARGE_KEYS).map(|number| format!("large/{number:03}")) {
        db.put(&key, value_of(&key)).unwrap();
    }
    let crashed = tempfile::tempdir().unwrap();
    for (path, ..) in listing(home.path()) {
        std::fs::copy(&path, crashed.path().join(path.file_name().unwrap())).unwrap();
    }
    assert_eq!(run(crashed.path(), "ls --count").stdout(0), "40\n");

    std::fs::remove_file(&files(crashed.path(), "seg")[1]).unwrap();
    let (saved, errors) = export(crashed.path());
    assert!(saved.contains("large/000") && errors.contains("any key may be missing or outdated"), "{errors}");
    run(crashed.path(), "get large/039").failure(6);
}

/// Catches: keys that are lost or repeated between two pages; keys of a dropped key space.
#[test]
fn pages_and_key_spaces_are_complete() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options::default()).unwrap();
    let keys = Vec::from_iter((0..10_001).map(|number| format!("{number:05}")));
    db.commit(keys.iter().fold(kv_lsm::Batch::new(), |batch, key| batch.put(key, "v"))).unwrap();
    for name in ["kept", "dropped"] {
        db.keyspace(name).unwrap().put("key", name).unwrap();
    }
    db.drop_keyspace("dropped").unwrap();
    db.close().unwrap();

    let in_space = r"\x00kv/space/\x00\x00\x00\x01key";
    let mut expected = Vec::from_iter([in_space].into_iter().chain(keys.iter().map(String::as_str)));
    for line in ["ls --plain", "ls --plain --folders --prefix 0", "ls --plain --reverse"] {
        if line.ends_with("reverse") {
            expected.reverse();
        }
        let wanted = expected.iter().copied().filter(|key| !line.ends_with('0') || key.starts_with('0'));
        assert!(run(dir.path(), line).stdout(0).lines().eq(wanted), "{line}");
    }
    let got = run(dir.path(), &format!("get {in_space}"));
    assert!(got.stderr.contains("key space kept"), "{}", got.stderr);
    assert_eq!(got.stdout(0), "kept");
}

#[test]
fn histogram_has_powers_of_two_and_the_threshold() {
    let dir = filled();
    let row = |from: u64, count: u64, bytes: u64| json!({ "from_bytes": from, "to_bytes": 2 * from, "count": count, "bytes": count * bytes });
    let expected = json!({
        "separate_values_from_bytes": 1024,
        "values": [row(64, 600, 100), row(4096, 40, 5_000)],
        "keys": [row(8, 640, 9)],
    });
    assert_eq!(run(dir.path(), "du --histogram -o json").json(0), expected);
    let text = run(dir.path(), "du --histogram").stdout(0);
    assert!(text.lines().nth(2).unwrap().contains("--- 1 KiB"), "{text}");
}

/// Catches: a command in the container of a node that reads its files instead of asking it; a new file in the directory.
#[test]
fn only_the_flag_reads_a_directory_and_nothing_is_written_there() {
    let dir = filled();
    let mut command = Command::new(env!("CARGO_BIN_EXE_kvadmin"));
    command.env("KVNODE_DATA_DIR", dir.path()).args([
        "ls",
        "--timeout=100ms",
        "--endpoints",
        unused_address(),
    ]);
    finish(&mut command, b"").failure(7);

    let before = listing(dir.path());
    let inside = dir.path().join("new");
    for line in [format!("get large/000 --out {}", inside.display()), format!("export {}", inside.display())]
    {
        assert!(run(dir.path(), &line).failure(1).contains("choose a directory outside"));
    }
    assert!(run(dir.path(), "du --group 1").failure(2).contains("leave out --group"));
    assert_eq!(without_node(["ls", "--cold", "/tmp"]).code, 2);
    assert_eq!(listing(dir.path()), before);
}
