//! `flush`, `compact`, `checkpoint`: commands that a node executes on its store. The node continues even if
//! `--timeout` passes. `support-bundle`: collects the reports of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use futures::future::LocalBoxFuture;
use kv_api::admin::{CheckpointReport, CompactReport, TableSum};
use kv_api::overview::short_size;
use kv_client::{Admin, Error};
use serde::Serialize;
use serde_json::{Value, json};

use crate::args::{self, Key};
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::groups::members::{StoreMember, report_failure};
use crate::keys::{self, Range};
use crate::local;
use crate::views::{self, count};

/// Advice after an unknown outcome of a command that can safely be repeated.
const REPEAT: &str = "the node may still be working on it; you can repeat the command";

/// Runs a command on the first endpoint that answers, or on each member of each group. The command gets the number of the node.
///
/// # Errors
/// No node answers, or the command fails on its only node. With several, the exit code is that of the first failure.
pub async fn on_nodes(
    nodes: args::Nodes,
    context: &mut Context,
    command: impl AsyncFn(u64, &mut Context) -> Result<Exit, Failure>,
) -> Result<Exit, Failure> {
    visit_nodes(nodes, context, &command).await
}

/// The command of [`on_nodes`] without its type.
trait NodeCommand {
    fn run<'a>(&'a self, id: u64, context: &'a mut Context) -> LocalBoxFuture<'a, Result<Exit, Failure>>;
}

impl<F: AsyncFn(u64, &mut Context) -> Result<Exit, Failure>> NodeCommand for F {
    fn run<'a>(&'a self, id: u64, context: &'a mut Context) -> LocalBoxFuture<'a, Result<Exit, Failure>> {
        Box::pin(self(id, context))
    }
}

#[inline(never)]
fn visit_nodes<'a>(
    nodes: args::Nodes,
    context: &'a mut Context,
    command: &'a dyn NodeCommand,
) -> LocalBoxFuture<'a, Result<Exit, Failure>> {
    Box::pin(async move {
        if !nodes.all_nodes {
            let (id, _) = context.chosen_node().await?;
            return command.run(id, context).await;
        }
        let members = StoreMember::all(context).await?;
        let is_json = context.out.is_json();
        let is_empty = members.is_empty();
        let mut exit = Exit::Ok;
        for (position, StoreMember { group, id, address }) in members.into_iter().enumerate() {
            if is_json {
                context.out.line(if position == 0 { "[" } else { "," })?;
            }
            if let Some(group) = group {
                context.out.begin_group(group)?;
            }
            let done = match address {
                Ok(address) => {
                    let id = id.unwrap_or_default();
                    context.global.endpoints = vec![address.clone()];
                    context.node = Some((id, address));
                    command.run(id, context).await
                }
                Err(failure) => Err(failure),
            };
            let ended = match done {
                Ok(ended) => ended,
                Err(failure) => {
                    let json = report_failure(group, id, &failure);
                    if is_json {
                        context.out.json(&json)?;
                    }
                    failure.exit
                }
            };
            context.out.finish()?;
            exit = if exit == Exit::Ok { ended } else { exit };
        }
        if is_json {
            context.out.line(if is_empty { "[]" } else { "]" })?;
        }
        Ok(exit)
    })
}

/// Runs `flush`.
///
/// # Errors
/// No node answers, or the command fails on the node.
pub async fn flush(id: u64, context: &mut Context) -> Result<Exit, Failure> {
    let flushed = context.long_request(async |admin| admin.flush().await).await?;
    flushed.map_err(|error| failure_with_advice(error, REPEAT))?;
    let text = format!("node {id} has flushed: all earlier writes are in tables");
    context.out.result(&json!({ "node_id": id, "flushed": true }), &text)?;
    Ok(Exit::Ok)
}

/// Runs `compact`.
///
/// # Errors
/// No node answers, the command fails on the node, or the range is empty.
pub async fn compact(args: args::Compact, context: &mut Context) -> Result<Exit, Failure> {
    let bytes = |key: &Option<Key>| key.as_ref().map(|key| key.0.clone());
    let prefix = bytes(&args.prefix).unwrap_or_default();
    let range = Range::prefix(&prefix).within(bytes(&args.from), bytes(&args.to));
    let Some(((from, to), keys)) = range.clone().bounds().zip(range.scan()) else {
        return Err(Failure::new(
            Exit::Usage,
            "this range is empty: --from is not before --to, or outside --prefix",
        ));
    };
    let exit = super::uploads::convert_objects(keys, &args, context).await?;
    let compact = async |_, context: &mut Context| {
        let compact =
            async |admin: Admin| admin.compact(from.clone().into(), to.clone().map(Into::into)).await;
        let done = context.long_request(compact).await?;
        let report = done.map_err(|error| failure_with_advice(error, REPEAT))?;
        context.out.result(&report, &compacted(&report))?;
        Ok(exit)
    };
    on_nodes(args.nodes, context, compact).await
}

fn compacted(report: &CompactReport) -> String {
    let sum = |TableSum { tables, bytes, entries, .. }: TableSum| {
        format!("{}, {}, {}", count(tables, "table"), short_size(bytes), count(entries, "version"))
    };
    format!("node {}: before {}; after {}", report.node_id, sum(report.before), sum(report.after))
}

/// Runs `checkpoint`.
///
/// # Errors
/// No node answers, or the command fails on the node.
pub async fn checkpoint(args: &args::Checkpoint, context: &mut Context) -> Result<Exit, Failure> {
    let checkpoint = async |admin: Admin| match args.copy {
        true => admin.copy_checkpoint(&args.directory).await,
        false => admin.checkpoint(&args.directory).await,
    };
    let made = context.long_request(checkpoint).await?;
    let advice = "the node may still be writing the checkpoint: it is complete when the directory contains a file \
                  named CURRENT";
    let report = made.map_err(|error| failure_with_advice(error, advice))?;
    let CheckpointReport { node_id, files, bytes, .. } = &report;
    let (files, dir) = (count(*files, "file"), keys::format(report.dir.as_bytes()));
    context.out.result(&report, &format!("node {node_id}: {files}, {} in {dir}", short_size(*bytes)))?;
    Ok(Exit::Ok)
}

#[derive(Serialize)]
struct Bundle {
    created_at: String,
    kvadmin_version: &'static str,
    endpoints: Vec<String>,
    /// The answers of each node, by address.
    nodes: BTreeMap<String, BTreeMap<&'static str, Value>>,
}

/// Runs `support-bundle`: writes status, statistics and problems of all nodes to one file, for bug reports.
///
/// # Errors
/// No node answers; the file cannot be written.
pub async fn support_bundle(args: &args::SupportBundle, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    let status = client.admin().cluster_status().await?;
    let members = status.nodes.iter().map(|node| node.addr.clone());
    let addresses: BTreeSet<String> = members.chain(context.global.endpoints.iter().cloned()).collect();
    let answers = addresses.into_iter().map(|address| async {
        let answers = ask(&client.admin().on(&address)).await;
        (address, answers)
    });
    let nodes = futures::future::join_all(answers).await.into_iter().collect();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let bundle = Bundle {
        created_at: views::seconds(now.as_secs()),
        kvadmin_version: env!("CARGO_PKG_VERSION"),
        endpoints: context.global.endpoints.clone(),
        nodes,
    };
    let text = serde_json::to_vec_pretty(&bundle).map_err(|error| Failure::error(error.to_string()))?;
    let (path, bytes) = (args.out.clone(), text.len());
    let written = local::blocking(move || local::AtomicFile::write_whole(&path, &text));
    written.await.map_err(|error| Failure::from(error).of(args.out.display()))?;
    let text = format!("wrote {}; attach the logs of the nodes, too", args.out.display());
    context.out.result(&json!({ "file": args.out, "bytes": bytes }), &text)?;
    Ok(Exit::Ok)
}

/// Collects all reports of a node. A request that fails is represented by its error.
#[inline(never)]
fn ask(node: &Admin) -> LocalBoxFuture<'_, BTreeMap<&'static str, Value>> {
    Box::pin(async move {
        let as_if_disk_space_were_low = false;
        let (status, health, stats, gc, segments, overview) = tokio::join!(
            node.cluster_status(),
            node.cluster_health(),
            node.stats(),
            node.gc_status(as_if_disk_space_were_low),
            node.segments(),
            node.read_overview(false)
        );
        BTreeMap::from([
            ("status", to_json(status)),
            ("health", to_json(health)),
            ("stats", to_json(stats)),
            ("gc", to_json(gc.map(|gc| super::vlog_gc::GcFindings::of_node(gc).status))),
            ("segments", to_json(segments)),
            ("overview", to_json(overview)),
        ])
    })
}

fn to_json(answer: Result<impl Serialize, Error>) -> Value {
    let answer = answer.map_err(|error| error.to_string());
    let answer = answer.and_then(|answer| serde_json::to_value(answer).map_err(|error| error.to_string()));
    answer.unwrap_or_else(|error| json!({ "error": error }))
}
