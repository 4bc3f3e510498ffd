//! Removal of old versions: the preview of a lifecycle rule, and `bucket prune`.

use std::future::ready;
use std::pin::pin;

use futures::{Stream, StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use kv_api::buckets::{DAY_SECONDS, LifecycleRule, LifecycleTime, VersionAges, prefix_of};
use kv_api::overview::short_size;
use kv_api::versions::{ObjectVersion, VersionChoice, VersionEdit};
use kv_client::{Batch, BrowseVersions, Cause, Client, Error, Expect, VersionCalls};
use serde::Serialize;

use crate::args::PruneBucket;
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_of_new_call};
use crate::progress::message;
use crate::question::confirm;
use crate::store_clock;
use crate::views::count;

/// Maximum number of versions that are removed at the same time.
const PARALLEL: usize = 32;
/// Maximum number of delete markers of one key that one prune removes.
const MARKERS_MAX: usize = 10_000;
const REMOVAL: VersionEdit = VersionEdit::Remove { bypasses_governance: false };

/// Old versions with a value. The document of `bucket prune -o json`.
#[derive(Default, Serialize)]
struct VersionSum {
    versions: u64,
    bytes: u64,
    /// Versions that stay, and do not count above.
    locked: u64,
}

impl VersionSum {
    fn add(&mut self, version: &ObjectVersion, is_locked: bool) {
        if is_locked {
            self.locked += 1;
        } else if !version.facts.is_marker {
            self.versions += 1;
            self.bytes += version.stored.value_bytes;
        }
    }

    fn text(&self) -> String {
        let locked =
            if self.locked > 0 { format!("; locks keep {} more", self.locked) } else { String::new() };
        format!("{} with {}{locked}", count(self.versions, "old version"), short_size(self.bytes))
    }
}

/// Prints how much these rules remove now. Returns the number of such versions.
pub(super) async fn show_due(
    client: &Client,
    bucket: &str,
    rules: &[&LifecycleRule],
    now: u64,
) -> Result<u64, Failure> {
    let now = LifecycleTime { wall: now, log: now, day_seconds: DAY_SECONDS };
    let mut listed = VersionCalls::new(client).list(BrowseVersions::prefix(prefix_of(bucket)));
    let mut ages = VersionAges::default();
    let mut due = VersionSum::default();
    while let Some(version) = listed.try_next().await? {
        if let Some(aged) =
            ages.add(version).filter(|aged| aged.due_rule(rules.iter().copied(), now).is_some())
        {
            due.add(aged.version(), false);
        }
    }
    message(&format!("due now: {}", due.text()));
    Ok(due.versions)
}

/// Runs `bucket prune`.
pub(super) async fn prune(args: &PruneBucket, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.patient_client()?;
    let now = store_clock::finish_second(&client).await?;
    let prefix = format!("{}/{}", args.bucket.name, args.prefix.as_deref().unwrap_or_default());
    let until = now.saturating_sub(args.older_than.unwrap_or_default().as_secs());
    let selected = || replaced_until(&client, &prefix, until);
    if !args.yes {
        let mut planned = VersionSum::default();
        let mut versions = pin!(selected());
        while let Some(version) = versions.try_next().await.map_err(failure_of_new_call)? {
            planned.add(&version, version.facts.lock.holds_at(now));
        }
        if planned.versions > 0 {
            message(&format!("to remove permanently: {}", planned.text()));
            confirm("remove them").await?;
        }
    }
    let mut removed = VersionSum::default();
    let mut removals =
        pin!(selected().map_ok(|version| remove(&client, version)).try_buffer_unordered(PARALLEL));
    while let Some(outcome) = removals.try_next().await.map_err(failure_of_new_call)? {
        if let Some((version, is_locked)) = outcome {
            removed.add(&version, is_locked);
        }
    }
    let remove_marker = |marker: ObjectVersion| {
        client.commit(Batch::new().edit_version(marker.stored.key, marker.facts.id, REMOVAL)).map_ok(drop)
    };
    idle_markers(&client, &prefix, until).try_for_each_concurrent(PARALLEL, remove_marker).await?;
    context.out.result(&removed, &format!("removed {}", removed.text())).map(|()| Exit::Ok)
}

/// Lists the old values whose successors were written up to this second.
fn replaced_until(
    client: &Client,
    prefix: &str,
    time: u64,
) -> impl Stream<Item = Result<ObjectVersion, Error>> + use<> {
    let mut last_written_at = None;
    VersionCalls::new(client).list(BrowseVersions::prefix(prefix.to_owned())).try_filter(move |version| {
        let replaced_at = std::mem::replace(&mut last_written_at, version.stored.written_at);
        ready(!version.is_latest && !version.facts.is_marker && replaced_at <= Some(time))
    })
}

/// Lists the delete markers up to this second that have no value behind them. Its reader must stop at the first error.
fn idle_markers(
    client: &Client,
    prefix: &str,
    time: u64,
) -> impl Stream<Item = Result<ObjectVersion, Error>> + use<> {
    let mut markers: Vec<ObjectVersion> = Vec::new();
    let finished = move |next: Option<ObjectVersion>| {
        let ends_key = next.as_ref().map(|it| &it.stored.key) != markers.first().map(|it| &it.stored.key);
        let idle = if ends_key { std::mem::take(&mut markers) } else { Vec::new() };
        match next {
            Some(value) if !value.facts.is_marker => markers.clear(),
            Some(marker) if marker.stored.written_at <= Some(time) && markers.len() < MARKERS_MAX => {
                markers.push(marker)
            }
            _ => {}
        }
        stream::iter(idle).map(Ok)
    };
    let listed = VersionCalls::new(client).list(BrowseVersions::prefix(prefix.to_owned()));
    listed.map_ok(Some).chain(stream::iter([Ok(None)])).map_ok(finished).try_flatten()
}

/// Returns the version, and true if a lock has kept it; `None` if another client is changing its key.
async fn remove(client: &Client, version: ObjectVersion) -> Result<Option<(ObjectVersion, bool)>, Error> {
    let key = &version.stored.key;
    // Since the list, the removal of a marker may have made this version the current value.
    let unchanged = match VersionCalls::new(client).info(key.clone(), VersionChoice::Latest).await? {
        Some((latest, _)) if latest.is_marker => Expect::Absent,
        Some((latest, stored)) if latest.id != version.facts.id => Expect::Revision(stored.revision),
        _ => return Ok(None),
    };
    match client
        .commit(Batch::new().check(key.clone(), unchanged).edit_version(
            key.clone(),
            version.facts.id,
            REMOVAL,
        ))
        .await
    {
        Ok(_) => Ok(Some((version, false))),
        Err(error) if error.cause() == Some(Cause::VersionLocked) => Ok(Some((version, true))),
        Err(Error::Refused { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
