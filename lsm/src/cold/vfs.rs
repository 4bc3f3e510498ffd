//! File system that shows each cold file with the name and the length of its segment file. So the log reads cold files
//! like local ones. Listings show the real names.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kv_manifest::ColdCatalog;
use kv_manifest::names::{self, FileName};
use kv_vfs::{
    DirEntry, DirLock, File, FileIdentity, FileSystem, IoMode, LockError, ManualClock, Objects, RecordRead,
    Space, Vfs, forward,
};

use super::access::if_found;
use super::files::{ColdFile, ColdFiles};
use super::homes::find_object;
use super::stub::Stub;
use crate::error::StoreError;

/// Returns a file system on which the cold files of a directory that is not open can be read as segment files. Reads
/// wait for the object store, and write no cache. After a request has failed, all later reads of objects fail.
///
/// # Errors
/// The directory or a stub cannot be read.
pub fn readable(
    vfs: &Arc<dyn Vfs>,
    dir: &Path,
    objects: Option<Arc<dyn Objects>>,
) -> Result<Arc<dyn Vfs>, StoreError> {
    Ok(ColdFiles::offline(vfs, dir, objects)?.as_vfs())
}

impl ColdFiles {
    /// Finds the cold files of a directory without its manifest. A segment file beside a stub is complete, and is used.
    pub fn offline(
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        objects: Option<Arc<dyn Objects>>,
    ) -> Result<Arc<Self>, StoreError> {
        let (clock, cache_bytes) = (Arc::new(ManualClock::default()), 0);
        let mut files = Self::new([vfs.clone(), vfs.clone()], dir, clock, objects, cache_bytes);
        files.always_waits = true;
        for entry in vfs.list(dir)? {
            if let Some(FileName::Stub(number)) = names::parse(&entry.name)
                && !vfs.exists(&files.segment_path(number))?
            {
                let stub = files.read_stub(number)?;
                let (object, unknown_end) = (stub.as_ref().map_or(0, |stub| stub.object), 0);
                files.insert(number, object, stub, unknown_end);
            }
        }
        Ok(Arc::new(files))
    }

    /// Lets a repair read the objects of damaged and missing stubs. Returns number and damage of these stubs. `catalog` may
    /// be outdated unless `is_current`.
    pub fn salvage(
        &self,
        catalog: &ColdCatalog,
        is_current: bool,
    ) -> Result<Vec<(u64, StoreError)>, StoreError> {
        let (vfs, dir, files) = (&*self.vfs, &self.dir, self.all());
        let own_homes: BTreeSet<u64> =
            files.iter().filter_map(|file| Some(file.stub.as_ref().ok()?.home)).collect();
        let mut numbers: BTreeSet<u64> = files.iter().map(|file| file.number).collect();
        // An outdated catalog must not demand an object store that the directory no longer uses.
        for (number, _) in catalog.files().filter(|_| is_current || self.is_enabled()) {
            if !vfs.exists(&self.segment_path(number))? {
                numbers.insert(number);
            }
        }
        let mut damages = Vec::new();
        for number in numbers {
            let expected = catalog.object_of(number);
            let verify = |stub: Stub| match expected {
                Some(object) if is_current && object != stub.object => {
                    Err(StoreError::Damaged("the stub names another object than the manifest".into()))
                }
                _ => stub.read_body(vfs, dir, number),
            };
            let Err(error) = Stub::read(vfs, dir, number).and_then(verify) else { continue };
            let named = [expected, Stub::unverified_object(vfs, dir, number)];
            match find_object(&self.access, named.into_iter().flatten(), &own_homes)? {
                Some(found) => self.insert_salvaged(number, error.to_string(), found),
                // The file may have been dropped later.
                None if !is_current && !self.is_cold(number) => continue,
                None => damages
                    .push((number, StoreError::MissingObject("its object is missing, or unknown".into()))),
            }
            damages.push((number, error));
        }
        Ok(damages)
    }

    /// Returns the file system for the log. It is the plain one if no file is cold, and none can become so.
    pub fn as_vfs(self: &Arc<Self>) -> Arc<dyn Vfs> {
        if !self.is_enabled() && self.is_empty() {
            return self.vfs.clone();
        }
        Arc::new(ColdVfs { inner: self.vfs.clone(), files: self.clone() })
    }

    /// Opens a segment file, whether it is local or cold.
    pub(super) fn open_segment(self: &Arc<Self>, number: u64, mode: IoMode) -> io::Result<Arc<dyn File>> {
        loop {
            let moves = self.moves();
            let opened = match self.get(number) {
                None => self.open_local(number, mode),
                Some(file) => self.open_cold(&file, mode),
            };
            // If the file has moved meanwhile, even there and back, the opened copy may be deleted or truncated.
            if self.moves() == moves {
                return opened;
            }
        }
    }

    fn open_cold(self: &Arc<Self>, file: &Arc<ColdFile>, mode: IoMode) -> io::Result<Arc<dyn File>> {
        let source = match &file.salvaged_object {
            Some(name) => Source::Object(name.clone()),
            None => Source::Stub(self.vfs.open_read(&self.stub_path(file.number), IoMode::Buffered)?),
        };
        let path = self.segment_path(file.number);
        Ok(Arc::new(OpenColdFile { files: self.clone(), file: file.clone(), source, path, mode }))
    }
}

#[derive(Debug)]
struct ColdVfs {
    inner: Arc<dyn Vfs>,
    files: Arc<ColdFiles>,
}

impl ColdVfs {
    /// Returns the file number if the path is that of a segment file in the directory.
    fn segment(&self, path: &Path) -> Option<u64> {
        match names::parse(path.file_name()?.to_str()?)? {
            FileName::Segment(number) if path.parent() == Some(&self.files.dir) => Some(number),
            _ => None,
        }
    }

    fn cold_segment(&self, path: &Path) -> Option<u64> {
        self.segment(path).filter(|number| self.files.is_cold(*number))
    }
}

impl Vfs for ColdVfs {
    fn open_read(&self, path: &Path, mode: IoMode) -> io::Result<Arc<dyn File>> {
        match self.segment(path) {
            Some(number) => self.files.open_segment(number, mode),
            None => self.inner.open_read(path, mode),
        }
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let Some(number) = self.cold_segment(path) else { return self.inner.remove(path) };
        self.files.remove(number);
        Ok(())
    }

    /// The object counts as a second name of a cold file. So the log never recycles it.
    fn link_count(&self, path: &Path) -> io::Result<u64> {
        if self.cold_segment(path).is_some() { Ok(2) } else { self.inner.link_count(path) }
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.cold_segment(path).is_some() || self.inner.exists(path)?)
    }

    forward!(create open rename hard_link create_dir_all list permissions identity modified_ms sync_dir lock
        lock_to_read space free_files resolve same_file_system file_system);
}

#[derive(Debug)]
struct OpenColdFile {
    files: Arc<ColdFiles>,
    file: Arc<ColdFile>,
    source: Source,
    path: PathBuf,
    mode: IoMode,
}

#[derive(Debug)]
enum Source {
    /// The open stub.
    Stub(Arc<dyn File>),
    /// Name of a salvaged object.
    Object(String),
}

impl OpenColdFile {
    fn read_only(&self) -> io::Result<()> {
        Err(io::Error::new(ErrorKind::PermissionDenied, format!("{} is a cold file", self.path.display())))
    }

    /// Reads from the value disk of a directory that is not open; returns `None` for any other read. Gets exactly these bytes, as
    /// from a local file. The checksums of chunks would make a flipped bit cost the neighbours of its value, too.
    fn read_plain_file(
        &self,
        stub_file: &dyn File,
        buf: &mut [u8],
        offset: u64,
    ) -> io::Result<Option<usize>> {
        let files = &self.files;
        let Some(stub) = self.file.stub.as_ref().ok().filter(|_| files.always_waits) else { return Ok(None) };
        let length = stub.bytes.saturating_sub(offset).min(buf.len() as u64);
        if length == 0 || stub.offset_of(&(offset..offset + length)).is_some() {
            return Ok(None);
        }
        let name = stub.object_name();
        let Some(opened) = files.access.configured()?.open_file(&name) else { return Ok(None) };
        // A repair must not count these values as lost.
        let opened = if_found(opened)
            .inspect_err(|error| files.read_failure.set(Some(error), files.clock.unix_ms()))?;
        let (wanted, _) = buf.split_at_mut(length as usize);
        let object = opened.ok_or_else(|| self.file.absence(stub, offset))?;
        match stub.read_with_tail(stub_file, wanted, offset, &|part| object.read_exact_at(part, offset)) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                Err(self.file.loss(stub, offset, "is too short"))
            }
            read => read.map(|()| Some(wanted.len())),
        }
    }

    fn read(&self, buf: &mut [u8], offset: u64, record: Option<&RecordRead<'_>>) -> io::Result<usize> {
        let is_recalled = || self.file.is_recalled.load(Ordering::Acquire);
        if !is_recalled() {
            let read = match &self.source {
                Source::Stub(stub) => match self.read_plain_file(&**stub, buf, offset).transpose() {
                    Some(read) => read,
                    None => self.files.read(&self.file, &**stub, buf, offset, record, self.mode),
                },
                Source::Object(name) => self.files.read_salvaged(&self.file, name, buf, offset),
            };
            // A recall may have deleted the object during the read.
            if read.is_ok() || !is_recalled() {
                return read;
            }
        }
        self.files.open_segment(self.file.number, IoMode::Buffered)?.read_at(buf, offset)
    }
}

impl File for OpenColdFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read(buf, offset, None)
    }

    fn read_record_at(&self, buf: &mut [u8], offset: u64, record: &RecordRead<'_>) -> io::Result<usize> {
        self.read(buf, offset, Some(record))
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        self.read_only()
    }

    fn write_vectored_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        self.read_only()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.read_only()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.bytes)
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        self.read_only()
    }

    fn preallocate(&self, _: u64) -> io::Result<()> {
        self.read_only()
    }

    fn is_direct(&self) -> bool {
        false
    }

    fn path(&self) -> &Path {
        &self.path
    }
}
