//! Staged content: it is stored, but becomes the value of its key only with a later batch, perhaps of another process.

use bytes::Bytes;
use kv_api::{kv::Revision, once::KeyChange, uploads::UploadName, uploads::UploadTicket};
use serde::{Deserialize, Serialize};

use crate::{Batch, Client, Error, Ttl, upload::part_sender::SentParts, values::Shortened, write::put};

/// Length from which on staged content is stored in parts. Shorter content stays in its handle, and travels with the batch.
pub(super) const STORED_BYTES_MIN: usize = 4 << 10;

/// Handle of content that is stored, but not yet the value of its key. [`Batch::put_upload`] makes it that.
///
/// Dropping the handle leaves the content on the nodes, until it expires after 7 days by default.
#[derive(Clone, PartialEq, Eq)]
#[must_use = "the key keeps its value until a batch with this upload is written"]
pub struct Upload {
    pub(super) key: Bytes,
    pub(super) content: Content,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Content {
    /// It travels with the batch.
    Short(Bytes),
    Parts(SentParts),
}

/// Encoded form of an [`Upload`]. Programs store it, so a new format is a new variant.
#[derive(Serialize, Deserialize)]
enum Handle {
    Short { key: Bytes, value: Bytes },
    Parts { key: Bytes, number: u64, token: Revision, count: u32, bytes: u64 },
}

impl Upload {
    /// Returns the key that the content is for.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// Returns the length of the content in bytes.
    #[must_use]
    pub fn len(&self) -> u64 {
        match &self.content {
            Content::Short(value) => value.len() as u64,
            Content::Parts(parts) => parts.bytes,
        }
    }

    /// Returns true if the content has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Deletes the content from the nodes. Does nothing if a batch has written it.
    ///
    /// # Errors
    /// See [`Client::delete`].
    pub async fn discard(self, client: &Client) -> Result<(), Error> {
        match self.content {
            Content::Short(_) => Ok(()),
            Content::Parts(parts) => client.end_upload(parts.ticket.name).await,
        }
    }

    /// Encodes the handle, so that another process can write it. That process needs its own right to write the key.
    /// The result shows the key. If the content is shorter than 4 KiB, it also shows that.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let key = self.key.clone();
        let handle = match &self.content {
            Content::Short(value) => Handle::Short { key, value: value.clone() },
            Content::Parts(SentParts { ticket, count, bytes, .. }) => Handle::Parts {
                key,
                number: ticket.name.number,
                token: ticket.token,
                count: *count,
                bytes: *bytes,
            },
        };
        // Bytes and numbers can always be serialised.
        let mut encoded = postcard::to_vec(&handle).unwrap_or_default();
        encoded.extend(crc32fast::hash(&encoded).to_le_bytes());
        encoded
    }

    /// Decodes the result of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    /// [`Error::Invalid`] if the bytes are damaged, or of a later version.
    pub fn from_bytes(encoded: &[u8]) -> Result<Self, Error> {
        let is_intact = |(body, crc): &(&[u8], &[u8; 4])| crc32fast::hash(body).to_le_bytes() == **crc;
        let Some((body, _)) = encoded.split_last_chunk().filter(is_intact) else {
            return Err(Error::invalid("these bytes are not the handle of an upload, or have been changed"));
        };
        match postcard::take_from_bytes(body) {
            Ok((Handle::Short { key, value }, [])) => Ok(Self { key, content: Content::Short(value) }),
            Ok((Handle::Parts { key, number, token, count, bytes }, [])) => {
                let ticket = UploadTicket { name: UploadName { key: key.clone(), number }, token };
                Ok(Self {
                    key,
                    content: Content::Parts(SentParts { ticket, count, bytes, has_surplus: false }),
                })
            }
            _ => Err(Error::invalid("the handle of this upload has an unknown format: update this program")),
        }
    }

    /// Returns the change that makes the content the value of its key.
    pub(crate) fn into_change(self, ttl: Ttl) -> KeyChange {
        match self.content {
            Content::Short(value) => put(self.key, value, ttl),
            Content::Parts(SentParts { ticket, count: parts, .. }) => {
                KeyChange::Join { ticket, parts, ttl: ttl.into() }
            }
        }
    }
}

impl std::fmt::Debug for Upload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Upload").field("key", &Shortened(&self.key)).field("len", &self.len()).finish()
    }
}

impl Batch {
    /// Adds a put of staged content: see [`Client::begin_upload`]. An upload can be written only once, but outlasts a batch
    /// that is refused. The uploads of a batch may have 2,097,152 parts, which is 8 TiB in parts of the usual length.
    ///
    /// Content below 4 KiB is within its handle, so each batch with it writes it again. If other content is no longer there,
    /// the commit fails with [`Cause::UploadEnded`](crate::Cause::UploadEnded).
    #[must_use]
    pub fn put_upload(self, upload: Upload, ttl: impl Into<Ttl>) -> Self {
        self.with(upload.into_change(ttl.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_parts() -> Upload {
        let ticket = UploadTicket { name: UploadName { key: "k".into(), number: 1 }, token: 2 };
        Upload {
            key: "k".into(),
            content: Content::Parts(SentParts { ticket, count: 3, bytes: 4, has_surplus: false }),
        }
    }

    /// The examples of `docs/dev/format/wire.md`. Programs of different versions exchange handles.
    #[test]
    fn encoding_is_fixed() {
        let short = Upload { key: "k".into(), content: Content::Short("v".into()) };
        for (upload, body) in [(short, &b"\x00\x01k\x01v"[..]), (in_parts(), b"\x01\x01k\x01\x02\x03\x04")] {
            let encoded = [body, &crc32fast::hash(body).to_le_bytes()].concat();
            assert_eq!(upload.to_bytes(), encoded);
            assert_eq!(Upload::from_bytes(&encoded), Ok(upload));
        }
    }

    /// Catches: a handle with fewer parts than its upload, which would publish the start of a value as the whole.
    #[test]
    fn changed_or_cut_handle_is_refused() {
        let encoded = in_parts().to_bytes();
        for at in 0..encoded.len() {
            let mut changed = encoded.clone();
            changed[at] ^= 1;
            for wrong in [&changed, &encoded[..at]] {
                assert!(matches!(Upload::from_bytes(wrong), Err(Error::Invalid(_))), "{wrong:?}");
            }
        }
    }
}
