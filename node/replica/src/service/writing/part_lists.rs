//! Reads the lists of the parts that a write makes the values of its keys, within a budget.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::once::{AtomicWrite, KeyChange};
use kv_api::uploads::WRITE_PARTS_MAX;
use kv_lsm::{Store, StoreError};
use kv_vlog::PartList;

use super::operations::list_of;

/// Maximum length of the attributes that the touches of one write copy into its entry. Its request does not count them.
const KEPT_ATTRIBUTES_BYTES_MAX: usize = 1 << 20;

/// Parts of each change, and the attributes that it keeps, by the number of the change. One is missing if its parts are.
pub(super) type PartLists = BTreeMap<usize, (PartList, Bytes)>;

/// The joins and touches of one write.
pub(super) struct Joins {
    changes: Vec<(usize, KeyChange)>,
}

impl Joins {
    /// Refuses a write whose request already shows too many parts, or that would give the same parts to two versions.
    pub(super) fn of(write: &AtomicWrite) -> Result<Self, KvError> {
        let mut joins = Self { changes: Vec::new() };
        let mut uploads = BTreeSet::new();
        let mut declared_parts = 0;
        for (number, change) in write.changes.iter().enumerate() {
            let upload = match change {
                KeyChange::Join { ticket, parts, .. } => Some((ticket, *parts as usize)),
                KeyChange::JoinPieces { ticket, runs } => {
                    Some((ticket, runs.iter().map(|run| usize::from(run.count)).sum()))
                }
                KeyChange::Touch { .. } | KeyChange::PutPartsOf { .. } => None,
                _ => continue,
            };
            if let Some((ticket, parts)) = upload {
                if !uploads.insert(ticket.name.id()) {
                    return Err(KvError::invalid(
                        "a write has the same upload twice, but an upload can be written only once",
                    ));
                }
                declared_parts += parts;
            }
            joins.changes.push((number, change.clone()));
        }
        if declared_parts > WRITE_PARTS_MAX {
            return Err(too_many_parts());
        }
        Ok(joins)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Stops as soon as the lists exceed the budget.
    pub(super) fn read(&self, store: &Arc<Store>) -> Result<Result<PartLists, KvError>, StoreError> {
        let mut lists = PartLists::new();
        let mut parts = 0;
        let mut attributes_bytes = 0;
        for (number, change) in &self.changes {
            let Some((list, attributes)) = list_of(store, change)? else { continue };
            parts += list.parts.len();
            if parts > WRITE_PARTS_MAX {
                return Ok(Err(too_many_parts()));
            }
            attributes_bytes += attributes.len();
            if attributes_bytes > KEPT_ATTRIBUTES_BYTES_MAX {
                return Ok(Err(KvError::invalid(
                    "the values that one write touches may have 1 MiB of attributes: touch fewer at once",
                )));
            }
            lists.insert(*number, (list, attributes));
        }
        Ok(Ok(lists))
    }
}

fn too_many_parts() -> KvError {
    KvError::invalid(format!(
        "the long values of one write may have at most {WRITE_PARTS_MAX} parts: write fewer at once"
    ))
}
