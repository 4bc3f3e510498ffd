//! Encrypts cold files below the engine, which sees only plain bytes and lengths.
//!
//! ```text
//! HOME/OBJECT    a stream, with OBJECT as its context: so a copy in another home stays valid
//! keys/ID        empty; written before this key encrypts an object, and before the first home
//! ```
//! Holds and claims stay plain. They have only paths and numbers, and the commands that tidy them need no key.
//!
//! Invariants
//! 1. A location is either encrypted or plain. So a node without a key file uses this type, too.
//! 2. A failure that a missing key can explain is `Denied`, never damage: healing would fetch all cold values again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kv_vfs::{
    OBJECT_PART_BYTES, ObjectEntry, ObjectError, ObjectErrorKind, ObjectUpload, Objects, Patience, Yielder,
};

use super::keys::{EncryptionKey, KeyRing};
use super::stream::{HEADER, StreamCipher, StreamWriter, piece_of, plain_length, stored_range};

/// Folder with the ids of all keys that have encrypted objects.
const KEYS: &str = "keys";
/// First bytes of a segment file.
const PLAIN_START: &[u8] = b"KVSEGMNT";
/// Maximum number of objects whose headers are remembered. Each needs about 200 bytes.
const HEADERS_MAX: usize = 1 << 16;

/// Object storage whose cold files are encrypted, if there are keys.
#[derive(Debug)]
pub struct EncryptedObjects {
    stored: Arc<dyn Objects>,
    keys: Option<KeyRing>,
    /// True once the location has suited the keys.
    is_admitted: AtomicBool,
    /// Headers that have decrypted a piece, by the name of their object. Each saves a request.
    headers: Mutex<BTreeMap<String, VerifiedHeader>>,
}

#[derive(Clone, Copy, Debug)]
struct VerifiedHeader {
    bytes: [u8; HEADER],
    /// Position of the object's key in the key file.
    key: usize,
}

/// Returns true for a name of 16 hexadecimal digits, as homes and keys have.
fn is_number(name: &str) -> bool {
    name.len() == 16 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the context of a cold file; `None` for other objects.
fn context_of(name: &str) -> Option<&[u8]> {
    let (home, object) = name.split_once('/')?;
    (home != KEYS && !object.contains('/')).then_some(object.as_bytes())
}

impl EncryptedObjects {
    /// Wraps a store. Without `keys`, objects stay plain, and an encrypted location is refused. Sends no request.
    #[must_use]
    pub fn new(stored: Arc<dyn Objects>, keys: Option<KeyRing>) -> Self {
        Self { stored, keys, is_admitted: AtomicBool::new(false), headers: Mutex::default() }
    }

    fn headers(&self) -> MutexGuard<'_, BTreeMap<String, VerifiedHeader>> {
        self.headers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the keys and the context, if this object is encrypted.
    fn encryption_of<'a>(&'a self, name: &'a str) -> Option<(&'a KeyRing, &'a [u8])> {
        self.keys.as_ref().zip(context_of(name))
    }

    fn denied(&self, cause: String) -> ObjectError {
        ObjectError { kind: ObjectErrorKind::Denied, request: format!("use {}", self.stored.url()), cause }
    }

    fn missing_keys(&self, ids: &[String]) -> ObjectError {
        self.denied(format!(
            "objects there are encrypted with the key {}: name a file that has it in cold.key_file (kvadmin: \
             --cold-key-file)",
            ids.join(" or ")
        ))
    }

    fn plain_objects(&self) -> ObjectError {
        self.denied(format!(
            "objects there are not encrypted, or the folder `{KEYS}` is lost: read plain ones without a key file, and \
             choose a new path for encrypted ones; see docs/cold.md"
        ))
    }

    /// Returns the ids of the location's keys. Fails if it is plain and there are keys, or if none of its keys is there.
    fn check_location(&self) -> Result<Vec<String>, ObjectError> {
        let names = self.stored.list(KEYS)?.into_iter().map(|entry| entry.name);
        let listed: Vec<String> = names.filter(|name| is_number(name)).collect();
        if listed.is_empty() && self.keys.is_some() {
            let top = self.stored.list("")?;
            // Another node may have written its key, and then its first object, since the listing above.
            if top.iter().any(|entry| is_number(&entry.name)) && top.iter().all(|entry| entry.name != KEYS) {
                return Err(self.plain_objects());
            }
        }
        let is_held = |id: &String| self.keys.as_ref().is_some_and(|keys| keys.has(id));
        if !listed.is_empty() && !listed.iter().any(is_held) {
            return Err(self.missing_keys(&listed));
        }
        self.is_admitted.store(true, Ordering::Relaxed);
        Ok(listed)
    }

    /// Checks the location, unless that has succeeded before.
    fn admit(&self) -> Result<(), ObjectError> {
        if self.is_admitted.load(Ordering::Relaxed) { Ok(()) } else { self.check_location().map(drop) }
    }

    /// Prepares the write of an object. Returns its stream, if it is encrypted.
    fn begin_write(&self, name: &str, expected_bytes: usize) -> Result<Option<StreamWriter>, ObjectError> {
        let context = context_of(name);
        if context.is_none() && self.keys.is_none() {
            return self.admit().map(|()| None);
        }
        // Another node may have made the first write since the last check, with or without a key.
        let listed = self.check_location()?;
        let Some(key) = self.keys.as_ref().map(KeyRing::first) else { return Ok(None) };
        // A hold or a claim creates a home, too. Without any key beside it, the location would count as plain.
        if listed.is_empty() || (context.is_some() && !listed.iter().any(|id| id == key.id())) {
            self.stored.put(&format!("{KEYS}/{}", key.id()), &[])?;
        }
        let Some(context) = context else { return Ok(None) };
        self.headers().remove(name);
        StreamWriter::new(key, context, expected_bytes)
            .map(Some)
            .map_err(|error| self.denied(error.to_string()))
    }

    /// Reads stored bytes. The check of the location follows the read, because a listing may wait longer than `patience`.
    fn get_stored(&self, name: &str, range: Range<u64>, patience: Patience) -> Result<Vec<u8>, ObjectError> {
        let answer = self.stored.get(name, range, patience);
        if answer.as_ref().err().is_none_or(|error| error.kind == ObjectErrorKind::NotFound) {
            self.admit()?;
        }
        answer
    }

    /// Returns the header of an object, as far as it has one. Fails if the object is plain.
    fn header_of(&self, name: &str, patience: Patience) -> Result<Vec<u8>, ObjectError> {
        let header = self.get_stored(name, 0..HEADER as u64, patience)?;
        if header.starts_with(PLAIN_START) { Err(self.plain_objects()) } else { Ok(header) }
    }

    /// Returns the cipher of an object, of which `stored` has the bytes from the start of `piece` on; `None` if the object
    /// is damaged.
    fn cipher_of(
        &self,
        name: &str,
        stored: &[u8],
        piece: u64,
        patience: Patience,
    ) -> Result<Option<StreamCipher>, ObjectError> {
        let Some((keys, context)) = self.encryption_of(name) else { return Ok(None) };
        let known = self.headers().get(name).copied();
        if let Some(VerifiedHeader { bytes, key }) = known {
            return Ok(keys.all().nth(key).and_then(|key| StreamCipher::new(key, &bytes, context)));
        }
        let header = match stored.first_chunk::<HEADER>() {
            Some(header) if piece == 0 && !header.starts_with(PLAIN_START) => Some(*header),
            _ => self.header_of(name, patience)?.first_chunk().copied(),
        };
        let Some(header) = header else { return Ok(None) };
        let if_it_opens = |(position, key): (usize, &EncryptionKey)| {
            let cipher = StreamCipher::new(key, &header, context)?;
            cipher.opens_first_piece(stored, piece).then_some((position, cipher))
        };
        let Some((key, cipher)) = keys.all().enumerate().find_map(if_it_opens) else {
            let mut missing = self.check_location()?;
            missing.retain(|id| !keys.has(id));
            return if missing.is_empty() { Ok(None) } else { Err(self.missing_keys(&missing)) };
        };
        let mut headers = self.headers();
        if headers.len() >= HEADERS_MAX {
            headers.pop_first();
        }
        headers.insert(name.to_owned(), VerifiedHeader { bytes: header, key });
        Ok(Some(cipher))
    }
}

impl Objects for EncryptedObjects {
    fn url(&self) -> String {
        self.stored.url()
    }

    /// If a piece is damaged, returns the bytes before it. The engine treats them like wrong bytes.
    fn get(&self, name: &str, range: Range<u64>, patience: Patience) -> Result<Vec<u8>, ObjectError> {
        if self.encryption_of(name).is_none() {
            return self.get_stored(name, range, patience);
        }
        let mut bytes = self.get_stored(name, stored_range(&range), patience)?;
        if bytes.is_empty() {
            return Ok(bytes);
        }
        let Some(cipher) = self.cipher_of(name, &bytes, piece_of(range.start), patience)? else {
            return Ok(Vec::new());
        };
        cipher.decrypt(&mut bytes, range);
        Ok(bytes)
    }

    fn put(&self, name: &str, bytes: &[u8]) -> Result<(), ObjectError> {
        let Some(mut stream) = self.begin_write(name, bytes.len())? else {
            return self.stored.put(name, bytes);
        };
        stream.write(bytes);
        self.stored.put(name, &stream.finish())
    }

    fn upload(&self, name: &str) -> Result<Box<dyn ObjectUpload>, ObjectError> {
        let stream = self.begin_write(name, OBJECT_PART_BYTES + Yielder::BYTES)?;
        let parts = self.stored.upload(name)?;
        Ok(match stream {
            Some(stream) => Box::new(EncryptedUpload { stream, parts }),
            None => parts,
        })
    }

    fn size(&self, name: &str) -> Result<u64, ObjectError> {
        self.admit()?;
        let bytes = self.stored.size(name)?;
        if self.encryption_of(name).is_none() {
            return Ok(bytes);
        }
        // A node that knows no keys, or did not see one yet, may have written a plain object. Its length would seem wrong.
        if !self.headers().contains_key(name) {
            self.header_of(name, Patience::Background)?;
        }
        Ok(plain_length(bytes))
    }

    fn list(&self, folder: &str) -> Result<Vec<ObjectEntry>, ObjectError> {
        self.admit()?;
        let mut entries = self.stored.list(folder)?;
        for entry in &mut entries {
            if self.encryption_of(&format!("{folder}/{}", entry.name)).is_some() {
                entry.bytes = entry.bytes.map(plain_length);
            }
        }
        Ok(entries)
    }

    fn copy(&self, from: &str, to: &str) -> Result<(), ObjectError> {
        self.admit()?;
        self.headers().remove(to);
        self.stored.copy(from, to)
    }

    fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.admit()?;
        self.headers().remove(name);
        self.stored.delete(name)
    }

    fn interrupt(&self) {
        self.stored.interrupt();
    }
}

/// Upload of a stream. The tags shift the bounds of the parts, so it keeps the bytes that exceed each one.
#[derive(Debug)]
struct EncryptedUpload {
    stream: StreamWriter,
    parts: Box<dyn ObjectUpload>,
}

impl ObjectUpload for EncryptedUpload {
    fn write_part(&mut self, part: Vec<u8>) -> Result<(), ObjectError> {
        for plain in Yielder::pieces(&part) {
            self.stream.write(plain);
            if let Some(full) = self.stream.take(OBJECT_PART_BYTES) {
                self.parts.write_part(full)?;
            }
        }
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<(), ObjectError> {
        let Self { stream, mut parts } = *self;
        parts.write_part(stream.finish())?;
        parts.finish()
    }
}
