//! Uses of the public items that `kv-api` had in commit 7dcde7b8, but not yet in 2bea7820.

has_traits!(kv_api::Cause: Clone + Copy + std::fmt::Debug + PartialEq + Eq + std::hash::Hash);
fn cause_no_token_variant() { let _ = kv_api::Cause::NoToken; }
fn cause_unknown_token_variant() { let _ = kv_api::Cause::UnknownToken; }
fn cause_replaced_variant() { let _ = kv_api::Cause::Replaced; }
fn cause_disk_full_variant() { let _ = kv_api::Cause::DiskFull; }
fn cause_too_many_uploads_variant() { let _ = kv_api::Cause::TooManyUploads; }
fn cause_too_many_upload_bytes_variant() { let _ = kv_api::Cause::TooManyUploadBytes; }
fn cause_upload_ended_variant() { let _ = kv_api::Cause::UploadEnded; }
fn cause_http_server_variant() { let _ = kv_api::Cause::HttpServer; }
fn cause_not_a_member_variant() { let _ = kv_api::Cause::NotAMember; }
fn cause_feature_off_variant() { let _ = kv_api::Cause::FeatureOff; }
fn cause_spans_units_variant() { let _ = kv_api::Cause::SpansUnits; }
fn cause_group_down_variant() { let _ = kv_api::Cause::GroupDown; }
has_traits!(kv_api::InvalidLimits: Clone + std::fmt::Debug + PartialEq + Eq + std::error::Error + std::fmt::Display);
fn kv_error_cause(this: &kv_api::KvError) { let _: Option<kv_api::Cause> = kv_api::KvError::cause(this); }
has_traits!(kv_api::KvError: Clone + std::fmt::Debug + PartialEq + Eq + std::error::Error + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::Limit: Clone + Copy + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Display);
has_traits!(kv_api::Limits: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned + Default);
has_traits!(kv_api::admin::CheckpointReport: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::ClusterStatus: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::CompactReport: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::GcFile: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::GcHeld: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::GcPin: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::GcPlan: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::GcRun: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::GcStatus: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::GcTotals: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::NodeStatus: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::Role: Clone + Copy + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::SegmentStatus: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::TableSum: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::TablesReport: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::admin::VerifyReport: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
const _: usize = kv_api::attributes::ATTRIBUTES_BYTES_MAX;
fn attributes_attributes_new() { let _: kv_api::attributes::Attributes = kv_api::attributes::Attributes::new(); }
fn attributes_attributes_with_header(this: kv_api::attributes::Attributes, header: kv_api::attributes::ContentHeader, text: impl Into<String>) { let _: kv_api::attributes::Attributes = kv_api::attributes::Attributes::with_header(this, header, text); }
fn attributes_attributes_with_metadata(this: kv_api::attributes::Attributes, name: &str, text: impl Into<String>) { let _: kv_api::attributes::Attributes = kv_api::attributes::Attributes::with_metadata(this, name, text); }
fn attributes_attributes_header(this: &kv_api::attributes::Attributes, header: kv_api::attributes::ContentHeader) { let _: Option<&str> = kv_api::attributes::Attributes::header(this, header); }
fn attributes_attributes_content_type(this: &kv_api::attributes::Attributes) { let _: Option<&str> = kv_api::attributes::Attributes::content_type(this); }
fn attributes_attributes_metadata(this: &kv_api::attributes::Attributes, name: &str) { let _: Option<&str> = kv_api::attributes::Attributes::metadata(this, name); }
fn attributes_attributes_all_metadata(this: &kv_api::attributes::Attributes) { fn is<'a>(_: impl Iterator<Item = (&'a str, &'a str)>) {} is(kv_api::attributes::Attributes::all_metadata(this)); }
has_traits!(kv_api::attributes::Attributes: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
const _: &[kv_api::attributes::ContentHeader] = kv_api::attributes::ContentHeader::ALL;
fn attributes_content_header_name(this: kv_api::attributes::ContentHeader) { let _: &'static str = kv_api::attributes::ContentHeader::name(this); }
has_traits!(kv_api::attributes::ContentHeader: Clone + Copy + std::fmt::Debug + PartialEq + Eq + PartialOrd + Ord + serde::Serialize + serde::de::DeserializeOwned);
fn attributes_content_header_content_type_variant() { let _ = kv_api::attributes::ContentHeader::ContentType; }
fn attributes_content_header_content_encoding_variant() { let _ = kv_api::attributes::ContentHeader::ContentEncoding; }
fn attributes_content_header_content_disposition_variant() { let _ = kv_api::attributes::ContentHeader::ContentDisposition; }
fn attributes_content_header_content_language_variant() { let _ = kv_api::attributes::ContentHeader::ContentLanguage; }
fn attributes_content_header_cache_control_variant() { let _ = kv_api::attributes::ContentHeader::CacheControl; }
fn attributes_content_header_expires_variant() { let _ = kv_api::attributes::ContentHeader::Expires; }
has_traits!(kv_api::kv::ByteRange: Clone + Copy + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn kv_byte_range_fields(this: kv_api::kv::ByteRange) { let _: u64 = this.offset; let _: u64 = this.length; }
has_traits!(kv_api::kv::Check: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn kv_check_fields(this: kv_api::kv::Check) { let _: bytes::Bytes = this.key; let _: kv_api::kv::Expect = this.expect; }
has_traits!(kv_api::kv::Consistency: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::kv::Cursor: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn kv_cursor_fields(this: kv_api::kv::Cursor) { let _: u64 = this.snapshot; let _: bytes::Bytes = this.from; }
has_traits!(kv_api::kv::Expect: Clone + Copy + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::kv::GetReply: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn kv_get_reply_fields(this: kv_api::kv::GetReply) { let _: bytes::Bytes = this.value; let _: kv_api::kv::Revision = this.revision; let _: u64 = this.value_bytes; let _: Option<u64> = this.expires_at; }
has_traits!(kv_api::kv::GetRequest: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn kv_get_request_fields(this: kv_api::kv::GetRequest) { let _: bytes::Bytes = this.key; let _: kv_api::kv::Consistency = this.consistency; let _: Option<kv_api::kv::ByteRange> = this.range; let _: Option<kv_api::kv::Revision> = this.at_revision; }
has_traits!(kv_api::kv::Item: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::kv::ScanPage: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn kv_scan_page_fields(this: kv_api::kv::ScanPage) { let _: Vec<kv_api::kv::Item> = this.items; let _: Option<kv_api::kv::Cursor> = this.next; }
has_traits!(kv_api::kv::ScanRequest: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn kv_scan_request_fields(this: kv_api::kv::ScanRequest) { let _: bytes::Bytes = this.from; let _: Option<bytes::Bytes> = this.to; let _: u32 = this.limit; let _: bool = this.keys_only; let _: kv_api::kv::Consistency = this.consistency; let _: Option<kv_api::kv::Cursor> = this.cursor; let _: Option<kv_api::kv::Revision> = this.at_revision; }
has_traits!(kv_api::kv::WriteOp: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::kv::WriteReply: serde::Serialize + serde::de::DeserializeOwned);
fn kv_write_request_fields(this: kv_api::kv::WriteRequest) { let _: Vec<kv_api::kv::Check> = this.checks; let _: Vec<kv_api::kv::WriteOp> = this.ops; }
fn once_key_change_describe_variant(key: bytes::Bytes, attributes: bytes::Bytes) { let _ = kv_api::once::KeyChange::Describe { key, attributes }; }
has_traits!(kv_api::overview::GroupOverview: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_group_overview_fields(this: kv_api::overview::GroupOverview) { let _: u8 = this.group; let _: String = this.state; let _: Vec<String> = this.addresses; let _: Option<u64> = this.ranges; let _: Option<u64> = this.live_bytes; let _: Option<u64> = this.capacity_bytes; let _: Option<u64> = this.free_bytes; let _: Option<u64> = this.writes_per_s; }
has_traits!(kv_api::overview::MoveOverview: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_move_overview_fields(this: kv_api::overview::MoveOverview) { let _: u8 = this.source; let _: u8 = this.target; let _: String = this.phase; let _: u64 = this.sent_bytes; }
fn overview_overview_fields(this: kv_api::overview::Overview) { let _: Option<u8> = this.group; let _: Vec<kv_api::overview::GroupOverview> = this.groups; let _: Vec<kv_api::overview::MoveOverview> = this.moves; }
has_traits!(kv_api::stats::BlockCache: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::stats::Compactions: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::stats::Disk: Clone + std::fmt::Debug + Default + PartialEq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::stats::Flushes: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::stats::Level: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::stats::Memory: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::stats::Reads: Clone + std::fmt::Debug + Default + PartialEq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::stats::Segments: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::stats::Stalls: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::stats::Stats: Clone + std::fmt::Debug + Default + PartialEq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::stats::ValueCache: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::stats::Waits: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
has_traits!(kv_api::stats::Written: Clone + std::fmt::Debug + Default + PartialEq + serde::Serialize + serde::de::DeserializeOwned);
use kv_api::cause::Cause as _;
use kv_api::stats::GcTotals as _;
