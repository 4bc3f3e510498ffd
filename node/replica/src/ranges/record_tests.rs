use super::*;
use crate::ranges::handovers::KeyHolder;

const RECEPTION: Reception = Reception { session: [0; 14], time_difference: 0 };

fn groups() -> [GroupRecord; 2] {
    let [mut first, second] = [1, 2].map(|group| GroupRecord { group, ..GroupRecord::default() });
    first.set_claim(0, KeySpan::default().into());
    [first, second]
}

fn ticket(number: u64, source: GroupId) -> MoveTicket {
    MoveTicket {
        number,
        planned: PlannedMove { span: KeySpan::prefix(b"k"), source, target: 3 - source },
        nonce: 0,
    }
}

fn freeze(source: &mut GroupRecord, ticket: &MoveTicket) -> Result<(), KvError> {
    source.advance(ticket, MoveStep::Sending, Some(MoveStep::Frozen))
}

/// Runs a move until the target owns the range. Its last revision at the source is 100 times its number.
fn hand_over(source: &mut GroupRecord, target: &mut GroupRecord, number: u64) -> MoveTicket {
    let (ticket, revision) = (ticket(number, source.group), 100 * number);
    source.start(&ticket).unwrap();
    target.begin(&ticket, RECEPTION).unwrap();
    freeze(source, &ticket).unwrap();
    assert!(!source.served().contains(b"k") && !target.served().contains(b"k"));
    source.release(&ticket, RangeRelease { revision, time: None }).unwrap();
    target.accept(&ticket, revision, (7, revision + 7));
    ticket
}

/// Catches: two owners, or none, after a late message.
#[test]
fn late_messages_change_nothing() {
    let [mut a, mut b] = groups();
    let first = hand_over(&mut a, &mut b, 1);
    let released = a.clone();
    a.abort(&first, "late");
    assert!(a.begin(&ticket(2, 2), RECEPTION).is_err(), "it has a copy to delete");
    assert_eq!((&a, b.revision_floor), (&released, 100));
    a.moving = None;
    hand_over(&mut b, &mut a, 2);
    b.moving = None;
    assert!(b.begin(&first, RECEPTION).is_err());

    let third = ticket(3, 1);
    a.start(&third).unwrap();
    b.begin(&third, RECEPTION).unwrap();
    assert!(freeze(&mut a, &first).is_err());
    freeze(&mut a, &third).unwrap();
    let before = (a.clone(), b.clone());
    assert!(a.release(&first, RangeRelease { revision: 100, time: None }).is_err());
    b.accept(&first, 100, (7, 7));
    b.cancel(&first);
    assert_eq!((a, b), before);
}

/// Catches: a target that waits for ever for a move that has ended.
#[test]
fn cancel_may_overtake_its_begin() {
    let [_, mut b] = groups();
    b.cancel(&ticket(1, 1));
    assert!(b.begin(&ticket(1, 1), RECEPTION).is_err());
}

/// Catches: a slow watcher that skips the changes from while its range was in another group.
#[test]
fn each_revision_has_one_holder() {
    let [mut a, mut b] = groups();
    hand_over(&mut a, &mut b, 1);
    a.moving = None;
    hand_over(&mut b, &mut a, 2);
    let holders = |record: &GroupRecord| {
        [99, 100, 199, 200]
            .map(|after| record.handovers.holder(b"k", after, record.claim.keys.contains(b"k")))
    };
    let (here, other) = (|since, until| KeyHolder::Here { since, until }, KeyHolder::Other);
    assert_eq!(holders(&a), [here(0, Some(100)), other(2), other(2), here(7, None)]);
    assert_eq!(holders(&b), [other(1), here(7, Some(200)), here(7, Some(200)), other(1)]);
}

/// Catches: a watcher of a key that has never moved, which continues at the arrival of another range.
#[test]
fn positions_before_a_forgotten_arrival_are_refused() {
    let [mut a, mut b] = groups();
    for number in 1..=258 {
        let (source, target) = if number % 2 == 1 { (&mut a, &mut b) } else { (&mut b, &mut a) };
        hand_over(source, target, number);
        source.moving = None;
    }
    let holders = [206, 207].map(|after| a.handovers.holder(b"other", after, true));
    assert_eq!(holders, [KeyHolder::Forgotten, KeyHolder::Here { since: 7, until: None }]);
}

/// Catches: a key that expires early, because the second of the target was almost over.
#[test]
fn expiry_gains_a_second() {
    assert_eq!(
        [(500, 20), (20, 500)].map(|(from, to)| Reception::new([0; 14], from, to).translate(from + 9)),
        [30, 510]
    );
}

/// Catches: a restore that cannot tell whose backup it reads.
#[test]
fn kvadmin_finds_the_map_in_each_version_of_the_record() {
    for lost in [SpanSet::default(), KeySpan::prefix(b"p/").into()] {
        let record = GroupRecord { lost, ..crate::ranges::commands::first_record(7, Default::default()) };
        let stored = crate::ranges::state::encode(&record).unwrap();
        assert_eq!(StoreMap::in_record(&stored), Some(record.map));
    }
}

/// Catches: a change of the record that `manifest inspect` and `find` do not follow.
#[test]
fn kvadmin_reads_the_record_in_each_step_of_a_move() {
    let [mut source, mut target] = groups();
    hand_over(&mut source, &mut target, 1);
    let (ticket, _) = source.moving.clone().unwrap();
    source.uncancelled.push(ticket.clone());
    source.last_abort = Some("why".into());
    source.lost = KeySpan::prefix(b"p/").into();
    let released = MoveStep::Released(RangeRelease { revision: 900, time: Some(700) });
    let incoming = MoveStep::Incoming(Reception::new([200; 14], 500, 20));
    for step in
        [MoveStep::Sending, MoveStep::Frozen, released, MoveStep::Aborted, incoming, MoveStep::Cleaning]
    {
        source.moving = Some((ticket.clone(), step));
        let read =
            kv_api::ranges::RecordedGroup::decode(&crate::ranges::state::encode(&source).unwrap()).unwrap();
        assert_eq!(
            (&read.owned, &read.lost, &read.departed),
            (&source.claim.keys, &source.lost, &ticket.keys())
        );
        assert_eq!(read.moving, Some((ticket.planned.clone(), step.phase())));
    }
}
