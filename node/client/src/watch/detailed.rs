//! The stream of changes behind watches, feeds and notifications.

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{
    FutureExt as _, Stream,
    future::{BoxFuture, poll_fn},
};
use kv_api::watch::FeedChange;
use tokio::runtime::Handle;

use crate::{
    Client, Error, Scan, StorePosition,
    group::in_background,
    watch::feed_set::{FeedSet, UNKNOWN_AGE},
};

/// A [`Watch`](crate::Watch) with the kind, version and time of each change, and with the changes of old versions. The stream
/// ends after the first error. A dropped `next()` loses nothing.
#[must_use = "a watch returns its changes only when it is polled"]
pub struct DetailedWatch {
    pub(super) range: Scan,
    /// An error if the position does not fit the range, or if `beginning` has failed. That error stays, because a later
    /// beginning would miss changes.
    feeds: Result<FeedSet, Error>,
    /// Task that begins a watch without a position. Its result replaces `feeds`, which are not polled until then.
    beginning: Option<BoxFuture<'static, Result<FeedSet, Error>>>,
    /// Number of changes until the end of the stream.
    left: u64,
}

impl DetailedWatch {
    /// Returns the changes after a position; with `None`, from now on, as [`Client::watch`] does.
    pub fn new(client: &Client, range: Scan, after: Option<&StorePosition>) -> Self {
        Self::with_details(client, range, after, true)
    }

    /// Without details, it uses the call that all nodes know.
    pub(super) fn with_details(
        client: &Client,
        range: Scan,
        after: Option<&StorePosition>,
        is_detailed: bool,
    ) -> Self {
        let new_feeds = || FeedSet::new(client, &range, after, is_detailed);
        let feeds = new_feeds();
        let beginning = after.is_none().then(|| begin_in_background(new_feeds()));
        Self { left: range.limit.unwrap_or(u64::MAX), feeds, beginning, range }
    }

    /// Returns the position up to which all changes were returned. Waits only if the watch has not begun.
    ///
    /// # Errors
    /// Those of the stream, if the watch cannot begin.
    pub async fn store_position(&mut self) -> Result<StorePosition, Error> {
        poll_fn(|context| self.poll_beginning(context)).await;
        let feeds = self.feeds.as_mut().map_err(|error| error.clone())?;
        begin(feeds).await?;
        Ok(feeds.position())
    }

    /// [`store_position`](Self::store_position) without waiting; `None` if the watch has not begun.
    pub(crate) fn known_position(&self) -> Option<StorePosition> {
        self.feeds.as_ref().ok().filter(|feeds| feeds.has_begun()).map(FeedSet::position)
    }

    /// Returns true if the next change is here already.
    #[must_use]
    pub fn has_next(&self) -> bool {
        self.feeds.as_ref().is_ok_and(FeedSet::has_next)
    }

    /// Returns an age such that all older changes were returned, to within a second. It grows between two pages, so up to 50 s
    /// while nothing changes. After a position, it is at least `u32::MAX` seconds until pages have told it.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.feeds.as_ref().map_or(UNKNOWN_AGE, FeedSet::age)
    }

    fn poll_beginning(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if let Some(beginning) = &mut self.beginning {
            self.feeds = ready!(beginning.poll_unpin(context));
            self.beginning = None;
        }
        Poll::Ready(())
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<Result<FeedChange, Error>> {
        ready!(self.poll_beginning(context));
        let feeds = self.feeds.as_mut().map_err(|error| error.clone())?;
        loop {
            if let Some(change) = feeds.pop() {
                return Poll::Ready(Ok(change));
            }
            ready!(feeds.poll_step(context))?;
        }
    }
}

/// Waits until each key has a position. With ranges, that takes several steps.
async fn begin(feeds: &mut FeedSet) -> Result<(), Error> {
    while !feeds.has_begun() {
        poll_fn(|context| feeds.poll_step(context)).await?;
    }
    Ok(())
}

/// Begins the feeds in a task. Outside of a runtime, the first poll starts this task.
fn begin_in_background(feeds: Result<FeedSet, Error>) -> BoxFuture<'static, Result<FeedSet, Error>> {
    let beginning = Box::pin(async move {
        let mut feeds = feeds?;
        begin(&mut feeds).await?;
        Ok(feeds)
    });
    if Handle::try_current().is_ok() {
        in_background(beginning).boxed()
    } else {
        async move { in_background(beginning).await }.boxed()
    }
}

impl Stream for DetailedWatch {
    type Item = Result<FeedChange, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.left == 0 {
            return Poll::Ready(None);
        }
        let change = ready!(self.poll_change(context));
        self.left = if change.is_ok() { self.left - 1 } else { 0 };
        Poll::Ready(Some(change))
    }
}

impl fmt::Debug for DetailedWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DetailedWatch").field("range", &self.range).finish_non_exhaustive()
    }
}
