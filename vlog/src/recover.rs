//! Recovers the log from its segments, beginning with the first segment whose entries are not all in tables.
//!
//! Each group names the durable end of the log at the time when the group was written. An invalid group below
//! the highest such end is damage. Above that end, an invalid group is a torn tail, and the log is cut there.
//!
//! After damage, the log opens only if recovery needs none of the damaged bytes: they are values of flushed entries, or
//! the rest of the segment makes up for them (`behind_damage.rs`).
//!
//! The manifest records the cut before the first new acknowledgement. Nothing is appended to the cut segment:
//! every open begins a new segment in a new epoch. So the groups after a cut can never become valid again.

mod behind_damage;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_vfs::{File, IoMode, Vfs, planted_bug};

use crate::entry::{Entry, Payload, Position};
use crate::error::VlogError;
use crate::format::NUMBER_MAX;
use crate::format::footer::SegmentSummary;
use crate::format::header::HardState;
use crate::format::record::{is_large, separate_value};
use crate::index::LogIndex;
use crate::options::{SealedSegment, SegmentDescriptor, SegmentKind};
use crate::scan::verify::refuse_damage;
use crate::scan::{Record, ScanEnd, ScannedGroup, SegmentScanner};

/// Offset of the segment header, for errors that concern a whole segment.
const HEADER_AT: u32 = 0;

/// Input of recovery.
#[derive(Clone, Debug, Default)]
pub struct RecoverInput {
    /// All segments, oldest first.
    pub segments: Vec<SegmentDescriptor>,
    /// First segment whose records are read. Of earlier segments, only the summaries are used.
    pub replay_from: u64,
    /// The last purged entry. Entries up to this one may be missing.
    pub purged: Option<Position>,
    /// Minimum length of a large value, in bytes. Replayed entries have pointers instead of large values.
    pub separate_bytes_min: u64,
    /// True to make the recovered end durable, because new entries will follow it. False for read-only tools.
    pub durable: bool,
}

/// Receives the records that recovery reads, in log order.
pub trait ReplayHandler {
    /// Error type of the handler.
    type Error: From<VlogError>;
    /// Receives the next entry, with pointers instead of large values. If there was an entry at this index,
    /// that entry and all later ones are void.
    fn entry(&mut self, entry: Entry) -> Result<(), Self::Error>;
    /// Receives the next entry as [`ReplayHandler::entry`] does, and its [checksum](Entry::record_checksum).
    fn entry_with_checksum(&mut self, entry: Entry, _checksum: u32) -> Result<(), Self::Error> {
        self.entry(entry)
    }
    /// Entries from this index on are void. None of them is committed.
    fn truncate(&mut self, next: u64) -> Result<(), Self::Error>;
    /// Entries below this index are committed.
    fn committed(&mut self, next: u64) -> Result<(), Self::Error>;
    /// Returns the index of the last entry that the handler does not need, because it is in tables. If such entries are
    /// damaged, recovery may leave them out. `None`: each damage is an error.
    #[doc(hidden)]
    fn flushed(&self) -> Option<u64> {
        None
    }
    /// Returns false if the owner of the log does not vote, so that no damage can hide a vote.
    #[doc(hidden)]
    fn has_votes(&self) -> bool {
        true
    }
}

/// Result of recovery.
#[derive(Debug)]
pub struct Recovered {
    /// Vote and positions of the log.
    pub end: HardState,
    /// Summary of the newest segment of the log, if that segment was not complete. [`crate::Vlog::start`]
    /// records it in the manifest.
    pub sealed: Option<SealedSegment>,
    /// File, offset and reason of the cut, if the last segment ended with an unfinished write.
    pub torn: Option<String>,
    /// Bytes that fill the groups of the replayed segments up to whole blocks.
    pub padding_bytes: u64,
    /// First damage of each segment that recovery has read in spite of it.
    #[doc(hidden)]
    pub damages: Vec<VlogError>,
    pub(crate) index: LogIndex,
    pub(crate) segments: Vec<SegmentDescriptor>,
    /// Segment and offset of the durable end of the log.
    pub(crate) durable_end: (u64, u64),
}

impl Recovered {
    /// Returns the summary of a segment, from the manifest or from this recovery.
    pub(crate) fn summary_of<'a>(&'a self, segment: &'a SegmentDescriptor) -> Option<&'a SegmentSummary> {
        let found = self.sealed.as_ref().filter(|sealed| sealed.segment == segment.identity.segment);
        segment.sealed.as_ref().or(found.map(|sealed| &sealed.summary))
    }
}

/// Reads the log, and passes its records to `replay`.
pub fn recover<R: ReplayHandler>(
    vfs: &Arc<dyn Vfs>,
    input: RecoverInput,
    replay: &mut R,
) -> Result<Recovered, R::Error> {
    check_input(&input)?;
    let newest = input.segments.iter().rfind(|segment| segment.kind == SegmentKind::Log);
    let mut log = Recovery {
        newest: newest.map_or(0, |segment| segment.identity.segment),
        damages: Vec::new(),
        index: LogIndex::default(),
        end: HardState { purged: input.purged, ..Default::default() },
        floor_next: input.purged.map(|purged| purged.index + 1),
        separate_bytes_min: input.separate_bytes_min,
        durable: input.durable,
        padding_bytes: 0,
        replay,
    };
    let (mut sealed, mut torn, mut durable_end) = (None, None, (0, 0));
    for segment in input.segments.iter().filter(|segment| segment.kind == SegmentKind::Log) {
        let number = segment.identity.segment;
        match &segment.sealed {
            Some(summary) if number < input.replay_from => {
                let first = summary.first_index.unwrap_or_default();
                log.check_no_gap(&segment.path, HEADER_AT, first)?;
                log.index.load(number, summary);
                durable_end = (number, summary.end);
            }
            Some(_) => {
                let (end, _never_torn) = log.scan(vfs, segment)?;
                durable_end = (number, end);
                log.index.drop_offsets(number);
            }
            None => {
                // This is the newest segment of the log. It has no footer, or the manifest does not know of it
                // yet. So its entry offsets stay in memory until `Vlog::start` begins the next segment.
                let (end, torn_tail) = log.scan(vfs, segment)?;
                durable_end = (number, end);
                let summary = SegmentSummary { end, cut: true, ..log.index.summary(number) };
                sealed = Some(SealedSegment { segment: number, summary });
                torn = torn_tail;
            }
        }
    }
    if let Some(purged) = input.purged {
        log.index.purge(purged);
        // Purged entries were committed, even if no group says so.
        log.replay.committed(purged.index + 1)?;
        log.end.committed_next = log.end.committed_next.max(purged.index + 1);
    }
    log.end.last = log.index.last();
    let Recovery { index, end, padding_bytes, damages, .. } = log;
    Ok(Recovered { end, sealed, torn, index, segments: input.segments, durable_end, padding_bytes, damages })
}

/// Refuses numbers that would overflow. The input comes from a file, too: the caller's catalog.
fn check_input(input: &RecoverInput) -> Result<(), VlogError> {
    for SegmentDescriptor { identity, path, sealed, .. } in &input.segments {
        let fits = |summary: &SegmentSummary| {
            summary.first_index <= summary.last_index
                && summary.end.max(summary.last_index.unwrap_or(0)) <= NUMBER_MAX
        };
        if identity.segment > NUMBER_MAX || !sealed.as_ref().is_none_or(fits) {
            let why = "the manifest has a number for this segment that makes no sense";
            return Err(VlogError::corruption(path, u64::from(HEADER_AT), why));
        }
    }
    if input.purged.is_some_and(|purged| purged.index > NUMBER_MAX) {
        return Err(VlogError::corruption(Path::new("manifest"), 0, "the purge floor makes no sense"));
    }
    Ok(())
}

/// Returns the highest change-set number in the valid groups of a segment. The numbers only grow. So the
/// newest segment has the highest number of the whole log.
pub fn scan_newest_change_set(vfs: &Arc<dyn Vfs>, segment: &SegmentDescriptor) -> Result<u64, VlogError> {
    let end = segment.sealed.as_ref().map(|summary| summary.end);
    let mut scanner = SegmentScanner::open(&**vfs, &segment.path, end)?;
    scanner.check_identity(&segment.identity)?;
    let mut newest = scanner.header().log_state.change_set;
    loop {
        match scanner.next_group()? {
            Ok(found) => newest = newest.max(found.header.change_set),
            Err(ScanEnd::Broken { .. }) => scanner.skip_damage()?,
            Err(ScanEnd::Complete { .. }) => return Ok(newest),
        }
    }
}

struct Recovery<'a, R> {
    /// Number of the last segment of the log.
    newest: u64,
    damages: Vec<VlogError>,
    index: LogIndex,
    end: HardState,
    /// First index above the purge floor. `None` if nothing was purged; the log may then begin at any index.
    floor_next: Option<u64>,
    separate_bytes_min: u64,
    durable: bool,
    padding_bytes: u64,
    replay: &'a mut R,
}

impl<R: ReplayHandler> Recovery<'_, R> {
    /// Reads one segment. Returns its end, and the reason of the cut if its tail was torn.
    fn scan(
        &mut self,
        vfs: &Arc<dyn Vfs>,
        segment: &SegmentDescriptor,
    ) -> Result<(u64, Option<String>), R::Error> {
        if self.durable && segment.sealed.is_none() {
            // New entries will follow the recovered ones. So the recovered ones must survive a power loss
            // just after this recovery.
            make_tail_durable(&**vfs, &segment.path)?;
        }
        let limit = segment.sealed.as_ref().map(|summary| summary.end);
        let mut scanner = SegmentScanner::open(&**vfs, &segment.path, limit)?;
        scanner.check_identity(&segment.identity)?;
        self.apply_header(&segment.path, &scanner.header().log_state.clone())?;
        self.index.open(segment.identity.segment);
        loop {
            match scanner.next_group()? {
                Ok(found) => {
                    self.apply_group(&segment.path, segment.identity.segment, found, scanner.checksums())?
                }
                Err(ScanEnd::Complete { offset }) => {
                    if let Some(limit) = limit.filter(|limit| offset < *limit) {
                        let why = format!("the file ends here, but was durable up to {limit}");
                        return Err(VlogError::corruption(&segment.path, offset, why).into());
                    }
                    return Ok((offset, None));
                }
                Err(ScanEnd::Broken { offset, why, is_stale }) => {
                    // Returns an error if the group was durable, because it is then damaged, not torn.
                    let torn = match refuse_damage(&mut scanner, &segment.path, offset, why, limit) {
                        Err(damage @ VlogError::Corruption { .. }) => {
                            match self.pass_damage(&mut scanner, segment, damage)? {
                                Some(end) => return Ok((end, None)),
                                None => continue,
                            }
                        }
                        torn => torn?,
                    };
                    let Some(why) = torn else { continue };
                    // The log ends at `offset`, but not with a torn write: unused space follows.
                    if is_stale {
                        return Ok((offset, None));
                    }
                    let name = crate::error::file_name(&segment.path);
                    return Ok((offset, Some(format!("{name}, offset {offset}: {why}"))));
                }
            }
        }
    }

    /// Returns the damage of the next group as an error, unless recovery can do without the damaged bytes. Otherwise returns
    /// the end of the segment if that was reached, and `None` if the scan can continue with this group.
    fn pass_damage(
        &mut self,
        scanner: &mut SegmentScanner,
        segment: &SegmentDescriptor,
        damage: VlogError,
    ) -> Result<Option<u64>, R::Error> {
        let Some(flushed_next) = self.replay.flushed().map(|last| last.saturating_add(1)) else {
            return Err(damage.into());
        };
        scanner.accept_damaged_values_below(flushed_next);
        let mut end = None;
        if !scanner.is_valid_now()? {
            end = self.read_behind_damage(scanner, segment, flushed_next)?;
            if end.is_none() {
                return Err(damage.into());
            }
        }
        self.damages.push(damage);
        Ok(end)
    }

    /// Applies the state of the log that a segment header contains.
    fn apply_header(&mut self, path: &Path, log_state: &HardState) -> Result<(), R::Error> {
        // The record of a truncation may be in an earlier segment, which recovery does not read. So the
        // truncation is derived from this header: it has the last entry of the log at the time when the
        // segment began.
        let next = log_state.last.map_or(0, |last| last.index + 1);
        self.check_no_gap(path, HEADER_AT, next)?;
        if next < self.index.next_index() && !planted_bug::is("truncation in a header not replayed") {
            self.index.truncate(next);
            self.replay.truncate(next)?;
        }
        self.end.vote = log_state.vote.or(self.end.vote);
        self.end.change_set = self.end.change_set.max(log_state.change_set);
        self.advance_committed(log_state.committed_next)
    }

    fn apply_group(
        &mut self,
        path: &Path,
        segment: u64,
        found: ScannedGroup,
        checksums: &[u32],
    ) -> Result<(), R::Error> {
        for ((offset, _, record), checksum) in found.records.into_iter().zip(checksums) {
            match record {
                Record::Entry(entry, op_offsets) => {
                    let entry = self.index_entry(path, segment, offset, entry, &op_offsets)?;
                    self.replay.entry_with_checksum(entry, *checksum)?;
                }
                Record::Vote(vote) => self.end.vote = Some(vote),
                Record::Truncate(_) if planted_bug::is("truncation not replayed") => {}
                Record::Truncate(next) => {
                    self.index.truncate(next);
                    self.replay.truncate(next)?;
                }
                Record::Footer => {}
                Record::Values(_) => {
                    let why = "a record of values in a segment of the log";
                    return Err(VlogError::corruption(path, u64::from(offset), why).into());
                }
            }
        }
        self.padding_bytes += u64::from(found.header.length - found.header.used);
        self.end.change_set = self.end.change_set.max(found.header.change_set);
        let known_next = self.index.next_index().max(self.floor_next.unwrap_or_default());
        if found.header.committed_next > known_next {
            let why = format!(
                "entries below {} are said to be committed, but the log ends at {}",
                found.header.committed_next,
                self.index.next_index()
            );
            return Err(VlogError::corruption(path, found.offset, why).into());
        }
        self.advance_committed(found.header.committed_next)
    }

    /// Adds an entry to the index. Returns it with pointers instead of large values.
    fn index_entry(
        &mut self,
        path: &Path,
        segment: u64,
        offset: u32,
        entry: Entry,
        op_offsets: &[u32],
    ) -> Result<Entry, VlogError> {
        self.check_no_gap(path, offset, entry.at.index)?;
        self.index.push(segment, offset, &entry);
        Ok(self.with_pointers(segment, entry, op_offsets))
    }

    /// Replaces the large values of an entry by pointers.
    fn with_pointers(&self, segment: u64, mut entry: Entry, op_offsets: &[u32]) -> Entry {
        if let Payload::Ops(ops) = &mut entry.payload {
            for (op, offset) in ops.iter_mut().zip(op_offsets) {
                if is_large(op, self.separate_bytes_min) {
                    *op = separate_value(op, segment, *offset, self.separate_bytes_min);
                }
            }
        }
        entry
    }

    /// Returns an error if entries before `index` are missing. At or below the purge floor they may be
    /// missing: their segments were deleted, or a snapshot replaced them.
    fn check_no_gap(&self, path: &Path, offset: u32, index: u64) -> Result<(), VlogError> {
        let may_begin_anywhere = self.index.last().is_none() && self.floor_next.is_none();
        let next = self.index.next_index().max(self.floor_next.unwrap_or_default());
        if may_begin_anywhere || index <= next {
            return Ok(());
        }
        let why = format!("entry {index} follows where {next} should: entries are missing");
        Err(VlogError::corruption(path, u64::from(offset), why))
    }

    fn advance_committed(&mut self, next: u64) -> Result<(), R::Error> {
        if next > self.end.committed_next {
            self.end.committed_next = next;
            self.replay.committed(next)?;
        }
        Ok(())
    }
}

/// Bytes that are copied at a time.
const COPY_BYTES: u64 = 1 << 20;

/// Makes the newest segment of the log durable, with exactly the contents that the caller will read.
///
/// A killed process may have left data that is only in the page cache. A sync writes such data to the disk.
///
/// After a failed sync, the page cache may have data that never reached the disk, but counts as clean. No
/// later sync writes such data: it can be read until the next power loss, and is then lost. Direct I/O
/// bypasses the page cache, so it does not return this data. Without direct I/O, the file is copied, and the
/// synced copy replaces it.
fn make_tail_durable(vfs: &dyn Vfs, path: &Path) -> Result<(), VlogError> {
    if planted_bug::is("recovered end of the log not synced") {
        return Ok(());
    }
    let file = vfs.open(path, IoMode::Direct)?;
    file.sync_data()?;
    if file.is_direct() || planted_bug::is("recovered end of the log read from the page cache") {
        return Ok(());
    }
    let copy = copy_name(path);
    // An earlier attempt, which a crash has interrupted, may have left a copy.
    if vfs.exists(&copy)? {
        vfs.remove(&copy)?;
    }
    write_copy(vfs, path, &*vfs.create(&copy, IoMode::Buffered)?)?;
    // The copy is synced before the rename. So after a crash, `path` names a complete file: the old one or
    // the copy. The directory is synced before the caller relies on the contents.
    vfs.rename(&copy, path)?;
    path.parent().map_or(Ok(()), |dir| Ok(vfs.sync_dir(dir)?))
}

/// Returns the name of the copy. After a crash, a file with this name is an orphan.
fn copy_name(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    name.into()
}

fn write_copy(vfs: &dyn Vfs, from: &Path, to: &dyn File) -> Result<(), VlogError> {
    let from = vfs.open_read(from, IoMode::Buffered)?;
    let (len, mut at) = (from.len()?, 0);
    let mut buffer = vec![0; COPY_BYTES.min(len) as usize];
    while at < len {
        buffer.truncate((len - at).min(COPY_BYTES) as usize);
        from.read_exact_at(&mut buffer, at)?;
        to.write_at(&buffer, at)?;
        at += buffer.len() as u64;
    }
    Ok(to.sync_data()?)
}
