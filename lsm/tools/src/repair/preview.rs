//! Finds what a repair would lose: runs all steps of a repair, but creates no store.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use kv_lsm::raw::ColdFiles;
use kv_lsm::{Options, StoreError};
use kv_vfs::{Objects, Vfs};

use super::build::Build;
use super::found::{Inventory, LostRange, RepairReport, ReportedKey};
use super::key_spaces::FoundKeySpaces;
use super::log::LogSettings;
use super::lost::{Lost, Scratch};
use super::sources::VersionSources;
use crate::offline::{CheckProgress, SoleVoterOf};

/// Result of [`preview`].
#[derive(Debug)]
#[non_exhaustive]
pub struct RepairPreview {
    /// Report of the repair, without a valid hash of the contents.
    pub report: RepairReport,
    /// Ranges of tables that cannot be read, also if the log still has their versions.
    pub unreadable_ranges: Vec<LostRange>,
    /// True if the directory has cold files that were not read. Their values count as intact.
    pub skips_cold_files: bool,
}

/// Input of [`preview`].
pub struct PreviewInput<'a> {
    /// The data directory.
    pub dir: &'a Path,
    /// Directory for temporary tables. It need not exist unless a table is damaged, or the repair takes over 64 MiB of versions
    /// from segments.
    pub work: &'a Path,
    /// Source of the cold files.
    pub objects: Option<Arc<dyn Objects>>,
    /// Cold files that `objects` cannot read now.
    pub absent: &'a BTreeSet<u64>,
    /// Decoder of memberships.
    pub sole_voter_of: SoleVoterOf,
}

/// Returns the report that a repair with default options would give, and calls `each_key` with all lost and
/// doubtful keys, however many there are. Changes nothing in the directory.
///
/// # Errors
/// Any error of reading and writing, but no damage.
pub fn preview(
    vfs: &Arc<dyn Vfs>,
    PreviewInput { dir, work, objects, absent, sole_voter_of }: PreviewInput<'_>,
    progress: &dyn Fn(CheckProgress),
    each_key: &mut dyn FnMut(ReportedKey<'_>),
) -> Result<RepairPreview, StoreError> {
    let files = kv_vfs::ReopeningVfs::new(vfs.clone());
    let vfs: &Arc<dyn Vfs> = &(files.clone() as _);
    let cold = ColdFiles::offline(vfs, dir, objects)?;
    let mut report = RepairReport::default();
    let skipped = (!cold.is_enabled() || !absent.is_empty()).then_some(absent);
    let inventory = Inventory::take(&cold, dir, skipped, &mut report)?;
    let skips_cold_files = inventory.skips_cold;
    let unreadable_ranges = Lost::salvage(vfs, &inventory, &mut Scratch::new(vfs, work))?.of_known_tables();
    let settings = LogSettings {
        separate_bytes_min: Options::default().separate_bytes_min,
        with_uncommitted: inventory.is_embedded(),
        owner: inventory.owner(sole_voter_of),
        last_entry: None,
    };
    let mut sources = VersionSources::find(vfs, work, &inventory, settings, &mut report)?;
    let mut key_spaces = FoundKeySpaces::of(&inventory);
    Build::run(&mut sources, inventory, &mut key_spaces, None, &mut report, progress, each_key)?;
    // Reads that have failed count as damage. But the values are not lost if only the object store has failed.
    if let Some(failure) = cold.read_failure.get() {
        return Err(failure.error.into());
    }
    files.check()?;
    report.remove_duplicates();
    Ok(RepairPreview { report, unreadable_ranges, skips_cold_files })
}
