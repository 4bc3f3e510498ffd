//! Pass over all stored versions of a range of keys, with the reason why each is kept. It reads no values.

use std::sync::Arc;

use bytes::Bytes;
use kv_vlog::{LogTime, index_of};

use super::scan::cursors;
use crate::cursor::BidirectionalMergeCursor;
use crate::error::StoreError;
use crate::extras::{VersionExtras, VersionMetadata};
use crate::keeping::KeepRules;
use crate::key::{InternalValue, ReadPoint, Seq};
use crate::key_space;
use crate::parts::PartPointers;
use crate::range::ScanRange;
use crate::store::view::TreeView;
use crate::store::{Store, visible_after};
use crate::table::CacheUse;

/// Number of versions after which a pass takes the newest tables, so that it does not keep obsolete files.
const STEP_VERSIONS: u64 = 50_000;

/// Reason why a version is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionUse {
    /// The newest version of an existing key.
    Live,
    /// A read of a past revision can see it.
    Past,
    /// Only open snapshots may still see it.
    Dead,
}

/// A version in a memtable or a table.
#[derive(Clone, Debug)]
pub struct KeptVersion<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Revision of the write.
    pub revision: Seq,
    /// The value, or its location.
    pub value: InternalValue,
    /// Locations of the parts of a joined value.
    pub parts: Option<&'a PartPointers>,
    /// Write time and attributes.
    pub metadata: &'a VersionMetadata,
    /// Reason why the version is stored.
    pub usage: VersionUse,
    /// Highest revision in the tables. Newer versions are in memtables.
    pub flushed: Seq,
}

impl KeptVersion<'_> {
    /// Returns true if the version has a value that counts for the size of its key. Under a keep rule, a past one counts
    /// among the old versions instead.
    #[must_use]
    pub fn counts_for_key(&self, rules: &KeepRules) -> bool {
        self.value != InternalValue::Tombstone
            && match self.usage {
                VersionUse::Live => true,
                VersionUse::Past => rules.rule_of(self.key).is_none(),
                VersionUse::Dead => false,
            }
    }

    /// Returns the revision of the first part of a joined value.
    #[must_use]
    pub fn first_part(&self) -> Option<Seq> {
        Some(self.parts?.iter().next()?.seq)
    }
}

/// State for one step of a pass.
#[doc(hidden)]
pub struct PassState {
    pub view: Arc<TreeView>,
    pub newest: ReadPoint,
    /// Oldest state that can be read; `None`: only the newest one.
    pub oldest: Option<ReadPoint>,
}

impl PassState {
    /// `replaced_by`: the next newer version of the key.
    fn usage(&self, revision: Seq, value: &InternalValue, replaced_by: Option<Seq>) -> VersionUse {
        if replaced_by.is_none() && self.newest.is_live(value) {
            return VersionUse::Live;
        }
        // Reads see whole log entries.
        let is_seen = |oldest: ReadPoint| {
            replaced_by.is_none_or(|newer| newer > oldest.seq.max(visible_after(index_of(revision))))
                && (oldest.is_live(value) || *value == InternalValue::Tombstone && revision > oldest.seq)
        };
        if self.oldest.is_some_and(is_seen) { VersionUse::Past } else { VersionUse::Dead }
    }

    /// Calls `each` for whole keys, until about `versions_max` versions. Returns the key with which to continue.
    pub fn visit(
        &self,
        range: &ScanRange,
        versions_max: u64,
        each: &mut impl FnMut(&KeptVersion<'_>) -> bool,
    ) -> Result<Option<Bytes>, StoreError> {
        let flushed = self.view.tables.iter().map(|table| table.meta.seq_max).max().unwrap_or_default();
        let mut merge = BidirectionalMergeCursor::new(cursors(&self.view, CacheUse::Peek, None));
        merge.seek(&range.from, Seq::MAX)?;
        let (mut last_key, mut replaced_by, mut versions) = (Vec::new(), None, 0);
        while merge.valid() && range.to.as_ref().is_none_or(|to| merge.key() < &**to) {
            let (key, revision) = (merge.key(), merge.seq());
            if key != last_key {
                if versions >= versions_max {
                    return Ok(Some(Bytes::copy_from_slice(key)));
                }
                key.clone_into(&mut last_key);
                replaced_by = None;
            }
            versions += 1;
            if revision <= self.newest.seq {
                let value = merge.slot();
                let usage = match key_space::is_dropped(&self.view.key_spaces, key) {
                    true => VersionUse::Dead,
                    false => self.usage(revision, &value, replaced_by),
                };
                let VersionExtras { parts, metadata } = merge.extras();
                if !each(&KeptVersion {
                    key,
                    revision,
                    value,
                    parts: parts.as_ref(),
                    metadata,
                    usage,
                    flushed,
                }) {
                    break;
                }
                replaced_by = Some(revision);
            }
            merge.step()?;
        }
        Ok(None)
    }
}

impl Store {
    /// Calls `each` for all stored versions in a range, by key and then newest first, until it returns false. The versions
    /// of one key are those of one moment; later keys may be seen at a later one.
    ///
    /// # Errors
    /// Damage; a failed read; the store stops.
    pub fn visit_versions(
        &self,
        mut range: ScanRange,
        mut each: impl FnMut(&KeptVersion<'_>) -> bool,
    ) -> Result<(), StoreError> {
        let tree = &self.shared.tree;
        while !self.shared.is_stopping() {
            let (view, newest) = tree.current_read();
            // After the view: it has all versions that this state needs.
            let oldest =
                tree.oldest_revision().map(|seq| ReadPoint { seq, time: tree.time_at(index_of(seq)) });
            match (PassState { view, newest, oldest }).visit(&range, STEP_VERSIONS, &mut each)? {
                Some(next) => range.from = next,
                None => return Ok(()),
            }
        }
        Err(StoreError::Cancelled("the store is stopping".into()))
    }

    /// Returns the log time of a write, if it is still known: it is for all revisions that can be read.
    #[must_use]
    pub fn time_of(&self, revision: Seq) -> Option<LogTime> {
        Some(self.shared.tree.time_at(index_of(revision))).filter(|time| *time > 0)
    }
}
