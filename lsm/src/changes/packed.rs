//! Encoding of one change, in memory and in files. `docs/dev/format/changes.md` has the bytes.

use bytes::{Buf as _, BufMut, Bytes};
use kv_vlog::{Expiry, KEPT_PREFIX, LogTime};

use super::{ChangeFacts, LABEL_MAX, StoredChange, StoredKind};
use crate::key::Seq;

/// Length of an encoded change without its key and its version id.
pub(super) const CHANGE_BYTES: usize = 28;
/// Encoded length of the value of a delete.
const DELETED: u64 = u64::MAX;
/// Flags: the kind. 0: a put or a delete, as the length of the value tells.
const KIND_BITS: u8 = 7;
const OLD_VERSION: u8 = 8;
const HAS_VERSION_ID: u8 = 16;
/// The label is in the flags 32 and 64.
const LABEL_SHIFT: u8 = 5;
/// Set with any other flag. Programs that take the flags for a part of the key's length then refuse the file `CHANGES`.
const HAS_FLAGS: u8 = 128;

/// A change that borrows its key.
#[derive(Clone, Copy)]
pub(super) struct PackedChange<'a> {
    pub key: &'a [u8],
    pub revision: Seq,
    pub put: Option<(u64, Expiry)>,
    pub facts: ChangeFacts,
}

impl<'a> PackedChange<'a> {
    /// Returns a put or a delete without a version.
    pub(super) fn plain(key: &'a [u8], revision: Seq, put: Option<(u64, Expiry)>, time: LogTime) -> Self {
        let kind = if put.is_some() { StoredKind::Put } else { StoredKind::Delete };
        Self {
            key,
            revision,
            put,
            facts: ChangeFacts { kind, version_id: None, is_old_version: false, label: 0, time },
        }
    }

    /// Removes the first change from `bytes`. Returns `None` if they have no whole one.
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let revision = bytes.try_get_u64_le().ok()?;
        let value_bytes = bytes.try_get_u64_le().ok()?;
        let expires = Expiry::from_stored(bytes.try_get_u32_le().ok()?);
        let time = bytes.try_get_u32_le().ok()?;
        let key_bytes = bytes.try_get_uint_le(3).ok()? as usize;
        let flags = bytes.try_get_u8().ok()?;
        let put = (value_bytes != DELETED).then_some((value_bytes, expires));
        let mut change = Self::plain(bytes.split_off(..key_bytes)?, revision, put, time);
        change.facts.kind = match flags & KIND_BITS {
            0 => change.facts.kind,
            1 => StoredKind::DeleteMarker,
            2 => StoredKind::VersionRemoved,
            3 => StoredKind::Amendment,
            _ => return None,
        };
        change.facts.is_old_version = flags & OLD_VERSION != 0;
        change.facts.label = flags >> LABEL_SHIFT & LABEL_MAX;
        if flags & HAS_VERSION_ID != 0 {
            change.facts.version_id = Some(bytes.try_get_u64_le().ok()?);
        }
        Some(change)
    }

    pub(super) fn first_of(mut bytes: &'a [u8]) -> Option<Self> {
        Self::take(&mut bytes)
    }

    pub(super) fn append_to(self, block: &mut impl BufMut) {
        let ChangeFacts { kind, version_id, is_old_version, label, time } = self.facts;
        let kind = match kind {
            StoredKind::Put | StoredKind::Delete => 0,
            StoredKind::DeleteMarker => 1,
            StoredKind::VersionRemoved => 2,
            StoredKind::Amendment => 3,
        };
        let flags = kind + u8::from(is_old_version) * OLD_VERSION + version_id.map_or(0, |_| HAS_VERSION_ID);
        let flags = flags | label << LABEL_SHIFT;
        let flags = if flags == 0 { 0 } else { flags | HAS_FLAGS };
        let (value_bytes, expires) = self.put.unwrap_or((DELETED, Expiry::NEVER));
        block.put_u64_le(self.revision);
        block.put_u64_le(value_bytes);
        block.put_u32_le(expires.stored());
        block.put_u32_le(time);
        block.put_u32_le(self.key.len() as u32 | u32::from(flags) << 24);
        block.put_slice(self.key);
        if let Some(id) = version_id {
            block.put_u64_le(id);
        }
    }

    pub(super) fn bytes(self) -> usize {
        CHANGE_BYTES + self.key.len() + self.facts.version_id.map_or(0, |id| size_of_val(&id))
    }

    /// Returns true for the hidden key of a version, which only moves need.
    pub(super) fn is_hidden(self) -> bool {
        self.key.starts_with(KEPT_PREFIX)
    }
}

/// Calls `each` with the encoded changes after the revision `after`. Returns false as soon as `each` does.
pub(super) fn visit_packed(
    changes: &Bytes,
    after: Seq,
    each: &mut dyn FnMut(&StoredChange, ChangeFacts) -> bool,
) -> bool {
    let mut rest = &changes[..];
    while let Some(PackedChange { key, revision, put, facts }) = PackedChange::take(&mut rest) {
        if revision > after && !each(&StoredChange { key: changes.slice_ref(key), revision, put }, facts) {
            return false;
        }
    }
    true
}
