//! Users as the store contains them. Each is a key below [`USER_PREFIX`], so users are replicated like all data.
//! `docs/dev/format/objects.md` describes the bytes.

mod access_record;
mod provision;
mod rules;
mod s3_key;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::kv::Revision;
use kv_api::limits::USERS_MAX;
use kv_api::system_keys::USER_PREFIX;
use kv_api::users::record::UserRecord;
use kv_lsm::{ScanRange, Store, StoreError};

pub use self::access_record::TokenRule;
pub(crate) use self::access_record::{lacks_access_record, set_anonymous};
pub(crate) use self::provision::ProvisionPlan;
pub use self::provision::{ConfiguredKey, Provision};
pub use self::rules::{AccessRules, why_secret_is_needed};
pub use self::s3_key::AccessKey;

/// All keys below [`USER_PREFIX`] as of one time: value and revision, by the rest of the key.
#[derive(Debug, Default)]
pub(crate) struct StoredUsers(BTreeMap<String, (Bytes, Revision)>);

impl StoredUsers {
    pub(crate) fn read(store: &Arc<Store>) -> Result<Self, StoreError> {
        let mut stored = BTreeMap::new();
        for item in store.snapshot().scan(ScanRange::prefix(USER_PREFIX))? {
            let item = item?;
            // The oldest version let clients write any key.
            if let Some(Ok(name)) = item.key.strip_prefix(USER_PREFIX).map(str::from_utf8) {
                stored.insert(name.into(), (store.read(&item, None)?.value, item.client_revision()));
            }
        }
        Ok(Self(stored))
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
        self.0.get(name).map(|(_, revision)| *revision)
    }

    fn value(&self, name: &str) -> Option<&[u8]> {
        self.0.get(name).map(|(value, _)| &**value)
    }
}

pub(crate) fn key_of(name: &str) -> Bytes {
    [USER_PREFIX, name.as_bytes()].concat().into()
}

pub(crate) fn too_many_users() -> KvError {
    KvError::invalid(format!("there are {USERS_MAX} users, which is the maximum: remove some"))
}
