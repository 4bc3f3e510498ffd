//! Huge pages for long direct reads.
//!
//! A device gets one piece of work for each contiguous piece of physical memory. So a virtual disk can fill one huge page
//! twice as fast as 256 scattered ones.

use std::ops::RangeInclusive;

use kv_vfs::AlignedBuf;
use parking_lot::Mutex;

pub(super) const PAGE_BYTES: usize = 2 << 20;
/// Lengths of the reads that get a page. A shorter one would leave too much of it unused.
const READ_BYTES: RangeInclusive<usize> = (512 << 10)..=PAGE_BYTES;
/// Maximum number of pages of the process, used or not.
const PAGES_MAX: usize = 48;
/// Number of unused pages that an idle process keeps. A busy one keeps another for each page in use.
const IDLE_PAGES_MAX: usize = 8;
/// Number of reads after which a page is freed that none of them has needed. So a light load keeps no pages of a rare burst.
const SPARE_READS_MAX: u32 = 256;

static PAGES: Mutex<PagePool> = Mutex::new(PagePool::new());

#[derive(Debug)]
struct PagePool {
    unused: Vec<AlignedBuf>,
    used: usize,
    /// Number of reads in a row that have left a page unused.
    spare_reads: u32,
}

impl PagePool {
    const fn new() -> Self {
        Self { unused: Vec::new(), used: 0, spare_reads: 0 }
    }

    /// Returns a page, which is empty if it has no memory yet; `None` if all are in use.
    fn take(&mut self) -> Option<AlignedBuf> {
        if self.used == PAGES_MAX {
            return None;
        }
        self.used += 1;
        self.spare_reads = if self.unused.len() > 1 { self.spare_reads + 1 } else { 0 };
        Some(self.unused.pop().unwrap_or_default())
    }

    /// Takes a page back. Returns those that exceed the limit.
    fn give_back(&mut self, page: AlignedBuf) -> Vec<AlignedBuf> {
        self.used -= 1;
        self.unused.push(page);
        let mut kept = self.unused.len();
        if self.spare_reads >= SPARE_READS_MAX {
            self.spare_reads = 0;
            kept -= 1;
        }
        self.unused.split_off(kept.min(IDLE_PAGES_MAX + self.used))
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

    /// Catches: memory that rises with each larger burst, and never falls; a steady load that loses the pages it needs.
    #[test]
    fn a_load_keeps_only_the_pages_that_it_needs() {
        let mut pool = PagePool::new();
        let mut read_at_once = |reads: usize| {
            let taken: Vec<_> = (0..reads).map(|_| pool.take().unwrap()).collect();
            taken.into_iter().for_each(|page| drop(pool.give_back(page)));
            pool.unused.len()
        };
        assert_eq!(read_at_once(IDLE_PAGES_MAX), IDLE_PAGES_MAX);
        let kept: Vec<_> = (0..10 * SPARE_READS_MAX).map(|_| read_at_once(3)).collect();
        assert_eq!((kept.iter().min(), kept.last()), (Some(&3), Some(&3)));
    }
}
