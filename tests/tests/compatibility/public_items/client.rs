//! Visible items of `kv-client` in commit 77e30fb1.

use std::fmt::Debug;
use std::fmt::Display;
use std::hash::Hash;
use std::ops::Deref;
use std::ops::RangeBounds;
use std::panic::RefUnwindSafe;
use std::panic::UnwindSafe;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use futures::Stream;
use futures::stream::BoxStream;
use kv_client::*;
use serde::Serialize;
use tokio::io::AsyncRead;

has_traits!(Admin: Clone + Debug + Send + Sync + Unpin);
fn admin_on(this: Admin, node: impl Into<String>) { let _: Admin = Admin::on(this, node); }
async fn admin_cluster_status(this: &Admin) { let _: Result<ClusterStatus, Error> = Admin::cluster_status(this).await; }
async fn admin_cluster_health(this: &Admin) { let _: Result<ClusterHealth, Error> = Admin::cluster_health(this).await; }
async fn admin_notices(this: &Admin) { let _: Result<Vec<Problem>, Error> = Admin::notices(this).await; }
async fn admin_kept_data(this: &Admin) { let _: Result<Vec<KeptData>, Error> = Admin::kept_data(this).await; }
async fn admin_overview(this: &Admin, recount: bool) { let _: Result<String, Error> = Admin::overview(this, recount).await; }
async fn admin_prefix_usage(this: &Admin, prefix: &[u8], limit: u32) { let _: Result<_, Error> = Admin::prefix_usage(this, prefix, limit).await; }
async fn admin_key_history(this: &Admin, key: &[u8], limit: u32) { let _: Result<_, Error> = Admin::key_history(this, key, limit).await; }
async fn admin_cold_status(this: &Admin, with_files: bool) { let _: Result<String, Error> = Admin::cold_status(this, with_files).await; }
async fn admin_recall(this: &Admin, files: Option<&[u64]>) { let _: Result<_, Error> = Admin::recall(this, files).await; }
async fn admin_verify_cold(this: &Admin) { let _: Result<VerifyReport, Error> = Admin::verify_cold(this).await; }
async fn admin_scrub(this: &Admin, run: bool) { let _: Result<ScrubReport, Error> = Admin::scrub(this, run).await; }
async fn admin_compare_contents(this: &Admin) { let _: Result<_, Error> = Admin::compare_contents(this).await; }
async fn admin_rebuild_node(this: &Admin, id: u64) { let _: Result<(), Error> = Admin::rebuild_node(this, id).await; }
async fn admin_trust_clock(this: &Admin) { let _: Result<(), Error> = Admin::trust_clock(this).await; }
async fn admin_replace_node(this: &Admin, old: u64, new: u64, address: &str) { let _: Result<(), Error> = Admin::replace_node(this, old, new, address).await; }
async fn admin_members(this: &Admin) { let _: Result<Vec<Member>, Error> = Admin::members(this).await; }
async fn admin_change_members(this: &Admin, change: &MemberChange, dry_run: bool) { let _: Result<MembersChange, Error> = Admin::change_members(this, change, dry_run).await; }
async fn admin_add_user(this: &Admin, user: &User) { let _: Result<Token, Error> = Admin::add_user(this, user).await; }
async fn admin_add_s3_user(this: &Admin, user: &User) { let _: Result<Token, Error> = Admin::add_s3_user(this, user).await; }
async fn admin_users(this: &Admin) { let _: Result<Vec<User>, Error> = Admin::users(this).await; }
async fn admin_remove_user(this: &Admin, name: &str) { let _: Result<bool, Error> = Admin::remove_user(this, name).await; }
async fn admin_segments(this: &Admin) { let _: Result<Vec<SegmentStatus>, Error> = Admin::segments(this).await; }
async fn admin_verify(this: &Admin) { let _: Result<VerifyReport, Error> = Admin::verify(this).await; }
async fn admin_transfer_leader(this: &Admin, to: u64) { let _: Result<(), Error> = Admin::transfer_leader(this, to).await; }
async fn admin_flush(this: &Admin) { let _: Result<(), Error> = Admin::flush(this).await; }
async fn admin_gc_status(this: &Admin, any_garbage: bool) { let _: Result<GcStatus, Error> = Admin::gc_status(this, any_garbage).await; }
async fn admin_gc_run(this: &Admin) { let _: Result<Vec<GcRun>, Error> = Admin::gc_run(this).await; }
async fn admin_gc_pause(this: &Admin, paused: bool) { let _: Result<(), Error> = Admin::gc_pause(this, paused).await; }
async fn admin_stats(this: &Admin) { let _: Result<Stats, Error> = Admin::stats(this).await; }
async fn admin_compact(this: &Admin, from: Bytes, to: Option<Bytes>) { let _: Result<CompactReport, Error> = Admin::compact(this, from, to).await; }
async fn admin_checkpoint(this: &Admin, dir: &str) { let _: Result<CheckpointReport, Error> = Admin::checkpoint(this, dir).await; }
async fn admin_copy_checkpoint(this: &Admin, dir: &str) { let _: Result<CheckpointReport, Error> = Admin::copy_checkpoint(this, dir).await; }
async fn admin_verify_tables(this: &Admin) { let _: Result<TablesReport, Error> = Admin::verify_tables(this).await; }
async fn admin_begin_backup(this: &Admin) { let _: Result<PinnedBackup, Error> = Admin::begin_backup(this).await; }
async fn admin_backup_files(this: &Admin, backup: u64, after: &str) { let _: Result<Vec<BackupFile>, Error> = Admin::backup_files(this, backup, after).await; }
async fn admin_read_backup(this: &Admin, backup: u64, file: &str, offset: u64, length: u32) { let _: Result<BackupPart, Error> = Admin::read_backup(this, backup, file, offset, length).await; }
async fn admin_end_backup(this: &Admin, backup: u64) { let _: Result<(), Error> = Admin::end_backup(this, backup).await; }

has_traits!(Attributes: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
fn attributes_new() { let _: Attributes = Attributes::new(); }
fn attributes_with_header(this: Attributes, header: ContentHeader, text: impl Into<String>) { let _: Attributes = Attributes::with_header(this, header, text); }
fn attributes_with_metadata(this: Attributes, name: &str, text: impl Into<String>) { let _: Attributes = Attributes::with_metadata(this, name, text); }
fn attributes_header(this: &Attributes, header: ContentHeader) { let _: Option<&str> = Attributes::header(this, header); }
fn attributes_content_type(this: &Attributes) { let _: Option<&str> = Attributes::content_type(this); }
fn attributes_metadata(this: &Attributes, name: &str) { let _: Option<&str> = Attributes::metadata(this, name); }
fn attributes_all_metadata(this: &Attributes) { fn is<'a>(_: impl Iterator<Item = (&'a str, &'a str)>) {} is(Attributes::all_metadata(this)); }

has_traits!(BackupFile: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&BackupFile) = |this| { let _: &String = &this.name; let _: &u64 = &this.bytes; let _: &u64 = &this.identity; };

has_traits!(BackupPart: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&BackupPart) = |this| { let _: &Bytes = &this.bytes; let _: &u64 = &this.checksum; };

has_traits!(Batch: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
fn batch_put_upload(this: Batch, upload: Upload, ttl: impl Into<Ttl>) { let _: Batch = Batch::put_upload(this, upload, ttl); }
fn batch_new() { let _: Batch = Batch::new(); }
fn batch_put<K, V>(this: Batch, key: impl IntoBytes<K>, value: impl IntoBytes<V>) { let _: Batch = Batch::put(this, key, value); }
fn batch_put_with_ttl<K, V>(this: Batch, key: impl IntoBytes<K>, value: impl IntoBytes<V>, time: Duration) { let _: Batch = Batch::put_with_ttl(this, key, value, time); }
fn batch_delete<F>(this: Batch, key: impl IntoBytes<F>) { let _: Batch = Batch::delete(this, key); }
fn batch_put_keep_ttl<K, V>(this: Batch, key: impl IntoBytes<K>, value: impl IntoBytes<V>) { let _: Batch = Batch::put_keep_ttl(this, key, value); }
fn batch_add(this: Batch, key: impl AsRef<[u8]>, summand: i64) { let _: Batch = Batch::add(this, key, summand); }
fn batch_check<F>(this: Batch, key: impl IntoBytes<F>, expect: Expect) { let _: Batch = Batch::check(this, key, expect); }
fn batch_attributes(this: Batch, attributes: &Attributes) { let _: Batch = Batch::attributes(this, attributes); }
fn batch_push_put<K, V>(this: &mut Batch, key: impl IntoBytes<K>, value: impl IntoBytes<V>) { Batch::push_put(this, key, value); }
fn batch_push_put_with_ttl<K, V>(this: &mut Batch, key: impl IntoBytes<K>, value: impl IntoBytes<V>, time: Duration) { Batch::push_put_with_ttl(this, key, value, time); }
fn batch_push_delete<F>(this: &mut Batch, key: impl IntoBytes<F>) { Batch::push_delete(this, key); }
fn batch_ops_count(this: &Batch) { let _: u64 = Batch::ops_count(this); }
fn batch_payload_bytes(this: &Batch) { let _: u64 = Batch::payload_bytes(this); }
fn batch_is_empty(this: &Batch) { let _: bool = Batch::is_empty(this); }

has_traits!(Borrowed: Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);

has_traits!(Browse: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
fn browse_prefix<F>(prefix: impl IntoBytes<F>) { let _: Browse = Browse::prefix(prefix); }
fn browse_delimiter<F>(this: Browse, delimiter: impl IntoBytes<F>) { let _: Browse = Browse::delimiter(this, delimiter); }
fn browse_after<F>(this: Browse, name: impl IntoBytes<F>) { let _: Browse = Browse::after(this, name); }
fn browse_limit(this: Browse, entries: u64) { let _: Browse = Browse::limit(this, entries); }

has_traits!(BrowseEntry: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&BrowseEntry) = |this| if let BrowseEntry::Key(a) = this { let _: &KeyInfo = a; };
const _: fn(&BrowseEntry) = |this| if let BrowseEntry::Folder(a) = this { let _: &Bytes = a; };

has_traits!(Builder: Default + Send + Sync + Unpin);
fn builder_endpoints<F>(this: Builder, endpoints: impl IntoEndpoints<F>) { let _: Builder = Builder::endpoints(this, endpoints); }
fn builder_timeout(this: Builder, timeout: Duration) { let _: Builder = Builder::timeout(this, timeout); }
fn builder_deadline(this: Builder, deadline: Duration) { let _: Builder = Builder::deadline(this, deadline); }
fn builder_connect_timeout(this: Builder, timeout: Duration) { let _: Builder = Builder::connect_timeout(this, timeout); }
fn builder_bulk_connections(this: Builder, connections: usize) { let _: Builder = Builder::bulk_connections(this, connections); }
fn builder_retry_unknown_writes(this: Builder, yes: bool) { let _: Builder = Builder::retry_unknown_writes(this, yes); }
fn builder_seed(this: Builder, seed: u64) { let _: Builder = Builder::seed(this, seed); }
fn builder_dialer(this: Builder, dialer: impl Dialer) { let _: Builder = Builder::dialer(this, dialer); }
fn builder_tls(this: Builder, tls: Tls) { let _: Builder = Builder::tls(this, tls); }
fn builder_token(this: Builder, token: impl Into<String>) { let _: Builder = Builder::token(this, token); }
fn builder_build(this: Builder) { let _: Result<Client, Error> = Builder::build(this); }

has_traits!(CasOutcome: Clone + Copy + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + From<WriteOutcome>);
const _: fn(&CasOutcome) = |this| if let CasOutcome::Done { revision } = this { let _: &Revision = revision; };
const _: fn(&CasOutcome) = |this| if let CasOutcome::Conflict { current } = this { let _: &Option<Revision> = current; };

has_traits!(Cause: Clone + Copy + Debug + PartialEq + Eq + Hash + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: [Cause; 6] = [Cause::NoToken, Cause::UnknownToken, Cause::Replaced, Cause::DiskFull, Cause::TooManyUploads, Cause::TooManyUploadBytes];
const _: [Cause; 6] = [Cause::UploadEnded, Cause::HttpServer, Cause::NotAMember, Cause::FeatureOff, Cause::SpansUnits, Cause::GroupDown];
const _: [Cause; 3] = [Cause::QuotaReached, Cause::GroupDetached, Cause::KeysLost];

has_traits!(Change: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&Change) = |this| { let _: &Bytes = &this.key; let _: &Revision = &this.revision; let _: &Option<ChangedValue> = &this.put; };

has_traits!(ChangeKind: Clone + Copy + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: [ChangeKind; 5] = [ChangeKind::Put, ChangeKind::Delete, ChangeKind::DeleteMarker, ChangeKind::VersionRemoved, ChangeKind::Amendment];

has_traits!(ChangedValue: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&ChangedValue) = |this| { let _: &u64 = &this.value_bytes; let _: &Option<u64> = &this.expires_at; let _: &Option<u32> = &this.log_expiry; let _: &Option<Bytes> = &this.value; };

has_traits!(CheckpointReport: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&CheckpointReport) = |this| { let _: &u64 = &this.node_id; let _: &String = &this.dir; let _: &u64 = &this.files; let _: &u64 = &this.bytes; };

has_traits!(Client: Clone + Debug + Send + Sync + Unpin);
fn client_admin(this: &Client) { let _: Admin = Client::admin(this); }
fn client_builder() { let _: Builder = Client::builder(); }
async fn client_connect<F>(endpoints: impl IntoEndpoints<F>) { let _: Result<Client, Error> = Client::connect(endpoints).await; }
fn client_with_deadline(this: &Client, deadline: Duration) { let _: Client = Client::with_deadline(this, deadline); }
fn client_stale(this: &Client) { let _: Client = Client::stale(this); }
fn client_reading_nearby(this: &Client) { let _: Client = Client::reading_nearby(this); }
fn client_raw(this: &Client) { let _: Client = Client::raw(this); }
async fn client_limits(this: &Client) { let _: Result<Limits, Error> = Client::limits(this).await; }
fn client_feed(this: &Client, name: &str) { let _: Feed = Client::feed(this, name); }
async fn client_get_stream<F>(this: &Client, key: impl IntoBytes<F>) { let _: Result<Option<ValueStream>, Error> = Client::get_stream(this, key).await; }
async fn client_get_stream_range<F>(this: &Client, key: impl IntoBytes<F>, range: impl RangeBounds<u64>) { let _: Result<Option<ValueStream>, Error> = Client::get_stream_range(this, key, range).await; }
async fn client_get_stream_at<F>(this: &Client, key: impl IntoBytes<F>, revision: Revision, range: impl RangeBounds<u64>) { let _: Result<Option<ValueStream>, Error> = Client::get_stream_at(this, key, revision, range).await; }
async fn client_convert_objects(this: &Client, range: Scan, delete_unused: bool) { let _: Result<Conversion, Error> = Client::convert_objects(this, range, delete_unused).await; }
async fn client_get<F>(this: &Client, key: impl IntoBytes<F>) { let _: Result<Option<Value>, Error> = Client::get(this, key).await; }
async fn client_get_at<F>(this: &Client, key: impl IntoBytes<F>, revision: Revision) { let _: Result<Option<Value>, Error> = Client::get_at(this, key, revision).await; }
async fn client_multi_get<F, K: IntoBytes<F>>(this: &Client, keys: impl IntoIterator<Item = K>) { let _: Result<Vec<Option<Value>>, Error> = Client::multi_get(this, keys).await; }
async fn client_get_range<F>(this: &Client, key: impl IntoBytes<F>, offset: u64, length: u64) { let _: Result<Option<Value>, Error> = Client::get_range(this, key, offset, length).await; }
async fn client_get_range_at<F>(this: &Client, key: impl IntoBytes<F>, revision: Revision, offset: u64, length: u64) { let _: Result<Option<Value>, Error> = Client::get_range_at(this, key, revision, offset, length).await; }
async fn client_exists<F>(this: &Client, key: impl IntoBytes<F>) { let _: Result<bool, Error> = Client::exists(this, key).await; }
async fn client_info<F>(this: &Client, key: impl IntoBytes<F>) { let _: Result<Option<KeyInfo>, Error> = Client::info(this, key).await; }
fn client_browse(this: &Client, browse: Browse) { fn is(_: impl Stream<Item = Result<BrowseEntry, Error>> + Send + Unpin) {} is(Client::browse(this, browse)); }
fn client_scan(this: &Client, scan: Scan) { let _: BoxStream<'static, Result<Item, Error>> = Client::scan(this, scan); }
fn client_walk(this: &Client, scan: Scan) { fn is(_: impl Stream<Item = Result<Item, Error>> + Send) {} is(Client::walk(this, scan)); }
fn client_list(this: &Client, scan: Scan) { fn is(_: impl Stream<Item = Result<Item, Error>> + Send) {} is(Client::list(this, scan)); }
async fn client_count(this: &Client, scan: Scan) { let _: Result<u64, Error> = Client::count(this, scan).await; }
async fn client_put_stream<F, E: Display>(this: &Client, key: impl IntoBytes<F>, content: impl Stream<Item = Result<Bytes, E>> + Send) { let _: Result<Revision, Error> = Client::put_stream(this, key, content).await; }
async fn client_put_reader<F>(this: &Client, key: impl IntoBytes<F>, reader: impl AsyncRead + Send, options: PutOptions) { let _: Result<Revision, Error> = Client::put_reader(this, key, reader, options).await; }
async fn client_put_stream_with<F, E: Display>(this: &Client, key: impl IntoBytes<F>, content: impl Stream<Item = Result<Bytes, E>> + Send, options: PutOptions) { let _: Result<Revision, Error> = Client::put_stream_with(this, key, content, options).await; }
async fn client_upload<F, E: Display>(this: &Client, key: impl IntoBytes<F>, content: impl Stream<Item = Result<Bytes, E>> + Send) { let _: Result<Upload, Error> = Client::upload(this, key, content).await; }
async fn client_uploads(this: &Client, range: Scan) { let _: Result<Vec<UnfinishedUpload>, Error> = Client::uploads(this, range).await; }
async fn client_end_upload(this: &Client, name: UploadName) { let _: Result<(), Error> = Client::end_upload(this, name).await; }
fn client_mirror(this: &Client, range: Scan) { let _: BoxStream<'static, Result<Mirrored, Error>> = Client::mirror(this, range); }
fn client_watch(this: &Client, range: Scan, after: Option<Revision>) { let _: Watch = Client::watch(this, range, after); }
fn client_resume(this: &Client, range: Scan, position: WatchPosition) { let _: Watch = Client::resume(this, range, position); }
fn client_resume_at(this: &Client, range: Scan, position: &StorePosition) { let _: Watch = Client::resume_at(this, range, position); }
async fn client_delete_prefix<F>(this: &Client, prefix: impl IntoBytes<F>) { let _: Result<u64, Error> = Client::delete_prefix(this, prefix).await; }
async fn client_delete_range(this: &Client, range: Scan) { let _: Result<u64, Error> = Client::delete_range(this, range).await; }
async fn client_delete_keys(this: &Client, keys: impl Stream<Item = Result<Bytes, Error>>) { let _: Result<u64, Error> = Client::delete_keys(this, keys).await; }
async fn client_transaction<T, F: Future<Output = Result<T, Error>>>(this: &Client, body: impl FnMut(Transaction) -> F) { let _: Result<T, Error> = Client::transaction(this, body).await; }
async fn client_update<K, V, N: IntoBytes<V>>(this: &Client, key: impl IntoBytes<K>, change: impl FnMut(Option<&Value>) -> N) { let _: Result<Revision, Error> = Client::update(this, key, change).await; }
async fn client_update_with_ttl<K, V, N: IntoBytes<V>>(this: &Client, key: impl IntoBytes<K>, ttl: impl Into<Ttl>, change: impl FnMut(Option<&Value>) -> N) { let _: Result<Revision, Error> = Client::update_with_ttl(this, key, ttl, change).await; }
async fn client_touch(this: &Client, key: impl AsRef<[u8]>, ttl: impl Into<Ttl>) { let _: Result<Option<Revision>, Error> = Client::touch(this, key, ttl).await; }
async fn client_compare_value_and_set<K, V>(this: &Client, key: impl IntoBytes<K>, expected: impl AsRef<[u8]>, value: impl IntoBytes<V>) { let _: Result<CasOutcome, Error> = Client::compare_value_and_set(this, key, expected, value).await; }
async fn client_put<K, V>(this: &Client, key: impl IntoBytes<K>, value: impl IntoBytes<V>) { let _: Result<Revision, Error> = Client::put(this, key, value).await; }
async fn client_put_with_ttl<K, V>(this: &Client, key: impl IntoBytes<K>, value: impl IntoBytes<V>, time: Duration) { let _: Result<Revision, Error> = Client::put_with_ttl(this, key, value, time).await; }
async fn client_delete<F>(this: &Client, key: impl IntoBytes<F>) { let _: Result<Revision, Error> = Client::delete(this, key).await; }
async fn client_delete_object<F>(this: &Client, key: impl IntoBytes<F>) { let _: Result<Revision, Error> = Client::delete_object(this, key).await; }
async fn client_add(this: &Client, key: impl AsRef<[u8]>, summand: i64) { let _: Result<i64, Error> = Client::add(this, key, summand).await; }
async fn client_commit(this: &Client, batch: Batch) { let _: Result<Revision, Error> = Client::commit(this, batch).await; }
async fn client_commit_with_sums(this: &Client, batch: Batch) { let _: Result<(Revision, Vec<i64>), Error> = Client::commit_with_sums(this, batch).await; }
async fn client_write(this: &Client, batch: Batch) { let _: Result<WriteOutcome, Error> = Client::write(this, batch).await; }
async fn client_compare_and_set<K, V>(this: &Client, key: impl IntoBytes<K>, expect: Expect, value: impl IntoBytes<V>) { let _: Result<CasOutcome, Error> = Client::compare_and_set(this, key, expect, value).await; }
async fn client_compare_and_set_with_ttl<K, V>(this: &Client, key: impl IntoBytes<K>, expect: Expect, value: impl IntoBytes<V>, ttl: impl Into<Ttl>) { let _: Result<CasOutcome, Error> = Client::compare_and_set_with_ttl(this, key, expect, value, ttl).await; }
async fn client_compare_and_delete<F>(this: &Client, key: impl IntoBytes<F>, expect: Expect) { let _: Result<CasOutcome, Error> = Client::compare_and_delete(this, key, expect).await; }

has_traits!(ClusterHealth: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&ClusterHealth) = |this| { let _: &String = &this.cluster_id; let _: &u64 = &this.node_id; let _: &Option<u64> = &this.leader_id; let _: &Vec<Problem> = &this.problems; };

has_traits!(ClusterStatus: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&ClusterStatus) = |this| { let _: &String = &this.cluster_id; let _: &Option<u64> = &this.leader_id; let _: &Vec<NodeStatus> = &this.nodes; };

has_traits!(CompactReport: Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&CompactReport) = |this| { let _: &u64 = &this.node_id; let _: &_ = &this.before; let _: &_ = &this.after; };

has_traits!(ContentHeader: Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: [ContentHeader; 6] = [ContentHeader::ContentType, ContentHeader::ContentEncoding, ContentHeader::ContentDisposition, ContentHeader::ContentLanguage, ContentHeader::CacheControl, ContentHeader::Expires];
const _: &[ContentHeader] = ContentHeader::ALL;
fn content_header_name(this: ContentHeader) { let _: &'static str = ContentHeader::name(this); }

has_traits!(Conversion: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&Conversion) = |this| { let _: &u64 = &this.converted; let _: &u64 = &this.unused_parts; let _: &u64 = &this.unused_bytes; let _: &Vec<(Bytes, String)> = &this.damaged; };

has_traits!(Error: Clone + Debug + Display + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + std::error::Error);
const _: fn(&Error) = |this| if let Error::Unreachable { endpoints, last } = this { let _: &Vec<String> = endpoints; let _: &str = last; };
const _: fn(&Error) = |this| if let Error::NotKvnode { endpoint, reason } = this { let _: &str = endpoint; let _: &str = reason; };
const _: fn(&Error) = |this| if let Error::VersionMismatch { endpoint, ours, theirs } = this { let _: &str = endpoint; let _: &u16 = ours; let _: &u16 = theirs; };
const _: fn(&Error) = |this| if let Error::ForeignCluster { endpoint } = this { let _: &str = endpoint; };
const _: fn(&Error) = |this| if let Error::Tls { endpoint, reason } = this { let _: &str = endpoint; let _: &TlsError = reason; };
const _: fn(&Error) = |this| if let Error::Deadline { may_have_happened, last } = this { let _: &bool = may_have_happened; let _: &str = last; };
const _: fn(&Error) = |this| if let Error::TooLarge { limit, max, actual } = this { let _: &Limit = limit; let _: &u64 = max; let _: &u64 = actual; };
const _: fn(&Error) = |this| if let Error::Invalid(a) = this { let _: &str = a; };
const _: fn(&Error) = |this| if let Error::Denied(a) = this { let _: &str = a; };
const _: fn(&Error) = |this| if let Error::Content(a) = this { let _: &str = a; };
const _: fn(&Error) = |this| if let Error::Failed(a) = this { let _: &str = a; };
const _: fn(&Error) = |this| if let Error::Corrupt(a) = this { let _: &str = a; };
const _: fn(&Error) = |this| if let Error::Compacted { oldest } = this { let _: &Revision = oldest; };
const _: fn(&Error) = |this| if let Error::Refused { key, current } = this { let _: &Bytes = key; let _: &Option<Revision> = current; };
const _: fn(&Error) = |this| if let Error::Unknown(a) = this { let _: &str = a; };
const _: fn(&Error) = |this| if let Error::Protocol { endpoint, what } = this { let _: &str = endpoint; let _: &str = what; };
const _: [Error; 1] = [Error::SnapshotExpired];
fn error_may_have_happened(this: &Error) { let _: bool = Error::may_have_happened(this); }
fn error_cause(this: &Error) { let _: Option<Cause> = Error::cause(this); }
fn error_is_unreachable(this: &Error) { let _: bool = Error::is_unreachable(this); }

has_traits!(Expect: Clone + Copy + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&Expect) = |this| if let Expect::Revision(a) = this { let _: &Revision = a; };
const _: [Expect; 1] = [Expect::Absent];

has_traits!(Feed: Debug + Send + Unpin + Stream<Item = Result<FeedChange, Error>>);
async fn feed_commit(this: &mut Feed) { let _: Result<(), Error> = Feed::commit(this).await; }
fn feed_has_next(this: &Feed) { let _: bool = Feed::has_next(this); }

has_traits!(FeedChange: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned + From<Change>);
const _: fn(&FeedChange) = |this| { let _: &Change = &this.change; let _: &ChangeKind = &this.kind; let _: &Option<u64> = &this.version_id; let _: &bool = &this.is_old_version; };
const _: fn(&FeedChange) = |this| { let _: &u64 = &this.changed_at; let _: &u32 = &this.log_time; };

has_traits!(GcRun: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&GcRun) = |this| { let _: &_ = &this.plan; let _: &_ = &this.done; };

has_traits!(GcStatus: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&GcStatus) = |this| { let _: &bool = &this.paused; let _: &bool = &this.emergency; let _: &Option<_> = &this.plan; let _: &Vec<_> = &this.files; };
const _: fn(&GcStatus) = |this| { let _: &Vec<_> = &this.held; let _: &Vec<_> = &this.pins; let _: &u64 = &this.snapshots; let _: &_ = &this.totals; };
const _: fn(&GcStatus) = |this| { let _: &Option<String> = &this.last_error; };

has_traits!(Item: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&Item) = |this| { let _: &Bytes = &this.key; let _: &Revision = &this.revision; let _: &u64 = &this.value_bytes; let _: &Option<Bytes> = &this.value; };
const _: fn(&Item) = |this| { let _: &Option<u64> = &this.expires_at; };
fn item_page_bytes(this: &Item) { let _: u64 = Item::page_bytes(this); }

has_traits!(KeptData: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&KeptData) = |this| { let _: &String = &this.kept_for; let _: &u64 = &this.count; let _: &Option<u64> = &this.bytes; };

has_traits!(KeyInfo: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&KeyInfo) = |this| { let _: &Bytes = &this.key; let _: &Revision = &this.revision; let _: &u64 = &this.value_bytes; let _: &Option<u64> = &this.expires_at; };
const _: fn(&KeyInfo) = |this| { let _: &Option<u64> = &this.written_at; let _: &Attributes = &this.attributes; };

has_traits!(KvError: Clone + Debug + Display + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + std::error::Error + Serialize + serde::de::DeserializeOwned);
const _: fn(&KvError) = |this| if let KvError::NotLeader { leader } = this { let _: &Option<(u64, String)> = leader; };
const _: fn(&KvError) = |this| if let KvError::TooLarge { limit, max, actual } = this { let _: &Limit = limit; let _: &u64 = max; let _: &u64 = actual; };
const _: fn(&KvError) = |this| if let KvError::Invalid(a) = this { let _: &str = a; };
const _: fn(&KvError) = |this| if let KvError::Busy { retry_after_ms } = this { let _: &u32 = retry_after_ms; };
const _: fn(&KvError) = |this| if let KvError::Unknown(a) = this { let _: &str = a; };
const _: fn(&KvError) = |this| if let KvError::Corrupt(a) = this { let _: &str = a; };
const _: fn(&KvError) = |this| if let KvError::Unavailable(a) = this { let _: &str = a; };
const _: fn(&KvError) = |this| if let KvError::Failed(a) = this { let _: &str = a; };
const _: fn(&KvError) = |this| if let KvError::Compacted { oldest } = this { let _: &u64 = oldest; };
const _: [KvError; 1] = [KvError::SnapshotExpired];
fn kv_error_cause(this: &KvError) { let _: Option<Cause> = KvError::cause(this); }
fn kv_error_denied(why: String) { let _: KvError = KvError::denied(why); }
fn kv_error_denied_reason(this: &KvError) { let _: Option<&str> = KvError::denied_reason(this); }

has_traits!(Limit: Clone + Copy + Debug + Display + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: [Limit; 6] = [Limit::Key, Limit::Value, Limit::BatchBytes, Limit::BatchOps, Limit::Frame, Limit::Ttl];

has_traits!(Limits: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&Limits) = |this| { let _: &u32 = &this.key_bytes_max; let _: &u32 = &this.value_bytes_max; let _: &u32 = &this.batch_bytes_max; let _: &u32 = &this.batch_ops_max; };
const _: fn(&Limits) = |this| { let _: &u32 = &this.page_bytes_max; let _: &u32 = &this.frame_bytes_max; };
fn limits_frame_bytes_needed(this: &Limits) { let _: u64 = Limits::frame_bytes_needed(this); }
fn limits_validate(this: &Limits) { let _: Result<(), _> = Limits::validate(this); }
fn limits_check_key(this: &Limits, key: &[u8]) { let _: Result<(), KvError> = Limits::check_key(this, key); }
fn limits_check_stored_key(this: &Limits, key: &[u8]) { let _: Result<(), KvError> = Limits::check_stored_key(this, key); }

has_traits!(Member: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&Member) = |this| { let _: &u64 = &this.id; let _: &String = &this.addr; let _: &MemberRole = &this.role; };

has_traits!(MemberChange: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&MemberChange) = |this| if let MemberChange::Add { id, addr, learner } = this { let _: &u64 = id; let _: &String = addr; let _: &bool = learner; };
const _: fn(&MemberChange) = |this| if let MemberChange::Promote { id } = this { let _: &u64 = id; };
const _: fn(&MemberChange) = |this| if let MemberChange::Demote { id } = this { let _: &u64 = id; };
const _: fn(&MemberChange) = |this| if let MemberChange::Remove { id } = this { let _: &u64 = id; };
const _: fn(&MemberChange) = |this| if let MemberChange::Replace { old, new, addr } = this { let _: &u64 = old; let _: &u64 = new; let _: &String = addr; };
const _: fn(&MemberChange) = |this| if let MemberChange::TransferLeader { id } = this { let _: &u64 = id; };

has_traits!(MemberRole: Clone + Copy + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: [MemberRole; 3] = [MemberRole::Voter, MemberRole::Learner, MemberRole::Joining];

has_traits!(MembersChange: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&MembersChange) = |this| { let _: &Vec<Member> = &this.before; let _: &Vec<Member> = &this.after; };

has_traits!(Mirrored: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&Mirrored) = |this| if let Mirrored::Put(a) = this { let _: &Change = a; };
const _: fn(&Mirrored) = |this| if let Mirrored::Gone(a) = this { let _: &Bytes = a; };
const _: fn(&Mirrored) = |this| if let Mirrored::Current(a) = this { let _: &WatchPosition = a; };

has_traits!(NodeStatus: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&NodeStatus) = |this| { let _: &u64 = &this.id; let _: &String = &this.addr; let _: &_ = &this.role; let _: &u64 = &this.term; };
const _: fn(&NodeStatus) = |this| { let _: &u64 = &this.first_log; let _: &u64 = &this.last_log; let _: &u64 = &this.committed; let _: &u64 = &this.applied; };
const _: fn(&NodeStatus) = |this| { let _: &u64 = &this.flushed; let _: &u64 = &this.log_time; };

has_traits!(OneText: Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);

has_traits!(Owned: Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);

has_traits!(PinnedBackup: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&PinnedBackup) = |this| { let _: &u64 = &this.backup; let _: &u64 = &this.node_id; let _: &String = &this.cluster_id; let _: &Option<u64> = &this.applied; };
const _: fn(&PinnedBackup) = |this| { let _: &u64 = &this.revision; let _: &u64 = &this.log_time; let _: &u64 = &this.files; let _: &u64 = &this.bytes; };

has_traits!(Problem: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&Problem) = |this| { let _: &Option<u64> = &this.node; let _: &String = &this.kind; let _: &String = &this.message; let _: &Option<String> = &this.command; };

has_traits!(PutOptions: Clone + Copy + Debug + Default + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: u64 = PutOptions::PART_BYTES;
fn put_options_new() { let _: PutOptions = PutOptions::new(); }
fn put_options_ttl(this: PutOptions, ttl: impl Into<Ttl>) { let _: PutOptions = PutOptions::ttl(this, ttl); }
fn put_options_expect(this: PutOptions, expect: Expect) { let _: PutOptions = PutOptions::expect(this, expect); }
fn put_options_discard_on_error(this: PutOptions) { let _: PutOptions = PutOptions::discard_on_error(this); }
fn put_options_length(this: PutOptions, bytes: u64) { let _: PutOptions = PutOptions::length(this, bytes); }

const _: fn(Revision) -> u64 = |same| same;

has_traits!(Scan: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
fn scan_all() { let _: Scan = Scan::all(); }
fn scan_prefix<F>(prefix: impl IntoBytes<F>) { let _: Scan = Scan::prefix(prefix); }
fn scan_range<K: AsRef<[u8]>>(range: impl ScanBounds<K>) { let _: Scan = Scan::range(range); }
fn scan_limit(this: Scan, items: u64) { let _: Scan = Scan::limit(this, items); }
fn scan_page_items(this: Scan, items: u32) { let _: Scan = Scan::page_items(this, items); }
fn scan_reverse(this: Scan) { let _: Scan = Scan::reverse(this); }
fn scan_keys_only(this: Scan) { let _: Scan = Scan::keys_only(this); }
fn scan_value_bytes_max(this: Scan, bytes: u64) { let _: Scan = Scan::value_bytes_max(this, bytes); }
fn scan_at_revision(this: Scan, revision: Revision) { let _: Scan = Scan::at_revision(this, revision); }

has_traits!(ScrubReport: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&ScrubReport) = |this| { let _: &u64 = &this.node_id; let _: &u64 = &this.days; let _: &u64 = &this.files; let _: &u64 = &this.bytes; };
const _: fn(&ScrubReport) = |this| { let _: &u64 = &this.damaged; let _: &Vec<String> = &this.damages; };

has_traits!(SegmentStatus: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&SegmentStatus) = |this| { let _: &u64 = &this.segment; let _: &u64 = &this.file; let _: &u64 = &this.bytes; let _: &u64 = &this.live_bytes; };
const _: fn(&SegmentStatus) = |this| { let _: &bool = &this.free; let _: &bool = &this.sealed; let _: &bool = &this.moved; let _: &Option<u64> = &this.first_index; };
const _: fn(&SegmentStatus) = |this| { let _: &Option<u64> = &this.last_index; };

has_traits!(Stats: Clone + Debug + Default + PartialEq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&Stats) = |this| { let _: &u64 = &this.node_id; let _: &Vec<_> = &this.levels; let _: &_ = &this.memory; let _: &_ = &this.segments; };
const _: fn(&Stats) = |this| { let _: &_ = &this.disk; let _: &_ = &this.written; let _: &_ = &this.reads; let _: &_ = &this.block_cache; };
const _: fn(&Stats) = |this| { let _: &_ = &this.value_cache; let _: &_ = &this.stalls; let _: &_ = &this.flushes; let _: &_ = &this.compactions; };
const _: fn(&Stats) = |this| { let _: &_ = &this.gc; };

has_traits!(StorePosition: Clone + Debug + Display + PartialEq + Eq + Hash + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + FromStr + From<WatchPosition>);
fn store_position_single(this: &StorePosition) { let _: Option<WatchPosition> = StorePosition::single(this); }

has_traits!(TablesReport: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&TablesReport) = |this| { let _: &u64 = &this.tables; let _: &u64 = &this.bytes; let _: &Vec<String> = &this.damages; };

has_traits!(Tls: Clone + Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
fn tls_ca_file(path: impl Into<PathBuf>) { let _: Tls = Tls::ca_file(path); }
fn tls_ca_pem(text: impl Into<Vec<u8>>) { let _: Tls = Tls::ca_pem(text); }
fn tls_certificate_files(this: Tls, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) { let _: Tls = Tls::certificate_files(this, certificate, key); }
fn tls_certificate_pem(this: Tls, certificate: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) { let _: Tls = Tls::certificate_pem(this, certificate, key); }

has_traits!(TlsError: Clone + Debug + Display + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + std::error::Error);
const _: fn(&TlsError) = |this| if let TlsError::WrongName(a) = this { let _: &String = a; };
const _: fn(&TlsError) = |this| if let TlsError::Refused(a) = this { let _: &String = a; };
const _: fn(&TlsError) = |this| if let TlsError::Failed(a) = this { let _: &String = a; };
const _: [TlsError; 4] = [TlsError::Required, TlsError::NotOffered, TlsError::UnknownCa, TlsError::Expired];
fn tls_error_of(error: &std::io::Error) { let _: Option<&TlsError> = TlsError::of(error); }

has_traits!(Token: Clone + Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + FromStr);
fn token_new(random: [u8; 32]) { let _: Token = Token::new(random); }
fn token_bytes(this: &Token) { let _: &[u8; 32] = Token::bytes(this); }
fn token_hash(this: &Token) { let _ = Token::hash(this); }
fn token_reveal(this: &Token) { let _: String = Token::reveal(this); }

has_traits!(Transaction: Clone + Debug + Send + Sync + Unpin);
async fn transaction_get(this: &Transaction, key: impl AsRef<[u8]>) { let _: Result<Option<Value>, Error> = Transaction::get(this, key).await; }
async fn transaction_scan(this: &Transaction, scan: Scan) { let _: Result<Vec<Item>, Error> = Transaction::scan(this, scan).await; }
fn transaction_put<V>(this: &Transaction, key: impl AsRef<[u8]>, value: impl IntoBytes<V>) { Transaction::put(this, key, value); }
fn transaction_put_with_ttl<V>(this: &Transaction, key: impl AsRef<[u8]>, value: impl IntoBytes<V>, ttl: impl Into<Ttl>) { Transaction::put_with_ttl(this, key, value, ttl); }
async fn transaction_add(this: &Transaction, key: impl AsRef<[u8]>, summand: i64) { let _: Result<i64, Error> = Transaction::add(this, key, summand).await; }
fn transaction_delete(this: &Transaction, key: impl AsRef<[u8]>) { Transaction::delete(this, key); }
fn transaction_discard(this: &Transaction) { Transaction::discard(this); }

has_traits!(Ttl: Clone + Copy + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + From<Duration>);
const _: fn(&Ttl) = |this| if let Ttl::After(a) = this { let _: &Duration = a; };
const _: [Ttl; 2] = [Ttl::Keep, Ttl::Never];

has_traits!(UnfinishedUpload: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&UnfinishedUpload) = |this| { let _: &UploadName = &this.name; let _: &String = &this.user; let _: &u32 = &this.parts; let _: &u64 = &this.bytes; };
const _: fn(&UnfinishedUpload) = |this| { let _: &Revision = &this.revision; let _: &u64 = &this.idle_seconds; };

has_traits!(Upload: Clone + Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);

has_traits!(UploadName: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&UploadName) = |this| { let _: &Bytes = &this.key; let _: &u64 = &this.number; };
fn upload_name_id(this: &UploadName) { let _: [u8; 24] = UploadName::id(this); }

has_traits!(User: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&User) = |this| { let _: &String = &this.name; let _: &UserRole = &this.role; let _: &Vec<Bytes> = &this.prefixes; };
fn user_validate(this: &User) { let _: Result<(), KvError> = User::validate(this); }

has_traits!(UserRole: Clone + Copy + Debug + Display + PartialEq + Eq + PartialOrd + Ord + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: [UserRole; 3] = [UserRole::Read, UserRole::Write, UserRole::Admin];

has_traits!(Value: Clone + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe);
const _: fn(&Value) = |this| { let _: &Bytes = &this.bytes; let _: &Revision = &this.revision; let _: &u64 = &this.value_bytes; let _: &Option<u64> = &this.expires_at; };

has_traits!(ValueStream: Debug + Send + Unpin + Stream<Item = Result<Bytes, Error>>);
const _: fn(&ValueStream) = |this| { let _: &Revision = &this.revision; let _: &u64 = &this.value_bytes; let _: &Option<u64> = &this.expires_at; };
fn value_stream_info(this: &ValueStream) { let _: KeyInfo = ValueStream::info(this); }

has_traits!(VerifyReport: Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&VerifyReport) = |this| { let _: &u64 = &this.segments; let _: &u64 = &this.records; let _: &u64 = &this.bytes; let _: &Vec<String> = &this.damages; };

has_traits!(Watch: Debug + Send + Unpin + Stream<Item = Result<Change, Error>>);
async fn watch_position(this: &mut Watch) { let _: Result<WatchPosition, Error> = Watch::position(this).await; }
async fn watch_store_position(this: &mut Watch) { let _: Result<StorePosition, Error> = Watch::store_position(this).await; }
fn watch_has_next(this: &Watch) { let _: bool = Watch::has_next(this); }

has_traits!(WatchPosition: Clone + Copy + Debug + Display + PartialEq + Eq + Hash + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + FromStr + From<u64>);
const _: fn(&WatchPosition) = |this| { let _: &Revision = &this.revision; let _: &Option<_> = &this.cluster; };

has_traits!(WriteOutcome: Clone + Copy + Debug + PartialEq + Eq + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + Serialize + serde::de::DeserializeOwned);
const _: fn(&WriteOutcome) = |this| if let WriteOutcome::Done { revision } = this { let _: &Revision = revision; };
const _: fn(&WriteOutcome) = |this| if let WriteOutcome::Refused { check, current } = this { let _: &u32 = check; let _: &Option<Revision> = current; };

has_traits!(blocking::BlockingFeed: Debug + Send + Unpin + Iterator<Item = Result<FeedChange, Error>>);
fn blocking_blocking_feed_commit(this: &mut blocking::BlockingFeed) { let _: Result<(), Error> = blocking::BlockingFeed::commit(this); }
fn blocking_blocking_feed_has_next(this: &blocking::BlockingFeed) { let _: bool = blocking::BlockingFeed::has_next(this); }

has_traits!(blocking::BlockingTransaction<'static>: Debug + Send + Sync + Unpin + Deref<Target = Transaction>);
fn blocking_blocking_transaction_get(this: &blocking::BlockingTransaction<'_>, key: impl AsRef<[u8]>) { let _: Result<Option<Value>, Error> = blocking::BlockingTransaction::get(this, key); }
fn blocking_blocking_transaction_add(this: &blocking::BlockingTransaction<'_>, key: impl AsRef<[u8]>, summand: i64) { let _: Result<i64, Error> = blocking::BlockingTransaction::add(this, key, summand); }
fn blocking_blocking_transaction_scan(this: &blocking::BlockingTransaction<'_>, scan: Scan) { let _: Result<Vec<Item>, Error> = blocking::BlockingTransaction::scan(this, scan); }

has_traits!(blocking::BlockingValue: Debug + Send + Unpin + std::io::Read);
const _: fn(&blocking::BlockingValue) = |this| { let _: &ValueStream = &this.value; };

has_traits!(blocking::Client: Clone + Debug + Send + Sync + Unpin);
fn blocking_client_connect<F>(endpoints: impl IntoEndpoints<F>) { let _: Result<blocking::Client, Error> = blocking::Client::connect(endpoints); }
fn blocking_client_new(builder: Builder) { let _: Result<blocking::Client, Error> = blocking::Client::new(builder); }
fn blocking_client_inner(this: &blocking::Client) { let _: &Client = blocking::Client::inner(this); }
fn blocking_client_wait<T>(this: &blocking::Client, call: impl Future<Output = T>) { let _: T = blocking::Client::wait(this, call); }
fn blocking_client_get<F>(this: &blocking::Client, key: impl IntoBytes<F>) { let _: Result<Option<Value>, Error> = blocking::Client::get(this, key); }
fn blocking_client_put<K, V>(this: &blocking::Client, key: impl IntoBytes<K>, value: impl IntoBytes<V>) { let _: Result<Revision, Error> = blocking::Client::put(this, key, value); }
fn blocking_client_put_with_ttl<K, V>(this: &blocking::Client, key: impl IntoBytes<K>, value: impl IntoBytes<V>, time: Duration) { let _: Result<Revision, Error> = blocking::Client::put_with_ttl(this, key, value, time); }
fn blocking_client_put_reader<F>(this: &blocking::Client, key: impl IntoBytes<F>, reader: impl std::io::Read + Send, options: PutOptions) { let _: Result<Revision, Error> = blocking::Client::put_reader(this, key, reader, options); }
fn blocking_client_get_reader<F>(this: &blocking::Client, key: impl IntoBytes<F>, range: impl RangeBounds<u64>) { let _: Result<Option<blocking::BlockingValue>, Error> = blocking::Client::get_reader(this, key, range); }
fn blocking_client_delete<F>(this: &blocking::Client, key: impl IntoBytes<F>) { let _: Result<Revision, Error> = blocking::Client::delete(this, key); }
fn blocking_client_write(this: &blocking::Client, batch: Batch) { let _: Result<WriteOutcome, Error> = blocking::Client::write(this, batch); }
fn blocking_client_compare_and_set<K, V>(this: &blocking::Client, key: impl IntoBytes<K>, expect: Expect, value: impl IntoBytes<V>) { let _: Result<CasOutcome, Error> = blocking::Client::compare_and_set(this, key, expect, value); }
fn blocking_client_commit(this: &blocking::Client, batch: Batch) { let _: Result<Revision, Error> = blocking::Client::commit(this, batch); }
fn blocking_client_add(this: &blocking::Client, key: impl AsRef<[u8]>, summand: i64) { let _: Result<i64, Error> = blocking::Client::add(this, key, summand); }
fn blocking_client_touch(this: &blocking::Client, key: impl AsRef<[u8]>, ttl: impl Into<Ttl>) { let _: Result<Option<Revision>, Error> = blocking::Client::touch(this, key, ttl); }
fn blocking_client_update<K, V, N: IntoBytes<V>>(this: &blocking::Client, key: impl IntoBytes<K>, change: impl FnMut(Option<&Value>) -> N) { let _: Result<Revision, Error> = blocking::Client::update(this, key, change); }
fn blocking_client_transaction<T>(this: &blocking::Client, body: impl FnMut(&blocking::BlockingTransaction<'_>) -> Result<T, Error>) { let _: Result<T, Error> = blocking::Client::transaction(this, body); }
fn blocking_client_scan(this: &blocking::Client, scan: Scan) { let _: blocking::Items = blocking::Client::scan(this, scan); }
fn blocking_client_feed(this: &blocking::Client, name: &str) { let _: blocking::BlockingFeed = blocking::Client::feed(this, name); }
fn blocking_client_iter<S: Stream + Unpin>(this: &blocking::Client, stream: S) { fn is<S: Stream>(_: impl Iterator<Item = S::Item>) {} is::<S>(blocking::Client::iter(this, stream)); }

has_traits!(blocking::Items: Debug + Send + Unpin + Iterator<Item = Result<Item, Error>>);

fn call_prefix_end(prefix: &[u8]) { let _: Option<Bytes> = prefix_end(prefix); }

has_traits!(recipes::Election: Clone + Debug + Send + Sync + Unpin);
fn recipes_election_new<F>(client: &Client, key: impl IntoBytes<F>) { let _: recipes::Election = recipes::Election::new(client, key); }
async fn recipes_election_campaign(this: &recipes::Election, name: impl AsRef<[u8]>, ttl: Duration) { let _: Result<recipes::Lock, Error> = recipes::Election::campaign(this, name, ttl).await; }
async fn recipes_election_leader(this: &recipes::Election) { let _: Result<Option<Bytes>, Error> = recipes::Election::leader(this).await; }
fn recipes_election_leaders(this: &recipes::Election) { fn is(_: impl Stream<Item = Result<Option<Bytes>, Error>> + Send + Unpin) {} is(recipes::Election::leaders(this)); }

has_traits!(recipes::Lock: Debug + Send + Sync + Unpin);
async fn recipes_lock_acquire<F>(client: &Client, key: impl IntoBytes<F>, ttl: Duration) { let _: Result<recipes::Lock, Error> = recipes::Lock::acquire(client, key, ttl).await; }
async fn recipes_lock_try_acquire<F>(client: &Client, key: impl IntoBytes<F>, ttl: Duration) { let _: Result<Option<recipes::Lock>, Error> = recipes::Lock::try_acquire(client, key, ttl).await; }
fn recipes_lock_token(this: &recipes::Lock) { let _: Revision = recipes::Lock::token(this); }
async fn recipes_lock_lost(this: &recipes::Lock) { recipes::Lock::lost(this).await; }
async fn recipes_lock_commit(this: &recipes::Lock, batch: Batch) { let _: Result<Revision, Error> = recipes::Lock::commit(this, batch).await; }
async fn recipes_lock_release(this: recipes::Lock) { let _: Result<(), Error> = recipes::Lock::release(this).await; }

has_traits!(recipes::PrefixCache: Clone + Debug + Send + Sync + Unpin);
async fn recipes_prefix_cache_open<F>(client: &Client, prefix: impl IntoBytes<F>) { let _: Result<recipes::PrefixCache, Error> = recipes::PrefixCache::open(client, prefix).await; }
async fn recipes_prefix_cache_get(this: &recipes::PrefixCache, key: impl AsRef<[u8]>) { let _: Result<Option<Bytes>, Error> = recipes::PrefixCache::get(this, key).await; }
async fn recipes_prefix_cache_wait_for(this: &recipes::PrefixCache, revision: Revision) { let _: Result<(), Error> = recipes::PrefixCache::wait_for(this, revision).await; }

has_traits!(recipes::TakenJob: Debug + Send + Sync + Unpin);
const _: fn(&recipes::TakenJob) = |this| { let _: &Bytes = &this.content; let _: &recipes::Lock = &this.lock; };
async fn recipes_taken_job_finish(this: recipes::TakenJob, results: Batch) { let _: Result<(), Error> = recipes::TakenJob::finish(this, results).await; }

has_traits!(recipes::WorkQueue: Clone + Debug + Send + Sync + Unpin);
fn recipes_work_queue_new<F>(client: &Client, prefix: impl IntoBytes<F>) { let _: recipes::WorkQueue = recipes::WorkQueue::new(client, prefix); }
async fn recipes_work_queue_push<F>(this: &recipes::WorkQueue, content: impl IntoBytes<F>) { let _: Result<(), Error> = recipes::WorkQueue::push(this, content).await; }
async fn recipes_work_queue_take(this: &recipes::WorkQueue, ttl: Duration) { let _: Result<recipes::TakenJob, Error> = recipes::WorkQueue::take(this, ttl).await; }
