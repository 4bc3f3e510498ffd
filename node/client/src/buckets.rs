//! Calls for the settings of buckets and the tags of objects. The gateway and `kvadmin` make them.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use kv_api::{
    buckets::{
        BucketEdit, BucketExtras, BucketSettings, BucketSize, ExpirySums, LabelEdit, LifecycleRule,
        ListedBucket, SIZES_MAX, Tags, prefix_of,
    },
    kv::{KvRequest, KvResponse},
    listing::ListRequest,
    ranges::{FIRST_GROUP, KeySpan},
};

use crate::{
    Client, Error, Limits,
    group::call::{GroupCall, read_from_owner, reply_of},
    group::endpoints::{Route, Size},
    group::reply::{ReplySlot, TakeReply},
    group::retry::Repeat,
    routing::{PlacedRange, Sought},
};

/// A bucket with settings.
#[derive(Clone, Debug)]
pub struct BucketStatus {
    /// Name of the bucket.
    pub name: String,
    /// Its settings.
    pub settings: BucketSettings,
    /// See [`ListedBucket::used_bytes`].
    pub used_bytes: Option<u64>,
}

/// Calls of one client.
#[derive(Clone, Copy, Debug)]
pub struct BucketCalls<'a> {
    client: &'a Client,
}

impl<'a> BucketCalls<'a> {
    /// Makes no call.
    #[must_use]
    pub fn new(client: &'a Client) -> Self {
        Self { client }
    }

    /// Returns all buckets that have settings, or only the one with this name.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn list(self, name: Option<&str>) -> Result<Vec<BucketStatus>, Error> {
        let request = || KvRequest::Buckets { name: name.map(str::to_owned) };
        let listed = self.ask(Sought::Group(FIRST_GROUP), Repeat::Read, &request, reply_of!(Buckets)).await?;
        let decode = |ListedBucket { name, settings, retention_max, extras, used_bytes }| {
            let settings =
                BucketSettings::decode(&settings).map_err(|error| Error::failed(error.to_string()))?;
            let extras = extras.map(|record| BucketExtras::decode_or_block(&record)).unwrap_or_default();
            Ok(BucketStatus {
                name,
                settings: BucketSettings { retention_max, extras, ..settings },
                used_bytes,
            })
        };
        listed.into_iter().map(decode).collect()
    }

    /// Returns the size of each of these buckets; `None` while a group still counts it: ask again later. A node counts a bucket
    /// without a quota when it is first asked, and then keeps its size current. A range that moves may count twice, or not at all.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn sizes(self, names: &[&str]) -> Result<Vec<Option<BucketSize>>, Error> {
        let router = &self.client.router;
        router.fresh_table(self.client.until()).await?;
        let mut sizes = Vec::new();
        for names in names.chunks(SIZES_MAX) {
            let prefixes = Vec::from_iter(names.iter().map(|name| prefix_of(name)));
            let ranges = prefixes.iter().flat_map(|prefix| router.divide(&KeySpan::prefix(prefix)));
            let groups = BTreeSet::from_iter(ranges.map(|(_, owner)| owner.id()));
            let request = || KvRequest::BucketSizes { prefixes: prefixes.clone() };
            let mut asking = Vec::new();
            for id in groups {
                asking.push(self.ask(Sought::Group(id), Repeat::Read, &request, reply_of!(BucketSizes)));
            }
            let shares = try_join_all(asking).await?;
            let sum = |at: usize| {
                shares.iter().try_fold(BucketSize::default(), |sum, share| Some(sum.plus((*share.get(at)?)?)))
            };
            sizes.extend((0..names.len()).map(sum));
        }
        Ok(sizes)
    }

    /// Changes settings of a bucket in all groups.
    ///
    /// # Errors
    /// See [`Client::put`]. If a group does not answer, the error says that the change may have happened.
    pub async fn change(self, name: &str, edit: &BucketEdit) -> Result<(), Error> {
        let request = || KvRequest::ChangeBucket { name: name.into(), edit: edit.clone() };
        self.ask(Sought::Group(FIRST_GROUP), Repeat::WriteOnce, &request, reply_of!(ChangeBucket)).await
    }

    /// Lets objects have tags from now on.
    ///
    /// # Errors
    /// A group of the store does not answer.
    pub async fn prepare(self) -> Result<(), Error> {
        let request = || KvRequest::PrepareBuckets {};
        self.ask(Sought::Group(FIRST_GROUP), Repeat::Read, &request, reply_of!(PrepareBuckets)).await
    }

    /// Replaces the tags of a key. Returns false if it does not exist.
    ///
    /// # Errors
    /// See [`Client::put`].
    pub async fn retag(self, key: &Bytes, tags: &Tags) -> Result<bool, Error> {
        self.relabel(key, &LabelEdit::Tags(tags.clone())).await
    }

    /// Replaces the tags or the ACL of a key. Returns false if it does not exist.
    ///
    /// # Errors
    /// See [`Client::put`].
    pub async fn relabel(self, key: &Bytes, edit: &LabelEdit) -> Result<bool, Error> {
        let request = || KvRequest::Retag { key: key.clone(), edit: edit.encode() };
        self.ask(Sought::Key(key), Repeat::WriteOnce, &request, reply_of!(Retag)).await
    }

    /// Returns the effect of rules on one page of the keys with a prefix, and the start of the next page.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn expiry_sums(
        self,
        prefix: Bytes,
        from: Bytes,
        rules: &[LifecycleRule],
        now: u64,
    ) -> Result<(ExpirySums, Option<Bytes>), Error> {
        let list =
            ListRequest { prefix, from, consistency: self.client.consistency, ..ListRequest::default() };
        let call = || KvRequest::ExpirySums { request: list.clone(), rules: rules.to_vec(), now };
        let ask = |limits: &Limits| limits.check_list(&list).map(|()| call());
        read_from_owner(self.client, (&list.prefix).max(&list.from), &ask, reply_of!(ExpirySums)).await
    }

    /// Makes a call on a leader.
    pub(crate) async fn ask<T: Send>(
        self,
        sought: Sought<'_>,
        repeat: Repeat,
        request: &(dyn Fn() -> KvRequest + Sync),
        take: TakeReply<'_, KvResponse, T>,
    ) -> Result<T, Error> {
        let slot = ReplySlot::new();
        let keep = |response| Some(slot.keep(take(response)?));
        slot.reply(self.ask_untyped(sought, repeat, request, &keep).await)
    }

    #[inline(never)]
    fn ask_untyped(
        self,
        sought: Sought<'a>,
        repeat: Repeat,
        request: &'a (dyn Fn() -> KvRequest + Sync),
        keep: TakeReply<'a, KvResponse, ()>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let until = self.client.until();
            let call = |group: Arc<PlacedRange>| async move {
                let call = GroupCall { route: Route::Leader, size: Size::Bulk, repeat, until };
                call.send(&group, &|_| Ok(request()), keep).await
            };
            self.client.router.follow_write(sought, until, &|| repeat == Repeat::Read, call).await
        })
    }
}
