//! The bytes of a [`UserRecord`]. All forms are read, and the last one is written. `docs/dev/format/objects.md` describes it,
//! and `old-forms.md` the others.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Password, UserFlags, UserRecord, UserRights};
use crate::users::{Grant, SecretKey, TokenHash, UserRole};

/// Each variant is a version of the format. Add a new one at the end.
#[derive(Serialize, Deserialize)]
enum StoredForm {
    V1(TokenHash, StoredScope),
    V2(SecretKey, StoredScope),
    /// A user who may bypass governance.
    V3(TokenHash, Option<SecretKey>, StoredScope),
    V4(SecretKey, StoredScope, Password),
    V5(TokenHash, Option<SecretKey>, StoredScope, StoredFlags, Option<Password>),
    /// The number is the expiry.
    V6(
        TokenHash,
        Option<SecretKey>,
        Vec<(StoredRole, Option<Bytes>)>,
        Option<u64>,
        StoredFlags,
        Option<Password>,
    ),
}

#[derive(Serialize, Deserialize)]
struct StoredScope {
    role: StoredRole,
    prefixes: Vec<Bytes>,
}

/// Stored form of a [`UserRole`], whose variants are in the order of their rights. Add new variants at the end.
#[derive(Serialize, Deserialize)]
enum StoredRole {
    Read,
    Write,
    Admin,
}

#[derive(Serialize, Deserialize)]
struct StoredFlags {
    bypasses_governance: bool,
    is_objects_only: bool,
}

impl From<StoredRole> for UserRole {
    fn from(role: StoredRole) -> Self {
        match role {
            StoredRole::Read => Self::Read,
            StoredRole::Write => Self::Write,
            StoredRole::Admin => Self::Admin,
        }
    }
}

impl From<StoredFlags> for UserFlags {
    fn from(StoredFlags { bypasses_governance, is_objects_only }: StoredFlags) -> Self {
        Self { bypasses_governance, is_objects_only }
    }
}

impl StoredScope {
    fn with(self, flags: UserFlags) -> UserRights {
        UserRights { flags, ..UserRights::of_role(self.role.into(), &self.prefixes) }
    }
}

impl UserRecord {
    /// Returns the bytes that nodes store.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let Self { token_hash, secret, password, rights: UserRights { grants, expires_at, flags } } =
            self.clone();
        let UserFlags { bypasses_governance, is_objects_only } = flags;
        let stored = |Grant { role, prefix }| match role {
            UserRole::Read => (StoredRole::Read, prefix),
            UserRole::Write => (StoredRole::Write, prefix),
            UserRole::Admin => (StoredRole::Admin, prefix),
        };
        let grants = grants.into_iter().map(stored).collect();
        let flags = StoredFlags { bypasses_governance, is_objects_only };
        // Numbers and texts can always be serialised.
        postcard::to_vec(&StoredForm::V6(token_hash, secret, grants, expires_at, flags, password))
            .unwrap_or_default()
            .into()
    }

    /// Returns true if the bytes are exactly one record of any form, without a password. Its last secret is then the token.
    #[must_use]
    pub fn ends_without_secret(bytes: &[u8]) -> bool {
        matches!(postcard::take_from_bytes::<StoredForm>(bytes), Ok((_, [])))
            && Self::decode(bytes).is_some_and(|record| record.password.is_none())
    }

    /// Returns `None` for bytes of an unknown format.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let plain = UserFlags::default();
        Some(match postcard::from_bytes(bytes).ok()? {
            StoredForm::V1(token_hash, scope) => Self::native(token_hash, scope.with(plain)),
            StoredForm::V2(secret, scope) => Self::s3(secret, None, scope.with(plain)),
            StoredForm::V3(token_hash, secret, scope) => {
                Self { token_hash, secret, password: None, rights: scope.with(UserFlags::BYPASSING) }
            }
            StoredForm::V4(secret, scope, password) => Self::s3(secret, Some(password), scope.with(plain)),
            StoredForm::V5(token_hash, secret, scope, flags, password) => {
                Self { token_hash, secret, password, rights: scope.with(flags.into()) }
            }
            StoredForm::V6(token_hash, secret, grants, expires_at, flags, password) => {
                let grants =
                    grants.into_iter().map(|(role, prefix)| Grant { role: role.into(), prefix }).collect();
                Self {
                    token_hash,
                    secret,
                    password,
                    rights: UserRights { grants, expires_at, flags: flags.into() },
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;
    use crate::users::Token;

    const TOKEN: [u8; 32] = [7; 32];

    /// Catches: another layout, after which no user can connect.
    #[test]
    fn records_have_the_documented_bytes() {
        let token = Token::new(TOKEN);
        let hash = Sha256::digest(TOKEN).to_vec();
        let cases: [(_, _, &[u8]); 3] = [
            (UserRole::Read, UserFlags::BYPASSING, b"\x02\x00\x01\x02a/\x00\x00\x01\x09\x01\x00"),
            (UserRole::Write, UserFlags::OBJECTS_ONLY, b"\x02\x01\x01\x02a/\x00\x00\x01\x09\x00\x01"),
            (UserRole::Admin, UserFlags::default(), b"\x02\x02\x01\x02a/\x00\x00\x01\x09\x00\x00"),
        ];
        for (role, flags, rights_bytes) in cases {
            let grants =
                vec![Grant { role, prefix: Some("a/".into()) }, Grant { role: UserRole::Read, prefix: None }];
            let rights = UserRights { grants, expires_at: Some(9), flags };
            let native = UserRecord::native(token.hash(), rights.clone());
            assert_eq!(native.encode(), [&[5][..], &hash, &[0], rights_bytes, &[0]].concat());
            let s3 = UserRecord::s3(SecretKey::new(&token), Some("12345678".parse().unwrap()), rights);
            assert_eq!(
                s3.encode(),
                [&[5][..], &hash, &[1], &TOKEN, rights_bytes, b"\x01\x0812345678"].concat()
            );
            for record in [native, s3] {
                assert_eq!(UserRecord::decode(&record.encode()).unwrap().encode(), record.encode());
            }
        }
    }

    /// Catches: a user who gains or loses a right, its token or its S3 key when its record is written again.
    #[test]
    fn old_forms_keep_their_rights_and_secrets() {
        let hash = Sha256::digest(TOKEN).to_vec();
        let other_hash = [9; 32];
        let secret = [&[1][..], &TOKEN].concat();
        let scope = b"\x01\x01\x02a/";
        let password = b"\x0812345678";
        type Pieces<'a> = &'a [&'a [u8]];
        // One grant, and no expiry.
        let grants = b"\x01\x01\x01\x02a/\x00";
        let cases: [(Pieces<'_>, Pieces<'_>); 7] = [
            (&[&[0], &hash, scope], &[&[5], &hash, &[0], grants, &[0, 0, 0]]),
            (&[&[0], &hash, &[2, 0]], &[&[5], &hash, &[0], &[1, 2, 0, 0], &[0, 0, 0]]),
            (&[&[1], &TOKEN, scope], &[&[5], &hash, &secret, grants, &[0, 0, 0]]),
            (&[&[2], &hash, &[0], scope], &[&[5], &hash, &[0], grants, &[1, 0, 0]]),
            (&[&[2], &other_hash, &secret, scope], &[&[5], &other_hash, &secret, grants, &[1, 0, 0]]),
            (&[&[3], &TOKEN, scope, password], &[&[5], &hash, &secret, grants, &[0, 0, 1], password]),
            (
                &[&[4], &hash, &secret, scope, &[0, 1, 1], password],
                &[&[5], &hash, &secret, grants, &[0, 1, 1], password],
            ),
        ];
        for (old, new) in cases {
            let record = UserRecord::decode(&old.concat()).unwrap();
            assert_eq!(record.with_rights(record.rights()).encode(), new.concat());
        }
    }
}
