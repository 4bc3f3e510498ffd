//! Power loss before and after every mutating file operation of a workload, and again during the recovery.
//!
//! The workload runs only once. Before each operation, the disk is copied as a power loss would leave it: one
//! copy for each crash model ([`Survival`]). Each copy is opened and compared with the model of the data at
//! that time. The state before an operation is also the state after the previous one, so one check covers
//! both.
//!
//! Crash models often leave the same disk, such as all that differ only in names while no name is unsynced. The engine
//! is deterministic, so such a disk is opened only once.
//!
//! Each copy must open, even if the crash interrupted the creation of the data directory.

mod figures;
mod image;
mod subject;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kv_vfs::{MemVfs, PendingOperation, Survival};
use parking_lot::Mutex;

use crate::coverage::Coverage;
use crate::share::{PanicContext, for_each};
use crate::world::{TestProcess, shared};

use image::Image;

pub use figures::Figures;
pub use subject::{Known, Subject};

/// Selects the operations of a workload at which the power is cut.
#[derive(Clone, Copy, Debug)]
pub struct Share {
    /// Cuts the power at every `operations`-th operation. The seed selects the first one.
    pub operations: u64,
    /// Also cuts the power at an operation until this many of its kind were tested: see [`Coverage::note_point`].
    pub of_each_kind: u64,
    /// After every `recoveries`-th of these crashes, the recovery also crashes.
    pub recoveries: u64,
    /// Cuts the power again at every `recovering`-th operation of such a recovery.
    pub recovering: u64,
}

impl Share {
    /// Share for continuous integration.
    pub const QUICK: Self = Self { operations: 2, of_each_kind: 0, recoveries: 12, recovering: 7 };
    /// All operations of workloads, and a third of the operations in every 24th recovery.
    pub const FULL: Self = Self { operations: 1, of_each_kind: 0, recoveries: 24, recovering: 3 };
}

/// Returns all crash models. The random ones use `seed`, which differs for each crash.
pub(crate) fn survivals(seed: u64) -> [Survival; 8] {
    [
        Survival::Synced,
        Survival::Everything,
        Survival::Torn { sector: 512, seed },
        Survival::Torn { sector: 4096, seed },
        Survival::Subset { seed },
        Survival::Subset { seed: seed + 1 },
        Survival::NamesLost { seed },
        Survival::NamesSubset { seed },
    ]
}

/// Returns the crash model of a second crash: with increasing `n`, five models in turn.
fn second_survival(n: u64) -> Survival {
    let [synced, _, torn, _, subset, _, names_lost, names_subset] = survivals(n);
    [synced, torn, subset, names_lost, names_subset][n as usize % 5]
}

/// Runs the workloads of these seeds with all crashes of the share. Returns the figures of each seed.
///
/// # Panics
/// If the data is wrong after a crash. Also prints the seed, the operation and the crash model.
pub fn enumerate<S: Subject>(
    subject: S,
    seeds: &[u64],
    share: Share,
    coverage: &Arc<Coverage>,
) -> Vec<(u64, Figures)> {
    let figures = Mutex::new(Vec::new());
    for_each(seeds, |seed| {
        let run = Arc::new(Enumeration {
            subject,
            seed: *seed,
            share,
            coverage: coverage.clone(),
            figures: Mutex::default(),
            failed: AtomicBool::new(false),
        });
        run.run_workload();
        figures.lock().push((*seed, *run.figures.lock()));
    });
    figures.into_inner()
}

struct Enumeration<S> {
    subject: S,
    seed: u64,
    share: Share,
    coverage: Arc<Coverage>,
    figures: Mutex<Figures>,
    failed: AtomicBool,
}

impl<S: Subject> Enumeration<S> {
    /// Runs the workload, and tests the crashes of the share.
    fn run_workload(self: &Arc<Self>) {
        let _doing = PanicContext(format!("{} workload of seed {}", S::NAME, self.seed));
        let (disk, process) = (MemVfs::new(), TestProcess::new(S::Known::default()));
        self.subject.prepare(self.seed, &disk, &process, &self.coverage);
        let (this, watched) = (self.clone(), process.clone());
        disk.before_each(move |pending| this.crash_before(pending, &watched));
        let ended = self.subject.run(self.seed, &shared(&disk), &process);
        disk.unwatch();
        assert!(!self.failed.load(Ordering::SeqCst), "seed {}: the data is wrong after a crash", self.seed);
        ended.unwrap_or_else(|error| panic!("seed {}: failed without a crash: {error}", self.seed));
        // Crashes after the last operation.
        let seed = disk.operations() + 1;
        for survival in survivals(seed).into_iter().take(S::CRASH_MODELS) {
            self.check(&disk.crash_clone(&survival), &process, Some(seed));
        }
    }

    /// Tests the crashes before an operation of the workload. A failure is only recorded here and reported at
    /// the end, because a panic would unwind through the engine in the middle of its work.
    fn crash_before(&self, pending: &PendingOperation<'_>, process: &TestProcess<S::Known>) {
        let n = pending.number();
        let is_in_turn = n % self.share.operations == self.seed % self.share.operations;
        let is_rare = || self.coverage.count_points(process.worker(), pending.op()) < self.share.of_each_kind;
        if self.failed.load(Ordering::SeqCst) || !(is_in_turn || is_rare()) {
            return;
        }
        self.figures.lock().operations += 1;
        self.coverage.note_point(process.stage(), process.worker(), pending.op());
        process.known().under_way(&mut |what| self.coverage.note(format!("{what} under way")));
        let tested = catch_unwind(AssertUnwindSafe(|| {
            let _doing = PanicContext(format!(
                "seed {}, power lost before operation {n}: {:?}",
                self.seed,
                pending.op()
            ));
            let crash_recovery = (n / self.share.operations).is_multiple_of(self.share.recoveries);
            // Disks that were tested, each with the figures that its test has added.
            let mut tested: Vec<(Image, Figures)> = Vec::new();
            // Check one of the eight crash models thoroughly, each in turn. It comes first, so that it is never
            // skipped. The number of the operation is also the seed.
            let mut survivals = survivals(n);
            survivals.rotate_left(n as usize % 8);
            for survival in survivals.into_iter().take(S::CRASH_MODELS) {
                let _doing = PanicContext(format!("{survival:?}"));
                let crashed_disk = pending.crash_clone(&survival);
                let image = Image::of(&crashed_disk);
                if let Some((_, figures)) = tested.iter().find(|(tested, _)| *tested == image) {
                    self.figures.lock().add(figures);
                    continue;
                }
                let before = *self.figures.lock();
                if crash_recovery {
                    let same_disk = crashed_disk.crash_clone(&Survival::Everything);
                    self.crash_again(&same_disk, process, n);
                }
                self.check(&crashed_disk, process, tested.is_empty().then_some(n));
                tested.push((image, self.figures.lock().since(&before)));
            }
            let _doing = PanicContext("the process killed, not the machine".into());
            self.kill(pending, process, crash_recovery);
        }));
        if tested.is_err() {
            self.failed.store(true, Ordering::SeqCst);
        }
    }

    /// Checks the disk after a crash: it must open with the right data. If `thoroughly` has a seed, also
    /// continues to write.
    fn check(&self, crashed_disk: &MemVfs, process: &TestProcess<S::Known>, thoroughly: Option<u64>) {
        self.figures.lock().states += 1;
        let process = process.successor();
        let opened = self.open(crashed_disk, &process);
        match thoroughly {
            Some(seed) => self.subject.continue_after_crash(opened, crashed_disk, &process, seed),
            None => self.subject.stop(opened),
        }
    }

    /// Opens the disk after a crash, and compares the data with the model.
    fn open(&self, crashed_disk: &MemVfs, process: &Arc<TestProcess<S::Known>>) -> S::Opened {
        self.subject.examine(crashed_disk, process);
        let opened = self.subject.open(&shared(crashed_disk), process);
        let opened = opened.unwrap_or_else(|error| panic!("does not open: {error}"));
        self.subject.compare(&opened, process, &self.coverage);
        self.coverage.note_recovery(&crashed_disk.log());
        opened
    }

    /// Tests a kill of the process without a power loss. The next process also finds unsynced data, in the
    /// page cache. Everything that this process returns to readers must survive a later power loss.
    fn kill(&self, pending: &PendingOperation<'_>, process: &TestProcess<S::Known>, crash_recovery: bool) {
        let n = pending.number();
        if crash_recovery {
            self.crash_again(&pending.kill_clone(), process, n);
        }
        self.figures.lock().states += 1;
        let (crashed_disk, process) = (pending.kill_clone(), process.successor());
        let opened = self.open(&crashed_disk, &process);
        let survival = second_survival(n);
        let _doing = PanicContext(format!("then power lost: {survival:?}"));
        let thoroughly = None;
        self.check(&crashed_disk.crash_clone(&survival), &process, thoroughly);
        self.subject.stop(opened);
    }

    /// Cuts the power again during the recovery from a crash.
    fn crash_again(&self, crashed_disk: &MemVfs, process: &TestProcess<S::Known>, n: u64) {
        let process = process.successor();
        let second_crashes = Arc::new(Mutex::new(Vec::new()));
        let (kept, every, recovering) = (second_crashes.clone(), self.share.recovering, process.clone());
        crashed_disk.before_each(move |pending| {
            if pending.number() % every == n % every {
                // `n` shifts the order of the models, so that it differs between the first crashes.
                let again = second_survival(n / 3 + pending.number() / every);
                kept.lock().push((
                    pending.number(),
                    again,
                    pending.crash_clone(&again),
                    recovering.successor(),
                ));
            }
        });
        let known_before = process.known().clone();
        let opened = self.open(crashed_disk, &process);
        crashed_disk.unwatch();
        self.subject.stop(opened);
        let second_crashes = std::mem::take(&mut *second_crashes.lock());
        for (operation, again, crashed_disk, process) in second_crashes {
            let _doing = PanicContext(format!(
                "power lost again before operation {operation} of the recovery, {again:?}"
            ));
            self.figures.lock().recoveries += 1;
            let thoroughly = None;
            *process.known() = known_before.clone();
            self.check(&crashed_disk, &process, thoroughly);
        }
    }
}
