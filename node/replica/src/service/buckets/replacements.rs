//! Times at which versions were replaced, from which the lifecycle and `bucket prune` count their ages.
//!
//! The engine records them in log time. That may lag the wall clock, and `cluster trust-clock` then makes it leap. Neither
//! may make a version look older than it is.

use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::versions::{ObjectVersion, ObjectVersionsPage, VersionsRequest};
use kv_lsm::Store;
use kv_vlog::{Entry, LogTime};

use super::has_keep_rules;
use crate::catalog::put;
use crate::service::call::ClientCall;
use crate::service::versions;

/// Key with the log time at the end of the last leap: 4 bytes, big-endian. Each group has its own.
pub(in crate::service) const LEAP_KEY: &[u8] = b"\0kv/leap";
/// Longest leap that is not recorded, in seconds.
const IGNORED_LEAP_MAX: LogTime = 60;

/// Records that log time is about to leap to the clock of this leader.
pub(in crate::service) async fn record_leap(call: &ClientCall) -> Result<(), KvError> {
    let log_time = call.raft.log_time().await?;
    let clock = LogTime::try_from(call.store.unix_ms() / 1000).unwrap_or(LogTime::MAX);
    if !has_keep_rules(call) || clock.saturating_sub(log_time) <= IGNORED_LEAP_MAX {
        return Ok(());
    }
    let ops = vec![put(Bytes::from_static(LEAP_KEY), Bytes::copy_from_slice(&clock.to_be_bytes()))];
    call.disk.admit_write(&call.store, Entry::log_bytes_of(&ops)).await?;
    call.raft.write(ops).await.map(drop)
}

/// Returns a page of versions whose ages do not include a leap. The caller has passed the barrier.
pub(super) async fn page_by_log_time(
    call: &ClientCall,
    request: VersionsRequest,
) -> Result<ObjectVersionsPage, KvError> {
    let mut found = versions::page(call, request).await?;
    let read = |store: &Arc<Store>| {
        let Some(item) = store.find(&Bytes::from_static(LEAP_KEY))? else { return Ok(None) };
        Ok(store.read(&item, None)?.value.first_chunk().copied().map(LogTime::from_be_bytes))
    };
    if found.entries.iter().any(|version| version.facts.replaced_at.is_some())
        && let Some(leap_end) = call.read_store(read).await?
    {
        postdate(&mut found.entries, leap_end);
    }
    Ok(found)
}

/// [`page_by_log_time`] for a client, which knows only the wall clock.
pub(in crate::service) async fn page_by_wall_clock(
    call: &ClientCall,
    request: VersionsRequest,
) -> Result<ObjectVersionsPage, KvError> {
    let mut found = page_by_log_time(call, request).await?;
    let clock = call.raft.core().time();
    for time in found.entries.iter_mut().filter_map(|version| version.facts.replaced_at.as_mut()) {
        *time = clock.to_wall_clock(*time).try_into().unwrap_or(u32::MAX);
    }
    Ok(found)
}

/// Gives each value that was replaced before a leap the latest time at which that can have happened.
fn postdate(mut versions: &mut [ObjectVersion], leap_end: LogTime) {
    while let [newer @ .., ObjectVersion { stored, facts, .. }] = versions {
        // An old value has the revision of the write that has replaced it.
        let later = newer.last().filter(|it| it.stored.key == stored.key && it.facts.id >= stored.revision);
        let later_write = later.and_then(|it| LogTime::try_from(it.stored.written_at?).ok());
        if let Some(time) = facts.replaced_at.as_mut().filter(|_| !facts.is_marker) {
            *time = later_write.unwrap_or(leap_end).min(leap_end).max(*time);
        }
        versions = newer;
    }
}
