//! Computes the answer to `kvadmin du`: on a node, and for a stopped store.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::{KeyGroup, PrefixUsage, ROWS_MAX};

/// Number of the largest keys in an answer.
const LARGEST_KEYS: usize = 3;
/// Length of the prefixes after which an answer has no further groups.
const PREFIX_BYTES_MAX: usize = 1 << 20;

/// Sums up versions that come in the order of their keys.
#[derive(Debug, Default)]
pub struct UsageSums {
    /// Length of the prefix that all keys have.
    common_bytes: usize,
    limit: usize,
    current: Option<KeyGroup>,
    /// The largest groups, in the order of the answer.
    largest: BTreeMap<(Reverse<u64>, Bytes), KeyGroup>,
    prefix_bytes: usize,
    /// Revision of the first part of the last value. After a `touch`, two versions have the same parts.
    last_parts: Option<u64>,
    usage: PrefixUsage,
}

impl UsageSums {
    /// Begins the sums for a prefix of this length, with at most `limit` groups.
    #[must_use]
    pub fn new(common_bytes: usize, limit: u32) -> Self {
        Self { common_bytes, limit: limit.min(ROWS_MAX) as usize, ..Self::default() }
    }

    /// Adds a value of this length. `parts`: the revision of its first part.
    pub fn add(&mut self, key: &[u8], bytes: u64, is_past: bool, parts: Option<u64>) {
        let slash = key.iter().skip(self.common_bytes).position(|byte| *byte == b'/');
        let name = slash.and_then(|at| key.get(..=self.common_bytes + at)).unwrap_or(key);
        if self.current.as_ref().is_some_and(|group| group.prefix != name) {
            self.end_group();
        }
        let new = || KeyGroup { prefix: Bytes::copy_from_slice(name), ..KeyGroup::default() };
        let group = self.current.get_or_insert_with(new);
        let is_counted = std::mem::replace(&mut self.last_parts, parts) == parts && parts.is_some();
        if is_past {
            group.past_bytes += if is_counted { 0 } else { bytes };
            return;
        }
        group.keys += 1;
        group.live_bytes += bytes;
        let largest = &mut self.usage.largest;
        let rank = largest.partition_point(|(_, longer)| *longer >= bytes);
        if rank < LARGEST_KEYS {
            largest.insert(rank, (Bytes::copy_from_slice(key), bytes));
            largest.truncate(LARGEST_KEYS);
        }
    }

    /// Returns the answer.
    #[must_use]
    pub fn finish(mut self) -> PrefixUsage {
        self.end_group();
        PrefixUsage { groups: self.largest.into_values().collect(), ..self.usage }
    }

    fn end_group(&mut self) {
        let Some(group) = self.current.take() else { return };
        self.usage.total.add(&group);
        self.prefix_bytes += group.prefix.len();
        self.largest.insert((Reverse(group.live_bytes + group.past_bytes), group.prefix.clone()), group);
        while (self.largest.len() > self.limit || self.prefix_bytes > PREFIX_BYTES_MAX)
            && let Some((_, smallest)) = self.largest.pop_last()
        {
            self.prefix_bytes -= smallest.prefix.len();
            self.usage.other_groups += 1;
        }
    }
}
