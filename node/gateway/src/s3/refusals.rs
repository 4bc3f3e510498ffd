//! Parameters and headers that the operation of a request does not know. Most ask for nothing, and are ignored, as by AWS. Those
//! that promise something are refused: to ignore one would report success for something that was not done.

use std::collections::BTreeMap;

use axum::http::HeaderValue;

use super::delete::FORCE_DELETE;
use super::error::{S3Code, S3Error};
use super::metadata::CHECKSUM_TYPE;
use super::request::{S3Operation, S3Request};
use crate::body::coding::CHECKSUM_LISTS;
use crate::reply::shortened;

const FOR_RIGHTS: &str =
    "`kvadmin user add` gives rights to users, and `kvadmin bucket set --public` to everyone";
const FOR_KEEPING: &str = "docs/s3-reference.md lists the requests that take versions and locks";
pub(super) const FOR_ENCRYPTION: &str =
    "encrypt the disks, and set s3.disks_are_encrypted; or encrypt in the client";
const FOR_CONDITIONS: &str = "use If-Match or If-None-Match on a put, a copy or a completion";
pub(super) const FOR_REPLICATION: &str =
    "each key is on all nodes of its group; for another site, see docs/second-site.md";
pub(super) const FOR_COLD: &str = "cold files move and return automatically, see docs/cold.md";
const FOR_OTHERS: &str = "docs/s3.md lists all operations";

/// Header with which MinIO takes a ZIP archive for a folder.
const EXTRACT: &str = "x-minio-extract";

const STORAGE_CLASS: &str = "x-amz-storage-class";
/// The classes of AWS. Each object has `STANDARD`, which gives all that the others promise but their price.
const STORAGE_CLASSES: &str =
    "STANDARD STANDARD_IA ONEZONE_IA REDUCED_REDUNDANCY INTELLIGENT_TIERING GLACIER GLACIER_IR DEEP_ARCHIVE";

/// Parameters that choose another operation, and what to use instead.
const SUBRESOURCES: &[(&str, &str)] = &[
    ("acl ownershipControls publicAccessBlock abac session", FOR_RIGHTS),
    ("versioning versionId versions object-lock retention legal-hold", FOR_KEEPING),
    ("encryption", FOR_ENCRYPTION),
    ("website", "put a proxy or a CDN before a public bucket, see docs/buckets.md"),
    ("notification events", "get or put the rules of one bucket, or listen to it; see docs/notifications.md"),
    (
        "replication replication-check replication-metrics replication-reset replication-reset-cancel replication-reset-status",
        FOR_REPLICATION,
    ),
    ("annotation annotationName", "use metadata or tags"),
    ("lambdaArn select select-type", "get the object, and process it in the client"),
    ("qos qos-metrics", "limit the rate of requests in a proxy"),
    ("restore intelligent-tiering", FOR_COLD),
    ("logging metrics analytics inventory minio-inventory", "see the metrics of the node, and `kvadmin du`"),
    ("ttl", "use a lifecycle rule, or the native API"),
    ("ifGenerationMatch if-match if-none-match", FOR_CONDITIONS),
    (
        "accelerate append attributes cors delete lifecycle location max-directory-buckets metadataConfiguration metadataTable \
         partNumber policy policyStatus position renameObject requestPayment tagging torrent uploadId uploads",
        FOR_OTHERS,
    ),
];

/// Starts of the names of headers that promise something, and what to use instead. The first row that fits is taken.
const PROMISES: &[(&[&str], &str)] = &[
    (
        &["x-amz-server-side-encryption", "x-amz-copy-source-server-side", "x-goog-encryption-"],
        FOR_ENCRYPTION,
    ),
    (&["x-amz-object-lock-", "x-amz-bucket-object-lock-enabled", "x-amz-mfa"], FOR_KEEPING),
    (&["x-amz-acl", "x-amz-grant-", "x-amz-object-ownership", "x-goog-acl"], FOR_RIGHTS),
    (
        &[
            "if-",
            "x-amz-if-",
            "x-amz-object-if-",
            "x-goog-if-",
            "x-amz-expected-bucket-owner",
            "x-amz-source-expected-bucket-owner",
        ],
        FOR_CONDITIONS,
    ),
    (
        &["x-amz-checksum-", "content-digest", "digest", "repr-digest", "x-goog-hash"],
        "use Content-MD5, CRC32, CRC32C, CRC64NVME, SHA-1 or SHA-256 on a put",
    ),
    (&["x-amz-security-token", "x-amz-s3session-token"], "unset AWS_SESSION_TOKEN"),
    (&["x-amz-write-offset-bytes", "content-range"], "put the whole object, or use a multipart upload"),
    (&["x-amz-website-redirect-location"], "let a proxy or a CDN redirect"),
    (
        &["x-minio-source-mtime", "x-minio-source-etag"],
        "each write gets its own time and ETag; keep others in x-amz-meta-*",
    ),
    (&["x-minio-source-", "x-minio-check-replication-", "x-amz-replication-status"], FOR_REPLICATION),
    (&["x-minio-meta-"], "use x-amz-meta-*"),
    (&["x-minio-fanout-list"], "put one object, and copy it"),
    (
        &[
            "x-minio-",
            "x-amz-copy-source",
            "x-goog-copy-source",
            "x-amz-rename-source",
            "x-amz-tagging",
            "x-amz-mp-object-size",
        ],
        FOR_OTHERS,
    ),
];

/// Headers that promise nothing with these values, because that holds anyway.
const HARMLESS: &[(&str, &[&str])] = &[
    (FORCE_DELETE, &["false"]),
    // The creation of an existing bucket succeeds.
    ("x-minio-force-create", &["true", "false"]),
    // No request is passed to another site.
    ("x-minio-source-proxy-request", &["true", "false"]),
    // `check_archives` refuses it where it has a meaning.
    (EXTRACT, &["true", "false"]),
    ("x-amz-acl", PRIVATE_ACLS),
    ("x-amz-bucket-object-lock-enabled", &["false"]),
    ("x-amz-object-lock-legal-hold", &["OFF"]),
    (CHECKSUM_TYPE, &["FULL_OBJECT"]),
    ("x-amz-object-ownership", &["BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"]),
    ("x-amz-security-token", &[""]),
    ("x-amz-tagging", &[""]),
    ("x-amz-tagging-directive", &["COPY", "REPLACE"]),
];

/// Canned ACLs that give no right to anyone but the one owner of all buckets.
pub(super) const PRIVATE_ACLS: &[&str] = &["", "private", "bucket-owner-read", "bucket-owner-full-control"];

/// Returns true for a parameter that applications add to links. With a value, it names no operation on an object.
pub(super) fn is_of_link(name: &str, value: &str) -> bool {
    const NAMES: &str = "analytics annotation events location logging metrics notification policy position qos session ttl website";
    !value.is_empty() && NAMES.split(' ').any(|known| known.eq_ignore_ascii_case(name))
}

pub(super) fn check_parameter(name: &str, value: &str, is_read: bool) -> Result<(), S3Error> {
    let is_named =
        |(names, _): &&(&str, &str)| names.split(' ').any(|known| known.eq_ignore_ascii_case(name));
    let advice = match SUBRESOURCES.iter().find(is_named) {
        Some((_, advice)) => advice,
        // It may be a subresource of tomorrow, and `DELETE /BUCKET?new` must not delete the bucket.
        None if value.is_empty() && !is_read => FOR_OTHERS,
        None => return Ok(()),
    };
    Err(S3Error::unsupported(format!("this request with the parameter {:?}", shortened(name)), advice))
}

pub(super) fn check_header(name: &str, value: &HeaderValue, is_read: bool) -> Result<(), S3Error> {
    if name == STORAGE_CLASS {
        return check_storage_class(value);
    }
    if !["x-", "if-", "content-"].iter().any(|start| name.starts_with(start))
        && !CHECKSUM_LISTS.contains(&name)
    {
        return Ok(());
    }
    let is_named = |(starts, _): &&(&[&str], &str)| starts.iter().any(|start| name.starts_with(start));
    let Some((_, advice)) = PROMISES.iter().find(is_named) else { return Ok(()) };
    let harmless = HARMLESS.iter().find(|(known, _)| *known == name).map(|(_, values)| *values);
    let is_harmless =
        harmless.unwrap_or_default().iter().any(|it| it.as_bytes().eq_ignore_ascii_case(value.as_bytes()));
    // These only let a read leave out its answer, or ask for tags in it.
    if is_harmless
        || is_read && matches!(name, "if-none-match" | "if-modified-since" | "x-amz-tagging-directive")
    {
        return Ok(());
    }
    let with_value = if harmless.is_some() { " with this value" } else { "" };
    Err(S3Error::unsupported(format!("the header {}{with_value} in this request", shortened(name)), advice))
}

fn check_storage_class(value: &HeaderValue) -> Result<(), S3Error> {
    if value.is_empty() || STORAGE_CLASSES.split(' ').any(|class| value == class) {
        return Ok(());
    }
    Err(S3Code::InvalidStorageClass
        .because(format!("{STORAGE_CLASS} names no storage class: use STANDARD, or leave it out")))
}

/// Refuses the fields of a form that are extensions of MinIO.
pub(super) fn check_fields(fields: &BTreeMap<String, String>) -> Result<(), S3Error> {
    let mut names = fields.keys().filter(|name| name.starts_with("x-minio-"));
    names.try_for_each(|name| check_header(name, &HeaderValue::from_static(""), false))
}

/// Refuses the requests for which MinIO unpacks an archive. In all others, it too gives these headers no meaning.
pub(super) fn check_archives(request: &S3Request) -> Result<(), S3Error> {
    const SNOWBALL: &str = "x-amz-meta-snowball-auto-extract";
    if request.operation == S3Operation::PutObject && request.header(SNOWBALL) == Some("true") {
        let advice = format!(
            "put each file, or use `kvadmin import`; to store the archive itself, leave out {SNOWBALL}"
        );
        return Err(S3Error::unsupported("the extraction of an uploaded archive", &advice));
    }
    if request.is_read()
        && request.header(EXTRACT) == Some("true")
        && request.parameter("prefix").unwrap_or(&request.object).contains(".zip/")
    {
        return Err(S3Error::unsupported("reads within a ZIP archive", "get the archive, and unpack it"));
    }
    Ok(())
}
