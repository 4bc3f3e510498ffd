//! `disk`: lists, adds and retires the disks of a node.

use std::path::Path;

use kv_api::disks::{DiskChange, ListedDisk, NodeDisks, short_time, states};
use kv_api::overview::short_size;
use kv_client::Admin;
use serde_json::json;

use crate::args::{DiskAction, Nodes};
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::groups::members::{StoreMember, member_name, report_failure};
use crate::output::{Align, TextTable, wrap};

/// Runs the command.
///
/// # Errors
/// No node answers, or the node refuses the change.
pub async fn run(command: DiskAction, context: &mut Context) -> Result<Exit, Failure> {
    match command {
        DiskAction::List { nodes } => list(nodes, context).await,
        DiskAction::Add { path } => change(&DiskChange::Add { path: path.clone() }, &path, context).await,
        DiskAction::Retire { path, lose_data } => {
            change(&DiskChange::Retire { path: path.clone(), loses_data: lose_data }, &path, context).await
        }
    }
}

/// Returns the paths of the value disks of a node that are absent.
///
/// # Errors
/// The node does not answer.
pub(super) async fn absent_disks(node: &Admin) -> Result<Vec<String>, Failure> {
    let disks = node.disks().await?.disks.into_iter();
    Ok(disks.filter(|disk| disk.state == states::ABSENT).map(|disk| disk.path).collect())
}

async fn list(nodes: Nodes, context: &mut Context) -> Result<Exit, Failure> {
    let mut answers = Vec::new();
    if nodes.all_nodes {
        for StoreMember { group, id, address } in StoreMember::all(context).await? {
            let listed = async { Ok::<_, Failure>(context.client()?.admin().on(address?).disks().await?) };
            answers.push((group, id, listed.await));
        }
    } else {
        let (id, node) = context.chosen_node().await?;
        answers.push((None, Some(id), Ok(node.disks().await?)));
    }
    let mut exit = Exit::Ok;
    let mut documents = Vec::new();
    let mut blocks = Vec::new();
    for (group, id, answer) in answers {
        let mut document = match answer {
            Ok(listed) => {
                let lines = disk_lines(&listed, context.out.width().unwrap_or(usize::MAX));
                blocks.push(format!("{}\n{}", member_name(group, id), lines.join("\n")));
                json!(listed)
            }
            Err(failure) => {
                exit = if exit == Exit::Ok { failure.exit } else { exit };
                report_failure(group, id, &failure)
            }
        };
        if let Some((fields, group)) = document.as_object_mut().zip(group) {
            fields.insert("group".into(), group.into());
        }
        documents.push(document);
    }
    if context.out.is_json() {
        context.out.json(&json!({ "nodes": documents }))?;
    } else {
        context.out.line(&blocks.join("\n\n"))?;
    }
    Ok(exit)
}

/// Returns the table of the disks, their notes, and the progress of the refill.
pub(super) fn disk_lines(listed: &NodeDisks, width: usize) -> Vec<String> {
    let row = |disk: &ListedDisk| {
        let mut state = disk.state.replace('-', " ");
        if [states::STALLED, states::ABSENT, states::FAILED].contains(&disk.state.as_str()) {
            state = format!("{state} {}", short_time(disk.state_seconds));
        }
        let used = disk.total_bytes.map(|_| disk.used_bytes);
        let sizes = [used, disk.free_bytes].map(|bytes| bytes.map_or("-".into(), short_size));
        [disk.path.clone(), state].into_iter().chain(sizes).collect()
    };
    let columns =
        [("PATH", Align::Left), ("STATE", Align::Left), ("USED", Align::Right), ("FREE", Align::Right)];
    let mut lines = TextTable::lines(&columns, listed.disks.iter().map(row).collect(), width);
    let notes =
        listed.disks.iter().filter_map(|disk| Some(format!("{}: {}", disk.path, disk.note.as_ref()?)));
    lines.extend(notes.chain(listed.refill_summary.clone()).flat_map(|line| wrap(&line, width, 2)));
    lines
}

/// Changes the disk at `path`, and tells what follows.
async fn change(change: &DiskChange, path: &str, context: &mut Context) -> Result<Exit, Failure> {
    // Nodes usually have the same paths, so the first one that answers would retire a healthy disk.
    if context.global.endpoints.len() > 1 {
        let why = "this changes a disk of one node: name only that node, with --endpoints HOST:PORT";
        return Err(Failure::new(Exit::Usage, why));
    }
    let (id, node) = context.chosen_node().await?;
    node.change_disks(change)
        .await
        .map_err(|error| failure_with_advice(error, "see `kvadmin disk list`").of(format!("node {id}")))?;
    let listed =
        node.disks().await.map_err(|error| Failure::from(error).and("; the change itself is done"))?;
    let disk = listed.disks.iter().find(|disk| Path::new(&disk.path) == Path::new(path));
    // The node forgets a retired disk that its settings do not name.
    let state = disk.map_or(states::RETIRED, |disk| &disk.state);
    let next = "remove its path from value_dirs before the next start, or mount a new disk and run `kvadmin disk add`";
    let mut text = match state {
        states::RETIRING => format!(
            "node {id} moves {} from {path} to its other disks, and `kvadmin disk list` shows the rest. Keep the disk \
             mounted until it is retired. Then {next}",
            short_size(disk.map_or(0, |disk| disk.used_bytes))
        ),
        states::RETIRED => format!("node {id} no longer uses {path}: {next}"),
        state => format!("node {id}: {path} is {}", state.replace('-', " ")),
    };
    if let Some(note) = disk.filter(|disk| disk.state == states::IN_USE).and_then(|disk| disk.note.as_ref()) {
        text = format!("{text}; {note}");
    }
    if listed.refill.missing_files > 0 {
        let missing = short_size(listed.refill.missing_bytes);
        text = format!("{text}\n{missing} of values are missing: `kvadmin disk list` shows their refill");
    }
    context.out.result(&json!({ "node_id": id, "path": path, "state": state }), &text)?;
    Ok(Exit::Ok)
}
