//! Damages data directories in many ways, and runs the real program on them. `check` must name the damage.
//! `repair` must restore each key or list it as lost. The results are compared with all versions that were
//! ever written.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use base64::Engine as _;
use bytes::Bytes;
use kv_fixture::{CLOSED, COLLECTED, Fixture, Version, contents, small, stepped};
use kv_lsm::Db;
use kv_manifest::{SegmentKind, names};
use kv_testkit::damage::{flip, replace, swap, truncate};
use serde_json::{Value, json};

use crate::run::without_node;

/// Exit code of `check` and `repair` if nothing is damaged or lost.
const INTACT: i32 = 0;
/// Exit code of `check` and `repair` if data is damaged or lost.
const DAMAGED: i32 = 6;

/// A kind of damage, and the expected results.
struct Case {
    name: &'static str,
    damage: Box<dyn Fn(&Path)>,
    /// Files that `check` must report, each with a part of the reason.
    named: Vec<(String, &'static str)>,
    lost: Lost,
}

/// Keys that cannot be restored.
enum Lost {
    Nothing,
    /// Nothing, but only the manifest could show that.
    Unknown,
    /// The newest values of these keys, and nothing else.
    Keys(BTreeSet<Bytes>),
    /// Keys that only this table had.
    Table(String),
}

#[test]
fn check_names_each_damage_and_repair_restores_the_rest() {
    let original = Fixture::make(COLLECTED, CLOSED);
    let stranger = Fixture::make(COLLECTED, CLOSED);
    let clean = check(original.path(), INTACT);
    assert_eq!((&clean["problems"], &clean["notes"]), (&json!([]), &json!([])));
    let cases = tables(&original, &stranger)
        .into_iter()
        .chain(segments(&original, &stranger))
        .chain(inside_segments(&original))
        .chain(manifests(&original, &stranger));
    for case in cases {
        check_and_repair(&original, &case, &clean);
    }
}

/// Returns a kind of damage that changes only the file with this name.
fn on_file(name: &str, damage: impl Fn(&Path) + 'static) -> Box<dyn Fn(&Path)> {
    let name = name.to_owned();
    Box::new(move |dir| damage(&dir.join(&name)))
}

fn tables(original: &Fixture, stranger: &Fixture) -> Vec<Case> {
    let mut by_length: Vec<_> = original.manifest().state.tables.into_values().collect();
    by_length.sort_by_key(|table| std::cmp::Reverse(table.bytes));
    assert!(by_length.len() > 3, "{by_length:?}");
    // The largest and the smallest table: after a swap, `check` finds wrong lengths.
    let [a, b] = [0, by_length.len() - 1].map(|n| names::table_name(by_length[n].id));
    let theirs = stranger.manifest().state.tables.into_keys().next().unwrap();
    let theirs = fs::read(stranger.path().join(names::table_name(theirs))).unwrap();
    let (from, to) = (a.clone(), b.clone());
    vec![
        Case {
            name: "missing table",
            damage: on_file(&a, |file| fs::remove_file(file).unwrap()),
            named: vec![(a.clone(), "the table is missing")],
            lost: Lost::Table(a.clone()),
        },
        Case {
            name: "two tables swapped",
            damage: Box::new(move |dir| swap(dir, &from, &to)),
            named: vec![(a.clone(), "bytes long instead of"), (b, "bytes long instead of")],
            lost: Lost::Nothing,
        },
        Case {
            name: "table of another node",
            damage: on_file(&a, move |file| replace(file, &theirs)),
            named: vec![(a.clone(), "bytes long instead of")],
            lost: Lost::Table(a.clone()),
        },
        Case {
            name: "flipped block of a table",
            // A table begins with a data block, which contains this byte.
            damage: on_file(&a, |file| flip(file, 100)),
            named: vec![(a.clone(), "checksum")],
            lost: Lost::Table(a),
        },
        Case {
            name: "unknown file",
            damage: Box::new(|dir| fs::write(dir.join("notes.txt"), "mine").unwrap()),
            named: Vec::new(),
            lost: Lost::Nothing,
        },
    ]
}

fn segments(original: &Fixture, stranger: &Fixture) -> Vec<Case> {
    let (log, collected) = (original.segment(SegmentKind::Log), original.segment(SegmentKind::Values));
    let theirs = stranger.segment(SegmentKind::Log).file;
    let theirs = fs::read(stranger.path().join(names::segment_name(theirs))).unwrap();
    let mut cases: Vec<Case> = [("missing segment", &log), ("missing file of value GC", &collected)]
        .into_iter()
        .map(|(name, segment)| Case {
            name,
            damage: on_file(&names::segment_name(segment.file), |file| fs::remove_file(file).unwrap()),
            named: vec![(names::segment_name(segment.file), "is missing")],
            lost: Lost::Keys(original.keys_in(segment.file)),
        })
        .collect();
    let (file, other) = (names::segment_name(log.file), names::segment_name(collected.file));
    let (a, b) = (file.clone(), other.clone());
    cases.push(Case {
        name: "two segments swapped",
        damage: Box::new(move |dir| swap(dir, &a, &b)),
        // The file of value GC is the shorter one.
        named: vec![(file.clone(), "bytes long instead of"), (other, "another segment")],
        lost: Lost::Nothing,
    });
    cases.push(Case {
        name: "segment of another node",
        damage: on_file(&file, move |file| replace(file, &theirs)),
        named: vec![(file, "belongs to another data directory")],
        lost: Lost::Keys(original.keys_in(log.file)),
    });
    cases
}

/// Returns a key whose value is in the file, and the offset of a part of the value in the file.
fn value_in(original: &Fixture, file: u64) -> (Bytes, u64) {
    let bytes = fs::read(original.path().join(names::segment_name(file))).unwrap();
    let find_part = |key: Bytes| {
        // Values in segments have at least 1,500 bytes. Compressed ones are not found.
        let part = &original.contents[&key].value[1000..1064];
        let offset = bytes.windows(part.len()).position(|window| window == part)?;
        Some((key, offset as u64))
    };
    original.keys_in(file).into_iter().find_map(find_part).unwrap()
}

fn inside_segments(original: &Fixture) -> Vec<Case> {
    let mut cases = Vec::new();
    let kinds = [
        (SegmentKind::Log, "flipped footer of a segment", "flipped value in the log"),
        (SegmentKind::Values, "flipped remap of a collected file", "flipped value that GC has moved"),
    ];
    for (kind, footer, value) in kinds {
        let segment = original.segment(kind);
        let (file, end) = (names::segment_name(segment.file), segment.sealed.unwrap().end);
        let (key, value_offset) = value_in(original, segment.file);
        cases.push(Case {
            name: footer,
            // The footer begins at `end`, with 128 bytes of headers. This byte is after them.
            damage: on_file(&file, move |file| flip(file, end + 140)),
            named: vec![(file.clone(), "checksum")],
            lost: Lost::Nothing,
        });
        cases.push(Case {
            name: value,
            damage: on_file(&file, move |file| flip(file, value_offset)),
            named: vec![(file, "checksum")],
            lost: Lost::Keys(BTreeSet::from([key])),
        });
    }
    cases
}

fn manifests(original: &Fixture, stranger: &Fixture) -> Vec<Case> {
    let name = original.manifest().file;
    let theirs = fs::read(stranger.path().join(stranger.manifest().file)).unwrap();
    let length = fs::metadata(original.path().join(&name)).unwrap().len();
    let cuts = (1..8).map(|eighths| Case {
        name: "truncated manifest",
        damage: on_file(&name, move |file| truncate(file, length * eighths / 8)),
        named: vec![(name.clone(), "change-sets are missing")],
        lost: Lost::Unknown,
    });
    let mut cases: Vec<Case> = cuts.collect();
    cases.extend([
        Case {
            name: "lost CURRENT",
            damage: Box::new(|dir| fs::remove_file(dir.join("CURRENT")).unwrap()),
            named: vec![("CURRENT".into(), "missing, although there is")],
            lost: Lost::Nothing,
        },
        Case {
            name: "manifest of another node",
            damage: on_file(&name, move |file| replace(file, &theirs)),
            named: vec![(name, "another data directory")],
            lost: Lost::Unknown,
        },
    ]);
    cases
}

/// Damages a copy of the directory, runs `check` and `repair` on it, and compares the restored data with the
/// original.
fn check_and_repair(original: &Fixture, case: &Case, clean: &Value) {
    let (dir, name) = (original.copy(), case.name);
    (case.damage)(dir.path());
    let code = if case.named.is_empty() { INTACT } else { DAMAGED };
    let checked = check(dir.path(), code);
    for (file, why) in &case.named {
        assert!(is_named(&checked, file, why), "{name}: {file} ({why}) is not named: {checked}");
    }
    // Only the case "unknown file": `check` mentions the file in a note.
    if case.named.is_empty() {
        assert_eq!(checked["content_hash"], clean["content_hash"], "{name}");
        assert!(
            checked["notes"].to_string().contains("does not belong to this program"),
            "{name}: {checked}"
        );
    }
    let home = tempfile::tempdir().unwrap();
    let into = home.path().join("new");
    let args = ["-o", "json", "repair", dir.path().to_str().unwrap(), "--into", into.to_str().unwrap()];
    let run = without_node(args);
    assert!(run.code == INTACT || run.code == DAMAGED, "{name}: {run:?}");
    let is_complete = run.code == INTACT;
    let report: Value = serde_json::from_slice(&run.stdout).unwrap();
    assert_eq!(report["complete"], is_complete, "{name}");
    let repaired = check(&into, INTACT);
    assert_eq!(repaired["notes"].as_array().unwrap().len(), 0, "{name}: {repaired}");
    nothing_is_invented(original, &into, &report, name);
    match &case.lost {
        Lost::Nothing => {
            assert!(is_complete, "{name}: {report}");
            assert_eq!(report["content_hash"], clean["content_hash"], "{name}");
        }
        Lost::Unknown => {
            assert!(!is_complete && listed(&report["lost_keys"]).is_empty(), "{name}: {report}");
            assert_eq!(report["content_hash"], clean["content_hash"], "{name}");
        }
        Lost::Keys(expected) => {
            assert!(!expected.is_empty() && listed(&report["lost_keys"]) == *expected, "{name}: {report}");
            let others = [&report["doubtful_keys"]["count"], &report["lost_ranges"], &report["lost_entries"]];
            assert_eq!(others.map(Value::to_string), ["0", "[]", "[]"], "{name}");
        }
        Lost::Table(file) => {
            // The report lists the lost key ranges, or notes that the log has all data of the table.
            let restored = report["notes"].to_string().contains(&format!("{file}: all that was lost of it"));
            let ranges = report["lost_ranges"].as_array().unwrap();
            let is_listed = !ranges.is_empty() && ranges.iter().all(|range| range["file"] == **file);
            assert!(is_listed != restored && listed(&report["lost_keys"]).is_empty(), "{name}: {report}");
        }
    }
}

/// Checks that each restored value was written as that version, and is the newest or reported as doubtful;
/// and that each missing key is reported as lost.
fn nothing_is_invented(original: &Fixture, new: &Path, report: &Value, name: &str) {
    let (lost, doubtful) = (listed(&report["lost_keys"]), listed(&report["doubtful_keys"]));
    let (environment, _executor) = stepped();
    let db = Db::open_in(&environment, new, small()).unwrap();
    let found = contents(&db);
    db.close().unwrap();
    for (key, Version { revision, value, .. }) in &found {
        assert!(
            original.versions.get(&(key.clone(), *revision)) == Some(value),
            "{name}: {key:?} is invented"
        );
        let is_newest = original.contents.get(key).is_some_and(|newest| newest.revision == *revision);
        assert!(is_newest || doubtful.contains(key), "{name}: {key:?} is not the newest version");
    }
    for key in original.contents.keys().filter(|key| !found.contains_key(*key)) {
        assert!(lost.contains(key) || in_lost_range(report, key), "{name}: {key:?} is lost, not listed");
    }
}

/// Returns the report of `check`, which must end with this exit code.
fn check(dir: &Path, code: i32) -> Value {
    without_node(["-o", "json", "check", "--data-dir", dir.to_str().unwrap()]).json(code)
}

fn is_named(report: &Value, file: &str, why: &str) -> bool {
    let problems = report["problems"].as_array().unwrap();
    problems.iter().any(|problem| problem["file"] == *file && problem["why"].as_str().unwrap().contains(why))
}

fn key_of(json: &Value) -> Option<Bytes> {
    Some(base64::engine::general_purpose::STANDARD.decode(json.as_str()?).unwrap().into())
}

fn listed(keys: &Value) -> BTreeSet<Bytes> {
    let listed = keys["listed"].as_array().unwrap();
    assert_eq!(keys["count"], listed.len());
    listed.iter().map(|key| key_of(&key["key"]).unwrap()).collect()
}

fn in_lost_range(report: &Value, key: &Bytes) -> bool {
    let ranges = report["lost_ranges"].as_array().unwrap();
    ranges.iter().any(|range| {
        key_of(&range["from"]).is_none_or(|from| from <= *key)
            && key_of(&range["to"]).is_none_or(|to| *key <= to)
    })
}
