//! Reads the change-sets of one manifest or history file, and goes on behind damage.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use kv_vfs::{File, IoMode, Vfs};

use super::jobs::JobRecord;
use super::packed::{self, BLOCK_MAGIC, PackedHeader};
use super::reader::HistoryDamage;
use crate::error::ManifestError;
use crate::files::{TornTail, payload_of, read, read_frame};
use crate::format::{self, FRAME_MAGIC, ManifestHeader};
use crate::names::{history_name, manifest_name};

/// Bytes that one read searches for the next frame or block.
const SEARCH_BYTES: u64 = 64 << 10;

/// Change-set in a file, not decoded yet.
#[derive(Debug)]
pub(super) struct EncodedChangeSet {
    /// Offset of its frame or block.
    pub(super) offset: u64,
    /// Length of the frame that it has, or had, in a manifest.
    pub(super) length: u64,
    pub(super) payload: Vec<u8>,
    pub(super) job: Option<JobRecord>,
}

/// What a file has at some offset.
#[derive(Debug)]
pub(super) enum FilePiece {
    ChangeSet(EncodedChangeSet),
    Damage(HistoryDamage),
    Torn(TornTail),
}

/// Iterates over a file. Holds one frame or block in memory. Ignores what is appended after it has begun.
#[derive(Debug)]
pub(super) struct HistoryFile {
    file: Arc<dyn File>,
    pub(super) name: String,
    /// Header of a packed file, if it is intact.
    pub(super) packed: Option<PackedHeader>,
    /// `None` if the header is damaged.
    pub(super) incarnation: Option<u64>,
    pub(super) len: u64,
    /// Offset of the next frame or block.
    offset: u64,
    /// Offset from which on an unreadable end may be a write that was never acknowledged.
    durable_bytes: u64,
    ready: VecDeque<FilePiece>,
}

impl HistoryFile {
    pub(super) fn open(vfs: &dyn Vfs, path: &Path) -> io::Result<Self> {
        let file = vfs.open_read(path, IoMode::Buffered)?;
        let len = file.len()?;
        let name = file.path().file_name().unwrap_or_default().to_string_lossy().into_owned();
        let ready = VecDeque::new();
        let mut this =
            Self { file, name, packed: None, incarnation: None, len, offset: 0, durable_bytes: len, ready };
        this.read_header();
        Ok(this)
    }

    /// Opens the manifest or the history file with this file number.
    pub(super) fn open_numbered(vfs: &dyn Vfs, dir: &Path, number: u64) -> io::Result<Self> {
        // In the order in which a rewrite renames the file.
        match Self::open(vfs, &dir.join(manifest_name(number))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Self::open(vfs, &dir.join(history_name(number)))
            }
            opened => opened,
        }
    }

    /// Returns true if the header is that of a later format.
    pub(super) fn is_newer(&self) -> bool {
        matches!(self.ready.front(), Some(FilePiece::Damage(damage)) if damage.is_newer)
    }

    /// Returns number and time of the change-set with which the file begins; `None` if it begins with damage.
    pub(super) fn first_number_and_time(mut self) -> Option<(u64, u64)> {
        if let Some(header) = self.packed {
            return (header.first_number > 0).then_some((header.first_number, header.first_ms));
        }
        match self.next()? {
            FilePiece::ChangeSet(first) => number_and_time(&first.payload),
            _ => None,
        }
    }

    fn read_header(&mut self) {
        let block = match read(&*self.file, 0, format::FIRST_FRAME_AT.min(self.len)) {
            Ok(block) => block,
            Err(error) => return self.skip_header(0, error.to_string()),
        };
        match PackedHeader::decode(&block) {
            Some((packed::VERSION, header)) => {
                self.packed = Some(header);
                self.incarnation = Some(header.incarnation);
                self.offset = packed::HEADER_BYTES;
            }
            Some((version, _)) => self.give_up_as_newer(format!("format version {version}")),
            None if block.starts_with(&packed::FILE_MAGIC) => {
                self.skip_header(0, "the header's CRC does not match".into());
            }
            // A file that was cut is reported at its end.
            None => match ManifestHeader::decode(self.file.path(), &block, u64::MAX) {
                Ok(header) => {
                    self.incarnation = Some(header.incarnation);
                    self.offset = format::FIRST_FRAME_AT;
                    self.durable_bytes = header.durable_bytes;
                }
                Err(ManifestError::Newer { what, .. }) => self.give_up_as_newer(what),
                Err(ManifestError::Corruption { offset, why, .. }) => self.skip_header(offset, why),
                Err(error) => self.skip_header(0, error.to_string()),
            },
        }
        if let Some(header) = self.packed {
            self.durable_bytes = header.bytes;
        }
    }

    fn skip_header(&mut self, offset: u64, why: String) {
        self.offset = self.find_intact(0);
        self.mark(offset, self.offset, why);
    }

    fn give_up_as_newer(&mut self, what: String) {
        self.offset = self.len;
        self.ready.push_back(FilePiece::Damage(HistoryDamage::newer(&self.name, 0, self.len, &what)));
    }

    fn mark(&mut self, offset: u64, end: u64, why: String) {
        let damage = HistoryDamage::new(&self.name, offset, end.saturating_sub(offset), why);
        self.ready.push_back(FilePiece::Damage(damage));
    }

    /// Reads the frame or block at `offset`, and checks its CRC. The error says why there is none.
    fn intact_at(&self, offset: u64) -> Result<Vec<u8>, String> {
        let may_be_frame = self.packed.is_none() && offset.is_multiple_of(format::ALIGNMENT);
        let magics: &[[u8; 4]] = if may_be_frame { &[BLOCK_MAGIC, FRAME_MAGIC] } else { &[BLOCK_MAGIC] };
        read_frame(&*self.file, offset, self.len, magics).unwrap_or_else(|error| Err(error.to_string()))
    }

    /// Returns the offset of the first intact frame or block from `from` on; the length of the file if there is none.
    fn find_intact(&self, mut from: u64) -> u64 {
        let mut step = SEARCH_BYTES;
        while from < self.len {
            let end = (from / step + 1) * step;
            // The last bytes may be the beginning of a magic.
            let Ok(bytes) = read(&*self.file, from, (end + 3).min(self.len) - from) else {
                // A bad sector must not hide its neighbours.
                if std::mem::replace(&mut step, format::ALIGNMENT) == format::ALIGNMENT {
                    if self.intact_at(from).is_ok() {
                        return from;
                    }
                    from = end;
                }
                continue;
            };
            let magics =
                (from..).zip(bytes.windows(4)).filter(|(_, at)| *at == FRAME_MAGIC || *at == BLOCK_MAGIC);
            if let Some(found) =
                magics.map(|(offset, _)| offset).find(|offset| self.intact_at(*offset).is_ok())
            {
                return found;
            }
            from = end;
        }
        self.len
    }

    /// Reads what is at the current offset, and moves behind it.
    fn advance(&mut self) {
        let offset = self.offset;
        match self.intact_at(offset) {
            Ok(bytes) if bytes.starts_with(&FRAME_MAGIC) => self.take_frame(offset, &bytes),
            Ok(bytes) => self.take_block(offset, &bytes),
            Err(why) => {
                self.offset = self.find_intact(offset + 1);
                if self.offset == self.len && offset >= self.durable_bytes && self.packed.is_none() {
                    let file = self.file.path().into();
                    self.ready.push_back(FilePiece::Torn(TornTail {
                        file,
                        offset,
                        bytes: self.len - offset,
                        why,
                    }));
                } else {
                    self.mark(offset, self.offset, why);
                }
                if self.offset == self.len {
                    // The end is reported.
                    self.durable_bytes = 0;
                }
            }
        }
    }

    fn take_frame(&mut self, offset: u64, frame: &[u8]) {
        let end = offset + frame.len() as u64;
        self.offset = format::align(end);
        self.push(offset, payload_of(frame), None);
        // A crash may leave any bytes after the last frame.
        let must_be_zeros = self.offset < self.len || self.offset <= self.durable_bytes;
        let padding = read(&*self.file, end, self.offset.min(self.len) - end);
        if must_be_zeros && !padding.is_ok_and(|padding| padding.iter().all(|byte| *byte == 0)) {
            self.mark(end, self.offset, "the frame is not followed by zeros".into());
        }
    }

    fn take_block(&mut self, offset: u64, block: &[u8]) {
        self.offset = offset + block.len() as u64;
        let contents = packed::decode_block(payload_of(block));
        let mut rest = contents.as_deref();
        while let Some((change_set, job, after)) = rest.and_then(packed::get_entry) {
            self.push(offset, change_set, job);
            rest = Some(after);
        }
        if rest.is_none_or(|rest| !rest.is_empty()) {
            self.mark(offset, self.offset, "the block cannot be decoded".into());
        }
    }

    fn push(&mut self, offset: u64, payload: &[u8], job: Option<JobRecord>) {
        let length = (format::FRAME_HEADER_BYTES + payload.len()) as u64;
        let payload = payload.to_vec();
        self.ready.push_back(FilePiece::ChangeSet(EncodedChangeSet { offset, length, payload, job }));
    }
}

impl Iterator for HistoryFile {
    type Item = FilePiece;

    fn next(&mut self) -> Option<FilePiece> {
        while self.ready.is_empty() && self.offset < self.len {
            self.advance();
        }
        if self.ready.is_empty() && self.len < self.durable_bytes {
            let durable = std::mem::take(&mut self.durable_bytes);
            self.mark(
                self.len,
                durable,
                format!("the file ends here, but its first {durable} bytes were durable"),
            );
        }
        self.ready.pop_front()
    }
}

/// Returns number and time of an encoded change-set.
pub(super) fn number_and_time(payload: &[u8]) -> Option<(u64, u64)> {
    let (number, rest) = kv_vfs::varint::get(payload)?;
    Some((number, kv_vfs::varint::get(rest)?.0))
}
