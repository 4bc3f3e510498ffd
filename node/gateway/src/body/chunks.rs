//! Decodes the coding `aws-chunked` of S3 as a stream. Content is passed on as it arrives, whatever length its chunk names.
//!
//! ```text
//! body    = chunk* size(0) trailer
//! chunk   = size(N) BYTE{N} CRLF
//! size(N) = HEX(N) [";chunk-signature=" SIGNATURE] CRLF
//! trailer = ["x-amz-checksum-" ALGORITHM ":" BASE64 CRLF] ["x-amz-trailer-signature:" SIGNATURE CRLF] CRLF
//! ```
//!
//! Clients differ in the trailer: its lines may end with LF alone, and empty ones may be anywhere.

use bytes::{Buf as _, Bytes};
use ring::digest;

use super::checksum::{Checksum, ChecksumAlgorithm};
use crate::s3::signature::ChunkSigner;

/// Maximum length of a line with its end, in bytes.
const LINE_BYTES_MAX: usize = 256;
/// Maximum number of lines of the trailer, with the empty ones.
const TRAILER_LINES_MAX: u8 = 8;

/// Reason why a body in `aws-chunked` is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChunkError {
    #[error("the body is not valid aws-chunked: {0}")]
    Malformed(&'static str),
    #[error("the trailer of the body is not valid: {0}")]
    Trailer(&'static str),
    #[error("the body ends before its last chunk and its trailer. Nothing was stored; send it again")]
    Incomplete,
    #[error(
        "the signature of a chunk or of the trailer does not match. Nothing was stored; send the body again"
    )]
    Signature,
}

/// Form of a body, as the headers announce it.
pub(crate) struct ChunkForm {
    /// `None`: the chunks are not signed.
    pub signer: Option<ChunkSigner>,
    pub has_trailer: bool,
    /// Algorithm of the checksum in the trailer.
    pub algorithm: Option<ChecksumAlgorithm>,
}

/// Next thing in the body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Size,
    Content { bytes: u64 },
    ContentEnd,
    Trailer { lines: u8 },
}

/// Decoder of one body. It must not be used after an error.
pub(crate) struct ChunkDecoder {
    form: ChunkForm,
    expected: Expected,
    /// Start of a line whose end has not arrived.
    line: Vec<u8>,
    /// Hash of the current chunk so far, and the signature that it claims.
    signed_chunk: Option<(digest::Context, String)>,
    checksum: Option<Checksum>,
    has_trailer_signature: bool,
}

impl ChunkDecoder {
    pub(crate) fn new(form: ChunkForm) -> Self {
        Self {
            form,
            expected: Expected::Size,
            line: Vec::new(),
            signed_chunk: None,
            checksum: None,
            has_trailer_signature: false,
        }
    }

    /// Takes the next content from `input`. Returns `None` if all of `input` is used. The content is verified only when
    /// [`finish`](Self::finish) has succeeded.
    pub(crate) fn next(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, ChunkError> {
        while !input.is_empty() {
            if let Expected::Content { bytes } = self.expected {
                let content = input.split_to(bytes.min(input.len() as u64) as usize);
                // One frame is short, so this is done in place, while another thread computes the MD5.
                self.signed_chunk.iter_mut().for_each(|(hash, _)| hash.update(&content));
                self.expected = match bytes - content.len() as u64 {
                    0 => Expected::ContentEnd,
                    bytes => Expected::Content { bytes },
                };
                return Ok(Some(content));
            }
            let allowed = input.get(..LINE_BYTES_MAX - self.line.len()).unwrap_or(input);
            let piece = allowed.split_inclusive(|byte| *byte == b'\n').next();
            let piece = piece.ok_or(ChunkError::Malformed("a line has more than 256 bytes"))?;
            self.line.extend_from_slice(piece);
            input.advance(piece.len());
            if self.line.ends_with(b"\n") {
                let mut line = std::mem::take(&mut self.line);
                self.take_line(
                    str::from_utf8(&line).map_err(|_| ChunkError::Malformed("a line is not text"))?,
                )?;
                line.clear();
                self.line = line;
            }
        }
        // An empty slice would keep hyper from using its buffer again.
        *input = Bytes::new();
        Ok(None)
    }

    /// Verifies that the body may end here.
    pub(crate) fn finish(&self) -> Result<(), ChunkError> {
        let ChunkForm { signer, has_trailer, algorithm } = &self.form;
        if !matches!(self.expected, Expected::Trailer { .. }) || !self.line.is_empty() {
            Err(ChunkError::Incomplete)
        } else if algorithm.is_some() && self.checksum.is_none() {
            Err(ChunkError::Trailer("it lacks the checksum that x-amz-trailer names"))
        } else if *has_trailer && signer.is_some() && !self.has_trailer_signature {
            Err(ChunkError::Trailer("it lacks x-amz-trailer-signature"))
        } else {
            Ok(())
        }
    }

    /// Returns the checksum in the trailer.
    pub(crate) fn checksum(&self) -> Option<&Checksum> {
        self.checksum.as_ref()
    }

    fn take_line(&mut self, line: &str) -> Result<(), ChunkError> {
        self.expected = match (self.expected, line.strip_suffix("\r\n")) {
            (Expected::Size, Some(line)) => match self.begin_chunk(line)? {
                0 => self.end_chunk().map(|()| Expected::Trailer { lines: 0 })?,
                bytes => Expected::Content { bytes },
            },
            (Expected::ContentEnd, Some("")) => self.end_chunk().map(|()| Expected::Size)?,
            (Expected::Trailer { lines: TRAILER_LINES_MAX }, _) => {
                return Err(ChunkError::Trailer("it has more than 8 lines"));
            }
            (Expected::Trailer { lines }, _) => {
                self.take_trailer(line.trim_end_matches(['\r', '\n']))?;
                Expected::Trailer { lines: lines + 1 }
            }
            _ => return Err(ChunkError::Malformed("CRLF must follow the size of a chunk, and its content")),
        };
        Ok(())
    }

    /// Returns the length of the chunk.
    fn begin_chunk(&mut self, line: &str) -> Result<u64, ChunkError> {
        let mut size = line;
        if self.form.signer.is_some() {
            let signed = line.split_once(";chunk-signature=");
            let (digits, tag) = signed.ok_or(ChunkError::Malformed("a chunk has no chunk-signature"))?;
            self.signed_chunk = Some((digest::Context::new(&digest::SHA256), tag.to_owned()));
            size = digits;
        }
        let bytes = u64::from_str_radix(size, 16).ok().filter(|_| !size.starts_with('+'));
        bytes.ok_or(ChunkError::Malformed("the size of a chunk is not a hexadecimal number"))
    }

    fn end_chunk(&mut self) -> Result<(), ChunkError> {
        let Some((signer, (hash, tag))) = self.form.signer.as_mut().zip(self.signed_chunk.take()) else {
            return Ok(());
        };
        if signer.accept_chunk(hash.finish().as_ref(), tag) { Ok(()) } else { Err(ChunkError::Signature) }
    }

    fn take_trailer(&mut self, line: &str) -> Result<(), ChunkError> {
        if line.is_empty() {
            return Ok(());
        }
        let unexpected = ChunkError::Trailer("it has a line that the headers do not announce");
        let is_open = self.form.has_trailer && !self.has_trailer_signature;
        let (name, value) = line.split_once(':').filter(|_| is_open).ok_or(unexpected)?;
        let value = value.trim_matches(' ');
        match (&self.form.signer, self.form.algorithm) {
            (Some(signer), _) if name.eq_ignore_ascii_case("x-amz-trailer-signature") => {
                let lines =
                    self.checksum.iter().map(|it| format!("{}:{}\n", it.algorithm.header(), it.to_base64()));
                if !signer.accepts_trailer(&lines.collect::<String>(), value) {
                    return Err(ChunkError::Signature);
                }
                self.has_trailer_signature = true;
            }
            (_, Some(algorithm))
                if name.eq_ignore_ascii_case(algorithm.header()) && self.checksum.is_none() =>
            {
                let checksum = Checksum::parse(algorithm, value);
                self.checksum =
                    Some(checksum.ok_or(ChunkError::Trailer("its checksum is not a digest in base64"))?);
            }
            _ => return Err(unexpected),
        }
        Ok(())
    }
}
