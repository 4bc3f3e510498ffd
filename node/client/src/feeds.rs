//! Creates, lists and removes the feeds of a store. `consumer` reads one.

use std::time::Duration;

use bytes::Bytes;
use kv_api::feeds::{FeedState, ListedFeed};

use crate::{Client, Error, FeedCalls, IntoBytes, Scan};

/// Handle for the feeds of a store: see [`Client::feeds`].
#[derive(Clone, Debug)]
pub struct Feeds {
    client: Client,
}

/// State of a feed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeedInfo {
    /// Name of the feed; `s3:BUCKET:WEBHOOK` for that of a webhook.
    pub name: String,
    /// Start of the keys whose changes it has.
    pub prefix: Bytes,
    /// User who may consume it, besides the administrators.
    pub user: Option<String>,
    /// Time since the consumer had finished all changes.
    pub behind: Duration,
    /// True if its next changes are lost, so that it has stopped.
    pub has_gap: bool,
    /// Reason for which its consumer fails or waits.
    pub failure: Option<String>,
}

impl Client {
    /// Returns the handle that creates, lists and removes feeds. [`feed`](Client::feed) consumes one. Makes no call.
    #[must_use]
    pub fn feeds(&self) -> Feeds {
        Feeds { client: self.linearizable() }
    }
}

impl Feeds {
    /// Creates a feed with the changes of a prefix from now on. `user` may consume it, besides the administrators. Needs the
    /// role admin.
    ///
    /// Returns false if the same feed exists, which keeps its position. So a program can call this at each start.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a feed of this name has another prefix or user. Otherwise see [`Client::put`].
    pub async fn create<F>(
        &self,
        name: &str,
        prefix: impl IntoBytes<F>,
        user: Option<&str>,
    ) -> Result<bool, Error> {
        let prefix = prefix.into_bytes();
        let calls = FeedCalls::new(&self.client);
        let is_same = |feed: ListedFeed| feed.prefix == prefix && feed.user.as_deref() == user;
        if calls.get(name).await?.is_some_and(is_same) {
            return Ok(false);
        }
        let position = self.client.watch(Scan::prefix(prefix.clone()), None).store_position().await?;
        match calls.add(name, &prefix, user, &position).await {
            // Another process may have been faster.
            Err(Error::Invalid(_)) if calls.get(name).await?.is_some_and(is_same) => Ok(false),
            added => added.map(|()| true),
        }
    }

    /// Returns the feeds whose prefix the user may read, in the order of their names.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn list(&self) -> Result<Vec<FeedInfo>, Error> {
        let info = |ListedFeed { name, prefix, user, behind, state, .. }| FeedInfo {
            name,
            prefix,
            user,
            behind,
            has_gap: state == FeedState::Gap,
            failure: state.failure(),
        };
        Ok(FeedCalls::new(&self.client).list().await?.into_iter().map(info).collect())
    }

    /// Removes a feed, with the changes that its consumer has not confirmed. Returns false if there is none. Needs the role admin.
    ///
    /// # Errors
    /// See [`Client::put`].
    pub async fn remove(&self, name: &str) -> Result<bool, Error> {
        FeedCalls::new(&self.client).remove(name).await
    }
}
