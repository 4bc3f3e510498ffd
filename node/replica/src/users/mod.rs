//! Users as the store contains them. Each is a system record, so users are replicated like all data.
//! `docs/dev/format/objects.md` describes the bytes.

mod access_record;
mod provision;
mod rules;
mod s3_key;

use std::sync::Arc;

use kv_api::KvError;
use kv_api::kv::Revision;
use kv_api::limits::USERS_MAX;
use kv_api::system_keys::RecordKind;
use kv_api::users::record::UserRecord;
use kv_lsm::{Store, StoreError};

pub use self::access_record::TokenRule;
pub(crate) use self::access_record::{lacks_access_record, set_anonymous};
pub(crate) use self::provision::ProvisionPlan;
pub use self::provision::{ConfiguredKey, Provision};
pub use self::rules::{AccessRules, why_secret_is_needed};
pub use self::s3_key::AccessKey;
use crate::catalog::{Catalog, StoredRecords};

/// All records of [`RecordKind::USERS`] as of one time.
#[derive(Debug, Default)]
pub(crate) struct StoredUsers(StoredRecords);

impl StoredUsers {
    pub(crate) fn read(store: &Arc<Store>) -> Result<Self, StoreError> {
        Catalog::of(store).records(&RecordKind::USERS).map(Self)
    }

    /// Returns records with these names and values.
    #[cfg(test)]
    fn of(records: impl IntoIterator<Item = (String, bytes::Bytes)>) -> Self {
        let stored = |value| crate::catalog::StoredRecord::at(1, value);
        Self(records.into_iter().map(|(name, value)| (name, stored(value))).collect())
    }

    /// Returns the names of the users, without those of the other records among them.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0
            .keys()
            .map(String::as_str)
            .filter(|name| *name != provision::HISTORY_NAME && !name.starts_with(' '))
    }

    /// Returns `None` if there is no such user, or if its format is unknown.
    pub(crate) fn record(&self, name: &str) -> Option<UserRecord> {
        UserRecord::decode(self.value(name)?)
    }

    pub(crate) fn revision(&self, name: &str) -> Option<Revision> {
        self.0.get(name).map(|stored| stored.revision)
    }

    fn value(&self, name: &str) -> Option<&[u8]> {
        self.0.get(name).map(|stored| &*stored.value)
    }
}

pub(crate) fn too_many_users() -> KvError {
    KvError::invalid(format!("there are {USERS_MAX} users, which is the maximum: remove some"))
}
