//! Receives the state of another node, record by record, into new tables and segments, and installs it.

mod parts;
pub(crate) mod tables;
pub(crate) mod values;

use std::sync::Arc;

use bytes::Bytes;
use kv_manifest::Edit;
use kv_vfs::planted_bug;
use kv_vlog::{LogTime, PartList, Pointer, Position, StoredValue};

use super::apply::sessions::Sessions;
use super::export::record::{ExportRecord, ExportValue};
use super::import::parts::ImportedParts;
use super::import::tables::ReceivedTables;
use super::import::values::ReceivedValues;
use super::manifest::{checksum_edit, flushed_edit, to_manifest};
use super::ownership::Ownership;
use super::tree::Applier;
use super::view::{Levels, Table};
use super::{Store, StoreInner, purge};
use crate::compaction::LEVELS;
use crate::error::StoreError;
use crate::extras::{NO_EXTRAS, VersionExtras, VersionMetadata};
use crate::keeping::{KeepRules, record_name};
use crate::key::{InternalValue, MAX_KEY, Seq, value_pointer, visible_after};
use crate::parts::PartPointers;
use crate::table::INLINE_BYTES_MAX;
use crate::transfer::staging::TablesToInstall;

/// Cause in the properties of the tables of a received state.
pub(crate) const INSTALL_CAUSE: &str = "install";
/// Level of received tables: they have only one version of each key, and no tombstones.
const DEEPEST_LEVEL: u8 = LEVELS as u8 - 1;

/// A state that is being received. It consists of new tables and new value segments, which reads do not use
/// before [`Store::install`]. Needs memory for one group of values, for the index and filter of one
/// table, and for the locations of the parts of hidden versions. It stores parts that versions share only once.
///
/// While the disk is nearly full, each complete segment moves to the object store at once, if there is one.
///
/// If it is dropped before the install, it deletes its files. After a crash, the next open deletes them.
#[doc(hidden)]
pub struct StateImport {
    shared: Arc<StoreInner>,
    last_key: Bytes,
    seq_max: Seq,
    bytes: u64,
    values: ReceivedValues,
    tables: ReceivedTables,
    /// Tables that a transfer has staged. The import then has no files of its own.
    pub(crate) staged: Option<TablesToInstall>,
    /// Version of `last_key`, if its parts are still being received.
    joining: Option<Joining>,
    parts: ImportedParts,
    log_checksum: Option<u64>,
    pub sessions: Sessions,
    pub ownership: Option<Arc<Ownership>>,
    pub rules: KeepRules,
    failed: bool,
}

/// A joined value, and the pointers of the parts that were received so far.
struct Joining {
    seq: Seq,
    value: InternalValue,
    metadata: VersionMetadata,
    list: PartList,
    pointers: Vec<Pointer>,
    /// Pointers of all parts, if an earlier version has the same ones.
    shared: Vec<Pointer>,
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
            values: ReceivedValues::new(&self.shared),
            tables: ReceivedTables::new(&self.shared, INSTALL_CAUSE),
            staged: None,
            joining: None,
            parts: ImportedParts::default(),
            log_checksum: None,
            sessions: Sessions::default(),
            ownership: None,
            rules: KeepRules::default(),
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
        let bytes = record.bytes() as u64;
        let added = match (self.joining.take(), record) {
            (Some(joining), record) => self.put_part(joining, record),
            (None, record) => self.check(&record).and_then(|()| self.put(record)),
        };
        self.bytes += if added.is_ok() { bytes } else { 0 };
        self.failed = added.is_err();
        added
    }

    /// Sets the running checksum of the log up to the last included entry. Without this call, it is unknown after the
    /// install.
    pub fn set_log_checksum(&mut self, checksum: u64) {
        self.log_checksum = Some(checksum);
    }

    /// Sets the client sessions. Without this call, there are none after the install.
    ///
    /// # Errors
    /// [`StoreError::Received`] if the bytes do not come from [`StateExport::sessions`](super::StateExport::sessions).
    pub fn set_sessions(&mut self, encoded: &[u8]) -> Result<(), StoreError> {
        (self.rules, _) = KeepRules::load(encoded).map_err(StoreError::Received)?;
        (self.ownership, self.sessions) = Ownership::load(encoded).map_err(StoreError::Received)?;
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
        let (key, _) = record_name(key, *seq, value.metadata().unwrap_or(&NO_EXTRAS.metadata));
        match value {
            ExportValue::Inline(value, _) | ExportValue::InlineWith(value, ..)
                if value.len() > INLINE_BYTES_MAX =>
            {
                wrong(format!(
                    "an inline value has {} bytes; at most {INLINE_BYTES_MAX} are allowed",
                    value.len()
                ))
            }
            ExportValue::Inline(..) | ExportValue::InlineWith(..) => Ok(()),
            ExportValue::Part(..) => wrong("a part comes without its list".into()),
            ExportValue::Stored(value) | ExportValue::StoredWith(value, _) => value
                .verify(&key)
                .map_err(|why| StoreError::Received(format!("version {seq} of a key: {why}"))),
        }
    }

    fn put(&mut self, ExportRecord { key, seq, value }: ExportRecord) -> Result<(), StoreError> {
        (self.last_key, self.seq_max) = (key.clone(), self.seq_max.max(seq));
        let metadata = value.metadata().cloned().unwrap_or_default();
        let stored = match value {
            ExportValue::Inline(value, expires) | ExportValue::InlineWith(value, expires, _) => {
                return self.put_version(seq, &InternalValue::Inline(value, expires), &metadata.into());
            }
            ExportValue::Stored(stored)
            | ExportValue::StoredWith(stored, _)
            | ExportValue::Part(_, stored) => stored,
        };
        let (record_key, record_seq) = record_name(&key, seq, &metadata);
        let at = value_pointer(self.put_value(&record_key, record_seq, &stored)?, stored.value_bytes);
        let value = InternalValue::Pointer(at, stored.expires);
        let Some(list) = stored.part_list() else { return self.put_version(seq, &value, &metadata.into()) };
        let shared = self.parts.find(&list);
        self.joining = Some(Joining { seq, value, metadata, list, pointers: Vec::new(), shared });
        Ok(())
    }

    /// Stores the next part of a value, and after the last one its version.
    fn put_part(&mut self, mut joining: Joining, record: ExportRecord) -> Result<(), StoreError> {
        let number = joining.pointers.len();
        let wrong =
            |why: &str| StoreError::Received(format!("part {number} of version {}: {why}", joining.seq));
        let (Some(name), ExportValue::Part(sent, value)) = (joining.list.parts.get(number), &record.value)
        else {
            return Err(wrong("it is missing"));
        };
        let is_expected = (&record.key, record.seq, *sent as usize) == (&self.last_key, joining.seq, number);
        if !is_expected || value.value_bytes != u64::from(name.bytes) {
            return Err(wrong("another one came"));
        }
        let key = joining.list.upload.part_key(name.number);
        value.verify(&key).map_err(|why| wrong(&why))?;
        let at = match joining.shared.get(number) {
            Some(at) => *at,
            None => self.put_value(&key, name.seq, value)?,
        };
        joining.pointers.push(at);
        if joining.pointers.len() < joining.list.parts.len() {
            self.joining = Some(joining);
            return Ok(());
        }
        let Joining { seq, value, metadata, list, pointers, .. } = joining;
        self.parts.note(&self.last_key, &list, &pointers);
        self.put_version(seq, &value, &VersionExtras { parts: PartPointers::new(list, pointers), metadata })
    }

    /// Adds the version of `last_key` to a table.
    fn put_version(
        &mut self,
        seq: Seq,
        value: &InternalValue,
        extras: &VersionExtras,
    ) -> Result<(), StoreError> {
        self.tables.add(&self.last_key, seq, value, extras)
    }

    fn put_value(&mut self, key: &[u8], seq: Seq, value: &StoredValue) -> Result<Pointer, StoreError> {
        if self.values.is_full_for(key, value) {
            self.values.end_and_move_segment(&self.shared)?;
        }
        self.values.add(key, seq, value)
    }

    /// Returns an error if another store has received this state, or if it cannot be the state as of `at`.
    fn check_for(&self, shared: &Arc<StoreInner>, at: Position) -> Result<(), StoreError> {
        self.check_usable()?;
        if !Arc::ptr_eq(&self.shared, shared) {
            return Err(StoreError::Invalid("another store has received this state".into()));
        }
        if self.joining.is_some() {
            return Err(StoreError::Received("the last parts of a value are missing".into()));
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
        if let Some(staged) = &self.staged {
            return Ok(staged.tables().iter().map(|table| Arc::new(table.at_level(DEEPEST_LEVEL))).collect());
        }
        self.values.end_segment()?;
        let tables = self.tables.finish(DEEPEST_LEVEL)?;
        self.values.publish()?;
        Ok(tables)
    }

    /// Returns the edits that add the files to the manifest. From here on, the files are not deleted on drop:
    /// if the commit fails, it is unknown whether the manifest names them.
    fn keep_files(&mut self) -> Vec<Edit> {
        let staged = self.staged.iter().flat_map(TablesToInstall::tables);
        let moves = staged.map(|table| Edit::MoveTable { id: table.meta.id, level: DEEPEST_LEVEL });
        self.values.keep().into_iter().chain(self.tables.keep(DEEPEST_LEVEL)).chain(moves).collect()
    }
}

impl std::fmt::Debug for StateImport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateImport")
            .field("bytes", &self.bytes)
            .field("tables", &self.tables)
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
        let mut removed: Vec<_> = old.tables.iter().cloned().collect();
        removed.extend(self.shared.staging.removable(&old.tables));
        let mut edits: Vec<Edit> =
            removed.iter().map(|table| Edit::RemoveTable { id: table.meta.id }).collect();
        let (log_checksum, sessions) = (received.log_checksum, std::mem::take(&mut received.sessions));
        let ownership = received.ownership.take();
        edits.extend(received.keep_files());
        // A transfer that began before the distrust does not end it.
        let mark = manifest.with_state(|state| state.transfer);
        if mark.is_some_and(|mark| !mark.distrusts || mark.index <= at.index) {
            edits.push(Edit::Transfer(None));
        }
        let rules = std::mem::take(&mut received.rules);
        let encoded = rules.store_with(Ownership::store_with(ownership.as_deref(), sessions.encode(time)));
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
            manifest.commit("install", edits.drain(..removed.len()).collect())?;
        }
        manifest.commit("install", edits).inspect_err(|error| self.shared.poison(error))?;
        // The change-set is durable: update the state that reads use, and then the log. The log must not
        // write a group that relies on the new purge floor before the manifest has it.
        let mut next = Levels { staged: old.tables.staged.clone(), ..Levels::default() };
        next.remove(&removed.iter().chain(&tables).map(|table| table.meta.id).collect::<Vec<_>>());
        tables.into_iter().for_each(|table| next.add(table));
        self.shared.note_change();
        *tree.sessions.lock() = sessions;
        tree.keeper.set_rules(rules);
        // Before the tables: a read checks the ownership afterwards, and they may lack keys that have moved away.
        *tree.ownership.write() = ownership;
        tree.replace(applier, next, at, time, membership, log_checksum);
        log.purge(at);
        log.set_committed(at.index + 1);
        // The old tables are deleted after their last read. A crash before that leaves orphans.
        removed.iter().for_each(|table| table.mark_obsolete());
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
