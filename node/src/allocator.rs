//! The allocator of the program: mimalloc, with an estimate of the memory in use.
//!
//! mimalloc keeps blocks of different sizes apart. The system's allocator mixes them: small entries that stay in
//! memory would leave unusable holes of some KiB between them, and the node would use gigabytes.

#![expect(unsafe_code, reason = "an allocator, and functions of mimalloc that its crate does not offer")]

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::{c_int, c_long};
use std::sync::atomic::{AtomicUsize, Ordering};

use mimalloc::MiMalloc;

// SAFETY: these are the signatures of mimalloc.h. The functions for options check their numbers.
unsafe extern "C" {
    safe fn mi_option_get(option: c_int) -> c_long;
    safe fn mi_option_set(option: c_int, value: c_long);
    safe fn mi_collect(force: bool);
}

/// Distance between two *marks* in the address space. A prime, so that marks are spread evenly over aligned blocks.
const MARK_BYTES: usize = 16_381;

/// Number of marks within allocated blocks. Most small blocks have none, so they do not touch this shared counter. A block
/// has the same marks when it is freed, so errors do not add up.
static MARKS: AtomicUsize = AtomicUsize::new(0);

/// mimalloc, counted for the metric `kvnode_heap_bytes`.
#[derive(Debug)]
pub struct CountingAllocator;

// SAFETY: each method passes its arguments to mimalloc, and returns its result.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(unsafe { MiMalloc.alloc(layout) }, layout.size())
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(unsafe { MiMalloc.alloc_zeroed(layout) }, layout.size())
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        uncount(block, layout.size());
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        let resized = unsafe { MiMalloc.realloc(block, layout, bytes) };
        if !resized.is_null() {
            uncount(block, layout.size());
        }
        count(resized, bytes)
    }
}

#[inline]
fn marks(block: *mut u8, bytes: usize) -> usize {
    (block.addr() % MARK_BYTES + bytes) / MARK_BYTES
}

#[inline]
fn count(block: *mut u8, bytes: usize) -> *mut u8 {
    let marks = marks(block, bytes);
    if marks > 0 && !block.is_null() {
        MARKS.fetch_add(marks, Ordering::Relaxed);
    }
    block
}

#[inline]
fn uncount(block: *mut u8, bytes: usize) {
    let marks = marks(block, bytes);
    if marks > 0 {
        MARKS.fetch_sub(marks, Ordering::Relaxed);
    }
}

/// Returns the estimated length of all allocated blocks; 0 if the program has another allocator.
pub(crate) fn heap_bytes() -> u64 {
    MARKS.load(Ordering::Relaxed) as u64 * MARK_BYTES as u64
}

/// Makes the allocator return freed memory to the system after 0.1 s instead of 1 s, unless `MIMALLOC_PURGE_DELAY` is set.
/// The long buffers that many transfers free within a second take about 100 MiB.
pub fn return_memory_sooner() {
    const PURGE_DELAY_MS: c_int = 15;
    if mi_option_get(PURGE_DELAY_MS) == 1_000 {
        mi_option_set(PURGE_DELAY_MS, 100);
    }
}

/// Returns the empty pages of the calling thread to the system. By itself, mimalloc does so only after a million small
/// allocations or so, which may take a quiet thread days.
pub(crate) fn return_memory_of_thread() {
    mi_collect(true);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: aligned blocks that are never counted; an estimate that drifts, and so looks like a leak.
    #[test]
    fn estimate_is_close_for_each_size_and_returns_to_zero() {
        const TOTAL: usize = 32 << 20;
        for bytes in [64, 3_600, 4_096, 100_000, 1 << 20] {
            let [half, whole] = [bytes / 2, bytes].map(|bytes| Layout::from_size_align(bytes, 8).unwrap());
            // SAFETY: no layout is empty, and each block is passed on with the layout that it has.
            let allocate =
                |_| unsafe { CountingAllocator.realloc(CountingAllocator.alloc(half), half, bytes) };
            let blocks: Vec<_> = (0..TOTAL / bytes).map(allocate).collect();
            let estimate = heap_bytes() as usize;
            assert!(estimate.abs_diff(TOTAL) < TOTAL / 10, "blocks of {bytes} bytes: {estimate}");
            for block in blocks {
                // SAFETY: as above.
                unsafe { CountingAllocator.dealloc(block, whole) };
            }
            assert_eq!(heap_bytes(), 0);
        }
    }

    /// Catches: a version of mimalloc that puts blocks of up to 512 KiB into pages of 4 MiB. Such a page returns no memory
    /// while it has one block in use, such as a cached value.
    #[test]
    fn long_blocks_share_no_page() {
        // SAFETY: this is the signature of mimalloc.h.
        unsafe extern "C" {
            safe fn mi_good_size(bytes: usize) -> usize;
        }
        // In a shared page, the block would have a size class, of 320 KiB.
        assert!(mi_good_size(257 << 10) < 320 << 10);
    }
}
