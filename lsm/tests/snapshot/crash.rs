//! Power loss while a store writes entries, purges its log, and receives and installs Raft snapshots. The
//! restarted store has the state before or after the interrupted step, with all acknowledged writes. No
//! orphans remain.

use std::sync::LazyLock;

use bytes::Bytes;
use kv_lsm::{ExportRecord, StoreError};
use kv_vlog::Position;

use super::crash_helpers::{CrashScript, Run, test_power_losses};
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

/// Writes, installs, purges and restarts.
struct Installs {
    /// Number of entries before the first install.
    old_entries: u64,
}

fn install(node: &Node, sent: &Sent, run: &mut Run) -> Result<(), StoreError> {
    let receiver = receive(&node.store, &sent.records)?;
    run.begin(sent.at.index);
    assert!(run.test_each_operation(|| node.store.install(
        receiver,
        sent.at,
        sent.time,
        sent.membership.clone()
    ))?);
    run.acknowledge(sent.at.index);
    Ok(())
}

/// Flushes, and purges complete segments, but leaves at least `keep_bytes` of the log. `None`: purges all
/// entries, also those of an incomplete segment.
fn purge(node: &Node, keep_bytes: Option<u64>, run: &mut Run) -> Result<(), StoreError> {
    node.store.flush()?;
    let upto = match keep_bytes {
        Some(bytes) => node.store.purge_candidate(bytes),
        None => node.store.flushed(),
    };
    run.test_each_operation(|| upto.map_or(Ok(()), |at| node.store.purge(at)))
}

impl CrashScript for Installs {
    fn run(&self, world: &World, mut node: Node, run: &mut Run) -> Result<(), StoreError> {
        run.write_entries_to(self, &node, self.old_entries)?;
        world.run_background_work();
        // The first transfer is cancelled half way, the second one is complete.
        let half = &SENT[0].records[..SENT[0].records.len() / 2];
        drop(receive(&node.store, half)?);
        install(&node, &SENT[0], run)?;
        run.write_entries_to(self, &node, 66)?;
        purge(&node, None, run)?;
        run.write_entries_to(self, &node, 110)?;
        world.run_background_work();
        purge(&node, Some(KEEP_NOTHING), run)?;
        node.store.close()?;
        drop(node);
        node = world.open()?;
        run.write_entries_to(self, &node, 112)?;
        install(&node, &SENT[1], run)?;
        world.run_background_work();
        run.write_entries_to(self, &node, 137)?;
        node.store.stop();
        drop(node);
        node = world.open()?;
        run.write_entries_to(self, &node, 139)?;
        purge(&node, None, run)?;
        run.write_entries_to(self, &node, 140)?;
        node.store.close()
    }

    fn write(&self, node: &Node) -> Result<u64, StoreError> {
        write(node)
    }

    fn check(&self, node: &Node, index: u64) {
        assert_eq!(node.store.membership(), membership(index));
    }
}

#[test]
fn an_install_over_an_older_state_leaves_the_old_or_the_new_one() {
    let stride = 11;
    test_power_losses(&Installs { old_entries: 25 }, stride);
}

#[test]
fn an_install_over_an_empty_store_leaves_it_empty_or_complete() {
    let stride = 17;
    test_power_losses(&Installs { old_entries: 0 }, stride);
}
