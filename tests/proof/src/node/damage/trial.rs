//! Surroundings of one script with damage, which all processes of the script share.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_fixture::rng::TestRng;
use kv_lsm::{Snapshot, Store, StoreError};
use kv_vfs::MemVfs;
use kv_vlog::{Entry, Op, OpValue};

use super::reads::{KeyReader, next_index};
use super::settings::RandomSettings;
use super::tally::Violation;
use super::twin::Twin;
use crate::coverage::Coverage;
use crate::node::model::Model;
use crate::node::script::Step;
use crate::world::{TestProcess, dir};

/// Number of failures of each kind that are described for one script. Later ones often have the same cause.
const DESCRIBED_MAX: u64 = 2;

/// Disk, settings and twin of the node, and the record of its failures.
pub struct Trial {
    seed: u64,
    /// Disk on which the script runs.
    pub disk: MemVfs,
    pub settings: RandomSettings,
    /// Settings of the stores that a repair creates.
    pub repair_settings: RandomSettings,
    pub twin: Twin,
    pub coverage: Arc<Coverage>,
    is_traced: bool,
    /// Number of the running step, from 1.
    step: AtomicU64,
    /// Number of failures, by [`Violation`].
    failures: [AtomicU64; 5],
}

impl Trial {
    pub(super) fn new(seed: u64, disk: &MemVfs, coverage: &Arc<Coverage>, is_traced: bool) -> Self {
        let mut rng = TestRng(xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes()));
        let [settings, twin_settings, repair_settings] =
            std::array::from_fn(|_| RandomSettings::new(&mut rng));
        if is_traced {
            eprintln!("node: {settings:?}\ntwin: {twin_settings:?}\nrepair: {repair_settings:?}");
        }
        coverage.note("a script");
        Self {
            seed,
            disk: disk.clone(),
            settings,
            repair_settings,
            twin: Twin::new(&twin_settings, rng),
            coverage: coverage.clone(),
            is_traced,
            step: AtomicU64::new(0),
            failures: Default::default(),
        }
    }

    pub(super) fn of(process: &TestProcess<Model>) -> Arc<Self> {
        process.known().trial.clone().expect("the script has damage")
    }

    pub fn begin_step(&self, step: &Step, store: &Store) {
        let number = self.step.fetch_add(1, Ordering::Relaxed) + 1;
        self.trace(|| {
            let flushed = next_index(store.flushed());
            let step = format!("{step:?}");
            format!("step {number}, flushed below {flushed}: {step:.60}")
        });
    }

    pub(super) fn trace(&self, line: impl FnOnce() -> String) {
        if self.is_traced {
            eprintln!("{}", line());
        }
    }

    pub(super) fn trace_entry(&self, entry: &Entry) {
        let describe = |op: &Op| match op {
            Op::Put { key, value: OpValue::Full(value) } => {
                format!("put {key:?}, {} bytes, {:?}, {:?}", value.value_bytes, value.codec, value.expires)
            }
            Op::Attributes { op, .. } => format!("attributes of {op}"),
            op => format!("{op:?}"),
        };
        self.trace(|| {
            let ops: Vec<String> = entry.payload.ops().iter().map(describe).collect();
            format!(
                "  entry {}: {} -> {:?}",
                entry.at.index,
                ops.join("; "),
                self.twin.effect(entry.at.index)
            )
        });
    }

    /// Records a broken rule.
    pub(super) fn fail(&self, violation: Violation, why: &str) {
        self.coverage.note(violation.name());
        let step = self.step.load(Ordering::Relaxed);
        let description = format!("seed {}, step {step}, {}: {why}", self.seed, violation.name());
        self.trace(|| description.clone());
        if self.failures[violation as usize].fetch_add(1, Ordering::Relaxed) < DESCRIBED_MAX {
            self.coverage.note_failure(description);
        }
    }

    /// Records the error that has stopped a running store.
    pub(super) fn judge_stop(&self, when: &str, error: &StoreError, process: &TestProcess<Model>) {
        if process.known().damage.needs_new_directory {
            self.coverage.note("a join that stops the store");
        } else {
            self.fail(Violation::FailedStep, &format!("{when}, the store cannot go on: {error}"));
        }
    }

    /// Compares a running store with the model: its newest state, its oldest past revision, and the `pinned` snapshot.
    pub fn check_reads(&self, when: &str, store: &Arc<Store>, pinned: Option<&Snapshot>, may_fail: bool) {
        let log = self.twin.log();
        let applied = next_index(store.applied());
        let check = |state: &str, snapshot: &Snapshot| {
            let next = applied.min((snapshot.seq() >> 16) + 1);
            let reader = KeyReader { store, snapshot, may_fail, coverage: &self.coverage };
            for (_, difference) in reader.differences(&log, next) {
                self.fail(Violation::WrongKey, &format!("{when}, {state} below entry {next}: {difference}"));
            }
        };
        check("newest state", &store.snapshot());
        if store.oldest_revision().is_some() {
            self.coverage.note("a read of a past revision");
            check("past revision", &store.oldest_snapshot());
        }
        if let Some(pinned) = pinned {
            check("open snapshot", pinned);
        }
    }

    /// Undoes the flips in the file for which a start was rightly refused, so that the script can continue. Returns
    /// false if there are none.
    pub fn undo_flips_behind(error: &StoreError, process: &TestProcess<Model>) -> bool {
        let flips = process.known().damage.take_flips_behind(error);
        for flip in &flips {
            Self::of(process).disk.corrupt(&dir().join(&flip.file), flip.offset, flip.mask).unwrap();
        }
        !flips.is_empty()
    }
}

impl fmt::Debug for Trial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trial")
            .field("seed", &self.seed)
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
