//! The rights of a user, apart from its name and its secrets.

use bytes::Bytes;

use crate::users::{UserChange, UserRole};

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
    /// See [`User::role`](crate::users::User::role).
    pub role: UserRole,
    /// See [`User::prefixes`](crate::users::User::prefixes).
    pub prefixes: Vec<Bytes>,
    /// Differences from the rights of the role.
    pub flags: UserFlags,
}

impl UserRights {
    /// Returns the rights after a change. They may contradict each other.
    #[must_use]
    pub fn changed(self, change: UserChange) -> Self {
        Self {
            role: change.role.unwrap_or(self.role),
            prefixes: if change.replaces_prefixes { change.prefixes } else { self.prefixes },
            flags: UserFlags {
                bypasses_governance: change.bypasses_governance.unwrap_or(self.flags.bypasses_governance),
                is_objects_only: change.is_objects_only.unwrap_or(self.flags.is_objects_only),
            },
        }
    }

    /// Returns the reason if the rights contradict each other.
    #[must_use]
    pub fn contradiction(&self) -> Option<&'static str> {
        if !self.flags.is_objects_only {
            None
        } else if self.role == UserRole::Admin {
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
