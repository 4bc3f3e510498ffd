//! Calls for the records of feeds, which the leader of the first group answers.

use bytes::Bytes;
use kv_api::{
    buckets::prefix_of,
    feeds::{AdvanceReply, ConsumerId, FeedProgress, FeedQuery, ListedFeed, WebhookRules},
    kv::{KvRequest, KvResponse, Revision},
    ranges::FIRST_GROUP,
};

use crate::{
    BucketCalls, Client, Error, Scan, StorePosition,
    group::{call::reply_of, reply::TakeReply, retry::Repeat, retry::unique_bytes},
    routing::Sought,
};

/// Calls for feeds. This value and its clones count as one consumer, so a consumer keeps it for its whole run.
#[derive(Clone, Debug)]
pub struct FeedCalls {
    client: Client,
    consumer: ConsumerId,
}

impl FeedCalls {
    /// Makes no call.
    #[must_use]
    pub fn new(client: &Client) -> Self {
        Self { client: client.clone(), consumer: unique_bytes() }
    }

    /// Returns the feeds whose prefix the user may read, in order of their names.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn list(&self) -> Result<Vec<ListedFeed>, Error> {
        self.query(FeedQuery::All).await
    }

    /// Returns the same. For a short time, the positions of idle consumers then stay current. That needs the role admin.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn list_and_renew(&self) -> Result<Vec<ListedFeed>, Error> {
        self.query(FeedQuery::Renewing).await
    }

    /// Returns one of them.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn get(&self, name: &str) -> Result<Option<ListedFeed>, Error> {
        Ok(self.query(FeedQuery::Named(name.into())).await?.pop())
    }

    /// Adds a feed at a position of a watch of this prefix. Needs the role admin.
    ///
    /// # Errors
    /// See [`Client::put`]. [`Error::Invalid`] if the name is taken, or if the user cannot read the prefix.
    pub async fn add(
        &self,
        name: &str,
        prefix: &[u8],
        user: Option<&str>,
        position: &StorePosition,
    ) -> Result<(), Error> {
        let request = || KvRequest::AddFeed {
            name: name.into(),
            prefix: Bytes::copy_from_slice(prefix),
            user: user.map(str::to_owned),
            position: position.to_string(),
        };
        self.ask(Repeat::WriteAgain, &request, reply_of!(AddFeed)).await
    }

    /// Removes a feed, also that of a webhook. Returns false if there is none. Needs the role admin.
    ///
    /// # Errors
    /// See [`Client::put`].
    pub async fn remove(&self, name: &str) -> Result<bool, Error> {
        self.ask(Repeat::WriteOnce, &|| KvRequest::RemoveFeed { name: name.into() }, reply_of!(RemoveFeed))
            .await
    }

    /// Stores the progress of a consumer, and returns the new revision of the record. The record must have this `revision`, or
    /// its last progress must be of this consumer. So the call may be repeated after any error, also with newer progress.
    ///
    /// A report with the stored position and state costs no write: the leader keeps its age in memory for some minutes.
    ///
    /// # Errors
    /// See [`Client::put`]. [`Error::Refused`] if another consumer has taken the feed over; without a current revision, the
    /// feed was removed.
    pub async fn advance(
        &self,
        name: &str,
        revision: Revision,
        progress: FeedProgress,
    ) -> Result<Revision, Error> {
        let request = || KvRequest::AdvanceFeed {
            name: name.into(),
            revision,
            consumer: self.consumer,
            progress: progress.clone(),
        };
        match self.ask(Repeat::WriteAgain, &request, reply_of!(AdvanceFeed)).await? {
            AdvanceReply::Done(revision) => Ok(revision),
            AdvanceReply::Refused(current) => Err(Error::Refused { key: name.to_owned().into(), current }),
        }
    }

    /// Returns the notification rules of a bucket, in order of the names of their webhooks.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn notifications(&self, bucket: &str) -> Result<Vec<WebhookRules>, Error> {
        let feeds = self.query(FeedQuery::OfBucket(bucket.into())).await?;
        Ok(feeds.into_iter().filter_map(|feed| feed.rules).collect())
    }

    /// Replaces all notification rules of a bucket in one entry. The feed of a new webhook begins now, and the others keep
    /// their positions. A call that changes nothing writes nothing.
    ///
    /// # Errors
    /// See [`Client::put`].
    pub async fn set_notifications(&self, bucket: &str, webhooks: Vec<WebhookRules>) -> Result<(), Error> {
        let mut position = String::new();
        if !webhooks.is_empty() {
            let mut watch = self.client.linearizable().watch(Scan::prefix(prefix_of(bucket)), None);
            position = watch.store_position().await?.to_string();
        }
        let request = || KvRequest::SetNotifications {
            bucket: bucket.into(),
            webhooks: webhooks.clone(),
            position: position.clone(),
        };
        self.ask(Repeat::WriteOnce, &request, reply_of!(SetNotifications)).await
    }

    async fn query(&self, query: FeedQuery) -> Result<Vec<ListedFeed>, Error> {
        self.ask(Repeat::Read, &|| KvRequest::Feeds { query: query.clone() }, reply_of!(Feeds)).await
    }

    async fn ask<T: Send>(
        &self,
        repeat: Repeat,
        request: &(dyn Fn() -> KvRequest + Sync),
        take: TakeReply<'_, KvResponse, T>,
    ) -> Result<T, Error> {
        BucketCalls::new(&self.client).ask(Sought::Group(FIRST_GROUP), repeat, request, take).await
    }
}
