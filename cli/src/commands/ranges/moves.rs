//! `range move` and `group drain`, which wait for their moves.

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kv_api::overview::running_moves;
use kv_api::ranges::{FIRST_GROUP, GroupId, GroupStatus, KeySpan, RangeCommand, SpanSet, StoreStatus};
use kv_client::Client;
use serde_json::json;

use crate::args::{Key, MoveKeys};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::groups::waiting::{MoveWait, holding_planner};
use crate::groups::{self, answer_of, answers, last_moves, span_json, span_text};
use crate::keys::{self, Range};

/// Number of moves without a result after which a drain fails, if the planner repeats them faster than they are seen to end.
const FUTILE_MOVES_MAX: u32 = 3;

pub(super) async fn move_keys(args: MoveKeys, context: &mut Context) -> Result<Exit, Failure> {
    let (bytes, target) = (|key: Option<Key>| key.map(|key| key.0), args.to);
    let prefix = bytes(args.prefix).unwrap_or_default();
    let range = Range::prefix(&prefix).within(bytes(args.from), bytes(args.until));
    let Some((from, to)) = range.bounds() else {
        return Err(Failure::new(
            Exit::Usage,
            "this range is empty: --from is not before --until, or outside --prefix",
        ));
    };
    let (span, client) = (KeySpan { from: from.into(), to: to.map(Into::into) }, context.client()?);
    keys::check_prefix(&client, &prefix).await?;
    let status = groups::status(&client).await?;
    let is_there = answer_of(&status, target)?.is_some_and(|group| group.owned.covers(&span));
    if args.no_wait {
        require_one_part(&status, &span, target)?;
        groups::change(&client, RangeCommand::Move(span.clone(), target)).await?;
    } else {
        holding_planner(&client, move_all(&client, &span, target, MoveWait::new(context))).await?;
    }
    let complete = is_there || !args.no_wait;
    let text = match complete {
        true => format!("group {target} owns {}", span_text(&span)),
        false => format!("a move to group {target} has begun: see `kvadmin range list`"),
    };
    context.out.result(&json!({ "keys": span_json(&span), "group": target, "complete": complete }), &text)?;
    Ok(Exit::Ok)
}

/// Refuses keys that need several moves: the store begins only the first one, and this command the others.
fn require_one_part(status: &StoreStatus, span: &KeySpan, target: GroupId) -> Result<(), Failure> {
    let placement = status.map.placement();
    match placement.iter().filter(|(own, owner)| *owner != target && own.overlap(span).is_some()).count() {
        0 | 1 => Ok(()),
        parts => Err(Failure::error(format!(
            "nothing was moved: these keys are in {parts} ranges, which move one after the other; leave out --no-wait"
        ))),
    }
}

/// Moves one part after the other, and waits until the sources have deleted their copies.
#[inline(never)]
fn move_all<'a>(
    client: &'a Client,
    span: &'a KeySpan,
    target: GroupId,
    mut wait: MoveWait,
) -> LocalBoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        // Source and first key of the last part that was seen moving.
        let mut begun = None;
        loop {
            let status = groups::status(client).await?;
            let receiver = answer_of(&status, target)?;
            let is_moving = running_moves(&status).iter().any(|running| {
                running.planned.target == target && running.planned.span.overlap(span).is_some()
            });
            if receiver.is_some_and(|receiver| receiver.owned.covers(span)) && !is_moving {
                return Ok(());
            }
            if let Some(receiver) = receiver
                && let Some((source, sender, key)) = next_part(&status, span, receiver)
            {
                let part = Some((source, key.clone()));
                match &sender.moving {
                    Some(running)
                        if running.planned.target == target && running.planned.span.contains(&key) =>
                    {
                        begun = part
                    }
                    None if begun == part => return Err(aborted(source, sender)),
                    None if receiver.moving.is_none() && begin(client, span, target, &status).await? => {
                        begun = part
                    }
                    _ => {}
                }
            }
            wait.pause(&status, &[]).await?;
        }
    })
}

/// Returns the first key that the receiver lacks, after number and state of its owner.
fn next_part<'s>(
    status: &'s StoreStatus,
    span: &KeySpan,
    receiver: &GroupStatus,
) -> Option<(GroupId, &'s GroupStatus, Bytes)> {
    let key = SpanSet::from(span.clone()).without(&receiver.owned).spans().first()?.from.clone();
    let (source, sender) = answers(status).find(|(_, group)| group.owned.contains(&key))?;
    Some((source, sender, key))
}

/// Begins a move. Returns false if another one has begun since `before`, which may be the reason of a refusal.
async fn begin(
    client: &Client,
    span: &KeySpan,
    target: GroupId,
    before: &StoreStatus,
) -> Result<bool, Failure> {
    let Err(refusal) = groups::change(client, RangeCommand::Move(span.clone(), target)).await else {
        return Ok(true);
    };
    let is_overtaken = |now: StoreStatus| last_moves(&now) != last_moves(before);
    if groups::status(client).await.is_ok_and(is_overtaken) { Ok(false) } else { Err(refusal) }
}

fn aborted(source: GroupId, sender: &GroupStatus) -> Failure {
    let why = sender.last_abort.as_deref().unwrap_or("the log of its leader has the reason");
    Failure::error(format!("the move was aborted, and group {source} keeps these keys: {why}"))
}

pub(super) async fn drain(group: GroupId, waits: bool, context: &mut Context) -> Result<Exit, Failure> {
    let client = context.client()?;
    let before = answer_of(&groups::status(&client).await?, group)?.cloned().unwrap_or_default();
    groups::change(&client, RangeCommand::Drain(group, true)).await?;
    let text = if waits {
        let drained = wait_until_empty(&client, group, before, MoveWait::new(context)).await;
        let advice = format!("; the planner keeps trying until `kvadmin group drain {group} --undo`");
        if !drained.map_err(|failure| failure.and(&advice))? {
            return Err(Failure::error(format!("another command has ended the drain of group {group}")));
        }
        format!("group {group} owns no keys: `kvadmin group remove {group}` removes it")
    } else {
        format!("group {group} drains: see `kvadmin range list` and `kvadmin range plan`")
    };
    context.out.result(&json!({ "group": group, "draining": true, "complete": waits }), &text)?;
    Ok(Exit::Ok)
}

/// Returns false if the drain is undone meanwhile.
async fn wait_until_empty(
    client: &Client,
    group: GroupId,
    mut before: GroupStatus,
    mut wait: MoveWait,
) -> Result<bool, Failure> {
    // Number of moves that have begun since the group last lost keys.
    let mut begun = 0;
    loop {
        let status = groups::status(client).await?;
        if let Some(now) = answer_of(&status, group)? {
            let (settings, is_idle) = (&status.map.settings, now.moving.is_none());
            begun = if now.owned == before.owned {
                begun + u32::from(now.last_move != before.last_move)
            } else {
                0
            };
            if is_idle && now.is_attached && now.owned.is_empty() {
                return Ok(true);
            }
            // Only the first group certainly has the newest settings.
            if answer_of(&status, FIRST_GROUP)?.is_some()
                && settings.groups.get(&group).is_some_and(|mapped| !mapped.is_draining)
            {
                return Ok(false);
            }
            if begun > FUTILE_MOVES_MAX || (begun > 0 && is_idle && now.last_abort.is_some()) {
                return Err(aborted(group, now));
            }
            if is_idle && settings.is_paused {
                return Err(Failure::error("no keys move during a pause: run `kvadmin range resume`"));
            }
            before = now.clone();
        }
        wait.pause(&status, &status.reasons).await?;
    }
}
