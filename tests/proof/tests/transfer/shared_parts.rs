//! Versions that share their parts: each part is sent, stored and counted once.

use std::ops::Range;

use kv_lsm::keeping::{KeepRefusal, KeepRule, VersionStamp, find_version, history_of, list_to_share};
use kv_lsm::transfer::{RoundLimits, distrust};
use kv_lsm::{DiskPart, WriteOutcome};
use kv_proof::leader::join;
use kv_proof::node::put;
use kv_proof::transfer::LocalRound;
use kv_proof::values::key;
use kv_vlog::{Op, PartList, PartSource, UploadId};

use super::versions::{keep, outcome, remove};
use super::{Member, assert_intact, value, values_in};

/// Number of parts of an object.
const PARTS: u64 = 6;

impl Member {
    /// Returns a member that keeps versions, with so many objects in parts.
    fn with_objects(objects: u64) -> Self {
        let member = Self::empty();
        member.write(keep(KeepRule::default())).unwrap();
        (0..objects).for_each(|object| member.put_in_parts(object));
        member
    }

    fn put_in_parts(&self, object: u64) {
        let parts = Vec::from_iter((0..PARTS).map(|part| value(100 * object + part)));
        let list = self.upload(UploadId([object as u8; _]), &parts).unwrap();
        self.write(vec![join(key(object), &list)]).unwrap();
    }

    /// Gives each object three further versions with its parts.
    fn touch(&self, objects: Range<u64>) {
        for object in objects.flat_map(|object| [key(object), key(object), key(object)]) {
            let current = self.store.find(&object).unwrap().unwrap();
            let source = PartSource::Version(current.revision);
            let list = PartList { source, ..current.parts().unwrap().list().clone() };
            self.write(vec![join(object, &list)]).unwrap();
        }
    }

    fn current_id(&self, object: u64) -> u64 {
        VersionStamp::of(&self.store.find(&key(object)).unwrap().unwrap()).id
    }

    /// Returns the entry that puts the parts of a version.
    fn parts_of(&self, object: u64, id: u64) -> Vec<Op> {
        let version = find_version(&self.store.snapshot(), &key(object), id).unwrap().unwrap();
        let list = list_to_share(&self.store, &version).unwrap().unwrap();
        vec![join(key(object), &list), Op::PartsOf { op: 0, id }]
    }

    /// Returns the number of values in the files of a member that has only received them, garbage included.
    fn received_values(&self) -> u64 {
        let state = self.store.state();
        values_in(
            state.segments.values().filter_map(|segment| Some(segment.sealed.as_ref()?.value_bytes)).sum(),
        )
    }
}

/// Returns a leader with three objects of four versions each. The first one is deleted, and the second one overwritten.
fn leader_with_shared_parts() -> Member {
    let leader = Member::with_objects(3);
    leader.touch(0..3);
    leader.write(vec![Op::Delete { key: key(0) }, put(key(1), "short".into())]).unwrap();
    leader
}

/// Catches: a part that is sent for each version, or staged for only one of them, so that the round fails at its end.
#[test]
fn one_round_sends_and_stores_each_part_once() {
    let leader = leader_with_shared_parts();
    let rebuilt = leader.copy();
    leader.write(vec![put("other".into(), "1".into())]).unwrap();
    distrust(&rebuilt.store, leader.store.applied().unwrap().index).unwrap();
    let new = Member::empty();
    for member in [&new, &rebuilt] {
        let totals = member.survey(&leader).totals();
        assert_eq!([totals.lacking_bytes, totals.round_bytes].map(values_in), [3 * PARTS; 2]);
        assert_eq!(member.catch_up(&leader), 3 * PARTS);
        assert_intact(&member.disk.kill_clone());
    }
    assert_eq!(new.received_values(), 3 * PARTS);
}

/// Catches: a receiver that refuses a transfer for lack of space, because the files of later rounds count for each version.
#[test]
fn short_rounds_count_and_send_each_part_once() {
    let (leader, mut new) = (leader_with_shared_parts(), Member::empty());
    let one_file = RoundLimits { values_max: 1, ..RoundLimits::default() };
    let (mut rounds, mut sent) = (0, 0);
    let last = loop {
        let mut round = LocalRound::begin(&leader.store, &new.store, one_file).unwrap();
        let totals = round.totals();
        assert_eq!([totals.reused_bytes, totals.lacking_bytes].map(values_in), [sent, 3 * PARTS - sent]);
        sent += values_in(round.send(u64::MAX).unwrap());
        rounds += 1;
        if totals.is_last_round() {
            break round;
        }
        round.save().unwrap();
        drop(round);
        new = new.copy();
    };
    last.adopt(|| {}).unwrap().install(&new.store).unwrap();
    new.assert_equals(&leader);
    assert!(rounds > 1 && sent == 3 * PARTS, "{sent} parts in {rounds} rounds");
}

/// Catches: parts that are sent again because the receiver has them only under the key of another version.
#[test]
fn parts_are_found_in_any_version_of_their_object() {
    let leader = Member::with_objects(1);
    let first = leader.current_id(0);
    let has_current = leader.copy();
    leader.write(vec![put(key(0), "short".into())]).unwrap();
    let (has_hidden, has_staged) = (leader.copy(), Member::empty());
    has_staged.stage(&leader);
    leader.write(leader.parts_of(0, first)).unwrap();
    leader.write(remove(key(0), first)).unwrap();
    leader.touch(0..1);
    // A further survey writes the staged runs anew.
    has_staged.stage(&leader);
    leader.touch(0..1);
    leader.delete(0..1);
    for member in [has_current, has_hidden, has_staged] {
        assert_eq!(member.catch_up(&leader), 0);
    }
}

/// Catches: the copy of a damaged part that is sent for each version, or for only one of them.
#[test]
fn copy_of_a_damaged_part_is_sent_once() {
    let leader = leader_with_shared_parts();
    leader.settle().unwrap();
    let (intact, leader, new) = (leader.copy(), leader.copy(), Member::empty());
    leader.damage(&value(2));
    let mut round = new.survey(&leader);
    assert!(round.send(u64::MAX).unwrap_err().is_damage());
    let lost = &leader.store.lost_values()[0];
    let copy = intact.store.export().version(&lost.owner, lost.revision).unwrap().unwrap();
    leader.store.add_copy(lost, copy).unwrap();
    assert_eq!(values_in(round.send(u64::MAX).unwrap()), 1);
    round.adopt(|| {}).unwrap().install(&new.store).unwrap();
    new.assert_equals(&intact);
}

/// Catches: an import that stores the parts of each version.
#[test]
fn snapshot_stores_each_part_once() {
    let (leader, new) = (leader_with_shared_parts(), Member::empty());
    let (export, mut import) = (leader.store.export(), new.store.begin_import().unwrap());
    export.page(None, usize::MAX).unwrap().into_iter().for_each(|record| import.add(record).unwrap());
    assert!(new.store.install(import, export.at().unwrap(), export.time(), None).unwrap());
    new.assert_equals(&leader);
    assert_eq!(new.received_values(), 3 * PARTS);
}

/// Catches: parts that count for the current value, and again for an old version, in place of other values in their file.
#[test]
fn census_counts_shared_parts_with_the_current_value() {
    let member = Member::with_objects(0);
    let list = member.upload(UploadId([0; _]), &[value(1), value(2)]).unwrap();
    member.write(vec![join(key(0), &list)]).unwrap();
    member.touch(0..1);
    member.store.flush().unwrap();
    let census = member.store.census().unwrap();
    // The census does not know this value.
    member.put(1..2, 0);
    member.store.flush().unwrap();
    let parts = member.store.disk_map(&census).unwrap().parts;
    assert_eq!([DiskPart::Live, DiskPart::Versions].map(|part| values_in(parts.get(part))), [2, 0]);
}

/// Catches: a join that is refused because its source has got another key; parts that GC frees with their first version, while
/// only a memtable has the second one.
#[test]
fn join_takes_the_parts_of_a_version_under_any_key() {
    let member = Member::with_objects(1);
    let first = member.current_id(0);
    let (content, sharing) = (member.contents()[&key(0)].1.clone(), member.parts_of(0, first));
    member.write(vec![put(key(0), "short".into())]).unwrap();
    member.settle().unwrap();
    assert!(matches!(outcome(&member, sharing.clone()), WriteOutcome::Done { .. }));
    member.write(remove(key(0), first)).unwrap();
    member.store.gc_run().unwrap();
    let member = member.copy();
    member.settle().unwrap();
    member.store.gc_run().unwrap();
    assert!(member.contents()[&key(0)].1 == content);
    assert_eq!(member.store.scan(history_of(&key(0))).unwrap().count(), 1);
    assert_eq!(KeepRefusal::of(outcome(&member, sharing)), Some(KeepRefusal::NoVersion));
}
