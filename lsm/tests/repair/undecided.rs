//! Entries whose outcome depends on lost data. Each test also checks that no key has a version that it never had.

use bytes::Bytes;
use kv_lsm::{Batch, Db, Expect, Ownership, SESSION_ID_BYTES, ScanRange, WriteOutcome};
use kv_tools::repair::{RepairOptions, repair};
use kv_vfs::MemVfs;
use kv_vlog::{Entry, OWNERSHIP_KEY, Op, PartList, PartSource, Payload, Position, RangeCheck};

use super::histories::{DIR, environment, options};
use super::script::*;

/// Catches: a sum or a condition that is decided anew without the lost entry; a chain of such entries that ends too early;
/// keys that are listed although they are known.
#[test]
fn entries_that_read_across_a_hole_are_left_out_and_listed() {
    let mut script = Script::new();
    script.done([put("counter", "1000"), put("early", "1"), put("replaced", "1")]);
    let outdated = script.done([put("moving", "1")]);
    script.done([put("moving", "2")]);
    script.done([add("early", 1)]);
    let lock = script.done([put("lock", "ann"), add("counter", 10), put(HOLE, "")]);
    script.done([add("counter", 1)]);
    script.refused([check("lock", Expect::Absent), put("refused", "bob")]);
    script.done([check("lock", Expect::Seq(lock)), put("accepted", "ann"), put("mended", "1")]);
    script.refused([Op::CheckRange(RangeCheck::new(b"l", Some(b"m"), 0, 0).unwrap()), put("range", "")]);
    // These depend only on keys that were written since the hole.
    script.done([put("replaced", "5"), put("link", "1"), put("mended", "2")]);
    script.done([add("replaced", 1), put("own", "3"), add("own", 1)]);
    script.refused([check("lock", Expect::Seq(lock)), check("replaced", Expect::Absent), put("never", "")]);
    script.refused([check("moving", Expect::Seq(outdated)), put("never", "")]);
    // The last entry depends on the hole only through the one before it.
    script.done([add("counter", 1), add("link", 1)]);
    script.done([add("link", 1), put("chain", "")]);
    let (report, found) = script.repair_after_flip(HOLE);
    assert_eq!(doubtful(&report), ["accepted", "chain", "counter", "link", "range", "refused"]);
    assert_eq!(["counter", "replaced", "own"].map(|key| &found[key.as_bytes()].1), ["1000", "6", "4"]);
}

/// Catches: a condition on an outdated revision that makes its keys doubtful, only because a later write of its key is undecided.
#[test]
fn an_outdated_revision_is_refused_for_certain_after_an_undecided_write() {
    let mut script = Script::new();
    let outdated = script.done([put("key", "1")]);
    script.done([put("key", "2")]);
    script.done([put(HOLE, "")]);
    script.done([add("key", 1)]);
    script.refused([check("key", Expect::Seq(outdated)), put("never", "")]);
    assert_eq!(doubtful(&script.repair_after_flip(HOLE).0), ["key"]);
}

/// Catches: an addition that counts as refused, because the damaged value of its counter is no number.
#[test]
fn a_lost_counter_leaves_only_its_additions_undecided() {
    let mut script = Script::new();
    let list = script.upload(1, "12");
    script.done([join("joined", &list)]);
    let source = script.done([put("source", "777777777")]);
    script.done([check("source", Expect::Seq(source)), put("checked", "")]);
    script.done([add("source", -5), add("target", 5), put("paid", "")]);
    script.done([add("other", 1)]);
    script.refused([add("joined", 1), put("never", "")]);
    let (report, _) = script.repair_after_flip("777777777");
    assert_eq!(doubtful(&report), ["paid", "source", "target"]);
}

/// Catches: the completion of an aborted upload, or a touch that revives a deleted value; a lost upload that is whole
/// after the hole.
#[test]
fn joins_and_touches_need_their_parts_after_the_hole() {
    let mut script = Script::new();
    let deleted = script.upload(1, "deleted");
    let revision = script.done([join("touched", &deleted)]);
    let aborted = script.upload(2, "aborted");
    let part = Bytes::copy_from_slice(&aborted.upload.part_key(0));
    script.done([Op::Delete { key: "touched".into() }, Op::Delete { key: part }, put(HOLE, "")]);
    script.refused([join("touched", &PartList { source: PartSource::Version(revision), ..deleted })]);
    script.refused([join("aborted", &aborted)]);
    let whole = script.upload(3, "whole");
    script.done([join("whole", &whole)]);
    let (report, _) = script.repair_after_flip(HOLE);
    assert_eq!(doubtful(&report), ["aborted", "touched"]);
}

/// Catches: a join with a damaged list that passes for a put without a condition; a second join of its parts.
#[test]
fn a_join_whose_list_is_lost_is_undecided() {
    for is_refused in [false, true] {
        let mut script = Script::new();
        let list = script.upload(1, "part");
        if is_refused {
            script.done([Op::Delete { key: Bytes::copy_from_slice(&list.upload.part_key(0)) }]);
        }
        script.write([join("joined", &list), put("beside", "")]);
        script.refused([join("again", &list)]);
        let (report, _) = script.repair_after_flip(list.encode());
        assert_eq!(doubtful(&report), ["again", "beside", "joined"]);
    }
}

/// Catches: a repeated write that takes effect a second time; a write that is dropped silently, because its session was last
/// used in the hole; first attempts that are listed.
#[test]
fn sessions_in_a_hole_leave_repeated_writes_undecided() {
    let session = |id: u8, number, is_repeated| {
        let mut bytes = vec![id; SESSION_ID_BYTES];
        bytes[..4].copy_from_slice(&1_000u32.to_le_bytes());
        Op::Session { id: bytes.into(), number, is_repeated }
    };
    let mut script = Script::new();
    script.time = 3_000;
    script.done([put(HOLE, ""), put("once", "first"), session(1, 1, false)]);
    script.done([put("once", "second"), session(2, 1, false)]);
    assert_eq!(script.write([put("once", "first"), session(1, 1, true)]), WriteOutcome::Nothing);
    script.done([put("new", ""), session(2, 2, true)]);
    let (report, found) = script.repair_after_flip(HOLE);
    assert_eq!(doubtful(&report), ["once"]);
    assert_eq!(found[&b"once"[..]].1, "second");

    let mut script = Script::new();
    script.time = 3_000;
    script.done([put(HOLE, ""), session(1, 1, false)]);
    script.time = 6_000;
    script.done([put("alive", ""), session(1, 2, false)]);
    assert_eq!(doubtful(&script.repair_after_flip(HOLE).0), ["alive"]);
}

fn own(script: &mut Script, keys: ScanRange, detail: &str) {
    let before = Ownership::of(&script.store);
    script.done(Ownership::change(before.as_deref(), &[keys], 0, detail.as_bytes()));
}

/// Catches: a write that takes effect although its range had left the group, or vanishes although its range had arrived.
#[test]
fn writes_after_a_lost_ownership_are_undecided() {
    for (is_first, is_whole_entry) in [(false, false), (false, true), (true, true)] {
        let mut script = Script::new();
        script.done([put("early", "")]);
        if !is_first {
            own(&mut script, ScanRange::between(.."m"), "before");
        }
        own(&mut script, ScanRange::between("m"..), "the lost record");
        script.refused([put("left", "")]);
        script.done([put("new", "")]);
        script.stop();
        let (path, record) = find_in(&script.disk, DIR, ".seg", b"the lost record");
        let bytes = script.disk.read_file(&path).unwrap();
        let key = bytes[..record].windows(OWNERSHIP_KEY.len()).rposition(|window| window == OWNERSHIP_KEY);
        flip_at(&script.disk, &path, if is_whole_entry { key.unwrap() } else { record });
        assert_eq!(doubtful(&script.repair().0), ["left", "new"]);
    }
}

/// Catches: a group that loses all writes after any hole, or that does not tell that their ownership is unproven.
#[test]
fn writes_of_a_group_after_another_hole_are_kept_and_listed() {
    let mut script = Script::new();
    own(&mut script, ScanRange::default(), "");
    script.done([put("early", "")]);
    script.done([put(HOLE, "")]);
    script.done([put("later", "")]);
    let (report, found) = script.repair_after_flip(HOLE);
    assert_eq!(doubtful(&report), ["later"]);
    assert!(found.contains_key(&b"later"[..]));
}

/// Catches: an addition that begins at 0, or a lock that is taken twice, because a table has lost the version that they read;
/// writes that are left out although the filter of the table excludes their keys.
#[test]
fn entries_that_read_a_damaged_block_are_left_out_and_listed() {
    let mut script = Script::new();
    script.done([put("counter", "1000"), put("lock", "in the block")]);
    let mut script = script.flush_and_purge();
    script.done([add("counter", 1)]);
    script.refused([check("lock", Expect::Absent), put("refused", "")]);
    script.done([check("free", Expect::Absent), put("free", "")]);
    script.stop();
    flip_in(&script.disk, DIR, ".sst", b"in the block");
    let (report, found) = script.repair();
    assert_eq!(doubtful(&report), ["counter", "refused"]);
    assert_eq!(found.into_keys().collect::<Vec<_>>(), ["free"]);
}

/// Catches: the entry of a deposed leader that takes effect, because damage hides the entry that has replaced it.
#[test]
fn an_entry_that_was_replaced_in_a_damaged_group_is_lost() {
    let script = Script::new();
    let log = script.store.log();
    let append = |term, index, key: &str| {
        let entry =
            Entry { at: Position { term, index }, time: 0, payload: Payload::Ops(vec![put(key, "")]) };
        log.append(vec![entry], Box::new(|_| {})).unwrap();
    };
    append(1, 1, "deposed");
    log.wait_durable().unwrap();
    log.truncate(1, Box::new(|_| {})).unwrap();
    append(2, 1, HOLE);
    log.wait_durable().unwrap();
    log.set_committed(2);
    log.make_durable().unwrap();
    append(2, 2, "later");
    script.stop();
    // The header of the group.
    let (path, at) = find_in(&script.disk, DIR, ".seg", HOLE.as_bytes());
    flip_at(&script.disk, &path, at / 4096 * 4096 + 40);
    let (environment, _executor) = environment(&script.disk);
    let settings = RepairOptions { whole_log: Some(true), store: options(), ..RepairOptions::default() };
    let report = repair(&environment, DIR.as_ref(), "/new".as_ref(), settings, &|_| {}).unwrap();
    assert_eq!(versions_in(&script.disk, "/new").into_keys().collect::<Vec<_>>(), ["later"]);
    assert_eq!(report.lost_entries, [(1, 1)]);
}

/// Catches: transactions of an embedded store that are decided anew after a hole.
#[test]
fn an_embedded_store_leaves_out_what_read_across_a_hole() {
    let disk = MemVfs::new();
    let (environment, _executor) = environment(&disk);
    let db = Db::open_in(&environment, DIR, options()).unwrap();
    db.commit(Batch::new().put("counter", "10").put(HOLE, "")).unwrap();
    db.add("counter", 1).unwrap();
    db.commit(Batch::new().check(HOLE, Expect::Absent).put("refused", "")).unwrap_err();
    db.put("plain", "").unwrap();
    drop(db);
    flip_in(&disk, DIR, ".seg", HOLE.as_bytes());
    let settings = RepairOptions { store: options(), ..RepairOptions::default() };
    let report = repair(&environment, DIR.as_ref(), "/new".as_ref(), settings, &|_| {}).unwrap();
    assert_eq!(versions_in(&disk, "/new").into_keys().collect::<Vec<_>>(), ["plain"]);
    assert!(doubtful(&report).contains(&"counter"), "{report:?}");
}
