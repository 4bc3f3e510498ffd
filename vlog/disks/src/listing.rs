//! Lists the home on one disk, which may take minutes. Also deletes what unfinished uploads have left.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kv_manifest::names::TEMPORARY_SUFFIX;
use kv_manifest::object_names::parse_number;
use kv_vfs::is_exhausted;

use super::disk::{DiskAccess, ValueDisk, if_exists, unreadable};
use super::facts::AttachedDisk;
use super::threads::DiskWork;

/// Time after which a disk is listed again.
const LISTING_PERIOD: Duration = Duration::from_hours(24);

/// Begins a listing if one is due, and does not wait for it. A daily one finds files that other programs have changed.
pub(super) fn begin_if_due(disk: &Arc<ValueDisk>) {
    let access = disk.access();
    let now = disk.clock.monotonic();
    let begin = |attached: &mut AttachedDisk| {
        // A retiring disk that cannot delete its objects would show them again.
        let is_old = !attached.is_retiring
            && attached.listed_at.is_some_and(|at| now.saturating_sub(at) >= LISTING_PERIOD);
        let is_due = (attached.is_listing_due || is_old) && !attached.is_being_listed();
        if is_due {
            attached.begin_listing();
        }
        is_due
    };
    if access.with(begin) == Some(true) {
        disk.threads.post(DiskWork::Listing, Box::new(move || run(&access)));
    }
}

fn run(access: &DiskAccess) {
    let disk = &access.disk;
    match list(access) {
        Ok(objects) => {
            drop(access.with(|attached| attached.end_listing(objects, disk.clock.monotonic())));
            disk.changes.announce();
        }
        Err(error) if is_exhausted(&error) => _ = access.with(AttachedDisk::cancel_listing),
        Err(error) => {
            access.change(|facts| facts.is_unlistable = true);
            access.detach(unreadable(&error));
        }
    }
}

fn list(access: &DiskAccess) -> io::Result<BTreeMap<u128, u64>> {
    let may_write = || access.change(|facts| facts.failure.is_none()) == Some(true);
    let mut objects = BTreeMap::new();
    let mut has_deleted = false;
    for entry in access.vfs().list(&access.disk.home_dir)?.into_iter().filter(|entry| !entry.is_dir) {
        if let Some(object) = parse_number(&entry.name, 32) {
            objects.insert(object, entry.len);
        } else if is_temporary(&entry.name)
            && may_write()
            && access.with(|disk| disk.uploads.contains(&entry.name)) == Some(false)
        {
            let removed = if_exists(access.vfs().remove(&access.in_home(&entry.name)));
            has_deleted |= removed.inspect_err(|error| access.note_write_error(error)).is_ok();
        }
    }
    // Some file systems free the space only then.
    if has_deleted && let Err(error) = access.vfs().sync_dir(&access.disk.home_dir) {
        access.note_write_error(&error);
    }
    access.refresh_space();
    Ok(objects)
}

/// Returns true for the file of an unfinished upload. With `cold.url`, its name is `OBJECT#NUMBER`.
fn is_temporary(name: &str) -> bool {
    name.ends_with(TEMPORARY_SUFFIX)
        || name.split_once('#').is_some_and(|(object, _)| parse_number(object, 32).is_some())
}
