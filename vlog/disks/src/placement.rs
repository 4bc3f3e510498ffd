//! Space of the disks, and the choice of one for an upload.
//!
//! The choice is random, weighted by free bytes. So all disks become full together, and a new one is no hot spot.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use kv_vfs::{BLOCK, Space};

use super::disk::ValueDisk;
use super::group::DiskGroup;
use super::status::DiskState;
use super::upload::DiskUpload;

/// A disk that takes objects.
struct UploadTarget<'a> {
    disk: &'a Arc<ValueDisk>,
    space: Space,
    device: Option<u64>,
    is_uploading: bool,
}

fn targets(disks: &[Arc<ValueDisk>]) -> Vec<UploadTarget<'_>> {
    let mut targets = Vec::new();
    for disk in disks {
        if let Some(attached) = disk.facts().target()
            && let Some(space) = attached.space
        {
            let is_uploading = !attached.uploads.is_empty();
            targets.push(UploadTarget { disk, space, device: attached.device, is_uploading });
        }
    }
    targets
}

/// Returns the space of each file system that takes objects.
pub(super) fn file_systems(disks: &[Arc<ValueDisk>]) -> Vec<Space> {
    file_systems_except(disks, None)
}

/// The same, without the file system of this device.
pub(super) fn file_systems_except(disks: &[Arc<ValueDisk>], device: Option<u64>) -> Vec<Space> {
    let mut devices = BTreeSet::from_iter(device);
    let is_first = |target: &UploadTarget<'_>| target.device.is_none_or(|device| devices.insert(device));
    targets(disks).into_iter().filter(is_first).map(|target| target.space).collect()
}

/// Begins the upload of an object. If its file cannot be created, tries the other disks.
pub(super) fn begin_upload(group: &DiskGroup, object: u128, bytes: u64) -> io::Result<DiskUpload> {
    let mut tried = Vec::new();
    loop {
        let Some(upload) = reserve(group, object, bytes, &tried) else {
            return Err(no_target(group, bytes, &tried));
        };
        match upload.create(bytes) {
            Ok(()) => return Ok(upload),
            Err(error) => tried.push((upload.disk().clone(), error)),
        }
    }
}

/// Disks on which an upload could not begin, with their errors.
type Attempts = [(Arc<ValueDisk>, io::Error)];

fn reserve(group: &DiskGroup, object: u128, bytes: u64, tried: &Attempts) -> Option<DiskUpload> {
    let needed = bytes.max(1).next_multiple_of(BLOCK as u64);
    let _placement = group.placement_lock.lock();
    let mut targets = targets(&group.disks);
    targets.retain(|target| {
        target.space.available >= needed && !tried.iter().any(|(disk, _)| Arc::ptr_eq(disk, target.disk))
    });
    // A copy that a crash has left is replaced, so that no second one stays.
    let has_copy = |target: &&UploadTarget<'_>| target.disk.facts().bytes_of(object).is_some();
    let disk = match targets.iter().find(has_copy) {
        Some(target) => target.disk,
        None => choose(&targets, group.random())?,
    };
    // Counts until the disk is measured again, after the preallocation.
    disk.access().with(|attached| {
        if let Some(space) = &mut attached.space {
            space.available = space.available.saturating_sub(needed);
        }
    });
    Some(DiskUpload::new(group, disk))
}

/// Chooses among the disks without a running upload, if there are any: two uploads would make a hard disk seek.
fn choose<'a>(targets: &[UploadTarget<'a>], random: u64) -> Option<&'a Arc<ValueDisk>> {
    let is_any_idle = targets.iter().any(|target| !target.is_uploading);
    let candidates = || targets.iter().filter(|target| !is_any_idle || !target.is_uploading);
    let sum: u128 = candidates().map(|target| u128::from(target.space.available)).sum();
    let mut point = u128::from(random).checked_rem(sum)?;
    for target in candidates() {
        match point.checked_sub(target.space.available.into()) {
            Some(rest) => point = rest,
            None => return Some(target.disk),
        }
    }
    None
}

fn no_target(group: &DiskGroup, bytes: u64, tried: &Attempts) -> io::Error {
    let describe = |disk: &Arc<ValueDisk>| {
        if let Some((_, error)) = tried.iter().find(|(other, _)| Arc::ptr_eq(other, disk)) {
            return error.to_string();
        }
        let status = disk.status();
        let is_recorded = disk.facts().role.is_some();
        let why = match status.state {
            DiskState::InUse if !is_recorded => "is not recorded in DISKS yet".into(),
            DiskState::InUse => {
                format!("is full ({} bytes free)", status.space.map_or(0, |space| space.available))
            }
            DiskState::Stalled => "is stalled".into(),
            DiskState::Absent => "is absent".into(),
            DiskState::Failed => "has failed".into(),
            DiskState::Retiring => "is retiring".into(),
            DiskState::Retired => "is retired".into(),
        };
        format!("{} {why}", disk.path.display())
    };
    let reasons: Vec<String> = group.disks.iter().map(describe).collect();
    let why = format!("no value disk takes {bytes} bytes: {}; free space, or add a disk", reasons.join(", "));
    io::Error::new(ErrorKind::StorageFull, why)
}

/// Fails unless the other disks have space for the objects of this one, and for those of running retirements.
pub(super) fn check_space_for_retirement(group: &DiskGroup, disk: &Arc<ValueDisk>) -> Result<(), String> {
    if disk.facts().is_unlisted() {
        return Err("its objects are still being listed: try again in some minutes".into());
    }
    let others: Vec<_> = group.disks.iter().filter(|other| !Arc::ptr_eq(other, disk)).cloned().collect();
    let devices: Vec<u64> = targets(&others).iter().filter_map(|target| target.device).collect();
    let bytes_to_move = |leaving: &Arc<ValueDisk>| {
        let facts = leaving.facts();
        let attached =
            facts.attached.as_ref().filter(|attached| attached.is_retiring || Arc::ptr_eq(leaving, disk))?;
        // Within one file system, each move frees what it takes.
        attached.device.is_none_or(|device| !devices.contains(&device)).then(|| attached.used_bytes())
    };
    let needed: u64 = group.disks.iter().filter_map(bytes_to_move).sum();
    let free: u64 = file_systems(&others).iter().map(|space| space.available).sum();
    if needed > free {
        return Err(format!(
            "the other disks lack space: {needed} bytes must move, and {free} are free; add a disk, or delete values"
        ));
    }
    Ok(())
}
