//! Installs a Raft snapshot while background threads work. The tests block these threads at a sync, so the
//! result does not depend on timing.

use std::sync::Arc;
use std::thread;

use kv_lsm::{Environment, Options, StateImport, Store};
use kv_manifest::names;
use kv_vfs::{FaultVfs, MemVfs, SystemClock, ThreadExecutor, Vfs};

use super::node::*;

/// Returns a world with real time, in which background work runs in threads.
fn threaded(vfs: Arc<dyn Vfs>) -> World {
    let clock = Arc::new(SystemClock::default());
    let environment = Environment { vfs: vfs.clone(), clock, executor: Arc::new(ThreadExecutor) };
    World { vfs, environment, executor: None }
}

/// Returns options with which flushes run only when a test requests them. Two tables of level 0 still start a
/// compaction.
fn without_automatic_flushes() -> Options {
    Options {
        memtable_bytes_max: 64 << 20,
        memtable_entries_max: 1 << 20,
        log_flush_bytes_max: 1 << 30,
        segment_bytes: 64 << 20..=64 << 20,
        ..options()
    }
}

/// A store that has received a snapshot.
struct Scene {
    disk: MemVfs,
    /// File system of the store, on which the tests block syncs.
    vfs: FaultVfs,
    node: Node,
    /// Store that has sent the snapshot.
    source: Node,
    /// The snapshot, until it is installed.
    received: Option<StateImport>,
}

impl Scene {
    /// Creates a store with a table and unflushed entries. It has received a whole snapshot, but not
    /// installed it yet.
    fn new() -> Self {
        let disk = MemVfs::new();
        let vfs = FaultVfs::new(Arc::new(disk.clone()));
        let node = threaded(Arc::new(vfs.clone())).open_with(without_automatic_flushes()).unwrap();
        node.write_entries_to(10);
        node.store.flush().unwrap();
        node.write_entries_to(20);
        let (_disk, world) = memory();
        let source = world.open().unwrap();
        source.write_entries_to(100);
        let received = receive(&node.store, &records(&source.store.export())).unwrap();
        Self { disk, vfs, node, source, received: Some(received) }
    }

    /// Returns the name that the `n`-th file from now on gets, provided that it is a table.
    fn new_table_name(&self, n: u64) -> String {
        let number = |name: &str| names::parse(name).and_then(names::FileName::number).unwrap_or_default();
        let last = self.vfs.list(dir()).unwrap().iter().map(|entry| number(&entry.name)).max();
        names::table_name(last.unwrap() + n)
    }

    fn install(&mut self) -> bool {
        let received = self.received.take().unwrap();
        self.node
            .store
            .install(received, self.source.store.applied().unwrap(), self.source.store.log_time(), None)
            .unwrap()
    }

    /// Checks that the store has the contents of the snapshot, now and after a restart.
    fn assert_installed(self) {
        assert_eq!(self.node.contents(), self.source.contents());
        self.node.write(&[change(101)]).unwrap();
        self.node.store.close().unwrap();
        assert_no_orphans(&self.disk, &self.node.store);
        drop(self.node);
        let vfs: Arc<dyn Vfs> = Arc::new(self.disk);
        assert_intact(&vfs);
        let node = World::stepped(vfs).open().unwrap();
        assert_eq!(node.contents(), contents_after(101));
    }
}

#[test]
fn an_install_cancels_a_compaction_of_the_old_tables() {
    let mut scene = Scene::new();
    // The first new table comes from the flush, the second one from the compaction that follows.
    let output = scene.new_table_name(2);
    let blocked = scene.vfs.block_sync(&output);
    scene.node.store.flush().unwrap();
    blocked.wait_until_blocked();
    assert!(scene.install(), "an install does not wait for a compaction");
    assert!(scene.disk.exists(&dir().join(&output)).unwrap());
    assert_eq!(scene.node.contents(), scene.source.contents());
    blocked.release();
    scene.assert_installed();
}

#[test]
fn an_install_waits_for_a_flush_and_replaces_its_table() {
    let mut scene = Scene::new();
    let blocked = scene.vfs.block_sync(&scene.new_table_name(1));
    let store: Arc<Store> = scene.node.store.clone();
    let flushing = thread::spawn(move || store.flush().unwrap());
    blocked.wait_until_blocked();
    let installing = thread::spawn(move || {
        assert!(scene.install());
        scene
    });
    blocked.release();
    flushing.join().unwrap();
    installing.join().unwrap().assert_installed();
}

/// An install replaces the memtables, so a flush of them is unnecessary. A caller that waits for this flush
/// must be woken.
#[test]
fn an_install_wakes_a_caller_that_waits_for_a_flush() {
    let (_disk, world) = memory();
    let source = world.open().unwrap();
    source.write_entries_to(100);
    let disk = MemVfs::new();
    let node = threaded(Arc::new(disk)).open_with(without_automatic_flushes()).unwrap();
    node.write_entries_to(10);
    for round in 1..=20u64 {
        let store = node.store.clone();
        let flushing = thread::spawn(move || store.flush().unwrap());
        while source.last() < 100 * (round + 1) {
            source.write(&[change(source.last() + 1)]).unwrap();
        }
        assert!(install(&source.store.export(), &node).unwrap());
        flushing.join().unwrap();
        node.write(&[change(source.last() + 1)]).unwrap();
        source.write(&[change(source.last() + 1)]).unwrap();
        assert_eq!(node.contents(), source.contents());
    }
}

/// Takes exports while another thread writes, and workers flush and compact. Each export has exactly the
/// state after its last entry.
#[test]
fn exports_during_writes_are_consistent() {
    let node = threaded(Arc::new(MemVfs::new())).open().unwrap();
    let store = node.store.clone();
    let writing = thread::spawn(move || node.write_entries_to(400));
    let mut seen = 0;
    while seen < 400 {
        // No pause, so that exports meet as many steps of the writer as possible.
        let has_writer_ended = writing.is_finished();
        let export = store.export();
        let Some(at) = export.at().filter(|at| at.index != seen) else {
            assert!(!has_writer_ended, "exports stay at entry {seen}");
            continue;
        };
        seen = at.index;
        let expected = contents_after(seen);
        let records = records_in_pages(&export, 200 << 10);
        assert!(records.iter().map(|record| &record.key).eq(expected.keys()), "at {seen}");
    }
    writing.join().unwrap();
}
