//! The files of a running store as of one moment, for a backup.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use kv_manifest::names::{self, FileName};
use kv_manifest::{DirectoryIdentity, ManifestState};
use kv_vfs::{BLOCK, File, IoMode, Vfs};
use kv_vlog::format::{GROUP_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use kv_vlog::{GroupHeader, SegmentHeader};
use xxhash_rust::xxh3::{Xxh3, xxh3_64, xxh3_64_with_seed};

use crate::error::StoreError;
use crate::store::checkpoint::segment_files;
use crate::store::holds::SegmentHold;
use crate::store::manifest::CopyKind;
use crate::store::pins::PinOwner;
use crate::store::progress::WorkProgress;
use crate::store::view::Levels;
use crate::store::{Store, StoreInner};

/// A file of a [`FilesExport`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedFile {
    /// Name in the data directory.
    pub name: String,
    /// Length in bytes. The file on disk may be longer.
    pub bytes: u64,
    /// Two files with equal name, length and identity have equal contents, also if they come from different
    /// exports or directories. Computed without reading the whole file.
    pub identity: u64,
}

/// The files of a store as of one moment, kept until they are released or this value is dropped. A directory with these
/// files is a copy of the store. The store continues to work, and frees the space of all other files.
pub struct FilesExport {
    store: Weak<StoreInner>,
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    /// A copied directory continues with the file numbers of its original, so its number is a part of each identity.
    directory_number: u64,
    files: BTreeMap<String, KeptFile>,
    /// Index of the last log entry that a copy includes.
    last: Option<u64>,
    progress: Arc<WorkProgress>,
    /// Keeps the table files.
    _tables: Arc<Levels>,
    /// Keeps the segment files.
    hold: SegmentHold,
}

struct KeptFile {
    bytes: u64,
    /// Computed when the file is listed: that takes two seeks for each file.
    identity: OnceLock<u64>,
    source: FileSource,
}

enum FileSource {
    Table,
    /// File of the segment with this number.
    Segment(u64),
    /// Contents of a file that the store replaces or appends to: the manifest and `CURRENT`.
    Copied(Bytes),
}

impl KeptFile {
    fn new(bytes: u64, source: FileSource) -> Self {
        Self { bytes, identity: OnceLock::new(), source }
    }

    fn copied(contents: Vec<u8>) -> Self {
        let (bytes, identity) = (contents.len() as u64, xxh3_64(&contents).into());
        Self { bytes, identity, source: FileSource::Copied(contents.into()) }
    }

    /// Returns true if the store still needs this file, whose name is `name`.
    fn is_in(&self, state: &ManifestState, name: &str) -> bool {
        match names::parse(name) {
            Some(FileName::Table(id)) => state.tables.contains_key(&id),
            Some(FileName::Segment(file)) => state.owner_of(file).is_some(),
            _ => matches!(self.source, FileSource::Copied(_)),
        }
    }
}

impl Store {
    /// Returns the files of the store. A copy has everything that was acknowledged before the call, and
    /// perhaps later writes: see [`FilesExport::last`]. Cold files are exported as ordinary segment files.
    ///
    /// # Errors
    /// The log cannot be written, or a file cannot be read.
    pub fn export_files(&self) -> Result<FilesExport, StoreError> {
        // A backup has no file `CLOCK`. A log time in its manifest takes its place.
        let offsets = self.clock_offsets().filter(|_| self.has_expiring_values());
        if offsets.is_some() && self.shared.manifest.with_state(|state| state.times.is_empty()) {
            match self.flush() {
                // The restore then estimates the offset.
                Err(error) if error.is_out_of_space() => {}
                flushed => flushed?,
            }
        }
        let wall_offset_ms = offsets.map(|offsets| offsets.wall_offset_ms);
        self.shared.log.make_durable()?;
        // The open segment must not become cold meanwhile: its stub would lack the blocks that are read below.
        let _switch = self.shared.cold.keep_files_in_place();
        let (view, copy) = self.copy_manifest(CopyKind::Backup { wall_offset_ms })?;
        let (vfs, dir) = (self.shared.tree.vfs.clone(), self.shared.tree.dir.clone());
        let directory_number = DirectoryIdentity::read(&*vfs, &dir.join(names::DIRECTORY_IDENTITY))?
            .map_or(0, |identity| identity.number);
        let mut files = BTreeMap::new();
        for table in copy.state.tables.values() {
            files.insert(names::table_name(table.id), KeptFile::new(table.bytes, FileSource::Table));
        }
        let mut committed_next = copy.state.flushed.map_or(0, |at| at.index + 1);
        for (number, end) in segment_files(&copy) {
            let Some(owner) = copy.state.owner_of(number) else { continue };
            let name = names::segment_name(number);
            let file = vfs.open_read(&dir.join(&name), IoMode::Buffered)?;
            // Only the segment that is still being written has an `end`.
            let kept = KeptFile::new(end.map_or_else(|| file.len(), Ok)?, FileSource::Segment(owner.segment));
            if let Some(end) = end {
                // The group headers have the commit index, and a checksum that depends on all groups.
                let (committed, chain) = scan_headers(&*file, end)?;
                committed_next = committed_next.max(committed);
                _ = kept.identity.set(identity(&*file, end, directory_number)? ^ u64::from(chain));
            }
            files.insert(name, kept);
        }
        let owners = copy.state.segments.values().filter(|segment| !segment.remapped);
        let hold = SegmentHold::new(&view.pin, PinOwner::Export, owners.map(|owner| owner.segment));
        files.insert(copy.name, KeptFile::copied(copy.manifest));
        files.insert(names::CURRENT.to_owned(), KeptFile::copied(copy.current));
        Ok(FilesExport {
            store: Arc::downgrade(&self.shared),
            progress: self.begin_work("backup", files.values().map(|file| file.bytes).sum()),
            vfs,
            dir,
            directory_number,
            files,
            last: committed_next.checked_sub(1),
            _tables: view.tables.clone(),
            hold,
        })
    }
}

impl FilesExport {
    /// Returns the index of the last log entry that a copy includes; `None` if there is none. The running
    /// store may apply this entry some moments later.
    #[must_use]
    pub fn last(&self) -> Option<u64> {
        self.last
    }

    /// Returns the number of files, and the sum of their lengths.
    #[must_use]
    pub fn size(&self) -> (u64, u64) {
        (self.files.len() as u64, self.files.values().map(|file| file.bytes).sum())
    }

    /// Returns the bytes that `store` cannot free because of this export, and of others like it: files that it no longer
    /// needs, and garbage that GC would collect. This must be an export of `store`.
    #[must_use]
    pub fn obsolete_bytes(&self, store: &Store) -> u64 {
        let kept: Vec<_> = self.files.iter().filter(|(_, file)| !self.has_released(file)).collect();
        let obsolete: u64 = store.shared.manifest.with_state(|state| {
            kept.iter().filter(|(name, file)| !file.is_in(state, name)).map(|(_, file)| file.bytes).sum()
        });
        obsolete + store.shared.gc_state.usage_tracker.held_garbage_bytes()
    }

    /// Returns up to `max` files whose names follow `after`, in order. Begin with an empty text. Reads two blocks of each.
    #[must_use]
    pub fn files_after(&self, after: &str, max: usize) -> Vec<ExportedFile> {
        let range = (Bound::Excluded(after), Bound::<&str>::Unbounded);
        let describe = |(name, file): (&String, &KeptFile)| {
            let identity = *file.identity.get_or_init(|| self.identity_of(name, file));
            ExportedFile { name: name.clone(), bytes: file.bytes, identity }
        };
        self.files.range::<str, _>(range).take(max).map(describe).collect()
    }

    /// Returns the identity of a complete file. One that cannot be read now gets an identity that no earlier copy has. So
    /// the caller copies it, and learns the error if it remains.
    fn identity_of(&self, name: &str, file: &KeptFile) -> u64 {
        let read = self.keep(name, file).and_then(|_hold| {
            identity(
                &*self.vfs.open_read(&self.dir.join(name), IoMode::Buffered)?,
                file.bytes,
                self.directory_number,
            )
        });
        read.unwrap_or_else(|error| {
            tracing::warn!(%error, "a backup copies a file again, because its identity cannot be read");
            xxh3_64_with_seed(&self.progress.started_ms.to_le_bytes(), self.directory_number)
        })
    }

    /// Lets the store free the segment files whose names precede `name`. No read of them may be running. Later ones succeed
    /// for as long as the store needs the files.
    pub fn release_before(&self, name: &str) {
        let earlier = self.files.range::<str, _>((Bound::Unbounded, Bound::Excluded(name))).rev();
        let segments = earlier.filter_map(|(_, file)| match file.source {
            FileSource::Segment(segment) => Some(segment),
            FileSource::Table | FileSource::Copied(_) => None,
        });
        self.hold.release(segments.take_while(|segment| self.hold.has(*segment)).collect::<Vec<_>>());
    }

    fn has_released(&self, file: &KeptFile) -> bool {
        matches!(file.source, FileSource::Segment(segment) if !self.hold.has(segment))
    }

    /// Returns a hold that keeps a released file during a read. `None` if the file is not released.
    fn keep(&self, name: &str, file: &KeptFile) -> Result<Option<SegmentHold>, StoreError> {
        let FileSource::Segment(segment) = file.source else { return Ok(None) };
        if self.hold.has(segment) {
            return Ok(None);
        }
        let hold = self.store.upgrade().and_then(|store| {
            let hold = SegmentHold::new(&store.tree.view().pin, PinOwner::Export, [segment]);
            store.manifest.with_state(|state| file.is_in(state, name)).then_some(hold)
        });
        let why = "was deleted after the backup had released it: run the command again, and it continues";
        hold.map(Some).ok_or_else(|| StoreError::Invalid(format!("{name} {why}")))
    }

    /// Returns a part of a file.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if there is no such file any more, or if it ends before the part does. Otherwise a
    /// failed read.
    pub fn read(&self, name: &str, offset: u64, length: u32) -> Result<Bytes, StoreError> {
        let end = offset.saturating_add(u64::from(length));
        let Some(file) = self.files.get(name).filter(|file| end <= file.bytes) else {
            return Err(StoreError::Invalid(format!("{name} has no {length} bytes at offset {offset}")));
        };
        self.progress.advance(length.into());
        if let FileSource::Copied(contents) = &file.source {
            return Ok(contents.slice(offset as usize..end as usize));
        }
        let _hold = self.keep(name, file)?;
        let mut bytes = vec![0; length as usize];
        self.vfs.open_read(&self.dir.join(name), IoMode::Buffered)?.read_exact_at(&mut bytes, offset)?;
        Ok(bytes.into())
    }
}

/// Returns the identity of a file that does not change: a hash of its length, and of its first and last
/// block. These contain numbers and checksums that differ between any two files of one directory.
fn identity(file: &dyn File, bytes: u64, directory_number: u64) -> Result<u64, StoreError> {
    let mut hash = Xxh3::new();
    hash.update(&directory_number.to_le_bytes());
    hash.update(&bytes.to_le_bytes());
    let mut block = vec![0; bytes.min(BLOCK as u64) as usize];
    for offset in [0, bytes - block.len() as u64] {
        file.read_exact_at(&mut block, offset)?;
        hash.update(&block);
    }
    Ok(hash.digest())
}

/// Reads the headers in the first `end` bytes of the segment that is being written. Returns the commit index
/// that recovery finds there, and the checksum of the last header, which depends on all earlier ones.
fn scan_headers(file: &dyn File, end: u64) -> Result<(u64, u32), StoreError> {
    let mut block = vec![0; SEGMENT_HEADER_BYTES as usize];
    file.read_exact_at(&mut block, 0)?;
    let segment = SegmentHeader::decode(file.path(), &block)?;
    let (mut committed_next, mut crc) = (segment.log_state.committed_next, segment.crc);
    let mut at = u64::from(SEGMENT_HEADER_BYTES);
    block.truncate(GROUP_HEADER_BYTES as usize);
    while at < end {
        file.read_exact_at(&mut block, at)?;
        let group = GroupHeader::decode(&block)
            .map_err(|why| StoreError::Damaged(format!("{}, offset {at}: {why}", file_name(file.path()))))?;
        (committed_next, crc) = (committed_next.max(group.committed_next), group.crc);
        at += u64::from(group.length);
    }
    Ok((committed_next, crc))
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

impl std::fmt::Debug for FilesExport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FilesExport")
            .field("size", &self.size())
            .field("last", &self.last)
            .finish_non_exhaustive()
    }
}
