//! Repairs damaged tables: another replica has the versions that a table has lost.
//!
//! ```text
//! lost_versions    names the ranges of keys of which a table has lost versions
//! list_versions    another replica lists its newest version of each key in these ranges
//! plan_repair      what is in this list, and cannot be read here, was lost
//! repair_table     a compaction writes the table anew, with the lost versions in place of the damage
//! ```
//!
//! The repaired table has the newest lost version of each key, or a tombstone for a key that was deleted since its
//! newest readable version. Older versions are not restored:
//! - Past revisions are given up.
//! - If a key was written since the oldest snapshot, a small gap remains for it. A later repair removes the gap.
//! - A snapshot that is older than the newest version of the table delays the repair.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_vfs::Latch;
use kv_vlog::{Expiry, PartList, UploadId, ValueReader};

use super::damage::{RequestedRepair, TableDamage, TableRepair};
use super::input::KeyRange;
use crate::cursor::{Cursor, MergeCursor};
use crate::error::StoreError;
use crate::extras::{VersionExtras, VersionMetadata};
use crate::key::{InternalValue, ReadPoint, Seq, ValuePointer};
use crate::memtable::Memtable;
use crate::parts::{PartPointers, shared_key};
use crate::read::values::ScanRange;
use crate::store::view::TreeView;
use crate::store::{ExportRecord, ExportValue, Store, visible_after};
use crate::table::{CacheUse, GapCursor};

/// Newest versions of the keys in a range, as another replica has them. Deleted and expired keys are missing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionList {
    /// Index of the last log entry that the list includes.
    pub at: u64,
    /// The versions, by key.
    pub versions: Vec<ListedVersion>,
    /// False if more keys follow.
    pub is_complete: bool,
}

/// Newest version of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedVersion {
    /// The key.
    pub key: Bytes,
    /// Revision of the write.
    pub seq: Seq,
    /// Uncompressed length of the value, in bytes.
    pub value_bytes: u64,
    /// Time at which it expires.
    pub expires: Expiry,
    /// The value, if it is short: the replica stores it with the key.
    pub value: Option<Bytes>,
    /// Names of the parts, if the value is joined.
    pub parts: Option<PartList>,
    /// Write time and attributes.
    pub metadata: VersionMetadata,
}

/// Keys of a range, with the newest version of each that can be read here: its number, and whether the key exists.
type Readable = BTreeMap<Bytes, (Seq, bool)>;

impl Store {
    /// Finds the lost versions of the damaged tables. Repair the tables in this order: those with newer versions come
    /// first. Reads each damaged table.
    ///
    /// # Errors
    /// A failed read.
    pub fn lost_versions(&self) -> Result<Vec<TableDamage>, StoreError> {
        let damaged: Vec<u64> = self.damaged_tables().into_iter().map(|(table, _)| table).collect();
        let view = self.shared.tree.view();
        let damaged = view.tables.iter().filter(|table| damaged.contains(&table.meta.id));
        damaged.map(|table| Ok(TableDamage::of(table)?)).collect()
    }

    /// Lists the newest version of each key in the range, for a replica that has lost some. Returns about `bytes_max`
    /// bytes, but at least one version if there is any.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn list_versions(&self, range: &KeyRange, bytes_max: usize) -> Result<VersionList, StoreError> {
        let export = self.export();
        let at = export.at().map_or(0, |at| at.index);
        let (mut versions, mut bytes) = (Vec::new(), 0);
        for item in export.scan(ScanRange::through(&range.smallest, &range.largest))? {
            let item = item?;
            let value = match &item.slot {
                InternalValue::Inline(value, _) => Some(value.clone()),
                _ => None,
            };
            let parts = item.parts().map(|parts| parts.list().clone());
            let metadata = item.metadata().clone();
            bytes += LISTED_BYTES + item.key.len() + metadata.bytes() + value.as_ref().map_or(0, Bytes::len);
            bytes += parts.as_ref().map_or(0, |list| size_of_val(&list.parts[..]));
            if bytes > bytes_max && !versions.is_empty() {
                return Ok(VersionList { at, versions, is_complete: false });
            }
            let (value_bytes, expires) = (item.slot.value_bytes(), item.slot.expires());
            versions.push(ListedVersion {
                key: item.key,
                seq: item.revision,
                value_bytes,
                expires,
                value,
                parts,
                metadata,
            });
        }
        Ok(VersionList { at, versions, is_complete: true })
    }

    /// Finds out which versions a table has lost. `lists`: all keys in the [ranges](TableDamage::key_ranges) of the
    /// damage, from replicas that have applied all entries of this table.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] if this store has not applied all listed entries yet, or a snapshot is too old: try
    /// again later. Damage in a table with newer versions, which must be repaired first; a failed read.
    pub fn plan_repair(&self, damage: TableDamage, lists: &[VersionList]) -> Result<TableRepair, StoreError> {
        let (seq_min, seq_max) = (damage.table.meta.seq_min, damage.table.meta.seq_max);
        let at = lists.iter().map(|list| list.at).max().unwrap_or_default();
        let applied = self.applied().map_or(0, |applied| applied.index);
        if applied < at || lists.iter().any(|list| visible_after(list.at) < seq_max) {
            return Err(StoreError::Cancelled("the replicas have not applied the same entries yet".into()));
        }
        if !damage.gaps.is_empty() {
            self.shared.tree.give_up_history();
        }
        let oldest_snapshot = self.shared.tree.horizon().oldest().unwrap_or(Seq::MAX);
        if oldest_snapshot < seq_max {
            return Err(StoreError::Cancelled("a snapshot is older than versions of a damaged table".into()));
        }
        let (view, read_point) = self.shared.tree.current_read();
        let mut still_lost = Vec::new();
        let mut listed: BTreeMap<&Bytes, &ListedVersion> =
            lists.iter().flat_map(|list| &list.versions).map(|version| (&version.key, version)).collect();
        let versions = Arc::new(Memtable::default());
        for range in damage.key_ranges() {
            let readable = newest_readable(&view, &damage, &range, read_point)?;
            for (key, (seq, exists)) in &readable {
                // Nothing newer was lost.
                let is_known = listed.get(key).is_some_and(|listed| listed.seq <= *seq);
                if is_known || *seq >= seq_max {
                    listed.remove(key);
                } else if *exists && !listed.contains_key(key) {
                    versions.insert(key, seq_max, InternalValue::Tombstone);
                }
                if *seq > oldest_snapshot && damage.may_hold(key) {
                    still_lost.push(key.to_vec());
                }
            }
        }
        // The others were lost in older tables.
        listed.retain(|_, version| (seq_min..=seq_max).contains(&version.seq));
        let restores_nothing = listed.is_empty() && versions.is_empty();
        // An earlier repair has left these gaps, and another one would leave them again.
        let is_repaired = damage.table.reader.properties().gaps > 0
            && damage.gaps.iter().all(|(_, gap)| still_lost.binary_search(&gap.until.0).is_ok());
        if !still_lost.is_empty() && restores_nothing && is_repaired {
            return Err(StoreError::Cancelled("a snapshot may still see lost versions of a table".into()));
        }
        let has_long = !still_lost.is_empty() || listed.values().any(|version| version.value.is_none());
        let pointers = if has_long { self.lost_pointers(&damage)? } else { BTreeMap::new() };
        let is_still_lost = |key: &Bytes| still_lost.binary_search_by(|lost| (**lost).cmp(&**key)).is_ok();
        let lost_pointers = pointers.iter().filter(|((key, _), _)| is_still_lost(key));
        let lost_pointers = lost_pointers.map(|(_, pointer)| *pointer).collect();
        let mut without_value = BTreeMap::new();
        for ListedVersion { key, seq, value_bytes, expires, value, parts, metadata } in listed.into_values() {
            let extras = VersionExtras::from(metadata.clone());
            let pointer =
                || Some(ValuePointer { value_bytes: *value_bytes, ..*pointers.get(&(key.clone(), *seq))? });
            if let Some(list) = parts {
                let found = list.keys().filter_map(|(key, name)| pointers.get(&(shared_key(&key), name.seq)));
                let parts = PartPointers::new(list.clone(), found.map(crate::key::pointer).collect());
                let (pointer, parts) = pointer().zip(parts).ok_or_else(lost_parts)?;
                versions.set_extras(*seq, VersionExtras { parts: Some(parts), ..extras });
                versions.insert(key, *seq, InternalValue::Pointer(pointer, *expires));
                continue;
            }
            versions.set_extras(*seq, extras);
            if let Some(value) = value {
                versions.insert(key, *seq, InternalValue::Inline(value.clone(), *expires));
            } else if let Some(pointer) = pointer() {
                versions.insert(key, *seq, InternalValue::Pointer(pointer, *expires));
            } else if UploadId::of_key(key).is_some() {
                // A join needs its parts in segments.
                return Err(lost_parts());
            } else {
                without_value.insert((key.clone(), *seq), *expires);
            }
        }
        Ok(TableRepair { damage, versions, still_lost, lost_pointers, without_value })
    }

    /// Returns the lost pointers of a table, by the keys and versions that the segments have beside the values.
    fn lost_pointers(
        &self,
        damage: &TableDamage,
    ) -> Result<BTreeMap<(Bytes, Seq), ValuePointer>, StoreError> {
        let shared = &self.shared;
        let mut readers: BTreeMap<u64, Option<ValueReader>> = BTreeMap::new();
        let mut found = BTreeMap::new();
        for pointer in damage.table.reader.missing_refs()? {
            // Segment that owns the file with the value.
            let owner = shared.manifest.with_state(|state| {
                state
                    .segments
                    .get(&pointer.segment)
                    .and_then(|segment| state.owner_of(segment.file))
                    .map(|owner| owner.segment)
            });
            let Some(owner) = owner else { continue };
            let reader = readers.entry(owner).or_insert_with(|| shared.log.value_reader(owner).ok());
            let Some(reader) = reader else { continue };
            // A value that cannot be read is fetched.
            let Ok(Some(offset)) = reader.offset_of(pointer.segment, pointer.offset) else { continue };
            let Ok(head) = reader.head(offset) else { continue };
            found.insert((head.key, head.seq), ValuePointer { length: head.length, ..pointer });
        }
        Ok(found)
    }

    /// Writes the table anew. Waits for a compaction worker.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] if another compaction has changed the table: try again.
    /// [`StoreError::Invalid`] if values are [missing](TableRepair::without_value).
    pub fn repair_table(&self, repair: TableRepair) -> Result<(), StoreError> {
        if !repair.without_value.is_empty() {
            return Err(StoreError::Invalid("values of lost versions are missing".into()));
        }
        let table = repair.damage.table.clone();
        let latch = Arc::new(Latch::default());
        let requested = Arc::new(RequestedRepair { repair, latch: latch.clone() });
        self.shared.compactions.lock().repairs.push(requested);
        self.check_running()?;
        self.shared.wake_compactors();
        self.executor.wait(&latch);
        self.check_running()?;
        if self.shared.tree.view().tables.iter().any(|current| Arc::ptr_eq(current, &table)) {
            return Err(StoreError::Cancelled("the compaction that repairs a table was cancelled".into()));
        }
        Ok(())
    }
}

fn lost_parts() -> StoreError {
    StoreError::Damaged(
        "parts of a value are lost with their table: see `kvadmin cluster rebuild-node`".into(),
    )
}

/// Approximate size of a listed version besides its key and value, in bytes.
const LISTED_BYTES: usize = 40;

impl TableRepair {
    /// Returns the keys and revisions of which the values must still be [added](Self::add_value).
    #[must_use]
    pub fn without_value(&self) -> Vec<(Bytes, Seq)> {
        self.without_value.keys().cloned().collect()
    }

    /// Adds a value that another replica has sent.
    ///
    /// # Errors
    /// [`StoreError::Received`] if it is damaged, or not missing.
    pub fn add_value(&mut self, record: ExportRecord) -> Result<(), StoreError> {
        let ExportRecord { key, seq, value } = record;
        let value = match value {
            ExportValue::Inline(value, _) | ExportValue::InlineWith(value, ..) => value,
            ExportValue::Stored(stored)
            | ExportValue::StoredWith(stored, _)
            | ExportValue::Part(_, stored) => {
                stored.verify(&key).map_err(StoreError::Received)?;
                stored.decode().map_err(StoreError::Received)?
            }
        };
        let version = (key, seq);
        let Some(expires) = self.without_value.remove(&version) else {
            return Err(StoreError::Received("a value that was not lost".into()));
        };
        self.versions.insert(&version.0, seq, InternalValue::Inline(value, expires));
        Ok(())
    }
}

/// Returns the newest version of each key in the range that can be read. Fails if a table with newer versions than the
/// damaged one is damaged there, too: its lost versions must not come below older ones.
fn newest_readable(
    view: &TreeView,
    damage: &TableDamage,
    range: &KeyRange,
    read_point: ReadPoint,
) -> Result<Readable, StoreError> {
    let mut sources: Vec<Box<dyn Cursor + Send>> = vec![Box::new(view.active.cursor())];
    sources.extend(
        view.frozen.iter().map(|frozen| Box::new(frozen.memtable.cursor()) as Box<dyn Cursor + Send>),
    );
    let mut may_have_gaps = false;
    // The tables with the newest versions come first.
    for table in view.tables.iter() {
        may_have_gaps |= table.meta.id == damage.table();
        if !range.overlaps_table(&table.meta) {
            continue;
        }
        let is_damaged = table.reader.damage().is_some() || table.reader.properties().gaps > 0;
        sources.push(match may_have_gaps && is_damaged {
            true => Box::new(GapCursor::new(table.reader.clone())),
            false => Box::new(table.reader.cursor_with(CacheUse::Bypass)),
        });
    }
    let mut merge = MergeCursor::new(sources);
    merge.seek(&range.smallest, Seq::MAX)?;
    let mut readable = Readable::new();
    while merge.valid() && merge.key() <= &*range.largest {
        if merge.gap().is_none() && !readable.contains_key(merge.key()) {
            let exists = read_point.is_live(&merge.slot());
            readable.insert(Bytes::copy_from_slice(merge.key()), (merge.seq(), exists));
        }
        merge.next()?;
    }
    Ok(readable)
}
