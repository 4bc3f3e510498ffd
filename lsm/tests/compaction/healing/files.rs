//! Damaged files of values are written anew, with the values of a twin.

use std::cell::Cell;

use kv_fixture::heal::{heal_alone, heal_damaged, heal_from};
use kv_lsm::heal::{FetchOutcome, FileFault, FileHealer, HealStep, lists_all_lost_values};
use kv_lsm::{DamagedValue, Options, Store};
use kv_vfs::Survival;
use kv_vlog::Op;

use super::pair::*;
use crate::snapshot::node::assert_no_orphans;

const VALUE_BYTES: usize = 9_000;

fn key(number: u64) -> String {
    format!("key{number:03}")
}

/// Returns a pair with five values in one complete file, of which these are damaged. A scrub has found that.
fn with_damaged(numbers: &[u64]) -> Pair {
    let pair = Pair::new(options());
    for number in 0..5 {
        pair.write(put(key(number), noise(number, VALUE_BYTES)));
    }
    pair.complete_files();
    for number in numbers {
        pair.flip("seg", &noise(*number, VALUE_BYTES)[..16]);
    }
    scrub(&pair.store);
    pair
}

fn scrub(store: &Store) {
    assert_eq!(store.files().into_iter().filter(|file| store.verify_file(*file).is_err()).count(), 1);
}

fn unreadable(store: &Store) -> Vec<u64> {
    (0..5).filter(|number| store.get(key(*number).as_bytes(), None).is_err()).collect()
}

fn is_due(pair: &Pair) -> bool {
    let mut healer = FileHealer::begin(pair.store.clone(), FileFault::Damaged);
    healer.step(FetchOutcome::Answered, u64::MAX) != HealStep::End
}

/// Catches: a healing that needs all copies in memory at once; readable values that are fetched.
#[test]
fn two_hundred_mib_of_damage_in_one_file_heal() {
    const LONG_BYTES: usize = 4 << 20;
    const DAMAGED: u64 = 50;
    let long = Options { segment_bytes: 256 << 20..=256 << 20, ..options() };
    let pair = Pair::with_twin(long.clone(), long);
    let value = noise(1, LONG_BYTES);
    for number in 0..DAMAGED + 3 {
        pair.write(put(key(number), value.clone()));
    }
    let [file] = pair.complete_files()[..] else { unreachable!("one segment has all values") };
    let path = pair.files("seg").remove(0);
    for number in 0..DAMAGED {
        pair.disk.corrupt(&path, (2 * number + 1) * LONG_BYTES as u64 / 2, 1).unwrap();
    }
    scrub(&pair.store);
    let fetched = Cell::new(0);
    let of_twin = |lost: &DamagedValue| {
        fetched.update(|count| count + 1);
        pair.twin.export().version(&lost.owner, lost.revision)
    };
    assert_eq!((heal_damaged(&pair.store, &of_twin).unwrap(), fetched.get()), (1, DAMAGED));
    assert!(pair.store.state().owner_of(file).is_none() && pair.store.damages().is_empty());
    for number in 0..DAMAGED + 3 {
        assert!(pair.store.get(key(number).as_bytes(), None).unwrap().unwrap().value == value);
    }
}

/// Catches: fetched values that only memory has, because no replica has their neighbour; readable values that are copied, too.
#[test]
fn fetched_values_beside_a_lacking_one_survive_a_power_loss() {
    let pair = with_damaged(&[1, 3]);
    let files_before = pair.store.state().segments.len();
    let all_but_one = |lost: &DamagedValue| match lost.key == key(3) {
        true => Ok(None),
        false => pair.twin.export().version(&lost.owner, lost.revision),
    };
    assert_eq!(heal_damaged(&pair.store, &all_but_one).unwrap(), 0);
    let state = pair.store.state();
    let new_values = state.segments.values().skip(files_before).map(|it| it.sealed.as_ref().unwrap().values);
    assert_eq!(Vec::from_iter(new_values), [1]);

    let pair = pair.restarted_on(pair.disk.crash_clone(&Survival::Synced));
    assert_eq!(unreadable(&pair.store), [3]);
    assert_eq!(heal_from(&pair.store, &pair.twin).unwrap(), 1);
    pair.assert_healed();
}

/// Catches: a file and all tables that are read every few seconds in vain; a file that stays damaged after its obstacle has ended.
#[test]
fn file_that_lacks_a_value_waits_for_a_copy_a_delete_or_a_scrub() {
    let add_copy = |pair: &Pair| {
        let lost = pair.store.lost_values().remove(1);
        let copy = pair.twin.export().version(&lost.owner, lost.revision).unwrap().unwrap();
        pair.store.add_copy(&lost, copy).unwrap();
    };
    let delete = |pair: &Pair| _ = pair.write(Op::Delete { key: key(1).into() });
    let events: [fn(&Pair); _] = [add_copy, delete, |pair| scrub(&pair.store)];
    for event in events {
        let pair = with_damaged(&[1, 3]);
        assert_eq!(heal_alone(&pair.store), 0);
        let listed = Vec::from_iter(pair.store.lost_values().into_iter().map(|lost| lost.key));
        assert_eq!(listed, [key(1), key(3)]);
        assert!(lists_all_lost_values(&pair.store) && !is_due(&pair));
        assert_no_orphans(&pair.disk, &pair.store);
        event(&pair);
        assert_eq!(heal_from(&pair.store, &pair.twin).unwrap(), 1);
        pair.assert_healed();
    }
}

/// Catches: a pass over all tables, or a request, for damage that a read has found and fetched.
#[test]
fn copies_of_reads_spare_the_pass_over_the_tables() {
    let pair = with_damaged(&[2]);
    assert_eq!(unreadable(&pair.store), [2]);
    let lost = pair.store.lost_values().remove(0);
    let copy = pair.twin.export().version(&lost.owner, lost.revision).unwrap().unwrap();
    pair.store.add_copy(&lost, copy).unwrap();
    let mut healer = FileHealer::begin(pair.store.clone(), FileFault::Damaged);
    assert!(matches!(healer.step(FetchOutcome::Answered, u64::MAX), HealStep::Written { .. }));
    assert_eq!(healer.passes(), 0);
    pair.assert_healed();
}
