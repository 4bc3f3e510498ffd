//! `vlog gc`: shows the plan of value GC and the reasons for it, and controls value GC.

use std::collections::BTreeMap;
use std::path::Path;

use kv_api::admin::{GcFile, GcHeld, GcPin, GcPlan, GcRun, GcStatus, GcTotals};
use kv_api::cold::ColdFileStatus;
use kv_api::overview::short_size;
use kv_lsm::Options;
use kv_lsm::gc::{Candidate, FileDecision, Plan, Priority};
use kv_lsm::offline::gc_report;
use serde::Serialize;
use serde_json::json;

use super::cold;
use super::node::on_nodes;
use crate::args::{Gc, NumberOrFile};
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::offline::{OfflineDirectory, failure};
use crate::output::{Align, TextTable};
use crate::views;

/// Runs the command.
///
/// # Errors
/// No node answers, or the data directory cannot be read.
pub async fn run(command: &Gc, context: &mut Context) -> Result<Exit, Failure> {
    match command {
        Gc::Plan { at, any_garbage } => {
            let status = status(at.path(), *any_garbage, context).await?;
            show_plan(&status, context)
        }
        Gc::Explain { segment, at } => {
            let data_dir = segment.directory(at);
            let as_if_disk_space_were_low = false;
            let status = status(data_dir, as_if_disk_space_were_low, context).await?;
            let files = cold::files_of(data_dir, &context.client()?.admin()).await?;
            explain(segment_number(segment, &status)?, &status, &files, context)
        }
        Gc::Run(nodes) => on_nodes(*nodes, context, collect).await,
        Gc::Pause(nodes) | Gc::Resume(nodes) => {
            let paused = matches!(command, Gc::Pause(_));
            on_nodes(*nodes, context, async |_, context: &mut Context| set_paused(paused, context).await)
                .await
        }
    }
}

/// Returns the state and the plan of GC: those of a node, or computed from the data directory `dir`.
/// `any_garbage`: also plans files with little garbage, as if disk space were low.
///
/// # Errors
/// No node answers, or the data directory cannot be read.
pub async fn status(dir: Option<&Path>, any_garbage: bool, context: &Context) -> Result<GcStatus, Failure> {
    match dir {
        Some(dir) => offline(dir, any_garbage),
        None => Ok(context.client()?.admin().gc_status(any_garbage).await?),
    }
}

/// Computes the plan of GC for a data directory, with default settings.
fn offline(dir: &Path, any_garbage: bool) -> Result<GcStatus, Failure> {
    let directory = OfflineDirectory::open(dir)?;
    // "Emergency" is the name of urgent mode in the code and in JSON.
    let at_least = if any_garbage { Priority::Emergency } else { Priority::Normal };
    let report = gc_report(&directory.vfs, dir, directory.state(), &Options::default(), at_least);
    let report = report.map_err(|error| directory.unless_outdated(failure(error)))?;
    let judged = report.candidates.into_iter().zip(report.decision.verdicts);
    Ok(GcStatus {
        emergency: report.decision.priority == Priority::Emergency,
        plan: report.decision.plan.map(plan),
        files: judged.map(|(candidate, (_, verdict))| file(candidate, &verdict)).collect(),
        ..GcStatus::default()
    })
}

fn file(candidate: Candidate, verdict: &FileDecision) -> GcFile {
    let usage = candidate.usage;
    GcFile {
        file: usage.file,
        owner: usage.owner,
        segments: usage.segments,
        bytes: usage.file_bytes,
        live_bytes: usage.live_bytes,
        live_values: usage.live_values,
        age_ms: None,
        chosen: *verdict == FileDecision::Chosen,
        why: verdict.to_string(),
    }
}

fn plan(plan: Plan) -> GcPlan {
    let (reclaimed_bytes, peak_bytes) = (plan.reclaimed_bytes(), plan.peak_bytes());
    let Plan { files, values, read_bytes, written_bytes, freed_bytes } = plan;
    GcPlan { files, values, read_bytes, written_bytes, freed_bytes, reclaimed_bytes, peak_bytes }
}

fn show_plan(status: &GcStatus, context: &mut Context) -> Result<Exit, Failure> {
    if context.out.is_json() {
        context.out.json(status)?;
        return Ok(Exit::Ok);
    }
    context.out.text(&format!("{}\n", head(status).join("\n")))?;
    let mut columns =
        ["SEGMENT", "SIZE", "LIVE", "GARBAGE %", "MIN AGE S"].map(|name| (name, Align::Right)).to_vec();
    columns.push(("WHY", Align::Left));
    let mut table = TextTable::new(&columns);
    for file in &status.files {
        table.row(&mut context.out, row(file))?;
    }
    table.end(&mut context.out)?;
    Ok(Exit::Ok)
}

fn head(status: &GcStatus) -> Vec<String> {
    let mut lines = vec![match &status.plan {
        Some(plan) => plan_text(plan),
        None => "nothing to collect".to_owned(),
    }];
    if status.emergency {
        lines.push(
            "urgent mode: all garbage is eligible, because disk space is low or --any-garbage was \
             given"
                .into(),
        );
    }
    if status.paused {
        lines.push("paused".into());
    }
    lines.extend(status.held.iter().map(held_text));
    if status.snapshots > 0 {
        lines.push(snapshots_text(status.snapshots));
    }
    if let Some(why) = &status.last_error {
        lines.push(format!("last attempt postponed: {why}"));
    }
    if status.totals.runs > 0 {
        lines.push(format!("since the start: {}", done_text(&status.totals)));
    }
    lines
}

fn held_text(GcHeld { segments, bytes, pins, .. }: &GcHeld) -> String {
    let by = if pins.is_empty() { "a read".into() } else { pins_text(pins) };
    format!(
        "an old file of segment {} ({}) is obsolete; still in use by {by}",
        listed(segments),
        short_size(*bytes)
    )
}

fn listed<'a>(segments: impl IntoIterator<Item = &'a u64>) -> String {
    segments.into_iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

/// Returns true if GC leaves a file alone because it is still a part of the log. Tables may not point to all of its live
/// values yet, so its garbage is not known.
pub fn is_in_log(why: &str) -> bool {
    ["active:", "has log entries", "recovery reads"].iter().any(|start| why.starts_with(start))
}

/// Formats the live bytes of a file. Only tables count them, so the figure is a lower bound while the file is in the log.
pub fn live_text(bytes: u64, why: &str) -> String {
    match bytes {
        _ if !is_in_log(why) => short_size(bytes),
        0 => "-".into(),
        _ => format!(">={}", short_size(bytes)),
    }
}

/// Formats the share of garbage. If the reason names the share, repeats it: GC also counts the headers that a copy saves.
pub fn percent_text(garbage_bytes: u64, bytes: u64, why: &str) -> String {
    let named = why.strip_prefix("below ratio: ").and_then(|rest| rest.split(' ').next()?.parse().ok());
    format!("{:.1}", named.unwrap_or(100.0 * garbage_bytes as f64 / bytes.max(1) as f64))
}

/// Lists the kinds of readers, each with the number of its readers.
pub fn pins_text(pins: &[GcPin]) -> String {
    let pin = |GcPin { by, count }: &GcPin| format!("{by} ({count})");
    pins.iter().map(pin).collect::<Vec<_>>().join(", ")
}

fn snapshots_text(count: u64) -> String {
    format!("{count} open snapshots: values they can read are not garbage, even if overwritten or deleted")
}

fn plan_text(plan: &GcPlan) -> String {
    format!(
        "collect {}: copy {} ({}), and free {}",
        views::count(plan.files.len() as u64, "file"),
        views::count(plan.values, "value"),
        short_size(plan.written_bytes),
        short_size(plan.reclaimed_bytes.max(0).unsigned_abs())
    )
}

fn done_text(done: &GcTotals) -> String {
    format!(
        "collected {}: copied {} ({}), and freed {}",
        views::count(done.files, "file"),
        views::count(done.values, "value"),
        short_size(done.written_bytes),
        short_size(done.freed_bytes.saturating_sub(done.written_bytes))
    )
}

/// Returns the disk space gained by GC; negative if GC has written more than it freed.
fn reclaimed_bytes(done: &GcTotals) -> i64 {
    i64::try_from(done.freed_bytes).unwrap_or(i64::MAX)
        - i64::try_from(done.written_bytes).unwrap_or(i64::MAX)
}

fn row(file: &GcFile) -> Vec<String> {
    let garbage = file.bytes.saturating_sub(file.live_bytes);
    let moved = listed(file.segments.iter().filter(|segment| **segment != file.owner));
    vec![
        file.owner.to_string(),
        if file.bytes == 0 { "-".into() } else { short_size(file.bytes) },
        live_text(file.live_bytes, &file.why),
        if is_in_log(&file.why) { "-".into() } else { percent_text(garbage, file.bytes, &file.why) },
        views::or_dash(file.age_ms.map(|age| age / 1000)),
        if moved.is_empty() {
            file.why.clone()
        } else {
            format!("{}; also has the values of {moved}", file.why)
        },
    ]
}

/// Returns the number of a segment. For a file, this is the segment for which the file was created.
fn segment_number(named: &NumberOrFile, status: &GcStatus) -> Result<u64, Failure> {
    let number = match *named {
        NumberOrFile::Number(segment) => return Ok(segment),
        NumberOrFile::File { number, .. } => number,
    };
    let owner = status.files.iter().find(|file| file.file == number).map(|file| file.owner);
    let held = || status.held.iter().find(|held| held.file == number)?.segments.first().copied();
    owner.or_else(held).ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("no segment is in file {number}: see `kvadmin vlog list`"))
    })
}

fn explain(
    segment: u64,
    status: &GcStatus,
    cold_files: &BTreeMap<u64, ColdFileStatus>,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let file = status.files.iter().find(|file| file.segments.contains(&segment));
    let held: Vec<&GcHeld> = status.held.iter().filter(|held| held.segments.contains(&segment)).collect();
    if file.is_none() && held.is_empty() {
        return Err(Failure::new(
            Exit::NotFound,
            format!("there is no segment {segment}: it is obsolete and deleted, or never existed"),
        ));
    }
    let moved = file.is_some_and(|file| file.owner != segment);
    let GcStatus { paused, emergency, snapshots, last_error, .. } = status;
    let cold = file.and_then(|file| cold_files.get(&file.file));
    let json = json!({
        "cold": cold, "segment": segment, "moved": moved, "file": file, "held": held, "paused": paused,
        "emergency": emergency, "snapshots": snapshots, "last_error": last_error,
    });
    let mut lines = explain_lines(segment, file, &held, status);
    lines.extend(cold.map(|ColdFileStatus { object, why, .. }| match object {
        Some(object) => format!("object {object}: {why}"),
        None => format!("not in object storage: {why}"),
    }));
    context.out.result(&json, &lines.join("\n"))?;
    Ok(Exit::Ok)
}

fn explain_lines(segment: u64, file: Option<&GcFile>, held: &[&GcHeld], status: &GcStatus) -> Vec<String> {
    let mut lines = Vec::new();
    match file {
        Some(GcFile { file, owner, bytes, live_bytes, why, .. }) => {
            let (name, live) = (kv_manifest::names::segment_name(*file), short_size(*live_bytes));
            let size = if *bytes == 0 { String::new() } else { format!(" of {}", short_size(*bytes)) };
            lines.push(format!("segment {segment}, in {name}: tables point to {live}{size}"));
            if *owner != segment {
                lines.push(format!(
                    "moved: garbage collection has copied its values into the file of segment \
                     {owner}"
                ));
            }
            lines.push(why.clone());
        }
        None => lines.push(format!("segment {segment} is obsolete: nothing points into it any more")),
    }
    lines.extend(held.iter().map(|held| held_text(held)));
    if file.is_none() {
        return lines;
    }
    if status.snapshots > 0 {
        lines.push(snapshots_text(status.snapshots));
    }
    if status.paused {
        lines.push("value GC is paused".into());
    }
    if let Some(why) = &status.last_error {
        lines.push(format!("last attempt postponed: {why}"));
    }
    lines
}

async fn collect(id: u64, context: &mut Context) -> Result<Exit, Failure> {
    let runs = context.long_request(async |admin| admin.gc_run().await).await??;
    let sum = |of: fn(&GcTotals) -> u64| runs.iter().map(|run| of(&run.done)).sum();
    let all = GcTotals {
        files: sum(|done| done.files),
        values: sum(|done| done.values),
        written_bytes: sum(|done| done.written_bytes),
        freed_bytes: sum(|done| done.freed_bytes),
        ..GcTotals::default()
    };
    let text = if runs.is_empty() { "nothing to collect".to_owned() } else { done_text(&all) };
    let json = json!({ "node_id": id, "runs": runs.iter().map(run_json).collect::<Vec<_>>() });
    context.out.result(&json, &format!("node {id}: {text}"))?;
    Ok(Exit::Ok)
}

/// JSON form of a GC run: the planned and the actual figures.
#[derive(Serialize)]
struct Ran<'a> {
    plan: &'a GcPlan,
    done: Done<'a>,
}

#[derive(Serialize)]
struct Done<'a> {
    #[serde(flatten)]
    totals: &'a GcTotals,
    reclaimed_bytes: i64,
}

fn run_json(run: &GcRun) -> Ran<'_> {
    Ran { plan: &run.plan, done: Done { totals: &run.done, reclaimed_bytes: reclaimed_bytes(&run.done) } }
}

async fn set_paused(paused: bool, context: &mut Context) -> Result<Exit, Failure> {
    let (id, node) = context.chosen_node().await?;
    node.gc_pause(paused).await.map_err(|error| failure_with_advice(error, "repeat the command"))?;
    let text = if paused { "paused until `vlog gc resume` or a restart of the node" } else { "resumed" };
    context.out.result(&json!({ "node_id": id, "paused": paused }), &format!("node {id}: {text}"))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use kv_lsm::gc::Eligibility;

    use super::*;

    #[test]
    fn figures_agree_with_the_reason() {
        assert_eq!(
            percent_text(7, 1000, &FileDecision::BelowRatio { ratio: 0.009, min: 0.25 }.to_string()),
            "0.9"
        );
        let active = FileDecision::Needed(Eligibility::Active).to_string();
        assert_eq!([live_text(0, &active), live_text(5, &active), live_text(0, "")], ["-", ">=5 B", "0 B"]);
    }

    /// Catches: new values that are shown as garbage, after a change of these texts.
    #[test]
    fn files_of_the_log_are_known_by_their_reason() {
        let needed = [Eligibility::Active, Eligibility::AboveFloor { last_index: 3 }, Eligibility::Replayed];
        assert!(needed.iter().all(|why| is_in_log(&FileDecision::Needed(*why).to_string())));
        assert!(!is_in_log(&FileDecision::Chosen.to_string()));
    }
}
