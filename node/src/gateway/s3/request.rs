//! Chooses the operation of a request. Each parameter and each header of S3 is honoured or refused: to ignore one would
//! report success for something that was not done.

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

use super::error::{S3Code, S3Error};
use super::metadata::CHECKSUM_TYPE;
use crate::gateway::checksum::ChecksumAlgorithm;
use crate::gateway::reply::shortened;
use crate::gateway::request::{ENCODED, decode, header};
use crate::gateway::signature::is_signature_parameter;

pub(super) const COPY_SOURCE: &str = "x-amz-copy-source";
/// Maximum length of the key of a new object in its bucket.
pub(super) const OBJECT_BYTES_MAX: usize = 1 << 10;
/// Maximum number of entries in a page.
pub(super) const LISTED_MAX: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum S3Operation {
    ListBuckets,
    CreateBucket,
    DeleteBucket,
    HeadBucket,
    GetSetting(FixedSetting),
    ListObjects(ListForm),
    /// Also `HeadObject`.
    GetObject,
    GetObjectAttributes,
    PutObject,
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

/// Setting for which tools ask, and which cannot be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FixedSetting {
    Location,
    Versioning,
    Acl,
    Tagging,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListForm {
    V1,
    V2,
    Versions,
}

/// What the path names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PathLevel {
    Service,
    Bucket,
    Object,
}

/// Form of the requests for one operation. In the lists, a name that ends with `*` stands for all with this start.
struct S3Route {
    name: &'static str,
    operation: S3Operation,
    method: Method,
    level: PathLevel,
    /// Parameters that the request must have, or [`COPY_SOURCE`].
    selectors: &'static [&'static str],
    /// Further parameters that it may have.
    parameters: &'static [&'static str],
    /// Headers that it may have, besides [`ALWAYS_ALLOWED`].
    headers: &'static [&'static [&'static str]],
}

/// Headers that describe the client, the signature or the body, or that cannot have an effect here.
const ALWAYS_ALLOWED: &[&str] = &[
    "x-amz-api-version",
    "x-amz-bypass-governance-retention",
    "x-amz-checksum-algorithm",
    "x-amz-checksum-mode",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-decoded-content-length",
    "x-amz-optional-object-attributes",
    "x-amz-request-payer",
    "x-amz-sdk-checksum-algorithm",
    "x-amz-te",
    "x-amz-trailer",
    "x-amz-user-agent",
];
/// Headers that are allowed only with the values that say what holds anyway.
const ONLY_AS: [(&str, &[&str]); 6] = [
    ("x-amz-acl", &["", "private", "bucket-owner-read", "bucket-owner-full-control"]),
    ("x-amz-bucket-object-lock-enabled", &["false"]),
    (CHECKSUM_TYPE, &["FULL_OBJECT"]),
    ("x-amz-object-ownership", &["BucketOwnerEnforced"]),
    ("x-amz-tagging", &[""]),
    ("x-amz-tagging-directive", &["COPY", "REPLACE"]),
];
/// Some clients repeat these with each request of an upload.
const OF_OBJECT: &[&str] = &["x-amz-meta-*", "x-amz-storage-class"];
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
    use FixedSetting::*;
    use S3Operation::{GetObject, GetSetting, ListObjects};
    routes! {
        GetObjectAttributes, GET Object ["attributes"], &["versionId"],
            [&["x-amz-object-attributes", "x-amz-max-parts", "x-amz-part-number-marker"]];
        GetObjectAcl as GetSetting(Acl), GET Object ["acl"], &["versionId"], [];
        GetObjectTagging as GetSetting(Tagging), GET Object ["tagging"], &["versionId"], [];
        ListParts, GET Object ["uploadId"], &["max-parts", "part-number-marker"], [];
        GetObject, GET Object [], OF_READ, [READ_CONDITIONS];
        HeadObject as GetObject, HEAD Object [], OF_READ, [READ_CONDITIONS];
        UploadPartCopy, PUT Object ["uploadId", COPY_SOURCE], &["partNumber"],
            [&OF_COPY, OF_OBJECT, &["x-amz-copy-source-range"]];
        UploadPart, PUT Object ["uploadId"], &["partNumber"], [OF_OBJECT, &[CHECKSUM_TYPE]];
        CopyObject, PUT Object [COPY_SOURCE], &[],
            [&OF_COPY, OF_OBJECT, WRITE_CONDITIONS, &["x-amz-metadata-directive"]];
        PutObject, PUT Object [], &[], [OF_OBJECT, WRITE_CONDITIONS];
        AbortMultipartUpload, DELETE Object ["uploadId"], &[], [];
        DeleteObject, DELETE Object [], &["versionId"],
            [&["if-match", "x-amz-if-match-size", "x-amz-if-match-last-modified-time"]];
        CreateMultipartUpload, POST Object ["uploads"], &[],
            [OF_OBJECT, &["x-amz-metadata-directive", CHECKSUM_TYPE]];
        CompleteMultipartUpload, POST Object ["uploadId"], &[],
            [OF_OBJECT, WRITE_CONDITIONS, &["x-amz-mp-object-size", CHECKSUM_TYPE]];
        GetBucketLocation as GetSetting(Location), GET Bucket ["location"], &[], [];
        GetBucketVersioning as GetSetting(Versioning), GET Bucket ["versioning"], &[], [];
        GetBucketAcl as GetSetting(Acl), GET Bucket ["acl"], &[], [];
        GetBucketTagging as GetSetting(Tagging), GET Bucket ["tagging"], &[], [];
        ListMultipartUploads, GET Bucket ["uploads"],
            &["prefix", "delimiter", "encoding-type", "max-uploads", "key-marker", "upload-id-marker"], [];
        ListObjectVersions as ListObjects(ListForm::Versions), GET Bucket ["versions"],
            &["prefix", "delimiter", "encoding-type", "max-keys", "key-marker", "version-id-marker"], [];
        ListObjectsV2 as ListObjects(ListForm::V2), GET Bucket ["list-type"],
            &["prefix", "delimiter", "encoding-type", "max-keys", "continuation-token", "start-after", "fetch-owner"], [];
        ListObjects as ListObjects(ListForm::V1), GET Bucket [],
            &["prefix", "delimiter", "encoding-type", "max-keys", "marker"], [];
        HeadBucket, HEAD Bucket [], &[], [];
        CreateBucket, PUT Bucket [], &[], [&["x-amz-storage-class"]];
        DeleteBucket, DELETE Bucket [], &[], [];
        DeleteObjects, POST Bucket ["delete"], &[], [];
        ListBuckets, GET Service [], &["prefix", "max-buckets", "continuation-token"], [];
    }
};

fn lists(names: &[&str], name: &str) -> bool {
    names
        .iter()
        .any(|listed| listed.strip_suffix('*').map_or(*listed == name, |start| name.starts_with(start)))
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
    /// Empty before [`S3Request::with_headers`].
    pub headers: HeaderMap,
    parameters: BTreeMap<String, String>,
    route: &'static S3Route,
}

impl S3Request {
    /// `host_bucket`: the bucket that the header `Host` names.
    pub(super) fn parse(head: &Parts, host_bucket: Option<&str>) -> Result<Self, S3Error> {
        let path = head.uri.path().strip_prefix('/').unwrap_or_default();
        let (bucket, object) = match host_bucket {
            Some(bucket) => (bucket.to_owned(), decode_text(path)?),
            None => {
                let (bucket, object) = path.split_once('/').unwrap_or((path, ""));
                (decode_text(bucket)?, decode_text(object)?)
            }
        };
        let level = match (&*bucket, &*object) {
            ("", "") => PathLevel::Service,
            _ if bucket.is_empty() || bucket.contains('/') => {
                return Err(S3Code::InvalidBucketName
                    .because("the name of a bucket must not be empty, nor contain a /"));
            }
            (_, "") => PathLevel::Bucket,
            _ => PathLevel::Object,
        };
        let mut parameters = BTreeMap::new();
        for parameter in
            head.uri.query().unwrap_or_default().split('&').filter(|parameter| !parameter.is_empty())
        {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            let (name, value) = (decode_text(name)?, decode_text(&value.replace('+', " "))?);
            let is_argument = !is_signature_parameter(&name) && name != "x-id";
            if is_argument && parameters.insert(name.clone(), value).is_some() {
                return Err(S3Code::InvalidArgument
                    .because(format!("the parameter {:?} is given twice", shortened(&name))));
            }
        }
        let has = |name: &&str| {
            parameters.contains_key(*name) || *name == COPY_SOURCE && head.headers.contains_key(*name)
        };
        let fits = |route: &&S3Route| {
            (route.level, &route.method) == (level, &head.method) && route.selectors.iter().all(has)
        };
        let route = ROUTES.iter().find(fits).ok_or_else(|| S3Error::not_implemented("this operation"))?;
        let (operation, name, is_head, headers) =
            (route.operation, route.name, head.method == Method::HEAD, HeaderMap::new());
        Ok(Self { operation, name, is_head, bucket, object, headers, parameters, route })
    }

    /// Adds the headers, once their signature is verified. Refuses all that the operation does not know.
    pub(super) fn with_headers(mut self, mut headers: HeaderMap) -> Result<Self, S3Error> {
        let S3Route { selectors, parameters, .. } = self.route;
        for (name, value) in &self.parameters {
            if parameters.contains(&&**name) || selectors.contains(&&**name) && name != COPY_SOURCE {
                continue;
            }
            // A presigned URL may have headers as parameters. Each version of the signature covers those of S3.
            let unknown =
                || S3Error::not_implemented(format!("the parameter {:?} in {}", shortened(name), self.name));
            let (name, value) =
                HeaderName::from_str(name).ok().zip(HeaderValue::from_str(value).ok()).ok_or_else(unknown)?;
            match headers.get(&name) {
                Some(sent) if *sent == value => {}
                None if name.as_str().starts_with("x-amz-") => {
                    headers.try_insert(name, value).map_err(|_| unknown())?;
                }
                _ => return Err(unknown()),
            }
        }
        for (name, value) in &headers {
            let name = name.as_str();
            let changes_meaning = name.starts_with("x-amz-")
                || name.starts_with("if-")
                || matches!(name, "content-range" | "content-digest");
            if !changes_meaning || self.allows(name) {
                continue;
            }
            let is_harmless = |(known, values): &(&str, &[&str])| {
                *known == name
                    && values.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(value.as_bytes()))
            };
            if name == "x-amz-security-token" {
                return Err(S3Error::not_implemented("session tokens, so unset AWS_SESSION_TOKEN"));
            } else if !ONLY_AS.iter().any(is_harmless) {
                let value =
                    if ONLY_AS.iter().any(|(known, _)| *known == name) { " with this value" } else { "" };
                return Err(S3Error::not_implemented(format!("the header {name}{value} in {}", self.name)));
            }
        }
        self.headers = headers;
        check_version(self.parameter("versionId"))?;
        Ok(self)
    }

    fn allows(&self, header: &str) -> bool {
        ALWAYS_ALLOWED.contains(&header)
            || self.route.selectors.contains(&header)
            // A copy would not verify its content.
            || ChecksumAlgorithm::of_header(header).is_some() && !self.route.selectors.contains(&COPY_SOURCE)
            || self.route.headers.iter().any(|names| lists(names, header))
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

pub(super) fn parse_number(name: &str, text: &str) -> Result<u64, S3Error> {
    text.trim()
        .parse()
        .map_err(|_| S3Code::InvalidArgument.because(format!("{name} must be a number that is not negative")))
}

pub(super) fn check_version(version: Option<&str>) -> Result<(), S3Error> {
    match version {
        None | Some("null") => Ok(()),
        Some(_) => {
            Err(S3Code::InvalidArgument
                .because("versioning is off, so the only version of an object is null"))
        }
    }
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
            ["acl", "tagging", "policy", "cors", "retention", "lifecycle", "partNumber=1", "new"]
        {
            for (method, path) in
                [("PUT", "/b/k"), ("DELETE", "/b/k"), ("POST", "/b/k"), ("PUT", "/b"), ("DELETE", "/b")]
            {
                let uri = format!("{path}?{subresource}");
                assert_eq!(parse(method, &uri, &[]).err(), Some("NotImplemented"), "{method} {uri}");
            }
        }
    }

    /// Catches: an object that is stored without the encryption, lock or condition for which its writer has asked.
    #[test]
    fn header_that_would_be_ignored_is_refused() {
        for header in [
            ("x-amz-server-side-encryption", "AES256"),
            ("x-amz-object-lock-mode", "COMPLIANCE"),
            ("x-amz-acl", "public-read"),
            ("x-amz-tagging", "a=b"),
            ("x-amz-write-offset-bytes", "5"),
            ("x-amz-checksum-sha512", "AAAA"),
            ("if-unmodified-since", "Sun, 06 Nov 1994 08:49:37 GMT"),
            ("content-range", "bytes 0-1/5"),
            ("content-digest", "sha-256=:AAAA:"),
        ] {
            assert_eq!(parse("PUT", "/b/k", &[header]).err(), Some("NotImplemented"), "{header:?}");
        }
        let harmless = [("x-amz-acl", "private"), ("x-amz-storage-class", "GLACIER"), ("if-none-match", "*")];
        assert_eq!(parse("PUT", "/b/k?x-id=PutObject", &harmless).unwrap().name, "PutObject");
    }

    #[test]
    fn parameters_of_a_presigned_url_become_headers() {
        let copy = parse("PUT", "/b/k?x-amz-copy-source=b/other", &[]).unwrap();
        assert_eq!((copy.name, copy.header(COPY_SOURCE)), ("CopyObject", Some("b/other")));
        assert!(parse("PUT", "/b/k?x-amz-meta-a=1", &[("x-amz-meta-a", "1")]).is_ok());
        assert!(parse("PUT", "/b/k?x-amz-meta-a=1", &[("x-amz-meta-a", "2")]).is_err());
        assert!(parse("PUT", "/b/k?x-amz-acl=public-read", &[]).is_err());
    }
}
