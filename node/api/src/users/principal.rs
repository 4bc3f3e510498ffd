//! The sender of a request, as the checks of rights see it: a name, grants and an expiry.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{PREFIX_BYTES_MAX, PREFIXES_MAX, User, UserRole, check_name};
use crate::KvError;

/// A role for some keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The rights for these keys.
    pub role: UserRole,
    /// Start of the keys; `None`: all keys. An empty one is refused, so that an unset variable opens nothing.
    pub prefix: Option<Bytes>,
}

impl Grant {
    /// Returns grants with one role: for these prefixes, or without any, for all keys.
    #[doc(hidden)]
    #[must_use]
    pub fn for_each(role: UserRole, prefixes: &[Bytes]) -> Vec<Self> {
        let all_keys = prefixes.is_empty().then_some(None);
        prefixes.iter().cloned().map(Some).chain(all_keys).map(|prefix| Self { role, prefix }).collect()
    }

    /// Returns the start of the keys, which is empty for all keys.
    #[must_use]
    pub fn start(&self) -> &[u8] {
        self.prefix.as_deref().unwrap_or_default()
    }
}

/// A user with a role for each of its prefixes. Grants only add rights, and a user without any has none.
///
/// ```
/// # use kv_api::users::{Principal, UserRole};
/// let train = Principal::new("train").grant(UserRole::Read, "datasets/").grant(UserRole::Write, "checkpoints/");
/// assert!(train.may(UserRole::Read, b"checkpoints/a") && !train.may(UserRole::Write, b"datasets/a"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Principal {
    /// See [`User::name`].
    pub name: String,
    /// At most 64 grants. If one has the role admin, all must.
    #[serde(deserialize_with = "crate::encoding::limited_list")]
    pub grants: Vec<Grant>,
    /// Time from which on the user is refused, in seconds since 1970. An administrator has none.
    pub expires_at: Option<u64>,
}

impl Principal {
    /// Returns a user without grants, which never expires.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), grants: Vec::new(), expires_at: None }
    }

    /// Adds a role for the keys with this prefix.
    #[must_use]
    pub fn grant(mut self, role: UserRole, prefix: impl Into<Bytes>) -> Self {
        self.grants.push(Grant { role, prefix: Some(prefix.into()) });
        self
    }

    /// Adds a role for all keys.
    #[must_use]
    pub fn grant_all(mut self, role: UserRole) -> Self {
        self.grants.push(Grant { role, prefix: None });
        self
    }

    /// Returns true if one grant gives this role for all keys with this prefix.
    #[must_use]
    pub fn may(&self, role: UserRole, prefix: &[u8]) -> bool {
        self.starts(role).any(|own| prefix.starts_with(own))
    }

    /// Returns true if the user may read all keys with this prefix.
    #[doc(hidden)]
    #[must_use]
    pub fn covers(&self, prefix: &[u8]) -> bool {
        self.may(UserRole::Read, prefix)
    }

    /// Returns true if the user has this role for any key.
    #[doc(hidden)]
    #[must_use]
    pub fn has_role(&self, role: UserRole) -> bool {
        self.starts(role).next().is_some()
    }

    /// Returns the [start](Grant::start) of each grant that includes this role.
    #[doc(hidden)]
    pub fn starts(&self, role: UserRole) -> impl Iterator<Item = &[u8]> + Clone {
        self.grants.iter().filter(move |grant| grant.role >= role).map(Grant::start)
    }

    /// Returns true if the user has expired. Asks the clock, in milliseconds since 1970, only if the user can expire.
    #[doc(hidden)]
    pub fn has_expired(&self, unix_ms: &dyn Fn() -> u64) -> bool {
        self.expires_at.is_some_and(|end| unix_ms() / 1000 >= end)
    }

    /// Returns the keys that the user may read, with the role that it has for all of them. So a copy never has more rights.
    #[doc(hidden)]
    #[must_use]
    pub fn summary(&self) -> User {
        let role = self.grants.iter().map(|grant| grant.role).min().unwrap_or(UserRole::Read);
        let prefixes = self.grants.iter().map(|grant| grant.prefix.clone()).collect::<Option<_>>();
        User { name: self.name.clone(), role, prefixes: prefixes.unwrap_or_default() }
    }

    /// Checks name, grants and expiry.
    ///
    /// # Errors
    /// [`KvError::Invalid`], which names the rule.
    pub fn validate(&self) -> Result<(), KvError> {
        check_name(&self.name)?;
        let refuse = |why: String| Err(KvError::invalid(why));
        let fits = |prefix: &Bytes| (1..=PREFIX_BYTES_MAX).contains(&prefix.len());
        let is_admin = self.has_role(UserRole::Admin);
        if !(1..=PREFIXES_MAX).contains(&self.grants.len()) {
            refuse(format!("a user has at least one grant, and at most {PREFIXES_MAX} prefixes"))
        } else if !self.grants.iter().filter_map(|grant| grant.prefix.as_ref()).all(fits) {
            refuse(format!(
                "a prefix of a user has 1 to {PREFIX_BYTES_MAX} bytes; for all keys, give no prefix"
            ))
        } else if is_admin && self.grants.iter().any(|grant| grant.role != UserRole::Admin) {
            // Handlers ask whether the caller is an administrator without naming a key.
            refuse("an administrator has that role for all of its prefixes: add a second user for the other keys".into())
        } else if self
            .grants
            .iter()
            .any(|grant| grant.role == UserRole::Read && self.may(UserRole::Write, grant.start()))
        {
            refuse("grants only add rights, so a prefix to read cannot lie within one to write: name narrower prefixes to write".into())
        } else if is_admin && self.expires_at.is_some() {
            refuse("an administrator cannot expire, because it could add a user that does not: leave the expiry out, or end it with --never-expires".into())
        } else {
            Ok(())
        }
    }
}

impl From<&User> for Principal {
    fn from(User { name, role, prefixes }: &User) -> Self {
        Self { grants: Grant::for_each(*role, prefixes), ..Self::new(name) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use UserRole::{Admin, Read, Write};

    /// Catches: no grant, or an empty prefix, that stands for all keys.
    #[test]
    fn only_a_grant_for_all_keys_opens_them() {
        let ann = || Principal::new("ann");
        assert!(!ann().may(Read, b"a") && !ann().has_role(Read));
        assert!(ann().validate().is_err() && ann().grant(Read, "").validate().is_err());
        assert!(ann().grant(Write, "a/").grant(Read, "a/only-read/").validate().is_err());
        let mixed = ann().grant_all(Read).grant(Write, "a/");
        assert!(mixed.validate().is_ok() && mixed.may(Write, b"a/b") && !mixed.may(Write, b"a"));
        assert_eq!(mixed.summary(), User { name: "ann".into(), role: Read, prefixes: Vec::new() });
    }

    /// Catches: an administrator of one bucket who unpins another one that it may write.
    #[test]
    fn administrator_has_one_role_and_no_expiry() {
        let admin = Principal::new("ann").grant(Admin, "a/");
        assert!(admin.validate().is_ok() && admin.clone().grant(Write, "b/").validate().is_err());
        assert!(Principal { expires_at: Some(9), ..admin }.validate().is_err());
    }

    #[test]
    fn user_expires_at_the_start_of_its_second() {
        let ann = Principal { expires_at: Some(9), ..Principal::new("ann") };
        assert!(!ann.has_expired(&|| 8_999) && ann.has_expired(&|| 9_000));
    }
}
