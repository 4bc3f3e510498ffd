//! Short files that all disks have, such as holds. So a hold outlives each single disk. A listing is the union of all disks.
//!
//! An absent disk would bring a released hold back, so a release needs all disks. One that was given up and is added again may
//! still do so. That keeps objects, and loses none.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kv_manifest::names::TEMPORARY_SUFFIX;
use kv_manifest::object_names::holds_folder;
use kv_vfs::{Patience, planted_bug};

use super::disk::{LOCK, RETIRED, ValueDisk, if_exists};
use super::group::DiskGroup;
use super::read;
use super::status::DiskState;
use super::threads::DiskWork;
use super::upload::{DiskUpload, PublishedName};

/// Limit for the length of a hold that is copied, in bytes.
const HOLD_BYTES_MAX: u64 = 65 << 20;

/// Lengths of files by name; `None` for a folder.
pub(super) type FolderListing = BTreeMap<String, Option<u64>>;

/// Writes a file to all disks that take objects and have its home. Succeeds if one has it; the keepers copy a hold to the rest.
pub(super) fn put(group: &DiskGroup, name: &str, bytes: &[u8]) -> io::Result<()> {
    let _holds = group.holds_lock.lock();
    let home = name.split_once('/').map_or("", |(home, _)| home);
    let mut result = Err(io::Error::other("no value disk that has this home can be written"));
    for disk in &group.disks {
        let home_dir = disk.path.join(home);
        let is_target = disk.facts().target().is_some();
        let has_home = || disk.run(DiskWork::Probe, move |access| access.vfs().exists(&home_dir));
        let written = match is_target.then(has_home) {
            Some(Ok(true)) => write(group, disk, name, bytes),
            Some(Err(error)) => Err(disk.named(error)),
            None | Some(Ok(false)) => continue,
        };
        if written.is_ok() && planted_bug::is("hold on one disk only") {
            return Ok(());
        }
        result = result.or(written);
    }
    group.are_holds_due.store(true, Ordering::SeqCst);
    result
}

fn write(group: &DiskGroup, disk: &Arc<ValueDisk>, name: &str, bytes: &[u8]) -> io::Result<()> {
    let upload = DiskUpload::new(group, disk);
    upload.create(bytes.len() as u64)?;
    upload.write(bytes.into())?;
    upload.publish(PublishedName::Other(name.into()))
}

/// Deletes a file on all disks that are there. For a hold of the own home, none may be absent.
pub(super) fn delete(group: &DiskGroup, name: &str) -> io::Result<()> {
    let _holds = group.holds_lock.lock();
    let require_all = || {
        if name.starts_with(&holds_folder(group.options.home)) && group.is_any_absent() {
            return Err(io::Error::other(
                "an absent disk would bring the hold back: mount, replace or retire it, and release the hold then",
            ));
        }
        Ok(())
    };
    require_all()?;
    let mut result = Ok(());
    for disk in group.present() {
        let deleted = delete_on(disk, name);
        // A disk that has vanished meanwhile counts as absent.
        if disk.facts().may_be_there() {
            result = result.and(deleted);
        }
    }
    result.and_then(|()| require_all())
}

fn delete_on(disk: &Arc<ValueDisk>, name: &str) -> io::Result<()> {
    let path = disk.path.join(name);
    let deleted = disk.write(move |access| {
        // A read-only file system also refuses to delete a file that it does not have.
        if !access.vfs().exists(&path)? {
            access.confirm_home();
            return Ok(());
        }
        access.vfs().remove(&path)?;
        access.vfs().sync_dir(path.parent().unwrap_or(&path))
    });
    deleted.map_err(|error| disk.named(error))
}

/// Lists a folder on all disks that are there. Fails if one does not answer, because it may have the only copy of a hold.
pub(super) fn list(group: &DiskGroup, folder: &str) -> io::Result<FolderListing> {
    let mut all = FolderListing::new();
    for disk in group.present() {
        for (name, bytes) in list_on(disk, folder)? {
            let longest = all.entry(name).or_default();
            *longest = bytes.max(*longest);
        }
    }
    Ok(all)
}

pub(super) fn list_on(disk: &Arc<ValueDisk>, folder: &str) -> io::Result<FolderListing> {
    let is_home = !folder.is_empty() && !folder.contains('/');
    let work = if is_home { DiskWork::Listing } else { DiskWork::Read(Patience::Background) };
    let path = disk.path.join(folder);
    let entries = read::require_probed(disk).and_then(|()| {
        disk.run(work, move |access| match access.vfs().list(&path) {
            // The store must learn that a disk is absent before it trusts a listing without its holds.
            Err(_) if !access.confirm_home() => Ok(Vec::new()),
            listed => Ok(if_exists(listed)?.unwrap_or_default()),
        })
    });
    let entries = entries.map_err(|error| disk.named(error))?.into_iter();
    let shown = entries
        .filter(|entry| ![LOCK, RETIRED].contains(&&*entry.name) && !entry.name.ends_with(TEMPORARY_SUFFIX));
    Ok(shown.map(|entry| (entry.name, (!entry.is_dir).then_some(entry.len))).collect())
}

/// Copies the holds of the own home to the disks that lack them, if any may. After an error, the next probe tries again.
pub(super) fn spread_if_due(group: &DiskGroup) {
    // A keeper does not wait for the disk for which another thread waits.
    let Some(_holds) = group.holds_lock.try_lock() else { return };
    if group.are_holds_due.swap(false, Ordering::SeqCst) && spread(group).is_err() {
        group.are_holds_due.store(true, Ordering::SeqCst);
    }
}

/// Makes sure that another disk has each hold of a retiring one, unless no other disk is left. `is_last`: then
/// deletes its own copies, which would return if it is added again.
pub(super) fn hand_over(group: &DiskGroup, retiring: &Arc<ValueDisk>, is_last: bool) -> io::Result<()> {
    let _holds = group.holds_lock.lock();
    let others = || group.disks.iter().filter(|disk| !Arc::ptr_eq(disk, retiring));
    if others().all(|disk| matches!(disk.state(), (DiskState::Retired | DiskState::Retiring, _))) {
        return Ok(());
    }
    let folder = holds_folder(group.options.home);
    let spread = spread(group);
    let here = list_on(retiring, &folder)?;
    let mut only_here = here.clone();
    for other in others().filter(|disk| matches!(disk.state(), (DiskState::InUse, _))) {
        let there = list_on(other, &folder)?;
        if is_last && !there.is_empty() {
            // A killed process may have left the name of a copy unsynced.
            let path = other.path.join(&folder);
            other.write(move |access| access.vfs().sync_dir(&path)).map_err(|error| other.named(error))?;
        }
        only_here.retain(|name, _| !there.contains_key(name));
    }
    let Some(name) = only_here.keys().next() else {
        let may_delete = is_last && retiring.facts().failure.is_none();
        let mut copies = here.keys().filter(|_| may_delete);
        return copies.try_for_each(|hold| delete_on(retiring, &format!("{folder}/{hold}")));
    };
    let why = spread.err().map_or("no other disk is in use".into(), |error| error.to_string());
    Err(io::Error::other(format!("the hold {name} cannot be copied: {why}; add a disk, or release the hold")))
}

/// Copies all that it can, and returns the first error.
fn spread(group: &DiskGroup) -> io::Result<()> {
    let folder = holds_folder(group.options.home);
    let mut result = Ok(());
    let mut listings = Vec::new();
    for disk in group.present() {
        match list_on(disk, &folder) {
            Ok(listing) => listings.push((disk, listing)),
            Err(error) => result = result.and(Err(error)),
        }
    }
    let holds: BTreeMap<&String, u64> = listings
        .iter()
        .flat_map(|(_, listing)| listing)
        .filter_map(|(hold, bytes)| Some((hold, (*bytes)?)))
        .collect();
    for (hold, bytes) in holds {
        let name = format!("{folder}/{hold}");
        let lacking = listings
            .iter()
            .filter(|(disk, listing)| !listing.contains_key(hold) && disk.facts().target().is_some());
        for (disk, _) in lacking {
            result = result.and(copy(group, &name, bytes, disk));
        }
    }
    result
}

fn copy(group: &DiskGroup, name: &str, length: u64, to: &Arc<ValueDisk>) -> io::Result<()> {
    let bytes = read::get(group, name, 0..HOLD_BYTES_MAX, Patience::Background)?;
    let whole = bytes.filter(|bytes| bytes.len() as u64 == length);
    let whole =
        whole.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, format!("{name} cannot be read")))?;
    write(group, to, name, &whole)
}
