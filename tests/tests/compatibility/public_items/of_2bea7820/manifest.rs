//! Uses of the public items that `kv-manifest` had in commit 2bea7820, but not yet in 9768bfed.

has_traits!(kv_manifest::ColdCatalog: Clone + std::fmt::Debug + Default + PartialEq + Eq);
fn cold_catalog_object_of(this: &kv_manifest::ColdCatalog, file: u64) { let _: Option<u128> = kv_manifest::ColdCatalog::object_of(this, file); }
fn cold_catalog_files(this: &kv_manifest::ColdCatalog) { fn is(_: impl Iterator<Item = (u64, u128)>) {} is(kv_manifest::ColdCatalog::files(this)); }
fn cold_catalog_objects(this: &kv_manifest::ColdCatalog) { fn is(_: impl Iterator<Item = (u128, kv_manifest::ColdObjectState)>) {} is(kv_manifest::ColdCatalog::objects(this)); }
fn cold_catalog_state_of(this: &kv_manifest::ColdCatalog, object: u128) { let _: kv_manifest::ColdObjectState = kv_manifest::ColdCatalog::state_of(this, object); }
fn cold_catalog_claim(this: &kv_manifest::ColdCatalog) { let _: kv_manifest::ColdClaim = kv_manifest::ColdCatalog::claim(this); }
fn cold_catalog_is_empty(this: &kv_manifest::ColdCatalog) { let _: bool = kv_manifest::ColdCatalog::is_empty(this); }
has_traits!(kv_manifest::ColdClaim: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
fn cold_claim(this: kv_manifest::ColdClaim) { let _: u64 = this.current; let _: u64 = this.previous; }
has_traits!(kv_manifest::ColdObjectState: Clone + Copy + std::fmt::Debug + PartialEq + Eq);
fn cold_object_state_reserved_variant() { let _ = kv_manifest::ColdObjectState::Reserved; }
fn cold_object_state_in_use_variant(file: u64) { let _ = kv_manifest::ColdObjectState::InUse { file }; }
fn cold_object_state_released_variant(unix_s: u64) { let _ = kv_manifest::ColdObjectState::Released { unix_s }; }
fn cold_object_state_gone_variant() { let _ = kv_manifest::ColdObjectState::Gone; }
has_traits!(kv_manifest::DirectoryIdentity: Clone + Copy + std::fmt::Debug + PartialEq + Eq + std::fmt::Display);
fn directory_identity(this: kv_manifest::DirectoryIdentity) { let _: u64 = this.number; let _: Option<u64> = this.copy_of; let _: kv_vfs::FileIdentity = this.identity; }
fn directory_identity_read(vfs: &dyn kv_vfs::Vfs, path: &std::path::Path) { let _: std::io::Result<Option<kv_manifest::DirectoryIdentity>> = kv_manifest::DirectoryIdentity::read(vfs, path); }
fn directory_identity_parse(bytes: &[u8]) { let _: Option<kv_manifest::DirectoryIdentity> = kv_manifest::DirectoryIdentity::parse(bytes); }
fn directory_identity_is_of(this: kv_manifest::DirectoryIdentity, now: kv_vfs::FileIdentity) { let _: bool = kv_manifest::DirectoryIdentity::is_of(this, now); }
fn edit_log_checksum_variant(a0: kv_manifest::LogChecksum) { let _ = kv_manifest::Edit::LogChecksum(a0); }
fn edit_sessions_variant(a0: Vec<u8>) { let _ = kv_manifest::Edit::Sessions(a0); }
fn edit_key_space_variant(number: u32, name: Option<String>) { let _ = kv_manifest::Edit::KeySpace { number, name }; }
fn edit_cold_object_variant(object: u128, state: kv_manifest::ColdObjectState) { let _ = kv_manifest::Edit::ColdObject { object, state }; }
fn edit_cold_claim_variant(a0: kv_manifest::ColdClaim) { let _ = kv_manifest::Edit::ColdClaim(a0); }
fn invalid_edit_key_space_variant(number: u32, why: &'static str) { let _ = kv_manifest::InvalidEdit::KeySpace { number, why }; }
fn invalid_edit_cold_object_variant(object: u128, why: &'static str) { let _ = kv_manifest::InvalidEdit::ColdObject { object, why }; }
has_traits!(kv_manifest::KeySpaces: Clone + std::fmt::Debug + Default + PartialEq + Eq);
fn key_spaces_number_of(this: &kv_manifest::KeySpaces, name: &str) { let _: Option<u32> = kv_manifest::KeySpaces::number_of(this, name); }
fn key_spaces_iter(this: &kv_manifest::KeySpaces) { let _ = kv_manifest::KeySpaces::iter(this); }
fn key_spaces_highest(this: &kv_manifest::KeySpaces) { let _: u32 = kv_manifest::KeySpaces::highest(this); }
fn key_spaces_is_dropped(this: &kv_manifest::KeySpaces, number: u32) { let _: bool = kv_manifest::KeySpaces::is_dropped(this, number); }
fn key_spaces_dropped_count(this: &kv_manifest::KeySpaces) { let _: u32 = kv_manifest::KeySpaces::dropped_count(this); }
fn key_spaces_edits(this: &kv_manifest::KeySpaces) { let _: Vec<kv_manifest::Edit> = kv_manifest::KeySpaces::edits(this); }
has_traits!(kv_manifest::LogChecksum: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
fn log_checksum(this: kv_manifest::LogChecksum) { let _: u64 = this.index; let _: u64 = this.checksum; }
fn manifest_recorded_log_time(this: &kv_manifest::Manifest) { let _: Option<kv_manifest::RecordedLogTime> = kv_manifest::Manifest::recorded_log_time(this); }
fn manifest_without_cold_files(this: &kv_manifest::Manifest) { let _: Result<Option<Vec<u8>>, kv_manifest::ManifestError> = kv_manifest::Manifest::without_cold_files(this); }
fn manifest_state(this: kv_manifest::ManifestState) { let _: Option<kv_manifest::LogChecksum> = this.log_checksum; let _: std::sync::Arc<Vec<u8>> = this.sessions; let _: std::sync::Arc<kv_manifest::KeySpaces> = this.key_spaces; let _: kv_manifest::ColdCatalog = this.cold; }
has_traits!(kv_manifest::RecordedLogTime: Clone + Copy + std::fmt::Debug + PartialEq + Eq);
fn recorded_log_time(this: kv_manifest::RecordedLogTime) { let _: u64 = this.unix_ms; let _: u32 = this.time; }
const _: &str = kv_manifest::names::CHANGES;
const _: &str = kv_manifest::names::CLOCK;
const _: &str = kv_manifest::names::DIRECTORY_IDENTITY;
fn names_file_name_clock_variant() { let _ = kv_manifest::names::FileName::Clock; }
fn names_file_name_changes_variant() { let _ = kv_manifest::names::FileName::Changes; }
fn names_file_name_stub_variant(a0: u64) { let _ = kv_manifest::names::FileName::Stub(a0); }
fn names_file_name_warm_variant(a0: u64) { let _ = kv_manifest::names::FileName::Warm(a0); }
const _: [&str; 6] = kv_manifest::names::IN_EMPTY_VOLUMES;
const _: u64 = kv_manifest::names::SPARE_FILES;
fn names_spare_name(number: u64) { let _: String = kv_manifest::names::spare_name(number); }
fn names_stub_name(number: u64) { let _: String = kv_manifest::names::stub_name(number); }
fn names_warm_name(number: u64) { let _: String = kv_manifest::names::warm_name(number); }
fn replace_file(vfs: &dyn kv_vfs::Vfs, dir: &std::path::Path, name: &str, contents: &[u8]) { let _: std::io::Result<()> = kv_manifest::replace_file(vfs, dir, name, contents); }
