//! Ownership and revisions for clients, on each path that copies a store.

use kv_vlog::RangeCheck;

use super::*;
use kv_lsm::Ownership;

const FLOOR: u64 = 1 << 40;
const NOT_OWNED: WriteOutcome = WriteOutcome::Refused { check: Ownership::NOT_OWNED, current: None };

fn own(replica: &Replica, prefixes: &[&str], floor: u64) -> Arc<Ownership> {
    let ranges = Vec::from_iter(prefixes.iter().map(|prefix| ScanRange::prefix(*prefix)));
    replica.write(Ownership::change(Ownership::of(&replica.store).as_deref(), &ranges, floor, &noise(5_000)));
    Ownership::of(&replica.store).unwrap()
}

fn has(key: &'static str, revision: u64) -> Op {
    Op::Check { key: key.into(), expect: Expect::Seq(revision) }
}

/// Returns a store to which `k/moved` has come, and the revision of `k/new`.
fn after_arrival() -> (Replica, u64) {
    let replica = Replica::new(Options { change_list_bytes: 1 << 20, ..options() });
    let kept = Op::Kept { op: 1, revision: 77, written_at: Some(5) };
    replica.write(vec![own(&replica, &[], 0).unchanged(), put("k/moved", noise(3_000)), kept]);
    assert_eq!(replica.try_write(vec![put("k/early", noise(1))]), NOT_OWNED);
    own(&replica, &["k/"], FLOOR);
    let revision = replica.write(vec![has("k/moved", 77), put("k/new", noise(1))]);
    assert_eq!(replica.try_write(vec![put("k/new", noise(1)), put("k0", noise(1))]), NOT_OWNED);
    (replica, revision)
}

/// Catches: a changed ETag, a refused write that returns, or a copy that takes all keys for its own.
#[test]
fn ownership_and_revisions_survive_each_copy() {
    for is_flushed in [false, true] {
        let (replica, revision) = after_arrival();
        let ownership = Ownership::of(&replica.store);
        let check = |store: &Arc<Store>| {
            let items = store.scan(ScanRange::prefix("k")).unwrap().map(Result::unwrap);
            let found = Vec::from_iter(items.map(|item| (item.client_revision(), item.written_at())));
            assert_eq!(found, [(77, Some(5)), (revision, None)]);
            assert!(Ownership::of(store) == ownership);
        };
        if is_flushed {
            replica.compact_and_purge();
        }
        let follower = Replica::new(options());
        follower.install(&replica.store, 100);
        check(&follower.store);
        replica.store.log().make_durable().unwrap();
        replica.store.stop();
        check(&replica.repaired().0);
        let replica = Replica { store: open(&replica.environment, dir(), options()), ..replica };
        check(&replica.store);
        replica.restore_backup(Path::new("/restored"));
        check(&open(&replica.environment, Path::new("/restored"), options()));
    }
}

/// Catches: a past that is dropped for keys that stay, for an open snapshot, or after the return of its keys.
#[test]
fn merges_drop_the_past_of_departed_keys() {
    let replica = Replica::new(Options { keep_versions: 1000, ..options() });
    Ownership::drop_past_of(&replica.store, |ownership| match ownership.writable() {
        [_] => vec![ScanRange::prefix("b/")],
        _ => Vec::new(),
    });
    let overwrite = |key| (0..3).for_each(|length| _ = replica.write(vec![put(key, noise(length))]));
    let versions = |prefix: &'static str| {
        replica.store.compact_range(&ScanRange::default()).unwrap();
        let mut count = 0;
        let counted = replica.store.visit_versions(ScanRange::prefix(prefix), |_| {
            count += 1;
            true
        });
        counted.map(|()| count).unwrap()
    };
    own(&replica, &["a/", "b/"], 0);
    overwrite("b/read");
    let snapshot = replica.store.snapshot();
    overwrite("a/stays");
    overwrite("b/leaves");
    assert_eq!((versions("a/"), versions("b/")), (3, 6));
    let deletes = ["b/leaves", "b/read"].map(|key| Op::Delete { key: key.into() });
    replica.write([own(&replica, &["a/"], 0).unchanged()].into_iter().chain(deletes).collect());
    assert_eq!((versions("a/"), versions("b/read"), versions("b/leaves")), (3, 2, 1));
    assert_eq!(snapshot.get("b/read", None).unwrap().unwrap().value.len(), 2);
    own(&replica, &["a/", "b/"], 0);
    overwrite("b/returned");
    assert_eq!(versions("b/returned"), 3);
}

#[test]
fn conditions_and_positions_use_revisions_for_clients() {
    let (replica, revision) = after_arrival();
    let (ownership, seq) = (Ownership::of(&replica.store).unwrap(), replica.find("k/new").revision);
    assert!(revision > FLOOR);
    assert_eq!((ownership.revision_of(seq), ownership.seq_of(revision)), (revision, Some(seq)));
    assert_eq!(ownership.seq_of(FLOOR), Some(ownership.seq() - 2), "the position before the arrival");
    let refused = |current| WriteOutcome::Refused { check: 0, current };
    assert_eq!(replica.try_write(vec![has("k/new", seq)]), refused(Some(revision)));
    let range = |end: &[u8], newest| {
        replica.try_write(vec![Op::CheckRange(RangeCheck::new(b"k/", Some(end), newest, 2).unwrap())])
    };
    assert_eq!(
        [range(b"k0", revision), range(b"k0", FLOOR), range(b"l", revision)],
        [WriteOutcome::Nothing, refused(None), NOT_OWNED]
    );
}

/// Catches: a late page or delete of an earlier move; a watcher that sees a move; a write that takes effect in two groups.
#[test]
fn late_entries_have_no_effect() {
    let (replica, revision) = after_arrival();
    let attempt = |id: u8| {
        let session =
            Op::Session { id: [&[1, 0, 0, 0][..], &[id; 10]].concat().into(), number: 1, is_repeated: true };
        replica.try_write(vec![put("k/once", noise(1)), session])
    };
    let WriteOutcome::Done { revision: once } = attempt(1) else { panic!("refused") };
    let frozen = own(&replica, &[], 0);
    assert_eq!([attempt(1), attempt(2)], [WriteOutcome::Nothing, NOT_OWNED]);
    let ownership = own(&replica, &["k/"], 0);
    assert_eq!(attempt(2), WriteOutcome::Nothing);
    let late = replica.try_write(vec![frozen.unchanged(), Op::Delete { key: "k/new".into() }]);
    assert!(matches!(late, WriteOutcome::Refused { check: 0, .. }));
    let mut changes = Vec::new();
    let note = |change: &kv_lsm::StoredChange| {
        changes.push(ownership.revision_of(change.revision));
        true
    };
    replica.store.visit_changes(0, note).unwrap();
    assert_eq!(changes, [revision, once]);
}
