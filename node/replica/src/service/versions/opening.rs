//! Begins the download of one version.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::BucketSettings;
use kv_api::cause::texts;
use kv_api::downloads::{OpenReply, OpenRequest};
use kv_api::kv::GetReply;
use kv_api::ranges::KeySpan;
use kv_api::versions::{OpenedVersion, VersionChoice, VersionFacts};
use kv_lsm::keeping::{VersionScan, VersionStamp, VersionStep, find_version};
use kv_lsm::{ScanItem, ScanRange, Snapshot, StoreError};

use super::listing::is_written_after;
use super::moments::check_moment;
use super::stamps::facts_of;
use crate::service::call::{ClientCall, Threads};
use crate::service::downloads;
use crate::service::hidden_keys::check_keys;
use crate::service::lost_keys::is_among_lost;
use crate::service::shared::Shared;

pub(in crate::service) async fn open(
    call: &ClientCall,
    request: OpenRequest,
    choice: VersionChoice,
) -> Result<Option<OpenedVersion>, KvError> {
    let key = request.get.key.clone();
    check_keys([&key])?;
    call.limits.check_stored_key(&key)?;
    if request.get.at_revision.is_some() {
        return Err(KvError::Invalid("a read can name a version or a past revision, not both".into()));
    }
    call.barrier(request.get.consistency).await?;
    call.admit(|| vec![KeySpan::of_key(&key)]).await?;
    if choice == VersionChoice::Versioning {
        return Box::pin(versioning_of(call, &key)).await;
    }
    if let VersionChoice::At(time) = choice {
        Box::pin(check_moment(call, &KeySpan::of_key(&key), time)).await?;
    }
    let is_lost = is_among_lost(call, &key);
    // A scan may pass many versions, so only a look-up runs on this thread.
    let found =
        match call.store.try_in_memory(|| look_up(&snapshot_with(call, &key)?, &key, choice)).flatten() {
            Some(item) => Some(item),
            None => call.read(Threads::Blocking, move |shared, _| find(shared, &key, choice)).await?,
        };
    if is_lost && (found.is_none() || matches!(choice, VersionChoice::At(_))) {
        return Err(texts::keys_lost());
    }
    let Some(item) = found else { return Ok(None) };
    let facts = facts_of(&VersionStamp::of(&item));
    let is_current = item.key == request.get.key;
    Ok(Some(OpenedVersion {
        opened: downloads::begin(call, request, facts.id, item).await?,
        facts,
        is_current,
    }))
}

/// Returns the reply to [`VersionChoice::Versioning`].
async fn versioning_of(call: &ClientCall, key: &[u8]) -> Result<Option<OpenedVersion>, KvError> {
    let table = call.buckets.current(call).await?;
    let Some(versioning) = table.of_key(key).and_then(|(_, settings)| settings.versioning) else {
        return Ok(None);
    };
    let value = BucketSettings { versioning: Some(versioning), ..BucketSettings::default() }.encode();
    let found = GetReply { value_bytes: value.len() as u64, value, revision: 0, expires_at: None };
    let opened = OpenReply { found, written_at: None, attributes: Bytes::new() };
    Ok(Some(OpenedVersion { opened, facts: VersionFacts::default(), is_current: false }))
}

/// Returns a state in which this group serves the key.
fn snapshot_with(shared: &Shared, key: &[u8]) -> Result<Snapshot, StoreError> {
    let snapshot = shared.store.snapshot();
    shared.ranges.gate().confirm(snapshot.seq(), &KeySpan::of_key(key)).map(|_| snapshot)
}

/// Returns the version, if it is the current value, or its id is given.
fn look_up(snapshot: &Snapshot, key: &Bytes, choice: VersionChoice) -> Result<Option<ScanItem>, StoreError> {
    match choice {
        VersionChoice::Id(id) => find_version(snapshot, key, id),
        VersionChoice::Versioning => Ok(None),
        VersionChoice::Latest => snapshot.find(key),
        VersionChoice::At(time) => Ok(snapshot.find(key)?.filter(|item| !is_written_after(item, time))),
    }
}

/// Takes time in proportion to the versions that are newer than the result.
fn find(shared: &Shared, key: &Bytes, choice: VersionChoice) -> Result<Option<ScanItem>, StoreError> {
    let snapshot = snapshot_with(shared, key)?;
    let time = match (look_up(&snapshot, key, choice)?, choice) {
        // An id may be that of a marker which is not stored. Only the newest version can be one.
        (None, VersionChoice::Latest | VersionChoice::Id(_)) => u64::MAX,
        (None, VersionChoice::At(time)) => time,
        (found, _) => return Ok(found),
    };
    let KeySpan { from, to } = KeySpan::of_key(key);
    let mut scan = VersionScan::for_clients(&snapshot, ScanRange { from, to }, None)?;
    let mut unlimited = u64::MAX;
    while let VersionStep::Version(version) = scan.next_within(&mut unlimited)? {
        if !is_written_after(&version.item, time) {
            let is_other = matches!(choice, VersionChoice::Id(id) if id != version.stamp.id);
            return Ok((!is_other).then_some(version.item));
        }
    }
    Ok(None)
}
