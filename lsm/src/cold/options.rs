//! Settings of cold files.

use std::sync::Arc;
use std::time::Duration;

use kv_disks::DiskSet;
use kv_vfs::Objects;

/// One day.
pub(super) const DAY: Duration = Duration::from_secs(24 * 3600);

/// Settings of cold files. Without `objects`, no file moves, and nothing about cold files is written.
///
/// With `objects`, read values inside [`waiting`](super::waiting): elsewhere, reads of cold values fail.
#[derive(Clone, Debug)]
pub struct ColdOptions {
    /// The object store. Default: none; values in cold files then cannot be read.
    pub objects: Option<Arc<dyn Objects>>,
    /// Number of the folder that has the objects of this directory. Each directory, and each copy of it, needs its own.
    /// If stubs name another home, opening the store copies their objects.
    pub home: u64,
    /// Random number from which the names of objects and claims are derived. Use a new one for each start.
    pub seed: u64,
    /// Files move while the disk is fuller than this, in percent, or nearly full. 0: always. Default 70.
    pub disk_percent: u64,
    /// Minimum age of a file; at most an hour if the disk is nearly full. Default 7 days.
    pub age_min: Duration,
    /// A file moves only if half of its live bytes are in values of at least this length, or if this is their mean
    /// length. Default 16 KiB.
    pub value_bytes_min: u64,
    /// Disk space for cold values that were read, in bytes. Default 0: `max(disk / 10, 2 × part_bytes)`.
    pub cache_bytes: u64,
    /// Maximum bytes that automatic moves upload per second; 0: no limit. They use a quarter of it at `disk_percent`,
    /// and all of it on a nearly full disk. Default 64 MiB.
    pub bytes_per_second_max: u64,
    /// Time between two rounds that list the home and delete objects. The first round follows the start after 1/24 of
    /// this time. Default 1 day.
    pub tidy_interval: Duration,
    /// Time from the release of an object to its deletion. Protects copies of the directory that have no hold. Must be
    /// longer than `tidy_interval`, so that clones notice each other. Default 7 days.
    pub deletion_delay: Duration,
    /// The value disks, if `objects` is their set: see [`ColdOptions::on_disks`].
    #[doc(hidden)]
    pub disks: Option<Arc<DiskSet>>,
    /// Time for which objects must be missing before a node fetches their values again. Default 30 minutes.
    #[doc(hidden)]
    pub refill_after: Duration,
}

impl Default for ColdOptions {
    fn default() -> Self {
        Self {
            objects: None,
            home: 0,
            seed: 0,
            disk_percent: 70,
            age_min: 7 * DAY,
            value_bytes_min: 16 << 10,
            cache_bytes: 0,
            bytes_per_second_max: 64 << 20,
            tidy_interval: DAY,
            deletion_delay: 7 * DAY,
            disks: None,
            refill_after: Duration::from_secs(30 * 60),
        }
    }
}

impl ColdOptions {
    /// Returns the defaults for value disks: no minimum age, and no rate limit. There is no cache, and the deletion delay
    /// applies only to objects that the manifest does not know.
    #[doc(hidden)]
    #[must_use]
    pub fn on_disks(set: Arc<DiskSet>) -> Self {
        Self {
            objects: Some(set.clone()),
            home: set.options().home,
            seed: set.options().seed,
            age_min: Duration::ZERO,
            bytes_per_second_max: 0,
            disks: Some(set),
            ..Self::default()
        }
    }

    pub(crate) fn profile(&self) -> TierProfile {
        if self.disks.is_some() { TierProfile::VALUE_DISKS } else { TierProfile::OBJECT_STORAGE }
    }

    pub(crate) fn validate(&self) -> Result<(), String> {
        if self.disk_percent > 100 {
            return Err("cold.disk_percent must be 100 at most".into());
        }
        if self.tidy_interval.is_zero() || self.tidy_interval > 365 * DAY {
            return Err("cold.tidy_interval must be larger than 0, and a year at most".into());
        }
        if self.deletion_delay <= self.tidy_interval && self.disks.is_none() {
            return Err("cold.deletion_delay must be longer than cold.tidy_interval".into());
        }
        Ok(())
    }
}

/// Constants of a [`Tier`](super::tier::Tier).
#[derive(Clone, Copy, Debug)]
pub(crate) struct TierProfile {
    /// Name of a move in the list of running work.
    pub move_name: &'static str,
    /// True if a move reads its object back. A sync of a value disk proves as much as that of a local file.
    pub reads_back: bool,
    /// True if files with short values move from a nearly full data directory. A read from a value disk costs only a seek,
    /// which is better than a refused put.
    pub takes_short_values: bool,
    /// True if a part of the tier may fail or hang while the rest works. A failed move then is no failure of the tier, and
    /// leaves its object to the deleter. Commands do not wait long for a job.
    pub fails_in_parts: bool,
}

impl TierProfile {
    const OBJECT_STORAGE: Self = Self {
        move_name: "move to the object store",
        reads_back: true,
        takes_short_values: false,
        fails_in_parts: false,
    };
    const VALUE_DISKS: Self = Self {
        move_name: "move to a value disk",
        reads_back: false,
        takes_short_values: true,
        fails_in_parts: true,
    };
}
