//! Runs the script until a step fails, and records the writes and acknowledgements.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::{Db, Durability, ScanRange, StoreError, WriteBatch, WriteOutcome};
use kv_vfs::Vfs;
use kv_vlog::Expect;

use super::Embedded;
use super::check::{contents, in_key_space};
use super::script::{Change, KEY_SPACE, Step};
use crate::crash::Subject;
use crate::key_model::KeyModel;
use crate::values::{key, random_value};
use crate::world::{TestProcess, dir};

/// Runs all steps on a disk, or those up to the first error.
pub fn run(
    steps: Vec<Step>,
    vfs: &Arc<dyn Vfs>,
    process: &Arc<TestProcess<KeyModel>>,
) -> Result<(), StoreError> {
    let mut db = Embedded.open(vfs, process)?;
    for step in steps {
        db = match step {
            Step::Close => {
                close(db, process)?;
                reopen(vfs, process)?
            }
            Step::Stop => {
                process.set_stage("stop");
                drop(db);
                reopen(vfs, process)?
            }
            step => {
                let driver = Driver { db: &db, process };
                driver.step(&step).inspect_err(|_| driver.after_failure())?;
                db
            }
        };
    }
    close(db, process)
}

fn close(db: Db, process: &TestProcess<KeyModel>) -> Result<(), StoreError> {
    process.set_stage("close");
    db.close()?;
    process.known().acknowledge();
    Ok(())
}

/// Opens the database again without a power loss. All writes must be there, acknowledged or not.
fn reopen(vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<KeyModel>>) -> Result<Db, StoreError> {
    process.set_stage("open");
    let read_only = contents(&Db::open_read_only_in(&process.environment(vfs), dir(), process.options())?)?;
    let db = Embedded.open(vfs, process)?;
    let found = contents(&db)?;
    let history = process.known();
    assert!(found == *history.last(), "{}", history.explain(&found));
    assert!(read_only == found, "opened read-only: {}", history.explain(&read_only));
    drop(history);
    Ok(db)
}

/// Continues after a crash: writes, closes the database and opens it again.
pub fn continue_after_crash(db: Db, vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<KeyModel>>, seed: u64) {
    let value = random_value(&mut TestRng(seed));
    let write = Step::Write(vec![(Bytes::from("after"), Some(value))], Durability::Sync);
    Driver { db: &db, process }.step(&write).unwrap();
    close(db, process).unwrap();
    let db = reopen(vfs, process).unwrap();
    assert_eq!(db.store().torn_tail(), None, "after a clean close");
}

struct Driver<'a> {
    db: &'a Db,
    process: &'a Arc<TestProcess<KeyModel>>,
}

impl Driver<'_> {
    fn step(&self, step: &Step) -> Result<(), StoreError> {
        let db = self.db;
        match step {
            Step::Write(changes, durability) => {
                self.process.set_stage(if *durability == Durability::Written {
                    "unsynced write"
                } else {
                    "write"
                });
                let mut batch = batch_of(changes);
                batch.durability(*durability);
                self.process.known().begin(changes);
                expect_done(db.write(batch)?);
                if *durability == Durability::Sync {
                    self.process.known().acknowledge();
                }
                self.process.set_stage("write");
                self.read_back(changes)?;
            }
            Step::Update(changes) => {
                let (key, _) = &changes[0];
                let expect = match db.get(key)? {
                    Some(found) => Expect::Seq(found.revision),
                    None => Expect::Absent,
                };
                let mut batch = batch_of(changes);
                batch.check(key, expect);
                self.process.known().begin(changes);
                expect_done(db.write(batch)?);
                self.process.known().acknowledge();
                self.read_back(changes)?;
            }
            Step::Move(to) => {
                self.process.set_stage("transaction");
                let changes = db.transaction(|t| {
                    let Some((from, found)) = t.scan(.., 1)?.pop() else { return Ok(Vec::new()) };
                    t.delete(&from);
                    t.put_keep_ttl(to, &found.value)?;
                    let changes = vec![(from, None), (to.clone(), Some(found.value))];
                    self.process.known().begin(&changes);
                    Ok(changes)
                })?;
                if !changes.is_empty() {
                    self.process.known().acknowledge();
                }
                self.read_back(&changes)?;
                self.process.set_stage("write");
            }
            Step::FalseCondition((key, value)) => {
                let is_there = self.process.known().last().contains_key(key);
                let mut batch = batch_of(&[(key.clone(), value.clone())]);
                batch.check(key, if is_there { Expect::Absent } else { Expect::Seq(1) });
                let applied = db.write(batch)?;
                assert!(matches!(applied, WriteOutcome::Refused { check: 0, .. }), "{applied:?}");
                // The refused write is an entry of the log. When it is answered, this entry and all earlier
                // ones are durable.
                self.process.known().acknowledge();
            }
            Step::WriteBoth((key, value)) => {
                self.process.set_stage("create key space");
                let space = db.keyspace(KEY_SPACE)?;
                self.process.set_stage("write");
                let expect = space.get(key)?.map_or(Expect::Absent, |found| Expect::Seq(found.revision));
                let mut batch = batch_of(&[(key.clone(), value.clone())]);
                match value {
                    Some(value) => batch.put_in(&space, key, value),
                    None => batch.delete_in(&space, key),
                };
                self.process.known().begin(&[key.clone(), in_key_space(key)].map(|key| (key, value.clone())));
                db.commit(batch.check_in(&space, key, expect))?;
                self.process.known().acknowledge();
            }
            Step::Upload(key, value, meanwhile) => self.upload(key, value, meanwhile)?,
            Step::Clear | Step::Drop => {
                let is_clear = matches!(step, Step::Clear);
                self.process.set_stage(if is_clear { "clear key space" } else { "drop key space" });
                let (last, prefix) = (self.process.known().last().clone(), in_key_space(b""));
                let deletes: Vec<Change> =
                    last.into_keys().filter(|key| key.starts_with(&prefix)).map(|key| (key, None)).collect();
                self.process.known().begin(&deletes);
                if is_clear {
                    db.keyspace(KEY_SPACE)?.clear()?;
                } else {
                    assert!(db.drop_keyspace(KEY_SPACE)?);
                }
                self.process.known().acknowledge();
                self.process.set_stage("write");
            }
            Step::Flush => {
                self.process.set_stage("flush");
                db.store().flush()?;
                self.process.known().acknowledge();
            }
            Step::Compact(from, to) => {
                self.process.set_stage("compact_range");
                // The range from the first key on includes the key space.
                let from = if *from == 0 { Bytes::new() } else { key(*from) };
                db.compact_range(&ScanRange { from, to: Some(key(*to)) })?;
                self.process.known().acknowledge();
            }
            Step::Collect => {
                // GC collects only purged segments. An embedded database has no followers, so its log is
                // purged after some time, except for the end.
                self.process.advance(Duration::from_secs(2));
                self.process.set_stage("gc");
                match db.store().gc_run() {
                    Ok(_) | Err(StoreError::Cancelled(_)) => {}
                    Err(error) => return Err(error),
                }
                self.process.set_stage("write");
            }
            Step::Checkpoint(number) => {
                self.process.set_stage("checkpoint");
                db.checkpoint(Path::new(&format!("/above/copy{number}")))?;
                self.read_all_files()?;
                db.verify()?;
                self.process.known().acknowledge();
                self.process.set_stage("write");
            }
            Step::Advance(time) => self.process.advance(*time),
            Step::Close | Step::Stop => unreachable!("`run` handles these steps"),
        }
        Ok(())
    }

    fn upload(&self, key: &Bytes, value: &Bytes, meanwhile: &[Step]) -> Result<(), StoreError> {
        let has_index = value.first().is_some_and(|byte| byte % 2 == 0);
        let mut changes = vec![(key.clone(), Some(value.clone()))];
        changes.extend(has_index.then(|| (Bytes::from("index"), Some(value.slice(..8)))));
        let mut between = Ok(());
        let take_steps = OnRead(|| {
            between = meanwhile.iter().try_for_each(|step| self.step(step));
            between.as_ref().map_err(|error| io::Error::other(error.to_string()))?;
            self.process.set_stage("upload");
            // Only now, because a step may acknowledge all writes that have begun.
            self.process.known().begin(&changes);
            Ok(())
        });
        let (first, second) = value.split_at(value.len() / 2);
        self.process.set_stage("upload");
        let content = first.chain(take_steps).chain(second);
        let written = if has_index {
            let with_index = |upload| kv_lsm::Batch::new().put_upload(upload).put("index", value.slice(..8));
            self.db.upload(key, content).and_then(|upload| self.db.commit(with_index(upload)))
        } else {
            self.db.put_from(key, content)
        };
        between.and(written)?;
        self.process.known().acknowledge();
        self.process.set_stage("touch");
        assert!(self.db.touch(key, Duration::from_secs(3_600))?.is_some());
        self.process.set_stage("write");
        self.read_back(&changes)
    }

    /// Checks the database after a failed step. Another write must be refused, or become durable. A refused
    /// write must have no effect, so the history does not contain it. All data that can be read must be what
    /// was written.
    fn after_failure(&self) {
        let key = Bytes::from("late");
        let is_refused = match self.db.put(&key, "late") {
            Ok(_) => {
                self.process.known().begin(&[(key, Some("late".into()))]);
                self.process.known().acknowledge();
                false
            }
            Err(StoreError::Poisoned { .. }) => {
                // A failed checkpoint does not stop the database. So this write itself has failed, and may
                // have taken effect.
                if self.process.stage() == "checkpoint" {
                    self.process.known().begin(&[(key, Some("late".into()))]);
                }
                true
            }
            Err(error) => panic!("the error does not say that the database has stopped: {error}"),
        };
        self.process.note_refused(is_refused);
        if let Ok(found) = contents(self.db) {
            let history = self.process.known();
            assert!(history.allows(&found), "after a failure: {}", history.explain(&found));
        }
    }

    /// Reads all files as a backup does.
    fn read_all_files(&self) -> Result<(), StoreError> {
        let export = self.db.store().export_files()?;
        let (before_all_files, count_max) = ("", usize::MAX);
        for file in export.files_after(before_all_files, count_max) {
            let offset = 0;
            export.read(&file.name, offset, u32::try_from(file.bytes).unwrap())?;
        }
        Ok(())
    }

    fn read_back(&self, changes: &[Change]) -> Result<(), StoreError> {
        for (key, _) in changes {
            let found = self.db.get(key)?.map(|found| found.value);
            assert!(
                found.as_ref() == self.process.known().last().get(key),
                "{key:?} does not have the value that was written"
            );
        }
        Ok(())
    }
}

/// Empty reader that calls a function.
struct OnRead<F>(F);

impl<F: FnMut() -> io::Result<()>> Read for OnRead<F> {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        self.0().map(|()| 0)
    }
}

fn batch_of(changes: &[Change]) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for (key, value) in changes {
        match value {
            // Some values get an expiry time after the end of the script, to test that such values are
            // stored.
            Some(value) if value.len() % 3 == 0 => {
                batch.put_with_ttl(key, value.clone(), Duration::from_secs(3_600))
            }
            Some(value) => batch.put(key, value.clone()),
            None => batch.delete(key),
        };
    }
    batch
}

fn expect_done(applied: WriteOutcome) {
    assert!(matches!(applied, WriteOutcome::Done { .. }), "{applied:?}");
}
