//! Lets the cursors of a table pass over damaged blocks. Only for tools: a scan then returns older versions in place of the
//! lost ones, so its caller must show the [`KeyLoss`]es.

use std::ops::RangeBounds as _;
use std::sync::Arc;

use parking_lot::Mutex;

use super::index::BlockLocation;
use super::reader::TableReader;
use crate::error::TableError;
use crate::key::Seq;
use crate::range::ScanRange;

/// Maximum number of intervals. Further losses widen the last one.
const LOSSES_MAX: usize = 10_000;

/// Interval of keys that may be missing or outdated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyLoss {
    /// The stored keys.
    pub keys: ScanRange,
    /// Upper bound for the sequence numbers of the lost versions.
    pub newest: Seq,
    /// The first damage.
    pub why: String,
}

/// All losses that are known so far.
#[derive(Debug, Default)]
pub struct KeyLosses(Mutex<Vec<KeyLoss>>);

impl KeyLosses {
    /// Adds a loss. Neighbouring blocks of a table become one interval.
    pub fn add(&self, keys: ScanRange, newest: Seq, why: &dyn std::fmt::Display) {
        let mut losses = self.0.lock();
        let continues = |known: &KeyLoss| {
            known.newest == newest && (known.keys.contains(&keys.from) || keys.contains(&known.keys.from))
        };
        let last_if_full = (losses.len() == LOSSES_MAX).then_some(LOSSES_MAX - 1);
        let position = losses.iter().position(continues).or(last_if_full);
        let Some(known) = position.and_then(|position| losses.get_mut(position)) else {
            return losses.push(KeyLoss { keys, newest, why: why.to_string() });
        };
        known.keys.from = keys.from.min(known.keys.from.clone());
        known.keys.to = keys.to.zip(known.keys.to.take()).map(|(new, old)| new.max(old));
        known.newest = known.newest.max(newest);
    }

    pub fn all(&self) -> Vec<KeyLoss> {
        self.0.lock().clone()
    }
}

impl TableReader {
    /// Makes all cursors pass over damaged blocks from now on, and add them to `losses`. A lookup of a key still fails there.
    pub fn skip_damage(&self, losses: &Arc<KeyLosses>) {
        self.skipped.get_or_init(|| losses.clone());
    }

    pub(super) fn skips_damage(&self) -> bool {
        self.skipped.get().is_some()
    }

    /// Records a block that cannot be read. Returns `error` unless cursors pass over it.
    #[cold]
    pub(super) fn skip_block(&self, place: &BlockLocation, error: TableError) -> Result<(), TableError> {
        let Some(losses) = self.skipped.get().filter(|_| error.is_damage()) else { return Err(error) };
        let table = self.properties();
        let first = self.separator_before(place).map_or(&*table.smallest, |(key, _)| key);
        let last = place.partition.index.separator(place.block).map_or(&*table.largest, |(key, _)| key);
        losses.add(ScanRange::through(first, last.min(&table.largest)), table.seq_max, &error);
        Ok(())
    }
}
