//! Format of stubs, and names of objects. `docs/dev/format/cold.md` describes both byte by byte.
//!
//! ```text
//! header block | first block of the file | the file from `tail` on | CRC of each chunk of the file
//! ```

use std::io;
use std::ops::Range;
use std::path::Path;

use kv_manifest::names::{self, FileName};
use kv_manifest::object_names::object_name;
use kv_vfs::{BLOCK, File, IoMode, Vfs};
use kv_vlog::VlogError;

use crate::error::StoreError;

const MAGIC: [u8; 8] = *b"KVCOLDFL";
/// 1: the first version.
const FORMAT_VERSION: u32 = 1;
/// Place of the header's CRC, which covers the rest of its block.
const CRC: Range<usize> = 12..16;
/// Offset of the number of the object.
const OBJECT_AT: usize = CRC.end;
/// Length of the header, and of the copy of the file's first block.
const BLOCK_BYTES: u64 = BLOCK as u64;
/// Limit for the length of a cold file, twice that of any segment. Keeps computed offsets from overflowing.
const FILE_BYTES_MAX: u64 = 1 << 33;

/// Unit in which objects are read, verified and cached, in bytes.
pub(super) const CHUNK_BYTES: u64 = 64 << 10;

/// Header of a stub: the local file that stands for a cold file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stub {
    /// Random number that names the object.
    pub object: u128,
    /// Home that has the object.
    pub home: u64,
    /// Length of the segment file, and of the object, in bytes.
    pub bytes: u64,
    /// Offset from which on the stub has a copy of the file.
    pub(super) tail: u64,
    /// XXH3 of the object.
    pub(super) hash: u128,
    /// CRC32 of the stub after its header.
    body_crc: u32,
}

/// Returns the home in the first intact stub of a data directory.
pub(super) fn home_of_stubs(vfs: &dyn Vfs, data_dir: &Path) -> io::Result<Option<u64>> {
    let entries = if vfs.exists(data_dir)? { vfs.list(data_dir)? } else { Vec::new() };
    Ok(entries.iter().find_map(|entry| match names::parse(&entry.name)? {
        FileName::Stub(file) => Some(Stub::read(vfs, data_dir, file).ok()?.home),
        _ => None,
    }))
}

impl Stub {
    /// Reads the header of the stub of a cold file.
    ///
    /// # Errors
    /// The stub is missing, damaged, or of a newer version.
    pub fn read(vfs: &dyn Vfs, dir: &Path, file: u64) -> Result<Self, StoreError> {
        let name = names::stub_name(file);
        let file = vfs.open_read(&dir.join(&name), IoMode::Buffered)?;
        let mut block = vec![0; BLOCK];
        file.read_at(&mut block, 0)?;
        let stub = Self::decode(&name, &block)?;
        let (found, expected) = (file.len()?, stub.checksums_at() + 4 * stub.chunks());
        if found != expected {
            return Err(damaged(&name, format!("the stub is {found} bytes long instead of {expected}")));
        }
        Ok(stub)
    }

    /// Returns the object that a damaged stub names. It may be wrong.
    pub(super) fn unverified_object(vfs: &dyn Vfs, dir: &Path, file: u64) -> Option<u128> {
        let whole = vfs.read_all(&dir.join(names::stub_name(file)), FILE_BYTES_MAX).ok()?;
        Some(u128::from_le_bytes(array(&whole, OBJECT_AT)))
    }

    /// Returns the name of the object in the object store: `HOME/OBJECT`.
    #[must_use]
    pub fn object_name(&self) -> String {
        object_name(self.home, self.object)
    }

    /// Returns the header for a file of this length, whose footer begins at `footer_at`. The hash is not set yet.
    pub(super) fn new(home: u64, object: u128, bytes: u64, footer_at: u64) -> Self {
        // Backups identify a file by its last block.
        let tail = footer_at.min(bytes.saturating_sub(BLOCK_BYTES));
        Self { object, home, bytes, tail, ..Self::default() }
    }

    /// Returns the parts of the file of which the stub has a copy, in their order.
    pub(super) fn copied_ranges(&self) -> [Range<u64>; 2] {
        [0..BLOCK_BYTES, self.tail..self.bytes]
    }

    /// Returns the whole stub. `body` has the copied ranges, and then the checksums.
    pub(super) fn encode(&mut self, body: &[u8]) -> Vec<u8> {
        self.body_crc = crc32fast::hash(body);
        self.with_body(body)
    }

    /// Returns the stub of a file with this header in place of its own. Damage in the body stays, and can still be found.
    pub(super) fn with_body_of(&self, vfs: &dyn Vfs, dir: &Path, file: u64) -> io::Result<Vec<u8>> {
        Ok(self.with_body(&unverified_body(vfs, dir, file)?))
    }

    fn with_body(&self, body: &[u8]) -> Vec<u8> {
        let is_shared = [0u8; 4];
        let mut fields = [
            &self.object.to_le_bytes()[..],
            &self.bytes.to_le_bytes(),
            &self.tail.to_le_bytes(),
            &self.hash.to_le_bytes(),
            &self.home.to_le_bytes(),
            &is_shared,
            &self.body_crc.to_le_bytes(),
        ]
        .concat();
        fields.resize(BLOCK - CRC.end, 0);
        let start = [&MAGIC[..], &FORMAT_VERSION.to_le_bytes()].concat();
        [&start[..], &header_crc(&start, &fields).to_le_bytes(), &fields, body].concat()
    }

    fn decode(name: &str, block: &[u8]) -> Result<Self, StoreError> {
        let u32_at = |at| u32::from_le_bytes(array(block, at));
        let u64_at = |at| u64::from_le_bytes(array(block, at));
        let u128_at = |at| u128::from_le_bytes(array(block, at));
        let crc = header_crc(&array::<12>(block, 0), block.get(CRC.end..).unwrap_or_default());
        if !block.starts_with(&MAGIC) || u32_at(CRC.start) != crc {
            return Err(damaged(name, "the checksum of the stub's header does not match".into()));
        }
        if u32_at(8) != FORMAT_VERSION || u32_at(72) != 0 {
            let why = "the stub was written by a newer version: upgrade the program".into();
            return Err(VlogError::Unsupported { file: name.into(), why }.into());
        }
        let stub = Self {
            object: u128_at(OBJECT_AT),
            bytes: u64_at(32),
            tail: u64_at(40),
            hash: u128_at(48),
            home: u64_at(64),
            body_crc: u32_at(76),
        };
        if stub.tail > stub.bytes || stub.bytes > FILE_BYTES_MAX {
            return Err(damaged(name, "the lengths in the stub make no sense".into()));
        }
        Ok(stub)
    }

    /// Reads and verifies all that follows the header.
    pub fn read_body(&self, vfs: &dyn Vfs, dir: &Path, file: u64) -> Result<Vec<u8>, StoreError> {
        let body =
            Some(unverified_body(vfs, dir, file)?).filter(|body| crc32fast::hash(body) == self.body_crc);
        body.ok_or_else(|| damaged(&names::stub_name(file), "the checksum of the stub does not match".into()))
    }

    /// Returns the offset in the stub of these bytes of the file; `None` if only the object has all of them.
    pub(super) fn offset_of(&self, range: &Range<u64>) -> Option<u64> {
        if range.end <= BLOCK_BYTES {
            return Some(BLOCK_BYTES + range.start);
        }
        range.start.checked_sub(self.tail).map(|in_tail| 2 * BLOCK_BYTES + in_tail)
    }

    /// Fills `buf` with the bytes at `offset`, which is before the tail. `read_object` reads those that the stub lacks.
    ///
    /// The tail may have values, which short reads get from the stub. If a long read got them from a damaged object, GC would
    /// fail for ever on a value that no read lists for healing.
    pub(super) fn read_with_tail(
        &self,
        stub_file: &dyn File,
        buf: &mut [u8],
        offset: u64,
        read_object: &dyn Fn(&mut [u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let (before, in_tail) =
            buf.split_at_mut(self.tail.saturating_sub(offset).min(buf.len() as u64) as usize);
        read_object(before)?;
        if in_tail.is_empty() { Ok(()) } else { stub_file.read_exact_at(in_tail, 2 * BLOCK_BYTES) }
    }

    /// Returns the number of chunks in the file. The last one may be short.
    pub(super) fn chunks(&self) -> u64 {
        self.bytes.div_ceil(CHUNK_BYTES)
    }

    /// Returns the bytes of the file that these chunks cover.
    pub(super) fn bytes_of(&self, chunks: &Range<u64>) -> Range<u64> {
        chunks.start * CHUNK_BYTES..self.bytes.min(chunks.end * CHUNK_BYTES)
    }

    fn checksums_at(&self) -> u64 {
        2 * BLOCK_BYTES + (self.bytes - self.tail)
    }

    /// Reads the checksums of these chunks from the open stub.
    pub(super) fn read_checksums(&self, file: &dyn File, chunks: &Range<u64>) -> io::Result<Vec<u8>> {
        let mut checksums = vec![0; 4 * (chunks.end - chunks.start) as usize];
        file.read_exact_at(&mut checksums, self.checksums_at() + 4 * chunks.start)?;
        Ok(checksums)
    }
}

/// Returns the checksums of bytes that begin at the start of a chunk.
pub(super) fn checksums(bytes: &[u8]) -> impl Iterator<Item = [u8; 4]> {
    bytes.chunks(CHUNK_BYTES as usize).map(|chunk| crc32fast::hash(chunk).to_le_bytes())
}

/// Cuts `bytes` before the first chunk that does not have its expected checksum. Returns true if it has cut any.
pub(super) fn keep_verified(bytes: &mut Vec<u8>, expected: &[u8]) -> bool {
    let pairs = checksums(bytes).zip(expected.chunks(4));
    let verified = pairs.take_while(|(found, expected)| found == expected).count() * CHUNK_BYTES as usize;
    let is_cut = verified < bytes.len();
    bytes.truncate(verified);
    is_cut
}

fn unverified_body(vfs: &dyn Vfs, dir: &Path, file: u64) -> io::Result<Vec<u8>> {
    let mut whole = vfs.read_all(&dir.join(names::stub_name(file)), FILE_BYTES_MAX)?;
    Ok(whole.split_off(BLOCK.min(whole.len())))
}

fn header_crc(before: &[u8], after: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(before);
    crc.update(after);
    crc.finalize()
}

fn array<const N: usize>(block: &[u8], at: usize) -> [u8; N] {
    block.get(at..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0; N])
}

fn damaged(name: &str, why: String) -> StoreError {
    VlogError::Corruption { file: name.into(), offset: 0, why }.into()
}
