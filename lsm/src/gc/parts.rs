//! Counts each part of a long value once.
//!
//! The manifest counts one reference for each version. But several versions point to a part: its own key, the joined
//! value, and each `touch` of that value. They coexist until a compaction, or for as long as past revisions are kept.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use kv_manifest::{ManifestState, names};
use kv_vfs::{Vfs, planted_bug};
use kv_vlog::{PART_PREFIX, PART_PREFIX_END, UploadId};
use parking_lot::Mutex;

use crate::cursor::Cursor;
use crate::error::TableError;
use crate::key::{InternalValue, Seq, ValuePointer};
use crate::table::{CacheUse, TableReader};

/// Number and size of live values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Live {
    /// Number of values.
    pub values: u64,
    /// Length of their records in bytes.
    pub bytes: u64,
}

/// Number of references to each part, by its segment, offset and length.
type PartReferences = BTreeMap<(u64, u32, u32), u64>;

/// References to the parts in one segment, or in all.
#[derive(Clone, Copy, Debug, Default)]
struct PartSum {
    /// The parts, each once.
    distinct: Live,
    /// All further references to them.
    repeated: Live,
}

impl PartSum {
    fn add(&mut self, length: u32, references: u64) {
        self.distinct.values += 1;
        self.distinct.bytes += u64::from(length);
        self.repeated.values += references - 1;
        self.repeated.bytes += (references - 1) * u64::from(length);
    }

    fn subtract(&mut self, length: u32, references: u64) {
        self.distinct.values -= 1;
        self.distinct.bytes -= u64::from(length);
        self.repeated.values -= references - 1;
        self.repeated.bytes -= (references - 1) * u64::from(length);
    }

    /// Returns `all` without the repeated references. If a compaction has removed them since they were counted, the parts
    /// still count.
    fn correct(&self, all: Live) -> Live {
        let correct = |all: u64, repeated, distinct| all.saturating_sub(repeated).max(all.min(distinct));
        Live {
            values: correct(all.values, self.repeated.values, self.distinct.values),
            bytes: correct(all.bytes, self.repeated.bytes, self.distinct.bytes),
        }
    }
}

/// References to parts in a set of tables. The default knows none.
#[derive(Clone, Debug, Default)]
pub struct CountedParts {
    segments: BTreeMap<u64, PartSum>,
    all: PartSum,
    /// References within each table that has any. Only an open store has them.
    tables: BTreeMap<u64, PartSum>,
    /// Number of changes so far.
    changes: u64,
}

impl CountedParts {
    /// Reads the tables of a directory that is not open. Skips tables that cannot be read.
    pub fn of_directory(vfs: &Arc<dyn Vfs>, dir: &Path, state: &ManifestState) -> Self {
        let read = |id: &u64| {
            read_references(&TableReader::open_without_manifest(vfs, &dir.join(names::table_name(*id)))?)
        };
        let (mut counted, mut merged) = (Self::default(), PartReferences::new());
        for references in state.tables.keys().filter_map(|id| read(id).ok()) {
            counted.change(&mut merged, &references, u64::saturating_add);
        }
        counted
    }

    /// Adds or subtracts the references of a table. `merged` has those of all counted tables.
    fn change(
        &mut self,
        merged: &mut PartReferences,
        table: &PartReferences,
        operation: fn(u64, u64) -> u64,
    ) {
        self.changes += 1;
        for (part, count) in table {
            let (segment, _, length) = *part;
            let before = merged.remove(part).unwrap_or(0);
            let after = operation(before, *count);
            let of_segment = self.segments.entry(segment).or_default();
            for sum in [&mut *of_segment, &mut self.all] {
                if before > 0 {
                    sum.subtract(length, before);
                }
                if after > 0 {
                    sum.add(length, after);
                }
            }
            if after > 0 {
                merged.insert(*part, after);
            } else if of_segment.distinct.values == 0 {
                self.segments.remove(&segment);
            }
        }
    }

    /// Returns true if a compaction may rewrite the pointers to the parts in this segment: each of them has only one.
    ///
    /// Versions that share a part lie in different tables. If only one of these got the new pointer, counts and transfers would
    /// take the part for two. That still happens to a part that is shared since the count, until both tables are rewritten.
    pub(crate) fn are_unshared_in(&self, segment: u64) -> bool {
        self.segments.get(&segment).is_some_and(|parts| parts.repeated.values == 0)
            || planted_bug::is("pointer of a shared part rewritten")
    }

    /// Returns a number that differs after each change of the counts.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns the values in a segment that tables point to: never more bytes than a sealed segment has.
    pub(crate) fn live_in(&self, state: &ManifestState, segment: u64) -> Live {
        let references = state.references_to(segment);
        let all = Live { values: references.count, bytes: references.bytes };
        let live = self.segments.get(&segment).map_or(all, |parts| parts.correct(all));
        let sealed = state.segments.get(&segment).and_then(|segment| segment.sealed.as_ref());
        Live { bytes: sealed.map_or(live.bytes, |sealed| live.bytes.min(sealed.end)), ..live }
    }

    /// Returns a function that gives the repeated references of each table, by its id. Their sum is exact. Parts that
    /// several tables share are taken from the tables that come first, so the caller begins with the newest.
    pub(crate) fn repeated_by_table(&self) -> impl FnMut(u64) -> Live {
        let mut shared = self.all.repeated;
        for table in self.tables.values() {
            shared.values = shared.values.saturating_sub(table.repeated.values);
            shared.bytes = shared.bytes.saturating_sub(table.repeated.bytes);
        }
        move |id| {
            let PartSum { distinct, repeated } = self.tables.get(&id).copied().unwrap_or_default();
            let values = shared.values.min(distinct.values);
            let bytes = shared.bytes.min(distinct.bytes);
            shared = Live { values: shared.values - values, bytes: shared.bytes - bytes };
            Live { values: repeated.values + values, bytes: repeated.bytes + bytes }
        }
    }

    /// Returns the bytes of the values in a file that tables point to.
    pub(crate) fn live_bytes_in(&self, state: &ManifestState, file: u64) -> u64 {
        state.segments_in(file).map(|segment| self.live_in(state, segment.segment).bytes).sum()
    }

    /// Returns the bytes of all values that tables point to.
    pub(crate) fn live_bytes(&self, state: &ManifestState) -> u64 {
        self.all.correct(Live { values: 0, bytes: state.live_bytes() }).bytes
    }
}

/// Keeps [`CountedParts`] up to date in an open store. Reads each table once, and needs about 100 bytes of memory for each
/// part that a table points to. An update takes time for the parts of the changed tables.
#[derive(Debug, Default)]
pub(crate) struct PartCounter {
    /// The lock is held during an update.
    known: Mutex<KnownReferences>,
    counted: Mutex<Arc<CountedParts>>,
}

#[derive(Debug, Default)]
struct KnownReferences {
    by_table: BTreeMap<u64, PartReferences>,
    /// Sum over all tables.
    merged: PartReferences,
}

impl PartCounter {
    /// Returns the result of the last update.
    pub(crate) fn last(&self) -> Arc<CountedParts> {
        self.counted.lock().clone()
    }

    /// Counts the references of these tables. If a table cannot be read, each of its references counts as a value.
    pub(crate) fn update<'a>(
        &self,
        readers: impl Iterator<Item = &'a Arc<TableReader>>,
    ) -> Arc<CountedParts> {
        let KnownReferences { by_table, merged } = &mut *self.known.lock();
        let (mut gone, mut new) = (std::mem::take(by_table), Vec::new());
        for reader in readers {
            let id = reader.identity().table_id;
            match gone.remove(&id) {
                Some(known) => _ = by_table.insert(id, known),
                None => match read_references(reader) {
                    Ok(read) => new.push((id, read)),
                    Err(error) if error.is_damage() => new.push((id, PartReferences::new())),
                    // The next update tries again.
                    Err(_) => {}
                },
            }
        }
        let added = new.iter().map(|(_, table)| (table, u64::saturating_add as fn(u64, u64) -> u64));
        let removed = gone.values().map(|table| (table, u64::saturating_sub as _));
        let mut counted = self.counted.lock();
        for (table, operation) in added.chain(removed).filter(|(table, _)| !table.is_empty()) {
            Arc::make_mut(&mut counted).change(merged, table, operation);
        }
        for (id, _) in gone.iter().filter(|(_, table)| !table.is_empty()) {
            Arc::make_mut(&mut counted).tables.remove(id);
        }
        for (id, table) in new.iter().filter(|(_, table)| !table.is_empty()) {
            let sum = Arc::make_mut(&mut counted).tables.entry(*id).or_default();
            table.iter().for_each(|((.., length), references)| sum.add(*length, *references));
        }
        by_table.extend(new);
        counted.clone()
    }
}

/// Reads the references of a table to parts. Of a table without joined values, reads only the keys of parts.
pub fn read_references(table: &Arc<TableReader>) -> Result<PartReferences, TableError> {
    let (mut references, properties) = (PartReferences::new(), table.properties());
    let (from, to) = if table.has_parts() { (&[][..], None) } else { (PART_PREFIX, Some(PART_PREFIX_END)) };
    if *properties.largest < *from || to.is_some_and(|to| *to <= *properties.smallest) {
        return Ok(references);
    }
    let mut add = |at: ValuePointer| *references.entry((at.segment, at.offset, at.length)).or_default() += 1;
    let mut cursor = table.cursor_with(CacheUse::Bypass);
    cursor.seek(from, Seq::MAX)?;
    while cursor.valid() && to.is_none_or(|to| cursor.key() < to) {
        if UploadId::of_key(cursor.key()).is_some()
            && let InternalValue::Pointer(at, _) = cursor.slot()
        {
            add(at);
        }
        cursor.parts().into_iter().flat_map(|parts| parts.iter()).for_each(|part| add(part.pointer));
        cursor.next()?;
    }
    Ok(references)
}
