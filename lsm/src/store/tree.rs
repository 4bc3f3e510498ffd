//! The LSM tree without the log: applies entries, reads versions, and records flushes. The running store,
//! recovery and the offline tools share it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kv_manifest::{Edit, ManifestState, TableMeta};
use kv_vfs::{Vfs, planted_bug};
use kv_vlog::{Entry, LogTime, Payload, Position, Vlog};
use parking_lot::{Mutex, RwLock};

use super::apply::entry::{Evaluation, KnownResult, ViewAt, WriteOutcome, evaluate, insert};
use super::apply::join::{find_joined, pointers_of_joins};
use super::apply::sessions::{EntryEffect, Sessions, session_of};
use super::log_checksum::{self, KeptChecksums};
use super::manifest::{checksum_edit, decode_membership, flushed_edit, from_manifest};
use super::ownership::Ownership;
use super::pins::Pin;
use super::read_points::{History, HistoryRetention, ReplacedState, SnapshotTracker};
use super::taken_pointers::TakenPointers;
use super::view::{ImmutableMemtable, Levels, Table, TableAge, TreeView};
use crate::changes::list::ChangeList;
use crate::changes::log::ChangeLog;
use crate::changes::of_entry::{DoneEntry, DonePlan, edited_nulls};
use crate::compaction::{Horizon, LEVELS};
use crate::error::StoreError;
use crate::journal::Journals;
use crate::keeping::KeepRules;
use crate::keeping::keeper::Keeper;
use crate::keeping::plan::pointers_taken_by;
use crate::key::{ReadPoint, Seq, visible_after};
use crate::memtable::{Disposal, Memtable};
use crate::options::{Options, check_recorded};
use crate::table::{TableCaches, TableIdentity, TableOptions, TableReader, TableSummary, can_open_by_data};

/// Right to apply entries. Functions that only one thread at a time may call take it as `&mut`. Recovery owns
/// it first, later `StoreInner::applier`.
#[derive(Debug)]
pub struct Applier {
    /// Part of the log's padding that counts for applied entries.
    padding_bytes: u64,
}

/// Maximum padding that counts for one entry. More belongs to entries that are still to be applied.
const ENTRY_PADDING_MAX: u64 = 16 << 10;

impl Applier {
    /// Returns the padding that counts for the next entry. Padding fills groups up to whole blocks. If small
    /// entries are written one by one, it is most of the log.
    pub(crate) fn take_padding(&mut self, log: &Vlog) -> u64 {
        let taken = (log.padding_bytes() - self.padding_bytes).min(ENTRY_PADDING_MAX);
        self.padding_bytes += taken;
        taken
    }
}

/// State that only the applier changes.
#[derive(Clone, Debug, Default)]
pub struct AppliedState {
    /// The last entry applied.
    pub applied: Option<Position>,
    /// The newest membership applied.
    pub membership: Option<(Position, Bytes)>,
    /// Newest log time.
    pub time: LogTime,
    /// Running checksum of the log up to `applied`; `None`: unknown.
    pub log_checksum: Option<u64>,
    /// Index of the last applied entry that changed something. Entries without operations only advance the
    /// log time.
    pub changed: Option<u64>,
    /// Bytes of log applied to the active memtable, with padding.
    log_bytes: u64,
    /// Padding in `log_bytes`.
    padding_bytes: u64,
    /// Padding in the log of the previous memtable.
    previous_padding_bytes: u64,
    /// Monotonic time at which the active memtable began; `None`: before this process.
    since: Option<Duration>,
}

/// Memtables, tables, and the read points of a store.
#[doc(hidden)]
#[derive(Debug)]
pub struct LsmTree {
    pub vfs: Arc<dyn Vfs>,
    pub dir: PathBuf,
    pub options: Options,
    identity: TableIdentity,
    /// Caches that all tables share.
    pub caches: Arc<TableCaches>,
    /// Memtables and tables that reads use. Each change replaces the whole state.
    view: RwLock<Arc<TreeView>>,
    /// Frees old memtables.
    pub disposal: Arc<Disposal>,
    progress: Mutex<AppliedState>,
    /// Checksums for comparison with other replicas. Only the applier adds to them.
    kept_checksums: Mutex<KeptChecksums>,
    /// Client sessions as of the last applied entry. Only the applier changes them. Lock order: after `progress`.
    pub sessions: Mutex<Sessions>,
    /// Only the applier changes it. Other threads take no lock while they hold it.
    pub(super) ownership: RwLock<Option<Arc<Ownership>>>,
    pub keeper: Keeper,
    pub journals: Journals,
    /// Lock order: after all others but `view`.
    pub taken_pointers: TakenPointers,
    /// Lock order: after `progress`, `flushed` and `read_points`.
    pub changes: Mutex<ChangeList>,
    /// `None` if the tree changes no file. Lock order: after `changes`.
    pub change_log: Option<ChangeLog>,
    /// The last flushed entry.
    pub flushed: Mutex<Option<Position>>,
    /// Lock order: after `progress` and `flushed`.
    pub(super) read_points: Mutex<SnapshotTracker>,
    /// Length of log after which the memtable is flushed.
    log_flush_bytes: AtomicU64,
}

impl LsmTree {
    /// Opens the tables that the manifest names. Also returns the right to apply entries.
    pub fn open(
        vfs: Arc<dyn Vfs>,
        dir: &Path,
        options: Options,
        state: &ManifestState,
    ) -> Result<(Self, Applier), StoreError> {
        Self::open_with(vfs, dir, options, state, Self::open_table)
    }

    /// [`LsmTree::open`] with another function that opens each table.
    pub fn open_with(
        vfs: Arc<dyn Vfs>,
        dir: &Path,
        options: Options,
        state: &ManifestState,
        open_table: fn(&Self, TableMeta) -> Result<Arc<Table>, StoreError>,
    ) -> Result<(Self, Applier), StoreError> {
        // Refuses a directory with another order of keys, or with unknown options.
        check_recorded(&state.identity.options)?;
        let identity = TableIdentity {
            cluster_id: state.identity.cluster_id,
            incarnation: state.identity.incarnation,
            group_id: state.identity.group_id,
            table_id: 0,
        };
        let applied = state.flushed.as_ref().map(from_manifest);
        let history = History::new(HistoryRetention::of(&options), state);
        let (membership, time) = (decode_membership(&state.membership)?, history.time());
        let changed = applied.map(|at| at.index);
        let log_checksum = state.log_checksum.map(|log| log.checksum);
        let progress =
            AppliedState { applied, membership, time, changed, log_checksum, ..AppliedState::default() };
        let disposal = Arc::default();
        let (ownership, sessions) = Ownership::load(&state.sessions).map_err(StoreError::Damaged)?;
        let mut read_points = SnapshotTracker::new(applied.map(|at| at.index), history);
        read_points.departed.flushed(ownership.clone(), applied.map_or(0, |at| at.index));
        let tree = Self {
            vfs,
            dir: dir.into(),
            caches: TableCaches::new(options.block_cache_bytes, options.open_tables_max),
            log_flush_bytes: options.log_flush_bytes_max.into(),
            changes: Mutex::new(ChangeList::new(applied, options.change_list_bytes)),
            change_log: None,
            options,
            identity,
            view: RwLock::new(Arc::new(TreeView {
                active: Arc::new(Memtable::with(&disposal)),
                frozen: Vec::new(),
                tables: Arc::default(),
                pin: Pin::default(),
                expires: false,
                key_spaces: state.key_spaces.clone(),
            })),
            disposal,
            progress: Mutex::new(progress),
            kept_checksums: Mutex::default(),
            sessions: Mutex::new(sessions),
            ownership: RwLock::new(ownership),
            keeper: Keeper::default(),
            journals: Journals::default(),
            taken_pointers: TakenPointers::default(),
            flushed: Mutex::new(applied),
            read_points: Mutex::new(read_points),
        };
        tree.keeper.set_rules(KeepRules::load(&state.sessions).map_err(StoreError::Damaged)?.0);
        let mut tables = Levels::default();
        for meta in state.tables.values() {
            if usize::from(meta.level) >= LEVELS && !meta.is_staged() {
                let (id, level) = (meta.id, meta.level);
                let why = format!("table {id} is of level {level}, this program has levels below {LEVELS}");
                return Err(StoreError::Invalid(why));
            }
            match open_table(&tree, meta.clone()) {
                // A transfer sends its values again. `Store::open` removes it from the manifest.
                Err(error) if meta.is_staged() && error.is_damage() => {}
                opened => tables.add(opened?),
            }
        }
        tree.update_view(|view| view.tables = Arc::new(tables));
        Ok((tree, Applier { padding_bytes: 0 }))
    }

    pub fn table_identity(&self, table_id: u64) -> TableIdentity {
        TableIdentity { table_id, ..self.identity }
    }

    pub(crate) fn table_options(&self) -> TableOptions {
        TableOptions {
            block_bytes: self.options.block_bytes,
            compression_level: self.options.table_compression_level,
            filter_false_positive: self.options.filter_false_positive,
            partition_bytes: self.options.partition_bytes,
        }
    }

    /// Opens a table. If the current view has the table, at any level, shares its reader. A reader deletes an
    /// obsolete file when it is dropped, so a file must have only one reader.
    pub fn open_table(&self, meta: TableMeta) -> Result<Arc<Table>, StoreError> {
        self.open_table_of_age(meta, TableAge::default())
    }

    /// [`LsmTree::open_table`] for a table that this process has written.
    pub(crate) fn open_table_of_age(&self, meta: TableMeta, age: TableAge) -> Result<Arc<Table>, StoreError> {
        let in_view = self.view().tables.iter_with_staged().find(|table| table.meta.id == meta.id).cloned();
        let reader = match in_view {
            Some(table) => table.reader.clone(),
            None => {
                let identity = self.table_identity(meta.id);
                let (caches, vfs, dir) = (&self.caches, &self.vfs, &*self.dir);
                match TableReader::open_cached(caches, vfs, dir, &identity, meta.bytes) {
                    Err(error) if can_open_by_data(&error) => {
                        TableReader::open_by_data(caches, vfs, dir, &identity, &meta, error)?
                    }
                    opened => opened?,
                }
            }
        };
        Ok(Arc::new(Table::new(meta, reader, age)))
    }

    /// Returns the state that reads use now.
    pub fn view(&self) -> Arc<TreeView> {
        self.view.read().clone()
    }

    /// Returns the state and the read point for a read of the newest values.
    pub fn current_read(&self) -> (Arc<TreeView>, ReadPoint) {
        // Get the view first, then the read point. So any version that the view lacks was written after this
        // read began. In the other order, a flush between the two could drop the version that the read point
        // sees, because a newer one has overwritten it. The key would look absent.
        let view = self.view();
        (view, self.newest_read_point())
    }

    /// Changes a copy of the state that reads use, and makes it the current state.
    pub(crate) fn update_view(&self, change: impl FnOnce(&mut TreeView)) {
        let old = {
            let mut view = self.view.write();
            let mut next = (**view).clone();
            change(&mut next);
            next.note_expiring();
            std::mem::replace(&mut *view, Arc::new(next))
        };
        // Dropping the old state may delete files: do it after the write lock is released.
        drop(old);
    }

    pub fn progress(&self) -> AppliedState {
        self.progress.lock().clone()
    }

    /// Returns keep rules, ownership and sessions as a flush stores them. The bytes are equal on all replicas.
    pub fn encode_sessions(&self, time: LogTime) -> Vec<u8> {
        let sessions = self.sessions.lock().encode(time);
        self.keeper.rules().store_with(Ownership::store_with(self.ownership.read().as_deref(), sessions))
    }

    /// Returns the last entry applied.
    pub fn applied(&self) -> Option<Position> {
        self.progress.lock().applied
    }

    /// Sets the current membership.
    pub(crate) fn set_membership(&self, _: &mut Applier, membership: (Position, Bytes)) {
        self.progress.lock().membership = Some(membership);
    }

    /// Returns the newest read point.
    pub fn newest_read_point(&self) -> ReadPoint {
        self.read_points.lock().newest()
    }

    /// Pins the newest read point. A flush gets the list of pinned read points under the same lock, after its
    /// memtable was frozen. So it can ignore later snapshots: they see all entries of this memtable, and need
    /// only the newest version of each key.
    pub(crate) fn pin_snapshot(&self) -> (ReadPoint, Arc<ReplacedState>) {
        self.read_points.lock().pin()
    }

    /// Pins the state as of an earlier revision. One lock covers the check against the history floor and the
    /// pin. A flush or compaction that started earlier uses this floor or a lower one, so it keeps the state.
    pub(crate) fn pin_snapshot_at(
        &self,
        revision: Seq,
    ) -> Result<(ReadPoint, Arc<ReplacedState>), StoreError> {
        self.read_points.lock().pin_at(revision)
    }

    /// Replaces memtables and tables by `tables`, a received state (Raft snapshot) as of `at`. The caller
    /// holds `StoreInner::file_set_lock`.
    pub(crate) fn replace(
        &self,
        _: &mut Applier,
        tables: Levels,
        at: Position,
        time: LogTime,
        membership: Option<(Position, Bytes)>,
        log_checksum: Option<u64>,
    ) {
        let mut progress = self.progress.lock();
        let mut flushed = self.flushed.lock();
        let mut read_points = self.read_points.lock();
        // Change the read point before the tables. The new tables have only the newest version of each key. A
        // read with the old read point would miss every key that was overwritten after this point. A new
        // snapshot waits for the `read_points` lock, so it sees both changes.
        read_points.replaced(self.view(), at.index, time);
        self.changes.lock().clear(at);
        if let Some(log) = &self.change_log {
            log.end_block(progress.applied.map(|applied| applied.index), at.index);
        }
        let (time, changed) = (time.max(progress.time), Some(at.index));
        let applied = Some(at);
        *progress =
            AppliedState { applied, membership, time, changed, log_checksum, ..AppliedState::default() };
        self.kept_checksums.lock().clear();
        *flushed = Some(at);
        self.update_view(|view| {
            view.active = Arc::new(Memtable::with(&self.disposal));
            view.frozen.clear();
            view.tables = Arc::new(tables);
        });
        self.taken_pointers.flushed(at.index);
        self.keeper.removed_runs.clear();
        drop((read_points, flushed, progress));
        self.journals.lose_all();
    }

    pub(crate) fn unpin_snapshot(&self, read_point: ReadPoint) {
        self.read_points.lock().unpin(read_point);
    }

    /// Number of different read points that open snapshots pin.
    pub(crate) fn open_snapshots(&self) -> usize {
        self.read_points.lock().pinned_count()
    }

    /// Returns the read points whose results a compaction must not change. Expiry is judged by the log time
    /// of the last flushed entry, because a power failure can undo later entries.
    pub(crate) fn horizon(&self) -> Horizon {
        let read_points = self.read_points.lock();
        read_points.horizon(read_points.history.durable_time())
    }

    /// Returns the horizon for a flush up to this entry. Expiry is judged by the log time of this entry,
    /// because the flush makes it durable.
    pub(crate) fn horizon_at(&self, index: u64) -> Horizon {
        let read_points = self.read_points.lock();
        read_points.horizon(read_points.history.time_at(index))
    }

    /// Returns the log time of the last flushed entry.
    pub(crate) fn durable_time(&self) -> LogTime {
        self.read_points.lock().history.durable_time()
    }

    /// Returns the log time as of this entry; 0 if it is unknown.
    pub fn time_at(&self, index: u64) -> LogTime {
        self.read_points.lock().history.time_at(index)
    }

    /// See [`SnapshotTracker::keep_history`].
    pub(crate) fn keep_history(&self, is_kept: bool) {
        self.read_points.lock().keep_history(is_kept);
    }

    /// Returns the oldest open snapshot.
    pub(crate) fn oldest_snapshot(&self) -> Option<ReadPoint> {
        self.read_points.lock().oldest_open()
    }

    /// Prepares the loss of old versions: gives up the past revisions of now, and returns the newest state. Later revisions
    /// are kept as the options say. `must_detach` gets the oldest open snapshot and the newest read point. If it returns
    /// true, the open snapshots keep the present tables.
    pub(crate) fn give_up_history(
        &self,
        must_detach: impl FnOnce(ReadPoint, ReadPoint) -> bool,
    ) -> (Arc<TreeView>, ReadPoint) {
        // Under this lock, a snapshot either is open now, or sees the returned state or a later one.
        let mut read_points = self.read_points.lock();
        let view = self.view();
        let newest = read_points.newest();
        read_points.give_up_history();
        if read_points.oldest_open().is_some_and(|oldest| must_detach(oldest, newest)) {
            read_points.detach_snapshots(view.clone());
        }
        (view, newest)
    }

    /// Returns the oldest revision whose state can be read; `None`: only the newest state can be read.
    pub(crate) fn oldest_revision(&self) -> Option<Seq> {
        self.read_points.lock().history.floor().map(visible_after)
    }

    /// Returns the edit that a compaction records with its tables, if the history floor has changed.
    pub(crate) fn compaction_edit(&self) -> Option<Edit> {
        self.read_points.lock().history.compaction_edit()
    }

    /// Notes that all entries up to `at` are in tables.
    pub(crate) fn set_flushed(&self, at: Position) {
        *self.flushed.lock() = Some(at);
        self.read_points.lock().history.flushed(at.index);
        self.taken_pointers.flushed(at.index);
    }

    /// Returns true if the active memtable should be frozen before the next entry.
    pub(crate) fn is_memtable_full(&self) -> bool {
        self.memtable_fullness(&self.view()) >= 1.0
    }

    /// Returns the used part of the active memtable, as a fraction; from 1 on, it should be frozen.
    pub(crate) fn memtable_fullness(&self, view: &TreeView) -> f64 {
        let active = &view.active;
        let fraction = |used: u64, max: u64| used as f64 / max as f64;
        fraction(active.approximate_bytes() as u64, self.options.memtable_bytes_max)
            .max(fraction(active.entries() as u64, self.options.memtable_entries_max))
            .max(fraction(self.progress.lock().log_bytes, self.log_flush_bytes.load(Ordering::Relaxed)))
    }

    /// Sets the length of log after which the memtable is flushed, but at most to that of the options.
    pub(crate) fn limit_log_flush_bytes(&self, bytes: u64) {
        self.log_flush_bytes.store(bytes.min(self.options.log_flush_bytes_max), Ordering::Relaxed);
    }

    /// Bytes of log that are in no table yet.
    pub(crate) fn unflushed_bytes(&self) -> u64 {
        // A freeze holds the `progress` lock while it changes the view, so nothing is counted twice.
        let progress = self.progress.lock();
        let frozen = self.view().frozen.iter().map(|frozen| frozen.log_bytes).sum::<u64>();
        progress.log_bytes + frozen
    }

    /// Returns the padding in the log of one memtable: the active or the previous one.
    pub(crate) fn padding_bytes(&self) -> u64 {
        let progress = self.progress.lock();
        progress.previous_padding_bytes.max(progress.padding_bytes)
    }

    /// Adds the padding of the log that recovery has read.
    pub(crate) fn add_recovered_padding(&self, _: &mut Applier, padding_bytes: u64) {
        let mut progress = self.progress.lock();
        // Without entries in the memtable, there is no log to flush.
        if progress.log_bytes > 0 {
            progress.log_bytes += padding_bytes;
            progress.padding_bytes += padding_bytes;
        }
    }

    /// Returns the time at which the active memtable began. The outer `None`: nothing was applied to it. The
    /// inner `None`: it began before this process.
    pub(crate) fn unflushed_since(&self) -> Option<Option<Duration>> {
        let progress = self.progress.lock();
        (progress.log_bytes > 0).then_some(progress.since)
    }

    /// Freezes the active memtable, unless nothing was applied since the last freeze. `now` is the monotonic
    /// time at which the new memtable begins.
    ///
    /// Must not happen while an entry is being applied: the rest of the entry would go into a memtable that
    /// is being flushed, and be lost.
    pub(crate) fn freeze(&self, _: &mut Applier, now: Option<Duration>) {
        let mut progress = self.progress.lock();
        let Some(last_entry) = progress.applied else { return };
        if progress.log_bytes == 0 {
            return;
        }
        if let Some(log) = &self.change_log {
            log.end_block(Some(last_entry.index), last_entry.index);
        }
        let log_bytes = std::mem::take(&mut progress.log_bytes);
        progress.previous_padding_bytes = std::mem::take(&mut progress.padding_bytes);
        let since = std::mem::replace(&mut progress.since, now);
        let (membership, log_checksum) = (progress.membership.clone(), progress.log_checksum);
        // Copied now: by the time of the flush, they would include entries that recovery applies again.
        let sessions = self.sessions.lock().take_changed(progress.time);
        let ownership = self.ownership.read().clone().filter(|_| !planted_bug::is("ownership not flushed"));
        let sessions = sessions.map(|sessions| {
            self.keeper.rules().store_with(Ownership::store_with(ownership.as_deref(), sessions))
        });
        self.update_view(|view| {
            let memtable = std::mem::replace(&mut view.active, Arc::new(Memtable::with(&self.disposal)));
            view.frozen.push(Arc::new(ImmutableMemtable {
                memtable,
                last_entry,
                membership,
                log_checksum,
                sessions,
                ownership,
                since,
                log_bytes,
            }));
        });
    }

    /// Returns true if the running checksum needs the checksum of this entry's record.
    pub(crate) fn needs_checksum(&self, _: &Applier, entry: &Entry) -> bool {
        let progress = self.progress.lock();
        let is_new = progress.applied.is_none_or(|applied| entry.at.index > applied.index);
        is_new && (progress.log_checksum.is_some() || log_checksum::begins_with(entry))
    }

    /// Returns the last applied entry and the running checksum of the log up to it, if it is known.
    pub(crate) fn log_checksum(&self) -> Option<(Position, u64)> {
        let progress = self.progress.lock();
        progress.applied.zip(progress.log_checksum)
    }

    /// Returns the checksums for comparison with other replicas.
    pub(crate) fn kept_checksums(&self) -> Vec<(u64, u64)> {
        self.kept_checksums.lock().list()
    }

    /// Applies the next entry. Does nothing for an entry that was applied before. `padding_bytes` of the log
    /// belong to this entry. `record_checksum` is only needed if [`LsmTree::needs_checksum`] returns true. `known`:
    /// see [`Store::apply_as`](crate::Store::apply_as).
    pub fn apply(
        &self,
        _: &mut Applier,
        entry: &Entry,
        log_bytes: u64,
        record_checksum: Option<u32>,
        padding_bytes: u64,
        known: Option<KnownResult>,
    ) -> Result<EntryEffect, StoreError> {
        // Log time as of this entry.
        let time = {
            let progress = self.progress.lock();
            match progress.applied {
                Some(applied) if entry.at.index <= applied.index => {
                    return Ok(EntryEffect::New(WriteOutcome::Nothing.into()));
                }
                Some(applied) if entry.at.index != applied.index + 1 => {
                    let (next, last) = (entry.at.index, applied.index);
                    return Err(StoreError::Damaged(format!(
                        "entry {next} is to be applied after entry {last}: the log has lost what is between"
                    )));
                }
                _ => progress.time.max(entry.time),
            }
        };
        let is_ruled = self.keeper.is_concerned(entry.payload.ops());
        let effect = self.write_once(entry, time, known, is_ruled)?;
        let mut progress = self.progress.lock();
        progress.log_bytes += log_bytes + padding_bytes;
        progress.padding_bytes += padding_bytes;
        progress.applied = Some(entry.at);
        if record_checksum.is_some() || progress.log_checksum.is_some() {
            let refused_by = match &effect {
                EntryEffect::New(Evaluation { outcome: WriteOutcome::Refused { check, .. }, .. }) => {
                    Some(*check)
                }
                EntryEffect::New(_) => None,
                // Its session, which is the last operation, has refused the entry.
                _ => Some(entry.payload.ops().len() as u32 - 1),
            };
            let checksum = log_checksum::after(progress.log_checksum, entry, record_checksum, refused_by);
            progress.log_checksum = checksum;
            if let Some(checksum) = checksum.filter(|_| KeptChecksums::is_due(entry.at.index)) {
                self.kept_checksums.lock().add(entry.at.index, checksum);
            }
        }
        progress.time = time;
        if !entry.payload.is_timestamp_only() {
            progress.changed = Some(entry.at.index);
        }
        if let Payload::Membership(blob) = &entry.payload {
            progress.membership = Some((entry.at, blob.clone()));
        }
        // Make the entry visible before the `progress` lock is released. A read that waits until the entry is
        // applied must see it.
        self.read_points.lock().applied(entry.at.index, time);
        Ok(effect)
    }

    /// Adds the versions of an entry to the memtable, unless its session or a check refuses it. `is_ruled`: a keep rule
    /// concerns it.
    fn write_once(
        &self,
        entry: &Entry,
        time: LogTime,
        known: Option<KnownResult>,
        is_ruled: bool,
    ) -> Result<EntryEffect, StoreError> {
        let ops = entry.payload.ops();
        let session = session_of(ops);
        if let Some(effect) = session.and_then(|(id, number)| self.sessions.lock().find(id, number, time)) {
            return Ok(effect);
        }
        let (view, ownership) = (self.view(), self.ownership.read().clone());
        let ownership = ownership.as_deref();
        let (evaluation, parts) = match known {
            known if is_ruled => (self.write_planned(&view, ownership, entry, time, known)?, None),
            Some(known) => (known.evaluation, Some(known.parts)),
            None => (evaluate(&ViewAt(&view, Seq::MAX), ownership, entry.at.index, ops, time)?, None),
        };
        if let WriteOutcome::Done { .. } = evaluation.outcome {
            if !is_ruled {
                let take_parts =
                    || TakenPointers::take(self, |view| find_joined(view, entry), pointers_of_joins);
                let shift = Ownership::shift_of(ownership, entry.at.index);
                insert(&view, entry, &evaluation.sums, shift, || parts.map_or_else(take_parts, Ok))?;
                if Ownership::is_move(ops) {
                    self.keeper.note_move(ops);
                }
                self.journals.note(&view, entry, time, None);
            }
            if let Some(next) = Ownership::set_by(entry) {
                *self.ownership.write() = Some(next);
                self.sessions.lock().mark_changed();
            }
        }
        let is_done = matches!(evaluation.outcome, WriteOutcome::Done { .. });
        if !is_ruled && (is_done || planted_bug::is("refused write reported as a change")) {
            crate::changes::record(self, &DoneEntry { entry, sums: &evaluation.sums, time, plan: None });
        }
        if let Some((id, number)) = session {
            self.sessions.lock().record(id, number, time, &evaluation);
        }
        Ok(EntryEffect::New(evaluation))
    }

    /// Evaluates an entry that a keep rule concerns. Adds its rows to the memtable, and to the list of changes.
    #[inline(never)]
    fn write_planned(
        &self,
        view: &Arc<TreeView>,
        ownership: Option<&Ownership>,
        entry: &Entry,
        time: LogTime,
        known: Option<KnownResult>,
    ) -> Result<Evaluation, StoreError> {
        let (evaluation, rows) = match known {
            Some(known) => (known.evaluation, known.rows),
            None => TakenPointers::take(
                self,
                |view| self.keeper.decide(self, view, ownership, entry, time),
                |(_, rows)| pointers_taken_by(rows),
            )?,
        };
        if matches!(evaluation.outcome, WriteOutcome::Done { .. }) {
            let shift = Ownership::shift_of(ownership, entry.at.index);
            let rules = self.keeper.rules();
            let nulls = edited_nulls(&ViewAt(view, Seq::MAX), entry, &rows);
            let plan = Some(DonePlan { rules: &rules, rows: &rows, shift, nulls });
            crate::changes::record(self, &DoneEntry { entry, sums: &evaluation.sums, time, plan });
            if self.keeper.insert(view, entry, &rows) {
                self.sessions.lock().mark_changed();
            }
            self.journals.note(view, entry, time, Some(&rows));
        }
        self.keeper.remember(entry, &evaluation, &rows);
        Ok(evaluation)
    }

    /// Returns the edits that record a flushed memtable, with its table in level 0. `None`: the memtable was
    /// empty, so it has no table.
    pub(crate) fn flush_edits(&self, frozen: &ImmutableMemtable, table: Option<&TableSummary>) -> Vec<Edit> {
        let level = 0;
        let mut edits: Vec<Edit> =
            table.map(|table| Edit::AddTable(table.to_meta(level))).into_iter().collect();
        edits.extend(self.read_points.lock().history.flush_edits(frozen.last_entry.index));
        edits.extend(checksum_edit(frozen.last_entry, frozen.log_checksum));
        if !planted_bug::is("sessions not flushed") {
            edits.extend(frozen.sessions.clone().map(Edit::Sessions));
        }
        edits.push(flushed_edit(frozen.last_entry, frozen.membership.as_ref()));
        edits
    }

    /// Returns the edits about log time and history that the install of a received state records.
    pub(crate) fn install_edits(&self, at: Position, time: LogTime) -> Vec<Edit> {
        self.read_points.lock().history.install_edits(at.index, time)
    }
}

#[cfg(test)]
#[path = "tree_tests.rs"]
mod tests;
