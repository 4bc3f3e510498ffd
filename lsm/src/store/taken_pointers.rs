//! Pointers that unflushed entries have copied from earlier versions: those of kept versions, and of joined parts.
//!
//! ```text
//! table     photo -> segment 1, offset 8320      a compaction writes: segment 9, offset 4224
//! memtable  hidden key of photo -> segment 1, offset 8320
//! ```
//! After this compaction, no table names the old pointer. Without the list, segment 1 would be dropped from the manifest, or
//! the next GC job would leave the offset out of its remap.
//!
//! Invariant: while `file_set_lock` is held, each pointer into a complete file that a memtable has, or is about to get, is in a
//! table or in this list. GC and the dropping of segments count both.
//!
//! The list is not stored. A replay copies the pointers that the tables have by then, and lists these.

use std::collections::BTreeSet;
use std::sync::Arc;

use kv_vfs::planted_bug;
use parking_lot::Mutex;

use super::tree::LsmTree;
use super::view::TreeView;
use crate::error::StoreError;
use crate::key::ValuePointer;

/// The list. Each element has a row or a part in a memtable, so the limits of memtables bound it.
#[derive(Debug, Default)]
pub struct TakenPointers(Mutex<Vec<TakenPointer>>);

#[derive(Debug)]
struct TakenPointer {
    /// Index of the entry that has copied it.
    index: u64,
    segment: u64,
    offset: u32,
}

impl TakenPointers {
    /// Runs a lookup for the next entry of a tree, and lists the `pointers` of its result.
    ///
    /// If the tables change meanwhile, the pointers may be invalid already, so `find` runs again. The repetitions end: while
    /// no entry is applied, flushes and compactions run out of work.
    pub(crate) fn take<T>(
        tree: &LsmTree,
        mut find: impl FnMut(&TreeView) -> Result<T, StoreError>,
        pointers: fn(&T) -> Vec<ValuePointer>,
    ) -> Result<T, StoreError> {
        loop {
            let view = tree.view();
            let found = find(&view)?;
            if Self::add(tree, &view, &pointers(&found)) {
                return Ok(found);
            }
        }
    }

    /// Returns false, and adds nothing, if the tree no longer has the tables of `found_in`.
    fn add(tree: &LsmTree, found_in: &TreeView, pointers: &[ValuePointer]) -> bool {
        if pointers.is_empty() || planted_bug::is("taken pointer not listed") {
            return true;
        }
        let index = tree.applied().map_or(0, |at| at.index + 1);
        // Check and addition share the lock. So if a compaction replaces the tables after the check, GC sees the pointers.
        let mut list = tree.taken_pointers.0.lock();
        let current = tree.view();
        let is_valid = Arc::ptr_eq(&current.tables, &found_in.tables)
            || planted_bug::is("pointer taken from a replaced table");
        if is_valid {
            list.extend(pointers.iter().map(|at| TakenPointer {
                index,
                segment: at.segment,
                offset: at.offset,
            }));
        }
        // Dropping the view may delete files.
        drop(list);
        is_valid
    }

    /// Forgets the pointers of the entries up to `index`, which are in tables.
    pub(super) fn flushed(&self, index: u64) {
        let mut list = self.0.lock();
        list.retain(|taken| taken.index > index);
        list.shrink_to_fit();
    }

    /// Returns the segments that the pointers name.
    pub(crate) fn segments(&self) -> BTreeSet<u64> {
        let segments: Vec<u64> = self.0.lock().iter().map(|taken| taken.segment).collect();
        // Sorts, which must not delay the applier.
        segments.into_iter().collect()
    }

    /// Returns segment and offset of the pointers into these segments.
    pub(crate) fn in_segments(&self, segments: &BTreeSet<u64>) -> Vec<(u64, u32)> {
        let list = self.0.lock();
        let wanted = list.iter().filter(|taken| segments.contains(&taken.segment));
        wanted.map(|taken| (taken.segment, taken.offset)).collect()
    }
}
