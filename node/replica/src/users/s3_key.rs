//! The access key that the settings of a node name.

use std::fmt;
use std::str::FromStr;

use kv_api::users::{SecretKey, User, UserRole};

/// Name of an S3 user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessKey(String);

impl FromStr for AccessKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == SecretKey::ANONYMOUS {
            return Err(format!("the access key {text} means \"no user\": choose another name"));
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
