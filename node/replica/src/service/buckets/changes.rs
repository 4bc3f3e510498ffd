//! Lists and changes settings, on the leader of the first group.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::audit::AuditTopic;
use kv_api::buckets::{
    BucketEdit, BucketSettings, ListedBucket, PublicAccessBlock, PublicGrant, PublicPolicy, check_name,
};
use kv_api::cause::texts;
use kv_api::host::BucketLookup as _;
use kv_api::limits::FRAME_BYTES_EXTRA;
use kv_api::names::shell_word;
use kv_api::system_keys::RecordKind;
use kv_api::transport::run_to_end;

use super::table::PUBLIC_IS_OFF;
use super::{BucketTable, closing};
use crate::service::access::{check_retention_settings, refuse_objects_only};
use crate::service::call::ClientCall;
use crate::service::records::lead;

/// Maximum number of buckets with settings, and maximum length of all settings. One message has them all.
const BUCKETS_MAX: usize = 1_000;
const ALL_BYTES_MAX: usize = 4 << 20;

/// Returns the newest settings, if this node leads the first group.
async fn leading(call: &ClientCall) -> Result<Arc<BucketTable>, KvError> {
    lead(call, &RecordKind::BUCKETS).await?;
    call.buckets.current(call).await
}

pub(in crate::service) async fn list(
    call: &ClientCall,
    name: Option<String>,
) -> Result<Vec<ListedBucket>, KvError> {
    let table = leading(call).await?;
    let records = table.stored().settings();
    let wanted = records.filter(|(bucket, _)| name.as_ref().is_none_or(|name| name == *bucket));
    let extras = BTreeMap::from_iter(table.stored().extras());
    let extras_of = |bucket: &str| extras.get(bucket).copied();
    let bytes_of = |(bucket, record): (&String, &Bytes)| {
        bucket.len() + record.len() + extras_of(bucket).map_or(0, Bytes::len)
    };
    let bytes: usize = wanted.clone().map(bytes_of).sum();
    call.memory.reserve(bytes as u64 + FRAME_BYTES_EXTRA).await;
    let has_quota = |name: &&str| table.get(name).is_some_and(|settings| settings.quota_bytes.is_some());
    let limited = wanted.clone().map(|(name, _)| name.as_str()).filter(has_quota).collect();
    call.buckets.quotas.refresh(call, limited).await;
    let listed = |(name, settings): (&String, &Bytes)| ListedBucket {
        name: name.clone(),
        settings: settings.clone(),
        retention_max: table.get(name).and_then(|settings| settings.retention_max),
        extras: extras_of(name).cloned(),
        used_bytes: call.buckets.quotas.used_bytes(name),
    };
    Ok(wanted.map(listed).collect())
}

pub(in crate::service) async fn prepare(call: &ClientCall) -> Result<(), KvError> {
    let _changing = call.buckets.changing.lock().await;
    prepared(call, leading(call).await?).await.map(drop)
}

/// The caller holds `Buckets::changing`.
async fn prepared(call: &ClientCall, table: Arc<BucketTable>) -> Result<Arc<BucketTable>, KvError> {
    if table.is_prepared() {
        return Ok(table);
    }
    call.ranges.buckets().prepare().await.map_err(|error| match error {
        // No setting has changed.
        KvError::Unknown(why) => KvError::Unavailable(why),
        other => other,
    })?;
    call.buckets.current(call).await
}

pub(in crate::service) async fn change(
    call: ClientCall,
    name: String,
    edit: BucketEdit,
) -> Result<(), KvError> {
    check_name(&name)?;
    edit.check()?;
    // A change that has begun must reach the audit log, also if its caller leaves.
    run_to_end(async move {
        let line = call.auditor().begin(AuditTopic::Setting, &edit).of_bucket(&name);
        let stored = store(&call, &name, edit).await;
        if matches!(stored, Ok(()) | Err(KvError::Unknown(_))) {
            line.end_with(stored.as_ref().err());
        } else {
            line.cancel();
        }
        stored?;
        call.ranges.records().share(&RecordKind::BUCKETS).await.map_err(|why| {
            KvError::unknown(format!(
                "the setting is stored, but {why}: such a group keeps the old one until it answers again"
            ))
        })
    })
    .await
}

async fn store(call: &ClientCall, name: &str, edit: BucketEdit) -> Result<(), KvError> {
    let _changing = call.buckets.changing.lock().await;
    let table = leading(call).await?;
    refuse_objects_only(call, "change the settings of a bucket").await?;
    let before = table.get(name).cloned().unwrap_or_default();
    if edit.unpins() && !call.is_admin() {
        return Err(KvError::denied(format!(
            "user {} needs the role admin to unpin a bucket",
            call.user_name()
        )));
    }
    let mut after = edit.apply(name, &before, call.store.unix_ms() / 1000)?;
    if !call.is_admin() {
        after = after
            .edited_by_writer(&before)
            .map_err(|action| texts::pinned(call.user_name(), name, action))?;
    }
    check_opening(call, name, &before, &after)?;
    // This also keeps a user from dropping a quota by deleting its bucket.
    if (after.quota_bytes, after.is_paused) != (before.quota_bytes, before.is_paused) && !call.is_admin() {
        return Err(KvError::denied(format!(
            "user {} needs the role admin to set or remove a quota or a pause",
            call.user_name()
        )));
    }
    check_retention_settings(call, &before, &after)?;
    // Lost settings are written even if they stay as the keep rule has them, so that `cluster health` no longer names them.
    if after == before && !table.stored().lost().contains(name) {
        return Ok(());
    }
    if before.versioning.is_some() && after.versioning.is_none() {
        return Box::pin(closing::delete(call, &table, name)).await;
    }
    if after.extras.allows_acls() {
        after.extras.seal.get_or_insert_with(rand::random);
    }
    check_total(&table, name, &after)?;
    let table = prepared(call, table).await?;
    call.ranges.buckets().change(table.stored(), name, &after).await?;
    // So that the next put on this leader meets a new quota. Otherwise a job reads the settings within a second.
    _ = call.buckets.current(call).await;
    Ok(())
}

/// Refuses a change that opens more than the node, or the block of public access, allows. One that only closes always passes.
fn check_opening(
    call: &ClientCall,
    name: &str,
    before: &BucketSettings,
    after: &BucketSettings,
) -> Result<(), KvError> {
    let [old_grants, new_grants] =
        [before, after].map(|it| it.policy.as_ref().map_or(&[][..], PublicPolicy::grants));
    let has_new_grant = new_grants.iter().any(|grant| !old_grants.contains(grant));
    let has_new_acls = after.extras.allows_acls() && !before.extras.allows_acls();
    let has_new_list = after.extras.is_listable && !before.extras.is_listable;
    if !call.buckets.options.allows_public && (has_new_grant || has_new_acls || has_new_list) {
        return Err(KvError::denied(PUBLIC_IS_OFF));
    }
    if has_new_list && after.extras.blocked().block_public_acls {
        return Err(KvError::denied(PublicAccessBlock::refusal(name, "a public ACL")));
    }
    if has_new_grant && after.extras.blocked().block_public_policy {
        return Err(KvError::denied(PublicAccessBlock::refusal(name, "a public policy")));
    }
    // Tools read the policy, edit it and put it back. It is then no ACL any more, so the ignored grants would take effect.
    let has_acl = |settings: &BucketSettings| settings.policy.as_ref().is_some_and(PublicPolicy::is_acl);
    let keeps_grant =
        new_grants.iter().any(|grant| *grant != PublicGrant::Locate && old_grants.contains(grant));
    if after.extras.blocked().ignore_public_acls && has_acl(before) && !has_acl(after) && keeps_grant {
        return Err(KvError::denied(format!(
            "this policy would open all of the bucket {name}, because it repeats the ACL public-read that IgnorePublicAcls \
             suspends: first remove that with `kvadmin bucket set {word} --private '*'`",
            word = shell_word(name)
        )));
    }
    Ok(())
}

fn check_total(table: &BucketTable, name: &str, settings: &BucketSettings) -> Result<(), KvError> {
    let record = (*settings != BucketSettings::default()).then(|| settings.encode());
    let others = table.stored().settings().filter(|(other, _)| *other != name);
    let lengths: Vec<usize> = others.map(|(_, record)| record).chain(&record).map(Bytes::len).collect();
    let other_extras = table.stored().extras().filter(|(other, _)| *other != name);
    let extra_bytes: usize =
        other_extras.map(|(_, record)| record).chain(&settings.extras.encode()).map(Bytes::len).sum();
    if lengths.len() > BUCKETS_MAX || lengths.iter().sum::<usize>() + extra_bytes > ALL_BYTES_MAX {
        return Err(KvError::invalid(format!(
            "{BUCKETS_MAX} buckets may have settings, with {ALL_BYTES_MAX} bytes in all: remove some; `kvadmin bucket \
             list` shows them"
        )));
    }
    Ok(())
}

/// Completes the settings after a repair, and opens the buckets whose deletion was cut, for example by a crash. Does nothing
/// during a change.
pub(super) async fn mend(call: &ClientCall) -> Result<(), KvError> {
    let Ok(_changing) = call.buckets.changing.try_lock() else { return Ok(()) };
    Box::pin(call.ranges.buckets().mend(call.buckets.recent().stored())).await?;
    if call.raft.is_leader() && closing::first_closed(&call.buckets.recent()).is_some() {
        leading(call).await?;
        closing::open_all(call).await?;
    }
    Ok(())
}
