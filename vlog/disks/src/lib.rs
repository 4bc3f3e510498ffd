//! The value disks of a node, as its own object store for cold files. `docs/dev/format/disks.md` describes their files.
//!
//! ```text
//! DiskSet -> objects.rs (calls by name) -> read.rs, upload.rs, holds.rs -> disk.rs (one disk) -> threads.rs
//! keeper.rs (a worker for each disk)    -> attach.rs, listing.rs, drain.rs
//! ```
//!
//! Invariants
//! 1. Only the threads of a disk wait for it in the kernel. The watchdog ends each wait for these threads.
//! 2. Nothing is written or deleted at a path without the folder of the home. Only `attach.rs` creates that folder.
//! 3. `DISKS` names a path before an object is written there.
//! 4. A file with the name of an object is complete. Names are never reused, so any copy on any disk is right.
//! 5. A failed write or sync is never repeated, and concerns only its disk.

mod attach;
mod disk;
mod drain;
mod environment;
mod error;
mod facts;
mod group;
mod holds;
mod keeper;
mod links;
mod listing;
mod objects;
mod options;
mod placement;
mod read;
mod records;
mod status;
mod threads;
mod upload;
mod watchdog;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_vfs::{IoMode, Latch, ObjectError, ObjectUpload, Patience, Space, Vfs, WorkerHandle};
use parking_lot::Mutex;

pub use self::environment::DiskEnvironment;
pub use self::error::{DiskError, SEE_DISK_LIST};
use self::group::DiskGroup;
use self::keeper::{DiskKeeper, KeeperWorker};
pub use self::options::DiskSetOptions;
use self::records::DiskRecords;
pub use self::status::{DiskState, DiskStatus, Presence};
use self::watchdog::DiskWatchdog;

/// Directories on several disks that together are one object store. Disks may hang, vanish and return.
pub struct DiskSet {
    group: Arc<DiskGroup>,
    /// One for each disk. Its lock keeps a command apart from the steps of the worker.
    keepers: Vec<Arc<Mutex<DiskKeeper>>>,
    /// Held during a command, so that two retirements do not count on the same free space.
    command_lock: Mutex<()>,
    commands: AtomicU64,
    watchdog: Option<Arc<DiskWatchdog>>,
}

impl DiskSet {
    /// Opens the disks. Waits for [`DiskSetOptions::stalled_after`] at most; a slower disk joins later.
    ///
    /// # Errors
    /// A path is invalid, the home has encrypted objects, or the data directory cannot be read. An absent disk is no error.
    pub fn open(environment: &DiskEnvironment, options: DiskSetOptions) -> Result<Arc<Self>, DiskError> {
        let group = Arc::new(DiskGroup::new(environment, options.validated()?)?);
        let keeper_of = |disk| Arc::new(Mutex::new(DiskKeeper::new(&group, disk)));
        let keepers: Vec<_> = group.disks.iter().map(keeper_of).collect();
        let has_threads = group.options.threads > 0;
        let ready = Arc::new(Latch::default());
        let watchdog = has_threads.then(|| DiskWatchdog::start(environment, &group, &ready));
        if !has_threads {
            // An empty directory may count as new only once another one has shown the home.
            for keeper in keepers.iter().chain(&keepers) {
                keeper.lock().tend();
            }
        }
        for (number, keeper) in keepers.iter().enumerate() {
            KeeperWorker::start(&*environment.executor, number, keeper);
        }
        if has_threads {
            environment.executor.wait(&ready);
        }
        let set =
            Self { group, keepers, command_lock: Mutex::new(()), commands: AtomicU64::new(0), watchdog };
        match set.group.disks.iter().find(|disk| disk.facts().is_encrypted) {
            Some(disk) => Err(DiskError::Invalid(format!("{}: {}", disk.path.display(), attach::ENCRYPTED))),
            None => Ok(Arc::new(set)),
        }
    }

    /// Returns the paths in the file `DISKS` of a data directory, without retired ones; none if there is no such file.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn recorded_paths(vfs: &dyn Vfs, data_dir: &Path) -> Result<Vec<PathBuf>, DiskError> {
        DiskRecords::paths_in_use(vfs, data_dir)
    }

    /// Returns the options, with absolute paths.
    #[must_use]
    pub fn options(&self) -> &DiskSetOptions {
        &self.group.options
    }

    /// Returns all disks: those of [`DiskSetOptions::paths`], and then those that only `DISKS` names. Does no I/O.
    #[must_use]
    pub fn disks(&self) -> Vec<DiskStatus> {
        self.group.statuses()
    }

    /// Returns the sum over the disks that take objects. A shared file system counts once. Does no I/O.
    #[must_use]
    pub fn space(&self) -> Space {
        let spaces = placement::file_systems(&self.group.disks);
        Space {
            available: spaces.iter().map(|space| space.available).sum(),
            total: spaces.iter().map(|space| space.total).sum(),
        }
    }

    /// Returns the free bytes that objects of this length can surely use: each disk may leave nearly one length unused.
    #[must_use]
    pub fn free_for(&self, object_bytes: u64) -> u64 {
        let spaces = placement::file_systems(&self.group.disks);
        spaces.iter().map(|space| space.available.saturating_sub(object_bytes)).sum()
    }

    /// Returns what the disks add to the data directory: [`Self::free_for`] and the size, without its own file system.
    #[must_use]
    pub fn added_space(&self, object_bytes: u64) -> Space {
        let spaces = placement::file_systems_except(&self.group.disks, self.group.data_device);
        Space {
            available: spaces.iter().map(|space| space.available.saturating_sub(object_bytes)).sum(),
            total: spaces.iter().map(|space| space.total).sum(),
        }
    }

    /// Makes each disk ours that has this home, which stubs name. `DISKS` forgets it when disks change their paths.
    pub fn recognize_home(&self, home: u64) {
        if !self.group.former_homes.lock().insert(home) {
            return;
        }
        for (disk, keeper) in self.group.disks.iter().zip(&self.keepers) {
            let (state, _) = disk.state();
            if state == DiskState::Absent {
                keeper.lock().tend();
            }
        }
    }

    /// Returns true if the object is on a disk that was given up, and that [`Self::add`] has taken back since. Does no I/O.
    #[must_use]
    pub fn is_on_reused_disk(&self, object: u128) -> bool {
        self.group.disks.iter().any(|disk| {
            let facts = disk.facts();
            facts.attached.as_ref().is_some_and(|disk| disk.is_reused && disk.objects().contains_key(&object))
        })
    }

    /// Does [`get`](kv_vfs::Objects::get) past the page cache.
    pub fn get_direct(
        &self,
        name: &str,
        range: Range<u64>,
        patience: Patience,
    ) -> Result<Vec<u8>, ObjectError> {
        let answer = read::from_disks(&self.group, name, range, patience, IoMode::Direct);
        objects::found(&self.group, "get", name, answer)
    }

    /// Returns what the listings say of an object in the own home. Does no I/O.
    #[must_use]
    pub fn presence(&self, name: &str) -> Presence {
        self.group.own_object(name).map_or(Presence::Unknown, |object| self.group.presence(object))
    }

    /// Returns true if a missing object may come back, and a hold may be unseen. A path that never had the home does not count.
    #[must_use]
    pub fn is_any_absent(&self) -> bool {
        self.group.is_any_absent()
    }

    /// Returns a number that rises after each change of a state, each listing, and each object that is found missing.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.group.changes.count()
    }

    /// Returns the objects that a retirement has copied with zeroes for unreadable blocks, each only once.
    pub fn take_damaged_copies(&self) -> BTreeSet<u128> {
        std::mem::take(&mut *self.group.damaged_copies.lock())
    }

    /// Wakes a worker whenever [`Self::changes`] or [`Self::commands`] rises.
    pub fn wake_on_change(&self, worker: Arc<dyn WorkerHandle>) {
        self.group.changes.subscribe(worker);
    }

    /// Returns a number that rises after each successful [`Self::add`] and [`Self::retire`].
    #[must_use]
    pub fn commands(&self) -> u64 {
        self.commands.load(Ordering::SeqCst)
    }

    /// Fills `buf` with bytes of an object in the own home, if its file is open and the page cache has them. Never waits.
    #[must_use]
    pub fn read_cached(&self, object: u128, buf: &mut [u8], offset: u64) -> bool {
        read::cached(&self.group, object, buf, offset)
    }

    /// Begins the upload of an object of this length, on a disk that has space for it.
    ///
    /// # Errors
    /// No disk takes the object. The error says why, for each directory.
    pub fn upload_of(&self, name: &str, bytes: u64) -> Result<Box<dyn ObjectUpload>, ObjectError> {
        Ok(Box::new(objects::begin_upload(&self.group, name, bytes)?))
    }

    /// Links these objects of another home into the own one. Returns those for which that was possible. Durable on return.
    #[must_use]
    pub fn link_from(&self, home: u64, objects: &[u128]) -> BTreeSet<u128> {
        links::link_from(&self.group, home, objects)
    }

    /// Uses a new, absent, failed or retired disk from now on. Also ends a retirement, and lists the disk again.
    ///
    /// # Errors
    /// The path is none of [`DiskSetOptions::paths`], or is unusable. The error says what to do.
    pub fn add(&self, path: &Path) -> Result<(), DiskError> {
        self.command(path, DiskKeeper::add)
    }

    /// Begins to move the objects of a disk to the others. An absent disk is given up at once, with its objects.
    ///
    /// # Errors
    /// The path is unknown, the disk is stalled, or the others lack space.
    pub fn retire(&self, path: &Path) -> Result<(), DiskError> {
        self.command(path, DiskKeeper::retire)
    }

    fn command(&self, path: &Path, run: fn(&mut DiskKeeper) -> Result<(), String>) -> Result<(), DiskError> {
        let refused = |why: &str| DiskError::Invalid(format!("{}: {why}", path.display()));
        let found = self.group.disks.iter().zip(&self.keepers).find(|(disk, _)| disk.path == path);
        let (disk, keeper) = found.ok_or_else(|| {
            refused("value_dirs does not name this path: see `kvadmin disk list`; a new path needs a restart of the node")
        })?;
        let _command = self.command_lock.lock();
        run(&mut keeper.lock()).map_err(|why| refused(&why))?;
        self.commands.fetch_add(1, Ordering::SeqCst);
        self.group.changes.announce();
        disk.request_probe();
        Ok(())
    }
}

impl Drop for DiskSet {
    /// Releases the locks of the disks. Joins no thread, because one may hang in the kernel for ever.
    fn drop(&mut self) {
        self.group.disks.iter().for_each(|disk| disk.threads.close());
        self.keepers.iter().for_each(|keeper| keeper.lock().stop());
        self.watchdog.iter().for_each(|watchdog| watchdog.stop());
    }
}

impl fmt::Debug for DiskSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskSet").field("options", &self.group.options).finish_non_exhaustive()
    }
}
