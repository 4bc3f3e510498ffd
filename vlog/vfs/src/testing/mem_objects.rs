//! Object store in memory, with seeded faults.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use crate::encoding::split_mix64;
use crate::objects::{
    OBJECT_PART_BYTES, ObjectEntry, ObjectError, ObjectErrorKind, ObjectUpload, Objects, Patience,
};

/// Rates of the random faults of [`MemObjects`], each in 1,000 requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObjectFaults {
    /// The request fails, and has no effect.
    pub errors: u32,
    /// The request takes effect, but fails.
    pub lost_answers: u32,
    /// A put, an upload or a copy fails, and takes effect at the next [`MemObjects::deliver_late_uploads`].
    pub late_uploads: u32,
    /// A read returns one changed byte.
    pub wrong_reads: u32,
    /// An upload stores one changed byte, and succeeds.
    pub wrong_uploads: u32,
    /// An upload succeeds, but there is no object afterwards.
    pub lost_uploads: u32,
}

/// Condition of a [`MemObjects`] as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ObjectService {
    /// Requests are answered.
    #[default]
    Up,
    /// Reads with [`Patience::Client`] fail. Other requests are answered.
    Slow,
    /// All requests fail as unreachable.
    Down,
    /// All requests are denied.
    Denied,
    /// Requests block their thread until the condition changes, or until [`Objects::interrupt`]. Not for simulations.
    Hanging,
}

/// Function that gets the operation (`get`, `put`, `upload`, `part`, `finish`, `size`, `list`, `copy`, `delete`) and the
/// name of each request.
type Observer = Arc<dyn Fn(&str, &str) + Send + Sync>;

/// Object store in memory. Clones share the objects. Requests take no time, and equal seeds give equal faults.
#[derive(Clone, Default)]
pub struct MemObjects {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    /// Signals a change of the service, and an interruption.
    changed: Condvar,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Arc<Vec<u8>>>,
    /// Objects that only listings show.
    archived: Vec<String>,
    /// Objects whose uploads have failed, but will take effect.
    late: Vec<(String, Arc<Vec<u8>>)>,
    faults: ObjectFaults,
    random: u64,
    service: ObjectService,
    requests: u64,
    hanging: u64,
    interruptions: u64,
    observer: Option<Observer>,
}

impl State {
    fn happens(&mut self, rate: u32) -> bool {
        rate > 0 && split_mix64(&mut self.random) % 1000 < u64::from(rate)
    }

    fn change_a_byte(&mut self, bytes: &mut [u8]) {
        let at = split_mix64(&mut self.random) as usize % bytes.len().max(1);
        bytes.get_mut(at).into_iter().for_each(|byte| *byte ^= 0x55);
    }

    fn object(&self, name: &str) -> Result<Arc<Vec<u8>>, Failure> {
        let is_archived = self.archived.iter().any(|archived| archived == name);
        self.objects
            .get(name)
            .filter(|_| !is_archived)
            .cloned()
            .ok_or((ObjectErrorKind::NotFound, "no such key"))
    }

    fn store(&mut self, name: &str, bytes: Arc<Vec<u8>>) -> Result<(), Failure> {
        if self.happens(self.faults.late_uploads) {
            self.late.push((name.to_owned(), bytes));
            return Err((ObjectErrorKind::Unreachable, "timed out"));
        }
        self.objects.insert(name.to_owned(), bytes);
        Ok(())
    }
}

type Failure = (ObjectErrorKind, &'static str);

impl MemObjects {
    /// Creates an empty store without faults.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns an independent store with the same objects and late uploads, without faults.
    #[must_use]
    pub fn fork(&self) -> Self {
        let state = self.shared.state.lock();
        let state = State { objects: state.objects.clone(), late: state.late.clone(), ..State::default() };
        Self { shared: Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new() }) }
    }

    /// Sets the random faults of later requests.
    pub fn set_faults(&self, seed: u64, faults: ObjectFaults) {
        let mut state = self.shared.state.lock();
        (state.random, state.faults) = (seed, faults);
    }

    /// Begins or ends an outage.
    pub fn set_service(&self, service: ObjectService) {
        self.shared.state.lock().service = service;
        self.shared.changed.notify_all();
    }

    /// Calls `observer` before each later request, with the operation and the name. It may use the store.
    pub fn observe(&self, observer: impl Fn(&str, &str) + Send + Sync + 'static) {
        self.shared.state.lock().observer = Some(Arc::new(observer));
    }

    /// Makes the uploads take effect that [`ObjectFaults::late_uploads`] has delayed.
    pub fn deliver_late_uploads(&self) {
        let mut state = self.shared.state.lock();
        let late = std::mem::take(&mut state.late);
        state.objects.extend(late);
    }

    /// Removes an object, as a lifecycle rule would. Returns false if there is none.
    pub fn lose(&self, name: &str) -> bool {
        self.shared.state.lock().objects.remove(name).is_some()
    }

    /// Archives an object, as a lifecycle rule would: listings show it, but it cannot be read.
    pub fn archive(&self, name: &str) {
        self.shared.state.lock().archived.push(name.to_owned());
    }

    /// Changes the byte at `offset` of an object for good. Returns false if there is no such byte.
    pub fn damage(&self, name: &str, offset: u64) -> bool {
        let mut state = self.shared.state.lock();
        let byte =
            state.objects.get_mut(name).and_then(|bytes| Arc::make_mut(bytes).get_mut(offset as usize));
        byte.map(|byte| *byte ^= 0x55).is_some()
    }

    /// Returns the names of all objects, sorted.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.shared.state.lock().objects.keys().cloned().collect()
    }

    /// Returns the number of requests so far, failed ones included.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.shared.state.lock().requests
    }

    /// Blocks until `count` requests hang: see [`ObjectService::Hanging`].
    ///
    /// # Panics
    /// If that takes minutes.
    pub fn wait_until_hanging(&self, count: u64) {
        let mut state = self.shared.state.lock();
        self.shared.changed.wait_while_for(&mut state, |state| state.hanging < count, super::WAIT_MAX);
        assert!(state.hanging >= count, "only {} of {count} requests hang", state.hanging);
    }

    /// Runs one request, with the faults that all requests have.
    fn request<T>(
        &self,
        operation: &str,
        name: &str,
        effect: impl FnOnce(&mut State) -> Result<T, Failure>,
    ) -> Result<T, ObjectError> {
        let observer = self.shared.state.lock().observer.clone();
        observer.inspect(|observer| observer(operation, name));
        let mut state = self.shared.state.lock();
        state.requests += 1;
        let interruptions = state.interruptions;
        while state.service == ObjectService::Hanging && state.interruptions == interruptions {
            state.hanging += 1;
            self.shared.changed.notify_all();
            self.shared.changed.wait_while(&mut state, |state| {
                state.service == ObjectService::Hanging && state.interruptions == interruptions
            });
            state.hanging -= 1;
        }
        let (state, unreachable) = (&mut *state, ObjectErrorKind::Unreachable);
        let service = state.service;
        let result = match service {
            ObjectService::Hanging => Err((unreachable, "interrupted")),
            ObjectService::Down => Err((unreachable, "connection refused")),
            ObjectService::Denied => Err((ObjectErrorKind::Denied, "the credentials have expired")),
            _ if state.happens(state.faults.errors) => Err((unreachable, "please reduce the request rate")),
            _ => effect(state).and_then(|answer| match state.happens(state.faults.lost_answers) {
                true => Err((unreachable, "connection reset")),
                false => Ok(answer),
            }),
        };
        result.map_err(|(kind, cause)| ObjectError {
            kind,
            request: format!("{operation} {}/{name}", self.url()),
            cause: cause.to_owned(),
        })
    }
}

impl fmt::Debug for MemObjects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemObjects").finish_non_exhaustive()
    }
}

impl Objects for MemObjects {
    fn url(&self) -> String {
        "memory:/".to_owned()
    }

    fn get(&self, name: &str, range: Range<u64>, patience: Patience) -> Result<Vec<u8>, ObjectError> {
        assert!(!range.is_empty(), "real stores refuse an empty range");
        self.request("get", name, |state| {
            if state.service == ObjectService::Slow && patience == Patience::Client {
                return Err((ObjectErrorKind::Unreachable, "no answer within 10 s"));
            }
            let object = state.object(name)?;
            let end = object.len().min(range.end as usize);
            let mut bytes = object.get(range.start as usize..end).unwrap_or_default().to_vec();
            if state.happens(state.faults.wrong_reads) {
                state.change_a_byte(&mut bytes);
            }
            Ok(bytes)
        })
    }

    fn put(&self, name: &str, bytes: &[u8]) -> Result<(), ObjectError> {
        self.request("put", name, |state| state.store(name, Arc::new(bytes.to_vec())))
    }

    fn upload(&self, name: &str) -> Result<Box<dyn ObjectUpload>, ObjectError> {
        self.request("upload", name, |_| Ok(()))?;
        Ok(Box::new(MemUpload { store: self.clone(), name: name.to_owned(), bytes: Vec::new() }))
    }

    fn size(&self, name: &str) -> Result<u64, ObjectError> {
        self.request("size", name, |state| Ok(state.object(name)?.len() as u64))
    }

    fn list(&self, folder: &str) -> Result<Vec<ObjectEntry>, ObjectError> {
        let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        self.request("list", folder, |state| {
            let entry = |(name, bytes): (&String, &Arc<Vec<u8>>)| {
                let rest = name.strip_prefix(&prefix)?;
                Some(match rest.split_once('/') {
                    Some((folder, _)) => ObjectEntry { name: folder.to_owned(), bytes: None },
                    None => ObjectEntry { name: rest.to_owned(), bytes: Some(bytes.len() as u64) },
                })
            };
            let mut entries: Vec<_> = state.objects.iter().filter_map(entry).collect();
            entries.sort_by(|a, b| a.name.cmp(&b.name));
            entries.dedup();
            Ok(entries)
        })
    }

    fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        self.request("copy", from, |state| state.store(to, state.object(from)?))
    }

    fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.request("delete", name, |state| Ok(state.objects.remove(name))).map(drop)
    }

    fn interrupt(&self) {
        self.shared.state.lock().interruptions += 1;
        self.shared.changed.notify_all();
    }
}

#[derive(Debug)]
struct MemUpload {
    store: MemObjects,
    name: String,
    bytes: Vec<u8>,
}

impl ObjectUpload for MemUpload {
    fn write_part(&mut self, part: Vec<u8>) -> Result<(), ObjectError> {
        assert!(self.bytes.len().is_multiple_of(OBJECT_PART_BYTES), "only the last part may be shorter");
        assert!(part.len() <= OBJECT_PART_BYTES, "the part is too long");
        self.store.request("part", &self.name, |_| Ok(()))?;
        self.bytes.extend(part);
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<(), ObjectError> {
        let Self { store, name, mut bytes } = *self;
        store.request("finish", &name, |state| {
            if state.happens(state.faults.wrong_uploads) {
                state.change_a_byte(&mut bytes);
            }
            if state.happens(state.faults.lost_uploads) {
                Ok(())
            } else {
                state.store(&name, Arc::new(bytes))
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upload(store: &MemObjects, name: &str) -> Result<(), ObjectError> {
        let mut upload = store.upload(name)?;
        upload.write_part(b"content".to_vec())?;
        upload.finish()
    }

    /// Catches: a listing that descends into folders, or a range that is not cut at the end of the object.
    #[test]
    fn objects_are_read_listed_copied_and_deleted() {
        let store = MemObjects::new();
        upload(&store, "home/a").unwrap();
        store.copy("home/a", "home/holds/b").unwrap();
        assert_eq!(store.get("home/holds/b", 3..99, Patience::Client).unwrap(), b"tent");
        let listed: Vec<_> = store.list("home").unwrap().into_iter().map(|e| (e.name, e.bytes)).collect();
        assert_eq!(listed, [("a".to_owned(), Some(7)), ("holds".to_owned(), None)]);
        (0..2).for_each(|_| store.delete("home/a").unwrap());
        assert_eq!(store.size("home/a").unwrap_err().kind, ObjectErrorKind::NotFound);
    }

    /// Catches: a fault that never happens, so that tests with it prove nothing.
    #[test]
    fn each_fault_has_its_effect() {
        let none = ObjectFaults::default();
        // Faults; then: the upload succeeds, the object exists at once, it exists later, a read is right.
        for (faults, expected) in [
            (none, (true, true, true, true)),
            (ObjectFaults { errors: 1000, ..none }, (false, false, false, false)),
            (ObjectFaults { late_uploads: 1000, ..none }, (false, false, true, true)),
            (ObjectFaults { wrong_reads: 1000, ..none }, (true, true, true, false)),
            (ObjectFaults { wrong_uploads: 1000, ..none }, (true, true, true, false)),
            (ObjectFaults { lost_uploads: 1000, ..none }, (true, false, false, false)),
        ] {
            let store = MemObjects::new();
            store.set_faults(1, faults);
            let (succeeds, at_once) = (upload(&store, "a").is_ok(), !store.names().is_empty());
            store.deliver_late_uploads();
            let is_right = store.get("a", 0..7, Patience::Client).is_ok_and(|bytes| bytes == b"content");
            assert_eq!((succeeds, at_once, !store.names().is_empty(), is_right), expected, "{faults:?}");
        }
        let store = MemObjects::new();
        store.set_faults(1, ObjectFaults { lost_answers: 1000, ..none });
        assert!(store.put("a", b"").is_err() && store.names() == ["a"]);
    }
}
