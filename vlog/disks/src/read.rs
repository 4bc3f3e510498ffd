//! Reads of objects: from the page cache on the caller's thread, or else on a thread of the disk that has them.
//!
//! A read that meets a bad sector returns the bytes before it. The store takes the rest for damage, and heals only these values.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use kv_vfs::{AlignedBuf, BLOCK, File, IoMode, Patience, is_exhausted, refuses_to_wait, without_waiting};

use super::disk::{DiskAccess, ValueDisk, if_exists};
use super::group::DiskGroup;
use super::threads::{DiskWork, NO_ANSWER};

/// Maximum number of open objects of a set. The disks share it equally.
const OPEN_FILES_MAX: usize = 256;

/// Returns the disk of an open object, its file and its length, unless the disk is stalled.
fn open_object(group: &DiskGroup, object: u128) -> Option<(&ValueDisk, Arc<dyn File>, u64)> {
    group.disks.iter().find_map(|disk| {
        let facts = &mut *disk.facts();
        let (file, bytes) = facts.attached.as_mut().filter(|_| !facts.is_stalled)?.open_file(object)?;
        Some((&**disk, file, bytes))
    })
}

/// Fills `buf` from the page cache, for a thread that must not wait. Fails while the disk is busy: a miss makes the kernel
/// begin the read, and that waits if the queue of the device is full.
pub(super) fn cached(group: &DiskGroup, object: u128, buf: &mut [u8], offset: u64) -> bool {
    open_object(group, object)
        .is_some_and(|(disk, file, _)| !disk.threads.are_busy() && from_page_cache(&*file, buf, offset))
}

/// Returns true if the page cache has filled `buf`. FUSE and NFS refuse such a read, so it waits for no server either.
fn from_page_cache(file: &dyn File, buf: &mut [u8], offset: u64) -> bool {
    without_waiting(|| file.read_at(buf, offset)).is_ok_and(|read| read == buf.len())
}

/// Returns the bytes of a range; `None` if no disk that is there has the name.
pub(super) fn get(
    group: &DiskGroup,
    name: &str,
    range: Range<u64>,
    patience: Patience,
) -> io::Result<Option<Vec<u8>>> {
    let object = group.own_object(name);
    if let Some((_, file, file_bytes)) = object.and_then(|object| open_object(group, object)) {
        let mut bytes = vec![0; length_within(&range, file_bytes)];
        if from_page_cache(&*file, &mut bytes, range.start) {
            return Ok(Some(bytes));
        }
    }
    from_disks(group, name, range, patience, IoMode::Buffered)
}

/// Does [`get`] on a thread of the disk.
pub(super) fn from_disks(
    group: &DiskGroup,
    name: &str,
    range: Range<u64>,
    patience: Patience,
    mode: IoMode,
) -> io::Result<Option<Vec<u8>>> {
    let object = group.own_object(name);
    if refuses_to_wait() {
        return Err(io::Error::new(
            ErrorKind::WouldBlock,
            "the page cache lacks the bytes, and this call must not wait",
        ));
    }
    let files_max = (OPEN_FILES_MAX / group.disks.len().max(1)).max(1);
    let mut before_damage: Option<Vec<u8>> = None;
    let found = search(group, name, &mut |disk| {
        let request = ObjectRead { name: name.into(), object, range: range.clone(), mode, files_max };
        let began = disk.clock.monotonic();
        let outcome = disk.run(DiskWork::Read(patience), move |access| request.run(access))?;
        disk.read_times.add_micros(disk.clock.monotonic().saturating_sub(began));
        Ok(match outcome {
            ReadOutcome::Whole(bytes) => Some(bytes),
            ReadOutcome::Missing => None,
            // Another disk may have a copy.
            ReadOutcome::BeforeDamage(bytes) => {
                before_damage = Some(bytes);
                None
            }
        })
    })?;
    Ok(found.or(before_damage))
}

/// Returns the length of a file; `None` if no disk that is there has it.
pub(super) fn size(group: &DiskGroup, name: &str) -> io::Result<Option<u64>> {
    let object = group.own_object(name);
    search(group, name, &mut |disk| {
        let path = disk.path.join(name);
        disk.run(DiskWork::Read(Patience::Background), move |access| {
            match if_exists(access.vfs().open_read(&path, IoMode::Buffered).and_then(|file| file.len())) {
                Ok(None) => {
                    note_missing(access, object);
                    Ok(None)
                }
                Err(_) if !access.note_read_error() => Ok(None),
                length => length,
            }
        })
    })
}

/// Function that asks one disk for a name. `None`: the disk lacks it.
type DiskQuestion<'a, T> = &'a mut dyn FnMut(&Arc<ValueDisk>) -> io::Result<Option<T>>;

/// Asks the disks that may have a name, until one has it. Fails if none has, but one could not answer.
fn search<T>(group: &DiskGroup, name: &str, ask: DiskQuestion<'_, T>) -> io::Result<Option<T>> {
    let object = group.own_object(name);
    let mut failure = None;
    let mut asked = Vec::new();
    while let Some(disk) = next_candidate(group, object, &asked) {
        asked.push(disk);
        match require_probed(disk).and_then(|()| ask(disk)) {
            Ok(None) => {}
            Ok(found) => return Ok(found),
            Err(error) => failure = Some(disk.named(error)),
        }
    }
    failure.map_or(Ok(None), Err)
}

/// Fails if the first probe of a disk has not ended.
pub(super) fn require_probed(disk: &ValueDisk) -> io::Result<()> {
    let facts = disk.facts();
    if facts.attached.is_none() && facts.may_be_there() {
        return Err(io::Error::new(ErrorKind::TimedOut, NO_ANSWER));
    }
    Ok(())
}

/// Returns the disk with the longest copy, because an interrupted `mv` leaves a short one. Then those without a listing.
fn next_candidate<'a>(
    group: &'a DiskGroup,
    object: Option<u128>,
    asked: &[&Arc<ValueDisk>],
) -> Option<&'a Arc<ValueDisk>> {
    let _search = group.search_lock.read();
    let rank = |disk: &'a Arc<ValueDisk>| {
        let facts = disk.facts();
        let bytes = object.and_then(|object| facts.bytes_of(object));
        let is_listing_trusted = object.is_some() && !facts.is_unlisted();
        (bytes.is_some() || (facts.may_be_there() && !is_listing_trusted)).then_some((bytes, disk))
    };
    let unasked = group.disks.iter().filter(|disk| !asked.iter().any(|other| Arc::ptr_eq(other, disk)));
    unasked.filter_map(rank).max_by_key(|(bytes, _)| *bytes).map(|(_, disk)| disk)
}

/// Corrects the listing of a disk that lacks an object, or detaches a disk that lacks the whole home.
pub(super) fn note_missing(access: &DiskAccess, object: Option<u128>) {
    let is_listed = |object: &u128| access.with(|disk| disk.objects().contains_key(object)) == Some(true);
    if access.confirm_home()
        && let Some(object) = object.filter(is_listed)
    {
        access.set_object(object, None);
        // Another program has changed the disk, and perhaps more than this file.
        access.with(|disk| disk.is_listing_due = true);
        access.disk.changes.announce();
    }
}

fn length_within(range: &Range<u64>, file_bytes: u64) -> usize {
    range.end.min(file_bytes).saturating_sub(range.start) as usize
}

enum ReadOutcome {
    Whole(Vec<u8>),
    /// The bytes before the first one that cannot be read.
    BeforeDamage(Vec<u8>),
    Missing,
}

/// A read on one disk.
struct ObjectRead {
    name: String,
    /// Number of the object, if it is in the own home.
    object: Option<u128>,
    range: Range<u64>,
    mode: IoMode,
    files_max: usize,
}

impl ObjectRead {
    fn run(&self, access: &DiskAccess) -> io::Result<ReadOutcome> {
        let mut bytes = Vec::new();
        let error = match self.read(access, &mut bytes) {
            Ok(()) => return Ok(ReadOutcome::Whole(bytes)),
            Err(error) => error,
        };
        if error.kind() == ErrorKind::NotFound {
            note_missing(access, self.object);
            return Ok(ReadOutcome::Missing);
        }
        // The next read opens the file anew, in case only the descriptor is stale.
        drop(self.object.and_then(|object| access.with(|disk| disk.take_open_file(object))));
        if !access.note_read_error() {
            return Ok(ReadOutcome::Missing);
        }
        if !is_damage(&error) {
            return Err(error);
        }
        Ok(ReadOutcome::BeforeDamage(bytes))
    }

    /// Reads the range into `bytes`. After an error, they have the blocks before the unreadable one.
    fn read(&self, access: &DiskAccess, bytes: &mut Vec<u8>) -> io::Result<()> {
        let (file, file_bytes) = self.open(access)?;
        let start = self.range.start;
        let length = length_within(&self.range, file_bytes);
        *bytes = vec![0; length];
        if let Ok(read) = read_unaligned(&*file, bytes, start) {
            bytes.truncate(read);
            return Ok(());
        }
        bytes.clear();
        let mut block = [0; BLOCK];
        while bytes.len() < length {
            let offset = start + bytes.len() as u64;
            let wanted = (BLOCK - (offset % BLOCK as u64) as usize).min(length - bytes.len());
            let (piece, _) = block.split_at_mut(wanted);
            if read_unaligned(&*file, piece, offset)? < wanted {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            bytes.extend_from_slice(piece);
        }
        Ok(())
    }

    fn open(&self, access: &DiskAccess) -> io::Result<(Arc<dyn File>, u64)> {
        // Only buffered files stay open.
        let object = self.object.filter(|_| self.mode == IoMode::Buffered);
        if let Some(open) = object.and_then(|object| access.with(|disk| disk.open_file(object))?) {
            return Ok(open);
        }
        let file = access.vfs().open_read(&access.disk.path.join(&self.name), self.mode)?;
        // After a miss of the page cache, the kernel would read megabytes of other values.
        file.stop_reading_ahead();
        let file_bytes = file.len()?;
        drop(object.and_then(|object| access.with(|disk| disk.keep_open(object, &file, self.files_max))));
        Ok((file, file_bytes))
    }
}

/// Does [`File::read_at`] with any offset and buffer, also in a direct file.
fn read_unaligned(file: &dyn File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    if !file.is_direct() {
        return file.read_at(buf, offset);
    }
    let skipped = (offset % BLOCK as u64) as usize;
    let mut blocks = AlignedBuf::new();
    blocks.resize((skipped + buf.len()).next_multiple_of(BLOCK));
    let read = file.read_at(blocks.as_mut_slice(), offset - skipped as u64)?;
    io::Read::read(&mut blocks.as_slice().get(skipped..read).unwrap_or_default(), buf)
}

/// Returns false for an error that says nothing about the bytes on the disk.
pub(super) fn is_damage(error: &io::Error) -> bool {
    !is_exhausted(error) && !matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::TimedOut)
}
