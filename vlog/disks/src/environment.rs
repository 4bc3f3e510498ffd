//! The interfaces that value disks get from their user.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kv_vfs::{Clock, Executor, Vfs};

/// The operating system, and the one thing that value disks must know of the engine's files.
#[derive(Clone, Debug)]
pub struct DiskEnvironment {
    /// The plain file system. A `ReserveVfs` would give the reserve of the data directory to a full value disk.
    pub vfs: Arc<dyn Vfs>,
    /// Clock.
    pub clock: Arc<dyn Clock>,
    /// Runs the threads and workers of the disks.
    pub executor: Arc<dyn Executor>,
    /// Returns the home that the stubs in a data directory name. Called only if `DISKS` is missing or damaged.
    pub home_of_stubs: fn(&dyn Vfs, &Path) -> io::Result<Option<u64>>,
}
