//! Encryption of what leaves the machine. `docs/dev/format/encryption.md` has the formats.
//!
//! A [`KeyRing`] has the keys of a key file. [`StreamWriter`] encrypts one object, and [`KeyRing::decrypt`] decrypts it.
//! [`EncryptedObjects`] does both for cold files, and reads any range of them.
//!
//! Invariants
//! 1. Each stream has a key of its own, from a salt of the system's generator. No caller can choose salt or nonce.
//! 2. No byte is returned before the tag of its piece is verified.
//! 3. No error or debug text has a key, only its id.

mod keys;
mod objects;
mod stream;

pub use keys::{EncryptionKey, KeyRing};
pub use objects::EncryptedObjects;
pub use stream::{StreamWriter, plain_length};

/// Returns random bytes from the operating system.
fn random<const N: usize>() -> std::io::Result<[u8; N]> {
    let bytes = ring::rand::generate(&ring::rand::SystemRandom::new());
    bytes.map(|bytes| bytes.expose()).map_err(|_| std::io::Error::other("the system gives no random numbers"))
}
