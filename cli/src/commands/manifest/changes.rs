//! Text and JSON forms of a change-set, with the figures of its job.

use kv_api::overview::short_size;
use kv_manifest::history::{HistoryChangeSet, JobFigures, JobVolume};
use kv_manifest::names;
use serde_json::{Value, json};

use crate::keys;
use crate::stored::edits;
use crate::timeline::TimelineStep;
use crate::views::{self, count};

/// Returns a change-set as JSON.
pub fn change_json(found: &HistoryChangeSet) -> Value {
    let set = &found.change_set;
    json!({
        "number": set.number,
        "unix_ms": set.unix_ms,
        "cause": set.cause,
        "file": found.file,
        "offset": found.offset,
        "bytes": found.length,
        "job": found.job.as_ref().map(job_json),
        "edits": set.edits.iter().map(edits::edit_json).collect::<Vec<_>>(),
    })
}

fn job_json(job: &JobFigures) -> Value {
    let volume = |volume: JobVolume| json!({ "versions": volume.versions, "bytes": volume.bytes });
    json!({
        "duration_ms": job.duration_ms,
        "input": job.input.map(volume),
        "output": volume(job.output),
        "freed_bytes": job.freed_bytes,
        "released_value_bytes": job.released_value_bytes,
    })
}

/// Returns a change-set as text: a heading, the figures of its job, then a line for each edit.
pub fn change_lines(found: &HistoryChangeSet) -> Vec<String> {
    let HistoryChangeSet { file, offset, length, change_set: set, .. } = found;
    let cause = keys::format(set.cause.as_bytes());
    let time = views::time(set.unix_ms);
    let file = if names::is_history(file) { format!("{file}, ") } else { String::new() };
    let head = format!("change-set {}  {time}  {cause}  ({file}offset {offset}, {length} bytes)", set.number);
    let job = found.job.map(|job| job_text(&job, if set.cause == "gc" { "value" } else { "version" }));
    let details = job.into_iter().chain(set.edits.iter().map(edits::edit_text));
    std::iter::once(head).chain(details.map(|line| format!("  {line}"))).collect()
}

/// `noun`: what the job counts.
fn job_text(job: &JobFigures, noun: &str) -> String {
    let volume =
        |volume: JobVolume| format!("{}, {}", count(volume.versions, noun), short_size(volume.bytes));
    let mut parts = vec![
        format!("in: {}", job.input.map_or_else(|| "unknown".into(), volume)),
        format!("out: {}", volume(job.output)),
    ];
    for (name, bytes) in [("freed", job.freed_bytes), ("values left to GC", job.released_value_bytes)] {
        parts.extend(bytes.filter(|bytes| *bytes > 0).map(|bytes| format!("{name}: {}", short_size(bytes))));
    }
    parts.push(format!("time: {} ms", job.duration_ms));
    parts.join("; ")
}

/// Returns the line that marks the gap before a step.
pub fn gap_line(step: &TimelineStep) -> Option<String> {
    step.gap.map(|gap| format!("gap: {gap}"))
}
