//! Values that no member can read: the proof of such a loss, and the advice for it.
//!
//! A value is *lost* if each member has [damage](StoreError::lost_as_damage) in its place, and no absent disk [may return](may_return) it. The tier
//! does not matter. Only then do reads fail with `Corrupt`, on which a restore mends the value.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::blocking::run_blocking;
use kv_api::erased::join_all;
use kv_api::versions::format_id;
use kv_lsm::keeping::{KeepRules, NULL_VERSION, VersionStamp, find_version, history_of, object_of};
use kv_lsm::{DamagedValue, ScanItem, Store, StoreError, cold};
use kv_vfs::Patience;
use kv_vlog::UploadId;

use super::{ANSWER_DEADLINE, Repairer};
use crate::raft::peer::peer_call;

pub(super) fn has_absent_disk(store: &Store) -> bool {
    store.options().cold.disks.as_ref().is_some_and(|disks| disks.is_any_absent())
}

/// Returns true if this damage may end when an absent disk is mounted.
pub(super) fn may_return(store: &Store, damage: &StoreError) -> bool {
    damage.is_missing_object() && has_absent_disk(store)
}

/// Returns true if a store has the version `id` of an object, and can read these bytes of it. Damage of a table and an
/// absent disk are errors: the value may still be there.
pub(crate) async fn has_intact_bytes(
    store: Arc<Store>,
    key: Bytes,
    id: u64,
    bytes: Range<u64>,
) -> Result<bool, String> {
    in_store(Box::new(move || {
        let Some(item) = find_version(&store.snapshot(), &key, id)? else { return Ok(false) };
        let length = item.slot.value_bytes();
        is_intact(&store, &item, &(bytes.start.min(length)..bytes.end.clamp(bytes.start.min(length), length)))
    }))
    .await
}

fn is_intact(store: &Store, item: &ScanItem, bytes: &Range<u64>) -> Result<bool, StoreError> {
    match store.verify_value(item, bytes).map_err(StoreError::lost_as_damage) {
        Err(error) if may_return(store, &error) => Err(StoreError::Invalid(
            "an absent value disk may have the version: mount it, or run `kvadmin disk retire PATH`".into(),
        )),
        Err(error) if error.is_damage() => Ok(false),
        verified => verified.map(|()| true),
    }
}

async fn in_store<T: Send + 'static>(
    read: Box<dyn FnOnce() -> Result<T, StoreError> + Send>,
) -> Result<T, String> {
    let found = run_blocking(move || cold::waiting(Patience::Client, read)).await;
    found.map_err(|panic| panic.to_string())?.map_err(|error| error.public_text())
}

/// Returns the bytes of a record of this version that the store cannot read. Known damage comes first, because the others
/// may have hundreds of GiB.
fn lost_bytes(store: &Store, item: &ScanItem) -> Result<Option<Range<u64>>, StoreError> {
    let known = BTreeSet::from_iter(store.lost_values().iter().map(|lost| lost.revision));
    let mut records: Vec<_> = match item.parts() {
        Some(parts) => parts.iter().map(|part| (part.seq, part.range)).collect(),
        None => vec![(item.revision, 0..item.slot.value_bytes())],
    };
    records.sort_by_key(|(seq, _)| !known.contains(seq));
    for (_, bytes) in records {
        if !is_intact(store, item, &bytes)? {
            return Ok(Some(bytes));
        }
    }
    Ok(None)
}

/// Fails unless each member answers that it cannot read the same record of this version of an object.
pub(crate) async fn confirm_loss(repairer: &Repairer, key: &Bytes, item: ScanItem) -> Result<(), KvError> {
    let core = &repairer.core;
    let id = VersionStamp::of(&item).id;
    let refusal = |why: String| KvError::failed(format!("the version is not lost: {why}"));
    let store = core.store().clone();
    let lost = in_store(Box::new(move || lost_bytes(&store, &item))).await.map_err(KvError::failed)?;
    let Range { start, end } = lost.ok_or_else(|| refusal(format!("node {} can read it", core.id())))?;
    let ask = |member: u64| async move {
        let key = key.clone();
        let connection = core.peers().separate(member);
        (member, connection.call(ANSWER_DEADLINE, peer_call!(can_read(key, id, start, end))).await)
    };
    for (member, answer) in join_all(core.others().map(ask)).await {
        let why = match answer {
            Ok(false) => continue,
            Ok(true) => format!("node {member} can read it, so `kvadmin scrub run` repairs it"),
            Err(error) => format!("node {member} may still have it ({error}); start that node, or remove it"),
        };
        return Err(refusal(why));
    }
    Ok(())
}

/// Returns the id by which users name a version; `None` if a write or a delete of its key removes it.
pub(crate) fn kept_id(rules: &KeepRules, item: &ScanItem) -> Option<u64> {
    let stamp = VersionStamp::of(item);
    let is_kept = object_of(&item.key).is_some() || rules.rule_of(&item.key).is_some();
    is_kept.then_some(if stamp.is_null { NULL_VERSION } else { stamp.id })
}

/// Names a current value or a kept version that cannot be read, and says what to do.
fn advice_for(store: &Store, item: &ScanItem) -> String {
    if UploadId::of_key(&item.key).is_some() {
        return "end the damaged upload with `kvadmin uploads --abort-damaged` on that node".into();
    }
    let object = object_of(&item.key).unwrap_or_else(|| item.key.clone());
    let key = object.escape_ascii();
    let Some(id) = kept_id(&KeepRules::of(store), item).map(format_id) else {
        return format!(
            "write or delete the key \"{key}\", or mend it with `kvadmin restore URL --prefix KEY --mend`"
        );
    };
    format!(
        "mend version {id} of the key \"{key}\" with `kvadmin restore URL --prefix KEY --mend`, or remove it with \
         `kvadmin delete KEY --version {id} --accept-loss`"
    )
}

/// Returns the advice for the first lost value that a store still needs. Waits for the disk.
pub(crate) fn advice_for_first_loss(store: &Arc<Store>) -> Option<String> {
    store.lost_values().iter().find_map(|lost| owner_of(store, lost)).map(|item| advice_for(store, &item))
}

/// Adds [`advice_for_first_loss`] to the reason why a job has failed.
pub(crate) async fn with_advice(store: &Arc<Store>, why: String) -> String {
    let store = store.clone();
    match run_blocking(move || advice_for_first_loss(&store)).await {
        Ok(Some(advice)) => format!("{why}; {advice}"),
        _ => why,
    }
}

/// Returns the objects of which this node has met a value that it cannot read. Waits for the disk.
pub(crate) fn objects_with_losses(store: &Store) -> BTreeSet<Bytes> {
    store.lost_values().into_iter().map(|lost| object_of(&lost.owner).unwrap_or(lost.owner)).collect()
}

/// Returns the current value, or a kept version, that has this lost value or part.
fn owner_of(store: &Arc<Store>, lost: &DamagedValue) -> Option<ScanItem> {
    let object = object_of(&lost.owner).unwrap_or_else(|| lost.owner.clone());
    let mut versions = versions_of(store, &object).map_while(Result::ok);
    versions.find(|version| record_revisions(version).any(|revision| revision == lost.revision))
}

/// Returns the current value of an object, and then its kept versions.
pub(crate) fn versions_of(
    store: &Store,
    object: &Bytes,
) -> impl Iterator<Item = Result<ScanItem, StoreError>> {
    let current = store.find(object).transpose();
    let (old, failure) = match store.scan(history_of(object)) {
        Ok(old) => (Some(old), None),
        Err(error) => (None, Some(Err(error))),
    };
    current.into_iter().chain(old.into_iter().flatten()).chain(failure)
}

/// Returns the revisions in the records of a version: that of its value, and those of its parts.
pub(crate) fn record_revisions(version: &ScanItem) -> impl Iterator<Item = u64> {
    let parts = version.parts().into_iter().flat_map(|parts| parts.iter().map(|part| part.seq));
    std::iter::once(VersionStamp::of(version).origin.unwrap_or(version.revision)).chain(parts)
}
