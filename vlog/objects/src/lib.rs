//! Object storage for backups and cold files: a directory, S3, Google Cloud Storage or Azure.
//!
//! [`StorageUrl`] is the location that a user gives. [`ObjectStorage`] makes the requests, with the settings in the
//! environment. [`BlockingObjects`] offers them to the engine as [`kv_vfs::Objects`]. A [`KeyRing`]
//! encrypts objects, and [`EncryptedObjects`] does so for the engine.
//!
//! Invariants
//! 1. A request fails after 60 s without progress, or after the [`kv_vfs::Patience`] of a read. A slow transfer is no
//!    error.
//! 2. A written object is durable on return, also in a directory.
//! 3. Only an answer of the store makes an object "not found". A missing bucket or directory is "denied", and the status
//!    404 without the code of a missing object is "unreachable".

mod blocking;
mod encryption;
mod error;
mod location;
mod s3;
mod storage;
#[cfg(test)]
mod tests;
mod upload;

pub use blocking::BlockingObjects;
pub use encryption::{EncryptedObjects, EncryptionKey, KeyRing, StreamWriter, plain_length};
pub use location::{InvalidStorage, StorageUrl};
pub use object_store::PutPayload;
pub use storage::{ObjectStorage, StoredObject};

/// Closes the files and folders that this process creates from now on to other users. The group keeps what the umask gives it.
///
/// The library that writes objects to a directory takes their modes from the umask, and has no other setting for them.
pub fn keep_new_files_private() {
    use rustix::fs::Mode;
    let before = rustix::process::umask(Mode::RWXG | Mode::RWXO);
    rustix::process::umask(before | Mode::RWXO);
}
