//! Values that this store cannot read, and their copies from other replicas, which serve reads until the file is healed.
//!
//! After the loss of a disk, reads meet missing objects all the time. These values have a list of their own: they do not count
//! as damage, and must displace none.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use kv_vfs::planted_bug;
use kv_vlog::format::OP_HEADER_BYTES;
use kv_vlog::{Codec, Compression, StoredValue, Vlog};
use parking_lot::Mutex;

use super::copies::ValueCopies;
use crate::error::StoreError;
use crate::key::{Seq, ValuePointer, pointer};
use crate::store::export::record::{ExportRecord, ExportValue};

/// Maximum number of listed values. Later reads find the others again.
const DAMAGED_MAX: usize = 1_000;
/// Maximum memory for copies in bytes. A longer copy is kept alone.
const COPIES_BYTES_MAX: u64 = 192 << 20;
/// Maximum number of values in missing objects that reads wait for. A further one displaces the oldest.
const WANTED_MAX: usize = 4_096;

/// Location of a value, as tables name it: segment and offset.
pub(crate) type PointerLocation = (u64, u32);

/// A value that this store cannot read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedValue {
    /// The key.
    pub key: Bytes,
    /// Revision of the write that stored the value.
    pub revision: Seq,
    /// Key by which another replica [finds](crate::StateExport::version) the value: for a part, that of its joined value.
    pub owner: Bytes,
    location: PointerLocation,
    /// Length of the record in bytes, as the pointers to it have it.
    record_bytes: u32,
    /// The error of the read.
    why: String,
    /// True if the whole object of the value is missing.
    is_missing: bool,
    /// Number of values that were listed up to this one.
    serial: u64,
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
pub(crate) struct ValueCopy {
    pub key: Bytes,
    pub seq: Seq,
    pub value: StoredValue,
}

/// The last attempt to heal a file that still has its fault.
#[derive(Clone, Debug)]
pub(super) struct Postponement {
    /// Segments with values in the file.
    pub segments: BTreeSet<u64>,
    /// Monotonic time of the attempt.
    pub at: Duration,
    /// Number of damaged tables at that time. They hide the names of values.
    pub damaged_tables: usize,
    /// First value that a key needs, and that no replica has sent.
    pub lacking: Option<DamagedValue>,
    /// True if all such values are listed.
    pub lists_all: bool,
}

/// The lost values of a store, and their copies.
#[derive(Debug, Default)]
pub(crate) struct LostValues(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Values without a copy.
    damaged: BTreeMap<PointerLocation, DamagedValue>,
    /// Values in missing objects that reads have met. They count as damage only once a healer has found no copy.
    wanted: BTreeMap<PointerLocation, DamagedValue>,
    copies: ValueCopies,
    /// Segments in which a damaged value was met. They still need healing after its copy has left the memory.
    damaged_segments: BTreeSet<u64>,
    /// Number of values that were listed so far.
    listed: u64,
    /// By file.
    postponements: BTreeMap<u64, Postponement>,
}

impl DamagedValue {
    /// Returns a value of a missing object, which no read has met.
    pub(super) fn missing(name: ValueName<'_>, location: PointerLocation, record_bytes: u32) -> Self {
        let key = Bytes::copy_from_slice(name.key);
        let owner = if name.owner == name.key { key.clone() } else { Bytes::copy_from_slice(name.owner) };
        let revision = name.revision;
        Self { key, revision, owner, location, record_bytes, why: String::new(), is_missing: true, serial: 0 }
    }

    /// Returns this value with the error that describes its loss.
    pub(super) fn with_error(&self, why: &str) -> Self {
        Self { why: why.into(), ..self.clone() }
    }

    /// Returns this value as one of a damaged file, whose read has failed with this error.
    pub(super) fn damaged_by(self, why: &str) -> Self {
        Self { why: why.into(), is_missing: false, ..self }
    }

    /// Returns the length of the record in bytes.
    #[must_use]
    pub fn record_bytes(&self) -> u64 {
        self.record_bytes.into()
    }

    /// Returns true if the whole object of the value is missing.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        self.is_missing
    }

    /// Returns the number that [`listed_values`](super::listed_values) had once this value was listed.
    #[must_use]
    pub fn serial(&self) -> u64 {
        self.serial
    }

    pub(super) fn segment(&self) -> u64 {
        self.location.0
    }

    pub(super) fn location(&self) -> PointerLocation {
        self.location
    }

    /// Verifies the record that another replica has sent, and returns it as this store had it.
    pub(super) fn verified(
        &self,
        sent: ExportRecord,
        compression: Compression,
    ) -> Result<ValueCopy, StoreError> {
        let wrong = |why: &str| StoreError::Received(format!("the copy of a damaged value: {why}"));
        let is_revision = sent.seq == self.revision || planted_bug::is("copy of another revision accepted");
        if sent.key != self.key || !is_revision {
            return Err(wrong("it is another version"));
        }
        let value = self.replacement(sent.value, compression).map_err(|why| wrong(&why))?;
        Ok(ValueCopy { key: self.key.clone(), seq: self.revision, value })
    }

    /// Returns the stored form of a copy that can replace the record. Pointers have the length of the record, so the copy
    /// must be compressed and cut as the original was. A node has either `compression` of its own, the default, or none.
    fn replacement(&self, copy: ExportValue, compression: Compression) -> Result<StoredValue, String> {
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

fn location(at: &ValuePointer) -> PointerLocation {
    (at.segment, at.offset)
}

impl State {
    fn next_serial(&mut self) -> u64 {
        self.listed += 1;
        self.listed
    }
}

impl LostValues {
    /// Lists a value that cannot be read.
    pub(crate) fn list(&self, name: ValueName<'_>, at: &ValuePointer, error: &StoreError) {
        let why = error.without_advice();
        let is_missing = error.is_missing_object();
        let location = location(at);
        let state = &mut *self.0.lock();
        let serial = state.next_serial();
        state.damaged_segments.extend((!is_missing).then_some(at.segment));
        if let Some(listed) = state.damaged.get_mut(&location).or_else(|| state.wanted.get_mut(&location)) {
            // After a join, other replicas find a part only by its joined value. So this owner replaces the key of the part.
            if name.owner != name.key && listed.owner != name.owner {
                listed.owner = Bytes::copy_from_slice(name.owner);
                listed.serial = serial;
            }
            return;
        }
        let value =
            DamagedValue { why, is_missing, serial, ..DamagedValue::missing(name, location, at.length) };
        if is_missing {
            if state.wanted.len() >= WANTED_MAX
                && let Some(oldest) =
                    state.wanted.values().min_by_key(|value| value.serial).map(|it| it.location)
            {
                state.wanted.remove(&oldest);
            }
            state.wanted.insert(location, value);
        } else if state.damaged.len() < DAMAGED_MAX {
            state.damaged.insert(location, value);
        }
    }

    /// Lists a value as damage, because no other replica has sent it. Returns false if the list has no space.
    pub(super) fn list_lacking(&self, value: DamagedValue) -> bool {
        let state = &mut *self.0.lock();
        // The values of a lost disk leave half of the list to other damage.
        let listed_max = if value.is_missing { DAMAGED_MAX / 2 } else { DAMAGED_MAX };
        let location = value.location;
        if state.damaged.len() < listed_max && !state.damaged.contains_key(&location) {
            let value = DamagedValue { serial: state.next_serial(), ..value };
            state.wanted.remove(&location);
            state.damaged.insert(location, value);
        }
        state.damaged.contains_key(&location)
    }

    /// Removes a value from the damage, because a replica has sent it after all.
    pub(super) fn unlist(&self, value: &DamagedValue) {
        self.0.lock().damaged.remove(&value.location);
    }

    /// Removes the values of these segments to which nothing points any more. A full list loses all of them: otherwise deleted
    /// values that await a compaction would keep all others out of it.
    pub(super) fn prune(&self, segments: &BTreeSet<u64>, is_live: &dyn Fn(PointerLocation) -> bool) {
        let damaged = &mut self.0.lock().damaged;
        let is_full = damaged.len() >= DAMAGED_MAX;
        damaged.retain(|location, _| !segments.contains(&location.0) || !is_full && is_live(*location));
    }

    pub(super) fn listed(&self) -> u64 {
        self.0.lock().listed
    }

    /// Returns the error of the value at this location, if it is listed as damage.
    pub(super) fn error_at(&self, location: PointerLocation) -> Option<String> {
        Some(self.0.lock().damaged.get(&location)?.why.clone())
    }

    pub(super) fn postponement_of(&self, file: u64) -> Option<Postponement> {
        self.0.lock().postponements.get(&file).cloned()
    }

    pub(super) fn postpone(&self, file: u64, postponement: Postponement) {
        self.0.lock().postponements.insert(file, postponement);
    }

    /// Forgets the last attempts for all files for which `keep` returns false.
    pub(crate) fn retain_postponements(&self, keep: impl Fn(u64) -> bool) {
        self.0.lock().postponements.retain(|file, _| keep(*file));
    }

    /// Returns the values without a copy.
    pub(super) fn without_copy(&self) -> Vec<DamagedValue> {
        let state = self.0.lock();
        state.damaged.values().chain(state.wanted.values()).cloned().collect()
    }

    /// Returns the errors of the listed values.
    pub(crate) fn errors(&self) -> Vec<String> {
        self.0.lock().damaged.values().map(|damaged| damaged.why.clone()).collect()
    }

    /// Returns the copy of a value as it is stored.
    pub(crate) fn stored_copy(&self, revision: Seq, at: &ValuePointer) -> Option<StoredValue> {
        Some(self.0.lock().copies.get(location(at)).filter(|copy| copy.seq == revision)?.value.clone())
    }

    /// Returns the copy of a value, uncompressed, or the bytes in `range`, which must be within the value.
    pub(crate) fn copy_of(
        &self,
        revision: Seq,
        at: &ValuePointer,
        range: Option<Range<u64>>,
    ) -> Option<Bytes> {
        let copy = self.stored_copy(revision, at)?;
        match range {
            None => copy.decode().ok(),
            Some(range) if range.is_empty() => Some(Bytes::new()),
            Some(range) if range.end > copy.value_bytes => None,
            Some(range) if copy.codec == Codec::Chunked => copy.decode_range(&range).ok(),
            Some(range) => Some(copy.decode().ok()?.slice(range.start as usize..range.end as usize)),
        }
    }

    pub(crate) fn has_copy(&self, revision: Seq, at: &ValuePointer) -> bool {
        self.0.lock().copies.get(location(at)).is_some_and(|copy| copy.seq == revision)
    }

    /// Returns a value as it is stored, or its copy if it is damaged. Lists a damaged value that has no copy.
    pub(crate) fn read_stored(
        &self,
        log: &Vlog,
        name: ValueName<'_>,
        at: &ValuePointer,
    ) -> Result<StoredValue, StoreError> {
        match log.read_stored_value(pointer(at), name.key, name.revision).map_err(StoreError::from) {
            Err(error) if error.is_lost() => self
                .stored_copy(name.revision, at)
                .ok_or(error)
                .inspect_err(|error| self.list(name, at, error)),
            read => read,
        }
    }

    pub(super) fn copy_at(&self, location: PointerLocation) -> Option<ValueCopy> {
        self.0.lock().copies.get(location).cloned()
    }

    pub(super) fn add(&self, damaged: &DamagedValue, copy: ValueCopy) {
        let state = &mut *self.0.lock();
        state.damaged.remove(&damaged.location);
        state.wanted.remove(&damaged.location);
        state.copies.add(damaged.location, copy, COPIES_BYTES_MAX);
        if !damaged.is_missing {
            state.damaged_segments.insert(damaged.segment());
            state.postponements.retain(|_, postponement| !postponement.segments.contains(&damaged.segment()));
        }
    }

    /// Forgets the values of these segments, which are deleted: value GC has written the live ones anew.
    pub(crate) fn forget(&self, segments: impl Iterator<Item = u64>) {
        let segments: BTreeSet<u64> = segments.collect();
        let state = &mut *self.0.lock();
        state.damaged.retain(|(segment, _), _| !segments.contains(segment));
        state.wanted.retain(|(segment, _), _| !segments.contains(segment));
        state.damaged_segments.retain(|segment| !segments.contains(segment));
        state.copies.forget(&segments);
    }

    /// Forgets that the object of these segments was missing.
    pub(super) fn forget_missing(&self, segments: &BTreeSet<u64>) {
        let state = &mut *self.0.lock();
        state.damaged.retain(|(segment, _), value| !value.is_missing || !segments.contains(segment));
        state.wanted.retain(|(segment, _), _| !segments.contains(segment));
        state.copies.forget(&(segments - &state.damaged_segments));
    }

    /// Returns the segments in which reads have met damaged values.
    pub(super) fn damaged_segments(&self) -> BTreeSet<u64> {
        self.0.lock().damaged_segments.clone()
    }

    /// Returns the segments with damaged or listed values, or with copies.
    pub(crate) fn segments(&self) -> BTreeSet<u64> {
        let state = self.0.lock();
        let listed = state.damaged.keys().chain(state.wanted.keys()).map(|(segment, _)| *segment);
        listed.chain(state.copies.segments()).chain(state.damaged_segments.iter().copied()).collect()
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
                is_missing: false,
                serial: 0,
            };
            let stored = forms.iter().cloned().map(ExportValue::Stored);
            for copy in stored.chain([ExportValue::Inline(value.clone(), Expiry::NEVER)]) {
                assert!(damaged.replacement(copy, Compression::default()).unwrap() == *original);
            }
        }
    }
}
