//! Uses of the public items that `kv-vfs` had in commit 2bea7820, but not yet in 9768bfed.

fn clock_since_boot<T: kv_vfs::Clock>(this: &T) { let _: std::time::Duration = kv_vfs::Clock::since_boot(this); }
fn clock_boot_id<T: kv_vfs::Clock>(this: &T) { let _: Option<u128> = kv_vfs::Clock::boot_id(this); }
fn fault_vfs_refuse_links(this: &kv_vfs::FaultVfs, error: Option<std::io::ErrorKind>) { kv_vfs::FaultVfs::refuse_links(this, error); }
fn fault_vfs_renumber_files(this: &kv_vfs::FaultVfs) { kv_vfs::FaultVfs::renumber_files(this); }
has_traits!(kv_vfs::MemObjects: Clone + Default + std::fmt::Debug + kv_vfs::Objects);
fn mem_objects_new() { let _: kv_vfs::MemObjects = kv_vfs::MemObjects::new(); }
fn mem_objects_fork(this: &kv_vfs::MemObjects) { let _: kv_vfs::MemObjects = kv_vfs::MemObjects::fork(this); }
fn mem_objects_set_faults(this: &kv_vfs::MemObjects, seed: u64, faults: kv_vfs::ObjectFaults) { kv_vfs::MemObjects::set_faults(this, seed, faults); }
fn mem_objects_set_service(this: &kv_vfs::MemObjects, service: kv_vfs::ObjectService) { kv_vfs::MemObjects::set_service(this, service); }
fn mem_objects_observe(this: &kv_vfs::MemObjects, observer: impl Fn(&str, &str) + Send + Sync + 'static) { kv_vfs::MemObjects::observe(this, observer); }
fn mem_objects_deliver_late_uploads(this: &kv_vfs::MemObjects) { kv_vfs::MemObjects::deliver_late_uploads(this); }
fn mem_objects_lose(this: &kv_vfs::MemObjects, name: &str) { let _: bool = kv_vfs::MemObjects::lose(this, name); }
fn mem_objects_archive(this: &kv_vfs::MemObjects, name: &str) { kv_vfs::MemObjects::archive(this, name); }
fn mem_objects_damage(this: &kv_vfs::MemObjects, name: &str, offset: u64) { let _: bool = kv_vfs::MemObjects::damage(this, name, offset); }
fn mem_objects_names(this: &kv_vfs::MemObjects) { let _: Vec<String> = kv_vfs::MemObjects::names(this); }
fn mem_objects_requests(this: &kv_vfs::MemObjects) { let _: u64 = kv_vfs::MemObjects::requests(this); }
fn mem_objects_wait_until_hanging(this: &kv_vfs::MemObjects, count: u64) { kv_vfs::MemObjects::wait_until_hanging(this, count); }
fn mem_vfs_set_free_files(this: &kv_vfs::MemVfs, free_files: u64) { kv_vfs::MemVfs::set_free_files(this, free_files); }
const _: usize = kv_vfs::OBJECT_PART_BYTES;
has_traits!(kv_vfs::ObjectEntry: Clone + std::fmt::Debug + PartialEq + Eq);
fn object_entry(this: kv_vfs::ObjectEntry) { let _: String = this.name; let _: Option<u64> = this.bytes; }
has_traits!(kv_vfs::ObjectError: Clone + std::fmt::Debug + PartialEq + Eq + std::error::Error);
fn object_error(this: kv_vfs::ObjectError) { let _: kv_vfs::ObjectErrorKind = this.kind; let _: String = this.request; let _: String = this.cause; }
fn object_error_behind(error: &std::io::Error) { let _: Option<&kv_vfs::ObjectError> = kv_vfs::ObjectError::behind(error); }
has_traits!(kv_vfs::ObjectErrorKind: Clone + Copy + std::fmt::Debug + PartialEq + Eq);
fn object_error_kind_not_found_variant() { let _ = kv_vfs::ObjectErrorKind::NotFound; }
fn object_error_kind_denied_variant() { let _ = kv_vfs::ObjectErrorKind::Denied; }
fn object_error_kind_unreachable_variant() { let _ = kv_vfs::ObjectErrorKind::Unreachable; }
has_traits!(kv_vfs::ObjectFaults: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
fn object_faults(this: kv_vfs::ObjectFaults) { let _: u32 = this.errors; let _: u32 = this.lost_answers; let _: u32 = this.late_uploads; let _: u32 = this.wrong_reads; let _: u32 = this.wrong_uploads; let _: u32 = this.lost_uploads; }
has_traits!(kv_vfs::ObjectService: Clone + Copy + std::fmt::Debug + Default + PartialEq + Eq);
fn object_service_up_variant() { let _ = kv_vfs::ObjectService::Up; }
fn object_service_slow_variant() { let _ = kv_vfs::ObjectService::Slow; }
fn object_service_down_variant() { let _ = kv_vfs::ObjectService::Down; }
fn object_service_denied_variant() { let _ = kv_vfs::ObjectService::Denied; }
fn object_service_hanging_variant() { let _ = kv_vfs::ObjectService::Hanging; }
fn object_upload_write_part<T: kv_vfs::ObjectUpload>(this: &mut T, part: Vec<u8>) { let _: Result<(), kv_vfs::ObjectError> = kv_vfs::ObjectUpload::write_part(this, part); }
fn object_upload_finish<T: kv_vfs::ObjectUpload>(this: Box<T>) { let _: Result<(), kv_vfs::ObjectError> = kv_vfs::ObjectUpload::finish(this); }
fn objects_url<T: kv_vfs::Objects>(this: &T) { let _: String = kv_vfs::Objects::url(this); }
fn objects_get<T: kv_vfs::Objects>(this: &T, name: &str, range: std::ops::Range<u64>, patience: kv_vfs::Patience) { let _: Result<Vec<u8>, kv_vfs::ObjectError> = kv_vfs::Objects::get(this, name, range, patience); }
fn objects_put<T: kv_vfs::Objects>(this: &T, name: &str, bytes: &[u8]) { let _: Result<(), kv_vfs::ObjectError> = kv_vfs::Objects::put(this, name, bytes); }
fn objects_upload<T: kv_vfs::Objects>(this: &T, name: &str) { let _: Result<Box<dyn kv_vfs::ObjectUpload>, kv_vfs::ObjectError> = kv_vfs::Objects::upload(this, name); }
fn objects_size<T: kv_vfs::Objects>(this: &T, name: &str) { let _: Result<u64, kv_vfs::ObjectError> = kv_vfs::Objects::size(this, name); }
fn objects_list<T: kv_vfs::Objects>(this: &T, folder: &str) { let _: Result<Vec<kv_vfs::ObjectEntry>, kv_vfs::ObjectError> = kv_vfs::Objects::list(this, folder); }
fn objects_copy<T: kv_vfs::Objects>(this: &T, from: &str, to: &str) { let _: Result<(), kv_vfs::ObjectError> = kv_vfs::Objects::copy(this, from, to); }
fn objects_delete<T: kv_vfs::Objects>(this: &T, name: &str) { let _: Result<(), kv_vfs::ObjectError> = kv_vfs::Objects::delete(this, name); }
fn objects_interrupt<T: kv_vfs::Objects>(this: &T) { kv_vfs::Objects::interrupt(this); }
has_traits!(kv_vfs::Patience: Clone + Copy + std::fmt::Debug + PartialEq + Eq);
fn patience_duration(this: kv_vfs::Patience) { let _: std::time::Duration = kv_vfs::Patience::duration(this); }
fn patience_client_variant() { let _ = kv_vfs::Patience::Client; }
fn patience_background_variant() { let _ = kv_vfs::Patience::Background; }
fn pending_operation_number(this: &kv_vfs::PendingOperation<'_>) { let _: u64 = kv_vfs::PendingOperation::number(this); }
fn pending_operation_op(this: &kv_vfs::PendingOperation<'_>) { let _: &kv_vfs::Op = kv_vfs::PendingOperation::op(this); }
fn pending_operation_crash_clone(this: &kv_vfs::PendingOperation<'_>, survival: &kv_vfs::Survival) { let _: kv_vfs::MemVfs = kv_vfs::PendingOperation::crash_clone(this, survival); }
fn pending_operation_kill_clone(this: &kv_vfs::PendingOperation<'_>) { let _: kv_vfs::MemVfs = kv_vfs::PendingOperation::kill_clone(this); }
fn real_vfs_copy_owner(this: &kv_vfs::RealVfs, model: &std::path::Path, dir: &std::path::Path) { let _: std::io::Result<()> = kv_vfs::RealVfs::copy_owner(this, model, dir); }
fn reserve_open_with_files(vfs: std::sync::Arc<dyn kv_vfs::Vfs>, path: std::path::PathBuf, wanted: u64, spare_files: Vec<std::path::PathBuf>) { let _: std::sync::Arc<kv_vfs::Reserve> = kv_vfs::Reserve::open_with_files(vfs, path, wanted, spare_files); }
fn shared_file_close(this: &kv_vfs::SharedFile) { kv_vfs::SharedFile::close(this); }
fn vfs_modified_ms<T: kv_vfs::Vfs>(this: &T, path: &std::path::Path) { let _: std::io::Result<Option<u64>> = kv_vfs::Vfs::modified_ms(this, path); }
fn vfs_lock_shared<T: kv_vfs::Vfs>(this: &T, path: &std::path::Path, holder: &str) { let _: Result<Option<Box<dyn kv_vfs::DirLock>>, kv_vfs::LockError> = kv_vfs::Vfs::lock_shared(this, path, holder); }
fn vfs_free_files<T: kv_vfs::Vfs>(this: &T, dir: &std::path::Path) { let _: std::io::Result<Option<u64>> = kv_vfs::Vfs::free_files(this, dir); }
has_traits!(kv_vfs::Yielder: std::fmt::Debug + Default);
const _: usize = kv_vfs::Yielder::BYTES;
fn yielder_count(this: &mut kv_vfs::Yielder, bytes: usize) { kv_vfs::Yielder::count(this, bytes); }
fn yielder_pieces(bytes: &[u8]) { let _ = kv_vfs::Yielder::pieces(bytes); }
fn data_lost(why: String) { let _: std::io::Error = kv_vfs::data_lost(why); }
fn is_full(error: &std::io::Error) { let _: bool = kv_vfs::is_full(error); }
fn is_inside(vfs: &dyn kv_vfs::Vfs, path: &std::path::Path, dir: &std::path::Path) { let _: bool = kv_vfs::is_inside(vfs, path, dir); }
fn is_link_impossible(error: &std::io::Error) { let _: bool = kv_vfs::is_link_impossible(error); }
fn resolved(vfs: &dyn kv_vfs::Vfs, path: &std::path::Path) { let _: std::io::Result<std::path::PathBuf> = kv_vfs::resolved(vfs, path); }
fn varint_get_difference(bytes: &[u8], before: u64) { let _: Option<(u64, &[u8])> = kv_vfs::varint::get_difference(bytes, before); }
fn varint_put_difference(buf: &mut Vec<u8>, before: u64, now: u64) { kv_vfs::varint::put_difference(buf, before, now); }
fn write_last_message(text: &str) { kv_vfs::write_last_message(text); }
fn write_or_give_up(to: impl std::io::Write + Send + 'static, text: &str) { let _: std::io::Result<()> = kv_vfs::write_or_give_up(to, text); }
use kv_vfs::exec::Clock as _;
use kv_vfs::exec::ManualClock as _;
use kv_vfs::exec::SystemClock as _;
use kv_vfs::exec::Yielder as _;
use kv_vfs::exec::write_last_message as _;
use kv_vfs::exec::write_or_give_up as _;
use kv_vfs::file::data_lost as _;
use kv_vfs::file::is_link_impossible as _;
use kv_vfs::file::refuses_to_wait as _;
use kv_vfs::file::without_waiting as _;
use kv_vfs::mem::PendingOperation as _;
