//! Checksums in the trailer of a chunked HTTP body. The header `Trailer` must name them, so that the body is hashed on its way.

use axum::http::HeaderMap;
use axum::http::header::TRAILER;

use super::checksum::{BodyHasher, ChecksumAlgorithm, HashKind};
use super::coding::{BodyChecksum, CHECKSUM_LISTS, CONTENT_MD5, CodingError};

/// Hashes of a body, for the checksums that its trailer will have.
#[derive(Default)]
pub(super) struct TrailerCheck(Vec<BodyHasher>);

impl TrailerCheck {
    pub(super) fn new(headers: &HeaderMap) -> Self {
        let mut kinds = Vec::new();
        for name in
            headers.get_all(TRAILER).iter().flat_map(|list| list.to_str().unwrap_or_default().split(','))
        {
            let name = name.trim().to_ascii_lowercase();
            let needed = match ChecksumAlgorithm::of_header(&name) {
                Some(algorithm) => vec![HashKind::Checksum(algorithm)],
                None if name == CONTENT_MD5 => vec![HashKind::Md5],
                // A list names its algorithms only in the trailer.
                None if CHECKSUM_LISTS.contains(&&*name) => {
                    let checksums = ChecksumAlgorithm::ALL.map(HashKind::Checksum);
                    [&checksums[..], &[HashKind::Md5, HashKind::Sha512]].concat()
                }
                None => continue,
            };
            kinds.retain(|kind| !needed.contains(kind));
            kinds.extend(needed);
        }
        Self(kinds.into_iter().map(BodyHasher::new).collect())
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.0.iter_mut().for_each(|hasher| hasher.update(bytes));
    }

    pub(super) fn verify(self, trailer: &HeaderMap) -> Result<(), CodingError> {
        let digests: Vec<_> = self.0.into_iter().map(|hasher| (hasher.kind(), hasher.finish())).collect();
        for checksum in BodyChecksum::all_in(trailer)? {
            let Some((_, digest)) = digests.iter().find(|(kind, _)| *kind == checksum.kind()) else {
                return Err(CodingError::malformed(
                    "the trailer has a checksum that the header Trailer does not name",
                ));
            };
            checksum.compare(digest)?;
        }
        Ok(())
    }
}
