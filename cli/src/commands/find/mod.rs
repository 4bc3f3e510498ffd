//! `find`: shows where a data directory stores the current value of a key, or one of its versions.
//!
//! Order of the search: log entries that are not in tables yet (newer than all tables) -> tables -> record of
//! the value in a segment.

mod places;
mod versions;
mod view;

use bytes::Bytes;
use kv_lsm::keeping::record_name;
use kv_lsm::key::InternalValue;
use kv_lsm::{PartPointers, VersionExtras, VersionMetadata};
use kv_tools::offline::ReplayedDirectory;
use kv_vlog::{Codec, Expiry, Op, OpValue, Record, SegmentDamage, SegmentInspector, StoredValue, with_seqs};

use self::places::{RecordLocation, RecordLocator, missing_record};
use self::view::LocatedVersion;
use crate::args::Find;
use crate::cold_source::ColdSource;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::file_set::SegmentSource;
use crate::offline::{OfflineDirectory, UNFINISHED_TRANSFER, failure, given_or_default, uncommitted_write};
use crate::progress::message;
use crate::stored::group::GroupAndSessions;
use crate::stored::values::dump;
use crate::versions::no_such_version;
use crate::{keys, views};

/// Runs the command.
///
/// # Errors
/// There is no such key, or the directory cannot be read.
pub fn run(args: &Find, context: &mut Context) -> Result<Exit, Failure> {
    let (directory, exit) = OfflineDirectory::open_despite_damage(given_or_default(&args.at)?).map_err(
        |failure| match failure.exit {
            Exit::Corruption => failure.and("; `vlog inspect --key` and `sst inspect` need no manifest"),
            _ => failure,
        },
    )?;
    let cold = ColdSource::on_demand(&directory.path, &args.cold)?;
    let directory = directory.with_cold_files(cold)?;
    let (replayed, exit_of_log) = directory.replay_up_to_damage()?;
    let exit_of_omissions = report_omitted_writes(&directory, &replayed, &args.key.0);
    let exit = [exit, exit_of_log].into_iter().find(|exit| *exit != Exit::Ok).unwrap_or(exit_of_omissions);
    match find(&directory, &replayed, args, context).map_err(|failure| directory.unless_outdated(failure)) {
        // What is lost may have had the key.
        Err(failure) if failure.exit == Exit::NotFound && exit != Exit::Ok => {
            Err(Failure::new(exit, failure.to_string()))
        }
        Ok(Exit::Ok) => Ok(exit),
        found => found,
    }
}

/// Names the reasons, other than damage, why the key may have a later write. Returns the exit code for a search that otherwise
/// succeeds.
fn report_omitted_writes(directory: &OfflineDirectory, replayed: &ReplayedDirectory<'_>, key: &[u8]) -> Exit {
    if directory.state().transfer.is_some() {
        message(UNFINISHED_TRANSFER);
    } else if replayed.uncommitted_keys().contains(key) {
        message(&uncommitted_write(key));
    } else {
        return Exit::Ok;
    }
    Exit::Error
}

fn find(
    directory: &OfflineDirectory,
    replayed: &ReplayedDirectory<'_>,
    args: &Find,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let key = &args.key.0[..];
    let not_served = GroupAndSessions::decode(&replayed.sessions()).why_not_served(key);
    let stored_key = match args.version {
        Some(id) => versions::stored_key(replayed, key, id).map_err(failure)?.ok_or_else(|| {
            let why = not_served.as_ref().map(|reason| format!(" ({reason})"));
            no_such_version(key, id, false).and(&why.unwrap_or_default())
        })?,
        None => {
            if let Some(note) = versions::note_on(replayed, key) {
                message(&note);
            }
            Bytes::copy_from_slice(key)
        }
    };
    let unflushed = replayed.unflushed(&stored_key).map_err(failure)?;
    let version = match unflushed.version {
        Some((seq, found)) => Some(Version {
            parts: unflushed.parts,
            metadata: unflushed.metadata,
            ..Version::new(seq, found, None)
        }),
        None => replayed.flushed(&stored_key).map_err(failure)?.map(|(table, seq, found, extras)| {
            let VersionExtras { parts, metadata } = extras;
            Version { parts, metadata, ..Version::new(seq, found, Some(table)) }
        }),
    };
    let no_such_key = |why: &str| {
        // The end of a move deletes its keys at the source.
        let why = not_served.as_ref().map_or(why.to_owned(), |reason| format!(" ({reason})"));
        let (key, dir) = (keys::format(key), directory.path.display());
        Err(Failure::new(Exit::NotFound, format!("no such key in {dir}: {key}{why}")))
    };
    let Some(version) = version else { return no_such_key("") };
    if version.value == Value::Deleted {
        return no_such_key(&format!(" (deleted at revision {})", version.revision()));
    }
    if let Some(id) = args.version
        && version.metadata.stamp().is_some_and(|stamp| stamp.is_marker)
    {
        return Err(no_such_version(key, id, true));
    }
    if version.expires.is_past(unflushed.time) {
        return no_such_key(&format!(" (expired at {})", views::expiry(version.expires)));
    }
    if let Some(reason) = &not_served {
        message(&format!("note: clients may not see this value: {reason}"));
    }
    if args.dump_value {
        return dump(
            key,
            replayed.pieces(&stored_key).map_err(failure)?,
            args.out.as_deref(),
            &mut context.out,
        );
    }
    let mut located = LocatedVersion::new(directory, key, &version)?;
    located.verify(directory, replayed, &stored_key)?;
    located.show(&mut context.out)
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

/// A record of a value, unless it is cold; or its damage.
type ReadRecord = Result<Option<StoredValue>, Failure>;

/// Finds the record of a value, and reads it unless it is cold. Returns `None` if the value is in a table, or is a sum that
/// no table has yet.
fn locate(
    directory: &OfflineDirectory,
    key: &[u8],
    version: &Version,
) -> Result<Option<(RecordLocation, ReadRecord)>, Failure> {
    let mut locator = RecordLocator::new(directory);
    match &version.value {
        Value::Deleted => Ok(None),
        Value::Short(_) if version.table.is_some() => Ok(None),
        &Value::At { segment, offset } => {
            let at = locator.locate(segment, offset)?;
            if at.object.is_some() {
                return Ok(Some((at, Ok(None))));
            }
            let meta =
                directory.state().segments.get(&at.segment).ok_or_else(|| missing_record(directory))?;
            let source = directory.source_of(meta);
            let read = open(directory, &source).and_then(|mut inspector| {
                let found = read_value_at(&source, &mut inspector, at.offset.into())?;
                let (_, stored) = found.ok_or_else(|| missing_record(directory))?;
                Ok(Some(stored))
            });
            match read.map_err(|failure| directory.unless_outdated(failure)) {
                Err(failure) if failure.exit != Exit::Corruption => Err(failure),
                read => Ok(Some((at, read))),
            }
        }
        Value::Short(value) => {
            let (_, record_seq) = record_name(key, version.seq, &version.metadata);
            let in_entry = |record: &Record| {
                let Record::Entry(entry, offsets) = record else { return None };
                let mut ops = with_seqs(entry.at.index, entry.payload.ops().iter().zip(offsets));
                let (_, (op, offset)) = ops.find(|(seq, _)| *seq == record_seq)?;
                let (_, stored) = value_at(record, (*offset).into())?;
                // A truncated entry can have the same index.
                (op.key() == key && stored.decode().is_ok_and(|found| found == value))
                    .then_some((*offset, stored))
            };
            // Newest segment first: the entry is not in tables yet, so it is near the end of the log.
            let segments = directory
                .state()
                .segments
                .values()
                .rev()
                .filter(|segment| !segment.remapped && !directory.is_cold(segment.file));
            for meta in segments {
                // The replay has read the entry, so it is not in a missing file.
                let mut inspector = match open(directory, &directory.source_of(meta)) {
                    Err(failure) if failure.exit == Exit::Corruption => continue,
                    opened => opened?,
                };
                while let Some(group) = inspector.next_group().map_err(failure)? {
                    if let Some((offset, stored)) =
                        group.records.iter().find_map(|(_, _, record)| in_entry(record))
                    {
                        return Ok(Some((locator.locate(meta.segment, offset)?, Ok(Some(stored)))));
                    }
                }
            }
            Ok(None)
        }
    }
}

fn open(directory: &OfflineDirectory, source: &SegmentSource) -> Result<SegmentInspector, Failure> {
    directory.require_file(&source.path)?;
    let inspector =
        SegmentInspector::open(&*directory.vfs, &source.path, source.described.as_ref()).map_err(failure)?;
    let expected = source.described.as_ref().map(|segment| segment.identity);
    if inspector.header().is_some_and(|header| Some(header.identity) != expected) {
        let why = format!("{} holds another segment than the manifest says", source.name());
        return Err(Failure::new(Exit::Corruption, why));
    }
    Ok(inspector)
}

/// Returns key and value of the value record that begins at this offset; `None` if none does.
///
/// # Errors
/// The bytes at this offset are damaged; a failed read.
pub fn read_value_at(
    source: &SegmentSource,
    inspector: &mut SegmentInspector,
    offset: u64,
) -> Result<Option<(Bytes, StoredValue)>, Failure> {
    while let Some(group) = inspector.next_group().map_err(failure)?.filter(|group| group.offset <= offset) {
        if let Some(found) = group.records.iter().find_map(|(_, _, record)| value_at(record, offset)) {
            return Ok(Some(found));
        }
        let covers =
            |damage: &&SegmentDamage| (damage.offset..damage.offset + damage.bytes).contains(&offset);
        if let Some(damage) = group.damage.iter().find(covers) {
            return Err(Failure::new(Exit::Corruption, source.damage_text(damage)));
        }
    }
    Ok(None)
}

/// Returns key and value of the value record that begins at this offset; `None` if it is not in `record`.
fn value_at(record: &Record, offset: u64) -> Option<(Bytes, StoredValue)> {
    match record {
        Record::Entry(entry, offsets) => {
            let number = offsets.iter().position(|op_offset| u64::from(*op_offset) == offset)?;
            match entry.payload.ops().get(number)? {
                Op::Put { key, value: OpValue::Full(value) } => Some((key.clone(), value.clone())),
                _ => None,
            }
        }
        Record::Values(values) => {
            let found = values.iter().find(|value| u64::from(value.offset) == offset)?;
            Some((found.key.clone(), found.value.clone()))
        }
        Record::Vote(_) | Record::Truncate(_) | Record::Footer => None,
    }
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
