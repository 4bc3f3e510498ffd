//! Errors of the manifest. The messages tell the operator what to do.

use std::io;
use std::path::{Path, PathBuf};

use crate::state::InvalidEdit;

/// Reason why a manifest cannot be created, opened, read or extended.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// The directory holds no data yet.
    #[error("{} holds no data yet (no CURRENT, no tables, no segments)", dir.display())]
    Missing {
        /// The data directory.
        dir: PathBuf,
    },
    /// [`crate::Manifest::create`] was called for a directory that contains data.
    #[error("{} already holds data: open it, or name an empty directory", dir.display())]
    Exists {
        /// The data directory.
        dir: PathBuf,
    },
    /// `CURRENT` is missing, but other files exist: the directory is damaged, not empty.
    #[error(
        "{} has no CURRENT although it holds {found}: the directory lost a file and is not empty; nothing \
         was changed. See `kvadmin check --data-dir {}`. `kvadmin repair` copies all that is left to a new directory; \
         you can also restore a backup, or replace the node if its cluster has other members", dir.display(), dir.display()
    )]
    LostCurrent {
        /// The data directory.
        dir: PathBuf,
        /// Name of a file that proves that the directory contains data.
        found: String,
    },
    /// The contents of `CURRENT` or of a manifest are not the ones that were written.
    #[error(
        "{} is damaged at offset {offset}: {why}; nothing was changed. See `kvadmin check --data-dir {}`, \
         and restore the directory from a backup or from the other nodes",
        file.display(), data_dir(file)
    )]
    Corruption {
        /// The damaged file.
        file: PathBuf,
        /// Offset of the damage in the file.
        offset: u64,
        /// Description of the damage.
        why: String,
    },
    /// A newer version of this program wrote the file.
    #[error("{what} of {file} is newer than this program's {known}: upgrade kvnode")]
    Newer {
        /// The part that is too new (`format version 7`).
        what: String,
        /// Name of the file.
        file: String,
        /// Newest version, or highest edit kind, that this program knows.
        known: u32,
    },
    /// The change-set breaks a rule, which is a bug of the caller. Nothing was written.
    #[error("refused before anything was written: {0}")]
    InvalidEdit(#[from] InvalidEdit),
    /// An earlier write or sync failed. Until the manifest is opened again, it is unknown which part of the
    /// data is on the disk.
    #[error("the manifest accepts no change-sets after an error: {why}; restart the node")]
    Poisoned {
        /// The first error.
        why: String,
    },
    /// The file system returned an error. The message names the operation and the path.
    #[error("{0}; acknowledged data is kept: check the disk, then start the node again")]
    Io(#[from] io::Error),
}

impl ManifestError {
    pub(crate) fn corruption(file: &Path, offset: u64, why: impl Into<String>) -> Self {
        Self::Corruption { file: file.to_path_buf(), offset, why: why.into() }
    }
}

/// Returns the file's directory, for the command line in a message.
fn data_dir(file: &Path) -> String {
    match file.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir.display().to_string(),
        _ => ".".to_string(),
    }
}
