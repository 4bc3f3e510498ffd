//! Text of an error for people, with its cause for programs.

use std::fmt;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

use crate::Cause;

/// Explanation of an error. It prints, compares and dereferences as its text.
///
/// The text is for people, and may change. Programs decide by the [cause](Self::cause).
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Reason {
    #[serde(default, with = "crate::cause::as_number")]
    cause: Option<Cause>,
    text: String,
}

impl Reason {
    /// Returns a reason with a cause.
    #[must_use]
    pub fn new(cause: Cause, text: impl Into<String>) -> Self {
        Self { cause: Some(cause), text: text.into() }
    }

    /// Returns the cause, if it is one that programs tell apart, and this program knows it.
    #[must_use]
    pub fn cause(&self) -> Option<Cause> {
        self.cause
    }

    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns a reason with a text that quotes an error, and with the cause of that error.
    #[doc(hidden)]
    #[must_use]
    pub fn quoting(cause: Option<Cause>, text: String) -> Self {
        Self { cause, text }
    }

    /// Appends to the text, and keeps the cause.
    #[doc(hidden)]
    #[must_use]
    pub fn and(self, more: impl fmt::Display) -> Self {
        Self { cause: self.cause, text: format!("{}{more}", self.text) }
    }
}

impl Deref for Reason {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl AsRef<str> for Reason {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.text, f)
    }
}

impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cause {
            Some(cause) => write!(f, "{cause:?}: {:?}", self.text),
            None => fmt::Debug::fmt(&self.text, f),
        }
    }
}

impl From<String> for Reason {
    fn from(text: String) -> Self {
        Self { cause: None, text }
    }
}

impl From<&str> for Reason {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<Reason> for String {
    fn from(reason: Reason) -> Self {
        reason.text
    }
}

impl PartialEq<str> for Reason {
    fn eq(&self, text: &str) -> bool {
        self.text == text
    }
}

impl PartialEq<&str> for Reason {
    fn eq(&self, text: &&str) -> bool {
        self.text == *text
    }
}

impl PartialEq<String> for Reason {
    fn eq(&self, text: &String) -> bool {
        self.text == *text
    }
}
