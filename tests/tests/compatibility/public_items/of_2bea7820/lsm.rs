//! Uses of the public items that `kv-lsm` had in commit 2bea7820, but not yet in 9768bfed.

has_traits!(kv_lsm::Batch: Clone + std::fmt::Debug + Default);
fn batch_new() { let _: kv_lsm::Batch = kv_lsm::Batch::new(); }
fn batch_put<K, V>(this: kv_lsm::Batch, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>) { let _: kv_lsm::Batch = kv_lsm::Batch::put(this, key, value); }
fn batch_put_with_ttl<K, V>(this: kv_lsm::Batch, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>, time: std::time::Duration) { let _: kv_lsm::Batch = kv_lsm::Batch::put_with_ttl(this, key, value, time); }
fn batch_delete<K>(this: kv_lsm::Batch, key: impl kv_lsm::AsKey<K>) { let _: kv_lsm::Batch = kv_lsm::Batch::delete(this, key); }
fn batch_check<K>(this: kv_lsm::Batch, key: impl kv_lsm::AsKey<K>, expect: kv_vlog::Expect) { let _: kv_lsm::Batch = kv_lsm::Batch::check(this, key, expect); }
fn batch_durability(this: kv_lsm::Batch, durability: kv_lsm::Durability) { let _: kv_lsm::Batch = kv_lsm::Batch::durability(this, durability); }
fn batch_is_empty(this: &kv_lsm::Batch) { let _: bool = kv_lsm::Batch::is_empty(this); }
fn batch_put_in<K, V>(this: kv_lsm::Batch, key_space: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>) { let _: kv_lsm::Batch = kv_lsm::Batch::put_in(this, key_space, key, value); }
fn batch_put_with_ttl_in<K, V>(this: kv_lsm::Batch, key_space: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>, time: std::time::Duration) { let _: kv_lsm::Batch = kv_lsm::Batch::put_with_ttl_in(this, key_space, key, value, time); }
fn batch_delete_in<K>(this: kv_lsm::Batch, key_space: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>) { let _: kv_lsm::Batch = kv_lsm::Batch::delete_in(this, key_space, key); }
fn batch_check_in<K>(this: kv_lsm::Batch, key_space: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, expect: kv_vlog::Expect) { let _: kv_lsm::Batch = kv_lsm::Batch::check_in(this, key_space, key, expect); }
const _: u64 = kv_lsm::COUNTER_BYTES_END;
has_traits!(kv_lsm::Census: Clone + std::fmt::Debug + Default);
has_traits!(kv_lsm::ChangeListStats: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
fn change_list_stats(this: kv_lsm::ChangeListStats) { let _: u64 = this.bytes; let _: Option<kv_vlog::LogTime> = this.since; }
has_traits!(kv_lsm::ClockOffsets: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq + std::fmt::Display);
fn clock_offsets(this: kv_lsm::ClockOffsets) { let _: Option<u128> = this.boot_id; let _: i64 = this.boot_offset_ms; let _: i64 = this.wall_offset_ms; }
fn clock_offsets_read(vfs: &dyn kv_vfs::Vfs, dir: &std::path::Path) { let _: std::io::Result<Option<kv_lsm::ClockOffsets>> = kv_lsm::ClockOffsets::read(vfs, dir); }
fn clock_offsets_write(this: &kv_lsm::ClockOffsets, vfs: &dyn kv_vfs::Vfs, dir: &std::path::Path) { let _: std::io::Result<()> = kv_lsm::ClockOffsets::write(this, vfs, dir); }
has_traits!(kv_lsm::DamagedValue: Clone + std::fmt::Debug + PartialEq + Eq);
fn damaged_value(this: kv_lsm::DamagedValue) { let _: bytes::Bytes = this.key; let _: kv_lsm::key::Seq = this.revision; let _: bytes::Bytes = this.owner; }
fn db_with_durability(this: &kv_lsm::Db, durability: kv_lsm::Durability) { let _: kv_lsm::Db = kv_lsm::Db::with_durability(this, durability); }
fn db_commit(this: &kv_lsm::Db, batch: impl Into<kv_lsm::WriteBatch>) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::commit(this, batch); }
fn db_compare_and_set<K, V>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, expect: kv_vlog::Expect, value: impl kv_lsm::IntoValue<V>) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::compare_and_set(this, key, expect, value); }
fn db_compare_and_set_with_ttl<K, V>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, expect: kv_vlog::Expect, value: impl kv_lsm::IntoValue<V>, time: std::time::Duration) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::compare_and_set_with_ttl(this, key, expect, value, time); }
fn db_compare_and_delete<K>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, expect: kv_vlog::Expect) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::compare_and_delete(this, key, expect); }
fn db_keyspace(this: &kv_lsm::Db, name: impl AsRef<str>) { let _: Result<kv_lsm::KeySpace, kv_lsm::StoreError> = kv_lsm::Db::keyspace(this, name); }
fn db_keyspaces(this: &kv_lsm::Db) { let _: Vec<String> = kv_lsm::Db::keyspaces(this); }
fn db_drop_keyspace(this: &kv_lsm::Db, name: impl AsRef<str>) { let _: Result<bool, kv_lsm::StoreError> = kv_lsm::Db::drop_keyspace(this, name); }
fn db_put_from<K>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, content: impl std::io::Read) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::put_from(this, key, content); }
fn db_put_from_with_ttl<K>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, content: impl std::io::Read, time: std::time::Duration) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::put_from_with_ttl(this, key, content, time); }
fn db_contains_key<K>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>) { let _: Result<bool, kv_lsm::StoreError> = kv_lsm::Db::contains_key(this, key); }
fn db_prefix<K>(this: &kv_lsm::Db, prefix: impl kv_lsm::AsKey<K>) { let _: kv_lsm::Entries = kv_lsm::Db::prefix(this, prefix); }
fn db_first(this: &kv_lsm::Db) { let _: Result<Option<(bytes::Bytes, kv_lsm::Found)>, kv_lsm::StoreError> = kv_lsm::Db::first(this); }
fn db_last(this: &kv_lsm::Db) { let _: Result<Option<(bytes::Bytes, kv_lsm::Found)>, kv_lsm::StoreError> = kv_lsm::Db::last(this); }
fn db_transaction<T>(this: &kv_lsm::Db, body: impl FnMut(&mut kv_lsm::DbTransaction<'_>) -> Result<T, kv_lsm::StoreError>) { let _: Result<T, kv_lsm::StoreError> = kv_lsm::Db::transaction(this, body); }
fn db_update<K, V, N: kv_lsm::IntoValue<V>>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, change: impl FnMut(Option<&kv_lsm::Found>) -> N) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::update(this, key, change); }
fn db_update_with_ttl<K, V, N: kv_lsm::IntoValue<V>>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, time: std::time::Duration, change: impl FnMut(Option<&kv_lsm::Found>) -> N) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::update_with_ttl(this, key, time, change); }
fn db_add<K>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, summand: i64) { let _: Result<i64, kv_lsm::StoreError> = kv_lsm::Db::add(this, key, summand); }
fn db_touch<K>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, time: std::time::Duration) { let _: Result<Option<u64>, kv_lsm::StoreError> = kv_lsm::Db::touch(this, key, time); }
fn db_open_read_only<F>(dir: impl kv_lsm::AsDirectory<F>, options: kv_lsm::Options) { let _: Result<kv_lsm::Db, kv_lsm::StoreError> = kv_lsm::Db::open_read_only(dir, options); }
fn db_open_read_only_in<F>(environment: &kv_lsm::Environment, dir: impl kv_lsm::AsDirectory<F>, options: kv_lsm::Options) { let _: Result<kv_lsm::Db, kv_lsm::StoreError> = kv_lsm::Db::open_read_only_in(environment, dir, options); }
has_traits!(kv_lsm::DbTransaction<'_>: std::fmt::Debug);
fn db_transaction_keyspace(this: &mut kv_lsm::DbTransaction<'_>, key_space: &kv_lsm::Db) { let _: Result<kv_lsm::DbTransaction<'_>, kv_lsm::StoreError> = kv_lsm::DbTransaction::keyspace(this, key_space); }
fn db_transaction_get<K>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>) { let _: Result<Option<kv_lsm::Found>, kv_lsm::StoreError> = kv_lsm::DbTransaction::get(this, key); }
fn db_transaction_contains_key<K>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>) { let _: Result<bool, kv_lsm::StoreError> = kv_lsm::DbTransaction::contains_key(this, key); }
fn db_transaction_scan<K: AsRef<[u8]>>(this: &mut kv_lsm::DbTransaction<'_>, range: impl kv_lsm::KeyBounds<K>, limit: usize) { let _: Result<Vec<(bytes::Bytes, kv_lsm::Found)>, kv_lsm::StoreError> = kv_lsm::DbTransaction::scan(this, range, limit); }
fn db_transaction_put<K, V>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>) { kv_lsm::DbTransaction::put(this, key, value); }
fn db_transaction_put_with_ttl<K, V>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>, time: std::time::Duration) { kv_lsm::DbTransaction::put_with_ttl(this, key, value, time); }
fn db_transaction_put_keep_ttl<K, V>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::DbTransaction::put_keep_ttl(this, key, value); }
fn db_transaction_add<K>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>, summand: i64) { let _: Result<i64, kv_lsm::StoreError> = kv_lsm::DbTransaction::add(this, key, summand); }
fn db_transaction_delete<K>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>) { kv_lsm::DbTransaction::delete(this, key); }
fn db_transaction_discard(this: &mut kv_lsm::DbTransaction<'_>) { kv_lsm::DbTransaction::discard(this); }
has_traits!(kv_lsm::DiskMap: Clone + std::fmt::Debug + Default + PartialEq + Eq);
fn disk_map(this: kv_lsm::DiskMap) { let _: kv_lsm::DiskParts = this.parts; let _: Vec<kv_lsm::FileParts> = this.files; }
fn disk_map_of_manifest(state: &kv_manifest::ManifestState) { let _: kv_lsm::DiskMap = kv_lsm::DiskMap::of_manifest(state); }
has_traits!(kv_lsm::DiskPart: Clone + Copy + std::fmt::Debug + PartialEq + Eq + PartialOrd + Ord);
fn disk_part_name(this: kv_lsm::DiskPart) { let _: &'static str = kv_lsm::DiskPart::name(this); }
fn disk_part_live_variant() { let _ = kv_lsm::DiskPart::Live; }
fn disk_part_past_variant() { let _ = kv_lsm::DiskPart::Past; }
fn disk_part_used_variant() { let _ = kv_lsm::DiskPart::Used; }
fn disk_part_new_variant() { let _ = kv_lsm::DiskPart::New; }
fn disk_part_followers_variant() { let _ = kv_lsm::DiskPart::Followers; }
fn disk_part_garbage_variant() { let _ = kv_lsm::DiskPart::Garbage; }
fn disk_part_tables_variant() { let _ = kv_lsm::DiskPart::Tables; }
fn disk_part_recycled_variant() { let _ = kv_lsm::DiskPart::Recycled; }
fn disk_part_foreign_variant() { let _ = kv_lsm::DiskPart::Foreign; }
fn disk_part_reserved_variant() { let _ = kv_lsm::DiskPart::Reserved; }
fn disk_part_cold_variant() { let _ = kv_lsm::DiskPart::Cold; }
fn disk_part_cold_cache_variant() { let _ = kv_lsm::DiskPart::ColdCache; }
has_traits!(kv_lsm::DiskParts: Clone + std::fmt::Debug + Default + PartialEq + Eq);
fn disk_parts_get(this: &kv_lsm::DiskParts, part: kv_lsm::DiskPart) { let _: u64 = kv_lsm::DiskParts::get(this, part); }
fn disk_parts_by_name(this: &kv_lsm::DiskParts) { let _: std::collections::BTreeMap<String, u64> = kv_lsm::DiskParts::by_name(this); }
fn durability_written_variant() { let _ = kv_lsm::Durability::Written; }
has_traits!(kv_lsm::EntryEffect: Clone + std::fmt::Debug + PartialEq + Eq);
fn entry_effect_outcome(this: &kv_lsm::EntryEffect) { let _: kv_lsm::WriteOutcome = kv_lsm::EntryEffect::outcome(this); }
fn entry_effect_new_variant(a0: kv_lsm::Evaluation) { let _ = kv_lsm::EntryEffect::New(a0); }
fn entry_effect_repeated_variant(a0: kv_lsm::Evaluation) { let _ = kv_lsm::EntryEffect::Repeated(a0); }
fn entry_effect_overtaken_variant() { let _ = kv_lsm::EntryEffect::Overtaken; }
fn entry_effect_dead_variant() { let _ = kv_lsm::EntryEffect::Dead; }
has_traits!(kv_lsm::Evaluation: Clone + std::fmt::Debug + PartialEq + Eq + From<kv_lsm::WriteOutcome>);
fn evaluation(this: kv_lsm::Evaluation) { let _: kv_lsm::WriteOutcome = this.outcome; let _: Vec<kv_lsm::Sum> = this.sums; }
fn evaluation_encode(this: &kv_lsm::Evaluation) { let _: Vec<u8> = kv_lsm::Evaluation::encode(this); }
fn evaluation_decode(bytes: &[u8]) { let _: Result<kv_lsm::Evaluation, kv_lsm::StoreError> = kv_lsm::Evaluation::decode(bytes); }
has_traits!(kv_lsm::ExportPosition: Clone + std::fmt::Debug + PartialEq + Eq);
fn export_record_position(this: &kv_lsm::ExportRecord) { let _: kv_lsm::ExportPosition = kv_lsm::ExportRecord::position(this); }
fn export_value_part_variant(a0: u32, a1: kv_vlog::StoredValue) { let _ = kv_lsm::ExportValue::Part(a0, a1); }
has_traits!(kv_lsm::FileParts: Clone + std::fmt::Debug + PartialEq + Eq);
fn file_parts(this: kv_lsm::FileParts) { let _: u64 = this.segment; let _: u64 = this.file; let _: kv_lsm::DiskParts = this.parts; let _: Option<&'static str> = this.state; }
has_traits!(kv_lsm::KeptVersion<'_>: Clone + std::fmt::Debug);
fn kept_version(this: kv_lsm::KeptVersion<'_>) { let _: &'_ [u8] = this.key; let _: kv_lsm::key::Seq = this.revision; let _: kv_lsm::key::InternalValue = this.value; let _: Option<&'_ kv_lsm::PartPointers> = this.parts; let _: kv_lsm::VersionUse = this.usage; let _: kv_lsm::key::Seq = this.flushed; }
has_traits!(kv_lsm::KeySpace: Clone + std::fmt::Debug + std::ops::Deref);
fn key_space_name(this: &kv_lsm::KeySpace) { let _: &str = kv_lsm::KeySpace::name(this); }
fn key_space_with_durability(this: &kv_lsm::KeySpace, durability: kv_lsm::Durability) { let _: kv_lsm::KeySpace = kv_lsm::KeySpace::with_durability(this, durability); }
fn key_space_clear(this: &kv_lsm::KeySpace) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::KeySpace::clear(this); }
has_traits!(kv_lsm::ListedVersion: Clone + std::fmt::Debug + PartialEq + Eq);
fn listed_version(this: kv_lsm::ListedVersion) { let _: bytes::Bytes = this.key; let _: kv_lsm::key::Seq = this.seq; let _: u64 = this.value_bytes; let _: kv_vlog::Expiry = this.expires; let _: Option<bytes::Bytes> = this.value; let _: Option<kv_vlog::PartList> = this.parts; }
fn log_clock_with_offsets(this: kv_lsm::LogClock, recorded: Option<kv_lsm::ClockOffsets>, boot_id: Option<u128>) { let _: kv_lsm::LogClock = kv_lsm::LogClock::with_offsets(this, recorded, boot_id); }
fn log_clock_lead(this: &mut kv_lsm::LogClock, term: u64) { kv_lsm::LogClock::lead(this, term); }
fn log_clock_follow(this: &mut kv_lsm::LogClock, term: u64, time: kv_vlog::LogTime, since_boot: std::time::Duration) { kv_lsm::LogClock::follow(this, term, time, since_boot); }
fn log_clock_reach(this: &mut kv_lsm::LogClock, time: kv_vlog::LogTime, since_boot: std::time::Duration) { kv_lsm::LogClock::reach(this, time, since_boot); }
fn log_clock_refused_leap(this: &mut kv_lsm::LogClock, unix_ms: u64, since_boot: std::time::Duration) { let _: Option<kv_vlog::LogTime> = kv_lsm::LogClock::refused_leap(this, unix_ms, since_boot); }
fn log_clock_offsets_to_record(this: &mut kv_lsm::LogClock, unix_ms: u64, since_boot: std::time::Duration, recorded: Option<kv_lsm::ClockOffsets>) { let _: Option<kv_lsm::ClockOffsets> = kv_lsm::LogClock::offsets_to_record(this, unix_ms, since_boot, recorded); }
fn options(this: kv_lsm::Options) { let _: u64 = this.part_bytes; let _: kv_lsm::cold::ColdOptions = this.cold; let _: u64 = this.change_list_bytes; }
has_traits!(kv_lsm::PartPointer: Clone + std::fmt::Debug + PartialEq + Eq);
fn part_pointer(this: kv_lsm::PartPointer) { let _: kv_vlog::PartKey = this.key; let _: kv_lsm::key::Seq = this.seq; let _: kv_lsm::key::ValuePointer = this.pointer; let _: std::ops::Range<u64> = this.range; }
has_traits!(kv_lsm::PartPointers: Clone + std::fmt::Debug + PartialEq + Eq);
fn part_pointers_list(this: &kv_lsm::PartPointers) { let _: &kv_vlog::PartList = kv_lsm::PartPointers::list(this); }
fn part_pointers_iter(this: &kv_lsm::PartPointers) { fn is(_: impl Iterator<Item = kv_lsm::PartPointer>) {} is(kv_lsm::PartPointers::iter(this)); }
has_traits!(kv_lsm::RangeHash: Clone + std::fmt::Debug + PartialEq + Eq);
fn range_hash(this: kv_lsm::RangeHash) { let _: Option<bytes::Bytes> = this.to; let _: u64 = this.keys; let _: u64 = this.hash; }
const _: fn(kv_lsm::Revision) -> kv_lsm::key::Seq = |same| same;
const _: usize = kv_lsm::SESSION_ID_BYTES;
fn scan_item_parts(this: &kv_lsm::ScanItem) { let _: Option<&kv_lsm::PartPointers> = kv_lsm::ScanItem::parts(this); }
has_traits!(kv_lsm::ScanRange: Clone + std::fmt::Debug + Default + PartialEq + Eq + std::ops::RangeBounds<bytes::Bytes>);
fn scan_range_of_upload(upload: kv_vlog::UploadId) { let _: kv_lsm::ScanRange = kv_lsm::ScanRange::of_upload(upload); }
has_traits!(kv_lsm::ScanStep: Clone + std::fmt::Debug + PartialEq + Eq);
fn scan_step_item_variant(a0: kv_lsm::ScanItem) { let _ = kv_lsm::ScanStep::Item(a0); }
fn scan_step_paused_variant(a0: bytes::Bytes) { let _ = kv_lsm::ScanStep::Paused(a0); }
fn scan_step_end_variant() { let _ = kv_lsm::ScanStep::End; }
fn snapshot_keyspace(this: &kv_lsm::Snapshot, key_space: &kv_lsm::Db) { let _: Result<kv_lsm::Snapshot, kv_lsm::StoreError> = kv_lsm::Snapshot::keyspace(this, key_space); }
fn snapshot_without_uploads(this: kv_lsm::Snapshot) { let _: kv_lsm::Snapshot = kv_lsm::Snapshot::without_uploads(this); }
fn snapshot_get_range<K>(this: &kv_lsm::Snapshot, key: impl kv_lsm::AsKey<K>, offset: u64, length: u64) { let _: Result<Option<kv_lsm::Found>, kv_lsm::StoreError> = kv_lsm::Snapshot::get_range(this, key, offset, length); }
fn snapshot_contains_key<K>(this: &kv_lsm::Snapshot, key: impl kv_lsm::AsKey<K>) { let _: Result<bool, kv_lsm::StoreError> = kv_lsm::Snapshot::contains_key(this, key); }
fn snapshot_range<K: AsRef<[u8]>>(this: &kv_lsm::Snapshot, range: impl kv_lsm::KeyBounds<K>) { let _: kv_lsm::Entries = kv_lsm::Snapshot::range(this, range); }
fn snapshot_prefix<K>(this: &kv_lsm::Snapshot, prefix: impl kv_lsm::AsKey<K>) { let _: kv_lsm::Entries = kv_lsm::Snapshot::prefix(this, prefix); }
fn snapshot_first(this: &kv_lsm::Snapshot) { let _: Result<Option<(bytes::Bytes, kv_lsm::Found)>, kv_lsm::StoreError> = kv_lsm::Snapshot::first(this); }
fn snapshot_last(this: &kv_lsm::Snapshot) { let _: Result<Option<(bytes::Bytes, kv_lsm::Found)>, kv_lsm::StoreError> = kv_lsm::Snapshot::last(this); }
fn state_export_page_at(this: &kv_lsm::StateExport, at: Option<&kv_lsm::ExportPosition>, bytes_max: usize) { let _: Result<Vec<kv_lsm::ExportRecord>, kv_lsm::StoreError> = kv_lsm::StateExport::page_at(this, at, bytes_max); }
fn state_export_count_bytes(this: &kv_lsm::StateExport) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::StateExport::count_bytes(this); }
fn state_export_version(this: &kv_lsm::StateExport, key: &bytes::Bytes, revision: kv_lsm::key::Seq) { let _: Result<Option<kv_lsm::ExportRecord>, kv_lsm::StoreError> = kv_lsm::StateExport::version(this, key, revision); }
fn state_export_hash_range(this: &kv_lsm::StateExport, range: kv_lsm::ScanRange, bytes_max: u64) { let _: Result<kv_lsm::RangeHash, kv_lsm::StoreError> = kv_lsm::StateExport::hash_range(this, range, bytes_max); }
fn state_export_log_checksum(this: &kv_lsm::StateExport) { let _: Option<u64> = kv_lsm::StateExport::log_checksum(this); }
fn state_export_sessions(this: &kv_lsm::StateExport) { let _: bytes::Bytes = kv_lsm::StateExport::sessions(this); }
fn state_import_set_log_checksum(this: &mut kv_lsm::StateImport, checksum: u64) { kv_lsm::StateImport::set_log_checksum(this, checksum); }
fn state_import_set_sessions(this: &mut kv_lsm::StateImport, encoded: &[u8]) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::StateImport::set_sessions(this, encoded); }
fn stats(this: kv_lsm::Stats) { let _: u64 = this.cold_live_bytes; }
fn store_recall(this: &kv_lsm::Store, files: &[u64]) { let _: Result<kv_lsm::cold::ColdRecall, kv_lsm::StoreError> = kv_lsm::Store::recall(this, files); }
fn store_recall_all(this: &kv_lsm::Store) { let _: Result<kv_lsm::cold::ColdRecall, kv_lsm::StoreError> = kv_lsm::Store::recall_all(this); }
fn store_tidy_cold(this: &kv_lsm::Store) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::Store::tidy_cold(this); }
fn store_cold_report(this: &kv_lsm::Store) { let _: Result<Vec<kv_lsm::cold::ColdVerdict>, kv_lsm::StoreError> = kv_lsm::Store::cold_report(this); }
fn store_cold_frees_disk_space(this: &kv_lsm::Store) { let _: bool = kv_lsm::Store::cold_frees_disk_space(this); }
fn store_cold_status(this: &kv_lsm::Store) { let _: kv_lsm::cold::ColdStats = kv_lsm::Store::cold_status(this); }
fn store_move_to_cold(this: &kv_lsm::Store, file: u64) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::Store::move_to_cold(this, file); }
fn store_lost_versions(this: &kv_lsm::Store) { let _: Result<Vec<kv_lsm::TableDamage>, kv_lsm::StoreError> = kv_lsm::Store::lost_versions(this); }
fn store_list_versions(this: &kv_lsm::Store, range: &kv_lsm::compaction::KeyRange, bytes_max: usize) { let _: Result<kv_lsm::VersionList, kv_lsm::StoreError> = kv_lsm::Store::list_versions(this, range, bytes_max); }
fn store_plan_repair(this: &kv_lsm::Store, damage: kv_lsm::TableDamage, lists: &[kv_lsm::VersionList]) { let _: Result<kv_lsm::TableRepair, kv_lsm::StoreError> = kv_lsm::Store::plan_repair(this, damage, lists); }
fn store_repair_table(this: &kv_lsm::Store, repair: kv_lsm::TableRepair) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::Store::repair_table(this, repair); }
fn store_lost_values(this: &kv_lsm::Store) { let _: Vec<kv_lsm::DamagedValue> = kv_lsm::Store::lost_values(this); }
fn store_add_copy(this: &kv_lsm::Store, damaged: &kv_lsm::DamagedValue, copy: kv_lsm::ExportRecord) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::Store::add_copy(this, damaged, copy); }
fn store_repair_files(this: &kv_lsm::Store) { let _: Result<usize, kv_lsm::StoreError> = kv_lsm::Store::repair_files(this); }
fn store_damaged_log_end(this: &kv_lsm::Store) { let _: Result<Option<u64>, kv_lsm::StoreError> = kv_lsm::Store::damaged_log_end(this); }
fn store_pointer_rewriter(this: &kv_lsm::Store) { let _: kv_lsm::PointerRewriter = kv_lsm::Store::pointer_rewriter(this); }
fn store_frees_disk_space(this: &kv_lsm::Store) { let _: bool = kv_lsm::Store::frees_disk_space(this); }
fn store_oldest_snapshot(this: &std::sync::Arc<kv_lsm::Store>) { let _: kv_lsm::Snapshot = kv_lsm::Store::oldest_snapshot(this); }
fn store_visit_versions(this: &kv_lsm::Store, range: kv_lsm::ScanRange, each: impl FnMut(&kv_lsm::KeptVersion<'_>) -> bool) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::Store::visit_versions(this, range, each); }
fn store_time_of(this: &kv_lsm::Store, revision: kv_lsm::key::Seq) { let _: Option<kv_vlog::LogTime> = kv_lsm::Store::time_of(this, revision); }
fn store_read_scanned(this: &kv_lsm::Store, item: &kv_lsm::ScanItem, range: Option<std::ops::Range<u64>>) { let _: Result<kv_lsm::Found, kv_lsm::StoreError> = kv_lsm::Store::read_scanned(this, item, range); }
fn store_apply_as(this: &kv_lsm::Store, entry: &kv_vlog::Entry, known: Option<kv_lsm::Evaluation>) { let _: Result<kv_lsm::EntryEffect, kv_lsm::StoreError> = kv_lsm::Store::apply_as(this, entry, known); }
fn store_try_apply_whole(this: &kv_lsm::Store, entry: &kv_vlog::Entry) { let _: Result<Option<kv_lsm::EntryEffect>, kv_lsm::StoreError> = kv_lsm::Store::try_apply_whole(this, entry); }
fn store_can_evaluate_in_memory(this: &kv_lsm::Store, ops: &[kv_vlog::Op]) { let _: bool = kv_lsm::Store::can_evaluate_in_memory(this, ops); }
fn store_can_evaluate(this: &kv_lsm::Store, entry: &kv_vlog::Entry) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::Store::can_evaluate(this, entry); }
fn store_evaluate(this: &kv_lsm::Store, ops: &[kv_vlog::Op]) { let _: Result<(kv_lsm::key::Seq, kv_lsm::WriteOutcome), kv_lsm::StoreError> = kv_lsm::Store::evaluate(this, ops); }
fn store_find_write(this: &kv_lsm::Store, session: &[u8], number: u64, time: kv_vlog::LogTime) { let _: Option<kv_lsm::EntryEffect> = kv_lsm::Store::find_write(this, session, number, time); }
fn store_session_count(this: &kv_lsm::Store) { let _: usize = kv_lsm::Store::session_count(this); }
fn store_visit_changes(this: &kv_lsm::Store, after: kv_lsm::key::Seq, each: impl FnMut(&kv_lsm::StoredChange) -> bool) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::Store::visit_changes(this, after, each); }
fn store_newest_revision(this: &kv_lsm::Store) { let _: kv_lsm::key::Seq = kv_lsm::Store::newest_revision(this); }
fn store_change_list_stats(this: &kv_lsm::Store) { let _: kv_lsm::ChangeListStats = kv_lsm::Store::change_list_stats(this); }
fn store_linked_checkpoint(this: &kv_lsm::Store, dir: &std::path::Path) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::Store::linked_checkpoint(this, dir); }
fn store_census(this: &kv_lsm::Store) { let _: Result<kv_lsm::Census, kv_lsm::StoreError> = kv_lsm::Store::census(this); }
fn store_disk_map(this: &kv_lsm::Store, census: &kv_lsm::Census) { let _: Result<kv_lsm::DiskMap, kv_lsm::StoreError> = kv_lsm::Store::disk_map(this, census); }
fn store_levels(this: &kv_lsm::Store) { let _: Vec<kv_lsm::LevelStats> = kv_lsm::Store::levels(this); }
fn store_unix_ms(this: &kv_lsm::Store) { let _: u64 = kv_lsm::Store::unix_ms(this); }
fn store_free_files(this: &kv_lsm::Store) { let _: Result<Option<u64>, kv_lsm::StoreError> = kv_lsm::Store::free_files(this); }
fn store_write_stats(this: &kv_lsm::Store) { let _: kv_lsm::WriteStats = kv_lsm::Store::write_stats(this); }
fn store_files(this: &kv_lsm::Store) { let _: Vec<kv_lsm::VerifiableFile> = kv_lsm::Store::files(this); }
fn store_verify_file(this: &kv_lsm::Store, file: kv_lsm::VerifiableFile) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Store::verify_file(this, file); }
fn store_damages(this: &kv_lsm::Store) { let _: Vec<String> = kv_lsm::Store::damages(this); }
fn store_note_log_damage(this: &kv_lsm::Store, error: &kv_vlog::VlogError) { kv_lsm::Store::note_log_damage(this, error); }
fn store_begin_work(this: &kv_lsm::Store, kind: &str, total_bytes: u64) { let _: std::sync::Arc<kv_lsm::WorkProgress> = kv_lsm::Store::begin_work(this, kind, total_bytes); }
fn store_running_work(this: &kv_lsm::Store) { let _: Vec<std::sync::Arc<kv_lsm::WorkProgress>> = kv_lsm::Store::running_work(this); }
fn store_log_checksum(this: &kv_lsm::Store) { let _: Option<(kv_vlog::Position, u64)> = kv_lsm::Store::log_checksum(this); }
fn store_log_checksums(this: &kv_lsm::Store) { let _: Vec<(u64, u64)> = kv_lsm::Store::log_checksums(this); }
fn store_clock_offsets(this: &kv_lsm::Store) { let _: Option<kv_lsm::ClockOffsets> = kv_lsm::Store::clock_offsets(this); }
fn store_record_clock_offsets(this: &kv_lsm::Store, next: impl FnOnce(Option<kv_lsm::ClockOffsets>) -> Option<kv_lsm::ClockOffsets>) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::Store::record_clock_offsets(this, next); }
fn store_keep_past_revisions(this: &kv_lsm::Store, are_kept: bool) { kv_lsm::Store::keep_past_revisions(this, are_kept); }
fn store_failure(this: &kv_lsm::Store) { let _: Option<String> = kv_lsm::Store::failure(this); }
fn store_error_needs_object_store(this: &kv_lsm::StoreError) { let _: bool = kv_lsm::StoreError::needs_object_store(this); }
fn store_error_object_error(this: &kv_lsm::StoreError) { let _: Option<&kv_vfs::ObjectError> = kv_lsm::StoreError::object_error(this); }
fn store_error_refused_variant(key: bytes::Bytes, current: Option<u64>) { let _ = kv_lsm::StoreError::Refused { key, current }; }
fn store_error_closed_variant() { let _ = kv_lsm::StoreError::Closed; }
fn store_error_read_only_variant() { let _ = kv_lsm::StoreError::ReadOnly; }
has_traits!(kv_lsm::StoredChange: Clone + std::fmt::Debug + PartialEq + Eq);
fn stored_change(this: kv_lsm::StoredChange) { let _: bytes::Bytes = this.key; let _: kv_lsm::key::Seq = this.revision; let _: Option<(u64, kv_vlog::Expiry)> = this.put; }
has_traits!(kv_lsm::Sum: Clone + Copy + std::fmt::Debug + PartialEq + Eq);
fn sum(this: kv_lsm::Sum) { let _: i64 = this.value; let _: kv_vlog::Expiry = this.expires; }
has_traits!(kv_lsm::TableDamage: Clone + std::fmt::Debug);
fn table_damage_table(this: &kv_lsm::TableDamage) { let _: u64 = kv_lsm::TableDamage::table(this); }
fn table_damage_key_ranges(this: &kv_lsm::TableDamage) { let _: Vec<kv_lsm::compaction::KeyRange> = kv_lsm::TableDamage::key_ranges(this); }
has_traits!(kv_lsm::TableRepair: std::fmt::Debug);
fn table_repair_without_value(this: &kv_lsm::TableRepair) { let _: Vec<(bytes::Bytes, kv_lsm::key::Seq)> = kv_lsm::TableRepair::without_value(this); }
fn table_repair_add_value(this: &mut kv_lsm::TableRepair, record: kv_lsm::ExportRecord) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::TableRepair::add_value(this, record); }
const _: fn(kv_lsm::Value) -> kv_lsm::Found = |same| same;
has_traits!(kv_lsm::VerifiableFile: Clone + Copy + std::fmt::Debug + PartialEq + Eq + PartialOrd + Ord + std::hash::Hash);
fn verifiable_file_manifest_variant() { let _ = kv_lsm::VerifiableFile::Manifest; }
fn verifiable_file_table_variant(a0: u64) { let _ = kv_lsm::VerifiableFile::Table(a0); }
fn verifiable_file_segment_variant(a0: u64) { let _ = kv_lsm::VerifiableFile::Segment(a0); }
has_traits!(kv_lsm::VersionList: Clone + std::fmt::Debug + Default + PartialEq + Eq);
fn version_list(this: kv_lsm::VersionList) { let _: u64 = this.at; let _: Vec<kv_lsm::ListedVersion> = this.versions; let _: bool = this.is_complete; }
has_traits!(kv_lsm::VersionUse: Clone + Copy + std::fmt::Debug + PartialEq + Eq);
fn version_use_live_variant() { let _ = kv_lsm::VersionUse::Live; }
fn version_use_past_variant() { let _ = kv_lsm::VersionUse::Past; }
fn version_use_dead_variant() { let _ = kv_lsm::VersionUse::Dead; }
has_traits!(kv_lsm::WorkProgress: std::fmt::Debug + Default);
fn work_progress(this: kv_lsm::WorkProgress) { let _: String = this.kind; let _: u64 = this.started_ms; let _: u64 = this.total_bytes; }
fn work_progress_advance(this: &kv_lsm::WorkProgress, bytes: u64) { kv_lsm::WorkProgress::advance(this, bytes); }
fn work_progress_done_bytes(this: &kv_lsm::WorkProgress) { let _: u64 = kv_lsm::WorkProgress::done_bytes(this); }
has_traits!(kv_lsm::WriteBatch: Clone + std::fmt::Debug + Default + From<kv_lsm::Batch>);
fn write_batch_new() { let _: kv_lsm::WriteBatch = kv_lsm::WriteBatch::new(); }
fn write_batch_put_in<K, V>(this: &mut kv_lsm::WriteBatch, key_space: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>) { let _: &mut kv_lsm::WriteBatch = kv_lsm::WriteBatch::put_in(this, key_space, key, value); }
fn write_batch_put_with_ttl_in<K, V>(this: &mut kv_lsm::WriteBatch, key_space: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>, time: std::time::Duration) { let _: &mut kv_lsm::WriteBatch = kv_lsm::WriteBatch::put_with_ttl_in(this, key_space, key, value, time); }
fn write_batch_delete_in<K>(this: &mut kv_lsm::WriteBatch, key_space: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>) { let _: &mut kv_lsm::WriteBatch = kv_lsm::WriteBatch::delete_in(this, key_space, key); }
fn write_batch_check_in<K>(this: &mut kv_lsm::WriteBatch, key_space: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, expect: kv_vlog::Expect) { let _: &mut kv_lsm::WriteBatch = kv_lsm::WriteBatch::check_in(this, key_space, key, expect); }
has_traits!(kv_lsm::cold::ColdCandidate: Clone + std::fmt::Debug);
fn cold_cold_candidate(this: kv_lsm::cold::ColdCandidate) { let _: kv_lsm::gc::FileUsage = this.usage; let _: bool = this.is_cold; let _: Option<std::time::Duration> = this.age; let _: u64 = this.reads; let _: Option<kv_lsm::gc::IneligibleReason> = this.obstacle; let _: bool = this.awaits_gc; let _: bool = this.is_recalled; }
has_traits!(kv_lsm::cold::ColdCounters: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
fn cold_cold_counters(this: kv_lsm::cold::ColdCounters) { let _: u64 = this.moved_files; let _: u64 = this.moved_bytes; let _: u64 = this.recalled_files; let _: u64 = this.collected_files; let _: u64 = this.deleted_objects; let _: u64 = this.reads; let _: u64 = this.read_bytes; let _: u64 = this.cache_hits; let _: u64 = this.failed_reads; let _: u64 = this.wrong_reads; }
has_traits!(kv_lsm::cold::ColdDecision: Clone + std::fmt::Debug + PartialEq + Eq + std::fmt::Display);
fn cold_cold_decision_move_variant() { let _ = kv_lsm::cold::ColdDecision::Move; }
fn cold_cold_decision_waiting_variant() { let _ = kv_lsm::cold::ColdDecision::Waiting; }
fn cold_cold_decision_cold_variant() { let _ = kv_lsm::cold::ColdDecision::Cold; }
fn cold_cold_decision_collect_variant() { let _ = kv_lsm::cold::ColdDecision::Collect; }
fn cold_cold_decision_off_variant() { let _ = kv_lsm::cold::ColdDecision::Off; }
fn cold_cold_decision_needed_variant(a0: kv_lsm::gc::Eligibility) { let _ = kv_lsm::cold::ColdDecision::Needed(a0); }
fn cold_cold_decision_obstacle_variant(a0: kv_lsm::gc::IneligibleReason) { let _ = kv_lsm::cold::ColdDecision::Obstacle(a0); }
fn cold_cold_decision_recalled_variant() { let _ = kv_lsm::cold::ColdDecision::Recalled; }
fn cold_cold_decision_garbage_variant() { let _ = kv_lsm::cold::ColdDecision::Garbage; }
fn cold_cold_decision_short_values_variant(mean: u64, min: u64) { let _ = kv_lsm::cold::ColdDecision::ShortValues { mean, min }; }
fn cold_cold_decision_too_young_variant(age: std::time::Duration, min: std::time::Duration) { let _ = kv_lsm::cold::ColdDecision::TooYoung { age, min }; }
fn cold_cold_decision_disk_has_space_variant(percent: u64, max: u64) { let _ = kv_lsm::cold::ColdDecision::DiskHasSpace { percent, max }; }
fn cold_cold_decision_just_started_variant(left: std::time::Duration) { let _ = kv_lsm::cold::ColdDecision::JustStarted { left }; }
has_traits!(kv_lsm::cold::ColdFailure: Clone + std::fmt::Debug + PartialEq + Eq);
fn cold_cold_failure(this: kv_lsm::cold::ColdFailure) { let _: kv_vfs::ObjectError = this.error; let _: u64 = this.since_unix_ms; }
has_traits!(kv_lsm::cold::ColdHold: Clone + std::fmt::Debug + PartialEq + Eq);
fn cold_cold_hold(this: kv_lsm::cold::ColdHold) { let _: String = this.name; let _: String = this.note; let _: Vec<u128> = this.objects; }
has_traits!(kv_lsm::cold::ColdHome: Clone + std::fmt::Debug + PartialEq + Eq);
fn cold_cold_home(this: kv_lsm::cold::ColdHome) { let _: u64 = this.home; let _: u64 = this.objects; let _: u64 = this.bytes; let _: u64 = this.holds; }
has_traits!(kv_lsm::cold::ColdOptions: Clone + std::fmt::Debug + Default);
fn cold_cold_options(this: kv_lsm::cold::ColdOptions) { let _: Option<std::sync::Arc<dyn kv_vfs::Objects>> = this.objects; let _: u64 = this.home; let _: u64 = this.seed; let _: u64 = this.disk_percent; let _: std::time::Duration = this.age_min; let _: u64 = this.value_bytes_min; let _: u64 = this.cache_bytes; let _: u64 = this.bytes_per_second_max; let _: std::time::Duration = this.tidy_interval; let _: std::time::Duration = this.deletion_delay; }
has_traits!(kv_lsm::cold::ColdRecall: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
fn cold_cold_recall(this: kv_lsm::cold::ColdRecall) { let _: u64 = this.files; let _: u64 = this.bytes; let _: u64 = this.kept_objects; }
has_traits!(kv_lsm::cold::ColdSituation: Clone + Copy + std::fmt::Debug);
fn cold_cold_situation(this: kv_lsm::cold::ColdSituation) { let _: bool = this.is_on; let _: kv_vfs::Space = this.space; let _: u64 = this.nearly_full_bytes; let _: Option<std::time::Duration> = this.uptime; }
has_traits!(kv_lsm::cold::ColdStats: Clone + std::fmt::Debug + Default + PartialEq + Eq);
fn cold_cold_stats(this: kv_lsm::cold::ColdStats) { let _: bool = this.is_enabled; let _: bool = this.is_paused; let _: u64 = this.home; let _: u64 = this.files; let _: u64 = this.bytes; let _: u64 = this.released_objects; let _: u64 = this.cache_bytes; let _: u64 = this.cache_bytes_max; let _: Option<kv_lsm::cold::ColdFailure> = this.failure; let _: Option<String> = this.last_error; let _: Vec<String> = this.lost_objects; let _: Vec<u64> = this.foreign_claims; let _: kv_lsm::cold::ColdCounters = this.counters; }
has_traits!(kv_lsm::cold::ColdVerdict: Clone + std::fmt::Debug + PartialEq + Eq);
fn cold_cold_verdict(this: kv_lsm::cold::ColdVerdict) { let _: u64 = this.file; let _: Option<String> = this.object; let _: kv_lsm::cold::ColdDecision = this.decision; }
has_traits!(kv_lsm::cold::Stub: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
fn cold_stub(this: kv_lsm::cold::Stub) { let _: u128 = this.object; let _: u64 = this.home; let _: u64 = this.bytes; }
fn cold_stub_read(vfs: &dyn kv_vfs::Vfs, dir: &std::path::Path, file: u64) { let _: Result<kv_lsm::cold::Stub, kv_lsm::StoreError> = kv_lsm::cold::Stub::read(vfs, dir, file); }
fn cold_stub_object_name(this: &kv_lsm::cold::Stub) { let _: String = kv_lsm::cold::Stub::object_name(this); }
fn cold_decide(candidates: &[kv_lsm::cold::ColdCandidate], options: &kv_lsm::cold::ColdOptions, situation: &kv_lsm::cold::ColdSituation) { let _: Vec<kv_lsm::cold::ColdDecision> = kv_lsm::cold::decide(candidates, options, situation); }
fn cold_delete_home(objects: &dyn kv_vfs::Objects, home: u64) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::cold::delete_home(objects, home); }
fn cold_holds(objects: &dyn kv_vfs::Objects, home: u64) { let _: Result<Vec<kv_lsm::cold::ColdHold>, kv_lsm::StoreError> = kv_lsm::cold::holds(objects, home); }
fn cold_home_name(home: u64) { let _: String = kv_lsm::cold::home_name(home); }
fn cold_homes(objects: &dyn kv_vfs::Objects) { let _: Result<Vec<kv_lsm::cold::ColdHome>, kv_lsm::StoreError> = kv_lsm::cold::homes(objects); }
fn cold_readable(vfs: &std::sync::Arc<dyn kv_vfs::Vfs>, dir: &std::path::Path, objects: Option<std::sync::Arc<dyn kv_vfs::Objects>>) { let _: Result<std::sync::Arc<dyn kv_vfs::Vfs>, kv_lsm::StoreError> = kv_lsm::cold::readable(vfs, dir, objects); }
fn cold_release_claim(objects: &dyn kv_vfs::Objects, home: u64, claim: u64) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::cold::release_claim(objects, home, claim); }
fn cold_release_hold(objects: &dyn kv_vfs::Objects, home: u64, name: &str) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::cold::release_hold(objects, home, name); }
fn cold_waiting<T>(patience: kv_vfs::Patience, read: impl FnOnce() -> T) { let _: T = kv_lsm::cold::waiting(patience, read); }
has_traits!(kv_lsm::compaction::CompactionPlan: Clone + std::fmt::Debug + PartialEq + Eq);
fn compaction_compaction_plan(this: kv_lsm::compaction::CompactionPlan) { let _: kv_lsm::compaction::Reservation = this.reservation; let _: kv_lsm::compaction::CompactionKind = this.kind; let _: kv_lsm::compaction::CompactionReason = this.reason; let _: Vec<u8> = this.cursor; }
const _: fn(kv_lsm::compaction::NextTableIdentity) -> Box<dyn FnMut() -> kv_lsm::table::TableIdentity + Send> = |same| same;
fn compaction_picker_input_targets<'a>(this: &kv_lsm::compaction::PickerInput<'a>, options: &kv_lsm::compaction::PickOptions) { let _: kv_lsm::compaction::LevelTargets = kv_lsm::compaction::PickerInput::targets(this, options); }
const _: fn(kv_lsm::compaction::RewritePointer) -> Box<dyn Fn(&kv_lsm::key::ValuePointer) -> kv_lsm::key::ValuePointer + Send> = |same| same;
fn compaction_plan_compaction(input: &kv_lsm::compaction::PickerInput<'_>, options: &kv_lsm::compaction::PickOptions) { let _: Option<kv_lsm::compaction::CompactionPlan> = kv_lsm::compaction::plan_compaction(input, options); }
fn cursor_cursor_parts<T: kv_lsm::cursor::Cursor>(this: &T) { let _: Option<&kv_lsm::PartPointers> = kv_lsm::cursor::Cursor::parts(this); }
has_traits!(kv_lsm::cursor::Gap: Clone + std::fmt::Debug + PartialEq + Eq);
has_traits!(kv_lsm::cursor::MergeCursor: kv_lsm::cursor::Cursor + std::fmt::Debug);
fn cursor_merge_cursor_new(cursors: Vec<Box<dyn kv_lsm::cursor::Cursor + Send>>) { let _: kv_lsm::cursor::MergeCursor = kv_lsm::cursor::MergeCursor::new(cursors); }
fn gc_ineligible_reason_cold_variant() { let _ = kv_lsm::gc::IneligibleReason::Cold; }
const _: &[u8] = kv_lsm::key::CHECKSUM_KEY;
has_traits!(kv_lsm::offline::CheckProgress: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
fn offline_check_progress(this: kv_lsm::offline::CheckProgress) { let _: u64 = this.done_bytes; let _: u64 = this.total_bytes; }
fn offline_check_report(this: kv_lsm::offline::CheckReport) { let _: Option<String> = this.sessions_hash; }
const _: &str = kv_lsm::offline::OF_KEY;
has_traits!(kv_lsm::offline::UnflushedKey: Clone + std::fmt::Debug + PartialEq + Eq);
fn offline_unflushed_key(this: kv_lsm::offline::UnflushedKey) { let _: Option<(kv_lsm::key::Seq, kv_lsm::key::InternalValue)> = this.version; let _: Option<kv_lsm::PartPointers> = this.parts; let _: kv_vlog::LogTime = this.time; let _: bool = this.has_uncommitted_change; }
fn offline_check_with_objects(vfs: &std::sync::Arc<dyn kv_vfs::Vfs>, dir: &std::path::Path, objects: Option<std::sync::Arc<dyn kv_vfs::Objects>>, progress: &dyn Fn(kv_lsm::offline::CheckProgress)) { let _: Result<kv_lsm::offline::CheckReport, kv_lsm::StoreError> = kv_lsm::offline::check_with_objects(vfs, dir, objects, progress); }
fn offline_cold_report(vfs: &std::sync::Arc<dyn kv_vfs::Vfs>, dir: &std::path::Path, state: &kv_manifest::ManifestState, options: &kv_lsm::Options) { let _: Result<Vec<kv_lsm::cold::ColdVerdict>, kv_lsm::StoreError> = kv_lsm::offline::cold_report(vfs, dir, state, options); }
fn offline_disk_map(vfs: &std::sync::Arc<dyn kv_vfs::Vfs>, dir: &std::path::Path, state: &kv_manifest::ManifestState) { let _: Result<kv_lsm::DiskMap, kv_lsm::StoreError> = kv_lsm::offline::disk_map(vfs, dir, state); }
fn offline_unflushed_key_2(vfs: &std::sync::Arc<dyn kv_vfs::Vfs>, dir: &std::path::Path, state: &kv_manifest::ManifestState, key: &[u8]) { let _: Result<kv_lsm::offline::UnflushedKey, kv_lsm::StoreError> = kv_lsm::offline::unflushed_key(vfs, dir, state, key); }
fn parse_counter(value: &[u8]) { let _: Option<i64> = kv_lsm::parse_counter(value); }
has_traits!(kv_lsm::repair::Restored: Clone + Copy + std::fmt::Debug + PartialEq + Eq);
fn repair_restored(this: kv_lsm::repair::Restored) { let _: Option<kv_vlog::Position> = this.applied; let _: kv_vlog::LogTime = this.time; }
fn repair_make_independent(environment: &kv_lsm::Environment, dir: &std::path::Path, node_id: u64) { let _: Result<kv_lsm::repair::Restored, kv_lsm::StoreError> = kv_lsm::repair::make_independent(environment, dir, node_id); }
fn repair_open_copy(environment: &kv_lsm::Environment, dir: &std::path::Path) { let _: Result<std::sync::Arc<kv_lsm::Store>, kv_lsm::StoreError> = kv_lsm::repair::open_copy(environment, dir); }
has_traits!(kv_lsm::restore::ColdRestore: std::fmt::Debug);
fn restore_cold_restore_open(environment: &kv_lsm::Environment, dir: &std::path::Path, cold: kv_lsm::cold::ColdOptions) { let _: Result<kv_lsm::restore::ColdRestore, kv_lsm::StoreError> = kv_lsm::restore::ColdRestore::open(environment, dir, cold); }
fn restore_cold_restore_add(this: &kv_lsm::restore::ColdRestore, name: &str) { let _: Result<bool, kv_lsm::StoreError> = kv_lsm::restore::ColdRestore::add(this, name); }
fn table_table_writer_add_with_parts(this: &mut kv_lsm::table::TableWriter, key: &[u8], seq: kv_lsm::key::Seq, value: &kv_lsm::key::InternalValue, parts: Option<&kv_lsm::PartPointers>) { let _: Result<(), kv_lsm::table::TableError> = kv_lsm::table::TableWriter::add_with_parts(this, key, seq, value, parts); }
use kv_lsm::Bytes as _;
use kv_lsm::KeySpaces as _;
use kv_lsm::ManifestError as _;
use kv_lsm::ManifestState as _;
use kv_lsm::OnFatal as _;
use kv_lsm::Position as _;
use kv_lsm::SegmentMeta as _;
use kv_lsm::SegmentRef as _;
use kv_lsm::TableMeta as _;
use kv_lsm::Verified as _;
use kv_lsm::VlogError as _;
use kv_lsm::restore::open_copy as _;
