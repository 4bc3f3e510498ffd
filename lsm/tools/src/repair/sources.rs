//! Chooses the tables and log entries from which a repair takes its versions.

use std::path::Path;
use std::sync::Arc;

use kv_lsm::table::TableReader;
use kv_lsm::{Seq, StoreError};
use kv_manifest::names;
use kv_vfs::Vfs;
use kv_vlog::Position;

use super::base::ReplayBase;
use super::buckets::survey_stamps;
use super::found::{Inventory, RepairReport};
use super::log::{LogReading, LogSettings, RestoredLog};
use super::lost::{Lost, Scratch};
use super::newest::FoundState;

/// All versions that count, and the description of those that may be missing.
pub(super) struct VersionSources {
    /// Intact tables of the old directory.
    pub tables: Vec<Arc<TableReader>>,
    /// Readable versions of damaged tables, and then the versions from segments.
    pub scratch: Scratch,
    /// Number of the tables in `scratch` that come from damaged tables.
    pub salvaged: usize,
    pub lost: Lost,
    pub log: RestoredLog,
}

impl VersionSources {
    /// Returns the last entry that the sources include; `None` if they are empty.
    pub(super) fn last_entry(&self) -> Option<Position> {
        // If the entry is only known from tables, its term is unknown. The highest term that was found takes its place.
        self.log.last.map(|at| if at.term == 0 { Position { term: self.log.term.max(1), ..at } } else { at })
    }

    /// Returns exact sources if there are any: a whole state, and an unbroken log after it. Otherwise returns all that can
    /// be read. Temporary tables go to `work`.
    pub(super) fn find(
        vfs: &Arc<dyn Vfs>,
        work: &Path,
        inventory: &Inventory,
        settings: LogSettings,
        report: &mut RepairReport,
    ) -> Result<Self, StoreError> {
        for base in ReplayBase::earlier(inventory) {
            let (lost, mut scratch, mut trial) = (Lost::default(), Scratch::new(vfs, work), report.clone());
            let tables = base.tables.clone();
            match LogReading::new(base, &lost, &mut scratch, &mut trial, settings).run_if_unbroken(inventory)
            {
                Ok(Some(log)) => {
                    *report = trial;
                    let damaged = inventory.damaged.iter().map(|table| table.id);
                    let ids = damaged.chain(inventory.missing.iter().map(|table| table.id));
                    ids.for_each(|id| report.note_restored(&names::table_name(id)));
                    return Ok(Self { tables, scratch, salvaged: 0, lost, log });
                }
                // The tables may still have a value that is damaged in the log.
                Err(error) if error.is_damage() => {}
                Ok(None) => {}
                Err(error) => return Err(error),
            }
        }
        let mut scratch = Scratch::new(vfs, work);
        let mut lost = Lost::salvage(vfs, inventory, &mut scratch)?;
        let mut base = ReplayBase::of_found(inventory, &scratch.tables);
        let salvaged = scratch.tables.len();
        let tables = &inventory.tables;
        let in_tables = FoundState {
            tables,
            scratch: &scratch,
            salvaged,
            lost: &lost,
            seq_max: Seq::MAX,
            time: base.time,
        };
        survey_stamps(in_tables, &mut base, report)?;
        let log = LogReading::new(base, &lost, &mut scratch, report, settings).run(inventory)?;
        lost.remove_restored(log.complete_from, report);
        Ok(Self { tables: inventory.tables.clone(), scratch, salvaged, lost, log })
    }
}
