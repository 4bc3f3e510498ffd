//! Disk space: when files move, and more data than the disk has.

use std::sync::Arc;
use std::time::Duration;

use kv_fixture::rng::TestRng;
use kv_lsm::cold::ColdDecision;
use kv_lsm::gc::Priority;
use kv_lsm::{Options, Position};
use kv_proof::cold::ColdStep::{Put, Read, Settle, Thin};
use kv_proof::cold::{ColdModel, ColdNode};
use kv_proof::values::key;
use kv_proof::world::{ColdTarget, TestProcess, shared};
use kv_vfs::{FaultVfs, MemVfs, ObjectService, OpKind, Vfs};

use super::{FILL, cold_node_on, empty_node, empty_node_on};

const MIB: u64 = 1 << 20;
const DISK_BYTES: u64 = 16 * MIB;

/// Simulated time after which a file counts as never moved.
const WAIT_MS_MAX: u64 = 3_600_000;

/// Scales the default limits for a disk of 2 GiB down to [`DISK_BYTES`].
fn for_small_disk(options: &mut Options) {
    let defaults = Options::default();
    options.segment_bytes = 256 << 10..=MIB;
    (options.log_flush_bytes_max, options.memtable_bytes_max, options.memtable_entries_max) =
        (MIB, MIB, 1000);
    (options.table_bytes, options.base_bytes) = (MIB, 2 * MIB);
    options.gc = kv_lsm::gc::GcOptions { reserve_bytes: MIB / 2, space_floor_bytes: 4 * MIB, ..defaults.gc };
    options.log_kept_bytes = Some(0);
    (options.cold.disk_percent, options.cold.bytes_per_second_max) = (70, MIB);
}

/// Writes as a server does: a put waits while the disk is low, and is refused unless space is about to become free.
#[test]
fn puts_slow_down_to_the_speed_of_the_moves_and_are_refused_only_in_an_outage() {
    let (disk, mut node) = empty_node(for_small_disk);
    disk.set_space(DISK_BYTES);
    let value = TestRng(1).bytes(128 << 10);
    let put = |number: u64| {
        while node.store.disk_space().is_ok_and(|space| space.available_bytes < space.reserve_bytes) {
            if !node.store.cold_frees_disk_space() && !node.store.frees_disk_space() {
                return false;
            }
            node.process.advance(Duration::from_millis(20));
        }
        node.write(key(number), Some(value.clone())).unwrap();
        node.process.advance(Duration::from_millis(10));
        true
    };
    let (puts, begun_ms) = (4 * DISK_BYTES / (128 << 10), node.store.unix_ms());
    assert_eq!((0..puts).find(|number| !put(*number)), None, "{:?}", node.store.cold_report());
    let seconds = (node.store.unix_ms() - begun_ms) / 1000;
    assert!((48..=75).contains(&seconds), "64 MiB at 1 MiB/s took {seconds} s");
    // Urgent GC would copy each file once more, only to free its padding.
    assert!(node.store.gc_stats().written_bytes < DISK_BYTES / 2, "{:?}", node.store.gc_stats());
    let usage = node.store.gc_report(Priority::Normal).unwrap().footprint;
    assert!(usage.disk_bytes < DISK_BYTES && node.store.stats().unwrap().needed_bytes() < DISK_BYTES);
    node.process.objects().set_service(ObjectService::Down);
    assert!((puts..2 * puts).any(|number| !put(number)));
    node.process.objects().set_service(ObjectService::Up);
    node.process.advance(Duration::from_secs(20));
    assert!(put(0));
    assert!(node.store.recall_all().unwrap_err().to_string().contains("free disk space"));
    node.run(&[Read]);
}

/// Catches: moves that delay other calls: at their full rate although the disk has space, or with long reads.
#[test]
fn moves_from_a_disk_with_space_are_slow_and_make_short_reads() {
    let (disk, process) =
        (Arc::new(FaultVfs::new(shared(&MemVfs::new()))), TestProcess::new(ColdModel::default()));
    let node = ColdNode::open_with(&(disk.clone() as Arc<dyn Vfs>), &process, |options| {
        for_small_disk(options);
        options.segment_bytes = 4 * MIB..=4 * MIB;
        (options.gc.automatic, options.cold.disk_percent) = (false, 0);
    })
    .unwrap();
    let value = TestRng(1).bytes(128 << 10);
    (0..160).for_each(|number| node.write(key(number), Some(value.clone())).unwrap());
    node.store.flush().unwrap();
    let moved_after = |files| {
        let until_ms = node.store.unix_ms() + WAIT_MS_MAX;
        while node.store.cold_status().counters.moved_files < files {
            assert!(node.store.unix_ms() < until_ms, "{:?}", node.store.cold_status());
            process.advance(Duration::from_millis(100));
        }
        (node.store.unix_ms(), disk.count(OpKind::Read))
    };
    let (first, second) = (moved_after(2), moved_after(3));
    let (ms, reads) = (second.0 - first.0, second.1 - first.1);
    assert!((14_000..=17_000).contains(&ms), "4 MiB at a quarter of 1 MiB/s took {ms} ms");
    assert!(reads >= 30, "verification and upload of 4 MiB made only {reads} reads");
}

#[test]
fn a_snapshot_may_be_larger_than_the_disk() {
    receive_large_snapshot(ColdTarget::Objects);
}

#[test]
fn a_snapshot_may_be_larger_than_the_data_directory_beside_value_disks() {
    receive_large_snapshot(ColdTarget::ValueDisks);
}

fn receive_large_snapshot(target: ColdTarget) {
    let (disk, mut node) = empty_node_on(target, |options| {
        for_small_disk(options);
        options.cold.age_min = Duration::MAX;
    });
    disk.set_space(DISK_BYTES);
    let value = TestRng(1).bytes(128 << 10);
    let receive = || {
        let mut import = node.store.begin_import().unwrap();
        for key in (1000..1200).map(key) {
            let keys = &mut node.process.known().keys;
            keys.begin(&[(key.clone(), Some(value.clone()))]);
            keys.acknowledge();
            import.add(ColdNode::snapshot_record(key, 1, value.clone())).unwrap();
        }
        import
    };
    drop(receive());
    assert_eq!(node.store.cold_status().files, 0);
    kv_vfs::Vfs::sync_dir(&disk, kv_proof::world::dir()).unwrap();
    let import = receive();
    // A daily round must leave the objects of a running import alone.
    node.store.tidy_cold().unwrap();
    assert!(node.store.install(import, Position { term: 1, index: 5 }, 0, None).unwrap());
    let status = node.store.cold_status();
    assert!((10 * MIB..17 * MIB).contains(&status.bytes), "{status:?}");
    node.run(&[Read]);
    node.check_nothing_is_lost_or_left();
}

#[test]
fn files_move_when_they_are_old_enough_and_those_without_reads_first() {
    const AGE: Duration = Duration::from_secs(100);
    let (_, mut node) = empty_node(|options| {
        options.gc.automatic = false;
        (options.cold.age_min, options.cold.bytes_per_second_max) = (AGE, 1000);
    });
    node.run(&[FILL, Settle]);
    let verdicts = node.store.cold_report().unwrap();
    assert!(matches!(verdicts[0].decision, ColdDecision::TooYoung { .. }));
    node.store.get(&key(0), None).unwrap();
    node.process.advance(AGE - Duration::from_secs(5));
    assert_eq!(node.process.objects().names(), [""; 0]);
    let until_ms = node.store.unix_ms() + WAIT_MS_MAX;
    while node.cold_files().is_empty() {
        assert!(node.store.unix_ms() < until_ms, "{:?}", node.store.cold_status());
        node.process.advance(Duration::from_secs(5));
    }
    assert_eq!(node.cold_files(), [verdicts[1].file]);
}

/// Catches: a short file that is collected and moved again for ever; a download of a file without live values.
#[test]
fn cold_garbage_is_collected_once_and_dead_files_are_dropped_without_a_read() {
    collect_cold_garbage(ColdTarget::Objects);
}

#[test]
fn garbage_on_value_disks_is_collected_once_and_dead_files_are_dropped_without_a_read() {
    collect_cold_garbage(ColdTarget::ValueDisks);
}

fn collect_cold_garbage(target: ColdTarget) {
    let (_, mut node) = cold_node_on(target);
    node.run(&[Put { keys: 0..12, seed: 2 }, Settle]);
    assert_eq!(node.store.cold_status().counters.reads, 0);
    node.run(&[Thin(0..12), Settle, Settle]);
    let counters = node.store.cold_status().counters;
    node.process.advance(Duration::from_secs(10));
    assert!(
        counters.collected_files > 0 && node.store.cold_status().counters.moved_files == counters.moved_files
    );
    node.check_nothing_is_lost_or_left();
}

/// Catches: a file that stays because many short values lower the mean, although they have few of its bytes.
#[test]
fn a_file_moves_if_long_values_have_half_of_its_bytes() {
    for (long_values, moves) in [(3, true), (1, false)] {
        let (_, mut node) = empty_node(|options| {
            (options.segment_bytes, options.log_flush_bytes_max) = (4 * MIB..=4 * MIB, 4 * MIB);
            (options.gc.automatic, options.cold.value_bytes_min) = (false, 16 << 10);
        });
        let lengths = [2 << 10; 60].into_iter().chain(std::iter::repeat_n(50 << 10, long_values));
        for (number, length) in (0..).zip(lengths) {
            node.write(key(number), Some(TestRng(number).bytes(length))).unwrap();
        }
        node.run(&[Settle, Read]);
        let decision = node.store.cold_report().unwrap().remove(0).decision;
        let is_short = matches!(decision, ColdDecision::ShortValues { .. });
        assert_eq!((decision == ColdDecision::Cold, is_short), (moves, !moves), "{decision}");
    }
}
