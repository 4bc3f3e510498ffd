//! An embedded key-value store for large values, with ordered keys, transactions, key spaces, snapshots and times to live.
//! It is also the storage engine of kvnode. Start with [`Db`].
//!
//! ```
//! use kv_lsm::{Db, Options};
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//! #   let dir = tempfile::tempdir()?;
//! #   std::env::set_current_dir(&dir)?;
//!     let db = Db::open("data", Options::default())?;
//!     db.put("user/ann", "ann@example.org")?;
//!     db.put("photo/ann", vec![7; 1 << 20])?;
//!     assert_eq!(db.get("user/ann")?.unwrap().value, "ann@example.org");
//!
//!     for entry in db.prefix("photo/") {
//!         let (key, found) = entry?;
//!         println!("{key:?} has {} bytes", found.value.len());
//!     }
//!     Ok(db.close()?)
//! }
//! ```
//!
//! A large value is written once, to the log, and stays there until garbage collection moves it. The LSM tree holds keys,
//! small values, and pointers to the large ones.
//!
//! # Opening
//!
//! Only one process at a time can open a directory, unless all use [`Db::open_read_only`]. If a setting is invalid,
//! the error names it. The directory records the settings on which its structure depends, and cannot be opened with others.
//! The directory stays locked until all handles, key spaces, uploads, readers, snapshots and iterators are dropped, even after [`Db::close`].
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
//! db.put("key", "value")?;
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
//! Keys and values are text or bytes ([`AsKey`], [`IntoValue`]). A write is durable when the call returns, unless it
//! has another [`Durability`]. A [`Batch`] takes effect as a whole or not at all, and may have conditions.
//! [`Db::transaction`] derives them from its reads. A [`KeySpace`] keeps its keys apart from all others.
//!
//! ```
//! use kv_lsm::{Batch, Db, Durability, Expect, Options, StoreError};
//!
//! # let dir = tempfile::tempdir()?;
//! # let db = Db::open(dir.path(), Options::default())?;
//! let revision = db.put("user/ann", "1")?;
//! let batch = Batch::new().check("user/ann", Expect::Revision(revision)).put("user/ann", "2").delete("user/bob");
//! db.commit(batch.clone())?;
//! // The first commit has changed the revision of `user/ann`, so its check fails now.
//! assert!(matches!(db.commit(batch), Err(StoreError::Refused { .. })));
//!
//! db.transaction(|t| {
//!     let number = t.add("next order", 1)?;
//!     t.put(format!("order/{number}"), "ann");
//!     Ok(())
//! })?;
//!
//! let items = db.keyspace("items")?.with_durability(Durability::Batched);
//! for number in 0..1000u32 {
//!     items.put(number.to_be_bytes(), "small")?;
//! }
//! db.sync()?; // now these writes are durable, too
//! items.clear()?;
//! # db.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Transactions
//!
//! The closure of a transaction can fail only with a [`StoreError`]. For an error of your own, return `Ok(Err(error))`.
//! Call [`discard`](DbTransaction::discard) first: any `Ok` commits the writes.
//!
//! ```
//! # let dir = tempfile::tempdir()?;
//! # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
//! db.put("ann", "20")?; // a counter is a decimal number as text
//! let paid = db.transaction(|t| {
//!     if t.add("ann", -30)? < 0 {
//!         t.discard();
//!         return Ok(Err("not enough money"));
//!     }
//!     t.add("bob", 30)?;
//!     Ok(Ok(()))
//! })?;
//! assert!(paid.is_err());
//! assert_eq!(kv_lsm::parse_counter(&db.get("ann")?.unwrap().value), Some(20));
//! # db.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Times to live
//!
//! A time to live also runs while the database is closed. [`Db::touch`] restarts it, [`Db::update`] keeps it, and
//! [`Db::put`] removes it. If the key has expired, `update` creates a key that never expires. So use
//! [`Db::update_with_ttl`] for sessions.
//!
//! ```
//! # let dir = tempfile::tempdir()?;
//! # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
//! let hour = std::time::Duration::from_secs(3600);
//! db.put_with_ttl("session/7", "ann", hour)?;
//! db.update_with_ttl("session/7", hour, |_old| "ann, 1 item")?;
//! assert!(db.touch("session/7", hour)?.is_some()); // `None` if it has expired
//!
//! let expires = db.get("session/7")?.unwrap().expires.time().unwrap();
//! let seconds_left = expires.saturating_sub(db.snapshot().time());
//! assert!(seconds_left > 3000);
//! # db.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Reading
//!
//! A read returns the value of a key, a part of it, or the values of many keys. An iterator reads a range in
//! both directions. Iterators and [`Snapshot`]s have a fixed state: they do not see later writes.
//! [`Db::range`] takes a Rust range. [`Db::delete_range`] takes a [`ScanRange`], such as `ScanRange::between("a".."c")`.
//!
//! ```
//! use kv_lsm::{Db, IterOptions, Options, ScanRange};
//!
//! # let dir = tempfile::tempdir()?;
//! # let db = Db::open(dir.path(), Options::default())?;
//! db.put("user/ann", "2")?;
//! db.put("user/bob", vec![7; 1 << 20])?;
//! assert_eq!(db.get_range("user/bob", 10, 3)?.unwrap().value, vec![7; 3]);
//!
//! // An iterator reads a value only when it is requested.
//! let options = IterOptions { range: ScanRange::prefix("user/"), ..IterOptions::default() };
//! let mut iter = db.iter(options);
//! assert!(iter.seek_last()?);
//! assert_eq!((iter.key(), iter.value_bytes()), (Some(&b"user/bob"[..]), Some(1 << 20)));
//! assert!(iter.prev()? && !iter.prev()?);
//!
//! // `range` and `prefix` return standard iterators.
//! let keys: Vec<_> = db.prefix("user/").rev().map(|entry| entry.unwrap().0).collect();
//! assert_eq!(keys, ["user/bob", "user/ann"]);
//!
//! // Reads values ahead with several threads, and puts nothing into the caches.
//! let bulk = IterOptions { read_ahead: 16, fill_cache: false, ..IterOptions::default() };
//! let bytes: usize = db.iter(bulk).entries().map(|entry| entry.unwrap().1.value.len()).sum();
//! assert_eq!(bytes, 1 + (1 << 20));
//!
//! let before = db.snapshot();
//! db.clear()?;
//! assert_eq!(db.multi_get(&["user/ann", "user/bob"])?, [None, None]);
//! assert_eq!(before.get("user/ann", None)?.unwrap().value, "2"); // `None`: the whole value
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
//!     (0..50u8).try_for_each(|n| db.put([n], vec![round; 5000]).map(drop))?;
//! }
//! db.compact_range(&ScanRange::default())?; // finds the overwritten values ...
//! db.gc_run()?; // ... and frees their disk space
//! let stats = db.stats()?;
//! assert_eq!(stats.levels.iter().map(|level| level.entries).sum::<u64>(), 50);
//! assert!(stats.written.bytes() > 0 && stats.disk_bytes > stats.needed_bytes());
//! db.checkpoint(&copy)?;
//! assert!(db.verify()?.tables >= 1);
//! # db.close()?;
//! assert_eq!(Db::open(&copy, Options::default())?.get([7])?.unwrap().value, vec![2; 5000]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

// The documentation shows `Db` and what its signatures need. All else is for kvnode and kvadmin, and is hidden; so is
// each new item that only they need.
#[doc(hidden)]
pub mod changes;
pub mod cold;
#[doc(hidden)]
pub mod compaction;
#[doc(hidden)]
pub mod cursor;
mod db;
mod error;
mod extras;
mod fork;
pub mod gc;
#[doc(hidden)]
pub mod heal;
mod input;
#[doc(hidden)]
pub mod journal;
#[doc(hidden)]
pub mod keeping;
#[doc(hidden)]
pub mod key;
mod key_space;
mod log_clock;
#[doc(hidden)]
pub mod memtable;
mod options;
mod parts;
mod range;
#[doc(hidden)]
pub mod raw;
mod read;
mod store;
#[doc(hidden)]
pub mod table;
#[doc(hidden)]
pub mod transfer;

/// A value with its revision and expiry, under the name that the client of a cluster has for it.
pub type Value = Found;
/// Number of a write. Later writes have higher revisions.
pub type Revision = key::Seq;

pub use bytes::Bytes;
#[doc(inline)]
pub use compaction::jobs::CompactionStats;
pub use db::{Db, DbBatch as Batch, DbTransaction, Durability, KeySpace, Upload, ValueReader, WriteBatch};
pub use error::{StoreError, TableError};
pub use gc::state::GcStats;
pub use gc::worker::{GcReport, GcRun};
pub use input::{AsDirectory, AsKey, IntoValue, KeyBounds};
#[doc(inline)]
pub use key::Seq;
pub use kv_manifest::{ManifestError, SegmentRef, TableMeta};
pub use kv_vlog::{Compression, Expect, Expiry, LogTime, OnFatal, VlogError};
pub use options::Options;
pub use range::ScanRange;
pub use read::RangeSize;
pub use read::item::{Found, ScanItem, ScanStep};
pub use read::iter::{Bookmark, Iter, IterOptions};
pub use read::scan::{Scan, ScanOrder};
pub use read::snapshot::{Entries, Snapshot};
pub use read::value_cache::ValueCacheStats;
pub use store::{
    Environment, LevelStats, PinOwner, PinnedFile, ReadStats, SegmentInfo, StallStats, Stats, Verification,
    WriteOutcome, WriteStats, parse_counter,
};
#[doc(inline)]
pub use table::CacheStats;

#[doc(hidden)]
pub use compaction::damage::{TableDamage, TableRepair};
#[doc(hidden)]
pub use compaction::repair::{ListedVersion, VersionList, damage_of_table};
#[doc(hidden)]
pub use extras::{VersionExtras, VersionMetadata};
#[doc(hidden)]
pub use fork::{Fork, ForkReaders};
#[doc(hidden)]
pub use gc::job::GcJob;
#[doc(hidden)]
pub use gc::state::PointerRewriter;
#[doc(hidden)]
pub use heal::lost_values::DamagedValue;
#[doc(hidden)]
pub use kv_manifest::{KeySpaces, ManifestState, SegmentMeta};
#[doc(hidden)]
pub use kv_vlog::{Position, Verified};
#[doc(hidden)]
pub use log_clock::{ClockOffsets, LogClock};
#[doc(hidden)]
pub use parts::{PartPointer, PartPointers, PartsName};
#[doc(hidden)]
pub use read::cold_ahead::ColdReadAhead;
#[doc(hidden)]
pub use read::held::{HeldCensus, HeldValue};
#[doc(hidden)]
pub use read::versions::{KeptVersion, VersionUse};
#[doc(hidden)]
pub use store::{
    COUNTER_BYTES_END, Census, ChangeListStats, DiskMap, DiskPart, DiskParts, DiskSpace, EntryEffect,
    Evaluation, ExportPosition, ExportRecord, ExportValue, ExportedFile, FileParts, FilesExport, LogGarbage,
    Ownership, RangeHash, SESSION_ID_BYTES, StateExport, StateImport, Store, StoreIdentity, StoredChange,
    Sum, VerifiableFile, WorkProgress, list_segments, verify_segment,
};

/// Compiles the example of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
