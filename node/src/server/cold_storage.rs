//! Opens the object storage for cold files, with its keys.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use kv_objects::{BlockingObjects, EncryptedObjects, KeyRing};
use kv_vfs::{Objects, RealVfs, Vfs as _};

use crate::config::Settings;
use crate::process::ExitError;

/// Returns the storage that the engine uses: `given`, or else that of `cold.url`. Sends no request.
pub(super) fn open(
    given: Option<Arc<dyn Objects>>,
    settings: &Settings,
) -> Result<Option<Arc<dyn Objects>>, ExitError> {
    let stored: Arc<dyn Objects> = match (given, &settings.cold.url) {
        (Some(given), _) => given,
        (None, Some(url)) => Arc::new(
            BlockingObjects::open(url).map_err(|error| ExitError::config(format!("cold.url: {error}")))?,
        ),
        (None, None) => return Ok(None),
    };
    let keys = configured_keys(settings)?;
    match &keys {
        Some(keys) => tracing::info!("new cold files are encrypted with the key {}", keys.first().id()),
        None if settings.s3.disks_are_encrypted => tracing::warn!(
            "s3.disks_are_encrypted is set, but cold files are not encrypted, unless their storage does it: see \
             cold.key_file in docs/cold.md"
        ),
        None => {}
    }
    Ok(Some(Arc::new(EncryptedObjects::new(stored, keys))))
}

/// Checks the key file of the cold files, as a start does.
///
/// # Errors
/// The file cannot be read, or is no key file.
pub fn check_cold_keys(settings: &Settings) -> Result<(), ExitError> {
    if settings.cold.url.is_some() {
        configured_keys(settings)?;
    }
    Ok(())
}

fn configured_keys(settings: &Settings) -> Result<Option<KeyRing>, ExitError> {
    let keys = settings.cold.key_file.as_deref().map(read_keys).transpose();
    keys.map_err(|why| ExitError::config(format!("cold.key_file: {why}")))
}

pub(super) fn read_keys(file: &Path) -> Result<KeyRing, String> {
    let contents = RealVfs.read_all(file, KeyRing::FILE_BYTES_MAX).map_err(|error| match error.kind() {
        ErrorKind::NotFound => {
            format!("{error}; restore your copy, or create the first one with `kvadmin key new`")
        }
        _ => error.to_string(),
    })?;
    let (text, ..) = encoding_rs::UTF_8.decode(&contents);
    KeyRing::parse(text.as_bytes()).map_err(|why| format!("{}: {why}", file.display()))
}
