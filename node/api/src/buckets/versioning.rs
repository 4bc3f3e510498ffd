//! Versioning and object lock of a bucket. Neither can be turned off while the bucket exists.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::DAY_SECONDS;
use crate::KvError;
use crate::cause::texts;
use crate::versions::LockMode;

/// Longest default retention.
const YEARS_MAX: u32 = 100;

/// Settings of a bucket that keeps versions, or has kept them.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versioning {
    /// True while each write replaces the null version of its key.
    pub is_suspended: bool,
    /// Time of the last change of `is_suspended`, or of the first setting, in seconds since 1970.
    pub since: u64,
    /// True if versions can be locked.
    pub has_locks: bool,
    /// Retention of each new version that has none of its own.
    pub default_retention: Option<DefaultRetention>,
    /// True while the bucket refuses writes, because it is being deleted.
    pub is_closed: bool,
}

/// Retention that counts from the write of a version.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefaultRetention {
    /// Its strictness.
    pub mode: LockMode,
    /// Its length.
    pub period: RetentionPeriod,
}

/// Length of a retention, in the unit in which it was set.
///
/// This is also a stored form: its variants and their order are fixed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionPeriod {
    /// Number of days.
    Days(u32),
    /// Number of years, counted with the maximum number of leap days.
    Years(u32),
}

impl RetentionPeriod {
    /// Returns the length in seconds.
    #[must_use]
    pub fn seconds(self) -> u64 {
        match self {
            Self::Days(days) => u64::from(days) * DAY_SECONDS,
            Self::Years(years) => (u64::from(years) * 365 + u64::from(years.div_ceil(4))) * DAY_SECONDS,
        }
    }

    /// Checks the limits of the length.
    ///
    /// # Errors
    /// The rule that it breaks.
    pub fn check(self) -> Result<(), String> {
        if !(1..=Self::Years(YEARS_MAX).seconds()).contains(&self.seconds()) {
            return Err(format!("a default retention lasts from 1 day to {YEARS_MAX} years"));
        }
        Ok(())
    }
}

impl fmt::Display for DefaultRetention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = self.mode.name().to_lowercase();
        match self.period {
            RetentionPeriod::Days(days) => write!(f, "{mode} for {days} days"),
            RetentionPeriod::Years(years) => write!(f, "{mode} for {years} years"),
        }
    }
}

impl Versioning {
    /// Returns the settings after versioning is enabled or suspended.
    pub(super) fn switched(before: Option<Self>, is_suspended: bool, now: u64) -> Result<Self, KvError> {
        match before {
            Some(same) if same.is_suspended == is_suspended => Ok(same),
            Some(Self { has_locks: true, .. }) => {
                Err(texts::bucket_state("with object lock, versioning cannot be suspended"))
            }
            _ => Ok(Self { is_suspended, since: now, ..before.unwrap_or_default() }),
        }
    }

    /// Returns the settings with object lock.
    pub(super) fn locked(
        before: Option<Self>,
        default_retention: Option<DefaultRetention>,
    ) -> Result<Self, KvError> {
        if let Some(retention) = default_retention {
            retention.period.check().map_err(KvError::invalid)?;
        }
        match before {
            Some(enabled) if !enabled.is_suspended => {
                Ok(Self { has_locks: true, default_retention, ..enabled })
            }
            _ => Err(texts::bucket_state("object lock needs versioning, so enable that first")),
        }
    }
}
