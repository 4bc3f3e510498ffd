//! Writes the labels of objects: their tags and ACL, their time to live, and the log time at which a wrong clock has dated them.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::attributes::Attributes;
use kv_api::buckets::{LabelEdit, ObjectLabels};
use kv_api::kv::WriteReply;
use kv_api::limits::BATCH_OPS_MAX;
use kv_api::once::{AtomicWrite, Condition, KeyChange, PutTtl};
use kv_api::ranges::KeySpan;
use kv_api::versions::VersionEdit;
use kv_lsm::keeping::{KeepOrder, KeepRules, VersionStamp};
use kv_lsm::{EntryEffect, ScanItem, Store};
use kv_vlog::Op;
use tokio::sync::MutexGuard;

use super::operations::WriteContext;
use super::{RUNTIME_THREAD_BYTES_MAX, WriteTime, acl_marks, admit_keys, propose, write_reply};
use crate::ranges::WriteScope;
use crate::service::buckets::BucketTable;
use crate::service::call::ClientCall;
use crate::service::hidden_keys::check_keys;
use crate::service::lost_keys;

/// Applies an encoded [`LabelEdit`] to a key. Its version keeps value, write time and expiry, but gets a new revision.
pub(in crate::service) async fn retag(call: ClientCall, key: Bytes, encoded: &[u8]) -> Result<bool, KvError> {
    check_keys([&key])?;
    call.limits.check_key(&key)?;
    let edit = LabelEdit::decode(encoded)?;
    call.raft.log_time().await?;
    call.raft.read_barrier().await?;
    let find = {
        let key = key.clone();
        move |store: &Arc<Store>| store.find(&key)
    };
    let Some(item) = call.while_served(KeySpan::of_key(&key), call.read_store(find)).await? else {
        return lost_keys::check_key(&call, &key).await.map(|()| false);
    };
    let attributes = Attributes::decode(&item.attributes()).map_err(KvError::failed)?;
    let before = ObjectLabels::of(&attributes);
    let after = acl_marks::edited(&call, &key, before.clone(), edit).await?;
    if after == before {
        return Ok(true);
    }
    let revision = item.client_revision();
    let unchanged = Condition::unchanged(key.clone(), Some(revision));
    if KeepRules::of(&call.store).rule_of(&key).is_some() {
        // A put would make another version.
        let edit = VersionEdit::Retag(Bytes::copy_from_slice(encoded));
        let change = KeyChange::EditVersion { key, id: VersionStamp::of(&item).id, edit };
        return write_tags(&call, unchanged, vec![change], WriteTime::Now).await;
    }
    let etag_revision = before.etag_revision.or(before.digests.is_empty().then_some(revision));
    let attributes = ObjectLabels { etag_revision, ..after }.store_in(attributes).encode();
    Attributes::decode(&attributes)
        .map_err(|why| KvError::invalid(format!("with these tags and this ACL, {why}")))?;
    let written_at = WriteTime::Kept(item.written_at());
    let (change, _turn) = same_value(&call, item, PutTtl::Keep).await?;
    write_tags(&call, unchanged, vec![change, KeyChange::Describe { key, attributes }], written_at).await
}

/// Proposes a write whose only change is a touch. This node copies a value without parts, so that feeds can tell it from a put,
/// and so that it keeps its ACL.
pub(super) async fn touch(
    call: &ClientCall,
    mut write: AtomicWrite,
    session: Op,
    admitted: u64,
) -> Result<EntryEffect, KvError> {
    let makes_version =
        write.changes.iter().any(|change| KeepRules::of(&call.store).rule_of(change.key()).is_some());
    let mut _relabeling = None;
    let mut _turn = None;
    if let [KeyChange::Touch { key, ttl }] = &*write.changes
        && call.raft.is_leader()
    {
        if makes_version {
            // A version loses its ACL without a new revision, so no condition keeps the copy from bringing it back.
            _relabeling = acl_marks::turn_for_key(call, key).await;
            call.raft.log_time().await?;
        }
        let sought = key.clone();
        let found = call.read_store(move |store| store.find(&sought)).await?;
        // Only this condition proves that the copy replaces no other value. Without it, the log refuses the touch.
        let is_named = |item: &ScanItem| {
            write.conditions.contains(&Condition::unchanged(key.clone(), Some(item.client_revision())))
        };
        if let Some(item) = found.filter(|item| item.parts().is_none() && is_named(item)) {
            let described = KeyChange::Describe { key: key.clone(), attributes: item.attributes() };
            let change;
            (change, _turn) = same_value(call, item, *ttl).await?;
            write.changes = vec![change, described];
        }
    }
    let write_time = if makes_version { WriteTime::Copied } else { WriteTime::Touched };
    propose(call.clone(), write, Some(session), admitted, write_time).await
}

/// Returns the change that writes a value again. Only one long copy is in memory at a time, while the guard lives.
async fn same_value(
    call: &ClientCall,
    item: ScanItem,
    ttl: PutTtl,
) -> Result<(KeyChange, Option<MutexGuard<'_, ()>>), KvError> {
    let key = item.key.clone();
    if item.parts().is_some() {
        return Ok((KeyChange::Touch { key, ttl }, None));
    }
    let is_long = item.slot.value_bytes() > RUNTIME_THREAD_BYTES_MAX;
    let turn = if is_long { Some(call.buckets.retagging.lock().await) } else { None };
    let value = call.read_store(move |store| Ok(store.read(&item, None)?.value)).await?;
    Ok((KeyChange::Put { key, value, ttl }, turn))
}

async fn write_tags(
    call: &ClientCall,
    unchanged: Condition,
    changes: Vec<KeyChange>,
    written_at: WriteTime,
) -> Result<bool, KvError> {
    let mut write = AtomicWrite { conditions: vec![unchanged], changes };
    let admitted = admit_keys(call, &mut write, WriteScope::Unit).await?;
    let session = None;
    match write_reply(propose(call.clone(), write, session, admitted, written_at).await?.outcome())? {
        WriteReply::Done { .. } => Ok(true),
        // The client repeats the call for the new version.
        WriteReply::Refused { .. } => Err(KvError::Busy { retry_after_ms: 1 }),
    }
}

/// Gives the new versions in buckets with a lifecycle the log time, if their write time is far from it. Restored versions get it
/// in each bucket: their age begins anew, also for a later rule.
pub(super) fn note_log_time(
    call: &ClientCall,
    table: &BucketTable,
    write: &AtomicWrite,
    context: &mut WriteContext,
) {
    let Some(written_at) = context.written_at else { return };
    let restored = BTreeSet::from_iter(context.orders.iter().filter_map(|order| match order {
        Op::Keeping { op, order } if KeepOrder::decode(order)?.may_hide_put() => Some(usize::from(*op)),
        _ => None,
    }));
    let now = LazyCell::new(|| call.raft.log_clock());
    // The attributes of each version are an operation of the entry.
    let has_space = LazyCell::new(|| {
        write.ops_count() + (2 * write.changes.len() + context.orders.len()) as u64 + 2 < BATCH_OPS_MAX.into()
    });
    for (number, change) in write.changes.iter().enumerate() {
        let is_version = change.ttl().is_some() || matches!(change, KeyChange::JoinPieces { .. });
        let has_rules = is_version
            && table.of_key(change.key()).is_some_and(|(_, settings)| !settings.lifecycle.is_empty());
        let encoded = context.attributes.get(&number).map_or(&[][..], |encoded| encoded);
        let changed = if restored.contains(&(write.conditions.len() + number)) && *has_space {
            ObjectLabels::changed_in(encoded, &|labels| ObjectLabels { log_time: Some(*now), ..labels })
        } else if has_rules && *has_space {
            ObjectLabels::with_log_time(encoded, written_at, *now)
        } else if has_rules || matches!(change, KeyChange::Touch { .. }) {
            // A touch has the labels of the version before it, whose log time is not its own.
            ObjectLabels::with_log_time(encoded, written_at, written_at)
        } else {
            None
        };
        context.attributes.extend(changed.map(|encoded| (number, encoded)));
    }
}
