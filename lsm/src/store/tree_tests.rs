//! Tests of the order in which an applied entry becomes known.

use kv_vlog::Op;

use super::*;

fn entry(index: u64) -> Entry {
    let key = Bytes::from_static(b"key");
    Entry { at: Position { term: 1, index }, time: 0, payload: Payload::Ops(vec![Op::Delete { key }]) }
}

/// Catches: an entry that counts as applied before it is visible. A read that waits until the entry is
/// applied would miss it.
#[test]
fn an_entry_is_visible_before_it_counts_as_applied() {
    let vfs = Arc::new(kv_vfs::MemVfs::new());
    let (tree, mut applier) =
        LsmTree::open(vfs, Path::new("/"), Options::default(), &ManifestState::default()).unwrap();
    // Blocks `apply` just before it makes the entry visible.
    let held = tree.read_points.lock();
    std::thread::scope(|scope| {
        let applies = scope.spawn(|| tree.apply(&mut applier, &entry(0), 100, None, 0, None).unwrap());
        kv_testkit::wait().block_until(|| tree.view().active.entries(), |entries| *entries > 0);
        // The entry is in the memtable, and `apply` blocks. It must not count as applied yet.
        for _ in 0..10_000 {
            let reported = tree.progress.try_lock().and_then(|progress| progress.applied);
            assert_eq!(reported, None, "the entry counts as applied, but is not visible");
            std::thread::yield_now();
        }
        drop(held);
        applies.join().unwrap();
    });
    assert_eq!(
        (tree.progress().applied, tree.newest_read_point().seq),
        (Some(entry(0).at), visible_after(0))
    );
}
