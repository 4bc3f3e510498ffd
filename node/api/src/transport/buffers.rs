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
/// Maximum capacity of all unused buffers of an idle process, in bytes.
const IDLE_BYTES_MAX: usize = 34 << 20;
/// Maximum of the bytes that a busy process keeps beyond that: as many as its buffers in use have.
const BUSY_BYTES_MAX: usize = 32 << 20;
/// Maximum number of unused buffers of a process.
const UNUSED_MAX: usize = 128;

static UNUSED: Mutex<UnusedBuffers> =
    Mutex::new(UnusedBuffers { buffers: VecDeque::new(), bytes: 0, used_bytes: 0, lent_bytes: 0 });

/// Empty buffers. The one that was used last is at the back.
#[derive(Default)]
struct UnusedBuffers {
    buffers: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Requested length of the buffers in use.
    used_bytes: usize,
    /// Capacity of the buffers that are in use without a permit. They count towards the limits of the unused ones.
    lent_bytes: usize,
}

impl UnusedBuffers {
    /// Counts a buffer as used, and takes one that fits. Prefers the one that was used last, which is most likely in the
    /// processor's cache.
    fn take(&mut self, bytes: usize) -> Option<Vec<u8>> {
        self.used_bytes += bytes;
        let at = self.buffers.iter().rposition(|buffer| fits(buffer.capacity(), bytes))?;
        let found = self.buffers.remove(at)?;
        self.bytes -= found.capacity();
        Some(found)
    }

    /// Like [`Self::take`], for a buffer without a permit. Slow senders may keep these, so they get only a part of the pool.
    fn lend(&mut self, bytes: usize) -> Option<Vec<u8>> {
        if self.lent_bytes + bytes > IDLE_BYTES_MAX {
            self.used_bytes += bytes;
            return None;
        }
        self.take(bytes).inspect(|buffer| self.lent_bytes += buffer.capacity())
    }

    /// Adds a buffer that was requested for `used_bytes`. Returns those that exceed the limits.
    fn add(&mut self, mut buffer: Vec<u8>, used_bytes: usize) -> Vec<Vec<u8>> {
        buffer.clear();
        self.used_bytes -= used_bytes;
        let bytes_max = IDLE_BYTES_MAX + self.used_bytes.min(BUSY_BYTES_MAX);
        self.bytes += buffer.capacity();
        self.buffers.push_back(buffer);
        let mut excess = Vec::new();
        while (self.buffers.len() > UNUSED_MAX || self.bytes + self.lent_bytes > bytes_max)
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
    /// Length for which the pool was asked; `None` for a buffer outside of it.
    pooled_bytes: Option<usize>,
}

impl PooledBuffer {
    /// Returns an empty buffer for at least `bytes`.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Self {
        Self::from_pool(bytes, UnusedBuffers::take)
    }

    /// Returns an empty buffer for a frame whose permit grows while it arrives. A new buffer occupies memory only as far as it
    /// is filled. A used one occupies all of it, so it counts towards the pool's limit until the loan is dropped.
    pub(super) fn on_loan(bytes: usize) -> (Self, BufferLoan) {
        let mut loan = BufferLoan { bytes: 0 };
        let lend = |unused: &mut UnusedBuffers, bytes| {
            unused.lend(bytes).inspect(|lent| loan.bytes = lent.capacity())
        };
        (Self::from_pool(bytes, lend), loan)
    }

    fn from_pool(bytes: usize, take: impl FnOnce(&mut UnusedBuffers, usize) -> Option<Vec<u8>>) -> Self {
        if !REUSED_BYTES.contains(&bytes) {
            return Self { bytes: Vec::with_capacity(bytes), pooled_bytes: None };
        }
        let unused = take(&mut UNUSED.lock(), bytes);
        // Rounded up by at most a sixteenth, so that it also fits the same value with a longer key.
        let capacity = bytes.next_multiple_of(bytes.next_power_of_two() / 32);
        Self { bytes: unused.unwrap_or_else(|| Vec::with_capacity(capacity)), pooled_bytes: Some(bytes) }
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
        if self.pooled_bytes.is_some() {
            Bytes::from_owner(self)
        } else {
            std::mem::take(&mut self.bytes).into()
        }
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
        if let Some(bytes) = self.pooled_bytes {
            let excess = UNUSED.lock().add(std::mem::take(&mut self.bytes), bytes);
            // Freed after the lock is released.
            drop(excess);
        }
    }
}

/// Memory of a buffer that the pool still counts as its own; see [`PooledBuffer::on_loan`].
pub(super) struct BufferLoan {
    bytes: usize,
}

impl Drop for BufferLoan {
    fn drop(&mut self) {
        UNUSED.lock().lent_bytes -= self.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a buffer that comes back with old content, or is much too long.
    #[test]
    fn unused_buffer_is_empty_and_fits() {
        let mut unused = UnusedBuffers::default();
        assert!(unused.add(vec![7; 80_000], 0).is_empty());
        assert_eq!([80_001, 70_000].map(|bytes| unused.take(bytes)), [None, None]);
        assert_eq!((unused.take(75_000), unused.bytes), (Some(Vec::new()), 0));
    }

    /// Catches: a pool without a bound; an idle process that keeps the buffers of a burst.
    #[test]
    fn unused_buffers_are_bounded_and_fewer_after_a_burst() {
        let busy_bytes_max = IDLE_BYTES_MAX + BUSY_BYTES_MAX;
        for (bytes, expected) in
            [(64 << 10, [UNUSED_MAX << 16; 2]), (1 << 20, [busy_bytes_max, IDLE_BYTES_MAX])]
        {
            let mut unused = UnusedBuffers::default();
            (0..2 * UNUSED_MAX).for_each(|_| assert_eq!(unused.take(bytes), None));
            let kept = [(); 2].map(|()| {
                (0..UNUSED_MAX).for_each(|_| drop(unused.add(Vec::with_capacity(bytes), bytes)));
                unused.bytes
            });
            assert_eq!(kept, expected);
        }
    }

    /// Catches: slow senders that each take a used buffer, while others fill the pool again.
    #[test]
    fn lent_buffers_count_towards_the_limit() {
        let mut unused = UnusedBuffers::default();
        let bytes = 16 << 20;
        let lent = [(); 4].map(|()| {
            drop(unused.add(Vec::with_capacity(bytes), 0));
            unused.lend(bytes).is_some()
        });
        assert_eq!(lent, [true, true, false, false]);
        drop(unused.add(Vec::with_capacity(bytes), 0));
        assert_eq!((unused.lent_bytes, unused.bytes), (2 * bytes, 2 * bytes));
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
