//! Chooses the next compaction.

use std::collections::BTreeSet;

use kv_manifest::TableMeta;

use super::input::{
    KeyRange, LevelTargets, ManualCompaction, PickOptions, PickerInput, Reservation, TableState,
    bytes_with_values,
};

/// The compaction to run next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactionPlan {
    /// Reservation of the compaction: inputs (those of the upper level first), levels and keys.
    pub reservation: Reservation,
    /// Merge or move.
    pub kind: CompactionKind,
    /// Reason for the compaction.
    pub reason: CompactionReason,
    /// Largest key of the inputs from the upper level. The next compaction of that level begins after it.
    pub cursor: Vec<u8>,
}

/// Kind of work of a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionKind {
    /// The tables move to the output level without changes.
    Move,
    /// The tables are merged into new ones.
    Merge,
}

/// Reason for a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionReason {
    /// Level 0 has too many tables.
    Count,
    /// Level 0 points to many bytes of values. They may have overwritten as many bytes in deeper levels.
    Values,
    /// A level is larger than its target size.
    Size,
    /// A table has many tombstones, shadowed versions or expired versions, and no deeper table overlaps it. Or the
    /// tombstones and expired versions of the upper levels probably hide many bytes.
    Garbage,
    /// A level has several small tables next to each other.
    Small,
    /// A table has waited too long for its merge.
    Due,
    /// The store is idle, and upper levels may hide garbage.
    Idle,
    /// A manual compaction was requested.
    Wanted,
}

impl CompactionReason {
    /// Returns the name of the reason, as shown in logs and table properties.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Count => "count",
            Self::Values => "values",
            Self::Size => "size",
            Self::Garbage => "garbage",
            Self::Small => "small",
            Self::Due => "due",
            Self::Idle => "idle",
            Self::Wanted => "wanted",
        }
    }
}

/// Chooses the next compaction. Returns `None` if none is needed, or if each one would conflict with a
/// running compaction.
#[must_use]
pub fn plan_compaction(input: &PickerInput<'_>, options: &PickOptions) -> Option<CompactionPlan> {
    let picker = Picker::new(input, options);
    // With so many tables in level 0, writes will soon be throttled. So levels that are too full come before all
    // other work.
    let urgent = input.level(0).len() >= 2 * options.l0_tables_max;
    let first = if urgent { picker.by_score() } else { None };
    first
        .or_else(|| picker.past_deadline())
        .or_else(|| picker.manual())
        .or_else(|| picker.by_score())
        .or_else(|| picker.deleted())
        .or_else(|| picker.garbage())
        .or_else(|| picker.small())
        .or_else(|| picker.idle())
}

struct Picker<'a> {
    input: &'a PickerInput<'a>,
    options: &'a PickOptions,
    /// Base level, and target size of each level.
    level_targets: LevelTargets,
    /// Numbers of tables that are being compacted.
    busy: BTreeSet<u64>,
}

impl<'a> Picker<'a> {
    fn new(input: &'a PickerInput<'a>, options: &'a PickOptions) -> Self {
        let (level_targets, busy) = (input.targets(options), input.busy());
        Self { input, options, level_targets, busy }
    }

    fn is_free(&self, table: &TableState<'_>) -> bool {
        !self.busy.contains(&table.meta.id)
    }

    /// Picks work for a level that is too full. Tries the fullest one first.
    fn by_score(&self) -> Option<CompactionPlan> {
        let scores = self.input.scores(&self.level_targets, self.options).into_iter().enumerate();
        let mut full: Vec<(usize, f64)> = scores.filter(|(_, score)| *score >= 1.0).collect();
        full.sort_by(|(_, a), (_, b)| b.total_cmp(a));
        full.into_iter().find_map(|(level, _)| match level {
            0 => self.level0(self.level0_reason()).or_else(|| self.within_level0()),
            _ => self.deeper(level, CompactionReason::Size, |_| true),
        })
    }

    fn level0_reason(&self) -> CompactionReason {
        let many = self.input.level(0).len() >= self.options.l0_tables_max;
        if many { CompactionReason::Count } else { CompactionReason::Values }
    }

    /// Returns a compaction of the tables `upper` of level `from`, together with the tables of level `to`
    /// that they overlap. If both levels are the same, only `upper` is merged. Returns `None` if a running
    /// compaction conflicts.
    fn compaction_of(
        &self,
        from: usize,
        upper: &[TableState<'a>],
        to: usize,
        reason: CompactionReason,
    ) -> Option<CompactionPlan> {
        let metas = |tables: &[TableState<'a>]| tables.iter().map(|table| table.meta).collect::<Vec<_>>();
        let mut range = KeyRange::hull(metas(upper))?;
        let mut upper = upper.to_vec();
        let mut lower = self.lower_inputs(from, to, &range);
        // From level 0, `upper` already has all tables that may move down.
        if from > 0 && !lower.is_empty() {
            self.expand(from, to, &mut upper, &lower);
            range = KeyRange::hull(metas(&upper))?;
            lower = self.lower_inputs(from, to, &range);
        }
        let inputs = [metas(&upper), metas(&lower)].concat();
        if upper.iter().chain(&lower).any(|table| !self.is_free(table)) {
            return None;
        }
        let tables = inputs.iter().map(|table| table.id).collect();
        let cursor = upper.iter().map(|table| &table.meta.largest).max()?.clone();
        let reservation = Reservation { tables, from, to, range: KeyRange::hull(inputs)? };
        let moves = lower.is_empty() && self.may_move(&upper, &reservation);
        let kind = if moves { CompactionKind::Move } else { CompactionKind::Merge };
        let plan = CompactionPlan { reservation, kind, reason, cursor };
        (!self.input.running.iter().any(|running| running.conflicts_with(&plan.reservation))).then_some(plan)
    }

    /// Returns the tables of level `to` that must be merged with tables of this range from level `from`.
    fn lower_inputs(&self, from: usize, to: usize, range: &KeyRange) -> Vec<TableState<'a>> {
        if from == to { Vec::new() } else { self.input.overlapping(to, range).copied().collect() }
    }

    /// Adds more tables of level `from` to `upper`, if the merge then needs no more tables of level `to` than
    /// those in `lower`.
    fn expand(&self, from: usize, to: usize, upper: &mut Vec<TableState<'a>>, lower: &[TableState<'a>]) {
        let all = upper.iter().chain(lower).map(|table| table.meta);
        let Some(hull) = KeyRange::hull(all) else { return };
        let wider: Vec<_> = self.input.overlapping(from, &hull).copied().collect();
        let Some(range) = KeyRange::hull(wider.iter().map(|table| table.meta)) else { return };
        let bytes: u64 = wider.iter().chain(lower).map(|table| table.meta.bytes).sum();
        let reaches_more = self.input.overlapping(to, &range).count() > lower.len();
        if !reaches_more
            && bytes <= self.options.expand_bytes_max()
            && wider.iter().all(|table| self.is_free(table))
        {
            *upper = wider;
        }
    }

    /// Returns true if the tables can move to the output level without a merge. The caller has checked that
    /// they overlap no table there. A merge is still needed in three cases: they overlap each other; the merge
    /// would drop tombstones; or it would split a table that overlaps too many bytes below the output level.
    fn may_move(&self, tables: &[TableState<'a>], reservation: &Reservation) -> bool {
        if reservation.from == reservation.to {
            return false;
        }
        let mut sorted: Vec<&TableMeta> = tables.iter().map(|table| table.meta).collect();
        sorted.sort_by(|a, b| a.smallest.cmp(&b.smallest));
        let disjoint = sorted.windows(2).all(|pair| matches!(pair, [a, b] if a.largest < b.smallest));
        disjoint && sorted.iter().all(|table| self.may_move_one(table, reservation.to))
    }

    fn may_move_one(&self, table: &TableMeta, to: usize) -> bool {
        let range = KeyRange::of(table);
        let merge_drops_tombstones = table.tombstones > 0 && self.input.is_bottom(to, &range);
        !merge_drops_tombstones && self.grandparent_bytes(to, &range) <= self.options.grandparent_bytes_max()
    }

    /// Returns the bytes of tables that an output in level `to` would overlap in the next level.
    fn grandparent_bytes(&self, to: usize, range: &KeyRange) -> u64 {
        self.input.overlapping(to + 1, range).map(|table| table.meta.bytes).sum()
    }
}

/// Minimum number of tables for a merge within level 0. For fewer tables, the additional writes are not worth
/// it.
const WITHIN_TABLES_MIN: usize = 4;

impl<'a> Picker<'a> {
    /// Picks the oldest tables of level 0, up to the first that is being compacted. A table must not move
    /// down before an older one: reads would find the older versions first.
    fn level0(&self, reason: CompactionReason) -> Option<CompactionPlan> {
        let newest_first = self.input.level(0);
        let oldest_busy = newest_first.iter().rposition(|table| !self.is_free(table));
        let oldest = newest_first.get(oldest_busy.map_or(0, |position| position + 1)..)?;
        self.compaction_of(0, oldest, self.destination(), reason)
    }

    /// Returns the output level for level 0: the base level, or the first non-empty level from level 1 on if that
    /// comes before the base level. Otherwise newer versions would be below older ones.
    fn destination(&self) -> usize {
        let first = (1..self.input.levels.len()).find(|level| !self.input.level(*level).is_empty());
        first.map_or(self.level_targets.base, |first| first.min(self.level_targets.base))
    }

    /// Picks the newest tables of level 0 for a merge into one table that stays in level 0. Used while a
    /// running compaction blocks the way down, so that reads need not search too many tables.
    fn within_level0(&self) -> Option<CompactionPlan> {
        let free: Vec<TableState<'a>> =
            self.input.level(0).iter().take_while(|table| self.is_free(table)).copied().collect();
        let count = self.worth_merging(&free);
        let chosen = free.get(..count).filter(|chosen| chosen.len() >= WITHIN_TABLES_MIN)?;
        let range = KeyRange::hull(chosen.iter().map(|table| table.meta))?;
        let tables = chosen.iter().map(|table| table.meta.id).collect();
        let reservation = Reservation { tables, from: 0, to: 0, range };
        let has_conflict = self.input.running.iter().any(|running| running.conflicts_with(&reservation));
        let (kind, reason) = (CompactionKind::Merge, CompactionReason::Count);
        let plan = CompactionPlan { reservation, kind, reason, cursor: Vec::new() };
        (!has_conflict).then_some(plan)
    }

    /// Returns the number of newest tables to merge. Adds tables as long as each one lowers the cost: the
    /// bytes written for each table that the merge removes.
    fn worth_merging(&self, free: &[TableState<'a>]) -> usize {
        let (mut bytes, mut cost) = (0u64, u64::MAX);
        for (count, table) in free.iter().enumerate() {
            bytes = bytes.saturating_add(table.meta.bytes);
            // A merge of this table and the `count` newer ones removes `count` tables.
            let next_cost = if count == 0 { u64::MAX } else { bytes / count as u64 };
            if next_cost > cost || bytes > self.options.within_level_0_bytes_max() {
                return count;
            }
            cost = next_cost;
        }
        free.len()
    }
}

impl<'a> Picker<'a> {
    /// Picks a table of this level to move down, for which `is_candidate` returns true. Begins after the last
    /// table that moved down, and wraps around at the end, so that all keys get their turn.
    fn deeper(
        &self,
        level: usize,
        reason: CompactionReason,
        is_candidate: impl Fn(&TableState<'a>) -> bool,
    ) -> Option<CompactionPlan> {
        if level >= self.input.last() {
            return None;
        }
        let tables = self.input.level(level);
        let cursor = self.input.cursors.get(level).filter(|cursor| !cursor.is_empty());
        let start = cursor.map_or(0, |cursor| tables.partition_point(|t| t.meta.smallest <= *cursor));
        let in_turn = tables.iter().cycle().skip(start).take(tables.len());
        let mut free = in_turn.filter(|table| self.is_free(table) && is_candidate(table));
        free.find_map(|table| self.compaction_of(level, std::slice::from_ref(table), level + 1, reason))
    }
}

/// Number of small neighbouring tables that are merged into one. So an entry is rewritten only once while its
/// table grows to eight times its length.
const SMALL_TABLES: usize = 8;

/// Returns true if nothing is left to do for a manual compaction.
#[must_use]
pub fn is_satisfied(input: &PickerInput<'_>, options: &PickOptions, wanted: &ManualCompaction) -> bool {
    let picker = Picker::new(input, options);
    let mut tables = input
        .levels
        .iter()
        .enumerate()
        .flat_map(|(level, tables)| tables.iter().map(move |table| (level, table)));
    !tables.any(|(level, table)| picker.has_work_left(wanted, level, table))
}

impl<'a> Picker<'a> {
    /// Picks a table that is past its deadline. The table moves to the next level; at the bottom, a merge drops its
    /// garbage.
    fn past_deadline(&self) -> Option<CompactionPlan> {
        self.first_level(CompactionReason::Due, |_, table| table.due)
    }

    /// Picks a table with tombstones or expired versions to move down, if all of these together hide too many bytes.
    fn deleted(&self) -> Option<CompactionPlan> {
        if self.input.deleted_bytes() <= self.input.deleted_bytes_max(self.options) {
            return None;
        }
        let bottom = self.input.deepest().unwrap_or(self.input.last());
        self.first_level(CompactionReason::Garbage, |level, table| {
            level < bottom && (table.meta.tombstones > 0 || table.expired > 0)
        })
    }

    /// Picks work for a manual compaction.
    fn manual(&self) -> Option<CompactionPlan> {
        let for_one = |wanted: &ManualCompaction| {
            let is_candidate =
                |level: usize, table: &TableState<'a>| self.has_work_left(wanted, level, table);
            self.first_level(CompactionReason::Wanted, is_candidate)
        };
        self.input.wanted.iter().find_map(for_one)
    }

    /// Returns true if a manual compaction still has to move the table down, or to drop its garbage.
    fn has_work_left(&self, wanted: &ManualCompaction, level: usize, table: &TableState<'a>) -> bool {
        let bottom = self.input.deepest().unwrap_or(self.input.last());
        wanted.concerns(table.meta)
            && (level < bottom || (table.garbage() > 0 && self.input.can_drop_garbage(table.meta)))
    }

    /// Picks a table with much garbage that no deeper table overlaps. Such garbage remains if a snapshot was
    /// open during the last merge, and was closed afterwards.
    fn garbage(&self) -> Option<CompactionPlan> {
        let has_much_garbage = |table: &TableState<'a>| {
            let (garbage, entries) = (table.garbage(), table.meta.entries);
            garbage > 0 && garbage.saturating_mul(100) >= entries.saturating_mul(self.options.garbage_percent)
        };
        (1..self.input.levels.len())
            .find_map(|level| self.in_place(level, CompactionReason::Garbage, &has_much_garbage))
    }

    /// Picks small neighbouring tables of a level, which together fill at most half a table. Sequential
    /// writes create them: tables that overlap nothing move down without a merge, so their number would grow
    /// without limit.
    fn small(&self) -> Option<CompactionPlan> {
        (1..self.input.levels.len()).find_map(|level| {
            let runs = self.input.level(level).windows(SMALL_TABLES);
            let mut small = runs.filter(|run| self.would_become_one(level, run));
            small.find_map(|run| self.compaction_of(level, run, level, CompactionReason::Small))
        })
    }

    /// Returns true if a merge of these tables has only one output, and none of them is more than half of it.
    fn would_become_one(&self, level: usize, tables: &[TableState<'a>]) -> bool {
        let bytes = || tables.iter().map(|table| table.meta.bytes);
        let (sum, longest): (u64, u64) = (bytes().sum(), bytes().max().unwrap_or(0));
        let Some(range) = KeyRange::hull(tables.iter().map(|table| table.meta)) else { return false };
        sum <= self.options.table_bytes / 2
            && longest <= sum / 2
            && self.grandparent_bytes(level, &range) <= self.options.grandparent_bytes_max()
    }

    /// Picks a table for which `is_candidate` returns true, and which no deeper table overlaps, if a merge of
    /// this table alone drops garbage.
    fn in_place(
        &self,
        level: usize,
        reason: CompactionReason,
        is_candidate: &dyn Fn(&TableState<'a>) -> bool,
    ) -> Option<CompactionPlan> {
        let drops_garbage = |table: &&TableState<'a>| {
            self.is_free(table)
                && table.garbage() > 0
                && self.input.can_drop_garbage(table.meta)
                && is_candidate(table)
                && self.input.is_bottom(level, &KeyRange::of(table.meta))
        };
        let mut tables = self.input.level(level).iter().filter(drops_garbage);
        tables.find_map(|table| self.compaction_of(level, std::slice::from_ref(table), level, reason))
    }

    /// Picks work for a table for which `is_candidate` returns true, in the first level where no running
    /// compaction prevents it. The table moves down, or a merge at the bottom drops its garbage.
    fn first_level(
        &self,
        reason: CompactionReason,
        is_candidate: impl Fn(usize, &TableState<'a>) -> bool,
    ) -> Option<CompactionPlan> {
        let bottom = self.input.deepest().unwrap_or(self.input.last());
        (0..self.input.levels.len()).find_map(|level| {
            let matches = |table: &TableState<'a>| is_candidate(level, table);
            if !self.input.level(level).iter().any(matches) {
                None
            } else if level == 0 {
                self.level0(reason)
            } else if level < bottom {
                self.in_place(level, reason, &matches).or_else(|| self.deeper(level, reason, matches))
            } else {
                self.in_place(level, reason, &matches)
            }
        })
    }

    /// Picks a table to move down in an idle store, if the tables above the deepest level may hide too much
    /// garbage. Value GC does not see this garbage before a merge has dropped the pointers to it.
    fn idle(&self) -> Option<CompactionPlan> {
        let garbage = || self.shadowed().saturating_add(self.expired());
        if !self.input.idle || garbage() <= self.tolerated() {
            return None;
        }
        let bottom = self.input.deepest().unwrap_or(self.input.last());
        let level = (0..bottom).find(|level| !self.input.level(*level).is_empty())?;
        if level == 0 {
            self.level0(CompactionReason::Idle)
        } else {
            self.deeper(level, CompactionReason::Idle, |_| true)
        }
    }

    /// Returns the approximate bytes that have expired in tables above the deepest level, or in level 0 if no
    /// other level has tables. In the deepest level, expired versions count as garbage of their tables
    /// ([`Self::garbage`]).
    fn expired(&self) -> u64 {
        self.input.upper_tables().map(TableState::expired_bytes).fold(0, u64::saturating_add)
    }

    /// Returns the bytes of garbage that may stay.
    fn tolerated(&self) -> u64 {
        // The largest level has about the size of the live data.
        let live = self.input.weights().into_iter().max().unwrap_or(0);
        live / 100 * self.options.garbage_percent
    }

    /// Returns an approximate upper limit for the bytes of shadowed versions. Each entry above the deepest
    /// level may shadow one older version. If that version is in the deepest level, it has the mean size of
    /// an entry there. Otherwise it has about the same size as the entry that shadows it.
    fn shadowed(&self) -> u64 {
        let mean = self.input.mean_entry();
        let bytes = |table: &TableState<'_>| {
            bytes_with_values(table.meta).max(table.meta.entries.saturating_mul(mean))
        };
        let level0_may_overlap = self.input.level(0).len() > 1;
        let hides = |level: usize, table: &TableState<'_>| {
            (level == 0 && level0_may_overlap) || !self.input.is_bottom(level, &KeyRange::of(table.meta))
        };
        match self.input.deepest() {
            Some(bottom) => (0..bottom)
                .flat_map(|level| self.input.level(level).iter().map(move |table| (level, table)))
                .filter(|(level, table)| hides(*level, table))
                .map(|(_, table)| bytes(table))
                .fold(0, u64::saturating_add),
            // Only level 0 has tables. They may shadow each other, but at least the largest one remains.
            None => {
                let all = self.input.level(0).iter().map(bytes);
                let (sum, largest) =
                    all.fold((0u64, 0), |(sum, largest), b| (sum.saturating_add(b), b.max(largest)));
                sum - largest
            }
        }
    }
}
