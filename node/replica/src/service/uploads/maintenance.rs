//! The leader's round over uploads: it updates the tally, reports users near a limit, and ends the leased uploads whose
//! writers are gone (see [`kv_api::uploads`]). A round reads only uploads that are leased, or have changed.
//!
//! The leader counts the idle time on its own clock, from when it first saw the newest revision of an upload. So neither an
//! election nor a jump of log time ends an upload whose writer lives.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_api::blocking::run_blocking;
use kv_api::kv::Revision;
use kv_api::uploads::LEASE_TIME;
use kv_lsm::{ScanRange, Store, StoreError};
use kv_vlog::UploadId;
use tokio::time::{Instant, sleep};

use super::end;
use crate::service::call::ClientCall;
use crate::service::shared::Shared;

const LOG: &str = "kvnode::service::uploads::maintenance";

/// Time between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(3);

/// The newest revision of each leased upload, and the time at which it was first seen.
type SeenLeases = BTreeMap<UploadId, (Revision, Instant)>;

/// Runs until aborted.
pub(crate) async fn maintain_uploads(shared: Arc<Shared>) {
    let call = ClientCall::without_request(shared);
    let mut seen = SeenLeases::new();
    loop {
        sleep(ROUND_INTERVAL).await;
        let before = std::mem::take(&mut seen);
        if !call.raft.is_leader() {
            call.uploads.forget().await;
        } else {
            if let Err(error) = call.uploads.update(&call).await {
                tracing::debug!(target: LOG, %error, "cannot count the unfinished uploads");
            }
            // The writers of incoming uploads still talk to the source.
            if !call.ranges.gate().is_receiving() {
                seen = end_abandoned(&call, &before).await;
            }
        }
        call.raft.set_problems("uploads", call.uploads.problems(&call));
    }
}

async fn end_abandoned(call: &ClientCall, before: &SeenLeases) -> SeenLeases {
    let mut seen = SeenLeases::new();
    let leased = call.uploads.leased();
    if leased.is_empty() {
        return seen;
    }
    let store = call.store.clone();
    let now = Instant::now();
    let Ok(Ok(revisions)) = run_blocking(move || newest_revisions(&store, leased)).await else { return seen };
    for (id, revision) in revisions {
        let since =
            before.get(&id).filter(|(old, _)| *old == revision).map_or_else(Instant::now, |(_, at)| *at);
        seen.insert(id, (revision, since));
        if now.saturating_duration_since(since) >= LEASE_TIME {
            match end(call, id, None).await {
                Ok(()) => tracing::info!(target: LOG, "ended an upload whose writer is gone"),
                Err(error) => {
                    tracing::debug!(target: LOG, %error, "cannot end an upload whose writer is gone")
                }
            }
        }
    }
    seen
}

/// Returns the newest revision of each of these uploads; 0 if its keys have expired. Reads no value.
fn newest_revisions(store: &Store, ids: Vec<UploadId>) -> Result<Vec<(UploadId, Revision)>, StoreError> {
    let newest = |id| {
        let mut items = store.scan(ScanRange::of_upload(id))?;
        items.try_fold((id, 0), |(id, newest), item| Ok((id, item?.revision.max(newest))))
    };
    ids.into_iter().map(newest).collect()
}
