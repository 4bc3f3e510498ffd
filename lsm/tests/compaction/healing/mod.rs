//! Healing together with other features: entries that read keys, long values, cold files, snapshots and past revisions.

mod files;
mod pair;
mod refill;

use std::sync::Arc;

use kv_lsm::{Expect, Expiry, Options, ScanRange, StoreError};
use kv_vfs::{MemObjects, ObjectService, Survival};
use kv_vlog::{Compression, Op, OpValue, PartList, PartSource, StoredValue};
use parking_lot::Mutex;

use self::pair::*;
use crate::snapshot::node::{assert_no_orphans, value};

fn with_cold_files(objects: &MemObjects) -> Options {
    let mut options = options();
    options.cold.objects = Some(Arc::new(objects.clone()));
    options
}

fn with_past_revisions() -> Options {
    Options { keep_versions: 1_000, ..options() }
}

/// Returns the text at a length that fills a block.
fn whole_block(text: &str) -> String {
    format!("{text:64}")
}

fn touch(list: &PartList, revision: u64) -> Op {
    join("long value", &PartList { source: PartSource::Version(revision), ..list.clone() })
}

/// Catches: a repair that drops the version which an unflushed entry has read, so that its replay decides differently.
#[test]
fn replay_after_a_healing_has_the_same_results() {
    for case in ["addition", "condition", "lock that has expired since", "touch"] {
        let mut pair = Pair::new(options());
        let list = pair.upload();
        let first = match case {
            "touch" => join("long value", &list),
            "lock that has expired since" => put_until("long value", "1000", Expiry::at(150)),
            _ => put("long value", "1000"),
        };
        let revision = pair.write(first);
        let files = pair.complete_files();
        let check = |expect| Op::Check { key: "long value".into(), expect };
        pair.try_write(match case {
            "addition" => vec![Op::Add { key: "long value".into(), summand: 1 }],
            "condition" => vec![check(Expect::Seq(revision)), put("long value", "new")],
            "touch" => vec![touch(&list, revision)],
            _ => vec![check(Expect::Absent), put("refused", "value")],
        });
        pair.time = 200;
        pair.write(put("later", "value"));
        pair.flip("sst", "long value");
        pair.heal_table().unwrap();
        let remaining = pair.store.state();
        let files: Vec<_> = files.into_iter().filter(|file| remaining.owner_of(*file).is_some()).collect();
        if !files.is_empty() {
            pair.store.collect(&files).unwrap();
        }
        println!("{case}");
        pair.assert_healed();
    }
}

/// Catches: a repair that goes on without its flush, or waits for ever, if the disk is full.
#[test]
fn healing_waits_while_the_disk_has_no_space_for_its_flush() {
    let pair = Pair::new(options());
    pair.write(put("counter", "1000"));
    pair.store.flush().unwrap();
    pair.write(Op::Add { key: "counter".into(), summand: 1 });
    (0..100).for_each(|number| _ = pair.write(put(number.to_string(), noise(number, 900))));
    pair.flip("sst", "counter");
    // Enough for the repaired table, but not for the flush.
    pair.disk.set_space(32 << 10);
    assert!(matches!(pair.heal_table(), Err(StoreError::Cancelled(_))));
    assert_eq!(pair.store.damaged_tables().len(), 1);
    pair.disk.set_space(1 << 30);
    pair.heal_table().unwrap();
    pair.assert_healed();
}

/// Catches: a store that stops at a join, because the pointers of the parts are in a damaged block.
#[test]
fn join_finds_parts_whose_pointers_are_lost() {
    for (is_touch, is_cold) in [(false, false), (false, true), (true, false), (true, true)] {
        let objects = MemObjects::new();
        let pair = Pair::new(with_cold_files(&objects));
        let list = pair.upload();
        let op = if is_touch {
            touch(&list, pair.write(join("long value", &list)))
        } else {
            join("long value", &list)
        };
        for file in pair.complete_files().into_iter().filter(|_| is_cold) {
            pair.store.move_to_cold(file).unwrap();
        }
        pair.flip("sst", if is_touch { b"long value".to_vec() } else { UPLOAD.part_key(0).to_vec() });
        let (entry, known) = pair.commit(vec![op]);
        assert!(pair.store.can_evaluate(&entry).unwrap_err().is_damage());
        if is_cold {
            objects.set_service(ObjectService::Down);
            let outage = pair.store.apply_as(&entry, Some(known.clone())).unwrap_err();
            assert!(outage.object_error().is_some() && pair.store.failure().is_none(), "{outage}");
            objects.set_service(ObjectService::Up);
        }
        pair.store.apply_as(&entry, Some(known)).unwrap();
        pair.heal_table().unwrap();
        pair.assert_healed();
    }
}

/// Catches: a table with cold values that is never healed, or gets copies of them; an outage that brings them back to the disk.
#[test]
fn cold_values_get_their_pointers_back() {
    let objects = MemObjects::new();
    let pair = Pair::new(with_cold_files(&objects));
    pair.write(join("long value", &pair.upload()));
    pair.write(put("plain value", noise(9, 50_000)));
    pair.complete_files().into_iter().for_each(|file| pair.store.move_to_cold(file).unwrap());
    let segments = pair.store.state().segments.len();
    pair.flip("sst", "long value");
    pair.flip("sst", "plain value");
    objects.set_service(ObjectService::Down);
    assert!(pair.heal_table().unwrap_err().object_error().is_some());
    objects.set_service(ObjectService::Up);
    pair.heal_table().unwrap();
    assert!(pair.table_bytes() < 2_000 && pair.store.state().segments.len() == segments);
    pair.assert_healed();
}

/// Catches: values that are copied into the table, because the twin has them there.
#[test]
fn values_stay_in_segments_if_the_twin_has_them_in_tables() {
    let pair = Pair::with_twin(options(), Options { separate_bytes_min: 16 << 10, ..options() });
    pair.write(put("plain value", noise(1, 10_000)));
    pair.store.flush().unwrap();
    pair.flip("sst", "plain value");
    pair.heal_table().unwrap();
    assert!(pair.table_bytes() < 2_000);
    pair.assert_healed();
}

/// Catches: a long value that is never healed, or large values that are copied into the table, if the list of references is
/// lost, too. Also a table that is durable before the segment to which it points.
#[test]
fn values_without_references_go_into_new_segments() {
    let pair = Pair::new(options());
    pair.write(put("intact", "value"));
    pair.write(join("long value", &pair.upload()));
    pair.write(put("plain value", noise(9, 50_000)));
    pair.complete_files();
    pair.flip("sst", "long value");
    pair.flip("sst", "plain value");
    let table = pair.files("sst").remove(0);
    let bytes = pair.disk.read_file(&table).unwrap();
    let footer = &bytes[bytes.len() - 112..];
    let refs_at = u64::from_le_bytes(footer[12..20].try_into().unwrap());
    pair.disk.corrupt(&table, refs_at + 1, 1).unwrap();

    let abandoned = pair.plan(pair.store.lost_versions().unwrap().remove(0)).unwrap();
    drop(abandoned);
    assert_no_orphans(&pair.disk, &pair.store);
    let crashed = Arc::new(Mutex::new(Vec::new()));
    let noted = crashed.clone();
    pair.disk.before_each(move |pending| {
        let seed = pending.number();
        let survivals = [Survival::Synced, Survival::NamesSubset { seed }, Survival::Subset { seed }];
        noted.lock().extend(survivals.map(|survival| pending.crash_clone(&survival)));
    });
    let segments = pair.store.state().segments;
    pair.heal_table().unwrap();
    pair.disk.unwatch();
    assert!(pair.store.state().segments.keys().any(|segment| !segments.contains_key(segment)));
    assert!(pair.table_bytes() < 2_000);
    pair.assert_healed();
    for disk in std::mem::take(&mut *crashed.lock()) {
        let restarted = pair.restarted_on(disk);
        if restarted.store.verify().is_err() {
            restarted.heal_table().unwrap();
        }
        restarted.assert_healed();
    }
}

/// Catches: GC that deletes the values of a gap, because only another table with a gap had their references.
#[test]
fn each_table_with_a_gap_keeps_the_lost_values() {
    let pair = Pair::new(Options { table_bytes: 1, ..options() });
    for key in ["a", "first lost", "m", "n", "second lost", "z"] {
        pair.write(put(whole_block(key), noise(key.len() as u64, 5_000)));
    }
    pair.store.flush().unwrap();
    pair.flip("sst", "first lost");
    pair.flip("sst", "second lost");
    pair.write(put("b", "overlaps the damaged table"));
    let files = pair.complete_files();
    assert_eq!(pair.store.damaged_tables().len(), 2);
    pair.heal_table().unwrap();
    pair.store.collect(&files).unwrap();
    let damage = pair.store.lost_versions().unwrap().remove(0);
    let lists = [pair.twin.list_versions(&damage.key_ranges()[0], usize::MAX).unwrap()];
    let repair = pair.store.plan_repair(damage, &lists).unwrap();
    assert_eq!(repair.without_value(), []);
    pair.store.repair_table(repair).unwrap();
    pair.assert_healed();
}

/// Catches: a compaction that cuts off the end of a gap, because the gap of an older table goes on. An overwritten value is back.
#[test]
fn overlapping_gaps_keep_hiding_an_overwritten_version() {
    let pair = Pair::new(Options { l0_tables_max: 8, ..options() });
    let tables = ["oldest table", "overwritten", "newest table"];
    pair.write(put("a", "value"));
    pair.write(put("z", "value"));
    for text in tables {
        pair.write(put("key", text));
        pair.store.flush().unwrap();
    }
    pair.flip("sst", "oldest table");
    pair.flip("sst", "newest table");
    pair.complete_files();
    let found = pair.store.get(b"key", None);
    assert!(found.as_ref().is_err_and(StoreError::is_damage), "{found:?}");
    pair.heal_table().unwrap();
    pair.assert_healed();
}

/// Catches: a snapshot that reads an older version of a key, whose lost version it should see.
#[test]
fn snapshot_never_reads_the_version_before_a_lost_one() {
    for case in ["overwritten", "expired"] {
        let mut pair = Pair::new(options());
        pair.write(put("key", "older version"));
        let keeps_older = pair.store.snapshot();
        let expires = if case == "expired" { Expiry::at(150) } else { Expiry::NEVER };
        pair.write(put_until("key", whole_block("lost version"), expires));
        pair.store.flush().unwrap();
        drop(keeps_older);
        let snapshot = pair.store.snapshot();
        pair.time = 200;
        pair.write(put(if case == "expired" { "other" } else { "key" }, "newest version"));
        pair.flip("sst", "lost version");
        pair.heal_table().unwrap();
        let found = snapshot.get("key", None);
        assert!(found.as_ref().is_err_and(StoreError::is_damage), "{case}: {found:?}");
        drop(snapshot);
        if case == "overwritten" {
            pair.heal_table().unwrap();
        }
        pair.assert_healed();
    }
}

/// Catches: a snapshot that reads a deleted key, whose tombstone is lost, because the value has expired since.
#[test]
fn snapshot_never_reads_an_expired_version_below_a_lost_tombstone() {
    let mut pair = Pair::new(options());
    pair.write(put_until("key", "deleted version", Expiry::at(150)));
    pair.store.flush().unwrap();
    pair.write(Op::Delete { key: "key".into() });
    pair.store.flush().unwrap();
    let snapshot = pair.store.snapshot();
    pair.time = 200;
    pair.write(put("other", "value"));
    pair.disk.corrupt(&pair.files("sst").remove(1), 10, 1).unwrap();
    pair.store.verify_tables();
    pair.heal_table().unwrap();
    let found = snapshot.get("key", None);
    assert!(found.as_ref().is_err_and(StoreError::is_damage), "{found:?}");
    drop(snapshot);
    pair.assert_healed();
}

/// Catches: a deleted key that comes back from the block cache, if both its tombstone and its value are damaged on the disk.
#[test]
fn cached_copy_of_a_lost_block_revives_no_key() {
    let pair = Pair::new(Options { block_cache_bytes: 1 << 20, ..options() });
    pair.write(put("key", "deleted version"));
    pair.store.flush().unwrap();
    pair.store.get(b"key", None).unwrap().unwrap();
    pair.write(Op::Delete { key: "key".into() });
    pair.store.flush().unwrap();
    for table in pair.files("sst") {
        pair.disk.corrupt(&table, 10, 1).unwrap();
    }
    pair.store.verify_tables();
    pair.heal_table().unwrap();
    let found = pair.store.get(b"key", None);
    assert!(!matches!(found, Ok(Some(_))), "{found:?}");
    pair.heal_table().unwrap();
    pair.assert_healed();
}

/// Catches: a gap that stays as long as clients write its key and scans overlap.
#[test]
fn healing_ends_while_a_lost_key_is_written_under_snapshots() {
    let pair = Pair::new(options());
    pair.write(put("key", "lost version"));
    pair.store.flush().unwrap();
    pair.write(put("key", "seen by the snapshot"));
    let snapshot = pair.store.snapshot();
    pair.write(put("key", "newest version"));
    pair.flip("sst", "lost version");
    pair.heal_table().unwrap();
    assert_eq!(snapshot.get("key", None).unwrap().unwrap().value, "seen by the snapshot");
    pair.assert_healed();
}

/// Catches: a table with a damaged index that waits for the end of the past revisions, although it has lost none.
#[test]
fn damaged_index_is_healed_and_past_revisions_stay() {
    let pair = Pair::new(with_past_revisions());
    let first = pair.write(put("key", "first"));
    pair.write(put("key", "second"));
    pair.store.flush().unwrap();
    let table = pair.files("sst").remove(0);
    pair.disk.corrupt(&table, pair.table_bytes() - 115, 1).unwrap();
    pair.store.verify().unwrap_err();
    pair.heal_table().unwrap();
    assert_eq!(pair.store.snapshot_at(first).unwrap().get("key", None).unwrap().unwrap().value, "first");
    pair.assert_healed();
}

/// Catches: a value that is never healed, because the twin has it in a table; a copy whose record has another length than the
/// pointers to it.
#[test]
fn inline_copy_replaces_a_damaged_record() {
    for level in [Some(1), None] {
        let pair = Pair::with_twin(options(), Options { separate_bytes_min: 16 << 10, ..options() });
        let compressible = [value(1, 4_000), noise(1, 100)].concat().into();
        let compression = Compression { level, ..Compression::default() };
        let stored = StoredValue::expiring(b"key", compressible, &compression, Expiry::at(900));
        pair.write(Op::Put { key: "key".into(), value: OpValue::Full(stored.clone()) });
        pair.complete_files();
        pair.flip("seg", &stored.body);
        pair.store.get(b"key", None).unwrap_err();
        pair.heal_values();
        pair.assert_healed();
    }
}

/// Catches: a part that is asked for by its own key for ever, although the twin knows it only by its joined value.
#[test]
fn part_that_was_damaged_before_its_join_is_healed() {
    let pair = Pair::new(options());
    let list = pair.upload();
    pair.complete_files();
    pair.flip("seg", &noise(1, 30_000)[500..532]);
    pair.store.get(&UPLOAD.part_key(1), None).unwrap_err();
    pair.write(join("long value", &list));
    pair.complete_files();
    pair.heal_values();
    pair.assert_healed();
}

/// Catches: a file that stays damaged for as long as past revisions are kept, although the twin has them.
#[test]
fn values_of_past_revisions_are_healed() {
    let pair = Pair::with_twin(with_past_revisions(), with_past_revisions());
    pair.write(put("plain value", noise(9, 5_000)));
    let past = pair.write(join("long value", &pair.upload()));
    let expected = contents(&pair.store);
    pair.write(put("plain value", "new"));
    pair.write(put("long value", "new"));
    pair.complete_files();
    pair.flip("seg", &noise(9, 5_000)[500..532]);
    pair.flip("seg", &noise(2, 30_000)[500..532]);
    pair.store.state().segments.values().for_each(|segment| drop(pair.store.verify_segment(segment)));
    pair.heal_values();
    pair.assert_healed();
    let snapshot = pair.store.snapshot_at(past).unwrap();
    assert_eq!(snapshot.scan(ScanRange::default()).unwrap().count(), expected.len());
    for (key, _, value) in expected {
        assert!(snapshot.get(&key, None).unwrap().unwrap().value == value);
    }
}
