//! `cold`: shows and recalls the cold files of a node, and cleans up their object storage.
//!
//! `holds`, `release` and `prune` use the object storage directly, with the credentials in the environment. For value
//! disks, `holds` and `release` ask the node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kv_api::admin::RecallReport;
use kv_api::cold::{ColdFileStatus, ColdStatus};
use kv_api::disks::{DiskChange, ListedHold};
use kv_api::overview::short_size;
use kv_client::Admin;
use kv_lsm::cold::{self, ColdHome, ColdVerdict};
use kv_objects::{BlockingObjects, ObjectStorage, StorageUrl};
use serde::Serialize;
use serde_json::json;

use super::node::on_nodes;
use crate::args::{Cold, ColdLocation};
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::offline::{OfflineDirectory, failure};
use crate::output::{Align, TextTable};
use crate::progress::message;
use crate::question::confirm;
use crate::views::{self, count};

/// Runs the command.
///
/// # Errors
/// No node answers, or the object storage fails.
pub async fn run(command: Cold, context: &mut Context) -> Result<Exit, Failure> {
    match command {
        Cold::Status { files, nodes } => {
            on_nodes(nodes, context, async |_, context: &mut Context| show_status(files, context).await).await
        }
        Cold::Recall { files, all, nodes } => {
            let files = (!all).then_some(&files[..]);
            on_nodes(nodes, context, async |_, context: &mut Context| recall(files, context).await).await
        }
        Cold::Holds(url) => {
            let holds = match storage(url, context).await? {
                HoldStorage::Objects(objects) => holds_in(&objects)?,
                HoldStorage::ValueDisks(node) => node.disk_holds().await?,
            };
            show_holds(holds, context)
        }
        Cold::Release { hold, cold } => {
            match storage(cold, context).await? {
                HoldStorage::Objects(objects) => release(&hold, &objects)?,
                HoldStorage::ValueDisks(node) => {
                    node.change_disks(&DiskChange::ReleaseHold { hold: hold.clone() }).await?
                }
            }
            context.out.result(&json!({ "released": hold }), &format!("released {hold}"))?;
            Ok(Exit::Ok)
        }
        Cold::Prune { homes, unused_for, yes } => prune(&homes, unused_for, yes, context).await,
    }
}

/// Returns the segment files of a node or of the data directory `dir`, by number. Empty if none is cold or can move.
///
/// # Errors
/// The node does not answer, or the directory cannot be read.
pub async fn files_of(dir: Option<&Path>, node: &Admin) -> Result<BTreeMap<u64, ColdFileStatus>, Failure> {
    let files = match dir.map(OfflineDirectory::open).transpose()? {
        None => {
            let status = node.read_cold_status(true).await?;
            if status.has_value_disks || status.url.is_some() || status.files > 0 {
                status.segment_files
            } else {
                Vec::new()
            }
        }
        Some(directory) => {
            let state = directory.state();
            let verdicts = match state.cold.is_empty() {
                true => Vec::new(),
                false => kv_tools::offline::cold_report(
                    &directory.vfs,
                    &directory.path,
                    state,
                    &Default::default(),
                )
                .map_err(failure)?,
            };
            // The reasons why other files stay depend on the settings of the node.
            let file = |ColdVerdict { file, object, decision }| ColdFileStatus {
                file,
                object,
                why: decision.to_string(),
            };
            verdicts.into_iter().map(file).filter(|file| file.object.is_some()).collect()
        }
    };
    Ok(files.into_iter().map(|file| (file.file, file)).collect())
}

async fn show_status(with_files: bool, context: &mut Context) -> Result<Exit, Failure> {
    let status = context.chosen_node().await?.1.read_cold_status(with_files).await?;
    context.out.result(&status, &status_lines(&status).join("\n"))?;
    if with_files && !context.out.is_json() {
        let mut table =
            TextTable::new(&[("FILE", Align::Right), ("OBJECT", Align::Left), ("WHY", Align::Left)]);
        for ColdFileStatus { file, object, why } in &status.segment_files {
            table.row(
                &mut context.out,
                vec![file.to_string(), object.as_deref().unwrap_or("-").into(), why.clone()],
            )?;
        }
        table.end(&mut context.out)?;
    }
    Ok(if status.problems.is_empty() { Exit::Ok } else { Exit::Unhealthy })
}

fn status_lines(status: &ColdStatus) -> Vec<String> {
    let ColdStatus { node_id, home, files, bytes, reads, failed_reads, has_value_disks, .. } = status;
    let place = match &status.url {
        Some(url) => format!(" in {url}/{home}"),
        None if *has_value_disks => {
            format!(" in the folder {home} of its value disks; see `kvadmin disk list`")
        }
        None => "; cold.url is not set".into(),
    };
    let mut lines =
        vec![format!("node {node_id}: {}, {}{place}", count(*files, "cold file"), short_size(*bytes))];
    if status.url.is_some() {
        lines.push(format!(
            "cache: {} of {}",
            short_size(status.cache_bytes),
            short_size(status.cache_bytes_max)
        ));
    }
    if status.url.is_some() || *has_value_disks {
        lines.push(format!(
            "since the start: {} moved; {} read with {}, {failed_reads} failed",
            short_size(status.moved_bytes),
            short_size(status.read_bytes),
            count(*reads, "request")
        ));
    }
    if status.released_objects > 0 {
        lines.push(format!("waiting for deletion: {}", count(status.released_objects, "unused object")));
    }
    if *has_value_disks && !status.lost_objects.is_empty() {
        lines.push("some files are missing: `kvadmin disk list` shows their refill".into());
    }
    if status.paused {
        lines.push("all files were recalled: none moves until the node restarts".into());
    }
    lines.extend(status.last_error.iter().map(|why| format!("last error: {why}")));
    for problem in &status.problems {
        lines.push(format!("{}: {}", problem.kind, problem.message));
        lines.extend(problem.command.iter().map(|command| format!("  run: {command}")));
    }
    lines
}

async fn recall(files: Option<&[u64]>, context: &mut Context) -> Result<Exit, Failure> {
    let done = context.long_request(async |admin| admin.recall(files).await).await?;
    let report = done.map_err(|error| {
        failure_with_advice(error, "the node may still be working on it: see `kvadmin cold status`")
    })?;
    let RecallReport { node_id, files, bytes, kept_objects, .. } = report;
    let text = format!("node {node_id}: recalled {}, {}", count(files, "file"), short_size(bytes));
    context.out.result(&report, &text)?;
    if kept_objects > 0 {
        message(&format!(
            "kept {} for a checkpoint or a clone: see `kvadmin cold holds` and `cold status`, and repeat the command",
            count(kept_objects, "object")
        ));
    }
    Ok(Exit::Ok)
}

/// Location of the holds of a node.
enum HoldStorage {
    Objects(BlockingObjects),
    /// Only their node reaches them all.
    ValueDisks(Admin),
}

fn url_of(status: &ColdStatus) -> Result<StorageUrl, Failure> {
    let remark = if status.has_value_disks {
        ", but value disks: `kvadmin disk list` names their unused folders"
    } else {
        ""
    };
    let unset = || Failure::error(format!("node {} has no cold.url{remark}", status.node_id));
    Ok(status.url.as_ref().ok_or_else(unset)?.parse()?)
}

/// Opens the given object storage, or else that of a node.
async fn storage(given: ColdLocation, context: &mut Context) -> Result<HoldStorage, Failure> {
    let url = match given.url {
        Some(url) => url,
        None => {
            let with_advice = |failure: Failure| failure.and("; --cold names the object storage");
            let (_, node) = context.chosen_node().await.map_err(with_advice)?;
            let status = node.read_cold_status(false).await.map_err(Failure::from).map_err(with_advice)?;
            if status.has_value_disks {
                return Ok(HoldStorage::ValueDisks(node));
            }
            url_of(&status).map_err(with_advice)?
        }
    };
    Ok(HoldStorage::Objects(BlockingObjects::open(&url)?))
}

fn holds_in(objects: &BlockingObjects) -> Result<Vec<ListedHold>, Failure> {
    let mut rows = Vec::new();
    for ColdHome { home, .. } in cold::homes(objects).map_err(failure)? {
        for hold in cold::holds(objects, home).map_err(failure)? {
            let name = format!("{}/holds/{}", cold::home_name(home), hold.name);
            rows.push(ListedHold { hold: name, objects: hold.objects.len() as u64, note: hold.note });
        }
    }
    Ok(rows)
}

fn show_holds(rows: Vec<ListedHold>, context: &mut Context) -> Result<Exit, Failure> {
    if context.out.is_json() || rows.is_empty() {
        context.out.result(&json!({ "holds": rows }), "there is no hold")?;
        return Ok(Exit::Ok);
    }
    let mut table = TextTable::new(&[("HOLD", Align::Left), ("OBJECTS", Align::Right), ("FOR", Align::Left)]);
    for ListedHold { hold, objects, note } in rows {
        table.row(&mut context.out, vec![hold, objects.to_string(), crate::keys::format(note.as_bytes())])?;
    }
    table.end(&mut context.out)?;
    Ok(Exit::Ok)
}

fn release(name: &str, objects: &BlockingObjects) -> Result<(), Failure> {
    let invalid =
        || Failure::new(Exit::Usage, "write HOME/holds/NAME, as `kvadmin cold holds` shows it").of(name);
    let number = |text| u64::from_str_radix(text, 16).map_err(|_| invalid());
    let [home, folder @ ("holds" | "claims"), last] = name.split('/').collect::<Vec<_>>()[..] else {
        return Err(invalid());
    };
    let home = number(home)?;
    let listed = kv_vfs::Objects::list(objects, &format!("{}/{folder}", cold::home_name(home)));
    if listed.map_err(|error| Failure::error(error.to_string()))?.iter().all(|entry| entry.name != last) {
        return Err(
            Failure::new(Exit::NotFound, "there is no such hold or claim; see `kvadmin cold holds`").of(name)
        );
    }
    match folder {
        "holds" => cold::release_hold(objects, home, last),
        _ => cold::release_claim(objects, home, number(last)?),
    }
    .map_err(failure)
}

/// A folder that belongs to no member.
#[derive(Serialize)]
struct HomeRow {
    #[serde(skip)]
    number: u64,
    home: String,
    objects: u64,
    bytes: u64,
    /// Time of the last write, in seconds since 1970.
    written: u64,
    /// Reason why the folder is not deleted.
    kept: Option<&'static str>,
}

/// Returns the folders of the members of all groups, which may have the same `cold.url`.
async fn homes_of_store(url: &StorageUrl, context: &Context) -> Result<BTreeSet<String>, Failure> {
    let client = context.client()?;
    let mut homes = homes_of_members(url, client.admin()).await?;
    let store = client.admin().store_status().await?.unwrap_or_default();
    for group in store.groups.into_keys().filter(|group| *group != store.group) {
        let found = homes_of_members(url, client.of_group(group).await?.admin()).await;
        homes.extend(found.map_err(|failure| failure.of(format!("group {group}")))?);
    }
    Ok(homes)
}

/// Asks all members for their folders in the object storage at `url`.
async fn homes_of_members(url: &StorageUrl, admin: Admin) -> Result<BTreeSet<String>, Failure> {
    let mut homes = BTreeSet::new();
    for member in admin.members().await? {
        let node = format!("node {}", member.id);
        let status = admin.clone().on(&member.addr).read_cold_status(false).await;
        let needed = "; all members must answer, because each one knows its own folder";
        let status = status.map_err(|error| Failure::from(error).of(&node).and(needed))?;
        if status.url.is_none() && !status.has_value_disks && status.files > 0 {
            return Err(
                Failure::error(format!("has cold files, but no cold.url: set it, perhaps to {url}")).of(node)
            );
        }
        homes.insert(status.home);
    }
    Ok(homes)
}

/// Returns the folders that belong to no member.
async fn other_homes(
    url: &StorageUrl,
    unused_for: Duration,
    context: &Context,
) -> Result<Vec<HomeRow>, Failure> {
    let members = homes_of_store(url, context).await?;
    let (objects, storage) = (BlockingObjects::open(url)?, ObjectStorage::open(url)?);
    let (now, mut rows) = (SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(), Vec::new());
    for found in cold::homes(&objects).map_err(failure)? {
        let home = cold::home_name(found.home);
        if members.contains(&home) {
            continue;
        }
        let listed = storage.list(&home).await.map_err(|error| Failure::error(error.to_string()))?;
        let written = listed.iter().map(|object| object.modified.max(0).cast_unsigned()).max().unwrap_or(0);
        // The folder may belong to a node that is joining, to a running restore, or to another cluster.
        let is_recent = now.saturating_sub(Duration::from_secs(written)) < unused_for;
        let kept = is_recent.then_some("written recently: see --unused-for");
        let kept = (found.holds > 0).then_some("it has holds: see `kvadmin cold holds`").or(kept);
        rows.push(HomeRow {
            number: found.home,
            home,
            objects: found.objects,
            bytes: found.bytes,
            written,
            kept,
        });
    }
    Ok(rows)
}

/// Deletes only named folders. Nothing in a folder tells that of a former member from that of a stopped cluster: two clusters
/// can even have the same id.
async fn prune(
    named: &[String],
    unused_for: Duration,
    yes: bool,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let url = url_of(&context.chosen_node().await?.1.read_cold_status(false).await?)?;
    let mut rows = other_homes(&url, unused_for, context).await?;
    let deletes = !named.is_empty();
    if deletes {
        rows.retain(|row| named.contains(&row.home));
        named.iter().try_for_each(|home| require_unused(home, &rows))?;
        if !yes {
            let size = short_size(rows.iter().map(|row| row.bytes).sum());
            confirm(&format!("delete {} with {size}", count(rows.len() as u64, "folder"))).await?;
        }
        let objects = BlockingObjects::open(&url)?;
        for row in &rows {
            cold::delete_home(&objects, row.number).map_err(failure)?;
        }
    }
    let line = |HomeRow { home, objects, bytes, written, kept, .. }: &HomeRow| {
        let outcome = if deletes { "deleted" } else { "unused" };
        let outcome = kept.map_or_else(|| outcome.to_owned(), |why| format!("kept, {why}"));
        let (objects, written) = (count(*objects, "object"), views::seconds(*written));
        format!("{url}/{home}: {objects}, {}, last written {written}: {outcome}", short_size(*bytes))
    };
    let text = rows.iter().map(line).reduce(|text, line| format!("{text}\n{line}"));
    let json = json!({ "url": url.to_string(), "deleted": deletes, "homes": rows });
    context.out.result(&json, text.as_deref().unwrap_or("all folders belong to members"))?;
    if deletes || rows.iter().all(|row| row.kept.is_some()) {
        return Ok(Exit::Ok);
    }
    message(
        "nothing was deleted, because a stopped copy or another cluster may need an unused folder. If its last write was \
         when one of your members left, delete it with `kvadmin cold prune HOME`",
    );
    Ok(Exit::Refused)
}

fn require_unused(home: &str, rows: &[HomeRow]) -> Result<(), Failure> {
    let refusal = match rows.iter().find(|row| row.home == home).map(|row| row.kept) {
        Some(None) => return Ok(()),
        Some(Some(why)) => Failure::error(why),
        None => Failure::new(Exit::NotFound, "`kvadmin cold prune` lists no such folder"),
    };
    Err(refusal.of(home).and("; nothing was deleted"))
}
