//! `ListBuckets`. The list never lacks a bucket, because a program that mirrors the store would delete its copy.
//!
//! So it fails while a group that may have whole buckets is down. It does not need a group whose ranges lie within buckets.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;

use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_api::buckets::prefix_of;
use kv_api::ranges::{KeySpan, SpanSet};
use kv_client::{Browse, Cause, Error, UserRole};

use super::api::KNOWN_NAME_BYTES_MAX;
use super::buckets::find_in_any_group;
use super::call::S3Call;
use super::error::S3Error;
use super::request::{decode_token, encode_token};
use super::xml_writer::{XmlWriter, is_outside_of_xml};

/// Maximum number of buckets in a page.
const LISTED_MAX: u64 = 10_000;
/// Number of buckets that are looked for at a time. Those of a group that is down then wait for one deadline together.
const LOOKUPS_AT_ONCE: usize = 256;

pub(super) async fn list_buckets(call: &S3Call) -> Result<Response, S3Error> {
    let (limit, wanted) =
        (call.request.page_limit("max-buckets", LISTED_MAX)?.max(1), call.request.parameter("prefix"));
    let after =
        call.request.parameter("continuation-token").map(decode_token).transpose()?.unwrap_or_default();
    let wanted_start = wanted.unwrap_or_default().as_bytes();
    let own = call.user.as_ref().map(|user| user.summary().prefixes).filter(|prefixes| !prefixes.is_empty());
    // The first markers, each with its write time. A name with a `/` comes from a prefix within the bucket.
    let mut found = BTreeMap::<Bytes, u64>::new();
    let mut listed = BTreeSet::new();
    for prefix in own.unwrap_or_else(|| vec![Bytes::new()]) {
        match prefix.iter().position(|byte| *byte == b'/') {
            Some(slash) if slash + 1 < prefix.len() => _ = found.entry(prefix.slice(..=slash)).or_default(),
            _ if prefix.starts_with(wanted_start) => _ = listed.insert(prefix),
            _ if wanted_start.starts_with(&prefix) => _ = listed.insert(Bytes::copy_from_slice(wanted_start)),
            _ => {}
        }
    }
    let is_shown = |marker: &Bytes| {
        let name = marker.strip_suffix(b"/").filter(|name| (1..=KNOWN_NAME_BYTES_MAX).contains(&name.len()));
        let is_hidden = |letter: char| letter.is_control() || is_outside_of_xml(letter);
        let name = name.and_then(|name| str::from_utf8(name).ok()).filter(|name| !name.contains(is_hidden));
        name.is_some_and(|name| name.as_bytes().starts_with(wanted_start)) && **marker > *after.as_bytes()
    };
    let with_settings = call.api.newest_settings().await?;
    let with_settings = with_settings.names().into_iter().map(prefix_of);
    found.extend(with_settings.filter(|marker| call.may(UserRole::Read, marker)).map(|marker| (marker, 0)));
    found.retain(|marker, _| is_shown(marker));
    for prefix in listed {
        let divided = divided_buckets(call, &prefix);
        let between = SpanSet::from_iter(divided.iter().map(|marker| KeySpan::prefix(marker)));
        let between = SpanSet::from(KeySpan::prefix(&prefix)).without(&between);
        let browse = Browse::prefix(prefix).delimiter("/").after(after.clone());
        let whole = stream::iter(between.spans().to_vec())
            .flat_map(|span| call.client.browse_stored(browse.clone().within(span)))
            .map_ok(|entry| (entry.key, entry.written_at.unwrap_or(0)))
            .try_filter(|(marker, _)| ready(is_shown(marker)))
            .take(limit + 1)
            .boxed();
        let divided = stream::iter(Vec::from_iter(divided.into_iter().filter(is_shown)))
            .map(|marker| look_for(call, marker))
            .buffer_unordered(LOOKUPS_AT_ONCE)
            .filter_map(|found| ready(found.transpose()))
            .boxed();
        let mut markers = stream::select(whole, divided);
        while let Some((marker, created)) = markers.try_next().await? {
            found.insert(marker, created);
            call.answer.cover(found.len() * KNOWN_NAME_BYTES_MAX)?;
        }
        while found.len() > limit + 1 {
            found.pop_last();
        }
    }
    let markers =
        found.iter().take(limit).map(|(marker, created)| (String::from_utf8_lossy(marker), *created));
    let mut page: Vec<_> = markers.collect();
    let token = page.last().filter(|_| found.len() > limit).map(|(last, _)| encode_token(last));
    // The marker `a-x/` is before `a/`.
    page.sort_by(|(left, _), (right, _)| left.trim_end_matches('/').cmp(right.trim_end_matches('/')));
    let mut xml = XmlWriter::new("ListAllMyBucketsResult");
    xml.owner("Owner").element("Buckets", |xml| {
        for (marker, created) in page {
            xml.element("Bucket", |xml| {
                _ = xml.field("Name", marker.trim_end_matches('/')).time("CreationDate", created)
            });
        }
    });
    xml.optional("ContinuationToken", token).optional("Prefix", wanted);
    xml.into_long_response(&call.answer)
}

/// Returns the markers of the buckets in which this prefix, or a range with it, begins.
fn divided_buckets(call: &S3Call, prefix: &Bytes) -> BTreeSet<Bytes> {
    let ranges = call.api.host().shares_of(prefix).into_iter().flatten();
    let marker_of = |key: Bytes| Some(key.slice(..=key.iter().position(|byte| *byte == b'/')?));
    ranges.map(|range| range.from).chain([prefix.clone()]).filter_map(marker_of).collect()
}

/// Returns the marker and its write time, unless the bucket is known not to exist.
async fn look_for(call: &S3Call, marker: Bytes) -> Result<Option<(Bytes, u64)>, Error> {
    let mut first_key = call.client.browse_stored(Browse::prefix(marker.clone()).limit(1));
    let created = tokio::select! {
        biased;
        first = first_key.try_next() => match first {
            Err(error) if error.is_unreachable() || matches!(error, Error::Deadline { .. }) => Some(0),
            Err(error) if error.cause() == Some(Cause::KeysLost) => Some(0),
            first => first?.map(|entry| entry.written_at.unwrap_or(0)),
        },
        true = find_in_any_group(call, &marker) => Some(0),
    };
    Ok(created.map(|created| (marker, created)))
}
