//! Power loss while a store writes entries, purges its log, and receives and installs Raft snapshots. The
//! restarted store has the state before or after the interrupted step, with all acknowledged writes. No
//! orphans remain.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use kv_lsm::{ExportRecord, StoreError};
use kv_vfs::{MemVfs, Vfs};
use kv_vlog::Position;

use super::crash_helpers::{PanicContext, check_after_power_loss, for_each, operations_to_test};
use super::node::*;

/// Index of the last entry of each installed snapshot.
const INSTALLS: [u64; 2] = [60, 130];

/// Raft snapshot that is sent to the store.
struct Sent {
    at: Position,
    time: kv_lsm::LogTime,
    membership: Option<(Position, Bytes)>,
    records: Vec<ExportRecord>,
}

fn term_of(index: u64) -> u64 {
    if index <= INSTALLS[0] { 1 } else { 2 }
}

fn write(node: &Node) -> Result<u64, StoreError> {
    let index = node.last() + 1;
    node.write_in_term(term_of(index), &[small_change(index)]).map(|at| at.index)
}

/// Returns the membership of a store whose last entry has this index. Only snapshots change the membership.
fn membership(index: u64) -> Option<(Position, Bytes)> {
    let install = INSTALLS.into_iter().rfind(|at| *at <= index)?;
    Some((term_index(1, install / 2), format!("members of {install}").into()))
}

/// Snapshots to install. Created only once, because the store that sends them is not tested here.
static SENT: LazyLock<[Sent; 2]> = LazyLock::new(|| {
    INSTALLS.map(|last| {
        let (_disk, world) = memory();
        let node = world.open().unwrap();
        while node.last() < last {
            write(&node).unwrap();
        }
        let export = node.store.export();
        let at = export.at().unwrap();
        Sent { at, time: export.time(), membership: membership(last), records: records(&export) }
    })
});

/// Progress of [`Run::run_script`].
#[derive(Clone, Default)]
struct Run {
    opened: bool,
    /// Index of the last acknowledged entry.
    acknowledged: u64,
    /// Index of the last entry whose write or install has begun.
    begun: u64,
    /// Disk of the store, to count its operations; `None`: they are not counted.
    disk: Option<MemVfs>,
    /// Numbers of the disk operations within installs and purges. Power is lost at each of them.
    always_tested: Vec<u64>,
}

impl Run {
    /// Returns the progress of a store that was opened with this last index.
    fn at(index: u64) -> Self {
        Self { opened: true, acknowledged: index, begun: index, ..Self::default() }
    }

    fn write_entries_to(&mut self, node: &Node, to: u64) -> Result<(), StoreError> {
        while node.last() < to {
            self.begun = self.begun.max(node.last() + 1);
            self.acknowledged = self.acknowledged.max(write(node)?);
        }
        Ok(())
    }

    fn install(&mut self, node: &Node, sent: &Sent) -> Result<(), StoreError> {
        let receiver = receive(&node.store, &sent.records)?;
        self.begun = self.begun.max(sent.at.index);
        let from = self.operations();
        assert!(node.store.install(receiver, sent.at, sent.time, sent.membership.clone())?);
        self.always_tested.extend(from..=self.operations() + 1);
        self.acknowledged = self.acknowledged.max(sent.at.index);
        Ok(())
    }

    /// Flushes, and purges complete segments, but leaves at least `keep_bytes` of the log. `None`: purges all
    /// entries, also those of an incomplete segment.
    fn flush_and_purge(&mut self, node: &Node, keep_bytes: Option<u64>) -> Result<(), StoreError> {
        node.store.flush()?;
        let upto = match keep_bytes {
            Some(bytes) => node.store.purge_candidate(bytes),
            None => node.store.flushed(),
        };
        let from = self.operations();
        upto.map_or(Ok(()), |at| node.store.purge(at))?;
        self.always_tested.extend(from..=self.operations() + 1);
        Ok(())
    }

    fn operations(&self) -> u64 {
        self.disk.as_ref().map_or(0, MemVfs::operations)
    }

    /// Runs the whole script. `old_entries` is the number of entries before the first install.
    fn run_script(&mut self, vfs: &Arc<dyn Vfs>, old_entries: u64) -> Result<(), StoreError> {
        let world = World::stepped(vfs.clone());
        let mut node = world.open()?;
        self.opened = true;
        self.write_entries_to(&node, old_entries)?;
        world.run_background_work();
        // The first transfer is cancelled half way, the second one is complete.
        let half = &SENT[0].records[..SENT[0].records.len() / 2];
        drop(receive(&node.store, half)?);
        self.install(&node, &SENT[0])?;
        self.write_entries_to(&node, 66)?;
        self.flush_and_purge(&node, None)?;
        self.write_entries_to(&node, 110)?;
        world.run_background_work();
        self.flush_and_purge(&node, Some(KEEP_NOTHING))?;
        node.store.close()?;
        drop(node);
        node = world.open()?;
        self.write_entries_to(&node, 112)?;
        self.install(&node, &SENT[1])?;
        world.run_background_work();
        self.write_entries_to(&node, 137)?;
        node.store.stop();
        drop(node);
        node = world.open()?;
        self.write_entries_to(&node, 139)?;
        self.flush_and_purge(&node, None)?;
        self.write_entries_to(&node, 140)?;
        node.store.close()
    }
}

/// Runs the script on an empty disk that loses power at the `n`-th disk operation.
fn run_until(n: u64, old_entries: u64) -> (MemVfs, Run) {
    let disk = MemVfs::new();
    disk.stop_after(n);
    let mut run = Run { disk: Some(disk.clone()), ..Run::default() };
    let ended = run.run_script(&(Arc::new(disk.clone()) as Arc<dyn Vfs>), old_entries);
    assert!(ended.is_ok() || disk.is_off(), "failed without a power loss: {:?}", ended.err());
    (disk, run)
}

/// Checks that the opened store has all acknowledged entries, and at most those whose write has begun.
/// Returns its last index.
fn assert_allowed(node: &Node, run: &Run, vfs: &dyn Vfs) -> u64 {
    let index = node.store.applied().map_or(0, |at| at.index);
    assert!((run.acknowledged..=run.begun).contains(&index), "the last entry is {index}");
    assert!(node.contents() == small_contents_after(index), "wrong contents for the last entry {index}");
    assert_eq!(node.store.membership(), membership(index));
    assert_eq!(node.last(), index);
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
    write(&node).unwrap();
    node.store.close().unwrap();
    drop(node);
    assert_intact(&vfs);
    let node = World::stepped(vfs.clone()).open().unwrap();
    assert_allowed(&node, &Run::at(index + 1), &*vfs);
}

/// Tests a power loss at every `stride`-th disk operation, and at each one of installs and purges.
/// `old_entries` is the number of entries before the first install.
fn test_power_losses(old_entries: u64, stride: u64) {
    let (disk, run) = run_until(u64::MAX, old_entries);
    let last = disk.operations();
    for_each(&operations_to_test(last, stride, run.always_tested), |n| {
        let _doing =
            PanicContext(format!("power lost at operation {n} of {last}, {old_entries} entries before"));
        let (disk, run) = run_until(n, old_entries);
        check_after_power_loss(&disk, &run, n, Run::at, check);
    });
}

#[test]
fn an_install_over_an_older_state_leaves_the_old_or_the_new_one() {
    let (old_entries, stride) = (25, 11);
    test_power_losses(old_entries, stride);
}

#[test]
fn an_install_over_an_empty_store_leaves_it_empty_or_complete() {
    let (old_entries, stride) = (0, 17);
    test_power_losses(old_entries, stride);
}
