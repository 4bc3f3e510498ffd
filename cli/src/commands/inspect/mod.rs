//! `vlog inspect`: shows the groups and records of a segment.

mod rows;

use std::collections::BTreeSet;
use std::path::Path;

use kv_lsm::gc::file_usage;
use kv_lsm::keeping::object_of;
use kv_lsm::offline::segment_input;
use kv_manifest::names;
use kv_vlog::{
    Entry, Op, Payload, Record, ScanEnd, ScannedGroup, SegmentDescriptor, SegmentHeader, SegmentScanner,
    UploadId, read_moves,
};
use serde_json::{Value, json};

use self::rows::{
    columns, group_json, group_row, header_json, op_kind, payload_kind, record_rows, vote_text,
};
use super::find::value_at;
use crate::args::{ColdUrl, InspectFilter, Inspected, NumberOrFile, OptionalDataDir};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::offline::{OfflineDirectory, directory_of, failure, given_or_default, not_found};
use crate::output::{Align, JsonArray, Output, TextTable};
use crate::progress::message;
use crate::stored::kept::ranges_of;
use crate::stored::uploads::UploadOwners;
use crate::stored::values;
use crate::{cold_storage, keys, views};

/// A record with its offset and its length.
type Placed = (u32, u32, Record);

/// Runs the command.
///
/// # Errors
/// The directory has no data or no such segment, or the segment cannot be read.
pub fn run(
    named: Option<&Inspected>,
    at: &OptionalDataDir,
    options: &InspectFilter,
    cold: &ColdUrl,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let dir = match named {
        Some(Inspected::Segment(segment)) => directory_of(segment, at)?,
        Some(Inspected::Directory(dir)) if options.key.is_some() && at.path().is_none() => dir,
        Some(Inspected::Directory(_)) => {
            return Err(Failure::new(
                Exit::Usage,
                "name a segment before the directory, or search all with --key KEY DIR",
            ));
        }
        None => given_or_default(at)?,
    };
    let directory = OfflineDirectory::open(dir)?.with_cold_files(cold_storage::open(cold.url.as_ref())?)?;
    let Some(Inspected::Segment(segment)) = named else {
        return search_all(&directory, options, cold, &mut context.out);
    };
    let segment = match *segment {
        NumberOrFile::Number(segment) => segment,
        NumberOrFile::File { number, .. } => {
            let usage = file_usage(directory.state()).into_iter().find(|usage| usage.file == number);
            usage.ok_or_else(|| not_found("segment file", number, &directory))?.owner
        }
    };
    let meta = directory.state().segments.get(&segment);
    let meta = meta.ok_or_else(|| not_found("segment", segment, &directory))?;
    let input = segment_input(dir, directory.state(), meta);
    match inspect(&directory, &input, options, context) {
        Err(failure) if failure.exit == Exit::Corruption && is_deleted(&directory, &input)? => {
            Err(deleted_meanwhile(&input))
        }
        // The parts of a long value are in other files.
        Err(failure) if options.dump_value.is_some() => Err(directory.unless_outdated(failure)),
        result => result,
    }
}

fn inspect(
    directory: &OfflineDirectory,
    input: &SegmentDescriptor,
    options: &InspectFilter,
    context: &mut Context,
) -> Result<Exit, Failure> {
    if options.remap {
        return remap(directory, input, options.limit, context);
    }
    let mut scanner = open(directory, input)?;
    match options.dump_value {
        Some(offset) => match dump(directory, &mut scanner, offset, options.out.as_deref(), context) {
            // Any error counts: in a recycled file, the scan ends early and does not find the value.
            Err(_) if is_deleted(directory, input)? => Err(deleted_meanwhile(input)),
            dumped => dumped,
        },
        None => list(directory, input, &mut scanner, options, &mut context.out),
    }
}

/// Lists the records of a key in all segments. Damage in one does not hide the others.
fn search_all(
    directory: &OfflineDirectory,
    options: &InspectFilter,
    cold: &ColdUrl,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let key = options.key.as_ref().map_or(&[][..], |key| &key.0);
    let mut filter = RecordFilter::new(options, UploadOwners::of_key(directory, key));
    let owners = directory.state().segments.values().filter(|meta| !meta.remapped);
    let (skipped, searched): (Vec<_>, Vec<_>) =
        owners.partition(|meta| cold.url.is_none() && directory.is_cold(meta.file));
    let mut array = JsonArray::new();
    let mut exit = Exit::Ok;
    for meta in searched {
        let input = segment_input(&directory.path, directory.state(), meta);
        let listed = open(directory, &input)
            .and_then(|mut scanner| list_matches(directory, &input, &mut scanner, &mut filter, None, out));
        match listed {
            Ok((state, document)) => {
                exit = if state == Exit::Ok { exit } else { state };
                document.map_or(Ok(()), |document| array.item(out, &document))?;
            }
            Err(_) if !directory.is_cold(meta.file) && is_deleted(directory, &input)? => {
                return Err(deleted_meanwhile(&input));
            }
            Err(failure) if failure.exit == Exit::Corruption => {
                message(&format!("damaged: {failure}"));
                exit = Exit::Corruption;
            }
            Err(failure) => return Err(failure),
        }
    }
    if !skipped.is_empty() {
        message(&format!(
            "note: skipped {}: --cold URL reads them",
            views::count(skipped.len() as u64, "cold file")
        ));
    }
    if out.is_json() {
        array.end(out)?;
    } else if filter.matched == 0 {
        message(&format!(
            "found no record of {}; `kvadmin find` also searches the tables",
            keys::format(key)
        ));
    }
    Ok(exit)
}

/// Returns the uploads that have keys in the matching records of a segment, as far as it can be read.
fn uploads_in(
    directory: &OfflineDirectory,
    input: &SegmentDescriptor,
    options: &InspectFilter,
) -> BTreeSet<UploadId> {
    let mut uploads = BTreeSet::new();
    let Ok(mut scanner) = open(directory, input) else { return uploads };
    // The listing meets the same error, and reports it.
    _ = walk(&mut scanner, &mut RecordFilter::new(options, UploadOwners::default()), |_, records, _| {
        let upload_of = |key: &[u8]| UploadId::of_key(key).map(|(id, _)| id);
        for (_, _, record) in records {
            match record {
                Record::Entry(entry, _) => {
                    uploads.extend(entry.payload.ops().iter().filter_map(|op| upload_of(op.key())))
                }
                Record::Values(values) => {
                    uploads.extend(values.iter().filter_map(|value| upload_of(&value.key)))
                }
                Record::Vote(_) | Record::Truncate(_) | Record::Footer => {}
            }
        }
        Ok(())
    });
    uploads
}

fn open(directory: &OfflineDirectory, input: &SegmentDescriptor) -> Result<SegmentScanner, Failure> {
    let end = input.sealed.as_ref().map(|summary| summary.end);
    let scanner = SegmentScanner::open(&*directory.vfs, &input.path, end).map_err(failure)?;
    scanner.check_identity(&input.identity).map_err(failure)?;
    Ok(scanner)
}

/// Data at which the scan of a segment stopped.
struct Unreadable {
    /// True: the data is damaged. False: it is an unfinished write.
    was_durable: bool,
    /// File, offset and reason.
    what: String,
}

fn list(
    directory: &OfflineDirectory,
    input: &SegmentDescriptor,
    scanner: &mut SegmentScanner,
    options: &InspectFilter,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let owners = match &options.key {
        Some(key) => UploadOwners::of_key(directory, &key.0),
        None => UploadOwners::of_uploads(directory, &uploads_in(directory, input, options)),
    };
    let listing = Some(Listing::begin(input, scanner.header(), out)?);
    let (exit, document) =
        list_matches(directory, input, scanner, &mut RecordFilter::new(options, owners), listing, out)?;
    document.map_or(Ok(()), |document| out.json(&document))?;
    Ok(exit)
}

/// Prints the matching records as a table, or returns them as JSON. Without a `listing`, the first match begins one.
fn list_matches(
    directory: &OfflineDirectory,
    input: &SegmentDescriptor,
    scanner: &mut SegmentScanner,
    filter: &mut RecordFilter<'_>,
    mut listing: Option<Listing>,
    out: &mut Output,
) -> Result<(Exit, Option<Value>), Failure> {
    let sealed_end = input.sealed.as_ref().map(|summary| summary.end);
    let header = scanner.header().to_owned();
    let follows_table = filter.matched > 0 && !out.is_json();
    let ended = walk(scanner, filter, |found, records, owners| {
        if listing.is_none() {
            if follows_table {
                out.line("")?;
            }
            listing = Some(Listing::begin(input, &header, out)?);
        }
        listing.as_mut().map_or(Ok(()), |listing| listing.group(found, records, owners, out))
    })?;
    let unreadable = match &ended {
        Some(ScanEnd::Broken { offset, why, is_stale }) => {
            // The broken group was durable if the segment was sealed after it, or if the header of a later
            // group says so. A valid later group alone proves nothing: the log writes a group while the one
            // before it is synced.
            let named_end = scanner.durable_end_named_after(*offset).map_err(failure)?;
            let was_durable = sealed_end.or(named_end).is_some_and(|durable_end| durable_end > *offset)
                && !scanner.is_valid_now().map_err(failure)?;
            // Stale bytes that were never durable are unused space: neither damage nor a torn write.
            let what = format!("{}, offset {offset}: {why}", names::segment_name(input.identity.file));
            (was_durable || !is_stale).then_some(Unreadable { was_durable, what })
        }
        _ => None,
    };
    if unreadable.is_some() && is_deleted(directory, input)? {
        return Err(deleted_meanwhile(input));
    }
    let document =
        listing.map_or(Ok(None), |listing| listing.end(ended.as_ref(), unreadable.as_ref(), out))?;
    match unreadable {
        Some(Unreadable { was_durable: true, what }) => {
            message(&format!("damaged: {what}"));
            Ok((Exit::Corruption, document))
        }
        Some(Unreadable { was_durable: false, what }) => {
            message(&format!(
                "note: {what}; the data from there on was never acknowledged, or is still being written"
            ));
            Ok((Exit::Ok, document))
        }
        None => Ok((Exit::Ok, document)),
    }
}

/// Returns true if the file was deleted after the manifest was read. The running node has dropped the
/// segment, and may have recycled the file under another name.
fn is_deleted(directory: &OfflineDirectory, input: &SegmentDescriptor) -> Result<bool, Failure> {
    Ok(!directory.vfs.exists(&input.path)?)
}

fn deleted_meanwhile(input: &SegmentDescriptor) -> Failure {
    let (segment, file) = (input.identity.segment, names::segment_name(input.identity.file));
    Failure::error(format!(
        "cannot read segment {segment}: {file} was deleted or reused while it was read. Run the command again. If no node \
         runs, the file is lost: see `kvadmin check`"
    ))
}

/// Calls `each` with the matching records of each group. Returns `None` if it stopped at the limit.
fn walk(
    scanner: &mut SegmentScanner,
    filter: &mut RecordFilter<'_>,
    mut each: impl FnMut(&ScannedGroup, &[Placed], &UploadOwners) -> Result<(), Failure>,
) -> Result<Option<ScanEnd>, Failure> {
    let limit = usize::try_from(filter.options.limit.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
    while filter.matched < limit {
        let found = match scanner.next_group().map_err(failure)? {
            Ok(found) => found,
            Err(end) => return Ok(Some(end)),
        };
        let records: Vec<Placed> = found
            .records
            .iter()
            .filter_map(|record| filter.part(record))
            .take(limit - filter.matched)
            .collect();
        filter.matched += records.len();
        // With a filter, groups without matching records are left out.
        if !records.is_empty() || !filter.is_set() {
            each(&found, &records, &filter.owners)?;
        }
    }
    Ok(None)
}

/// Output of the command. The JSON form is collected in memory, because the size of a segment is limited.
enum Listing {
    Json { head: Value, groups: Vec<Value> },
    Table(TextTable),
}

impl Listing {
    fn begin(input: &SegmentDescriptor, header: &SegmentHeader, out: &mut Output) -> Result<Self, Failure> {
        if out.is_json() {
            return Ok(Self::Json { head: header_json(header), groups: Vec::new() });
        }
        let (identity, log_state) = (&header.identity, &header.log_state);
        let file = names::segment_name(identity.file);
        out.text(&format!(
            "segment {}  {file}  generation {}  epoch {}",
            identity.segment, identity.generation, identity.epoch
        ))?;
        out.text(&format!(
            "begins {}, committed below {}, change-set {}, vote {}",
            log_state.last.map_or_else(|| "with the log".into(), |at| format!("after entry {}", at.index)),
            log_state.committed_next,
            log_state.change_set,
            log_state.vote.map_or_else(|| "none".into(), vote_text)
        ))?;
        let sealed = input.sealed.as_ref();
        out.line(&sealed.map_or_else(|| "active".into(), |summary| format!("sealed at {}", summary.end)))?;
        out.line("")?;
        Ok(Self::Table(TextTable::new(&columns())))
    }

    fn group(
        &mut self,
        found: &ScannedGroup,
        records: &[Placed],
        owners: &UploadOwners,
        out: &mut Output,
    ) -> Result<(), Failure> {
        match self {
            Self::Json { groups, .. } => groups.push(group_json(found, records.iter(), owners)),
            Self::Table(table) => {
                table.row(out, group_row(found.offset, &found.header))?;
                for (offset, length, record) in records {
                    for row in record_rows(*offset, *length, record, owners) {
                        table.row(out, row)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn end(
        self,
        ended: Option<&ScanEnd>,
        unreadable: Option<&Unreadable>,
        out: &mut Output,
    ) -> Result<Option<Value>, Failure> {
        let (head, groups) = match self {
            Self::Json { head, groups } => (head, groups),
            Self::Table(table) => return table.end(out).map(|()| None),
        };
        let end = ended.map(|ended| match ended {
            ScanEnd::Complete { offset } | ScanEnd::Broken { offset, .. } => *offset,
        });
        let (torn, damaged) = match unreadable {
            Some(Unreadable { was_durable: false, what }) => (Some(what), None),
            Some(Unreadable { was_durable: true, what }) => (None, Some(what)),
            None => (None, None),
        };
        Ok(Some(json!({
            "header": head,
            "groups": groups,
            "end": end,
            "torn": torn,
            "damaged": damaged,
        })))
    }
}

/// Conditions for a record. Of the operations of an entry, only the matching ones are shown.
struct RecordFilter<'a> {
    options: &'a InspectFilter,
    owners: UploadOwners,
    /// Number of records so far, in all segments.
    matched: usize,
}

impl<'a> RecordFilter<'a> {
    fn new(options: &'a InspectFilter, owners: UploadOwners) -> Self {
        Self { options, owners, matched: 0 }
    }

    /// Returns true if there is any condition.
    fn is_set(&self) -> bool {
        let InspectFilter { from, from_index, to_index, term, kind, key, .. } = self.options;
        from.is_some()
            || from_index.is_some()
            || to_index.is_some()
            || term.is_some()
            || kind.is_some()
            || key.is_some()
    }

    /// Returns the matching part of a record, if any.
    fn part(&self, (offset, length, record): &Placed) -> Option<Placed> {
        if !self.is_set() {
            return Some((*offset, *length, record.clone()));
        }
        if self.options.from.is_some_and(|from| u64::from(*offset) < from) {
            return None;
        }
        let record = match record {
            Record::Entry(entry, offsets) => self.entry(entry, offsets)?,
            Record::Values(values) => {
                if !self.allows_index(None) || self.options.term.is_some() {
                    return None;
                }
                // If the kind of the record matches, the kinds of its operations do not matter.
                let allows_kind = self.allows_kind("values") || self.allows_kind("put");
                let wanted = values.iter().filter(|value| allows_kind && self.allows_key(&value.key));
                let values: Vec<_> = wanted.cloned().collect();
                (!values.is_empty()).then_some(Record::Values(values))?
            }
            Record::Vote(vote) => self.plain_record("vote", Some(vote.term), record)?,
            Record::Truncate(_) => self.plain_record("truncate", None, record)?,
            Record::Footer => self.plain_record("footer", None, record)?,
        };
        Some((*offset, *length, record))
    }

    fn entry(&self, entry: &Entry, offsets: &[u32]) -> Option<Record> {
        if self.options.term.is_some_and(|term| entry.at.term != term)
            || !self.allows_index(Some(entry.at.index))
        {
            return None;
        }
        let allows_record_kind = self.allows_kind(payload_kind(&entry.payload));
        let Payload::Ops(ops) = &entry.payload else {
            let shown = allows_record_kind && self.options.key.is_none();
            return shown.then(|| Record::Entry(entry.clone(), offsets.to_vec()));
        };
        let wanted = |op: &Op| {
            // Only the first word: `--kind check` matches both kinds of checks.
            let kind = op_kind(op).split(' ').next().unwrap_or_default();
            self.allows_key(op.key()) && (allows_record_kind || self.allows_kind(kind))
        };
        let (ops, offsets): (Vec<Op>, Vec<u32>) =
            ops.iter().zip(offsets).filter(|(op, _)| wanted(op)).map(|(op, at)| (op.clone(), *at)).unzip();
        let entry = Entry { at: entry.at, time: entry.time, payload: Payload::Ops(ops) };
        (!offsets.is_empty()).then_some(Record::Entry(entry, offsets))
    }

    /// Returns a record without entries and values (vote, truncation or footer) if it matches.
    fn plain_record(&self, kind: &str, term: Option<u64>, record: &Record) -> Option<Record> {
        let allows_term = self.options.term.is_none() || term == self.options.term;
        let shown =
            allows_term && self.allows_index(None) && self.allows_kind(kind) && self.options.key.is_none();
        shown.then(|| record.clone())
    }

    fn allows_kind(&self, kind: &str) -> bool {
        self.options.kind.as_ref().is_none_or(|wanted| wanted == kind)
    }

    /// Returns true if the index of a record matches. A record without an index (`None`) matches only if there is
    /// no filter by index.
    fn allows_index(&self, index: Option<u64>) -> bool {
        let InspectFilter { from_index, to_index, .. } = self.options;
        match index {
            Some(index) => {
                from_index.is_none_or(|from| index >= from) && to_index.is_none_or(|to| index <= to)
            }
            None => from_index.is_none() && to_index.is_none(),
        }
    }

    fn allows_key(&self, key: &[u8]) -> bool {
        self.options.key.as_ref().is_none_or(|wanted| {
            key == wanted.0
                || object_of(key).is_some_and(|object| object == wanted.0)
                || self.owners.owner_of(key) == Some(&wanted.0)
        })
    }
}

/// Shows the remap of a file: the offsets of the values that GC has moved there from other segments.
fn remap(
    directory: &OfflineDirectory,
    owner: &SegmentDescriptor,
    limit: Option<u64>,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let file = owner.identity.file;
    // Only a file that has values of other segments has a remap.
    let is_shared = directory.state().segments_in(file).any(|segment| segment.remapped);
    let moves = if is_shared { read_moves(&directory.vfs, owner).map_err(failure)? } else { Vec::new() };
    let shown =
        moves.iter().take(limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX)));
    if context.out.is_json() {
        let moves: Vec<_> = shown
            .map(|moved| json!({ "segment": moved.segment, "offset": moved.from, "to": moved.to }))
            .collect();
        context.out.json(&json!({ "segment": owner.identity.segment, "file": file, "moves": moves }))?;
        return Ok(Exit::Ok);
    }
    let mut table = TextTable::new(&["SEGMENT", "OFFSET", "TO"].map(|name| (name, Align::Right)));
    for moved in shown {
        let cells = [moved.segment, moved.from.into(), moved.to.into()].map(|number| number.to_string());
        table.row(&mut context.out, cells.to_vec())?;
    }
    table.end(&mut context.out)?;
    Ok(Exit::Ok)
}

/// Writes the value whose record begins at this offset to `file`, or to standard output.
fn dump(
    directory: &OfflineDirectory,
    scanner: &mut SegmentScanner,
    offset: u64,
    file: Option<&Path>,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let (key, value) = loop {
        // The inner `Err` is the end of the scan.
        let Ok(found) = scanner.next_group().map_err(failure)? else {
            let why = format!("no value begins at offset {offset}; `vlog inspect` lists all values");
            return Err(Failure::new(Exit::NotFound, why));
        };
        if let Some(value) = found.records.iter().find_map(|(_, _, record)| value_at(record, offset)) {
            break value;
        }
    };
    let Some(list) = value.part_list() else {
        let bytes = value.decode().map_err(|why| Failure::new(Exit::Corruption, why))?;
        return values::dump(&key, [Ok(bytes)], file, &mut context.out);
    };
    // A list has only the names of its parts. Their pointers are in the version.
    let replayed = directory.replay().map_err(failure)?;
    let mut joined = None;
    for range in ranges_of(&key) {
        let visited = replayed.visit(&range, |version| {
            if version
                .parts
                .is_some_and(|parts| parts.list().upload == list.upload && parts.list().parts == list.parts)
            {
                joined = version.parts.cloned();
            }
        });
        visited.map_err(failure)?;
    }
    let joined = joined.ok_or_else(|| {
        Failure::error(format!(
            "cannot join the parts: this value of {} is replaced, refused, or not known to be committed; \
             `vlog inspect --key` lists the parts that remain",
            keys::format(&key)
        ))
    })?;
    values::dump(&key, replayed.parts(&joined).map_err(failure)?, file, &mut context.out)
}

#[cfg(test)]
mod tests;
