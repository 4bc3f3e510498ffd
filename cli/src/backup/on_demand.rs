//! A copy of a backup in which each part of a segment is downloaded when the engine first reads it. So the restore of some keys
//! costs the tables, the end of the log, and the parts with these values.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use kv_vfs::{DirEntry, DirLock, File, IoMode, LockError, RealVfs, Space, Vfs};
use tokio::runtime::Handle;

use super::contents::locked;
use super::target::Target;
use super::{Catalogue, CataloguePart, PART_BYTES};
use crate::exit::Failure;

/// The real file system, in which the segments of one directory are sparse files at first. Its reads block.
#[derive(Debug)]
pub struct OnDemandCopy {
    source: Arc<PartSource>,
    /// Segments that are incomplete, and have not been deleted.
    segments: Mutex<BTreeMap<PathBuf, Arc<MissingParts>>>,
}

struct PartSource {
    target: Target,
    runtime: Handle,
    /// First failed download. The engine only sees an [`io::Error`].
    failure: Mutex<Option<Failure>>,
}

impl std::fmt::Debug for PartSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PartSource").field("target", &self.target.location()).finish_non_exhaustive()
    }
}

/// The parts that one segment still lacks.
#[derive(Debug)]
struct MissingParts {
    source: Arc<PartSource>,
    name: String,
    path: PathBuf,
    /// In ascending order.
    parts: Mutex<Vec<CataloguePart>>,
}

impl MissingParts {
    /// Makes these bytes of the file complete.
    fn fetch(&self, bytes: Range<u64>) -> io::Result<()> {
        let mut parts = locked(&self.parts);
        let is_needed =
            |part: &CataloguePart| part.offset < bytes.end && bytes.start < part.offset + PART_BYTES;
        while let Some(part) = parts.iter().find(|part| is_needed(part)) {
            let PartSource { target, runtime, failure } = &*self.source;
            let content = runtime.block_on(target.part_of(&self.name, part)).map_err(|failed| {
                locked(failure).get_or_insert(failed);
                io::Error::other(format!("{} cannot be read", part.object))
            })?;
            let offset = part.offset;
            RealVfs.open(&self.path, IoMode::Buffered)?.write_at(&content, offset)?;
            parts.retain(|other| other.offset != offset);
        }
        Ok(())
    }
}

impl OnDemandCopy {
    /// Creates the segments of a backup in `dir`, without their contents.
    ///
    /// # Errors
    /// A file cannot be created.
    pub fn create(target: Target, catalogue: &Catalogue, dir: &Path) -> io::Result<Arc<Self>> {
        let source = Arc::new(PartSource { target, runtime: Handle::current(), failure: Mutex::default() });
        let mut segments = BTreeMap::new();
        for file in catalogue.files.iter().filter(|file| file.is_segment()) {
            let path = dir.join(&file.name);
            let parts = Mutex::new(file.parts().collect());
            RealVfs.create(&path, IoMode::Buffered)?.set_len(file.bytes)?;
            segments.insert(
                path.clone(),
                Arc::new(MissingParts { source: source.clone(), name: file.name.clone(), path, parts }),
            );
        }
        Ok(Arc::new(Self { source, segments: Mutex::new(segments) }))
    }

    /// Returns the failure of a download, if there was one, in place of what the engine has made of it.
    pub fn cause_of(&self, failure: Failure) -> Failure {
        self.take_failure().unwrap_or(failure)
    }

    /// Returns the last failure of a download, and forgets it.
    pub fn take_failure(&self) -> Option<Failure> {
        locked(&self.source.failure).take()
    }

    fn missing_in(&self, path: &Path) -> Option<Arc<MissingParts>> {
        locked(&self.segments).get(path).cloned()
    }

    /// Downloads the rest of a file that is about to change, or to get another name.
    fn complete(&self, path: &Path) -> io::Result<()> {
        self.missing_in(path).map_or(Ok(()), |missing| missing.fetch(0..u64::MAX))?;
        locked(&self.segments).remove(path);
        Ok(())
    }
}

impl Vfs for OnDemandCopy {
    fn open_read(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        match self.missing_in(path) {
            Some(missing) => {
                Ok(Arc::new(SparseSegment { file: RealVfs.open_read(path, IoMode::Buffered)?, missing }))
            }
            None => RealVfs.open_read(path, mode),
        }
    }

    fn open(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        self.complete(path)?;
        RealVfs.open(path, mode)
    }

    fn create(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        RealVfs.create(path, mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.complete(from)?;
        locked(&self.segments).remove(to);
        RealVfs.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        locked(&self.segments).remove(path);
        RealVfs.remove(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        RealVfs.remove_dir(path)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.complete(from)?;
        RealVfs.hard_link(from, to)
    }

    fn link_count(&self, path: &Path) -> io::Result<u64> {
        RealVfs.link_count(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealVfs.create_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        RealVfs.list(dir)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        RealVfs.exists(path)
    }

    fn permissions(&self, path: &Path) -> io::Result<u32> {
        RealVfs.permissions(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        RealVfs.sync_dir(dir)
    }

    fn lock(&self, path: &Path, holder: &str) -> Result<Box<dyn DirLock>, LockError> {
        RealVfs.lock(path, holder)
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        RealVfs.space(dir)
    }
}

/// A segment that is open for reads.
#[derive(Debug)]
struct SparseSegment {
    file: Arc<dyn File>,
    missing: Arc<MissingParts>,
}

impl File for SparseSegment {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.missing.fetch(offset..offset.saturating_add(buf.len() as u64))?;
        self.file.read_at(buf, offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_at(buf, offset)
    }

    fn write_vectored_at(&self, bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.file.write_vectored_at(bufs, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.file.preallocate(len)
    }

    fn is_direct(&self) -> bool {
        false
    }

    fn path(&self) -> &Path {
        self.file.path()
    }
}
