//! Names in a data directory: whatever the programs write there, no tool calls foreign.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use kv_lsm::{Db, Environment, Options, ScanRange};
use kv_manifest::names;
use kv_tests::{Launch, NO_NODE, Node, files, kvadmin};
use kv_tools::repair::{RepairOptions, repair};
use kv_vfs::{ManualClock, MemVfs, OpKind, SteppedExecutor};
use parking_lot::Mutex;
use serde_json::{Value, json};

/// Returns the names in the table "Files" of the format description.
fn documented_names() -> BTreeSet<&'static str> {
    let (_, section) = include_str!("../../../docs/dev/format/manifest.md").split_once("## Files").unwrap();
    let rows = section.trim_start().lines().take_while(|line| !line.is_empty());
    rows.flat_map(|row| row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2)).collect()
}

fn without_digits(name: &str) -> String {
    let name = if names::changes_start(name).is_some() { "CHANGES-" } else { name };
    name.replace(|character: char| character.is_ascii_digit(), "")
}

/// Panics unless both the code and the format description know the name.
#[track_caller]
fn assert_is_known(name: &str) {
    assert!(names::is_own(name), "`names` does not know {name}");
    let kind = without_digits(name.strip_suffix(names::TEMPORARY_SUFFIX).unwrap_or(name));
    let is_documented =
        documented_names().into_iter().any(|known| known == name || without_digits(known) == kind);
    assert!(is_documented, "docs/dev/format/manifest.md lacks {name}");
}

/// Catches: a name that the engine uses, even for a moment, and that `names` or the format description lacks.
#[test]
fn engine_writes_only_known_names() {
    let disk = MemVfs::new();
    // Recovery then copies the end of the log to a temporary file.
    disk.refuse_direct();
    let written = Arc::new(Mutex::new(BTreeSet::new()));
    let seen = written.clone();
    disk.before_each(move |pending| {
        let op = pending.op();
        let path = op.to.as_ref().unwrap_or(&op.path);
        let is_new_name = matches!(op.kind, OpKind::Create | OpKind::Rename | OpKind::Link);
        if is_new_name && path.parent() != Some(Path::new("/")) {
            seen.lock().insert(path.file_name().unwrap().to_str().unwrap().to_owned());
        }
    });
    let clock = Arc::new(ManualClock::default());
    let executor = Arc::new(SteppedExecutor::new(clock.clone()));
    let environment = Environment { vfs: Arc::new(disk), clock, executor };
    for _ in 0..2 {
        let mut options = Options { segment_bytes: 64 << 10..=64 << 10, ..Options::default() };
        options.compression.level = None;
        let db = Db::open_in(&environment, "/db", options).unwrap();
        for number in 0..100 {
            db.put(format!("key{}", number % 7), vec![1; 5_000]).unwrap();
        }
        db.compact_range(&ScanRange::default()).unwrap();
        db.gc_run().unwrap();
        db.put("last", "only in the log").unwrap();
    }
    repair(&environment, Path::new("/db"), Path::new("/repaired"), RepairOptions::default(), &|_| {})
        .unwrap();
    let written = written.lock();
    written.iter().for_each(|name| assert_is_known(name));
    for end in [".seg", ".seg.tmp", ".sst", ".free", "CURRENT.tmp", "FORK"] {
        assert!(written.iter().any(|name| name.ends_with(end)), "no {end} in {written:?}");
    }
}

/// Panics unless `manifest check`, `check` and `report` name exactly these entries of the directory as foreign.
fn assert_foreign(data: &Path, expected: &[&str]) {
    let out = tempfile::tempdir().unwrap();
    let page = out.path().join("report.html");
    let run = |args: &[&str]| {
        kvadmin(NO_NODE, [args, &["-o", "json", "--data-dir", data.to_str().unwrap()]].concat())
            .json_with_code(0)
    };
    let reported = run(&["report", "--out", page.to_str().unwrap()]);
    let page = String::from_utf8(files::read(&page)).unwrap();
    assert_eq!(page.contains("\"foreign\":"), !expected.is_empty(), "the disk map of the report");
    assert!(page.contains(&format!("\"foreign_files\":{}", json!(expected))));
    assert_eq!(reported["foreign"], json!(expected));
    assert_eq!(run(&["manifest", "check"])["foreign"], json!(expected));
    let checked = run(&["check"]);
    let notes = checked["notes"].as_array().unwrap().iter().filter_map(Value::as_str);
    let noted: Vec<&str> =
        notes.filter_map(|note| note.strip_suffix(": does not belong to this program")).collect();
    assert_eq!(noted, expected);
}

/// Catches: a file of kvnode or kvadmin that a tool calls foreign, such as `FORK`, without which a copy repeats revisions;
/// a foreign file that the report does not name.
#[test]
fn tools_agree_on_foreign_files() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let node = Node::start(&dir.path().join("data"));
    node.kvadmin(["put", "key", "value"]).expect_code(0);
    node.kvadmin(["checkpoint", &path("checkpoint")]).expect_code(0);
    node.kvadmin(["backup", "create", "--init", &path("backups")]).expect_code(0);
    node.terminate().expect_code(0);
    kvadmin(NO_NODE, ["restore", &path("backups"), "--data-dir", &path("restored")]).expect_code(0);
    kvadmin(NO_NODE, ["repair", &path("data"), "--into", &path("repaired")]).expect_code(0);
    for name in ["data", "checkpoint", "restored", "repaired"] {
        let data = dir.path().join(name);
        files::names(&data).iter().for_each(|name| assert_is_known(name));
        assert_foreign(&data, &[]);
    }
    documented_names().into_iter().for_each(assert_is_known);

    let copy = dir.path().join("checkpoint");
    files::write(&copy.join("FORK.bak"), b"foreign");
    files::write(&copy.join("00000099.sst/notes"), b"in a folder with the name of a table");
    assert_foreign(&copy, &["00000099.sst", "FORK.bak"]);
}

/// Catches: a new, empty store in what is left of a copy; a message that calls this rest foreign.
#[test]
fn mark_of_a_copy_without_its_data_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    files::write(&dir.path().join(names::FORK), b"7\n");
    let refused = Launch::new(dir.path()).run();
    assert!(refused.stderr.contains("holds FORK, but no CURRENT"), "{}", refused.stderr);
    let refused = Db::open(dir.path(), Options::default()).err().unwrap().to_string();
    assert!(refused.contains("FORK") && refused.contains("CURRENT"), "{refused}");
}
