//! Tests of `manifest`, `vlog`, `sst`, `check` and `repair`, on data directories created by the embedded
//! engine.
//! `stdout(0)`, `json(0)` and `failure(1)` also check the exit code, which is their argument.

use std::path::Path;

use kv_lsm::{Db, Options};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::run::{Run, without_node};

/// Runs a command on a data directory.
fn run_at(dir: &Path, line: &str) -> Run {
    let dir = dir.to_str().unwrap();
    without_node(line.split_whitespace().chain(["--data-dir", dir]))
}

fn bytes_at(dir: &Path, line: &str) -> Vec<u8> {
    run_at(dir, line).bytes(0)
}

fn json_at(dir: &Path, line: &str, code: i32) -> Value {
    run_at(dir, &format!("-o json {line}")).json(code)
}

/// Returns a value that is stored in a segment, not in a table.
fn large_value() -> Vec<u8> {
    (0..4000u32).map(|n| (n * n / 8) as u8).collect()
}

/// Writes 40 small and 40 large values, and deletes one key: 81 log entries, and 79 keys in the end. The
/// first key is `k\0`, which JSON shows in base64: `awA=`.
fn fill(dir: &Path) -> Db {
    // An idle store would flush and compact while a test reads its files.
    let idle_after = std::time::Duration::from_secs(3600);
    let options = Options { segment_bytes: 64 << 10..=64 << 10, idle_after, ..Options::default() };
    let db = Db::open(dir, options).unwrap();
    for n in 0..40u8 {
        db.put(&[b'k', n], vec![n; 3]).unwrap();
        db.put(format!("key{n:02}").as_bytes(), large_value()).unwrap();
    }
    db.delete(b"key07").unwrap();
    db.store().flush().unwrap();
    db
}

/// Returns a data directory with the content of [`fill`]. No process has it open.
fn filled_directory() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    fill(dir.path()).close().unwrap();
    dir
}

/// Flips a bit at `offset` in the first file whose name ends with `suffix`. Returns the name of the file.
fn damage(dir: &Path, suffix: &str, offset: usize) -> String {
    let mut files: Vec<_> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let file = files.into_iter().find(|file| file.to_str().unwrap().ends_with(suffix)).unwrap();
    let mut bytes = std::fs::read(&file).unwrap();
    *bytes.get_mut(offset).unwrap() ^= 1;
    std::fs::write(&file, bytes).unwrap();
    file.file_name().unwrap().to_str().unwrap().to_owned()
}

/// Catches: a lock file that `check` creates in a backup. If root runs the check, the service cannot open this
/// file later.
#[test]
fn checking_and_repairing_a_backup_adds_no_files_to_it() {
    let dir = filled_directory();
    std::fs::remove_file(dir.path().join("LOCK")).unwrap();
    let file_count = || std::fs::read_dir(dir.path()).unwrap().count();
    let before = file_count();
    run_at(dir.path(), "check").bytes(0);
    let (from, into) = (dir.path().to_str().unwrap(), tempfile::tempdir().unwrap());
    let into = into.path().join("repaired");
    without_node(["repair", from, "--into", into.to_str().unwrap()]).bytes(0);
    assert_eq!(file_count(), before);
}

/// Catches: a command that takes its directory only with `--data-dir`, or only without it.
#[test]
fn directory_needs_no_flag() {
    let dir = filled_directory();
    let path = dir.path().to_str().unwrap();
    let id = json_at(dir.path(), "sst list", 0)["tables"][0]["id"].as_u64().unwrap();
    let of_manifest = ["manifest inspect", "manifest check", "manifest history", "manifest at 2"];
    let of_log = ["vlog list", "vlog verify", "vlog inspect 1", "vlog gc plan", "vlog gc explain 1"];
    let others = ["check", "find key01", "recover collect", "sst list", &format!("sst inspect {id}")];
    for line in [&of_manifest[..], &of_log, &others].concat() {
        assert_eq!(
            without_node(line.split(' ').chain([path])).bytes(0),
            bytes_at(dir.path(), line),
            "{line}"
        );
    }
    let table = without_node(["sst", "inspect", &format!("{path}/{id:08}.sst")]).bytes(0);
    assert_eq!(table, bytes_at(dir.path(), &format!("sst inspect {id}")));
    let home = tempfile::tempdir().unwrap();
    run_at(dir.path(), &format!("repair --into {}/new", home.path().display())).bytes(0);
}

#[test]
fn an_intact_directory_passes_all_checks_and_is_shown() {
    let dir = filled_directory();
    let report = json_at(dir.path(), "check", 0);
    assert_eq!((&report["keys"], &report["problems"]), (&json!(79), &json!([])));
    assert_eq!((&report["applied"], &report["applied_term"]), (&json!(81), &json!(1)));
    assert_eq!(report["content_hash"].as_str().unwrap().len(), 32);
    let text = run_at(dir.path(), "check").stdout(0);
    assert!(text.contains("79 keys") && text.ends_with("no damage\n"), "{text}");
    assert_eq!(json_at(dir.path(), "check", 0), report, "the checks have changed the directory");

    let manifest = json_at(dir.path(), "manifest inspect --changes", 0);
    assert_eq!(manifest["flushed"], json!({ "term": 1, "index": 81 }));
    assert_eq!(manifest["tables"][0]["smallest"], "awA=");
    assert!(manifest["segments"][0]["sealed"]["end"].is_u64());
    assert_eq!(manifest["changes"][0]["edits"][0]["edit"], "Identity");
    assert!(run_at(dir.path(), "manifest inspect --changes").stdout(0).contains("  flush  "));
    assert!(json_at(dir.path(), "manifest inspect", 0).get("changes").is_none());
    let text = run_at(dir.path(), "manifest inspect").stdout(0);
    let options = "base_bytes = 268435456  comparator = bytewise  level_multiplier = 10  levels = 7";
    assert!(text.contains(options), "{text}");
    assert_eq!(manifest["identity"]["options"]["level_multiplier"], "10");
    assert_eq!(json_at(dir.path(), "manifest check", 0)["problems"], json!([]));
    assert!(run_at(dir.path(), "manifest check").stdout(0).ends_with(" 0 problems\n"));

    let (id, segment) = (&manifest["tables"][0]["id"], &manifest["segments"][0]["segment"]);
    assert_eq!(json_at(dir.path(), "sst list", 0)["tables"], manifest["tables"]);
    let table = json_at(dir.path(), &format!("sst inspect {id} --keys --limit 3"), 0);
    assert_eq!(
        (&table["refs"], table["versions"].as_array().unwrap().len()),
        (&manifest["tables"][0]["refs"], 3)
    );
    assert_eq!(
        (&table["versions"][0]["key"], &table["versions"][0]["kind"]),
        (&json!("awA="), &json!("inline"))
    );
    assert!(run_at(dir.path(), &format!("sst inspect {id} --keys")).stdout(0).contains("key07"));

    let list = json_at(dir.path(), "vlog list", 0);
    assert_eq!((&list["segments"][0]["segment"], &list["segments"][0]["sealed"]), (segment, &json!(true)));
    let verified = json_at(dir.path(), "vlog verify", 0);
    assert_eq!((&verified["damages"], &verified["records"]), (&json!([]), &report["records"]));
    let inspected = json_at(dir.path(), &format!("vlog inspect {segment}"), 0);
    assert_eq!(inspected["end"], manifest["segments"][0]["sealed"]["end"]);
    let records =
        inspected["groups"].as_array().unwrap().iter().flat_map(|g| g["records"].as_array().unwrap());
    let first = records.clone().find(|record| record["kind"] == "entry").unwrap();
    assert_eq!((&first["ops"][0]["key"], &first["ops"][0]["kind"]), (&json!("awA="), &json!("put")));
    let limited = json_at(dir.path(), &format!("vlog inspect {segment} --limit 2"), 0);
    assert!(records.count() > 2 && limited["end"].is_null());
    assert!(run_at(dir.path(), &format!("vlog inspect {segment}")).stdout(0).contains(r"k\x00"));
}

#[test]
fn manifest_and_check_know_key_spaces() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options::default()).unwrap();
    let users = db.keyspace("users").unwrap();
    users.put("cleared", "").unwrap();
    users.clear().unwrap();
    users.put("ann", "").unwrap();
    drop(users);
    db.close().unwrap();
    let manifest = json_at(dir.path(), "manifest inspect", 0);
    assert_eq!(manifest["key_spaces"], json!([{ "name": "users", "number": 2 }]));
    assert!(run_at(dir.path(), "manifest inspect").stdout(0).contains(r#"key space "users": number 2"#));
    assert!(run_at(dir.path(), "manifest history").stdout(0).contains("drop key space 1"));
    assert_eq!(json_at(dir.path(), "check", 0)["keys"], 1);
}

/// Catches: a `find` that names a refused put in the log, or the record of an older version.
#[test]
fn find_names_the_record_of_the_current_value() {
    let dir = tempfile::tempdir().unwrap();
    let db = fill(dir.path());
    // GC must not move a value between `find` and its dump.
    db.gc_pause();
    for n in 0..30 {
        db.put(format!("key{n:02}").as_bytes(), vec![n; 2000]).unwrap();
    }
    db.store().flush().unwrap();
    db.compare_and_set("key35", kv_lsm::Expect::Absent, "refused").unwrap_err();
    db.put(b"key36", vec![36; 3000]).unwrap();
    db.put(b"key37", "short").unwrap();
    // `find` ignores the last write in the log, because only a later write would show that it is committed.
    db.put(b"last", "").unwrap();
    let mut in_log = 0;
    for n in 0..40 {
        let key = format!("key{n:02}");
        let value = db.get(key.as_bytes()).unwrap().unwrap();
        let found = json_at(dir.path(), &format!("find {key}"), 0);
        assert_eq!(
            (&found["revision"], &found["value_bytes"]),
            (&json!(value.revision), &json!(value.value.len()))
        );
        let line = format!("vlog inspect {} --dump-value {}", found["segment"], found["offset"]);
        assert!(bytes_at(dir.path(), &line) == value.value, "{found}");
        in_log += u32::from(found["found_in"] == "log");
    }
    assert_eq!(in_log, 2, "key36 and key37 were written after the flush");
    db.delete(b"key00").unwrap();
    db.put(b"last", "").unwrap();
    assert!(run_at(dir.path(), "find key00").failure(4).contains("deleted at revision"));
}

#[test]
fn a_missing_segment_exits_with_4_and_a_directory_without_data_with_1() {
    let dir = filled_directory();
    for line in ["vlog inspect 999", "sst inspect 999"] {
        let error = run_at(dir.path(), line).failure(4);
        assert!(error.contains("999") && error.contains("MANIFEST-"), "{error}");
    }
    let empty = tempfile::tempdir().unwrap();
    let commands = ["check", "manifest inspect", "manifest check", "vlog list", "vlog verify", "sst list"];
    for line in commands.into_iter().chain(["vlog inspect 1", "sst inspect 1"]) {
        assert!(run_at(empty.path(), line).failure(1).contains("holds no data"), "{line}");
        run_at(&empty.path().join("nowhere"), line).failure(1);
    }
    assert_eq!(std::fs::read_dir(empty.path()).unwrap().count(), 0, "a lock file was left");
}

#[test]
fn damage_is_named_and_exits_with_6() {
    let dir = filled_directory();
    // The first group of a segment begins at offset 4096. The flipped bit is within this group.
    let file = damage(dir.path(), ".seg", 4096 + 20);
    let report = json_at(dir.path(), "check", 6);
    assert_eq!(
        (&report["problems"][0]["file"], &report["problems"][0]["offset"]),
        (&json!(file), &json!(4096))
    );
    assert!(run_at(dir.path(), "check").stdout(6).starts_with(&format!("damaged: {file}, offset 4096: ")));
    assert!(run_at(dir.path(), "vlog verify").stdout(6).contains(&file));
    let inspected = json_at(dir.path(), "vlog inspect 1", 6);
    assert!(inspected["damaged"].as_str().unwrap().contains(&file));

    let dir = filled_directory();
    let id = json_at(dir.path(), "sst list", 0)["tables"][0]["id"].clone();
    let within_first_block = 40;
    let file = damage(dir.path(), ".sst", within_first_block);
    assert_eq!(json_at(dir.path(), "check", 6)["problems"][0]["file"], json!(file));
    assert!(run_at(dir.path(), &format!("sst inspect {id} --keys")).stderr.contains(&file));
    std::fs::remove_file(dir.path().join(&file)).unwrap();
    assert_eq!(json_at(dir.path(), "manifest check", 6)["problems"][0]["file"], json!(file));
    assert!(run_at(dir.path(), "manifest check").stdout(6).contains("missing"));
    assert!(run_at(dir.path(), &format!("sst inspect {id}")).failure(6).contains("kvadmin check"));

    let within_manifest_name = 15;
    damage(dir.path(), "CURRENT", within_manifest_name);
    assert!(run_at(dir.path(), "manifest inspect").stdout(6).contains("damaged: CURRENT"));
    assert!(run_at(dir.path(), "manifest check").stdout(6).contains("damaged: CURRENT"));
    assert_eq!(json_at(dir.path(), "check", 6)["problems"][0]["file"], "CURRENT");
}

#[test]
fn a_directory_in_use_can_be_inspected_but_not_checked() {
    let dir = tempfile::tempdir().unwrap();
    let db = fill(dir.path());
    let error = run_at(dir.path(), "check").failure(1);
    assert!(error.contains(&format!("in use by pid {}", std::process::id())), "{error}");
    for line in
        ["manifest inspect", "manifest check", "vlog list", "vlog verify", "sst list", "vlog inspect 1"]
    {
        run_at(dir.path(), line).stdout(0);
    }
    drop(db); // like a killed process
    json_at(dir.path(), "check", 0);
}

#[test]
fn a_torn_tail_is_reported_as_a_note_not_as_damage() {
    let dir = tempfile::tempdir().unwrap();
    drop(fill(dir.path()));
    let segments = json_at(dir.path(), "manifest inspect", 0)["segments"].clone();
    let open = segments.as_array().unwrap().iter().find(|segment| segment["sealed"].is_null()).unwrap();
    let file = dir.path().join(format!("{:08}.seg", open["file"].as_u64().unwrap()));
    let mut bytes = std::fs::read(&file).unwrap();
    // Replaces the unused space after the last group, if there is any.
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap().next_multiple_of(4096);
    bytes.truncate(end);
    bytes.extend_from_slice(&[b'x'; 4096]);
    std::fs::write(&file, bytes).unwrap();
    assert!(run_at(dir.path(), "check").stdout(0).contains("note: "));
    let inspected = run_at(dir.path(), &format!("vlog inspect {}", open["segment"]));
    assert!(inspected.stderr.contains("note: ") && inspected.code == 0, "{inspected:?}");
    assert!(run_at(dir.path(), "vlog verify").stderr.contains("note: "));
}

#[test]
fn a_damaged_directory_is_repaired_and_what_is_lost_is_listed() {
    let dir = filled_directory();
    let home = tempfile::tempdir().unwrap();
    let repair = |name: &str| {
        let into = home.path().join(name);
        without_node(["-o", "json", "repair", dir.path().to_str().unwrap(), "--into", into.to_str().unwrap()])
    };
    let report = repair("whole").json(0);
    assert_eq!((&report["complete"], &report["keys"]), (&json!(true), &json!(79)));
    let checked = json_at(&home.path().join("whole"), "check", 0);
    assert_eq!(checked["content_hash"], json_at(dir.path(), "check", 0)["content_hash"]);
    assert!(repair("whole").failure(1).contains("there already"));

    // Deletes the first segment. `damage` is used only to find its name.
    let deleted = damage(dir.path(), ".seg", 3);
    std::fs::remove_file(dir.path().join(&deleted)).unwrap();
    let report = repair("rest").json(6);
    assert_eq!((&report["complete"], &report["problems"][0]["file"]), (&json!(false), &json!(deleted)));
    let (lost, kept) = (report["lost_keys"]["count"].as_u64().unwrap(), report["keys"].as_u64().unwrap());
    assert!(lost > 0 && lost + kept == 79, "{report}");
    assert_eq!(json_at(&home.path().join("rest"), "check", 0)["keys"], kept);
    let into = home.path().join("text");
    let text =
        without_node(["repair", dir.path().to_str().unwrap(), "--into", into.to_str().unwrap()]).stdout(6);
    assert!(
        text.contains("lost: key key") && text.contains(&format!("{lost} keys known to be lost")),
        "{text}"
    );
    let empty = tempfile::tempdir().unwrap();
    let into = home.path().join("none");
    let run = without_node(["repair", empty.path().to_str().unwrap(), "--into", into.to_str().unwrap()]);
    assert!(run.failure(1).contains("holds no data"));
}

#[test]
fn vlog_inspect_filters_records_and_dumps_a_value() {
    let dir = filled_directory();
    let inspect = |line: &str| json_at(dir.path(), &format!("vlog inspect 1 {line}"), 0);
    let ops = |json: &Value| -> Vec<Value> {
        let records =
            json["groups"].as_array().unwrap().iter().flat_map(|group| group["records"].as_array().unwrap());
        records.flat_map(|record| record["ops"].as_array().unwrap().clone()).collect()
    };
    let found = ops(&inspect("--key key03"));
    assert_eq!(found.len(), 1);
    let (offset, crc) = (found[0]["offset"].as_u64().unwrap(), found[0]["value_crc"].as_u64());
    assert!(crc.is_some());
    let dumped = bytes_at(dir.path(), &format!("vlog inspect 1 --dump-value {offset}"));
    assert_eq!(dumped, large_value());
    let file = dir.path().join("dumped");
    let line = format!("vlog inspect 1 --dump-value {offset} --out {}", file.to_str().unwrap());
    assert_eq!(bytes_at(dir.path(), &line), b"");
    assert_eq!(std::fs::read(&file).unwrap(), dumped);
    assert!(run_at(dir.path(), "vlog inspect 1 --dump-value 5").failure(4).contains("no value begins"));

    let puts = ops(&inspect("--kind put --from-index 3 --to-index 6"));
    assert!(puts.len() == 4 && puts.iter().all(|op| op["kind"] == "put"), "{puts:?}");
    assert_eq!(inspect("--term 9")["groups"], json!([]));
    assert_eq!(inspect("--remap")["moves"], json!([]));
    let text = run_at(dir.path(), "vlog inspect 1 --limit 2").stdout(0);
    assert!(text.contains("CRC") && text.contains("put"), "{text}");
}
