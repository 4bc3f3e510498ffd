//! `sst`: lists the tables in the manifest, and shows the contents of a table file.

use std::path::Path;
use std::sync::Arc;

use kv_api::overview::short_size;
use kv_lsm::cursor::Cursor as _;
use kv_lsm::key::InternalValue;
use kv_lsm::offline::{DistinctValues, table_identity};
use kv_lsm::table::{Properties, SegmentOffsets, TableCursor, TableReader};
use kv_manifest::{SegmentRef, TableMeta};
use kv_vfs::{RealVfs, Vfs as _};
use kv_vlog::UploadId;
use serde_json::{Value, json};

use crate::args::{NumberOrFile, Sst};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::offline::{OfflineDirectory, directory_of, failure, given_or_default, not_found};
use crate::output::{Align, Base64, Output, TextTable};
use crate::stored::attributes::StoredFacts;
use crate::stored::edits;
use crate::stored::kept::key_text;
use crate::stored::reserved;
use crate::stored::values::counted_tables;
use crate::{keys, views};

/// Runs the command.
///
/// # Errors
/// The directory has no data or no such table, or the table cannot be read.
pub fn run(command: &Sst, context: &mut Context) -> Result<Exit, Failure> {
    match command {
        Sst::List(at) => list(given_or_default(at)?, context),
        Sst::Inspect { id, at, keys, limit } => {
            let dir = directory_of(id, at)?;
            let (NumberOrFile::Number(id) | NumberOrFile::File { number: id, .. }) = id;
            let reader = open(dir, *id)?;
            let versions_max = keys.then(|| limit.unwrap_or(u64::MAX));
            inspect(&reader, *id, versions_max, &mut context.out)
        }
    }
}

/// Returns true if the file was deleted after it was opened: the running node has compacted the table.
fn is_deleted(reader: &TableReader) -> bool {
    matches!(RealVfs.exists(reader.path()), Ok(false))
}

fn deleted_meanwhile(id: u64) -> Failure {
    Failure::error(format!(
        "cannot read table {id}: the running node has compacted and deleted it; run the command again"
    ))
}

fn list(dir: &Path, context: &mut Context) -> Result<Exit, Failure> {
    let directory = OfflineDirectory::open(dir)?;
    if context.out.is_json() {
        context.out.json(&json!({ "tables": tables_json(&directory) }))?;
    } else {
        table(counted_tables(&directory).iter(), &mut context.out)?;
    }
    Ok(Exit::Ok)
}

/// Returns the tables as the manifest describes them, with the size of their values.
pub fn tables_json(directory: &OfflineDirectory) -> Value {
    let with_size = |(meta, counted): (&TableMeta, TableMeta)| {
        let mut json = edits::table_json(meta);
        if let Some(fields) = json.as_object_mut() {
            fields.insert("distinct_bytes".into(), bytes_of(&counted.refs).into());
        }
        json
    };
    directory.state().tables.values().zip(counted_tables(directory)).map(with_size).collect()
}

/// Prints one row for each table.
///
/// # Errors
/// Standard output cannot be written to.
pub fn table<'a>(tables: impl Iterator<Item = &'a TableMeta>, out: &mut Output) -> Result<(), Failure> {
    let right = |name| (name, Align::Right);
    let mut columns =
        ["TABLE", "LEVEL", "SIZE", "VERSIONS", "TOMBSTONES", "SEGMENTS", "VALUE SIZE"].map(right).to_vec();
    columns.extend(["SMALLEST", "LARGEST"].map(|name| (name, Align::Left)));
    let mut table = TextTable::new(&columns);
    for meta in tables {
        table.row(out, row(meta))?;
    }
    table.end(out)
}

fn bytes_of(refs: &[SegmentRef]) -> u64 {
    refs.iter().map(|refs| refs.bytes).fold(0, u64::saturating_add)
}

fn row(meta: &TableMeta) -> Vec<String> {
    let TableMeta { id, level, bytes, entries, tombstones, refs, .. } = meta;
    let level = if meta.is_staged() { "staged".into() } else { level.to_string() };
    let mut cells = vec![id.to_string(), level, short_size(*bytes)];
    cells.extend([*entries, *tombstones, refs.len() as u64].map(|number| number.to_string()));
    cells.push(short_size(bytes_of(refs)));
    cells.extend([&meta.smallest, &meta.largest].map(|key| edits::preview(key)));
    cells
}

fn open(dir: &Path, id: u64) -> Result<Arc<TableReader>, Failure> {
    let directory = OfflineDirectory::open(dir)?;
    let state = directory.state();
    let meta = state.tables.get(&id).ok_or_else(|| not_found("table", id, &directory))?;
    TableReader::open(&directory.vfs, dir, &table_identity(state, id), meta.bytes).map_err(failure)
}

/// Shows a table. `versions_max`: maximum number of versions to list; `None`: lists none.
fn inspect(
    reader: &Arc<TableReader>,
    id: u64,
    versions_max: Option<u64>,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let shown = show(reader, versions_max, out);
    shown.map_err(|failure| if is_deleted(reader) { deleted_meanwhile(id) } else { failure })
}

fn show(reader: &Arc<TableReader>, versions_max: Option<u64>, out: &mut Output) -> Result<Exit, Failure> {
    let refs = reader.refs().map_err(failure)?;
    if out.is_json() {
        let mut json = table_json(reader, &refs);
        if let (Some(limit), Some(fields)) = (versions_max, json.as_object_mut()) {
            let mut versions = Vec::new();
            each_version(reader, limit, |cursor| {
                versions.push(version_json(cursor));
                Ok(())
            })?;
            fields.insert("versions".into(), versions.into());
        }
        out.json(&json)?;
        return Ok(Exit::Ok);
    }
    // The properties of a table with a damaged block can still be shown.
    let refs = DistinctValues::default().count(reader).unwrap_or_else(|_| {
        refs.iter().map(|to| SegmentRef { segment: to.segment, count: to.count, bytes: to.bytes }).collect()
    });
    for line in property_lines(reader, &refs) {
        out.text(&line)?;
    }
    out.line("")?;
    refs_table(&refs, out)?;
    if let Some(limit) = versions_max {
        out.line("")?;
        versions_table(reader, limit, out)?;
    }
    Ok(Exit::Ok)
}

fn table_json(reader: &TableReader, refs: &[SegmentOffsets]) -> Value {
    let p = reader.properties();
    let refs: Vec<Value> = refs
        .iter()
        .map(|refs| json!({ "segment": refs.segment, "count": refs.count, "bytes": refs.bytes }))
        .collect();
    json!({
        "id": reader.identity().table_id,
        "bytes": reader.bytes(),
        "cause": p.cause,
        "entries": p.entries,
        "tombstones": p.tombstones,
        "expiring": p.expiries.count,
        "pointers": p.pointers,
        "keys": p.keys,
        "seq_min": p.seq_min,
        "seq_max": p.seq_max,
        "smallest": Base64(&p.smallest),
        "largest": Base64(&p.largest),
        "key_bytes": p.key_bytes,
        "inline_bytes": p.inline_bytes,
        "value_bytes": p.value_bytes,
        "blocks": p.blocks,
        "block_bytes": p.block_bytes,
        "refs": refs,
    })
}

fn property_lines(reader: &TableReader, refs: &[SegmentRef]) -> Vec<String> {
    let p: &Properties = reader.properties();
    let cause = keys::format(p.cause.as_bytes());
    let mut lines = vec![
        format!("table {}  {}  made by {cause}", reader.identity().table_id, short_size(reader.bytes())),
        format!(
            "{}, {}: {}, {}, {} inline",
            views::count(p.keys, "key"),
            views::count(p.entries, "version"),
            views::count(p.tombstones, "tombstone"),
            views::count(p.pointers, "pointer"),
            p.entries.saturating_sub(p.tombstones).saturating_sub(p.pointers)
        ),
        format!("revisions {} to {}", p.seq_min, p.seq_max),
        format!("keys {} to {}", key_text(&p.smallest), key_text(&p.largest)),
        format!(
            "size: keys {}, inline values {}, records pointed to {}",
            short_size(p.key_bytes),
            short_size(p.inline_bytes),
            short_size(bytes_of(refs))
        ),
        format!("{}, {} before compression", views::count(p.blocks, "data block"), short_size(p.block_bytes)),
    ];
    if let (Some(first), Some(last)) = (p.expiries.bounds.first(), p.expiries.bounds.last()) {
        let [first, last] = [*first, *last].map(|time| views::seconds(time.into()));
        let versions = views::count(p.expiries.count, "version");
        let until = if first == last { String::new() } else { format!(" to {last}") };
        lines.push(format!("{versions} with an expiry: {first}{until}"));
    }
    lines
}

fn refs_table(refs: &[SegmentRef], out: &mut Output) -> Result<(), Failure> {
    let mut table = TextTable::new(&["SEGMENT", "VALUES", "SIZE"].map(|name| (name, Align::Right)));
    for refs in refs {
        table.row(out, vec![refs.segment.to_string(), refs.count.to_string(), short_size(refs.bytes)])?;
    }
    table.end(out)
}

fn each_version(
    reader: &Arc<TableReader>,
    limit: u64,
    mut each: impl FnMut(&TableCursor) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut cursor = reader.cursor();
    cursor.seek_first().map_err(failure)?;
    let mut remaining = limit;
    while cursor.valid() && remaining > 0 {
        each(&cursor)?;
        cursor.next().map_err(failure)?;
        remaining -= 1;
    }
    Ok(())
}

fn version_json(cursor: &TableCursor) -> Value {
    let value = cursor.slot();
    let mut json = json!({
        "key": Base64(cursor.key()),
        "seq": cursor.seq(),
        "kind": kind(&value),
        "value_bytes": value.value_bytes(),
    });
    if let Some(fields) = json.as_object_mut() {
        if let InternalValue::Pointer(at, _) = &value {
            let at = json!({ "segment": at.segment, "offset": at.offset, "length": at.length });
            fields.insert("pointer".into(), at);
        }
        if let Some(parts) = cursor.parts() {
            fields.insert("parts".into(), parts.list().parts.len().into());
        }
        if let Some(time) = value.expires().time() {
            fields.insert("expires_at".into(), time.into());
        }
        if let Some(revision) = cursor.extras().metadata.revision() {
            fields.insert("revision".into(), revision.into());
        }
        fields.extend(StoredFacts::stored(&cursor.extras().metadata).json());
        fields.extend(meaning(cursor).map(|text| ("meaning".into(), text.into())));
    }
    json
}

fn meaning(cursor: &TableCursor) -> Option<String> {
    let value = if let InternalValue::Inline(value, _) = cursor.slot() { Some(value) } else { None };
    reserved::meaning(cursor.key(), value.as_deref())
}

fn versions_table(reader: &Arc<TableReader>, limit: u64, out: &mut Output) -> Result<(), Failure> {
    let (left, right) = (Align::Left, Align::Right);
    let mut columns = vec![("KEY", left), ("REVISION", right), ("KIND", left), ("VALUE BYTES", right)];
    columns.extend(["EXPIRES", "WHERE"].map(|name| (name, left)));
    let mut table = TextTable::new(&columns);
    each_version(reader, limit, |cursor| {
        let value = cursor.slot();
        let place = match &value {
            InternalValue::Pointer(at, _) => {
                let list = cursor.parts().map(|parts| views::count(parts.list().parts.len() as u64, "part"));
                let list = list.map(|parts| format!("list of {parts}: ")).unwrap_or_default();
                format!("{list}segment {}, offset {}, {} bytes", at.segment, at.offset, at.length)
            }
            InternalValue::Inline(..) | InternalValue::Tombstone => String::new(),
        };
        let (key, meaning) = match UploadId::of_key(cursor.key()) {
            Some(_) => (edits::preview(cursor.key()), String::new()),
            None if cursor.key().starts_with(kv_vlog::KEPT_PREFIX) => (key_text(cursor.key()), String::new()),
            None => (keys::format(cursor.key()), meaning(cursor).unwrap_or_default()),
        };
        let mut details = vec![place, meaning, StoredFacts::stored(&cursor.extras().metadata).text()];
        details.retain(|detail| !detail.is_empty());
        let revision = cursor.extras().metadata.revision().unwrap_or(cursor.seq()).to_string();
        let (kind, expires) = (kind(&value).to_owned(), views::expiry(value.expires()));
        table
            .row(out, vec![key, revision, kind, value.value_bytes().to_string(), expires, details.join("; ")])
    })?;
    table.end(out)
}

fn kind(value: &InternalValue) -> &'static str {
    match value {
        InternalValue::Tombstone => "tombstone",
        InternalValue::Inline(..) => "inline",
        InternalValue::Pointer(..) => "pointer",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_a_row() {
        let meta = TableMeta {
            id: 12,
            level: 1,
            bytes: 500,
            smallest: b"a\0".to_vec(),
            largest: vec![b'z'; 100],
            entries: 9,
            tombstones: 2,
            refs: [3, 4].map(|segment| SegmentRef { segment, count: 2, bytes: 1000 }).to_vec(),
            ..TableMeta::default()
        };
        let row = row(&meta);
        assert_eq!(row[..8], ["12", "1", "500 B", "9", "2", "2", "2.0 KiB", r"a\x00"]);
        assert!(row[8].ends_with("z..."));
    }

    /// Catches: damage reported for a table that a node compacts and deletes while `sst` reads it.
    #[test]
    fn a_table_that_is_deleted_meanwhile_is_not_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let db = kv_lsm::Db::open(dir.path(), kv_lsm::Options::default()).unwrap();
        // The values hardly compress, so that the table is much longer than the 8 KiB to which the test cuts
        // it.
        for n in 0..2_000u32 {
            let noise: Vec<u8> =
                (0..100).map(|at| (n.wrapping_mul(2_654_435_761) >> (at % 24)) as u8).collect();
            db.put(&n.to_be_bytes(), noise).unwrap();
        }
        db.store().flush().unwrap();
        let id = db.tables().first().unwrap().id;
        db.close().unwrap();
        let reader = open(dir.path(), id).unwrap();
        // A node deletes a long file in steps: it renames the file, and then truncates it.
        let gone = reader.path().with_extension("gone");
        RealVfs.rename(reader.path(), &gone).unwrap();
        RealVfs.open(&gone, kv_vfs::IoMode::Buffered).unwrap().set_len(8 << 10).unwrap();
        let mut out = Output::new(crate::output::Format::Json);
        let error = inspect(&reader, id, Some(u64::MAX), &mut out).unwrap_err();
        assert_eq!(error.exit, Exit::Error);
        assert!(error.to_string().contains("compacted and deleted it"), "{error}");
    }
}
