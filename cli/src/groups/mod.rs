//! Access to the groups of a store with ranges, for all commands.

pub mod members;
pub mod redundancy;
pub mod waiting;

use std::collections::BTreeMap;

use futures::future::LocalBoxFuture;
use kv_api::ranges::{FIRST_GROUP, GroupId, GroupStatus, KeySpan, PlannedMove, RangeCommand, StoreStatus};
use kv_client::Client;

use crate::context::{Context, first_answering};
use crate::exit::{Exit, Failure, failure_with_advice};
use crate::keys;
use crate::output::Base64;

/// Description of a store that has neither rules nor further groups.
pub const NO_RANGES: &str =
    "the store has no ranges: `kvadmin range allow` and `kvadmin group add` switch them on";

/// Returns the state of all groups.
///
/// # Errors
/// No node answers, or the store has no ranges.
#[inline(never)]
pub fn status(client: &Client) -> LocalBoxFuture<'_, Result<StoreStatus, Failure>> {
    Box::pin(async move { client.admin().store_status().await?.ok_or_else(|| Failure::error(NO_RANGES)) })
}

/// Makes the first group run a command.
///
/// # Errors
/// The group refuses, or does not answer.
#[inline(never)]
pub fn change(client: &Client, command: RangeCommand) -> LocalBoxFuture<'_, Result<(), Failure>> {
    Box::pin(async move { client.admin().change_ranges(command).await.map(drop).map_err(failure_of_change) })
}

/// Adds advice to the error of a command for the first group.
pub fn failure_of_change(error: kv_client::Error) -> Failure {
    failure_with_advice(error, "you can repeat the command")
}

/// Returns the groups that have answered.
pub fn answers(status: &StoreStatus) -> impl Iterator<Item = (GroupId, &GroupStatus)> {
    status.groups.iter().filter_map(|(group, answer)| Some((*group, answer.as_ref().ok()?)))
}

/// Returns the state of a group; `None` if it has not answered.
///
/// # Errors
/// There is no such group.
pub fn answer_of(status: &StoreStatus, group: GroupId) -> Result<Option<&GroupStatus>, Failure> {
    Ok(status.groups.get(&group).ok_or_else(|| no_such_group(group))?.as_ref().ok())
}

/// Returns the last move of each group that has answered. The start of any move changes the result.
pub fn last_moves(status: &StoreStatus) -> BTreeMap<GroupId, u64> {
    answers(status).map(|(group, answer)| (group, answer.last_move)).collect()
}

/// Returns the error for an unknown group.
pub fn no_such_group(group: GroupId) -> Failure {
    Failure::new(Exit::NotFound, format!("there is no group {group}: see `kvadmin group list`"))
}

/// Returns the addresses of a group. The first one answers, and has the identity that the map names.
///
/// # Errors
/// There is no such group, or none of its nodes answers.
pub async fn addresses_of(
    client: &Client,
    status: &StoreStatus,
    group: GroupId,
) -> Result<Vec<String>, Failure> {
    let mut addresses =
        status.map.settings.groups.get(&group).ok_or_else(|| no_such_group(group))?.addresses.clone();
    let first = first_answering(&client.of_group(group).await?, &addresses).await;
    let first = first.map_err(|failure| failure.of(format!("group {group}")))?;
    addresses.sort_by_key(|address| *address != first);
    Ok(addresses)
}

/// Makes the nodes of a group the endpoints of the command.
///
/// # Errors
/// There is no such group, or no node answers.
pub async fn enter(group: GroupId, context: &mut Context) -> Result<(), Failure> {
    let client = context.client()?;
    match client.admin().store_status().await? {
        None if group == FIRST_GROUP => {}
        None => return Err(no_such_group(group)),
        Some(status) if status.group == group => {}
        Some(status) => {
            refuse_restored_copy(&status, group)?;
            context.global.endpoints = addresses_of(&client, &status, group).await?;
        }
    }
    Ok(())
}

/// Keeps a command from reaching another group through a restored copy, whose map has the addresses of the originals.
fn refuse_restored_copy(status: &StoreStatus, group: GroupId) -> Result<(), Failure> {
    if answers(status).any(|(own, answer)| own == status.group && !answer.is_attached) {
        return Err(Failure::error(format!(
            "this node is a restored copy, and knows only the original of group {group}: use --endpoints"
        )));
    }
    Ok(())
}

/// Describes an interval. Its keys are complete, so that they can be typed back.
pub fn span_text(span: &KeySpan) -> String {
    let from = keys::format(&span.from);
    match &span.to {
        None if span.from.is_empty() => "all keys".into(),
        _ if *span == KeySpan::prefix(&span.from) => format!("prefix '{from}'"),
        None => format!("'{from}' until the end"),
        Some(to) => format!("'{from}' until '{}'", keys::format(to)),
    }
}

/// Returns an interval as JSON.
pub fn span_json(span: &KeySpan) -> serde_json::Value {
    serde_json::json!({ "from": Base64(&span.from), "until": span.to.as_deref().map(Base64) })
}

/// Describes a move.
pub fn move_text(PlannedMove { span, source, target }: &PlannedMove) -> String {
    match source == target {
        true => format!("keys that group {source} no longer owns"),
        false => format!("{} from group {source} to {target}", span_text(span)),
    }
}
