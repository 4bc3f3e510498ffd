use super::*;

const NOW: LogTime = 1_000_000;

fn id(issued: LogTime, number: u32) -> Vec<u8> {
    [&issued.to_le_bytes()[..], &number.to_le_bytes(), &[7; 6]].concat()
}

fn done(revision: Seq) -> Evaluation {
    WriteOutcome::Done { revision }.into()
}

fn with_sums(count: usize) -> Evaluation {
    Evaluation { sums: vec![Sum { value: -5, expires: Expiry::at(9) }; count], ..done(1) }
}

#[test]
fn last_write_is_answered_again_and_earlier_ones_are_overtaken() {
    let (mut sessions, id) = (Sessions::default(), id(NOW, 0));
    assert_eq!(sessions.find(&id, 5, NOW), None);
    let refused = Evaluation::from(WriteOutcome::Refused { check: 3, current: Some(8) });
    sessions.record(&id, 5, NOW, &refused);
    let effects = [4, 5, 6].map(|number| sessions.find(&id, number, NOW));
    assert_eq!(effects, [Some(EntryEffect::Overtaken), Some(EntryEffect::Repeated(refused)), None]);
}

/// Catches: a repeated write that opens its expired session again, and takes effect twice.
#[test]
fn session_is_dead_an_hour_after_its_last_write() {
    let (mut sessions, id) = (Sessions::default(), id(NOW, 0));
    sessions.record(&id, 1, NOW + 100, &done(9));
    assert_eq!(sessions.find(&id, 1, NOW + 100 + IDLE_MAX - 1), Some(EntryEffect::Repeated(done(9))));
    assert_eq!(sessions.find(&id, 1, NOW + 100 + IDLE_MAX), Some(EntryEffect::Dead));
    assert_eq!(sessions.find(&id, 2, NOW + 100 + IDLE_MAX), Some(EntryEffect::Dead));
}

#[test]
fn new_session_must_be_issued_within_an_hour_of_log_time() {
    let is_dead = |issued| Sessions::default().find(&id(issued, 0), 1, NOW).is_some();
    let times = [NOW - IDLE_MAX, NOW - IDLE_MAX + 1, NOW + IDLE_MAX, NOW + IDLE_MAX + 1];
    assert_eq!(times.map(is_dead), [true, false, false, true]);
    assert_eq!(Sessions::default().find(b"short", 1, NOW), Some(EntryEffect::Dead));
}

/// Catches: a session that is forgotten while its id would still open a new one, because the leader's time was behind.
#[test]
fn session_lives_as_long_as_its_id_is_valid() {
    let (mut sessions, id) = (Sessions::default(), id(NOW + 50, 0));
    sessions.record(&id, 1, NOW, &done(9));
    assert_eq!(sessions.find(&id, 1, NOW + IDLE_MAX + 49), Some(EntryEffect::Repeated(done(9))));
    assert_eq!(sessions.find(&id, 1, NOW + IDLE_MAX + 50), Some(EntryEffect::Dead));
}

/// Returns a table with exactly [`UNITS_MAX`] units: 1,024 sessions for each of 64 seconds.
fn full() -> Sessions {
    let mut sessions = Sessions::default();
    for number in 0..UNITS_MAX as u32 {
        sessions.record(&id(NOW, number), 1, NOW + number / 1_024, &done(1));
    }
    sessions
}

/// Catches: a removed session that is opened again, also after a restart.
#[test]
fn full_table_removes_the_sessions_that_were_used_first() {
    let (mut sessions, time) = (full(), NOW + 63);
    assert_eq!((sessions.count(), sessions.stored_floor), (UNITS_MAX, 0));
    sessions.record(&id(time, u32::MAX), 1, time, &done(1));
    // Four seconds are not enough, because there is one session more than the maximum.
    assert_eq!((sessions.count(), sessions.stored_floor), (UNITS_KEPT - 1_023, NOW + 4));
    for sessions in [Sessions::decode(&sessions.encode(time)).unwrap(), sessions] {
        assert_eq!(sessions.find(&id(NOW, 5 * 1_024 - 1), 1, time), Some(EntryEffect::Dead));
        assert_eq!(sessions.find(&id(NOW, 5 * 1_024), 1, time), Some(EntryEffect::Repeated(done(1))));
    }
}

/// Catches: replicas that differ because only one of them has freed the memory of expired sessions.
#[test]
fn expired_sessions_in_memory_change_nothing() {
    let (mut kept, time) = (full(), NOW + IDLE_MAX);
    let mut freed = Sessions::decode(&kept.encode(time)).unwrap();
    assert_eq!(freed.count(), UNITS_MAX - 1_024);
    for sessions in [&mut kept, &mut freed] {
        sessions.record(&id(time, 0), 1, time, &with_sums(1_023 * SUMS_PER_UNIT));
        assert_eq!((sessions.units, sessions.stored_floor), (UNITS_MAX, 0));
    }
    assert_eq!(kept.encode(time), freed.encode(time));
}

#[test]
fn all_answers_survive_the_encoding_and_other_bytes_are_refused() {
    let refused = |current| WriteOutcome::Refused { check: 65_534, current }.into();
    let answers =
        [done(u64::MAX), with_sums(7), refused(None), refused(Some(4)), WriteOutcome::Nothing.into()];
    let mut sessions = Sessions::default();
    assert_eq!((sessions.encode(NOW), sessions.take_changed(NOW)), (vec![], None));
    for (number, answer) in (0..).zip(&answers) {
        sessions.record(&id(NOW, number), 2, NOW, answer);
        assert_eq!(Evaluation::decode(&answer.encode()).unwrap(), *answer);
    }
    let bytes = sessions.take_changed(NOW).unwrap();
    assert_eq!((Sessions::decode(&bytes), sessions.take_changed(NOW)), (Ok(sessions.clone()), None));
    let decodable = (1..bytes.len()).filter(|end| Sessions::decode(&bytes[..*end]).is_ok());
    assert_eq!(decodable.count(), answers.len(), "only a cut between two sessions");
    assert!(Sessions::decode(&[2]).unwrap_err().contains("newer version"));
}

/// Catches: a field that makes a full table larger than `docs/dev/limits.md` says.
#[test]
fn a_session_has_32_bytes_beside_its_id() {
    assert_eq!(size_of::<Session>(), 32);
}
