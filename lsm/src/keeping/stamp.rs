//! Id and lock of a version under a keep rule.

use bytes::Bytes;
use kv_vfs::varint;
use kv_vlog::LogTime;

use super::keys::{NULL_VERSION, kept_key};
use crate::extras::VersionMetadata;
use crate::key::Seq;
use crate::read::item::ScanItem;

const NULL: u8 = 1;
const MARKER: u8 = 2;
const REPLACED: u8 = 4;
const ORIGIN: u8 = 8;

/// Strength of a retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetentionMode {
    /// Yields to a caller that may bypass it.
    Governance = 1,
    /// Can only be lengthened.
    Compliance = 2,
}

/// Time before which a version cannot be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetainUntil {
    /// Strength.
    pub mode: RetentionMode,
    /// End, in seconds since 1970.
    pub until: u64,
}

/// Protection of a version against its removal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionLock {
    /// The retention, which may have ended.
    pub retention: Option<RetainUntil>,
    /// True while no caller can remove the version, whatever its retention is.
    pub has_legal_hold: bool,
}

/// Place of a version in the history of its object, and its lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionStamp {
    /// Revision of the write that made the version. Newer versions of an object have higher ones.
    pub id: u64,
    /// True if it was written without a rule, or while that was suspended. An object has at most one such version.
    pub is_null: bool,
    /// True for a delete marker.
    pub is_marker: bool,
    /// Its lock.
    pub lock: VersionLock,
    /// Log time since which it has a hidden key; `None` for the current value.
    pub replaced_at: Option<LogTime>,
    /// Sequence number of the put of the value, if a later row has taken it over. Short values have it, too, because
    /// replicas differ in what they store in tables.
    pub origin: Option<Seq>,
}

/// Appends a mode and its seconds, or the byte 0.
pub(super) fn put_retention(out: &mut Vec<u8>, retention: Option<(RetentionMode, u64)>) {
    out.push(retention.map_or(0, |(mode, _)| mode as u8));
    if let Some((_, seconds)) = retention {
        varint::put(out, seconds);
    }
}

/// Decodes the result of [`put_retention`]. The outer `None`: these are other bytes.
pub(super) fn take_retention(rest: &mut &[u8]) -> Option<Option<(RetentionMode, u64)>> {
    let mode = match rest.split_off_first()? {
        0 => return Some(None),
        1 => RetentionMode::Governance,
        2 => RetentionMode::Compliance,
        _ => return None,
    };
    Some(Some((mode, take_number(rest)?)))
}

pub(super) fn take_number(rest: &mut &[u8]) -> Option<u64> {
    let number;
    (number, *rest) = varint::get(rest)?;
    Some(number)
}

pub(super) fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let bytes;
    (bytes, *rest) = varint::get_bytes(rest)?;
    Some(bytes)
}

pub(super) fn take_flag(rest: &mut &[u8]) -> Option<bool> {
    rest.split_off_first().filter(|byte| **byte <= 1).map(|byte| *byte == 1)
}

impl VersionLock {
    /// Returns true if the version cannot be removed at `now`, in seconds since 1970.
    #[must_use]
    pub fn holds(&self, now: u64, bypasses_governance: bool) -> bool {
        self.has_legal_hold || !self.allows_retention(None, now, bypasses_governance)
    }

    pub(super) fn allows_retention(
        &self,
        new: Option<RetainUntil>,
        now: u64,
        bypasses_governance: bool,
    ) -> bool {
        self.retention.is_none_or(|old| {
            old.until <= now
                || old.mode == RetentionMode::Governance && bypasses_governance
                || new.is_some_and(|new| new.mode == old.mode && new.until >= old.until)
        })
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_retention(out, self.retention.map(|it| (it.mode, it.until)));
        out.push(self.has_legal_hold.into());
    }

    pub(super) fn take(rest: &mut &[u8]) -> Option<Self> {
        let retention = take_retention(rest)?.map(|(mode, until)| RetainUntil { mode, until });
        Some(Self { retention, has_legal_hold: take_flag(rest)? })
    }
}

impl VersionStamp {
    /// Returns the stamp of an item. A value that was written without a rule is a null version.
    #[must_use]
    pub fn of(item: &ScanItem) -> Self {
        Self::of_row(item.revision, item.metadata())
    }

    pub fn of_row(seq: Seq, metadata: &VersionMetadata) -> Self {
        let unstamped = Self { id: metadata.revision().unwrap_or(seq), is_null: true, ..Self::default() };
        metadata.stamp().copied().unwrap_or(unstamped)
    }

    /// Returns true if this is the version `id`, which may be [`NULL_VERSION`].
    pub(super) fn is(&self, id: u64) -> bool {
        self.id == id || self.is_null && id == NULL_VERSION
    }

    /// Returns the key that this version of an object has while it is not current.
    pub(crate) fn hidden_key(&self, object: &[u8]) -> Bytes {
        kept_key(object, if self.is_null { NULL_VERSION } else { self.id })
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.push(
            u8::from(self.is_null) * NULL
                + u8::from(self.is_marker) * MARKER
                + self.replaced_at.map_or(0, |_| REPLACED)
                + self.origin.map_or(0, |_| ORIGIN),
        );
        self.lock.put(out);
        for number in [Some(self.id), self.replaced_at.map(u64::from), self.origin].into_iter().flatten() {
            varint::put(out, number);
        }
    }

    /// Inlined, so that a caller that only skips a stamp does not build it.
    #[inline(always)]
    pub(crate) fn take(rest: &mut &[u8]) -> Option<Self> {
        let flags =
            *rest.split_off_first().filter(|flags| **flags & !(NULL | MARKER | REPLACED | ORIGIN) == 0)?;
        Some(Self {
            is_null: flags & NULL != 0,
            is_marker: flags & MARKER != 0,
            lock: VersionLock::take(rest)?,
            id: take_number(rest)?,
            replaced_at: if flags & REPLACED != 0 { Some(take_number(rest)?.try_into().ok()?) } else { None },
            origin: if flags & ORIGIN != 0 { Some(take_number(rest)?) } else { None },
        })
    }
}
