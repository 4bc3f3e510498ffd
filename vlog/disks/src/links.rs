//! Gives a copied data directory the objects of its original: hard links into the own home, with one sync for many.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

use kv_manifest::object_names::{home_name, object_name, parse_number};
use kv_vfs::is_link_impossible;

use super::disk::DiskAccess;
use super::group::DiskGroup;
use super::holds;

/// Number of links that share a sync.
const BATCH_LINKS: usize = 1_000;

/// See [`DiskSet::link_from`](super::DiskSet::link_from).
pub(super) fn link_from(group: &DiskGroup, home: u64, wanted: &[u128]) -> BTreeSet<u128> {
    let wanted: BTreeSet<u128> = wanted.iter().copied().collect();
    let mut linked = BTreeSet::new();
    for disk in group.disks.iter().filter(|disk| disk.facts().target().is_some()) {
        // After an error, the caller copies the bytes instead, or finds the cause again.
        let listing = holds::list_on(disk, &home_name(home)).unwrap_or_default().into_iter();
        let objects = listing.filter_map(|(name, bytes)| parse_number(&name, 32).zip(bytes));
        let objects: Vec<(u128, u64)> = objects.filter(|(object, _)| wanted.contains(object)).collect();
        for batch in objects.chunks(BATCH_LINKS).map(<[_]>::to_vec) {
            let Ok(done) = disk.write(move |access| link_batch(access, home, &batch)) else { break };
            linked.extend(done);
        }
    }
    linked
}

/// Links objects of these lengths. Returns those that the own home has now. Durable on return.
fn link_batch(access: &DiskAccess, home: u64, batch: &[(u128, u64)]) -> io::Result<Vec<u128>> {
    let vfs = access.vfs();
    let mut linked = Vec::new();
    let mut created = Vec::new();
    let mut result = Ok(());
    for &(object, bytes) in batch {
        match vfs.hard_link(&access.disk.path.join(object_name(home, object)), &access.object_path(object)) {
            Ok(()) => created.push((object, bytes)),
            // A killed start may have left this name unsynced.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) if error.kind() == ErrorKind::NotFound || is_link_impossible(&error) => continue,
            Err(error) => {
                result = Err(error);
                break;
            }
        }
        linked.push(object);
    }
    let result = result.and_then(|()| vfs.sync_dir(&access.disk.home_dir));
    for (object, bytes) in created {
        if result.is_ok() {
            access.set_object(object, Some(bytes));
        } else {
            // A later listing must not show a name that may not be durable.
            let _ = vfs.remove(&access.object_path(object));
        }
    }
    result.and_then(|()| access.require_attached()).map(|()| linked)
}
