//! Removes each file and each pair of files, and cuts the manifest. A repair must then restore exactly the acknowledged
//! contents, or report what may be missing.
//!
//! By default, only a part of the pairs is tried. `KV_LOSS_SEEDS=N` tries all of them, in N histories of each kind.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::{Db, ScanRange};
use kv_manifest::{Edit, LoggedChangeSet, dump_manifest, names};
use kv_tools::repair::{RepairOptions, RepairReport, RepairedKeys, repair};
use kv_vfs::{MemVfs, Vfs};

use super::histories::*;

/// One in this many pairs is tried by default.
const PAIRS_STEP: usize = 11;

#[derive(Clone, Debug)]
enum Loss {
    File(PathBuf),
    /// The manifest ends at this offset.
    Cut(PathBuf, usize),
}

#[derive(Debug, Default)]
struct Tally {
    cases: u64,
    /// Cases that the report calls complete.
    exact: u64,
    /// Cases with an incomplete report, and with the right contents nevertheless.
    reported_but_right: u64,
    /// Cases with an incomplete report, and with other contents.
    reported: u64,
    /// Cases with a complete report and wrong contents.
    wrong: Vec<String>,
}

fn repair_after(disk: &MemVfs, losses: &[&Loss]) -> (RepairReport, Contents) {
    let disk = disk.kill_clone();
    for loss in losses {
        match loss {
            Loss::File(path) => disk.remove(path).unwrap(),
            Loss::Cut(path, end) => disk.write_file(path, &disk.read_file(path).unwrap()[..*end]).unwrap(),
        }
    }
    let ((environment, _executor), into) = (environment(&disk), Path::new("/new"));
    let settings = RepairOptions {
        node_id: Some(0),
        whole_log: Some(true),
        store: options(),
        ..RepairOptions::default()
    };
    let report = repair(&environment, Path::new(DIR), into, settings, &|_| {}).unwrap();
    let db = Db::open_in(&environment, into, options()).unwrap();
    let keys = db.scan(ScanRange::default()).unwrap().map(|item| item.unwrap().key);
    let contents =
        keys.filter(|key| key[0] != 0).map(|key| (key.clone(), db.get(&key).unwrap().unwrap().value));
    (report, contents.collect())
}

/// Returns the keys that are wrong or missing, and of which the report does not warn.
fn unreported(
    report: &RepairReport,
    found: &Contents,
    expected: &Contents,
    last_writes: &LastWrites,
) -> BTreeSet<Bytes> {
    let lists = |keys: &RepairedKeys, key: &Bytes| keys.listed.iter().any(|listed| listed.key == key);
    let is_in_lost_range = |key: &Bytes| {
        report.lost_ranges.iter().any(|range| {
            range.from.as_ref().is_none_or(|from| from <= key) && range.to.as_ref().is_none_or(|to| key <= to)
        })
    };
    let is_lost_entry =
        |index: &u64| report.lost_entries.iter().any(|(from, to)| (from..=to).contains(&index));
    let is_reported = |key: &Bytes| {
        last_writes.get(key).is_some_and(is_lost_entry)
            || lists(&report.doubtful_keys, key)
            || !found.contains_key(key) && (lists(&report.lost_keys, key) || is_in_lost_range(key))
    };
    let keys = found.keys().chain(expected.keys());
    keys.filter(|key| found.get(*key) != expected.get(*key) && !is_reported(key)).cloned().collect()
}

fn files_with(disk: &MemVfs, part_of_name: &str) -> Vec<Loss> {
    let files = disk.files().into_iter().filter(|path| path.to_string_lossy().contains(part_of_name));
    files.map(Loss::File).collect()
}

fn sweep(history: History, pairs_step: usize, tally: &mut Tally) {
    let (disk, expected, last_writes) = history.run_with_last_writes();
    let manifest = dump_manifest(&disk, Path::new(DIR)).unwrap();
    let path = Path::new(DIR).join(&manifest.file);
    assert_eq!(manifest.state.purge_floor.is_some(), history.is_purged || history.is_forked);
    let files: Vec<Loss> = [".sst", ".seg", "MANIFEST", names::CURRENT, names::CHANGES]
        .iter()
        .flat_map(|name| files_with(&disk, name))
        .collect();
    // Before each change-set, and within it.
    let ends = manifest.change_sets.iter().flat_map(|set| [set.offset, set.offset + set.length / 2]);
    let cuts: Vec<Loss> = ends.map(|end| Loss::Cut(path.clone(), end as usize)).collect();
    let mut pairs = Vec::new();
    for (number, first) in files.iter().enumerate() {
        let is_manifest = matches!(first, Loss::File(file) if *file == path);
        let others = files[number + 1..].iter().chain(cuts.iter().filter(|_| !is_manifest));
        pairs.extend(others.map(|second| vec![first, second]));
    }
    // The end of the manifest, or all of it, and several of the newest segments.
    let (segments, whole_manifest) = (files_with(&disk, ".seg"), Loss::File(path.clone()));
    for first in 0..segments.len() - 1 {
        let ends = cuts.iter().step_by(2).chain([&whole_manifest]);
        pairs.extend(ends.map(|end| segments[first..].iter().chain([end]).collect()));
    }
    let singles = files.iter().chain(&cuts).map(|loss| vec![loss]);
    let (whole, contents) = repair_after(&disk, &[]);
    assert!(whole.is_complete() && contents == expected, "{history:?}: {whole:?}");
    for losses in singles.chain(pairs.into_iter().step_by(pairs_step)) {
        let (report, found) = repair_after(&disk, &losses);
        let unreported = unreported(&report, &found, &expected, &last_writes);
        tally.cases += 1;
        match (report.is_complete(), found == expected) {
            _ if !unreported.is_empty() => {
                tally.wrong.push(format!("{history:?}, {losses:?}: {unreported:?}"))
            }
            (true, _) => tally.exact += 1,
            (false, true) => tally.reported_but_right += 1,
            (false, false) => tally.reported += 1,
        }
    }
}

/// Catches: "nothing is lost" without a manifest and a table, without the end of the manifest and of the log, or with a
/// hole in the purged log; entries of a deposed leader that take the place of a lost table.
#[test]
fn a_repair_is_exact_or_reports_what_may_be_missing() {
    let seeds = std::env::var("KV_LOSS_SEEDS").ok().map(|seeds| seeds.parse::<u64>().unwrap());
    let mut tally = Tally::default();
    for number in 0..8 * seeds.unwrap_or(1) {
        let [is_node, is_purged, is_closed] = [1, 2, 4].map(|bit| number & bit > 0);
        let history =
            History { seed: number + number / 4, is_node, is_purged, is_closed, is_forked: number % 3 == 2 };
        sweep(history, seeds.map_or(PAIRS_STEP, |_| 1), &mut tally);
    }
    let Tally { cases, exact, reported_but_right, reported, wrong } = tally;
    println!(
        "{cases} cases: {exact} exact, {reported_but_right} right but reported as doubtful, {reported} reported, {} wrong",
        wrong.len()
    );
    assert!(wrong.is_empty(), "{:#?}", &wrong[..wrong.len().min(10)]);
    assert!(exact > cases / 10 && reported > cases / 10);
}

/// Catches: a repair that reports doubt, or loses sums and conditional writes, although the log has everything.
#[test]
fn an_unbroken_log_replaces_the_manifest_and_all_tables() {
    for (is_node, is_closed) in [(false, false), (true, false), (true, true)] {
        let (disk, expected) =
            History { seed: 1, is_node, is_purged: false, is_closed, is_forked: false }.run();
        for names in [&[".sst"][..], &["MANIFEST"], &[".sst", "MANIFEST"]] {
            let losses: Vec<Loss> = names.iter().flat_map(|name| files_with(&disk, name)).collect();
            let (report, found) = repair_after(&disk, &losses.iter().collect::<Vec<_>>());
            assert!(
                report.is_complete() && found == expected,
                "{is_node}, {is_closed}, {names:?}: {report:?}"
            );
        }
    }
}

/// Catches: a repair without a manifest that does not search the segments if any table is left.
#[test]
fn values_in_segments_are_restored_without_the_manifest_and_their_table() {
    let (disk, expected) =
        History { seed: 2, is_node: true, is_purged: true, is_closed: true, is_forked: false }.run();
    let manifest = files_with(&disk, "MANIFEST").remove(0);
    for table in files_with(&disk, ".sst") {
        let (report, found) = repair_after(&disk, &[&manifest, &table]);
        assert!(!report.is_complete() && report.lost_entries.is_empty(), "{table:?}: {report:?}");
        for (key, value) in expected.iter().filter(|(_, value)| value.len() > 1_024) {
            assert!(found.get(key) == Some(value), "{table:?}: {key:?}");
        }
    }
}

/// Catches: an outdated manifest that is preferred to the whole one beside it.
#[test]
fn an_outdated_current_file_costs_nothing() {
    let (disk, mut expected) =
        History { seed: 3, is_node: false, is_purged: true, is_closed: true, is_forked: false }.run();
    let outdated = [dump_manifest(&disk, Path::new(DIR)).unwrap().file, names::CURRENT.into()]
        .map(|name| (disk.read_file(&Path::new(DIR).join(&name)).unwrap(), name));
    let (environment, _executor) = environment(&disk);
    let db = Db::open_in(&environment, DIR, options()).unwrap();
    db.put("later", "value").unwrap();
    expected.insert("later".into(), "value".into());
    db.close().unwrap();
    for (bytes, name) in outdated {
        kv_manifest::replace_file(&disk, Path::new(DIR), &name, &bytes).unwrap();
    }
    let (report, found) = repair_after(&disk, &[]);
    assert!(report.is_complete() && report.by_manifest && found == expected, "{report:?}");
}

/// Catches: a lost end of the manifest that is not noticed, because GC has written the newest file; a dropped key space
/// that returns with "nothing is lost".
#[test]
fn a_drop_that_is_lost_with_the_end_of_the_manifest_is_reported() {
    let (disk, _) =
        History { seed: 3, is_node: false, is_purged: false, is_closed: true, is_forked: false }.run();
    let (environment, executor) = environment(&disk);
    let db = Db::open_in(&environment, DIR, options()).unwrap();
    db.keyspace("dropped").unwrap().put("old", "").unwrap();
    db.flush().unwrap();
    db.store().purge(db.store().flushed().unwrap()).unwrap();
    assert!(!db.store().gc_run().unwrap().is_empty());
    db.drop_keyspace("dropped").unwrap();
    executor.advance(Duration::from_millis(200));
    drop(db);
    let manifest = dump_manifest(&disk, Path::new(DIR)).unwrap();
    let drops = |set: &&LoggedChangeSet| {
        set.change_set.edits.iter().any(|edit| matches!(edit, Edit::KeySpace { name: None, .. }))
    };
    let end = manifest.change_sets.iter().find(drops).unwrap().offset as usize;
    let (report, _) = repair_after(&disk, &[&Loss::Cut(Path::new(DIR).join(&manifest.file), end)]);
    assert!(!report.by_manifest && report.doubtful_keys.count > 0, "{report:?}");
}

/// Catches: "nothing is lost" although `CHANGES`, or a table that the manifest does not name, has later entries.
#[test]
fn older_copies_of_manifest_and_log_are_reported() {
    for evidence in [names::CHANGES, ".sst"] {
        let (disk, _) =
            History { seed: 1, is_node: true, is_purged: false, is_closed: true, is_forked: false }.run();
        let later = disk.kill_clone();
        let (environment, _executor) = environment(&later);
        let store = open_node(&environment);
        write_node(&store, &mut TestRng(1), &mut Contents::new());
        store.close().unwrap();
        store.stop();
        for path in later.files().into_iter().filter(|path| path.to_string_lossy().contains(evidence)) {
            let name = path.file_name().unwrap().to_str().unwrap();
            kv_manifest::replace_file(&disk, Path::new(DIR), name, &later.read_file(&path).unwrap()).unwrap();
        }
        let (report, _) = repair_after(&disk, &[]);
        assert!(!report.lost_entries.is_empty(), "{evidence}: {report:?}");
    }
}
