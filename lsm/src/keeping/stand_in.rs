//! The delete marker that stands in for the lost newest version of an object.
//!
//! Its id is the lowest one above the remaining versions. So a restore of the lost version puts that in front of the marker.

use bytes::Bytes;
use kv_vlog::Expiry;

use super::stamp::VersionStamp;
use crate::extras::{StoredVersion, VersionMetadata};
use crate::key::{InternalValue, Seq};

/// Returns the hidden key and the row of the marker; `None` unless the newest remaining version is a hidden value. `seq` and
/// `newest` are of that version. `written_at`: the write time of the lost one, if that is known.
pub fn stand_in_marker(
    object: &[u8],
    seq: Seq,
    newest: &VersionMetadata,
    written_at: Option<u32>,
) -> Option<(Bytes, StoredVersion)> {
    let VersionStamp { id, replaced_at, .. } = *newest.stamp().filter(|stamp| !stamp.is_marker)?;
    let written_at = written_at.or(newest.written_at().max(Some(replaced_at?)));
    let stamp =
        VersionStamp { id: id.checked_add(1)?, is_marker: true, replaced_at, ..VersionStamp::default() };
    let metadata = VersionMetadata::of_time(written_at).with_revision(newest.revision().unwrap_or(0));
    let value = InternalValue::Inline(Bytes::new(), Expiry::NEVER);
    Some((stamp.hidden_key(object), StoredVersion { seq, value, extras: metadata.with_stamp(stamp).into() }))
}
