//! Consumes a feed: a watch whose position the store keeps.
//!
//! ```text
//! Feed          returns the changes, and a mark after each
//! FeedReporter  stores the last mark that is done
//! FeedBacklog   moves or examines the stored position, for an operator
//! ```

pub(crate) mod backlog;
pub(crate) mod reporter;

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::{FutureExt as _, Stream, StreamExt as _, future::BoxFuture};
use kv_api::names::shell_word;
use kv_api::{feeds::ListedFeed, watch::FeedChange};

use self::reporter::{FeedMark, FeedReporter};
use crate::{Client, DetailedWatch, Error, StorePosition, group::in_background};

/// Changes of a named feed: see [`Client::feed`]. The stream ends after the first error.
#[must_use = "a feed begins when it is polled"]
pub struct Feed {
    reporter: FeedReporter,
    phase: FeedPhase,
    /// Mark after the last returned change. It has a position only once the watch has ended.
    last: FeedMark,
    /// Stores the progress, in a task of its own. Ends when the store refuses that.
    storing: Option<BoxFuture<'static, Result<(), Error>>>,
}

enum FeedPhase {
    Opening(BoxFuture<'static, Result<DetailedWatch, Error>>),
    Open(Box<DetailedWatch>),
    /// The error is being stored, because the caller may drop the feed as soon as it has it.
    Ending(BoxFuture<'static, Error>),
    Ended,
}

impl Client {
    /// Returns the changes of a feed from its last [commit](Feed::commit) on; [`feeds`](Client::feeds) creates one. So each
    /// change arrives at least once, also if this program crashes. A feed has one consumer: this one takes it over.
    ///
    /// ```no_run
    /// # use futures::TryStreamExt;
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let mut feed = client.feed("search");
    /// while let Some(next) = feed.try_next().await? {
    ///     println!("{:?}: {:?}", next.change.key, next.kind);
    ///     if !feed.has_next() {
    ///         feed.commit().await?;
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// | the stream ends with | cause |
    /// |---|---|
    /// | [`Error::Compacted`], [`Error::ForeignCluster`] | a gap: the next changes are lost |
    /// | [`Error::Refused`] | another consumer or `kvadmin feed skip` has taken the feed over, or it was removed |
    /// | [`Error::Invalid`] | there is no such feed whose prefix the user may read |
    /// | an error of [`get`](Client::get) | call this method again to continue |
    pub fn feed(&self, name: &str) -> Feed {
        let (delays_gap, page_items) = (false, 0);
        Feed::new(FeedReporter::new(self.linearizable(), name, delays_gap), page_items)
    }
}

impl Feed {
    /// [`Client::feed`] for the sender of a webhook. It keeps at most `page_items` changes in memory. The store ends a sender
    /// whose feed has a gap, so this is stored only once all earlier changes are confirmed.
    #[doc(hidden)]
    pub fn of_webhook(client: &Client, name: &str, page_items: u32) -> Self {
        let delays_gap = true;
        Self::new(FeedReporter::new(client.linearizable(), name, delays_gap), page_items)
    }

    fn new(reporter: FeedReporter, page_items: u32) -> Self {
        let phase = FeedPhase::Opening(reporter.clone().open(page_items));
        Self { reporter, phase, last: FeedMark::first(), storing: None }
    }

    /// Confirms all changes that were returned, and waits until that is durable. Each commit of new changes costs a write.
    ///
    /// # Errors
    /// See [`Client::put`]; the call may be repeated. [`Error::Refused`] if this is no longer the consumer of the feed.
    pub async fn commit(&mut self) -> Result<(), Error> {
        self.reporter.done_through(self.mark());
        self.reporter.store().await
    }

    /// Returns true if the next change is here already, so that a commit can wait for it.
    #[must_use]
    pub fn has_next(&self) -> bool {
        matches!(&self.phase, FeedPhase::Open(watch) if watch.has_next())
    }

    /// Returns the point after the last returned change.
    #[doc(hidden)]
    #[must_use]
    pub fn mark(&self) -> FeedMark {
        match &self.phase {
            FeedPhase::Open(watch) => self.last.at(watch),
            _ => self.last.clone(),
        }
    }

    /// Returns a handle that confirms changes. Nothing is stored before the first poll of the feed.
    #[doc(hidden)]
    #[must_use]
    pub fn progress(&self) -> FeedReporter {
        self.reporter.clone()
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<FeedChange, Error>>> {
        loop {
            if let Some(storing) = &mut self.storing
                && let Poll::Ready(Err(error)) = storing.poll_unpin(context)
            {
                self.storing = None;
                self.end(error);
            }
            match &mut self.phase {
                FeedPhase::Opening(opening) => match ready!(opening.poll_unpin(context)) {
                    Ok(watch) => {
                        self.phase = FeedPhase::Open(Box::new(watch));
                        self.storing = Some(in_background(self.reporter.clone().keep_storing()).boxed());
                        self.reporter.note_newest(self.mark());
                    }
                    Err(error) => self.end(error),
                },
                FeedPhase::Open(watch) => match watch.poll_next_unpin(context) {
                    Poll::Ready(Some(Ok(next))) => {
                        self.last.pass(&next.change);
                        return Poll::Ready(Some(Ok(next)));
                    }
                    Poll::Ready(Some(Err(error))) => self.end(error),
                    Poll::Ready(None) => return Poll::Ready(None),
                    Poll::Pending => {
                        self.reporter.note_newest(self.mark());
                        return Poll::Pending;
                    }
                },
                FeedPhase::Ending(ending) => {
                    let error = ready!(ending.poll_unpin(context));
                    self.storing = None;
                    self.phase = FeedPhase::Ended;
                    return Poll::Ready(Some(Err(error)));
                }
                FeedPhase::Ended => return Poll::Ready(None),
            }
        }
    }

    fn end(&mut self, error: Error) {
        self.last = self.mark();
        self.reporter.note_newest(self.last.clone());
        self.phase = FeedPhase::Ending(self.reporter.clone().end(error));
    }
}

impl Stream for Feed {
    type Item = Result<FeedChange, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_change(context)
    }
}

impl fmt::Debug for Feed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Feed").field(&self.reporter).finish()
    }
}

fn stored_position(feed: &ListedFeed) -> Result<StorePosition, Error> {
    feed.position.parse().map_err(|why| {
        Error::failed(format!(
            "the feed has no valid position ({why}): run `kvadmin feed skip {} --all`",
            shell_word(&feed.name)
        ))
    })
}
