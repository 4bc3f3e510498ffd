//! Repairs damaged data with copies from other members.
//!
//! A read that meets damage waits for the repair, and then succeeds:
//! - A damaged **value** is fetched, and returned from memory. Value GC writes its file anew later.
//! - A damaged **table** is written anew at once. Other members list the versions that it has lost.
//!
//! Damaged entries of the log are purged. Followers that need them receive a snapshot.

use std::time::Duration;

use bytes::Bytes;
use kv_lsm::compaction::KeyRange;
use kv_lsm::{Evaluation, ExportRecord, StoreError, TableDamage, VersionList};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::node::RaftNode;
use super::peer::wire::{VersionRange, WireRecord};
use super::storage::Undecided;

/// Maximum time in which a member must answer, while bytes move.
const ANSWER_DEADLINE: Duration = Duration::from_secs(10);
/// Time after a failed repair in which it is not tried again.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two rounds of questions to all members.
const ASK_INTERVAL: Duration = Duration::from_millis(200);
/// Time between two repairs in the background.
const REPAIR_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum length of the keys and short values that a table has lost, in bytes.
const LOST_BYTES_MAX: usize = 256 << 20;

impl RaftNode {
    /// Fetches the values that reads could not read, and repairs damaged tables. Reads at the same time wait for one
    /// attempt.
    pub async fn heal(&self) {
        let mut failed = self.failed_repairs.lock().await;
        failed.retain(|(failed_at, _)| failed_at.elapsed() < ATTEMPT_INTERVAL);
        for value in self.store().lost_values() {
            if failed.iter().any(|(_, known)| known.as_ref() == Some(&value)) {
                continue;
            }
            let added = match self.fetch_value(&value.key, value.revision).await {
                Some(copy) => self.store().add_copy(&value, copy).map_err(|error| error.to_string()),
                None => Err("no other member has it".to_owned()),
            };
            match added {
                Ok(()) => {
                    tracing::warn!("a damaged value is replaced by a copy from another node: check the disk");
                }
                Err(why) => {
                    tracing::warn!(why, "no copy of a damaged value was added");
                    failed.push((Instant::now(), Some(value)));
                }
            }
        }
        let may_repair_tables = failed.iter().all(|(_, known)| known.is_some());
        if may_repair_tables
            && !self.store().damaged_tables().is_empty()
            && let Err(why) = self.repair_tables().await
        {
            tracing::warn!(why, "a damaged table was not repaired; trying again");
            failed.push((Instant::now(), None));
        }
    }

    /// Returns the members to ask for copies.
    fn others(&self) -> impl Iterator<Item = u64> {
        let own = self.id();
        self.addresses().into_iter().map(|(id, _)| id).filter(move |id| *id != own)
    }

    /// Asks the other members for a value, one after the other.
    async fn fetch_value(&self, key: &Bytes, revision: u64) -> Option<ExportRecord> {
        for id in self.others() {
            let key = key.clone();
            let asking = self
                .control_connection(id)
                .call_while_moving(ANSWER_DEADLINE, |peer, context, from| async move {
                    peer.value(context, from, key, revision).await
                })
                .await;
            match asking.map(|found| found.map(WireRecord::unpack).transpose()) {
                Ok(Ok(Some(record))) => return Some(record),
                Ok(Ok(None)) => {}
                Ok(Err(error)) => tracing::debug!(%error, id, "no copy of a damaged value"),
                Err(error) => tracing::debug!(%error, id, "no copy of a damaged value"),
            }
        }
        None
    }

    /// Repairs all damaged tables, those with the newest versions first.
    async fn repair_tables(&self) -> Result<(), String> {
        let store = self.store().clone();
        for damage in blocking(move || store.lost_versions()).await? {
            let table = damage.table();
            self.repair_table(damage).await?;
            tracing::warn!(table, "a damaged table was written anew: check the disk");
        }
        Ok(())
    }

    async fn repair_table(&self, damage: TableDamage) -> Result<(), String> {
        let mut lists = Vec::new();
        let mut bytes_left = LOST_BYTES_MAX;
        for mut range in damage.key_ranges() {
            loop {
                let list = self.list_versions(&range).await.ok_or("no other member has the lost versions")?;
                let bytes = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
                let list_bytes =
                    list.versions.iter().map(|version| version.key.len() + bytes(&version.value)).sum();
                bytes_left = bytes_left
                    .checked_sub(list_bytes)
                    .ok_or("too much of it is lost: replace the directory")?;
                let next = list.versions.last().map(|last| [&*last.key, b"\0"].concat());
                let is_complete = list.is_complete;
                lists.push(list);
                match next {
                    Some(next) if !is_complete => range.smallest = next,
                    _ => break,
                }
            }
        }
        if let Some(at) = lists.iter().map(|list| list.at).max() {
            self.wait_applied(at).await.map_err(|error| error.to_string())?;
        }
        let store = self.store().clone();
        let mut repair = blocking(move || store.plan_repair(damage, &lists)).await?;
        for (key, revision) in repair.without_value() {
            let copy = self.fetch_value(&key, revision).await.ok_or("no other member has a lost value")?;
            repair.add_value(copy).map_err(|error| error.to_string())?;
        }
        let store = self.store().clone();
        blocking(move || store.repair_table(repair)).await
    }

    /// Asks the other members for their versions of the keys in a range, one after the other.
    async fn list_versions(&self, range: &KeyRange) -> Option<VersionList> {
        for id in self.others() {
            let range = VersionRange {
                first: Bytes::copy_from_slice(&range.smallest),
                last: Bytes::copy_from_slice(&range.largest),
                applied: self.store().applied().map_or(0, |at| at.index),
            };
            let asking = self
                .control_connection(id)
                .call_while_moving(ANSWER_DEADLINE, |peer, context, from| async move {
                    peer.versions(context, from, range).await
                })
                .await;
            match asking {
                Ok(page) => return Some(page.into()),
                Err(error) => tracing::debug!(%error, id, "no list of lost versions"),
            }
        }
        None
    }

    /// Asks the other members about log entries with checks whose keys are damaged here. Runs until aborted.
    pub(super) async fn decide_checks(self, mut undecided: mpsc::Receiver<Undecided>) {
        while let Some((index, answer)) = undecided.recv().await {
            // Without an answer, the node stops: it must not guess.
            if let Some(evaluation) = self.decide(index).await {
                _ = answer.send(evaluation);
            }
        }
        // The state machine has ended.
        std::future::pending().await
    }

    /// Asks until a member knows how the entry was applied. Returns `None` if no member can know.
    async fn decide(&self, index: u64) -> Option<Evaluation> {
        loop {
            let mut unaware = 0;
            for id in self.others() {
                let asking = self
                    .control_connection(id)
                    .call(ANSWER_DEADLINE, |peer, context, from| async move {
                        peer.outcome(context, from, index).await
                    })
                    .await;
                match asking {
                    Ok(Some(encoded)) => return Evaluation::decode(&encoded).ok(),
                    Ok(None) => unaware += 1,
                    Err(error) => tracing::debug!(%error, id, index, "no outcome of an entry"),
                }
            }
            if unaware == self.others().count() {
                return None;
            }
            sleep(ASK_INTERVAL).await;
        }
    }

    /// Repairs damage that reads, scrubs and value GC have found. Runs until aborted.
    pub(super) async fn repair_in_background(self) {
        loop {
            sleep(REPAIR_INTERVAL).await;
            self.repair_once().await;
        }
    }

    /// Repairs all damage that is known, as far as that is possible now.
    pub(crate) async fn repair_once(&self) {
        self.heal().await;
        let store = self.store().clone();
        let repairing = blocking(move || {
            // The log that this names is purged before the next round.
            let damaged_log = store.damaged_log_end()?;
            store.repair_files()?;
            Ok(damaged_log)
        });
        match repairing.await {
            Ok(damaged_log) => {
                if let Some(last) = damaged_log {
                    self.purge_floor.raise(last + 1);
                }
            }
            Err(why) => tracing::warn!(why, "a damaged file was not repaired; trying again"),
        }
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, String> {
    let done = crate::tasks::run_blocking(work).await;
    done.map_err(|panic| panic.to_string())?.map_err(|error| error.to_string())
}
