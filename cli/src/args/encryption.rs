//! Arguments of the commands on key files.

use std::path::PathBuf;

use clap::Subcommand;

/// Commands for the keys that encrypt backups and cold files.
#[derive(Debug, Subcommand)]
pub enum KeyFileAction {
    /// Create a key file, or add a key at its top. The first key encrypts, and all decrypt.
    ///
    /// Keep a copy of the file: if you lose a key, you lose all data that it encrypts.
    New {
        /// The key file. Only its owner can read a new one.
        file: PathBuf,
    },
    /// Print the ids of the keys in a file, the newest first.
    List {
        /// The key file.
        file: PathBuf,
    },
}
