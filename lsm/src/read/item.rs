//! Results of reads.

use std::borrow::Cow;

use bytes::Bytes;
use kv_vlog::Expiry;

use crate::extras::{StoredVersion, VersionExtras, VersionMetadata};
use crate::keeping::record_name;
use crate::key::{InternalValue, Seq};
use crate::key_space::{HEAD_BYTES, KeyScope, stored_key};
use crate::parts::PartPointers;
use crate::store::pins::Pin;

/// A key that a scan has returned. [`Db::value`](crate::Db::value) reads its value.
///
/// The value stays readable while the item or the scan exists, even if the key is overwritten or deleted. Do
/// not use a copy of `slot` after the item and the scan are dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanItem {
    /// The key.
    pub key: Bytes,
    /// Revision of the write that stored the value.
    pub revision: Seq,
    /// The value, or its location in a segment.
    #[doc(hidden)]
    pub slot: InternalValue,
    /// Keeps the segment file of the value from being deleted. `None` if the value is stored with its key.
    _pin: Option<Pin>,
    extras: VersionExtras,
    /// Number of the key space whose head `key` lacks.
    key_space: Option<u32>,
}

impl ScanItem {
    /// Makes an item from a version that was found in a view. `pin` is the pin of this view.
    #[inline]
    #[doc(hidden)]
    pub fn new(key: Bytes, StoredVersion { seq: revision, value, extras }: StoredVersion, pin: &Pin) -> Self {
        let pin = matches!(value, InternalValue::Pointer(..)).then(|| pin.clone());
        Self { key, revision, slot: value, _pin: pin, extras, key_space: None }
    }

    /// Makes an item from a version that has no pointer.
    pub(crate) fn unpinned(key: Bytes, StoredVersion { seq, value, extras }: StoredVersion) -> Self {
        Self { key, revision: seq, slot: value, _pin: None, extras, key_space: None }
    }

    /// Returns the parts of the value, if it is joined. `slot` then points to their list.
    #[doc(hidden)]
    #[must_use]
    pub fn parts(&self) -> Option<&PartPointers> {
        self.extras.parts.as_ref()
    }

    /// Returns the wall clock of the leader at the write, in seconds since 1970; `None` if the write has recorded none.
    #[doc(hidden)]
    #[must_use]
    pub fn written_at(&self) -> Option<u32> {
        self.metadata().written_at()
    }

    /// Returns the attributes of the version; empty if it has none.
    #[doc(hidden)]
    #[must_use]
    pub fn attributes(&self) -> Bytes {
        self.metadata().attributes()
    }

    /// Returns the revision that the clients of a node see. In a store with ranges, it may differ from `revision`.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn client_revision(&self) -> u64 {
        self.extras.metadata.revision().unwrap_or(self.revision)
    }

    /// Returns write time and attributes.
    #[doc(hidden)]
    #[must_use]
    pub fn metadata(&self) -> &VersionMetadata {
        &self.extras.metadata
    }

    /// Returns an item with a stored key as a reader with this scope sees it.
    #[inline]
    pub(crate) fn in_scope(mut self, scope: KeyScope) -> Self {
        if let KeyScope::Named(number) = scope {
            self.key = self.key.slice(HEAD_BYTES.min(self.key.len())..);
            self.key_space = Some(number);
        }
        self
    }

    /// Returns the stored key, the version, and the pin that keeps its files.
    pub(super) fn into_version(self) -> (Bytes, StoredVersion, Option<Pin>) {
        // A copy, because the key may be a slice of a block or of a request.
        let key = self.stored_key().into_owned().into();
        (key, StoredVersion { seq: self.revision, value: self.slot, extras: self.extras }, self._pin)
    }

    /// Returns the key and the sequence number in the record of the value.
    #[inline]
    #[doc(hidden)]
    pub fn record_name(&self) -> (Cow<'_, [u8]>, Seq) {
        match self.key_space {
            Some(_) => (self.stored_key(), self.revision),
            None => record_name(&self.key, self.revision, self.metadata()),
        }
    }

    /// Returns the key that tables have.
    #[inline]
    pub(crate) fn stored_key(&self) -> Cow<'_, [u8]> {
        match self.key_space {
            Some(number) => Cow::Owned(stored_key(number, &self.key)),
            None => Cow::Borrowed(&self.key),
        }
    }
}

/// Result of one step of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanStep {
    /// The next key.
    Item(ScanItem),
    /// The maximum number of versions was read before an item was found. The scan continues at this key.
    Paused(Bytes),
    /// No more keys.
    End,
}

/// A value that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The value, or the requested part.
    pub value: Bytes,
    /// Revision of the write that stored the value.
    pub revision: Seq,
    /// Length of the whole value in bytes.
    pub value_bytes: u64,
    /// Expiry of the value.
    pub expires: Expiry,
}
