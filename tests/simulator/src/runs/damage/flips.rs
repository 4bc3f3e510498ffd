//! Chooses the bits that flip: mostly those that a node needs for a given key.

use std::ops::Range;
use std::path::{Path, PathBuf};

use kv_lsm::key::InternalValue;
use kv_lsm::table::TableReader;
use kv_lsm::{Seq, Store};
use kv_manifest::{SealedInfo, names};
use kv_vfs::IoMode;
use kv_vlog::format::OP_HEADER_BYTES;
use kv_vlog::{PART_PREFIX, PartKey};

use super::model::KeyName;
use crate::disk::Disk;
use crate::rng::Rng;
use crate::settings::{DATA_DIR, OBJECTS};

/// Less than the length of the shortest block of a table.
const BLOCK_START_BYTES: u64 = 24;
/// Length of the end of the log in which bits flip.
const LOG_END_BYTES: u64 = 32 << 10;

/// Data in which a bit flips.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlipTarget {
    /// The block of a table with a version of the key.
    Version,
    /// A block of a table with the keys of parts.
    PartKeys,
    /// Any byte of any table.
    AnyTable,
    /// The value of the key, or one of its parts.
    Value,
    /// The newest entries of the log.
    LogEnd,
    /// The oldest entry of the log, which Raft reads at each start.
    LogStart,
}

/// Bytes of a file, in one of which a bit is to flip.
#[derive(Clone, Debug)]
pub enum FlipSite {
    Table {
        table: u64,
        bytes: Range<u64>,
    },
    Value {
        file: u64,
        bytes: Range<u64>,
    },
    /// Header and key of a value record.
    ValueHeader {
        file: u64,
        bytes: Range<u64>,
    },
    Log {
        file: u64,
        bytes: Range<u64>,
    },
}

impl FlipSite {
    /// Returns the site of a target; `None` if the store has no such data, or cannot read it.
    pub fn find(target: FlipTarget, name: KeyName, store: &Store, rng: &Rng) -> Option<Self> {
        match target {
            FlipTarget::Version => {
                let key = name.key();
                Self::in_block(store, rng, &key, |table| matches!(table.get(&key, Seq::MAX), Ok(Some(_))))
            }
            FlipTarget::PartKeys => Self::in_block(store, rng, PART_PREFIX, |table| {
                table.properties().smallest.starts_with(b"\0")
            }),
            FlipTarget::AnyTable => {
                let tables: Vec<_> = store.tables().iter().map(|table| (table.id, table.bytes)).collect();
                rng.pick(&tables).map(|(table, bytes)| Self::Table { table, bytes: 0..bytes })
            }
            FlipTarget::Value => Self::in_value(store, rng, name),
            FlipTarget::LogStart => Self::in_oldest_entry(store),
            FlipTarget::LogEnd => {
                let state = store.state();
                let open = state.segments.values().rfind(|segment| segment.sealed.is_none())?;
                let end = store.log().written(open.segment)?;
                Some(Self::Log { file: open.file, bytes: end.saturating_sub(LOG_END_BYTES)..end })
            }
        }
    }

    fn in_block(store: &Store, rng: &Rng, key: &[u8], has_it: impl Fn(&TableReader) -> bool) -> Option<Self> {
        let block_of = |table: u64| {
            // A reader of its own, so that the store neither caches the block nor notices damage.
            let reader = TableReader::open_without_manifest(store.data_dir().0, &table_path(table)).ok()?;
            let start = reader.data_offset_range(key, None).ok()?.start;
            has_it(&reader).then_some((table, start))
        };
        let mut tables = store.tables();
        tables.sort_by_key(|table| table.seq_max);
        let blocks: Vec<_> = tables.iter().filter_map(|table| block_of(table.id)).collect();
        let (table, start) = if rng.one_in(4) { rng.pick(&blocks)? } else { *blocks.last()? };
        Some(Self::Table { table, bytes: start..start + BLOCK_START_BYTES })
    }

    fn in_oldest_entry(store: &Store) -> Option<Self> {
        let index = store.log().state().purged?.index + 1;
        let term = store.log().term_starts(index, index).first()?.term;
        let in_header = [term.to_le_bytes(), index.to_le_bytes()].concat();
        let state = store.state();
        let has_entry =
            |sealed: &SealedInfo| sealed.first_index <= Some(index) && Some(index) <= sealed.last_index;
        let file =
            state.segments.values().find(|segment| segment.sealed.as_ref().is_some_and(has_entry))?.file;
        let opened = store.data_dir().0.open_read(&segment_path(file), IoMode::Buffered).ok()?;
        let mut content = vec![0; opened.len().ok()? as usize];
        opened.read_exact_at(&mut content, 0).ok()?;
        let start = content.windows(in_header.len()).rposition(|bytes| bytes == in_header)? as u64;
        Some(Self::Log { file, bytes: start..start + in_header.len() as u64 })
    }

    fn in_value(store: &Store, rng: &Rng, name: KeyName) -> Option<Self> {
        let item = store.find(&name.key()).ok()??;
        let InternalValue::Pointer(own, _) = item.slot else { return None };
        let parts = item.parts().into_iter().flat_map(|parts| parts.iter().map(|part| part.pointer));
        let pointer = rng.pick(&parts.chain([own]).collect::<Vec<_>>())?;
        // GC may have moved the record.
        let pointer = store.pointer_rewriter().rewrite(&pointer);
        let file = store.state().segments.get(&pointer.segment)?.file;
        let start = u64::from(pointer.offset);
        let key_bytes = if pointer.length == own.length { name.key().len() } else { size_of::<PartKey>() };
        let body = start + u64::from(OP_HEADER_BYTES) + key_bytes as u64;
        Some(if rng.one_in(6) {
            Self::ValueHeader { file, bytes: start..body }
        } else {
            Self::Value { file, bytes: body..start + u64::from(pointer.length) }
        })
    }

    /// Flips a bit. Returns the name of the event; `None` if the file is gone.
    pub fn flip(&self, store: &Store, disk: &Disk, rng: &Rng) -> Option<&'static str> {
        match self {
            Self::Table { table, bytes } => {
                disk.flip_bit(&table_path(*table), bytes, rng).then_some("table_flips")
            }
            Self::Log { file, bytes } => {
                disk.flip_bit(&segment_path(*file), bytes, rng).then_some("log_flips")
            }
            Self::Value { file, bytes } | Self::ValueHeader { file, bytes } => {
                let verdicts = store.cold_report().unwrap_or_default();
                match verdicts
                    .into_iter()
                    .find(|verdict| verdict.file == *file)
                    .and_then(|verdict| verdict.object)
                {
                    Some(object) => {
                        OBJECTS.get()?.damage(&object, rng.range(bytes.clone())).then_some("object_flips")
                    }
                    None => disk.flip_bit(&segment_path(*file), bytes, rng).then_some("value_flips"),
                }
            }
        }
    }

    /// Returns true if the flip may hit what a node needs to find the parts of a lost block: the references of a table, or the
    /// header of a record. One checksum covers many records of an object.
    pub fn may_hide_parts(&self, store: &Store) -> bool {
        match self {
            Self::Table { bytes, .. } => bytes.end - bytes.start > BLOCK_START_BYTES,
            Self::Value { file, .. } => store.state().cold.object_of(*file).is_some(),
            Self::ValueHeader { .. } | Self::Log { .. } => true,
        }
    }

    /// Returns the name of the table, if the site is in one.
    pub fn table_name(&self) -> Option<String> {
        let Self::Table { table, .. } = self else { return None };
        Some(names::table_name(*table))
    }

    /// Returns true if the site is in the part of the log that the next start of the store reads.
    pub fn is_replayed(&self, store: &Store) -> bool {
        let (Self::Value { file, .. } | Self::ValueHeader { file, .. } | Self::Log { file, .. }) = self
        else {
            return false;
        };
        let state = store.state();
        let is_replayed = |segment: u64| segment >= state.replay_from.unwrap_or(0);
        state
            .owner_of(*file)
            .is_some_and(|owner| owner.kind == kv_manifest::SegmentKind::Log && is_replayed(owner.segment))
    }
}

fn table_path(table: u64) -> PathBuf {
    Path::new(DATA_DIR).join(names::table_name(table))
}

fn segment_path(file: u64) -> PathBuf {
    Path::new(DATA_DIR).join(names::segment_name(file))
}
