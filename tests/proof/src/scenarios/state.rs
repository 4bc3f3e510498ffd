//! Scenarios in which the log and the applied data must agree: snapshots, purges, flushes.
//!
//! The name and the comment of each function describe a bug of other systems. The function panics if the
//! engine has this bug, too.

use std::path::PathBuf;

use bytes::Bytes;
use kv_vfs::MemVfs;
use kv_vlog::{Expect, Expiry, Op, Payload, Position, Vote, seq_of};

use super::run::{MORE_THAN_A_SEGMENT, Run, Steps, at_every_crash, put};
use crate::node::Contents;

/// Last entry in the snapshot of a peer. Its index is higher than all indexes in the local logs.
const SNAPSHOT_LAST: Position = Position { term: 2, index: 9 };

/// Returns the contents of the snapshot of a peer.
fn snapshot_contents() -> Contents {
    let value = |name: &'static str, index| {
        (
            Bytes::from(name),
            (seq_of(index, 0), Bytes::from(vec![9; 3_000]), Expiry::NEVER, Default::default()),
        )
    };
    Contents::from([value("a", 7), value("z", 9)])
}

/// Returns a store that is behind the peer. It has four entries: two are applied and in tables, two are not
/// committed.
fn store_behind_the_peer() -> Run {
    let run = Run::new();
    run.write([put("a", 100), put("b", 2_000)]);
    run.commit_all();
    run.store.flush().unwrap();
    run.write([put("c", 100), put("d", 2_000)]);
    run
}

/// Checks that the store has either its old state or that of the snapshot, and that its log fits this state.
/// If the installation was acknowledged, only the snapshot is allowed.
fn assert_old_or_installed(crashed_disk: &MemVfs, old: &Contents, is_installed: bool) {
    let run = Run::reopen(crashed_disk);
    let (state, found) = (run.store.log().state(), run.contents());
    if run.store.applied() == Some(SNAPSHOT_LAST) {
        assert!(
            found == snapshot_contents(),
            "the store has the applied index of the snapshot, but other keys"
        );
        assert_eq!(
            (state.purged, state.last),
            (Some(SNAPSHOT_LAST), Some(SNAPSHOT_LAST)),
            "the log still has covered entries"
        );
    } else {
        assert!(!is_installed, "the snapshot is lost");
        assert!(found == *old, "the store has neither the old state nor that of the peer");
        assert_eq!(state.purged, None);
    }
    // The store must accept further writes.
    let next = run.next_index();
    run.write_in_term(3, [put("e", 100)]);
    assert_eq!(run.next_index(), next + 1);
}

/// Scenario 15: Replay restores log entries that the snapshot covers, although they were truncated or never
/// committed (etcd #22442).
pub fn replay_brings_back_entries_that_a_snapshot_covers() {
    let first_uncommitted = 2;
    for is_truncated in [false, true] {
        let run = store_behind_the_peer();
        let old = run.contents();
        let act = |run: &Run, steps: &Steps| {
            if is_truncated {
                run.store.log().truncate(first_uncommitted, Box::new(|_| {})).unwrap();
                run.store.log().wait_durable().unwrap();
            }
            run.install(&snapshot_contents(), SNAPSHOT_LAST, None);
            steps.done();
        };
        at_every_crash(run, act, |crashed_disk, installations| {
            assert_old_or_installed(crashed_disk, &old, installations == 1)
        });
    }
}

/// Scenario 16: A purge deletes segment files while the manifest still names them, which leaves a gap in the
/// log.
pub fn a_purge_removes_files_that_are_still_named() {
    let run = Run::new();
    // The values are short, so tables contain them. After a flush, no table points to the segments.
    run.write((0..200).map(|number| put(&format!("key{number}"), 900)));
    run.commit_all();
    let expected = run.contents();
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|kind| kind == "seg");
    let segments = |run: &Run| run.disk.files().iter().filter(|path| is_segment(path)).count();
    let act = |run: &Run, steps: &Steps| {
        run.store.flush().unwrap();
        let before = segments(run);
        run.store.purge(Position { term: 1, index: 150 }).unwrap();
        steps.done();
        assert!(segments(run) < before, "no file was removed");
    };
    at_every_crash(run, act, |crashed_disk, purges| {
        let run = Run::reopen(crashed_disk);
        assert!(run.contents() == expected, "keys are missing");
        let entries = run.terms().len();
        // The purge leaves the entries from 151 to 199.
        assert!(entries == 49 || (entries == 200 && purges == 0), "{entries} entries, {purges} purges");
    });
}

/// Scenario 17: The power fails between the sync of a vote and that of a snapshot. One of them is lost, or
/// they contradict each other (etcd #10219).
pub fn a_crash_between_a_vote_and_a_snapshot() {
    let run = store_behind_the_peer();
    let old = run.contents();
    let vote = Vote { term: 5, node: Some(2), committed: true };
    let act = |run: &Run, steps: &Steps| {
        run.store.log().save_vote(vote, steps.callback()).unwrap();
        // Fills further segments, so that the installation deletes the segment with the vote.
        run.append(put("e", MORE_THAN_A_SEGMENT), Box::new(|_| {})).unwrap();
        run.append(put("f", MORE_THAN_A_SEGMENT), steps.callback()).unwrap();
        run.store.log().wait_durable().unwrap();
        run.install(&snapshot_contents(), SNAPSHOT_LAST, None);
        steps.done();
    };
    // The steps are: vote, last append, snapshot.
    at_every_crash(run, act, |crashed_disk, steps| {
        let found = Run::reopen(crashed_disk).store.log().vote();
        assert!(found == Some(vote) || (steps == 0 && found.is_none()), "{found:?} after {steps} steps");
        assert_old_or_installed(crashed_disk, &old, steps == 3);
    });
}

/// Scenario 18: A snapshot is installed only in part, and the node starts empty instead of refusing to start.
pub fn a_snapshot_is_installed_by_half() {
    let run = store_behind_the_peer();
    let old = run.contents();
    let act = |run: &Run, steps: &Steps| {
        run.install(&snapshot_contents(), SNAPSHOT_LAST, None);
        steps.done();
    };
    at_every_crash(run, act, |crashed_disk, installations| {
        assert_old_or_installed(crashed_disk, &old, installations == 1)
    });
}

/// Scenario 19: A snapshot is installed, and the old membership stays (openraft #1808).
pub fn a_snapshot_leaves_the_old_membership() {
    let run = Run::new();
    run.write([Payload::Membership("one and two".into()), put("a", 100)]);
    run.commit_all();
    run.store.flush().unwrap();
    let old = Some((Position { term: 1, index: 0 }, Bytes::from("one and two")));
    let new = Some((Position { term: 2, index: 8 }, Bytes::from("two and three")));
    assert_eq!(run.store.membership(), old);
    let act = |run: &Run, steps: &Steps| {
        run.install(&snapshot_contents(), SNAPSHOT_LAST, new.clone());
        assert_eq!(run.store.membership(), new, "just after the snapshot");
        steps.done();
    };
    at_every_crash(run, act, |crashed_disk, installations| {
        let run = Run::reopen(crashed_disk);
        let is_new = run.store.applied() == Some(SNAPSHOT_LAST);
        assert!(is_new || installations == 0, "the snapshot is lost");
        assert_eq!(run.store.membership(), if is_new { new.clone() } else { old.clone() });
    });
}

/// Scenario 20: The applied index and the applied data do not become durable atomically (etcd 3.5). Entries
/// are skipped, or take effect twice.
pub fn the_applied_position_is_ahead_of_what_is_applied() {
    let run = Run::new();
    let only_if = |expect, length| {
        let Payload::Ops(puts) = put("a", length) else { unreachable!("a put") };
        let check = Op::Check { key: "a".into(), expect };
        Payload::Ops([vec![check], puts].concat())
    };
    // `seq_of` takes the index of an entry and the number of an operation in it: 0 is the check, 1 is the
    // put. Each write depends on the previous one. If one is skipped or applied twice, the result differs.
    let conditions =
        [(Expect::Absent, 100), (Expect::Seq(seq_of(0, 1)), 2_000), (Expect::Seq(seq_of(1, 1)), 50)];
    run.write(conditions.map(|(expect, length)| only_if(expect, length)));
    run.write([put("b", 3_000), put("c", 10)]);
    run.commit_all();
    let expected = run.contents();
    assert_eq!(expected.get(&b"a"[..]).map(|(_, value, ..)| value.len()), Some(50));
    let act = |run: &Run, steps: &Steps| {
        run.store.flush().unwrap();
        steps.done();
    };
    at_every_crash(run, act, |crashed_disk, _| {
        let run = Run::reopen(crashed_disk);
        assert_eq!(run.store.applied(), Some(Position { term: 1, index: 4 }));
        assert!(run.contents() == expected, "{:?}", run.contents().keys());
    });
}
