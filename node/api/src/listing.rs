//! Lists of keys with their write times and attributes. A delimiter combines keys into folders.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::kv::{Consistency, Revision};
use crate::limits::{KEY_BYTES_MAX, check_max};
use crate::{KvError, Limit, Limits};

/// Maximum number of entries in a page.
pub const PAGE_ENTRIES_MAX: u32 = 10_000;

/// Request for one page. Each page reads a snapshot of its own, so any node can continue a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRequest {
    /// Start of all listed keys.
    pub prefix: Bytes,
    /// First key, unless the prefix is after it.
    pub from: Bytes,
    /// Keys that have these bytes after the prefix are listed as one folder, which ends with them. Empty: no folders.
    pub delimiter: Bytes,
    /// Maximum number of entries. 0, or more than [`PAGE_ENTRIES_MAX`], counts as that.
    pub limit: u32,
    /// Consistency of the page.
    pub consistency: Consistency,
}

impl ListRequest {
    /// Returns the folder of a key; `None` if the key is listed itself, or lacks the prefix.
    #[must_use]
    pub fn folder_of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let rest = key.strip_prefix(&*self.prefix).filter(|_| !self.delimiter.is_empty())?;
        let at = memchr::memmem::find(rest, &self.delimiter)?;
        key.get(..self.prefix.len() + at + self.delimiter.len())
    }
}

/// A key, or a folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedKey {
    /// The key, or the common prefix of the folder's keys.
    pub key: Bytes,
    /// True for a folder. It has no attributes, and the other fields describe its first key.
    pub is_folder: bool,
    /// Version of the key.
    pub revision: Revision,
    /// Length of the value in bytes.
    pub value_bytes: u64,
    /// Time at which the key expires, by the clock of the node, in seconds since 1970; `None`: never.
    pub expires_at: Option<u64>,
    /// Time of the write, by the clock of its leader, in seconds since 1970; `None`: not recorded.
    pub written_at: Option<u64>,
    /// Encoded [`Attributes`](crate::attributes::Attributes).
    pub attributes: Bytes,
}

impl ListedKey {
    /// Returns an upper bound for the size of the entry in a page.
    #[must_use]
    pub fn page_bytes(&self) -> u64 {
        (self.key.len() + self.attributes.len()) as u64 + 48
    }
}

/// Reply to a [`ListRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedPage {
    /// Entries in order. Among many deleted keys, a page may be empty although it is not the last one.
    #[serde(deserialize_with = "crate::encoding::limited_list")]
    pub entries: Vec<ListedKey>,
    /// [`ListRequest::from`] of the next page; `None`: this is the last page.
    pub next: Option<Bytes>,
}

impl Limits {
    /// Checks the lengths in a request for a list.
    ///
    /// # Errors
    /// [`KvError::TooLarge`] for [`Limit::Key`].
    #[doc(hidden)]
    pub fn check_list(&self, request: &ListRequest) -> Result<(), KvError> {
        // The position directly after a key is one byte longer.
        let check = |bytes: &Bytes| check_max(Limit::Key, KEY_BYTES_MAX + 1, bytes.len() as u64);
        [&request.prefix, &request.from, &request.delimiter].into_iter().try_for_each(check)
    }
}
