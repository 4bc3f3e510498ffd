//! Iterators over keys and values, in both directions.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::cold_ahead::{ColdReadAhead, ColdReader};
use super::item::{Found, ScanItem};
use super::prefetch::{PrefetchedValue, ValuePrefetcher};
use super::scan::{ScanOrder, UserKeyCursor};
use super::scope::ReadScope;
use super::values::ReadFor;
use crate::cold::access::may_wait;
use crate::error::StoreError;
use crate::input::AsKey;
use crate::key::{InternalValue, ReadPoint, Seq};
use crate::range::ScanRange;
use crate::store::Store;
use crate::store::view::TreeView;
use crate::table::CacheUse;

/// Maximum average length of values whose keys are taken in batches.
const BATCHED_BYTES_MAX: u64 = 16 << 10;

/// Settings of an [`Iter`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IterOptions {
    /// Keys that the iterator returns. Default: all.
    pub range: ScanRange,
    /// Maximum number of values that are read ahead, in the direction of the iterator. Values that lie side by
    /// side in a file are read with one read. Default 0: a value is read only when it is requested, so iterating
    /// over keys alone reads no value.
    pub read_ahead: usize,
    /// No further value is read ahead while this many bytes of values are queued. Default 4 MiB.
    ///
    /// Inside [`waiting`](crate::cold::waiting), cold values are read ahead whatever `read_ahead` is: as many bytes as the
    /// caller has read since its last seek, up to this limit.
    pub read_ahead_bytes: u64,
    /// True to put blocks and values into the caches; false for bulk reads. Default true.
    pub fill_cache: bool,
}

impl Default for IterOptions {
    fn default() -> Self {
        Self { range: ScanRange::default(), read_ahead: 0, read_ahead_bytes: 4 << 20, fill_cache: true }
    }
}

/// Position of an [`Iter`], to continue later with another one. Its contents are opaque.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bookmark(Bytes);

impl Bookmark {
    /// Returns the bytes to store.
    #[must_use]
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }

    /// Restores a bookmark from the result of [`Bookmark::as_bytes`].
    ///
    /// # Errors
    /// The bytes are not a bookmark.
    pub fn from_bytes(bytes: Bytes) -> Result<Self, StoreError> {
        let bookmark = Self(bytes);
        bookmark.anchor().map(|_| bookmark)
    }

    fn new(anchor: &Anchor) -> Self {
        let (tag, key): (u8, &[u8]) = match anchor {
            Anchor::Before => (0, &[]),
            Anchor::Behind => (1, &[]),
            Anchor::At(key) => (2, key),
            Anchor::From(key) => (3, key),
            Anchor::UpTo(key) => (4, key),
        };
        Self([&[tag], key].concat().into())
    }

    fn anchor(&self) -> Result<Anchor, StoreError> {
        let key = || self.0.slice(1..);
        match self.0.first() {
            Some(0) if self.0.len() == 1 => Ok(Anchor::Before),
            Some(1) if self.0.len() == 1 => Ok(Anchor::Behind),
            Some(2) => Ok(Anchor::At(key())),
            Some(3) => Ok(Anchor::From(key())),
            Some(4) => Ok(Anchor::UpTo(key())),
            _ => Err(StoreError::Invalid("these bytes are no bookmark".into())),
        }
    }
}

/// Position from which the next step starts.
#[derive(Clone, Debug)]
enum Anchor {
    /// The start of the range.
    Before,
    /// The end of the range.
    Behind,
    /// At this key, which the iterator has returned.
    At(Bytes),
    /// Just before this key.
    From(Bytes),
    /// Just after this key.
    UpTo(Bytes),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Forward,
    Backward,
}

/// A key that was read ahead. If its value is being read, too, `read` is set.
struct Ahead {
    item: ScanItem,
    read: Option<Arc<PrefetchedValue>>,
}

/// Iterates over the keys as of one read point: later writes are not visible. A new iterator stands before
/// the first key.
///
/// An iterator keeps the tables and segments that it may read from being deleted, and the directory of its
/// [`Db`](crate::Db) locked. So drop it when it is no longer needed. After an error, its position is unchanged, and the step can be repeated.
///
/// ```
/// # let dir = tempfile::tempdir()?;
/// # let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default())?;
/// for name in ["ant", "bee", "cat"] {
///     db.put(name, name.to_uppercase())?;
/// }
/// let mut iter = db.iter(kv_lsm::IterOptions::default());
/// assert!(iter.seek("b")?);
/// assert_eq!(iter.key(), Some(&b"bee"[..]));
/// assert_eq!(iter.value()?.unwrap().value, "BEE");
/// assert!(iter.prev()?);
/// assert_eq!(iter.key(), Some(&b"ant"[..]));
/// assert!(!iter.prev()?);
/// # db.close()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Iter {
    read_for: ReadFor,
    prefetcher: Arc<ValuePrefetcher>,
    options: IterOptions,
    /// Position from which the next step starts while `current` is `None`.
    anchor: Anchor,
    /// Direction of the cursor; `None` if the next step must seek first.
    direction: Option<Direction>,
    /// True if the cursor has reached the end of the range in its direction.
    ended: bool,
    /// Keys after the current one, which were read ahead.
    queue: VecDeque<Ahead>,
    /// Total length of the values of these keys.
    queued_bytes: u64,
    /// The key at which the iterator stands.
    current: Option<Ahead>,
    /// `None` until a value is read that may be cold.
    cold: Option<Box<ColdReadAhead>>,
    view: Arc<TreeView>,
    /// The last field, because it keeps the directory locked.
    cursor: UserKeyCursor,
}

impl Store {
    /// Returns an iterator over the current keys.
    #[must_use]
    pub fn iter(&self, options: IterOptions) -> Iter {
        let (view, read_point) = self.shared.tree.current_read();
        Iter::new(&view, ReadScope::default(), read_point, self.prefetcher.clone(), options)
    }
}

impl Iter {
    pub(crate) fn new(
        view: &Arc<TreeView>,
        scope: ReadScope,
        read_point: ReadPoint,
        prefetcher: Arc<ValuePrefetcher>,
        options: IterOptions,
    ) -> Self {
        let cache = if options.fill_cache { CacheUse::Fill } else { CacheUse::Peek };
        Self {
            cursor: UserKeyCursor::new(view, scope, options.range.clone(), read_point, cache),
            read_for: ReadFor::Scan(cache),
            prefetcher,
            options,
            anchor: Anchor::Before,
            direction: None,
            ended: false,
            queue: VecDeque::new(),
            queued_bytes: 0,
            current: None,
            cold: None,
            view: view.clone(),
        }
    }

    /// Makes a new iterator stand after the last key.
    pub(crate) fn placed_at_end(self) -> Self {
        Self { anchor: Anchor::Behind, ..self }
    }

    /// Moves to the first key. Returns false if there is none.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn seek_first(&mut self) -> Result<bool, StoreError> {
        self.go_from(Anchor::Before, Direction::Forward)
    }

    /// Moves to the last key. Returns false if there is none.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn seek_last(&mut self) -> Result<bool, StoreError> {
        self.go_from(Anchor::Behind, Direction::Backward)
    }

    /// Moves to the first key that is not less than `key`. Returns false if there is none.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn seek<K>(&mut self, key: impl AsKey<K>) -> Result<bool, StoreError> {
        self.go_from(Anchor::From(Bytes::copy_from_slice(key.as_key())), Direction::Forward)
    }

    /// Moves to the last key that is not greater than `key`. Returns false if there is none.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn seek_for_prev<K>(&mut self, key: impl AsKey<K>) -> Result<bool, StoreError> {
        self.go_from(Anchor::UpTo(Bytes::copy_from_slice(key.as_key())), Direction::Backward)
    }

    /// Moves to the next key. Returns false if there is none; the iterator then stands after the last key.
    ///
    /// # Errors
    /// Damage or a failed read.
    #[expect(clippy::should_implement_trait, reason = "it goes both ways and may fail; see `Iter::entries`")]
    pub fn next(&mut self) -> Result<bool, StoreError> {
        self.go(Direction::Forward)
    }

    /// Moves to the previous key. Returns false if there is none; the iterator then stands before the first
    /// key.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn prev(&mut self) -> Result<bool, StoreError> {
        self.go(Direction::Backward)
    }

    /// Returns the current key.
    #[must_use]
    pub fn key(&self) -> Option<&[u8]> {
        self.current.as_ref().map(|current| &*current.item.key)
    }

    /// Returns the revision of the write that set the current key.
    #[must_use]
    pub fn revision(&self) -> Option<Seq> {
        self.current.as_ref().map(|current| current.item.revision)
    }

    /// Returns the length of the current value in bytes, without reading the value.
    #[must_use]
    pub fn value_bytes(&self) -> Option<u64> {
        self.current.as_ref().map(|current| current.item.slot.value_bytes())
    }

    /// Returns the current value.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn value(&mut self) -> Result<Option<Found>, StoreError> {
        let Some(current) = &mut self.current else { return Ok(None) };
        if matches!(current.item.slot, InternalValue::Pointer(..))
            && may_wait()
            && !self.prefetcher.downloads.files.is_empty()
        {
            return self.value_among_cold_ones();
        }
        // The value that was read ahead is returned once. Later calls read it again.
        match current.read.take() {
            Some(read) => self.prefetcher.take(&read).map(Some),
            None => self.prefetcher.values.read_item(&current.item, None, self.read_for).map(Some),
        }
    }

    fn value_among_cold_ones(&mut self) -> Result<Option<Found>, StoreError> {
        let Self { current: Some(Ahead { item, read }), prefetcher, options, cursor, view, .. } = self else {
            return Ok(None);
        };
        let cold = self.cold.get_or_insert_with(|| {
            let reader =
                ColdReader::Iterator { window_bytes: options.read_ahead_bytes, cache: self.read_for.cache() };
            Box::new(ColdReadAhead::new(reader, prefetcher.values.clone(), prefetcher.downloads.clone()))
        });
        let scan = || {
            let ScanRange { from, to } = options.range.clone();
            let (range, order) = match self.direction? {
                Direction::Forward => (ScanRange { from: item.key.clone(), to }, ScanOrder::Ascending),
                Direction::Backward => (ScanRange::through(&from, &item.key), ScanOrder::Descending),
            };
            cursor.scan_again(view, range, order).ok()
        };
        let as_usual = || match read.take() {
            Some(read) => prefetcher.take(&read),
            None => prefetcher.values.read_item(item, None, self.read_for),
        };
        cold.read_whole(item, scan, as_usual).map(Some)
    }

    /// Returns the bytes of the current value in `range`, cut at the end of the value. Reads only the needed
    /// part of a long value.
    ///
    /// # Errors
    /// Damage or a failed read.
    pub fn value_range(&self, range: Range<u64>) -> Result<Option<Found>, StoreError> {
        self.current
            .as_ref()
            .map(|current| self.prefetcher.values.read_item(&current.item, Some(range), self.read_for))
            .transpose()
    }

    /// Returns the current position.
    #[must_use]
    pub fn bookmark(&self) -> Bookmark {
        Bookmark::new(&self.position())
    }

    /// Moves to the position of a bookmark, which may come from another iterator. The next step goes to the
    /// key that follows there, within the range and the read point of this iterator.
    ///
    /// # Errors
    /// None for a bookmark that [`Iter::bookmark`] has returned.
    pub fn resume(&mut self, bookmark: &Bookmark) -> Result<(), StoreError> {
        self.anchor = bookmark.anchor()?;
        self.direction = None;
        self.current = None;
        Ok(())
    }

    /// Returns the remaining keys with their values, in ascending order.
    pub fn entries(mut self) -> impl Iterator<Item = Result<(Bytes, Found), StoreError>> {
        let mut failed = false;
        std::iter::from_fn(move || {
            let entry = if failed { Ok(None) } else { self.next_entry() };
            failed |= entry.is_err();
            entry.transpose()
        })
    }

    fn next_entry(&mut self) -> Result<Option<(Bytes, Found)>, StoreError> {
        if self.next()? { self.entry() } else { Ok(None) }
    }

    /// Returns the current key with its value.
    pub(crate) fn entry(&mut self) -> Result<Option<(Bytes, Found)>, StoreError> {
        let key = self.current.as_ref().map(|current| current.item.key.clone());
        Ok(key.zip(self.value()?))
    }

    fn go_from(&mut self, anchor: Anchor, direction: Direction) -> Result<bool, StoreError> {
        self.anchor = anchor;
        self.direction = None;
        self.current = None;
        self.go(direction)
    }

    fn go(&mut self, direction: Direction) -> Result<bool, StoreError> {
        match self.turn(direction).and_then(|()| self.take_next(direction)) {
            Ok(next) => self.current = next,
            Err(error) => {
                self.anchor = self.position();
                self.direction = None;
                self.current = None;
                return Err(error);
            }
        }
        if self.current.is_none() {
            self.anchor = if direction == Direction::Forward { Anchor::Behind } else { Anchor::Before };
        }
        Ok(self.current.is_some())
    }

    fn take_next(&mut self, direction: Direction) -> Result<Option<Ahead>, StoreError> {
        if self.options.read_ahead == 0 {
            return Ok(self.take_from_cursor(direction)?.map(|item| Ahead { item, read: None }));
        }
        self.fill(direction)?;
        Ok(self.queue.pop_front().inspect(|next| self.queued_bytes -= next.item.slot.value_bytes()))
    }

    #[inline(always)]
    fn take_from_cursor(&mut self, direction: Direction) -> Result<Option<ScanItem>, StoreError> {
        let found = match direction {
            _ if self.ended => None,
            Direction::Forward => self.cursor.forward()?,
            Direction::Backward => self.cursor.backward()?,
        };
        self.ended = found.is_none();
        Ok(found)
    }

    /// Returns the position from which the next step starts.
    fn position(&self) -> Anchor {
        match &self.current {
            Some(current) => Anchor::At(current.item.key.clone()),
            None => self.anchor.clone(),
        }
    }

    /// Moves the cursor to the current position, if it does not go in this direction already.
    fn turn(&mut self, direction: Direction) -> Result<(), StoreError> {
        if self.direction == Some(direction) {
            return Ok(());
        }
        self.queue.clear();
        self.cold.iter_mut().for_each(|cold| cold.clear());
        (self.queued_bytes, self.ended) = (0, false);
        match (direction, &self.position()) {
            (Direction::Forward, Anchor::Before) => self.cursor.seek_first()?,
            (Direction::Forward, Anchor::From(key)) => self.cursor.seek(key)?,
            (Direction::Forward, Anchor::At(key) | Anchor::UpTo(key)) => self.cursor.seek_after(key)?,
            (Direction::Backward, Anchor::Behind) => self.cursor.seek_last()?,
            (Direction::Backward, Anchor::At(key) | Anchor::From(key)) => self.cursor.seek_before(key)?,
            // The smallest key after a key is this key plus a zero byte.
            (Direction::Backward, Anchor::UpTo(key)) => {
                let next_key = [key, &b"\0"[..]].concat();
                self.cursor.seek_before(&next_key)?;
            }
            (Direction::Forward, Anchor::Behind) | (Direction::Backward, Anchor::Before) => self.ended = true,
        }
        self.direction = Some(direction);
        Ok(())
    }

    /// Takes the next key from the cursor, and further keys whose values are read ahead.
    fn fill(&mut self, direction: Direction) -> Result<(), StoreError> {
        // Take keys of short values in batches, so that neighbouring values can be read together.
        let is_short = self.queued_bytes < self.queue.len() as u64 * BATCHED_BYTES_MAX;
        if is_short && self.queue.len() > self.options.read_ahead.div_ceil(2) {
            return Ok(());
        }
        let queued = self.queue.len();
        while self.has_room()
            && let Some(item) = self.take_from_cursor(direction)?
        {
            self.queued_bytes += item.slot.value_bytes();
            self.queue.push_back(Ahead { item, read: None });
        }
        let items: Vec<_> = self.queue.iter().skip(queued).map(|ahead| &ahead.item).collect();
        let reads = self.prefetcher.start(&items, self.read_for);
        self.queue.iter_mut().skip(queued).zip(reads).for_each(|(ahead, read)| ahead.read = read);
        Ok(())
    }

    /// Returns true if the queue takes another key. It always takes the next key of the iterator. The limits
    /// apply to the keys after it.
    fn has_room(&self) -> bool {
        let is_short = self.queue.len() <= self.options.read_ahead;
        self.queue.is_empty() || (is_short && self.queued_bytes < self.options.read_ahead_bytes)
    }
}

impl std::fmt::Debug for Iter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Iter")
            .field("anchor", &self.anchor)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

impl IntoIterator for Iter {
    type Item = Result<(Bytes, Found), StoreError>;
    type IntoIter = Box<dyn Iterator<Item = Self::Item> + Send>;

    /// Returns [`Iter::entries`], so that `for entry in db.iter(options)` works.
    fn into_iter(self) -> Self::IntoIter {
        Box::new(self.entries())
    }
}
