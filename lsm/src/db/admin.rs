//! Maintenance of an embedded database.

use std::ops::Range;

use kv_manifest::TableMeta;

use super::Db;
use crate::error::StoreError;
use crate::gc::Priority;
use crate::gc::worker::{GcReport, GcRun};
use crate::input::AsDirectory;
use crate::options::Options;
use crate::range::ScanRange;
use crate::read::item::{Found, ScanItem};
use crate::store::{SegmentInfo, Stats, Verification};

impl Db {
    /// Waits until all earlier writes are durable, whatever their [`Durability`](crate::Durability).
    ///
    /// # Errors
    /// A write or a sync has failed: writes that were acknowledged without a sync may be lost.
    pub fn sync(&self) -> Result<(), StoreError> {
        self.while_open(|| Ok(self.store.log().wait_durable()?))
    }

    /// Writes all memtables to tables, which are durable on return.
    ///
    /// # Errors
    /// [`StoreError::NoRoom`] if the disk has no space for a table. The flush is repeated automatically, and
    /// the log keeps the entries until then.
    pub fn flush(&self) -> Result<(), StoreError> {
        // The flush would otherwise wait for `Options::batch_delay`.
        self.sync()?;
        self.while_open(|| self.store.flush())
    }

    /// Returns the value of an item of a scan, or its bytes in `range`. A range that exceeds the value is cut at
    /// its end.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn value(&self, item: &ScanItem, range: Option<Range<u64>>) -> Result<Found, StoreError> {
        self.store.read_scanned(item, range)
    }

    /// Creates a copy of the database in a new directory, while writes continue. The copy has the state of
    /// one moment between call and return, and is durable on return. After an error or a crash, `dir` holds no database.
    ///
    /// Tables and complete segments are hard-linked if `dir` is on the same file system; other files are copied. Of cold
    /// files, the copy gets the stubs. The call then needs the object store, where it keeps their objects from deletion.
    ///
    /// ```
    /// # let base = tempfile::tempdir()?;
    /// # let (dir, copy) = (base.path().join("data"), base.path().join("copy"));
    /// # let db = kv_lsm::Db::open(&dir, kv_lsm::Options::default())?;
    /// db.put("key", "old")?;
    /// db.checkpoint(&copy)?;
    /// db.put("key", "new")?;
    /// let copied = kv_lsm::Db::open(&copy, kv_lsm::Options::default())?;
    /// assert_eq!(copied.get("key")?.unwrap().value, "old");
    /// # copied.close()?;
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn checkpoint<F>(&self, dir: impl AsDirectory<F>) -> Result<(), StoreError> {
        self.while_open(|| self.store.checkpoint(dir.as_directory()))
    }

    /// Flushes the memtables, then compacts the tables of a range into one level. This removes all
    /// overwritten and deleted versions that no snapshot can read. Their values are garbage then, and
    /// [`Db::gc_run`] frees their disk space. The range of all keys of a `Db` also covers its key spaces, dropped
    /// ones included.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// use kv_lsm::ScanRange;
    ///
    /// (0..100u8).try_for_each(|n| db.put(&[n], vec![n; 2000]).map(drop))?;
    /// db.delete_range(ScanRange { from: vec![10].into(), to: None })?;
    /// db.compact_range(&ScanRange::default())?;
    /// let stats = db.stats()?;
    /// assert_eq!(stats.levels.iter().map(|level| level.entries).sum::<u64>(), 10);
    /// assert_eq!(stats.levels.iter().map(|level| level.tombstones).sum::<u64>(), 0);
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// See [`Db::flush`]. [`StoreError::NoRoom`] also if the disk has no space for the compaction.
    pub fn compact_range(&self, range: &ScanRange) -> Result<(), StoreError> {
        self.writer.expire_keys();
        self.flush()?;
        let range = self.key_scope(&self.store.shared.tree.view()).stored_range(range.clone());
        let mark_dropped_keys = || self.writer.dropped_keys.lock().advance(&self.store);
        self.while_open(|| {
            mark_dropped_keys();
            self.store.compact_range(&range)?;
            // A compaction that was running already may have copied keys of dropped key spaces.
            if mark_dropped_keys() { self.store.compact_range(&range) } else { Ok(()) }
        })
    }

    /// Reads and verifies all data on disk, without using the caches.
    ///
    /// # Errors
    /// The first damage or failed read.
    pub fn verify(&self) -> Result<Verification, StoreError> {
        self.store.verify()
    }

    /// Returns sizes and counters.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
    /// db.put("key", vec![1; 100_000])?;
    /// db.flush()?;
    /// db.get("key")?;
    /// let stats = db.stats()?;
    /// assert_eq!((stats.written.user_bytes, stats.reads.gets), (100_003, 1));
    /// // Write, read and space amplification.
    /// assert!(stats.written.amplification().unwrap() > 0.0);
    /// assert_eq!(stats.reads.amplification(), Some(2.0)); // a table block and a value for one `get`
    /// assert!(stats.space_amplification().unwrap() > 1.0);
    /// # db.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn stats(&self) -> Result<Stats, StoreError> {
        self.store.stats()
    }

    /// Collects all files with at least 2 % garbage now, regardless of their age, until another job would
    /// free nothing. Automatic GC waits until files have more garbage: see
    /// [`GcOptions`](crate::gc::GcOptions).
    ///
    /// # Errors
    /// Data is damaged, or a read or write fails. Files that were collected before stay collected.
    pub fn gc_run(&self) -> Result<Vec<GcRun>, StoreError> {
        self.while_open(|| self.store.gc_run())
    }

    /// Pauses automatic garbage collection until [`Db::gc_resume`].
    pub fn gc_pause(&self) {
        self.store.gc_pause();
    }

    /// Resumes automatic garbage collection.
    pub fn gc_resume(&self) {
        self.store.gc_resume();
    }

    /// Returns the plan of value GC, with a reason for each file. `at_least`: [`Priority::Emergency`] to see the
    /// plan of urgent GC, even if there is enough disk space.
    ///
    /// # Errors
    /// The free disk space cannot be read.
    pub fn gc_report(&self, at_least: Priority) -> Result<GcReport, StoreError> {
        self.store.gc_report(at_least)
    }

    /// Returns the tables: level, keys, bytes and references of each.
    #[must_use]
    pub fn tables(&self) -> Vec<TableMeta> {
        self.store.tables()
    }

    /// Returns the segments, and the recycled files.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn segments(&self) -> Result<Vec<SegmentInfo>, StoreError> {
        self.store.segments()
    }

    /// Returns the options with which the database was opened.
    #[must_use]
    pub fn options(&self) -> &Options {
        self.store.options()
    }

    /// Returns a description of the unacknowledged write that was cut from the end of the log at open.
    #[must_use]
    pub fn torn_tail(&self) -> Option<&str> {
        self.store.torn_tail()
    }
}
