//! Passes of a leader over its share of a bucket. They read tables only, one page at a time.

use std::time::Duration;

use bytes::Bytes;
use kv_api::KvError;
use kv_api::listing::{ListRequest, ListedPage};
use kv_api::multipart::OpenMultipart;
use kv_api::ranges::KeySpan;
use kv_api::uploads::{UploadName, UploadsRequest};
use kv_api::versions::{ObjectVersion, ObjectVersionsPage, VersionSubset, VersionsRequest};
use tokio::time::Instant;

use super::replacements::page_by_log_time;
use crate::service::call::ClientCall;
use crate::service::{listing, uploads};

/// Maximum number of keys in a page.
const PAGE_KEYS_MAX: u32 = 1_024;

/// Returns the first part of an interval that this group has. A copy that it still receives, or has handed over, is none.
fn first_owned(call: &ClientCall, span: &KeySpan) -> Option<KeySpan> {
    match call.ranges.gate().state() {
        _ if span.is_empty() => None,
        Some(state) => state.owned().within(span).next(),
        None => Some(span.clone()),
    }
}

/// Returns the request for the next own keys with a prefix; `None` without any.
fn own_request(call: &ClientCall, prefix: &Bytes, from: Bytes) -> Option<ListRequest> {
    let own = first_owned(call, &KeySpan { from, ..KeySpan::prefix(prefix) })?;
    Some(ListRequest {
        prefix: prefix.clone(),
        from: own.from,
        limit: PAGE_KEYS_MAX,
        ..ListRequest::default()
    })
}

/// Returns the next own keys with a prefix.
pub(super) async fn key_page(call: &ClientCall, prefix: &Bytes, from: Bytes) -> Result<ListedPage, KvError> {
    let Some(request) = own_request(call, prefix, from) else { return Ok(ListedPage::default()) };
    listing::page(call, request).await
}

/// Returns the next versions of those own keys with a prefix that have an old version or a delete marker.
pub(super) async fn history_page(
    call: &ClientCall,
    prefix: &Bytes,
    from: Bytes,
    below: Option<u64>,
) -> Result<ObjectVersionsPage, KvError> {
    let Some(list) = own_request(call, prefix, from.clone()) else {
        return Ok(ObjectVersionsPage::default());
    };
    let request =
        VersionsRequest { below: below.filter(|_| list.from == from), list, ..VersionsRequest::default() };
    Ok(page_by_log_time(call, request, Some(VersionSubset::WithHistory)).await?.page)
}

/// First key of an interval, and the last upload that was read of its keys.
type UploadPosition = (Bytes, Option<UploadName>);

/// Returns the next uploads of the own keys with a prefix, and the position of the page after them.
pub(super) async fn upload_page(
    call: &ClientCall,
    prefix: &Bytes,
    from: Bytes,
    after: Option<UploadName>,
) -> Result<(Vec<OpenMultipart>, Option<UploadPosition>), KvError> {
    let rest = KeySpan { from, ..KeySpan::prefix(prefix) };
    let Some(KeySpan { from, to }) = first_owned(call, &rest) else { return Ok((Vec::new(), None)) };
    let request =
        UploadsRequest { from: from.clone(), to: to.clone(), after: after.filter(|_| from == rest.from) };
    let page = uploads::list_some(call, request, call.raft.log_clock(), |_| true).await?;
    let next = match page.last() {
        Some(last) => Some((from, Some(last.upload.name.clone()))),
        None => to.map(|end| (end, None)),
    };
    Ok((page, next))
}

/// The versions of the own keys with one prefix, the current ones included. After an error, the next call repeats the page.
pub(super) struct VersionPages {
    prefix: Bytes,
    /// Position of the next page.
    next: Option<(Bytes, Option<u64>)>,
    /// Time of all reads so far.
    pub read_time: Duration,
}

impl VersionPages {
    pub(super) fn new(prefix: Bytes) -> Self {
        Self { next: Some((prefix.clone(), None)), prefix, read_time: Duration::ZERO }
    }

    /// Returns `None` at the end.
    pub(super) async fn next(&mut self, call: &ClientCall) -> Result<Option<Vec<ObjectVersion>>, KvError> {
        let Some((from, below)) = self.next.clone() else { return Ok(None) };
        let rest = KeySpan { from, ..KeySpan::prefix(&self.prefix) };
        let Some(own) = first_owned(call, &rest) else { return Ok(None) };
        let below = below.filter(|_| own.from == rest.from);
        let list = ListRequest {
            prefix: self.prefix.clone(),
            from: own.from,
            limit: PAGE_KEYS_MAX,
            ..ListRequest::default()
        };
        let begun = Instant::now();
        let request = VersionsRequest { list, below, ..VersionsRequest::default() };
        let page = page_by_log_time(call, request, None).await?.page;
        self.read_time += begun.elapsed();
        self.next = page.next;
        Ok(Some(page.entries))
    }
}

/// The unfinished uploads of all own keys.
pub(super) struct UploadPages {
    /// Requests for the intervals that are left.
    rest: Vec<UploadsRequest>,
}

impl UploadPages {
    pub(super) fn new(call: &ClientCall) -> Self {
        let state = call.ranges.gate().state();
        let spans = state.map_or_else(|| vec![KeySpan::default()], |state| state.owned().spans().to_vec());
        Self {
            rest: spans
                .into_iter()
                .map(|KeySpan { from, to }| UploadsRequest { from, to, after: None })
                .collect(),
        }
    }

    /// Returns `None` at the end.
    pub(super) async fn next(&mut self, call: &ClientCall) -> Result<Option<Vec<OpenMultipart>>, KvError> {
        let Some(request) = self.rest.last_mut() else { return Ok(None) };
        let page = uploads::list_some(call, request.clone(), call.raft.log_clock(), |_| true).await?;
        match page.last() {
            Some(last) => request.after = Some(last.upload.name.clone()),
            None => _ = self.rest.pop(),
        }
        Ok(Some(page))
    }
}
