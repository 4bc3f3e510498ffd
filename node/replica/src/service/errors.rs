//! Converts errors of the store for clients.

use kv_api::KvError;
use kv_lsm::StoreError;

/// Converts an error of the store. Any user may see the result.
pub(super) fn to_wire(error: &StoreError) -> KvError {
    match error {
        StoreError::Invalid(why) => KvError::invalid(why.clone()),
        StoreError::Compacted { oldest, .. } => KvError::Compacted { oldest: *oldest },
        // The text of the variant names garbage collection, but reads and repairs are cancelled, too.
        StoreError::Cancelled(why) => KvError::unavailable(why.clone()),
        damage if damage.is_damage() => KvError::corrupt(damage.to_string()),
        other => KvError::unavailable(other.public_text()),
    }
}

/// Converts the result of a read on another thread. `Err`: the thread has failed.
pub(super) fn read_result<T>(
    read: Result<Result<T, StoreError>, impl std::fmt::Display>,
) -> Result<T, KvError> {
    match read {
        Ok(result) => result.map_err(|error| to_wire(&error)),
        Err(error) => {
            Err(KvError::unavailable(format!("internal task failed: {error}; it is safe to retry")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a read whose error blames garbage collection.
    #[test]
    fn cancelled_work_can_be_repeated_and_names_only_its_reason() {
        let why = "the store is stopping";
        assert_eq!(to_wire(&StoreError::Cancelled(why.into())), KvError::Unavailable(why.into()));
    }
}
