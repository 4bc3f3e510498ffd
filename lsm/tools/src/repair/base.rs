//! The state to which a repair applies the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::keeping::KeepRules;
use kv_lsm::key::InternalValue;
use kv_lsm::raw::{Sessions, from_manifest};
use kv_lsm::table::TableReader;
use kv_lsm::{Ownership, Seq};
use kv_manifest::ManifestState;
use kv_vlog::{KEEP_RULES_KEY, LogTime, OWNERSHIP_KEY, Position, index_of};

use super::found::Inventory;
use super::stamps::LostStamps;

/// Tables, and the point of the log at which they end. The default is the empty store before the first entry.
#[derive(Default)]
pub(super) struct ReplayBase {
    pub tables: Vec<Arc<TableReader>>,
    /// Last entry in the tables.
    pub flushed: Option<Position>,
    /// First segment that may have later entries.
    pub replay_from: u64,
    pub time: LogTime,
    /// Membership after that entry; `None`: there is none, or it is lost.
    pub membership: Option<Bytes>,
    pub sessions: Sessions,
    pub ownership: Option<Arc<Ownership>>,
    pub rules: KeepRules,
    pub stamps: LostStamps,
}

impl ReplayBase {
    /// Returns all intact tables. Other tables may be lost. `salvaged`: their readable versions, which may have the
    /// ownership and the keep rules.
    pub(super) fn of_found(inventory: &Inventory, salvaged: &[Arc<TableReader>]) -> Self {
        let replay_from = inventory.state.as_ref().and_then(|state| state.replay_from).unwrap_or_default();
        let recorded = Self::recorded(&inventory.partial_state, [&inventory.tables, salvaged].concat());
        // The lost end of the manifest may have had another one.
        let membership = recorded.membership.clone().filter(|_| inventory.state.is_some());
        Self {
            tables: inventory.tables.clone(),
            flushed: flushed(inventory),
            replay_from,
            membership,
            ..recorded
        }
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
        let in_tables = |key| {
            tables.iter().filter_map(move |table| match table.get(key, Seq::MAX) {
                Ok(Some((seq, InternalValue::Inline(record, _)))) => Some((seq, record)),
                _ => None,
            })
        };
        let ownerships = in_tables(OWNERSHIP_KEY).filter_map(|(seq, record)| Ownership::decode(seq, &record));
        let rules = in_tables(KEEP_RULES_KEY).filter_map(|(seq, record)| KeepRules::decode(seq, &record));
        let (recorded_rules, _) = KeepRules::load(&state.sessions).unwrap_or_default();
        Self {
            ownership: ownerships.chain(recorded).max_by_key(|ownership| ownership.seq()),
            rules: rules.chain([recorded_rules]).max_by_key(KeepRules::seq).unwrap_or_default(),
            tables,
            flushed: state.flushed.as_ref().map(from_manifest),
            replay_from: state.replay_from.unwrap_or_default(),
            time: state.times.last().map_or(0, |step| step.time),
            membership: crate::offline::membership(state).ok().flatten().map(|(_, members)| members),
            sessions,
            stamps: LostStamps::default(),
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
    let newest_in_tables = inventory.tables.iter().map(|table| index_of(table.properties().seq_max)).max();
    // Tables do not record terms.
    let tables = newest_in_tables.map(|index| Position { term: 0, index });
    [recorded, floors.max_by_key(|at| at.index), tables]
        .into_iter()
        .flatten()
        .max_by_key(|at| (at.index, at.term))
}
