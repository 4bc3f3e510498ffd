//! Reads the chosen values of a round in the order of their files, and releases each finished file.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use kv_vlog::{Pointer, StoredValue, UploadId, ValueReader, ValueRecord};

use super::choice::{ChosenFile, ChosenValue, ValueChoice};
use super::outgoing::OutgoingTransfer;
use crate::error::StoreError;
use crate::heal::lost_values::ValueName;
use crate::key::{InternalValue, Seq, ValuePointer};
use crate::parts::shared_key;
use crate::range::ScanRange;
use crate::store::export::missing_ahead::MissingAhead;

/// Maximum number of values in a page.
const PAGE_VALUES_MAX: usize = 1 << 14;

/// A value that the receiver lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FillRecord {
    /// Key in the record.
    pub key: Bytes,
    /// Sequence number in the record.
    pub seq: Seq,
    /// The value as it is stored.
    pub value: StoredValue,
    /// Write time of the version, which its record does not have.
    pub written_at: Option<u32>,
    /// For a kept version, its hidden key. A part has none: versions may share it.
    pub owner: Option<Bytes>,
}

impl FillRecord {
    /// Returns the length of the record in a segment, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        u64::from(kv_vlog::format::OP_HEADER_BYTES) + (self.key.len() + self.value.stored_bytes()) as u64
    }
}

/// Reader of the values of one round.
#[derive(Debug)]
pub struct ValueFill {
    transfer: Arc<OutgoingTransfer>,
    page_bytes: u64,
    files: BTreeMap<u64, ChosenFile>,
    /// Values of the current file that are not read yet. If GC has moved some of them meanwhile, there are several readers.
    located: Vec<(ValueReader, VecDeque<ValueInFile>)>,
    /// Segment and offset of the values that could not be read in their files.
    skipped: BTreeSet<(u64, u32)>,
    /// The same values, once their names are known.
    named: VecDeque<NamedValue>,
}

#[derive(Clone, Copy, Debug)]
struct ValueInFile {
    /// Offset in the file.
    at: u32,
    segment: u64,
    chosen: ChosenValue,
}

#[derive(Debug)]
struct NamedValue {
    key: Bytes,
    seq: Seq,
    at: ValuePointer,
    written_at: Option<u32>,
    owner: Option<Bytes>,
}

impl NamedValue {
    fn name(&self) -> ValueName<'_> {
        ValueName { key: &self.key, revision: self.seq, owner: self.owner.as_ref().unwrap_or(&self.key) }
    }
}

impl ValueFill {
    /// Begins to read the chosen values. Releases all other segments, which may delete files.
    #[must_use]
    pub fn new(transfer: Arc<OutgoingTransfer>, choice: ValueChoice) -> Self {
        let needed: BTreeSet<u64> =
            choice.files.values().flat_map(|file| file.by_segment.keys().copied()).collect();
        transfer.export.hold.iter().for_each(|hold| hold.release_all_but(&needed));
        let (located, skipped, named) = Default::default();
        Self { transfer, page_bytes: choice.limits.page_bytes, files: choice.files, located, skipped, named }
    }

    /// Returns the next values; none after the last one. After an error, the call can be repeated.
    ///
    /// # Errors
    /// A failed read. Damage: the value is then listed, so that a copy from another replica can take its place.
    pub fn next_page(&mut self) -> Result<Vec<FillRecord>, StoreError> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        while bytes < self.page_bytes && page.len() < PAGE_VALUES_MAX {
            match self.next_record() {
                Ok(Some(record)) => {
                    bytes += record.bytes();
                    page.push(record);
                }
                Err(error) if page.is_empty() => return Err(error),
                // The next call meets the error again.
                Ok(None) | Err(_) => break,
            }
        }
        Ok(page)
    }

    fn next_record(&mut self) -> Result<Option<FillRecord>, StoreError> {
        while !self.files.is_empty() {
            if self.located.is_empty() {
                self.locate_first_file()?;
            }
            if let Some(record) = self.next_in_file()? {
                return Ok(Some(record));
            }
            if let Some((_, finished)) = self.files.pop_first() {
                let has_skipped =
                    |segment: &u64| self.skipped.range((*segment, 0)..=(*segment, u32::MAX)).next().is_some();
                let segments = || finished.by_segment.keys().copied().filter(|segment| !has_skipped(segment));
                self.transfer.export.hold.iter().for_each(|hold| hold.release(segments()));
            }
        }
        self.name_skipped_values()?;
        let Some(named @ NamedValue { key, seq, at, written_at, owner }) = self.named.front() else {
            return Ok(None);
        };
        let export = &self.transfer.export;
        let value = export.lost_values.read_stored(&export.log, named.name(), at).inspect_err(|error| {
            if let Some(mut missing) = MissingAhead::after(export, error) {
                self.named.iter().take(PAGE_VALUES_MAX).all(|next| missing.list(next.name(), &next.at));
            }
        })?;
        let owner = owner.clone().filter(|_| UploadId::of_key(key).is_none());
        let record = FillRecord { key: key.clone(), seq: *seq, value, written_at: *written_at, owner };
        self.named.pop_front();
        Ok(Some(record))
    }

    fn locate_first_file(&mut self) -> Result<(), StoreError> {
        let Some((_, file)) = self.files.first_key_value() else { return Ok(()) };
        let mut by_file: BTreeMap<u64, (ValueReader, VecDeque<ValueInFile>)> = BTreeMap::new();
        for (&segment, values) in &file.by_segment {
            for &chosen in values {
                let pointer = Pointer { segment, offset: chosen.offset, length: 0 };
                match self.transfer.export.log.reader_of(pointer).map_err(StoreError::from) {
                    Ok((reader, at)) => {
                        let (_, values) =
                            by_file.entry(reader.file_number()).or_insert((reader, VecDeque::new()));
                        values.push_back(ValueInFile { at, segment, chosen });
                    }
                    Err(error) if error.is_lost() => _ = self.skipped.insert((segment, chosen.offset)),
                    Err(error) => return Err(error),
                }
            }
        }
        self.located = by_file.into_values().collect();
        self.located
            .iter_mut()
            .for_each(|(_, values)| values.make_contiguous().sort_unstable_by_key(|value| value.at));
        Ok(())
    }

    /// Returns the next readable value of the first file.
    fn next_in_file(&mut self) -> Result<Option<FillRecord>, StoreError> {
        while let Some((reader, values)) = self.located.last_mut() {
            let Some(&ValueInFile { at, segment, chosen }) = values.front() else {
                self.located.pop();
                continue;
            };
            match reader
                .value_before(at, values.iter().skip(1).map(|value| value.at))
                .map_err(StoreError::from)
            {
                Ok(ValueRecord { key, seq, value, .. }) => {
                    values.pop_front();
                    let owners = self.files.first_key_value().map(|(_, file)| &file.owners);
                    let owner = owners.and_then(|owners| owners.get(&(segment, chosen.offset))).cloned();
                    return Ok(Some(FillRecord { key, seq, value, written_at: chosen.written_at, owner }));
                }
                Err(error) if error.is_lost() => {
                    values.pop_front();
                    self.skipped.insert((segment, chosen.offset));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Finds the keys of the skipped values, with a pass over all tables. Another replica needs them to send a copy.
    fn name_skipped_values(&mut self) -> Result<(), StoreError> {
        if self.skipped.is_empty() {
            return Ok(());
        }
        // Of the versions that share a part, only the first one names it.
        let mut unnamed = self.skipped.clone();
        let mut is_skipped = |at: &ValuePointer| unnamed.remove(&(at.segment, at.offset));
        let mut named = VecDeque::new();
        for item in self.transfer.export.scan(ScanRange::default())? {
            let item = item?;
            let key = || Bytes::copy_from_slice(&item.key);
            if let InternalValue::Pointer(at, _) = item.slot
                && is_skipped(&at)
            {
                let written_at = item.metadata().written_at();
                let (record_key, seq) = item.record_name();
                let owner = (*record_key != *item.key).then(key);
                named.push_back(NamedValue {
                    key: record_key.into_owned().into(),
                    seq,
                    at,
                    written_at,
                    owner,
                });
            }
            for part in
                item.parts().iter().flat_map(|parts| parts.iter()).filter(|part| is_skipped(&part.pointer))
            {
                let (key, owner) = (shared_key(&part.key), Some(key()));
                named.push_back(NamedValue { key, seq: part.seq, at: part.pointer, written_at: None, owner });
            }
        }
        (self.named, self.skipped) = (named, BTreeSet::new());
        Ok(())
    }
}
