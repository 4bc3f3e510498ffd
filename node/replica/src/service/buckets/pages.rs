//! Pages that the lifecycle reads of its group's share of a bucket. They read no value.

use bytes::Bytes;
use kv_api::KvError;
use kv_api::listing::{ListRequest, ListedPage};
use kv_api::multipart::OpenMultipart;
use kv_api::ranges::KeySpan;
use kv_api::uploads::{UploadName, UploadsRequest};
use kv_api::versions::{ObjectVersionsPage, VersionSubset, VersionsRequest};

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
    let below = below.filter(|_| list.from == from);
    let filter = Some(VersionSubset::WithHistory);
    page_by_log_time(call, VersionsRequest { list, below, filter, ..VersionsRequest::default() }).await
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
