//! Headers that change the meaning of a body. Each is honoured or refused: to ignore one would store a wrong value.
//!
//! | | native API | S3 |
//! |---|---|---|
//! | codings | gzip | `aws-chunked`, if `x-amz-content-sha256` says so. `Content-Encoding` is metadata |
//! | checksums cover | the bytes that arrive | the decoded content |
//! | they are verified by | [`BodyDecoder`] | [`ContentCheck`] |

use std::io::Write as _;
use std::ops::RangeInclusive;

use axum::http::header::{CONTENT_ENCODING, TRAILER, TRANSFER_ENCODING};
use axum::http::{HeaderMap, StatusCode};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf as _, Bytes};
use flate2::write::MultiGzDecoder;

use super::checksum::{BodyHasher, Checksum, ChecksumAlgorithm, HashKind, from_hex};
use super::chunks::{ChunkDecoder, ChunkError, ChunkForm};
use super::trailers::TrailerCheck;
use crate::s3::form_data::{FileDecoder, FormError};
use crate::s3::signature::{ChunkSigner, SIGNED_CHUNKS, SIGNED_HASH, UNSIGNED_BODY, parse_number};

/// Headers with which the clients of other stores than S3 ask for something else than storing the body as it is. The native
/// API refuses them.
const UNSUPPORTED: [&str; 7] = [
    "x-copy-from",
    "x-goog-copy-source",
    "x-goog-encryption-key",
    "x-goog-if-generation-match",
    "x-http-method-override",
    "x-ms-copy-source",
    "x-update-range",
];
/// Header with an MD5 in base64.
pub(crate) const CONTENT_MD5: &str = "content-md5";
/// Headers that begin like those with a checksum, and have none.
const CHECKSUM_OPTIONS: [&str; 3] =
    ["x-amz-checksum-algorithm", "x-amz-checksum-mode", "x-amz-checksum-type"];
/// Headers with a list of `ALGORITHM=CHECKSUM`: RFC 9530, RFC 3230, and that of Google Cloud Storage.
pub(crate) const CHECKSUM_LISTS: [&str; 4] = ["content-digest", "repr-digest", "digest", "x-goog-hash"];
/// Header with which an SDK says that it has sent a checksum.
pub(crate) const SDK_ALGORITHM: &str = "x-amz-sdk-checksum-algorithm";
/// Maximum length of the content of an S3 request.
pub(crate) const CONTENT_BYTES_MAX: u64 = 5 << 30;
/// Maximum number of checksums of one body.
const CHECKSUMS_MAX: usize = 8;
const SHA256: HashKind = HashKind::Checksum(ChecksumAlgorithm::Sha256);

/// Reason why a body cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CodingError {
    #[error("this Content-Encoding is not supported: send the body as it is, or in gzip")]
    UnknownEncoding,
    #[error("{0} is not supported: send the value itself as the body, without this header")]
    Unsupported(&'static str),
    #[error(transparent)]
    Invalid(#[from] BodyFault),
}

/// Mistake in a body, or in the headers that describe it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BodyFault {
    #[error("{0}")]
    Malformed(String),
    #[error(
        "x-amz-content-sha256 must be a hexadecimal SHA-256, UNSIGNED-PAYLOAD, or a STREAMING form of version 4"
    )]
    UnknownForm,
    #[error("{header} is not a digest of its algorithm in base64")]
    NoDigest { header: &'static str },
    #[error("the body does not match {header}: its checksum is {actual}. Nothing was stored; send it again")]
    Mismatch { header: &'static str, actual: String },
    #[error(
        "the content does not have the {0} bytes that the request announces. Nothing was stored; send it again"
    )]
    Length(u64),
    #[error(transparent)]
    Chunks(ChunkError),
    #[error(transparent)]
    Form(FormError),
    #[error("the content has more than the {0} bytes that this request may store")]
    TooLong(u64),
    #[error("the content has fewer than the {0} bytes that the policy of the form demands")]
    TooShort(u64),
}

impl CodingError {
    /// Returns the error code of S3.
    pub(crate) fn s3_code(&self) -> &'static str {
        let Self::Invalid(fault) = self else { return "NotImplemented" };
        match fault {
            BodyFault::Malformed(_) | BodyFault::Chunks(ChunkError::Malformed(_)) => "InvalidRequest",
            BodyFault::UnknownForm => "InvalidArgument",
            BodyFault::Form(_) => "MalformedPOSTRequest",
            BodyFault::TooLong(_) => "EntityTooLarge",
            BodyFault::TooShort(_) => "EntityTooSmall",
            BodyFault::NoDigest { header: CONTENT_MD5 } => "InvalidDigest",
            BodyFault::Mismatch { header: SIGNED_HASH, .. } => "XAmzContentSHA256Mismatch",
            BodyFault::NoDigest { .. } | BodyFault::Mismatch { .. } => "BadDigest",
            BodyFault::Length(_) | BodyFault::Chunks(ChunkError::Incomplete) => "IncompleteBody",
            BodyFault::Chunks(ChunkError::Trailer(_)) => "MalformedTrailerError",
            BodyFault::Chunks(ChunkError::Signature) => "SignatureDoesNotMatch",
        }
    }

    /// Returns the status that belongs to [`s3_code`](Self::s3_code).
    pub(crate) fn s3_status(&self) -> StatusCode {
        match self {
            Self::UnknownEncoding | Self::Unsupported(_) => StatusCode::NOT_IMPLEMENTED,
            Self::Invalid(BodyFault::Chunks(ChunkError::Signature)) => StatusCode::FORBIDDEN,
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
        }
    }

    pub(crate) fn malformed(why: impl Into<String>) -> Self {
        BodyFault::Malformed(why.into()).into()
    }
}

/// Meaning of the body of an S3 request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyRole {
    /// Content of an object or a part.
    Object,
    /// XML with the arguments of a call.
    Document,
    /// XML of `CompleteMultipartUpload`. Its headers `x-amz-checksum-*` describe the object, and not the body.
    Completion,
}

/// Hashes and length of the whole content of an S3 request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BodyDigests {
    pub md5: [u8; 16],
    pub checksum: Option<Checksum>,
    pub bytes: u64,
}

/// Turns the bytes that arrive into the content, and verifies them.
pub(crate) struct BodyDecoder {
    checksums: Vec<BodyChecksum>,
    gzip: Option<Box<MultiGzDecoder<Vec<u8>>>>,
    s3: Option<Box<S3Coding>>,
    trailer: TrailerCheck,
    /// Bytes that have arrived, and are not decoded yet.
    input: Bytes,
}

impl BodyDecoder {
    pub(crate) fn new(headers: &HeaderMap) -> Result<Self, CodingError> {
        let checksums = BodyChecksum::all_in(headers)?;
        let is_content_gzip = has_gzip(headers, CONTENT_ENCODING.as_str(), "identity");
        let is_content_gzip = is_content_gzip.ok_or(CodingError::UnknownEncoding)?;
        // Checksums cover the bytes between the two kinds of codings.
        let is_transfer_gzip = has_gzip(headers, TRANSFER_ENCODING.as_str(), "chunked")
            .filter(|is_gzip| !is_gzip || !is_content_gzip && checksums.is_empty())
            .ok_or(CodingError::Unsupported("this Transfer-Encoding"))?;
        let gzip = (is_content_gzip || is_transfer_gzip).then(|| Box::new(MultiGzDecoder::new(Vec::new())));
        Ok(Self { checksums, gzip, s3: None, trailer: TrailerCheck::new(headers), input: Bytes::new() })
    }

    /// Returns the decoder for an S3 request, and the check that its content must pass. `body_bytes` is the length of the
    /// body as it is sent.
    pub(crate) fn for_s3(
        headers: &HeaderMap,
        signer: Option<ChunkSigner>,
        role: BodyRole,
        body_bytes: Option<u64>,
    ) -> Result<(Self, ContentCheck), CodingError> {
        if has_gzip(headers, TRANSFER_ENCODING.as_str(), "chunked") != Some(false) {
            return Err(CodingError::Unsupported("this Transfer-Encoding"));
        }
        let unknown = CodingError::Unsupported("this x-amz-trailer");
        let in_trailer = single(headers, "x-amz-trailer")?.map(ChecksumAlgorithm::of_header);
        let in_trailer = in_trailer.map(|algorithm| algorithm.ok_or(unknown)).transpose()?;
        let (form, sha256) = parse_form(single(headers, SIGNED_HASH)?, signer, in_trailer)?;
        let check = ContentCheck::new(headers, role, sha256, in_trailer)?;
        let not_a_number = || CodingError::malformed("x-amz-decoded-content-length is not a number");
        let decoded_bytes = single(headers, "x-amz-decoded-content-length")?;
        let decoded_bytes =
            decoded_bytes.map(|text| parse_number(text).ok_or_else(not_a_number)).transpose()?;
        let length = match (&form, decoded_bytes, body_bytes) {
            (Some(_), ..) => decoded_bytes,
            // Probably chunks that x-amz-content-sha256 does not announce. Their framing must not be stored.
            (None, Some(decoded), Some(sent)) if decoded != sent => {
                return Err(BodyFault::Length(decoded).into());
            }
            (None, None, _) if sha256.is_none() && body_bytes != Some(0) && names_chunks(headers) => {
                return Err(CodingError::malformed(
                    "aws-chunked needs an x-amz-content-sha256 that begins with STREAMING-",
                ));
            }
            (None, ..) => decoded_bytes.or(body_bytes),
        };
        let framing = form.map_or(S3Framing::Plain, |form| S3Framing::Chunks(ChunkDecoder::new(form)));
        let coding = S3Coding { framing, length, allowed: 0..=CONTENT_BYTES_MAX, decoded_bytes: 0 };
        Ok((Self::of_s3(coding, TrailerCheck::new(headers)), check))
    }

    /// Returns the decoder for the file of a form, and the check that it must pass. `fields` are the checksums in the form.
    pub(crate) fn for_file(
        fields: &HeaderMap,
        file: FileDecoder,
        allowed: RangeInclusive<u64>,
    ) -> Result<(Self, ContentCheck), CodingError> {
        let allowed = *allowed.start()..=CONTENT_BYTES_MAX.min(*allowed.end());
        let coding = S3Coding { framing: S3Framing::File(file), length: None, allowed, decoded_bytes: 0 };
        Ok((
            Self::of_s3(coding, TrailerCheck::default()),
            ContentCheck::new(fields, BodyRole::Object, None, None)?,
        ))
    }

    fn of_s3(coding: S3Coding, trailer: TrailerCheck) -> Self {
        Self { checksums: Vec::new(), gzip: None, s3: Some(Box::new(coding)), trailer, input: Bytes::new() }
    }

    /// Verifies the checksums in the HTTP trailer, after the last bytes.
    pub(crate) fn verify_trailer(&mut self, trailer: &HeaderMap) -> Result<(), CodingError> {
        std::mem::take(&mut self.trailer).verify(trailer)
    }

    /// Returns the length that the content of an S3 request must have.
    pub(crate) fn s3_length(&self) -> Option<u64> {
        self.s3.as_ref()?.length
    }

    /// Returns the checksum in the trailer of an S3 request.
    pub(crate) fn trailer_checksum(&self) -> Option<&Checksum> {
        if let S3Framing::Chunks(chunks) = &self.s3.as_ref()?.framing { chunks.checksum() } else { None }
    }

    /// Returns true if the content has another length than the body.
    pub(crate) fn is_compressed(&self) -> bool {
        self.gzip.is_some()
    }

    /// Takes the next bytes of the body. Call this only after [`next`](Self::next) has returned `None`.
    pub(crate) fn push(&mut self, bytes: Bytes) {
        self.checksums.iter_mut().for_each(|checksum| checksum.hasher.update(&bytes));
        self.trailer.update(&bytes);
        self.input = bytes;
    }

    /// Returns the next bytes of the content: those that were pushed, or up to 64 KiB of decompressed ones. Returns `None`
    /// if it needs more input. If `is_complete`, `None` means that the content has ended, and is verified.
    pub(crate) fn next(&mut self, is_complete: bool) -> Result<Option<Bytes>, CodingError> {
        if let Some(s3) = &mut self.s3 {
            return Ok(s3.next(&mut self.input, is_complete)?);
        }
        let not_gzip = |error| CodingError::malformed(format!("the body is not valid gzip: {error}"));
        if !self.input.is_empty() {
            let Some(gzip) = &mut self.gzip else { return Ok(Some(std::mem::take(&mut self.input))) };
            match gzip.write(&self.input).map_err(not_gzip)? {
                0 => return Err(not_gzip(std::io::ErrorKind::InvalidData.into())),
                used => self.input.advance(used),
            }
            return Ok(Some(std::mem::take(gzip.get_mut()).into()));
        }
        if !is_complete {
            return Ok(None);
        }
        self.checksums.drain(..).try_for_each(BodyChecksum::verify)?;
        self.gzip.take().map(|gzip| gzip.finish().map(Bytes::from)).transpose().map_err(not_gzip)
    }
}

/// Framing and length of the body of an S3 request.
struct S3Coding {
    framing: S3Framing,
    /// Length that the request announces.
    length: Option<u64>,
    allowed: RangeInclusive<u64>,
    decoded_bytes: u64,
}

#[expect(clippy::large_enum_variant, reason = "it is in a box, together with its lengths")]
enum S3Framing {
    Plain,
    Chunks(ChunkDecoder),
    File(FileDecoder),
}

impl S3Coding {
    /// See [`BodyDecoder::next`]. Never returns more than `length`, by which the reader chooses its buffers.
    fn next(&mut self, input: &mut Bytes, is_complete: bool) -> Result<Option<Bytes>, BodyFault> {
        let content = match &mut self.framing {
            S3Framing::Plain => Some(std::mem::take(input)).filter(|content| !content.is_empty()),
            S3Framing::Chunks(chunks) => chunks.next(input).map_err(BodyFault::Chunks)?,
            S3Framing::File(file) => file.next(input).map_err(BodyFault::Form)?,
        };
        self.decoded_bytes += content.as_ref().map_or(0, |content| content.len() as u64);
        let is_end = is_complete && content.is_none();
        match &self.framing {
            S3Framing::Chunks(chunks) if is_end => chunks.finish().map_err(BodyFault::Chunks)?,
            S3Framing::File(file) if is_end => file.finish().map_err(BodyFault::Form)?,
            _ => {}
        }
        match self.length {
            Some(length) if self.decoded_bytes > length || is_end && self.decoded_bytes < length => {
                Err(BodyFault::Length(length))
            }
            _ if self.decoded_bytes > *self.allowed.end() => Err(BodyFault::TooLong(*self.allowed.end())),
            _ if is_end && self.decoded_bytes < *self.allowed.start() => {
                Err(BodyFault::TooShort(*self.allowed.start()))
            }
            _ => Ok(content),
        }
    }
}

/// Returns what `x-amz-content-sha256` announces: chunks, or the SHA-256 of the body, or neither.
fn parse_form(
    text: Option<&str>,
    signer: Option<ChunkSigner>,
    algorithm: Option<ChecksumAlgorithm>,
) -> Result<(Option<ChunkForm>, Option<[u8; 32]>), CodingError> {
    let text = text.unwrap_or(UNSIGNED_BODY);
    let (word, has_trailer) = text.strip_suffix("-TRAILER").map_or((text, false), |word| (word, true));
    if algorithm.is_some() && !has_trailer {
        return Err(CodingError::malformed(
            "x-amz-trailer needs an x-amz-content-sha256 that ends with -TRAILER",
        ));
    }
    let signer = match (word, has_trailer) {
        (UNSIGNED_BODY, false) => return Ok((None, None)),
        ("STREAMING-UNSIGNED-PAYLOAD", true) => None,
        (SIGNED_CHUNKS, _) if signer.is_some() => signer,
        (SIGNED_CHUNKS, _) => {
            return Err(CodingError::malformed("signed chunks need a signature of version 4"));
        }
        _ if text.starts_with("STREAMING-") => {
            return Err(CodingError::Unsupported("this x-amz-content-sha256"));
        }
        _ => return Ok((None, Some(from_hex(&text.to_ascii_lowercase()).ok_or(BodyFault::UnknownForm)?))),
    };
    Ok((Some(ChunkForm { signer, has_trailer, algorithm }), None))
}

fn names_chunks(headers: &HeaderMap) -> bool {
    let mut codings = headers
        .get_all(CONTENT_ENCODING)
        .iter()
        .flat_map(|list| list.to_str().unwrap_or_default().split(','));
    codings.any(|coding| coding.trim().eq_ignore_ascii_case("aws-chunked"))
}

/// Returns a header that may occur once.
fn single<'a>(headers: &'a HeaderMap, name: &'static str) -> Result<Option<&'a str>, CodingError> {
    let mut values = headers.get_all(name).iter().map(|value| value.to_str().unwrap_or("?"));
    match (values.next(), values.next()) {
        (value, None) => Ok(value),
        _ => Err(CodingError::malformed(format!("the request has {name} twice: send it once"))),
    }
}

/// Hashes that the content of an S3 request must have, and those that its handler needs. Each is computed once.
pub(crate) struct ContentCheck {
    /// The reader passes all content to each of them.
    pub hashers: Vec<BodyHasher>,
    /// Header, algorithm and digest.
    expected: Vec<(&'static str, HashKind, Vec<u8>)>,
    /// Checksums in the headers of [`CHECKSUM_LISTS`].
    listed: Vec<BodyChecksum>,
    /// Algorithm of the checksum that the request names.
    named: Option<ChecksumAlgorithm>,
    /// Algorithm of [`BodyDigests::checksum`].
    reported: Option<ChecksumAlgorithm>,
}

impl ContentCheck {
    fn new(
        headers: &HeaderMap,
        role: BodyRole,
        sha256: Option<[u8; 32]>,
        in_trailer: Option<ChecksumAlgorithm>,
    ) -> Result<Self, CodingError> {
        let hashers = vec![BodyHasher::new(HashKind::Md5)];
        let mut check =
            Self { hashers, expected: Vec::new(), listed: Vec::new(), named: in_trailer, reported: None };
        if let Some(digest) = sha256 {
            check.require(SIGNED_HASH, SHA256, digest.into());
        }
        if let Some(text) = single(headers, CONTENT_MD5)? {
            let digest = BASE64_STANDARD.decode(text).ok().filter(|digest| digest.len() == 16);
            check.require(
                CONTENT_MD5,
                HashKind::Md5,
                digest.ok_or(BodyFault::NoDigest { header: CONTENT_MD5 })?,
            );
        }
        if role != BodyRole::Completion {
            check.take_checksum_headers(headers)?;
        }
        for header in CHECKSUM_LISTS {
            let lists = headers.get_all(header).iter().map(|list| list.to_str().unwrap_or("?"));
            if let Some(list) = lists.map(str::to_owned).reduce(|all, next| format!("{all},{next}")) {
                check.take_checksum_list(header, &list)?;
            }
        }
        if let Some(algorithm) = check.named {
            check.compute(algorithm);
        }
        Ok(check)
    }

    fn take_checksum_list(&mut self, header: &'static str, list: &str) -> Result<(), CodingError> {
        for checksum in BodyChecksum::parse_list(header, list)? {
            self.add_hasher(checksum.kind());
            self.listed.push(checksum);
        }
        BodyChecksum::check_count(&self.listed)
    }

    fn take_checksum_headers(&mut self, headers: &HeaderMap) -> Result<(), CodingError> {
        let unknown = || CodingError::Unsupported("this algorithm of x-amz-checksum-*");
        for name in headers.keys().map(|name| name.as_str()) {
            if !name.starts_with("x-amz-checksum-") || CHECKSUM_OPTIONS.contains(&name) {
                continue;
            }
            let algorithm = ChecksumAlgorithm::of_header(name).ok_or_else(unknown)?;
            if *self.named.get_or_insert(algorithm) != algorithm {
                return Err(CodingError::malformed("the request has several x-amz-checksum-*: send one"));
            }
            let header = algorithm.header();
            let checksum = single(headers, header)?.and_then(|text| Checksum::parse(algorithm, text));
            self.require(
                header,
                HashKind::Checksum(algorithm),
                checksum.ok_or(BodyFault::NoDigest { header })?.digest,
            );
        }
        if let (None, Some(name)) = (self.named, single(headers, SDK_ALGORITHM)?) {
            let algorithm = ChecksumAlgorithm::parse(name).ok_or_else(unknown)?;
            // Otherwise the client would trust a content that nothing has verified.
            if !headers.contains_key(TRAILER) {
                return Err(CodingError::malformed(format!(
                    "{SDK_ALGORITHM} needs the checksum in {}",
                    algorithm.header()
                )));
            }
            self.named = Some(algorithm);
        }
        if let (None, Some(name)) = (self.named, single(headers, "x-amz-checksum-algorithm")?) {
            self.named = Some(ChecksumAlgorithm::parse(name).ok_or_else(unknown)?);
        }
        Ok(())
    }

    /// Returns the algorithm of the checksum that the request names.
    pub(crate) fn algorithm(&self) -> Option<ChecksumAlgorithm> {
        self.named
    }

    /// Chooses the checksum in the result of [`verify`](Self::verify).
    pub(crate) fn compute(&mut self, algorithm: ChecksumAlgorithm) {
        self.reported = Some(algorithm);
        self.add_hasher(HashKind::Checksum(algorithm));
    }

    fn require(&mut self, header: &'static str, kind: HashKind, digest: Vec<u8>) {
        self.expected.push((header, kind, digest));
        self.add_hasher(kind);
    }

    fn add_hasher(&mut self, kind: HashKind) {
        if self.hashers.iter().all(|hasher| hasher.kind() != kind) {
            self.hashers.push(BodyHasher::new(kind));
        }
    }

    /// Compares the hashes of the whole content, which has `bytes`, with the headers and the trailer. Call this once.
    pub(crate) fn verify(
        &mut self,
        in_trailer: Option<&Checksum>,
        bytes: u64,
    ) -> Result<BodyDigests, CodingError> {
        let digests: Vec<_> = self.hashers.drain(..).map(|hasher| (hasher.kind(), hasher.finish())).collect();
        let digest =
            |kind| digests.iter().find(|(known, _)| *known == kind).map_or(&[][..], |(_, digest)| digest);
        let in_headers = self.expected.iter().map(|(header, kind, digest)| (*header, *kind, digest));
        let in_trailer =
            in_trailer.map(|it| (it.algorithm.header(), HashKind::Checksum(it.algorithm), &it.digest));
        for (header, kind, expected) in in_headers.chain(in_trailer) {
            let actual = digest(kind);
            if actual != expected {
                let actual =
                    if header == SIGNED_HASH { hex::encode(actual) } else { BASE64_STANDARD.encode(actual) };
                return Err(BodyFault::Mismatch { header, actual }.into());
            }
        }
        for checksum in self.listed.drain(..) {
            let actual = digest(checksum.kind());
            checksum.compare(actual)?;
        }
        let md5 = digest(HashKind::Md5)
            .try_into()
            .map_err(|_| CodingError::malformed("the body was not hashed"))?;
        let checksum =
            |algorithm| Checksum { algorithm, digest: digest(HashKind::Checksum(algorithm)).into() };
        Ok(BodyDigests { md5, checksum: self.reported.map(checksum), bytes })
    }
}

/// Returns true if a header lists gzip once, and false if it lists only `neutral`; `None` for all other codings.
fn has_gzip(headers: &HeaderMap, name: &str, neutral: &str) -> Option<bool> {
    let codings = headers.get_all(name).iter().flat_map(|list| list.to_str().unwrap_or("?").split(','));
    // A character set is no coding, but some programs send it here. Their body is the value.
    let is_neutral =
        |coding: &str| ["", neutral, "utf-8", "utf8"].iter().any(|it| coding.eq_ignore_ascii_case(it));
    let mut codings = codings.map(str::trim).filter(|coding| !is_neutral(coding));
    match (codings.next(), codings.next()) {
        (None, _) => Some(false),
        (Some(coding), None) => {
            ["gzip", "x-gzip"].iter().any(|it| coding.eq_ignore_ascii_case(it)).then_some(true)
        }
        _ => None,
    }
}

/// Checksum that a header of the native API, or an HTTP trailer, gives for the body.
pub(crate) struct BodyChecksum {
    header: &'static str,
    hasher: BodyHasher,
    /// In base64, or hexadecimal.
    expected: String,
}

impl BodyChecksum {
    /// Returns the checksums in these headers. Refuses headers that ask for something else than storing the body.
    pub(crate) fn all_in(headers: &HeaderMap) -> Result<Vec<Self>, CodingError> {
        let mut checksums = Vec::new();
        // One pass over the few headers of a request is faster than a search for each name.
        for (name, value) in headers {
            let name = name.as_str();
            let text = value.to_str().unwrap_or("?");
            if let Some(name) = UNSUPPORTED.into_iter().find(|known| *known == name) {
                return Err(CodingError::Unsupported(name));
            } else if name == CONTENT_MD5 {
                checksums.extend(Self::parse(CONTENT_MD5, Some(HashKind::Md5), text)?);
            } else if let Some(algorithm) = ChecksumAlgorithm::of_header(name) {
                checksums.extend(Self::parse(algorithm.header(), Some(HashKind::Checksum(algorithm)), text)?);
            } else if let Some(name) = CHECKSUM_LISTS.into_iter().find(|known| *known == name) {
                checksums.extend(Self::parse_list(name, text)?);
            } else if name == SIGNED_HASH && text.starts_with("STREAMING-") {
                return Err(CodingError::Unsupported("a streaming x-amz-content-sha256"));
            } else if name == SIGNED_HASH && text != UNSIGNED_BODY {
                checksums.extend(Self::parse(SIGNED_HASH, Some(SHA256), text)?);
            }
            Self::check_count(&checksums)?;
        }
        Ok(checksums)
    }

    fn check_count(checksums: &[Self]) -> Result<(), CodingError> {
        if checksums.len() > CHECKSUMS_MAX {
            return Err(CodingError::malformed(format!("a body may have {CHECKSUMS_MAX} checksums")));
        }
        Ok(())
    }

    /// Returns `None` for an unknown algorithm.
    fn parse(
        header: &'static str,
        kind: Option<HashKind>,
        expected: &str,
    ) -> Result<Option<Self>, CodingError> {
        let expected = expected.trim().trim_matches(':').to_owned();
        if expected.is_empty() {
            return Err(CodingError::malformed(format!("{header} has no checksum")));
        }
        Ok(kind.map(|kind| Self { header, hasher: BodyHasher::new(kind), expected }))
    }

    /// Returns the checksums with known algorithms. There must be one, or the client would trust an unchecked body.
    fn parse_list(header: &'static str, list: &str) -> Result<Vec<Self>, CodingError> {
        let items = list.split(',').filter_map(|item| item.split(';').next()?.split_once('='));
        let known = items.filter_map(|(algorithm, text)| {
            Self::parse(header, listed_kind(algorithm.trim()), text).transpose()
        });
        let known: Vec<Self> = known.take(CHECKSUMS_MAX + 1).collect::<Result<_, _>>()?;
        if known.is_empty() {
            return Err(CodingError::malformed(format!(
                "{header} has no known algorithm: use sha-256 or sha-512"
            )));
        }
        Ok(known)
    }

    pub(crate) fn kind(&self) -> HashKind {
        self.hasher.kind()
    }

    fn verify(mut self) -> Result<(), CodingError> {
        let unused = BodyHasher::new(self.kind());
        let actual = std::mem::replace(&mut self.hasher, unused).finish();
        self.compare(&actual)
    }

    pub(crate) fn compare(self, actual: &[u8]) -> Result<(), CodingError> {
        let Self { header, expected, .. } = self;
        let hexadecimal = hex::encode(actual);
        let base64 = BASE64_STANDARD.encode(actual);
        if expected.trim_end_matches('=') == base64.trim_end_matches('=')
            || expected.eq_ignore_ascii_case(&hexadecimal)
        {
            return Ok(());
        }
        Err(BodyFault::Mismatch { header, actual: base64 }.into())
    }
}

/// Returns the algorithm that has this name in [`CHECKSUM_LISTS`].
fn listed_kind(name: &str) -> Option<HashKind> {
    Some(match name.to_ascii_lowercase().as_str() {
        "md5" => HashKind::Md5,
        "sha" => HashKind::Checksum(ChecksumAlgorithm::Sha1),
        "sha-256" => SHA256,
        "sha-512" => HashKind::Sha512,
        "crc32" | "crc32c" | "crc64nvme" => HashKind::Checksum(ChecksumAlgorithm::parse(name)?),
        _ => return None,
    })
}
