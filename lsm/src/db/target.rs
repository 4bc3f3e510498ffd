//! Key space that a handle or an operation addresses, and the keys that it accepts.

use std::sync::{Arc, Weak};

use bytes::Bytes;

use crate::error::StoreError;
use crate::key::{MAX_KEY, ReservedKey, check_not_reserved};
use crate::key_space::{HEAD_BYTES, KeyScope, stored_key};
use crate::store::Store;

/// A key space of a database, by name. Its number changes when it is cleared.
#[derive(Debug)]
pub(super) struct KeyTarget {
    pub store: Weak<Store>,
    /// `None`: the keys outside of all key spaces.
    pub name: Option<String>,
}

impl KeyTarget {
    pub(super) fn new(store: &Arc<Store>, name: Option<&str>) -> Arc<Self> {
        Arc::new(Self { store: Arc::downgrade(store), name: name.map(str::to_owned) })
    }
}

/// Returns the error for a handle that is used together with another database.
pub(super) fn foreign_handle() -> StoreError {
    StoreError::Invalid("the key space belongs to another database, or to an earlier open of this one".into())
}

/// Returns the stored form of the key of a put, a delete or a check.
#[inline(always)]
pub(super) fn key_to_write(scope: KeyScope, key: Bytes, is_put: bool) -> Result<Bytes, StoreError> {
    let bytes_max = if matches!(scope, KeyScope::Named(_)) { MAX_KEY - HEAD_BYTES } else { MAX_KEY };
    if !(1..=bytes_max).contains(&key.len()) {
        return Err(StoreError::Invalid(format!(
            "a key has {} bytes; 1 to {bytes_max} are allowed",
            key.len()
        )));
    }
    match scope {
        KeyScope::Named(number) => Ok(stored_key(number, &key).into()),
        _ if (is_put && check_not_reserved(&key).is_err()) || scope.hides(&key) => {
            Err(StoreError::Invalid(ReservedKey.to_string()))
        }
        _ => Ok(key),
    }
}
