//! The engine as a replicated node uses it: entries of several terms, votes, truncation after a change of
//! leader, purge, snapshots.

mod changes;
mod check;
pub mod damage;
mod history;
mod model;
mod ownership;
mod replica;
mod run;
mod script;
mod versions;

use std::sync::Arc;

use kv_fixture::rng::TestRng;
use kv_lsm::{Options, Store, StoreError, StoreIdentity};
use kv_manifest::names;
use kv_vfs::{DirLock, LockError, MemVfs, Vfs};

use crate::coverage::Coverage;
use crate::crash::Subject;
use crate::manifest_history::check_history;
use crate::world::{TestProcess, dir, shared};
pub(crate) use check::explain;
pub use check::{assert_parts_are_stored_once, contents};
pub(crate) use model::FIRST_TIME;
use model::Model;
pub use model::{Contents, entry};
pub use run::records_of;
pub use script::put;
pub(crate) use script::{stored, with_metadata};

/// Engine of a node, as a program under test.
#[derive(Clone, Copy, Debug)]
pub struct Node;

/// Open store, and the lock of its directory.
pub struct Opened {
    store: Arc<Store>,
    _lock: Box<dyn DirLock>,
}

/// Identity of the store.
const IDENTITY: StoreIdentity =
    StoreIdentity { cluster_id: *b"a cluster of one", node_id: 1, incarnation: 7 };

/// Runs a long script of versions and locks without crashes, and compares the store with the model after each step.
///
/// # Errors
/// Those of the store.
pub fn run_versions(seed: u64) -> Result<(), StoreError> {
    run::run(
        versions::script(&mut TestRng(seed)),
        &shared(&MemVfs::new()),
        &TestProcess::new(Model::default()),
    )
}

impl Opened {
    /// The store.
    #[must_use]
    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }
}

impl Subject for Node {
    const NAME: &'static str = "node";
    const REQUIRED: &'static [&'static str] = &[
        "a put under way",
        "a put that expires under way",
        "a delete under way",
        "a batch under way",
        "a condition under way",
        "a condition on a range under way",
        "an addition under way",
        "a session under way",
        "a part under way",
        "a join under way",
        "a refused join under way",
        "a numbered join under way",
        "a touch of numbered parts under way",
        "attributes under way",
        "a write time under way",
        "an ownership under way",
        "a condition on the owner under way",
        "a kept revision under way",
        "keep rules under way",
        "an edit of a version under way",
        "shared parts under way",
        "a blank entry under way",
        "a membership under way",
        "a truncation under way",
        "a vote under way",
        "a purge under way",
        "an installation under way",
        "in install",
        "in transfer",
        "Remove segment by the caller",
        "Rename recycled file by the caller",
        "Create table by the caller",
        "in reclaim",
        "in rewrite",
        "in stop",
        "in release",
        // First segment, next segment, group, footer.
        "Create segment by the caller",
        "Create segment by vlog-writer",
        "Rename segment by vlog-writer",
        "Preallocate segment by vlog-writer",
        "Write segment by vlog-writer",
        "Sync segment by vlog-writer",
        "Sync segment by vlog-syncer",
        "SetLen segment by vlog-writer",
        "SyncDir directory by vlog-writer",
        // Flush and compaction, each with its change-set.
        "Sync table by flusher",
        "SyncDir directory by flusher",
        "Write manifest by flusher",
        "Sync table by compactor",
        "SyncDir directory by compactor",
        "Sync manifest by compactor",
        "Remove table by compactor",
        // Deletion of long files in steps.
        "SyncDir directory by file-deleter",
        "SetLen obsolete file by file-deleter",
        "Remove obsolete file by file-deleter",
        // Creation, copy and rewrite of the manifest.
        "Create manifest by the caller",
        "Rename CURRENT by the caller",
        "Remove manifest by the caller",
        "CreateDir directory by the caller",
        // History of the manifest.
        "Write file of jobs by history",
        "Remove file of jobs by history",
        "Sync history file by history",
        "Rename history file by history",
        "SyncDir directory by history",
        "Remove history file by history",
        "Remove history file by the caller",
        // Changes.
        "Write file of changes by flusher",
        "Sync file of changes by flusher",
        "Remove file of changes by flusher",
        "changes from a file",
        // Recovery.
        "torn tail",
        "uncommitted entries",
        "checksum of the log",
        "shifted revisions",
        "Create table while recovering",
        "Remove table while recovering",
        "Rename segment while recovering",
        "Remove segment while recovering",
    ];
    type Known = Model;
    type Opened = Opened;

    fn examine(self, disk: &MemVfs, _: &TestProcess<Model>) {
        // The history need not be complete: the script drops it with a rewrite.
        check_history(disk);
    }

    fn run(self, seed: u64, vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<Model>>) -> Result<(), StoreError> {
        run::run(script::script(&mut TestRng(seed)), vfs, process)
    }

    fn open(self, vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<Model>>) -> Result<Opened, StoreError> {
        kv_vfs::create_dir(&**vfs, dir())?;
        let lock = vfs.lock(&dir().join(names::LOCK), "the proof").map_err(|error| match error {
            LockError::Held { holder } => StoreError::Invalid(format!("held by {holder}")),
            LockError::Io(error) => error.into(),
        })?;
        let trial = process.known().trial.clone();
        // A file of changes takes two blocks.
        let with_changes = || Options { change_log_bytes: 80 << 10, ..process.options() };
        let options = trial.map_or_else(with_changes, |trial| trial.settings.options(process));
        let store = process.open_store(vfs, dir(), options, Some(IDENTITY))?;
        Ok(Opened { store, _lock: lock })
    }

    fn compare(self, opened: &Opened, process: &Arc<TestProcess<Model>>, coverage: &Coverage) {
        check::compare(&opened.store, process, coverage).unwrap();
    }

    fn continue_after_crash(
        self,
        opened: Opened,
        disk: &MemVfs,
        process: &Arc<TestProcess<Model>>,
        seed: u64,
    ) {
        run::continue_after_crash(opened, &shared(disk), process, seed);
    }

    fn stop(self, opened: Opened) {
        opened.store.stop();
    }
}
