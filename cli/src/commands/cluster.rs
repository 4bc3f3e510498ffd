//! `cluster`: shows nodes and problems, and changes the leader and the members.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use kv_api::admin::{
    ClusterHealth, ClusterStatus, ContentsReport, DifferingRange, NodeStatus, Problem, Role,
};
use kv_api::members::{Member, MemberChange, MemberRole, MembersChange};
use kv_api::overview::problems_of_other_groups;
use kv_api::ranges::FIRST_GROUP;
use kv_client::{Admin, Client};
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::feeds::removal::Leaving;
use crate::args::{Change, Cluster};
use crate::context::Context;
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::groups::redundancy::GroupVoters;
use crate::keys;
use crate::output::{Align, TextTable};
use crate::progress::message;
use crate::question::confirm;
use crate::views::count;

/// Runs the command.
///
/// # Errors
/// No node answers.
pub async fn run(command: &Cluster, context: &mut Context) -> Result<Exit, Failure> {
    match command {
        Cluster::Status => status(context).await,
        Cluster::Health { ignore } => health(ignore, context).await,
        Cluster::Compare => compare(context).await,
        Cluster::RebuildNode { id } => rebuild_node(*id, context).await,
        Cluster::TrustClock { yes } => trust_clock(*yes, context).await,
        Cluster::TransferLeader { id, dry_run: false } => transfer_leader(*id, context).await,
        change => change_members(change, context).await,
    }
}

async fn compare(context: &mut Context) -> Result<Exit, Failure> {
    // With the short default deadline, so that the command fails soon if there is no leader.
    context.client()?.admin().members().await?;
    let compared = context.long_request(async |admin: Admin| admin.compare_contents().await).await?;
    let report = compared.map_err(|error| failure_with_advice(error, "run the command again"))?;
    let ContentsReport { nodes, keys, ranges, differing, has_majority, differences, .. } = &report;
    let list = |nodes: &[u64]| nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let describe = |DifferingRange { from, to, nodes, .. }: &DifferingRange| {
        let from = if from.is_empty() { "the first key".into() } else { keys::format(from) };
        let to = to.as_ref().map_or("the last key".into(), |to| format!("before {}", keys::format(to)));
        format!("differs: node {} from {from} to {to}", list(nodes))
    };
    let mut lines: Vec<String> = differences.iter().map(describe).collect();
    let result = if differing.is_empty() { "equal" } else { "not equal" };
    lines.push(format!(
        "nodes {}: {} in {}: {result}",
        list(nodes),
        count(*keys, "key"),
        count(*ranges, "range")
    ));
    match has_majority {
        true => {
            lines.extend(differing.iter().map(|id| format!("    run: kvadmin cluster rebuild-node {id}")))
        }
        false => lines.push("no majority of the nodes has equal contents: see docs/runbook.md".into()),
    }
    let range = |DifferingRange { from, to, nodes, .. }: &DifferingRange| json!({ "from": BASE64.encode(from), "to": to.as_ref().map(|to| BASE64.encode(to)), "nodes": nodes });
    let document = json!({
        "nodes": nodes,
        "keys": keys,
        "ranges": ranges,
        "differing": differing,
        "has_majority": has_majority,
        "differences": differences.iter().map(range).collect::<Vec<_>>(),
    });
    context.out.result(&document, &lines.join("\n"))?;
    Ok(if differing.is_empty() { Exit::Ok } else { Exit::Unhealthy })
}

async fn rebuild_node(id: u64, context: &mut Context) -> Result<Exit, Failure> {
    let rebuilt = context.long_request(async |admin: Admin| admin.rebuild_node(id).await).await?;
    let advice = "the rebuild may go on: see `kvadmin cluster status`";
    rebuilt.map_err(|error| failure_with_advice(error, advice))?;
    context.out.result(&json!({ "rebuilt": id }), &format!("node {id} has the data of the leader"))?;
    Ok(Exit::Ok)
}

async fn trust_clock(yes: bool, context: &mut Context) -> Result<Exit, Failure> {
    if !yes {
        message("first check `date` on the leader: log time never goes back");
        confirm("delete all that has expired by the clock of the leader").await?;
    }
    context.client()?.admin().trust_clock().await?;
    context.out.result(&json!({ "trusted": true }), "the cluster has adopted the clock of its leader")?;
    Ok(Exit::Ok)
}

fn failure_of_change(error: kv_client::Error) -> Failure {
    match error.may_have_happened() {
        true => failure_with_advice(error, "ask `kvadmin cluster status` before you repeat the command"),
        false => error.into(),
    }
}

async fn transfer_leader(id: u64, context: &mut Context) -> Result<Exit, Failure> {
    context.client()?.admin().transfer_leader(id).await.map_err(failure_of_change)?;
    context.out.result(&json!({ "leader_id": id }), &format!("node {id} leads"))?;
    Ok(Exit::Ok)
}

async fn status(context: &mut Context) -> Result<Exit, Failure> {
    /// The document of `-o json`.
    #[derive(Serialize)]
    struct StatusJson<'a> {
        cluster_id: &'a str,
        leader_id: Option<u64>,
        nodes: Vec<NodeJson<'a>>,
        problems: &'a [Problem],
    }
    #[derive(Serialize)]
    struct NodeJson<'a> {
        #[serde(flatten)]
        node: &'a NodeStatus,
        version: Option<&'a String>,
    }
    let client = context.client()?;
    let ask = async |admin: Admin| admin.cluster_status().await;
    let status = context.ask_each(&client, ask, has_leader_and_majority);
    let ask = async |admin: Admin| admin.cluster_health().await;
    let health = context.ask_each(&client, ask, is_current);
    let (status, health, versions) = futures::future::join3(status, health, versions(&client)).await;
    let status = status?;
    let health = health?;
    let is_member = !is_removed(&health);
    let problems = health.problems;
    if context.out.is_json() {
        let ClusterStatus { cluster_id, leader_id, nodes, .. } = &status;
        let nodes = nodes.iter().map(|node| NodeJson { node, version: versions.get(&node.id) }).collect();
        context.out.json(&StatusJson { cluster_id, leader_id: *leader_id, nodes, problems: &problems })?;
    } else {
        show_nodes(&status, context)?;
        show_versions(&versions, context)?;
        show_problems(&problems, context)?;
    }
    // A cluster with one member down can still work. This command then succeeds, and `cluster health` fails.
    let is_working = status.leader_id.is_some()
        && is_member
        && !problems.iter().any(|problem| problem.kind == "no-quorum");
    Ok(if is_working { Exit::Ok } else { Exit::Unhealthy })
}

/// Returns the version of each member that has told it. A slow node gives none, and the status is still shown.
async fn versions(client: &Client) -> BTreeMap<u64, String> {
    const WAIT_MAX: Duration = Duration::from_secs(2);
    let admin = client.admin();
    let recount = false;
    let Ok(Ok(overview)) = timeout(WAIT_MAX, admin.read_overview(recount)).await else {
        return BTreeMap::new();
    };
    overview.members.into_iter().filter_map(|member| Some((member.id, member.version?))).collect()
}

async fn health(ignored_kinds: &[String], context: &mut Context) -> Result<Exit, Failure> {
    /// The document of `-o json`.
    #[derive(Serialize)]
    struct HealthJson<'a> {
        healthy: bool,
        #[serde(flatten)]
        health: &'a ClusterHealth,
        notices: &'a [Problem],
    }
    let ask = async |admin: Admin| admin.cluster_health().await;
    let client = context.client()?;
    let health = context.ask_each(&client, ask, is_current);
    let (health, notices) = futures::future::join(health, client.admin().notices()).await;
    let mut health = health?;
    let mut notices = match notices {
        // The problems matter most when nodes answer badly, and the command fails anyway.
        Err(error) if health.problems.iter().any(|problem| !ignored_kinds.contains(&problem.kind)) => {
            message(&format!("the node has not told its notes: {error}"));
            Vec::new()
        }
        notices => notices?,
    };
    if context.global.group.is_none()
        && let Some(store) = client.admin().store_status().await?
    {
        health.problems.extend(store.problems.iter().cloned().chain(problems_of_other_groups(&store)));
        notices.extend(GroupVoters::ask(&client, Some(&store)).await?.notices());
        if !notices.iter().any(is_about_feed) {
            notices.extend(notices_of_feeds(&client).await);
        }
    }
    notices.extend(health.problems.extract_if(.., |problem| ignored_kinds.contains(&problem.kind)));
    let healthy = health.problems.is_empty();
    if context.out.is_json() {
        context.out.json(&HealthJson { healthy, health: &health, notices: &notices })?;
    } else {
        context.out.line(&head(&health.cluster_id, health.leader_id))?;
        show_problems(&health.problems, context)?;
        if healthy {
            context.out.line("healthy")?;
        }
        for note in notes(&notices) {
            context.out.text(&format!("note: {note}"))?;
        }
    }
    Ok(if healthy { Exit::Ok } else { Exit::Unhealthy })
}

fn is_about_feed(notice: &Problem) -> bool {
    notice.kind.starts_with("feed-")
}

/// Asks the first group, which alone knows the feeds. If it does not answer, that is a problem already.
async fn notices_of_feeds(client: &Client) -> Vec<Problem> {
    const WAIT_MAX: Duration = Duration::from_secs(3);
    let asking = async { client.of_group(FIRST_GROUP).await?.admin().notices().await };
    let Ok(Ok(notices)) = timeout(WAIT_MAX, asking).await else { return Vec::new() };
    notices.into_iter().filter(is_about_feed).collect()
}

/// Returns the lines for these notices. Each bucket can have some, so only the first ones of each such kind get a line.
fn notes(notices: &[Problem]) -> Vec<String> {
    const SHOWN_MAX: usize = 3;
    let mut counts = BTreeMap::<&str, usize>::new();
    let mut lines = Vec::new();
    for Problem { node, kind, message, .. } in notices {
        let count = counts.entry(kind).or_default();
        *count += usize::from(node.is_none());
        if *count <= SHOWN_MAX {
            lines.push(message.clone());
        }
    }
    for (kind, count) in counts.into_iter().filter(|(_, count)| *count > SHOWN_MAX) {
        lines.push(format!("{} more of the kind {kind}: `-o json` lists all", count - SHOWN_MAX));
    }
    lines
}

/// Returns true if there is a leader, and most nodes answer. The leader alone proves nothing: a node that was just
/// removed still names its last leader, but the other nodes do not answer it.
fn has_leader_and_majority(status: &ClusterStatus) -> bool {
    let answering = status.nodes.iter().filter(|node| node.role != Role::Down).count();
    status.leader_id.is_some() && 2 * answering > status.nodes.len()
}

/// Returns true if the answering node knows a leader, has joined the cluster, and was not removed from it.
fn is_current(health: &ClusterHealth) -> bool {
    let is_joining = |problem: &Problem| problem.node == Some(health.node_id) && problem.kind == "joining";
    health.leader_id.is_some() && !is_removed(health) && !health.problems.iter().any(is_joining)
}

/// Returns true if the answering node was removed from the cluster: it reports itself as a stranger.
fn is_removed(health: &ClusterHealth) -> bool {
    health.problems.iter().any(|problem| problem.node == Some(health.node_id) && problem.kind == "stranger")
}

fn show_problems(problems: &[Problem], context: &mut Context) -> Result<(), Failure> {
    for Problem { kind, message, command, .. } in problems {
        context.out.text(&format!("{kind}: {message}"))?;
        if let Some(command) = command {
            context.out.line(&format!("    run: {command}"))?;
        }
    }
    Ok(())
}

fn head(cluster_id: &str, leader_id: Option<u64>) -> String {
    let leader = leader_id.map_or_else(|| "none".to_owned(), |id| id.to_string());
    format!("cluster {cluster_id}  leader {leader}")
}

fn show_nodes(status: &ClusterStatus, context: &mut Context) -> Result<(), Failure> {
    context.out.line(&head(&status.cluster_id, status.leader_id))?;
    let numbers = ["TERM", "FIRST", "LAST", "COMMITTED", "APPLIED", "FLUSHED"];
    let numbers = numbers.map(|name| (name, Align::Right));
    let columns = [("ID", Align::Right), ("ADDR", Align::Left), ("ROLE", Align::Left)];
    let mut table = TextTable::new(&[&columns[..], &numbers[..]].concat());
    for node in &status.nodes {
        table.row(&mut context.out, row(node, status.leader_id))?;
    }
    table.end(&mut context.out)
}

/// Shows one line for each version. A further column would not fit into 80 characters.
fn show_versions(versions: &BTreeMap<u64, String>, context: &mut Context) -> Result<(), Failure> {
    let mut nodes_by_version = BTreeMap::<&str, Vec<String>>::new();
    for (id, version) in versions {
        nodes_by_version.entry(version).or_default().push(id.to_string());
    }
    nodes_by_version.iter().try_for_each(|(version, nodes)| {
        context.out.text(&format!("version {}: node {}", keys::format(version.as_bytes()), nodes.join(", ")))
    })
}

fn row(node: &NodeStatus, leader_id: Option<u64>) -> Vec<String> {
    let NodeStatus { id, addr, role, term, first_log, last_log, committed, applied, flushed, .. } = node;
    // A node learns only from the next leader that it no longer leads.
    let role = if *role == Role::Leader && leader_id != Some(*id) { "leader, cut off" } else { role.name() };
    let mut cells = vec![id.to_string(), addr.clone(), role.to_owned()];
    cells.extend([term, first_log, last_log, committed, applied, flushed].map(u64::to_string));
    cells
}

/// Interval at which `--wait` reads the members.
const INTERVAL: Duration = Duration::from_millis(250);
/// Time for which a member may have an unexpected role before `--wait` fails.
const UNDONE_AFTER: Duration = Duration::from_secs(5);
/// Default deadline of `--wait`: a new member may need hours to copy all data.
const WAIT_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// The document of `-o json`.
#[derive(Serialize)]
struct MembersJson<'a> {
    changed: bool,
    before: &'a [Member],
    after: &'a [Member],
    #[serde(flatten)]
    replaced: Option<Replaced<'a>>,
}

/// Fields that only `replace-node` prints. Its first version printed no others, so scripts may rely on them.
#[derive(Serialize)]
struct Replaced<'a> {
    replaced: u64,
    node: u64,
    address: &'a str,
}

/// Makes the change, or only shows it with `--dry-run`.
async fn change_members(command: &Cluster, context: &mut Context) -> Result<Exit, Failure> {
    let Some((change, Change { dry_run, wait })) = requested_change(command) else { return Ok(Exit::Usage) };
    let admin = context.client()?.admin();
    if let MemberChange::Remove { id: leaving } | MemberChange::Replace { old: leaving, .. } = change {
        // The preview makes each refusal come before the wait.
        let planned = admin.change_members(&change, true).await.map_err(failure_of_change)?;
        if let Some(leaving) = planned.before.iter().find(|member| member.id == leaving).map(Leaving::Node) {
            if !dry_run {
                leaving.wait_for_feeds(context).await?;
            } else if let Some(why) = leaving.obstacle(&context.client()?).await? {
                message(&format!("{why}; the change would wait for them"));
            }
        }
    }
    let done = admin.change_members(&change, dry_run).await.map_err(failure_of_change)?;
    if !context.out.is_json() {
        // Shown before the wait, because the user may have to start the new node now.
        show(&change, &done, dry_run, context)?;
    }
    if wait {
        let deadline = Instant::now() + context.global.timeout.unwrap_or(WAIT_MAX);
        let mut differs_since: Option<Instant> = None;
        loop {
            match state(&change, &done.after, &admin.members().await?) {
                State::Complete => break,
                State::UnderWay => differs_since = None,
                State::Undone => {
                    // The answer may be that of a node that has not applied the change yet. So only an
                    // unexpected role that stays is an error.
                    if differs_since.get_or_insert_with(Instant::now).elapsed() > UNDONE_AFTER {
                        return Err(Failure::error(
                            "another command has changed the same node at the same time",
                        ));
                    }
                }
            }
            if Instant::now() >= deadline {
                let message = "the change is recorded, but nodes that join have not caught up yet: see \
                     kvadmin cluster health";
                return Err(Failure::error(message));
            }
            sleep(INTERVAL).await;
        }
    }
    if context.out.is_json() {
        show(&change, &done, dry_run, context)?;
    } else if wait {
        context.out.line("done")?;
    }
    Ok(Exit::Ok)
}

/// Progress of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The member has the planned role.
    Complete,
    /// The member has not caught up yet, and has no vote.
    UnderWay,
    /// The member has another role.
    Undone,
}

/// Compares the role of the changed member with the planned one. Other members may join or leave meanwhile.
fn state(change: &MemberChange, after: &[Member], now: &[Member]) -> State {
    let id = match change {
        MemberChange::Replace { new, .. } => new,
        MemberChange::Add { id, .. }
        | MemberChange::Promote { id }
        | MemberChange::Demote { id }
        | MemberChange::Remove { id }
        | MemberChange::TransferLeader { id } => id,
    };
    let role = |members: &[Member]| members.iter().find(|member| member.id == *id).map(|member| member.role);
    match (role(after), role(now)) {
        (planned, current) if planned == current => State::Complete,
        (Some(MemberRole::Voter), Some(MemberRole::Joining)) => State::UnderWay,
        _ => State::Undone,
    }
}

/// Returns the requested change, with its options; `None` if the command changes no members.
fn requested_change(command: &Cluster) -> Option<(MemberChange, Change)> {
    Some(match command {
        Cluster::AddNode { id, address, learner, change } => {
            (MemberChange::Add { id: *id, addr: address.clone(), learner: *learner }, *change)
        }
        Cluster::Promote { id, change } => (MemberChange::Promote { id: *id }, *change),
        Cluster::Demote { id, change } => (MemberChange::Demote { id: *id }, *change),
        Cluster::RemoveNode { id, change } => (MemberChange::Remove { id: *id }, *change),
        Cluster::ReplaceNode { old, new, address, change } => {
            (MemberChange::Replace { old: *old, new: *new, addr: address.clone() }, *change)
        }
        Cluster::TransferLeader { id, dry_run } => {
            (MemberChange::TransferLeader { id: *id }, Change { dry_run: *dry_run, wait: false })
        }
        Cluster::Compare
        | Cluster::RebuildNode { .. }
        | Cluster::Status
        | Cluster::Health { .. }
        | Cluster::TrustClock { .. } => return None,
    })
}

fn show(
    change: &MemberChange,
    done: &MembersChange,
    dry_run: bool,
    context: &mut Context,
) -> Result<(), Failure> {
    let MembersChange { before, after, .. } = done;
    if context.out.is_json() {
        let replaced = match change {
            MemberChange::Replace { old, new, addr } => {
                Some(Replaced { replaced: *old, node: *new, address: addr })
            }
            _ => None,
        };
        return context.out.json(&MembersJson {
            changed: !dry_run && before != after,
            before,
            after,
            replaced,
        });
    }
    if dry_run && let MemberChange::TransferLeader { id } = change {
        return context.out.line(&format!("nothing was changed; node {id} can become the leader"));
    }
    if dry_run {
        context.out.line("nothing was changed; the change would be:")?;
    }
    let mut table = TextTable::new(&[
        ("ID", Align::Right),
        ("ADDR", Align::Left),
        ("BEFORE", Align::Left),
        ("AFTER", Align::Left),
    ]);
    let mut ids: Vec<u64> = before.iter().chain(after).map(|member| member.id).collect();
    ids.sort_unstable();
    ids.dedup();
    for id in ids {
        let find = |members: &[Member]| members.iter().find(|member| member.id == id).cloned();
        let (was, is) = (find(before), find(after));
        let addr = is.as_ref().or(was.as_ref()).map(|member| member.addr.clone()).unwrap_or_default();
        let role =
            |member: Option<Member>| member.map_or("-", |member| member_role_name(member.role)).to_owned();
        table.row(&mut context.out, vec![id.to_string(), addr, role(was), role(is)])?;
    }
    table.end(&mut context.out)?;
    let (spare_before, spare_after) = (spare(before), spare(after));
    context
        .out
        .line(&format!("number of voters that may fail: {spare_before} before, {spare_after} after"))?;
    match change {
        _ if dry_run => Ok(()),
        MemberChange::Add { id, .. } if before == after => context.out.text(&format!(
            "node {id} is a member already: if it does not run, start it with its data directory"
        )),
        MemberChange::Add { id, addr, learner: true } => context.out.text(&format!(
            "if node {id} at {addr} does not run yet, start it with an empty data directory and --join"
        )),
        MemberChange::Add { id, addr, .. } | MemberChange::Replace { new: id, addr, .. } => {
            context.out.text(&format!(
                "if node {id} at {addr} does not run yet, start it with an empty data directory and --join, \
                 or with its old flags; it gets its vote once it has caught up"
            ))
        }
        _ => Ok(()),
    }
}

/// Number of voters that can fail while a majority remains.
fn spare(members: &[Member]) -> usize {
    let voters = members.iter().filter(|member| member.role == MemberRole::Voter).count();
    voters.saturating_sub(1) / 2
}

fn member_role_name(role: MemberRole) -> &'static str {
    match role {
        MemberRole::Voter => "voter",
        MemberRole::Learner => "learner",
        MemberRole::Joining => "joining",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a line for each of 1,000 buckets; a kind that is left out; a node that is.
    #[test]
    fn notes_of_many_buckets_are_summed_up() {
        let notice = |node, kind: &str| Problem::new(node, kind, kind.into());
        let of_buckets = (0..1_000).flat_map(|_| ["public-bucket", "quota"].map(|kind| notice(None, kind)));
        let of_nodes = (1..=5).map(|id| notice(Some(id), "gc-paused"));
        let lines = notes(&Vec::from_iter(of_buckets.chain(of_nodes).chain([notice(None, "settings-lost")])));
        assert_eq!(lines.len(), 2 * (3 + 1) + 5 + 1, "{lines:?}");
        assert_eq!(lines.last().expect("a line"), "997 more of the kind quota: `-o json` lists all");
    }

    #[test]
    fn names_of_roles_are_those_of_the_json_form() {
        for role in [Role::Leader, Role::Follower, Role::Candidate, Role::Learner, Role::Down] {
            assert_eq!(serde_json::to_value(role).expect("JSON"), role.name());
        }
    }

    #[test]
    fn json_of_the_status_has_the_documented_fields() {
        let node = kv_api::report!(NodeStatus {
            id: 1,
            addr: "127.0.0.1:7400".into(),
            role: Role::Leader,
            term: 2,
            first_log: 3,
            last_log: 9,
            committed: 8,
            applied: 7,
            flushed: 6,
            log_time: 5,
        });
        let status =
            kv_api::report!(ClusterStatus { cluster_id: "ab".into(), leader_id: None, nodes: vec![node] });
        let json = serde_json::to_value(&status).expect("JSON");
        assert!(json["leader_id"].is_null());
        let node = &json["nodes"][0];
        assert_eq!(
            (&node["id"], &node["addr"], &node["role"]),
            (&1.into(), &"127.0.0.1:7400".into(), &"leader".into())
        );
        assert_eq!((&node["last_log"], &node["applied"]), (&9.into(), &7.into()));
    }
}
