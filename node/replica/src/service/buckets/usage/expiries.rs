//! Sizes of the values that expire, by the time at which they stop counting.

use std::collections::BTreeMap;

use kv_vlog::LogTime;

use super::sum::SizeDelta;

/// A value stays in its slot until the time of the slot, which is its expiry, rounded up.
#[derive(Debug, Default)]
pub(super) struct ExpirySlots {
    slots: BTreeMap<LogTime, SizeDelta>,
    /// The times of the slots are multiples of `1 << rounded_bits`.
    rounded_bits: u32,
}

impl ExpirySlots {
    pub(super) fn next(&self) -> Option<LogTime> {
        self.slots.keys().next().copied()
    }

    /// Adds delta, which are negative for a value that is removed before its expiry.
    pub(super) fn add(&mut self, expires: LogTime, delta: SizeDelta) {
        let time = expires.checked_next_multiple_of(1 << self.rounded_bits).unwrap_or(LogTime::MAX);
        let slot = self.slots.entry(time).or_default();
        *slot = slot.plus(delta);
        if *slot == SizeDelta::default() {
            self.slots.remove(&time);
        }
    }

    /// Removes the slots up to `now`, and returns their sum.
    pub(super) fn take_until(&mut self, now: LogTime) -> SizeDelta {
        let mut expired = SizeDelta::default();
        while let Some(first) = self.slots.first_entry().filter(|first| *first.key() <= now) {
            expired = expired.plus(first.remove());
        }
        if self.slots.is_empty() {
            self.rounded_bits = 0;
        }
        expired
    }

    /// Merges neighbours until at most `slots_max` are left, or 3.
    pub(super) fn limit(&mut self, slots_max: usize) {
        while self.slots.len() > slots_max && self.rounded_bits < LogTime::BITS - 1 {
            self.rounded_bits += 1;
            for (time, delta) in std::mem::take(&mut self.slots) {
                self.add(time, delta);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a value that stops counting early, or that a removal misses after its slot was merged.
    #[test]
    fn merged_slots_expire_late_and_lose_nothing() {
        let mut slots = ExpirySlots::default();
        let value = SizeDelta::of_object;
        (1..=100).for_each(|time| slots.add(time, value(time.into())));
        slots.limit(13);
        slots.add(9, value(9).negated());
        assert_eq!(slots.next(), Some(8));
        let expired = [7, 8, 15, 16, 104].map(|now| slots.take_until(now).size().value_bytes);
        assert_eq!(expired, [0, 36, 0, 100 - 9, 5050 - 136]);
        slots.add(201, value(1));
        assert_eq!(slots.next(), Some(201));
    }
}
