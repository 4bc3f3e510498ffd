//! `report`: writes the status page for a stopped data directory, with a state for each change-set of its manifest.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use kv_api::admin::Problem;
use kv_api::overview::{DiskOverview, SegmentOverview, page_with};
use kv_api::stats::Level;
use kv_lsm::offline::{check, disk_map};
use kv_lsm::{DiskMap, FileParts};
use kv_manifest::{ChangeSet, Edit, ManifestState, TableMeta, names};
use kv_vfs::{RealVfs, Vfs};
use serde::Serialize;
use serde_json::json;

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::offline::{OfflineDirectory, failure, given_or_default, lock_to_read, require_outside};
use crate::progress::{ProgressLine, TOTAL_FOLLOWS, Unit};
use crate::stored::values::counted_tables;
use crate::views::count;
use crate::{args, keys, local};

/// Maximum number of states in a report.
const STATES_MAX: usize = 1_000;
/// Maximum number of foreign files that a report names.
const FOREIGN_MAX: usize = 100;

/// The directory after a change-set.
#[derive(Serialize)]
struct PastState {
    at_ms: u64,
    number: u64,
    cause: String,
    disk: DiskOverview,
    levels: Vec<Level>,
    /// Entries that differ from those of the previous state.
    segments: Vec<SegmentOverview>,
    /// Files whose entries the previous state had, and this one has not.
    gone: Vec<u64>,
}

/// Runs the command.
///
/// # Errors
/// A node uses the directory; its manifest cannot be read; the file exists, or cannot be written.
pub fn run(args: &args::Report, context: &mut Context) -> Result<Exit, Failure> {
    let (vfs, dir): (Arc<dyn Vfs>, _) = (Arc::new(RealVfs), given_or_default(&args.at)?);
    let of_file = |error: std::io::Error| Failure::from(error).of(args.out.display());
    if args.out.as_os_str() == "-" {
        return Err(Failure::new(Exit::Usage, "--out needs the name of a file"));
    }
    if local::is_link(&args.out) || vfs.exists(&args.out).map_err(of_file)? {
        return Err(Failure::error(format!("{} exists: name a new file with --out", args.out.display())));
    }
    require_outside(&args.out)?;
    let _lock = lock_to_read(&*vfs, dir, "kvadmin report")?;
    let directory = OfflineDirectory::open(dir)?;
    // Before the check, which may take hours.
    let file = local::AtomicFile::at(args.out.clone()).map_err(of_file)?;
    let checked = {
        let progress = ProgressLine::start(context.progress(), "check", Unit::Bytes, TOTAL_FOLLOWS);
        check(&vfs, dir, &|step| progress.set_of(step.done_bytes, step.total_bytes)).map_err(failure)?
    };
    let last = match disk_map(&vfs, dir, directory.state()) {
        Err(_) if !checked.problems.is_empty() => DiskMap::of_manifest(directory.state()),
        map => map.map_err(failure)?,
    };
    let sets: Vec<&ChangeSet> = directory.dump.change_sets.iter().map(|logged| &logged.change_set).collect();
    let mut history = states(&sets, last)?;
    if let Some(now) = history.last_mut() {
        now.levels = levels(counted_tables(&directory).iter());
    }
    let identity = &directory.dump.identity;
    let problem = |found: &kv_lsm::offline::Problem| {
        // The report has no keys: it may be sent to others.
        let message = found.without_key().to_string();
        Problem { node: Some(identity.node_id), kind: "damaged".into(), message, command: None }
    };
    let problems: Vec<Problem> = checked.problems.iter().map(problem).collect();
    let foreign = foreign_names(&*vfs, dir)?;
    let data = json!({
        "node_id": identity.node_id, "cluster_id": hex::encode(identity.cluster_id), "problems": problems,
        "history": history, "foreign_files": foreign,
    });
    file.write(page_with(&data.to_string()).as_bytes(), 0).map_err(of_file)?;
    file.sync().and_then(|()| file.commit()).map_err(of_file)?;
    let (states, problems) = (history.len() as u64, problems.len() as u64);
    let mut text =
        format!("wrote {}: {}, {}", args.out.display(), count(states, "state"), count(problems, "problem"));
    for name in &foreign {
        text.push_str(&format!("\nnote: {}: not a file of kvnode", keys::format(name.as_bytes())));
    }
    let result = json!({ "file": args.out, "states": states, "problems": problems, "foreign": foreign });
    context.out.result(&result, &text)?;
    Ok(if problems == 0 { Exit::Ok } else { Exit::Corruption })
}

/// Returns the names of the largest foreign files, at most [`FOREIGN_MAX`], in alphabetical order.
fn foreign_names(vfs: &dyn Vfs, dir: &Path) -> Result<BTreeSet<String>, Failure> {
    let mut foreign = vfs.list(dir)?;
    foreign.retain(names::is_foreign);
    foreign.sort_by_key(|entry| Reverse(entry.disk_bytes));
    Ok(foreign.into_iter().take(FOREIGN_MAX).map(|entry| entry.name).collect())
}

/// Returns the states after these change-sets. `last`: the directory as it is.
fn states(sets: &[&ChangeSet], last: DiskMap) -> Result<Vec<PastState>, Failure> {
    let (mut state, mut states, mut before) = (ManifestState::default(), Vec::new(), BTreeMap::new());
    let (shown, mut last) = (shown(sets), Some(last));
    for (position, set) in sets.iter().enumerate() {
        state.apply(set).map_err(|why| Failure::error(why.to_string()))?;
        if shown.binary_search(&position).is_err() {
            continue;
        }
        let map =
            last.take_if(|_| position + 1 == sets.len()).unwrap_or_else(|| DiskMap::of_manifest(&state));
        let segment = |FileParts { segment, file, parts, state }| SegmentOverview {
            segment,
            file,
            parts: parts.by_name(),
            state: state.map(str::to_owned),
            files: None,
        };
        let entries = SegmentOverview::merged(&map.files.into_iter().map(segment).collect::<Vec<_>>());
        let now: BTreeMap<u64, SegmentOverview> =
            entries.into_iter().map(|entry| (entry.file, entry)).collect();
        states.push(PastState {
            at_ms: set.unix_ms,
            number: set.number,
            cause: set.cause.clone(),
            disk: DiskOverview::new(map.parts.by_name(), None),
            levels: levels(state.tables.values()),
            segments: now.values().filter(|entry| before.get(&entry.file) != Some(*entry)).cloned().collect(),
            gone: before.keys().filter(|file| !now.contains_key(file)).copied().collect(),
        });
        before = now;
    }
    Ok(states)
}

/// Returns the positions of the change-sets that get a state, ascending: the last one, those of flushes, compactions
/// and GC, and then others. Of too many, every n-th.
fn shown(sets: &[&ChangeSet]) -> Vec<usize> {
    let Some((_, earlier)) = sets.split_last() else { return Vec::new() };
    let is_main = |edit: &Edit| {
        matches!(edit, Edit::AddTable(_) | Edit::RemoveTable { .. } | Edit::RemapSegment { .. })
    };
    let (main, others): (Vec<_>, Vec<_>) =
        earlier.iter().zip(0..).partition(|(set, _)| set.edits.iter().any(is_main));
    let mut shown = vec![earlier.len()];
    for kind in [main, others] {
        let places = kind.len().min(STATES_MAX - shown.len());
        shown.extend((0..places).filter_map(|place| kind.get(place * kind.len() / places)).map(|(_, at)| at));
    }
    shown.sort_unstable();
    shown
}

fn levels<'a>(tables: impl Iterator<Item = &'a TableMeta>) -> Vec<Level> {
    let mut levels = BTreeMap::<u64, Level>::new();
    for table in tables.filter(|table| !table.is_staged()) {
        let level = levels
            .entry(table.level.into())
            .or_insert(Level { level: table.level.into(), ..Level::default() });
        level.tables += 1;
        level.bytes += table.bytes;
        level.entries += table.entries;
        level.tombstones += table.tombstones;
        level.values += table.refs.iter().map(|refs| refs.count).sum::<u64>();
        level.value_bytes += table.refs.iter().map(|refs| refs.bytes).sum::<u64>();
    }
    levels.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_history_keeps_changes_of_tables_and_the_last_state() {
        let shown_of = |count: u64, tables_every: u64| {
            let set = |number: u64| {
                let edit =
                    if number % tables_every == 1 { Edit::RemoveTable { id: 1 } } else { Edit::NextFile(1) };
                ChangeSet { number, unix_ms: 0, cause: String::new(), edits: vec![edit] }
            };
            shown(&(0..count).map(set).collect::<Vec<_>>().iter().collect::<Vec<_>>())
        };
        assert!(shown_of(1_000, 7).into_iter().eq(0..1_000) && shown_of(0, 7).is_empty());
        for (count, tables_every) in [(1_001, 7), (6_000, 7), (6_000, 2)] {
            let shown = shown_of(count, tables_every);
            assert_eq!((shown.len(), shown.last()), (STATES_MAX, Some(&(count as usize - 1))));
            let of_tables = shown.iter().filter(|at| **at as u64 % tables_every == 1).count();
            assert!(of_tables as u64 >= (count / tables_every).min(999), "{of_tables}");
        }
    }
}
