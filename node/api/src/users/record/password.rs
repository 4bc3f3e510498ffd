//! The secret key of an S3 user, if the settings of a node name it.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const PASSWORD_CHARACTERS_MIN: usize = 8;
const PASSWORD_CHARACTERS_MAX: usize = 1024;

/// Secret key that an operator has chosen. Neither `Debug` nor an error shows it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Password(String);

impl Password {
    /// Returns the text.
    #[must_use]
    pub fn reveal(&self) -> &str {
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
