//! Visible items of `kv-lsm` in commit 77e30fb1.

use std::fmt::Debug;
use std::fmt::Display;
use std::hash::Hash;
use std::iter::FusedIterator;
use std::ops::Deref;
use std::ops::Range;
use std::ops::RangeInclusive;
use std::panic::RefUnwindSafe;
use std::panic::UnwindSafe;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::*;

has_traits!(Batch: Clone + Debug + Default + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
fn batch_new() { let _: Batch = Batch::new(); }
fn batch_put<K, V>(this: Batch, key: impl AsKey<K>, value: impl IntoValue<V>) { let _: Batch = Batch::put(this, key, value); }
fn batch_put_with_ttl<K, V>(this: Batch, key: impl AsKey<K>, value: impl IntoValue<V>, time: Duration) { let _: Batch = Batch::put_with_ttl(this, key, value, time); }
fn batch_delete<K>(this: Batch, key: impl AsKey<K>) { let _: Batch = Batch::delete(this, key); }
fn batch_check<K>(this: Batch, key: impl AsKey<K>, expect: Expect) { let _: Batch = Batch::check(this, key, expect); }
fn batch_durability(this: Batch, durability: Durability) { let _: Batch = Batch::durability(this, durability); }
fn batch_is_empty(this: &Batch) { let _: bool = Batch::is_empty(this); }
fn batch_put_in<K, V>(this: Batch, key_space: &Db, key: impl AsKey<K>, value: impl IntoValue<V>) { let _: Batch = Batch::put_in(this, key_space, key, value); }
fn batch_put_with_ttl_in<K, V>(this: Batch, key_space: &Db, key: impl AsKey<K>, value: impl IntoValue<V>, time: Duration) { let _: Batch = Batch::put_with_ttl_in(this, key_space, key, value, time); }
fn batch_delete_in<K>(this: Batch, key_space: &Db, key: impl AsKey<K>) { let _: Batch = Batch::delete_in(this, key_space, key); }
fn batch_check_in<K>(this: Batch, key_space: &Db, key: impl AsKey<K>, expect: Expect) { let _: Batch = Batch::check_in(this, key_space, key, expect); }

has_traits!(Bookmark: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
fn bookmark_as_bytes(this: &Bookmark) { let _: &Bytes = Bookmark::as_bytes(this); }
fn bookmark_from_bytes(bytes: Bytes) { let _: Result<Bookmark, StoreError> = Bookmark::from_bytes(bytes); }

has_traits!(CacheStats: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&CacheStats) = |this| { let _: &u64 = &this.hits; let _: &u64 = &this.misses; let _: &u64 = &this.data_blocks_read; let _: &u64 = &this.bytes_read; };
const _: fn(&CacheStats) = |this| { let _: &u64 = &this.bytes; let _: &u64 = &this.bytes_max; let _: &u64 = &this.open_files; let _: &u64 = &this.files_opened; };

has_traits!(CompactionStats: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&CompactionStats) = |this| { let _: &u64 = &this.merges; let _: &u64 = &this.within_level_0; let _: &u64 = &this.parts; let _: &u64 = &this.moves; };
const _: fn(&CompactionStats) = |this| { let _: &u64 = &this.read_bytes; let _: &u64 = &this.written_bytes; let _: &u64 = &this.running_max; let _: &u64 = &this.parts_max; };

has_traits!(Compression: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&Compression) = |this| { let _: &Option<i32> = &this.level; let _: &usize = &this.bytes_min; };

has_traits!(Db: Clone + Debug + Send + Sync + Unpin);
fn db_sync(this: &Db) { let _: Result<(), StoreError> = Db::sync(this); }
fn db_flush(this: &Db) { let _: Result<(), StoreError> = Db::flush(this); }
fn db_value(this: &Db, item: &ScanItem, range: Option<Range<u64>>) { let _: Result<Found, StoreError> = Db::value(this, item, range); }
fn db_checkpoint<F>(this: &Db, dir: impl AsDirectory<F>) { let _: Result<(), StoreError> = Db::checkpoint(this, dir); }
fn db_compact_range(this: &Db, range: &ScanRange) { let _: Result<(), StoreError> = Db::compact_range(this, range); }
fn db_verify(this: &Db) { let _: Result<Verification, StoreError> = Db::verify(this); }
fn db_stats(this: &Db) { let _: Result<Stats, StoreError> = Db::stats(this); }
fn db_gc_run(this: &Db) { let _: Result<Vec<GcRun>, StoreError> = Db::gc_run(this); }
fn db_gc_pause(this: &Db) { Db::gc_pause(this); }
fn db_gc_resume(this: &Db) { Db::gc_resume(this); }
fn db_gc_report(this: &Db, at_least: gc::Priority) { let _: Result<GcReport, StoreError> = Db::gc_report(this, at_least); }
fn db_tables(this: &Db) { let _: Vec<TableMeta> = Db::tables(this); }
fn db_segments(this: &Db) { let _: Result<Vec<SegmentInfo>, StoreError> = Db::segments(this); }
fn db_options(this: &Db) { let _: &Options = Db::options(this); }
fn db_torn_tail(this: &Db) { let _: Option<&str> = Db::torn_tail(this); }
fn db_with_durability(this: &Db, durability: Durability) { let _: Db = Db::with_durability(this, durability); }
fn db_commit(this: &Db, batch: impl Into<WriteBatch>) { let _: Result<u64, StoreError> = Db::commit(this, batch); }
fn db_write(this: &Db, batch: WriteBatch) { let _: Result<WriteOutcome, StoreError> = Db::write(this, batch); }
fn db_put<K, V>(this: &Db, key: impl AsKey<K>, value: impl IntoValue<V>) { let _: Result<u64, StoreError> = Db::put(this, key, value); }
fn db_put_with_ttl<K, V>(this: &Db, key: impl AsKey<K>, value: impl IntoValue<V>, time: Duration) { let _: Result<u64, StoreError> = Db::put_with_ttl(this, key, value, time); }
fn db_delete<K>(this: &Db, key: impl AsKey<K>) { let _: Result<u64, StoreError> = Db::delete(this, key); }
fn db_compare_and_set<K, V>(this: &Db, key: impl AsKey<K>, expect: Expect, value: impl IntoValue<V>) { let _: Result<u64, StoreError> = Db::compare_and_set(this, key, expect, value); }
fn db_compare_and_set_with_ttl<K, V>(this: &Db, key: impl AsKey<K>, expect: Expect, value: impl IntoValue<V>, time: Duration) { let _: Result<u64, StoreError> = Db::compare_and_set_with_ttl(this, key, expect, value, time); }
fn db_compare_and_delete<K>(this: &Db, key: impl AsKey<K>, expect: Expect) { let _: Result<u64, StoreError> = Db::compare_and_delete(this, key, expect); }
fn db_get_and_delete<K>(this: &Db, key: impl AsKey<K>) { let _: Result<Option<Found>, StoreError> = Db::get_and_delete(this, key); }
fn db_delete_range(this: &Db, range: ScanRange) { let _: Result<u64, StoreError> = Db::delete_range(this, range); }
fn db_clear(this: &Db) { let _: Result<u64, StoreError> = Db::clear(this); }
fn db_keyspace(this: &Db, name: impl AsRef<str>) { let _: Result<KeySpace, StoreError> = Db::keyspace(this, name); }
fn db_keyspaces(this: &Db) { let _: Vec<String> = Db::keyspaces(this); }
fn db_drop_keyspace(this: &Db, name: impl AsRef<str>) { let _: Result<bool, StoreError> = Db::drop_keyspace(this, name); }
fn db_put_from<K>(this: &Db, key: impl AsKey<K>, content: impl std::io::Read) { let _: Result<u64, StoreError> = Db::put_from(this, key, content); }
fn db_put_from_with_ttl<K>(this: &Db, key: impl AsKey<K>, content: impl std::io::Read, time: Duration) { let _: Result<u64, StoreError> = Db::put_from_with_ttl(this, key, content, time); }
fn db_get<K>(this: &Db, key: impl AsKey<K>) { let _: Result<Option<Found>, StoreError> = Db::get(this, key); }
fn db_get_range<K>(this: &Db, key: impl AsKey<K>, offset: u64, length: u64) { let _: Result<Option<Found>, StoreError> = Db::get_range(this, key, offset, length); }
fn db_contains_key<K>(this: &Db, key: impl AsKey<K>) { let _: Result<bool, StoreError> = Db::contains_key(this, key); }
fn db_multi_get<K: AsRef<[u8]>>(this: &Db, keys: &[K]) { let _: Result<Vec<Option<Found>>, StoreError> = Db::multi_get(this, keys); }
fn db_range<K: AsRef<[u8]>>(this: &Db, range: impl KeyBounds<K>) { let _: Entries = Db::range(this, range); }
fn db_prefix<K>(this: &Db, prefix: impl AsKey<K>) { let _: Entries = Db::prefix(this, prefix); }
fn db_first(this: &Db) { let _: Result<Option<(Bytes, Found)>, StoreError> = Db::first(this); }
fn db_last(this: &Db) { let _: Result<Option<(Bytes, Found)>, StoreError> = Db::last(this); }
fn db_scan(this: &Db, range: ScanRange) { let _: Result<Scan, StoreError> = Db::scan(this, range); }
fn db_iter(this: &Db, options: IterOptions) { let _: Iter = Db::iter(this, options); }
fn db_approximate_size(this: &Db, range: &ScanRange) { let _: Result<RangeSize, StoreError> = Db::approximate_size(this, range); }
fn db_snapshot(this: &Db) { let _: Snapshot = Db::snapshot(this); }
fn db_snapshot_at(this: &Db, revision: u64) { let _: Result<Snapshot, StoreError> = Db::snapshot_at(this, revision); }
fn db_transaction<T>(this: &Db, body: impl FnMut(&mut DbTransaction<'_>) -> Result<T, StoreError>) { let _: Result<T, StoreError> = Db::transaction(this, body); }
fn db_update<K, V, N: IntoValue<V>>(this: &Db, key: impl AsKey<K>, change: impl FnMut(Option<&Found>) -> N) { let _: Result<u64, StoreError> = Db::update(this, key, change); }
fn db_update_with_ttl<K, V, N: IntoValue<V>>(this: &Db, key: impl AsKey<K>, time: Duration, change: impl FnMut(Option<&Found>) -> N) { let _: Result<u64, StoreError> = Db::update_with_ttl(this, key, time, change); }
fn db_add<K>(this: &Db, key: impl AsKey<K>, summand: i64) { let _: Result<i64, StoreError> = Db::add(this, key, summand); }
fn db_touch<K>(this: &Db, key: impl AsKey<K>, time: Duration) { let _: Result<Option<u64>, StoreError> = Db::touch(this, key, time); }
fn db_open<F>(dir: impl AsDirectory<F>, options: Options) { let _: Result<Db, StoreError> = Db::open(dir, options); }
fn db_open_in<F>(environment: &Environment, dir: impl AsDirectory<F>, options: Options) { let _: Result<Db, StoreError> = Db::open_in(environment, dir, options); }
fn db_open_read_only<F>(dir: impl AsDirectory<F>, options: Options) { let _: Result<Db, StoreError> = Db::open_read_only(dir, options); }
fn db_open_read_only_in<F>(environment: &Environment, dir: impl AsDirectory<F>, options: Options) { let _: Result<Db, StoreError> = Db::open_read_only_in(environment, dir, options); }
fn db_close(this: Db) { let _: Result<(), StoreError> = Db::close(this); }

has_traits!(DbTransaction<'static>: Debug + Send + Sync + Unpin);
fn db_transaction_keyspace(this: &mut DbTransaction<'_>, key_space: &Db) { let _: Result<DbTransaction<'_>, StoreError> = DbTransaction::keyspace(this, key_space); }
fn db_transaction_get<K>(this: &mut DbTransaction<'_>, key: impl AsKey<K>) { let _: Result<Option<Found>, StoreError> = DbTransaction::get(this, key); }
fn db_transaction_contains_key<K>(this: &mut DbTransaction<'_>, key: impl AsKey<K>) { let _: Result<bool, StoreError> = DbTransaction::contains_key(this, key); }
fn db_transaction_scan<K: AsRef<[u8]>>(this: &mut DbTransaction<'_>, range: impl KeyBounds<K>, limit: usize) { let _: Result<Vec<(Bytes, Found)>, StoreError> = DbTransaction::scan(this, range, limit); }
fn db_transaction_put<K, V>(this: &mut DbTransaction<'_>, key: impl AsKey<K>, value: impl IntoValue<V>) { DbTransaction::put(this, key, value); }
fn db_transaction_put_with_ttl<K, V>(this: &mut DbTransaction<'_>, key: impl AsKey<K>, value: impl IntoValue<V>, time: Duration) { DbTransaction::put_with_ttl(this, key, value, time); }
fn db_transaction_put_keep_ttl<K, V>(this: &mut DbTransaction<'_>, key: impl AsKey<K>, value: impl IntoValue<V>) { let _: Result<(), StoreError> = DbTransaction::put_keep_ttl(this, key, value); }
fn db_transaction_add<K>(this: &mut DbTransaction<'_>, key: impl AsKey<K>, summand: i64) { let _: Result<i64, StoreError> = DbTransaction::add(this, key, summand); }
fn db_transaction_delete<K>(this: &mut DbTransaction<'_>, key: impl AsKey<K>) { DbTransaction::delete(this, key); }
fn db_transaction_discard(this: &mut DbTransaction<'_>) { DbTransaction::discard(this); }

has_traits!(Durability: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: [Durability; 3] = [Durability::Sync, Durability::Batched, Durability::Written];

has_traits!(Entries: Debug + Send + Unpin + FusedIterator + DoubleEndedIterator + Iterator<Item = Result<(Bytes, Found), StoreError>>);

has_traits!(Environment: Clone + Debug + Send + Sync + Unpin);
const _: fn(&Environment) = |this| { let _: &Arc<_> = &this.vfs; let _: &Arc<_> = &this.clock; let _: &Arc<_> = &this.executor; };

has_traits!(Expect: Clone + Copy + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&Expect) = |this| if let Expect::Seq(a) = this { let _: &u64 = a; };
const _: [Expect; 1] = [Expect::Absent];
fn expect_revision(revision: u64) { let _: Expect = Expect::Revision(revision); }

has_traits!(Expiry: Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Hash + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: Expiry = Expiry::NEVER;
fn expiry_at(time: LogTime) { let _: Expiry = Expiry::at(time); }
fn expiry_after(now: LogTime, lifetime: Duration) { let _: Expiry = Expiry::after(now, lifetime); }
fn expiry_from_stored(seconds: u32) { let _: Expiry = Expiry::from_stored(seconds); }
fn expiry_stored(this: Expiry) { let _: u32 = Expiry::stored(this); }
fn expiry_time(this: Expiry) { let _: Option<LogTime> = Expiry::time(this); }
fn expiry_is_past(this: Expiry, now: LogTime) { let _: bool = Expiry::is_past(this, now); }

has_traits!(Found: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&Found) = |this| { let _: &Bytes = &this.value; let _: &Seq = &this.revision; let _: &u64 = &this.value_bytes; let _: &Expiry = &this.expires; };

has_traits!(GcReport: Clone + Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&GcReport) = |this| { let _: &Vec<gc::Candidate> = &this.candidates; let _: &gc::Decision = &this.decision; let _: &Vec<PinnedFile> = &this.held; let _: &Vec<(PinOwner, usize)> = &this.pins; };
const _: fn(&GcReport) = |this| { let _: &u64 = &this.snapshots; let _: &gc::DiskUsage = &this.footprint; };

has_traits!(GcRun: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&GcRun) = |this| { let _: &gc::Plan = &this.plan; let _: &GcStats = &this.done; };

has_traits!(GcStats: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&GcStats) = |this| { let _: &u64 = &this.runs; let _: &u64 = &this.files; let _: &u64 = &this.values; let _: &u64 = &this.read_bytes; };
const _: fn(&GcStats) = |this| { let _: &u64 = &this.written_bytes; let _: &u64 = &this.freed_bytes; };
fn gc_stats_reclaimed_bytes(this: &GcStats) { let _: i64 = GcStats::reclaimed_bytes(this); }

has_traits!(Iter: Debug + Send + Unpin + IntoIterator<Item = Result<(Bytes, Found), StoreError>>);
fn iter_seek_first(this: &mut Iter) { let _: Result<bool, StoreError> = Iter::seek_first(this); }
fn iter_seek_last(this: &mut Iter) { let _: Result<bool, StoreError> = Iter::seek_last(this); }
fn iter_seek<K>(this: &mut Iter, key: impl AsKey<K>) { let _: Result<bool, StoreError> = Iter::seek(this, key); }
fn iter_seek_for_prev<K>(this: &mut Iter, key: impl AsKey<K>) { let _: Result<bool, StoreError> = Iter::seek_for_prev(this, key); }
fn iter_next(this: &mut Iter) { let _: Result<bool, StoreError> = Iter::next(this); }
fn iter_prev(this: &mut Iter) { let _: Result<bool, StoreError> = Iter::prev(this); }
fn iter_key(this: &Iter) { let _: Option<&[u8]> = Iter::key(this); }
fn iter_revision(this: &Iter) { let _: Option<Seq> = Iter::revision(this); }
fn iter_value_bytes(this: &Iter) { let _: Option<u64> = Iter::value_bytes(this); }
fn iter_value(this: &mut Iter) { let _: Result<Option<Found>, StoreError> = Iter::value(this); }
fn iter_value_range(this: &Iter, range: Range<u64>) { let _: Result<Option<Found>, StoreError> = Iter::value_range(this, range); }
fn iter_bookmark(this: &Iter) { let _: Bookmark = Iter::bookmark(this); }
fn iter_resume(this: &mut Iter, bookmark: &Bookmark) { let _: Result<(), StoreError> = Iter::resume(this, bookmark); }
fn iter_entries(this: Iter) { fn is(_: impl Iterator<Item = Result<(Bytes, Found), StoreError>>) {} is(Iter::entries(this)); }

has_traits!(IterOptions: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&IterOptions) = |this| { let _: &ScanRange = &this.range; let _: &usize = &this.read_ahead; let _: &u64 = &this.read_ahead_bytes; let _: &bool = &this.fill_cache; };

has_traits!(KeySpace: Clone + Debug + Send + Sync + Unpin + Deref<Target = Db>);
fn key_space_name(this: &KeySpace) { let _: &str = KeySpace::name(this); }
fn key_space_with_durability(this: &KeySpace, durability: Durability) { let _: KeySpace = KeySpace::with_durability(this, durability); }
fn key_space_clear(this: &KeySpace) { let _: Result<(), StoreError> = KeySpace::clear(this); }

has_traits!(LevelStats: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&LevelStats) = |this| { let _: &u64 = &this.tables; let _: &u64 = &this.bytes; let _: &u64 = &this.entries; let _: &u64 = &this.tombstones; };
const _: fn(&LevelStats) = |this| { let _: &u64 = &this.values; let _: &u64 = &this.value_bytes; };

const _: fn(LogTime) -> u32 = |same| same;

has_traits!(ManifestError: Debug + Display + Send + Sync + Unpin + std::error::Error);
const _: fn(&ManifestError) = |this| if let ManifestError::Missing { dir } = this { let _: &PathBuf = dir; };
const _: fn(&ManifestError) = |this| if let ManifestError::Exists { dir } = this { let _: &PathBuf = dir; };
const _: fn(&ManifestError) = |this| if let ManifestError::LostCurrent { dir, found } = this { let _: &PathBuf = dir; let _: &String = found; };
const _: fn(&ManifestError) = |this| if let ManifestError::Corruption { file, offset, why } = this { let _: &PathBuf = file; let _: &u64 = offset; let _: &String = why; };
const _: fn(&ManifestError) = |this| if let ManifestError::Newer { what, file, known } = this { let _: &String = what; let _: &String = file; let _: &u32 = known; };
const _: fn(&ManifestError) = |this| if let ManifestError::InvalidEdit(a) = this { let _: &_ = a; };
const _: fn(&ManifestError) = |this| if let ManifestError::Poisoned { why } = this { let _: &String = why; };
const _: fn(&ManifestError) = |this| if let ManifestError::Io(a) = this { let _: &std::io::Error = a; };

const _: fn(OnFatal) -> Arc<dyn Fn(&str) + Send + Sync> = |same| same;

has_traits!(Options: Clone + Debug + Default + Send + Sync + Unpin);
const _: fn(&Options) = |this| { let _: &OnFatal = &this.on_fatal; let _: &bool = &this.accept_level_options; let _: &u64 = &this.separate_bytes_min; let _: &u64 = &this.part_bytes; };
const _: fn(&Options) = |this| { let _: &Compression = &this.compression; let _: &gc::GcOptions = &this.gc; let _: &cold::ColdOptions = &this.cold; let _: &u64 = &this.keep_versions; };
const _: fn(&Options) = |this| { let _: &Option<Duration> = &this.keep_age; let _: &Option<u64> = &this.log_kept_bytes; let _: &Duration = &this.batch_delay; let _: &Option<Duration> = &this.erase_within; };
const _: fn(&Options) = |this| { let _: &u64 = &this.memtable_bytes_max; let _: &u64 = &this.memtable_entries_max; let _: &u64 = &this.log_flush_bytes_max; let _: &usize = &this.memtables_waiting_max; };
const _: fn(&Options) = |this| { let _: &RangeInclusive<u64> = &this.segment_bytes; let _: &u64 = &this.recycled_bytes_max; let _: &u64 = &this.freed_bytes_max; let _: &u32 = &this.group_bytes_max; };
const _: fn(&Options) = |this| { let _: &u64 = &this.manifest_rewrite_bytes_min; let _: &Option<Duration> = &this.manifest_history_age; let _: &u64 = &this.manifest_history_percent; let _: &usize = &this.tail_cache_bytes; };
const _: fn(&Options) = |this| { let _: &u64 = &this.waiting_bytes_max; let _: &Duration = &this.idle_after; let _: &u64 = &this.garbage_percent; let _: &usize = &this.compactions_max; };
const _: fn(&Options) = |this| { let _: &usize = &this.l0_tables_max; let _: &usize = &this.l0_tables_slow; let _: &usize = &this.l0_tables_stop; let _: &Range<u64> = &this.pending_bytes_slow; };
const _: fn(&Options) = |this| { let _: &u64 = &this.base_bytes; let _: &u64 = &this.level_multiplier; let _: &u64 = &this.table_bytes; let _: &usize = &this.block_bytes; };
const _: fn(&Options) = |this| { let _: &Option<i32> = &this.table_compression_level; let _: &f64 = &this.filter_false_positive; let _: &usize = &this.partition_bytes; let _: &u64 = &this.block_cache_bytes; };
const _: fn(&Options) = |this| { let _: &u64 = &this.value_cache_bytes; let _: &u64 = &this.change_list_bytes; let _: &usize = &this.open_tables_max; let _: &usize = &this.open_segments_max; };
const _: fn(&Options) = |this| { let _: &usize = &this.read_threads; };
fn options_open(this: Options, dir: impl AsRef<Path>) { let _: Result<Db, StoreError> = Options::open(this, dir); }
fn options_check(this: &Options) { let _: Result<(), StoreError> = Options::check(this); }
fn options_validate(this: &Options) { let _: Result<(), String> = Options::validate(this); }

has_traits!(PinOwner: Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: [PinOwner; 4] = [PinOwner::Iterator, PinOwner::Export, PinOwner::Checkpoint, PinOwner::Collection];
fn pin_owner_name(this: PinOwner) { let _: &'static str = PinOwner::name(this); }

has_traits!(PinnedFile: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&PinnedFile) = |this| { let _: &u64 = &this.file; let _: &Vec<u64> = &this.segments; let _: &u64 = &this.bytes; let _: &Vec<(PinOwner, usize)> = &this.by; };
fn pinned_file_pinned_by(this: &PinnedFile) { let _: String = PinnedFile::pinned_by(this); }

has_traits!(RangeSize: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&RangeSize) = |this| { let _: &u64 = &this.table_bytes; let _: &u64 = &this.value_bytes; };

has_traits!(ReadStats: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&ReadStats) = |this| { let _: &u64 = &this.gets; let _: &u64 = &this.blocks; let _: &u64 = &this.values; };
fn read_stats_amplification(this: &ReadStats) { let _: Option<f64> = ReadStats::amplification(this); }

const _: fn(Revision) -> u64 = |same| same;

has_traits!(Scan: Debug + Send + Unpin + Iterator<Item = Result<ScanItem, StoreError>>);
fn scan_next_within(this: &mut Scan, versions: &mut u64) { let _: Result<ScanStep, StoreError> = Scan::next_within(this, versions); }

has_traits!(ScanItem: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin);
const _: fn(&ScanItem) = |this| { let _: &Bytes = &this.key; let _: &Seq = &this.revision; };

has_traits!(ScanOrder: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: [ScanOrder; 2] = [ScanOrder::Ascending, ScanOrder::Descending];

has_traits!(ScanRange: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&ScanRange) = |this| { let _: &Bytes = &this.from; let _: &Option<Bytes> = &this.to; };
fn scan_range_between<K: AsRef<[u8]>>(range: impl KeyBounds<K>) { let _: ScanRange = ScanRange::between(range); }
fn scan_range_prefix<K>(prefix: impl AsKey<K>) { let _: ScanRange = ScanRange::prefix(prefix); }

has_traits!(ScanStep: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin);
const _: fn(&ScanStep) = |this| if let ScanStep::Item(a) = this { let _: &ScanItem = a; };
const _: fn(&ScanStep) = |this| if let ScanStep::Paused(a) = this { let _: &Bytes = a; };
const _: [ScanStep; 1] = [ScanStep::End];

has_traits!(SegmentInfo: Clone + Copy + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&SegmentInfo) = |this| { let _: &u64 = &this.segment; let _: &u64 = &this.file; let _: &u64 = &this.bytes; let _: &u64 = &this.live_bytes; };
const _: fn(&SegmentInfo) = |this| { let _: &bool = &this.free; let _: &bool = &this.sealed; let _: &bool = &this.moved; let _: &Option<(u64, u64)> = &this.indexes; };

has_traits!(SegmentRef: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&SegmentRef) = |this| { let _: &u64 = &this.segment; let _: &u64 = &this.count; let _: &u64 = &this.bytes; };

const _: fn(Seq) -> u64 = |same| same;

has_traits!(Snapshot: Debug + Send + Sync + Unpin);
fn snapshot_keyspace(this: &Snapshot, key_space: &Db) { let _: Result<Snapshot, StoreError> = Snapshot::keyspace(this, key_space); }
fn snapshot_without_uploads(this: Snapshot) { let _: Snapshot = Snapshot::without_uploads(this); }
fn snapshot_seq(this: &Snapshot) { let _: Seq = Snapshot::seq(this); }
fn snapshot_time(this: &Snapshot) { let _: LogTime = Snapshot::time(this); }
fn snapshot_get<K>(this: &Snapshot, key: impl AsKey<K>, range: Option<Range<u64>>) { let _: Result<Option<Found>, StoreError> = Snapshot::get(this, key, range); }
fn snapshot_get_range<K>(this: &Snapshot, key: impl AsKey<K>, offset: u64, length: u64) { let _: Result<Option<Found>, StoreError> = Snapshot::get_range(this, key, offset, length); }
fn snapshot_contains_key<K>(this: &Snapshot, key: impl AsKey<K>) { let _: Result<bool, StoreError> = Snapshot::contains_key(this, key); }
fn snapshot_range<K: AsRef<[u8]>>(this: &Snapshot, range: impl KeyBounds<K>) { let _: Entries = Snapshot::range(this, range); }
fn snapshot_prefix<K>(this: &Snapshot, prefix: impl AsKey<K>) { let _: Entries = Snapshot::prefix(this, prefix); }
fn snapshot_first(this: &Snapshot) { let _: Result<Option<(Bytes, Found)>, StoreError> = Snapshot::first(this); }
fn snapshot_last(this: &Snapshot) { let _: Result<Option<(Bytes, Found)>, StoreError> = Snapshot::last(this); }
fn snapshot_find(this: &Snapshot, key: &Bytes) { let _: Result<Option<ScanItem>, StoreError> = Snapshot::find(this, key); }
fn snapshot_scan(this: &Snapshot, range: ScanRange) { let _: Result<Scan, StoreError> = Snapshot::scan(this, range); }
fn snapshot_scan_in(this: &Snapshot, range: ScanRange, order: ScanOrder) { let _: Result<Scan, StoreError> = Snapshot::scan_in(this, range, order); }
fn snapshot_iter(this: &Snapshot, options: IterOptions) { let _: Iter = Snapshot::iter(this, options); }
fn snapshot_multi_get<K: AsRef<[u8]>>(this: &Snapshot, keys: &[K]) { let _: Result<Vec<Option<Found>>, StoreError> = Snapshot::multi_get(this, keys); }

has_traits!(StallStats: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&StallStats) = |this| { let _: &u64 = &this.slowed; let _: &u64 = &this.stopped; let _: &u64 = &this.slowed_for_space; let _: &u64 = &this.space_micros_sum; };
const _: fn(&StallStats) = |this| { let _: &u64 = &this.micros_max; let _: &u64 = &this.micros_sum; let _: &[u64; 32] = &this.micros; };

has_traits!(Stats: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&Stats) = |this| { let _: &Vec<LevelStats> = &this.levels; let _: &u64 = &this.memtable_bytes; let _: &u64 = &this.memtables_waiting; let _: &u64 = &this.unflushed_bytes; };
const _: fn(&Stats) = |this| { let _: &u64 = &this.segments; let _: &u64 = &this.segment_bytes; let _: &u64 = &this.live_bytes; let _: &u64 = &this.cold_live_bytes; };
const _: fn(&Stats) = |this| { let _: &u64 = &this.recycled_files; let _: &u64 = &this.recycled_bytes; let _: &u64 = &this.held_bytes; let _: &u64 = &this.disk_bytes; };
const _: fn(&Stats) = |this| { let _: &u64 = &this.waiting_bytes; let _: &u64 = &this.snapshots; let _: &WriteStats = &this.written; let _: &ReadStats = &this.reads; };
const _: fn(&Stats) = |this| { let _: &CacheStats = &this.caches; let _: &ValueCacheStats = &this.value_cache; let _: &StallStats = &this.stalls; let _: &u64 = &this.flushes; };
const _: fn(&Stats) = |this| { let _: &bool = &this.is_flushing; let _: &CompactionStats = &this.compactions; let _: &u64 = &this.compactions_running; let _: &GcStats = &this.collected; };
fn stats_garbage_bytes(this: &Stats) { let _: u64 = Stats::garbage_bytes(this); }
fn stats_needed_bytes(this: &Stats) { let _: u64 = Stats::needed_bytes(this); }
fn stats_space_amplification(this: &Stats) { let _: Option<f64> = Stats::space_amplification(this); }

has_traits!(StoreError: Debug + Display + Send + Sync + Unpin + std::error::Error + From<ManifestError> + From<TableError> + From<VlogError>);
const _: fn(&StoreError) = |this| if let StoreError::Invalid(a) = this { let _: &String = a; };
const _: fn(&StoreError) = |this| if let StoreError::Vlog(a) = this { let _: &VlogError = a; };
const _: fn(&StoreError) = |this| if let StoreError::Manifest(a) = this { let _: &ManifestError = a; };
const _: fn(&StoreError) = |this| if let StoreError::Table(a) = this { let _: &TableError = a; };
const _: fn(&StoreError) = |this| if let StoreError::Damaged(a) = this { let _: &String = a; };
const _: fn(&StoreError) = |this| if let StoreError::Received(a) = this { let _: &String = a; };
const _: fn(&StoreError) = |this| if let StoreError::NotFlushed { index, flushed } = this { let _: &u64 = index; let _: &Option<u64> = flushed; };
const _: fn(&StoreError) = |this| if let StoreError::Compacted { asked, oldest } = this { let _: &u64 = asked; let _: &u64 = oldest; };
const _: fn(&StoreError) = |this| if let StoreError::Cancelled(a) = this { let _: &String = a; };
const _: fn(&StoreError) = |this| if let StoreError::NoRoom { why } = this { let _: &String = why; };
const _: fn(&StoreError) = |this| if let StoreError::Poisoned { why } = this { let _: &String = why; };
const _: fn(&StoreError) = |this| if let StoreError::Io(a) = this { let _: &std::io::Error = a; };
const _: fn(&StoreError) = |this| if let StoreError::Refused { key, current } = this { let _: &Bytes = key; let _: &Option<u64> = current; };
const _: [StoreError; 2] = [StoreError::Closed, StoreError::ReadOnly];
fn store_error_needs_object_store(this: &StoreError) { let _: bool = StoreError::needs_object_store(this); }
fn store_error_object_error(this: &StoreError) { let _: Option<&_> = StoreError::object_error(this); }
fn store_error_is_in_use(this: &StoreError) { let _: bool = StoreError::is_in_use(this); }
fn store_error_is_damage(this: &StoreError) { let _: bool = StoreError::is_damage(this); }

has_traits!(TableError: Debug + Display + Send + Sync + Unpin + std::error::Error);
const _: fn(&TableError) = |this| if let TableError::Corruption { file, offset, why } = this { let _: &PathBuf = file; let _: &u64 = offset; let _: &String = why; };
const _: fn(&TableError) = |this| if let TableError::Newer { file, version, known } = this { let _: &PathBuf = file; let _: &u32 = version; let _: &u32 = known; };
const _: fn(&TableError) = |this| if let TableError::Foreign { file, field, found, expected } = this { let _: &PathBuf = file; let _: &&'static str = field; let _: &String = found; let _: &String = expected; };
const _: fn(&TableError) = |this| if let TableError::SyncFailed(a) = this { let _: &std::io::Error = a; };
const _: fn(&TableError) = |this| if let TableError::Io(a) = this { let _: &std::io::Error = a; };

has_traits!(TableMeta: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&TableMeta) = |this| { let _: &u64 = &this.id; let _: &u8 = &this.level; let _: &u64 = &this.bytes; let _: &Vec<u8> = &this.smallest; };
const _: fn(&TableMeta) = |this| { let _: &Vec<u8> = &this.largest; let _: &u64 = &this.seq_min; let _: &u64 = &this.seq_max; let _: &u64 = &this.entries; };
const _: fn(&TableMeta) = |this| { let _: &u64 = &this.tombstones; let _: &Vec<SegmentRef> = &this.refs; };
const _: u8 = TableMeta::STAGED_LEVEL;
fn table_meta_is_staged(this: &TableMeta) { let _: bool = TableMeta::is_staged(this); }

const _: fn(Value) -> Found = |same| same;

has_traits!(ValueCacheStats: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&ValueCacheStats) = |this| { let _: &u64 = &this.hits; let _: &u64 = &this.misses; let _: &u64 = &this.values; let _: &u64 = &this.bytes; };
const _: fn(&ValueCacheStats) = |this| { let _: &u64 = &this.bytes_max; };

has_traits!(Verification: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&Verification) = |this| { let _: &u64 = &this.tables; let _: &u64 = &this.segments; };

has_traits!(VlogError: Debug + Display + Send + Sync + Unpin + std::error::Error);
const _: fn(&VlogError) = |this| if let VlogError::Corruption { file, offset, why } = this { let _: &String = file; let _: &u64 = offset; let _: &String = why; };
const _: fn(&VlogError) = |this| if let VlogError::Unsupported { file, why } = this { let _: &String = file; let _: &String = why; };
const _: fn(&VlogError) = |this| if let VlogError::Purged { index } = this { let _: &u64 = index; };
const _: fn(&VlogError) = |this| if let VlogError::Poisoned { why } = this { let _: &String = why; };
const _: fn(&VlogError) = |this| if let VlogError::Refused { why } = this { let _: &String = why; };
const _: fn(&VlogError) = |this| if let VlogError::Io(a) = this { let _: &std::io::Error = a; };
fn vlog_error_is_lost(this: &VlogError) { let _: bool = VlogError::is_lost(this); }

has_traits!(WriteBatch: Clone + Debug + Default + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + From<Batch>);
fn write_batch_new() { let _: WriteBatch = WriteBatch::new(); }
fn write_batch_put<K, V>(this: &mut WriteBatch, key: impl AsKey<K>, value: impl IntoValue<V>) { let _: &mut WriteBatch = WriteBatch::put(this, key, value); }
fn write_batch_put_with_ttl<K, V>(this: &mut WriteBatch, key: impl AsKey<K>, value: impl IntoValue<V>, time: Duration) { let _: &mut WriteBatch = WriteBatch::put_with_ttl(this, key, value, time); }
fn write_batch_delete<K>(this: &mut WriteBatch, key: impl AsKey<K>) { let _: &mut WriteBatch = WriteBatch::delete(this, key); }
fn write_batch_check<K>(this: &mut WriteBatch, key: impl AsKey<K>, expect: Expect) { let _: &mut WriteBatch = WriteBatch::check(this, key, expect); }
fn write_batch_durability(this: &mut WriteBatch, durability: Durability) { let _: &mut WriteBatch = WriteBatch::durability(this, durability); }
fn write_batch_is_empty(this: &WriteBatch) { let _: bool = WriteBatch::is_empty(this); }
fn write_batch_put_in<K, V>(this: &mut WriteBatch, key_space: &Db, key: impl AsKey<K>, value: impl IntoValue<V>) { let _: &mut WriteBatch = WriteBatch::put_in(this, key_space, key, value); }
fn write_batch_put_with_ttl_in<K, V>(this: &mut WriteBatch, key_space: &Db, key: impl AsKey<K>, value: impl IntoValue<V>, time: Duration) { let _: &mut WriteBatch = WriteBatch::put_with_ttl_in(this, key_space, key, value, time); }
fn write_batch_delete_in<K>(this: &mut WriteBatch, key_space: &Db, key: impl AsKey<K>) { let _: &mut WriteBatch = WriteBatch::delete_in(this, key_space, key); }
fn write_batch_check_in<K>(this: &mut WriteBatch, key_space: &Db, key: impl AsKey<K>, expect: Expect) { let _: &mut WriteBatch = WriteBatch::check_in(this, key_space, key, expect); }

has_traits!(WriteOutcome: Clone + Copy + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&WriteOutcome) = |this| if let WriteOutcome::Done { revision } = this { let _: &Seq = revision; };
const _: fn(&WriteOutcome) = |this| if let WriteOutcome::Refused { check, current } = this { let _: &u32 = check; let _: &Option<Seq> = current; };
const _: [WriteOutcome; 1] = [WriteOutcome::Nothing];

has_traits!(WriteStats: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&WriteStats) = |this| { let _: &u64 = &this.user_bytes; let _: &u64 = &this.segment_bytes; let _: &u64 = &this.gc_bytes; let _: &u64 = &this.table_bytes; };
const _: fn(&WriteStats) = |this| { let _: &u64 = &this.other_bytes; };
fn write_stats_bytes(this: &WriteStats) { let _: u64 = WriteStats::bytes(this); }
fn write_stats_amplification(this: &WriteStats) { let _: Option<f64> = WriteStats::amplification(this); }

has_traits!(cold::ColdOptions: Clone + Debug + Default + Send + Sync + Unpin);
const _: fn(&cold::ColdOptions) = |this| { let _: &Option<Arc<_>> = &this.objects; let _: &u64 = &this.home; let _: &u64 = &this.seed; let _: &u64 = &this.disk_percent; };
const _: fn(&cold::ColdOptions) = |this| { let _: &Duration = &this.age_min; let _: &u64 = &this.value_bytes_min; let _: &u64 = &this.cache_bytes; let _: &u64 = &this.bytes_per_second_max; };
const _: fn(&cold::ColdOptions) = |this| { let _: &Duration = &this.tidy_interval; let _: &Duration = &this.deletion_delay; };



has_traits!(gc::Candidate: Clone + Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&gc::Candidate) = |this| { let _: &gc::FileUsage = &this.usage; let _: &Option<Duration> = &this.age; let _: &Option<gc::IneligibleReason> = &this.obstacle; };

has_traits!(gc::Decision: Clone + Debug + PartialEq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&gc::Decision) = |this| { let _: &gc::Priority = &this.priority; let _: &Option<gc::Plan> = &this.plan; let _: &Vec<(u64, gc::FileDecision)> = &this.verdicts; };

has_traits!(gc::DiskUsage: Clone + Copy + Debug + Default + PartialEq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&gc::DiskUsage) = |this| { let _: &u64 = &this.disk_bytes; let _: &u64 = &this.collectable_bytes; let _: &u64 = &this.shadowed_bytes; let _: &u64 = &this.available_bytes; };
const _: fn(&gc::DiskUsage) = |this| { let _: &u64 = &this.scarce_bytes; let _: &u64 = &this.live_bytes; let _: &u64 = &this.other_bytes; let _: &u64 = &this.spare_bytes; };
fn gc_disk_usage_amplification(this: &gc::DiskUsage) { let _: f64 = gc::DiskUsage::amplification(this); }
fn gc_disk_usage_idle_headroom_bytes(this: &gc::DiskUsage, options: &gc::GcOptions) { let _: u64 = gc::DiskUsage::idle_headroom_bytes(this, options); }
fn gc_disk_usage_urgency(this: &gc::DiskUsage, options: &gc::GcOptions) { let _: f64 = gc::DiskUsage::urgency(this, options); }
fn gc_disk_usage_pressure(this: &gc::DiskUsage, options: &gc::GcOptions) { let _: f64 = gc::DiskUsage::pressure(this, options); }

has_traits!(gc::Eligibility: Clone + Copy + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&gc::Eligibility) = |this| if let gc::Eligibility::AboveFloor { last_index } = this { let _: &u64 = last_index; };
const _: [gc::Eligibility; 3] = [gc::Eligibility::Complete, gc::Eligibility::Active, gc::Eligibility::Replayed];

has_traits!(gc::FileDecision: Clone + Debug + Display + PartialEq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&gc::FileDecision) = |this| if let gc::FileDecision::Needed(a) = this { let _: &gc::Eligibility = a; };
const _: fn(&gc::FileDecision) = |this| if let gc::FileDecision::Obstacle(a) = this { let _: &gc::IneligibleReason = a; };
const _: fn(&gc::FileDecision) = |this| if let gc::FileDecision::TooYoung { age, min } = this { let _: &Duration = age; let _: &Duration = min; };
const _: fn(&gc::FileDecision) = |this| if let gc::FileDecision::BelowRatio { ratio, min } = this { let _: &f64 = ratio; let _: &f64 = min; };
const _: fn(&gc::FileDecision) = |this| if let gc::FileDecision::NoRoom { needed, available } = this { let _: &u64 = needed; let _: &u64 = available; };
const _: [gc::FileDecision; 3] = [gc::FileDecision::Chosen, gc::FileDecision::Waiting, gc::FileDecision::NothingGained];

has_traits!(gc::FileUsage: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&gc::FileUsage) = |this| { let _: &u64 = &this.file; let _: &u64 = &this.owner; let _: &Vec<u64> = &this.segments; let _: &u64 = &this.bytes; };
const _: fn(&gc::FileUsage) = |this| { let _: &Option<u64> = &this.value_bytes; let _: &u64 = &this.file_bytes; let _: &u64 = &this.live_bytes; let _: &u64 = &this.live_values; };
const _: fn(&gc::FileUsage) = |this| { let _: &gc::Eligibility = &this.standing; };

has_traits!(gc::GcOptions: Clone + Debug + Default + PartialEq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&gc::GcOptions) = |this| { let _: &bool = &this.automatic; let _: &f64 = &this.garbage_ratio_min; let _: &Duration = &this.age_min; let _: &u64 = &this.emergency_bytes; };
const _: fn(&gc::GcOptions) = |this| { let _: &u64 = &this.reserve_bytes; let _: &u64 = &this.bytes_per_second_max; let _: &f64 = &this.space_amplification_goal; let _: &f64 = &this.space_amplification_max; };
const _: fn(&gc::GcOptions) = |this| { let _: &u64 = &this.space_floor_bytes; let _: &u64 = &this.idle_bytes; let _: &Duration = &this.interval; };

has_traits!(gc::IneligibleReason: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&gc::IneligibleReason) = |this| if let gc::IneligibleReason::Damaged(a) = this { let _: &String = a; };
const _: [gc::IneligibleReason; 3] = [gc::IneligibleReason::Claimed, gc::IneligibleReason::AwaitsCompaction, gc::IneligibleReason::Cold];

has_traits!(gc::Plan: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&gc::Plan) = |this| { let _: &Vec<u64> = &this.files; let _: &u64 = &this.values; let _: &u64 = &this.read_bytes; let _: &u64 = &this.written_bytes; };
const _: fn(&gc::Plan) = |this| { let _: &u64 = &this.freed_bytes; };
fn gc_plan_of<'a>(files: impl IntoIterator<Item = &'a gc::FileUsage>, group_bytes_max: u64) { let _: gc::Plan = gc::Plan::of(files, group_bytes_max); }
fn gc_plan_reclaimed_bytes(this: &gc::Plan) { let _: i64 = gc::Plan::reclaimed_bytes(this); }
fn gc_plan_peak_bytes(this: &gc::Plan) { let _: u64 = gc::Plan::peak_bytes(this); }

has_traits!(gc::Priority: Clone + Copy + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: [gc::Priority; 2] = [gc::Priority::Normal, gc::Priority::Emergency];

has_traits!(gc::SpaceLimits: Clone + Copy + Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&gc::SpaceLimits) = |this| { let _: &u64 = &this.available_bytes; let _: &u64 = &this.total_bytes; let _: &u64 = &this.output_bytes_max; let _: &u64 = &this.group_bytes_max; };
fn gc_space_limits_write_reserve_bytes(this: &gc::SpaceLimits, options: &gc::GcOptions) { let _: u64 = gc::SpaceLimits::write_reserve_bytes(this, options); }

fn call_parse_counter(value: &[u8]) { let _: Option<i64> = parse_counter(value); }
