//! The cold files of a directory, and reads of them: from the stub, from the cache, or from the object store.
//!
//! A read of whole records gets exactly their bytes, which the checksums in the records verify. Other reads, and those
//! that follow the order of the file, get whole chunks, which the checksums in the stub verify. Value disks have a shorter
//! way: [`DiskRead`].

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use kv_disks::DiskSet;
use kv_manifest::{ManifestState, names};
use kv_vfs::{
    Clock, File, IoMode, OBJECT_PART_BYTES, ObjectError, Objects, Patience, RecordRead, Vfs, data_lost,
    object_missing,
};
use parking_lot::Mutex;

use super::access::{self, FailureSlot, ObjectAccess, if_found};
use super::cache::WarmCache;
use super::index::ColdIndex;
use super::local::OpenLocalFile;
use super::on_disks::read::DiskRead;
use super::stub::{CHUNK_BYTES, Stub, keep_verified};
use crate::error::StoreError;
use crate::options::Options;

/// Maximum number of chunks in one request: 8 MiB.
const REQUEST_CHUNKS_MAX: u64 = OBJECT_PART_BYTES as u64 / CHUNK_BYTES;
/// A request counts as sequential if it begins at most this many chunks after the end of the previous one.
const GAP_CHUNKS_MAX: u64 = 16;
/// A sequential request is this many times as long as the sequential requests before it together.
const READ_AHEAD_FACTOR: u64 = 4;
/// Maximum length of a record that one request gets. A part of a long value has 8 MiB by default, and a header.
pub(crate) const RECORD_BYTES_MAX: u64 = 9 << 20;
/// Maximum distance between two records that count as neighbours, in bytes.
const NEIGHBOUR_BYTES_MAX: u64 = 256 << 10;
/// Records count as read in the order of the file once so many in a row were neighbours of the one before. Shuffled
/// reads meet a single neighbour too often.
const NEIGHBOURS_MIN: u32 = 3;

/// Counters of cold files since the store was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColdCounters {
    /// Files that have moved to the object store.
    pub moved_files: u64,
    /// Length of these files in bytes.
    pub moved_bytes: u64,
    /// Files that were recalled.
    pub recalled_files: u64,
    /// Cold files that automatic GC has collected.
    pub collected_files: u64,
    /// Objects that were deleted.
    pub deleted_objects: u64,
    /// Requests for parts of cold files.
    pub reads: u64,
    /// Bytes that these requests have returned.
    pub read_bytes: u64,
    /// Reads that a cache has answered.
    pub cache_hits: u64,
    /// Requests for parts of cold files that have failed.
    pub failed_reads: u64,
    /// Answers that had wrong bytes.
    pub wrong_reads: u64,
}

/// A file whose contents are in the object store.
#[derive(Debug)]
pub struct ColdFile {
    pub number: u64,
    /// The object, by the manifest.
    pub object: u128,
    /// The header of the stub, or its damage. A damaged stub makes reads fail, but not the start.
    pub stub: Result<Stub, String>,
    /// Name of the object if a repair reads it without the damaged stub. Only the checksums in the segment then verify it.
    pub(super) salvaged_object: Option<String>,
    /// Length in bytes; without the footer if the stub is damaged.
    pub bytes: u64,
    /// True if the object was missing in the last listing, or in a read since then. Only [`ColdIndex`] changes it.
    pub is_lost: AtomicBool,
    /// True once the file is local again.
    pub is_recalled: AtomicBool,
    /// Chunks of the last sequential requests.
    run: Mutex<Range<u64>>,
    /// Last record that was read, and the number of neighbours in a row up to it.
    last_record: Mutex<(Range<u64>, u32)>,
}

/// Verified bytes from the start of a request on, none if the first ones are wrong. `None`: the object is missing.
type Answer = Result<Option<Bytes>, ObjectError>;

/// Identity of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RequestKey {
    file: u64,
    /// Offsets of the needed bytes.
    start: u64,
    end: u64,
    is_for_records: bool,
    is_for_client: bool,
}

/// The files of a directory that have a stub, including obsolete ones that are still read.
#[doc(hidden)]
#[derive(Debug)]
pub struct ColdFiles {
    /// File system on which stubs have their own names. Deleting a segment file may truncate it.
    pub(super) vfs: Arc<dyn Vfs>,
    /// The same, but it never truncates a file that it deletes.
    unpaced: Arc<dyn Vfs>,
    pub(super) dir: PathBuf,
    pub clock: Arc<dyn Clock>,
    pub access: ObjectAccess,
    /// The same store, if it is a set of value disks.
    pub disks: Option<Arc<DiskSet>>,
    /// True for offline tools: all reads wait, until one has failed.
    pub(super) always_waits: bool,
    pub(super) index: Mutex<ColdIndex>,
    /// Number of times that a file was added or removed.
    moves: AtomicU64,
    local_readers: Mutex<Vec<Weak<OpenLocalFile>>>,
    pub(super) cache: WarmCache,
    /// File, first chunk and bytes of the last answer without read-ahead, and of the last one with it. They serve reads
    /// if the cache has no space.
    last_answers: [Mutex<(u64, u64, Bytes)>; 2],
    /// Running requests, which equal reads share.
    requests: Mutex<BTreeMap<RequestKey, Arc<OnceLock<Answer>>>>,
    pub read_failure: FailureSlot,
    pub(super) counters: Mutex<ColdCounters>,
}

impl ColdFiles {
    /// Creates an empty set. `vfs` and `unpaced`: see the fields.
    pub(super) fn new(
        [vfs, unpaced]: [Arc<dyn Vfs>; 2],
        dir: &Path,
        clock: Arc<dyn Clock>,
        objects: Option<Arc<dyn Objects>>,
        cache_bytes: u64,
    ) -> Self {
        Self {
            cache: WarmCache::new(vfs.clone(), dir, cache_bytes),
            vfs,
            unpaced,
            dir: dir.into(),
            clock,
            access: ObjectAccess::new(objects),
            always_waits: false,
            disks: None,
            index: Mutex::default(),
            moves: AtomicU64::new(0),
            local_readers: Mutex::default(),
            last_answers: Default::default(),
            requests: Mutex::default(),
            read_failure: FailureSlot::default(),
            counters: Mutex::default(),
        }
    }

    /// Reads the stubs of the cold files that the manifest names.
    pub fn open(
        vfs: [Arc<dyn Vfs>; 2],
        dir: &Path,
        clock: Arc<dyn Clock>,
        options: &Options,
        state: &ManifestState,
    ) -> Result<Arc<Self>, StoreError> {
        let [local, _] = &vfs;
        let cache_bytes = match options.cold.cache_bytes {
            _ if options.cold.disks.is_some() => 0,
            0 if options.cold.objects.is_some() => (local.space(dir)?.total / 10).max(2 * options.part_bytes),
            bytes => bytes,
        };
        let mut files = Self::new(vfs, dir, clock, options.cold.objects.clone(), cache_bytes);
        files.disks.clone_from(&options.cold.disks);
        for (number, object) in state.cold.files() {
            let stub = files.read_stub(number)?.and_then(|stub| match stub.object == object {
                true => Ok(stub),
                false => Err(format!("{} names another object than the manifest", names::stub_name(number))),
            });
            let end =
                state.owner_of(number).and_then(|owner| owner.sealed.as_ref()).map_or(0, |info| info.end);
            files.insert(number, object, stub, end);
        }
        Ok(Arc::new(files))
    }

    /// Returns true if there are cold files, and all their objects are missing. The URL is then probably wrong.
    pub(super) fn are_all_lost(&self) -> bool {
        let index = self.index.lock();
        index.count() > 0 && index.lost().len() == index.count()
    }

    /// Reads the header of a stub. The inner error describes its damage.
    pub(super) fn read_stub(&self, number: u64) -> Result<Result<Stub, String>, StoreError> {
        match Stub::read(&*self.vfs, &self.dir, number) {
            Err(error) if error.is_lost() => Ok(Err(error.to_string())),
            read => read.map(Ok),
        }
    }

    /// Makes reads of a file that begin later use its stub. `end`: its length if the stub is damaged.
    pub(super) fn insert(&self, number: u64, object: u128, stub: Result<Stub, String>, end: u64) {
        let bytes = stub.as_ref().map_or(end, |stub| stub.bytes);
        self.index.lock().insert(ColdFile::new(number, object, stub, bytes));
        self.moves.fetch_add(1, Ordering::SeqCst);
    }

    /// Makes reads of a file that begin later use this object of this length. `damage` is that of its stub.
    pub(super) fn insert_salvaged(&self, number: u64, damage: String, (name, bytes): (String, u64)) {
        let file = ColdFile { salvaged_object: Some(name), ..ColdFile::new(number, 0, Err(damage), bytes) };
        self.index.lock().insert(file);
    }

    /// Returns the disk usage of the cache, in bytes.
    pub(crate) fn cache_bytes(&self) -> u64 {
        self.cache.bytes()
    }

    /// Makes reads write no files.
    pub(crate) fn forbid_cache(&self) {
        self.cache.free_bytes_min.store(u64::MAX, Ordering::Relaxed);
    }

    /// Returns true if there is an object store.
    pub fn is_enabled(&self) -> bool {
        self.access.configured().is_ok()
    }

    pub(crate) fn get(&self, number: u64) -> Option<Arc<ColdFile>> {
        self.index.lock().get(number).cloned()
    }

    /// Returns a number that changes after a file has become cold or local, and before its other copy is deleted.
    pub(super) fn moves(&self) -> u64 {
        self.moves.load(Ordering::SeqCst)
    }

    pub(crate) fn is_cold(&self, number: u64) -> bool {
        self.index.lock().get(number).is_some()
    }

    pub(crate) fn count(&self) -> u64 {
        self.index.lock().count() as u64
    }

    pub(crate) fn is_any_lost(&self) -> bool {
        self.index.lock().lost().len() > 0
    }

    /// Asks the object store for the object of a lost file. If it is whole, the file is no longer lost. Otherwise only the daily
    /// listing would find that out. Value disks report their changes.
    pub(crate) fn has_returned(&self, number: u64) -> Result<bool, ObjectError> {
        let Some(file) = self.get(number).filter(|_| self.disks.is_none()) else { return Ok(false) };
        let Ok(stub) = &file.stub else { return Ok(false) };
        let is_whole = if_found(self.access.size(&stub.object_name()))? == Some(file.bytes);
        self.index.lock().set_lost(&file, !is_whole);
        Ok(is_whole)
    }

    pub fn is_empty(&self) -> bool {
        self.index.lock().count() == 0
    }

    pub fn all(&self) -> Vec<Arc<ColdFile>> {
        self.index.lock().all().cloned().collect()
    }

    /// Returns the files whose objects are missing.
    pub(crate) fn lost(&self) -> Vec<Arc<ColdFile>> {
        let index = self.index.lock();
        index.lost().filter_map(|number| index.get(number)).cloned().collect()
    }

    /// Returns true if the object of a file is on no value disk that is there. That is no damage of the file: the disk
    /// may return, and a refill writes such files anew.
    pub(crate) fn is_missing_on_disks(&self, number: u64) -> bool {
        self.disks.is_some() && self.get(number).is_some_and(|file| file.is_lost.load(Ordering::Relaxed))
    }

    pub(super) fn segment_path(&self, number: u64) -> PathBuf {
        self.dir.join(names::segment_name(number))
    }

    pub(super) fn stub_path(&self, number: u64) -> PathBuf {
        self.dir.join(names::stub_name(number))
    }

    /// Forgets a file that is obsolete or local again, and deletes its stub and its cache.
    pub(super) fn remove(&self, number: u64) {
        self.index.lock().remove(number);
        self.moves.fetch_add(1, Ordering::SeqCst);
        self.cache.remove(number);
        self.discard(&self.stub_path(number));
    }

    /// Forgets the bytes of a file that were read, so that the next read asks the object store.
    pub(crate) fn forget_cached(&self, number: u64) {
        self.cache.remove(number);
        for answer in &self.last_answers {
            let (file, _, bytes) = &mut *answer.lock();
            if *file == number {
                *bytes = Bytes::new();
            }
        }
    }

    /// Deletes a file that the manifest does not need, if it exists. Readers can go on.
    pub(super) fn discard(&self, path: &Path) {
        warn_if_left(self.unpaced.remove(path));
    }

    /// Opens a segment file that is not cold.
    pub(super) fn open_local(self: &Arc<Self>, number: u64, mode: IoMode) -> io::Result<Arc<dyn File>> {
        let file = self.vfs.open_read(&self.segment_path(number), mode)?;
        let file = Arc::new(OpenLocalFile::new(file, self.clone(), number));
        let mut readers = self.local_readers.lock();
        readers.retain(|reader| reader.strong_count() > 0);
        readers.push(Arc::downgrade(&file));
        Ok(file)
    }

    /// Deletes the local copy of a cold file. Does that in steps unless a reader has it open: the steps truncate it.
    pub(super) fn remove_local(&self, number: u64) {
        let path = self.segment_path(number);
        let mut readers: Vec<_> = self.local_readers.lock().iter().filter_map(Weak::upgrade).collect();
        readers.retain(|reader| reader.number() == number);
        if readers.is_empty() {
            return warn_if_left(self.vfs.remove(&path));
        }
        if !matches!(self.vfs.link_count(&path), Ok(1)) {
            readers.iter().for_each(|reader| reader.disown());
        }
        self.discard(&path);
    }

    /// Reads a cold file, as [`File::read_record_at`] does. `stub_file` is its open stub. Only value disks heed `mode`.
    pub(super) fn read(
        &self,
        file: &ColdFile,
        stub_file: &dyn File,
        buf: &mut [u8],
        offset: u64,
        record: Option<&RecordRead<'_>>,
        mode: IoMode,
    ) -> io::Result<usize> {
        let stub = file.intact_stub()?;
        let length = stub.bytes.saturating_sub(offset).min(buf.len() as u64);
        let (range, (buf, _)) = (offset..offset + length, buf.split_at_mut(length as usize));
        if let Some(in_stub) = stub.offset_of(&range) {
            return stub_file.read_exact_at(buf, in_stub).map(|()| buf.len());
        }
        if let Some(read) = DiskRead::of(self, file, stub) {
            let read_object = |part: &mut [u8]| read.fill(part, offset, mode);
            return stub.read_with_tail(stub_file, buf, offset, &read_object).map(|()| buf.len());
        }
        let lone_record = record.filter(|record| !file.is_read_in_order(&record.range));
        if let Some(RecordRead { range: whole, is_intact: Some(is_intact) }) = record
            && *whole == range
            && length <= RECORD_BYTES_MAX
        {
            let intact =
                |bytes: &Bytes| (bytes.len() as u64 == length && is_intact(bytes)).then(|| bytes.clone());
            let fills_cache = true;
            let bytes = match lone_record {
                Some(_) => Some(self.read_records(file, range, fills_cache, intact)?),
                None => self.cached_records(file.number, &range, intact),
            };
            if let Some(bytes) = bytes {
                buf.copy_from_slice(&bytes);
                return Ok(buf.len());
            }
        }
        let end_max = lone_record.map_or(stub.bytes, |record| record.range.end.min(stub.bytes));
        file.fill(buf, offset, |chunks| {
            self.read_chunks(file, stub, stub_file, chunks, end_max.div_ceil(CHUNK_BYTES))
        })
    }

    /// Reads exactly the bytes of whole records, and those between them. `parse` returns `None` if they are wrong.
    pub(super) fn read_records<T>(
        &self,
        file: &ColdFile,
        range: Range<u64>,
        fills_cache: bool,
        parse: impl Fn(&Bytes) -> Option<T>,
    ) -> io::Result<T> {
        if let Some(read) = DiskRead::of(self, file, file.intact_stub()?) {
            return read.records(range, &parse);
        }
        if let Some(found) = self.cached_records(file.number, &range, &parse) {
            return Ok(found);
        }
        let (stub, parsed, is_for_records) = (file.intact_stub()?, Cell::new(None), true);
        let bytes = self.download(file, stub, range.clone(), is_for_records, |patience| {
            let Some(bytes) = self.request(file, stub, range.clone(), patience)? else { return Ok(None) };
            let bytes = Bytes::from(bytes);
            let Some(found) = parse(&bytes) else {
                self.counters.lock().wrong_reads += 1;
                return Ok(Some(Bytes::new()));
            };
            parsed.set(Some(found));
            if fills_cache {
                self.cache.add(file.number, range.start, &bytes);
            }
            Ok(Some(bytes))
        })?;
        // Another read has sent the request if nothing is parsed yet.
        let found = parsed.take().or_else(|| parse(&bytes));
        found.ok_or_else(|| file.loss(stub, range.start, "has another record"))
    }

    fn cached_records<T>(
        &self,
        file: u64,
        range: &Range<u64>,
        parse: impl Fn(&Bytes) -> Option<T>,
    ) -> Option<T> {
        let (start, length) = ((range.start % CHUNK_BYTES) as usize, (range.end - range.start) as usize);
        let in_memory = self.in_last_answers(file, range.start / CHUNK_BYTES);
        let bytes = in_memory.and_then(|bytes| bytes.get(start..start + length).map(Bytes::copy_from_slice));
        let bytes = bytes.or_else(|| self.cache.read_unverified(file, range.clone()).map(Bytes::from))?;
        parse(&bytes).inspect(|_| self.counters.lock().cache_hits += 1)
    }

    /// Reads the salvaged object of a file, as [`File::read_at`] does. Reads ahead, because a repair reads all of it.
    pub(super) fn read_salvaged(
        &self,
        file: &ColdFile,
        name: &str,
        buf: &mut [u8],
        offset: u64,
    ) -> io::Result<usize> {
        file.fill(buf, offset, |chunks| {
            if let Some(bytes) = self.in_last_answers(file.number, chunks.start) {
                return Ok(bytes);
            }
            let range = chunks.start * CHUNK_BYTES..file.end_with_read_ahead(&chunks, u64::MAX) * CHUNK_BYTES;
            let answer = if_found(self.access.get(name, range, self.patience()?));
            self.read_failure.set(answer.as_ref().err(), self.clock.unix_ms());
            let bytes =
                Bytes::from(answer?.ok_or_else(|| object_missing(format!("the object {name} is missing")))?);
            let [_, read_ahead] = &self.last_answers;
            *read_ahead.lock() = (file.number, chunks.start, bytes.clone());
            Ok(bytes)
        })
    }

    /// Returns verified chunks from the first one of `chunks` on: at least one. If the file is read sequentially, reads
    /// ahead up to the chunk `end_max`.
    fn read_chunks(
        &self,
        file: &ColdFile,
        stub: &Stub,
        stub_file: &dyn File,
        needed: Range<u64>,
        end_max: u64,
    ) -> io::Result<Bytes> {
        let first = needed.start;
        let longest_request = first..stub.chunks().min(first + REQUEST_CHUNKS_MAX);
        let checksums = stub.read_checksums(stub_file, &longest_request)?;
        let on_disk = || self.cache.read(file.number, stub, needed.clone(), &checksums).map(Bytes::from);
        if let Some(bytes) = self.in_last_answers(file.number, first).or_else(on_disk) {
            self.counters.lock().cache_hits += 1;
            return Ok(bytes);
        }
        let is_for_records = false;
        self.download(file, stub, stub.bytes_of(&needed), is_for_records, |patience| {
            let end = file.end_with_read_ahead(&needed, end_max);
            let range = stub.bytes_of(&(first..end));
            let Some(mut bytes) = self.request(file, stub, range.clone(), patience)? else { return Ok(None) };
            if keep_verified(&mut bytes, &checksums) {
                self.counters.lock().wrong_reads += 1;
            }
            let bytes = Bytes::from(bytes);
            if !bytes.is_empty() {
                self.cache.add(file.number, range.start, &bytes);
                let [plain, read_ahead] = &self.last_answers;
                let slot = if end > needed.end { read_ahead } else { plain };
                *slot.lock() = (file.number, first, bytes.clone());
            }
            Ok(Some(bytes))
        })
    }

    /// Returns the answer of `request`, or of an equal one that is running.
    fn download(
        &self,
        file: &ColdFile,
        stub: &Stub,
        Range { start, end }: Range<u64>,
        is_for_records: bool,
        request: impl Fn(Patience) -> Answer,
    ) -> io::Result<Bytes> {
        let patience = self.patience()?;
        if access::was_missing(file.object) {
            return Err(file.absence(stub, start));
        }
        let is_for_client = patience == Patience::Client;
        let key = RequestKey { file: file.number, start, end, is_for_records, is_for_client };
        // Wrong bytes get one more request: they may have changed only on their way.
        for _ in 0..2 {
            let running = self.requests.lock().entry(key).or_default().clone();
            let answer = running.get_or_init(|| {
                let answer = request(patience);
                self.requests.lock().remove(&key);
                answer
            });
            match answer.clone().inspect_err(access::end_waiting)? {
                None => {
                    access::note_missing(file.object);
                    return Err(file.absence(stub, start));
                }
                Some(bytes) if bytes.is_empty() => {}
                Some(bytes) => return Ok(bytes),
            }
        }
        Err(file.loss(stub, start, "has wrong bytes: their checksum does not match"))
    }

    fn patience(&self) -> io::Result<Patience> {
        self.access.configured()?;
        match self.always_waits {
            true => {
                self.read_failure.get().map_or(Ok(Patience::Background), |failure| Err(failure.error.into()))
            }
            false => access::patience(),
        }
    }

    fn in_last_answers(&self, number: u64, chunk: u64) -> Option<Bytes> {
        self.last_answers.iter().find_map(|answer| {
            let (file, first, bytes) = &*answer.lock();
            let start = (chunk.checked_sub(*first)? * CHUNK_BYTES) as usize;
            (*file == number && start < bytes.len()).then(|| bytes.slice(start..))
        })
    }

    /// Sends one request, and counts it. `None`: the object is missing.
    fn request(
        &self,
        file: &ColdFile,
        stub: &Stub,
        range: Range<u64>,
        patience: Patience,
    ) -> Result<Option<Vec<u8>>, ObjectError> {
        let answer = if_found(self.access.get(&stub.object_name(), range, patience));
        self.read_failure.set(answer.as_ref().err(), self.clock.unix_ms());
        {
            let mut counters = self.counters.lock();
            counters.reads += 1;
            match &answer {
                Ok(Some(bytes)) => counters.read_bytes += bytes.len() as u64,
                _ => counters.failed_reads += 1,
            }
        }
        let answer = answer?;
        // Only a listing ends this: an object that is too short still answers.
        if answer.is_none() {
            self.index.lock().set_lost(file, true);
        }
        Ok(answer)
    }
}

impl ColdFile {
    fn new(number: u64, object: u128, stub: Result<Stub, String>, bytes: u64) -> Self {
        let (salvaged_object, is_lost, is_recalled, run, last_record) = Default::default();
        Self { number, object, stub, salvaged_object, bytes, is_lost, is_recalled, run, last_record }
    }

    /// Returns the error of a read that finds the object damaged.
    pub(super) fn loss(&self, stub: &Stub, offset: u64, why: &str) -> io::Error {
        data_lost(self.describe(stub, offset, why))
    }

    /// Returns the error of a read that finds no object.
    pub(super) fn absence(&self, stub: &Stub, offset: u64) -> io::Error {
        object_missing(self.describe(stub, offset, "is missing"))
    }

    /// Leaves the URL out, because clients see the text.
    fn describe(&self, stub: &Stub, offset: u64, why: &str) -> String {
        format!(
            "{}, offset {offset}: its object {} {why}",
            names::segment_name(self.number),
            stub.object_name()
        )
    }

    fn intact_stub(&self) -> io::Result<&Stub> {
        self.stub.as_ref().map_err(|why| data_lost(why.clone()))
    }

    /// Returns false if the stub is damaged, or the object is known to be missing.
    pub(crate) fn is_readable(&self) -> bool {
        self.stub.is_ok() && !self.is_lost.load(Ordering::Relaxed)
    }

    /// Notes a read in this record. Returns true if the last records were read in the order of the file, or against it.
    fn is_read_in_order(&self, record: &Range<u64>) -> bool {
        let (last, neighbours) = &mut *self.last_record.lock();
        if last != record {
            let distance = record.start.max(last.start).saturating_sub(record.end.min(last.end));
            let is_neighbour = last.end > 0 && distance <= NEIGHBOUR_BYTES_MAX;
            (*last, *neighbours) =
                (record.clone(), if is_neighbour { neighbours.saturating_add(1) } else { 0 });
        }
        *neighbours >= NEIGHBOURS_MIN
    }

    /// Does the work of [`File::read_at`]. `read` returns the bytes from the first one of these chunks on.
    fn fill(
        &self,
        mut buf: &mut [u8],
        offset: u64,
        read: impl Fn(Range<u64>) -> io::Result<Bytes>,
    ) -> io::Result<usize> {
        let length = self.bytes.saturating_sub(offset).min(buf.len() as u64);
        let (mut at, end) = (offset, offset + length);
        while at < end {
            let first = at / CHUNK_BYTES;
            let bytes = read(first..end.div_ceil(CHUNK_BYTES).min(first + REQUEST_CHUNKS_MAX))?;
            let bytes = bytes.get((at % CHUNK_BYTES) as usize..).unwrap_or_default();
            let needed = bytes.get(..(end - at) as usize).unwrap_or(bytes);
            let copied = io::Write::write(&mut buf, needed)?;
            if copied == 0 {
                return Err(data_lost(format!(
                    "the object of {} is too short",
                    names::segment_name(self.number)
                )));
            }
            at += copied as u64;
        }
        Ok(length as usize)
    }

    /// Returns the end of the request for these chunks. Backups and GC reach 8 MiB after a few requests.
    fn end_with_read_ahead(&self, needed: &Range<u64>, end_max: u64) -> u64 {
        let mut run = self.run.lock();
        if !(run.end..=run.end + GAP_CHUNKS_MAX).contains(&needed.start) || run.is_empty() {
            *run = needed.clone();
            return needed.end;
        }
        let chunks = ((run.end - run.start) * READ_AHEAD_FACTOR).min(REQUEST_CHUNKS_MAX);
        run.end = needed.end.max(end_max.min(needed.start + chunks));
        run.end
    }
}

fn warn_if_left(removed: io::Result<()>) {
    if let Err(error) = removed
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot delete a file that is no longer needed; the next start deletes it");
    }
}
