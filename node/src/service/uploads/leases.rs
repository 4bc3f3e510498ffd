//! Ends the leased uploads whose writers are gone: see [`kv_api::uploads`].
//!
//! The leader counts the idle time on its own clock, from when it first saw the newest revision of an upload. So neither an
//! election nor a jump of log time ends an upload whose writer lives.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_api::kv::Revision;
use kv_api::uploads::{LEASE_TIME, is_leased};
use kv_lsm::{ScanRange, Store, StoreError};
use kv_vlog::{PART_PREFIX, UploadId};
use tokio::time::{Instant, sleep};

use super::{end, number_of};
use crate::raft::features::PARTS;
use crate::service::call::ClientCall;
use crate::service::shared::Shared;
use crate::tasks::run_blocking;

/// Time between two passes over the keys of the uploads.
const PASS_INTERVAL: Duration = Duration::from_secs(3);

/// Runs until aborted.
pub(crate) async fn end_abandoned_uploads(shared: Arc<Shared>) {
    // The newest revision of each leased upload, and the time at which it was first seen.
    let mut seen = BTreeMap::<UploadId, (Revision, Instant)>::new();
    // Last entry before a pass that has found no leased upload.
    let mut none_at = None;
    loop {
        sleep(PASS_INTERVAL).await;
        let (before, store, applied) =
            (std::mem::take(&mut seen), shared.store.clone(), shared.store.applied());
        // The writers of incoming uploads still talk to the source.
        if !shared.raft.is_leader()
            || shared.ranges.gate().is_receiving()
            || !shared.raft.has_feature(PARTS)
            || applied == none_at
        {
            continue;
        }
        let now = Instant::now();
        let Ok(Ok(leased)) = run_blocking(move || leased_uploads(&store)).await else { continue };
        none_at = applied.filter(|_| leased.is_empty());
        for (id, revision) in leased {
            let since =
                before.get(&id).filter(|(old, _)| *old == revision).map_or_else(Instant::now, |(_, at)| *at);
            seen.insert(id, (revision, since));
            if now.saturating_duration_since(since) >= LEASE_TIME {
                match end(&ClientCall::without_request(shared.clone()), id, None).await {
                    Ok(()) => tracing::info!("ended an upload whose writer is gone"),
                    Err(error) => tracing::debug!(%error, "cannot end an upload whose writer is gone"),
                }
            }
        }
    }
}

/// Returns the newest revision of each leased upload. Reads no value, and at most one key of any other upload.
fn leased_uploads(store: &Store) -> Result<BTreeMap<UploadId, Revision>, StoreError> {
    let (mut leased, mut range) = (BTreeMap::new(), ScanRange::prefix(PART_PREFIX));
    'scans: loop {
        for item in store.scan(range.clone())? {
            let item = item?;
            let Some((id, _)) = UploadId::of_key(&item.key) else { continue };
            if is_leased(number_of(id)) {
                let newest = leased.entry(id).or_insert(item.revision);
                *newest = item.revision.max(*newest);
            } else if let Some(next) = ScanRange::of_upload(id).to {
                range.from = next;
                continue 'scans;
            }
        }
        return Ok(leased);
    }
}
