//! The access key and the secret key that the settings of a node name.

use std::fmt;
use std::str::FromStr;

use kv_api::users::{SecretKey, User, UserRole};
use serde::{Deserialize, Serialize};

const PASSWORD_CHARACTERS_MIN: usize = 8;
const PASSWORD_CHARACTERS_MAX: usize = 1024;

/// Start of the names of the administrators that nodes with a key create.
pub(crate) const NODE_ADMIN_PREFIX: &str = "admin@node-";

/// Name of an S3 user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessKey(String);

impl FromStr for AccessKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == SecretKey::ANONYMOUS {
            return Err(format!("the access key {text} means \"no user\": choose another name"));
        }
        if text.starts_with(NODE_ADMIN_PREFIX) {
            return Err("such a name is that of a node's administrator: choose another one".into());
        }
        let user = User { name: text.into(), role: UserRole::Write, prefixes: Vec::new() };
        match user.validate() {
            Err(kv_api::KvError::Invalid(why)) => Err(why.into()),
            _ => Ok(Self(user.name)),
        }
    }
}

impl fmt::Display for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Secret key that an operator has chosen. Neither `Debug` nor an error shows it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Password(String);

impl Password {
    pub(crate) fn reveal(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Password {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if !(PASSWORD_CHARACTERS_MIN..=PASSWORD_CHARACTERS_MAX).contains(&text.chars().count()) {
            return Err(format!(
                "a secret key has {PASSWORD_CHARACTERS_MIN} to {PASSWORD_CHARACTERS_MAX} characters"
            ));
        }
        if text.contains(['\n', '\r']) {
            return Err("a secret key is a single line".into());
        }
        Ok(Self(text))
    }
}

impl FromStr for Password {
    type Err = String;

    /// Removes only the end of the line: blanks and quotes may belong to a password.
    fn from_str(text: &str) -> Result<Self, String> {
        text.trim_end_matches(['\n', '\r']).to_owned().try_into()
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(secret)")
    }
}
