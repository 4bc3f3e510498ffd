//! Damaged directories, each with one kind of damage. The check reports the damage; repair restores what it
//! can read, and lists what is lost.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use kv_lsm::{Db, ScanRange};
use kv_manifest::{SegmentKind, names};
use kv_testkit::damage::{flip, replace, swap, truncate};
use kv_tools::repair::{RepairOptions, RepairedKeys};

use super::fixture::*;

/// Damages a copy of `old` and repairs it. The check and the repair must both report a problem in `file`.
#[track_caller]
fn damage_and_repair(old: &Fixture, file: &str, damage: impl FnOnce(&Path)) -> Repaired {
    let new = damage_and_repair_unreported(old, file, damage);
    let problems = &new.report.problems;
    assert!(problems.iter().any(|problem| problem.file == file), "{file}: {problems:?}");
    new
}

/// Like [`damage_and_repair`], but only the check must report the problem. The repair does not read all parts
/// of a file.
#[track_caller]
fn damage_and_repair_unreported(old: &Fixture, file: &str, damage: impl FnOnce(&Path)) -> Repaired {
    let dir = old.copy();
    damage(dir.path());
    let checked = check_dir(dir.path()).unwrap();
    assert!(checked.problems.iter().any(|problem| problem.file == file), "{file}: {checked:?}");
    let new = repaired(dir.path(), RepairOptions::default());
    assert_nothing_invented(old, &new);
    new
}

/// Checks the repaired contents. Each key has a version that it once had: the newest one, unless the report
/// lists the key as doubtful. The report names the loss of each missing key.
#[track_caller]
fn assert_nothing_invented(old: &Fixture, new: &Repaired) {
    let report = &new.report;
    let doubtful = keys(&report.doubtful_keys);
    for (key, version) in &new.contents {
        assert_eq!(old.versions.get(&(key.clone(), version.revision)), Some(&version.value), "{key:?}");
        let newest = old.contents.get(key).map(|newest| newest.revision);
        assert!(
            newest == Some(version.revision) || doubtful.contains(key),
            "{key:?} is not the newest version"
        );
    }
    let lost = keys(&report.lost_keys);
    let is_in_lost_range = |key: &Bytes| {
        report.lost_ranges.iter().any(|range| {
            range.from.as_ref().is_none_or(|from| from <= key) && range.to.as_ref().is_none_or(|to| key <= to)
        })
    };
    for (key, version) in old.contents.iter().filter(|(key, _)| !new.contents.contains_key(*key)) {
        let index = version.revision >> 16;
        let is_in_lost_entry = report.lost_entries.iter().any(|(from, to)| (*from..=*to).contains(&index));
        assert!(
            lost.contains(key) || is_in_lost_range(key) || is_in_lost_entry,
            "the loss of {key:?} is not reported"
        );
    }
}

/// Returns the keys of a list in a report. Checks that the list is complete.
fn keys(of: &RepairedKeys) -> BTreeSet<Bytes> {
    assert_eq!(of.count, of.listed.len() as u64);
    of.listed.iter().map(|key| key.key.clone()).collect()
}

/// Checks that the repair has restored everything.
#[track_caller]
fn assert_complete(old: &Fixture, new: &Repaired) {
    assert!(new.report.is_complete(), "{:?}", new.report);
    assert_eq!(values(&new.contents), values(&old.contents));
    assert_eq!(Some(&new.report.content_hash), check_dir(old.path()).unwrap().content_hash.as_ref());
}

/// Checks that the repair has restored everything, but does not claim it. Only its manifest shows where the log of a closed
/// embedded store ends.
#[track_caller]
fn assert_right_but_unproven(old: &Fixture, new: &Repaired) {
    assert!(!new.report.by_manifest && !new.report.is_complete());
    assert_eq!(new.report.lost_entries, [(new.report.applied.unwrap().index + 1, u64::MAX)]);
    assert!(values(&new.contents) == values(&old.contents));
}

#[test]
fn a_lost_or_damaged_current_file_costs_nothing() {
    for closed in [true, false] {
        let old = Fixture::make(COLLECTED, closed);
        let new = damage_and_repair(&old, "CURRENT", |dir| fs::remove_file(dir.join("CURRENT")).unwrap());
        assert!(new.report.by_manifest);
        assert_complete(&old, &new);
        assert_complete(&old, &damage_and_repair(&old, "CURRENT", |dir| flip(&dir.join("CURRENT"), 12)));
    }
}

#[test]
fn a_manifest_that_lost_its_end_costs_no_data() {
    for collected in [false, true] {
        let old = Fixture::make(collected, CLOSED);
        let manifest = old.manifest();
        let sets = &manifest.change_sets;
        let last = sets.last().unwrap().offset;
        // Offsets of all change-sets except the first one, at offset 4096, and the last one. The manifest is
        // truncated at about six of them.
        let cuts: Vec<u64> =
            sets.iter().map(|set| set.offset).filter(|at| (8192..last).contains(at)).collect();
        assert!(cuts.len() > 10);
        for at in cuts.iter().step_by(cuts.len() / 6) {
            let new = damage_and_repair(&old, &manifest.file, |dir| truncate(&dir.join(&manifest.file), *at));
            assert_right_but_unproven(&old, &new);
        }
    }
}

#[test]
fn a_manifest_with_a_flipped_bit_costs_no_data() {
    let old = Fixture::make(COLLECTED, CLOSED);
    let file = old.manifest().file;
    // A byte of the file header, and one of the first change-set.
    for at in [20, 4096 + 30] {
        let new = damage_and_repair(&old, &file, |dir| flip(&dir.join(&file), at));
        assert_right_but_unproven(&old, &new);
    }
}

/// Catches: a repair that restores only the end of the log, and reports that nothing is lost.
#[test]
fn without_manifest_and_tables_the_values_are_searched_and_the_loss_is_reported() {
    let old = Fixture::make(COLLECTED, CLOSED);
    let (dir, manifest) = (old.copy(), old.manifest());
    let mut files: Vec<String> = manifest.state.tables.keys().map(|id| names::table_name(*id)).collect();
    files.extend([manifest.file, names::CURRENT.into()]);
    files.iter().for_each(|file| fs::remove_file(dir.path().join(file)).unwrap());
    let new = repaired(dir.path(), RepairOptions { whole_log: Some(true), ..RepairOptions::default() });
    assert_nothing_invented(&old, &new);
    assert_eq!(new.report.lost_ranges.len(), 1, "{:?}", new.report);
    for (key, version) in old.contents.iter().filter(|(_, version)| version.segment.is_some()) {
        assert_eq!(new.contents.get(key).map(|found| &found.value), Some(&version.value), "{key:?}");
    }
}

#[test]
fn files_that_exchanged_their_names_cost_nothing() {
    let old = Fixture::make(COLLECTED, CLOSED);
    let state = old.manifest().state;
    let [a, b, ..] = &state.tables.keys().map(|id| names::table_name(*id)).collect::<Vec<_>>()[..] else {
        panic!("one table")
    };
    assert_complete(&old, &damage_and_repair(&old, a, |dir| swap(dir, a, b)));
    let segments =
        [SegmentKind::Log, SegmentKind::Values].map(|kind| names::segment_name(old.segment(kind).file));
    for named in &segments {
        assert_complete(&old, &damage_and_repair(&old, named, |dir| swap(dir, &segments[0], &segments[1])));
    }
}

#[test]
fn damaged_headers_footers_and_remaps_cost_nothing() {
    let old = Fixture::make(COLLECTED, CLOSED);
    for kind in [SegmentKind::Log, SegmentKind::Values] {
        let segment = old.segment(kind);
        assert!(!old.keys_in(segment.file).is_empty());
        let (file, end) = (names::segment_name(segment.file), segment.sealed.as_ref().unwrap().end);
        // Segment header, then the parts of the footer: group header, record header, body.
        for at in [20, end + 20, end + 100, end + 140] {
            let new = damage_and_repair_unreported(&old, &file, |dir| flip(&dir.join(&file), at));
            assert_complete(&old, &new);
        }
    }
}

#[test]
fn a_missing_or_foreign_segment_costs_only_its_own_values() {
    let (old, stranger) = (Fixture::make(COLLECTED, CLOSED), Fixture::make(!COLLECTED, CLOSED));
    let foreign_file = stranger.path().join(names::segment_name(stranger.segment(SegmentKind::Log).file));
    let foreign_bytes = fs::read(foreign_file).unwrap();
    for kind in [SegmentKind::Log, SegmentKind::Values] {
        let segment = old.segment(kind);
        let file = names::segment_name(segment.file);
        let expected = old.keys_in(segment.file);
        assert!(expected.len() > 5);
        let missing = damage_and_repair(&old, &file, |dir| fs::remove_file(dir.join(&file)).unwrap());
        let foreign = damage_and_repair(&old, &file, |dir| replace(&dir.join(&file), &foreign_bytes));
        for new in [missing, foreign] {
            assert_eq!(keys(&new.report.lost_keys), expected);
            assert_eq!(new.contents.len() + expected.len(), old.contents.len());
            assert!(new.report.doubtful_keys.count == 0 && new.report.lost_ranges.is_empty());
        }
    }
}

#[test]
fn a_damaged_value_costs_no_other_value() {
    let old = Fixture::make(COLLECTED, CLOSED);
    for kind in [SegmentKind::Log, SegmentKind::Values] {
        let file = names::segment_name(old.segment(kind).file);
        let keys_in = old.keys_in(old.segment(kind).file);
        let with_version = |key: Bytes| (key.clone(), &old.contents[&key]);
        // Compressible values repeat one byte.
        let mut incompressible =
            keys_in.into_iter().map(with_version).filter(|(_, version)| version.value[0] != version.value[1]);
        let (key, version) = incompressible.next().unwrap();
        let bytes = fs::read(old.path().join(&file)).unwrap();
        let Some(at) = bytes.windows(64).position(|window| *window == version.value[1000..1064]) else {
            panic!("the value of {key:?} is compressed")
        };
        let new = damage_and_repair(&old, &file, |dir| flip(&dir.join(&file), at as u64));
        assert_eq!(keys(&new.report.lost_keys), BTreeSet::from([key]));
        assert_eq!(new.contents.len() + 1, old.contents.len());
    }
}

#[test]
fn values_in_segments_are_restored_without_their_table() {
    let (old, stranger) = (Fixture::make(COLLECTED, CLOSED), Fixture::make(!COLLECTED, CLOSED));
    let state = old.manifest().state;
    let foreign_table = stranger.manifest().state.tables.into_keys().next().unwrap();
    let foreign_bytes = fs::read(stranger.path().join(names::table_name(foreign_table))).unwrap();
    for table in state.tables.values() {
        let file = names::table_name(table.id);
        let missing = damage_and_repair(&old, &file, |dir| fs::remove_file(dir.join(&file)).unwrap());
        let foreign = damage_and_repair(&old, &file, |dir| replace(&dir.join(&file), &foreign_bytes));
        for new in [missing, foreign] {
            for (key, version) in old.contents.iter().filter(|(_, version)| version.segment.is_some()) {
                assert_eq!(new.contents.get(key).map(|found| &found.value), Some(&version.value), "{key:?}");
            }
            // Keys outside of the range of the table are all there, too.
            let is_in_table = |key: &[u8]| *table.smallest <= *key && *key <= *table.largest;
            for key in old.contents.keys().filter(|key| !is_in_table(key)) {
                assert!(new.contents.contains_key(key), "{key:?}");
            }
        }
    }
}

#[test]
fn a_damaged_block_of_a_table_costs_no_value_in_segments() {
    let old = Fixture::make(COLLECTED, CLOSED);
    let state = old.manifest().state;
    let table = state.tables.values().max_by_key(|table| table.bytes).unwrap();
    let file = names::table_name(table.id);
    for at in (0..table.bytes).step_by(table.bytes as usize / 12) {
        let new = damage_and_repair(&old, &file, |dir| flip(&dir.join(&file), at));
        for (key, version) in old.contents.iter().filter(|(_, version)| version.segment.is_some()) {
            assert_eq!(
                new.contents.get(key).map(|found| &found.value),
                Some(&version.value),
                "{key:?} at {at}"
            );
        }
    }
    // Damage in the footer, the last 112 bytes, loses nothing.
    for at in [table.bytes - 1, table.bytes - 50, table.bytes - 112] {
        assert_complete(&old, &damage_and_repair(&old, &file, |dir| flip(&dir.join(&file), at)));
    }
}

#[test]
fn a_truncated_table_is_read_up_to_its_end() {
    let old = Fixture::make(!COLLECTED, CLOSED);
    let state = old.manifest().state;
    let table = state.tables.values().max_by_key(|table| table.bytes).unwrap();
    let file = names::table_name(table.id);
    for eighths in 1..8 {
        let new = damage_and_repair(&old, &file, |dir| truncate(&dir.join(&file), table.bytes * eighths / 8));
        // The end of the table is reported as lost, unless the log still has all of its versions.
        assert!(new.report.lost_ranges.len() == 1 || new.report.is_complete(), "{:?}", new.report);
    }
}

/// Catches: a deleted key or an old value that comes back without a warning, because the table with the
/// newer version is lost.
#[test]
fn versions_that_a_lost_table_may_have_replaced_are_doubtful() {
    let dir = tempfile::tempdir().unwrap();
    let (environment, _executor) = stepped();
    let db = Db::open_in(&environment, dir.path(), small()).unwrap();
    // Removes the earlier writes from the log, so that only tables have them: fills the segments of the log
    // with garbage, and purges them.
    let remove_writes_from_log = || {
        let noise =
            (0u32..100 << 10).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect::<Vec<_>>();
        for n in 0..6 {
            db.put(format!("z{n}").as_bytes(), noise.clone()).unwrap();
        }
        db.store().flush().unwrap();
        for n in 0..6 {
            db.delete(format!("z{n}").as_bytes()).unwrap();
        }
        db.store().flush().unwrap();
        let keep_bytes = 0;
        db.store().purge_candidate(keep_bytes).into_iter().for_each(|at| db.store().purge(at).unwrap());
    };
    for key in ["deleted", "replaced"] {
        db.put(key.as_bytes(), "old").unwrap();
    }
    remove_writes_from_log();
    db.store().compact_range(&ScanRange::default()).unwrap();
    db.delete(b"deleted").unwrap();
    db.put(b"replaced", "new").unwrap();
    remove_writes_from_log();
    let tables = kv_manifest::dump_manifest(&kv_vfs::RealVfs, dir.path()).unwrap().state.tables;
    let newer =
        tables.values().filter(|table| *table.smallest == *b"deleted").max_by_key(|table| table.seq_min);
    let newer = names::table_name(newer.unwrap().id);
    db.close().unwrap();
    fs::remove_file(dir.path().join(&newer)).unwrap();
    let new = repaired(dir.path(), RepairOptions::default());
    let expected: BTreeSet<Bytes> = ["deleted", "replaced"].map(Bytes::from).into();
    assert_eq!(new.contents.keys().cloned().collect::<BTreeSet<_>>(), expected);
    let outdated =
        new.contents.iter().filter(|(_, version)| version.value == "old").map(|(key, _)| key.clone());
    assert_eq!(keys(&new.report.doubtful_keys), outdated.collect(), "{:?}", new.report);
    assert!(!new.report.is_complete());
}
