//! The first hidden keys of objects while one entry is planned. Its removals do not pass the keys of the earlier ones again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_vlog::LogTime;

use super::keys::history_of;
use super::plan::PlannedRows;
use super::removed_runs::key_after;
use crate::error::StoreError;
use crate::range::ScanRange;
use crate::store::apply::entry::KeysBefore;

/// Hidden keys that exist, as far as the plan has read or written them.
#[derive(Default)]
pub(super) struct HistoryHeads {
    planned: BTreeSet<Bytes>,
    /// By object.
    stored: BTreeMap<Bytes, StoredHead>,
}

struct StoredHead {
    /// The keys before `unread` that had no planned row at the last call.
    keys: Vec<Bytes>,
    /// Rest of the history; `None` after its end.
    unread: Option<ScanRange>,
}

impl HistoryHeads {
    /// Notes a planned row of a hidden key. `exists`: it is neither a tombstone nor expired.
    pub(super) fn note(&mut self, key: &Bytes, exists: bool) {
        if exists {
            self.planned.insert(key.clone());
        } else {
            self.planned.remove(key);
        }
    }

    /// Returns the first `count` existing keys in the history of an object that have no planned row, and the first `count`
    /// that have one.
    pub(super) fn first(
        &mut self,
        keys: &dyn KeysBefore,
        rows: &PlannedRows,
        object: &Bytes,
        time: LogTime,
        count: usize,
    ) -> Result<Vec<Bytes>, StoreError> {
        let history = history_of(object);
        let unread = || StoredHead { keys: Vec::new(), unread: Some(history.clone()) };
        let head = self.stored.entry(object.clone()).or_insert_with(unread);
        head.keys.retain(|key| !rows.contains_key(key));
        if head.keys.len() < count
            && let Some(unread) = head.unread.take()
        {
            keys.visit(unread, time, &mut |key, _, _| {
                if !rows.contains_key(key) {
                    head.keys.push(Bytes::copy_from_slice(key));
                }
                if head.keys.len() == count {
                    head.unread = Some(ScanRange { from: key_after(key), to: history.to.clone() });
                }
                head.unread.is_none()
            })?;
        }
        let planned = self.planned.range::<Bytes, _>(history).take(count);
        Ok(head.keys.iter().take(count).chain(planned).cloned().collect())
    }
}
