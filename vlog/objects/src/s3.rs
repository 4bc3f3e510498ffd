//! Client for S3. It differs from that of the library only in that it yields the processor during uploads.

use std::sync::Arc;

use kv_vfs::Yielder;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{
    CryptoProvider, DigestAlgorithm, DigestContext, HmacContext, Signer, SigningAlgorithm,
};
use object_store::{Error, Result};
use ring::{digest, hmac};

use crate::upload::YieldingConnector;

/// Prepares requests to the bucket of `url`. Ignores the settings of other providers.
pub(crate) fn client<'a>(url: &str, settings: impl Iterator<Item = (&'a str, &'a str)>) -> Result<AmazonS3> {
    let known = settings.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value)));
    let builder = AmazonS3Builder::new()
        .with_url(url)
        .with_crypto_provider(Arc::new(YieldingCrypto))
        .with_http_connector(YieldingConnector);
    known.fold(builder, |builder, (name, value)| builder.with_config(name, value)).build()
}

/// Yields the processor while it computes the checksum of an upload. One part takes 5 ms or more, which short calls of
/// clients would have to wait for.
#[derive(Debug)]
struct YieldingCrypto;

impl CryptoProvider for YieldingCrypto {
    fn digest(&self, algorithm: DigestAlgorithm) -> Result<Box<dyn DigestContext>> {
        require_sha256(&algorithm)?;
        Ok(Box::new(Running { state: digest::Context::new(&digest::SHA256), result: Vec::new() }))
    }

    fn hmac(&self, algorithm: DigestAlgorithm, secret: &[u8]) -> Result<Box<dyn HmacContext>> {
        require_sha256(&algorithm)?;
        let state = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret));
        Ok(Box::new(Running { state, result: Vec::new() }))
    }

    fn sign(&self, algorithm: SigningAlgorithm, _: &[u8]) -> Result<Box<dyn Signer>> {
        Err(not_for_s3(&algorithm))
    }
}

fn require_sha256(algorithm: &DigestAlgorithm) -> Result<()> {
    if *algorithm == DigestAlgorithm::Sha256 { Ok(()) } else { Err(not_for_s3(algorithm)) }
}

fn not_for_s3(algorithm: &dyn std::fmt::Debug) -> Error {
    Error::NotSupported { source: format!("S3 does not use {algorithm:?}").into() }
}

/// A computation, with the place for its result.
struct Running<T> {
    state: T,
    result: Vec<u8>,
}

impl DigestContext for Running<digest::Context> {
    fn update(&mut self, data: &[u8]) {
        Yielder::pieces(data).for_each(|piece| self.state.update(piece));
    }

    fn finish(&mut self) -> Result<&[u8]> {
        self.result = self.state.clone().finish().as_ref().to_vec();
        Ok(&self.result)
    }
}

impl HmacContext for Running<hmac::Context> {
    fn update(&mut self, data: &[u8]) {
        self.state.update(data);
    }

    fn finish(&mut self) -> Result<&[u8]> {
        self.result = self.state.clone().sign().as_ref().to_vec();
        Ok(&self.result)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The vectors are the long one of FIPS 180-2, which has several pieces, and the second one of RFC 4231.
    #[test]
    fn checksums_and_signatures_are_the_standard_ones() {
        let mut digest = YieldingCrypto.digest(DigestAlgorithm::Sha256).unwrap();
        digest.update(&vec![b'a'; 1_000_000]);
        assert_eq!(
            hex(digest.finish().unwrap()),
            "cdc76e5c9914fb9281a1c7e284d73e67f1809a48a497200e046d39ccc7112cd0"
        );
        let mut hmac = YieldingCrypto.hmac(DigestAlgorithm::Sha256, b"Jefe").unwrap();
        hmac.update(b"what do ya want for nothing?");
        assert_eq!(
            hex(hmac.finish().unwrap()),
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"
        );
    }
}
