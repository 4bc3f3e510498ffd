//! Transfers and GC on a hard disk with 8 ms for a seek and 150 MB/s, for values of 64 KiB with random keys. Also the
//! seeks of gets.

use std::path::Path;
use std::sync::Arc;

use kv_fixture::rng::TestRng;
use kv_lsm::gc::GcOptions;
use kv_lsm::transfer::RoundLimits;
use kv_lsm::{Options, StoreError};
use kv_vfs::Vfs;
use kv_vlog::Op;

use super::disk::MeteredDisk;
use super::{Goal, Report, ScaleFigure, gets, random_key};
use crate::leader::SoleVoter;
use crate::node::put;
use crate::transfer::transfer;
use crate::world::TestProcess;

/// Number of values of the full measurement: 2 GiB.
pub const VALUES: u64 = 1 << 15;
const VALUE_BYTES: usize = 64 << 10;

/// Measures a store with so many values, in subdirectories of `dir`.
///
/// # Errors
/// Those of the stores.
pub fn run(vfs: &Arc<dyn Vfs>, dir: &Path, values: u64, report: Report<'_>) -> Result<(), StoreError> {
    let open = |name| {
        let gc = GcOptions { automatic: false, ..GcOptions::default() };
        let options = Options { segment_bytes: 128 << 20..=128 << 20, gc, ..Options::default() };
        let disk = MeteredDisk::new(vfs.clone());
        SoleVoter::open(TestProcess::new(()), &disk.vfs(), &dir.join(name), options)
            .map(|voter| (voter, disk))
    };
    let ((leader, disk), (new, new_disk)) = (open("leader")?, open("new")?);
    let value = TestRng(1).bytes(VALUE_BYTES);
    (0..values).try_for_each(|number| leader.write(vec![put(random_key(number), value.clone())]))?;
    // Each fourth value is garbage: with fewer, GC leaves a file alone.
    let mut rng = TestRng(2);
    let deleted = (0..values).filter(|_| rng.once_in(4)).map(|number| Op::Delete { key: random_key(number) });
    let deletes: Vec<Op> = deleted.collect();
    let live = (values - deletes.len() as u64) as f64;

    leader.settle()?;
    let ((sent, written), read) =
        disk.measure(|| new_disk.measure(|| transfer(&leader.store, &new.store, RoundLimits::default())));
    let (seeks, seconds) = (read.seeks.max(written.seeks), read.seconds().max(written.seconds()));
    report(ScaleFigure::new(
        "transfer: seeks for each value",
        seeks as f64 / values as f64,
        Goal::AtMost(0.02),
    ));
    report(ScaleFigure::new("transfer: MB/s", sent? as f64 / 1e6 / seconds, Goal::AtLeast(110.0)));

    leader.store.log().end_segment()?;
    deletes.chunks(1_000).try_for_each(|ops| leader.write(ops.to_vec()))?;
    leader.settle()?;
    let (runs, traffic) = disk.measure(|| leader.store.gc_run());
    let copied = runs?.iter().map(|run| run.done.values).sum::<u64>() as f64;
    report(ScaleFigure::new(
        "GC: share of the live values that were copied",
        copied / live,
        Goal::AtLeast(0.9),
    ));
    report(ScaleFigure::new("GC: seeks for each value", traffic.seeks as f64 / copied, Goal::AtMost(0.05)));
    let megabytes = copied * VALUE_BYTES as f64 / 1e6;
    report(ScaleFigure::new("GC: copied MB/s", megabytes / traffic.seconds(), Goal::AtLeast(45.0)));
    gets::run(&|| open("gets"), values * VALUE_BYTES as u64 / gets::VALUE_BYTES, report)
}
