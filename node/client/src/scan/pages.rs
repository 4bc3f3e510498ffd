//! Fetches the pages of a scan, one ahead, and releases its snapshot.

use crate::{
    Client, Error,
    error::{AttemptFailure, mismatch},
    group::call::{GroupCall, reply_of},
    group::endpoints::{Endpoint, Route, Size},
    group::retry::Repeat,
    routing::{PlacedRange, Sought},
};
use futures::{
    FutureExt as _,
    future::BoxFuture,
    stream::{self, BoxStream, StreamExt},
};
use kv_api::kv::{Cursor, Item, KvRequest, KvResponse, ScanPage, ScanRequest};
use kv_api::{Cause, ranges::KeySpan};
use std::{sync::Arc, time::Duration};
use tokio::{
    runtime::Handle,
    task::{JoinHandle, JoinSet},
    time::Instant,
};

use super::Scan;

/// Maximum time that a finished scan waits until its snapshot is released.
const RELEASE_DEADLINE: Duration = Duration::from_secs(1);

/// A page, and the node that sent it.
type Fetched = Result<(ScanPage, PageSource), Error>;

/// Node that sends the pages of one range.
#[derive(Clone)]
struct PageSource {
    owner: Arc<PlacedRange>,
    address: String,
    /// Keys of the scan in this range.
    span: KeySpan,
}

/// Snapshot that a node keeps for the next page of a scan.
struct OpenSnapshot {
    number: u64,
    node: PageSource,
}

/// Stream of the items of a scan. Fetches the next page while the caller reads the current one.
struct Pages {
    client: Client,
    /// Leaves out the ranges that were read to their end.
    scan: Scan,
    /// Number of items that may still be requested; `None`: no limit.
    left: Option<u64>,
    /// The fetch in progress: at most one task.
    fetch: JoinSet<Fetched>,
    /// `None` before the first page has arrived, and after the last one.
    snapshot: Option<OpenSnapshot>,
    /// The release of the snapshot. It continues if the stream is dropped.
    release: Option<JoinHandle<()>>,
    /// Runtime of the first poll. The stream may be dropped outside of it.
    runtime: Handle,
    /// Rest of the current page.
    items: std::vec::IntoIter<Item>,
}

pub(super) fn stream(client: Client, scan: Scan) -> BoxStream<'static, Result<Item, Error>> {
    // The first page is requested at the first poll: a request needs the tokio runtime.
    stream::once(async move {
        let mut pages = Pages {
            left: scan.limit,
            client,
            scan,
            fetch: JoinSet::new(),
            snapshot: None,
            release: None,
            runtime: Handle::current(),
            items: Vec::new().into_iter(),
        };
        pages.request_page(None);
        stream::unfold(Some(pages), |pages| async move {
            let mut pages = pages?;
            let next = pages.next().await?;
            Some(match next.as_ref().map(|item| pages.scan.check_value(item)) {
                Ok(Err(too_long)) => (Err(too_long), None),
                _ => (next, Some(pages)),
            })
        })
    })
    .flatten()
    .boxed()
}

impl Pages {
    async fn next(&mut self) -> Option<Result<Item, Error>> {
        loop {
            if let Some(item) = self.items.next() {
                return Some(Ok(item));
            }
            let Some(fetched) = self.fetch.join_next().await else {
                // Waits for the release of the snapshot, because the program may end directly after the scan.
                if let Some(release) = self.release.take() {
                    // Fails only if the runtime ends.
                    let _ = release.await;
                }
                return None;
            };
            let ended_early = |error| Err(Error::unknown(format!("fetching a page ended early: {error}")));
            match fetched.unwrap_or_else(ended_early) {
                Ok((page, node)) => self.start_page(page, node),
                Err(error) => {
                    // The node still keeps the snapshot, unless it has failed.
                    self.release_snapshot();
                    return Some(Err(error));
                }
            }
        }
    }

    /// Makes `page` the current page. Requests the next one or, if the limit is reached, releases the snapshot.
    fn start_page(&mut self, mut page: ScanPage, node: PageSource) {
        if let Some(left) = &mut self.left {
            page.items.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
            *left = left.saturating_sub(page.items.len() as u64);
        }
        let is_barren = page.items.is_empty() && page.next.is_some();
        self.items = page.items.into_iter();
        let KeySpan { from, to } = node.span.clone();
        self.snapshot = page.next.as_ref().map(|next| OpenSnapshot { number: next.snapshot, node });
        let next = if let Some(cursor) = &page.next {
            cursor.from.clone()
        } else if from != self.scan.from {
            self.scan.to = Some(from.clone());
            from
        } else if let Some(end) = to.filter(|end| Some(end) != self.scan.to.as_ref()) {
            self.scan.from = end.clone();
            end
        } else {
            return;
        };
        if self.left == Some(0) || self.scan.budget.ends_before(&next, None, is_barren) {
            self.release_snapshot();
        } else {
            self.request_page(page.next);
        }
    }

    /// Requests the first page, or the page at a cursor from the node that has its snapshot.
    fn request_page(&mut self, cursor: Option<Cursor>) {
        let left = self.left.map(|left| u32::try_from(left).unwrap_or(u32::MAX));
        // Maximum number of items in the page; 0: as many as fit.
        let limit = match (left, self.scan.page_items) {
            (Some(0), _) => return,
            (Some(left), 0) => left,
            (Some(left), page_items) => left.min(page_items),
            (None, page_items) => page_items,
        };
        let request = ScanRequest {
            from: self.scan.from.clone(),
            to: self.scan.to.clone(),
            limit,
            keys_only: self.scan.keys_only,
            value_bytes_max: self.scan.value_bytes_max,
            is_reverse: self.scan.is_reverse,
            at_revision: self.scan.at_revision,
            cursor,
            ..ScanRequest::default()
        };
        let client = self.client.clone();
        let node = self.snapshot.as_ref().map(|snapshot| snapshot.node.clone());
        match node {
            Some(node) => self.fetch.spawn(async move { later_page(&client, request, node).await }.boxed()),
            None => self.fetch.spawn(async move { first_page(&client, request).await }.boxed()),
        };
    }

    /// Releases the snapshot in a task of its own.
    fn release_snapshot(&mut self) {
        if let Some(OpenSnapshot { number, node }) = self.snapshot.take() {
            let client = self.client.clone();
            let release = async move { release_snapshot(&client, node, number).await };
            self.release = Some(self.runtime.spawn(release.boxed()));
        }
    }
}

impl Drop for Pages {
    /// Releases the snapshot of a scan that is not read to its end.
    fn drop(&mut self) {
        self.release_snapshot();
        let is_first_page_on_its_way = self.release.is_none() && !self.fetch.is_empty();
        if is_first_page_on_its_way {
            // Its snapshot is not known before it arrives.
            let mut fetch = std::mem::take(&mut self.fetch);
            let client = self.client.clone();
            self.runtime.spawn(
                async move {
                    if let Some(Ok(Ok((page, node)))) = fetch.join_next().await
                        && let Some(cursor) = page.next
                    {
                        release_snapshot(&client, node, cursor.snapshot).await;
                    }
                }
                .boxed(),
            );
        }
    }
}

/// Reads the first page of the first range that has keys of the request.
async fn first_page(client: &Client, request: ScanRequest) -> Fetched {
    let until = client.until();
    let at_revision = request.at_revision;
    let span = &KeySpan { from: request.from.clone(), to: request.to.clone() };
    let request = &request;
    let sought = if request.is_reverse && !span.is_empty() {
        Sought::Before(span.to.as_deref())
    } else {
        Sought::Key(&span.from)
    };
    let call = |owner: Arc<PlacedRange>| async move {
        // A revision is of one unit. A node checks that only if it sees all bounds, and has all these keys.
        if at_revision.is_some() && !client.router.is_one_unit(span) {
            client.router.update_rules(&span.from, until).await?;
            client.router.check_one_unit(span)?;
        }
        let span = if at_revision.is_some() { span.clone() } else { owner.clip(span) };
        let (page, address) =
            scan_page(client, &owner, client.read_route(&owner), request.clone(), &span, until).await?;
        Ok((page, PageSource { owner, address, span }))
    };
    client.router.follow(sought, until, call).await
}

/// Reads a page from the node that has its snapshot, even if the keys have moved.
async fn later_page(client: &Client, request: ScanRequest, node: PageSource) -> Fetched {
    let route = Route::Only(node.address.clone());
    match scan_page(client, &node.owner, route, request, &node.span, client.until()).await {
        Err(error) if error.is_moved() => Err(Error::SnapshotExpired),
        read => Ok((read?.0, node)),
    }
}

/// Returns one page of an interval, with the address of the node that sent it.
#[inline(never)]
fn scan_page<'a>(
    client: &'a Client,
    owner: &'a PlacedRange,
    route: Route,
    request: ScanRequest,
    span: &'a KeySpan,
    until: Instant,
) -> BoxFuture<'a, Result<(ScanPage, String), Error>> {
    Box::pin(async move {
        let scan = ScanRequest {
            from: span.from.clone(),
            to: span.to.clone(),
            consistency: client.consistency,
            ..request
        };
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = owner.connect(&endpoint, Size::Bulk, until).await?;
            connection.limits.check_scan(&scan)?;
            let KvResponse::Scan(page) =
                connection.call(KvRequest::Scan { request: scan.clone() }, until).await?
            else {
                return Err(mismatch(&connection.endpoint));
            };
            let is_refused = page.as_ref().is_err_and(|error| error.cause() == Some(Cause::Moved));
            if is_refused && scan.cursor.is_some() && !connection.knows_ranges() {
                owner.announce_ranges();
                return Err(AttemptFailure::Again("a rule for ranges was enforced during the scan"));
            }
            Ok((page?, endpoint.address.clone()))
        };
        owner.run(&route, Repeat::Read, until, attempt).await
    })
}

/// Releases the snapshot of a scan that ends early. A failure does little harm, because the node releases
/// unused snapshots after a minute.
async fn release_snapshot(client: &Client, PageSource { owner, address, .. }: PageSource, snapshot: u64) {
    let until = client.until().min(Instant::now() + RELEASE_DEADLINE);
    // After an unknown outcome, a second attempt is not worth its time.
    let call = GroupCall { route: Route::Only(address), size: Size::Small, repeat: Repeat::WriteOnce, until };
    let released = call.send(&owner, &|_| Ok(KvRequest::Release { snapshot }), reply_of!(Release)).await;
    if let Err(error) = released {
        tracing::debug!(%error, "the snapshot of a scan was not released");
    }
}
