//! Damaged values, and copies of them from other replicas.
//!
//! ```text
//! a read meets damage     the value is listed; the caller fetches it from a replica
//! add_copy                reads return the copy, which is in memory
//! repair_files            a GC job writes the file anew, with the copies in place of the damaged values
//! ```
//! If the process ends in between, a later read finds the damage again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kv_vfs::is_bad_sector;
use kv_vlog::format::OP_HEADER_BYTES;
use kv_vlog::{Compression, StoredValue, Vlog};
use parking_lot::Mutex;

use crate::error::StoreError;
use crate::key::{Seq, ValuePointer, pointer};
use crate::store::ExportValue;

/// Maximum number of listed values. Later reads find the others again.
const DAMAGED_MAX: usize = 1_000;
/// Maximum memory for copies in bytes. A longer copy is kept alone.
const COPIES_BYTES_MAX: u64 = 64 << 20;

/// Time between two compactions for the same damaged file.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(600);

/// Location of a value, as tables name it: segment and offset.
type Location = (u64, u32);

/// A value that this store cannot read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedValue {
    /// The key.
    pub key: Bytes,
    /// Revision of the write that stored the value.
    pub revision: Seq,
    /// Key by which another replica [finds](crate::StateExport::version) the value: for a part, that of its joined value.
    pub owner: Bytes,
    location: Location,
    /// Length of the record in bytes, as the pointers to it have it.
    record_bytes: u32,
    /// The error of the read.
    why: String,
}

/// Name of a value record, as in a [`DamagedValue`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueName<'a> {
    pub key: &'a [u8],
    pub revision: Seq,
    pub owner: &'a [u8],
}

impl<'a> ValueName<'a> {
    /// Returns the name of the record to which a version points.
    pub(crate) fn of(key: &'a [u8], revision: Seq) -> Self {
        Self { key, revision, owner: key }
    }
}

/// Copy of a damaged value.
#[derive(Clone, Debug)]
pub(super) struct ValueCopy {
    pub key: Bytes,
    pub seq: Seq,
    pub value: StoredValue,
}

/// Damaged values of a store.
#[derive(Debug, Default)]
pub(crate) struct Repairs(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Values without a copy.
    damaged: BTreeMap<Location, DamagedValue>,
    copies: BTreeMap<Location, ValueCopy>,
    copies_bytes: u64,
    /// Memory for copies besides [`COPIES_BYTES_MAX`], in bytes.
    extra_bytes: u64,
    /// Damaged files for which a compaction was run, and when.
    compacted_at: BTreeMap<u64, Duration>,
    /// Damaged files that were searched for lost values; true if the search has listed all of them.
    searches: BTreeMap<u64, bool>,
}

impl DamagedValue {
    pub(super) fn segment(&self) -> u64 {
        self.location.0
    }

    /// Returns the stored form of a copy that can replace the record. Pointers have the length of the record, so the copy
    /// must be compressed and cut as the original was. A node has either `compression` of its own, the default, or none.
    pub(super) fn replacement(
        &self,
        copy: ExportValue,
        compression: Compression,
    ) -> Result<StoredValue, String> {
        let fits = |stored: &StoredValue| {
            OP_HEADER_BYTES as usize + self.key.len() + stored.stored_bytes() == self.record_bytes as usize
        };
        let (value, expires) = match copy {
            // The other replica has a higher threshold of separation.
            ExportValue::Inline(value, expires) | ExportValue::InlineWith(value, expires, _) => {
                (value, expires)
            }
            ExportValue::Stored(stored)
            | ExportValue::StoredWith(stored, _)
            | ExportValue::Part(_, stored) => {
                stored.verify(&self.key)?;
                if fits(&stored) {
                    return Ok(stored);
                }
                (stored.decode()?, stored.expires)
            }
        };
        let encode = |compression| StoredValue::all_forms(&self.key, &value, compression, expires);
        let candidates = [compression, Compression::default(), Compression { level: None, ..compression }];
        let other_length =
            "it is compressed in another way; write the key again, or see `kvadmin cluster rebuild-node`";
        candidates.into_iter().flat_map(encode).find(fits).ok_or_else(|| other_length.into())
    }
}

/// Returns true if the stored bytes are damaged, or the disk cannot read them.
pub(crate) fn is_lost(error: &StoreError) -> bool {
    error.is_damage() || matches!(error, StoreError::Io(error) if is_bad_sector(error))
}

fn location(at: &ValuePointer) -> Location {
    (at.segment, at.offset)
}

impl Repairs {
    /// Lists a value that cannot be read.
    pub(crate) fn list(
        &self,
        ValueName { key, revision, owner }: ValueName<'_>,
        at: &ValuePointer,
        error: &StoreError,
    ) {
        let mut state = self.0.lock();
        let location = location(at);
        // After a join, other replicas find a part only by its joined value. So this owner replaces the key of the part.
        let is_listed = state.damaged.contains_key(&location);
        if is_listed && owner != key || !is_listed && state.damaged.len() < DAMAGED_MAX {
            let [key, owner] = [key, owner].map(Bytes::copy_from_slice);
            let why = error.to_string();
            let damaged = DamagedValue { key, revision, owner, location, record_bytes: at.length, why };
            state.damaged.insert(location, damaged);
        }
    }

    /// Returns true if values of past revisions may be listed. Perhaps no replica has them, so they leave half of the list to
    /// the newest values.
    pub(super) fn has_space_for_past_revisions(&self) -> bool {
        self.0.lock().damaged.len() < DAMAGED_MAX / 2
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.lock().damaged.len() >= DAMAGED_MAX
    }

    /// Removes the values of these segments from a full list. Otherwise deleted values would keep all others out of it.
    pub(super) fn make_space(&self, segments: &BTreeSet<u64>) {
        let damaged = &mut self.0.lock().damaged;
        if damaged.len() >= DAMAGED_MAX {
            damaged.retain(|(segment, _), _| !segments.contains(segment));
        }
    }

    /// Returns whether the last search of a file has listed all its lost values; `None` if it was not searched.
    pub(super) fn search_of(&self, file: u64) -> Option<bool> {
        self.0.lock().searches.get(&file).copied()
    }

    pub(super) fn note_search(&self, files: &BTreeSet<u64>, is_complete: bool) {
        self.0.lock().searches.extend(files.iter().map(|file| (*file, is_complete)));
    }

    /// Forgets the searches of all files for which `keep` returns false.
    pub(crate) fn retain_searches(&self, keep: impl Fn(u64) -> bool) {
        self.0.lock().searches.retain(|file, _| keep(*file));
    }

    /// Returns the values without a copy.
    pub(super) fn without_copy(&self) -> Vec<DamagedValue> {
        self.0.lock().damaged.values().cloned().collect()
    }

    /// Returns the errors of the listed values.
    pub(super) fn errors(&self) -> Vec<String> {
        self.0.lock().damaged.values().map(|damaged| damaged.why.clone()).collect()
    }

    /// Returns the copy of a value, uncompressed.
    pub(crate) fn copy_of(&self, revision: Seq, at: &ValuePointer) -> Option<Bytes> {
        let copy = self.0.lock().copies.get(&location(at)).filter(|copy| copy.seq == revision)?.value.clone();
        copy.decode().ok()
    }

    pub(crate) fn has_copy(&self, revision: Seq, at: &ValuePointer) -> bool {
        self.0.lock().copies.get(&location(at)).is_some_and(|copy| copy.seq == revision)
    }

    /// Returns a value as it is stored, or its copy if it is damaged. Lists a damaged value that has no copy.
    pub(crate) fn read_stored(
        &self,
        log: &Vlog,
        name: ValueName<'_>,
        at: &ValuePointer,
    ) -> Result<StoredValue, StoreError> {
        match log.read_stored_value(pointer(at), name.key, name.revision).map_err(StoreError::from) {
            Err(error) if is_lost(&error) => {
                let copy = self.copy_at(at.segment, at.offset).filter(|copy| copy.seq == name.revision);
                copy.map(|copy| copy.value).ok_or(error).inspect_err(|error| self.list(name, at, error))
            }
            read => read,
        }
    }

    pub(super) fn copy_at(&self, segment: u64, offset: u32) -> Option<ValueCopy> {
        self.0.lock().copies.get(&(segment, offset)).cloned()
    }

    pub(super) fn add(&self, damaged: &DamagedValue, value: StoredValue) {
        let state = &mut *self.0.lock();
        let bytes = value.stored_bytes() as u64;
        while state.copies_bytes + bytes > COPIES_BYTES_MAX + state.extra_bytes
            && let Some((_, removed)) = state.copies.pop_first()
        {
            state.copies_bytes -= removed.value.stored_bytes() as u64;
        }
        let copy = ValueCopy { key: damaged.key.clone(), seq: damaged.revision, value };
        state.damaged.remove(&damaged.location);
        if let Some(replaced) = state.copies.insert(damaged.location, copy) {
            state.copies_bytes -= replaced.value.stored_bytes() as u64;
        }
        state.copies_bytes += bytes;
    }

    /// Sets the additional memory for copies. A lost object needs copies of all its values at once.
    pub(super) fn set_extra_bytes(&self, bytes: u64) {
        self.0.lock().extra_bytes = bytes;
    }

    /// Forgets the values of these segments, which are deleted: value GC has written the live ones anew.
    pub(crate) fn forget(&self, segments: impl Iterator<Item = u64>) {
        let segments: BTreeSet<u64> = segments.collect();
        let state = &mut *self.0.lock();
        state.damaged.retain(|(segment, _), _| !segments.contains(segment));
        state.copies.retain(|(segment, _), _| !segments.contains(segment));
        state.copies_bytes = state.copies.values().map(|copy| copy.value.stored_bytes() as u64).sum();
    }

    /// Returns true if no compaction was run for this file lately, and notes that one is run now.
    pub(super) fn may_compact_for(&self, file: u64, now: Duration) -> bool {
        let compacted_at = &mut self.0.lock().compacted_at;
        compacted_at.retain(|_, at| now.saturating_sub(*at) < COMPACTION_INTERVAL);
        let may = !compacted_at.contains_key(&file);
        if may {
            compacted_at.insert(file, now);
        }
        may
    }

    /// Returns the segments with listed values or copies.
    pub(super) fn segments(&self) -> BTreeSet<u64> {
        let state = self.0.lock();
        state.damaged.keys().chain(state.copies.keys()).map(|(segment, _)| *segment).collect()
    }
}

#[cfg(test)]
mod tests {
    use kv_vlog::Expiry;

    use super::*;

    /// Catches: a record in the long chunks of earlier versions that no copy fits, because it is cut in short ones.
    #[test]
    fn a_copy_is_cut_as_the_damaged_record_was() {
        let (key, value) = (Bytes::from("k"), Bytes::from(vec![1; 600 << 10]));
        let uncompressed = Compression { level: None, ..Compression::default() };
        let forms: Vec<_> = StoredValue::all_forms(&key, &value, uncompressed, Expiry::NEVER).collect();
        assert_ne!(forms[0].stored_bytes(), forms[1].stored_bytes());
        for original in &forms {
            let damaged = DamagedValue {
                key: key.clone(),
                revision: 1,
                owner: key.clone(),
                location: (1, 4096),
                record_bytes: OP_HEADER_BYTES + 1 + original.stored_bytes() as u32,
                why: String::new(),
            };
            let stored = forms.iter().cloned().map(ExportValue::Stored);
            for copy in stored.chain([ExportValue::Inline(value.clone(), Expiry::NEVER)]) {
                assert!(damaged.replacement(copy, Compression::default()).unwrap() == *original);
            }
        }
    }
}
