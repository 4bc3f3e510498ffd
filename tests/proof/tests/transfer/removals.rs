//! Removals of many versions of one object: their cost, and the cache that skips their tombstones.

use std::collections::BTreeMap;

use kv_fixture::rng::TestRng;
use kv_lsm::Options;
use kv_lsm::keeping::{KeepOrder, KeepRule, VersionStamp, can_read, kept_key};
use kv_proof::node::put;
use kv_proof::values::key;
use kv_vfs::{FaultVfs, MemVfs, OpKind};
use kv_vlog::{Expect, OWNERSHIP_KEY, Op, seq_of};
use parking_lot::Mutex;

use super::Member;
use super::versions::{commit, keep, remove};

/// Returns a member that keeps versions, and never flushes or compacts on its own. So all tombstones stay.
fn quiet_member() -> (Member, FaultVfs) {
    let (member, disk) = Member::observable(MemVfs::new(), quiet_options);
    member.write(keep(KeepRule::default())).unwrap();
    (member, disk)
}

fn quiet_options(_: Options) -> Options {
    Options { block_bytes: 256, segment_bytes: 1 << 20..=1 << 20, ..Options::default() }
}

impl Member {
    /// Gives the object so many versions with one entry. Returns their ids, oldest first.
    fn add_versions(&self, count: u16, is_marker: impl Fn(u16) -> bool) -> Vec<u64> {
        let change = |op| if is_marker(op) { Op::Delete { key: key(0) } } else { put(key(0), "1".into()) };
        self.write((0..count).map(change).collect()).unwrap();
        (0..count).map(|op| seq_of(self.store.applied().unwrap().index, op)).collect()
    }

    /// Removes versions with one entry, as a leader does.
    fn remove_versions(&self, ids: &[u64], order: &KeepOrder) {
        ids.iter().for_each(|id| can_read(&self.store, &key(0), Some(*id)).unwrap());
        self.write(removals(ids, order)).unwrap();
    }

    fn id_of_current_value(&self) -> Option<u64> {
        self.store.find(&key(0)).unwrap().map(|item| VersionStamp::of(&item).id)
    }

    fn block_lookups(&self) -> u64 {
        let caches = self.store.stats().unwrap().caches;
        caches.hits + caches.misses
    }
}

const WITHDRAW: KeepOrder = KeepOrder::Withdraw { bypasses_governance: false };

fn removals(ids: &[u64], order: &KeepOrder) -> Vec<Op> {
    let edits = ids.iter().map(|id| Op::EditVersion { key: key(0), id: *id });
    edits.chain((0..ids.len() as u16).map(|op| order.for_op(op))).collect()
}

fn restore(id: u64) -> Vec<Op> {
    vec![
        put(key(0), "1".into()),
        KeepOrder::Restore(VersionStamp { id, ..VersionStamp::default() }).for_op(0),
    ]
}

/// Catches: a removal that passes the tombstones of the earlier ones, before its entry, or in it.
#[test]
fn removal_costs_the_same_after_any_number_of_others() {
    const VERSIONS: u16 = 1_000;
    type Sort = fn(&mut [u64]);
    let orders: [(&str, Sort); 4] = [
        ("oldest first", |_| {}),
        ("newest first", <[u64]>::reverse),
        ("from the second newest on", |ids| ids[..usize::from(VERSIONS) - 1].reverse()),
        ("scattered", |ids| ids.sort_by_key(|id| (*id as u16).reverse_bits())),
    ];
    for (name, sort) in orders {
        for (has_markers, order, in_entry) in [
            (false, WITHDRAW, 2),
            (true, WITHDRAW, 2),
            (true, WITHDRAW, 1_000),
            (true, KeepOrder::Expire, 64),
        ] {
            let (member, _) = quiet_member();
            let mut ids = member.add_versions(VERSIONS, |op| has_markers && op % 2 == 1);
            member.store.flush().unwrap();
            sort(&mut ids);
            let before = member.block_lookups();
            ids.chunks(in_entry).for_each(|ids| member.remove_versions(ids, &order));
            let each = (member.block_lookups() - before) / u64::from(VERSIONS);
            assert!(each <= 25, "{name}, {order:?}, {in_entry} in an entry: {each} blocks for each removal");
            assert!(order != WITHDRAW || member.contents().len() == 1, "{name}: versions are left");
        }
    }
}

/// Catches: a version that is skipped, because it was written among removed ones.
#[test]
fn removal_uncovers_the_newest_version_of_a_long_history() {
    let (member, _) = quiet_member();
    let rng = &mut TestRng(1);
    let mut is_marker = BTreeMap::new();
    let mut removed = Vec::new();
    for _ in 0..600 {
        match rng.below(8) {
            0 => {
                let period = rng.pick(&[2, 100]);
                let ids = member.add_versions(30 + rng.below(2) as u16, |op| op % period == 1);
                is_marker.extend(ids.into_iter().map(|id| (id, id as u16 % period == 1)));
            }
            1 | 2 if !removed.is_empty() => {
                let id =
                    removed.swap_remove(removed.len() - 1 - rng.below(removed.len().min(40) as u64) as usize);
                member.write(restore(id)).unwrap();
                is_marker.insert(id, false);
            }
            _ => {
                let newest_first = is_marker.keys().rev().skip(rng.pick(&[0, 0, 1, 5]));
                let ids = Vec::from_iter(newest_first.take(rng.pick(&[1, 1, 3, 20])).copied());
                if !ids.is_empty() {
                    member.remove_versions(&ids, &WITHDRAW);
                }
                is_marker.retain(|id, _| !ids.contains(id));
                removed.extend(ids);
            }
        }
        let newest = is_marker.last_key_value().filter(|(_, is_marker)| !**is_marker);
        assert_eq!(member.id_of_current_value(), newest.map(|(id, _)| *id));
    }
}

/// Returns a member whose object has a value, 200 removed versions, and a marker. Also returns all their ids.
fn member_with_a_run() -> (Member, FaultVfs, Vec<u64>) {
    let (member, disk) = quiet_member();
    let ids = member.add_versions(202, |op| op == 201);
    member.write(removals(&ids[1..201], &KeepOrder::Expire)).unwrap();
    (member, disk, ids)
}

/// Catches: replicas that differ, because one of them takes a hidden key for removed which a move or a transfer has brought.
#[test]
fn move_and_install_end_what_is_known_about_removed_versions() {
    let (leader, _) = quiet_member();
    leader.add_versions(202, |op| op == 201);
    for has_moved in [true, false] {
        let (member, _, ids) = member_with_a_run();
        can_read(&member.store, &key(0), Some(ids[201])).unwrap();
        if has_moved {
            let is_move = Op::Check { key: OWNERSHIP_KEY.into(), expect: Expect::Absent };
            member.write(vec![is_move, put(kept_key(&key(0), ids[100]), "moved".into())]).unwrap();
        } else {
            leader.put(1..4, 0);
            member.catch_up(&leader);
        }
        member.store.flush().unwrap();
        let (restarted, _) = Member::observable(member.disk.kill_clone(), quiet_options);
        for member in [&member, &restarted] {
            member.write(remove(key(0), ids[201])).unwrap();
        }
        assert!(member.contents() == restarted.contents(), "after a move: {has_moved}");
    }
}

/// Catches: a search of another thread that reports a version as removed, although an entry has restored it meanwhile.
#[test]
fn version_that_is_restored_during_a_search_is_not_skipped() {
    let (member, disk, ids) = member_with_a_run();
    member.store.flush().unwrap();
    let writer = Mutex::new(Some((member.store.clone(), commit(&member.store, restore(ids[200])))));
    // With these blocks in the cache, the search reads from the disk only after it has passed the key.
    for key in [key(0), kept_key(&key(0), ids[201]), kept_key(&key(0), ids[200])] {
        member.store.find(&key).unwrap();
    }
    disk.observe(move |kind, _| {
        let first_read = writer.lock().take_if(|_| kind == OpKind::Read);
        if let Some((store, entry)) = first_read {
            store.apply(&entry).unwrap();
        }
    });
    can_read(&member.store, &key(0), Some(ids[201])).unwrap();
    member.write(remove(key(0), ids[201])).unwrap();
    assert_eq!(member.id_of_current_value(), Some(ids[200]));
}
