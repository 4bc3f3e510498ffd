//! Uses of the public items that `kv-api` had in commit 2bea7820, but not yet in 9768bfed.

fn limits_check_atomic_write(this: &kv_api::Limits, write: &kv_api::once::AtomicWrite) { let _: Result<(), kv_api::KvError> = kv_api::Limits::check_atomic_write(this, write); }
has_traits!(kv_api::admin::BackupFile: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn admin_backup_file(this: kv_api::admin::BackupFile) { let _: String = this.name; let _: u64 = this.bytes; let _: u64 = this.identity; }
has_traits!(kv_api::admin::BackupPart: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn admin_backup_part(this: kv_api::admin::BackupPart) { let _: bytes::Bytes = this.bytes; let _: u64 = this.checksum; }
has_traits!(kv_api::admin::ContentsReport: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn admin_contents_report(this: kv_api::admin::ContentsReport) { let _: Vec<u64> = this.nodes; let _: u64 = this.keys; let _: u64 = this.ranges; let _: Vec<u64> = this.differing; let _: bool = this.has_majority; let _: Vec<kv_api::admin::DifferingRange> = this.differences; }
has_traits!(kv_api::admin::DifferingRange: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn admin_differing_range(this: kv_api::admin::DifferingRange) { let _: bytes::Bytes = this.from; let _: Option<bytes::Bytes> = this.to; let _: Vec<u64> = this.nodes; }
has_traits!(kv_api::admin::KeptData: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn admin_kept_data(this: kv_api::admin::KeptData) { let _: String = this.kept_for; let _: u64 = this.count; let _: Option<u64> = this.bytes; }
has_traits!(kv_api::admin::PinnedBackup: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn admin_pinned_backup(this: kv_api::admin::PinnedBackup) { let _: u64 = this.backup; let _: u64 = this.node_id; let _: String = this.cluster_id; let _: Option<u64> = this.applied; let _: u64 = this.revision; let _: u64 = this.log_time; let _: u64 = this.files; let _: u64 = this.bytes; }
const _: u32 = kv_api::admin::READ_BYTES_MAX;
has_traits!(kv_api::admin::RecallReport: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn admin_recall_report(this: kv_api::admin::RecallReport) { let _: u64 = this.node_id; let _: u64 = this.files; let _: u64 = this.bytes; let _: u64 = this.kept_objects; }
fn admin_role_name(this: kv_api::admin::Role) { let _: &'static str = kv_api::admin::Role::name(this); }
has_traits!(kv_api::admin::ScrubReport: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn admin_scrub_report(this: kv_api::admin::ScrubReport) { let _: u64 = this.node_id; let _: u64 = this.days; let _: u64 = this.files; let _: u64 = this.bytes; let _: u64 = this.damaged; let _: Vec<String> = this.damages; }
has_traits!(kv_api::cold::ColdFileStatus: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn cold_cold_file_status(this: kv_api::cold::ColdFileStatus) { let _: u64 = this.file; let _: Option<String> = this.object; let _: String = this.why; }
has_traits!(kv_api::cold::ColdStatus: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn cold_cold_status(this: kv_api::cold::ColdStatus) { let _: u64 = this.node_id; let _: Option<String> = this.url; let _: String = this.home; let _: bool = this.paused; let _: u64 = this.files; let _: u64 = this.bytes; let _: u64 = this.released_objects; let _: u64 = this.cache_bytes; let _: u64 = this.cache_bytes_max; let _: u64 = this.moved_bytes; let _: u64 = this.reads; let _: u64 = this.read_bytes; let _: u64 = this.failed_reads; let _: Vec<String> = this.lost_objects; let _: Option<String> = this.last_error; let _: Vec<kv_api::admin::Problem> = this.problems; let _: Vec<kv_api::cold::ColdFileStatus> = this.segment_files; }
const _: usize = kv_api::encoding::ATTACHMENT_BYTES_MIN;
fn encoding_bounded<'de, D: serde::Deserializer<'de>, T: serde::Deserialize<'de>>(deserializer: D, max: usize, parts: fn(&T) -> usize) { let _: Result<Vec<T>, D::Error> = kv_api::encoding::bounded(deserializer, max, parts); }
fn encoding_deserialize<'de, D: serde::Deserializer<'de>>(deserializer: D) { let _: Result<bytes::Bytes, D::Error> = kv_api::encoding::deserialize(deserializer); }
fn encoding_limited_list<'de, D: serde::Deserializer<'de>, T: serde::Deserialize<'de>>(deserializer: D) { let _: Result<Vec<T>, D::Error> = kv_api::encoding::limited_list(deserializer); }
fn encoding_option_deserialize<'de, D: serde::Deserializer<'de>>(deserializer: D) { let _: Result<Option<bytes::Bytes>, D::Error> = kv_api::encoding::option::deserialize(deserializer); }
fn encoding_option_serialize<S: serde::Serializer>(value: &Option<bytes::Bytes>, serializer: S) { let _: Result<S::Ok, S::Error> = kv_api::encoding::option::serialize(value, serializer); }
fn encoding_serialize<S: serde::Serializer>(value: &bytes::Bytes, serializer: S) { let _: Result<S::Ok, S::Error> = kv_api::encoding::serialize(value, serializer); }
fn error_error_chain(error: &dyn std::error::Error) { let _: String = kv_api::error::error_chain(error); }
const _: u32 = kv_api::limits::RANGE_KEYS_MAX;
has_traits!(kv_api::members::BootstrapId: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq + std::hash::Hash + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Display);
fn members_bootstrap_id(this: kv_api::members::BootstrapId) { let _: [u8; 16] = this.cluster_id; let _: u64 = this.number; }
fn members_bootstrap_id_may_be(this: kv_api::members::BootstrapId, other: kv_api::members::BootstrapId) { let _: bool = kv_api::members::BootstrapId::may_be(this, other); }
has_traits!(kv_api::members::BootstrapPhase: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq + PartialOrd + Ord + std::hash::Hash + serde::Serialize + serde::de::DeserializeOwned);
fn members_bootstrap_phase_begun_variant() { let _ = kv_api::members::BootstrapPhase::Begun; }
fn members_bootstrap_phase_held_variant() { let _ = kv_api::members::BootstrapPhase::Held; }
fn members_bootstrap_phase_open_variant() { let _ = kv_api::members::BootstrapPhase::Open; }
has_traits!(kv_api::members::Directory: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq + std::hash::Hash + serde::Serialize + serde::de::DeserializeOwned);
fn members_directory_unrecorded_variant() { let _ = kv_api::members::Directory::Unrecorded; }
fn members_directory_awaited_variant() { let _ = kv_api::members::Directory::Awaited; }
fn members_directory_is_variant(a0: u64) { let _ = kv_api::members::Directory::Is(a0); }
has_traits!(kv_api::members::Membership: Clone + std::fmt::Debug + Default + PartialEq + Eq);
fn members_membership(this: kv_api::members::Membership) { let _: Vec<std::collections::BTreeSet<u64>> = this.voters; let _: std::collections::BTreeMap<u64, String> = this.addresses; let _: Option<kv_api::members::BootstrapId> = this.founding; let _: kv_api::members::BootstrapPhase = this.progress; let _: std::collections::BTreeMap<u64, kv_api::members::Directory> = this.directories; let _: std::collections::BTreeSet<u64> = this.learners; }
fn members_membership_encode(this: kv_api::members::Membership) { let _ = kv_api::members::Membership::encode(this); }
fn members_membership_decode(bytes: &[u8]) { let _ = kv_api::members::Membership::decode(bytes); }
has_traits!(kv_api::once::AtomicWrite: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned + From<kv_api::kv::WriteRequest>);
fn once_atomic_write(this: kv_api::once::AtomicWrite) { let _: Vec<kv_api::once::Condition> = this.conditions; let _: Vec<kv_api::once::KeyChange> = this.changes; }
fn once_atomic_write_ops_count(this: &kv_api::once::AtomicWrite) { let _: u64 = kv_api::once::AtomicWrite::ops_count(this); }
fn once_atomic_write_payload_bytes(this: &kv_api::once::AtomicWrite) { let _: u64 = kv_api::once::AtomicWrite::payload_bytes(this); }
fn once_atomic_write_needs_session(this: &kv_api::once::AtomicWrite) { let _: bool = kv_api::once::AtomicWrite::needs_session(this); }
fn once_atomic_write_to_plain(this: &kv_api::once::AtomicWrite) { let _: Option<kv_api::kv::WriteRequest> = kv_api::once::AtomicWrite::to_plain(this); }
has_traits!(kv_api::once::Condition: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn once_condition_key(this: &kv_api::once::Condition) { let _: &bytes::Bytes = kv_api::once::Condition::key(this); }
fn once_condition_unchanged(key: bytes::Bytes, revision: Option<kv_api::kv::Revision>) { let _: kv_api::once::Condition = kv_api::once::Condition::unchanged(key, revision); }
fn once_condition_key_variant(a0: kv_api::kv::Check) { let _ = kv_api::once::Condition::Key(a0); }
fn once_condition_range_variant(from: bytes::Bytes, to: Option<bytes::Bytes>, newest: kv_api::kv::Revision, keys: u32) { let _ = kv_api::once::Condition::Range { from, to, newest, keys }; }
has_traits!(kv_api::once::KeyChange: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn once_key_change_key(this: &kv_api::once::KeyChange) { let _: &bytes::Bytes = kv_api::once::KeyChange::key(this); }
fn once_key_change_ttl(this: &kv_api::once::KeyChange) { let _: Option<kv_api::once::PutTtl> = kv_api::once::KeyChange::ttl(this); }
fn once_key_change_has_parts(this: &kv_api::once::KeyChange) { let _: bool = kv_api::once::KeyChange::has_parts(this); }
fn once_key_change_stores_value(this: &kv_api::once::KeyChange) { let _: bool = kv_api::once::KeyChange::stores_value(this); }
fn once_key_change_payload_bytes(this: &kv_api::once::KeyChange) { let _: u64 = kv_api::once::KeyChange::payload_bytes(this); }
fn once_key_change_put_variant(key: bytes::Bytes, value: bytes::Bytes, ttl: kv_api::once::PutTtl) { let _ = kv_api::once::KeyChange::Put { key, value, ttl }; }
fn once_key_change_delete_variant(key: bytes::Bytes) { let _ = kv_api::once::KeyChange::Delete { key }; }
fn once_key_change_add_variant(key: bytes::Bytes, summand: i64) { let _ = kv_api::once::KeyChange::Add { key, summand }; }
fn once_key_change_begin_upload_variant(name: kv_api::uploads::UploadName) { let _ = kv_api::once::KeyChange::BeginUpload { name }; }
fn once_key_change_put_part_variant(ticket: kv_api::uploads::UploadTicket, number: u32, value: bytes::Bytes) { let _ = kv_api::once::KeyChange::PutPart { ticket, number, value }; }
fn once_key_change_join_variant(ticket: kv_api::uploads::UploadTicket, parts: u32, ttl: kv_api::once::PutTtl) { let _ = kv_api::once::KeyChange::Join { ticket, parts, ttl }; }
fn once_key_change_touch_variant(key: bytes::Bytes, ttl: kv_api::once::PutTtl) { let _ = kv_api::once::KeyChange::Touch { key, ttl }; }
has_traits!(kv_api::once::OnceReply: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn once_once_reply_done_variant(revision: kv_api::kv::Revision, sums: Vec<i64>) { let _ = kv_api::once::OnceReply::Done { revision, sums }; }
fn once_once_reply_refused_variant(op: u32, current: Option<kv_api::kv::Revision>) { let _ = kv_api::once::OnceReply::Refused { op, current }; }
fn once_once_reply_dead_variant(a0: kv_api::once::SessionGrant) { let _ = kv_api::once::OnceReply::Dead(a0); }
fn once_once_reply_overtaken_variant() { let _ = kv_api::once::OnceReply::Overtaken; }
fn once_once_reply_off_variant(a0: String) { let _ = kv_api::once::OnceReply::Off(a0); }
has_traits!(kv_api::once::OnceRequest: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn once_once_request(this: kv_api::once::OnceRequest) { let _: kv_api::once::WriteId = this.id; let _: bool = this.is_repeated; let _: kv_api::once::AtomicWrite = this.write; let _: Option<u64> = this.turn; }
has_traits!(kv_api::once::PutTtl: Clone + Copy + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned + From<kv_client::Ttl>);
fn once_put_ttl_ms(this: kv_api::once::PutTtl) { let _: Option<u64> = kv_api::once::PutTtl::ms(this); }
fn once_put_ttl_never_variant() { let _ = kv_api::once::PutTtl::Never; }
fn once_put_ttl_ms_variant(a0: u64) { let _ = kv_api::once::PutTtl::Ms(a0); }
fn once_put_ttl_keep_variant() { let _ = kv_api::once::PutTtl::Keep; }
has_traits!(kv_api::once::SessionGrant: Clone + Copy + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn once_session_grant(this: kv_api::once::SessionGrant) { let _: u32 = this.issued; let _: [u8; 8] = this.random; }
fn once_session_grant_session(this: &kv_api::once::SessionGrant, number: u16) { let _: [u8; 14] = kv_api::once::SessionGrant::session(this, number); }
has_traits!(kv_api::once::WriteId: Clone + Copy + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn once_write_id(this: kv_api::once::WriteId) { let _: [u8; 14] = this.session; let _: u64 = this.number; }
has_traits!(kv_api::overview::DiskOverview: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_disk_overview(this: kv_api::overview::DiskOverview) { let _: u64 = this.bytes; let _: Option<u64> = this.free_bytes; let _: kv_api::overview::PartBytes = this.parts; let _: String = this.summary; let _: Option<String> = this.keep; let _: Option<u64> = this.counted_ms; }
fn overview_disk_overview_new(parts: kv_api::overview::PartBytes, space: Option<(u64, u64)>) { let _: kv_api::overview::DiskOverview = kv_api::overview::DiskOverview::new(parts, space); }
has_traits!(kv_api::overview::JobOverview: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_job_overview(this: kv_api::overview::JobOverview) { let _: String = this.kind; let _: u64 = this.started_ms; let _: u64 = this.done_bytes; let _: u64 = this.total_bytes; }
has_traits!(kv_api::overview::KeyGroup: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_key_group(this: kv_api::overview::KeyGroup) { let _: bytes::Bytes = this.prefix; let _: u64 = this.keys; let _: u64 = this.live_bytes; let _: u64 = this.past_bytes; }
fn overview_key_group_add(this: &mut kv_api::overview::KeyGroup, other: &kv_api::overview::KeyGroup) { kv_api::overview::KeyGroup::add(this, other); }
has_traits!(kv_api::overview::KeyHistory: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_key_history(this: kv_api::overview::KeyHistory) { let _: Vec<kv_api::overview::KeyRevision> = this.revisions; let _: u64 = this.count; let _: u64 = this.value_bytes; let _: Option<String> = this.keep; }
has_traits!(kv_api::overview::KeyRevision: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_key_revision(this: kv_api::overview::KeyRevision) { let _: u64 = this.revision; let _: Option<u64> = this.written_at; let _: Option<u64> = this.value_bytes; let _: bool = this.current; }
has_traits!(kv_api::overview::LoadHistory: Clone + std::fmt::Debug + Default + PartialEq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_load_history(this: kv_api::overview::LoadHistory) { let _: u64 = this.step_ms; let _: Vec<f64> = this.reads_per_s; let _: Vec<f64> = this.writes_per_s; let _: Vec<Option<u64>> = this.read_p50_us; let _: Vec<Option<u64>> = this.read_p99_us; let _: Vec<Option<u64>> = this.write_p50_us; let _: Vec<Option<u64>> = this.write_p99_us; let _: Vec<f64> = this.received_bytes_per_s; let _: Vec<f64> = this.sent_bytes_per_s; let _: Vec<kv_api::overview::LoadMark> = this.marks; }
has_traits!(kv_api::overview::LoadMark: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_load_mark(this: kv_api::overview::LoadMark) { let _: usize = this.sample; let _: String = this.text; }
has_traits!(kv_api::overview::MemberOverview: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_member_overview(this: kv_api::overview::MemberOverview) { let _: u64 = this.id; let _: String = this.addr; let _: String = this.role; let _: bool = this.votes; let _: Option<u64> = this.lag_entries; let _: Option<String> = this.version; let _: Option<u64> = this.started_ms; let _: Option<u64> = this.disk_bytes; let _: Option<u64> = this.free_bytes; let _: Option<String> = this.page; }
has_traits!(kv_api::overview::Overview: Clone + std::fmt::Debug + Default + PartialEq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_overview(this: kv_api::overview::Overview) { let _: u64 = this.at_ms; let _: u64 = this.node_id; let _: String = this.cluster_id; let _: Option<u64> = this.leader_id; let _: Vec<kv_api::admin::Problem> = this.problems; let _: Vec<kv_api::overview::MemberOverview> = this.members; let _: kv_api::overview::LoadHistory = this.load; let _: Option<kv_api::overview::DiskOverview> = this.disk; let _: Vec<kv_api::stats::Level> = this.levels; let _: Vec<kv_api::overview::SegmentOverview> = this.segments; let _: Vec<kv_api::overview::JobOverview> = this.jobs; }
const _: &str = kv_api::overview::PAGE;
const _: fn(kv_api::overview::PartBytes) -> std::collections::BTreeMap<String, u64> = |same| same;
has_traits!(kv_api::overview::PrefixUsage: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_prefix_usage(this: kv_api::overview::PrefixUsage) { let _: Vec<kv_api::overview::KeyGroup> = this.groups; let _: u64 = this.other_groups; let _: kv_api::overview::KeyGroup = this.total; let _: Vec<(bytes::Bytes, u64)> = this.largest; }
const _: u32 = kv_api::overview::ROWS_MAX;
const _: usize = kv_api::overview::SEGMENTS_MAX;
has_traits!(kv_api::overview::SegmentOverview: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn overview_segment_overview(this: kv_api::overview::SegmentOverview) { let _: u64 = this.segment; let _: u64 = this.file; let _: kv_api::overview::PartBytes = this.parts; let _: Option<String> = this.state; let _: Option<usize> = this.files; }
fn overview_segment_overview_merged(files: &[kv_api::overview::SegmentOverview]) { let _: Vec<kv_api::overview::SegmentOverview> = kv_api::overview::SegmentOverview::merged(files); }
fn overview_page_with(json: &str) { let _: String = kv_api::overview::page_with(json); }
fn overview_part_title(part: &str) { let _: &str = kv_api::overview::part_title(part); }
fn overview_short_size(bytes: u64) { let _: String = kv_api::overview::short_size(bytes); }
fn transport_client_transport_end<Req, Resp>(this: &kv_api::transport::ClientTransport<Req, Resp>) { let _: kv_api::transport::ConnectionEnd = kv_api::transport::ClientTransport::end(this); }
has_traits!(kv_api::transport::ConnectionEnd: Clone + std::fmt::Debug + Default);
fn transport_connection_end_is_announced(this: &kv_api::transport::ConnectionEnd) { let _: bool = kv_api::transport::ConnectionEnd::is_announced(this); }
fn transport_connection_end_rest_had_no_effect(this: &kv_api::transport::ConnectionEnd) { let _: bool = kv_api::transport::ConnectionEnd::rest_had_no_effect(this); }
has_traits!(kv_api::transport::ConnectionRefusal: Clone + Copy + std::fmt::Debug + PartialEq + Eq + std::fmt::Display);
fn transport_connection_refusal_version_variant() { let _ = kv_api::transport::ConnectionRefusal::Version; }
fn transport_connection_refusal_unknown_service_variant() { let _ = kv_api::transport::ConnectionRefusal::UnknownService; }
fn transport_connection_refusal_busy_variant() { let _ = kv_api::transport::ConnectionRefusal::Busy; }
fn transport_connection_refusal_stopping_variant() { let _ = kv_api::transport::ConnectionRefusal::Stopping; }
fn transport_connection_slot_begin_inactivity(this: &kv_api::transport::ConnectionSlot) { let _: kv_api::transport::slots::Inactivity = kv_api::transport::ConnectionSlot::begin_inactivity(this); }
has_traits!(kv_api::transport::ConnectionWatch: Clone + std::fmt::Debug + Default);
fn transport_connection_watch_has_ended(this: &kv_api::transport::ConnectionWatch) { let _: bool = kv_api::transport::ConnectionWatch::has_ended(this); }
fn transport_reply_memory_connection(this: &kv_api::transport::ReplyMemory) { let _: kv_api::transport::ConnectionWatch = kv_api::transport::ReplyMemory::connection(this); }
fn transport_reply_memory_release(this: &kv_api::transport::ReplyMemory) { let _: u64 = kv_api::transport::ReplyMemory::release(this); }
fn transport_serve_options(this: kv_api::transport::ServeOptions) { let _: bool = this.announces_end; }
const _: kv_api::transport::Service = kv_api::transport::Service::HTTP;
has_traits!(kv_api::transport::TransferProgress: Clone + std::fmt::Debug + Default);
fn transport_transfer_progress_watch(this: &kv_api::transport::TransferProgress, io: kv_api::transport::BoxIo) { let _: kv_api::transport::BoxIo = kv_api::transport::TransferProgress::watch(this, io); }
fn transport_transfer_progress_silence(this: &kv_api::transport::TransferProgress) { let _: std::time::Duration = kv_api::transport::TransferProgress::silence(this); }
async fn transport_transfer_progress_wait<T>(this: &kv_api::transport::TransferProgress, silence_max: std::time::Duration, work: impl std::future::Future<Output = T>) { let _: Option<T> = kv_api::transport::TransferProgress::wait(this, silence_max, work).await; }
fn transport_welcome(this: kv_api::transport::Welcome) { let _: u64 = this.founding_number; let _: Option<kv_api::once::SessionGrant> = this.sessions; }
fn transport_welcome_cluster(this: &kv_api::transport::Welcome) { let _: kv_api::members::BootstrapId = kv_api::transport::Welcome::cluster(this); }
fn transport_budget_account_watch(this: &kv_api::transport::budget::Account) { let _: kv_api::transport::ConnectionWatch = kv_api::transport::budget::Account::watch(this); }
const _: std::time::Duration = kv_api::transport::budget::CLIENT_STILL_MAX;
fn transport_budget_pace_patient(account: kv_api::transport::budget::Account) { let _: kv_api::transport::budget::Pace = kv_api::transport::budget::Pace::patient(account); }
async fn transport_budget_pace_fail_if_slow<T>(this: &mut kv_api::transport::budget::Pace, work: impl std::future::Future<Output = std::io::Result<T>>) { let _: std::io::Result<T> = kv_api::transport::budget::Pace::fail_if_slow(this, work).await; }
fn transport_budget_pace_poll_too_slow(this: &mut kv_api::transport::budget::Pace, cx: &mut std::task::Context<'_>) { let _: std::task::Poll<std::io::Error> = kv_api::transport::budget::Pace::poll_too_slow(this, cx); }
fn transport_budget_pace_note_bytes(this: &mut kv_api::transport::budget::Pace, bytes: usize) { kv_api::transport::budget::Pace::note_bytes(this, bytes); }
fn transport_budget_pace_pause(this: &mut kv_api::transport::budget::Pace) { kv_api::transport::budget::Pace::pause(this); }
const _: std::time::Duration = kv_api::transport::budget::STALL_TIME_MAX;
const _: u64 = kv_api::transport::budget::STEP_BYTES;
const _: std::time::Duration = kv_api::transport::budget::STEP_TIME_MAX;
has_traits!(kv_api::transport::message::Notice: Clone + Copy + std::fmt::Debug + PartialEq + Eq);
fn transport_message_notice_ends_soon_variant() { let _ = kv_api::transport::message::Notice::EndsSoon; }
fn transport_message_notice_rest_had_no_effect_variant() { let _ = kv_api::transport::message::Notice::RestHadNoEffect; }
fn transport_message_to_client_notice(this: &kv_api::transport::message::ToClient) { let _: Option<kv_api::transport::message::Notice> = kv_api::transport::message::ToClient::notice(this); }
fn transport_message_notice(notice: kv_api::transport::message::Notice) { let _: kv_api::transport::frame::OutFrame = kv_api::transport::message::notice(notice); }
const _: &[u8] = kv_api::transport::preamble::NEEDS_HTTPS;
fn transport_release_request_memory() { kv_api::transport::release_request_memory(); }
has_traits!(kv_api::transport::slots::Inactivity: std::fmt::Debug);
fn transport_tls_node_name(node_id: u64) { let _: String = kv_api::transport::tls::node_name(node_id); }
const _: usize = kv_api::uploads::LISTED_MAX;
const _: u32 = kv_api::uploads::PARTS_MAX;
has_traits!(kv_api::uploads::PartSummary: Clone + Copy + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn uploads_part_summary(this: kv_api::uploads::PartSummary) { let _: u32 = this.number; let _: u32 = this.bytes; let _: u128 = this.hash; }
const _: usize = kv_api::uploads::UPLOADS_MAX;
has_traits!(kv_api::uploads::UnfinishedUpload: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn uploads_unfinished_upload(this: kv_api::uploads::UnfinishedUpload) { let _: kv_api::uploads::UploadName = this.name; let _: String = this.user; let _: u32 = this.parts; let _: u64 = this.bytes; let _: kv_api::kv::Revision = this.revision; let _: u64 = this.idle_seconds; }
has_traits!(kv_api::uploads::UploadName: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn uploads_upload_name(this: kv_api::uploads::UploadName) { let _: bytes::Bytes = this.key; let _: u64 = this.number; }
fn uploads_upload_name_id(this: &kv_api::uploads::UploadName) { let _: [u8; 24] = kv_api::uploads::UploadName::id(this); }
has_traits!(kv_api::uploads::UploadTicket: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn uploads_upload_ticket(this: kv_api::uploads::UploadTicket) { let _: kv_api::uploads::UploadName = this.name; let _: kv_api::kv::Revision = this.token; }
has_traits!(kv_api::uploads::UploadsReply: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn uploads_uploads_reply_listed_variant(a0: Vec<kv_api::uploads::UnfinishedUpload>) { let _ = kv_api::uploads::UploadsReply::Listed(a0); }
fn uploads_uploads_reply_off_variant(a0: String) { let _ = kv_api::uploads::UploadsReply::Off(a0); }
has_traits!(kv_api::uploads::UploadsRequest: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn uploads_uploads_request(this: kv_api::uploads::UploadsRequest) { let _: bytes::Bytes = this.from; let _: Option<bytes::Bytes> = this.to; let _: Option<kv_api::uploads::UploadName> = this.after; }
has_traits!(kv_api::watch::Change: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn watch_change(this: kv_api::watch::Change) { let _: bytes::Bytes = this.key; let _: kv_api::kv::Revision = this.revision; let _: Option<kv_api::watch::ChangedValue> = this.put; }
has_traits!(kv_api::watch::ChangedValue: Clone + std::fmt::Debug + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn watch_changed_value(this: kv_api::watch::ChangedValue) { let _: u64 = this.value_bytes; let _: Option<u64> = this.expires_at; let _: Option<u32> = this.log_expiry; let _: Option<bytes::Bytes> = this.value; }
has_traits!(kv_api::watch::KeysPage: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn watch_keys_page(this: kv_api::watch::KeysPage) { let _: Vec<kv_api::watch::Change> = this.puts; let _: Option<bytes::Bytes> = this.next; let _: kv_api::kv::Revision = this.revision; }
const _: u32 = kv_api::watch::WAIT_MS_MAX;
const _: u32 = kv_api::watch::WATCHED_VALUE_BYTES_MAX;
has_traits!(kv_api::watch::WatchPage: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn watch_watch_page(this: kv_api::watch::WatchPage) { let _: Vec<kv_api::watch::Change> = this.changes; let _: kv_api::kv::Revision = this.through; let _: kv_api::kv::Revision = this.newest; let _: u32 = this.log_time; let _: u32 = this.log_clock; }
has_traits!(kv_api::watch::WatchPosition: Clone + Copy + std::fmt::Debug + PartialEq + Eq + std::hash::Hash + From<kv_api::kv::Revision> + std::fmt::Display + std::str::FromStr);
fn watch_watch_position(this: kv_api::watch::WatchPosition) { let _: kv_api::kv::Revision = this.revision; let _: Option<kv_api::members::BootstrapId> = this.cluster; }
has_traits!(kv_api::watch::WatchRequest: Clone + std::fmt::Debug + Default + PartialEq + Eq + serde::Serialize + serde::de::DeserializeOwned);
fn watch_watch_request(this: kv_api::watch::WatchRequest) { let _: bytes::Bytes = this.from; let _: Option<bytes::Bytes> = this.to; let _: Option<kv_api::kv::Revision> = this.after; let _: u32 = this.wait_ms; let _: Option<u32> = this.value_bytes_max; let _: kv_api::kv::Consistency = this.consistency; }
use kv_api::transport::budget::ConnectionWatch as _;
use kv_api::transport::client::ConnectionEnd as _;
use kv_api::transport::io::TransferProgress as _;
use kv_api::transport::preamble::ConnectionRefusal as _;
use kv_api::transport::reply::ReplyMemory as _;
use kv_api::transport::reply::StreamedValue as _;
use kv_api::transport::server::release_request_memory as _;
use kv_api::transport::tls::stream::TlsAcceptor as _;
use kv_api::transport::tls::stream::TlsDialer as _;
