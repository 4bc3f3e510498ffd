//! The embedded storage engine. Memtables and tables hold keys, small values, and pointers to large values.
//! The segments of the log hold the large values.
//!
//! [`Db`] is the embedded database for programs. [`Store`] is the same engine for use below a consensus
//! library, which decides which entries are committed. Lower layers: [`memtable`], [`table`], [`merge`] and
//! [`compaction`]. [`offline`], [`repair`] and [`restore`] work on directories that no process has open.
//!
//! # Opening
//!
//! Only one process at a time can open a directory. If a setting is invalid, the error names it. The
//! directory records the settings on which its structure depends, and cannot be opened with others.
//!
//! ```
//! use kv_lsm::{Db, Options};
//!
//! # let base = tempfile::tempdir()?;
//! # let dir = base.path().join("data");
//! let options = Options { block_cache_bytes: 64 << 20, ..Options::default() };
//! options.validate()?;
//! let db = Db::open(&dir, options)?;
//! assert!(Db::open(&dir, Options::default()).unwrap_err().to_string().contains("in use"));
//! db.put(b"key", "value")?;
//! // Optional: saves the next open the replay of the log. Synced writes are safe without it.
//! db.close()?;
//!
//! let other = Options { level_multiplier: 4, ..Options::default() };
//! assert!(Db::open(&dir, other).unwrap_err().to_string().contains("level_multiplier = 10"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Writing
//!
//! A write is durable when the call returns. A [`WriteBatch`] takes effect as a whole or not at all, may have
//! conditions, and may be acknowledged before it is durable.
//!
//! ```
//! use kv_lsm::{Db, Durability, Expect, Options, ScanRange, WriteBatch, WriteOutcome};
//!
//! # let dir = tempfile::tempdir()?;
//! # let db = Db::open(dir.path(), Options::default())?;
//! let revision = db.put(b"user/ann", "1")?;
//! let mut batch = WriteBatch::default();
//! batch.check(b"user/ann", Expect::Seq(revision)).check(b"user/bob", Expect::Absent);
//! batch.put(b"user/ann", "2").put(b"user/bob", vec![7; 1 << 20]);
//! assert!(matches!(db.write(batch.clone())?, WriteOutcome::Done { .. }));
//! // The first write has changed the revision of `user/ann`, so its check fails now.
//! assert!(matches!(db.write(batch)?, WriteOutcome::Refused { check: 0, .. }));
//!
//! for n in 0..1000u32 {
//!     let mut batch = WriteBatch::default();
//!     batch.put(format!("item/{n:04}").as_bytes(), "small").durability(Durability::Batched);
//!     db.write(batch)?;
//! }
//! db.sync()?; // now these writes are durable, too
//! assert_eq!(db.delete_range(ScanRange::prefix(b"item/"))?, 1000);
//! # db.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Reading
//!
//! A read returns the value of a key, a part of it, or the values of many keys. An iterator reads a range in
//! both directions. Iterators and [`Snapshot`]s have a fixed state: they do not see later writes.
//!
//! ```
//! use kv_lsm::{Db, IterOptions, Options, ScanRange};
//!
//! # let dir = tempfile::tempdir()?;
//! # let db = Db::open(dir.path(), Options::default())?;
//! db.put(b"user/ann", "2")?;
//! db.put(b"user/bob", vec![7; 1 << 20])?;
//! assert_eq!(db.get_range(b"user/bob", 10, 3)?.unwrap().value, vec![7; 3]);
//!
//! // An iterator reads a value only when it is requested.
//! let options = IterOptions { range: ScanRange::prefix(b"user/"), ..IterOptions::default() };
//! let mut iter = db.iter(options);
//! assert!(iter.seek_last()?);
//! assert_eq!((iter.key(), iter.value_bytes()), (Some(&b"user/bob"[..]), Some(1 << 20)));
//! assert!(iter.prev()? && !iter.prev()?);
//!
//! // A range is a standard iterator.
//! let keys: Vec<_> = db.range("user/".."user0").rev().map(|entry| entry.unwrap().0).collect();
//! assert_eq!(keys, ["user/bob", "user/ann"]);
//!
//! // Reads values ahead with several threads, and puts nothing into the caches.
//! let bulk = IterOptions { read_ahead: 16, fill_cache: false, ..IterOptions::default() };
//! let bytes: usize = db.iter(bulk).entries().map(|entry| entry.unwrap().1.value.len()).sum();
//! assert_eq!(bytes, 1 + (1 << 20));
//!
//! let before = db.snapshot();
//! db.delete_range(ScanRange::default())?;
//! assert_eq!(db.multi_get(&["user/ann", "user/bob"])?, [None, None]);
//! assert_eq!(before.get(b"user/ann", None)?.unwrap().value, "2");
//! # drop((iter, before));
//! # db.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Maintenance
//!
//! Flushes, compactions and value GC run automatically, and can also be started by a call. [`Db::stats`]
//! returns sizes, counters, and write, read and space amplification. [`Db::checkpoint`] copies the database
//! while it is in use. [`Db::verify`] looks for damage.
//!
//! ```
//! use kv_lsm::{Db, Options, ScanRange};
//!
//! # let base = tempfile::tempdir()?;
//! # let (dir, copy) = (base.path().join("data"), base.path().join("copy"));
//! # let db = Db::open(&dir, Options::default())?;
//! for round in 0..3u8 {
//!     (0..50u8).try_for_each(|n| db.put(&[n], vec![round; 5000]).map(drop))?;
//! }
//! db.compact_range(&ScanRange::default())?; // finds the overwritten values ...
//! db.gc_run()?; // ... and frees their disk space
//! let stats = db.stats()?;
//! assert_eq!(stats.levels.iter().map(|level| level.entries).sum::<u64>(), 50);
//! assert!(stats.written.bytes() > 0 && stats.disk_bytes > stats.needed_bytes());
//! db.checkpoint(&copy)?;
//! assert!(db.verify()?.tables >= 1);
//! # db.close()?;
//! assert_eq!(Db::open(&copy, Options::default())?.get(&[7])?.unwrap().value, vec![2; 5000]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod compaction;
pub mod cursor;
mod db;
mod error;
pub mod gc;
mod input;
pub mod key;
mod key_space;
mod log_clock;
pub mod memtable;
pub mod offline;
mod old_names;
mod options;
mod read;
pub mod repair;
mod store;
pub mod table;

/// Merging cursor.
pub mod merge {
    pub use crate::cursor::MergeCursor;
}

/// Restore: makes a copied data directory independent of the node and the cluster that it was copied from.
pub mod restore {
    pub use crate::repair::{Restored, make_independent, open_copy};
}

/// A value with its revision and expiry, under the name that the client of a cluster has for it.
pub type Value = Found;
/// Number of a write. Later writes have higher revisions.
pub type Revision = key::Seq;

pub use bytes::Bytes;
pub use compaction::damage::{TableDamage, TableRepair};
pub use compaction::jobs::CompactionStats;
pub use compaction::repair::{ListedVersion, VersionList};
pub use db::{Db, DbBatch as Batch, DbTransaction, Durability, KeySpace, WriteBatch};
pub use error::StoreError;
pub use gc::job::GcJob;
pub use gc::repairs::DamagedValue;
pub use gc::state::{GcStats, PointerRewriter};
pub use gc::worker::{GcReport, GcRun};
pub use input::{AsDirectory, AsKey, IntoValue, KeyBounds};
pub use kv_manifest::{KeySpaces, ManifestError, ManifestState, SegmentMeta, SegmentRef, TableMeta};
pub use kv_vlog::{Compression, Expect, Expiry, LogTime, OnFatal, Position, Verified, VlogError};
pub use log_clock::{ClockOffsets, LogClock};
pub use options::Options;
pub use read::RangeSize;
pub use read::iter::{Bookmark, Iter, IterOptions};
pub use read::scan::{Scan, ScanOrder};
pub use read::snapshot::{Entries, Snapshot};
pub use read::values::{Found, ScanItem, ScanRange, ScanStep, ValueCacheStats};
pub use store::{
    COUNTER_BYTES_END, DiskSpace, EntryEffect, Environment, Evaluation, ExportRecord, ExportValue,
    ExportedFile, FilesExport, LevelStats, PinOwner, PinnedFile, ReadStats, SESSION_ID_BYTES, SegmentInfo,
    StallStats, StateExport, StateImport, Stats, Store, StoreIdentity, Sum, VerifiableFile, Verification,
    WriteOutcome, WriteStats, list_segments, parse_counter, verify_segment,
};
pub use table::CacheStats;

#[doc(hidden)]
pub use old_names::store::*;
