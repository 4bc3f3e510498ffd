//! A GC job: finds the live values of some files, copies them into a new file, and records their new locations
//! in the manifest.
//!
//! ```text
//! find live references in all tables -> copy values (short ones in key order) -> write remap (old to new location)
//!     -> sync file and directory -> check newer tables -> one change-set -> redirect reads
//!     -> delete old files after their last read
//! ```

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kv_manifest::history::JobRecord;
use kv_manifest::{Edit, ManifestState, names};
use kv_vfs::{Yielder, planted_bug};
use kv_vlog::format::OP_HEADER_BYTES;
use kv_vlog::{
    Codec, RemapEntry, SegmentCatalog, SegmentIdentity, SegmentSummary, ValueReader, ValueRecord,
    ValueRecordHeader, ValueSegmentWriter,
};
use parking_lot::Mutex;

use super::live_references::LiveReferences;
use super::references::ReferenceCache;
use super::state::{FileReservation, GcStats};
use super::usage::{Eligibility, eligibility};
use crate::error::StoreError;
use crate::heal::lost_values::{PointerLocation, ValueCopy};
use crate::heal::relocated::RelocatedValues;
use crate::key::{InternalValue, ValuePointer};
use crate::store::StoreInner;
use crate::store::pins::{ObsoleteFile, PendingDeletion, Pin, PinOwner};
use crate::store::progress::WorkProgress;
use crate::store::view::Levels;

/// Maximum memory for keys while values are sorted by key. If there are more bytes of keys, only the
/// beginning of each key is compared. That is safe, because the order only affects the speed of scans.
const KEYS_BYTES_MAX: usize = 64 << 20;
/// Bytes of a key that are always compared.
const KEY_BYTES_MIN: usize = 16;
/// Values that are longer on average, in bytes, are copied in the order of their files. Scans read them one by one anyway,
/// and key order would cost a seek for each.
const SORTED_VALUE_BYTES_MAX: u64 = 16 << 10;

/// A GC job in progress. It changes nothing before [`GcJob::finish`]. If it is dropped earlier, it deletes
/// the new file.
///
/// Memory: 28 bytes for each reference, 24 bytes and the key for each value, and one group of the new file.
/// All keys together take at most 64 MiB, or 16 bytes each if that is more.
pub struct GcJob {
    shared: Arc<StoreInner>,
    /// Keeps the files that the job reads. A view would do that, too, but also keep memtables. `None` for cold
    /// files, which their readers keep: a pin would keep all obsolete files while the job waits for the object store.
    _pin: Option<Pin>,
    _reservation: FileReservation,
    /// Files that the job collects.
    victims: Vec<Victim>,
    /// References in tables and memtables that point to values in these files.
    live_references: LiveReferences,
    /// The same references, each with the current location of its value. Several may lead to the same value.
    located_references: Vec<LocatedReference>,
    /// Live values, each once.
    values: Vec<ValueToMove>,
    /// First damage that hides the location of a value.
    remap_damage: Option<String>,
    /// Keys of the values, one after the other.
    keys: Vec<u8>,
    phase: JobPhase,
    pub(super) writer: Option<ValueSegmentWriter>,
    /// Path of the new file, which is deleted on drop. `None` once the manifest may name it.
    path: Option<PathBuf>,
    done: GcStats,
    progress: Arc<WorkProgress>,
    /// Monotonic time of the start.
    began: Duration,
}

/// A file that the job collects.
struct Victim {
    file: u64,
    /// Length of the file in bytes.
    bytes: u64,
    /// Segments with values in the file.
    segments: Vec<u64>,
    reader: ValueReader,
}

/// A reference from tables, with the location of its value.
#[derive(Clone, Copy)]
struct LocatedReference {
    segment: u64,
    /// Offset that the tables have for the value.
    from: u32,
    location: ValueLocation,
}

/// Location of a value: index of the file in `GcJob::victims`, and offset in the file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ValueLocation {
    victim: u32,
    at: u32,
}

impl ValueLocation {
    /// Stands for the file of a value whose entry in the remap is damaged. Its offset is then only a serial number.
    const UNKNOWN_VICTIM: u32 = u32::MAX;
}

/// A live value.
#[derive(Clone, Copy)]
struct ValueToMove {
    location: ValueLocation,
    /// Length of the record; `None` unless its header was read to sort it.
    length: Option<NonZeroU32>,
    /// Offset in the new file; 0 until the value is written.
    to: u32,
    /// Offset of its key in `GcJob::keys`.
    key_at: u32,
    key_bytes: u32,
}

#[derive(Clone, Copy)]
enum JobPhase {
    /// Reads headers and keys, in the order of the files. Holds the number of the next value.
    Heads(usize),
    /// Copies values. Holds the number of the next value.
    Copy(usize),
    Copied,
}

impl GcJob {
    pub(crate) fn begin(shared: &Arc<StoreInner>, files: &[u64]) -> Result<Self, StoreError> {
        let job = Self::begin_with(shared, files, shared.gc_state.references.clone())?;
        job.remap_damage.clone().map_or(Ok(job), |why| Err(StoreError::Damaged(why)))
    }

    /// Begins a job that finds the references to its files in this cache.
    fn begin_with(
        shared: &Arc<StoreInner>,
        files: &[u64],
        cache: Arc<Mutex<ReferenceCache>>,
    ) -> Result<Self, StoreError> {
        shared.check()?;
        let began = shared.clock.monotonic();
        let files: BTreeSet<u64> = files.iter().copied().collect();
        // Targets: files to which compactions may redirect pointers. They hold values of several segments.
        let is_target = |file: &u64| shared.manifest.with_state(|state| state.segments_in(*file).count() > 1);
        let targets = files.iter().copied().filter(is_target).collect();
        let reservation = shared.gc_state.reservations.reserve(files.clone(), &targets)?;
        // Get tables, taken pointers and locations of segments under one lock. The pin keeps the files readable.
        let (view, contents, segments, taken) = {
            let _file_set = shared.file_set_lock.lock();
            let contents = shared.manifest.with_state(|state| file_contents(state, &files))?;
            let segments: BTreeSet<u64> = contents.iter().flat_map(|file| &file.segments).copied().collect();
            let taken = shared.tree.taken_pointers.in_segments(&segments);
            (shared.tree.view(), contents, segments, taken)
        };
        let (tables, pin) = (view.tables.clone(), view.pin.registered_for(PinOwner::Collection));
        drop(view);
        let mut victims = Vec::new();
        for FileContents { owner, file, segments } in contents {
            let mut reader = shared.log.value_reader(owner)?;
            if shared.tree.options.direct_reads && !shared.cold.files.is_cold(file) {
                reader.bypass_cache();
            }
            let bytes = reader.file_bytes()?;
            victims.push(Victim { file, bytes, segments, reader });
        }
        let live_references = LiveReferences::of(shared, cache, &tables, segments, taken)?;
        let parts = shared.manifest.parts.last();
        let live_bytes: u64 = shared
            .manifest
            .with_state(|state| files.iter().map(|file| parts.live_bytes_in(state, *file)).sum());
        let mut job = Self {
            shared: shared.clone(),
            _pin: (!files.iter().any(|file| shared.cold.files.is_cold(*file))).then_some(pin),
            _reservation: reservation,
            victims,
            live_references,
            located_references: Vec::new(),
            values: Vec::new(),
            remap_damage: None,
            keys: Vec::new(),
            phase: JobPhase::Heads(0),
            writer: None,
            path: None,
            done: GcStats { runs: 1, ..GcStats::default() },
            progress: shared.begin_work("garbage collection", live_bytes),
            began,
        };
        job.locate()?;
        if live_bytes.checked_div(job.values.len() as u64).is_some_and(|mean| mean > SORTED_VALUE_BYTES_MAX) {
            job.phase = JobPhase::Copy(0);
        }
        Ok(job)
    }

    /// Finds the location of each live value, in the order of the files.
    fn locate(&mut self) -> Result<(), StoreError> {
        for (segment, from) in self.live_references.iter() {
            let holds = |victim: &Victim| victim.segments.contains(&segment);
            let Some((number, victim)) = (0u32..).zip(&self.victims).find(|(_, victim)| holds(victim)) else {
                continue;
            };
            let found = victim.reader.offset_of(segment, from).map_err(StoreError::from).and_then(|at| {
                at.ok_or_else(|| {
                    StoreError::Damaged(format!(
                        "{}: a table points to offset {from} of segment {segment}, which is not in it",
                        names::segment_name(victim.file)
                    ))
                })
            });
            let location = match found {
                Ok(at) => ValueLocation { victim: number, at },
                Err(error) if error.is_lost() => {
                    self.remap_damage.get_or_insert_with(|| error.without_advice());
                    let at = self.located_references.len() as u32;
                    ValueLocation { victim: ValueLocation::UNKNOWN_VICTIM, at }
                }
                Err(error) => return Err(error),
            };
            self.located_references.push(LocatedReference { segment, from, location });
        }
        let mut locations: Vec<ValueLocation> =
            self.located_references.iter().map(|reference| reference.location).collect();
        locations.sort_unstable();
        locations.dedup();
        let value = |location| ValueToMove { location, length: None, to: 0, key_at: 0, key_bytes: 0 };
        self.values = locations.into_iter().map(value).collect();
        Ok(())
    }

    /// Reads or copies about this many bytes. Returns true if there is more to do before [`GcJob::finish`].
    pub fn step(&mut self, bytes: u64) -> Result<bool, StoreError> {
        self.shared.check()?;
        match self.phase {
            JobPhase::Heads(next) => self.read_heads(next, bytes)?,
            JobPhase::Copy(next) => self.copy(next, bytes)?,
            JobPhase::Copied => return Ok(false),
        }
        Ok(!matches!(self.phase, JobPhase::Copied))
    }

    fn read_heads(&mut self, next: usize, bytes: u64) -> Result<(), StoreError> {
        /// Approximate cost of reading a header and a key.
        const HEAD_BYTES: u64 = 512;
        let end = next.saturating_add((bytes / HEAD_BYTES).max(1) as usize).min(self.values.len());
        let key_bytes_max = (KEYS_BYTES_MAX / self.values.len().max(1)).max(KEY_BYTES_MIN);
        let mut yielder = Yielder::default();
        for value in self.values.get_mut(next..end).unwrap_or_default() {
            yielder.count(HEAD_BYTES as usize);
            let Some(victim) = self.victims.get_mut(value.location.victim as usize) else { continue };
            let ValueRecordHeader { key, length, .. } = victim.reader.head(value.location.at)?;
            let key = key.get(..key_bytes_max).unwrap_or(&key);
            value.length = NonZeroU32::new(length);
            value.key_at = self.keys.len() as u32;
            value.key_bytes = key.len() as u32;
            self.keys.extend_from_slice(key);
        }
        self.phase = JobPhase::Heads(end);
        if end == self.values.len() {
            let keys = std::mem::take(&mut self.keys);
            let key = |value: &ValueToMove| {
                let start = value.key_at as usize;
                keys.get(start..start + value.key_bytes as usize).unwrap_or_default()
            };
            self.values.sort_unstable_by(|a, b| key(a).cmp(key(b)).then_with(|| a.location.cmp(&b.location)));
            self.phase = if self.values.is_empty() { JobPhase::Copied } else { JobPhase::Copy(0) };
        }
        Ok(())
    }

    fn copy(&mut self, next: usize, bytes: u64) -> Result<(), StoreError> {
        let (mut at, mut copied, mut yielder) = (next, 0u64, Yielder::default());
        while copied < bytes
            && let Some(record) = self.read_value(at)?
        {
            let length = OP_HEADER_BYTES as usize + record.key.len() + record.value.stored_bytes();
            let to = self.write_value(record)?;
            if let Some(value) = self.values.get_mut(at) {
                value.to = to;
            }
            copied += length as u64;
            yielder.count(length);
            at += 1;
        }
        self.done.values += (at - next) as u64;
        self.done.read_bytes += copied;
        self.progress.advance(copied);
        self.phase = if at == self.values.len() { JobPhase::Copied } else { JobPhase::Copy(at) };
        Ok(())
    }

    /// Returns the value with this number; `None` after the last one. Verifies it: damage must not get into a new file,
    /// where it would look like a fresh write.
    fn read_value(&mut self, number: usize) -> Result<Option<ValueCopy>, StoreError> {
        let Some([wanted, later @ ..]) = self.values.get(number..) else { return Ok(None) };
        let ValueLocation { victim, at } = wanted.location;
        let Some(Victim { reader, .. }) = self.victims.get_mut(victim as usize) else {
            return Err(StoreError::Damaged(self.remap_damage.clone().unwrap_or_default()));
        };
        let ValueRecord { key, seq, value, .. } = match wanted.length {
            Some(length) => reader.value(at, length.get())?,
            None => {
                let in_file = later.iter().take_while(|value| value.location.victim == victim);
                reader.value_before(at, in_file.map(|value| value.location.at))?
            }
        };
        Ok(Some(ValueCopy { key, seq, value }))
    }

    /// Adds a value to the new file, and returns its offset.
    fn write_value(&mut self, mut record: ValueCopy) -> Result<u32, StoreError> {
        if planted_bug::is("codec of a moved value lost") {
            record.value.codec = Codec::Raw;
        }
        let writer = match &mut self.writer {
            Some(writer) => writer,
            none => {
                let next = self.shared.manifest.next_file();
                // Set before the file is created, so that an incomplete file is deleted, too.
                self.path = Some(next.path.clone());
                none.insert(self.shared.log.create_value_segment(next.file, next.path)?)
            }
        };
        Ok(writer.add(&record.key, record.seq, &record.value)?.offset)
    }

    /// Returns the bytes of values read so far.
    pub(super) fn read_bytes(&self) -> u64 {
        self.done.read_bytes
    }

    fn path_of(&self, file: u64) -> PathBuf {
        self.shared.tree.dir.join(names::segment_name(file))
    }

    /// Ends the job: the manifest then names the new file instead of the old ones.
    pub fn finish(mut self) -> Result<GcStats, StoreError> {
        assert!(
            matches!(self.phase, JobPhase::Copied),
            "a GC job can finish only after all values are copied"
        );
        assert!(self.values.iter().all(|value| value.to != 0), "the remap must lead to each live value");
        self.shared.check()?;
        // Check the current tables before `file_set_lock` is taken. The check under the lock then only reads
        // newer tables.
        let tables = self.shared.tree.view().tables.clone();
        self.check_all_copied(&tables)?;
        let moves = self.moves();
        let output = self.complete(Some(&moves))?;
        self.commit(output)
    }

    /// Makes the new file durable, its contents before its name. Without `moves`, it gets no remap.
    fn complete(&mut self, moves: Option<&[RemapEntry]>) -> Result<Option<Output>, StoreError> {
        let Some(writer) = self.writer.take() else { return Ok(None) };
        let (identity, path) = (*writer.identity(), writer.path().to_path_buf());
        let finished = match moves {
            Some(moves) => writer.finish_moved(moves),
            None => writer.finish().map(|summary| (summary.clone(), summary.end)),
        };
        let (summary, bytes) = finished.map_err(StoreError::from).inspect_err(|error| {
            // After a failed sync, it is unknown what is on disk: stop the store.
            if matches!(error, StoreError::Poisoned { .. }) {
                self.shared.poison(error);
            }
        })?;
        let tree = &self.shared.tree;
        // Sync the name before the manifest has it: otherwise a power loss could remove the file.
        planted_bug::unless("name of a file of moved values not synced", || tree.vfs.sync_dir(&tree.dir))
            .map_err(StoreError::from)
            .inspect_err(|error| self.shared.poison(error))?;
        Ok(Some(Output { identity, path, summary, bytes }))
    }

    /// Returns the remap for the footer of the new file.
    fn moves(&mut self) -> Vec<RemapEntry> {
        self.values.sort_unstable_by_key(|value| value.location);
        let new_offset = |location: ValueLocation| {
            let found = self.values.binary_search_by_key(&location, |value| value.location);
            found.ok().and_then(|at| self.values.get(at)).map(|value| value.to)
        };
        let remap_entry = |reference: &LocatedReference| {
            let to = new_offset(reference.location)?;
            Some(RemapEntry { segment: reference.segment, from: reference.from, to })
        };
        // Only a relocation has references without a value in `values`.
        self.located_references.iter().filter_map(remap_entry).collect()
    }

    /// Cancels the job if a table or a memtable points to a value that was not copied. No new pointers into eligible files
    /// should appear. If that is ever wrong, this check prevents the loss of the value.
    fn check_all_copied(&mut self, tables: &Levels) -> Result<(), StoreError> {
        match self.live_references.find_new(&self.shared, tables)? {
            None => Ok(()),
            Some((segment, offset)) => Err(StoreError::Cancelled(format!(
                "a new pointer names offset {offset} of segment {segment}, which was not copied"
            ))),
        }
    }

    fn commit(mut self, output: Option<Output>) -> Result<GcStats, StoreError> {
        let shared = self.shared.clone();
        let _file_set = shared.file_set_lock.lock();
        shared.check()?;
        self.check_all_copied(&shared.tree.view().tables)?;
        let taken = shared.tree.taken_pointers.segments();
        let outcome = shared.manifest.with_state(|state| self.outcome(state, &taken));
        if outcome.deleted.is_empty() {
            return Err(StoreError::Cancelled("the files have been dropped already".into()));
        }
        // If no copied value is live any more, the new file is not needed, and is deleted with `self`.
        let output = output.filter(|_| !outcome.moved.is_empty());
        let reader = output.as_ref().map(|output| {
            shared.log.open_value_segment(output.identity, output.path.clone(), output.summary.end)
        });
        let reader = reader.transpose()?;
        let edits = edits(&outcome, output.as_ref());
        if planted_bug::is("collected files removed too early") {
            self.victims.iter().for_each(|victim| drop(shared.tree.vfs.remove(&self.path_of(victim.file))));
        }
        if output.is_some() {
            // Keep the new file from here on: if the commit fails, it is unknown whether the manifest names
            // it.
            self.path = None;
        }
        let collected = outcome.deleted.iter().map(|(file, _)| *file).collect::<BTreeSet<_>>();
        self.done.files = collected.len() as u64;
        self.done.freed_bytes = self
            .victims
            .iter()
            .filter(|victim| collected.contains(&victim.file))
            .map(|victim| victim.bytes)
            .sum();
        self.done.written_bytes = output.map_or(0, |output| output.bytes);
        let record = JobRecord {
            input_bytes: self.done.freed_bytes,
            output_bytes: self.done.written_bytes,
            ..JobRecord::default()
        };
        // Order: manifest, memory, old files. A crash before the commit leaves the old state, and the new
        // file as an orphan. A crash after it leaves the new state, and the old files as orphans.
        shared
            .manifest
            .commit_job("gc", edits, self.began, record)
            .inspect_err(|error| shared.poison(error))?;
        if let Some(reader) = reader {
            shared.log.publish_remap(reader, &outcome.moved);
        }
        if planted_bug::is("moved values written back") {
            self.write_back()?;
        }
        shared.gc_state.forget_damage(&collected);
        shared
            .gc_state
            .lost_values
            .forget(outcome.deleted.iter().flat_map(|(_, segments)| segments).copied());
        let deletions = outcome.deleted.into_iter().map(|(file, segments)| {
            let locations = segments.into_iter().map(|segment| (segment, file)).collect();
            let local =
                self.victims.iter().find(|victim| victim.file == file && !shared.cold.files.is_cold(file));
            let bytes = local.map_or(0, |victim| victim.bytes);
            let obsolete = ObsoleteFile { path: self.path_of(file), number: file, bytes };
            PendingDeletion::new(&shared.log, &shared.gc_state.obsolete_files, locations, Some(obsolete))
        });
        let deletions: Vec<PendingDeletion> = deletions.collect();
        if planted_bug::is("collected files removed under their readers") {
            drop(deletions);
        } else {
            // The old pin keeps the files until its last reader has ended. Later views get a new pin.
            shared.tree.update_view(|view| view.pin = view.pin.attach_deletions(deletions));
        }
        shared.gc_state.done.lock().add(&self.done);
        Ok(self.done)
    }

    /// Decides for each segment whose values are still in the files: remap or drop it. It stays if a table points to it, or
    /// if it is in `taken`.
    fn outcome(&self, state: &ManifestState, taken: &BTreeSet<u64>) -> Outcome {
        let mut outcome = Outcome::default();
        for victim in &self.victims {
            let remaining: Vec<u64> = state.segments_in(victim.file).map(|segment| segment.segment).collect();
            for segment in &remaining {
                let is_live = state.tables_pointing_to(*segment) > 0 || taken.contains(segment);
                let segments = if is_live { &mut outcome.moved } else { &mut outcome.dropped };
                segments.push(*segment);
            }
            if !remaining.is_empty() {
                outcome.deleted.push((victim.file, remaining));
            }
        }
        outcome
    }

    /// Fault for tests: rewrites the pointers of keys, so that each copied value becomes the newest version
    /// again.
    fn write_back(&mut self) -> Result<(), StoreError> {
        let tree = &self.shared.tree;
        for reference in &self.located_references {
            let Some(victim) = self.victims.get_mut(reference.location.victim as usize) else { continue };
            let head = victim.reader.head(reference.location.at)?;
            let (segment, offset, length) = (reference.segment, reference.from, head.length);
            let pointer = ValuePointer { segment, offset, length, value_bytes: 0 };
            let value = InternalValue::Pointer(pointer, kv_vlog::Expiry::NEVER);
            tree.view().active.insert(&head.key, tree.newest_read_point().seq, value);
        }
        Ok(())
    }
}

/// A job that heals one file. Instead of calling [`GcJob::step`], its caller supplies the values that cannot be read.
impl GcJob {
    /// Begins a job that finds the references to its file in this cache. The remap of the file may be damaged.
    pub(crate) fn begin_healing(
        shared: &Arc<StoreInner>,
        file: u64,
        cache: Arc<Mutex<ReferenceCache>>,
    ) -> Result<Self, StoreError> {
        Self::begin_with(shared, &[file], cache)
    }

    /// Returns the number of live values. They are numbered in the order of the file.
    pub(crate) fn values(&self) -> usize {
        self.values.len()
    }

    fn number_at(&self, location: ValueLocation) -> Option<usize> {
        self.values.binary_search_by_key(&location, |value| value.location).ok()
    }

    /// Returns all pointers to the file in ascending order, each with the number of its value.
    pub(crate) fn pointers(&self) -> Vec<(PointerLocation, usize)> {
        let pointer = |it: &LocatedReference| Some(((it.segment, it.from), self.number_at(it.location)?));
        self.located_references.iter().filter_map(pointer).collect()
    }

    /// Returns the number of the live value to which a pointer leads, even if a compaction has rewritten that pointer.
    pub(crate) fn number_of(&self, (segment, offset): PointerLocation) -> Option<usize> {
        let references = &self.located_references;
        let location = match references.binary_search_by_key(&(segment, offset), |it| (it.segment, it.from)) {
            Ok(found) => references.get(found)?.location,
            Err(_) => ValueLocation {
                victim: 0,
                at: self.victims.first()?.reader.offset_of(segment, offset).ok()??,
            },
        };
        self.number_at(location)
    }

    /// Reads and verifies a value of the file. Returns its length in bytes.
    pub(crate) fn verify_value(&mut self, number: usize) -> Result<usize, StoreError> {
        self.shared.running.check()?;
        Ok(self.read_value(number)?.map_or(0, |record| record.value.stored_bytes()))
    }

    /// Writes a verified value. Returns the length of its record in bytes.
    pub(crate) fn supply(&mut self, number: usize, copy: ValueCopy) -> Result<usize, StoreError> {
        self.shared.check()?;
        let length = OP_HEADER_BYTES as usize + copy.key.len() + copy.value.stored_bytes();
        let to = self.write_value(copy)?;
        if let Some(value) = self.values.get_mut(number) {
            value.to = to;
        }
        self.done.values += 1;
        self.progress.advance(length as u64);
        Ok(length)
    }

    /// Removes these values from the job, which renumbers the others. Returns true if nothing points to them, so that the
    /// job can [finish](GcJob::finish_healing).
    pub(crate) fn leave_out(&mut self, numbers: &BTreeSet<usize>) -> Result<bool, StoreError> {
        let left_out =
            BTreeSet::from_iter(numbers.iter().filter_map(|it| Some(self.values.get(*it)?.location)));
        if !left_out.is_empty() {
            self.values.retain(|value| !left_out.contains(&value.location));
            let references = self.located_references.extract_if(.., |it| left_out.contains(&it.location));
            let references = BTreeSet::from_iter(references.map(|it| (it.segment, it.from)));
            self.live_references.retain(|segment, offset| !references.contains(&(segment, offset)));
        }
        let tables = self.shared.tree.view().tables.clone();
        Ok(self.live_references.find_new(&self.shared, &tables)?.is_none())
    }

    /// Copies the values that were not supplied, and ends the job as [`GcJob::finish`] does.
    pub(crate) fn finish_healing(mut self) -> Result<(), StoreError> {
        let mut yielder = Yielder::default();
        for number in 0..self.values.len() {
            if self.values.get(number).is_some_and(|value| value.to == 0)
                && let Some(record) = self.read_value(number)?
            {
                let length = self.supply(number, record)?;
                self.done.read_bytes += length as u64;
                yielder.count(length);
            }
        }
        self.phase = JobPhase::Copied;
        self.finish().map(drop)
    }

    /// Ends a job that cannot finish. The old file stays, and the supplied values get a segment to which nothing points yet.
    pub(crate) fn relocate(mut self, relocated: &mut RelocatedValues) -> Result<(), StoreError> {
        self.values.retain(|value| value.to != 0);
        let Some(output) = self.complete(None)? else { return Ok(()) };
        let shared = self.shared.clone();
        let SegmentIdentity { segment, file, .. } = output.identity;
        let locations =
            self.moves().into_iter().map(|it| ((it.segment, it.from), (segment, it.to))).collect();
        let reader =
            shared.log.open_value_segment(output.identity, output.path.clone(), output.summary.end)?;
        let reservation = shared.gc_state.reservations.reserve_new(file, segment);
        let _file_set = shared.file_set_lock.lock();
        shared.check()?;
        // Keep the file from here on: if the commit fails, it is unknown whether the manifest names it.
        self.path = None;
        let edits = edits(&Outcome::default(), Some(&output));
        let record = JobRecord { output_bytes: output.bytes, ..JobRecord::default() };
        shared
            .manifest
            .commit_job("gc", edits, self.began, record)
            .inspect_err(|error| shared.poison(error))?;
        shared.log.publish_remap(reader, &[]);
        relocated.add(reservation, output.summary.value_bytes, locations);
        Ok(())
    }
}

/// Segments in a file, as the manifest names them.
struct FileContents {
    /// Segment that owns the file.
    owner: u64,
    file: u64,
    /// All segments with values in the file.
    segments: Vec<u64>,
}

/// Returns the contents of each file. Fails if one of the files cannot be collected.
fn file_contents(state: &ManifestState, files: &BTreeSet<u64>) -> Result<Vec<FileContents>, StoreError> {
    let contents = |file: &u64| {
        let owner = state.owner_of(*file).ok_or_else(|| {
            StoreError::Invalid(format!("file {file} cannot be collected: there is no such file of values"))
        })?;
        match eligibility(state, owner) {
            Eligibility::Complete => {}
            other => {
                return Err(StoreError::Invalid(format!("file {file} cannot be collected: {other:?}")));
            }
        }
        let segments = state.segments_in(*file).map(|segment| segment.segment).collect();
        Ok(FileContents { owner: owner.segment, file: *file, segments })
    };
    files.iter().map(contents).collect()
}

impl Drop for GcJob {
    fn drop(&mut self) {
        // Close the file before it is deleted.
        self.writer = None;
        if let Some(path) = self.path.take()
            && let Err(error) = self.shared.tree.vfs.remove(&path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            // The next open deletes the file as an orphan.
            tracing::warn!(%error, "could not delete the new file of a cancelled GC job");
        }
    }
}

impl std::fmt::Debug for GcJob {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GcJob").field("done", &self.done).finish_non_exhaustive()
    }
}

/// The new file, which is durable.
struct Output {
    identity: SegmentIdentity,
    path: PathBuf,
    summary: SegmentSummary,
    /// Length of the file.
    bytes: u64,
}

/// Outcome for the segments in the collected files.
#[derive(Default)]
struct Outcome {
    /// Files to delete, each with the segments whose values are in it until the commit.
    deleted: Vec<(u64, Vec<u64>)>,
    /// Segments with live values. They are remapped to the new file.
    moved: Vec<u64>,
    /// Segments without live values.
    dropped: Vec<u64>,
}

fn edits(outcome: &Outcome, output: Option<&Output>) -> Vec<Edit> {
    let mut edits = Vec::new();
    if let Some(Output { identity, summary, .. }) = output {
        let SegmentIdentity { segment, file, generation, epoch, .. } = *identity;
        let SegmentSummary { end, values, value_bytes, .. } = *summary;
        edits.push(Edit::AddValueSegment { segment, file, generation, epoch, end, values, value_bytes });
        let remaps = outcome.moved.iter().map(|segment| Edit::RemapSegment { segment: *segment, file });
        edits.extend(remaps);
    }
    edits.extend(outcome.dropped.iter().map(|segment| Edit::DropSegment { segment: *segment }));
    edits
}
