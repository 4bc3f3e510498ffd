//! Compactions rewrite the pointers of kept versions and of parts, also while a memtable has taken them over.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::ScanRange;
use kv_lsm::gc::{Eligibility, file_usage};
use kv_lsm::keeping::{EntryResult, KeepRule, KeepRules};
use kv_proof::leader::{LateApplier, join};
use kv_proof::node::{Contents, put};
use kv_proof::values::key;
use kv_vfs::{OpKind, Survival};
use kv_vlog::{Entry, Op, PartList, PartSource, UploadId};
use parking_lot::Mutex;

use super::versions::{commit, keep, remove};
use super::{Member, assert_intact, value};

impl Member {
    /// Moves the live values of all complete files.
    fn move_values(&self) {
        let files = file_usage(&self.store.state()).into_iter();
        let live = files.filter(|file| file.standing == Eligibility::Complete && file.live_bytes > 0);
        assert!(self.store.collect(&Vec::from_iter(live.map(|file| file.file))).unwrap().values > 0);
    }

    /// Makes the segments of all values so far complete.
    fn complete_segments(&self) {
        self.store.log().end_segment().unwrap();
        self.cover_all_keys();
        self.settle().unwrap();
    }

    /// Makes the next compaction write each table anew.
    fn cover_all_keys(&self) {
        self.write(vec![put("\0".into(), "1".into()), put("z".into(), "1".into())]).unwrap();
    }

    fn moved_segments(&self) -> BTreeSet<u64> {
        let state = self.store.state();
        state.segments.values().filter(|segment| segment.remapped).map(|segment| segment.segment).collect()
    }

    /// Compacts all tables, and drops the segments that are no longer needed.
    fn rewrite_tables(&self) {
        self.cover_all_keys();
        self.store.flush().unwrap();
        // Counts the parts, as the collector does each second.
        self.store.gc_run().unwrap();
        self.settle().unwrap();
        self.store.gc_run().unwrap();
    }

    fn touch_of(&self, object: u64) -> Vec<Op> {
        let current = self.store.find(&key(object)).unwrap().unwrap();
        let source = PartSource::Version(current.revision);
        vec![join(key(object), &PartList { source, ..current.parts().unwrap().list().clone() })]
    }
}

/// Returns a member whose values GC has moved, and whose tables have the old pointers, as older programs leave them. Also returns
/// series of entries that take such pointers over.
fn member_with_old_pointers() -> (Member, Vec<Vec<Vec<Op>>>) {
    let member = Member::with_keys(1);
    member.write(keep(KeepRule::default())).unwrap();
    member.put(1..2, 0);
    member.put(1..2, 1);
    let joined = member.upload(UploadId([1; _]), &[value(11), value(12)]).unwrap();
    member.write(vec![join(key(2), &joined)]).unwrap();
    let uploaded = member.upload(UploadId([2; _]), &[value(21), value(22)]).unwrap();
    member.complete_segments();
    member.move_values();
    member.cover_all_keys();
    let no_rules = vec![KeepRules::put(&[].into())];
    let series = vec![
        vec![vec![put(key(0), "new".into())], no_rules.clone()],
        vec![remove(key(1), member.contents()[&key(1)].0)],
        vec![vec![Op::Delete { key: key(2) }]],
        vec![member.touch_of(2)],
        vec![no_rules, member.touch_of(2)],
        vec![vec![join(key(3), &uploaded)]],
        vec![vec![join("without a rule".into(), &uploaded)]],
    ];
    (member, series)
}

/// Returns the contents after these entries, without any maintenance.
fn contents_after(member: &Member, writes: &[Vec<Op>]) -> Contents {
    let twin = member.copy();
    writes.iter().for_each(|ops| twin.write(ops.clone()).unwrap());
    twin.contents()
}

/// Applies committed entries during a compaction of all tables.
fn apply_during_compaction(member: &Member, entries: Vec<Entry>, turns: u32) {
    let _applier = member.process.spawn("applier", Box::new(LateApplier::new(&member.store, entries, turns)));
    member.store.compact_range(&ScanRange::default()).unwrap();
    member.process.run_until_idle();
}

/// Drops unneeded segments, moves the values again, and flushes. Checks the contents after each step.
#[track_caller]
fn assert_survives_gc(member: &Member, expected: &Contents) {
    member.store.gc_run().unwrap();
    assert!(member.contents() == *expected);
    member.move_values();
    assert!(member.contents() == *expected);
    member.store.flush().unwrap();
    assert!(member.copy().contents() == *expected);
    assert_intact(&member.disk.kill_clone());
}

/// Catches: a manifest that remembers each segment which a version or a part was ever in.
#[test]
fn compaction_frees_the_segments_of_versions_and_parts() {
    let (member, _) = member_with_old_pointers();
    let (member, expected) = (member.copy(), member.contents());
    assert!(!member.moved_segments().is_empty());
    member.store.gc_run().unwrap();
    member.store.compact_range(&ScanRange::default()).unwrap();
    member.store.gc_run().unwrap();
    assert_eq!(member.moved_segments(), [].into());
    assert_survives_gc(&member, &expected);
}

/// Catches: a segment that is dropped, or an offset that the next remap lacks, because only a memtable still names it.
#[test]
fn pointer_in_the_memtable_survives_a_compaction_and_gc() {
    let (moved, series) = member_with_old_pointers();
    for writes in series {
        let expected = contents_after(&moved, &writes);
        let mut only_in_memtable = 0;
        for turns in [0, 3, 6, 9, 12, 15] {
            let member = moved.copy();
            member.store.gc_run().unwrap();
            let entries = writes.iter().map(|ops| commit(&member.store, ops.clone())).collect();
            apply_during_compaction(&member, entries, turns);
            member.store.gc_run().unwrap();
            let state = member.store.state();
            only_in_memtable += member
                .moved_segments()
                .iter()
                .filter(|segment| state.tables_pointing_to(**segment) == 0)
                .count();
            assert_survives_gc(&member, &expected);
        }
        assert!(only_in_memtable > 0, "no compaction has rewritten what {writes:?} takes over");
    }
}

/// Catches: a replay that needs a pointer which only the lost memtable had.
#[test]
fn no_crash_loses_a_value_whose_pointer_is_taken_over() {
    let (member, series) = member_with_old_pointers();
    let writes = [&series[1][..], &series[3], &series[5], &series[0]].concat();
    let expected = contents_after(&member, &writes);
    let entries = writes.into_iter().map(|ops| commit(&member.store, ops)).collect();
    member.store.gc_run().unwrap();
    let crashes = Arc::new(Mutex::new(Vec::new()));
    let found = crashes.clone();
    member.disk.before_each(move |next| {
        found.lock().extend([next.crash_clone(&Survival::Synced), next.kill_clone()]);
    });
    apply_during_compaction(&member, entries, 0);
    assert_survives_gc(&member, &expected);
    member.disk.unwatch();
    let crashes = std::mem::take(&mut *crashes.lock());
    assert!(crashes.len() > 50, "{} crashes", crashes.len());
    for disk in crashes {
        let restarted = Member::on(disk);
        restarted.store.gc_run().unwrap();
        assert!(restarted.contents() == expected);
    }
}

/// Catches: a pointer that the applier has read from a table which a compaction has replaced before the memtable gets it.
#[test]
fn lookup_is_repeated_if_a_compaction_overtakes_it() {
    let (moved, series) = member_with_old_pointers();
    for writes in [&series[0][..1], &series[6]] {
        let (member, disk) = Member::observable(moved.disk.crash_clone(&Survival::Synced), |options| options);
        let entry = commit(&member.store, writes[0].clone());
        member.store.gc_run().unwrap();
        member.store.flush().unwrap();
        // The first read of the lookup takes so long that all tables are due for their merge.
        let process = Mutex::new(Some(member.process.clone()));
        disk.observe(move |kind, _| {
            let first_read = process.lock().take_if(|_| kind == OpKind::Read);
            if let Some(process) = first_read {
                process.advance(Duration::from_secs(200));
            }
        });
        member.store.apply(&entry).unwrap();
        assert_eq!(member.moved_segments(), [].into(), "the compaction has not overtaken the lookup");
        assert_survives_gc(&member, &contents_after(&moved, writes));
    }
}

/// Catches: a pointer that becomes invalid while a replica with a damaged table waits for values from another one.
#[test]
fn located_pointer_of_a_remote_result_survives_a_compaction() {
    let (moved, series) = member_with_old_pointers();
    for ops in [&series[0][0], &series[2][0]] {
        let (leader, member) = (moved.copy(), moved.copy());
        leader.write(ops.clone()).unwrap();
        let entry = commit(&member.store, ops.clone());
        let remembered = EntryResult::remembered(&leader.store, entry.at.index).unwrap();
        let mut result = EntryResult::decode(&remembered).unwrap();
        assert_eq!(result.locate(&member.store).unwrap(), []);
        member.store.gc_run().unwrap();
        member.store.compact_range(&ScanRange::default()).unwrap();
        member.store.gc_run().unwrap();
        result.apply(&member.store, &entry).unwrap();
        assert_survives_gc(&member, &leader.contents());
    }
}

/// Catches: a shared part with two pointers, which counts twice, and is sent twice; one that keeps its segment after the sharing.
#[test]
fn shared_part_keeps_its_pointer_while_it_is_shared() {
    let (member, _) = member_with_old_pointers();
    let first = member.contents()[&key(2)].0;
    member.write(member.touch_of(2)).unwrap();
    let part_pointers = || {
        let current = member.store.find(&key(2)).unwrap().unwrap();
        Vec::from_iter(current.parts().unwrap().iter().map(|part| part.pointer))
    };
    let before = part_pointers();
    member.rewrite_tables();
    assert_eq!(part_pointers(), before);
    member.write(remove(key(2), first)).unwrap();
    member.rewrite_tables();
    member.rewrite_tables();
    assert!(!member.store.state().segments.contains_key(&before[0].segment));
}
