//! Kinds and version ids, from memory and from files.

use kv_lsm::Options;
use kv_lsm::changes::StoredKind::{Amendment, Delete, DeleteMarker, Put, VersionRemoved};
use kv_lsm::changes::{AMENDMENT, ChangeFacts, StoredChange, StoredKind, visit_logged, visit_recent};
use kv_lsm::keeping::{KeepOrder, KeepRule, KeepRules, NULL_VERSION, VersionStamp};
use kv_proof::leader::SoleVoter;
use kv_proof::node::put;
use kv_proof::world::{TestProcess, dir, shared};
use kv_vfs::MemVfs;
use kv_vlog::{Op, seq_of};

/// Kind, version id, length of the value, and whether only an old version has changed.
type ChangeRow = (StoredKind, Option<u64>, Option<u64>, bool);

fn voter() -> SoleVoter {
    let options = Options { change_list_bytes: 1 << 20, ..super::options() };
    let voter = SoleVoter::open(TestProcess::new(()), &shared(&MemVfs::new()), dir(), options).unwrap();
    // No revision lies before the entry 0.
    voter.write(Vec::new()).unwrap();
    voter
}

/// Writes an entry, and returns its changes, which memory and files must have alike.
fn changes_by(voter: &SoleVoter, ops: Vec<Op>) -> Vec<ChangeRow> {
    let store = &voter.store;
    let after = store.newest_revision();
    voter.write(ops).unwrap();
    store.flush().unwrap();
    let mut lists = [Vec::new(), Vec::new()];
    let mut add = |list: usize, change: &StoredChange, facts: ChangeFacts| {
        assert_eq!((&change.key[..], facts.time), (&b"key"[..], store.log_time()));
        lists[list].push((
            facts.kind,
            facts.version_id,
            change.put.map(|(bytes, _)| bytes),
            facts.is_old_version,
        ));
        true
    };
    visit_recent(store, after, &mut |change, facts| add(0, change, facts)).unwrap();
    visit_logged(store, after, &mut |change, facts| add(1, change, facts)).unwrap();
    let [recent, logged] = lists;
    assert_eq!(recent, logged);
    let mut of_own_key = 0;
    let count = |_: &StoredChange| {
        of_own_key += 1;
        true
    };
    store.visit_changes(after, count).unwrap();
    assert_eq!(of_own_key, recent.iter().filter(|(.., is_old)| !is_old).count());
    recent
}

fn set(value: &'static str) -> Op {
    put("key".into(), value.into())
}

fn delete() -> Op {
    Op::Delete { key: "key".into() }
}

fn edit(id: u64, order: KeepOrder) -> Vec<Op> {
    vec![Op::EditVersion { key: "key".into(), id }, order.for_op(0)]
}

fn keep(is_suspended: bool) -> Vec<Op> {
    vec![KeepRules::put(&[("k".into(), KeepRule { is_suspended, ..KeepRule::default() })].into())]
}

#[test]
fn plain_key_has_puts_deletes_and_amendments() {
    let voter = voter();
    assert_eq!(
        changes_by(&voter, vec![set("1"), delete()]),
        [(Put, None, Some(1), false), (Delete, None, None, false)]
    );
    assert_eq!(changes_by(&voter, vec![set("22"), AMENDMENT]), [(Amendment, None, Some(2), false)]);
}

#[test]
fn each_change_of_a_version_has_its_kind_and_id() {
    let voter = voter();
    assert_eq!(changes_by(&voter, keep(false)), []);
    let index = voter.store.applied().unwrap().index + 1;
    let [first, marker, last] = [0, 1, 2].map(|op| seq_of(index, op));
    assert_eq!(
        changes_by(&voter, vec![set("1"), delete(), set("22")]),
        [
            (Put, Some(first), Some(1), false),
            (DeleteMarker, Some(marker), None, false),
            (Put, Some(last), Some(2), false)
        ]
    );
    let remove = |id| edit(id, KeepOrder::Remove { bypasses_governance: false });
    let retag = |id| edit(id, KeepOrder::SetAttributes("tags".into()));
    let stamp = VersionStamp { id: 5, replaced_at: Some(1), ..VersionStamp::default() };
    let restore = || vec![set("333"), KeepOrder::Insert { stamp, written_at: Some(1) }.for_op(0)];
    let steps = [
        (retag(last), Some((Amendment, Some(last), Some(2), false))),
        (retag(first), Some((Amendment, Some(first), Some(1), true))),
        (edit(last, KeepOrder::Expire), None),
        (remove(marker), Some((VersionRemoved, Some(marker), None, true))),
        (remove(marker), None),
        // The first version returns.
        (remove(last), Some((VersionRemoved, Some(last), Some(1), false))),
        (restore(), Some((Put, Some(5), Some(3), true))),
        (restore(), None),
        (keep(true), None),
        (vec![set("1")], Some((Put, Some(NULL_VERSION), Some(1), false))),
        (retag(NULL_VERSION), Some((Amendment, Some(NULL_VERSION), Some(1), false))),
    ];
    for (step, (ops, expected)) in steps.into_iter().enumerate() {
        assert_eq!(changes_by(&voter, ops), Vec::from_iter(expected), "step {step}");
    }
}
