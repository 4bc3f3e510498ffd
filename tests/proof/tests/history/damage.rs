//! Damaged and missing files: the store does not notice, and the reader goes on.

use kv_manifest::history::{HistoryChangeSet, HistoryItem, HistoryReader, HistoryStart};
use kv_manifest::{dump_manifest, names};
use kv_proof::world::{dir, shared};
use kv_tools::offline;
use kv_vfs::{Survival, Vfs as _};

use super::{HOUR, Machine, changes, numbers, options};

/// Returns a stopped store with several packed files of several blocks, and a manifest with several change-sets.
fn stopped_store() -> Machine {
    let mut machine = Machine::new();
    let db = machine.open(options());
    machine.work(&db, 50, HOUR);
    while dump_manifest(&machine.disk, dir()).unwrap().change_sets.len() != 8 {
        machine.work(&db, 1, HOUR);
    }
    db.store().stop();
    machine
}

/// Returns a copy of the machine in which the file has these contents; `None`: it is missing.
fn with_file(machine: &Machine, name: &str, contents: Option<&[u8]>) -> Machine {
    let copy = machine.on(machine.disk.crash_clone(&Survival::Everything));
    match contents {
        Some(bytes) => copy.disk.write_file(&dir().join(name), bytes).unwrap(),
        None => copy.disk.remove(&dir().join(name)).unwrap(),
    }
    copy
}

fn flipped(bytes: &[u8], at: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[at] ^= 1 << (at % 8);
    bytes
}

fn has_damage_in(items: &[HistoryItem], name: &str) -> bool {
    items.iter().any(|item| matches!(item, HistoryItem::Damage(damage) if damage.file == name))
}

/// Catches: a start, a check or a later rewrite that depends on a history file.
#[test]
fn store_ignores_any_damage_of_its_history() {
    let machine = stopped_store();
    for file in machine.history_files() {
        let bytes = machine.disk.read_file(&dir().join(&file.name)).unwrap();
        let half = bytes.len() / 2;
        let damaged =
            [vec![], bytes[..half].to_vec(), flipped(&bytes, 20), flipped(&bytes, half), vec![0xff; 9_000]];
        for contents in damaged.iter().map(|bytes| Some(&bytes[..])).chain([None]) {
            let mut copy = with_file(&machine, &file.name, contents);
            let report = offline::check(&shared(&copy.disk), dir(), &|_| {}).unwrap();
            assert!(report.problems.is_empty(), "{}: {:?}", file.name, report.problems);
            let db = copy.open(options());
            let opened_at = db.store().state().number;
            copy.work(&db, 15, HOUR / 60);
            let new: Vec<_> =
                copy.changes().into_iter().filter(|found| found.change_set.number > opened_at).collect();
            assert_eq!(numbers(&new), (opened_at + 1..=db.store().state().number).collect::<Vec<_>>());
            assert!(new.iter().all(|found| found.job.is_some() || found.change_set.cause != "flush"));
        }
    }
}

/// Catches: damage that is not reported; a reader that ends at it, or loses more than the damaged frame or block.
#[test]
fn reader_marks_damage_and_loses_only_its_frame_or_block() {
    let machine = stopped_store();
    let all = machine.changes();
    let manifest = dump_manifest(&machine.disk, dir()).unwrap();
    let packed = machine.history_files()[1].name.clone();
    assert!(names::history_number(&packed).is_some());
    // Damage to the last change-set looks like an unfinished write.
    let last_frame = manifest.change_sets.last().unwrap().offset as usize;
    for (name, step) in [(packed, 23), (manifest.file, 2_039)] {
        let bytes = machine.disk.read_file(&dir().join(&name)).unwrap();
        let starts = (0..bytes.len())
            .filter(|at| [&b"KVHB"[..], b"KVCS"].iter().any(|magic| bytes[*at..].starts_with(magic)));
        let starts: Vec<usize> = starts.collect();
        assert!(starts.len() >= 2, "{name}");
        let places = (0..bytes.len()).step_by(step).chain(starts.iter().map(|start| start + 13));
        for at in places.filter(|at| *at < last_frame) {
            let hit = starts.iter().rfind(|start| **start <= at).map(|start| *start as u64);
            let is_intact = |found: &&HistoryChangeSet| found.file != name || Some(found.offset) != hit;
            let copy = with_file(&machine, &name, Some(&flipped(&bytes, at)));
            let items: Vec<_> = copy.reader(HistoryStart::Oldest).collect();
            assert!(has_damage_in(&items, &name), "{name} at {at}");
            let found = numbers(&changes(items));
            assert!(
                all.iter().filter(is_intact).all(|intact| found.contains(&intact.change_set.number)),
                "{name} at {at}"
            );

            let lone: Vec<_> = HistoryReader::of_file(&copy.disk, &dir().join(&name)).unwrap().collect();
            assert!(has_damage_in(&lone, &name), "lone {name} at {at}");
            let in_file = all.iter().filter(is_intact).filter(|intact| intact.file == name).count();
            assert!(changes(lone).len() >= in_file, "lone {name} at {at}");
        }
    }
}

/// Catches: a packed file that is cut between two blocks, and passes for a whole one.
#[test]
fn reader_notices_each_cut_of_a_packed_file() {
    let machine = stopped_store();
    let name = &machine.history_files()[1].name;
    let bytes = machine.disk.read_file(&dir().join(name)).unwrap();
    let disk = machine.disk.crash_clone(&Survival::Everything);
    for length in (0..bytes.len()).filter(|at| at % 37 == 0 || bytes[*at..].starts_with(b"KVHB")) {
        disk.write_file(&dir().join(name), &bytes[..length]).unwrap();
        let items: Vec<_> = HistoryReader::of_file(&disk, &dir().join(name)).unwrap().collect();
        assert!(has_damage_in(&items, name), "{length} bytes");
    }
}

/// Catches: a reader that needs `CURRENT`, or the manifest that it names.
#[test]
fn reader_needs_neither_current_nor_the_manifest() {
    let machine = stopped_store();
    let all = machine.changes();
    let manifest = dump_manifest(&machine.disk, dir()).unwrap().file;
    for (name, contents) in
        [(names::CURRENT, None), (names::CURRENT, Some(&b"MANIFEST-0"[..])), (&manifest, None)]
    {
        let items: Vec<_> = with_file(&machine, name, contents).reader(HistoryStart::Oldest).collect();
        assert!(has_damage_in(&items, names::CURRENT), "{name}");
        assert_eq!(
            changes(items),
            all.iter().filter(|found| found.file != name).cloned().collect::<Vec<_>>()
        );
    }
}
