//! Damage that the nodes of a backup know of, and so may pass on to it.

use std::time::Duration;

use serde_json::{Value, json};

use super::scrub::{key_lines, keys_json};
use crate::backup::sources::BackupSource;
use crate::progress::message;

/// Deadline of each question. The backup does not depend on the answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Warns of each node with known damage, and names its keys. Returns a document for each such node.
///
/// Call it right after the files are pinned: a later repair of the node does not mend them.
pub(super) async fn warn(sources: &[BackupSource]) -> Vec<Value> {
    let mut documents = Vec::new();
    for source in sources {
        let admin = source.admin_within(TIMEOUT);
        let report = match admin.scrub(false).await {
            Ok(report) if !report.damages.is_empty() => report,
            Ok(_) => continue,
            Err(error) => {
                message(&format!("cannot ask the node whether it has damage: {error}"));
                continue;
            }
        };
        let keys = admin.damaged_keys().await.ok();
        let group = source.group().map(|group| format!(" of group {group}")).unwrap_or_default();
        message(&format!(
            "node {}{group} has damage, which this backup may copy: run `kvadmin scrub run`, and create a new one",
            report.node_id
        ));
        let files = report.damages.iter().map(|damage| format!("damaged: {damage}"));
        files.chain(keys.iter().flat_map(key_lines)).for_each(|line| message(&line));
        documents.push(json!({
            "group": source.group(), "node_id": report.node_id, "damages": report.damages,
            "keys": keys.as_ref().map(keys_json),
        }));
    }
    documents
}
