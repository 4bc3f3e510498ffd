//! The memtable: a sorted map of versions in memory, until a flush writes them to a table.

mod cursor;
mod extras;
mod history;
mod versions;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{self, AtomicBool, AtomicU64, AtomicUsize};

use bytes::{Bytes, BytesMut};
use kv_vfs::WorkerHandle;
use kv_vlog::{Expiry, KEPT_PREFIX, LogTime};
use parking_lot::{Mutex, RwLock};

use crate::extras::{NO_EXTRAS, StoredVersion, VersionExtras};
use crate::key::{InternalValue, Seq};
pub use cursor::MemtableCursor;
use history::KeyWrites;
use versions::{Key, SHORT_KEY_BYTES, Tree, Versions};

/// Length in bytes of a chunk of memory into which keys and values of many entries are copied. So most
/// entries need no allocation of their own. A scan is faster, too: it increments one reference count for many
/// values, and that count stays in the processor's cache. A reference to one value keeps the whole chunk in
/// memory.
const CHUNK_BYTES: usize = 16 << 10;
/// Longest key or value that is copied into a shared chunk, in bytes. Longer ones are allocated separately.
const SHARED_BYTES_MAX: usize = 1 << 10;

/// A sorted map of versions. One thread inserts, and any number of threads read at the same time.
#[derive(Debug)]
pub struct Memtable {
    /// The versions. Insert, lookup and step take half the time of a skip list, because neighbouring entries
    /// of the tree are next to each other in memory. Readers hold the lock only while they copy a few
    /// entries.
    map: RwLock<Versions>,
    /// Current chunk for copies of keys and values.
    copies: Mutex<Copies>,
    /// Number of entries, readable without the lock.
    entries: AtomicUsize,
    tombstones: AtomicU64,
    /// Approximate memory of all entries, in bytes.
    bytes: AtomicUsize,
    seq_min: AtomicU64,
    seq_max: AtomicU64,
    /// Expiry times of the values.
    expiry_times: ExpiryTimes,
    /// Queue for entries that a worker frees; `None`: the thread that drops the memtable frees them.
    disposal: Option<Arc<Disposal>>,
}

/// Unused rest of the current chunk.
#[derive(Debug, Default)]
struct Copies(BytesMut);

impl Copies {
    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.len() > SHARED_BYTES_MAX {
            return Bytes::copy_from_slice(bytes);
        }
        if self.0.capacity() < bytes.len() {
            self.0 = BytesMut::with_capacity(CHUNK_BYTES);
        }
        self.0.extend_from_slice(bytes);
        self.0.split().freeze()
    }
}

impl Default for Memtable {
    fn default() -> Self {
        Self {
            map: RwLock::default(),
            copies: Mutex::default(),
            entries: AtomicUsize::new(0),
            tombstones: AtomicU64::new(0),
            bytes: AtomicUsize::new(0),
            seq_min: AtomicU64::new(Seq::MAX),
            seq_max: AtomicU64::new(0),
            expiry_times: ExpiryTimes::default(),
            disposal: None,
        }
    }
}

impl Drop for Memtable {
    fn drop(&mut self) {
        if let Some(disposal) = &self.disposal {
            disposal.dispose(std::mem::take(&mut self.map.get_mut().tree));
        }
    }
}

impl Memtable {
    /// Creates an empty memtable whose entries are freed by the worker of `disposal`.
    pub(crate) fn with(disposal: &Arc<Disposal>) -> Self {
        let mut memtable = Self::default();
        memtable.disposal = Some(disposal.clone());
        memtable
    }

    /// Makes an empty memtable collect new versions unsorted, which is twice as fast. Reads do not see them until
    /// [`Memtable::sort`] is called, and no version may be added twice. Does nothing if the memtable has versions.
    pub(crate) fn defer_sorting(&self) {
        if self.is_empty() {
            self.map.write().unsorted.get_or_insert_default();
        }
    }

    /// Ends [`Memtable::defer_sorting`].
    pub(crate) fn sort(&self) {
        self.map.write().sort();
    }

    /// Adds a version, or replaces it if it exists. Key and inline value are copied. Otherwise they could
    /// keep a whole network frame or block in memory.
    pub fn insert(&self, key: &[u8], seq: Seq, value: InternalValue) {
        match value {
            InternalValue::Inline(value, expires) => self.insert_inline(key, seq, &value, expires),
            other => self.insert_copied(self.copy_key(key), seq, other),
        }
    }

    /// Does the same as [`Memtable::insert`], for an inline value.
    pub fn insert_inline(&self, key: &[u8], seq: Seq, value: &[u8], expires: Expiry) {
        let key = self.copy_key(key);
        let value = self.copies.lock().copy(value);
        self.insert_copied(key, seq, InternalValue::Inline(value, expires));
    }

    /// Adds a version with its extras. If it exists, and `row` has none, it keeps its own.
    pub fn insert_row(&self, key: &[u8], row: StoredVersion) {
        if key.starts_with(KEPT_PREFIX) && row.extras != NO_EXTRAS {
            let bytes = self.map.write().extras.set_hidden(key, row.seq, row.extras);
            self.bytes.fetch_add(bytes, atomic::Ordering::Relaxed);
        } else {
            self.set_extras(row.seq, row.extras);
        }
        self.insert(key, row.seq, row.value);
    }

    /// Sets all extras of the version with this sequence number. The version must be inserted afterwards.
    pub(crate) fn set_extras(&self, seq: Seq, extras: VersionExtras) {
        if extras != NO_EXTRAS {
            let bytes = self.map.write().extras.set(seq, extras);
            self.bytes.fetch_add(bytes, atomic::Ordering::Relaxed);
        }
    }

    /// Sets the write time of those versions of a log entry that get no [extras](Memtable::set_extras) of their own. Call
    /// it in the order of the log, before the versions are inserted.
    #[inline]
    pub(crate) fn set_write_time(&self, index: u64, seconds: u32) {
        let bytes = self.map.write().extras.set_write_time(index, seconds);
        if bytes > 0 {
            self.bytes.fetch_add(bytes, atomic::Ordering::Relaxed);
        }
    }

    /// Sets the shift of the revisions from this log entry on. Call it like [`Memtable::set_write_time`].
    pub(crate) fn set_shift(&self, index: u64, shift: u64) {
        self.map.write().extras.set_shift(index, shift);
    }

    fn copy_key(&self, key: &[u8]) -> Key {
        Key::short(key).unwrap_or_else(|| Key::Long(self.copies.lock().copy(key)))
    }

    fn insert_copied(&self, key: Key, seq: Seq, value: InternalValue) {
        let key_bytes = key.len();
        let added = entry_bytes(key_bytes, &value);
        if let Some(time) = value.expires().time() {
            self.expiry_times.add(time);
        } else if matches!(value, InternalValue::Tombstone) {
            self.tombstones.fetch_add(1, atomic::Ordering::Relaxed);
        }
        let replaced = self.map.write().insert(key, seq, value);
        // Updated after the map, so that a reader that sees the new `seq_max` also finds the version.
        if seq < self.seq_min.load(atomic::Ordering::Relaxed) {
            self.seq_min.fetch_min(seq, atomic::Ordering::Release);
        }
        self.seq_max.fetch_max(seq, atomic::Ordering::Release);
        self.bytes.fetch_add(added, atomic::Ordering::Relaxed);
        match replaced {
            Some(old) => {
                self.bytes.fetch_sub(entry_bytes(key_bytes, &old), atomic::Ordering::Relaxed);
            }
            None => {
                self.entries.fetch_add(1, atomic::Ordering::Release);
            }
        }
    }

    /// Returns the newest version of `key` that is not newer than `seq`.
    #[must_use]
    pub fn get(&self, key: &[u8], seq: Seq) -> Option<(Seq, InternalValue)> {
        self.find(key, seq).map(StoredVersion::without_extras)
    }

    /// [`Memtable::get`] with the extras of the version.
    #[inline]
    pub fn find(&self, key: &[u8], seq: Seq) -> Option<StoredVersion> {
        let map = self.map.read();
        let found @ (seq, value) = map.find(key, seq)?;
        Some(StoredVersion { seq: *seq, value: value.clone(), extras: map.extras.of(key, found) })
    }

    /// Returns the approximate memory that the entries use, in bytes.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        self.bytes.load(atomic::Ordering::Relaxed)
    }

    /// Returns the number of versions.
    #[must_use]
    pub fn entries(&self) -> usize {
        self.entries.load(atomic::Ordering::Acquire)
    }

    pub(crate) fn tombstones(&self) -> u64 {
        self.tombstones.load(atomic::Ordering::Relaxed)
    }

    /// Returns true if the memtable has no versions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries() == 0
    }

    /// Returns true if any value has an expiry.
    #[must_use]
    pub fn expires(&self) -> bool {
        self.expiry_times.any()
    }

    /// Returns true if any value may expire after `time`, and at `now` or before.
    pub(crate) fn expires_between(&self, time: LogTime, now: LogTime) -> bool {
        self.expiry_times.between(time, now)
    }

    /// Returns the lowest sequence number; `None` if the memtable is empty.
    #[must_use]
    pub fn seq_min(&self) -> Option<Seq> {
        (!self.is_empty()).then(|| self.seq_min.load(atomic::Ordering::Acquire))
    }

    /// Returns the highest sequence number; `None` if the memtable is empty.
    #[must_use]
    pub fn seq_max(&self) -> Option<Seq> {
        (!self.is_empty()).then(|| self.seq_max.load(atomic::Ordering::Acquire))
    }

    /// Returns a cursor over the versions. It may or may not return versions that are inserted later. Readers
    /// must ignore versions that are newer than their read point.
    #[must_use]
    pub fn cursor(self: &Arc<Self>) -> MemtableCursor {
        MemtableCursor::new(self.clone(), None)
    }
}

fn entry_bytes(key_len: usize, value: &InternalValue) -> usize {
    let inline = match value {
        InternalValue::Inline(value, _) => value.len(),
        InternalValue::Tombstone | InternalValue::Pointer(..) => 0,
    };
    let long_key = if key_len > SHORT_KEY_BYTES { key_len } else { 0 };
    // With random keys, about two thirds of the memory of the tree's nodes is in use. Further versions of a key take about as much.
    size_of::<(Key, KeyWrites)>() * 3 / 2 + long_key + inline
}

/// Maximum number of different times in the set. If there are more, neighbouring times are merged.
const TIMES_MAX: usize = 4096;

/// Set of the expiry times of all versions in a memtable.
#[derive(Debug, Default)]
struct ExpiryTimes {
    /// True if any version expires.
    any: AtomicBool,
    times: Mutex<Times>,
}

#[derive(Debug, Default)]
struct Times {
    /// Expiry times, rounded down.
    starts: BTreeSet<LogTime>,
    /// Number of low bits that the rounding sets to 0.
    rounded_bits: u32,
}

impl ExpiryTimes {
    /// Returns true if any version expires.
    fn any(&self) -> bool {
        self.any.load(atomic::Ordering::Acquire)
    }

    fn add(&self, time: LogTime) {
        let mut times = self.times.lock();
        let rounded_bits = times.rounded_bits;
        times.starts.insert(time >> rounded_bits << rounded_bits);
        while times.starts.len() > TIMES_MAX {
            times.rounded_bits += 1;
            let rounded_bits = times.rounded_bits;
            times.starts = times.starts.iter().map(|time| time >> rounded_bits << rounded_bits).collect();
        }
        self.any.store(true, atomic::Ordering::Release);
    }

    /// Returns true if any version expires after `start`, and at `end` or before. After times were merged, the
    /// result may also be true if a version expires shortly after `end` or shortly before `start`.
    fn between(&self, start: LogTime, end: LogTime) -> bool {
        if !self.any() || end <= start {
            return false;
        }
        let times = self.times.lock();
        // Rounded down, as the times in the set.
        let first = (start + 1) >> times.rounded_bits << times.rounded_bits;
        times.starts.range(first..=end).next().is_some()
    }
}

/// Queue for the entries of dropped memtables, until a worker frees them.
///
/// This takes 0.2 s for a million entries. Without the worker, the last user of a memtable would free them, and a
/// read or write would take that much longer.
#[derive(Debug, Default)]
pub struct Disposal(Mutex<DisposalState>);

#[derive(Debug, Default)]
struct DisposalState {
    trees: Vec<Tree>,
    /// Worker that frees the trees; `None`: the thread that drops a memtable frees its tree.
    worker: Option<Arc<dyn WorkerHandle>>,
}

impl Disposal {
    /// Sets the worker. It is woken for each dropped memtable, and must call [`Disposal::free`].
    pub(crate) fn attach(&self, worker: Arc<dyn WorkerHandle>) {
        self.0.lock().worker = Some(worker);
    }

    /// Removes the worker, and frees the queued trees.
    pub(crate) fn detach(&self) {
        self.0.lock().worker = None;
        self.free();
    }

    /// Frees the queued trees.
    pub(crate) fn free(&self) {
        let trees = std::mem::take(&mut self.0.lock().trees);
        drop(trees); // Takes long, so the lock is released before.
    }

    /// Returns the number of queued memtables.
    #[cfg(test)]
    pub(crate) fn waiting(&self) -> usize {
        self.0.lock().trees.len()
    }

    /// Queues the tree of a dropped memtable, or frees it at once if there is no worker.
    fn dispose(&self, tree: Tree) {
        let mut state = self.0.lock();
        // Without a worker, this call drops the tree.
        let Some(worker) = state.worker.clone().filter(|_| !tree.is_empty()) else { return };
        state.trees.push(tree);
        drop(state);
        worker.wake();
    }
}

#[cfg(test)]
mod tests;
