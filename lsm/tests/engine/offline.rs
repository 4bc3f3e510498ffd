//! Tests `offline::check` on the real disk: an intact directory passes, and each damaged file is named.
#![expect(clippy::disallowed_methods, reason = "tests damage files behind the engine's back")]
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kv_fixture::rng::TestRng;
use kv_fixture::{small, stepped, write_rounds};
use kv_lsm::{Db, Options, ScanRange, StoreError};
use kv_manifest::{Edit, Manifest, ManifestDump, names};
use kv_testkit::damage::{flip, linked_copy, listing, replace, truncate};
use kv_tools::offline::{CheckReport, Problem, check};
use kv_vfs::{ManualClock, RealVfs, Vfs};
use tempfile::TempDir;
use xxhash_rust::xxh3::xxh3_128;

/// Creates a closed directory with several segments, and with tables in two levels. Its files are always the same,
/// except for the identity of the directory.
fn closed_directory() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (environment, _) = stepped();
    let db = Db::open_in(&environment, dir.path(), small()).unwrap();
    write_rounds(&db, 0..5);
    db.store().flush().unwrap();
    write_rounds(&db, 0..3);
    db.close().unwrap();
    dir
}

fn run_check(dir: &Path) -> Result<CheckReport, StoreError> {
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs);
    let last = std::cell::Cell::new(0);
    check(&vfs, dir, &|progress| {
        assert!(progress.done_bytes >= last.get() && progress.done_bytes <= progress.total_bytes);
        last.set(progress.done_bytes);
    })
}

#[track_caller]
fn assert_intact(dir: &Path) -> CheckReport {
    let report = run_check(dir).unwrap();
    assert!(report.problems.is_empty(), "{:?}", report.problems);
    report
}

fn manifest(dir: &Path) -> ManifestDump {
    kv_manifest::dump_manifest(&RealVfs, dir).unwrap()
}

/// Computes `content_hash` from an open database, as `docs/json.md` specifies it.
fn hash_of(db: &Db) -> String {
    let mut all = Vec::new();
    for item in db.scan(ScanRange::default()).unwrap().map(Result::unwrap) {
        let value = db.get(&item.key).unwrap().unwrap().value;
        all.extend_from_slice(&(item.key.len() as u64).to_le_bytes());
        all.extend_from_slice(&item.key);
        all.extend_from_slice(&item.revision.to_le_bytes());
        all.extend_from_slice(&(value.len() as u64).to_le_bytes());
        all.extend_from_slice(&value);
    }
    format!("{:032x}", xxh3_128(&all))
}

#[test]
fn an_undamaged_directory_passes_and_is_not_changed() {
    let dir = closed_directory();
    let before = listing(dir.path());
    let report = assert_intact(dir.path());
    assert_eq!(listing(dir.path()), before);
    assert!(report.notes.is_empty(), "{:?}", report.notes);
    let state = manifest(dir.path()).state;
    // Level 6 is the last one.
    assert!(state.tables.values().any(|table| table.level == 6) && state.segments.len() > 2);
    assert_eq!((report.tables, report.segments), (state.tables.len() as u64, state.segments.len() as u64));
    assert_eq!(report.applied.map(|at| at.index), state.flushed.map(|at| at.index));
    // `closed_directory` has written 960 entries for 120 keys, and has deleted some keys.
    assert!(report.keys > 50 && report.records > 900 && report.uncommitted == 0);

    let db = Db::open(dir.path(), small()).unwrap();
    assert_eq!(report.content_hash, Some(hash_of(&db)));
    assert_eq!(report.keys, db.scan(ScanRange::default()).unwrap().count() as u64);
    db.close().unwrap();
    let again = assert_intact(dir.path());
    assert_eq!((again.content_hash, again.applied), (report.content_hash, report.applied));
}

#[test]
fn after_a_kill_the_check_finds_the_same_content() {
    let dir = tempfile::tempdir().unwrap();
    let mut last_hash = None;
    for round in 0..4 {
        let (environment, executor) = stepped();
        let db = Db::open_in(&environment, dir.path(), small()).unwrap();
        write_rounds(&db, round..round + 1);
        let (expected, applied) = (hash_of(&db), db.store().applied());
        executor.advance(Duration::from_secs(1)); // an idle log marks its last entries as committed
        drop(db);
        let report = assert_intact(dir.path());
        assert_eq!((report.applied, report.uncommitted), (applied, 0), "round {round}");
        assert_eq!(report.content_hash, Some(expected.clone()), "round {round}");
        last_hash = Some(expected);
    }
    Db::open(dir.path(), small()).unwrap().close().unwrap();
    assert_eq!(assert_intact(dir.path()).content_hash, last_hash);
}

#[test]
fn uncommitted_entries_are_left_out_and_noted() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), small()).unwrap();
    db.put(b"a", "1").unwrap();
    // `drop` mostly ends the database before its log has recorded that the entry is committed. If not, the
    // report counts the entry as a key.
    drop(db);
    let report = assert_intact(dir.path());
    assert_eq!(report.keys + report.uncommitted, 1);
    assert_eq!(report.notes.len() as u64, report.uncommitted);
    Db::open(dir.path(), small()).unwrap().close().unwrap();
    assert_eq!(assert_intact(dir.path()).keys, 1);
}

#[test]
fn a_torn_tail_and_unknown_files_are_notes_and_no_problems() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), small()).unwrap();
    write_rounds(&db, 0..1);
    drop(db);
    let hash = assert_intact(dir.path()).content_hash;
    let open = manifest(dir.path()).state.segments.into_values().find(|s| s.sealed.is_none()).unwrap();
    let segment = names::segment_name(open.file);
    let mut bytes = fs::read(dir.path().join(&segment)).unwrap();
    bytes.extend_from_slice(&[b'x'; 5000]);
    fs::write(dir.path().join(&segment), bytes).unwrap();
    let manifest_path = dir.path().join(manifest(dir.path()).file);
    let mut bytes = fs::read(&manifest_path).unwrap();
    bytes.resize(bytes.len().next_multiple_of(4096), 0);
    // The first bytes of a change-set.
    bytes.extend_from_slice(b"KVCS\x09");
    fs::write(&manifest_path, bytes).unwrap();
    fs::write(dir.path().join("00900000.sst"), "left by a crash").unwrap();
    fs::write(dir.path().join("notes.txt"), "mine").unwrap();

    let report = assert_intact(dir.path());
    assert_eq!(report.content_hash, hash);
    let notes = report.notes.join("\n");
    for name in [&segment, "MANIFEST-", "00900000.sst", "notes.txt"] {
        assert!(notes.contains(name), "{name}: {notes}");
    }
}

/// Damages a copy of the directory, and asserts that the check reports a problem in `file`.
#[track_caller]
fn assert_reported(of: &Path, file: &str, damage: impl FnOnce(&Path)) -> CheckReport {
    let dir = linked_copy(of);
    damage(dir.path());
    let report = run_check(dir.path()).unwrap();
    assert!(report.problems.iter().any(|problem| problem.file == file), "{file}: {report:?}");
    report
}

#[test]
fn a_flipped_byte_in_a_table_is_named() {
    let dir = closed_directory();
    for table in manifest(dir.path()).state.tables.values() {
        let file = names::table_name(table.id);
        for at in (0..table.bytes).step_by(table.bytes as usize / 9).chain([table.bytes - 1]) {
            assert_reported(dir.path(), &file, |dir| flip(&dir.join(&file), at));
        }
    }
}

#[test]
fn a_flipped_byte_in_a_segment_is_named() {
    let dir = closed_directory();
    for segment in manifest(dir.path()).state.segments.values() {
        let (file, end) = (names::segment_name(segment.file), segment.sealed.as_ref().unwrap().end);
        let bytes = fs::read(dir.path().join(&file)).unwrap();
        // Skips the zeros after a short group, because damage has no effect there.
        let nonzero_from = |from: usize| (from..).find(|at| bytes[*at] != 0).unwrap() as u64;
        let in_file_header = [3, 20, 150];
        // Group header, record header, operation, and key or value.
        let in_first_group = [4100, 4096 + 100, nonzero_from(4096 + 130), nonzero_from(4096 + 170)];
        let in_footer = [end + 8, end + 100, end + 140];
        for at in in_file_header.into_iter().chain(in_first_group).chain(in_footer) {
            let report = assert_reported(dir.path(), &file, |dir| flip(&dir.join(&file), at));
            let offset = report.problems.iter().find(|problem| problem.file == file).unwrap().offset;
            assert!(offset.is_some_and(|offset| offset <= at), "{at}: {:?}", report.problems);
        }
    }
}

#[test]
fn a_flipped_byte_in_the_manifest_is_named() {
    let dir = closed_directory();
    let file = manifest(dir.path()).file;
    // Three bytes of the file header, and three of the first change-set.
    for at in [0, 9, 30, 4096, 4110, 4150] {
        assert_reported(dir.path(), &file, |dir| flip(&dir.join(&file), at));
    }
    for at in [0, 12, 17] {
        assert_reported(dir.path(), "CURRENT", |dir| flip(&dir.join("CURRENT"), at));
    }
    assert_reported(dir.path(), "CURRENT", |dir| fs::remove_file(dir.join("CURRENT")).unwrap());
    // Without the manifest, `CURRENT` names a missing file.
    assert_reported(dir.path(), "CURRENT", |dir| fs::remove_file(dir.join(&file)).unwrap());
}

#[test]
fn a_manifest_that_lost_its_end_is_named() {
    let dir = closed_directory();
    let intact = assert_intact(dir.path());
    let ManifestDump { file, change_sets, .. } = manifest(dir.path());
    let last = change_sets.last().unwrap().offset;
    assert_eq!(change_sets.last().unwrap().change_set.cause, "close");
    // Truncates the manifest before each change-set except the first one, at offset 4096, and the last one.
    for recorded in change_sets.iter().filter(|recorded| (8192..last).contains(&recorded.offset)) {
        let shorter = linked_copy(dir.path());
        truncate(&shorter.path().join(&file), recorded.offset);
        let report = run_check(shorter.path()).unwrap();
        let (problems, notes) = (report.problems, report.notes);
        let names_loss =
            |problem: &Problem| problem.file == file && problem.why.contains("change-sets are missing");
        assert!(problems.iter().any(names_loss), "{problems:?}");
        // The next start refuses this directory. So no note may say that it removes the file that shows the loss.
        let removed = notes
            .iter()
            .filter_map(|note| note.strip_suffix(": not in the manifest; the next start removes it"));
        let removed: Vec<_> =
            removed.filter(|file| problems.iter().any(|problem| problem.why.contains(file))).collect();
        assert!(removed.is_empty(), "{removed:?}");
    }
    // Each log group names the newest change-set. No group follows the last change-set, so its loss looks
    // like a torn write, and the last segment counts as open.
    let dir = linked_copy(dir.path());
    truncate(&dir.path().join(&file), last);
    assert_eq!(assert_intact(dir.path()).content_hash, intact.content_hash);
}

/// GC relies on the reference counts in the manifest. The check compares them with the tables.
#[test]
fn wrong_reference_counts_in_the_manifest_are_reported() {
    let dir = closed_directory();
    let ManifestDump { file, change_sets, state, .. } = manifest(dir.path());
    let wrong_table = state.tables.values().find(|table| !table.refs.is_empty()).unwrap();
    let wrong_segment = wrong_table.refs[0].segment;
    let with_wrong_counts = |edit: &Edit| match edit {
        Edit::AddTable(table) if table.id == wrong_table.id => {
            let mut table = table.clone();
            table.refs[0].bytes += 1;
            table.refs[0].count += 1;
            Edit::AddTable(table)
        }
        edit => edit.clone(),
    };
    // Writes the same manifest with the wrong counts. `create` writes the first change-set.
    let copy = tempfile::tempdir().unwrap();
    let (clock, identity) = (Arc::new(ManualClock::default()), state.identity.clone());
    let mut rewritten = Manifest::create(Arc::new(RealVfs), clock, copy.path(), identity).unwrap();
    for set in change_sets.iter().map(|recorded| &recorded.change_set).skip(1) {
        rewritten.append(&set.cause, set.edits.iter().map(with_wrong_counts).collect()).unwrap();
    }
    let others = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name());
    for name in others.filter(|name| *name != *file && name != "CURRENT" && name != names::LOCK) {
        fs::hard_link(dir.path().join(&name), copy.path().join(&name)).unwrap();
    }
    let problems = run_check(copy.path()).unwrap().problems;
    let is_named = |file: &str, why: &str| problems.iter().any(|at| at.file == file && at.why.contains(why));
    let file = names::segment_name(state.segments[&wrong_segment].file);
    assert!(is_named(&file, "value GC counts"), "{problems:?}");
    assert!(is_named(&names::table_name(wrong_table.id), "references per segment"), "{problems:?}");
}

/// Damages one byte or the end of one file. The check reports it, or the contents are the same.
#[test]
fn damage_is_reported_or_harmless() {
    let dir = closed_directory();
    let intact = assert_intact(dir.path());
    let files = listing(dir.path());
    let mut rng = TestRng(1);
    for round in 0..300 {
        let (file, len, _) = &files[rng.below(files.len() as u64) as usize];
        if *len == 0 || file.ends_with("LOCK") {
            continue;
        }
        let damaged = linked_copy(dir.path());
        let (target, at) = (damaged.path().join(file.file_name().unwrap()), rng.below(*len));
        if round % 4 == 0 {
            truncate(&target, at)
        } else {
            flip(&target, at)
        }
        let report = run_check(damaged.path()).unwrap();
        if report.problems.is_empty() {
            let found = (report.content_hash, report.applied);
            assert_eq!(found, (intact.content_hash.clone(), intact.applied), "{target:?} at {at}");
        }
    }
}

/// Catches: one damage that is counted twice; a key in a form that `kvadmin` does not read.
#[test]
fn damaged_value_is_one_problem_with_its_key() {
    let dir = closed_directory();
    let db = Db::open(dir.path(), small()).unwrap();
    db.put("a \"b\"", vec![7; 5_000]).unwrap();
    let found = db.store().find(&"a \"b\"".into()).unwrap().unwrap();
    let kv_lsm::key::InternalValue::Pointer(at, _) = found.slot else { unreachable!("a large value") };
    write_rounds(&db, 50..51);
    db.close().unwrap();
    let file = names::segment_name(manifest(dir.path()).state.segments.get(&at.segment).unwrap().file);
    let report = assert_reported(dir.path(), &file, |dir| {
        flip(&dir.join(&file), u64::from(at.offset + at.length) - 2)
    });
    let has_key = |why: &str| why.ends_with(r#"the key a\x20"b""#);
    assert!(matches!(&report.problems[..], [only] if has_key(&only.to_string())), "{report:?}");
}

#[test]
fn after_damage_in_values_the_others_are_counted_and_there_is_no_hash() {
    let dir = closed_directory();
    let intact = assert_intact(dir.path());
    // The second newest segment has live values.
    let segment = manifest(dir.path()).state.segments.into_values().rev().nth(1).unwrap();
    let file = names::segment_name(segment.file);
    let middle = segment.sealed.unwrap().end / 2;
    // Damages several places, because a single one may contain only garbage.
    let report = assert_reported(dir.path(), &file, |dir| {
        (0..8).for_each(|n| flip(&dir.join(&file), middle + n * 1000));
    });
    assert!(report.content_hash.is_none() && report.keys < intact.keys, "{report:?}");
}

#[test]
fn missing_truncated_and_swapped_files_are_named() {
    let (dir, other) = (closed_directory(), closed_directory());
    let state = manifest(dir.path()).state;
    let tables: Vec<String> = state.tables.keys().map(|id| names::table_name(*id)).collect();
    for table in &tables {
        assert_reported(dir.path(), table, |dir| fs::remove_file(dir.join(table)).unwrap());
        assert_reported(dir.path(), table, |dir| truncate(&dir.join(table), 1000));
    }
    let [first, second, ..] = &tables[..] else { panic!("one table only") };
    for named_one in [first, second] {
        assert_reported(dir.path(), named_one, |dir| {
            fs::rename(dir.join(first), dir.join("aside")).unwrap();
            fs::rename(dir.join(second), dir.join(first)).unwrap();
            fs::rename(dir.join("aside"), dir.join(second)).unwrap();
        });
    }
    let foreign = manifest(other.path()).state.segments.into_values().next().unwrap();
    for segment in state.segments.values() {
        let (file, end) = (names::segment_name(segment.file), segment.sealed.as_ref().unwrap().end);
        assert_reported(dir.path(), &file, |dir| fs::remove_file(dir.join(&file)).unwrap());
        for length in [0, 4096, end - 4096, end] {
            assert_reported(dir.path(), &file, |dir| truncate(&dir.join(&file), length));
        }
        let foreign_file = other.path().join(names::segment_name(foreign.file));
        assert_reported(dir.path(), &file, |dir| replace(&dir.join(&file), &fs::read(foreign_file).unwrap()));
    }
}

#[test]
fn an_open_segment_that_lost_values_of_tables_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), Options::default()).unwrap();
    write_rounds(&db, 0..2);
    db.store().flush().unwrap();
    drop(db);
    let open = manifest(dir.path()).state.segments.into_values().find(|s| s.sealed.is_none()).unwrap();
    let file = names::segment_name(open.file);
    let report = assert_reported(dir.path(), &file, |dir| truncate(&dir.join(&file), 4096));
    // The manifest is reported, too: it names a flushed entry that the log has lost.
    assert!(report.problems.iter().any(|problem| problem.file.starts_with("MANIFEST")), "{report:?}");
    // Tables point to values behind the new end of the segment.
    assert!(report.problems.iter().any(|problem| problem.offset > Some(4096)), "{report:?}");
}

#[test]
fn a_check_of_a_directory_without_data_fails() {
    let dir = tempfile::tempdir().unwrap();
    assert!(run_check(dir.path()).unwrap_err().to_string().contains("holds no data"));
    assert!(run_check(&dir.path().join("nowhere")).is_err());
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}
