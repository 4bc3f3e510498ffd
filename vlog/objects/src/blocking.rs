//! [`Objects`] for the engine, whose threads block.

use std::ops::Range;
use std::sync::{Arc, mpsc};

use futures::future::BoxFuture;
use kv_vfs::{ObjectEntry, ObjectError, ObjectUpload, Objects, Patience};
use object_store::MultipartUpload;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Mutex, Notify};

use crate::error::Failed;
use crate::location::{InvalidStorage, StorageUrl};
use crate::storage::ObjectStorage;

/// Number of threads for connections. One can compute the checksum of an upload while the other one serves reads.
const THREADS: usize = 2;
/// Maximum number of threads that work in a directory, or look up names. Enough for 64 reads of clients, and as many
/// reads ahead.
const BLOCKING_THREADS_MAX: usize = 144;

/// Object storage with threads of its own, so that transfers do not delay the other connections of the process.
#[derive(Debug)]
pub struct BlockingObjects {
    requests: Requester,
    /// `None` only during the drop.
    runtime: Option<Runtime>,
}

#[derive(Clone, Debug)]
struct Requester {
    storage: ObjectStorage,
    runtime: Handle,
    interrupted: Arc<Notify>,
}

impl BlockingObjects {
    /// Prepares requests with the settings in the environment. Sends none.
    ///
    /// # Errors
    /// The URL or the settings are invalid, or no thread can be started.
    pub fn open(url: &StorageUrl) -> Result<Self, InvalidStorage> {
        Self::new(ObjectStorage::open(url)?)
    }

    pub(crate) fn new(storage: ObjectStorage) -> Result<Self, InvalidStorage> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(THREADS)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("object-store")
            .enable_all()
            .build()
            .map_err(|error| InvalidStorage::new("threads for object storage", error.to_string()))?;
        let requests = Requester { storage, runtime: runtime.handle().clone(), interrupted: Arc::default() };
        Ok(Self { requests, runtime: Some(runtime) })
    }
}

impl Drop for BlockingObjects {
    fn drop(&mut self) {
        // An ordinary drop would wait for a directory that hangs, and would panic in an async task.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl Requester {
    /// Makes a request about the object `name`, and waits for its end or for an interruption.
    fn run<T, F>(
        &self,
        name: &str,
        request: impl FnOnce(ObjectStorage, String) -> F,
    ) -> Result<T, ObjectError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ObjectError>> + Send + 'static,
    {
        let request = request(self.storage.clone(), name.to_owned());
        let (sender, answer) = mpsc::sync_channel(1);
        // Not `block_on`, which panics if the caller is in another runtime.
        self.start(Box::pin(async move { drop(sender.send(request.await)) }));
        let stopped =
            |_| self.storage.named("request for", name, Err(Failed::unreachable("it was interrupted")));
        answer.recv().unwrap_or_else(stopped)
    }

    /// Runs a request on a task until its end, or until an interruption.
    #[inline(never)]
    fn start(&self, request: BoxFuture<'static, ()>) {
        let interrupted = self.interrupted.clone().notified_owned();
        self.runtime.spawn(async move {
            tokio::select! {
                () = request => {}
                () = interrupted => {}
            }
        });
    }
}

impl Objects for BlockingObjects {
    fn url(&self) -> String {
        self.requests.storage.url().to_string()
    }

    fn get(&self, name: &str, range: Range<u64>, patience: Patience) -> Result<Vec<u8>, ObjectError> {
        self.requests
            .run(name, |storage, name| async move { storage.get_range(&name, range, patience).await })
    }

    fn put(&self, name: &str, bytes: &[u8]) -> Result<(), ObjectError> {
        let contents = bytes.to_vec().into();
        self.requests.run(name, |storage, name| async move { storage.put(&name, contents).await })
    }

    fn upload(&self, name: &str) -> Result<Box<dyn ObjectUpload>, ObjectError> {
        let parts =
            self.requests.run(name, |storage, name| async move { storage.begin_upload(&name).await })?;
        let (requests, parts) = (self.requests.clone(), Arc::new(Mutex::new(parts)));
        Ok(Box::new(PartsUpload { requests, name: name.to_owned(), parts, is_finished: false }))
    }

    fn size(&self, name: &str) -> Result<u64, ObjectError> {
        self.requests.run(name, |storage, name| async move { storage.size(&name).await })
    }

    fn list(&self, folder: &str) -> Result<Vec<ObjectEntry>, ObjectError> {
        self.requests.run(folder, |storage, folder| async move { storage.entries(&folder).await })
    }

    fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        let to = to.to_owned();
        self.requests.run(from, |storage, from| async move { storage.copy(&from, &to).await })
    }

    fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.requests.run(name, |storage, name| async move {
            storage.delete_unfinished(&name).await?;
            storage.delete(vec![name.clone()]).await?;
            storage.sync_deletions(name.rsplit_once('/').map_or("", |(folder, _)| folder)).await
        })
    }

    fn interrupt(&self) {
        self.requests.interrupted.notify_waiters();
    }
}

#[derive(Debug)]
struct PartsUpload {
    requests: Requester,
    name: String,
    parts: Arc<Mutex<Box<dyn MultipartUpload>>>,
    is_finished: bool,
}

impl ObjectUpload for PartsUpload {
    fn write_part(&mut self, part: Vec<u8>) -> Result<(), ObjectError> {
        let parts = self.parts.clone();
        self.requests.run(&self.name, |storage, name| async move {
            let sending = parts.lock().await.put_part(part.into());
            storage.named("upload", &name, storage.while_alive(&name, sending).await)
        })
    }

    fn finish(mut self: Box<Self>) -> Result<(), ObjectError> {
        let parts = self.parts.clone();
        self.requests.run(&self.name, |storage, name| async move {
            let completed = storage.while_alive(&name, parts.lock().await.complete()).await;
            storage.named("upload", &name, completed)
        })?;
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for PartsUpload {
    fn drop(&mut self) {
        if !self.is_finished {
            let parts = self.parts.clone();
            // If this fails, the parts stay until a lifecycle rule aborts the upload.
            let abort = async move { drop(parts.lock().await.abort().await) };
            let _context = self.requests.runtime.enter();
            tokio::spawn(tokio::time::timeout(Patience::Background.duration(), abort));
        }
    }
}
