//! Power loss during collections, and during the writes between them. The restarted store has all
//! acknowledged writes, with values in their old or new location. No orphans remain.

use std::sync::Arc;

use kv_lsm::StoreError;
use kv_vfs::{MemVfs, Vfs};

use super::crash_helpers::{PanicContext, check_after_power_loss, for_each, operations_to_test};
use super::node::*;
use super::support::*;

/// Progress of a run of the script.
#[derive(Clone, Default)]
struct Run {
    /// True if the store was ever opened. After a crash, it must then open again.
    opened: bool,
    /// Index of the last acknowledged entry.
    acknowledged: u64,
    /// Index of the last entry whose write has begun.
    begun: u64,
    collections: u64,
    disk: Option<MemVfs>,
    /// Numbers of the disk operations within collections. Power is lost at each of them.
    always_tested: Vec<u64>,
}

impl Run {
    /// Returns the progress of a store that was opened with this last index.
    fn at(index: u64) -> Self {
        Self { opened: true, acknowledged: index, begun: index, ..Self::default() }
    }

    fn write_entries_to(&mut self, node: &Node, to: u64) -> Result<(), StoreError> {
        while node.last() < to {
            let index = node.last() + 1;
            self.begun = self.begun.max(index);
            self.acknowledged = self.acknowledged.max(node.write(&[small_change(index)])?.index);
        }
        Ok(())
    }

    fn collect(&mut self, node: &Node) -> Result<(), StoreError> {
        flush_and_purge(node)?;
        let victims = collectable_files(&node.store);
        let from = self.operations();
        if !victims.is_empty() {
            collect(&node.store, &victims)?;
            self.collections += 1;
        }
        self.always_tested.extend(from..=self.operations() + 1);
        Ok(())
    }

    fn operations(&self) -> u64 {
        self.disk.as_ref().map_or(0, MemVfs::operations)
    }

    /// Runs the whole script: writes, collections and restarts.
    fn run_script(&mut self, vfs: &Arc<dyn Vfs>) -> Result<(), StoreError> {
        let world = World::stepped(vfs.clone());
        let mut node = world.open()?;
        self.opened = true;
        self.write_entries_to(&node, 90)?;
        world.run_background_work();
        self.collect(&node)?;
        self.write_entries_to(&node, 120)?;
        world.run_background_work();
        // The first collection is cancelled half way. The second one is complete, and runs during an export.
        flush_and_purge(&node)?;
        let victims = collectable_files(&node.store);
        let mut cancelled = node.store.begin_gc_job(&victims)?;
        (0..30).try_for_each(|_| cancelled.step(4 << 10).map(drop))?;
        drop(cancelled);
        let reader = node.store.export();
        world.run_background_work();
        self.collect(&node)?;
        self.write_entries_to(&node, 150)?;
        drop(reader);
        world.run_background_work();
        self.collect(&node)?;
        node.store.close()?;
        drop(node);
        node = world.open()?;
        self.write_entries_to(&node, 200)?;
        world.run_background_work();
        self.collect(&node)?;
        self.write_entries_to(&node, 203)?;
        node.store.stop();
        drop(node);
        node = world.open()?;
        world.run_background_work();
        self.collect(&node)?;
        node.store.close()
    }
}

/// Runs the script on an empty disk that loses power at the `n`-th disk operation.
fn run_until(n: u64) -> (MemVfs, Run) {
    let disk = MemVfs::new();
    disk.stop_after(n);
    let mut run = Run { disk: Some(disk.clone()), ..Run::default() };
    let ended = run.run_script(&(Arc::new(disk.clone()) as Arc<dyn Vfs>));
    assert!(ended.is_ok() || disk.is_off(), "failed without a power loss: {:?}", ended.err());
    (disk, run)
}

/// Checks that the opened store has all acknowledged entries, and at most those whose write has begun.
/// Returns its last index.
fn assert_allowed(node: &Node, run: &Run, vfs: &dyn Vfs) -> u64 {
    let index = node.store.applied().map_or(0, |at| at.index);
    assert!((run.acknowledged..=run.begun).contains(&index), "the last entry is {index}");
    assert!(node.contents() == small_contents_after(index), "wrong contents for the last entry {index}");
    assert_no_orphans(vfs, &node.store);
    index
}

/// Checks the disk that a crash has left, opens the store, and checks that it works.
fn check(disk: &MemVfs, run: &Run) {
    let vfs: Arc<dyn Vfs> = Arc::new(disk.clone());
    if run.opened {
        assert_intact(&vfs);
    }
    let world = World::stepped(vfs.clone());
    let node = match world.open() {
        Ok(node) => node,
        Err(_) if !run.opened => return,
        Err(error) => panic!("does not open: {error}"),
    };
    let index = assert_allowed(&node, run, &*vfs);
    node.write(&[small_change(index + 1)]).unwrap();
    flush_and_purge(&node).unwrap();
    // GC does not collect a file while a running compaction may write pointers into it.
    world.run_background_work();
    let victims = collectable_files(&node.store);
    if !victims.is_empty() {
        collect(&node.store, &victims).unwrap();
    }
    node.store.close().unwrap();
    drop(node);
    assert_intact(&vfs);
    let node = World::stepped(vfs.clone()).open().unwrap();
    assert_allowed(&node, &Run::at(index + 1), &*vfs);
}

#[test]
fn a_power_loss_leaves_values_in_their_old_or_new_location() {
    let never = u64::MAX;
    let (disk, run) = run_until(never);
    assert!(run.collections >= 5, "{}", run.collections);
    let last = disk.operations();
    let stride = 13;
    for_each(&operations_to_test(last, stride, run.always_tested), |n| {
        let _doing = PanicContext(format!("power lost at operation {n} of {last}"));
        let (disk, run) = run_until(n);
        check_after_power_loss(&disk, &run, n, Run::at, check);
    });
}
