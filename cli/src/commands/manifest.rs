//! `manifest`: shows, verifies and rewrites the manifest of a data directory.

use std::path::Path;
use std::sync::Arc;

use kv_api::overview::short_size;
use kv_manifest::{
    ColdCatalog, CrossCheck, Edit, LoggedChangeSet, ManifestDump, ManifestState, SegmentMeta, cross_check,
};
use kv_vfs::{RealVfs, SystemClock, Vfs};
use serde_json::{Value, json};

use super::sst;
use crate::args::{HistoryFilter, Manifest};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::keys;
use crate::offline::{OfflineDirectory, failure, given_or_default, lock};
use crate::output::{Align, Base64, Output, TextTable};
use crate::progress::message;
use crate::stored::edits;
use crate::stored::group::GroupAndSessions;
use crate::stored::values::counted_tables;
use crate::views::{self, count};

/// Maximum number of comparisons. A running node may change the files and the manifest during each.
const ATTEMPTS: u32 = 16;

/// Runs the command.
///
/// # Errors
/// The directory holds no data, or the manifest cannot be read.
pub fn run(command: &Manifest, context: &mut Context) -> Result<Exit, Failure> {
    match command {
        Manifest::Inspect { at, changes } => inspect(given_or_default(at)?, *changes, context),
        Manifest::Check(at) => check(given_or_default(at)?, context),
        Manifest::History { at, filter } => history(given_or_default(at)?, filter, context),
        Manifest::At { number, at } => past(given_or_default(at)?, *number, context),
        Manifest::Rewrite(at) => rewrite(at.path(), context),
    }
}

fn inspect(dir: &Path, changes: bool, context: &mut Context) -> Result<Exit, Failure> {
    let directory = OfflineDirectory::open(dir)?;
    // The manifest has the ranges as of the last flush, and a move needs none.
    let sessions = directory.read_keys(|replayed| Ok(replayed.sessions())).unwrap_or_else(|error| {
        message(&format!("note: ranges and sessions are those of the last flush: {error}"));
        directory.state().sessions.to_vec()
    });
    show(&directory, &GroupAndSessions::decode(&sessions), changes, context)
}

fn check(dir: &Path, context: &mut Context) -> Result<Exit, Failure> {
    let (directory, found) = compare(dir)?;
    let (file, state) = (&directory.dump.file, directory.state());
    let (number, tables, segments) = (state.number, state.tables.len(), state.segments.len());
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

/// Shows a manifest. `changes`: also lists its change-sets.
fn show(
    directory: &OfflineDirectory,
    group: &GroupAndSessions,
    changes: bool,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let dump = &directory.dump;
    if context.out.is_json() {
        context.out.json(&dump_json(directory, group, changes))?;
        return Ok(Exit::Ok);
    }
    context.out.text(&[head(dump), group.lines()].concat().join("\n"))?;
    context.out.line("")?;
    sst::table(counted_tables(directory).iter(), &mut context.out)?;
    context.out.line("")?;
    segments(&dump.state, &mut context.out)?;
    if changes {
        context.out.line("")?;
        dump.change_sets.iter().flat_map(change_lines).try_for_each(|line| context.out.text(&line))?;
    }
    Ok(Exit::Ok)
}

fn dump_json(directory: &OfflineDirectory, group: &GroupAndSessions, changes: bool) -> Value {
    let dump = &directory.dump;
    let state = &dump.state;
    let torn =
        |torn: &kv_manifest::TornTail| json!({ "offset": torn.offset, "bytes": torn.bytes, "why": torn.why });
    let mut json = json!({
        "file": dump.file,
        "identity": edits::identity_json(&dump.identity),
        "number": state.number,
        "epoch": state.epoch,
        "next_file": state.next_file,
        "flushed": state.flushed.as_ref().map(edits::position_json),
        "membership": Base64(&state.membership),
        "replay_from": state.replay_from,
        "purge_floor": state.purge_floor.as_ref().map(edits::position_json),
        "tables": sst::tables_json(directory),
        "segments": state.segments.values().map(edits::segment_json).collect::<Vec<_>>(),
        "ranges": group.ranges_json(),
        "keep_rules": group.keep_rules_json(),
        "sessions": group.sessions(),
        "history_floor": state.history_floor,
        "transfer": state.transfer.map(|mark| json!({ "index": mark.index, "distrusts": mark.distrusts })),
        "cold_files": Value::from_iter(state.cold.files().map(|(file, object)| json!({ "file": file, "object": format!("{object:032x}") }))),
        "torn_tail": dump.torn_tail.as_ref().map(torn),
    });
    if let Some(fields) = json.as_object_mut().filter(|_| state.key_spaces.highest() > 0) {
        let spaces = state.key_spaces.iter().map(|(name, number)| json!({ "name": name, "number": number }));
        fields.insert("key_spaces".into(), spaces.collect());
    }
    if let Some(fields) = json.as_object_mut().filter(|_| changes) {
        fields.insert("changes".into(), dump.change_sets.iter().map(change_json).collect());
    }
    json
}

/// Returns a change-set as JSON.
fn change_json(recorded: &LoggedChangeSet) -> Value {
    let set = &recorded.change_set;
    json!({
        "number": set.number,
        "unix_ms": set.unix_ms,
        "cause": set.cause,
        "offset": recorded.offset,
        "bytes": recorded.length,
        "edits": set.edits.iter().map(edits::edit_json).collect::<Vec<_>>(),
    })
}

/// Returns a change-set as text: a heading, then a line for each edit.
fn change_lines(recorded: &LoggedChangeSet) -> Vec<String> {
    let set = &recorded.change_set;
    let cause = keys::format(set.cause.as_bytes());
    let head = format!(
        "change-set {}  {}  {cause}  (offset {}, {} bytes)",
        set.number,
        views::time(set.unix_ms),
        recorded.offset,
        recorded.length
    );
    let edits = set.edits.iter().map(|edit| format!("  {}", edits::edit_text(edit)));
    std::iter::once(head).chain(edits).collect()
}

fn head(dump: &ManifestDump) -> Vec<String> {
    let (state, identity) = (&dump.state, &dump.identity);
    let none = || "none".to_owned();
    let flushed = state.flushed.as_ref().map_or_else(none, edits::position_text);
    let floor = state.purge_floor.as_ref().map_or_else(none, edits::position_text);
    let options = identity.options.iter().map(|(name, value)| format!("{name} = {value}"));
    let mut lines = vec![
        format!(
            "cluster {}  node {}\nincarnation {}",
            hex::encode(identity.cluster_id),
            identity.node_id,
            identity.incarnation,
        ),
        format!(
            "created {}\n{}",
            views::time(identity.created_unix_ms),
            options.collect::<Vec<_>>().join("  ")
        ),
        format!(
            "{}  change-set {}  epoch {}  next file {}",
            dump.file, state.number, state.epoch, state.next_file
        ),
        format!(
            "last entry in tables: {flushed}  last purged entry: {floor}\nreplay from segment: {}",
            state.replay_from.map_or_else(none, |segment| segment.to_string())
        ),
    ];
    lines
        .extend(state.key_spaces.iter().map(|(name, number)| format!("key space {name:?}: number {number}")));
    lines.extend(state.history_floor.map(|floor| edits::edit_text(&Edit::HistoryFloor(Some(floor)))));
    lines.extend(state.transfer.map(|mark| edits::edit_text(&Edit::Transfer(Some(mark)))));
    lines
}

fn segments(state: &ManifestState, out: &mut Output) -> Result<(), Failure> {
    let right = |name| (name, Align::Right);
    let mut columns = ["SEGMENT", "FILE", "GENERATION", "EPOCH", "END"].map(right).to_vec();
    columns.push(("STATE", Align::Left));
    columns.extend(["FIRST", "LAST", "VALUES", "VALUE SIZE"].map(right));
    let mut table = TextTable::new(&columns);
    for segment in state.segments.values() {
        table.row(out, segment_row(segment, &state.cold))?;
    }
    table.end(out)
}

fn segment_row(meta: &SegmentMeta, cold: &ColdCatalog) -> Vec<String> {
    let SegmentMeta { segment, file, generation, epoch, sealed, .. } = meta;
    let mut row = [*segment, *file, u64::from(*generation), *epoch].map(|number| number.to_string()).to_vec();
    let info = sealed.as_ref();
    row.push(views::or_dash(info.map(|info| info.end)));
    let name = match info {
        None => "active",
        Some(_) if meta.remapped => "moved",
        Some(_) if cold.object_of(*file).is_some() => "cold",
        // Recovery has ended the segment at an unfinished write.
        Some(info) if info.cut => "cut",
        Some(_) => "sealed",
    };
    row.push(name.to_owned());
    row.push(views::or_dash(info.and_then(|info| info.first_index)));
    row.push(views::or_dash(info.and_then(|info| info.last_index)));
    row.push(views::or_dash(info.map(|info| info.values)));
    row.push(info.map_or("-".into(), |info| short_size(info.value_bytes)));
    row
}

/// Lists change-sets, oldest first.
fn history(dir: &Path, filter: &HistoryFilter, context: &mut Context) -> Result<Exit, Failure> {
    let dump = OfflineDirectory::open(dir)?.dump;
    let matching: Vec<&LoggedChangeSet> =
        dump.change_sets.iter().filter(|set| is_match(set, filter)).collect();
    let skipped = filter.last.map_or(0, |last| matching.len().saturating_sub(last));
    let shown = matching.into_iter().skip(skipped);
    if context.out.is_json() {
        let changes: Vec<_> = shown.map(change_json).collect();
        context.out.json(&json!({ "file": dump.file, "changes": changes }))?;
    } else {
        shown.flat_map(change_lines).try_for_each(|line| context.out.text(&line))?;
    }
    Ok(Exit::Ok)
}

fn is_match(recorded: &LoggedChangeSet, filter: &HistoryFilter) -> bool {
    let set = &recorded.change_set;
    let names_segment = |wanted: &u64| set.edits.iter().any(|edit| segment_of(edit) == Some(*wanted));
    filter.from.is_none_or(|from| set.number >= from)
        && filter.to.is_none_or(|to| set.number <= to)
        && filter.cause.as_ref().is_none_or(|cause| set.cause.contains(cause))
        && filter.segment.as_ref().is_none_or(names_segment)
}

fn segment_of(edit: &Edit) -> Option<u64> {
    match edit {
        Edit::OpenSegment { segment, .. }
        | Edit::SealSegment { segment, .. }
        | Edit::RemapSegment { segment, .. }
        | Edit::AddValueSegment { segment, .. }
        | Edit::DropSegment { segment } => Some(*segment),
        _ => None,
    }
}

/// Shows the state after a change-set.
fn past(dir: &Path, number: u64, context: &mut Context) -> Result<Exit, Failure> {
    let mut directory = OfflineDirectory::open(dir)?;
    let dump = &directory.dump;
    let state = dump.state_at(number).map_err(|why| Failure::error(why.to_string()))?;
    let Some(state) = state else {
        let first = dump.change_sets.first().map_or(0, |recorded| recorded.change_set.number);
        let (file, last) = (&dump.file, dump.state.number);
        let what = format!("{file} holds change-sets {first} to {last}, not {number}");
        return Err(Failure::new(Exit::NotFound, what));
    };
    let changes = false;
    directory.dump.state = state;
    show(&directory, &GroupAndSessions::decode(&directory.state().sessions), changes, context)
}

/// Writes a new manifest with the current state and without history.
fn rewrite(dir: &Path, context: &mut Context) -> Result<Exit, Failure> {
    let vfs: Arc<dyn Vfs> = Arc::new(RealVfs);
    let _lock = lock(&*vfs, dir, "kvadmin manifest rewrite")?;
    let mut manifest =
        kv_manifest::Manifest::open(vfs, Arc::new(SystemClock::default()), dir).map_err(failure)?;
    let before = manifest.file_name();
    manifest.rewrite().map_err(failure)?;
    let (after, number) = (manifest.file_name(), manifest.state().number);
    context.out.result(
        &json!({ "before": before, "file": after, "number": number }),
        &format!("{after} has replaced {before}, at change-set {number}"),
    )?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_manifest::SealedInfo;

    #[test]
    fn a_segment_is_a_row() {
        let mut segment = SegmentMeta { segment: 7, file: 12, generation: 1, epoch: 3, ..Default::default() };
        assert_eq!(
            segment_row(&segment, &ColdCatalog::default()),
            ["7", "12", "1", "3", "-", "active", "-", "-", "-", "-"]
        );
        segment.sealed =
            Some(SealedInfo { end: 8192, first_index: Some(4), last_index: Some(5), ..Default::default() });
        assert_eq!(
            segment_row(&segment, &ColdCatalog::default()),
            ["7", "12", "1", "3", "8192", "sealed", "4", "5", "0", "0 B"]
        );
    }
}
