//! Rights of users beside role and prefixes, and the guard for the last administrator.

use kv_api::users::{ListedUser, OwnUser, UserChange};

use crate::details::own_user;
use crate::{Client, Error, Grant, User, UserRole};

/// Rights of a user beside role and prefixes.
#[derive(Clone, Copy, Debug, Default)]
pub struct UserExtras {
    /// True if the token is also a secret key for S3.
    pub s3: bool,
    /// True if a retention of the mode governance yields to the user.
    pub bypass_governance: bool,
    /// True if the user can neither remove versions nor change the settings of buckets.
    pub objects_only: bool,
}

impl UserExtras {
    /// Asks the cluster for the rights of a user, but for [`UserExtras::s3`]. An unknown user has none.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn read(client: &Client, name: &str) -> Result<Self, Error> {
        let users = client.admin().listed_users().await?;
        Ok(users.iter().find(|listed| listed.user.name == name).map(Self::from).unwrap_or_default())
    }

    /// Returns the rights after a change, whose result is `changed`.
    #[must_use]
    pub fn after(self, change: &UserChange, changed: &OwnUser) -> Self {
        Self {
            s3: changed.has_secret_key,
            bypass_governance: change.bypasses_governance.unwrap_or(self.bypass_governance),
            objects_only: change.is_objects_only.unwrap_or(self.objects_only),
        }
    }
}

/// No list tells [`UserExtras::s3`].
impl From<&ListedUser> for UserExtras {
    fn from(listed: &ListedUser) -> Self {
        Self { s3: false, bypass_governance: listed.bypass_governance, objects_only: listed.objects_only }
    }
}

/// Returns true if the user is no administrator of all keys after this change.
#[must_use]
pub fn demotes(change: &UserChange) -> bool {
    let keeps_all =
        change.grants.is_empty() || change.grants.contains(&Grant { role: UserRole::Admin, prefix: None });
    change.role.is_some_and(|role| role != UserRole::Admin) || !change.prefixes.is_empty() || !keeps_all
}

/// Returns the reason to ask before this user is demoted or removed, if there is one.
///
/// # Errors
/// See [`Error`].
pub async fn last_administrator(client: &Client, name: &str) -> Result<Option<String>, Error> {
    // Any other caller keeps its own way in.
    let is_caller = own_user(client).await?.is_some_and(|own| own.user.name == name);
    Ok((is_caller && is_last_administrator(&client.admin().users().await?, name)).then(|| {
        format!("{name} is the last administrator of all keys: without one, only the node-admin.token of a node allows to change users and members")
    }))
}

/// Returns true if this user is the only administrator without prefixes, that is, of all keys.
fn is_last_administrator(users: &[User], name: &str) -> bool {
    let mut administrators =
        users.iter().filter(|user| user.role == UserRole::Admin && user.prefixes.is_empty());
    administrators.next().is_some_and(|user| user.name == name) && administrators.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: an administrator of some keys who counts as one of all keys.
    #[test]
    fn the_last_administrator_of_all_keys_is_recognised() {
        let user = |name: &str, role, prefixes: &[&'static str]| User {
            name: name.into(),
            role,
            prefixes: prefixes.iter().map(|prefix| (*prefix).into()).collect(),
        };
        let mut users = vec![
            user("app", UserRole::Admin, &["app/"]),
            user("reader", UserRole::Read, &[]),
            user("root", UserRole::Admin, &[]),
        ];
        assert!(is_last_administrator(&users, "root"));
        assert!(!is_last_administrator(&users, "app") && !is_last_administrator(&users, "reader"));
        users.push(user("root2", UserRole::Admin, &[]));
        assert!(!is_last_administrator(&users, "root") && !is_last_administrator(&users, "root2"));
    }
}
