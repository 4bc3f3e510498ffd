//! Joined values: versions whose value consists of parts, and the joins that make them.
//!
//! A join takes the pointers of its parts from the tree, where their keys have them. So memtables can point into
//! complete segments. GC still keeps these values, because a table points to each of them until the join is flushed:
//! - Until then, no table has a newer version of the part's key, so no compaction drops it as overwritten.
//! - Compactions judge expiry by a log time before the join, at which the part was still valid.
//! - One change-set records the table with the joined value and the tombstones of its parts' keys.
//! - If a compaction rewrites the pointer meanwhile, GC also keeps the old one valid (`store/taken_pointers.rs`).
//!
//! A join may also take all parts of a version of its object. That version is then the newest one of its key, so the same holds
//! for it. Thus any number of versions of one object may point to a part, under its own key and under hidden ones.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::varint;
use kv_vlog::{PartKey, PartList, PartName, Pointer};
use xxhash_rust::xxh3::Xxh3;

use crate::key::{InternalValue, Seq, ValuePointer, pointer, value_pointer};

/// Names and locations of the parts of a value. Clones are cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartPointers(Arc<Inner>);

#[derive(Debug, PartialEq, Eq)]
struct Inner {
    list: PartList,
    /// For each part, its location, and the offset of its end in the value.
    places: Vec<(Pointer, u64)>,
}

/// One part of a joined value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartPointer {
    /// Key in the record of the part.
    pub key: PartKey,
    /// Sequence number in the record of the part.
    pub seq: Seq,
    /// Location of the record.
    pub pointer: ValuePointer,
    /// Bytes of the value that the part has.
    pub range: Range<u64>,
}

/// Hash of the names of the parts of a value. Versions that share their parts have the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartsName([u8; 16]);

impl PartsName {
    /// Returns the name of the parts in a list, whatever their source is.
    #[must_use]
    pub fn of(list: &PartList) -> Self {
        let mut hash = Xxh3::new();
        hash.update(&list.upload.0);
        for PartName { number, seq, bytes } in &list.parts {
            hash.update(&number.to_le_bytes());
            hash.update(&seq.to_le_bytes());
            hash.update(&bytes.to_le_bytes());
        }
        Self(hash.digest128().to_le_bytes())
    }
}

impl PartPointers {
    /// Returns `None` unless there is one pointer for each part of the list.
    pub(crate) fn new(list: PartList, pointers: Vec<Pointer>) -> Option<Self> {
        let ends = list.parts.iter().scan(0, |end, part| {
            *end += u64::from(part.bytes);
            Some(*end)
        });
        let places =
            (pointers.len() == list.parts.len()).then(|| pointers.into_iter().zip(ends).collect())?;
        Some(Self(Arc::new(Inner { list, places })))
    }

    /// Returns the names of the parts.
    #[must_use]
    pub fn list(&self) -> &PartList {
        &self.0.list
    }

    /// Returns true if the list names the same parts, whatever its source is.
    pub(crate) fn are_those_of(&self, list: &PartList) -> bool {
        (self.list().upload, &self.list().parts) == (list.upload, &list.parts)
    }

    /// Returns the parts in order.
    pub fn iter(&self) -> impl Iterator<Item = PartPointer> {
        self.from(0)
    }

    /// Returns the parts from the one at this position of the list on.
    pub fn from(&self, first: usize) -> impl Iterator<Item = PartPointer> {
        let Inner { list, places } = &*self.0;
        (first..).map_while(move |position| {
            let PartName { number, seq, bytes } = *list.parts.get(position)?;
            let (at, end) = *places.get(position)?;
            let (pointer, value_bytes) = (value_pointer(at, bytes.into()), u64::from(bytes));
            Some(PartPointer {
                key: list.upload.part_key(number),
                seq,
                pointer,
                range: end - value_bytes..end,
            })
        })
    }

    /// Returns the same parts with the pointers that `rewrite` gives them; `None` if it changes none.
    pub(crate) fn rewritten(&self, rewrite: impl Fn(&ValuePointer) -> ValuePointer) -> Option<Self> {
        let new = |part: PartPointer| (pointer(&rewrite(&part.pointer)), part.range.end);
        let places: Vec<_> = self.iter().map(new).collect();
        (places != self.0.places).then(|| Self(Arc::new(Inner { list: self.0.list.clone(), places })))
    }

    /// Returns the position in the list of the part that has the byte at `offset`.
    pub(crate) fn position_of(&self, offset: u64) -> usize {
        self.0.places.partition_point(|(_, end)| *end <= offset)
    }

    /// Returns the parts that have bytes of `range`, and the empty ones between them. Each comes with the range of these
    /// bytes in the part.
    pub fn within(&self, range: Range<u64>) -> impl Iterator<Item = (PartPointer, Range<u64>)> {
        self.from(self.position_of(range.start)).map_while(move |part| {
            let (start, end) = (part.range.start.max(range.start), part.range.end.min(range.end));
            let in_part = (start < range.end).then(|| start - part.range.start..end - part.range.start)?;
            Some((part, in_part))
        })
    }

    /// Returns the approximate memory in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.places.len() * size_of::<(PartName, Pointer, u64)>()
    }

    /// Encodes the parts for a table.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        varint::put_bytes(&mut out, &self.0.list.encode());
        let mut before = Pointer { segment: 0, offset: 0, length: 0 };
        for (at, _) in &self.0.places {
            varint::put_difference(&mut out, before.segment, at.segment);
            varint::put(&mut out, at.offset.into());
            varint::put_difference(&mut out, before.length.into(), at.length.into());
            before = *at;
        }
        out
    }

    /// Decodes the result of [`PartPointers::encode`]; `None` for other bytes.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (list, mut rest) = varint::get_bytes(bytes)?;
        let list = PartList::decode(list).ok()?;
        let mut pointers = Vec::with_capacity(list.parts.len());
        let mut before = Pointer { segment: 0, offset: 0, length: 0 };
        for _ in &list.parts {
            let (segment, offset, length);
            (segment, rest) = varint::get_difference(rest, before.segment)?;
            (offset, rest) = varint::get(rest)?;
            (length, rest) = varint::get_difference(rest, before.length.into())?;
            before = Pointer { segment, offset: offset.try_into().ok()?, length: length.try_into().ok()? };
            pointers.push(before);
        }
        Self::new(list, pointers).filter(|_| rest.is_empty())
    }
}

/// Returns the pointers of a version: its own, and those of its parts.
pub(crate) fn pointers_of<'a>(
    value: &InternalValue,
    parts: Option<&'a PartPointers>,
) -> impl Iterator<Item = ValuePointer> + use<'a> {
    let own = if let InternalValue::Pointer(at, _) = value { Some(*at) } else { None };
    own.into_iter().chain(parts.into_iter().flat_map(PartPointers::iter).map(|part| part.pointer))
}

/// Returns the key of a part as the keys of operations and scans are.
pub(crate) fn shared_key(key: &PartKey) -> Bytes {
    Bytes::copy_from_slice(key)
}
