//! Verifies the checksums inside the files of backups. The checksums of the parts cannot show damage that a file had on
//! its node.
//!
//! The engine reads each file through a file system that downloads its parts. So nothing is stored on the disk.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kv_lsm::table::TableReader;
use kv_lsm::{ManifestError, StoreError, TableError, VlogError};
use kv_manifest::{Manifest, names};
use kv_tools::offline::segment_input;
use kv_vfs::{DirEntry, DirLock, File, IoMode, LockError, ManualClock, Space, Vfs};
use kv_vlog::{SegmentDescriptor, walk_segment};
use tokio::runtime::Handle;

use super::target::Target;
use super::{Catalogue, CataloguePart, PART_BYTES, StoredFile};
use crate::exit::Failure;
use crate::local::blocking;
use crate::progress::ProgressLine;

/// Number of parts that an open file keeps in memory: the index of a table, and the data that it describes.
const CACHED_PARTS: usize = 2;

/// Downloads of one verification.
pub struct PartDownloads {
    target: Target,
    runtime: Handle,
    progress: ProgressLine,
    /// Objects whose checksums have matched.
    intact: Mutex<BTreeSet<String>>,
}

impl PartDownloads {
    /// Begins a verification.
    pub fn new(target: Target, progress: ProgressLine) -> Arc<Self> {
        Arc::new(Self { target, runtime: Handle::current(), progress, intact: Mutex::default() })
    }

    /// Sets the length of all parts, for the progress line.
    pub fn expect_bytes(&self, bytes: u64) {
        self.progress.add_total(bytes);
    }

    /// Returns what is wrong with the object of a part; `None` if it is intact. Does not download an intact one again.
    ///
    /// # Errors
    /// The target cannot be read.
    pub async fn damage(&self, part: &CataloguePart) -> Result<Option<&'static str>, Failure> {
        if locked(&self.intact).contains(&part.object) {
            return Ok(None);
        }
        Ok(self.download(part).await?.err())
    }

    /// Returns the bytes of a part, or what is wrong with its object.
    async fn download(&self, part: &CataloguePart) -> Result<Result<Bytes, &'static str>, Failure> {
        let bytes = self.target.part(part).await?;
        if bytes.is_ok() && locked(&self.intact).insert(part.object.clone()) {
            self.progress.advance(part.bytes);
        }
        Ok(bytes)
    }

    /// Calls `read` with a directory that has these files. Returns `Ok(None)` if one of their objects is damaged, which
    /// [`PartDownloads::damage`] reports.
    async fn read_files<T: Send + 'static>(
        self: &Arc<Self>,
        files: Vec<StoredFile>,
        read: impl FnOnce(Arc<dyn Vfs>) -> T + Send + 'static,
    ) -> Result<Option<T>, Failure> {
        let failed = Arc::default();
        let directory = BackupDirectory { downloads: self.clone(), files, failed: Arc::clone(&failed) };
        let result = blocking(move || Ok(read(Arc::new(directory)))).await?;
        match locked(&failed).take() {
            None => Ok(Some(result)),
            Some(DownloadFailure::Damaged) => Ok(None),
            Some(DownloadFailure::Target(failure)) => Err(failure),
        }
    }
}

impl std::fmt::Debug for PartDownloads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PartDownloads").field("target", &self.target.location()).finish_non_exhaustive()
    }
}

/// Tables and segments of backups, each once.
#[derive(Debug, Default)]
pub struct ContentChecks {
    /// By the folder of the file.
    files: BTreeMap<String, BackupFileCheck>,
}

/// A table or a segment to verify.
#[derive(Debug)]
pub struct BackupFileCheck {
    file: StoredFile,
    /// `None` for a table.
    segment: Option<SegmentDescriptor>,
    /// Newest backup that has the file.
    backup: String,
}

impl ContentChecks {
    /// Adds the files that the manifest of one cluster in the backup `backup` names, except those in `skipped`. Returns the
    /// damage of this manifest.
    ///
    /// # Errors
    /// The target cannot be read, or the manifest has a format that this program does not know.
    pub async fn add(
        &mut self,
        backup: &str,
        cluster: &Catalogue,
        skipped: &BTreeSet<&StoredFile>,
        downloads: &Arc<PartDownloads>,
    ) -> Result<Option<String>, Failure> {
        let open = |vfs| {
            let manifest = Manifest::open(vfs, Arc::new(ManualClock::default()), Path::new(""))?;
            Ok::<_, StoreError>(manifest.state().clone())
        };
        let state = match downloads.read_files(cluster.files.clone(), open).await? {
            None => return Ok(None),
            Some(Err(error)) => return describe("the manifest", backup, &error).map(Some),
            Some(Ok(state)) => state,
        };
        let tables = state.tables.keys().map(|id| (names::table_name(*id), None));
        let segments = state.segments.values().filter(|segment| !segment.remapped);
        let segments = segments.map(|segment| {
            (names::segment_name(segment.file), Some(segment_input(Path::new(""), &state, segment)))
        });
        let mut named: BTreeMap<_, _> = tables.chain(segments).collect();
        for file in &cluster.files {
            if let Some(segment) = named.remove(&file.name).filter(|_| !skipped.contains(file)) {
                let check = BackupFileCheck { file: file.clone(), segment, backup: backup.into() };
                self.files.insert(file.folder.clone(), check);
            }
        }
        Ok(named
            .into_keys()
            .next()
            .map(|name| format!("{name}: the manifest names it, but backup {backup} lacks it")))
    }

    /// Returns the files to verify.
    pub fn into_files(self) -> impl Iterator<Item = BackupFileCheck> {
        self.files.into_values()
    }
}

impl BackupFileCheck {
    /// Reads the file. Returns the first damage that it has copied from its node.
    ///
    /// # Errors
    /// The target cannot be read, or the file has a format that this program does not know.
    #[inline(never)]
    pub fn run(self, downloads: &Arc<PartDownloads>) -> LocalBoxFuture<'_, Result<Option<String>, Failure>> {
        Box::pin(async move {
            let Self { file, segment, backup } = self;
            let name = file.name.clone();
            let path = PathBuf::from(&name);
            let verify = move |vfs: Arc<dyn Vfs>| -> Result<(), StoreError> {
                let Some(segment) = segment else {
                    return Ok(TableReader::open_without_manifest(&vfs, &path)?.verify()?);
                };
                let verified = walk_segment(&*vfs, &segment, &mut |_| {})?;
                // A backup has only whole groups, so this is no torn write.
                let Some(why) = verified.torn else { return Ok(()) };
                Err(VlogError::Corruption { file: path.display().to_string(), offset: verified.end, why }
                    .into())
            };
            let error = downloads.read_files(vec![file], verify).await?.and_then(Result::err);
            error.map(|error| describe(&name, &backup, &error)).transpose()
        })
    }
}

/// Returns the damage that an error means. Fails for any other error, such as a newer format.
fn describe(name: &str, backup: &str, error: &StoreError) -> Result<String, Failure> {
    let what = match error {
        StoreError::Vlog(VlogError::Corruption { offset, why, .. })
        | StoreError::Table(TableError::Corruption { offset, why, .. })
        | StoreError::Manifest(ManifestError::Corruption { offset, why, .. }) => {
            format!("{name}, offset {offset}: {why}")
        }
        _ if error.is_damage() => format!("{name}: {error}"),
        _ => return Err(Failure::error(format!("cannot verify {name} in backup {backup}: {error}"))),
    };
    Ok(format!("{what} (copied from the node; last in backup {backup})"))
}

pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Reason why a read has failed. The engine only sees an [`io::Error`].
#[derive(Debug)]
enum DownloadFailure {
    Damaged,
    Target(Failure),
}

/// Read-only directory with files of a backup. Its reads block.
#[derive(Debug)]
struct BackupDirectory {
    downloads: Arc<PartDownloads>,
    files: Vec<StoredFile>,
    failed: Arc<Mutex<Option<DownloadFailure>>>,
}

impl BackupDirectory {
    fn file(&self, path: &Path) -> Option<&StoredFile> {
        self.files.iter().find(|file| Path::new(&file.name) == path)
    }
}

fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Vfs for BackupDirectory {
    fn open_read(&self, path: &Path, _: IoMode) -> io::Result<Arc<dyn File>> {
        let file = self.file(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(DownloadedFile {
            downloads: self.downloads.clone(),
            path: path.into(),
            bytes: file.bytes,
            parts: file.parts().collect(),
            cache: Mutex::default(),
            failed: self.failed.clone(),
        }))
    }

    fn list(&self, _: &Path) -> io::Result<Vec<DirEntry>> {
        let entry = |file: &StoredFile| DirEntry {
            name: file.name.clone(),
            is_dir: false,
            len: file.bytes,
            disk_bytes: 0,
        };
        Ok(self.files.iter().map(entry).collect())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.file(path).is_some())
    }

    fn link_count(&self, _: &Path) -> io::Result<u64> {
        Ok(1)
    }

    fn permissions(&self, _: &Path) -> io::Result<u32> {
        Ok(0o400)
    }

    fn space(&self, _: &Path) -> io::Result<Space> {
        Ok(Space { available: 0, total: 0 })
    }

    fn create(&self, _: &Path, _: IoMode) -> io::Result<Arc<dyn File>> {
        read_only()
    }

    fn open(&self, _: &Path, _: IoMode) -> io::Result<Arc<dyn File>> {
        read_only()
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn remove(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn hard_link(&self, _: &Path, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn lock(&self, _: &Path, _: &str) -> Result<Box<dyn DirLock>, LockError> {
        read_only().map_err(LockError::Io)
    }
}

/// Open file of a [`BackupDirectory`].
#[derive(Debug)]
struct DownloadedFile {
    downloads: Arc<PartDownloads>,
    path: PathBuf,
    bytes: u64,
    parts: Vec<CataloguePart>,
    /// Offsets and bytes of the parts that were read last, the newest at the back.
    cache: Mutex<VecDeque<(u64, Bytes)>>,
    failed: Arc<Mutex<Option<DownloadFailure>>>,
}

impl DownloadedFile {
    fn bytes_of(&self, part: &CataloguePart) -> io::Result<Bytes> {
        let mut cache = locked(&self.cache);
        let cached = cache.iter().position(|(offset, _)| *offset == part.offset);
        let bytes = match cached.and_then(|position| cache.remove(position)) {
            Some((_, bytes)) => bytes,
            None => {
                if cache.len() == CACHED_PARTS {
                    cache.pop_front();
                }
                self.download(part)?
            }
        };
        cache.push_back((part.offset, bytes.clone()));
        Ok(bytes)
    }

    fn download(&self, part: &CataloguePart) -> io::Result<Bytes> {
        let failure = match self.downloads.runtime.block_on(self.downloads.download(part)) {
            Ok(Ok(bytes)) => return Ok(bytes),
            Ok(Err(_)) => DownloadFailure::Damaged,
            Err(failure) => DownloadFailure::Target(failure),
        };
        locked(&self.failed).get_or_insert(failure);
        Err(io::Error::other(format!("{} cannot be read", part.object)))
    }
}

impl File for DownloadedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        for part in self.parts.iter().skip((offset / PART_BYTES) as usize) {
            let Some(rest) = buf.get_mut(filled..).filter(|rest| !rest.is_empty()) else { break };
            let bytes = self.bytes_of(part)?;
            let mut source = bytes.get(offset.saturating_sub(part.offset) as usize..).unwrap_or_default();
            filled += io::Read::read(&mut source, rest)?;
        }
        Ok(filled)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes)
    }

    fn is_direct(&self) -> bool {
        false
    }

    fn path(&self) -> &Path {
        &self.path
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        read_only()
    }

    fn write_vectored_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        read_only()
    }

    fn sync_data(&self) -> io::Result<()> {
        read_only()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        read_only()
    }

    fn preallocate(&self, _: u64) -> io::Result<()> {
        read_only()
    }
}
