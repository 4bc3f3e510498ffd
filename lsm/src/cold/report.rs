//! Decisions on the files of a store, and the state of its cold files, for the worker and for people.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kv_manifest::object_names::object_name;
use kv_vfs::{ObjectErrorKind, Space};

use super::access::ColdFailure;
use super::decide::{ColdCandidate, ColdDecision, ColdSituation, decide_measured};
use super::files::{ColdCounters, ColdFile, ColdFiles};
use super::on_disks::takes_objects;
use crate::error::StoreError;
use crate::gc::worker::GcReport;
use crate::gc::{Candidate, FileDecision, Priority, garbage_ratio};
use crate::options::Options;
use crate::store::{Store, StoreInner};

/// Maximum number of names in [`ColdStats::lost_objects`] of a store with value disks. One disk has thousands.
const LOST_NAMES_MAX: usize = 100;

/// Decision on a segment file: why it is cold, moves, or stays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdVerdict {
    /// Number of the file.
    pub file: u64,
    /// Name of its object, `HOME/OBJECT`; `None` if the file is local.
    pub object: Option<String>,
    /// The decision.
    pub decision: ColdDecision,
}

/// State of the cold files of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColdStats {
    /// True if the store has an object store.
    pub is_enabled: bool,
    /// True after [`Store::recall_all`]: nothing moves until the next start.
    pub is_paused: bool,
    /// Home of this directory.
    pub home: u64,
    /// Number of cold files, including obsolete ones that are still read.
    pub files: u64,
    /// Length of these files in bytes.
    pub bytes: u64,
    /// Number of objects that wait for their deletion.
    pub released_objects: u64,
    /// Disk space of the cache in bytes.
    pub cache_bytes: u64,
    /// Limit of the cache in bytes.
    pub cache_bytes_max: u64,
    /// Oldest failure of reads, moves or deletions that has not ended.
    pub failure: Option<ColdFailure>,
    /// Last error of a worker, until its work succeeds again.
    pub last_error: Option<String>,
    /// Objects that the store does not have, as `HOME/OBJECT`. With value disks, only the first 100.
    pub lost_objects: Vec<String>,
    /// Claims of clones of this directory. No object is deleted while there are any.
    pub foreign_claims: Vec<u64>,
    /// Counters since the store was opened.
    pub counters: ColdCounters,
}

impl ColdFile {
    /// Returns the name of the object. `home` counts if the stub is damaged.
    pub(super) fn object_name(&self, home: u64) -> String {
        object_name(self.stub.as_ref().map_or(home, |stub| stub.home), self.object)
    }
}

impl StoreError {
    /// Returns the text of the error without the address and the answer of the object store, which only administrators may
    /// see.
    #[doc(hidden)]
    #[must_use]
    pub fn public_text(&self) -> String {
        let reason = match self.object_error().map(|error| error.kind) {
            None => return self.to_string(),
            Some(ObjectErrorKind::Denied) => {
                "access to the object store or value disk is denied, or is not configured"
            }
            Some(ObjectErrorKind::Unreachable) => "the object store or value disk gives no usable answer",
            Some(ObjectErrorKind::Full) => "the object store is full",
            Some(ObjectErrorKind::NotFound) => "the object store or value disk has no such object",
        };
        format!("{reason} (details are in the log of the node)")
    }
}

/// Inputs of the decisions that only a running store has.
#[doc(hidden)]
pub struct LiveState<'a> {
    pub is_on: bool,
    /// True if automatic GC runs.
    pub collects: bool,
    pub uptime: Option<Duration>,
    /// Returns the age of a local file, the number of its reads, and whether it was recalled.
    pub history: &'a dyn Fn(u64) -> (Option<Duration>, u64, bool),
    /// Returns the bytes of the short values in a local file, if they are measured.
    pub short_bytes: &'a dyn Fn(u64) -> Option<u64>,
}

/// Decides on the files of a GC report.
pub fn verdicts(
    report: GcReport,
    files: &ColdFiles,
    options: &Options,
    space: Space,
    live: &LiveState<'_>,
) -> Vec<ColdVerdict> {
    let live_bytes = report.candidates.iter().map(|candidate| candidate.usage.live_bytes).sum();
    as_verdicts(decisions(report, live_bytes, files, options, space, live), files, options)
}

fn as_verdicts(
    decided: Vec<(ColdCandidate, ColdDecision)>,
    files: &ColdFiles,
    options: &Options,
) -> Vec<ColdVerdict> {
    let verdict = |(candidate, decision): (ColdCandidate, ColdDecision)| {
        let file = candidate.usage.file;
        ColdVerdict {
            file,
            object: files.get(file).map(|cold| cold.object_name(options.cold.home)),
            decision,
        }
    };
    decided.into_iter().map(verdict).collect()
}

/// Decides on the files of a GC report. `live_bytes`: those of the whole store.
fn decisions(
    report: GcReport,
    live_bytes: u64,
    files: &ColdFiles,
    options: &Options,
    space: Space,
    live: &LiveState<'_>,
) -> Vec<(ColdCandidate, ColdDecision)> {
    let limits = options.gc_limits(live_bytes, space);
    let describe = |(Candidate { usage, obstacle, .. }, (_, by_gc)): (Candidate, (u64, FileDecision))| {
        let (age, reads, is_recalled) = (live.history)(usage.file);
        // Urgent GC takes files with little garbage, too. A move frees more of such a file.
        let awaits_gc = live.collects
            && matches!(by_gc, FileDecision::Chosen | FileDecision::Waiting | FileDecision::TooYoung { .. })
            && garbage_ratio(&usage, &limits) >= options.gc.garbage_ratio_min;
        ColdCandidate {
            is_cold: files.is_cold(usage.file),
            usage,
            age,
            reads,
            obstacle,
            awaits_gc,
            is_recalled,
        }
    };
    let candidates: Vec<_> =
        report.candidates.into_iter().zip(report.decision.verdicts).map(describe).collect();
    let nearly_full_bytes = options.nearly_full_bytes(live_bytes, space);
    let situation = ColdSituation { is_on: live.is_on, space, nearly_full_bytes, uptime: live.uptime };
    let decisions = decide_measured(&candidates, &options.cold, &situation, live.short_bytes);
    candidates.into_iter().zip(decisions).collect()
}

/// Decides on the files of a running store.
pub(super) fn live_verdicts(store: &StoreInner) -> Result<Vec<ColdVerdict>, StoreError> {
    let report = store.gc_report(Priority::Normal)?;
    let live_bytes = report.candidates.iter().map(|candidate| candidate.usage.live_bytes).sum();
    Ok(as_verdicts(live_decisions(store, report, live_bytes)?, &store.cold.files, &store.tree.options))
}

/// Decides on the files of a GC report of a running store. `live_bytes`: those of the whole store.
pub(super) fn live_decisions(
    store: &StoreInner,
    report: GcReport,
    live_bytes: u64,
) -> Result<Vec<(ColdCandidate, ColdDecision)>, StoreError> {
    let StoreInner { tree, cold, clock, .. } = store;
    let space = tree.vfs.space(&tree.dir)?;
    let (notes, now_ms) = (cold.notes.lock(), clock.unix_ms());
    let history = |file: u64| {
        let (written_ms, reads) =
            notes.local.get(&file).map_or((now_ms, 0), |seen| (seen.written_ms, seen.reads));
        (
            Some(Duration::from_millis(now_ms.saturating_sub(written_ms))),
            reads,
            notes.recalled.contains(&file),
        )
    };
    let uptime = Some(clock.monotonic().saturating_sub(cold.started));
    let short_bytes = &|file| notes.local.get(&file).and_then(|seen| seen.short_bytes);
    let (is_on, collects) = (cold.is_on(), store.collects());
    let live = LiveState { is_on, collects, uptime, history: &history, short_bytes };
    Ok(decisions(report, live_bytes, &cold.files, &tree.options, space, &live))
}

impl Store {
    /// Returns for each segment file why it is cold, moves next, or stays.
    ///
    /// # Errors
    /// The free disk space cannot be read.
    pub fn cold_report(&self) -> Result<Vec<ColdVerdict>, StoreError> {
        live_verdicts(&self.shared)
    }

    /// Returns true if moves to the object store are about to free disk space. Does not block.
    #[must_use]
    pub fn cold_frees_disk_space(&self) -> bool {
        self.shared.cold.can_free_space.load(Ordering::Acquire)
    }

    /// Returns true if there is an object store, files may move to it, and it is not known to fail. Takes constant time.
    #[must_use]
    pub fn cold_accepts_files(&self) -> bool {
        let cold = &self.shared.cold;
        let failures = [&cold.files.read_failure, &cold.move_failure, &cold.tidy_failure];
        cold.is_on()
            && failures.iter().all(|slot| slot.get().is_none())
            && cold.files.disks.as_deref().is_none_or(takes_objects)
    }

    /// Returns the state of the cold files. Uses neither the disk nor the object store.
    #[must_use]
    pub fn cold_status(&self) -> ColdStats {
        let StoreInner { cold, manifest, clock, .. } = &*self.shared;
        let names_max = if cold.files.disks.is_some() { LOST_NAMES_MAX } else { usize::MAX };
        let index = cold.files.index.lock();
        let files = index.count() as u64;
        let bytes = index.bytes();
        let lost = index.lost().take(names_max).filter_map(|number| index.get(number));
        let lost_objects = lost.map(|file| file.object_name(cold.home)).collect();
        drop(index);
        let released_objects = manifest.with_state(|state| state.cold.released().len());
        let uptime_ms = clock.monotonic().saturating_sub(cold.started).as_millis() as u64;
        let without_store = cold.files.access.configured().err().filter(|_| files > 0);
        let without_store = without_store
            .map(|error| ColdFailure { error, since_unix_ms: clock.unix_ms().saturating_sub(uptime_ms) });
        let failures =
            [&cold.files.read_failure, &cold.move_failure, &cold.tidy_failure].map(|slot| slot.get());
        let failure =
            failures.into_iter().flatten().chain(without_store).min_by_key(|failure| failure.since_unix_ms);
        let notes = cold.notes.lock();
        ColdStats {
            is_enabled: cold.files.is_enabled(),
            is_paused: cold.is_off.load(Ordering::Acquire),
            home: cold.home,
            files,
            bytes,
            released_objects: released_objects as u64,
            cache_bytes: cold.files.cache.bytes(),
            cache_bytes_max: cold.files.cache.bytes_max,
            last_error: notes.last_error.clone(),
            failure,
            lost_objects,
            foreign_claims: notes.foreign_claims.clone(),
            counters: *cold.files.counters.lock(),
        }
    }
}
