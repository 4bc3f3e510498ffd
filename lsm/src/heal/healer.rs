//! One attempt to write all files with a fault anew.
//!
//! ```text
//! for each file (`job.rs`): GC job -> find the values that cannot be read -> find their names (`names.rs`)
//!     -> request, verify and write them -> copy the other values -> change-set
//! if some files lack values: redirect the pointers to the fetched ones (`relocated.rs`)
//! ```
//!
//! Invariants
//! 1. The change-set of a job is the only record of progress. So a crash repeats at most one file, and those that lack values.
//! 2. A file is replaced only if it gets each value that a table or a memtable points to, with its key, revision and length.
//! 3. An attempt takes each file that had the fault at its start once. So it ends, whatever clients write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_manifest::names::segment_name;
use parking_lot::Mutex;

use super::files::{FileFault, is_current, is_due, segments_of};
use super::job::{FetchOutcome, HealJob, Obstacle, compact_pointers_to};
use super::lost_values::{DamagedValue, Postponement};
use super::names::{FileNames, NameSearch};
use super::relocated::RelocatedValues;
use crate::cold;
use crate::compaction::redirect::PointerRedirection;
use crate::error::StoreError;
use crate::gc::disk_usage::headroom_bytes;
use crate::gc::references::ReferenceCache;
use crate::store::view::Levels;
use crate::store::{ExportRecord, Store, StoreInner};

/// Maximum number of values whose names one pass finds, unless they are those of one file. Each takes 100 bytes and its key.
const PASS_VALUES_MAX: u64 = 1 << 20;

const UNNAMED: &str = "only a damaged table or an unfinished transfer points to some of its values";

/// Result of [`FileHealer::step`].
#[derive(Debug, PartialEq, Eq)]
pub enum HealStep {
    /// Fetch these values, and pass each to [`FileHealer::add`]. They are in the order of their file.
    Fetch(Vec<DamagedValue>),
    /// A file was written anew.
    Written {
        /// Bytes of its values.
        bytes: u64,
    },
    /// The fetched values of some postponed files were stored.
    Relocated {
        /// Bytes of these values.
        bytes: u64,
    },
    /// A file keeps its fault until the next attempt, for this reason.
    Postponed(String),
    /// No missing file can be written now, for this reason. Repeat the step later.
    Paused(&'static str),
    /// A compaction or another job has the next missing file. Repeat the step soon. A damaged one is left to the next attempt.
    Busy,
    /// The attempt has ended.
    End,
}

/// Writes the files with one kind of fault anew. Its caller fetches the values. All methods may wait for the disk.
pub struct FileHealer {
    store: Arc<Store>,
    fault: FileFault,
    pass_values_max: u64,
    /// Files that were due at the start.
    attempted: BTreeSet<u64>,
    /// Files that are still to do.
    queued: BTreeSet<u64>,
    /// True until the tables are compacted. Otherwise the overwritten values of missing files would be fetched.
    needs_compaction: bool,
    /// Names of the queued files that the last pass has covered.
    named: BTreeMap<u64, FileNames>,
    /// All files of the last pass, and a busy one. Compactions redirect no pointers to them, so that their names stay complete.
    protected: BTreeSet<u64>,
    /// References to these files. The cache of GC covers other ones.
    references: Arc<Mutex<ReferenceCache>>,
    /// False once a compaction has not dropped an overwritten value, until the next pass. It would fail for each file.
    may_compact: bool,
    job: Option<HealJob>,
    /// Values of postponed files whose pointers are still to be redirected.
    relocated: RelocatedValues,
    passes: u64,
}

impl FileHealer {
    /// Begins an attempt for the files that have this fault now. It leaves out the damaged files that GC cannot take yet, and
    /// those whose last obstacle remains.
    #[must_use]
    pub fn begin(store: Arc<Store>, fault: FileFault) -> Self {
        let mut files = fault.files(&store);
        files.retain(|file| fault == FileFault::Missing || is_due(&store, *file));
        Self {
            store,
            fault,
            pass_values_max: PASS_VALUES_MAX,
            attempted: files.clone(),
            queued: files,
            needs_compaction: fault == FileFault::Missing,
            named: BTreeMap::new(),
            protected: BTreeSet::new(),
            references: Arc::default(),
            may_compact: true,
            job: None,
            relocated: RelocatedValues::default(),
            passes: 0,
        }
    }

    /// Lowers the number of values for each pass, so that a small store needs several.
    #[must_use]
    pub fn with_pass_values(mut self, pass_values_max: u64) -> Self {
        self.pass_values_max = pass_values_max;
        self
    }

    /// Returns the number of passes over the tables so far.
    #[must_use]
    pub fn passes(&self) -> u64 {
        self.passes
    }

    /// Returns the number of files of this attempt that still have their fault. One failure may postpone many.
    #[must_use]
    pub fn files_left(&self) -> u64 {
        self.attempted.iter().filter(|file| self.has_fault(**file)).count() as u64
    }

    /// Writes a value of the last [`HealStep::Fetch`].
    ///
    /// # Errors
    /// [`StoreError::Received`] if the record is another version, or damaged. Ask another replica then.
    pub fn add(&mut self, value: &DamagedValue, sent: ExportRecord) -> Result<(), StoreError> {
        self.job.as_mut().map_or(Ok(()), |job| job.add(&self.store, value, sent))
    }

    /// Goes on until the caller has something to do or to know. A request is for about `bytes_max` bytes.
    pub fn step(&mut self, last: FetchOutcome, bytes_max: u64) -> HealStep {
        // The other replicas are away, so these copies may be the last ones.
        if last == FetchOutcome::Repeat && !self.relocated.is_empty() {
            return self.redirect();
        }
        loop {
            let (file, step) = match (self.job.take(), self.queued.first().copied()) {
                (Some(job), _) => (job.file(), self.advance(job, last, bytes_max)),
                _ if self.named.is_empty() && !self.relocated.is_empty() => return self.redirect(),
                (None, Some(file)) => (file, self.begin_job(file)),
                (None, None) => return HealStep::End,
            };
            match step.unwrap_or_else(|error| self.after_failure(file, &error)) {
                // Until then, the new files cannot leave the data directory.
                Some(HealStep::Paused(_)) if !self.relocated.is_empty() => return self.redirect(),
                Some(step) => return step,
                None => {}
            }
        }
    }

    /// Rewrites the tables, once for all files of a pass.
    fn redirect(&mut self) -> HealStep {
        let bytes = self.relocated.bytes();
        match PointerRedirection::run(&self.store, std::mem::take(&mut self.relocated)) {
            Ok(()) => HealStep::Relocated { bytes },
            Err(error) => {
                HealStep::Postponed(format!("fetched values were not stored: {}", error.public_text()))
            }
        }
    }

    /// Returns false if the file was dropped, or its object has returned or gone missing.
    fn has_fault(&self, file: u64) -> bool {
        FileFault::of(&self.store, file) == Some(self.fault)
    }

    fn dequeue(&mut self, file: u64) -> Option<FileNames> {
        self.queued.remove(&file);
        self.named.remove(&file)
    }

    fn after_failure(&mut self, file: u64, error: &StoreError) -> Option<HealStep> {
        self.dequeue(file);
        if error.is_lost() {
            self.note_postponement(file, None, false);
        }
        let why = if error.is_damage() { error.without_advice() } else { error.public_text() };
        self.has_fault(file)
            .then(|| HealStep::Postponed(format!("{} was not written anew: {why}", segment_name(file))))
    }

    fn begin_job(&mut self, file: u64) -> Result<Option<HealStep>, StoreError> {
        let store = self.store.clone();
        store.shared.check()?;
        if self.fault == FileFault::Missing
            && self.has_fault(file)
            && let Some(why) = reason_to_pause(&store, file)?
        {
            return Ok(Some(HealStep::Paused(why)));
        }
        if !self.has_fault(file) {
            self.dequeue(file);
            return Ok(None);
        }
        if std::mem::take(&mut self.needs_compaction) {
            self.compact();
        }
        // Before the job: a compaction may drop a pointer that the job has found, and the name with it.
        let tables = store.shared.tree.view().tables.clone();
        let mut job = match HealJob::begin(&store, file, self.fault, self.references.clone()) {
            Err(StoreError::Cancelled(_)) if self.fault == FileFault::Missing => {
                // Otherwise each new compaction could keep the file busy.
                self.protect(&self.protected | &[file].into());
                return Ok(Some(HealStep::Busy));
            }
            Err(StoreError::Cancelled(_)) => {
                self.dequeue(file);
                return Ok(None);
            }
            job => job?,
        };
        if job.lacks_names() && !self.named.contains_key(&file) {
            // Otherwise each queued file would repeat the pass that has failed.
            self.find_names(&tables).inspect_err(|_| self.queued.clear())?;
        }
        job.name_values(&self.dequeue(file).unwrap_or_default());
        // The tables are compacted already, so the whole file would be fetched in vain.
        if self.fault == FileFault::Missing && job.lacks_names() {
            return Err(StoreError::Invalid(UNNAMED.into()));
        }
        self.job = Some(job);
        Ok(None)
    }

    /// Drops the pointers to the overwritten values of the queued files.
    fn compact(&self) {
        let store = &*self.store;
        // No compaction helps a file that waits for the value of an existing key.
        let is_blocked = |file: &u64| {
            let lacking = store.shared.gc_state.lost_values.postponement_of(*file).and_then(|it| it.lacking);
            lacking.is_some_and(|value| is_current(store, &value).unwrap_or(false))
        };
        let files = Vec::from_iter(self.queued.iter().copied().filter(|file| !is_blocked(file)));
        if let Err(error) = compact_pointers_to(store, &segments_of(store, files)) {
            tracing::warn!(%error, "no compaction precedes the refill, so it also fetches overwritten values");
        }
    }

    /// Finds the names of the values in the first queued files.
    fn find_names(&mut self, tables: &Levels) -> Result<(), StoreError> {
        let store = self.store.clone();
        let parts = store.shared.manifest.parts.last();
        let mut files = BTreeSet::new();
        let mut values = 0;
        store.shared.manifest.with_state(|state| {
            for file in &self.queued {
                values +=
                    state.segments_in(*file).map(|it| parts.live_in(state, it.segment).values).sum::<u64>();
                if values > self.pass_values_max && !files.is_empty() {
                    break;
                }
                files.insert(*file);
            }
        });
        self.protect(files.clone());
        self.named = NameSearch::run(&store.shared, tables, &files)?;
        self.references =
            Arc::new(Mutex::new(ReferenceCache::of(segments_of(&store, self.named.keys().copied()))));
        self.may_compact = true;
        self.passes += 1;
        Ok(())
    }

    fn protect(&mut self, files: BTreeSet<u64>) {
        self.store.shared.gc_state.reservations.replace_awaiting_healing(&self.protected, &files);
        self.protected = files;
    }

    fn advance(
        &mut self,
        mut job: HealJob,
        last: FetchOutcome,
        bytes_max: u64,
    ) -> Result<Option<HealStep>, StoreError> {
        if !self.has_fault(job.file()) {
            return Ok(None);
        }
        let values = job.next(&self.store, last, bytes_max.max(1))?;
        if values.is_empty() {
            return self.finish(job).map(Some);
        }
        self.job = Some(job);
        Ok(Some(HealStep::Fetch(values)))
    }

    fn finish(&mut self, job: HealJob) -> Result<HealStep, StoreError> {
        let file = job.file();
        let compacts = self.may_compact && !job.lacks_current_value();
        if compacts {
            job.drop_overwritten(&self.store)?;
        }
        let manifest = &self.store.shared.manifest;
        let parts = manifest.parts.last();
        let bytes = manifest.with_state(|state| parts.live_bytes_in(state, file));
        let Some(obstacle) = job.finish(&mut self.relocated)? else {
            return Ok(HealStep::Written { bytes });
        };
        self.may_compact &= !compacts;
        Ok(HealStep::Postponed(self.postpone(file, obstacle)))
    }

    /// Notes the obstacle of a file, and describes it.
    fn postpone(&self, file: u64, obstacle: Obstacle) -> String {
        let name = segment_name(file);
        let (why, lacking, lists_all) = match obstacle {
            Obstacle::Current { value, lists_all } => (
                "start any node that is down, and mount any absent disk; `kvadmin scrub status` names the keys that no node can read",
                Some(value),
                lists_all,
            ),
            Obstacle::Overwritten => {
                ("it is overwritten, but a scan or a past revision still needs it", None, true)
            }
            Obstacle::Unnamed => (UNNAMED, None, false),
        };
        let reason = format!("no other node has sent a value of {name}: {why}");
        if self.fault == FileFault::Damaged && lacking.is_none() {
            // No value of the file may be listed, and the damage must not pass for healed.
            self.store.shared.gc_state.note_damage(&name, &reason);
        }
        self.note_postponement(file, lacking, lists_all);
        reason
    }

    fn note_postponement(&self, file: u64, lacking: Option<DamagedValue>, lists_all: bool) {
        let postponement = Postponement {
            segments: segments_of(&self.store, [file]),
            at: self.store.shared.clock.monotonic(),
            damaged_tables: self.store.damaged_tables().len(),
            lacking,
            lists_all,
        };
        self.store.shared.gc_state.lost_values.postpone(file, postponement);
    }
}

impl Drop for FileHealer {
    fn drop(&mut self) {
        self.protect(BTreeSet::new());
    }
}

/// Returns the reason why a missing file cannot be written now. Finds out whether its object has returned.
fn reason_to_pause(store: &Store, file: u64) -> Result<Option<&'static str>, StoreError> {
    if let Some(why) = lack_of_space(store)? {
        return Ok(Some(why));
    }
    match store.shared.cold.files.has_returned(file) {
        Err(_) => return Ok(Some("the object storage fails: see `kvadmin cold status`")),
        Ok(true) => store.shared.gc_state.forget_damage(&[file].into()),
        Ok(false) => {}
    }
    Ok(None)
}

/// Returns the reason why the disks cannot take a further file now.
fn lack_of_space(store: &Store) -> Result<Option<&'static str>, StoreError> {
    let StoreInner { tree, manifest, .. } = &*store.shared;
    let space = tree.vfs.space(&tree.dir)?;
    let live_bytes = manifest.live_bytes();
    let reserve_bytes = store.disk_space()?.reserve_bytes;
    // A small data directory is always nearly full. In a large one, a small loss need not wait for moves.
    let free_bytes_min =
        tree.options.nearly_full_bytes(live_bytes, space).min(reserve_bytes.max(space.total / 2));
    if space.available < free_bytes_min.min(2 * reserve_bytes + cold::missing(store).live_bytes) {
        return Ok(Some(
            "the data directory is nearly full; the refill goes on when files have moved, or space is free",
        ));
    }
    let headroom = tree.options.cold.disks.as_ref().map(|disks| headroom_bytes(live_bytes, disks.space()));
    let is_full = headroom.zip(cold::put_margin(store)?).is_some_and(|(headroom, margin)| margin <= headroom);
    Ok(is_full.then_some("the value disks are nearly full; add a disk, or delete values"))
}
