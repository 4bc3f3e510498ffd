//! The file of `check --lost-keys`. It has no limit, so each key is written when it is found.

use std::io;
use std::path::{Path, PathBuf};

use kv_tools::repair::ReportedKey;
use serde_json::json;

use crate::commands::repair::{key_fields, key_line};
use crate::exit::Failure;
use crate::local::AtomicFile;
use crate::offline::require_outside_of;

/// Bytes that are collected for one write.
const BUFFER_BYTES: usize = 64 << 10;

/// File with one line for each lost or doubtful key. It appears when it is complete.
pub struct KeyListFile {
    path: PathBuf,
    file: AtomicFile,
    is_json: bool,
    buffer: String,
    /// Bytes in the file, or the first failure.
    written: io::Result<u64>,
}

impl KeyListFile {
    /// Begins the file for the keys of the data directory `dir`.
    ///
    /// # Errors
    /// The path is in a data directory, or cannot be written.
    pub fn create(path: &Path, dir: &Path, is_json: bool) -> Result<Self, Failure> {
        require_outside_of(path, dir)?;
        let file =
            AtomicFile::following_links(path).map_err(|error| Failure::from(error).of(path.display()))?;
        Ok(Self { path: path.into(), file, is_json, buffer: String::new(), written: Ok(0) })
    }

    /// Adds a key. [`Self::finish`] returns a failure.
    pub fn add(&mut self, key: ReportedKey<'_>) {
        let state = if key.is_lost { "lost" } else { "doubtful" };
        if self.is_json {
            let own = [("state", json!(state)), ("file", json!(key.file))];
            self.buffer += &serde_json::Value::from_iter(key_fields(key.version).chain(own)).to_string();
        } else {
            self.buffer += &key_line(state, key.version);
        }
        self.buffer.push('\n');
        if self.buffer.len() >= BUFFER_BYTES {
            self.write();
        }
    }

    fn write(&mut self) {
        if let Ok(offset) = self.written {
            self.written =
                self.file.write(self.buffer.as_bytes(), offset).map(|()| offset + self.buffer.len() as u64);
        }
        self.buffer.clear();
    }

    /// Gives the file its name.
    ///
    /// # Errors
    /// A write has failed.
    pub fn finish(mut self) -> Result<(), Failure> {
        self.write();
        let done = self.written.and_then(|_| self.file.sync()).and_then(|()| self.file.commit());
        done.map_err(|error| Failure::from(error).of(self.path.display()))
    }
}
