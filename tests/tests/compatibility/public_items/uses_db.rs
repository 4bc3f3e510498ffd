//! Calls of the embedded database as programs write them, also with arguments that get their type from the parameter.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kv_lsm::{
    AsDirectory, AsKey, Batch, Bytes, Db, Durability, Entries, Expect, IntoValue, KeyBounds, ManifestError,
    Options, Revision, ScanRange, SegmentRef, Snapshot, StoreError, TableMeta, Value, VlogError, WriteBatch,
};

type Result<T> = std::result::Result<T, StoreError>;

fn inferred_arguments(text: String, mut list: Vec<u8>, shared: Arc<Vec<u8>>, dir: PathBuf) -> Result<()> {
    let db = Db::open("data".as_ref(), Options::default())?;
    db.checkpoint(text.as_ref())?;
    db.checkpoint(&dir)?;
    db.checkpoint(&Arc::new(dir))?;
    db.put("key".as_ref(), "value")?;
    db.put(&[7], Vec::new())?;
    db.get(text.as_ref())?;
    db.get(list.as_ref())?;
    db.get(&mut list)?;
    db.get(&shared)?;
    db.get(&[])?;
    db.write(Default::default())?;
    db.scan(ScanRange::prefix(text.as_ref()))?;
    db.range::<&[u8]>(..);
    db.range::<Vec<u8>>(&list..);
    Ok(())
}

fn generic_arguments<D, K, V, R: AsRef<[u8]>>(
    dir: impl AsDirectory<D>,
    key: impl AsKey<K>,
    value: impl IntoValue<V>,
    range: impl KeyBounds<R>,
) -> Result<Entries> {
    let db = Db::open(dir, Options::default())?;
    db.put(key, value)?;
    Ok(db.range(range))
}

fn named_results(_: (TableMeta, SegmentRef)) {}
fn named_errors(_: ManifestError, _: VlogError, key: Bytes, current: Option<Revision>) -> [StoreError; 2] {
    [StoreError::Refused { key, current }, StoreError::Closed]
}

has_traits!(Batch: Clone + Default + Send + Sync + std::fmt::Debug);

fn batches(db: &Db, time: Duration) -> Result<(bool, Revision, Revision)> {
    let batch =
        Batch::new().check("a", Expect::Revision(1)).put("a", "1").put_with_ttl("b", "2", time).delete("c");
    Ok((batch.is_empty(), db.commit(batch.durability(Durability::Sync))?, db.commit(WriteBatch::new())?))
}

fn db_reads(db: &Db) -> Result<(bool, Entries)> {
    let _: [Option<(Bytes, Value)>; 2] = [db.first()?, db.last()?];
    Ok((db.contains_key("a")?, db.prefix("a")))
}

fn snapshot_reads(snapshot: &Snapshot) -> Result<(bool, [Entries; 2], Option<Value>)> {
    let _: [Option<(Bytes, Value)>; 2] = [snapshot.first()?, snapshot.last()?];
    Ok((
        snapshot.contains_key("a")?,
        [snapshot.range(..), snapshot.prefix("a")],
        snapshot.get_range("a", 0, 1)?,
    ))
}

fn updates(db: &Db, expect: Expect, time: Duration) -> Result<(i64, Option<Revision>, [Revision; 5])> {
    let revisions = [
        db.compare_and_set("a", expect, "1")?,
        db.compare_and_set_with_ttl("a", expect, "1", time)?,
        db.compare_and_delete("a", expect)?,
        db.update("a", |_: Option<&Value>| "1")?,
        db.update_with_ttl("a", time, |_: Option<&Value>| "1")?,
    ];
    Ok((db.add("a", 1)?, db.touch("a", time)?, revisions))
}

fn transaction(db: &Db, time: Duration) -> Result<(Option<Value>, bool, i64)> {
    db.transaction(|t: &mut kv_lsm::DbTransaction| {
        t.put("a", "1");
        t.put_with_ttl("a", "1", time);
        t.put_keep_ttl("a", "1")?;
        t.delete("a");
        t.discard();
        let _: Vec<(Bytes, Value)> = t.scan(.., 1)?;
        Ok((t.get("a")?, t.contains_key("a")?, t.add("a", 1)?))
    })
}

fn with_durability(db: &Db) -> Db {
    db.with_durability(Durability::Written)
}

has_traits!(kv_lsm::KeySpace: Clone + Send + Sync + std::fmt::Debug + std::ops::Deref<Target = Db>);

fn key_spaces(db: &Db, time: Duration) -> Result<(Vec<String>, bool, Snapshot)> {
    let space: kv_lsm::KeySpace = db.keyspace("a")?.with_durability(Durability::Sync);
    let batch = Batch::new().put_in(&space, "a", "1").put_with_ttl_in(&space, "a", "1", time);
    let mut batch = WriteBatch::from(batch.delete_in(&space, "a").check_in(&space, "a", Expect::Absent));
    batch.put_in(&space, "a", "1").put_with_ttl_in(&space, "a", "1", time);
    batch.delete_in(&space, "a").check_in(&space, "a", Expect::Absent);
    db.transaction(|t| t.keyspace(&space).map(drop))?;
    space.clear()?;
    Ok((db.keyspaces(), db.drop_keyspace(space.name())?, db.snapshot().keyspace(&space)?))
}

fn read_only(environment: &kv_lsm::Environment) -> Result<([Db; 2], StoreError)> {
    let in_environment = Db::open_read_only_in(environment, "data", Options::default())?;
    Ok(([Db::open_read_only("data", Options::default())?, in_environment], StoreError::ReadOnly))
}
