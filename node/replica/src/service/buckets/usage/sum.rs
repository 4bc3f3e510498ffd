//! The sum of one bucket in one store. It reads tables only, in steps of bounded length.
//!
//! Invariant: once all taken changes are applied, `total` is the sum of the `counted` keys in the state that the journal
//! has last returned. A step either applies changes, or moves one page of keys into or out of `counted`. So the first
//! count and the move of a range are the same thing, and neither begins again because of a write.

use std::sync::Arc;

use bytes::Bytes;
use kv_api::buckets::BucketSize;
use kv_api::ranges::{KeySpan, SpanSet};
use kv_lsm::journal::{ChangedKeys, KeyJournal, KeysState};
use kv_lsm::keeping::VersionStamp;
use kv_lsm::{ScanItem, ScanRange, ScanStep, Store, StoreError};
use kv_vlog::{KEPT_PREFIX, LogTime};

use super::expiries::ExpirySlots;
use crate::ranges::kept_span;

/// Maximum number of changed keys that one step looks up.
const STEP_LOOKUPS: usize = 1_024;
/// Maximum number of stored versions that one step counts.
const STEP_VERSIONS: u64 = 8_192;

/// The fields of a [`BucketSize`] and the length of keys and attributes, or a difference of two such sums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SizeDelta {
    keys: i64,
    value_bytes: i64,
    old_versions: i64,
    old_bytes: i64,
    key_bytes: i64,
}

impl SizeDelta {
    pub(super) fn of_object(bytes: i64) -> Self {
        Self { keys: 1, value_bytes: bytes, ..Self::default() }
    }

    fn of(item: &ScanItem) -> Self {
        let bytes = item.slot.value_bytes().cast_signed();
        let of_value = match item.key.starts_with(KEPT_PREFIX) {
            false => Self::of_object(bytes),
            true if VersionStamp::of(item).is_marker => Self::default(),
            true => Self { old_versions: 1, old_bytes: bytes, ..Self::default() },
        };
        Self { key_bytes: (item.key.len() + item.attributes().len()) as i64, ..of_value }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        self.combined(other, i64::wrapping_add)
    }

    pub(super) fn negated(self) -> Self {
        Self::default().combined(self, i64::wrapping_sub)
    }

    fn combined(self, other: Self, combine: fn(i64, i64) -> i64) -> Self {
        Self {
            keys: combine(self.keys, other.keys),
            value_bytes: combine(self.value_bytes, other.value_bytes),
            old_versions: combine(self.old_versions, other.old_versions),
            old_bytes: combine(self.old_bytes, other.old_bytes),
            key_bytes: combine(self.key_bytes, other.key_bytes),
        }
    }

    pub(super) fn size(self) -> BucketSize {
        let mut size = BucketSize::default();
        size.keys = at_least_zero(self.keys);
        size.value_bytes = at_least_zero(self.value_bytes);
        size.old_versions = at_least_zero(self.old_versions);
        size.old_bytes = at_least_zero(self.old_bytes);
        size
    }
}

fn at_least_zero(sum: i64) -> u64 {
    sum.try_into().unwrap_or(0)
}

/// Contribution of one value to a sum, and its expiry.
type Term = (SizeDelta, Option<LogTime>);

fn term_of(item: &ScanItem, is_added: bool) -> Term {
    let delta = SizeDelta::of(item);
    (if is_added { delta } else { delta.negated() }, item.slot.expires().time())
}

/// Changes that were taken from the journal, and are not all applied yet.
#[derive(Debug)]
struct TakenChanges {
    keys: std::vec::IntoIter<Bytes>,
    before: KeysState,
    after: KeysState,
}

#[derive(Debug)]
pub(super) struct BucketSum {
    journal: Arc<KeyJournal>,
    /// Stored keys, the hidden ones of old versions included.
    counted: SpanSet,
    total: SizeDelta,
    expiries: ExpirySlots,
    taken: Option<TakenChanges>,
}

/// State of a sum after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SumProgress {
    /// Some of the taken changes are still to be applied.
    Applying,
    /// Some keys are still to be counted.
    Counting,
    /// The sum is right for the time at which changes were last taken.
    Whole,
}

impl BucketSum {
    pub(super) fn new(store: &Arc<Store>, prefix: Bytes) -> Self {
        Self {
            journal: Arc::new(KeyJournal::open(store, prefix)),
            counted: SpanSet::default(),
            total: SizeDelta::default(),
            expiries: ExpirySlots::default(),
            taken: None,
        }
    }

    pub(super) fn journal(&self) -> &Arc<KeyJournal> {
        &self.journal
    }

    pub(super) fn size(&self) -> BucketSize {
        self.total.size()
    }

    /// Returns the length of the keys and attributes of objects, old versions and delete markers.
    pub(super) fn key_bytes(&self) -> u64 {
        at_least_zero(self.total.key_bytes)
    }

    pub(super) fn next_expiry(&self) -> Option<LogTime> {
        self.expiries.next()
    }

    /// Returns true if the next step begins with the changes up to then.
    pub(super) fn is_between_changes(&self) -> bool {
        self.taken.is_none()
    }

    /// Brings the sum nearer to that of the objects in `share`.
    ///
    /// # Errors
    /// Damage or a failed read. If a changed key cannot be read, the count begins again.
    pub(super) fn step(&mut self, share: &SpanSet, slots_max: usize) -> Result<SumProgress, StoreError> {
        self.expiries.limit(slots_max);
        let state = match self.taken.take().map_or_else(|| self.take_changes(), Ok) {
            Err(state) => state,
            Ok(mut taken) => {
                self.apply_some(&mut taken).inspect_err(|_| self.forget())?;
                if taken.keys.len() > 0 {
                    self.taken = Some(taken);
                    return Ok(SumProgress::Applying);
                }
                taken.after
            }
        };
        self.expire(state.time());
        let wanted = share.spans().iter().flat_map(|span| [span.clone(), kept_span(span)]).collect();
        self.count_some(&state, &wanted)
    }

    /// Returns only the newest state if there are no changes to apply.
    fn take_changes(&mut self) -> Result<TakenChanges, KeysState> {
        let (changed, after) = self.journal.take();
        match changed {
            ChangedKeys::Listed(mut keys, before) => {
                keys.retain(|key| self.counted.contains(key));
                return Ok(TakenChanges { keys: keys.into_iter(), before, after });
            }
            ChangedKeys::Unknown => self.forget(),
            ChangedKeys::None => {}
        }
        Err(after)
    }

    /// A value that has expired in either state is not found there. It stays in its slot, or never enters one.
    fn apply_some(&mut self, taken: &mut TakenChanges) -> Result<(), StoreError> {
        for key in taken.keys.by_ref().take(STEP_LOOKUPS) {
            for (state, is_added) in [(&taken.before, false), (&taken.after, true)] {
                if let Some(item) = state.find(&key)? {
                    self.add(term_of(&item, is_added));
                }
            }
        }
        Ok(())
    }

    fn count_some(&mut self, state: &KeysState, wanted: &SpanSet) -> Result<SumProgress, StoreError> {
        let mut versions_left = STEP_VERSIONS;
        loop {
            let first = |keys: SpanSet, is_added| Some((keys.spans().first()?.clone(), is_added));
            let next = first(self.counted.without(wanted), false)
                .or_else(|| first(wanted.without(&self.counted), true));
            let Some((mut page, is_added)) = next else { return Ok(SumProgress::Whole) };
            if versions_left == 0 {
                return Ok(SumProgress::Counting);
            }
            // A failed read must leave the sum as it is.
            let terms = read_page(state, &mut page, is_added, &mut versions_left)?;
            terms.into_iter().for_each(|term| self.add(term));
            let page = page.into();
            self.counted = if is_added { self.counted.with(&page) } else { self.counted.without(&page) };
        }
    }

    fn add(&mut self, (delta, expires): Term) {
        self.total = self.total.plus(delta);
        if let Some(time) = expires {
            self.expiries.add(time, delta);
        }
    }

    fn expire(&mut self, now: LogTime) {
        self.total = self.total.plus(self.expiries.take_until(now).negated());
    }

    fn forget(&mut self) {
        (self.counted, self.total, self.expiries) = Default::default();
    }
}

/// Reads the first keys of `page`, and cuts it after them.
fn read_page(
    state: &KeysState,
    page: &mut KeySpan,
    is_added: bool,
    versions_left: &mut u64,
) -> Result<Vec<Term>, StoreError> {
    let mut scan = state.scan(ScanRange { from: page.from.clone(), to: page.to.clone() })?;
    let mut terms = Vec::new();
    loop {
        match scan.next_within(versions_left)? {
            ScanStep::Item(item) => terms.push(term_of(&item, is_added)),
            ScanStep::Paused(next) => {
                page.to = Some(next);
                return Ok(terms);
            }
            ScanStep::End => return Ok(terms),
        }
    }
}
