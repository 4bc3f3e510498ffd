//! Requests to object storage, and the limits of their duration.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _};
use kv_vfs::denial::advice_to_write;
use kv_vfs::{ObjectEntry, ObjectError, ObjectErrorKind, Patience, RealVfs, Vfs as _, Yielder};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    Error, GetOptions, GetResult, GetResultPayload, MultipartUpload, ObjectStore, ObjectStoreExt as _,
    PutPayload,
};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, utimensat};
use tokio::time::{sleep, timeout};

use crate::error::Failed;
use crate::location::{InvalidStorage, StorageUrl, variables};

/// Time between two checks whether the store still answers during a long request.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum length of an upload that must be complete within the limit for progress.
const SHORT_BYTES_MAX: usize = 64 << 10;

/// Object storage. The names of objects are relative to its URL. Clones share the connections.
#[derive(Clone, Debug)]
pub struct ObjectStorage {
    url: StorageUrl,
    place: Place,
}

#[derive(Clone, Debug)]
enum Place {
    /// Opened for each request: a directory is missing while its disk is not mounted.
    Directory(PathBuf),
    Server(Arc<dyn ObjectStore>),
}

/// An object in a listing.
#[derive(Debug)]
pub struct StoredObject {
    /// Name.
    pub name: String,
    /// Length in bytes.
    pub bytes: u64,
    /// Time of the last change by the clock of the object storage, in seconds since 1970.
    pub modified: i64,
}

impl ObjectStorage {
    /// Prepares requests with the settings in the environment. Sends none.
    ///
    /// # Errors
    /// The URL or the settings are invalid.
    pub fn open(url: &StorageUrl) -> Result<Self, InvalidStorage> {
        Self::open_with(url, &variables())
    }

    pub(crate) fn open_with(
        url: &StorageUrl,
        variables: &[(String, String)],
    ) -> Result<Self, InvalidStorage> {
        let place = match url.directory() {
            Some(directory) => Place::Directory(directory.to_owned()),
            None => Place::Server(url.client(variables)?),
        };
        Ok(Self { url: url.clone(), place })
    }

    /// Returns the location.
    #[must_use]
    pub fn url(&self) -> &StorageUrl {
        &self.url
    }

    /// Writes an object. Other processes see it only when it is complete.
    ///
    /// # Errors
    /// The object cannot be written.
    #[inline(never)]
    pub fn put<'a>(&'a self, name: &'a str, contents: PutPayload) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            let (path, is_short) = (Path::from(name), contents.content_length() <= SHORT_BYTES_MAX);
            let request = async {
                let store = self.store(Patience::Background).await?;
                let put = store.put(&path, contents);
                if is_short {
                    within(Patience::Background, put).await
                } else {
                    self.while_alive(name, put).await
                }
            };
            self.named("put", name, request.await.map(drop))
        })
    }

    /// Reads a whole object.
    ///
    /// # Errors
    /// The object cannot be read, or does not exist.
    #[inline(never)]
    pub fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Bytes, ObjectError>> {
        Box::pin(async move {
            let request = async {
                body(self.begin_get(name, None, Patience::Background).await?, Patience::Background).await
            };
            self.named("get", name, request.await.map(Bytes::from))
        })
    }

    /// Reads the bytes of `range` that the object has.
    pub(crate) async fn get_range(
        &self,
        name: &str,
        range: Range<u64>,
        patience: Patience,
    ) -> Result<Vec<u8>, ObjectError> {
        let read = match self.begin_get(name, Some(range), patience).await {
            Ok(answer) => body(answer, patience).await,
            Err(failed) if failed.is_after_end => Ok(Vec::new()),
            Err(failed) => Err(failed),
        };
        self.named("get", name, read)
    }

    /// Returns the length of an object. Asks for its first byte: the answer to `HEAD` does not tell a missing object
    /// from a missing bucket.
    pub(crate) async fn size(&self, name: &str) -> Result<u64, ObjectError> {
        let size = match self.begin_get(name, Some(0..1), Patience::Background).await {
            Err(failed) if failed.is_after_end => Ok(0),
            answer => answer.map(|answer| answer.meta.size),
        };
        self.named("get", name, size)
    }

    async fn begin_get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
        patience: Patience,
    ) -> Result<GetResult, Failed> {
        let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
        within(patience, self.store(patience).await?.get_opts(&Path::from(name), options)).await
    }

    /// Returns all objects in a folder, also in folders below it.
    ///
    /// # Errors
    /// The folder cannot be listed.
    #[inline(never)]
    pub fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<StoredObject>, ObjectError>> {
        Box::pin(async move {
            let request = async {
                let mut listing = self.store(Patience::Background).await?.list(Some(&Path::from(folder)));
                let mut objects = Vec::new();
                while let Some(found) = next(&mut listing, Patience::Background).await? {
                    let (name, modified) = (found.location.to_string(), found.last_modified.timestamp());
                    objects.push(StoredObject { name, bytes: found.size, modified });
                }
                Ok(objects)
            };
            self.named("list", folder, request.await)
        })
    }

    /// Returns the objects and folders directly in a folder, sorted by name.
    pub(crate) async fn entries(&self, folder: &str) -> Result<Vec<ObjectEntry>, ObjectError> {
        let request = async {
            let (store, path) = (self.store(Patience::Background).await?, Path::from(folder));
            let found = self.while_alive(folder, store.list_with_delimiter(Some(&path))).await?;
            let objects = found.objects.into_iter().map(|object| (object.location, Some(object.size)));
            let all = objects.chain(found.common_prefixes.into_iter().map(|folder| (folder, None)));
            let entry =
                |(path, bytes): (Path, _)| Some(ObjectEntry { name: path.filename()?.to_owned(), bytes });
            let mut entries: Vec<_> = all.filter_map(entry).collect();
            entries.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(entries)
        };
        self.named("list", folder, request.await)
    }

    /// Copies an object inside the store. The copy counts as written now.
    pub(crate) async fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        let request = async {
            let store = self.store(Patience::Background).await?;
            self.while_alive(from, store.copy(&Path::from(from), &Path::from(to))).await?;
            let Place::Directory(directory) = &self.place else { return Ok(()) };
            // The copy is a hard link, which has the time of the original.
            let (path, now) = (directory.join(to), Timespec { tv_sec: 0, tv_nsec: UTIME_NOW });
            let times = Timestamps { last_access: now, last_modification: now };
            let touch = move || Ok(utimensat(CWD, path, &times, AtFlags::empty()).map_err(io::Error::from)?);
            on_disk(Patience::Background, touch).await
        };
        self.named("copy", from, request.await)
    }

    /// Begins an upload in parts.
    pub(crate) async fn begin_upload(&self, name: &str) -> Result<Box<dyn MultipartUpload>, ObjectError> {
        let request = async {
            let store = self.store(Patience::Background).await?;
            within(Patience::Background, store.put_multipart(&Path::from(name))).await
        };
        self.named("upload", name, request.await)
    }

    /// Deletes objects. An object that does not exist is no error. See [`Self::sync_deletions`].
    ///
    /// # Errors
    /// An object cannot be deleted.
    #[inline(never)]
    pub fn delete(&self, names: Vec<String>) -> BoxFuture<'_, Result<(), ObjectError>> {
        Box::pin(async move {
            let first = names.first().cloned().unwrap_or_default();
            let request = async {
                let paths = futures::stream::iter(names).map(|name| Ok(Path::from(name)));
                let mut deleted = self.store(Patience::Background).await?.delete_stream(paths.boxed());
                loop {
                    match next(&mut deleted, Patience::Background).await {
                        Ok(None) => return Ok(()),
                        Err(failed) if failed.kind != ObjectErrorKind::NotFound => return Err(failed),
                        _ => {}
                    }
                }
            };
            self.named("delete", &first, request.await)
        })
    }

    /// Deletes the files that killed uploads of an object have left in a directory. Listings do not show them.
    pub(crate) async fn delete_unfinished(&self, name: &str) -> Result<(), ObjectError> {
        let Place::Directory(directory) = &self.place else { return Ok(()) };
        let path = directory.join(name);
        let remove = move || {
            // Each upload takes the lowest free number.
            for number in 1u64.. {
                let mut unfinished = path.clone().into_os_string();
                unfinished.push(format!("#{number}"));
                match RealVfs.remove(unfinished.as_ref()) {
                    Err(error) if error.kind() == ErrorKind::NotFound => break,
                    removed => removed?,
                }
            }
            Ok(())
        };
        self.named("delete", name, on_disk(Patience::Background, remove).await)
    }

    /// Makes the deletions in a folder durable. Other storage than a directory does this itself.
    ///
    /// # Errors
    /// The folder cannot be synced.
    #[inline(never)]
    pub fn sync_deletions<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<(), ObjectError>> {
        Box::pin(async move {
            let Place::Directory(directory) = &self.place else { return Ok(()) };
            let path = directory.join(folder);
            let sync = move || {
                // A folder is deleted with its last object.
                let existing = path.ancestors().find(|path| !matches!(RealVfs.exists(path), Ok(false)));
                Ok(RealVfs.sync_dir(existing.unwrap_or(&path))?)
            };
            self.named("sync", folder, on_disk(Patience::Background, sync).await)
        })
    }

    /// Waits for a request whose progress is not visible, as long as the store answers other requests. The kernel ends
    /// a connection that accepts no bytes.
    pub(crate) async fn while_alive<T>(
        &self,
        name: &str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Failed> {
        let patience = Patience::Background;
        let silence = async {
            loop {
                sleep(CHECK_INTERVAL).await;
                // Other errors than a timeout are answers, too.
                let ask = async {
                    while self
                        .begin_get(name, Some(0..1), patience)
                        .await
                        .is_err_and(|failed| failed.is_timeout)
                    {}
                };
                tokio::select! {
                    biased;
                    () = sleep(patience.duration()) => return no_progress(patience),
                    () = ask => {}
                }
            }
        };
        tokio::select! {
            answer = request => Ok(answer?),
            failed = silence => Err(failed),
        }
    }

    /// Adds operation and object to the error of a request.
    pub(crate) fn named<T>(
        &self,
        operation: &str,
        name: &str,
        result: Result<T, Failed>,
    ) -> Result<T, ObjectError> {
        result.map_err(|Failed { kind, mut cause, .. }| {
            if let (Place::Directory(directory), ObjectErrorKind::Denied) = (&self.place, kind) {
                // The top first: one command for it covers all files.
                let mut advice =
                    [directory.clone(), directory.join(name)].into_iter().map(|path| advice_to_write(&path));
                let advice =
                    advice.find(|advice| !advice.is_empty()).filter(|advice| !cause.contains(advice));
                cause.extend(advice);
            }
            ObjectError { kind, request: format!("{operation} {}/{name}", self.url), cause }
        })
    }

    #[inline(never)]
    fn store(&self, patience: Patience) -> BoxFuture<'_, Result<Arc<dyn ObjectStore>, Failed>> {
        Box::pin(async move {
            let directory = match &self.place {
                Place::Server(store) => return Ok(store.clone()),
                Place::Directory(directory) => directory.clone(),
            };
            let open = move || {
                // With `.`, a regular file is an error.
                if !RealVfs.exists(&directory.join("."))? {
                    let cause =
                        format!("there is no directory {}; is its disk mounted?", directory.display());
                    return Err(Failed::new(ObjectErrorKind::Denied, cause));
                }
                Ok(LocalFileSystem::new_with_prefix(directory)?.with_fsync(true).with_automatic_cleanup(true))
            };
            Ok(Arc::new(on_disk(patience, open).await?))
        })
    }
}

fn no_progress(patience: Patience) -> Failed {
    Failed::unreachable(format!("no answer for {} s", patience.duration().as_secs()))
}

/// Waits for one step of a request. The library repeats a failed request meanwhile.
async fn within<T>(patience: Patience, step: impl Future<Output = Result<T, Error>>) -> Result<T, Failed> {
    Ok(timeout(patience.duration(), step).await.map_err(|_| no_progress(patience))??)
}

async fn next<T>(
    stream: &mut (impl Stream<Item = Result<T, Error>> + Unpin),
    patience: Patience,
) -> Result<Option<T>, Failed> {
    within(patience, async { stream.next().await.transpose() }).await
}

/// Runs work in a directory on another thread: a network file system may hang.
async fn on_disk<T: Send + 'static>(
    patience: Patience,
    work: impl FnOnce() -> Result<T, Failed> + Send + 'static,
) -> Result<T, Failed> {
    within(patience, async { Ok(tokio::task::spawn_blocking(work).await?) }).await?
}

/// Receives the bytes of an answer.
async fn body(answer: GetResult, patience: Patience) -> Result<Vec<u8>, Failed> {
    /// Limit for memory that is allocated before the bytes arrive. An encrypted part of a backup fits.
    const RESERVED_BYTES_MAX: u64 = 17 << 20;
    /// Maximum length of an answer that is received without a yield. On a busy machine, each yield stops half of all
    /// requests for a time slice.
    const UNBROKEN_BYTES_MAX: u64 = 256 << 10;
    if let GetResultPayload::File(file, _) = answer.payload {
        // The library would fill the buffer byte by byte first, because only the profile `dist` optimises it.
        let read = move || {
            let mut bytes = vec![0; answer.range.end.saturating_sub(answer.range.start) as usize];
            file.read_exact_at(&mut bytes, answer.range.start)?;
            Ok(bytes)
        };
        return on_disk(patience, read).await;
    }
    let announced = answer.range.end.saturating_sub(answer.range.start);
    let (mut bytes, mut pieces) =
        (Vec::with_capacity(announced.min(RESERVED_BYTES_MAX) as usize), answer.into_stream());
    let mut yielder = Yielder::default();
    while let Some(piece) = next(&mut pieces, patience).await? {
        if announced > UNBROKEN_BYTES_MAX {
            yielder.count(piece.len());
        }
        bytes.extend_from_slice(&piece);
    }
    Ok(bytes)
}
