//! Repairs damaged tables: another replica has the versions that a table has lost.
//!
//! ```text
//! lost_versions    names the ranges of keys of which a table has lost versions
//! list_versions    another replica lists its newest version of each key in these ranges
//! plan_repair      what is in this list, and cannot be read here, was lost
//! repair_table     a flush; then a compaction writes the table anew, with the lost versions in place of the damage
//! ```
//!
//! The repaired table has the newest lost version of each key, or a tombstone for a key that was deleted since its
//! newest readable version. Overwritten and expired versions are not restored, so nothing may read them later:
//! - The replay of an unflushed entry would read them, and decide differently. So the entries are flushed first.
//! - Past revisions are given up.
//! - If a key was written since the oldest snapshot, a small gap remains for it. A later repair removes the gap.
//! - If a lost or hidden version may have expired since the oldest snapshot, the open snapshots keep the damaged table.
//! - A snapshot that is older than the newest version of the table delays the repair.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_manifest::TableMeta;
use kv_vfs::{Latch, planted_bug};
use kv_vlog::{Expiry, PartList};

use super::damage::{RequestedRepair, TableDamage, TableRepair};
use super::input::KeyRange;
use super::restored::RestoredVersions;
use crate::cursor::{Cursor, MergeCursor};
use crate::error::StoreError;
use crate::extras::VersionMetadata;
use crate::keeping::keys::RecordName;
use crate::keeping::record_name;
use crate::key::{InternalValue, ReadPoint, Seq};
use crate::range::ScanRange;
use crate::read::item::ScanItem;
use crate::store::view::TreeView;
use crate::store::{ExportRecord, StateExport, Store, visible_after};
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

impl ListedVersion {
    pub(crate) fn of(item: &ScanItem) -> Self {
        Self {
            key: item.key.clone(),
            seq: item.revision,
            value_bytes: item.slot.value_bytes(),
            expires: item.slot.expires(),
            value: if let InternalValue::Inline(value, _) = &item.slot { Some(value.clone()) } else { None },
            parts: item.parts().map(|parts| parts.list().clone()),
            metadata: item.metadata().clone(),
        }
    }

    pub(crate) fn record_name(&self) -> RecordName {
        let (key, seq) = record_name(&self.key, self.seq, &self.metadata);
        (if *key == *self.key { self.key.clone() } else { key.into_owned().into() }, seq)
    }

    /// Returns the approximate size in a message, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let parts = self.parts.as_ref().map_or(0, |list| size_of_val(&list.parts[..]));
        LISTED_BYTES
            + self.key.len()
            + self.metadata.bytes()
            + self.value.as_ref().map_or(0, Bytes::len)
            + parts
    }
}

impl StateExport {
    /// Lists the newest version of each key in the range: about `bytes_max` bytes, but at least one version if there is any.
    pub(crate) fn list(&self, range: ScanRange, bytes_max: usize) -> Result<VersionList, StoreError> {
        let at = self.at().map_or(0, |at| at.index);
        let (mut versions, mut bytes) = (Vec::new(), 0);
        for item in self.scan(range)? {
            let version = ListedVersion::of(&item?);
            bytes += version.bytes();
            if bytes > bytes_max && !versions.is_empty() {
                return Ok(VersionList { at, versions, is_complete: false });
            }
            versions.push(version);
        }
        Ok(VersionList { at, versions, is_complete: true })
    }
}

/// Versions of one key that can be read here.
struct ReadableKey {
    /// Sequence number of the newest one.
    newest: Seq,
    /// True if the newest one is neither deleted nor expired.
    exists: bool,
    /// Sequence number of the oldest one that hides all versions of the damaged table.
    hides_table_from: Option<Seq>,
}

/// Finds the lost versions of one table, and reads all of it. `None` if the table is obsolete.
///
/// # Errors
/// A failed read.
pub fn damage_of_table(store: &Store, id: u64) -> Result<Option<TableDamage>, StoreError> {
    let tables = store.shared.tree.view().tables.clone();
    let table = tables.iter().find(|table| table.meta.id == id);
    Ok(table.map(TableDamage::of).transpose()?)
}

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
        self.export().list(ScanRange::through(&range.smallest, &range.largest), bytes_max)
    }

    /// Finds out which versions a table has lost. `lists`: all keys in the [ranges](TableDamage::key_ranges) of the
    /// damage, from replicas that have applied all entries of this table.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] if this store has not applied all listed entries yet, or a snapshot is too old: try
    /// again later. Damage in a table with newer versions, which must be repaired first; a failed read, also of a cold file.
    pub fn plan_repair(&self, damage: TableDamage, lists: &[VersionList]) -> Result<TableRepair, StoreError> {
        let shared = &self.shared;
        let table = &damage.table;
        if damage.gaps.is_empty() {
            let restored = RestoredVersions::find(shared, table, Vec::new(), &[])?;
            return Ok(TableRepair { damage, restored, still_lost: Vec::new(), after_flush_of: None });
        }
        let TableMeta { seq_min, seq_max, .. } = table.meta;
        let at = lists.iter().map(|list| list.at).max().unwrap_or_default();
        let applied = self.applied().map_or(0, |applied| applied.index);
        if applied < at || lists.iter().any(|list| visible_after(list.at) < seq_max) {
            return Err(StoreError::Cancelled("the replicas have not applied the same entries yet".into()));
        }
        let oldest_snapshot = || match shared.tree.oldest_snapshot().map_or(Seq::MAX, |oldest| oldest.seq) {
            oldest if oldest >= seq_max => Ok(oldest),
            _ => Err(StoreError::Cancelled("a snapshot is older than versions of a damaged table".into())),
        };
        // Before the past revisions are given up for nothing, and again when no older snapshot can begin any more.
        oldest_snapshot()?;
        let running = shared.compactions.lock().reservations();
        let before = shared.tree.view();
        // Such a compaction may have read a block before it was damaged. The keys in that block would get no tombstones.
        let is_merged = |id: u64| running.iter().any(|job| job.tables.contains(&id));
        if damage.neighbours(&before).any(|other| other.reader.damage().is_some() && is_merged(other.meta.id))
        {
            return Err(StoreError::Cancelled("a compaction reads another damaged table".into()));
        }
        let (view, read_point) = shared
            .tree
            .give_up_history(|oldest, newest| damage.may_expire_between(&before, oldest.time, newest.time));
        let oldest_snapshot = oldest_snapshot()?;
        let after_flush_of = self.applied().filter(|_| !planted_bug::is("healing does not flush first"));

        let mut listed: BTreeMap<&Bytes, &ListedVersion> =
            lists.iter().flat_map(|list| &list.versions).map(|version| (&version.key, version)).collect();
        let mut deleted = Vec::new();
        let mut still_lost = Vec::new();
        for range in damage.key_ranges() {
            for (key, readable) in readable_keys(&view, &damage, &range, read_point)? {
                let is_hidden = readable.hides_table_from.is_some_and(|from| from <= oldest_snapshot);
                if readable.newest > oldest_snapshot && !is_hidden && damage.may_hold(&key) {
                    still_lost.push(key.to_vec());
                }
                // Nothing newer was lost.
                let is_known = listed.get(&key).is_some_and(|listed| listed.seq <= readable.newest);
                if is_known || readable.newest >= seq_max {
                    listed.remove(&key);
                } else if readable.exists && !listed.contains_key(&key) {
                    deleted.push(key);
                }
            }
        }
        // The others were lost in older tables.
        listed.retain(|key, version| (seq_min..=seq_max).contains(&version.seq) && damage.may_hold(key));
        let restores_nothing = listed.is_empty() && deleted.is_empty();
        // An earlier repair has left these gaps, and another one would leave them again.
        let is_repaired = table.reader.properties().gaps > 0
            && damage.gaps.iter().all(|(_, gap)| still_lost.binary_search(&gap.until.0).is_ok());
        if restores_nothing && is_repaired {
            return Err(StoreError::Cancelled("a snapshot may still see lost versions of a table".into()));
        }
        let restored =
            RestoredVersions::find(shared, table, listed.into_values().cloned().collect(), &deleted)?;
        Ok(TableRepair { damage, restored, still_lost, after_flush_of })
    }

    /// Flushes, and writes the table anew. Waits for a compaction worker.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] if another compaction has changed the table, or the disk is full: try again.
    /// [`StoreError::Invalid`] if values are [missing](TableRepair::without_value).
    pub fn repair_table(&self, mut repair: TableRepair) -> Result<(), StoreError> {
        repair.restored.complete()?;
        let table = repair.damage.table.clone();
        let needs_flush = repair.after_flush_of > self.flushed();
        let latch = Arc::new(Latch::default());
        // Requested before the flush, so that the repair comes before the compactions that this flush causes.
        self.shared
            .compactions
            .lock()
            .repairs
            .push(Arc::new(RequestedRepair { repair, latch: latch.clone() }));
        let flushed = if needs_flush { self.flush() } else { Ok(()) };
        if let Err(error) = flushed.and_then(|()| self.check_running()) {
            let is_this = |requested: &mut Arc<RequestedRepair>| Arc::ptr_eq(&requested.latch, &latch);
            let withdrawn: Vec<_> = self.shared.compactions.lock().repairs.extract_if(.., is_this).collect();
            // After the lock is released, because this may delete files.
            drop(withdrawn);
            return Err(match error {
                StoreError::NoRoom { .. } => {
                    StoreError::Cancelled(format!("a repair waits for a flush: {error}"))
                }
                other => other,
            });
        }
        self.shared.wake_compactors();
        self.executor.wait(&latch);
        self.check_running()?;
        if self.shared.tree.view().tables.iter().any(|current| Arc::ptr_eq(current, &table)) {
            return Err(StoreError::Cancelled("the compaction that repairs a table was cancelled".into()));
        }
        Ok(())
    }
}

/// Approximate size of a listed version besides its key and value, in bytes.
const LISTED_BYTES: usize = 40;

impl TableRepair {
    /// Returns the keys and revisions of which the values must still be [added](Self::add_value). For a part, these are the key of
    /// its joined value and the revision of the part, as [`StateExport::version`](crate::StateExport::version) takes them.
    #[must_use]
    pub fn without_value(&self) -> Vec<(Bytes, Seq)> {
        self.restored.missing()
    }

    /// Adds a value that another replica has sent. Writes a large value to the disk.
    ///
    /// # Errors
    /// [`StoreError::Received`] if it is damaged, or not missing. After a failed write, the repair can only be dropped.
    pub fn add_value(&mut self, record: ExportRecord) -> Result<(), StoreError> {
        self.restored.add(record)
    }
}

/// Returns the keys in the range that can be read at `read_point`. Fails if a table with newer versions than the
/// damaged one is damaged there, too: its lost versions must not come below older ones.
fn readable_keys(
    view: &TreeView,
    damage: &TableDamage,
    range: &KeyRange,
    read_point: ReadPoint,
) -> Result<BTreeMap<Bytes, ReadableKey>, StoreError> {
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
    let mut keys = BTreeMap::new();
    while merge.valid() && merge.key() <= &*range.largest {
        let seq = merge.seq();
        // The active memtable still grows.
        if merge.gap().is_none() && seq <= read_point.seq {
            let readable = keys.entry(Bytes::copy_from_slice(merge.key())).or_insert_with(|| ReadableKey {
                newest: seq,
                exists: read_point.is_live(&merge.slot()),
                hides_table_from: None,
            });
            if seq >= damage.table.meta.seq_max {
                readable.hides_table_from = Some(seq);
            }
        }
        merge.next()?;
    }
    Ok(keys)
}
