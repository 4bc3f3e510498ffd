//! Which values a transfer sends, and which ones the receiver keeps.

use kv_lsm::transfer::{RoundLimits, distrust};
use kv_lsm::{Options, Ownership, ScanRange, StoreError};
use kv_proof::leader::{SoleVoter, join};
use kv_proof::node::put;
use kv_proof::transfer::LocalRound;
use kv_proof::values::key;
use kv_proof::world::{TestProcess, dir, shared};
use kv_vfs::MemVfs;
use kv_vlog::{Op, PartList, PartSource, UploadId};

use super::{Member, assert_intact, value, values_in};

#[test]
fn an_absence_costs_only_the_missed_values() {
    let leader = Member::with_keys(100);
    let away = leader.copy();
    leader.put(10..15, 1);
    leader.put(10..15, 2);
    leader.put(200..203, 1);
    leader.delete(40..90);
    leader.write(vec![put(key(0), "short".into())]).unwrap();
    let totals = away.survey(&leader).totals();
    assert_eq!((values_in(totals.lacking_bytes), values_in(totals.reused_bytes)), (8, 44));
    assert_eq!(away.catch_up(&leader), 8);
    away.put(0..1, 3);
    away.settle().unwrap();
    away.store.gc_run().unwrap();
    assert!(away.store.stats().unwrap().segment_bytes < 80 * 8_000, "the deleted values have stayed");
    assert_intact(&away.disk.kill_clone());
}

/// Catches: rounds that send a value again after a restart, or to which only one sender can add.
#[test]
fn a_first_copy_continues_under_writes_after_restarts_and_with_other_senders() {
    let (mut leader, mut new) = (Member::with_keys(120), Member::empty());
    let limits = RoundLimits { values_max: 20, ..RoundLimits::default() };
    let (mut rounds, mut sent_bytes) = (0, 0);
    let last = loop {
        let mut round = LocalRound::begin(&leader.store, &new.store, limits).unwrap();
        sent_bytes += round.send(u64::MAX).unwrap();
        if round.totals().is_last_round() {
            break round;
        }
        round.save().unwrap();
        drop(round);
        rounds += 1;
        leader.put(3 * rounds..3 * rounds + 3, rounds);
        leader.settle().unwrap();
        leader.store.gc_run().unwrap();
        (leader, new) = (leader.copy(), new.copy());
    };
    last.adopt(|| {}).unwrap().install(&new.store).unwrap();
    new.assert_equals(&leader);
    assert!(
        rounds >= 5 && values_in(sent_bytes) <= 120 + 3 * rounds,
        "{sent_bytes} bytes in {rounds} rounds"
    );
}

#[test]
fn a_round_reads_its_values_although_the_sender_has_overwritten_and_collected_them() {
    let (leader, new) = (Member::with_keys(60), Member::empty());
    let before = leader.copy();
    let mut round = new.survey(&leader);
    leader.put(0..45, 1);
    leader.settle().unwrap();
    leader.store.gc_run().unwrap();
    round.send(u64::MAX).unwrap();
    round.adopt(|| {}).unwrap().install(&new.store).unwrap();
    new.assert_equals(&before);
    assert_eq!(leader.store.stats().unwrap().held_bytes, 0);
}

/// Catches: a value of another history that is adopted because it has the same sequence number and length.
#[test]
fn a_value_with_another_write_time_is_sent() {
    let leader = Member::with_keys(10);
    let forked = leader.copy();
    for (member, seconds) in [(&leader, 1), (&forked, 2)] {
        member
            .write(vec![put(key(0), value(1_000 + u64::from(seconds))), Op::WriteTime { seconds }])
            .unwrap();
    }
    leader.delete(1..2);
    assert_eq!(forked.catch_up(&leader), 1);
}

/// Catches: adoption by the revision that clients see. The record of a key that has moved out and back has another number.
#[test]
fn a_value_that_a_move_has_written_again_is_sent() {
    let leader = Member::with_keys(1);
    leader.write(Ownership::change(None, &[ScanRange::default()], 0, b"")).unwrap();
    let arrive = || {
        let unchanged = Ownership::of(&leader.store).unwrap().unchanged();
        let kept = Op::Kept { op: 1, revision: 7, written_at: None };
        leader.write(vec![unchanged, put(key(1), value(1)), kept]).unwrap();
    };
    arrive();
    let away = leader.copy();
    arrive();
    assert_eq!(away.catch_up(&leader), 1);
}

/// Catches: parts that are sent again because their version is new.
#[test]
fn parts_are_reused_after_a_join_and_after_a_touch() {
    let leader = Member::with_keys(1);
    let list = leader.upload(UploadId([1; _]), &(10..30).map(value).collect::<Vec<_>>()).unwrap();
    let (has_parts, has_staged_parts) = (leader.copy(), Member::empty());
    has_staged_parts.stage(&leader);
    leader.write(vec![join(key(1), &list)]).unwrap();
    let (has_value, has_staged_value) = (leader.copy(), Member::empty());
    has_staged_value.stage(&leader);
    let source = PartSource::Version(leader.store.find(&key(1)).unwrap().unwrap().revision);
    leader.write(vec![join(key(1), &PartList { source, ..list })]).unwrap();
    for member in [has_parts, has_staged_parts, has_value, has_staged_value] {
        assert_eq!(member.catch_up(&leader), 0);
    }
}

#[test]
fn values_in_a_file_with_known_damage_are_sent() {
    let leader = Member::with_keys(40);
    leader.settle().unwrap();
    let away = leader.copy();
    away.damage(&value(5));
    assert!(away.store.get(&key(5), None).unwrap_err().is_damage());
    leader.delete(0..1);
    assert!((1..=8).contains(&away.catch_up(&leader)));
}

/// Catches: a damaged value of the sender that is sent, or left out.
#[test]
fn a_damaged_value_of_the_sender_waits_for_a_copy() {
    let leader = Member::with_keys(40);
    leader.settle().unwrap();
    let (intact, leader, new) = (leader.copy(), leader.copy(), Member::empty());
    leader.damage(&value(5));
    let mut round = new.survey(&leader);
    assert!(round.send(u64::MAX).unwrap_err().is_damage());
    let lost = &leader.store.lost_values()[0];
    let copy = intact.store.export().version(&lost.owner, lost.revision).unwrap().unwrap();
    leader.store.add_copy(lost, copy).unwrap();
    assert_eq!(values_in(round.send(u64::MAX).unwrap()), 1);
    round.adopt(|| {}).unwrap().install(&new.store).unwrap();
    new.assert_equals(&intact);
}

/// Catches: a rebuild that keeps wrong values after a restart or under another leader.
#[test]
fn a_distrusted_store_adopts_only_what_it_has_received_since() {
    let leader = Member::with_keys(30);
    let rebuilt = leader.copy();
    leader.put(30..32, 0);
    rebuilt.stage(&leader);
    let mut older_round = rebuilt.survey(&leader);
    distrust(&rebuilt.store, leader.store.applied().unwrap().index).unwrap();
    older_round.send(u64::MAX).unwrap();
    assert!(matches!(older_round.adopt(|| {}), Err(StoreError::Cancelled(_))));
    let rebuilt = rebuilt.copy();
    assert_eq!(values_in(rebuilt.survey(&leader).totals().lacking_bytes), 32);
    rebuilt.stage(&leader);
    assert_eq!(rebuilt.catch_up(&leader), 0);
    leader.put(0..1, 1);
    assert_eq!(rebuilt.catch_up(&leader), 1, "the install ends the distrust");
}

#[test]
fn cold_values_are_adopted_without_a_request() {
    let (disk, process) = (MemVfs::new(), TestProcess::new(()));
    let objects = process.objects();
    let options: Options = process.options();
    let away = Member { voter: SoleVoter::open(process, &shared(&disk), dir(), options).unwrap(), disk };
    away.put(0..60, 0);
    away.settle().unwrap();
    away.process.advance(2 * away.store.options().gc.interval);
    assert!(away.store.cold_status().files >= 5);
    let leader = Member::with_keys(61);
    let requests = objects.requests();
    let (round, sent_bytes) =
        LocalRound::until_filled(&leader.store, &away.store, RoundLimits::default()).unwrap();
    round.adopt(|| {}).unwrap().install(&away.store).unwrap();
    assert_eq!((values_in(sent_bytes), objects.requests()), (1, requests));
    away.assert_equals(&leader);
}
