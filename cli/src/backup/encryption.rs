//! Names, parts and catalogues of encrypted backups. `docs/dev/format/encryption.md` has the format.
//!
//! Invariants
//! 1. Names depend only on key and contents. So a part is copied once, and a deleted one comes back under its name.
//! 2. The stream in a catalogue authenticates all of its other bytes, and its name. The catalogue names each part, and that
//!    name is the context of the part. So a writer of the target can change nothing unnoticed.
//! 3. A missing key is no damage.

use std::io;

use bytes::Bytes;
use kv_api::admin::BackupFile;
use kv_api::ranges::SpanSet;
use kv_api::transport::buffers::PooledBuffer;
use kv_objects::{KeyRing, PutPayload, StreamWriter};

use super::{Catalogue, FORMAT_ENCRYPTED, MissingPart, folder, object_name};
use crate::exit::{Exit, Failure};

/// Texts before and after the stream in the JSON of a catalogue. It is the last field.
const FIELD_START: &str = ",\"encrypted\":\"";
const FIELD_END: &str = "\"}";

/// The keys of an encrypted target.
#[derive(Debug)]
pub struct BackupCipher {
    keys: KeyRing,
}

impl BackupCipher {
    /// Encrypts with the first one of these keys, and decrypts with all.
    pub fn new(keys: KeyRing) -> Self {
        Self { keys }
    }

    /// Returns true if one of the keys has this id.
    pub fn has_key(&self, id: &str) -> bool {
        self.keys.has(id)
    }

    /// Replaces the identity of a file, which is a hash of some of its contents.
    pub fn hide_identity(&self, file: &mut BackupFile) {
        file.identity = (self.keys.first().keyed_hash(&folder(file)) >> u64::BITS) as u64;
    }

    /// Returns the name and the bytes of the object for a part. `checksum` is that of its `pieces`. Takes milliseconds.
    ///
    /// # Errors
    /// The system gives no random numbers.
    pub fn encrypt_part(
        &self,
        part: &MissingPart,
        checksum: &str,
        pieces: Vec<Bytes>,
    ) -> io::Result<(String, PutPayload)> {
        let key = self.keys.first();
        let hidden = key.keyed_hash(&object_name(&part.folder, part.number, checksum));
        let name = object_name(&part.folder, part.number, &format!("{hidden:032x}"));
        let mut stream = StreamWriter::new(key, name.as_bytes(), 0)?;
        let mut stored = Vec::new();
        // Each piece gets the memory of the one before it, so an encrypted part needs little more than a plain one.
        for piece in pieces {
            let mut buffer = PooledBuffer::with_capacity(stream.buffer_bytes(piece.len()));
            stream.write_into(&piece, &mut buffer);
            stored.push(buffer.freeze());
        }
        stored.push(stream.finish().into());
        Ok((name, stored.into_iter().filter(|bytes| !bytes.is_empty()).collect()))
    }

    /// Returns the plain bytes of the object `name`; `None` if it is damaged. Takes milliseconds.
    pub fn decrypt_part(&self, name: &str, stored: Bytes) -> Option<Bytes> {
        self.keys.decrypt(name.as_bytes(), stored.into()).map(Bytes::from)
    }

    /// Encodes a catalogue for the object `name`.
    ///
    /// # Errors
    /// The system gives no random numbers.
    pub fn encode(&self, name: &str, catalogue: &Catalogue) -> io::Result<Vec<u8>> {
        let key = self.keys.first();
        let mut public =
            Catalogue { format: FORMAT_ENCRYPTED, key_id: Some(key.id().into()), ..catalogue.clone() };
        let owned: Vec<SpanSet> =
            public.groups.iter_mut().map(|group| std::mem::take(&mut group.keys)).collect();
        let secret = serde_json::to_vec(&owned)?;
        let json = serde_json::to_string(&public)?;
        let start = json.strip_suffix('}').unwrap_or(&json);
        let mut stream = StreamWriter::new(key, context(name, start).as_bytes(), secret.len())?;
        stream.write(&secret);
        let stream = hex::encode(stream.finish());
        Ok(super::with_checksum(format!("{start}{FIELD_START}{stream}{FIELD_END}").into_bytes()))
    }

    /// Returns the keys of each group in an encoded catalogue; `None` if one of its bytes was changed.
    fn owned_keys(&self, name: &str, bytes: &[u8]) -> Option<Vec<SpanSet>> {
        let (_, document) = Catalogue::checked_document(bytes).ok()?;
        let (start, field) = str::from_utf8(document).ok()?.rsplit_once(FIELD_START)?;
        let stream = hex::decode(field.strip_suffix(FIELD_END)?).ok()?;
        serde_json::from_slice(&self.keys.decrypt(context(name, start).as_bytes(), stream)?).ok()
    }
}

/// Returns the context of the stream in the catalogue `name`. `start` is the JSON before the stream's field.
fn context(name: &str, start: &str) -> String {
    format!("{name}\n{start}")
}

/// Decodes the catalogue in the object `name` for a command that reads its parts.
///
/// # Errors
/// Those of [`Catalogue::decode`]; [`Exit::Error`] if `cipher` does not suit the catalogue; [`Exit::Corruption`] if an
/// encrypted one was changed.
pub fn decode(cipher: Option<&BackupCipher>, name: &str, bytes: &[u8]) -> Result<Catalogue, Failure> {
    let mut catalogue = Catalogue::decode(bytes)?;
    let Some(id) = &catalogue.key_id else {
        // Otherwise a writer of the target could put a backup with an administrator of its own there.
        let why = "the backup is not encrypted, so any writer of the target may have made it: if you trust it, leave out \
                   --key-file and KVADMIN_KEY_FILE";
        return if cipher.is_some() { Err(Failure::error(why)) } else { Ok(catalogue) };
    };
    let cipher = cipher.filter(|cipher| cipher.has_key(id)).ok_or_else(|| {
        Failure::error(format!(
            "the backup is encrypted with the key {id}: name a file that has it in --key-file"
        ))
    })?;
    let damage = |why| Failure::new(Exit::Corruption, why);
    let owned = cipher.owned_keys(name, bytes);
    let owned =
        owned.ok_or_else(|| damage("the catalogue was changed or renamed: it cannot be decrypted".into()))?;
    catalogue.groups.iter_mut().zip(owned).for_each(|(group, keys)| group.keys = keys);
    if !catalogue.groups.is_empty() {
        catalogue.check_owners().map_err(damage)?;
    }
    Ok(catalogue)
}

#[cfg(test)]
mod tests {
    use kv_api::admin::PinnedBackup;
    use kv_api::ranges::KeySpan;

    use super::*;
    use crate::backup::GroupBackup;

    /// Catches: bytes that are lost or repeated where a piece from the node ends within a piece of the stream, or at its end.
    #[test]
    fn a_part_decrypts_wherever_its_pieces_end() {
        let cipher = BackupCipher::new(KeyRing::parse(&[b'1'; 64]).unwrap());
        let plain: Bytes = (0..200_000u32).map(|at| (at % 251) as u8).collect();
        for length in [1_000, 16_327, 16_328, 16_329, 16_368, 16_384, 70_000, 200_000] {
            for plain in [plain.clone(), plain.slice(..length)] {
                let bytes = plain.len() as u64;
                let part = MissingPart { file: "a".into(), folder: "a".into(), number: 0, offset: 0, bytes };
                let pieces = plain.chunks(length).map(Bytes::copy_from_slice).collect();
                let (name, stored) = cipher.encrypt_part(&part, "sum", pieces).unwrap();
                assert_eq!(
                    cipher.decrypt_part(&name, stored.into()),
                    Some(plain),
                    "pieces of {length} bytes"
                );
            }
        }
    }

    /// Catches: the bounds of ranges, which are names of keys, in the readable part of a catalogue; groups that lose them.
    #[test]
    fn only_the_key_shows_the_ranges_of_groups() {
        let single = Catalogue::new("b".into(), 1, &PinnedBackup::default(), vec![]);
        let store = |owned: [SpanSet; 2]| {
            let group = |(group, keys)| GroupBackup { group, keys, catalogue: single.clone() };
            Catalogue::of_store((1..).zip(owned).map(group).collect())
        };
        let moved = SpanSet::from(KeySpan::prefix(b"secret"));
        let whole = store([moved.complement(), moved.clone()]);
        let cipher = BackupCipher::new(KeyRing::parse(&[b'1'; 64]).unwrap());
        let bytes = cipher.encode("backups/b", &whole).unwrap();
        assert_eq!(Catalogue::decode(&bytes).unwrap().groups, store(Default::default()).groups);
        assert_eq!(decode(Some(&cipher), "backups/b", &bytes).unwrap().groups, whole.groups);
        let incomplete = cipher.encode("backups/b", &store([SpanSet::default(), moved])).unwrap();
        assert_eq!(decode(Some(&cipher), "backups/b", &incomplete).unwrap_err().exit, Exit::Corruption);
    }
}
