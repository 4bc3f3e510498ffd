//! The refill: writes cold files whose objects are missing anew, with the values of other replicas.
//!
//! ```text
//! lost files -> compact -> choose files -> one pass finds the names of their values (`names.rs`)
//!     -> for each file: GC job -> request values -> verify and write them -> change-set (`file.rs`)
//!     -> if some files lack values: redirect the pointers to their other ones (`rescue.rs`)
//! ```
//!
//! Invariants
//! 1. The change-set of a job is the only record of progress. So a crash repeats at most one file, and those that lack values.
//! 2. A file is replaced only if it gets each value that a table or a memtable points to, with its key, revision and length.
//! 3. An attempt takes each file that was lost at its start once. So it ends, whatever clients write.

mod file;
mod names;
mod rescue;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kv_manifest::names::segment_name;
use parking_lot::Mutex;

use self::file::RefillJob;
use self::names::{FileNames, NameSearch};
pub(crate) use self::rescue::RescuedValues;
use super::disk_usage::headroom_bytes;
use super::heal::{compact_pointers_to, is_current};
use super::references::ReferenceCache;
use super::repairs::DamagedValue;
use crate::cold;
use crate::cold::files::ColdFile;
use crate::compaction::redirect::PointerRedirection;
use crate::error::StoreError;
use crate::store::{ExportRecord, Store, StoreInner};

/// Maximum number of values whose names one pass finds, unless they are those of one file. Each takes 100 bytes and its key.
const PASS_VALUES_MAX: u64 = 1 << 20;

/// Returns true if the refill takes a file, and healing leaves it alone. Without its stub, a file may have no remap.
pub(super) fn is_refilled(file: &ColdFile) -> bool {
    file.is_lost.load(Ordering::Relaxed) && file.stub.is_ok()
}

/// Returns the files in the manifest whose objects are missing.
pub(super) fn lost_files(store: &Store) -> BTreeSet<u64> {
    let files = store.shared.cold.files.lost();
    let numbers = files.iter().map(|file| file.number);
    store.shared.manifest.with_state(|state| numbers.filter(|file| state.owner_of(*file).is_some()).collect())
}

/// Returns true if over half of the objects are missing. A wrong path or URL is then the likelier cause.
#[must_use]
pub fn are_most_missing(store: &Store) -> bool {
    cold::missing(store).files > store.shared.cold.files.count().div_ceil(2)
}

fn segments_of(store: &Store, files: impl IntoIterator<Item = u64>) -> BTreeSet<u64> {
    store.shared.manifest.with_state(|state| {
        files.into_iter().flat_map(|file| state.segments_in(file)).map(|segment| segment.segment).collect()
    })
}

/// Result of [`FileRefiller::step`].
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RefillStep {
    /// Fetch these values, and pass each to [`FileRefiller::add`]. They are in the order of their file.
    Fetch(Vec<DamagedValue>),
    /// A file was written anew, or those values of some postponed files that have arrived.
    Written {
        /// Bytes of the values.
        bytes: u64,
    },
    /// A file stays lost until the next attempt, for this reason.
    Postponed(String),
    /// Nothing can be done now, for this reason. Repeat the step later.
    Paused(&'static str),
    /// A compaction or another job has the next file. Repeat the step soon.
    Busy,
    /// The attempt has ended.
    End,
}

/// Meaning of the values of a [`RefillStep::Fetch`] that have not arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FetchOutcome {
    /// Each other replica lacks them.
    Answered,
    /// A replica that has not answered may have them. The refill goes on without it.
    Unanswered,
    /// They are to be requested again.
    Repeat,
}

/// Writes the lost files of a store anew. Its caller fetches the values. All methods may wait for the disk.
pub struct FileRefiller {
    store: Arc<Store>,
    pass_values_max: u64,
    /// Files that were lost at the start of this attempt.
    attempted: BTreeSet<u64>,
    /// Files of this attempt whose names are still unknown.
    queued: BTreeSet<u64>,
    /// True until the tables are compacted for this attempt.
    needs_compaction: bool,
    /// Files of the last pass that are still to do.
    named: BTreeMap<u64, FileNames>,
    /// References to these files. The cache of GC covers other ones.
    references: Arc<Mutex<ReferenceCache>>,
    /// False once a compaction has not dropped an overwritten value, until the next pass. It would fail for each file.
    may_compact: bool,
    job: Option<RefillJob>,
    /// Values of postponed files whose pointers are still to be redirected.
    rescued: RescuedValues,
    /// A value that no replica has sent, for each file that has waited for one.
    obstacles: BTreeMap<u64, DamagedValue>,
    passes: u64,
}

impl FileRefiller {
    /// Returns a refiller without an attempt.
    #[must_use]
    pub fn new(store: Arc<Store>) -> Self {
        Self {
            store,
            pass_values_max: PASS_VALUES_MAX,
            attempted: BTreeSet::new(),
            queued: BTreeSet::new(),
            needs_compaction: false,
            named: BTreeMap::new(),
            references: Arc::default(),
            may_compact: true,
            job: None,
            rescued: RescuedValues::default(),
            obstacles: BTreeMap::new(),
            passes: 0,
        }
    }

    /// Lowers the number of values for each pass, so that a small store needs several.
    #[must_use]
    pub fn with_pass_values(self, pass_values_max: u64) -> Self {
        Self { pass_values_max, ..self }
    }

    /// Returns the number of passes over the tables so far.
    #[must_use]
    pub fn passes(&self) -> u64 {
        self.passes
    }

    /// Begins an attempt for all files that are lost now.
    pub fn begin(&mut self) {
        self.job = None;
        self.rescued = RescuedValues::default();
        self.named.clear();
        self.attempted = lost_files(&self.store);
        self.queued.clone_from(&self.attempted);
        self.obstacles.retain(|file, _| self.queued.contains(file));
        self.needs_compaction = true;
    }

    /// Returns the number of files of this attempt that are still lost. One failure may postpone many.
    #[must_use]
    pub fn files_left(&self) -> u64 {
        lost_files(&self.store).intersection(&self.attempted).count() as u64
    }

    /// Writes a value of the last [`RefillStep::Fetch`].
    ///
    /// # Errors
    /// [`StoreError::Received`] if the record is another version, or damaged. Ask another replica then.
    pub fn add(&mut self, value: &DamagedValue, sent: ExportRecord) -> Result<(), StoreError> {
        self.job.as_mut().map_or(Ok(()), |job| job.add(&self.store, value, sent))
    }

    /// Goes on until the caller has something to do or to know. A request is for about `bytes_max` bytes.
    pub fn step(&mut self, last: FetchOutcome, bytes_max: u64) -> RefillStep {
        // The other replicas are away, so these copies may be the last ones.
        if last == FetchOutcome::Repeat && !self.rescued.is_empty() {
            return self.redirect();
        }
        loop {
            let step = match self.job.take() {
                Some(job) => {
                    let file = job.file;
                    self.advance(job, last, bytes_max)
                        .unwrap_or_else(|error| self.after_failure(file, &error))
                }
                None if self.named.is_empty() && !self.rescued.is_empty() => Some(self.redirect()),
                None => self.begin_job(),
            };
            match step {
                // Until then, the new files cannot leave the data directory.
                Some(RefillStep::Paused(_)) if !self.rescued.is_empty() => return self.redirect(),
                Some(step) => return step,
                None => {}
            }
        }
    }

    /// Rewrites the tables, once for all files of a pass.
    fn redirect(&mut self) -> RefillStep {
        let bytes = self.rescued.bytes();
        match PointerRedirection::run(&self.store, std::mem::take(&mut self.rescued)) {
            Ok(()) => RefillStep::Written { bytes },
            Err(error) => {
                RefillStep::Postponed(format!("fetched values were not stored: {}", error.public_text()))
            }
        }
    }

    /// Returns false if the object has returned, or the file was dropped.
    fn is_lost(&self, file: u64) -> bool {
        let StoreInner { cold, manifest, .. } = &*self.store.shared;
        cold.files.get(file).is_some_and(|file| file.is_lost.load(Ordering::Relaxed))
            && manifest.with_state(|state| state.owner_of(file).is_some())
    }

    fn after_failure(&self, file: u64, error: &StoreError) -> Option<RefillStep> {
        let why = if error.is_damage() { error.without_advice() } else { error.public_text() };
        self.is_lost(file)
            .then(|| RefillStep::Postponed(format!("{} was not written anew: {why}", segment_name(file))))
    }

    fn begin_job(&mut self) -> Option<RefillStep> {
        let Some(file) = self.named.keys().next().or(self.queued.first()).copied() else {
            self.references = Arc::default();
            self.store.shared.gc_state.reservations.set_awaiting_refill(BTreeSet::new());
            return Some(RefillStep::End);
        };
        match self.try_to_begin(file) {
            Ok(step) => step,
            Err(error) => {
                self.named.remove(&file);
                self.queued.remove(&file);
                self.after_failure(file, &error)
            }
        }
    }

    fn try_to_begin(&mut self, file: u64) -> Result<Option<RefillStep>, StoreError> {
        let store = self.store.clone();
        store.shared.check()?;
        if !self.is_lost(file) {
            self.named.remove(&file);
            self.queued.remove(&file);
            return Ok(None);
        }
        if let Some(why) = lack_of_space(&store)? {
            return Ok(Some(RefillStep::Paused(why)));
        }
        match store.shared.cold.files.has_returned(file) {
            Err(_) => {
                return Ok(Some(RefillStep::Paused("the object storage fails: see `kvadmin cold status`")));
            }
            Ok(true) => {
                store.shared.gc_state.forget_damage(&[file].into());
                return Ok(None);
            }
            Ok(false) => {}
        }
        let Some(names) = self.named.get(&file) else {
            // Otherwise each queued file would repeat the pass that has failed.
            return self.find_names().map(|()| None).inspect_err(|_| self.queued.clear());
        };
        match RefillJob::begin(&store, file, names, self.references.clone()) {
            Err(StoreError::Cancelled(_)) => return Ok(Some(RefillStep::Busy)),
            job => self.job = Some(job?),
        }
        self.named.remove(&file);
        Ok(None)
    }

    /// Chooses the next files, and finds the names of their values.
    fn find_names(&mut self) -> Result<(), StoreError> {
        let store = &*self.store;
        if std::mem::take(&mut self.needs_compaction) {
            // No compaction helps a file that waits for the value of an existing key.
            let is_blocked = |file: &u64| {
                self.obstacles.get(file).is_some_and(|value| is_current(store, value).unwrap_or(false))
            };
            let files = Vec::from_iter(self.queued.iter().copied().filter(|file| !is_blocked(file)));
            if let Err(error) = compact_pointers_to(store, &segments_of(store, files)) {
                tracing::warn!(%error, "no compaction precedes the refill, so it also fetches overwritten values");
            }
        }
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
        store.shared.gc_state.reservations.set_awaiting_refill(files.clone());
        self.named = NameSearch::run(&store.shared, &files)?;
        self.queued.retain(|file| !self.named.contains_key(file));
        self.references =
            Arc::new(Mutex::new(ReferenceCache::of(segments_of(store, self.named.keys().copied()))));
        self.may_compact = true;
        self.passes += 1;
        Ok(())
    }

    fn advance(
        &mut self,
        mut job: RefillJob,
        last: FetchOutcome,
        bytes_max: u64,
    ) -> Result<Option<RefillStep>, StoreError> {
        let file = job.file;
        if !self.is_lost(file) {
            return Ok(None);
        }
        let values = job.next(&self.store, last, bytes_max.max(1))?;
        if values.is_empty() {
            return self.finish(job).map(Some);
        }
        self.job = Some(job);
        Ok(Some(RefillStep::Fetch(values)))
    }

    fn finish(&mut self, job: RefillJob) -> Result<RefillStep, StoreError> {
        let file = job.file;
        let compacts = self.may_compact && !job.lacks_current_value();
        if compacts {
            job.drop_overwritten(&self.store)?;
        }
        let bytes = self.store.live_bytes_in(file);
        let Some(obstacle) = job.finish(&self.store, &mut self.rescued)? else {
            return Ok(RefillStep::Written { bytes });
        };
        self.may_compact &= !compacts;
        self.postpone(file, obstacle)
    }

    fn postpone(&mut self, file: u64, value: DamagedValue) -> Result<RefillStep, StoreError> {
        let advice = if is_current(&self.store, &value)? {
            "start any node that is down, and mount any absent disk; `kvadmin scrub status` names the keys that no node can read"
        } else {
            "it is overwritten, but a scan or a past revision still needs it"
        };
        self.obstacles.insert(file, value);
        Ok(RefillStep::Postponed(format!(
            "no other node has sent a value of {}: {advice}",
            segment_name(file)
        )))
    }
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
