//! `report`: writes the status page for a data directory, with the states of its history.

mod states;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use kv_api::admin::Problem;
use kv_api::overview::page_with;
use kv_lsm::DiskMap;
use kv_manifest::names;
use kv_tools::offline::{CheckProgress, check_except, disk_map};
use kv_vfs::{RealVfs, Vfs};
use serde_json::json;

use self::states::{ReportedStates, levels};
use crate::cold_source::ColdSource;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::offline::{OfflineDirectory, failure, given_or_default, lock_to_read, require_outside_of};
use crate::progress::{ProgressLine, TOTAL_FOLLOWS, Unit, message};
use crate::stored::values::counted_tables;
use crate::timeline::damage_text;
use crate::views::count;
use crate::{args, keys, local};

/// Maximum number of foreign files that a report names.
const FOREIGN_MAX: usize = 100;

/// Runs the command.
///
/// # Errors
/// A node uses the directory; its manifest tells no state; the file exists, or cannot be written.
pub fn run(args: &args::Report, context: &mut Context) -> Result<Exit, Failure> {
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs);
    let dir = given_or_default(&args.at)?;
    let of_file = |error: std::io::Error| Failure::from(error).of(args.out.display());
    if args.out.as_os_str() == "-" {
        return Err(Failure::new(Exit::Usage, "--out needs the name of a file"));
    }
    if local::is_link(&args.out) || vfs.exists(&args.out).map_err(of_file)? {
        return Err(Failure::error(format!("{} exists: name a new file with --out", args.out.display())));
    }
    require_outside_of(&args.out, dir)?;
    if !args.history && local::is_file(dir) {
        return Err(
            Failure::new(Exit::Usage, "is a file: add --history, or name a data directory").of(dir.display())
        );
    }
    let _lock = if args.history { None } else { lock_to_read(&*vfs, dir, "kvadmin report")? };
    let (mut states, mut timeline) = ReportedStates::read(dir)?;
    let Some(identity) = timeline.last_known().map(|state| state.identity.clone()) else {
        return Err(timeline.unanswered("no state of the directory can be read"));
    };
    // Before the check, which may take hours.
    let file = local::AtomicFile::at(args.out.clone()).map_err(of_file)?;
    let cold = if args.history { ColdSource::Unknown } else { ColdSource::of(dir, &Default::default())? };
    let checked = if args.history {
        Vec::new()
    } else {
        let progress = ProgressLine::start(context.progress(), "check", Unit::Bytes, TOTAL_FOLLOWS);
        let advance = |step: CheckProgress| progress.set_of(step.done_bytes, step.total_bytes);
        check_except(&vfs, dir, cold.objects(), cold.absent_files(), &advance).map_err(failure)?.problems
    };
    // The report has no keys: it may be sent to others.
    let mut messages = Vec::from_iter(checked.iter().map(|found| found.without_key().to_string()));
    let unnamed =
        timeline.damage().iter().filter(|damage| checked.iter().all(|found| found.file != damage.file));
    messages.extend(unnamed.map(damage_text));
    match timeline.state() {
        Some(state) if args.history => {
            states.push(DiskMap::of_manifest(state), levels(state.tables.values()))
        }
        Some(state) => {
            let map = match disk_map(&vfs, dir, state) {
                Err(_) if !messages.is_empty() => DiskMap::of_manifest(state),
                map => map.map_err(failure)?,
            };
            let directory = OfflineDirectory::in_state(dir, timeline.file(), state.clone());
            states.push(map, levels(counted_tables(&directory).iter()));
        }
        None => {}
    }
    let history = states.all();
    let problem = |kind, message| Problem::new(Some(identity.node_id), kind, message);
    let mut problems: Vec<Problem> =
        messages.into_iter().map(|message| problem("damaged", message)).collect();
    let unread_files = cold.absent_files().len() as u64;
    if unread_files > 0 {
        let message =
            format!("{} not checked: a value disk is absent or unknown", count(unread_files, "cold file"));
        problems.push(problem("disk-absent", message));
    }
    let foreign = if args.history { BTreeSet::new() } else { foreign_names(&*vfs, dir)? };
    let data = json!({
        "node_id": identity.node_id, "cluster_id": hex::encode(identity.cluster_id), "problems": problems,
        "history": history, "foreign_files": foreign, "is_checked": !args.history,
    });
    file.write(page_with(&data.to_string()).as_bytes(), 0).map_err(of_file)?;
    file.sync().and_then(|()| file.commit()).map_err(of_file)?;
    let states = history.len() as u64;
    let problems = problems.len() as u64;
    let mut text =
        format!("wrote {}: {}, {}", args.out.display(), count(states, "state"), count(problems, "problem"));
    for name in &foreign {
        text.push_str(&format!("\nnote: {}: not a file of kvnode", keys::format(name.as_bytes())));
    }
    let result = json!({ "file": args.out, "states": states, "problems": problems, "foreign": foreign });
    context.out.result(&result, &text)?;
    let exit = if checked.is_empty() { timeline.finish() } else { Exit::Corruption };
    if unread_files > 0 {
        message("a value disk is absent or unknown, so the check is incomplete: see `kvadmin check`");
    }
    Ok(if exit == Exit::Ok && unread_files > 0 { Exit::Error } else { exit })
}

/// Returns the names of the largest foreign files, at most [`FOREIGN_MAX`], in alphabetical order.
fn foreign_names(vfs: &dyn Vfs, dir: &Path) -> Result<BTreeSet<String>, Failure> {
    let mut foreign = vfs.list(dir)?;
    foreign.retain(names::is_foreign);
    foreign.sort_by_key(|entry| Reverse(entry.disk_bytes));
    Ok(foreign.into_iter().take(FOREIGN_MAX).map(|entry| entry.name).collect())
}
