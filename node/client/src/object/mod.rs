//! Objects: the form in which earlier versions store long values, in parts under several keys. The value at the key of
//! the object itself is a short header, which describes the parts.
//!
//! The client reads and lists objects like other values. It writes them only while a node runs such a version.
//! [`Client::convert_objects`] makes them ordinary values.
//!
//! Invariant: if a header exists, all its parts exist. The batch that writes a header checks that each part
//! still has the revision of its write, and deletes the parts of the previous object. A writer that dies, or
//! collides with another one, leaves at worst parts without a header. These are ordinary keys, which
//! [`Client::convert_objects`] can delete.
//!
//! Any value may look like a header, and any key like that of a part. A value is a header only if it is valid, and if it
//! has a part or was written after a condition for each part. A key is a part only if that header names its upload.

mod convert;
mod parts;
mod read;
mod write;

use bytes::Bytes;
use futures::{
    Stream, StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use kv_api::kv::Item;

pub use crate::download::ValueStream;
use crate::{Client, Error, Scan};

pub use convert::Conversion;
pub use parts::{
    BadHeader, ContentCrc, HEADER_BYTES, Header, PART_KEY_EXTRA_BYTES, Plan, needs_parts, object_of_part,
    part_key, part_prefix, upload_of_part, upload_prefix,
};
pub(crate) use read::{ATTEMPTS, StoredForm};
pub use read::{Object, REPLACED};
pub use write::{ObjectKey, StoredPart};

/// Extra keys in the limit of a continued scan. An object counts as one item towards the limit of a listing, but
/// each of its parts also counts towards the limit of the scan. Without extra keys, each part could make another
/// scan necessary.
const PARTS_AHEAD: u64 = 1000;

/// A listing, and the range that is still to be read.
struct Listing {
    client: Client,
    rest: Scan,
    items: BoxStream<'static, Result<Item, Error>>,
    /// True if a part was omitted since the scan began. The scan has counted it towards the limit.
    has_omitted: bool,
    /// End of the whole range.
    end: Option<Bytes>,
    /// Key to which the last key with the form of a part would belong, and its object.
    owner: Option<(Bytes, Option<Object>)>,
    /// Item that was read ahead, to see whether it is a part of the item before it.
    ahead: Option<Item>,
}

impl Client {
    /// Reads keys in order, like [`walk`](Client::walk). An [object](crate::object) is one item, with
    /// its whole length and without its content. The keys of its parts are omitted, and do not count towards
    /// the limit.
    pub fn list(&self, scan: Scan) -> impl Stream<Item = Result<Item, Error>> + Send + use<> {
        let items = self.walk(scan.clone()).boxed();
        let listing = Listing {
            client: self.clone(),
            end: scan.to.clone(),
            rest: scan,
            items,
            has_omitted: false,
            owner: None,
            ahead: None,
        };
        stream::try_unfold(listing, |mut listing| async move {
            Ok(listing.next().await?.map(|item| (item, listing)))
        })
    }
}

impl Listing {
    async fn next(&mut self) -> Result<Option<Item>, Error> {
        while self.rest.limit != Some(0) {
            let next = match self.ahead.take() {
                None => self.items.try_next().await?,
                ahead => ahead,
            };
            let Some(item) = next else {
                // The scan has ended before the limit of the listing: either there are no more keys, or
                // omitted parts have used up the limit of the scan.
                if !self.has_omitted || self.rest.limit.is_none() {
                    return Ok(None);
                }
                self.has_omitted = false;
                let mut rest = self.rest.clone();
                rest.limit = rest.limit.map(|left| left.saturating_add(PARTS_AHEAD));
                self.items = self.client.walk(rest).boxed();
                continue;
            };
            self.rest.continue_after(&item.key);
            let Some(item) = self.shown(item).await? else {
                self.has_omitted = true;
                continue;
            };
            self.rest.limit = self.rest.limit.map(|left| left.saturating_sub(1));
            return Ok(Some(item));
        }
        Ok(None)
    }

    /// Returns an item as the listing shows it; `None` if it is a part, or was deleted meanwhile.
    async fn shown(&mut self, item: Item) -> Result<Option<Item>, Error> {
        if self.is_part(&item.key).await? {
            return Ok(None);
        }
        if item.value_bytes != HEADER_BYTES as u64 || !self.may_be_object(&item).await? {
            return Ok(Some(item));
        }
        Ok(match self.client.look_up(&item.key, self.rest.at_revision).await {
            Ok(Some((found, object))) if object.is_some() || found.revision != item.revision => {
                let value_bytes = object.map_or(found.value_bytes, |object| object.bytes());
                Some(Item {
                    revision: found.revision,
                    value_bytes,
                    value: None,
                    expires_at: found.expires_at,
                    ..item
                })
            }
            Ok(found) => found.map(|_| item),
            // One key must not end the listing.
            Err(error) if error.may_concern_one_call() => Some(item),
            Err(error) => return Err(error),
        })
    }

    /// Returns true if the key is a part of an object, or may have been one when the scan began.
    async fn is_part(&mut self, key: &Bytes) -> Result<bool, Error> {
        let (Some(owner), at) = (object_of_part(key), self.rest.at_revision) else { return Ok(false) };
        if self.owner.as_ref().is_none_or(|(known, _)| known != owner) {
            let owner = Bytes::copy_from_slice(owner);
            let object = self.client.object_at(&owner, at).await?;
            self.owner = Some((owner, object));
        }
        let is_own = matches!(&self.owner, Some((_, Some(object))) if object.has_part(key));
        Ok(is_own || at.is_none() && self.client.revision_of(key).await?.is_none())
    }

    /// Returns false if the item is certainly no object. Without its value, the neighbours of the item decide, because
    /// the keys of an object's parts begin with the key of the object and a NUL byte.
    async fn may_be_object(&mut self, item: &Item) -> Result<bool, Error> {
        if let Some(value) = item.value.as_ref().filter(|value| value.len() == HEADER_BYTES) {
            return Ok(Header::of(value).is_some());
        }
        let is_near = |key: &Bytes| key.strip_prefix(&*item.key).is_some_and(|rest| rest.starts_with(b"\0"));
        if self.end.as_ref().is_some_and(is_near) {
            // The range ends before the parts, or among them.
            return Ok(true);
        }
        if self.rest.is_reverse {
            // The parts came before this item.
            return Ok(self.owner.as_ref().is_some_and(|(owner, _)| *owner == item.key));
        }
        self.ahead = self.items.try_next().await?;
        // The scan may have ended at its limit, before the first part.
        Ok(self.ahead.as_ref().map_or(self.rest.limit.is_some(), |next| is_near(&next.key)))
    }
}
