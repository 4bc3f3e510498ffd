//! Reads many values at once for a replica that has lost them, in the order of the files of this one.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use kv_vfs::Patience;
use kv_vlog::StoredValue;

use crate::cold::access::waiting;
use crate::cold::fetch::{ColdRecord, DownloadQueue, QueuedRecord};
use crate::cold::files::RECORD_BYTES_MAX;
use crate::error::StoreError;
use crate::key::{InternalValue, Seq, pointer};
use crate::store::export::StateExport;
use crate::store::export::contents::FoundRecord;
use crate::store::export::record::{ExportRecord, ExportValue};

/// Time after which a failed read of an object ends all such reads of a call. A stalled disk fails sooner, and so does not
/// keep the values of other disks from being sent.
const FAILING_TIME_MAX: Duration = Duration::from_secs(3);

/// Source of a record.
enum RecordSource {
    Usual,
    Download(QueuedRecord),
    /// The object is missing here, too. A usual read would make this node fetch the value, which it may not need.
    Copy(Option<StoredValue>),
}

impl StateExport {
    /// Returns [`StateExport::version`] for the first ones of these owners and revisions: about `bytes_max` bytes, but at least
    /// one. A value that is lost here, too, is `None`. Waits for the object store.
    #[doc(hidden)]
    pub fn versions(
        &self,
        names: &[(Bytes, Seq)],
        bytes_max: u64,
    ) -> Vec<Result<Option<ExportRecord>, StoreError>> {
        let mut answers = Vec::new();
        let mut records = Vec::new();
        let mut bytes = 0;
        for (key, revision) in names {
            match self.find_record(key, *revision) {
                Ok(Some(record)) => {
                    bytes += match &record.slot {
                        InternalValue::Pointer(at, _) => at.length.into(),
                        inline => inline.value_bytes(),
                    };
                    if bytes > bytes_max && !records.is_empty() {
                        break;
                    }
                    records.push((answers.len(), record));
                    answers.push(Ok(None));
                }
                other => answers.push(other.map(|_| None)),
            }
        }
        let fills_cache = false;
        let downloads = DownloadQueue::new(self.prefetcher.downloads.clone(), fills_cache);
        let clock = &downloads.files().clock;
        let began = clock.monotonic();
        let mut may_wait = true;
        for (position, record, source) in self.in_file_order(records, &downloads) {
            let read = if may_wait {
                waiting(Patience::Client, || self.read_from(&record, source, &downloads))
            } else {
                self.read_record(&record).map(Some)
            };
            may_wait &= read.is_ok() || clock.monotonic().saturating_sub(began) < FAILING_TIME_MAX;
            if let Some(answer) = answers.get_mut(position) {
                *answer = read.or_else(|error| if error.is_lost() { Ok(None) } else { Err(error) });
            }
        }
        answers
    }

    /// Sorts records by their locations, and begins the downloads of the cold ones. Neighbours share a request.
    fn in_file_order(
        &self,
        records: Vec<(usize, FoundRecord)>,
        downloads: &DownloadQueue,
    ) -> Vec<(usize, FoundRecord, RecordSource)> {
        let mut sorted = BTreeMap::new();
        let mut cold = BTreeMap::new();
        for (position, record) in records {
            let mut order = (0, 0, position);
            let mut source = RecordSource::Usual;
            if let InternalValue::Pointer(at, _) = &record.slot
                && let Ok(located) = self.log.locate_on_disk(pointer(at))
            {
                order = (located.file_number(), located.range().start, position);
                match downloads.files().get(located.file_number()) {
                    Some(file) if file.is_lost.load(Ordering::Relaxed) => {
                        source = RecordSource::Copy(self.lost_values.stored_copy(record.seq, at));
                    }
                    Some(file) if u64::from(at.length) <= RECORD_BYTES_MAX => {
                        cold.insert(
                            order,
                            ColdRecord { file, located, key: record.key.clone(), seq: record.seq },
                        );
                    }
                    _ => {}
                }
            }
            sorted.insert(order, (position, record, source));
        }
        let (orders, cold): (Vec<_>, Vec<_>) = cold.into_iter().unzip();
        for (order, queued) in orders.into_iter().zip(downloads.add(cold, Patience::Client)) {
            sorted.entry(order).and_modify(|(.., source)| *source = RecordSource::Download(queued));
        }
        sorted.into_values().collect()
    }

    fn read_from(
        &self,
        record: &FoundRecord,
        source: RecordSource,
        downloads: &DownloadQueue,
    ) -> Result<Option<ExportRecord>, StoreError> {
        let stored = |value| ExportRecord {
            key: record.key.clone(),
            seq: record.seq,
            value: ExportValue::Stored(value),
        };
        let downloaded = match source {
            RecordSource::Copy(copy) => return Ok(copy.map(stored)),
            RecordSource::Download(queued) => downloads.take(&queued)?,
            RecordSource::Usual => None,
        };
        downloaded.map_or_else(|| self.read_record(record), |value| Ok(stored(value))).map(Some)
    }
}
