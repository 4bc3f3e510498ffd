//! Lists keys so that an object is one item.

use crate::{Client, Error, Scan};
use bytes::Bytes;
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use kv_api::kv::Item;

use super::{HEADER_BYTES, Header, Object, object_of_part};

/// Extra keys in the limit of a continued scan. An object counts as one item towards the limit of a listing, but
/// each of its parts also counts towards the limit of the scan. Without extra keys, each part could make another
/// scan necessary.
const PARTS_AHEAD: u64 = 1000;

/// A listing, and the range that is still to be read.
pub(crate) struct Listing {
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

impl Listing {
    #[inline(never)]
    pub(crate) fn stream(client: &Client, scan: Scan) -> BoxStream<'static, Result<Item, Error>> {
        let items = client.walk(scan.clone()).boxed();
        let listing = Self {
            client: client.clone(),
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
        .boxed()
    }

    async fn next(&mut self) -> Result<Option<Item>, Error> {
        while self.rest.limit != Some(0) {
            let next = match self.ahead.take() {
                None => self.items.try_next().await?,
                ahead => ahead,
            };
            let Some(item) = next else {
                // The scan has ended before the limit of the listing: either there are no more keys, or
                // omitted parts have used up the limit of the scan.
                if !self.has_omitted || self.rest.limit.is_none() || self.rest.budget.rest().is_some() {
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
            self.rest.check_value(&item)?;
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
        Ok(match self.client.object_reader().look_up(&item.key, self.rest.at_revision).await {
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
        let Some(owner) = object_of_part(key) else { return Ok(false) };
        let at = self.rest.at_revision;
        if self.owner.as_ref().is_none_or(|(known, _)| known != owner) {
            let owner = Bytes::copy_from_slice(owner);
            let object = self.client.object_reader().object_at(&owner, at).await?;
            self.owner = Some((owner, object));
        }
        let is_own = matches!(&self.owner, Some((_, Some(object))) if object.has_part(key));
        Ok(is_own || at.is_none() && self.client.reader().revision_of(key).await?.is_none())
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
