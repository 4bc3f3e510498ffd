//! The record of the last backup to each target, from which notes, overview and metrics show its age.
//!
//! Each group has its own records. Those from before the last [`Fork`](kv_lsm::Fork) describe another cluster: readers skip them, and the
//! next change deletes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use kv_api::KvError;
use kv_api::admin::Problem;
use kv_api::backups::{BackupAge, BackupEvent, BackupRecord, TARGET_BYTES_MAX, TARGETS_MAX, target_id};
use kv_api::system_keys::RecordKind;
use kv_lsm::Store;

use super::call::ClientCall;
use super::records::{RecordCache, commit, lead};
use super::shared::Shared;
use crate::catalog::{Catalog, RecordChange};
use crate::metrics::Metrics;

const KIND: &RecordKind = &RecordKind::BACKUPS;

/// Maximum length of the name of a backup, in bytes.
const NAME_BYTES_MAX: usize = 64;

type RecordsByTarget = BTreeMap<String, BackupRecord>;

/// The records of this group. Viewers get them from memory, so that they do not wait for a disk that hangs.
#[derive(Debug)]
pub(super) struct BackupRecords {
    store: Arc<Store>,
    known: RecordCache<RecordsByTarget>,
    /// Locked from the read of a change until its write.
    changing: tokio::sync::Mutex<()>,
}

/// Keeps the records in memory current. Runs until aborted.
pub(super) async fn keep_fresh(shared: Arc<Shared>) {
    shared.overviews.backups().known.keep_fresh(&shared).await;
}

impl BackupRecords {
    pub(super) fn new(store: Arc<Store>) -> Self {
        let known = RecordCache::new(KIND, |store| Catalog::of(store).decoded(KIND, BackupRecord::decode));
        Self { store, known, changing: tokio::sync::Mutex::default() }
    }

    /// Changes the record of a target, and returns the one before. Only the leader does that.
    pub(super) async fn change(
        &self,
        call: &ClientCall,
        target: String,
        event: BackupEvent,
    ) -> Result<Option<BackupRecord>, KvError> {
        check_texts(&target, &event)?;
        let _one_at_a_time = self.changing.lock().await;
        lead(call, KIND).await?;
        let mut records = RecordsByTarget::clone(&*self.known.current(call).await?);
        let by_id = records.keys().find(|name| event == BackupEvent::Forgotten && target_id(name) == target);
        let target = by_id.cloned().unwrap_or(target);
        let before = records.remove(&target);
        let after = BackupRecord::after(before.clone(), event, self.now());
        if before.is_none() && after.is_none() {
            return Ok(None);
        }
        let mut change = RecordChange::of(KIND);
        let inherited = call.read_store(|store| Catalog::of(store).inherited(KIND)).await?;
        inherited.iter().filter(|name| **name != target).for_each(|name| change.delete(name));
        if after.is_some()
            && let Some(name) = displaced(&records)?
        {
            change.delete(name);
        }
        change.set(&target, after.map(|record| record.encode().into()));
        commit(call, change, "the record is changed").await?;
        // So that this node shows the change at once. Otherwise it does within a second.
        _ = self.known.current(call).await;
        Ok(before)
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
        let records = self.known.recent().unwrap_or_default();
        records.iter().map(|(target, record)| record.age(target, shows_names, now)).collect()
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
