//! Decides what the settings `s3.access_key`, `s3.secret_key`, `s3.buckets` and `require_tokens` of a node change in the store.
//!
//! The store remembers what each node had configured, and only a difference is applied. So a restart undoes no command of an
//! operator. Nor does it bring back the old secret while a new one is rolled out to one node after the other.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_api::KvError;
use kv_api::limits::USERS_MAX;
use kv_api::users::record::{Password, UserFlags, UserRecord, UserRights};
use kv_api::users::{SecretKey, TokenHash, UserRole};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::{StoredUsers, TokenRule, too_many_users};

/// The history is stored among the users, so that it reaches all groups with them. No user has this name.
pub(super) const HISTORY_NAME: &str = "";
/// First byte of the history. No record of a user begins with it.
const HISTORY_FORMAT: u8 = 0x40;
/// Maximum number of nodes and buckets in the history.
const HISTORY_NAMES_MAX: usize = 4096;

/// Number of replaced keys that the history remembers.
const RETIRED_KEYS_MAX: usize = 256;

/// The settings of one node that create users and buckets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Provision {
    /// `None`: the settings create no user.
    pub key: Option<ConfiguredKey>,
    /// The setting `s3.buckets`.
    pub buckets: Vec<String>,
    /// The setting `require_tokens`.
    pub tokens: TokenRule,
}

/// An S3 key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConfiguredKey {
    /// The setting `s3.access_key`.
    pub access_key: String,
    /// The setting `s3.secret_key`.
    pub password: Password,
    /// The setting `s3.objects_only`.
    pub is_objects_only: bool,
}

/// Tells keys apart, without keeping a password that was replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KeyDigest {
    access_key: String,
    password_hash: Vec<u8>,
}

/// The settings that were applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct History {
    last_key: Option<KeyDigest>,
    /// Last key of each node, by the name of the node.
    keys: BTreeMap<String, KeyDigest>,
    /// Only older data has any. They keep their place in the stored form.
    admin_tokens: BTreeMap<String, TokenHash>,
    buckets: BTreeSet<String>,
    /// Keys that later ones have replaced, newest first.
    retired: Vec<KeyDigest>,
}

/// Changes that a [`Provision`] needs.
#[derive(Default)]
pub(crate) struct ProvisionPlan {
    /// Buckets to create, before the records are written.
    pub buckets: Vec<String>,
    /// New values by name, for one entry; `None`: the user is removed.
    pub records: BTreeMap<String, Option<Bytes>>,
    /// True if that entry also closes the store.
    pub closes: bool,
    /// Reason why the key cannot be applied. The rest can, so that an administrator can remove the reason.
    pub conflict: Option<String>,
}

impl ProvisionPlan {
    /// Returns true if all is applied.
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty() && !self.closes
    }

    /// Returns the user with this name as the plan writes it.
    pub(crate) fn record(&self, name: &str) -> Option<UserRecord> {
        UserRecord::decode(self.records.get(name)?.as_ref()?)
    }
}

impl Provision {
    /// Plans the changes for the node with this name. `token`: a random one, for a new password.
    pub(crate) fn plan(
        &self,
        node: &str,
        users: &StoredUsers,
        token: SecretKey,
    ) -> Result<ProvisionPlan, KvError> {
        let before = History::of(users)?;
        let mut history = before.clone();
        let mut plan = ProvisionPlan::default();
        plan.buckets
            .extend(self.buckets.iter().filter(|name| history.buckets.insert((*name).clone())).cloned());
        if let Some(key) = &self.key {
            plan.conflict = key.apply(node, users, token, &mut history, &mut plan).err();
            key.restrict(users, &mut plan);
        }
        let added = plan.records.keys().filter(|name| users.value(name).is_none()).count();
        if added > 0 && users.names().count() + added > USERS_MAX {
            return Err(too_many_users());
        }
        let is_closed = added > 0 || users.access(self.tokens).anonymous.is_none();
        // A copy of the data lacks the setting, so the record must say the same.
        let overrules_record =
            self.tokens == TokenRule::Always && users.access(TokenRule::BeginsOpen).anonymous.is_some();
        plan.closes = overrules_record || is_closed && users.is_open_without_users();
        if history != before {
            plan.records.insert(HISTORY_NAME.into(), Some(history.encode()?));
        }
        Ok(plan)
    }
}

/// Returns true if a node has ever had an access key in its settings, or if that is unknown.
pub(super) fn had_key(users: &StoredUsers) -> bool {
    !History::of(users).is_ok_and(|history| history.last_key.is_none())
}

impl ConfiguredKey {
    fn digest(&self) -> KeyDigest {
        let salted = format!("kvnode:{}:{}", self.access_key, self.password.reveal());
        let password_hash = digest(&SHA256, salted.as_bytes()).as_ref().into();
        KeyDigest { access_key: self.access_key.clone(), password_hash }
    }

    fn apply(
        &self,
        node: &str,
        users: &StoredUsers,
        token: SecretKey,
        history: &mut History,
        plan: &mut ProvisionPlan,
    ) -> Result<(), String> {
        let digest = self.digest();
        let name = &self.access_key;
        if history.keys.get(node) != Some(&digest) && history.last_key.as_ref() != Some(&digest) {
            if !history.keys.contains_key(node) && history.retired.contains(&digest) {
                return Err(
                    "the cluster has replaced this key before this node came: give it the key of the others"
                        .into(),
                );
            }
            let former = history.last_key.as_ref().map(|last| &last.access_key);
            let is_own =
                former == Some(name) && users.record(name).is_some_and(|it| has_configured_rights(&it));
            if users.value(name).is_some() && !is_own {
                return Err(format!(
                    "there is already a user {name}: choose another s3.access_key. Or start this node without it, run \
                     `kvadmin user remove {name}`, and set it again"
                ));
            }
            // After `user rotate`, the former user has no password, and belongs to the operator.
            let has_password = |name: &&String| users.record(name).is_some_and(|it| it.password().is_some());
            plan.records.extend(former.filter(has_password).map(|former| (former.clone(), None)));
            // The new key takes the place of the former one, so it must not undo a `user set`.
            let rights =
                former.filter(|former| is_own || has_password(former)).and_then(|it| users.record(it));
            let rights = rights.map_or_else(configured_rights, |record| record.rights());
            let record = UserRecord::s3(token, Some(self.password.clone()), rights);
            plan.records.insert(name.clone(), Some(record.encode()));
            if let Some(replaced) = history.last_key.replace(digest.clone()) {
                history.retired.insert(0, replaced);
                history.retired.truncate(RETIRED_KEYS_MAX);
            }
        }
        history.keys.insert(node.into(), digest);
        Ok(())
    }

    /// Applies `s3.objects_only` at each start. Its absence lifts no limit, so a node with outdated settings opens nothing.
    fn restrict(&self, users: &StoredUsers, plan: &mut ProvisionPlan) {
        let name = &self.access_key;
        if self.is_objects_only
            && plan.conflict.is_none()
            && let Some(record) = plan.record(name).or_else(|| users.record(name))
            && record.stored_token().is_some()
            && !record.flags().is_objects_only
        {
            let rights = UserRights { flags: UserFlags::OBJECTS_ONLY, ..record.rights() };
            plan.records.insert(name.clone(), Some(record.with_rights(rights).encode()));
        }
    }
}

/// Returns the rights of the first configured user.
fn configured_rights() -> UserRights {
    UserRights::of_role(UserRole::Write, &[])
}

/// Returns false for a user that an operator may have added again with other rights.
fn has_configured_rights(record: &UserRecord) -> bool {
    let UserRights { grants, flags, .. } = record.rights();
    let writes_all = grants == configured_rights().grants && !flags.bypasses_governance;
    record.password().is_some() || record.stored_token().is_some() && writes_all
}

impl History {
    fn of(users: &StoredUsers) -> Result<Self, KvError> {
        let Some(value) = users.value(HISTORY_NAME) else { return Ok(Self::default()) };
        match postcard::from_bytes(value) {
            Ok((HISTORY_FORMAT, history)) => Ok(history),
            _ => Err(KvError::Failed(
                "a newer version of kvnode has applied them before: upgrade this node".into(),
            )),
        }
    }

    fn encode(&self) -> Result<Bytes, KvError> {
        if self.keys.len() + self.buckets.len() > HISTORY_NAMES_MAX {
            return Err(KvError::invalid(format!(
                "the store remembers the settings of {HISTORY_NAMES_MAX} buckets and nodes: create further buckets with kvadmin or S3"
            )));
        }
        postcard::to_vec(&(HISTORY_FORMAT, self))
            .map(Bytes::from)
            .map_err(|error| KvError::failed(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use kv_api::users::Token;

    use super::*;
    use crate::catalog::StoredRecord;

    fn secret() -> SecretKey {
        SecretKey::new(&Token::new([1; 32]))
    }

    fn provision(access_key: &str, password: &str) -> Provision {
        let key = ConfiguredKey {
            access_key: access_key.into(),
            password: password.parse().unwrap(),
            is_objects_only: false,
        };
        Provision { key: Some(key), buckets: Vec::new(), tokens: TokenRule::BeginsClosed }
    }

    /// Starts a node with a key. Returns the conflict.
    fn start(users: &mut StoredUsers, node: &str, access_key: &str, password: &str) -> Option<String> {
        let plan = provision(access_key, password).plan(node, users, secret()).unwrap();
        for (name, value) in plan.records {
            users.0.remove(&name);
            users.0.extend(value.map(|value| (name, StoredRecord::at(1, value))));
        }
        plan.conflict
    }

    fn password_of(users: &StoredUsers, name: &str) -> Option<String> {
        Some(users.record(name)?.password()?.reveal().into())
    }

    /// Catches: a stolen secret that works again after a crash during the rollout of the new one, or after a node has joined.
    #[test]
    fn restart_with_the_old_secret_keeps_the_new_one() {
        let users = &mut StoredUsers::default();
        for (node, password) in
            [("1", "old secret"), ("2", "old secret"), ("1", "new secret"), ("2", "old secret")]
        {
            start(users, node, "shop", password);
        }
        assert!(start(users, "3", "shop", "old secret").unwrap().contains("has replaced this key"));
        assert_eq!(password_of(users, "shop").unwrap(), "new secret");
        start(users, "1", "shop", "old secret");
        assert_eq!(password_of(users, "shop").unwrap(), "old secret");
    }

    #[test]
    fn new_access_key_removes_the_former_user_unless_that_was_rotated() {
        let users = &mut StoredUsers::default();
        start(users, "1", "first", "password");
        start(users, "1", "second", "password");
        let rotated = users.record("second").unwrap().rotated(secret()).encode();
        users.0.insert("second".into(), StoredRecord::at(2, rotated));
        start(users, "1", "third", "password");
        assert_eq!(Vec::from_iter(users.names()), ["second", "third"]);
    }

    /// Catches: a setting that takes over the user of another program.
    #[test]
    fn user_of_an_operator_is_never_replaced() {
        let users = &mut StoredUsers::default();
        start(users, "1", "shop", "password");
        let reader = UserRecord::s3(secret(), None, UserRights::of_role(UserRole::Read, &[]));
        users.0.insert("shop".into(), StoredRecord::at(2, reader.encode()));
        assert!(start(users, "2", "shop", "another one").unwrap().contains("there is already a user"));
        assert_eq!(password_of(users, "shop"), None);
        users.0.remove("shop");
        assert_eq!(start(users, "2", "shop", "another one"), None);
        assert_eq!(password_of(users, "shop").unwrap(), "another one");
    }

    #[test]
    fn users_and_history_are_limited() {
        let with_users = |count| {
            let users = StoredUsers::of((0..count).map(|n| (format!("user{n}"), Bytes::new())));
            provision("shop", "password").plan("1", &users, secret()).is_ok()
        };
        assert!(with_users(USERS_MAX - 1) && !with_users(USERS_MAX));
        let with_buckets = |count| {
            let provision = Provision {
                key: None,
                buckets: (0..count).map(|n| format!("bucket{n}")).collect(),
                tokens: TokenRule::BeginsOpen,
            };
            provision.plan("1", &StoredUsers::default(), secret()).is_ok()
        };
        assert!(with_buckets(HISTORY_NAMES_MAX) && !with_buckets(HISTORY_NAMES_MAX + 1));
    }

    /// Catches: older data that opens after its users were removed, or that closes although it has only buckets.
    #[test]
    fn history_with_a_key_closes_a_store_without_access_record() {
        let of_buckets = History { buckets: ["shop".into()].into(), ..History::default() }.encode().unwrap();
        let of_older_repair = Bytes::from_static(b"\x40\x01\0\0\0\0\0\0");
        for (history, is_closed) in [(of_buckets, false), (of_older_repair, true)] {
            let users = &mut StoredUsers::of([(HISTORY_NAME.into(), history)]);
            let without_settings =
                Provision { key: None, buckets: Vec::new(), tokens: TokenRule::BeginsOpen };
            assert_eq!(without_settings.plan("1", users, secret()).unwrap().closes, is_closed);
            assert_eq!(start(users, "1", "shop", "password"), None);
            assert!(had_key(users));
        }
    }

    /// Catches: a backup that is open, although its node has refused all callers without a token.
    #[test]
    fn only_the_explicit_setting_takes_back_a_recorded_role() {
        for (word, tokens, closes) in [
            ("write", TokenRule::Always, true),
            ("read", TokenRule::Always, true),
            ("none", TokenRule::Always, false),
            ("write", TokenRule::BeginsClosed, false),
        ] {
            let users = StoredUsers::of([(" access".into(), word.into())]);
            let provision = Provision { key: None, buckets: Vec::new(), tokens };
            assert_eq!(provision.plan("1", &users, secret()).unwrap().closes, closes, "{word} {tokens:?}");
        }
    }

    #[test]
    fn history_has_the_documented_bytes_and_is_no_user() {
        let key = KeyDigest { access_key: "k".into(), password_hash: vec![7] };
        let keys = [("a".into(), key.clone())].into();
        let bytes = History { last_key: Some(key), keys, buckets: ["b".into()].into(), ..History::default() }
            .encode()
            .unwrap();
        assert_eq!(*bytes, *b"\x40\x01\x01k\x01\x07\x01\x01a\x01k\x01\x07\x00\x01\x01b\x00");
        assert!(UserRecord::decode(&[&bytes[..], &[0; 64]].concat()).is_none());
    }
}
