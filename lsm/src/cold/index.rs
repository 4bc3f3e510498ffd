//! The cold files of a directory by number, with the sums that would otherwise need a pass over all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::files::ColdFile;

/// All files that have a stub.
#[derive(Debug, Default)]
pub(super) struct ColdIndex {
    by_number: BTreeMap<u64, Arc<ColdFile>>,
    objects: BTreeSet<u128>,
    /// Length of all files.
    bytes: u64,
    /// Invariant: exactly the files with [`ColdFile::is_lost`].
    lost: BTreeSet<u64>,
    /// Number of files that were removed.
    removals: u64,
}

impl ColdIndex {
    /// Adds a file that is not lost, or replaces the one with its number.
    pub(super) fn insert(&mut self, file: ColdFile) {
        self.remove(file.number);
        self.objects.insert(file.object);
        self.bytes += file.bytes;
        self.by_number.insert(file.number, Arc::new(file));
    }

    pub(super) fn remove(&mut self, number: u64) {
        let Some(file) = self.by_number.remove(&number) else { return };
        self.objects.remove(&file.object);
        self.bytes -= file.bytes;
        self.lost.remove(&number);
        self.removals += 1;
    }

    /// Records whether the object of a file is missing. Returns the previous state.
    pub(super) fn set_lost(&mut self, file: &ColdFile, is_lost: bool) -> bool {
        if self.get(file.number).is_some_and(|current| std::ptr::eq(&**current, file)) {
            _ = if is_lost { self.lost.insert(file.number) } else { self.lost.remove(&file.number) };
        }
        file.is_lost.swap(is_lost, Ordering::Relaxed)
    }

    pub(super) fn get(&self, number: u64) -> Option<&Arc<ColdFile>> {
        self.by_number.get(&number)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<ColdFile>> {
        self.by_number.values()
    }

    pub(super) fn count(&self) -> usize {
        self.by_number.len()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the numbers of the files whose objects are missing.
    pub(super) fn lost(&self) -> impl ExactSizeIterator<Item = u64> {
        self.lost.iter().copied()
    }

    /// Returns true if a reader may still use the object.
    pub(super) fn has_object(&self, object: u128) -> bool {
        self.objects.contains(&object)
    }

    pub(super) fn removals(&self) -> u64 {
        self.removals
    }
}
