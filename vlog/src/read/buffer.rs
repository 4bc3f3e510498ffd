//! Memory for long reads, which is used again.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use kv_vfs::BLOCK;
use parking_lot::Mutex;

/// Minimum length of a reused buffer. Shorter ones come from the allocator, which reuses them itself.
const BUFFER_BYTES_MIN: usize = 16 << 10;
/// Maximum length of a reused buffer. Longer ones are freed at once.
const BUFFER_BYTES_MAX: usize = 2 << 20;
/// Maximum number of unused buffers.
const FREE_BUFFERS_MAX: usize = 256;
/// Total length of the unused buffers that an idle process keeps, in bytes.
const IDLE_BYTES_MAX: usize = 16 << 20;
/// Maximum total length of all unused buffers, in bytes.
const FREE_BUFFER_BYTES_MAX: usize = 64 << 20;
/// Bytes of reads after which the remembered peak of the demand is one byte lower.
const PEAK_DECAY_BYTES: usize = 16;

/// Unused buffers, shared by the whole process.
static FREE_BUFFERS: Mutex<FreeBuffers> = Mutex::new(FreeBuffers::new());

/// Unused buffers. The one that was used last is at the back.
#[derive(Debug)]
struct FreeBuffers {
    buffers: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Total length of the reads whose buffers have not come back yet.
    used_bytes: usize,
    /// Recent maximum of `used_bytes`.
    peak_bytes: usize,
}

impl FreeBuffers {
    const fn new() -> Self {
        Self { buffers: VecDeque::new(), bytes: 0, used_bytes: 0, peak_bytes: 0 }
    }

    /// Takes a buffer of at least `len` bytes, and at most an eighth more. Prefers the one that was used
    /// last, because it is more likely in the processor's cache. `None`: the caller allocates one.
    fn take(&mut self, len: usize) -> Option<Vec<u8>> {
        self.used_bytes += len;
        self.peak_bytes = self.peak_bytes.saturating_sub(len / PEAK_DECAY_BYTES).max(self.used_bytes);
        let at = self.buffers.iter().rposition(|free| (len..=len + len / 8).contains(&free.len()))?;
        let found = self.buffers.remove(at)?;
        self.bytes -= found.len();
        Some(found)
    }

    /// Adds the buffer of a read of `len` bytes. Returns those that exceed the limits.
    fn add(&mut self, buffer: Vec<u8>, len: usize) -> Vec<Vec<u8>> {
        self.used_bytes = self.used_bytes.saturating_sub(len);
        // Readers that pause come back, unless all have gone. Cached values are in use too, but cause no peaks.
        let expected_back = self.peak_bytes.saturating_sub(self.used_bytes).min(self.used_bytes);
        let bytes_max = FREE_BUFFER_BYTES_MAX.min(IDLE_BYTES_MAX + expected_back);
        self.bytes += buffer.len();
        self.buffers.push_back(buffer);
        let mut excess = Vec::new();
        while self.buffers.len() > FREE_BUFFERS_MAX || self.bytes > bytes_max {
            let Some(oldest) = self.buffers.pop_front() else { break };
            self.bytes -= oldest.len();
            excess.push(oldest);
        }
        excess
    }
}

/// Memory for one read, which is reused. Its content is arbitrary at first.
///
/// Otherwise the allocator would return the memory of each long read to the system, and get it again page by
/// page. For a value of 64 KiB, this would take as long as the read itself. Also, threads that get or return
/// memory at the same time would wait for one lock of the kernel.
#[derive(Debug)]
pub struct ReadBuffer {
    bytes: Vec<u8>,
    /// Length that was taken from the pool, or allocated.
    len: usize,
    /// Bytes for the read.
    used: Range<usize>,
}

impl ReadBuffer {
    /// Returns memory of this length.
    #[must_use]
    pub fn new(len: usize) -> Self {
        let free = if is_reused(len) { FREE_BUFFERS.lock().take(len) } else { None };
        Self { bytes: free.unwrap_or_else(|| vec![0; len]), len, used: 0..len }
    }

    /// Returns memory of this length for direct I/O.
    pub(crate) fn aligned(len: usize) -> Self {
        let mut buffer = Self::new(len + BLOCK);
        let address = buffer.bytes.as_ptr().addr();
        let start = address.next_multiple_of(BLOCK) - address;
        buffer.used = start..start + len;
        buffer
    }

    /// Returns a copy of the bytes, in memory that is used again.
    pub(crate) fn copy_of(bytes: &[u8]) -> Bytes {
        let mut buffer = Self::new(bytes.len());
        buffer.as_mut_slice().copy_from_slice(bytes);
        buffer.freeze()
    }

    /// Returns the memory, to fill it.
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        self.bytes.get_mut(self.used.clone()).unwrap_or_default()
    }

    /// Returns the bytes. Their memory is used again after the last reference to them is dropped.
    #[must_use]
    pub fn freeze(mut self) -> Bytes {
        if !is_reused(self.len) {
            return Bytes::from(std::mem::take(&mut self.bytes)).slice(self.used.clone());
        }
        Bytes::from_owner(self)
    }
}

/// Returns the total length of the unused buffers of the process.
pub(crate) fn unused_bytes() -> usize {
    FREE_BUFFERS.lock().bytes
}

fn is_reused(len: usize) -> bool {
    (BUFFER_BYTES_MIN..=BUFFER_BYTES_MAX).contains(&len)
}

impl AsRef<[u8]> for ReadBuffer {
    fn as_ref(&self) -> &[u8] {
        self.bytes.get(self.used.clone()).unwrap_or_default()
    }
}

impl Drop for ReadBuffer {
    fn drop(&mut self) {
        if is_reused(self.len) {
            let excess = FREE_BUFFERS.lock().add(std::mem::take(&mut self.bytes), self.len);
            drop(excess); // Freed after the lock is released.
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a pool that is too small for many downloads, so that their pieces get new pages; one that stays large.
    #[test]
    fn many_readers_allocate_only_at_first() {
        const PIECE: usize = 1 << 20;
        for (readers, pausing) in [(16, 16), (32, 24), (200, 64)] {
            let (mut free, mut used, mut allocated) = (FreeBuffers::new(), Vec::new(), 0);
            for _ in 0..5 {
                while used.len() < readers {
                    used.push(free.take(PIECE).unwrap_or_else(|| {
                        allocated += 1;
                        vec![0; PIECE]
                    }));
                }
                used.drain(..pausing).for_each(|buffer| drop(free.add(buffer, PIECE)));
            }
            assert_eq!(allocated, readers);
            for buffer in used {
                free.add(buffer, PIECE);
                assert!(free.bytes <= FREE_BUFFER_BYTES_MAX);
            }
            assert_eq!((free.bytes, free.used_bytes), (IDLE_BYTES_MAX, 0));
        }
    }

    /// Catches: a light load that keeps as many unused buffers as the cache has values, or as its largest burst had.
    #[test]
    fn a_light_load_beside_a_full_cache_keeps_few_buffers() {
        const PIECE: usize = 1 << 20;
        let mut free = FreeBuffers::new();
        let read_at_once = |free: &mut FreeBuffers, reads: usize, len: usize| {
            let buffers: Vec<_> =
                (0..reads).map(|_| free.take(len).unwrap_or_else(|| vec![0; len])).collect();
            buffers.into_iter().for_each(|buffer| drop(free.add(buffer, len)));
        };
        let _cached: Vec<_> = (0..64).map(|_| free.take(PIECE)).collect();
        read_at_once(&mut free, 40, PIECE);
        assert_eq!(free.bytes, 40 * PIECE);
        for _ in 0..1_000 {
            read_at_once(&mut free, 1, PIECE);
        }
        assert!(free.bytes <= IDLE_BYTES_MAX + PIECE, "{}", free.bytes);
    }

    #[test]
    fn a_buffer_is_used_again_for_reads_of_about_its_length() {
        let mut free = FreeBuffers::new();
        assert!(free.add(vec![0; 80_000], 80_000).is_empty());
        assert_eq!(free.take(80_001), None, "too short");
        assert_eq!(free.take(70_000), None, "a value would keep too much unused memory");
        assert_eq!(free.take(75_000).map(|found| found.len()), Some(80_000));
        assert_eq!((free.take(75_000), free.bytes), (None, 0));
    }

    #[test]
    fn unused_memory_is_bounded() {
        let mut free = FreeBuffers::new();
        // The long buffers exceed the total length, and the short ones after them exceed the number.
        for len in (BUFFER_BYTES_MIN..BUFFER_BYTES_MAX).step_by(10_007).chain([BUFFER_BYTES_MIN; 1000]) {
            free.add(vec![0; len], len);
            assert!(free.buffers.len() <= FREE_BUFFERS_MAX && free.bytes <= IDLE_BYTES_MAX);
            assert_eq!(free.bytes, free.buffers.iter().map(Vec::len).sum::<usize>());
        }
        assert_eq!(free.buffers.len(), FREE_BUFFERS_MAX);
    }

    #[test]
    fn the_bytes_are_those_of_the_read() {
        for len in [0, 1, BUFFER_BYTES_MIN - 1, BUFFER_BYTES_MIN, 100_000, 5 << 20] {
            // The second read may get the buffer of the first one, with its bytes.
            for fill in [1, 2] {
                let mut buffer = ReadBuffer::new(len);
                buffer.as_mut_slice().fill(fill);
                assert_eq!(buffer.freeze(), vec![fill; len]);
            }
        }
    }
}
