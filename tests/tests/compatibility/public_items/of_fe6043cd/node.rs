//! Public paths of the crate `kvnode` in commit fe6043cd, also the hidden ones: modules, types, functions, constants, methods,
//! fields and variants. Signatures are not recorded.

use kvnode::config as _;
fn config_address_local() { let _ = kvnode::config::Address::local; }
fn config_address_host() { let _ = kvnode::config::Address::host; }
fn config_address_port() { let _ = kvnode::config::Address::port; }
fn config_address_is_loopback() { let _ = kvnode::config::Address::is_loopback; }
fn config_address_is_wildcard() { let _ = kvnode::config::Address::is_wildcard; }
use kvnode::config::AddressError::{Form as _, Port as _, Host as _};
fn config_addresses_fields(this: &kvnode::config::Addresses) { let _ = this.0; }
fn config_cluster_members() { let _ = kvnode::config::Cluster::members; }
fn config_cluster_member() { let _ = kvnode::config::Cluster::member; }
use kvnode::config::ClusterError::{Form as _, Id as _, Address as _, Unreachable as _, SameId as _, SameAddress as _};
fn config_configured_member_fields(this: &kvnode::config::ConfiguredMember) { let _ = this.id; let _ = this.address; }
fn config_web_hosts_fields(this: &kvnode::config::WebHosts) { let _ = this.0; }
fn config_web_origins_fields(this: &kvnode::config::WebOrigins) { let _ = this.0; }
use kvnode::config::parse_size as _;
use kvnode::config::show_size as _;
fn config_args_fields(this: &kvnode::config::Args) { let _ = this.task; let _ = this.config; let _ = this.moved; }
fn config_args_parse() { let _ = |args: Vec<String>| kvnode::config::Args::parse(args); }
fn config_config_file_read() { let _ = kvnode::config::ConfigFile::read; }
use kvnode::config::Task::{Run as _, Check as _, Print as _, Manual as _};
use kvnode::config::manual as _;
use kvnode::config::AccessKey as _;
use kvnode::config::BucketNames as _;
use kvnode::config::Password as _;
fn config_cold_settings_fields(this: &kvnode::config::ColdSettings) { let _ = this.url; let _ = this.disk_percent; let _ = this.age_ms; let _ = this.value_bytes_min; let _ = this.cache_bytes; let _ = this.bytes_per_second_max; }
fn config_engine_settings_fields(this: &kvnode::config::EngineSettings) { let _ = this.separate_values_from_bytes; let _ = this.memtable_flush_bytes; let _ = this.memtable_flush_entries; let _ = this.log_flush_bytes; let _ = this.segment_bytes_min; let _ = this.segment_bytes_max; let _ = this.recycled_bytes_max; let _ = this.full_disk_reserve_bytes; let _ = this.group_bytes_max; let _ = this.tail_cache_bytes; let _ = this.block_cache_bytes; let _ = this.value_cache_bytes; let _ = this.change_list_bytes; let _ = this.open_tables_max; let _ = this.open_segments_max; let _ = this.compactions_max; let _ = this.base_bytes; let _ = this.level_multiplier; let _ = this.accept_level_options; let _ = this.keep_versions; let _ = this.keep_age_ms; let _ = this.scrub_days; let _ = this.compression; let _ = this.gc; let _ = this.gc_garbage_percent_min; let _ = this.gc_age_ms; let _ = this.gc_bytes_per_second_max; }
fn config_limit_settings_fields(this: &kvnode::config::LimitSettings) { let _ = this.key_bytes_max; let _ = this.value_bytes_max; let _ = this.batch_bytes_max; let _ = this.batch_ops_max; let _ = this.page_bytes_max; let _ = this.upload_ttl_ms; let _ = this.upload_bytes_max; let _ = this.multipart_uploads_max; let _ = this.connections_max; let _ = this.in_flight_bytes_max; }
fn config_limit_settings_wire() { let _ = kvnode::config::LimitSettings::wire; }
fn config_limit_settings_request_bytes_max() { let _ = kvnode::config::LimitSettings::request_bytes_max; }
fn config_raft_settings_fields(this: &kvnode::config::RaftSettings) { let _ = this.heartbeat_ms; let _ = this.election_timeout_ms_min; let _ = this.election_timeout_ms_max; let _ = this.lease_reads; let _ = this.retained_log_bytes; let _ = this.snapshot_bytes_per_second_max; }
fn config_s3_settings_fields(this: &kvnode::config::S3Settings) { let _ = this.enabled; let _ = this.access_key; let _ = this.secret_key; let _ = this.secret_key_file; let _ = this.buckets; let _ = this.domains; let _ = this.public_buckets; let _ = this.disks_are_encrypted; let _ = this.lifecycle_day_ms; }
fn config_settings_fields(this: &kvnode::config::Settings) { let _ = this.data_dir; let _ = this.listen; let _ = this.advertise; let _ = this.http; let _ = this.node_id; let _ = this.initial_cluster; let _ = this.join; let _ = this.learner; let _ = this.insecure_plaintext; let _ = this.insecure_peers; let _ = this.require_tokens; let _ = this.public_status_page; let _ = this.log_level; let _ = this.tls; let _ = this.limits; let _ = this.web; let _ = this.s3; let _ = this.engine; let _ = this.raft; let _ = this.cold; }
fn config_settings_validate() { let _ = kvnode::config::Settings::validate; }
fn config_spec_fields(this: &kvnode::config::Spec) { let _ = this.key; let _ = this.kind; let _ = this.flag; }
fn config_spec_effect() { let _ = kvnode::config::Spec::effect; }
fn config_spec_variable() { let _ = kvnode::config::Spec::variable; }
fn config_spec_section_and_name() { let _ = kvnode::config::Spec::section_and_name; }
fn config_spec_show() { let _ = kvnode::config::Spec::show; }
fn config_tls_settings_fields(this: &kvnode::config::TlsSettings) { let _ = this.cert; let _ = this.key; let _ = this.ca; let _ = this.public_cert; let _ = this.public_key; }
fn config_tls_settings_is_on() { let _ = kvnode::config::TlsSettings::is_on; }
fn config_web_settings_fields(this: &kvnode::config::WebSettings) { let _ = this.enabled; let _ = this.browser; let _ = this.hosts; let _ = this.origins; }
use kvnode::config::all as _;
use kvnode::config::ConfigError::{Unreadable as _, Syntax as _, Unknown as _, Value as _, Invalid as _};
use kvnode::config::Origin::{Default as _, File as _, Environment as _, Flag as _};
fn config_origin_label() { let _ = kvnode::config::Origin::label; }
fn config_origins_of() { let _ = kvnode::config::Origins::of; }
fn config_invalid_fields(this: &kvnode::config::Invalid) { let _ = this.key; let _ = this.why; }
use kvnode::config::LogLevel::{Off as _, Error as _, Warn as _, Info as _, Debug as _, Trace as _};
fn config_log_level_name() { let _ = kvnode::config::LogLevel::name; }
use kvnode::config::SettingKind::{Directory as _, File as _, Address as _, Addresses as _, Members as _, Hosts as _, Origins as _, Storage as _, Switch as _, Level as _, Count as _, Bytes as _, Millis as _, Name as _, Names as _, Secret as _};
fn config_loaded_fields(this: &kvnode::config::Loaded) { let _ = this.settings; let _ = this.origins; let _ = this.warning; }
fn config_loaded_validate() { let _ = kvnode::config::Loaded::validate; }
fn config_loaded_to_toml() { let _ = kvnode::config::Loaded::to_toml; }
use kvnode::config::load as _;
use kvnode::config::reference as _;

use kvnode::datadir as _;
fn datadir_data_dir_open() { let _ = kvnode::datadir::DataDir::open; }
fn datadir_data_dir_still_exists() { let _ = kvnode::datadir::DataDir::still_exists; }
fn datadir_data_dir_path() { let _ = kvnode::datadir::DataDir::path; }
fn datadir_data_dir_is_new() { let _ = kvnode::datadir::DataDir::is_new; }
use kvnode::datadir::DataDirError::{InUse as _, TooOpen as _, NotADirectory as _, Foreign as _, Inside as _, Damaged as _, Io as _};
fn datadir_holder_fields(this: &kvnode::datadir::Holder) { let _ = this.pid; let _ = this.listen; let _ = this.since_unix_ms; }
use kvnode::datadir::open as _;
use kvnode::datadir::number as _;
use kvnode::datadir::accept_move as _;
use kvnode::datadir::is_moved as _;
use kvnode::datadir::confirm_number as _;

use kvnode::disk as _;
use kvnode::disk::Keeps::{LogForMembers as _, SentSnapshots as _, Backups as _, Scans as _, PastRevisions as _};
use kvnode::disk::DISK_LOW as _;
use kvnode::disk::DISK_FULL as _;
fn disk_disk_guard_new() { let _ = kvnode::disk::DiskGuard::new; }
fn disk_disk_guard_measure() { let _ = kvnode::disk::DiskGuard::measure; }
fn disk_disk_guard_gives_up() { let _ = kvnode::disk::DiskGuard::gives_up; }
fn disk_disk_guard_ends() { let _ = kvnode::disk::DiskGuard::ends; }
fn disk_disk_guard_bytes() { let _ = kvnode::disk::DiskGuard::bytes; }
fn disk_disk_guard_free_files() { let _ = kvnode::disk::DiskGuard::free_files; }
fn disk_disk_guard_check_put() { let _ = kvnode::disk::DiskGuard::check_put; }
fn disk_disk_guard_pace_put() { let _ = kvnode::disk::DiskGuard::pace_put; }
fn disk_disk_guard_wait_for_put() { let _ = |this, store| kvnode::disk::DiskGuard::wait_for_put(this, store, || Ok(())); }
fn disk_disk_guard_check_space_for_snapshot() { let _ = kvnode::disk::DiskGuard::check_space_for_snapshot; }
fn disk_disk_guard_admit_write() { let _ = kvnode::disk::DiskGuard::admit_write; }
fn disk_disk_guard_admit_blank() { let _ = kvnode::disk::DiskGuard::admit_blank; }
fn disk_disk_guard_problems() { let _ = kvnode::disk::DiskGuard::problems; }

use kvnode::http as _;
fn http_health_source_ready<T: kvnode::http::HealthSource>() { let _ = T::ready; }
fn http_health_source_metrics<T: kvnode::http::HealthSource>() { let _ = T::metrics; }
fn http_health_source_status<T: kvnode::http::HealthSource>() { let _ = T::status; }
fn http_health_source_knows_host<T: kvnode::http::HealthSource>() { let _ = T::knows_host; }
fn http_health_source_advice_for_keys<T: kvnode::http::HealthSource>() { let _ = T::advice_for_keys; }
use kvnode::http::slots as _;
use kvnode::http::serve as _;
use kvnode::http::router as _;

use kvnode::log as _;
fn log_log_start() { let _ = kvnode::log::Log::start(std::io::sink()); }
fn log_log_enqueue() { let _ = kvnode::log::Log::enqueue; }
use kvnode::log::start as _;
use kvnode::log::flush as _;

use kvnode::metrics as _;
use kvnode::metrics::requests as _;
fn metrics_requests_requests_of() { let _ = kvnode::metrics::requests::Requests::of; }
fn metrics_requests_service_requests_fields(this: &kvnode::metrics::requests::ServiceRequests) { let _ = this.refused; }
fn metrics_requests_service_requests_count_bytes() { let _ = kvnode::metrics::requests::ServiceRequests::count_bytes; }
fn metrics_requests_call_begin() { let _ = |service, context, request: &kv_api::kv::KvRequest| kvnode::metrics::requests::Call::begin(service, context, request); }
fn metrics_requests_call_answer() { let _ = |this| kvnode::metrics::requests::Call::answer::<kv_api::kv::KvResponse>(this, std::future::pending()); }
fn metrics_requests_reply_outcome<T: kvnode::metrics::requests::Reply>() { let _ = T::outcome; }
fn metrics_requests_reply_success<T: kvnode::metrics::requests::Reply>() { let _ = T::success; }
use kvnode::metrics::PROBLEM_KINDS as _;
fn metrics_metrics_requests() { let _ = kvnode::metrics::Metrics::requests; }
fn metrics_metrics_new() { let _ = kvnode::metrics::Metrics::new; }
fn metrics_metrics_gauge() { let _ = kvnode::metrics::Metrics::gauge; }
fn metrics_metrics_counter() { let _ = kvnode::metrics::Metrics::counter; }
fn metrics_metrics_process() { let _ = kvnode::metrics::Metrics::process; }
fn metrics_metrics_connections() { let _ = kvnode::metrics::Metrics::connections; }
fn metrics_metrics_raft() { let _ = kvnode::metrics::Metrics::raft; }
fn metrics_metrics_scrubs() { let _ = kvnode::metrics::Metrics::scrubs; }
fn metrics_metrics_log() { let _ = kvnode::metrics::Metrics::log; }
fn metrics_metrics_disk() { let _ = kvnode::metrics::Metrics::disk; }
fn metrics_metrics_store() { let _ = kvnode::metrics::Metrics::store; }

use kvnode::process as _;
use kvnode::process::Code::{Stopped as _, Refused as _, Config as _, Damaged as _};
use kvnode::process::exit_on_fatal_error as _;
fn process_exit_error_fields(this: &kvnode::process::ExitError) { let _ = this.code; let _ = this.message; }
fn process_exit_error_refused() { let _ = kvnode::process::ExitError::refused(""); }
fn process_exit_error_config() { let _ = kvnode::process::ExitError::config(""); }
fn process_exit_error_damaged() { let _ = kvnode::process::ExitError::damaged(""); }
fn process_shutdown_new() { let _ = kvnode::process::Shutdown::new; }
fn process_shutdown_trigger() { let _ = kvnode::process::Shutdown::trigger; }
fn process_shutdown_is_triggered() { let _ = kvnode::process::Shutdown::is_triggered; }
fn process_shutdown_wait() { let _ = kvnode::process::Shutdown::wait; }
fn process_shutdown_on_signals() { let _ = kvnode::process::Shutdown::on_signals; }
use kvnode::process::OPEN_FILES_MIN as _;
use kvnode::process::raise_open_files as _;
use kvnode::process::fit_open_files as _;
use kvnode::process::http_connections_max as _;
fn process_usage_fields(this: &kvnode::process::Usage) { let _ = this.processor_time; let _ = this.resident_bytes; let _ = this.open_files; let _ = this.open_files_max; }
use kvnode::process::usage as _;
use kvnode::process::ignores_hangup as _;

use kvnode::raft as _;
use kvnode::raft::features as _;
fn raft_features_feature_fields(this: &kvnode::raft::features::Feature) { let _ = this.name; let _ = this.title; }
use kvnode::raft::features::FEATURES as _;
use kvnode::raft::features::ON_DEMAND as _;
use kvnode::raft::features::LOG_CHECKSUM as _;
use kvnode::raft::features::SESSIONS as _;
use kvnode::raft::features::PARTS as _;
use kvnode::raft::features::ATTRIBUTES as _;
use kvnode::raft::features::NUMBERED_PARTS as _;
use kvnode::raft::features::RANGES as _;
use kvnode::raft::features::TRANSFER as _;
use kvnode::raft::features::BUCKETS as _;
use kvnode::raft::features::LOST_KEYS as _;
use kvnode::raft::features::VERSIONS as _;
use kvnode::raft::features::PROVISIONING as _;
use kvnode::raft::features::PREFIX as _;
use kvnode::raft::health as _;
use kvnode::raft::peer as _;
use kvnode::raft::peer::server as _;
fn raft_peer_server_peer_service_new() { let _ = kvnode::raft::peer::server::PeerService::new; }
fn raft_peer_peer_append<T: kvnode::raft::peer::Peer>() { let _ = T::append; }
fn raft_peer_peer_vote<T: kvnode::raft::peer::Peer>() { let _ = T::vote; }
fn raft_peer_peer_pre_vote<T: kvnode::raft::peer::Peer>() { let _ = T::pre_vote; }
fn raft_peer_peer_begin_snapshot<T: kvnode::raft::peer::Peer>() { let _ = T::begin_snapshot; }
fn raft_peer_peer_snapshot_page<T: kvnode::raft::peer::Peer>() { let _ = T::snapshot_page; }
fn raft_peer_peer_end_snapshot<T: kvnode::raft::peer::Peer>() { let _ = T::end_snapshot; }
fn raft_peer_peer_transfer<T: kvnode::raft::peer::Peer>() { let _ = T::transfer; }
fn raft_peer_peer_read_index<T: kvnode::raft::peer::Peer>() { let _ = T::read_index; }
fn raft_peer_peer_status<T: kvnode::raft::peer::Peer>() { let _ = T::status; }
fn raft_peer_peer_space_for_snapshot<T: kvnode::raft::peer::Peer>() { let _ = T::space_for_snapshot; }
fn raft_peer_peer_snapshot_pages<T: kvnode::raft::peer::Peer>() { let _ = T::snapshot_pages; }
fn raft_peer_peer_moved<T: kvnode::raft::peer::Peer>() { let _ = T::moved; }
fn raft_peer_peer_facts<T: kvnode::raft::peer::Peer>() { let _ = T::facts; }
fn raft_peer_peer_snapshot_checksum<T: kvnode::raft::peer::Peer>() { let _ = T::snapshot_checksum; }
fn raft_peer_peer_value<T: kvnode::raft::peer::Peer>() { let _ = T::value; }
fn raft_peer_peer_versions<T: kvnode::raft::peer::Peer>() { let _ = T::versions; }
fn raft_peer_peer_outcome<T: kvnode::raft::peer::Peer>() { let _ = T::outcome; }
fn raft_peer_peer_snapshot_sessions<T: kvnode::raft::peer::Peer>() { let _ = T::snapshot_sessions; }
fn raft_peer_peer_entry<T: kvnode::raft::peer::Peer>() { let _ = T::entry; }
fn raft_peer_peer_compare<T: kvnode::raft::peer::Peer>() { let _ = T::compare; }
fn raft_peer_peer_range_end<T: kvnode::raft::peer::Peer>() { let _ = T::range_end; }
fn raft_peer_peer_versions_with_metadata<T: kvnode::raft::peer::Peer>() { let _ = T::versions_with_metadata; }
fn raft_peer_peer_begin_transfer<T: kvnode::raft::peer::Peer>() { let _ = T::begin_transfer; }
fn raft_peer_peer_transfer_step<T: kvnode::raft::peer::Peer>() { let _ = T::transfer_step; }
fn raft_peer_peer_end_transfer<T: kvnode::raft::peer::Peer>() { let _ = T::end_transfer; }
fn raft_peer_peer_distrust<T: kvnode::raft::peer::Peer>() { let _ = T::distrust; }
fn raft_peer_peer_serve<T: kvnode::raft::peer::Peer>() { let _ = T::serve; }
use kvnode::raft::peer::PeerRequest::{Append as _, Vote as _, PreVote as _, BeginSnapshot as _, SnapshotPage as _, EndSnapshot as _, Transfer as _, ReadIndex as _, Status as _, SpaceForSnapshot as _, SnapshotPages as _, Moved as _, Facts as _, SnapshotChecksum as _, Value as _, Versions as _, Outcome as _, SnapshotSessions as _, Entry as _, Compare as _, RangeEnd as _, VersionsWithMetadata as _, BeginTransfer as _, TransferStep as _, EndTransfer as _, Distrust as _};
use kvnode::raft::peer::PeerResponse::{Append as _, Vote as _, PreVote as _, BeginSnapshot as _, SnapshotPage as _, EndSnapshot as _, Transfer as _, ReadIndex as _, Status as _, SpaceForSnapshot as _, SnapshotPages as _, Moved as _, Facts as _, SnapshotChecksum as _, Value as _, Versions as _, Outcome as _, SnapshotSessions as _, Entry as _, Compare as _, RangeEnd as _, VersionsWithMetadata as _, BeginTransfer as _, TransferStep as _, EndTransfer as _, Distrust as _};
fn raft_peer_status_report_fields(this: &kvnode::raft::peer::StatusReport) { let _ = this.status; let _ = this.address; let _ = this.durable_next; let _ = this.receives_snapshot; let _ = this.problems; }
fn raft_peer_status_report_problems_max() { let _ = kvnode::raft::peer::StatusReport::PROBLEMS_MAX; }
use kvnode::raft::peer::TransferStep::{Survey as _, EndSurvey as _, Values as _, Save as _, BeginAdoption as _, Versions as _};
fn raft_peer_wire_vote_fields(this: &kvnode::raft::peer::WireVote) { let _ = this.term; let _ = this.node; let _ = this.committed; }
use kvnode::raft::peer::CONTROL as _;
use kvnode::raft::peer::ENTRIES as _;
use kvnode::raft::peer::SNAPSHOTS as _;
use kvnode::raft::peer::serve_options as _;
use kvnode::raft::runtime as _;
use kvnode::raft::runtime::VitalRuntime as _;
use kvnode::raft::Healing::{Done as _, Delayed as _, Alone as _};
fn raft_member_metrics_fields(this: &kvnode::raft::MemberMetrics) { let _ = this.id; let _ = this.is_reachable; let _ = this.is_stuck; let _ = this.silence; }
fn raft_observed_fields(this: &kvnode::raft::Observed) { let _ = this.own; let _ = this.bootstrap; let _ = this.at; let _ = this.voters; let _ = this.directories; }
fn raft_observed_quorum() { let _ = |this| kvnode::raft::Observed::quorum(this, |_| true); }
fn raft_raft_node_start() { let _ = kvnode::raft::RaftNode::start; }
fn raft_raft_node_shutdown() { let _ = kvnode::raft::RaftNode::shutdown; }
fn raft_raft_node_write() { let _ = kvnode::raft::RaftNode::write; }
fn raft_raft_node_id() { let _ = kvnode::raft::RaftNode::id; }
fn raft_raft_node_cluster_id() { let _ = kvnode::raft::RaftNode::cluster_id; }
fn raft_raft_node_is_leader() { let _ = kvnode::raft::RaftNode::is_leader; }
fn raft_raft_node_own_status() { let _ = kvnode::raft::RaftNode::own_status; }
fn raft_raft_node_read_barrier() { let _ = kvnode::raft::RaftNode::read_barrier; }
fn raft_raft_node_ready() { let _ = kvnode::raft::RaftNode::ready; }
fn raft_raft_node_leader() { let _ = kvnode::raft::RaftNode::leader; }
fn raft_raft_node_members() { let _ = kvnode::raft::RaftNode::members; }
fn raft_raft_node_cluster() { let _ = kvnode::raft::RaftNode::cluster; }
fn raft_raft_node_settled_cluster() { let _ = kvnode::raft::RaftNode::settled_cluster; }
fn raft_raft_node_wait_recovered() { let _ = kvnode::raft::RaftNode::wait_recovered; }
fn raft_raft_node_system_changes() { let _ = kvnode::raft::RaftNode::system_changes; }
fn raft_raft_node_elections() { let _ = kvnode::raft::RaftNode::elections; }
fn raft_raft_node_log_time() { let _ = kvnode::raft::RaftNode::log_time; }
fn raft_raft_node_trust_clock() { let _ = kvnode::raft::RaftNode::trust_clock; }
fn raft_raft_node_expires_at() { let _ = kvnode::raft::RaftNode::expires_at; }
fn raft_raft_node_log_clock() { let _ = kvnode::raft::RaftNode::log_clock; }
fn raft_raft_node_offer_sessions() { let _ = kvnode::raft::RaftNode::offer_sessions; }
fn raft_raft_node_grant_sessions() { let _ = kvnode::raft::RaftNode::grant_sessions; }
fn raft_raft_node_problems() { let _ = kvnode::raft::RaftNode::problems; }
fn raft_raft_node_set_problems() { let _ = kvnode::raft::RaftNode::set_problems; }
fn raft_raft_node_all_status() { let _ = kvnode::raft::RaftNode::all_status; }
fn raft_raft_node_cluster_health() { let _ = kvnode::raft::RaftNode::cluster_health; }
fn raft_raft_node_check_space_of_voters() { let _ = kvnode::raft::RaftNode::check_space_of_voters; }
fn raft_raft_node_peers() { let _ = kvnode::raft::RaftNode::peers; }
fn raft_raft_node_change_members() { let _ = kvnode::raft::RaftNode::change_members; }
fn raft_raft_node_joined() { let _ = kvnode::raft::RaftNode::joined; }
fn raft_raft_node_is_settled() { let _ = kvnode::raft::RaftNode::is_settled; }
fn raft_raft_node_dismissed() { let _ = kvnode::raft::RaftNode::dismissed; }
fn raft_raft_node_observed() { let _ = kvnode::raft::RaftNode::observed; }
fn raft_raft_node_is_recorded() { let _ = kvnode::raft::RaftNode::is_recorded; }
fn raft_raft_node_transfer_leader() { let _ = kvnode::raft::RaftNode::transfer_leader; }
fn raft_raft_node_resign_leadership() { let _ = kvnode::raft::RaftNode::resign_leadership; }
fn raft_raft_node_leave_to_another_leader() { let _ = kvnode::raft::RaftNode::leave_to_another_leader; }
fn raft_raft_node_has_feature() { let _ = kvnode::raft::RaftNode::has_feature; }
fn raft_raft_node_switch_on() { let _ = kvnode::raft::RaftNode::switch_on; }
fn raft_raft_node_notices() { let _ = kvnode::raft::RaftNode::notices; }
fn raft_raft_node_heal() { let _ = kvnode::raft::RaftNode::heal; }
fn raft_raft_node_compare_contents() { let _ = kvnode::raft::RaftNode::compare_contents; }
fn raft_raft_node_rebuild_member() { let _ = kvnode::raft::RaftNode::rebuild_member; }
fn raft_join_fields(this: &kvnode::raft::Join) { let _ = this.addresses; let _ = this.requires_tokens; let _ = this.learner; }
fn raft_node_config_fields(this: &kvnode::raft::NodeConfig) { let _ = this.node_id; let _ = this.members; let _ = this.directory_number; let _ = this.is_moved; let _ = this.dialer; let _ = this.clock; let _ = this.heartbeat_ms; let _ = this.election_timeout_ms; let _ = this.lease_reads; let _ = this.retained_log_bytes; let _ = this.snapshot_bytes_per_second_max; let _ = this.limits; let _ = this.on_fatal; let _ = this.resume_term; let _ = this.disk; let _ = this.features; let _ = this.join; }
fn raft_command_fields(this: &kvnode::raft::Command) { let _ = this.time; let _ = this.ops; }

use kvnode::server as _;
fn server_node_environment_fields(this: &kvnode::server::NodeEnvironment) { let _ = this.environment; let _ = this.dialer; let _ = this.on_fatal; let _ = this.resume_term; let _ = this.features; let _ = this.limits; let _ = this.objects; }
fn server_node_environment_real() { let _ = kvnode::server::NodeEnvironment::real; }
fn server_running_node_start(acceptor: impl kv_api::transport::Acceptor) { let _ = |world, dir, settings| kvnode::server::RunningNode::start(world, dir, settings, "", acceptor); }
fn server_running_node_shared() { let _ = kvnode::server::RunningNode::shared; }
fn server_running_node_dismissed() { let _ = kvnode::server::RunningNode::dismissed; }
fn server_running_node_directory_lost() { let _ = kvnode::server::RunningNode::directory_lost; }
fn server_running_node_stop() { let _ = kvnode::server::RunningNode::stop; }
fn server_running_node_abandon() { let _ = kvnode::server::RunningNode::abandon; }
use kvnode::server::run as _;
use kvnode::server::run_in as _;
use kvnode::server::accept_move as _;
use kvnode::server::bind as _;
use kvnode::server::announce as _;
use kvnode::server::add_node_metrics as _;

use kvnode::service as _;
fn service_admin_service_fields(this: &kvnode::service::AdminService) { let _ = this.0; }
fn service_kv_service_fields(this: &kvnode::service::KvService) { let _ = this.0; }
use kvnode::service::scrub_in_background as _;
fn service_shared_fields(this: &kvnode::service::Shared) { let _ = this.raft; let _ = this.store; let _ = this.limits; let _ = this.disk; let _ = this.requests; let _ = this.ranges; }
fn service_shared_new() { let _ = kvnode::service::Shared::new; }
fn service_shared_with_uploads() { let _ = kvnode::service::Shared::with_uploads; }
fn service_shared_housekeeping() { let _ = kvnode::service::Shared::housekeeping; }
fn service_shared_silence() { let _ = kvnode::service::Shared::silence; }
fn service_shared_requests_without_token() { let _ = kvnode::service::Shared::requests_without_token; }
fn service_shared_wake_watchers() { let _ = kvnode::service::Shared::wake_watchers; }
fn service_shared_watch_metrics() { let _ = kvnode::service::Shared::watch_metrics; }
fn service_shared_scrub_counts() { let _ = kvnode::service::Shared::scrub_counts; }
fn service_shared_sample_load() { let _ = kvnode::service::Shared::sample_load; }
fn service_shared_status_json() { let _ = kvnode::service::Shared::status_json; }
fn service_shared_disk_parts() { let _ = kvnode::service::Shared::disk_parts; }
fn service_shared_cold_metrics() { let _ = kvnode::service::Shared::cold_metrics; }
fn service_shared_requires_tokens() { let _ = kvnode::service::Shared::requires_tokens; }
fn service_shared_stats() { let _ = kvnode::service::Shared::stats; }
fn service_upload_limits_fields(this: &kvnode::service::UploadLimits) { let _ = this.ttl; let _ = this.bytes_max; let _ = this.multiparts_max; }
use kvnode::service::services as _;
fn service_serving_fields(this: &kvnode::service::Serving) { let _ = this.clients; let _ = this.peers; }
use kvnode::service::answer as _;

use kvnode::tls as _;
use kvnode::tls::load as _;
fn fixed_limits_fields(this: &kvnode::FixedLimits) { let _ = this.round; let _ = this.gc; let _ = this.spare_log_bytes; let _ = this.log_garbage_bytes; let _ = this.written_bytes_min; }
use kvnode::WorkStage::{Queued as _, Finished as _};
use kvnode::delay_blocking_work as _;
