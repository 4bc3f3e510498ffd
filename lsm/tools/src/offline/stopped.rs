//! Keys and values of a directory that is not open, as a started store would have them, as far as they can be read.
//!
//! | lost | effect |
//! |---|---|
//! | a value, or its segment | reads of the value fail |
//! | a table, or a block of one | lookups of its keys fail; scans go on, and add a [`KeyLoss`] |
//! | entries that are in no table, or the end of the manifest | the contents are those before them, with a [`KeyLoss`] of all keys |
//!
//! Memory: the indexes of the tables, the block cache, and the entries that are in no table.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::cursor::Cursor as _;
use kv_lsm::keeping::{KeepRules, VersionScan};
use kv_lsm::key::{InternalValue, RESERVED_PREFIX, ReadPoint};
use kv_lsm::raw::{
    ClockRecord, KeyLosses, KeyScope, LsmTree, PassState, ReadScope, UserKeyCursor, pointer, readable, scan,
    stored_key, visible_after,
};
use kv_lsm::table::{CacheUse, KeyLoss};
use kv_lsm::{
    ClockOffsets, Fork, KeptVersion, LogClock, Ownership, Scan, ScanItem, ScanOrder, ScanRange, Seq,
    StoreError,
};
use kv_manifest::Manifest;
use kv_vfs::{Clock, Objects, Vfs};
use kv_vlog::{Expiry, SegmentFiles, index_of};

use super::replayed::{ReplayedDirectory, is_loss};
use super::sole_voter::SoleVoterOf;

/// Number of versions from which the threshold of separation is estimated.
const SAMPLE_VERSIONS: usize = 100_000;

/// A directory that is open for reads of keys. Opens no file for writing, and takes no lock.
pub struct StoppedStore {
    tree: LsmTree,
    files: SegmentFiles,
    losses: Arc<KeyLosses>,
    /// The last entry, with the present log time.
    newest: ReadPoint,
    /// Oldest entry whose state the node has kept for its clients.
    history_floor: Option<u64>,
    clock: ClockOffsets,
    uncommitted_keys: BTreeSet<Bytes>,
    torn: Option<String>,
    awaits_transfer: bool,
}

impl StoppedStore {
    /// Opens the tables, and applies the committed log after them in memory. Without `objects`, reads of cold values fail.
    ///
    /// # Errors
    /// The manifest cannot be read; the directory is of a newer program, or this user must not read it.
    pub fn open(
        vfs: &Arc<dyn Vfs>,
        clock: &Arc<dyn Clock>,
        dir: &Path,
        objects: Option<Arc<dyn Objects>>,
        sole_voter_of: SoleVoterOf,
    ) -> Result<Self, StoreError> {
        let manifest = Manifest::open(vfs.clone(), clock.clone(), dir)?;
        let state = manifest.state();
        let offsets = ClockRecord::open(&**vfs, dir, &manifest)?.offsets();
        let mut replayed = ReplayedDirectory::open_up_to_damage(&readable(vfs, dir, objects)?, dir, state)?;
        replayed.check_ends(&**vfs, dir)?;
        replayed.apply_rest(sole_voter_of)?;
        let uncommitted_keys = replayed.uncommitted_keys();
        let log_damage = replayed.replay_damage();
        let ReplayedDirectory { tree, files, torn, .. } = replayed;
        let applied = tree.applied().map(|at| at.index);
        let losses = Arc::<KeyLosses>::default();
        if let Some(why) = log_damage {
            losses.add(ScanRange::default(), Seq::MAX, &why);
        }
        // Only after the replay: an entry must not be evaluated with an outdated version.
        for table in tree.view().tables.iter() {
            table.reader.skip_damage(&losses);
        }
        let last = tree.newest_read_point();
        let mut log_clock = LogClock::new(last.time).with_offsets(offsets, clock.boot_id());
        let newest = ReadPoint { time: log_clock.now(clock.unix_ms(), clock.since_boot()), ..last };
        Ok(Self {
            tree,
            files,
            losses,
            newest,
            history_floor: state.history_floor,
            clock: offsets.unwrap_or_default(),
            uncommitted_keys,
            torn,
            awaits_transfer: state.transfer.is_some_and(|mark| applied < Some(mark.index)),
        })
    }

    /// Returns the keys of the writes at the end of the log that are not known to be committed, and are left out.
    #[must_use]
    pub fn uncommitted_keys(&self) -> &BTreeSet<Bytes> {
        &self.uncommitted_keys
    }

    /// Returns file, offset and reason if the last write of the log is unfinished or damaged, and is left out.
    #[must_use]
    pub fn torn(&self) -> Option<&str> {
        self.torn.as_deref()
    }

    /// Returns true if a transfer from another node is unfinished. The keys are then those from before it.
    #[must_use]
    pub fn awaits_transfer(&self) -> bool {
        self.awaits_transfer
    }

    /// Returns the losses that the open and the scans have found so far.
    #[must_use]
    pub fn losses(&self) -> Vec<KeyLoss> {
        self.losses.all()
    }

    /// Returns the ownership; `None` in a store without ranges.
    #[must_use]
    pub fn ownership(&self) -> Option<Arc<Ownership>> {
        Ownership::load(&self.tree.encode_sessions(self.newest.time)).ok()?.0
    }

    /// Returns the prefixes that keep versions.
    #[must_use]
    pub fn keep_rules(&self) -> Arc<KeepRules> {
        self.tree.keeper.rules()
    }

    /// Returns the name of each key space, and the prefix of its stored keys.
    #[must_use]
    pub fn key_spaces(&self) -> Vec<(String, Vec<u8>)> {
        let view = self.tree.view();
        view.key_spaces.iter().map(|(name, number)| (name.to_owned(), stored_key(number, b""))).collect()
    }

    /// Returns an expiry in seconds since 1970.
    #[must_use]
    pub fn expires_at(&self, expires: Expiry) -> Option<u64> {
        expires.time().map(|time| self.clock.to_wall_clock(time))
    }

    /// Returns the newest state, or that after the write with this revision.
    fn read_point(&self, revision: Option<Seq>) -> Result<ReadPoint, StoreError> {
        let Some(asked) = revision else { return Ok(self.newest) };
        let index = index_of(asked);
        let newest = self.newest.seq;
        if index > index_of(newest) {
            let why = format!(
                "there is no revision {asked} yet: the newest state has the revisions up to {newest}"
            );
            return Err(StoreError::Invalid(why));
        }
        // The replay drops no version.
        let flushed = self.tree.flushed.lock().map_or(0, |at| at.index);
        let oldest = self.history_floor.unwrap_or(flushed);
        if index < oldest {
            return Err(StoreError::Compacted { asked, oldest: visible_after(oldest) });
        }
        Ok(self.state_after(index))
    }

    fn state_after(&self, index: u64) -> ReadPoint {
        ReadPoint { seq: visible_after(index), time: self.tree.time_at(index) }
    }

    /// Returns the newest version of a key, or that at a past revision.
    ///
    /// # Errors
    /// Damage; a failed read; the directory does not have this revision.
    pub fn find(&self, key: &Bytes, revision: Option<Seq>) -> Result<Option<ScanItem>, StoreError> {
        let read_point = match self.read_point(revision) {
            // A version of the oldest state that is at least as old was part of this one, unless a restore came between.
            Err(compacted @ StoreError::Compacted { asked, oldest }) => {
                let forks = ScanRange::prefix(Fork::KEY_PREFIX);
                let has_forks = self.scan(forks, ScanOrder::Ascending, None)?.next().is_some();
                let is_old = |item: &ScanItem| {
                    item.revision == asked || !has_forks && index_of(item.revision) <= index_of(asked)
                };
                return self.find(key, Some(oldest))?.filter(is_old).map(Some).ok_or(compacted);
            }
            read_point => read_point?,
        };
        let view = self.tree.view();
        let found = view.find(key, read_point.seq)?.filter(|version| read_point.is_live(&version.value));
        Ok(found.map(|version| ScanItem::new(key.clone(), version, &view.pin)))
    }

    /// Returns the keys of a range, without those of uploads and old versions.
    ///
    /// # Errors
    /// Those of [`StoppedStore::find`].
    pub fn scan(
        &self,
        range: ScanRange,
        order: ScanOrder,
        revision: Option<Seq>,
    ) -> Result<Scan, StoreError> {
        let scope = ReadScope { keys: KeyScope::WithoutUploads, ..ReadScope::default() };
        let read_point = self.read_point(revision)?;
        Scan::new(UserKeyCursor::new(&self.tree.view(), scope, range, read_point, CacheUse::Peek), order)
    }

    /// Returns all stored keys of a range.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn scan_stored(&self, range: ScanRange) -> Result<Scan, StoreError> {
        scan(&self.tree.view(), range, ScanOrder::Ascending, self.newest, CacheUse::Peek)
    }

    /// Returns the versions of the objects in a range. `needs_history`: only of those with old versions or markers.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn versions(&self, range: ScanRange, needs_history: bool) -> Result<VersionScan, StoreError> {
        VersionScan::over(&|range| self.scan_stored(range), range, needs_history)
    }

    /// Calls `each` with all stored versions of these keys, the newest one of a key first.
    ///
    /// # Errors
    /// Damage; a failed read.
    pub fn visit(&self, range: &ScanRange, each: &mut dyn FnMut(&KeptVersion<'_>)) -> Result<(), StoreError> {
        let oldest = self.history_floor.map(|index| self.state_after(index));
        let pass = PassState { view: self.tree.view(), newest: self.newest, oldest };
        pass.visit(range, u64::MAX, &mut |version| {
            each(version);
            true
        })?;
        Ok(())
    }

    /// Returns a range within a value.
    ///
    /// # Errors
    /// Damage, which includes a missing file; a failed read.
    pub fn read(&self, item: &ScanItem, range: Range<u64>) -> Result<Bytes, StoreError> {
        let read = |at, key: &[u8], seq, range| {
            self.files.read_range(at, key, seq, range).map_err(|error| {
                match StoreError::from(error).lost_as_damage() {
                    error if is_loss(&error) && !error.is_damage() && error.object_error().is_none() => {
                        StoreError::Damaged(error.without_advice())
                    }
                    error => error,
                }
            })
        };
        match (item.parts(), &item.slot) {
            _ if range.is_empty() => Ok(Bytes::new()),
            (Some(parts), _) => {
                let mut value = Vec::new();
                for (part, in_part) in parts.within(range) {
                    value.extend_from_slice(&read(pointer(&part.pointer), &part.key, part.seq, in_part)?);
                }
                Ok(value.into())
            }
            (None, InternalValue::Pointer(at, _)) => {
                let (key, seq) = item.record_name();
                read(pointer(at), &key, seq, range)
            }
            (None, InternalValue::Inline(value, _)) => Ok(Bytes::copy_from_slice(
                value.get(range.start as usize..range.end as usize).unwrap_or_default(),
            )),
            (None, InternalValue::Tombstone) => Ok(Bytes::new()),
        }
    }

    /// Estimates `Options::separate_bytes_min`, which no directory records, from the values in the newest tables. Returns
    /// the default if that fits them.
    #[must_use]
    pub fn estimate_separation(&self) -> u64 {
        let view = self.tree.view();
        let mut tables = Vec::from_iter(view.tables.iter());
        tables.sort_by_key(|table| std::cmp::Reverse(table.meta.seq_max));
        let mut at_least = 0;
        let mut at_most = u64::MAX;
        let mut versions_left = SAMPLE_VERSIONS;
        for table in tables {
            let mut cursor = table.reader.cursor();
            let mut step = cursor.seek_first();
            while step.is_ok() && cursor.valid() && versions_left > 0 {
                // Settings are always in tables, and parts never.
                if !cursor.key().starts_with(RESERVED_PREFIX) && cursor.parts().is_none() {
                    match cursor.slot() {
                        InternalValue::Inline(value, _) => at_least = at_least.max(value.len() as u64 + 1),
                        InternalValue::Pointer(at, _) => at_most = at_most.min(at.value_bytes),
                        InternalValue::Tombstone => {}
                    }
                }
                versions_left -= 1;
                step = cursor.next();
            }
            if versions_left == 0 {
                break;
            }
        }
        self.tree.options.separate_bytes_min.max(at_least).min(at_most)
    }
}
