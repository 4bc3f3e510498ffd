//! Facts about a key and about the own user, for `kvadmin` and the data browser.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use kv_api::{
    attributes::{Attributes, ContentHeader},
    buckets::{BucketSettings, DAY_SECONDS, ObjectLabels, Tags, etag_of, first_expiry, split_key},
    kv::KvRequest,
    listing::ListedKey,
    ranges::{FIRST_GROUP, GroupId},
    users::OwnUser,
};

use crate::{
    Client, Error,
    group::call::{GroupCall, reply_of},
    group::endpoints::Size,
    manage::bucket_status,
    routing::Sought,
};

/// Time for the settings of a bucket. They are in the first group, whose outage must not hide the keys of the others.
const SETTINGS_TIME: Duration = Duration::from_secs(2);

/// Effect of the lifecycle rules on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleExpiry {
    /// The user may not read the rules, or they have not arrived.
    Unknown,
    /// No rule deletes it.
    Never,
    /// The rule with this id deletes it at this time, in seconds since 1970.
    At(u64, String),
}

/// The current version of a key.
#[derive(Clone, Debug)]
pub struct KeyDetails {
    /// Revision, length and times.
    pub stored: ListedKey,
    /// Headers and metadata.
    pub attributes: Attributes,
    /// The group that owns the key.
    pub group: GroupId,
    /// Expiry by the rules of its bucket.
    pub rule_expiry: RuleExpiry,
    /// True if the settings of its bucket let everyone read it; `None` if the user may not read them, or they have not arrived.
    pub is_public: Option<bool>,
}

impl KeyDetails {
    /// Returns `None` if the key does not exist. Reads no value.
    ///
    /// # Errors
    /// See [`Client::get`].
    pub async fn read(client: &Client, key: Bytes) -> Result<Option<Self>, Error> {
        let Some(stored) = client.stored_info(key).await? else { return Ok(None) };
        let settings = settings_of(client, &stored.key).await;
        let name = split_key(&stored.key).unwrap_or_default().1;
        Ok(Some(Self {
            attributes: Attributes::decode(&stored.attributes).unwrap_or_default(),
            // A client has no map while it uses only keys of the first group.
            group: client.router.owner(Sought::Key(&stored.key)).id().max(FIRST_GROUP),
            rule_expiry: settings.as_ref().map_or(RuleExpiry::Unknown, |it| rule_expiry(it, &stored)),
            is_public: settings.map(|it| it.is_public(name, &stored.attributes)),
            stored,
        }))
    }

    /// Returns the ETag of S3, without quotes.
    #[must_use]
    pub fn etag(&self) -> String {
        etag_of(&self.attributes, self.stored.revision, self.stored.written_at)
    }

    /// Returns the tags of the object.
    #[must_use]
    pub fn tags(&self) -> Tags {
        ObjectLabels::of(&self.attributes).tags
    }

    /// Returns names and texts of the stored headers, except the content type.
    pub fn other_headers(&self) -> impl Iterator<Item = (&str, &str)> {
        let others = ContentHeader::ALL.iter().filter(|header| **header != ContentHeader::ContentType);
        others.filter_map(|header| Some((header.name(), self.attributes.header(*header)?)))
    }
}

/// Returns the settings that hold for a key; `None` if they are not known.
#[inline(never)]
fn settings_of<'a>(client: &'a Client, key: &'a [u8]) -> BoxFuture<'a, Option<BucketSettings>> {
    Box::pin(async move {
        let Some((name, _)) = split_key(key) else { return Some(BucketSettings::default()) };
        Some(bucket_status(&client.with_deadline(SETTINGS_TIME), name).await.ok()?.settings)
    })
}

fn rule_expiry(settings: &BucketSettings, stored: &ListedKey) -> RuleExpiry {
    let first = first_expiry(settings.active_rules(), stored, DAY_SECONDS);
    first.map_or(RuleExpiry::Never, |(time, rule)| RuleExpiry::At(time, rule.id.clone()))
}

/// Returns the user of a client; `None` if it has no token.
///
/// # Errors
/// See [`Client::get`].
pub async fn own_user(client: &Client) -> Result<Option<OwnUser>, Error> {
    let call = GroupCall::read(client.read_route(&client.inner), Size::Small, client.until());
    call.send(&client.inner, &|_| Ok(KvRequest::OwnUser {}), reply_of!(OwnUser)).await
}
