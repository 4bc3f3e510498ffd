//! Users and their rights. [`Guard`] checks each client request; requests between nodes are checked in
//! `raft::admission` instead.

mod anonymous;
mod changes;
mod expiry;
mod guard;
mod history;
mod public;
mod rights;
mod stopping;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::future::BoxFuture;
use kv_api::KvError;
use kv_api::audit::{AuditLog, Auditor};
use kv_api::cause::texts;
use kv_api::host::S3User;
use kv_api::system_keys::RecordKind;
use kv_api::users::record::{UserFlags, UserRecord};
use kv_api::users::{ListedUser, Principal, StoreAccess, Token, TokenHash, UserRole};
use kv_lsm::{Store, StoreError};
use tokio::time::{sleep, timeout};

use anonymous::AnonymousCallers;
pub(super) use anonymous::{
    access_metrics, anonymous_role, end_hold, hold_notice, is_anonymous, is_on_hold, set_role, store_access,
};
pub use anonymous::{log_access, requires_tokens};
pub(super) use changes::{add_user, change_user, remove_user, rotate_user};
use expiry::has_expired;
pub(super) use expiry::{expiry_metrics, expiry_notices};
pub(super) use guard::Guard;
pub(super) use history::{
    asks_for_bypass, check_history_rights, check_may_destroy, check_retention_settings,
    explain_refused_bypass, may_bypass_governance, refuse_objects_only,
};
pub(super) use public::{find_for_public, is_public};

use super::call::ClientCall;
use super::records::RecordCache;
use super::shared::Shared;
use crate::users::{AccessRules, StoredUsers, TokenRule};

const LOG: &str = "kvnode::service::access";

/// The holder of `node-admin.token`. No user can have this name, because of its blank.
static NODE_ADMIN: LazyLock<Arc<Principal>> =
    LazyLock::new(|| Principal::new("node admin").grant_all(UserRole::Admin).into());

/// Maximum time for the look-up of an access key. An unknown one waits for a leader.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(10);
/// Time between two attempts to reach the leader for such a look-up.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum time for which metrics and notes wait for the users. They matter most while the disk hangs.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(500);

fn as_s3_user(user: &Arc<Principal>, record: &UserRecord) -> Option<S3User> {
    let token = record.stored_token()?.token().reveal();
    let secret_key = record.password().map_or(&*token, |password| password.reveal()).into();
    Some(S3User { user: user.clone(), secret_key, token, is_objects_only: record.flags().is_objects_only })
}

/// All users as of one time.
#[derive(Debug)]
struct Users {
    access: StoreAccess,
    users: Vec<(TokenHash, Arc<Principal>)>,
    /// Those of them who may sign S3 requests, by name.
    with_secret: BTreeMap<String, Arc<S3User>>,
    /// Flags of each user, by name.
    flags: BTreeMap<String, UserFlags>,
}

impl Users {
    fn read(store: &Arc<Store>, rule: TokenRule) -> Result<Self, StoreError> {
        let stored = StoredUsers::read(store)?;
        let (users, with_secret, flags) = Default::default();
        let mut known = Self { access: stored.access(rule), users, with_secret, flags };
        for name in stored.names() {
            let Some(record) = stored.record(name) else {
                tracing::warn!(
                    target: LOG,
                    "a user was ignored, because a newer version of kvnode has written it: {}",
                    name.escape_default()
                );
                continue;
            };
            let user = Arc::new(record.user(name));
            known.with_secret.extend(as_s3_user(&user, &record).map(|signer| (name.into(), signer.into())));
            known.flags.insert(name.into(), record.flags());
            known.users.push((record.token_hash(), user));
        }
        Ok(known)
    }

    fn check_hold(&self) -> Result<(), KvError> {
        if self.access.is_on_hold { Err(texts::on_hold()) } else { Ok(()) }
    }

    /// Returns the user with this token. Compares all tokens, so that the duration reveals nothing about
    /// them.
    fn with_token(&self, wanted: &TokenHash) -> Option<Arc<Principal>> {
        self.users
            .iter()
            .fold(None, |found, (token, user)| if token == wanted { Some(user.clone()) } else { found })
    }
}

/// Users that this node has read most recently, and its rules.
#[derive(Debug)]
pub(super) struct Access {
    rules: AccessRules,
    anonymous: AnonymousCallers,
    users: RecordCache<Users>,
    audit_log: Arc<AuditLog>,
}

impl Access {
    pub(super) fn new(rules: AccessRules) -> Self {
        let rule = rules.tokens;
        let users = RecordCache::new(&RecordKind::USERS, move |store| Users::read(store, rule));
        Self { rules, anonymous: AnonymousCallers::default(), users, audit_log: Arc::default() }
    }

    pub(super) fn rules(&self) -> &AccessRules {
        &self.rules
    }

    pub(super) fn audit_log(&self) -> &Arc<AuditLog> {
        &self.audit_log
    }

    /// Returns the auditor of a client. Without an address, it is the gateway of this node.
    pub(super) fn auditor(&self, address: Option<Arc<str>>, user: Option<Arc<Principal>>) -> Auditor {
        Auditor::new(self.audit_log.clone(), address.unwrap_or_else(|| "http".into()), user)
    }
}

/// Returns the users that this node has applied.
async fn current_users(shared: &Arc<Shared>) -> Result<Arc<Users>, KvError> {
    shared.access.users.current(shared).await
}

/// Returns the user with this access key of S3.
pub(crate) async fn s3_user(shared: &Arc<Shared>, name: &str) -> Result<Option<Arc<S3User>>, KvError> {
    let mut last_error = None;
    let lookup = async {
        if let Some(found) = known_s3_user(shared, name).await? {
            return Ok(Some(found));
        }
        // The user may be so new that this node does not know it yet. No client repeats this step during an election.
        let barrier = async {
            while let Err(error) = shared.raft.read_barrier().await {
                last_error = Some(error);
                sleep(LOOKUP_INTERVAL).await;
            }
        };
        Box::pin(shared.raft.core().catch_up().unless_behind(barrier)).await?;
        known_s3_user(shared, name).await
    };
    let found = timeout(LOOKUP_TIME_MAX, lookup).await;
    found.map_err(|_| {
        last_error.unwrap_or_else(|| KvError::Unavailable("the users were not read in time".into()))
    })?
}

/// Returns the user with this token, as far as this node knows.
pub(super) async fn known_user(shared: &Arc<Shared>, token: &Token) -> Option<Arc<Principal>> {
    let token = token.hash();
    if shared.access.rules.secrets.is_admin_token(&token) {
        return Some(NODE_ADMIN.clone());
    }
    let users = current_users(shared).await.ok()?;
    users.with_token(&token).filter(|user| !users.access.is_on_hold && !has_expired(shared, user))
}

/// Returns true if this node knows the user as objects-only.
pub(super) async fn is_objects_only(shared: &Arc<Shared>, name: &str) -> bool {
    let users = current_users(shared).await;
    users.is_ok_and(|users| users.flags.get(name).is_some_and(|flags| flags.is_objects_only))
}

/// Returns true if a scraper of metrics may learn the names of all buckets and feeds. Also reads the users, which the
/// metrics count.
#[inline(never)]
pub fn may_see_names(shared: &Arc<Shared>, token: Option<Token>) -> BoxFuture<'_, bool> {
    Box::pin(async move {
        let decision = async {
            _ = current_users(shared).await;
            match &token {
                _ if !requires_tokens(shared).await => true,
                Some(token) => known_user(shared, token).await.is_some_and(|user| user.covers(b"")),
                None => false,
            }
        };
        timeout(LOOKUP_PATIENCE, decision).await.unwrap_or(false)
    })
}

/// Returns the S3 user with this name, as far as this node knows.
pub(super) async fn known_s3_user(shared: &Arc<Shared>, name: &str) -> Result<Option<Arc<S3User>>, KvError> {
    let users = current_users(shared).await?;
    users.check_hold()?;
    Ok(users.with_secret.get(name).filter(|found| !has_expired(shared, &found.user)).cloned())
}

/// Returns the user of a call.
pub(super) async fn own_user(call: &ClientCall) -> Result<Option<kv_api::users::OwnUser>, KvError> {
    let Some(user) = call.named_user().cloned() else { return Ok(None) };
    let has_secret_key = current_users(call).await?.with_secret.contains_key(&user.name);
    Ok(Some(kv_api::users::OwnUser { user, has_secret_key }))
}

/// Returns true if the caller may read each key that this user may.
pub(super) fn is_within(user: &Principal, call: &ClientCall) -> bool {
    user.grants.iter().all(|grant| call.covers(grant.start()))
}

/// Returns all users.
pub(super) async fn list_users(shared: &Arc<Shared>) -> Result<Vec<ListedUser>, KvError> {
    shared.raft.read_barrier().await?;
    let known = current_users(shared).await?;
    let listed = |user: &Principal| {
        let flags = known.flags.get(&user.name).copied().unwrap_or_default();
        ListedUser {
            user: user.clone(),
            bypass_governance: flags.bypasses_governance,
            objects_only: flags.is_objects_only,
        }
    };
    Ok(known.users.iter().map(|(_, user)| listed(user)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_leads_to_its_user_only() {
        let token = |number| Token::new([number; 32]).hash();
        let ann = Arc::new(Principal::new("ann").grant_all(UserRole::Read));
        let ben = Arc::new(Principal::new("ben").grant(UserRole::Admin, "a/"));
        let users = Users {
            access: StoreAccess::new(None, false),
            flags: BTreeMap::new(),
            with_secret: Default::default(),
            users: vec![(token(1), ann.clone()), (token(2), ben.clone())],
        };
        assert_eq!([1, 2, 3].map(|number| users.with_token(&token(number))), [Some(ann), Some(ben), None]);
    }
}
