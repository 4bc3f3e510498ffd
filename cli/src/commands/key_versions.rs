//! The part of `history` for a key in a bucket that keeps versions.

use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::overview::short_size;
use kv_api::versions::ObjectVersion;
use kv_client::{Attributes, BrowseVersions, Bytes, Cause, Client, Error, VersionCalls};
use serde::Serialize;
use serde_json::{Value, json};

use crate::exit::Failure;
use crate::output::{Align, Output, TextTable};
use crate::versions::{is_plain, lock_text, version_json};
use crate::{keys, views};

/// The newest versions of a key.
pub(super) struct NewestVersions {
    versions: Vec<ObjectVersion>,
    has_more: bool,
}

#[derive(Serialize)]
struct VersionRow {
    #[serde(flatten)]
    facts: Value,
    latest: bool,
    current: bool,
    value_bytes: u64,
    written_at: Option<u64>,
    expires_at: Option<u64>,
    content_type: Option<String>,
}

impl NewestVersions {
    /// Returns `None` if the key has no more than a plain value.
    pub(super) async fn read(client: &Client, key: &[u8], limit: u32) -> Result<Option<Self>, Error> {
        let listed = VersionCalls::new(client).list(BrowseVersions::key(key).page_entries(limit + 1));
        let mut versions: Vec<_> = match listed.take(limit as usize + 1).try_collect().await {
            // A lost range lists no versions, but still has revisions.
            Err(error) if error.cause() == Some(Cause::KeysLost) => return Ok(None),
            listed => listed?,
        };
        let has_versions = !versions.iter().all(|version| is_plain(&version.facts));
        let has_more = versions.len() > limit as usize;
        versions.truncate(limit as usize);
        Ok(has_versions.then_some(Self { versions, has_more }))
    }

    pub(super) fn json(&self) -> Value {
        let row = |version: &ObjectVersion| VersionRow {
            facts: version_json(&version.facts),
            latest: version.is_latest,
            current: version.facts.is_current(),
            value_bytes: version.stored.value_bytes,
            written_at: version.stored.written_at,
            expires_at: version.stored.expires_at,
            content_type: content_type(version),
        };
        json!({ "versions": Vec::from_iter(self.versions.iter().map(row)), "more_versions": self.has_more })
    }

    pub(super) fn print(&self, with_types: bool, out: &mut Output) -> Result<(), Failure> {
        let mut columns = vec![
            ("VERSION", Align::Left),
            ("WRITTEN", Align::Left),
            ("SIZE", Align::Right),
            ("STATE", Align::Left),
        ];
        columns.extend(with_types.then_some(("TYPE", Align::Left)));
        let mut table = TextTable::new(&columns);
        for version @ ObjectVersion { stored, facts, .. } in &self.versions {
            let current = facts.is_current().then(|| "current".to_owned());
            let expiry = stored.expires_at.map(|time| format!("expires {}", views::seconds(time)));
            let mut cells = vec![
                facts.shown_id(),
                stored.written_at.map_or("-".into(), views::seconds),
                if facts.is_marker { "deleted".into() } else { short_size(stored.value_bytes) },
                Vec::from_iter(current.into_iter().chain(lock_text(facts.lock)).chain(expiry)).join(", "),
            ];
            if with_types {
                cells.push(keys::format(content_type(version).as_deref().unwrap_or("-").as_bytes()));
            }
            table.row(out, cells)?;
        }
        table.end(out)?;
        if self.has_more { out.text("the key has older versions: raise --limit") } else { Ok(()) }
    }
}

/// Explains why a key of a bucket with versions has no history. `None` in other buckets, or if a request fails.
pub(super) async fn advice_from_bucket(client: &Client, key: &[u8]) -> Option<String> {
    let calls = VersionCalls::new(client);
    let folder = Bytes::from([key.strip_suffix(b"/").unwrap_or(key), b"/"].concat());
    calls.versioning(&folder).await.ok()??;
    let first = calls.list(BrowseVersions::prefix(folder.clone()).page_entries(1)).try_next().await.ok()?;
    let folder = keys::for_shell(&folder);
    Some(match first {
        Some(_) => format!(
            "it is a folder: `kvadmin ls {folder} --deleted` lists its deleted keys, and `kvadmin undo` brings them back"
        ),
        None => "its bucket keeps versions, but has none of this key".into(),
    })
}

fn content_type(version: &ObjectVersion) -> Option<String> {
    Attributes::decode(&version.stored.attributes).ok()?.content_type().map(Into::into)
}
