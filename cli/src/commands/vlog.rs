//! `vlog list` and `vlog verify`: the segments of a running node, or of a data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use kv_api::admin::{GcHeld, GcPin, SegmentStatus, VerifyReport};
use kv_api::overview::short_size;
use kv_api::report;
use kv_lsm::gc::FileGarbage;
use kv_lsm::{SegmentInfo, StoreError, list_segments};
use kv_manifest::names::FileName;
use kv_vfs::{IoMode, RealVfs, is_bad_sector};
use kv_vlog::{Record, walk_segment};
use serde::Serialize;
use serde_json::json;

use super::verify::{self, exit_after_verification, note_skipped};
use super::vlog_gc::GcFindings;
use super::{cold, inspect, reclaim, vlog_gc};
use crate::args::{ColdPlaces, ColdUrl, Vlog};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::file_set::{FileSet, SegmentSource, kind_of};
use crate::offline::{OfflineDirectory, failure};
use crate::output::{Align, Output, TextTable};
use crate::progress::{ProgressLine, Style, Unit, message};
use crate::views;

/// State of an obsolete file in JSON: an old name, which scripts may compare.
const OBSOLETE: &str = "given up";
/// State of a file that is missing, or known to be damaged.
const DAMAGED: &str = "damaged";

#[derive(Serialize)]
struct Segments {
    segments: Vec<SegmentRow>,
}

/// A segment, and the state of its file in value GC.
#[derive(Serialize)]
struct SegmentRow {
    #[serde(flatten)]
    segment: SegmentStatus,
    /// The same as `live_bytes`; null unless the segment owns a file.
    file_live_bytes: Option<u64>,
    /// Live bytes of a moved segment. The row of its file includes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_bytes: Option<u64>,
    garbage_bytes: u64,
    #[serde(skip)]
    garbage: FileGarbage,
    state: &'static str,
    age_ms: Option<u64>,
    gc: Option<String>,
    /// Readers that keep the file, or would keep it if it became obsolete now. Null if unknown.
    pins: Option<Vec<GcPin>>,
    /// Object of a cold file.
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<String>,
}

impl SegmentRow {
    /// `from_node`: the data comes from a running node, which also knows the readers.
    fn of(mut segment: SegmentStatus, gc: &GcFindings, from_node: bool) -> Self {
        // A file that has values of several segments is counted only for the segment that owns it.
        let file = gc.status.files.iter().find(|file| file.file == segment.file && !segment.moved);
        let state = match (segment.free, segment.sealed, segment.moved) {
            (true, ..) => "free",
            (_, _, true) => "moved",
            (_, true, _) => "sealed",
            _ => "active",
        };
        let moved_bytes = segment.moved.then(|| std::mem::take(&mut segment.live_bytes));
        if let Some(file) = file {
            segment.live_bytes = file.live_bytes;
            // With the footer, as in the plan of GC, which does not know the length of the active file.
            segment.bytes = segment.bytes.max(file.bytes);
        }
        Self {
            file_live_bytes: file.map(|file| file.live_bytes),
            moved_bytes,
            garbage_bytes: segment.bytes.saturating_sub(segment.live_bytes),
            garbage: file.map(|file| gc.garbage_of(file)).unwrap_or_default(),
            state,
            age_ms: file.and_then(|file| file.age_ms),
            gc: file.map(|file| file.why.clone()),
            pins: file.filter(|_| from_node).map(|_| gc.status.pins.clone()),
            object: None,
            segment,
        }
    }

    /// Creates the row of an obsolete file that still has readers.
    fn held(held: &GcHeld) -> Self {
        let GcHeld { file, segments, bytes, pins, .. } = held;
        let segment = report!(SegmentStatus {
            segment: segments.first().copied().unwrap_or_default(),
            file: *file,
            bytes: *bytes,
            live_bytes: 0,
            free: false,
            sealed: true,
            moved: false,
            first_index: None,
            last_index: None,
        });
        let gc = Some("obsolete: deleted when its last reader ends".into());
        Self {
            segment,
            file_live_bytes: Some(0),
            moved_bytes: None,
            garbage_bytes: *bytes,
            garbage: FileGarbage::Unreferenced,
            state: OBSOLETE,
            age_ms: None,
            gc,
            pins: Some(pins.clone()),
            object: None,
        }
    }
}

/// Runs the command.
///
/// # Errors
/// No node answers, or the data directory cannot be read.
pub async fn run(command: &Vlog, context: &mut Context) -> Result<Exit, Failure> {
    match command {
        Vlog::List { at } => list_at(at.path(), context).await,
        Vlog::Verify { at, cold, cold_key_file, value_dirs } => match (at.path(), cold) {
            (Some(_), Some(None)) => Err(Failure::new(Exit::Usage, "with --data-dir, --cold needs a URL")),
            (None, Some(url)) if url.is_some() || cold_key_file.is_some() => {
                Err(Failure::new(Exit::Usage, "a node uses its own cold.url: write --cold alone"))
            }
            (None, _) if !value_dirs.is_empty() => {
                Err(Failure::new(Exit::Usage, "a node uses its own value_dirs: leave out --value-dir"))
            }
            (Some(dir), _) => {
                let storage = ColdUrl { url: cold.clone().flatten(), key_file: cold_key_file.clone() };
                let cold = ColdPlaces { storage, value_dirs: value_dirs.clone() };
                let files = FileSet::open(dir, Some(&cold))?;
                files.note_unknown("whether files or their ends are missing");
                let (report, exit_if_intact) = verify_files(&files, context.progress())?;
                let exit = files.exit(verified(&report, context)? != Exit::Ok);
                Ok(if exit == Exit::Ok { exit_if_intact } else { exit })
            }
            (None, _) => verified(&verify::segments(cold.is_some(), context).await?, context),
        },
        Vlog::Gc(command) => vlog_gc::run(command, context).await,
        Vlog::Inspect { segment, at, shown, cold } => {
            inspect::run(segment.as_ref(), at, shown, cold, context)
        }
    }
}

/// Lists the segments of a directory or a file, or else those of the node.
async fn list_at(path: Option<&Path>, context: &mut Context) -> Result<Exit, Failure> {
    let mut lost = BTreeSet::new();
    let node = vlog_gc::node_unless(path, context).await?;
    let segments = match path {
        Some(path) => {
            let files = FileSet::open(path, None)?;
            let Some(directory) = files.directory().filter(|_| files.only().is_none()) else {
                return list_by_contents(&files, &mut context.out);
            };
            lost = directory
                .report_lost_files(|name| matches!(name, FileName::Segment(_) | FileName::Stub(_)))?;
            segments_in(directory)?
        }
        None => node.segments().await?,
    };
    let as_if_disk_space_were_low = false;
    let gc = vlog_gc::findings(path, as_if_disk_space_were_low, &node).await?;
    let from_node = path.is_none();
    let mut rows =
        Vec::from_iter(segments.into_iter().map(|segment| SegmentRow::of(segment, &gc, from_node)));
    let mut exit = if lost.is_empty() { Exit::Ok } else { Exit::Corruption };
    let files = match cold::files_of(path, &node).await {
        Err(failure) if !from_node && (failure.exit == Exit::Corruption || !lost.is_empty()) => {
            message(&format!("damaged: the objects of cold files are unknown: {failure}"));
            exit = Exit::Corruption;
            BTreeMap::new()
        }
        files => files?,
    };
    for row in rows.iter_mut().filter(|row| !row.segment.free) {
        row.object = files.get(&row.segment.file).and_then(|file| file.object.clone());
        if lost.contains(&row.segment.file) {
            row.state = DAMAGED;
        }
    }
    rows.extend(gc.status.held.iter().map(SegmentRow::held));
    list(rows, context)?;
    reclaim::advise(context).await?;
    Ok(exit)
}

/// Lists what the files say about themselves. Reads a single file whole, and of a directory only the headers.
fn list_by_contents(files: &FileSet, out: &mut Output) -> Result<Exit, Failure> {
    files.note_unknown("which bytes are live, and whether files are missing");
    let mut columns = ["SEGMENT", "SIZE", "FIRST", "LAST"].map(|name| (name, Align::Right)).to_vec();
    columns.extend(["STATE", "FILE"].map(|name| (name, Align::Left)));
    let mut table = TextTable::new(&columns);
    let mut documents = Vec::new();
    let mut has_damage = false;
    for source in files.segments()? {
        let is_cold = files.is_cold(&source);
        let reads_all = files.only().is_some() && !is_cold;
        let found = survey(files, &source, reads_all, &mut |_| {})?;
        for damage in &found.damages {
            message(&format!("damaged: {damage}"));
        }
        has_damage |= !found.damages.is_empty();
        let state = match &found {
            _ if !found.damages.is_empty() => DAMAGED,
            _ if is_cold => "cold",
            SegmentSurvey { has_footer: true, .. } => "sealed",
            _ => "unknown",
        };
        let bytes = files.vfs().open_read(&source.path, IoMode::Buffered).and_then(|file| file.len()).ok();
        let (first, last) = found.indexes.unzip();
        if out.is_json() {
            documents.push(json!({
                "segment": found.segment, "file": found.file, "name": source.name(), "bytes": bytes, "state": state,
                "first_index": first, "last_index": last,
            }));
        } else {
            let size = bytes.map_or_else(|| "-".into(), short_size);
            let [segment, first, last] = [found.segment, first, last].map(views::or_dash);
            table.row(out, vec![segment, size, first, last, state.into(), source.name()])?;
        }
    }
    if out.is_json() { out.json(&json!({ "segments": documents })) } else { table.end(out) }?;
    Ok(files.exit(has_damage))
}

/// Contents of a file that may be damaged.
#[derive(Default)]
struct SegmentSurvey {
    segment: Option<u64>,
    file: Option<u64>,
    /// Lowest and highest index of the intact entries.
    indexes: Option<(u64, u64)>,
    /// Number of intact records and operations.
    records: u64,
    /// Length of the header and the groups.
    bytes: u64,
    has_footer: bool,
    damages: Vec<String>,
}

/// Reads the header of a file, and all its groups if `reads_all`. Calls `advance` with the length of each group.
fn survey(
    files: &FileSet,
    source: &SegmentSource,
    reads_all: bool,
    advance: &mut dyn FnMut(u64),
) -> Result<SegmentSurvey, Failure> {
    let mut found = SegmentSurvey::default();
    let mut read = || -> Result<(), Failure> {
        let mut inspector = files.inspector(source)?;
        found.segment = inspector.segment();
        found.file = inspector.header().map(|header| header.identity.file);
        // The damage of the header comes before the first group.
        while (reads_all || found.file.is_none() && found.damages.is_empty())
            && let Some(group) = inspector.next_group().map_err(failure)?
        {
            advance(inspector.end() - found.bytes);
            found.bytes = inspector.end();
            found.damages.extend(group.damage.iter().map(|damage| source.damage_text(damage)));
            for (_, _, record) in &group.records {
                found.records += match record {
                    Record::Entry(entry, ops) => {
                        let (first, last) = found.indexes.unwrap_or((u64::MAX, 0));
                        found.indexes = Some((first.min(entry.at.index), last.max(entry.at.index)));
                        1 + ops.len() as u64
                    }
                    Record::Values(values) => 1 + values.len() as u64,
                    Record::Vote(_) | Record::Truncate(_) => 1,
                    Record::Footer => 0,
                };
            }
        }
        found.has_footer = inspector.has_footer();
        Ok(())
    };
    match read() {
        Err(damage) if damage.exit == Exit::Corruption => found.damages.push(damage.to_string()),
        read => read?,
    }
    Ok(found)
}

fn list(segments: Vec<SegmentRow>, context: &mut Context) -> Result<(), Failure> {
    if context.out.is_json() {
        return context.out.json(&Segments { segments });
    }
    let right = |name| (name, Align::Right);
    let mut columns =
        ["SEGMENT", "FILE", "SIZE", "LIVE", "GARBAGE", "GARBAGE %", "MIN AGE S"].map(right).to_vec();
    columns.push(("STATE", Align::Left));
    columns.extend(["FIRST", "LAST"].map(right));
    columns.extend(["PINS", "GC"].map(|name| (name, Align::Left)));
    let mut table = TextTable::new(&columns);
    for segment in &segments {
        table.row(&mut context.out, row(segment))?;
    }
    table.end(&mut context.out)
}

fn row(segment: &SegmentRow) -> Vec<String> {
    let SegmentRow { segment, moved_bytes, garbage_bytes, garbage, state, age_ms, gc, pins, object, .. } =
        segment;
    let SegmentStatus { segment, file, bytes, live_bytes, free, moved, first_index, last_index, .. } =
        segment;
    let mut cells = vec![if *free { "-".to_owned() } else { segment.to_string() }];
    let live = vlog_gc::live_text(moved_bytes.unwrap_or(*live_bytes), *garbage);
    // The row of the file's owner includes the bytes of a moved segment.
    cells.extend([file.to_string(), short_size(*bytes), if *moved { format!("({live})") } else { live }]);
    if *moved || *garbage == FileGarbage::Unknown {
        cells.extend(["-".to_owned(), "-".to_owned()]);
    } else {
        cells.extend([short_size(*garbage_bytes), vlog_gc::percent_text(*garbage_bytes, *bytes, *garbage)]);
    }
    let state = if object.is_some() && !moved && *state != DAMAGED { "cold" } else { state };
    cells.extend([views::or_dash(age_ms.map(|age| age / 1000)), state_text(state)]);
    cells.extend([views::or_dash(*first_index), views::or_dash(*last_index)]);
    cells.push(match pins.as_deref() {
        None => "-".into(),
        Some([]) => "none".into(),
        Some(pins) => vlog_gc::pins_text(pins),
    });
    cells.push(gc.iter().chain(object).cloned().collect::<Vec<_>>().join("; object "));
    cells
}

/// Returns the name of a state in the table.
fn state_text(state: &str) -> String {
    if state == OBSOLETE { "obsolete" } else { state }.to_owned()
}

fn verified(report: &VerifyReport, context: &mut Context) -> Result<Exit, Failure> {
    let VerifyReport { segments, records, bytes, damages, .. } = report;
    let mut lines: Vec<String> = damages.iter().map(|damage| format!("damaged: {damage}")).collect();
    let node = context.node.as_ref().map(|(id, _)| format!("node {id}: ")).unwrap_or_default();
    lines.push(format!(
        "{node}{}, {}: {} intact, {} damaged",
        views::count(*segments, "segment"),
        short_size(*bytes),
        views::count(*records, "record"),
        damages.len()
    ));
    context.out.result(report, &lines.join("\n"))?;
    Ok(exit_after_verification(!damages.is_empty()))
}

/// Returns the segments that the manifest names, in the form in which a node reports them.
fn segments_in(directory: &OfflineDirectory) -> Result<Vec<SegmentStatus>, Failure> {
    let segments = list_segments(&directory.vfs, &directory.path, directory.state())
        .map_err(|error| directory.unless_outdated(failure(error)))?;
    Ok(segments.into_iter().map(status).collect())
}

fn status(info: SegmentInfo) -> SegmentStatus {
    let SegmentInfo { segment, file, bytes, live_bytes, free, sealed, moved, indexes } = info;
    let (first_index, last_index) = indexes.unzip();
    report!(SegmentStatus { segment, file, bytes, live_bytes, free, sealed, moved, first_index, last_index })
}

/// Reads and verifies all segments. The report lists all damage; damage alone is no error. Also returns the exit code
/// for a report without damage.
fn verify_files(files: &FileSet, style: Style) -> Result<(VerifyReport, Exit), Failure> {
    let mut skipped = 0;
    let progress = ProgressLine::start(style, "verify", Unit::Bytes, None);
    let mut report = report!(VerifyReport { segments: 0, records: 0, bytes: 0, damages: Vec::new() });
    for source in files.segments()? {
        let is_skipped = files.is_skipped(&source);
        let found =
            if is_skipped { Ok(verify_stub(&source)) } else { verify_file(files, &source, &progress) };
        let meta = files.directory().zip(source.described.as_ref()).and_then(|(directory, described)| {
            Some((directory, directory.state().segments.get(&described.identity.segment)?))
        });
        let is_intact = found.as_ref().is_ok_and(|found| found.damages.is_empty());
        if !is_intact && meta.is_some_and(|(directory, meta)| directory.has_dropped(meta)) {
            let file = source.name();
            progress
                .note(&format!("note: {file} is not verified: the running node has dropped it meanwhile"));
            continue;
        }
        let found = found?;
        skipped += u64::from(is_skipped);
        report.segments += 1;
        report.records += found.records;
        report.bytes += found.bytes;
        report.damages.extend(found.damages);
    }
    drop(progress);
    if files.cold().disks().is_none() {
        note_skipped(skipped);
    }
    Ok((report, files.cold().report_absent(skipped)))
}

fn verify_stub(source: &SegmentSource) -> SegmentSurvey {
    let number = kind_of(&source.path).and_then(FileName::number).unwrap_or_default();
    let stub = kv_lsm::cold::Stub::read(&RealVfs, source.path.parent().unwrap_or(&source.path), number);
    SegmentSurvey { damages: Vec::from_iter(stub.err().map(|error| error.to_string())), ..Default::default() }
}

fn verify_file(
    files: &FileSet,
    source: &SegmentSource,
    progress: &ProgressLine,
) -> Result<SegmentSurvey, Failure> {
    let reads_all = true;
    let Some(described) = &source.described else {
        return survey(files, source, reads_all, &mut |bytes| progress.advance(bytes));
    };
    // This also compares the records with the footer and the manifest, but stops at the first damage.
    let walked =
        walk_segment(&**files.vfs(), described, &mut |found| progress.advance(found.header.length.into()));
    let first_damage = match walked.map_err(StoreError::from) {
        Ok(verified) => {
            if let Some(torn) = verified.torn {
                let place = format!("{}, offset {}", source.name(), verified.end);
                progress.note(&format!("note: {place}: the data after this offset is ignored: {torn}"));
            }
            return Ok(SegmentSurvey {
                records: verified.records,
                bytes: verified.bytes,
                ..Default::default()
            });
        }
        Err(_) if !files.vfs().exists(&source.path)? => {
            let damages = vec![format!("{}: the file is missing", source.name())];
            return Ok(SegmentSurvey { damages, ..Default::default() });
        }
        // A bad sector, or an object that is missing or has wrong bytes.
        Err(StoreError::Io(error)) if is_bad_sector(&error) => error.to_string(),
        Err(error) if error.is_damage() => error.to_string(),
        Err(error) => return Err(failure(error)),
    };
    // An error is that of a lost object, which `first_damage` names.
    let mut found = survey(files, source, reads_all, &mut |_| {}).unwrap_or_default();
    if found.damages.is_empty() {
        found.damages.push(first_damage);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_api::admin::{GcFile, GcStatus};
    use kv_manifest::names;

    const FROM_NODE: bool = true;
    const FROM_DIRECTORY: bool = false;

    /// Catches: a report of damage, or a verification that never succeeds, while a node collects garbage.
    #[test]
    fn file_that_a_running_node_drops_is_not_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let options = kv_lsm::Options { segment_bytes: 256 << 10..=256 << 10, ..Default::default() };
        let db = kv_lsm::Db::open(dir.path(), options).unwrap();
        for key in 0..30 {
            db.put(&[key], kv_fixture::rng::noise(u64::from(key) + 1, 40_000)).unwrap();
        }
        let directory = OfflineDirectory::open(dir.path()).unwrap();
        let first = directory.state().segments.values().next().unwrap();
        let exit_for_damage = || directory.unless_outdated(Failure::new(Exit::Corruption, "short")).exit;
        assert!(!directory.has_dropped(first));
        assert_eq!(exit_for_damage(), Exit::Corruption);

        for key in 0..30 {
            db.delete(&[key]).unwrap();
        }
        db.store().flush().unwrap();
        db.store().compact_range(&kv_lsm::ScanRange::default()).unwrap();
        let file = dir.path().join(names::segment_name(first.file));
        let collect = || {
            db.gc_run().unwrap();
            directory.vfs.exists(&file).unwrap()
        };
        kv_testkit::wait().block_until(collect, |exists| !exists);
        assert_eq!(exit_for_damage(), Exit::Error);
        let named = directory.state().segments.len() as u64;
        let (report, _) = verify_files(&FileSet::of(directory), Style::Hidden).unwrap();
        assert!(report.damages.is_empty(), "{report:?}");
        assert!(report.segments < named);
    }

    #[test]
    fn a_segment_is_a_row() {
        let segment = report!(SegmentStatus {
            segment: 17,
            file: 93,
            bytes: 8 << 20,
            live_bytes: 1 << 20,
            free: false,
            sealed: true,
            moved: false,
            first_index: Some(5),
            last_index: None,
        });
        // The file also has values of other segments.
        let file = report!(GcFile {
            file: 93,
            owner: 17,
            segments: vec![17, 4],
            bytes: 8 << 20,
            live_bytes: 2 << 20,
            live_values: 9,
            age_ms: Some(61_500),
            chosen: false,
            why: "too young".into(),
        });
        let pins = vec![report!(GcPin { by: "checkpoints".into(), count: 1 })];
        let gc = GcFindings::of_node(report!(GcStatus { files: vec![file], pins }));
        let cells = row(&SegmentRow::of(segment.clone(), &gc, FROM_NODE));
        let expected = [
            "17",
            "93",
            "8.0 MiB",
            "2.0 MiB",
            "6.0 MiB",
            "75.0",
            "61",
            "sealed",
            "5",
            "-",
            "checkpoints (1)",
            "too young",
        ];
        assert_eq!(cells, expected);
        // Cells by column: 0 segment, 1 file, 2 bytes, 4 garbage, 5 garbage in %, 7 state, 10 pins, 11 GC.
        let without_pins = GcFindings::of_node(report!(GcStatus { pins: Vec::new(), ..gc.status.clone() }));
        assert_eq!(row(&SegmentRow::of(segment.clone(), &without_pins, FROM_NODE))[10], "none");
        assert_eq!(row(&SegmentRow::of(segment.clone(), &gc, FROM_DIRECTORY))[10], "-");
        let held =
            report!(GcHeld { file: 90, segments: vec![3, 4], bytes: 4096, pins: gc.status.pins.clone() });
        let held = row(&SegmentRow::held(&held));
        assert_eq!((&held[0][..], &held[1][..], &held[7][..]), ("3", "90", "obsolete"));
        assert_eq!(held[10], "checkpoints (1)");
        let moved = row(&SegmentRow::of(
            report!(SegmentStatus { moved: true, bytes: 0, ..segment.clone() }),
            &gc,
            FROM_NODE,
        ));
        assert_eq!(moved[4..8], ["-", "-", "-", "moved"]);
        let free = report!(SegmentStatus {
            segment: 0,
            live_bytes: 0,
            free: true,
            sealed: false,
            ..segment.clone()
        });
        let free = row(&SegmentRow::of(
            report!(SegmentStatus { bytes: 4096, ..free }),
            &GcFindings::of_node(GcStatus::default()),
            FROM_NODE,
        ));
        assert_eq!((&free[0][..], &free[2][..], &free[7][..]), ("-", "4.0 KiB", "free"));
        let active = report!(SegmentStatus { sealed: false, bytes: 0, ..segment });
        let active = row(&SegmentRow::of(active, &GcFindings::of_node(GcStatus::default()), FROM_NODE));
        assert_eq!((&active[7][..], &active[5][..], &active[11][..]), ("active", "0.0", ""));
    }
}
