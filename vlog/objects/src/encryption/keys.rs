//! Key files, and the keys that are derived from each of their lines.

use std::{fmt, io};

use ring::{hkdf, hmac};

use super::stream::{HEADER, StreamCipher};

/// Length of a key in bytes.
const KEY_BYTES: usize = 32;
/// Length of the id of a key in bytes.
const ID_BYTES: usize = 8;

/// One key of a key file.
#[derive(Clone)]
pub struct EncryptionKey {
    id: String,
    bytes: [u8; KEY_BYTES],
    for_streams: [u8; KEY_BYTES],
    for_names: hmac::Key,
}

impl EncryptionKey {
    /// Returns a new random key, as a line of a key file.
    ///
    /// # Errors
    /// The system gives no random numbers.
    pub fn new_line() -> io::Result<String> {
        Ok(hex::encode(super::random::<KEY_BYTES>()?) + "\n")
    }

    fn parse(line: &[u8]) -> Option<Self> {
        let mut bytes = [0; KEY_BYTES];
        hex::decode_to_slice(line, &mut bytes).ok()?;
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, &[]).extract(&bytes);
        let derive = |purpose: &str| {
            let mut key = [0; KEY_BYTES];
            secret.expand(&[purpose.as_bytes()], hkdf::HKDF_SHA256).ok()?.fill(&mut key).ok()?;
            Some(key)
        };
        Some(Self {
            id: hex::encode(derive("kvnode key id")?.first_chunk::<ID_BYTES>()?),
            bytes,
            for_streams: derive("kvnode streams")?,
            for_names: hmac::Key::new(hmac::HMAC_SHA256, &derive("kvnode names")?),
        })
    }

    /// Returns 16 hexadecimal digits that name the key, and reveal nothing about it.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the key as its file has it.
    #[must_use]
    pub fn bytes(&self) -> [u8; KEY_BYTES] {
        self.bytes
    }

    /// Returns a hash of `text` that only the owners of the key can compute, for the name of an object.
    #[must_use]
    pub fn keyed_hash(&self, text: &str) -> u128 {
        let tag = hmac::sign(&self.for_names, text.as_bytes());
        tag.as_ref().iter().take(size_of::<u128>()).fold(0, |hash, byte| hash << 8 | u128::from(*byte))
    }

    pub(super) fn for_streams(&self) -> &[u8] {
        &self.for_streams
    }
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EncryptionKey").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The keys of a key file. The first one encrypts, and all decrypt.
#[derive(Clone, Debug)]
pub struct KeyRing {
    first: EncryptionKey,
    older: Vec<EncryptionKey>,
}

impl KeyRing {
    /// Maximum length of a key file in bytes: about 1,000 keys.
    pub const FILE_BYTES_MAX: u64 = 64 << 10;

    /// Parses the contents of a key file. Ignores empty lines, and those that begin with `#`.
    ///
    /// # Errors
    /// A line is no key, or there is none. The text names only the number of the line.
    pub fn parse(contents: &[u8]) -> Result<Self, String> {
        let lines = contents.split(|byte| *byte == b'\n');
        // An editor's byte order mark moves down with its line when a key is added.
        let lines = lines.map(|line| line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line).trim_ascii());
        let lines = (1..).zip(lines);
        let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with(b"#"));
        let mut keys = lines.map(|(number, line): (usize, _)| {
            EncryptionKey::parse(line).ok_or_else(|| {
                format!("line {number} is no key of 64 hexadecimal digits: name a file that `kvadmin key new` has written")
            })
        });
        let first = keys.next().ok_or("has no key: name a file that `kvadmin key new` has written")??;
        Ok(Self { first, older: keys.collect::<Result<_, _>>()? })
    }

    /// Returns the key that encrypts.
    #[must_use]
    pub fn first(&self) -> &EncryptionKey {
        &self.first
    }

    /// Returns all keys, the newest first.
    pub fn all(&self) -> impl Iterator<Item = &EncryptionKey> {
        [&self.first].into_iter().chain(&self.older)
    }

    /// Returns true if one of the keys has this id.
    #[must_use]
    pub fn has(&self, id: &str) -> bool {
        self.all().any(|key| key.id == id)
    }

    /// Decrypts a whole stream in place. Returns `None` if it is damaged, or has another context or key.
    #[must_use]
    pub fn decrypt(&self, context: &[u8], mut stream: Vec<u8>) -> Option<Vec<u8>> {
        let header = *stream.first_chunk::<HEADER>()?;
        let mut ciphers = self.all().filter_map(|key| StreamCipher::new(key, &header, context));
        let cipher = ciphers.find(|cipher| cipher.opens_first_piece(&stream, 0))?;
        cipher.decrypt(&mut stream, 0..u64::MAX).then_some(stream)
    }
}
