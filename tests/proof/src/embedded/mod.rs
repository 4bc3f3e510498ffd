//! The embedded database: batches, conditions, transactions, key spaces, writes without a sync.
//!
//! A [`KeyModel`] records the writes and acknowledgements. A crash must leave one of the states that
//! it allows.

mod check;
mod run;
mod script;

use std::sync::Arc;

use kv_lsm::{Db, StoreError};
use kv_vfs::{MemVfs, Vfs};

use crate::coverage::Coverage;
use crate::crash::Subject;
use crate::key_model::KeyModel;
use crate::manifest_history::check_history;
use crate::world::{TestProcess, dir, shared};
pub use check::contents;

/// Embedded database, as a program under test.
#[derive(Clone, Copy, Debug)]
pub struct Embedded;

impl Subject for Embedded {
    const NAME: &'static str = "embedded";
    const REQUIRED: &'static [&'static str] = &[
        "a write under way",
        "Create segment by vlog-writer",
        "Rename segment by the caller",
        "Rename segment while recovering",
        "Sync segment by vlog-writer",
        "Sync segment by the caller",
        "Sync table by flusher",
        "Sync table by compactor",
        "Remove table by compactor",
        "in close",
        "in compact_range",
        "in gc",
        "in transaction",
        "in upload",
        "in touch",
        "in create key space",
        "in clear key space",
        "in drop key space",
        "in unsynced write",
        "Rename history file by history",
        "torn tail",
        "Create table while recovering",
        "Remove table while recovering",
        "Remove segment while recovering",
    ];
    type Known = KeyModel;
    type Opened = Db;

    fn examine(self, disk: &MemVfs, _: &TestProcess<KeyModel>) {
        assert!(check_history(disk), "the history of the manifest has a gap");
    }

    fn run(
        self,
        seed: u64,
        vfs: &Arc<dyn Vfs>,
        process: &Arc<TestProcess<KeyModel>>,
    ) -> Result<(), StoreError> {
        run::run(script::script(seed), vfs, process)
    }

    fn open(self, vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<KeyModel>>) -> Result<Db, StoreError> {
        Db::open_in(&process.environment(vfs), dir(), process.options())
    }

    fn compare(self, opened: &Db, process: &Arc<TestProcess<KeyModel>>, coverage: &Coverage) {
        let found = contents(opened).unwrap();
        let mut history = process.known();
        assert!(history.accept(&found), "{}", history.explain(&found));
        if opened.store().torn_tail().is_some() {
            coverage.note("torn tail");
        }
    }

    fn continue_after_crash(
        self,
        opened: Db,
        disk: &MemVfs,
        process: &Arc<TestProcess<KeyModel>>,
        seed: u64,
    ) {
        run::continue_after_crash(opened, &shared(disk), process, seed);
    }

    fn stop(self, opened: Db) {
        drop(opened);
    }
}

/// Embedded database that writes a batch with the maximum number of operations.
#[derive(Clone, Copy, Debug)]
pub struct LongestBatch;

impl Subject for LongestBatch {
    const NAME: &'static str = "longest batch";
    const REQUIRED: &'static [&'static str] = &[
        "a write under way",
        "Write segment by vlog-writer",
        "Sync segment by vlog-writer",
        "Sync table by flusher",
        "torn tail",
    ];
    type Known = KeyModel;
    type Opened = Db;

    fn run(
        self,
        seed: u64,
        vfs: &Arc<dyn Vfs>,
        process: &Arc<TestProcess<KeyModel>>,
    ) -> Result<(), StoreError> {
        run::run(script::longest_batch(seed), vfs, process)
    }

    fn open(self, vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<KeyModel>>) -> Result<Db, StoreError> {
        Embedded.open(vfs, process)
    }

    fn compare(self, opened: &Db, process: &Arc<TestProcess<KeyModel>>, coverage: &Coverage) {
        Embedded.compare(opened, process, coverage);
    }

    fn continue_after_crash(
        self,
        opened: Db,
        disk: &MemVfs,
        process: &Arc<TestProcess<KeyModel>>,
        seed: u64,
    ) {
        Embedded.continue_after_crash(opened, disk, process, seed);
    }

    fn stop(self, opened: Db) {
        Embedded.stop(opened);
    }
}
