//! Streams the change-sets of a directory or of one file, and follows the state. Takes no lock and writes nothing, so a
//! node may use the directory at the same time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_vfs::Vfs;

use super::file::{EncodedChangeSet, FilePiece, HistoryFile};
use super::jobs::{JobFigures, JobRecord, read_jobs};
use super::replaced::was_replaced;
use crate::coding::{DecodeError, REWRITE_CAUSE, decode_change_set};
use crate::edit::{ChangeSet, Edit};
use crate::error::ManifestError;
use crate::files::{self, TornTail};
use crate::names::{self, CURRENT, FileName, history_name, manifest_name};
use crate::state::ManifestState;

/// How often in a row the directory is listed again, because a running node has replaced a file.
const ATTEMPTS: u32 = 16;

/// Where a [`HistoryReader`] begins. It begins with a whole state before that point, so the caller skips some change-sets.
/// If the history does not reach back so far, it begins with the oldest change-set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryStart {
    /// At the oldest change-set.
    Oldest,
    /// Before the change-set with this number.
    Number(u64),
    /// Before this time, in milliseconds since 1970.
    UnixMs(u64),
}

/// A change-set, and its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryChangeSet {
    /// Name of the file.
    pub file: String,
    /// Offset of its frame; in a packed file, of its block.
    pub offset: u64,
    /// Length of the frame that it has, or had, in a manifest, without the zeros after it.
    pub length: u64,
    /// The change-set.
    pub change_set: ChangeSet,
    /// True if it changes nothing, but repeats the whole state after the change-set with the same number: a rewrite has
    /// written it, and it has the time of that rewrite. That may be a little after the time of the next change-set.
    pub is_snapshot: bool,
    /// Work of the flush, compaction or GC job. `None` for other causes, for a move of tables, and if the record is lost:
    /// after a crash, in a copy, in a lone manifest, or because an older program ran the job.
    pub job: Option<JobFigures>,
}

/// Bytes that cannot be read, or a missing file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryDamage {
    /// Name of the file.
    pub file: String,
    /// Offset of the first of these bytes.
    pub offset: u64,
    /// Number of bytes that are skipped.
    pub bytes: u64,
    /// Description for the operator.
    pub why: String,
    /// True if the bytes are intact, but a newer program has written them.
    pub is_newer: bool,
}

impl HistoryDamage {
    pub(super) fn new(file: &str, offset: u64, bytes: u64, why: String) -> Self {
        Self { file: file.into(), offset, bytes, why, is_newer: false }
    }

    pub(super) fn newer(file: &str, offset: u64, bytes: u64, what: &str) -> Self {
        let why = format!("{what} is newer than this program: upgrade kvnode");
        Self { is_newer: true, ..Self::new(file, offset, bytes, why) }
    }
}

/// What a [`HistoryReader`] finds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryItem {
    /// The next change-set. Numbers ascend; only a snapshot repeats one.
    ChangeSet(HistoryChangeSet),
    /// These change-sets are missing between two others. If damage is the reason, it was reported before. A gap alone is
    /// no damage: an older program has run, or the disk was full.
    Gap {
        /// Number of the first missing change-set.
        first: u64,
        /// Number of the last one. A snapshot with this number may follow.
        last: u64,
    },
    /// Damage. The reader goes on behind it.
    Damage(HistoryDamage),
    /// An incomplete change-set at the very end. It is no damage: a node may be writing it at this moment.
    Torn(TornTail),
}

/// Iterator over the change-sets of a directory or of a file, oldest first. It ends with those that existed when it
/// reached the last file.
///
/// Memory: one state, one change-set or block, and the records of the jobs in the manifest in use.
#[derive(Debug)]
pub struct HistoryReader {
    /// `None` for a lone file.
    directory: Option<HistoryDirectory>,
    file: Option<HistoryFile>,
    jobs: BTreeMap<u64, JobRecord>,
    ready: VecDeque<HistoryItem>,
    /// Number of the last change-set that was read.
    last_number: Option<u64>,
    /// The item that was returned last, if it changes the state. The next call applies it.
    returned: Option<HistoryItem>,
    state: Option<ManifestState>,
}

impl HistoryReader {
    /// Reads the history files and the manifest of a data directory. A missing or damaged `CURRENT` is the first item.
    ///
    /// # Errors
    /// The directory cannot be listed. Or it has neither a manifest nor a history file: then the error of
    /// [`crate::Manifest::open`].
    pub fn of_directory(vfs: Arc<dyn Vfs>, dir: &Path, start: HistoryStart) -> Result<Self, ManifestError> {
        // Before the files: a record leaves the file of jobs only after a packed file has it.
        let (jobs, _) = read_jobs(&*vfs, dir);
        let mut directory = HistoryDirectory { vfs, dir: dir.into(), unread: BTreeSet::new(), current: None };
        let current = directory.list(0)?;
        let damage = match current {
            Err(error) if directory.unread.is_empty() => return Err(error),
            Err(ManifestError::Corruption { why, .. }) => Some(why),
            Err(ManifestError::Io(error)) => Some(error.to_string()),
            Err(_) => Some("the file is missing".into()),
            Ok(()) => None,
        };
        directory.skip_to(start);
        let damage = damage.map(|why| HistoryItem::Damage(HistoryDamage::new(CURRENT, 0, 0, why)));
        Ok(Self { directory: Some(directory), jobs, ready: damage.into_iter().collect(), ..Self::empty() })
    }

    /// Reads one manifest or history file, whatever its name is, and no other file.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn of_file(vfs: &dyn Vfs, path: &Path) -> Result<Self, ManifestError> {
        let file = HistoryFile::open(vfs, path)?;
        Ok(Self { file: Some(file), ..Self::empty() })
    }

    fn empty() -> Self {
        Self {
            directory: None,
            file: None,
            jobs: BTreeMap::new(),
            ready: VecDeque::new(),
            last_number: None,
            returned: None,
            state: None,
        }
    }

    /// Returns the state **before** the item that `next` has returned last; after the end, the last state. So it still has
    /// the tables that this item removes. And the state at a time is the one before the first later change-set.
    ///
    /// `None` if it is unknown: at the start, and from a gap up to the next snapshot.
    #[must_use]
    pub fn state(&self) -> Option<&ManifestState> {
        self.state.as_ref()
    }

    fn apply_returned(&mut self) {
        let found = match self.returned.take() {
            Some(HistoryItem::ChangeSet(found)) => found,
            Some(_) => return self.state = None,
            None => return,
        };
        if has_whole_state(&found.change_set) {
            self.state = Some(ManifestState::default());
        }
        if let Some(Err(why)) = self.state.as_mut().map(|state| state.apply(&found.change_set)) {
            self.state = None;
            let why = format!("change-set {} is invalid: {why}", found.change_set.number);
            self.ready.push_front(HistoryItem::Damage(HistoryDamage::new(
                &found.file,
                found.offset,
                found.length,
                why,
            )));
        }
    }

    /// Reads the next piece of a file, or opens the next file. `None` at the end.
    fn advance(&mut self) -> Option<()> {
        let Some(piece) = self.file.as_mut().and_then(Iterator::next) else {
            self.file = None;
            let directory = self.directory.as_mut()?;
            match directory.open_next()? {
                Ok(file) => {
                    if file.packed.is_none() {
                        // A running node has added records since.
                        self.jobs.append(&mut read_jobs(&*directory.vfs, &directory.dir).0);
                    }
                    self.file = Some(file);
                }
                Err(damage) => self.ready.push_back(HistoryItem::Damage(damage)),
            }
            return Some(());
        };
        let is_last_file = self.directory.as_ref().is_none_or(|directory| directory.unread.is_empty());
        match piece {
            FilePiece::ChangeSet(encoded) => self.decode(&encoded),
            FilePiece::Damage(damage) => self.ready.push_back(HistoryItem::Damage(damage)),
            FilePiece::Torn(torn) => self.ready.extend(is_last_file.then_some(HistoryItem::Torn(torn))),
        }
        Some(())
    }

    fn decode(&mut self, encoded: &EncodedChangeSet) {
        let EncodedChangeSet { offset, length, .. } = *encoded;
        let file = self.file.as_ref().map(|file| file.name.clone()).unwrap_or_default();
        let change_set = match decode_change_set(&encoded.payload) {
            Ok(change_set) => change_set,
            Err(DecodeError::UnknownKind { kind, number }) => {
                let what = format!("edit kind {kind} in change-set {number}");
                return self
                    .ready
                    .push_back(HistoryItem::Damage(HistoryDamage::newer(&file, offset, length, &what)));
            }
            Err(why) => {
                let damage = HistoryDamage::new(&file, offset, length, why.to_string());
                return self.ready.push_back(HistoryItem::Damage(damage));
            }
        };
        let number = change_set.number;
        let is_snapshot = has_whole_state(&change_set) && change_set.cause == REWRITE_CAUSE;
        let last_before = if is_snapshot { number } else { number.saturating_sub(1) };
        if let Some(last) = self.last_number {
            // A crash, or a node that packs files meanwhile, may leave a change-set in two files.
            if last_before < last || (number == last && !is_snapshot) {
                return;
            }
            if last_before > last {
                self.ready.push_back(HistoryItem::Gap { first: last + 1, last: last_before });
            }
        }
        self.last_number = Some(number);
        let is_contiguous = self.ready.is_empty();
        let record = encoded.job.or_else(|| self.jobs.get(&number).copied()).filter(|_| !is_snapshot);
        let job =
            record.map(|record| record.figures(&change_set, self.state.as_ref().filter(|_| is_contiguous)));
        let found = HistoryChangeSet { file, offset, length, change_set, is_snapshot, job };
        self.ready.push_back(HistoryItem::ChangeSet(found));
    }
}

impl Iterator for HistoryReader {
    type Item = HistoryItem;

    fn next(&mut self) -> Option<HistoryItem> {
        self.apply_returned();
        while self.ready.is_empty() {
            self.advance()?;
        }
        let item = self.ready.pop_front()?;
        if matches!(item, HistoryItem::ChangeSet(_) | HistoryItem::Gap { .. }) {
            self.returned = Some(item.clone());
        }
        Some(item)
    }
}

fn has_whole_state(set: &ChangeSet) -> bool {
    matches!(set.edits.first(), Some(Edit::Identity(_)))
}

/// The manifests and history files of a directory, as one sequence by file number.
///
/// A node only ever moves change-sets to a file with the same or a higher number. So a reader that ascends misses none.
#[derive(Debug)]
struct HistoryDirectory {
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    /// File numbers that are still to be read.
    unread: BTreeSet<u64>,
    /// Number of the manifest in use, if `CURRENT` tells it.
    current: Option<u64>,
}

impl HistoryDirectory {
    /// Finds the files from number `from` on. The inner error is that of `CURRENT`.
    fn list(&mut self, from: u64) -> io::Result<Result<(), ManifestError>> {
        let current = files::read_current(&*self.vfs, &self.dir);
        if let Err(ManifestError::Missing { .. }) = current
            && !self.vfs.exists(&self.dir)?
        {
            return Ok(current.map(drop));
        }
        self.current = current.as_ref().ok().copied();
        // Twice: a listing may miss a file that is renamed meanwhile.
        let entries = [self.vfs.list(&self.dir)?, self.vfs.list(&self.dir)?];
        let listed = || entries.iter().flatten().filter(|entry| !entry.is_dir).map(|entry| &entry.name);
        let counts = |manifest: &u64| {
            let was_replaced = |current| was_replaced(&*self.vfs, &self.dir, *manifest, listed(), current);
            self.current.is_none_or(|current| *manifest >= current || was_replaced(current))
        };
        let numbers = listed().filter_map(|name| match names::parse(name) {
            Some(FileName::Manifest(number)) => Some(number).filter(counts),
            _ => names::history_number(name),
        });
        self.unread = numbers.filter(|number| *number >= from).collect();
        // A later manifest is unfinished. But it is all that is left if `CURRENT` names a missing file.
        if let Some(current) = self.current.filter(|current| *current >= from)
            && !self.unread.insert(current)
        {
            self.unread.retain(|number| *number <= current);
        }
        Ok(current.map(drop))
    }

    fn open(&self, number: u64) -> io::Result<HistoryFile> {
        HistoryFile::open_numbered(&*self.vfs, &self.dir, number)
    }

    /// Skips the files before the newest one that begins before `start`.
    fn skip_to(&mut self, start: HistoryStart) {
        let begins_before = |number: &u64| {
            let first = || self.open(*number).ok().and_then(HistoryFile::first_number_and_time);
            match start {
                HistoryStart::Oldest => false,
                HistoryStart::Number(wanted) => first().is_some_and(|(first, _)| first < wanted),
                HistoryStart::UnixMs(wanted) => first().is_some_and(|(_, first)| first < wanted),
            }
        };
        if let Some(first) = self.unread.iter().copied().rfind(begins_before) {
            self.unread = self.unread.split_off(&first);
        }
    }

    fn open_next(&mut self) -> Option<Result<HistoryFile, HistoryDamage>> {
        let mut attempt = 1;
        loop {
            let number = self.unread.pop_first()?;
            let was_current = self.current == Some(number);
            let name = if was_current { manifest_name(number) } else { history_name(number) };
            let error = match self.open(number) {
                Ok(file) => return Some(Ok(file)),
                Err(error) => error,
            };
            let is_gone = error.kind() == io::ErrorKind::NotFound;
            if !is_gone || attempt == ATTEMPTS || self.list(number.saturating_add(1)).is_err() {
                return Some(Err(HistoryDamage::new(&name, 0, 0, error.to_string())));
            }
            if was_current && self.current == Some(number) {
                return Some(Err(HistoryDamage::new(
                    CURRENT,
                    0,
                    0,
                    format!("it names {name}, which is missing"),
                )));
            }
            attempt += 1;
        }
    }
}
