//! Key files, for encrypted backups and cold files.

use std::io::ErrorKind;
use std::path::Path;

use kv_objects::KeyRing;

use crate::exit::{Exit, Failure};
use crate::local;

/// Returns the contents of a key file in UTF-8, and its keys.
///
/// # Errors
/// The file cannot be read, or is no key file.
pub fn read(path: &Path) -> Result<(Vec<u8>, KeyRing), Failure> {
    let invalid = |why: String| Failure::new(Exit::Usage, why).of(format!("key file {}", path.display()));
    let contents = local::read_up_to(path, KeyRing::FILE_BYTES_MAX)
        .map_err(|error| match error.kind() {
            ErrorKind::NotFound => {
                invalid(format!("{error}; restore your copy, or create the first one with `kvadmin key new`"))
            }
            _ => invalid(error.to_string()),
        })?
        .ok_or_else(|| invalid(format!("is longer than {} bytes", KeyRing::FILE_BYTES_MAX)))?;
    let contents = encoding_rs::UTF_8.decode(&contents).0.into_owned().into_bytes();
    let keys = KeyRing::parse(&contents).map_err(invalid)?;
    Ok((contents, keys))
}

/// Returns the keys in the file that an option names, if it names one.
///
/// # Errors
/// See [`read`].
pub fn keys_in(path: Option<&Path>) -> Result<Option<KeyRing>, Failure> {
    path.map(|path| Ok(read(path)?.1)).transpose()
}
