//! Access to an object store, such as S3, behind a synchronous trait.
//!
//! Names are relative to the URL of the store. They consist of letters, digits, `-` and `.`, with `/` between folders.
//! Objects are never changed. A request that fails may still take effect, even later.

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::File;

/// Length of each part of an upload, except the last one, in bytes.
pub const OBJECT_PART_BYTES: usize = 8 << 20;

/// An object store. Calls block, and are allowed from many threads at once.
///
/// An implementation repeats failed requests itself. A call fails after [`Patience::Background`] without progress,
/// unless it has another [`Patience`].
pub trait Objects: Send + Sync + Debug + 'static {
    /// Returns the URL of the store, without credentials, for messages.
    fn url(&self) -> String;

    /// Returns the bytes of `range`, which is not empty. Returns fewer bytes only if the object ends before the range.
    fn get(&self, name: &str, range: Range<u64>, patience: Patience) -> Result<Vec<u8>, ObjectError>;

    /// Creates or replaces a short object with one request.
    fn put(&self, name: &str, bytes: &[u8]) -> Result<(), ObjectError>;

    /// Begins an upload. The object exists only after [`ObjectUpload::finish`].
    fn upload(&self, name: &str) -> Result<Box<dyn ObjectUpload>, ObjectError>;

    /// Returns the length of an object in bytes.
    fn size(&self, name: &str) -> Result<u64, ObjectError>;

    /// Returns the objects and folders directly in `folder`, sorted by name. `folder` does not end with `/`; an empty
    /// text is the top. A folder that does not exist is empty.
    fn list(&self, folder: &str) -> Result<Vec<ObjectEntry>, ObjectError>;

    /// Copies an object inside the store. Replaces `to` if it exists.
    fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError>;

    /// Deletes an object. Succeeds if there is none.
    fn delete(&self, name: &str) -> Result<(), ObjectError>;

    /// Makes the calls that are running now fail at once, for a shutdown. Later calls work as usual.
    fn interrupt(&self);

    /// Opens the file of an object, if the objects are plain files on this machine. Returns `None` for any other store.
    #[doc(hidden)]
    fn open_file(&self, _name: &str) -> Option<Result<Arc<dyn File>, ObjectError>> {
        None
    }
}

/// A running upload. A drop before [`ObjectUpload::finish`] cancels it, and does not wait for the store.
pub trait ObjectUpload: Send + Debug {
    /// Sends the next part. All parts except the last one have [`OBJECT_PART_BYTES`] bytes.
    fn write_part(&mut self, part: Vec<u8>) -> Result<(), ObjectError>;

    /// Creates the object from the parts. It is durable on return.
    fn finish(self: Box<Self>) -> Result<(), ObjectError>;
}

/// Time after which a read fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patience {
    /// A client waits for the result: 10 s without progress.
    Client,
    /// No client waits: 60 s without progress.
    Background,
}

impl Patience {
    /// Returns the time without progress after which the request fails.
    #[must_use]
    pub fn duration(self) -> Duration {
        Duration::from_secs(if self == Self::Client { 10 } else { 60 })
    }
}

/// One name in a folder of an object store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectEntry {
    /// Last component of the name.
    pub name: String,
    /// Length of the object in bytes; `None` for a folder.
    pub bytes: Option<u64>,
}

/// Kind of an [`ObjectError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectErrorKind {
    /// The store has answered that it has no such object, or has archived it. A missing bucket is `Denied`.
    NotFound,
    /// The store refuses the request, or no store is configured. An operator must change credentials or settings.
    Denied,
    /// The store gives no usable answer in time: it is down, slow or throttled. A later request may succeed.
    Unreachable,
    /// The store is a directory on a disk without free space. A later request may succeed.
    Full,
}

/// A failed request to an object store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("object store: {request}: {}: {cause}", self.summary())]
pub struct ObjectError {
    /// Kind of the failure.
    pub kind: ObjectErrorKind,
    /// Operation and object, for example `get s3://bucket/path/name`.
    pub request: String,
    /// Answer of the store, or error of the connection, with all its causes.
    pub cause: String,
}

impl ObjectError {
    fn summary(&self) -> &'static str {
        match self.kind {
            ObjectErrorKind::NotFound => "not found",
            ObjectErrorKind::Denied => "denied",
            ObjectErrorKind::Unreachable => "unreachable",
            ObjectErrorKind::Full => "full",
        }
    }

    /// Returns the failed request that has caused the error of a file operation.
    #[must_use]
    pub fn behind(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<ObjectError> for io::Error {
    /// Uses the kind `Other`, so that no caller takes the error for one of a local file.
    fn from(error: ObjectError) -> Self {
        Self::other(error)
    }
}
