//! Ids and locks of the versions that buckets keep, as all commands show them, and the comparison of their contents.

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use kv_api::versions::{ObjectLock, ObjectRetention, VersionFacts, format_id};
use kv_client::{Error, ValueStream};
use serde_json::{Value, json};

use crate::exit::{Exit, Failure};
use crate::{keys, views};

/// Returns true for a value that no versioning has touched.
pub fn is_plain(facts: &VersionFacts) -> bool {
    facts.is_null && facts.replaced_at.is_none() && facts.lock == ObjectLock::default()
}

/// Describes a lock; `None` if it is empty.
pub fn lock_text(lock: ObjectLock) -> Option<String> {
    let retention = lock.retention.map(|ObjectRetention { mode, until }| {
        format!("{} until {}", mode.name().to_lowercase(), views::seconds(until))
    });
    let hold = lock.has_legal_hold.then(|| "legal hold".to_owned());
    retention.into_iter().chain(hold).reduce(|first, second| format!("{first}, {second}"))
}

/// Returns name and text of each fact.
pub fn version_lines(facts: &VersionFacts) -> Vec<(&'static str, String)> {
    let state = match facts.replaced_at {
        _ if facts.is_marker => ", a delete marker".into(),
        Some(time) => format!(", replaced {}", views::seconds(time.into())),
        None => String::new(),
    };
    let lock = lock_text(facts.lock).map(|text| ("lock", text));
    [("version", facts.shown_id() + &state)].into_iter().chain(lock).collect()
}

/// Returns the facts under the names that the HTTP API has for them.
pub fn version_json(facts: &VersionFacts) -> Value {
    let retention =
        facts.lock.retention.map(|it| json!({ "mode": it.mode.name().to_lowercase(), "until": it.until }));
    json!({
        "id": facts.shown_id(),
        "delete_marker": facts.is_marker,
        "retention": retention,
        "legal_hold": facts.lock.has_legal_hold,
    })
}

/// Compares a value with content of the same length. The outer error is that of the content, the inner one that of the value.
pub async fn has_content(
    mut value: ValueStream,
    content: impl Stream<Item = Result<Bytes, Failure>>,
) -> Result<Result<bool, Error>, Failure> {
    let mut content = std::pin::pin!(content);
    let mut received = Bytes::new();
    while let Some(mut piece) = content.try_next().await? {
        while !piece.is_empty() {
            if received.is_empty() {
                received = match value.next().await {
                    Some(Ok(next)) => next,
                    Some(Err(error)) => return Ok(Err(error)),
                    None => return Ok(Ok(false)),
                };
            }
            let length = piece.len().min(received.len());
            if piece.split_to(length) != received.split_to(length) {
                return Ok(Ok(false));
            }
        }
    }
    Ok(Ok(true))
}

/// Returns the failure for a version that is missing, or has no value.
pub fn no_such_version(key: &[u8], id: u64, is_marker: bool) -> Failure {
    let why = if is_marker { "is a delete marker" } else { "does not exist" };
    Failure::new(
        Exit::NotFound,
        format!("version {} of {} {why}: see `kvadmin history`", format_id(id), keys::format(key)),
    )
}
