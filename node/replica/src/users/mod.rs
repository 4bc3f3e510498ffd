//! Users as the store contains them. Each is a key below [`USER_PREFIX`], so users are replicated like all data.
//! `docs/dev/format/objects.md` describes the bytes.

mod provision;
mod rights;
mod s3_key;
mod token_rule;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::kv::Revision;
use kv_api::limits::USERS_MAX;
use kv_api::users::{SecretKey, TokenHash, User, UserRole};
use kv_lsm::{ScanRange, Store, StoreError};
use kv_vlog::USER_PREFIX;
use serde::{Deserialize, Serialize};

pub(crate) use self::provision::ProvisionPlan;
pub use self::provision::{ConfiguredKey, Provision};
pub(crate) use self::rights::{UserFlags, UserRights};
pub(crate) use self::s3_key::NODE_ADMIN_PREFIX;
pub use self::s3_key::{AccessKey, Password};
pub use self::token_rule::TokenRule;

/// A user without the name, which is in the key. Each variant is a version of the format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum UserRecord {
    V1 {
        token: TokenHash,
        role: UserRole,
        prefixes: Vec<Bytes>,
    },
    /// An S3 user, whose secret key is the token.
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
    /// An S3 user whose secret key is a password. Only gateways know the token.
    V4 {
        secret: SecretKey,
        role: UserRole,
        prefixes: Vec<Bytes>,
        password: Password,
    },
    /// A user whom no earlier variant describes, such as an objects-only one.
    V5 {
        token: TokenHash,
        secret: Option<SecretKey>,
        role: UserRole,
        prefixes: Vec<Bytes>,
        flags: UserFlags,
        password: Option<Password>,
    },
}

impl UserRecord {
    /// Returns the oldest variant that describes this user. A password needs a secret.
    pub(crate) fn new(
        token: TokenHash,
        secret: Option<SecretKey>,
        password: Option<Password>,
        rights: UserRights,
    ) -> Self {
        let UserRights { role, prefixes, flags } = rights;
        let token = secret.as_ref().map_or(token, |secret| secret.token().hash());
        let is_plain = flags == UserFlags::default();
        match (secret, password) {
            (None, None) if is_plain => Self::V1 { token, role, prefixes },
            (Some(secret), None) if is_plain => Self::V2 { secret, role, prefixes },
            (secret, None) if !flags.is_objects_only => Self::V3 { token, secret, role, prefixes },
            (Some(secret), Some(password)) if is_plain => Self::V4 { secret, role, prefixes, password },
            (secret, password) => Self::V5 { token, secret, role, prefixes, flags, password },
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        // Numbers and texts can always be serialised.
        postcard::to_vec(self).unwrap_or_default().into()
    }

    pub(crate) fn user(&self, name: &str) -> User {
        let UserRights { role, prefixes, .. } = self.rights();
        User { name: name.into(), role, prefixes }
    }

    pub(crate) fn rights(&self) -> UserRights {
        let (Self::V1 { role, prefixes, .. }
        | Self::V2 { role, prefixes, .. }
        | Self::V3 { role, prefixes, .. }
        | Self::V4 { role, prefixes, .. }
        | Self::V5 { role, prefixes, .. }) = self;
        UserRights { role: *role, prefixes: prefixes.clone(), flags: self.flags() }
    }

    pub(crate) fn flags(&self) -> UserFlags {
        match self {
            Self::V1 { .. } | Self::V2 { .. } | Self::V4 { .. } => UserFlags::default(),
            Self::V3 { .. } => UserFlags::BYPASSING,
            Self::V5 { flags, .. } => *flags,
        }
    }

    pub(crate) fn token_hash(&self) -> TokenHash {
        match self {
            Self::V1 { token, .. } | Self::V3 { token, .. } | Self::V5 { token, .. } => *token,
            Self::V2 { secret, .. } | Self::V4 { secret, .. } => secret.token().hash(),
        }
    }

    /// Returns the token of an S3 user. The tokens of others are not stored.
    pub(crate) fn stored_token(&self) -> Option<&SecretKey> {
        match self {
            Self::V1 { .. } => None,
            Self::V3 { secret, .. } | Self::V5 { secret, .. } => secret.as_ref(),
            Self::V2 { secret, .. } | Self::V4 { secret, .. } => Some(secret),
        }
    }

    pub(crate) fn password(&self) -> Option<&Password> {
        match self {
            Self::V1 { .. } | Self::V2 { .. } | Self::V3 { .. } => None,
            Self::V4 { password, .. } => Some(password),
            Self::V5 { password, .. } => password.as_ref(),
        }
    }

    /// Returns the same rights with a new token, which also replaces a password.
    pub(crate) fn rotated(self, new: SecretKey) -> Self {
        Self::new(new.token().hash(), self.stored_token().and(Some(new)), None, self.rights())
    }

    /// Returns the same token and password with other rights.
    pub(crate) fn with_rights(&self, rights: UserRights) -> Self {
        Self::new(self.token_hash(), self.stored_token().cloned(), self.password().cloned(), rights)
    }
}

/// All keys below [`USER_PREFIX`] as of one time: value and revision, by the rest of the key.
#[derive(Debug, Default)]
pub(crate) struct StoredUsers(BTreeMap<String, (Bytes, Revision)>);

impl StoredUsers {
    pub(crate) fn read(store: &Arc<Store>) -> Result<Self, StoreError> {
        let mut stored = BTreeMap::new();
        for item in store.snapshot().scan(ScanRange::prefix(USER_PREFIX))? {
            let item = item?;
            // The oldest version let clients write any key.
            if let Some(Ok(name)) = item.key.strip_prefix(USER_PREFIX).map(str::from_utf8) {
                stored.insert(name.into(), (store.read(&item, None)?.value, item.client_revision()));
            }
        }
        Ok(Self(stored))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str).filter(|name| *name != provision::HISTORY_NAME)
    }

    /// Returns `None` if there is no such user, or if its format is unknown.
    pub(crate) fn record(&self, name: &str) -> Option<UserRecord> {
        postcard::from_bytes(self.value(name)?).ok()
    }

    pub(crate) fn revision(&self, name: &str) -> Option<Revision> {
        self.0.get(name).map(|(_, revision)| *revision)
    }

    fn value(&self, name: &str) -> Option<&[u8]> {
        self.0.get(name).map(|(value, _)| &**value)
    }
}

pub(crate) fn key_of(name: &str) -> Bytes {
    [USER_PREFIX, name.as_bytes()].concat().into()
}

pub(crate) fn too_many_users() -> KvError {
    KvError::invalid(format!("there are {USERS_MAX} users, which is the maximum: remove some"))
}

#[cfg(test)]
mod tests {
    use kv_api::users::Token;

    use super::*;

    /// Catches: another layout, after which no user can connect.
    #[test]
    fn records_have_the_documented_bytes() {
        let token = Token::new([0; 32]);
        let role = UserRole::Write;
        let bytes = UserRecord::V1 { token: token.hash(), role, prefixes: vec!["a/".into()] }.encode();
        // Variant 0, and the start of the 32 bytes of the token hash.
        assert_eq!(bytes[..3], [0, 0x66, 0x68]);
        // Role, number of prefixes, length of the first prefix, and the prefix.
        assert_eq!(bytes[33..], [1, 1, 2, b'a', b'/']);
        let password = "12345678".parse().unwrap();
        let bytes =
            UserRecord::V4 { secret: SecretKey::new(&token), role, prefixes: vec![], password }.encode();
        assert_eq!(bytes, [&[3][..], &[0; 32], b"\x01\x00\x0812345678"].concat());
        let rights = UserRights { role, prefixes: vec![], flags: UserFlags::OBJECTS_ONLY };
        let bytes = UserRecord::new(token.hash(), None, None, rights).encode();
        assert_eq!(bytes[..3], [4, 0x66, 0x68]);
        // No secret, role, number of prefixes, two flags, no password.
        assert_eq!(bytes[33..], [0, 1, 0, 0, 1, 0]);

        let secret = || SecretKey::new(&token);
        for (number, role) in (0..).zip([UserRole::Read, UserRole::Write, UserRole::Admin]) {
            let bytes = UserRecord::V2 { secret: secret(), role, prefixes: vec![] }.encode();
            assert_eq!(bytes, [&[1][..], &[0; 32], &[number, 0]].concat());
        }
        let bytes =
            UserRecord::V3 { token: token.hash(), secret: Some(secret()), role, prefixes: vec![] }.encode();
        assert_eq!(bytes[..3], [2, 0x66, 0x68]);
        assert_eq!(bytes[33..], [&[1][..], &[0; 32], &[1, 0]].concat());
    }

    /// Catches: the token of an administrator in backups; a rotation that takes a right away.
    #[test]
    fn rotation_keeps_the_kind_of_a_user() {
        let old = Token::new([0; 32]);
        let new = Token::new([1; 32]);
        let role = UserRole::Write;
        let prefixes = || vec!["a/".into()];
        for before in [
            UserRecord::V1 { token: old.hash(), role, prefixes: prefixes() },
            UserRecord::V2 { secret: SecretKey::new(&old), role, prefixes: prefixes() },
            UserRecord::V3 { token: old.hash(), secret: None, role, prefixes: prefixes() },
            UserRecord::new(
                old.hash(),
                None,
                None,
                UserRights { role, prefixes: prefixes(), flags: UserFlags::OBJECTS_ONLY },
            ),
            UserRecord::V3 {
                token: old.hash(),
                secret: Some(SecretKey::new(&old)),
                role,
                prefixes: prefixes(),
            },
        ] {
            let after = before.clone().rotated(SecretKey::new(&new));
            assert_eq!(after.token_hash(), new.hash());
            assert_eq!(
                after.stored_token().map(|it| it.token().hash()),
                before.stored_token().map(|_| new.hash())
            );
            assert_eq!(after.user("a"), before.user("a"));
            assert_eq!(after.flags(), before.flags());
        }
    }
}
