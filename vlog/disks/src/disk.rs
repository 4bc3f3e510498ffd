//! One value disk: runs calls on its threads, and draws the consequences of their errors.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_vfs::{AlignedBuf, BLOCK, Clock, Histogram, IoMode, Space, Vfs, WorkerHandle, is_exhausted, is_full};
use parking_lot::{Mutex, MutexGuard};

use super::environment::DiskEnvironment;
use super::facts::{AttachedDisk, DiskFacts};
use super::status::{DiskState, DiskStatus};
use super::threads::{DiskThreads, DiskWork, NO_ANSWER};

/// File in a home that the process keeps locked.
pub(super) const LOCK: &str = kv_manifest::names::LOCK;
/// Empty file in a home: the disk takes no objects.
pub(super) const RETIRED: &str = "RETIRED";
/// Free inodes below which a disk counts as full. Running uploads and holds need some.
const FREE_FILES_MIN: u64 = 16;

/// Counter of the changes of a set, and the workers that wait for them.
#[derive(Default)]
pub(super) struct DiskChanges {
    count: AtomicU64,
    workers: Mutex<Vec<Arc<dyn WorkerHandle>>>,
}

impl DiskChanges {
    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    pub(super) fn subscribe(&self, worker: Arc<dyn WorkerHandle>) {
        self.workers.lock().push(worker);
    }

    pub(super) fn announce(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.workers.lock().iter().for_each(|worker| worker.wake());
    }

    /// Forgets the workers, whose handles may keep the set alive.
    pub(super) fn unsubscribe_all(&self) {
        let workers = std::mem::take(&mut *self.workers.lock());
        drop(workers);
    }
}

/// A path of the set, and the disk that is there.
pub(super) struct ValueDisk {
    pub path: PathBuf,
    /// The folder of the own home.
    pub home_dir: PathBuf,
    pub threads: Arc<DiskThreads>,
    pub changes: Arc<DiskChanges>,
    pub clock: Arc<dyn Clock>,
    pub read_times: Histogram,
    vfs: Arc<dyn Vfs>,
    facts: Mutex<DiskFacts>,
    errors: AtomicU64,
    is_probe_due: AtomicBool,
    keeper: OnceLock<Arc<dyn WorkerHandle>>,
}

impl ValueDisk {
    pub(super) fn new(
        environment: &DiskEnvironment,
        path: PathBuf,
        home_name: &str,
        facts: DiskFacts,
        threads: Arc<DiskThreads>,
        changes: Arc<DiskChanges>,
    ) -> Arc<Self> {
        Arc::new(Self {
            home_dir: path.join(home_name),
            path,
            threads,
            changes,
            clock: environment.clock.clone(),
            read_times: Histogram::default(),
            vfs: environment.vfs.clone(),
            facts: Mutex::new(facts),
            errors: AtomicU64::new(0),
            is_probe_due: AtomicBool::new(false),
            keeper: OnceLock::new(),
        })
    }

    /// Returns the facts. Use [`Self::change`] for a change that may affect the state. Do no I/O meanwhile.
    pub(super) fn facts(&self) -> MutexGuard<'_, DiskFacts> {
        self.facts.lock()
    }

    /// Changes the facts, and reports a new state.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut DiskFacts) -> T) -> T {
        let mut facts = self.facts.lock();
        let before = facts.state();
        let result = change(&mut facts);
        if facts.state() != before {
            self.report_state(facts);
        }
        result
    }

    fn report_state(&self, mut facts: MutexGuard<'_, DiskFacts>) {
        facts.since = self.clock.monotonic();
        let state = facts.state();
        let note = facts.note().unwrap_or_default();
        drop(facts);
        self.changes.announce();
        let path = self.path.display();
        match state {
            DiskState::InUse => tracing::info!(%path, "the value disk is in use"),
            DiskState::Retiring => tracing::info!(%path, "the value disk is retiring"),
            DiskState::Retired => tracing::info!(%path, "the value disk is retired: {note}"),
            DiskState::Stalled => tracing::warn!(%path, "the value disk is stalled: {note}"),
            DiskState::Absent => tracing::warn!(%path, "the value disk is absent: {note}"),
            DiskState::Failed => tracing::error!(%path, "the value disk has failed: {note}"),
        }
    }

    /// Returns the state, and the time since it began.
    pub(super) fn state(&self) -> (DiskState, Duration) {
        let facts = self.facts();
        (facts.state(), self.clock.monotonic().saturating_sub(facts.since))
    }

    pub(super) fn status(&self) -> DiskStatus {
        let facts = self.facts();
        let attached = facts.attached.as_ref();
        DiskStatus {
            path: self.path.clone(),
            state: facts.state(),
            state_for: self.clock.monotonic().saturating_sub(facts.since),
            objects: attached.map_or(0, |disk| disk.objects().len() as u64),
            used_bytes: attached.map_or(0, AttachedDisk::used_bytes),
            space: attached.and_then(|disk| disk.space),
            note: facts.note(),
            errors: self.errors.load(Ordering::Relaxed),
            read_times: self.read_times.counts(),
        }
    }

    /// Forgets the disk with its objects. Returns its lock and its open files, for the caller to drop where it may hang.
    #[must_use]
    pub(super) fn detach(&self, why: String) -> Option<AttachedDisk> {
        self.change(|facts| facts.detach(why))
    }

    pub(super) fn set_keeper(&self, keeper: Arc<dyn WorkerHandle>) {
        self.keeper.get_or_init(|| keeper);
    }

    /// Makes the keeper look at the disk now.
    pub(super) fn request_probe(&self) {
        self.is_probe_due.store(true, Ordering::SeqCst);
        if let Some(keeper) = self.keeper.get() {
            keeper.wake();
        }
    }

    pub(super) fn take_probe_request(&self) -> bool {
        self.is_probe_due.swap(false, Ordering::SeqCst)
    }

    /// Returns access to the disk that is attached now. Only a thread of the disk may use it.
    pub(super) fn access(self: &Arc<Self>) -> DiskAccess {
        DiskAccess { disk: self.clone(), epoch: self.facts().epoch }
    }

    /// Runs `job` on a thread of the disk, and waits for a limited time. After an error of the wait, the job may still run.
    pub(super) fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: DiskWork,
        job: impl FnOnce(&DiskAccess) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let access = self.access();
        let slot = Arc::new(Mutex::new(None));
        let filled = slot.clone();
        let fill = move || {
            let result = job(&access);
            *filled.lock() = Some(result);
        };
        let waited = self.threads.call(work, Box::new(fill));
        let result = slot.lock().take();
        result.unwrap_or_else(|| Err(waited.err().unwrap_or_else(|| io::Error::other(NO_ANSWER))))
    }

    /// Runs a job that writes to the attached disk. Its error marks the disk as failed, unless that is only full or gone.
    pub(super) fn write<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&DiskAccess) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.run(DiskWork::Slow, move |access| {
            access.require_attached()?;
            job(access).inspect_err(|error| access.note_write_error(error))
        })
    }

    /// Returns an error with the path of this disk in its text.
    pub(super) fn named(&self, error: io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("the value disk {}: {error}", self.path.display()))
    }
}

/// Access to a disk on one of its threads. It changes no facts about a disk that was attached later.
#[derive(Clone)]
pub(super) struct DiskAccess {
    pub disk: Arc<ValueDisk>,
    epoch: u64,
}

impl DiskAccess {
    pub(super) fn vfs(&self) -> &dyn Vfs {
        &*self.disk.vfs
    }

    pub(super) fn in_home(&self, name: &str) -> PathBuf {
        self.disk.home_dir.join(name)
    }

    pub(super) fn object_path(&self, object: u128) -> PathBuf {
        self.in_home(&format!("{object:032x}"))
    }

    /// Changes the facts, unless a disk was detached since the call began.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut DiskFacts) -> T) -> Option<T> {
        self.disk.change(|facts| (facts.epoch == self.epoch).then(|| change(facts)))
    }

    /// Changes the facts of the attached disk, if it is still attached.
    pub(super) fn with<T>(&self, change: impl FnOnce(&mut AttachedDisk) -> T) -> Option<T> {
        self.disk.change(|facts| facts.attached_in(self.epoch).map(change))
    }

    pub(super) fn require_attached(&self) -> io::Result<()> {
        self.with(|_| ()).ok_or_else(|| io::Error::other("the disk is absent"))
    }

    /// Records the length of an object, or that the disk no longer has it.
    pub(super) fn set_object(&self, object: u128, bytes: Option<u64>) {
        drop(self.with(|disk| disk.set_object(object, bytes)));
    }

    /// Forgets the disk, and releases its lock.
    pub(super) fn detach(&self, why: String) {
        drop(self.change(|facts| facts.detach(why)));
    }

    /// Returns true if the path still has the home. Otherwise detaches the disk.
    pub(super) fn confirm_home(&self) -> bool {
        let why = match self.vfs().exists(&self.disk.home_dir) {
            Ok(true) => return true,
            Err(error) if is_exhausted(&error) => return true,
            Ok(false) => format!("{} has vanished; is its disk mounted?", self.disk.home_dir.display()),
            Err(error) => unreadable(&error),
        };
        self.detach(why);
        false
    }

    /// Reads from the device itself. This tells a dead disk, whose names the kernel still knows, from a bad sector.
    pub(super) fn read_device(&self) -> io::Result<()> {
        let mut block = AlignedBuf::new();
        block.resize(BLOCK);
        let file = self.vfs().open_read(&self.in_home(LOCK), IoMode::Direct);
        match file.and_then(|file| file.read_at(block.as_mut_slice(), 0)) {
            Err(error) if error.kind() != ErrorKind::NotFound && !is_exhausted(&error) => Err(error),
            _ => Ok(()),
        }
    }

    pub(super) fn refresh_space(&self) {
        // After an error, the last figures stay. The probe finds a disk that is gone.
        if let Ok((space, lacks_inodes)) = self.measure() {
            self.with(|disk| (disk.space, disk.lacks_inodes) = (Some(space), lacks_inodes));
        }
    }

    /// Returns the space that objects can use, and true if there is none because inodes are lacking.
    pub(super) fn measure(&self) -> io::Result<(Space, bool)> {
        let space = self.vfs().space(&self.disk.home_dir)?;
        let lacks_inodes =
            self.vfs().free_files(&self.disk.home_dir)?.is_some_and(|free| free < FREE_FILES_MIN);
        Ok((Space { available: if lacks_inodes { 0 } else { space.available }, ..space }, lacks_inodes))
    }

    /// Counts a failed read, and makes the keeper test the device. Returns false if the disk is gone.
    pub(super) fn note_read_error(&self) -> bool {
        self.disk.errors.fetch_add(1, Ordering::Relaxed);
        self.with(|disk| disk.is_suspect = true);
        self.disk.request_probe();
        self.confirm_home()
    }

    pub(super) fn note_write_error(&self, error: &io::Error) {
        if is_full(error) {
            return self.refresh_space();
        }
        self.disk.errors.fetch_add(1, Ordering::Relaxed);
        if !is_exhausted(error) && self.confirm_home() {
            self.change(|facts| _ = facts.failure.get_or_insert_with(|| error.to_string()));
        }
    }
}

/// Returns the note of a disk that is absent because of this error.
pub(super) fn unreadable(error: &io::Error) -> String {
    if error.kind() == ErrorKind::PermissionDenied {
        // The error has the advice.
        return error.to_string();
    }
    if error.kind() == ErrorKind::ReadOnlyFilesystem {
        return format!(
            "{error}; mount the disk for writing; under systemd, also see ReadWritePaths in docs/disks.md"
        );
    }
    format!("{error}; repair the disk, or replace it and run `kvadmin disk add`")
}

/// Returns the result of an operation; `None` if its file does not exist.
pub(super) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
