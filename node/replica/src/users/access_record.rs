//! The access record, which says what callers without a token may do, and the hold after a repair.
//!
//! Invariants
//! 1. Callers without a token are no administrators while a user exists.
//! 2. The entry that adds or removes a user closes a store that would be open without users. So no removal opens one.
//! 3. Only `kvadmin access set` gives these callers a right that they lack.

use bytes::Bytes;
use kv_api::system_keys::{ACCESS_CLOSED, ACCESS_KEY, HOLD_KEY, RecordKind};
use kv_api::users::{StoreAccess, UserRole};
use kv_lsm::{Store, StoreError};
use kv_vlog::Op;
use serde::{Deserialize, Serialize};

use super::{StoredUsers, provision};
use crate::catalog::put;

/// Effect of the setting `require_tokens` on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenRule {
    /// A store without an access record is open.
    BeginsOpen,
    /// A store without an access record is closed, and gets one.
    BeginsClosed,
    /// This node refuses callers without a token whatever the record says, and closes the store at its start.
    Always,
}

impl TokenRule {
    /// Returns true if the node writes a missing access record.
    #[must_use]
    pub fn closes_new_store(self) -> bool {
        self != Self::BeginsOpen
    }

    /// Returns the operations for the first entry of a new store. An entry of their own would hide an emptied directory.
    #[must_use]
    pub fn first_ops(self) -> Vec<Op> {
        Vec::from_iter(self.closes_new_store().then(|| set_anonymous(None)))
    }
}

/// Returns the operation that gives callers without a token this role.
pub(crate) fn set_anonymous(role: Option<UserRole>) -> Op {
    put(ACCESS_KEY.into(), role.map_or(Bytes::from_static(ACCESS_CLOSED), |role| role.to_string().into()))
}

/// Returns true if the store has neither an access record nor a hold. The filters of the tables keep damage in other keys
/// from failing this.
pub(crate) fn lacks_access_record(store: &Store) -> Result<bool, StoreError> {
    Ok(store.get(ACCESS_KEY, None)?.is_none() && store.get(HOLD_KEY, None)?.is_none())
}

impl StoredUsers {
    /// Returns the access to this store through a node with this rule.
    pub(crate) fn access(&self, rule: TokenRule) -> StoreAccess {
        let role = match self.recorded_role() {
            _ if rule == TokenRule::Always => None,
            Some(role) => role,
            // Data from before the record is also closed by a key that its settings once had.
            None if rule.closes_new_store() || provision::had_key(self) => None,
            None => Some(UserRole::Admin),
        };
        let role = role.filter(|role| *role != UserRole::Admin || self.names().next().is_none());
        StoreAccess::new(role, self.value_of(HOLD_KEY).is_some())
    }

    pub(crate) fn has_access_record(&self) -> bool {
        self.value_of(ACCESS_KEY).is_some()
    }

    /// Returns true if a change of the users must also close the store.
    pub(crate) fn is_open_without_users(&self) -> bool {
        matches!(self.recorded_role(), None | Some(Some(UserRole::Admin)))
    }

    /// `None`: there is no record. One of a later program gives no role.
    fn recorded_role(&self) -> Option<Option<UserRole>> {
        let word = self.value_of(ACCESS_KEY)?;
        Some(
            [UserRole::Read, UserRole::Write, UserRole::Admin]
                .into_iter()
                .find(|role| role.to_string().as_bytes() == word),
        )
    }

    fn value_of(&self, key: &[u8]) -> Option<&[u8]> {
        self.value(RecordKind::USERS.name_in(key)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a word of a later program, a setting, or a lost closing that opens a store.
    #[test]
    fn record_decides_unless_users_or_the_setting_forbid_it() {
        use TokenRule::{Always, BeginsClosed, BeginsOpen};
        use UserRole::{Admin, Read, Write};
        for (word, has_user, rule, role) in [
            (None, false, BeginsOpen, Some(Admin)),
            (None, true, BeginsOpen, None),
            (None, false, BeginsClosed, None),
            (Some("none"), false, BeginsOpen, None),
            (Some("owner"), false, BeginsOpen, None),
            (Some("read"), true, BeginsClosed, Some(Read)),
            (Some("write"), true, BeginsOpen, Some(Write)),
            (Some("write"), true, Always, None),
            (Some("admin"), false, BeginsClosed, Some(Admin)),
            (Some("admin"), true, BeginsOpen, None),
        ] {
            let records =
                word.map(|word| (" access", word)).into_iter().chain(has_user.then_some(("ann", "")));
            let users = StoredUsers::of(records.map(|(name, value)| (name.into(), value.into())));
            assert_eq!(users.access(rule), StoreAccess::new(role, false), "{word:?} {has_user} {rule:?}");
        }
    }
}
