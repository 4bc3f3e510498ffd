//! `scrub status` and `scrub run`: the damaged files of a running node, and the keys that they concern.

use std::collections::BTreeSet;

use kv_api::admin::{DamagedInterval, DamagedKeys, DamagedVersion, ScrubReport};
use kv_api::overview::short_size;
use kv_api::versions::format_id;
use kv_client::Admin;
use kv_vlog::UploadId;
use serde::Serialize;
use serde_json::{Value, json};

use super::disks::absent_disks;
use super::node::on_nodes;
use super::verify::files_in_object_storage;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::Base64;
use crate::progress::message;
use crate::stored::kept::{hidden_key_json, key_text};
use crate::stored::reserved::meaning;
use crate::views::count;
use crate::{args, keys};

/// The document of `-o json`.
#[derive(Serialize)]
struct ScrubJson<'a> {
    #[serde(flatten)]
    report: &'a ScrubReport,
    /// `None` if the request for them has failed.
    keys: Option<Value>,
}

/// Runs the command.
///
/// # Errors
/// No node answers.
pub async fn run(command: &args::Scrub, context: &mut Context) -> Result<Exit, Failure> {
    let (args::Scrub::Status(nodes) | args::Scrub::Run(nodes)) = command;
    let run = matches!(command, args::Scrub::Run(_));
    on_nodes(*nodes, context, async |_, context: &mut Context| scrub_node(run, context).await).await
}

async fn scrub_node(run: bool, context: &mut Context) -> Result<Exit, Failure> {
    let report = context.long_request(async |admin: Admin| admin.scrub(run).await).await??;
    let ScrubReport { node_id, days, files, bytes, damaged, damages, .. } = &report;
    let keys = if damages.is_empty() {
        Ok(DamagedKeys { is_complete: true, ..DamagedKeys::default() })
    } else {
        context.long_request(async |admin: Admin| admin.damaged_keys().await).await?
    };
    let mut lines: Vec<String> = damages.iter().map(|damage| format!("damaged: {damage}")).collect();
    let mut seen = BTreeSet::new();
    lines.retain(|line| seen.insert(line.clone()));
    match &keys {
        Ok(keys) => lines.extend(key_lines(keys)),
        Err(error) => lines.push(format!("the node has not named the damaged keys: {error}")),
    }
    let found = match (*damaged, damages.is_empty()) {
        // The count lacks missing files, and damage that a read has met.
        (0, false) => "but damage remains".into(),
        (1.., true) => format!("{damaged} damaged, all repaired"),
        _ => format!("{damaged} damaged"),
    };
    let since = if run { "" } else { " since its start" };
    lines.push(format!(
        "node {node_id}: {}, {} verified{since}, {found}",
        count(*files, "file"),
        short_size(*bytes)
    ));
    lines.push(match days {
        0 => "the node verifies files on request only (engine.scrub_days = 0)".into(),
        days => format!("the node verifies each file once in {}", count(*days, "day")),
    });
    let json = ScrubJson { report: &report, keys: keys.as_ref().ok().map(keys_json) };
    context.out.result(&json, &lines.join("\n"))?;
    if run && let Ok(files @ 1..) = files_in_object_storage(&context.chosen_node().await?.1).await {
        message(&format!("note: skipped {}: `kvadmin verify --cold` reads them", count(files, "cold file")));
    }
    if damages.is_empty() {
        return Ok(Exit::Ok);
    }
    // Its values are listed as damaged. The advice below would delete them.
    if let Ok(absent) = absent_disks(&context.chosen_node().await?.1).await
        && let Some(path) = absent.first()
    {
        message(&format!(
            "the value disk {path} is absent, and may have these values: mount it, or give it up with `kvadmin disk retire \
             PATH`. Then run `kvadmin scrub run`"
        ));
        return Ok(Exit::Corruption);
    }
    message(
        "the damage is not repaired: no other node has sent this data, the disk is full, or a scan still reads an \
         older state. The log of the node has the reason; see docs/losses.md",
    );
    let values = keys.map(|keys| keys.values).unwrap_or_default().into_iter();
    let (of_uploads, values): (Vec<_>, Vec<_>) =
        values.partition(|value| UploadId::of_key(&value.key).is_some());
    if !of_uploads.is_empty() {
        message(
            "if no node can read a damaged key of an upload, run `kvadmin uploads --abort-damaged` on this node, and then \
             `kvadmin scrub run`",
        );
    }
    if values.iter().any(|value| value.version.is_none()) {
        message(
            "if no node can read a damaged key, mend it with `kvadmin restore URL --prefix KEY --mend`, or write or delete \
             the key. Then run `kvadmin scrub run`",
        );
    }
    if values.iter().any(|value| value.version.is_some()) {
        message(
            "if no node can read a damaged version, mend it with `kvadmin restore URL --prefix KEY --mend`, or remove it \
             with `kvadmin delete KEY --version ID --accept-loss`",
        );
    }
    Ok(Exit::Corruption)
}

pub(super) fn key_lines(
    DamagedKeys { values, intervals, withheld, is_complete }: &DamagedKeys,
) -> Vec<String> {
    let value_line = |DamagedVersion { key, version, is_current }: &DamagedVersion| {
        let current = if *is_current { ", current" } else { "" };
        let version = version.map(|id| format!("version {}{current}", format_id(id)));
        let detail = version.or_else(|| meaning(key, None)).map(|detail| format!(" ({detail})"));
        format!("damaged key: {}{}", keys::format(key), detail.unwrap_or_default())
    };
    let interval_line = |DamagedInterval { table, first, last }: &DamagedInterval| {
        format!("damaged keys: some from {} to {}, in table {table}", key_text(first), key_text(last))
    };
    let mut lines: Vec<String> =
        values.iter().map(value_line).chain(intervals.iter().map(interval_line)).collect();
    if *withheld > 0 {
        lines.push(format!("damaged keys or intervals that are not within your prefixes: {withheld}"));
    }
    if !is_complete {
        lines.push(
            "more keys may be damaged: `kvadmin scrub run` searches for them, and names 1,000 at a time"
                .into(),
        );
    }
    lines
}

pub(super) fn keys_json(DamagedKeys { values, intervals, withheld, is_complete }: &DamagedKeys) -> Value {
    let value = |DamagedVersion { key, version, is_current }: &DamagedVersion| json!({ "key": Base64(key), "version": version.map(format_id), "current": is_current });
    let interval = |DamagedInterval { table, first, last }: &DamagedInterval| {
        json!({
            "table": table, "from": Base64(first), "to": Base64(last),
            "from_version": hidden_key_json(first), "to_version": hidden_key_json(last),
        })
    };
    json!({
        "values": Vec::from_iter(values.iter().map(value)),
        "intervals": Vec::from_iter(intervals.iter().map(interval)),
        "withheld": withheld,
        "complete": is_complete,
    })
}
