//! Opening: manifest, tables, then the log from the replay position on.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use kv_manifest::history::HistoryArchive;
use kv_manifest::names::FileName;
use kv_manifest::{
    Identity, Manifest, ManifestError, ManifestState, SegmentMeta, cross_check, names, remove_orphans,
};
use kv_vfs::{Clock, Executor, Vfs};
use kv_vlog::{
    Entry, FileRecycler, OnFatal, Op, RecoverInput, Recovered, ReplayHandler, SegmentDescriptor,
    SegmentIdentity, SegmentKind, SegmentScanner, Vlog, VlogError, VlogOptions,
};
use parking_lot::Mutex;

use super::apply::StallTimer;
use super::clock::ClockRecord;
use super::deletion::{DeletionPacer, DeletionWorker};
use super::flush::Flusher;
use super::manifest::{SharedManifest, from_manifest, segment_input};
use super::manifest_history::HistoryWorker;
use super::stalls::{Counters, FileWriteCounters, OutOfSpaceErrors, StallState};
use super::tree::{Applier, LsmTree};
use super::{RunState, Store, StoreInner, flush, purge};
use crate::changes::log::ChangeLog;
use crate::cold::files::ColdFiles;
use crate::cold::state::ColdState;
use crate::cold::workers as cold_workers;
use crate::compaction::jobs::JobTable;
use crate::compaction::worker::Compactor;
use crate::error::StoreError;
use crate::gc::worker::Collector;
use crate::options::{Options, compare_recorded, options_to_record};
use crate::read::prefetch::ValuePrefetcher;
use crate::read::values::ValueLoader;
use crate::transfer::staging::remove_unreadable_runs;

/// Interfaces to the operating system that a store uses. Tests replace them.
#[derive(Clone, Debug)]
pub struct Environment {
    /// File system.
    pub vfs: Arc<dyn Vfs>,
    /// Clock.
    pub clock: Arc<dyn Clock>,
    /// Runs the background workers.
    pub executor: Arc<dyn Executor>,
}

/// Identity of a new store.
#[derive(Clone, Copy, Debug)]
pub struct StoreIdentity {
    /// Random, the same on all nodes of a cluster.
    pub cluster_id: [u8; 16],
    /// The node's number; 0 for an embedded store.
    pub node_id: u64,
    /// Random number that distinguishes this directory from earlier ones of the same node.
    pub incarnation: u64,
}

impl Store {
    /// Opens the store in `dir`, and applies the log up to the last entry that is known to be committed. If
    /// `dir` holds no store, creates one with the identity `new`, or fails if `new` is `None`.
    ///
    /// The caller has created and locked the directory.
    pub fn open(
        environment: &Environment,
        dir: &Path,
        options: Options,
        new: Option<StoreIdentity>,
    ) -> Result<Arc<Self>, StoreError> {
        let is_read_only = false;
        Self::open_as(environment, dir, options, new, is_read_only)
    }

    /// [`Store::open`]. A read-only store changes no file: it is stopped from the beginning, and only answers reads.
    pub fn open_as(
        environment: &Environment,
        dir: &Path,
        options: Options,
        new: Option<StoreIdentity>,
        is_read_only: bool,
    ) -> Result<Arc<Self>, StoreError> {
        options.validate().map_err(StoreError::Invalid)?;
        // All file operations go through two wrappers: one counts written bytes, the other deletes large files in
        // steps.
        let written = Arc::new(FileWriteCounters::default());
        let unpaced = written.counting_vfs(&environment.vfs, dir);
        let deletion_pacer = DeletionPacer::new(unpaced.clone(), options.freed_bytes_max);
        let environment = &Environment { vfs: deletion_pacer.vfs(), ..environment.clone() };
        let options = Options { on_fatal: once(options.on_fatal.clone()), ..options };
        let mut manifest = open_manifest(environment, dir, &options, new)?;
        let changed_options = compare_recorded(&manifest.state().identity.options, &options)?;
        manifest.set_rewrite_bytes_min(options.manifest_rewrite_bytes_min);
        let keeps_history = options.manifest_history_age.is_some() && !is_read_only;
        if keeps_history {
            manifest.keep_history();
        }
        let (state, name) = (manifest.state().clone(), manifest.file_name());
        let vfs = &environment.vfs;
        let found = cross_check(&**vfs, dir, &state)?;
        if let Some(problem) = found.problems.first() {
            return Err(StoreError::Damaged(format!(
                "{}: {} ({} problems in all)",
                problem.file,
                problem.why,
                found.problems.len()
            )));
        }
        for orphan in &found.orphans {
            if let Some(number) = later_change_set(&**vfs, dir, &state, orphan)? {
                return Err(StoreError::Damaged(format!(
                    "{name} has lost its end: {} is its last change-set, but {orphan} was written after {number} \
                     was durable",
                    state.number
                )));
            }
        }
        let clock_record = ClockRecord::open(&**vfs, dir, &manifest)?;
        // From here on, cold files look like local ones. Only `vfs` still tells an orphan from its stub.
        let cold_files =
            ColdFiles::open([vfs.clone(), unpaced], dir, environment.clock.clone(), &options, &state)?;
        if is_read_only {
            cold_files.forbid_cache();
        }
        let mut cold = ColdState::new(cold_files, &options.cold, state.epoch);
        let environment = &Environment { vfs: cold.files.as_vfs(), ..environment.clone() };
        let (mut tree, mut applier) = LsmTree::open(environment.vfs.clone(), dir, options, &state)?;
        if !is_read_only {
            tree.load_changes();
            tree.change_log = Some(ChangeLog::new(&tree, environment.clock.clone()));
        }
        let clock = environment.clock.clone();
        let manifest = Arc::new(SharedManifest::new(vfs.clone(), clock, dir, tree.options.clone(), manifest));
        let (mut recovered, pending) =
            recover(&tree, &mut applier, (!is_read_only).then_some(&manifest), dir, &state)?;
        tree.add_recovered_padding(&mut applier, recovered.padding_bytes);
        // The log records the number of the newest durable change-set. If the manifest ends before that one, it
        // has lost its end.
        manifest.require(recovered.end.change_set)?;
        let damages = std::mem::take(&mut recovered.damages);
        let torn = recovered.torn.clone();
        if let Some(torn) = &torn {
            tracing::info!("cut the last write of the log, which is unfinished or damaged: {torn}");
        }
        let log = if is_read_only {
            let Environment { vfs, clock, executor } = environment.clone();
            let options =
                VlogOptions { open_files_max: tree.options.open_segments_max, ..VlogOptions::default() };
            Vlog::read_only(vfs, clock, executor, options, recovered)?
        } else {
            let pool = purge::open_pool(&tree, &manifest, &found)?;
            // Write to the manifest before the log creates a segment: on a full disk, the open then fails here, and
            // leaves no new segment.
            manifest.make_durable(changed_options)?;
            manifest.tidy_history(&found.orphans);
            // Orphans are deleted only after `make_durable`: before it, a power loss could bring back an older
            // manifest that names them. They hold no acknowledged data, because a file is recorded in the manifest
            // before anything in it is acknowledged.
            remove_orphans(&**vfs, dir, &found)?;
            tree.delete_changes()?;
            tree.change_log.as_ref().map_or(Ok(()), ChangeLog::recover)?;
            remove_unreadable_runs(&tree, &manifest)?;
            cold.adopt_objects()?;
            start_log(environment, &tree, &manifest, &state, pool, recovered)?
        };
        // All entries in tables are committed. The log may not know that: it records the commit index with its
        // next group, which a crash may have prevented.
        if let Some(flushed) = *tree.flushed.lock() {
            log.set_committed(flushed.index + 1);
        }
        manifest.attach(&log);
        let shared = Arc::new(StoreInner {
            tree,
            manifest,
            log,
            clock: environment.clock.clone(),
            applier: Mutex::new(applier),
            file_set_lock: Arc::default(),
            gc_state: Arc::default(),
            staging: Default::default(),
            cold,
            waiters: Mutex::default(),
            compactions: Mutex::new(JobTable::default()),
            compactors: OnceLock::new(),
            stalls: StallState::default(),
            counters: Counters::default(),
            written,
            directory_size: Default::default(),
            clock_record,
            deletion_pacer,
            flushes_out_of_space: OutOfSpaceErrors::default(),
            compactions_out_of_space: OutOfSpaceErrors::default(),
            opened_at: environment.clock.monotonic(),
            changed_at_ns: 0.into(),
            idle_at: 0.into(),
            work: super::progress::WorkList::default(),
            running: RunState {
                stopping: is_read_only.into(),
                poisoned: Mutex::new(is_read_only.then(|| StoreError::ReadOnly.to_string())),
            },
        });
        shared.note_change();
        shared.update_write_pressure();
        let executor = environment.executor.clone();
        let spawn_compactor = |_| executor.spawn("compactor", Box::new(Compactor::new(shared.clone())));
        let compactors: Vec<_> = (0..shared.tree.options.compactions_max).map(spawn_compactor).collect();
        shared.compactors.get_or_init(|| compactors);
        let flusher = executor.spawn("flusher", Box::new(Flusher::new(shared.clone())));
        shared.tree.disposal.attach(flusher.clone());
        let stop_store = {
            let shared = shared.clone();
            move |error: &StoreError| shared.poison(error)
        };
        let deletion_worker = DeletionWorker::new(shared.deletion_pacer.clone(), Box::new(stop_store));
        shared.deletion_pacer.attach(executor.spawn("file-deleter", Box::new(deletion_worker)));
        let stall_timer = executor.spawn("stall-timer", Box::new(StallTimer { shared: shared.clone() }));
        let collector = executor.spawn(
            "collector",
            Box::new(Collector::new(shared.clone(), environment.clock.clone(), flusher.clone())),
        );
        shared.gc_state.usage_tracker.attach(collector.clone());
        cold_workers::start(&shared, &*executor);
        if keeps_history {
            let worker = HistoryWorker::new(shared.clone(), HistoryArchive::new(vfs.clone(), dir, &state));
            shared.manifest.history.attach(executor.spawn("history", Box::new(worker)));
        }
        let values = ValueLoader::new(
            shared.log.clone(),
            shared.tree.options.value_cache_bytes,
            shared.gc_state.lost_values.clone(),
        );
        let (cold_files, threads) = (shared.cold.files.clone(), shared.tree.options.read_threads);
        let prefetcher = ValuePrefetcher::new(values.clone(), cold_files, executor.clone(), threads);
        let uncommitted = Mutex::new(pending);
        let store = Arc::new(Self {
            shared,
            executor,
            flusher,
            stall_timer,
            collector,
            values,
            prefetcher,
            torn,
            uncommitted,
        });
        for damage in &damages {
            tracing::warn!("the log is damaged, but only in entries that the tables have: {damage}");
            store.note_log_damage(damage);
        }
        Ok(store)
    }
}

/// Wraps `on_fatal` so that only the first failure is reported: the log and the store may both fail.
fn once(on_fatal: OnFatal) -> OnFatal {
    let reported = AtomicBool::new(false);
    Arc::new(move |why| {
        if !reported.swap(true, Ordering::AcqRel) {
            on_fatal(why);
        }
    })
}

fn open_manifest(
    environment: &Environment,
    dir: &Path,
    options: &Options,
    new: Option<StoreIdentity>,
) -> Result<Manifest, StoreError> {
    let Environment { vfs, clock, .. } = environment;
    Ok(match (Manifest::open(vfs.clone(), clock.clone(), dir), new) {
        (Err(ManifestError::Missing { .. }), Some(new)) => {
            let identity = Identity {
                cluster_id: new.cluster_id,
                node_id: new.node_id,
                incarnation: new.incarnation,
                group_id: 0,
                created_unix_ms: clock.unix_ms(),
                options: options_to_record(options),
            };
            Manifest::create(vfs.clone(), clock.clone(), dir, identity)?
        }
        (opened, _) => opened?,
    })
}

/// Returns the change-set number that the segment `orphan` records as durable, if the manifest ends before
/// it: the manifest has then lost its end.
///
/// A segment is recorded in the manifest before its first group is written. So if the manifest is complete
/// and does not name `orphan`, a crash has left the segment empty, or it was dropped later.
pub fn later_change_set(
    vfs: &dyn Vfs,
    dir: &Path,
    state: &ManifestState,
    orphan: &str,
) -> Result<Option<u64>, StoreError> {
    let Some(FileName::Segment(file)) = names::parse(orphan) else { return Ok(None) };
    let mut scanner = match SegmentScanner::open(vfs, &dir.join(orphan), None) {
        Ok(scanner) => scanner,
        // A crash interrupted the creation of the file.
        Err(VlogError::Corruption { .. } | VlogError::Unsupported { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let (ours, found) = (&state.identity, scanner.header().identity);
    // Until its new header is written, a recycled file has the header of its previous segment.
    if (found.cluster_id, found.incarnation, found.file) != (ours.cluster_id, ours.incarnation, file) {
        return Ok(None);
    }
    // The inner error means that the segment has no valid group.
    let first = scanner.next_group()?.ok().map(|first| first.header.change_set);
    Ok(first.filter(|number| *number > state.number))
}

/// Replays the log into memtables. With a `manifest`, full ones wait for the flusher, as many as in a running store;
/// older ones are flushed on the way. Without one, changes nothing on disk.
///
/// Returns the state of the log, and the entries that are not known to be committed.
pub fn recover(
    tree: &LsmTree,
    applier: &mut Applier,
    manifest: Option<&Arc<SharedManifest>>,
    dir: &Path,
    state: &ManifestState,
) -> Result<(Recovered, Vec<Entry>), StoreError> {
    let input = RecoverInput { durable: manifest.is_some(), ..recover_input(tree, dir, state) };
    let newest = input.segments.iter().rfind(|segment| segment.kind == SegmentKind::Log).cloned();
    let pending = VecDeque::new();
    let is_embedded = state.identity.node_id == 0;
    let mut replayer =
        Replayer { tree, applier, manifest, is_embedded, newest, pending, is_undecided: false };
    tree.view().active.defer_sorting();
    let recovered = kv_vlog::recover(&tree.vfs, input, &mut replayer)?;
    tree.view().active.sort();
    Ok((recovered, replayer.pending.into_iter().map(|(entry, _)| entry).collect()))
}

/// Does the same as [`recover`] without a manifest, for a log that it refuses. Returns the index below which entries are
/// committed, the entries that are not applied, and the damage that has ended the replay early.
pub fn recover_up_to_damage(
    tree: &LsmTree,
    applier: &mut Applier,
    input: &RecoverInput,
) -> Result<(u64, Vec<Entry>, Option<String>), StoreError> {
    let needed_from = tree.applied().map_or(0, |flushed| flushed.index.saturating_add(1));
    let pending = VecDeque::new();
    let mut replayer = Replayer {
        tree,
        applier,
        manifest: None,
        is_embedded: false,
        newest: None,
        pending,
        is_undecided: false,
    };
    tree.view().active.defer_sorting();
    let (committed_next, damage) =
        kv_vlog::replay_up_to_damage(&*tree.vfs, input, needed_from, &mut replayer)?;
    tree.view().active.sort();
    Ok((committed_next, replayer.pending.into_iter().map(|(entry, _)| entry).collect(), damage))
}

/// Returns the input of a recovery that changes nothing.
pub fn recover_input(tree: &LsmTree, dir: &Path, state: &ManifestState) -> RecoverInput {
    RecoverInput {
        segments: state.segments.values().map(|segment| recovery_input(dir, state, segment)).collect(),
        replay_from: state.replay_from.unwrap_or_default(),
        purged: state.purge_floor.as_ref().map(from_manifest),
        separate_bytes_min: tree.options.separate_bytes_min,
        durable: false,
    }
}

/// Returns [`segment_input`], but a remapped segment keeps its own number, and names the segment that has its
/// values.
fn recovery_input(dir: &Path, state: &ManifestState, segment: &SegmentMeta) -> SegmentDescriptor {
    match state.owner_of(segment.file) {
        Some(owner) if segment.remapped => {
            let into = owner.segment;
            let input = segment_input(dir, state, segment);
            let identity = SegmentIdentity { segment: segment.segment, ..input.identity };
            SegmentDescriptor { kind: SegmentKind::Remapped { into }, identity, ..input }
        }
        _ => segment_input(dir, state, segment),
    }
}

fn start_log(
    environment: &Environment,
    tree: &LsmTree,
    manifest: &Arc<SharedManifest>,
    state: &ManifestState,
    pool: Arc<FileRecycler>,
    recovered: Recovered,
) -> Result<Arc<Vlog>, StoreError> {
    let options = VlogOptions {
        cluster_id: state.identity.cluster_id,
        incarnation: state.identity.incarnation,
        group_id: state.identity.group_id,
        epoch: state.epoch + 1,
        group_bytes_max: tree.options.group_bytes_max,
        tail_cache_bytes: tree.options.tail_cache_bytes,
        separate_bytes_min: tree.options.separate_bytes_min,
        open_files_max: tree.options.open_segments_max,
        pool: Some(pool),
        on_fatal: tree.options.on_fatal.clone(),
        batch_delay: tree.options.batch_delay,
        ..Default::default()
    };
    let Environment { vfs, clock, executor } = environment.clone();
    Ok(Vlog::start(vfs, clock, executor, manifest.clone(), options, recovered)?)
}

/// Applies entries as soon as the log shows that they are committed. Memory is bounded: the size of
/// uncommitted entries was limited when they were appended, and full memtables are flushed.
struct Replayer<'a> {
    tree: &'a LsmTree,
    applier: &'a mut Applier,
    /// Records flushes of full memtables; `None`: nothing is flushed.
    manifest: Option<&'a Arc<SharedManifest>>,
    /// True if the store is known to need no votes.
    is_embedded: bool,
    /// The newest log segment; `None` once the manifest has been checked against it.
    newest: Option<SegmentDescriptor>,
    /// Entries that are not known to be committed yet, in order, with the checksums of their records.
    pending: VecDeque<(Entry, Option<u32>)>,
    /// True if the first of these entries has a check whose key is damaged. Another replica knows whether it holds:
    /// see [`Store::apply_as`].
    is_undecided: bool,
}

impl Replayer<'_> {
    fn add(&mut self, entry: Entry, record_checksum: Option<u32>) -> Result<(), StoreError> {
        // An entry of a new leader replaces the entry at its index, and all later ones.
        self.truncate(entry.at.index)?;
        self.pending.push_back((entry, record_checksum));
        Ok(())
    }

    /// Flushes the oldest frozen memtable. This does not advance the replay position; the next flush of the running
    /// store does.
    fn flush_oldest(&mut self, manifest: &SharedManifest) -> Result<(), StoreError> {
        // Check before the first new change-set: it would reuse the number of a lost change-set and hide the loss.
        if let Some(newest) = self.newest.take() {
            manifest.require(kv_vlog::scan_newest_change_set(&self.tree.vfs, &newest)?)?;
        }
        let Some(oldest) = self.tree.view().frozen.first().cloned() else { return Ok(()) };
        let number = manifest.allocate_file_number();
        let began = manifest.clock.monotonic();
        flush::flush(self.tree, &oldest, number, &super::WorkProgress::default(), |edits| {
            manifest.commit_job("flush in recovery", edits, began, flush::job_record(&oldest))
        })
    }

    fn reads_keys(&self, next: &Entry) -> bool {
        let ops = next.payload.ops();
        ops.iter().any(Op::reads_keys) || self.tree.keeper.is_concerned(ops)
    }

    fn apply(&mut self, entry: &Entry, record_checksum: Option<u32>) -> Result<(), StoreError> {
        if let Some(manifest) = self.manifest
            && self.tree.is_memtable_full()
        {
            if self.tree.view().frozen.len() >= self.tree.options.memtables_waiting_max {
                match self.flush_oldest(manifest) {
                    // Deletes have overfilled the memtable on a full disk. The database must open, so that they can go on.
                    Err(error) if self.is_embedded && error.is_out_of_space() => self.manifest = None,
                    flushed => flushed?,
                }
            }
            // `None`: the next memtable begins with entries that were written before this process.
            let begin_of_next = None;
            self.tree.view().active.sort();
            self.tree.freeze(self.applier, begin_of_next);
            self.tree.view().active.defer_sorting();
        }
        if self.reads_keys(entry) {
            self.tree.view().active.sort();
        }
        let padding_bytes = 0; // `add_recovered_padding` adds it for all entries
        let record_checksum = record_checksum.filter(|_| self.tree.needs_checksum(self.applier, entry));
        let known = None;
        self.tree
            .apply(
                self.applier,
                entry,
                super::apply::entry::log_bytes(entry),
                record_checksum,
                padding_bytes,
                known,
            )
            .map(drop)
    }
}

impl ReplayHandler for Replayer<'_> {
    type Error = StoreError;

    fn entry(&mut self, entry: Entry) -> Result<(), StoreError> {
        self.add(entry, None)
    }

    fn entry_with_checksum(&mut self, entry: Entry, checksum: u32) -> Result<(), StoreError> {
        self.add(entry, Some(checksum))
    }

    fn flushed(&self) -> Option<u64> {
        self.tree.flushed.lock().map(|at| at.index)
    }

    fn has_votes(&self) -> bool {
        !self.is_embedded
    }

    /// Removes the entries from `next` on.
    fn truncate(&mut self, next: u64) -> Result<(), StoreError> {
        while self.pending.back().is_some_and(|(entry, _)| entry.at.index >= next) {
            self.pending.pop_back();
        }
        Ok(())
    }

    /// Applies the entries before `next`, which are committed.
    fn committed(&mut self, next: u64) -> Result<(), StoreError> {
        while !self.is_undecided
            && self.pending.front().is_some_and(|(entry, _)| entry.at.index < next)
            && let Some((entry, checksum)) = self.pending.pop_front()
        {
            match self.apply(&entry, checksum) {
                Err(error) if error.is_damage() && self.reads_keys(&entry) => {
                    self.is_undecided = true;
                    self.pending.push_front((entry, checksum));
                }
                applied => applied?,
            }
        }
        Ok(())
    }
}
