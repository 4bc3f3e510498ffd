//! Copies of a running store: checkpoints in a directory, and exports of the files for a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kv_manifest::{DirectoryIdentity, ManifestState, names};
use kv_vfs::{BLOCK, File, IoMode, Patience, Vfs, is_link_impossible};
use kv_vlog::format::{GROUP_HEADER_BYTES, SEGMENT_HEADER_BYTES};
use kv_vlog::{GroupHeader, SegmentHeader};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::manifest::{CopyKind, ManifestCopy};
use super::progress::WorkProgress;
use super::view::{Levels, Pin, PinOwner, TreeView};
use super::{Store, StoreInner};
use crate::error::StoreError;
use crate::fork::Fork;

/// Bytes copied at once.
const COPY_BYTES: usize = 1 << 20;

impl Store {
    /// Copies the store to `dir`, which is created and must not hold a store. The copy has everything that
    /// was acknowledged before the call, and perhaps later writes. Durable on return. After an error or a
    /// crash, `dir` does not hold a store.
    ///
    /// Tables and complete segments are hard-linked if `dir` is on the same file system. They take extra
    /// space only after the store has deleted its own link. Other files are copied. If no links are possible, all
    /// files are copied; [`Store::linked_checkpoint`] refuses that.
    ///
    /// The copy has the same identity as the store. Of cold files it gets the stubs. A [hold](crate::cold::holds) keeps
    /// their objects until it is released, so the call then needs the object store. It fails after 10 s if that does not
    /// answer, before it creates `dir`, and after 60 s if only the hold gets no answer.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if `dir` holds a store already; otherwise a failed read or write.
    pub fn checkpoint(&self, dir: &Path) -> Result<(), StoreError> {
        self.checkpoint_with(dir, WithoutLinks::Copy)
    }

    /// Does the same as [`Store::checkpoint`], but never copies a table or a complete segment.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if `dir` holds a store already, or if no file of the store can be linked there;
    /// otherwise a failed read or write.
    pub fn linked_checkpoint(&self, dir: &Path) -> Result<(), StoreError> {
        self.checkpoint_with(dir, WithoutLinks::Fail)
    }

    fn checkpoint_with(&self, dir: &Path, without_links: WithoutLinks) -> Result<(), StoreError> {
        let tree = &self.shared.tree;
        let vfs = &*tree.vfs;
        if self.shared.manifest.with_state(|state| state.cold.files().next().is_some()) {
            // Outside the lock below, for which backups wait.
            self.shared.cold.probe(Patience::Client)?;
        }
        kv_vfs::create_dir(vfs, dir)?;
        if vfs.list(dir)?.iter().any(|entry| names::is_own(&entry.name)) {
            return Err(StoreError::Invalid(format!("{} is not empty", dir.display())));
        }
        let applied = self.applied();
        self.shared.log.make_durable()?;
        // Damage in the last group of a log looks like a torn write. So a further group proves that this one was durable.
        self.shared.log.make_durable()?;
        // Until the hold exists, no file may become cold or local.
        let cold = &self.shared.cold;
        let _switch = cold.keep_files_in_place();
        let (view, copy) = self.copy_manifest(CopyKind::Checkpoint)?;
        let _pin = view.pin.registered_for(PinOwner::Checkpoint);
        for id in copy.state.tables.keys() {
            link(vfs, &tree.dir, dir, &names::table_name(*id), without_links)?;
        }
        for (file, end) in segment_files(&copy) {
            let is_cold = copy.state.cold.object_of(file).is_some();
            let name = if is_cold { names::stub_name(file) } else { names::segment_name(file) };
            match end {
                None => link(vfs, &tree.dir, dir, &name, without_links)?,
                // The segment is still being written: copy only what it held when the manifest was copied.
                Some(end) => copy_file(vfs, &tree.dir.join(&name), &dir.join(&name), end)?,
            }
        }
        write(vfs, &dir.join(&copy.name), &copy.manifest)?;
        if let Some(offsets) = self.clock_offsets() {
            offsets.write(vfs, dir)?;
        }
        cold.hold_for_checkpoint(&copy.state, dir)?;
        // The checkpoint of an embedded store keeps its past revisions.
        if self.membership().is_some() {
            Fork::mark(vfs, dir, applied)?;
        }
        // Write CURRENT last, when all other files and their names are durable. Without CURRENT, an
        // incomplete copy is not a store.
        vfs.sync_dir(dir)?;
        write(vfs, &dir.join(names::CURRENT), &copy.current)?;
        Ok(vfs.sync_dir(dir)?)
    }

    /// Returns a copy of the manifest, and the view whose pin keeps all files that the copy names.
    ///
    /// The caller first makes the log durable. That records the commit index: a store that opens the copy applies no
    /// entries after it.
    fn copy_manifest(&self, kind: CopyKind) -> Result<(Arc<TreeView>, ManifestCopy), StoreError> {
        let StoreInner { tree, manifest, log, file_set_lock, .. } = &*self.shared;
        // Get view and state under one lock: the view then keeps all files that the state names.
        let _file_set = file_set_lock.lock();
        self.shared.check()?;
        // If the log does not know a recorded segment yet, only its header is written.
        let header = u64::from(kv_vlog::format::SEGMENT_HEADER_BYTES);
        Ok((tree.view(), manifest.copy(kind, |segment| log.written(segment).unwrap_or(header))?))
    }
}

/// Returns the files of all segments. A file that is still being written comes with the length to copy.
fn segment_files(copy: &ManifestCopy) -> BTreeMap<u64, Option<u64>> {
    let ManifestState { segments, .. } = &copy.state;
    let end = |segment: u64| copy.open.iter().find(|(open, _)| *open == segment).map(|(_, end)| *end);
    segments.values().map(|segment| (segment.file, end(segment.segment))).collect()
}

/// Behaviour if the file system does not link files of the store to the checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WithoutLinks {
    Copy,
    Fail,
}

/// Hard-links a complete file into another directory, or copies it if no link is possible.
fn link(
    vfs: &dyn Vfs,
    from: &Path,
    to: &Path,
    name: &str,
    without_links: WithoutLinks,
) -> Result<(), StoreError> {
    let (from, to) = (from.join(name), to.join(name));
    let Err(error) = vfs.hard_link(&from, &to) else { return Ok(()) };
    // After another error, a copy would hide a fault, or fill the disk.
    let is_impossible = is_link_impossible(&error);
    match without_links {
        WithoutLinks::Copy if is_impossible => {
            let len = vfs.open_read(&from, IoMode::Buffered)?.len()?;
            copy_file(vfs, &from, &to, len)
        }
        WithoutLinks::Fail if is_impossible => Err(StoreError::Invalid(error.to_string())),
        _ => Err(error.into()),
    }
}

/// Copies the first `len` bytes of a file. On return, the contents are durable, but the name is not.
fn copy_file(vfs: &dyn Vfs, from: &Path, to: &Path, len: u64) -> Result<(), StoreError> {
    let (from, to) = (vfs.open_read(from, IoMode::Buffered)?, vfs.create(to, IoMode::Buffered)?);
    let mut buffer = vec![0; COPY_BYTES.min(len as usize)];
    let mut at = 0;
    while at < len {
        buffer.truncate((len - at).min(COPY_BYTES as u64) as usize);
        from.read_exact_at(&mut buffer, at)?;
        to.write_at(&buffer, at)?;
        at += buffer.len() as u64;
    }
    Ok(to.sync_data()?)
}

fn write(vfs: &dyn Vfs, path: &Path, bytes: &[u8]) -> Result<(), StoreError> {
    let file = vfs.create(path, IoMode::Buffered)?;
    file.write_at(bytes, 0)?;
    Ok(file.sync_data()?)
}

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

/// The files of a store as of one moment, pinned until this value is dropped. A directory with these files is
/// a copy of the store. The store continues to work, but frees no disk space of these files.
pub struct FilesExport {
    vfs: Arc<dyn Vfs>,
    dir: PathBuf,
    files: BTreeMap<String, ExportedFile>,
    /// Contents of the files that the store replaces or appends to: the manifest and `CURRENT`.
    copied: BTreeMap<String, Bytes>,
    /// Index of the last log entry that a copy includes.
    last: Option<u64>,
    progress: Arc<WorkProgress>,
    /// Keeps the table files.
    _tables: Arc<Levels>,
    /// Keeps the segment files.
    _pin: Pin,
}

impl Store {
    /// Returns the files of the store. A copy has everything that was acknowledged before the call, and
    /// perhaps later writes: see [`FilesExport::last`]. Cold files are exported as ordinary segment files.
    ///
    /// # Errors
    /// The log cannot be written, or a file cannot be read.
    pub fn export_files(&self) -> Result<FilesExport, StoreError> {
        // A backup has no file `CLOCK`, which earlier versions would refuse. A log time in its manifest takes its place.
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
        let pin = view.pin.registered_for(PinOwner::Export);
        let (vfs, dir) = (self.shared.tree.vfs.clone(), self.shared.tree.dir.clone());
        // A copied directory continues with the same file numbers as its original, so the number of the
        // directory is a part of the identity.
        let directory_number = DirectoryIdentity::read(&*vfs, &dir.join(names::DIRECTORY_IDENTITY))?
            .map_or(0, |identity| identity.number);
        let open = |name: &str| vfs.open_read(&dir.join(name), IoMode::Buffered);
        let mut files = Vec::new();
        for table in copy.state.tables.values() {
            let name = names::table_name(table.id);
            let identity = identity(&*open(&name)?, table.bytes, directory_number)?;
            files.push(ExportedFile { name, bytes: table.bytes, identity });
        }
        let mut committed_next = copy.state.flushed.map_or(0, |at| at.index + 1);
        for (number, end) in segment_files(&copy) {
            let name = names::segment_name(number);
            let file = open(&name)?;
            // Only the segment that is still being written has an `end`.
            let bytes = match end {
                Some(end) => end,
                None => file.len()?,
            };
            let mut identity = identity(&*file, bytes, directory_number)?;
            if end.is_some() {
                // The group headers have the commit index, and a checksum that depends on all groups.
                let (committed, chain) = scan_headers(&*file, bytes)?;
                committed_next = committed_next.max(committed);
                identity ^= u64::from(chain);
            }
            files.push(ExportedFile { name, bytes, identity });
        }
        let copied = [(copy.name, copy.manifest), (names::CURRENT.to_owned(), copy.current)];
        let copied: BTreeMap<String, Bytes> =
            copied.into_iter().map(|(name, bytes)| (name, bytes.into())).collect();
        files.extend(copied.iter().map(|(name, bytes)| ExportedFile {
            name: name.clone(),
            bytes: bytes.len() as u64,
            identity: xxh3_64(bytes),
        }));
        Ok(FilesExport {
            progress: self.begin_work("backup", files.iter().map(|file| file.bytes).sum()),
            vfs,
            dir,
            files: files.into_iter().map(|file| (file.name.clone(), file)).collect(),
            copied,
            last: committed_next.checked_sub(1),
            _tables: view.tables.clone(),
            _pin: pin,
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

    /// Returns the total length of the exported files that `store` no longer needs. This must be an export of
    /// `store`.
    #[must_use]
    pub fn obsolete_bytes(&self, store: &Store) -> u64 {
        let needed: BTreeSet<String> = store.shared.manifest.with_state(|state| {
            let tables = state.tables.keys().map(|id| names::table_name(*id));
            tables.chain(state.segments.values().map(|segment| names::segment_name(segment.file))).collect()
        });
        let is_obsolete = |name: &String| !needed.contains(name) && !self.copied.contains_key(name);
        self.files.values().filter(|file| is_obsolete(&file.name)).map(|file| file.bytes).sum()
    }

    /// Returns up to `max` files whose names follow `after`, in order. Begin with an empty text.
    #[must_use]
    pub fn files_after(&self, after: &str, max: usize) -> Vec<ExportedFile> {
        let range = (Bound::Excluded(after), Bound::<&str>::Unbounded);
        self.files.range::<str, _>(range).take(max).map(|(_, file)| file.clone()).collect()
    }

    /// Returns a part of a file.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if there is no such file, or if it ends before the part does. Otherwise a
    /// failed read.
    pub fn read(&self, name: &str, offset: u64, length: u32) -> Result<Bytes, StoreError> {
        let known = self.files.get(name).map(|file| file.bytes);
        let end = offset.checked_add(u64::from(length)).filter(|end| Some(*end) <= known);
        let Some(end) = end else {
            return Err(StoreError::Invalid(format!("{name} has no {length} bytes at offset {offset}")));
        };
        self.progress.advance(length.into());
        if let Some(copied) = self.copied.get(name) {
            return Ok(copied.slice(offset as usize..end as usize));
        }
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
