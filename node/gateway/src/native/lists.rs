//! Lists of keys, and their changes as server-sent events.

use std::convert::Infallible;
use std::fmt::Write as _;
use std::future::ready;
use std::ops::Bound;
use std::pin::pin;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kv_api::ranges::KeySpan;
use kv_client::{
    Browse, Change, Client, Error, Item, KeyInfo, ListBudget, Scan, StorePosition, Watch, prefix_end,
};
use serde_json::Value;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::Sender;
use super::public::PublicReads;
use crate::connection::answer_memory::{AnswerMemory, LIST_BYTES};
use crate::reply::{HttpError, item, json_body, named, set};
use crate::request::{ListPage, header};
use crate::s3::S3Api;

/// Length from which on no further event is added to a piece of the stream.
const EVENTS_BYTES: usize = 16 << 10;
/// Time without a change after which the position is sent. This also shows that the connection works.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum time for a position that needs no leader. The request has already waited for one.
const NEARBY_TIME_MAX: Duration = Duration::from_secs(2);
const EVENTS: &str = "text/event-stream";

pub(super) async fn list(
    client: &Client,
    sender: Sender<'_>,
    prefix: Bytes,
    page: &ListPage,
    s3: &S3Api,
    memory: &AnswerMemory,
) -> Result<Response, HttpError> {
    if page.from.is_some() && (page.is_reverse || page.after.is_some()) {
        return Err(HttpError::invalid("a list with from takes neither after nor reverse"));
    }
    if let Some(delimiter) = page.delimiter.clone() {
        return browse(client, sender, prefix, delimiter, page, &PublicReads::read(s3).await, memory).await;
    }
    let mut from = Bound::Included(page.from.clone().unwrap_or_default().max(prefix.clone()));
    let mut to = prefix_end(&prefix);
    match page.after.clone() {
        Some(after) if page.is_reverse => to = to.into_iter().chain([after]).min(),
        Some(after) if after >= prefix => from = Bound::Excluded(after),
        _ => {}
    }
    let budget = ListBudget::of_request();
    // One more key shows whether there is another page.
    let scan = Scan::range::<Bytes>((from, to.map_or(Bound::Unbounded, Bound::Excluded)))
        .keys_only()
        .budget(&budget)
        .limit(page.limit + 1);
    let mut items = pin!(client.list(if page.is_reverse { scan.reverse() } else { scan }));
    let (mut text, mut count, mut last, mut next) = (String::new(), 0, Bytes::new(), None);
    while let Some(Item { key, revision, value_bytes, expires_at, .. }) = items.try_next().await? {
        if count == page.limit || text.len() >= LIST_BYTES {
            next = Some(page.next(&prefix, &last));
            break;
        }
        let separator = if count == 0 { "" } else { "," };
        // Writing to a string cannot fail.
        let _ =
            write!(text, "{separator}{}", Value::from(item(&key, revision, Some((value_bytes, expires_at)))));
        (count, last) = (count + 1, key);
        memory.cover(text.len())?;
    }
    let next = next.or_else(|| Some(page.rest(&prefix, &budget.rest()?.from)));
    Ok(json_body(memory.finish(format!("{{\"items\":[{text}],\"next\":{}}}\n", Value::from(next)))?.into()))
}

/// Lists folders, and keys with their write times and content types.
async fn browse(
    client: &Client,
    sender: Sender<'_>,
    prefix: Bytes,
    delimiter: Bytes,
    page: &ListPage,
    public: &PublicReads,
    memory: &AnswerMemory,
) -> Result<Response, HttpError> {
    if page.is_reverse {
        return Err(HttpError::invalid("a list with a delimiter cannot be in reverse"));
    }
    // Outside of buckets, the position of an early end could name a key that a signed request must not see.
    let budget = if sender.sees(&prefix, true) { ListBudget::of_request() } else { ListBudget::default() };
    let rest = KeySpan { from: page.from.clone().unwrap_or_default(), to: None };
    let browse = Browse::prefix(prefix.clone())
        .delimiter(delimiter)
        .within(rest)
        .budget(&budget)
        .page_entries(page.limit as u32 + 1);
    let mut entries = client.browse_stored(page.after.clone().into_iter().fold(browse, Browse::after));
    let (mut items, mut folders, mut count, mut last, mut next) =
        (String::new(), String::new(), 0, Bytes::new(), None);
    while let Some(entry) = entries.try_next().await? {
        if !sender.sees(&entry.key, entry.is_folder) {
            continue;
        }
        if count == page.limit || items.len() + folders.len() >= LIST_BYTES {
            next = Some(page.next(&prefix, &last));
            break;
        }
        let name = entry.key.clone();
        let (text, fields) = if entry.is_folder {
            (&mut folders, named(&name))
        } else {
            let mut fields = public.fields_of(&entry);
            let info = KeyInfo::from(entry);
            fields.extend(item(&name, info.revision, Some((info.value_bytes, info.expires_at))));
            fields.insert("written_at".into(), info.written_at.into());
            fields.insert("content_type".into(), info.attributes.content_type().into());
            (&mut items, fields)
        };
        let _ = write!(text, "{}{}", if text.is_empty() { "" } else { "," }, Value::from(fields));
        (count, last) = (count + 1, name);
        memory.cover(items.len() + folders.len())?;
    }
    let next = next.or_else(|| Some(page.rest(&prefix, &budget.rest()?.from)));
    let text = format!("{{\"items\":[{items}],\"folders\":[{folders}],\"next\":{}}}\n", Value::from(next));
    Ok(json_body(memory.finish(text)?.into()))
}

/// Sends events until `stop` is cancelled, or until an error. The next request then continues, or gets that error.
pub(super) async fn watch(
    client: &Client,
    prefix: Bytes,
    after: Option<StorePosition>,
    headers: &HeaderMap,
    stop: CancellationToken,
) -> Result<Response, HttpError> {
    // A browser repeats the first URL, and adds this header.
    let last_event = header(headers, "last-event-id").filter(|id| !id.is_empty()).map(str::parse).transpose();
    let last_event = last_event.map_err(|why| HttpError::invalid(format!("Last-Event-ID: {why}")))?;
    let (range, after) = (Scan::prefix(prefix), last_event.or(after));
    let mut changes = match &after {
        Some(position) => client.resume_at(range.clone(), position),
        None => client.watch(range.clone(), None),
    };
    let gone = |why| {
        HttpError::new(StatusCode::GONE, format!("{why}: watch without a position, and list the keys again"))
    };
    let position = changes.store_position().await.map_err(|error| match error {
        Error::Compacted { .. } => gone("no node that answers has the changes after this position"),
        Error::ForeignCluster { .. } => gone("this position is of another cluster"),
        error => error.into(),
    });
    let position = match position {
        // `EventSource` gives up after each status but 200, and comes back after the end of a stream.
        Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE && accepts_events(headers) => {
            let position = match after {
                Some(position) => position,
                // The page takes 200 for the start of its watch. From this earlier position on, it misses no change.
                None => client.with_deadline(NEARBY_TIME_MAX).nearby_position(range).await?,
            };
            return Ok(with_events(
                format!(": the cluster does not answer; ask again\nid: {position}\n\n").into(),
            ));
        }
        position => position?,
    };
    let events =
        stream::unfold(
            changes,
            |mut changes| async move { Some((next_events(&mut changes).await?, changes)) },
        );
    let events =
        stream::once(ready(format!("id: {position}\n\n"))).chain(events).take_until(stop.cancelled_owned());
    Ok(with_events(Body::from_stream(events.map(Ok::<_, Infallible>))))
}

fn accepts_events(headers: &HeaderMap) -> bool {
    header(headers, ACCEPT).is_some_and(|types| types.contains(EVENTS))
}

fn with_events(body: Body) -> Response {
    let mut response = Response::new(body);
    set(&mut response, CONTENT_TYPE, EVENTS);
    // Otherwise nginx would collect the events.
    set(&mut response, HeaderName::from_static("x-accel-buffering"), "no");
    response
}

async fn next_events(changes: &mut Watch) -> Option<String> {
    let mut text = String::new();
    while text.is_empty() || changes.has_next() && text.len() < EVENTS_BYTES {
        let next = timeout(CONFIRM_INTERVAL, changes.next()).await;
        let position = changes.store_position().await.ok()?;
        let Ok(next) = next else { return Some(format!("id: {position}\n\n")) };
        let Change { key, revision, put } = next?.ok()?;
        let (kind, position) = (if put.is_some() { "put" } else { "delete" }, position.of_change(revision));
        let data = Value::from(item(&key, revision, put.map(|put| (put.value_bytes, put.expires_at))));
        writeln!(text, "id: {position}\nevent: {kind}\ndata: {data}\n").ok()?;
    }
    Some(text)
}

pub(crate) fn has_events(response: &Response) -> bool {
    header(response.headers(), CONTENT_TYPE) == Some(EVENTS)
}
