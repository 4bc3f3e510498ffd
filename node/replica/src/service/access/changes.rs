//! Adds and removes users, and replaces their tokens and rights.

use std::sync::Arc;

use kv_api::KvError;
use kv_api::kv::Revision;
use kv_api::limits::USERS_MAX;
use kv_api::system_keys::RecordKind;
use kv_api::users::record::{UserFlags, UserRecord, UserRights};
use kv_api::users::{OwnUser, Principal, SecretKey, TokenHash, UserChange, UserRole};

use super::current_users;
use super::expiry::check_new_expiry;
use crate::catalog::RecordChange;
use crate::service::call::ClientCall;
use crate::service::records::{commit, lead};
use crate::service::shared::Shared;
use crate::users::{StoredUsers, set_anonymous, too_many_users};

const LOG: &str = "kvnode::service::access::changes";

/// Checks the rights of a new or changed user.
fn check_record(name: &str, record: &UserRecord) -> Result<(), KvError> {
    let user = record.user(name);
    user.validate()?;
    if let Some(why) = record.rights().contradiction() {
        return Err(KvError::Invalid(why.into()));
    }
    if record.stored_token().is_some() {
        check_s3_user(&user)?;
    }
    Ok(())
}

fn check_s3_user(user: &Principal) -> Result<(), KvError> {
    if user.has_role(UserRole::Admin) {
        return Err(KvError::Invalid(
            "an S3 user cannot have the role admin, because data directories and backups contain its token: give it \
             the role write"
                .into(),
        ));
    }
    if user.name == SecretKey::ANONYMOUS {
        return Err(KvError::invalid(format!(
            "the access key {} means \"no user\": choose another name",
            user.name
        )));
    }
    Ok(())
}

/// Adds a user. With a secret, it is an S3 user: its token is stored, so that nodes can verify its signatures.
pub(in crate::service) async fn add_user(
    call: ClientCall,
    user: Principal,
    token: TokenHash,
    secret: Option<SecretKey>,
    flags: UserFlags,
) -> Result<(), KvError> {
    let rights = UserRights { grants: user.grants.clone(), expires_at: user.expires_at, flags };
    let record = match secret {
        Some(secret) => UserRecord::s3(secret, None, rights),
        None => UserRecord::native(token, rights),
    };
    check_record(&user.name, &record)?;
    check_new_expiry(&call, user.expires_at)?;
    if current_users(&call).await?.users.len() >= USERS_MAX {
        return Err(too_many_users());
    }
    let name = &user.name;
    if put_record(&call, name, &record, None).await? {
        return share_addition(&call).await;
    }
    repeat_addition(&call, &user, &record.token_hash()).await.unwrap_or_else(|| {
        Err(KvError::invalid(format!("there is already a user {name}: remove it, or choose another name")))
    })
}

/// Returns the result of an addition if an earlier attempt has made it, and its answer was lost. Changes nothing.
pub(super) async fn repeat_addition(
    shared: &Arc<Shared>,
    user: &Principal,
    token: &TokenHash,
) -> Option<Result<(), KvError>> {
    shared.raft.log_time().await.ok()?;
    current_users(shared).await.ok()?.with_token(token).filter(|found| **found == *user)?;
    Some(share_addition(shared).await)
}

async fn share_addition(shared: &Arc<Shared>) -> Result<(), KvError> {
    let Err(why) = shared.ranges.records().share(&RecordKind::USERS).await else { return Ok(()) };
    if current_users(shared).await?.users.len() == 1 {
        return Err(KvError::unknown(format!(
            "the first user is added, but {why}: such a group may stay open until it answers again"
        )));
    }
    // An error would lose the token.
    tracing::warn!(target: LOG, "{why}: such a group refuses the new user until it answers again");
    Ok(())
}

/// Gives a user a new token, and returns the user; `None` if there is none with this name.
pub(in crate::service) async fn rotate_user(
    call: ClientCall,
    name: &str,
    token: SecretKey,
) -> Result<Option<OwnUser>, KvError> {
    let Some((record, revision)) = find_record(&call, name).await? else { return Ok(None) };
    replace_record(&call, name, &record.rotated(token), revision, "the token").await.map(Some)
}

/// Gives a user other rights, and returns the user; `None` if there is none with this name.
pub(in crate::service) async fn change_user(
    call: ClientCall,
    name: &str,
    change: UserChange,
) -> Result<Option<OwnUser>, KvError> {
    let Some((record, revision)) = find_record(&call, name).await? else { return Ok(None) };
    check_new_expiry(&call, change.expires_at)?;
    let record = record.with_rights(record.rights().changed(change)?);
    check_record(name, &record)?;
    replace_record(&call, name, &record, revision, "the set of rights").await.map(Some)
}

/// Returns the newest record of a user, and its revision.
async fn find_record(call: &ClientCall, name: &str) -> Result<Option<(UserRecord, Revision)>, KvError> {
    let users = newest_users(call).await?;
    Ok(users.record(name).zip(users.revision(name)))
}

/// Returns the users before a change. Fails on other nodes than the leader of the first group.
pub(super) async fn newest_users(call: &ClientCall) -> Result<StoredUsers, KvError> {
    lead(call, &RecordKind::USERS).await?;
    call.read_store(StoredUsers::read).await
}

/// Replaces the record with this revision in all groups. `part`: what differs, for a message.
async fn replace_record(
    call: &ClientCall,
    name: &str,
    record: &UserRecord,
    revision: Revision,
    part: &str,
) -> Result<OwnUser, KvError> {
    // Without the condition, the put could revive a user that was removed meanwhile.
    if !put_record(call, name, record, Some(revision)).await? {
        return Err(KvError::Busy { retry_after_ms: 1 });
    }
    call.ranges.records().share(&RecordKind::USERS).await.map_err(|why| {
        KvError::unknown(format!(
            "{part} is replaced, but {why}: such a group keeps the old one until it answers again"
        ))
    })?;
    Ok(OwnUser { user: record.user(name), has_secret_key: record.stored_token().is_some() })
}

/// Returns false unless the record has this revision; `None`: unless it is new.
async fn put_record(
    call: &ClientCall,
    name: &str,
    record: &UserRecord,
    revision: Option<Revision>,
) -> Result<bool, KvError> {
    let mut change = RecordChange::of(&RecordKind::USERS);
    change.require(name, revision);
    change.put(name, record.encode());
    change.include(newest_users(call).await?.is_open_without_users().then(|| set_anonymous(None)));
    // Otherwise the order of the names would decide whose rights the token has, and its removal would revoke nothing.
    let token = record.token_hash();
    if current_users(call).await?.with_token(&token).is_some_and(|owner| owner.name != name)
        || call.access.rules.secrets.is_admin_token(&token)
    {
        return Err(KvError::Invalid("another user has this token: make a new, random one".into()));
    }
    change.try_commit(&call.raft).await
}

/// Removes a user. Returns false if there is none with this name.
pub(in crate::service) async fn remove_user(call: ClientCall, name: &str) -> Result<bool, KvError> {
    let users = newest_users(&call).await?;
    if !users.names().any(|known| known == name) {
        return Ok(false);
    }
    let mut change = RecordChange::of(&RecordKind::USERS);
    change.delete(name);
    change.include(users.is_open_without_users().then(|| set_anonymous(None)));
    commit(&call, change, "the user is removed").await.map(|()| true)
}
