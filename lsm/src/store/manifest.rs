//! The manifest, shared by the engine and the log. Records one change-set at a time, allocates file numbers,
//! and tells the log which change-sets are durable.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use kv_manifest::history::JobRecord;
use kv_manifest::{
    Edit, FileNumberAllocator, LogPosition, Manifest, ManifestDump, ManifestState, SealedInfo, SegmentMeta,
    TableMeta, dump_manifest, names,
};
use kv_vfs::{Clock, Vfs};
use kv_vlog::{
    NextFile, OpenedSegment, Position, SealedSegment, SegmentCatalog, SegmentDescriptor, SegmentIdentity,
    SegmentKind, SegmentSummary, Vlog,
};
use parking_lot::{Mutex, MutexGuard};

use super::bursts::WriteBurst;
use super::history_inbox::HistoryInbox;
use super::totals::SegmentTotals;
use crate::error::StoreError;
use crate::gc::parts::PartCounter;
use crate::options::Options;

/// Manifest with a lock, and the log that it informs.
#[derive(Debug)]
pub struct SharedManifest {
    vfs: Arc<dyn Vfs>,
    pub(super) clock: Arc<dyn Clock>,
    dir: PathBuf,
    options: Options,
    manifest: Mutex<Manifest>,
    numbers: FileNumberAllocator,
    log: OnceLock<Weak<Vlog>>,
    /// Corrects the references in the manifest.
    pub(crate) parts: PartCounter,
    /// Lock order: after `manifest`.
    totals: Mutex<SegmentTotals>,
    /// Lock order: after `manifest`.
    pub(super) history: HistoryInbox,
    burst: Mutex<WriteBurst>,
}

/// Contents of the manifest for a checkpoint.
pub(crate) struct ManifestCopy {
    pub name: String,
    pub manifest: Vec<u8>,
    pub current: Vec<u8>,
    pub state: ManifestState,
    /// Segments that are not complete, each with the offset up to which it is written.
    pub open: Vec<(u64, u64)>,
}

/// Purpose of a copy of the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CopyKind {
    /// The copy gets the stubs of cold files.
    Checkpoint,
    /// The copy gets cold files as segments.
    Backup {
        /// Wall clock minus log time, if the copy must tell it.
        wall_offset_ms: Option<i64>,
    },
}

impl SharedManifest {
    pub(crate) fn new(
        vfs: Arc<dyn Vfs>,
        clock: Arc<dyn Clock>,
        dir: &Path,
        options: Options,
        manifest: Manifest,
    ) -> Self {
        Self {
            vfs,
            clock,
            dir: dir.into(),
            options,
            numbers: manifest.file_numbers(),
            manifest: Mutex::new(manifest),
            log: OnceLock::new(),
            parts: PartCounter::default(),
            totals: Mutex::default(),
            history: HistoryInbox::default(),
            burst: Mutex::default(),
        }
    }

    /// Sets the log that is told the number of each durable change-set.
    pub(crate) fn attach(&self, log: &Arc<Vlog>) {
        self.log.get_or_init(|| Arc::downgrade(log));
    }

    /// Returns a file number that was never used.
    pub(crate) fn allocate_file_number(&self) -> u64 {
        self.numbers.allocate()
    }

    /// Makes edits durable as one change-set, and returns its number. `cause` is recorded with it.
    pub(crate) fn commit(&self, cause: &str, edits: Vec<Edit>) -> Result<u64, StoreError> {
        self.append(self.manifest.lock(), cause, edits, None)
    }

    /// Commits the result of a flush, a compaction or a GC job that began at the monotonic time `began`. Its record gets
    /// the duration, and is stored later.
    pub(crate) fn commit_job(
        &self,
        cause: &str,
        edits: Vec<Edit>,
        began: Duration,
        record: JobRecord,
    ) -> Result<(), StoreError> {
        let duration_ms = self.clock.monotonic().saturating_sub(began).as_millis() as u64;
        self.append(self.manifest.lock(), cause, edits, Some(JobRecord { duration_ms, ..record })).map(drop)
    }

    fn append(
        &self,
        mut manifest: MutexGuard<'_, Manifest>,
        cause: &str,
        edits: Vec<Edit>,
        job: Option<JobRecord>,
    ) -> Result<u64, StoreError> {
        let number = manifest.append(cause, edits)?;
        if self.options.manifest_history_age.is_some() {
            self.history.post(manifest.take_history_files(), job.map(|job| (number, job)));
        }
        drop(manifest);
        if let Some(log) = self.log.get().and_then(Weak::upgrade) {
            log.note_change_set(number);
        }
        Ok(number)
    }

    /// Commits the edits that `edits` derives from the current state, unless there are none. No other change-set comes in
    /// between.
    pub(crate) fn commit_with(
        &self,
        cause: &str,
        edits: impl FnOnce(&ManifestState) -> Vec<Edit>,
    ) -> Result<(), StoreError> {
        let manifest = self.manifest.lock();
        let edits = edits(manifest.state());
        if !edits.is_empty() {
            self.append(manifest, cause, edits, None)?;
        }
        Ok(())
    }

    /// Returns an error if the manifest ends before this change-set, which is known to have been durable.
    pub(crate) fn require(&self, number: u64) -> Result<(), StoreError> {
        Ok(self.manifest.lock().require(number)?)
    }

    /// Syncs the change-sets that were read at the start: some may be only in the page cache. With `options`,
    /// records these options in place of the old ones.
    pub(crate) fn make_durable(&self, options: Option<BTreeMap<String, String>>) -> Result<(), StoreError> {
        let mut manifest = self.manifest.lock();
        let done = match options {
            Some(options) => manifest.set_options(options),
            None => manifest.make_durable(),
        };
        done.map_err(StoreError::from)
    }

    /// See [`Manifest::tidy_history`].
    pub(crate) fn tidy_history(&self, orphans: &[String]) {
        self.manifest.lock().tidy_history(orphans);
    }

    /// Reads the manifest and the file that names it, and returns their length. If they are damaged, writes both anew, and
    /// returns the damage.
    pub(crate) fn verify(&self) -> Result<u64, StoreError> {
        let length = |found: &ManifestDump| found.change_sets.iter().map(|set| set.length).sum();
        // First without the lock: a large manifest takes seconds, and the log needs the lock for each new segment.
        let durable = self.with_state(|state| state.number);
        if let Ok(found) = dump_manifest(&*self.vfs, &self.dir)
            && found.state.number >= durable
        {
            return Ok(length(&found));
        }
        // A rewrite may have replaced the file during the read.
        let mut manifest = self.manifest.lock();
        let damage = match dump_manifest(&*self.vfs, &self.dir) {
            Ok(found) if found.state.number == manifest.state().number => return Ok(length(&found)),
            Ok(_) => {
                StoreError::Damaged(format!("{}: the last change-sets are damaged", manifest.file_name()))
            }
            Err(error) => StoreError::from(error),
        };
        if damage.is_damage() {
            manifest.rewrite()?;
        }
        Err(damage)
    }

    /// Returns a copy of the current state.
    pub(crate) fn state(&self) -> ManifestState {
        self.manifest.lock().state().clone()
    }

    /// Calls `f` with the current state, while the manifest is locked.
    pub(crate) fn with_state<T>(&self, f: impl FnOnce(&ManifestState) -> T) -> T {
        f(self.manifest.lock().state())
    }

    /// Returns manifest and log end for a checkpoint. Both belong together: no change-set can come in
    /// between. `written` returns the offset up to which a segment is written.
    pub(crate) fn copy(
        &self,
        kind: CopyKind,
        written: impl Fn(u64) -> u64,
    ) -> Result<ManifestCopy, StoreError> {
        let manifest = self.manifest.lock();
        let (state, name) = (manifest.state().clone(), manifest.file_name());
        let vfs = &*self.vfs;
        let read = |name: &str| vfs.read_all(&self.dir.join(name), u64::MAX);
        let all_local = match kind {
            CopyKind::Checkpoint => None,
            CopyKind::Backup { wall_offset_ms: None } => manifest.without_cold_files()?,
            CopyKind::Backup { wall_offset_ms: Some(offset) } => Some(manifest.dated_by_log_time(offset)?),
        };
        let (current, bytes) = (read(names::CURRENT)?, all_local.map_or_else(|| read(&name), Ok)?);
        let open = state.segments.values().filter(|segment| segment.sealed.is_none());
        let open = open.map(|segment| (segment.segment, written(segment.segment))).collect();
        Ok(ManifestCopy { name, manifest: bytes, current, state, open })
    }

    /// Returns a new segment file for a store that has, or soon will have, at least `live_bytes_min` bytes of values.
    pub(crate) fn next_file_for(&self, live_bytes_min: u64) -> NextFile {
        let live_bytes = self.live_bytes().max(live_bytes_min);
        self.new_file(self.options.segment_bytes_for(live_bytes, self.available_bytes()))
    }

    fn new_file(&self, bytes: u64) -> NextFile {
        let file = self.allocate_file_number();
        NextFile { file, path: self.dir.join(names::segment_name(file)), bytes }
    }

    /// Returns the free disk space. If it cannot be read, assumes that there is enough.
    fn available_bytes(&self) -> u64 {
        self.vfs.space(&self.dir).map_or(u64::MAX, |space| space.available)
    }

    /// Bytes of values that tables point to.
    pub(crate) fn live_bytes(&self) -> u64 {
        let parts = self.parts.last();
        self.with_state(|state| parts.live_bytes(state))
    }

    /// Part of [`SharedManifest::live_bytes`] that is on the disk.
    pub(crate) fn local_live_bytes(&self) -> u64 {
        self.live_bytes().saturating_sub(self.cold_live_bytes())
    }

    /// Part of [`SharedManifest::live_bytes`] that is in cold files, by [`SharedManifest::recent_totals`].
    pub(crate) fn cold_live_bytes(&self) -> u64 {
        let has_cold_files = self.with_state(|state| state.cold.files().next().is_some());
        if has_cold_files { self.recent_totals().cold_live_bytes } else { 0 }
    }

    /// Returns [`SharedManifest::totals`]. In a large store with value disks, they may be some seconds old: a server asks
    /// several times a second, and each move changes them.
    pub(crate) fn recent_totals(&self) -> SegmentTotals {
        if self.options.cold.disks.is_some() {
            let totals = self.totals.lock();
            if totals.serves_as_estimate(self.clock.monotonic()) {
                return totals.clone();
            }
        }
        self.totals()
    }

    /// Returns sums over all segments. Takes time for each segment only after a change.
    pub(crate) fn totals(&self) -> SegmentTotals {
        let parts = self.parts.last();
        self.with_state(|state| {
            let mut totals = self.totals.lock();
            totals.update(state, &parts, self.clock.monotonic());
            totals.clone()
        })
    }

    /// Returns false if the table is known to point to none of these segments.
    pub(crate) fn may_point_to(&self, table: u64, segments: &BTreeSet<u64>) -> bool {
        self.with_state(|state| {
            let points_to = |table: &TableMeta, segment| {
                table.refs.binary_search_by_key(segment, |refs| refs.segment).is_ok()
            };
            state
                .tables
                .get(&table)
                .is_none_or(|table| segments.iter().any(|segment| points_to(table, segment)))
        })
    }
}

impl SegmentCatalog for SharedManifest {
    fn next_file(&self) -> NextFile {
        let (live_bytes, available) = (self.live_bytes(), self.available_bytes());
        let choose = |for_rate| self.options.segment_bytes_from(for_rate, live_bytes, available);
        self.new_file(self.burst.lock().next_bytes(self.clock.monotonic(), choose))
    }

    fn record(&self, sealed: Option<SealedSegment>, opened: Option<OpenedSegment>) -> io::Result<u64> {
        let cause = match (&sealed, &opened) {
            (Some(sealed), Some(_)) if !sealed.summary.cut => "roll",
            // No segment ends now, or recovery has ended one after an unclean stop (`cut`).
            (_, Some(_)) => "open",
            (_, None) => "close",
        };
        let mut edits = Vec::new();
        if let Some(SealedSegment { segment, summary }) = sealed {
            edits.push(Edit::SealSegment { segment, info: to_info(summary) });
        }
        if let Some(OpenedSegment { segment, file, generation, epoch }) = opened {
            if self.with_state(|state| state.epoch) < epoch {
                edits.push(Edit::Epoch(epoch));
            }
            edits.push(Edit::OpenSegment { segment, file, generation, epoch });
        }
        self.commit(cause, edits).map_err(io::Error::other)
    }
}

fn to_info(summary: SegmentSummary) -> SealedInfo {
    SealedInfo {
        end: summary.end,
        first_index: summary.first_index,
        last_index: summary.last_index,
        terms: summary.terms.into_iter().map(to_manifest).collect(),
        values: summary.values,
        value_bytes: summary.value_bytes,
        cut: summary.cut,
    }
}

fn to_summary(info: &SealedInfo) -> SegmentSummary {
    SegmentSummary {
        end: info.end,
        first_index: info.first_index,
        last_index: info.last_index,
        terms: info.terms.iter().map(from_manifest).collect(),
        values: info.values,
        value_bytes: info.value_bytes,
        cut: info.cut,
    }
}

pub(crate) fn to_manifest(at: Position) -> LogPosition {
    LogPosition { term: at.term, index: at.index }
}

#[doc(hidden)]
pub fn from_manifest(at: &LogPosition) -> Position {
    Position { term: at.term, index: at.index }
}

/// Describes the file that holds the values of a segment. After value GC has moved them, this is the file of
/// another segment, its owner.
pub fn segment_input(dir: &Path, state: &ManifestState, segment: &SegmentMeta) -> SegmentDescriptor {
    let owner = state.owner_of(segment.file).unwrap_or(segment);
    let kind = match owner.kind {
        kv_manifest::SegmentKind::Log => SegmentKind::Log,
        kv_manifest::SegmentKind::Values => SegmentKind::Values,
    };
    SegmentDescriptor {
        kind,
        identity: SegmentIdentity {
            cluster_id: state.identity.cluster_id,
            incarnation: state.identity.incarnation,
            group_id: state.identity.group_id,
            segment: owner.segment,
            file: owner.file,
            generation: owner.generation,
            epoch: owner.epoch,
        },
        path: dir.join(names::segment_name(owner.file)),
        sealed: owner.sealed.as_ref().map(to_summary),
    }
}

/// Returns the edit that records that all entries up to `at` are in tables, with the membership as of
/// `at`.
pub(crate) fn flushed_edit(at: Position, membership: Option<&(Position, Bytes)>) -> Edit {
    Edit::Flushed { position: to_manifest(at), membership: encode_membership(membership) }
}

/// Returns the edit that records the running checksum of the log up to `at`, if it is known.
pub(crate) fn checksum_edit(at: Position, checksum: Option<u64>) -> Option<Edit> {
    checksum.map(|checksum| Edit::LogChecksum(kv_manifest::LogChecksum { index: at.index, checksum }))
}

/// Encodes a membership as `[term u64][index u64][blob]`, little-endian; `None` as no bytes.
fn encode_membership(membership: Option<&(Position, Bytes)>) -> Vec<u8> {
    let Some((at, blob)) = membership else { return Vec::new() };
    [&at.term.to_le_bytes()[..], &at.index.to_le_bytes()[..], &blob[..]].concat()
}

/// Decodes the result of `encode_membership`.
pub fn decode_membership(bytes: &[u8]) -> Result<Option<(Position, Bytes)>, StoreError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let too_short = || StoreError::Damaged("the membership in the manifest is cut short".into());
    let (term, rest) = bytes.split_first_chunk::<8>().ok_or_else(too_short)?;
    let (index, blob) = rest.split_first_chunk::<8>().ok_or_else(too_short)?;
    let at = Position { term: u64::from_le_bytes(*term), index: u64::from_le_bytes(*index) };
    Ok(Some((at, Bytes::copy_from_slice(blob))))
}
