//! Reads one value like a file.

use std::fmt;
use std::io::{self, BufRead, Read, Seek, SeekFrom};

use bytes::{Buf as _, Bytes};

use super::Db;
use crate::error::StoreError;
use crate::input::AsKey;
use crate::read::snapshot::Snapshot;

/// Reads end at multiples of this length, so that no chunk of a value is read twice.
const CHUNK_BYTES: u64 = kv_vlog::VALUE_CHUNK_BYTES as u64;
/// Maximum length of one read from the store.
const PIECE_BYTES_MAX: u64 = 1 << 20;

/// Reader of one version of a value: see [`Db::reader`]. Its errors contain a [`StoreError`].
pub struct ValueReader {
    snapshot: Snapshot,
    key: Bytes,
    revision: u64,
    value_bytes: u64,
    position: u64,
    /// Bytes from `position` on.
    piece: Bytes,
    /// Bytes that were read since the last seek. The pieces grow with them.
    run_bytes: u64,
}

impl Db {
    /// Opens a value of any length like a file; `None` if the key does not exist. The reader has a [`Snapshot`], so later writes do
    /// not concern it, and old versions stay on disk until it is dropped.
    ///
    /// ```
    /// # use std::io::{Read as _, Seek as _, SeekFrom};
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// db.put("greeting", "hello world")?;
    /// let mut greeting = db.reader("greeting")?.unwrap();
    /// greeting.seek(SeekFrom::End(-5))?;
    /// assert_eq!(std::io::read_to_string(greeting)?, "world");
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn reader<K>(&self, key: impl AsKey<K>) -> Result<Option<ValueReader>, StoreError> {
        ValueReader::open(self.snapshot(), Bytes::copy_from_slice(key.as_key()))
    }
}

impl ValueReader {
    fn open(snapshot: Snapshot, key: Bytes) -> Result<Option<Self>, StoreError> {
        let Some(item) = snapshot.find(&key)? else { return Ok(None) };
        let value_bytes = item.slot.value_bytes();
        Ok(Some(Self {
            snapshot,
            key,
            revision: item.revision,
            value_bytes,
            position: 0,
            piece: Bytes::new(),
            run_bytes: 0,
        }))
    }

    /// Returns the revision of the write that has stored the value.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the length of the value in bytes.
    #[must_use]
    pub fn value_bytes(&self) -> u64 {
        self.value_bytes
    }

    /// Returns the next bytes; none at the end. `wanted`: the number of bytes that the caller is about to read.
    fn fill(&mut self, wanted: usize) -> io::Result<&[u8]> {
        if self.piece.is_empty() && self.position < self.value_bytes {
            let length = self.run_bytes.max(wanted as u64).clamp(1, PIECE_BYTES_MAX);
            let end = (self.position + length).next_multiple_of(CHUNK_BYTES);
            let found = self.snapshot.get(&self.key, Some(self.position..end)).map_err(io::Error::other)?;
            // A snapshot never loses a key, but a reader must not take that for the end.
            self.piece = found.ok_or(io::ErrorKind::NotFound)?.value;
            self.run_bytes += self.piece.len() as u64;
        }
        Ok(&self.piece)
    }
}

impl Read for ValueReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill(buffer.len())?.read(buffer)?;
        self.consume(bytes);
        Ok(bytes)
    }
}

impl BufRead for ValueReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.fill(1)
    }

    fn consume(&mut self, bytes: usize) {
        let bytes = bytes.min(self.piece.len());
        self.piece.advance(bytes);
        self.position += bytes as u64;
    }
}

impl Seek for ValueReader {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let target = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::End(offset) => self.value_bytes.checked_add_signed(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        let before_start = || {
            io::Error::new(io::ErrorKind::InvalidInput, "cannot seek to a negative or overflowing position")
        };
        let target = target.ok_or_else(before_start)?;
        match target.checked_sub(self.position) {
            Some(skipped) if skipped <= self.piece.len() as u64 => self.consume(skipped as usize),
            _ => {
                self.position = target;
                self.piece.clear();
                self.run_bytes = 0;
            }
        }
        Ok(target)
    }
}

impl fmt::Debug for ValueReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueReader")
            .field("key", &self.key)
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}
