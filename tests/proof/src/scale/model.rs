//! A store with the files and tables of 10 TB in values of 64 KiB, on 5 GB of disk.
//!
//! Lengths of files are divided by 2,048, numbers of keys by 11, and lengths of tables by 29. Each segment has a key of each
//! table, as with random keys at full size. All workers run on the calling thread, whose processor time is measured.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::cold::waiting;
use kv_lsm::gc::GcOptions;
use kv_lsm::transfer::RoundLimits;
use kv_lsm::{Options, Store, StoreError, VerifiableFile};
use kv_manifest::names::{self, FileName};
use kv_vfs::{Patience, Vfs};
use kv_vlog::{Op, UploadId};
use rustix::time::{ClockId, clock_gettime};

use super::disk::MeteredDisk;
use super::versions::{BUCKETS, keep_rules};
use super::{Goal, Report, ScaleFigure, random_key};
use crate::allocator::allocated_bytes;
use crate::leader::{SoleVoter, join};
use crate::node::put;
use crate::transfer::{LocalRound, transfer};
use crate::world::TestProcess;

/// Number of segment files of 10 TB.
pub const FILES: u64 = 74_500;
/// Number of values in a segment, and of tables at the full size.
pub(super) const STRIDES: u64 = 183;
const VALUE_BYTES: usize = 256;
const BYTES_DIVISOR: u64 = 2_048;
const KEYS_DIVISOR: u64 = 11;
const TABLES_DIVISOR: u64 = 29;

pub(super) fn scaled_options() -> Options {
    let (real, segment_bytes) = (Options::default(), 64 << 10);
    let gc = GcOptions {
        emergency_bytes: real.gc.emergency_bytes / BYTES_DIVISOR,
        reserve_bytes: real.gc.reserve_bytes / BYTES_DIVISOR,
        bytes_per_second_max: real.gc.bytes_per_second_max / BYTES_DIVISOR,
        space_floor_bytes: real.gc.space_floor_bytes / BYTES_DIVISOR,
        idle_bytes: real.gc.idle_bytes / BYTES_DIVISOR,
        ..real.gc
    };
    Options {
        gc,
        separate_bytes_min: VALUE_BYTES as u64 / 2,
        segment_bytes: segment_bytes..=segment_bytes,
        group_bytes_max: 16 << 10,
        log_flush_bytes_max: real.log_flush_bytes_max / BYTES_DIVISOR,
        base_bytes: real.base_bytes / BYTES_DIVISOR,
        recycled_bytes_max: real.recycled_bytes_max / BYTES_DIVISOR,
        block_cache_bytes: real.block_cache_bytes / KEYS_DIVISOR,
        table_bytes: real.table_bytes / TABLES_DIVISOR,
        ..real
    }
}

/// Returns options with which a store takes many writes quickly: it flushes and compacts rarely.
fn loading_options() -> Options {
    let scaled = scaled_options();
    let gc = GcOptions { automatic: false, ..scaled.gc };
    Options { log_flush_bytes_max: 1 << 30, gc, ..scaled }
}

pub(super) fn key(segment: u64, stride: u64) -> Bytes {
    [&[stride as u8][..], &random_key(segment * STRIDES + stride)].concat().into()
}

/// The stores of one measurement.
pub(super) struct ScaleModel<'a> {
    pub vfs: Arc<dyn Vfs>,
    pub dir: PathBuf,
    disk: MeteredDisk,
    pub files: u64,
    pub value: Bytes,
    report: Report<'a>,
}

/// Measures a store with so many files, in subdirectories of `dir`.
///
/// # Errors
/// Those of the stores.
pub fn run(vfs: &Arc<dyn Vfs>, dir: &Path, files: u64, report: Report<'_>) -> Result<(), StoreError> {
    run_versions(vfs, dir, files, report)?;
    let mut model = ScaleModel::new(vfs, dir, files, report);
    model.load()?;
    model.measure_rest()?;
    model.measure_parts()?;
    model.measure_absence()?;
    model.measure_cold_absence()?;
    model.measure_first_copy()?;
    model.measure_gc()?;
    model.measure_history()
}

/// Measures only the part of [`run`] that concerns versions and buckets.
///
/// # Errors
/// Those of the stores.
pub fn run_versions(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    files: u64,
    report: Report<'_>,
) -> Result<(), StoreError> {
    let mut model = ScaleModel::new(vfs, dir, files, report);
    model.measure_buckets()?;
    model.measure_versions()
}

/// Measures only the part of [`run`] that concerns the history of the manifest.
///
/// # Errors
/// Those of the store.
pub fn run_history(vfs: &Arc<dyn Vfs>, dir: &Path, files: u64, report: Report<'_>) -> Result<(), StoreError> {
    let mut model = ScaleModel::new(vfs, dir, files, report);
    model.load()?;
    model.measure_history()
}

impl<'a> ScaleModel<'a> {
    fn new(vfs: &Arc<dyn Vfs>, dir: &Path, files: u64, report: Report<'a>) -> Self {
        let (disk, value) = (MeteredDisk::new(vfs.clone()), TestRng(1).bytes(VALUE_BYTES));
        Self { vfs: vfs.clone(), dir: dir.into(), disk, files, value, report }
    }

    pub(super) fn open(&self, name: &str, options: Options) -> Result<SoleVoter, StoreError> {
        SoleVoter::open(TestProcess::new(()), &self.disk.vfs(), &self.dir.join(name), options)
    }

    pub(super) fn note(&mut self, name: &'static str, value: f64, goal: Goal) {
        (self.report)(ScaleFigure::new(name, value, goal));
    }

    /// Writes these keys. Each entry fills one file.
    fn write(&self, voter: &SoleVoter, mut keys: impl Iterator<Item = Bytes>) -> Result<(), StoreError> {
        loop {
            let ops: Vec<Op> =
                keys.by_ref().take(STRIDES as usize).map(|key| put(key, self.value.clone())).collect();
            if ops.is_empty() {
                return Ok(());
            }
            voter.write(ops)?;
        }
    }

    fn load(&mut self) -> Result<(), StoreError> {
        let leader = self.open("leader", loading_options())?;
        leader.write(vec![keep_rules(BUCKETS)])?;
        self.write(&leader, keys_of(0..self.files))?;
        leader.settle()?;
        let state = leader.store.state();
        self.note("segment files", state.segments.len() as f64, Goal::AtLeast(self.files as f64));
        self.note("tables", state.tables.len() as f64, Goal::None);
        let entries = state.tables.values().map(|table| table.refs.len()).sum::<usize>() as f64;
        self.note(
            "entries of the manifest after a full compaction",
            entries,
            Goal::AtMost(40.0 * self.files as f64),
        );
        leader.store.close()
    }

    fn measure_rest(&mut self) -> Result<(), StoreError> {
        const IDLE: Duration = Duration::from_secs(1_200);
        let before = allocated_bytes();
        let (leader, seconds) = timed(|| self.open("leader", scaled_options()));
        let leader = leader?;
        self.note("start: seconds", seconds, Goal::None);
        leader.process.advance(Duration::from_secs(60));
        let memory = (allocated_bytes() - before) as f64 / f64::from(1 << 20);
        self.note("memory with empty caches: MiB", memory, Goal::MachineAtMost(400.0));
        let idle = if self.files == FILES { IDLE } else { IDLE / 20 };
        let ((), seconds) = timed(|| leader.process.advance(idle));
        self.note("idle: percent of a core", 100.0 * seconds / idle.as_secs_f64(), Goal::MachineAtMost(1.0));
        let (stats, seconds) = timed(|| leader.store.stats());
        stats?;
        self.note("figures of the engine for the metrics: ms", 1e3 * seconds, Goal::MachineAtMost(20.0));
        let mut files = leader.store.files();
        files.retain(|file| matches!(file, VerifiableFile::Segment(_)));
        let (verified, seconds) =
            timed(|| files.iter().try_for_each(|file| leader.store.verify_file(*file).map(drop)));
        verified?;
        self.note("scrub: ms for each segment", 1e3 * seconds / files.len() as f64, Goal::MachineAtMost(0.5));
        leader.store.close()
    }

    /// A member misses the overwrites of each hundredth key.
    fn measure_absence(&mut self) -> Result<(), StoreError> {
        let leader = self.open("leader", loading_options())?;
        leader.store.linked_checkpoint(&self.dir.join("away"))?;
        self.write(&leader, keys_of(0..self.files).step_by(100))?;
        leader.purge()?;
        let away = self.open("away", scaled_options())?;
        let missed = leader.store.live_bytes() as f64 / 101.0;
        let space_before = self.data_bytes("away")?;
        let (staged, traffic) = self.disk.measure(|| {
            let (round, sent_bytes) = LocalRound::until_filled(&leader.store, &away.store, round_limits())?;
            Ok::<_, StoreError>((round.adopt(|| {})?, sent_bytes))
        });
        let (staged, sent_bytes) = staged?;
        let extra_bytes = self.data_bytes("away")? - space_before;
        staged.install(&away.store)?;
        let tables = away.store.tables().iter().map(|table| table.bytes).sum::<u64>() as f64;
        let beyond_tables = |bytes: u64| (bytes as f64 - tables) / missed;
        self.note("absence: values sent for each missed one", sent_bytes as f64 / missed, Goal::AtMost(1.05));
        let written = beyond_tables(traffic.written_bytes);
        self.note("absence: written besides the tables, for each missed byte", written, Goal::AtMost(1.3));
        let extra = beyond_tables(extra_bytes);
        self.note("absence: space besides the tables, for each missed byte", extra, Goal::AtMost(1.3));
        assert_same_keys(&leader.store, &away.store)?;
        drop(away);
        self.remove("away")?;
        leader.store.close()
    }

    /// The same absence of a member whose files are cold. It has a sixteenth of the files, because its object store is in memory.
    fn measure_cold_absence(&mut self) -> Result<(), StoreError> {
        let files = self.files / 16;
        let leader = self.open("warm", loading_options())?;
        self.write(&leader, keys_of(0..files))?;
        leader.settle()?;
        leader.store.linked_checkpoint(&self.dir.join("cold"))?;
        self.write(&leader, keys_of(0..files).step_by(100))?;
        leader.purge()?;

        let process = TestProcess::new(());
        let objects = process.objects();
        let mut options = Options { cold: process.options().cold, ..scaled_options() };
        options.gc.age_min = Duration::ZERO;
        let away = SoleVoter::open(process, &self.disk.vfs(), &self.dir.join("cold"), options)?;
        away.process.advance(Duration::from_secs(60));
        let cold_files = away.store.cold_status().files as f64;
        self.note("absence with cold files: files", cold_files, Goal::AtLeast((files * 9 / 10) as f64));
        let requests_before = objects.requests();
        transfer(&leader.store, &away.store, round_limits())?;
        let requests = (objects.requests() - requests_before) as f64;
        self.note("absence with cold files: requests to the object store", requests, Goal::AtMost(0.0));
        waiting(Patience::Background, || assert_same_keys(&leader.store, &away.store))?;
        drop((leader, away));
        self.remove("warm")?;
        self.remove("cold")
    }

    /// The receiver is killed three times, and so is the sender.
    fn measure_first_copy(&mut self) -> Result<(), StoreError> {
        let (mut leader, mut new) =
            (self.open("leader", loading_options())?, self.open("new", scaled_options())?);
        let began = processor_seconds();
        let mut sent_bytes = 0;
        let mut total_bytes = 0;
        let mut batch_bytes = 0;
        for kill in 0..6 {
            let mut round = LocalRound::begin(&leader.store, &new.store, round_limits())?;
            let totals = round.totals();
            total_bytes = total_bytes.max(totals.lacking_bytes);
            batch_bytes = batch_bytes.max(totals.round_bytes / 256 + (64 << 10));
            sent_bytes += round.send(totals.round_bytes / 2)?;
            if kill % 2 == 0 {
                drop((round, new));
                new = self.open("new", scaled_options())?;
            } else {
                round.save()?;
                drop((round, leader));
                leader = self.open("leader", loading_options())?;
            }
        }
        sent_bytes += transfer(&leader.store, &new.store, round_limits())?;
        self.note("first copy: seconds of both sides", processor_seconds() - began, Goal::None);
        let batches = (sent_bytes - total_bytes) as f64 / batch_bytes as f64;
        self.note("first copy: batches sent twice, in 3 kills of each side", batches, Goal::AtMost(3.0));
        let files = |voter: &SoleVoter| voter.store.state().segments.len() as f64;
        self.note(
            "first copy: files for each one of the sender",
            files(&new) / files(&leader),
            Goal::AtMost(1.1),
        );
        assert_same_keys(&leader.store, &new.store)?;
        drop(new);
        self.remove("new")?;
        leader.store.close()
    }

    /// Half of the values in each 32nd file are deleted.
    fn measure_gc(&mut self) -> Result<(), StoreError> {
        let leader = self.open("leader", loading_options())?;
        let keys = (0..self.files).step_by(32).flat_map(|segment| keys_of(segment..segment + 1)).step_by(2);
        let deletes: Vec<Op> = keys.map(|key| Op::Delete { key }).collect();
        deletes.chunks(1_000).try_for_each(|ops| leader.write(ops.to_vec()))?;
        leader.settle()?;
        leader.store.close()?;
        drop(leader);
        // With this goal, GC collects each file that has enough garbage.
        let scaled = scaled_options();
        let gc = GcOptions { space_amplification_goal: 1.001, ..scaled.gc };
        let leader = self.open("leader", Options { gc, ..scaled })?;
        let began = processor_seconds();
        let mut read_bytes = 0;
        let mut pass_bytes = 0;
        let mut idle_seconds = 0;
        while idle_seconds < 60 {
            let runs = leader.store.gc_stats().runs;
            let ((), traffic) = self.disk.measure(|| leader.process.advance(Duration::from_secs(1)));
            idle_seconds = if leader.store.gc_stats().runs == runs { idle_seconds + 1 } else { 0 };
            read_bytes += traffic.table_read_bytes;
            // The first job reads all references.
            pass_bytes = if runs == 0 { read_bytes } else { pass_bytes };
        }
        let done = leader.store.gc_stats();
        self.note("GC: collected files", done.files as f64, Goal::AtLeast((self.files / 40) as f64));
        self.note("GC: ms for each job", 1e3 * (processor_seconds() - began) / done.runs as f64, Goal::None);
        let references = read_bytes as f64 / pass_bytes as f64 * (self.files * STRIDES) as f64;
        let of_files = references / done.values as f64;
        self.note("GC: references read for each one of its files", of_files, Goal::AtMost(128.0));
        leader.store.close()
    }

    /// Compares the time of a flush for two numbers of parts.
    fn measure_parts(&mut self) -> Result<(), StoreError> {
        const FLUSHES: u64 = 51;
        let voter = self.open("parts", Options { separate_bytes_min: 1, ..Options::default() })?;
        let parts = vec![self.value.clone(); 1_000];
        let time_after = |uploads: Range<u64>| {
            for number in uploads {
                let list = voter.upload(UploadId([number as u8; _]), &parts)?;
                voter.write(vec![join(random_key(number), &list)])?;
            }
            voter.settle()?;
            let mut times = Vec::new();
            for number in 0..FLUSHES {
                voter.write(vec![put(format!("~{number}").into(), self.value.clone())])?;
                let (flushed, seconds) = timed(|| voter.store.flush().and_then(|()| voter.store.stats()));
                times.push(flushed.map(|_| seconds)?);
            }
            times.sort_by(f64::total_cmp);
            Ok::<_, StoreError>(times[times.len() / 2])
        };
        let uploads = (20 * self.files / FILES).max(1);
        let (few, many) = (time_after(0..uploads)?, time_after(uploads..10 * uploads)?);
        self.note("flush: time with ten times the parts", many / few, Goal::MachineAtMost(2.0));
        Ok(())
    }

    /// Returns the length of all files but the manifest and its history, which are not scaled down.
    fn data_bytes(&self, name: &str) -> Result<u64, StoreError> {
        let files = self.vfs.list(&self.dir.join(name))?;
        let is_manifest =
            |name: &str| names::is_history(name) || matches!(names::parse(name), Some(FileName::Manifest(_)));
        Ok(files.iter().filter(|file| !is_manifest(&file.name)).map(|file| file.len).sum())
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), StoreError> {
        let dir = self.dir.join(name);
        Ok(self.vfs.list(&dir)?.iter().try_for_each(|file| self.vfs.remove(&dir.join(&file.name)))?)
    }
}

fn keys_of(segments: Range<u64>) -> impl Iterator<Item = Bytes> {
    segments.flat_map(|segment| (0..STRIDES).map(move |stride| key(segment, stride)))
}

fn round_limits() -> RoundLimits {
    let real = RoundLimits::default();
    RoundLimits {
        values_max: real.values_max / KEYS_DIVISOR,
        bytes_max: real.bytes_max / BYTES_DIVISOR,
        ..real
    }
}

/// Compares all keys and revisions, and reads each thousandth value of `copy`, which verifies it.
fn assert_same_keys(original: &Store, copy: &Store) -> Result<(), StoreError> {
    let mut copied = copy.scan(Default::default())?;
    for (number, item) in original.scan(Default::default())?.enumerate() {
        let (item, found) = (item?, copied.next().expect("a key is missing")?);
        assert_eq!((&item.key, item.revision), (&found.key, found.revision));
        if number.is_multiple_of(1_000) {
            assert!(copy.get(&item.key, None)?.is_some());
        }
    }
    assert!(copied.next().is_none());
    Ok(())
}

/// Runs `work`. Returns its result, and its processor time in seconds.
pub(super) fn timed<T>(work: impl FnOnce() -> T) -> (T, f64) {
    let began = processor_seconds();
    (work(), processor_seconds() - began)
}

fn processor_seconds() -> f64 {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default().as_secs_f64()
}
