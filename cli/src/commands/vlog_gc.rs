//! `vlog gc`: shows the plan of value GC and the reasons for it, and controls value GC.

use std::collections::BTreeMap;
use std::mem::take;
use std::path::Path;

use kv_api::admin::{GcFile, GcHeld, GcPin, GcPlan, GcRun, GcStatus, GcTotals};
use kv_api::cold::ColdFileStatus;
use kv_api::overview::short_size;
use kv_api::report;
use kv_client::Admin;
use kv_lsm::Options;
use kv_lsm::gc::{Candidate, FileDecision, FileGarbage, Plan, Priority};
use kv_tools::offline::gc_report;
use serde::Serialize;
use serde_json::json;

use super::node::on_nodes;
use super::{cold, reclaim};
use crate::args::{Gc, NumberOrFile};
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::offline::{OfflineDirectory, failure};
use crate::output::{Align, TextTable};
use crate::views;

/// State and plan of GC, with the garbage of each file.
pub struct GcFindings {
    /// The state as a node sends it.
    pub status: GcStatus,
    garbage: BTreeMap<u64, FileGarbage>,
}

impl GcFindings {
    /// Reads the answer of a node. Takes the garbage out of `status`, which is also the JSON of `vlog gc plan`.
    pub fn of_node(mut status: GcStatus) -> Self {
        let in_log = take(&mut status.files_in_log).into_iter().map(|file| (file, FileGarbage::Unknown));
        let percent =
            |(file, billionths): (u64, u32)| (file, FileGarbage::Percent(f64::from(billionths) / 1e7));
        let garbage = take(&mut status.garbage_billionths).into_iter().map(percent).chain(in_log).collect();
        Self { status, garbage }
    }

    /// Returns the garbage of one of the files.
    pub fn garbage_of(&self, file: &GcFile) -> FileGarbage {
        self.garbage.get(&file.file).copied().unwrap_or_default()
    }
}

/// Runs the command.
///
/// # Errors
/// No node answers, or the data directory cannot be read.
pub async fn run(command: &Gc, context: &mut Context) -> Result<Exit, Failure> {
    match command {
        Gc::Plan { at, any_garbage } => {
            let node = node_unless(at.path(), context).await?;
            show_plan(&findings(at.path(), *any_garbage, &node).await?, context)?;
            reclaim::advise(context).await
        }
        Gc::Explain { segment, at } => {
            let data_dir = segment.directory(at);
            let as_if_disk_space_were_low = false;
            let node = node_unless(data_dir, context).await?;
            let status = findings(data_dir, as_if_disk_space_were_low, &node).await?.status;
            let files = cold::files_of(data_dir, &node).await?;
            explain(segment_number(segment, &status)?, &status, &files, context)?;
            reclaim::advise(context).await
        }
        Gc::Run { segment, nodes } => {
            on_nodes(*nodes, context, async |id, context: &mut Context| {
                collect(id, segment.as_ref(), context).await
            })
            .await
        }
        Gc::Pause(nodes) | Gc::Resume(nodes) => {
            let paused = matches!(command, Gc::Pause(_));
            on_nodes(*nodes, context, async |_, context: &mut Context| set_paused(paused, context).await)
                .await
        }
    }
}

/// Chooses the node that answers all calls of a command, because each node has other files. A command on the data directory
/// `dir` makes no call, and needs none.
///
/// # Errors
/// No node answers.
pub async fn node_unless(dir: Option<&Path>, context: &mut Context) -> Result<Admin, Failure> {
    Ok(if dir.is_some() { context.client()?.admin() } else { context.chosen_node().await?.1 })
}

/// Returns the state and the plan of GC: those of a node, or computed from the data directory `dir`.
/// `any_garbage`: also plans files with little garbage, as if disk space were low.
///
/// # Errors
/// No node answers, or the data directory cannot be read.
pub async fn findings(dir: Option<&Path>, any_garbage: bool, node: &Admin) -> Result<GcFindings, Failure> {
    match dir {
        Some(dir) => offline(dir, any_garbage),
        None => Ok(GcFindings::of_node(node.gc_status(any_garbage).await?)),
    }
}

/// Computes the plan of GC for a data directory, with default settings.
fn offline(dir: &Path, any_garbage: bool) -> Result<GcFindings, Failure> {
    let directory = OfflineDirectory::open(dir)?;
    // "Emergency" is the name of urgent mode in the code and in JSON.
    let at_least = if any_garbage { Priority::Emergency } else { Priority::Normal };
    let report = gc_report(&directory.vfs, dir, directory.state(), &Options::default(), at_least);
    let report = report.map_err(|error| directory.unless_outdated(failure(error)))?;
    let garbage =
        report.decision.verdicts.iter().map(|(file, verdict)| (*file, FileGarbage::of(verdict))).collect();
    let judged = report.candidates.into_iter().zip(report.decision.verdicts);
    let status = report!(GcStatus {
        emergency: report.decision.priority == Priority::Emergency,
        plan: report.decision.plan.map(plan),
        files: judged.map(|(candidate, (_, verdict))| file(candidate, &verdict)).collect()
    });
    Ok(GcFindings { status, garbage })
}

fn file(candidate: Candidate, verdict: &FileDecision) -> GcFile {
    let usage = candidate.usage;
    report!(GcFile {
        file: usage.file,
        owner: usage.owner,
        segments: usage.segments,
        bytes: usage.file_bytes,
        live_bytes: usage.live_bytes,
        live_values: usage.live_values,
        age_ms: None,
        chosen: *verdict == FileDecision::Chosen,
        why: verdict.to_string(),
    })
}

fn plan(plan: Plan) -> GcPlan {
    let (reclaimed_bytes, peak_bytes) = (plan.reclaimed_bytes(), plan.peak_bytes());
    let Plan { files, values, read_bytes, written_bytes, freed_bytes } = plan;
    report!(GcPlan { files, values, read_bytes, written_bytes, freed_bytes, reclaimed_bytes, peak_bytes })
}

fn show_plan(findings: &GcFindings, context: &mut Context) -> Result<(), Failure> {
    let status = &findings.status;
    if context.out.is_json() {
        return context.out.json(status);
    }
    context.out.text(&format!("{}\n", head(status).join("\n")))?;
    let mut columns =
        ["SEGMENT", "SIZE", "LIVE", "GARBAGE %", "MIN AGE S"].map(|name| (name, Align::Right)).to_vec();
    columns.push(("WHY", Align::Left));
    let mut table = TextTable::new(&columns);
    for file in &status.files {
        table.row(&mut context.out, row(file, findings.garbage_of(file)))?;
    }
    table.end(&mut context.out)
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

/// Formats the live bytes of a file. Only tables count them, so the figure is a lower bound while the file is in the log.
pub fn live_text(bytes: u64, garbage: FileGarbage) -> String {
    match bytes {
        _ if garbage != FileGarbage::Unknown => short_size(bytes),
        0 => "-".into(),
        _ => format!(">={}", short_size(bytes)),
    }
}

/// Formats the share of garbage in a file.
pub fn percent_text(unreferenced_bytes: u64, bytes: u64, garbage: FileGarbage) -> String {
    match garbage {
        FileGarbage::Unreferenced => {
            format!("{:.1}", 100.0 * unreferenced_bytes as f64 / bytes.max(1) as f64)
        }
        FileGarbage::Percent(percent) => format!("{percent:.1}"),
        FileGarbage::Unknown => "-".into(),
    }
}

/// Lists the kinds of readers, each with the number of its readers.
pub fn pins_text(pins: &[GcPin]) -> String {
    let pin = |GcPin { by, count, .. }: &GcPin| format!("{by} ({count})");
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

fn row(file: &GcFile, garbage: FileGarbage) -> Vec<String> {
    let unreferenced_bytes = file.bytes.saturating_sub(file.live_bytes);
    let moved = listed(file.segments.iter().filter(|segment| **segment != file.owner));
    vec![
        file.owner.to_string(),
        if file.bytes == 0 { "-".into() } else { short_size(file.bytes) },
        live_text(file.live_bytes, garbage),
        percent_text(unreferenced_bytes, file.bytes, garbage),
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
) -> Result<(), Failure> {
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
    context.out.result(&json, &lines.join("\n"))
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

async fn collect_segment(named: &NumberOrFile, context: &Context) -> Result<GcRun, Failure> {
    let as_if_disk_space_were_low = false;
    let status =
        context.long_request(async |admin| admin.gc_status(as_if_disk_space_were_low).await).await??;
    let segment = segment_number(named, &status)?;
    if !status.files.iter().any(|file| file.segments.contains(&segment)) {
        return Err(Failure::new(
            Exit::NotFound,
            format!("there is no segment {segment}: see `kvadmin vlog list`"),
        ));
    }
    Ok(context.long_request(async |admin| admin.collect_segment(segment).await).await??)
}

async fn collect(id: u64, segment: Option<&NumberOrFile>, context: &mut Context) -> Result<Exit, Failure> {
    let runs = match segment {
        Some(segment) => vec![collect_segment(segment, context).await?],
        None => context.long_request(async |admin| admin.gc_run().await).await??,
    };
    let sum = |of: fn(&GcTotals) -> u64| runs.iter().map(|run| of(&run.done)).sum();
    let all = report!(GcTotals {
        files: sum(|done| done.files),
        values: sum(|done| done.values),
        written_bytes: sum(|done| done.written_bytes),
        freed_bytes: sum(|done| done.freed_bytes)
    });
    let text = if runs.is_empty() { "nothing to collect".to_owned() } else { done_text(&all) };
    let json = json!({ "node_id": id, "runs": runs.iter().map(run_json).collect::<Vec<_>>() });
    context.out.result(&json, &format!("node {id}: {text}"))?;
    reclaim::advise(context).await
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

    /// Catches: new values that are shown as garbage.
    #[test]
    fn figures_agree_with_the_decision() {
        let in_log = ["-", ">=5 B", "-"];
        for (decision, expected) in [
            (FileDecision::Needed(Eligibility::Active), in_log),
            (FileDecision::Needed(Eligibility::AboveFloor { last_index: 3 }), in_log),
            (FileDecision::Needed(Eligibility::Replayed), in_log),
            (FileDecision::BelowRatio { ratio: 0.009, min: 0.25 }, ["0 B", "5 B", "0.9"]),
            (FileDecision::Chosen, ["0 B", "5 B", "0.7"]),
        ] {
            let garbage = FileGarbage::of(&decision);
            let figures = [live_text(0, garbage), live_text(5, garbage), percent_text(7, 1000, garbage)];
            assert_eq!(figures, expected, "{decision}");
        }
    }

    /// Catches: figures of a node that differ from those of its directory; further fields in the JSON of the plan.
    #[test]
    fn garbage_of_a_node_is_in_the_table_but_not_in_json() {
        let files = Vec::from([1, 2, 3].map(|file| report!(GcFile { file })));
        let plain = report!(GcStatus { files });
        let garbage_billionths = [(2, 9_000_000)].into();
        let findings = GcFindings::of_node(report!(GcStatus {
            files_in_log: vec![1],
            garbage_billionths,
            ..plain.clone()
        }));
        let shown = plain.files.iter().map(|file| percent_text(7, 1000, findings.garbage_of(file)));
        assert_eq!(Vec::from_iter(shown), ["-", "0.9", "0.7"]);
        assert_eq!(json!(findings.status), json!(plain));
    }
}
