//! `verify`: a running node reads all of its tables and segments.

use kv_api::admin::{TablesReport, VerifyReport};
use kv_api::overview::short_size;
use kv_client::Admin;
use serde::Serialize;

use super::node::on_nodes;
use crate::args::Verify;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::progress::message;
use crate::views::count;

/// Result of a full verification.
#[derive(Serialize)]
struct Verified {
    node_id: u64,
    tables: TablesReport,
    segments: VerifyReport,
}

/// Runs `verify`.
///
/// # Errors
/// No node answers.
pub async fn run(args: Verify, context: &mut Context) -> Result<Exit, Failure> {
    on_nodes(args.nodes, context, async |id, context: &mut Context| verify(id, args.cold, context).await)
        .await
}

/// Makes the chosen node verify its segments. `cold`: also those in object storage.
///
/// # Errors
/// The node does not answer, or its object storage fails.
pub async fn segments(cold: bool, context: &mut Context) -> Result<VerifyReport, Failure> {
    let (_, node) = context.chosen_node().await?;
    if cold {
        return Ok(context.long_request(async |admin| admin.verify_cold().await).await??);
    }
    let report = context.long_request(async |admin| admin.verify().await).await??;
    note_skipped(files_in_object_storage(&node).await?);
    Ok(report)
}

/// Returns the number of the cold files that a node reads only on request. Those on value disks are not among them.
///
/// # Errors
/// The node does not answer.
pub async fn files_in_object_storage(node: &Admin) -> Result<u64, Failure> {
    let status = node.read_cold_status(false).await?;
    Ok(if status.url.is_some() { status.files } else { 0 })
}

/// Tells the user that a verification has not read this many cold files.
pub fn note_skipped(cold_files: u64) {
    if cold_files > 0 {
        message(&format!(
            "note: the values in {} were skipped; --cold reads them",
            count(cold_files, "cold file")
        ));
    }
}

async fn verify(node_id: u64, cold: bool, context: &mut Context) -> Result<Exit, Failure> {
    let tables = context.long_request(async |admin| admin.verify_tables().await).await??;
    let found = Verified { node_id, tables, segments: segments(cold, context).await? };
    let damages = found.tables.damages.iter().chain(&found.segments.damages);
    let mut lines: Vec<String> = damages.map(|damage| format!("damaged: {damage}")).collect();
    let is_damaged = !lines.is_empty();
    lines.push(verified(&found));
    context.out.result(&found, &lines.join("\n"))?;
    Ok(exit_after_verification(is_damaged))
}

/// Returns the exit code of a verification. If it has found damage, also prints advice.
pub fn exit_after_verification(is_damaged: bool) -> Exit {
    if !is_damaged {
        return Exit::Ok;
    }
    message("stored data is damaged: before you change anything, check whether another node has this data");
    Exit::Corruption
}

fn verified(found: &Verified) -> String {
    let Verified { node_id, tables, segments } = found;
    format!(
        "node {node_id}: {}, {}: {} damaged; {}, {}: {} intact, {} damaged",
        count(tables.tables, "table"),
        short_size(tables.bytes),
        tables.damages.len(),
        count(segments.segments, "segment"),
        short_size(segments.bytes),
        count(segments.records, "record"),
        segments.damages.len()
    )
}
