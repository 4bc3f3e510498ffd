//! Headers that change the meaning of a body. Each is honoured or refused: to ignore one would store a wrong value.

use std::io::Write as _;

use axum::http::HeaderMap;
use axum::http::header::{CONTENT_ENCODING, TRANSFER_ENCODING};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf as _, Bytes};
use crc_fast::CrcAlgorithm;
use flate2::write::MultiGzDecoder;
use md5::{Digest as _, Md5};
use ring::digest;

/// Headers with which the clients of object stores ask for something else than storing the body as it is.
const UNSUPPORTED: [&str; 13] = [
    "x-amz-copy-source",
    "x-amz-decoded-content-length",
    "x-amz-rename-source",
    "x-amz-server-side-encryption-customer-key",
    "x-amz-trailer",
    "x-amz-write-offset-bytes",
    "x-copy-from",
    "x-goog-copy-source",
    "x-goog-encryption-key",
    "x-goog-if-generation-match",
    "x-http-method-override",
    "x-ms-copy-source",
    "x-update-range",
];
/// Headers with one checksum in base64, and its algorithm.
const CHECKSUMS: [(&str, &str); 6] = [
    ("content-md5", "md5"),
    ("x-amz-checksum-crc32", "crc32"),
    ("x-amz-checksum-crc32c", "crc32c"),
    ("x-amz-checksum-crc64nvme", "crc64nvme"),
    ("x-amz-checksum-sha1", "sha"),
    ("x-amz-checksum-sha256", "sha-256"),
];
/// Headers with a list of `ALGORITHM=CHECKSUM`: RFC 9530, RFC 3230, and that of Google Cloud Storage.
const CHECKSUM_LISTS: [&str; 4] = ["content-digest", "repr-digest", "digest", "x-goog-hash"];
/// Header with a hexadecimal SHA-256, or with a word that says how the body is signed.
const SIGNED_HASH: &str = "x-amz-content-sha256";
/// Maximum number of checksums of one body.
const CHECKSUMS_MAX: usize = 8;

/// Reason why a body cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CodingError {
    #[error("this Content-Encoding is not supported: send the body as it is, or in gzip")]
    UnknownEncoding,
    #[error("{0} is not supported: send the value itself as the body, without this header")]
    Unsupported(&'static str),
    #[error("{0}")]
    Invalid(String),
}

/// Turns the bytes that arrive into the content, and verifies them.
pub(super) struct BodyDecoder {
    checksums: Vec<BodyChecksum>,
    gzip: Option<Box<MultiGzDecoder<Vec<u8>>>>,
    /// Bytes that have arrived, and are not decoded yet.
    input: Bytes,
}

impl BodyDecoder {
    pub(super) fn new(headers: &HeaderMap) -> Result<Self, CodingError> {
        let mut checksums = Vec::new();
        // One pass over the few headers of a request is faster than a search for each name.
        for (name, value) in headers {
            let (name, text) = (name.as_str(), value.to_str().unwrap_or("?"));
            if let Some(name) = UNSUPPORTED.into_iter().find(|known| *known == name) {
                return Err(CodingError::Unsupported(name));
            } else if let Some((name, algorithm)) = CHECKSUMS.into_iter().find(|(known, _)| *known == name) {
                checksums.extend(BodyChecksum::parse(name, algorithm, text)?);
            } else if let Some(name) = CHECKSUM_LISTS.into_iter().find(|known| *known == name) {
                checksums.extend(BodyChecksum::parse_list(name, text)?);
            } else if name == SIGNED_HASH && text.starts_with("STREAMING-") {
                return Err(CodingError::Unsupported("a streaming x-amz-content-sha256"));
            } else if name == SIGNED_HASH && text != "UNSIGNED-PAYLOAD" {
                checksums.extend(BodyChecksum::parse(SIGNED_HASH, "sha-256", text)?);
            }
            if checksums.len() > CHECKSUMS_MAX {
                return Err(CodingError::Invalid(format!("a body may have {CHECKSUMS_MAX} checksums")));
            }
        }
        let is_content_gzip = has_gzip(headers, CONTENT_ENCODING.as_str(), "identity");
        let is_content_gzip = is_content_gzip.ok_or(CodingError::UnknownEncoding)?;
        // Checksums cover the bytes between the two kinds of codings.
        let is_transfer_gzip = has_gzip(headers, TRANSFER_ENCODING.as_str(), "chunked")
            .filter(|is_gzip| !is_gzip || !is_content_gzip && checksums.is_empty())
            .ok_or(CodingError::Unsupported("this Transfer-Encoding"))?;
        let gzip = (is_content_gzip || is_transfer_gzip).then(|| Box::new(MultiGzDecoder::new(Vec::new())));
        Ok(Self { checksums, gzip, input: Bytes::new() })
    }

    /// Returns true if the content has another length than the body.
    pub(super) fn is_compressed(&self) -> bool {
        self.gzip.is_some()
    }

    /// Takes the next bytes of the body. Call this only after [`next`](Self::next) has returned `None`.
    pub(super) fn push(&mut self, bytes: Bytes) {
        self.checksums.iter_mut().for_each(|checksum| checksum.hasher.update(&bytes));
        self.input = bytes;
    }

    /// Returns the next bytes of the content: those that were pushed, or up to 64 KiB of decompressed ones. Returns `None`
    /// if it needs more input. If `is_complete`, `None` means that the content has ended, and is verified.
    pub(super) fn next(&mut self, is_complete: bool) -> Result<Option<Bytes>, CodingError> {
        let not_gzip = |error| CodingError::Invalid(format!("the body is not valid gzip: {error}"));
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

/// Checksum that a header gives for the body.
struct BodyChecksum {
    header: &'static str,
    hasher: BodyHasher,
    /// In base64, or hexadecimal.
    expected: String,
}

impl BodyChecksum {
    /// Returns `None` for an unknown algorithm.
    fn parse(header: &'static str, algorithm: &str, expected: &str) -> Result<Option<Self>, CodingError> {
        let expected = expected.trim().trim_matches(':').to_owned();
        if expected.is_empty() {
            return Err(CodingError::Invalid(format!("{header} has no checksum")));
        }
        Ok(BodyHasher::new(algorithm).map(|hasher| Self { header, hasher, expected }))
    }

    /// Returns the checksums with known algorithms. There must be one, or the client would trust an unchecked body.
    fn parse_list(header: &'static str, list: &str) -> Result<Vec<Self>, CodingError> {
        let items = list.split(',').filter_map(|item| item.split(';').next()?.split_once('='));
        let known =
            items.filter_map(|(algorithm, text)| Self::parse(header, algorithm.trim(), text).transpose());
        let known: Vec<Self> = known.take(CHECKSUMS_MAX + 1).collect::<Result<_, _>>()?;
        if known.is_empty() {
            return Err(CodingError::Invalid(format!(
                "{header} has no known algorithm: use sha-256 or sha-512"
            )));
        }
        Ok(known)
    }

    fn verify(self) -> Result<(), CodingError> {
        let Self { header, hasher, expected } = self;
        let actual = hasher.finish();
        let hexadecimal: String = actual.iter().map(|byte| format!("{byte:02x}")).collect();
        let base64 = BASE64_STANDARD.encode(actual);
        if expected.trim_end_matches('=') == base64.trim_end_matches('=')
            || expected.eq_ignore_ascii_case(&hexadecimal)
        {
            return Ok(());
        }
        Err(CodingError::Invalid(format!(
            "the body does not match {header}: its checksum is {base64}. Nothing was stored; send it again"
        )))
    }
}

enum BodyHasher {
    Md5(Md5),
    Sha(Box<digest::Context>),
    /// With the length of the checksum in bytes.
    Crc(Box<crc_fast::Digest>, usize),
}

impl BodyHasher {
    fn new(algorithm: &str) -> Option<Self> {
        let sha = |algorithm| Self::Sha(Box::new(digest::Context::new(algorithm)));
        let crc = |algorithm, bytes| Self::Crc(Box::new(crc_fast::Digest::new(algorithm)), bytes);
        Some(match algorithm.to_ascii_lowercase().as_str() {
            "md5" => Self::Md5(Md5::new()),
            "sha" => sha(&digest::SHA1_FOR_LEGACY_USE_ONLY),
            "sha-256" => sha(&digest::SHA256),
            "sha-512" => sha(&digest::SHA512),
            "crc32" => crc(CrcAlgorithm::Crc32IsoHdlc, 4),
            "crc32c" => crc(CrcAlgorithm::Crc32Iscsi, 4),
            "crc64nvme" => crc(CrcAlgorithm::Crc64Nvme, 8),
            _ => return None,
        })
    }

    fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Md5(hasher) => hasher.update(bytes),
            Self::Sha(hasher) => hasher.update(bytes),
            Self::Crc(hasher, _) => crc_fast::Digest::update(hasher, bytes),
        }
    }

    fn finish(self) -> Vec<u8> {
        match self {
            Self::Md5(hasher) => hasher.finalize().to_vec(),
            Self::Sha(hasher) => hasher.finish().as_ref().to_vec(),
            Self::Crc(hasher, bytes) => {
                crc_fast::Digest::finalize(&hasher).to_be_bytes().into_iter().skip(8 - bytes).collect()
            }
        }
    }
}
