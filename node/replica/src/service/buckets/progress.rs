//! Stores how far the lifecycle has come in each bucket, so that the next leader goes on from there.
//!
//! The records are hints: a lost or outdated one costs reads, or delays keys by one pass. They belong to their group. So a restore
//! brings them back together with the keys that they describe, and keys that arrive behind a position wait for the next pass.

use std::collections::BTreeMap;

use kv_api::KvError;
use kv_api::system_keys::RecordKind;

use super::schedule::{PassRecord, PassSchedule};
use crate::catalog::{Catalog, RecordChange};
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
        let decode = |bytes: &[u8]| postcard::from_bytes(bytes).ok();
        let records =
            call.read_store(move |store| Catalog::of(store).decoded(&RecordKind::LIFECYCLE, decode)).await;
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
        let changed = new.keys().filter(|bucket| self.records.get(*bucket) != new.get(*bucket));
        // Bytes and numbers can always be serialised.
        let encode = |record: &PassRecord| postcard::to_vec(record).unwrap_or_default().into();
        for buckets in Vec::from_iter(removed.chain(changed)).chunks(ENTRY_RECORDS_MAX) {
            let mut change = RecordChange::of(&RecordKind::LIFECYCLE);
            buckets.iter().for_each(|bucket| change.set(bucket, new.get(*bucket).map(encode)));
            change.commit(&call.raft).await?;
        }
        Ok(())
    }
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
