//! Visible items of `kv-lsm`.

fn db_segments(this: &kv_lsm::Db) { let _: Result<Vec<kv_lsm::SegmentInfo>, kv_lsm::StoreError> = kv_lsm::Db::segments(this); }
fn db_put_with_ttl(this: &kv_lsm::Db, key: &[u8], value: impl Into<bytes::Bytes>, time: std::time::Duration) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::put_with_ttl(this, key, value, time); }
fn db_write(this: &kv_lsm::Db, batch: kv_lsm::WriteBatch) { let _: Result<kv_lsm::WriteOutcome, kv_lsm::StoreError> = kv_lsm::Db::write(this, batch); }
fn db_range<K: AsRef<[u8]>>(this: &kv_lsm::Db, range: impl std::ops::RangeBounds<K>) { let _: kv_lsm::Entries = kv_lsm::Db::range(this, range); }
fn batch_new() { let _: kv_lsm::Batch = kv_lsm::Batch::new(); }
fn batch_put<K, V>(this: kv_lsm::Batch, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>) { let _: kv_lsm::Batch = kv_lsm::Batch::put(this, key, value); }
fn batch_put_with_ttl<K, V>(this: kv_lsm::Batch, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>, time: std::time::Duration) { let _: kv_lsm::Batch = kv_lsm::Batch::put_with_ttl(this, key, value, time); }
fn batch_delete<K>(this: kv_lsm::Batch, key: impl kv_lsm::AsKey<K>) { let _: kv_lsm::Batch = kv_lsm::Batch::delete(this, key); }
fn batch_check<K>(this: kv_lsm::Batch, key: impl kv_lsm::AsKey<K>, expect: kv_vlog::Expect) { let _: kv_lsm::Batch = kv_lsm::Batch::check(this, key, expect); }
fn batch_durability(this: kv_lsm::Batch, durability: kv_lsm::Durability) { let _: kv_lsm::Batch = kv_lsm::Batch::durability(this, durability); }
fn batch_is_empty(this: &kv_lsm::Batch) { let _: bool = kv_lsm::Batch::is_empty(this); }
fn batch_put_in<K, V>(this: kv_lsm::Batch, key_space: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>) { let _: kv_lsm::Batch = kv_lsm::Batch::put_in(this, key_space, key, value); }
fn batch_put_with_ttl_in<K, V>(this: kv_lsm::Batch, key_space: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>, time: std::time::Duration) { let _: kv_lsm::Batch = kv_lsm::Batch::put_with_ttl_in(this, key_space, key, value, time); }
fn batch_delete_in<K>(this: kv_lsm::Batch, key_space: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>) { let _: kv_lsm::Batch = kv_lsm::Batch::delete_in(this, key_space, key); }
fn batch_check_in<K>(this: kv_lsm::Batch, key_space: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, expect: kv_vlog::Expect) { let _: kv_lsm::Batch = kv_lsm::Batch::check_in(this, key_space, key, expect); }
fn db_with_durability(this: &kv_lsm::Db, durability: kv_lsm::Durability) { let _: kv_lsm::Db = kv_lsm::Db::with_durability(this, durability); }
fn db_commit(this: &kv_lsm::Db, batch: impl Into<kv_lsm::WriteBatch>) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::commit(this, batch); }
fn db_compare_and_set<K, V>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, expect: kv_vlog::Expect, value: impl kv_lsm::IntoValue<V>) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::compare_and_set(this, key, expect, value); }
fn db_compare_and_set_with_ttl<K, V>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, expect: kv_vlog::Expect, value: impl kv_lsm::IntoValue<V>, time: std::time::Duration) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::compare_and_set_with_ttl(this, key, expect, value, time); }
fn db_compare_and_delete<K>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, expect: kv_vlog::Expect) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::compare_and_delete(this, key, expect); }
fn db_keyspace(this: &kv_lsm::Db, name: impl AsRef<str>) { let _: Result<kv_lsm::KeySpace, kv_lsm::StoreError> = kv_lsm::Db::keyspace(this, name); }
fn db_keyspaces(this: &kv_lsm::Db) { let _: Vec<String> = kv_lsm::Db::keyspaces(this); }
fn db_drop_keyspace(this: &kv_lsm::Db, name: impl AsRef<str>) { let _: Result<bool, kv_lsm::StoreError> = kv_lsm::Db::drop_keyspace(this, name); }
fn db_put_from<K>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, content: impl std::io::Read) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::put_from(this, key, content); }
fn db_put_from_with_ttl<K>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, content: impl std::io::Read, time: std::time::Duration) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::put_from_with_ttl(this, key, content, time); }
fn db_contains_key<K>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>) { let _: Result<bool, kv_lsm::StoreError> = kv_lsm::Db::contains_key(this, key); }
fn db_prefix<K>(this: &kv_lsm::Db, prefix: impl kv_lsm::AsKey<K>) { let _: kv_lsm::Entries = kv_lsm::Db::prefix(this, prefix); }
fn db_first(this: &kv_lsm::Db) { let _: Result<Option<(bytes::Bytes, kv_lsm::Found)>, kv_lsm::StoreError> = kv_lsm::Db::first(this); }
fn db_last(this: &kv_lsm::Db) { let _: Result<Option<(bytes::Bytes, kv_lsm::Found)>, kv_lsm::StoreError> = kv_lsm::Db::last(this); }
fn db_transaction<T>(this: &kv_lsm::Db, body: impl FnMut(&mut kv_lsm::DbTransaction<'_>) -> Result<T, kv_lsm::StoreError>) { let _: Result<T, kv_lsm::StoreError> = kv_lsm::Db::transaction(this, body); }
fn db_update<K, V, N: kv_lsm::IntoValue<V>>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, change: impl FnMut(Option<&kv_lsm::Found>) -> N) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::update(this, key, change); }
fn db_update_with_ttl<K, V, N: kv_lsm::IntoValue<V>>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, time: std::time::Duration, change: impl FnMut(Option<&kv_lsm::Found>) -> N) { let _: Result<u64, kv_lsm::StoreError> = kv_lsm::Db::update_with_ttl(this, key, time, change); }
fn db_add<K>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, summand: i64) { let _: Result<i64, kv_lsm::StoreError> = kv_lsm::Db::add(this, key, summand); }
fn db_touch<K>(this: &kv_lsm::Db, key: impl kv_lsm::AsKey<K>, time: std::time::Duration) { let _: Result<Option<u64>, kv_lsm::StoreError> = kv_lsm::Db::touch(this, key, time); }
fn db_open_read_only<F>(dir: impl kv_lsm::AsDirectory<F>, options: kv_lsm::Options) { let _: Result<kv_lsm::Db, kv_lsm::StoreError> = kv_lsm::Db::open_read_only(dir, options); }
fn db_open_read_only_in<F>(environment: &kv_lsm::Environment, dir: impl kv_lsm::AsDirectory<F>, options: kv_lsm::Options) { let _: Result<kv_lsm::Db, kv_lsm::StoreError> = kv_lsm::Db::open_read_only_in(environment, dir, options); }
fn db_transaction_keyspace(this: &mut kv_lsm::DbTransaction<'_>, key_space: &kv_lsm::Db) { let _: Result<kv_lsm::DbTransaction<'_>, kv_lsm::StoreError> = kv_lsm::DbTransaction::keyspace(this, key_space); }
fn db_transaction_get<K>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>) { let _: Result<Option<kv_lsm::Found>, kv_lsm::StoreError> = kv_lsm::DbTransaction::get(this, key); }
fn db_transaction_contains_key<K>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>) { let _: Result<bool, kv_lsm::StoreError> = kv_lsm::DbTransaction::contains_key(this, key); }
fn db_transaction_scan<K: AsRef<[u8]>>(this: &mut kv_lsm::DbTransaction<'_>, range: impl kv_lsm::KeyBounds<K>, limit: usize) { let _: Result<Vec<(bytes::Bytes, kv_lsm::Found)>, kv_lsm::StoreError> = kv_lsm::DbTransaction::scan(this, range, limit); }
fn db_transaction_put<K, V>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>) { kv_lsm::DbTransaction::put(this, key, value); }
fn db_transaction_put_with_ttl<K, V>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>, time: std::time::Duration) { kv_lsm::DbTransaction::put_with_ttl(this, key, value, time); }
fn db_transaction_put_keep_ttl<K, V>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>, value: impl kv_lsm::IntoValue<V>) { let _: Result<(), kv_lsm::StoreError> = kv_lsm::DbTransaction::put_keep_ttl(this, key, value); }
fn db_transaction_add<K>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>, summand: i64) { let _: Result<i64, kv_lsm::StoreError> = kv_lsm::DbTransaction::add(this, key, summand); }
fn db_transaction_delete<K>(this: &mut kv_lsm::DbTransaction<'_>, key: impl kv_lsm::AsKey<K>) { kv_lsm::DbTransaction::delete(this, key); }
fn db_transaction_discard(this: &mut kv_lsm::DbTransaction<'_>) { kv_lsm::DbTransaction::discard(this); }
