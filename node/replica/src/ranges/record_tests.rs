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

/// Catches: another layout of the stored record, or of the map that also travels in messages. A group then loses its ranges.
#[test]
fn record_keeps_its_stored_bytes() {
    use kv_api::ranges::{MappedGroup, StoreSettings, UnitRule, UnitRules};

    let cluster = BootstrapId { cluster_id: [7; 16], number: 8 };
    let claim = GroupClaim { number: 9, keys: KeySpan::prefix(b"a").into() };
    let settings = StoreSettings {
        version: 11,
        groups: [(2, MappedGroup { cluster, addresses: vec!["n".into()], is_draining: true })].into(),
        rules: UnitRules(vec![UnitRule { prefix: "r".into(), depth: 3, is_enforced: true }]),
        pins: vec![("p".into(), 2)],
        is_paused: true,
        bytes_per_second_max: 12,
    };
    let ticket = MoveTicket { nonce: 15, ..ticket(14, 1) };
    let mut record = GroupRecord {
        group: 1,
        cluster,
        claim: claim.clone(),
        map: StoreMap { store: 10, settings, claims: [(1, claim)].into() },
        last_move: 13,
        revision_floor: 19,
        records_at: 20,
        last_abort: Some("why".into()),
        uncancelled: vec![ticket.clone()],
        ..GroupRecord::default()
    };
    record.handovers.add(RangeHandover {
        span: KeySpan::prefix(b"h"),
        revision: 16,
        other: 2,
        arrived_at: Some((17, 18)),
    });

    let cluster = [&[7; 16][..], &[8]].concat();
    let claim = b"\x09\x01\x01a\x01\x01b";
    let map = [
        b"\x0a\x0b\x01\x02",
        &cluster[..],
        b"\x01\x01n\x01\x01\x01r\x03\x01\x01\x01p\x02\x01\x0c\x01\x01",
        claim,
    ]
    .concat();
    let ticket_bytes = b"\x0e\x01k\x01\x01l\x01\x02\x0f";
    let before = [&[1], &cluster[..], claim, &map, b"\x0d\x01", ticket_bytes].concat();
    let after = [&b"\x01\x01h\x01\x01i\x10\x02\x01\x11\x12\x00\x00\x13\x14\x01\x03why\x01"[..], ticket_bytes]
        .concat();
    let steps: [(_, &[u8]); 6] = [
        (MoveStep::Sending, &[0]),
        (MoveStep::Frozen, &[1]),
        (MoveStep::Released(RangeRelease { revision: 21, time: Some(22) }), &[2, 21, 1, 22]),
        (MoveStep::Aborted, &[3]),
        (
            MoveStep::Incoming(Reception { session: *b"fourteen bytes", time_difference: -2 }),
            b"\x04fourteen bytes\x03",
        ),
        (MoveStep::Cleaning, &[5]),
    ];
    let encode = |record: &GroupRecord| crate::ranges::state::encode(record).unwrap();
    for (step, bytes) in steps {
        record.moving = Some((ticket.clone(), step));
        assert_eq!(encode(&record), [&[0], &before[..], bytes, &after].concat(), "{step:?}");
    }
    record.lost = KeySpan::prefix(b"x").into();
    assert_eq!(encode(&record), [&[1], &before[..], &[5], &after, b"\x01\x01x\x01\x01y"].concat());
}

/// Catches: a field that the wire omits at its default, so that the following stored fields move.
#[test]
fn empty_fields_of_the_map_keep_their_stored_bytes() {
    use kv_api::ranges::{MappedGroup, UnitRule};

    let mut map = StoreMap::default();
    map.settings.groups.insert(0, MappedGroup::default());
    map.settings.rules.0.push(UnitRule { prefix: "".into(), depth: 0, is_enforced: false });
    map.claims.insert(0, GroupClaim { number: 0, keys: KeySpan::default().into() });
    let bytes = [&[0, 0, 1][..], &[0; 20], &[1], &[0; 6], &[1, 0, 0, 1, 0, 0]].concat();
    assert_eq!(postcard::to_vec(&map).unwrap(), bytes);
    assert_eq!(postcard::from_bytes::<StoreMap>(&bytes).unwrap(), map);
}
