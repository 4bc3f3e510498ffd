//! Huge pages for long direct reads.
//!
//! A device gets one piece of work for each contiguous piece of physical memory. So a virtual disk can fill one huge page
//! twice as fast as 256 scattered ones.

use std::ops::RangeInclusive;

use kv_vfs::AlignedBuf;
use parking_lot::Mutex;

const PAGE_BYTES: usize = 2 << 20;
/// Lengths of the reads that get a page. A shorter one would leave too much of it unused.
const READ_BYTES: RangeInclusive<usize> = (512 << 10)..=PAGE_BYTES;
/// Maximum number of pages of the process, used or not.
const PAGES_MAX: usize = 48;
/// Number of unused pages that an idle process keeps. A busy one keeps another for each page in use.
const IDLE_PAGES_MAX: usize = 8;

static PAGES: Mutex<PagePool> = Mutex::new(PagePool::new());

#[derive(Debug)]
struct PagePool {
    unused: Vec<AlignedBuf>,
    used: usize,
}

impl PagePool {
    const fn new() -> Self {
        Self { unused: Vec::new(), used: 0 }
    }

    /// Returns a page, which is empty if it has no memory yet; `None` if all are in use.
    fn take(&mut self) -> Option<AlignedBuf> {
        if self.used == PAGES_MAX {
            return None;
        }
        self.used += 1;
        Some(self.unused.pop().unwrap_or_default())
    }

    /// Takes a page back. Returns those that exceed the limit.
    fn give_back(&mut self, page: AlignedBuf) -> Vec<AlignedBuf> {
        self.used -= 1;
        self.unused.push(page);
        self.unused.split_off(self.unused.len().min(IDLE_PAGES_MAX + self.used))
    }
}

/// Returns the memory of all pages of the process, used or not.
pub(crate) fn pool_bytes() -> usize {
    let pool = PAGES.lock();
    (pool.used + pool.unused.len()) * PAGE_BYTES
}

/// Memory for one direct read, which is reused. Its content is arbitrary at first.
#[derive(Debug)]
pub(super) struct HugePage {
    page: AlignedBuf,
    /// Length of the read.
    len: usize,
}

impl HugePage {
    /// Returns memory of this length; `None` if the read needs other memory.
    pub(super) fn new(len: usize) -> Option<Self> {
        let mut page = READ_BYTES.contains(&len).then(|| PAGES.lock().take())??;
        if page.is_empty() {
            page = AlignedBuf::with_capacity(PAGE_BYTES);
            page.resize(PAGE_BYTES);
        }
        Some(Self { page, len })
    }

    pub(super) fn as_mut_slice(&mut self) -> &mut [u8] {
        self.page.as_mut_slice().get_mut(..self.len).unwrap_or_default()
    }
}

impl AsRef<[u8]> for HugePage {
    fn as_ref(&self) -> &[u8] {
        self.page.get(..self.len).unwrap_or_default()
    }
}

impl Drop for HugePage {
    fn drop(&mut self) {
        let excess = PAGES.lock().give_back(std::mem::take(&mut self.page));
        drop(excess); // Freed after the lock is released.
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: pages without a bound; an idle process that keeps those of a burst.
    #[test]
    fn pages_are_bounded_and_freed_after_a_burst() {
        let mut pool = PagePool::new();
        let taken: Vec<_> = (0..2 * PAGES_MAX).map_while(|_| pool.take()).collect();
        assert_eq!(taken.len(), PAGES_MAX);
        for page in taken {
            pool.give_back(page);
            assert!(pool.used + pool.unused.len() <= PAGES_MAX);
        }
        assert_eq!((pool.used, pool.unused.len()), (0, IDLE_PAGES_MAX));
    }
}
