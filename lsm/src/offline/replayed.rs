//! Contents of a directory that is not open: its tables, and the committed log after them.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_manifest::ManifestState;
use kv_vfs::Vfs;
use kv_vlog::{Entry, Recovered, SegmentFiles};

use super::contents::{OPEN_SEGMENTS_MAX, UnflushedKey, read_record, undecided_reason};
use crate::error::StoreError;
use crate::extras::VersionExtras;
use crate::keeping::{KeepRules, record_name};
use crate::key::{InternalValue, Seq};
use crate::options::Options;
use crate::parts::PartPointers;
use crate::read::values::ScanRange;
use crate::read::versions::{KeptVersion, PassState};
use crate::store::{LsmTree, Ownership, recover};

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

/// A directory whose committed entries are applied in memory, as in a starting node.
pub struct ReplayedDirectory<'a> {
    state: &'a ManifestState,
    tree: LsmTree,
    recovered: Recovered,
    pending: Vec<Entry>,
}

impl<'a> ReplayedDirectory<'a> {
    /// Opens the tables, and reads the log after them.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn open(vfs: &Arc<dyn Vfs>, dir: &Path, state: &'a ManifestState) -> Result<Self, StoreError> {
        let (tree, mut applier) = LsmTree::open(vfs.clone(), dir, Options::default(), state)?;
        let manifest_to_change = None;
        let (recovered, pending) = recover(&tree, &mut applier, manifest_to_change, dir, state)?;
        Ok(Self { state, tree, recovered, pending })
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
        if let Some(change) =
            first_change.filter(|change| change.at.index < self.recovered.end.committed_next)
        {
            return Err(StoreError::Damaged(format!(
                "the committed entry {} writes this key, but {}",
                change.at.index,
                undecided_reason(applied)
            )));
        }
        let has_uncommitted_change = first_change.is_some();
        Ok(UnflushedKey { version, parts, metadata, time: self.tree.progress().time, has_uncommitted_change })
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
                Some(read_record(self.state, &self.files()?, &key, seq, &at))
            }
            (None, InternalValue::Inline(value, _)) => Some(Ok(value)),
            (None, InternalValue::Tombstone) => None,
        };
        Ok(Box::new(value.into_iter()))
    }

    /// Returns the contents of these parts.
    ///
    /// # Errors
    /// A segment cannot be opened.
    pub fn parts(&self, parts: &PartPointers) -> Result<OfflinePieces<'_>, StoreError> {
        let files = self.files()?;
        let parts = Vec::from_iter(parts.iter()).into_iter();
        Ok(Box::new(
            parts.map(move |part| read_record(self.state, &files, &part.key, part.seq, &part.pointer)),
        ))
    }

    fn files(&self) -> Result<SegmentFiles, StoreError> {
        Ok(SegmentFiles::open(&self.tree.vfs, &self.recovered, OPEN_SEGMENTS_MAX)?)
    }
}

/// Verified and decompressed pieces of a value, in order. Each is read when it is requested.
pub type OfflinePieces<'a> = Box<dyn Iterator<Item = Result<Bytes, StoreError>> + 'a>;
