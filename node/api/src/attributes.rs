//! Attributes of a version: its content type, the other standard headers of HTTP, and metadata of the user.
//!
//! Nodes store them as opaque bytes with the key, so that a list reads no value. `docs/dev/format/objects.md` has the bytes.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum length of the encoded attributes of a version, in bytes.
pub const ATTRIBUTES_BYTES_MAX: usize = 8 << 10;

/// Standard header that describes a value. The order of the variants is part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ContentHeader {
    /// `Content-Type`, such as `image/png`.
    ContentType,
    /// `Content-Encoding`. Nodes neither encode nor decode the value.
    ContentEncoding,
    /// `Content-Disposition`.
    ContentDisposition,
    /// `Content-Language`.
    ContentLanguage,
    /// `Cache-Control`.
    CacheControl,
    /// `Expires`, which concerns caches. It is no time to live of the key.
    Expires,
}

impl ContentHeader {
    /// All headers.
    pub const ALL: &'static [Self] = &[
        Self::ContentType,
        Self::ContentEncoding,
        Self::ContentDisposition,
        Self::ContentLanguage,
        Self::CacheControl,
        Self::Expires,
    ];

    /// Returns the name of the header in lower case.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ContentType => "content-type",
            Self::ContentEncoding => "content-encoding",
            Self::ContentDisposition => "content-disposition",
            Self::ContentLanguage => "content-language",
            Self::CacheControl => "cache-control",
            Self::Expires => "expires",
        }
    }
}

/// Description of a value. It is written and replaced together with the value. S3 clients see it as headers.
///
/// ```
/// # use kv_api::attributes::{Attributes, ContentHeader};
/// let photo = Attributes::new().with_header(ContentHeader::ContentType, "image/png").with_metadata("Camera", "X100");
/// assert_eq!((photo.content_type(), photo.metadata("camera")), (Some("image/png"), Some("X100")));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    headers: BTreeMap<ContentHeader, String>,
    metadata: BTreeMap<String, String>,
    /// ETag and checksums of the content, as the S3 API encodes them.
    digests: Bytes,
}

/// Each variant is a version of the format.
#[derive(Serialize, Deserialize)]
enum StoredAttributes<A> {
    V1(A),
}

impl Attributes {
    /// Returns empty attributes.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a standard header. The text must not contain control characters.
    #[must_use]
    pub fn with_header(mut self, header: ContentHeader, text: impl Into<String>) -> Self {
        self.headers.insert(header, text.into());
        self
    }

    /// Sets metadata, which S3 clients see as the header `x-amz-meta-NAME`. So the name must be valid in a header, and is
    /// stored in lower case. The text must not contain control characters.
    #[must_use]
    pub fn with_metadata(mut self, name: &str, text: impl Into<String>) -> Self {
        self.metadata.insert(name.to_ascii_lowercase(), text.into());
        self
    }

    /// Returns a standard header.
    #[must_use]
    pub fn header(&self, header: ContentHeader) -> Option<&str> {
        self.headers.get(&header).map(String::as_str)
    }

    /// Returns the header `Content-Type`.
    #[must_use]
    pub fn content_type(&self) -> Option<&str> {
        self.header(ContentHeader::ContentType)
    }

    /// Returns the metadata with this name.
    #[must_use]
    pub fn metadata(&self, name: &str) -> Option<&str> {
        self.metadata.get(&name.to_ascii_lowercase()).map(String::as_str)
    }

    /// Returns all metadata, in the order of the names.
    pub fn all_metadata(&self) -> impl Iterator<Item = (&str, &str)> {
        self.metadata.iter().map(|(name, text)| (&**name, &**text))
    }

    /// Sets the ETag and checksums. They hold only for one content, so a put with other content must drop them.
    #[doc(hidden)]
    #[must_use]
    pub fn with_digests(self, digests: Bytes) -> Self {
        Self { digests, ..self }
    }

    /// Returns the argument of [`Attributes::with_digests`].
    #[doc(hidden)]
    #[must_use]
    pub fn digests(&self) -> &Bytes {
        &self.digests
    }

    /// Returns the bytes that nodes store; none for empty attributes.
    #[doc(hidden)]
    #[must_use]
    pub fn encode(&self) -> Bytes {
        if *self == Self::default() {
            return Bytes::new();
        }
        // Maps of texts can always be serialised.
        postcard::to_vec(&StoredAttributes::V1(self)).unwrap_or_default().into()
    }

    /// Decodes the result of [`Attributes::encode`].
    ///
    /// # Errors
    /// The bytes are too long or of another format, or no header could carry a name or a text.
    #[doc(hidden)]
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        if bytes.len() > ATTRIBUTES_BYTES_MAX {
            return Err(format!(
                "the attributes have {} bytes; at most {ATTRIBUTES_BYTES_MAX} are allowed",
                bytes.len()
            ));
        }
        let Ok((StoredAttributes::<Self>::V1(attributes), [])) = postcard::take_from_bytes(bytes) else {
            return Err("the attributes have an unknown format".into());
        };
        let is_in_name =
            |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9') || b"!#$%&'*+-.^_`|~".contains(&byte);
        if !attributes.metadata.keys().all(|name| !name.is_empty() && name.bytes().all(is_in_name)) {
            return Err(
                "the name of metadata must consist of letters, digits and characters of !#$%&'*+-.^_`|~"
                    .into(),
            );
        }
        let mut texts = attributes.headers.values().chain(attributes.metadata.values());
        if texts.any(|text| text.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t')) {
            return Err("an attribute must not contain control characters, such as a line break".into());
        }
        Ok(attributes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of `docs/dev/format/objects.md`.
    #[test]
    fn encoding_is_fixed() {
        let attributes =
            Attributes::new().with_header(ContentHeader::CacheControl, "a").with_metadata("K", "é");
        let attributes = attributes.with_digests(vec![7].into());
        assert_eq!(attributes.encode()[..], *b"\0\x01\x04\x01a\x01\x01k\x02\xc3\xa9\x01\x07");
        assert_eq!(Attributes::decode(&attributes.encode()), Ok(attributes));
        assert!(Attributes::new().encode().is_empty());
    }

    /// Catches: a text that adds a header to the answers of the S3 API.
    #[test]
    fn attributes_fit_into_headers_and_into_their_limit() {
        let is_valid = |name, text: &str| {
            Attributes::decode(&Attributes::new().with_metadata(name, text).encode()).is_ok()
        };
        assert!(is_valid("a-b_c", "\tü") && is_valid("a", &"x".repeat(ATTRIBUTES_BYTES_MAX - 8)));
        assert!(!is_valid("a", &"x".repeat(ATTRIBUTES_BYTES_MAX - 7)));
        for (name, text) in [("", ""), ("a b", ""), ("a:", ""), ("ü", ""), ("a", "1\r\nb: 2"), ("a", "\0")] {
            assert!(!is_valid(name, text), "{name:?} {text:?}");
        }
        assert!(Attributes::decode(b"\x01").is_err() && Attributes::decode(b"\0\0\0\0\0").is_err());
    }
}
