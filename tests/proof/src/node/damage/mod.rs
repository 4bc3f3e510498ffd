//! Damage together with all features of a node.
//!
//! ```text
//! script   entries that read keys, flushes, GC, ... -> a flipped bit -> more of them -> a healing from the twin, or none
//! crash    the disk before a file operation, or a backup -> start, restore, repair -> comparison with the model
//! ```
//!
//! Rules
//! 1. Each key equals the model, or its read fails, or the report lists it. A lost entry excuses only the keys that it
//!    wrote. Without damage, each key equals the model.
//! 2. A healing succeeds. Afterwards each read is right, a start works, and long values are pointers.
//! 3. A store that runs applies each committed entry, with the same effect as its twin.
//! 4. Nothing panics.
//!
//! Limits of the engine, which the figures count
//! - A join stops the store if the pointer to a part is damaged, and also its record or the references of its table.
//!   So does a write that keeps such a value, or one whose value was in the damaged block, and is already dropped by the twin.
//! - A damaged past revision that the twin has dropped keeps its file damaged until it expires.

mod flip;
mod healer;
mod openings;
mod reads;
mod script;
mod settings;
mod store;
mod tally;
mod trial;
mod twin;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use kv_fixture::rng::TestRng;
use kv_lsm::StoreError;
use kv_vfs::{MemVfs, Vfs};

use super::model::Model;
use super::run::{self, Driver};
use super::{Node, Opened};
use crate::coverage::Coverage;
use crate::crash::{Share, Subject, enumerate};
use crate::share::for_each;
use crate::world::{ColdTarget, TestProcess, shared};
pub use flip::FlipTarget;
pub(super) use flip::{KnownDamage, is_lost};
pub(crate) use healer::StoreHealer;
pub(super) use store::DamagedStore;
pub use tally::DamageTally;
use tally::Violation;
pub(super) use trial::Trial;

/// Few crashes for each script, because other scripts and settings find more than other crashes do.
const SHARE: Share = Share { operations: 101, of_each_kind: 0, recoveries: 16, recovering: 11 };

/// Engine of a node whose disk flips bits, as a program under test.
#[derive(Clone, Copy, Debug, Default)]
pub struct DamagedNode {
    /// True to print the settings and each step.
    pub is_traced: bool,
    /// True to begin no further script after a failure.
    pub stops_early: bool,
    /// True if complete files move to value disks. Otherwise the seed decides whether they move to an object store.
    pub has_value_disks: bool,
}

/// Runs the scripts of these seeds.
#[must_use]
pub fn sweep(subject: DamagedNode, seeds: &[u64]) -> DamageTally {
    let tally = DamageTally::default();
    for_each(seeds, |seed| {
        if subject.stops_early && !tally.coverage.failures().is_empty() {
            return;
        }
        if catch_unwind(AssertUnwindSafe(|| enumerate(subject, &[*seed], SHARE, &tally.coverage))).is_err() {
            tally.coverage.note(Violation::Panic.name());
            tally.coverage.note_failure(format!("seed {seed}: a panic has ended the script"));
        }
    });
    tally
}

impl Subject for DamagedNode {
    const NAME: &'static str = "damaged node";
    const REQUIRED: &'static [&'static str] = &[
        "flips in a table, healed",
        "flips in a value, healed",
        "flips in a cold value, healed",
        "flips in the unflushed log, healed",
        "flips in a complete segment, healed",
        "flips in a table, in images",
        "flips in a value, in images",
        "flips in the unflushed log, in images",
        "an addition that the twin has decided",
        "a condition that the twin has decided",
        "a condition on a range that the twin has decided",
        "a join that the twin has decided",
        "a touch that the twin has decided",
        "a join of shared parts that the twin has decided",
        "a kept version that the twin has decided",
        "a healing with unflushed entries",
        "a healing with cold files",
        "a healing with an open snapshot",
        "a read of a past revision",
        "a failed read",
        "a refused start",
        "a backup",
        "a restore that repairs",
        "a repair of the whole log",
        "a repair with lost entries",
        "a repair with lost ranges",
        "a repair with lost keys",
        "shifted revisions",
        "checksum of the log",
        "in healing",
        "in transfer",
    ];
    const CRASH_MODELS: usize = 1;
    type Known = Model;
    /// `None` if the store does not start.
    type Opened = Option<Opened>;

    fn prepare(self, seed: u64, disk: &MemVfs, process: &TestProcess<Model>, coverage: &Arc<Coverage>) {
        if self.has_value_disks {
            process.use_cold_target(ColdTarget::ValueDisks, seed);
        }
        process.known().trial = Some(Arc::new(Trial::new(seed, disk, coverage, self.is_traced)));
    }

    fn examine(self, disk: &MemVfs, process: &TestProcess<Model>) {
        let last_entry = None;
        openings::restore_and_repair(disk, process, last_entry);
    }

    fn run(self, seed: u64, vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<Model>>) -> Result<(), StoreError> {
        if let Err(error) = run::run(script::script(&mut TestRng(seed)), vfs, process) {
            Trial::of(process).judge_stop("in the script", &error, process);
        }
        Ok(())
    }

    fn open(
        self,
        vfs: &Arc<dyn Vfs>,
        process: &Arc<TestProcess<Model>>,
    ) -> Result<Option<Opened>, StoreError> {
        Ok(openings::start(vfs, process))
    }

    fn compare(self, opened: &Option<Opened>, process: &Arc<TestProcess<Model>>, coverage: &Coverage) {
        if let Some(opened) = opened {
            Node.compare(opened, process, coverage);
        }
    }

    /// The node catches up with the twin, and is healed. Then it is killed, and starts again.
    fn continue_after_crash(
        self,
        opened: Option<Opened>,
        disk: &MemVfs,
        process: &Arc<TestProcess<Model>>,
        _: u64,
    ) {
        let Some(opened) = opened else { return };
        let driver = Driver { store: &opened.store, process };
        let is_busy = false;
        let healed = driver.damaged().catch_up().and_then(|()| driver.damaged().heal(is_busy, None));
        Node.stop(opened);
        match healed.and_then(|()| run::reopen(&shared(disk), process)) {
            Ok(opened) => Node.stop(opened),
            Err(error) => Trial::of(process).judge_stop("after a crash", &error, process),
        }
    }

    fn stop(self, opened: Option<Opened>) {
        if let Some(opened) = opened {
            Node.stop(opened);
        }
    }
}
