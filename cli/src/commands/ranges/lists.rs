//! `group list`, `range list` and `range plan`.

use kv_api::overview::{GroupOverview, running_moves, short_size};
use kv_api::ranges::{KeySpan, MoveStatus, PlannedMove, StoreSettings, StoreStatus, UnitRule};
use serde_json::{Value, json};

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::groups::{NO_RANGES, answers, move_text, span_json};
use crate::keys;
use crate::output::{Align, Base64, TextTable};
use crate::progress::message;
use crate::views::{GROUP_COLUMNS, count, group_row};

/// Returns the state of the store, and says what it lacks. Without ranges, the state has no groups.
async fn status(context: &Context) -> Result<StoreStatus, Failure> {
    let status = context.client()?.admin().store_status().await?.unwrap_or_default();
    if status.groups.is_empty() {
        message(NO_RANGES);
    }
    status.problems.iter().for_each(|problem| message(&problem.message));
    Ok(status)
}

pub(super) async fn groups(context: &mut Context) -> Result<Exit, Failure> {
    let groups = GroupOverview::all(&status(context).await?);
    if context.out.is_json() {
        context.out.json(&groups)?;
        return Ok(Exit::Ok);
    }
    let mut table = TextTable::new(&[&GROUP_COLUMNS[..], &[("NODES", Align::Left)]].concat());
    for group in &groups {
        table.row(&mut context.out, [group_row(group), vec![group.addresses.join(", ")]].concat())?;
    }
    table.end(&mut context.out)?;
    Ok(Exit::Ok)
}

pub(super) async fn ranges(context: &mut Context) -> Result<Exit, Failure> {
    let status = status(context).await?;
    if context.out.is_json() {
        context.out.json(&ranges_json(&status))?;
        return Ok(Exit::Ok);
    }
    let mut table = TextTable::new(&[("GROUP", Align::Right), ("FROM", Align::Left), ("UNTIL", Align::Left)]);
    for (KeySpan { from, to }, group) in status.map.placement() {
        let from = if from.is_empty() { "(start)".into() } else { keys::format(&from) };
        table.row(
            &mut context.out,
            vec![group.to_string(), from, to.map_or("(end)".into(), |to| keys::format(&to))],
        )?;
    }
    table.end(&mut context.out)?;
    details(&status).iter().try_for_each(|line| context.out.text(line))?;
    Ok(Exit::Ok)
}

fn details(status: &StoreStatus) -> Vec<String> {
    let StoreSettings { rules, pins, is_paused, bytes_per_second_max, .. } = &status.map.settings;
    let mut lines: Vec<String> = rules.0.iter().map(rule_text).collect();
    if rules.0.iter().any(|rule| !rule.is_enforced) {
        let (requests, batches) = spanning(status);
        lines.push(format!(
            "--enforce would have refused {} since the leaders started, and {batches} more unless the client has \
             combined them from single writes",
            count(requests, "request")
        ));
    }
    lines.extend(pins.iter().map(|(prefix, group)| format!("pin '{}': group {group}", keys::format(prefix))));
    for MoveStatus { planned, phase, sent_bytes, .. } in running_moves(status) {
        lines.push(format!("move of {}: {phase}, {} sent", move_text(planned), short_size(*sent_bytes)));
    }
    for (group, answer) in answers(status) {
        lines.extend(
            answer
                .last_abort
                .iter()
                .map(|why| format!("the last move from group {group} was aborted: {why}")),
        );
    }
    if !status.groups.is_empty() {
        let state = if *is_paused { "is paused" } else { "runs" };
        lines.push(format!(
            "the planner {state}; each move sends at most {}/s",
            short_size(*bytes_per_second_max)
        ));
    }
    lines
}

/// Returns the numbers of requests and of plain batches that have spanned units.
fn spanning(status: &StoreStatus) -> (u64, u64) {
    answers(status).fold((0, 0), |(requests, batches), (_, answer)| {
        (requests + answer.spanning_requests, batches + answer.spanning_batches)
    })
}

fn ranges_json(status: &StoreStatus) -> Value {
    let StoreSettings { rules, pins, is_paused, bytes_per_second_max, .. } = &status.map.settings;
    let ranges = status
        .map
        .placement()
        .into_iter()
        .map(|(span, group)| json!({ "keys": span_json(&span), "group": group }));
    let pins = pins.iter().map(|(prefix, group)| json!({ "prefix": Base64(prefix), "group": group }));
    let moves =
        running_moves(status).into_iter().map(|MoveStatus { planned, phase, sent_bytes, idle_seconds }| {
            json!({
                "keys": span_json(&planned.span), "source": planned.source, "target": planned.target,
                "phase": phase.to_string(), "sent_bytes": sent_bytes, "idle_seconds": idle_seconds,
            })
        });
    let aborts = answers(status).filter_map(|(group, answer)| {
        Some(json!({ "source": group, "reason": answer.last_abort.as_ref()? }))
    });
    let (requests, batches) = spanning(status);
    json!({
        "ranges": Value::from_iter(ranges),
        "rules": Value::from_iter(rules.0.iter().map(rule_json)),
        "pins": Value::from_iter(pins),
        "moves": Value::from_iter(moves),
        "aborts": Value::from_iter(aborts),
        "spanning_requests": requests,
        "spanning_batches": batches,
        "paused": is_paused,
        "bytes_per_second_max": bytes_per_second_max,
    })
}

pub(super) async fn plan(context: &mut Context) -> Result<Exit, Failure> {
    let StoreStatus { next_move, reasons, map, .. } = status(context).await?;
    let mut lines = vec![format!("next move: {}", next_move.as_ref().map_or("none".into(), move_text))];
    lines.extend(reasons.iter().map(|reason| format!("- {reason}")));
    let next_move = next_move.map(|PlannedMove { span, source, target }| {
        json!({ "keys": span_json(&span), "source": source, "target": target })
    });
    let json = json!({ "next_move": next_move, "reasons": reasons, "paused": map.settings.is_paused });
    context.out.result(&json, &lines.join("\n"))?;
    Ok(Exit::Ok)
}

pub(super) fn rule_json(rule: &UnitRule) -> Value {
    json!({ "prefix": Base64(&rule.prefix), "depth": rule.depth, "enforced": rule.is_enforced })
}

pub(super) fn rule_text(UnitRule { prefix, depth, is_enforced }: &UnitRule) -> String {
    if prefix.is_empty() {
        return "rule for all other keys: each key is a unit; enforced".into();
    }
    let unit = if *depth == 0 { "key".into() } else { format!("folder at depth {depth}") };
    let state = if *is_enforced { "enforced" } else { "not enforced" };
    format!("rule '{}': each {unit} is a unit; {state}", keys::format(prefix))
}
