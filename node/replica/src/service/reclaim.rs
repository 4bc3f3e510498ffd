//! Gives disk space back on request. [`SpaceReclaim`] has the steps in the store; this file purges the log, and waits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::{ReclaimReport, Role};
use kv_api::overview::{PartBytes, short_size};
use kv_lsm::gc::{ReclaimObstacle, SpaceReclaim, release_space};
use kv_lsm::{Census, DiskMap, Store, StoreError};
use tokio::time::{Instant, sleep};

use super::call::ClientCall;
use super::maintenance::run_job;
use crate::raft::RaftNode;
use crate::value_disks::{set_of, used_bytes};

/// Maximum wait for what may last for hours: a reader, or a member that lags.
const BRIEF_WAIT: Duration = Duration::from_secs(5);
/// Maximum wait for what ends on its own: a purge, a GC job, or the deletion of files.
const LONG_WAIT: Duration = Duration::from_secs(60);
/// Time between two checks during a wait.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of collections. A further one is needed if automatic GC had some of the files.
const COLLECTIONS_MAX: usize = 3;
/// An obstacle that keeps fewer bytes is not reported.
const OBSTACLE_BYTES_MIN: u64 = 256 << 10;

/// Frees the space of all that was deleted or overwritten before the call.
pub(super) async fn run(call: &ClientCall) -> Result<ReclaimReport, KvError> {
    let mut obstacles = Vec::new();
    // A node without a majority may need its space most, so it goes on.
    if let Err(error) = call.raft.read_barrier().await {
        obstacles
            .push(format!("the node may lack the newest deletes ({error}): see `kvadmin cluster health`"));
    }
    let (before_bytes, reclaim) = run_job(call, "reclaim, start".into(), |shared| {
        let parts = parts_of(&shared.store, &shared.store.disk_map(&Census::default())?);
        Ok((parts.values().sum::<u64>(), Arc::new(SpaceReclaim::begin(shared.store.clone())?)))
    })
    .await?;
    let is_applied = || call.store.applied().is_some_and(|applied| applied.index >= reclaim.last_entry());
    wait_until(BRIEF_WAIT, &|| is_applied() && !reclaim.has_old_snapshot()).await;
    let step = reclaim.clone();
    run_job(call, "reclaim, compaction".into(), move |_| step.compact()).await?;
    let lagging = purge_log(&call.raft, &call.store).await;
    for _ in 0..COLLECTIONS_MAX {
        wait_until(LONG_WAIT, &|| !reclaim.awaits_jobs()).await;
        let step = reclaim.clone();
        if run_job(call, "reclaim, garbage collection".into(), move |_| step.collect()).await? {
            break;
        }
    }
    wait_until(BRIEF_WAIT, &|| !reclaim.awaits_readers()).await;
    if !release(call).await? {
        obstacles.push("obsolete files are still being deleted: repeat the command".into());
    }
    let (parts, kept) = run_job(call, "reclaim, result".into(), move |shared| -> Result<_, StoreError> {
        let store = &shared.store;
        if set_of(store).is_some() {
            store.tidy_cold()?;
        }
        let map = store.disk_map(&store.census()?)?;
        Ok((parts_of(store, &map), reclaim.obstacles(&map)?))
    })
    .await?;
    let kept = kept.into_iter().filter(|(_, bytes)| *bytes >= OBSTACLE_BYTES_MIN);
    let text = |(obstacle, bytes)| format!("{}: {}", short_size(bytes), reason(&obstacle, &lagging));
    obstacles.extend(kept.map(text));
    Ok(kv_api::report!(ReclaimReport {
        node_id: call.raft.id(),
        before_bytes,
        after_bytes: parts.values().sum(),
        parts,
        obstacles,
    }))
}

/// Waits until the disk has the space of the files that GC has collected. Returns false if that takes too long.
pub(super) async fn release(call: &ClientCall) -> Result<bool, KvError> {
    let until = Instant::now() + LONG_WAIT;
    while !call.blocking(|shared| release_space(&shared.store)).await? {
        if Instant::now() >= until {
            return Ok(false);
        }
        sleep(CHECK_INTERVAL).await;
    }
    Ok(true)
}

/// Purges the flushed entries that all members have applied, so that none needs a transfer because of it. Returns the members
/// that lack flushed entries.
async fn purge_log(raft: &RaftNode, store: &Store) -> Vec<u64> {
    let keep_bytes = 0;
    let Some(wanted) = store.purge_candidate(keep_bytes) else { return Vec::new() };
    let until = Instant::now() + BRIEF_WAIT;
    let mut applied = BTreeMap::<u64, u64>::new();
    loop {
        for member in raft.all_status().await {
            let known = applied.entry(member.id).or_default();
            if member.role != Role::Down {
                *known = member.applied;
            }
        }
        if applied.values().all(|index| *index >= wanted.index) || Instant::now() >= until {
            break;
        }
        sleep(4 * CHECK_INTERVAL).await;
    }
    // A member that is being rebuilt has applied entries that it will need again.
    let first_held = raft.core().peers().log_holds.first_needed();
    let first_needed = applied.values().map(|index| index + 1).chain(first_held).min().unwrap_or(0);
    if let Some(last) = store.purge_candidate_below(first_needed, keep_bytes) {
        raft.core().purge_early(last.index, None).await;
        wait_until(LONG_WAIT, &|| store.log().state().purged.is_some_and(|at| at.index >= last.index)).await;
    }
    applied.into_iter().filter(|(_, index)| *index < wanted.index).map(|(id, _)| id).collect()
}

/// Returns when the condition holds, or after `wait_max`. The result of the request names what was not done.
async fn wait_until(wait_max: Duration, is_done: &(dyn Fn() -> bool + Sync)) {
    let until = Instant::now() + wait_max;
    while !is_done() && Instant::now() < until {
        sleep(CHECK_INTERVAL).await;
    }
}

fn parts_of(store: &Store, map: &DiskMap) -> PartBytes {
    let mut parts = map.parts.by_name();
    parts.extend(set_of(store).map(|_| ("value disks".to_owned(), used_bytes(store))));
    parts
}

/// Says why space stays, and what frees it. `lagging`: the members that need the log.
fn reason(obstacle: &ReclaimObstacle, lagging: &[u64]) -> String {
    const REPEAT: &str = "repeat the command";
    match obstacle {
        ReclaimObstacle::Log if lagging.is_empty() => {
            format!("the log is not purged, because a transfer needs it, or it is not committed; {REPEAT} later")
        }
        ReclaimObstacle::Log => {
            let ids = lagging.iter().map(u64::to_string).collect::<Vec<_>>().join(" and ");
            format!("the log is kept for node {ids}, which is down or behind; start or remove it, and {REPEAT}")
        }
        ReclaimObstacle::Snapshots => {
            format!("open scans or transactions still see deleted values; {REPEAT} after their end")
        }
        ReclaimObstacle::Held => format!("a backup or transfer holds the files; {REPEAT} after its end"),
        ReclaimObstacle::Readers(kinds) => format!("{kinds} still read obsolete files; {REPEAT} after their end"),
        ReclaimObstacle::Damage => format!("the files are damaged; run `kvadmin scrub run`, and {REPEAT}"),
        ReclaimObstacle::NoSpace => {
            format!("the disk has no space for a copy of the live values in these files; free some, and {REPEAT}")
        }
        ReclaimObstacle::ValueDisks => "the files are on value disks, and a checkpoint or backup holds them, a disk is \
                                        absent, or the data directory is too full for their live values; see `kvadmin \
                                        cold holds` and `kvadmin disk list`"
            .into(),
        ReclaimObstacle::Checkpoint => {
            "a checkpoint has hard links to the old files; the disk gets their space when you delete it".into()
        }
        ReclaimObstacle::Busy => format!("other jobs were using the files; {REPEAT}"),
    }
}
