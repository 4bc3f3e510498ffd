//! Memory for direct I/O.

use std::fmt::{self, Debug};

use memmap2::{Advice, MmapMut};

use crate::BLOCK;

/// Maximum capacity of a buffer that does not use huge pages, in bytes.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// Size of a huge page in bytes, on most machines.
const HUGE_PAGE_BYTES: usize = 2 << 20;

/// A growable buffer whose address is a multiple of [`BLOCK`], for direct I/O.
///
/// Buffers of more than 64 KiB use huge pages if the system allows it, and their capacity is a multiple of 2 MiB. The
/// device gets one request for each contiguous piece of physical memory. So with pages of 4 KiB, a write of 1 MiB takes
/// up to twice as long.
///
/// Keep and reuse these buffers: the first access to new memory is slow.
#[derive(Default)]
pub struct AlignedBuf {
    memory: Memory,
    /// Offset of the contents in `memory`.
    start: usize,
    capacity: usize,
    len: usize,
}

enum Memory {
    Heap(Vec<u8>),
    HugePages(MmapMut),
}

impl Default for Memory {
    fn default() -> Self {
        Self::Heap(Vec::new())
    }
}

impl Memory {
    /// Allocates `bytes` zeroes, in huge pages if possible.
    fn in_huge_pages(bytes: usize) -> Self {
        let Ok(memory) = MmapMut::map_anon(bytes) else { return Self::Heap(vec![0; bytes]) };
        // If the system has no huge pages, the buffer works without them.
        let _ = memory.advise(Advice::HugePage);
        Self::HugePages(memory)
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::HugePages(bytes) => bytes,
        }
    }

    fn bytes_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Heap(bytes) => bytes,
            Self::HugePages(bytes) => bytes,
        }
    }
}

impl AlignedBuf {
    /// Creates an empty buffer without allocating memory.
    #[must_use]
    pub const fn new() -> Self {
        Self { memory: Memory::Heap(Vec::new()), start: 0, capacity: 0, len: 0 }
    }

    /// Creates an empty buffer with a capacity of at least `bytes`.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        if bytes == 0 {
            return Self::new();
        }
        let is_small = bytes <= SMALL_BYTES_MAX;
        let alignment = if is_small { BLOCK } else { HUGE_PAGE_BYTES };
        let capacity = bytes.next_multiple_of(alignment);
        // With one more page, an aligned part is long enough. The rest of a mapping is never used, so it takes no memory.
        let bytes = capacity + alignment;
        let memory = if is_small { Memory::Heap(vec![0; bytes]) } else { Memory::in_huge_pages(bytes) };
        let address = memory.bytes().as_ptr().addr();
        Self { start: address.next_multiple_of(alignment) - address, memory, capacity, len: 0 }
    }

    /// Returns the length of the contents in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns true if the buffer is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the number of bytes that the allocated memory can hold.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// Removes the contents, but keeps the memory.
    pub fn clear(&mut self) {
        self.len = 0;
    }

    /// Frees memory until the capacity is about `bytes`, or the length of the contents if that is more.
    pub fn shrink_to(&mut self, bytes: usize) {
        let smaller = Self::with_capacity(bytes.max(self.len));
        if smaller.capacity < self.capacity {
            self.move_to(smaller);
        }
    }

    /// Cuts the contents, or extends them with zeroes, to `len` bytes.
    pub fn resize(&mut self, len: usize) {
        let old = self.len;
        self.grow_to(len);
        self.len = len;
        if let Some(new) = self.as_mut_slice().get_mut(old..) {
            new.fill(0); // reused memory still has old bytes
        }
    }

    /// Extends the contents with zeroes to a multiple of [`BLOCK`].
    pub fn pad_to_block(&mut self) {
        self.resize(self.len.next_multiple_of(BLOCK));
    }

    /// Appends bytes.
    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        let old = self.len;
        self.grow_to(old + bytes.len());
        self.len = old + bytes.len();
        if let Some(place) = self.as_mut_slice().get_mut(old..) {
            place.copy_from_slice(bytes);
        }
    }

    /// Returns the contents.
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        self.memory.bytes().get(self.start..self.start + self.len).unwrap_or_default()
    }

    /// Returns the contents.
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        self.memory.bytes_mut().get_mut(self.start..self.start + self.len).unwrap_or_default()
    }

    fn grow_to(&mut self, len: usize) {
        if len > self.capacity {
            // Without spare room, the few bytes after a long value would double the buffer.
            self.move_to(Self::with_capacity((len + len / 16).max(2 * self.capacity)));
        }
    }

    /// Moves the contents to `other`, which is empty and has enough capacity.
    fn move_to(&mut self, mut other: Self) {
        other.len = self.len;
        other.as_mut_slice().copy_from_slice(self.as_slice());
        *self = other;
    }
}

impl std::ops::Deref for AlignedBuf {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.as_slice()
    }
}

impl Debug for AlignedBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AlignedBuf").field("len", &self.len).field("capacity", &self.capacity).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_aligned_and_holds_what_was_put() {
        let mut buf = AlignedBuf::with_capacity(5000);
        assert!(buf.is_empty() && buf.capacity() >= 2 * BLOCK);
        buf.extend_from_slice(b"ab");
        buf.extend_from_slice(&[7; BLOCK]);
        assert_eq!(buf.as_ptr().addr() % BLOCK, 0);
        assert_eq!(buf[..3], [b'a', b'b', 7]);
        assert_eq!(buf.len(), BLOCK + 2);
        buf.pad_to_block();
        assert_eq!(buf.len(), 2 * BLOCK);
        assert!(buf[BLOCK + 2..].iter().all(|byte| *byte == 0));
        buf.as_mut_slice()[0] = b'x';
        assert_eq!(buf[0], b'x');
    }

    /// Catches: a limit that is off by one, and contents that are lost when the kind of memory changes.
    #[test]
    fn contents_stay_while_a_buffer_grows_and_shrinks() {
        let mut buf = AlignedBuf::new();
        let mut expected = Vec::new();
        for (number, len) in [1, BLOCK, SMALL_BYTES_MAX, HUGE_PAGE_BYTES]
            .into_iter()
            .flat_map(|len| [len, len + 1])
            .enumerate()
        {
            let more = vec![number as u8 + 1; len - expected.len()];
            buf.extend_from_slice(&more);
            expected.extend_from_slice(&more);
            assert!(buf.as_slice() == expected, "{len} bytes");
            let page = if len <= SMALL_BYTES_MAX { BLOCK } else { HUGE_PAGE_BYTES };
            assert_eq!((buf.as_ptr().addr() % page, buf.capacity() % page), (0, 0), "{len} bytes");
        }
        buf.resize(SMALL_BYTES_MAX / 2);
        buf.shrink_to(0);
        assert_eq!(buf.capacity(), SMALL_BYTES_MAX / 2);
        assert!(buf.as_slice() == &expected[..SMALL_BYTES_MAX / 2]);
    }

    #[test]
    fn memory_that_is_reused_is_zeroed() {
        let mut buf = AlignedBuf::new();
        buf.extend_from_slice(&[9; 3 * BLOCK]);
        buf.clear();
        buf.extend_from_slice(b"a");
        buf.pad_to_block();
        buf.resize(2 * BLOCK + 7);
        assert!(buf[1..].iter().all(|byte| *byte == 0));
        buf.as_mut_slice().fill(9);
        buf.resize(5);
        buf.resize(BLOCK);
        assert!(buf[..5].iter().all(|byte| *byte == 9) && buf[5..].iter().all(|byte| *byte == 0));
    }

    #[test]
    fn shrinking_frees_only_unused_memory() {
        let mut buf = AlignedBuf::new();
        buf.extend_from_slice(&[9; 10 * BLOCK]);
        buf.resize(BLOCK + 1);
        buf.shrink_to(0);
        assert!(buf.capacity() >= 2 * BLOCK && buf.capacity() < 10 * BLOCK);
        assert_eq!(buf[..], [9; BLOCK + 1]);
        buf.clear();
        buf.shrink_to(0);
        assert_eq!(buf.capacity(), 0);
        assert!(buf.as_slice().is_empty());
    }
}
