//! The record of a user, which nodes store and offline tools read. It never travels as a message.

mod forms;
mod password;
mod rights;

pub use self::password::Password;
pub use self::rights::{UserFlags, UserRights};
use crate::users::{Principal, SecretKey, TokenHash};

/// A user without the name, which is in the key.
#[derive(Clone, Debug)]
pub struct UserRecord {
    /// In a stored record, this need not be the hash of `secret`. So only a new token replaces it.
    token_hash: TokenHash,
    secret: Option<SecretKey>,
    password: Option<Password>,
    rights: UserRights,
}

impl UserRecord {
    /// Returns a user without an S3 key. Only the hash of its token is stored.
    #[must_use]
    pub fn native(token_hash: TokenHash, rights: UserRights) -> Self {
        Self { token_hash, secret: None, password: None, rights }
    }

    /// Returns an S3 user. Its secret key is the password, or else the token.
    #[must_use]
    pub fn s3(token: SecretKey, password: Option<Password>, rights: UserRights) -> Self {
        Self { token_hash: token.token().hash(), secret: Some(token), password, rights }
    }

    /// Returns the user as clients see it.
    #[must_use]
    pub fn user(&self, name: &str) -> Principal {
        Principal {
            name: name.into(),
            grants: self.rights.grants.clone(),
            expires_at: self.rights.expires_at,
        }
    }

    /// Returns a copy of the rights.
    #[must_use]
    pub fn rights(&self) -> UserRights {
        self.rights.clone()
    }

    /// Returns the differences from the rights of the role.
    #[must_use]
    pub fn flags(&self) -> UserFlags {
        self.rights.flags
    }

    /// Returns the hash of the token with which the user connects.
    #[must_use]
    pub fn token_hash(&self) -> TokenHash {
        self.token_hash
    }

    /// Returns the token of an S3 user. The tokens of others are not stored.
    #[must_use]
    pub fn stored_token(&self) -> Option<&SecretKey> {
        self.secret.as_ref()
    }

    /// Returns the secret key of an S3 user, if that is not its token. Only gateways then know the token.
    #[must_use]
    pub fn password(&self) -> Option<&Password> {
        self.password.as_ref()
    }

    /// Returns the same rights with a new token, which also replaces a password.
    #[must_use]
    pub fn rotated(self, new: SecretKey) -> Self {
        if self.secret.is_some() {
            Self::s3(new, None, self.rights)
        } else {
            Self::native(new.token().hash(), self.rights)
        }
    }

    /// Returns the same token and password with other rights.
    #[must_use]
    pub fn with_rights(&self, rights: UserRights) -> Self {
        Self { rights, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::users::{Token, UserRole};

    /// Catches: the token of an administrator in backups; a rotation that takes a right away, or keeps the password.
    #[test]
    fn rotation_keeps_the_kind_of_a_user() {
        let old = Token::new([0; 32]);
        let new = Token::new([1; 32]);
        for flags in [UserFlags::default(), UserFlags::BYPASSING, UserFlags::OBJECTS_ONLY] {
            let rights = UserRights {
                flags,
                expires_at: Some(9),
                ..UserRights::of_role(UserRole::Write, &["a/".into()])
            };
            for before in [
                UserRecord::native(old.hash(), rights.clone()),
                UserRecord::s3(SecretKey::new(&old), None, rights.clone()),
                UserRecord::s3(SecretKey::new(&old), Some("12345678".parse().unwrap()), rights.clone()),
            ] {
                let after = before.clone().rotated(SecretKey::new(&new));
                assert_eq!(after.token_hash(), new.hash());
                assert_eq!(
                    after.stored_token().map(|it| it.token().hash()),
                    before.stored_token().map(|_| new.hash())
                );
                assert_eq!((after.rights(), after.password()), (rights.clone(), None));
            }
        }
    }
}
