//! Damage of tables, as a repair sees it: what is lost, what is intact, and what another replica has.

use std::sync::Arc;

use kv_vfs::Latch;
use kv_vlog::{LogTime, Position as LogPosition};

use super::input::{KeyRange, RangeSet};
use super::restored::RestoredVersions;
use crate::cursor::{Cursor, Gap, Position};
use crate::extras::VersionExtras;
use crate::key::{InternalValue, Seq, compare};
use crate::store::view::{Table, TreeView};
use crate::table::{Filter, GapCursor, TableError};

/// A damaged table, and the ranges of keys of which it has lost versions.
#[derive(Clone, Debug)]
pub struct TableDamage {
    pub(super) table: Arc<Table>,
    /// Start of each gap, and the gap.
    pub(super) gaps: Vec<(Position, Gap)>,
}

/// The repair of one table.
#[derive(Debug)]
pub struct TableRepair {
    pub(super) damage: TableDamage,
    pub(super) restored: RestoredVersions,
    /// Keys that were written later, but of which an open snapshot may see a lost version. Other replicas no longer have
    /// it, so a gap remains there.
    pub(super) still_lost: Vec<Vec<u8>>,
    /// Entry that must be flushed before the table is written anew; `None` if the table has lost no version.
    pub(super) after_flush_of: Option<LogPosition>,
}

/// A repair that waits for a compaction worker, or runs. Its caller waits until this is dropped.
#[derive(Debug)]
pub(crate) struct RequestedRepair {
    pub repair: TableRepair,
    pub latch: Arc<Latch>,
}

impl Drop for RequestedRepair {
    fn drop(&mut self) {
        self.latch.open();
    }
}

impl TableDamage {
    /// Returns the number of the table.
    #[must_use]
    pub fn table(&self) -> u64 {
        self.table.meta.id
    }

    /// Returns the ranges of keys of which versions are lost. Empty if only the index or another section is damaged.
    #[must_use]
    pub fn key_ranges(&self) -> Vec<KeyRange> {
        let KeyRange { smallest, largest } = KeyRange::of(&self.table.meta);
        let within_table = |((from, _), gap): &(Position, Gap)| KeyRange {
            smallest: from.max(&smallest).clone(),
            largest: (&gap.until.0).min(&largest).clone(),
        };
        let ranges: RangeSet = self.gaps.iter().map(within_table).collect();
        ranges.into_ranges()
    }

    /// Returns true if the table may have lost a version of the key.
    pub(super) fn may_hold(&self, key: &[u8]) -> bool {
        let covers = |((from, _), gap): &(Position, Gap)| &**from <= key && key <= &*gap.until.0;
        self.gaps.iter().any(|gap| covers(gap) && gap.1.may_hold(key))
    }

    /// Returns true if a lost version may expire after `time`, and not after `now`; or a version in `view` that a lost one
    /// may hide. A repair restores no expired version, and writes no tombstone above one.
    pub(super) fn may_expire_between(&self, view: &TreeView, time: LogTime, now: LogTime) -> bool {
        let may_expire = |table: &Arc<Table>| {
            let properties = table.reader.properties();
            // A table that was written with gaps never had the expiries of their versions.
            properties.gaps > 0 || properties.expiries.between(time, now)
        };
        time < now && (may_expire(&self.table) || self.neighbours(view).any(may_expire))
    }

    /// Returns the other tables of `view` that may have versions of the same keys.
    pub(super) fn neighbours<'a>(&'a self, view: &'a TreeView) -> impl Iterator<Item = &'a Arc<Table>> {
        let keys = KeyRange::of(&self.table.meta);
        view.tables
            .iter()
            .filter(move |table| table.meta.id != self.table() && keys.overlaps_table(&table.meta))
    }

    /// Finds the gaps of a table. Reads all of it.
    pub(crate) fn of(table: &Arc<Table>) -> Result<Self, TableError> {
        let mut cursor = GapCursor::new(table.reader.clone());
        let mut gaps = Vec::new();
        cursor.seek_first()?;
        while cursor.valid() {
            if let Some(gap) = cursor.gap() {
                gaps.push(((cursor.key().to_vec(), cursor.seq()), gap.clone()));
            }
            cursor.next()?;
        }
        Ok(Self { table: table.clone(), gaps })
    }
}

impl TableRepair {
    pub(super) fn table(&self) -> &Arc<Table> {
        &self.damage.table
    }

    /// Returns the inputs of the compaction: the intact versions of the table, and the lost ones.
    pub(super) fn sources(&self) -> Vec<Box<dyn Cursor + Send>> {
        let table = GapCursor::new(self.damage.table.reader.clone());
        let intact =
            WithoutGaps { cursor: table, known: self.damage.gaps.clone(), table: self.damage.table.clone() };
        let (oldest, newest) = (self.damage.table.meta.seq_min, self.damage.table.meta.seq_max);
        // A stored gap begins directly after the version before it. The filter keeps the keys in between readable.
        let gap = |key: &Vec<u8>| Gap { until: (key.clone(), 0), oldest, newest, keys: Filter::of_key(key) };
        let still_lost = KeyGaps { gaps: self.still_lost.iter().map(gap).collect(), next: 0 };
        // The gaps come first, as the source with the newest versions. Otherwise a snapshot would find an older intact
        // version of their keys.
        vec![Box::new(still_lost), Box::new(intact), Box::new(self.restored.cursor())]
    }
}

/// Cursor over the intact versions of a damaged table. Fails if it meets damage that the repair does not know.
#[derive(Debug)]
struct WithoutGaps {
    cursor: GapCursor,
    /// Start of each known gap, and the gap.
    known: Vec<(Position, Gap)>,
    table: Arc<Table>,
}

impl WithoutGaps {
    fn skip_gaps(&mut self) -> Result<(), TableError> {
        while let Some(Gap { until, .. }) = self.cursor.gap() {
            let start = (self.cursor.key(), self.cursor.seq());
            let is_known =
                |((key, seq), gap): &(Position, Gap)| (&**key, *seq) == start && gap.until == *until;
            if !self.known.iter().any(is_known) {
                let why = "more versions were lost since the repair began";
                return Err(TableError::corruption(self.table.reader.path(), 0, why));
            }
            self.cursor.next()?;
        }
        Ok(())
    }
}

impl Cursor for WithoutGaps {
    fn seek_first(&mut self) -> Result<(), TableError> {
        self.cursor.seek_first()?;
        self.skip_gaps()
    }

    fn seek(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        self.cursor.seek(key, seq)?;
        self.skip_gaps()
    }

    fn next(&mut self) -> Result<(), TableError> {
        self.cursor.next()?;
        self.skip_gaps()
    }

    fn valid(&self) -> bool {
        self.cursor.valid()
    }

    fn key(&self) -> &[u8] {
        self.cursor.key()
    }

    fn seq(&self) -> Seq {
        self.cursor.seq()
    }

    fn slot(&self) -> InternalValue {
        self.cursor.slot()
    }

    fn extras(&self) -> &VersionExtras {
        self.cursor.extras()
    }
}

/// Cursor over gaps, each of which covers all versions of one key.
#[derive(Debug)]
struct KeyGaps {
    /// In the order of their keys.
    gaps: Vec<Gap>,
    next: usize,
}

impl Cursor for KeyGaps {
    fn seek_first(&mut self) -> Result<(), TableError> {
        self.next = 0;
        Ok(())
    }

    fn seek(&mut self, key: &[u8], seq: Seq) -> Result<(), TableError> {
        let is_before = |gap: &Gap| compare((&gap.until.0, gap.newest), (key, seq)).is_lt();
        self.next = self.gaps.partition_point(is_before);
        Ok(())
    }

    fn next(&mut self) -> Result<(), TableError> {
        self.next += 1;
        Ok(())
    }

    fn valid(&self) -> bool {
        self.next < self.gaps.len()
    }

    fn key(&self) -> &[u8] {
        self.gap().map_or(&[], |gap| &gap.until.0)
    }

    fn seq(&self) -> Seq {
        self.gap().map_or(0, |gap| gap.newest)
    }

    fn slot(&self) -> InternalValue {
        InternalValue::Tombstone
    }

    fn gap(&self) -> Option<&Gap> {
        self.gaps.get(self.next)
    }
}
