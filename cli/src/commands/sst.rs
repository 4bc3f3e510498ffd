//! `sst`: lists the tables of a directory, and shows the contents of a table file.

use std::path::Path;

use kv_api::overview::short_size;
use kv_lsm::key::InternalValue;
use kv_lsm::table::{BlockVersion, DamagedTableBytes, Properties, TableInspector, TableReader};
use kv_manifest::names::{self, FileName};
use kv_manifest::{SegmentRef, TableMeta};
use kv_tools::offline::{DistinctValues, table_identity};
use kv_vlog::UploadId;
use serde_json::{Value, json};

use crate::args::{Sst, VersionSelection};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::file_set::{FileSet, kind_of, name_of};
use crate::offline::{OfflineDirectory, failure, given_or_default};
use crate::output::{Align, Base64, Output, TextTable};
use crate::progress::message;
use crate::stored::attributes::StoredFacts;
use crate::stored::edits;
use crate::stored::kept::key_text;
use crate::stored::reserved;
use crate::stored::values::counted_tables;
use crate::{keys, views};

const UNKNOWN_ALONE: &str = "which tables are in use, their levels, and which files have their values now";

/// Runs the command.
///
/// # Errors
/// The directory has no data or no such table, or the table cannot be read.
pub fn run(command: &Sst, context: &mut Context) -> Result<Exit, Failure> {
    match command {
        Sst::List(at) => list(&FileSet::open(given_or_default(at)?, None)?, &mut context.out),
        Sst::Inspect { id, at, shown } => {
            let (files, number) = FileSet::open_named(id, at, names::table_name, None)?;
            let path = files.table(number)?;
            inspect(&files, &path, &read(&files, &path)?, shown, &mut context.out)
        }
    }
}

fn read(files: &FileSet, path: &Path) -> Result<TableInspector, Failure> {
    TableInspector::open(&**files.vfs(), path, kind_of(path).and_then(FileName::number)).map_err(failure)
}

/// Describes all damage of a table, and how it differs from the one that the manifest names.
///
/// # Errors
/// A running node has deleted the file. It shortens the file first, which looks like damage.
fn damage_lines(files: &FileSet, path: &Path, table: &TableInspector) -> Result<Vec<String>, Failure> {
    let name = name_of(path);
    let line =
        |damage: &DamagedTableBytes| format!("{name}, offset {}: {}", damage.offset, damage_text(damage));
    let mut lines = Vec::from_iter(table.damage().iter().map(line));
    if let Some((directory, id)) = files.directory().zip(kind_of(path).and_then(FileName::number)) {
        let state = directory.state();
        let expected = state.tables.get(&id).map_or(0, |meta| meta.bytes);
        if table.identity().is_some_and(|found| *found != table_identity(state, id)) {
            lines.push(format!("{name}: holds another table than the manifest says"));
        } else if table.bytes() != expected {
            lines.push(format!(
                "{name}: the file is {} bytes long, the manifest says {expected}",
                table.bytes()
            ));
        }
    }
    if !lines.is_empty() && !files.vfs().exists(path)? {
        return Err(Failure::error(format!(
            "cannot read {name}: the running node has compacted and deleted it; run the command again"
        )));
    }
    Ok(lines)
}

fn damage_text(damage: &DamagedTableBytes) -> String {
    if !damage.loses_versions {
        return damage.why.clone();
    }
    let from = damage.from.as_deref().map_or_else(|| "the first key".into(), key_text);
    let to = damage.to.as_deref().map_or_else(|| "the last key".into(), key_text);
    format!("{}; versions from {from} to {to} may be lost", damage.why)
}

fn report(lines: &[String]) {
    for line in lines {
        message(&format!("damaged: {line}"));
    }
}

fn list(files: &FileSet, out: &mut Output) -> Result<Exit, Failure> {
    let Some(directory) = files.directory().filter(|_| files.only().is_none()) else {
        return list_by_contents(files, out);
    };
    if out.is_json() {
        out.json(&json!({ "tables": tables_json(directory) }))?;
    } else {
        table(counted_tables(directory).iter(), out)?;
    }
    let lost = directory.report_lost_files(|name| matches!(name, FileName::Table(_)))?;
    Ok(files.exit(!lost.is_empty()))
}

/// Lists what the files say about themselves. Reads a single file whole, and in a directory only damaged ones.
fn list_by_contents(files: &FileSet, out: &mut Output) -> Result<Exit, Failure> {
    files.note_unknown(UNKNOWN_ALONE);
    let mut tables = Vec::new();
    let mut has_damage = false;
    for path in files.table_files()? {
        let reader =
            TableReader::open_without_manifest(files.vfs(), &path).ok().filter(|_| files.only().is_none());
        let refs = reader.as_ref().and_then(|reader| DistinctValues::default().count(reader).ok());
        tables.push(match reader.zip(refs) {
            Some((reader, refs)) => {
                meta_of(reader.identity().table_id, reader.bytes(), reader.properties(), refs)
            }
            None => {
                let found = read(files, &path)?;
                let damage = damage_lines(files, &path, &found)?;
                report(&damage);
                has_damage |= !damage.is_empty();
                let id = found.table_id().unwrap_or_default();
                meta_of(id, found.bytes(), found.properties(), distinct_refs(files, &path, &found))
            }
        });
    }
    if out.is_json() {
        let document = |meta: &TableMeta| {
            let mut json = edits::table_json(meta);
            if let Some(fields) = json.as_object_mut() {
                fields.insert("level".into(), Value::Null);
            }
            json
        };
        out.json(&json!({ "tables": Vec::from_iter(tables.iter().map(document)) }))?;
    } else {
        print_rows(tables.iter().map(|meta| row_in("-".into(), meta)), out)?;
    }
    Ok(files.exit(has_damage))
}

fn meta_of(id: u64, bytes: u64, properties: &Properties, refs: Vec<SegmentRef>) -> TableMeta {
    let Properties { entries, tombstones, seq_min, seq_max, smallest, largest, .. } = properties.clone();
    TableMeta {
        id,
        bytes,
        entries,
        tombstones,
        seq_min,
        seq_max,
        smallest,
        largest,
        refs,
        ..TableMeta::default()
    }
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
    print_rows(tables.map(row), out)
}

fn print_rows(rows: impl Iterator<Item = Vec<String>>, out: &mut Output) -> Result<(), Failure> {
    let right = |name| (name, Align::Right);
    let mut columns =
        ["TABLE", "LEVEL", "SIZE", "VERSIONS", "TOMBSTONES", "SEGMENTS", "VALUE SIZE"].map(right).to_vec();
    columns.extend(["SMALLEST", "LARGEST"].map(|name| (name, Align::Left)));
    let mut table = TextTable::new(&columns);
    for row in rows {
        table.row(out, row)?;
    }
    table.end(out)
}

fn bytes_of(refs: &[SegmentRef]) -> u64 {
    refs.iter().map(|refs| refs.bytes).fold(0, u64::saturating_add)
}

fn row(meta: &TableMeta) -> Vec<String> {
    row_in(if meta.is_staged() { "staged".into() } else { meta.level.to_string() }, meta)
}

fn row_in(level: String, meta: &TableMeta) -> Vec<String> {
    let TableMeta { id, bytes, entries, tombstones, refs, .. } = meta;
    let mut cells = vec![id.to_string(), level, short_size(*bytes)];
    cells.extend([*entries, *tombstones, refs.len() as u64].map(|number| number.to_string()));
    cells.push(short_size(bytes_of(refs)));
    cells.extend([&meta.smallest, &meta.largest].map(|key| edits::preview(key)));
    cells
}

/// Returns the references of a table, with each part counted once if the table is intact.
fn distinct_refs(files: &FileSet, path: &Path, table: &TableInspector) -> Vec<SegmentRef> {
    let reader = TableReader::open_without_manifest(files.vfs(), path);
    reader
        .and_then(|reader| DistinctValues::default().count(&reader))
        .unwrap_or_else(|_| table.refs().to_vec())
}

fn inspect(
    files: &FileSet,
    path: &Path,
    table: &TableInspector,
    shown: &VersionSelection,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let damage = damage_lines(files, path, table)?;
    files.note_unknown(UNKNOWN_ALONE);
    if table.is_counted() {
        message("note: the stored figures are lost, so these count only the intact versions");
    }
    let lists_versions = shown.keys || shown.from.is_some() || shown.to.is_some();
    if out.is_json() {
        let mut json = table_json(table);
        if let Some(fields) = json.as_object_mut().filter(|_| lists_versions) {
            let versions = selected(table, shown).map(|(_, version)| version_json(&version));
            fields.insert("versions".into(), versions.collect());
        }
        out.json(&json)?;
    } else {
        let refs = distinct_refs(files, path, table);
        for line in property_lines(table, &refs) {
            out.text(&line)?;
        }
        out.line("")?;
        refs_table(&refs, out)?;
        if lists_versions {
            out.line("")?;
            versions_table(table, shown, out)?;
        }
    }
    report(&damage);
    Ok(files.exit(!damage.is_empty()))
}

/// Returns the versions that the user has asked for, each with the offset of its block.
fn selected<'a>(
    table: &'a TableInspector,
    shown: &'a VersionSelection,
) -> impl Iterator<Item = (u64, BlockVersion)> + 'a {
    let versions = table.versions(shown.from.as_ref().map_or(&[][..], |from| &from.0));
    let in_range =
        versions.take_while(|(_, (version, ..))| shown.to.as_ref().is_none_or(|to| version.key < to.0));
    in_range.take(shown.limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX)))
}

fn table_json(table: &TableInspector) -> Value {
    let p = table.properties();
    let refs_json =
        |refs: &SegmentRef| json!({ "segment": refs.segment, "count": refs.count, "bytes": refs.bytes });
    let damage_json = |damage: &DamagedTableBytes| {
        let [from, to] = [&damage.from, &damage.to].map(|key| key.as_deref().map(Base64));
        let lost = damage.loses_versions.then(|| json!({ "from": from, "to": to }));
        json!({ "offset": damage.offset, "bytes": damage.bytes, "why": damage.why, "lost_keys": lost })
    };
    json!({
        "id": table.table_id(),
        "bytes": table.bytes(),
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
        "refs": Vec::from_iter(table.refs().iter().map(refs_json)),
        "damages": Vec::from_iter(table.damage().iter().map(damage_json)),
    })
}

fn property_lines(table: &TableInspector, refs: &[SegmentRef]) -> Vec<String> {
    let p: &Properties = table.properties();
    let cause = if p.cause.is_empty() { "-".into() } else { keys::format(p.cause.as_bytes()) };
    let mut lines = vec![
        format!("table {}  {}  made by {cause}", views::or_dash(table.table_id()), short_size(table.bytes())),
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

fn version_json(found: &BlockVersion) -> Value {
    let (version, value, extras) = found;
    let mut json = json!({
        "key": Base64(&version.key),
        "seq": version.seq,
        "kind": kind(value),
        "value_bytes": value.value_bytes(),
    });
    if let Some(fields) = json.as_object_mut() {
        if let InternalValue::Pointer(at, _) = value {
            let at = json!({ "segment": at.segment, "offset": at.offset, "length": at.length });
            fields.insert("pointer".into(), at);
        }
        if let Some(parts) = &extras.parts {
            fields.insert("parts".into(), parts.list().parts.len().into());
        }
        if let Some(time) = value.expires().time() {
            fields.insert("expires_at".into(), time.into());
        }
        if let Some(revision) = extras.metadata.revision() {
            fields.insert("revision".into(), revision.into());
        }
        fields.extend(StoredFacts::stored(&extras.metadata).json());
        fields.extend(meaning(found).map(|text| ("meaning".into(), text.into())));
    }
    json
}

fn meaning((version, value, _): &BlockVersion) -> Option<String> {
    let value = if let InternalValue::Inline(value, _) = value { Some(&value[..]) } else { None };
    reserved::meaning(&version.key, value)
}

/// Prints the selected versions, and a row in the place of those that are lost.
fn versions_table(table: &TableInspector, shown: &VersionSelection, out: &mut Output) -> Result<(), Failure> {
    let (left, right) = (Align::Left, Align::Right);
    let mut columns = vec![("KEY", left), ("REVISION", right), ("KIND", left), ("VALUE BYTES", right)];
    columns.extend(["EXPIRES", "WHERE"].map(|name| (name, left)));
    let mut text = TextTable::new(&columns);
    let is_in_range = |damage: &&DamagedTableBytes| {
        damage.loses_versions
            && damage.to.as_ref().zip(shown.from.as_ref()).is_none_or(|(to, from)| *to >= from.0)
            && damage.from.as_ref().zip(shown.to.as_ref()).is_none_or(|(from, to)| *from < to.0)
    };
    let loss_row = |damage: &DamagedTableBytes| {
        let place = format!("offset {}: {}", damage.offset, damage_text(damage));
        ["-", "-", "DAMAGED", "-", "-", &place].map(str::to_owned).to_vec()
    };
    let mut losses = table.damage().iter().filter(is_in_range).peekable();
    let mut listed = 0;
    for (offset, version) in selected(table, shown) {
        while let Some(damage) = losses.next_if(|damage| damage.offset < offset) {
            text.row(out, loss_row(damage))?;
        }
        text.row(out, version_row(&version))?;
        listed += 1;
    }
    if shown.limit != Some(listed) {
        losses.try_for_each(|damage| text.row(out, loss_row(damage)))?;
    }
    text.end(out)
}

fn version_row(found: &BlockVersion) -> Vec<String> {
    let (version, value, extras) = found;
    let place = match value {
        InternalValue::Pointer(at, _) => {
            let list =
                extras.parts.as_ref().map(|parts| views::count(parts.list().parts.len() as u64, "part"));
            let list = list.map(|parts| format!("list of {parts}: ")).unwrap_or_default();
            format!("{list}segment {}, offset {}, {} bytes", at.segment, at.offset, at.length)
        }
        InternalValue::Inline(..) | InternalValue::Tombstone => String::new(),
    };
    let (key, meaning) = match UploadId::of_key(&version.key) {
        Some(_) => (edits::preview(&version.key), String::new()),
        None if version.key.starts_with(kv_vlog::KEPT_PREFIX) => (key_text(&version.key), String::new()),
        None => (keys::format(&version.key), meaning(found).unwrap_or_default()),
    };
    let mut details = vec![place, meaning, StoredFacts::stored(&extras.metadata).text()];
    details.retain(|detail| !detail.is_empty());
    let revision = extras.metadata.revision().unwrap_or(version.seq).to_string();
    let expires = views::expiry(value.expires());
    vec![key, revision, kind(value).to_owned(), value.value_bytes().to_string(), expires, details.join("; ")]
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
        let files = FileSet::open(dir.path(), None).unwrap();
        let path = files.table(Some(id)).unwrap();
        // A node deletes a long file in steps: it renames the file, and then truncates it.
        let gone = path.with_extension("gone");
        files.vfs().rename(&path, &gone).unwrap();
        files.vfs().open(&gone, kv_vfs::IoMode::Buffered).unwrap().set_len(8 << 10).unwrap();
        let error = damage_lines(&files, &path, &read(&files, &gone).unwrap()).unwrap_err();
        assert_eq!(error.exit, Exit::Error);
        assert!(error.to_string().contains("compacted and deleted it"), "{error}");
    }
}
