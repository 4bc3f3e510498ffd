//! Power loss during collections, and during the writes between them. The restarted store has all
//! acknowledged writes, with values in their old or new location. No orphans remain.

use kv_lsm::StoreError;

use super::crash_helpers::{CrashScript, Run, test_power_losses};
use super::node::*;
use super::support::*;

/// Writes, collections and restarts.
struct Collections;

/// Collects all garbage, of which there must be some.
fn collect_garbage(node: &Node, run: &mut Run) -> Result<(), StoreError> {
    flush_and_purge(node)?;
    let victims = collectable_files(&node.store);
    assert!(!victims.is_empty());
    run.test_each_operation(|| collect(&node.store, &victims).map(drop))
}

impl CrashScript for Collections {
    fn run(&self, world: &World, mut node: Node, run: &mut Run) -> Result<(), StoreError> {
        run.write_entries_to(self, &node, 90)?;
        world.run_background_work();
        collect_garbage(&node, run)?;
        run.write_entries_to(self, &node, 120)?;
        world.run_background_work();
        // The first collection is cancelled half way. The second one is complete, and runs during an export.
        flush_and_purge(&node)?;
        let victims = collectable_files(&node.store);
        let mut cancelled = node.store.begin_gc_job(&victims)?;
        (0..30).try_for_each(|_| cancelled.step(4 << 10).map(drop))?;
        drop(cancelled);
        let reader = node.store.export();
        world.run_background_work();
        collect_garbage(&node, run)?;
        run.write_entries_to(self, &node, 150)?;
        drop(reader);
        world.run_background_work();
        collect_garbage(&node, run)?;
        node.store.close()?;
        drop(node);
        node = world.open()?;
        run.write_entries_to(self, &node, 200)?;
        world.run_background_work();
        collect_garbage(&node, run)?;
        run.write_entries_to(self, &node, 203)?;
        node.store.stop();
        drop(node);
        node = world.open()?;
        world.run_background_work();
        collect_garbage(&node, run)?;
        node.store.close()
    }

    fn continue_after_crash(&self, world: &World, node: &Node) {
        flush_and_purge(node).unwrap();
        // GC does not collect a file while a running compaction may write pointers into it.
        world.run_background_work();
        let victims = collectable_files(&node.store);
        if !victims.is_empty() {
            collect(&node.store, &victims).unwrap();
        }
    }
}

#[test]
fn a_power_loss_leaves_values_in_their_old_or_new_location() {
    let stride = 13;
    test_power_losses(&Collections, stride);
}
