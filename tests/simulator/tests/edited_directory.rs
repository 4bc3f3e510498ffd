//! Directories that no running node makes: those of a repair, or of an earlier program.

use std::sync::Arc;

use kv_lsm::{Environment, Expect, Options, Ownership, Store};
use kv_simulator::{Backup, SimulatedCluster};
use kv_vfs::{ManualClock, MemVfs, SteppedExecutor};
use kv_vlog::{Entry, OWNERSHIP_KEY, Op, Payload, Position};

pub fn deletes(keys: &[&'static str]) -> Vec<Op> {
    keys.iter().map(|key| Op::Delete { key: (*key).into() }).collect()
}

/// Starts a single node anew on a copy of its directory, after operations that no rule has seen.
pub async fn restart_after(node: &mut SimulatedCluster, mut ops: Vec<Op>) {
    let id = node.ids()[0];
    node.terminate(id).await;
    let files = node.disk(id).backup();
    let dir = files.iter().find(|(path, _)| path.ends_with("CURRENT")).unwrap().0.parent().unwrap();
    let disk = MemVfs::new();
    for (path, bytes) in &files {
        disk.write_file(path, bytes).unwrap();
    }
    let clock = Arc::new(ManualClock::default());
    let executor = Arc::new(SteppedExecutor::new(clock.clone()));
    let environment = Environment { vfs: Arc::new(disk.clone()), clock, executor };
    // As the oldest programs could, it leaves even the shortest value in its segment.
    let options = Options { separate_bytes_min: 1, accept_level_options: true, ..Options::default() };
    let store = Store::open(&environment, dir, options, None).unwrap();
    // With this condition, the entry counts as one of a move, which may change any key.
    let no_ranges = Op::Check { key: OWNERSHIP_KEY.into(), expect: Expect::Absent };
    ops.insert(0, Ownership::of(&store).map_or(no_ranges, |ownership| ownership.unchanged()));
    let last = store.applied().unwrap();
    let at = Position { index: last.index + 1, ..last };
    let log = store.log();
    log.append(vec![Entry { at, time: store.log_time(), payload: Payload::Ops(ops) }], Box::new(|_| {}))
        .unwrap();
    log.wait_durable().unwrap();
    log.set_committed(at.index + 1);
    store.apply(&log.entries(at.index..at.index + 1, 0, false).unwrap()[0]).unwrap();
    store.close().unwrap();
    store.stop();
    let copy: Backup =
        disk.files().into_iter().map(|path| (path.clone(), disk.read_file(&path).unwrap())).collect();
    node.restore_as_new(&copy).await;
}
