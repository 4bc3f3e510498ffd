//! Merges the versions that a repair has found, and returns the newest one of each key.

use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::cursor::{Cursor, MergeCursor};
use kv_lsm::keeping::{VersionStamp, object_of};
use kv_lsm::key::InternalValue;
use kv_lsm::table::TableReader;
use kv_lsm::{PartPointers, ScanRange, Seq, StoreError, VersionMetadata};
use kv_vlog::{LogTime, UploadId};

use super::lost::{Lost, Scratch};

/// Newest version of a key.
#[derive(Default)]
pub(super) struct NewestVersion {
    pub key: Bytes,
    pub seq: Seq,
    /// The version from each source that has it: a value, a pointer, or a tombstone.
    pub copies: Vec<InternalValue>,
    /// Metadata from any source that has it. A value record has none.
    pub metadata: VersionMetadata,
    /// Locations of the parts of a joined value, if a table has them.
    pub parts: Option<PartPointers>,
    /// Newest version of the key that a table of the old directory has.
    pub in_tables: Option<Seq>,
}

impl NewestVersion {
    pub(super) fn stamp(&self) -> VersionStamp {
        VersionStamp::of_row(self.seq, &self.metadata)
    }

    /// Returns the key of the object, also for a hidden key.
    pub(super) fn object(&self) -> Bytes {
        object_of(&self.key).unwrap_or_else(|| self.key.clone())
    }
}

/// All versions that were found, as of one entry.
#[derive(Clone, Copy)]
pub(super) struct FoundState<'a> {
    /// Intact tables of the old directory.
    pub tables: &'a [Arc<TableReader>],
    pub scratch: &'a Scratch,
    /// Number of the tables in `scratch` that come from damaged tables.
    pub salvaged: usize,
    pub lost: &'a Lost,
    /// Highest sequence number that the entry can contain.
    pub seq_max: Seq,
    /// Log time of the entry.
    pub time: LogTime,
}

/// Cursor over the keys that exist in a [`FoundState`].
pub(super) struct ExistingKeys<'a> {
    state: FoundState<'a>,
    merge: MergeCursor,
    /// The merge has passed no key after this one; `None` before it has a position.
    passed: Option<Bytes>,
}

impl<'a> ExistingKeys<'a> {
    pub(super) fn new(state: FoundState<'a>) -> Self {
        Self { state, merge: MergeCursor::new(state.scratch.cursors_after(state.tables)), passed: None }
    }

    /// Returns the next key before `end`. Without a [`skip_to`](Self::skip_to), the cursor begins at the first key.
    pub(super) fn next_before(&mut self, end: Option<&Bytes>) -> Result<Option<NewestVersion>, StoreError> {
        if self.passed.is_none() {
            self.merge.seek_first()?;
            self.passed = Some(Bytes::new());
        }
        while self.merge.valid() && end.is_none_or(|end| self.merge.key() < &**end) {
            if let Some(found) = self.take_key()?.filter(|found| self.exists(found)) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Moves to the first key that is not before `key`. Forwards it steps, because a seek reads a block of each table. So
    /// all calls with ascending keys together read the tables once.
    pub(super) fn skip_to(&mut self, key: &Bytes) -> Result<(), StoreError> {
        if self.passed.replace(key.clone()).is_none_or(|passed| *key <= passed) {
            self.merge.seek(key, Seq::MAX)?;
        }
        while self.merge.valid() && self.merge.key() < &**key {
            self.merge.next()?;
        }
        Ok(())
    }

    /// Returns this key if it exists.
    pub(super) fn find(&mut self, key: &Bytes) -> Result<Option<NewestVersion>, StoreError> {
        self.skip_to(key)?;
        self.next_before(ScanRange::between(&key[..]..=&key[..]).to.as_ref())
    }

    /// Passes all versions of the next key, and returns the newest one that the state includes.
    fn take_key(&mut self) -> Result<Option<NewestVersion>, StoreError> {
        let Self { state, merge, passed } = self;
        let key = Bytes::copy_from_slice(merge.key());
        let old_tables = state.tables.len() + state.salvaged;
        let mut found: Option<NewestVersion> = None;
        while merge.valid() && merge.key() == key {
            let seq = merge.seq();
            if seq <= state.seq_max {
                let newest = found.get_or_insert_with(|| NewestVersion {
                    key: key.clone(),
                    seq,
                    ..NewestVersion::default()
                });
                if newest.seq == seq {
                    newest.copies.push(merge.slot());
                    newest.parts = newest.parts.take().or_else(|| merge.parts().cloned());
                    if newest.metadata.is_empty() {
                        newest.metadata = merge.extras().metadata.clone();
                    }
                }
                if merge.source_rank() < old_tables {
                    newest.in_tables.get_or_insert(seq);
                }
            }
            merge.next()?;
        }
        *passed = Some(key);
        Ok(found)
    }

    fn exists(&self, found: &NewestVersion) -> bool {
        !found.copies.iter().any(|copy| copy.is_deleted_or_expired(self.state.time))
            && !self.is_garbage(found)
    }

    /// Returns true for a version from a segment whose key was probably deleted. Segments keep values after compactions
    /// have dropped them and their tombstones.
    fn is_garbage(&self, NewestVersion { key, seq, in_tables, .. }: &NewestVersion) -> bool {
        let FoundState { tables, lost, .. } = self.state;
        if in_tables.is_some() || !lost.may_be_garbage(key, *seq) {
            return false;
        }
        // If the key still existed, a table with these ranges would most likely have the version.
        let is_covered = tables.iter().map(|table| table.properties()).any(|table| {
            (table.seq_min..=table.seq_max).contains(seq)
                && *table.smallest <= **key
                && **key <= *table.largest
        });
        // A joined value finds its parts without their keys.
        UploadId::of_key(key).is_some() || lost.is_unbounded() && is_covered
    }
}
