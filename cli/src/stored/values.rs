//! Values of a data directory: their sizes by table, and their contents.

use std::cmp::Reverse;
use std::path::Path;

use bytes::Bytes;
use kv_lsm::StoreError;
use kv_lsm::table::TableReader;
use kv_manifest::TableMeta;
use kv_tools::offline::{DistinctValues, table_identity};

use super::reserved::without_secret;
use crate::exit::{Exit, Failure};
use crate::local::AtomicFile;
use crate::offline::{OfflineDirectory, failure, require_no_store_file};
use crate::output::Output;
use crate::progress::message;

/// Returns the tables, ascending by id. In their `refs`, a part counts only for the newest table that points to it. A table
/// that cannot be read keeps the counts of the manifest.
pub fn counted_tables(directory: &OfflineDirectory) -> Vec<TableMeta> {
    let state = directory.state();
    let mut tables = Vec::from_iter(state.tables.values().cloned());
    tables.sort_by_key(|table| (table.level, Reverse(table.seq_max)));
    let mut distinct = DistinctValues::default();
    for table in tables.iter_mut().filter(|table| !table.refs.is_empty()) {
        let reader =
            TableReader::open(&directory.vfs, &directory.path, &table_identity(state, table.id), table.bytes);
        if let Ok(refs) = reader.and_then(|reader| distinct.count(&reader)) {
            table.refs = refs;
        }
    }
    tables.sort_by_key(|table| table.id);
    tables
}

/// Writes the pieces of the value of a key to `file`, or to standard output. The file appears when it is complete.
///
/// # Errors
/// A piece cannot be read or written.
pub fn dump(
    key: &[u8],
    pieces: impl IntoIterator<Item = Result<Bytes, StoreError>>,
    file: Option<&Path>,
    out: &mut Output,
) -> Result<Exit, Failure> {
    file.map(require_no_store_file).transpose()?;
    let file = file.map(AtomicFile::following_links).transpose()?;
    let mut offset = 0;
    for piece in pieces {
        let mut piece = piece.map_err(failure)?;
        if let Some(harmless) = without_secret(key, &piece) {
            message("note: zeros replace the secret in this value");
            piece = harmless;
        }
        match &file {
            Some(file) => file.write(&piece, offset)?,
            None if out.is_closed() => break,
            None => out.bytes(&piece)?,
        }
        offset += piece.len() as u64;
    }
    if let Some(file) = file {
        file.sync()?;
        file.commit()?;
    }
    Ok(Exit::Ok)
}
