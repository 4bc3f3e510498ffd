//! The calls of an object store, on a set of disks. Objects of the own home have one copy; all other files are like holds.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use kv_vfs::{
    BLOCK, OBJECT_PART_BYTES, ObjectEntry, ObjectError, ObjectErrorKind, ObjectUpload, Objects, Patience,
};

use super::disk::{ValueDisk, if_exists};
use super::error::SEE_DISK_LIST;
use super::group::DiskGroup;
use super::holds::FolderListing;
use super::status::DiskState;
use super::upload::{DiskUpload, PublishedName};
use super::{DiskSet, holds, placement, read};

impl Objects for DiskSet {
    fn url(&self) -> String {
        "value_dirs".into()
    }

    fn get(&self, name: &str, range: Range<u64>, patience: Patience) -> Result<Vec<u8>, ObjectError> {
        found(&self.group, "get", name, read::get(&self.group, name, range, patience))
    }

    fn put(&self, name: &str, bytes: &[u8]) -> Result<(), ObjectError> {
        if self.group.own_object(name).is_some() {
            let mut upload = self.upload_of(name, bytes.len() as u64)?;
            upload.write_part(bytes.into())?;
            return upload.finish();
        }
        holds::put(&self.group, name, bytes).map_err(|error| failed("put", name, &error))
    }

    fn upload(&self, name: &str) -> Result<Box<dyn ObjectUpload>, ObjectError> {
        let unknown_bytes = 0;
        self.upload_of(name, unknown_bytes)
    }

    fn size(&self, name: &str) -> Result<u64, ObjectError> {
        found(&self.group, "get", name, read::size(&self.group, name))
    }

    /// Answers for the own home from memory, so it lacks the objects of a disk that is not listed yet.
    fn list(&self, folder: &str) -> Result<Vec<ObjectEntry>, ObjectError> {
        let listing = if folder == self.group.home_name {
            own_objects(&self.group)
        } else {
            holds::list(&self.group, folder).map_err(|error| failed("list", folder, &error))?
        };
        Ok(listing.into_iter().map(|(name, bytes)| ObjectEntry { name, bytes }).collect())
    }

    fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        let bytes = self.size(from)?;
        let mut upload = self.upload_of(to, bytes)?;
        for start in (0..bytes).step_by(OBJECT_PART_BYTES) {
            let end = bytes.min(start + OBJECT_PART_BYTES as u64);
            let part = self.get(from, start..end, Patience::Background)?;
            if part.len() as u64 != end - start {
                return Err(failed("copy", from, &io::Error::other("the object has unreadable sectors")));
            }
            upload.write_part(part)?;
        }
        upload.finish()
    }

    /// A copy on an absent disk stays. It is listed when the disk returns, and the store deletes objects that it does not know.
    fn delete(&self, name: &str) -> Result<(), ObjectError> {
        let group = &self.group;
        let deleted = match group.own_object(name) {
            Some(object) => delete_object(group, object),
            None => holds::delete(group, name),
        };
        deleted.map_err(|error| failed("delete", name, &error))
    }

    fn interrupt(&self) {
        self.group.disks.iter().for_each(|disk| disk.threads.interrupt());
    }
}

fn failed(operation: &str, name: &str, error: &io::Error) -> ObjectError {
    let is_denied = error.kind() == ErrorKind::PermissionDenied;
    ObjectError {
        kind: if is_denied { ObjectErrorKind::Denied } else { ObjectErrorKind::Unreachable },
        request: format!("{operation} {name}"),
        cause: format!("{error}; {SEE_DISK_LIST}"),
    }
}

/// Returns the answer of a search. If no disk has the name, the error names the absent ones.
pub(super) fn found<T>(
    group: &DiskGroup,
    operation: &str,
    name: &str,
    answer: io::Result<Option<T>>,
) -> Result<T, ObjectError> {
    answer.map_err(|error| failed(operation, name, &error))?.ok_or_else(|| {
        let absent = group.disks.iter().filter(|disk| matches!(disk.state(), (DiskState::Absent, _)));
        let absent: String = absent.map(|disk| format!(", and {} is absent", disk.path.display())).collect();
        ObjectError {
            kind: ObjectErrorKind::NotFound,
            request: format!("{operation} {name}"),
            cause: format!("no value disk has it{absent}; {SEE_DISK_LIST}"),
        }
    })
}

/// Returns the number of an object that the set may write.
fn writable_object(group: &DiskGroup, name: &str) -> io::Result<u128> {
    let foreign =
        || io::Error::new(ErrorKind::PermissionDenied, format!("{name} is no object of the own home"));
    group.own_object(name).ok_or_else(foreign)
}

fn own_objects(group: &DiskGroup) -> FolderListing {
    let mut objects = Vec::new();
    let search = group.search_lock.read();
    for disk in &group.disks {
        if let Some(attached) = &disk.facts().attached {
            objects.extend(attached.objects().iter().map(|(object, bytes)| (*object, *bytes)));
        }
    }
    drop(search);
    // Of several copies, the longest one comes last, and stays.
    objects.sort_unstable();
    objects.into_iter().map(|(object, bytes)| (format!("{object:032x}"), Some(bytes))).collect()
}

/// Deletes all copies. Searches again after each one, because a retirement may have made another.
fn delete_object(group: &DiskGroup, object: u128) -> io::Result<()> {
    let mut done: Vec<&Arc<ValueDisk>> = Vec::new();
    loop {
        let search = group.search_lock.read();
        let next = group.disks.iter().find(|disk| {
            let facts = disk.facts();
            let may_have =
                facts.bytes_of(object).is_some() || (facts.attached.is_some() && facts.is_unlisted());
            may_have && !done.iter().any(|other| Arc::ptr_eq(other, disk))
        });
        drop(search);
        let Some(disk) = next else { return Ok(()) };
        remove_object(disk, object)?;
        done.push(disk);
    }
}

/// Deletes the copy on one disk. After an error, the disk still has it, or is absent.
pub(super) fn remove_object(disk: &Arc<ValueDisk>, object: u128) -> io::Result<()> {
    let removed = disk.write(move |access| {
        let bytes = access.disk.facts().bytes_of(object);
        // First, so that no reader keeps the file open, or takes it for lost.
        access.set_object(object, None);
        access.with(|attached| attached.drained_object.take_if(|drained| *drained == object));
        let removed = if_exists(access.vfs().remove(&access.object_path(object)));
        // Again, for a listing that has begun in between.
        access.set_object(object, bytes.filter(|_| removed.is_err()));
        if removed?.is_none() {
            access.confirm_home();
            return access.require_attached();
        }
        // Some file systems free the space only then. If this fails, a crash can only bring back an unknown object.
        let has_failed = access.disk.facts().failure.is_some();
        if !has_failed && let Err(error) = access.vfs().sync_dir(&access.disk.home_dir) {
            access.note_write_error(&error);
        }
        access.refresh_space();
        Ok(())
    });
    removed.map_err(|error| disk.named(error))
}

/// Begins the upload of an object in the own home.
pub(super) fn begin_upload(group: &DiskGroup, name: &str, bytes: u64) -> Result<PlacedUpload, ObjectError> {
    let begin = || {
        let object = writable_object(group, name)?;
        let upload = placement::begin_upload(group, object, bytes)?;
        Ok(PlacedUpload { name: name.into(), object, upload, is_open: true, has_failed: false })
    };
    begin().map_err(|error: io::Error| failed("upload", name, &error))
}

/// The upload of an object, on the disk that was chosen for it.
#[derive(Debug)]
pub(super) struct PlacedUpload {
    name: String,
    object: u128,
    upload: DiskUpload,
    /// False after a part that ends within a block, which must be the last one.
    is_open: bool,
    /// True after an error. If only the wait has failed, the disk does not know of it.
    has_failed: bool,
}

impl ObjectUpload for PlacedUpload {
    fn write_part(&mut self, part: Vec<u8>) -> Result<(), ObjectError> {
        let was_open = std::mem::replace(&mut self.is_open, part.len().is_multiple_of(BLOCK));
        let written = if was_open && !self.has_failed {
            self.upload.write(part)
        } else {
            Err(io::Error::other("a part follows a short or a failed one"))
        };
        self.has_failed = written.is_err();
        written.map_err(|error| failed("upload", &self.name, &error))
    }

    fn finish(self: Box<Self>) -> Result<(), ObjectError> {
        let Self { name, object, upload, has_failed, .. } = *self;
        let published = if has_failed {
            Err(io::Error::other("a part has failed"))
        } else {
            upload.publish(PublishedName::Object(object))
        };
        published.map_err(|error| failed("upload", &name, &error))
    }
}
