//! Deletes the settings of a bucket that keeps versions. Without its rule, a version would lose its lock, and stay permanently.
//!
//! ```text
//! check    no group has a version. So a bucket that is in use is never closed
//! close    all groups refuse writes
//! check    again; then remove the settings, on condition that they are those of the closing. Otherwise open the bucket
//! ```
//! The caller leads the first group, and has the turn to change settings.

use kv_api::KvError;
use kv_api::buckets::{BucketSettings, Versioning, prefix_of};
use kv_api::host::BucketLookup as _;
use kv_api::ranges::KeySpan;
use kv_api::system_keys::RecordKind;

use super::BucketTable;
use crate::service::call::ClientCall;

pub(super) async fn delete(call: &ClientCall, table: &BucketTable, name: &str) -> Result<(), KvError> {
    let buckets = call.ranges.buckets();
    let marker = prefix_of(name);
    let objects =
        KeySpan { from: KeySpan::of_key(&marker).to.unwrap_or_default(), ..KeySpan::prefix(&marker) };
    buckets.check_is_empty(&objects).await?;
    set_closed(call, table, name, true).await?;
    let deleting = async {
        let closed = call.buckets.current(call).await?;
        // Another leader may have opened it since.
        if closed.stored().version() != table.stored().version() + 1 {
            return Err(KvError::Unavailable("the settings have changed; it is safe to retry".into()));
        }
        call.ranges.records().share(&RecordKind::BUCKETS).await.map_err(KvError::unavailable)?;
        buckets.check_is_empty(&objects).await?;
        buckets.change(closed.stored(), name, &BucketSettings::default()).await
    };
    let deleted = deleting.await;
    // If this fails, a job opens the bucket, and a round tells the other groups.
    if open_all(call).await.is_ok() && deleted.is_err() {
        _ = call.ranges.records().share(&RecordKind::BUCKETS).await;
    }
    deleted
}

pub(super) fn first_closed(table: &BucketTable) -> Option<&str> {
    table
        .iter()
        .find(|(_, settings)| settings.versioning.is_some_and(|it| it.is_closed))
        .map(|(name, _)| name)
}

pub(super) async fn open_all(call: &ClientCall) -> Result<(), KvError> {
    loop {
        let table = call.buckets.current(call).await?;
        let Some(name) = first_closed(&table) else { return Ok(()) };
        set_closed(call, &table, name, false).await?;
    }
}

async fn set_closed(
    call: &ClientCall,
    table: &BucketTable,
    name: &str,
    is_closed: bool,
) -> Result<(), KvError> {
    let before = table.get(name).cloned().unwrap_or_default();
    let after =
        BucketSettings { versioning: before.versioning.map(|it| Versioning { is_closed, ..it }), ..before };
    call.ranges.buckets().change(table.stored(), name, &after).await
}
