//! Versions over the native API: their list, and the restore of one.

use std::fmt::Write as _;

use axum::http::header::ETAG;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::buckets::ObjectLabels;
use kv_api::listing::ListedKey;
use kv_api::versions::{ObjectVersion, format_id};
use kv_client::{Attributes, BrowseVersions, Client, Error, ListBudget, ListPosition, Ttl, VersionCalls};
use percent_encoding::percent_encode;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::Sender;
use crate::Gateway;
use crate::body::upload::StoreBodyError;
use crate::body::{BodyError, RequestBody};
use crate::connection::answer_memory::{AnswerMemory, LIST_BYTES};
use crate::get::{FirstRead, as_body};
use crate::reply::{HttpError, etag, json_body, named, set, written};
use crate::request::{ENCODED, VersionsQuery, condition};

pub(super) async fn list(
    client: &Client,
    sender: Sender<'_>,
    key: &Bytes,
    query: &VersionsQuery,
    memory: &AnswerMemory,
) -> Result<Response, HttpError> {
    let mut list =
        if query.is_of_key { BrowseVersions::key(key.clone()) } else { BrowseVersions::prefix(key.clone()) };
    if let Some(after) = query.after.clone() {
        list = list.after(after, query.below);
    }
    if let Some(time) = query.at {
        list = list.at(time);
    }
    let budget = ListBudget::of_request();
    let list =
        list.resume(query.from.clone().map(|from| ListPosition { from, below: query.below })).budget(&budget);
    // One more entry shows whether there is another page.
    let list = list.delimiter(query.delimiter.clone()).page_entries(query.limit as u32 + 1);
    let mut entries = VersionCalls::new(client).list(list);
    let mut versions = String::new();
    let mut folders = String::new();
    let mut count = 0;
    let mut last = None;
    let mut next = None;
    while let Some(entry) = entries.try_next().await? {
        if !sender.sees(&entry.stored.key, entry.stored.is_folder) {
            continue;
        }
        if count == query.limit || versions.len() + folders.len() >= LIST_BYTES {
            next = last.map(|(name, id)| next_page(key, query, "after", &name, Some(id)));
            break;
        }
        let text = if entry.stored.is_folder { &mut folders } else { &mut versions };
        // Writing to a string cannot fail.
        let _ = write!(text, "{}{}", if text.is_empty() { "" } else { "," }, fields_of(&entry));
        count += 1;
        last = Some((entry.stored.key, entry.facts.id));
        memory.cover(versions.len() + folders.len())?;
    }
    let next =
        next.or_else(|| budget.rest().map(|rest| next_page(key, query, "from", &rest.from, rest.below)));
    let text =
        format!("{{\"versions\":[{versions}],\"folders\":[{folders}],\"next\":{}}}\n", Value::from(next));
    Ok(json_body(memory.finish(text)?.into()))
}

fn fields_of(ObjectVersion { stored, facts, is_latest }: &ObjectVersion) -> Value {
    let mut fields = named(&stored.key);
    if !stored.is_folder {
        let retention = facts
            .lock
            .retention
            .map(|it| json!({ "mode": it.mode.name().to_lowercase(), "until": it.until }));
        let mut add = |name: &str, value: Value| fields.insert(name.into(), value);
        add("id", facts.shown_id().into());
        add("latest", (*is_latest).into());
        add("current", facts.is_current().into());
        add("delete_marker", facts.is_marker.into());
        add("value_bytes", stored.value_bytes.into());
        add("written_at", stored.written_at.into());
        add("content_type", Attributes::decode(&stored.attributes).unwrap_or_default().content_type().into());
        add("fingerprint", fingerprint_of(stored, facts.id).filter(|_| !facts.is_marker).into());
        add("retention", retention.into());
        add("legal_hold", facts.lock.has_legal_hold.into());
    }
    fields.into()
}

/// Returns a text that a version shares with its copies. It proves nothing: a writer chooses all that it comes from.
fn fingerprint_of(stored: &ListedKey, id: u64) -> Option<String> {
    let attributes = ObjectLabels::attributes_of_copy(&stored.attributes, id)?;
    Some(hex::encode(digest(&SHA256, &[&stored.value_bytes.to_be_bytes()[..], &attributes].concat())))
}

/// Returns path and query of the next page. `parameter` says how it begins at `name`.
fn next_page(
    key: &Bytes,
    query: &VersionsQuery,
    parameter: &str,
    name: &Bytes,
    below: Option<u64>,
) -> String {
    let kind = if query.is_of_key { "history" } else { "versions" };
    let [key, name, delimiter] = [key, name, &query.delimiter].map(|text| percent_encode(text, ENCODED));
    let below = below.map(|id| format!("&below={}", format_id(id))).unwrap_or_default();
    let at = query.at.map(|time| format!("&at={time}")).unwrap_or_default();
    format!("/?{kind}&key={key}&{parameter}={name}{below}{at}&limit={}&delimiter={delimiter}", query.limit)
}

/// Copies a version to its key, with its attributes. That makes a new version, so it can be undone.
pub(super) async fn restore(
    client: &Client,
    key: Bytes,
    id: u64,
    headers: &HeaderMap,
    Gateway { resources, s3, .. }: &Gateway,
) -> Result<Response, HttpError> {
    let expect = condition(headers)?;
    let (facts, download) = FirstRead::Asked(None).open_by_id(client, key.clone(), id).await?;
    let versioning = s3.versioning_of(client, &key).await;
    let versioning = versioning.map_err(|error| HttpError::new(StatusCode::SERVICE_UNAVAILABLE, error))?;
    if versioning.is_some_and(|it| it.is_suspended) {
        return Err(HttpError::new(StatusCode::CONFLICT, VersionCalls::RESTORE_WHILE_SUSPENDED));
    }
    let value_bytes = download.stored_info().value_bytes;
    let attributes =
        VersionCalls::new(client).attributes_to_restore(download.stored_info(), facts.id).await?;
    let content = as_body(download.read(0..value_bytes, &resources.downloads).await?);
    let mut body = RequestBody::new(&HeaderMap::new(), content, resources.bodies.clone());
    body.length = Some(value_bytes);
    let revision = match resources.writer.store(client, key, expect, Ttl::Never, attributes, &mut body).await
    {
        Err(StoreBodyError::Body(error @ (BodyError::Broken(_) | BodyError::Slow(_)))) => {
            return Err(Error::failed(format!("cannot read the version: {error}")).into());
        }
        stored => stored?,
    };
    let mut response = written(revision);
    set(&mut response, ETAG, etag(revision));
    Ok(response)
}
