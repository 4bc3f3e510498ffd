//! Settings of the engine, and those that a data directory records.
//!
//! The comparator defines the order of keys in every table, so it can never change. The other recorded
//! options define the sizes of levels. With other sizes, reads stay correct, but compaction rewrites most
//! tables. If two programs open a directory in turn with different sizes, that happens each time. So a change
//! must be accepted explicitly (`accept_level_options`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_vfs::Space;
use kv_vlog::{Compression, OnFatal};

use crate::cold::options::ColdOptions;
use crate::compaction::{LEVELS, PickOptions, StallLimits};
use crate::error::StoreError;
use crate::gc::{GcOptions, SpaceLimits};

/// Maximum of [`Options::keep_age`]. For each second of it, the history of log times needs 8 bytes in the
/// manifest and 16 bytes in memory.
const KEEP_AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// Maximum of all other durations: more than a century.
const TIME_MAX: Duration = Duration::from_secs(1 << 32);
/// Maximum of `block_bytes` and `partition_bytes`. A block with one long entry may still be longer.
const BLOCK_BYTES_MAX: usize = 16 << 20;

/// Settings of a [`Db`](crate::Db). They do not change existing data, and may be different each time a
/// directory is opened, except `base_bytes` and `level_multiplier`: the directory records these two.
///
/// The first settings change the behaviour: errors, retention, and what a crash may lose. The settings from
/// `memtable_bytes_max` on only change speed, memory and disk space. Opening a store calls
/// [`Options::validate`], and refuses invalid settings.
///
/// ```
/// use kv_lsm::Options;
///
/// let options = Options { block_cache_bytes: 256 << 20, value_cache_bytes: 64 << 20, ..Options::default() };
/// options.validate()?;
/// let wrong = Options { l0_tables_stop: 3, ..options };
/// assert!(wrong.validate().unwrap_err().contains("l0_tables_stop"));
/// # Ok::<(), String>(())
/// ```
#[derive(Clone)]
pub struct Options {
    /// Callback for a write or sync that has failed permanently. It is called once, before any caller gets
    /// the error. A server ends its process in the callback. Default: does nothing, and every later call of
    /// the store fails with [`StoreError::Poisoned`](crate::StoreError::Poisoned).
    pub on_fatal: OnFatal,
    /// If true, `base_bytes`, `level_multiplier` and the number of levels may differ from the recorded ones.
    /// The new values are then recorded, and compaction may rewrite most tables. Default false: an open with
    /// other values is refused.
    pub accept_level_options: bool,
    /// Minimum length in bytes of values that stay in the segments; tables only contain a pointer to them.
    /// Shorter values are stored in tables. Default 1 KiB.
    pub separate_bytes_min: u64,
    /// Length in bytes of the parts in which [`Db::put_from`](crate::Db::put_from) stores a value; at most 512 MiB.
    /// Default 8 MiB.
    pub part_bytes: u64,
    /// Compression of values. Default: zstd level 1 for 512 bytes and more, if it saves space.
    pub compression: Compression,
    /// Value GC. Default: automatic, for files with at least a quarter of garbage.
    pub gc: GcOptions,
    /// Moves of segment files to an object store. Default: none.
    pub cold: ColdOptions,
    /// Number of past revisions (log entries) that stay readable. Each write, single or batch, is one log
    /// entry. Flushes, compactions and value GC keep the data of these revisions. Default 0: only the newest
    /// state is readable.
    pub keep_versions: u64,
    /// Time for which past revisions stay readable, in whole seconds of log time. With `keep_versions` as
    /// well, a revision is readable while either setting keeps it. At most 7 days. Default: none.
    pub keep_age: Option<Duration>,
    /// Log bytes that an automatic purge keeps. The purge removes only entries that are in tables. `None`: no
    /// automatic purge; the user of the store purges the log. Default `None`; 0 for a [`Db`](crate::Db),
    /// which never reads old log entries.
    pub log_kept_bytes: Option<u64>,
    /// Maximum delay until the sync of batched writes ([`Durability::Batched`](crate::Durability)) begins.
    /// They are acknowledged earlier, so a crash may lose the writes of this time. The delay is longer if the
    /// disk is still busy with earlier writes. Default 5 ms.
    pub batch_delay: Duration,
    /// Deadline for removing deleted data from the tables, unless a snapshot needs it. Default: none. Merges then begin to
    /// remove deleted, overwritten and expired data after `max(60 s, 1 s for each MiB of tables)`.
    pub erase_within: Option<Duration>,
    /// Memtable size in bytes at which a flush starts. Limits the memory. Default 64 MiB.
    pub memtable_bytes_max: u64,
    /// Number of entries in a memtable at which a flush starts. Limits the time of a recovery. Default
    /// 1,000,000.
    pub memtable_entries_max: u64,
    /// Log bytes since the last flush at which the next one starts, with padding. Limits the time of a recovery.
    /// Default 128 MiB.
    pub log_flush_bytes_max: u64,
    /// Number of full memtables that may wait for their flush. If that many wait when the next memtable is
    /// full, writes wait, too. Default 2.
    pub memtables_waiting_max: usize,
    /// Smallest and largest size of a segment, in bytes. Between these limits, the size is 1/32 of the stored
    /// data, or 1/16 of the free disk space if that is less. In a burst, 8 MiB grow to at most 32 MiB.
    /// Default 8 MiB to 128 MiB.
    pub segment_bytes: std::ops::RangeInclusive<u64>,
    /// Limit for recycled segment files, in bytes. It is higher if 1/16 of the stored data is more, or if most
    /// writes are small and synced one by one. Syncs of a recycled file are faster than those of a new file.
    /// Recycled files are deleted when disk space is low. 0: no recycling. Default 32 MiB.
    pub recycled_bytes_max: u64,
    /// Obsolete files up to this length, in bytes, are deleted in one call. Longer files are truncated in
    /// steps of this length, 5 ms apart; the steps are longer if many files wait. If the file system discards
    /// freed blocks at once (TRIM), each MiB of a step delays the syncs of the log by about 1 ms. Default 4 MiB.
    pub freed_bytes_max: u64,
    /// Maximum number of bytes that one sync makes durable. A longer entry is synced alone.
    /// Values above 1 GiB count as 1 GiB. Default 4 MiB.
    pub group_bytes_max: u32,
    /// Length in bytes above which the manifest is rewritten if most of it is history. Default 1 MiB.
    pub manifest_rewrite_bytes_min: u64,
    /// Time for which the change-sets of replaced manifests stay, with the figures of flushes, compactions and GC jobs.
    /// Only tools read them. They contain the first and the last key of each table, also after these keys are deleted.
    /// `None`: no such history. Default 7 days.
    pub manifest_history_age: Option<Duration>,
    /// Limit for that history, in percent of the disk. It comes before the age. The history also yields if the disk runs
    /// low. Default 1.
    pub manifest_history_percent: u64,
    /// Size of the cache for the newest log entries, in bytes. Default 16 MiB.
    pub tail_cache_bytes: usize,
    /// Maximum number of appended bytes that are not durable yet. Above it, writers of a [`Db`](crate::Db)
    /// wait. Default 16 MiB.
    pub waiting_bytes_max: u64,
    /// Time without writes after which the store is idle. An idle store flushes its memtable, and compacts
    /// until GC can find most of the garbage (see `garbage_percent`). Default 10 s.
    pub idle_after: Duration,
    /// Two limits in percent. Default 10.
    /// - Garbage that may stay hidden for more than a minute, as a share of the stored data. Garbage is hidden from
    ///   GC until a compaction merges the newer version with the older one. Under writes, only deleted and expired
    ///   data count.
    /// - Share of garbage at which compaction rewrites a single table, once no snapshot needs the garbage.
    ///   This applies to tables that no deeper one overlaps.
    pub garbage_percent: u64,
    /// Maximum number of compactions that run at the same time, each on its own thread. Each part of a large
    /// compaction counts as one. Default 2.
    pub compactions_max: usize,
    /// Number of tables in level 0 that starts a compaction. Default 4.
    pub l0_tables_max: usize,
    /// Number of tables in level 0 above which writes are throttled. Default 12.
    pub l0_tables_slow: usize,
    /// Number of tables in level 0 at which writes stop until there are fewer. Default 24.
    pub l0_tables_stop: usize,
    /// Limits for the bytes that compactions still have to rewrite: throttling of writes begins at the
    /// first limit, and is strongest from the second on. Default 64 GiB to 256 GiB.
    pub pending_bytes_slow: std::ops::Range<u64>,
    /// Target size in bytes, values included, of the first non-empty level after level 0. If this level grows
    /// larger, another level is added between this one and level 0. Recorded in the directory; see
    /// `accept_level_options`. Default 256 MiB.
    pub base_bytes: u64,
    /// Size of a level divided by the size of the level above it. Recorded in the directory; see
    /// `accept_level_options`. Default 10.
    pub level_multiplier: u64,
    /// Length in bytes at which compaction ends an output table. In a level that mostly points to values, it is 1/32 of the
    /// level's tables if that is more. Default 64 MiB.
    pub table_bytes: u64,
    /// Uncompressed length in bytes at which a data block ends. Values below 64 count as 64. Default 4 KiB.
    pub block_bytes: usize,
    /// Compression level of zstd for table blocks; `None`: no compression. Default -1.
    ///
    /// Negative levels use no entropy coding, which is not worth its cost in a block of 4 KiB.
    /// Compared with level 1, level -1 decompresses blocks of keys and pointers in half the time, and they
    /// are 8 % longer. Blocks of small JSON documents take three quarters of the time, and are 33 % longer.
    pub table_compression_level: Option<i32>,
    /// Rate of false positives of the filters of tables. Default 0.01.
    pub filter_false_positive: f64,
    /// Length in bytes at which an index partition of a table ends. Each partition has its own filter, and is
    /// loaded and cached when a read needs it. Default 16 KiB.
    pub partition_bytes: usize,
    /// Size in bytes of the cache for uncompressed table blocks and index partitions. 0: no cache. Default 64
    /// MiB.
    pub block_cache_bytes: u64,
    /// Size in bytes of the cache for uncompressed values of segments. `get`, `multi_get` and iterators with
    /// `IterOptions::fill_cache` add the values that they read. Values longer than 1/64 of this size, or than
    /// 1 MiB, are not cached. 0: no cache. Default 64 MiB.
    pub value_cache_bytes: u64,
    /// If true, the first download of a long value from a node bypasses the page cache, and only a second one
    /// fills it. GC bypasses it, too. Default true.
    #[doc(hidden)]
    pub direct_reads: bool,
    /// Memory in bytes for the newest changes, which the watchers of a node read. A change takes its
    /// key and 28 bytes. Default 0: none are kept.
    pub change_list_bytes: u64,
    /// Disk space in bytes for older changes, at most 1/50 of the disk. They need a list of changes. Default 0: none are
    /// kept, and their files are deleted.
    #[doc(hidden)]
    pub change_log_bytes: u64,
    /// Time after which changes are deleted from the disk. Default 7 days.
    #[doc(hidden)]
    pub change_log_age: Duration,
    /// Maximum number of open table files. Others are opened when they are read. Default 512.
    pub open_tables_max: usize,
    /// Maximum number of segment files that are open for reading. Others are opened when they are read.
    /// Default 512.
    pub open_segments_max: usize,
    /// Number of threads that read values ahead for iterators, and in parallel for reads of many keys. They
    /// start when they are first needed. Cold values have up to 64 further ones. 0: the calling thread does all
    /// reads. Default 4.
    pub read_threads: usize,
}

impl Default for Options {
    fn default() -> Self {
        const MIB: u64 = 1 << 20;
        Self {
            on_fatal: Arc::new(|_| {}),
            accept_level_options: false,
            separate_bytes_min: 1 << 10,
            part_bytes: 8 * MIB,
            compression: Compression::default(),
            gc: GcOptions::default(),
            cold: ColdOptions::default(),
            keep_versions: 0,
            keep_age: None,
            log_kept_bytes: None,
            batch_delay: Duration::from_millis(5),
            erase_within: None,
            memtable_bytes_max: 64 * MIB,
            memtable_entries_max: 1_000_000,
            log_flush_bytes_max: 128 * MIB,
            memtables_waiting_max: 2,
            segment_bytes: 8 * MIB..=128 * MIB,
            recycled_bytes_max: 32 * MIB,
            freed_bytes_max: 4 * MIB,
            group_bytes_max: 4 << 20,
            manifest_rewrite_bytes_min: MIB,
            manifest_history_age: Some(Duration::from_secs(7 * 24 * 3600)),
            manifest_history_percent: 1,
            tail_cache_bytes: 16 << 20,
            waiting_bytes_max: 16 * MIB,
            idle_after: Duration::from_secs(10),
            garbage_percent: 10,
            compactions_max: 2,
            l0_tables_max: 4,
            l0_tables_slow: 12,
            l0_tables_stop: 24,
            pending_bytes_slow: 64 << 30..256 << 30,
            base_bytes: 256 * MIB,
            level_multiplier: 10,
            table_bytes: 64 * MIB,
            block_bytes: 4 << 10,
            table_compression_level: Some(-1),
            filter_false_positive: 0.01,
            partition_bytes: 16 << 10,
            block_cache_bytes: 64 * MIB,
            value_cache_bytes: 64 * MIB,
            direct_reads: true,
            change_list_bytes: 0,
            change_log_bytes: 0,
            change_log_age: Duration::from_secs(7 * 24 * 3600),
            open_tables_max: 512,
            open_segments_max: 512,
            read_threads: 4,
        }
    }
}

impl Options {
    /// Checks the settings, as [`Options::validate`] does.
    ///
    /// # Errors
    /// [`StoreError::Invalid`], which names the invalid field and its limits.
    pub fn check(&self) -> Result<(), StoreError> {
        self.validate().map_err(StoreError::Invalid)
    }

    /// Checks the settings. The error names the invalid field and its limits.
    pub fn validate(&self) -> Result<(), String> {
        let positive = [
            ("memtable_bytes_max", self.memtable_bytes_max),
            ("memtable_entries_max", self.memtable_entries_max),
            ("log_flush_bytes_max", self.log_flush_bytes_max),
            ("memtables_waiting_max", self.memtables_waiting_max as u64),
            ("waiting_bytes_max", self.waiting_bytes_max),
            ("compactions_max", self.compactions_max as u64),
            ("l0_tables_max", self.l0_tables_max as u64),
            ("part_bytes", self.part_bytes),
            ("base_bytes", self.base_bytes),
            ("freed_bytes_max", self.freed_bytes_max),
            ("group_bytes_max", u64::from(self.group_bytes_max)),
            ("table_bytes", self.table_bytes),
            ("block_bytes", self.block_bytes as u64),
            ("partition_bytes", self.partition_bytes as u64),
            ("open_tables_max", self.open_tables_max as u64),
            ("open_segments_max", self.open_segments_max as u64),
        ];
        if let Some((name, _)) = positive.iter().find(|(_, value)| *value == 0) {
            return Err(format!("{name} must be larger than 0"));
        }
        self.check_upper_limits()?;
        self.check_durations()?;
        if self.l0_tables_stop <= self.l0_tables_max || self.l0_tables_slow > self.l0_tables_stop {
            return Err("l0_tables_stop must be above l0_tables_max, and at least l0_tables_slow".into());
        }
        if self.level_multiplier < 2 || self.garbage_percent > 100 || self.compactions_max > 64 {
            return Err(
                "level_multiplier must be 2 at least, garbage_percent 100 and compactions_max 64 at most"
                    .into(),
            );
        }
        if !(1..=100).contains(&self.manifest_history_percent) {
            return Err("manifest_history_percent must lie between 1 and 100".into());
        }
        if self.erase_within.is_some_and(|within| within < Duration::from_secs(1)) {
            return Err("erase_within must be 1 s at least".into());
        }
        if self.keep_age.is_some_and(|age| age < Duration::from_secs(1) || age > KEEP_AGE_MAX) {
            return Err("keep_age must lie between 1 s and 7 days".into());
        }
        let (min, max) = (*self.segment_bytes.start(), *self.segment_bytes.end());
        if min < 64 << 10 || max < min || max > 1 << 31 {
            return Err("segment_bytes must lie between 64 KiB and 2 GiB, the smaller first".into());
        }
        if !(0.000_001..=0.5).contains(&self.filter_false_positive) {
            return Err("filter_false_positive must lie between 0.000001 and 0.5".into());
        }
        self.cold.validate()?;
        self.gc.validate()
    }

    /// Checks the upper limits of settings, and compression levels.
    fn check_upper_limits(&self) -> Result<(), String> {
        let bounds = [
            ("memtables_waiting_max", self.memtables_waiting_max, 64),
            ("read_threads", self.read_threads, 256),
            ("part_bytes", usize::try_from(self.part_bytes).unwrap_or(usize::MAX), 512 << 20),
            ("block_bytes", self.block_bytes, BLOCK_BYTES_MAX),
            ("partition_bytes", self.partition_bytes, BLOCK_BYTES_MAX),
        ];
        if let Some((name, _, max)) = bounds.iter().find(|(_, value, max)| value > max) {
            return Err(format!("{name} must be {max} at most"));
        }
        if self.pending_bytes_slow.start > self.pending_bytes_slow.end {
            return Err("pending_bytes_slow must not end before it begins".into());
        }
        let levels = zstd::compression_level_range();
        for (name, level) in [
            ("compression.level", self.compression.level),
            ("table_compression_level", self.table_compression_level),
        ] {
            if level.is_some_and(|level| !levels.contains(&level)) {
                let (least, most) = (levels.start(), levels.end());
                return Err(format!("{name} must lie between {least} and {most}"));
            }
        }
        Ok(())
    }

    /// Checks the durations. They are added to clock times, and this must not overflow.
    fn check_durations(&self) -> Result<(), String> {
        if self.idle_after.is_zero() {
            return Err("idle_after must be larger than 0".into());
        }
        let times = [
            ("idle_after", self.idle_after),
            ("batch_delay", self.batch_delay),
            ("erase_within", self.erase_within.unwrap_or_default()),
            ("manifest_history_age", self.manifest_history_age.unwrap_or_default()),
            ("change_log_age", self.change_log_age),
            ("gc.age_min", self.gc.age_min),
            ("gc.interval", self.gc.interval),
        ];
        match times.iter().find(|(_, time)| *time > TIME_MAX) {
            Some((name, _)) => Err(format!("{name} must be {} s at most", TIME_MAX.as_secs())),
            None => Ok(()),
        }
    }

    /// Returns the settings that decide when to compact.
    pub(crate) fn pick_options(&self) -> PickOptions {
        PickOptions {
            l0_tables_max: self.l0_tables_max,
            base_bytes: self.base_bytes,
            level_multiplier: self.level_multiplier,
            table_bytes: self.table_bytes,
            garbage_percent: self.garbage_percent,
        }
    }

    /// Returns the limits at which writes stall.
    pub(crate) fn stall_limits(&self) -> StallLimits {
        let pending = &self.pending_bytes_slow;
        StallLimits {
            l0_tables: (self.l0_tables_slow, self.l0_tables_stop),
            pending_bytes: (pending.start, pending.end),
        }
    }

    /// Returns the limit for recycled segment files in bytes, given the size of the live data, and the padding
    /// in the log between two flushes.
    pub(crate) fn recycled_bytes_for(&self, live_bytes: u64, padding_bytes: u64) -> u64 {
        // Above `space_floor_bytes`, writes are throttled if much space is unused.
        let is_small = live_bytes < self.gc.space_floor_bytes / 2;
        let for_padding = if is_small { padding_bytes.min(self.log_flush_bytes_max) } else { 0 };
        match self.recycled_bytes_max {
            0 => 0,
            bytes_max => bytes_max.max(live_bytes / 16).max(for_padding),
        }
    }

    /// Returns the limits for value GC. Its output files are as long as log segments.
    pub(crate) fn gc_limits(&self, live_bytes: u64, space: Space) -> SpaceLimits {
        SpaceLimits {
            available_bytes: space.available,
            total_bytes: space.total,
            output_bytes_max: self.segment_bytes_for(live_bytes, space.available),
            group_bytes_max: u64::from(self.group_bytes_max),
        }
    }

    /// Returns the free space below which the disk is nearly full, so that files move to the object store urgently.
    pub(crate) fn nearly_full_bytes(&self, live_bytes: u64, space: Space) -> u64 {
        let for_writes = self.gc_limits(live_bytes, space).write_reserve_bytes(&self.gc);
        for_writes.saturating_mul(2).max(space.total / 10)
    }

    /// Returns the size at which a segment is full. Segments are smaller when disk space is low: they become
    /// garbage as a whole sooner, and GC needs less space to collect them.
    pub(crate) fn segment_bytes_for(&self, live_bytes: u64, available_bytes: u64) -> u64 {
        self.segment_bytes_from(0, live_bytes, available_bytes)
    }

    /// [`segment_bytes_for`](Self::segment_bytes_for) with at least `wanted_bytes`, as far as the disk and the settings allow.
    pub(crate) fn segment_bytes_from(&self, wanted_bytes: u64, live_bytes: u64, available_bytes: u64) -> u64 {
        // A nearly full disk needs short segments, also during a burst.
        let wanted_bytes = wanted_bytes.min(available_bytes / 128);
        let fitting = (live_bytes / 32).max(wanted_bytes).min(available_bytes / 16);
        fitting.clamp(*self.segment_bytes.start(), *self.segment_bytes.end())
    }
}

impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options")
            .field("separate_bytes_min", &self.separate_bytes_min)
            .field("memtable_bytes_max", &self.memtable_bytes_max)
            .field("log_flush_bytes_max", &self.log_flush_bytes_max)
            .field("segment_bytes", &self.segment_bytes)
            .finish_non_exhaustive()
    }
}

type Recorded = BTreeMap<String, String>;

const COMPARATOR: &str = "comparator";
const BYTEWISE: &str = "bytewise";
const MULTIPLIER: &str = "level_multiplier";
const BASE: &str = "base_bytes";

/// Values for directories that record no options: those of the programs that wrote such directories, not the
/// current defaults.
const UNRECORDED: [(&str, &str); 4] =
    [(COMPARATOR, BYTEWISE), ("levels", "7"), (MULTIPLIER, "10"), (BASE, "268435456")];

/// Returns the options that a new directory records.
pub(crate) fn options_to_record(options: &Options) -> Recorded {
    let record = [
        (COMPARATOR, BYTEWISE.to_owned()),
        ("levels", LEVELS.to_string()),
        (MULTIPLIER, options.level_multiplier.to_string()),
        (BASE, options.base_bytes.to_string()),
    ];
    record.map(|(name, value)| (name.to_owned(), value)).into()
}

/// Returns the options to record from now on; `None` if nothing changes.
///
/// # Errors
/// [`StoreError::Invalid`]: an option differs that cannot change, or whose change was not accepted.
pub(crate) fn compare_recorded(
    recorded: &Recorded,
    options: &Options,
) -> Result<Option<Recorded>, StoreError> {
    check_recorded(recorded)?;
    let wanted = options_to_record(options);
    let compared = wanted.iter().map(|(name, now)| (name, recorded_value(recorded, name), now));
    match compared.clone().find(|(_, was, now)| was != now) {
        None => Ok(None),
        Some(_) if options.accept_level_options => Ok(Some(wanted)),
        Some((name, was, now)) => {
            let note = if recorded.contains_key(name) {
                ""
            } else {
                " (the default of releases that did not record it)"
            };
            Err(StoreError::Invalid(format!(
                "the directory was made with {name} = {was}{note}, and is opened with {now}: open it with {was}, or \
                 with accept_level_options as well, to have the tables brought into the new shape and {now} recorded"
            )))
        }
    }
}

/// Refuses a directory whose keys have another order, or that records an unknown option.
///
/// # Errors
/// [`StoreError::Invalid`].
pub(crate) fn check_recorded(recorded: &Recorded) -> Result<(), StoreError> {
    let comparator = recorded_value(recorded, COMPARATOR);
    if comparator != BYTEWISE {
        return Err(StoreError::Invalid(format!(
            "the directory was made with {COMPARATOR} = {comparator}, and this program knows {BYTEWISE} only: use a \
             program that knows {comparator}, and have it export the data to bring it here"
        )));
    }
    match recorded.iter().find(|(name, _)| UNRECORDED.iter().all(|(known, _)| known != name)) {
        Some((name, value)) => Err(StoreError::Invalid(format!(
            "the directory was made with {name} = {value}, which this program does not know: use a newer one"
        ))),
        None => Ok(()),
    }
}

/// Returns the options for a new store that replaces one with these recorded options. Its levels have the
/// recorded sizes, unless `accept_level_options` is set.
///
/// # Errors
/// Those of `check_recorded`.
pub fn options_for_replacement(recorded: &Recorded, options: Options) -> Result<Options, StoreError> {
    check_recorded(recorded)?;
    let number = |name: &str| recorded.get(name).and_then(|value| value.parse().ok());
    if options.accept_level_options {
        return Ok(options);
    }
    Ok(Options {
        level_multiplier: number(MULTIPLIER).unwrap_or(options.level_multiplier),
        base_bytes: number(BASE).unwrap_or(options.base_bytes),
        ..options
    })
}

/// Returns the recorded value of an option, or the one that applies if none is recorded.
fn recorded_value<'a>(recorded: &'a Recorded, name: &str) -> &'a str {
    let if_unrecorded = UNRECORDED.iter().find(|(known, _)| *known == name).map_or("", |(_, value)| value);
    recorded.get(name).map_or(if_unrecorded, String::as_str)
}

#[cfg(test)]
#[path = "options_tests.rs"]
mod tests;
