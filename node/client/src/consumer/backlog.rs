//! Skips or examines the changes that wait in a feed, for `kvadmin`.

use std::time::Duration;

use futures::TryStreamExt as _;
use kv_api::{
    feeds::{FeedProgress, FeedState, ListedFeed},
    ranges::KeySpan,
    watch::Change,
};
use tokio::time::timeout_at;

use super::{reporter::TAKEOVERS_MAX, stored_position};
use crate::{
    Client, DetailedWatch, Error, FeedCalls, Scan, StorePosition,
    watch::{feed::ChangeFeed, position::WatchProgress},
};

/// The changes after the stored position of a feed.
#[derive(Debug)]
pub struct FeedBacklog {
    client: Client,
    feed: ListedFeed,
}

impl FeedBacklog {
    /// Makes no call.
    #[must_use]
    pub fn new(client: &Client, feed: ListedFeed) -> Self {
        Self { client: client.linearizable(), feed }
    }

    /// Returns true if a skip has ended the failure of a consumer, and none has begun since.
    #[must_use]
    pub fn was_skipped(&self) -> bool {
        self.feed.state == FeedState::Skipped
    }

    /// Passes over the change that fails, and returns it; `None`: the state of the feed names none.
    ///
    /// # Errors
    /// Those of a [`Feed`](crate::Feed). [`Error::Refused`] if the consumer has gone on meanwhile.
    pub async fn skip_failing(&self) -> Result<Option<Change>, Error> {
        let FeedState::FailingAt(failing) = &self.feed.state else { return Ok(None) };
        let stored = stored_position(&self.feed)?;
        let mut watch = DetailedWatch::new(&self.client, self.range(), Some(&stored));
        let until = self.client.until();
        let mut is_first = true;
        while let Ok(next) = timeout_at(until, watch.try_next()).await {
            let Some(change) = next?.map(|next| next.change) else { break };
            // Over several ranges, this watch may return another change first.
            if failing.is(&change.key, change.revision) {
                let position = if is_first {
                    watch.store_position().await?
                } else {
                    // The changes of other ranges that came first must stay.
                    let mut progress = WatchProgress::at(self.range().span(), &stored)?;
                    progress.raise(&KeySpan::of_key(&change.key), change.revision);
                    progress.into_position(stored.cluster(), false)
                };
                self.store(&self.feed, &position, Duration::MAX).await?;
                return Ok(Some(change));
            }
            is_first = false;
        }
        Ok(None)
    }

    /// Passes over all changes up to now.
    ///
    /// # Errors
    /// Those of a [`Feed`](crate::Feed).
    pub async fn skip_all(&self) -> Result<(), Error> {
        let position = self.client.watch(self.range(), None).store_position().await?;
        let mut feed = self.feed.clone();
        let mut attempts = 1..TAKEOVERS_MAX;
        loop {
            match self.store(&feed, &position, Duration::ZERO).await {
                Err(Error::Refused { current: Some(now), .. }) if attempts.next().is_some() => {
                    feed.revision = now
                }
                stored => return stored,
            }
        }
    }

    /// Returns true if a change may wait in a group that no longer owns its key.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn needs_former_owner(&self) -> Result<bool, Error> {
        for part in self.parts().await? {
            if !part.is_after_arrival().await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns true if the member with this address, in the group of the client's endpoints, has next changes that no other
    /// one has.
    ///
    /// # Errors
    /// See [`Client::get`]. [`Cause::MemberNeeded`](crate::Cause) if the member may have them, but does not answer.
    pub async fn needs_member(&self, address: &str) -> Result<bool, Error> {
        for part in self.parts().await? {
            if part.is_only_on(address).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a feed from the present owner of each part of the prefix, at its stored position.
    async fn parts(&self) -> Result<Vec<ChangeFeed>, Error> {
        let client = &self.client;
        client.router.fresh_table(client.until()).await?;
        let progress = WatchProgress::at(self.range().span(), &stored_position(&self.feed)?)?;
        let feeds = progress
            .parts()
            .map(|(span, after)| ChangeFeed::new(client, self.range().within(span), Some(after), None));
        Ok(feeds.flat_map(|feed| if feed.needs_place() { feed.placed() } else { vec![feed] }).collect())
    }

    fn range(&self) -> Scan {
        Scan::prefix(self.feed.prefix.clone())
    }

    async fn store(&self, feed: &ListedFeed, position: &StorePosition, age: Duration) -> Result<(), Error> {
        let state = if feed.state.failure().is_some() { FeedState::Skipped } else { FeedState::Running };
        let progress = FeedProgress { position: position.to_string(), age, state, is_idle: false };
        FeedCalls::new(&self.client).advance(&feed.name, feed.revision, progress).await.map(drop)
    }
}
