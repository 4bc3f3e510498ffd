//! Keys that lost tables may have contained, and temporary tables for the versions that repair finds in the
//! log and in damaged tables.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::cursor::{Cursor, MergeCursor};
use kv_lsm::key::InternalValue;
use kv_lsm::memtable::Memtable;
use kv_lsm::raw::salvage;
use kv_lsm::raw::{KeysBefore, LostKeys, StoredVersion};
use kv_lsm::table::{TableIdentity, TableOptions, TableReader, TableWriter};
use kv_lsm::{COUNTER_BYTES_END, ScanRange, Seq, StoreError, TableError, VersionMetadata};
use kv_manifest::names;
use kv_vfs::{Vfs, planted_bug};
use kv_vlog::{Entry, LogTime, Op, OpValue, seq_of, with_seqs};

use super::doubts::Certainty;
use super::found::{DamagedTable, Inventory, LostRange, RepairReport};

/// Returns the lowest sequence number of a log entry: that of its first operation.
pub(super) fn first_seq_of(index: u64) -> Seq {
    seq_of(index, 0)
}

/// Versions in tables that cannot be read.
#[derive(Debug, Default)]
pub(super) struct Lost {
    parts: Vec<LostPart>,
    /// Lowest sequence number from which on no version is lost.
    complete_from: Seq,
    /// True if no manifest says which tables there were.
    is_unbounded: bool,
}

/// Lost versions of one table: a range of keys and a range of sequence numbers, both inclusive.
#[derive(Debug)]
struct LostPart {
    range: LostRange,
    seqs: std::ops::RangeInclusive<Seq>,
    /// The damaged table, if it can be opened. Its filter and index show that most keys of the range are not lost.
    reader: Option<Arc<TableReader>>,
    /// Certainty of the keys in the range: only assumed if no table is known to be missing.
    certainty: Certainty,
}

impl Lost {
    /// Copies the readable versions of damaged tables to `scratch`. Returns the parts that are lost, missing
    /// tables included.
    pub(super) fn salvage(
        vfs: &Arc<dyn Vfs>,
        inventory: &Inventory,
        scratch: &mut Scratch,
    ) -> Result<Self, StoreError> {
        let Inventory { state, tables, damaged, missing, .. } = inventory;
        let mut parts = Vec::new();
        for table in damaged {
            let name = table.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let lost = copy_readable(vfs, table, scratch)?;
            let seqs = table.meta.as_ref().map_or(0..=Seq::MAX, |meta| meta.seq_min..=meta.seq_max);
            parts.extend(lost.into_iter().map(|lost| {
                // An unknown end of the range is the first or last key of the table, if the manifest has it.
                let bound = |known: Option<Bytes>, in_manifest: Option<&Vec<u8>>| {
                    known.or_else(|| in_manifest.map(|key| Bytes::copy_from_slice(key)))
                };
                let meta = table.meta.as_ref();
                let range = LostRange {
                    file: name.clone(),
                    from: bound(lost.from, meta.map(|meta| &meta.smallest)),
                    to: bound(lost.to, meta.map(|meta| &meta.largest)),
                    versions: None,
                };
                LostPart {
                    range,
                    seqs: seqs.clone(),
                    reader: table.reader.clone(),
                    certainty: Certainty::Unknown,
                }
            }));
        }
        parts.extend(missing.iter().map(|meta| LostPart {
            range: LostRange {
                file: names::table_name(meta.id),
                from: Some(Bytes::copy_from_slice(&meta.smallest)),
                to: Some(Bytes::copy_from_slice(&meta.largest)),
                versions: Some((meta.entries, meta.tombstones)),
            },
            seqs: meta.seq_min..=meta.seq_max,
            reader: None,
            certainty: Certainty::Unknown,
        }));
        let Some(state) = state else {
            // Only a manifest can show that no table is missing. Entry 0 has no operations.
            let file = if tables.is_empty() && damaged.is_empty() { "all tables" } else { "unknown tables" };
            let range = LostRange { file: file.into(), from: None, to: None, versions: None };
            parts.push(LostPart {
                range,
                seqs: first_seq_of(1)..=Seq::MAX,
                reader: None,
                certainty: Certainty::Assumed,
            });
            return Ok(Self { parts, complete_from: Seq::MAX, is_unbounded: true });
        };
        let complete_from = first_seq_of(state.flushed.map_or(0, |at| at.index + 1));
        Ok(Self { parts, complete_from, is_unbounded: false })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns the ranges of the tables that are known to be damaged or missing.
    pub(super) fn of_known_tables(self) -> Vec<LostRange> {
        let known = self.parts.into_iter().filter(|part| part.certainty == Certainty::Unknown);
        known.map(|part| part.range).collect()
    }

    /// Returns true if any table may be lost, because there is no complete manifest.
    pub(super) fn is_unbounded(&self) -> bool {
        self.is_unbounded
    }

    /// Returns true if this version may have been in a lost part.
    pub(super) fn may_have_held(&self, key: &[u8], seq: Seq) -> bool {
        self.parts_for(key, seq).any(|part| part.seqs.contains(&seq))
    }

    /// Returns true if a lost part may have held this version, or an older one of the key.
    pub(super) fn may_be_hidden_by(&self, key: &[u8], seq: Seq) -> bool {
        self.parts_for(key, seq).any(|part| *part.seqs.start() <= seq)
    }

    /// Returns the file name of a lost table that may have contained a newer version of the key.
    pub(super) fn may_have_overwritten(&self, key: &[u8], seq: Seq) -> Option<&str> {
        let part = self.parts_for(key, seq).find(|part| *part.seqs.end() > seq)?;
        Some(&part.range.file)
    }

    /// Returns true if a version that no table has may be garbage: the log may lack its deletion.
    pub(super) fn may_be_garbage(&self, key: &[u8], seq: Seq) -> bool {
        self.parts_for(key, seq).next().is_some()
    }

    /// Returns the parts with this key; none if all versions from `seq` on are known.
    fn parts_for(&self, key: &[u8], seq: Seq) -> impl Iterator<Item = &LostPart> {
        self.parts.iter().filter(move |part| seq < self.complete_from && part.has_key(key))
    }

    /// Returns the certainty that no version of a key is lost that is newer than `seq`. The log is complete from entry
    /// `complete_from` on.
    pub(super) fn certainty_of_key(&self, key: &[u8], seq: Seq, complete_from: u64) -> Certainty {
        let parts = self.parts_after(seq, complete_from).filter(|part| part.has_key(key));
        parts.map(|part| part.certainty).fold(Certainty::Certain, Certainty::min)
    }

    /// Returns the certainty that no version in a range of keys is lost. The log is complete from entry `complete_from` on.
    pub(super) fn certainty_of_range(&self, keys: &ScanRange, complete_from: u64) -> Certainty {
        let parts = self.parts_after(0, complete_from).filter(|LostPart { range, .. }| {
            range.to.as_ref().is_none_or(|last| keys.from <= *last)
                && range.from.as_ref().zip(keys.to.as_ref()).is_none_or(|(first, end)| first < end)
        });
        parts.map(|part| part.certainty).fold(Certainty::Certain, Certainty::min)
    }

    /// Returns the parts that may have had versions after `seq` which the log lacks.
    fn parts_after(&self, seq: Seq, complete_from: u64) -> impl Iterator<Item = &LostPart> {
        self.parts.iter().filter(move |part| {
            seq < first_seq_of(complete_from) && !part.is_in_log(complete_from) && *part.seqs.end() > seq
        })
    }

    /// Removes the parts that the log has restored. The log is complete from entry `index` on.
    pub(super) fn remove_restored(&mut self, index: u64, report: &mut RepairReport) {
        self.complete_from = self.complete_from.min(first_seq_of(index));
        self.parts.retain(|part| {
            let is_restored = part.is_in_log(index);
            if is_restored {
                report.note_restored(&part.range.file);
            }
            !is_restored
        });
        report.lost_ranges = self.parts.iter().map(|part| part.range.clone()).collect();
    }
}

impl LostPart {
    fn is_in_log(&self, complete_from: u64) -> bool {
        *self.seqs.start() >= first_seq_of(complete_from)
    }

    /// Returns true if the table's newest version of this key may be lost.
    fn has_key(&self, key: &[u8]) -> bool {
        let LostRange { from, to, .. } = &self.range;
        if from.as_ref().is_some_and(|from| *key < **from) || to.as_ref().is_some_and(|to| **to < *key) {
            return false;
        }
        match self.reader.as_ref().map(|reader| reader.get(key, Seq::MAX)) {
            Some(Ok(None)) => false,
            // The ends of the range are keys of the intact blocks beside the damage.
            Some(Ok(Some(_))) => from.as_deref() != Some(key) && to.as_deref() != Some(key),
            Some(Err(_)) | None => true,
        }
    }
}

/// Copies the readable versions of a damaged table to `scratch`. Returns the ranges of keys that are lost.
fn copy_readable(
    vfs: &Arc<dyn Vfs>,
    damaged: &DamagedTable,
    scratch: &mut Scratch,
) -> Result<Vec<LostKeys>, StoreError> {
    let (mut writer, mut is_empty) = (scratch.writer()?, true);
    let lost = salvage(vfs, &damaged.path, damaged.id, &mut |key, seq, value, extras| {
        is_empty = false;
        writer.add_with_extras(key, seq, value, extras)
    });
    let lost = match lost {
        // The disk cannot read a sector, and no version was found before it: the whole table is lost.
        Err(TableError::Io(_)) if is_empty => vec![LostKeys { from: None, to: None }],
        other => other?,
    };
    if is_empty {
        writer.abandon()?;
    } else {
        scratch.finish(writer)?;
    }
    Ok(lost)
}

/// Size at which the memtable is written to a temporary table.
const MEMTABLE_BYTES_MAX: usize = 64 << 20;
/// Number of the first temporary table. It is higher than all numbers that the new store uses while it is
/// built. If a crash leaves the tables behind, the next open of the store removes them.
const FIRST_ID: u64 = 1 << 40;

/// Temporary tables, and the memtable that becomes the next one.
pub(super) struct Scratch {
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    memtable: Arc<Memtable>,
    pub tables: Vec<Arc<TableReader>>,
    /// Paths of all temporary tables, incomplete ones included. They are deleted on drop.
    files: Vec<PathBuf>,
    /// Joined values that are as short as a counter. The versions here have no parts that would tell them from one.
    short_joins: BTreeSet<Seq>,
}

impl Scratch {
    pub(super) fn new(vfs: &Arc<dyn Vfs>, dir: &Path) -> Self {
        let (memtable, tables, files) = (Arc::default(), Vec::new(), Vec::new());
        let short_joins = BTreeSet::new();
        Self { vfs: vfs.clone(), dir: dir.into(), memtable, tables, files, short_joins }
    }

    /// Notes which versions of an entry are joined values.
    pub(super) fn note_joins(&mut self, entry: &Entry) {
        for (seq, op) in with_seqs(entry.at.index, entry.payload.ops()) {
            if let Op::Put { value: OpValue::Parts { list, .. }, .. } = op
                && list.value_bytes() < COUNTER_BYTES_END
            {
                self.short_joins.insert(seq);
            }
        }
    }

    /// Adds a version. The versions may come in any order. If one comes again without metadata, it keeps its metadata.
    pub(super) fn insert(
        &mut self,
        key: &[u8],
        seq: Seq,
        value: InternalValue,
        metadata: VersionMetadata,
    ) -> Result<(), StoreError> {
        self.memtable.insert_row(key, StoredVersion { seq, value, extras: metadata.into() });
        if self.memtable.approximate_bytes() < MEMTABLE_BYTES_MAX {
            return Ok(());
        }
        self.spill()
    }

    /// Returns a cursor for each of the tables `first`, then for each temporary table, and then for the memtable.
    pub(super) fn cursors_after(&self, first: &[Arc<TableReader>]) -> Vec<Box<dyn Cursor + Send>> {
        let tables = first.iter().chain(&self.tables).map(|table| Box::new(table.cursor()) as Box<_>);
        let memtable: Box<dyn Cursor + Send> = Box::new(self.memtable.cursor());
        tables.chain([memtable]).collect()
    }

    /// Writes the memtable to a temporary table.
    fn spill(&mut self) -> Result<(), StoreError> {
        let memtable = std::mem::take(&mut self.memtable);
        let mut writer = self.writer()?;
        let mut cursor = memtable.cursor();
        cursor.seek_first()?;
        while cursor.valid() {
            writer.add_with_extras(cursor.key(), cursor.seq(), &cursor.slot(), cursor.extras())?;
            cursor.next()?;
        }
        self.finish(writer)
    }

    /// Begins a temporary table.
    pub(super) fn writer(&mut self) -> Result<TableWriter, StoreError> {
        let table_id = FIRST_ID + self.files.len() as u64;
        let identity = TableIdentity { cluster_id: [0; 16], incarnation: 0, group_id: 0, table_id };
        self.files.push(self.dir.join(names::table_name(table_id)));
        Ok(TableWriter::create(&self.vfs, &self.dir, &identity, &TableOptions::default())?)
    }

    /// Completes a temporary table, which must not be empty.
    pub(super) fn finish(&mut self, writer: TableWriter) -> Result<(), StoreError> {
        let path = writer.path().to_path_buf();
        writer.finish()?;
        self.tables.push(TableReader::open_without_manifest(&self.vfs, &path)?);
        Ok(())
    }
}

/// All versions that were found so far, up to `seq_max`.
pub(super) struct FoundKeys<'a> {
    pub scratch: &'a Scratch,
    pub tables: &'a [Arc<TableReader>],
    pub seq_max: Seq,
}

impl FoundKeys<'_> {
    fn tables(&self) -> impl Iterator<Item = &Arc<TableReader>> {
        self.tables.iter().chain(&self.scratch.tables)
    }

    /// Returns true if an intact table of the old directory has this version.
    pub(super) fn is_in_tables(&self, key: &[u8], seq: Seq) -> Result<bool, StoreError> {
        for table in self.tables {
            if table.get(key, seq)?.is_some_and(|(found, _)| found == seq) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl KeysBefore for FoundKeys<'_> {
    fn newest(&self, key: &[u8]) -> Result<Option<(Seq, InternalValue)>, StoreError> {
        let mut versions = vec![self.scratch.memtable.get(key, self.seq_max)];
        for table in self.tables() {
            versions.push(table.get(key, self.seq_max)?);
        }
        Ok(versions.into_iter().flatten().max_by_key(|(seq, _)| *seq))
    }

    fn newest_row(&self, key: &[u8]) -> Result<Option<StoredVersion>, StoreError> {
        let mut rows = vec![self.scratch.memtable.find(key, self.seq_max)];
        for table in self.tables() {
            rows.push(table.find_version(key, self.seq_max)?);
        }
        // Of several copies, one from a segment may lack metadata.
        Ok(rows.into_iter().flatten().max_by_key(|row| (row.seq, row.extras.metadata.bytes())))
    }

    fn client_revision(&self, key: &[u8], seq: Seq) -> Result<u64, StoreError> {
        let mut versions = vec![self.scratch.memtable.find(key, seq)];
        for table in self.tables() {
            versions.push(table.find_version(key, seq)?);
        }
        let mut copies = versions.into_iter().flatten().filter(|version| version.seq == seq);
        Ok(copies.find_map(|version| version.extras.metadata.revision()).unwrap_or(seq))
    }

    fn lacks_parts(&self, key: &[u8]) -> Result<bool, StoreError> {
        let Some((seq, _)) = self.newest(key)? else { return Ok(true) };
        for table in self.tables() {
            if table
                .find_version(key, seq)?
                .is_some_and(|found| found.seq == seq && found.extras.parts.is_some())
            {
                return Ok(false);
            }
        }
        Ok(!self.scratch.short_joins.contains(&seq)
            && !planted_bug::is("repair decides entries after a hole anew"))
    }

    fn visit(
        &self,
        range: ScanRange,
        time: LogTime,
        each: &mut dyn FnMut(&[u8], Seq, u64) -> bool,
    ) -> Result<(), StoreError> {
        let mut sources: Vec<Box<dyn Cursor + Send>> = vec![Box::new(self.scratch.memtable.cursor())];
        sources.extend(self.tables().map(|table| Box::new(table.cursor()) as Box<_>));
        let (mut merge, mut last_key) = (MergeCursor::new(sources), None);
        merge.seek(&range.from, Seq::MAX)?;
        while merge.valid() && range.to.as_ref().is_none_or(|to| merge.key() < &**to) {
            if merge.seq() <= self.seq_max && last_key.as_deref() != Some(merge.key()) {
                last_key = Some(merge.key().to_vec());
                let revision = merge.extras().metadata.revision().unwrap_or(merge.seq());
                if !merge.slot().is_deleted_or_expired(time) && !each(merge.key(), merge.seq(), revision) {
                    break;
                }
            }
            merge.next()?;
        }
        Ok(())
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        self.tables.clear();
        // If this fails, the next open removes the files.
        self.files.iter().for_each(|path| drop(self.vfs.remove(path)));
    }
}
