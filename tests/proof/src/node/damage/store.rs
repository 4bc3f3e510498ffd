//! Steps of a running store that may be damaged, and has a twin.

use std::sync::Arc;
use std::time::Duration;

use kv_fixture::rng::TestRng;
use kv_lsm::cold::waiting;
use kv_lsm::keeping::EntryResult;
use kv_lsm::key::InternalValue;
use kv_lsm::{EntryEffect, ExportRecord, ExportValue, ScanRange, Snapshot, Store, StoreError};
use kv_manifest::names;
use kv_vfs::{MemVfs, Patience};
use kv_vlog::{Entry, Op, OpValue, PartSource};

use super::DamagedNode;
use super::flip::{BitFlipper, FlipTarget};
use super::healer::StoreHealer;
use super::openings::restore_and_repair;
use super::reads::next_index;
use super::tally::Violation;
use super::trial::Trial;
use crate::crash::Subject;
use crate::node::model::{Log, Request};
use crate::node::run::Driver;
use crate::node::script::Step;
use crate::world::{dir, shared};

/// Time after which an idle log has written a group which shows that the last one was durable. Before that, damage in the
/// last group is a torn write by definition.
const LAST_GROUP_PROTECTED_AFTER: Duration = Duration::from_millis(60);
/// Maximum number of rounds of a healing.
const ROUNDS: u32 = 8;
/// Time after which the store tries each kind of repair again.
const RETRY_AFTER: Duration = Duration::from_secs(601);
/// Length from which a healing must not copy a separated value into a table, in bytes.
const LONG_BYTES_MIN: u64 = 4 << 10;

/// Running store of a script with damage.
pub struct DamagedStore<'a> {
    driver: Driver<'a>,
    store: &'a Arc<Store>,
    trial: Arc<Trial>,
}

impl<'a> DamagedStore<'a> {
    pub(in crate::node) fn new(driver: Driver<'a>, trial: Arc<Trial>) -> Self {
        Self { driver, store: driver.store, trial }
    }

    fn has_damage(&self) -> bool {
        !self.driver.process.known().damage.is_empty()
    }

    /// Applies the entries below the index `next`, which are committed. The twin decides those that read damaged keys.
    pub fn apply(&self, log: &Log, next: u64) -> Result<(), StoreError> {
        self.trial.twin.follow(log, next);
        self.store.log().set_committed(next);
        for index in next_index(self.store.applied())..next {
            self.trial.trace_entry(&log.entries[index as usize]);
            let entry = self.read_entry(log, index)?;
            let expected = self.trial.twin.effect(index);
            let known = match (self.store.can_evaluate(&entry), &expected) {
                (Err(error), EntryEffect::New(evaluation)) if error.is_damage() && self.has_damage() => {
                    for kind in entry.payload.ops().iter().filter_map(kind_of_reader) {
                        self.trial.coverage.note(format!("{kind} that the twin has decided"));
                    }
                    Some(self.planned_by_twin(index)?.unwrap_or_else(|| evaluation.clone().into()))
                }
                _ => None,
            };
            let is_planned = EntryResult::remembered(self.trial.twin.store(), index).is_some();
            let is_damaged_join =
                known.is_some() && (is_planned || entry.payload.ops().iter().any(Op::is_join));
            let applied = match known {
                Some(known) => known.apply(self.store, &entry),
                None => self.store.apply_as(&entry, None),
            };
            let effect = applied.inspect_err(|error| {
                let damage = &mut self.driver.process.known().damage;
                damage.needs_new_directory = damage.needs_new_directory
                    || is_damaged_join && error.is_damage() && damage.may_hide_records();
            })?;
            if effect != expected {
                self.trial.fail(
                    Violation::WrongKey,
                    &format!("entry {index} has the effect {effect:?}, not {expected:?}"),
                );
            }
        }
        Ok(())
    }

    /// Returns the twin's result of an entry under a keep rule, with the values that are lost here.
    fn planned_by_twin(&self, index: u64) -> Result<Option<EntryResult>, StoreError> {
        let twin = self.trial.twin.store();
        let Some(encoded) = EntryResult::remembered(twin, index) else { return Ok(None) };
        self.trial.coverage.note("a kept version that the twin has decided");
        let mut result = EntryResult::decode(&encoded).expect("made by the twin");
        for (key, revision) in result.locate(self.store)? {
            self.trial.coverage.note("a kept value that the twin has sent");
            match waiting(Patience::Background, || twin.export().version(&key, revision))? {
                Some(copy) => result.add_value(copy)?,
                None => self.driver.process.known().damage.needs_new_directory = true,
            }
        }
        Ok(Some(result))
    }

    /// Reads an entry from the log. Gives the log a copy if it is damaged.
    fn read_entry(&self, log: &Log, index: u64) -> Result<Entry, StoreError> {
        let (bytes_max, with_values) = (0, false);
        let read = || self.store.log().entries(index..index + 1, bytes_max, with_values);
        let found = read().or_else(|error| {
            self.store.note_log_damage(&error);
            for lost in self.store.log().take_lost_entries() {
                self.store.log().add_entry_copy(&lost, Entry::clone(&log.entries[lost.at.index as usize]))?;
            }
            read()
        });
        Ok(found?.remove(0))
    }

    /// Lets the twin apply the whole log, and returns the records of its snapshot.
    pub fn snapshot_of_twin(&self, log: &Log) -> Vec<ExportRecord> {
        self.trial.twin.follow(log, u64::MAX);
        let records = self.trial.twin.records();
        let is_inline = |record: &&ExportRecord| {
            matches!(record.value, ExportValue::Inline(..) | ExportValue::InlineWith(..))
        };
        self.driver
            .process
            .known()
            .damage
            .copied
            .extend(records.iter().filter(is_inline).map(|record| record.seq));
        records
    }

    /// Makes the log equal to that of the twin, as a leader does after a crash of a follower.
    pub fn catch_up(&self) -> Result<(), StoreError> {
        let committed = self.trial.twin.log().entries;
        let own = self.driver.process.known().log().entries;
        let common = own.iter().zip(&committed).take_while(|(own, committed)| own.at == committed.at).count();
        {
            let mut known = self.driver.process.known();
            known.committed = common as u64;
            known.purging = known.purged;
        }
        if common < own.len() {
            self.store.log().truncate(common as u64, self.driver.record(Request::Truncate(common as u64)))?;
        }
        committed.into_iter().skip(common).try_for_each(|entry| self.driver.append_entry(entry))?;
        self.driver.step(Step::Commit(u64::MAX))
    }

    pub fn flip(&self, target: &FlipTarget, seed: u64) -> Result<(), StoreError> {
        let process = self.driver.process;
        self.driver.step(Step::Record)?;
        process.advance(LAST_GROUP_PROTECTED_AFTER);
        let mut flipper =
            BitFlipper { store: self.store, disk: &self.trial.disk, process, rng: TestRng(seed) };
        if let Some(flip) = flipper.flip(target) {
            self.trial.trace(|| format!("  {flip:?}"));
            self.trial.coverage.note(format!("flips in {}", flip.kind.name()));
            process.known().damage.flips.push(flip);
        }
        Ok(())
    }

    pub fn read(&self, pinned: Option<&Snapshot>) {
        self.trial.check_reads("while running", self.store, pinned, self.has_damage());
    }

    /// Heals all damage. `is_busy`: entries are committed between the stages. The `pinned` snapshot stays open for the
    /// first round.
    pub fn heal(&self, is_busy: bool, mut pinned: Option<Snapshot>) -> Result<(), StoreError> {
        if !self.has_damage() {
            return self.driver.step(Step::Commit(u64::MAX));
        }
        self.note_circumstances(pinned.is_some());
        let mut reason = String::new();
        for round in 0..ROUNDS {
            self.driver.process.set_stage("healing");
            let healed = self.run_round(is_busy);
            if let Some(why) = self.store.failure() {
                return Err(StoreError::Poisoned { why });
            }
            self.driver.step(Step::Commit(u64::MAX))?;
            // Reads also find the damage in cold files, which a scrub leaves out.
            self.trial.check_reads("during a healing", self.store, pinned.take().as_ref(), true);
            self.healer().scrub()?;
            match healed.err().map(|error| error.to_string()).or_else(|| self.store.damages().pop()) {
                Some(why) => reason = why,
                None => {
                    self.check_healed();
                    return Ok(());
                }
            }
            self.trial.trace(|| {
                format!("  after round {round} of a healing, these are lost: {:?}", self.store.lost_values())
            });
            if round >= ROUNDS / 2 {
                self.wait_long();
            }
        }
        if !self.awaits_new_entries() {
            self.trial.fail(Violation::FailedHealing, &format!("damage is left: {reason}"));
        }
        Ok(())
    }

    /// Returns true if all known damage is in segments that end with truncated entries. They can be purged only after a
    /// leader has replaced these entries, which [`Self::catch_up`] does not do.
    fn awaits_new_entries(&self) -> bool {
        let last = self.store.log().state().last.map(|at| at.index);
        let state = self.store.state();
        let beyond_log =
            state.segments.values().filter(|it| it.sealed.as_ref().is_some_and(|end| end.last_index > last));
        let files: Vec<String> = beyond_log.map(|segment| names::segment_name(segment.file)).collect();
        let damages = self.store.damages();
        !damages.is_empty() && damages.iter().all(|why| files.iter().any(|file| why.contains(file)))
    }

    /// Lets much time pass, as for a node, which repeats its rounds for ever.
    fn wait_long(&self) {
        self.driver.process.skip(RETRY_AFTER);
        // A past revision of which no replica has a copy keeps its file damaged until it expires.
        if self.store.oldest_revision().is_some() && self.healer().lacks_lost_value() {
            self.trial.coverage.note("a healing that waits until past revisions expire");
            self.store.keep_past_revisions(false);
            self.store.keep_past_revisions(true);
            self.driver.process.skip(RETRY_AFTER);
        }
    }

    fn healer(&self) -> StoreHealer<'_> {
        StoreHealer { store: self.store, replica: self.trial.twin.store() }
    }

    fn note_circumstances(&self, is_pinned: bool) {
        let circumstances = [
            (self.store.flushed() < self.store.applied(), "unflushed entries"),
            (self.store.state().cold.files().next().is_some(), "cold files"),
            (is_pinned, "an open snapshot"),
        ];
        for (_, what) in circumstances.iter().filter(|(holds, _)| *holds) {
            self.trial.coverage.note(format!("a healing with {what}"));
        }
    }

    fn run_round(&self, is_busy: bool) -> Result<(), StoreError> {
        let healer = self.healer();
        let meanwhile = || {
            self.driver.step(Step::Commit(is_busy.into()))?;
            self.driver.process.set_stage("healing");
            Ok(())
        };
        healer.scrub()?;
        // A failure of one stage does not keep a node from the others.
        let fetched = healer.fetch_values();
        let repaired = healer.repair_tables(&meanwhile);
        if let Some(last) = self.store.damaged_log_end()? {
            self.driver.purge(next_index(self.store.flushed()) - (last + 1))?;
        }
        healer.heal_files()?;
        fetched.and(repaired)
    }

    /// Checks a store that lists no damage any more, and removes the healed flips from the model.
    fn check_healed(&self) {
        let process = self.driver.process;
        self.trial.check_reads("after a healing", self.store, None, false);
        let mut damage = process.known().damage.clone();
        let had_intact_values = !damage.is_in_tables_and_segments();
        let long_bytes_min = self.trial.settings.separate_bytes_min.max(LONG_BYTES_MIN);
        for item in self.store.scan(ScanRange::default()).into_iter().flatten().map_while(Result::ok) {
            // A kept version stays in a table if the twin has named it so.
            if matches!(&item.slot, InternalValue::Inline(value, _) if value.len() as u64 >= long_bytes_min)
                && item.metadata().stamp().is_none_or(|stamp| stamp.origin.is_none())
                && damage.copied.insert(item.revision)
                && had_intact_values
            {
                self.trial.fail(
                    Violation::FailedHealing,
                    &format!("the value of {:?} was copied into a table", item.key),
                );
            }
        }
        // Damage in the garbage of a cold file stays, because nothing reads it.
        let cold: Vec<String> =
            self.store.state().cold.files().map(|(file, _)| names::segment_name(file)).collect();
        for flip in damage.flips.extract_if(.., |flip| !cold.contains(&flip.file)) {
            if !process.is_successor() {
                self.trial.coverage.note(format!("flips in {}, healed", flip.kind.name()));
            }
        }
        process.known().damage = damage;
    }

    /// Copies the files of a backup to another disk, and opens that in all ways.
    pub fn back_up(&self) -> Result<(), StoreError> {
        let process = self.driver.process;
        process.set_stage("backup");
        let (disk, last_entry) = match self.copy_files() {
            Err(error) if process.known().damage.explains(&error) => return Ok(()),
            copied => copied?,
        };
        self.trial.coverage.note("a backup");
        let successor = process.successor();
        successor.known().recorded = next_index(self.store.applied());
        let subject = DamagedNode::default();
        restore_and_repair(&disk, &successor, last_entry);
        let opened = subject.open(&shared(&disk), &successor)?;
        subject.compare(&opened, &successor, &self.trial.coverage);
        subject.continue_after_crash(opened, &disk, &successor, 0);
        Ok(())
    }

    /// Returns a disk with the files of a backup, and the index of its last entry.
    fn copy_files(&self) -> Result<(MemVfs, Option<u64>), StoreError> {
        let disk = MemVfs::new();
        kv_vfs::create_dir(&disk, dir())?;
        let export = self.store.export_files()?;
        for file in export.files_after("", usize::MAX) {
            let bytes = waiting(Patience::Background, || export.read(&file.name, 0, file.bytes as u32))?;
            disk.write_file(&dir().join(&file.name), &bytes)?;
        }
        Ok((disk, export.last()))
    }
}

/// Returns the kind of an operation that reads keys.
fn kind_of_reader(op: &Op) -> Option<&'static str> {
    match op {
        Op::Add { .. } => Some("an addition"),
        Op::Check { .. } => Some("a condition"),
        Op::CheckRange(_) => Some("a condition on a range"),
        Op::Put { value: OpValue::Parts { list, .. }, .. } if list.source == PartSource::Upload => {
            Some("a join")
        }
        Op::Put { value: OpValue::Parts { .. }, .. } => Some("a touch"),
        Op::PartsOf { .. } => Some("a join of shared parts"),
        _ => None,
    }
}
