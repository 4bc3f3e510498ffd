//! `key`: creates and lists the keys that encrypt backups and cold files.

use std::io;
use std::path::Path;

use kv_objects::{EncryptionKey, KeyRing};
use kv_vfs::{RealVfs, Vfs as _};
use serde_json::json;

use crate::args::KeyFileAction;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::key_file;
use crate::local::{self, AtomicFile, SecretFile};
use crate::progress::message;

/// Runs the command.
///
/// # Errors
/// The file is no key file, or cannot be read or written.
pub fn run(action: &KeyFileAction, context: &mut Context) -> Result<Exit, Failure> {
    match action {
        KeyFileAction::New { file } => add_key(file, context)?,
        KeyFileAction::List { file } => {
            let (_, keys) = key_file::read(file)?;
            let ids: Vec<&str> = keys.all().map(EncryptionKey::id).collect();
            context.out.result(&json!({ "key_ids": ids }), &ids.join("\n"))?;
        }
    }
    Ok(Exit::Ok)
}

fn add_key(file: &Path, context: &mut Context) -> Result<(), Failure> {
    if matches!(local::is_directory(file), Ok(true)) {
        let why = format!("is a directory: name a file, such as {}", file.join("backup.key").display());
        return Err(Failure::error(why).of(file.display()));
    }
    // Two commands would otherwise read the same keys, and the second one would drop the new key of the first one.
    let _lock = local::lock_directory_of(file).map_err(|error| Failure::from(error).of(file.display()))?;
    let older = if local::is_file(file) { Some(key_file::read(file)?.0) } else { None };
    let line = EncryptionKey::new_line()?;
    let contents = [line.as_bytes(), older.as_deref().unwrap_or_default()].concat();
    if contents.len() as u64 > KeyRing::FILE_BYTES_MAX {
        return Err(Failure::error("is full: remove the keys that nothing needs").of(file.display()));
    }
    let keys = KeyRing::parse(&contents).map_err(Failure::error)?;
    let written = match older {
        Some(_) => replace(file, &contents),
        None => SecretFile::create(file).and_then(|new| new.write(&line)),
    };
    written.map_err(|error| Failure::from(error).of(file.display()))?;
    let id = keys.first().id();
    let json = json!({ "key_id": id, "keys": keys.all().count() });
    context.out.result(&json, &format!("added the key {id} to {}", file.display()))?;
    message(
        "if you lose this file, you lose all data that its keys encrypt: keep a copy on another machine, and not beside \
         the backups",
    );
    if older.is_some() {
        message(
            "the new key encrypts from now on; keep the older ones in the file while any data needs them",
        );
    }
    Ok(())
}

/// Replaces a file, and keeps its owner and mode. Durable on return: a crash must not take a key that is in use.
fn replace(file: &Path, contents: &[u8]) -> io::Result<()> {
    AtomicFile::write_whole(file, contents)?;
    let file = kv_vfs::resolved(&RealVfs, file)?;
    RealVfs.sync_dir(file.parent().unwrap_or(&file))
}
