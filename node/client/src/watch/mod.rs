//! Follows the changes of a range of keys.

pub(crate) mod detailed;
pub(crate) mod feed;
mod feed_set;
pub(crate) mod mirror;
pub(crate) mod position;

use std::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
};

use futures::{Stream, StreamExt as _, future::BoxFuture};
use kv_api::{
    cause::texts,
    kv::Revision,
    watch::{Change, WatchPosition},
};

use crate::{Client, Error, Scan, StorePosition, watch::detailed::DetailedWatch, watch::feed::ChangeFeed};

/// Changes of a range, in order of their revisions: see [`Client::watch`]. The stream ends after the first error.
///
/// `.await` returns the watch once it has begun, or the error for which it cannot begin.
#[must_use = "a watch returns its changes only when it is polled"]
pub struct Watch(DetailedWatch);

impl Client {
    /// Returns each put and delete in a range once, in order, also while nodes fail. They begin after the revision `after`;
    /// with `None`, now. To get the present keys, too, use [`mirror`](Client::mirror).
    ///
    /// A watch from now on needs one round trip to begin, and this call starts it. `.await` waits for it, so that the watch
    /// returns each write that comes after that line.
    ///
    /// Puts have their values only with [`Scan::value_bytes_max`], which may be up to 1 MiB. [`Scan::limit`] ends the stream.
    ///
    /// ```no_run
    /// # use futures::TryStreamExt;
    /// # async fn example(client: kv_client::Client) -> Result<(), kv_client::Error> {
    /// let mut changes = client.watch(kv_client::Scan::prefix("orders/"), None).await?;
    /// while let Some(change) = changes.try_next().await? {
    ///     println!("{:?} was {}", change.key, if change.put.is_some() { "written" } else { "deleted" });
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The stream ends with [`Error::Compacted`] if no node has the next changes any more. If no node answers within the
    /// deadline, it ends with an error, too; [`resume`](Client::resume) then continues at its [position](Watch::position).
    ///
    /// A node serves 16,384 waiting watchers. With [`stale`](Client::stale), they spread over all nodes, and see changes up to one
    /// heartbeat later. A node that hangs delays its watchers by up to 12 s. A node lacks the changes from before its last
    /// transfer, so the client also asks the others.
    ///
    /// Over several [units](crate#ranges), the order holds within each range, and `after` must be `None`.
    /// [`resume_at`](Client::resume_at) continues such a watch.
    pub fn watch(&self, range: Scan, after: Option<Revision>) -> Watch {
        Watch::new(self, range, after.map(|revision| WatchPosition::from(revision).into()).as_ref())
    }

    /// Continues a [`watch`](Client::watch), perhaps of an earlier process. The stream ends with [`Error::ForeignCluster`] if
    /// the position is of another cluster, such as the one from which this one was restored.
    pub fn resume(&self, range: Scan, position: WatchPosition) -> Watch {
        self.resume_at(range, &position.into())
    }

    /// [`resume`](Client::resume) for a range of any number of [units](crate#ranges), at a [`Watch::store_position`].
    pub fn resume_at(&self, range: Scan, position: &StorePosition) -> Watch {
        Watch::new(self, range, Some(position))
    }

    /// Returns the position that the node at the first endpoint has reached. Needs no leader, and asks other nodes only
    /// in a store with ranges.
    ///
    /// # Errors
    /// Those of a [`watch`](Client::watch) of this range.
    #[doc(hidden)]
    pub async fn nearby_position(&self, range: Scan) -> Result<StorePosition, Error> {
        if !self.router.has_map() {
            match ChangeFeed::new(&self.stale(), range.clone(), None, None).nearby_position().await {
                Err(error) if error.is_moved() => {}
                position => return position.map(StorePosition::from),
            }
        }
        self.stale().watch(range, None).store_position().await
    }
}

impl Watch {
    fn new(client: &Client, range: Scan, after: Option<&StorePosition>) -> Self {
        Self(DetailedWatch::with_details(client, range, after, false))
    }

    /// Returns the position up to which all changes were returned. Waits until the watch has begun.
    ///
    /// # Errors
    /// Those of the stream, if the watch cannot begin. [`Error::Invalid`] if its range has several [units](crate#ranges):
    /// use [`store_position`](Watch::store_position).
    pub async fn position(&mut self) -> Result<WatchPosition, Error> {
        self.store_position().await?.single().ok_or_else(|| {
            Error::Invalid(texts::spans_units(self.0.range.span()).and(", and `Watch::store_position`"))
        })
    }

    /// [`position`](Watch::position) for a range of any number of [units](crate#ranges).
    ///
    /// # Errors
    /// Those of the stream, if the watch cannot begin.
    pub async fn store_position(&mut self) -> Result<StorePosition, Error> {
        self.0.store_position().await
    }

    /// Returns true if the next change is here already. If not, the last one was the end of a batch, unless that has more
    /// than 4 MiB of keys and requested values.
    #[must_use]
    pub fn has_next(&self) -> bool {
        self.0.has_next()
    }
}

impl Stream for Watch {
    type Item = Result<Change, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context).map_ok(|detailed| detailed.change)
    }
}

impl IntoFuture for Watch {
    type Output = Result<Self, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(mut self) -> Self::IntoFuture {
        Box::pin(async move {
            self.store_position().await?;
            Ok(self)
        })
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("range", &self.0.range).finish_non_exhaustive()
    }
}
