//! Entries under keep rules whose outcome, or whose kept versions, depend on lost data.

use kv_lsm::Expect;
use kv_lsm::keeping::{KeepOrder, KeepRule, KeepRules, NULL_VERSION, history_of};
use kv_tools::repair::RepairReport;
use kv_vlog::Op;

use super::histories::DIR;
use super::script::*;

const ENABLED: KeepRule = KeepRule { is_suspended: false, is_closed: false, default_retention: None };
const SUSPENDED: KeepRule = KeepRule { is_suspended: true, ..ENABLED };

fn set_rule(rule: KeepRule) -> Op {
    KeepRules::put(&[("v/".into(), rule)].into())
}

fn delete(key: &'static str) -> Op {
    Op::Delete { key: key.into() }
}

fn lists_history(report: &RepairReport, key: &str) -> bool {
    report.doubtful_keys.listed.iter().any(|listed| listed.key == history_of(key.as_bytes()).from)
}

/// Returns a script in which `v/a` has a null version, and `v/` a keep rule.
fn script_with_null_version(rule: KeepRule) -> Script {
    let mut script = Script::new();
    script.done([put("v/a", "null version")]);
    script.done([set_rule(rule)]);
    script
}

/// Returns an entry that begins or ends the legal hold of the null version of `v/a`, and puts the key `beside`.
fn set_legal_hold(is_on: bool, beside: &str) -> [Op; 3] {
    let edit = Op::EditVersion { key: "v/a".into(), id: NULL_VERSION };
    [edit, put(beside, ""), KeepOrder::SetLegalHold(is_on).for_op(0)]
}

/// Catches: a refused delete that removes a held version without a report, also if the entry of the hold is only undecided.
#[test]
fn a_write_under_a_suspended_rule_is_listed_if_a_lock_may_be_lost() {
    for is_hold_in_hole in [true, false] {
        let mut script = script_with_null_version(SUSPENDED);
        if is_hold_in_hole {
            script.done(set_legal_hold(true, HOLE));
        } else {
            script.done([put(HOLE, "")]);
            script.done(set_legal_hold(true, "mended"));
            script.done([put("mended", "")]);
        }
        script.refused([delete("v/a"), delete("beside")]);
        assert_eq!(doubtful(&script.repair_after_flip(HOLE).0), ["beside", "v/a"]);
    }
}

/// Catches: an acknowledged write that a lock refuses without a report, because the end of the lock is lost. Also writes
/// of other keys that are left out, although no lock is known.
#[test]
fn a_write_under_a_suspended_rule_is_listed_if_a_lock_may_have_ended() {
    let mut script = script_with_null_version(SUSPENDED);
    script.done(set_legal_hold(true, "early"));
    script.done(set_legal_hold(false, HOLE));
    script.done([put("v/a", "new")]);
    script.done([put("v/b", "new")]);
    let (report, found) = script.repair_after_flip(HOLE);
    assert_eq!(doubtful(&report), ["v/a", "v/b"]);
    assert_eq!(found[&b"v/b"[..]].1, "new");
}

/// Catches: a report that lists each later write to a bucket with versions, although no lock can refuse it.
#[test]
fn a_write_under_an_enabled_rule_is_certain_after_a_hole() {
    let mut script = script_with_null_version(ENABLED);
    script.done([put(HOLE, "")]);
    script.done([put("v/a", "new")]);
    let (report, found) = script.repair_after_flip(HOLE);
    assert_eq!(doubtful(&report), [""; 0]);
    assert_eq!(found[&b"v/a"[..]].1, "new");
}

/// Catches: a condition that counts as refused for certain, because a doubtful write has raised the revision of its key.
#[test]
fn a_condition_on_a_doubtful_write_is_undecided() {
    let mut script = script_with_null_version(SUSPENDED);
    script.done(set_legal_hold(true, HOLE));
    let (held, _) = script.states.last().unwrap()[&b"v/a"[..]];
    script.refused([delete("v/a")]);
    script.done([check("v/a", Expect::Seq(held)), put("checked", "")]);
    assert_eq!(doubtful(&script.repair_after_flip(HOLE).0), ["checked", "v/a"]);
}

/// Catches: a condition that trusts a delete from the flushed log, although a keep rule may have refused that delete.
#[test]
fn a_condition_on_a_flushed_delete_under_a_rule_is_listed() {
    let mut script = script_with_null_version(KeepRule { is_closed: true, ..ENABLED }).flush_and_purge();
    script.refused([delete("v/a")]);
    script.done([put("x", "")]);
    script.store.flush().unwrap();
    script.refused([check("v/a", Expect::Absent), delete("x")]);
    script.stop();
    flip_in(&script.disk, DIR, ".sst", b"null version");
    assert_eq!(doubtful(&script.repair().0), ["x"]);
}

/// Catches: a null version that gets another id without a report, because the deletion of the previous one is lost.
#[test]
fn a_history_is_listed_if_its_hidden_null_version_is_not_known() {
    let mut script = script_with_null_version(ENABLED);
    script.done([put("v/a", "hides the first null version")]);
    script.store.flush().unwrap();
    script.done([set_rule(SUSPENDED)]);
    script.done([put("v/a", "second null version"), put("a", "in the block")]);
    // These keep the current value out of the block of the hidden keys.
    script.done((0..1_000).map(|number| put(format!("b{number}"), "")));
    script.done([set_rule(ENABLED)]);
    let mut script = script.flush_and_purge();
    script.done([put("v/a", "new")]);
    script.stop();
    flip_in(&script.disk, DIR, ".sst", b"in the block");
    let (report, _) = script.repair();
    assert!(lists_history(&report, "v/a"), "{report:?}");
}

/// Catches: the version that an addition has kept, which is missing without a report if the addition is left out.
#[test]
fn the_history_of_a_lost_counter_is_listed() {
    let mut script = script_with_null_version(ENABLED);
    script.done([put("v/counter", "777777777")]);
    script.done([add("v/counter", 1)]);
    let (report, _) = script.repair_after_flip("777777777");
    assert!(lists_history(&report, "v/counter"), "{report:?}");
}
