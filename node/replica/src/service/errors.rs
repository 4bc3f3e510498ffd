//! Converts errors of the store for clients.

use kv_api::KvError;
use kv_lsm::StoreError;

use crate::ranges::RANGES_CHANGED;

/// Converts an error of the store. Any user may see the result.
pub(super) fn to_wire(error: &StoreError) -> KvError {
    match error {
        StoreError::Invalid(why) => KvError::Invalid(why.clone()),
        StoreError::Compacted { oldest, .. } => KvError::Compacted { oldest: *oldest },
        StoreError::Cancelled(why) if why == RANGES_CHANGED => KvError::Unavailable(why.clone()),
        damage if damage.is_damage() => KvError::Corrupt(damage.to_string()),
        other => KvError::Unavailable(other.public_text()),
    }
}

/// Converts the result of a read on another thread. `Err`: the thread has failed.
pub(super) fn read_result<T>(
    read: Result<Result<T, StoreError>, impl std::fmt::Display>,
) -> Result<T, KvError> {
    match read {
        Ok(result) => result.map_err(|error| to_wire(&error)),
        Err(error) => {
            Err(KvError::Unavailable(format!("internal task failed: {error}; it is safe to retry")))
        }
    }
}
