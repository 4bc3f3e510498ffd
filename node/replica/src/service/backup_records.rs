//! The record of the last backup to each target, from which notes, overview and metrics show its age.
//!
//! Each group has its own records. Those from before the last [`Fork`](kv_lsm::Fork) describe another cluster: readers skip them, and the
//! next change deletes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::backups::{BackupAge, BackupEvent, BackupRecord, TARGET_BYTES_MAX, TARGETS_MAX, target_id};
use kv_api::system_keys::RecordKind;
use kv_lsm::{Store, StoreError};
use kv_vlog::{Entry, Op};
use parking_lot::Mutex;

use super::call::ClientCall;
use crate::catalog::Catalog;
use crate::metrics::Metrics;
use crate::raft::RaftNode;
use crate::ranges::put;

const LOG: &str = "kvnode::service::backup_records";

/// Maximum length of the name of a backup, in bytes.
const NAME_BYTES_MAX: usize = 64;

type RecordsByTarget = BTreeMap<String, BackupRecord>;

/// The records of this group. Viewers get them from memory, so that they do not wait for a disk that hangs.
#[derive(Debug)]
pub(super) struct BackupRecords {
    raft: RaftNode,
    store: Arc<Store>,
    known: Mutex<RecordsByTarget>,
    /// [`RaftNode::system_changes`] before the last read. Locked during a read, so that no older one replaces its result.
    read_at: Mutex<Option<u64>>,
    /// Locked from the read of a change until its write.
    changing: tokio::sync::Mutex<()>,
}

impl BackupRecords {
    pub(super) fn new(raft: RaftNode, store: Arc<Store>) -> Self {
        Self {
            raft,
            store,
            known: Mutex::default(),
            read_at: Mutex::default(),
            changing: tokio::sync::Mutex::default(),
        }
    }

    /// Reads the records if they may have changed, or with `is_due`, which also repeats a failed read. Waits for the disk.
    pub(super) fn refresh(&self, is_due: bool) {
        let mut read_at = self.read_at.lock();
        let changes = self.raft.system_changes();
        let has_changed = read_at.replace(changes) != Some(changes);
        if has_changed || is_due {
            match read_records(&self.store) {
                Ok((records, _)) => *self.known.lock() = records,
                Err(error) => tracing::debug!(target: LOG, %error, "cannot read the records of backups"),
            }
        }
    }

    /// Changes the record of a target, and returns the one before. Only the leader does that.
    pub(super) async fn change(
        &self,
        call: &ClientCall,
        target: String,
        event: BackupEvent,
    ) -> Result<Option<BackupRecord>, KvError> {
        check_texts(&target, &event)?;
        // Fails on other nodes than the leader.
        self.raft.log_time().await?;
        let _one_at_a_time = self.changing.lock().await;
        self.raft.read_barrier().await?;
        let (mut records, mut deleted) = call.read_store(read_records).await?;
        let by_id = records.keys().find(|name| event == BackupEvent::Forgotten && target_id(name) == target);
        let target = by_id.cloned().unwrap_or(target);
        let before = records.remove(&target);
        let change = match BackupRecord::after(before.clone(), event, self.now()) {
            Some(record) => {
                deleted.extend(displaced(&records)?.map(key_of));
                put(key_of(&target), record.encode().into())
            }
            None if before.is_none() => return Ok(None),
            None => Op::Delete { key: key_of(&target) },
        };
        deleted.retain(|key| key != change.key());
        let ops = Vec::from_iter(deleted.into_iter().map(|key| Op::Delete { key }).chain([change]));
        call.disk.admit_write(&self.store, Entry::log_bytes_of(&ops)).await?;
        self.raft.write(ops).await?;
        call.blocking(|shared| {
            shared.overviews.backups().refresh(false);
            Ok(before)
        })
        .await
    }

    /// Returns the age of each record, without the names of the targets.
    pub(super) fn ages(&self) -> Vec<BackupAge> {
        self.described(false)
    }

    /// Returns a note for each record. Only a caller who may create backups sees the names of the targets.
    pub(super) fn notices(&self, call: &ClientCall) -> Vec<Problem> {
        let shows_names = call.is_admin() && call.covers(b"");
        let notice = |age: BackupAge| {
            let kind = if age.is_late { "backup-late" } else { "backup" };
            Problem::new(None, kind, age.summary)
        };
        self.described(shows_names).into_iter().map(notice).collect()
    }

    pub(super) fn metrics(&self, metrics: &mut Metrics<'_>) {
        let ages = self.ages();
        let values = Vec::from_iter(ages.iter().map(|age| (&age.target, age.age_seconds)));
        let help = "Seconds since the last successful backup to a target, or since the first attempt if none has succeeded.";
        metrics.by_label("kvnode_backup_age_seconds", help, "gauge", "target", &values);
        let values = Vec::from_iter(ages.iter().filter_map(|age| Some((&age.target, age.every_seconds?))));
        let help = "Expected seconds between two backups to a target.";
        metrics.by_label("kvnode_backup_period_seconds", help, "gauge", "target", &values);
    }

    fn described(&self, shows_names: bool) -> Vec<BackupAge> {
        let now = self.now();
        self.known.lock().iter().map(|(target, record)| record.age(target, shows_names, now)).collect()
    }

    /// Not log time, which may stand still on an idle node.
    fn now(&self) -> u64 {
        self.store.unix_ms() / 1000
    }
}

fn check_texts(target: &str, event: &BackupEvent) -> Result<(), KvError> {
    let check = |what: &str, text: &str, bytes_max: usize| {
        if text.is_empty() || text.len() > bytes_max || text.contains(char::is_control) {
            return Err(KvError::invalid(format!(
                "the name of a {what} must have 1 to {bytes_max} bytes, and no control characters"
            )));
        }
        Ok(())
    };
    if let BackupEvent::Created(created) = event {
        check("backup", &created.name, NAME_BYTES_MAX)?;
    }
    check("target", target, TARGET_BYTES_MAX)
}

/// Returns the target whose record must yield to one more, if any. One with a period never does, because its alert would end.
fn displaced(others: &RecordsByTarget) -> Result<Option<&str>, KvError> {
    if others.len() < TARGETS_MAX {
        return Ok(None);
    }
    let without_period = others.iter().filter(|(_, record)| record.every_seconds.is_none());
    let (oldest, _) = without_period.min_by_key(|(_, record)| record.since).ok_or_else(|| {
        KvError::failed(format!(
            "the cluster already expects backups to {TARGETS_MAX} targets: remove one with `kvadmin backup forget`"
        ))
    })?;
    Ok(Some(oldest))
}

fn key_of(target: &str) -> Bytes {
    RecordKind::BACKUPS.key(target)
}

/// Returns the records of this cluster, and the keys of those that it has inherited.
fn read_records(store: &Arc<Store>) -> Result<(RecordsByTarget, Vec<Bytes>), StoreError> {
    let mut records = RecordsByTarget::new();
    let mut inherited = Vec::new();
    for (target, stored) in Catalog::of(store).records(&RecordKind::BACKUPS)? {
        if stored.is_inherited {
            inherited.push(key_of(&target));
        } else if let Some(record) = BackupRecord::decode(&stored.value) {
            records.insert(target, record);
        }
    }
    Ok((records, inherited))
}
