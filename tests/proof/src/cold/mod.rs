//! The engine with cold files: moves, recalls, GC, deletions, checkpoints, copies and received snapshots. A crash keeps
//! the object store as it is at that moment. Value disks lose power, and also retire, vanish and are lost (`disks.rs`).

mod disks;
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
use crate::world::{ColdTarget, TestProcess};
pub use disks::{DiskEvent, set_of};
pub use driver::{ColdModel, ColdNode};
pub use script::ColdStep;

/// Store with cold files, as a program under test.
#[derive(Clone, Copy, Debug, Default)]
pub struct ColdWorkload {
    /// True if a write to a file outside of the data precedes each request to the object store. So a crash enumeration
    /// also crashes between two requests.
    pub marks_requests: bool,
    /// Location of the cold files.
    pub target: ColdTarget,
}

/// [`Subject::REQUIRED`] of a [`ColdWorkload`] on value disks.
const REQUIRED_ON_DISKS: &[&str] = &[
    // A move, GC, a deletion and a retirement, each between two changes of a value disk.
    "Write mark of a request by cold-mover",
    "Sync stub by cold-mover",
    "Sync manifest by cold-mover",
    "Sync segment by cold-collector",
    "Write mark of a request by cold-deleter",
    "Sync manifest by cold-deleter",
    "in retirement",
    "in return of disks",
    "in refill",
    "in checkpoint",
    "Rename DISKS by the caller",
    "Remove stub while recovering",
    "Rename stub while recovering",
];

/// Makes a write to a file outside of the data precede each request to the object store, and each change of a value disk.
fn mark_requests(vfs: &dyn Vfs, process: &TestProcess<ColdModel>) -> Result<(), StoreError> {
    let path = Path::new("/requests");
    let marks = vfs.open(path, IoMode::Buffered).or_else(|_| vfs.create(path, IoMode::Buffered))?;
    process.observe_objects(move |_, _| marks.write_at(b"!", 0).unwrap());
    Ok(())
}

impl Subject for ColdWorkload {
    const NAME: &'static str = "cold files";
    const REQUIRED: &'static [&'static str] = &[
        // A move, with its requests.
        "Write mark of a request by cold-mover",
        "Sync manifest by cold-mover",
        "Create stub by cold-mover",
        "Sync stub by cold-mover",
        "SyncDir directory by cold-mover",
        "Rename obsolete file by cold-mover",
        // GC of a cold file, through the cache.
        "Write cache by cold-collector",
        "Sync segment by cold-collector",
        "Remove stub by cold-collector",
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

    fn required(self) -> &'static [&'static str] {
        if self.target == ColdTarget::ValueDisks { REQUIRED_ON_DISKS } else { Self::REQUIRED }
    }

    fn run(
        self,
        seed: u64,
        vfs: &Arc<dyn Vfs>,
        process: &Arc<TestProcess<ColdModel>>,
    ) -> Result<(), StoreError> {
        process.use_cold_target(self.target, seed);
        process.observe_objects(|_, _| {});
        if self.marks_requests {
            mark_requests(&**vfs, process)?;
        }
        let mut node = ColdNode::open(vfs, process)?;
        let script =
            if self.target == ColdTarget::ValueDisks { script::script_with_disks } else { script::script };
        for step in script(seed) {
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

    fn compare(self, opened: &ColdNode, process: &Arc<TestProcess<ColdModel>>, _: &Coverage) {
        let has_disk_faults = process.known().has_disk_faults;
        if has_disk_faults {
            opened.mend_disks().unwrap();
        }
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

/// Another program under test, all of whose complete files move to this target at once.
#[derive(Clone, Copy, Debug)]
pub struct AllCold<S>(pub S, pub ColdTarget);

impl<S: Subject> Subject for AllCold<S> {
    const NAME: &'static str = "all files cold";
    const REQUIRED: &'static [&'static str] = &["Sync manifest by cold-mover", "Write cache by the caller"];
    type Known = S::Known;
    type Opened = S::Opened;

    fn required(self) -> &'static [&'static str] {
        if self.1 == ColdTarget::ValueDisks { &["Sync manifest by cold-mover"] } else { Self::REQUIRED }
    }

    fn run(
        self,
        seed: u64,
        vfs: &Arc<dyn Vfs>,
        process: &Arc<TestProcess<S::Known>>,
    ) -> Result<(), StoreError> {
        process.use_cold_target(self.1, seed);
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
