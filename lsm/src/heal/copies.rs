//! Memory for the copies of values that other replicas have sent.

use std::collections::{BTreeMap, BTreeSet};

use super::lost_values::{PointerLocation, ValueCopy};

/// Copies by the locations of their originals. The oldest one yields first: the reader of a new one may not have run yet.
#[derive(Debug, Default)]
pub(super) struct ValueCopies {
    /// Each copy with its key in `by_age`.
    by_location: BTreeMap<PointerLocation, (u64, ValueCopy)>,
    by_age: BTreeMap<u64, PointerLocation>,
    /// Number of copies that were added so far.
    added: u64,
    bytes: u64,
}

impl ValueCopies {
    /// Adds a copy. One that is longer than `bytes_max` is kept alone.
    pub(super) fn add(&mut self, location: PointerLocation, copy: ValueCopy, bytes_max: u64) {
        self.remove(location);
        self.bytes += copy.value.stored_bytes() as u64;
        while self.bytes > bytes_max
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.remove(oldest);
        }
        self.added += 1;
        self.by_age.insert(self.added, location);
        self.by_location.insert(location, (self.added, copy));
    }

    pub(super) fn get(&self, location: PointerLocation) -> Option<&ValueCopy> {
        self.by_location.get(&location).map(|(_, copy)| copy)
    }

    pub(super) fn forget(&mut self, segments: &BTreeSet<u64>) {
        for segment in segments {
            while let Some((&location, _)) =
                self.by_location.range((*segment, 0)..=(*segment, u32::MAX)).next()
            {
                self.remove(location);
            }
        }
    }

    /// Returns the segment of each copy.
    pub(super) fn segments(&self) -> impl Iterator<Item = u64> {
        self.by_location.keys().map(|(segment, _)| *segment)
    }

    fn remove(&mut self, location: PointerLocation) {
        if let Some((number, copy)) = self.by_location.remove(&location) {
            self.by_age.remove(&number);
            self.bytes -= copy.value.stored_bytes() as u64;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kv_vlog::{Compression, StoredValue};

    use super::*;

    /// Catches: a new copy that yields first, because its location is the lowest.
    #[test]
    fn the_oldest_copy_yields() {
        let value = StoredValue::new(b"k", Bytes::from("ten bytes."), &Compression::default());
        let copy = ValueCopy { key: "k".into(), seq: 1, value };
        let limit = 2 * copy.value.stored_bytes() as u64;
        let mut copies = ValueCopies::default();
        for segment in [9, 1, 5] {
            copies.add((segment, 0), copy.clone(), limit);
        }
        assert_eq!(Vec::from_iter(copies.segments()), [1, 5]);
        copies.forget(&[5].into());
        copies.add((7, 0), copy.clone(), limit);
        assert_eq!(Vec::from_iter(copies.segments()), [1, 7]);
        copies.add((8, 0), copy, 0);
        assert_eq!(Vec::from_iter(copies.segments()), [8]);
    }
}
