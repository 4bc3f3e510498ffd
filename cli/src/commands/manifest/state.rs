//! `manifest inspect` and `manifest at`: show one state.

use std::path::Path;

use kv_api::overview::short_size;
use kv_manifest::{ColdCatalog, Edit, ManifestState, SegmentMeta, TornTail};
use serde_json::{Map, Value, json};

use super::changes::{change_json, change_lines, gap_line};
use super::past::{PastManifest, why_unknown};
use super::point::HistoryPoint;
use crate::commands::sst;
use crate::exit::{Exit, Failure};
use crate::offline::OfflineDirectory;
use crate::output::{Align, Base64, Output, TextTable};
use crate::progress::message;
use crate::stored::edits;
use crate::stored::group::GroupAndSessions;
use crate::stored::values::counted_tables;
use crate::timeline::{NEWEST_STATE, Timeline, TimelineStep};
use crate::{keys, local, views};

/// Shows the newest state that is known. `with_changes`: also lists the change-sets of the manifest.
///
/// # Errors
/// No state is known.
pub fn inspect(path: &Path, with_changes: bool, out: &mut Output) -> Result<Exit, Failure> {
    let mut timeline = Timeline::open(path, NEWEST_STATE)?;
    let steps = Vec::from_iter(timeline.by_ref().filter(|step| with_changes && !step.is_repeat()));
    let Some(state) = timeline.last_known().cloned() else {
        let why = why_unknown(&timeline);
        return Err(timeline.unanswered(&why));
    };
    let directory = OfflineDirectory::in_state(path, timeline.file(), state);
    let mut sessions = directory.state().sessions.to_vec();
    if timeline.state().is_none() {
        message(&format!("note: {}", why_unknown(&timeline)));
    } else if !local::is_file(path) {
        // The manifest has the ranges as of the last flush, and a move needs none.
        match directory.read_keys(|replayed| Ok(replayed.sessions())) {
            Ok(replayed) => sessions = replayed,
            Err(error) => message(&format!("note: ranges and sessions are those of the last flush: {error}")),
        }
    }
    let steps = with_changes.then_some(steps.as_slice());
    show(&directory, &GroupAndSessions::decode(&sessions), steps, &mut timeline, out)
}

/// Shows the state at a point.
///
/// # Errors
/// The history does not tell it.
pub fn at(path: &Path, point: HistoryPoint, out: &mut Output) -> Result<Exit, Failure> {
    let PastManifest { state, file, mut timeline, .. } = PastManifest::at(path, Some(point))?;
    let group = GroupAndSessions::decode(&state.sessions);
    show(&OfflineDirectory::in_state(path, &file, state), &group, None, &mut timeline, out)
}

fn show(
    directory: &OfflineDirectory,
    group: &GroupAndSessions,
    steps: Option<&[TimelineStep]>,
    timeline: &mut Timeline,
    out: &mut Output,
) -> Result<Exit, Failure> {
    if local::is_file(&directory.path) {
        message(
            "note: this file was read alone, so it may be outdated. Ranges and sessions are those of the last flush, \
             and a shared part of a value counts for each table",
        );
    }
    let state = directory.state();
    if out.is_json() {
        out.json(&state_json(directory, group, steps, timeline))?;
        return Ok(timeline.finish());
    }
    let mut head = fact_lines(state, group);
    let file = keys::format(directory.dump.file.as_bytes());
    let ManifestState { number, epoch, next_file, .. } = state;
    head.insert(IDENTITY_LINES, format!("{file}  change-set {number}  epoch {epoch}  next file {next_file}"));
    out.text(&head.join("\n"))?;
    out.line("")?;
    sst::table(counted_tables(directory).iter(), out)?;
    out.line("")?;
    segments(state, out)?;
    let changes = steps
        .into_iter()
        .flatten()
        .flat_map(|step| gap_line(step).into_iter().chain(change_lines(&step.found)));
    let lines = Vec::from_iter(changes.chain(timeline.new_damage()));
    if !lines.is_empty() {
        out.text(&format!("\n{}", lines.join("\n")))?;
    }
    Ok(timeline.finish())
}

fn state_json(
    directory: &OfflineDirectory,
    group: &GroupAndSessions,
    steps: Option<&[TimelineStep]>,
    timeline: &Timeline,
) -> Map<String, Value> {
    let state = directory.state();
    let torn = |torn: &TornTail| json!({ "offset": torn.offset, "bytes": torn.bytes, "why": torn.why });
    let mut fields = facts_json(state, group);
    fields.insert("file".into(), json!(directory.dump.file));
    fields.insert("tables".into(), sst::tables_json(directory));
    fields.insert("segments".into(), state.segments.values().map(edits::segment_json).collect());
    fields.insert("torn_tail".into(), json!(timeline.torn_tail().map(torn)));
    fields.insert("damage".into(), timeline.damage_json());
    if let Some(steps) = steps {
        fields.insert("changes".into(), steps.iter().map(|step| change_json(&step.found)).collect());
    }
    fields
}

/// Returns a state without its tables and segments as JSON.
pub fn facts_json(state: &ManifestState, group: &GroupAndSessions) -> Map<String, Value> {
    let cold_file = |(file, object): (u64, u128)| json!({ "file": file, "object": format!("{object:032x}") });
    let facts = [
        ("identity", edits::identity_json(&state.identity)),
        ("number", json!(state.number)),
        ("epoch", json!(state.epoch)),
        ("next_file", json!(state.next_file)),
        ("flushed", json!(state.flushed.as_ref().map(edits::position_json))),
        ("membership", json!(Base64(&state.membership))),
        ("replay_from", json!(state.replay_from)),
        ("purge_floor", json!(state.purge_floor.as_ref().map(edits::position_json))),
        ("ranges", group.ranges_json()),
        ("keep_rules", group.keep_rules_json()),
        ("sessions", json!(group.sessions())),
        ("history_floor", json!(state.history_floor)),
        (
            "transfer",
            json!(state.transfer.map(|mark| json!({ "index": mark.index, "distrusts": mark.distrusts }))),
        ),
        ("cold_files", state.cold.files().map(cold_file).collect()),
    ];
    let mut fields = Map::from_iter(facts.map(|(name, value)| (name.to_owned(), value)));
    if state.key_spaces.highest() > 0 {
        let spaces = state.key_spaces.iter().map(|(name, number)| json!({ "name": name, "number": number }));
        fields.insert("key_spaces".into(), spaces.collect());
    }
    fields
}

/// Number of the first [`fact_lines`], which describe the identity.
const IDENTITY_LINES: usize = 4;

/// Describes a state without its tables and segments.
pub fn fact_lines(state: &ManifestState, group: &GroupAndSessions) -> Vec<String> {
    let identity = &state.identity;
    let none = || "none".to_owned();
    let flushed = state.flushed.as_ref().map_or_else(none, edits::position_text);
    let floor = state.purge_floor.as_ref().map_or_else(none, edits::position_text);
    let options = identity.options.iter().map(|(name, value)| format!("{name} = {value}"));
    let of_identity: [String; IDENTITY_LINES] = [
        format!("cluster {}  node {}", hex::encode(identity.cluster_id), identity.node_id),
        format!("incarnation {}", identity.incarnation),
        format!("created {}", views::time(identity.created_unix_ms)),
        keys::format(options.collect::<Vec<_>>().join("  ").as_bytes()),
    ];
    let mut lines = of_identity.to_vec();
    lines.push(format!("last entry in tables: {flushed}  last purged entry: {floor}"));
    lines.push(format!(
        "replay from segment: {}",
        state.replay_from.map_or_else(none, |segment| segment.to_string())
    ));
    lines
        .extend(state.key_spaces.iter().map(|(name, number)| format!("key space {name:?}: number {number}")));
    lines.extend(state.history_floor.map(|floor| edits::edit_text(&Edit::HistoryFloor(Some(floor)))));
    lines.extend(state.transfer.map(|mark| edits::edit_text(&Edit::Transfer(Some(mark)))));
    lines.extend(group.lines());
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
    row.push(segment_state(meta, cold).to_owned());
    row.push(views::or_dash(info.and_then(|info| info.first_index)));
    row.push(views::or_dash(info.and_then(|info| info.last_index)));
    row.push(views::or_dash(info.map(|info| info.values)));
    row.push(info.map_or("-".into(), |info| short_size(info.value_bytes)));
    row
}

/// Returns the state of a segment in one word.
pub fn segment_state(meta: &SegmentMeta, cold: &ColdCatalog) -> &'static str {
    match &meta.sealed {
        None => "active",
        Some(_) if meta.remapped => "moved",
        Some(_) if cold.object_of(meta.file).is_some() => "cold",
        // Recovery has ended the segment at an unfinished write.
        Some(info) if info.cut => "cut",
        Some(_) => "sealed",
    }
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
