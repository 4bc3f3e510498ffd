//! The state at a past time, across rewrites, crashes, copies and older programs.

use std::time::Duration;

use kv_fixture::rng::TestRng;
use kv_lsm::{Db, Options};
use kv_manifest::history::{HistoryItem, HistoryReader, HistoryStart};
use kv_manifest::{Edit, Manifest, ManifestState, dump_manifest, names};
use kv_proof::manifest_history::check_history;
use kv_proof::world::{dir, shared};
use kv_tools::repair::make_independent;
use kv_vfs::{Clock as _, Survival, Vfs as _};

use super::{HOUR, Machine, changes, numbers, options};

/// Reads up to the first change-set after this time, and returns the state before it.
fn state_at(reader: &mut HistoryReader, unix_ms: u64) -> Option<&ManifestState> {
    reader.find(|item| matches!(item, HistoryItem::ChangeSet(found) if found.change_set.unix_ms > unix_ms));
    reader.state()
}

/// Flushes so many times, and crashes after up to `operations_max` file operations of each process.
fn assert_past_is_kept(flushes: usize, operations_max: u64, options: &Options) {
    let mut machine = Machine::new();
    let mut rng = TestRng(3);
    let mut recorded: Vec<(u64, ManifestState)> = Vec::new();
    let mut crashes = 0;
    while recorded.len() < flushes {
        machine.disk.stop_after(1 + rng.below(operations_max));
        if let Ok(db) = Db::open_in(&machine.environment(), dir(), options.clone()) {
            while recorded.len() < flushes && machine.flush(&db).is_ok() && !machine.disk.is_off() {
                recorded.push((machine.clock.unix_ms(), db.store().state()));
                machine.clock.advance(Duration::from_secs(30));
            }
        }
        let seed = rng.below(1 << 30);
        machine = machine.on(match rng.below(5) {
            0 => machine.disk.kill_clone(),
            1 => machine.disk.crash_clone(&Survival::Synced),
            2 => machine.disk.crash_clone(&Survival::Torn { sector: 512, seed }),
            3 => machine.disk.crash_clone(&Survival::NamesSubset { seed }),
            _ => machine.disk.crash_clone(&Survival::Subset { seed }),
        });
        crashes += 1;
    }
    assert!(check_history(&machine.disk), "change-sets are missing");
    let mut reader = machine.reader(HistoryStart::Oldest);
    for (unix_ms, state) in &recorded {
        assert!(state_at(&mut reader, *unix_ms) == Some(state), "another state at {unix_ms}");
    }
    for (unix_ms, state) in recorded.iter().step_by(flushes / 20) {
        let mut reader = machine.reader(HistoryStart::UnixMs(*unix_ms));
        assert!(state_at(&mut reader, *unix_ms) == Some(state), "another state after a seek to {unix_ms}");
    }
    let is_rewrite = |item: &HistoryItem| matches!(item, HistoryItem::ChangeSet(found) if found.is_snapshot);
    let rewrites = machine.reader(HistoryStart::Oldest).filter(is_rewrite).count();
    let changes = machine.changes();
    let jobs = changes.iter().filter(|found| found.job.is_some()).count();
    let (files, bytes) = (machine.history_files().len(), machine.history_bytes());
    eprintln!(
        "{} change-sets, {jobs} jobs, {rewrites} rewrites, {crashes} crashes: {bytes} bytes in {files} files",
        changes.len()
    );
    assert!(rewrites >= 20 && crashes >= 20 && jobs >= flushes / 2);
}

/// Catches: a rewrite that deletes the old manifest; a packed file that replaces it before it is durable; a start that
/// deletes a manifest whose rename the crash has undone.
#[test]
fn state_at_a_time_is_the_one_that_was_recorded_then() {
    assert_past_is_kept(300, 300, &options());
}

#[test]
#[ignore = "takes minutes: `.ci/long` runs it"]
fn state_at_a_time_outlasts_ten_thousand_flushes() {
    let manifest_rewrite_bytes_min = Options::default().manifest_rewrite_bytes_min;
    assert_past_is_kept(10_000, 3_000, &Options { manifest_rewrite_bytes_min, ..options() });
}

/// Catches: a seek that reads everything; one that begins at the snapshot which has the wanted number, behind the change.
#[test]
fn reader_begins_shortly_before_each_number() {
    let mut machine = Machine::new();
    let db = machine.open(options());
    machine.work(&db, 40, 3 * HOUR);
    let last = db.store().state().number;
    for number in 1..=last {
        let found = numbers(&changes(machine.reader(HistoryStart::Number(number))));
        assert!(found.contains(&number) && found[0] + 40 > number, "{number}: {found:?}");
    }
}

/// Catches: a reader that reports a gap or a missing file, because the store has renamed or joined files meanwhile.
#[test]
fn reader_misses_nothing_while_the_store_rewrites() {
    for (pause, read_before) in [(Duration::ZERO, 0), (Duration::ZERO, 5), (HOUR, 0), (HOUR, 30)] {
        let mut machine = Machine::new();
        let db = machine.open(options());
        machine.work(&db, 30, pause);
        let last = db.store().state().number;
        let mut reader = machine.reader(HistoryStart::Oldest);
        let mut items: Vec<_> = reader.by_ref().take(read_before).collect();
        machine.work(&db, 30, pause);
        items.extend(reader);
        assert!(items.iter().all(|item| matches!(item, HistoryItem::ChangeSet(_))), "{items:?}");
        let found = changes(items);
        assert!(found.len() as u64 >= last);
        for (found, expected) in found.into_iter().zip(machine.changes()) {
            assert_eq!((found.change_set, found.job), (expected.change_set, expected.job));
        }
    }
}

/// Catches: a state that is followed across missing change-sets; a gap that counts as damage.
#[test]
fn rewrites_of_an_older_program_leave_a_gap() {
    let mut machine = Machine::new();
    let db = machine.open(options());
    machine.work(&db, 20, HOUR);
    drop(db);
    // Like an older program, a plain manifest deletes the file that it replaces, and leaves the history alone.
    let first = dump_manifest(&machine.disk, dir()).unwrap().change_sets[0].change_set.number + 1;
    let mut manifest = Manifest::open(shared(&machine.disk), machine.clock.clone(), dir()).unwrap();
    manifest.set_rewrite_bytes_min(0);
    (0..10).for_each(|_| _ = manifest.append("older", vec![Edit::NextFile(0)]).unwrap());
    let last = dump_manifest(&machine.disk, dir()).unwrap().change_sets[0].change_set.number;
    let db = machine.open(options());
    machine.work(&db, 20, HOUR);
    assert!(!check_history(&machine.disk));
    let mut reader = machine.reader(HistoryStart::Oldest);
    let gap = reader.find(|item| !matches!(item, HistoryItem::ChangeSet(_)));
    assert_eq!(gap, Some(HistoryItem::Gap { first, last }));
    assert_eq!(reader.state().unwrap().number, first - 1);
    assert!(matches!(reader.next(), Some(HistoryItem::ChangeSet(found)) if found.is_snapshot));
    assert!(reader.state().is_none());
}

/// Catches: keys of old tables that outlast `kvadmin manifest rewrite`; the history of another cluster in a restored store.
#[test]
fn explicit_rewrite_and_restore_drop_the_history() {
    for is_restore in [false, true] {
        let mut machine = Machine::new();
        let db = machine.open(options());
        machine.work(&db, 20, HOUR);
        drop(db);
        assert!(machine.history_files().len() >= 2);
        if is_restore {
            make_independent(&machine.environment(), dir(), 5).unwrap();
        } else {
            Manifest::open(shared(&machine.disk), machine.clock.clone(), dir()).unwrap().rewrite().unwrap();
        }
        let machine = machine.on(machine.disk.crash_clone(&Survival::Synced));
        assert_eq!(machine.history_files(), []);
        let last = dump_manifest(&machine.disk, dir()).unwrap().state.number;
        let db = machine.open(options());
        machine.executor.run_until_idle();
        assert_eq!(numbers(&machine.changes()), (last + 1..=db.store().state().number).collect::<Vec<_>>());
    }
}

/// Catches: change-sets and jobs that never happened to this directory, after its old files were copied over it.
#[test]
fn later_history_is_dropped_if_an_earlier_copy_returns() {
    let mut machine = Machine::new();
    let db = machine.open(options());
    machine.work(&db, 20, HOUR);
    drop(db);
    let earlier = machine.disk.crash_clone(&Survival::Everything);
    let db = machine.open(options());
    machine.work(&db, 20, HOUR);
    drop(db);
    let mut copy = machine.on(earlier);
    let expected = copy.changes();
    for file in machine.history_files() {
        let path = dir().join(&file.name);
        if file.name == names::HISTORY_JOBS || !copy.disk.exists(&path).unwrap() {
            copy.disk.write_file(&path, &machine.disk.read_file(&path).unwrap()).unwrap();
        }
    }
    let now = copy.clock.unix_ms();
    let db = copy.open(options());
    copy.work(&db, 30, HOUR);
    assert!(check_history(&copy.disk));
    for found in &copy.changes()[expected.len()..] {
        let is_job = ["flush", "compact", "gc"].iter().any(|job| found.change_set.cause.starts_with(job));
        assert!(found.change_set.unix_ms >= now && found.job.is_some() == is_job, "{found:?}");
    }
}
