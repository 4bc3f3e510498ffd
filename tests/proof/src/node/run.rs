//! Runs a script on a node, and records the requests and acknowledgements.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_fixture::rng::TestRng;
use kv_lsm::gc::{SpaceReclaim, release_space};
use kv_lsm::transfer::RoundLimits;
use kv_lsm::{ExportRecord, ExportValue, HeldValue, ScanRange, StateImport, Store, StoreError};
use kv_manifest::Manifest;
use kv_vfs::{ManualClock, MemVfs, Vfs};
use kv_vlog::{
    Callback, Entry, Expect, Expiry, Op, OpValue, PartList, PartName, PartSource, Payload, Position,
    UploadId, Vote,
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::check::{assert_parts_are_stored_once, compare, compare_versions, contents, explain};
use super::damage::{DamagedStore, Trial, is_lost};
use super::history::ObjectHistory;
use super::model::{Contents, FIRST_TIME, Log, MISSING_PART, Model, Request, entry};
use super::script::{Step, payload, stored, with_metadata};
use super::versions::{entry_with_shared_parts, random_entry};
use super::{Node, Opened};
use crate::coverage::Coverage;
use crate::crash::Subject;
use crate::leader::{LateApplier, SoleVoter};
use crate::transfer::LocalRound;
use crate::world::{TestProcess, dir, options, shared};

/// Runs all steps on an empty disk, or those up to the first error.
pub fn run(
    steps: Vec<Step>,
    vfs: &Arc<dyn Vfs>,
    process: &Arc<TestProcess<Model>>,
) -> Result<(), StoreError> {
    let mut opened = Node.open(vfs, process)?;
    let mut held = Vec::new();
    let mut pinned = None;
    let trial = process.known().trial.clone();
    for step in steps {
        if let Some(trial) = &trial {
            trial.begin_step(&step, &opened.store);
        }
        if matches!(step, Step::Close | Step::Stop | Step::Rewrite) {
            pinned = None;
        }
        opened = match step {
            Step::Close => {
                close(opened, process)?;
                reopen(vfs, process)?
            }
            Step::Stop => {
                process.set_stage("stop");
                opened.store.stop();
                drop(opened);
                reopen(vfs, process)?
            }
            Step::Rewrite => {
                close(opened, process)?;
                process.set_stage("rewrite");
                Manifest::open(vfs.clone(), Arc::new(ManualClock::default()), dir())?.rewrite()?;
                reopen(vfs, process)?
            }
            Step::Pin => {
                pinned = Some(opened.store.snapshot());
                opened
            }
            step => {
                let driver = Driver { store: &opened.store, process };
                let done = match step {
                    Step::Hold => driver.hold().map(|values| held = values),
                    Step::Release => driver.release(std::mem::take(&mut held)),
                    Step::Read => {
                        driver.damaged().read(pinned.as_ref());
                        Ok(())
                    }
                    Step::Heal(is_busy) => driver.damaged().heal(is_busy, pinned.take()),
                    step => driver.step(step),
                };
                if let Err(error) = done {
                    if trial.is_none() {
                        driver.after_failure();
                    }
                    opened.store.stop();
                    return Err(error);
                }
                opened
            }
        };
    }
    close(opened, process)
}

/// Panics if the store has wrong contents. Returns an error if it cannot be read, which a failed disk may
/// cause.
fn compare_what_can_be_read(store: &Store, process: &TestProcess<Model>) -> Result<(), StoreError> {
    let applied = store.applied().map_or(0, |at| at.index + 1);
    let (found, expected) = (contents(store)?, process.known().log().contents(applied));
    assert!(found == expected, "after a failure: {}", explain(&found, &expected));
    Ok(())
}

fn close(opened: Opened, process: &TestProcess<Model>) -> Result<(), StoreError> {
    process.set_stage("close");
    opened.store.close()
}

/// Opens the store again without a power loss. All entries must be there, acknowledged or not.
pub fn reopen(vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<Model>>) -> Result<Opened, StoreError> {
    process.set_stage("open");
    let expected = process.known().log();
    let opened = loop {
        match Node.open(vfs, process) {
            Err(error) if Trial::undo_flips_behind(&error, process) => {}
            opened => break opened?,
        }
    };
    compare(&opened.store, process, &Coverage::default())?;
    assert!(process.known().log() == expected, "entries or the vote are missing after a close");
    Ok(opened)
}

/// Continues after a crash. A new leader truncates some entries, appends others and commits all. Then the
/// store flushes, purges its log, closes and opens again.
pub fn continue_after_crash(
    opened: Opened,
    vfs: &Arc<dyn Vfs>,
    process: &Arc<TestProcess<Model>>,
    seed: u64,
) {
    let mut rng = TestRng(seed);
    let driver = Driver { store: &opened.store, process };
    let entries = (0..3).map(|_| payload(&mut rng)).collect();
    let mut steps = vec![Step::Vote, Step::NewLeader(rng.below(3)), Step::Append(entries)];
    steps.extend([Step::Sync, Step::Commit(u64::MAX), Step::Flush, Step::Purge(rng.below(3))]);
    for step in steps {
        driver.step(step).unwrap();
    }
    close(opened, process).unwrap();
    let opened = reopen(vfs, process).unwrap();
    assert_eq!(opened.store.torn_tail(), None, "after a clean close");
    assert_eq!(opened.store.applied().map_or(0, |at| at.index + 1), process.known().committed);
    opened.store.stop();
}

/// Returns the records of a snapshot that a peer with these contents sends. It has joined its longer values, half of
/// them from numbered parts. Versions of an object with the same content share their parts.
pub fn records_of(contents: &Contents) -> Vec<ExportRecord> {
    const JOINED_BYTES_MIN: usize = 2_000;
    let mut records = Vec::new();
    for (key, (seq, value, expires, metadata)) in contents {
        let mut add = |value: ExportValue| {
            records.push(ExportRecord {
                key: key.clone(),
                seq: *seq,
                value: value.with_metadata(metadata.clone()),
            });
        };
        let (key, _) = &kv_lsm::keeping::record_name(key, *seq, metadata);
        let is_part = UploadId::of_key(key).is_some();
        if !is_part && (value.len() as u64) < options().separate_bytes_min {
            add(ExportValue::Inline(value.clone(), *expires));
        } else if is_part || value.len() < JOINED_BYTES_MIN {
            add(ExportValue::Stored(stored(key, value.clone(), *expires)));
        } else {
            let parts = [value.slice(..value.len() / 2), value.slice(value.len() / 2..)];
            let hash = xxh3_64_with_seed(value, xxh3_64(key));
            let step = if hash.is_multiple_of(2) { 1 } else { 5 };
            let names = (0..)
                .step_by(step)
                .zip(&parts)
                .map(|(number, part)| PartName {
                    number,
                    seq: u64::from(number) + 1,
                    bytes: part.len() as u32,
                })
                .collect();
            let mut upload = UploadId([0; _]);
            upload.0[..8].copy_from_slice(&hash.to_le_bytes());
            let list = PartList { source: PartSource::Upload, upload, parts: names };
            add(ExportValue::Stored(list.to_stored(key, *expires)));
            for ((position, (key, _)), part) in (0..).zip(list.keys()).zip(parts) {
                add(ExportValue::Part(position, stored(&key, part, Expiry::NEVER)));
            }
        }
    }
    records
}

/// Receives a snapshot of the state after this log.
fn receive(store: &Store, records: Vec<ExportRecord>, log: &Log) -> Result<StateImport, StoreError> {
    let (mut import, next) = (store.begin_import()?, log.entries.len() as u64);
    records.into_iter().try_for_each(|record| import.add(record))?;
    import.set_sessions(&log.sessions(next))?;
    log.checksum(next).into_iter().for_each(|checksum| import.set_log_checksum(checksum));
    Ok(import)
}

fn install_as_of(store: &Store, import: StateImport, log: &Log) -> Result<(), StoreError> {
    let (at, next) = (log.entries.last().expect("a leader has entries").at, log.entries.len() as u64);
    assert!(
        store.install(import, at, log.time(next), log.membership(next))?,
        "{at:?} was applied here already"
    );
    Ok(())
}

/// Returns another store, with the state after this log.
fn leader_with(log: &Log) -> Result<SoleVoter, StoreError> {
    let leader = SoleVoter::open(TestProcess::new(()), &shared(&MemVfs::new()), dir(), options())?;
    let records = records_of(&log.contents(log.entries.len() as u64));
    install_as_of(&leader.store, receive(&leader.store, records, log)?, log)?;
    Ok(leader)
}

/// Open store and its process, on which steps run.
#[derive(Clone, Copy)]
pub(super) struct Driver<'a> {
    pub store: &'a Arc<Store>,
    pub process: &'a Arc<TestProcess<Model>>,
}

impl Driver<'_> {
    pub fn step(&self, step: Step) -> Result<(), StoreError> {
        let log = self.store.log();
        match step {
            Step::Append(payloads) => {
                self.process.set_stage("append");
                payloads.into_iter().try_for_each(|payload| self.append(payload))?;
            }
            Step::Join(key, upload, parts) => {
                self.process.set_stage("append");
                self.join(key, upload, parts)?;
            }
            Step::Touch(key) => {
                self.process.set_stage("append");
                // The leader reads the key, and has no damage.
                let trial = self.trial();
                let leader = trial.as_ref().map_or(self.store, |trial| trial.twin.store());
                let Some(item) = leader.find(&key)?.filter(|item| item.parts().is_some()) else {
                    return Ok(());
                };
                let list = item.parts().expect("checked above").list().clone();
                self.append_join(key, &PartList { source: PartSource::Version(item.revision), ..list })?;
            }
            Step::ShareParts(object, seed) => {
                self.process.set_stage("append");
                let trial = self.trial();
                let leader = trial.as_ref().map_or(self.store, |trial| trial.twin.store());
                if let Some(ops) = entry_with_shared_parts(leader, &object, &mut TestRng(seed))? {
                    self.append(Payload::Ops(ops))?;
                }
            }
            Step::Own(foreign, floor) => {
                self.process.set_stage("append");
                let ops = self.process.known().log().owned(u64::MAX).change(foreign, floor);
                self.append(Payload::Ops(ops))?;
            }
            Step::Page(ops) => {
                self.process.set_stage("append");
                let unchanged = self.process.known().log().owned(u64::MAX).unchanged();
                self.append(Payload::Ops([unchanged].into_iter().chain(ops).collect()))?;
            }
            Step::ChangeVersions(object, seed) => {
                self.process.set_stage("append");
                let log = self.process.known().log();
                let history = ObjectHistory::take(&mut log.contents(u64::MAX), &object);
                let ids: Vec<u64> = history.stamps().map(|stamp| stamp.id).collect();
                let time = FIRST_TIME + log.entries.len() as u32;
                self.append(Payload::Ops(random_entry(&object, &ids, time, &mut TestRng(seed))))?;
            }
            Step::ListVersions => {
                compare_versions(self.store)?;
                assert_parts_are_stored_once(self.store)?;
            }
            Step::Sync => {
                self.process.set_stage("append");
                log.wait_durable()?;
            }
            Step::Commit(more) => {
                self.process.set_stage("apply");
                self.commit(more)?;
            }
            Step::Vote => {
                self.process.set_stage("vote");
                let term = self.next_term();
                let vote = Vote { term, node: Some(term % 3), committed: false };
                log.save_vote(vote, self.record(Request::Vote(vote)))?;
            }
            Step::NewLeader(truncated_max) => {
                self.process.set_stage("truncate");
                self.new_leader(truncated_max)?;
            }
            Step::Flush => {
                self.process.set_stage("flush");
                self.store.flush()?;
                self.process.known().flushed = self.store.applied().map_or(0, |at| at.index + 1);
            }
            Step::Purge(keep) => {
                self.process.set_stage("purge");
                self.purge(keep)?;
            }
            Step::Install(payloads) => {
                self.process.set_stage("install");
                self.install(&self.log_of_new_leader(payloads))?;
            }
            Step::Transfer(payloads) => {
                self.process.set_stage("transfer");
                self.transfer(&self.log_of_new_leader(payloads))?;
            }
            Step::Advance(time) => self.process.advance(time),
            Step::IfUnchanged(key, holds, ops) => {
                self.process.set_stage("append");
                let revision = self.process.known().log().replica(u64::MAX).revision(&key);
                let expect = match (revision, holds) {
                    (Some(revision), true) => Expect::Seq(revision),
                    (None, true) | (Some(_), false) => Expect::Absent,
                    (None, false) => Expect::Seq(1),
                };
                self.append(Payload::Ops([Op::Check { key, expect }].into_iter().chain(ops).collect()))?;
            }
            Step::Lock(key, seconds) => {
                self.process.set_stage("append");
                let now = FIRST_TIME + self.process.known().log().entries.len() as u32;
                let value = OpValue::Full(stored(&key, "holder".into(), Expiry::at(now + seconds)));
                let is_free = Op::Check { key: key.clone(), expect: Expect::Absent };
                self.append(Payload::Ops(vec![is_free, Op::Put { key, value }]))?;
            }
            Step::Record => {
                self.process.set_stage("append");
                log.make_durable()?;
                self.process.known().recorded = self.store.applied().map_or(0, |at| at.index + 1);
            }
            Step::EndSegment => log.end_segment()?,
            Step::Compact => {
                self.process.set_stage("compaction");
                self.store.compact_range(&ScanRange::default())?;
            }
            Step::CompactBehindEntries => {
                self.process.set_stage("compaction");
                self.compact_behind_entries()?;
            }
            Step::Collect => {
                self.process.set_stage("gc");
                match self.store.gc_run() {
                    Err(error) if is_lost(&error) && !self.process.known().damage.is_empty() => {}
                    collected => drop(collected?),
                }
            }
            Step::Reclaim => {
                self.process.set_stage("reclaim");
                let reclaim = SpaceReclaim::begin(self.store.clone())?;
                reclaim.compact()?;
                reclaim.collect()?;
                release_space(self.store)?;
            }
            Step::Flip(target, seed) => self.damaged().flip(&target, seed)?,
            Step::Backup => self.damaged().back_up()?,
            Step::Close
            | Step::Stop
            | Step::Rewrite
            | Step::Hold
            | Step::Release
            | Step::Pin
            | Step::Read
            | Step::Heal(_) => {
                unreachable!("`run` handles these steps")
            }
        }
        Ok(())
    }

    fn trial(&self) -> Option<Arc<Trial>> {
        self.process.known().trial.clone()
    }

    /// Returns the store for the steps that only a script with damage has.
    pub fn damaged(&self) -> DamagedStore<'_> {
        DamagedStore::new(*self, self.trial().expect("the script has damage"))
    }

    /// Holds all values. Returns each with its bytes.
    fn hold(&self) -> Result<Vec<(HeldValue, Bytes)>, StoreError> {
        let mut held = Vec::new();
        for (key, (_, value, ..)) in contents(self.store)? {
            held.extend(self.store.find(&key)?.map(|item| (HeldValue::new(self.store, item), value)));
        }
        Ok(held)
    }

    /// Reads held values, releases them, and lets the store delete their files.
    fn release(&self, held: Vec<(HeldValue, Bytes)>) -> Result<(), StoreError> {
        self.process.set_stage("release");
        for (value, expected) in held {
            assert!(value.read(0..u64::MAX)?.value == expected, "{value:?} has changed");
        }
        self.process.advance(Duration::from_millis(1));
        Ok(())
    }

    /// Checks the store after a failed step. Another write must be refused, or become durable. All data that
    /// can be read must be what was written.
    fn after_failure(&self) {
        let log = self.store.log();
        if log.check().is_err() {
            let index = log.state().last.map_or(0, |at| at.index + 1);
            let entry = Entry { at: Position { term: u64::MAX, index }, time: 0, payload: Payload::Blank };
            log.append(vec![entry], Box::new(|_| {})).unwrap_err();
            // A failed installation may have taken effect or not, which only the next start shows.
            if !self.process.known().is_installing() {
                let _ = compare_what_can_be_read(self.store, self.process);
            }
            let is_refused = true;
            return self.process.note_refused(is_refused);
        }
        // If an installation fails when it may already have taken effect, the store stops. This store runs,
        // so an installation that failed has changed nothing.
        self.process.known().withdraw_install();
        let _ = compare_what_can_be_read(self.store, self.process);
        let written = self.append(Payload::Blank).and_then(|()| Ok(self.store.log().wait_durable()?));
        self.process.note_refused(written.is_err());
    }

    fn next_term(&self) -> u64 {
        let mut known = self.process.known();
        known.term += 1;
        known.term
    }

    /// Adds a request to the model. Returns the callback that marks it as acknowledged.
    pub fn record(&self, request: Request) -> Callback {
        let number = self.process.known().add(request);
        let process = self.process.clone();
        Box::new(move |result| {
            if result.is_ok() {
                process.known().acknowledge(number);
            }
        })
    }

    fn append(&self, payload: Payload) -> Result<(), StoreError> {
        let (term, index) = {
            let known = self.process.known();
            (known.term, known.log().entries.len() as u64)
        };
        self.append_entry(Arc::new(entry(Position { term, index }, payload)))
    }

    pub fn append_entry(&self, entry: Arc<Entry>) -> Result<(), StoreError> {
        let acknowledge = self.record(Request::Append(entry.clone()));
        Ok(self.store.log().append(vec![Arc::unwrap_or_clone(entry)], acknowledge)?)
    }

    fn join(&self, key: Bytes, upload: UploadId, parts: Vec<u32>) -> Result<(), StoreError> {
        let contents = self.process.known().log().contents(u64::MAX);
        let name = |number| {
            let part = contents.get(&upload.part_key(number)[..]);
            part.map_or(PartName { number, ..MISSING_PART }, |(seq, value, ..)| PartName {
                number,
                seq: *seq,
                bytes: value.len() as u32,
            })
        };
        let list =
            PartList { source: PartSource::Upload, upload, parts: parts.into_iter().map(name).collect() };
        self.append_join(key, &list)
    }

    fn append_join(&self, key: Bytes, list: &PartList) -> Result<(), StoreError> {
        let value = list.to_stored(&key, Expiry::NEVER);
        let rng = &TestRng(value.crc.into());
        self.append(Payload::Ops(with_metadata(vec![Op::Put { key, value: OpValue::Full(value) }], rng)))
    }

    fn commit(&self, more: u64) -> Result<(), StoreError> {
        let log = self.process.known().log();
        let next = {
            let mut known = self.process.known();
            known.committed = known.committed.saturating_add(more).min(log.entries.len() as u64);
            known.committed
        };
        if self.trial().is_some() {
            return self.damaged().apply(&log, next);
        }
        self.store.log().set_committed(next);
        let applied = self.store.applied().map_or(0, |at| at.index + 1);
        // `entries` returns at least one entry, however small `bytes_max` is.
        let (bytes_max, with_values) = (0, false);
        for index in applied..next {
            let entries = self.store.log().entries(index..index + 1, bytes_max, with_values)?;
            assert_eq!(entries.len(), 1, "entry {index}");
            for entry in entries {
                self.store.apply(&entry)?;
            }
        }
        let (found, expected) = (contents(self.store)?, log.contents(next));
        assert!(found == expected, "{}", explain(&found, &expected));
        Ok(())
    }

    fn compact_behind_entries(&self) -> Result<(), StoreError> {
        let next = self.process.known().log().entries.len() as u64;
        self.process.known().committed = next;
        let log = self.store.log();
        log.set_committed(next);
        let (bytes_max, with_values) = (0, false);
        let mut entries = Vec::new();
        for index in self.store.applied().map_or(0, |at| at.index + 1)..next {
            entries.extend(log.entries(index..index + 1, bytes_max, with_values)?);
        }
        let _applier = self.process.spawn("applier", Box::new(LateApplier::new(self.store, entries, 0)));
        self.store.compact_range(&ScanRange::default())?;
        self.process.run_until_idle();
        self.commit(0)
    }

    fn new_leader(&self, truncated_max: u64) -> Result<(), StoreError> {
        let term = self.next_term();
        let vote = Vote { term, node: Some(term % 3), committed: true };
        self.store.log().save_vote(vote, self.record(Request::Vote(vote)))?;
        let next = {
            let known = self.process.known();
            known.committed.max((known.log().entries.len() as u64).saturating_sub(truncated_max))
        };
        // The new leader appends entries only in a later step, so that a crash can leave the truncation
        // alone.
        Ok(self.store.log().truncate(next, self.record(Request::Truncate(next)))?)
    }

    /// Returns a log with the committed entries, then entries with these payloads, and blank ones. It is longer than the log of
    /// this store.
    fn log_of_new_leader(&self, payloads: Vec<Payload>) -> Log {
        let term = self.next_term();
        let (mut log, committed) = {
            let known = self.process.known();
            (known.log(), known.committed)
        };
        let uncommitted = log.entries.len() as u64 - committed;
        log.entries.truncate(committed as usize);
        let blank = (0..uncommitted).map(|_| Payload::Blank);
        for (index, payload) in (committed..).zip(payloads.into_iter().chain(blank)) {
            log.entries.push(Arc::new(entry(Position { term, index }, payload)));
        }
        log
    }

    /// Installs a snapshot of the leader with this log.
    fn install(&self, log: &Log) -> Result<(), StoreError> {
        let records = match self.trial() {
            Some(_) => self.damaged().snapshot_of_twin(log),
            None => records_of(&log.contents(log.entries.len() as u64)),
        };
        // An interrupted transfer must leave nothing.
        let mut half = self.store.begin_import()?;
        records.iter().take(records.len() / 2).try_for_each(|record| half.add(record.clone()))?;
        drop(half);
        let whole = receive(self.store, records, log)?;
        self.record_install(log, || install_as_of(self.store, whole, log))
    }

    /// Receives a transfer from the leader with this log.
    fn transfer(&self, log: &Log) -> Result<(), StoreError> {
        let (trial, made);
        let leader = if let Some(found) = self.trial() {
            trial = found;
            self.damaged().snapshot_of_twin(log);
            trial.twin.store()
        } else {
            made = leader_with(log).expect("its disk does not fail");
            &made.store
        };
        let one_file = RoundLimits { values_max: 1, ..RoundLimits::default() };
        LocalRound::begin(leader, self.store, RoundLimits::default())?.send(1)?;
        if self.trial().is_some() {
            self.damaged().back_up()?;
            self.process.set_stage("transfer");
        }
        let (round, _) = LocalRound::until_filled(leader, self.store, one_file)?;
        let staged = round.adopt(|| {})?;
        self.record_install(log, || staged.install(self.store))
    }

    /// Runs the install of the state after this log, and tells the model.
    fn record_install(
        &self,
        log: &Log,
        install: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let next = log.entries.len() as u64;
        let number = {
            let mut known = self.process.known();
            known.purging = next;
            known.add(Request::Install(Arc::new(log.entries.clone())))
        };
        install()?;
        let mut known = self.process.known();
        known.acknowledge(number);
        (known.purged, known.flushed, known.committed) = (next, next, next);
        Ok(())
    }

    pub fn purge(&self, keep: u64) -> Result<(), StoreError> {
        let log = self.process.known().log();
        let flushed = self.store.flushed().map_or(0, |at| at.index + 1);
        let next = flushed.saturating_sub(keep);
        if next <= self.process.known().purging {
            return Ok(());
        }
        self.process.known().purging = next;
        self.store.purge(log.entries[next as usize - 1].at)?;
        self.process.known().purged = next;
        Ok(())
    }
}
