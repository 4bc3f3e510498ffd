//! The two figures that a quota limits.

use std::iter::Sum;
use std::ops::{Add, AddAssign, Sub};

/// Length of keys and attributes that a bucket may have beyond its quota, so that a small quota admits ordinary names.
const KEY_BYTES_EXTRA: u64 = 1 << 20;

/// Lengths in a bucket or in a write. The arithmetic saturates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::service::buckets) struct QuotaBytes {
    /// Objects, old versions and the parts of uploads.
    pub values: u64,
    /// Keys and attributes of objects, old versions and delete markers.
    pub keys: u64,
}

impl QuotaBytes {
    /// Returns the limits for a quota.
    pub(in crate::service::buckets) fn allowed_by(quota_bytes: u64) -> Self {
        Self { values: quota_bytes, keys: quota_bytes.saturating_add(KEY_BYTES_EXTRA) }
    }

    pub(in crate::service::buckets) fn has_values_for(self, added: Self, max: Self) -> bool {
        added.values == 0 || (self + added).values <= max.values
    }

    /// Returns true if each figure that grows stays within its limit.
    pub(super) fn has_space_for(self, added: Self, max: Self) -> bool {
        self.has_values_for(added, max) && (added.keys == 0 || (self + added).keys <= max.keys)
    }

    pub(super) fn larger(self, other: Self) -> Self {
        Self { values: self.values.max(other.values), keys: self.keys.max(other.keys) }
    }
}

impl Add for QuotaBytes {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { values: self.values.saturating_add(other.values), keys: self.keys.saturating_add(other.keys) }
    }
}

impl AddAssign for QuotaBytes {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Sub for QuotaBytes {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self { values: self.values.saturating_sub(other.values), keys: self.keys.saturating_sub(other.keys) }
    }
}

impl Sum for QuotaBytes {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Self::add)
    }
}
