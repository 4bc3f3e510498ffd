//! Objects: the form in which earlier versions store long values, in parts under several keys. The value at the key of
//! the object itself is a short header, which describes the parts.
//!
//! The client reads and lists objects like other values. It writes them only while a node runs such a version.
//! [`Client::convert_objects`] makes them ordinary values.
//!
//! Invariant: if a header exists, all its parts exist. The batch that writes a header checks that each part
//! still has the revision of its write, and deletes the parts of the previous object. A writer that dies, or
//! collides with another one, leaves at worst parts without a header. Readers ignore such parts, and the next
//! write of the object deletes them.

mod convert;
mod parts;
mod read;
mod write;

use bytes::Bytes;
use futures::{
    Stream, StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use kv_api::kv::{ByteRange, Item, Revision};

use crate::{Client, Error, Scan};

pub use convert::Conversion;
pub(crate) use parts::is_like_header;
pub use parts::{
    BadHeader, ContentCrc, HEADER_BYTES, Header, PART_KEY_EXTRA_BYTES, Plan, needs_parts, object_of_part,
    part_key, part_prefix, upload_of_part, upload_prefix,
};
pub use read::{Object, REPLACED, ValueStream};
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
    /// Key of the object to which the last omitted part belongs.
    omitted_object: Bytes,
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
            rest: scan,
            items,
            has_omitted: false,
            omitted_object: Bytes::new(),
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
            if let Some(object) = object_of_part(&item.key) {
                self.has_omitted = true;
                self.omitted_object = Bytes::copy_from_slice(object);
                continue;
            }
            self.rest.limit = self.rest.limit.map(|left| left.saturating_sub(1));
            if item.value_bytes == HEADER_BYTES as u64 && self.may_be_object(&item).await? {
                return with_object_length(&self.client, item, self.rest.at_revision).await.map(Some);
            }
            return Ok(Some(item));
        }
        Ok(None)
    }

    /// Returns false if the item is certainly no object. If the scan has no values, the neighbours of the item
    /// decide, because the keys of an object's parts directly follow the key of the object.
    async fn may_be_object(&mut self, item: &Item) -> Result<bool, Error> {
        if let Some(value) = &item.value {
            return Ok(needs_parts(value));
        }
        if self.rest.is_reverse {
            // The parts came before this item.
            return Ok(self.omitted_object == item.key);
        }
        self.ahead = self.items.try_next().await?;
        Ok(match &self.ahead {
            Some(next) => object_of_part(&next.key) == Some(&item.key[..]),
            // The scan may have ended at its limit, before the first part.
            None => self.rest.limit.is_some(),
        })
    }
}

/// Gives the item of an object the length of the object, and removes the header from it. An item without a value
/// may also be no object: it keeps its length.
async fn with_object_length(
    client: &Client,
    mut item: Item,
    at_revision: Option<Revision>,
) -> Result<Item, Error> {
    // The answer also has the length of the whole object.
    let no_bytes = Some(ByteRange { offset: 0, length: 0 });
    let found = client.get_joined(item.key.clone(), no_bytes, at_revision).await?;
    if let Some(found) = found {
        item.value_bytes = found.value_bytes;
        item.value = None;
    }
    Ok(item)
}
