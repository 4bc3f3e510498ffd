//! Users and their rights. [`Guard`] checks each client request; requests between nodes are checked in
//! `raft::admission` instead.
//!
//! Each user is a key below [`USER_PREFIX`], so users are replicated like all data. `docs/dev/format/objects.md`
//! describes the bytes.

mod guard;
mod public;
mod rights;
mod stopping;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::cause::texts;
use kv_api::kv::{Check, Expect, WriteOp, WriteReply, WriteRequest};
use kv_api::ranges::KeySpan;
use kv_api::users::{SecretKey, TokenHash, User, UserRole};
use kv_lsm::{ScanRange, Store, StoreError};
use kv_vlog::USER_PREFIX;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

pub(super) use guard::Guard;
pub(super) use public::is_public;

use super::call::ClientCall;
use super::shared::Shared;
use super::writing::write;
use crate::raft::features::ATTRIBUTES;

/// Maximum number of users.
pub(crate) const USERS_MAX: usize = 1000;

/// How to add the first user to a cluster whose nodes require tokens. All nodes are restarted, because the
/// client sends the new user to the leader, which may be any of them.
const FIRST_USER: &str = "restart all nodes without `require_tokens`, create an administrator \
     with `kvadmin user add`, and restart them with the setting again; with TLS, `kvadmin` can use the \
     certificate of a node instead (docs/security.md)";

/// Time between two attempts to learn whether there are users.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum time for the look-up of an access key. An unknown one waits for a leader.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(10);
/// Time between two attempts to reach the leader for such a look-up.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(100);

/// User as the store contains it, without the name, which is in the key. Each variant is a version of the
/// format.
#[derive(Debug, Serialize, Deserialize)]
enum UserRecord {
    V1 {
        token: TokenHash,
        role: UserRole,
        prefixes: Vec<Bytes>,
    },
    V2 {
        secret: SecretKey,
        role: UserRole,
        prefixes: Vec<Bytes>,
    },
    /// A user who may bypass governance.
    V3 {
        token: TokenHash,
        secret: Option<SecretKey>,
        role: UserRole,
        prefixes: Vec<Bytes>,
    },
}

/// All users as of one time.
#[derive(Debug)]
struct Users {
    users: Vec<(TokenHash, Arc<User>)>,
    /// Those of them who may sign S3 requests, by name.
    with_secret: BTreeMap<String, (Arc<User>, SecretKey)>,
    /// Names of those who may bypass governance.
    bypassing: BTreeSet<String>,
    /// [`RaftNode::system_changes`](crate::raft::RaftNode::system_changes) before the users were read.
    changes: u64,
}

impl Users {
    fn read(store: &Arc<Store>, changes: u64) -> Result<Self, StoreError> {
        let (mut users, mut with_secret) = (Vec::new(), BTreeMap::new());
        let mut bypassing = BTreeSet::new();
        for item in store.snapshot().scan(ScanRange::prefix(USER_PREFIX))? {
            let item = item?;
            let value = store.read(&item, None)?.value;
            let name = item.key.strip_prefix(USER_PREFIX).unwrap_or_default();
            match (postcard::from_bytes::<UserRecord>(&value), std::str::from_utf8(name)) {
                (Ok(UserRecord::V1 { token, role, prefixes }), Ok(name)) => {
                    users.push((token, Arc::new(User { name: name.into(), role, prefixes })));
                }
                (Ok(UserRecord::V2 { secret, role, prefixes }), Ok(name)) => {
                    let user = Arc::new(User { name: name.into(), role, prefixes });
                    users.push((secret.token().hash(), user.clone()));
                    with_secret.insert(name.into(), (user, secret));
                }
                (Ok(UserRecord::V3 { token, secret, role, prefixes }), Ok(name)) => {
                    let user = Arc::new(User { name: name.into(), role, prefixes });
                    users.push((token, user.clone()));
                    with_secret.extend(secret.map(|secret| (name.into(), (user, secret))));
                    bypassing.insert(name.into());
                }
                _ => tracing::warn!(
                    "a user was ignored, because a newer version of kvnode has written it: {}",
                    name.escape_ascii()
                ),
            }
        }
        Ok(Self { users, with_secret, bypassing, changes })
    }

    /// Returns the user with this token. Compares all tokens, so that the duration reveals nothing about
    /// them.
    fn with_token(&self, wanted: &TokenHash) -> Option<Arc<User>> {
        self.users
            .iter()
            .fold(None, |found, (token, user)| if token == wanted { Some(user.clone()) } else { found })
    }
}

/// Users that this node has read most recently, and the setting `require_tokens`.
#[derive(Debug, Default)]
pub(super) struct Access {
    /// True if requests without a token are refused.
    require_tokens: bool,
    /// Number of requests without a token.
    requests_without_token: AtomicU64,
    /// `None` before the first read.
    users: Mutex<Option<Arc<Users>>>,
    /// Held while the users are read.
    reading: tokio::sync::Mutex<()>,
}

impl Access {
    pub(super) fn new(require_tokens: bool) -> Self {
        Self { require_tokens, ..Self::default() }
    }

    pub(super) fn requires_tokens(&self) -> bool {
        self.require_tokens
    }

    pub(super) fn requests_without_token(&self) -> u64 {
        self.requests_without_token.load(Ordering::Relaxed)
    }
}

/// Logs a warning if this node requires tokens, and the cluster has no users.
pub(crate) async fn warn_without_users(shared: &Arc<Shared>) {
    if !shared.requires_tokens() {
        return;
    }
    // Until a read barrier succeeds, this node may not have received the users yet.
    while shared.raft.read_barrier().await.is_err() {
        sleep(RETRY_INTERVAL).await;
    }
    if has_no_users(shared).await {
        tracing::warn!(
            "this node requires tokens, but there are no users, so nobody can use it: {FIRST_USER}"
        );
    }
}

/// Returns true if this node knows no users.
async fn has_no_users(shared: &Arc<Shared>) -> bool {
    current_users(shared).await.is_ok_and(|known| known.users.is_empty())
}

/// Returns false for a count of system changes that was read during one. The store may then show newer users than any
/// that were read before.
pub(super) fn is_settled(changes: u64) -> bool {
    changes.is_multiple_of(2)
}

/// Returns the users that this node knows. Reads them again only after a change.
async fn current_users(shared: &Arc<Shared>) -> Result<Arc<Users>, KvError> {
    let access = &shared.access;
    let changes = shared.raft.system_changes();
    let cached =
        || access.users.lock().clone().filter(|users| users.changes >= changes && is_settled(changes));
    if let Some(users) = cached() {
        return Ok(users);
    }
    // One request reads the users, and all others wait for it.
    let _reading = access.reading.lock().await;
    if let Some(users) = cached() {
        return Ok(users);
    }
    let call = ClientCall::without_request(shared.clone());
    let users = Arc::new(call.read_store(move |store| Users::read(store, changes)).await?);
    *access.users.lock() = Some(users.clone());
    Ok(users)
}

fn key_of(name: &str) -> Bytes {
    [USER_PREFIX, name.as_bytes()].concat().into()
}

/// Returns the user with this access key of S3, and the secret key.
pub(crate) async fn s3_user(
    shared: &Arc<Shared>,
    name: &str,
) -> Result<Option<(Arc<User>, SecretKey)>, KvError> {
    let mut last_error = None;
    let lookup = async {
        if let Some(found) = current_users(shared).await?.with_secret.get(name) {
            return Ok(Some(found.clone()));
        }
        // The user may be so new that this node does not know it yet. No client repeats this step during an election.
        while let Err(error) = shared.raft.read_barrier().await {
            last_error = Some(error);
            sleep(LOOKUP_INTERVAL).await;
        }
        Ok(current_users(shared).await?.with_secret.get(name).cloned())
    };
    let found = timeout(LOOKUP_TIME_MAX, lookup).await;
    found.map_err(|_| {
        last_error.unwrap_or_else(|| KvError::Unavailable("the users were not read in time".into()))
    })?
}

/// Returns the user of a call.
pub(super) async fn own_user(call: &ClientCall) -> Result<Option<kv_api::users::OwnUser>, KvError> {
    let Some(user) = call.user().cloned() else { return Ok(None) };
    let has_secret_key = current_users(call).await?.with_secret.contains_key(&user.name);
    Ok(Some(kv_api::users::OwnUser { user, has_secret_key }))
}

/// Returns true if a retention of the mode governance yields to the caller.
pub(super) async fn may_bypass_governance(call: &ClientCall) -> Result<bool, KvError> {
    Ok(call.is_admin() || current_users(call).await?.bypassing.contains(call.user_name()))
}

/// Returns the names of the users who were added with this right.
pub(super) async fn bypassing_users(shared: &Arc<Shared>) -> Result<Vec<String>, KvError> {
    shared.raft.read_barrier().await?;
    Ok(current_users(shared).await?.bypassing.iter().cloned().collect())
}

/// Adds a user who may bypass governance.
pub(super) async fn add_bypassing_user(
    call: ClientCall,
    user: User,
    token: TokenHash,
    secret: Option<SecretKey>,
) -> Result<(), KvError> {
    user.validate()?;
    if secret.is_some() {
        check_s3_user(&user)?;
    }
    call.raft.log_time().await?;
    call.admit(|| vec![KeySpan::of_key(USER_PREFIX)]).await?;
    // Older nodes would ignore the user.
    call.ranges.buckets().prepare_versions().await?;
    let token = secret.as_ref().map_or(token, |secret| secret.token().hash());
    let record = UserRecord::V3 { token, secret, role: user.role, prefixes: user.prefixes.clone() };
    store_user(call, user, token, record).await
}

fn check_s3_user(user: &User) -> Result<(), KvError> {
    if user.role == UserRole::Admin {
        return Err(KvError::Invalid(
            "an S3 user cannot have the role admin, because data directories and backups contain its token: give it \
             the role write"
                .into(),
        ));
    }
    if user.name == SecretKey::ANONYMOUS {
        return Err(KvError::Invalid(format!(
            "the access key {} means \"no user\": choose another name",
            user.name
        )));
    }
    Ok(())
}

/// Adds a user whose token is stored, so that nodes can verify its signatures.
pub(super) async fn add_s3_user(call: ClientCall, user: User, secret: SecretKey) -> Result<(), KvError> {
    check_s3_user(&user)?;
    // Older members would ignore the user.
    call.raft.facts().require(ATTRIBUTES).await?.map_err(texts::feature_off)?;
    let token = secret.token().hash();
    let record = UserRecord::V2 { secret, role: user.role, prefixes: user.prefixes.clone() };
    store_user(call, user, token, record).await
}

/// Adds a user.
pub(super) async fn add_user(call: ClientCall, user: User, token: TokenHash) -> Result<(), KvError> {
    let record = UserRecord::V1 { token, role: user.role, prefixes: user.prefixes.clone() };
    store_user(call, user, token, record).await
}

async fn store_user(
    call: ClientCall,
    user: User,
    token: TokenHash,
    record: UserRecord,
) -> Result<(), KvError> {
    user.validate()?;
    if current_users(&call).await?.users.len() >= USERS_MAX {
        return Err(KvError::Invalid(format!(
            "there are {USERS_MAX} users, which is the maximum: remove some"
        )));
    }
    let name = user.name.clone();
    let value = postcard::to_stdvec(&record).map_err(|error| KvError::Failed(error.to_string()))?.into();
    let request = WriteRequest {
        checks: vec![Check { key: key_of(&name), expect: Expect::Absent }],
        ops: vec![WriteOp::Put { key: key_of(&name), value, ttl_ms: None }],
    };
    if let WriteReply::Done { .. } = write(call.clone(), request).await? {
        // An error would lose the token.
        if let Err(why) = call.ranges.coordinator().share_users().await {
            tracing::warn!("{why}: such a group refuses the new user until it answers again");
        }
        return Ok(());
    }
    // An earlier attempt of this call may have added the user, and its answer was lost.
    match current_users(&call).await?.with_token(&token) {
        Some(found) if *found == user => Ok(()),
        _ => Err(KvError::Invalid(format!(
            "there is already a user {name}: remove it, or choose another name"
        ))),
    }
}

/// Returns all users.
pub(super) async fn list_users(shared: &Arc<Shared>) -> Result<Vec<User>, KvError> {
    shared.raft.read_barrier().await?;
    Ok(current_users(shared).await?.users.iter().map(|(_, user)| (**user).clone()).collect())
}

/// Removes a user. Returns false if there is none with this name.
pub(super) async fn remove_user(call: ClientCall, name: &str) -> Result<bool, KvError> {
    call.admit(|| vec![KeySpan::of_key(&key_of(name))]).await?;
    if !list_users(&call).await?.iter().any(|user| user.name == name) {
        return Ok(false);
    }
    let ops = vec![WriteOp::Delete { key: key_of(name) }];
    let _ = write(call.clone(), WriteRequest { checks: vec![], ops }).await?;
    call.ranges.coordinator().share_users().await.map(|()| true).map_err(|why| {
        KvError::Unknown(format!(
            "the user is removed, but {why}: such a group accepts the token until it answers again"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str, role: UserRole, prefixes: Vec<Bytes>) -> User {
        User { name: name.into(), role, prefixes }
    }

    /// Catches: another layout, after which no user can connect.
    #[test]
    fn record_has_the_documented_bytes() {
        let token = kv_api::users::Token::new([0; 32]).hash();
        let record = UserRecord::V1 { token, role: UserRole::Write, prefixes: vec!["a/".into()] };
        let bytes = postcard::to_stdvec(&record).unwrap();
        // Variant 0, and the start of the 32 bytes of the token hash.
        assert_eq!(bytes[..3], [0, 0x66, 0x68]);
        // Role, number of prefixes, length of the first prefix, and the prefix.
        assert_eq!(bytes[33..], [1, 1, 2, b'a', b'/']);
    }

    #[test]
    fn token_leads_to_its_user_only() {
        let token = |number| kv_api::users::Token::new([number; 32]).hash();
        let ann = Arc::new(user("ann", UserRole::Read, vec![]));
        let ben = Arc::new(user("ben", UserRole::Admin, vec!["a/".into()]));
        let users = Users {
            bypassing: BTreeSet::new(),
            with_secret: Default::default(),
            users: vec![(token(1), ann.clone()), (token(2), ben.clone())],
            changes: 0,
        };
        assert_eq!([1, 2, 3].map(|number| users.with_token(&token(number))), [Some(ann), Some(ben), None]);
    }
}
