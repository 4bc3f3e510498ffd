//! Joins: puts that make parts the value of a key. `lsm/src/parts.rs` explains why GC keeps the parts.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use kv_vfs::planted_bug;
use kv_vlog::{Entry, Op, OpValue, PartKey, PartList, PartName, PartSource, UploadId, with_seqs};

use crate::error::StoreError;
use crate::extras::{StoredVersion, VersionExtras};
use crate::keeping::plan::possible_keys;
use crate::key::{InternalValue, Seq, ValuePointer, pointer};
use crate::parts::PartPointers;
use crate::range::ScanRange;
use crate::store::apply::entry::{KeysBefore, ViewAt};
use crate::store::apply::metadata::EntryMetadata;
use crate::store::view::TreeView;

impl ScanRange {
    /// Returns the range of all keys of an upload.
    #[must_use]
    pub fn of_upload(upload: UploadId) -> Self {
        Self::through(&upload.part_key(0), &upload.part_key(u32::MAX))
    }
}

/// Returns the range from the first part of a list to its last one. Other keys of the upload may lie between them.
pub(in crate::store) fn keys_of_parts(list: &PartList) -> ScanRange {
    let key = |part: Option<&PartName>| list.upload.part_key(part.map_or(0, |part| part.number));
    ScanRange::through(&key(list.parts.first()), &key(list.parts.last()))
}

/// Returns the sequence number, the key and the list of each join of an entry.
pub(in crate::store) fn joins(entry: &Entry) -> impl Iterator<Item = (Seq, &Bytes, &PartList)> {
    with_seqs(entry.at.index, entry.payload.ops()).filter_map(|(seq, op)| match op {
        Op::Put { key, value: OpValue::Parts { list, .. } } => Some((seq, key, &**list)),
        _ => None,
    })
}

/// The versions from which the joins of an entry take their parts, if an [`Op::PartsOf`] names them. An entry may have thousands of
/// joins, so its operations are searched only once.
pub(in crate::store) struct NamedVersions<'a> {
    ops: &'a [Op],
    by_join: OnceCell<BTreeMap<u16, u64>>,
}

impl<'a> NamedVersions<'a> {
    pub(in crate::store) fn new(ops: &'a [Op]) -> Self {
        Self { ops, by_join: OnceCell::new() }
    }

    /// Returns the id for the join `seq`. If several operations name one, the last one counts.
    pub(in crate::store) fn of(&self, seq: Seq) -> Option<u64> {
        let named = |op: &Op| if let Op::PartsOf { op, id } = op { Some((*op, *id)) } else { None };
        let by_join = self.by_join.get_or_init(|| self.ops.iter().filter_map(named).collect());
        by_join.get(&(seq as u16)).copied()
    }
}

/// Returns the row that has the value of the put `put`, under a key that the version `id` of an object may have.
pub(in crate::store) fn find_named_source(
    keys: &impl KeysBefore,
    object: &[u8],
    id: u64,
    put: Seq,
) -> Result<Option<StoredVersion>, StoreError> {
    for key in possible_keys(&Bytes::copy_from_slice(object), id) {
        if let Some(row) = keys.newest_row(&key)?.filter(|row| row.has_value_of(put)) {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

/// Returns the keys of parts that an entry deletes unless it is refused, each with the number of its tombstone.
pub fn joined_keys(entry: &Entry) -> impl Iterator<Item = (PartKey, Seq)> {
    let of_uploads = joins(entry).filter(|(.., list)| list.source == PartSource::Upload);
    of_uploads.flat_map(|(seq, _, list)| list.keys().map(move |(key, _)| (key, seq)))
}

/// Sequence number and parts of each join of an entry.
pub(crate) type JoinedParts = Vec<(Seq, PartPointers)>;

/// Returns the pointers that joins have copied.
pub(crate) fn pointers_of_joins(joins: &JoinedParts) -> Vec<ValuePointer> {
    joins.iter().flat_map(|(_, parts)| parts.iter()).map(|part| part.pointer).collect()
}

/// Adds the extras of the entry's joins to the memtable, and deletes the keys of their parts. The versions of the
/// entry must follow.
pub(in crate::store) fn insert_parts(
    view: &TreeView,
    entry: &Entry,
    metadata: &EntryMetadata<'_>,
    found: JoinedParts,
) {
    for (seq, parts) in found {
        view.active.set_extras(seq, VersionExtras { parts: Some(parts), metadata: metadata.of_version(seq) });
    }
    for (key, seq) in joined_keys(entry).filter(|_| !planted_bug::is("keys of joined parts not deleted")) {
        view.active.insert(&key, seq, InternalValue::Tombstone);
    }
}

/// Finds the parts of the joins of an entry whose conditions hold.
pub(crate) fn find_joined(view: &TreeView, entry: &Entry) -> Result<JoinedParts, StoreError> {
    let named = NamedVersions::new(entry.payload.ops());
    joins(entry).map(|(seq, key, list)| Ok((seq, find_parts(view, key, list, named.of(seq))?))).collect()
}

fn find_parts(
    view: &TreeView,
    key: &[u8],
    list: &PartList,
    id: Option<u64>,
) -> Result<PartPointers, StoreError> {
    let mut pointers = Vec::with_capacity(list.parts.len());
    if let PartSource::Version(seq) = list.source {
        let source = match id {
            Some(id) => find_named_source(&ViewAt(view, Seq::MAX), key, id, seq)?,
            None => view.find(key, seq)?,
        };
        let parts = source.and_then(|version| version.extras.parts).filter(|parts| parts.are_those_of(list));
        pointers.extend(parts.iter().flat_map(PartPointers::iter).map(|part| pointer(&part.pointer)));
    } else {
        // The evaluation has decided about expiry. Unlike a scan, a lookup meets no damage of other keys.
        for (key, name) in list.keys() {
            if let Some((seq, InternalValue::Pointer(at, _))) = view.get(&key, Seq::MAX)?
                && (seq, at.value_bytes) == (name.seq, name.bytes.into())
            {
                pointers.push(pointer(&at));
            }
        }
    }
    PartPointers::new(list.clone(), pointers)
        .ok_or_else(|| StoreError::Damaged("a write joins parts that this store does not have".into()))
}
