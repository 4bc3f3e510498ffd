//! Object storage for commands that read cold files, or create a data directory with some.

use std::path::Path;
use std::sync::Arc;

use kv_lsm::cold::ColdOptions;
use kv_manifest::{DirectoryIdentity, names};
use kv_objects::{BlockingObjects, EncryptedObjects};
use kv_vfs::{IoMode, Objects, RealVfs, Vfs as _};

use crate::args::ColdUrl;
use crate::exit::Failure;
use crate::key_file;
use crate::offline::{OfflineDirectory, require_existing, require_outside};
use crate::progress::message;

/// Opens the object storage, if there is a URL.
///
/// # Errors
/// The settings in the environment or the key file are invalid, or the directory is missing, or is in a data directory.
pub fn open(cold: &ColdUrl) -> Result<Option<Arc<dyn Objects>>, Failure> {
    let Some(url) = &cold.url else { return Ok(None) };
    if let Some(directory) = url.directory() {
        require_existing(directory)?;
        require_outside(directory).map_err(|failure| failure.of("--cold"))?;
    }
    let keys = key_file::keys_in(cold.key_file.as_deref())?;
    Ok(Some(Arc::new(EncryptedObjects::new(Arc::new(BlockingObjects::open(url)?), keys))))
}

/// Returns the settings for a new data directory, which gets a new folder in the object storage.
///
/// # Errors
/// See [`open`].
pub fn for_new_directory(cold: &ColdUrl) -> Result<ColdOptions, Failure> {
    if let Some(directory) = cold.url.as_ref().and_then(kv_objects::StorageUrl::directory) {
        protect_new_files(directory);
    }
    Ok(ColdOptions {
        objects: open(cold)?,
        home: rand::random(),
        seed: rand::random(),
        ..ColdOptions::default()
    })
}

/// Closes the files that this process will create in a directory to other users, or says how to do that.
fn protect_new_files(directory: &Path) {
    let is_root = rustix::process::geteuid().is_root();
    // The node, which runs as that owner, could not read private files of root.
    if let Some(owner) = crate::local::owner(directory).filter(|owner| is_root && *owner != 0) {
        let path = directory.display();
        message(&format!(
            "the new cold files will belong to root: afterwards, run chown -R {owner} {path} and chmod o= {path}"
        ));
    } else {
        kv_objects::keep_new_files_private();
    }
}

/// Returns the variables with which a node uses this storage, each with a space after it.
pub fn node_settings(cold: &ColdUrl) -> String {
    let url = cold.url.iter().map(|url| format!("KVNODE_COLD_URL={url} "));
    url.chain(cold.key_file.iter().map(|file| format!("KVNODE_COLD_KEY_FILE={} ", file.display()))).collect()
}

/// Gives a new directory with cold files the number of their folder. Otherwise, its first start would copy all objects.
/// Returns the number of cold files.
///
/// # Errors
/// The manifest cannot be read, or the file cannot be written.
pub fn record_home(dir: &Path, home: u64) -> Result<usize, Failure> {
    let files = cold_files(dir)?;
    if files > 0 {
        write_identity(dir, home)?;
    }
    Ok(files)
}

/// Returns the number of cold files in a data directory.
///
/// # Errors
/// The manifest cannot be read.
pub fn cold_files(dir: &Path) -> Result<usize, Failure> {
    Ok(OfflineDirectory::open(dir)?.state().cold.files().count())
}

/// Gives a new directory the number of its home. Durable on return.
///
/// # Errors
/// The file cannot be written.
pub fn write_identity(dir: &Path, home: u64) -> Result<(), Failure> {
    let temporary = dir.join(names::temporary_name(names::DIRECTORY_IDENTITY));
    let file = RealVfs.create(&temporary, IoMode::Buffered)?;
    let recorded = DirectoryIdentity { number: home, copy_of: None, identity: RealVfs.identity(&temporary)? };
    file.write_at(recorded.to_string().as_bytes(), 0)?;
    file.sync_data()?;
    RealVfs.rename(&temporary, &dir.join(names::DIRECTORY_IDENTITY))?;
    Ok(RealVfs.sync_dir(dir)?)
}
