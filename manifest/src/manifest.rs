//! The manifest in use: open, append, rewrite. Also allocates the numbers of files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_vfs::{Clock, DirEntry, File, IoMode, Vfs, planted_bug};

use crate::apply::ChangeSetApplier;
use crate::coding::{encode_change_set, encode_frame, whole_state_change_set};
use crate::cold::ColdCatalog;
use crate::edit::{ChangeSet, ColdObjectState, Edit, Identity, TimeStep};
use crate::error::ManifestError;
use crate::files::{self, FIRST_NUMBER, TornTail};
use crate::format::{self, ManifestHeader};
use crate::history::ReplacedManifests;
use crate::names::{self, CURRENT, FileName, manifest_name};
use crate::state::{InvalidEdit, ManifestState};

/// The log of change-sets of one data directory, and the state that results from them.
///
/// Only one process may use it at a time. The caller must hold the directory's lock.
///
/// A manifest file is a sequence of frames. Each frame contains one change-set.
///
/// ```
/// # use std::{path::Path, sync::Arc};
/// # use kv_manifest::{Edit, Identity, Manifest};
/// # use kv_vfs::{Clock, ManualClock, MemVfs, Vfs};
/// # let vfs: Arc<dyn Vfs> = Arc::new(MemVfs::new());
/// # let clock: Arc<dyn Clock> = Arc::new(ManualClock::default());
/// # let dir = Path::new("/data");
/// # vfs.create_dir_all(dir)?;
/// let mut manifest = Manifest::create(vfs.clone(), clock.clone(), dir, Identity::default())?;
/// let file = manifest.file_numbers().allocate();
/// let open = Edit::OpenSegment { segment: 1, file, generation: 0, epoch: 1 };
/// let number = manifest.append("open", vec![Edit::Epoch(1), open])?;
/// drop(manifest);
///
/// let manifest = Manifest::open(vfs, clock, dir)?;
/// manifest.require(number)?;
/// assert_eq!(manifest.state().segments[&1].file, file);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Invariants:
/// 1. `state` is the result of exactly the frames in `file` before `end`.
/// 2. When `append` returns a number, the frame, the name of its file, and the `CURRENT` that names the file
///    are durable.
/// 3. A frame is appended only after frames that this process wrote and synced. So an unreadable frame at the
///    end of a file is a change-set that was never acknowledged.
/// 4. After a failed write or sync, this process writes nothing more to the manifest.
#[derive(Debug)]
pub struct Manifest {
    vfs: Arc<dyn Vfs>,
    clock: Arc<dyn Clock>,
    dir: PathBuf,
    /// File number of the manifest in use.
    file_number: u64,
    file: Arc<dyn File>,
    /// Offset of the next frame. Invariant: a multiple of [`format::ALIGNMENT`].
    end: u64,
    /// True if this process wrote and synced all of `file`; see [`Manifest::make_durable`].
    is_durable: bool,
    state: ManifestState,
    /// True if `file` may have edits of cold files.
    has_cold_edits: bool,
    torn: Option<TornTail>,
    log_time: Option<RecordedLogTime>,
    numbers: FileNumberAllocator,
    /// File length in bytes above which the next append measures the encoded state, to decide about a
    /// rewrite.
    measure_above: u64,
    /// See [`Manifest::set_rewrite_bytes_min`].
    rewrite_bytes_min: u64,
    replaced: ReplacedManifests,
    /// Text of the first failed write or sync. Every later call fails with it.
    poisoned: Option<String>,
}

/// Log time in a change-set, and the wall clock when the change-set was written. Log time had then advanced at
/// least so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordedLogTime {
    /// Wall clock, in milliseconds since 1970.
    pub unix_ms: u64,
    /// Log time in seconds.
    pub time: u32,
}

impl RecordedLogTime {
    fn in_change_set(set: &ChangeSet) -> Option<Self> {
        let times = set.edits.iter().filter_map(|edit| match edit {
            Edit::LogTime(step) => Some(step.time),
            _ => None,
        });
        Some(Self { unix_ms: set.unix_ms, time: times.max()? })
    }
}

impl Manifest {
    /// Creates the manifest of an empty data directory.
    ///
    /// # Errors
    /// [`ManifestError::Exists`] or [`ManifestError::LostCurrent`] if the directory contains data already;
    /// `Io`, after which `create` may be called again.
    pub fn create(
        vfs: Arc<dyn Vfs>,
        clock: Arc<dyn Clock>,
        dir: &Path,
        identity: Identity,
    ) -> Result<Self, ManifestError> {
        if vfs.exists(&dir.join(CURRENT))? {
            return Err(ManifestError::Exists { dir: dir.to_path_buf() });
        }
        match files::missing_current_error(&*vfs, dir)? {
            ManifestError::Missing { .. } => {}
            lost => return Err(lost),
        }
        let replaced = ReplacedManifests::among(&vfs.list(dir)?, FIRST_NUMBER);
        let name = dir.join(manifest_name(FIRST_NUMBER));
        // If the file exists, an earlier `create` did not finish. `missing_current_error` has checked that
        // the file contains no data.
        if vfs.exists(&name)? {
            vfs.remove(&name)?;
        }
        let edits = vec![Edit::Identity(identity), Edit::NextFile(FIRST_NUMBER + 1)];
        let set = ChangeSet { number: 1, unix_ms: clock.unix_ms(), cause: "create".to_string(), edits };
        let mut state = ManifestState::default();
        state.apply(&set)?;
        let bytes = frame_of(&set)?;
        let end = format::FIRST_FRAME_AT + bytes.len() as u64;
        let file = files::start_file(&*vfs, dir, FIRST_NUMBER, &ManifestHeader::new(&state.identity, end))?;
        file.write_at(&bytes, format::FIRST_FRAME_AT)?;
        files::make_current(&*vfs, dir, FIRST_NUMBER, &*file)?;
        let numbers = FileNumberAllocator::from(state.next_file);
        Ok(Self {
            vfs,
            clock,
            dir: dir.to_path_buf(),
            file_number: FIRST_NUMBER,
            file,
            end,
            is_durable: true,
            state,
            has_cold_edits: false,
            torn: None,
            log_time: None,
            numbers,
            measure_above: format::REWRITE_BYTES_MIN,
            rewrite_bytes_min: format::REWRITE_BYTES_MIN,
            replaced,
            poisoned: None,
        })
    }

    /// Opens the manifest of a data directory. Replays the change-sets, and writes nothing.
    ///
    /// The last change-set may not be durable yet: after a killed process or a failed sync, it may exist only
    /// in the page cache. Call [`Manifest::make_durable`] or [`Manifest::append`] before you delete a file,
    /// or do anything else that cannot be undone.
    ///
    /// # Errors
    /// [`ManifestError::Missing`] if there is no data; [`ManifestError::LostCurrent`] if there is data but no
    /// `CURRENT`; `Corruption`; `Newer`; `Io`.
    pub fn open(vfs: Arc<dyn Vfs>, clock: Arc<dyn Clock>, dir: &Path) -> Result<Self, ManifestError> {
        let file_number = files::read_current(&*vfs, dir)?;
        let file = files::open_named(&*vfs, dir, file_number)?;
        let (mut log_time, mut has_cold_edits) = (None, false);
        let scan = files::scan(&*file, |frame| {
            log_time = RecordedLogTime::in_change_set(&frame.set).or(log_time);
            has_cold_edits |= frame.set.edits.iter().any(Edit::is_cold);
            Ok(())
        })?;
        let entries = vfs.list(dir)?;
        let numbers = FileNumberAllocator::above(scan.state.next_file, &entries);
        let replaced = ReplacedManifests::among(&entries, file_number);
        Ok(Self {
            vfs,
            clock,
            dir: dir.to_path_buf(),
            file_number,
            file,
            end: scan.end,
            is_durable: false,
            state: scan.state,
            has_cold_edits,
            torn: scan.torn,
            log_time,
            numbers,
            measure_above: format::REWRITE_BYTES_MIN,
            rewrite_bytes_min: format::REWRITE_BYTES_MIN,
            replaced,
            poisoned: None,
        })
    }

    /// Sets the length in bytes above which a manifest file is rewritten if most of it is history. Default: 1
    /// MiB.
    pub fn set_rewrite_bytes_min(&mut self, bytes: u64) {
        self.rewrite_bytes_min = bytes;
        self.measure_above = bytes;
    }

    /// Makes each rewrite keep the old file as a history file. The caller must limit these files with a
    /// [`HistoryArchive`](crate::history::HistoryArchive).
    #[doc(hidden)]
    pub fn keep_history(&mut self) {
        self.replaced.are_kept = true;
    }

    /// Deletes the history files that are not to be kept, and keeps the manifests among `orphans` that a crash has
    /// prevented from becoming such files. Call it after [`Manifest::make_durable`]. Errors are ignored.
    #[doc(hidden)]
    pub fn tidy_history(&mut self, orphans: &[String]) {
        self.replaced.tidy(&*self.vfs, &self.dir, self.file_number, orphans);
    }

    /// Returns the names of the history files that no earlier call has returned.
    #[doc(hidden)]
    pub fn take_history_files(&mut self) -> BTreeSet<String> {
        self.replaced.take()
    }

    /// Returns the state after all change-sets.
    #[must_use]
    pub fn state(&self) -> &ManifestState {
        &self.state
    }

    /// Returns the incomplete last change-set that [`Manifest::open`] ignored, if there was one.
    #[must_use]
    pub fn torn_tail(&self) -> Option<&TornTail> {
        self.torn.as_ref()
    }

    /// Returns the newest log time that [`Manifest::open`] has read; `None` if there was none.
    #[must_use]
    pub fn recorded_log_time(&self) -> Option<RecordedLogTime> {
        self.log_time
    }

    /// Returns the allocator of file numbers.
    #[must_use]
    pub fn file_numbers(&self) -> FileNumberAllocator {
        self.numbers.clone()
    }

    /// Returns the name of the manifest file in use.
    #[must_use]
    pub fn file_name(&self) -> String {
        manifest_name(self.file_number)
    }

    /// Checks that the manifest contains change-set `number`. The caller knows from elsewhere, such as the
    /// log, that this change-set was durable. The manifest cannot detect the loss of its last change-sets on
    /// its own.
    ///
    /// Call this before the first append after [`Manifest::open`]. Otherwise new change-sets reuse the
    /// missing numbers and hide the loss.
    ///
    /// # Errors
    /// [`ManifestError::Corruption`] if the last change-set of the manifest has a lower number.
    pub fn require(&self, number: u64) -> Result<(), ManifestError> {
        let last = self.state.number;
        if last >= number {
            return Ok(());
        }
        let why = format!(
            "acknowledged change-sets are missing: {last} is the last one here, but {number} was durable; \
             run `kvadmin check --data-dir {}`",
            self.dir.display()
        );
        Err(ManifestError::corruption(&self.dir.join(self.file_name()), self.end, why))
    }

    /// Appends a change-set and returns its number. The change-set is durable on return.
    ///
    /// The first append after [`Manifest::open`] copies the manifest to a new file first
    /// ([`Manifest::make_durable`]). If most of the file is history, the append rewrites the manifest first
    /// ([`Manifest::rewrite`]).
    ///
    /// # Errors
    /// [`ManifestError::InvalidEdit`]: the change-set was refused, and nothing was written. After any other
    /// error, the change-set may or may not exist when the manifest is opened again. Until then every further
    /// call fails with [`ManifestError::Poisoned`].
    pub fn append(&mut self, cause: &str, edits: Vec<Edit>) -> Result<u64, ManifestError> {
        self.check_usable()?;
        let set = self.next_change_set(cause, edits);
        let bytes = frame_of(&set)?;
        // Checks the change-set before anything is written: a replay would refuse an invalid one, and the
        // manifest could not be opened. The check applies the change-set, and undoes it again, because a
        // rewrite must write the state without it.
        let undo = ChangeSetApplier::run(&mut self.state, &set)?;
        undo.run(&mut self.state);
        if self.needs_rewrite()? {
            self.rewrite_state().map_err(|e| self.poison(e))?;
        } else {
            self.make_durable()?;
        }
        let undo = ChangeSetApplier::run(&mut self.state, &set)?;
        if let Err(e) = self.write(&bytes) {
            undo.run(&mut self.state);
            // An intentional bug. Tests enable it to prove that they would detect it.
            if planted_bug::is("change-set after a half-written one") {
                self.end += bytes.len() as u64;
                return Err(e.into());
            }
            return Err(self.poison(e.into()));
        }
        self.end += bytes.len() as u64;
        self.has_cold_edits |= set.edits.iter().any(Edit::is_cold);
        self.numbers.raise_to(self.state.next_file);
        Ok(set.number)
    }

    /// Makes all change-sets durable that [`Manifest::open`] has read: copies their frames to a new file.
    /// Later calls do nothing. Every append calls this automatically.
    ///
    /// A sync of the old file is not enough:
    /// - The last change-set may be torn. A frame after a torn one would make it look like damage. If the
    ///   torn frame were truncated in place, a crash before the next sync could bring back parts of it.
    /// - After a failed sync, the kernel may mark pages as clean that never reached the disk, so no later
    ///   sync writes them. A change-set appended after such pages would be acknowledged, but would follow a
    ///   hole after a crash.
    /// - A process may have been killed while it replaced `CURRENT`. The new `CURRENT` may then exist only in
    ///   the page cache.
    ///
    /// # Errors
    /// Those of [`Manifest::append`], and `Corruption` if the file's contents differ from what
    /// [`Manifest::open`] read.
    pub fn make_durable(&mut self) -> Result<(), ManifestError> {
        self.check_usable()?;
        if self.is_durable {
            return Ok(());
        }
        if planted_bug::is("old manifest continued after a torn end") {
            self.file = self.vfs.open(&self.dir.join(self.file_name()), IoMode::Buffered)?;
            self.is_durable = true;
            return Ok(());
        }
        self.copy().map_err(|e| self.poison(e))
    }

    /// Writes the whole state as one change-set to a new file, and removes the old file and all history files. The
    /// number of the last change-set does not change.
    ///
    /// # Errors
    /// Those of [`Manifest::append`].
    pub fn rewrite(&mut self) -> Result<(), ManifestError> {
        self.check_usable()?;
        let rewritten =
            if self.replaced.are_kept { self.rewrite_state() } else { self.rewrite_without_history() };
        rewritten.map_err(|e| self.poison(e))
    }

    /// Replaces the options ([`Identity::options`]). They are durable on return. This rewrites the manifest,
    /// because only the first change-set of a file contains the identity.
    ///
    /// # Errors
    /// Those of [`Manifest::append`].
    pub fn set_options(&mut self, options: BTreeMap<String, String>) -> Result<(), ManifestError> {
        self.check_usable()?;
        let old_options = std::mem::replace(&mut self.state.identity.options, options);
        self.rewrite().inspect_err(|_| self.state.identity.options = old_options)
    }

    /// Sets the number of the node, and removes the members, the checksum of the log and an unfinished transfer, also from earlier change-sets. Use this for a
    /// copied directory that no longer belongs to the cluster of its original. Durable on return.
    ///
    /// # Errors
    /// Those of [`Manifest::append`].
    pub fn leave_cluster(&mut self, node_id: u64) -> Result<(), ManifestError> {
        self.check_usable()?;
        self.state.identity.node_id = node_id;
        self.state.membership.clear();
        self.state.log_checksum = None;
        // The new cluster gives the revisions of the staged values to other writes.
        self.state.transfer = None;
        let staged = self.state.tables.values().filter(|table| table.is_staged()).map(|table| table.id);
        staged.collect::<Vec<_>>().into_iter().for_each(|id| drop(self.state.set_table(id, None)));
        self.rewrite()
    }

    /// Returns the contents of a manifest file for a copy of the directory in which all files are local. Programs
    /// without cold files can read it. `None` if the file in use is such a manifest.
    ///
    /// # Errors
    /// The state is too large for one change-set.
    pub fn without_cold_files(&self) -> Result<Option<Vec<u8>>, ManifestError> {
        self.has_cold_edits.then(|| self.all_local(self.clock.unix_ms())).transpose()
    }

    /// Returns what [`Manifest::without_cold_files`] does, with the date at which log time had its last recorded value.
    /// The [recorded log time](Manifest::recorded_log_time) of the copy then gives exactly `wall_offset_ms`, which is the
    /// wall clock minus log time.
    ///
    /// # Errors
    /// The state is too large for one change-set.
    #[doc(hidden)]
    pub fn dated_by_log_time(&self, wall_offset_ms: i64) -> Result<Vec<u8>, ManifestError> {
        let date = |step: &TimeStep| (u64::from(step.time) * 1000).saturating_add_signed(wall_offset_ms);
        self.all_local(self.state.times.last().map_or_else(|| self.clock.unix_ms(), date))
    }

    /// Returns a manifest file with the whole state, but without cold files, as one change-set of this date.
    fn all_local(&self, unix_ms: u64) -> Result<Vec<u8>, ManifestError> {
        let state = ManifestState { cold: ColdCatalog::default(), ..self.state.clone() };
        let frame = frame_of(&whole_state_change_set(&state, unix_ms))?;
        let end = format::FIRST_FRAME_AT + frame.len() as u64;
        let mut bytes = ManifestHeader::new(&state.identity, end).encode().to_vec();
        bytes.resize(format::FIRST_FRAME_AT as usize, 0);
        bytes.extend(frame);
        Ok(bytes)
    }

    /// Returns the edits that release the objects of the files that `edits` remove.
    fn releases(&self, edits: &[Edit]) -> Vec<Edit> {
        let release = |edit: &Edit| {
            let (Edit::DropSegment { segment } | Edit::RemapSegment { segment, .. }) = edit else {
                return None;
            };
            let owner = self.state.segments.get(segment).filter(|segment| !segment.remapped)?;
            let object = self.state.cold.object_of(owner.file)?;
            let state = ColdObjectState::Released { unix_s: self.clock.unix_ms() / 1000 };
            Some(Edit::ColdObject { object, state })
        };
        edits.iter().filter_map(release).collect()
    }

    fn next_change_set(&self, cause: &str, mut edits: Vec<Edit>) -> ChangeSet {
        edits.extend(self.releases(&edits));
        // The change-set that adds a file must also record its number as allocated. Otherwise `apply` refuses
        // the file, because an open after a crash could allocate the number again.
        let next_file = self.numbers.peek();
        let is_recorded = edits.iter().any(|edit| matches!(edit, Edit::NextFile(next) if *next >= next_file));
        if next_file > self.state.next_file && !is_recorded {
            edits.push(Edit::NextFile(next_file));
        }
        let number = self.state.number.saturating_add(1);
        ChangeSet { number, unix_ms: self.clock.unix_ms(), cause: cause.to_string(), edits }
    }

    fn write(&self, bytes: &[u8]) -> io::Result<()> {
        // One write and one sync. A crash between them may leave any part of the frame. The next open
        // recognises such a torn frame by its wrong CRC, and because no valid frame follows it.
        self.file.write_at(bytes, self.end)?;
        self.file.sync_data()
    }

    /// Returns true if most of the file is history: the file is longer than `max(rewrite_bytes_min,
    /// REWRITE_RATIO * encoded state)`. This limit needs an encoding of the whole state. So it is computed
    /// again only when the file is longer than the last limit.
    fn needs_rewrite(&mut self) -> Result<bool, ManifestError> {
        if self.end <= self.measure_above {
            return Ok(false);
        }
        let any_time = 0;
        let state_bytes = frame_of(&whole_state_change_set(&self.state, any_time))?.len() as u64;
        self.measure_above = self.rewrite_bytes_min.max(format::REWRITE_RATIO.saturating_mul(state_bytes));
        Ok(self.end > self.measure_above)
    }

    /// Writes the state to a new file, and makes that file the manifest in use.
    fn rewrite_state(&mut self) -> Result<(), ManifestError> {
        let number = self.numbers.allocate();
        let mut state = self.state.clone();
        state.next_file = state.next_file.max(self.numbers.peek());
        let bytes = frame_of(&whole_state_change_set(&state, self.clock.unix_ms()))?;
        let end = format::FIRST_FRAME_AT + bytes.len() as u64;
        let file =
            files::start_file(&*self.vfs, &self.dir, number, &ManifestHeader::new(&state.identity, end))?;
        files::remove_if_failed(&*self.vfs, file.path(), file.write_at(&bytes, format::FIRST_FRAME_AT))?;
        let old = self.switch_to(number, file, end)?;
        self.replaced.retire(&*self.vfs, &self.dir, old);
        self.state = state;
        Ok(())
    }

    fn rewrite_without_history(&mut self) -> Result<(), ManifestError> {
        self.replaced.remove_all(&*self.vfs, &self.dir)?;
        self.rewrite_state()?;
        // Otherwise a power loss could bring back the old manifest, and the next start would keep it as history.
        Ok(self.vfs.sync_dir(&self.dir)?)
    }

    /// Copies all frames to a new file, and makes that file the manifest in use.
    fn copy(&mut self) -> Result<(), ManifestError> {
        let number = self.numbers.allocate();
        let header = ManifestHeader::new(&self.state.identity, self.end);
        let file = files::start_file(&*self.vfs, &self.dir, number, &header)?;
        // Reads the old file again, and writes each frame at the same offset of the new one. In the old file,
        // the zeros after the last frame may be incomplete; `set_len` completes them in the new file.
        let copied = file
            .set_len(self.end)
            .map_err(ManifestError::from)
            .and_then(|()| files::scan(&*self.file, |frame| Ok(file.write_at(frame.bytes, frame.offset)?)));
        let rescan = files::remove_if_failed(&*self.vfs, file.path(), copied)?;
        if rescan.end != self.end || rescan.state != self.state {
            let why = "its contents have changed since it was opened";
            return Err(ManifestError::corruption(self.file.path(), rescan.end, why));
        }
        let old = self.switch_to(number, file, self.end)?;
        // If the removal fails, the old file is an orphan: `remove_orphans` deletes it after a later open.
        drop(self.vfs.remove(&self.dir.join(manifest_name(old))));
        Ok(())
    }

    /// Makes `CURRENT` name the new file, and returns the number of the old one. That file must keep its name until then:
    /// otherwise a power loss could bring back a `CURRENT` that names a missing file.
    fn switch_to(&mut self, number: u64, file: Arc<dyn File>, end: u64) -> Result<u64, ManifestError> {
        files::make_current(&*self.vfs, &self.dir, number, &*file)?;
        self.file = file;
        self.end = end;
        self.is_durable = true;
        Ok(std::mem::replace(&mut self.file_number, number))
    }

    fn check_usable(&self) -> Result<(), ManifestError> {
        match &self.poisoned {
            Some(why) => Err(ManifestError::Poisoned { why: why.clone() }),
            None => Ok(()),
        }
    }

    fn poison(&mut self, error: ManifestError) -> ManifestError {
        self.poisoned = Some(error.to_string());
        error
    }
}

fn frame_of(set: &ChangeSet) -> Result<Vec<u8>, InvalidEdit> {
    let payload = encode_change_set(set);
    let too_large = InvalidEdit::TooLarge { bytes: payload.len(), limit: format::PAYLOAD_BYTES_MAX as usize };
    encode_frame(&payload).ok_or(too_large)
}

/// Allocates file numbers, each only once. Clones share one counter.
///
/// The next [`crate::Manifest::append`] records the allocated numbers. A crash can leave a file whose number
/// was not recorded yet. So [`crate::Manifest::open`] starts above the number of every file in the directory.
#[derive(Clone, Debug)]
pub struct FileNumberAllocator(Arc<AtomicU64>);

impl FileNumberAllocator {
    /// Creates a counter that allocates `next` first.
    pub(crate) fn from(next: u64) -> Self {
        Self(Arc::new(AtomicU64::new(next)))
    }

    /// Creates a counter that starts at `next`, or above the highest file number among `entries` if that is
    /// higher.
    pub(crate) fn above(next: u64, entries: &[DirEntry]) -> Self {
        let numbers = Self::from(next);
        for entry in entries {
            if let Some(n) = names::parse(&entry.name).and_then(FileName::number) {
                numbers.raise_to(n.saturating_add(1));
            }
        }
        numbers
    }

    /// Allocates the next number. Any thread may call this; it never waits for the manifest.
    #[must_use]
    pub fn allocate(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the next number without allocating it.
    pub(crate) fn peek(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Makes `next` the next number, unless the counter is higher already.
    pub(crate) fn raise_to(&self, next: u64) {
        self.0.fetch_max(next, Ordering::Relaxed);
    }
}
