//! Reads of an exported state: pages of its records, single versions, and hashes of ranges.

use bytes::Bytes;
use kv_vlog::{Codec, Expiry, StoredValue};
use xxhash_rust::xxh3::Xxh3;

use crate::error::StoreError;
use crate::extras::{StoredVersion, VersionExtras};
use crate::heal::lost_values::ValueName;
use crate::keeping::{history_of, object_of};
use crate::key::{InternalValue, ReadPoint, Seq, ValuePointer, visible_after};
use crate::parts::{PartPointer, shared_key};
use crate::range::ScanRange;
use crate::read::cold_ahead::{ColdReadAhead, ColdReader};
use crate::read::item::ScanItem;
use crate::read::scan::{Scan, ScanOrder, scan};
use crate::read::versions::PassState;
use crate::store::apply::entry::ViewAt;
use crate::store::export::StateExport;
use crate::store::export::missing_ahead::MissingAhead;
use crate::store::export::record::{ExportPosition, ExportRecord, ExportValue, RECORD_BYTES};
use crate::table::CacheUse;

/// Cost of a key besides its bytes and those of its value, so that a range of short keys has a bound, too.
const KEY_COST_BYTES: u64 = 100;

/// Number of versions of a key, from the newest one on, in which another replica can ask for a part.
const OWNER_VERSIONS_MAX: usize = 1_000;

/// Hash of the keys in a range, with their revisions, expiries, values, write times and attributes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeHash {
    /// End of the hashed range, exclusive; `None`: it includes the last key.
    pub to: Option<Bytes>,
    /// Number of keys.
    pub keys: u64,
    /// The hash. It does not depend on how and where the values are stored.
    pub hash: u64,
}

/// The record of a value or of a part, before it is read.
pub(in crate::store) struct FoundRecord {
    /// Key in the record.
    pub key: Bytes,
    pub seq: Seq,
    /// Key of the object.
    owner: Bytes,
    pub slot: InternalValue,
}

impl FoundRecord {
    /// Returns the record with the sequence number `seq`, if it has the value or a part of this version of `key`.
    fn in_row(key: &Bytes, row: &StoredVersion, seq: Seq) -> Option<Self> {
        if row.has_value_of(seq) {
            return Some(Self { key: key.clone(), seq, owner: key.clone(), slot: row.value.clone() });
        }
        let part = row.extras.parts.as_ref()?.iter().find(|part| part.seq == seq)?;
        let slot = InternalValue::Pointer(part.pointer, Expiry::NEVER);
        Some(Self { key: shared_key(&part.key), seq, owner: key.clone(), slot })
    }
}

impl StateExport {
    /// Returns the next page: existing keys after `after` in order, or from the first key on if it is `None`.
    /// A page has about `bytes_max` bytes of records, but at least one record. It is empty if there are no
    /// more keys.
    ///
    /// A page may end within the parts of a value. Only [`StateExport::page_at`] continues there.
    pub fn page(&self, after: Option<&Bytes>, bytes_max: usize) -> Result<Vec<ExportRecord>, StoreError> {
        self.page_at(
            after.map(|key| ExportPosition { key: key.clone(), next_part: None }).as_ref(),
            bytes_max,
        )
    }

    /// [`StateExport::page`] from the [position](ExportRecord::position) after the last record of the previous page.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn page_at(
        &self,
        at: Option<&ExportPosition>,
        bytes_max: usize,
    ) -> Result<Vec<ExportRecord>, StoreError> {
        self.reading_ahead(ColdReader::Snapshot, |ahead| self.read_page(at, bytes_max, ahead))
    }

    /// Runs `read` with the cold values that the last call has read ahead.
    fn reading_ahead<T>(&self, reader: ColdReader, read: impl FnOnce(&mut ColdReadAhead) -> T) -> T {
        let kept = self.read_ahead.lock().take().filter(|kept| kept.reader() == reader);
        let (values, threads) = (self.prefetcher.values.clone(), self.prefetcher.downloads.clone());
        let mut ahead = kept.unwrap_or_else(|| ColdReadAhead::new(reader, values, threads));
        let found = read(&mut ahead);
        *self.read_ahead.lock() = Some(ahead);
        found
    }

    /// Returns a record of an item if it is cold and intact: see [`ColdReadAhead::take`].
    fn downloaded(
        &self,
        ahead: &mut ColdReadAhead,
        item: &ScanItem,
        number: usize,
        at: &ValuePointer,
    ) -> Option<StoredValue> {
        ahead.take(number, at, || self.scan(ScanRange { from: item.key.clone(), to: None }).ok())
    }

    /// After a failed read of an item or of its part `part`, lists the next values in missing objects.
    fn list_ahead(&self, error: &StoreError, item: &ScanItem, part: usize, ahead: &ColdReadAhead) {
        if let Some(missing) = MissingAhead::after(self, error) {
            missing.list_keys(item.key.clone(), part, ahead.reader());
        }
    }

    /// Returns a version with its metadata, for a reader that goes through the keys in order.
    fn next_record(&self, item: &ScanItem, ahead: &mut ColdReadAhead) -> Result<ExportRecord, StoreError> {
        let value = if let InternalValue::Pointer(at, _) = &item.slot
            && let Some(value) = self.downloaded(ahead, item, 0, at)
        {
            ExportValue::Stored(value)
        } else {
            let (key, seq) = item.record_name();
            self.value(ValueName::of(&key, seq), &item.slot)
                .inspect_err(|error| self.list_ahead(error, item, 0, ahead))?
        };
        Ok(ExportRecord {
            key: item.key.clone(),
            seq: item.revision,
            value: value.with_metadata(item.metadata().clone()),
        })
    }

    fn read_page(
        &self,
        at: Option<&ExportPosition>,
        bytes_max: usize,
        ahead: &mut ColdReadAhead,
    ) -> Result<Vec<ExportRecord>, StoreError> {
        let (from, mut next_part) = match at {
            None => (Bytes::new(), None),
            // The smallest key after a key is this key plus a zero byte.
            Some(ExportPosition { key, next_part: None }) => ([key, &b"\0"[..]].concat().into(), None),
            Some(ExportPosition { key, next_part }) => (key.clone(), *next_part),
        };
        let (mut page, mut bytes) = (Vec::new(), 0usize);
        // Adds a record of about this length. Returns false if the page is full.
        let mut add = |length: usize, read: &mut dyn FnMut() -> Result<ExportRecord, StoreError>| {
            if !page.is_empty() && bytes + length > bytes_max {
                return Ok(false);
            }
            let record = read()?;
            bytes += record.bytes();
            page.push(record);
            Ok::<_, StoreError>(true)
        };
        'keys: for item in self.scan(ScanRange { from, to: None })? {
            let (item, sent_parts) = (item?, next_part.take());
            if sent_parts.is_none() && !add(item_bytes(&item), &mut || self.next_record(&item, ahead))? {
                break;
            }
            let first = sent_parts.unwrap_or_default();
            let parts = item.parts().into_iter().flat_map(|parts| parts.from(first as usize));
            for (number, part) in (first..).zip(parts) {
                let mut read = || {
                    let downloaded = self.downloaded(ahead, &item, number as usize + 1, &part.pointer);
                    let stored = downloaded
                        .map_or_else(|| self.read_part(&item.key, &part), Ok)
                        .inspect_err(|error| self.list_ahead(error, &item, number as usize, ahead))?;
                    let value = ExportValue::Part(number, stored);
                    Ok(ExportRecord { key: item.key.clone(), seq: item.revision, value })
                };
                if !add(part.pointer.length as usize + item.key.len(), &mut read)? {
                    break 'keys;
                }
            }
        }
        Ok(page)
    }

    /// Returns the existing keys of a range, in order.
    pub(crate) fn scan(&self, range: ScanRange) -> Result<Scan, StoreError> {
        let ViewAt(view, seq) = self.keys();
        scan(view, range, ScanOrder::Ascending, ReadPoint { seq, time: self.time() }, CacheUse::Peek)
    }

    /// Returns the keys of the state. The active memtable of the view can still grow, so newer versions are hidden.
    pub(crate) fn keys(&self) -> ViewAt<'_> {
        ViewAt(&self.view, self.at().map_or(0, |at| visible_after(at.index)))
    }

    fn value(&self, name: ValueName<'_>, slot: &InternalValue) -> Result<ExportValue, StoreError> {
        Ok(match slot {
            InternalValue::Inline(value, expires) => ExportValue::Inline(value.clone(), *expires),
            InternalValue::Pointer(at, _) => {
                ExportValue::Stored(self.lost_values.read_stored(&self.log, name, at)?)
            }
            // A scan returns no tombstones.
            InternalValue::Tombstone => ExportValue::Inline(Bytes::new(), Expiry::NEVER),
        })
    }

    fn read_part(&self, owner: &[u8], part: &PartPointer) -> Result<StoredValue, StoreError> {
        self.lost_values.read_stored(
            &self.log,
            ValueName { key: &part.key, revision: part.seq, owner },
            &part.pointer,
        )
    }

    /// Returns the version of a key with this revision, also if it is overwritten. `None` if a compaction has dropped it.
    /// If a part of a value of the key has this revision, returns that part, with the key in its record. The record
    /// has no metadata: it replaces a value record.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn version(&self, key: &Bytes, revision: Seq) -> Result<Option<ExportRecord>, StoreError> {
        self.find_record(key, revision)?.map(|record| self.read_record(&record)).transpose()
    }

    pub(in crate::store) fn read_record(&self, record: &FoundRecord) -> Result<ExportRecord, StoreError> {
        let name = ValueName { key: &record.key, revision: record.seq, owner: &record.owner };
        Ok(ExportRecord { key: record.key.clone(), seq: record.seq, value: self.value(name, &record.slot)? })
    }

    /// Finds the record of [`StateExport::version`] in the tree.
    pub(in crate::store) fn find_record(
        &self,
        key: &Bytes,
        revision: Seq,
    ) -> Result<Option<FoundRecord>, StoreError> {
        // The other replica may be at an earlier or a later entry, at which the version has another key.
        let key = &object_of(key).unwrap_or_else(|| key.clone());
        let record_in = |row: &StoredVersion| FoundRecord::in_row(key, row, revision);
        if let Some(found) = self.view.find(key, revision)?.as_ref().and_then(record_in) {
            return Ok(Some(found));
        }
        let mut newest = Seq::MAX;
        for _ in 0..OWNER_VERSIONS_MAX {
            // A row is newer than the parts that it joins, and than the value that it takes over.
            let Some(owner) = self.view.find(key, newest)?.filter(|owner| owner.seq > revision) else {
                break;
            };
            if let Some(found) = record_in(&owner) {
                return Ok(Some(found));
            }
            newest = owner.seq - 1;
        }
        let mut found = None;
        let all =
            PassState { view: self.view.clone(), newest: ReadPoint { seq: Seq::MAX, time: 0 }, oldest: None };
        all.visit(&history_of(key), u64::MAX, &mut |kept| {
            let extras = VersionExtras { parts: kept.parts.cloned(), metadata: kept.metadata.clone() };
            found = record_in(&StoredVersion { seq: kept.revision, value: kept.value.clone(), extras });
            found.is_none()
        })?;
        Ok(found)
    }

    /// Hashes the contents of a range. Ends early, before the first key that follows about `bytes_max` bytes. Of a
    /// joined value, only the list of its parts counts: its length has no bound.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn hash_range(&self, range: ScanRange, bytes_max: u64) -> Result<RangeHash, StoreError> {
        self.reading_ahead(ColdReader::Comparison, |ahead| self.hash(range, bytes_max, ahead))
    }

    /// Returns the first key after about `bytes_max` bytes that [`StateExport::hash_range`] reads from `from` on; `None`
    /// if there are fewer. Reads only tables.
    ///
    /// # Errors
    /// Damage; a failed read.
    #[doc(hidden)]
    pub fn range_end(&self, from: Bytes, bytes_max: u64) -> Result<Option<Bytes>, StoreError> {
        let mut bytes = 0;
        for item in self.scan(ScanRange { from, to: None })? {
            let item = item?;
            if bytes > 0 && bytes >= bytes_max {
                return Ok(Some(item.key));
            }
            let value_bytes = match item.parts() {
                Some(_) => item_bytes(&item) as u64,
                None => item.slot.value_bytes() + item.metadata().bytes() as u64,
            };
            bytes += KEY_COST_BYTES + item.key.len() as u64 + value_bytes;
        }
        Ok(None)
    }

    fn hash(
        &self,
        range: ScanRange,
        bytes_max: u64,
        ahead: &mut ColdReadAhead,
    ) -> Result<RangeHash, StoreError> {
        let (mut to, mut keys, mut bytes, mut hash) = (range.to.clone(), 0, 0u64, Xxh3::new());
        for item in self.scan(range)? {
            let item = item?;
            if keys > 0 && bytes >= bytes_max {
                to = Some(item.key);
                break;
            }
            let expires = item.slot.expires().stored();
            let ExportRecord { key, seq, value } = self.next_record(&item, ahead)?;
            let value = match value {
                ExportValue::Inline(value, _) | ExportValue::InlineWith(value, ..) => value,
                ExportValue::Stored(stored)
                | ExportValue::StoredWith(stored, _)
                | ExportValue::Part(_, stored) => match stored.codec {
                    Codec::Parts => stored.body,
                    _ => stored.decode().map_err(StoreError::Damaged)?,
                },
            };
            for number in [key.len() as u64, value.len() as u64, seq, expires.into()] {
                hash.update(&number.to_le_bytes());
            }
            hash.update(&key);
            hash.update(&value);
            if !item.metadata().is_empty() {
                hash.update(&item.metadata().encode());
            }
            keys += 1;
            bytes += KEY_COST_BYTES + (key.len() + value.len() + item.metadata().bytes()) as u64;
        }
        Ok(RangeHash { to, keys, hash: hash.digest() })
    }
}

/// Returns the approximate size of the record of an item, without reading the value. The length in a pointer
/// is that of the value record, so it includes header and key.
fn item_bytes(item: &ScanItem) -> usize {
    let record_bytes = match &item.slot {
        InternalValue::Pointer(at, _) => at.length as usize,
        InternalValue::Inline(value, _) => RECORD_BYTES + item.key.len() + value.len(),
        InternalValue::Tombstone => 0,
    };
    record_bytes + item.metadata().bytes()
}
