//! `manifest diff`: compares the states at two points of the history.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use kv_api::overview::{part_title, short_size};
use kv_lsm::{DiskMap, DiskPart};
use kv_manifest::{ManifestState, SegmentMeta, TableMeta};
use serde_json::{Value, json};

use super::past::PastManifest;
use super::point::HistoryPoint;
use super::state::{fact_lines, facts_json, segment_state};
use crate::exit::{Exit, Failure};
use crate::output::{Align, Output, TextTable};
use crate::stored::edits;
use crate::stored::group::GroupAndSessions;
use crate::timeline::Timeline;
use crate::views::count;

/// The uses of the disk that a manifest tells.
const PARTS: [DiskPart; 5] =
    [DiskPart::Tables, DiskPart::Used, DiskPart::New, DiskPart::Followers, DiskPart::Garbage];

/// Runs the command. Without `to`, compares with the newest state.
///
/// # Errors
/// The history does not tell one of the states.
pub fn run(
    path: &Path,
    from: HistoryPoint,
    to: Option<HistoryPoint>,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let mut ends = [PastManifest::at(path, Some(from))?, PastManifest::at(path, to)?];
    for PastManifest { stamp, .. } in &mut ends {
        // The state may be that of a rewrite, which has a later time than the change-set that it repeats.
        let mut earlier = Timeline::open(path, HistoryPoint::Number(stamp.number).start())?;
        *stamp = earlier.find(|step| step.stamp().number == stamp.number).map_or(*stamp, |step| step.stamp());
    }
    let damage = BTreeSet::from_iter(ends.iter_mut().flat_map(|end| end.timeline.new_damage()));
    let [before, after] = &ends;
    if out.is_json() {
        out.json(&diff_json(before, after))?;
    } else {
        out.text(&format!("from {}\nto {}", before.stamp, after.stamp))?;
        sizes(&before.state, &after.state, out)?;
        out.line("")?;
        let lines = changed_lines(&before.state, &after.state);
        lines.iter().chain(&damage).try_for_each(|line| out.text(line))?;
    }
    Ok(if before.timeline.exit() == Exit::Ok { after.timeline.finish() } else { before.timeline.exit() })
}

/// Returns the pairs of values that differ, by key.
fn changed<'a, K: Ord, V: PartialEq>(
    before: &'a BTreeMap<K, V>,
    after: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = [Option<&'a V>; 2]> {
    let keys = BTreeSet::from_iter(before.keys().chain(after.keys()));
    keys.into_iter().map(|key| [before.get(key), after.get(key)]).filter(|[before, after]| before != after)
}

/// Returns the segments, each with its state in words. Only that shows the move of a file to object storage.
fn segments(state: &ManifestState) -> BTreeMap<u64, (&SegmentMeta, &'static str)> {
    state.segments.iter().map(|(id, meta)| (*id, (meta, segment_state(meta, &state.cold)))).collect()
}

fn diff_json(before: &PastManifest, after: &PastManifest) -> Value {
    let end = |PastManifest { state, stamp, timeline, .. }: &PastManifest| {
        json!({
            "number": stamp.number,
            "unix_ms": stamp.unix_ms,
            "parts": DiskMap::of_manifest(state).parts.by_name(),
            "state": facts_json(state, &GroupAndSessions::decode(&state.sessions)),
            "damage": timeline.damage_json(),
        })
    };
    let pair = |[before, after]: [Option<Value>; 2]| json!({ "before": before, "after": after });
    let tables = changed(&before.state.tables, &after.state.tables);
    let segments = changed(&before.state.segments, &after.state.segments);
    json!({
        "before": end(before),
        "after": end(after),
        "tables": Value::from_iter(tables.map(|ends| pair(ends.map(|end| end.map(edits::table_json))))),
        "segments": Value::from_iter(segments.map(|ends| pair(ends.map(|end| end.map(edits::segment_json))))),
    })
}

fn sizes(before: &ManifestState, after: &ManifestState, out: &mut Output) -> Result<(), Failure> {
    let right = |name| (name, Align::Right);
    let mut table =
        TextTable::new(&[("PART", Align::Left), right("BEFORE"), right("AFTER"), right("CHANGE")]);
    let ends = [before, after].map(|state| DiskMap::of_manifest(state).parts);
    let total = ends.each_ref().map(|parts| parts.by_name().values().sum());
    let part = |part: DiskPart| {
        let title = if part == DiskPart::Used { "values in use" } else { part_title(part.name()) };
        (title, ends.each_ref().map(|parts| parts.get(part)))
    };
    for (title, [before, after]) in PARTS.map(part).into_iter().chain([("total", total)]) {
        let change =
            format!("{}{}", if after < before { '-' } else { '+' }, short_size(after.abs_diff(before)));
        table.row(out, vec![title.into(), short_size(before), short_size(after), change])?;
    }
    table.end(out)
}

/// Returns a line with `-` for each thing that only `before` has, and one with `+` for each that only `after` has.
fn changed_lines(before: &ManifestState, after: &ManifestState) -> Vec<String> {
    let facts = |state: &ManifestState| fact_lines(state, &GroupAndSessions::decode(&state.sessions));
    let old = facts(before);
    let new = facts(after);
    let mut lines =
        Vec::from_iter(old.iter().filter(|line| !new.contains(line)).map(|line| format!("- {line}")));
    lines.extend(new.iter().filter(|line| !old.contains(line)).map(|line| format!("+ {line}")));
    let mut push = |ends: [Option<String>; 2]| {
        lines.extend(
            ['-', '+'].into_iter().zip(ends).filter_map(|(sign, line)| Some(format!("{sign} {}", line?))),
        );
    };
    changed(&before.tables, &after.tables).for_each(|ends| push(ends.map(|end| end.map(table_line))));
    changed(&segments(before), &segments(after)).for_each(|ends| push(ends.map(|end| end.map(segment_line))));
    lines
}

fn table_line(table: &TableMeta) -> String {
    let level = if table.is_staged() { "staged".into() } else { format!("level {}", table.level) };
    let [smallest, largest] = [&table.smallest, &table.largest].map(|key| edits::preview(key));
    let size = short_size(table.bytes);
    format!(
        "table {}: {level}, {size}, {}, {smallest} to {largest}",
        table.id,
        count(table.entries, "version")
    )
}

fn segment_line((meta, state): &(&SegmentMeta, &str)) -> String {
    let own = meta.sealed.as_ref().filter(|_| !meta.remapped);
    let size = own.map(|sealed| format!(", {}", short_size(sealed.end))).unwrap_or_default();
    format!("segment {}: {state}, file {}{size}", meta.segment, meta.file)
}
