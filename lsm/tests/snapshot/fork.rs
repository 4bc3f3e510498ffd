//! Power loss and I/O errors while the copy of a store skips revisions. The next start completes the skip.

use std::sync::Arc;

use kv_lsm::{Fork, ForkReaders, StoreError};
use kv_manifest::names;
use kv_vfs::fault::{Fault, Rule, Times};
use kv_vfs::{FaultVfs, IoMode, MemVfs, OpKind, Survival, Vfs};
use kv_vlog::seq_of;
use parking_lot::Mutex;

use super::crash_helpers::PanicContext;
use super::node::*;

/// Index of the last entry of the copy.
const LAST: u64 = 20;

/// Returns a disk with a marked copy. Its last entries are only in the log.
fn marked() -> MemVfs {
    let (disk, world) = memory();
    let node = world.open().unwrap();
    for index in 1..=LAST {
        node.write(&[small_change(index)]).unwrap();
    }
    node.store.stop();
    disk.create(&dir().join(names::FORK), IoMode::Buffered).unwrap().sync_data().unwrap();
    disk.sync_dir(dir()).unwrap();
    disk
}

/// Does what a node does at its start.
fn start(vfs: Arc<dyn Vfs>, seed: u64) -> Result<Node, StoreError> {
    let node = World::stepped(vfs).open()?;
    let fork = Fork::of(&node.store);
    if fork.is_marked()? {
        fork.skip_revisions(&[], seed, ForkReaders::Clients)?;
    }
    Ok(node)
}

/// Starts the store, and checks that it has all data, and has left and recorded the revisions after [`LAST`].
fn check(disk: &MemVfs) {
    let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
    let node = start(vfs.clone(), 2).unwrap();
    let mut contents = node.contents();
    contents.retain(|key, _| !key.starts_with(Fork::KEY_PREFIX));
    assert!(contents == small_contents_after(LAST));
    let next = node.write(&[small_change(1)]).unwrap().index;
    assert!(next > LAST + (1 << 30), "{next}");
    let has_skipped = |index| Fork::has_skipped(&node.store.snapshot(), seq_of(index, 0)).unwrap();
    assert_eq!([LAST, LAST + 1, next - 2, next - 1].map(has_skipped), [false, true, true, false]);
    node.store.close().unwrap();
    assert_intact(&vfs);
}

/// Catches: a mark that is removed before the skip is durable; a table whose name is not durable; a log that cannot be
/// recovered across the gap.
#[test]
fn skip_survives_a_power_loss_at_each_step() {
    let disk = marked();
    let crashed = Arc::new(Mutex::new(Vec::new()));
    let collected = crashed.clone();
    disk.before_each(move |pending| {
        let seed = pending.number();
        let survivals = [Survival::Synced, Survival::Subset { seed }, Survival::NamesLost { seed }];
        collected.lock().extend(survivals.map(|survival| pending.crash_clone(&survival)));
    });
    let node = start(Arc::new(disk.clone()), 1).unwrap();
    disk.unwatch();
    let durable = disk.crash_clone(&Survival::Synced);
    node.store.stop();
    assert!(!durable.exists(&dir().join(names::FORK)).unwrap());
    let crashed = std::mem::take(&mut *crashed.lock());
    assert!(crashed.len() > 50, "{}", crashed.len());
    for (number, disk) in crashed.iter().chain([&durable]).enumerate() {
        let _doing = PanicContext(format!("disk {number}"));
        check(disk);
    }
}

/// Catches: a start that goes on after a failed skip, or leaves a store that does not open.
#[test]
fn skip_survives_each_io_error() {
    let (original, mut failed) = (marked(), 0);
    for op in [OpKind::Create, OpKind::Write, OpKind::Sync, OpKind::SyncDir, OpKind::Remove] {
        for nth in 1.. {
            let rule = Rule { op, path_contains: String::new(), nth, times: Times::Once, error: Fault::Eio };
            let _doing = PanicContext(format!("{rule:?}"));
            let disk = original.crash_clone(&Survival::Everything);
            let vfs = FaultVfs::new(Arc::new(disk.clone()));
            vfs.fail(rule);
            match start(Arc::new(vfs.clone()), 1) {
                Ok(node) => assert!(node.last() > 1 << 30),
                Err(_) => failed += 1,
            }
            check(&disk.crash_clone(&Survival::Torn { sector: 512, seed: nth }));
            if vfs.failed() == 0 {
                break;
            }
        }
    }
    assert!(failed > 10, "{failed}");
}
