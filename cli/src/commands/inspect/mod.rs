//! `vlog inspect`: shows the groups and records of a segment.

mod listing;
mod rows;

use std::collections::BTreeSet;
use std::path::Path;

use kv_lsm::keeping::object_of;
use kv_manifest::names;
use kv_vlog::{Entry, InspectedGroup, Op, Payload, Record, SegmentInspector, UploadId};
use serde_json::{Value, json};

use self::listing::SegmentListing;
use self::rows::{op_kind, payload_kind};
use super::find::read_value_at;
use crate::args::{ColdPlaces, InspectFilter, Inspected, OptionalDataDir};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::file_set::{FileSet, SegmentSource};
use crate::offline::{failure, given_or_default};
use crate::output::{Align, JsonArray, Output, TextTable};
use crate::progress::message;
use crate::stored::kept::ranges_of;
use crate::stored::uploads::UploadOwners;
use crate::stored::values;
use crate::{keys, views};

/// A record with its offset and its length.
type Placed = (u32, u32, Record);

const UNKNOWN_ALONE: &str =
    "which records are still in use, to which keys parts belong, and whether files or their ends are missing";

/// Runs the command.
///
/// # Errors
/// The directory has no data or no such segment, or the segment cannot be read.
pub fn run(
    named: Option<&Inspected>,
    at: &OptionalDataDir,
    options: &InspectFilter,
    cold: &ColdPlaces,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let out = &mut context.out;
    let dir = match named {
        Some(Inspected::Segment(named)) => {
            let (files, number) = FileSet::open_named(named, at, names::segment_name, Some(cold))?;
            return inspect(&files, &files.segment(number)?, options, out);
        }
        Some(Inspected::Directory(dir)) if options.key.is_some() && at.path().is_none() => dir,
        Some(Inspected::Directory(_)) => {
            return Err(Failure::new(
                Exit::Usage,
                "name a segment before the directory, or search all with --key KEY DIR",
            ));
        }
        None => given_or_default(at)?,
    };
    search_all(&FileSet::open(dir, Some(cold))?, options, out)
}

fn inspect(
    files: &FileSet,
    source: &SegmentSource,
    options: &InspectFilter,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let mut inspector = files.inspector(source)?;
    if options.remap {
        return remap(files, source, &mut inspector, options.limit, out);
    }
    let Some(offset) = options.dump_value else { return list(files, source, &mut inspector, options, out) };
    dump(files, source, &mut inspector, offset, options.out.as_deref(), out).or_else(|failure| {
        // Any error counts: in a recycled file, the scan ends early and does not find the value.
        require_kept(files, source)?;
        // The parts of a long value are in other files.
        Err(match files.directory() {
            Some(directory) => directory.unless_outdated(failure),
            None => failure,
        })
    })
}

/// Lists the records of a key in all segments. Damage in one does not hide the others.
fn search_all(files: &FileSet, options: &InspectFilter, out: &mut Output) -> Result<Exit, Failure> {
    files.note_unknown(UNKNOWN_ALONE);
    let key = options.key.as_ref().map_or(&[][..], |key| &key.0);
    let mut filter = RecordFilter::new(options, UploadOwners::of_key(files.directory(), key));
    let (skipped, searched): (Vec<_>, Vec<_>) =
        files.segments()?.into_iter().partition(|source| files.is_skipped(source));
    let mut array = JsonArray::new();
    let mut has_damage = false;
    for source in &searched {
        let listed = files
            .inspector(source)
            .and_then(|mut inspector| list_matches(files, source, &mut inspector, &mut filter, None, out));
        match listed {
            Ok((is_damaged, document)) => {
                has_damage |= is_damaged;
                document.map_or(Ok(()), |document| array.item(out, &document))?;
            }
            Err(failure) if failure.exit == Exit::Corruption => {
                message(&format!("damaged: {failure}"));
                has_damage = true;
            }
            Err(failure) => return Err(failure),
        }
    }
    let exit_if_intact = files.cold().report_absent(skipped.len() as u64);
    if !skipped.is_empty() && files.cold().disks().is_none() {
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
    let exit = files.exit(has_damage);
    Ok(if exit == Exit::Ok { exit_if_intact } else { exit })
}

/// Returns the uploads that have keys in the matching records of a segment, as far as it can be read.
fn uploads_in(files: &FileSet, source: &SegmentSource, options: &InspectFilter) -> BTreeSet<UploadId> {
    let mut uploads = BTreeSet::new();
    let Ok(mut inspector) = files.inspector(source) else { return uploads };
    // The listing meets the same error, and reports it.
    _ = walk(&mut inspector, &mut RecordFilter::new(options, UploadOwners::default()), |found, _| {
        let upload_of = |key: &[u8]| UploadId::of_key(key).map(|(id, _)| id);
        for (_, _, record) in &found.records {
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
        uploads.extend(found.damage.iter().filter_map(|damage| upload_of(damage.key.as_ref()?)));
        Ok(())
    });
    uploads
}

fn list(
    files: &FileSet,
    source: &SegmentSource,
    inspector: &mut SegmentInspector,
    options: &InspectFilter,
    out: &mut Output,
) -> Result<Exit, Failure> {
    files.note_unknown(UNKNOWN_ALONE);
    let owners = match (&options.key, files.directory()) {
        (Some(key), directory) => UploadOwners::of_key(directory, &key.0),
        (None, Some(directory)) => UploadOwners::of_uploads(directory, &uploads_in(files, source, options)),
        (None, None) => UploadOwners::default(),
    };
    let listing = Some(SegmentListing::begin(source, inspector.header(), inspector.segment(), out)?);
    let (is_damaged, document) =
        list_matches(files, source, inspector, &mut RecordFilter::new(options, owners), listing, out)?;
    document.map_or(Ok(()), |document| out.json(&document))?;
    Ok(files.exit(is_damaged))
}

/// Prints the matching records as a table, or returns them as JSON. Without a `listing`, the first match begins one. Also
/// returns true if the segment is damaged.
fn list_matches(
    files: &FileSet,
    source: &SegmentSource,
    inspector: &mut SegmentInspector,
    filter: &mut RecordFilter<'_>,
    mut listing: Option<SegmentListing>,
    out: &mut Output,
) -> Result<(bool, Option<Value>), Failure> {
    let header = inspector.header().copied();
    let segment = inspector.segment();
    let follows_table = filter.matched > 0 && !out.is_json();
    let mut damage = Vec::new();
    let is_at_end = walk(inspector, filter, |found, filter| {
        if !found.damage.is_empty() {
            require_kept(files, source)?;
            damage.extend(found.damage.iter().cloned());
        }
        let mut damaged_keys = found.damage.iter().filter_map(|damage| damage.key.as_ref());
        if listing.is_none() && (!found.records.is_empty() || damaged_keys.any(|key| filter.allows_key(key)))
        {
            if follows_table {
                out.line("")?;
            }
            listing = Some(SegmentListing::begin(source, header.as_ref(), segment, out)?);
        }
        listing.as_mut().map_or(Ok(()), |listing| listing.group(found, &filter.owners, out))
    })?;
    let torn = inspector.torn().map(|why| format!("{}, offset {}: {why}", source.name(), inspector.end()));
    if torn.is_some() {
        require_kept(files, source)?;
    }
    let end = is_at_end.then(|| inspector.end());
    let document =
        listing.map_or(Ok(None), |listing| listing.end(source, end, torn.as_deref(), &damage, out))?;
    for damage in &damage {
        message(&format!("damaged: {}", source.damage_text(damage)));
    }
    if let Some(torn) = torn {
        message(&format!("note: {torn}; the last write is unfinished or damaged, and is not listed"));
    }
    Ok((!damage.is_empty(), document))
}

/// Fails if the file was deleted after it was opened. The running node has dropped the segment, and may have recycled the
/// file under another name.
fn require_kept(files: &FileSet, source: &SegmentSource) -> Result<(), Failure> {
    if files.vfs().exists(&source.path)? {
        return Ok(());
    }
    Err(Failure::error(format!(
        "{} was deleted or reused while it was read: run the command again",
        source.name()
    )))
}

/// Calls `each` with each group, which has only its matching records. Returns false if it stopped at the limit.
fn walk(
    inspector: &mut SegmentInspector,
    filter: &mut RecordFilter<'_>,
    mut each: impl FnMut(&InspectedGroup, &RecordFilter<'_>) -> Result<(), Failure>,
) -> Result<bool, Failure> {
    let limit = usize::try_from(filter.options.limit.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
    while filter.matched < limit {
        let Some(mut found) = inspector.next_group().map_err(failure)? else { return Ok(true) };
        let matching = found.records.iter().filter_map(|record| filter.part(record));
        found.records = matching.take(limit - filter.matched).collect();
        filter.matched += found.records.len();
        // With a filter, intact groups without matching records are left out.
        if !found.records.is_empty() || !found.damage.is_empty() || !filter.is_set() {
            each(&found, filter)?;
        }
    }
    Ok(false)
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
    files: &FileSet,
    source: &SegmentSource,
    inspector: &mut SegmentInspector,
    limit: Option<u64>,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let described = source.described.as_ref().map(|segment| segment.identity);
    let identity = described.or(inspector.header().map(|header| header.identity));
    // Only a file that has values of other segments has a remap.
    let may_have_remap = files.directory().zip(described).is_none_or(|(directory, identity)| {
        directory.state().segments_in(identity.file).any(|segment| segment.remapped)
    });
    let moves = if may_have_remap { inspector.moves().map_err(failure)? } else { Some(Vec::new()) };
    let mut is_damaged = false;
    // Any damage may be the reason why no remap was found.
    while moves.is_none()
        && let Some(found) = inspector.next_group().map_err(failure)?
    {
        for damage in &found.damage {
            require_kept(files, source)?;
            message(&format!("damaged: {}", source.damage_text(damage)));
            is_damaged = true;
        }
    }
    if moves.is_none() && described.is_some() && !is_damaged {
        return Err(Failure::new(Exit::Corruption, format!("{}: the remap is missing", source.name())));
    }
    let moves = moves.unwrap_or_default();
    let shown =
        moves.iter().take(limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX)));
    if out.is_json() {
        let moves: Vec<_> = shown
            .map(|moved| json!({ "segment": moved.segment, "offset": moved.from, "to": moved.to }))
            .collect();
        let file = identity.map(|identity| identity.file);
        out.json(&json!({ "segment": inspector.segment(), "file": file, "moves": moves }))?;
        return Ok(files.exit(is_damaged));
    }
    let mut table = TextTable::new(&["SEGMENT", "OFFSET", "TO"].map(|name| (name, Align::Right)));
    for moved in shown {
        let cells = [moved.segment, moved.from.into(), moved.to.into()].map(|number| number.to_string());
        table.row(out, cells.to_vec())?;
    }
    table.end(out)?;
    Ok(files.exit(is_damaged))
}

/// Writes the value whose record begins at this offset to `file`, or to standard output.
fn dump(
    files: &FileSet,
    source: &SegmentSource,
    inspector: &mut SegmentInspector,
    offset: u64,
    file: Option<&Path>,
    out: &mut Output,
) -> Result<Exit, Failure> {
    if let Some(file) = file.filter(|file| kv_vfs::is_inside(&kv_vfs::RealVfs, file, &source.path)) {
        return Err(Failure::error("is the file that is read: choose another name").of(file.display()));
    }
    let (key, value) = read_value_at(source, inspector, offset)?.ok_or_else(|| {
        Failure::new(
            Exit::NotFound,
            format!("no value begins at offset {offset}; `vlog inspect` lists all values"),
        )
    })?;
    let Some(list) = value.part_list() else {
        let bytes = value.decode().map_err(|why| Failure::new(Exit::Corruption, why))?;
        return values::dump(&key, [Ok(bytes)], file, out);
    };
    // A list has only the names of its parts. Their pointers are in the version.
    let directory = files.directory().ok_or_else(|| {
        Failure::error("cannot join the parts without manifest and tables; `vlog inspect --key` lists the parts of a file")
    })?;
    let (replayed, _) = directory.replay_up_to_damage()?;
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
    values::dump(&key, replayed.parts(&joined).map_err(failure)?, file, out)
}

#[cfg(test)]
mod tests;
