//! Follows the changes of a range of keys.

use std::{
    collections::VecDeque,
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::{BoxFuture, poll_fn},
    stream::FuturesUnordered,
};
use kv_api::{
    kv::{Consistency, KvRequest, KvResponse, Revision},
    members::BootstrapId,
    watch::{Change, KeysPage, WATCHED_VALUE_BYTES_MAX, WatchPage, WatchPosition, WatchRequest},
};
use tokio::time::{Instant, sleep};

use crate::{
    Client, Error, Scan,
    endpoints::{Endpoint, Route, Size},
    error::{AttemptFailure, mismatch},
    object::object_of_part,
    retry::SILENCE_MAX,
    shared::in_background,
};

/// Time for which a node keeps a call without a change. A node that has died silently is noticed so much later.
pub(crate) const WAIT: Duration = Duration::from_secs(10);
/// The same for the calls of a client beyond [`SHORT_WAITS_MAX`](crate::shared::SHORT_WAITS_MAX). Each call costs a node
/// as much as five short puts, and the answers to the first calls show that it lives.
const LONG_WAIT: Duration = Duration::from_secs(50);
/// Pause after a page with the newest changes, so that a busy range has pages with several.
pub(crate) const PAGE_INTERVAL: Duration = Duration::from_millis(5);

/// A range, and the position up to which its changes were fetched.
#[derive(Clone)]
pub(crate) struct ChangeFeed {
    client: Client,
    range: Scan,
    /// `None`: the first page begins at the newest revision.
    pub(crate) after: Option<Revision>,
    pub(crate) cluster: Option<BootstrapId>,
}

impl ChangeFeed {
    pub(crate) fn new(client: &Client, range: Scan, after: Option<WatchPosition>) -> Self {
        let (after, cluster) = (after.map(|at| at.revision), after.and_then(|at| at.cluster));
        Self { client: client.clone(), range, after, cluster }
    }

    /// Returns true if a node may answer although it is behind.
    pub(crate) fn is_stale(&self) -> bool {
        self.client.consistency == Consistency::Stale
    }

    fn request(&self) -> Result<WatchRequest, Error> {
        let Scan { from, to, keys_only, value_bytes_max, is_reverse, at_revision, .. } = self.range.clone();
        if is_reverse || at_revision.is_some() {
            return Err(Error::Invalid("changes cannot be read in reverse, or at a past revision".into()));
        }
        // The node refuses too long values, and names its limit.
        let limited = |bytes| u32::try_from(bytes).unwrap_or(WATCHED_VALUE_BYTES_MAX + 1);
        let value_bytes_max = value_bytes_max.filter(|_| !keys_only).map(limited);
        Ok(WatchRequest {
            from,
            to,
            after: self.after,
            wait_ms: 0,
            value_bytes_max,
            consistency: self.client.consistency,
        })
    }

    /// Returns the next page, after `wait` if nothing changes. [`WAIT`] may become [`LONG_WAIT`].
    pub(crate) async fn next_page(&mut self, wait: Duration) -> Result<WatchPage, Error> {
        let inner = Arc::clone(&self.client.inner);
        let short_wait = (wait == WAIT).then(|| inner.short_waits.try_acquire());
        let wait = if matches!(short_wait, Some(Err(_))) { LONG_WAIT } else { wait };
        let (mut page, cluster) =
            match self.ask(&self.client.read_route(), wait, self.client.until() + wait).await {
                Err(Error::Compacted { oldest }) => self.ask_all(oldest).await?,
                answer => answer?,
            };
        self.after = Some(page.through);
        // A node may tell less about its cluster than an earlier one.
        self.cluster = [self.cluster, cluster].into_iter().flatten().max_by_key(|cluster| cluster.number);
        self.hide_parts(&mut page.changes);
        Ok(page)
    }

    /// Asks each node once for changes that one of them no longer has.
    async fn ask_all(&self, mut oldest: Revision) -> Result<(WatchPage, Option<BootstrapId>), Error> {
        let until = self.client.until().min(Instant::now() + SILENCE_MAX);
        let ask = |address| async move { self.ask(&Route::Only(address), Duration::ZERO, until).await };
        let mut answers: FuturesUnordered<_> =
            self.client.inner.all_addresses().into_iter().map(ask).collect();
        while let Some(answer) = answers.next().await {
            match answer {
                // A node that is behind may know nothing about the gap.
                Ok((page, cluster)) if Some(page.through) > self.after => return Ok((page, cluster)),
                Err(Error::Compacted { oldest: other }) => oldest = oldest.min(other),
                _ => {}
            }
        }
        Err(Error::Compacted { oldest })
    }

    async fn ask(
        &self,
        route: &Route,
        wait: Duration,
        until: Instant,
    ) -> Result<(WatchPage, Option<BootstrapId>), Error> {
        let (request, wait_end) = (self.request()?, Instant::now() + wait);
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = self.client.inner.connect(&endpoint, Size::Waiting, until).await?;
            let cluster = connection.cluster();
            if self.cluster.zip(cluster).is_some_and(|(ours, theirs)| !ours.may_be(theirs)) {
                return Err(AttemptFailure::Final(Error::ForeignCluster {
                    endpoint: endpoint.address.clone(),
                }));
            }
            let wait_ms = wait_end.saturating_duration_since(Instant::now()).as_millis() as u32;
            match connection
                .call(KvRequest::Watch { request: WatchRequest { wait_ms, ..request.clone() } }, until)
                .await?
            {
                KvResponse::Watch(page) => Ok((page?, cluster)),
                _ => Err(mismatch(&connection.endpoint)),
            }
        };
        self.client.inner.run_waiting(route, wait_end.min(Instant::now() + WAIT), until, attempt).await
    }

    /// Lists the keys from `from` on, as of the position or later.
    pub(crate) async fn keys_from(&self, from: Option<bytes::Bytes>) -> Result<KeysPage, Error> {
        let (mut request, until) = (self.request()?, self.client.until());
        request.from = from.unwrap_or(request.from);
        let attempt = async |endpoint: Arc<Endpoint>| {
            let connection = self.client.inner.connect(&endpoint, Size::Bulk, until).await?;
            match connection.call(KvRequest::WatchedKeys { request: request.clone() }, until).await? {
                KvResponse::WatchedKeys(page) => Ok(page?),
                _ => Err(mismatch(&connection.endpoint)),
            }
        };
        let mut page =
            self.client.inner.run_waiting(&self.client.read_route(), Instant::now(), until, attempt).await?;
        self.hide_parts(&mut page.puts);
        Ok(page)
    }

    /// Omits all keys that have the form of a part. Parts come before their header, so it cannot tell which ones are.
    fn hide_parts(&self, changes: &mut Vec<Change>) {
        changes.retain(|change| self.client.is_raw || object_of_part(&change.key).is_none());
    }
}

/// Changes of a range, in order of their revisions: see [`Client::watch`]. The stream ends after the first error.
#[must_use = "a watch begins when it is polled"]
pub struct Watch {
    feed: ChangeFeed,
    /// Changes that were fetched, and not returned yet.
    changes: VecDeque<Change>,
    fetch: Option<BoxFuture<'static, Result<(ChangeFeed, WatchPage), Error>>>,
    /// Pause before the next page; `None` before the first one.
    pause: Option<Duration>,
    /// Number of changes until the end of the stream.
    left: u64,
}

impl Client {
    /// Returns each put and delete in a range once, in order, also while nodes fail. They begin after the revision `after`;
    /// with `None`, when the watch is first polled. To get the present keys, too, use [`mirror`](Client::mirror).
    ///
    /// Puts have their values only with [`Scan::value_bytes_max`], which may be up to 1 MiB. [`Scan::limit`] ends the stream.
    ///
    /// ```no_run
    /// # use futures::TryStreamExt;
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let mut changes = client.watch(kv_client::Scan::prefix("orders/"), None);
    /// while let Some(change) = changes.try_next().await? {
    ///     println!("{:?} was {}", change.key, if change.put.is_some() { "written" } else { "deleted" });
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The stream ends with [`Error::Compacted`] if no node has the next changes any more. If no node answers within the
    /// deadline, it ends with an error, too; [`resume`](Client::resume) then continues at its [position](Watch::position).
    pub fn watch(&self, range: Scan, after: Option<Revision>) -> Watch {
        Watch::new(ChangeFeed::new(self, range, after.map(WatchPosition::from)))
    }

    /// Continues a [`watch`](Client::watch), perhaps of an earlier process. The stream ends with [`Error::ForeignCluster`] if
    /// the position is of another cluster, such as the one from which this one was restored.
    pub fn resume(&self, range: Scan, position: WatchPosition) -> Watch {
        Watch::new(ChangeFeed::new(self, range, Some(position)))
    }

    /// Returns the position that the node at the first endpoint has reached. Needs no leader, and asks no other node.
    ///
    /// # Errors
    /// Those of a [`watch`](Client::watch) of this range.
    #[doc(hidden)]
    pub async fn nearby_position(&self, range: Scan) -> Result<WatchPosition, Error> {
        let route = self.inner.all_addresses().into_iter().next().map_or(Route::First, Route::Only);
        let feed = ChangeFeed::new(&self.stale(), range, None);
        let (page, cluster) = feed.ask(&route, Duration::ZERO, self.until()).await?;
        Ok(WatchPosition { revision: page.through, cluster })
    }
}

impl Watch {
    fn new(feed: ChangeFeed) -> Self {
        Self {
            left: feed.range.limit.unwrap_or(u64::MAX),
            feed,
            changes: VecDeque::new(),
            fetch: None,
            pause: None,
        }
    }

    /// Returns the position up to which all changes were returned. Begins the watch if it has not begun.
    ///
    /// # Errors
    /// Those of the stream, if the watch cannot begin.
    pub async fn position(&mut self) -> Result<WatchPosition, Error> {
        if self.pause.is_none() {
            poll_fn(|context| self.poll_page(context)).await?;
        }
        let before_next = self.changes.front().map(|next| next.revision - 1);
        Ok(WatchPosition {
            revision: before_next.or(self.feed.after).unwrap_or(0),
            cluster: self.feed.cluster,
        })
    }

    /// Returns true if the next change is here already. If not, the last one was the end of a batch, unless that has more
    /// than 4 MiB of keys and requested values.
    #[must_use]
    pub fn has_next(&self) -> bool {
        !self.changes.is_empty()
    }

    fn poll_page(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        let fetch = self.fetch.get_or_insert_with(|| {
            let (mut feed, pause) = (self.feed.clone(), self.pause);
            let fetching = async move {
                if let Some(pause) = pause.filter(|pause| !pause.is_zero()) {
                    sleep(pause).await;
                }
                let page = feed.next_page(pause.map_or(Duration::ZERO, |_| WAIT)).await?;
                Ok((feed, page))
            };
            in_background(fetching).boxed()
        });
        let fetched = ready!(fetch.poll_unpin(context));
        self.fetch = None;
        let (feed, page) = fetched?;
        self.pause = Some(pause_after(&page));
        (self.feed, self.changes) = (feed, page.changes.into());
        Poll::Ready(Ok(()))
    }
}

pub(crate) fn pause_after(page: &WatchPage) -> Duration {
    if page.changes.is_empty() || page.through < page.newest { Duration::ZERO } else { PAGE_INTERVAL }
}

impl Stream for Watch {
    type Item = Result<Change, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while self.left > 0 {
            if let Some(change) = self.changes.pop_front() {
                self.left -= 1;
                return Poll::Ready(Some(Ok(change)));
            }
            if let Err(error) = ready!(self.poll_page(context)) {
                self.left = 0;
                return Poll::Ready(Some(Err(error)));
            }
        }
        Poll::Ready(None)
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("range", &self.feed.range).finish_non_exhaustive()
    }
}
