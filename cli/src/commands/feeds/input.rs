//! The lines that the command of `feed run` reads. Like `watch`, they leave out the changes of old versions: a consumer
//! would take them for changes of the key.

use std::collections::HashSet;

use kv_api::versions::format_id;
use kv_client::{ChangeKind, FeedChange, FeedMark};
use serde::Serialize;

use crate::commands::watch::JsonChange;

#[derive(Serialize)]
struct JsonFeedChange<'a> {
    #[serde(flatten)]
    change: JsonChange<'a>,
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    version_id: Option<String>,
    changed_at: u64,
}

/// Returns a line of JSON for each change.
pub(super) fn json(batch: &[(FeedChange, FeedMark)]) -> Result<Vec<u8>, String> {
    let mut lines = Vec::new();
    for (next, mark) in batch.iter().filter(|(next, _)| !next.is_old_version) {
        let position =
            mark.position().map(|position| position.clone().of_change(next.change.revision).to_string());
        let line = JsonFeedChange {
            change: JsonChange::new(&next.change, position.unwrap_or_default()),
            kind: match next.kind {
                ChangeKind::Put => "put",
                ChangeKind::Delete => "delete",
                ChangeKind::DeleteMarker => "delete-marker",
                ChangeKind::VersionRemoved => "version-removed",
                ChangeKind::Amendment => "amendment",
                _ => "other",
            },
            version_id: next.version_id.map(format_id),
            changed_at: next.changed_at,
        };
        serde_json::to_writer(&mut lines, &line)
            .map_err(|error| format!("cannot write a change as JSON: {error}"))?;
        lines.push(b'\n');
    }
    Ok(lines)
}

/// Returns each name after the prefix once. Fails for a name that a reader of lines would take for others.
pub(super) fn names(batch: &[(FeedChange, FeedMark)], prefix_bytes: usize) -> Result<Vec<u8>, String> {
    let mut lines = Vec::new();
    let mut seen = HashSet::new();
    for (next, _) in batch.iter().filter(|(next, _)| !next.is_old_version) {
        let name = next.change.key.get(prefix_bytes..).unwrap_or_default();
        if name.iter().any(|byte| b"\n\r\0".contains(byte)) {
            return Err("--keys cannot give a name with a line break or a zero byte".into());
        }
        // A script would take the empty name for the whole folder.
        if !name.is_empty() && seen.insert(name) {
            lines.extend_from_slice(name);
            lines.push(b'\n');
        }
    }
    Ok(lines)
}
