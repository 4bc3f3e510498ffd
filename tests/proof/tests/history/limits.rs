//! Age and size of the history.

use std::sync::Arc;
use std::time::Duration;

use kv_lsm::{Census, Options};
use kv_manifest::history::{HistoryItem, HistoryStart};
use kv_proof::manifest_history::check_history;
use kv_proof::world::dir;
use kv_vfs::{Clock as _, Vfs as _};

use super::{HOUR, Machine, options};

const DAY: Duration = Duration::from_secs(86_400);

/// Returns the time for which the history tells the state.
fn reach(machine: &Machine) -> Duration {
    let first = machine.reader(HistoryStart::Oldest).find_map(|item| match item {
        HistoryItem::ChangeSet(found) => Some(found.change_set.unix_ms),
        _ => None,
    });
    Duration::from_millis(machine.clock.unix_ms() - first.unwrap())
}

/// Returns options for a disk of some MiB, of which GC leaves so many bytes free.
fn small_disk_options(reserve_bytes: u64) -> Options {
    let mut options = options();
    options.gc.reserve_bytes = reserve_bytes;
    options.recycled_bytes_max = 0;
    options.group_bytes_max = 16 << 10;
    options
}

/// Catches: a file that is deleted by the age of its first change-set; one that is continued, and so never deleted; a
/// file for each rewrite; a history that only a write can end.
#[test]
fn history_has_seven_days_and_little_more() {
    let mut machine = Machine::new();
    let db = machine.open(options());
    machine.work(&db, 7 * 24, HOUR);
    for _ in 0..4 * 24 {
        machine.work(&db, 1, HOUR);
        assert!((7 * DAY..9 * DAY).contains(&reach(&machine)), "{:?}", reach(&machine));
    }
    assert!(machine.history_files().len() <= 14, "{:?}", machine.history_files());
    machine.clock.advance(8 * DAY);
    machine.executor.run_timers();
    assert!(machine.history_files().len() <= 2, "{:?}", machine.history_files());
}

#[test]
fn clock_that_was_behind_deletes_no_earlier_history() {
    let mut machine = Machine::new();
    machine.clock.advance(30 * DAY);
    let db = machine.open(options());
    machine.work(&db, 48, HOUR);
    drop(db);
    let mut machine = Machine::with(machine.disk.kill_clone(), Arc::default());
    let db = machine.open(options());
    machine.work(&db, 20, Duration::ZERO);
    machine.clock.advance(32 * DAY);
    machine.executor.run_timers();
    assert_eq!(machine.changes()[0].change_set.number, 1);
}

/// Catches: a limit that counts only the age; a new manifest that displaces all packed files before it is packed itself.
#[test]
fn history_stays_within_its_share_of_the_disk() {
    let mut machine = Machine::new();
    machine.disk.set_space(3 << 20);
    let db = machine.open(small_disk_options(32 << 10));
    let limit = machine.disk.space(dir()).unwrap().total / 100;
    let mut has_reached_limit = false;
    for _ in 0..120 {
        // Keeps the disk from running low.
        db.gc_run().unwrap();
        machine.work(&db, 4, Duration::from_secs(60));
        let bytes = machine.history_bytes();
        assert!(bytes <= limit && (bytes > limit / 2 || !has_reached_limit), "{bytes} of {limit}");
        has_reached_limit |= bytes > limit * 9 / 10;
    }
    assert!(has_reached_limit && !check_history(&machine.disk), "{} of {limit}", machine.history_bytes());
    let parts = db.store().disk_map(&Census::default()).unwrap().parts.by_name();
    assert_eq!(parts["history"], machine.history_files().iter().map(|file| file.disk_bytes).sum::<u64>());
    assert!(!parts.contains_key("foreign"));
}

/// Catches: a history that keeps space which puts need; one that forgets last night as soon as the disk runs low; one
/// that never begins again.
#[test]
fn history_yields_to_a_full_disk() {
    let mut machine = Machine::new();
    let reserve = 192 << 10;
    let db = machine.open(Options { manifest_history_percent: 100, ..small_disk_options(reserve) });
    machine.work(&db, 150, HOUR);
    assert!(machine.history_bytes() > reserve / 16, "{:?}", machine.history_files());
    let bytes_with = |machine: &Machine, free_bytes| {
        // Another program takes what GC frees meanwhile.
        for _ in 0..30 {
            machine.disk.set_space(free_bytes);
            machine.executor.advance(Duration::from_secs(1));
        }
        machine.history_bytes()
    };
    assert!((1..=reserve / 16).contains(&bytes_with(&machine, 2 * reserve)), "{:?}", machine.history_files());
    assert_eq!(bytes_with(&machine, reserve / 8), 0);
    machine.disk.set_space(1 << 30);
    machine.work(&db, 20, HOUR);
    assert!(machine.history_files().len() >= 2);
    machine.disk.set_free_files(0);
    assert_eq!(bytes_with(&machine, 1 << 30), 0);
}

/// Catches: files that stay for ever after the history was switched off.
#[test]
fn history_that_is_switched_off_is_deleted() {
    let mut machine = Machine::new();
    let db = machine.open(options());
    machine.work(&db, 20, HOUR);
    drop(db);
    let db = machine.open(Options { manifest_history_age: None, ..options() });
    machine.work(&db, 20, HOUR);
    assert_eq!(machine.history_files(), []);
}
