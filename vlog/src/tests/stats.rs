//! Tests of the statistics of the log.

use std::sync::Arc;
use std::time::Duration;

use kv_vfs::OpKind;
use kv_vfs::{FaultVfs, ManualClock, RealVfs, SteppedExecutor};

use crate::tests::{Home, append, put};
use crate::*;

/// Catches: durations that leave out the sync, or that are not measured with the clock of the log.
#[test]
fn durations_and_lengths_of_groups_are_counted() {
    let clock = Arc::new(ManualClock::default());
    let executor = SteppedExecutor::new(clock.clone());
    let home = Home::new(64 << 20);
    let (recovered, _) = home.recover().unwrap();
    let disk = FaultVfs::new(Arc::new(RealVfs));
    let options = VlogOptions { cluster_id: [7; 16], ..VlogOptions::default() };
    let log = Vlog::start(
        Arc::new(disk.clone()),
        clock.clone(),
        Arc::new(executor.clone()),
        home.catalog.clone(),
        options,
        recovered,
    );
    let log = log.unwrap();
    let before = log.stats();
    assert_eq!((before.group_bytes.buckets.iter().sum::<u64>(), before.waiting_records), (0, 0));

    // Each sync of this disk takes 3 ms.
    disk.observe(move |op, _| {
        if op == OpKind::Sync {
            clock.advance(Duration::from_millis(3));
        }
    });
    append(&log, vec![put(1, 1, "small".into()), put(1, 2, vec![5; 100_000].into())]);
    assert_eq!(log.stats().waiting_records, 2);
    let waiting_bytes = log.unsynced_bytes();
    executor.run_until_idle();
    let after = log.stats();
    assert_eq!(after.waiting_records, 0);
    assert_eq!(after.group_bytes.buckets.iter().sum::<u64>(), 1, "both entries are one group");
    let header = u64::from(format::GROUP_HEADER_BYTES);
    assert_eq!(after.group_bytes.sum, waiting_bytes + header);
    assert_eq!(after.sync_micros.sum - before.sync_micros.sum, 3000);
    // 3000 µs are at least 2^11 and less than 2^12.
    assert_eq!(after.sync_micros.buckets[12] - before.sync_micros.buckets[12], 1);
    log.close().unwrap();
}
