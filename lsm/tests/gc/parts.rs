//! Accounting of the parts of long values, to which several versions point.

use std::time::Duration;

use kv_lsm::gc::{GcOptions, Priority, file_usage};
use kv_lsm::{Census, Db, DiskPart, GcReport, Options, ScanRange, list_segments};
use kv_tools::offline;

use super::node::*;

const VALUE_BYTES: u64 = 100_000;

/// Catches: parts that count once for their key, and once for each version of their value. A file that is half garbage
/// then looks full, and stays.
#[test]
fn a_part_is_live_once_however_many_versions_point_to_it() {
    let (_disk, world) = memory();
    let gc = GcOptions { automatic: false, ..GcOptions::default() };
    let segment_bytes = 1 << 20..=1 << 20;
    let options =
        Options { part_bytes: 10_000, keep_versions: 1_000, segment_bytes, gc, ..Options::default() };
    let db = Db::open_in(&world.environment, dir(), options.clone()).unwrap();
    db.put_from("long", &value(2, VALUE_BYTES as usize)[..]).unwrap();
    db.flush().unwrap();
    db.touch("long", Duration::from_secs(3_600)).unwrap();
    // Short values are in tables, so their bytes in the segment are garbage.
    for number in 0..20 {
        db.put(key(number), "short").unwrap();
    }
    db.close().unwrap();
    let db = Db::open_in(&world.environment, dir(), options.clone()).unwrap();
    db.put("in the next segment", "").unwrap();
    db.flush().unwrap();
    let store = db.store();
    store.purge(store.flushed().unwrap()).unwrap();
    let assert_counted_once = || {
        let state = store.state();
        assert!(state.live_bytes() > 3 * VALUE_BYTES, "three versions point to each part");
        assert!(file_usage(&state).iter().all(|file| file.live_bytes <= file.bytes));
        let of_report =
            |report: GcReport| report.candidates.iter().map(|file| file.usage.live_bytes).sum::<u64>();
        let offline_report = offline::gc_report(&world.vfs, dir(), &state, &options, Priority::Normal);
        let figures = [
            of_report(store.gc_report(Priority::Normal).unwrap()),
            of_report(offline_report.unwrap()),
            store.segments().unwrap().iter().map(|segment| segment.live_bytes).sum(),
            list_segments(&world.vfs, dir(), &state).unwrap().iter().map(|segment| segment.live_bytes).sum(),
            store.stats().unwrap().live_bytes,
            store.live_bytes(),
            store.disk_map(&Census::default()).unwrap().parts.get(DiskPart::Used),
        ];
        assert!((VALUE_BYTES..VALUE_BYTES + 2_000).contains(&figures[0]), "{figures:?}");
        assert_eq!(figures, [figures[0]; 7]);
        assert_eq!(store.gc_audit().unwrap(), []);
        figures[0]
    };
    let live_bytes = assert_counted_once();
    db.compact_range(&ScanRange::default()).unwrap();
    assert_eq!(assert_counted_once(), live_bytes);
    let copied: u64 = store.gc_run().unwrap().iter().map(|run| run.done.read_bytes).sum();
    assert_eq!((copied, assert_counted_once()), (live_bytes, live_bytes));
}
