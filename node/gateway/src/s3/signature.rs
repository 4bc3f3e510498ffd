//! Signatures of S3 requests: versions 4 and 2, in the header or in the query. Reads no clock.
//!
//! | version | covers |
//! |---|---|
//! | 4 | method, path, all parameters, `Host`, all `x-amz-*` headers, and other headers that the client chooses |
//! | 2 | method, bucket, path, [`SUBRESOURCES`], `Content-MD5`, `Content-Type`, all `x-amz-*` headers and parameters |
//!
//! A `+` in the query is a space. In the path, it is itself.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, DATE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chrono::{DateTime, NaiveDate};
pub(crate) use kv_api::presign::{ALGORITHM, day_key};
use kv_api::presign::{ENCODED, ENCODED_IN_PATH, LIFETIME_MAX};
use parking_lot::Mutex;
use percent_encoding::{percent_decode_str, percent_encode};
use ring::{digest, hmac};

use crate::body::checksum::from_hex;
use crate::reply::shortened;

/// Header with a hexadecimal SHA-256 of the body, or with a word that says how the body is signed.
pub(crate) const SIGNED_HASH: &str = "x-amz-content-sha256";
/// Word in [`SIGNED_HASH`] for a body that the signature does not cover.
pub(crate) const UNSIGNED_BODY: &str = "UNSIGNED-PAYLOAD";
/// Word in [`SIGNED_HASH`] for a body in signed chunks. `-TRAILER` may follow.
pub(crate) const SIGNED_CHUNKS: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD";

/// Service in the scope of a request to the native API. Its signature is in the header.
const NATIVE_SERVICE: &str = "kvnode";

const SHA256_OF_NOTHING: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
/// Maximum difference between the clocks of client and node.
const SKEW_SECONDS_MAX: u64 = 15 * 60;
/// Maximum time for which a presigned URL is valid.
const URL_SECONDS_MAX: u64 = LIFETIME_MAX.as_secs();
/// Parameters of a signature. In version 2, botocore also repeats the last two, which are signed headers.
const PARAMETERS: &str = "X-Amz-Algorithm X-Amz-Content-Sha256 X-Amz-Credential X-Amz-Date X-Amz-Expires \
    X-Amz-Security-Token X-Amz-Signature X-Amz-SignedHeaders AWSAccessKeyId Expires Signature content-md5 \
    content-type";
/// Parameters that version 2 signs. botocore leaves out the last two, but a link for a put must not change a lock.
const SUBRESOURCES: &str = "accelerate acl analytics cors defaultObjectAcl delete inventory lifecycle \
    location logging metrics notification object-lock partNumber policy replication requestPayment \
    response-cache-control response-content-disposition response-content-encoding \
    response-content-language response-content-type response-expires restore select select-type \
    storageClass tagging torrent uploadId uploads versionId versioning versions website legal-hold retention";

/// Reason why a signature is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SignatureError {
    #[error("the header Authorization is malformed: {0}")]
    MalformedHeader(&'static str),
    #[error("the signature in the query is malformed: {0}")]
    MalformedQuery(&'static str),
    #[error("the query needs the parameter {0} once, as text: presign the URL again, and do not change it")]
    Parameter(&'static str),
    // Some clients change their version when they read the last sentence.
    #[error("this kind of signature is not supported. Please use AWS4-HMAC-SHA256.")]
    Algorithm,
    #[error("version 2 of the signature does not cover the parameter {0}. Please use AWS4-HMAC-SHA256.")]
    UnsignedSelector(&'static str),
    #[error(
        "the request is signed for another service than s3: kvnode has only the S3 API, without IAM and STS"
    )]
    Service,
    #[error(
        "the request has several credentials: send one header Authorization, or a signature in the query"
    )]
    SeveralCredentials,
    #[error(
        "the request needs one header x-amz-content-sha256, with the SHA-256 of its body or UNSIGNED-PAYLOAD"
    )]
    NoBodyHash,
    #[error("the request has no valid time: send the header x-amz-date, in the form 20260131T235959Z")]
    NoTime,
    #[error(
        "the time of the request differs by {0} s from that of the node, and may differ by 900 s: set the clocks"
    )]
    Skewed(u64),
    #[error("Request is not valid yet: the URL begins in {0} s. Wait, or set the clocks")]
    NotYetValid(u64),
    #[error("Request has expired: the URL ended {0} s ago. Presign a new one")]
    Expired(u64),
    #[error("a presigned URL may last 604800 s (7 days): presign it for a shorter time")]
    TooLong,
    #[error("the header {0} is not signed: sign Host and all x-amz-* headers")]
    Unsigned(String),
    #[error(
        "the signature does not match the request: check the secret key, and that no proxy changes Host, the path or a \
         signed header"
    )]
    Mismatch,
}

impl SignatureError {
    /// Returns the error code of S3.
    pub(crate) fn code(&self) -> &'static str {
        self.answer().0
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.answer().1
    }

    fn answer(&self) -> (&'static str, StatusCode) {
        match self {
            Self::MalformedHeader(_) => ("AuthorizationHeaderMalformed", StatusCode::BAD_REQUEST),
            Self::MalformedQuery(_) | Self::Parameter(_) | Self::TooLong => {
                ("AuthorizationQueryParametersError", StatusCode::BAD_REQUEST)
            }
            Self::Algorithm | Self::UnsignedSelector(_) | Self::NoBodyHash => {
                ("InvalidRequest", StatusCode::BAD_REQUEST)
            }
            Self::Service => ("NotImplemented", StatusCode::NOT_IMPLEMENTED),
            Self::SeveralCredentials => ("InvalidArgument", StatusCode::BAD_REQUEST),
            Self::NoTime | Self::NotYetValid(_) | Self::Expired(_) | Self::Unsigned(_) => {
                ("AccessDenied", StatusCode::FORBIDDEN)
            }
            Self::Skewed(_) => ("RequestTimeTooSkewed", StatusCode::FORBIDDEN),
            Self::Mismatch => ("SignatureDoesNotMatch", StatusCode::FORBIDDEN),
        }
    }
}

/// Signature of a request. It proves nothing until [`verify`](Self::verify) has succeeded.
pub(crate) struct Signature {
    access_key: String,
    version: SignatureVersion,
}

enum SignatureVersion {
    Two(Version2),
    Four(Version4),
}

impl Signature {
    /// Returns `None` if the request has no signature of AWS.
    pub(crate) fn parse(head: &Parts) -> Result<Option<Self>, SignatureError> {
        let mut authorizations = head.headers.get_all(AUTHORIZATION).iter();
        let (mut has_version_4, mut has_version_2) = (false, false);
        for (name, _) in raw_parameters(head) {
            has_version_4 |= matches!(name, "X-Amz-Algorithm" | "X-Amz-Credential" | "X-Amz-Signature");
            has_version_2 |= name == "AWSAccessKeyId";
        }
        let is_aws =
            |value: &HeaderValue| [&b"AWS4-"[..], b"AWS "].iter().any(|it| value.as_bytes().starts_with(it));
        let signature = match (authorizations.next(), has_version_4, has_version_2) {
            (None, true, false) => Version4::parse_query(&SignedQuery::new(head))?,
            (None, false, true) => Version2::parse_query(&SignedQuery::new(head))?,
            (None, false, false) => return Ok(None),
            (Some(value), false, false) if !is_aws(value) => return Ok(None),
            (Some(value), false, false) if authorizations.next().is_none() => {
                match value.as_bytes().strip_prefix(b"AWS ") {
                    Some(credential) => Version2::parse_header(credential, &head.headers)?,
                    None => Version4::parse_header(value, &head.headers)?,
                }
            }
            _ => return Err(SignatureError::SeveralCredentials),
        };
        Ok(Some(signature))
    }

    /// Returns the access key, which may be any text.
    pub(crate) fn access_key(&self) -> &str {
        &self.access_key
    }

    /// Returns true if the request is signed for the native API, and not for S3.
    pub(crate) fn is_native(&self) -> bool {
        matches!(&self.version, SignatureVersion::Four(it) if it.scope.rsplit('/').nth(1) == Some(NATIVE_SERVICE))
    }

    /// Returns the end of a presigned URL, in seconds since 1970; `None` if the signature is in the header.
    pub(crate) fn url_end(&self) -> Option<u64> {
        match &self.version {
            SignatureVersion::Two(version) => version.is_presigned.then_some(version.seconds),
            SignatureVersion::Four(version) => Some(version.seconds + version.url_seconds?),
        }
    }

    /// Fails unless the signature covers the parameters that have chosen the operation. Otherwise the holder of a link
    /// could add one, and run another operation.
    pub(crate) fn check_selectors(&self, selectors: &[&'static str]) -> Result<(), SignatureError> {
        // `list-type` only chooses the form of the same list.
        let is_covered = |name: &str| is_amz(name) || name == "list-type" || is_subresource(name.as_bytes());
        match (&self.version, selectors.iter().find(|name| !is_covered(name))) {
            (SignatureVersion::Two(_), Some(name)) => Err(SignatureError::UnsignedSelector(name)),
            _ => Ok(()),
        }
    }

    /// Verifies the head of the request. `host_bucket` is the bucket that `Host` names. Returns a signer if the body has
    /// signed chunks.
    pub(crate) fn verify(
        &self,
        head: &Parts,
        secret: &str,
        now_seconds: u64,
        host_bucket: Option<&str>,
        last_key: &RememberedKey,
    ) -> Result<Option<ChunkSigner>, SignatureError> {
        match &self.version {
            SignatureVersion::Two(version) => {
                version.verify(head, secret, now_seconds, host_bucket).map(|()| None)
            }
            SignatureVersion::Four(version) => {
                version.verify(head, last_key.get(&self.access_key, secret, &version.scope), now_seconds)
            }
        }
    }
}

/// Returns true if this parameter of a query belongs to a signature, and not to the operation.
pub(crate) fn is_signature_parameter(name: &str) -> bool {
    PARAMETERS.split(' ').any(|known| known.eq_ignore_ascii_case(name))
}

fn is_subresource(name: &[u8]) -> bool {
    SUBRESOURCES.split(' ').any(|known| known.as_bytes() == name)
}

/// Time of a signature, such as `20260131T235959Z`.
type Timestamp = [u8; 16];

struct Version4 {
    timestamp: Timestamp,
    /// The same time in seconds since 1970.
    seconds: u64,
    /// Time for which the URL is valid. `None`: the signature is in the header.
    url_seconds: Option<u64>,
    /// `DATE/REGION/s3/aws4_request`.
    scope: String,
    /// Names in lower case and ascending order, with `;` between them.
    signed_headers: String,
    /// Hexadecimal.
    tag: String,
}

impl Version4 {
    fn parse_header(value: &HeaderValue, headers: &HeaderMap) -> Result<Signature, SignatureError> {
        let malformed =
            || SignatureError::MalformedHeader("expected Credential, SignedHeaders and Signature, once each");
        let text = str::from_utf8(value.as_bytes()).map_err(|_| malformed())?;
        let (algorithm, fields) = text.split_once(' ').unwrap_or((text, ""));
        if algorithm != ALGORITHM {
            return Err(SignatureError::Algorithm);
        }
        let (mut credential, mut signed_headers, mut tag) = (None, None, None);
        for field in fields.split(',') {
            let (slot, value) = match field.trim_matches(' ').split_once('=') {
                Some(("Credential", value)) => (&mut credential, value),
                Some(("SignedHeaders", value)) => (&mut signed_headers, value),
                Some(("Signature", value)) => (&mut tag, value),
                _ => return Err(malformed()),
            };
            if slot.replace(value).is_some() {
                return Err(malformed());
            }
        }
        let (Some(credential), Some(signed_headers), Some(tag)) = (credential, signed_headers, tag) else {
            return Err(malformed());
        };
        let time = request_time(headers).ok_or(SignatureError::NoTime)?;
        Self::from_fields(credential, signed_headers, tag, time, None)
    }

    fn parse_query(query: &SignedQuery) -> Result<Signature, SignatureError> {
        if query.text("X-Amz-Algorithm")? != ALGORITHM {
            return Err(SignatureError::Algorithm);
        }
        let time = parse_timestamp(query.text("X-Amz-Date")?)
            .ok_or(SignatureError::MalformedQuery("X-Amz-Date must have the form 20260131T235959Z"))?;
        let url_seconds = parse_number(query.text("X-Amz-Expires")?).ok_or(
            SignatureError::MalformedQuery("X-Amz-Expires must be a number of seconds, without a sign"),
        )?;
        if url_seconds > URL_SECONDS_MAX {
            return Err(SignatureError::TooLong);
        }
        let (credential, signed_headers) =
            (query.text("X-Amz-Credential")?, query.text("X-Amz-SignedHeaders")?);
        Self::from_fields(credential, signed_headers, query.text("X-Amz-Signature")?, time, Some(url_seconds))
    }

    fn from_fields(
        credential: &str,
        signed_headers: &str,
        tag: &str,
        (timestamp, seconds): (Timestamp, u64),
        url_seconds: Option<u64>,
    ) -> Result<Signature, SignatureError> {
        let malformed = if url_seconds.is_some() {
            SignatureError::MalformedQuery
        } else {
            SignatureError::MalformedHeader
        };
        let mut fields = credential.rsplitn(5, '/');
        let [Some("aws4_request"), Some(service), Some(_region), Some(date), Some(access_key)] =
            std::array::from_fn(|_| fields.next())
        else {
            return Err(malformed("the credential must be ACCESS_KEY/DATE/REGION/s3/aws4_request"));
        };
        if service != "s3" && (service != NATIVE_SERVICE || url_seconds.is_some()) {
            return Err(SignatureError::Service);
        }
        if timestamp.get(..8) != Some(date.as_bytes()) {
            return Err(malformed("the credential must have the date of the request"));
        }
        // With repeated names, a short request would make a long text to sign.
        if signed_headers.bytes().any(|byte| byte.is_ascii_uppercase())
            || !signed_headers.split(';').is_sorted_by(|left, right| left < right)
        {
            return Err(malformed("the signed headers must be in lower case, sorted, and named once"));
        }
        let scope = credential.get(access_key.len() + 1..).unwrap_or_default().to_owned();
        let (signed_headers, tag) = (signed_headers.to_owned(), tag.to_owned());
        let version =
            SignatureVersion::Four(Self { timestamp, seconds, url_seconds, scope, signed_headers, tag });
        Ok(Signature { access_key: access_key.to_owned(), version })
    }

    fn verify(
        &self,
        head: &Parts,
        key: Arc<DayKey>,
        now_seconds: u64,
    ) -> Result<Option<ChunkSigner>, SignatureError> {
        self.check_time(now_seconds)?;
        let query = SignedQuery::new(head);
        let body_hash = self.body_hash(&head.headers, &query)?;
        let mut parameters = self.signed_parameters(&query);
        parameters.sort_unstable();
        let after_path = self.text_after_path(&head.headers, parameters, body_hash)?;
        let key = SigningKey { key, timestamp: self.timestamp };
        let matches = |path: &str, after_path: &[u8]| {
            let mut request = digest::Context::new(&digest::SHA256);
            [head.method.as_str(), "\n", path, "\n"].iter().for_each(|text| request.update(text.as_bytes()));
            request.update(after_path);
            key.has_signed(ALGORITHM, &[&hex::encode(request.finish().as_ref())], &self.tag)
        };
        // Most clients sign the path that they send. Others, and proxies, escape it differently. Both name the same key.
        let path = head.uri.path();
        let escaped = || percent_encode(&Cow::from(percent_decode_str(path)), ENCODED_IN_PATH).to_string();
        let matches_any = |after_path: &[u8]| matches(path, after_path) || matches(&escaped(), after_path);
        if !matches_any(&after_path) {
            // minio-go signs the values of a repeated parameter in the order in which it sends them.
            let mut parameters = self.signed_parameters(&query);
            parameters.sort_by(|(left, _), (right, _)| left.cmp(right));
            if !matches_any(&self.text_after_path(&head.headers, parameters, body_hash)?) {
                return Err(SignatureError::Mismatch);
            }
        }
        Ok(body_hash
            .starts_with(SIGNED_CHUNKS.as_bytes())
            .then(|| ChunkSigner { key, previous: self.tag.clone() }))
    }

    fn check_time(&self, now_seconds: u64) -> Result<(), SignatureError> {
        let skew = self.seconds.abs_diff(now_seconds);
        match self.url_seconds {
            None if skew > SKEW_SECONDS_MAX => Err(SignatureError::Skewed(skew)),
            None => Ok(()),
            Some(_) if self.seconds > now_seconds && skew > SKEW_SECONDS_MAX => {
                Err(SignatureError::NotYetValid(skew))
            }
            Some(url_seconds) => check_expiry(self.seconds + url_seconds, now_seconds),
        }
    }

    /// Returns the last line of the signed text.
    fn body_hash<'a>(&self, headers: &'a HeaderMap, query: &SignedQuery) -> Result<&'a [u8], SignatureError> {
        let mut values = headers.get_all(const { HeaderName::from_static(SIGNED_HASH) }).iter();
        let body_hash = match (values.next(), values.next()) {
            (Some(value), None) => value.as_bytes(),
            (None, _) if self.url_seconds.is_some() => UNSIGNED_BODY.as_bytes(),
            _ => return Err(SignatureError::NoBodyHash),
        };
        // The body is compared with the header only, so another hash in the query would be ignored.
        let mut in_query =
            query.0.iter().filter(|(name, _)| name.eq_ignore_ascii_case(SIGNED_HASH.as_bytes()));
        if in_query.any(|(_, value)| value.as_deref() != Some(body_hash)) {
            return Err(SignatureError::NoBodyHash);
        }
        Ok(body_hash)
    }

    /// Returns the encoded names and values, in the order of the request.
    fn signed_parameters(&self, query: &SignedQuery) -> Vec<(String, String)> {
        let encoded = |bytes: &[u8]| percent_encode(bytes, ENCODED).to_string();
        (query.0.iter())
            .filter(|(name, _)| self.url_seconds.is_none() || name != b"X-Amz-Signature")
            .map(|(name, value)| (encoded(name), encoded(value.as_deref().unwrap_or_default())))
            .collect()
    }

    /// Returns the canonical request from its third line on.
    fn text_after_path(
        &self,
        headers: &HeaderMap,
        parameters: Vec<(String, String)>,
        body_hash: &[u8],
    ) -> Result<Vec<u8>, SignatureError> {
        let signed: Vec<&str> = self.signed_headers.split(';').collect();
        // The hash of the body is signed anyway, as the last line.
        let amz_headers =
            headers.keys().map(HeaderName::as_str).filter(|name| is_amz(name) && *name != SIGNED_HASH);
        if let Some(name) = amz_headers.chain(["host"]).find(|name| signed.binary_search(name).is_err()) {
            return Err(SignatureError::Unsigned(shortened(name).into()));
        }
        let mut text = Vec::with_capacity(512);
        push_joined(&mut text, parameters, b'&', |text, (name, value)| {
            push_all(text, [name.as_bytes(), b"=", value.as_bytes()]);
        });
        for name in signed {
            push_all(&mut text, [b"\n", name.as_bytes(), b":"]);
            push_joined(&mut text, headers.get_all(name), b',', |text, value| {
                let words = value.as_bytes().split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
                push_joined(text, words, b' ', Vec::extend_from_slice);
            });
        }
        push_all(&mut text, [b"\n\n", self.signed_headers.as_bytes(), b"\n", body_hash]);
        Ok(text)
    }
}

/// Key of version 4 for one user, day and region.
struct DayKey {
    /// Access key, scope and secret key.
    source: [String; 3],
    key: hmac::Key,
}

/// Key of the last request of a connection. Deriving it again would be most of the hashing for a request.
#[derive(Default)]
pub(crate) struct RememberedKey(Mutex<Option<Arc<DayKey>>>);

impl RememberedKey {
    fn get(&self, access_key: &str, secret: &str, scope: &str) -> Arc<DayKey> {
        // The secret key is last, so that it is never compared with that of another user.
        let (source, mut last) = ([access_key, scope, secret], self.0.lock());
        last.take_if(|last| last.source != source);
        let derive = || Arc::new(DayKey { source: source.map(str::to_owned), key: day_key(secret, scope) });
        last.get_or_insert_with(derive).clone()
    }
}

/// Key of version 4 for one request.
struct SigningKey {
    key: Arc<DayKey>,
    timestamp: Timestamp,
}

impl SigningKey {
    /// Returns true if `tag` is the signature of these lines. Compares in constant time.
    fn has_signed(&self, algorithm: &str, lines: &[&str], tag: &str) -> bool {
        let mut text = Vec::with_capacity(320);
        let DayKey { source: [_, scope, _], key } = &*self.key;
        push_all(&mut text, [algorithm.as_bytes(), b"\n", &self.timestamp, b"\n", scope.as_bytes()]);
        lines.iter().for_each(|line| push_all(&mut text, [b"\n", line.as_bytes()]));
        from_hex::<{ digest::SHA256_OUTPUT_LEN }>(tag)
            .is_some_and(|tag| hmac::verify(key, &text, &tag).is_ok())
    }
}

/// Verifies the chunks of one body. Each signature covers the one before, so no chunk can be moved or left out.
pub(crate) struct ChunkSigner {
    key: SigningKey,
    previous: String,
}

impl ChunkSigner {
    /// Returns true if `tag` is the signature of the next chunk, whose content has this SHA-256.
    pub(crate) fn accept_chunk(&mut self, sha256: &[u8], tag: String) -> bool {
        let lines = [self.previous.as_str(), SHA256_OF_NOTHING, &hex::encode(sha256)];
        let is_signed = self.key.has_signed("AWS4-HMAC-SHA256-PAYLOAD", &lines, &tag);
        self.previous = tag;
        is_signed
    }

    /// Returns true if `tag` is the signature of the trailer, whose lines are `NAME:VALUE\n`.
    pub(crate) fn accepts_trailer(&self, trailer: &str, tag: &str) -> bool {
        let sha256 = hex::encode(digest::digest(&digest::SHA256, trailer.as_bytes()).as_ref());
        self.key.has_signed("AWS4-HMAC-SHA256-TRAILER", &[&self.previous, &sha256], tag)
    }
}

struct Version2 {
    /// End of the URL, or time of the request, in seconds since 1970.
    seconds: u64,
    is_presigned: bool,
    /// In base64.
    tag: String,
}

impl Version2 {
    /// `credential` is `ACCESS_KEY:SIGNATURE`.
    fn parse_header(credential: &[u8], headers: &HeaderMap) -> Result<Signature, SignatureError> {
        let fields = str::from_utf8(credential).ok().and_then(|text| text.trim().rsplit_once(':'));
        let (access_key, tag) =
            fields.ok_or(SignatureError::MalformedHeader("expected AWS ACCESS_KEY:SIGNATURE"))?;
        let (_, seconds) = request_time(headers).ok_or(SignatureError::NoTime)?;
        let version = SignatureVersion::Two(Self { seconds, is_presigned: false, tag: tag.into() });
        Ok(Signature { access_key: access_key.into(), version })
    }

    fn parse_query(query: &SignedQuery) -> Result<Signature, SignatureError> {
        let seconds = parse_number(query.text("Expires")?)
            .ok_or(SignatureError::MalformedQuery("Expires must be a time in seconds since 1970"))?;
        // Some clients do not escape the `+` of base64.
        let version = SignatureVersion::Two(Self {
            seconds,
            is_presigned: true,
            tag: query.text("Signature")?.replace(' ', "+"),
        });
        Ok(Signature { access_key: query.text("AWSAccessKeyId")?.to_owned(), version })
    }

    fn verify(
        &self,
        head: &Parts,
        secret: &str,
        now_seconds: u64,
        host_bucket: Option<&str>,
    ) -> Result<(), SignatureError> {
        self.check_time(now_seconds)?;
        let query = SignedQuery::new(head);
        let mut before = self.text_before_resource(head, &query)?;
        if let Some(bucket) = host_bucket {
            push_all(&mut before, [b"/", bucket.as_bytes()]);
        }
        let mut subresources: Vec<_> = query.0.iter().filter(|(name, _)| is_subresource(name)).collect();
        subresources.sort_by_key(|(name, _)| name);
        let mut after = if subresources.is_empty() { Vec::new() } else { vec![b'?'] };
        push_joined(&mut after, subresources, b'&', |text, (name, value)| {
            push_joined(text, [name].into_iter().chain(value), b'=', |text, bytes| {
                text.extend_from_slice(bytes)
            });
        });
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
        let (path, tag) = (head.uri.path(), BASE64_STANDARD.decode(&self.tag).unwrap_or_default());
        let matches =
            |end: &[u8]| hmac::verify(&key, &[&before, path.as_bytes(), end, &after].concat(), &tag).is_ok();
        // botocore sends `/BUCKET`, and signs `/BUCKET/`.
        let is_bucket = host_bucket.is_none() && path.rfind('/') == Some(0);
        if matches(b"") || is_bucket && matches(b"/") { Ok(()) } else { Err(SignatureError::Mismatch) }
    }

    fn check_time(&self, now_seconds: u64) -> Result<(), SignatureError> {
        let distance = self.seconds.abs_diff(now_seconds);
        if !self.is_presigned {
            return if distance > SKEW_SECONDS_MAX { Err(SignatureError::Skewed(distance)) } else { Ok(()) };
        }
        check_expiry(self.seconds, now_seconds)?;
        if distance > URL_SECONDS_MAX + SKEW_SECONDS_MAX { Err(SignatureError::TooLong) } else { Ok(()) }
    }

    fn text_before_resource(&self, head: &Parts, query: &SignedQuery) -> Result<Vec<u8>, SignatureError> {
        let joined = |name: &str| {
            let mut text = Vec::new();
            push_joined(&mut text, head.headers.get_all(name), b',', |text, value| {
                text.extend(value.as_bytes())
            });
            text
        };
        let names = head.headers.keys().map(HeaderName::as_str).filter(|name| is_amz(name));
        let mut amz_headers: BTreeMap<String, Vec<u8>> =
            names.map(|name| (name.into(), joined(name))).collect();
        for (name, value) in &query.0 {
            let (name, value) =
                (String::from_utf8_lossy(name).to_ascii_lowercase(), value.clone().unwrap_or_default());
            // With a newline or a colon, one parameter could pass for other headers.
            let is_header = HeaderName::try_from(&name).is_ok() && HeaderValue::from_bytes(&value).is_ok();
            if is_amz(&name)
                && (!is_header || *amz_headers.entry(name).or_insert_with(|| value.clone()) != value)
            {
                return Err(SignatureError::MalformedQuery(
                    "each x-amz-* parameter must be a valid header, and have one value in query and headers",
                ));
            }
        }
        let time = match head.headers.get("x-amz-date") {
            _ if self.is_presigned => self.seconds.to_string().into_bytes(),
            // It is signed among the headers of S3.
            Some(_) => Vec::new(),
            None => joined(DATE.as_str()),
        };
        let mut text = Vec::new();
        let (md5, content_type) = (joined("content-md5"), joined(CONTENT_TYPE.as_str()));
        for line in [head.method.as_str().as_bytes(), &md5, &content_type, &time] {
            push_all(&mut text, [line, b"\n"]);
        }
        for (name, value) in amz_headers {
            push_all(&mut text, [name.as_bytes(), b":", value.trim_ascii(), b"\n"]);
        }
        Ok(text)
    }
}

/// Decoded names and values of a query. A parameter without `=` has no value.
struct SignedQuery(Vec<(Vec<u8>, Option<Vec<u8>>)>);

impl SignedQuery {
    fn new(head: &Parts) -> Self {
        let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).collect::<Vec<u8>>();
        Self(raw_parameters(head).map(|(name, value)| (decode(name), value.map(decode))).collect())
    }

    /// Returns the value of a parameter that must occur once.
    fn text(&self, name: &'static str) -> Result<&str, SignatureError> {
        let mut found = self.0.iter().filter(|(known, _)| known == name.as_bytes());
        let value = found.next().filter(|_| found.next().is_none()).and_then(|(_, value)| value.as_deref());
        value.and_then(|value| str::from_utf8(value).ok()).ok_or(SignatureError::Parameter(name))
    }
}

fn raw_parameters(head: &Parts) -> impl Iterator<Item = (&str, Option<&str>)> {
    let parameters =
        head.uri.query().into_iter().flat_map(|query| query.split('&')).filter(|text| !text.is_empty());
    parameters.map(|text| text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value))))
}

fn is_amz(name: &str) -> bool {
    name.starts_with("x-amz-")
}

fn check_expiry(end_seconds: u64, now_seconds: u64) -> Result<(), SignatureError> {
    now_seconds.checked_sub(end_seconds).map_or(Ok(()), |late| Err(SignatureError::Expired(late)))
}

/// Returns the time in the headers as a timestamp of version 4, and in seconds since 1970.
fn request_time(headers: &HeaderMap) -> Option<(Timestamp, u64)> {
    let text = headers
        .get(const { HeaderName::from_static("x-amz-date") })
        .or_else(|| headers.get(DATE))?
        .to_str()
        .ok()?;
    parse_timestamp(text).or_else(|| {
        let time = DateTime::parse_from_rfc2822(text).ok()?.to_utc();
        parse_timestamp(&time.format("%Y%m%dT%H%M%SZ").to_string())
    })
}

/// Returns a text such as `20260131T235959Z`, and its seconds since 1970.
fn parse_timestamp(text: &str) -> Option<(Timestamp, u64)> {
    let (date, time) = (text.get(..8)?, text.get(8..)?.strip_prefix('T')?.strip_suffix('Z')?);
    let [date, time] = [date, time].map(|digits| u32::try_from(parse_number(digits)?).ok());
    let (date, time) = (date?, time?);
    let day = NaiveDate::from_ymd_opt(i32::try_from(date / 10_000).ok()?, date / 100 % 100, date % 100)?;
    let seconds = day.and_hms_opt(time / 10_000, time / 100 % 100, time % 100)?.and_utc().timestamp();
    Some((text.as_bytes().try_into().ok()?, seconds.try_into().ok()?))
}

/// Parses decimal digits. Unlike `str::parse`, refuses a sign.
pub(crate) fn parse_number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

fn push_all<const N: usize>(text: &mut Vec<u8>, pieces: [&[u8]; N]) {
    pieces.iter().for_each(|piece| text.extend_from_slice(piece));
}

fn push_joined<T>(
    text: &mut Vec<u8>,
    items: impl IntoIterator<Item = T>,
    separator: u8,
    push: impl Fn(&mut Vec<u8>, T),
) {
    for (number, item) in items.into_iter().enumerate() {
        if number > 0 {
            text.push(separator);
        }
        push(text, item);
    }
}

#[cfg(test)]
#[path = "signature_tests.rs"]
pub(crate) mod tests;
