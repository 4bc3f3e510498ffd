//! Reused memory for long frames and for the parts of values.
//!
//! An allocator returns a long block to the system soon after it is freed. The next one then costs a page fault for each
//! 4 KiB, which takes longer than receiving its bytes.

use std::{
    collections::VecDeque,
    ops::{Deref, DerefMut, RangeInclusive},
};

use bytes::Bytes;
use parking_lot::Mutex;

/// Capacities of the buffers that are reused, in bytes. The allocator itself reuses shorter ones.
const REUSED_BYTES: RangeInclusive<usize> = 64 << 10..=17 << 20;
/// Maximum capacity of all unused buffers of a process, in bytes.
const UNUSED_BYTES_MAX: usize = 34 << 20;
/// Maximum number of unused buffers of a process.
const UNUSED_MAX: usize = 128;

static UNUSED: Mutex<UnusedBuffers> = Mutex::new(UnusedBuffers { buffers: VecDeque::new(), bytes: 0 });

/// Empty buffers. The one that was used last is at the back.
#[derive(Default)]
struct UnusedBuffers {
    buffers: VecDeque<Vec<u8>>,
    bytes: usize,
}

impl UnusedBuffers {
    /// Takes a buffer that fits. Prefers the one that was used last, which is most likely in the processor's cache.
    fn take(&mut self, bytes: usize) -> Option<Vec<u8>> {
        let at = self.buffers.iter().rposition(|buffer| fits(buffer.capacity(), bytes))?;
        let found = self.buffers.remove(at)?;
        self.bytes -= found.capacity();
        Some(found)
    }

    /// Adds a buffer. Returns those that exceed the limits.
    fn add(&mut self, mut buffer: Vec<u8>) -> Vec<Vec<u8>> {
        buffer.clear();
        self.bytes += buffer.capacity();
        self.buffers.push_back(buffer);
        let mut excess = Vec::new();
        while (self.buffers.len() > UNUSED_MAX || self.bytes > UNUSED_BYTES_MAX)
            && let Some(oldest) = self.buffers.pop_front()
        {
            self.bytes -= oldest.capacity();
            excess.push(oldest);
        }
        excess
    }
}

/// Returns true if the capacity suffices, and is at most an eighth larger. Caches count only the length of a value.
fn fits(capacity: usize, bytes: usize) -> bool {
    (bytes..=bytes + bytes / 8).contains(&capacity)
}

/// Returns the capacity of all unused buffers of the process.
#[doc(hidden)]
#[must_use]
pub fn unused_bytes() -> usize {
    UNUSED.lock().bytes
}

/// Vector whose memory is used again after it is dropped.
#[derive(Debug, Default)]
pub struct PooledBuffer {
    bytes: Vec<u8>,
    is_reused: bool,
}

impl PooledBuffer {
    /// Returns an empty buffer for at least `bytes`.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        if !REUSED_BYTES.contains(&bytes) {
            return Self::untouched(bytes);
        }
        let unused = UNUSED.lock().take(bytes);
        // Rounded up by at most a sixteenth, so that it also fits the same value with a longer key.
        let capacity = bytes.next_multiple_of(bytes.next_power_of_two() / 32);
        Self { bytes: unused.unwrap_or_else(|| Vec::with_capacity(capacity)), is_reused: true }
    }

    /// Returns a buffer outside of the pool. Unlike a used one, it occupies memory only as far as it is filled.
    pub(super) fn untouched(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), is_reused: false }
    }

    /// Moves the content to a buffer for `bytes`, unless this one is as large.
    pub fn grow(&mut self, bytes: usize) {
        if self.bytes.capacity() < bytes {
            *self = self.copy(bytes);
        }
    }

    fn copy(&self, capacity: usize) -> Self {
        let mut copy = Self::with_capacity(capacity);
        copy.extend_from_slice(self);
        copy
    }

    /// Returns the content. Copies it if it would keep much more memory than its length.
    #[must_use]
    pub fn freeze(mut self) -> Bytes {
        if !fits(self.capacity(), self.len()) {
            self = self.copy(self.len());
        }
        if self.is_reused { Bytes::from_owner(self) } else { std::mem::take(&mut self.bytes).into() }
    }
}

impl Deref for PooledBuffer {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.bytes
    }
}

impl DerefMut for PooledBuffer {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        if self.is_reused {
            let excess = UNUSED.lock().add(std::mem::take(&mut self.bytes));
            // Freed after the lock is released.
            drop(excess);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a buffer that comes back with old content; a pool without a bound.
    #[test]
    fn unused_buffers_are_empty_and_bounded() {
        let mut unused = UnusedBuffers::default();
        assert!(unused.add(vec![7; 80_000]).is_empty());
        assert_eq!([80_001, 70_000].map(|bytes| unused.take(bytes)), [None, None]);
        assert_eq!((unused.take(75_000), unused.bytes), (Some(Vec::new()), 0));
        for (bytes, kept) in [(64 << 10, UNUSED_MAX), (1 << 20, UNUSED_BYTES_MAX >> 20)] {
            (0..=UNUSED_MAX).for_each(|_| drop(unused.add(Vec::with_capacity(bytes))));
            assert_eq!((unused.buffers.len(), unused.bytes), (kept, kept * bytes));
        }
    }

    /// Catches: a short value that keeps a long buffer in a cache; a full buffer that is copied.
    #[test]
    fn content_is_copied_only_out_of_a_much_larger_buffer() {
        for (bytes, stays) in [(1 << 20, true), (300_000, false), (10, false)] {
            let mut buffer = PooledBuffer::with_capacity(1 << 20);
            buffer.resize(bytes, 7);
            let (place, frozen) = (buffer.as_ptr(), buffer.freeze());
            assert_eq!((frozen.as_ptr() == place, frozen.len()), (stays, bytes));
        }
    }
}
