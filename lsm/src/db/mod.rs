//! The embedded database: the engine without consensus. There are no other nodes, so all entries in the log
//! count as committed.
//!
//! This file opens and closes it. Its other functions are in the files of their task.

mod admin;
mod batch;
mod changes;
mod key_spaces;
mod long_values;
mod own_writes;
mod put_space;
mod reader;
mod reads;
mod target;
mod transaction;
mod turns;
mod updates;
mod upload;
mod write;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

pub use batch::{DbBatch, Durability, WriteBatch};
pub use key_spaces::KeySpace;
use kv_manifest::names;
use kv_vfs::{DirLock, LockError, RealVfs, SystemClock, ThreadExecutor, WorkerHandle};
use parking_lot::RwLock;
pub use reader::ValueReader;
use target::KeyTarget;
pub use transaction::DbTransaction;
use turns::TransactionTurns;
pub use upload::Upload;
use write::{DbWriter, Reclaimer};

use crate::error::StoreError;
use crate::fork::{Fork, ForkReaders};
use crate::input::AsDirectory;
use crate::key_space::KeyScope;
use crate::options::Options;
use crate::store::view::TreeView;
use crate::store::{Environment, Store, StoreIdentity};

/// Handle of an open embedded database. Clones are cheap, and share the database. Dropping the last one stops
/// the workers. The directory is unlocked when all snapshots and iterators are dropped, too.
///
/// ```
/// # let base = tempfile::tempdir()?;
/// # let dir = base.path().join("data");
/// let db = kv_lsm::Options::default().open(&dir)?;
/// let other = db.clone();
/// std::thread::spawn(move || other.put("key", "value")).join().unwrap()?;
/// assert_eq!(db.get("key")?.unwrap().value, "value");
/// # db.close()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Db {
    store: Arc<Store>,
    writer: Arc<DbWriter>,
    running: Arc<Running>,
    /// Durability of writes that name none.
    durability: Durability,
    /// Key space of the handle.
    target: Arc<KeyTarget>,
}

/// Workers and lock that end when the last handle is dropped.
struct Running {
    store: Arc<Store>,
    writer: Arc<DbWriter>,
    /// Advances log time when data has expired, so that compaction can remove it.
    reclaimer: Arc<dyn WorkerHandle>,
    turns: TransactionTurns,
    /// Held exclusively while key spaces are created or dropped, and shared by writes to key spaces. So no entry has
    /// the number of a key space that was dropped before. Lock order: after `turns`, before the locks of `writer`.
    key_spaces: RwLock<()>,
    /// True from before the first key of a key space is written.
    has_key_spaces: AtomicBool,
    /// Number of long values whose writes have begun.
    uploads: AtomicU64,
    /// Shared with snapshots and iterators. `None` if a directory without a lock file was opened read-only.
    lock: Option<Arc<dyn DirLock>>,
}

impl Db {
    /// Opens the database in `dir` on the real disk. Creates it if it does not exist. Deletes the parts of a
    /// [`Db::put_from`] that a crash has interrupted.
    ///
    /// # Errors
    /// [`StoreError::InUse`] if the directory is open already. [`StoreError::Invalid`] if a setting is invalid.
    /// Damage; a failed read or write.
    pub fn open<F>(dir: impl AsDirectory<F>, options: Options) -> Result<Self, StoreError> {
        Self::open_path(&real_environment(), &absolute(dir.as_directory())?, options)
    }

    /// Like [`Db::open`], with another file system, clock and executor.
    pub fn open_in<F>(
        environment: &Environment,
        dir: impl AsDirectory<F>,
        options: Options,
    ) -> Result<Self, StoreError> {
        Self::open_path(environment, dir.as_directory(), options)
    }

    fn open_path(environment: &Environment, dir: &Path, options: Options) -> Result<Self, StoreError> {
        // Create the directory only for a new database: an existing one can also be opened by a user without
        // the right to write to the parent directory.
        if !environment.vfs.exists(&dir.join(names::CURRENT))? {
            kv_vfs::create_dir(&*environment.vfs, dir)?;
        }
        check_no_foreign_files(environment, dir)?;
        let lock =
            environment.vfs.lock(&dir.join(names::LOCK), &holder()).map_err(|error| in_use(dir, error))?;
        // No other node reads this log, so flushed entries need not be kept.
        let options = Options { log_kept_bytes: options.log_kept_bytes.or(Some(0)), ..options };
        let store = Store::open(environment, dir, options, Some(new_identity(environment)))?;
        if is_of_node(&store) {
            store.stop();
            return Err(StoreError::Invalid(format!(
                "{} is the data directory of a node. The node would not start again after a write from here: start \
                 `kvnode` on it",
                dir.display()
            )));
        }
        // Without other nodes, all entries in the log are committed. This includes writes that were not
        // acknowledged before a crash: each takes effect as a whole, or not at all.
        for entry in store.take_uncommitted() {
            if let Err(error) = store.apply_embedded(&entry) {
                store.stop(); // no worker may write after the lock is released
                return Err(error);
            }
        }
        if let Some(last) = store.log().state().last {
            store.log().set_committed(last.index + 1);
        }
        skip_revisions_of_copy(environment, &store).inspect_err(|_| store.stop())?;
        let is_read_only = false;
        let db = Self::start(environment, store, Some(lock), is_read_only)?;
        // Damage in this range must not keep the other keys from being read.
        if let Err(error) = db.delete_abandoned_parts() {
            tracing::warn!(%error, "the parts of unfinished values remain until the next open, or until they expire");
        }
        Ok(db)
    }

    /// Opens the database in `dir` only for reads, and changes no file. It has the same contents as after
    /// [`Db::open`], and keys expire as usual. Calls that would write fail with [`StoreError::ReadOnly`].
    ///
    /// Any number of processes can read a directory at the same time, but not while it is open for writing. A new
    /// checkpoint has no lock file yet, so nothing keeps a writer from opening it.
    ///
    /// ```
    /// use kv_lsm::{Db, Options, StoreError};
    /// # let dir = tempfile::tempdir()?;
    /// Db::open(dir.path(), Options::default())?.put("key", "value")?;
    /// let db = Db::open_read_only(dir.path(), Options::default())?;
    /// assert!(db.contains_key("key")? && matches!(db.delete("key"), Err(StoreError::ReadOnly)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn open_read_only<F>(dir: impl AsDirectory<F>, options: Options) -> Result<Self, StoreError> {
        Self::open_read_only_in(&real_environment(), absolute(dir.as_directory())?, options)
    }

    /// Like [`Db::open_read_only`], with another file system, clock and executor.
    pub fn open_read_only_in<F>(
        environment: &Environment,
        dir: impl AsDirectory<F>,
        options: Options,
    ) -> Result<Self, StoreError> {
        let (dir, is_read_only) = (dir.as_directory(), true);
        let lock = environment
            .vfs
            .lock_shared(&dir.join(names::LOCK), &holder())
            .map_err(|error| in_use(dir, error))?;
        let store = Store::open_as(environment, dir, options, None, is_read_only)?;
        let applied = match is_of_node(&store) {
            true => Err(StoreError::Invalid(format!(
                "{} is the data directory of a node, whose log may have entries that never take effect: start \
                 `kvnode` on it",
                dir.display()
            ))),
            false => store.take_uncommitted().iter().try_for_each(|entry| store.apply_in_memory(entry)),
        };
        applied.inspect_err(|_| store.stop())?;
        Self::start(environment, store, lock, is_read_only)
    }

    /// Returns the first handle of a store that has applied its whole log.
    fn start(
        environment: &Environment,
        store: Arc<Store>,
        lock: Option<Box<dyn DirLock>>,
        is_read_only: bool,
    ) -> Result<Self, StoreError> {
        let Environment { executor, clock, .. } = environment.clone();
        let writer = Arc::new(DbWriter::new(store.clone(), clock, is_read_only));
        if let Err(error) = writer.record_clock_offsets() {
            store.stop();
            return Err(error);
        }
        let reclaimer = executor.spawn("reclaimer", Box::new(Reclaimer(writer.clone())));
        let running = Running {
            store: store.clone(),
            writer: writer.clone(),
            reclaimer,
            turns: TransactionTurns::default(),
            key_spaces: RwLock::new(()),
            has_key_spaces: AtomicBool::new(store.key_spaces().highest() > 0),
            uploads: AtomicU64::new(0),
            lock: lock.map(Arc::from),
        };
        let target = KeyTarget::new(&store, None);
        Ok(Self { store, writer, target, running: Arc::new(running), durability: Durability::Sync })
    }

    /// Returns the underlying engine.
    #[doc(hidden)]
    #[must_use]
    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// Flushes the memtables, and stops. Optional: synced writes are safe without this call, but the next open
    /// must then replay the end of the log. Other handles can still read; their writes fail with
    /// [`StoreError::Closed`]. They keep the directory locked.
    ///
    /// # Errors
    /// [`StoreError::NoRoom`] if the disk is full. The database is closed then, too, and the log keeps all writes.
    pub fn close(self) -> Result<(), StoreError> {
        if self.writer.is_closed.load(Ordering::Acquire) {
            return Ok(());
        }
        self.running.stop_reclaimer();
        // Waits for a change of key spaces: no change-set may follow that of the close.
        drop(self.running.key_spaces.read());
        let recorded = self.writer.record_clock_offsets();
        // The flush would otherwise wait for `Options::batch_delay`. If the log has failed, `close` reports it.
        let _ = self.store.log().wait_durable();
        self.store.close()?;
        self.writer.is_closed.store(true, Ordering::Release);
        recorded
    }

    /// Returns the keys that this handle reads in `view`. Call it after the read point was chosen.
    #[inline]
    fn key_scope(&self, view: &TreeView) -> KeyScope {
        match &self.target.name {
            Some(name) => view.key_spaces.number_of(name).map_or(KeyScope::MISSING, KeyScope::Named),
            None => self.unnamed_scope(),
        }
    }

    /// Returns the scope of the keys outside of all key spaces. A view cannot tell it: its memtable may get keys of a
    /// key space that was created later.
    #[inline]
    fn unnamed_scope(&self) -> KeyScope {
        if self.running.has_key_spaces.load(Ordering::Acquire) {
            KeyScope::Unnamed
        } else {
            KeyScope::WithoutUploads
        }
    }

    /// Runs a call that needs the workers. Returns [`StoreError::Closed`] if they are stopped before it ends.
    fn while_open<T>(&self, call: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
        own_writes::note(&self.store);
        let is_closed = || self.writer.stopping.load(Ordering::Acquire);
        if is_closed() {
            return Err(if self.writer.is_read_only { StoreError::ReadOnly } else { StoreError::Closed });
        }
        call().map_err(|error| match error {
            // The log and the store report a close as they report a failure.
            StoreError::Poisoned { .. } | StoreError::Invalid(_) if is_closed() && !self.has_failed() => {
                StoreError::Closed
            }
            error => error,
        })
    }

    /// Returns true if a write or a sync has failed.
    fn has_failed(&self) -> bool {
        self.store.check().is_err() || self.store.log().has_failed()
    }
}

impl Options {
    /// Opens the database in `dir` with these settings, as [`Db::open`] does.
    ///
    /// # Errors
    /// See [`Db::open`].
    pub fn open(self, dir: impl AsRef<Path>) -> Result<Db, StoreError> {
        Db::open(dir.as_ref(), self)
    }
}

impl Running {
    fn stop_reclaimer(&self) {
        self.writer.stopping.store(true, Ordering::Release);
        self.reclaimer.wake();
        self.reclaimer.join();
    }
}

impl Drop for Running {
    /// Stops the workers: nothing may write into the directory once the lock is released.
    fn drop(&mut self) {
        self.stop_reclaimer();
        self.store.stop();
    }
}

fn real_environment() -> Environment {
    Environment {
        vfs: Arc::new(RealVfs),
        clock: Arc::new(SystemClock::default()),
        executor: Arc::new(ThreadExecutor),
    }
}

/// Returns a path that stays valid when the process changes its working directory.
fn absolute(dir: &Path) -> Result<PathBuf, StoreError> {
    if dir.as_os_str().is_empty() {
        return Err(StoreError::Invalid("the path of the database is empty: name a directory".into()));
    }
    Ok(std::path::absolute(dir)?)
}

/// Returns the text with which a lock names this process.
fn holder() -> String {
    format!("pid {}", std::process::id())
}

fn in_use(dir: &Path, error: LockError) -> StoreError {
    match error {
        LockError::Held { holder: found } if found == holder() => {
            let advice = "drop all handles, key spaces, uploads, readers, snapshots and iterators of the earlier open first";
            StoreError::in_use(dir, format!("{found}, the number of this process: {advice}"))
        }
        LockError::Held { holder } => StoreError::in_use(dir, holder),
        LockError::Io(error) => error.into(),
    }
}

/// Keeps a restored or repaired store, which has applied its whole log, from using the revisions of its original again.
fn skip_revisions_of_copy(environment: &Environment, store: &Store) -> Result<(), StoreError> {
    let fork = Fork::of(store);
    if !fork.is_marked()? {
        return Ok(());
    }
    fork.skip_revisions(&[], new_identity(environment).incarnation, ForkReaders::Program)
}

/// Returns true if the store has a membership, or a vote for a leader that was elected (committed). A repaired
/// directory has no membership, and its vote is not committed.
fn is_of_node(store: &Store) -> bool {
    store.membership().is_some() || store.log().vote().is_some_and(|vote| vote.committed)
}

/// Refuses to create a database among files of the user. An existing database opens in any case.
fn check_no_foreign_files(environment: &Environment, dir: &Path) -> Result<(), StoreError> {
    let vfs = &environment.vfs;
    if vfs.exists(&dir.join(names::CURRENT))? {
        return Ok(());
    }
    let is_foreign = |name: &&str| !names::is_own(name) && !name.starts_with('.') && *name != "lost+found";
    let entries = vfs.list(dir)?;
    match entries.iter().map(|entry| &*entry.name).find(is_foreign) {
        None => Ok(()),
        Some(name) => Err(StoreError::Invalid(format!(
            "{} holds other files, such as {name}: name an empty or a new directory",
            dir.display()
        ))),
    }
}

/// Returns a random identity for a new embedded store.
pub fn new_identity(environment: &Environment) -> StoreIdentity {
    // The numbers must be unique, so that directories are not confused. They need not be secret.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;
    let mixed = now ^ (u64::from(std::process::id()) << 40) ^ environment.clock.unix_ms();
    let mut cluster_id = [0; 16];
    let (first, second) = cluster_id.split_at_mut(8);
    first.copy_from_slice(&now.to_le_bytes());
    second.copy_from_slice(&mixed.to_le_bytes());
    StoreIdentity { cluster_id, node_id: 0, incarnation: mixed }
}

impl std::fmt::Debug for Db {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Db")
            .field("store", &self.store)
            .field("key_space", &self.target.name)
            .finish_non_exhaustive()
    }
}
