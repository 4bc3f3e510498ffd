//! `find`: shows where a data directory stores the current value of a key.
//!
//! Order of the search: log entries that are not in tables yet (newer than all tables) -> tables -> record of
//! the value in a segment.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kv_lsm::cold::Stub;
use kv_lsm::cursor::Cursor as _;
use kv_lsm::key::InternalValue;
use kv_lsm::offline::{segment_input, table_identity, unflushed_key};
use kv_lsm::table::TableReader;
use kv_lsm::{PartPointers, StoreError, VersionExtras, VersionMetadata};
use kv_manifest::names;
use kv_vlog::{
    Codec, Expiry, Op, OpValue, Record, SegmentDescriptor, SegmentScanner, StoredValue, read_moves, with_seqs,
};
use serde_json::json;

use super::sst::{metadata_json, metadata_texts};
use crate::args::Find;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::offline::{OfflineDirectory, failure};
use crate::output::Base64;
use crate::progress::message;
use crate::views::count;
use crate::{keys, views};

/// Runs the command.
///
/// # Errors
/// There is no such key, or the directory cannot be read.
pub fn run(args: &Find, context: &mut Context) -> Result<Exit, Failure> {
    let (key, directory) = (&args.key.0[..], OfflineDirectory::open(args.at.path())?);
    let tables = Tables::open(&directory)?;
    let unflushed =
        unflushed_key(&directory.vfs, &directory.path, directory.state(), key).map_err(failure)?;
    if unflushed.has_uncommitted_change {
        message("note: ignores a later write to this key, which is not known to be committed");
    }
    let version = match unflushed.version {
        Some((seq, found)) => Some(Version {
            parts: unflushed.parts,
            metadata: unflushed.metadata,
            ..Version::new(seq, found, None)
        }),
        None => tables.newest(key).map_err(failure)?,
    };
    let no_such_key = |why: &str| {
        let (key, dir) = (keys::format(key), directory.path.display());
        Err(Failure::new(Exit::NotFound, format!("no such key in {dir}: {key}{why}")))
    };
    let Some(version) = version else { return no_such_key("") };
    if version.value == Value::Deleted {
        return no_such_key(&format!(" (deleted at revision {})", version.revision()));
    }
    if version.expires.is_past(unflushed.time) {
        return no_such_key(&format!(" (expired at {})", views::expiry(version.expires)));
    }
    let stub = stub_of(&directory, &version)?;
    let stored = if stub.is_some() { None } else { locate(&directory, key, &version)? };
    show(key, &version, stored.as_ref(), stub.as_ref(), context)
}

/// A version of a key.
#[derive(Clone, Debug)]
struct Version {
    seq: u64,
    /// The table that has the version; `None`: only the log has it.
    table: Option<u64>,
    value: Value,
    /// Length of the value in bytes.
    value_bytes: u64,
    expires: Expiry,
    /// Parts of a joined value. `value` is then the location of their list.
    parts: Option<PartPointers>,
    metadata: VersionMetadata,
}

impl Version {
    /// Returns the revision that clients see.
    fn revision(&self) -> u64 {
        self.metadata.revision().unwrap_or(self.seq)
    }

    fn new(seq: u64, found: InternalValue, table: Option<u64>) -> Self {
        let (expires, value_bytes) = (found.expires(), found.value_bytes());
        let value = match found {
            InternalValue::Tombstone => Value::Deleted,
            InternalValue::Inline(value, _) => Value::Short(value),
            InternalValue::Pointer(at, _) => Value::At { segment: at.segment, offset: at.offset },
        };
        Self { seq, table, value, value_bytes, expires, parts: None, metadata: VersionMetadata::default() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Value {
    Deleted,
    /// In a data block of the table, or in the log entry of the version.
    Short(Bytes),
    /// In a segment, at this offset.
    At {
        segment: u64,
        offset: u32,
    },
}

/// The tables of a directory.
struct Tables(Vec<Arc<TableReader>>);

impl Tables {
    fn open(directory: &OfflineDirectory) -> Result<Self, Failure> {
        let state = directory.state();
        let open = |(id, meta): (&u64, &kv_manifest::TableMeta)| {
            TableReader::open(&directory.vfs, &directory.path, &table_identity(state, *id), meta.bytes)
        };
        state
            .tables
            .iter()
            .filter(|(_, meta)| !meta.is_staged())
            .map(open)
            .collect::<Result<_, _>>()
            .map(Self)
            .map_err(failure)
    }

    /// Returns the newest version of a key.
    fn newest(&self, key: &[u8]) -> Result<Option<Version>, StoreError> {
        let mut newest: Option<Version> = None;
        for table in &self.0 {
            let properties = table.properties();
            if key < &properties.smallest[..] || key > &properties.largest[..] {
                continue;
            }
            let seq_max = u64::MAX;
            let Some((seq, found)) = table.get(key, seq_max)? else { continue };
            if newest.as_ref().is_none_or(|newest| newest.seq < seq) {
                let mut cursor = table.cursor();
                cursor.seek(key, seq)?;
                let VersionExtras { parts, metadata } = cursor.extras().clone();
                newest = Some(Version {
                    parts,
                    metadata,
                    ..Version::new(seq, found, Some(table.identity().table_id))
                });
            }
        }
        Ok(newest)
    }
}

/// Record of a value in a segment.
struct Stored {
    /// The segment whose file has the record. `vlog inspect SEGMENT --dump-value OFFSET` prints the value.
    segment: u64,
    file: String,
    offset: u32,
    value: StoredValue,
}

/// A cold file with a value. Its record is not read.
struct InObject {
    segment: u64,
    file: u64,
    object: String,
}

/// Returns the cold file that has the value; `None` if the value is on the disk.
fn stub_of(directory: &OfflineDirectory, version: &Version) -> Result<Option<InObject>, Failure> {
    let Value::At { segment, .. } = version.value else { return Ok(None) };
    let file = directory.state().segments.get(&segment).map(|meta| meta.file);
    let Some(file) = file.filter(|file| directory.is_cold(*file)) else { return Ok(None) };
    let stub = Stub::read(&*directory.vfs, &directory.path, file).map_err(failure)?;
    Ok(Some(InObject { segment, file, object: stub.object_name() }))
}

/// Finds the record of a value; `None` if the value is in a table, or is a sum that no table has yet.
fn locate(directory: &OfflineDirectory, key: &[u8], version: &Version) -> Result<Option<Stored>, Failure> {
    let state = directory.state();
    let found = match &version.value {
        Value::Deleted => return Ok(None),
        Value::Short(_) if version.table.is_some() => return Ok(None),
        &Value::At { segment, offset } => match state.segments.get(&segment) {
            Some(meta) => {
                let owner = segment_input(&directory.path, state, meta);
                // If GC has moved the value, the remap has its new offset.
                let moves =
                    if meta.remapped { read_moves(&directory.vfs, &owner).map_err(failure)? } else { vec![] };
                let moved = moves.iter().find(|moved| (moved.segment, moved.from) == (segment, offset));
                let offset = moved.map_or(offset, |moved| moved.to);
                search(directory, owner, |record| Some((offset, value_at(record, offset.into())?)))?
            }
            None => None,
        },
        Value::Short(value) => {
            let in_entry = |record: &Record| {
                let Record::Entry(entry, offsets) = record else { return None };
                let mut ops = with_seqs(entry.at.index, entry.payload.ops().iter().zip(offsets));
                let (_, (op, offset)) = ops.find(|(seq, _)| *seq == version.seq)?;
                let stored = value_at(record, (*offset).into())?;
                // A truncated entry can have the same index.
                (op.key() == key && stored.decode().is_ok_and(|found| found == value))
                    .then_some((*offset, stored))
            };
            // Newest segment first: the entry is not in tables yet, so it is near the end of the log.
            let segments = state
                .segments
                .values()
                .rev()
                .filter(|segment| !segment.remapped && !directory.is_cold(segment.file));
            let mut found = None;
            for segment in segments {
                found = search(directory, segment_input(&directory.path, state, segment), in_entry)?;
                if found.is_some() {
                    break;
                }
            }
            return Ok(found);
        }
    };
    let dir = directory.path.display();
    let lost = || format!("the record of the value is missing; see `kvadmin check --data-dir {dir}`");
    found.map(Some).ok_or_else(|| Failure::new(Exit::Corruption, lost()))
}

/// Returns the first value that `value_in` finds in a record of the segment.
fn search(
    directory: &OfflineDirectory,
    segment: SegmentDescriptor,
    value_in: impl Fn(&Record) -> Option<(u32, StoredValue)>,
) -> Result<Option<Stored>, Failure> {
    let end = segment.sealed.as_ref().map(|summary| summary.end);
    let mut scanner = SegmentScanner::open(&*directory.vfs, &segment.path, end).map_err(failure)?;
    scanner.check_identity(&segment.identity).map_err(failure)?;
    // `?` returns failed reads. The inner `Err` is the end of the scan.
    while let Ok(group) = scanner.next_group().map_err(failure)? {
        if let Some((offset, value)) = group.records.iter().find_map(|(_, _, record)| value_in(record)) {
            let file = names::segment_name(segment.identity.file);
            return Ok(Some(Stored { segment: segment.identity.segment, file, offset, value }));
        }
    }
    Ok(None)
}

/// Returns the value whose value record begins at this offset; `None` if it is not in `record`.
pub fn value_at(record: &Record, offset: u64) -> Option<StoredValue> {
    let value = match record {
        Record::Entry(entry, offsets) => {
            let number = offsets.iter().position(|op_offset| u64::from(*op_offset) == offset)?;
            match entry.payload.ops().get(number)? {
                Op::Put { value: OpValue::Full(value), .. } => value,
                _ => return None,
            }
        }
        Record::Values(values) => &values.iter().find(|value| u64::from(value.offset) == offset)?.value,
        Record::Vote(_) | Record::Truncate(_) | Record::Footer => return None,
    };
    Some(value.clone())
}

/// Returns the name of a codec in the output.
pub fn codec_name(codec: Codec) -> &'static str {
    match codec {
        Codec::Raw => "raw",
        Codec::Zstd => "zstd",
        Codec::Chunked => "chunked",
        Codec::Parts => "parts",
    }
}

fn show(
    key: &[u8],
    version: &Version,
    stored: Option<&Stored>,
    cold: Option<&InObject>,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let value_bytes = version.value_bytes;
    let stub_file = cold.map(|cold| names::stub_name(cold.file));
    let table_file = version.table.map(names::table_name);
    let codec = stored.map(|stored| codec_name(stored.value.codec));
    let parts: Vec<_> = version.parts.iter().flat_map(PartPointers::iter).map(|part| part.pointer).collect();
    let in_parts: u64 = parts.iter().map(|at| u64::from(at.length)).sum();
    let stored_bytes = stored.map(|stored| stored.value.stored_bytes() as u64 + in_parts);
    if context.out.is_json() {
        let mut json = json!({
            "key": Base64(key),
            "revision": version.revision(),
            "found_in": if version.table.is_some() { "table" } else { "log" },
            "table": version.table,
            "segment": stored.map(|stored| stored.segment).or(cold.map(|cold| cold.segment)),
            "file": stored.map(|stored| &stored.file).or(stub_file.as_ref()).or(table_file.as_ref()),
            "object": cold.map(|cold| &cold.object),
            "offset": stored.map(|stored| stored.offset),
            "value_bytes": value_bytes,
            "stored_bytes": stored_bytes,
            "parts": version.parts.as_ref().map(|_| parts.len()),
            "codec": codec,
            "expires_at": version.expires.time(),
        });
        if let Some(fields) = json.as_object_mut() {
            fields.extend(metadata_json(&version.metadata));
        }
        context.out.json(&json)?;
        return Ok(Exit::Ok);
    }
    let found_in = match (version.table, &table_file) {
        (Some(id), Some(file)) => format!("table {id}, file {file}"),
        _ => "the log (not in a table yet)".to_owned(),
    };
    let in_object = |InObject { segment, file, object }: &InObject| {
        format!("segment {segment}, cold file {}, object {object}", names::stub_name(*file))
    };
    let (place, length) = match stored {
        None if let Some(cold) = cold => (in_object(cold), format!("{value_bytes} bytes")),
        Some(Stored { segment, file, offset, .. }) if !parts.is_empty() => {
            let segments: BTreeSet<u64> = parts.iter().map(|at| at.segment).collect();
            let (parts, segments) =
                (count(parts.len() as u64, "part"), count(segments.len() as u64, "segment"));
            (
                format!("{parts} in {segments}; their list: segment {segment}, file {file}, offset {offset}"),
                format!("{value_bytes} bytes, stored as {}", stored_bytes.unwrap_or_default()),
            )
        }
        Some(Stored { segment, file, offset, value }) => (
            format!("segment {segment}, file {file}, offset {offset}"),
            format!("{value_bytes} bytes, stored as {} ({})", value.stored_bytes(), codec_name(value.codec)),
        ),
        None if version.table.is_none() => {
            ("no file: it is the sum of additions".to_owned(), format!("{value_bytes} bytes"))
        }
        None => ("the table, next to the key".to_owned(), format!("{value_bytes} bytes")),
    };
    let expires = version.expires.time().map_or_else(|| "never".into(), |time| views::seconds(time.into()));
    let lines = [
        ("key", keys::format(key)),
        ("revision", version.revision().to_string()),
        ("found in", found_in),
        ("value in", place),
        ("length", length),
        ("expires", expires),
    ];
    for (name, text) in lines.into_iter().chain(metadata_texts(&version.metadata)) {
        context.out.line(&format!("{name:<8}  {text}"))?;
    }
    Ok(Exit::Ok)
}
