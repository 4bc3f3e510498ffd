//! Contents of a directory that is not open: its tables, and the committed log after them.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::keeping::{KeepRules, record_name};
use kv_lsm::key::{InternalValue, ValuePointer};
use kv_lsm::raw::{
    Applier, LsmTree, PassState, Table, TableAge, recover, recover_input, recover_up_to_damage,
};
use kv_lsm::table::TableReader;
use kv_lsm::{
    Fork, KeptVersion, Options, Ownership, PartPointers, ScanRange, Seq, StoreError, TableError,
    VersionExtras,
};
use kv_manifest::{ManifestState, TableMeta};
use kv_vfs::Vfs;
use kv_vlog::{Entry, Recovered, SegmentFiles, VlogError};

use super::contents::{OPEN_SEGMENTS_MAX, UnflushedKey, read_record, undecided_reason};
use super::ends::{change_set_after, missing_entries, torn_write};
use super::files::missing_change_sets;
use super::sole_voter::{LogOwner, SoleVoterOf};

/// Contents of the edit `Sessions` of a manifest.
#[derive(Debug)]
#[non_exhaustive]
pub struct SessionsSummary {
    /// Number of client sessions.
    pub sessions: usize,
    /// `None` in a store without ranges.
    pub ownership: Option<Arc<Ownership>>,
    /// Prefixes that keep versions.
    pub keep_rules: KeepRules,
}

impl SessionsSummary {
    /// Decodes the bytes of the edit.
    ///
    /// # Errors
    /// They are damaged, or of a newer version.
    pub fn decode(stored: &[u8]) -> Result<Self, StoreError> {
        let (ownership, sessions) = Ownership::load(stored).map_err(StoreError::Damaged)?;
        let (keep_rules, _) = KeepRules::load(stored).map_err(StoreError::Damaged)?;
        Ok(Self { sessions: sessions.count(), ownership, keep_rules })
    }
}

/// Returns [`Ownership::detail`] in a value of [`kv_vlog::OWNERSHIP_KEY`].
#[must_use]
pub fn ownership_detail(value: &[u8]) -> Option<Vec<u8>> {
    Ownership::decode(0, value).map(|ownership| ownership.detail().to_vec())
}

/// A directory whose committed entries are applied in memory, as in a starting node. Unlike a node, it opens although
/// files are damaged or missing. Only the reads that need such a file fail.
pub struct ReplayedDirectory<'a> {
    state: &'a ManifestState,
    pub(super) tree: LsmTree,
    applier: Applier,
    pub(super) files: SegmentFiles,
    /// Entries below this index are committed.
    committed_next: u64,
    pending: Vec<Entry>,
    /// Damage that has destroyed entries which are not in tables.
    log_damage: Option<String>,
    /// Message for a log that ends before the tables do.
    missing_entries: Option<String>,
    /// Place of an invalid last write of the log, and the reason.
    pub(super) torn: Option<String>,
}

impl<'a> ReplayedDirectory<'a> {
    /// Opens the tables, and reads the log after them.
    ///
    /// # Errors
    /// Entries that are not in tables are lost; a failed read.
    pub fn open(vfs: &Arc<dyn Vfs>, dir: &Path, state: &'a ManifestState) -> Result<Self, StoreError> {
        let replayed = Self::open_up_to_damage(vfs, dir, state)?;
        match replayed.lost_entries() {
            Some(why) => Err(StoreError::Damaged(why)),
            None => Ok(replayed),
        }
    }

    /// Does the same as [`Self::open`], but applies the log up to its first lost entry. The contents are then those of an
    /// earlier time, so the caller must report [`Self::lost_entries`].
    ///
    /// # Errors
    /// A failed read.
    #[doc(hidden)]
    pub fn open_up_to_damage(
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        state: &'a ManifestState,
    ) -> Result<Self, StoreError> {
        let open_tree =
            || LsmTree::open_with(vfs.clone(), dir, Options::default(), state, open_table_or_lost);
        let (mut tree, mut applier) = open_tree()?;
        let input = recover_input(&tree, dir, state);
        let manifest_to_change = None;
        let ((committed_next, pending, log_damage), missing_entries, torn) =
            match recover(&tree, &mut applier, manifest_to_change, dir, state) {
                Ok((Recovered { end, torn, .. }, pending)) => (
                    (end.committed_next, pending, None),
                    missing_entries(state, end.last.map(|at| at.index)),
                    torn,
                ),
                Err(error) if is_loss(&error) => {
                    (tree, applier) = open_tree()?;
                    (recover_up_to_damage(&tree, &mut applier, &input)?, None, torn_write(&**vfs, dir, state))
                }
                Err(error) => return Err(error),
            };
        let files = SegmentFiles::unopened(vfs, &input.segments, OPEN_SEGMENTS_MAX)?;
        Ok(Self { state, tree, applier, files, committed_next, pending, log_damage, missing_entries, torn })
    }

    /// Adds a lost end of the manifest or of the log to [`Self::lost_entries`]. No node may use the directory.
    pub(super) fn check_ends(&mut self, vfs: &dyn Vfs, dir: &Path) -> Result<(), StoreError> {
        let of_manifest = change_set_after(vfs, dir, self.state)?
            .map(|durable| format!("in the manifest, {}", missing_change_sets(self.state.number, durable)));
        self.log_damage = of_manifest.or(self.log_damage.take()).or(self.missing_entries.take());
        Ok(())
    }

    /// Describes the damage that has ended the replay early. Any key may have a later write.
    #[doc(hidden)]
    #[must_use]
    pub fn lost_entries(&self) -> Option<String> {
        let damage = self.log_damage.as_ref()?;
        let first = self.tree.applied().map_or(0, |applied| applied.index + 1);
        Some(format!("the writes from log entry {first} on are unknown: {damage}"))
    }

    /// Applies the entries that the log does not record as committed, if no other node can replace them: in an embedded store,
    /// and in the only voter of a cluster.
    ///
    /// # Errors
    /// A failed read.
    #[doc(hidden)]
    pub fn apply_rest(&mut self, sole_voter_of: SoleVoterOf) -> Result<(), StoreError> {
        let owner = LogOwner { node_id: self.state.identity.node_id, sole_voter_of };
        let committed = self.tree.progress().membership.map(|(_, members)| members);
        if !owner.votes_alone(committed.as_deref(), &self.unapplied()) {
            return Ok(());
        }
        self.committed_next = u64::MAX;
        for entry in &self.pending {
            match self.tree.apply(&mut self.applier, entry, 0, None, 0, None) {
                Err(error) if is_loss(&error) => break,
                applied => drop(applied?),
            }
        }
        Ok(())
    }

    fn unapplied(&self) -> Vec<&Entry> {
        let applied = self.tree.applied().map(|at| at.index);
        self.pending.iter().filter(|entry| Some(entry.at.index) > applied).collect()
    }

    /// Describes the damage that keeps a committed entry from being applied, or has destroyed it.
    pub(super) fn replay_damage(&self) -> Option<String> {
        if self.unapplied().first().is_some_and(|entry| entry.at.index < self.committed_next) {
            return Some(undecided_reason(self.tree.applied().map(|at| at.index)));
        }
        self.lost_entries()
    }

    /// Returns the keys of the writes that are left out because only the cluster knows whether they are committed. They may have
    /// been acknowledged. A checkpoint has none: it records all writes before it as committed.
    #[doc(hidden)]
    #[must_use]
    pub fn uncommitted_keys(&self) -> BTreeSet<Bytes> {
        if Fork::marked_entry(&*self.tree.vfs, &self.tree.dir).is_some() {
            return BTreeSet::new();
        }
        let entries = self.unapplied().into_iter().filter(|entry| entry.at.index >= self.committed_next);
        let changes = entries.flat_map(|entry| entry.payload.ops()).filter(|op| op.is_change());
        changes.map(|op| op.key().clone()).collect()
    }

    /// Returns the bytes that a flush would now store in the edit `Sessions`.
    #[must_use]
    pub fn sessions(&self) -> Vec<u8> {
        self.tree.encode_sessions(self.tree.progress().time)
    }

    /// Looks for a key in the entries that are not in tables.
    ///
    /// # Errors
    /// Damage keeps a committed change of the key from being applied.
    pub fn unflushed(&self, key: &[u8]) -> Result<UnflushedKey, StoreError> {
        let view = self.tree.view();
        let applied = self.tree.progress().applied.map(|at| at.index);
        let version = if view.is_in_memtable(key, Seq::MAX) { view.find(key, Seq::MAX)? } else { None };
        let (version, VersionExtras { parts, metadata }) =
            version.map(|found| (Some((found.seq, found.value)), found.extras)).unwrap_or_default();
        let changes_key =
            |entry: &&Entry| entry.payload.ops().iter().any(|op| op.is_change() && op.key() == key);
        let first_change =
            self.pending.iter().filter(|entry| Some(entry.at.index) > applied).find(changes_key);
        if let Some(change) = first_change.filter(|change| change.at.index < self.committed_next) {
            return Err(StoreError::Damaged(format!(
                "the committed entry {} writes this key, but {}",
                change.at.index,
                undecided_reason(applied)
            )));
        }
        let has_uncommitted_change = first_change.is_some();
        Ok(UnflushedKey { version, parts, metadata, time: self.tree.progress().time, has_uncommitted_change })
    }

    /// Returns the newest version of a key and the id of its table, if a table has that version.
    ///
    /// # Errors
    /// Damage in a table that may have the version; a failed read.
    #[doc(hidden)]
    pub fn flushed(
        &self,
        key: &[u8],
    ) -> Result<Option<(u64, Seq, InternalValue, VersionExtras)>, StoreError> {
        let view = self.tree.view();
        let Some(found) = view.find(key, Seq::MAX)? else { return Ok(None) };
        let has_it = |table: &&Arc<Table>| {
            (&table.meta.smallest[..]..=&table.meta.largest[..]).contains(&key)
                && table
                    .reader
                    .get(key, found.seq)
                    .is_ok_and(|version| version.is_some_and(|(seq, _)| seq == found.seq))
        };
        let table = view.tables.iter().find(has_it).map(|table| table.meta.id);
        Ok(table.map(|id| (id, found.seq, found.value, found.extras)))
    }

    /// Calls `each` with all stored versions of these keys, the newest one of a key first.
    ///
    /// # Errors
    /// A table is damaged, or cannot be read.
    pub fn visit(&self, range: &ScanRange, mut each: impl FnMut(&KeptVersion<'_>)) -> Result<(), StoreError> {
        let (view, newest) = self.tree.current_read();
        PassState { view, newest, oldest: None }.visit(range, u64::MAX, &mut |version| {
            each(version);
            true
        })?;
        Ok(())
    }

    /// Returns the value of the newest version of a key, also if it has expired. Of a joined value, returns one part at a
    /// time. Returns no piece if the key is missing.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn pieces(&self, key: &[u8]) -> Result<OfflinePieces<'_>, StoreError> {
        let Some(version) = self.tree.view().find(key, Seq::MAX)? else {
            return Ok(Box::new(std::iter::empty()));
        };
        let value = match (version.extras.parts, version.value) {
            (Some(parts), _) => return self.parts(&parts),
            (None, InternalValue::Pointer(at, _)) => {
                let (key, seq) = record_name(key, version.seq, &version.extras.metadata);
                Some(self.read(&key, seq, &at))
            }
            (None, InternalValue::Inline(value, _)) => Some(Ok(value)),
            (None, InternalValue::Tombstone) => None,
        };
        Ok(Box::new(value.into_iter()))
    }

    /// Returns the contents of these parts.
    ///
    /// # Errors
    /// None: each piece has its own.
    pub fn parts(&self, parts: &PartPointers) -> Result<OfflinePieces<'_>, StoreError> {
        let parts = Vec::from_iter(parts.iter()).into_iter();
        Ok(Box::new(parts.map(move |part| self.read(&part.key, part.seq, &part.pointer))))
    }

    fn read(&self, key: &[u8], seq: Seq, at: &ValuePointer) -> Result<Bytes, StoreError> {
        read_record(self.state, &self.files, key, seq, at).map_err(|error| {
            if is_missing_file(&error) {
                StoreError::Damaged(format!("a segment is missing: {error}"))
            } else {
                error
            }
        })
    }
}

fn is_missing_file(error: &StoreError) -> bool {
    matches!(
        error,
        StoreError::Io(error) | StoreError::Table(TableError::Io(error)) | StoreError::Vlog(VlogError::Io(error))
            if error.kind() == ErrorKind::NotFound
    )
}

/// Returns true if stored data is damaged, missing, or in a bad sector.
pub(super) fn is_loss(error: &StoreError) -> bool {
    error.is_damage() || is_missing_file(error) || matches!(error, StoreError::Vlog(error) if error.is_lost())
}

fn open_table_or_lost(tree: &LsmTree, meta: TableMeta) -> Result<Arc<Table>, StoreError> {
    let why = match tree.open_table(meta.clone()) {
        Err(error) if is_missing_file(&error) => "the file is missing".to_owned(),
        Err(StoreError::Table(TableError::Corruption { why, .. })) => why,
        Err(StoreError::Table(TableError::Foreign { .. })) => "the file holds another table".to_owned(),
        opened => return opened,
    };
    let reader = TableReader::lost(&tree.vfs, &tree.dir, &tree.table_identity(meta.id), &meta, why)?;
    Ok(Arc::new(Table::new(meta, reader, TableAge::default())))
}

/// Verified and decompressed pieces of a value, in order. Each is read when it is requested.
pub type OfflinePieces<'a> = Box<dyn Iterator<Item = Result<Bytes, StoreError>> + 'a>;
