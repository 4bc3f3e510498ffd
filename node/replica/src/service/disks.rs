//! The disks of this node for operators: their list, their problems, and the commands `disk add` and `disk retire`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use kv_api::KvError;
use kv_api::disks::{DiskChange, ListedDisk, ListedHold, NodeDisks, refill_summary, states};
use kv_api::refill::RefillStatus;
use kv_lsm::StoreError;
use kv_lsm::cold::{self, ColdHold, DiskSet, DiskState, DiskStatus};
use kv_manifest::object_names::holds_folder;

use super::maintenance::run_job;
use super::shared::Shared;
use crate::metrics::Metrics;
use crate::value_disks::{self, set_of, state_name};

fn refill_status(shared: &Shared) -> RefillStatus {
    shared.raft.repairer().refill().status()
}

/// Returns the disks from figures in memory, so that no caller waits for a disk that hangs.
pub(super) fn list(shared: &Shared) -> NodeDisks {
    let (_, data_dir) = shared.store.data_dir();
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.into());
    let space = shared.disk.space();
    let data = ListedDisk {
        path: data_dir.display().to_string(),
        state: states::DATA.into(),
        used_bytes: shared.stats().map_or(0, |stats| stats.disk.bytes),
        free_bytes: space.map(|space| space.available),
        total_bytes: space.map(|space| space.total),
        ..ListedDisk::default()
    };
    let listed = |disk: DiskStatus| ListedDisk {
        path: disk.path.display().to_string(),
        state: state_name(&disk).into(),
        state_seconds: disk.state_for.as_secs(),
        used_bytes: disk.used_bytes,
        free_bytes: disk.space.map(|space| space.available),
        total_bytes: disk.space.map(|space| space.total),
        objects: disk.objects,
        note: disk.note,
    };
    let refill = refill_status(shared);
    NodeDisks {
        node_id: shared.raft.id(),
        disks: [data]
            .into_iter()
            .chain(value_disks::statuses(&shared.store).into_iter().map(listed))
            .collect(),
        refill_summary: refill_summary(&refill),
        refill,
    }
}

/// Renews the problems of the value disks, if the node has any.
pub(super) fn report_problems(shared: &Shared) {
    let Some(set) = set_of(&shared.store) else { return };
    let raft = &shared.raft;
    let problems = value_disks::problems(raft.id(), &raft.address(), &set.disks(), &refill_status(shared));
    raft.set_problems("value disks", problems);
}

pub(super) fn add_metrics(shared: &Shared, metrics: &mut Metrics<'_>) {
    metrics.refill(&refill_status(shared));
    if let Some(set) = set_of(&shared.store) {
        metrics.value_disks(&set.disks());
    }
}

fn required_set(shared: &Shared) -> Result<Arc<DiskSet>, KvError> {
    set_of(&shared.store).cloned().ok_or_else(|| {
        KvError::invalid(format!(
            "node {} has no value disks: list their directories in the setting value_dirs, and restart it",
            shared.raft.id()
        ))
    })
}

/// Carries out a command. A retirement continues in the background.
pub(super) async fn change(shared: &Arc<Shared>, change: DiskChange) -> Result<(), KvError> {
    let set = required_set(shared)?;
    run_job(shared, format!("change of the value disks {change:?}"), move |shared| {
        let changed = match change {
            DiskChange::Add { path } => set.add(&normalized(&path)).map_err(StoreError::from),
            DiskChange::Retire { path, loses_data } => {
                let path = normalized(&path);
                if !loses_data {
                    check_others_have_values(shared, &set, &path)?;
                }
                set.retire(&path).map_err(StoreError::from)
            }
            DiskChange::ReleaseHold { hold } => {
                let home = shared.store.options().cold.home;
                let name = hold.strip_prefix(&(holds_folder(home) + "/")).ok_or_else(|| {
                    StoreError::Invalid(format!("{hold:?} is no hold of this node: see `kvadmin cold holds`"))
                })?;
                cold::release_hold(&*set, home, name)
            }
        };
        report_problems(shared);
        changed
    })
    .await
}

/// Returns the path as the settings have it.
fn normalized(path: &str) -> PathBuf {
    Path::new(path).components().collect()
}

/// Fails if the retirement of this disk would give up the only copy of its values.
fn check_others_have_values(shared: &Shared, set: &DiskSet, path: &Path) -> Result<(), StoreError> {
    let is_unreadable =
        |disk: &DiskStatus| disk.path == path && matches!(disk.state, DiskState::Absent | DiskState::Stalled);
    if shared.raft.members().len() > 1 || !set.disks().iter().any(is_unreadable) {
        return Ok(());
    }
    Err(StoreError::Invalid(format!(
        "{} cannot be read, and no other node has its values: mount the disk again, or add --lose-data to give them up",
        path.display()
    )))
}

pub(super) async fn holds(shared: &Arc<Shared>) -> Result<Vec<ListedHold>, KvError> {
    let set = required_set(shared)?;
    run_job(shared, "listing of holds".into(), move |shared| {
        let home = shared.store.options().cold.home;
        let listed = |ColdHold { name, note, objects }| ListedHold {
            hold: format!("{}/{name}", holds_folder(home)),
            objects: objects.len() as u64,
            note,
        };
        Ok(cold::holds(&*set, home)?.into_iter().map(listed).collect())
    })
    .await
}
