//! Converts ids and locks between the engine and the wire.

use kv_api::versions::{LockMode, ObjectLock, ObjectRetention, VersionFacts};
use kv_lsm::keeping::{RetainUntil, RetentionMode, VersionLock, VersionStamp};

use crate::ranges::engine_mode;

pub(super) fn facts_of(stamp: &VersionStamp) -> VersionFacts {
    let VersionStamp { id, is_null, is_marker, lock, replaced_at, .. } = *stamp;
    let retention = lock.retention.map(|RetainUntil { mode, until }| match mode {
        RetentionMode::Governance => ObjectRetention { mode: LockMode::Governance, until },
        RetentionMode::Compliance => ObjectRetention { mode: LockMode::Compliance, until },
    });
    VersionFacts {
        id,
        is_null,
        is_marker,
        lock: ObjectLock { retention, has_legal_hold: lock.has_legal_hold },
        replaced_at,
    }
}

pub(in crate::service) fn engine_stamp(facts: VersionFacts) -> VersionStamp {
    let VersionFacts { id, is_null, is_marker, lock, replaced_at } = facts;
    VersionStamp { id, is_null, is_marker, lock: engine_lock(lock), replaced_at, origin: None }
}

pub(in crate::service) fn engine_lock(lock: ObjectLock) -> VersionLock {
    VersionLock { retention: lock.retention.map(engine_retention), has_legal_hold: lock.has_legal_hold }
}

pub(in crate::service) fn engine_retention(retention: ObjectRetention) -> RetainUntil {
    RetainUntil { mode: engine_mode(retention.mode), until: retention.until }
}
