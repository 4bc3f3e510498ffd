//! Random steps on a store whose object store or value disks have all faults, with power losses and kills in the middle of
//! steps. At the end, no value may be lost, and no object may be left.

use std::sync::Arc;

use kv_fixture::rng::TestRng;
use kv_lsm::StoreError;
use kv_lsm::cold::DiskState;
use kv_vfs::{MemVfs, ObjectFaults, ObjectService, is_bad_sector};
use parking_lot::Mutex;

use super::disks::set_of;
use super::driver::{ColdModel, ColdNode};
use super::mark_requests;
use super::script::{ColdStep, random_disk_step, random_step};
use crate::coverage::Coverage;
use crate::crash::survivals;
use crate::share::{PanicContext, for_each};
use crate::shelf::object_number;
use crate::world::{ColdTarget, ObjectsWrapper, TestProcess, shared};

/// Number of steps of a seed.
const STEPS: u64 = 40;

/// Rounds of healing after which all values must be readable.
const HEALING_ROUNDS_MAX: usize = 30;

/// Events that a few dozen seeds must reach.
pub const REQUIRED: &[&str] = &[
    "files moved",
    "files recalled",
    "cold files collected",
    "objects deleted",
    "wrong answers",
    "objects lost or damaged",
    "crashes",
    "steps refused by the store",
];

/// The same with value disks.
pub const REQUIRED_ON_DISKS: &[&str] = &[
    "files moved",
    "files recalled",
    "files refilled",
    "cold files collected",
    "objects deleted",
    "objects lost or damaged",
    "crashes",
    "steps refused by the store",
    "steps with a disk that is Absent",
    "steps with a disk that is Failed",
    "steps with a disk that is Retiring",
    "steps with a disk that is Retired",
];

/// Runs these seeds, and returns the counts of their events.
///
/// # Panics
/// If a value is lost or wrong, or an object is left. Also prints the seed.
#[must_use]
pub fn run(seeds: &[u64], target: ColdTarget) -> Coverage {
    run_with(seeds, target, |objects| Arc::new(objects))
}

/// Like [`run`], with a layer between the engine and its object store.
#[must_use]
pub fn run_over(seeds: &[u64], wrapper: ObjectsWrapper) -> Coverage {
    run_with(seeds, ColdTarget::Objects, wrapper)
}

fn run_with(seeds: &[u64], target: ColdTarget, wrapper: ObjectsWrapper) -> Coverage {
    let coverage = Coverage::default();
    for_each(seeds, |seed| {
        let _doing = PanicContext(format!("seed {seed} of the faults of {target:?}"));
        FaultRun::new(*seed, target, wrapper, &coverage).run();
    });
    coverage
}

struct FaultRun<'a> {
    rng: TestRng,
    disk: MemVfs,
    node: ColdNode,
    faults: ObjectFaults,
    /// True if the store loses and damages objects. Checkpoints and copies do not survive that: no replica heals them.
    loses_objects: bool,
    cache_bytes: u64,
    coverage: &'a Coverage,
}

/// Opens the store. A copy needs the object store to start, so the faults of that must be off.
fn open(disk: &MemVfs, process: &Arc<TestProcess<ColdModel>>, cache_bytes: u64) -> ColdNode {
    process.observe_objects(|_, _| {});
    if process.shelf().is_some() {
        mark_requests(disk, process).unwrap();
    }
    process.objects().deliver_late_uploads();
    let node =
        ColdNode::open_with(&shared(disk), process, move |options| options.cold.cache_bytes = cache_bytes);
    node.unwrap_or_else(|error| panic!("does not open: {error}"))
}

impl<'a> FaultRun<'a> {
    fn new(seed: u64, target: ColdTarget, wrapper: ObjectsWrapper, coverage: &'a Coverage) -> Self {
        let mut rng = TestRng(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let mut rate = |max| if rng.once_in(3) { 0 } else { rng.below(max) as u32 };
        let faults = ObjectFaults {
            errors: rate(60),
            lost_answers: rate(60),
            late_uploads: rate(200),
            wrong_reads: rate(200),
            wrong_uploads: rate(200),
            lost_uploads: rate(200),
        };
        let (disk, cache_bytes) = (MemVfs::new(), [1, 200 << 10, 0][rng.below(3) as usize]);
        let process = TestProcess::new(ColdModel::default());
        process.wrap_objects(wrapper);
        process.use_cold_target(target, seed);
        let node = open(&disk, &process, cache_bytes);
        Self { loses_objects: rng.once_in(3), rng, disk, node, faults, cache_bytes, coverage }
    }

    fn has_disks(&self) -> bool {
        self.node.process.shelf().is_some()
    }

    fn run(mut self) {
        for _ in 0..if self.has_disks() { STEPS * 3 / 2 } else { STEPS } {
            let is_for_disks = self.has_disks() && self.rng.once_in(3);
            let step =
                if is_for_disks { random_disk_step(&mut self.rng) } else { random_step(&mut self.rng) };
            if self.loses_objects && matches!(step, ColdStep::Checkpoint | ColdStep::Copy) {
                self.lose_an_object();
                continue;
            }
            let _doing = PanicContext(format!("{step:?}"));
            self.change_weather(&step);
            if self.rng.once_in(8) { self.crash_in(&step) } else { self.step(&step) }
        }
        self.calm();
        self.node.run(&[ColdStep::Restart]);
        let is_healed = |_| {
            let is_readable = self.node.compare().is_ok() && self.node.store.tidy_cold().is_ok();
            self.node.heal().unwrap();
            is_readable
                && self.node.store.damages().is_empty()
                && self.node.store.cold_status().lost_objects.is_empty()
        };
        assert!((0..HEALING_ROUNDS_MAX).any(is_healed), "not healed: {:?}", self.node.store.cold_status());
        self.count();
        self.coverage.add("files refilled", self.node.process.known().refilled_files);
        self.node.check_nothing_is_lost_or_left();
    }

    fn change_weather(&mut self, step: &ColdStep) {
        use ObjectService::{Denied, Down, Slow, Up};
        if self.has_disks() {
            let disks = set_of(&self.node.store).disks().into_iter();
            return disks
                .for_each(|disk| self.coverage.note(format!("steps with a disk that is {:?}", disk.state)));
        }
        let objects = self.node.process.objects();
        objects.set_faults(self.rng.below(1 << 30), self.faults);
        objects.set_service([Down, Denied, Slow].get(self.rng.below(14) as usize).copied().unwrap_or(Up));
        // A claim must not arrive after its deletion. Restarts ensure that, too.
        if self.rng.once_in(2) || matches!(step, ColdStep::RecallAll) {
            objects.deliver_late_uploads();
        }
    }

    /// Ends all faults.
    fn calm(&self) {
        if self.has_disks() {
            return self.node.mend_disks().unwrap();
        }
        let objects = self.node.process.objects();
        objects.set_faults(0, ObjectFaults::default());
        objects.set_service(ObjectService::Up);
    }

    fn lose_an_object(&mut self) {
        let names = self.node.used_objects();
        let process = &self.node.process;
        let Some(name) = names.get(self.rng.below(names.len().max(1) as u64) as usize) else { return };
        let is_done = if self.rng.once_in(2) {
            process.known().lose_objects(object_number(name).as_slice());
            process.lose_object(name)
        } else {
            process.damage_object(name, self.rng.below(40_000))
        };
        self.coverage.add("objects lost or damaged", is_done.into());
    }

    fn step(&mut self, step: &ColdStep) {
        if matches!(step, ColdStep::Restart | ColdStep::Copy | ColdStep::Install) {
            self.count();
        }
        let Err(error) = self.node.step(step) else { return };
        let is_lost = matches!(&error, StoreError::Io(error) if is_bad_sector(error));
        let is_read = matches!(step, ColdStep::RecallAll) && error.to_string().contains("still uses");
        let is_refused = matches!((step, &error), (ColdStep::Disk(..), StoreError::Invalid(_)));
        // On a value disk, a flipped bit shows as in a local file.
        let is_flipped = error.is_damage() && self.has_disks() && self.loses_objects;
        let is_of_store = error.object_error().is_some() || is_lost || is_refused || is_flipped;
        assert!(is_read || is_of_store && self.may_fail(step), "{error}");
        self.coverage.note("steps refused by the store");
        if matches!(step, ColdStep::Copy | ColdStep::Install) {
            // A store with value disks starts whatever they do.
            if !self.has_disks() {
                self.calm();
            }
            self.node.run(&[ColdStep::Restart]);
        }
        self.node.heal().unwrap();
    }

    /// Returns true if a fault of the object store or of a value disk may fail this step now.
    fn may_fail(&self, step: &ColdStep) -> bool {
        use ColdStep::{Copy, Export, MendDisks, Put, Read, Restart, Settle, Thin, ToggleReader};
        if matches!(step, Put { .. } | Thin(_) | Settle | Restart | MendDisks) {
            return false;
        }
        if !self.has_disks() {
            return true;
        }
        let is_any_unused =
            set_of(&self.node.store).disks().iter().any(|disk| disk.state != DiskState::InUse);
        let known = self.node.process.known();
        let has_faults = known.has_disk_faults || self.loses_objects;
        match step {
            Copy => false,
            // No retirement disturbs a read.
            Read | Export => has_faults,
            // Its values may be overwritten, and so were not refilled.
            ToggleReader => has_faults || !known.destroyed_objects.is_empty(),
            _ => has_faults || is_any_unused,
        }
    }

    /// Runs a step, and continues with what a crash at one of its file operations has left.
    fn crash_in(&mut self, step: &ColdStep) {
        let (at, model) = (self.disk.operations() + 1 + self.rng.below(40), self.rng.below(10) as usize);
        let crashed = Arc::new(Mutex::new(None));
        let (kept, process) = (crashed.clone(), self.node.process.clone());
        self.disk.before_each(move |pending| {
            if pending.number() == at {
                let disk =
                    survivals(at).get(model).map_or_else(|| pending.kill_clone(), |s| pending.crash_clone(s));
                *kept.lock() = Some((disk, process.successor()));
            }
        });
        self.step(step);
        self.disk.unwatch();
        let Some((disk, process)) = crashed.lock().take() else { return };
        self.coverage.note("crashes");
        self.count();
        self.node.store.stop();
        (self.node, self.disk) = (open(&disk, &process, self.cache_bytes), disk);
        let has_disk_faults = process.known().has_disk_faults;
        if has_disk_faults {
            self.calm();
        } else if self.has_disks() && !self.loses_objects {
            self.node.compare().expect("a crash alone loses no object");
        }
        // This also decides whether an interrupted write has taken effect.
        let is_readable = |_| self.node.compare().is_ok() || self.node.heal().map(|()| false).unwrap();
        assert!((0..HEALING_ROUNDS_MAX).any(is_readable), "values are lost after a crash");
    }

    /// Adds the counters of a store that is about to stop.
    fn count(&self) {
        let counters = self.node.store.cold_status().counters;
        self.coverage.add("files moved", counters.moved_files);
        self.coverage.add("files recalled", counters.recalled_files);
        self.coverage.add("cold files collected", counters.collected_files);
        self.coverage.add("objects deleted", counters.deleted_objects);
        self.coverage.add("wrong answers", counters.wrong_reads);
    }
}
