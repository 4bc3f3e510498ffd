//! Headers, ETag and checksums of objects, which are stored in the attributes of their keys.

use std::iter::repeat_n;
use std::ops::Range;

use axum::http::header::{CONTENT_TYPE, ETAG, LAST_MODIFIED};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use kv_api::attributes::ATTRIBUTES_BYTES_MAX;
use kv_api::buckets::{ObjectLabels, Tags, etag_of_content, etag_of_native};
use kv_api::listing::ListedKey;
use kv_api::versions::ObjectLock;
use kv_client::{Attributes, ContentHeader, Revision};
use serde::{Deserialize, Serialize};

use super::error::{REVISION, S3Code, S3Error};
use super::tags::tags_in;
use super::xml_writer::XmlWriter;
use crate::body::checksum::{Checksum, ChecksumAlgorithm};
use crate::body::coding::BodyDigests;
use crate::reply::{http_date, set};
use crate::web_rules::content_type;

pub(super) const METADATA_PREFIX: &str = "x-amz-meta-";
pub(super) const CHECKSUM_TYPE: &str = "x-amz-checksum-type";
/// Maximum length of the names and texts of the user's metadata.
const METADATA_BYTES_MAX: usize = 2 << 10;
/// Maximum number of their entries. Python refuses an answer with 100 headers.
const METADATA_ENTRIES_MAX: usize = 75;
/// Space in the attributes that headers leave for ETag and checksum.
const DIGESTS_BYTES: usize = 128;
/// Maximum length of the checksums of all parts that an object keeps. Each list reads them.
const PART_CHECKSUMS_BYTES_MAX: usize = 4 << 10;

/// Content of [`ObjectLabels::digests`]. The order of the variants is part of the format.
#[derive(Debug, Serialize, Deserialize)]
enum StoredDigests {
    /// Of an object, or of the receipt of a part.
    Content(ContentDigests),
    /// Of the record of a multipart upload.
    Upload(ChecksumPlan),
    /// Never stored: the labels begin with this number.
    Labels,
    /// Of the record of a multipart upload whose object gets a lock.
    LockedUpload(Option<ChecksumPlan>, ObjectLock),
}

/// Checksum that a multipart upload will have.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct ChecksumPlan {
    pub algorithm: ChecksumAlgorithm,
    /// True for the checksum of the parts' checksums; false for that of the content.
    pub is_composite: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ContentDigests {
    /// MD5 of the content; with `parts`, of their MD5s.
    pub md5: [u8; 16],
    pub checksum: Option<Checksum>,
    pub parts: Option<PartTable>,
}

/// Parts of a completed multipart upload.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PartTable {
    /// Token of the upload, by which a repeated completion knows that it has succeeded.
    token: Revision,
    count: u16,
    is_composite: bool,
    /// Runs of parts with the same length. Empty if they do not fit into the attributes.
    lengths: Vec<(u16, u64)>,
    /// The checksums of all parts, one after the other. Empty if they are too long.
    checksums: Vec<u8>,
}

/// Returns the attributes in the headers of a write.
pub(super) fn attributes_of(headers: &HeaderMap) -> Result<Attributes, S3Error> {
    let text_of = |name: &str| {
        let texts = headers.get_all(name).iter().map(|value| str::from_utf8(value.as_bytes()));
        let texts = texts.collect::<Result<Vec<_>, _>>().map(|texts| texts.join(","));
        texts.map_err(|_| S3Code::InvalidArgument.because(format!("the header {name} must be UTF-8")))
    };
    let (mut attributes, mut metadata_bytes) = (Attributes::new(), 0);
    for name in headers.keys().map(HeaderName::as_str) {
        if let Some(own) = name.strip_prefix(METADATA_PREFIX) {
            let text = text_of(name)?;
            metadata_bytes += own.len() + text.len();
            attributes = attributes.with_metadata(own, text);
        } else if let Some(header) = ContentHeader::ALL.iter().find(|header| header.name() == name) {
            let mut text = text_of(name)?;
            if *header == ContentHeader::ContentEncoding {
                // That coding is removed on the way.
                let codings =
                    text.split(',').filter(|coding| !coding.trim().eq_ignore_ascii_case("aws-chunked"));
                text = codings.collect::<Vec<_>>().join(",").trim().into();
            }
            if !text.is_empty() {
                attributes = attributes.with_header(*header, text);
            }
        }
    }
    let entries = attributes.all_metadata().count();
    if metadata_bytes > METADATA_BYTES_MAX || entries > METADATA_ENTRIES_MAX {
        let why = format!(
            "the metadata have {metadata_bytes} bytes in {entries} entries; at most {METADATA_BYTES_MAX} bytes in \
             {METADATA_ENTRIES_MAX} entries are allowed"
        );
        return Err(S3Code::MetadataTooLarge.because(why));
    }
    let attributes = with_only_tags(attributes, tags_in(headers)?);
    check_attributes(&attributes).map(|()| attributes)
}

/// Returns the attributes for another content: with these tags, and without digests and ACL.
pub(super) fn with_only_tags(attributes: Attributes, tags: Tags) -> Attributes {
    ObjectLabels { tags, ..ObjectLabels::default() }.store_in(attributes)
}

/// Refuses attributes that could not be stored together with an ETag, before the content is received.
pub(super) fn check_attributes(attributes: &Attributes) -> Result<(), S3Error> {
    let (encoded, max) = (attributes.encode(), ATTRIBUTES_BYTES_MAX - DIGESTS_BYTES);
    if encoded.len() > max {
        let why =
            format!("headers, metadata and tags have {} bytes; at most {max} are allowed", encoded.len());
        return Err(S3Code::MetadataTooLarge.because(why));
    }
    Attributes::decode(&encoded).map(drop).map_err(|why| S3Code::InvalidArgument.because(why))
}

impl StoredDigests {
    fn of(attributes: &Attributes) -> Option<Self> {
        postcard::from_bytes(&ObjectLabels::of(attributes).digests).ok()
    }

    fn encode_with(&self, attributes: &Attributes) -> Bytes {
        let digests = postcard::to_vec(self).unwrap_or_default().into();
        ObjectLabels { digests, ..ObjectLabels::of(attributes) }.store_in(attributes.clone()).encode()
    }
}

/// Returns the encoded attributes of an upload's record.
pub(super) fn upload_record(
    attributes: &Attributes,
    plan: Option<ChecksumPlan>,
    lock: Option<ObjectLock>,
) -> Bytes {
    match (plan, lock) {
        (_, Some(lock)) => StoredDigests::LockedUpload(plan, lock).encode_with(attributes),
        (Some(plan), None) => plan.encode_with(attributes),
        (None, None) => attributes.encode(),
    }
}

/// Returns the lock in the result of [`upload_record`].
pub(super) fn lock_of_record(encoded: &[u8]) -> Option<ObjectLock> {
    let digests = StoredDigests::of(&Attributes::decode(encoded).ok()?)?;
    if let StoredDigests::LockedUpload(_, lock) = digests { Some(lock) } else { None }
}

impl ChecksumPlan {
    /// `kind`: the header [`CHECKSUM_TYPE`].
    pub(super) fn new(algorithm: ChecksumAlgorithm, kind: Option<&str>) -> Result<Self, S3Error> {
        use ChecksumAlgorithm::{Crc32, Crc32c, Crc64Nvme};
        let is_composite = match (kind, algorithm) {
            (None | Some("FULL_OBJECT"), Crc64Nvme) | (Some("FULL_OBJECT"), Crc32 | Crc32c) => false,
            (None | Some("COMPOSITE"), _) if algorithm != Crc64Nvme => true,
            _ => {
                let why =
                    format!("a multipart upload with {} cannot have this {CHECKSUM_TYPE}", algorithm.name());
                return Err(S3Code::InvalidRequest.because(why));
            }
        };
        Ok(Self { algorithm, is_composite })
    }

    /// Returns the attributes of an upload's record without the plan, and the plan.
    pub(super) fn of_record(encoded: &[u8]) -> (Attributes, Option<Self>) {
        let attributes = Attributes::decode(encoded).unwrap_or_default();
        let plan = match StoredDigests::of(&attributes) {
            Some(StoredDigests::Upload(plan)) => Some(plan),
            Some(StoredDigests::LockedUpload(plan, _)) => plan,
            _ => None,
        };
        let ObjectLabels { tags, acl, .. } = ObjectLabels::of(&attributes);
        (ObjectLabels { tags, acl, ..ObjectLabels::default() }.store_in(attributes), plan)
    }

    pub(super) fn encode_with(self, attributes: &Attributes) -> Bytes {
        StoredDigests::Upload(self).encode_with(attributes)
    }

    pub(super) fn kind(self) -> &'static str {
        if self.is_composite { "COMPOSITE" } else { "FULL_OBJECT" }
    }
}

impl From<BodyDigests> for ContentDigests {
    fn from(BodyDigests { md5, checksum, .. }: BodyDigests) -> Self {
        Self { md5, checksum, parts: None }
    }
}

impl ContentDigests {
    pub(super) fn of(attributes: &Attributes) -> Option<Self> {
        if let Some(StoredDigests::Content(digests)) = StoredDigests::of(attributes) {
            Some(digests)
        } else {
            None
        }
    }

    /// Returns the encoded attributes of the content. Leaves out the details of its parts if they do not fit.
    pub(super) fn encode_with(&self, attributes: &Attributes) -> Bytes {
        let encode = |digests: &Self| StoredDigests::Content(digests.clone()).encode_with(attributes);
        let mut encoded = encode(self);
        let omissions: [fn(&mut PartTable); 2] =
            [|parts| parts.checksums.clear(), |parts| parts.lengths.clear()];
        let mut shorter = self.clone();
        for omit in omissions {
            if let Some(parts) = shorter.parts.as_mut().filter(|_| encoded.len() > ATTRIBUTES_BYTES_MAX) {
                omit(parts);
                encoded = encode(&shorter);
            }
        }
        encoded
    }

    /// Returns the ETag without its quotes.
    pub(super) fn etag(&self) -> String {
        etag_of_content(self.md5, self.parts.as_ref().map(|parts| parts.count))
    }

    /// Returns the kind of the checksum, and its text.
    pub(super) fn shown_checksum(&self) -> Option<(ChecksumPlan, String)> {
        let (checksum, composite) =
            (self.checksum.as_ref()?, self.parts.as_ref().filter(|parts| parts.is_composite));
        let plan = ChecksumPlan { algorithm: checksum.algorithm, is_composite: composite.is_some() };
        Some((
            plan,
            checksum.to_base64() + &composite.map(|parts| format!("-{}", parts.count)).unwrap_or_default(),
        ))
    }

    /// Sets the headers of the answer to a write.
    pub(super) fn set_headers(&self, response: &mut Response) {
        set(response, ETAG, format!("\"{}\"", self.etag()));
        if let Some((plan, text)) = self.shown_checksum() {
            set_checksum(response, plan, &text);
        }
    }

    pub(super) fn write_checksum(&self, xml: &mut XmlWriter) {
        if let Some((plan, text)) = self.shown_checksum() {
            xml.field(&checksum_field(plan.algorithm), text).field("ChecksumType", plan.kind());
        }
    }
}

pub(super) fn checksum_field(algorithm: ChecksumAlgorithm) -> String {
    format!("Checksum{}", algorithm.name())
}

pub(super) fn write_part_checksum(xml: &mut XmlWriter, checksum: Option<&Checksum>) {
    if let Some(checksum) = checksum {
        xml.field(&checksum_field(checksum.algorithm), checksum.to_base64());
    }
}

pub(super) fn set_checksum(response: &mut Response, plan: ChecksumPlan, text: &str) {
    set(response, HeaderName::from_static(plan.algorithm.header()), text);
    set(response, HeaderName::from_static(CHECKSUM_TYPE), plan.kind());
}

impl PartTable {
    /// `parts`: the length of each part, and its checksum if the object has one.
    pub(super) fn new<'a>(
        token: Revision,
        is_composite: bool,
        parts: impl Iterator<Item = (u64, &'a [u8])>,
    ) -> Self {
        let mut table = Self { token, count: 0, is_composite, lengths: Vec::new(), checksums: Vec::new() };
        for (bytes, checksum) in parts {
            table.count += 1;
            table.checksums.extend_from_slice(checksum);
            match table.lengths.last_mut() {
                Some((count, length)) if *length == bytes => *count += 1,
                _ => table.lengths.push((1, bytes)),
            }
        }
        if table.checksums.len() > PART_CHECKSUMS_BYTES_MAX {
            table.checksums = Vec::new();
        }
        table
    }

    pub(super) fn token(&self) -> Revision {
        self.token
    }

    pub(super) fn count(&self) -> u16 {
        self.count
    }

    /// Returns the bytes of each part in the object, and its checksum if that is kept.
    pub(super) fn iter(
        &self,
        of_object: Option<&Checksum>,
    ) -> Result<impl Iterator<Item = (Range<u64>, Option<Checksum>)>, S3Error> {
        if self.lengths.is_empty() {
            return Err(S3Error::not_implemented(
                "part numbers of an object whose parts have so many different lengths",
            ));
        }
        let form = of_object.map(|checksum| (checksum.algorithm, checksum.digest.len()));
        let lengths = self.lengths.iter().flat_map(|(count, bytes)| repeat_n(*bytes, usize::from(*count)));
        Ok(lengths.take(self.count.into()).enumerate().scan(0_u64, move |end, (at, bytes)| {
            let checksum = form.and_then(|(algorithm, width)| {
                Some(Checksum { algorithm, digest: self.checksums.get(at * width..(at + 1) * width)?.into() })
            });
            let start = std::mem::replace(end, end.saturating_add(bytes));
            Some((start..*end, checksum))
        }))
    }
}

/// A version of a key as S3 shows it.
pub(super) struct ObjectInfo {
    pub revision: Revision,
    pub bytes: u64,
    /// In seconds since 1970; 0 if the time is not recorded.
    pub modified: u64,
    /// Without quotes.
    pub etag: String,
    pub attributes: Attributes,
    pub tags: Tags,
    /// `None` for the value of a native client.
    pub digests: Option<ContentDigests>,
}

impl ObjectInfo {
    pub(super) fn new(stored: &ListedKey) -> Self {
        let attributes = Attributes::decode(&stored.attributes).unwrap_or_default();
        let ObjectLabels { tags, etag_revision, .. } = ObjectLabels::of(&attributes);
        let digests = ContentDigests::of(&attributes);
        let revision = stored.revision;
        let modified = stored.written_at.unwrap_or(0);
        let of_native = || etag_of_native(etag_revision.unwrap_or(revision), stored.written_at);
        let etag = digests.as_ref().map_or_else(of_native, ContentDigests::etag);
        Self { revision, bytes: stored.value_bytes, modified, etag, attributes, tags, digests }
    }

    pub(super) fn quoted_etag(&self) -> String {
        ["\"", &self.etag, "\""].concat()
    }

    /// Sets the headers that also the answer "not modified" has.
    pub(super) fn set_cache_headers(&self, response: &mut Response) {
        set(response, ETAG, format_args!("\"{}\"", self.etag));
        set(response, REVISION, self.revision);
        set(response, LAST_MODIFIED, http_date(self.modified));
        self.set_stored(response, &[ContentHeader::CacheControl, ContentHeader::Expires]);
    }

    /// Sets the other stored headers. Without a stored type, the ending of `key` decides.
    pub(super) fn set_content_headers(&self, response: &mut Response, key: &[u8]) {
        use ContentHeader::{ContentDisposition, ContentEncoding, ContentLanguage, ContentType};
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type(key)));
        self.set_stored(response, &[ContentType, ContentEncoding, ContentDisposition, ContentLanguage]);
        if !self.tags.is_empty() {
            set(response, HeaderName::from_static("x-amz-tagging-count"), self.tags.len());
        }
        for (name, text) in self.attributes.all_metadata() {
            if let Ok(name) = HeaderName::try_from([METADATA_PREFIX, name].concat()) {
                set(response, name, text);
            }
        }
    }

    fn set_stored(&self, response: &mut Response, headers: &[ContentHeader]) {
        for (header, text) in
            headers.iter().filter_map(|header| Some((header, self.attributes.header(*header)?)))
        {
            set(response, HeaderName::from_static(header.name()), text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: an upload of many hours whose completion fails, because its attributes are too long.
    #[test]
    fn longest_headers_leave_space_for_the_digests_of_any_upload() {
        let with = |bytes| Attributes::new().with_header(ContentHeader::CacheControl, "x".repeat(bytes));
        let longest = (0..ATTRIBUTES_BYTES_MAX)
            .rev()
            .map(with)
            .find(|attributes| check_attributes(attributes).is_ok())
            .unwrap();
        let checksum = Checksum { algorithm: ChecksumAlgorithm::Sha256, digest: vec![1; 32] };
        let parts = PartTable::new(u64::MAX, true, (0..10_000).map(|at| ((5 << 20) + at, &*checksum.digest)));
        let digests = ContentDigests { md5: [255; 16], checksum: Some(checksum.clone()), parts: Some(parts) };
        let stored =
            ContentDigests::of(&Attributes::decode(&digests.encode_with(&longest)).unwrap()).unwrap();
        assert_eq!(stored.etag(), "ffffffffffffffffffffffffffffffff-10000");
        assert!(stored.parts.unwrap().iter(None).is_err());
    }

    /// The example of `docs/dev/format/objects.md`.
    #[test]
    fn encoding_of_digests_is_fixed() {
        let checksum = |byte| Checksum { algorithm: ChecksumAlgorithm::Crc32c, digest: vec![byte; 4] };
        let parts = PartTable::new(9, true, [(5, &[1; 4][..]), (5, &[2; 4]), (3, &[3; 4])].into_iter());
        let ranges: Vec<_> = parts.iter(Some(&checksum(0))).unwrap().collect();
        assert_eq!(
            ranges,
            [(0..5, Some(checksum(1))), (5..10, Some(checksum(2))), (10..13, Some(checksum(3)))]
        );
        let digests = ContentDigests { md5: [7; 16], checksum: Some(checksum(8)), parts: Some(parts) };
        let table = [1, 9, 3, 1, 2, 2, 5, 1, 3, 12, 1, 1, 1, 1, 2, 2, 2, 2, 3, 3, 3, 3];
        let stored = Attributes::decode(&digests.encode_with(&Attributes::new())).unwrap();
        assert_eq!(stored.digests()[..], [&[0][..], &[7; 16], &[1, 1, 4, 8, 8, 8, 8], &table].concat());
    }
}
