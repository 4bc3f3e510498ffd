//! Tools for a data directory that is not open. Neither the running engine nor the node needs them.
//!
//! - [`offline`] checks and reads a directory, and changes nothing.
//! - [`repair`] copies what is intact to a new directory, and makes the copy of a backup a store of its own.
//!
//! They use the internals of the engine through `kv_lsm::raw`.

pub mod offline;
pub mod repair;

#[cfg(test)]
mod tests {
    use kv_api::system_keys::{BUCKET_PREFIX, FEED_PREFIX, RecordKind, RecordScope, USER_PREFIX};

    /// Catches: a system record whose value may move to object storage, where a node might not reach it.
    #[test]
    fn system_records_stay_in_tables() {
        assert_eq!(kv_vlog::INLINE_PREFIXES, [USER_PREFIX, BUCKET_PREFIX, FEED_PREFIX]);
        for kind in RecordKind::ALL.iter().filter(|kind| kind.scope() == RecordScope::AllGroups) {
            let is_inline = kv_vlog::INLINE_PREFIXES.contains(&kind.prefix());
            assert!(is_inline, "an outage of object storage would stop the copying of users: {kind:?}");
        }
    }
}
