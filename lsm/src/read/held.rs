//! One version of a value, kept readable for a download that may take hours.
//!
//! A [`ScanItem`] keeps all files that become obsolete during its life. A [`HeldValue`] keeps only the files in which
//! its bytes were when it was made, and reads there, wherever GC moves them later. Only damage makes it look for the
//! present location of its version.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kv_vfs::with_read_ahead;
use kv_vlog::{ChunkedRecord, Expiry, HeldFiles, ReadBuffer};
use parking_lot::Mutex;

use super::item::{Found, ScanItem};
use super::values::{ReadFor, ValueLoader, is_chunked, joined_range};
use crate::error::StoreError;
use crate::extras::{StoredVersion, VersionExtras};
use crate::heal::lost_values::ValueName;
use crate::keeping::record_name;
use crate::key::{InternalValue, Seq, ValuePointer, pointer};
use crate::store::pins::Pin;
use crate::store::{Store, StoreInner};
use crate::table::CacheUse;

/// Maximum number of records of one value whose chunk tables are kept: those that its reads ahead touch.
const RECORDS_MAX: usize = 4;

/// A value that stays readable, whatever happens to its key. Keeps only the files that have its bytes.
///
/// Making and dropping one never waits for the disk. Several threads may read at the same time.
pub struct HeldValue {
    values: Arc<ValueLoader>,
    /// Key in the record of the value.
    key: Bytes,
    hold: Mutex<Arc<VersionHold>>,
    /// Reference that [`HeldValue::census`] counts.
    _counted: Arc<()>,
}

/// A version, and the files that its pointers lead to.
struct VersionHold {
    store: Arc<StoreInner>,
    version: StoredVersion,
    files: HeldFiles,
    /// Records that were read last, oldest first.
    records: Mutex<VecDeque<(ValuePointer, Arc<ChunkedRecord>)>>,
    /// Keeps all files, until each segment of the value has one.
    pin: Option<Pin>,
}

/// Held values of a store, for reports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeldCensus {
    /// Number of held values.
    pub values: usize,
    /// Number of held values that keep each obsolete file, by file number. Has no zeroes.
    pub by_file: BTreeMap<u64, usize>,
}

/// Reaction of a read to a damaged record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnDamage {
    Fail,
    /// Uses the copy from another replica, or lists the record, so that a copy is fetched.
    Repair,
}

impl HeldValue {
    /// Holds the value of an item of this store, and releases all else that the item keeps.
    #[must_use]
    pub fn new(store: &Store, item: ScanItem) -> Self {
        let (key, version, pin) = item.into_version();
        let hold = VersionHold::new(&store.shared, version, pin);
        let _counted = store.shared.gc_state.held_values.clone();
        Self { values: store.values.clone(), key, hold: Mutex::new(hold), _counted }
    }

    /// Counts the held values of a store, and those that keep each obsolete file.
    #[must_use]
    pub fn census(store: &Store) -> HeldCensus {
        let gc = &store.shared.gc_state;
        HeldCensus { values: Arc::strong_count(&gc.held_values) - 1, by_file: gc.obsolete_files.holders() }
    }

    /// Returns the bytes that held values of a store have read past the page cache.
    #[doc(hidden)]
    #[must_use]
    pub fn direct_bytes(store: &Store) -> u64 {
        store.values.direct_bytes.load(Ordering::Relaxed)
    }

    /// Returns the revision of the write that stored the value.
    #[must_use]
    pub fn revision(&self) -> Seq {
        self.hold.lock().version.client_revision()
    }

    /// Returns the length of the value in bytes.
    #[must_use]
    pub fn value_bytes(&self) -> u64 {
        self.hold.lock().version.value.value_bytes()
    }

    /// Returns the expiry of the value.
    #[must_use]
    pub fn expires(&self) -> Expiry {
        self.hold.lock().version.value.expires()
    }

    /// Returns the local bytes of the obsolete files that this value keeps. Other readers may keep them, too. Needs no
    /// I/O.
    #[must_use]
    pub fn obsolete_bytes(&self) -> u64 {
        let hold = self.hold();
        hold.store.gc_state.obsolete_files.bytes_of(hold.files.numbers())
    }

    /// Returns the bytes of the value in `range`, cut at the end of the value. A range needs one read of the disk for each
    /// part that it touches. Within one part, it is not copied.
    ///
    /// # Errors
    /// Those of [`Store::read`].
    pub fn read(&self, range: Range<u64>) -> Result<Found, StoreError> {
        match with_read_ahead(|| self.read_from(&self.hold(), range.clone(), OnDamage::Fail)) {
            Err(error) if error.is_lost() => {
                self.follow_version()?;
                self.read_from(&self.hold(), range, OnDamage::Repair)
            }
            read => read,
        }
    }

    /// Returns the hold. If it still has a pin, tries to replace that by the files of the value.
    fn hold(&self) -> Arc<VersionHold> {
        let mut hold = self.hold.lock();
        if hold.pin.is_some() {
            *hold = VersionHold::new(&hold.store, hold.version.clone(), hold.pin.clone());
        }
        hold.clone()
    }

    /// Holds the present files of the version, if the store still has it. A repair may have written them anew.
    fn follow_version(&self) -> Result<(), StoreError> {
        let old = self.hold();
        let view = old.store.tree.view();
        match view.find(&self.key, old.version.seq) {
            Ok(Some(version))
                if version.seq == old.version.seq && version.value != InternalValue::Tombstone =>
            {
                *self.hold.lock() = VersionHold::new(&old.store, version, Some(view.pin.clone()));
            }
            Err(error) if !error.is_lost() => return Err(error),
            _ => {}
        }
        Ok(())
    }

    fn read_from(
        &self,
        hold: &VersionHold,
        range: Range<u64>,
        on_damage: OnDamage,
    ) -> Result<Found, StoreError> {
        let StoredVersion { seq: revision, value, extras: VersionExtras { parts, metadata } } = &hold.version;
        let InternalValue::Pointer(at, expires) = value else {
            return self.values.read(&self.key, &hold.version, Some(range), ReadFor::Get);
        };
        let range = joined_range(Some(range), at.value_bytes)?;
        let (record_key, record_seq) = record_name(&self.key, *revision, metadata);
        let own = ValueName::of(&record_key, record_seq);
        let read_piece = |name: ValueName<'_>, at: &ValuePointer, range: Range<u64>| {
            let read = self.read_piece(hold, name, at, &range);
            let bytes =
                read.or_else(|error| self.after_failure(on_damage, name, at, range.clone(), error))?;
            if bytes.len() as u64 != range.end - range.start {
                return Err(StoreError::Damaged("a value has another length than its pointer says".into()));
            }
            Ok(bytes)
        };
        let value = match parts {
            _ if range.is_empty() => Bytes::new(),
            None if is_chunked(at.value_bytes) => read_piece(own, at, range)?,
            None => {
                let read = self.read_cached(hold, own, at, range.clone(), ReadFor::Get);
                read.or_else(|error| self.after_failure(on_damage, own, at, range, error))?
            }
            Some(parts) => {
                let length = (range.end - range.start) as usize;
                let mut pieces = parts.within(range).map(|(part, in_part)| {
                    let name = ValueName { key: &part.key, revision: part.seq, owner: &self.key };
                    read_piece(name, &part.pointer, in_part)
                });
                concatenate(&mut pieces, length)?
            }
        };
        Ok(Found { value, revision: *revision, value_bytes: at.value_bytes, expires: *expires })
    }

    /// Returns `range` of one record. Adds nothing to the value cache: a long value would displace many others.
    fn read_piece(
        &self,
        hold: &VersionHold,
        name: ValueName<'_>,
        at: &ValuePointer,
        range: &Range<u64>,
    ) -> Result<Bytes, StoreError> {
        let from_chunks = if !is_chunked(at.value_bytes) {
            None
        } else if let Some(bytes) =
            hold.store.log.range_from_tail(pointer(at), name.key, name.revision, range)
        {
            Some(bytes)
        } else {
            self.record(hold, name, at)?.map(|record| record.read(range)).transpose()?
        };
        let bytes = match from_chunks {
            Some(bytes) => bytes,
            None => self.read_cached(hold, name, at, range.clone(), ReadFor::Scan(CacheUse::Peek))?,
        };
        self.values.count_read_for_get();
        Ok(bytes)
    }

    /// Returns the reader of a record in chunks; `None` if it is only in memory so far.
    fn record(
        &self,
        hold: &VersionHold,
        name: ValueName<'_>,
        at: &ValuePointer,
    ) -> Result<Option<Arc<ChunkedRecord>>, StoreError> {
        let find = |records: &VecDeque<(ValuePointer, Arc<ChunkedRecord>)>| {
            records.iter().find(|(known, _)| known == at).map(|(_, record)| record.clone())
        };
        if let Some(record) = find(&hold.records.lock()) {
            return Ok(Some(record));
        }
        let Some(located) = hold.files.locate(&hold.store.log, pointer(at))? else { return Ok(None) };
        // One thread decides for all: a second one would find the page that the first has touched.
        let mut records = hold.records.lock();
        if let Some(record) = find(&records) {
            return Ok(Some(record));
        }
        let mut record = ChunkedRecord::new(located, name.key, name.revision, at.value_bytes);
        if hold.store.tree.options.direct_reads {
            record = record.bypass_cache_at_first(&self.values.direct_bytes);
        }
        if records.len() == RECORDS_MAX {
            records.pop_front();
        }
        let record = Arc::new(record);
        records.push_back((*at, record.clone()));
        Ok(Some(record))
    }

    /// Returns `range` of a record that has no chunks, or is only in memory so far.
    fn read_cached(
        &self,
        hold: &VersionHold,
        name: ValueName<'_>,
        at: &ValuePointer,
        range: Range<u64>,
        read_for: ReadFor,
    ) -> Result<Bytes, StoreError> {
        let located = hold.files.locate(&hold.store.log, pointer(at))?;
        self.values.value_at(at, name.key, name.revision, Some(range), read_for, located.as_ref())
    }

    fn after_failure(
        &self,
        on_damage: OnDamage,
        name: ValueName<'_>,
        at: &ValuePointer,
        range: Range<u64>,
        error: StoreError,
    ) -> Result<Bytes, StoreError> {
        match on_damage {
            OnDamage::Fail => Err(error),
            OnDamage::Repair => self.values.copy_or_list(name, at, Some(range), error),
        }
    }
}

/// Returns pieces that have `length` bytes in all as one. A single piece is not copied.
fn concatenate(
    pieces: &mut dyn Iterator<Item = Result<Bytes, StoreError>>,
    length: usize,
) -> Result<Bytes, StoreError> {
    let first = pieces.next().transpose()?.unwrap_or_default();
    if first.len() == length {
        return Ok(first);
    }
    let other_length = || StoreError::Damaged("the parts have another length than the value".into());
    let mut buffer = ReadBuffer::new(length);
    let mut rest = buffer.as_mut_slice();
    for piece in std::iter::once(Ok(first)).chain(pieces) {
        let piece = piece?;
        rest.split_off_mut(..piece.len()).ok_or_else(other_length)?.copy_from_slice(&piece);
    }
    // Bytes that no piece has filled are those of an earlier read.
    if !rest.is_empty() {
        return Err(other_length());
    }
    Ok(buffer.freeze())
}

impl std::fmt::Debug for HeldValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HeldValue").field("key", &self.key).finish_non_exhaustive()
    }
}

impl VersionHold {
    /// `pin` is that of the view in which the caller has found the version.
    fn new(store: &Arc<StoreInner>, version: StoredVersion, mut pin: Option<Pin>) -> Arc<Self> {
        let files = match (&version.extras.parts, &version.value) {
            // The record that lists the parts is never read.
            (Some(parts), _) => HeldFiles::new(&store.log, parts.iter().map(|part| pointer(&part.pointer))),
            (None, InternalValue::Pointer(at, _)) => HeldFiles::new(&store.log, [pointer(at)]),
            (None, _) => HeldFiles::default(),
        };
        if let Some(deletions) = pin.take_if(|_| files.is_complete()).and_then(Pin::release) {
            store.deletion_pacer.drop_later(deletions);
        }
        Arc::new(Self { store: store.clone(), version, files, records: Mutex::default(), pin })
    }
}

impl Drop for VersionHold {
    fn drop(&mut self) {
        // The records have references to the files, too.
        self.records.get_mut().clear();
        if let Some(unused) = std::mem::take(&mut self.files).release() {
            self.store.deletion_pacer.drop_later(unused);
        }
        if let Some(deletions) = self.pin.take().and_then(Pin::release) {
            self.store.deletion_pacer.drop_later(deletions);
        }
    }
}
