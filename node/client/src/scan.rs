//! Reads keys in order, page by page.

use std::{ops::Bound, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    Stream,
    stream::{self, BoxStream, StreamExt},
};
use kv_api::kv::{Cursor, Item, KvRequest, KvResponse, PreviewRequest, Revision, ScanPage, ScanRequest};
use kv_api::{Cause, ranges::KeySpan};
use tokio::{
    runtime::Handle,
    task::{JoinHandle, JoinSet},
    time::Instant,
};

use crate::{
    Client, Error, IntoBytes, ScanBounds,
    endpoints::{Endpoint, Route, Size},
    error::{AttemptFailure, mismatch},
    retry::Repeat,
    routing::{PlacedRange, Sought},
};

/// Maximum time that a finished scan waits until its snapshot is released.
const RELEASE_DEADLINE: Duration = Duration::from_secs(1);

/// Range and settings of a [`Client::scan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scan {
    pub(crate) from: Bytes,
    pub(crate) to: Option<Bytes>,
    pub(crate) limit: Option<u64>,
    page_items: u32,
    pub(crate) keys_only: bool,
    pub(crate) at_revision: Option<Revision>,
    pub(crate) value_bytes_max: Option<u64>,
    pub(crate) is_reverse: bool,
}

impl Scan {
    /// All keys.
    pub fn all() -> Self {
        Self::default()
    }

    /// Keys that begin with `prefix`.
    pub fn prefix<F>(prefix: impl IntoBytes<F>) -> Self {
        let from = prefix.into_bytes();
        let to = prefix_end(&from);
        Self { from, to, ..Self::default() }
    }

    /// Keys in a range: `Scan::range("a".."c")`.
    pub fn range<K: AsRef<[u8]>>(range: impl ScanBounds<K>) -> Self {
        // The first key after `key` is `key` and a zero byte.
        let after = |key: &K| Bytes::from([key.as_ref(), &[0]].concat());
        let at = |key: &K| Bytes::copy_from_slice(key.as_ref());
        let from = match range.start_bound() {
            Bound::Included(key) => at(key),
            Bound::Excluded(key) => after(key),
            Bound::Unbounded => Bytes::new(),
        };
        let to = match range.end_bound() {
            Bound::Included(key) => Some(after(key)),
            Bound::Excluded(key) => Some(at(key)),
            Bound::Unbounded => None,
        };
        Self { from, to, ..Self::default() }
    }

    /// Continues after this key.
    pub(crate) fn continue_after(&mut self, key: &[u8]) {
        if self.is_reverse {
            self.to = Some(Bytes::copy_from_slice(key));
        } else {
            // The first key after `key`.
            self.from = Bytes::from([key, &[0]].concat());
        }
    }

    pub(crate) fn span(&self) -> KeySpan {
        KeySpan { from: self.from.clone(), to: self.to.clone() }
    }

    /// Returns a scan of other keys with the same settings.
    /// Replaces the bounds.
    #[doc(hidden)]
    #[must_use]
    pub fn within(&self, KeySpan { from, to }: KeySpan) -> Self {
        Self { from, to, ..*self }
    }

    pub(crate) fn is_past(&self) -> bool {
        self.at_revision.is_some()
    }

    /// Sets the maximum number of keys.
    #[must_use]
    pub fn limit(self, items: u64) -> Self {
        Self { limit: Some(items), ..self }
    }

    /// Sets the maximum number of keys in a page. 0 (default): as many as the node puts into a page.
    #[must_use]
    pub fn page_items(self, items: u32) -> Self {
        Self { page_items: items, ..self }
    }

    /// Reads the keys in descending order, from the end of the range to its start. Nodes of the oldest
    /// supported version do not support this.
    #[must_use]
    pub fn reverse(self) -> Self {
        Self { is_reverse: true, ..self }
    }

    /// Omits the values.
    #[must_use]
    pub fn keys_only(self) -> Self {
        Self { keys_only: true, ..self }
    }

    /// Returns at most this many bytes from the start of each value. The node neither reads nor sends the
    /// rest. Nodes of the oldest supported version do not support this.
    #[must_use]
    pub fn value_bytes_max(self, bytes: u64) -> Self {
        Self { value_bytes_max: Some(bytes), ..self }
    }

    /// Reads the keys as of a past revision: see [`Client::get_at`](crate::Client::get_at). The scan ends
    /// with [`Error::Compacted`] if the node no longer keeps this revision.
    #[must_use]
    pub fn at_revision(self, revision: Revision) -> Self {
        Self { at_revision: Some(revision), ..self }
    }
}

impl Client {
    /// Reads keys in order, all from one snapshot. The next page is fetched while the current one is used. A value above
    /// [`value_bytes_max`](crate::Limits) comes with its length, but without its content.
    ///
    /// The stream ends after the first error. The deadline applies to each page. All pages come from the node
    /// that sent the first one. If that node fails, the scan ends with an error; [`walk`](Client::walk)
    /// continues on another node.
    ///
    /// Keys of several [groups](crate#ranges) are read range after range, with a snapshot for each.
    pub fn scan(&self, scan: Scan) -> BoxStream<'static, Result<Item, Error>> {
        stream(self.clone(), scan)
    }

    /// Reads keys in order, like [`scan`](Client::scan), but also finishes long scans. If the snapshot
    /// expires or its node stops, the stream continues after its last key, in a new snapshot. A key that
    /// exists all the time is returned exactly once. A key that is written or deleted meanwhile may or may
    /// not be returned.
    pub fn walk(&self, scan: Scan) -> impl Stream<Item = Result<Item, Error>> + Send + use<> {
        let walk =
            Walk { client: self.clone(), items: self.scan(scan.clone()), rest: scan, has_advanced: false };
        stream::try_unfold(walk, |mut walk| async move { Ok(walk.next().await?.map(|item| (item, walk))) })
    }

    /// Reads the first page of the first range that has keys of the request.
    async fn first_page(&self, mut request: PageRequest) -> Fetched {
        let (until, ScanRequest { from, to, at_revision, .. }) = (self.until(), request.scan().clone());
        let (span, request) = (&KeySpan { from, to }, &request);
        let sought = match request {
            PageRequest::Reverse(_) if !span.is_empty() => Sought::Before(span.to.as_deref()),
            _ => Sought::Key(&span.from),
        };
        let call = |owner: Arc<PlacedRange>| async move {
            // A revision is of one unit. A node checks that only if it sees all bounds, and has all these keys.
            if at_revision.is_some() && !self.router.is_one_unit(span) {
                self.router.update_rules(&span.from, until).await?;
                self.router.check_one_unit(span)?;
            }
            let span = if at_revision.is_some() { span.clone() } else { owner.clip(span) };
            let (page, address) =
                self.scan_page(&owner, self.read_route(&owner), request.clone(), &span, until).await?;
            Ok((page, PageSource { owner, address, span }))
        };
        self.router.follow(sought, until, call).await
    }

    /// Reads a page from the node that has its snapshot, even if the keys have moved.
    async fn later_page(&self, request: PageRequest, node: PageSource) -> Fetched {
        let route = Route::Only(node.address.clone());
        match self.scan_page(&node.owner, route, request, &node.span, self.until()).await {
            Err(error) if error.is_moved() => Err(Error::SnapshotExpired),
            read => Ok((read?.0, node)),
        }
    }

    /// Returns one page of an interval, with the address of the node that sent it.
    async fn scan_page(
        &self,
        owner: &PlacedRange,
        route: Route,
        mut request: PageRequest,
        span: &KeySpan,
        until: Instant,
    ) -> Result<(ScanPage, String), Error> {
        let scan = request.scan();
        (scan.from, scan.to, scan.consistency) = (span.from.clone(), span.to.clone(), self.consistency);
        let scan = scan.clone();
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = owner.connect(&endpoint, Size::Bulk, until).await?;
            connection.limits.check_scan(&scan)?;
            let (KvResponse::Scan(page) | KvResponse::Preview(page) | KvResponse::Reverse(page)) =
                connection.call(request.clone().into(), until).await?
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
    }

    /// Releases the snapshot of a scan that ends early. A failure does little harm, because the node releases
    /// unused snapshots after a minute.
    async fn release_snapshot(&self, PageSource { owner, address, .. }: PageSource, snapshot: u64) {
        let until = self.until().min(Instant::now() + RELEASE_DEADLINE);
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = owner.connect(&endpoint, Size::Small, until).await?;
            connection.call(KvRequest::Release { snapshot }, until).await
        };
        // After an unknown outcome, a second attempt is not worth its time.
        let repeat = Repeat::WriteOnce;
        let released = owner.run(&Route::Only(address), repeat, until, attempt).await;
        if let Err(error) = released {
            tracing::debug!(%error, "the snapshot of a scan was not released");
        }
    }
}

/// Returns the smallest key after all keys with this prefix; `None` if there is no such key.
pub fn prefix_end(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix.get(..=last)?.to_vec();
    if let Some(byte) = end.last_mut() {
        *byte += 1;
    }
    Some(end.into())
}

/// Request for a page. Each variant is a call of the `Kv` service.
#[derive(Clone)]
enum PageRequest {
    Scan(ScanRequest),
    /// A scan with the first bytes of each value.
    Preview(PreviewRequest),
    /// A preview in descending order.
    Reverse(PreviewRequest),
}

impl PageRequest {
    fn scan(&mut self) -> &mut ScanRequest {
        match self {
            Self::Scan(scan) => scan,
            Self::Preview(request) | Self::Reverse(request) => &mut request.scan,
        }
    }
}

impl From<PageRequest> for KvRequest {
    fn from(request: PageRequest) -> Self {
        match request {
            PageRequest::Scan(request) => Self::Scan { request },
            PageRequest::Preview(request) => Self::Preview { request },
            PageRequest::Reverse(request) => Self::Reverse { request },
        }
    }
}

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

fn stream(client: Client, scan: Scan) -> BoxStream<'static, Result<Item, Error>> {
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
        stream::unfold(pages, |mut pages| async move { pages.next().await.map(|item| (item, pages)) })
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
            let ended_early = |error| Err(Error::Unknown(format!("fetching a page ended early: {error}")));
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
        self.items = page.items.into_iter();
        let KeySpan { from, to } = node.span.clone();
        self.snapshot = page.next.as_ref().map(|next| OpenSnapshot { number: next.snapshot, node });
        if self.left == Some(0) {
            self.release_snapshot();
        } else if page.next.is_some() {
            self.request_page(page.next);
        } else if from != self.scan.from {
            self.scan.to = Some(from);
            self.request_page(None);
        } else if let Some(end) = to.filter(|end| Some(end) != self.scan.to.as_ref()) {
            self.scan.from = end;
            self.request_page(None);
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
            at_revision: self.scan.at_revision,
            cursor,
            ..ScanRequest::default()
        };
        let request = match (self.scan.is_reverse, self.scan.value_bytes_max) {
            (false, None) => PageRequest::Scan(request),
            (false, Some(value_bytes_max)) => {
                PageRequest::Preview(PreviewRequest { scan: request, value_bytes_max })
            }
            (true, value_bytes_max) => {
                let value_bytes_max = value_bytes_max.unwrap_or(u64::MAX);
                PageRequest::Reverse(PreviewRequest { scan: request, value_bytes_max })
            }
        };
        let client = self.client.clone();
        let node = self.snapshot.as_ref().map(|snapshot| snapshot.node.clone());
        match node {
            Some(node) => self.fetch.spawn(async move { client.later_page(request, node).await }),
            None => self.fetch.spawn(async move { client.first_page(request).await }),
        };
    }

    /// Releases the snapshot in a task of its own.
    fn release_snapshot(&mut self) {
        if let Some(OpenSnapshot { number, node }) = self.snapshot.take() {
            let client = self.client.clone();
            let release = async move { client.release_snapshot(node, number).await };
            self.release = Some(self.runtime.spawn(release));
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
            let (mut fetch, client) = (std::mem::take(&mut self.fetch), self.client.clone());
            self.runtime.spawn(async move {
                if let Some(Ok(Ok((page, node)))) = fetch.join_next().await
                    && let Some(cursor) = page.next
                {
                    client.release_snapshot(node, cursor.snapshot).await;
                }
            });
        }
    }
}

/// A scan, and the range that is still to be read.
struct Walk {
    client: Client,
    rest: Scan,
    items: BoxStream<'static, Result<Item, Error>>,
    /// True if a key arrived since the last restart of the scan. Otherwise an error ends the walk, so that it
    /// does not restart forever.
    has_advanced: bool,
}

impl Walk {
    async fn next(&mut self) -> Result<Option<Item>, Error> {
        loop {
            match self.items.next().await.transpose() {
                Ok(item) => {
                    if let Some(item) = &item {
                        self.rest.continue_after(&item.key);
                        self.rest.limit = self.rest.limit.map(|left| left.saturating_sub(1));
                        self.has_advanced = true;
                    }
                    return Ok(item);
                }
                Err(error) if self.has_advanced && is_transient(&error) => {
                    self.has_advanced = false;
                    self.items = self.client.scan(self.rest.clone());
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Returns true if the scan can continue on another node, or in a new snapshot.
fn is_transient(error: &Error) -> bool {
    matches!(error, Error::SnapshotExpired | Error::Unreachable { .. } | Error::Deadline { .. })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_of_a_prefix_ends_before_the_next_prefix() {
        assert_eq!(prefix_end(b"ab"), Some("ac".into()));
        assert_eq!(prefix_end(b"a\xff\xff"), Some("b".into()));
        assert_eq!(prefix_end(b"\xff"), None);
        assert_eq!(prefix_end(b""), None);
    }

    #[test]
    fn bounds_are_inclusive_or_exclusive_as_in_the_range() {
        let scan = Scan::range("a"..="b");
        assert_eq!((&scan.from[..], scan.to.as_deref()), (&b"a"[..], Some(&b"b\0"[..])));
        assert_eq!(Scan::range::<&str>(..), Scan::all());
    }
}
