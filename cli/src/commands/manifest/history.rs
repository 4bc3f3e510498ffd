//! `manifest history`: lists or sums change-sets while it reads them, so its memory does not grow with their number.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;

use serde_json::{Value, json};

use super::changes::{change_json, change_lines, gap_line};
use super::filter::ChangeFilter;
use super::sums::PeriodSums;
use crate::args::{HistoryFilter, SumPeriod};
use crate::exit::{Exit, Failure};
use crate::output::{JsonArray, Output};
use crate::progress::message;
use crate::timeline::{Timeline, TimelineStep, extent_text};
use crate::{keys, local};

/// Maximum number of causes that the note about a filter without matches names.
const CAUSES_MAX: usize = 32;

/// Runs the command.
///
/// # Errors
/// The path has no manifest, or the history lacks a time of the filter.
pub fn run(
    path: &Path,
    flags: &HistoryFilter,
    period: Option<SumPeriod>,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let mut filter = ChangeFilter::new(flags)?;
    if let Some(first) = flags.last.map(|last| first_of_last(path, &filter, last)).transpose()?.flatten() {
        filter = filter.starting_at(first);
    }
    let mut timeline = Timeline::open(path, filter.start())?;
    let mut sums = period.map(|period| PeriodSums::new(period, !filter.is_selective()));
    let mut items = JsonArray::new();
    let mut causes = BTreeSet::new();
    let mut matched = 0;
    let mut why_missing = None;
    if out.is_json() {
        out.bytes(if sums.is_some() { r#"{"sums": "# } else { r#"{"changes": "# }.as_bytes())?;
    }
    while let Some(step) = timeline.next().filter(|_| !out.is_closed()) {
        why_missing = why_missing.or_else(|| filter.why_missing_before(&step));
        // A running node may have added change-sets since `--last` has counted them.
        let is_match = filter.matches(&step, timeline.last_known()) && flags.last != Some(matched);
        matched += usize::from(is_match);
        if matched == 0 && causes.len() < CAUSES_MAX && !step.is_repeat() {
            causes.insert(kind_of_cause(&step));
        }
        if let Some(sums) = &mut sums {
            if !step.is_repeat() {
                let unix_ms =
                    Some(step.stamp()).filter(|stamp| filter.covers(*stamp)).map(|stamp| stamp.unix_ms);
                sums.advance(unix_ms, timeline.state(), &mut items, out)?;
                sums.add(&step, timeline.last_known(), is_match);
            }
        } else if !out.is_json() {
            let gap = gap_line(&step).filter(|_| step.gap.is_some_and(|gap| filter.touches(gap)));
            let change = if is_match { change_lines(&step.found) } else { Vec::new() };
            timeline
                .new_damage()
                .into_iter()
                .chain(gap)
                .chain(change)
                .try_for_each(|line| out.text(&line))?;
        } else if is_match {
            items.item(out, &change_json(&step.found))?;
        }
    }
    let gaps = Vec::from_iter(timeline.gaps().iter().copied().filter(|gap| filter.touches(*gap)));
    let mut rest = json!({ "file": timeline.file(), "damage": timeline.damage_json(), "gaps": gaps });
    if let Some(sums) = sums {
        let total = sums.end(timeline.state(), &mut items, out)?;
        if let Some(fields) = rest.as_object_mut() {
            fields.insert("total".into(), total);
        }
        gaps.iter().for_each(|gap| message(&format!("note: the sums are incomplete: {gap}")));
    }
    if out.is_json() {
        end_document(items, &rest, out)?;
    } else {
        timeline.new_damage().iter().try_for_each(|line| out.text(line))?;
    }
    // The notes come after the result, also on a terminal.
    out.finish()?;
    if let Some(why) = why_missing {
        return Err(timeline.unanswered(&why));
    }
    if matched == 0 && !out.is_closed() {
        let mut note = format!("note: no change-set matches; {}", extent_text(path)?);
        if flags.cause.is_some() && !causes.is_empty() {
            note.push_str(&format!(". Causes in it: {}", Vec::from_iter(causes).join(", ")));
        }
        message(&note);
    }
    if local::is_file(path) {
        message(
            "note: this file was read alone; its directory may have further change-sets, and further figures of jobs",
        );
    }
    Ok(timeline.finish())
}

/// Returns the number of the first of the last `count` matches; `None` if there are fewer. Keeps 8 bytes for each.
fn first_of_last(path: &Path, filter: &ChangeFilter, count: usize) -> Result<Option<u64>, Failure> {
    let mut timeline = Timeline::open(path, filter.start())?;
    let mut numbers = VecDeque::new();
    while let Some(step) = timeline.next() {
        if filter.matches(&step, timeline.last_known()) {
            numbers.push_back(step.stamp().number);
        }
        if numbers.len() > count {
            numbers.pop_front();
        }
    }
    Ok(numbers.front().copied().filter(|_| numbers.len() == count))
}

/// Returns the cause without the levels of a compaction.
fn kind_of_cause(step: &TimelineStep) -> String {
    let cause = &step.found.change_set.cause;
    keys::format(cause.split_once(" L").map_or(cause.as_str(), |(kind, _)| kind).as_bytes())
}

/// Ends the JSON document whose first field is the array, with the fields of `rest`.
fn end_document(items: JsonArray, rest: &Value, out: &mut Output) -> Result<(), Failure> {
    items.end(out)?;
    out.line(&rest.to_string().replacen('{', ",", 1))
}
