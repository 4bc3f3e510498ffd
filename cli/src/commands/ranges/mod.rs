//! `group` and `range`: change and show the groups of a store, and the keys that each owns.

mod lists;
mod moves;

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_api::overview::short_size;
use kv_api::ranges::{GroupId, RangeCommand, StoreSettings, UnitRule};
use kv_client::Client;
use serde_json::{Value, json};

use crate::args::{GroupAction, Key, RangeAction};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::Base64;
use crate::{groups, keys};

/// Runs `group`.
///
/// # Errors
/// The store refuses, or no node answers.
pub async fn group(action: GroupAction, context: &mut Context) -> Result<Exit, Failure> {
    let (command, json, text) = match action {
        GroupAction::List => return lists::groups(context).await,
        GroupAction::Attach { addresses, lost, accept_loss } => {
            return attach(addresses, lost, accept_loss, context).await;
        }
        GroupAction::Drain { number, undo: false, no_wait } => {
            return moves::drain(number, !no_wait, context).await;
        }
        GroupAction::Drain { number, .. } => (
            RangeCommand::Drain(number, false),
            json!({ "group": number, "draining": false, "complete": false }),
            format!("group {number} takes keys again"),
        ),
        GroupAction::Add { number, address } => (
            RangeCommand::AddGroup(number, address.clone()),
            json!({ "added": number, "address": address }),
            format!("the cluster at {address} is group {number}"),
        ),
        GroupAction::Remove { number } => (
            RangeCommand::RemoveGroup(number),
            json!({ "removed": number }),
            format!("removed group {number}: you can stop its nodes, and delete their data directories"),
        ),
    };
    change(command, &json, &text, context).await
}

/// Runs `range`.
///
/// # Errors
/// The store refuses, or no node answers.
pub async fn range(action: RangeAction, context: &mut Context) -> Result<Exit, Failure> {
    let (command, json, text) = match action {
        RangeAction::List => return lists::ranges(context).await,
        RangeAction::Plan => return lists::plan(context).await,
        RangeAction::Move(args) => return moves::move_keys(args, context).await,
        RangeAction::Allow { prefix, depth, enforce } => {
            return allow(prefix.0.into(), depth, enforce, context).await;
        }
        RangeAction::Forbid { prefix: Key(prefix) } => (
            RangeCommand::Forbid(prefix.clone().into()),
            json!({ "forbidden": Base64(&prefix) }),
            format!("removed the rule '{}'", keys::format(&prefix)),
        ),
        RangeAction::Pin { prefix: Key(prefix), to } => (
            RangeCommand::Pin(prefix.clone().into(), Some(to)),
            json!({ "prefix": Base64(&prefix), "group": to }),
            format!("pinned '{}' to group {to}; the planner moves its keys there", keys::format(&prefix)),
        ),
        RangeAction::Unpin { prefix: Key(prefix) } => (
            RangeCommand::Pin(prefix.clone().into(), None),
            json!({ "prefix": Base64(&prefix), "group": null }),
            format!("removed the pin '{}'", keys::format(&prefix)),
        ),
        RangeAction::Abort => (
            RangeCommand::Abort,
            json!({ "aborted": true }),
            "aborted all moves before their hand-over; `kvadmin range pause` prevents new ones".into(),
        ),
        RangeAction::Pause => (
            RangeCommand::Pause(true),
            json!({ "paused": true }),
            "the planner is paused; running moves continue".into(),
        ),
        RangeAction::Resume => {
            (RangeCommand::Pause(false), json!({ "paused": false }), "the planner runs".into())
        }
        RangeAction::Limit { rate } => (
            RangeCommand::Limit(rate),
            json!({ "bytes_per_second_max": rate }),
            format!("each move sends at most {}/s", short_size(rate)),
        ),
    };
    change(command, &json, &text, context).await
}

async fn change(
    command: RangeCommand,
    json: &Value,
    text: &str,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let client = context.client()?;
    refuse_without_effect(&client, &command).await?;
    groups::change(&client, command).await?;
    context.out.result(json, text)?;
    Ok(Exit::Ok)
}

/// Refuses a slip that nodes accept, because they cannot tell it from a repeated request.
async fn refuse_without_effect(client: &Client, command: &RangeCommand) -> Result<(), Failure> {
    let missing = |what: &str, prefix: &[u8]| {
        let why = format!(
            "there is no {what} with the prefix '{}': see `kvadmin range list`",
            keys::format(prefix)
        );
        Failure::new(Exit::NotFound, why)
    };
    Err(match command {
        RangeCommand::AddGroup(group, address)
            if settings(client)
                .await?
                .groups
                .get(group)
                .is_some_and(|known| known.addresses.contains(address)) =>
        {
            Failure::error(format!("{address} is already in group {group}: see `kvadmin group list`"))
        }
        RangeCommand::RemoveGroup(group) if !settings(client).await?.groups.contains_key(group) => {
            groups::no_such_group(*group)
        }
        RangeCommand::Forbid(prefix)
            if settings(client).await?.rules.0.iter().all(|rule| rule.prefix != prefix) =>
        {
            missing("rule", prefix)
        }
        RangeCommand::Pin(prefix, None)
            if settings(client).await?.pins.iter().all(|(pinned, _)| pinned != prefix) =>
        {
            missing("pin", prefix)
        }
        _ => return Ok(()),
    })
}

async fn settings(client: &Client) -> Result<StoreSettings, Failure> {
    Ok(client.admin().store_status().await?.unwrap_or_default().map.settings)
}

async fn allow(
    prefix: Bytes,
    depth: Option<u8>,
    is_enforced: bool,
    context: &mut Context,
) -> Result<Exit, Failure> {
    // `--enforce` alone must switch on the rule that was tried, not one with smaller units.
    let rules = settings(&context.client()?).await?.rules;
    let before = rules.0.iter().find(|rule| rule.prefix == prefix).map(|rule| rule.depth);
    let rule = UnitRule { prefix, depth: depth.or(before).unwrap_or_default(), is_enforced };
    let (json, mut text) = (lists::rule_json(&rule), lists::rule_text(&rule));
    text.push_str(&keys::wildcard_hint(&rule.prefix));
    if !is_enforced {
        text.push_str("\n`kvadmin range list` counts the requests that it would refuse.");
        text.push_str("\nIf there are none, repeat this command with --enforce.");
    }
    change(RangeCommand::Allow(rule), &json, &text, context).await
}

async fn attach(
    named: Vec<(GroupId, String)>,
    lost: Vec<GroupId>,
    accepts_loss: bool,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let mut addresses = BTreeMap::new();
    for (group, address) in named {
        if addresses.insert(group, address).is_some() {
            return Err(Failure::new(
                Exit::Usage,
                format!("group {group} is named twice: one address is enough"),
            ));
        }
    }
    let command = RangeCommand::Attach { addresses, lost: lost.into_iter().collect(), accepts_loss };
    change(command, &json!({ "attached": true }), "all groups are attached", context).await
}
