//! Repair of the end of the log, and of holes in it.

use std::fs;
use std::path::Path;

use kv_lsm::{Batch, Db, Expect, Options, Store, StoreIdentity};
use kv_manifest::names;
use kv_testkit::damage::{flip, replace};
use kv_tools::repair::RepairOptions;
use kv_vfs::RealVfs;
use kv_vlog::{Compression, Entry, GroupHeader, Op, Payload, Position, Record, SegmentScanner};

use super::fixture::*;

/// Returns the name and the length of the newest segment file.
pub fn newest_segment(dir: &Path) -> (String, u64) {
    let state = kv_manifest::dump_manifest(&RealVfs, dir).unwrap().state;
    let open = state.segments.into_values().find(|segment| segment.sealed.is_none()).unwrap();
    let file = names::segment_name(open.file);
    let bytes = fs::metadata(dir.join(&file)).unwrap().len();
    (file, bytes)
}

#[test]
fn a_half_written_group_is_left_out() {
    let old = Fixture::make(COLLECTED, !CLOSED);
    let (file, _) = newest_segment(old.path());
    let dir = old.copy();
    let mut torn = fs::read(dir.path().join(&file)).unwrap();
    // Removes the zeroes after the last group.
    torn.truncate(torn.iter().rposition(|byte| *byte != 0).unwrap().next_multiple_of(4096));
    // The first part of a group, as a power loss can leave it.
    let group = torn[4096..4096 + 6000].to_vec();
    torn.extend_from_slice(&group);
    replace(&dir.path().join(&file), &torn);
    assert!(check_dir(dir.path()).unwrap().problems.is_empty());
    let new = repaired(dir.path(), RepairOptions::default());
    assert!(new.report.is_complete() && new.report.problems.is_empty(), "{:?}", new.report);
    assert_eq!(values(&new.contents), values(&old.contents));
    assert!(new.report.notes.iter().any(|note| note.contains(&file)), "{:?}", new.report.notes);
}

#[test]
fn uncommitted_entries_of_an_embedded_database_are_kept_by_default() {
    let dir = tempfile::tempdir().unwrap();
    let (environment, _executor) = stepped();
    let db = Db::open_in(&environment, dir.path(), small()).unwrap();
    db.put(b"a", "1").unwrap();
    db.put(b"b", "2").unwrap();
    // The process ends before the log is idle. So no later group says that the last entry is committed.
    drop(db);
    let with_whole_log = repaired(dir.path(), RepairOptions::default());
    assert_eq!((with_whole_log.contents.len(), with_whole_log.report.uncommitted), (2, 0));
    assert_eq!(with_whole_log.report.notes, [""; 0], "zeroes after the last group are no unfinished write");
    let only_committed = RepairOptions { whole_log: Some(false), ..RepairOptions::default() };
    let committed = repaired(dir.path(), only_committed);
    assert!(committed.contents.len() < 2, "{:?}", committed.report);
    assert_eq!(committed.contents.len() as u64 + committed.report.uncommitted, 2);
}

/// Catches: "data is missing" for a member whose cluster was stopped just after an election.
#[test]
fn uncommitted_entries_count_only_if_one_has_operations() {
    let delete = Payload::Ops(vec![Op::Delete { key: "a".into() }]);
    for (payloads, left_out) in [(vec![Payload::Blank], 0), (vec![Payload::Blank, delete], 2)] {
        let (dir, (environment, _executor)) = (tempfile::tempdir().unwrap(), stepped());
        let identity = StoreIdentity { cluster_id: [7; 16], node_id: 1, incarnation: 3 };
        let store = Store::open(&environment, dir.path(), small(), Some(identity)).unwrap();
        let entry = |(index, payload)| Entry { at: Position { term: 1, index }, time: 0, payload };
        store.log().append((1..).zip(payloads).map(entry).collect(), Box::new(|_| {})).unwrap();
        store.log().wait_durable().unwrap();
        drop(store);
        let report = repaired(dir.path(), RepairOptions::default()).report;
        assert_eq!((report.uncommitted, report.is_complete()), (left_out, left_out == 0));
    }
}

#[test]
fn a_hole_in_the_log_is_reported_and_later_entries_are_kept() {
    let old = Fixture::make(!COLLECTED, !CLOSED);
    let (file, bytes) = newest_segment(old.path());
    // Damages the header of a group whose entries are only in the log.
    let mut scanner = SegmentScanner::open(&RealVfs, &old.path().join(&file), Some(bytes)).unwrap();
    let mut groups = Vec::new();
    while let Ok(found) = scanner.next_group().unwrap() {
        if found.records.iter().any(|(_, _, record)| matches!(record, Record::Entry(..))) {
            groups.push(found.offset);
        }
    }
    let at = groups[groups.len() / 2];
    let dir = old.copy();
    flip(&dir.path().join(&file), at + 40);
    assert!(!check_dir(dir.path()).unwrap().problems.is_empty());
    let new = repaired(dir.path(), RepairOptions::default());
    assert!(!new.report.lost_entries.is_empty(), "{:?}", new.report);
    let (from, to) = new.report.lost_entries[0];
    for (key, version) in &old.contents {
        let index = version.revision >> 16;
        let is_lost = (from..=to).contains(&index);
        let found = new.contents.get(key).map(|found| found.revision);
        assert_eq!(found == Some(version.revision), !is_lost, "{key:?}");
    }
}

/// Creates a store whose last group is torn. The value in this group contains false group headers, one at the
/// start of each disk block. Each one looks like that of a later group, and says that everything before it
/// was durable. `owner` computes their directory number from the real one.
fn with_value_that_looks_like_groups(owner: impl Fn(u64) -> u64) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (environment, _executor) = stepped();
    let options = Options { compression: Compression { level: None, ..Compression::default() }, ..small() };
    let db = Db::open_in(&environment, dir.path(), options).unwrap();
    let marker = vec![0xab; 20_000];
    db.put(b"probe", marker.clone()).unwrap();
    let (file, bytes) = newest_segment(dir.path());
    let mut scanner = SegmentScanner::open(&RealVfs, &dir.path().join(&file), Some(bytes)).unwrap();
    let (mut last, mut end) = (None, 0);
    while let Ok(found) = scanner.next_group().unwrap() {
        end = found.offset + u64::from(found.header.length);
        last = Some(found);
    }
    let last = last.unwrap();
    let content = fs::read(dir.path().join(&file)).unwrap();
    let marker_start = content.windows(marker.len()).position(|bytes| bytes == marker).unwrap() as u64;
    // The next value of this length has the same distance from the header of its group.
    let value_start = end + marker_start - last.offset;
    let mut value = marker;
    for at in (value_start.next_multiple_of(4096)..value_start + 15_000).step_by(4096) {
        let header = GroupHeader {
            // The group with this value has the next number, and the false groups seem to follow it.
            number: last.header.number + 2,
            durable_segment: last.header.segment,
            durable_end: at,
            owner: owner(last.header.owner),
            ..last.header
        };
        let (bytes, _crc) = header.encode();
        let from = (at - value_start) as usize;
        value[from..from + bytes.len()].copy_from_slice(&bytes);
    }
    db.put(b"value", value).unwrap();
    drop(db);
    // Erases the header of the last group.
    let mut torn = fs::read(dir.path().join(&file)).unwrap();
    torn[end as usize..end as usize + 512].fill(0);
    replace(&dir.path().join(&file), &torn);
    dir
}

/// After a torn group, the store searches for later groups. If there are any, the log is damaged.
///
/// Catches: a search that mistakes the value of a client for a group. The store then never starts again.
#[test]
fn a_value_that_looks_like_a_group_is_ignored() {
    let open = |dir: &Path| {
        let (environment, _executor) = stepped();
        Db::open_in(&environment, dir, small()).map(|db| db.scan(Default::default()).unwrap().count())
    };
    // With the real directory number, the headers are valid, and the store must refuse to start.
    let with_real_owner = with_value_that_looks_like_groups(|owner| owner);
    assert!(open(with_real_owner.path()).unwrap_err().is_damage(), "the test computed a wrong position");
    // A client does not know the directory number, and can only guess it.
    for guess in [0, 1, u64::MAX] {
        let dir = with_value_that_looks_like_groups(|_| guess);
        // Only the key `probe` is left, because the group with the key `value` is torn.
        assert_eq!(open(dir.path()).unwrap(), 1, "owner {guess}");
    }
}

/// Catches: a sum or a condition that is evaluated without a lost table, and reported as right.
#[test]
fn writes_that_depend_on_a_lost_table_are_doubtful() {
    let (home, (environment, _executor)) = (tempfile::tempdir().unwrap(), stepped());
    let db = Db::open(home.path(), small()).unwrap();
    db.commit(Batch::new().check("count", Expect::Absent).put("count", "1000")).unwrap();
    // The log must lose this write, too.
    let first_segment = newest_segment(home.path()).0;
    db.close().unwrap();
    let db = Db::open(home.path(), small()).unwrap();
    db.add("count", 1).unwrap();
    let revision = db.get("count").unwrap().unwrap().revision;
    db.commit(Batch::new().check("count", Expect::Revision(revision)).put("result", "1").put("set", "1"))
        .unwrap();
    db.add("result", 1).unwrap();
    db.put("set", "again").unwrap();
    db.add("unrelated", 1).unwrap();
    let copy = tempfile::tempdir().unwrap();
    for file in fs::read_dir(home.path()).unwrap().map(Result::unwrap) {
        if file.path().extension().is_none_or(|extension| extension != "sst")
            && file.file_name() != *first_segment
        {
            fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
        }
    }
    let into = home.path().join("new");
    let report =
        kv_tools::repair::repair(&environment, copy.path(), &into, RepairOptions::default(), &|_| {})
            .unwrap();
    let doubtful: Vec<_> = report.doubtful_keys.listed.iter().map(|listed| &listed.key).collect();
    assert_eq!(doubtful, ["count", "result"], "{report:?}");
}

/// Catches: a report of a complete repair, although acknowledged writes are lost.
#[test]
fn entries_of_a_missing_newest_segment_are_reported_as_lost() {
    let dir = tempfile::tempdir().unwrap();
    let (environment, _executor) = stepped();
    let db = Db::open_in(&environment, dir.path(), small()).unwrap();
    db.put("in a table", "1").unwrap();
    db.flush().unwrap();
    let revision = db.put("only in the log", "2").unwrap();
    drop(db);
    fs::remove_file(dir.path().join(newest_segment(dir.path()).0)).unwrap();
    let new = repaired(dir.path(), RepairOptions::default());
    assert_eq!((new.contents.len(), new.report.is_complete()), (1, false));
    assert_eq!(new.report.lost_entries, [(revision >> 16, u64::MAX)]);
}
