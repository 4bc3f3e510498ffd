//! Input of [`plan_compaction`](super::plan_compaction): tables, what they tell about garbage and level sizes, and
//! running compactions.

use std::collections::BTreeSet;

use kv_manifest::TableMeta;

use crate::key::Seq;

/// A table, with the numbers that [`plan_compaction`](super::plan_compaction) needs.
#[derive(Clone, Copy, Debug)]
pub struct TableState<'a> {
    /// Description in the manifest.
    pub meta: &'a TableMeta,
    /// Number of different user keys in the table. `u64::MAX` if the table has gaps, where versions were lost
    /// to damage: then no version counts as garbage, because a merge keeps tombstones that may hide a lost
    /// version.
    pub keys: u64,
    /// Approximate number of versions in the table that have expired for all readers.
    pub expired: u64,
    /// True if the table has waited too long for its merge into the deepest level, or for the removal of its garbage.
    pub due: bool,
}

impl TableState<'_> {
    /// Returns the approximate number of versions that a merge drops if no snapshot is open and no deeper
    /// table overlaps this one: tombstones, expired versions, and versions with a newer one in the same
    /// table.
    pub(super) fn garbage(&self) -> u64 {
        if self.keys == u64::MAX {
            return 0;
        }
        let shadowed = self.meta.entries.saturating_sub(self.keys);
        shadowed.saturating_add(self.meta.tombstones).saturating_add(self.expired).min(self.meta.entries)
    }

    /// Returns the approximate bytes of the expired versions, values included.
    pub(super) fn expired_bytes(&self) -> u64 {
        let bytes = u128::from(bytes_with_values(self.meta)) * u128::from(self.expired);
        (bytes / u128::from(self.meta.entries.max(1))) as u64
    }
}

/// Request to compact a key range down to the deepest level with tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManualCompaction {
    /// First key.
    pub from: Vec<u8>,
    /// End of the range, exclusive; `None`: up to the last key.
    pub to: Option<Vec<u8>>,
    /// Newest sequence number at the time of the request. Tables with only newer versions are ignored.
    pub seq: Seq,
}

impl ManualCompaction {
    /// Returns true if the table may contain versions that the request covers.
    pub(super) fn concerns(&self, table: &TableMeta) -> bool {
        let before_end = self.to.as_ref().is_none_or(|to| table.smallest < *to);
        before_end && table.largest >= self.from && table.seq_min <= self.seq
    }
}

/// Input of [`plan_compaction`](super::plan_compaction).
#[derive(Clone, Debug)]
pub struct PickerInput<'a> {
    /// Tables of each level: level 0 newest first, the others by key.
    pub levels: Vec<Vec<TableState<'a>>>,
    /// Running compactions.
    pub running: &'a [Reservation],
    /// For each level, the largest key that its last compaction moved down. The next one begins after this
    /// key.
    pub cursors: &'a [Vec<u8>],
    /// Oldest sequence number that a snapshot or a historical read may use; `None` if all reads use the
    /// newest state.
    pub oldest_snapshot: Option<Seq>,
    /// True if nothing is being written, or the disk has no space for puts.
    pub idle: bool,
    /// Manual compactions.
    pub wanted: &'a [ManualCompaction],
}

impl<'a> PickerInput<'a> {
    /// Returns the tables of a level; none if the level does not exist.
    #[must_use]
    pub fn level(&self, level: usize) -> &[TableState<'a>] {
        self.levels.get(level).map_or(&[], |tables| tables)
    }

    /// Returns the number of the last level, which may be empty.
    pub(super) fn last(&self) -> usize {
        self.levels.len().saturating_sub(1)
    }

    /// Returns the deepest level with a table; `None` if only level 0 has tables.
    pub(super) fn deepest(&self) -> Option<usize> {
        (1..self.levels.len()).rev().find(|level| !self.level(*level).is_empty())
    }

    /// Returns the numbers of the tables that are being compacted.
    pub(super) fn busy(&self) -> BTreeSet<u64> {
        self.running.iter().flat_map(|reservation| reservation.tables.iter().copied()).collect()
    }

    /// Returns the tables of a level that overlap the range.
    pub fn overlapping<'s>(
        &'s self,
        level: usize,
        range: &'s KeyRange,
    ) -> impl Iterator<Item = &'s TableState<'a>> {
        let tables = self.level(level);
        // Level 0 is not ordered by key.
        let from = match level {
            0 => 0,
            _ => tables.partition_point(|table| table.meta.largest < range.smallest),
        };
        let is_past_range = move |table: &&TableState<'a>| level > 0 && table.meta.smallest > range.largest;
        tables
            .iter()
            .skip(from)
            .take_while(move |table| !is_past_range(table))
            .filter(move |table| range.overlaps_table(table.meta))
    }

    /// Returns true if no table in a deeper level overlaps the range.
    pub(super) fn is_bottom(&self, level: usize, range: &KeyRange) -> bool {
        (level + 1..self.levels.len()).all(|deeper| self.overlapping(deeper, range).next().is_none())
    }

    /// Returns true if all snapshots are at least as new as the newest version of the table. Then a merge can
    /// drop all garbage of the table.
    pub(super) fn can_drop_garbage(&self, table: &TableMeta) -> bool {
        self.oldest_snapshot.is_none_or(|snapshot| snapshot >= table.seq_max)
    }

    /// Returns the size of each level, values included.
    #[must_use]
    pub fn weights(&self) -> Vec<u64> {
        let sum = |level: &Vec<TableState<'_>>| {
            level.iter().fold(0u64, |sum, table| sum.saturating_add(bytes_with_values(table.meta)))
        };
        self.levels.iter().map(sum).collect()
    }

    /// Returns the mean size of an entry in the deepest level, values included. This is the estimate for the
    /// bytes that a tombstone frees.
    pub(super) fn mean_entry(&self) -> u64 {
        let tables = self.level(self.deepest().unwrap_or(0));
        let (bytes, entries) = tables.iter().fold((0u64, 0u64), |(bytes, entries), table| {
            (bytes.saturating_add(bytes_with_values(table.meta)), entries.saturating_add(table.meta.entries))
        });
        bytes.checked_div(entries).unwrap_or(0)
    }

    /// Returns the tables above the deepest level, or those of level 0 if no other level has tables.
    pub(super) fn upper_tables(&self) -> impl Iterator<Item = &TableState<'a>> {
        (0..self.deepest().unwrap_or(1)).flat_map(|level| self.level(level))
    }

    /// Returns the approximate bytes that have expired in all tables.
    pub(super) fn expired_bytes(&self) -> u64 {
        self.levels.iter().flatten().map(TableState::expired_bytes).fold(0, u64::saturating_add)
    }

    /// Returns the approximate bytes that the tombstones and expired versions of the upper tables free once they are merged
    /// into the deepest level.
    pub(super) fn deleted_bytes(&self) -> u64 {
        let mean_entry = self.mean_entry();
        let freed = |table: &TableState<'_>| {
            table.meta.tombstones.saturating_mul(mean_entry).saturating_add(table.expired_bytes())
        };
        self.upper_tables().map(freed).fold(0, u64::saturating_add)
    }

    /// Returns the limit for [`Self::deleted_bytes`]. It is at least a tenth of `base_bytes`, so that a small store is not
    /// merged all the time.
    pub(super) fn deleted_bytes_max(&self, options: &PickOptions) -> u64 {
        let largest_level = self.weights().into_iter().max().unwrap_or(0);
        (largest_level / 100 * options.garbage_percent).max(options.base_bytes / 10)
    }

    /// Returns the target size of each level.
    #[must_use]
    pub fn targets(&self, options: &PickOptions) -> LevelTargets {
        LevelTargets::of(&self.weights(), options)
    }

    /// Returns the limit for the sum of [`PickOptions::hidden_bytes`] over all tables in level 0. Above this
    /// limit, level 0 is merged, because its values may have overwritten as many bytes in deeper levels.
    fn hidden_bytes_max(&self, options: &PickOptions) -> f64 {
        let largest_level = self.weights().into_iter().skip(1).max().unwrap_or(0);
        match largest_level {
            0 => f64::INFINITY, // There is nothing to overwrite.
            // At least a tenth of `base_bytes`, so that a small store is not merged all the time.
            _ => (largest_level / 100 * options.garbage_percent).max(options.base_bytes / 10).max(1) as f64,
        }
    }

    /// Returns the score of each level: its size divided by its target size. A level with a score of 1 or
    /// more needs a compaction. Tables that are being moved down do not count. Each tombstone adds the bytes
    /// that its merge frees, as an estimate.
    ///
    /// The score of level 0 depends on the number of its tables, and on the bytes of the values that they
    /// point to: these values may have overwritten as many bytes, which only a merge can free.
    pub(super) fn scores(&self, level_targets: &LevelTargets, options: &PickOptions) -> Vec<f64> {
        // Returns the numbers of the tables that running compactions move out of a level.
        let leaving = |level: usize| {
            let leaves =
                move |reservation: &&Reservation| reservation.from == level && reservation.to > level;
            self.running
                .iter()
                .filter(leaves)
                .flat_map(|reservation| &reservation.tables)
                .collect::<BTreeSet<_>>()
        };
        let mean_entry = self.mean_entry();
        let score = |(level, tables): (usize, &Vec<TableState<'_>>)| {
            let leaving_tables = leaving(level);
            let staying = || tables.iter().filter(|table| !leaving_tables.contains(&table.meta.id));
            if level == 0 {
                // Tables that are being merged within level 0 do not count, either.
                let busy = self.busy();
                let free = || staying().filter(|table| !busy.contains(&table.meta.id));
                let count = free().count() as f64 / options.l0_tables_max.max(1) as f64;
                let hidden = free().map(|table| options.hidden_bytes(table.meta)).sum::<u64>() as f64;
                return count.max(hidden / self.hidden_bytes_max(options));
            }
            if level == self.last() {
                return 0.0;
            }
            let size = staying().fold(0u64, |sum, table| {
                let freed_by_tombstones = table.meta.tombstones.saturating_mul(mean_entry);
                sum.saturating_add(bytes_with_values(table.meta)).saturating_add(freed_by_tombstones)
            });
            match level_targets.targets.get(level).copied().unwrap_or(0) {
                // This level should be empty. Its tables move down, but levels that are much too full have a
                // higher score.
                0 if size > 0 => 1.0 + size as f64 / options.base_bytes.max(1) as f64,
                0 => 0.0,
                target => size as f64 / target as f64,
            }
        };
        self.levels.iter().enumerate().map(score).collect()
    }

    /// Returns the approximate number of bytes that compactions must rewrite until no level is too full.
    #[must_use]
    pub fn pending_bytes(&self, options: &PickOptions) -> u64 {
        let level_targets = self.targets(options);
        // Values stay where they are, so their bytes do not count here.
        let table_bytes = |level: usize| self.level(level).iter().map(|table| table.meta.bytes).sum::<u64>();
        let pending = |(level, score): (usize, f64)| {
            if score < 1.0 {
                return 0;
            }
            let below = if level == 0 { level_targets.base } else { level + 1 };
            // Share of the level that is above its target size.
            let excess = if level == 0 { 1.0 } else { 1.0 - 1.0 / score };
            let moved = table_bytes(level) as f64 * excess;
            let rewritten = (moved * options.level_multiplier as f64).min(table_bytes(below) as f64);
            (moved + rewritten) as u64
        };
        self.scores(&level_targets, options).into_iter().enumerate().map(pending).sum()
    }
}

/// Settings that decide when to compact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PickOptions {
    /// Number of tables in level 0 that starts a compaction. Default 4.
    pub l0_tables_max: usize,
    /// Largest target size of the base level in bytes, values included. Level 0 is compacted into the base
    /// level. If the target would be larger, the level above becomes the base level. Default 256 MiB.
    pub base_bytes: u64,
    /// Size of a level divided by the size of the level above it. Default 10.
    pub level_multiplier: u64,
    /// Length at which an output table ends, in bytes. Default 64 MiB.
    pub table_bytes: u64,
    /// Garbage that compactions of an idle store may leave, in percent of the live data. Default 10.
    pub garbage_percent: u64,
}

impl Default for PickOptions {
    fn default() -> Self {
        Self {
            l0_tables_max: 4,
            base_bytes: 256 << 20,
            level_multiplier: 10,
            table_bytes: 64 << 20,
            garbage_percent: 10,
        }
    }
}

impl PickOptions {
    /// Returns the limit for the bytes that one output may overlap in the next deeper level. This limits the cost
    /// of the output's next compaction.
    #[must_use]
    pub fn grandparent_bytes_max(&self) -> u64 {
        self.table_bytes.saturating_mul(self.level_multiplier)
    }

    /// Returns the length at which a new table ends, in a level whose tables have so many bytes, and point to so many bytes
    /// of values. With random keys, the manifest has an entry for each pair of table and segment. So the number of such
    /// tables must not grow with the store.
    pub(crate) fn table_bytes_in(&self, level_bytes: u64, value_bytes: u64) -> u64 {
        let mostly_points = value_bytes / 4 >= level_bytes;
        self.table_bytes.max(if mostly_points { level_bytes / 32 } else { 0 })
    }

    /// Returns the limit for the total size of the inputs, in bytes, if a merge includes more tables of the upper
    /// level than it must.
    pub(super) fn expand_bytes_max(&self) -> u64 {
        self.grandparent_bytes_max().saturating_mul(2)
    }

    /// Returns how much a table of level 0 counts towards an early merge of that level. The values of the table
    /// may hide as many bytes of old values in deeper levels, so their bytes count. But an early merge is cheap
    /// only if the tables are much smaller than their values. So four times the length of the table is deducted.
    fn hidden_bytes(&self, table: &TableMeta) -> u64 {
        value_bytes(table).saturating_sub(table.bytes.saturating_mul(4))
    }

    /// Returns the limit for the total size of all inputs of a merge within level 0, in bytes.
    pub(super) fn within_level_0_bytes_max(&self) -> u64 {
        self.table_bytes.saturating_mul(4)
    }
}

/// Number of levels. Tables of level 0 may overlap; the tables of a deeper level do not overlap each other.
pub const LEVELS: usize = 7;

/// Target size of each level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LevelTargets {
    /// Base level, into which level 0 is compacted. Invariant: at least 1.
    pub base: usize,
    /// Target size of each level in bytes, values included; 0 for the levels above the base level.
    pub targets: Vec<u64>,
}

impl LevelTargets {
    /// Computes the targets from the current sizes of the levels, level 0 first.
    #[must_use]
    pub fn of(level_bytes: &[u64], options: &PickOptions) -> Self {
        let last = level_bytes.len().saturating_sub(1).max(1);
        let largest = level_bytes.iter().skip(1).copied().max().unwrap_or(0);
        let multiplier = options.level_multiplier.max(2);
        let mut targets = vec![0; last + 1];
        // All data ends up in the last level, so its target is the size of the largest level.
        let (mut base, mut target) = (last, largest.max(options.base_bytes));
        loop {
            if let Some(slot) = targets.get_mut(base) {
                *slot = target;
            }
            if base == 1 || target <= options.base_bytes {
                break;
            }
            base -= 1;
            target = (target / multiplier).max(1);
        }
        Self { base, targets }
    }
}

/// Tables, levels and keys that a running compaction has reserved.
///
/// Invariant: no two reservations [conflict](Reservation::conflicts_with) at the same time. So no table is
/// merged twice, no two compactions write the same keys into one level, and no other compaction changes these
/// keys between input and output level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reservation {
    /// Numbers of all input tables.
    pub tables: Vec<u64>,
    /// Upper input level.
    pub from: usize,
    /// Output level. Invariant: at least `from`.
    pub to: usize,
    /// Range that contains all keys of the inputs, and therefore of the outputs.
    pub range: KeyRange,
}

impl Reservation {
    /// Returns the reservation for a compaction that writes one table anew, in its own level.
    pub(super) fn in_place(table: &TableMeta) -> Self {
        let level = usize::from(table.level);
        Self { tables: vec![table.id], from: level, to: level, range: KeyRange::of(table) }
    }

    /// Returns true if the two compactions must not run at the same time.
    #[must_use]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.shares_table(other) || (self.shares_level(other) && self.range.overlaps(&other.range))
    }

    fn shares_table(&self, other: &Self) -> bool {
        self.tables.iter().any(|id| other.tables.contains(id))
    }

    /// Returns true if both compactions use a common level. A merge within level 0 does not count: its output
    /// may overlap the other tables there, and the picker chooses only inputs that are neighbours by age.
    fn shares_level(&self, other: &Self) -> bool {
        !self.is_within_level_0()
            && !other.is_within_level_0()
            && self.from <= other.to
            && other.from <= self.to
    }

    fn is_within_level_0(&self) -> bool {
        self.to == 0
    }
}

/// User keys from `smallest` to `largest`, both inclusive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    /// First key. Invariant: not above `largest`.
    pub smallest: Vec<u8>,
    /// Last key.
    pub largest: Vec<u8>,
}

impl KeyRange {
    /// Returns the key range of a table.
    #[must_use]
    pub fn of(table: &TableMeta) -> Self {
        Self { smallest: table.smallest.clone(), largest: table.largest.clone() }
    }

    /// Returns the smallest range that contains all keys of these tables; `None` without tables.
    pub fn hull<'a>(tables: impl IntoIterator<Item = &'a TableMeta>) -> Option<Self> {
        let mut tables = tables.into_iter();
        let first = tables.next()?;
        let (mut smallest, mut largest) = (&first.smallest, &first.largest);
        for table in tables {
            smallest = smallest.min(&table.smallest);
            largest = largest.max(&table.largest);
        }
        Some(Self { smallest: smallest.clone(), largest: largest.clone() })
    }

    /// Returns true if the ranges overlap.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.smallest <= other.largest && other.smallest <= self.largest
    }

    /// Returns true if the key range of the table overlaps this range.
    #[must_use]
    pub fn overlaps_table(&self, table: &TableMeta) -> bool {
        self.smallest <= table.largest && table.smallest <= self.largest
    }
}

/// Set of keys, stored as ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeSet {
    /// Ranges in ascending order. No two overlap.
    ranges: Vec<KeyRange>,
}

impl RangeSet {
    /// Returns true if the set contains the key.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        let candidate = self.ranges.partition_point(|range| &*range.largest < key);
        self.ranges.get(candidate).is_some_and(|range| &*range.smallest <= key)
    }

    /// Returns the ranges in ascending order. No two overlap.
    pub(super) fn into_ranges(self) -> Vec<KeyRange> {
        self.ranges
    }
}

impl FromIterator<KeyRange> for RangeSet {
    fn from_iter<I: IntoIterator<Item = KeyRange>>(ranges: I) -> Self {
        let mut sorted: Vec<_> = ranges.into_iter().collect();
        sorted.sort_by(|a, b| a.smallest.cmp(&b.smallest));
        let mut ranges: Vec<KeyRange> = Vec::new();
        for range in sorted {
            match ranges.last_mut() {
                Some(last) if range.smallest <= last.largest => {
                    last.largest = std::mem::take(&mut last.largest).max(range.largest);
                }
                _ => ranges.push(range),
            }
        }
        Self { ranges }
    }
}

/// Returns the size of a table with the values that it points to. Without the values, a megabyte of tables
/// that points to a gigabyte of overwritten values would never be worth a merge.
#[must_use]
pub fn bytes_with_values(table: &TableMeta) -> u64 {
    table.bytes.saturating_add(value_bytes(table))
}

/// Returns the size of the values that a table points to, in bytes.
#[must_use]
pub fn value_bytes(table: &TableMeta) -> u64 {
    table.refs.iter().fold(0, |sum, refs| sum.saturating_add(refs.bytes))
}

#[cfg(test)]
mod tests {
    use kv_manifest::SegmentRef;
    use proptest::prelude::*;

    use super::*;

    /// Returns the base level, and the target size of each level.
    fn base_and_targets(level_bytes: [u64; LEVELS]) -> (usize, Vec<u64>) {
        let options = PickOptions { base_bytes: 100, level_multiplier: 10, ..Default::default() };
        let LevelTargets { base, targets } = LevelTargets::of(&level_bytes, &options);
        (base, targets)
    }

    #[test]
    fn the_base_level_moves_up_as_the_last_level_grows() {
        assert_eq!(base_and_targets([9999, 0, 0, 0, 0, 0, 0]), (6, vec![0, 0, 0, 0, 0, 0, 100]));
        assert_eq!(base_and_targets([0, 0, 0, 0, 0, 0, 100]), (6, vec![0, 0, 0, 0, 0, 0, 100]));
        assert_eq!(base_and_targets([0, 0, 0, 0, 0, 0, 101]), (5, vec![0, 0, 0, 0, 0, 10, 101]));
        assert_eq!(base_and_targets([0, 0, 0, 0, 0, 0, 5000]), (4, vec![0, 0, 0, 0, 50, 500, 5000]));
        assert_eq!(base_and_targets([0, 5000, 0, 0, 0, 0, 0]), (4, vec![0, 0, 0, 0, 50, 500, 5000]));
        let (base, targets) = base_and_targets([0, 0, 0, 0, 0, 0, u64::MAX]);
        assert_eq!((base, targets[6]), (1, u64::MAX));
    }

    #[test]
    fn the_size_of_a_table_includes_its_values() {
        let refs = vec![
            SegmentRef { segment: 1, count: 2, bytes: 30 },
            SegmentRef { segment: 2, count: 1, bytes: 400 },
        ];
        assert_eq!(bytes_with_values(&TableMeta { bytes: 5, refs, ..Default::default() }), 435);
    }

    proptest! {
        #[test]
        fn each_level_holds_a_share_of_the_next(level_bytes in prop::array::uniform7(any::<u64>()), base_bytes in 1u64.., multiplier in 0u64..50) {
            let options = PickOptions { base_bytes, level_multiplier: multiplier, ..Default::default() };
            let LevelTargets { base, targets } = LevelTargets::of(&level_bytes, &options);
            prop_assert!((1..LEVELS).contains(&base) && targets.len() == LEVELS);
            prop_assert!(targets[..base].iter().all(|target| *target == 0));
            // A multiplier below 2 counts as 2. So a target is at most half of the next one, or 1.
            for pair in targets[base..].windows(2) {
                prop_assert!(pair[0] <= pair[1] / 2 + 1 && pair[0] > 0);
            }
            prop_assert!(base == 1 || targets[base] <= base_bytes);
        }
    }

    fn reservation(tables: &[u64], from: usize, to: usize, smallest: &str, largest: &str) -> Reservation {
        let range = KeyRange { smallest: smallest.into(), largest: largest.into() };
        Reservation { tables: tables.to_vec(), from, to, range }
    }

    #[test]
    fn compactions_with_a_common_table_or_common_keys_in_a_level_conflict() {
        let running = reservation(&[1, 2], 3, 4, "d", "k");
        for (other, must_conflict) in [
            (reservation(&[2], 1, 1, "x", "z"), true),
            (reservation(&[3], 4, 5, "k", "l"), true),
            (reservation(&[3], 2, 3, "a", "d"), true),
            (reservation(&[3], 0, 6, "a", "e"), true),
            (reservation(&[3], 4, 4, "e", "f"), true),
            (reservation(&[3], 3, 4, "ka", "l"), false),
            (reservation(&[3], 5, 6, "d", "k"), false),
            (reservation(&[3], 0, 2, "d", "k"), false),
            (reservation(&[3], 0, 0, "d", "k"), false),
        ] {
            assert_eq!(running.conflicts_with(&other), must_conflict, "{other:?}");
            assert_eq!(other.conflicts_with(&running), must_conflict, "{other:?}");
        }
    }

    fn range(smallest: &str, largest: &str) -> KeyRange {
        KeyRange { smallest: smallest.into(), largest: largest.into() }
    }

    #[test]
    fn ranges_that_share_a_key_overlap() {
        assert!(range("a", "c").overlaps(&range("c", "d")) && range("c", "d").overlaps(&range("a", "c")));
        assert!(range("a", "z").overlaps(&range("c", "d")) && range("c", "d").overlaps(&range("a", "z")));
        assert!(!range("a", "c").overlaps(&range("ca", "d")) && !range("ca", "d").overlaps(&range("a", "c")));
    }

    #[test]
    fn a_set_holds_what_its_ranges_hold() {
        let set: RangeSet =
            [range("m", "p"), range("a", "c"), range("n", "n"), range("c", "d")].into_iter().collect();
        assert_eq!(set.ranges, [range("a", "d"), range("m", "p")]);
        for (key, is_in) in
            [("", false), ("a", true), ("cc", true), ("d", true), ("da", false), ("p", true), ("q", false)]
        {
            assert_eq!(set.contains(key.as_bytes()), is_in, "{key}");
        }
        assert!(!RangeSet::default().contains(b""));
    }
}
