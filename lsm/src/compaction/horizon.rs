//! Decides which versions of a key a flush or a merge keeps.

use std::sync::Arc;

use kv_manifest::{KeySpaces, TableMeta};
use kv_vlog::LogTime;

use crate::key::{InternalValue, ReadPoint, Seq};
use crate::key_space;
use crate::range::ScanRange;

/// All read points that are in use, or may be used later. A merge must not change the result of any read at
/// them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Horizon {
    /// Open snapshots and the oldest readable past revision, in ascending order. None has a log time after
    /// `now`.
    read_points: Vec<ReadPoint>,
    /// Earliest log time that a future read of the newest state may have.
    now: LogTime,
    /// Sequence number of the oldest readable past revision. Each later one can be read, too. `Seq::MAX` if
    /// there is none.
    history: Seq,
    /// No read needs the keys of the key spaces that are dropped here.
    key_spaces: Option<Arc<KeySpaces>>,
    /// Keys with fewer past revisions, in ascending order, and their horizon.
    exception: Option<(Arc<[ScanRange]>, Arc<Self>)>,
}

impl Default for Horizon {
    fn default() -> Self {
        Self::new(Vec::new(), 0, None)
    }
}

impl Horizon {
    /// Creates a horizon.
    /// - `read_points`: the open snapshots, in any order.
    /// - `now`: the latest log time that is durable. Log time is at least `now` even after a crash, so no future
    ///   read of the newest state has an earlier time.
    /// - `history`: the oldest past revision that can be read, if any.
    #[must_use]
    pub fn new(mut read_points: Vec<ReadPoint>, now: LogTime, history: Option<ReadPoint>) -> Self {
        read_points.extend(history);
        // After a crash, log time may go back to `now`. So a later read of the newest state may have an earlier
        // time than a snapshot that is open now. With this limit, the first read point that sees a version has the
        // earliest time of all reads that see it: `earliest_read_time` relies on that.
        read_points.iter_mut().for_each(|read_point| read_point.time = read_point.time.min(now));
        read_points.sort_unstable();
        let history = history.map_or(Seq::MAX, |oldest| oldest.seq);
        Self { read_points, now, history, key_spaces: None, exception: None }
    }

    /// Returns a horizon at which the dropped key spaces of `key_spaces` are not read.
    pub(crate) fn without_dropped(self, key_spaces: Option<Arc<KeySpaces>>) -> Self {
        Self { key_spaces, ..self }
    }

    /// Returns a horizon in which the keys of these ascending ranges have another one.
    pub(crate) fn except_in(self, ranges: Arc<[ScanRange]>, other: Self) -> Self {
        Self { exception: Some((ranges, Arc::new(other))), ..self }
    }

    fn of_key(&self, key: &[u8]) -> &Self {
        match &self.exception {
            Some((ranges, other)) if ScanRange::with_key(ranges, key).is_some() => other,
            _ => self,
        }
    }

    fn is_dropped(&self, key: &[u8]) -> bool {
        self.key_spaces.as_ref().is_some_and(|spaces| key_space::is_dropped(spaces, key))
    }

    /// Returns true if all keys of the table belong to one dropped key space.
    pub(super) fn is_table_dropped(&self, table: &TableMeta) -> bool {
        self.is_dropped(&table.smallest)
            && key_space::number_in(&table.smallest) == key_space::number_in(&table.largest)
    }

    /// Returns the sequence number of the oldest read point; `None` if all reads use the newest state.
    #[must_use]
    pub fn oldest(&self) -> Option<Seq> {
        self.read_points.first().map(|read_point| read_point.seq)
    }

    /// Returns the log time of the oldest readable state.
    #[must_use]
    pub fn time(&self) -> LogTime {
        self.read_points.first().map_or(self.now, |read_point| read_point.time)
    }

    /// Returns the number of read points that are too old to see the version with this sequence number. All later
    /// read points can see it, unless a newer version of the key hides it.
    fn read_points_before(&self, seq: Seq) -> usize {
        self.read_points.partition_point(|read_point| read_point.seq < seq)
    }

    /// Returns true if the past revision directly before this version can be read. Then the next older version
    /// of the key is needed, even if no snapshot lies between the two versions.
    fn is_previous_revision_readable(&self, seq: Seq) -> bool {
        seq > self.history
    }

    /// Returns the earliest log time of the reads that can see the version. Returns `None` if the version is newer
    /// than the oldest readable past revision: then some of these reads are from before it expired.
    /// `points_before` is the result of [`Horizon::read_points_before`].
    fn earliest_read_time(&self, seq: Seq, points_before: usize) -> Option<LogTime> {
        if self.is_previous_revision_readable(seq) {
            return None;
        }
        Some(self.read_points.get(points_before).map_or(self.now, |read_point| read_point.time))
    }
}

/// Decision on one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionDecision {
    /// The version stays: a reader may see it, or it hides an older version.
    Keep,
    /// The version is dropped: all readers that could see it see a newer one.
    Shadowed,
    /// The version is dropped: it equals the previous one. After a replay of the log, a version may be
    /// flushed twice.
    Duplicate,
    /// The version is dropped: it is a tombstone or has expired, and hides no older version.
    Spent,
    /// The version is replaced by a tombstone: it has expired for all readers that see it, but may hide an
    /// older version.
    Expired,
}

/// Decides version by version which ones survive. Their order is the internal order: by key, and for each key
/// from the newest version to the oldest.
///
/// Invariant: the merge does not change the result of any read at a read point of the horizon, or at one that
/// is newer than all merged versions.
#[derive(Debug)]
pub struct VersionFilter<F> {
    horizon: Horizon,
    bottommost: F,
    /// Key of the previous version.
    key: Vec<u8>,
    /// Previous version: its sequence number, and the number of read points that are too old to see it.
    last: Option<(Seq, usize)>,
}

impl<F: Fn(&[u8]) -> bool> VersionFilter<F> {
    /// Creates a filter. `bottommost` returns true for a key if no older version of it exists outside the
    /// merged tables.
    #[must_use]
    pub fn new(horizon: Horizon, bottommost: F) -> Self {
        Self { horizon, bottommost, key: Vec::new(), last: None }
    }

    /// Returns the value to write: the version's own value, or a tombstone. Returns `None` if the version is
    /// dropped. See [`VersionFilter::decide`].
    pub fn keep<'a>(&mut self, key: &[u8], seq: Seq, value: &'a InternalValue) -> Option<&'a InternalValue> {
        let older_may_be_in_gap = false;
        self.keep_beside_gap(key, seq, value, older_may_be_in_gap)
    }

    /// Does the same as [`VersionFilter::keep`], but if older versions of the key may be in a gap, a tombstone
    /// stays.
    pub(super) fn keep_beside_gap<'a>(
        &mut self,
        key: &[u8],
        seq: Seq,
        value: &'a InternalValue,
        older_may_be_in_gap: bool,
    ) -> Option<&'a InternalValue> {
        if self.horizon.is_dropped(key) {
            return None;
        }
        match self.decide(key, seq, value) {
            VersionDecision::Keep => Some(value),
            VersionDecision::Expired => Some(&InternalValue::Tombstone),
            VersionDecision::Spent if older_may_be_in_gap => Some(&InternalValue::Tombstone),
            VersionDecision::Shadowed | VersionDecision::Duplicate | VersionDecision::Spent => None,
        }
    }

    /// Decides on a version. Call this once for each version, in internal order.
    ///
    /// # Panics
    /// The versions are not in order: a bug of the caller.
    pub fn decide(&mut self, key: &[u8], seq: Seq, value: &InternalValue) -> VersionDecision {
        let horizon = self.horizon.of_key(key);
        // The first `points_before` read points are too old to see the version. The others see it, unless a newer
        // version of the key hides it.
        let points_before = horizon.read_points_before(seq);
        let newer_version = if self.key == key { self.last } else { None };
        assert!(newer_version.is_some() || self.last.is_none() || *self.key < *key, "keys out of order");
        if newer_version.is_none() {
            self.key.clear();
            self.key.extend_from_slice(key);
        }
        self.last = Some((seq, points_before));
        match newer_version {
            Some((newer, _)) if newer == seq => return VersionDecision::Duplicate,
            Some((newer, newer_points_before)) => {
                assert!(newer > seq, "versions of a key out of order");
                // A read point between the two versions sees this one.
                let seen_between = newer_points_before != points_before;
                if !seen_between && !horizon.is_previous_revision_readable(newer) {
                    return VersionDecision::Shadowed;
                }
            }
            None => {}
        }
        let has_expired =
            horizon.earliest_read_time(seq, points_before).is_some_and(|time| value.expires().is_past(time));
        // True if this version hides all older ones at every read point.
        let hides_all = points_before == 0 && !horizon.is_previous_revision_readable(seq);
        if (has_expired || *value == InternalValue::Tombstone) && hides_all && (self.bottommost)(key) {
            return VersionDecision::Spent;
        }
        if has_expired { VersionDecision::Expired } else { VersionDecision::Keep }
    }
}
