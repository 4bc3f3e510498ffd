//! Names what the damage of a directory costs. The answers come from the code of `repair`, so both commands agree.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use kv_tools::offline::{CheckProgress, CheckReport};
use kv_tools::repair::{LostRange, PreviewInput, RepairPreview, RepairReport, ReportedKey, preview};
use kv_vfs::Vfs;
use serde_json::{Value, json};

use crate::cold_source::ColdSource;
use crate::commands::repair::{bounded, loss_fields, loss_lines, loss_summary, range_json, range_text};
use crate::exit::Failure;
use crate::local::UnfinishedDirectory;
use crate::offline::{failure, sole_voter_of};
use crate::views::count;

/// Maximum number of lines for each kind of loss.
const LINES_MAX: usize = 100;

/// Losses of a directory. The default is an intact directory.
#[derive(Debug, Default)]
pub struct DirectoryLosses {
    repair: RepairReport,
    unreadable_ranges: Vec<LostRange>,
    /// Number of lost keys by the file that had their values.
    by_file: BTreeMap<String, u64>,
    /// True if cold files were not read, so that more may be lost.
    skips_cold_files: bool,
}

impl DirectoryLosses {
    /// Finds the losses, and calls `each_key` with all lost and doubtful keys. Adds further problems and notes to `checked`.
    ///
    /// # Errors
    /// A read fails for another reason than damage, or temporary tables cannot be written.
    pub fn find(
        vfs: &Arc<dyn Vfs>,
        dir: &Path,
        cold: &ColdSource,
        checked: &mut CheckReport,
        progress: &dyn Fn(CheckProgress),
        each_key: &mut dyn FnMut(ReportedKey<'_>),
    ) -> Result<Self, Failure> {
        let work = std::env::temp_dir().join(format!("kvadmin-check-{:016x}", rand::random::<u64>()));
        // Most damage needs no temporary table, so a system without a writable directory goes on.
        let is_created = !kv_vfs::is_inside(&**vfs, &work, dir) && vfs.create_dir_all(&work).is_ok();
        let _removed_at_end = is_created.then(|| UnfinishedDirectory::new(work.clone()));
        let mut by_file = BTreeMap::<String, u64>::new();
        let input = PreviewInput {
            dir,
            work: &work,
            objects: cold.objects(),
            absent: cold.absent_files(),
            sole_voter_of,
        };
        let previewed = preview(vfs, input, progress, &mut |key| {
            if let Some(file) = key.file {
                *by_file.entry(file.into()).or_default() += 1;
            }
            each_key(key);
        });
        let RepairPreview { report, unreadable_ranges, skips_cold_files, .. } =
            previewed.map_err(|error| {
                if error.object_error().is_some() {
                    return failure(error);
                }
                Failure::error(format!(
                    "{error}; temporary tables need free space in TMPDIR, outside the data directory"
                ))
            })?;
        add_findings(checked, &report);
        if skips_cold_files {
            let how = if cold.disks().is_some() { "with their disks" } else { "with --cold" };
            checked
                .notes
                .push(format!("keys in the cold files that were not read may be lost, too: check {how}"));
        }
        Ok(Self { repair: report, unreadable_ranges, by_file, skips_cold_files })
    }

    /// Returns the fields for JSON.
    pub fn fields(&self) -> impl Iterator<Item = (&'static str, Value)> {
        let unreadable = self.unreadable_ranges.iter().map(range_json).collect();
        let own = [("unreadable_ranges", unreadable), ("lost_keys_by_file", json!(self.by_file))];
        loss_fields(&self.repair).into_iter().chain(own)
    }

    /// Returns the losses as text.
    pub fn lines(&self) -> Vec<String> {
        let Self { repair, unreadable_ranges, by_file, .. } = self;
        let in_log: Vec<_> = unreadable_ranges.iter().filter(|it| !repair.lost_ranges.contains(it)).collect();
        let in_log_lines = in_log.iter().map(|range| range_text("unreadable", range));
        let mut lines = bounded("unreadable", "range", in_log_lines, in_log.len() as u64, LINES_MAX);
        lines.extend(loss_lines(repair, LINES_MAX));
        let file_lines =
            by_file.iter().map(|(file, keys)| format!("lost: {} with {file}", count(*keys, "key")));
        lines.extend(bounded("lost", "file", file_lines, by_file.len() as u64, LINES_MAX));
        if repair.lost_keys.count.max(repair.doubtful_keys.count) > LINES_MAX as u64 {
            lines.push("note: --lost-keys FILE writes all lost and doubtful keys".into());
        }
        lines
    }

    /// Returns the line that tells the outcome of a repair.
    pub fn summary(&self) -> String {
        let losses = loss_summary(&self.repair).unwrap_or_else(|| "nothing is lost".into());
        let keys = count(self.repair.keys, "key");
        if self.skips_cold_files {
            return format!("a repair would keep at most {keys}; in the files that were read, {losses}");
        }
        format!("a repair would keep {keys}; {losses}")
    }
}

/// Adds what only a repair finds, such as the missing files of a manifest that `CURRENT` no longer names.
fn add_findings(checked: &mut CheckReport, repair: &RepairReport) {
    // The problems of a check are sorted by file.
    let is_named = |file: &String| checked.problems.binary_search_by(|known| known.file.cmp(file)).is_ok();
    let further: Vec<_> =
        repair.problems.iter().filter(|problem| !is_named(&problem.file)).cloned().collect();
    if checked.unlisted == 0 {
        checked.problems.extend(further);
    }
    let notes = repair.notes.iter().filter(|note| !checked.notes.contains(note));
    let notes: Vec<_> = notes.map(|note| format!("in a repair: {note}")).collect();
    checked.notes.extend(notes);
}
