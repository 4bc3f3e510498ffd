//! Seeks of a get of 1 MiB whose key is in memory, before and after GC has moved its value.

use kv_fixture::rng::TestRng;
use kv_lsm::{HeldValue, StoreError};
use kv_vlog::Op;

use super::disk::MeteredDisk;
use super::{Goal, Report, ScaleFigure, random_key};
use crate::leader::SoleVoter;
use crate::node::put;

pub(super) const VALUE_BYTES: u64 = 1 << 20;

/// Starts the store that is measured.
type Start<'a> = &'a dyn Fn() -> Result<(SoleVoter, MeteredDisk), StoreError>;

/// Measures a new store with so many values.
pub(super) fn run(start: Start<'_>, values: u64, report: Report<'_>) -> Result<(), StoreError> {
    let (leader, _) = start()?;
    let value = TestRng(3).bytes(VALUE_BYTES as usize);
    (0..values).try_for_each(|number| leader.write(vec![put(random_key(number), value.clone())]))?;
    leader.store.log().end_segment()?;
    let (deleted, mut live): (Vec<u64>, Vec<u64>) = (0..values).partition(|number| number % 2 == 0);
    leader.write(deleted.into_iter().map(|number| Op::Delete { key: random_key(number) }).collect())?;
    leader.settle()?;
    drop(leader);
    live.sort_by_key(|number| random_key(*number));

    let (leader, disk) = start()?;
    let first = most_seeks(&leader, &disk, &live)?;
    report(ScaleFigure::new(
        "get: most seeks, first one in a file since the start",
        first,
        Goal::AtMost(2.0),
    ));
    report(ScaleFigure::new("get: most seeks", most_seeks(&leader, &disk, &live)?, Goal::AtMost(1.0)));
    let moved = leader.store.gc_run()?.iter().map(|run| run.done.values).sum::<u64>() as f64;
    report(ScaleFigure::new(
        "get: share of the values that GC moves",
        moved / live.len() as f64,
        Goal::AtLeast(0.9),
    ));
    drop(leader);

    let (leader, disk) = start()?;
    let first = most_seeks(&leader, &disk, &live)?;
    report(ScaleFigure::new("get after GC: most seeks, remap not in memory", first, Goal::AtMost(2.0)));
    report(ScaleFigure::new(
        "get after GC: most seeks",
        most_seeks(&leader, &disk, &live)?,
        Goal::AtMost(1.0),
    ));
    Ok(())
}

/// Downloads each value. Returns the seeks of the download that needs most.
fn most_seeks(leader: &SoleVoter, disk: &MeteredDisk, numbers: &[u64]) -> Result<f64, StoreError> {
    let mut most = 0;
    for number in numbers {
        let item = leader.store.find(&random_key(*number))?.expect("it is not deleted");
        let (read, traffic) = disk.measure(|| HeldValue::new(&leader.store, item).read(0..VALUE_BYTES));
        read?;
        most = most.max(traffic.seeks);
    }
    Ok(most as f64)
}
