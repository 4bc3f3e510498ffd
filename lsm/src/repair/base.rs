//! The state to which a repair applies the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use kv_manifest::ManifestState;
use kv_vlog::{LogTime, OWNERSHIP_KEY, Position};

use super::found::Inventory;
use crate::key::{InternalValue, Seq};
use crate::store::Ownership;
use crate::store::manifest::from_manifest;
use crate::store::sessions::Sessions;
use crate::table::TableReader;

/// Tables, and the point of the log at which they end. The default is the empty store before the first entry.
#[derive(Default)]
pub(super) struct ReplayBase {
    pub tables: Vec<Arc<TableReader>>,
    /// Last entry in the tables.
    pub flushed: Option<Position>,
    /// First segment that may have later entries.
    pub replay_from: u64,
    pub time: LogTime,
    pub sessions: Sessions,
    pub ownership: Option<Arc<Ownership>>,
}

impl ReplayBase {
    /// Returns all intact tables. Other tables may be lost.
    pub(super) fn of_found(inventory: &Inventory) -> Self {
        let replay_from = inventory.state.as_ref().and_then(|state| state.replay_from).unwrap_or_default();
        let recorded = Self::recorded(&inventory.partial_state, inventory.tables.clone());
        Self { flushed: flushed(inventory), replay_from, ..recorded }
    }

    /// Returns earlier states of which nothing is lost, newest first. With an unbroken log, each gives the exact contents.
    /// Returns none if the newest state is whole.
    pub(super) fn earlier(inventory: &Inventory) -> Vec<Self> {
        if inventory.state.is_some() && inventory.damaged.is_empty() && inventory.missing.is_empty() {
            return Vec::new();
        }
        let state = &inventory.partial_state;
        let intact: BTreeMap<u64, _> =
            inventory.tables.iter().map(|table| (table.identity().table_id, table)).collect();
        let tables: Option<Vec<_>> = state.tables.keys().map(|id| intact.get(id).copied().cloned()).collect();
        let recorded = tables.filter(|_| state.flushed.is_some()).map(|tables| Self::recorded(state, tables));
        recorded.into_iter().chain([Self::default()]).collect()
    }

    fn recorded(state: &ManifestState, tables: Vec<Arc<TableReader>>) -> Self {
        let (recorded, sessions) = Ownership::load(&state.sessions).unwrap_or_default();
        // The end of the manifest may be lost.
        let in_tables = tables.iter().filter_map(|table| match table.get(OWNERSHIP_KEY, Seq::MAX) {
            Ok(Some((seq, InternalValue::Inline(record, _)))) => Ownership::decode(seq, &record),
            _ => None,
        });
        Self {
            ownership: in_tables.chain(recorded).max_by_key(|ownership| ownership.seq()),
            tables,
            flushed: state.flushed.as_ref().map(from_manifest),
            replay_from: state.replay_from.unwrap_or_default(),
            time: state.times.last().map_or(0, |step| step.time),
            sessions,
        }
    }
}

/// Returns the last entry that is in tables: from the manifest, or, if that is damaged, from its readable
/// part, the purge positions and the tables.
pub(super) fn flushed(inventory: &Inventory) -> Option<Position> {
    let recorded = inventory.partial_state.flushed.as_ref().map(from_manifest);
    if inventory.state.is_some() {
        return recorded;
    }
    let floors = inventory.segments.iter().filter_map(|found| found.file.header().ok()?.log_state.purged);
    // The upper 48 bits of a sequence number are the index of the entry.
    let newest_in_tables = inventory.tables.iter().map(|table| table.properties().seq_max >> 16).max();
    // Tables do not record terms.
    let tables = newest_in_tables.map(|index| Position { term: 0, index });
    [recorded, floors.max_by_key(|at| at.index), tables]
        .into_iter()
        .flatten()
        .max_by_key(|at| (at.index, at.term))
}
