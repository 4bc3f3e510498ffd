//! `manifest`: shows, compares, verifies and rewrites the manifest of a data directory.

mod changes;
mod diff;
mod filter;
mod history;
mod past;
mod point;
mod state;
mod sums;

use std::path::Path;
use std::sync::Arc;

use kv_manifest::history::HistoryDamage;
use kv_manifest::{CrossCheck, cross_check};
use kv_vfs::{RealVfs, SystemClock, Vfs};
use serde_json::json;

use self::point::HistoryPoint;
use crate::args::{DiffEnd, Manifest};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::offline::{OfflineDirectory, failure, given_or_default, lock};
use crate::progress::message;
use crate::timeline::{NEWEST_STATE, Timeline};
use crate::views::count;
use crate::{keys, local};

/// Maximum number of comparisons. A running node may change the files and the manifest during each.
const ATTEMPTS: u32 = 16;

/// Runs the command.
///
/// # Errors
/// The directory holds no data, or the manifest does not tell the answer.
pub fn run(command: &Manifest, context: &mut Context) -> Result<Exit, Failure> {
    let out = &mut context.out;
    match command {
        Manifest::Inspect { at, changes } => state::inspect(given_or_default(at)?, *changes, out),
        Manifest::Check(at) => match given_or_default(at)? {
            file if local::is_file(file) => check_alone(file, context),
            dir => check(dir, context),
        },
        Manifest::History { at, filter, sum } => history::run(given_or_default(at)?, filter, *sum, out),
        Manifest::At { point, at } => state::at(given_or_default(at)?, HistoryPoint::new(*point), out),
        Manifest::Diff { from, to, at } => {
            let (path, to) = match to {
                Some(DiffEnd::Path(_)) if at.path().is_some() => {
                    return Err(Failure::new(Exit::Usage, "TO must be a number or a time, and not a path"));
                }
                Some(DiffEnd::Path(path)) => (path.as_path(), None),
                Some(DiffEnd::Point(to)) => (given_or_default(at)?, Some(HistoryPoint::new(*to))),
                None => (given_or_default(at)?, None),
            };
            diff::run(path, HistoryPoint::new(*from), to, out)
        }
        Manifest::Rewrite(at) => rewrite(at.path(), context),
    }
}

/// Verifies one manifest or history file.
fn check_alone(file: &Path, context: &mut Context) -> Result<Exit, Failure> {
    let mut timeline = Timeline::open(file, NEWEST_STATE)?;
    let change_sets = timeline.by_ref().count() as u64;
    let mut lines = timeline.new_damage();
    lines.push(format!(
        "{}, {}; the file was read alone, and not compared with a directory",
        count(change_sets, "intact change-set"),
        count(lines.len() as u64, "problem")
    ));
    let json = json!({ "file": file.to_string_lossy(), "change_sets": change_sets, "problems": timeline.damage_json() });
    context.out.result(&json, &lines.join("\n"))?;
    Ok(timeline.finish())
}

fn check(dir: &Path, context: &mut Context) -> Result<Exit, Failure> {
    let mut timeline = Timeline::open(dir, NEWEST_STATE)?;
    timeline.by_ref().for_each(drop);
    let (directory, found) = if timeline.exit() == Exit::Corruption {
        without_comparison(dir, &mut timeline)?
    } else {
        compare(dir)?
    };
    let file = &directory.dump.file;
    let state = directory.state();
    let number = state.number;
    let tables = state.tables.len();
    let segments = state.segments.len();
    let problem = |problem: &kv_manifest::Problem| json!({ "file": problem.file, "why": problem.why });
    let json = json!({
        "file": file,
        "number": number,
        "tables": tables,
        "segments": segments,
        "problems": found.problems.iter().map(problem).collect::<Vec<_>>(),
        "orphans": found.orphans,
        "foreign": found.unknown,
    });
    let problem = |problem: &kv_manifest::Problem| format!("damaged: {}: {}", problem.file, problem.why);
    let mut lines: Vec<String> = found.problems.iter().map(problem).collect();
    let note = |name: &String, what| format!("note: {}: {what}", keys::format(name.as_bytes()));
    let orphan = "not in the manifest; the next start of a node removes it";
    lines.extend(found.orphans.iter().map(|name| note(name, orphan)));
    lines.extend(found.unknown.iter().map(|name| note(name, "not a file of kvnode")));
    lines.push(format!(
        "{file}, change-set {number}: {}, {}, {}",
        count(tables as u64, "table"),
        count(segments as u64, "segment"),
        count(found.problems.len() as u64, "problem")
    ));
    context.out.result(&json, &lines.join("\n"))?;
    Ok(if found.problems.is_empty() { Exit::Ok } else { Exit::Corruption })
}

/// Returns the last known state, with the damage of the timeline as problems. Files that this state lacks may be in use.
fn without_comparison(
    dir: &Path,
    timeline: &mut Timeline,
) -> Result<(OfflineDirectory, CrossCheck), Failure> {
    let Some(state) = timeline.last_known().cloned() else {
        return Err(timeline.unanswered("no state of the directory can be read"));
    };
    message(
        "note: because of the damage, the manifest is not compared with the files: `kvadmin check` verifies them",
    );
    let problem = |HistoryDamage { file, offset, why, .. }: &HistoryDamage| kv_manifest::Problem {
        file: file.clone(),
        why: format!("offset {offset}: {why}"),
    };
    let found =
        CrossCheck { problems: timeline.damage().iter().map(problem).collect(), ..CrossCheck::default() };
    Ok((OfflineDirectory::in_state(dir, timeline.file(), state), found))
}

/// Compares the manifest with the files. A running node may change the files after the manifest was read. So
/// problems count only if the manifest is still the same after the comparison.
fn compare(dir: &Path) -> Result<(OfflineDirectory, CrossCheck), Failure> {
    let mut directory = OfflineDirectory::open(dir)?;
    let mut attempt = 1;
    loop {
        let found = cross_check(&*directory.vfs, dir, directory.state()).map_err(failure)?;
        if found.problems.is_empty() {
            return Ok((directory, found));
        }
        let reopened = OfflineDirectory::open(dir)?;
        let is_same = reopened.state().number == directory.state().number;
        if is_same || attempt >= ATTEMPTS {
            return Ok((directory, found));
        }
        directory = reopened;
        attempt += 1;
    }
}

/// Writes a new manifest with the current state and without history.
fn rewrite(dir: &Path, context: &mut Context) -> Result<Exit, Failure> {
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs);
    let _lock = lock(&*vfs, dir, "kvadmin manifest rewrite")?;
    // A repair needs what is left of a damaged manifest.
    OfflineDirectory::open_whole(dir)?;
    let mut manifest =
        kv_manifest::Manifest::open(vfs, Arc::new(SystemClock::default()), dir).map_err(failure)?;
    let before = manifest.file_name();
    manifest.rewrite().map_err(failure)?;
    let after = manifest.file_name();
    let number = manifest.state().number;
    context.out.result(
        &json!({ "before": before, "file": after, "number": number }),
        &format!("{after} has replaced {before}, at change-set {number}"),
    )?;
    Ok(Exit::Ok)
}
