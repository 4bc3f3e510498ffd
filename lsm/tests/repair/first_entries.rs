//! Repair of a log whose first entries are damaged.

use kv_lsm::Db;
use kv_testkit::damage::flip;
use kv_tools::repair::RepairOptions;
use kv_vfs::RealVfs;
use kv_vlog::{Record, SegmentScanner};

use super::fixture::*;
use super::log::newest_segment;

/// Catches: a repair that takes the first readable entry for the first one of the log, and reports no loss.
#[test]
fn lost_first_entries_of_a_new_store_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let (environment, _executor) = stepped();
    let db = Db::open_in(&environment, dir.path(), small()).unwrap();
    for key in ["a", "b", "c"] {
        db.put(key.as_bytes(), "value").unwrap();
    }
    drop(db);
    let undamaged = repaired(dir.path(), RepairOptions::default());
    assert!(undamaged.report.is_complete() && undamaged.contents.len() == 3, "{:?}", undamaged.report);

    let (file, bytes) = newest_segment(dir.path());
    let log = dir.path().join(file);
    let mut scanner = SegmentScanner::open(&RealVfs, &log, Some(bytes)).unwrap();
    let group_start = loop {
        let group = scanner.next_group().unwrap().unwrap();
        if group.records.iter().any(|(_, _, record)| matches!(record, Record::Entry(..))) {
            break group.offset;
        }
    };
    // Damages the header of the group with the first entry.
    flip(&log, group_start + 40);
    let new = repaired(dir.path(), RepairOptions::default());
    assert_eq!(new.contents.keys().collect::<Vec<_>>(), ["b", "c"]);
    assert!(!new.report.is_complete(), "{:?}", new.report);
    let (from, to) = new.report.lost_entries[0];
    let first_kept_index = new.contents[&b"b"[..]].revision >> 16;
    assert!(from <= to && to + 1 == first_kept_index, "{:?}", new.report.lost_entries);
}
