//! Chooses the operation of a request, and keeps the parameters and headers that it knows.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::str::FromStr;

use axum::http::header::AsHeaderName;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bytes::Bytes;
use percent_encoding::utf8_percent_encode;

use super::access_controls::OWNERSHIP;
use super::acl_document::{GRANT_READ, names_everyone};
use super::delete::FORCE_DELETE;
use super::encryption::ENCRYPTION;
use super::error::{S3Code, S3Error};
use super::locks::{BUCKET_LOCK, LOCK_HEADERS};
use super::metadata::CHECKSUM_TYPE;
use super::notifications::EVENTS;
use super::public::{ACL, PUBLIC_READ};
use super::refusals::{check_archives, check_header, check_parameter, is_of_link};
use super::settings::BucketSetting;
use super::signature::is_signature_parameter;
use super::tags::TAGGING;
use crate::body::checksum::{Checksum, ChecksumAlgorithm};
use crate::body::coding::{CHECKSUM_LISTS, SDK_ALGORITHM};
use crate::reply::shortened;
use crate::request::{ENCODED, decode, header};

pub(super) const COPY_SOURCE: &str = "x-amz-copy-source";
/// Maximum length of the key of a new object in its bucket.
pub(crate) const OBJECT_BYTES_MAX: usize = 1 << 10;
/// Maximum number of entries in a page.
pub(super) const LISTED_MAX: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum S3Operation {
    ListBuckets,
    CreateBucket,
    DeleteBucket,
    HeadBucket,
    GetSetting(BucketSetting),
    PutSetting(BucketSetting),
    DeleteSetting(BucketSetting),
    ListObjects(ListForm),
    ListObjectVersions,
    /// An operation of MinIO.
    ListenBucketNotification,
    /// Also `HeadObject`.
    GetObject,
    GetObjectAttributes,
    GetObjectAcl,
    PutObjectAcl,
    GetObjectTagging,
    PutObjectTagging,
    DeleteObjectTagging,
    GetObjectRetention,
    PutObjectRetention,
    GetObjectLegalHold,
    PutObjectLegalHold,
    PutObject,
    /// The upload of a form.
    PostObject,
    CopyObject,
    DeleteObject,
    DeleteObjects,
    CreateMultipartUpload,
    UploadPart,
    UploadPartCopy,
    CompleteMultipartUpload,
    AbortMultipartUpload,
    ListParts,
    ListMultipartUploads,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListForm {
    V1,
    V2,
    Versions,
}

/// The part of a bucket's history that a request sees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum BucketView {
    /// All versions.
    Whole,
    /// Only the current objects, without ids and locks.
    Public,
    /// The objects at the end of this second since 1970. `name`: the bucket as the request names it.
    Past { time: u64, name: String },
}

impl BucketView {
    pub(super) fn time(&self) -> Option<u64> {
        if let Self::Past { time, .. } = self { Some(*time) } else { None }
    }
}

/// What the path names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PathLevel {
    Service,
    Bucket,
    Object,
}

/// Form of the requests for one operation.
struct S3Route {
    name: &'static str,
    operation: S3Operation,
    method: Method,
    level: PathLevel,
    /// Parameters that the request must have, or [`COPY_SOURCE`].
    selectors: &'static [&'static str],
    /// Further parameters that it may have.
    parameters: &'static [&'static str],
    /// Headers that promise something, and that it honours, besides [`ALWAYS_ALLOWED`].
    headers: &'static [&'static [&'static str]],
}

/// Headers that any request may have.
const ALWAYS_ALLOWED: &[&str] = &["x-amz-checksum-algorithm", "x-amz-checksum-mode", ENCRYPTION];
/// Some clients repeat these with each request of an upload.
const OF_OBJECT: &[&str] = &[ACL, TAGGING];
pub(super) const OF_COPY: [&str; 4] = [
    "x-amz-copy-source-if-match",
    "x-amz-copy-source-if-none-match",
    "x-amz-copy-source-if-modified-since",
    "x-amz-copy-source-if-unmodified-since",
];
const READ_CONDITIONS: &[&str] =
    &["if-match", "if-none-match", "if-modified-since", "if-unmodified-since", "if-range"];
const WRITE_CONDITIONS: &[&str] = &["if-match", "if-none-match"];
const OF_READ: &[&str] = &[
    "partNumber",
    "versionId",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
];

macro_rules! routes {
    ($($name:ident $(as $operation:expr)?, $method:ident $level:ident $selectors:expr, $parameters:expr, $headers:expr;)+) => {
        &[$(S3Route {
            name: stringify!($name),
            operation: routes!(@operation $name $($operation)?),
            method: Method::$method,
            level: PathLevel::$level,
            selectors: &$selectors,
            parameters: $parameters,
            headers: &$headers,
        }),+]
    };
    (@operation $name:ident) => { S3Operation::$name };
    (@operation $name:ident $operation:expr) => { $operation };
}

/// The first route that fits is taken.
static ROUTES: &[S3Route] = {
    use BucketSetting::*;
    use S3Operation::{DeleteSetting, GetObject, GetSetting, ListObjects, PutSetting};
    routes! {
        GetObjectAttributes, GET Object ["attributes"], &["versionId"], [];
        GetObjectAcl, GET Object ["acl"], &["versionId"], [];
        PutObjectAcl, PUT Object ["acl"], &["versionId"], [&[ACL]];
        GetObjectTagging, GET Object ["tagging"], &["versionId"], [];
        PutObjectTagging, PUT Object ["tagging"], &["versionId"], [];
        DeleteObjectTagging, DELETE Object ["tagging"], &["versionId"], [];
        GetObjectRetention, GET Object ["retention"], &["versionId"], [];
        PutObjectRetention, PUT Object ["retention"], &["versionId"], [];
        GetObjectLegalHold, GET Object ["legal-hold"], &["versionId"], [];
        PutObjectLegalHold, PUT Object ["legal-hold"], &["versionId"], [];
        ListParts, GET Object ["uploadId"], &["max-parts", "part-number-marker"], [];
        GetObject, GET Object [], OF_READ, [READ_CONDITIONS];
        HeadObject as GetObject, HEAD Object [], OF_READ, [READ_CONDITIONS];
        UploadPartCopy, PUT Object ["uploadId", COPY_SOURCE], &["partNumber"],
            [&OF_COPY, OF_OBJECT, &["x-amz-copy-source-range"]];
        UploadPart, PUT Object ["uploadId"], &["partNumber"], [OF_OBJECT, &[CHECKSUM_TYPE], &CHECKSUM_LISTS];
        CopyObject, PUT Object [COPY_SOURCE], &[],
            [&OF_COPY, OF_OBJECT, LOCK_HEADERS, WRITE_CONDITIONS];
        PutObject, PUT Object [], &[], [OF_OBJECT, LOCK_HEADERS, WRITE_CONDITIONS, &CHECKSUM_LISTS];
        AbortMultipartUpload, DELETE Object ["uploadId"], &[], [];
        DeleteObject, DELETE Object [], &["versionId"],
            [&["if-match", "x-amz-if-match-size", "x-amz-if-match-last-modified-time", FORCE_DELETE]];
        CreateMultipartUpload, POST Object ["uploads"], &[],
            [OF_OBJECT, LOCK_HEADERS, &[CHECKSUM_TYPE]];
        CompleteMultipartUpload, POST Object ["uploadId"], &[],
            [OF_OBJECT, LOCK_HEADERS, WRITE_CONDITIONS, &["x-amz-mp-object-size", CHECKSUM_TYPE]];
        GetBucketLocation as GetSetting(Location), GET Bucket ["location"], &[], [];
        GetBucketVersioning as GetSetting(Versioning), GET Bucket ["versioning"], &[], [];
        PutBucketVersioning as PutSetting(Versioning), PUT Bucket ["versioning"], &[], [];
        GetBucketAcl as GetSetting(Acl), GET Bucket ["acl"], &[], [];
        PutBucketAcl as PutSetting(Acl), PUT Bucket ["acl"], &[], [&[ACL]];
        GetBucketTagging as GetSetting(Tagging), GET Bucket ["tagging"], &[], [];
        PutBucketTagging as PutSetting(Tagging), PUT Bucket ["tagging"], &[], [];
        DeleteBucketTagging as DeleteSetting(Tagging), DELETE Bucket ["tagging"], &[], [];
        GetBucketCors as GetSetting(Cors), GET Bucket ["cors"], &[], [];
        PutBucketCors as PutSetting(Cors), PUT Bucket ["cors"], &[], [];
        DeleteBucketCors as DeleteSetting(Cors), DELETE Bucket ["cors"], &[], [];
        GetBucketPolicy as GetSetting(Policy), GET Bucket ["policy"], &[], [];
        PutBucketPolicy as PutSetting(Policy), PUT Bucket ["policy"], &[], [];
        DeleteBucketPolicy as DeleteSetting(Policy), DELETE Bucket ["policy"], &[], [];
        GetBucketPolicyStatus as GetSetting(PolicyStatus), GET Bucket ["policyStatus"], &[], [];
        GetBucketLifecycle as GetSetting(Lifecycle), GET Bucket ["lifecycle"], &[], [];
        PutBucketLifecycle as PutSetting(Lifecycle), PUT Bucket ["lifecycle"], &[], [];
        DeleteBucketLifecycle as DeleteSetting(Lifecycle), DELETE Bucket ["lifecycle"], &[], [];
        GetBucketEncryption as GetSetting(Encryption), GET Bucket ["encryption"], &[], [];
        PutBucketEncryption as PutSetting(Encryption), PUT Bucket ["encryption"], &[], [];
        DeleteBucketEncryption as DeleteSetting(Encryption), DELETE Bucket ["encryption"], &[], [];
        GetPublicAccessBlock as GetSetting(PublicAccessBlock), GET Bucket ["publicAccessBlock"], &[], [];
        PutPublicAccessBlock as PutSetting(PublicAccessBlock), PUT Bucket ["publicAccessBlock"], &[], [];
        DeletePublicAccessBlock as DeleteSetting(PublicAccessBlock), DELETE Bucket ["publicAccessBlock"], &[], [];
        GetBucketOwnershipControls as GetSetting(Ownership), GET Bucket ["ownershipControls"], &[], [];
        PutBucketOwnershipControls as PutSetting(Ownership), PUT Bucket ["ownershipControls"], &[], [];
        DeleteBucketOwnershipControls as DeleteSetting(Ownership), DELETE Bucket ["ownershipControls"], &[], [];
        GetBucketWebsite as GetSetting(Website), GET Bucket ["website"], &[], [];
        DeleteBucketWebsite as DeleteSetting(Website), DELETE Bucket ["website"], &[], [];
        GetBucketReplication as GetSetting(Replication), GET Bucket ["replication"], &[], [];
        DeleteBucketReplication as DeleteSetting(Replication), DELETE Bucket ["replication"], &[], [];
        GetObjectLockConfiguration as GetSetting(ObjectLock), GET Bucket ["object-lock"], &[], [];
        PutObjectLockConfiguration as PutSetting(ObjectLock), PUT Bucket ["object-lock"], &[], [];
        GetBucketNotification as GetSetting(Notification), GET Bucket ["notification"], &[], [];
        PutBucketNotification as PutSetting(Notification), PUT Bucket ["notification"], &[], [];
        ListenBucketNotification, GET Bucket [EVENTS], &["prefix", "suffix", "ping"], [];
        GetBucketLogging as GetSetting(Logging), GET Bucket ["logging"], &[], [];
        GetBucketAccelerate as GetSetting(Accelerate), GET Bucket ["accelerate"], &[], [];
        GetBucketRequestPayment as GetSetting(RequestPayment), GET Bucket ["requestPayment"], &[], [];
        ListMultipartUploads, GET Bucket ["uploads"],
            &["prefix", "delimiter", "encoding-type", "max-uploads", "key-marker", "upload-id-marker"], [];
        ListObjectVersions, GET Bucket ["versions"],
            &["prefix", "delimiter", "encoding-type", "max-keys", "key-marker", "version-id-marker", "metadata"], [];
        ListObjectsV2 as ListObjects(ListForm::V2), GET Bucket ["list-type"],
            &["prefix", "delimiter", "encoding-type", "max-keys", "continuation-token", "start-after", "fetch-owner",
                "metadata"], [];
        ListObjects as ListObjects(ListForm::V1), GET Bucket [],
            &["prefix", "delimiter", "encoding-type", "max-keys", "marker", "metadata"], [];
        HeadBucket, HEAD Bucket [], &[], [];
        CreateBucket, PUT Bucket [], &[], [&[ACL, BUCKET_LOCK, OWNERSHIP]];
        DeleteBucket, DELETE Bucket [], &[], [&[FORCE_DELETE]];
        DeleteObjects, POST Bucket ["delete"], &[], [];
        PostObject, POST Bucket [], &[], [OF_OBJECT, LOCK_HEADERS];
        ListBuckets, GET Service [], &["prefix", "max-buckets", "continuation-token"], [];
    }
};

/// Bucket and object that a request names. Either may be empty.
pub(super) struct ObjectPath {
    pub bucket: String,
    pub object: String,
}

impl ObjectPath {
    /// `host_bucket`: the bucket that the header `Host` names.
    pub(super) fn parse(head: &Parts, host_bucket: Option<&str>) -> Result<Self, S3Error> {
        let path = head.uri.path().strip_prefix('/').unwrap_or_default();
        if let Some(bucket) = host_bucket {
            return Ok(Self { bucket: bucket.to_owned(), object: decode_text(path)? });
        }
        let (bucket, object) = path.split_once('/').unwrap_or((path, ""));
        Ok(Self { bucket: decode_text(bucket)?, object: decode_text(object)? })
    }
}

/// Operation and arguments of a request.
pub(super) struct S3Request {
    pub operation: S3Operation,
    /// Name of the operation in the documentation of AWS.
    pub name: &'static str,
    pub is_head: bool,
    /// Empty for `ListBuckets`.
    pub bucket: String,
    /// Key of the object in its bucket; empty if the path names none.
    pub object: String,
    pub view: BucketView,
    /// The parameter `versionId`; `None` before [`S3Request::with_headers`].
    pub version: Option<u64>,
    /// Empty before [`S3Request::with_headers`].
    pub headers: HeaderMap,
    parameters: BTreeMap<String, String>,
    route: &'static S3Route,
}

impl S3Request {
    /// `host_bucket`: the bucket that the header `Host` names.
    pub(super) fn parse(head: &Parts, host_bucket: Option<&str>) -> Result<Self, S3Error> {
        let ObjectPath { bucket, object } = ObjectPath::parse(head, host_bucket)?;
        let level = match (&*bucket, &*object) {
            ("", "") => PathLevel::Service,
            _ if bucket.is_empty() || bucket.contains('/') => {
                return Err(S3Code::InvalidBucketName
                    .because("the name of a bucket must not be empty, nor contain a /"));
            }
            (_, "") => PathLevel::Bucket,
            _ => PathLevel::Object,
        };
        let query = parse_query(head.uri.query().unwrap_or_default())?;
        let has = |name: &&str| {
            query.iter().any(|(sent, _)| sent == name)
                || *name == COPY_SOURCE && head.headers.contains_key(*name)
        };
        let fits = |route: &&S3Route| {
            (route.level, &route.method) == (level, &head.method) && route.selectors.iter().all(has)
        };
        let route = ROUTES.iter().find(fits);
        let mut parameters = BTreeMap::<String, String>::new();
        for (name, value) in query {
            let is_known =
                |route: &S3Route| route.parameters.contains(&&*name) || route.selectors.contains(&&*name);
            if !route.is_some_and(is_known) && !is_header_parameter(&name) {
                if !(level == PathLevel::Object && head.method.is_safe() && is_of_link(&name, &value)) {
                    check_parameter(&name, &value, head.method.is_safe())?;
                }
            } else if let Some(events) = parameters.get_mut(&name).filter(|_| name == EVENTS) {
                events.extend([",", &value]);
            } else if parameters.insert(name.clone(), value).is_some() {
                return Err(S3Code::InvalidArgument
                    .because(format!("the parameter {:?} is given twice", shortened(&name))));
            }
        }
        let route = route.ok_or_else(|| S3Error::not_implemented("this operation"))?;
        Ok(Self {
            operation: route.operation,
            name: route.name,
            is_head: head.method == Method::HEAD,
            bucket,
            object,
            view: BucketView::Whole,
            version: None,
            headers: HeaderMap::new(),
            parameters,
            route,
        })
    }

    /// Adds the headers, once their signature is verified. Refuses those that promise what the operation does not do.
    pub(super) fn with_headers(mut self, mut headers: HeaderMap) -> Result<Self, S3Error> {
        // A presigned URL may have headers as parameters. Each version of the signature covers those of S3.
        for (name, value) in self.parameters.iter().filter(|(name, _)| is_header_parameter(name)) {
            let invalid = || {
                let why = format!(
                    "the parameter {:?} is no valid header, or differs from that header",
                    shortened(name)
                );
                S3Code::InvalidArgument.because(why)
            };
            let name = HeaderName::from_str(name).map_err(|_| invalid())?;
            let header = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?;
            match headers.get(&name) {
                Some(sent) if *sent == header => {}
                Some(_) => return Err(invalid()),
                None if is_checksum_of_no_body(name.as_str(), value) => {}
                None => _ = headers.try_insert(name, header).map_err(|_| invalid())?,
            }
        }
        let mut readers = headers.get_all(GRANT_READ).iter().peekable();
        if readers.peek().is_some() && readers.all(names_everyone) && !headers.contains_key(ACL) {
            headers.remove(GRANT_READ);
            headers.insert(ACL, HeaderValue::from_static(PUBLIC_READ));
        }
        for (name, value) in headers.iter().filter(|(name, _)| !self.allows(name.as_str())) {
            check_header(name.as_str(), value, self.route.method.is_safe())?;
        }
        self.headers = headers;
        self.version = self.parameter("versionId").map(parse_version).transpose()?;
        check_archives(&self)?;
        Ok(self)
    }

    pub(super) fn is_read(&self) -> bool {
        self.route.method.is_safe()
    }

    /// Returns the parameters that have chosen the operation.
    pub(super) fn selectors(&self) -> &'static [&'static str] {
        self.route.selectors
    }

    pub(super) fn has_header_parameters(&self) -> bool {
        self.parameters.keys().any(|name| is_header_parameter(name))
    }

    /// Returns the bucket as the request names it.
    pub(super) fn named_bucket(&self) -> &str {
        if let BucketView::Past { name, .. } = &self.view { name } else { &self.bucket }
    }

    fn allows(&self, header: &str) -> bool {
        ALWAYS_ALLOWED.contains(&header)
            || self.route.selectors.contains(&header)
            // A copy would not verify its content.
            || ChecksumAlgorithm::of_header(header).is_some() && !self.route.selectors.contains(&COPY_SOURCE)
            || self.route.headers.iter().any(|names| names.contains(&header))
    }

    /// Returns the key of the object; for a bucket, that of its marker.
    pub(super) fn key(&self) -> Bytes {
        self.key_of(&self.object)
    }

    pub(super) fn key_of(&self, object: &str) -> Bytes {
        [&self.bucket, "/", object].concat().into()
    }

    pub(super) fn header(&self, name: impl AsHeaderName) -> Option<&str> {
        header(&self.headers, name)
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    /// Returns the parameters whose names have this start, without it.
    pub(super) fn parameters_after(&self, start: &str) -> impl Iterator<Item = (&str, &str)> {
        self.parameters.iter().filter_map(move |(name, text)| Some((name.strip_prefix(start)?, &**text)))
    }

    /// Returns a parameter or header that is a number.
    pub(super) fn number(&self, name: &str) -> Result<Option<u64>, S3Error> {
        let text = if name.starts_with("x-amz-") { self.header(name) } else { self.parameter(name) };
        text.map(|text| parse_number(name, text)).transpose()
    }

    /// Returns the number of entries that a page may have.
    pub(super) fn page_limit(&self, name: &str, max: u64) -> Result<usize, S3Error> {
        Ok(self.number(name)?.map_or(max, |asked| asked.min(max)) as usize)
    }
}

/// Returns the decoded parameters, without those of the signature.
fn parse_query(query: &str) -> Result<Vec<(String, String)>, S3Error> {
    let mut parameters = Vec::new();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        let name = decode_text(name)?;
        if !is_signature_parameter(&name) {
            parameters.push((name, decode_text(&value.replace('+', " "))?));
        }
    }
    Ok(parameters)
}

/// Returns true for a parameter that S3 clients send with requests for objects.
pub(super) fn is_parameter_of_objects(name: &str) -> bool {
    let knows = |route: &S3Route| route.parameters.contains(&name) || route.selectors.contains(&name);
    // SDKs add these two, which name the operation and the version of the API.
    matches!(name, "x-id" | "Version")
        || is_header_parameter(name)
        || ROUTES.iter().filter(|route| route.level == PathLevel::Object).any(knows)
}

fn is_header_parameter(name: &str) -> bool {
    name.get(.."x-amz-".len()).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"))
}

/// The JavaScript SDK presigns a put before it has a body, and adds the checksum of no bytes, with its algorithm.
fn is_checksum_of_no_body(name: &str, value: &str) -> bool {
    let of_nothing = |algorithm| Checksum::of_parts(algorithm, std::iter::empty()).to_base64();
    name == SDK_ALGORITHM
        || ChecksumAlgorithm::of_header(name).is_some_and(|algorithm| of_nothing(algorithm) == value)
}

pub(super) fn parse_number(name: &str, text: &str) -> Result<u64, S3Error> {
    text.trim()
        .parse()
        .map_err(|_| S3Code::InvalidArgument.because(format!("{name} must be a number that is not negative")))
}

pub(super) fn parse_version(text: &str) -> Result<u64, S3Error> {
    kv_api::versions::parse_id(text).map_err(|why| S3Code::InvalidArgument.because(why))
}

pub(super) fn decode_text(encoded: &str) -> Result<String, S3Error> {
    let bytes = decode(encoded).map_err(|error| S3Code::InvalidURI.because(error.message()))?;
    String::from_utf8(bytes.into())
        .map_err(|_| S3Code::InvalidURI.because("keys and parameters must be UTF-8"))
}

pub(super) fn url_encoded(name: &str) -> Cow<'_, str> {
    utf8_percent_encode(name, ENCODED).into()
}

pub(super) fn encode_token(last: &str) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(last)
}

pub(super) fn decode_token(token: &str) -> Result<String, S3Error> {
    let last = BASE64_URL_SAFE_NO_PAD.decode(token).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    last.ok_or_else(|| S3Code::InvalidArgument.because("this continuation token is not from an earlier page"))
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    fn parse(method: &str, uri: &str, headers: &[(&str, &str)]) -> Result<S3Request, &'static str> {
        let request = Request::builder().method(method).uri(uri);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let (head, ()) = request.body(()).unwrap().into_parts();
        S3Request::parse(&head, None)
            .and_then(|request| request.with_headers(head.headers))
            .map_err(|error| error.code())
    }

    #[test]
    fn key_is_the_decoded_path_without_any_normalisation() {
        for (uri, key) in
            [("/b//a/../", "b//a/../"), ("/b/a+%20%2F%25", "b/a+ /%"), ("/b", "b/"), ("/b/", "b/")]
        {
            assert_eq!(parse("GET", uri, &[]).unwrap().key(), key);
        }
        let errors = ["/a%2Fb/c", "//c", "/b/%ff", "/b/%"].map(|uri| parse("GET", uri, &[]).err());
        assert_eq!(errors, ["InvalidBucketName", "InvalidBucketName", "InvalidURI", "InvalidURI"].map(Some));
    }

    /// Catches: a request for tags or an ACL whose XML replaces the object, or which deletes the object or its bucket.
    #[test]
    fn unknown_subresource_is_never_taken_for_another_operation() {
        for subresource in
            ["acl", "tagging", "policy", "cors", "retention", "lifecycle", "partNumber=1", "new", "ttl=1h"]
        {
            for (method, path) in
                [("PUT", "/b/k"), ("DELETE", "/b/k"), ("POST", "/b/k"), ("PUT", "/b"), ("DELETE", "/b")]
            {
                let uri = format!("{path}?{subresource}");
                let name =
                    parse(method, &uri, &[]).map_or(subresource.into(), |it| it.name.to_ascii_lowercase());
                assert!(name.ends_with(subresource), "{method} {uri} is {name}");
            }
        }
    }

    /// Catches: a list of minio-go, or a link with a version for caches, that gets 501.
    #[test]
    fn parameter_that_asks_for_nothing_is_ignored() {
        let list = parse("GET", "/b?list-type=2&unsorted=true&marker=a", &[]).unwrap();
        assert_eq!((list.name, list.parameter("marker")), ("ListObjectsV2", None));
        assert_eq!(parse("GET", "/b/k?v=1&v=2&fresh", &[]).unwrap().name, "GetObject");
        assert_eq!(parse("PUT", "/b/k?Version=2006-03-01", &[("x-amz-new", "1")]).unwrap().name, "PutObject");
    }

    /// Catches: an object that is stored without the encryption, lock or condition for which its writer has asked.
    #[test]
    fn header_that_would_be_ignored_is_refused() {
        for header in [
            ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
            ("x-amz-mfa", "device 123456"),
            ("x-amz-grant-read", "id=ann"),
            ("x-goog-if-generation-match", "0"),
            ("x-amz-write-offset-bytes", "5"),
            ("x-amz-checksum-sha512", "AAAA"),
            ("if-unmodified-since", "Sun, 06 Nov 1994 08:49:37 GMT"),
            ("content-range", "bytes 0-1/5"),
        ] {
            assert_eq!(parse("PUT", "/b/k", &[header]).err(), Some("NotImplemented"), "{header:?}");
        }
        let harmless = [("x-amz-acl", "private"), ("x-amz-storage-class", "GLACIER"), ("if-none-match", "*")];
        assert_eq!(parse("PUT", "/b/k?x-id=PutObject", &harmless).unwrap().name, "PutObject");
    }

    /// Catches: a new route that a link of version 2 for another operation can reach.
    #[test]
    fn version_2_refuses_each_selector_that_it_does_not_sign() {
        let link = Request::get("/b?AWSAccessKeyId=a&Expires=1&Signature=s").body(()).unwrap();
        let signature = super::super::signature::Signature::parse(&link.into_parts().0).unwrap().unwrap();
        let refused = ROUTES.iter().filter(|route| signature.check_selectors(route.selectors).is_err());
        assert_eq!(
            Vec::from_iter(std::collections::BTreeSet::from_iter(
                refused.flat_map(|route| route.selectors.iter().copied())
            )),
            ["attributes", "encryption", "events", "ownershipControls", "policyStatus", "publicAccessBlock"]
        );
    }

    #[test]
    fn grant_for_everyone_is_the_acl_public_read() {
        let everyone = (GRANT_READ, r#"uri="http://acs.amazonaws.com/groups/global/AllUsers""#);
        assert_eq!(parse("PUT", "/b/k", &[everyone]).unwrap().header(ACL), Some(PUBLIC_READ));
        for other in [(GRANT_READ, "id=ann"), (ACL, "private")] {
            assert_eq!(parse("PUT", "/b/k", &[everyone, other]).err(), Some("NotImplemented"));
        }
    }

    #[test]
    fn parameters_of_a_presigned_url_become_headers() {
        let copy = parse("PUT", "/b/k?x-amz-copy-source=b/other", &[]).unwrap();
        assert_eq!((copy.name, copy.header(COPY_SOURCE)), ("CopyObject", Some("b/other")));
        assert!(parse("PUT", "/b/k?x-amz-meta-a=1", &[("x-amz-meta-a", "1")]).is_ok());
        assert!(parse("PUT", "/b/k?x-amz-meta-a=1", &[("x-amz-meta-a", "2")]).is_err());
        assert!(parse("PUT", "/b/k?x-amz-grant-read=ann", &[]).is_err());
    }
}
