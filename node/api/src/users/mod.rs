//! Users, their rights, and the tokens with which they connect.

mod principal;
#[doc(hidden)]
pub mod record;

use std::{fmt, hint::black_box, str::FromStr};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

pub use self::principal::{Grant, Principal};
use crate::KvError;

/// Maximum length of the name of a user, in bytes.
pub const NAME_BYTES_MAX: usize = 64;
/// Maximum number of prefixes of a user.
pub const PREFIXES_MAX: usize = 64;
/// Maximum length of a prefix, in bytes.
pub const PREFIX_BYTES_MAX: usize = 1024;

/// First characters of a token as text. Programs that search for leaked secrets can recognise them.
const TOKEN_PREFIX: &str = "kvnode_";

/// Rights of a user. Each role includes the rights of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UserRole {
    /// Reads keys, and the state of the cluster.
    Read,
    /// Writes keys.
    Write,
    /// Administers nodes, members and users.
    Admin,
}

impl fmt::Display for UserRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            UserRole::Read => "read",
            UserRole::Write => "write",
            UserRole::Admin => "admin",
        })
    }
}

/// A user with one role for all of its prefixes. See also [`Principal`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// Name: letters, digits, and `.`, `_`, `-`, `@`.
    pub name: String,
    /// Rights.
    pub role: UserRole,
    /// Prefixes of the keys to which the rights are limited. Empty: all keys.
    // This limit for any list protects the memory while the user is decoded. `validate` has the limit for
    // prefixes.
    #[serde(deserialize_with = "crate::encoding::limited_list")]
    pub prefixes: Vec<Bytes>,
}

/// A user, with the differences from the rights of its role. At most one flag is set.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedUser {
    /// Name, grants and expiry.
    pub user: Principal,
    /// True if a retention of the mode governance yields to the user.
    pub bypass_governance: bool,
    /// True if the user can neither remove versions nor change the settings of buckets.
    pub objects_only: bool,
}

/// The user of a token.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnUser {
    /// Name and rights.
    pub user: Principal,
    /// True if the token is also a secret key for S3.
    pub has_secret_key: bool,
}

/// Rules of a store for all callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoreAccess {
    /// Role of callers without a token, for all keys. `None`: the store is closed. With [`UserRole::Admin`], it is open.
    pub anonymous: Option<UserRole>,
    /// True after a repair that may have lost users or settings of buckets. Only the token or certificate of a node works then.
    pub is_on_hold: bool,
}

impl StoreAccess {
    #[doc(hidden)]
    #[must_use]
    pub fn new(anonymous: Option<UserRole>, is_on_hold: bool) -> Self {
        Self { anonymous, is_on_hold }
    }
}

/// New rights of a user. `None` keeps the present value.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserChange {
    /// See [`User::role`].
    pub role: Option<UserRole>,
    /// True if `prefixes` replace those of the user.
    pub replaces_prefixes: bool,
    /// See [`User::prefixes`].
    #[serde(deserialize_with = "crate::encoding::limited_list")]
    pub prefixes: Vec<Bytes>,
    /// True if a retention of the mode governance yields to the user.
    pub bypasses_governance: Option<bool>,
    /// True if the user can neither remove versions nor change the settings of buckets.
    pub is_objects_only: Option<bool>,
    /// Grants in place of all former ones. Empty: `role` and `prefixes` decide.
    #[serde(default, deserialize_with = "crate::encoding::limited_list")]
    pub grants: Vec<Grant>,
    /// True if `expires_at` replaces that of the user.
    #[serde(default)]
    pub replaces_expiry: bool,
    /// See [`Principal::expires_at`].
    #[serde(default)]
    pub expires_at: Option<u64>,
}

impl User {
    /// Checks name and prefixes.
    ///
    /// # Errors
    /// [`KvError::Invalid`], which names the rule.
    pub fn validate(&self) -> Result<(), KvError> {
        Principal::from(self).validate()
    }
}

fn check_name(name: &str) -> Result<(), KvError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(KvError::invalid(format!(
        "the name of a user has 1 to {NAME_BYTES_MAX} letters, digits, or characters of ._-@"
    )))
}

/// Secret with which a user connects: 256 random bits. `Debug` does not print them.
#[derive(Clone)]
pub struct Token([u8; 32]);

impl Token {
    /// Makes a token of these bytes, which must come from a cryptographic random generator.
    #[must_use]
    pub fn new(random: [u8; 32]) -> Self {
        Self(random)
    }

    /// Returns the bytes.
    #[must_use]
    pub fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the hash that nodes store.
    #[must_use]
    pub fn hash(&self) -> TokenHash {
        TokenHash(Sha256::digest(self.0).into())
    }

    /// Returns the token as text, to show it once to its user.
    #[must_use]
    pub fn reveal(&self) -> String {
        format!("{TOKEN_PREFIX}{}", hex::encode(self.0))
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(secret)")
    }
}

/// Token that the cluster stores, because it is also the secret key for S3. `Debug` does not print it.
#[doc(hidden)]
#[derive(Clone, Serialize, Deserialize)]
pub struct SecretKey([u8; 32]);

impl SecretKey {
    /// Access key and secret key of S3 clients without a token. No user with a secret key can have this name.
    pub const ANONYMOUS: &'static str = "anonymous";

    /// Makes the secret key of a token.
    #[must_use]
    pub fn new(token: &Token) -> Self {
        Self(token.0)
    }

    /// Returns the token.
    #[must_use]
    pub fn token(&self) -> Token {
        Token(self.0)
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey(secret)")
    }
}

/// Error for a text that is not a token. Does not contain the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not a token: a token consists of {TOKEN_PREFIX} and 64 hexadecimal digits")]
pub struct InvalidToken;

impl FromStr for Token {
    type Err = InvalidToken;

    /// Parses the text of [`Token::reveal`]. White space around it is ignored.
    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let digits = text.trim().strip_prefix(TOKEN_PREFIX).ok_or(InvalidToken)?;
        hex::FromHex::from_hex(digits).map(Self).map_err(|_| InvalidToken)
    }
}

/// SHA-256 hash of a [`Token`]. A comparison takes the same time whatever the hashes are.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct TokenHash([u8; 32]);

impl PartialEq for TokenHash {
    fn eq(&self, other: &Self) -> bool {
        let bytes = self.0.iter().zip(&other.0);
        // The compiler cannot see through `black_box`, so it cannot end the loop at the first difference.
        bytes.fold(0_u8, |difference, (a, b)| black_box(difference | (a ^ b))) == 0
    }
}

impl Eq for TokenHash {}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash(secret)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a `Debug` or an error that shows the secret.
    #[test]
    fn token_is_read_from_its_text_and_shown_nowhere_else() {
        let token = Token::new(std::array::from_fn(|at| at as u8 * 8 + 1));
        let text = token.reveal();
        assert!(text.starts_with("kvnode_0109111921") && text.len() == 7 + 64, "{text}");
        let parsed: Token = format!(" {}\n", text.replace('f', "F")).parse().unwrap();
        assert_eq!(parsed.bytes(), token.bytes());
        assert_eq!(parsed.hash(), token.hash());
        let shown = format!("{token:?} {:?}", token.hash());
        assert_eq!(shown, "Token(secret) TokenHash(secret)");
        let digits = &text[7..];
        for wrong in
            ["", "kvnode_", digits, &text[..70], &format!("{text}0"), &format!("{text}00"), "kvnode_+1"]
        {
            let error = wrong.parse::<Token>().unwrap_err().to_string();
            // The shorter texts contain no secret.
            assert!(wrong.len() < 20 || !error.contains(&wrong[10..]), "{error}");
        }
    }

    /// Catches: another hash function, after which no stored user can connect.
    #[test]
    fn hash_is_sha_256() {
        let hash = Token::new([0; 32]).hash();
        assert_eq!(hex::encode(hash.0), "66687aadf862bd776c8fc18b8e9f8e20089714856ee233b3902a591d0d5f2925");
        for at in 0..32 {
            let mut other = hash;
            other.0[at] ^= 0x80;
            assert_ne!(hash, other, "byte {at}");
        }
    }

    #[test]
    fn names_and_prefixes_are_limited() {
        let user = |name: &str, prefixes: Vec<Bytes>| {
            let user = User { name: name.into(), role: UserRole::Read, prefixes };
            user.validate().is_ok()
        };
        let prefix = |length: usize| Bytes::from(vec![b'a'; length]);
        assert!(user("a.B-3_@x", vec![]) && user(&"a".repeat(NAME_BYTES_MAX), vec![prefix(1); PREFIXES_MAX]));
        for name in ["", "a b", "a/b", "é", "a\n", &"a".repeat(NAME_BYTES_MAX + 1)] {
            assert!(!user(name, vec![]), "{name:?}");
        }
        assert!(user("a", vec![prefix(PREFIX_BYTES_MAX)]));
        for prefixes in
            [vec![prefix(0)], vec![prefix(PREFIX_BYTES_MAX + 1)], vec![prefix(1); PREFIXES_MAX + 1]]
        {
            assert!(!user("a", prefixes));
        }
    }
}
