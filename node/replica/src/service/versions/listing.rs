//! Pages of the list of versions, and of the list of a past time. A folder costs one seek after its first entry.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::ObjectLabels;
use kv_api::ranges::KeySpan;
use kv_api::versions::{ObjectVersion, ObjectVersionsPage, VersionSubset, VersionsRequest};
use kv_lsm::keeping::{ScannedVersion, VersionScan, VersionStep};
use kv_lsm::{ScanItem, ScanRange, StoreError};

use super::moments::check_moment;
use super::stamps::facts_of;
use crate::service::call::{ClientCall, Threads};
use crate::service::listing::{PageSpace, admit, entry_of, own_start};
use crate::service::reading::page_versions;
use crate::service::shared::Shared;

/// Upper bound for the size of id and lock in a page.
const FACTS_BYTES: u64 = 40;

/// Returns a page. The caller has passed the barrier.
pub(in crate::service) async fn page(
    call: &ClientCall,
    request: VersionsRequest,
) -> Result<ObjectVersionsPage, KvError> {
    let Some(span) = admit(call, &request.list, request.to.clone()).await? else {
        return Ok(ObjectVersionsPage::default());
    };
    if let Some(time) = request.at {
        let keys = KeySpan::prefix(&request.list.prefix);
        check_moment(call, &KeySpan { to: request.to.clone().or(keys.to), ..keys }, time).await?;
    }
    call.read(Threads::Page, move |shared, _| fill(shared, &request, &span)).await
}

/// A version without a write time is older than all times.
pub(super) fn is_written_after(item: &ScanItem, time: u64) -> bool {
    ObjectLabels::shown_since(&item.attributes(), item.written_at().map(u64::from)) > Some(time)
}

fn fill(
    shared: &Shared,
    request: &VersionsRequest,
    span: &KeySpan,
) -> Result<ObjectVersionsPage, StoreError> {
    let filter = request.filter;
    let snapshot = shared.store.snapshot();
    let own = own_start(shared, &snapshot, span)?;
    let below = request.below.filter(|_| own.from == request.list.from);
    let range = ScanRange { from: own.from.clone(), to: own.to.clone() };
    let mut scan =
        VersionScan::for_page(&snapshot, range, below, filter == Some(VersionSubset::WithHistory))?;
    let mut space = PageSpace::new(shared, &request.list);
    let mut entries = Vec::new();
    let mut versions_left = page_versions(shared);
    let mut read = 0;
    let start_of = |key: Option<Bytes>| key.filter(|key| span.contains(key)).map(|key| (key, None));
    let next = loop {
        // Decided before the step, so that each page passes at least one version.
        let is_full = space.is_used_up() || versions_left == 0;
        let ScannedVersion { key, stamp, is_latest, item } = match scan.next_within(&mut versions_left)? {
            VersionStep::Version(version) => version,
            VersionStep::Paused(key) => break Some((key, scan.below())),
            VersionStep::End => break start_of(own.to),
        };
        if is_full {
            break Some((key, (!is_latest).then(|| stamp.id.saturating_add(1))));
        }
        read += 1;
        if request.at.is_some_and(|time| is_written_after(&item, time)) {
            continue;
        }
        let is_settled =
            matches!(filter, Some(VersionSubset::ChangedAfter(time)) if !is_written_after(&item, time));
        // A latest value with a hidden key is not the value of its key.
        let is_unchanged = is_settled
            && is_latest
            && (stamp.is_marker || stamp.replaced_at.is_none())
            && !matches!(filter, Some(VersionSubset::ChangedAfter(time)) if ObjectLabels::is_relabeled_after(&item.attributes(), time));
        let is_absent = request.at.is_some() && stamp.is_marker;
        let mut done = (is_settled || request.at.is_some()).then(|| KeySpan::of_key(&key));
        if !is_unchanged && !is_absent {
            let folder = request.list.folder_of(&key);
            let stored = entry_of(shared, &key, folder, &item);
            space.take(stored.page_bytes() + FACTS_BYTES);
            entries.push(ObjectVersion { stored, facts: facts_of(&stamp), is_latest });
            done = folder.map(KeySpan::prefix).or(done);
        }
        match done.map(|done| done.to) {
            Some(Some(end)) if own.contains(&end) => scan.seek(&end)?,
            Some(end) => break start_of(end),
            None => {}
        }
    };
    Ok(ObjectVersionsPage { entries, next, read })
}
