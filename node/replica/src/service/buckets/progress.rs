//! Stores how far the lifecycle has come in each bucket, so that the next leader goes on from there.
//!
//! The records are hints: a lost or outdated one costs reads, or delays keys by one pass. They belong to their group. So a restore
//! brings them back together with the keys that they describe, and keys that arrive behind a position wait for the next pass.

use std::collections::BTreeMap;
use std::sync::Arc;

use kv_api::KvError;
use kv_api::system_keys::RecordKind;
use kv_lsm::{Store, StoreError};
use kv_vlog::{Entry, Op};

use super::schedule::{PassRecord, PassSchedule};
use crate::catalog::Catalog;
use crate::ranges::put;
use crate::service::call::ClientCall;

const LOG: &str = "kvnode::service::buckets::lifecycle";

/// Number of turns without a rest after which their progress is stored. A store with less work never writes any.
const UNSAVED_TURNS_MAX: u32 = 64;
/// Maximum number of records in one entry.
const ENTRY_RECORDS_MAX: usize = 64;

/// The records of this group.
pub(super) struct StoredProgress {
    records: BTreeMap<String, PassRecord>,
    unsaved_turns: u32,
}

impl StoredProgress {
    /// Without readable records, each pass begins at its first key.
    pub(super) async fn read(call: &ClientCall) -> Self {
        let records = call.read_store(read_records).await;
        let records = records.inspect_err(
            |error| tracing::debug!(target: LOG, %error, "cannot read the progress of the lifecycle"),
        );
        Self { records: records.unwrap_or_default(), unsaved_turns: 0 }
    }

    pub(super) fn records(&self) -> &BTreeMap<String, PassRecord> {
        &self.records
    }

    /// Counts a turn.
    pub(super) async fn note_turn(&mut self, call: &ClientCall, schedule: &PassSchedule) {
        self.unsaved_turns += 1;
        if self.unsaved_turns == UNSAVED_TURNS_MAX {
            self.save(call, schedule).await;
        }
    }

    /// Notes that no bucket has work now. Leaves no record of a pass that has ended, or of a bucket without rules.
    pub(super) async fn note_rest(&mut self, call: &ClientCall, schedule: &PassSchedule) {
        self.unsaved_turns = 0;
        let is_outdated = |(bucket, record): (&String, &PassRecord)| {
            matches!(record, PassRecord::UnderWay { .. }) || !schedule.has_bucket(bucket)
        };
        if self.records.iter().any(is_outdated) {
            self.save(call, schedule).await;
        }
    }

    /// The lifecycle also works without records, as on a full disk.
    async fn save(&mut self, call: &ClientCall, schedule: &PassSchedule) {
        self.unsaved_turns = 0;
        let records = schedule.records();
        match Box::pin(self.write_changes(call, &records)).await {
            Ok(()) => self.records = records,
            Err(error) => tracing::debug!(target: LOG, %error, "cannot store the progress of the lifecycle"),
        }
    }

    async fn write_changes(
        &self,
        call: &ClientCall,
        new: &BTreeMap<String, PassRecord>,
    ) -> Result<(), KvError> {
        let removed = self.records.keys().filter(|bucket| !new.contains_key(*bucket));
        let mut ops =
            Vec::from_iter(removed.map(|bucket| Op::Delete { key: RecordKind::LIFECYCLE.key(bucket) }));
        for (bucket, record) in
            new.iter().filter(|(bucket, record)| self.records.get(*bucket) != Some(record))
        {
            // Bytes and numbers can always be serialised.
            ops.push(put(
                RecordKind::LIFECYCLE.key(bucket),
                postcard::to_vec(record).unwrap_or_default().into(),
            ));
        }
        for ops in ops.chunks(ENTRY_RECORDS_MAX) {
            call.disk.admit_write(&call.store, Entry::log_bytes_of(ops)).await?;
            call.raft.write(ops.to_vec()).await?;
        }
        Ok(())
    }
}

fn read_records(store: &Arc<Store>) -> Result<BTreeMap<String, PassRecord>, StoreError> {
    let stored = Catalog::of(store).records(&RecordKind::LIFECYCLE)?.into_iter();
    Ok(stored
        .filter_map(|(bucket, record)| Some((bucket, postcard::from_bytes(&record.value).ok()?)))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::buckets::pass::PassStage;

    /// Catches: another layout, after which a pass continues at a wrong key.
    #[test]
    fn records_keep_their_stored_bytes() {
        let encode = |record: PassRecord| postcard::to_vec(&record).unwrap();
        for (number, stage) in (0..).zip([PassStage::Objects, PassStage::Versions, PassStage::Uploads]) {
            let record = PassRecord::UnderWay { rules: Some(7), stage, from: b"k".into() };
            assert_eq!(encode(record), [0, 1, 7, number, 1, b'k']);
        }
        assert_eq!(encode(PassRecord::Ended { rules: None, log_time: 9 }), [1, 0, 9]);
    }
}
