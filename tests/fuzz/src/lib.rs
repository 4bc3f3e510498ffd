//! Helpers of the fuzz targets: seeds, the division of an input, damage, and limits of memory.
//!
//! A changed byte would almost always end at a checksum or a signature. So an input has only the contents, in
//! [`pieces`], and the target computes lengths, checksums and signatures. [`damage`] then breaks some of them again.

#[path = "../../proof/src/allocator.rs"]
pub mod allocator;
pub mod request;

use std::path::PathBuf;

use kv_vfs::{IoMode, RealVfs, Vfs as _};

#[global_allocator]
static ALLOCATOR: allocator::Counting = allocator::Counting;

const SEPARATOR: &[u8] = b"\xfe|\xfd|";

/// Argument of [`damage`] that changes nothing.
pub const NO_DAMAGE: [u8; 4] = [0; 4];

/// Writes the seeds into the corpus, which is the first directory on the command line.
pub fn write_seeds(seeds: impl IntoIterator<Item = Vec<u8>>) {
    let Some(corpus) = std::env::args_os().skip(1).map(PathBuf::from).find(|path| path.is_dir()) else {
        return;
    };
    for seed in seeds {
        let path = corpus.join(format!("seed-{:08x}", crc32fast::hash(&seed)));
        if !path.exists() {
            RealVfs.create(&path, IoMode::Buffered).unwrap().write_at(&seed, 0).unwrap();
        }
    }
}

/// Divides an input at its separators.
pub fn pieces(mut input: &[u8]) -> Vec<&[u8]> {
    let mut pieces = Vec::new();
    while let Some(at) = memchr::memmem::find(input, SEPARATOR) {
        pieces.push(&input[..at]);
        input = &input[at + SEPARATOR.len()..];
    }
    pieces.push(input);
    pieces
}

/// Returns the input with these [`pieces`].
pub fn joined(pieces: &[Vec<u8>]) -> Vec<u8> {
    pieces.join(SEPARATOR)
}

/// Changes, inserts or removes a byte, or cuts off the end. Returns false if it does none of these.
pub fn damage(bytes: &mut Vec<u8>, [kind, low, high, byte]: [u8; 4]) -> bool {
    let Some(at) = usize::from(u16::from_le_bytes([low, high])).checked_rem(bytes.len()) else {
        return false;
    };
    match kind {
        1 => bytes[at] ^= byte,
        2 => bytes.insert(at, byte),
        3 => _ = bytes.remove(at),
        4 => bytes.truncate(at),
        _ => return false,
    }
    true
}

/// Runs `work`, and panics if it has held more than `bytes_max` bytes of memory at once.
pub fn with_memory<T>(bytes_max: usize, work: impl FnOnce() -> T) -> T {
    let (result, bytes) = allocator::peak(work);
    assert!(bytes <= bytes_max as i64, "{bytes} bytes of memory were needed; {bytes_max} are allowed");
    result
}

/// Returns the little-endian number at this offset.
pub fn u32_at(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

/// Overwrites the bytes at this offset.
pub fn put(bytes: &mut [u8], at: usize, field: &[u8]) -> Option<()> {
    bytes.get_mut(at..at + field.len()).map(|place| place.copy_from_slice(field))
}

/// Returns the CRC32 of these bytes, as files store it.
pub fn crc(covered: &[&[u8]]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    covered.iter().for_each(|bytes| hasher.update(bytes));
    hasher.finalize().to_le_bytes()
}
