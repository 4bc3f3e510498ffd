//! Reads of an exported state for other replicas: pages of a snapshot, single versions, and hashes of ranges.

use bytes::Bytes;
use kv_vlog::Expiry;
use xxhash_rust::xxh3::Xxh3;

use super::read_points::visible_after;
use super::replication::{ExportRecord, ExportValue, RECORD_BYTES, StateExport};
use crate::error::StoreError;
use crate::key::{InternalValue, ReadPoint, Seq};
use crate::read::scan::{Scan, ScanOrder, scan};
use crate::read::values::{ScanItem, ScanRange};
use crate::table::CacheUse;

/// Cost of a key besides its bytes and those of its value, so that a range of short keys has a bound, too.
const KEY_COST_BYTES: u64 = 100;

/// Hash of the keys in a range, with their revisions, expiries and values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeHash {
    /// End of the hashed range, exclusive; `None`: it includes the last key.
    pub to: Option<Bytes>,
    /// Number of keys.
    pub keys: u64,
    /// The hash. It does not depend on how and where the values are stored.
    pub hash: u64,
}

impl StateExport {
    /// Returns the next page: existing keys after `after` in order, or from the first key on if it is `None`.
    /// A page has about `bytes_max` bytes of records, but at least one record. It is empty if there are no
    /// more keys.
    pub fn page(&self, after: Option<&Bytes>, bytes_max: usize) -> Result<Vec<ExportRecord>, StoreError> {
        // The smallest key after a key is this key plus a zero byte.
        let from = after.map_or_else(Bytes::new, |key| [key, &b"\0"[..]].concat().into());
        let (mut page, mut bytes) = (Vec::new(), 0usize);
        for item in self.scan(ScanRange { from, to: None })? {
            let item = item?;
            if !page.is_empty() && bytes + item_bytes(&item) > bytes_max {
                break;
            }
            let record = self.record(item)?;
            bytes += record.bytes();
            page.push(record);
        }
        Ok(page)
    }

    /// Returns the existing keys of a range, in order.
    pub(crate) fn scan(&self, range: ScanRange) -> Result<Scan, StoreError> {
        // The active memtable of the view can still grow. The read point hides newer versions.
        let seq = self.at().map_or(0, |at| visible_after(at.index));
        scan(&self.view, range, ScanOrder::Ascending, ReadPoint { seq, time: self.time() }, CacheUse::Peek)
    }

    fn record(&self, item: ScanItem) -> Result<ExportRecord, StoreError> {
        let ScanItem { key, revision: seq, slot: value, .. } = item;
        let value = match value {
            InternalValue::Inline(value, expires) => ExportValue::Inline(value, expires),
            InternalValue::Pointer(at, _) => {
                ExportValue::Stored(self.repairs.read_stored(&self.log, &key, seq, &at)?)
            }
            // A scan returns no tombstones.
            InternalValue::Tombstone => ExportValue::Inline(Bytes::new(), Expiry::NEVER),
        };
        Ok(ExportRecord { key, seq, value })
    }

    /// Returns the version of a key with this revision, also if it is overwritten. `None` if a compaction has dropped it.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn version(&self, key: &Bytes, revision: Seq) -> Result<Option<ExportRecord>, StoreError> {
        match self.view.get(key, revision)? {
            Some((seq, value)) if seq == revision && value != InternalValue::Tombstone => {
                self.record(ScanItem::new(key.clone(), seq, value, &self.view.pin)).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// Hashes the contents of a range. Ends early, before the first key that follows about `bytes_max` bytes.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn hash_range(&self, range: ScanRange, bytes_max: u64) -> Result<RangeHash, StoreError> {
        let (mut to, mut keys, mut bytes, mut hash) = (range.to.clone(), 0, 0u64, Xxh3::new());
        for item in self.scan(range)? {
            let item = item?;
            if keys > 0 && bytes >= bytes_max {
                to = Some(item.key);
                break;
            }
            let expires = item.slot.expires().stored();
            let ExportRecord { key, seq, value } = self.record(item)?;
            let value = match value {
                ExportValue::Inline(value, _) => value,
                ExportValue::Stored(stored) => stored.decode().map_err(StoreError::Damaged)?,
            };
            for number in [key.len() as u64, value.len() as u64, seq, expires.into()] {
                hash.update(&number.to_le_bytes());
            }
            hash.update(&key);
            hash.update(&value);
            keys += 1;
            bytes += KEY_COST_BYTES + (key.len() + value.len()) as u64;
        }
        Ok(RangeHash { to, keys, hash: hash.digest() })
    }
}

/// Returns the approximate size of the record of an item, without reading the value. The length in a pointer
/// is that of the value record, so it includes header and key.
fn item_bytes(item: &ScanItem) -> usize {
    match &item.slot {
        InternalValue::Pointer(at, _) => at.length as usize,
        InternalValue::Inline(value, _) => RECORD_BYTES + item.key.len() + value.len(),
        InternalValue::Tombstone => 0,
    }
}
