//! Running checksum of the log. Replicas that have applied different entries have different checksums from there on.
//!
//! ```text
//! h(i) = xxh3(h(i-1), term, checksum of the record of entry i, result of its checks)
//! ```
//! The first entry that puts the key [`CHECKSUM_KEY`] begins with `h = 0`. Before it, and after a restore or a repair, the
//! checksum is unknown. The caller must therefore never take an unknown checksum for a difference.
//!
//! The record of an entry is the same on all nodes, whether its values are compressed or not: they travel in their
//! stored form. Padding and file positions are not part of it. The result of the checks shows replicas that have the
//! same log, but other data.

use std::collections::VecDeque;

use kv_vlog::{Entry, Op};

use crate::key::CHECKSUM_KEY;

/// Distance between two entries whose checksums are kept.
const INTERVAL: u64 = 1024;
/// Number of checksums that are kept.
const KEPT_MAX: usize = 64;

/// Returns true if the running checksum begins with this entry.
pub(crate) fn begins_with(entry: &Entry) -> bool {
    entry.payload.ops().iter().any(|op| matches!(op, Op::Put { key, .. } if key == CHECKSUM_KEY))
}

/// Returns the checksum after `entry`. `before` is the one after the previous entry, and `record` the checksum of the
/// record. `None`: unknown. `refused_by` is the check that did not hold, if any.
pub(crate) fn after(
    before: Option<u64>,
    entry: &Entry,
    record: Option<u32>,
    refused_by: Option<u32>,
) -> Option<u64> {
    let before = if begins_with(entry) { 0 } else { before? };
    let refused_by = refused_by.map_or(0, |check| check + 1);
    let mut input = [0; 24];
    let fields = [before.to_le_bytes(), entry.at.term.to_le_bytes(), pair(record?, refused_by)];
    for (place, field) in input.as_chunks_mut().0.iter_mut().zip(fields) {
        *place = field;
    }
    Some(xxhash_rust::xxh3::xxh3_64(&input))
}

/// Encodes two numbers, each little-endian.
fn pair(first: u32, second: u32) -> [u8; 8] {
    (u64::from(first) | u64::from(second) << 32).to_le_bytes()
}

/// Checksums after the last entries whose index is a multiple of [`INTERVAL`], for comparison with other replicas.
#[derive(Debug, Default)]
pub(crate) struct KeptChecksums(VecDeque<(u64, u64)>);

impl KeptChecksums {
    /// Returns true if the checksum after the entry `index` is to be kept.
    pub(crate) fn is_due(index: u64) -> bool {
        index.is_multiple_of(INTERVAL)
    }

    pub(crate) fn add(&mut self, index: u64, checksum: u64) {
        if self.0.len() >= KEPT_MAX {
            self.0.pop_front();
        }
        self.0.push_back((index, checksum));
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns index and checksum of each kept entry, oldest first.
    pub(crate) fn list(&self) -> Vec<(u64, u64)> {
        self.0.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kv_vlog::{Expiry, OpValue, Payload, Pointer, Position};

    use super::*;

    fn entry(term: u64, key: &'static [u8]) -> Entry {
        let pointer = Pointer { segment: 1, offset: 2, length: 3 };
        let value = OpValue::At { pointer, value_bytes: 4, expires: Expiry::NEVER };
        let ops = vec![Op::Put { key: Bytes::from_static(key), value }];
        Entry { at: Position { term, index: 7 }, time: 0, payload: Payload::Ops(ops) }
    }

    /// Catches: a change of the formula. Nodes of different versions would then seem to have different data.
    #[test]
    fn formula_is_fixed() {
        let checksums = [
            after(None, &entry(1, CHECKSUM_KEY), Some(9), None),
            after(Some(77), &entry(1, CHECKSUM_KEY), Some(9), None),
            after(Some(77), &entry(1, b"k"), Some(9), None),
        ];
        let bytes = |numbers: [u64; 3]| numbers.map(u64::to_le_bytes).concat();
        let hash = |numbers| Some(xxhash_rust::xxh3::xxh3_64(&bytes(numbers)));
        assert_eq!(checksums, [hash([0, 1, 9]), hash([0, 1, 9]), hash([77, 1, 9])]);
        assert_eq!(hash([0, 1, 9]), Some(1_185_660_324_274_659_855));
    }

    #[test]
    fn each_input_changes_the_checksum_and_unknown_stays_unknown() {
        let base = after(Some(1), &entry(1, b"k"), Some(9), None);
        let others = [
            after(Some(2), &entry(1, b"k"), Some(9), None),
            after(Some(1), &entry(2, b"k"), Some(9), None),
            after(Some(1), &entry(1, b"k"), Some(8), None),
            after(Some(1), &entry(1, b"k"), Some(9), Some(0)),
            after(Some(1), &entry(1, b"k"), Some(9), Some(1)),
        ];
        for (number, other) in others.iter().enumerate() {
            assert!(other.is_some() && *other != base && !others[..number].contains(other), "{number}");
        }
        assert_eq!(after(None, &entry(1, b"k"), Some(9), None), None);
        assert_eq!(after(Some(1), &entry(1, b"k"), None, None), None);
    }

    #[test]
    fn the_last_checksums_are_kept() {
        let mut kept = KeptChecksums::default();
        let due: Vec<u64> = (0..100 * INTERVAL).filter(|index| KeptChecksums::is_due(*index)).collect();
        due.iter().for_each(|index| kept.add(*index, index + 1));
        assert_eq!(kept.list().len(), KEPT_MAX);
        assert_eq!(kept.list().last(), Some(&(99 * INTERVAL, 99 * INTERVAL + 1)));
    }
}
