//! The ETag that S3 shows for a version. All texts are without quotes.

use super::ObjectLabels;
use crate::attributes::Attributes;
use crate::kv::Revision;

/// Start of the digests that the gateway stores with an object. Fields: kind, MD5, algorithm and checksum, and the token of
/// a multipart upload with its number of parts.
type DigestsStart = (u32, [u8; 16], Option<(u32, Vec<u8>)>, Option<(Revision, u16)>);

/// Kind of the digests of a content.
const OF_CONTENT: u32 = 0;

/// Returns the ETag of a version with these attributes.
#[must_use]
pub fn etag_of(attributes: &Attributes, revision: u64, written_at: Option<u64>) -> String {
    let labels = ObjectLabels::of(attributes);
    match postcard::from_bytes::<DigestsStart>(&labels.digests) {
        Ok((OF_CONTENT, md5, _, parts)) => etag_of_content(md5, parts.map(|(_, count)| count)),
        _ => etag_of_native(labels.etag_revision.unwrap_or(revision), written_at),
    }
}

/// Returns the ETag of an object that came through S3, in one request or in so many parts.
#[must_use]
pub fn etag_of_content(md5: [u8; 16], parts: Option<u16>) -> String {
    let md5 = hex::encode(md5);
    if let Some(count) = parts { format!("{md5}-{count}") } else { md5 }
}

/// Returns the ETag of the value of a native client. The suffix tells S3 clients that it is no MD5.
#[must_use]
pub fn etag_of_native(revision: Revision, written_at: Option<u64>) -> String {
    format!("{revision:016x}{:016x}-1", written_at.unwrap_or(0))
}
