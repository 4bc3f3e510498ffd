//! Moves the objects of a retiring disk to the others, in short steps. After a crash, the objects that are left say what to do.
//!
//! ```text
//! RETIRED -> holds -> for each object: copy -> sync -> read back -> rename -> sync the folder -> delete the original
//!         -> holds again -> sync -> DISKS
//! ```
//! An object that cannot be read is tried again later. The last attempt copies zeroes for its unreadable blocks, which the
//! checksums of the values then show as damage. The store is told, and heals the file. The original stays, as `OBJECT.damaged`.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::sync::Arc;

use kv_vfs::{AlignedBuf, BLOCK, IoMode, planted_bug};
use xxhash_rust::xxh3::Xxh3;

use super::disk::{DiskAccess, RETIRED, ValueDisk};
use super::group::DiskGroup;
use super::records::DiskRole;
use super::status::DiskState;
use super::threads::DiskWork;
use super::upload::{DiskUpload, PublishedName};
use super::{holds, objects, placement, read};

/// Bytes that one step copies.
const STEP_BYTES: u64 = 2 << 20;
/// Failed attempts after which an object is copied without its unreadable blocks.
const FAILURES_MAX: u32 = 2;

/// Result of a step without an error.
pub(super) enum DrainProgress {
    Advanced,
    /// A listing or an upload must end first.
    Waiting,
}

/// Progress of the retirement of one disk.
#[derive(Default)]
pub(super) struct DiskDrain {
    has_copied_holds: bool,
    /// The last object that was begun. One that fails does not keep the others waiting.
    cursor: Option<u128>,
    /// Number of failed reads of the objects that are still on the disk.
    failures: BTreeMap<u128, u32>,
    copy: Option<DrainedObject>,
}

/// An object that is being copied.
struct DrainedObject {
    object: u128,
    bytes: u64,
    source: DiskAccess,
    upload: DiskUpload,
    hash: Box<Xxh3>,
    copied_bytes: u64,
    verified_bytes: u64,
    skips_damage: bool,
    unreadable_blocks: u64,
}

impl DiskDrain {
    /// Does one step. After an error, the next one begins another object.
    pub(super) fn step(&mut self, group: &DiskGroup, disk: &Arc<ValueDisk>) -> io::Result<DrainProgress> {
        let Some(mut copy) = self.copy.take() else { return self.begin_next(group, disk) };
        if !copy.is_on_source() {
            self.failures.remove(&copy.object);
        } else if copy.copied_bytes < copy.bytes {
            let piece = match copy.read_piece() {
                Ok(piece) => piece,
                Err(_) if !copy.is_on_source() => return Ok(DrainProgress::Advanced),
                Err(error) => {
                    *self.failures.entry(copy.object).or_default() += u32::from(read::is_damage(&error));
                    return Err(error);
                }
            };
            copy.write_piece(piece)?;
            self.copy = Some(copy);
        } else if copy.verified_bytes < copy.bytes {
            copy.verified_bytes += copy.upload.verify(copy.verified_bytes, copy.hash.digest128())?;
            self.copy = Some(copy);
        } else {
            self.failures.remove(&copy.object);
            copy.switch(group)?;
        }
        Ok(DrainProgress::Advanced)
    }

    fn begin_next(&mut self, group: &DiskGroup, disk: &Arc<ValueDisk>) -> io::Result<DrainProgress> {
        // A disk without a listing may have a copy that a crash has left.
        if group.disks.iter().any(|disk| disk.facts().is_unlisted()) {
            return Ok(DrainProgress::Waiting);
        }
        if !std::mem::replace(&mut self.has_copied_holds, true) {
            let is_last = false;
            holds::hand_over(group, disk, is_last)?;
        }
        let source = disk.access();
        let after = self.cursor.map_or(Bound::Unbounded, Bound::Excluded);
        let found = source.with(|attached| {
            let objects = attached.objects();
            let next = objects.range((after, Bound::Unbounded)).chain(objects).next();
            let next = next.map(|(object, bytes)| (*object, *bytes));
            attached.drained_object = next.map(|(object, _)| object);
            let is_settled =
                attached.listed_at.is_some() && !attached.is_being_listed() && attached.uploads.is_empty();
            (next, is_settled)
        });
        match found {
            Some((Some((object, bytes)), _)) => {
                self.cursor = Some(object);
                self.copy = Some(DrainedObject {
                    object,
                    bytes,
                    source,
                    upload: placement::begin_upload(group, object, bytes)?,
                    hash: Box::default(),
                    copied_bytes: 0,
                    verified_bytes: 0,
                    skips_damage: self
                        .failures
                        .get(&object)
                        .is_some_and(|failures| *failures >= FAILURES_MAX),
                    unreadable_blocks: 0,
                });
            }
            Some((None, true)) => {
                finish(group, &source)?;
                *self = Self::default();
            }
            Some((None, false)) | None => return Ok(DrainProgress::Waiting),
        }
        Ok(DrainProgress::Advanced)
    }
}

/// Records that an empty disk is retired, and releases it.
fn finish(group: &DiskGroup, source: &DiskAccess) -> io::Result<()> {
    let disk = &source.disk;
    let is_last = true;
    holds::hand_over(group, disk, is_last)?;
    // A killed process may have left the mark, or its last deletion, unsynced.
    let may_sync = disk.facts().failure.is_none();
    let is_marked = may_sync
        && disk.write(|access| {
            access.vfs().sync_dir(&access.disk.home_dir)?;
            access.vfs().exists(&access.in_home(RETIRED))
        })?;
    source.require_attached()?;
    // The next start would take a home without the mark for one that is in use.
    group.record(disk, if is_marked { DiskRole::Retired } else { DiskRole::GivenUp })?;
    let released = disk.run(DiskWork::Probe, |access| {
        access.detach("it is retired".into());
        Ok(())
    });
    if released.is_err() {
        disk.threads.discard(Box::new(disk.detach("it is retired".into())));
    }
    Ok(())
}

impl DrainedObject {
    /// Returns false if the object is deleted or lost, or if its disk was detached.
    fn is_on_source(&self) -> bool {
        self.source.with(|attached| attached.objects().contains_key(&self.object)) == Some(true)
    }

    fn read_piece(&mut self) -> io::Result<Vec<u8>> {
        let start = self.copied_bytes;
        let end = self.bytes.min(start + STEP_BYTES);
        match self.read(start, end) {
            Err(error) if self.skips_damage && read::is_damage(&error) => {}
            read => return read,
        }
        let mut piece = Vec::new();
        for offset in (start..end).step_by(BLOCK) {
            let block_end = end.min(offset + BLOCK as u64);
            match self.read(offset, block_end) {
                Ok(block) => piece.extend(block),
                Err(error) if read::is_damage(&error) => self.unreadable_blocks += 1,
                Err(error) => return Err(error),
            }
            piece.resize((block_end - start) as usize, 0);
        }
        Ok(piece)
    }

    /// Reads with direct I/O, so that a retirement does not empty the page cache. Only a bad file gives an error of damage.
    fn read(&self, start: u64, end: u64) -> io::Result<Vec<u8>> {
        let source = self.source.clone();
        let object = self.object;
        self.source.disk.run(DiskWork::Slow, move |_| {
            let no_damage = |why: String| io::Error::new(ErrorKind::TimedOut, why);
            source.require_attached().map_err(|error| no_damage(error.to_string()))?;
            match read_direct(&source, object, start, (end - start) as usize) {
                Ok(bytes) => Ok(bytes),
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    read::note_missing(&source, Some(object));
                    Err(no_damage(error.to_string()))
                }
                Err(error) if source.note_read_error() && source.read_device().is_ok() => Err(error),
                Err(error) => Err(no_damage(error.to_string())),
            }
        })
    }

    fn write_piece(&mut self, piece: Vec<u8>) -> io::Result<()> {
        self.hash.update(&piece);
        self.copied_bytes += piece.len() as u64;
        self.upload.write(piece)?;
        if self.copied_bytes == self.bytes { self.upload.sync() } else { Ok(()) }
    }

    /// Makes the verified copy the object, and deletes the original.
    fn switch(self, group: &DiskGroup) -> io::Result<()> {
        let Self { object, bytes, source, upload, unreadable_blocks, .. } = self;
        let disk = &source.disk;
        let target = upload.disk().clone();
        if planted_bug::is("retirement deletes before it syncs") {
            objects::remove_object(disk, object)?;
            return upload.publish(PublishedName::Object(object));
        }
        let is_other_better = |other: u64| other > bytes || (other == bytes && unreadable_blocks > 0);
        let keeps_other = target.facts().bytes_of(object).is_some_and(is_other_better);
        if !keeps_other {
            upload.publish(PublishedName::Object(object))?;
        }
        drop(group.search_lock.write());
        if source.with(|attached| attached.drained_object != Some(object)) == Some(true) {
            // The store has deleted the object during the last step, perhaps before the copy had its name.
            return objects::remove_object(&target, object);
        }
        if !matches!(target.state(), (DiskState::InUse | DiskState::Retiring, _)) {
            return Err(target.named(io::Error::other("it has failed after the copy")));
        }
        if unreadable_blocks == 0 && !keeps_other {
            return match objects::remove_object(disk, object) {
                // A disk that cannot be written keeps its files, and is given up at the end.
                Err(_) if disk.facts().failure.is_some() => {
                    source.require_attached().map(|()| source.set_object(object, None))
                }
                removed => removed,
            };
        }
        if !keeps_other {
            disk.facts().damaged_objects += 1;
            group.damaged_copies.lock().insert(object);
            group.changes.announce();
            tracing::error!(
                path = %disk.path.display(),
                "{unreadable_blocks} blocks of the object {object:032x} cannot be read, so its copy has damaged values: \
                 see `kvadmin scrub status`; if the node restarts before it has healed them, run `kvadmin scrub run`"
            );
        }
        set_aside(disk, object)
    }
}

fn read_direct(source: &DiskAccess, object: u128, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let file = source.vfs().open_read(&source.object_path(object), IoMode::Direct)?;
    let mut buffer = AlignedBuf::new();
    buffer.resize(length.next_multiple_of(BLOCK));
    let read = file.read_at(buffer.as_mut_slice(), offset)?;
    let whole = buffer.get(..length).filter(|_| read >= length);
    whole
        .map(<[u8]>::to_vec)
        .ok_or_else(|| io::Error::new(ErrorKind::UnexpectedEof, "an object has become shorter"))
}

/// Keeps the original of a doubtful copy under another name, for a rescue with other tools.
fn set_aside(disk: &Arc<ValueDisk>, object: u128) -> io::Result<()> {
    disk.run(DiskWork::Slow, move |access| {
        access.set_object(object, None);
        let path = access.object_path(object);
        // If the name stays, the next start copies the object again.
        let _ = access.vfs().rename(&path, &path.with_extension("damaged"));
        Ok(())
    })
}
