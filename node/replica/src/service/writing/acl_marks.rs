//! Decides which versions get the ACL `public-read`. Writers supply their attributes, so none of them is believed.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::buckets::{AclMark, LabelEdit, ObjectLabels, split_key};
use kv_api::host::BucketLookup as _;
use kv_api::once::{AtomicWrite, KeyChange};
use kv_api::versions::VersionEdit;
use tokio::sync::OwnedMutexGuard;

use crate::service::call::ClientCall;

/// Grants the marks for which a write asks, and removes all others. `attributes`: by the number of their change.
pub(super) async fn grant_or_remove(
    call: &ClientCall,
    write: &AtomicWrite,
    attributes: &mut BTreeMap<usize, Bytes>,
) -> Result<(), KvError> {
    for (number, encoded) in attributes {
        let Some((change, mark)) = write.changes.get(*number).zip(AclMark::of(encoded)) else { continue };
        let seal = match mark {
            // The record of an upload keeps the wish for its completion.
            AclMark::Asked(_) if matches!(change, KeyChange::BeginUpload { .. }) => continue,
            AclMark::Asked(seal) if seal_for(call, change.key()).await?? == seal => Some(seal),
            AclMark::Asked(_) => {
                return Err(KvError::denied("the ACL was meant for a deleted bucket: send the object again"));
            }
            AclMark::Restored(seal) => seal_for(call, change.key()).await?.ok().filter(|own| *own == seal),
            AclMark::Granted(_) => None,
        };
        let acl = seal.map(AclMark::Granted);
        // They were decoded above, and do not grow.
        *encoded =
            ObjectLabels::changed_in(encoded, &|labels| ObjectLabels { acl, ..labels }).unwrap_or_default();
    }
    Ok(())
}

/// Returns the labels of a version of `key` after an edit.
pub(super) async fn edited(
    call: &ClientCall,
    key: &[u8],
    labels: ObjectLabels,
    edit: LabelEdit,
) -> Result<ObjectLabels, KvError> {
    Ok(match edit {
        LabelEdit::Tags(tags) => ObjectLabels { tags, ..labels },
        LabelEdit::Private => ObjectLabels { acl: None, ..labels },
        LabelEdit::PublicRead => {
            ObjectLabels { acl: Some(AclMark::Granted(seal_for(call, key).await??)), ..labels }
        }
    })
}

/// Returns the seal for a new mark of this key, or the refusal by its settings.
async fn seal_for(call: &ClientCall, key: &[u8]) -> Result<Result<u64, KvError>, KvError> {
    // Fails on other nodes than the leader. Waits for the entries of earlier leaders, which may have changed the settings.
    call.raft.log_time().await?;
    let table = call.buckets.current(call).await?;
    Ok(match split_key(key) {
        Some((bucket, name)) if !name.is_empty() => table.seal_for_new_acl(bucket).map_err(KvError::denied),
        _ => Err(KvError::Invalid("only an object of a bucket can have an ACL".into())),
    })
}

/// Returns the turn for a write that edits the labels of versions, if they may have marks. Such an edit replaces all attributes,
/// without a condition. So new tags could bring back a mark that another request has just removed.
pub(super) async fn turn_for(call: &ClientCall, write: &AtomicWrite) -> Option<OwnedMutexGuard<()>> {
    for change in &write.changes {
        if matches!(change, KeyChange::EditVersion { edit: VersionEdit::Retag(_), .. })
            && let Some(turn) = turn_for_key(call, change.key()).await
        {
            return Some(turn);
        }
    }
    None
}

/// Returns the turn for a write that replaces or copies the labels of a version of `key`, if these may have a mark.
pub(super) async fn turn_for_key(call: &ClientCall, key: &[u8]) -> Option<OwnedMutexGuard<()>> {
    call.buckets.for_write(call).await.of_key(key)?.1.extras.seal?;
    Some(call.buckets.relabeling.clone().lock_owned().await)
}
