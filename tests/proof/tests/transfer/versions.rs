//! Kept versions: their model, and what transfers and healing do with the pointers that they take over.

use bytes::Bytes;
use kv_lsm::keeping::{
    KEPT_KEY_BYTES_MAX, KeepOrder, KeepRefusal, KeepRule, KeepRules, NULL_VERSION, kept_key,
    visit_changes_with_kept,
};
use kv_lsm::{ScanRange, Store, WriteOutcome};
use kv_proof::leader::join;
use kv_proof::node::{entry, put, run_versions};
use kv_proof::values::key;
use kv_vlog::{
    Compression, Entry, Expiry, Op, OpValue, Payload, Position, RangeCheck, StoredValue, UploadId,
};

use super::{Member, assert_intact, value};

pub fn keep(rule: KeepRule) -> Vec<Op> {
    vec![KeepRules::put(&[("key".into(), rule)].into())]
}

pub fn remove(key: Bytes, id: u64) -> Vec<Op> {
    vec![Op::EditVersion { key, id }, KeepOrder::Remove { bypasses_governance: false }.for_op(0)]
}

/// Commits an entry, and returns it for [`Store::apply`].
pub fn commit(store: &Store, ops: Vec<Op>) -> Entry {
    let log = store.log();
    let index = log.state().last.unwrap().index + 1;
    log.append(vec![entry(Position { term: 1, index }, Payload::Ops(ops))], Box::new(|_| {})).unwrap();
    log.wait_durable().unwrap();
    log.set_committed(index + 1);
    log.entries(index..index + 1, 0, false).unwrap().remove(0)
}

pub fn outcome(member: &Member, ops: Vec<Op>) -> WriteOutcome {
    member.store.apply(&commit(&member.store, ops)).unwrap()
}

/// `KV_VERSION_SCRIPTS` sets the number of scripts.
#[test]
fn versions_and_locks_follow_their_model() {
    let scripts = std::env::var("KV_VERSION_SCRIPTS").map_or(4, |number| number.parse().unwrap());
    for seed in 1..=scripts {
        eprintln!("seed {seed}");
        run_versions(seed).unwrap();
    }
}

/// Catches: a value that is sent again because it has another key now, whether the receiver has it in a table or has staged it.
#[test]
fn transfer_adopts_versions_that_have_changed_their_keys() {
    let leader = Member::with_keys(10);
    leader.write(keep(KeepRule::default())).unwrap();
    let parts = leader.upload(UploadId([1; _]), &[value(77), value(78)]).unwrap();
    leader.write(vec![join(key(1), &parts)]).unwrap();
    leader.put(0..1, 1);
    let away = leader.copy();
    let new = Member::empty();
    new.stage(&leader);
    leader.write(remove(key(0), leader.contents()[&key(0)].0)).unwrap();
    leader.put(1..4, 2);
    leader.delete(4..10);
    for member in [away, new] {
        assert_eq!(member.catch_up(&leader), 3);
        member.settle().unwrap();
        member.store.gc_run().unwrap();
        member.assert_equals(&leader);
        assert_intact(&member.disk.kill_clone());
        assert_eq!(KeepRules::of(&member.copy().store), KeepRules::of(&leader.store));
    }
}

/// Catches: a damaged value that no replica finds, because it has a hidden key on only one of them.
#[test]
fn healing_finds_a_value_under_either_key() {
    let earlier = Member::with_keys(3);
    earlier.write(keep(KeepRule::default())).unwrap();
    let later = earlier.copy();
    later.put(0..3, 1);
    later.settle().unwrap();
    for (damaged, key, other) in
        [(earlier.copy(), key(0), &later), (later.copy(), kept_key(&key(0), NULL_VERSION), &earlier)]
    {
        damaged.damage(&value(0));
        damaged.store.get(&key, None).unwrap_err();
        let lost = &damaged.store.lost_values()[0];
        let copy = other.store.export().version(&lost.owner, lost.revision).unwrap().unwrap();
        damaged.store.add_copy(lost, copy).unwrap();
        assert!(damaged.store.get(&key, None).unwrap().unwrap().value == value(0));
    }
}

#[test]
fn rule_refuses_what_would_lose_a_version() {
    let member = Member::with_keys(1);
    let long = |length| Bytes::from([&b"key"[..], &vec![0; length - 3]].concat());
    member.write(vec![put(long(KEPT_KEY_BYTES_MAX + 1), "1".into())]).unwrap();
    member.write(keep(KeepRule::default())).unwrap();
    member.put(0..1, 1);
    let expiring =
        StoredValue::expiring(&key(0), "1".into(), &Compression::default(), Expiry::at(u32::MAX - 1));
    let refused = [
        (vec![Op::Delete { key: kept_key(&key(0), NULL_VERSION) }], KeepRefusal::Malformed),
        (vec![Op::EditVersion { key: key(0), id: NULL_VERSION }], KeepRefusal::Malformed),
        (
            vec![put("other".into(), "1".into()), Op::Put { key: key(0), value: OpValue::Full(expiring) }],
            KeepRefusal::Expires,
        ),
        (vec![put(long(KEPT_KEY_BYTES_MAX + 1), "2".into())], KeepRefusal::KeyTooLong),
        (remove("other".into(), NULL_VERSION), KeepRefusal::NoRule),
    ];
    let before = member.contents();
    for (ops, reason) in refused {
        assert_eq!(KeepRefusal::of(outcome(&member, ops)), Some(reason));
    }
    assert!(member.contents() == before);
    let longest = put(long(KEPT_KEY_BYTES_MAX), "1".into());
    member.write(vec![longest.clone(), longest, Op::Delete { key: long(KEPT_KEY_BYTES_MAX + 1) }]).unwrap();
    member.settle().unwrap();
    assert_eq!(member.contents().len(), before.len() + 1);
}

/// Catches: a transaction or a watcher that misses the return of a version; hidden keys in scans and watches; a move without them.
#[test]
fn returning_version_is_a_change_of_its_key() {
    let member = Member::with_keys(1);
    member.write(keep(KeepRule::default())).unwrap();
    member.put(0..1, 1);
    let visible = member.store.snapshot().without_uploads().scan(ScanRange::prefix(kv_vlog::KEPT_PREFIX));
    assert_eq!(visible.unwrap().count(), 0);
    let newest = member.contents()[&key(0)].0;
    member.write(remove(key(0), newest)).unwrap();
    let unchanged = Op::CheckRange(RangeCheck::new(b"key", None, newest, 1).unwrap());
    assert!(matches!(outcome(&member, vec![unchanged]), WriteOutcome::Refused { .. }));
    let mut seen = Vec::new();
    let mut note = |change: &kv_lsm::StoredChange| {
        seen.push((change.key.clone(), change.put.is_some()));
        true
    };
    member.store.visit_changes(newest, &mut note).unwrap();
    visit_changes_with_kept(&member.store, newest, note).unwrap();
    assert_eq!(seen, [(key(0), true), (kept_key(&key(0), NULL_VERSION), false), (key(0), true)]);
}
