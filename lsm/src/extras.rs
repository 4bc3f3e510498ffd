//! What a version has besides its value: parts, write time, attributes, its stamp, and its revision for clients.
//!
//! Memtables, tables and cursors pass them on as one [`VersionExtras`]. Its [`VersionMetadata`] is the same on all
//! replicas, so snapshots, repairs and hashes of contents include it. No value record has any of it.
//!
//! To add a field to the metadata, give it the next flag, and give tables that use it a new format version.

use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::varint;
use kv_vlog::ATTRIBUTES_BYTES_MAX;

use crate::keeping::VersionStamp;
use crate::key::{InternalValue, Seq};
use crate::parts::PartPointers;

/// Flag of the write time, which is stored as a u32.
const WRITE_TIME: u8 = 1;
/// Flag of the attributes, which are stored with their length.
const ATTRIBUTES: u8 = 2;
/// Flag of the revision for clients, which is stored as a varint.
const REVISION: u8 = 4;
/// Flag of the stamp.
const STAMP: u8 = 8;

/// Write time and attributes of a version. The engine does not interpret them. Clones are cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionMetadata {
    written_at: Option<u32>,
    /// Behind a pointer, because each read moves this type several times.
    long: Option<Arc<LongFields>>,
    revision: Option<NonZeroU64>,
}

/// Invariant: at least one field is present.
#[derive(Debug, PartialEq, Eq)]
struct LongFields {
    /// At most [`ATTRIBUTES_BYTES_MAX`] bytes; empty if there are none.
    attributes: Bytes,
    stamp: Option<VersionStamp>,
}

impl VersionMetadata {
    /// Creates metadata. Attributes that are empty, or longer than [`ATTRIBUTES_BYTES_MAX`], count as none.
    #[must_use]
    pub fn new(written_at: Option<u32>, attributes: Bytes) -> Self {
        let long = is_in_bounds(&attributes).then(|| LongFields { attributes, stamp: None }.into());
        Self { written_at, long, revision: None }
    }

    /// Creates metadata without attributes.
    #[inline]
    pub(crate) const fn of_time(written_at: Option<u32>) -> Self {
        Self { written_at, long: None, revision: None }
    }

    /// Sets the write time, unless there is one.
    pub(crate) fn or_written_at(self, seconds: u32) -> Self {
        Self { written_at: self.written_at.or(Some(seconds)), ..self }
    }

    /// Sets the stamp. Copies the attributes, because a slice would keep a whole block in memory.
    #[must_use]
    pub fn with_stamp(self, stamp: VersionStamp) -> Self {
        let attributes = Bytes::copy_from_slice(&self.attributes());
        Self { long: Some(LongFields { attributes, stamp: Some(stamp) }.into()), ..self }
    }

    /// Returns id and lock, if a keep rule has written or replaced the version.
    #[inline]
    #[must_use]
    pub fn stamp(&self) -> Option<&VersionStamp> {
        self.long.as_ref()?.stamp.as_ref()
    }

    /// See [`VersionStamp::origin`].
    #[inline]
    pub(crate) fn origin(&self) -> Option<Seq> {
        self.stamp()?.origin
    }

    /// Sets the revision that clients see; 0: the sequence number.
    #[inline]
    #[must_use]
    pub fn with_revision(self, revision: u64) -> Self {
        Self { revision: NonZeroU64::new(revision), ..self }
    }

    /// Returns the revision that clients see, unless that is the sequence number: see [`Ownership`](crate::Ownership).
    #[inline]
    #[must_use]
    pub fn revision(&self) -> Option<u64> {
        self.revision.map(NonZeroU64::get)
    }

    /// Returns the wall clock of the leader at the write, in seconds since 1970.
    #[must_use]
    pub fn written_at(&self) -> Option<u32> {
        self.written_at
    }

    /// Returns the attributes; empty if there are none.
    #[must_use]
    pub fn attributes(&self) -> Bytes {
        self.long.as_ref().map(|long| long.attributes.clone()).unwrap_or_default()
    }

    /// Returns true if no field is present.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.flags() == 0
    }

    /// Returns the approximate length of the encoded fields, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.written_at.map_or(0, |_| size_of::<u32>())
            + self.long.as_ref().map_or(0, |long| long.attributes.len())
            + self.stamp().map_or(0, size_of_val)
            + self.revision.map_or(0, |_| size_of::<u64>())
    }

    /// Encodes the flags, and then the fields.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![self.flags()];
        self.put_fields(&mut out);
        out
    }

    /// Decodes the result of [`VersionMetadata::encode`]. The attributes are a slice of `bytes`.
    ///
    /// # Errors
    /// These are other bytes.
    pub fn decode(bytes: &Bytes) -> Result<Self, String> {
        match bytes.split_first().and_then(|(flags, rest)| MetadataFields::take(*flags, rest)) {
            Some((fields, [])) => Ok(fields.within(bytes)),
            _ => Err("the write time and attributes of a version cannot be decoded".into()),
        }
    }

    /// Returns one bit for each field that is present.
    #[inline]
    pub(crate) fn flags(&self) -> u8 {
        let of_long = |long: &LongFields| {
            u8::from(!long.attributes.is_empty()) * ATTRIBUTES + long.stamp.map_or(0, |_| STAMP)
        };
        self.written_at.map_or(0, |_| WRITE_TIME)
            | self.long.as_deref().map_or(0, of_long)
            | self.revision.map_or(0, |_| REVISION)
    }

    /// Appends the fields that are present, in the order of their flags.
    #[inline]
    pub(crate) fn put_fields(&self, out: &mut Vec<u8>) {
        if let Some(seconds) = self.written_at {
            out.extend_from_slice(&seconds.to_le_bytes());
        }
        if let Some(long) = self.long.as_ref().filter(|long| !long.attributes.is_empty()) {
            varint::put_bytes(out, &long.attributes);
        }
        if let Some(revision) = self.revision() {
            varint::put(out, revision);
        }
        if let Some(stamp) = self.stamp() {
            stamp.put(out);
        }
    }
}

fn is_in_bounds(attributes: &[u8]) -> bool {
    (1..=ATTRIBUTES_BYTES_MAX).contains(&attributes.len())
}

/// Decoded fields of a [`VersionMetadata`], which borrow their bytes. A search skips them without an allocation.
pub(crate) struct MetadataFields<'a> {
    written_at: Option<u32>,
    attributes: Option<&'a [u8]>,
    /// Bytes that begin with a valid stamp.
    stamp: Option<&'a [u8]>,
    revision: Option<NonZeroU64>,
}

impl<'a> MetadataFields<'a> {
    /// Returns true if [`MetadataFields::within`] allocates memory for fields with these flags.
    #[inline]
    pub(crate) fn need_allocation(flags: u8) -> bool {
        flags & (ATTRIBUTES | STAMP) != 0
    }

    /// Decodes the fields that `flags` names, and returns the bytes after them. `None` for an unknown flag or an invalid
    /// field.
    #[inline(always)]
    pub(crate) fn take(flags: u8, mut rest: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let mut fields = Self { written_at: None, attributes: None, stamp: None, revision: None };
        if flags & WRITE_TIME != 0 {
            let (seconds, after) = rest.split_first_chunk()?;
            (fields.written_at, rest) = (Some(u32::from_le_bytes(*seconds)), after);
        }
        if flags & ATTRIBUTES != 0 {
            let (attributes, after) = varint::get_bytes(rest).filter(|(bytes, _)| is_in_bounds(bytes))?;
            (fields.attributes, rest) = (Some(attributes), after);
        }
        if flags & REVISION != 0 {
            let (revision, after) = varint::get(rest)?;
            (fields.revision, rest) = (Some(NonZeroU64::new(revision)?), after);
        }
        match flags & !(WRITE_TIME | ATTRIBUTES | REVISION) {
            0 => Some((fields, rest)),
            STAMP => Some((Self { stamp: Some(rest), ..fields }, skip_stamp(rest)?)),
            _ => None,
        }
    }

    /// Returns the metadata. The fields must come from `owner`, of which the attributes become a slice.
    #[inline]
    pub(crate) fn within(self, owner: &Bytes) -> VersionMetadata {
        let long = self.attributes.or(self.stamp).map(|_| {
            let attributes = owner.slice_ref(self.attributes.unwrap_or_default());
            LongFields { attributes, stamp: self.stamp.and_then(|mut bytes| VersionStamp::take(&mut bytes)) }
                .into()
        });
        VersionMetadata { written_at: self.written_at, long, revision: self.revision }
    }
}

#[inline(never)]
fn skip_stamp(mut bytes: &[u8]) -> Option<&[u8]> {
    VersionStamp::take(&mut bytes).map(|_| bytes)
}

/// Everything that travels with the value of a version. A tombstone has none of it. Clones are cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionExtras {
    /// Parts of a joined value. The value of the version then points to their list.
    pub parts: Option<PartPointers>,
    /// Write time and attributes.
    pub metadata: VersionMetadata,
}

/// Extras of a version that has none.
pub(crate) static NO_EXTRAS: VersionExtras =
    VersionExtras { parts: None, metadata: VersionMetadata::of_time(None) };

impl VersionExtras {
    /// Returns the approximate memory in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.metadata.bytes() + self.parts.as_ref().map_or(0, PartPointers::memory_bytes)
    }
}

impl From<VersionMetadata> for VersionExtras {
    #[inline]
    fn from(metadata: VersionMetadata) -> Self {
        Self { parts: None, metadata }
    }
}

/// A version as memtables and tables have it.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredVersion {
    pub seq: Seq,
    pub value: InternalValue,
    pub extras: VersionExtras,
}

impl StoredVersion {
    pub(crate) fn client_revision(&self) -> u64 {
        self.extras.metadata.revision().unwrap_or(self.seq)
    }

    /// Returns the sequence number in the value record.
    pub(crate) fn record_seq(&self) -> Seq {
        self.extras.metadata.origin().unwrap_or(self.seq)
    }

    /// Returns true if this row has the value that the put with this sequence number has written.
    pub(crate) fn has_value_of(&self, put: Seq) -> bool {
        self.value != InternalValue::Tombstone && self.record_seq() == put
    }

    pub(crate) fn without_extras(self) -> (Seq, InternalValue) {
        (self.seq, self.value)
    }
}
