//! Finds values by their pointers, in files that may be damaged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use crate::entry::{Op, OpValue, Pointer, with_seqs};
use crate::format::footer::{self, Remap, RemapCache};
use crate::format::{GROUP_HEADER_BYTES, RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES, kind, record};
use crate::parts::{PartKey, PartName, UploadId};
use crate::salvage::{ANY_NUMBER, SalvageFile, Salvaged};
use crate::value::StoredValue;

/// Sequence number, offset and length of each value, in ascending order.
type Versions = Vec<(u64, u32, u32)>;

/// The verified remap of a file.
#[derive(Debug)]
struct FileRemap {
    head: Remap,
    /// Offset of the remap in the file.
    body_at: u64,
}

/// Reason why a value cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{why}", place.as_ref().map_or(String::new(), |(file, offset)| format!("{file}, offset {offset}: ")))]
pub struct SalvageError {
    /// File and offset of the last attempt to read the value; `None` if no file has its segment.
    pub place: Option<(String, u64)>,
    /// Reason.
    pub why: String,
}

/// Reads values from a set of files that may be damaged.
///
/// A pointer names a segment and an offset. The value is in the file that was written as that segment, or in
/// a file whose remap has the pointer. If a remap is damaged, the value is found by its sequence number. All
/// records with the same sequence number have the same value, and each is verified on its own. So any of them
/// is right.
#[derive(Debug, Default)]
pub struct SalvageReader {
    files: Vec<(SalvageFile, Option<FileRemap>)>,
    /// For each segment, the positions in `files` of the files that were written as this segment.
    by_segment: BTreeMap<u64, Vec<usize>>,
    /// For each segment, the positions in `files` of the files whose remaps name it.
    by_remap: BTreeMap<u64, BTreeSet<usize>>,
    /// Files whose remap is damaged: position in `files`, and all values.
    by_version: Vec<(usize, Versions)>,
    /// Uses positions in `files` as file numbers.
    pages: RemapCache,
    /// Found on first use.
    parts: OnceLock<PartRecords>,
}

/// Records of parts by their sequence numbers: position of the file, offset and length.
type PartRecords = BTreeMap<u64, Vec<(usize, u32, u32)>>;

impl SalvageReader {
    /// Adds a file. If value GC has written it, `values_end` is the end of its values, where its remap
    /// begins. Returns the reason if the remap is damaged.
    pub fn add(&mut self, file: SalvageFile, values_end: Option<u64>) -> Option<String> {
        let number = self.files.len();
        let (remap, damage) = match values_end.map(|end| (end, file.remap(end))) {
            Some((_, Ok(remap))) => (Some(remap), None),
            Some((end, Err(why))) => {
                self.by_version.push((number, file.versions(end)));
                (None, Some(why))
            }
            None => (None, None),
        };
        if let Some(stamp) = file.stamp() {
            self.by_segment.entry(stamp.segment).or_default().push(number);
        }
        for (segment, _) in remap.iter().flat_map(|remap| remap.head.pages()) {
            self.by_remap.entry(segment).or_default().insert(number);
        }
        self.files.push((file, remap));
        damage
    }

    /// Returns all files, in the order in which they were added.
    pub fn files(&self) -> impl Iterator<Item = &SalvageFile> {
        self.files.iter().map(|(file, _)| file)
    }

    /// Returns the value to which a pointer leads, and verifies that it has this key and version.
    ///
    /// # Errors
    /// If no file has a valid record of this key and version.
    pub fn value(&self, pointer: Pointer, key: &[u8], seq: u64) -> Result<StoredValue, SalvageError> {
        let mut last_error =
            SalvageError { place: None, why: format!("no file holds segment {}", pointer.segment) };
        for (file, at) in self.possible_locations(pointer, seq) {
            match file.value(at, key, seq) {
                Ok(value) => return Ok(value),
                Err(why) => last_error = SalvageError { place: Some((file.name(), at.offset.into())), why },
            }
        }
        Err(last_error)
    }

    /// Returns a part of a value by its name. The first call reads all files, so add them before it.
    ///
    /// # Errors
    /// If no file has a valid record of this part.
    pub fn part(&self, key: &PartKey, name: PartName) -> Result<StoredValue, SalvageError> {
        let mut last_error = SalvageError { place: None, why: "no file holds a part of the value".into() };
        let records = self.parts.get_or_init(|| self.find_parts()).get(&name.seq);
        // The last one first: an earlier entry with the same index was truncated.
        for (number, offset, length) in records.into_iter().flatten().rev() {
            let Some((file, _)) = self.files.get(*number) else { continue };
            match file.value(Pointer { segment: 0, offset: *offset, length: *length }, key, name.seq) {
                Ok(value) if value.value_bytes == u64::from(name.bytes) => return Ok(value),
                Ok(_) => {}
                Err(why) => last_error = SalvageError { place: Some((file.name(), (*offset).into())), why },
            }
        }
        Err(last_error)
    }

    fn find_parts(&self) -> PartRecords {
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        for (number, (file, _)) in self.files.iter().enumerate() {
            file.each_value(file.bytes, |key, seq, offset, length| {
                if UploadId::of_key(key).is_some() {
                    parts.entry(seq).or_default().push((number, offset, length));
                }
            });
        }
        parts
    }

    /// Returns all locations at which the value may be.
    fn possible_locations(&self, pointer: Pointer, seq: u64) -> Vec<(&SalvageFile, Pointer)> {
        // Files that were written as this segment.
        let own = self.by_segment.get(&pointer.segment).into_iter().flatten();
        let own = own.filter_map(|number| self.files.get(*number));
        let mut locations: Vec<_> = own.map(|(file, _)| (file, pointer)).collect();
        // Files whose remap has the pointer.
        for &number in self.by_remap.get(&pointer.segment).into_iter().flatten() {
            let Some((file, Some(FileRemap { head, body_at }))) = self.files.get(number) else { continue };
            let Some(page) = head.page(pointer.segment, pointer.offset) else { continue };
            let at = body_at + page.at as u64;
            let entries = match self.pages.get(number as u64, at) {
                Some(entries) => entries,
                None => {
                    let read = file.read(at, page.bytes).unwrap_or_default();
                    let Ok(entries) = footer::remap_entries(&read) else { continue };
                    self.pages.put(number as u64, at, entries.clone());
                    entries
                }
            };
            if let Some(offset) = footer::find_remapped(&entries, pointer.offset) {
                locations.push((file, Pointer { offset, ..pointer }));
            }
        }
        // Files whose remap is damaged.
        for (number, versions) in &self.by_version {
            let found = versions.binary_search_by_key(&seq, |(version, _, _)| *version);
            if let Some((_, offset, length)) = found.ok().and_then(|at| versions.get(at))
                && let Some((file, _)) = self.files.get(*number)
            {
                locations.push((file, Pointer { offset: *offset, length: *length, ..pointer }));
            }
        }
        locations
    }
}

impl SalvageFile {
    /// Returns the end of the last group with values, and true if a footer follows. `None` if the file has no
    /// values.
    #[must_use]
    pub fn values_end(&self) -> Option<(u64, bool)> {
        let mut at = u64::from(SEGMENT_HEADER_BYTES);
        let (mut end, mut has_footer) = (None, false);
        while at < self.bytes {
            let Ok(group) = self.group(at, self.bytes, ANY_NUMBER) else {
                at += kv_vfs::BLOCK as u64;
                continue;
            };
            let record = self.read(at + u64::from(GROUP_HEADER_BYTES), 1).unwrap_or_default();
            match record.first() {
                Some(&kind::VALUES) => {
                    end = Some(at + u64::from(group.length));
                    has_footer = false;
                }
                Some(&kind::FOOTER) => has_footer = true,
                _ => {}
            }
            at += u64::from(group.length);
        }
        end.map(|end| (end, has_footer))
    }

    /// Returns the value at this location. Fails if the record is damaged, or has another key or version.
    fn value(&self, at: Pointer, key: &[u8], seq: u64) -> Result<StoredValue, String> {
        let bytes = self.read(u64::from(at.offset), at.length as usize)?;
        match record::parse_op(&bytes)? {
            (header, Op::Put { key: found, value: OpValue::Full(value) })
                if found == key && header.seq == seq =>
            {
                Ok(value)
            }
            _ => Err("another key or version is where the value was".into()),
        }
    }

    /// Reads and verifies the whole remap in the footer at `footer_at`.
    fn remap(&self, footer_at: u64) -> Result<FileRemap, String> {
        let group = self.group(footer_at, self.bytes, ANY_NUMBER)?;
        let header_bytes = GROUP_HEADER_BYTES + RECORD_HEADER_BYTES;
        let body_at = footer_at + u64::from(header_bytes);
        let body = self.read(body_at, group.used.saturating_sub(header_bytes) as usize)?;
        footer::decode_remap(&body)?;
        let head = footer::remap_head_bytes(&body).and_then(|bytes| body.get(..bytes)).unwrap_or_default();
        Ok(FileRemap { head: Remap::decode(head, body.len())?, body_at })
    }

    /// Returns version and location of all values before `end`.
    fn versions(&self, end: u64) -> Versions {
        let mut versions = Vec::new();
        self.each_value(end, |_, seq, offset, length| versions.push((seq, offset, length)));
        versions.sort_unstable();
        versions
    }

    /// Calls `each` with key, sequence number, offset and length of the value records before `end`.
    fn each_value(&self, end: u64, mut each: impl FnMut(&[u8], u64, u32, u32)) {
        let (durable, separate_bytes_min) = (true, 0);
        let done = self.salvage(end, durable, separate_bytes_min, &mut |found| {
            match found {
                Salvaged::Values(values) => {
                    values.iter().for_each(|value| each(&value.key, value.seq, value.offset, value.length));
                }
                Salvaged::Entry(entry) => {
                    for (seq, op) in with_seqs(entry.at.index, entry.payload.ops()) {
                        if let Op::Put { key, value: OpValue::At { pointer, .. } } = op {
                            each(key, seq, pointer.offset, pointer.length);
                        }
                    }
                }
                _ => {}
            }
            Ok::<(), std::convert::Infallible>(())
        });
        let Ok(()) = done;
    }
}
