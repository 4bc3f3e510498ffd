//! The engine with cold files: moves, recalls, GC, deletions, checkpoints, copies and received snapshots. A crash keeps
//! the object store as it is at that moment.

mod driver;
pub mod faults;
mod script;

use std::path::Path;
use std::sync::Arc;

use kv_lsm::StoreError;
use kv_lsm::cold::waiting;
use kv_vfs::{IoMode, MemVfs, Patience, Vfs};

use crate::coverage::Coverage;
use crate::crash::Subject;
use crate::world::TestProcess;
pub use driver::{ColdModel, ColdNode, Values};
pub use script::ColdStep;

/// Store with cold files, as a program under test.
#[derive(Clone, Copy, Debug)]
pub struct ColdWorkload {
    /// True if a write to a file outside of the data precedes each request to the object store. So a crash enumeration
    /// also crashes between two requests.
    pub marks_requests: bool,
}

impl Subject for ColdWorkload {
    const NAME: &'static str = "cold files";
    const REQUIRED: &'static [&'static str] = &[
        // A move, with its requests.
        "Write mark of a request by cold",
        "Sync manifest by cold",
        "Create stub by cold",
        "Sync stub by cold",
        "SyncDir directory by cold",
        "Rename obsolete file by cold",
        // GC of a cold file, through the cache.
        "Write cache by cold",
        "Sync segment by cold",
        "Remove stub by cold",
        // A recall.
        "Sync temporary by the caller",
        "Rename segment by the caller",
        "Remove stub by the caller",
        // A received snapshot, and a copy.
        "Sync stub by the caller",
        "Rename stub by the caller",
        "in checkpoint",
        "in deletion",
        "Remove stub while recovering",
        "Remove cache while recovering",
        "Rename stub while recovering",
    ];
    type Known = ColdModel;
    type Opened = ColdNode;

    fn run(
        self,
        seed: u64,
        vfs: &Arc<dyn Vfs>,
        process: &Arc<TestProcess<ColdModel>>,
    ) -> Result<(), StoreError> {
        let marks =
            self.marks_requests.then(|| vfs.create(Path::new("/requests"), IoMode::Buffered)).transpose()?;
        process.observe_objects(move |_, _| marks.iter().for_each(|file| file.write_at(b"!", 0).unwrap()));
        let mut node = ColdNode::open(vfs, process)?;
        for step in script::script(seed) {
            if let Err(error) = node.step(&step) {
                node.after_failure();
                return Err(error);
            }
        }
        process.set_stage("close");
        node.store.close()
    }

    fn open(self, vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<ColdModel>>) -> Result<ColdNode, StoreError> {
        ColdNode::open(vfs, process)
    }

    fn compare(self, opened: &ColdNode, _: &Arc<TestProcess<ColdModel>>, _: &Coverage) {
        opened.compare().unwrap();
    }

    fn continue_after_crash(
        self,
        mut opened: ColdNode,
        _: &MemVfs,
        _: &Arc<TestProcess<ColdModel>>,
        seed: u64,
    ) {
        opened.step(&ColdStep::Put { keys: seed % 4..seed % 4 + 2, seed }).unwrap();
        opened.check_nothing_is_lost_or_left();
    }

    fn stop(self, opened: ColdNode) {
        opened.store.stop();
    }
}

/// Another program under test, all of whose complete files move to an object store at once.
#[derive(Clone, Copy, Debug)]
pub struct AllCold<S>(pub S);

impl<S: Subject> Subject for AllCold<S> {
    const NAME: &'static str = "all files cold";
    const REQUIRED: &'static [&'static str] = &["Sync manifest by cold", "Write cache by the caller"];
    type Known = S::Known;
    type Opened = S::Opened;

    fn run(
        self,
        seed: u64,
        vfs: &Arc<dyn Vfs>,
        process: &Arc<TestProcess<S::Known>>,
    ) -> Result<(), StoreError> {
        process.observe_objects(|_, _| {});
        waiting(Patience::Client, || self.0.run(seed, vfs, process))
    }

    fn open(self, vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<S::Known>>) -> Result<S::Opened, StoreError> {
        self.0.open(vfs, process)
    }

    fn compare(self, opened: &S::Opened, process: &Arc<TestProcess<S::Known>>, coverage: &Coverage) {
        waiting(Patience::Client, || self.0.compare(opened, process, coverage));
    }

    fn continue_after_crash(
        self,
        opened: S::Opened,
        disk: &MemVfs,
        process: &Arc<TestProcess<S::Known>>,
        seed: u64,
    ) {
        waiting(Patience::Client, || self.0.continue_after_crash(opened, disk, process, seed));
    }

    fn stop(self, opened: S::Opened) {
        self.0.stop(opened);
    }
}
