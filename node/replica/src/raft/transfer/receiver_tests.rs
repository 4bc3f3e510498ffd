//! Answers of a receiver whose disk is low, or that gets a damaged page.

use bytes::Bytes;
use kv_lsm::{Db, Environment, LogTime, Options, Position, ScanRange};
use kv_vfs::{MemVfs, Reserve, SystemClock, ThreadExecutor};
use kv_vlog::{Compression, StoredValue};

use super::*;
use crate::FixedLimits;
use crate::raft::peer::wire::WireVote;

const MIB: u64 = 1 << 20;

/// Returns a store with 24 MiB of values and 6 MiB of garbage, on a disk with so many free bytes, and its receiver.
fn receiver_with_garbage(free_bytes: u64) -> (Db, TransferReceiver) {
    let disk = MemVfs::new();
    let environment = Environment {
        vfs: Arc::new(disk.clone()),
        clock: Arc::new(SystemClock::default()),
        executor: Arc::new(ThreadExecutor),
    };
    let mut options = Options { segment_bytes: 4 * MIB..=4 * MIB, ..Options::default() };
    options.compression.level = None;
    // Automatic GC leaves all garbage alone.
    options.gc.age_min = Duration::from_secs(3_600);
    let db = Db::open_in(&environment, "/data", options).unwrap();
    for number in 0..240_u8 {
        db.put([number], vec![number; 128 << 10]).unwrap();
    }
    (0..240_u8).step_by(5).for_each(|number| db.delete([number]).map(drop).unwrap());
    db.compact_range(&ScanRange::default()).unwrap();
    let store = db.store().clone();
    store.purge(store.flushed().unwrap()).unwrap();
    disk.set_space(store.disk_space().unwrap().reserve_bytes + free_bytes);
    let guard = DiskGuard::new(Reserve::open(Arc::new(disk), "/RESERVE".into(), 0), &FixedLimits::default());
    (db, TransferReceiver::new(3, store, guard))
}

/// Catches: the advice to replace a node whose GC can free the space; a refusal without its figures or its command.
#[test]
fn garbage_counts_as_space_for_the_missed_values() {
    let (db, receiver) = receiver_with_garbage(100 * MIB);
    assert_eq!(receiver.check_space(103 * MIB), Ok(()));
    db.gc_pause();
    let refusal = receiver.check_space(103 * MIB).unwrap_err();
    for part in ["needs 103 MiB", "136 MiB must stay free", "`kvadmin cluster replace-node 3 3 ADDRESS`"] {
        assert!(refusal.contains(part), "{refusal}");
    }
}

/// Catches: a round that goes on although a page that was answered is not stored; a sender that does not learn why.
#[tokio::test(flavor = "multi_thread")]
async fn next_step_gets_the_error_of_an_answered_page() {
    let (_db, receiver) = receiver_with_garbage(1 << 30);
    let head = SnapshotHead {
        vote: WireVote { term: 9, node: 1, committed: true },
        at: Position { term: 9, index: 9_999 }.into(),
        time: LogTime::default(),
        membership: (None, Bytes::new()),
    };
    let round = receiver.begin(head).await.unwrap();
    let end = TransferStep::EndSurvey { reused_bytes: 0, lacking_bytes: 9, round_bytes: 9 };
    assert_eq!(receiver.step(round, 0, end).await, Ok(StepAnswer::Done));

    let value = StoredValue::new(b"key", "value".into(), &Compression::default());
    let damaged = FillRecord { key: "other key".into(), seq: 7, value, written_at: None, owner: None };
    _ = receiver.step(round, 1, TransferStep::Values(vec![damaged.into()])).await;
    let error = receiver.step(round, 2, TransferStep::Save).await.unwrap_err();
    assert!(error.contains("version 7 of a key"), "{error}");
    assert_eq!(receiver.step(round + 1, 2, TransferStep::Save).await, Err(ENDED.into()));
}
