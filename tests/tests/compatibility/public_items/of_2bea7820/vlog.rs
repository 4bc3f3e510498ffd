//! Uses of the public items that `kv-vlog` had in commit 2bea7820, but not yet in 9768bfed.

fn codec_parts_variant() { let _ = kv_vlog::Codec::Parts; }
has_traits!(kv_vlog::DamagedEntry: Clone + Copy + std::fmt::Debug + PartialEq + Eq);
fn damaged_entry(this: kv_vlog::DamagedEntry) { let _: kv_vlog::Position = this.at; }
fn entry_record_checksum(this: &kv_vlog::Entry) { let _: Option<u32> = kv_vlog::Entry::record_checksum(this); }
fn entry_log_bytes_of(ops: &[kv_vlog::Op]) { let _: u64 = kv_vlog::Entry::log_bytes_of(ops); }
fn expect_revision(revision: u64) { let _: kv_vlog::Expect = kv_vlog::Expect::Revision(revision); }
fn op_is_change(this: &kv_vlog::Op) { let _: bool = kv_vlog::Op::is_change(this); }
fn op_reads_keys(this: &kv_vlog::Op) { let _: bool = kv_vlog::Op::reads_keys(this); }
fn op_is_join(this: &kv_vlog::Op) { let _: bool = kv_vlog::Op::is_join(this); }
fn op_check_range_variant(a0: kv_vlog::RangeCheck) { let _ = kv_vlog::Op::CheckRange(a0); }
fn op_add_variant(key: bytes::Bytes, summand: i64) { let _ = kv_vlog::Op::Add { key, summand }; }
fn op_session_variant(id: bytes::Bytes, number: u64, is_repeated: bool) { let _ = kv_vlog::Op::Session { id, number, is_repeated }; }
fn op_value_parts_variant(pointer: kv_vlog::Pointer, expires: kv_vlog::Expiry, list: std::sync::Arc<kv_vlog::PartList>) { let _ = kv_vlog::OpValue::Parts { pointer, expires, list }; }
const _: u32 = kv_vlog::PARTS_MAX;
const _: &[u8] = kv_vlog::PART_PREFIX;
const _: &[u8] = kv_vlog::PART_PREFIX_END;
has_traits!(kv_vlog::PartList: Clone + std::fmt::Debug + PartialEq + Eq);
fn part_list(this: kv_vlog::PartList) { let _: kv_vlog::PartSource = this.source; let _: kv_vlog::UploadId = this.upload; let _: Vec<kv_vlog::PartName> = this.parts; }
fn part_list_value_bytes(this: &kv_vlog::PartList) { let _: u64 = kv_vlog::PartList::value_bytes(this); }
fn part_list_keys(this: &kv_vlog::PartList) { fn is(_: impl Iterator<Item = (kv_vlog::PartKey, kv_vlog::PartName)>) {} is(kv_vlog::PartList::keys(this)); }
fn part_list_encode(this: &kv_vlog::PartList) { let _: Vec<u8> = kv_vlog::PartList::encode(this); }
fn part_list_decode(bytes: &[u8]) { let _: Result<kv_vlog::PartList, String> = kv_vlog::PartList::decode(bytes); }
fn part_list_to_stored(this: &kv_vlog::PartList, key: &[u8], expires: kv_vlog::Expiry) { let _: kv_vlog::StoredValue = kv_vlog::PartList::to_stored(this, key, expires); }
has_traits!(kv_vlog::PartName: Clone + Copy + std::fmt::Debug + PartialEq + Eq);
fn part_name(this: kv_vlog::PartName) { let _: u64 = this.seq; let _: u32 = this.bytes; }
has_traits!(kv_vlog::PartSource: Clone + Copy + std::fmt::Debug + PartialEq + Eq);
fn part_source_upload_variant() { let _ = kv_vlog::PartSource::Upload; }
fn part_source_version_variant(a0: u64) { let _ = kv_vlog::PartSource::Version(a0); }
fn payload_is_timestamp_only(this: &kv_vlog::Payload) { let _: bool = kv_vlog::Payload::is_timestamp_only(this); }
has_traits!(kv_vlog::RangeCheck: Clone + std::fmt::Debug + PartialEq + Eq);
fn range_check(this: kv_vlog::RangeCheck) { let _: u64 = this.newest; let _: u32 = this.keys; }
fn range_check_new(start: &[u8], end: Option<&[u8]>, newest: u64, keys: u32) { let _: Option<kv_vlog::RangeCheck> = kv_vlog::RangeCheck::new(start, end, newest, keys); }
fn range_check_start(this: &kv_vlog::RangeCheck) { let _: bytes::Bytes = kv_vlog::RangeCheck::start(this); }
fn range_check_end(this: &kv_vlog::RangeCheck) { let _: Option<bytes::Bytes> = kv_vlog::RangeCheck::end(this); }
fn salvage_reader_part(this: &kv_vlog::SalvageReader, key: &kv_vlog::PartKey, name: kv_vlog::PartName) { let _: Result<kv_vlog::StoredValue, kv_vlog::SalvageError> = kv_vlog::SalvageReader::part(this, key, name); }
fn stored_value_part_list(this: &kv_vlog::StoredValue) { let _: Option<kv_vlog::PartList> = kv_vlog::StoredValue::part_list(this); }
const _: &[u8] = kv_vlog::USER_PREFIX;
has_traits!(kv_vlog::UploadId: Clone + Copy + std::fmt::Debug + PartialEq + Eq + PartialOrd + Ord);
fn upload_id_part_key(this: &kv_vlog::UploadId, number: u32) { let _: kv_vlog::PartKey = kv_vlog::UploadId::part_key(this, number); }
fn upload_id_of_key(key: &[u8]) { let _: Option<(kv_vlog::UploadId, u32)> = kv_vlog::UploadId::of_key(key); }
fn value_reader_take_reads(this: &kv_vlog::ValueReader) { let _: u64 = kv_vlog::ValueReader::take_reads(this); }
fn value_reader_reopen(this: &kv_vlog::ValueReader) { kv_vlog::ValueReader::reopen(this); }
fn vlog_recycler(this: &kv_vlog::Vlog) { let _: &std::sync::Arc<kv_vlog::FileRecycler> = kv_vlog::Vlog::recycler(this); }
fn vlog_read_only(vfs: std::sync::Arc<dyn kv_vfs::Vfs>, clock: std::sync::Arc<dyn kv_vfs::Clock>, executor: std::sync::Arc<dyn kv_vfs::Executor>, options: kv_vlog::VlogOptions, recovered: kv_vlog::Recovered) { let _: Result<std::sync::Arc<kv_vlog::Vlog>, kv_vlog::VlogError> = kv_vlog::Vlog::read_only(vfs, clock, executor, options, recovered); }
fn vlog_append_for_write(this: &kv_vlog::Vlog, term: u64, time: kv_vlog::LogTime, ops: Vec<kv_vlog::Op>, latch: std::sync::Arc<kv_vfs::Latch>) { let _: Result<kv_vlog::Appended, kv_vlog::VlogError> = kv_vlog::Vlog::append_for_write(this, term, time, ops, latch); }
fn vlog_wait_written(this: &kv_vlog::Vlog, latch: &kv_vfs::Latch) { let _: Result<(), kv_vlog::VlogError> = kv_vlog::Vlog::wait_written(this, latch); }
fn vlog_end_segment(this: &kv_vlog::Vlog) { let _: Result<(), kv_vlog::VlogError> = kv_vlog::Vlog::end_segment(this); }
fn vlog_uncache(this: &kv_vlog::Vlog, next: u64) { kv_vlog::Vlog::uncache(this, next); }
fn vlog_has_failed(this: &kv_vlog::Vlog) { let _: bool = kv_vlog::Vlog::has_failed(this); }
fn vlog_record_checksum(this: &kv_vlog::Vlog, index: u64) { let _: Result<u32, kv_vlog::VlogError> = kv_vlog::Vlog::record_checksum(this, index); }
fn vlog_cached_record_checksum(this: &kv_vlog::Vlog, index: u64) { let _: Option<u32> = kv_vlog::Vlog::cached_record_checksum(this, index); }
fn vlog_take_lost_entries(this: &kv_vlog::Vlog) { let _: Vec<kv_vlog::DamagedEntry> = kv_vlog::Vlog::take_lost_entries(this); }
fn vlog_add_entry_copy(this: &kv_vlog::Vlog, damaged: &kv_vlog::DamagedEntry, entry: kv_vlog::Entry) { let _: Result<(), kv_vlog::VlogError> = kv_vlog::Vlog::add_entry_copy(this, damaged, entry); }
fn vlog_error_is_lost(this: &kv_vlog::VlogError) { let _: bool = kv_vlog::VlogError::is_lost(this); }
const _: u8 = kv_vlog::format::op::ADD;
const _: u8 = kv_vlog::format::op::CHECK_RANGE;
const _: u8 = kv_vlog::format::op::LAST;
const _: u8 = kv_vlog::format::op::SESSION;
fn walk_segment_in_short_reads(vfs: &dyn kv_vfs::Vfs, segment: &kv_vlog::SegmentDescriptor, each: &mut dyn FnMut(&kv_vlog::ScannedGroup)) { let _: Result<kv_vlog::Verified, kv_vlog::VlogError> = kv_vlog::walk_segment_in_short_reads(vfs, segment, each); }
