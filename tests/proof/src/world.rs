//! Simulated process: clock, executor, options with small limits, and a model of the data.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_lsm::cold::{ColdOptions, DiskSetOptions, open_disks};
use kv_lsm::{Environment, Options, Store, StoreError, StoreIdentity};
use kv_vfs::{
    Clock, Executor as _, ManualClock, MemObjects, MemVfs, Objects, SteppedExecutor, Vfs, Worker,
    WorkerHandle, planted_bug,
};
use parking_lot::{Mutex, MutexGuard};

use crate::lying_disk::LyingDisk;
use crate::shelf::DiskShelf;

/// Number of the value disks of a process that has some.
pub const VALUE_DISKS: usize = 3;

/// Location of cold files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ColdTarget {
    /// An object store.
    #[default]
    Objects,
    /// [`VALUE_DISKS`] disks. In a crash, each loses power or keeps it on its own.
    ValueDisks,
}

/// Data directory.
#[must_use]
pub fn dir() -> &'static Path {
    Path::new("/above/data")
}

/// Returns options with limits that are so small that a workload flushes, rolls segments, compacts and
/// rewrites the manifest every few steps.
#[must_use]
pub fn options() -> Options {
    Options {
        change_list_bytes: 1 << 10,
        separate_bytes_min: 1 << 10,
        part_bytes: 2 << 10,
        memtable_bytes_max: 8 << 10,
        memtable_entries_max: 12,
        log_flush_bytes_max: 96 << 10,
        memtables_waiting_max: 2,
        segment_bytes: 64 << 10..=64 << 10,
        // Some files of deleted segments are recycled, others are deleted.
        recycled_bytes_max: 100 << 10,
        // A segment file is truncated in two or more steps before it is deleted.
        freed_bytes_max: 40 << 10,
        // Queued writes need several groups, so the flusher can run between them.
        group_bytes_max: 8 << 10,
        manifest_rewrite_bytes_min: 64 << 10,
        // Some entries are no longer in memory when they are applied, and are read from the disk.
        tail_cache_bytes: 16 << 10,
        waiting_bytes_max: 64 << 10,
        l0_tables_max: 2,
        l0_tables_slow: 3,
        l0_tables_stop: 5,
        // The size of a level includes its values, so a few values fill several levels.
        base_bytes: 16 << 10,
        level_multiplier: 2,
        idle_after: Duration::from_millis(70),
        table_bytes: 1 << 10,
        block_bytes: 256,
        // Almost each read of a table or segment opens its file again.
        open_tables_max: 1,
        open_segments_max: 1,
        ..Options::default()
    }
}

/// Function that puts a layer between the engine and its object store.
pub type ObjectsWrapper = fn(MemObjects) -> Arc<dyn Objects>;

/// Simulated process, and the test's model of its data. For the meaning of a field, see the method of the
/// same name.
#[derive(Debug)]
pub struct TestProcess<K> {
    clock: Arc<ManualClock>,
    executor: SteppedExecutor,
    known: Mutex<K>,
    fatal: Arc<AtomicU64>,
    refused: Mutex<Option<bool>>,
    stage: Mutex<&'static str>,
    objects: OnceLock<MemObjects>,
    wrapper: OnceLock<ObjectsWrapper>,
    shelf: OnceLock<DiskShelf>,
    is_successor: AtomicBool,
}

impl<K> TestProcess<K> {
    /// Returns a new process with this model of the data.
    pub fn new(known: K) -> Arc<Self> {
        let clock = Arc::new(ManualClock::default());
        let executor = SteppedExecutor::new(clock.clone());
        let (known, stage) = (Mutex::new(known), Mutex::new("open"));
        let (fatal, refused, objects, is_successor) = Default::default();
        Arc::new(Self {
            clock,
            executor,
            known,
            fatal,
            refused,
            stage,
            objects,
            wrapper: OnceLock::new(),
            shelf: OnceLock::new(),
            is_successor,
        })
    }

    /// Returns the process that starts if this one crashes now. With an object store or value disks, it gets a copy
    /// of them, and the clock continues.
    pub fn successor(&self) -> Arc<Self>
    where
        K: Clone,
    {
        let next = Self::new(self.known().clone());
        next.is_successor.store(true, Ordering::SeqCst);
        if let Some(wrapper) = self.wrapper.get() {
            next.wrap_objects(*wrapper);
        }
        if let Some(objects) = self.objects.get() {
            next.objects.get_or_init(|| objects.fork());
            next.clock.advance(self.clock.monotonic());
        }
        if let Some(shelf) = self.shelf.get() {
            next.shelf.get_or_init(|| shelf.after_crash());
        }
        next
    }

    /// Returns true if the process has started after a crash.
    pub fn is_successor(&self) -> bool {
        self.is_successor.load(Ordering::SeqCst)
    }

    /// Returns the object store. From the first call on, [`TestProcess::options`] move all complete files there.
    pub fn objects(&self) -> MemObjects {
        self.objects.get_or_init(MemObjects::new).clone()
    }

    /// Makes all complete files of this process and its successors move to this target.
    pub fn use_cold_target(&self, target: ColdTarget, seed: u64) {
        self.objects();
        if target == ColdTarget::ValueDisks {
            self.shelf.get_or_init(|| DiskShelf::new(VALUE_DISKS, seed));
        }
    }

    /// Returns the value disks, if the process has some.
    pub fn shelf(&self) -> Option<DiskShelf> {
        self.shelf.get().cloned()
    }

    /// Flips a bit of an object. Returns false if there is no such byte.
    pub fn damage_object(&self, name: &str, offset: u64) -> bool {
        self.shelf().map_or_else(|| self.objects().damage(name, offset), |shelf| shelf.damage(name, offset))
    }

    /// Deletes an object without the store. Returns false if there is none.
    pub fn lose_object(&self, name: &str) -> bool {
        self.shelf().map_or_else(|| self.objects().lose(name), |shelf| shelf.remove(name))
    }

    /// Opens the value disks for the directory `dir`, if the process has some, and puts them into `options`. An earlier set
    /// loses them. Returns a file system that has `vfs` and the disks.
    ///
    /// # Errors
    /// Those of [`open_disks`].
    pub fn open_disks(
        &self,
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        options: &mut Options,
    ) -> Result<Arc<dyn Vfs>, StoreError> {
        let Some(shelf) = self.shelf.get() else { return Ok(vfs.clone()) };
        let files = shelf.start_lasting_process(vfs.clone());
        let set_options = DiskSetOptions {
            data_dir: dir.into(),
            paths: shelf.paths(),
            home: options.cold.home,
            seed: shelf.next_seed(),
            threads: 0,
            ..DiskSetOptions::default()
        };
        let ColdOptions { objects, disks, seed, .. } =
            ColdOptions::on_disks(open_disks(&self.environment(&files), set_options)?);
        options.cold = ColdOptions { objects, disks, seed, ..options.cold.clone() };
        Ok(files)
    }

    /// Opens a store, with the value disks of the process.
    ///
    /// # Errors
    /// Those of the disks and of the store.
    pub fn open_store(
        &self,
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        mut options: Options,
        identity: Option<StoreIdentity>,
    ) -> Result<Arc<Store>, StoreError> {
        self.open_disks(vfs, dir, &mut options)?;
        Store::open(&self.environment(vfs), dir, options, identity)
    }

    /// Makes each store that this process or a successor opens reach its objects through a new wrapper.
    pub fn wrap_objects(&self, wrapper: ObjectsWrapper) {
        self.wrapper.get_or_init(|| wrapper);
    }

    /// Calls `observer` before each request to the object store, and each change of a value disk. Panics if a worker
    /// uses either, although it must never wait for them.
    pub fn observe_objects(&self, observer: impl Fn(&str, &str) + Send + Sync + 'static) {
        let executor = self.executor.clone();
        if let Some(shelf) = self.shelf.get() {
            return shelf.observe(move |is_change| {
                let may_wait =
                    |worker: &String| ["cold-", "disk-", "reader"].iter().any(|it| worker.starts_with(it));
                assert_eq!(
                    executor.stepping().filter(|worker| !may_wait(worker)),
                    None,
                    "it waits for a value disk"
                );
                if is_change {
                    observer("change", "a value disk");
                }
            });
        }
        self.objects().observe(move |operation, name| {
            // On this one thread, a worker that reads ahead inherits the right of its caller to wait.
            let worker = executor
                .stepping()
                .filter(|worker| !worker.starts_with("cold-") && !worker.starts_with("reader"));
            assert_eq!(worker, None, "a worker waits for the object store: {operation} {name}");
            observer(operation, name);
        });
    }

    /// Returns the environment of the engine, with this disk.
    pub fn environment(&self, vfs: &Arc<dyn Vfs>) -> Environment {
        let executor = Arc::new(self.executor.clone());
        Environment { vfs: vfs.clone(), clock: self.clock.clone(), executor }
    }

    /// Returns options that count the calls of `on_fatal`, where a real process would exit. Resets the
    /// counter.
    pub fn options(&self) -> Options {
        let fatal = self.fatal.clone();
        fatal.store(0, Ordering::SeqCst);
        let mut options =
            Options { on_fatal: Arc::new(move |_| _ = fatal.fetch_add(1, Ordering::SeqCst)), ..options() };
        if self.is_successor() && self.objects.get().is_none() {
            // With the old limits, recovery would leave all flushes to the flusher.
            (options.memtables_waiting_max, options.memtable_entries_max) = (1, 6);
        }
        if let Some(objects) = self.objects.get() {
            // Otherwise most of these short files would wait for GC.
            (options.gc.garbage_ratio_min, options.gc.age_min) = (0.99, Duration::ZERO);
            options.value_cache_bytes = 0;
            options.cold = ColdOptions {
                objects: Some(match self.wrapper.get() {
                    Some(wrap) => wrap(objects.clone()),
                    None => Arc::new(objects.clone()),
                }),
                disk_percent: 0,
                age_min: Duration::ZERO,
                value_bytes_min: 0,
                bytes_per_second_max: 0,
                tidy_interval: Duration::from_secs(10),
                deletion_delay: Duration::from_secs(30),
                ..ColdOptions::default()
            };
        }
        options
    }

    /// Returns the number of calls of `on_fatal`.
    pub fn fatal(&self) -> u64 {
        self.fatal.load(Ordering::SeqCst)
    }

    /// Records whether a write after an error was refused.
    pub fn note_refused(&self, refused: bool) {
        *self.refused.lock() = Some(refused);
    }

    /// Returns true if a write after an error was refused; `None` if no write was tried, because no store was
    /// open.
    pub fn refused(&self) -> Option<bool> {
        *self.refused.lock()
    }

    /// Returns the model of the data.
    pub fn known(&self) -> MutexGuard<'_, K> {
        self.known.lock()
    }

    /// Advances the clock, and does the background work that becomes due.
    pub fn advance(&self, time: Duration) {
        self.executor.advance(time);
    }

    /// Moves the clock without stopping at timers, and does the background work that has become due.
    pub fn skip(&self, time: Duration) {
        self.clock.advance(time);
        self.executor.run_timers();
    }

    /// Adds a worker to those of the engine.
    pub fn spawn(&self, name: &str, worker: Box<dyn Worker>) -> Arc<dyn WorkerHandle> {
        self.executor.spawn(name, worker)
    }

    /// Does background work until there is none left.
    pub fn run_until_idle(&self) {
        self.executor.run_until_idle();
    }

    /// Sets the current stage of the workload, such as `flush`.
    pub fn set_stage(&self, stage: &'static str) {
        *self.stage.lock() = stage;
    }

    /// Returns the current stage of the workload.
    pub fn stage(&self) -> &'static str {
        *self.stage.lock()
    }

    /// Returns the name of the background worker that runs now; `None` if the workload itself runs.
    pub fn worker(&self) -> Option<String> {
        self.executor.stepping()
    }
}

/// Returns the disk as a file system for the engine. With some planted bugs, it skips syncs.
#[must_use]
pub fn shared(vfs: &MemVfs) -> Arc<dyn Vfs> {
    if std::env::var_os(planted_bug::VARIABLE).is_some() {
        return Arc::new(LyingDisk::new(vfs.clone(), dir()));
    }
    Arc::new(vfs.clone())
}
