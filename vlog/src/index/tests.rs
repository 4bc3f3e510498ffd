//! Tests of the index of the log.

use super::*;
use crate::entry::Payload;

fn blank(term: u64, index: u64) -> Entry {
    Entry { at: Position { term, index }, time: 0, payload: Payload::Blank }
}

/// Returns a log with entries 0 to 9 (term 1) in segment 1, and entries 10 to 14 (term 2) in segment 2.
fn sample() -> LogIndex {
    let mut log = LogIndex::default();
    log.open(1);
    (0..10).for_each(|i| log.push(1, 100 + i as u32, &blank(1, i)));
    log.open(2);
    (10..15).for_each(|i| log.push(2, 200 + i as u32, &blank(2, i)));
    log
}

#[test]
fn finds_entries_in_open_and_in_sealed_segments() {
    let mut log = sample();
    assert_eq!(log.locate(9), Some(EntryLocation::At(1, 109)));
    assert_eq!(log.locate(10), Some(EntryLocation::At(2, 210)));
    assert_eq!(log.locate(15), None);
    let summary = log.summary(1);
    assert_eq!((summary.first_index, summary.last_index), (Some(0), Some(9)));
    log.drop_offsets(1);
    assert_eq!(log.locate(3), Some(EntryLocation::InSealed(1, 3)));
    assert_eq!(log.term_starts(3, 14), vec![Position { term: 1, index: 3 }, Position { term: 2, index: 10 }]);
}

#[test]
fn truncating_reaches_into_older_segments_and_terms() {
    let mut log = sample();
    log.truncate(7);
    assert_eq!(log.last(), Some(Position { term: 1, index: 6 }));
    assert_eq!(log.locate(7), None);
    log.push(2, 300, &blank(4, 7));
    assert_eq!(log.locate(7), Some(EntryLocation::At(2, 300)));
    assert_eq!(log.locate(8), None);
    assert_eq!(log.summary(2).terms, vec![Position { term: 4, index: 7 }]);
}

#[test]
fn a_later_summary_replaces_entries_of_an_earlier_one() {
    let mut log = LogIndex::default();
    // `terms` has each term with its first index.
    let mut load = |segment, first, last, terms: &[(u64, u64)]| {
        let terms = terms.iter().map(|(term, index)| Position { term: *term, index: *index }).collect();
        let summary =
            SegmentSummary { first_index: Some(first), last_index: Some(last), terms, ..Default::default() };
        log.load(segment, &summary);
    };
    load(1, 0, 20, &[(1, 0), (2, 18)]);
    load(2, 16, 30, &[(3, 16)]);
    assert_eq!(log.locate(18), Some(EntryLocation::InSealed(2, 2)));
    assert_eq!(log.locate(15), Some(EntryLocation::InSealed(1, 15)));
    assert_eq!((log.term_of(17), log.term_of(18), log.term_of(15)), (Some(3), Some(3), Some(1)));
}

#[test]
fn a_purge_removes_segments_that_are_completely_below_the_floor() {
    let mut log = sample();
    log.purge(Position { term: 1, index: 4 });
    assert_eq!((log.first_readable(), log.locate(5)), (5, Some(EntryLocation::At(1, 105))));
    assert_eq!(log.summary(1).terms, vec![Position { term: 1, index: 0 }]);
    log.purge(Position { term: 2, index: 11 });
    assert_eq!((log.segments.len(), log.by_first.len()), (1, 1));
    assert_eq!(log.term_starts(11, 14), vec![Position { term: 2, index: 11 }]);
    assert_eq!(log.summary(2).first_index, Some(10));
    log.purge(Position { term: 1, index: 4 });
    assert_eq!(log.purged(), Some(Position { term: 2, index: 11 }), "a floor does not go back");
}

#[test]
fn the_floor_may_jump_beyond_the_end() {
    let mut log = sample();
    let floor = Position { term: 4, index: 99 };
    log.purge(floor);
    assert_eq!((log.last(), log.next_index(), log.locate(12)), (Some(floor), 100, None));
    assert_eq!((log.first_readable(), log.term_of(99)), (100, Some(4)));
    assert_eq!(log.summary(2).terms, vec![Position { term: 2, index: 10 }]);
    log.push(2, 500, &blank(4, 100));
    log.push(2, 501, &blank(5, 101));
    assert_eq!((log.locate(101), log.offsets(2)), (Some(EntryLocation::At(2, 501)), &[500, 501][..]));
    assert_eq!(log.term_starts(99, 101), vec![floor, Position { term: 5, index: 101 }]);
    let summary = log.summary(2);
    assert_eq!((summary.first_index, summary.last_index), (Some(100), Some(101)));
    log.truncate(100);
    assert_eq!((log.last(), log.locate(100)), (Some(floor), None));
}

#[test]
fn a_boundary_is_the_end_of_a_segment() {
    let mut log = sample();
    log.open(3);
    let being_written = 3;
    // Each segment counts as 100 bytes long.
    let boundary = |log: &LogIndex, index_max, keep_bytes| {
        log.purge_boundary(being_written, index_max, keep_bytes, |_| 100).map(|at| at.index)
    };
    // Segment 3 has no entries yet, so its bytes do not count.
    assert_eq!(boundary(&log, 99, 0), Some(14));
    assert_eq!(boundary(&log, 13, 0), Some(9));
    assert_eq!(boundary(&log, 99, 1), Some(9));
    assert_eq!(boundary(&log, 99, 101), None);
    log.push(3, 1, &blank(2, 15));
    assert_eq!(boundary(&log, 99, 100), Some(14));
    assert_eq!(boundary(&log, 99, 101), Some(9));
    log.purge(Position { term: 1, index: 9 });
    assert_eq!(boundary(&log, 99, 100), Some(14));
    assert_eq!(boundary(&log, 99, 101), None);
}

#[test]
fn truncating_everything_leaves_nothing() {
    let mut log = sample();
    log.truncate(0);
    assert_eq!((log.last(), log.next_index(), log.locate(0)), (None, 0, None));
}
