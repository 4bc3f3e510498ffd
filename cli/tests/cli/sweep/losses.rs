//! The words and limits with which `check` names losses.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use kv_lsm::keeping::{object_of, version_in};
use kv_lsm::{Batch, Db};
use kv_manifest::{SegmentKind, names};
use kv_testkit::damage::{flip, linked_copy, truncate};
use serde_json::{Value, json};

use super::directory::{LONG, SweptNode};
use super::tools::{Tools, listed_keys};
use crate::run::finish;

/// Returns the local files of the segments that no start reads.
fn flushed_segments(node: &SweptNode) -> BTreeSet<String> {
    let files = node.state.segments.values().map(|segment| names::segment_name(segment.file));
    files.filter(|file| node.data().join(file).exists() && !node.is_replayed(file)).collect()
}

/// Catches: a missing segment that hides all keys; hidden keys and parts in their stored form; values in cold files that
/// count as lost only because `--cold` is missing.
#[test]
fn keys_of_a_missing_segment_are_named_as_users_know_them() {
    let node = SweptNode::create(1, true);
    let mut texts = String::new();
    for file in flushed_segments(&node) {
        let copy = linked_copy(&node.data());
        fs::remove_file(copy.path().join(&file)).unwrap();
        let tools = Tools::new(copy.path(), node.cold());
        let keys = node.keys_in(&file);
        let (code, checked) = tools.json("check DIR");
        assert_eq!((code, listed_keys(&checked["lost_keys"])), (6, keys.clone()));
        assert_eq!(checked["lost_keys_by_file"], json!({ &file: keys.len() }));
        let text = tools.run("check DIR").stdout(6);
        for id in keys.iter().filter_map(|key| version_in(key)) {
            assert!(
                text.contains(&format!("lost: key versions/a (version {id:016x}): {file} is missing")),
                "{text}"
            );
        }
        assert_eq!(fs::read_dir(tools.out.path()).unwrap().count(), 0, "temporary files are left");
        texts += &text;
    }
    assert!(
        texts.contains("(version ") && texts.contains("with --cold") && !texts.contains(r"\x00"),
        "{texts}"
    );
    assert!(texts.lines().any(|line| line.contains(LONG) && line.contains(" of 3: ")), "{texts}");
}

/// Catches: a damaged manifest that hides all other damage.
#[test]
fn without_a_manifest_each_file_is_checked_alone() {
    let node = SweptNode::create(1, false);
    let manifest = kv_manifest::dump_manifest(&kv_vfs::RealVfs, &node.data()).unwrap();
    let table = names::table_name(*node.state.tables.keys().next_back().unwrap());
    let collected = node.state.segments.values().find(|it| it.kind == SegmentKind::Values).unwrap();
    let segment = names::segment_name(collected.file);
    let damages: [&dyn Fn(&std::path::Path); 3] = [
        &|file| fs::remove_file(file).unwrap(),
        &|file| flip(file, manifest.change_sets[0].offset + 30),
        &|file| truncate(file, manifest.change_sets[1].offset),
    ];
    for damage in damages {
        let copy = linked_copy(&node.data());
        damage(&copy.path().join(&manifest.file));
        flip(&copy.path().join(&table), 20);
        // No key needs the header of a group, so only a check of the whole file finds this.
        flip(&copy.path().join(&segment), 4096 + 20);
        let (code, checked) = Tools::new(copy.path(), node.cold()).json("check DIR");
        let (problems, notes) = (checked["problems"].to_string(), checked["notes"].to_string());
        assert!(code == 6 && problems.contains(&table) && problems.contains(&segment), "{checked}");
        assert!(notes.contains("checked alone") && !notes.contains("next start removes"), "{notes}");
        assert_eq!(checked["tables"], node.state.tables.len(), "{checked}");
    }
}

/// Catches: a node that does not start, although `check` finds no damage.
#[test]
fn damaged_identity_of_the_directory_is_named() {
    let node = SweptNode::create(1, false);
    let copy = linked_copy(&node.data());
    flip(&copy.path().join(names::DIRECTORY_IDENTITY), 0);
    let (code, checked) = Tools::new(copy.path(), node.cold()).json("check DIR");
    assert_eq!((code, &checked["problems"][0]["file"]), (6, &json!(names::DIRECTORY_IDENTITY)));
}

/// Catches: a check that names no keys in a container without `/tmp`, or that calls unknown losses none.
#[test]
fn only_a_damaged_table_needs_a_temporary_directory() {
    let node = SweptNode::create(1, true);
    let copy = linked_copy(&node.data());
    let check = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kvadmin"));
        command.args(["check", "-o", "json"]).arg(copy.path()).env("TMPDIR", copy.path());
        finish(&mut command, b"").json(6)
    };
    fs::remove_file(copy.path().join(flushed_segments(&node).first().unwrap())).unwrap();
    assert!(!listed_keys(&check()["lost_keys"]).is_empty());
    flip(&copy.path().join(names::table_name(*node.state.tables.keys().next().unwrap())), 20);
    let checked = check();
    assert!(checked["lost_keys"].is_null() && checked["notes"].to_string().contains("TMPDIR"), "{checked}");
}

/// Catches: a text without a limit; a list in a file that ends where the report does.
#[test]
fn text_and_json_are_bounded_and_the_file_has_all_keys() {
    const KEYS: usize = 10_001;
    let dir = tempfile::tempdir().unwrap();
    let (environment, _executor) = kv_fixture::stepped();
    let open = || {
        Db::open_in(
            &environment,
            dir.path(),
            kv_lsm::Options { separate_bytes_min: 64, ..Default::default() },
        )
    };
    let db = open().unwrap();
    let mut batch = Batch::new();
    for number in 0..KEYS {
        batch = batch.put(format!("k{number:05}"), vec![7; 64]);
    }
    db.commit(batch).unwrap();
    let file = names::segment_name(db.store().state().segments[&1].file);
    db.close().unwrap();
    let db = open().unwrap();
    db.put("stays", "").unwrap();
    db.close().unwrap();
    fs::remove_file(dir.path().join(&file)).unwrap();

    let tools = Tools::new(dir.path(), String::new());
    let lines_of = |name| fs::read_to_string(tools.out.path().join(name)).unwrap();
    let text = tools.run("check DIR --lost-keys text").stdout(6);
    assert_eq!(text.matches("lost: key k").count(), 100);
    assert!(
        text.contains("lost: 9901 more keys") && text.contains(&format!("10001 keys with {file}")),
        "{text}"
    );
    assert_eq!(lines_of("text").lines().count(), KEYS);

    let (_, checked) = tools.json("check DIR --lost-keys json");
    assert_eq!(
        (&checked["lost_keys"]["count"], listed_keys(&checked["lost_keys"]).len()),
        (&json!(KEYS), 10_000)
    );
    let last: Value = serde_json::from_str(lines_of("json").lines().nth(KEYS - 1).unwrap()).unwrap();
    assert_eq!([&last["key"], &last["state"], &last["file"]], ["azEwMDAw", "lost", &file]);
    assert!(tools.run("check DIR --lost-keys DIR/list").failure(1).contains("data directory"));
}

/// Catches: a version that passes for present, although a lost write may have removed it.
#[test]
fn version_that_is_found_does_not_hide_lost_writes() {
    let node = SweptNode::create(1, true);
    let kept =
        node.files_by_key.keys().filter(|key| object_of(key).is_some_and(|object| *object == *b"versions/b"));
    let oldest = kept.filter_map(|key| version_in(key)).min().unwrap();
    let copy = linked_copy(&node.data());
    let tools = Tools::new(copy.path(), node.cold());
    let line = format!("get versions/b --version {oldest:016x} --data-dir DIR");
    let value = tools.run(&line).bytes(0);
    let open = node.state.segments.values().find(|segment| segment.sealed.is_none()).unwrap();
    fs::remove_file(copy.path().join(names::segment_name(open.file))).unwrap();
    assert_eq!(tools.run(&line).bytes(6), value);
}
