//! A store with the cold files of 100 TB on twelve value disks, but with one short value in each file.
//!
//! All workers run on the calling thread, whose processor time is measured.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::cold::{self, ColdOptions, DiskSetOptions, open_disks};
use kv_lsm::gc::GcOptions;
use kv_lsm::{Options, StoreError};
use kv_vfs::Vfs;

use super::disk::MeteredDisk;
use super::model::{scaled_options, timed};
use super::{Goal, Report, ScaleFigure, random_key};
use crate::allocator::allocated_bytes;
use crate::cold::set_of;
use crate::leader::SoleVoter;
use crate::node::put;
use crate::world::TestProcess;

/// Number of cold files of 100 TB.
pub const FILES: u64 = 200_000;
const DISKS: usize = 12;
/// With its headers, a value nearly fills two blocks. With one, a merge of files would free all that they take.
const VALUE_BYTES: usize = 7_900;
/// Number of files that are written before they move, while the store is loaded.
const LOADED_AT_ONCE: u64 = 5_000;
/// Interval at which a node asks for the state of its disks.
const STATUS_INTERVAL: Duration = Duration::from_millis(250);
/// Simulated time without a move after which the remaining files count as never moved.
const MOVE_WAIT_MAX: Duration = Duration::from_secs(600);

/// One measurement.
struct DisksModel<'a> {
    disk: MeteredDisk,
    dir: PathBuf,
    files: u64,
    value: Bytes,
    starts: u64,
    report: Report<'a>,
}

/// Measures a store with so many cold files, in subdirectories of `dir`.
///
/// # Errors
/// Those of the store.
pub fn run(vfs: &Arc<dyn Vfs>, dir: &Path, files: u64, report: Report<'_>) -> Result<(), StoreError> {
    let value = TestRng(1).bytes(VALUE_BYTES);
    let mut model =
        DisksModel { disk: MeteredDisk::new(vfs.clone()), dir: dir.into(), files, value, starts: 0, report };
    model.paths().iter().try_for_each(|path| vfs.create_dir_all(path))?;
    model.load()?;
    model.measure_rest_and_moves()?;
    vfs.rename(&model.paths()[0], &dir.join("away"))?;
    model.measure_absent_disk()
}

impl DisksModel<'_> {
    fn paths(&self) -> Vec<PathBuf> {
        (0..DISKS).map(|number| self.dir.join(format!("disk{number}"))).collect()
    }

    fn note(&mut self, name: &'static str, value: f64, goal: Goal) {
        (self.report)(ScaleFigure::new(name, value, goal));
    }

    /// Opens the disks and the store. With `is_loading`, the store flushes rarely, and collects nothing.
    fn open(&mut self, is_loading: bool) -> Result<SoleVoter, StoreError> {
        let process = TestProcess::new(());
        let vfs = self.disk.vfs();
        let data_dir = self.dir.join("data");
        kv_vfs::create_dir(&*vfs, &data_dir)?;
        self.starts += 1;
        let set_options = DiskSetOptions {
            data_dir: data_dir.clone(),
            paths: self.paths(),
            seed: self.starts,
            threads: 0,
            ..DiskSetOptions::default()
        };
        let on_disks = ColdOptions::on_disks(open_disks(&process.environment(&vfs), set_options)?);
        let scaled = scaled_options();
        let options = Options {
            cold: ColdOptions { disk_percent: 0, value_bytes_min: 0, ..on_disks },
            // GC plans as usual, but must not take the headers of these short files for garbage.
            gc: GcOptions {
                automatic: !is_loading,
                garbage_ratio_min: 0.99,
                idle_bytes: 1 << 50,
                space_floor_bytes: 1 << 50,
                ..scaled.gc.clone()
            },
            log_flush_bytes_max: 1 << 30,
            recycled_bytes_max: 0,
            ..scaled
        };
        SoleVoter::open(process, &vfs, &data_dir, options)
    }

    /// Writes one complete file for each number, and flushes. The files move after a purge.
    fn write(&self, voter: &SoleVoter, numbers: Range<u64>) -> Result<(), StoreError> {
        for number in numbers {
            voter.write(vec![put(random_key(number), self.value.clone())])?;
            voter.store.log().end_segment()?;
        }
        // This entry begins the next segment, so that recovery needs none of the others.
        voter.write(vec![put("last".into(), Bytes::new())])?;
        voter.store.flush()?;
        voter.process.run_until_idle();
        Ok(())
    }

    /// Writes these files, and returns the processor time of their purge and their moves, in seconds.
    fn write_and_move(&self, voter: &SoleVoter, numbers: Range<u64>) -> Result<f64, StoreError> {
        let objects = || voter.store.cold_status().counters.moved_files;
        let goal = objects() + numbers.end - numbers.start;
        self.write(voter, numbers)?;
        let (purged, seconds) = timed(|| {
            voter.purge()?;
            let mut waited = Duration::ZERO;
            while objects() < goal {
                let before = objects();
                voter.process.advance(STATUS_INTERVAL);
                waited = if objects() == before { waited + STATUS_INTERVAL } else { Duration::ZERO };
                assert!(waited < MOVE_WAIT_MAX, "{before} of {goal} files have moved");
            }
            Ok(())
        });
        purged.map(|()| seconds)
    }

    fn load(&mut self) -> Result<(), StoreError> {
        let is_loading = true;
        let voter = self.open(is_loading)?;
        let (loaded, seconds) = timed(|| {
            (0..self.files).step_by(LOADED_AT_ONCE as usize).try_for_each(|first| {
                self.write_and_move(&voter, first..self.files.min(first + LOADED_AT_ONCE)).map(drop)
            })
        });
        loaded?;
        voter.settle()?;
        self.note("cold files", voter.store.cold_status().files as f64, Goal::AtLeast(self.files as f64));
        self.note(
            "load: ms for the write and the move of each file",
            1e3 * seconds / self.files as f64,
            Goal::None,
        );
        let fullest = set_of(&voter.store).disks().iter().map(|disk| disk.objects).max().unwrap_or(0);
        let share = fullest as f64 * DISKS as f64 / self.files as f64;
        self.note("files on the fullest disk, for those of an even share", share, Goal::AtMost(1.5));
        voter.store.close()
    }

    fn measure_rest_and_moves(&mut self) -> Result<(), StoreError> {
        const SINGLE_FILES: u64 = 20;
        let before = allocated_bytes();
        let is_loading = false;
        let (voter, seconds) = timed(|| self.open(is_loading));
        let voter = voter?;
        self.note("start: seconds", seconds, Goal::MachineAtMost(30.0));
        voter.process.advance(Duration::from_secs(60));
        self.note(
            "memory: MiB",
            allocated_bytes().saturating_sub(before) as f64 / f64::from(1 << 20),
            Goal::None,
        );
        let (percent, traffic) = self.disk.measure(|| self.idle_percent(&voter));
        self.note("idle: percent of a core", percent?, Goal::MachineAtMost(2.0));
        self.note("idle: bytes read or written", traffic.passed_bytes as f64, Goal::AtMost(0.0));
        self.note(
            "collected files",
            voter.store.cold_status().counters.collected_files as f64,
            Goal::AtMost(0.0),
        );
        self.note("missing files", cold::missing(&voter.store).files as f64, Goal::AtMost(0.0));

        let queued = self.files / 200 + 1;
        let seconds = self.write_and_move(&voter, self.files..self.files + queued)?;
        self.note(
            "move: ms for each of many files",
            1e3 * seconds / queued as f64,
            Goal::MachineAtMost(20.0),
        );
        let mut seconds = 0.0;
        for number in (self.files + queued..).take(SINGLE_FILES as usize) {
            seconds += self.write_and_move(&voter, number..number + 1)?;
        }
        self.note(
            "move: ms for a single file",
            1e3 * seconds / SINGLE_FILES as f64,
            Goal::MachineAtMost(20.0),
        );
        voter.store.close()
    }

    fn measure_absent_disk(&mut self) -> Result<(), StoreError> {
        let is_loading = false;
        let (voter, seconds) = timed(|| self.open(is_loading));
        let voter = voter?;
        self.note("with an absent disk: start: seconds", seconds, Goal::MachineAtMost(30.0));
        voter.process.advance(Duration::from_secs(60));
        let missing = cold::missing(&voter.store).files as f64;
        self.note("with an absent disk: missing files", missing, Goal::AtLeast((self.files / 24) as f64));
        let percent = self.idle_percent(&voter)?;
        self.note("with an absent disk: idle: percent of a core", percent, Goal::MachineAtMost(2.0));
        voter.store.close()
    }

    /// Returns the processor time of an idle store, with the calls by which a node watches its disks.
    fn idle_percent(&self, voter: &SoleVoter) -> Result<f64, StoreError> {
        // At the full size, this has each periodic pass over all files.
        let idle = Duration::from_secs(1_200 * self.files / FILES).max(Duration::from_secs(60));
        let store = &voter.store;
        let set = set_of(store);
        let (watched, seconds) = timed(|| {
            (0..idle.as_millis() / STATUS_INTERVAL.as_millis()).try_for_each(|_| {
                voter.process.advance(STATUS_INTERVAL);
                std::hint::black_box((set.disks(), cold::missing(store), store.cold_status()));
                cold::put_margin(store).map(drop)
            })
        });
        watched.map(|()| 100.0 * seconds / idle.as_secs_f64())
    }
}
