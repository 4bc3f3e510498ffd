//! Tink's "AES-GCM-HKDF Streaming AEAD", with AES-256, SHA-256 and pieces of 16 KiB.
//!
//! ```text
//! stream = 40, salt (32 bytes), nonce prefix (7 bytes), piece...
//! key    = HKDF-SHA256(key for streams, salt, info = context)
//! piece  = AES-256-GCM(key, nonce = prefix, number as u32 big-endian, 1 for the last piece or else 0)
//! ```
//! The first piece is shorter by the header, so each later one begins at a multiple of 16 KiB.

use std::ops::Range;
use std::{fmt, io};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf;

use super::keys::EncryptionKey;

/// Lengths of the header, of its salt, of a piece with its tag, and of a tag, in bytes.
pub(super) const HEADER: usize = 40;
const SALT: usize = 32;
const PIECE: usize = 16 << 10;
const TAG: usize = 16;
/// Plain bytes in each piece but the first and the last.
const PLAIN: usize = PIECE - TAG;

/// Returns the number of plain bytes in a stream of this length.
#[must_use]
pub fn plain_length(stream_bytes: u64) -> u64 {
    stream_bytes.saturating_sub(HEADER as u64 + TAG as u64 * stream_bytes.div_ceil(PIECE as u64))
}

/// Returns the number of the piece that has the plain byte at `offset`.
pub(super) fn piece_of(offset: u64) -> u64 {
    offset.saturating_add(HEADER as u64) / PLAIN as u64
}

/// Returns the bytes of a stream that a read of these plain bytes needs: whole pieces, and one more byte, which shows
/// whether the last of them ends the stream.
pub(super) fn stored_range(plain: &Range<u64>) -> Range<u64> {
    let start_of = |piece: u64| piece.saturating_mul(PIECE as u64);
    start_of(piece_of(plain.start))..start_of(piece_of(plain.end.saturating_sub(1)) + 1).saturating_add(1)
}

/// Returns the length of the header in front of this piece.
fn header_before(piece: u64) -> usize {
    if piece == 0 { HEADER } else { 0 }
}

/// Key and nonce prefix of one stream.
pub(super) struct StreamCipher {
    key: LessSafeKey,
    prefix: [u8; HEADER - 1 - SALT],
}

impl StreamCipher {
    /// Returns `None` if this is no header.
    pub(super) fn new(key: &EncryptionKey, header: &[u8; HEADER], context: &[u8]) -> Option<Self> {
        let (salt, prefix) = header.strip_prefix(&[HEADER as u8])?.split_at(SALT);
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(key.for_streams());
        let key = LessSafeKey::new(secret.expand(&[context], &AES_256_GCM).ok()?.into());
        Some(Self { key, prefix: prefix.try_into().ok()? })
    }

    fn nonce(&self, piece: u64, is_last: bool) -> Option<Nonce> {
        let mut nonce = [u8::from(is_last); NONCE_LEN];
        let number = u32::try_from(piece).ok()?.to_be_bytes();
        nonce.iter_mut().zip(self.prefix.into_iter().chain(number)).for_each(|(byte, value)| *byte = value);
        Some(Nonce::assume_unique_for_key(nonce))
    }

    /// Decrypts the piece at `at` of `bytes`, and writes its plain bytes from `to` on, which is not behind `at.start`.
    /// Returns their number; `None` if the tag is wrong. A piece that ends `bytes` must be the last one.
    fn open(&self, piece: u64, bytes: &mut [u8], at: Range<usize>, to: usize) -> Option<usize> {
        let nonce = self.nonce(piece, at.end == bytes.len())?;
        let ciphertext = at.start - to..;
        Some(self.key.open_within(nonce, Aad::empty(), bytes.get_mut(to..at.end)?, ciphertext).ok()?.len())
    }

    /// Returns true if the tag of the first piece in `stored` is right. `piece` is its number.
    pub(super) fn opens_first_piece(&self, stored: &[u8], piece: u64) -> bool {
        // A failure overwrites the bytes, and the next key needs them.
        let mut copy = stored.get(..=PIECE).unwrap_or(stored).to_vec();
        let at = header_before(piece)..copy.len().min(PIECE);
        at.start <= at.end && self.open(piece, &mut copy, at, 0).is_some()
    }

    /// Replaces the [`stored_range`] of `plain`, as far as the stream has it, by these plain bytes. Returns false if a tag
    /// is wrong: then only the bytes before that piece remain.
    pub(super) fn decrypt(&self, bytes: &mut Vec<u8>, plain: Range<u64>) -> bool {
        let first = piece_of(plain.start);
        let mut unwanted =
            (plain.start.saturating_add(HEADER as u64) % PLAIN as u64) as usize - header_before(first);
        let mut filled = 0;
        let starts = (0..bytes.len()).step_by(PIECE);
        let is_intact = (first..=piece_of(plain.end.saturating_sub(1))).zip(starts).all(|(piece, start)| {
            let end = bytes.len().min(start + PIECE);
            let at = end.min(start + header_before(piece))..end;
            let Some(opened) = self.open(piece, bytes, at, filled) else { return false };
            let skipped = std::mem::take(&mut unwanted).min(opened);
            if skipped > 0 {
                bytes.copy_within(skipped..opened, 0);
            }
            filled += opened - skipped;
            true
        });
        bytes.truncate((filled as u64).min(plain.end - plain.start) as usize);
        is_intact
    }
}

/// Encrypts one object. It copies each byte once, and encrypts a piece while that is in the processor's cache.
pub struct StreamWriter {
    cipher: StreamCipher,
    /// The stream from a multiple of [`PIECE`] on. Its last piece is still plain: it may be the last one of the stream.
    bytes: Vec<u8>,
    /// Number of that piece.
    piece: u64,
}

impl StreamWriter {
    /// Begins a stream, with memory for `expected_bytes` plain bytes. A reader must know the `context`.
    ///
    /// # Errors
    /// The system gives no random numbers.
    pub fn new(key: &EncryptionKey, context: &[u8], expected_bytes: usize) -> io::Result<Self> {
        let mut header = super::random::<HEADER>()?;
        header[0] = HEADER as u8;
        let cipher = StreamCipher::new(key, &header, context).ok_or(io::ErrorKind::InvalidInput)?;
        let mut bytes = Vec::with_capacity(HEADER + expected_bytes + TAG * (expected_bytes / PLAIN + 2));
        bytes.extend(header);
        Ok(Self { cipher, bytes, piece: 0 })
    }

    /// Appends plain bytes.
    pub fn write(&mut self, mut plain: &[u8]) {
        while !plain.is_empty() {
            if self.bytes.len() % PIECE == PLAIN {
                self.seal(false);
            }
            let (now, later) = plain.split_at(plain.len().min(PLAIN - self.bytes.len() % PIECE));
            self.bytes.extend_from_slice(now);
            plain = later;
        }
    }

    /// Returns the length of a buffer in which [`Self::write_into`] needs no further memory for so many plain bytes.
    #[must_use]
    pub fn buffer_bytes(&self, plain_bytes: usize) -> usize {
        self.bytes.len() + plain_bytes + TAG * (plain_bytes / PLAIN + 1)
    }

    /// Appends plain bytes, and moves the complete pieces of the stream into `buffer`, whose content they replace.
    pub fn write_into(&mut self, plain: &[u8], buffer: &mut Vec<u8>) {
        buffer.clear();
        buffer.append(&mut self.bytes);
        std::mem::swap(buffer, &mut self.bytes);
        self.write(plain);
        std::mem::swap(buffer, &mut self.bytes);
        self.bytes.extend(buffer.drain(buffer.len() / PIECE * PIECE..));
    }

    /// Removes the next `length` bytes of the stream, if more follow. `length` is a multiple of 16 KiB.
    pub(super) fn take(&mut self, length: usize) -> Option<Vec<u8>> {
        assert!(length.is_multiple_of(PIECE), "the rest must begin with a piece");
        let rest = self.bytes.get(length..).filter(|rest| !rest.is_empty())?;
        let mut next = Vec::with_capacity(self.bytes.capacity());
        next.extend_from_slice(rest);
        self.bytes.truncate(length);
        Some(std::mem::replace(&mut self.bytes, next))
    }

    /// Ends the stream, and returns the bytes that it still has.
    #[must_use]
    pub fn finish(mut self) -> Vec<u8> {
        self.seal(true);
        self.bytes
    }

    #[expect(clippy::expect_used, reason = "a piece is short, and no object has 64 TiB")]
    fn seal(&mut self, is_last: bool) {
        let start = self.bytes.len() / PIECE * PIECE + header_before(self.piece);
        let (_, plain) = self.bytes.split_at_mut(start);
        let nonce = self.cipher.nonce(self.piece, is_last).expect("a number of 32 bits");
        let tag =
            self.cipher.key.seal_in_place_separate_tag(nonce, Aad::empty(), plain).expect("a short piece");
        self.bytes.extend_from_slice(tag.as_ref());
        self.piece += 1;
    }
}

impl fmt::Debug for StreamWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamWriter").field("piece", &self.piece).finish_non_exhaustive()
    }
}
