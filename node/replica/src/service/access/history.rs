//! The rights that protect the history of objects, for all APIs: objects-only users, pinned versioning, the bypass of
//! governance, and the limit of retentions. They depend on the content of a request, so the leader checks them in its handler.
//!
//! Under a keep rule, the engine turns each put, touch, addition and delete into a new version, and refuses a time to live. So
//! only the edit of a version, or a change of the settings, can destroy one. The exceptions are the marker of the bucket, and
//! keys that are too long: they keep no versions.

use std::collections::BTreeSet;

use kv_api::buckets::{BucketSettings, prefix_of, split_key};
use kv_api::cause::texts;
use kv_api::names::shell_word;
use kv_api::once::{AtomicWrite, KeyChange};
use kv_api::users::record::UserFlags;
use kv_api::versions::{ObjectRetention, VersionEdit};
use kv_api::{Cause, KvError};
use kv_lsm::keeping::{KEPT_KEY_BYTES_MAX, KeepRules};

use super::current_users;
use crate::service::call::ClientCall;

/// Returns the flags that the caller has now.
async fn flags_of(call: &ClientCall) -> Result<UserFlags, KvError> {
    if call.is_admin() {
        return Ok(UserFlags::BYPASSING);
    }
    if call.named_user().is_none() {
        return Ok(UserFlags::default());
    }
    // The user may have been removed since the guard has admitted the request. That must not lift its limit.
    current_users(call).await?.flags.get(call.user_name()).copied().ok_or_else(texts::unknown_token)
}

/// Returns true if a retention of the mode governance yields to the caller.
pub(in crate::service) async fn may_bypass_governance(call: &ClientCall) -> Result<bool, KvError> {
    Ok(flags_of(call).await?.bypasses_governance)
}

/// Fails if the caller is an objects-only user.
pub(in crate::service) async fn refuse_objects_only(call: &ClientCall, action: &str) -> Result<(), KvError> {
    if flags_of(call).await?.is_objects_only {
        Err(texts::objects_only(call.user_name(), action))
    } else {
        Ok(())
    }
}

/// Fails unless the caller may destroy versions of this key. The right to bypass governance includes that.
pub(in crate::service) async fn check_may_destroy(
    call: &ClientCall,
    key: &[u8],
    action: &str,
) -> Result<(), KvError> {
    refuse_objects_only(call, action).await?;
    let Some((bucket, _)) = split_key(key) else { return Ok(()) };
    // The keep rule decides that there is something to protect, so lost settings leave it pinned.
    let keeps_versions = KeepRules::of(&call.store).by_prefix().contains_key(&prefix_of(bucket));
    if !keeps_versions || may_bypass_governance(call).await? {
        return Ok(());
    }
    let table = call.buckets.current(call).await?;
    if table.of_key(key).is_some_and(|(_, settings)| settings.extras.unpinned.versioning) {
        return Ok(());
    }
    Err(texts::pinned(call.user_name(), bucket, action))
}

/// Refuses a write that destroys a version, or locks one for too long, without the right to do so.
pub(in crate::service) async fn check_history_rights(
    call: &ClientCall,
    write: &AtomicWrite,
) -> Result<(), KvError> {
    let needs_check = |change: &KeyChange| {
        change.concerns_versions() || leaves_no_version(change) || is_marker(change.key())
    };
    if call.is_admin() || !write.changes.iter().any(needs_check) {
        return Ok(());
    }
    // In a box, because it is rare, and each write would copy its state.
    Box::pin(async {
        // Fails on other nodes than the leader. Waits for the entries of earlier leaders, which may have changed the rights.
        call.raft.log_time().await?;
        let rules = KeepRules::of(&call.store);
        for change in &write.changes {
            let is_lost = leaves_no_version(change) && rules.rule_of(change.key()).is_some();
            let action = is_lost.then_some("delete a key that is too long to keep versions");
            if let Some(action) = destructive_edit(change).or(action) {
                check_may_destroy(call, change.key(), action).await?;
            }
        }
        check_markers(call, write, &rules).await?;
        check_retentions(call, write).await
    })
    .await
}

/// Returns true for the delete of a key from before its keep rule that fits under no hidden key.
fn leaves_no_version(change: &KeyChange) -> bool {
    matches!(change, KeyChange::Delete { key } if key.len() > KEPT_KEY_BYTES_MAX)
}

fn is_marker(key: &[u8]) -> bool {
    key.ends_with(b"/") && split_key(key).is_some_and(|(_, name)| name.is_empty())
}

/// Protects a value that a native client has stored in the marker of a bucket with versioning. An empty marker may change:
/// tools write it, the delete of a prefix includes it, and the settings keep its bucket in existence.
async fn check_markers(call: &ClientCall, write: &AtomicWrite, rules: &KeepRules) -> Result<(), KvError> {
    let keys = write.changes.iter().map(KeyChange::key);
    for key in BTreeSet::from_iter(keys.filter(|key| rules.by_prefix().contains_key(*key)).cloned()) {
        let wanted = key.clone();
        let marker = call.read_store(move |store| store.find(&wanted)).await?;
        if marker.is_some_and(|item| item.slot.value_bytes() > 0) {
            check_may_destroy(call, &key, "change the value of the key BUCKET/, which keeps no versions")
                .await?;
        }
    }
    Ok(())
}

/// Returns the action for a message if the change removes a version or its protection.
fn destructive_edit(change: &KeyChange) -> Option<&'static str> {
    let KeyChange::EditVersion { edit, .. } = change else { return None };
    match edit {
        VersionEdit::Remove { .. } | VersionEdit::Expire | VersionEdit::Discard => Some("remove a version"),
        VersionEdit::Hold(false) => Some("lift a legal hold"),
        // Without a bypass, the engine only lengthens a retention. New tags are checked once their version has been read.
        VersionEdit::Hold(true) | VersionEdit::Retain { .. } | VersionEdit::Retag(_) => None,
    }
}

fn retention_of(change: &KeyChange) -> Option<ObjectRetention> {
    match change {
        KeyChange::EditVersion { edit: VersionEdit::Retain { retention, .. }, .. } => *retention,
        KeyChange::Stamp { terms, .. } => terms.lock().retention,
        _ => None,
    }
}

async fn check_retentions(call: &ClientCall, write: &AtomicWrite) -> Result<(), KvError> {
    let table = call.buckets.current(call).await?;
    let now = call.store.unix_ms() / 1000;
    for change in &write.changes {
        if let Some(retention) = retention_of(change)
            && let Some((bucket, settings)) = table.of_key(change.key())
            && let Some(limit) = settings.retention_limit(retention.mode)
            && !limit.allows(retention.until, now)
        {
            return Err(KvError::denied(format!(
                "user {} needs the role admin to set a retention of more than {limit} in the bucket {bucket}: choose an \
                 earlier date, or see `kvadmin bucket set {word} --retention-max TIME`",
                call.user_name(),
                word = shell_word(bucket)
            )));
        }
    }
    Ok(())
}

/// Refuses a change of settings that would evade the limit of retentions.
pub(in crate::service) fn check_retention_settings(
    call: &ClientCall,
    before: &BucketSettings,
    after: &BucketSettings,
) -> Result<(), KvError> {
    // This also keeps a user from dropping the limit by deleting its bucket.
    if after.retention_max != before.retention_max && !call.is_admin() {
        return Err(KvError::denied(format!(
            "user {} needs the role admin to set or remove the limit of retentions",
            call.user_name()
        )));
    }
    let default_of = |settings: &BucketSettings| settings.versioning?.default_retention;
    // An administrator may have set a default above the limit of writers, which must not stop their other edits.
    let new_default =
        default_of(after).filter(|_| !call.is_admin() && default_of(after) != default_of(before));
    let limit = new_default.and_then(|default| after.retention_limit(default.mode)).or(after.retention_max);
    match limit.and_then(|limit| after.default_retention_above(limit)) {
        None => Ok(()),
        Some(why) if call.is_admin() => Err(KvError::invalid(why)),
        Some(why) => Err(KvError::denied(why)),
    }
}

/// Returns true if a write asks to bypass governance.
pub(in crate::service) fn asks_for_bypass(write: &AtomicWrite) -> bool {
    write.changes.iter().any(|change| {
        matches!(
            change,
            KeyChange::EditVersion {
                edit: VersionEdit::Remove { bypasses_governance: true }
                    | VersionEdit::Retain { bypasses_governance: true, .. },
                ..
            }
        )
    })
}

/// Names the missing right in the error of such a write. It cannot be refused earlier: tools also ask for versions without a lock.
pub(in crate::service) async fn explain_refused_bypass(call: &ClientCall, error: KvError) -> KvError {
    if error.cause() == Some(Cause::VersionLocked) && may_bypass_governance(call).await == Ok(false) {
        texts::bypass_refused(call.user_name())
    } else {
        error
    }
}
