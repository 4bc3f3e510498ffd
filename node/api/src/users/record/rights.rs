//! The rights of a user, apart from its name and its secrets.

use crate::KvError;
use crate::users::{Grant, UserChange, UserRole};

/// Differences from the rights of a role. At most one is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UserFlags {
    /// True if a retention of the mode governance yields to the user.
    pub bypasses_governance: bool,
    /// True if the user can neither remove versions nor change the settings of buckets.
    pub is_objects_only: bool,
}

impl UserFlags {
    /// Flags of a user who may bypass governance.
    pub const BYPASSING: Self = Self { bypasses_governance: true, is_objects_only: false };
    /// Flags of an objects-only user.
    pub const OBJECTS_ONLY: Self = Self { bypasses_governance: false, is_objects_only: true };
}

/// All that decides what a user may do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserRights {
    /// See [`Principal::grants`](crate::users::Principal::grants).
    pub grants: Vec<Grant>,
    /// See [`Principal::expires_at`](crate::users::Principal::expires_at).
    pub expires_at: Option<u64>,
    /// Differences from the rights of the role.
    pub flags: UserFlags,
}

impl UserRights {
    /// Returns one role for these prefixes, or without any, for all keys.
    #[must_use]
    pub fn of_role(role: UserRole, prefixes: &[bytes::Bytes]) -> Self {
        Self { grants: Grant::for_each(role, prefixes), expires_at: None, flags: UserFlags::default() }
    }

    /// Returns the rights after a change. They may contradict each other.
    ///
    /// # Errors
    /// The change does not say which keys get which role.
    pub fn changed(self, change: UserChange) -> Result<Self, KvError> {
        Ok(Self {
            expires_at: if change.replaces_expiry { change.expires_at } else { self.expires_at },
            flags: UserFlags {
                bypasses_governance: change.bypasses_governance.unwrap_or(self.flags.bypasses_governance),
                is_objects_only: change.is_objects_only.unwrap_or(self.flags.is_objects_only),
            },
            grants: changed_grants(self.grants, change)?,
        })
    }

    /// Returns the reason if the rights contradict each other.
    #[must_use]
    pub fn contradiction(&self) -> Option<&'static str> {
        if !self.flags.is_objects_only {
            None
        } else if self.grants.iter().any(|grant| grant.role == UserRole::Admin) {
            Some(
                "an objects-only user cannot have the role admin, which could lift that limit: give it the role write, or \
                 end the limit with `kvadmin user set --no-objects-only`",
            )
        } else if self.flags.bypasses_governance {
            Some(
                "an objects-only user cannot bypass governance: `kvadmin user set` ends the one with --no-objects-only, and \
                 the other with --no-bypass-governance",
            )
        } else {
            None
        }
    }
}

fn changed_grants(before: Vec<Grant>, change: UserChange) -> Result<Vec<Grant>, KvError> {
    let first_role = before.first().map(|grant| grant.role);
    let only_role = first_role.filter(|role| before.iter().all(|grant| grant.role == *role));
    match (change.role, change.replaces_prefixes, only_role) {
        (None, false, _) => Ok(if change.grants.is_empty() { before } else { change.grants }),
        _ if !change.grants.is_empty() => Err(KvError::Invalid("give either grants, or role and prefixes".into())),
        (Some(role), true, _) | (None, true, Some(role)) => Ok(Grant::for_each(role, &change.prefixes)),
        // The role read widens no grant.
        (Some(role), false, Some(_)) | (Some(role @ UserRole::Read), false, None) => {
            Ok(before.into_iter().map(|grant| Grant { role, ..grant }).collect())
        }
        _ => Err(KvError::Invalid(
            "this user has several roles, so name all of its grants: with --read and --write, or with both --role and --prefix"
                .into(),
        )),
    }
}
