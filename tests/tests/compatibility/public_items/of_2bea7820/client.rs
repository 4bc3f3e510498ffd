//! Uses of the public items that `kv-client` had in commit 2bea7820, but not yet in 9768bfed.

async fn admin_notices(this: &kv_client::Admin) { let _: Result<Vec<kv_api::admin::Problem>, kv_client::Error> = kv_client::Admin::notices(this).await; }
async fn admin_kept_data_2(this: &kv_client::Admin) { let _: Result<Vec<kv_api::admin::KeptData>, kv_client::Error> = kv_client::Admin::kept_data(this).await; }
async fn admin_overview(this: &kv_client::Admin, recount: bool) { let _: Result<String, kv_client::Error> = kv_client::Admin::overview(this, recount).await; }
async fn admin_prefix_usage(this: &kv_client::Admin, prefix: &[u8], limit: u32) { let _: Result<kv_api::overview::PrefixUsage, kv_client::Error> = kv_client::Admin::prefix_usage(this, prefix, limit).await; }
async fn admin_key_history(this: &kv_client::Admin, key: &[u8], limit: u32) { let _: Result<kv_api::overview::KeyHistory, kv_client::Error> = kv_client::Admin::key_history(this, key, limit).await; }
async fn admin_cold_status(this: &kv_client::Admin, with_files: bool) { let _: Result<String, kv_client::Error> = kv_client::Admin::cold_status(this, with_files).await; }
async fn admin_recall(this: &kv_client::Admin, files: Option<&[u64]>) { let _: Result<kv_api::admin::RecallReport, kv_client::Error> = kv_client::Admin::recall(this, files).await; }
async fn admin_verify_cold(this: &kv_client::Admin) { let _: Result<kv_api::admin::VerifyReport, kv_client::Error> = kv_client::Admin::verify_cold(this).await; }
async fn admin_scrub(this: &kv_client::Admin, run: bool) { let _: Result<kv_api::admin::ScrubReport, kv_client::Error> = kv_client::Admin::scrub(this, run).await; }
async fn admin_compare_contents(this: &kv_client::Admin) { let _: Result<kv_api::admin::ContentsReport, kv_client::Error> = kv_client::Admin::compare_contents(this).await; }
async fn admin_rebuild_node(this: &kv_client::Admin, id: u64) { let _: Result<(), kv_client::Error> = kv_client::Admin::rebuild_node(this, id).await; }
fn batch_put_upload(this: kv_client::Batch, upload: kv_client::Upload, ttl: impl Into<kv_client::Ttl>) { let _: kv_client::Batch = kv_client::Batch::put_upload(this, upload, ttl); }
fn batch_put_keep_ttl<K, V>(this: kv_client::Batch, key: impl kv_client::IntoBytes<K>, value: impl kv_client::IntoBytes<V>) { let _: kv_client::Batch = kv_client::Batch::put_keep_ttl(this, key, value); }
fn batch_add(this: kv_client::Batch, key: impl AsRef<[u8]>, summand: i64) { let _: kv_client::Batch = kv_client::Batch::add(this, key, summand); }
fn client_reading_nearby(this: &kv_client::Client) { let _: kv_client::Client = kv_client::Client::reading_nearby(this); }
async fn client_update_with_ttl<K, V, N: kv_client::IntoBytes<V>>(this: &kv_client::Client, key: impl kv_client::IntoBytes<K>, ttl: impl Into<kv_client::Ttl>, change: impl FnMut(Option<&kv_client::Value>) -> N) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::Client::update_with_ttl(this, key, ttl, change).await; }
async fn client_touch(this: &kv_client::Client, key: impl AsRef<[u8]>, ttl: impl Into<kv_client::Ttl>) { let _: Result<Option<kv_api::kv::Revision>, kv_client::Error> = kv_client::Client::touch(this, key, ttl).await; }
fn client_mirror(this: &kv_client::Client, range: kv_client::Scan) { let _: futures::stream::BoxStream<'static, Result<kv_client::Mirrored, kv_client::Error>> = kv_client::Client::mirror(this, range); }
async fn client_convert_objects(this: &kv_client::Client, range: kv_client::Scan, delete_unused: bool) { let _: Result<kv_client::object::Conversion, kv_client::Error> = kv_client::Client::convert_objects(this, range, delete_unused).await; }
async fn client_get_stream_range<F>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>, range: impl std::ops::RangeBounds<u64>) { let _: Result<Option<kv_client::ValueStream>, kv_client::Error> = kv_client::Client::get_stream_range(this, key, range).await; }
async fn client_get_stream_at<F>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>, revision: kv_api::kv::Revision, range: impl std::ops::RangeBounds<u64>) { let _: Result<Option<kv_client::ValueStream>, kv_client::Error> = kv_client::Client::get_stream_at(this, key, revision, range).await; }
async fn client_transaction<T, F: Future<Output = Result<T, kv_client::Error>>>(this: &kv_client::Client, body: impl FnMut(kv_client::Transaction) -> F) { let _: Result<T, kv_client::Error> = kv_client::Client::transaction(this, body).await; }
async fn client_put_reader<F>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>, reader: impl tokio::io::AsyncRead + Send, options: kv_client::PutOptions) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::Client::put_reader(this, key, reader, options).await; }
async fn client_put_stream_with<F, E: std::fmt::Display>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>, content: impl futures::Stream<Item = Result<bytes::Bytes, E>> + Send, options: kv_client::PutOptions) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::Client::put_stream_with(this, key, content, options).await; }
async fn client_upload<F, E: std::fmt::Display>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>, content: impl futures::Stream<Item = Result<bytes::Bytes, E>> + Send) { let _: Result<kv_client::Upload, kv_client::Error> = kv_client::Client::upload(this, key, content).await; }
async fn client_uploads(this: &kv_client::Client, range: kv_client::Scan) { let _: Result<Vec<kv_api::uploads::UnfinishedUpload>, kv_client::Error> = kv_client::Client::uploads(this, range).await; }
async fn client_can_join_parts<F>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>) { let _: Result<bool, kv_client::Error> = kv_client::Client::can_join_parts(this, key).await; }
async fn client_end_upload(this: &kv_client::Client, name: kv_api::uploads::UploadName) { let _: Result<(), kv_client::Error> = kv_client::Client::end_upload(this, name).await; }
fn client_watch(this: &kv_client::Client, range: kv_client::Scan, after: Option<kv_api::kv::Revision>) { let _: kv_client::Watch = kv_client::Client::watch(this, range, after); }
fn client_resume(this: &kv_client::Client, range: kv_client::Scan, position: kv_api::watch::WatchPosition) { let _: kv_client::Watch = kv_client::Client::resume(this, range, position); }
async fn client_add(this: &kv_client::Client, key: impl AsRef<[u8]>, summand: i64) { let _: Result<i64, kv_client::Error> = kv_client::Client::add(this, key, summand).await; }
async fn client_commit(this: &kv_client::Client, batch: kv_client::Batch) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::Client::commit(this, batch).await; }
async fn client_commit_with_sums(this: &kv_client::Client, batch: kv_client::Batch) { let _: Result<(kv_api::kv::Revision, Vec<i64>), kv_client::Error> = kv_client::Client::commit_with_sums(this, batch).await; }
async fn client_compare_and_set_with_ttl<K, V>(this: &kv_client::Client, key: impl kv_client::IntoBytes<K>, expect: kv_api::kv::Expect, value: impl kv_client::IntoBytes<V>, ttl: impl Into<kv_client::Ttl>) { let _: Result<kv_client::CasOutcome, kv_client::Error> = kv_client::Client::compare_and_set_with_ttl(this, key, expect, value, ttl).await; }
fn error_refused_variant(key: bytes::Bytes, current: Option<kv_api::kv::Revision>) { let _ = kv_client::Error::Refused { key, current }; }
has_traits!(kv_client::Mirrored: Clone + std::fmt::Debug + PartialEq + Eq);
fn mirrored_put_variant(a0: kv_api::watch::Change) { let _ = kv_client::Mirrored::Put(a0); }
fn mirrored_gone_variant(a0: bytes::Bytes) { let _ = kv_client::Mirrored::Gone(a0); }
fn mirrored_current_variant(a0: kv_api::watch::WatchPosition) { let _ = kv_client::Mirrored::Current(a0); }
has_traits!(kv_client::PutOptions: Clone + Copy + std::fmt::Debug + Default);
const _: u64 = kv_client::PutOptions::PART_BYTES;
fn put_options_new() { let _: kv_client::PutOptions = kv_client::PutOptions::new(); }
fn put_options_ttl(this: kv_client::PutOptions, ttl: impl Into<kv_client::Ttl>) { let _: kv_client::PutOptions = kv_client::PutOptions::ttl(this, ttl); }
fn put_options_expect(this: kv_client::PutOptions, expect: kv_api::kv::Expect) { let _: kv_client::PutOptions = kv_client::PutOptions::expect(this, expect); }
fn put_options_discard_on_error(this: kv_client::PutOptions) { let _: kv_client::PutOptions = kv_client::PutOptions::discard_on_error(this); }
fn put_options_length(this: kv_client::PutOptions, bytes: u64) { let _: kv_client::PutOptions = kv_client::PutOptions::length(this, bytes); }
has_traits!(kv_client::Transaction: Clone + std::fmt::Debug);
async fn transaction_get(this: &kv_client::Transaction, key: impl AsRef<[u8]>) { let _: Result<Option<kv_client::Value>, kv_client::Error> = kv_client::Transaction::get(this, key).await; }
async fn transaction_scan(this: &kv_client::Transaction, scan: kv_client::Scan) { let _: Result<Vec<kv_api::kv::Item>, kv_client::Error> = kv_client::Transaction::scan(this, scan).await; }
fn transaction_put<V>(this: &kv_client::Transaction, key: impl AsRef<[u8]>, value: impl kv_client::IntoBytes<V>) { kv_client::Transaction::put(this, key, value); }
fn transaction_put_with_ttl<V>(this: &kv_client::Transaction, key: impl AsRef<[u8]>, value: impl kv_client::IntoBytes<V>, ttl: impl Into<kv_client::Ttl>) { kv_client::Transaction::put_with_ttl(this, key, value, ttl); }
fn transaction_delete(this: &kv_client::Transaction, key: impl AsRef<[u8]>) { kv_client::Transaction::delete(this, key); }
fn transaction_discard(this: &kv_client::Transaction) { kv_client::Transaction::discard(this); }
has_traits!(kv_client::Ttl: Clone + Copy + std::fmt::Debug + PartialEq + Eq + From<std::time::Duration>);
fn ttl_keep_variant() { let _ = kv_client::Ttl::Keep; }
fn ttl_never_variant() { let _ = kv_client::Ttl::Never; }
fn ttl_after_variant(a0: std::time::Duration) { let _ = kv_client::Ttl::After(a0); }
has_traits!(kv_client::Upload: Clone + std::fmt::Debug);
has_traits!(kv_client::ValueStream: futures::Stream + std::fmt::Debug);
fn value_stream(this: kv_client::ValueStream) { let _: kv_api::kv::Revision = this.revision; let _: u64 = this.value_bytes; let _: Option<u64> = this.expires_at; }
has_traits!(kv_client::Watch: futures::Stream + std::fmt::Debug);
async fn watch_position(this: &mut kv_client::Watch) { let _: Result<kv_api::watch::WatchPosition, kv_client::Error> = kv_client::Watch::position(this).await; }
fn watch_has_next(this: &kv_client::Watch) { let _: bool = kv_client::Watch::has_next(this); }
has_traits!(kv_client::blocking::BlockingTransaction<'_>: std::fmt::Debug + std::ops::Deref);
fn blocking_blocking_transaction_get(this: &kv_client::blocking::BlockingTransaction<'_>, key: impl AsRef<[u8]>) { let _: Result<Option<kv_client::Value>, kv_client::Error> = kv_client::blocking::BlockingTransaction::get(this, key); }
fn blocking_blocking_transaction_scan(this: &kv_client::blocking::BlockingTransaction<'_>, scan: kv_client::Scan) { let _: Result<Vec<kv_api::kv::Item>, kv_client::Error> = kv_client::blocking::BlockingTransaction::scan(this, scan); }
has_traits!(kv_client::blocking::BlockingValue: std::fmt::Debug + std::io::Read);
fn blocking_blocking_value(this: kv_client::blocking::BlockingValue) { let _: kv_client::ValueStream = this.value; }
fn blocking_client_put_reader<F>(this: &kv_client::blocking::Client, key: impl kv_client::IntoBytes<F>, reader: impl std::io::Read + Send, options: kv_client::PutOptions) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::blocking::Client::put_reader(this, key, reader, options); }
fn blocking_client_get_reader<F>(this: &kv_client::blocking::Client, key: impl kv_client::IntoBytes<F>, range: impl std::ops::RangeBounds<u64>) { let _: Result<Option<kv_client::blocking::BlockingValue>, kv_client::Error> = kv_client::blocking::Client::get_reader(this, key, range); }
fn blocking_client_commit(this: &kv_client::blocking::Client, batch: kv_client::Batch) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::blocking::Client::commit(this, batch); }
fn blocking_client_add(this: &kv_client::blocking::Client, key: impl AsRef<[u8]>, summand: i64) { let _: Result<i64, kv_client::Error> = kv_client::blocking::Client::add(this, key, summand); }
fn blocking_client_touch(this: &kv_client::blocking::Client, key: impl AsRef<[u8]>, ttl: impl Into<kv_client::Ttl>) { let _: Result<Option<kv_api::kv::Revision>, kv_client::Error> = kv_client::blocking::Client::touch(this, key, ttl); }
fn blocking_client_update<K, V, N: kv_client::IntoBytes<V>>(this: &kv_client::blocking::Client, key: impl kv_client::IntoBytes<K>, change: impl FnMut(Option<&kv_client::Value>) -> N) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::blocking::Client::update(this, key, change); }
fn blocking_client_transaction<T>(this: &kv_client::blocking::Client, body: impl FnMut(&kv_client::blocking::BlockingTransaction<'_>) -> Result<T, kv_client::Error>) { let _: Result<T, kv_client::Error> = kv_client::blocking::Client::transaction(this, body); }
fn blocking_client_iter<S: futures::Stream + Unpin>(this: &kv_client::blocking::Client, stream: S) { let _ = kv_client::blocking::Client::iter(this, stream); }
has_traits!(kv_client::object::Conversion: Clone + std::fmt::Debug + Default + PartialEq + Eq);
fn object_conversion(this: kv_client::object::Conversion) { let _: u64 = this.converted; let _: u64 = this.unused_parts; let _: u64 = this.unused_bytes; let _: Option<String> = this.waits_for; let _: Vec<(bytes::Bytes, String)> = this.damaged; }
fn prefix_end(prefix: &[u8]) { let _: Option<bytes::Bytes> = kv_client::prefix_end(prefix); }
has_traits!(kv_client::recipes::Election: Clone + std::fmt::Debug);
fn recipes_election_new<F>(client: &kv_client::Client, key: impl kv_client::IntoBytes<F>) { let _: kv_client::recipes::Election = kv_client::recipes::Election::new(client, key); }
async fn recipes_election_campaign(this: &kv_client::recipes::Election, name: impl AsRef<[u8]>, ttl: std::time::Duration) { let _: Result<kv_client::recipes::Lock, kv_client::Error> = kv_client::recipes::Election::campaign(this, name, ttl).await; }
async fn recipes_election_leader(this: &kv_client::recipes::Election) { let _: Result<Option<bytes::Bytes>, kv_client::Error> = kv_client::recipes::Election::leader(this).await; }
fn recipes_election_leaders(this: &kv_client::recipes::Election) { fn is(_: impl futures::Stream<Item = Result<Option<bytes::Bytes>, kv_client::Error>> + Send + Unpin) {} is(kv_client::recipes::Election::leaders(this)); }
has_traits!(kv_client::recipes::Lock: std::fmt::Debug);
async fn recipes_lock_acquire<F>(client: &kv_client::Client, key: impl kv_client::IntoBytes<F>, ttl: std::time::Duration) { let _: Result<kv_client::recipes::Lock, kv_client::Error> = kv_client::recipes::Lock::acquire(client, key, ttl).await; }
async fn recipes_lock_try_acquire<F>(client: &kv_client::Client, key: impl kv_client::IntoBytes<F>, ttl: std::time::Duration) { let _: Result<Option<kv_client::recipes::Lock>, kv_client::Error> = kv_client::recipes::Lock::try_acquire(client, key, ttl).await; }
fn recipes_lock_token(this: &kv_client::recipes::Lock) { let _: kv_api::kv::Revision = kv_client::recipes::Lock::token(this); }
async fn recipes_lock_lost(this: &kv_client::recipes::Lock) { kv_client::recipes::Lock::lost(this).await; }
async fn recipes_lock_commit(this: &kv_client::recipes::Lock, batch: kv_client::Batch) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::recipes::Lock::commit(this, batch).await; }
async fn recipes_lock_release(this: kv_client::recipes::Lock) { let _: Result<(), kv_client::Error> = kv_client::recipes::Lock::release(this).await; }
has_traits!(kv_client::recipes::PrefixCache: Clone + std::fmt::Debug);
async fn recipes_prefix_cache_open<F>(client: &kv_client::Client, prefix: impl kv_client::IntoBytes<F>) { let _: Result<kv_client::recipes::PrefixCache, kv_client::Error> = kv_client::recipes::PrefixCache::open(client, prefix).await; }
async fn recipes_prefix_cache_get(this: &kv_client::recipes::PrefixCache, key: impl AsRef<[u8]>) { let _: Result<Option<bytes::Bytes>, kv_client::Error> = kv_client::recipes::PrefixCache::get(this, key).await; }
async fn recipes_prefix_cache_wait_for(this: &kv_client::recipes::PrefixCache, revision: kv_api::kv::Revision) { let _: Result<(), kv_client::Error> = kv_client::recipes::PrefixCache::wait_for(this, revision).await; }
has_traits!(kv_client::recipes::TakenJob: std::fmt::Debug);
fn recipes_taken_job(this: kv_client::recipes::TakenJob) { let _: bytes::Bytes = this.content; let _: kv_client::recipes::Lock = this.lock; }
async fn recipes_taken_job_finish(this: kv_client::recipes::TakenJob, results: kv_client::Batch) { let _: Result<(), kv_client::Error> = kv_client::recipes::TakenJob::finish(this, results).await; }
has_traits!(kv_client::recipes::WorkQueue: Clone + std::fmt::Debug);
fn recipes_work_queue_new<F>(client: &kv_client::Client, prefix: impl kv_client::IntoBytes<F>) { let _: kv_client::recipes::WorkQueue = kv_client::recipes::WorkQueue::new(client, prefix); }
async fn recipes_work_queue_push<F>(this: &kv_client::recipes::WorkQueue, content: impl kv_client::IntoBytes<F>) { let _: Result<(), kv_client::Error> = kv_client::recipes::WorkQueue::push(this, content).await; }
async fn recipes_work_queue_take(this: &kv_client::recipes::WorkQueue, ttl: std::time::Duration) { let _: Result<kv_client::recipes::TakenJob, kv_client::Error> = kv_client::recipes::WorkQueue::take(this, ttl).await; }
use kv_client::BackupFile as _;
use kv_client::BackupPart as _;
use kv_client::Change as _;
use kv_client::ChangedValue as _;
use kv_client::CheckpointReport as _;
use kv_client::CompactReport as _;
use kv_client::GcRun as _;
use kv_client::GcStatus as _;
use kv_client::KeptData as _;
use kv_client::Member as _;
use kv_client::MemberRole as _;
use kv_client::MembersChange as _;
use kv_client::NodeStatus as _;
use kv_client::PinnedBackup as _;
use kv_client::Problem as _;
use kv_client::ScanBounds as _;
use kv_client::ScrubReport as _;
use kv_client::SegmentStatus as _;
use kv_client::TablesReport as _;
use kv_client::UnfinishedUpload as _;
use kv_client::UploadName as _;
use kv_client::VerifyReport as _;
use kv_client::WatchPosition as _;
