//! Scans: existing keys (neither deleted nor expired) in order, as of one read point.

use bytes::{Bytes, BytesMut};

use super::item::{ScanItem, ScanStep};
use super::scope::ReadScope;
use crate::cursor::{BidirectionalCursor, BidirectionalMergeCursor};
use crate::error::StoreError;
use crate::extras::StoredVersion;
use crate::key::{ReadPoint, Seq};
use crate::key_space::{HEAD_BYTES, KeyScope};
use crate::memtable::MemtableCursor;
use crate::range::ScanRange;
use crate::store::pins::{Pin, PinOwner};
use crate::store::view::TreeView;
use crate::table::{CacheUse, LevelCursor};

/// Order of the keys of a scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ScanOrder {
    /// From the first key to the last.
    #[default]
    Ascending,
    /// From the last key to the first.
    Descending,
}

/// Iterates over the existing keys of a range, in order. Pins the tables that it reads and the segments that
/// they point to, but keeps no long values in memory.
pub struct Scan {
    cursor: UserKeyCursor,
    order: ScanOrder,
}

#[doc(hidden)]
pub fn scan(
    view: &TreeView,
    range: ScanRange,
    order: ScanOrder,
    read_point: ReadPoint,
    cache: CacheUse,
) -> Result<Scan, StoreError> {
    Scan::new(UserKeyCursor::new(view, ReadScope::default(), range, read_point, cache), order)
}

impl Scan {
    #[doc(hidden)]
    pub fn new(mut cursor: UserKeyCursor, order: ScanOrder) -> Result<Self, StoreError> {
        match order {
            ScanOrder::Ascending => cursor.seek_first()?,
            ScanOrder::Descending => cursor.seek_last()?,
        }
        Ok(Self { cursor, order })
    }

    /// Returns the next key, or pauses after `versions` versions, so that the call ends in bounded time.
    /// Versions of deleted keys count, too. Reduces `versions` by the number of versions that it has read.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn next_within(&mut self, versions: &mut u64) -> Result<ScanStep, StoreError> {
        match self.order {
            ScanOrder::Ascending => self.cursor.forward_within(versions),
            ScanOrder::Descending => self.cursor.backward_within(versions),
        }
    }

    /// Makes an ascending scan continue at the first key that is not before `key`. Never moves backwards, and does not
    /// read the keys in between.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] for a descending scan. Damage or a failed read.
    #[doc(hidden)]
    pub fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        let UserKeyCursor { merge, scope, range, .. } = &mut self.cursor;
        if self.order == ScanOrder::Descending {
            return Err(StoreError::Invalid("only an ascending scan can seek".into()));
        }
        let key = &*scope.keys.bound(key);
        // No further than the end, so that damage outside the range does not matter.
        Ok(merge.skip_to(range.to.as_deref().map_or(key, |to| key.min(to)))?)
    }
}

impl Iterator for Scan {
    type Item = Result<ScanItem, StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let found = match self.order {
            ScanOrder::Ascending => self.cursor.forward(),
            ScanOrder::Descending => self.cursor.backward(),
        };
        found.transpose()
    }
}

impl std::fmt::Debug for Scan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scan").finish_non_exhaustive()
    }
}

/// Number of overwritten versions of a key after which a forward scan seeks the next key. With past revisions, a table may
/// have thousands.
const STEPPED_VERSIONS_MAX: u32 = 4;
/// Length in bytes of a chunk of memory for copies of keys. Short, because a reference to one key keeps the
/// whole chunk in memory.
const CHUNK_BYTES: usize = 2 << 10;
/// Longest key that is copied into a chunk, in bytes. Longer ones are allocated separately.
const SHARED_BYTES_MAX: usize = 128;

/// Copies keys into shared chunks of memory, so that most keys need no allocation of their own. Holds the
/// unused rest of the current chunk.
#[derive(Default)]
struct KeyCopies(BytesMut);

impl KeyCopies {
    fn copy(&mut self, key: &[u8]) -> Bytes {
        if key.len() > SHARED_BYTES_MAX {
            return Bytes::copy_from_slice(key);
        }
        if self.0.capacity() < key.len() {
            self.0 = BytesMut::with_capacity(CHUNK_BYTES);
        }
        self.0.extend_from_slice(key);
        self.0.split().freeze()
    }
}

/// Returns cursors over all memtables and tables. They may leave out versions that were overwritten by `as_of`.
pub(super) fn cursors(
    view: &TreeView,
    cache: CacheUse,
    as_of: Option<Seq>,
) -> Vec<Box<dyn BidirectionalCursor + Send>> {
    let mut cursors: Vec<Box<dyn BidirectionalCursor + Send>> =
        vec![Box::new(MemtableCursor::new(view.active.clone(), as_of))];
    for frozen in view.frozen.iter().rev() {
        cursors.push(Box::new(MemtableCursor::new(frozen.memtable.clone(), as_of)));
    }
    let [level0, deeper @ ..] = &view.tables.levels;
    for table in level0 {
        cursors.push(Box::new(table.reader.cursor_with(cache)));
    }
    for level in deeper.iter().filter(|level| !level.is_empty()) {
        let tables = level.iter().map(|table| table.reader.clone()).collect();
        cursors.push(Box::new(LevelCursor::with(tables, cache)));
    }
    cursors
}

/// Cursor over the existing keys of a range. Pins the tables that it reads and the segments that they point
/// to, but keeps no long values in memory.
///
/// Each seek sets a direction. Until the next seek, only [`UserKeyCursor::forward`] or only
/// [`UserKeyCursor::backward`] may be called.
#[doc(hidden)]
pub struct UserKeyCursor {
    pin: Pin,
    merge: BidirectionalMergeCursor,
    read_point: ReadPoint,
    /// Stored keys. Arguments and results have the keys of `scope`.
    range: ScanRange,
    /// Key whose remaining versions the forward steps skip: that of the last visible version, or that of
    /// [`UserKeyCursor::seek_after`]. Valid if `has_last_key` is true.
    last_key: Vec<u8>,
    has_last_key: bool,
    keys: KeyCopies,
    /// The last field: dropping the others may delete files, for which the directory must be locked.
    scope: ReadScope,
}

impl UserKeyCursor {
    pub fn new(
        view: &TreeView,
        scope: ReadScope,
        range: ScanRange,
        read_point: ReadPoint,
        cache: CacheUse,
    ) -> Self {
        Self {
            pin: view.pin.registered_for(PinOwner::Iterator),
            merge: BidirectionalMergeCursor::new(cursors(view, cache, Some(read_point.seq))),
            read_point,
            range: scope.keys.stored_range(range),
            last_key: Vec::new(),
            has_last_key: false,
            keys: KeyCopies::default(),
            scope,
        }
    }

    /// Begins another scan of the same state, which `view` has. This cursor does not move.
    pub(crate) fn scan_again(
        &self,
        view: &TreeView,
        range: ScanRange,
        order: ScanOrder,
    ) -> Result<Scan, StoreError> {
        Scan::new(Self::new(view, self.scope.clone(), range, self.read_point, CacheUse::Peek), order)
    }

    /// Moves before the first key of the range: [`UserKeyCursor::forward`] returns it next.
    pub(crate) fn seek_first(&mut self) -> Result<(), StoreError> {
        self.has_last_key = false;
        Ok(self.merge.seek(&self.range.from, Seq::MAX)?)
    }

    /// Moves before the first key of the range that is not less than `key`.
    pub(crate) fn seek(&mut self, key: &[u8]) -> Result<(), StoreError> {
        self.has_last_key = false;
        let key = &*self.scope.keys.bound(key);
        Ok(self.merge.seek(key.max(&self.range.from), Seq::MAX)?)
    }

    /// Moves before the first key of the range that is greater than `key`.
    pub(crate) fn seek_after(&mut self, key: &Bytes) -> Result<(), StoreError> {
        let key = &*self.scope.keys.bound(key);
        if *key < *self.range.from {
            return self.seek_first();
        }
        self.skip_remaining_versions(key);
        // Goes past all versions of the key, except one with the sequence number 0: the next step skips it.
        Ok(self.merge.seek(key, 0)?)
    }

    /// Moves after the last key of the range: [`UserKeyCursor::backward`] returns it next.
    pub(crate) fn seek_last(&mut self) -> Result<(), StoreError> {
        match &self.range.to {
            Some(to) => Ok(self.merge.seek_before(to, Seq::MAX)?),
            None => Ok(self.merge.seek_last()?),
        }
    }

    /// Moves after the last key of the range that is less than `key`.
    pub(crate) fn seek_before(&mut self, key: &[u8]) -> Result<(), StoreError> {
        let key = &*self.scope.keys.bound(key);
        if self.range.to.as_ref().is_some_and(|to| **to < *key) {
            return self.seek_last();
        }
        Ok(self.merge.seek_before(key, Seq::MAX)?)
    }

    /// Makes forward steps skip the remaining versions of this key.
    fn skip_remaining_versions(&mut self, key: &[u8]) {
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        self.has_last_key = true;
    }

    /// Returns the next existing key.
    pub(crate) fn forward(&mut self) -> Result<Option<ScanItem>, StoreError> {
        let mut unlimited = u64::MAX;
        match self.forward_within(&mut unlimited)? {
            ScanStep::Item(item) => Ok(Some(item)),
            ScanStep::End | ScanStep::Paused(_) => Ok(None),
        }
    }

    /// Returns the next existing key, or pauses after `versions` versions. Reduces `versions` by the number
    /// of versions that it has read. Versions of deleted keys count, because skipping them takes as long.
    fn forward_within(&mut self, versions: &mut u64) -> Result<ScanStep, StoreError> {
        // Key that is read although `versions` is used up. This happens if no earlier key had a visible
        // version.
        let mut key_at_limit: Option<Bytes> = None;
        let mut older_versions = 0;
        while self.merge.valid() {
            let key = self.merge.key();
            if self.range.to.as_ref().is_some_and(|to| key >= &**to) {
                return Ok(ScanStep::End);
            }
            if let Some((_, end)) = self.scope.keys.hidden_range(key) {
                self.merge.seek(end, Seq::MAX)?;
                continue;
            }
            let revision = self.merge.seq();
            let is_older_version = self.has_last_key && *self.last_key == *key;
            // No further key fits into the range. A busy counter has many older versions.
            if is_older_version
                && self.range.to.as_ref().is_some_and(|to| to.strip_suffix(b"\0") == Some(key))
            {
                return Ok(ScanStep::End);
            }
            // Pause only between keys, and only after at least one key. Otherwise a scan that continues at
            // the returned key could pause there again, and never make progress.
            if *versions == 0 && !is_older_version {
                if self.has_last_key || key_at_limit.as_ref().is_some_and(|at_limit| *at_limit != *key) {
                    return Ok(self.paused_at(key));
                }
                key_at_limit.get_or_insert_with(|| Bytes::copy_from_slice(key));
            }
            *versions = versions.saturating_sub(1);
            if is_older_version || revision > self.read_point.seq {
                older_versions = if is_older_version { older_versions + 1 } else { 0 };
                if older_versions == STEPPED_VERSIONS_MAX {
                    older_versions = 0;
                    self.merge.skip_to(&[key, b"\0"].concat())?;
                    continue;
                }
                self.merge.step()?;
                continue;
            }
            let key = self.keys.copy(key);
            let version = self.version(revision);
            self.skip_remaining_versions(&key);
            self.merge.step()?;
            if self.read_point.is_live(&version.value) {
                return Ok(ScanStep::Item(ScanItem::new(key, version, &self.pin).in_scope(self.scope.keys)));
            }
            older_versions = 0;
        }
        Ok(ScanStep::End)
    }

    /// Returns the current version, which has this sequence number.
    #[inline]
    fn version(&self, seq: Seq) -> StoredVersion {
        StoredVersion { seq, value: self.merge.slot(), extras: self.merge.extras().clone() }
    }

    fn paused_at(&self, stored: &[u8]) -> ScanStep {
        let head_bytes = if matches!(self.scope.keys, KeyScope::Named(_)) { HEAD_BYTES } else { 0 };
        ScanStep::Paused(Bytes::copy_from_slice(stored.get(head_bytes..).unwrap_or_default()))
    }

    /// Returns the previous existing key.
    pub(crate) fn backward(&mut self) -> Result<Option<ScanItem>, StoreError> {
        let mut unlimited = u64::MAX;
        match self.backward_within(&mut unlimited)? {
            ScanStep::Item(item) => Ok(Some(item)),
            ScanStep::End | ScanStep::Paused(_) => Ok(None),
        }
    }

    /// Returns the previous existing key, or pauses after `versions` versions, as
    /// [`UserKeyCursor::forward_within`] does.
    fn backward_within(&mut self, versions: &mut u64) -> Result<ScanStep, StoreError> {
        let mut has_moved = false;
        while self.merge.valid() {
            let key = self.keys.copy(self.merge.key());
            if key < self.range.from {
                return Ok(ScanStep::End);
            }
            if let Some((start, _)) = self.scope.keys.hidden_range(&key) {
                self.merge.seek_before(start, Seq::MAX)?;
                continue;
            }
            // Pause only between keys, and only after at least one key, as in the other direction.
            if *versions == 0 && has_moved {
                return Ok(self.paused_at(&key));
            }
            has_moved = true;
            // Backward, the versions of a key come oldest first, so the last visible one is the newest.
            let mut newest = None;
            while self.merge.valid() && self.merge.key() == key {
                *versions = versions.saturating_sub(1);
                if self.merge.seq() <= self.read_point.seq {
                    newest = Some(self.version(self.merge.seq()));
                }
                self.merge.step()?;
            }
            if let Some(version) = newest.filter(|version| self.read_point.is_live(&version.value)) {
                return Ok(ScanStep::Item(ScanItem::new(key, version, &self.pin).in_scope(self.scope.keys)));
            }
        }
        Ok(ScanStep::End)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_range_ends_before_the_next_prefix() {
        assert_eq!(ScanRange::prefix(b"ab").to.as_deref(), Some(&b"ac"[..]));
        assert_eq!(ScanRange::prefix(b"a\xff\xff").to.as_deref(), Some(&b"b"[..]));
        assert_eq!(ScanRange::prefix(b"\xff").to, None);
        assert_eq!(ScanRange::prefix(b"").to, None);
    }
}
