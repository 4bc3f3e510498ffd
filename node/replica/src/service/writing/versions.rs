//! Writes in buckets that keep versions: rights, orders for the engine, and the errors for its refusals.

use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::attributes::Attributes;
use kv_api::buckets::{LabelEdit, ObjectLabels};
use kv_api::cause::texts;
use kv_api::once::{AtomicWrite, KeyChange};
use kv_api::versions::{NULL_ID, ObjectLock, ObjectRetention, RETAINED_UNTIL_MAX, VersionEdit, VersionTerms};
use kv_lsm::keeping::{
    KEPT_KEY_BYTES_MAX, KeepOrder, KeepRefusal, KeepRules, VersionStamp, can_read, find_version,
};
use kv_lsm::{Store, WriteOutcome};
use kv_vlog::Op;

use super::acl_marks;
use super::lost_versions::{LossRemedy, admit_lost};
use crate::service::access::{check_may_destroy, may_bypass_governance};
use crate::service::call::ClientCall;
use crate::service::lost_keys::is_among_lost;
use crate::service::versions::{engine_lock, engine_retention, engine_stamp};

/// Maximum number of keys that are read without another thread, if they are in memory.
const AT_ONCE_KEYS_MAX: usize = 256;
/// Maximum number of versions that one write gives other tags. Each adds its attributes to the entry.
const RETAGS_MAX: usize = 64;

/// Returns the operations that say what the edits and stamps of a write do. They follow its changes in the entry.
pub(super) async fn orders_of(call: &ClientCall, write: &mut AtomicWrite) -> Result<Vec<Op>, KvError> {
    let is_retag =
        |change: &&KeyChange| matches!(change, KeyChange::EditVersion { edit: VersionEdit::Retag(_), .. });
    if write.changes.iter().filter(is_retag).count() > RETAGS_MAX {
        return Err(KvError::invalid(format!("a write may change the tags of {RETAGS_MAX} versions")));
    }
    // Waits for the entries of earlier leaders, which may have changed the settings.
    call.raft.log_time().await?;
    let table = call.buckets.current(call).await?;
    let may_bypass = may_bypass_governance(call).await?;
    let mut orders = Vec::new();
    let mut count = write.conditions.len();
    let mut attributes = Bytes::new();
    for change in &mut write.changes {
        count += usize::from(!change.is_annotation());
        match change {
            KeyChange::Describe { attributes: of_put, .. } => attributes = of_put.clone(),
            KeyChange::Stamp { .. } => {}
            _ => attributes.clear(),
        }
        if !change.concerns_versions() {
            continue;
        }
        let versioning =
            table.of_key(change.key()).and_then(|(_, settings)| settings.versioning).ok_or_else(no_rule)?;
        let op = count.saturating_sub(1) as u16;
        let order = match change {
            // A restore would undo the edit.
            KeyChange::EditVersion { key, .. } if is_among_lost(call, key) => return Err(texts::keys_lost()),
            KeyChange::EditVersion { key, id, edit } => match *edit {
                VersionEdit::Remove { bypasses_governance } => {
                    KeepOrder::Withdraw { bypasses_governance: bypasses_governance && may_bypass }
                }
                VersionEdit::Expire => KeepOrder::Expire,
                VersionEdit::Retain { retention, bypasses_governance } => {
                    check_lock(versioning.has_locks, retention)?;
                    KeepOrder::SetRetention {
                        retention: retention.map(engine_retention),
                        bypasses_governance: bypasses_governance && may_bypass,
                    }
                }
                VersionEdit::Hold(is_on) => {
                    check_lock(versioning.has_locks, None).map(|()| KeepOrder::SetLegalHold(is_on))?
                }
                VersionEdit::Retag(ref tags) => {
                    KeepOrder::SetAttributes(retagged(call, key.clone(), id, tags).await?)
                }
                VersionEdit::Discard => {
                    *id = admit_lost(call, key, *id, LossRemedy::Discard).await?;
                    KeepOrder::Discard
                }
            },
            KeyChange::Stamp { key, terms } => {
                if terms.lock() != ObjectLock::default() {
                    check_lock(versioning.has_locks, terms.lock().retention)?;
                }
                match **terms {
                    VersionTerms::Locked(lock) => KeepOrder::Lock(engine_lock(lock)),
                    VersionTerms::Restored { facts, .. } if facts.id == NULL_ID => return Err(malformed()),
                    VersionTerms::Restored { facts, written_at } => {
                        // It could forge the past, and avoid the default retention.
                        require_admin(call, "restore a version with its id")?;
                        KeepOrder::Insert { stamp: engine_stamp(facts), written_at }
                    }
                    VersionTerms::Added if versioning.is_suspended => {
                        let stamp = VersionStamp { id: u64::MAX, ..VersionStamp::default() };
                        let written_at = u32::try_from(call.store.unix_ms() / 1000).ok();
                        KeepOrder::Insert { stamp, written_at }
                    }
                    VersionTerms::Added => continue,
                    VersionTerms::Mended { id } => {
                        KeepOrder::Mend(admit_lost(call, key, id, LossRemedy::Mend(&attributes)).await?)
                    }
                }
            }
            _ => continue,
        };
        orders.push(order.for_op(op));
    }
    Ok(orders)
}

pub(super) fn require_admin(call: &ClientCall, purpose: &str) -> Result<(), KvError> {
    if call.is_admin() {
        return Ok(());
    }
    Err(KvError::denied(format!("user {} needs the role admin to {purpose}", call.user_name())))
}

fn check_lock(has_locks: bool, retention: Option<ObjectRetention>) -> Result<(), KvError> {
    if retention.is_some_and(|retention| retention.until > RETAINED_UNTIL_MAX) {
        return Err(KvError::Invalid("a retention must end before the year 10000".into()));
    }
    if has_locks { Ok(()) } else { Err(texts::bucket_state("it has no object lock, so enable that first")) }
}

/// Returns the attributes of a version after an encoded [`LabelEdit`]. Makes `id` its number: the next null version must not get them.
async fn retagged(call: &ClientCall, key: Bytes, id: &mut u64, edit: &[u8]) -> Result<Bytes, KvError> {
    let edit = LabelEdit::decode(edit)?;
    let named = *id;
    // A follower may have shown the client a version that this node has not applied yet.
    call.raft.read_barrier().await?;
    let span = kv_api::ranges::KeySpan::of_key(&key);
    let object = key.clone();
    let reading = call.read_store(move |store| find_version(&store.snapshot(), &object, named));
    let item = call.while_served(span, reading).await?.ok_or_else(texts::no_such_version)?;
    let stamp = VersionStamp::of(&item);
    if stamp.replaced_at.is_some() && matches!(edit, LabelEdit::Tags(_)) {
        // No undo brings tags back, and a lifecycle rule may select by them.
        check_may_destroy(call, &key, "change the tags of an old version").await?;
    }
    *id = stamp.id;
    let before = Attributes::decode(&item.attributes()).map_err(KvError::failed)?;
    let former = ObjectLabels::of(&before);
    let mut labels = acl_marks::edited(call, &key, former.clone(), edit).await?;
    if labels != former {
        labels.relabeled_at = u32::try_from(call.store.unix_ms() / 1000).ok();
    }
    let attributes = labels.store_in(before).encode();
    Attributes::decode(&attributes)
        .map_err(|why| KvError::invalid(format!("with these tags and this ACL, {why}")))?;
    Ok(attributes)
}

/// Returns the keys whose versions the entry of a write will read, each with the id that it names.
pub(super) fn keys_under_rules(store: &Store, write: &AtomicWrite) -> Vec<(Bytes, Option<u64>)> {
    let rules = KeepRules::of(store);
    let read_by = |change: &KeyChange| match change {
        KeyChange::EditVersion { key, id, .. } => Some((key.clone(), Some(*id))),
        KeyChange::Stamp { key, terms } => match **terms {
            VersionTerms::Restored { facts, .. } => Some((key.clone(), Some(facts.id))),
            VersionTerms::Mended { id } => Some((key.clone(), Some(id))),
            VersionTerms::Added => Some((key.clone(), Some(NULL_ID))),
            VersionTerms::Locked(_) => None,
        },
        KeyChange::BeginUpload { .. }
        | KeyChange::PutPart { .. }
        | KeyChange::ClaimPiece { .. }
        | KeyChange::Origin { .. }
        | KeyChange::Describe { .. } => None,
        other => Some((other.key().clone(), None)),
    };
    write.changes.iter().filter(|change| rules.rule_of(change.key()).is_some()).filter_map(read_by).collect()
}

/// Reads the result of [`keys_under_rules`]: no node could apply an entry that none can evaluate.
pub(in crate::service) async fn read_versions_ahead(
    call: &ClientCall,
    keys: Vec<(Bytes, Option<u64>)>,
) -> Result<(), KvError> {
    let is_short = keys.len() <= AT_ONCE_KEYS_MAX && keys.iter().all(|(_, id)| id.is_none());
    let read = move |store: &Arc<Store>| keys.iter().try_for_each(|(key, id)| can_read(store, key, *id));
    if is_short && kv_vfs::without_waiting(|| read(&call.store)).is_ok() {
        return Ok(());
    }
    Box::pin(call.read_store(read)).await
}

/// Makes the refusal by a keep rule an error. A client would take it for a failed condition, and try again.
pub(super) fn check_refusal(outcome: WriteOutcome) -> Result<(), KvError> {
    let Some(refusal) = KeepRefusal::of(outcome) else { return Ok(()) };
    Err(match refusal {
        KeepRefusal::Locked => texts::version_locked(),
        KeepRefusal::NoVersion => texts::no_such_version(),
        KeepRefusal::IsMarker => texts::delete_marker(),
        KeepRefusal::Closed => texts::bucket_closed(),
        KeepRefusal::Expires => {
            texts::bucket_state("it keeps versions, which cannot have a time to live; use a lifecycle rule")
        }
        KeepRefusal::KeyTooLong => {
            texts::bucket_state(&format!("it keeps versions, so a key may have {KEPT_KEY_BYTES_MAX} bytes"))
        }
        KeepRefusal::NoRule => no_rule(),
        KeepRefusal::Malformed => malformed(),
    })
}

fn no_rule() -> KvError {
    texts::bucket_state("it keeps no versions of this key; see `kvadmin bucket set NAME --keep-versions`")
}

fn malformed() -> KvError {
    KvError::Invalid("the id, the lock or the content of a version does not suit its kind".into())
}
