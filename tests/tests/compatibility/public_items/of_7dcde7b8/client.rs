//! Uses of the public items that `kv-client` had in commit 7dcde7b8, but not yet in 2bea7820.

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
use kv_client::Cause as _;
use kv_client::Attributes as _;
use kv_client::ContentHeader as _;
use kv_client::Conversion as _;
