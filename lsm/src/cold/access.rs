//! Access to the object store: the switch that lets a thread wait for it, and the end of all requests at a shutdown.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use kv_vfs::{ObjectEntry, ObjectError, ObjectErrorKind, ObjectUpload, Objects, Patience, refuses_to_wait};
use parking_lot::{Condvar, Mutex};

use crate::error::StoreError;

thread_local! {
    /// The innermost [`waiting`] of this thread.
    static SCOPE: RefCell<Option<Scope>> = const { RefCell::new(None) };
}

struct Scope {
    patience: Patience,
    /// First failed request.
    failure: Option<ObjectError>,
    /// Last object that was missing.
    missing: Option<u128>,
}

/// Runs `read`, and lets it wait for the object store. Elsewhere, a read that needs the store fails at once: see
/// [`StoreError::needs_object_store`].
///
/// After a request has found the store unreachable, or was denied, later ones in `read` fail without being sent. So
/// `read` waits for one timeout at most.
pub fn waiting<T>(patience: Patience, read: impl FnOnce() -> T) -> T {
    /// Restores the previous scope, even after a panic.
    struct Restore(Option<Scope>);
    impl Drop for Restore {
        fn drop(&mut self) {
            SCOPE.set(self.0.take());
        }
    }
    let _restore = Restore(SCOPE.replace(Some(Scope { patience, failure: None, missing: None })));
    read()
}

/// Returns true inside [`waiting`].
pub(crate) fn may_wait() -> bool {
    SCOPE.with_borrow(Option::is_some)
}

/// Returns how long this thread may wait for a read of an object, or the reason why it must not send one.
pub(crate) fn patience() -> io::Result<Patience> {
    SCOPE.with_borrow(|scope| match scope.as_ref().filter(|_| !refuses_to_wait()) {
        Some(Scope { failure: Some(error), .. }) => Err(error.clone().into()),
        Some(scope) => Ok(scope.patience),
        None => Err(io::Error::new(ErrorKind::WouldBlock, NeedsObjectStore)),
    })
}

/// Makes later reads in the [`waiting`] of this thread fail with this error.
pub(super) fn end_waiting(error: &ObjectError) {
    SCOPE.with_borrow_mut(|scope| scope.iter_mut().for_each(|scope| scope.failure = Some(error.clone())));
}

/// Notes that an object is missing. Healing reads all its values in one [`waiting`], and needs no request for each.
pub(super) fn note_missing(object: u128) {
    SCOPE.with_borrow_mut(|scope| scope.iter_mut().for_each(|scope| scope.missing = Some(object)));
}

/// Returns true if the last object that this [`waiting`] has missed is this one.
pub(super) fn was_missing(object: u128) -> bool {
    SCOPE.with_borrow(|scope| scope.as_ref().is_some_and(|scope| scope.missing == Some(object)))
}

#[derive(Debug, thiserror::Error)]
#[error("the value is in the object store, and this call must not wait for it")]
struct NeedsObjectStore;

impl StoreError {
    /// Returns true if a read needs the object store. Repeat it inside [`waiting`](crate::cold::waiting).
    #[must_use]
    pub fn needs_object_store(&self) -> bool {
        matches!(self, Self::Io(error) if error.get_ref().is_some_and(|inner| inner.is::<NeedsObjectStore>()))
    }

    /// Returns the failed request, if the object store is unreachable or refuses access. No data is lost.
    #[must_use]
    pub fn object_error(&self) -> Option<&ObjectError> {
        match self {
            Self::Io(error) => ObjectError::behind(error),
            _ => None,
        }
    }
}

impl From<ObjectError> for StoreError {
    fn from(error: ObjectError) -> Self {
        Self::Io(error.into())
    }
}

/// Requests to the object store that keep failing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdFailure {
    /// The last error.
    pub error: ObjectError,
    /// Time of the first one, in milliseconds since 1970.
    pub since_unix_ms: u64,
}

/// Failure of one kind of work, until that work succeeds again.
#[derive(Debug, Default)]
pub struct FailureSlot(Mutex<Option<ColdFailure>>);

impl FailureSlot {
    pub fn get(&self) -> Option<ColdFailure> {
        self.0.lock().clone()
    }

    /// Records a failure, or a success if `error` is `None`.
    pub(super) fn set(&self, error: Option<&ObjectError>, unix_ms: u64) {
        let mut slot = self.0.lock();
        let since_unix_ms = slot.as_ref().map_or(unix_ms, |failure| failure.since_unix_ms);
        *slot = error.map(|error| ColdFailure { error: error.clone(), since_unix_ms });
    }
}

/// Time after which a shutdown interrupts requests again: one may have begun just after the last interruption.
const INTERRUPT_INTERVAL: Duration = Duration::from_millis(10);

/// The object store of a directory. Denies all requests if there is none, and fails them after [`ObjectAccess::stop`].
#[derive(Debug)]
pub struct ObjectAccess {
    objects: Option<Arc<dyn Objects>>,
    state: Mutex<AccessState>,
    /// Signals the end of a request.
    ended: Condvar,
}

#[derive(Debug, Default)]
struct AccessState {
    running: usize,
    is_stopped: bool,
    /// True if reads are allowed again after the stop.
    serves_reads: bool,
}

impl ObjectAccess {
    pub(super) fn new(objects: Option<Arc<dyn Objects>>) -> Self {
        Self { objects, state: Mutex::default(), ended: Condvar::new() }
    }

    /// Returns the object store, or the error of all requests if there is none.
    pub fn configured(&self) -> Result<&dyn Objects, ObjectError> {
        self.objects.as_deref().ok_or_else(|| ObjectError {
            kind: ObjectErrorKind::Denied,
            request: "access to cold files".into(),
            cause: "no object store is configured; set cold.url to the URL that has the objects, or value_dirs to \
                    their disks".into(),
        })
    }

    /// Sends one request.
    pub(super) fn request<T>(
        &self,
        send: impl FnOnce(&dyn Objects) -> Result<T, ObjectError>,
    ) -> Result<T, ObjectError> {
        let is_read = false;
        self.send(is_read, send)
    }

    /// Sends one request that only reads.
    pub(super) fn read<T>(
        &self,
        send: impl FnOnce(&dyn Objects) -> Result<T, ObjectError>,
    ) -> Result<T, ObjectError> {
        let is_read = true;
        self.send(is_read, send)
    }

    fn send<T>(
        &self,
        is_read: bool,
        send: impl FnOnce(&dyn Objects) -> Result<T, ObjectError>,
    ) -> Result<T, ObjectError> {
        let objects = self.configured()?;
        {
            let mut state = self.state.lock();
            if state.is_stopped && !(is_read && state.serves_reads) {
                let cause = "the store is being closed".into();
                return Err(ObjectError {
                    kind: ObjectErrorKind::Unreachable,
                    request: objects.url(),
                    cause,
                });
            }
            state.running += 1;
        }
        let answer = send(objects);
        self.state.lock().running -= 1;
        self.ended.notify_all();
        answer
    }

    /// Ends the running requests, and refuses later ones. So a shutdown does not wait for a timeout.
    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        (state.is_stopped, state.serves_reads) = (true, false);
        while state.running > 0 {
            self.interrupt();
            self.ended.wait_for(&mut state, INTERRUPT_INTERVAL);
        }
    }

    /// Allows reads again once the workers have ended: iterators and exports outlive their store.
    pub(crate) fn resume_reads(&self) {
        self.state.lock().serves_reads = true;
    }
}

impl Objects for ObjectAccess {
    fn url(&self) -> String {
        self.objects.as_ref().map(|objects| objects.url()).unwrap_or_default()
    }

    fn get(&self, name: &str, range: Range<u64>, patience: Patience) -> Result<Vec<u8>, ObjectError> {
        self.read(|objects| objects.get(name, range, patience))
    }

    fn put(&self, name: &str, bytes: &[u8]) -> Result<(), ObjectError> {
        self.request(|objects| objects.put(name, bytes))
    }

    fn upload(&self, name: &str) -> Result<Box<dyn ObjectUpload>, ObjectError> {
        self.request(|objects| objects.upload(name))
    }

    fn size(&self, name: &str) -> Result<u64, ObjectError> {
        self.request(|objects| objects.size(name))
    }

    fn list(&self, folder: &str) -> Result<Vec<ObjectEntry>, ObjectError> {
        self.request(|objects| objects.list(folder))
    }

    fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        self.request(|objects| objects.copy(from, to))
    }

    fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.request(|objects| objects.delete(name))
    }

    fn interrupt(&self) {
        self.objects.iter().for_each(|objects| objects.interrupt());
    }
}

/// Returns the answer of a request; `None` if the store has no such object.
pub(super) fn if_found<T>(answer: Result<T, ObjectError>) -> Result<Option<T>, ObjectError> {
    match answer {
        Err(error) if error.kind == ObjectErrorKind::NotFound => Ok(None),
        answer => answer.map(Some),
    }
}

/// Returns the error for an answer that cannot be right. A later request may get a better one.
pub(super) fn wrong_answer(objects: &dyn Objects, name: &str, cause: &str) -> ObjectError {
    let request = format!("read {}/{name}", objects.url());
    ObjectError { kind: ObjectErrorKind::Unreachable, request, cause: cause.into() }
}
