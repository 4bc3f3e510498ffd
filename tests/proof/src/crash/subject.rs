//! Program under test.

use std::sync::Arc;

use kv_lsm::StoreError;
use kv_vfs::{MemVfs, Vfs};

use crate::coverage::Coverage;
use crate::world::TestProcess;

/// Model of the data: the requests of the test, and which of them were acknowledged.
pub trait Known: Clone + Default + Send + 'static {
    /// Calls `note` with the kind of each request that is not acknowledged yet.
    fn under_way(&self, note: &mut dyn FnMut(&str));
}

/// Program under test, which stores data.
pub trait Subject: Copy + Send + Sync + 'static {
    /// Name in messages.
    const NAME: &'static str;
    /// Kinds of events that the workloads must reach: see [`Coverage::note_point`] and [`Known::under_way`].
    const REQUIRED: &'static [&'static str];
    /// Number of crash models that are tested at each crash, of the eight. They take turns.
    const CRASH_MODELS: usize = 8;
    /// See [`Known`].
    type Known: Known;
    /// Open data of the program.
    type Opened;

    /// Returns [`Self::REQUIRED`], unless a variant of the program reaches other events.
    fn required(self) -> &'static [&'static str] {
        Self::REQUIRED
    }

    /// Prepares the process before the workload of this seed runs on `disk`.
    fn prepare(self, _seed: u64, _disk: &MemVfs, _: &TestProcess<Self::Known>, _: &Arc<Coverage>) {}

    /// Checks copies of the disk after a crash with other tools, before the program opens it.
    fn examine(self, _disk: &MemVfs, _: &TestProcess<Self::Known>) {}

    /// Runs the workload of this seed on an empty disk.
    ///
    /// Adds each request to the model before making it, and marks it as acknowledged only after the program
    /// has acknowledged it. After an error, tries one more write, and records whether it was refused
    /// ([`TestProcess::note_refused`]).
    fn run(
        self,
        seed: u64,
        vfs: &Arc<dyn Vfs>,
        process: &Arc<TestProcess<Self::Known>>,
    ) -> Result<(), StoreError>;

    /// Opens the data on the disk.
    fn open(
        self,
        vfs: &Arc<dyn Vfs>,
        process: &Arc<TestProcess<Self::Known>>,
    ) -> Result<Self::Opened, StoreError>;

    /// Panics unless the model allows the data. From then on, the model allows only this data.
    fn compare(self, opened: &Self::Opened, process: &Arc<TestProcess<Self::Known>>, coverage: &Coverage);

    /// Continues after a crash: changes the data, closes it and opens it again. Panics if something is
    /// missing then.
    fn continue_after_crash(
        self,
        opened: Self::Opened,
        disk: &MemVfs,
        process: &Arc<TestProcess<Self::Known>>,
        seed: u64,
    );

    /// Ends the process without a clean close.
    fn stop(self, opened: Self::Opened);
}
