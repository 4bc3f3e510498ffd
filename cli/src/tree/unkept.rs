//! Properties of a key that its file cannot have: `export` leaves them out, and `import` replaces them.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use bytes::Bytes;
use kv_api::buckets::ObjectLabels;
use kv_api::listing::ListedKey;
use kv_client::{Attributes, ContentHeader};
use serde::Serialize;

use super::{content_type, mtime};
use crate::keys;
use crate::views::count;

/// Content types that S3 clients send if they know none.
const NO_TYPES: [&str; 2] = ["application/octet-stream", "binary/octet-stream"];

/// Numbers of keys with such properties.
#[derive(Clone, Debug, Default, Serialize)]
pub struct UnkeptProperties {
    /// Keys with headers, metadata, tags or an ACL.
    metadata: u64,
    times_to_live: u64,
    /// One of these keys.
    #[serde(skip)]
    example: Option<Bytes>,
}

impl UnkeptProperties {
    /// Examines one key. `keeps_times`: its file has the metadata `mtime` as its modification time.
    pub fn of(stored: &ListedKey, keeps_times: bool) -> Self {
        let attributes = Attributes::decode(&stored.attributes).unwrap_or_default();
        let type_by_name = content_type::of(Path::new(OsStr::from_bytes(&stored.key)));
        let has_header = ContentHeader::ALL.iter().any(|header| match (header, attributes.header(*header)) {
            (ContentHeader::ContentType, Some(text)) => {
                !NO_TYPES.contains(&text) && type_by_name.is_none_or(|known| !known.starts_with(text))
            }
            (_, text) => text.is_some(),
        });
        let has_field = attributes.all_metadata().any(|(name, _)| !keeps_times || name != mtime::NAME);
        let labels = ObjectLabels::of(&attributes);
        let has_metadata = has_header || has_field || !labels.tags.is_empty() || labels.acl.is_some();
        let expires = stored.expires_at.is_some();
        let example = (has_metadata || expires).then(|| stored.key.clone());
        Self { metadata: has_metadata.into(), times_to_live: expires.into(), example }
    }

    /// Adds the numbers of other keys.
    pub fn add(&mut self, other: Self) {
        self.metadata += other.metadata;
        self.times_to_live += other.times_to_live;
        self.example = self.example.take().or(other.example);
    }

    /// Names the properties, as the object of a sentence; `None` if no key has any.
    pub fn text(&self) -> Option<String> {
        let example = keys::format(self.example.as_ref()?);
        let kinds = [(self.metadata, "the metadata"), (self.times_to_live, "the time to live")];
        let found = kinds.into_iter().filter(|(keys, _)| *keys > 0);
        let parts = Vec::from_iter(found.map(|(keys, kind)| format!("{kind} of {}", count(keys, "key"))));
        Some(format!("{}, such as {example}", parts.join(" and ")))
    }
}
