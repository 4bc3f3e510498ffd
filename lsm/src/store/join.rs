//! Joins: puts that make parts the value of a key. `parts.rs` explains why GC keeps the parts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::planted_bug;
use kv_vlog::{
    Entry, Expiry, Op, OpValue, PartKey, PartList, PartName, PartSource, Pointer, UploadId, with_seqs,
};

use super::StoreInner;
use super::entry::{KeysBefore, ViewAt};
use super::lost_records::{RecordName, TakenValue, find_lost_records, records_of};
use super::metadata::EntryMetadata;
use super::view::{Table, TreeView};
use crate::error::StoreError;
use crate::extras::{StoredVersion, VersionExtras};
use crate::keeping::plan::possible_keys;
use crate::key::{InternalValue, Seq, ValuePointer, pointer};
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

/// Returns the id of the version from which the join `seq` takes its parts, if an [`Op::PartsOf`] names one. The last one counts.
pub(super) fn named_version(ops: &[Op], seq: Seq) -> Option<u64> {
    ops.iter().rev().find_map(|op| match op {
        Op::PartsOf { op, id } if *op == seq as u16 => Some(*id),
        _ => None,
    })
}

/// Returns the row that has the value of the put `put`, under a key that the version `id` of an object may have.
pub(super) fn find_named_source(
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
pub(crate) fn joined_keys(entry: &Entry) -> impl Iterator<Item = (PartKey, Seq)> {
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
pub(super) fn insert_parts(view: &TreeView, entry: &Entry, metadata: &EntryMetadata<'_>, found: JoinedParts) {
    for (seq, parts) in found {
        view.active.set_extras(seq, VersionExtras { parts: Some(parts), metadata: metadata.of_version(seq) });
    }
    for (key, seq) in joined_keys(entry).filter(|_| !planted_bug::is("keys of joined parts not deleted")) {
        view.active.insert(&key, seq, InternalValue::Tombstone);
    }
}

/// Finds the parts of the joins of an entry whose conditions hold.
pub(crate) fn find_joined(view: &TreeView, entry: &Entry) -> Result<JoinedParts, StoreError> {
    let ops = entry.payload.ops();
    joins(entry)
        .map(|(seq, key, list)| Ok((seq, find_parts(view, key, list, named_version(ops, seq))?)))
        .collect()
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

/// Finds the parts of an entry's joins, although damaged tables may have lost their pointers. Another replica has applied
/// the entry, so the parts exist. May wait for the object store.
///
/// GC keeps these parts: a damaged table keeps its references until it is repaired, and a repair flushes first.
pub(crate) fn find_despite_damage(shared: &StoreInner, entry: &Entry) -> Result<JoinedParts, StoreError> {
    let view = shared.tree.view();
    let find = |(seq, key, list): (Seq, &Bytes, &PartList)| {
        let mut search = PartSearch { view: &view, found: BTreeMap::new(), damaged: BTreeMap::new() };
        if let (PartSource::Version(put), Some(id)) = (list.source, named_version(entry.payload.ops(), seq)) {
            let source = TakenValue { name: (key.clone(), put), id, list: Some(list) };
            let parts = source.find(shared, list.value_bytes(), Expiry::NEVER)?.and_then(|(_, parts)| parts);
            search.add(parts);
        } else {
            search.in_readable_versions(key, list)?;
            search.in_lost_versions(shared, list)?;
        }
        let pointers = records_of(list).filter_map(|name| search.found.get(&name).copied()).collect();
        let lost = "a write joins parts whose locations are lost with a table";
        let parts =
            PartPointers::new(list.clone(), pointers).ok_or_else(|| StoreError::Damaged(lost.into()))?;
        Ok((seq, parts))
    };
    joins(entry).map(find).collect()
}

/// Search for the parts of one join.
struct PartSearch<'a> {
    view: &'a TreeView,
    found: BTreeMap<RecordName, Pointer>,
    /// Tables in which a lookup has met damage, by number.
    damaged: BTreeMap<u64, &'a Arc<Table>>,
}

impl PartSearch<'_> {
    fn add(&mut self, parts: Option<PartPointers>) {
        if let Some(parts) = parts {
            self.found.extend(records_of(parts.list()).zip(parts.iter().map(|part| pointer(&part.pointer))));
        }
    }

    fn in_readable_versions(&mut self, key: &[u8], list: &PartList) -> Result<(), StoreError> {
        if let PartSource::Version(seq) = list.source {
            let parts = self.version(key, seq)?.and_then(|version| version.extras.parts);
            self.add(parts);
            return Ok(());
        }
        for (key, seq) in records_of(list) {
            if let Some(StoredVersion { value: InternalValue::Pointer(at, _), .. }) =
                self.version(&key, seq)?
            {
                self.found.insert((key, seq), pointer(&at));
            }
        }
        Ok(())
    }

    fn in_lost_versions(&mut self, shared: &StoreInner, list: &PartList) -> Result<(), StoreError> {
        for table in self.damaged.values() {
            let wanted: BTreeSet<_> =
                records_of(list).filter(|name| !self.found.contains_key(name)).collect();
            self.found.extend(find_lost_records(shared, table, &wanted)?);
        }
        Ok(())
    }

    /// Returns exactly this version. Unlike a read, the lookup continues below a damaged table.
    fn version(&mut self, key: &[u8], seq: Seq) -> Result<Option<StoredVersion>, StoreError> {
        match self.view.find(key, seq) {
            Err(error) if error.is_damage() => {}
            found => return Ok(found?.filter(|found| found.seq == seq)),
        }
        let covers = |table: &&Arc<Table>| *table.meta.smallest <= *key && key <= &*table.meta.largest;
        for table in self.view.tables.iter().filter(covers) {
            match table.reader.find_version(key, seq) {
                Ok(Some(found)) if found.seq == seq => return Ok(Some(found)),
                Ok(_) => {}
                Err(error) if error.is_damage() => _ = self.damaged.insert(table.meta.id, table),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }
}
