//! `vlog list` and `vlog verify`: the segments of a running node, or of a data directory.

use std::path::Path;

use kv_api::admin::{GcHeld, GcPin, SegmentStatus, VerifyReport};
use kv_api::overview::short_size;
use kv_lsm::gc::FileGarbage;
use kv_lsm::offline::segment_input;
use kv_lsm::{SegmentInfo, StoreError, list_segments};
use kv_manifest::names;
use kv_objects::StorageUrl;
use kv_vfs::{RealVfs, is_bad_sector};
use kv_vlog::walk_segment;
use serde::Serialize;

use super::verify::{self, exit_after_verification, note_skipped};
use super::vlog_gc::GcFindings;
use super::{cold, inspect, vlog_gc};
use crate::args::Vlog;
use crate::cold_storage;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::offline::{OfflineDirectory, failure};
use crate::output::{Align, TextTable};
use crate::progress::{ProgressLine, Style, Unit};
use crate::views;

/// State of an obsolete file in JSON: an old name, which scripts may compare.
const OBSOLETE: &str = "given up";

#[derive(Serialize)]
struct Segments {
    segments: Vec<SegmentRow>,
}

/// A segment, and the state of its file in value GC.
#[derive(Serialize)]
struct SegmentRow {
    #[serde(flatten)]
    segment: SegmentStatus,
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
    fn of(segment: SegmentStatus, gc: &GcFindings, from_node: bool) -> Self {
        // A file that has values of several segments is counted only for the segment that owns it.
        let file = gc.status.files.iter().find(|file| file.file == segment.file && !segment.moved);
        let state = match (segment.free, segment.sealed, segment.moved) {
            (true, ..) => "free",
            (_, _, true) => "moved",
            (_, true, _) => "sealed",
            _ => "active",
        };
        Self {
            garbage_bytes: segment
                .bytes
                .saturating_sub(file.map_or(segment.live_bytes, |file| file.live_bytes)),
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
        let GcHeld { file, segments, bytes, pins } = held;
        let segment = SegmentStatus {
            segment: segments.first().copied().unwrap_or_default(),
            file: *file,
            bytes: *bytes,
            live_bytes: 0,
            free: false,
            sealed: true,
            moved: false,
            first_index: None,
            last_index: None,
        };
        let gc = Some("obsolete: deleted when its last reader ends".into());
        Self {
            segment,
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
        Vlog::List { at } => {
            let data_dir = at.path();
            let segments = match data_dir {
                Some(dir) => segments_in(dir)?,
                None => context.client()?.admin().segments().await?,
            };
            let as_if_disk_space_were_low = false;
            let gc = vlog_gc::findings(data_dir, as_if_disk_space_were_low, context).await?;
            let from_node = data_dir.is_none();
            let mut rows: Vec<SegmentRow> =
                segments.into_iter().map(|segment| SegmentRow::of(segment, &gc, from_node)).collect();
            let files = cold::files_of(data_dir, &context.client()?.admin()).await?;
            for row in rows.iter_mut().filter(|row| !row.segment.free) {
                row.object = files.get(&row.segment.file).and_then(|file| file.object.clone());
            }
            rows.extend(gc.status.held.iter().map(SegmentRow::held));
            list(rows, context)
        }
        Vlog::Verify { at, cold } => {
            let report = match (at.path(), cold) {
                (Some(_), Some(None)) => {
                    return Err(Failure::new(Exit::Usage, "with --data-dir, --cold needs a URL"));
                }
                (None, Some(Some(_))) => {
                    return Err(Failure::new(
                        Exit::Usage,
                        "a node uses its own cold.url: write --cold alone",
                    ));
                }
                (Some(dir), _) => {
                    let cold = cold.as_ref().and_then(Option::as_ref);
                    let directory =
                        OfflineDirectory::open(dir)?.with_cold_files(cold_storage::open(cold)?)?;
                    verify_directory(&directory, cold, context.progress())?
                }
                (None, _) => verify::segments(cold.is_some(), context).await?,
            };
            verified(&report, context)
        }
        Vlog::Gc(command) => vlog_gc::run(command, context).await,
        Vlog::Inspect { segment, at, shown, cold } => {
            inspect::run(segment.as_ref(), at, shown, cold, context)
        }
    }
}

fn list(segments: Vec<SegmentRow>, context: &mut Context) -> Result<Exit, Failure> {
    if context.out.is_json() {
        context.out.json(&Segments { segments })?;
        return Ok(Exit::Ok);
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
    table.end(&mut context.out)?;
    Ok(Exit::Ok)
}

fn row(segment: &SegmentRow) -> Vec<String> {
    let SegmentRow { segment, garbage_bytes, garbage, state, age_ms, gc, pins, object } = segment;
    let SegmentStatus { segment, file, bytes, live_bytes, free, moved, first_index, last_index, .. } =
        segment;
    let mut cells = vec![if *free { "-".to_owned() } else { segment.to_string() }];
    cells.extend([file.to_string(), short_size(*bytes), vlog_gc::live_text(*live_bytes, *garbage)]);
    if *moved || *garbage == FileGarbage::Unknown {
        cells.extend(["-".to_owned(), "-".to_owned()]);
    } else {
        cells.extend([short_size(*garbage_bytes), vlog_gc::percent_text(*garbage_bytes, *bytes, *garbage)]);
    }
    let state = if object.is_some() && !moved { "cold" } else { state };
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
    let VerifyReport { segments, records, bytes, damages } = report;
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
fn segments_in(dir: &Path) -> Result<Vec<SegmentStatus>, Failure> {
    let directory = OfflineDirectory::open(dir)?;
    let segments = list_segments(&directory.vfs, dir, directory.state())
        .map_err(|error| directory.unless_outdated(failure(error)))?;
    Ok(segments.into_iter().map(status).collect())
}

fn status(info: SegmentInfo) -> SegmentStatus {
    let SegmentInfo { segment, file, bytes, live_bytes, free, sealed, moved, indexes } = info;
    let (first_index, last_index) = indexes.unzip();
    SegmentStatus { segment, file, bytes, live_bytes, free, sealed, moved, first_index, last_index }
}

/// Reads and verifies all segments. The report lists all damage; damage alone is no error.
fn verify_directory(
    directory: &OfflineDirectory,
    cold: Option<&StorageUrl>,
    style: Style,
) -> Result<VerifyReport, Failure> {
    let dir = &directory.path;
    let mut skipped = 0;
    let progress = ProgressLine::start(style, "verify", Unit::Bytes, None);
    let mut report = VerifyReport { segments: 0, records: 0, bytes: 0, damages: Vec::new() };
    // Skips segments whose values GC has moved: their values are verified in the file that has them now.
    for segment in directory.state().segments.values().filter(|segment| !segment.remapped) {
        let input = segment_input(dir, directory.state(), segment);
        report.segments += 1;
        if cold.is_none() && directory.is_cold(segment.file) {
            skipped += 1;
            let stub = kv_lsm::cold::Stub::read(&RealVfs, dir, segment.file);
            let damage = stub.err().filter(|_| !directory.has_dropped(segment));
            report.damages.extend(damage.map(|error| error.to_string()));
            continue;
        }
        match walk_segment(&*directory.vfs, &input, &mut |found| progress.advance(found.header.length.into()))
        {
            Ok(verified) => {
                report.records += verified.records;
                report.bytes += verified.bytes;
                if let Some(torn) = verified.torn {
                    let (file, end) = (names::segment_name(segment.file), verified.end);
                    progress.note(&format!(
                        "note: {file}, offset {end}: the data after this offset is ignored: {torn}"
                    ));
                }
            }
            Err(_) if directory.has_dropped(segment) => {
                report.segments -= 1;
                let file = names::segment_name(segment.file);
                progress.note(&format!(
                    "note: {file} is not verified: the running node has dropped it meanwhile"
                ));
            }
            Err(error) => match StoreError::from(error) {
                // An object that is missing, or has wrong bytes.
                StoreError::Io(error) if is_bad_sector(&error) => report.damages.push(error.to_string()),
                error if error.is_damage() => report.damages.push(error.to_string()),
                error => return Err(failure(error)),
            },
        }
    }
    drop(progress);
    note_skipped(skipped);
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_api::admin::{GcFile, GcStatus};

    const FROM_NODE: bool = true;
    const FROM_DIRECTORY: bool = false;

    /// Catches: a report of damage, or a verification that never succeeds, while a node collects garbage.
    #[test]
    fn file_that_a_running_node_drops_is_not_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let options = kv_lsm::Options { segment_bytes: 256 << 10..=256 << 10, ..Default::default() };
        let db = kv_lsm::Db::open(dir.path(), options).unwrap();
        for key in 0..30 {
            db.put(&[key], kv_fixture::dice::noise(u64::from(key) + 1, 40_000)).unwrap();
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
        let report = verify_directory(&directory, None, Style::Hidden).unwrap();
        assert!(report.damages.is_empty(), "{report:?}");
        assert!(report.segments < directory.state().segments.len() as u64);
    }

    #[test]
    fn a_segment_is_a_row() {
        let segment = SegmentStatus {
            segment: 17,
            file: 93,
            bytes: 8 << 20,
            live_bytes: 1 << 20,
            free: false,
            sealed: true,
            moved: false,
            first_index: Some(5),
            last_index: None,
        };
        // The file also has values of other segments.
        let file = GcFile {
            file: 93,
            owner: 17,
            segments: vec![17, 4],
            bytes: 8 << 20,
            live_bytes: 2 << 20,
            live_values: 9,
            age_ms: Some(61_500),
            chosen: false,
            why: "too young".into(),
        };
        let pins = vec![GcPin { by: "checkpoints".into(), count: 1 }];
        let gc = GcFindings::of_node(GcStatus { files: vec![file], pins, ..GcStatus::default() });
        let cells = row(&SegmentRow::of(segment.clone(), &gc, FROM_NODE));
        let expected = [
            "17",
            "93",
            "8.0 MiB",
            "1.0 MiB",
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
        let without_pins = GcFindings::of_node(GcStatus { pins: Vec::new(), ..gc.status.clone() });
        assert_eq!(row(&SegmentRow::of(segment.clone(), &without_pins, FROM_NODE))[10], "none");
        assert_eq!(row(&SegmentRow::of(segment.clone(), &gc, FROM_DIRECTORY))[10], "-");
        let held = GcHeld { file: 90, segments: vec![3, 4], bytes: 4096, pins: gc.status.pins.clone() };
        let held = row(&SegmentRow::held(&held));
        assert_eq!((&held[0][..], &held[1][..], &held[7][..]), ("3", "90", "obsolete"));
        assert_eq!(held[10], "checkpoints (1)");
        let moved =
            row(&SegmentRow::of(SegmentStatus { moved: true, bytes: 0, ..segment.clone() }, &gc, FROM_NODE));
        assert_eq!(moved[4..8], ["-", "-", "-", "moved"]);
        let free = SegmentStatus { segment: 0, live_bytes: 0, free: true, sealed: false, ..segment.clone() };
        let free = row(&SegmentRow::of(
            SegmentStatus { bytes: 4096, ..free },
            &GcFindings::of_node(GcStatus::default()),
            FROM_NODE,
        ));
        assert_eq!((&free[0][..], &free[2][..], &free[7][..]), ("-", "4.0 KiB", "free"));
        let active = SegmentStatus { sealed: false, bytes: 0, ..segment };
        let active = row(&SegmentRow::of(active, &GcFindings::of_node(GcStatus::default()), FROM_NODE));
        assert_eq!((&active[7][..], &active[5][..], &active[11][..]), ("active", "0.0", ""));
    }
}
