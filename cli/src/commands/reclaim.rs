//! `reclaim`: a node gives the space of deleted and overwritten values back. Also the advice that names this command.

use kv_api::admin::ReclaimReport;
use kv_api::overview::{DiskOverview, part_title, short_size};

use crate::context::Context;
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::output::{Align, TextTable};
use crate::progress::message;

/// Less space is not worth a line.
const SHOWN_BYTES_MIN: u64 = 1 << 20;

/// Runs the command on the chosen node.
///
/// # Errors
/// The node does not answer, or a step fails on it.
pub async fn run(id: u64, context: &mut Context) -> Result<Exit, Failure> {
    let reclaimed = context.long_request(async |admin| admin.reclaim().await).await?;
    let report = reclaimed.map_err(|error| failure_with_advice(error, "repeat the command"))?;
    let ReclaimReport { before_bytes, after_bytes, parts, obstacles, .. } = &report;
    let mut parts = Vec::from_iter(parts.iter().filter(|(_, bytes)| **bytes >= SHOWN_BYTES_MIN));
    parts.sort_by_key(|(_, bytes)| std::cmp::Reverse(**bytes));
    let row = |(part, bytes): (&String, &u64)| {
        vec![part_title(part).to_owned(), short_size(*bytes), why(part, obstacles.is_empty()).to_owned()]
    };
    let columns = [("STAYS", Align::Left), ("SIZE", Align::Right), ("WHY", Align::Left)];
    let width = context.out.width().unwrap_or(usize::MAX);
    let table = TextTable::lines(&columns, parts.into_iter().map(row).collect(), width).join("\n");
    let before = short_size(*before_bytes);
    let after = short_size(*after_bytes);
    context.out.result(&report, &format!("node {id}: {before} before, {after} now\n{table}"))?;
    context.out.finish()?;
    for obstacle in obstacles {
        message(&format!("node {id}: not freed: {obstacle}"));
    }
    Ok(if obstacles.is_empty() { Exit::Ok } else { Exit::Error })
}

/// Says why a part of the disk stays. `is_complete`: the node has met no obstacle.
fn why(part: &str, is_complete: bool) -> &'static str {
    match part {
        "live" => "current values, and unfinished uploads",
        "tables" => "keys and small values",
        "versions" => "buckets keep them: kvadmin bucket prune",
        "past" => "engine.keep_versions or engine.keep_age_ms",
        "reserved" => "for a full disk, and for the next writes",
        "changes" => "for watchers and feeds: engine.change_log_bytes",
        "history" => "engine.manifest_history_days",
        "cold" => "stubs of cold files",
        "cold cache" => "cold.cache_bytes",
        "value disks" => "values: kvadmin disk list",
        "foreign" => "not of kvnode: kvadmin manifest check",
        _ if !is_complete => "see below",
        "garbage" => "under 2 % of each file, or overwritten meanwhile",
        _ => "written meanwhile",
    }
}

/// Returns the line that names `reclaim`, if it would free anything. It explains why GC knows less garbage than `stats`.
pub fn advice(disk: &DiskOverview) -> Option<String> {
    let shown = |bytes: Option<u64>| bytes.filter(|bytes| *bytes >= SHOWN_BYTES_MIN).map(short_size);
    let advice = format!("`kvadmin reclaim` frees up to {} now.", shown(disk.reclaimable_bytes)?);
    Some(match shown(disk.uncompacted_bytes) {
        Some(size) => format!("{advice} Of these, GC counts {size} as live until a compaction."),
        None => advice,
    })
}

/// Ends the text of a command with the [`advice`] for the chosen node. Does nothing if the command has chosen none.
///
/// # Errors
/// The node does not answer.
pub async fn advise(context: &mut Context) -> Result<Exit, Failure> {
    if context.node.is_some() && !context.out.is_json() {
        let (_, node) = context.chosen_node().await?;
        let recount = true;
        let overview = node.read_overview(recount).await?;
        if let Some(advice) = overview.disk.as_ref().and_then(advice) {
            context.out.text(&advice)?;
        }
    }
    Ok(Exit::Ok)
}
