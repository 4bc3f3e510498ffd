//! `watch`: print each change of a range of keys.

use futures::TryStreamExt as _;
use kv_client::{Change, Error, StorePosition};
use serde::Serialize;

use crate::args;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::keys::{self, Range};
use crate::output::Base64;
use crate::progress::message;

/// Runs the command.
///
/// # Errors
/// The nodes no longer have the next changes, or do not answer.
pub async fn run(args: args::WatchChanges, context: &mut Context) -> Result<Exit, Failure> {
    let bytes = |key: Option<args::Key>| key.map(|key| key.0);
    let prefix = bytes(args.prefix).or(bytes(args.below)).unwrap_or_default();
    let Some(mut range) = Range::prefix(&prefix).within(bytes(args.from), bytes(args.to)).scan() else {
        return Err(Failure::new(Exit::Usage, "no key is in this range"));
    };
    if let Some(bytes) = args.values {
        range = range.value_bytes_max(bytes);
    }
    if let Some(limit) = args.limit {
        range = range.limit(limit);
    }
    let client = context.patient_client()?;
    keys::check_prefix(&client, &prefix).await?;
    let mut changes = match &args.after {
        Some(position) => client.resume_at(range, position),
        None => client.watch(range, None),
    };
    // Counts as output, so that no error follows as a JSON document of several lines.
    context.out.finish()?;
    let position =
        changes.store_position().await.map_err(|error| failure(error, args.after.as_ref(), false))?;
    message(&format!("watching after {position}"));
    while !context.out.is_closed() {
        let next = changes.try_next().await;
        let position = changes.store_position().await?;
        let Some(change) = next.map_err(|error| failure(error, Some(&position), true))? else { break };
        let position = position.of_change(change.revision);
        let line = if context.out.is_json() { json_line(&change, position)? } else { text_line(&change) };
        context.out.line(&line)?;
        if !changes.has_next() {
            context.out.finish()?;
        }
    }
    Ok(Exit::Ok)
}

fn failure(error: Error, position: Option<&StorePosition>, has_begun: bool) -> Failure {
    match (error, position) {
        (Error::Compacted { .. }, Some(position)) if position.single().is_none() => Failure::error(
            "changes are missing: a group no longer has them (see engine.change_log_bytes and engine.change_log_age_ms); watch \
             without --after, and read the keys again",
        ),
        (Error::Compacted { oldest }, _) => Failure::error(format!(
            "changes are missing: the nodes have only those after {oldest} (see engine.change_log_bytes and engine.change_log_age_ms); read the keys again, \
             and continue with --after {oldest}"
        )),
        (error @ Error::ForeignCluster { .. }, _) => {
            Failure::error(format!("{error} than the position: read the keys again"))
        }
        (error, Some(position)) if has_begun => {
            Failure::from(error).and(&format!("; continue with --after {position}"))
        }
        (error, _) => error.into(),
    }
}

fn text_line(Change { key, revision, put }: &Change) -> String {
    let key = keys::format(key);
    let Some(put) = put else { return format!("{revision}\tdelete\t{key}") };
    let value = put.value.as_ref().map(|value| format!("\t{}", keys::format(value)));
    format!("{revision}\tput\t{key}\t{}{}", put.value_bytes, value.unwrap_or_default())
}

#[derive(Serialize)]
pub(super) struct JsonChange<'a> {
    change: &'static str,
    key: Base64<'a>,
    revision: u64,
    position: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Base64<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<u64>,
}

impl<'a> JsonChange<'a> {
    pub(super) fn new(Change { key, revision, put }: &'a Change, position: String) -> Self {
        let put = put.as_ref();
        Self {
            change: if put.is_some() { "put" } else { "delete" },
            key: Base64(key),
            revision: *revision,
            position,
            value_bytes: put.map(|put| put.value_bytes),
            value: put.and_then(|put| put.value.as_deref()).map(Base64),
            expires_at: put.and_then(|put| put.expires_at),
        }
    }
}

fn json_line(change: &Change, position: StorePosition) -> Result<String, Failure> {
    let line = serde_json::to_string(&JsonChange::new(change, position.to_string()));
    line.map_err(|error| Failure::error(format!("cannot write a change as JSON: {error}")))
}
