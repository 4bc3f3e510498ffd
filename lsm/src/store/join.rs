//! Joins: puts that make parts the value of a key. `parts.rs` explains why GC keeps the parts.

use bytes::Bytes;
use kv_vfs::planted_bug;
use kv_vlog::{Entry, Op, OpValue, PartKey, PartList, PartName, PartSource, UploadId, with_seqs};

use super::metadata::EntryMetadata;
use super::view::TreeView;
use crate::error::StoreError;
use crate::extras::VersionExtras;
use crate::key::{InternalValue, Seq, pointer};
use crate::parts::PartPointers;
use crate::read::values::ScanRange;

impl ScanRange {
    /// Returns the range of all keys of an upload.
    #[must_use]
    pub fn of_upload(upload: UploadId) -> Self {
        Self::through(&upload.part_key(0), &upload.part_key(u32::MAX))
    }
}

/// Returns the range from the first part of a list to its last one. Other keys of the upload may lie between them.
pub(super) fn keys_of_parts(list: &PartList) -> ScanRange {
    let key = |part: Option<&PartName>| list.upload.part_key(part.map_or(0, |part| part.number));
    ScanRange::through(&key(list.parts.first()), &key(list.parts.last()))
}

/// Returns the sequence number, the key and the list of each join of an entry.
fn joins(entry: &Entry) -> impl Iterator<Item = (Seq, &Bytes, &PartList)> {
    with_seqs(entry.at.index, entry.payload.ops()).filter_map(|(seq, op)| match op {
        Op::Put { key, value: OpValue::Parts { list, .. } } => Some((seq, key, &**list)),
        _ => None,
    })
}

/// Returns the keys of parts that an entry deletes unless it is refused, each with the number of its tombstone.
pub(crate) fn joined_keys(entry: &Entry) -> impl Iterator<Item = (PartKey, Seq)> {
    let of_uploads = joins(entry).filter(|(.., list)| list.source == PartSource::Upload);
    of_uploads.flat_map(|(seq, _, list)| list.keys().map(move |(key, _)| (key, seq)))
}

/// Adds the extras of the entry's joins to the memtable, and deletes the keys of their parts. The versions of the
/// entry must follow. After an error, the memtable has no new version.
pub(super) fn insert_parts(
    view: &TreeView,
    entry: &Entry,
    metadata: &EntryMetadata<'_>,
) -> Result<(), StoreError> {
    let find = |(seq, key, list): (Seq, &Bytes, &PartList)| Ok((seq, find_parts(view, key, list)?));
    let found: Vec<(Seq, PartPointers)> = joins(entry).map(find).collect::<Result<_, StoreError>>()?;
    for (seq, parts) in found {
        view.active.set_extras(seq, VersionExtras { parts: Some(parts), metadata: metadata.of_version(seq) });
    }
    for (key, seq) in joined_keys(entry).filter(|_| !planted_bug::is("keys of joined parts not deleted")) {
        view.active.insert(&key, seq, InternalValue::Tombstone);
    }
    Ok(())
}

fn find_parts(view: &TreeView, key: &[u8], list: &PartList) -> Result<PartPointers, StoreError> {
    let mut pointers = Vec::with_capacity(list.parts.len());
    if let PartSource::Version(seq) = list.source {
        let parts = view.find(key, seq)?.and_then(|version| version.extras.parts);
        let parts =
            parts.filter(|parts| (parts.list().upload, &parts.list().parts) == (list.upload, &list.parts));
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
