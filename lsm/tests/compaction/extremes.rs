//! Options with the extreme values of their types: each one works, or is refused with an error that names it.

use std::time::Duration;

use kv_lsm::{Options, ScanRange};

use super::world::{World, contents, key, small, write};

/// Name of an option, and a function that sets it to a number.
type Setter = (&'static str, fn(&mut Options, u64));

const SETTERS: [Setter; 30] = [
    ("separate_bytes_min", |o, n| o.separate_bytes_min = n),
    ("keep_versions", |o, n| o.keep_versions = n),
    ("keep_age", |o, n| o.keep_age = Some(Duration::from_secs(n))),
    ("log_kept_bytes", |o, n| o.log_kept_bytes = Some(n)),
    ("erase_within", |o, n| o.erase_within = Some(Duration::from_secs(n))),
    ("memtable_bytes_max", |o, n| o.memtable_bytes_max = n),
    ("memtable_entries_max", |o, n| o.memtable_entries_max = n),
    ("log_flush_bytes_max", |o, n| o.log_flush_bytes_max = n),
    ("memtables_waiting_max", |o, n| o.memtables_waiting_max = n as usize),
    ("segment_bytes", |o, n| o.segment_bytes = n..=n),
    ("recycled_bytes_max", |o, n| o.recycled_bytes_max = n),
    ("freed_bytes_max", |o, n| o.freed_bytes_max = n),
    ("group_bytes_max", |o, n| o.group_bytes_max = n as u32),
    ("manifest_rewrite_bytes_min", |o, n| o.manifest_rewrite_bytes_min = n),
    ("tail_cache_bytes", |o, n| o.tail_cache_bytes = n as usize),
    ("waiting_bytes_max", |o, n| o.waiting_bytes_max = n),
    ("idle_after", |o, n| o.idle_after = Duration::from_secs(n)),
    ("garbage_percent", |o, n| o.garbage_percent = n),
    ("l0_tables_max", |o, n| o.l0_tables_max = n as usize),
    ("l0_tables_stop", |o, n| o.l0_tables_stop = n as usize),
    ("pending_bytes_slow", |o, n| o.pending_bytes_slow = n..n),
    ("base_bytes", |o, n| o.base_bytes = n),
    ("level_multiplier", |o, n| o.level_multiplier = n),
    ("table_bytes", |o, n| o.table_bytes = n),
    ("block_bytes", |o, n| o.block_bytes = n as usize),
    ("partition_bytes", |o, n| o.partition_bytes = n as usize),
    ("open_tables_max", |o, n| o.open_tables_max = n as usize),
    ("open_segments_max", |o, n| o.open_segments_max = n as usize),
    ("gc.emergency_bytes", |o, n| o.gc.emergency_bytes = n),
    ("gc.reserve_bytes", |o, n| o.gc.reserve_bytes = n),
];

/// Catches: a compaction that keeps all keys in memory, as the index of one short table, and so ends the process at
/// each start.
#[test]
fn long_keys_that_compress_well_fill_several_tables() {
    let (table_bytes, key_bytes) = (1 << 20, 64 << 10);
    let db = World::stepped().open(&Options { table_bytes, ..Options::default() });
    // Two tables that overlap, so that they are merged.
    for first in [0, 1] {
        for number in (first..64u8).step_by(2) {
            db.put([vec![b'k'; key_bytes - 1], vec![number]].concat(), "").unwrap();
        }
        db.store().flush().unwrap();
    }
    db.compact_range(&ScanRange::default()).unwrap();
    let keys: Vec<u64> = db.store().tables().iter().map(|table| table.entries).collect();
    assert_eq!(keys.iter().sum::<u64>(), 64);
    assert!(keys.iter().all(|keys| *keys <= table_bytes / key_bytes as u64 + 1), "{keys:?}");
}

/// Catches: a sum or a product that overflows, a length that is truncated to fewer bits, or an endless
/// wait.
#[test]
fn an_extreme_option_is_refused_by_name_or_works() {
    let mut worked = 0;
    for (name, set) in SETTERS {
        for number in [0, 1, u64::from(u32::MAX), u64::MAX] {
            let mut options = small();
            set(&mut options, number);
            if let Err(why) = options.validate() {
                let field = name.rsplit('.').next().unwrap();
                assert!(why.contains(field), "{name} = {number}: {why}");
                continue;
            }
            println!("{name} = {number}");
            let world = World::stepped();
            let db = world.open(&options);
            for n in 0..60 {
                write(&db, &[(key(n % 40), Some(vec![n as u8; 700].into()))]);
            }
            let before = contents(&db);
            db.compact_range(&ScanRange::default()).unwrap();
            db.gc_run().unwrap();
            world.advance(Duration::from_secs(30));
            assert_eq!(contents(&db), before);
            db.close().unwrap();
            assert_eq!(contents(&world.open(&options)), before, "{name} = {number}");
            worked += 1;
        }
    }
    assert!(worked > 60, "only {worked} settings worked");
}
