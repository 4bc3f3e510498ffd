//! `group` and `range`: change and show the groups of a store, and the keys that each owns.

mod attach;
mod lists;
mod moves;

use bytes::Bytes;
use kv_api::overview::short_size;
use kv_api::ranges::{FIRST_GROUP, GroupId, RangeCommand, StoreSettings, UnitRule};
use kv_client::Client;
use serde_json::{Value, json};

use crate::args::{GroupAction, Key, RangeAction};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::groups::redundancy::GroupVoters;
use crate::output::Base64;
use crate::progress::message;
use crate::question::confirm;
use crate::{groups, keys};

/// Said before each key becomes a unit.
const UNITS_NOTICE: &str = "with this rule, a batch or a transaction may have only one key, and a scan cannot read a past revision, \
                            unless a rule of `kvadmin range allow PREFIX` covers their keys. S3 needs none of these";

/// Runs `group`.
///
/// # Errors
/// The store refuses, or no node answers.
pub async fn group(action: GroupAction, context: &mut Context) -> Result<Exit, Failure> {
    let (command, json, text) = match action {
        GroupAction::List => return lists::groups(context).await,
        GroupAction::Attach { addresses, lost, accept_loss } => {
            return attach::run(addresses, lost, accept_loss, context).await;
        }
        GroupAction::Drain { number, undo: false, no_wait } => {
            return moves::drain(number, !no_wait, context).await;
        }
        GroupAction::Drain { number, .. } => (
            RangeCommand::Drain(number, false),
            json!({ "group": number, "draining": false, "complete": false }),
            format!("group {number} takes keys again"),
        ),
        GroupAction::Add { number, address, spread, yes } => {
            if !yes {
                confirm_if_small(number, &address, context).await?;
            }
            return add(number, address, spread, context).await;
        }
        GroupAction::Remove { number } => {
            super::feeds::removal::Leaving::Group(number).wait_for_feeds(context).await?;
            (
                RangeCommand::RemoveGroup(number),
                json!({ "removed": number }),
                format!("removed group {number}: you can stop its nodes, and delete their data directories"),
            )
        }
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
        RangeAction::Allow { prefix: Some(Key(prefix)), depth, enforce, .. } => {
            return allow(prefix.into(), depth, enforce, context).await;
        }
        RangeAction::Allow { prefix: None, .. } => {
            message(UNITS_NOTICE);
            (RangeCommand::AllowAll, lists::rule_json(&UnitRule::ALL), lists::rule_text(&UnitRule::ALL))
        }
        RangeAction::Forbid { prefix: None, .. } => (
            RangeCommand::Forbid(Bytes::new()),
            json!({ "forbidden": Base64(&[]) }),
            "removed the rule for all keys".into(),
        ),
        RangeAction::Forbid { prefix: Some(Key(prefix)), .. } => (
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
    if let RangeCommand::Allow(UnitRule { prefix, .. }) | RangeCommand::Pin(prefix, Some(_)) = command {
        keys::check_prefix(client, prefix).await?;
    }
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
            match prefix.is_empty() {
                true => {
                    Failure::new(Exit::NotFound, "there is no rule for all keys: see `kvadmin range list`")
                }
                false => missing("rule", prefix),
            }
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

/// Asks before keys may move to a new group that tolerates fewer failures than their present one.
async fn confirm_if_small(number: GroupId, address: &str, context: &Context) -> Result<(), Failure> {
    let client = context.client()?;
    let store = client.admin().store_status().await?;
    // The command then adds no group.
    if number == FIRST_GROUP || store.as_ref().is_some_and(|store| store.groups.contains_key(&number)) {
        return Ok(());
    }
    let voters = client.admin().voters_at(address).await?;
    let Some(weakness) = GroupVoters::ask(&client, store.as_ref()).await?.weakness(number, voters) else {
        return Ok(());
    };
    message(&weakness);
    confirm("add this group nevertheless").await
}

async fn add(
    number: GroupId,
    address: String,
    spreads: bool,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let client = context.client()?;
    let command = RangeCommand::AddGroup(number, address.clone());
    // With --spread, a repetition may have the second step to do.
    if spreads {
        message(UNITS_NOTICE);
    } else {
        refuse_without_effect(&client, &command).await?;
    }
    // The group first: if its address is wrong, batches still work.
    groups::change(&client, command).await?;
    let mut text = format!("the cluster at {address} is group {number}");
    if spreads {
        let failed = |failure: Failure| failure.of(format!("{text}, but --spread has failed"));
        groups::change(&client, RangeCommand::AllowAll).await.map_err(failed)?;
        text.push_str("\nThe planner now moves keys to it: see `kvadmin group list`.");
    } else if settings(&client).await?.rules.enforced().0.is_empty() {
        text.push_str("\nNo keys can move to it yet. To allow that, run `kvadmin range allow --all`.");
    }
    context.out.result(&json!({ "added": number, "address": address }), &text)?;
    Ok(Exit::Ok)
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
    if !is_enforced {
        text.push_str("\n`kvadmin range list` counts the requests that it would refuse.");
        text.push_str("\nIf there are none, repeat this command with --enforce.");
    }
    change(RangeCommand::Allow(rule), &json, &text, context).await
}
