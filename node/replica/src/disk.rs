//! Decides which writes a nearly full disk still accepts.
//!
//! A disk that runs low first gives up what the node keeps for others: see [`Keeps`]. Then two limits decide which
//! writes are admitted:
//! - `put_free_min`: free space that puts need. With less, puts are refused, while reads and deletes continue.
//!   Puts resume automatically when there is enough space again.
//! - The reserve file ([`Reserve`]): disk space that the log can still use when the disk is full. When only a
//!   part of it is left, deletes are refused, too. So the log always has space for the entries that it has
//!   accepted: a log without space ends the process.
//!
//! With value disks, puts also need a [margin](put_margin) on all disks together. A data directory that is full although
//! there is a margin only slows them down: moves free its space.
//!
//! The limit of uploads refuses long values before `put_free_min` is reached. The guard reports that as `disk-tight`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::blocking::run_blocking;
use kv_api::cause::texts;
use kv_lsm::cold::{DiskState, DiskStatus, put_margin, why_moves_free_nothing};
use kv_lsm::keeping::KeepRules;
use kv_lsm::{DiskSpace, Store};
use kv_manifest::names;
use kv_vfs::{BLOCK, Reserve, Space};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use crate::fixed_limits::FixedLimits;
use crate::value_disks;

const LOG: &str = "kvnode::disk";

/// Divisor: client writes leave 1/8 of the reserve file free, for entries without operations and for writes of
/// the node itself, such as votes.
const KEPT_BY_CLIENT_WRITES: u64 = 8;
/// Divisor: entries without operations leave 1/32 of the reserve file free, for writes of the node itself.
const KEPT_BY_BLANK_ENTRIES: u64 = 32;
/// Maximum number of bytes admitted between two measurements of free space, if there is no reserve file.
const UNMEASURED_MAX: u64 = 16 << 20;

/// Maximum time for which a put waits for free space.
const PUT_WAIT_MAX: Duration = Duration::from_secs(3);
/// The same while files move, here or on other nodes. With [`PACE_WAIT_MAX`], it is shorter than the default deadline of a
/// client, which otherwise could not tell that the put has not happened.
const MOVES_WAIT_MAX: Duration = Duration::from_secs(6);
/// Time without an admitted put after which puts no longer wait for moves. An entry that cannot be purged may prevent them.
const MOVES_PATIENCE: Duration = Duration::from_secs(60);
/// While moves make space on a nearly full disk, puts may use the remaining space in this time. So their rate falls
/// until it is that of the moves.
const PACE_TIME: Duration = Duration::from_secs(4);
/// Maximum time for which a put is slowed down.
const PACE_WAIT_MAX: Duration = Duration::from_secs(2);
/// Time between two searches for the reason why no file moves to object storage, for each cold file.
const SEARCH_PAUSE_PER_FILE: Duration = Duration::from_micros(250);
/// Time between two looks at the measured free space.
const PUT_WAIT_STEP: Duration = Duration::from_millis(50);
/// Rate at which a node that refuses puts still stores the entries that it has missed: 2 MB/s.
const MISSED_BYTES_PER_MS: u64 = 2_000;
/// Free inodes that puts need. Each flush and each GC job creates files.
const PUT_FREE_FILES_MIN: u64 = 64;
/// Free inodes that deletes need, those of the empty files in the data directory included.
const DELETE_FREE_FILES_MIN: u64 = names::SPARE_FILES / 2;

/// Data that a node keeps on its disk for others, beginning with the least important. A disk that runs low gives it up in
/// this order, before it refuses puts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keeps {
    /// Log for members that are away or lag behind. Without it, they get a snapshot.
    LogForMembers = 0,
    /// State that a member receives as a snapshot. It is sent again later.
    SentSnapshots = 1,
    /// Files of a backup. The command can be repeated, and continues.
    Backups = 2,
    /// State that a scan reads. The client can repeat the scan.
    Scans = 3,
    /// Past revisions, which the settings `engine.keep_versions` and `engine.keep_age_ms` keep.
    PastRevisions = 4,
}

impl Keeps {
    const KINDS: u64 = 5;
}

/// Kind of the problem of a node whose disk is too full for long values. It is not [`DISK_LOW`], for which a leader refuses
/// short values, too.
const DISK_TIGHT: &str = "disk-tight";
/// Kind of the problem of a node whose disk is nearly full.
pub const DISK_LOW: &str = "disk-low";
/// Kind of the problem of a node whose disk has no space left, not even for deletes.
pub const DISK_FULL: &str = "disk-full";

const OLD_VERSIONS_ADVICE: &str = "; in a bucket that keeps versions, a delete frees nothing: `kvadmin du` shows the \
                                   old versions, and `kvadmin bucket prune BUCKET` removes them";

/// Free disk space of this node, as last measured. Decides which writes are admitted. Clones share it.
#[derive(Clone, Debug)]
pub struct DiskGuard(Arc<Measured>);

#[derive(Debug)]
struct Measured {
    reserve_file: Arc<Reserve>,
    /// See [`FixedLimits::written_bytes_min`].
    written_bytes_min: u64,
    /// Free bytes at the last measurement, including the reserve file, minus the bytes admitted since.
    available: AtomicU64,
    /// Bytes admitted since the last measurement.
    admitted: AtomicU64,
    /// Free bytes that puts need.
    put_free_min: AtomicU64,
    /// Free bytes below which GC of a large store is urgent.
    urgent_bytes: AtomicU64,
    /// Size of the disk in bytes.
    total_bytes: AtomicU64,
    /// Result of [`put_margin`]; `u64::MAX` without value disks.
    margin: AtomicU64,
    /// Size of the value disks that take files, in bytes.
    value_disk_bytes: AtomicU64,
    /// Number of value disks that are absent or have failed.
    unusable_disks: AtomicUsize,
    /// Bytes that must be free for puts to end the problem [`DISK_TIGHT`]; 0 without it.
    tight_until_bytes: AtomicU64,
    /// Free inodes; `u64::MAX` if the file system has no fixed number.
    free_files: AtomicU64,
    /// First and last time at which a put found too little space; `None` after a put that found enough.
    put_refused: Mutex<Option<(Instant, Instant)>>,
    /// True if the node has object storage that works.
    can_move_files: AtomicBool,
    /// True if a bucket keeps versions.
    keeps_versions: AtomicBool,
    /// Reason why no file moves to object storage, while puts are about to be refused.
    why_no_file_moves: Mutex<Option<String>>,
    /// Time before which that reason is not searched again.
    next_search: Mutex<Option<Instant>>,
    /// Time at which the last put that is slowed down continues.
    paced_until: Mutex<Instant>,
}

impl DiskGuard {
    /// Returns a guard that refuses nothing before the first [`measure`](Self::measure). The free space that
    /// the store reports must include `reserve_file`.
    #[must_use]
    pub fn new(reserve_file: Arc<Reserve>, limits: &FixedLimits) -> Self {
        Self(Arc::new(Measured {
            reserve_file,
            written_bytes_min: limits.written_bytes_min,
            available: u64::MAX.into(),
            admitted: 0.into(),
            put_free_min: 0.into(),
            urgent_bytes: 0.into(),
            total_bytes: 0.into(),
            margin: u64::MAX.into(),
            value_disk_bytes: 0.into(),
            unusable_disks: 0.into(),
            tight_until_bytes: 0.into(),
            free_files: u64::MAX.into(),
            put_refused: Mutex::default(),
            can_move_files: false.into(),
            keeps_versions: false.into(),
            why_no_file_moves: Mutex::default(),
            next_search: Mutex::default(),
            paced_until: Mutex::new(Instant::now()),
        }))
    }

    /// Measures the free disk space, and refills the reserve file if there is enough.
    pub fn measure(&self, store: &Store) {
        self.0.can_move_files.store(store.cold_accepts_files(), Ordering::Relaxed);
        self.0.keeps_versions.store(!KeepRules::of(store).by_prefix().is_empty(), Ordering::Relaxed);
        match store.disk_space() {
            Ok(mut space) => {
                // Queued log entries will use some of the free space.
                space.available_bytes = space.available_bytes.saturating_sub(store.log().unsynced_bytes());
                let free_files = store.free_files().ok().flatten();
                self.0.free_files.store(free_files.unwrap_or(u64::MAX), Ordering::Relaxed);
                self.0.urgent_bytes.store(store.urgent_free_bytes().unwrap_or(0), Ordering::Relaxed);
                let (vfs, dir) = store.data_dir();
                if let Ok(disk) = vfs.space(dir) {
                    self.0.total_bytes.store(disk.total, Ordering::Relaxed);
                }
                self.update(space);
                self.measure_value_disks(store);
                self.search_why_no_file_moves(store);
            }
            Err(error) => {
                tracing::warn!(target: LOG, %error, "cannot read the free disk space; the last known value stays \
                 in use")
            }
        }
    }

    fn measure_value_disks(&self, store: &Store) {
        // An error is one of the data directory, which the caller reports.
        let Ok(Some(margin)) = put_margin(store) else { return };
        let is_unusable = |disk: &&DiskStatus| matches!(disk.state, DiskState::Absent | DiskState::Failed);
        let unusable = value_disks::statuses(store).iter().filter(is_unusable).count();
        self.0.unusable_disks.store(unusable, Ordering::Relaxed);
        self.0.value_disk_bytes.store(value_disks::total_bytes(store), Ordering::Relaxed);
        self.0.margin.store(margin, Ordering::Relaxed);
    }

    /// With object storage, this takes time for each file. So only a disk that runs low searches, and pauses in between.
    fn search_why_no_file_moves(&self, store: &Store) {
        if store.options().cold.objects.is_none() || !self.gives_up(Keeps::PastRevisions) {
            *self.0.why_no_file_moves.lock() = None;
            return;
        }
        // Without the lock, another caller is searching.
        let Some(mut next_search) = self.0.next_search.try_lock() else { return };
        if next_search.is_some_and(|at| Instant::now() < at) {
            return;
        }
        let why = why_moves_free_nothing(store);
        *self.0.why_no_file_moves.lock() = why;
        let files = if self.margin().is_some() { 0 } else { store.cold_status().files };
        *next_search = Some(Instant::now() + SEARCH_PAUSE_PER_FILE.mul_f64(files as f64));
    }

    fn update(&self, space: DiskSpace) {
        let Measured { reserve_file, available, admitted, put_free_min, .. } = &*self.0;
        admitted.store(0, Ordering::Relaxed);
        available.store(space.available_bytes, Ordering::Relaxed);
        put_free_min.store(space.reserve_bytes, Ordering::Relaxed);
        // Refill the reserve file at once: otherwise other programs may use the free space.
        match reserve_file.refill() {
            Err(error) => tracing::warn!(target: LOG, %error, "cannot reserve disk space for a full disk"),
            // A quota can leave less than the file system has. Then the reserve is all that can still be used.
            Ok(()) if reserve_file.bytes() < reserve_file.bytes_max() => {
                available.fetch_min(reserve_file.bytes(), Ordering::Relaxed);
            }
            Ok(()) => {}
        }
    }

    /// Returns true if the disk runs so low that the node must no longer keep this.
    #[must_use]
    pub fn gives_up(&self, kept: Keeps) -> bool {
        let (available, _) = self.bytes();
        available < self.free_bytes_to_keep(kept)
    }

    fn free_bytes_to_keep(&self, kept: Keeps) -> u64 {
        let (_, put_free_min) = self.bytes();
        // GC needs time to free what is given up. So a large store begins at half of the space at which GC gets urgent.
        let first_limit = (self.0.urgent_bytes.load(Ordering::Relaxed) / 2).saturating_sub(put_free_min);
        let margin = first_limit.max(put_free_min) / Keeps::KINDS * (Keeps::KINDS - kept as u64);
        put_free_min.saturating_add(margin)
    }

    /// Returns true if a node that catches up must let GC work before it stores `bytes` more. Missed data arrives faster
    /// than GC frees. It would end backups and scans, and then take the space that GC needs for its copies.
    pub(crate) fn must_wait_for_gc(&self, store: &Store, bytes: u64) -> bool {
        let (available, _) = self.bytes();
        available.saturating_sub(bytes) < self.free_bytes_to_keep(Keeps::LogForMembers)
            && store.frees_disk_space()
    }

    /// Waits until GC has made space for `bytes` bytes of entries that this node has missed.
    ///
    /// # Errors
    /// GC needs more time, so the leader must send them again.
    pub(crate) async fn wait_for_gc(&self, store: &Store, bytes: u64) -> Result<(), String> {
        let begun = Instant::now();
        // GC finds the values that earlier entries have overwritten only after a flush and a compaction. These need time, too.
        let paced_time = Duration::from_millis(bytes / MISSED_BYTES_PER_MS).min(PUT_WAIT_MAX);
        let is_too_fast = || {
            let (available, put_free_min) = self.bytes();
            available.saturating_sub(bytes) < put_free_min && begun.elapsed() + PUT_WAIT_STEP < paced_time
        };
        while is_too_fast() || self.must_wait_for_gc(store, bytes) {
            if begun.elapsed() >= PUT_WAIT_MAX {
                return Err("GC is freeing space for the entries that this node has missed".into());
            }
            sleep(PUT_WAIT_STEP).await;
        }
        Ok(())
    }

    /// Returns true if the node must end a snapshot or scan, during which `written_bytes` were written.
    #[must_use]
    pub fn ends(&self, kept: Keeps, written_bytes: u64) -> bool {
        let puts_wait = || self.0.put_refused.lock().is_some_and(|(_, last)| last.elapsed() < PUT_WAIT_MAX);
        self.gives_up(kept) && (written_bytes >= self.0.written_bytes_min || puts_wait())
    }

    /// Records that a put has found too little space. Returns since when that has been so.
    fn record_refused_put(&self) -> Instant {
        let (mut refused, now) = (self.0.put_refused.lock(), Instant::now());
        let (first, _) = refused.unwrap_or((now, now));
        *refused = Some((first, now));
        first
    }

    /// Returns the free bytes, and the free bytes that puts need.
    #[must_use]
    pub fn bytes(&self) -> (u64, u64) {
        let Measured { available, put_free_min, .. } = &*self.0;
        (available.load(Ordering::Relaxed), put_free_min.load(Ordering::Relaxed))
    }

    /// Returns the space of the data directory's disk; `None` before the first measurement.
    pub(crate) fn space(&self) -> Option<Space> {
        let (available, _) = self.bytes();
        let total = self.0.total_bytes.load(Ordering::Relaxed);
        (total > 0).then_some(Space { available, total })
    }

    /// Returns the bytes that puts may still use on all disks together; `None` without value disks.
    pub(crate) fn margin(&self) -> Option<u64> {
        Some(self.0.margin.load(Ordering::Relaxed)).filter(|margin| *margin != u64::MAX)
    }

    /// Returns the free space that this node tells the other members.
    pub(crate) fn reported_free_bytes(&self) -> u64 {
        self.margin().unwrap_or_else(|| self.bytes().0)
    }

    /// Returns the bytes that puts may still use.
    pub(crate) fn free_for_puts(&self) -> u64 {
        let (available, put_free_min) = self.bytes();
        self.margin().unwrap_or(available.saturating_sub(put_free_min))
    }

    pub(crate) fn reserve_file_bytes(&self) -> u64 {
        self.0.reserve_file.bytes()
    }

    /// Returns the number of free inodes; `None`: the file system has no fixed number.
    #[must_use]
    pub fn free_files(&self) -> Option<u64> {
        Some(self.0.free_files.load(Ordering::Relaxed)).filter(|free| *free != u64::MAX)
    }

    /// Returns an error if there are fewer free inodes than this.
    fn check_files(&self, free_files_min: u64) -> Result<(), KvError> {
        match self.free_files() {
            Some(free) if free < free_files_min => Err(texts::few_inodes(free)),
            _ => Ok(()),
        }
    }

    /// Returns an error if there is too little disk space for puts.
    pub fn check_put(&self) -> Result<(), KvError> {
        if self.margin() == Some(0) {
            let unusable = self.0.unusable_disks.load(Ordering::Relaxed);
            return Err(self.with_advice(texts::value_disks_nearly_full(unusable)));
        }
        let (available, put_free_min) = self.bytes();
        if available >= put_free_min {
            return self.check_files(PUT_FREE_FILES_MIN);
        }
        let why_not_cold = self.0.why_no_file_moves.lock();
        Err(self.with_advice(texts::disk_nearly_full(available, put_free_min, why_not_cold.as_deref())))
    }

    fn with_advice(&self, refusal: KvError) -> KvError {
        match refusal {
            KvError::Failed(why) if self.0.keeps_versions.load(Ordering::Relaxed) => {
                KvError::Failed(why.and(OLD_VERSIONS_ADVICE))
            }
            refusal => refusal,
        }
    }

    /// Returns the error for a long value that does not fit into `free_bytes`, the space that is free for puts.
    pub(crate) fn refusal_of_value(&self, free_bytes: u64) -> KvError {
        self.with_advice(texts::no_space_for_long_value(free_bytes))
    }

    /// Notes that a long value did not fit into `free_bytes`. Returns true if the disk is nearly full, which is then a
    /// problem. Otherwise the value is just too long, and one client must not stop a rolling restart with it.
    pub(crate) fn note_refused_value(&self, free_bytes: u64) -> bool {
        let (_, put_free_min) = self.bytes();
        let on_value_disks = self.0.value_disk_bytes.load(Ordering::Relaxed);
        let total_bytes = self.0.total_bytes.load(Ordering::Relaxed).saturating_add(on_value_disks);
        let nearly_full_below = put_free_min.clamp(total_bytes / 20, total_bytes / 5);
        let is_nearly_full = free_bytes < nearly_full_below;
        if is_nearly_full {
            // More than `free_bytes`: the parts of the refused value become free again, which changes nothing.
            let until_bytes = nearly_full_below.min(free_bytes.saturating_mul(2));
            self.0.tight_until_bytes.fetch_max(until_bytes, Ordering::Relaxed);
        }
        is_nearly_full
    }

    /// Returns an error if a long value was refused, and little space has become free since.
    fn check_long_values(&self) -> Result<(), KvError> {
        let free_bytes = self.free_for_puts();
        let ended = |until_bytes| (free_bytes >= until_bytes).then_some(0);
        match self.0.tight_until_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, ended) {
            Ok(_) => Ok(()),
            Err(_) => Err(self.refusal_of_value(free_bytes)),
        }
    }

    /// Slows a put of `bytes` bytes down while moves to object storage make space for it. Without this, all puts would
    /// stop until the next file has moved.
    pub async fn pace_put(&self, store: &Store, bytes: u64) {
        if store.cold_frees_disk_space()
            && let Some(turn) = self.next_turn(bytes)
        {
            sleep_until(turn).await;
        }
    }

    /// Returns the time at which a put continues; `None`: the disk has enough space.
    fn next_turn(&self, bytes: u64) -> Option<Instant> {
        let (available, put_free_min) = self.bytes();
        let remaining =
            Some(available.saturating_sub(put_free_min)).filter(|remaining| *remaining < put_free_min)?;
        let time = PACE_TIME.mul_f64((bytes as f64 / remaining.max(1) as f64).min(1.0));
        let (mut until, now) = (self.0.paced_until.lock(), Instant::now());
        *until = ((*until).max(now) + time).min(now + PACE_WAIT_MAX);
        // Shorter waits add up: a timer would prolong each of them to a millisecond.
        Some(*until).filter(|until| *until > now + Duration::from_millis(1))
    }

    /// Waits until there is space for puts, here and on other nodes, which `check_others` checks. Writes can be faster than
    /// value GC, and the nodes may only now give up what they keep for others.
    ///
    /// # Errors
    /// There is no space, and none is likely to become free soon.
    pub async fn wait_for_put(
        &self,
        store: &Store,
        check_others: impl Fn() -> Result<(), KvError>,
    ) -> Result<(), KvError> {
        let begun = Instant::now();
        loop {
            let Err(refused) = self.check_put().and_then(|()| check_others()) else {
                *self.0.put_refused.lock() = None;
                return Ok(());
            };
            let first_refused = self.record_refused_put();
            let may_become_free = store.frees_disk_space() || first_refused.elapsed() < PUT_WAIT_MAX;
            let moves_may_help = match self.check_put() {
                Err(_) if store.cold_frees_disk_space() => first_refused.elapsed() < MOVES_PATIENCE,
                // The value disks have space, and the next files may move after a flush and a purge.
                Err(_) => self.margin() > Some(0) && first_refused.elapsed() < MOVES_WAIT_MAX,
                Ok(()) => self.0.can_move_files.load(Ordering::Relaxed),
            };
            let waits_for_moves = moves_may_help && begun.elapsed() < MOVES_WAIT_MAX;
            if !waits_for_moves && (!may_become_free || begun.elapsed() >= PUT_WAIT_MAX) {
                return Err(refused);
            }
            sleep(PUT_WAIT_STEP).await;
        }
    }

    /// Returns an error if the disk has no space for a transfer of `bytes` bytes beside the current state.
    /// `freeable_bytes` count as free.
    pub fn check_space_for_snapshot(
        &self,
        store: &Store,
        bytes: u64,
        freeable_bytes: u64,
    ) -> Result<(), KvError> {
        self.measure(store);
        let (available, put_free_min) = self.bytes();
        if let Some(margin) = self.margin().filter(|margin| margin.saturating_add(freeable_bytes) < bytes) {
            return Err(KvError::failed(format!(
                "the data that this node lacks needs {} MiB, but its disks can take only {} MiB: add a value disk",
                bytes >> 20,
                margin.saturating_add(freeable_bytes) >> 20
            )));
        }
        let available = available.saturating_add(freeable_bytes);
        // Files that do not fit move to object storage while they arrive. The sender does not tell how much must stay.
        let bytes = if self.0.can_move_files.load(Ordering::Relaxed) { 0 } else { bytes };
        if available >= bytes.saturating_add(put_free_min) {
            return Ok(());
        }
        Err(KvError::failed(format!(
            "the data that this node lacks needs {} MiB, and {} MiB must stay free, but only {} MiB are free: \
             free disk space",
            bytes >> 20,
            put_free_min >> 20,
            available >> 20
        )))
    }

    /// Admits a put or delete of `bytes` bytes into the log, unless the disk has no space for it.
    ///
    /// Other programs may use disk space after a measurement. So at most half of the reserve file's size is
    /// admitted before the next measurement. The write that causes a measurement does not count towards the next
    /// half, because it is checked against the new free space.
    pub async fn admit_write(&self, store: &Arc<Store>, bytes: u64) -> Result<(), KvError> {
        self.admit(KEPT_BY_CLIENT_WRITES, store, bytes).await
    }

    /// Admits an entry without operations: the first entry of a new leader, or a timestamp entry.
    pub async fn admit_blank(&self, store: &Arc<Store>) -> Result<(), KvError> {
        let bytes = 0;
        self.admit(KEPT_BY_BLANK_ENTRIES, store, bytes).await
    }

    /// Admits `bytes` bytes if 1/`kept_divisor` of the reserve file then stays free.
    async fn admit(&self, kept_divisor: u64, store: &Arc<Store>, bytes: u64) -> Result<(), KvError> {
        // Each sync writes whole blocks, and even a short entry may be synced alone.
        let bytes = bytes.max(1).next_multiple_of(BLOCK as u64);
        let admitted = self.0.admitted.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
        let reserve_bytes = self.0.reserve_file.bytes_max();
        let unmeasured_max = if reserve_bytes == 0 { UNMEASURED_MAX } else { reserve_bytes / 2 };
        if admitted > unmeasured_max {
            let (guard, store) = (self.clone(), store.clone());
            let measured = run_blocking(move || guard.measure(&store)).await;
            measured.map_err(|error| {
                KvError::unavailable(format!("write not started, so it is safe to retry: {error}"))
            })?;
        }
        self.check_space(kept_divisor, bytes)?;
        let subtract = |available: u64| Some(available.saturating_sub(bytes));
        let _ = self.0.available.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract);
        Ok(())
    }

    /// Returns an error unless `bytes` bytes fit on the disk, and 1/`kept_divisor` of the reserve file then
    /// still stays free.
    fn check_space(&self, kept_divisor: u64, bytes: u64) -> Result<(), KvError> {
        let Measured { reserve_file, available, .. } = &*self.0;
        let kept_bytes = reserve_file.bytes_max() / kept_divisor;
        if available.load(Ordering::Relaxed) >= kept_bytes.saturating_add(bytes) {
            return self.check_files(DELETE_FREE_FILES_MIN);
        }
        Err(texts::disk_full())
    }

    /// Returns the problem of this node's disk, if there is any, for the cluster's health report.
    pub fn problems(&self, node: u64) -> Vec<Problem> {
        let further_bytes = 0;
        let checks = [
            (DISK_FULL, self.check_space(KEPT_BY_CLIENT_WRITES, further_bytes)),
            (DISK_LOW, self.check_put()),
            (DISK_TIGHT, self.check_long_values()),
        ];
        let Some((kind, Err(refused))) = checks.into_iter().find(|(_, check)| check.is_err()) else {
            return Vec::new();
        };
        let why = if let KvError::Failed(why) = refused { why } else { refused.to_reason() };
        let message = format!("node {node}: {why}");
        // These refusals have only figures and advice, and each writer gets them.
        vec![Problem::new(Some(node), kind, message).vouched()]
    }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use kv_vfs::{IoMode, MemVfs, Vfs as _};

    use super::*;
    use crate::raft::storage_tests::store_on;

    const MIB: u64 = 1 << 20;

    fn guard(disk: &MemVfs) -> DiskGuard {
        disk.set_space(1 << 30);
        DiskGuard::new(
            Reserve::open(Arc::new(disk.clone()), PathBuf::from("/RESERVE"), 16 * MIB),
            &FixedLimits::default(),
        )
    }

    /// Catches: a guard that lets deletes use the space for votes, or that does not refill the reserve.
    #[test]
    fn deletes_go_on_for_longer_than_puts() {
        let disk = MemVfs::new();
        let guard = guard(&disk);
        let kinds = |available_bytes| {
            guard.update(DiskSpace { available_bytes, reserve_bytes: 90 * MIB });
            guard.problems(7).into_iter().map(|problem| problem.kind).collect::<Vec<_>>()
        };
        assert!(kinds(90 * MIB).is_empty());
        let reserve_file_bytes =
            disk.open_read(&PathBuf::from("/RESERVE"), IoMode::Buffered).unwrap().len().unwrap();
        assert_eq!(reserve_file_bytes, 16 * MIB);
        assert_eq!(kinds(90 * MIB - 1), ["disk-low"]);
        // Deletes need 1/8 of the reserve file: 2 of 16 MiB.
        assert_eq!(kinds(2 * MIB), ["disk-low"]);
        assert_eq!(kinds(2 * MIB - 1), ["disk-full"]);
        assert!(matches!(guard.check_space(KEPT_BY_CLIENT_WRITES, 0), Err(KvError::Failed(_))));
    }

    /// Catches: a put that is refused while the disk holds data which others can do without.
    #[test]
    fn the_least_important_goes_first_and_all_of_it_before_puts() {
        let disk = MemVfs::new();
        let guard = guard(&disk);
        let all =
            [Keeps::LogForMembers, Keeps::SentSnapshots, Keeps::Backups, Keeps::Scans, Keeps::PastRevisions];
        let given_up = |available_bytes| {
            guard.update(DiskSpace { available_bytes, reserve_bytes: 100 * MIB });
            all.map(|kept| guard.gives_up(kept)).into_iter().filter(|is_given_up| *is_given_up).count()
        };
        assert_eq!([200, 199, 179, 159, 139, 119].map(|mib| given_up(mib * MIB)), [0, 1, 2, 3, 4, 5]);
        assert!(guard.check_put().is_ok());
        assert!(!guard.ends(Keeps::Scans, 32 * MIB - 1) && guard.ends(Keeps::Scans, 32 * MIB));
    }

    /// Catches: puts at full speed until the disk is full, which then all wait for a whole move.
    #[tokio::test(start_paused = true)]
    async fn puts_get_slower_as_the_space_shrinks() {
        let guard = guard(&MemVfs::new());
        let wait_ms = |available_mib: u64| {
            guard.update(DiskSpace { available_bytes: available_mib * MIB, reserve_bytes: 100 * MIB });
            guard.next_turn(MIB).map(|turn| (turn - Instant::now()).as_millis())
        };
        // Each put waits behind the earlier ones.
        assert_eq!(
            [200, 164, 164, 116, 100].map(wait_ms),
            [None, Some(62), Some(125), Some(375), Some(2_000)]
        );
    }

    /// Catches: puts that use the space of GC in the data directory; uploads that ignore the value disks.
    #[test]
    fn value_disks_decide_the_space_for_puts() {
        let guard = guard(&MemVfs::new());
        guard.update(DiskSpace { available_bytes: 100 * MIB, reserve_bytes: 90 * MIB });
        guard.0.margin.store(900 * MIB, Ordering::Relaxed);
        assert_eq!((guard.free_for_puts(), guard.reported_free_bytes()), (900 * MIB, 900 * MIB));
        assert!(guard.check_put().is_ok());
        guard.0.margin.store(0, Ordering::Relaxed);
        let problem = guard.problems(1).remove(0);
        assert!(problem.kind == DISK_LOW && problem.message.contains("value disks"), "{problem:?}");
    }

    /// Catches: the advice to delete keys alone, which frees nothing under a keep rule.
    #[test]
    fn full_disk_names_old_versions_if_a_bucket_keeps_them() {
        let guard = guard(&MemVfs::new());
        guard.update(DiskSpace { available_bytes: 50 * MIB, reserve_bytes: 90 * MIB });
        for keeps_versions in [false, true] {
            guard.0.keeps_versions.store(keeps_versions, Ordering::Relaxed);
            assert_eq!(guard.problems(1)[0].message.contains("bucket prune"), keeps_versions);
        }
    }

    /// Catches: a disk without inodes that counts as free, until the log cannot begin a new file.
    #[tokio::test]
    async fn a_disk_without_inodes_is_full() {
        let disk = MemVfs::new();
        let guard = guard(&disk);
        kv_vfs::create_dir(&disk, Path::new("/data")).unwrap();
        let store = store_on(&disk);
        let admits = async |free_files| {
            disk.set_free_files(free_files);
            guard.measure(&store);
            (guard.check_put().is_ok(), guard.admit_write(&store, 1).await.is_ok())
        };
        assert_eq!(admits(64).await, (true, true));
        assert_eq!(admits(63).await, (false, true));
        assert_eq!(admits(8).await, (false, true));
        assert_eq!(admits(7).await, (false, false));
    }

    /// Catches: a quota that ends the process, because the file system seems to have space.
    #[test]
    fn a_quota_counts_as_a_full_disk() {
        let disk = MemVfs::new();
        let guard = guard(&disk);
        guard.update(DiskSpace { available_bytes: 500 * MIB, reserve_bytes: 90 * MIB });
        assert!(guard.check_put().is_ok());
        disk.open(Path::new("/RESERVE"), IoMode::Buffered).unwrap().set_len(4 * MIB).unwrap();
        let free = disk.space(Path::new("/")).unwrap().available;
        disk.create(Path::new("/other"), IoMode::Buffered).unwrap().preallocate(free).unwrap();
        let guard = DiskGuard::new(
            Reserve::open(Arc::new(disk), PathBuf::from("/RESERVE"), 16 * MIB),
            &FixedLimits::default(),
        );
        guard.update(DiskSpace { available_bytes: 500 * MIB, reserve_bytes: 90 * MIB });
        assert!(guard.check_put().is_err());
    }

    /// Catches: a log that accepts more than the reserve file has while another program fills the disk.
    #[tokio::test]
    async fn bytes_admitted_between_two_measurements_have_space() {
        let disk = MemVfs::new();
        let guard = guard(&disk);
        kv_vfs::create_dir(&disk, Path::new("/data")).unwrap();
        let store = store_on(&disk);
        guard.measure(&store);
        guard.admit_write(&store, 4 * MIB).await.unwrap();
        // Another program fills the disk. The store of this test does not see the reserve file, so
        // `set_space` stands for free space plus reserve file.
        disk.set_space(0);
        // Up to 8 MiB, half of the reserve file, are admitted without a new measurement.
        guard.admit_write(&store, 4 * MIB).await.unwrap();
        let refused = guard.admit_write(&store, 1).await.unwrap_err();
        assert!(matches!(refused, KvError::Failed(_)), "{refused}");
        // Each short write counts as a whole block, because it may need one. So the reserve file is enough.
        disk.set_space(16 * MIB);
        guard.measure(&store);
        disk.set_space(0);
        let mut blocks = 0;
        while guard.admit_write(&store, 50).await.is_ok() {
            blocks += 1;
        }
        assert!(blocks <= 16 * MIB / BLOCK as u64, "{blocks}");
        disk.set_space(1 << 30);
        guard.measure(&store);
        guard.admit_write(&store, 100 * MIB).await.unwrap();
        assert!(guard.admit_write(&store, 1 << 30).await.is_err(), "more than the free space");
    }
}
