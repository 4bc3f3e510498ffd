//! Visible items of `kv-client`.

fn admin_cluster_health(this: &kv_client::Admin) { let _ = async move { let _: Result<kv_api::admin::ClusterHealth, kv_client::Error> = kv_client::Admin::cluster_health(this).await; }; }
fn admin_trust_clock(this: &kv_client::Admin) { let _ = async move { let _: Result<(), kv_client::Error> = kv_client::Admin::trust_clock(this).await; }; }
fn admin_replace_node(this: &kv_client::Admin, old: u64, new: u64, address: &str) { let _ = async move { let _: Result<(), kv_client::Error> = kv_client::Admin::replace_node(this, old, new, address).await; }; }
fn admin_members(this: &kv_client::Admin) { let _ = async move { let _: Result<Vec<kv_api::members::Member>, kv_client::Error> = kv_client::Admin::members(this).await; }; }
fn admin_change_members(this: &kv_client::Admin, change: &kv_api::members::MemberChange, dry_run: bool) { let _ = async move { let _: Result<kv_api::members::MembersChange, kv_client::Error> = kv_client::Admin::change_members(this, change, dry_run).await; }; }
fn admin_copy_checkpoint(this: &kv_client::Admin, dir: &str) { let _ = async move { let _: Result<kv_api::admin::CheckpointReport, kv_client::Error> = kv_client::Admin::copy_checkpoint(this, dir).await; }; }
fn admin_begin_backup(this: &kv_client::Admin) { let _ = async move { let _: Result<kv_api::backup::PinnedBackup, kv_client::Error> = kv_client::Admin::begin_backup(this).await; }; }
fn admin_backup_files(this: &kv_client::Admin, backup: u64, after: &str) { let _ = async move { let _: Result<Vec<kv_api::backup::BackupFile>, kv_client::Error> = kv_client::Admin::backup_files(this, backup, after).await; }; }
fn admin_read_backup(this: &kv_client::Admin, backup: u64, file: &str, offset: u64, length: u32) { let _ = async move { let _: Result<kv_api::backup::BackupPart, kv_client::Error> = kv_client::Admin::read_backup(this, backup, file, offset, length).await; }; }
fn admin_end_backup(this: &kv_client::Admin, backup: u64) { let _ = async move { let _: Result<(), kv_client::Error> = kv_client::Admin::end_backup(this, backup).await; }; }
fn batch_put_with_ttl<K, V>(this: kv_client::Batch, key: impl kv_client::IntoBytes<K>, value: impl kv_client::IntoBytes<V>, time: std::time::Duration) { let _: kv_client::Batch = kv_client::Batch::put_with_ttl(this, key, value, time); }
fn batch_push_put_with_ttl<K, V>(this: &mut kv_client::Batch, key: impl kv_client::IntoBytes<K>, value: impl kv_client::IntoBytes<V>, time: std::time::Duration) { kv_client::Batch::push_put_with_ttl(this, key, value, time); }
has_traits!(kv_client::Borrowed: Send + Sync + std::fmt::Debug);
fn builder_timeout(this: kv_client::Builder, timeout: std::time::Duration) { let _: kv_client::Builder = kv_client::Builder::timeout(this, timeout); }
has_traits!(kv_client::CasOutcome: Clone + Copy + Eq + PartialEq + Send + Sync + std::fmt::Debug + From<kv_api::kv::WriteReply>);
fn client_put_with_ttl<K, V>(this: &kv_client::Client, key: impl kv_client::IntoBytes<K>, value: impl kv_client::IntoBytes<V>, time: std::time::Duration) { let _ = async move { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::Client::put_with_ttl(this, key, value, time).await; }; }
fn client_compare_and_delete<F>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>, expect: kv_api::kv::Expect) { let _ = async move { let _: Result<kv_client::CasOutcome, kv_client::Error> = kv_client::Client::compare_and_delete(this, key, expect).await; }; }
fn client_connect<F>(endpoints: impl kv_client::IntoEndpoints<F>) { let _ = async move { let _: Result<kv_client::Client, kv_client::Error> = kv_client::Client::connect(endpoints).await; }; }
fn client_raw(this: &kv_client::Client) { let _: kv_client::Client = kv_client::Client::raw(this); }
fn client_multi_get<F, K: kv_client::IntoBytes<F>>(this: &kv_client::Client, keys: impl IntoIterator<Item = K>) { let _ = async move { let _: Result<Vec<Option<kv_client::Value>>, kv_client::Error> = kv_client::Client::multi_get(this, keys).await; }; }
fn client_exists<F>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>) { let _ = async move { let _: Result<bool, kv_client::Error> = kv_client::Client::exists(this, key).await; }; }
fn client_count(this: &kv_client::Client, scan: kv_client::Scan) { let _ = async move { let _: Result<u64, kv_client::Error> = kv_client::Client::count(this, scan).await; }; }
fn client_delete_prefix<F>(this: &kv_client::Client, prefix: impl kv_client::IntoBytes<F>) { let _ = async move { let _: Result<u64, kv_client::Error> = kv_client::Client::delete_prefix(this, prefix).await; }; }
fn client_delete_range(this: &kv_client::Client, range: kv_client::Scan) { let _ = async move { let _: Result<u64, kv_client::Error> = kv_client::Client::delete_range(this, range).await; }; }
fn client_delete_keys(this: &kv_client::Client, keys: impl futures::Stream<Item = Result<bytes::Bytes, kv_client::Error>>) { let _ = async move { let _: Result<u64, kv_client::Error> = kv_client::Client::delete_keys(this, keys).await; }; }
fn client_update<K, V, N: kv_client::IntoBytes<V>>(this: &kv_client::Client, key: impl kv_client::IntoBytes<K>, change: impl FnMut(Option<&kv_client::Value>) -> N) { let _ = async move { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::Client::update(this, key, change).await; }; }
fn client_compare_value_and_set<K, V>(this: &kv_client::Client, key: impl kv_client::IntoBytes<K>, expected: impl AsRef<[u8]>, value: impl kv_client::IntoBytes<V>) { let _ = async move { let _: Result<kv_client::CasOutcome, kv_client::Error> = kv_client::Client::compare_value_and_set(this, key, expected, value).await; }; }
fn client_list(this: &kv_client::Client, scan: kv_client::Scan) { let _ = kv_client::Client::list(this, scan); }
fn client_put_stream<F, E: std::fmt::Display>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>, content: impl futures::Stream<Item = Result<bytes::Bytes, E>> + Send) { let _ = async move { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::Client::put_stream(this, key, content).await; }; }
fn client_delete_object<F>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>) { let _ = async move { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::Client::delete_object(this, key).await; }; }
fn client_walk(this: &kv_client::Client, scan: kv_client::Scan) { let _ = kv_client::Client::walk(this, scan); }
fn error_tls_variant(endpoint: String, reason: kv_api::transport::TlsError) -> kv_client::Error { kv_client::Error::Tls { endpoint, reason } }
fn error_denied_variant(a0: String) -> kv_client::Error { kv_client::Error::Denied(a0.into()) }
fn error_content_variant(a0: String) -> kv_client::Error { kv_client::Error::Content(a0.into()) }
fn into_bytes_into_bytes<X: kv_client::IntoBytes<Form>, Form>(this: X) { let _: bytes::Bytes = <X as kv_client::IntoBytes<Form>>::into_bytes(this); }
fn into_endpoints_into_endpoints<X: kv_client::IntoEndpoints<Form>, Form>(this: X) { let _: Vec<String> = <X as kv_client::IntoEndpoints<Form>>::into_endpoints(this); }
has_traits!(kv_client::OneText: Send + Sync + std::fmt::Debug);
has_traits!(kv_client::Owned: Send + Sync + std::fmt::Debug);
fn scan_reverse(this: kv_client::Scan) { let _: kv_client::Scan = kv_client::Scan::reverse(this); }
fn scan_value_bytes_max(this: kv_client::Scan, bytes: u64) { let _: kv_client::Scan = kv_client::Scan::value_bytes_max(this, bytes); }
fn blocking_client_connect<F>(endpoints: impl kv_client::IntoEndpoints<F>) { let _: Result<kv_client::blocking::Client, kv_client::Error> = kv_client::blocking::Client::connect(endpoints); }
fn blocking_client_new(builder: kv_client::Builder) { let _: Result<kv_client::blocking::Client, kv_client::Error> = kv_client::blocking::Client::new(builder); }
fn blocking_client_inner(this: &kv_client::blocking::Client) { let _: &kv_client::Client = kv_client::blocking::Client::inner(this); }
fn blocking_client_wait<T>(this: &kv_client::blocking::Client, call: impl Future<Output = T>) { let _: T = kv_client::blocking::Client::wait(this, call); }
fn blocking_client_get<F>(this: &kv_client::blocking::Client, key: impl kv_client::IntoBytes<F>) { let _: Result<Option<kv_client::Value>, kv_client::Error> = kv_client::blocking::Client::get(this, key); }
fn blocking_client_put<K, V>(this: &kv_client::blocking::Client, key: impl kv_client::IntoBytes<K>, value: impl kv_client::IntoBytes<V>) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::blocking::Client::put(this, key, value); }
fn blocking_client_put_with_ttl<K, V>(this: &kv_client::blocking::Client, key: impl kv_client::IntoBytes<K>, value: impl kv_client::IntoBytes<V>, time: std::time::Duration) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::blocking::Client::put_with_ttl(this, key, value, time); }
fn blocking_client_delete<F>(this: &kv_client::blocking::Client, key: impl kv_client::IntoBytes<F>) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::blocking::Client::delete(this, key); }
fn blocking_client_write(this: &kv_client::blocking::Client, batch: kv_client::Batch) { let _: Result<kv_api::kv::WriteReply, kv_client::Error> = kv_client::blocking::Client::write(this, batch); }
fn blocking_client_compare_and_set<K, V>(this: &kv_client::blocking::Client, key: impl kv_client::IntoBytes<K>, expect: kv_api::kv::Expect, value: impl kv_client::IntoBytes<V>) { let _: Result<kv_client::CasOutcome, kv_client::Error> = kv_client::blocking::Client::compare_and_set(this, key, expect, value); }
fn blocking_client_scan(this: &kv_client::blocking::Client, scan: kv_client::Scan) { let _: kv_client::blocking::Items = kv_client::blocking::Client::scan(this, scan); }
has_traits!(kv_client::blocking::Items: Send + std::fmt::Debug + Iterator);
async fn admin_notices(this: &kv_client::Admin) { let _: Result<Vec<kv_api::admin::Problem>, kv_client::Error> = kv_client::Admin::notices(this).await; }
async fn admin_kept_data_2(this: &kv_client::Admin) { let _: Result<Vec<kv_api::admin::KeptData>, kv_client::Error> = kv_client::Admin::kept_data(this).await; }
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
async fn client_get_stream_range<F>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>, range: impl std::ops::RangeBounds<u64>) { let _: Result<Option<kv_client::ValueStream>, kv_client::Error> = kv_client::Client::get_stream_range(this, key, range).await; }
async fn client_get_stream_at<F>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>, revision: kv_api::kv::Revision, range: impl std::ops::RangeBounds<u64>) { let _: Result<Option<kv_client::ValueStream>, kv_client::Error> = kv_client::Client::get_stream_at(this, key, revision, range).await; }
async fn client_transaction<T, F: Future<Output = Result<T, kv_client::Error>>>(this: &kv_client::Client, body: impl FnMut(kv_client::Transaction) -> F) { let _: Result<T, kv_client::Error> = kv_client::Client::transaction(this, body).await; }
async fn client_put_reader<F>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>, reader: impl tokio::io::AsyncRead + Send, options: kv_client::PutOptions) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::Client::put_reader(this, key, reader, options).await; }
async fn client_put_stream_with<F, E: std::fmt::Display>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>, content: impl futures::Stream<Item = Result<bytes::Bytes, E>> + Send, options: kv_client::PutOptions) { let _: Result<kv_api::kv::Revision, kv_client::Error> = kv_client::Client::put_stream_with(this, key, content, options).await; }
async fn client_upload<F, E: std::fmt::Display>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>, content: impl futures::Stream<Item = Result<bytes::Bytes, E>> + Send) { let _: Result<kv_client::Upload, kv_client::Error> = kv_client::Client::upload(this, key, content).await; }
async fn client_uploads(this: &kv_client::Client, range: kv_client::Scan) { let _: Result<Vec<kv_api::uploads::UnfinishedUpload>, kv_client::Error> = kv_client::Client::uploads(this, range).await; }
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
async fn admin_add_s3_user(this: &kv_client::Admin, user: &kv_api::users::User) { let _: Result<kv_api::users::Token, kv_client::Error> = kv_client::Admin::add_s3_user(this, user).await; }
has_traits!(kv_client::Admin: Clone + std::fmt::Debug);
fn batch_attributes(this: kv_client::Batch, attributes: &kv_api::attributes::Attributes) { let _: kv_client::Batch = kv_client::Batch::attributes(this, attributes); }
has_traits!(kv_client::Batch: Clone + Default + PartialEq + Eq + std::fmt::Debug);
fn browse_prefix<F>(prefix: impl kv_client::IntoBytes<F>) { let _: kv_client::Browse = kv_client::Browse::prefix(prefix); }
fn browse_delimiter<F>(this: kv_client::Browse, delimiter: impl kv_client::IntoBytes<F>) { let _: kv_client::Browse = kv_client::Browse::delimiter(this, delimiter); }
fn browse_after<F>(this: kv_client::Browse, name: impl kv_client::IntoBytes<F>) { let _: kv_client::Browse = kv_client::Browse::after(this, name); }
fn browse_limit(this: kv_client::Browse, entries: u64) { let _: kv_client::Browse = kv_client::Browse::limit(this, entries); }
has_traits!(kv_client::Browse: Clone + std::fmt::Debug + Default + PartialEq + Eq);
has_traits!(kv_client::BrowseEntry: Clone + std::fmt::Debug + PartialEq + Eq);
fn browse_entry_key_variant(a0: kv_client::KeyInfo) { let _ = kv_client::BrowseEntry::Key(a0); }
fn browse_entry_folder_variant(a0: bytes::Bytes) { let _ = kv_client::BrowseEntry::Folder(a0); }
has_traits!(kv_client::Builder: Default);
async fn client_info<F>(this: &kv_client::Client, key: impl kv_client::IntoBytes<F>) { let _: Result<Option<kv_client::KeyInfo>, kv_client::Error> = kv_client::Client::info(this, key).await; }
fn client_browse(this: &kv_client::Client, browse: kv_client::Browse) { fn is(_: impl futures::Stream<Item = Result<kv_client::BrowseEntry, kv_client::Error>> + Send + Unpin) {} is(kv_client::Client::browse(this, browse)); }
fn client_resume_at(this: &kv_client::Client, range: kv_client::Scan, position: &kv_client::StorePosition) { let _: kv_client::Watch = kv_client::Client::resume_at(this, range, position); }
has_traits!(kv_client::Client: Clone + std::fmt::Debug);
fn error_cause(this: &kv_client::Error) { let _: Option<kv_api::Cause> = kv_client::Error::cause(this); }
has_traits!(kv_client::Error: Clone + std::fmt::Debug + PartialEq + Eq);
has_traits!(kv_client::KeyInfo: Clone + std::fmt::Debug + PartialEq + Eq);
fn key_info_fields(this: kv_client::KeyInfo) { let _: bytes::Bytes = this.key; let _: kv_api::kv::Revision = this.revision; let _: u64 = this.value_bytes; let _: Option<u64> = this.expires_at; let _: Option<u64> = this.written_at; let _: kv_api::attributes::Attributes = this.attributes; }
has_traits!(kv_client::Scan: Clone + std::fmt::Debug + Default + PartialEq + Eq);
fn store_position_single(this: &kv_client::StorePosition) { let _: Option<kv_api::watch::WatchPosition> = kv_client::StorePosition::single(this); }
has_traits!(kv_client::StorePosition: Clone + std::fmt::Debug + PartialEq + Eq + std::hash::Hash + From<kv_api::watch::WatchPosition> + std::fmt::Display + std::str::FromStr);
async fn transaction_add(this: &kv_client::Transaction, key: impl AsRef<[u8]>, summand: i64) { let _: Result<i64, kv_client::Error> = kv_client::Transaction::add(this, key, summand).await; }
has_traits!(kv_client::Value: Clone + PartialEq + Eq + std::fmt::Debug);
fn value_stream_info(this: &kv_client::ValueStream) { let _: kv_client::KeyInfo = kv_client::ValueStream::info(this); }
async fn watch_store_position(this: &mut kv_client::Watch) { let _: Result<kv_client::StorePosition, kv_client::Error> = kv_client::Watch::store_position(this).await; }
fn blocking_transaction_add(this: &kv_client::blocking::BlockingTransaction<'_>, key: impl AsRef<[u8]>, summand: i64) { let _: Result<i64, kv_client::Error> = kv_client::blocking::BlockingTransaction::add(this, key, summand); }
has_traits!(kv_client::blocking::Client: Clone + std::fmt::Debug);
