//! Raft snapshots: export of the whole state to another node, import and install of a received state.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use kv_manifest::{Edit, names};
use kv_vfs::planted_bug;
use kv_vlog::{
    Expiry, LogTime, Position, SegmentCatalog, SegmentIdentity, SegmentSummary, StoredValue,
    ValueSegmentWriter, Vlog,
};

use super::manifest::{checksum_edit, flushed_edit, to_manifest};
use super::read_points::visible_after;
use super::sessions::Sessions;
use super::tree::Applier;
use super::view::{Levels, Pin, PinOwner, Table, TreeView};
use super::{Store, StoreInner, purge};
use crate::compaction::LEVELS;
use crate::error::StoreError;
use crate::gc::repairs::Repairs;
use crate::key::{InternalValue, MAX_KEY, Seq, ValuePointer};
use crate::table::{INLINE_BYTES_MAX, TableError, TableSummary, TableWriter};

/// Approximate size of a record besides its key and value, in bytes.
pub(super) const RECORD_BYTES: usize = 40;

/// An existing key with its newest version and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportRecord {
    /// The key.
    pub key: Bytes,
    /// Sequence number of its newest version.
    pub seq: Seq,
    /// Its value.
    pub value: ExportValue,
}

/// The value of an [`ExportRecord`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExportValue {
    /// A short value, which tables store with its key.
    Inline(Bytes, Expiry),
    /// A value from a segment, as it is stored there: compressed, with its checksum.
    Stored(StoredValue),
}

impl ExportRecord {
    /// Returns the approximate size of the record in a page, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let value = match &self.value {
            ExportValue::Inline(value, _) => value.len(),
            ExportValue::Stored(value) => value.stored_bytes(),
        };
        RECORD_BYTES + self.key.len() + value
    }
}

/// The state as of one log entry, pinned until the export is dropped. Later writes, flushes, compactions and
/// installs do not change it. Nothing is copied: the export keeps the memtables, the tables, and the segments
/// that they point to.
///
/// It stays readable after the workers of the store have stopped, but it needs the files in the store's
/// directory.
pub struct StateExport {
    pub(super) view: Arc<TreeView>,
    _pin: Pin,
    pub(super) log: Arc<Vlog>,
    pub(super) repairs: Arc<Repairs>,
    at: Option<Position>,
    time: LogTime,
    membership: Option<(Position, Bytes)>,
    log_checksum: Option<u64>,
    sessions: Bytes,
    bytes: u64,
}

impl Store {
    /// Returns the state as of the last applied entry. Waits if an entry is being applied.
    #[must_use]
    pub fn export(&self) -> StateExport {
        // While the applier is locked, position, membership and view belong to the same entry.
        let _applier = self.shared.applier.lock();
        let progress = self.shared.tree.progress();
        let view = self.shared.tree.view();
        StateExport {
            _pin: view.pin.registered_for(PinOwner::Export),
            view,
            log: self.shared.log.clone(),
            repairs: self.shared.gc_state.repairs.clone(),
            at: progress.applied,
            time: self.shared.tree.newest_read_point().time,
            membership: progress.membership,
            log_checksum: progress.log_checksum,
            sessions: self.shared.tree.sessions.lock().encode(progress.time).into(),
            bytes: self.live_bytes(),
        }
    }
}

impl StateExport {
    /// Returns the last entry that the state includes; `None`: no entry was ever applied.
    #[must_use]
    pub fn at(&self) -> Option<Position> {
        self.at
    }

    /// Returns the approximate size of the values in bytes. Excludes values that were not flushed, and
    /// includes some that were overwritten.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the log time of the exported state.
    #[must_use]
    pub fn time(&self) -> LogTime {
        self.time
    }

    /// Returns the newest membership as of the last included entry, with its position in the log.
    #[must_use]
    pub fn membership(&self) -> Option<(Position, Bytes)> {
        self.membership.clone()
    }

    /// Returns the running checksum of the log up to the last included entry; `None`: unknown. The receiver passes it to
    /// [`StateImport::set_log_checksum`](StateImport::set_log_checksum).
    #[must_use]
    pub fn log_checksum(&self) -> Option<u64> {
        self.log_checksum
    }

    /// Returns the encoded client sessions; empty if there never was one. The receiver passes them to
    /// [`StateImport::set_sessions`].
    #[must_use]
    pub fn sessions(&self) -> Bytes {
        self.sessions.clone()
    }
}

impl std::fmt::Debug for StateExport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateExport").field("at", &self.at).finish_non_exhaustive()
    }
}

/// Level of received tables: they have only one version of each key, and no tombstones.
const DEEPEST_LEVEL: u8 = LEVELS as u8 - 1;

/// A state that is being received. It consists of new tables and new value segments, which reads do not use
/// before [`Store::install`]. Needs memory for one group of values, and for the index and filter of one
/// table.
///
/// If it is dropped before the install, it deletes its files. After a crash, the next open deletes them.
pub struct StateImport {
    shared: Arc<StoreInner>,
    last_key: Bytes,
    seq_max: Seq,
    bytes: u64,
    values: Option<OpenSegment>,
    table: Option<TableWriter>,
    segments: Vec<Segment>,
    tables: Vec<TableSummary>,
    log_checksum: Option<u64>,
    pub(crate) sessions: Sessions,
    /// Files that are deleted on drop: all files so far. Empty once the manifest may name them.
    files: Vec<PathBuf>,
    failed: bool,
}

/// The segment that is being written.
struct OpenSegment {
    writer: ValueSegmentWriter,
    /// Size at which it is full.
    bytes_max: u64,
}

/// A segment that is complete.
struct Segment {
    identity: SegmentIdentity,
    path: PathBuf,
    summary: SegmentSummary,
}

impl Store {
    /// Begins to receive a state from a peer. Reads and writes of this store are not affected before
    /// [`Store::install`].
    pub fn begin_import(&self) -> Result<StateImport, StoreError> {
        self.shared.check()?;
        Ok(StateImport {
            shared: self.shared.clone(),
            last_key: Bytes::new(),
            seq_max: 0,
            bytes: 0,
            values: None,
            table: None,
            segments: Vec::new(),
            tables: Vec::new(),
            log_checksum: None,
            sessions: Sessions::default(),
            files: Vec::new(),
            failed: false,
        })
    }
}

impl StateImport {
    /// Adds the next record in key order. After an error, the import can only be dropped.
    ///
    /// # Errors
    /// [`StoreError::Received`] if the record cannot come from an export: its key is out of order, or its
    /// value does not match its checksum. Other errors if it cannot be written.
    pub fn add(&mut self, record: ExportRecord) -> Result<(), StoreError> {
        self.check_usable()?;
        let added = self.check(&record).and_then(|()| self.put(record));
        self.failed = added.is_err();
        added.inspect_err(|error| self.poison_if_fatal(error))
    }

    /// Sets the running checksum of the log up to the last included entry. Without this call, it is unknown after the
    /// install.
    pub fn set_log_checksum(&mut self, checksum: u64) {
        self.log_checksum = Some(checksum);
    }

    /// Sets the client sessions. Without this call, there are none after the install.
    ///
    /// # Errors
    /// [`StoreError::Received`] if the bytes do not come from [`StateExport::sessions`].
    pub fn set_sessions(&mut self, encoded: &[u8]) -> Result<(), StoreError> {
        self.sessions = Sessions::decode(encoded).map_err(StoreError::Received)?;
        Ok(())
    }

    /// Bytes of keys and values added so far, as they are stored.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    fn check_usable(&self) -> Result<(), StoreError> {
        self.shared.check()?;
        if self.failed {
            return Err(StoreError::Received("an earlier record was refused".into()));
        }
        Ok(())
    }

    fn check(&self, record: &ExportRecord) -> Result<(), StoreError> {
        let wrong = |why: String| Err(StoreError::Received(why));
        let ExportRecord { key, seq, value } = record;
        if key.is_empty() || key.len() > MAX_KEY {
            return wrong(format!("a key has {} bytes; 1 to {MAX_KEY} are allowed", key.len()));
        }
        if *key <= self.last_key {
            return wrong(format!("version {seq} of a key out of order"));
        }
        match value {
            ExportValue::Inline(value, _) if value.len() > INLINE_BYTES_MAX => wrong(format!(
                "an inline value has {} bytes; at most {INLINE_BYTES_MAX} are allowed",
                value.len()
            )),
            ExportValue::Inline(..) => Ok(()),
            ExportValue::Stored(value) => value
                .verify(key)
                .map_err(|why| StoreError::Received(format!("version {seq} of a key: {why}"))),
        }
    }

    fn put(&mut self, record: ExportRecord) -> Result<(), StoreError> {
        let bytes = record.bytes() as u64;
        let ExportRecord { key, seq, value } = record;
        let value = match value {
            ExportValue::Inline(value, expires) => InternalValue::Inline(value, expires),
            ExportValue::Stored(value) => self.put_value(&key, seq, &value)?,
        };
        if self.table.as_ref().is_some_and(|table| table.bytes_written() >= self.table_bytes()) {
            self.end_table()?;
        }
        self.open_table()?.add(&key, seq, &value)?;
        self.bytes += bytes;
        self.seq_max = self.seq_max.max(seq);
        self.last_key = key;
        Ok(())
    }

    fn put_value(&mut self, key: &[u8], seq: Seq, value: &StoredValue) -> Result<InternalValue, StoreError> {
        let length = (key.len() + value.stored_bytes()) as u64;
        if self.values.as_ref().is_some_and(|open| open.writer.bytes() + length > open.bytes_max) {
            self.end_values()?;
        }
        let (value_bytes, expires) = (value.value_bytes, value.expires);
        let at = self.open_values()?.writer.add(key, seq, value)?;
        let (segment, offset, length) = (at.segment, at.offset, at.length);
        Ok(InternalValue::Pointer(ValuePointer { segment, offset, length, value_bytes }, expires))
    }

    fn open_values(&mut self) -> Result<&mut OpenSegment, StoreError> {
        match &mut self.values {
            Some(values) => Ok(values),
            none => {
                let next = self.shared.manifest.next_file();
                // Listed before the file is created, so that an incomplete file is deleted, too.
                self.files.push(next.path.clone());
                let writer = self.shared.log.create_value_segment(next.file, next.path)?;
                Ok(none.insert(OpenSegment { writer, bytes_max: next.bytes }))
            }
        }
    }

    fn end_values(&mut self) -> Result<(), StoreError> {
        let Some(OpenSegment { writer, .. }) = self.values.take() else { return Ok(()) };
        let (identity, path) = (*writer.identity(), writer.path().to_path_buf());
        let summary = writer.finish()?;
        self.segments.push(Segment { identity, path, summary });
        Ok(())
    }

    fn table_bytes(&self) -> u64 {
        self.shared.tree.options.table_bytes
    }

    fn open_table(&mut self) -> Result<&mut TableWriter, StoreError> {
        match &mut self.table {
            Some(table) => Ok(table),
            none => {
                let tree = &self.shared.tree;
                let number = self.shared.manifest.allocate_file_number();
                self.files.push(tree.dir.join(names::table_name(number)));
                let (identity, options) = (tree.table_identity(number), tree.table_options());
                let mut writer = TableWriter::create(&tree.vfs, &tree.dir, &identity, &options)?;
                writer.set_cause("install");
                Ok(none.insert(writer))
            }
        }
    }

    fn end_table(&mut self) -> Result<(), StoreError> {
        if let Some(writer) = self.table.take() {
            self.tables.push(writer.finish()?);
        }
        Ok(())
    }

    /// Returns an error if another store has received this state, or if it cannot be the state as of `at`.
    fn check_for(&self, shared: &Arc<StoreInner>, at: Position) -> Result<(), StoreError> {
        self.check_usable()?;
        if !Arc::ptr_eq(&self.shared, shared) {
            return Err(StoreError::Invalid("another store has received this state".into()));
        }
        if self.seq_max > visible_after(at.index) {
            let why = format!("it holds version {}, but ends at entry {}", self.seq_max, at.index);
            return Err(StoreError::Received(why));
        }
        Ok(())
    }

    /// Makes all files durable, contents before names, and makes the new segments readable. Returns the
    /// opened tables.
    pub(crate) fn complete(&mut self) -> Result<Vec<Arc<Table>>, StoreError> {
        let completed = self.end_values().and_then(|()| self.end_table());
        completed.inspect_err(|error| self.poison_if_fatal(error))?;
        let StoreInner { tree, log, .. } = &*self.shared;
        // Values and tables are synced. Sync their names, too, before the manifest names them: a power loss
        // could remove the names otherwise.
        tree.vfs
            .sync_dir(&tree.dir)
            .map_err(StoreError::from)
            .inspect_err(|error| self.shared.poison(error))?;
        for Segment { identity, path, summary } in &self.segments {
            log.publish_value_segment(*identity, path.clone(), summary.end)?;
        }
        self.tables.iter().map(|table| tree.open_table(table.to_meta(DEEPEST_LEVEL))).collect()
    }

    /// Returns the edits that add the files to the manifest. From here on, the files are not deleted on drop:
    /// if the commit fails, it is unknown whether the manifest names them.
    fn into_edits(mut self) -> Vec<Edit> {
        self.files.clear();
        let segments = std::mem::take(&mut self.segments).into_iter().map(|segment| {
            let SegmentIdentity { segment: id, file, generation, epoch, .. } = segment.identity;
            let SegmentSummary { end, values, value_bytes, .. } = segment.summary;
            Edit::AddValueSegment { segment: id, file, generation, epoch, end, values, value_bytes }
        });
        let tables = self.tables.iter().map(|table| Edit::AddTable(table.to_meta(DEEPEST_LEVEL)));
        segments.chain(tables).collect()
    }

    /// Stops the store after a failed sync, because it is then unknown what is on disk. Other failed writes,
    /// for example on a full disk, only make the import fail.
    fn poison_if_fatal(&self, error: &StoreError) {
        if matches!(error, StoreError::Poisoned { .. } | StoreError::Table(TableError::SyncFailed(_))) {
            self.shared.poison(error);
        }
    }
}

impl Drop for StateImport {
    fn drop(&mut self) {
        for segment in &self.segments {
            self.shared.log.forget_segment(segment.identity.segment);
        }
        // Close the files before they are deleted.
        (self.values, self.table) = (None, None);
        for path in &self.files {
            match self.shared.tree.vfs.remove(path) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    tracing::warn!(%error, "could not delete a file of a cancelled snapshot");
                }
                _ => {}
            }
        }
    }
}

impl std::fmt::Debug for StateImport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateImport")
            .field("bytes", &self.bytes)
            .field("files", &self.files)
            .finish_non_exhaustive()
    }
}

impl Store {
    /// Replaces the state of the store with a received one: the state as of the entry `at`, with its log time
    /// and membership. The log continues after `at`. If the log already has `at`, the entries after it stay.
    ///
    /// Returns `false`, and changes nothing, if this store has already applied `at` or a later entry.
    ///
    /// Open scans and snapshots continue with the old state.
    ///
    /// # Errors
    /// [`StoreError::Received`] if the data cannot be the state as of `at`. [`StoreError::Invalid`] if the
    /// log has another entry at this index. After a failed sync or change-set, the store has stopped
    /// permanently.
    pub fn install(
        &self,
        mut received: StateImport,
        at: Position,
        time: LogTime,
        membership: Option<(Position, Bytes)>,
    ) -> Result<bool, StoreError> {
        // Lock order: `applier`, then `file_set_lock`, then the locks inside `tree` and `manifest`. Workers
        // never wait for `applier`, and a thread that holds `file_set_lock` never waits for a worker.
        let mut applier = self.shared.applier.lock();
        self.shared.check()?;
        if self.applied().is_some_and(|applied| applied.index >= at.index) {
            return Ok(false);
        }
        received.check_for(&self.shared, at)?;
        self.check_log_continues_after(at)?;
        // Makes the new files durable. A crash before the change-set leaves the old state, and these files as
        // orphans.
        let tables = received.complete()?;
        // Open scans of the old state may need values that the log has only in memory. The purge below drops
        // them from memory, so make them durable first.
        self.shared.log.wait_durable()?;
        self.replace(&mut applier, received, tables, (at, time), membership)?;
        self.shared.on_tables_changed();
        Ok(true)
    }

    /// Replaces the state with one change-set. A crash before it is durable leaves the old state, a crash
    /// after it the new one.
    fn replace(
        &self,
        applier: &mut Applier,
        mut received: StateImport,
        tables: Vec<Arc<Table>>,
        (at, time): (Position, LogTime),
        membership: Option<(Position, Bytes)>,
    ) -> Result<(), StoreError> {
        let StoreInner { tree, manifest, log, .. } = &*self.shared;
        let membership = membership.filter(|_| !planted_bug::is("membership of a snapshot not installed"));
        let _file_set = self.shared.file_set_lock.lock();
        self.shared.check()?;
        let old = tree.view();
        let mut edits: Vec<Edit> =
            old.tables.iter().map(|table| Edit::RemoveTable { id: table.meta.id }).collect();
        let (log_checksum, sessions) = (received.log_checksum, std::mem::take(&mut received.sessions));
        edits.extend(received.into_edits());
        let encoded = sessions.encode(time);
        // Older programs do not know this edit, so a store without sessions does not write it.
        if manifest.with_state(|state| *state.sessions != encoded) {
            edits.push(Edit::Sessions(encoded));
        }
        edits.extend(tree.install_edits(at, time));
        edits.extend(checksum_edit(at, log_checksum));
        edits.push(flushed_edit(at, membership.as_ref()));
        if !planted_bug::is("floor of a snapshot not recorded") {
            edits.push(Edit::PurgeFloor(to_manifest(at)));
        }
        edits.push(Edit::ReplayFrom { segment: log.replay_segment(at.index + 1) });
        if planted_bug::is("snapshot installed in two change-sets") {
            manifest.commit("install", edits.drain(..old.tables.iter().count()).collect())?;
        }
        manifest.commit("install", edits).inspect_err(|error| self.shared.poison(error))?;
        // The change-set is durable: update the state that reads use, and then the log. The log must not
        // write a group that relies on the new purge floor before the manifest has it.
        let mut next = Levels::default();
        tables.into_iter().for_each(|table| next.add(table));
        self.shared.note_change();
        *tree.sessions.lock() = sessions;
        tree.replace(applier, next, at, time, membership, log_checksum);
        log.purge(at);
        log.set_committed(at.index + 1);
        // The old tables are deleted after their last read. A crash before that leaves orphans.
        old.tables.iter().for_each(|table| table.mark_obsolete());
        purge::drop_segments_locked(&self.shared)
    }

    /// Records the first members of a repaired store, which has no membership yet. Durable on return.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if no entry was applied, if an applied entry is not flushed, or if there is a
    /// membership.
    pub fn adopt_membership(&self, members: Bytes) -> Result<(), StoreError> {
        let mut applier = self.shared.applier.lock();
        let _file_set = self.shared.file_set_lock.lock();
        self.shared.check()?;
        let StoreInner { tree, manifest, .. } = &*self.shared;
        let Some(at) = self.applied().filter(|at| self.flushed() == Some(*at) && self.membership().is_none())
        else {
            return Err(StoreError::Invalid(
                "members can be recorded only in a repaired store without members".into(),
            ));
        };
        let membership = (at, members);
        let edit = flushed_edit(at, Some(&membership));
        manifest.commit("adopt members", vec![edit]).inspect_err(|error| self.shared.poison(error))?;
        tree.set_membership(&mut applier, membership);
        Ok(())
    }

    /// Returns an error if the log has another entry at the index of `at`: the later entries of the log do
    /// not follow `at` then.
    fn check_log_continues_after(&self, at: Position) -> Result<(), StoreError> {
        let log = self.log();
        if log.state().last.is_none_or(|last| last.index < at.index) {
            return Ok(());
        }
        match log.term_starts(at.index, at.index).first() {
            Some(in_log) if in_log.term != at.term => Err(StoreError::Invalid(format!(
                "entry {} is of term {} in the log and of term {} in what is to be installed: the log must be \
                 truncated before",
                at.index, in_log.term, at.term
            ))),
            _ => Ok(()),
        }
    }
}
