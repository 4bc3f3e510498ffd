//! Gives a copied data directory objects of its own on value disks. It starts even if some are missing: a refill fetches
//! their values from other nodes.

use std::collections::BTreeSet;

use kv_disks::{DiskSet, DiskState};
use kv_manifest::object_names::{holds_folder, home_name, object_name};
use kv_vfs::{ObjectError, Objects};

use crate::cold::access::if_found;
use crate::cold::homes::ColdHold;
use crate::cold::state::ColdState;
use crate::cold::stub::Stub;

/// Copies the objects of these stubs from `old_home`. Returns those that the next start must try again, because a disk
/// that is not in use may have them. Their stubs keep the old home, and a hold there names them.
pub(in crate::cold) fn copy_objects_on_disks(
    cold: &ColdState,
    disks: &DiskSet,
    stubs: &[&Stub],
    old_home: u64,
) -> BTreeSet<u128> {
    let objects = &cold.files.access;
    let (hold, _) = cold.begin_copy(stubs, old_home);
    let mut failure = hold.write(objects, old_home).err();
    let mut postponed = BTreeSet::new();
    let mut missing = 0;
    // Even a retired disk may have them: it may have been added again, and have got them, after a checkpoint was made.
    let are_all_in_use = || disks.disks().iter().all(|disk| disk.state == DiskState::InUse);
    let linked = disks.link_from(old_home, &hold.objects);
    for object in hold.objects.iter().filter(|object| !linked.contains(*object)) {
        let from = object_name(old_home, *object);
        let to = object_name(cold.home, *object);
        // An earlier start may have copied it.
        let is_copied = || {
            Ok::<_, ObjectError>(objects.size(&to).is_ok() || if_found(objects.copy(&from, &to))?.is_some())
        };
        match is_copied() {
            Ok(true) => continue,
            Ok(false) if are_all_in_use() => {}
            not_yet => {
                failure = not_yet.err().or(failure);
                postponed.insert(*object);
            }
        }
        missing += 1;
    }
    let old_folder = home_name(old_home);
    let settled = if postponed.is_empty() {
        tracing::warn!(
            "the folder {old_folder} on the value disks belongs to the original, and keeps the space of objects that this \
             copy deletes: once neither the original nor a checkpoint of it is needed, delete that folder on each disk"
        );
        objects.delete(&format!("{}/{}", holds_folder(old_home), hold.name))
    } else {
        tracing::warn!(
            "{} objects are not copied yet: keep the folder {old_folder} on the value disks, and restart the node \
             when `kvadmin disk list` shows all disks in use",
            postponed.len()
        );
        // The original must keep them until then.
        ColdHold { objects: postponed.iter().copied().collect(), ..hold }.write(objects, old_home)
    };
    if let Some(error) = failure.or(settled.err()) {
        tracing::warn!(%error, "a value disk has failed while the objects were copied");
    }
    if missing > 0 {
        tracing::warn!("{missing} objects of the original are missing in this copy: see `kvadmin disk list`");
    }
    postponed
}
