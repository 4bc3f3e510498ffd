//! Describes the value disks of a store: their sums, their problems and their notes. Nothing here uses a disk.
//!
//! | state | in `cluster health` | reason |
//! |---|---|---|
//! | a disk is absent, or values are missing | problem | a restart of another node takes away one more copy |
//! | a disk has failed | problem | its files may be missing soon |
//! | a disk is retiring | note | all copies exist, and the retirement continues after a restart |
//! | a disk is stalled | nothing | it answers again, or is absent within a minute |

use std::sync::Arc;

use kv_api::admin::Problem;
use kv_api::disks::{refill_summary, states};
use kv_api::overview::short_size;
use kv_api::refill::RefillStatus;
use kv_lsm::Store;
use kv_lsm::cold::{DiskSet, DiskState, DiskStatus};

use crate::members::state::command;
use crate::raft::problem_of;

const DISK_ABSENT: &str = "disk-absent";
const DISK_FAILED: &str = "disk-failed";
const REFILL: &str = "refill";
/// Kind of the note about a disk that is being emptied.
pub(crate) const DISK_RETIRING: &str = "disk-retiring";

/// Maximum number of paths in a problem or a note.
const PATHS_MAX: usize = 8;

/// Returns the value disks of a store, if it has any.
pub(crate) fn set_of(store: &Store) -> Option<&Arc<DiskSet>> {
    store.options().cold.disks.as_ref()
}

/// Returns the state of each value disk.
pub(crate) fn statuses(store: &Store) -> Vec<DiskStatus> {
    set_of(store).map(|set| set.disks()).unwrap_or_default()
}

/// Returns the length of the files on all value disks.
pub(crate) fn used_bytes(store: &Store) -> u64 {
    statuses(store).iter().map(|disk| disk.used_bytes).sum()
}

/// Returns the size of the value disks that take files.
pub(crate) fn total_bytes(store: &Store) -> u64 {
    set_of(store).map_or(0, |set| set.added_space(0).total)
}

/// Returns the address of the object storage. Value disks have none, because they belong to one machine.
pub(crate) fn object_storage_url(store: &Store) -> Option<String> {
    let objects = store.options().cold.objects.as_ref();
    objects.filter(|_| set_of(store).is_none()).map(|objects| objects.url())
}

pub(crate) fn state_name(disk: &DiskStatus) -> &'static str {
    match disk.state {
        DiskState::InUse => states::IN_USE,
        DiskState::Stalled => states::STALLED,
        DiskState::Absent => states::ABSENT,
        DiskState::Failed => states::FAILED,
        DiskState::Retiring => states::RETIRING,
        DiskState::Retired => states::RETIRED,
    }
}

/// Returns the problems of node `id` at `address`. Reports keep one problem of each kind, so it names all its disks.
pub(crate) fn problems(id: u64, address: &str, disks: &[DiskStatus], refill: &RefillStatus) -> Vec<Problem> {
    let of_state = |state: DiskState, kind: &str, what: &str, advice: &str| {
        let found: Vec<&DiskStatus> = disks.iter().filter(|disk| disk.state == state).collect();
        if found.is_empty() {
            return None;
        }
        let described = listed(&found, &|disk| disk.note.clone());
        let problem = problem_of(id, kind, format!("node {id} {what} the value disk {described}. {advice}"))
            .with_command(Some(command("disk list", std::iter::once(address.to_owned()))));
        Some(problem.vouched_as(&format!("node {id} {what} a value disk. {advice}")))
    };
    let absent = of_state(
        DiskState::Absent,
        DISK_ABSENT,
        "lacks",
        "Mount the disk; or mount a new one, and run `kvadmin disk add PATH`; or give it up with `kvadmin disk retire PATH`",
    );
    let failed = of_state(
        DiskState::Failed,
        DISK_FAILED,
        "cannot write to",
        "Remove the cause, and run `kvadmin disk add PATH`; or move its files to the other disks with `kvadmin disk retire PATH`",
    );
    let missing = refill_summary(refill).filter(|_| refill.missing_files > 0);
    let missing = missing.map(|summary| {
        let public = format!("node {id}: {} of values are missing", short_size(refill.missing_bytes));
        problem_of(id, REFILL, format!("node {id}: {summary}")).vouched_as(&public)
    });
    [absent, failed, missing].into_iter().flatten().collect()
}

/// Describes the disks that are being emptied, if there are any.
pub(crate) fn retiring(store: &Store) -> Option<String> {
    let disks = statuses(store);
    let found: Vec<&DiskStatus> = disks.iter().filter(|disk| disk.state == DiskState::Retiring).collect();
    (!found.is_empty()).then(|| listed(&found, &|disk| Some(format!("{} left", short_size(disk.used_bytes)))))
}

/// Returns the first paths, each with its remark.
fn listed(disks: &[&DiskStatus], remark: &dyn Fn(&DiskStatus) -> Option<String>) -> String {
    let describe = |disk: &&DiskStatus| {
        let remark = remark(disk).map(|remark| format!(" ({remark})"));
        format!("{}{}", disk.path.display(), remark.unwrap_or_default())
    };
    let mut shown: Vec<String> = disks.iter().take(PATHS_MAX).map(describe).collect();
    if disks.len() > PATHS_MAX {
        shown.push(format!("and {} more", disks.len() - PATHS_MAX));
    }
    shown.join(", ")
}
