//! Hashes of bodies, and the checksums that S3 keeps with an object.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use crc_fast::CrcAlgorithm;
use kv_md5::Md5Stream;
use ring::digest;
use serde::{Deserialize, Serialize};

/// Algorithm of a [`Checksum`]. Attributes store the number of the variant: add new ones at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ChecksumAlgorithm {
    Crc32,
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
}

impl ChecksumAlgorithm {
    pub(crate) const ALL: [Self; 5] = [Self::Crc32, Self::Crc32c, Self::Crc64Nvme, Self::Sha1, Self::Sha256];

    /// Returns the algorithm with this [`name`](Self::name), in any case.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name().eq_ignore_ascii_case(name))
    }

    /// Returns the algorithm with this [`header`](Self::header), in any case.
    pub(crate) fn of_header(header: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.header().eq_ignore_ascii_case(header))
    }

    /// Returns the name in the S3 API.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Crc32 => "CRC32",
            Self::Crc32c => "CRC32C",
            Self::Crc64Nvme => "CRC64NVME",
            Self::Sha1 => "SHA1",
            Self::Sha256 => "SHA256",
        }
    }

    /// Returns the header that has such a checksum.
    pub(crate) fn header(self) -> &'static str {
        match self {
            Self::Crc32 => "x-amz-checksum-crc32",
            Self::Crc32c => "x-amz-checksum-crc32c",
            Self::Crc64Nvme => "x-amz-checksum-crc64nvme",
            Self::Sha1 => "x-amz-checksum-sha1",
            Self::Sha256 => "x-amz-checksum-sha256",
        }
    }

    fn digest_bytes(self) -> usize {
        match self {
            Self::Crc32 | Self::Crc32c => 4,
            Self::Crc64Nvme => 8,
            Self::Sha1 => digest::SHA1_OUTPUT_LEN,
            Self::Sha256 => digest::SHA256_OUTPUT_LEN,
        }
    }
}

/// Checksum of an object or a part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checksum {
    pub algorithm: ChecksumAlgorithm,
    /// A CRC is big-endian.
    pub digest: Vec<u8>,
}

impl Checksum {
    /// Returns `None` unless the text is a digest of this algorithm.
    pub(crate) fn parse(algorithm: ChecksumAlgorithm, base64: &str) -> Option<Self> {
        let digest = BASE64_STANDARD.decode(base64).ok()?;
        (digest.len() == algorithm.digest_bytes()).then_some(Self { algorithm, digest })
    }

    pub(crate) fn to_base64(&self) -> String {
        BASE64_STANDARD.encode(&self.digest)
    }

    /// Returns the checksum of the digests of all parts, which S3 calls `COMPOSITE`.
    pub(crate) fn of_parts<'a>(
        algorithm: ChecksumAlgorithm,
        digests: impl Iterator<Item = &'a [u8]>,
    ) -> Self {
        let mut hasher = BodyHasher::new(HashKind::Checksum(algorithm));
        digests.for_each(|digest| hasher.update(digest));
        Self { algorithm, digest: hasher.finish() }
    }

    /// Returns the CRC of the whole content from digest and length of each part, which S3 calls `FULL_OBJECT`. Returns
    /// `None` for SHA, and for a digest of another length.
    pub(crate) fn combine<'a>(
        algorithm: ChecksumAlgorithm,
        parts: impl Iterator<Item = (&'a [u8], u64)>,
    ) -> Option<Self> {
        let (shifts, digest_bytes, mut whole) = (CrcShifts::new(algorithm)?, algorithm.digest_bytes(), 0);
        for (digest, bytes) in parts {
            if digest.len() != digest_bytes {
                return None;
            }
            let crc = digest.iter().fold(0, |crc, byte| crc << 8 | u64::from(*byte));
            whole = shifts.shift(whole, bytes) ^ crc;
        }
        Some(Self { algorithm, digest: crc_digest(whole, digest_bytes) })
    }
}

/// Factors that move a CRC past the bytes that follow. `crc_fast::checksum_combine` computes them again for each
/// part, as matrices, which would block a thread of the runtime for an upload of 10,000 parts.
///
/// Polynomials are reflected, like the CRCs: the highest bit is the coefficient of x^0.
struct CrcShifts {
    polynomial: u64,
    /// The polynomial 1.
    one: u64,
    /// Item `n` is x^(8 * 2^n), modulo `polynomial`.
    factors: Vec<u64>,
}

impl CrcShifts {
    fn new(algorithm: ChecksumAlgorithm) -> Option<Self> {
        let (polynomial, one) = match algorithm {
            ChecksumAlgorithm::Crc32 => (0xedb8_8320, 1 << 31),
            ChecksumAlgorithm::Crc32c => (0x82f6_3b78, 1 << 31),
            ChecksumAlgorithm::Crc64Nvme => (0x9a6c_9329_ac4b_c9b5, 1 << 63),
            ChecksumAlgorithm::Sha1 | ChecksumAlgorithm::Sha256 => return None,
        };
        let mut shifts = Self { polynomial, one, factors: Vec::new() };
        let squares = std::iter::successors(Some(one >> 8), |factor| Some(shifts.multiply(*factor, *factor)));
        shifts.factors = squares.take(u64::BITS as usize).collect();
        Some(shifts)
    }

    fn shift(&self, crc: u64, bytes: u64) -> u64 {
        let factors = self.factors.iter().enumerate().filter(|(bit, _)| bytes >> bit & 1 == 1);
        factors.fold(crc, |crc, (_, factor)| self.multiply(crc, *factor))
    }

    fn multiply(&self, left: u64, mut right: u64) -> u64 {
        let (mut product, mut term) = (0, self.one);
        while term != 0 {
            product ^= if left & term == 0 { 0 } else { right };
            right = (right >> 1) ^ ((right & 1) * self.polynomial);
            term >>= 1;
        }
        product
    }
}

fn crc_digest(crc: u64, digest_bytes: usize) -> Vec<u8> {
    crc.to_be_bytes().into_iter().skip(8 - digest_bytes).collect()
}

/// Algorithm of a [`BodyHasher`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HashKind {
    Md5,
    Sha512,
    Checksum(ChecksumAlgorithm),
}

/// Hash of the bytes so far.
pub(crate) struct BodyHasher {
    kind: HashKind,
    state: HashState,
}

enum HashState {
    Md5(Md5Stream),
    Sha(Box<digest::Context>),
    /// With the length of the digest in bytes.
    Crc(Box<crc_fast::Digest>, usize),
}

impl BodyHasher {
    pub(crate) fn new(kind: HashKind) -> Self {
        let sha = |algorithm| HashState::Sha(Box::new(digest::Context::new(algorithm)));
        let state = match kind {
            HashKind::Md5 => HashState::Md5(Md5Stream::default()),
            HashKind::Sha512 => sha(&digest::SHA512),
            HashKind::Checksum(algorithm) => {
                let crc =
                    |crc| HashState::Crc(Box::new(crc_fast::Digest::new(crc)), algorithm.digest_bytes());
                match algorithm {
                    ChecksumAlgorithm::Crc32 => crc(CrcAlgorithm::Crc32IsoHdlc),
                    ChecksumAlgorithm::Crc32c => crc(CrcAlgorithm::Crc32Iscsi),
                    ChecksumAlgorithm::Crc64Nvme => crc(CrcAlgorithm::Crc64Nvme),
                    ChecksumAlgorithm::Sha1 => sha(&digest::SHA1_FOR_LEGACY_USE_ONLY),
                    ChecksumAlgorithm::Sha256 => sha(&digest::SHA256),
                }
            }
        };
        Self { kind, state }
    }

    pub(crate) fn kind(&self) -> HashKind {
        self.kind
    }

    /// Returns the state of an MD5, which can be hashed together with others.
    pub(crate) fn as_md5(&mut self) -> Option<&mut Md5Stream> {
        if let HashState::Md5(stream) = &mut self.state { Some(stream) } else { None }
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        match &mut self.state {
            HashState::Md5(hasher) => hasher.update(bytes),
            HashState::Sha(hasher) => hasher.update(bytes),
            HashState::Crc(hasher, _) => crc_fast::Digest::update(hasher, bytes),
        }
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        match self.state {
            HashState::Md5(hasher) => hasher.finish().to_vec(),
            HashState::Sha(hasher) => hasher.finish().as_ref().to_vec(),
            HashState::Crc(hasher, bytes) => crc_digest(crc_fast::Digest::finalize(&hasher), bytes),
        }
    }
}

/// Decodes `N` bytes. Only digits in lower case are accepted, so that each value has one form.
pub(crate) fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).ok()?;
    (!text.bytes().any(|digit| digit.is_ascii_uppercase())).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::ChecksumAlgorithm::{Crc32, Crc32c, Crc64Nvme, Sha1, Sha256};
    use super::*;

    fn checksum(algorithm: ChecksumAlgorithm, content: &[u8]) -> Checksum {
        Checksum::of_parts(algorithm, [content].into_iter())
    }

    /// Catches: another variant of a CRC; a digest in the wrong byte order.
    #[test]
    fn algorithms_give_their_published_check_values() {
        for (algorithm, expected) in [
            (Crc32, "cbf43926"),
            (Crc32c, "e3069283"),
            (Crc64Nvme, "ae8b14860a799888"),
            (Sha1, "f7c3bc1d808e04732adf679965ccc34ca7ae3441"),
            (Sha256, "15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225"),
        ] {
            let checksum = checksum(algorithm, b"123456789");
            assert_eq!(hex::encode(&checksum.digest), expected);
            assert_eq!(Checksum::parse(algorithm, &checksum.to_base64()), Some(checksum));
            assert_eq!(Checksum::parse(algorithm, "AAAA"), None);
            assert_eq!(ChecksumAlgorithm::parse(&algorithm.name().to_lowercase()), Some(algorithm));
        }
    }

    /// Catches: a wrong polynomial; a part without bytes that changes the CRC.
    #[test]
    fn combined_crc_is_that_of_the_whole_content() {
        let mut random = StdRng::seed_from_u64(1);
        let parts =
            [70_001, 0, 1, 65_535, 4_096].map(|bytes| Vec::from_iter((0..bytes).map(|_| random.random())));
        for algorithm in ChecksumAlgorithm::ALL {
            let digests = parts.each_ref().map(|part| (checksum(algorithm, part).digest, part.len() as u64));
            let combined =
                Checksum::combine(algorithm, digests.iter().map(|(crc, bytes)| (&crc[..], *bytes)));
            let is_crc = ![Sha1, Sha256].contains(&algorithm);
            assert_eq!(combined, is_crc.then(|| checksum(algorithm, &parts.concat())));
        }
        assert_eq!(Checksum::combine(Crc32, [(&[0; 8][..], 1)].into_iter()), None);
    }

    /// Catches: a length that is cut to 32 bits.
    #[test]
    fn long_parts_combine_as_in_the_library() {
        let parts = [(&[1, 2, 3, 4, 5, 6, 7, 8][..], 9), (&[0, 0, 0, 0, 0, 0, 0, 7][..], 5 << 30)];
        let expected = crc_fast::checksum_combine(CrcAlgorithm::Crc64Nvme, 0x0102_0304_0506_0708, 7, 5 << 30);
        assert_eq!(Checksum::combine(Crc64Nvme, parts.into_iter()).unwrap().digest, expected.to_be_bytes());
    }

    #[test]
    fn hexadecimal_text_has_one_form() {
        assert_eq!(from_hex("09af"), Some([9, 0xaf]));
        assert_eq!(["09aF", "09a", "09af0", "09af00", "+9af", ""].map(from_hex::<2>), [None; 6]);
    }
}
