//! Chooses the bit that a step flips, and keeps the list of the flipped ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::cold::waiting;
use kv_lsm::key::{InternalValue, ValuePointer};
use kv_lsm::table::TableReader;
use kv_lsm::{ScanRange, Store, StoreError};
use kv_manifest::{SegmentKind, TableMeta, names};
use kv_vfs::{MemVfs, Patience, Vfs, is_bad_sector};
use kv_vlog::{Record, SegmentScanner};

use super::reads::next_index;
use crate::node::model::Model;
use crate::world::{TestProcess, dir};

/// Number of bits that are tried in a table, until one damages the wanted key.
const ATTEMPTS: usize = 40;
/// Length of the headers of an entry and of its first operation, in bytes. Damage there loses the whole entry.
const HEADERS_BYTES: u64 = 72;

/// Data in which a step flips a bit. The step does nothing if there is no such data.
#[derive(Clone, Debug)]
pub enum FlipTarget {
    /// Any byte of any table.
    AnyTable,
    /// The block with the newest flushed version of the key.
    Version(Bytes),
    /// The block with the oldest version of the key that tables have.
    OldestVersion(Bytes),
    /// The record of the key's value, or of one of its parts. If a table has the value, that of any other key.
    Value(Bytes),
    /// An unflushed entry that changes the key.
    Entry(Bytes),
    /// Any byte of any complete local segment.
    AnySegment,
}

/// Kind of data with a flipped bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlipKind {
    Table,
    Value,
    ColdValue,
    Log,
    Segment,
}

impl FlipKind {
    pub const ALL: [Self; 5] = [Self::Table, Self::Value, Self::ColdValue, Self::Log, Self::Segment];

    pub fn name(self) -> &'static str {
        match self {
            Self::Table => "a table",
            Self::Value => "a value",
            Self::ColdValue => "a cold value",
            Self::Log => "the unflushed log",
            Self::Segment => "a complete segment",
        }
    }
}

/// Flipped bit.
#[derive(Clone, Debug)]
pub struct BitFlip {
    pub kind: FlipKind,
    /// Name of the file, also if it is cold.
    pub file: String,
    pub offset: u64,
    pub mask: u8,
}

/// Returns true if the error reports damage in a file, or in the object of a cold file.
pub fn is_lost(error: &StoreError) -> bool {
    error.is_damage() || matches!(error, StoreError::Io(error) if is_bad_sector(error))
}

/// Part of the model: the damage that the store may have.
#[derive(Clone, Debug, Default)]
pub struct KnownDamage {
    /// Flips that were not healed.
    pub flips: Vec<BitFlip>,
    /// Sequence numbers of the long values that tables may contain, because the store had no intact record of them.
    pub copied: BTreeSet<u64>,
    /// True if a join has stopped the store, because neither a table nor a record has the location of one of its parts.
    pub needs_new_directory: bool,
}

impl KnownDamage {
    pub fn is_empty(&self) -> bool {
        self.flips.is_empty()
    }

    /// Returns true if both a pointer and its record may be damaged.
    pub fn is_in_tables_and_segments(&self) -> bool {
        let in_tables = self.flips.iter().filter(|flip| flip.kind == FlipKind::Table).count();
        (1..self.flips.len()).contains(&in_tables)
    }

    /// Returns true if a pointer may be damaged together with its record, or with the references of its table.
    pub fn may_hide_records(&self) -> bool {
        let files: BTreeSet<_> = self.flips.iter().map(|flip| &flip.file).collect();
        let tables_only = self.flips.iter().all(|flip| flip.kind == FlipKind::Table);
        self.is_in_tables_and_segments() || tables_only && files.len() < self.flips.len()
    }

    /// Returns true if a start or a backup may fail with this error.
    pub fn explains(&self, error: &StoreError) -> bool {
        !self.clone().take_flips_behind(error).is_empty()
    }

    /// Removes and returns the flips in the file that this error names. One flip in a table explains no error: a start
    /// needs only its footer or one of its blocks.
    pub fn take_flips_behind(&mut self, error: &StoreError) -> Vec<BitFlip> {
        let is_named = |flip: &BitFlip| is_lost(error) && error.to_string().contains(&flip.file);
        let named: Vec<_> = self.flips.iter().filter(|flip| is_named(flip)).collect();
        if matches!(named[..], [BitFlip { kind: FlipKind::Table, .. }]) {
            return Vec::new();
        }
        self.flips.extract_if(.., |flip| is_named(flip)).collect()
    }
}

/// Flips bits in the files of a running store. A later group of the log must show that each entry was durable.
pub struct BitFlipper<'a> {
    pub store: &'a Store,
    pub disk: &'a MemVfs,
    /// Has the cold files, if there are any.
    pub process: &'a TestProcess<Model>,
    pub rng: TestRng,
}

impl BitFlipper<'_> {
    pub fn flip(&mut self, target: &FlipTarget) -> Option<BitFlip> {
        match target {
            FlipTarget::AnyTable => {
                let table = self.choose(self.store.state().tables.values().cloned().collect())?;
                Some(self.flip_in(FlipKind::Table, names::table_name(table.id), 0, table.bytes))
            }
            FlipTarget::Version(key) => self.flip_version(key, self.tables_with(key).pop()?),
            FlipTarget::OldestVersion(key) => {
                self.flip_version(key, self.tables_with(key).into_iter().next()?)
            }
            FlipTarget::Value(key) => self.flip_value(key),
            FlipTarget::Entry(key) => self.flip_entry(key),
            FlipTarget::AnySegment => {
                let state = self.store.state();
                let complete =
                    state.segments.values().filter(|segment| segment.sealed.is_some() && !segment.remapped);
                let local = complete.filter(|segment| state.cold.object_of(segment.file).is_none());
                let file = names::segment_name(self.choose(local.map(|segment| segment.file).collect())?);
                let bytes = self.disk.read_file(&dir().join(&file)).unwrap();
                // Most bytes of these short files are padding.
                let used = (0..bytes.len() as u64).step_by(16).filter(|offset| bytes[*offset as usize] != 0);
                let offset = self.choose(used.collect())?;
                Some(self.flip_in(FlipKind::Segment, file, offset, 16.min(bytes.len() as u64 - offset)))
            }
        }
    }

    fn choose<T: Clone>(&mut self, items: Vec<T>) -> Option<T> {
        (!items.is_empty()).then(|| self.rng.pick(&items))
    }

    fn flip_in(&mut self, kind: FlipKind, file: String, from: u64, bytes: u64) -> BitFlip {
        let flip = BitFlip { kind, file, offset: from + self.rng.below(bytes), mask: 1 << self.rng.below(8) };
        self.toggle(&flip);
        flip
    }

    fn toggle(&self, flip: &BitFlip) {
        self.disk.corrupt(&dir().join(&flip.file), flip.offset, flip.mask).unwrap();
    }

    /// Opens a table without the caches of the store.
    fn open(&self, table: &TableMeta) -> Option<Arc<TableReader>> {
        let vfs: Arc<dyn Vfs> = Arc::new(self.disk.clone());
        TableReader::open_without_manifest(&vfs, &dir().join(names::table_name(table.id))).ok()
    }

    /// Returns the tables that have an intact version of the key, the one with the oldest version first.
    fn tables_with(&self, key: &Bytes) -> Vec<TableMeta> {
        let with_version = |table: &TableMeta| {
            let (seq, _) = self.open(table)?.get(key, u64::MAX).ok()??;
            Some((seq, table.clone()))
        };
        let by_version: BTreeMap<_, _> =
            self.store.state().tables.values().filter_map(with_version).collect();
        by_version.into_values().collect()
    }

    fn flip_version(&mut self, key: &Bytes, table: TableMeta) -> Option<BitFlip> {
        for _ in 0..ATTEMPTS {
            let flip = self.flip_in(FlipKind::Table, names::table_name(table.id), 0, table.bytes);
            if self.open(&table).is_some_and(|reader| reader.get(key, u64::MAX).is_err()) {
                return Some(flip);
            }
            self.toggle(&flip);
        }
        None
    }

    fn flip_value(&mut self, key: &Bytes) -> Option<BitFlip> {
        let items = self.store.scan(ScanRange::default()).ok()?.map_while(Result::ok);
        let mut separated: Vec<_> =
            items.filter(|item| matches!(item.slot, InternalValue::Pointer(..))).collect();
        if separated.iter().any(|item| item.key == key) {
            separated.retain(|item| item.key == key);
        }
        let item = self.choose(separated)?;
        let InternalValue::Pointer(own, _) = item.slot else { return None };
        let parts = item.parts().into_iter().flat_map(|parts| parts.iter()).map(|part| part.pointer);
        let ValuePointer { segment, offset, length, .. } = self.choose(parts.chain([own]).collect())?;
        let state = self.store.state();
        let meta = &state.segments[&segment];
        let offset = if meta.remapped {
            let owner = state.owner_of(meta.file)?.segment;
            waiting(Patience::Client, || {
                self.store.log().value_reader(owner).ok()?.offset_of(segment, offset).ok()?
            })?
        } else {
            offset
        };
        let file = names::segment_name(meta.file);
        if state.cold.object_of(meta.file).is_none() {
            return Some(self.flip_in(FlipKind::Value, file, offset.into(), length.into()));
        }
        let object =
            self.store.cold_report().unwrap().into_iter().find(|cold| cold.file == meta.file)?.object?;
        let offset = u64::from(offset) + self.rng.below(length.into());
        assert!(self.process.damage_object(&object, offset));
        Some(BitFlip { kind: FlipKind::ColdValue, file, offset, mask: 0 })
    }

    fn flip_entry(&mut self, key: &Bytes) -> Option<BitFlip> {
        let state = self.store.state();
        let unflushed = next_index(self.store.flushed());
        let mut records = Vec::new();
        for segment in
            state.segments.range(state.replay_from.unwrap_or_default()..).map(|(_, segment)| segment)
        {
            if segment.kind != SegmentKind::Log || segment.remapped {
                continue;
            }
            let file = names::segment_name(segment.file);
            let Ok(mut scanner) = SegmentScanner::open(self.disk, &dir().join(&file), None) else { continue };
            while let Ok(Ok(group)) = scanner.next_group() {
                for (offset, length, record) in group.records {
                    if let Record::Entry(entry, _) = record
                        && entry.at.index >= unflushed
                        && entry.payload.ops().iter().any(|op| op.is_change() && op.key() == key)
                    {
                        records.push((file.clone(), group.offset, u64::from(offset), u64::from(length)));
                    }
                }
            }
        }
        // Mostly an early entry, so that later ones depend on it.
        records.truncate(1 + self.rng.below(3) as usize);
        let (file, group, offset, length) = self.choose(records)?;
        let (from, bytes) =
            self.rng.pick(&[(group, HEADERS_BYTES), (offset, HEADERS_BYTES), (offset, length)]);
        Some(self.flip_in(FlipKind::Log, file, from, bytes))
    }
}
