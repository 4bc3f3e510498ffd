//! The three ways to open the disk after a crash: start, restore and repair.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::{Options, StoreError};
use kv_tools::offline::StoppedDisks;
use kv_tools::repair::{LostRange, RepairOptions, RepairReport, RepairedKeys, repair_from};
use kv_tools::repair::{RestoreOptions, restore_copy};
use kv_vfs::{MemVfs, Objects, Survival, Vfs};

use super::flip::FlipKind;
use super::reads::{KeyReader, next_index};
use super::tally::Violation;
use super::trial::Trial;
use crate::crash::Subject;
use crate::node::model::{Log, Model};
use crate::node::{IDENTITY, Node, Opened};
use crate::world::{TestProcess, dir, shared};

/// Starts the node. Returns `None` if it refuses, which it may do only for damage in its log.
pub fn start(vfs: &Arc<dyn Vfs>, process: &Arc<TestProcess<Model>>) -> Option<Opened> {
    Trial::of(process).coverage.note("a start");
    Node.open(vfs, process).inspect_err(|error| judge_refusal("start", error, process)).ok()
}

fn judge_refusal(way: &str, error: &StoreError, process: &TestProcess<Model>) {
    let trial = Trial::of(process);
    trial.coverage.note(format!("a refused {way}"));
    if way != "start" || !process.known().damage.explains(error) {
        trial.fail(Violation::FailedStep, &format!("a {way} fails: {error}"));
    }
}

/// Restores one copy of the disk, repairs another one, and compares both with the model.
/// `last_entry`: the position of a backup.
pub fn restore_and_repair(disk: &MemVfs, process: &TestProcess<Model>, last_entry: Option<u64>) {
    let trial = Trial::of(process);
    let known = process.known().clone();
    trial.coverage.note("an image");
    for flip in &known.damage.flips {
        trial.coverage.note(format!("flips in {}, in images", flip.kind.name()));
    }
    // Before the first commit, the directory may not exist.
    if known.recorded == 0 {
        return;
    }
    let ways = [("restore", ImageCopy::restore as fn(&ImageCopy) -> _), ("repair", ImageCopy::repair)];
    for (way, open) in ways {
        trial.coverage.note(format!("a {way}"));
        let vfs = shared(&disk.crash_clone(&Survival::Everything));
        let copy = ImageCopy { vfs, process: process.successor(), trial: trial.clone(), last_entry };
        match catch_unwind(AssertUnwindSafe(|| open(&copy))) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => judge_refusal(way, &error, process),
            Err(_) => trial.fail(Violation::Panic, &format!("a {way} panics")),
        }
    }
}

/// Copy of a disk after a crash, and the process of a tool.
struct ImageCopy {
    vfs: Arc<dyn Vfs>,
    process: Arc<TestProcess<Model>>,
    trial: Arc<Trial>,
    last_entry: Option<u64>,
}

impl ImageCopy {
    fn restore(&self) -> Result<(), StoreError> {
        let (files, store) = self.setting_of_repair()?;
        let options = RestoreOptions {
            node_id: IDENTITY.node_id,
            last_entry: self.last_entry,
            store: store.clone(),
            ..RestoreOptions::default()
        };
        if let Some(report) = restore_copy(&self.process.environment(&files), dir(), options)?.repair {
            self.trial.coverage.note("a restore that repairs");
            return self.compare("restore", dir(), store, Some(&report), None);
        }
        self.compare("restore", dir(), self.trial.settings.options(&self.process), None, None)
    }

    /// Returns the file system of a repair, and the options of the store that it creates.
    fn setting_of_repair(&self) -> Result<(Arc<dyn Vfs>, Options), StoreError> {
        let mut options = self.trial.repair_settings.options(&self.process);
        options.cold.home += 1;
        Ok((self.process.open_disks(&self.vfs, dir(), &mut options)?, options))
    }

    fn repair(&self) -> Result<(), StoreError> {
        let into = Path::new("/above/repaired");
        let (files, store) = self.setting_of_repair()?;
        let objects = match self.process.shelf() {
            Some(shelf) => Some(StoppedDisks::open(&files, dir(), shelf.paths())? as Arc<dyn Objects>),
            None => store.cold.objects.clone(),
        };
        let known = self.process.known().clone();
        // Half of the repairs also apply the uncommitted entries, if the model knows which ones the disk has.
        let whole_log =
            Some(known.log()).filter(|log| known.is_settled() && log.entries.len().is_multiple_of(2));
        if whole_log.is_some() {
            self.trial.coverage.note("a repair of the whole log");
        }
        let options = RepairOptions {
            whole_log: Some(whole_log.is_some()),
            store: store.clone(),
            ..RepairOptions::default()
        };
        let report =
            repair_from(&self.process.environment(&files), dir(), objects, into, options, |_| None, &|_| {})?;
        let losses = [
            (report.lost_entries.is_empty(), "lost entries"),
            (report.lost_ranges.is_empty(), "lost ranges"),
            (report.lost_keys.count == 0, "lost keys"),
        ];
        for (_, what) in losses.iter().filter(|(is_empty, _)| !is_empty) {
            self.trial.coverage.note(format!("a repair with {what}"));
        }
        self.compare("repair", into, store, Some(&report), whole_log)
    }

    /// Starts the directory that a tool has made. It must have all entries of an intact `whole_log`, or else at least those that the
    /// log calls committed. Without a `report`, it has the damaged files as they were, and reads may fail.
    fn compare(
        &self,
        way: &str,
        dir: &Path,
        options: Options,
        report: Option<&RepairReport>,
        whole_log: Option<Log>,
    ) -> Result<(), StoreError> {
        let store = self.process.open_store(&self.vfs, dir, options, None)?;
        let known = self.process.known().clone();
        // Damage can hide the last uncommitted entries without a trace. No client has an answer for them.
        let is_log_intact = known.damage.flips.iter().all(|flip| flip.kind != FlipKind::Log);
        let next_min = whole_log
            .as_ref()
            .filter(|_| is_log_intact)
            .map_or(known.recorded.max(known.flushed), |log| log.entries.len() as u64);
        let log = whole_log.unwrap_or_else(|| self.trial.twin.log());
        let may_fail = report.is_none() && !known.damage.is_empty();
        let applied = next_index(store.applied());
        if applied > log.entries.len() as u64 {
            self.trial.fail(
                Violation::UnlistedKey,
                &format!("a {way} has applied entry {}, which is not committed", applied - 1),
            );
        }
        let next = applied.max(next_min);
        let writers = &log.replica(next).writers;
        let reader = KeyReader {
            store: &store,
            snapshot: &store.snapshot(),
            may_fail,
            coverage: &self.trial.coverage,
        };
        for (key, difference) in reader.differences(&log, next) {
            let is_missing = matches!(store.find(&key), Ok(None));
            let is_listed =
                report.is_some_and(|report| lists(report, &key, writers.get(&key).copied(), is_missing));
            if known.damage.is_empty() || !is_listed {
                self.trial.trace(|| format!("{report:?}"));
                let why = format!("after a {way} with the entries below {applied} of {next}: {difference}");
                self.trial.fail(Violation::UnlistedKey, &why);
            }
        }
        store.stop();
        Ok(())
    }
}

/// Returns true if the report calls the key doubtful, or the entry lost that has written it last. A key that is missing
/// may also be lost, alone or with its range.
fn lists(report: &RepairReport, key: &Bytes, writer: Option<u64>, is_missing: bool) -> bool {
    let has_key = |range: &LostRange| {
        range.from.as_ref().is_none_or(|from| from <= key) && range.to.as_ref().is_none_or(|to| key <= to)
    };
    let has_writer =
        |(first, last): &(u64, u64)| writer.is_some_and(|writer| (*first..=*last).contains(&writer));
    // The common start of the hidden keys of an object stands for all of them.
    let stands_for_key =
        |listed: &Bytes| listed == key || listed.starts_with(kv_vlog::KEPT_PREFIX) && key.starts_with(listed);
    let names_key = |keys: &RepairedKeys| keys.listed.iter().any(|listed| stands_for_key(&listed.key));
    names_key(&report.doubtful_keys)
        || is_missing && (names_key(&report.lost_keys) || report.lost_ranges.iter().any(has_key))
        || report.lost_entries.iter().any(has_writer)
}
